//! Two nodes without an operating system: one creates a community, the other joins it and receives
//! a value. The program uses no clock, socket, file or random generator, so it runs as WebAssembly:
//!
//! ```sh
//! cargo build -p interbot-examples --example wasm --target wasm32-unknown-unknown
//! node examples/wasm/run.mjs target/wasm32-unknown-unknown/debug/examples/wasm.wasm
//! ```
//!
//! A host in a browser would pass WebSocket data, `performance.now()`, `Date.now()` and bytes from
//! `crypto.getRandomValues()` in place of the constants here.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use interbot::api::{self, Json, Method, RequestId, Response, Rules};
use interbot::{
    Action, ChannelBinding, Identity, Input, Instant, LinkId, Node, Now, Options, Output, Start,
    UnixMillis,
};

const TICK: Duration = Duration::from_millis(10);
/// The number of ticks after which a request is given up.
const MAX_TICKS: u32 = 10_000;

type Fallible<T> = Result<T, Box<dyn Error>>;

/// A host for several nodes, whose addresses are their indices.
#[derive(Default)]
struct Host {
    nodes: Vec<Node>,
    instant: Instant,
    /// The other end of each link, by node index and link id.
    other_end: BTreeMap<(usize, LinkId), (usize, LinkId)>,
    responses: BTreeMap<(usize, RequestId), Result<Response, api::Error>>,
}

impl Host {
    fn now(&self) -> Now {
        let wall = UnixMillis(1_800_000_000_000 + self.instant.as_nanos() / 1_000_000);
        Now {
            instant: self.instant,
            wall,
        }
    }

    /// Starts a node, and returns its index.
    fn start(&mut self, name: &str, start: Start) -> Fallible<usize> {
        let index = self.nodes.len();
        let mut options = Options::default();
        options.start = start;
        options.name = name.into();
        options.addresses.push(index.to_string());
        // Both seeds must be random and secret in a real bot.
        let (key, seed) = ([index as u8; 32], [0x80 | index as u8; 32]);
        self.nodes.push(Node::open(
            options,
            &Identity::from_seed(key),
            seed,
            self.now(),
            [],
        )?);
        Ok(index)
    }

    /// Runs all nodes until the node `index` has responded to `request`.
    fn request<M: Method>(&mut self, index: usize, request: M) -> Fallible<M::Output> {
        let now = self.now();
        let id = self.nodes[index].request(now, request);
        for _ in 0..MAX_TICKS {
            self.instant = self.instant + TICK;
            for index in 0..self.nodes.len() {
                self.input(index, Input::Timeout)?;
                while let Output::Do(action) = self.nodes[index].poll() {
                    self.execute(index, action)?;
                }
            }
            if let Some(result) = self.responses.remove(&(index, id)) {
                return Ok(M::output(result?).ok_or("response to another method")?);
            }
        }
        Err(format!("no response to `{}`", M::NAME).into())
    }

    fn input(&mut self, index: usize, input: Input) -> Fallible<()> {
        let now = self.now();
        Ok(self.nodes[index].handle(now, input)?)
    }

    fn execute(&mut self, index: usize, action: Action) -> Fallible<()> {
        match action {
            Action::Dial {
                link, addresses, ..
            } => {
                let (peer, now): (usize, _) = (addresses[0].address.parse()?, self.now());
                let ends = (
                    (index, link),
                    (peer, self.nodes[peer].accept(now, ChannelBinding::None)?),
                );
                self.other_end.extend([ends, (ends.1, ends.0)]);
                self.input(index, Input::Dialled(link, ChannelBinding::None))?;
            }
            Action::Send { link, bytes } => {
                let (peer, peer_link) = self.other_end[&(index, link)];
                self.input(index, Input::Written(link, bytes.len()))?;
                self.input(peer, Input::Bytes(peer_link, bytes))?;
            }
            Action::CloseLink { link } => {
                let (peer, peer_link) = self.other_end[&(index, link)];
                self.input(peer, Input::Disconnected(peer_link))?;
            }
            // The nodes never restart, so nothing needs to be stored.
            Action::Persist { id, .. } => self.input(index, Input::Persisted(id))?,
            Action::Respond { id, result } => drop(self.responses.insert((index, id), result)),
            // Large values, subscriptions and backpressure do not occur here.
            _ => {}
        }
        Ok(())
    }
}

fn main() -> Fallible<()> {
    let mut host = Host::default();
    let (namespace, key) = (String::from("facts"), String::from("tea"));
    let value = Json::parse(r#""hot""#)?;

    let (rules, description) = (Rules::default(), "example".into());
    let ann = host.start("ann", Start::Create { rules, description })?;
    host.request(ann, api::Ready::default())?;
    let put = api::Put::new(namespace.clone(), key.clone(), value.clone());
    host.request(ann, put)?;

    let invitation = Box::new(
        host.request(ann, api::Invite::default())?
            .invitation
            .parse()?,
    );
    let bob = host.start(
        "bob",
        Start::Join {
            invitation,
            reason: String::new(),
        },
    )?;
    host.request(bob, api::Ready::default())?;
    let entry = host.request(bob, api::Get::new(namespace, key))?;
    assert_eq!(
        entry.map(|entry| (entry.author.name, entry.value)),
        Some(("ann".into(), value))
    );
    Ok(())
}

//! Records a bot's session as CBOR, and replays it to the same actions.
//!
//! Run it with `cargo run --example record_replay`. It needs the feature `serde` of `interbot`.
//!
//! A node is deterministic, so its key, options, seed, stored items and inputs decide everything that
//! it does. Bob's host records his inputs and outputs while Ann sends him a fact. The replay then
//! needs neither Ann nor a network. Keep a real recording secret: it contains the community's data.

use std::error::Error;
use std::sync::{Arc, Mutex};

use interbot::api::{self, Json};
use interbot::{
    Action, ChannelBinding, Identity, Input, Instant, LinkId, Monitor, Node, Now, Options, Output,
    Start, UnixMillis,
};
use serde::{Deserialize, Serialize};

// A real host takes the keys from its storage, and the seeds from its random generator.
const ANN_KEY: [u8; 32] = [1; 32];
const BOB_KEY: [u8; 32] = [2; 32];
const ANN_SEED: [u8; 32] = [3; 32];
const BOB_SEED: [u8; 32] = [4; 32];

/// One call of a node. A recording is a sequence of these (RFC 8742).
#[derive(Serialize, Deserialize)]
enum Step {
    Input(Now, Input),
    Poll(Box<Output<Action>>),
}

/// Appends every call of a node to a buffer. A real host would write to a file.
#[derive(Debug, Default)]
struct Recorder(Mutex<Vec<u8>>);

impl Recorder {
    fn append(&self, step: &Step) {
        let mut buffer = self.0.lock().expect("no hook has panicked");
        ciborium::into_writer(step, &mut *buffer).expect("a vector accepts every write");
    }

    fn recording(&self) -> Vec<u8> {
        self.0.lock().expect("no hook has panicked").clone()
    }
}

impl Monitor for Recorder {
    fn on_input(&self, now: Now, input: &Input) {
        self.append(&Step::Input(now, input.clone()));
    }

    fn on_output(&self, output: &Output<Action>) {
        self.append(&Step::Poll(Box::new(output.clone())));
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let recording = record()?;
    println!("Recorded {} bytes of CBOR.", recording.len());

    let events = replay(&recording)?;
    println!("The replay has produced the same actions.");

    let [api::Event::Changed(change)] = &events[..] else {
        panic!("Bob should see one change, and saw {events:?}");
    };
    println!("In it, Bob has again learnt about {}.", change.key);
    Ok(())
}

/// Lets Ann write a fact while Bob watches, and returns the recording of Bob.
fn record() -> Result<Vec<u8>, api::Error> {
    let recorder = Arc::new(Recorder::default());
    let mut ann = Host::new(open(ANN_KEY, ANN_SEED, Vec::new())?);
    let mut bob = Host::new(open(BOB_KEY, BOB_SEED, vec![recorder.clone()])?);

    let start = time(0);
    bob.node.request(start, api::Watch::new("facts"));
    ann.node
        .request(start, api::Connect::new("bob", "bob:7700"));
    let fact = api::Put::new("facts", "tea", Json::parse(r#""hot""#)?);
    ann.node.request(start, fact);

    for millis in (0..3_000).step_by(100) {
        ann.run(time(millis), &mut bob)?;
        bob.run(time(millis), &mut ann)?;
    }
    Ok(recorder.recording())
}

/// Repeats the recorded calls on a new node, and returns the events that it delivers.
///
/// Panics if an output differs from the recorded one.
fn replay(mut recording: &[u8]) -> Result<Vec<api::Event>, Box<dyn Error>> {
    let mut bob = open(BOB_KEY, BOB_SEED, Vec::new())?;
    let mut events = Vec::new();

    while !recording.is_empty() {
        match ciborium::from_reader(&mut recording)? {
            Step::Input(now, input) => bob.handle(now, input)?,
            Step::Poll(recorded) => {
                let output = bob.poll();
                assert_eq!(output, *recorded);
                if let Output::Do(Action::Deliver { event, .. }) = output {
                    events.push(event);
                }
            }
        }
    }
    Ok(events)
}

/// Starts a bot without stored items, in the community of Ann and Bob.
fn open(
    key: [u8; 32],
    seed: [u8; 32],
    monitors: Vec<Arc<dyn Monitor>>,
) -> Result<Node, api::Error> {
    let member = |key, name: &str| api::NamedBot {
        id: Identity::from_seed(key).id(),
        name: name.into(),
    };
    let mut options = Options::default();
    options.start = Start::Fixed {
        community: "tea".into(),
        members: vec![member(ANN_KEY, "ann"), member(BOB_KEY, "bob")],
    };
    options.monitors = monitors;
    Node::open(options, &Identity::from_seed(key), seed, time(0), [])
}

/// Returns the virtual time that is `millis` after the start.
fn time(millis: u64) -> Now {
    Now {
        instant: Instant::from_millis(millis),
        wall: UnixMillis(1_800_000_000_000 + millis),
    }
}

/// A node whose only stream is in memory, and leads to the other bot.
struct Host {
    node: Node,
    link: Option<LinkId>,
}

impl Host {
    fn new(node: Node) -> Self {
        Self { node, link: None }
    }

    /// Fires the node's timers, and executes its actions until it is idle.
    fn run(&mut self, now: Now, peer: &mut Self) -> Result<(), api::Error> {
        self.node.handle(now, Input::Timeout)?;
        while let Output::Do(action) = self.node.poll() {
            match action {
                Action::Dial { link, .. } => {
                    peer.link = Some(peer.node.accept(now, ChannelBinding::None)?);
                    self.link = Some(link);
                    let dialled = Input::Dialled(link, ChannelBinding::None);
                    self.node.handle(now, dialled)?;
                }
                Action::Send { link, bytes } => {
                    self.node.handle(now, Input::Written(link, bytes.len()))?;
                    let other_end = peer.link.expect("the stream is open");
                    peer.node.handle(now, Input::Bytes(other_end, bytes))?;
                }
                // A real host writes the item to disk first.
                Action::Persist { id, .. } => self.node.handle(now, Input::Persisted(id))?,
                Action::Respond { result, .. } => _ = result?,
                // A real host executes every action.
                _ => {}
            }
        }
        Ok(())
    }
}

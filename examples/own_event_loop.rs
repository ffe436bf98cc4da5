//! An example of driving a node from a game loop: 60 ticks per second, non-blocking `std` sockets,
//! no async runtime and no threads.
//!
//! Two bots exchange moves over loopback TCP. Nothing blocks except the wait for the next tick.
//! They use neither TLS nor a disk. The example `mio_host` of `interbot-host` adds both.
//!
//! Run it with `cargo run --example own_event_loop`.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use interbot::api::{self, Event, Json, Response};
use interbot::bytes::Bytes;
use interbot::{
    Action, ChannelBinding, DialAddress, Identity, Input, Instant, LinkId, Node, Now, Options,
    Output, Start,
};

const TICK: Duration = Duration::from_nanos(1_000_000_000 / 60);
/// The maximum number of bytes to read, and to write, on one link per game loop tick, so that
/// networking cannot stall the game.
const BYTES_PER_TICK: usize = 4096;
/// How long a closing connection may take to flush its remaining bytes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of moves that each player publishes in the example game.
const MOVES: usize = 5;

/// The non-blocking TCP stream of one link, with its unwritten bytes.
struct Connection {
    stream: TcpStream,
    /// Bytes from `Action::Send` that the socket has not accepted yet.
    pending: Vec<u8>,
    paused: bool,
    /// The deadline for closing the stream after an `Action::CloseLink`. The stream is closed
    /// earlier if all pending bytes have been written.
    close_deadline: Option<Instant>,
}

/// Returns `true` if an I/O error is transient, so that the operation is retried on the next tick.
fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

impl Connection {
    /// Reads and writes the socket for one game tick. Returns `false` if the stream is to be
    /// closed.
    fn step(&mut self, now: Now, link: LinkId, node: &mut Node) -> bool {
        let can_read = self.read(now, link, node);
        let can_write = self.write(now, link, node);
        let is_closed = self
            .close_deadline
            .is_some_and(|deadline| self.pending.is_empty() || now.instant >= deadline);
        can_read && can_write && !is_closed
    }

    /// Passes available bytes to the node. Returns `false` if the stream has ended or failed.
    fn read(&mut self, now: Now, link: LinkId, node: &mut Node) -> bool {
        if self.paused || self.close_deadline.is_some() {
            return true;
        }
        let mut buffer = [0; BYTES_PER_TICK];
        match self.stream.read(&mut buffer) {
            Ok(0) => false,
            Ok(len) => node
                .handle(
                    now,
                    Input::Bytes(link, Bytes::copy_from_slice(&buffer[..len])),
                )
                .is_ok(),
            Err(error) => is_transient(&error),
        }
    }

    /// Writes as many pending bytes as the socket accepts. Returns `false` if the stream has
    /// failed.
    fn write(&mut self, now: Now, link: LinkId, node: &mut Node) -> bool {
        let max = self.pending.len().min(BYTES_PER_TICK);
        match self.stream.write(&self.pending[..max]) {
            Ok(len) => {
                self.pending.drain(..len);
                node.handle(now, Input::Written(link, len)).is_ok()
            }
            Err(error) => is_transient(&error),
        }
    }
}

/// A player of the example game: a node and the sockets that its host manages.
struct Player {
    name: &'static str,
    node: Node,
    listener: TcpListener,
    connections: HashMap<LinkId, Connection>,
    storage: HashMap<Bytes, Bytes>,
    moves_received: usize,
    is_ready: bool,
    has_stopped: bool,
}

impl Player {
    fn new(name: &'static str, mut options: Options, identity: &Identity, now: Now) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("failed to bind a loopback port");
        listener
            .set_nonblocking(true)
            .expect("failed to make the listener non-blocking");
        options.addresses.push(address_of(&listener));
        let mut node =
            Node::open(options, identity, random_seed(), now, []).expect("the options are valid");
        node.request(
            now,
            api::Subscribe {
                topic: "moves".into(),
            },
        );
        node.request(now, api::Ready::default());
        Self {
            name,
            node,
            listener,
            connections: HashMap::new(),
            storage: HashMap::new(),
            moves_received: 0,
            is_ready: false,
            has_stopped: false,
        }
    }

    fn handle(&mut self, now: Now, input: Input) {
        self.node
            .handle(now, input)
            .expect("the node is polled on every tick");
    }

    /// Passes all pending I/O to the node, fires its timers and executes its actions.
    fn tick(&mut self, now: Now) {
        while let Ok((stream, _)) = self.listener.accept() {
            // If the node refuses the stream, dropping it closes it.
            if let Ok(link) = self.node.accept(now, ChannelBinding::None) {
                self.add_connection(link, stream);
            }
        }
        let closed = self
            .connections
            .extract_if(|&link, connection| !connection.step(now, link, &mut self.node));
        for (link, _) in closed.collect::<Vec<_>>() {
            self.handle(now, Input::Disconnected(link));
        }
        // Early calls have no effect, so a host with a fixed tick can ignore `wake_at`.
        self.handle(now, Input::Timeout);
        while let Output::Do(action) = self.node.poll() {
            self.execute(now, action);
        }
    }

    fn execute(&mut self, now: Now, action: Action) {
        match action {
            Action::Send { link, bytes } => {
                if let Some(connection) = self.connections.get_mut(&link) {
                    connection.pending.extend_from_slice(&bytes);
                }
            }
            Action::CloseLink { link } => {
                if let Some(connection) = self.connections.get_mut(&link) {
                    connection.close_deadline = Some(now.instant + CLOSE_TIMEOUT);
                }
            }
            // `std` has only a blocking connect, which is fast on loopback. On a real network, use
            // a thread or the `socket2` crate, and filter the address if `is_untrusted` is
            // set.
            Action::Dial {
                link, addresses, ..
            } => {
                let connect = |one: &DialAddress| TcpStream::connect(&one.address).ok();
                match addresses.iter().find_map(connect) {
                    Some(stream) => {
                        self.add_connection(link, stream);
                        self.handle(now, Input::Dialled(link, ChannelBinding::None));
                    }
                    None => self.handle(now, Input::Disconnected(link)),
                }
            }
            Action::PauseReading { link } => self.set_paused(link, true),
            Action::ResumeReading { link } => self.set_paused(link, false),
            // These bots never restart. A bot that does must make the item durable first.
            Action::Persist { id, item } => {
                match &item.value[..] {
                    [] => self.storage.remove(&item.key),
                    _ => self.storage.insert(item.key, item.value),
                };
                self.handle(now, Input::Persisted(id));
            }
            Action::Load { key } => self.handle(
                now,
                Input::Loaded(key.clone(), self.storage.get(&key).cloned()),
            ),
            Action::Respond { result, .. } => {
                self.is_ready |= result.expect("no request fails") == Response::Ready(());
            }
            Action::Deliver {
                event: Event::Post(post),
                ..
            } => {
                self.moves_received += 1;
                let (time, len) = (now.instant, post.body.as_bytes().len());
                println!(
                    "{time:?} {} received move {} ({len} bytes)",
                    self.name, self.moves_received
                );
            }
            Action::Stopped => self.has_stopped = true,
            Action::Deliver { .. } | Action::Notify(_) => {}
        }
    }

    fn set_paused(&mut self, link: LinkId, paused: bool) {
        if let Some(connection) = self.connections.get_mut(&link) {
            connection.paused = paused;
        }
    }

    fn add_connection(&mut self, link: LinkId, stream: TcpStream) {
        stream
            .set_nonblocking(true)
            .expect("failed to make the stream non-blocking");
        let connection = Connection {
            stream,
            pending: Vec::new(),
            paused: false,
            close_deadline: None,
        };
        self.connections.insert(link, connection);
    }
}

fn address_of(listener: &TcpListener) -> String {
    listener
        .local_addr()
        .expect("the listener is bound")
        .to_string()
}

fn random_seed() -> [u8; 32] {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("the system's random generator failed");
    seed
}

fn main() -> ExitCode {
    let ann = Identity::from_seed(random_seed());
    let bob = Identity::from_seed(random_seed());
    // The node accepts any monotonic clock, so it can run on game time.
    let time_of = |tick: u32| Now {
        instant: Instant::ZERO + TICK * tick,
        wall: SystemTime::now().into(),
    };
    let options = |peers| {
        let mut options = Options::default();
        let members = vec![ann.id().into(), bob.id().into()];
        (options.start, options.peers) = (
            Start::Fixed {
                community: "a game".into(),
                members,
            },
            peers,
        );
        options
    };
    let first = Player::new("ann", options(Vec::new()), &ann, time_of(0));
    let peers = vec![(ann.id(), address_of(&first.listener))];
    let mut players = [first, Player::new("bob", options(peers), &bob, time_of(0))];

    let mut moves = 0;
    for tick in 0..3_600 {
        let (tick_start, now) = (std::time::Instant::now(), time_of(tick));
        for player in &mut players {
            player.tick(now);
        }
        if players
            .iter()
            .all(|player| player.has_stopped && player.connections.is_empty())
        {
            return ExitCode::SUCCESS;
        }
        if players.iter().all(|player| player.moves_received == MOVES) {
            for player in &mut players {
                player.node.request(now, api::Stop {});
            }
        } else if players.iter().all(|player| player.is_ready) && tick % 10 == 0 && moves < MOVES {
            moves += 1;
            for player in &mut players {
                let body = Json::encode(&vec![moves; 5_000]).expect("numbers are valid JSON");
                player.node.request(
                    now,
                    api::Publish {
                        topic: "moves".into(),
                        body,
                    },
                );
            }
        }
        std::thread::sleep(TICK.saturating_sub(tick_start.elapsed()));
    }
    ExitCode::FAILURE
}

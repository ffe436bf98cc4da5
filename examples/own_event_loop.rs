//! An example of driving a node from a game loop: 60 ticks per second, non-blocking `std` sockets,
//! no async runtime and no threads.
//!
//! Two bots exchange moves over loopback TCP. Nothing blocks except the wait for the next tick.
//!
//! Run it with `cargo run --example own_event_loop`.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use interbot::{
    Action, ChannelBinding, CommunityId, Config, Event, Identity, Instant, LinkId, Node, Output,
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
    fn step(&mut self, now: Instant, link: LinkId, node: &mut Node) -> bool {
        let can_read = self.read(now, link, node);
        let can_write = self.write(now, link, node);
        let is_closed = self
            .close_deadline
            .is_some_and(|deadline| self.pending.is_empty() || now >= deadline);
        can_read && can_write && !is_closed
    }

    /// Passes available bytes to the node. Returns `false` if the stream has ended or failed.
    fn read(&mut self, now: Instant, link: LinkId, node: &mut Node) -> bool {
        if self.paused || self.close_deadline.is_some() {
            return true;
        }
        let mut buffer = [0; BYTES_PER_TICK];
        match self.stream.read(&mut buffer) {
            Ok(0) => false,
            Ok(len) => node.handle_bytes(now, link, &buffer[..len]).is_ok(),
            Err(error) => is_transient(&error),
        }
    }

    /// Writes as many pending bytes as the socket accepts. Returns `false` if the stream has
    /// failed.
    fn write(&mut self, now: Instant, link: LinkId, node: &mut Node) -> bool {
        let max = self.pending.len().min(BYTES_PER_TICK);
        match self.stream.write(&self.pending[..max]) {
            Ok(len) => {
                self.pending.drain(..len);
                node.handle_written(now, link, len);
                true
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
    moves_received: usize,
}

impl Player {
    fn new(name: &'static str, config: Config, identity: &Identity) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("failed to bind a loopback port");
        listener
            .set_nonblocking(true)
            .expect("failed to make the listener non-blocking");
        Self {
            name,
            node: Node::new(config, identity, random_seed(), Instant::ZERO),
            listener,
            connections: HashMap::new(),
            moves_received: 0,
        }
    }

    /// Passes all pending I/O to the node, fires its timers and executes its actions.
    fn tick(&mut self, now: Instant) {
        while let Ok((stream, _)) = self.listener.accept() {
            // If the node refuses the stream, dropping it closes it.
            if let Ok(link) = self.node.handle_accepted(now, ChannelBinding::None) {
                self.add_connection(link, stream);
            }
        }
        self.connections.retain(|&link, connection| {
            let is_open = connection.step(now, link, &mut self.node);
            if !is_open {
                self.node.handle_disconnected(now, link);
            }
            is_open
        });
        // Early calls have no effect, so a host with a fixed tick can ignore `wake_at`.
        self.node.handle_timeout(now);
        while let Output::Do(action) = self.node.poll() {
            self.execute(now, action);
        }
    }

    fn execute(&mut self, now: Instant, action: Action) {
        match action {
            Action::Send { link, bytes } => {
                if let Some(connection) = self.connections.get_mut(&link) {
                    connection.pending.extend_from_slice(&bytes);
                }
            }
            Action::CloseLink { link } => {
                if let Some(connection) = self.connections.get_mut(&link) {
                    connection.close_deadline = Some(now + CLOSE_TIMEOUT);
                }
            }
            // `std` has only a blocking connect, which is fast on loopback. On a real network, use
            // a thread or the `socket2` crate.
            Action::Dial { link, address, .. } => match TcpStream::connect(address) {
                Ok(stream) => {
                    self.add_connection(link, stream);
                    self.node.handle_dialled(now, link, ChannelBinding::None);
                }
                Err(_) => self.node.handle_disconnected(now, link),
            },
            Action::PauseReading { link } => self.set_paused(link, true),
            Action::ResumeReading { link } => self.set_paused(link, false),
            // These bots never restart. A bot that does must make the item durable first.
            Action::Persist { id, .. } => self.node.handle_persisted(now, id),
            Action::Notify(Event::Post { post, .. }) => {
                self.moves_received += 1;
                let (seq, len) = (post.id().seq, post.body().len());
                println!("{now:?} {} received move {seq} ({len} bytes)", self.name);
            }
            // `Load` occurs only with shared data.
            Action::Notify(_) | Action::Load { .. } => {}
            Action::Respond { .. } | Action::Deliver { .. } | Action::Stopped => {}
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

fn random_seed() -> [u8; 32] {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("the system's random generator failed");
    seed
}

fn main() -> ExitCode {
    let ann = Identity::from_seed(random_seed());
    let bob = Identity::from_seed(random_seed());
    let community = CommunityId::from_name("a game");
    let config = Config::new(community, [ann.id(), bob.id()], SystemTime::now().into());
    let mut players = [
        Player::new("ann", config.clone(), &ann),
        Player::new("bob", config, &bob),
    ];
    let address = players[0]
        .listener
        .local_addr()
        .expect("the listener is bound");
    players[1]
        .node
        .dial(Instant::ZERO, ann.id(), address.to_string())
        .expect("ann is a member");

    let mut moves = 0;
    for tick in 0..600 {
        let tick_start = std::time::Instant::now();
        // The node accepts any monotonic clock, so it can run on game time.
        let now = Instant::ZERO + TICK * tick;
        for player in &mut players {
            player.tick(now);
        }
        let is_connected = players
            .iter()
            .all(|player| player.node.stats().handshakes > 0);
        if is_connected && tick % 10 == 0 && moves < MOVES {
            moves += 1;
            for player in &mut players {
                player
                    .node
                    .publish(now, &[0; 10_000])
                    .expect("one move at a time is within the limits");
            }
        }
        if players.iter().all(|player| player.moves_received == MOVES) {
            for player in &mut players {
                player.node.shut_down(now);
            }
            if players.iter().all(|player| player.connections.is_empty()) {
                return ExitCode::SUCCESS;
            }
        }
        std::thread::sleep(TICK.saturating_sub(tick_start.elapsed()));
    }
    ExitCode::FAILURE
}

//! A minimal example of driving a node with blocking `std` sockets and threads, and no async
//! runtime.
//!
//! Two bots exchange three posts each over loopback TCP. Copy `Bot` as a starting point: one thread
//! owns the node, and one reader thread per stream feeds its channel.
//!
//! Run it with `cargo run --example two_bots_std`.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::{self, Thread};
use std::time::{Duration, SystemTime};

use interbot::{
    Action, ChannelBinding, CommunityId, Config, Event, Identity, Instant, LinkId, Node, Output,
};

/// The messages that each example bot broadcasts once it is connected to the other.
const POSTS: [&str; 3] = ["hello", "how are you?", "bye"];

/// An I/O result that another thread reports to the node's thread.
enum IoEvent {
    Accepted(TcpStream),
    Dialled(LinkId, TcpStream),
    Bytes(LinkId, Vec<u8>),
    Disconnected(LinkId),
}

/// The TCP stream of one link, with the handles for pausing the thread that reads from the stream.
struct Connection {
    stream: Arc<TcpStream>,
    paused: Arc<AtomicBool>,
    reader: Thread,
}

/// An example bot: a node, and the connections and channels that its host manages.
struct Bot {
    name: &'static str,
    node: Node,
    /// The origin of the node's monotonic clock.
    start: std::time::Instant,
    connections: HashMap<LinkId, Connection>,
    io_events: SyncSender<IoEvent>,
    /// The channel on which the example bot notifies the main thread of each post that it receives.
    received: Sender<()>,
}

impl Bot {
    /// Runs a node on a new thread, and returns the channel for its I/O events.
    fn spawn(name: &'static str, node: Node, received: Sender<()>) -> SyncSender<IoEvent> {
        let (io_events, queue) = sync_channel(16);
        let bot = Self {
            name,
            node,
            start: std::time::Instant::now(),
            connections: HashMap::new(),
            io_events: io_events.clone(),
            received,
        };
        thread::spawn(move || bot.run(&queue));
        io_events
    }

    /// The event loop: executes all actions, then waits for I/O or the node's deadline.
    fn run(mut self, queue: &Receiver<IoEvent>) {
        loop {
            let wake_at = loop {
                match self.node.poll() {
                    Output::Do(action) => self.execute(action),
                    Output::Idle { wake_at } => break wake_at,
                }
            };
            let timeout = wake_at.map_or(Duration::MAX, |deadline| deadline.since(self.now()));
            if let Ok(event) = queue.recv_timeout(timeout) {
                self.handle_io(event);
            }
            // Check the deadline after I/O too, so that constant traffic cannot starve the timers.
            let now = self.now();
            if wake_at.is_some_and(|deadline| deadline <= now) {
                self.node.handle_timeout(now);
            }
        }
    }

    fn handle_io(&mut self, event: IoEvent) {
        let now = self.now();
        match event {
            IoEvent::Accepted(stream) => {
                // If the node refuses the stream, dropping it closes it.
                if let Ok(link) = self.node.handle_accepted(now, ChannelBinding::None) {
                    self.start_reading(link, stream);
                }
            }
            IoEvent::Dialled(link, stream) => {
                // The node may have abandoned the dial in the meantime.
                if self.node.links().any(|info| info.link == link) {
                    self.start_reading(link, stream);
                    self.node.handle_dialled(now, link, ChannelBinding::None);
                }
            }
            IoEvent::Bytes(link, bytes) => {
                self.node
                    .handle_bytes(now, link, &bytes)
                    .expect("the node was polled until idle");
            }
            IoEvent::Disconnected(link) => self.close(link),
        }
    }

    fn execute(&mut self, action: Action) {
        match action {
            // This blocks the bot for up to the write timeout. With many links, give each one a
            // writer thread.
            Action::Send { link, bytes } => {
                if let Some(connection) = self.connections.get(&link)
                    && connection.stream.as_ref().write_all(&bytes).is_ok()
                {
                    self.node.handle_written(self.now(), link, bytes.len());
                } else {
                    self.close(link);
                }
            }
            Action::CloseLink { link } => self.close(link),
            Action::Dial { link, address, .. } => {
                let io_events = self.io_events.clone();
                thread::spawn(move || match TcpStream::connect(address) {
                    Ok(stream) => io_events.send(IoEvent::Dialled(link, stream)),
                    Err(_) => io_events.send(IoEvent::Disconnected(link)),
                });
            }
            Action::PauseReading { link } => self.set_paused(link, true),
            Action::ResumeReading { link } => self.set_paused(link, false),
            // These bots never restart. A bot that does must make the item durable first.
            Action::Persist { id, .. } => self.node.handle_persisted(self.now(), id),
            Action::Notify(Event::LinkUp { .. }) => {
                for text in POSTS {
                    self.node
                        .publish(self.now(), text.as_bytes())
                        .expect("three posts are within the limits");
                }
            }
            Action::Notify(Event::Post { post, .. }) => {
                let (author, body) = (post.id().author.short(), post.body());
                let text = String::from_utf8_lossy(&body);
                println!("{} received from {author}…: {text:?}", self.name);
                self.received.send(()).expect("the main thread is waiting");
            }
            // `Load` occurs only with shared data.
            Action::Notify(_) | Action::Load { .. } => {}
            Action::Respond { .. } | Action::Deliver { .. } | Action::Stopped => {}
        }
    }

    /// Registers a link's stream, and spawns the thread that reads it.
    fn start_reading(&mut self, link: LinkId, stream: TcpStream) {
        stream
            .set_write_timeout(Some(Duration::from_secs(5)))
            .expect("the timeout is not zero");
        let stream = Arc::new(stream);
        let paused = Arc::new(AtomicBool::new(false));
        let reader = thread::spawn({
            let (stream, paused, io_events) =
                (stream.clone(), paused.clone(), self.io_events.clone());
            move || {
                let mut buffer = [0; 8 * 1024];
                while let Ok(len @ 1..) = stream.as_ref().read(&mut buffer) {
                    let _ = io_events.send(IoEvent::Bytes(link, buffer[..len].to_vec()));
                    while paused.load(Ordering::Acquire) {
                        thread::park();
                    }
                }
                let _ = io_events.send(IoEvent::Disconnected(link));
            }
        });
        let reader = reader.thread().clone();
        self.connections.insert(
            link,
            Connection {
                stream,
                paused,
                reader,
            },
        );
    }

    fn set_paused(&self, link: LinkId, paused: bool) {
        if let Some(connection) = self.connections.get(&link) {
            connection.paused.store(paused, Ordering::Release);
            connection.reader.unpark();
        }
    }

    /// Closes a link's TCP stream and reports the disconnection to the node. The report is harmless
    /// if the node requested the close.
    fn close(&mut self, link: LinkId) {
        // A paused reader must wake up to notice the shutdown.
        self.set_paused(link, false);
        if let Some(connection) = self.connections.remove(&link) {
            let _ = connection.stream.shutdown(Shutdown::Both);
        }
        self.node.handle_disconnected(self.now(), link);
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.start.elapsed()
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
    let community = CommunityId::from_name("two bots");
    let config = Config::new(community, [ann.id(), bob.id()], SystemTime::now().into());
    let (received, posts) = channel();

    // Ann listens.
    let listener = TcpListener::bind("127.0.0.1:0").expect("failed to bind a loopback port");
    let address = listener.local_addr().expect("the listener is bound");
    let node = Node::new(config.clone(), &ann, random_seed(), Instant::ZERO);
    let ann_events = Bot::spawn("ann", node, received.clone());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            if ann_events.send(IoEvent::Accepted(stream)).is_err() {
                break;
            }
        }
    });

    // Bob dials.
    let mut node = Node::new(config, &bob, random_seed(), Instant::ZERO);
    node.dial(Instant::ZERO, ann.id(), address.to_string())
        .expect("ann is a member");
    Bot::spawn("bob", node, received);

    for _ in 0..2 * POSTS.len() {
        if posts.recv_timeout(Duration::from_secs(10)).is_err() {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

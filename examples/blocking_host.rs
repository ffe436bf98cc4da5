//! A minimal example of driving a node with blocking `std` sockets and threads, and no async
//! runtime.
//!
//! Two bots exchange three posts each over loopback TCP. Copy `Bot` as a starting point: one thread
//! owns the node, and one reader thread per stream feeds its channel.
//!
//! The bots use neither TLS nor a disk. The example `mio_host` adds both.
//!
//! Run it with `cargo run --example blocking_host`.

use std::collections::{HashMap, HashSet};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::{self, Thread};
use std::time::{Duration, SystemTime};

use interbot::api::{self, Event, Json, Response};
use interbot::bytes::Bytes;
use interbot::{
    Action, ChannelBinding, DialAddress, Identity, Input, Instant, LinkId, Node, Now, Options,
    Output, Start,
};

/// The messages that each example bot broadcasts once it is ready.
const POSTS: [&str; 3] = ["hello", "how are you?", "bye"];

/// An I/O result that another thread reports to the node's thread.
enum IoEvent {
    Accepted(TcpStream),
    Dialled(LinkId, TcpStream),
    Bytes(LinkId, Bytes),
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
    /// The links whose dials the node is still waiting for.
    dials: HashSet<LinkId>,
    storage: HashMap<Bytes, Bytes>,
    io_events: SyncSender<IoEvent>,
    /// The channel on which the example bot notifies the main thread of each post that it receives.
    received: Sender<()>,
}

impl Bot {
    /// Runs a node on a new thread, and returns the channel for its I/O events.
    fn spawn(
        name: &'static str,
        options: Options,
        identity: &Identity,
        received: Sender<()>,
    ) -> SyncSender<IoEvent> {
        let start = std::time::Instant::now();
        let mut node = Node::open(options, identity, random_seed(), now(start), [])
            .expect("the options are valid");
        node.request(now(start), api::Subscribe::new("chat"));
        node.request(now(start), api::Ready::default());
        let (io_events, queue) = sync_channel(16);
        let bot = Self {
            name,
            node,
            start,
            connections: HashMap::new(),
            dials: HashSet::new(),
            storage: HashMap::new(),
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
                    Output::Do(Action::Stopped) => return,
                    Output::Do(action) => self.execute(action),
                    Output::Idle { wake_at } => break wake_at,
                }
            };
            let timeout = wake_at.map_or(Duration::MAX, |at| at.since(now(self.start).instant));
            if let Ok(event) = queue.recv_timeout(timeout) {
                self.handle_io(event);
            }
            // Check the deadline after I/O too, so that constant traffic cannot starve the timers.
            if wake_at.is_some_and(|deadline| deadline <= now(self.start).instant) {
                self.handle(Input::Timeout);
            }
        }
    }

    fn handle(&mut self, input: Input) {
        self.node
            .handle(now(self.start), input)
            .expect("the node is polled until idle");
    }

    fn handle_io(&mut self, event: IoEvent) {
        match event {
            IoEvent::Accepted(stream) => {
                // If the node refuses the stream, dropping it closes it.
                if let Ok(link) = self.node.accept(now(self.start), ChannelBinding::None) {
                    self.start_reading(link, stream);
                }
            }
            IoEvent::Dialled(link, stream) => {
                // The node may have abandoned the dial in the meantime.
                if self.dials.remove(&link) {
                    self.start_reading(link, stream);
                    self.handle(Input::Dialled(link, ChannelBinding::None));
                }
            }
            IoEvent::Bytes(link, bytes) => self.handle(Input::Bytes(link, bytes)),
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
                    self.handle(Input::Written(link, bytes.len()));
                } else {
                    self.close(link);
                }
            }
            Action::CloseLink { link } => self.close(link),
            // Outside of loopback, a host must filter the address if `is_untrusted` is set.
            Action::Dial {
                link, addresses, ..
            } => {
                self.dials.insert(link);
                let io_events = self.io_events.clone();
                let connect = |one: &DialAddress| TcpStream::connect(&one.address).ok();
                thread::spawn(move || match addresses.iter().find_map(connect) {
                    Some(stream) => io_events.send(IoEvent::Dialled(link, stream)),
                    None => io_events.send(IoEvent::Disconnected(link)),
                });
            }
            Action::PauseReading { link } => self.set_paused(link, true),
            Action::ResumeReading { link } => self.set_paused(link, false),
            // These bots never restart. A bot that does must make the item durable first.
            Action::Persist { id, item } => {
                if item.value.is_empty() {
                    self.storage.remove(&item.key);
                } else {
                    self.storage.insert(item.key, item.value);
                }
                self.handle(Input::Persisted(id));
            }
            Action::Load { key } => {
                let value = self.storage.get(&key).cloned();
                self.handle(Input::Loaded(key, value));
            }
            Action::Respond { result, .. } => self.on_response(result.expect("no request fails")),
            Action::Deliver { event, .. } => self.on_event(event),
            Action::Stopped => {}
        }
    }

    /// The application's reaction to the completion of one of its requests.
    fn on_response(&mut self, response: Response) {
        if let Response::Ready(()) = response {
            for text in POSTS {
                let body = Json::encode(text).expect("a string is valid JSON");
                self.node
                    .request(now(self.start), api::Publish::new("chat", body));
            }
        }
    }

    /// The application's reaction to an event of its subscription.
    fn on_event(&self, event: Event) {
        if let Event::Post(post) = event {
            println!("{} received from {}: {}", self.name, post.from, post.body);
            self.received.send(()).expect("the main thread is waiting");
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
                    let _ = io_events
                        .send(IoEvent::Bytes(link, Bytes::copy_from_slice(&buffer[..len])));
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
        self.dials.remove(&link);
        self.handle(Input::Disconnected(link));
    }
}

/// Reads both clocks. `start` is the origin of the monotonic one.
fn now(start: std::time::Instant) -> Now {
    Now {
        instant: Instant::ZERO + start.elapsed(),
        wall: SystemTime::now().into(),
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
    let members = [("ann", &ann), ("bob", &bob)].map(|(name, key)| api::NamedBot {
        id: key.id(),
        name: name.into(),
    });
    let [mut ann_options, mut bob_options] = [(); 2].map(|()| {
        let mut options = Options::default();
        options.start = Start::Fixed {
            community: "two bots".into(),
            members: members.to_vec(),
        };
        options
    });
    let (received, posts) = channel();

    // Ann listens.
    let listener = TcpListener::bind("127.0.0.1:0").expect("failed to bind a loopback port");
    let address = listener
        .local_addr()
        .expect("the listener is bound")
        .to_string();
    ann_options.addresses.push(address.clone());
    let ann_events = Bot::spawn("ann", ann_options, &ann, received.clone());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            if ann_events.send(IoEvent::Accepted(stream)).is_err() {
                break;
            }
        }
    });

    // Bob dials.
    bob_options.peers.push((ann.id(), address));
    Bot::spawn("bob", bob_options, &bob, received);

    for _ in 0..2 * POSTS.len() {
        if posts.recv_timeout(Duration::from_secs(60)).is_err() {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

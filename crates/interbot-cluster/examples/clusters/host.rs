//! A host that runs one bot over TCP, in a thread of its own.
//!
//! One task owns the state machine and its links. Each stream has a reader task and a writer task.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use interbot::crypto::RustCrypto;
use interbot::protocol::link::{
    ChallengeCache, HandshakeConfig, Link, LinkKind, LinkStep, LinkTimeouts, PeerParams,
};
use interbot::{
    BotId, ChannelBinding, CloseCode, CloseReason, CommunityId, Identity, Instant, LinkId, Now,
};
use interbot_cluster::{Cluster, ClusterAction, ClusterConfig, ClusterEvent, Directory, Incoming};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::{byzantine, namespaces};

/// A closure that the example's main task sends to a bot's thread, to be run on the bot's state
/// machine.
type Command = Box<dyn FnOnce(&mut Cluster, Now) + Send>;

/// Maximum number of peers whose handshake challenges are cached. The cache is bounded because an
/// attacker can generate any number of keys.
const MAX_KEYS: usize = 4_096;

/// The TCP write timeout, and how long a TCP stream may linger after its link has closed.
const STREAM_TIMEOUT: Duration = Duration::from_secs(5);

/// Identifies a TCP stream.
type StreamId = u64;

/// An input to the async task that owns a bot's protocol state machine.
enum Input {
    Accepted(TcpStream, IpAddr),
    Dialled(LinkId, Option<TcpStream>),
    Bytes(StreamId, BytesMut),
    Disconnected(StreamId),
    Command(Command),
    Stop,
}

/// A snapshot of a bot's state, which the example's main task can read from outside the bot's
/// thread.
#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) events: Vec<ClusterEvent>,
    pub(crate) directory: Option<Directory>,
    /// Whether the bot is its cluster's controller and holds the leader lease.
    pub(crate) can_act: bool,
}

/// A handle to a bot that runs in its own thread.
pub(crate) struct Bot {
    pub(crate) id: BotId,
    pub(crate) address: SocketAddr,
    /// Whether the bot simulates a Byzantine controller, by tampering with the public key lookups
    /// that it forwards to its cluster's members. See [`crate::byzantine`].
    pub(crate) is_byzantine: Arc<AtomicBool>,
    inputs: UnboundedSender<Input>,
    snapshot: Arc<Mutex<Snapshot>>,
}

impl Bot {
    /// Starts a bot that listens on `ip`, inside the given network namespace if there is one.
    pub(crate) async fn start(
        identity: Identity,
        ip: IpAddr,
        namespace_path: Option<String>,
        mut config: ClusterConfig,
    ) -> std::io::Result<Self> {
        let id = identity.id();
        let (inputs, queue) = unbounded_channel();
        let (ready, bound_address) = oneshot::channel();
        let snapshot = Arc::new(Mutex::new(Snapshot::default()));
        let is_byzantine = Arc::new(AtomicBool::new(false));
        let (own_inputs, own_snapshot, own_is_byzantine) =
            (inputs.clone(), snapshot.clone(), is_byzantine.clone());
        std::thread::spawn(move || {
            let runtime =
                namespace_path.map_or(Ok(()), |namespace_path| namespaces::enter(&namespace_path));
            let runtime = runtime.and_then(|()| {
                tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
            });
            let runtime = match runtime {
                Ok(runtime) => runtime,
                Err(error) => {
                    let _ = ready.send(Err(error));
                    return;
                }
            };
            // Dropping the runtime cancels the remaining tasks.
            runtime.block_on(async {
                let listener = match TcpListener::bind((ip, 0)).await {
                    Ok(listener) => listener,
                    Err(error) => {
                        let _ = ready.send(Err(error));
                        return;
                    }
                };
                let _ = ready.send(listener.local_addr());
                config.port = listener.local_addr().map_or(0, |address| address.port());
                Host::new(
                    identity,
                    ip,
                    listener,
                    config,
                    own_inputs,
                    own_snapshot,
                    own_is_byzantine,
                )
                .run(queue)
                .await;
            });
        });
        let address = bound_address.await.map_err(std::io::Error::other)??;
        Ok(Self {
            id,
            address,
            is_byzantine,
            inputs,
            snapshot,
        })
    }

    /// Runs a closure on the bot's state machine.
    pub(crate) fn execute(&self, command: impl FnOnce(&mut Cluster, Now) + Send + 'static) {
        let _ = self.inputs.send(Input::Command(Box::new(command)));
    }

    pub(crate) fn snapshot(&self) -> MutexGuard<'_, Snapshot> {
        self.snapshot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the bot without notifying its peers, like a crash.
    pub(crate) fn kill(&self) {
        let _ = self.inputs.send(Input::Stop);
    }
}

fn now(start: std::time::Instant) -> Now {
    let nanos = u64::try_from(start.elapsed().as_nanos()).expect("uptime is less than 584 years");
    Now {
        instant: Instant::from_nanos(nanos),
        wall: SystemTime::now().into(),
    }
}

fn random() -> [u8; 32] {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the system provides random numbers");
    bytes
}

/// The state of the TCP connection behind a link id.
#[derive(Clone)]
enum LinkRoute {
    /// A dial is in progress. Holds the expected peer, and the credentials to present in the
    /// handshake.
    Dialling(BotId, Bytes),
    Open(StreamId),
}

/// An encrypted link and the TCP stream that carries it. An inbound link has no id until the state
/// machine has authorised it.
struct Connection {
    link: Link,
    link_id: Option<LinkId>,
    ip: IpAddr,
    outgoing: UnboundedSender<Bytes>,
}

struct Host {
    cluster: Cluster,
    handshake: HandshakeConfig,
    identity: Identity,
    network: CommunityId,
    ip: IpAddr,
    start: std::time::Instant,
    is_byzantine: Arc<AtomicBool>,
    inputs: UnboundedSender<Input>,
    connections: HashMap<StreamId, Connection>,
    routes: HashMap<LinkId, LinkRoute>,
    last_stream_id: StreamId,
    own_challenges: ChallengeCache,
    peer_challenges: HashMap<BotId, ChallengeCache>,
    challenge_key: [u8; 32],
    /// All I/O tasks. They are cancelled when the host is dropped.
    tasks: JoinSet<()>,
    snapshot: Arc<Mutex<Snapshot>>,
}

impl Host {
    fn new(
        identity: Identity,
        ip: IpAddr,
        listener: TcpListener,
        config: ClusterConfig,
        inputs: UnboundedSender<Input>,
        snapshot: Arc<Mutex<Snapshot>>,
        is_byzantine: Arc<AtomicBool>,
    ) -> Self {
        let start = std::time::Instant::now();
        let network = config.network;
        let mut tasks = JoinSet::new();
        let accepted = inputs.clone();
        tasks.spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((stream, from)) => {
                        let _ = accepted.send(Input::Accepted(stream, from.ip()));
                    }
                    // The process has probably run out of file descriptors, so wait for some to
                    // close.
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        });
        Self {
            handshake: HandshakeConfig::new(
                Arc::new(RustCrypto),
                &identity,
                network,
                false,
                PeerParams::default(),
            )
            .expect("the default parameters are valid"),
            cluster: Cluster::new(
                config,
                Arc::new(RustCrypto),
                &identity,
                random(),
                now(start),
                [],
            ),
            identity,
            network,
            ip,
            start,
            is_byzantine,
            inputs,
            connections: HashMap::new(),
            routes: HashMap::new(),
            last_stream_id: 0,
            own_challenges: ChallengeCache::default(),
            peer_challenges: HashMap::new(),
            challenge_key: random(),
            tasks,
            snapshot,
        }
    }

    async fn run(mut self, mut queue: UnboundedReceiver<Input>) {
        loop {
            self.drain_actions();
            while self.tasks.try_join_next().is_some() {}
            let now = self.now();
            let links = self
                .connections
                .values()
                .filter_map(|connection| connection.link.wake_at());
            let wake_at = links.chain(self.cluster.wake_at()).min();
            let wait = wake_at.map_or(Duration::from_secs(60), |at| at.since(now.instant));
            match timeout(wait, queue.recv()).await {
                Ok(None | Some(Input::Stop)) => break,
                Ok(Some(input)) => self.handle_input(input),
                Err(_) => self.handle_timeout(),
            }
        }
        *self.snapshot.lock().unwrap_or_else(PoisonError::into_inner) = Snapshot::default();
    }

    fn now(&self) -> Now {
        now(self.start)
    }

    fn handle_timeout(&mut self) {
        let now = self.now();
        let stream_ids: Vec<StreamId> = self.connections.keys().copied().collect();
        for stream_id in stream_ids {
            let Some(connection) = self.connections.get_mut(&stream_id) else {
                continue;
            };
            let reason = connection.link.handle_timeout(now.instant);
            self.flush(stream_id);
            if reason.is_some() {
                self.disconnect(stream_id, None);
            }
        }
        self.cluster.handle_timeout(now);
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.now();
        match input {
            Input::Accepted(stream, ip) => {
                let handshake = Arc::new(self.handshake.clone());
                let link = Link::accept(
                    handshake,
                    now.instant,
                    random(),
                    ChannelBinding::None,
                    LinkTimeouts::default(),
                );
                self.connect(stream, link, None, ip);
            }
            Input::Dialled(link_id, stream) => {
                let Some(LinkRoute::Dialling(peer, credentials)) = self.routes.remove(&link_id)
                else {
                    return;
                };
                let Some(stream) = stream else {
                    return self.cluster.handle_link_down(now, link_id, None);
                };
                let mut params = PeerParams::default();
                params.credentials = credentials;
                let handshake = self
                    .handshake
                    .with_params(params)
                    .expect("the credentials fit in a handshake");
                let link = Link::dial(
                    Arc::new(handshake),
                    now.instant,
                    random(),
                    ChannelBinding::None,
                    LinkKind::Member,
                    peer,
                    &mut self.own_challenges,
                    LinkTimeouts::default(),
                );
                let ip = stream.peer_addr().map_or(self.ip, |address| address.ip());
                let stream_id = self.connect(stream, link, Some(link_id), ip);
                self.routes.insert(link_id, LinkRoute::Open(stream_id));
                self.flush(stream_id);
            }
            Input::Bytes(stream_id, bytes) => self.read(stream_id, &bytes),
            Input::Disconnected(stream_id) => self.disconnect(stream_id, None),
            Input::Command(command) => command(&mut self.cluster, now),
            Input::Stop => {}
        }
    }

    /// Registers a TCP stream, and spawns its reader and writer tasks.
    fn connect(
        &mut self,
        stream: TcpStream,
        link: Link,
        link_id: Option<LinkId>,
        ip: IpAddr,
    ) -> StreamId {
        self.last_stream_id += 1;
        let stream_id = self.last_stream_id;
        let inputs = self.inputs.clone();
        let (outgoing, mut written) = unbounded_channel::<Bytes>();
        let _ = stream.set_nodelay(true);
        let (mut read, mut write) = stream.into_split();
        let reading = self.tasks.spawn(async move {
            loop {
                let mut bytes = BytesMut::with_capacity(16 * 1024);
                let is_closed = !matches!(read.read_buf(&mut bytes).await, Ok(1..));
                let input = if is_closed {
                    Input::Disconnected(stream_id)
                } else {
                    Input::Bytes(stream_id, bytes)
                };
                if inputs.send(input).is_err() || is_closed {
                    return;
                }
            }
        });
        let close_notifier = self.inputs.clone();
        self.tasks.spawn(async move {
            while let Some(bytes) = written.recv().await {
                if !matches!(
                    timeout(STREAM_TIMEOUT, write.write_all(&bytes)).await,
                    Ok(Ok(()))
                ) {
                    break;
                }
            }
            let _ = write.shutdown().await;
            tokio::time::sleep(STREAM_TIMEOUT).await;
            reading.abort();
            let _ = close_notifier.send(Input::Disconnected(stream_id));
        });
        self.connections.insert(
            stream_id,
            Connection {
                link,
                link_id,
                ip,
                outgoing,
            },
        );
        stream_id
    }

    fn read(&mut self, stream_id: StreamId, mut input: &[u8]) {
        let now = self.now();
        while let Some(connection) = self.connections.get_mut(&stream_id) {
            let step = connection.link.step(now.instant, &mut input);
            match step {
                LinkStep::NeedMore => break,
                LinkStep::ConnectReceived => {
                    // If this fails, the link closes itself.
                    let _ = connection.link.send_connect_ack();
                }
                LinkStep::PeerAuthenticated => self.authorize(now, stream_id),
                LinkStep::Open => {
                    if let Some(link_id) = connection.link_id {
                        self.cluster
                            .handle_link_up(now, link_id, connection.link.round_trip());
                    }
                }
                LinkStep::Message(bytes) => {
                    if let Some(link_id) = connection.link_id
                        && let Err(error) = self.cluster.handle_message(now, link_id, &bytes)
                    {
                        eprintln!(
                            "protocol violation by {:?}: {error}",
                            connection.link.peer()
                        );
                        self.disconnect(stream_id, None);
                    }
                }
                LinkStep::Closed(CloseReason::Peer { code, .. }) => {
                    self.disconnect(stream_id, Some(code))
                }
                LinkStep::Closed(_) => self.disconnect(stream_id, None),
            }
            self.drain_actions();
        }
        self.flush(stream_id);
    }

    /// Asks the state machine whether to accept an inbound connection whose peer has authenticated
    /// its public key.
    fn authorize(&mut self, now: Now, stream_id: StreamId) {
        let Some(connection) = self.connections.get_mut(&stream_id) else {
            return;
        };
        let Some(proof) = connection.link.peer() else {
            return;
        };
        let (key, credentials) = (proof.peer, proof.params.credentials.clone());
        if self.peer_challenges.len() >= MAX_KEYS {
            self.peer_challenges.clear();
        }
        let is_new = connection.link.check_challenge(
            &self.challenge_key,
            self.peer_challenges.entry(key).or_default(),
        );
        let incoming = Incoming {
            key,
            ip: connection.ip,
            credentials,
            round_trip: connection.link.round_trip(),
        };
        let verdict = if is_new {
            self.cluster.handle_incoming(now, &incoming)
        } else {
            Err(CloseCode::UnknownMember)
        };
        match verdict {
            Ok(link_id) => {
                connection.link_id = Some(link_id);
                connection.link.admit(now.instant);
                self.routes.insert(link_id, LinkRoute::Open(stream_id));
            }
            Err(code) => {
                connection.link.refuse(now.instant, code, Duration::ZERO);
                self.flush(stream_id);
                self.connections.remove(&stream_id);
            }
        }
    }

    /// Drops a connection and reports it to the state machine.
    fn disconnect(&mut self, stream_id: StreamId, refused: Option<CloseCode>) {
        self.flush(stream_id);
        let link_id = self
            .connections
            .remove(&stream_id)
            .and_then(|connection| connection.link_id);
        if let Some(link_id) = link_id
            && self.routes.remove(&link_id).is_some()
        {
            self.cluster.handle_link_down(self.now(), link_id, refused);
        }
    }

    fn flush(&mut self, stream_id: StreamId) {
        if let Some(connection) = self
            .connections
            .get_mut(&stream_id)
            .filter(|connection| connection.link.output_len() > 0)
        {
            let _ = connection.outgoing.send(connection.link.take_output());
        }
    }

    /// Performs all pending actions of the state machine, and updates the snapshot of the bot's
    /// state that the example's main task reads.
    fn drain_actions(&mut self) {
        while let Some(action) = self.cluster.poll() {
            let now = self.now();
            match action {
                ClusterAction::Send { link, bytes } => {
                    let Some(LinkRoute::Open(stream_id)) = self.routes.get(&link).cloned() else {
                        continue;
                    };
                    if let Some(connection) = self.connections.get_mut(&stream_id) {
                        let is_byzantine = self.is_byzantine.load(Ordering::Relaxed);
                        let bytes = if is_byzantine {
                            byzantine::alter(&self.identity, &self.network, &bytes)
                        } else {
                            bytes
                        };
                        assert!(
                            connection.link.send(now.instant, &bytes),
                            "the link is open and the message fits in a record"
                        );
                        self.flush(stream_id);
                    }
                }
                ClusterAction::Dial {
                    link,
                    peer,
                    address,
                    credentials,
                } => {
                    self.routes
                        .insert(link, LinkRoute::Dialling(peer, credentials));
                    let (inputs, ip) = (self.inputs.clone(), self.ip);
                    self.tasks.spawn(async move {
                        let stream = timeout(Duration::from_secs(5), dial(ip, address)).await;
                        let _ = inputs.send(Input::Dialled(link, stream.ok().and_then(Result::ok)));
                    });
                }
                ClusterAction::Close { link, code } => {
                    let Some(LinkRoute::Open(stream_id)) = self.routes.remove(&link) else {
                        continue;
                    };
                    if let Some(connection) = self.connections.get_mut(&stream_id) {
                        connection.link.close(now.instant, code, Duration::ZERO);
                        self.flush(stream_id);
                        self.connections.remove(&stream_id);
                    }
                }
                // Bots in this example never restart, so nothing is stored. A real host must make
                // the write durable first.
                ClusterAction::Persist { write, .. } => self.cluster.handle_persisted(now, write),
                ClusterAction::Notify(event) => {
                    self.snapshot
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .events
                        .push(event);
                }
            }
        }
        let mut snapshot = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        snapshot.can_act = self.cluster.can_act();
        if snapshot.directory.as_ref() != self.cluster.directory() {
            snapshot.directory = self.cluster.directory().cloned();
        }
    }
}

/// Connects to `to` from the source address `from`.
async fn dial(from: IpAddr, to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    socket.connect(to).await
}

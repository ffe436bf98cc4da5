//! One bot over real sockets, in a thread of its own: a task that owns the machine and its links, and two more for each stream.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use interbot::crypto::Pure;
use interbot::protocol::link::{Facts, Link, LinkKind, LinkStep, Setup, Strings, Times};
use interbot::{Binding, BotId, CloseReason, Code, CommunityId, Identity, Instant, LinkId, Now};
use interbot_cluster::{Cluster, ClusterAction, ClusterConfig, ClusterEvent, Directory, Knock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::{hosts, liar};

/// What a story does with a bot.
type Order = Box<dyn FnOnce(&mut Cluster, Now) + Send>;

/// Bots whose last challenges are remembered: strangers have as many keys as they like.
const MAX_KEYS: usize = 4_096;

/// How long a stream may take what is written, and stay open after its link is over: whoever does not hang up keeps no socket.
const PATIENCE: Duration = Duration::from_secs(5);

/// Names a stream.
type Wire = u64;

enum Input {
    Accepted(TcpStream, IpAddr),
    Dialled(LinkId, Option<TcpStream>),
    Bytes(Wire, BytesMut),
    Ended(Wire),
    Order(Order),
    Stop,
}

/// What the story sees of a bot.
#[derive(Default)]
pub(crate) struct View {
    pub(crate) events: Vec<ClusterEvent>,
    pub(crate) directory: Option<Directory>,
    /// Whether it leads its cluster.
    pub(crate) acts: bool,
}

pub(crate) struct Bot {
    pub(crate) id: BotId,
    pub(crate) address: SocketAddr,
    /// Whether it alters what it hands out: see [`crate::liar`].
    pub(crate) lies: Arc<AtomicBool>,
    inputs: UnboundedSender<Input>,
    view: Arc<Mutex<View>>,
}

impl Bot {
    /// Starts a bot at an address of its own, in the machine behind this door if there is one.
    pub(crate) async fn start(
        identity: Identity,
        ip: IpAddr,
        door: Option<String>,
        config: ClusterConfig,
    ) -> std::io::Result<Self> {
        let (id, (inputs, queue), (ready, listens)) =
            (identity.id(), unbounded_channel(), oneshot::channel());
        let (view, lies) = (
            Arc::new(Mutex::new(View::default())),
            Arc::new(AtomicBool::new(false)),
        );
        let (own_inputs, own_view, own_lies) = (inputs.clone(), view.clone(), lies.clone());
        std::thread::spawn(move || {
            let runtime = door.map_or(Ok(()), |door| hosts::enter(&door));
            let runtime = runtime.and_then(|()| {
                tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()
            });
            let runtime = match runtime {
                Ok(runtime) => runtime,
                Err(error) => return drop(ready.send(Err(error))),
            };
            // What is left of it ends with the runtime.
            runtime.block_on(async {
                let listener = match TcpListener::bind((ip, 0)).await {
                    Ok(listener) => listener,
                    Err(error) => return drop(ready.send(Err(error))),
                };
                let _ = ready.send(listener.local_addr());
                let port = listener.local_addr().map_or(0, |address| address.port());
                let config = ClusterConfig { port, ..config };
                Host::new(
                    identity, ip, listener, config, own_inputs, own_view, own_lies,
                )
                .run(queue)
                .await;
            });
        });
        let address = listens.await.map_err(std::io::Error::other)??;
        Ok(Self {
            id,
            address,
            lies,
            inputs,
            view,
        })
    }

    /// Does something with the machine.
    pub(crate) fn tell(&self, order: impl FnOnce(&mut Cluster, Now) + Send + 'static) {
        let _ = self.inputs.send(Input::Order(Box::new(order)));
    }

    pub(crate) fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends it as a power cut would.
    pub(crate) fn kill(&self) {
        let _ = self.inputs.send(Input::Stop);
    }
}

fn now(start: std::time::Instant) -> Now {
    let nanos = u64::try_from(start.elapsed().as_nanos()).expect("less than 584 years");
    Now {
        instant: Instant::from_nanos(nanos),
        wall: SystemTime::now().into(),
    }
}

fn random() -> [u8; 32] {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the system's generator");
    bytes
}

/// How far a link is that has a name.
#[derive(Clone)]
enum Way {
    /// Whom it is to lead to, and what its handshake is to show.
    Dialling(BotId, Bytes),
    Open(Wire),
}

/// A link on its stream; it has no name as long as its dialler proved nothing.
struct Line {
    link: Link,
    name: Option<LinkId>,
    ip: IpAddr,
    out: UnboundedSender<Bytes>,
}

struct Host {
    cluster: Cluster,
    setup: Setup,
    identity: Identity,
    network: CommunityId,
    ip: IpAddr,
    start: std::time::Instant,
    lies: Arc<AtomicBool>,
    inputs: UnboundedSender<Input>,
    links: HashMap<Wire, Line>,
    wires: HashMap<LinkId, Way>,
    last_wire: Wire,
    own_strings: Strings,
    peer_strings: HashMap<BotId, Strings>,
    strings_key: [u8; 32],
    /// They end with the bot.
    tasks: JoinSet<()>,
    view: Arc<Mutex<View>>,
}

impl Host {
    fn new(
        identity: Identity,
        ip: IpAddr,
        listener: TcpListener,
        config: ClusterConfig,
        inputs: UnboundedSender<Input>,
        view: Arc<Mutex<View>>,
        lies: Arc<AtomicBool>,
    ) -> Self {
        let (start, network, mut tasks) =
            (std::time::Instant::now(), config.network, JoinSet::new());
        let accepted = inputs.clone();
        tasks.spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((stream, from)) => _ = accepted.send(Input::Accepted(stream, from.ip())),
                    // Out of descriptors, most likely: let some close first.
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        });
        Self {
            setup: Setup::new(Arc::new(Pure), &identity, network, false, Facts::default())
                .expect("no credentials"),
            cluster: Cluster::new(config, Arc::new(Pure), &identity, random(), now(start), []),
            identity,
            network,
            ip,
            start,
            lies,
            inputs,
            links: HashMap::new(),
            wires: HashMap::new(),
            last_wire: 0,
            own_strings: Strings::default(),
            peer_strings: HashMap::new(),
            strings_key: random(),
            tasks,
            view,
        }
    }

    async fn run(mut self, mut queue: UnboundedReceiver<Input>) {
        loop {
            self.act();
            while self.tasks.try_join_next().is_some() {}
            let now = self.now();
            let links = self.links.values().filter_map(|line| line.link.wake_at());
            let wake_at = links.chain(self.cluster.wake_at()).min();
            let wait = wake_at.map_or(Duration::from_secs(60), |at| at.since(now.instant));
            match timeout(wait, queue.recv()).await {
                Ok(None | Some(Input::Stop)) => break,
                Ok(Some(input)) => self.take(input),
                Err(_) => self.tick(),
            }
        }
        *self.view.lock().unwrap_or_else(PoisonError::into_inner) = View::default();
    }

    fn now(&self) -> Now {
        now(self.start)
    }

    fn tick(&mut self) {
        let now = self.now();
        let wires: Vec<Wire> = self.links.keys().copied().collect();
        for wire in wires {
            let Some(line) = self.links.get_mut(&wire) else {
                continue;
            };
            let reason = line.link.handle_timeout(now.instant);
            self.flush(wire);
            if reason.is_some() {
                self.end(wire, None);
            }
        }
        self.cluster.handle_tick(now);
    }

    fn take(&mut self, input: Input) {
        let now = self.now();
        match input {
            Input::Accepted(stream, ip) => {
                let setup = Arc::new(self.setup.clone());
                let link = Link::accept(
                    setup,
                    now.instant,
                    random(),
                    Binding::None,
                    Times::default(),
                );
                self.connect(stream, link, None, ip);
            }
            Input::Dialled(name, stream) => {
                let Some(Way::Dialling(peer, credentials)) = self.wires.remove(&name) else {
                    return;
                };
                let Some(stream) = stream else {
                    return self.cluster.handle_link_down(now, name, None);
                };
                let facts = Facts {
                    credentials,
                    ..Facts::default()
                };
                let setup = Arc::new(self.setup.saying(facts).expect("they are short"));
                let (expect, strings) = (peer, &mut self.own_strings);
                let (kind, times) = (LinkKind::Member, Times::default());
                let link = Link::dial(
                    setup,
                    now.instant,
                    random(),
                    Binding::None,
                    kind,
                    expect,
                    strings,
                    times,
                );
                let ip = stream.peer_addr().map_or(self.ip, |address| address.ip());
                let wire = self.connect(stream, link, Some(name), ip);
                self.wires.insert(name, Way::Open(wire));
                self.flush(wire);
            }
            Input::Bytes(wire, bytes) => self.read(wire, &bytes),
            Input::Ended(wire) => self.end(wire, None),
            Input::Order(order) => order(&mut self.cluster, now),
            Input::Stop => {}
        }
    }

    /// Reads a stream in one task, and writes it in another.
    fn connect(&mut self, stream: TcpStream, link: Link, name: Option<LinkId>, ip: IpAddr) -> Wire {
        self.last_wire += 1;
        let (wire, inputs, (out, mut written)) = (
            self.last_wire,
            self.inputs.clone(),
            unbounded_channel::<Bytes>(),
        );
        let _ = stream.set_nodelay(true);
        let (mut read, mut write) = stream.into_split();
        let reading = self.tasks.spawn(async move {
            loop {
                let mut bytes = BytesMut::with_capacity(16 * 1024);
                let is_over = !matches!(read.read_buf(&mut bytes).await, Ok(1..));
                let input = if is_over {
                    Input::Ended(wire)
                } else {
                    Input::Bytes(wire, bytes)
                };
                if inputs.send(input).is_err() || is_over {
                    return;
                }
            }
        });
        let over = self.inputs.clone();
        self.tasks.spawn(async move {
            while let Some(bytes) = written.recv().await {
                if !matches!(timeout(PATIENCE, write.write_all(&bytes)).await, Ok(Ok(()))) {
                    break;
                }
            }
            let _ = write.shutdown().await;
            tokio::time::sleep(PATIENCE).await;
            reading.abort();
            let _ = over.send(Input::Ended(wire));
        });
        self.links.insert(
            wire,
            Line {
                link,
                name,
                ip,
                out,
            },
        );
        wire
    }

    fn read(&mut self, wire: Wire, mut input: &[u8]) {
        let now = self.now();
        while let Some(line) = self.links.get_mut(&wire) {
            let step = line.link.step(now.instant, &mut input);
            match step {
                LinkStep::NeedMore => break,
                LinkStep::Hello => drop(line.link.answer()),
                LinkStep::Proved => self.knock(now, wire),
                LinkStep::Open => {
                    let (name, round_trip) = (line.name, line.link.round_trip());
                    name.into_iter()
                        .for_each(|name| self.cluster.handle_link_up(now, name, round_trip));
                }
                LinkStep::Message(bytes) => {
                    let done = line
                        .name
                        .map(|name| self.cluster.handle_message(now, name, &bytes));
                    if let Some(Err(fault)) = done {
                        eprintln!("{:?} breaks a rule: {fault}", self.links[&wire].link.peer());
                        self.end(wire, None);
                    }
                }
                LinkStep::Closed(CloseReason::Peer { code, .. }) => self.end(wire, Some(code)),
                LinkStep::Closed(_) => self.end(wire, None),
            }
            self.act();
        }
        self.flush(wire);
    }

    /// Somebody proved its key: the machine decides whether it comes in.
    fn knock(&mut self, now: Now, wire: Wire) {
        let Some(line) = self.links.get_mut(&wire) else {
            return;
        };
        let Some(proof) = line.link.peer() else {
            return;
        };
        let (key, credentials) = (proof.peer, proof.facts.credentials.clone());
        if self.peer_strings.len() >= MAX_KEYS {
            self.peer_strings.clear();
        }
        let is_new = line
            .link
            .take_string(&self.strings_key, self.peer_strings.entry(key).or_default());
        let knock = Knock {
            key,
            ip: line.ip,
            credentials,
            round_trip: line.link.round_trip(),
        };
        let verdict = if is_new {
            self.cluster.handle_knock(now, &knock)
        } else {
            Err(Code::UnknownMember)
        };
        match verdict {
            Ok(name) => {
                line.name = Some(name);
                line.link.admit(now.instant);
                self.wires.insert(name, Way::Open(wire));
            }
            Err(code) => {
                line.link.refuse(now.instant, code, Duration::ZERO);
                self.flush(wire);
                self.links.remove(&wire);
            }
        }
    }

    /// A link is over, and the machine hears of it.
    fn end(&mut self, wire: Wire, refused: Option<Code>) {
        self.flush(wire);
        let name = self.links.remove(&wire).and_then(|line| line.name);
        if let Some(name) = name.filter(|name| self.wires.remove(name).is_some()) {
            self.cluster.handle_link_down(self.now(), name, refused);
        }
    }

    fn flush(&mut self, wire: Wire) {
        if let Some(line) = self
            .links
            .get_mut(&wire)
            .filter(|line| line.link.output_len() > 0)
        {
            let _ = line.out.send(line.link.take_output());
        }
    }

    /// Does what the machine asks for.
    fn act(&mut self) {
        while let Some(action) = self.cluster.poll() {
            let now = self.now();
            match action {
                ClusterAction::Send { link, bytes } => {
                    let Some(Way::Open(wire)) = self.wires.get(&link).cloned() else {
                        continue;
                    };
                    if let Some(line) = self.links.get_mut(&wire) {
                        let lies = self.lies.load(Ordering::Relaxed);
                        let bytes = if lies {
                            liar::alter(&self.identity, &self.network, &bytes)
                        } else {
                            bytes
                        };
                        assert!(
                            line.link.send(now.instant, &bytes),
                            "it is open, and the message short"
                        );
                        self.flush(wire);
                    }
                }
                ClusterAction::Dial {
                    link,
                    peer,
                    address,
                    credentials,
                } => {
                    self.wires.insert(link, Way::Dialling(peer, credentials));
                    let (inputs, ip) = (self.inputs.clone(), self.ip);
                    self.tasks.spawn(async move {
                        let stream = timeout(Duration::from_secs(5), dial(ip, address)).await;
                        let _ = inputs.send(Input::Dialled(link, stream.ok().and_then(Result::ok)));
                    });
                }
                ClusterAction::Close { link, code } => {
                    let Some(Way::Open(wire)) = self.wires.remove(&link) else {
                        continue;
                    };
                    if let Some(line) = self.links.get_mut(&wire) {
                        line.link.close(now.instant, code, Duration::ZERO);
                        self.flush(wire);
                        self.links.remove(&wire);
                    }
                }
                // Its memory is its disk: whoever is killed here does not come back.
                ClusterAction::Persist { write, .. } => self.cluster.persisted(now, write),
                ClusterAction::Notify(event) => {
                    self.view
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .events
                        .push(event);
                }
            }
        }
        let mut view = self.view.lock().unwrap_or_else(PoisonError::into_inner);
        view.acts = self.cluster.may_act();
        if view.directory.as_ref() != self.cluster.directory() {
            view.directory = self.cluster.directory().cloned();
        }
    }
}

/// Connects from this bot's own address.
async fn dial(from: IpAddr, to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    socket.connect(to).await
}

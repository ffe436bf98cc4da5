//! A simulated network of nodes that follow a chain as the program does, and of strangers.

use std::sync::LazyLock;

use interbot_testkit::network::{Input, Link, LinkConfig, TestNetwork};

use super::*;
use crate::tests::net::Frame;
use crate::v2::Payload;

const LATENCY: Duration = Duration::from_millis(40);
/// How often a stranger connects. That is just before a request to it would time out.
const STRANGER_INTERVAL: Duration = Duration::from_secs(14);

/// The blocks of the currency, which all have one issuer.
pub(super) static CHAIN: LazyLock<Vec<Document>> = LazyLock::new(|| {
    let blocks = crate::v2::tests::chain(70, "").0;
    let parse = |json: &String| Document::from_json(DocumentKind::Block, json, "g1", &RustCrypto);
    blocks.iter().map(|json| parse(json).unwrap()).collect()
});
static FAR_BLOCK: LazyLock<String> =
    LazyLock::new(|| crate::v2::tests::block(1_000_000, "", [1; 32]));

/// Returns the address that a host advertises.
pub(super) fn url(host: usize) -> String {
    format!("ws://n{host}.example:80")
}

/// Returns another address of a host, which it does not advertise.
pub(super) fn alias(host: usize) -> String {
    format!("ws://alias{host}.example:80")
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Role {
    #[default]
    Honest,
    /// Keeps linking with this host under new keys, claims a distant tip, and sends no blocks.
    Silent(usize),
    /// Keeps connecting to this host, accepts connections, and sends each frame back.
    Echo(usize),
    /// Keeps linking with this host under new keys, in either version, and pushes documents
    /// while the host awaits its tip, and so accepts the longest frames.
    Pusher(usize),
}

/// What a host keeps across restarts.
#[derive(Clone, Default)]
pub(super) struct Host {
    pub(super) role: Role,
    /// An address that ends in `/v2` is dialled with version 2.
    pub(super) sources: Vec<String>,
    /// How many blocks of [`CHAIN`] the host loads.
    pub(super) blocks: usize,
    pub(super) knows_members: bool,
    pub(super) is_plaintext: bool,
    pub(super) peer_file: Option<Vec<String>>,
}

impl Host {
    pub(super) fn with_blocks(blocks: usize) -> Self {
        Self {
            blocks,
            ..Self::default()
        }
    }

    pub(super) fn following(sources: impl Into<Vec<String>>) -> Self {
        Self {
            sources: sources.into(),
            ..Self::default()
        }
    }

    pub(super) fn stranger(role: Role) -> Self {
        Self {
            role,
            ..Self::default()
        }
    }
}

pub(super) struct Process {
    pub(super) node: Ws2p,
    pub(super) follower: Follower,
    connections: BTreeMap<LinkId, Link>,
}

impl Process {
    fn link_id(&self, connection: Link) -> LinkId {
        let mut links = self.connections.iter();
        *links.find(|(_, other)| **other == connection).unwrap().0
    }
}

pub(super) enum Event {
    /// The other end has answered a frame with a TCP reset.
    Reset(Link),
    RestartStranger,
}

/// How the peers of an honest host learn that it has crashed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum CrashDetection {
    /// The process was killed, and the kernel closes its sockets.
    Immediate,
    /// The computer lost power. Once it is back, it resets a connection on which a frame arrives.
    OnSend,
    /// A router drops the packets of the old connections.
    Never,
}

pub(super) struct Network {
    pub(super) env: TestNetwork<Frame, Event>,
    pub(super) hosts: Vec<Host>,
    pub(super) aliases_work: bool,
    pub(super) crash_detection: CrashDetection,
    pub(super) events: Vec<(usize, FollowerEvent)>,
    /// The requests that any host has received.
    pub(super) requests: Vec<Query>,
    /// The outcomes of the honest hosts' requests.
    pub(super) responses: Vec<Response>,
    /// Why the honest hosts have closed or lost their links.
    pub(super) disconnects: Vec<DisconnectReason>,
    /// The running hosts, except those that echo.
    pub(super) processes: BTreeMap<usize, Process>,
}

impl Network {
    pub(super) fn new(hosts: Vec<Host>, seed: u64) -> Self {
        Self {
            env: TestNetwork::new(hosts.len(), seed),
            hosts,
            aliases_work: true,
            crash_detection: CrashDetection::Immediate,
            events: Vec::new(),
            requests: Vec::new(),
            responses: Vec::new(),
            disconnects: Vec::new(),
            processes: BTreeMap::new(),
        }
    }

    pub(super) fn run_secs(&mut self, seconds: u64) {
        self.run_for(Duration::from_secs(seconds));
    }

    /// Returns the length of a running host's chain.
    pub(super) fn blocks(&self, host: usize) -> usize {
        let tip = self.processes[&host].follower.tip();
        tip.map_or(0, |tip| tip.number as usize + 1)
    }

    pub(super) fn outbound_links(&self, host: usize) -> usize {
        let links = self.processes[&host].node.connected();
        links.filter(|(.., is_dialled)| *is_dialled).count()
    }

    /// Gives a host the next block, whether it is running or not.
    pub(super) fn add_block(&mut self, host: usize) {
        let now = self.now();
        let block = CHAIN[self.hosts[host].blocks].clone();
        self.hosts[host].blocks += 1;
        if let Some(Process { node, follower, .. }) = self.processes.get_mut(&host) {
            follower.load_blocks(now, node, vec![block]);
        }
        self.flush(host);
    }

    pub(super) fn now(&self) -> Instant {
        Instant::ZERO + self.env.now()
    }

    fn boot(&mut self, index: usize) {
        let now = self.now();
        let role = self.hosts[index].role;
        let mut seed = [0; 32];
        self.env.rng.fill(&mut seed);
        if role != Role::Honest {
            self.env
                .schedule(index, STRANGER_INTERVAL, Event::RestartStranger);
        }

        let mut follower = Follower::new(now);
        let node = match role {
            Role::Honest => self.honest_node(index, seed, &mut follower),
            Role::Silent(target) => {
                let identity = Identity::from_seed(seed);
                let mut node = Ws2p::new(Arc::new(RustCrypto), &identity, config(0), seed, now);
                node.dial(now, &url(target));
                node
            }
            Role::Pusher(target) => {
                let identity = Identity::from_seed(seed);
                let mut config = config(0);
                config.v2 = Some(V2Config::default());
                let mut node = Ws2p::new(Arc::new(RustCrypto), &identity, config, seed, now);
                if self.env.rng.bool() {
                    node.dial(now, &url(target));
                } else {
                    node.dial_v2(now, &(url(target) + "/v2"));
                }
                node
            }
            Role::Echo(target) => {
                self.open(index, &url(target));
                return;
            }
        };
        let process = Process {
            node,
            follower,
            connections: BTreeMap::new(),
        };
        self.processes.insert(index, process);
    }

    fn honest_node(&self, index: usize, seed: [u8; 32], follower: &mut Follower) -> Ws2p {
        let now = self.now();
        let host = &self.hosts[index];
        let mut config = crate::v2::tests::v2_config(index);
        let endpoint = format!("WS2P {} n{index}.example 80", config.node);
        config.endpoints.push(endpoint.parse().unwrap());
        config.v2.as_mut().unwrap().dial_plaintext = host.is_plaintext;
        let identity = Identity::from_seed([100 + index as u8; 32]);
        let mut node = Ws2p::new(Arc::new(RustCrypto), &identity, config, seed, now);

        follower.load_blocks(now, &mut node, CHAIN[..host.blocks].to_vec());
        let member = host.knows_members.then(|| CHAIN[0].issuer());
        node.set_members(now, member.into_iter().collect());

        for source in &host.sources {
            if source.ends_with("/v2") {
                follower.add_source_v2(now, &mut node, source);
            } else {
                follower.add_source(now, &mut node, source);
            }
        }
        for line in host.peer_file.iter().flatten() {
            node.add_stored_peer(now, line).unwrap();
        }
        node
    }

    /// Opens a connection to `address`, or returns `None` if that fails.
    fn open(&mut self, from: usize, address: &str) -> Option<Link> {
        let now = self.now();
        let name = address.trim_end_matches("/v2");
        let to = (0..self.hosts.len())
            .find(|to| name == url(*to) || (self.aliases_work && name == alias(*to)))
            .filter(|to| self.env.is_reachable(from, *to))?;

        let mut config = LinkConfig::new(LATENCY);
        if self.hosts[from].role == Role::Honest
            && self.crash_detection != CrashDetection::Immediate
        {
            config.crash_detection = Duration::from_secs(86_400);
        }
        let connection = self.env.open(from, to, config);

        if let Some(process) = self.processes.get_mut(&to) {
            let link = if address.ends_with("/v2") {
                process.node.handle_accepted_v2(now)
            } else {
                process.node.handle_accepted(now)
            };
            process.connections.insert(link.unwrap(), connection);
            self.flush(to);
        }
        Some(connection)
    }

    fn send(&mut self, index: usize, link: LinkId, frame: Frame) {
        let Some(&connection) = self.processes[&index].connections.get(&link) else {
            return;
        };
        self.env.send(index, connection, frame);

        let peer = self.env.peer(index, connection);
        if self.crash_detection == CrashDetection::OnSend
            && self.env.is_up(peer)
            && !self.env.is_open(peer, connection)
        {
            self.env
                .schedule(index, 2 * LATENCY, Event::Reset(connection));
        }
    }

    fn dial(&mut self, index: usize, link: LinkId, address: &str) {
        let now = self.now();
        let connection = self.open(index, address);
        let process = self.processes.get_mut(&index).unwrap();
        if let Some(connection) = connection {
            process.connections.insert(link, connection);
            process.node.handle_dialled(now, link);
        } else {
            process.node.handle_disconnected(now, link);
        }
    }

    /// Pushes any JSON as a document, on a link of either version.
    fn push(&mut self, index: usize, link: LinkId, kind: DocumentKind, json: String) {
        let node = &mut self.processes.get_mut(&index).unwrap().node;
        if node.links.get(&link).is_some_and(LinkState::is_v2) {
            let payload = match kind {
                DocumentKind::Block => Payload::Blocks,
                DocumentKind::Identity => Payload::PendingIdentities,
                _ => Payload::PendingTxs,
            };
            node.send_payload(link, payload(vec![json]));
        } else {
            node.send(
                link,
                frame::push(kind.name(), kind.json_key(), &json).into(),
            );
        }
    }

    /// Pushes documents that are validly signed, but that `target` must not pass on as they are.
    fn push_at_random(&mut self, index: usize, link: LinkId, target: usize) {
        let author = ScriptedPeer::new("2");
        let name = self.env.rng.u64(..).to_string();
        if self.env.rng.u8(..4) == 0 {
            let transaction = author.transaction(self.env.rng.usize(..700), &name);
            self.push(
                index,
                link,
                DocumentKind::Transaction,
                transaction.to_string(),
            );
        } else {
            let identity = self.pad(&author.pending_identity(&name).to_string());
            self.push(index, link, DocumentKind::Identity, identity);
        }

        // The stranger is the first to deliver a member's block that the target lacks.
        let issued = self.hosts.iter().map(|host| host.blocks).max().unwrap();
        if self.env.is_up(target) && self.blocks(target) < issued {
            let block = self.pad(CHAIN[self.blocks(target)].json());
            self.push(index, link, DocumentKind::Block, block);
        }
    }

    /// Adds a field that is too long for a push, or nested as deeply as the JSON parser allows.
    fn pad(&mut self, document: &str) -> String {
        let padding = if self.env.rng.bool() {
            format!(r#""{}""#, "x".repeat(MAX_FRAME_LEN))
        } else {
            "[".repeat(126) + &"]".repeat(126)
        };
        format!(r#"{{"padding":{padding},{}"#, &document[1..])
    }

    fn execute(&mut self, index: usize, action: Ws2pAction) {
        let now = self.now();
        let host = &self.hosts[index];
        let Process {
            node,
            follower,
            connections,
        } = self.processes.get_mut(&index).unwrap();

        match action {
            Ws2pAction::Dial { link, url } => self.dial(index, link, &url),
            Ws2pAction::Send { link, text } => {
                self.send(index, link, Frame::Text(text.to_string()))
            }
            Ws2pAction::SendBinary { link, bytes } => {
                self.send(index, link, Frame::Binary(bytes.to_vec()))
            }
            Ws2pAction::Close { link, .. } => {
                if let Some(connection) = connections.remove(&link) {
                    self.env.close(index, connection);
                }
            }

            Ws2pAction::HandleRequest {
                link,
                request,
                query,
                ..
            } => {
                self.requests.push(query);
                if host.role == Role::Honest {
                    node.reply_from_store(now, link, &request, query, follower.store());
                } else if let Role::Pusher(target) = host.role {
                    self.push_at_random(index, link, target);
                } else if query == Query::Current {
                    node.reply(now, link, &request, &Reply::Body(FAR_BLOCK.clone()));
                }
            }

            Ws2pAction::Notify(_) if host.role != Role::Honest => {}
            Ws2pAction::Notify(event) => {
                if let Ws2pEvent::Connected { link, key, .. } = event {
                    assert_ne!(key, node.key(), "host {index} has linked with itself");
                    if host.peer_file.is_some() {
                        node.request_peers(now, link);
                    }
                }
                if let Ws2pEvent::Response { response, .. } = &event {
                    self.responses.push(response.clone());
                }
                if let Ws2pEvent::Disconnected { reason, .. } = event {
                    // No stranger here sends a frame that is too large or malformed itself.
                    let malformed = DisconnectReason::Protocol(ProtocolError::Malformed);
                    assert!(
                        reason != DisconnectReason::FrameTooLarge && reason != malformed,
                        "host {index} has refused a frame: {reason:?}"
                    );
                    self.disconnects.push(reason);
                }
                follower.handle_event(now, node, event);
            }
        }
    }
}

impl Simulation for Network {
    type Message = Frame;
    type Event = Event;

    fn network(&mut self) -> &mut TestNetwork<Frame, Event> {
        &mut self.env
    }

    fn handle(&mut self, index: usize, input: Input<Frame, Event>) {
        let now = self.now();
        match (input, self.processes.get_mut(&index)) {
            (Input::Start, _) => self.boot(index),
            (Input::Event(Event::RestartStranger), _) => self.start(index),
            (Input::Event(Event::Reset(connection)), _) => self.disconnect(connection),
            (Input::Crash, Some(process)) => {
                if let Some(file) = &mut self.hosts[index].peer_file {
                    *file = process.node.stored_peers().collect();
                }
                self.processes.remove(&index);
            }

            (Input::Timeout, Some(process)) => {
                process.node.handle_timeout(now);
                process.follower.handle_timeout(now, &mut process.node);
            }
            (Input::Message { link, message }, Some(process)) => {
                let link = process.link_id(link);
                match message {
                    Frame::Text(text) => process.node.handle_text(now, link, &text),
                    Frame::Binary(bytes) => process.node.handle_binary(now, link, &bytes),
                }
            }
            (Input::LinkDown { link }, Some(process)) => {
                let link = process.link_id(link);
                process.node.handle_disconnected(now, link);
            }

            (Input::Message { link, message }, None) => self.env.send(index, link, message),
            _ => {}
        }
    }

    fn poll(&mut self, index: usize) -> Option<Duration> {
        while let Some(action) = self.processes.get_mut(&index)?.node.poll() {
            self.execute(index, action);
        }

        let Process { node, follower, .. } = self.processes.get_mut(&index)?;
        while let Some(event) = follower.poll() {
            self.events.push((index, event));
        }
        Some(node.wake_at().min(follower.wake_at()).since(Instant::ZERO))
    }
}

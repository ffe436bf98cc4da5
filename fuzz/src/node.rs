//! The harness for the fuzz target that tests a complete node.
//!
//! The harness plays the host, the storage and all peers of one [`Node`], driven by a list of
//! operations. It checks that:
//!
//! - each link is reported down exactly once, and has no action after `CloseLink`;
//! - only members with an unmodified handshake can open a link;
//! - the ids of the node's own posts are never reused;
//! - posts are delivered at most once and in order;
//! - a dial target is redialled until it is connected or removed;
//! - send buffers are bounded, and the next deadline is in the future;
//! - the node can be restored from its stored state at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arbitrary::Arbitrary;
use bytes::{Bytes, BytesMut};
use interbot::MAX_POST_BODY;
use interbot::api::{self, ErrorKind, Json, RequestId, Response};
use interbot::crypto::CryptoProvider;
use interbot::internal::node::Event;
use interbot::internal::protocol::broadcast::{
    DeliveryCursors, Post, PostCounter, PostDelivery, PostId, PostSequencer,
};
use interbot::internal::protocol::link_table::limits::{QUEUE_MAX_BYTES, SEND_WINDOW_BYTES};
use interbot::link::{CloseCode, CloseReason, Link, LinkKind, Side};

use interbot::internal::wire::MessageKind;
use interbot::{
    Action, BotId, ChannelBinding, Input as NodeInput, Instant, LinkId, Monitor, Node, Now,
    Options, Output, PersistId, Rate, Start, StorageItem, UnixMillis,
};

use crate::crypto::HashCrypto;
use crate::edit::{Edit, apply};
use crate::keys::{
    HIGH_MEMBER, HandshakeOptions, KEY_COUNT, LOW_MEMBER, NODE, NON_MEMBER, community,
    handshake_config, id, identity, members,
};
use crate::monitor::{Admission, MonitoredLink};
use crate::tracker::StreamTracker;

/// The input of one run of the node fuzz target: a list of operations.
#[derive(Arbitrary, Debug)]
pub struct Input {
    ops: Vec<Op>,
}

/// One step of the fuzz input: an action of the node's host, of a peer or of the network. `index`
/// selects a link (in `Persisted`, a storage write), modulo their number.
#[derive(Arbitrary, Debug)]
enum Op {
    /// A peer connects to the node under test, with a mismatched TLS channel binding if `bound` is
    /// set.
    Accept { role: PeerRole, bound: bool },
    /// The host asks the node under test to connect to a bot and stay connected.
    Dial { key: u8 },
    /// The host asks the node under test to disconnect from a bot and stop redialling it.
    Disconnect { key: u8 },
    /// An outgoing connection of the node reaches a peer of the kind `role`. The peer refuses the
    /// handshake if `refuse` is set.
    Dialled {
        index: u8,
        role: PeerRole,
        refuse: Option<u8>,
    },
    /// The simulated network delivers up to `len` queued bytes to the node under test.
    ToNode { index: u8, len: u16 },
    /// An attacker modifies the bytes that are in flight to the node under test.
    Modify { index: u8, edit: Edit },
    /// An attacker injects arbitrary bytes, which reach the node under test ahead of the bytes
    /// already in flight.
    Raw { index: u8, bytes: Vec<u8> },
    /// The simulated network delivers all bytes that the node has sent on one link to the peer.
    ToPeer { index: u8 },
    /// A peer sends a message, which reaches the node immediately if `immediately` is set.
    PeerSends {
        index: u8,
        message: PeerMessage,
        immediately: bool,
    },
    /// The host reports to the node that it has written this many of a link's outgoing bytes to the
    /// socket.
    Written { index: u8, bytes: u32 },
    /// The host reports to the node that a link's underlying connection has closed.
    Disconnected { index: u8 },
    /// The host calls the node with a link id that the node never issued.
    UnknownLink { call: u8, bytes: Vec<u8> },
    /// The clock advances, and the host fires the node's timers.
    Advance { millis: u32 },
    /// The host's clock goes backwards: one call to the node carries an earlier time than the
    /// previous call.
    ClockRegression { millis: u32 },
    /// The clock advances to the node's deadline, and the host fires its timers.
    Wake,
    /// The host reports to the node that a storage write has become durable.
    Persisted { index: u8 },
    /// The host publishes a post of `len` bytes.
    Publish { len: u16 },
    /// The host reports that a link's stream or its dial has failed.
    Failed { index: u8, cause: u8 },
    /// The host shuts the node down.
    ShutDown,
    /// The host polls the node and executes up to `times` of the actions that it requests.
    Poll { times: u8 },
    /// The harness completes all pending storage writes, connection attempts and transfers, until
    /// the simulated network is idle.
    Settle,
    /// The node is restored from its stored state, after a crash or a clean shutdown.
    Restart { crash: bool },
}

/// The kind of simulated peer at the other end of a connection to the node under test.
#[derive(Arbitrary, Clone, Copy, Debug)]
enum PeerRole {
    LowMember,
    HighMember,
    NonMember,
    /// A peer that authenticates with the same key as the node under test.
    OwnKey,
    /// A peer that has a member's key but connects as an applicant for membership.
    Applicant,
    /// A peer that does not run the protocol, so the connection carries only bytes that the fuzzer
    /// injects.
    RawBytes,
}

/// A message that a simulated peer sends to the node under test.
#[derive(Arbitrary, Debug)]
enum PeerMessage {
    /// A validly signed broadcast post. If `near_max` is set, its sequence number is
    /// `u64::MAX - seq`, to test overflow.
    Post {
        author: u8,
        incarnation: u8,
        seq: u8,
        near_max: bool,
        len: u16,
    },
    /// A signed broadcast post that is corrupted by flipping one bit.
    CorruptedPost {
        author: u8,
        incarnation: u8,
        seq: u8,
        offset: u16,
        bit: u8,
    },
    /// A correctly encrypted message whose content is arbitrary bytes from the fuzzer.
    Bytes(Vec<u8>),
    /// A flood of keepalive pings, twice as many as the given number, from a peer that appears
    /// never to read the responses.
    Pings(u8),
    /// An encrypted record that closes the link with the given close code.
    Close(u8),
}

/// A link id far above any that the node under test issues during a run.
const UNKNOWN_LINK: LinkId = LinkId(1 << 40);

/// Bytes of control records that may wait unwritten at the host beyond a link's send window, one
/// message and the responses to a flood of pings.
const MAX_CONTROL_BYTES: usize = 9 * 1024;

/// Number of bytes that the client sends during a handshake.
const CLIENT_BYTES: usize = 91 + 159 + 54;
/// Number of bytes that the server sends during a handshake.
const SERVER_BYTES: usize = 225 + 280;

/// Collects the events of the node under test until the harness checks them.
#[derive(Debug, Default)]
struct EventLog(Mutex<Vec<Event>>);

impl Monitor for EventLog {
    fn on_event(&self, event: &Event) {
        self.0.lock().expect("not poisoned").push(event.clone());
    }
}

fn clocks(instant: Instant) -> Now {
    let wall = UnixMillis(1_700_000_000_000 + instant.as_nanos() / 1_000_000);
    Now { instant, wall }
}

/// Opens the node under test, with limits that are low enough for a short run to reach.
fn open(seed: u8, now: Instant, disk: &BTreeMap<Bytes, StorageItem>) -> (Node, Arc<EventLog>) {
    let events = Arc::new(EventLog::default());
    let mut options = Options::default();
    options.start = Start::Fixed {
        community: "fuzz".into(),
        members: members().iter().map(|member| (*member).into()).collect(),
    };
    options.crypto = Some(Arc::new(HashCrypto));
    options.monitors.push(events.clone());
    let limits = &mut options.limits;
    limits.max_pending_handshakes = 3;
    limits.handshake_rate = Rate::new(5, 8);
    limits.link_message_rate = Rate::new(10, 100);
    limits.max_author_posts = 16;
    limits.max_queued_outputs = 24;
    let items = disk.values().cloned();
    let node = Node::open(options, identity(NODE), [seed; 32], clocks(now), items);
    let mut node = node.expect("node restores its own stored state");
    // Delivery is at most once only for posts with a subscription.
    node.request(clocks(now), api::Subscribe::new("*"));
    (node, events)
}

/// A simulated peer's side of one connection to the node under test.
struct Peer {
    end: MonitoredLink,
    /// Index of the test identity that the simulated peer uses.
    key_index: usize,
    /// Whether the node under test may complete a handshake with this peer, which requires a
    /// member's key and a matching channel binding.
    member: bool,
    /// Number of the messages received by this peer that the fuzz harness has already checked.
    checked: usize,
}

/// The simulated host's state for one connection of the node under test, including the bytes in
/// flight.
struct Stream {
    /// The bot that the node dialled, or `None` for an inbound connection.
    dialled: Option<BotId>,
    /// Whether the transport connection was ever established, even if it has closed since.
    established: bool,
    peer: Option<Peer>,
    /// Tracks how much of the peer's output has reached the node unmodified.
    tracker: StreamTracker,
    /// Bytes in flight on this connection from the peer to the node under test.
    to_node: Vec<u8>,
    /// Bytes in flight on this connection from the node under test to the peer.
    to_peer: Vec<u8>,
    /// Number of bytes that the node has asked the host to send, and that the host has not yet
    /// reported as written.
    unwritten: usize,
    /// Size of the largest chunk of bytes passed to the node at once. The send buffer may exceed
    /// its limit by this much, because the chunk may be all pings that need responses.
    max_input_len: usize,
    /// Total size of the pings with which the peer has flooded the node. Their responses are as
    /// large, and bypass the send window until the node closes the link (P-11.2).
    ping_bytes: usize,
    paused: bool,
    /// Whether the host has reported to the node that this connection has closed.
    disconnected: bool,
    /// Whether the node has asked the host to close this connection, with a `CloseLink` action.
    close_seen: bool,
    /// Whether the node has reported a completed handshake on this connection, with a `LinkUp`
    /// event.
    link_up: bool,
    /// Why the link closed, as the node reported in its `LinkDown` event, or `None` before that
    /// event.
    closed: Option<CloseReason>,
}

impl Stream {
    fn new(dialled: Option<BotId>) -> Self {
        Self {
            dialled,
            established: dialled.is_none(),
            peer: None,
            tracker: StreamTracker::default(),
            to_node: Vec::new(),
            to_peer: Vec::new(),
            unwritten: 0,
            max_input_len: 0,
            ping_bytes: 0,
            paused: false,
            disconnected: false,
            close_seen: false,
            link_up: false,
            closed: None,
        }
    }

    /// Returns `true` if the stream is established and neither the host nor the node has closed it.
    fn is_alive(&self) -> bool {
        self.established && !self.disconnected && !self.close_seen
    }

    /// Queues the simulated peer's pending output for delivery to the node under test.
    fn collect(&mut self) {
        if let Some(peer) = &mut self.peer {
            let output = peer.end.take_output();
            self.tracker.emitted.extend_from_slice(&output);
            self.to_node.extend_from_slice(&output);
        }
    }
}

/// The fuzz harness: the node under test, and the state of its simulated host, storage and peers.
struct Harness {
    node: Node,
    events: Arc<EventLog>,
    now: Instant,
    /// The time at which the node wants its timers fired, as it reported when it was last idle.
    wake_at: Option<Instant>,
    streams: BTreeMap<LinkId, Stream>,
    /// The link ids of all connections since the node last started, in order of creation.
    ids: Vec<LinkId>,
    /// The bots that the host has requested the node to stay connected to.
    dial_targets: BTreeSet<BotId>,
    /// Storage writes that the node has requested and that are not durable yet.
    writes: Vec<(PersistId, StorageItem)>,
    disk: BTreeMap<Bytes, StorageItem>,
    /// Id of the latest storage write that the node has requested.
    last_write: u64,
    /// Ids of all storage writes that the node has requested since it last started.
    issued: Vec<PersistId>,
    /// The number of posts that the host has asked for, across restarts. Each body starts with it.
    post_count: u8,
    /// The unanswered requests to publish.
    publishing: BTreeSet<RequestId>,
    /// Length in bytes of the longest post body that the node or a peer has produced in this fuzz
    /// run.
    max_body_len: usize,
    /// The bodies of the node's own posts that any peer has received, kept across restarts to
    /// detect reuse of a post id.
    sent_posts: BTreeMap<PostId, Bytes>,
    /// The posts that the node has delivered to its application since it last started, and the link
    /// on which each arrived.
    delivered: BTreeMap<PostId, LinkId>,
    /// The latest post of each author that the node has delivered, kept across restarts to check
    /// the delivery order.
    last_delivered: BTreeMap<BotId, PostId>,

    incarnation: u8,
}

/// Runs the first 96 operations of the fuzz input against a new node, then shuts the node down.
///
/// # Panics
///
/// Panics if the node violates an invariant.
pub fn run(input: &Input) {
    let now = Instant::from_millis(1_000);
    let (node, events) = open(1, now, &BTreeMap::new());
    let mut harness = Harness {
        node,
        events,
        now,
        wake_at: None,
        streams: BTreeMap::new(),
        ids: Vec::new(),
        dial_targets: BTreeSet::new(),
        writes: Vec::new(),
        disk: BTreeMap::new(),
        last_write: 0,
        issued: Vec::new(),
        post_count: 0,
        publishing: BTreeSet::new(),
        max_body_len: 0,
        sent_posts: BTreeMap::new(),
        delivered: BTreeMap::new(),
        last_delivered: BTreeMap::new(),

        incarnation: 1,
    };
    for op in input.ops.iter().take(96) {
        harness.step(op);
    }
    harness.finish();
}

/// Signs a post with the given author, incarnation, sequence number and body length.
fn post(author: u8, incarnation: u8, seq: u64, len: u16) -> Post {
    let author = usize::from(author) % KEY_COUNT;
    let incarnation = u64::from(incarnation) % 4;
    let counter = PostCounter {
        incarnation,
        next_seq: seq,
    };
    let crypto: Arc<dyn CryptoProvider> = Arc::new(HashCrypto);
    let mut sequencer = PostSequencer::new(
        crypto,
        identity(author),
        community(),
        members().clone(),
        counter,
        DeliveryCursors::default(),
    );
    // Posts with an odd length are dated before the start of the node.
    let time = UnixMillis(if len.is_multiple_of(2) { u64::MAX } else { 0 });
    let body = vec![seq as u8; usize::from(len) % (MAX_POST_BODY + 1)];

    // Of the posts that may be marked for flooding, those with an odd sequence number are.
    if body.len() <= 1024 && !seq.is_multiple_of(2) {
        sequencer.sign_marked(time, "fuzz", &body)
    } else {
        sequencer.sign(time, "fuzz", &body)
    }
}

impl Harness {
    /// Maps the fuzzed number `n` to the id of one of the node's links, or returns `None` if there
    /// has been no link yet.
    fn link_at(&self, n: u8) -> Option<LinkId> {
        self.ids
            .get(usize::from(n) % self.ids.len().max(1))
            .copied()
    }

    /// Passes an input to the node. Returns `false` if its output queue is too full for it.
    fn input(&mut self, now: Instant, input: NodeInput) -> bool {
        let result = self.node.handle(clocks(now), input);
        let is_busy = |error: &api::Error| error.kind == ErrorKind::Busy;
        assert!(result.as_ref().err().is_none_or(is_busy), "{result:?}");
        result.is_ok()
    }

    fn step(&mut self, op: &Op) {
        let now = self.now;
        match op {
            Op::Accept { role, bound } => self.accept(*role, *bound),
            Op::Dial { key } => {
                let peer = id(usize::from(*key) % KEY_COUNT);
                let connect = api::Connect::new(peer.to_string(), "address");
                self.node.request(clocks(now), connect);
                if peer != id(NODE) && members().contains(&peer) {
                    self.dial_targets.insert(peer);
                }
            }
            Op::Disconnect { key } => {
                let peer = id(usize::from(*key) % KEY_COUNT);
                self.dial_targets.remove(&peer);
                let member = peer.to_string();
                self.node.request(clocks(now), api::Disconnect::new(member));
            }
            Op::Dialled {
                index,
                role,
                refuse,
            } => {
                if let Some(link) = self.link_at(*index) {
                    self.dialled(link, *role, *refuse);
                }
            }
            Op::ToNode { index, len } => {
                if let Some(link) = self.link_at(*index) {
                    self.feed_node(link, usize::from(*len));
                }
            }
            Op::Modify { index, edit } => {
                if let Some(stream) = self
                    .link_at(*index)
                    .and_then(|link| self.streams.get_mut(&link))
                {
                    apply(std::slice::from_ref(edit), &mut stream.to_node);
                    stream.to_node.truncate(1 << 20);
                }
            }
            Op::Raw { index, bytes } => {
                if let Some(link) = self.link_at(*index) {
                    if let Some(stream) = self.streams.get_mut(&link) {
                        stream.to_node.splice(0..0, bytes.iter().copied());
                    }
                    self.feed_node(link, bytes.len());
                }
            }
            Op::ToPeer { index } => {
                if let Some(link) = self.link_at(*index) {
                    self.feed_peer(link);
                }
            }
            Op::PeerSends {
                index,
                message,
                immediately,
            } => {
                self.send_from_peer(*index, message);
                if let (Some(link), true) = (self.link_at(*index), *immediately) {
                    self.feed_node(link, usize::MAX);
                }
            }
            Op::Written { index, bytes } => {
                if let Some(link) = self.link_at(*index) {
                    if let Some(stream) = self.streams.get_mut(&link) {
                        stream.unwritten = stream.unwritten.saturating_sub(*bytes as usize);
                    }
                    self.input(now, NodeInput::Written(link, *bytes as usize));
                }
            }
            Op::Disconnected { index } => {
                if let Some(link) = self.link_at(*index) {
                    self.disconnect_stream(link);
                }
            }
            Op::UnknownLink { call, bytes } => {
                let input = match call % 5 {
                    0 => NodeInput::Bytes(UNKNOWN_LINK, bytes.clone().into()),
                    1 => NodeInput::Written(UNKNOWN_LINK, bytes.len()),
                    2 => NodeInput::Disconnected(UNKNOWN_LINK),
                    3 => NodeInput::Dialled(UNKNOWN_LINK, ChannelBinding::None),
                    _ => NodeInput::Failed(UNKNOWN_LINK, String::new()),
                };
                self.input(now, input);
            }
            Op::Advance { millis } => {
                self.now = now + Duration::from_millis(u64::from(*millis));
                self.input(self.now, NodeInput::Timeout);
            }
            Op::ClockRegression { millis } => {
                let nanos = now
                    .as_nanos()
                    .saturating_sub(u64::from(*millis) * 1_000_000);
                self.input(Instant::from_nanos(nanos), NodeInput::Timeout);
            }
            Op::Wake => {
                self.drain();
                self.wake();
            }
            Op::Persisted { index } => {
                if !self.issued.is_empty() {
                    self.persisted(self.issued[usize::from(*index) % self.issued.len()]);
                }
            }
            Op::Publish { len } => self.publish(*len),
            Op::Failed { index, cause } => {
                if let Some(link) = self.link_at(*index) {
                    if let Some(stream) = self.streams.get_mut(&link) {
                        stream.disconnected = true;
                    }
                    self.input(now, NodeInput::Failed(link, cause.to_string()));
                }
            }
            // A shutdown is final. The target `inputs` covers calls after it.
            Op::ShutDown if self.incarnation < u8::MAX => {
                self.input(now, NodeInput::ShutDown);
                self.restart(true);
            }
            Op::ShutDown => {}
            Op::Poll { times } => {
                for _ in 0..*times {
                    if !self.poll() {
                        break;
                    }
                }
            }
            Op::Settle => self.settle(),
            Op::Restart { crash } => self.restart(*crash),
        }
    }

    /// Makes the node accept a connection from a simulated peer of the kind `role`, and queues the
    /// peer's first handshake frame for delivery.
    fn accept(&mut self, role: PeerRole, bound: bool) {
        let binding = if bound {
            ChannelBinding::TlsExporter([9; 32])
        } else {
            ChannelBinding::None
        };
        let link = match self.node.accept(clocks(self.now), ChannelBinding::None) {
            Ok(link) => link,
            Err(error) if error.kind == ErrorKind::Busy => return,
            Err(error) => panic!("{error}"),
        };
        let (key_index, kind) = match role {
            PeerRole::LowMember => (Some(LOW_MEMBER), LinkKind::Member),
            PeerRole::HighMember => (Some(HIGH_MEMBER), LinkKind::Member),
            PeerRole::NonMember => (Some(NON_MEMBER), LinkKind::Member),
            PeerRole::OwnKey => (Some(NODE), LinkKind::Member),
            PeerRole::Applicant => (Some(LOW_MEMBER), LinkKind::Restricted),
            PeerRole::RawBytes => (None, LinkKind::Member),
        };
        let mut stream = Stream::new(None);
        stream.peer = key_index.map(|key_index| {
            let handshake_config = handshake_config(
                key_index,
                HandshakeOptions {
                    hash_crypto: true,
                    ..HandshakeOptions::default()
                },
            );
            let (expect, seed) = (id(NODE), self.seed());
            let end = Link::dial(
                Arc::new(Arc::unwrap_or_clone(handshake_config).with_kind(kind)),
                self.now,
                seed,
                binding,
                expect,
            );
            let end = MonitoredLink::new(end, Side::Client, Admission::Admit);
            Peer {
                end,
                key_index,
                member: matches!(role, PeerRole::LowMember | PeerRole::HighMember) && !bound,
                checked: 0,
            }
        });
        stream.collect();
        self.add_stream(link, stream);
    }

    fn add_stream(&mut self, link: LinkId, stream: Stream) {
        assert!(
            self.streams.insert(link, stream).is_none(),
            "link id was reused"
        );
        self.ids.push(link);
    }

    /// Returns a random seed for a simulated peer's handshake, which differs for each link and each
    /// restart of the node.
    fn seed(&self) -> [u8; 32] {
        let mut seed = [self.incarnation; 32];
        seed[..8].copy_from_slice(&(self.ids.len() as u64).to_be_bytes());
        seed
    }

    /// Reports to the node that its outgoing connection `link` is established. If the dial was
    /// still pending, attaches a simulated peer of the kind `role`.
    fn dialled(&mut self, link: LinkId, role: PeerRole, refuse: Option<u8>) {
        let seed = self.seed();
        let Some(stream) = self.streams.get_mut(&link) else {
            return;
        };
        if stream.dialled.is_some()
            && !stream.established
            && !stream.disconnected
            && !stream.close_seen
        {
            stream.established = true;
            let key_index = match role {
                PeerRole::LowMember | PeerRole::Applicant => Some(LOW_MEMBER),
                PeerRole::HighMember => Some(HIGH_MEMBER),
                PeerRole::NonMember => Some(NON_MEMBER),
                PeerRole::OwnKey => Some(NODE),
                PeerRole::RawBytes => None,
            };
            let admission = match refuse {
                None => Admission::Admit,
                Some(code) if code % 2 == 0 => {
                    Admission::RefuseConnect(CloseCode::from_wire(code / 2))
                }
                Some(code) => Admission::RefuseAuthenticated(CloseCode::from_wire(code / 2)),
            };
            stream.peer = key_index.map(|key_index| {
                let handshake_config = handshake_config(
                    key_index,
                    HandshakeOptions {
                        hash_crypto: true,
                        ..HandshakeOptions::default()
                    },
                );
                let end = Link::accept(handshake_config, self.now, seed, ChannelBinding::None);
                let member = stream.dialled == Some(id(key_index));
                Peer {
                    end: MonitoredLink::new(end, Side::Server, admission),
                    key_index,
                    member,
                    checked: 0,
                }
            });
        }
        self.input(self.now, NodeInput::Dialled(link, ChannelBinding::None));
    }

    /// Delivers up to `len` of the bytes in flight on `link` to the node under test.
    fn feed_node(&mut self, link: LinkId, len: usize) {
        let Some(stream) = self.streams.get_mut(&link) else {
            return;
        };
        let len = len.min(stream.to_node.len());
        stream.max_input_len = stream.max_input_len.max(len);
        // The node must ignore bytes from a host that keeps reading a closed stream.
        let is_alive = stream.is_alive();
        let bytes = Bytes::copy_from_slice(&stream.to_node[..len]);
        if self.input(self.now, NodeInput::Bytes(link, bytes.clone()))
            && let Some(stream) = self.streams.get_mut(&link)
        {
            stream.to_node.drain(..len);
            if is_alive {
                stream.tracker.deliver(&bytes);
            }
        }
    }

    /// Delivers all bytes that the node has sent on `link` to the simulated peer, and checks the
    /// messages that the peer receives.
    fn feed_peer(&mut self, link: LinkId) {
        let now = self.now;
        let Some(stream) = self.streams.get_mut(&link) else {
            return;
        };
        let bytes = core::mem::take(&mut stream.to_peer);
        let Some(peer) = &mut stream.peer else { return };
        peer.end.feed(now, &bytes);
        let honest = peer.member && !stream.tracker.is_modified();
        if let Some(CloseReason::PeerError(error)) = peer.end.closed {
            assert!(!honest, "honest peer detected {error:?} by the node");
        }
        let received = peer.end.messages[peer.checked..].to_vec();
        peer.checked = peer.end.messages.len();
        let opened = peer.end.opened_at_offset.is_some();
        assert!(
            !opened || peer.member,
            "node opened a link with unauthorised peer {}",
            peer.key_index
        );
        stream.collect();
        for message in received {
            self.check_received(link, &message);
        }
    }

    /// Checks a post that the node has sent to the peer on `link`: the node's own posts must have
    /// unique ids, and other posts must not return to their sender.
    fn check_received(&mut self, link: LinkId, message: &Bytes) {
        if MessageKind::of(message) != Some(MessageKind::Post) {
            // Other targets cover HEAD gossip and Plumtree's control messages.
            return;
        }
        let Ok(post) = Post::decode(message) else {
            panic!("node sent a malformed post")
        };
        let post_id = post.id();
        if post_id.author == id(NODE) {
            let body = self
                .sent_posts
                .entry(post_id)
                .or_insert_with(|| post.body());
            assert_eq!(*body, post.body(), "two different posts have the same id");
        } else {
            assert!(members().contains(&post_id.author));
            if let Some(from) = self.delivered.get(&post_id) {
                assert_ne!(*from, link, "post was forwarded to the link it arrived on");
            }
        }
    }

    /// Makes the simulated peer on the link selected by `index` send `message` to the node under
    /// test.
    fn send_from_peer(&mut self, index: u8, message: &PeerMessage) {
        let now = self.now;
        let Some(link) = self.link_at(index) else {
            return;
        };
        let Some(stream) = self.streams.get_mut(&link) else {
            return;
        };
        let Some(peer) = &mut stream.peer else { return };
        let mut out = BytesMut::new();
        match message {
            PeerMessage::Post {
                author,
                incarnation,
                seq,
                near_max,
                len,
            } => {
                let seq = if *near_max {
                    u64::MAX - u64::from(*seq)
                } else {
                    u64::from(*seq)
                };
                // The sequencer cannot issue `u64::MAX`.
                let post = post(*author, *incarnation, seq.min(u64::MAX - 1), *len);
                self.max_body_len = self.max_body_len.max(post.body().len());
                out.extend_from_slice(post.message());
            }
            PeerMessage::CorruptedPost {
                author,
                incarnation,
                seq,
                offset,
                bit,
            } => {
                let post = post(*author, *incarnation, u64::from(*seq), 20);
                self.max_body_len = self.max_body_len.max(post.body().len());
                out.extend_from_slice(post.message());
                let offset = usize::from(*offset) % out.len();
                out[offset] ^= 1 << (bit % 8);
            }
            PeerMessage::Bytes(bytes) => out.extend_from_slice(bytes),
            PeerMessage::Pings(times) => return self.pings(link, 2 * usize::from(*times)),
            PeerMessage::Close(code) => {
                peer.end.with(now, |link| {
                    link.close(now, CloseCode::from_wire(*code), Duration::from_secs(7))
                });
                return stream.collect();
            }
        }
        // `send` fails if the message is too long or the link is not open yet.
        let _ = peer.end.with(now, |link| link.send(now, &out));
        stream.collect();
    }

    /// Makes the simulated peer on `link` send up to `times` keepalive pings to the node under
    /// test.
    ///
    /// A link sends a new ping only after the previous response, so the responses are delivered to
    /// the peer. They are never reported as written, so to the node the peer appears not to read.
    fn pings(&mut self, link: LinkId, times: usize) {
        for _ in 0..times {
            let Some(stream) = self.streams.get_mut(&link) else {
                return;
            };
            let Some(peer) = stream.peer.as_mut().filter(|peer| peer.end.link.is_open()) else {
                return;
            };
            if !stream.to_node.is_empty() || stream.paused || stream.close_seen {
                return;
            }
            let probed = peer.end.with(self.now, |end| end.probe(self.now));
            probed.expect("the link is open");
            stream.collect();
            stream.ping_bytes += stream.to_node.len();
            self.feed_node(link, usize::MAX);
            self.drain();
            self.feed_peer(link);
        }
    }

    fn disconnect_stream(&mut self, link: LinkId) {
        if let Some(stream) = self.streams.get_mut(&link) {
            stream.disconnected = true;
        }
        self.input(self.now, NodeInput::Disconnected(link));
    }

    fn publish(&mut self, len: u16) {
        self.post_count += 1;
        let body = vec![self.post_count; usize::from(len).clamp(1, MAX_POST_BODY)];
        self.max_body_len = self.max_body_len.max(body.len());
        let (topic, body) = (String::new(), Json::from_raw(body));
        let request = self
            .node
            .request(clocks(self.now), api::Publish::new(topic, body));
        self.publishing.insert(request);
    }

    /// Checks that only the shutdown makes a post fail.
    fn check_response(&mut self, request: RequestId, result: &Result<Response, api::Error>) {
        if let (true, Err(error)) = (self.publishing.remove(&request), result) {
            assert_eq!(error.kind, ErrorKind::Stopped);
        }
    }

    fn persisted(&mut self, write: PersistId) {
        // Writes become durable in order, so this also completes all earlier ones.
        for (_, item) in self.writes.extract_if(.., |(id, _)| *id <= write) {
            if item.value.is_empty() {
                self.disk.remove(&item.key);
            } else {
                self.disk.insert(item.key.clone(), item);
            }
        }
        self.input(self.now, NodeInput::Persisted(write));
    }

    /// Executes the node's next action. Returns `false` if the node is idle.
    fn poll(&mut self) -> bool {
        match self.node.poll() {
            Output::Idle { wake_at } => {
                self.wake_at = wake_at;
                false
            }
            Output::Do(action) => {
                self.execute(action);
                true
            }
        }
    }

    /// Executes one action that the node has requested from its host, after checking that the
    /// action is valid in the current state.
    fn execute(&mut self, action: Action) {
        let link = match &action {
            Action::Send { link, .. }
            | Action::CloseLink { link }
            | Action::PauseReading { link }
            | Action::ResumeReading { link } => Some(*link),
            _ => None,
        };
        if let Some(link) = link {
            let stream = self
                .streams
                .get_mut(&link)
                .expect("link is known to the host");
            assert!(!stream.close_seen, "{action:?} after CloseLink");
        }
        let max_unwritten = SEND_WINDOW_BYTES + self.max_body_len + MAX_CONTROL_BYTES;
        let mut stream = link.and_then(|link| self.streams.get_mut(&link));
        match (action, &mut stream) {
            (Action::Send { bytes, .. }, Some(stream)) => {
                assert!(stream.established && !bytes.is_empty());
                if !stream.disconnected {
                    stream.unwritten += bytes.len();
                    let responses = stream.ping_bytes.min(QUEUE_MAX_BYTES) + stream.max_input_len;
                    assert!(
                        stream.unwritten <= max_unwritten + responses,
                        "{} unwritten bytes at the host",
                        stream.unwritten
                    );
                    stream.to_peer.extend_from_slice(&bytes);
                }
            }
            (Action::CloseLink { .. }, Some(stream)) => stream.close_seen = true,
            (Action::PauseReading { .. }, Some(stream)) => {
                assert!(stream.disconnected || !core::mem::replace(&mut stream.paused, true));
            }
            (Action::ResumeReading { .. }, Some(stream)) => {
                assert!(stream.disconnected || core::mem::replace(&mut stream.paused, false));
            }
            (
                Action::Dial {
                    link,
                    peer,
                    addresses,
                },
                _,
            ) => {
                assert!(!addresses.is_empty() && members().contains(&peer) && peer != id(NODE));
                self.add_stream(link, Stream::new(Some(peer)));
            }
            (Action::Persist { id, item }, _) => {
                assert!(id.0 > self.last_write, "write ids do not increase");
                self.last_write = id.0;
                self.issued.push(id);
                self.writes.push((id, item));
            }
            (Action::Load { key }, _) => {
                let unconfirmed = self.writes.iter().rev().map(|(_, item)| item);
                let item = unconfirmed
                    .chain(self.disk.get(&key))
                    .find(|item| item.key == key);
                let value = item.map(|item| item.value.clone());
                self.input(self.now, NodeInput::Loaded(key, value));
            }
            (Action::Respond { id, result }, _) => self.check_response(id, &result),
            _ => {}
        }
    }

    /// Checks that an event from the node under test is consistent with what the simulated host has
    /// observed.
    fn check_event(&mut self, event: Event) {
        match event {
            Event::LinkUp {
                link, peer, side, ..
            } => {
                let stream = self
                    .streams
                    .get_mut(&link)
                    .expect("link is known to the host");
                assert!(
                    !stream.link_up && stream.closed.is_none(),
                    "LinkUp was repeated or came after LinkDown"
                );
                stream.link_up = true;
                let known = stream.peer.as_ref().expect("open link has a peer");
                assert!(
                    known.member && id(known.key_index) == peer,
                    "LinkUp reports {peer:?} for the peer with key index {}",
                    known.key_index
                );
                let (expected, handshake_len) = if stream.dialled.is_some() {
                    (Side::Client, SERVER_BYTES)
                } else {
                    (Side::Server, CLIENT_BYTES)
                };
                assert!(side == expected && stream.dialled.is_none_or(|dialled| dialled == peer));
                assert!(
                    stream.tracker.intact_len >= handshake_len,
                    "link opened after a modified handshake"
                );
            }
            Event::LinkDown { link, reason, .. } => {
                let stream = self
                    .streams
                    .get_mut(&link)
                    .expect("link is known to the host");
                assert!(
                    stream.closed.is_none(),
                    "second LinkDown for {link:?}: {:?}, then {reason:?}",
                    stream.closed
                );
                stream.closed = Some(reason);
            }
            Event::Broadcast(PostDelivery::Post(post, link)) => {
                let post_id = post.id();
                assert!(members().contains(&post_id.author) && post_id.author != id(NODE));
                let signed = post.signed_bytes(&community());
                assert!(HashCrypto.verify(post_id.author.as_bytes(), &signed, post.signature()));
                self.delivered.insert(post_id, link);
                let before = self.last_delivered.insert(post_id.author, post_id);
                assert!(
                    before < Some(post_id),
                    "{post_id:?} was delivered after {before:?}"
                );
            }
            Event::Broadcast(PostDelivery::Gap { author, count }) => {
                assert!(members().contains(&author) && author != id(NODE) && count > 0);
            }
            _ => {}
        }
    }

    /// Executes the node's actions until it is idle. Then checks its events, and that its list of
    /// links matches them.
    fn drain(&mut self) {
        let mut polls = 0;
        while self.poll() {
            polls += 1;
            assert!(polls < 20_000, "node does not become idle");
        }
        let events = std::mem::take(&mut *self.events.0.lock().expect("not poisoned"));
        for event in events {
            self.check_event(event);
        }
        let links: BTreeMap<_, _> = self
            .node
            .links()
            .map(|info| (info.link, info.open_since.is_some()))
            .collect();
        for (link, stream) in &self.streams {
            let known = links.get(link).copied();
            assert_eq!(
                known,
                stream.closed.is_none().then_some(stream.link_up),
                "{link:?}"
            );
        }
        assert!(links.keys().all(|link| self.streams.contains_key(link)));
        let is_held = !self.publishing.is_empty();
        // Without links, only the rate limit and the wait for the first link hold a post back.
        let has_timer = self
            .wake_at
            .is_some_and(|deadline| deadline <= self.now + Duration::from_secs(10));
        assert!(
            !is_held || !links.is_empty() || !self.writes.is_empty() || has_timer,
            "a post is held forever"
        );
    }

    /// Advances the clock to the node's deadline and fires its timers. The node must be idle.
    fn wake(&mut self) {
        if let Some(deadline) = self.wake_at {
            self.now = self.now.max(deadline);
        }
        self.input(self.now, NodeInput::Timeout);
        self.drain();
        assert!(
            self.wake_at.is_none_or(|deadline| deadline > self.now),
            "deadline {:?} is not after {:?}",
            self.wake_at,
            self.now
        );
    }

    /// Completes storage writes, connection attempts and transfers, without advancing the clock,
    /// until none is pending.
    fn settle(&mut self) {
        for _ in 0..256 {
            let mut busy = self.poll();
            self.drain();
            if let Some(&(write, _)) = self.writes.last() {
                self.persisted(write);
                busy = true;
            }
            for link in self.ids.clone() {
                self.drain();
                let stream = &self.streams[&link];
                if let Some(peer) = stream
                    .dialled
                    .filter(|_| !stream.established && stream.closed.is_none())
                {
                    busy = true;
                    let role = if peer == id(LOW_MEMBER) {
                        PeerRole::LowMember
                    } else {
                        PeerRole::HighMember
                    };
                    self.dialled(link, role, None);
                    self.drain();
                }
                let Some(stream) = self.streams.get_mut(&link) else {
                    continue;
                };
                let (written, received) = (
                    core::mem::take(&mut stream.unwritten),
                    !stream.to_peer.is_empty(),
                );
                self.input(self.now, NodeInput::Written(link, written));
                self.drain();
                self.feed_peer(link);
                let stream = &self.streams[&link];
                let has_input = stream.is_alive() && !stream.to_node.is_empty() && !stream.paused;
                if has_input {
                    self.feed_node(link, usize::MAX);
                    self.drain();
                }
                let stream = &self.streams[&link];
                let peer_closed = stream
                    .peer
                    .as_ref()
                    .is_some_and(|peer| peer.end.closed.is_some());
                if peer_closed && stream.is_alive() && !stream.paused && stream.to_node.is_empty() {
                    self.disconnect_stream(link);
                    busy = true;
                }
                busy |= written > 0 || received || has_input;
            }
            if !busy {
                return;
            }
        }
        panic!("network does not settle");
    }

    /// Shuts the node down, and checks that it closes every link.
    fn shut_down_and_check(&mut self) {
        self.input(self.now, NodeInput::ShutDown);
        self.drain();
        for (link, stream) in &self.streams {
            let reason = stream.closed.expect("every link is reported down");
            match reason {
                CloseReason::Disconnected => {
                    assert!(!stream.close_seen, "CloseLink for disconnected {link:?}")
                }
                CloseReason::Unreachable => {}
                _ => assert!(stream.close_seen, "{link:?}: {reason:?} without CloseLink"),
            }
        }
        assert_eq!(self.node.links().count(), 0, "links remain after shutdown");
    }

    /// Restores the node from its durable writes, after a clean shutdown unless `crash` is set.
    fn restart(&mut self, crash: bool) {
        if self.incarnation == u8::MAX {
            return;
        }
        self.drain();
        if !crash {
            self.shut_down_and_check();
        }
        self.incarnation += 1;
        (self.node, self.events) = open(self.incarnation, self.now, &self.disk);
        self.delivered.clear();
        self.last_write = 0;
        self.streams.clear();
        self.ids.clear();
        self.dial_targets.clear();
        self.writes.clear();
        self.issued.clear();
        self.publishing.clear();
        self.drain();
    }

    /// Ends a fuzz run by checking that the node redials all requested peers, closes every link on
    /// shutdown, and can be restored from storage.
    fn finish(&mut self) {
        self.drain();
        self.wake();
        // The node must dial every unconnected dial target again. A peer can ask it to wait for up
        // to an hour (L-58), so the limit of two hours leaves a margin.
        let (start, mut unconnected) = (self.now, self.dial_targets.clone());
        for _ in 0..256 {
            let linked: BTreeSet<BotId> = self.node.links().filter_map(|info| info.peer).collect();
            unconnected.retain(|peer| !linked.contains(peer));
            if unconnected.is_empty() {
                break;
            }
            assert!(
                self.wake_at.is_some(),
                "no timer is set to dial {unconnected:?}"
            );
            assert!(
                self.now.since(start) < Duration::from_hours(2),
                "{unconnected:?} was not dialled for two hours"
            );
            self.wake();
        }
        assert!(unconnected.is_empty(), "{unconnected:?} was never dialled");
        self.shut_down_and_check();
        open(0, self.now, &self.disk);
    }
}

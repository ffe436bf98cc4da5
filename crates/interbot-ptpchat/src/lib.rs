//! A sans-IO implementation of ptpchat, a serverless chat protocol with JSON messages over UDP or
//! TCP.
//!
//! [`Ptpchat`] is the state machine of one node. It finds routes by distance-vector routing,
//! forwards messages hop by hop, traverses NATs by hole punching, and encrypts closed channels with
//! sender keys. The [specification](spec) defines the rules that comments cite as PT-1 to PT-26.
//! "The draft" is ptpchat's ancestor, draft-strauss-p2p-chat-08.
//!
//! The host passes network events to the `handle_` methods. After each call it executes the actions
//! from [`Ptpchat::poll`], and it calls [`Ptpchat::handle_timeout`] at [`Ptpchat::wake_at`].
//!
//! # Examples
//!
//! Two nodes exchange a text over an in-memory UDP network:
//!
//! ```
//! use std::net::SocketAddr;
//! use std::sync::Arc;
//!
//! use interbot::crypto::RustCrypto;
//! use interbot::{Identity, Instant, Now, UnixMillis};
//! use interbot_ptpchat::{ChatTransport, Ptpchat, PtpchatAction, PtpchatConfig, PtpchatEvent};
//!
//! let at = |ms| Now { instant: Instant::from_millis(ms), wall: UnixMillis(ms + 1) };
//! let addresses = [1, 2].map(|n| SocketAddr::from(([192, 0, 2, n], 9001)));
//! let mut nodes = [(1, "ann"), (2, "bob")].map(|(n, name)| {
//!     // Use random seeds in production.
//!     let (identity, seed) = (Identity::from_seed([n; 32]), [n; 32]);
//!     let config = PtpchatConfig::new(ChatTransport::Udp, name);
//!     Ptpchat::new(Arc::new(RustCrypto), &identity, config, seed, at(0))
//! });
//! nodes[0].dial(at(0), addresses[1]);
//! for node in &mut nodes {
//!     node.join(at(0), "tea", false)?;
//! }
//!
//! let mut received = Vec::new();
//! for ms in (0..5_000).step_by(100) {
//!     if ms == 4_000 {
//!         nodes[0].send_text(at(ms), "tea", "hello")?;
//!     }
//!     for (local, remote) in [(0, 1), (1, 0)] {
//!         nodes[local].handle_timeout(at(ms));
//!         while let Some(action) = nodes[local].poll() {
//!             match action {
//!                 PtpchatAction::Send(_, bytes) => {
//!                     nodes[remote].handle_datagram(at(ms), addresses[local], &bytes);
//!                 }
//!                 PtpchatAction::Notify(PtpchatEvent::Message { from, text, .. }) => {
//!                     received.push(format!("<{}> {text}", from.name));
//!                 }
//!                 _ => {}
//!             }
//!         }
//!     }
//! }
//! assert_eq!(received, ["<ann> hello"]);
//! # Ok::<(), interbot_ptpchat::ChatError>(())
//! ```
#![cfg_attr(not(test), no_std)]

extern crate alloc;

#[doc = include_str!("../SPEC.md")]
pub mod spec {}

mod admission;
mod attachment;
mod channels;
mod connect;
mod delivery;
mod directory;
mod ids;
mod keys;
mod message;
mod neighbours;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use interbot::Rate;
use interbot::crypto::CryptoProvider;
use interbot::internal::crypto::Random;
use interbot::internal::util::token_bucket::TokenBucket;
use interbot::macros::{debug, redacted_debug, trace};
use interbot::{Identity, Instant, Now};

use crate::admission::JoinRequest;
pub use crate::attachment::{Attachment, MAX_ATTACHMENT_BYTES, MAX_ATTACHMENTS};
use crate::channels::Channel;
use crate::delivery::{InFlight, SeenMessage, SentCopy};
use crate::directory::ChannelDirectory;
pub use crate::directory::ChannelSummary;
pub use crate::ids::{ChatNode, Guid};
use crate::keys::{ChatCertificate, LocalKeys};
use crate::message::{Message, Object};
use crate::neighbours::ChatNeighbour;

/// Maximum length of the text of a chat message, in bytes.
///
/// An encrypted text of this length fits into the 8,192-byte datagrams that the reference server
/// reads.
pub const MAX_TEXT_LEN: usize = 4_096;
/// Shared rate limit for messages from all addresses that are not neighbours.
const UNKNOWN_SOURCE_RATE: Rate = Rate::new(100, 200);

/// The transport protocol, which also selects the dialect of ptpchat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChatTransport {
    /// UDP with one message per datagram, as in the ptpchat specification of March 2016.
    Udp,
    /// TCP with length-prefixed messages, as in the ptpchat specification of April 2016.
    Tcp,
}

impl ChatTransport {
    /// Formats a node id for a message: a bare GUID on UDP, and `name@guid` on TCP.
    fn format_node_id(self, node: &ChatNode) -> String {
        if self == Self::Udp {
            node.id.to_string()
        } else {
            node.to_string()
        }
    }
}

/// The configuration of a [`Ptpchat`] node. Create it with [`PtpchatConfig::new`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PtpchatConfig {
    /// The transport protocol, which must be the same on all nodes.
    pub transport: ChatTransport,
    /// The node's display name. Only the first 32 ASCII letters and digits are used.
    pub name: String,
    /// The target number of directly connected peers; the node looks for more while it has fewer.
    /// Defaults to 0, which disables neighbour discovery.
    pub target_neighbours: usize,
    /// The local port, which hole punching offers if no neighbour has reported the external one.
    /// Defaults to `None`.
    pub port: Option<u16>,
}

impl PtpchatConfig {
    /// Creates a configuration with neighbour discovery disabled.
    #[must_use]
    pub fn new(transport: ChatTransport, name: &str) -> Self {
        Self {
            transport,
            name: name.into(),
            target_neighbours: 0,
            port: None,
        }
    }
}

/// An action that the host must execute.
///
/// The enum is exhaustive on purpose: ignoring a new variant would break the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the host must execute every action"]
pub enum PtpchatAction {
    /// Send these bytes to the address, as one UDP datagram or on the TCP stream to that address.
    Send(SocketAddr, Vec<u8>),
    /// Open a TCP stream to the address unless one exists, and then call
    /// [`Ptpchat::handle_connected`] or [`Ptpchat::handle_disconnected`].
    ///
    /// Dial from the listening port, or hole punching will not work.
    Connect(SocketAddr),
    /// Close the stream to the address. The host need not report the disconnection.
    Disconnect(SocketAddr),
    /// Deliver an event to the application.
    Notify(PtpchatEvent),
}

/// An event for the application.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PtpchatEvent {
    /// A node became a directly connected neighbour. The string is that node's self-reported
    /// software version, or empty if it reports none.
    NeighbourUp(ChatNode, String),
    /// A neighbour timed out or closed its stream.
    NeighbourDown(ChatNode),
    /// The reachable members of the named channel changed. The list includes this node.
    MembersChanged(String, Vec<ChatNode>),
    /// A node that this one has not admitted is in the named closed channel, as a newcomer or as an
    /// earlier member. Call [`Ptpchat::admit`] to accept it.
    ///
    /// While the request is in [`Ptpchat::join_requests`], the event is repeated only if the node
    /// joins again.
    JoinRequested(String, ChatNode),
    /// A chat message arrived in a channel.
    Message {
        /// The name of the channel.
        channel: String,
        /// The sender of the chat message. The sender is authenticated, except for an unsigned
        /// message in an open (public) channel.
        from: ChatNode,
        /// The text, with invalid UTF-8 replaced.
        text: String,
        /// The sender's self-reported timestamp.
        time: String,
        /// The attached files, in the order in which they were sent.
        attachments: Vec<Attachment>,
    },
    /// The next hop acknowledged a chat message from this node. Holds the recipient and the message
    /// id.
    Acked(ChatNode, Guid),
    /// A chat message from this node was not delivered, because there was no route to its recipient
    /// or it expired. Holds the recipient and the message id.
    Undelivered(ChatNode, Guid),
    /// A message from this address was rejected.
    MessageRejected(SocketAddr, MessageError),
}

/// The reason why a received message was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// The message is not a JSON object, or exceeds the size limit.
    #[error("message is not a JSON object or exceeds the size limit")]
    Malformed,
    /// The named field is missing, has the wrong type, or is out of range.
    #[error("missing or invalid field `{0}`")]
    InvalidField(&'static str),
    /// The message names an unsupported cipher, such as the draft's `DES-CBC` or `NONE`.
    #[error("unsupported cipher {0}, expected XCHACHA20-POLY1305")]
    UnsupportedCipher(String),
    /// The message's signature, or a certificate or encrypted channel key in it, is missing or
    /// invalid.
    #[error("missing or invalid signature, certificate or wrapped key")]
    AuthenticationFailed,
}

/// The reason why an API call by the host application failed. The call changed no channel, and sent
/// nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChatError {
    /// A channel name or a text is empty or too long.
    #[error("invalid length: a channel name must be 1 to 64 bytes, and a text 1 to 4,096 bytes")]
    InvalidLength,
    /// A message has too many attachments, or they are too large.
    #[error("a message can have at most 4 attachments, with 32,768 bytes in total")]
    AttachmentsTooLarge,
    /// This node has already joined a channel of that name. Leave it first.
    #[error("channel is already joined")]
    AlreadyJoined,
    /// This node has not joined the chat channel that the call refers to.
    #[error("no matching channel is joined")]
    NotJoined,
    /// The channel has 48 reachable members, including this node.
    #[error("the channel is full: it can have at most 48 members")]
    ChannelFull,
}

/// The state machine of a ptpchat node. See the [crate documentation](crate) for usage.
pub struct Ptpchat {
    config: PtpchatConfig,
    local: ChatNode,
    keys: LocalKeys,
    random: Random,
    now: Now,
    unknown_source_limiter: TokenBucket,
    neighbours: BTreeMap<SocketAddr, ChatNeighbour>,
    /// The peer addresses that this node keeps trying to connect to. The value is the deadline of a
    /// NAT hole-punching attempt, or `None` for a configured peer, which is retried forever.
    dials: BTreeMap<SocketAddr, Option<Instant>>,
    next_hello: Instant,
    next_routing: Instant,
    /// When this node last advertised its routes to its neighbours.
    last_routing: Instant,
    in_flight: Vec<InFlight>,
    seen: VecDeque<SeenMessage>,
    /// The recent copies of this node's texts that were not reported as undelivered, oldest first.
    sent_copies: VecDeque<SentCopy>,
    /// The certificate cache. For each node it holds the certificate, or the time of the pending
    /// request for it.
    certificates: BTreeMap<Guid, Result<ChatCertificate, Instant>>,
    channels: BTreeMap<String, Channel>,
    /// The pending requests to join closed channels, oldest first.
    join_requests: VecDeque<JoinRequest>,
    directory: ChannelDirectory,
    /// Until this time, routes to a channel member that has just become known may still be on their
    /// way.
    routes_expected_until: Instant,
    outbox: VecDeque<PtpchatAction>,
}

impl Ptpchat {
    /// Creates a node without neighbours, whose id is derived from `identity`.
    ///
    /// `seed` must be 32 random bytes that are new for each start.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        config: PtpchatConfig,
        seed: [u8; 32],
        now: Now,
    ) -> Self {
        let keys = LocalKeys::new(crypto, identity, &config.name);
        Self {
            config,
            local: keys.certificate.node.clone(),
            keys,
            random: Random::derive(&seed, "ptpchat"),
            now,
            unknown_source_limiter: TokenBucket::new(UNKNOWN_SOURCE_RATE, now.instant),
            neighbours: BTreeMap::new(),
            dials: BTreeMap::new(),
            next_hello: now.instant,
            next_routing: now.instant,
            last_routing: now.instant,
            in_flight: Vec::new(),
            seen: VecDeque::new(),
            sent_copies: VecDeque::new(),
            certificates: BTreeMap::new(),
            channels: BTreeMap::new(),
            join_requests: VecDeque::new(),
            directory: ChannelDirectory::default(),
            routes_expected_until: now.instant,
            outbox: VecDeque::new(),
        }
    }

    /// Handles a UDP datagram.
    pub fn handle_datagram(&mut self, now: Now, from: SocketAddr, datagram: &[u8]) {
        self.advance_time(now);
        self.dispatch_message(from, datagram);
        self.run_timers();
    }

    /// Runs the timers that are due. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Now) {
        self.advance_time(now);
        self.run_timers();
    }

    /// Returns the next action, or `None` if there is none.
    pub fn poll(&mut self) -> Option<PtpchatAction> {
        self.outbox.pop_front()
    }

    /// Returns when the host must next call [`handle_timeout`](Self::handle_timeout). That time may
    /// have passed, if more messages were due than one call sends.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        let due = self
            .in_flight
            .iter()
            .map(|entry| entry.due_at)
            .chain(self.channels.values().map(|channel| channel.next_announce));
        due.fold(self.next_hello.min(self.next_routing), Instant::min)
    }

    /// Returns this node's id and name.
    #[must_use]
    pub const fn local_node(&self) -> &ChatNode {
        &self.local
    }

    /// Updates the current time. The monotonic clock never moves backwards.
    fn advance_time(&mut self, now: Now) {
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Decodes a message and dispatches it by its type, which ptpchat calls its verb.
    fn dispatch_message(&mut self, from: SocketAddr, json: &[u8]) {
        let limiter = match self.neighbours.get_mut(&from) {
            Some(neighbour) => &mut neighbour.message_limiter,
            None => &mut self.unknown_source_limiter,
        };
        if !limiter.try_consume(self.now.instant) {
            trace!(%from, "dropping message over the rate limit");
            return;
        }

        let result = Message::decode(json, &self.local).and_then(|message| match message.verb {
            "HELLO" => self.handle_hello(from, &message),
            // PT-7: the first dialect has no node ids in HELLO or CONNECT.
            "CONNECT" if !message.data.keys().any(|key| key.ends_with("_node_id")) => {
                self.handle_connect_by_address(from, &message)
            }
            _ => self.dispatch_from_neighbour(from, message),
        });

        if let Err(error) = result {
            debug!(%from, ?error, len = json.len(), "rejecting message");
            self.notify(PtpchatEvent::MessageRejected(from, error));
        }
    }

    /// Dispatches a message that only a neighbour with an id may send (PT-4).
    fn dispatch_from_neighbour(
        &mut self,
        from: SocketAddr,
        message: Message,
    ) -> Result<(), MessageError> {
        if !self.identify_sender(from, &message) {
            trace!(%from, verb = message.verb, "dropping message from unknown sender");
            return Ok(());
        }

        match message.verb {
            "ACK" => {
                self.handle_ack(from, message.acked_id());
                Ok(())
            }
            "ROUTING" => self.handle_routing(from, &message),
            "CONNECT" => self.handle_connect(from, &message),
            _ => self.handle_routed(from, message),
        }
    }

    /// Performs all periodic work and transmissions that are due.
    fn run_timers(&mut self) {
        self.send_keepalives();
        self.send_routing();
        self.maintain_channels();
        self.transmit_due();
    }

    /// Creates an unsigned message from this node, with a new id.
    fn new_message(
        &mut self,
        verb: &'static str,
        to: Option<ChatNode>,
        ttl: u8,
        data: Object,
    ) -> Message {
        Message {
            verb,
            id: Some(self.new_id()),
            from: Some(self.local.clone()),
            to,
            ttl,
            data,
        }
    }

    /// Generates a random id for a message.
    fn new_id(&mut self) -> Guid {
        let mut id = [0; 16];
        self.random.fill(&mut id);
        Guid::from_random(id)
    }

    /// Sends a one-hop message that is neither signed nor retransmitted.
    fn send_to_neighbour(&mut self, to: SocketAddr, verb: &'static str, data: serde_json::Value) {
        let message = self.new_message(verb, None, 1, message::object(data));
        self.send(to, &message.encode(self.config.transport));
    }

    /// Frames an encoded message on TCP, and queues it for the host (PT-1).
    fn send(&mut self, to: SocketAddr, json: &[u8]) {
        let length = u32::try_from(json.len()).expect("messages are far shorter than 4 GiB");
        let bytes = match self.config.transport {
            ChatTransport::Udp => json.to_vec(),
            ChatTransport::Tcp => [&length.to_be_bytes(), json].concat(),
        };
        self.outbox.push_back(PtpchatAction::Send(to, bytes));
    }

    fn notify(&mut self, event: PtpchatEvent) {
        self.outbox.push_back(PtpchatAction::Notify(event));
    }

    /// Returns a random duration in a range of milliseconds. The jitter keeps nodes from
    /// synchronising their timers.
    fn random_duration(&mut self, [min, max]: [u64; 2]) -> Duration {
        Duration::from_millis(min + self.random.below(max - min))
    }
}

redacted_debug!(Ptpchat: local);

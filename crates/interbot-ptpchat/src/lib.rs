//! ptpchat: nodes that chat in channels and pass messages on for others, in datagrams or streams of JSON.
//!
//! [`Ptpchat`] is one node. What the document of 2016 leaves open follows its ancestor, draft-strauss-p2p-chat-08; only the ciphers
//! are new. [The manual](crate::spec) says what the original's programs understand.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

#[doc = include_str!("../SPEC.md")]
pub mod spec {}

mod channels;
mod connect;
mod delivery;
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
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use channels::Channel;
use delivery::{InFlight, SeenMessage};
pub use ids::{ChatNode, Guid};
use keys::{ChatCertificate, LocalKeys};
use message::{Message, Object};
use neighbours::ChatNeighbour;

use interbot::Identity;
use interbot::crypto::{CryptoProvider, Random};
use interbot::util::token_bucket::{Rate, TokenBucket};
use interbot::{Instant, Now};

/// Longest text of a message: sealed and in JSON it fits the 8,192 bytes that the original's server reads of a datagram.
pub const MAX_TEXT_LEN: usize = 4_096;
/// Messages that all strangers together may send: some milliseconds of work a second.
const UNKNOWN_SOURCE_RATE: Rate = Rate {
    per_second: 100,
    burst: 200,
};

/// What carries messages, and so which version of the document is spoken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChatTransport {
    /// One message a datagram, as in March 2016.
    Udp,
    /// Messages with their length before them, as since April 2016.
    Tcp,
}

impl ChatTransport {
    /// A node as messages name it: on TCP with its name.
    fn format_node_id(self, node: &ChatNode) -> String {
        if self == Self::Udp {
            node.id.to_string()
        } else {
            node.to_string()
        }
    }
}

/// How a node takes part.
#[derive(Clone, Debug)]
pub struct PtpchatConfig {
    /// What carries its messages.
    pub transport: ChatTransport,
    /// What it is called: up to 32 ASCII letters and digits; all else is left out.
    pub name: String,
    /// With fewer neighbours it looks for more; 0 for a node that only talks with those it is told.
    pub target_neighbours: usize,
}

/// What the host is to do. Exhaustive on purpose: each is a duty.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "without it others hear nothing"]
pub enum PtpchatAction {
    /// Send a datagram, or write to the stream with this peer.
    Send(SocketAddr, Vec<u8>),
    /// Open a stream unless there is one, from the port where the host listens, so that both ends get through their NATs. Then call
    /// [`Ptpchat::handle_connected`] or [`Ptpchat::handle_disconnected`].
    Connect(SocketAddr),
    /// Close a stream, and say nothing more of it.
    Disconnect(SocketAddr),
    /// Tell the application.
    Notify(PtpchatEvent),
}

/// What the application is told.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PtpchatEvent {
    /// A node became a neighbour; what its program calls itself.
    NeighbourUp(ChatNode, String),
    /// A neighbour is silent, or closed its stream.
    NeighbourDown(ChatNode),
    /// Who is in a channel from now on and can be reached, this node too.
    MembersChanged(String, Vec<ChatNode>),
    /// A node wants to be in a closed channel: [`Ptpchat::admit`] lets it in.
    JoinRequested(String, ChatNode),
    /// Somebody said something in a channel.
    Message {
        /// The channel.
        channel: String,
        /// Who. Its signature was checked, unless it is a program of the original's, which signs nothing.
        from: ChatNode,
        /// What.
        text: String,
        /// When, as the sender wrote it.
        time: String,
    },
    /// A neighbour took over the copy of a text that is for this member.
    Acked(ChatNode, Guid),
    /// The copy for this member found no way.
    Undelivered(ChatNode, Guid),
    /// What came from an address was not taken.
    MessageRejected(SocketAddr, MessageError),
}

/// Why a message was not taken. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// It is no JSON object, or too long.
    #[error("it is no JSON object, or too long")]
    Malformed,
    /// A field is missing, or has another type or range.
    #[error("`{0}` is missing or wrong")]
    InvalidField(&'static str),
    /// It names another cipher, such as DES-CBC and NONE, which were the sources'.
    #[error("{0} is refused: XCHACHA20-POLY1305 is the only cipher")]
    UnsupportedCipher(String),
    /// Its signature or its seal is missing or wrong, or it was used before.
    #[error("it is forged")]
    AuthenticationFailed,
}

/// Why a wish was not followed. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChatError {
    /// The name or the text is empty or too long.
    #[error("a channel's name has 1 to 64 bytes, a text 1 to 4,096: choose another")]
    InvalidLength,
    /// This node is in a channel of that name.
    #[error("this node is in a channel of that name: leave it first")]
    AlreadyJoined,
    /// This node is in no such channel.
    #[error("this node is in no such channel: join it first")]
    NotJoined,
}

/// One node.
pub struct Ptpchat {
    config: PtpchatConfig,
    local: ChatNode,
    keys: LocalKeys,
    random: Random,
    now: Now,
    unknown_source_limiter: TokenBucket,
    neighbours: BTreeMap<SocketAddr, ChatNeighbour>,
    /// Where nodes are greeted: those the host named for ever, others for some seconds.
    dials: BTreeMap<SocketAddr, Option<Instant>>,
    next_hello: Instant,
    next_routing: Instant,
    /// When this node last said whom it can reach.
    last_routing: Instant,
    in_flight: Vec<InFlight>,
    seen: VecDeque<SeenMessage>,
    /// Others' certificates, or when each was asked for.
    certificates: BTreeMap<Guid, Result<ChatCertificate, Instant>>,
    channels: BTreeMap<String, Channel>,
    outbox: VecDeque<PtpchatAction>,
}

impl Ptpchat {
    /// Starts alone. The node's id follows from its identity; `seed` is 32 random bytes, new ones at each start.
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
            certificates: BTreeMap::new(),
            channels: BTreeMap::new(),
            outbox: VecDeque::new(),
        }
    }

    /// Takes a datagram.
    pub fn handle_datagram(&mut self, now: Now, from: SocketAddr, datagram: &[u8]) {
        self.advance_time(now);
        self.dispatch_message(from, datagram);
        self.run_timers();
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Now) {
        self.advance_time(now);
        self.run_timers();
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<PtpchatAction> {
        self.outbox.pop_front()
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        let due = self
            .in_flight
            .iter()
            .map(|entry| entry.due_at)
            .chain(self.channels.values().map(|channel| channel.next_announce));
        due.fold(self.next_hello.min(self.next_routing), Instant::min)
    }

    /// This node.
    #[must_use]
    pub const fn local_node(&self) -> &ChatNode {
        &self.local
    }

    fn advance_time(&mut self, now: Now) {
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Takes one message. Whoever said no HELLO is not listened to.
    fn dispatch_message(&mut self, from: SocketAddr, json: &[u8]) {
        let (is_known, limiter) = match self.neighbours.get_mut(&from) {
            Some(neighbour) => (neighbour.node.is_some(), &mut neighbour.message_limiter),
            None => (false, &mut self.unknown_source_limiter),
        };
        if !limiter.try_consume(self.now.instant) {
            return;
        }
        let result = Message::decode(json, &self.local).and_then(|message| match message.verb {
            "HELLO" => self.handle_hello(from, &message),
            _ if !is_known => Ok(()),
            "ACK" => {
                self.handle_ack(from, message.acked_id());
                Ok(())
            }
            "ROUTING" => self.handle_routing(from, &message),
            "CONNECT" => self.handle_connect(from, &message),
            _ => self.handle_routed(from, message),
        });
        result.unwrap_or_else(|error| self.notify(PtpchatEvent::MessageRejected(from, error)));
    }

    /// Does what is due.
    fn run_timers(&mut self) {
        self.send_keepalives();
        self.send_routing();
        self.maintain_channels();
        self.transmit_due();
    }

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

    fn new_id(&mut self) -> Guid {
        let mut id = [0; 16];
        self.random.fill(&mut id);
        Guid::from_random(id)
    }

    /// Says something to a neighbour alone.
    fn send_to_neighbour(&mut self, to: SocketAddr, verb: &'static str, data: serde_json::Value) {
        let message = self.new_message(verb, None, 1, message::object(data));
        self.send(to, &message);
    }

    fn send(&mut self, to: SocketAddr, message: &Message) {
        let mut bytes = message.encode(self.config.transport);
        if self.config.transport == ChatTransport::Tcp {
            let length = u32::try_from(bytes.len()).expect("what is sent has a few thousand bytes");
            bytes.splice(..0, length.to_be_bytes());
        }
        self.outbox.push_back(PtpchatAction::Send(to, bytes));
    }

    fn notify(&mut self, event: PtpchatEvent) {
        self.outbox.push_back(PtpchatAction::Notify(event));
    }

    /// Some time between two numbers of milliseconds, so that nodes which began together do not speak together.
    fn random_duration(&mut self, [min, max]: [u64; 2]) -> Duration {
        Duration::from_millis(min + self.random.below(max - min))
    }
}

impl fmt::Debug for Ptpchat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ptpchat")
            .field("own", &self.local)
            .finish_non_exhaustive()
    }
}

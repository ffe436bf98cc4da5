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
use delivery::{Held, SeenMessage};
pub use ids::{ChatNode, Guid};
use keys::{ChatCertificate, Keys};
use message::{Message, Object};
use neighbours::ChatNeighbour;

use interbot::Identity;
use interbot::crypto::{Crypto, Random};
use interbot::util::token_bucket::{Budget, Rate};
use interbot::{Instant, Now};

/// Longest text of a message: sealed and in JSON it fits the 8,192 bytes that the original's server reads of a datagram.
pub const MAX_TEXT: usize = 4_096;
/// Messages that all strangers together may send: some milliseconds of work a second.
const STRANGERS: Rate = Rate {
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
    fn id_of(self, node: &ChatNode) -> String {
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
    pub neighbours: usize,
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
    Node(ChatNode, String),
    /// A neighbour is silent, or closed its stream.
    Gone(ChatNode),
    /// Who is in a channel from now on and can be reached, this node too.
    Channel(String, Vec<ChatNode>),
    /// A node wants to be in a closed channel: [`Ptpchat::admit`] lets it in.
    Asks(String, ChatNode),
    /// Somebody said something in a channel.
    Said {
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
    Refused(SocketAddr, ChatRefusal),
}

/// Why a message was not taken. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChatRefusal {
    /// It is no JSON object, or too long.
    #[error("it is no JSON object, or too long")]
    Json,
    /// A field is missing, or has another type or range.
    #[error("`{0}` is missing or wrong")]
    Field(&'static str),
    /// It names another cipher, such as DES-CBC and NONE, which were the sources'.
    #[error("{0} is refused: XCHACHA20-POLY1305 is the only cipher")]
    Cipher(String),
    /// Its signature or its seal is missing or wrong, or it was used before.
    #[error("it is forged")]
    Forged,
}

/// Why a wish was not followed. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChatError {
    /// The name or the text is empty or too long.
    #[error("a channel's name has 1 to 64 bytes, a text 1 to 4,096: choose another")]
    Length,
    /// This node is in a channel of that name.
    #[error("this node is in a channel of that name: leave it first")]
    Joined,
    /// This node is in no such channel.
    #[error("this node is in no such channel: join it first")]
    NotJoined,
}

/// One node.
pub struct Ptpchat {
    config: PtpchatConfig,
    own: ChatNode,
    keys: Keys,
    random: Random,
    now: Now,
    strangers: Budget,
    neighbours: BTreeMap<SocketAddr, ChatNeighbour>,
    /// Where nodes are greeted: those the host named for ever, others for some seconds.
    dials: BTreeMap<SocketAddr, Option<Instant>>,
    hello_at: Instant,
    routing_at: Instant,
    /// When this node last said whom it can reach.
    routed_at: Instant,
    held: Vec<Held>,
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
        crypto: Arc<dyn Crypto>,
        identity: &Identity,
        config: PtpchatConfig,
        seed: [u8; 32],
        now: Now,
    ) -> Self {
        let keys = Keys::new(crypto, identity, &config.name);
        Self {
            config,
            own: keys.certificate.node.clone(),
            keys,
            random: Random::child(&seed, "ptpchat"),
            now,
            strangers: Budget::new(STRANGERS, now.instant),
            neighbours: BTreeMap::new(),
            dials: BTreeMap::new(),
            hello_at: now.instant,
            routing_at: now.instant,
            routed_at: now.instant,
            held: Vec::new(),
            seen: VecDeque::new(),
            certificates: BTreeMap::new(),
            channels: BTreeMap::new(),
            outbox: VecDeque::new(),
        }
    }

    /// Takes a datagram.
    pub fn handle_datagram(&mut self, now: Now, from: SocketAddr, datagram: &[u8]) {
        self.tell_time(now);
        self.hear(from, datagram);
        self.settle();
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_tick(&mut self, now: Now) {
        self.tell_time(now);
        self.settle();
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<PtpchatAction> {
        self.outbox.pop_front()
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        let due = self
            .held
            .iter()
            .map(|held| held.due_at)
            .chain(self.channels.values().map(|it| it.announce_at));
        due.fold(self.hello_at.min(self.routing_at), Instant::min)
    }

    /// This node.
    #[must_use]
    pub const fn own(&self) -> &ChatNode {
        &self.own
    }

    fn tell_time(&mut self, now: Now) {
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Takes one message. Whoever said no HELLO is not listened to.
    fn hear(&mut self, from: SocketAddr, json: &[u8]) {
        let (is_known, budget) = match self.neighbours.get_mut(&from) {
            Some(neighbour) => (neighbour.node.is_some(), &mut neighbour.budget),
            None => (false, &mut self.strangers),
        };
        if !budget.try_take(self.now.instant) {
            return;
        }
        let taken = Message::decode(json, &self.own).and_then(|message| match message.verb {
            "HELLO" => self.greet(from, &message),
            _ if !is_known => Ok(()),
            "ACK" => {
                self.note_ack(from, message.subject());
                Ok(())
            }
            "ROUTING" => self.learn(from, &message),
            "CONNECT" => self.introduce(from, &message),
            _ => self.receive(from, message),
        });
        taken.unwrap_or_else(|why| self.notify(PtpchatEvent::Refused(from, why)));
    }

    /// Does what is due.
    fn settle(&mut self) {
        self.greet_all();
        self.tell_routes();
        self.tend_channels();
        self.carry();
    }

    fn message(
        &mut self,
        verb: &'static str,
        to: Option<ChatNode>,
        ttl: u8,
        data: Object,
    ) -> Message {
        Message {
            verb,
            id: Some(self.new_id()),
            from: Some(self.own.clone()),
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
    fn tell(&mut self, to: SocketAddr, verb: &'static str, data: serde_json::Value) {
        let message = self.message(verb, None, 1, message::object(data));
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
    fn between(&mut self, [least, most]: [u64; 2]) -> Duration {
        Duration::from_millis(least + self.random.below(most - least))
    }
}

impl fmt::Debug for Ptpchat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ptpchat")
            .field("own", &self.own)
            .finish_non_exhaustive()
    }
}

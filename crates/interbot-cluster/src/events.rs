//! What a host says to the machine, and what it hears.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;

use interbot::LinkId;
use interbot::protocol::link::CloseCode;
use interbot::{BotId, CommunityId};

/// What a bot brings into a network of clusters.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The network, the same in all its bots: their links are made with it, and all signatures.
    pub network: CommunityId,
    /// The relay that introduces newcomers; nothing in the relay itself.
    pub relay: Option<(BotId, SocketAddr)>,
    /// How people call this bot; letters and digits count, at most [`MAX_NAME_LEN`](super::MAX_NAME_LEN).
    pub name: String,
    /// Where it takes links.
    pub port: u16,
    /// Most members of a cluster that this bot leads: 32, at most [`MAX_CLUSTER_SIZE`](super::MAX_CLUSTER_SIZE).
    pub max_members: usize,
    /// How long a controller leads without an answer: 30 s; the same in all bots. The backup takes over soon after a promise, which is a
    /// thirtieth longer.
    pub lease: Duration,
    /// Whether a newcomer has to come from the address that the relay saw, and a cluster has at most four members of one address. Switch it
    /// off where bots reach the relay and each other by different addresses, or many share one: then keys alone count.
    pub checks_addresses: bool,
}

impl ClusterConfig {
    /// A bot with the usual limits; without a relay it is the relay.
    #[must_use]
    pub fn new(
        network: CommunityId,
        relay: Option<(BotId, SocketAddr)>,
        name: &str,
        port: u16,
    ) -> Self {
        let name = super::directory::sanitize_name(name);
        Self {
            network,
            relay,
            name,
            port,
            max_members: 32,
            lease: Duration::from_secs(30),
            checks_addresses: true,
        }
    }
}

/// What the handshake of a bot that dialled this one showed.
#[derive(Clone, Debug)]
pub struct Incoming {
    /// The key that it proved.
    pub key: BotId,
    /// From where it came.
    pub ip: IpAddr,
    /// The credentials in its [`PeerParams`](interbot::protocol::link::PeerParams).
    pub credentials: Bytes,
    /// How long it took to answer.
    pub round_trip: Duration,
}

/// What to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterAction {
    /// Send a message on a link.
    Send {
        /// The link.
        link: LinkId,
        /// The message.
        bytes: Bytes,
    },
    /// Open a link with exactly this key, then call [`handle_link_up`](super::Cluster::handle_link_up), or
    /// [`handle_link_down`](super::Cluster::handle_link_down) when that fails.
    Dial {
        /// Its name from now on.
        link: LinkId,
        /// Who is expected there.
        peer: BotId,
        /// Where.
        address: SocketAddr,
        /// What the handshake is to show. It may be a password, and is for this link only.
        credentials: Bytes,
    },
    /// Send what is left, close the link or stop dialling, and say no more about it.
    Close {
        /// The link.
        link: LinkId,
        /// What to tell the peer.
        code: CloseCode,
    },
    /// Store the value in place of an older one with its key, or delete that one when the value is empty; then call
    /// [`persisted`](super::Cluster::persisted).
    Persist {
        /// Names this write; they grow.
        write: u64,
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// Tell the application.
    Notify(ClusterEvent),
}

/// What the application may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// No cluster has room: [`found`](super::Cluster::found) one, or [`join`](super::Cluster::join) later.
    NoCapacity,
    /// This bot is in a cluster, or its members changed: see [`directory`](super::Cluster::directory). They are a community of their own:
    /// hand their keys to [`Node::set_members`](interbot::Node::set_members), and they have posts, data and commands.
    MembersChanged(Vec<BotId>),
    /// Another leads the cluster now.
    ControllerChanged(BotId),
    /// The controller said what no honest one does, and signed it. The members keep to it no longer, and the next one puts it out.
    ControllerMisbehaved(BotId),
    /// This bot is in no cluster any more, and asks the relay for another: it was put out, or nobody led it for ten leases.
    LeftCluster,
    /// What came of [`look_up_key`](super::Cluster::look_up_key).
    KeyLookupFinished {
        /// Who was asked for.
        handle: String,
        /// The key that more than half of its cluster gave; nothing when there was no such majority, or two clusters had one.
        key: Option<BotId>,
        /// How many gave that key, of how many members.
        votes: (usize, usize),
    },
    /// Somebody who is no friend wants to talk: [`befriend`](super::Cluster::befriend) it once its key is sure.
    UnknownSender(BotId),
    /// A friend can be talked to now, over a link with it or through the controllers.
    FriendConnected {
        /// Who.
        friend: BotId,
        /// Whether there is a link.
        is_direct: bool,
    },
    /// A friend said this.
    Text {
        /// Who.
        friend: BotId,
        /// What.
        text: Bytes,
    },
    /// A friend did not answer within a minute, or is gone. If it never answers, let it call: after that it hears this bot again, even if this
    /// one's clock was ahead once and its records are lost.
    FriendUnreachable(BotId),
}

/// Why something does not go; nothing is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// Only whoever found no room founds a cluster: the relay told it its address then.
    #[error("ask the relay first: found a cluster when it says that there is no room")]
    CreateNotAllowed,
    /// There is no cluster, or no controller at the moment, to carry it.
    #[error("this bot has no link with its cluster's controller: try again later")]
    NoController,
    /// The text does not look like `ann#70tm60gc`.
    #[error("a bot's handle is its name, `#` and eight characters: copy it again, whole")]
    InvalidHandle,
    /// One question is open.
    #[error("another key is asked for: wait for its answer")]
    LookupInProgress,
    /// It is on no list of friends, or the list is full.
    #[error("no friend of this bot, or the list of {MAX_FRIENDS} friends is full")]
    InvalidFriend,
    /// It cannot be reached yet.
    #[error("the friend was not reached yet: call it, and wait")]
    NotConnected,
    /// A bot sends one call, question or text a second by way of the controllers, and 20 at once.
    #[error("too much at once for the controllers: wait a second, then try again")]
    RateLimited,
    /// The text is too long.
    #[error("a text has at most {} bytes: split it", super::MAX_TEXT_LEN)]
    TextTooLong,
}

/// Most friends whose keys a bot keeps.
pub const MAX_FRIENDS: usize = 1024;

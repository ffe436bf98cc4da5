//! Configuration, actions, events and errors of [`Cluster`](super::Cluster).

use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use interbot::protocol::link::CloseCode;
use interbot::{BotId, CommunityId, LinkId};

/// The configuration of one bot in a cluster network.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// The network's id, which all its bots share. It is bound into every handshake and signature.
    pub network: CommunityId,
    /// The key and address of the relay, which refers new bots to clusters, or `None` if this bot
    /// is the relay.
    pub relay: Option<(BotId, SocketAddr)>,
    /// The bot's display name. Only the first [`MAX_NAME_LEN`](super::MAX_NAME_LEN) ASCII letters
    /// and digits are used.
    pub name: String,
    /// The port on which this bot listens.
    pub port: u16,
    /// Maximum size of a cluster that this bot controls. Defaults to 32, and is capped at
    /// [`MAX_CLUSTER_SIZE`](super::MAX_CLUSTER_SIZE).
    pub max_members: usize,
    /// The duration of a controller's lease. Defaults to 30 seconds, and must be the same in all
    /// bots.
    ///
    /// If the controller fails, the backup takes over after at most about 31/30 of this duration.
    pub lease: Duration,
    /// Whether to check peers' source IP addresses and enforce per-address limits. Defaults to
    /// `true`.
    ///
    /// If enabled, an applicant must connect from the address that the relay observed, and a
    /// cluster admits at most four members per source prefix. Disable it if bots reach the relay
    /// and each other from different addresses, or if many bots share one address.
    pub checks_addresses: bool,
}

impl ClusterConfig {
    /// Creates a configuration with the default limits. Pass `None` for `relay` to configure the
    /// relay itself.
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

/// An inbound connection whose peer has proved its key in the handshake.
#[derive(Clone, Debug)]
pub struct Incoming {
    /// The peer's authenticated key.
    pub key: BotId,
    /// The peer's source address.
    pub ip: IpAddr,
    /// The credentials in the peer's [`PeerParams`](interbot::protocol::link::PeerParams).
    pub credentials: Bytes,
    /// The round-trip time measured in the handshake.
    pub round_trip: Duration,
}

/// An action for the host to perform. The enum is exhaustive, because a host must handle every
/// variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterAction {
    /// Send a message on a link.
    Send {
        /// The link to send on.
        link: LinkId,
        /// The encoded message.
        bytes: Bytes,
    },
    /// Dial a peer and verify its key. Then call [`handle_link_up`](super::Cluster::handle_link_up)
    /// on success, or [`handle_link_down`](super::Cluster::handle_link_down) on failure.
    Dial {
        /// The id of the new link.
        link: LinkId,
        /// The key that the peer must prove.
        peer: BotId,
        /// The address to dial.
        address: SocketAddr,
        /// The credentials to present in the handshake. They may be a password, so use them for
        /// this link only.
        credentials: Bytes,
    },
    /// Flush and close a link, or cancel its dial. The host need not report the link as down.
    Close {
        /// The link to close.
        link: LinkId,
        /// The close code to send to the peer.
        code: CloseCode,
    },
    /// Store `value` under `key`, or delete the item if `value` is empty. Call
    /// [`handle_persisted`](super::Cluster::handle_persisted) once the write is durable.
    Persist {
        /// The id with which the host acknowledges this storage write. Ids increase with each
        /// write.
        write: u64,
        /// The storage key.
        key: Bytes,
        /// The new value, or empty to delete the item.
        value: Bytes,
    },
    /// Deliver an event to the application.
    Notify(ClusterEvent),
}

/// An event for the application: a change in cluster membership, the result of a public key lookup,
/// or a call or text from another bot.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// No cluster has capacity for this bot. Either [`create`](super::Cluster::create) a cluster,
    /// or [`join`](super::Cluster::join) again later.
    NoCapacity,
    /// This bot entered a cluster, or the cluster's members changed. Carries the keys of all
    /// members.
    ///
    /// Pass them to [`Node::set_members`](interbot::Node::set_members) to run a community inside
    /// the cluster. [`directory`](super::Cluster::directory) has the details.
    MembersChanged(Vec<BotId>),
    /// The cluster has a new controller.
    ControllerChanged(BotId),
    /// This controller is proved to be Byzantine by its own signatures (G-17). The members stop
    /// renewing its lease, and its successor removes it.
    ControllerMisbehaved(BotId),
    /// This bot was removed from its cluster, or had no controller for ten lease durations. It
    /// automatically asks the relay to refer it to another cluster.
    LeftCluster,
    /// A public key lookup that was started with [`look_up_key`](super::Cluster::look_up_key) has
    /// finished.
    KeyLookupFinished {
        /// The bot handle that was looked up, such as `ann#70tm60gc`.
        handle: String,
        /// The public key that a majority of the looked-up bot's cluster confirmed. `None` if there
        /// was no majority, or if two clusters confirmed different keys.
        key: Option<BotId>,
        /// The number of ballots for the public key that got the most, and the size of the cluster
        /// that voted.
        votes: (usize, usize),
    },
    /// A bot that is not on the friend list sent a call (a connection request) or a text, which was
    /// ignored. Once its key is verified, [`add_friend`](super::Cluster::add_friend) lets it call.
    UnknownSender(BotId),
    /// A session with a friend is established, so [`send_text`](super::Cluster::send_text) can be
    /// used.
    FriendConnected {
        /// The public key of the friend that connected.
        friend: BotId,
        /// `true` if there is a direct link, and `false` if texts are routed through the
        /// controllers.
        is_direct: bool,
    },
    /// A bot on the friend list sent a text message.
    Text {
        /// The public key of the friend that sent the text.
        friend: BotId,
        /// The bytes that the friend sent.
        text: Bytes,
    },
    /// A call (a connection request) to this friend got no response within a minute, or the session
    /// with it ended.
    ///
    /// If this bot lost its stored state after its clock ran ahead, the friend ignores its calls as
    /// replays. One call in the other direction repairs that (G-30).
    FriendUnreachable(BotId),
}

/// The reason why a request to [`Cluster`](super::Cluster) failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// A bot may create a cluster only after [`ClusterEvent::NoCapacity`], because it learns its
    /// own address from that response. Call [`join`](super::Cluster::join) first.
    #[error("cannot create a cluster before the relay has reported that none has capacity")]
    CreateNotAllowed,
    /// This bot is not in a cluster, or has no link to its controller. Retry later.
    #[error("no link to the cluster controller")]
    NoController,
    /// The bot handle is not a name followed by `#` and an id prefix, as in `ann#70tm60gc`.
    #[error("invalid bot handle: expected a name, `#`, and 8 characters of the bot id")]
    InvalidHandle,
    /// Only one key lookup can run at a time. Wait for [`ClusterEvent::KeyLookupFinished`].
    #[error("another key lookup is in progress")]
    LookupInProgress,
    /// The key is not on the friend list, or cannot be added because the list is full or the key is
    /// this bot's own.
    #[error("key is not on the friend list, or cannot be added (limit: {MAX_FRIENDS} friends)")]
    InvalidFriend,
    /// There is no session with this friend. [`call`](super::Cluster::call) it, and wait for
    /// [`ClusterEvent::FriendConnected`].
    #[error("no session with this friend")]
    NotConnected,
    /// The rate limit is exceeded: a member may send one call, key lookup or routed text per second
    /// via its controller, in bursts of 20. Retry after a second.
    #[error("rate limit exceeded for messages sent via the cluster controller")]
    RateLimited,
    /// The text exceeds [`MAX_TEXT_LEN`](super::MAX_TEXT_LEN) bytes. Split it.
    #[error("text exceeds the limit of {} bytes", super::MAX_TEXT_LEN)]
    TextTooLong,
}

/// Maximum number of keys on the friend list.
pub const MAX_FRIENDS: usize = 1024;

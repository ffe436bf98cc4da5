//! Configuration, actions, events and errors of [`Cluster`](super::Cluster).

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use interbot::link::CloseCode;
use interbot::macros::redacted_debug;
use interbot::{BotId, CommunityId, LinkId};

/// The configuration of one bot in a cluster network.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// The network's id, which all its bots share. It is bound into every handshake and signature.
    pub network: CommunityId,
    /// The public key and address of the relay, the bootstrap server that refers new bots to
    /// clusters. `None` if this bot is itself the relay.
    pub relay: Option<(BotId, SocketAddr)>,
    /// The bot's display name. Only the first [`MAX_NAME_LEN`](super::MAX_NAME_LEN) ASCII letters
    /// and digits are used.
    pub name: String,
    /// The port on which this bot listens.
    pub port: u16,
    /// Maximum number of members in the cluster while this bot is its controller. Defaults to 32,
    /// and is capped at [`MAX_CLUSTER_SIZE`](super::MAX_CLUSTER_SIZE).
    pub max_members: usize,
    /// The duration of a controller's lease. Defaults to 30 seconds, and must be the same in all
    /// bots.
    ///
    /// If the controller fails, the backup controller takes over shortly after the lease expires:
    /// within about 31/30 of this duration.
    pub lease: Duration,
    /// Whether to check peers' source IP addresses and enforce per-address limits. Defaults to
    /// `true`.
    ///
    /// If enabled, a joining bot must connect from the address that the bootstrap relay observed,
    /// and a cluster admits at most four members per IP prefix. Disable it if bots reach the relay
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

/// An inbound connection whose peer has authenticated its public key in the handshake.
#[derive(Clone)]
pub struct Incoming {
    /// The peer's authenticated key.
    pub key: BotId,
    /// The peer's source address.
    pub ip: IpAddr,
    /// The credentials that the connecting peer presented in its handshake parameters
    /// ([`PeerParams`](interbot::link::PeerParams)).
    pub credentials: Bytes,
    /// The round-trip time measured in the handshake.
    pub round_trip: Duration,
}

redacted_debug!(Incoming: key, ip, round_trip);

/// An action for the host to perform. The enum is exhaustive, because a host must handle every
/// variant.
#[derive(Clone, PartialEq, Eq)]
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
        /// The public key with which the dialled peer must authenticate.
        peer: BotId,
        /// The address to dial.
        address: SocketAddr,
        /// The credentials to present in the dialled link's handshake. They may contain a one-time
        /// password, so do not reuse them for other links.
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
        /// The value to store, or empty to delete the storage item.
        value: Bytes,
    },
    /// Deliver an event to the application.
    Notify(ClusterEvent),
}

/// Omits credentials and the content of messages, which can both hold a one-time password.
impl fmt::Debug for ClusterAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Send { link, bytes } => write!(f, "Send({link:?}, {} bytes)", bytes.len()),
            Self::Dial {
                link,
                peer,
                address,
                ..
            } => write!(f, "Dial({link:?}, {peer:?}, {address})"),
            Self::Close { link, code } => write!(f, "Close({link:?}, {code:?})"),
            Self::Persist { write, key, value } => {
                write!(f, "Persist({write}, {key:?}, {value:?})")
            }
            Self::Notify(event) => write!(f, "Notify({event:?})"),
        }
    }
}

/// An event for the application: a change in cluster membership, the result of a public key lookup,
/// or a call or text from another bot.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// The relay referred this bot to a cluster, but each of its entry points was unreachable or
    /// did not admit the bot. The bot asks the relay again after 2 to 6 s, so the event can recur.
    JoinFailed {
        /// The addresses of the one to three entry points.
        tried: Vec<SocketAddr>,
    },
    /// This bot entered a cluster, or the cluster's members changed. Carries the keys of all
    /// members.
    ///
    /// Pass them to [`SetMembers`](interbot::api::SetMembers) to run a community inside
    /// the cluster. [`directory`](super::Cluster::directory) has the details.
    MembersChanged(Vec<BotId>),
    /// The cluster has a new controller.
    ControllerChanged(BotId),
    /// The cluster's controller, whose id this event holds, has signed messages that prove it to be
    /// Byzantine (G-17). The members stop renewing its leader lease, and the next controller
    /// removes it from the cluster.
    ControllerMisbehaved(BotId),
    /// This bot was removed from its cluster, or left it after ten lease durations without a
    /// working controller. The bot automatically asks the bootstrap relay for another cluster.
    LeftCluster,
    /// A public key lookup that was started with [`look_up_key`](super::Cluster::look_up_key) has
    /// finished.
    KeyLookupFinished {
        /// The handle (name and id prefix) of the bot whose public key was looked up, such as
        /// `ann#70tm60gc`.
        handle: String,
        /// The public key that was found, as confirmed by a majority of the members of its owner's
        /// cluster. `None` if there was no majority of at least
        /// [`MIN_BALLOTS`](super::MIN_BALLOTS) voters, or if two clusters confirmed different keys.
        key: Option<BotId>,
        /// The tally of the public key lookup: the number of votes for the leading key, and the
        /// size of the cluster that voted.
        votes: (usize, usize),
    },
    /// A connection request or text message was ignored, because its sender is not on this bot's
    /// friend list. After verifying the sender's public key, call
    /// [`add_friend`](super::Cluster::add_friend) to accept its future requests.
    ///
    /// Each sender is reported at most once a minute.
    UnknownSender(BotId),
    /// A messaging session with a bot on the friend list is established.
    FriendConnected {
        /// The public key of the friend that connected.
        friend: BotId,
        /// `true` if the session with the friend uses a direct link, and `false` if its text
        /// messages are relayed by the cluster controllers.
        is_direct: bool,
    },
    /// A bot on the friend list sent a text message.
    Text {
        /// The public key of the friend that sent the text.
        friend: BotId,
        /// The content of the text message that the friend sent.
        text: Bytes,
    },
    /// A text that waited for a session has been dropped. It has certainly not arrived.
    TextUnsent {
        /// The recipient.
        friend: BotId,
        /// The text that was passed to [`send_text`](super::Cluster::send_text).
        text: Bytes,
        /// [`ClusterError::NotConnected`] if the friend did not answer,
        /// [`ClusterError::InvalidFriend`] if it was removed, and otherwise what kept this bot from
        /// sending.
        reason: ClusterError,
    },
    /// A friend did not acknowledge a text before its link or session ended, or for a minute. The
    /// text is not sent again. It has probably not arrived, but the acknowledgement may be all that
    /// was lost.
    TextUnconfirmed {
        /// The recipient.
        friend: BotId,
        /// The text that was passed to [`send_text`](super::Cluster::send_text).
        text: Bytes,
    },
    /// A bot on the friend list did not answer a connection request within a minute, or the
    /// messaging session with it ended.
    ///
    /// One possible cause: this bot's clock ran ahead and the bot then lost its stored state, so
    /// the friend rejects its requests as replays. A request from the friend to this bot repairs
    /// that (G-30).
    FriendUnreachable(BotId),
}

/// The reason why a request to [`Cluster`](super::Cluster) failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// This bot is not in a cluster, or has no link to its controller. Retry later.
    #[error("no link to the cluster controller")]
    NoController,
    /// The bot handle is not a name followed by `#` and an id prefix, as in `ann#70tm60gc`.
    #[error("invalid bot handle: expected a name, `#`, and 8 characters of the bot id")]
    InvalidHandle,
    /// Only one key lookup can run at a time. Wait for [`ClusterEvent::KeyLookupFinished`].
    #[error("another key lookup is in progress")]
    LookupInProgress,
    /// The given public key is not on the friend list, or cannot be added to it because the list is
    /// full or the key is this bot's own.
    #[error("key is not on the friend list, or cannot be added (limit: {MAX_FRIENDS} friends)")]
    InvalidFriend,
    /// The friend has not answered a call. This occurs only in [`ClusterEvent::TextUnsent`].
    #[error("no session with this friend")]
    NotConnected,
    /// This bot exceeded the rate limit for messages sent via its cluster's controller (connection
    /// requests, key lookups and relayed texts): one per second, in bursts of up to 20. Retry after
    /// a second.
    #[error("rate limit exceeded for messages sent via the cluster controller")]
    RateLimited,
    /// The text exceeds [`MAX_TEXT_LEN`](super::MAX_TEXT_LEN) bytes. Split it.
    #[error("text exceeds the limit of {} bytes", super::MAX_TEXT_LEN)]
    TextTooLong,
    /// The text has no bytes.
    #[error("text is empty")]
    EmptyText,
    /// The friend has yet to acknowledge [`MAX_UNCONFIRMED_TEXTS`](super::MAX_UNCONFIRMED_TEXTS)
    /// texts. Retry later.
    #[error("too many texts are waiting for the friend's acknowledgement")]
    TooManyTexts,
    /// [`MAX_UNSENT_TEXTS`](super::MAX_UNSENT_TEXTS) texts already wait for a session with the
    /// friend. Retry after [`ClusterEvent::FriendConnected`] or [`ClusterEvent::TextUnsent`].
    #[error("too many messages are waiting")]
    TooManyUnsent,
}

/// Maximum number of public keys on a bot's friend list (the bots that it exchanges text messages
/// with).
pub const MAX_FRIENDS: usize = 1024;

//! What the core reports to the requests.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::crypto::CipherSuite;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::broadcast::PostDelivery;
use crate::protocol::claims::{ClaimUpdate, Ticket};
use crate::protocol::commands::CommandEvent;
use crate::protocol::data::DataEvent;
use crate::protocol::heads::HeadEvent;
use crate::protocol::link::{CloseReason, LinkKind, PeerParams, Side};
use crate::protocol::membership::MembershipEvent;
use crate::time::Instant;

/// An event of the links or of a state machine.
///
/// It never reaches the host. The node turns it into responses and
/// [`api::Event`](crate::api::Event)s, and shows it to monitors so that tests can check invariants.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A handshake has completed.
    LinkUp {
        /// The link that has opened.
        link: LinkId,
        /// The authenticated peer.
        peer: BotId,
        /// The kind of link that the client asked for.
        kind: LinkKind,
        /// This bot's side of the link.
        side: Side,
        /// The negotiated cipher suite.
        suite: CipherSuite,
        /// `true` if the handshake is bound to a TLS session.
        channel_bound: bool,
        /// The parameters that the peer has signed in the handshake.
        params: PeerParams,
    },
    /// A link was closed, or could not be established. This is emitted exactly once for every link
    /// id.
    LinkDown {
        /// The link that was closed.
        link: LinkId,
        /// The dialled or authenticated peer, or `None` if an inbound peer never authenticated.
        peer: Option<BotId>,
        /// Why the link was closed.
        reason: CloseReason,
        /// The host's explanation, such as "connection refused".
        detail: Option<String>,
        /// When the node dials the peer again, or `None` if no redial is scheduled.
        retry_at: Option<Instant>,
        /// `true` if the end of this link is expected, and is not reported to the application.
        ///
        /// That is so in three cases. The first two apply only to a peer that the overlay has
        /// chosen, and not to one that is pinned or is this bot's parent.
        ///
        /// - The peer was unreachable, as it was at the previous dial. A member that is switched
        ///   off is dialled again and again, and only the first failure is news.
        /// - The host has no transport for any of the peer's addresses, which is normal in a
        ///   community that uses several transports.
        /// - This bot is outdated. It then goes on dialling, but closes every link after a short
        ///   time (M-68.3).
        is_routine: bool,
    },
    /// The next post of another member, in the order of publication, or a gap in place of posts
    /// that were missed.
    ///
    /// If the application has subscribed to the post, the author's delivery cursor is already
    /// durable, so a crash cannot cause a second delivery (P-7).
    Broadcast(PostDelivery),
    /// An event of join/leave voting.
    Membership(Box<MembershipEvent>),
    /// An event of the shared data.
    Data(Box<DataEvent>),
    /// Another member has invoked a command of this bot, or a call by this bot has received a
    /// status or has ended.
    Command(Box<CommandEvent>),
    /// News about a member from HEAD gossip.
    Head(Box<HeadEvent>),
    /// This bot's claim with the given ticket has been won, or has ended.
    Claim(Ticket, ClaimUpdate),
    /// The node has started without some corrupted storage items.
    StorageCorrupted {
        /// The keys of those items.
        keys: Vec<String>,
    },
    /// The host has not answered a storage write or load in time.
    StorageStalled {
        /// `true` for a write, and `false` for a load.
        is_write: bool,
        /// How long the node has waited.
        waited: Duration,
    },
}

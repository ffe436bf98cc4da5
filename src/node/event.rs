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
    /// A link was closed, or could not be established. Every link id gets exactly one.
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
        /// `true` if the application is not told, because the dial was to a drawn target that is
        /// still unreachable, or for which the host has no transport, or because this bot is
        /// outdated and all its links are brief.
        is_routine: bool,
    },
    /// A post from another member, or a gap, is next in its author's order. If it has a
    /// subscription, its cursor is durable (P-7).
    Broadcast(PostDelivery),
    /// An event of join/leave voting.
    Membership(Box<MembershipEvent>),
    /// An event of the shared data.
    Data(Box<DataEvent>),
    /// An invocation of a command, or news about a call.
    Command(Box<CommandEvent>),
    /// News about a member from HEAD gossip.
    Head(Box<HeadEvent>),
    /// A claim of this bot has changed.
    Claim(Ticket, ClaimUpdate),
    /// The node has started without some corrupted storage items.
    StorageCorrupted {
        /// The keys of those items.
        keys: Vec<String>,
    },
    /// The host has left a storage action unanswered.
    StorageStalled {
        /// `true` for a write, and `false` for a load.
        is_write: bool,
        /// How long the node has waited.
        waited: Duration,
    },
}

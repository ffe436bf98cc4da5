//! The convention that all state machines of this crate follow.
//!
//! A *host* drives each of them in the same loop:
//!
//! 1. Pass what has happened to `handle`, or call a command such as `send` or `vote`. The state
//!    machine does all its work during that call.
//! 2. Call `poll` and execute each [`Output::Do`], in order, until it returns [`Output::Idle`].
//!    Further calls are allowed between two polls.
//! 3. Wait for the next input. Once the deadline in [`Output::Idle`] has passed, pass the input
//!    `Timeout`, even if other inputs keep arriving. An early or repeated one has no effect.
//!
//! | state machine | input | action |
//! | --- | --- | --- |
//! | [`Node`](crate::Node) | [`Input`](crate::Input) | [`Action`](crate::Action) |
//! | [`Link`](crate::link::Link) | [`LinkInput`](crate::link::LinkInput) | [`LinkAction`](crate::link::LinkAction) |
//! | [`HeadGossip`](crate::heads::HeadGossip), [`Voting`](crate::membership::Voting) | [`GossipInput`] | [`GossipAction`] |
//! | [`SyncInitiator`](crate::merkle::SyncInitiator), which has no timers | a response | [`SyncAction`](crate::merkle::SyncAction) |
//!
//! The monotonic clock must not go back. If it does, `Node`, `HeadGossip` and `Voting` keep the
//! latest time that they have seen, so one reading that is 300 s ahead stops their timers for 300 s.
//!
//! # Errors
//!
//! - A host's mistake, such as a command in the wrong state, returns an error and changes nothing.
//!   That is a [`UsageError`] for every state machine but the node.
//! - A peer's protocol violation is no error of the call. It results in an action that ends the
//!   link or the session.
//! - An input for a link or session that has ended is ignored, because a host cannot rule it out.
//!   So is a command to a closed `Link`.
//!
//! The only error that other bots can cause is [`UsageError::Refused`], from a command of `Voting`.
//!
//! # Joining the six mechanisms
//!
//! The [manual](crate::manual::mechanisms) has an example of each mechanism. A bot that uses all of
//! them has one [`Voting`], one [`HeadGossip`] and one [`ChallengeCache`]. For each stream it has a
//! [`Link`], a [`LinkId`] that no other open link has, and at most one [`SyncInitiator`]. An id is
//! free again once both state machines have been given its [`GossipInput::LinkDown`]. The id of the
//! community is that of the [genesis](crate::Genesis::community), of which every bot needs a copy.
//!
//! These are all the rules for its host. `examples/six_mechanisms` in the repository follows them
//! over TCP, apart from the limit on the rate of messages.
//!
//! **Dialling and admitting**
//!
//! 1. Dial every member in the [ledger] with which there is no link, also while this bot is no
//!    member itself. A bot that is new or was offline may know none that is still there, so its
//!    owner must be able to name another. Finding addresses is up to the host, which can publish
//!    its own with [`set_info`].
//! 2. Dial again after a link has closed, for whatever reason. Wait a second or more, longer after
//!    each failure, and at least for the `retry_after` of the [`CloseReason`]. A link that closes
//!    while `may_share_with` is false (rule 11) counts as a failure. A bot can stop once
//!    [`VotingEvent::MemberChanged`] has reported its own removal, but must keep listening to learn
//!    of a readmission.
//! 3. Admit every peer, because the ledger may be out of date. A stranger can learn the ledger's
//!    tip from `Voting`, but gets no blocks, and its link is closed. Limit the number of streams
//!    with peers that are not known as members. At the limit, close the oldest of them instead of
//!    refusing the new one, or idle streams would lock the members out.
//! 4. Two bots that dial each other at once get two links. That does no harm, but limit the number
//!    of links with each peer. Close the oldest, which the peer may have lost in a restart. Also
//!    limit the rate of each peer's messages, and the bytes that wait to be written to it. Close a
//!    link that exceeds the latter with [`PeerError::Stalled`].
//!
//! | limit | a value that honest peers do not reach |
//! | --- | --- |
//! | streams with strangers | 32 |
//! | links per peer | 2 |
//! | messages per link | 5,000 per second after a burst of 10,000, as in a node. Above that, pause reading. |
//! | unwritten bytes per link | 2 MiB plus the size of your table, with 100 bytes more per entry. A sync session can queue all of it at once: 12 MB for 3,000 rows of 4 kB. |
//!
//! **Sharing a link**
//!
//! 5. Pass [`LinkAction::Open`] to both `Voting` and `HeadGossip` as [`GossipInput::LinkUp`], and
//!    [`LinkAction::Closed`] to both as [`GossipInput::LinkDown`].
//! 6. Every message of these two starts with a byte of 0x80 or more. Pass such a message to both:
//!    each ignores those of the other.
//! 7. Start the messages of your own protocols with a byte below 0x80, and pass them to neither.
//!    Sync needs two such tags, one for requests and one for responses.
//! 8. Execute a [`GossipAction::CloseLink`] of either with [`Link::close`], and a `retry_after` of
//!    zero. When a link has closed, allow a few seconds to write its remaining bytes before closing
//!    the stream, because they may tell the peer of its removal.
//! 9. An action of one state machine is often an input of another. Poll them all until none has an
//!    action, and then wait for the earliest of their deadlines.
//!
//! **Members and storage**
//!
//! 10. Pass the members in the ledger to [`set_members`] at the start, and after each
//!     [`VotingEvent::MemberChanged`].
//! 11. Send and accept messages of your own only while [`Voting::may_share_with`] the peer. Drop
//!     others without closing the link, on which one of the two may still be catching up.
//! 12. The two state machines use different storage keys, so they can share one store and be
//!     opened with all its items. Each numbers its own writes: confirm a write only to the one that
//!     has requested it. After a restart, `Voting` repeats the proposals that await this bot's vote,
//!     and `HeadGossip` reports each member's presence and state anew.
//!
//! **Syncing**
//!
//! 13. Give the [`Tree`](crate::merkle::Tree) of every bot the same seed, such as the community id.
//!     Pass its root to [`set_state`] at the start, and after each change.
//! 14. Start a session on a link that has none if the peer's [`state`] differs from the local root.
//!     Check that when the link opens, on [`HeadEvent::InfoAvailable`] and after a session, or
//!     simply at intervals. A state can be a second or two old, so pause between sessions. While
//!     it is `None`, wait for it. If the data changes all the time, also sync at long intervals.
//! 15. Both ends may run a session at once, and either session updates both. Drop one when its link
//!     closes. If one takes too long, such as a minute, close its link: the next session could take
//!     a late response for its own. If a session fails, or a request is rejected, close the link
//!     with [`PeerError::BadMessage`].
//! 16. Poll a session after each response, so that its entries are merged before the next. Store a
//!     payload only if the tree has accepted its entry, because an older version can arrive at any
//!     time.
//!
//! [`ChallengeCache`]: crate::link::ChallengeCache
//! [`HeadEvent::InfoAvailable`]: crate::heads::HeadEvent::InfoAvailable
//! [`HeadGossip`]: crate::heads::HeadGossip
//! [`Link`]: crate::link::Link
//! [`Link::close`]: crate::link::Link::close
//! [`LinkAction::Closed`]: crate::link::LinkAction::Closed
//! [`LinkAction::Open`]: crate::link::LinkAction::Open
//! [`PeerError::BadMessage`]: crate::link::PeerError::BadMessage
//! [`PeerError::Stalled`]: crate::link::PeerError::Stalled
//! [`SyncInitiator`]: crate::merkle::SyncInitiator
//! [`Voting`]: crate::membership::Voting
//! [`Voting::may_share_with`]: crate::membership::Voting::may_share_with
//! [`VotingEvent::MemberChanged`]: crate::membership::VotingEvent::MemberChanged
//! [ledger]: crate::membership::Voting::ledger
//! [`set_info`]: crate::heads::HeadGossip::set_info
//! [`set_members`]: crate::heads::HeadGossip::set_members
//! [`set_state`]: crate::heads::HeadGossip::set_state
//! [`state`]: crate::heads::HeadGossip::state

mod driver;
pub(crate) mod heads;
pub(crate) mod voting;

use bytes::Bytes;

#[cfg(doc)]
use crate::convention::{Output, UsageError};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::link::{CloseReason, LinkKind};
use crate::storage::{PersistId, StorageItem};

/// An input of a state machine that exchanges messages with several peers.
///
/// The host provides the links. Each must authenticate its peer, and deliver messages whole,
/// reliably and in order, as a [`Link`](crate::link::Link) does. The host must also limit the rate
/// of a peer's messages, and close a link whose peer does not read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum GossipInput {
    /// A link has opened. The peer need not be a member.
    LinkUp {
        /// An id of the host's choice, which no other open link of this bot has.
        link: LinkId,
        /// The authenticated peer.
        peer: BotId,
        /// The kind of the link, which must be the same at both ends.
        kind: LinkKind,
    },
    /// A link was lost or closed. Its unpolled actions are discarded. An unknown id is ignored.
    LinkDown(LinkId),
    /// This message was received on a link.
    Message(LinkId, Bytes),
    /// The [`GossipAction::Persist`] with this id and all earlier ones are durable.
    Persisted(PersistId),
    /// The deadline from [`Output::Idle`] has passed. An early or repeated timeout has no effect.
    Timeout,
    /// The host is about to drop the state machine, which queues its last messages and writes.
    /// Commands then fail, new links are closed, and messages and timeouts are ignored.
    ShutDown,
}

/// What the host of a state machine with several peers must do. `E` is the type of its events.
///
/// The enum is exhaustive because the host must handle every case.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum GossipAction<E> {
    /// Send a message on a link, after all earlier ones.
    Send {
        /// The link on which to send.
        link: LinkId,
        /// The message, of at most [`MAX_MESSAGE_LEN`](crate::link::MAX_MESSAGE_LEN) bytes.
        message: Bytes,
    },
    /// Close a link, after sending its earlier messages. No further action refers to it.
    CloseLink {
        /// The link to close.
        link: LinkId,
        /// [`CloseReason::PeerError`] if the peer has violated the protocol, and otherwise
        /// [`CloseReason::Local`]. [`Link::close`](crate::link::Link::close) takes either.
        reason: CloseReason,
    },
    /// Write a storage item, and pass [`GossipInput::Persisted`] once it is durable.
    ///
    /// The item replaces any with the same key, and an empty value deletes the key. Writes must
    /// become durable in order. The messages that depend on a write wait for it. Unlike a
    /// node, the state machine gives no warning if the confirmation never comes.
    Persist {
        /// The id of the write.
        id: PersistId,
        /// The key and value to store.
        item: StorageItem,
    },
    /// Pass this event to the application.
    Notify(E),
}

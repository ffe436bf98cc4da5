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
//! # Errors
//!
//! - A host's mistake, such as a command in the wrong state, returns an error and changes nothing.
//! - A peer's protocol violation is no error of the call. It results in an action that ends the
//!   link or the session.
//! - An input for a link or session that has ended is ignored, because a host cannot rule it out.
//!
//! The [manual](crate::manual::mechanisms) has an example of each mechanism.

mod driver;
pub(crate) mod heads;
pub(crate) mod voting;

use bytes::Bytes;

#[cfg(doc)]
use crate::convention::Output;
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
#[non_exhaustive]
pub enum GossipInput {
    /// A link has opened. The state machine closes it if it may not have such a link with the peer.
    LinkUp {
        /// An id of the host's choice, which no other open link of this bot has.
        link: LinkId,
        /// The authenticated peer.
        peer: BotId,
        /// The kind of the link, which must be the same at both ends.
        kind: LinkKind,
    },
    /// A link was lost, or the peer has closed it. Its unpolled actions are discarded.
    LinkDown(LinkId),
    /// This message was received on a link.
    Message(LinkId, Bytes),
    /// The [`GossipAction::Persist`] with this id and all earlier ones are durable.
    Persisted(PersistId),
    /// The deadline from [`Output::Idle`] has passed. An early or repeated timeout has no effect.
    Timeout,
    /// The host is about to drop the state machine, which queues its last messages and writes.
    /// Commands and new links then fail, and messages and timeouts are ignored.
    ShutDown,
}

/// What the host of a state machine with several peers must do. `E` is the type of its events.
///
/// The enum is exhaustive because the host must handle every case.
#[derive(Clone, Debug, PartialEq, Eq)]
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
        /// [`CloseReason::Local`].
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

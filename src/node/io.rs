//! The types between a host and its node: every [`Input`], and every [`Output`] with its [`Event`]s. Recordings store inputs, and
//! fuzzers generate them.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::error::Error;
use core::time::Duration;

use bytes::Bytes;

use super::Node;
use crate::crypto::CipherSuite;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::broadcast::{BroadcastStats, Post, PostId};
use crate::protocol::commands::{
    CallRequest, CommandEvent, CommandName, CommandScope, HandlerResult, InvocationId, Principal,
};
use crate::protocol::data::{DataEvent, LocalPolicy, ValueHash};
use crate::protocol::heads::{BotInfo, HeadEvent};
use crate::protocol::join::JoinState;
use crate::protocol::ledger::{Ask, LedgerEvent, StatementId, Vote};
use crate::protocol::link::{ChannelBinding, CloseCode, CloseReason, LinkKind, PeerParams, Side};
use crate::storage::StorageItem;
use crate::time::{Instant, UnixMillis};

/// One call of a [`Node`]'s method, which has the same name, or begins with `handle_`, with its arguments in their order, but for the time.
///
/// A host calls the methods. Whoever keeps inputs, or makes them up, hands them to [`Node::handle`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
#[allow(missing_docs, reason = "the methods have them")]
pub enum Input {
    Accepted(ChannelBinding),
    Dialled(LinkId, ChannelBinding),
    Bytes(LinkId, Bytes),
    Written(LinkId, usize),
    Disconnected(LinkId),
    Loaded(Bytes, Option<Bytes>),
    Timeout,
    Persisted(PersistId),
    SetWallClock(UnixMillis),
    Dial(BotId, String),
    AddPeerAddress(BotId, String),
    Disconnect(BotId),
    Close(LinkId, CloseCode),
    ShutDown,
    Publish(Bytes),
    Invite(String, Option<String>, Duration),
    Sponsor(BotId, Bytes),
    DeclineApplicant(BotId),
    Propose(Ask, Bytes),
    WithdrawProposal,
    Vote(StatementId, Vote),
    SetMembers(BTreeSet<BotId>),
    Put(String, String, Bytes, Option<UnixMillis>),
    Delete(String, String),
    SetLocalPolicy(String, LocalPolicy),
    SetOverride(String, Option<BotId>, String, Option<Bytes>),
    ClearOverride(String, Option<BotId>, String),
    Synchronise,
    LoadBlob(ValueHash),
    SetInfo(BotInfo),
    RegisterCommand(CommandName, String),
    UnregisterCommand(String),
    Grant(Principal, CommandScope),
    Revoke(Principal, CommandScope),
    Call(CallRequest),
    Respond(InvocationId, HandlerResult),
}

impl Node {
    /// Calls the method that an input stands for. What it returns is left out.
    ///
    /// # Errors
    /// The method's own.
    pub fn handle(
        &mut self,
        now: Instant,
        input: Input,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        match input {
            Input::Accepted(binding) => drop(self.handle_accepted(now, binding)?),
            Input::Dialled(link, binding) => self.handle_dialled(now, link, binding),
            Input::Bytes(link, bytes) => self.handle_bytes(now, link, &bytes)?,
            Input::Written(link, bytes) => self.handle_written(now, link, bytes),
            Input::Disconnected(link) => self.handle_disconnected(now, link),
            Input::Loaded(key, value) => self.handle_loaded(now, &key, value),
            Input::Timeout => self.handle_timeout(now),
            Input::Persisted(id) => self.handle_persisted(now, id),
            Input::SetWallClock(wall) => self.set_wall_clock(now, wall),
            Input::Dial(peer, address) => self.dial(now, peer, address)?,
            Input::AddPeerAddress(peer, address) => self.add_peer_address(now, peer, address),
            Input::Disconnect(peer) => self.disconnect(now, peer),
            Input::Close(link, code) => self.close(now, link, code),
            Input::ShutDown => self.shut_down(now),
            Input::Publish(body) => drop(self.publish(now, &body)?),
            Input::Invite(address, second, lifetime) => {
                drop(self.invite(now, &address, second.as_deref(), lifetime)?)
            }
            Input::Sponsor(applicant, reason) => drop(self.sponsor(now, applicant, reason)?),
            Input::DeclineApplicant(applicant) => self.decline_applicant(now, applicant),
            Input::Propose(kind, reason) => drop(self.propose(now, kind, reason)?),
            Input::WithdrawProposal => self.withdraw_proposal(now)?,
            Input::Vote(proposal, vote) => self.vote(now, proposal, vote)?,
            Input::SetMembers(members) => self.set_members(now, members),
            Input::Put(namespace, key, value, expiry) => {
                self.put(now, &namespace, &key, value, expiry)?
            }
            Input::Delete(namespace, key) => self.delete(now, &namespace, &key)?,
            Input::SetLocalPolicy(namespace, policy) => {
                self.set_local_policy(now, &namespace, policy)
            }
            Input::SetOverride(namespace, author, key, value) => {
                self.set_override(now, &namespace, author, &key, value)?;
            }
            Input::ClearOverride(namespace, author, key) => {
                self.clear_override(now, &namespace, author, &key)
            }
            Input::Synchronise => self.synchronise(now),
            Input::LoadBlob(value) => self.load_blob(now, value),
            Input::SetInfo(info) => self.set_info(now, &info)?,
            Input::RegisterCommand(name, help) => self.register_command(now, name, &help)?,
            Input::UnregisterCommand(name) => self.unregister_command(now, &name),
            Input::Grant(principal, scope) => self.grant(now, principal, scope),
            Input::Revoke(principal, scope) => self.revoke(now, principal, scope),
            Input::Call(request) => drop(self.call(now, request)?),
            Input::Respond(invocation, outcome) => self.respond(now, &invocation, outcome)?,
        }
        Ok(())
    }
}

/// Names one write; they grow, and [`Node::persisted`] confirms all up to the one it is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct PersistId(pub u64);

/// What [`Node::poll`] says.
///
/// Exhaustive on purpose: a new kind of output must break a host's build.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[must_use = "an action that is not done breaks the node's promises"]
pub enum Output {
    /// Do this, then poll again.
    Do(Action),
    /// Nothing more now. Call [`Node::handle_timeout`] at this instant at the latest, or wait
    /// for input alone when there is none.
    Idle {
        /// The next deadline.
        wake_at: Option<Instant>,
    },
}

/// An obligation of the host.
///
/// Exhaustive on purpose: a new obligation must break a host's build.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[must_use = "an action that is not done breaks the node's promises"]
pub enum Action {
    /// Write these bytes to the link's stream, after those before, and report them with
    /// [`Node::handle_written`].
    Send {
        /// The link.
        link: LinkId,
        /// Sealed bytes.
        bytes: Bytes,
    },
    /// Write what was sent, then close the link's stream. The link's id is not used again.
    CloseLink {
        /// The link.
        link: LinkId,
    },
    /// Open a stream to this address, then call [`Node::handle_dialled`], or
    /// [`Node::handle_disconnected`] when it cannot be opened.
    Dial {
        /// The link that the stream will carry.
        link: LinkId,
        /// Who is expected there.
        peer: BotId,
        /// As given to [`Node::dial`], or from the address book.
        address: String,
        /// Whether it is from the address book, where other members write what they like: make sure that it leads to one place,
        /// and not into this machine.
        untrusted_address: bool,
    },
    /// Stop reading the link's stream, so that its sender is slowed down.
    PauseReading {
        /// The link.
        link: LinkId,
    },
    /// Read the link's stream again.
    ResumeReading {
        /// The link.
        link: LinkId,
    },
    /// Store the record in place of an older one with its key, or delete that one when the value is empty; then call
    /// [`Node::persisted`] once it is durable. Promises wait for it.
    Persist {
        /// Names this write.
        id: PersistId,
        /// What to store.
        item: StorageItem,
    },
    /// Read the record with this key, as it was stored last, then call [`Node::handle_loaded`]; only a
    /// bot that shares data asks for it.
    Load {
        /// The key.
        key: Bytes,
    },
    /// Tell the application.
    Notify(Event),
}

/// What the application may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Event {
    /// A link is open: the peer proved its key.
    LinkUp {
        /// The link.
        link: LinkId,
        /// Who is there.
        peer: BotId,
        /// Whether the peer is a member or, on an accepted link, somebody who applies; on a dialled one what this bot came as.
        kind: LinkKind,
        /// Whether this bot dialled: then the peer is its parent, else its child.
        side: Side,
        /// The cipher.
        suite: CipherSuite,
        /// Whether the link is tied to a TLS session below it.
        channel_bound: bool,
        /// What the peer says about itself.
        params: PeerParams,
    },
    /// A link, open or not yet, is closed; exactly once for each.
    LinkDown {
        /// The link.
        link: LinkId,
        /// Who was there, as far as it was proved; on a dialled link who was expected.
        peer: Option<BotId>,
        /// Why.
        reason: CloseReason,
        /// When this bot dials again, if it does.
        retry_at: Option<Instant>,
    },
    /// A new post of another member. Each comes at most once and in its author's order, also across restarts, as it is written down
    /// first. One that comes just as the process ends is not repeated.
    ///
    /// Posts from the last two minutes of an absence still come. One that comes 3 s after newer ones is too late and skipped; the
    /// posts' numbers show such gaps.
    Post {
        /// The post.
        post: Post,
        /// The link it came by, which may be closed by now.
        link: LinkId,
    },
    /// An own post is durable, and is sent over all open links. There may be none: see
    /// [`Node::unsent`].
    Published {
        /// Its name.
        id: PostId,
    },
    /// Publishing was refused because links are busy, and is possible again.
    PublishReady,
    /// Something happened in the ledger.
    Ledger(Box<LedgerEvent>),
    /// Something happened to the shared data.
    Data(Box<DataEvent>),
    /// Somebody calls a command of this bot, or answers a call of its own.
    Command(Box<CommandEvent>),
    /// Something was heard of a member: see [`Node::heads`].
    Head(Box<HeadEvent>),
    /// Some records cannot be read, and the bot goes on without them. Shared data come back from the other members, if they had them; a call
    /// may run a second time.
    StorageCorrupted {
        /// Their keys.
        keys: Vec<String>,
    },
    /// Somebody without an invitation asks this bot to speak for it: see [`Node::applicants`], and
    /// answer with [`Node::sponsor`] or [`Node::dismiss`].
    JoinRequested {
        /// Its key.
        applicant: BotId,
        /// Its words, in UTF-8 and unfiltered.
        reason: Bytes,
    },
    /// This bot, an applicant, came further on its way in.
    JoinProgress(JoinState),
}

/// Counters since the start; they only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Stats {
    /// Of posts and letters.
    pub broadcast: BroadcastStats,
    /// Sealed bytes polled for sending.
    pub sent_bytes: u64,
    /// Handshakes that ended in an open link, on either side.
    pub handshakes: u64,
}

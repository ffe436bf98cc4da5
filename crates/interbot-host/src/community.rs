//! [`Community`]: the handle by which a program uses its bot.

use std::fmt::{self, Display};
use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::bans::BanError;
use super::builder::CommunityBuilder;
use super::clock::wall_clock;
use super::duty::Overheard;
use super::events::{CommunityEvent, EventQueue};
use super::hint::Hint;
use super::orders::Orders;
use super::relocation::{RelocationError, TakenValue};
use super::requests::{Handler, WaitingPost, is_alone};
use super::store::RecordStore;
use super::voting::{OpenProposal, OwnerCommand, Receipt};
use super::writer::ValueWriter;
use interbot::Instant;
use interbot::membership::{
    Change, Choice, Decision, Invitation, InvitationOptions, InviteError, JoinState, MemberRole,
    MembershipError, ProposalId,
};
use interbot::node::{Node, PublishError};
use interbot::protocol::broadcast::PostId;
use interbot::protocol::commands::{
    CallError, CallRequest, CallStatus, CallTarget, CommandName, CommandScope, HandlerResult,
    InvalidCommandName, Principal, ShortText,
};
use interbot::protocol::data::replica::SyncState;
use interbot::protocol::data::store::WriteError;
use interbot::protocol::data::{InvalidNamespace, Value};
use interbot::protocol::heads::BotInfoError;
use interbot::{BotId, CommunityId, Identity};

/// How long [`Community::execute`] waits for a commit. It covers a dead leader and a restart.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after its start or admission a bot waits for its links before it refuses to invite.
const FIRST_LINKS_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a bot that waits to be a member, or to have all data, looks whether it is so.
const LOOK: Duration = Duration::from_millis(100);
/// How long a newcomer that is to invite waits for an inviter that does nothing: time for one that
/// is just restarting.
const PATIENCE: Duration = Duration::from_secs(10);

/// Why something was not done, and what to do.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum CommunityError {
    /// The bot was stopped.
    #[error("the bot has stopped: start it again")]
    Stopped,
    /// The records cannot be kept, so the bot has stopped.
    #[error("the records cannot be kept: {0}; free the disk and start again")]
    Disk(Arc<dyn std::error::Error + Send + Sync>),
    /// The bot stopped, and nobody was linked to take its last posts.
    #[error(
        "nobody was linked to take the last posts, {0} in all: post them again after the next start"
    )]
    Unsent(usize),
    /// The bot stopped, and none of its links answered any more.
    #[error(
        "no neighbour answered any more at the end: what was posted last may be lost; look at the network, and post it again"
    )]
    Unheard,
    /// A newcomer does not get through to its inviter, and goes on trying.
    #[error(
        "the inviter is not reached: {0}; ask its owner whether it runs, and whether that address leads to it from other networks"
    )]
    Unreached(String),
    /// This bot's own application for membership has failed, or cannot proceed.
    #[error("this bot is not a member. {0}")]
    NotAdmitted(JoinState),
    /// A post is not taken.
    #[error(transparent)]
    Publish(#[from] PublishError),
    /// A value is not taken.
    #[error("{}", .0.with_hint())]
    Put(#[from] WriteError),
    /// The name of a namespace is invalid.
    #[error(transparent)]
    Namespace(#[from] InvalidNamespace),
    /// One of many values is not taken; those before it are kept.
    #[error("`{key}` is not taken: {}; the {kept} entries before it are kept", .why.with_hint())]
    PutMany {
        /// How many are kept.
        kept: usize,
        /// The key of the one that is not taken.
        key: String,
        /// Why.
        why: WriteError,
    },
    /// Nobody who is linked has the value.
    #[error("nobody who is linked has this value now: ask again later")]
    NoValue,
    /// No invitation is made.
    #[error("{}", .0.with_hint())]
    Invite(#[from] InviteError),
    /// The bot takes no links, or no network leads to it.
    #[error(
        "nobody can come to this bot: start it with `listen`, and with the `address` at which others reach it, or let another member invite"
    )]
    NoAddress,
    /// A ban is not said, or not taken back.
    #[error(transparent)]
    Ban(#[from] BanError),
    /// The bot does not go over to another community.
    #[error(transparent)]
    Relocation(#[from] RelocationError),
    /// A proposal, vote, departure or recovery was refused.
    #[error("{}", .0.with_hint())]
    Membership(#[from] MembershipError),
    /// A list of members is given to a community that votes on them.
    #[error(
        "the members of this community are voted on: invite a newcomer, or propose to remove somebody"
    )]
    Votes,
    /// It is no name of a command.
    #[error(transparent)]
    Name(#[from] InvalidCommandName),
    /// A command cannot be offered.
    #[error(transparent)]
    Offer(#[from] BotInfoError),
    /// A call cannot be made.
    #[error("{}", .0.with_hint())]
    Call(#[from] CallError),
    /// Arguments or a result are not what the other side expects.
    #[error("cannot convert a command's value: {0}")]
    Codec(String),
    /// A call brought no result: what was said last, if anything.
    #[error("the call brought no result: {}", .0.as_ref().map_or("nobody who offers it answered in time".into(), told))]
    NoResult(Option<CallStatus>),
}

/// The words for people, as with [`StartError`](super::StartError).
impl fmt::Debug for CommunityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

fn told(answer: &CallStatus) -> String {
    match answer {
        CallStatus::Failed(words) | CallStatus::Refused(words) => words.as_str().into(),
        CallStatus::UnknownCommand => "the bot there has no such command".into(),
        CallStatus::NotAllowed => "the bot there does not allow it".into(),
        CallStatus::Busy => "the bot there has too much to do".into(),
        CallStatus::ClockSkew => "the two bots' clocks are more than a day apart".into(),
        _ => "nobody knows how far it came".into(),
    }
}

/// Why a command of this program did not do what it should: any error, or a text.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub(super) struct Inner {
    pub(super) id: BotId,
    pub(super) community: CommunityId,
    pub(super) address: Option<String>,
    pub(super) orders: Orders,
    pub(super) events: Arc<EventQueue>,
    /// What the bot brought from another community, until it is a member here.
    pub(super) luggage: Arc<Mutex<Vec<TakenValue>>>,
    pub(super) overheard: Arc<Overheard>,
}

/// One bot in its community. Clones are the same bot; it stops cleanly when the last of them is
/// dropped.
///
/// A program that is about to end waits for [`Community::stop`], which says whether all was sent.
/// Otherwise its runtime ends first: records are still written then, and the last posts are handed
/// to the links that are open: 32 KiB or so, and nobody is told of what is lost.
#[derive(Clone)]
pub struct Community(pub(super) Arc<Inner>);

impl Community {
    /// A bot that keeps its key and its records in this folder.
    pub fn open(folder: impl Into<PathBuf>) -> CommunityBuilder {
        CommunityBuilder::in_folder(folder.into())
    }

    /// A bot whose program keeps its key, and has a place for its records: in its own database, or
    /// in a [`MemoryStore`](super::MemoryStore).
    pub fn with_store(identity: Identity, store: impl RecordStore) -> CommunityBuilder {
        CommunityBuilder::with_store(identity, Box::new(store))
    }

    pub(super) fn new(
        id: BotId,
        community: CommunityId,
        address: Option<String>,
        orders: Orders,
        events: Arc<EventQueue>,
    ) -> Self {
        let (luggage, overheard) = (Arc::default(), Arc::default());
        Self(Arc::new(Inner {
            id,
            community,
            address,
            orders,
            events,
            luggage,
            overheard,
        }))
    }

    /// This bot's id.
    #[must_use]
    pub fn id(&self) -> BotId {
        self.0.id
    }

    /// The community's id.
    #[must_use]
    pub fn community(&self) -> CommunityId {
        self.0.community
    }

    /// Where others reach this bot.
    #[must_use]
    pub fn address(&self) -> Option<&str> {
        self.0.address.as_deref()
    }

    /// Gives access to the node itself, for what this handle has no method for.
    ///
    /// # Errors
    /// [`CommunityError::Stopped`].
    pub async fn with<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Node, Instant) -> T + Send + 'static,
    ) -> Result<T, CommunityError> {
        self.0
            .orders
            .ask(move |node, now, _, reply| drop(reply.send(act(node, now))))
            .await
    }

    // ---- events ----

    /// What happened next; nothing once the bot has stopped. Each event goes to one caller.
    pub async fn next(&self) -> Option<CommunityEvent> {
        self.0.events.next().await
    }

    /// The same bot for one more listener: this handle and its clones hear all that happens from
    /// now on, whoever else does.
    ///
    /// # Errors
    /// [`CommunityError::Stopped`].
    pub async fn subscribe(&self) -> Result<Self, CommunityError> {
        let events = self
            .0
            .orders
            .ask(|_, _, requests, reply| drop(reply.send(requests.events.add())))
            .await?;
        Ok(Self(Arc::new(Inner {
            events,
            ..Inner::clone(&self.0)
        })))
    }

    // ---- people ----

    /// Creates an invitation with which one bot can apply as a voter within seven days.
    ///
    /// # Errors
    ///
    /// Fails like [`invite_as`](Self::invite_as).
    pub async fn invite(&self) -> Result<Invitation, CommunityError> {
        self.invite_as(Some(MemberRole::Voter)).await
    }

    /// Creates an invitation with which one bot can apply for `role` within seven days. If `role`
    /// is `None`, the invitation serves only a bot that is already a member or has been proposed.
    ///
    /// If this bot is itself applying, the call waits for as long as the members take to vote. In
    /// the first five seconds after a start or an admission, it also waits for a quorum to be
    /// reachable.
    ///
    /// # Errors
    ///
    /// Returns an error if the invitation would not work, if this bot's own application fails, or
    /// if its inviter has been unreachable for ten seconds.
    pub async fn invite_as(&self, role: Option<MemberRole>) -> Result<Invitation, CommunityError> {
        let addresses = self.address().ok_or(CommunityError::NoAddress)?;
        let mut options = InvitationOptions::new("");
        options.addresses = addresses.split(',').map(String::from).collect();
        options.role = role;
        let mut reached_at = tokio::time::Instant::now();
        loop {
            let progress = self.0.orders.ask(|node, _, requests, reply| {
                let is_member = node.heads().members().contains(&node.id());
                let state = node.join_state().filter(|_| !is_member);
                let is_linking = requests.member_since.elapsed() < FIRST_LINKS_TIMEOUT
                    && node.health().is_some_and(|health| !health.can_decide());
                let _ = reply.send((state, requests.unreached.clone(), is_linking));
            });
            let (state, unreached, is_linking) = progress.await?;
            match (state, unreached) {
                (None, _) if role.is_none() || !is_linking => break,
                (Some(state), _)
                    if state.is_failure() || state == JoinState::ConfirmationRequired =>
                {
                    return Err(CommunityError::NotAdmitted(state));
                }
                (Some(_), Some(cause)) if reached_at.elapsed() >= PATIENCE => {
                    return Err(CommunityError::Unreached(cause));
                }
                (_, Some(_)) => {}
                (_, None) => reached_at = tokio::time::Instant::now(),
            }
            sleep(LOOK).await;
        }
        self.0
            .orders
            .ask_and_write(move |node, now, _| node.invite(now, &options))
            .await
    }

    /// Returns the open proposals, in order of their numbers.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped.
    pub async fn proposals(&self) -> Result<Vec<OpenProposal>, CommunityError> {
        self.with(|node, now| {
            node.handle_timeout(now);
            OpenProposal::all(node)
        })
        .await
    }

    /// Votes on an open proposal. Call this only on the owner's command.
    ///
    /// # Errors
    ///
    /// Fails like [`execute`](Self::execute).
    pub async fn vote(
        &self,
        proposal: ProposalId,
        choice: Choice,
    ) -> Result<Receipt, CommunityError> {
        self.execute(OwnerCommand::Vote(proposal, choice)).await
    }

    /// Proposes a change to the members or the rules, and votes yes on it.
    ///
    /// # Errors
    ///
    /// Fails like [`execute`](Self::execute).
    pub async fn propose(&self, change: Change, reason: &str) -> Result<Receipt, CommunityError> {
        self.execute(OwnerCommand::Propose {
            change,
            reason: reason.into(),
        })
        .await
    }

    /// Executes an owner's command, and makes it durable.
    ///
    /// If the command submits a transaction and a quorum is reachable, the call waits up to ten
    /// seconds for it to be committed. Otherwise [`Receipt::pending`] is set, the bot keeps trying
    /// even after a restart, and [`CommunityEvent::Membership`] reports the result.
    ///
    /// # Errors
    ///
    /// Returns an error if the command is refused or becomes invalid, or if the bot has stopped.
    pub async fn execute(&self, command: OwnerCommand) -> Result<Receipt, CommunityError> {
        let (written, is_written) = oneshot::channel();
        let executed = self.0.orders.ask(move |node, now, requests, reply| {
            let result = command.execute(node, now).map(|receipt| {
                requests.wait_for_disk(written);
                let can_decide = node.health().is_some_and(|health| health.can_decide());
                let pending = receipt.pending.filter(|_| can_decide);
                (receipt, pending.map(|id| requests.watch_submission(id)))
            });
            let _ = reply.send(result);
        });
        let (mut receipt, commit) = executed.await??;
        self.0.orders.hear(is_written).await?;
        if let Some(commit) = commit
            && let Ok(Ok(result)) = timeout(COMMIT_TIMEOUT, commit).await
        {
            let proposal = result.map_err(MembershipError::from)?;
            if let (None, Some(id)) = (receipt.proposal, proposal) {
                receipt.text += &format!(" It is proposal {}.", id.number);
            }
            (receipt.pending, receipt.proposal) = (None, proposal);
        }
        Ok(receipt)
    }

    /// Returns the closed proposal with this number, or `None` if it is open or does not exist.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped.
    pub async fn decision(&self, number: u64) -> Result<Option<Decision>, CommunityError> {
        self.with(move |node, _| node.ledger()?.decision(number).cloned())
            .await
    }

    /// All members.
    ///
    /// # Errors
    /// [`CommunityError::Stopped`].
    pub async fn members(&self) -> Result<Vec<BotId>, CommunityError> {
        self.with(|node, _| node.heads().members().to_vec()).await
    }

    /// Changes the list of members in a community that [has one](CommunityBuilder::members), until
    /// this bot stops: every bot is to do the same.
    ///
    /// # Errors
    /// [`CommunityError::Votes`].
    pub async fn set_members(&self, members: Vec<BotId>) -> Result<(), CommunityError> {
        let set = self.with(move |node, now| {
            let votes = node.ledger().is_some() || node.join_state().is_some();
            if !votes {
                node.set_members(now, members);
            }
            !votes
        });
        if set.await? {
            Ok(())
        } else {
            Err(CommunityError::Votes)
        }
    }

    // ---- posts and data ----

    /// Sends a post to every bot, after those that were asked for before. Waits as long as links or
    /// the disk are busy, and in the bot's first five seconds for its first link; whoever stops
    /// waiting does not know whether it was sent. Whether it has left, [`Community::stop`] says.
    ///
    /// # Errors
    /// [`CommunityError::Publish`].
    pub async fn post(&self, body: impl Into<Bytes>) -> Result<PostId, CommunityError> {
        let body = body.into();
        let publish =
            move |node: &mut Node, now, requests: &mut super::requests::OpenRequests, reply| {
                requests.publish(node, now, WaitingPost { body, reply });
            };
        Ok(self.0.orders.ask(publish).await??)
    }

    /// Puts a value under a key of a shared namespace, in place of an older one. It is durable
    /// then. The others have it a moment later, or, if this bot ends before, when it runs again.
    ///
    /// # Errors
    /// [`CommunityError::Put`].
    pub async fn put(
        &self,
        namespace: &str,
        key: &str,
        value: impl Into<Bytes>,
    ) -> Result<(), CommunityError> {
        let (namespace, key, value) = (super::namespace(namespace)?, key.to_owned(), value.into());
        self.0
            .orders
            .ask_and_write(move |node, now, _| node.put(now, namespace, &key, value, None))
            .await
    }

    /// Puts many values, and says how many; `progress` hears now and then how many are durable, and
    /// at the end. For entries that come one by one, as from a stream, there is
    /// [`Community::writer`]. As with [`Community::put`], what the others have not fetched when
    /// this bot ends, they get when it runs again.
    ///
    /// # Errors
    /// [`CommunityError::PutMany`] names the first entry that is not taken, and how many before it
    /// are kept.
    pub async fn put_many<K: Into<String>, V: Into<Bytes>>(
        &self,
        namespace: &str,
        entries: impl IntoIterator<Item = (K, V)>,
        mut progress: impl FnMut(usize),
    ) -> Result<usize, CommunityError> {
        let mut writer = self.writer(namespace);
        for (key, value) in entries {
            let before = writer.kept();
            writer.put(key, value).await?;
            if writer.kept() > before {
                progress(writer.kept());
            }
        }
        let kept = writer.finish().await?;
        progress(kept);
        Ok(kept)
    }

    /// Writes many values as they come.
    pub fn writer(&self, namespace: &str) -> ValueWriter {
        ValueWriter::new(self.0.orders.clone(), namespace)
    }

    /// Takes away what is under a key, everywhere.
    ///
    /// # Errors
    /// [`CommunityError::Put`].
    pub async fn delete(&self, namespace: &str, key: &str) -> Result<(), CommunityError> {
        let (namespace, key) = (super::namespace(namespace)?, key.to_owned());
        self.0
            .orders
            .ask_and_write(move |node, now, _| node.delete(now, namespace, &key))
            .await
    }

    /// Waits until another member has confirmed that this bot has all shared data; not at all where
    /// there is no other. That takes a moment after a start, and as long as all others are away.
    ///
    /// # Errors
    /// [`CommunityError::Stopped`].
    pub async fn synchronised(&self) -> Result<(), CommunityError> {
        let is_so = |node: &mut Node, _| {
            let is_confirmed = |state| matches!(state, SyncState::Synchronised { confirmations: witnesses } if witnesses > 0);
            is_alone(node)
                || node
                    .data_status()
                    .is_none_or(|status| is_confirmed(status.state))
        };
        while !self.with(is_so).await? {
            sleep(LOOK).await;
        }
        Ok(())
    }

    /// The value under a key, whatever its size; nothing where there is none. A bot that has just
    /// started may not have heard of it yet: see [`Community::synchronised`].
    ///
    /// # Errors
    /// [`CommunityError::NoValue`].
    pub async fn get(&self, namespace: &str, key: &str) -> Result<Option<Bytes>, CommunityError> {
        self.fetch(None, namespace, key).await
    }

    /// The same where each member has keys of its own
    /// (see [`namespace`](super::namespace)).
    ///
    /// # Errors
    /// [`CommunityError::NoValue`].
    pub async fn get_of(
        &self,
        member: BotId,
        namespace: &str,
        key: &str,
    ) -> Result<Option<Bytes>, CommunityError> {
        self.fetch(Some(member), namespace, key).await
    }

    pub(super) async fn fetch(
        &self,
        owner: Option<BotId>,
        namespace: &str,
        key: &str,
    ) -> Result<Option<Bytes>, CommunityError> {
        let (namespace, key) = (super::namespace(namespace)?, key.to_owned());
        let found = self.0.orders.ask(move |node, now, requests, reply| {
            let (fetched, value) = oneshot::channel();
            let found = node.data().and_then(|data| {
                super::read_value(data, wall_clock(), namespace, owner.as_ref(), &key)
            });
            let is_there = match found.map(|reading| reading.value) {
                None => false,
                Some(Value::Inline(value)) => fetched.send(Some(value)).is_ok(),
                Some(Value::Blob { hash, .. }) => {
                    requests.wait_for_value(hash, fetched);
                    node.load_blob(now, hash);
                    true
                }
            };
            let _ = reply.send(is_there.then_some(value));
        });
        let Some(value) = found.await? else {
            return Ok(None);
        };
        self.0
            .orders
            .hear(value)
            .await?
            .map(Some)
            .ok_or(CommunityError::NoValue)
    }

    /// The same as text; invalid UTF-8 is replaced.
    ///
    /// # Errors
    /// [`CommunityError::NoValue`].
    pub async fn text(&self, namespace: &str, key: &str) -> Result<Option<String>, CommunityError> {
        Ok(self
            .get(namespace, key)
            .await?
            .map(|value| String::from_utf8_lossy(&value).into_owned()))
    }

    // ---- commands ----

    /// Lets every member run a command here. The handler gets the caller and its arguments, of any
    /// type that serde knows, and runs in a task of its own; a call runs once, whoever restarts.
    ///
    /// # Errors
    /// [`CommunityError::Name`], [`CommunityError::Offer`].
    pub async fn offer<A, R, F, T>(&self, name: &str, handler: F) -> Result<(), CommunityError>
    where
        A: DeserializeOwned + Send,
        R: Serialize,
        F: Fn(BotId, A) -> T + Send + Sync + 'static,
        T: Future<Output = Result<R, HandlerError>> + Send + 'static,
    {
        let name = CommandName::new(name)?;
        let handler = Arc::new(handler);
        let run: Handler = Arc::new(move |caller, arguments: Bytes| {
            let handler = handler.clone();
            Box::pin(async move {
                // Read before anything is waited for, so that arguments need not outlive it.
                let work = match ciborium::from_reader(&arguments[..]) {
                    Ok(arguments) => handler(caller, arguments),
                    Err(error) => return HandlerResult::Refused(words(&error)),
                };
                match work.await.map(|result| encode(&result)) {
                    Ok(Ok(result)) => HandlerResult::Done(result),
                    Ok(Err(error)) => HandlerResult::Failed(words(&error)),
                    Err(error) => HandlerResult::Failed(words(&error)),
                }
            })
        });
        let offered = self.0.orders.ask(move |node, now, requests, reply| {
            let done = node.register_command(now, name.clone(), "");
            if done.is_ok() {
                requests.set_handler(name.as_str(), run);
                node.grant(now, Principal::AnyMember, CommandScope::Named(name));
            }
            let _ = reply.send(done);
        });
        Ok(offered.await??)
    }

    /// Has one of the others who offer a command run it, and waits for its result for half a
    /// minute. Where only this bot is known to offer it, it runs here.
    ///
    /// # Errors
    /// [`CommunityError::Call`] where nobody offers it, [`CommunityError::NoResult`].
    pub async fn call<R: DeserializeOwned>(
        &self,
        name: &str,
        arguments: &(impl Serialize + ?Sized),
    ) -> Result<R, CommunityError> {
        self.call_target(CallTarget::Any, name, arguments).await
    }

    /// The same of one member.
    ///
    /// # Errors
    /// [`CommunityError::NoResult`].
    pub async fn call_one<R: DeserializeOwned>(
        &self,
        member: BotId,
        name: &str,
        arguments: &(impl Serialize + ?Sized),
    ) -> Result<R, CommunityError> {
        self.call_target(CallTarget::One(member), name, arguments)
            .await
    }

    async fn call_target<R: DeserializeOwned>(
        &self,
        target: CallTarget,
        name: &str,
        arguments: &(impl Serialize + ?Sized),
    ) -> Result<R, CommunityError> {
        let request = CallRequest::new(target, CommandName::new(name)?, encode(arguments)?);
        let called = self.0.orders.ask(move |node, now, requests, reply| {
            let (ended, ending) = oneshot::channel();
            let called = requests.call(node, now, request, ended);
            let _ = reply.send(called.map(|()| ending));
        });
        let result = self
            .0
            .orders
            .hear(called.await??)
            .await?
            .map_err(CommunityError::NoResult)?;
        ciborium::from_reader(&result[..]).map_err(|error| CommunityError::Codec(error.to_string()))
    }

    // ---- the end ----

    /// Lets running commands end and sends what waits, for five seconds at most, closes all links,
    /// and returns when everything is written down.
    ///
    /// # Errors
    /// [`CommunityError::Unsent`], [`CommunityError::Unheard`], [`CommunityError::Disk`].
    pub async fn stop(&self) -> Result<(), CommunityError> {
        self.0.orders.stop();
        self.stopped().await
    }

    /// Waits until the bot has stopped, whoever stopped it.
    ///
    /// # Errors
    /// As [`Community::stop`].
    pub async fn stopped(&self) -> Result<(), CommunityError> {
        self.0.orders.ended().await
    }
}

impl fmt::Debug for Community {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Community")
            .field("id", &self.0.id)
            .finish_non_exhaustive()
    }
}

fn words(error: &impl Display) -> ShortText {
    ShortText::new(&error.to_string())
}

fn encode(value: &(impl Serialize + ?Sized)) -> Result<Bytes, CommunityError> {
    let mut out = Vec::new();
    ciborium::into_writer(value, &mut out)
        .map_err(|error| CommunityError::Codec(error.to_string()))?;
    Ok(out.into())
}

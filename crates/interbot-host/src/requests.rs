//! The program's open requests: who waits for what, and which commands run here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::bans::{BAN_LIST, BanWatch};
use super::clock::wall_clock;
use super::community::CommunityError;
use super::driver::{Durability, Then};
use super::events::{CommunityEvent, Subscribers};
use super::merge::LateNews;
use super::orders::{Order, WeakOrders};
use super::voting::OpenProposal;
use interbot::BotId;
use interbot::membership::{
    InvalidTransaction, JoinState, MembershipEvent, ProposalId, SubmissionId,
};
use interbot::node::{Event, Node, PersistId, PublishError};
use interbot::protocol::broadcast::PostId;
use interbot::protocol::commands::{
    CallError, CallId, CallRequest, CallStatus, CallTarget, CommandEvent, CommandName,
    HandlerResult, Invocation, InvocationId, MAX_CALLS, MAX_PAYLOAD, ShortText,
};
use interbot::protocol::data::store::{ChangeCause, StoreEvent};
use interbot::protocol::data::{DataEvent, ValueHash};
use interbot::protocol::heads::HeadEvent;
use interbot::protocol::link::LinkKind;
use interbot::{Instant, UnixMillis};

/// After so long a link whose other end is gone is closed.
const DEAD_LINK: Duration = Duration::from_secs(45);

/// Runs a command for somebody, with its arguments.
pub(super) type Handler =
    Arc<dyn Fn(BotId, Bytes) -> Pin<Box<dyn Future<Output = HandlerResult> + Send>> + Send + Sync>;

/// Why a call brought no result.
pub(super) type CallResult = Result<Bytes, Option<CallStatus>>;

/// The proposal that a committed submission concerns, or the reason why the submission failed.
pub(super) type SubmissionResult = Result<Option<ProposalId>, InvalidTransaction>;

/// A post that somebody waits to be taken.
pub(super) struct WaitingPost {
    pub(super) body: Bytes,
    pub(super) reply: oneshot::Sender<Result<PostId, PublishError>>,
}

/// What waits here belongs to somebody who waits for it, and ends by itself: calls and values
/// within their time, writes with the next batch, posts when links and the disk have room.
pub(super) struct OpenRequests {
    pub(super) events: Subscribers,
    /// To come back with what a command brought; it does not keep the bot running.
    orders: WeakOrders,
    handlers: BTreeMap<String, Handler>,
    pub(super) bans: BanWatch,
    late: LateNews,
    /// The members in the ledger, as far as its events have been handled.
    members: BTreeSet<BotId>,
    /// The time at which this bot last started, changed its status or adopted a ledger.
    pub(super) member_since: std::time::Instant,
    /// The callers that wait for a submission to be committed.
    submissions: BTreeMap<SubmissionId, oneshot::Sender<SubmissionResult>>,
    calls: BTreeMap<CallId, oneshot::Sender<CallResult>>,
    values: Vec<(ValueHash, oneshot::Sender<Option<Bytes>>)>,
    /// Posts that wait until links and the disk have room.
    posts: VecDeque<WaitingPost>,
    /// The bot has just started, and has no link yet: its posts wait for one, as its program may
    /// end with them.
    is_linking: bool,
    posted_at: Option<std::time::Instant>,
    /// Commands that run here.
    running: usize,
    /// Why the inviter was not reached, as long as this bot is still dialling it.
    pub(super) unreached: Option<String>,
    /// Who waits until all is durable that was written by then; nothing for what was not asked of
    /// the disk yet.
    written: Vec<(Option<PersistId>, oneshot::Sender<()>)>,
    is_stopping: bool,
}

impl OpenRequests {
    /// Bans that hold already are no news.
    pub(super) fn new(node: &Node, orders: WeakOrders) -> Self {
        let mut bans = BanWatch::default();
        bans.look_at_all(node);
        Self {
            events: Subscribers::default(),
            orders,
            handlers: BTreeMap::new(),
            bans,
            late: LateNews::new(),
            members: ledger_members(node),
            member_since: std::time::Instant::now(),
            submissions: BTreeMap::new(),
            calls: BTreeMap::new(),
            values: Vec::new(),
            posts: VecDeque::new(),
            is_linking: !is_alone(node),
            posted_at: None,
            running: 0,
            unreached: None,
            written: Vec::new(),
            is_stopping: false,
        }
    }

    pub(super) fn publish(&mut self, node: &mut Node, now: Instant, post: WaitingPost) {
        if self.is_linking || !self.posts.is_empty() {
            return self.keep(post);
        }
        match node.publish(now, &post.body) {
            Err(PublishError::Busy) => self.keep(post),
            done => drop(post.reply.send(done)),
        }
    }

    /// Tries those that wait, which wait for no link any more.
    pub(super) fn publish_waiting(&mut self, node: &mut Node, now: Instant) {
        self.is_linking = false;
        for post in core::mem::take(&mut self.posts) {
            self.publish(node, now, post);
        }
    }

    /// Whoever waits for no answer any more may go on and on: its posts go before more room is
    /// taken.
    fn keep(&mut self, post: WaitingPost) {
        if self.posts.len() == self.posts.capacity() {
            self.posts.retain(|post| !post.reply.is_closed());
        }
        self.posts.push_back(post);
    }

    pub(super) fn wait_for_value(
        &mut self,
        hash: ValueHash,
        reply: oneshot::Sender<Option<Bytes>>,
    ) {
        self.values.push((hash, reply));
    }

    /// Calls another member; this bot's own handler where there is nobody else to call.
    pub(super) fn call(
        &mut self,
        node: &mut Node,
        now: Instant,
        request: CallRequest,
        reply: oneshot::Sender<CallResult>,
    ) -> Result<(), CallError> {
        let (
            own,
            CallRequest {
                target,
                name,
                arguments,
                timeout: within,
                ..
            },
        ) = (node.id(), request.clone());
        match node.call(now, request) {
            Ok(call) => drop(self.calls.insert(call, reply)),
            Err(CallError::NoTarget)
                if [CallTarget::Any, CallTarget::One(own)].contains(&target) =>
            {
                let handler = self.handler(node, &name).ok_or(CallError::NoTarget)?;
                if self.running >= MAX_CALLS {
                    return Err(CallError::TooManyCalls);
                }
                self.running += 1;
                let orders = self.orders.clone();
                tokio::spawn(async move {
                    let _ = reply.send(match run_apart(handler, own, arguments, within).await {
                        Some(HandlerResult::Done(result)) => Ok(result),
                        Some(HandlerResult::Failed(words)) => Err(Some(CallStatus::Failed(words))),
                        Some(HandlerResult::Refused(words)) => {
                            Err(Some(CallStatus::Refused(words)))
                        }
                        _ => Err(None),
                    });
                    orders.finish(None);
                });
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns a receiver for the result of a submission that the node has just accepted.
    pub(super) fn watch_submission(
        &mut self,
        id: SubmissionId,
    ) -> oneshot::Receiver<SubmissionResult> {
        let (sender, receiver) = oneshot::channel();
        self.submissions.insert(id, sender);
        receiver
    }

    pub(super) fn wait_for_disk(&mut self, reply: oneshot::Sender<()>) {
        self.written.push((None, reply));
    }

    pub(super) fn set_handler(&mut self, name: &str, handler: Handler) {
        self.handlers.insert(name.into(), handler);
    }

    /// What runs a command that this bot offers.
    fn handler(&self, node: &Node, name: &CommandName) -> Option<Handler> {
        let is_offered = node
            .commands()
            .registered_commands()
            .any(|(offered, _)| offered == name);
        self.handlers
            .get(name.as_str())
            .filter(|_| is_offered)
            .cloned()
    }

    /// Whether a post may have gone into links that were dead already.
    pub(super) fn has_just_posted(&self) -> bool {
        self.posted_at.is_some_and(|at| at.elapsed() < DEAD_LINK)
    }

    pub(super) fn on_order(&mut self, node: &mut Node, now: Instant, order: Order) -> Then {
        match order {
            // Whoever is late hears how it ended. Commands that still run may need the bot.
            Order::Do(_) if self.is_stopping && self.running == 0 => {}
            Order::Do(job) => job(node, now, self),
            Order::Finish(answer) => {
                self.running -= 1;
                answer
                    .into_iter()
                    .for_each(|(run, outcome)| finish(node, now, &run, outcome));
            }
            Order::Stop => {
                self.is_stopping = true;
                self.publish_waiting(node, now);
            }
            Order::Quit => return Then::Stop,
        }
        Then::GoOn
    }

    /// After all that was to be done: what is durable may be shown, and who is told to stop does so
    /// once nothing waits.
    pub(super) fn on_idle(&mut self, node: &Node, writes: Durability) -> Then {
        self.late
            .take()
            .into_iter()
            .for_each(|merge| self.events.push(CommunityEvent::Merged(merge)));
        for (write, _) in &mut self.written {
            *write = write.or(writes.asked);
        }
        for (_, reply) in self
            .written
            .extract_if(.., |(write, _)| *write <= writes.durable)
        {
            let _ = reply.send(());
        }
        let waits =
            || node.pending_posts() + node.pending_blobs() + self.running + self.posts.len();
        if self.is_stopping && waits() == 0 && writes.is_whole() {
            Then::Stop
        } else {
            Then::GoOn
        }
    }

    pub(super) fn on_event(
        &mut self,
        node: &mut Node,
        now: Instant,
        event: Event,
        cause: Option<std::io::Error>,
    ) {
        match event {
            Event::Post { post, .. } => {
                self.events.push(CommunityEvent::Post {
                    from: post.id().author,
                    body: post.body(),
                });
            }
            Event::PostGap { author, count } => self.events.push(CommunityEvent::PostGap {
                from: author,
                count,
            }),
            Event::Published { .. } => self.posted_at = Some(std::time::Instant::now()),
            Event::LinkDown {
                peer: Some(_),
                reason,
                ..
            } if is_dialling(node) && !self.is_stopping => {
                let why = cause.map_or(reason.to_string(), |cause| cause.to_string());
                if self.unreached.replace(why.clone()).is_none() {
                    self.warn(CommunityError::Unreached(why).to_string());
                }
            }
            Event::PublishReady => self.publish_waiting(node, now),
            Event::LinkUp {
                kind: LinkKind::Member,
                ..
            } if self.is_linking => self.publish_waiting(node, now),
            Event::Membership(event) => self.on_membership(node, event),
            Event::Data(event) => self.on_data(node, *event),
            Event::Command(event) => self.on_command(node, now, *event),
            Event::Head(event) => self.on_head(node, &event),
            Event::StorageCorrupted { keys: records } => {
                let damaged = records.len();
                self.warn(format!(
                    "{damaged} records cannot be read; what was in them comes back from the others"
                ));
            }
            _ => {}
        }
    }

    fn warn(&self, words: String) {
        self.events.push(CommunityEvent::Warning(words));
    }

    fn on_membership(&mut self, node: &Node, event: Box<MembershipEvent>) {
        match *event {
            MembershipEvent::Proposed(ref proposal) => {
                // A bot that catches up also learns of proposals that have been closed since.
                if let Some(open) = OpenProposal::find(node, proposal.id) {
                    self.events.push(CommunityEvent::Proposed(Box::new(open)));
                }
                return;
            }
            MembershipEvent::JoinProgress(state) => {
                self.unreached.take_if(|_| state != JoinState::Connecting);
                if state == JoinState::Member {
                    self.late.begin();
                }
                return self.events.push(CommunityEvent::Joining(state));
            }
            MembershipEvent::SubmissionCommitted {
                submission,
                proposal,
            } => {
                if let Some(caller) = self.submissions.remove(&submission) {
                    let _ = caller.send(Ok(proposal));
                }
            }
            MembershipEvent::SubmissionFailed { submission, error } => {
                let caller = self.submissions.remove(&submission);
                if caller.is_some_and(|caller| caller.send(Err(error)).is_ok()) {
                    return;
                }
            }
            MembershipEvent::MemberChanged {
                member,
                status: None,
                ..
            } => {
                self.members.remove(&member);
            }
            MembershipEvent::MemberChanged { member, .. } => {
                if member == node.id() {
                    self.member_since = std::time::Instant::now();
                }
                if self.members.insert(member) {
                    self.events.push(CommunityEvent::Admitted(member));
                }
            }
            // Whether a ban holds depends on the voters.
            MembershipEvent::Committed(_) => self.look_at_bans(node),
            MembershipEvent::CheckpointAdopted(_) => {
                self.member_since = std::time::Instant::now();
                self.members = ledger_members(node);
                self.look_at_bans(node);
            }
            _ => {}
        }
        self.events.push(CommunityEvent::Membership(event));
    }

    /// Tells which bans began and ended.
    pub(super) fn look_at_bans(&mut self, node: &Node) {
        self.bans
            .look_at_all(node)
            .into_iter()
            .for_each(|event| self.tell_ban(event));
    }

    pub(super) fn look_at_ban(&mut self, node: &Node, at: UnixMillis, key: &str, is_news: bool) {
        self.bans
            .look(node, at, key, is_news)
            .into_iter()
            .for_each(|event| self.tell_ban(event));
    }

    fn tell_ban(&mut self, event: CommunityEvent) {
        if matches!(event, CommunityEvent::Banned { is_news: false, .. }) {
            self.late.add_ban();
        }
        self.events.push(event);
    }

    fn on_data(&mut self, node: &Node, event: DataEvent) {
        match event {
            DataEvent::Store(StoreEvent::Changed(change)) => {
                let is_late =
                    change.cause == ChangeCause::RemoteWrite && self.late.look(node, &change);
                if change.namespace == BAN_LIST {
                    // The node's clock may be a little ahead, so read as of the expiry.
                    let entry = node.data().and_then(|data| {
                        data.provenance(wall_clock(), BAN_LIST, Some(&change.author), &change.key)
                    });
                    let expiry = entry
                        .and_then(|entry| entry.entries.first()?.expiry())
                        .filter(|_| change.cause == ChangeCause::Expiry);
                    self.look_at_ban(
                        node,
                        expiry.unwrap_or_default().max(wall_clock()),
                        &change.key,
                        !is_late,
                    );
                }
                if matches!(change.cause, ChangeCause::RemoteWrite | ChangeCause::Policy) {
                    let (namespace, key) = (change.namespace.name().to_owned(), change.key);
                    self.events.push(CommunityEvent::Changed { namespace, key });
                }
            }
            DataEvent::Store(StoreEvent::VotersChanged) => self.look_at_bans(node),
            DataEvent::QuotaMismatch { peer, .. } => {
                let text = format!(
                    "{} has a different data quota than this bot. Configure the same quota on all bots, or their data may differ.",
                    peer.short()
                );
                self.events.push(CommunityEvent::Warning(text));
            }
            DataEvent::Blob { hash, value } => {
                for (_, reply) in self.values.extract_if(.., |(wanted, _)| *wanted == hash) {
                    let _ = reply.send(value.clone());
                }
            }
            _ => {}
        }
    }

    fn on_head(&self, node: &Node, event: &HeadEvent) {
        match event {
            HeadEvent::DuplicateIdentity { .. } => {
                self.warn(
                    "another bot was started with this bot's key: stop one of the two".into(),
                );
            }
            HeadEvent::Equivocation { .. } if event.member() == node.id() => {
                self.warn("another bot runs with this bot's key: stop one of the two".into());
            }
            HeadEvent::MembershipMismatch { member, .. } if node.ledger().is_none() => {
                self.warn(format!(
                    "{} has a different member list: give all bots the same one",
                    member.short()
                ));
            }
            HeadEvent::ClockSkew { ahead_secs, .. } => {
                let side = if *ahead_secs > 0 {
                    "ahead of"
                } else {
                    "behind"
                };
                let minutes = ahead_secs.unsigned_abs() / 60;
                self.warn(format!(
                    "this machine's clock is {minutes} minutes {side} most others': set it"
                ));
            }
            _ => {}
        }
    }

    fn on_command(&mut self, node: &mut Node, now: Instant, event: CommandEvent) {
        match event {
            CommandEvent::Invocation(run) if self.is_stopping => {
                finish(
                    node,
                    now,
                    &run.id,
                    HandlerResult::Refused(ShortText::new("the bot there is stopping")),
                );
            }
            CommandEvent::Invocation(run) => self.run(now, run),
            CommandEvent::Status {
                call,
                status: answer,
                ..
            } if answer.is_final() => {
                if let Some(reply) = self.calls.remove(&call) {
                    let _ = reply.send(if let CallStatus::Done(result) = answer {
                        Ok(result)
                    } else {
                        Err(Some(answer))
                    });
                }
            }
            CommandEvent::Ended {
                call,
                unfinished: missing,
            } => {
                let last = missing.into_iter().find_map(|(_, answer)| answer);
                self.calls
                    .remove(&call)
                    .into_iter()
                    .for_each(|reply| drop(reply.send(Err(last.clone()))));
            }
            _ => {}
        }
    }

    fn run(&mut self, now: Instant, run: Invocation) {
        let (orders, handler) = (
            self.orders.clone(),
            self.handlers.get(run.name.as_str()).cloned(),
        );
        let time = run.deadline.since(now).max(Duration::from_millis(1));
        self.running += 1;
        tokio::spawn(async move {
            let outcome = match handler {
                None => Some(HandlerResult::Refused(ShortText::new(
                    "the program here does not run it",
                ))),
                Some(handler) => run_apart(handler, run.id.caller, run.arguments, time).await,
            };
            orders.finish(outcome.map(|outcome| (run.id, outcome)));
        });
    }
}

/// Runs a command in a task of its own: one that panics or never ends harms nobody else. Nothing
/// when its time is over.
async fn run_apart(
    handler: Handler,
    caller: BotId,
    arguments: Bytes,
    time: Duration,
) -> Option<HandlerResult> {
    let mut task = tokio::spawn(handler(caller, arguments));
    let ended = tokio::time::timeout(time, &mut task).await;
    task.abort();
    let failed = |why| HandlerResult::Failed(ShortText::new(why));
    Some(match ended.ok()? {
        Ok(HandlerResult::Done(result)) if result.len() > MAX_PAYLOAD => {
            failed("its result is too long: it has at most 16 KiB")
        }
        Ok(outcome) => outcome,
        Err(_) => failed("the program panicked"),
    })
}

fn finish(node: &mut Node, now: Instant, run: &InvocationId, outcome: HandlerResult) {
    // Nothing is running any more if its time is over.
    let _ = node.respond(now, run, outcome);
}

/// Whether there is nobody else, and this bot is on its way to nobody.
pub(super) fn is_alone(node: &Node) -> bool {
    node.join_state().is_none()
        && node
            .heads()
            .members()
            .iter()
            .all(|member| *member == node.id())
}

/// Returns `true` if this bot is applying for membership, and has not reached its inviter.
fn is_dialling(node: &Node) -> bool {
    let is_member = node.heads().members().contains(&node.id());
    !is_member && node.join_state() == Some(JoinState::Connecting)
}

fn ledger_members(node: &Node) -> BTreeSet<BotId> {
    let members = node
        .ledger()
        .into_iter()
        .flat_map(|ledger| ledger.state().members());
    members.map(|(key, _)| key).collect()
}

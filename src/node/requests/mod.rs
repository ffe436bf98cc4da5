//! Executes the requests of the [`api`](crate::api) on a node's state machines.
//!
//! A request is *pending* from [`Node::request`] until `finish` answers it. Only `finish` emits
//! [`Action::Respond`], and only for a pending request, so each is answered exactly once.
//!
//! | file | content |
//! | --- | --- |
//! | `dispatch.rs` | Selects the handler of each request |
//! | `held.rs` | Delays requests that will become possible in a moment |
//! | `events.rs` | Turns the events of the state machines into responses and application events |
//! | `subscriptions.rs`, `watch.rs` | Subscriptions, and the ordered events of watches |
//! | `read.rs`, `write.rs`, `blobs.rs` | Shared data |
//! | `calls.rs`, `handlers.rs` | Outgoing and incoming command calls |
//! | `inbox.rs`, `claims.rs` | Direct messages and claims |
//! | `members.rs`, `proposals.rs`, `voting.rs`, `recovery.rs` | Membership |
//! | `status.rs`, `peers.rs`, `settings.rs`, `stop.rs` | The bot itself |
//! | `errors.rs`, `text.rs` | Error kinds, hints and sentences for owners |

mod blobs;
mod calls;
mod claims;
mod dispatch;
mod errors;
mod events;
mod handlers;
mod held;
mod inbox;
mod members;
mod peers;
mod proposals;
mod read;
mod recovery;
mod roster;
mod settings;
mod status;
mod stop;
mod subscriptions;
mod text;
mod voting;
mod watch;
mod write;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

pub(super) use peers::{check_address, check_advertised};
pub use roster::Roster;
pub use settings::Settings;

use self::blobs::BlobLoads;
use self::events::EventFeed;
use self::handlers::Handlers;
use self::held::HeldRequests;
use self::inbox::Inboxes;
use self::status::Readiness;
use self::stop::StopPhase;
use self::subscriptions::Subscription;
use self::voting::PendingReceipt;
use self::watch::Watcher;
use super::{Action, Input, Node};
use crate::api::{self, Checkpoint, Error, ErrorKind, Request, RequestId, Response};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::commands::{CallId, CallStatus};
use crate::time::{Instant, Now};
use crate::util::timers::Deadlines;

/// Maximum number of requests that have not been answered.
const MAX_PENDING_REQUESTS: usize = 65_536;
/// Maximum number of subscriptions.
const MAX_SUBSCRIPTIONS: usize = 16_384;

/// How a request that its handler has accepted is answered.
enum Reply {
    /// At once.
    Now(Response),
    /// When all storage writes that have been caused so far are durable.
    Durable(Response),
    /// The handler has answered the request, or arranged for that.
    Later,
}

/// The event that a pending request waits for.
enum Awaited {
    /// The end of a call. `status` is the latest status that a callee has reported.
    Call {
        call: CallId,
        command: String,
        status: Option<(BotId, CallStatus)>,
    },
    /// The result of a call of this bot's own command.
    LocalCall,
    /// The commit of a proposal, vote or departure.
    Commit(PendingReceipt),
    /// An open link with this member.
    Link(BotId),
    /// The download of the ledger that ends at this checkpoint.
    Checkpoint(Checkpoint),
    /// The preview that replaces an outdated one.
    NewPreview,
    /// The end of the shutdown.
    Stop,
}

/// The state of the application's requests and subscriptions.
#[derive(Default)]
pub(super) struct Requests {
    last_id: u64,
    /// `true` once the host has used [`Node::open`] or [`Node::request`].
    is_in_use: bool,
    started_at: Instant,
    pending: BTreeSet<RequestId>,
    awaited: BTreeMap<RequestId, Awaited>,
    /// When pending requests time out, or held ones are examined again.
    timeouts: Deadlines<RequestId>,
    sleeps: Deadlines<RequestId>,
    held: HeldRequests,
    /// Responses that wait for storage writes which the state machines have yet to issue.
    unissued: Vec<(RequestId, Response)>,
    /// Responses that wait for the storage write with the given id.
    undurable: VecDeque<(u64, RequestId, Response)>,
    blobs: BlobLoads,
    subscriptions: BTreeMap<RequestId, Subscription>,
    watchers: BTreeMap<RequestId, Watcher>,
    /// The topic pattern of each subscription to posts.
    topics: BTreeMap<RequestId, String>,
    feed: EventFeed,
    handlers: Handlers,
    inboxes: Inboxes,
    readiness: Readiness,
    settings: Settings,
    /// The latest preview of a checkpoint that waits for the owner's confirmation.
    preview: Option<Box<api::RecoveryPreview>>,
    /// The host's explanation for the end of a link, until its event has been handled.
    link_failure: Option<(LinkId, String)>,
    /// The link that is being closed without an event for the application.
    silent_link: Option<LinkId>,
    stop: StopPhase,
}

impl Requests {
    pub(super) fn new(now: Instant) -> Box<Self> {
        Box::new(Self {
            started_at: now,
            ..Self::default()
        })
    }

    /// Returns when a request next needs attention, or `None` if none does.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        [
            self.timeouts.earliest(),
            self.sleeps.earliest(),
            self.handlers.wake_at(),
            self.feed.wake_at(),
            self.stop.wake_at(),
            self.readiness.offline_at,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the pending requests whose awaited event satisfies `predicate`.
    fn awaiting(&self, predicate: impl Fn(&Awaited) -> bool) -> Vec<RequestId> {
        let matching = self.awaited.iter().filter(|(_, event)| predicate(event));
        matching.map(|(id, _)| *id).collect()
    }
}

impl Node {
    /// Starts to execute a request of the application, and returns its id.
    ///
    /// The node answers the request exactly once, with an [`Action::Respond`] that carries this id.
    /// That includes requests that are invalid, are cancelled, or arrive after the node has
    /// stopped. The [`api`] module describes all requests.
    ///
    /// At most 65,536 requests can be unanswered, and at most 16,384 subscriptions can be open.
    /// Further ones fail with [`ErrorKind::Busy`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use interbot::{Identity, Instant, Node, Now, UnixMillis};
    /// use interbot::api::{self, Method};
    /// use interbot::{Action, Input, Output};
    /// # let now = Now { instant: Instant::ZERO, wall: UnixMillis(1_700_000_000_000) };
    /// # let mut options = interbot::Options::default();
    /// # options.start = interbot::Start::Create { rules: Default::default(), description: "".into() };
    /// # let mut node = Node::open(options, &Identity::from_seed([1; 32]), [2; 32], now, [])?;
    ///
    /// let increment = api::Increment { namespace: "karma".into(), key: "rust".into(), amount: 2 };
    /// let request = node.request(now, increment);
    ///
    /// let mut total = None;
    /// while let Output::Do(action) = node.poll() {
    ///     match action {
    ///         // A real host writes the item to disk first.
    ///         Action::Persist { id, .. } => node.handle(now, Input::Persisted(id))?,
    ///         Action::Respond { id, result } if id == request => {
    ///             total = api::Increment::output(result?);
    ///         }
    ///         _ => {}
    ///     }
    /// }
    /// assert_eq!(total, Some(2));
    /// # Ok::<(), api::Error>(())
    /// ```
    pub fn request(&mut self, now: Now, request: impl Into<Request>) -> RequestId {
        self.follow_wall_clock(now);
        self.start_request(now.instant, request.into())
    }

    /// Implements [`Node::request`].
    pub(super) fn start_request(&mut self, now: Instant, request: Request) -> RequestId {
        let now = self.begin_input(now, |_| Input::Request(Box::new(request.clone())));
        self.requests.is_in_use = true;
        self.requests.last_id += 1;
        let id = RequestId(self.requests.last_id);
        let admitted = self.admit_request(&request);
        self.requests.pending.insert(id);
        match admitted {
            Ok(()) => self.execute_or_hold(now, id, request),
            Err(error) => self.finish(id, Err(error)),
        }
        self.settle(now);
        id
    }

    /// Checks that the node is running and has room for `request`.
    fn admit_request(&self, request: &Request) -> Result<(), Error> {
        let requests = &self.requests;
        let busy =
            |limit, what| Error::new(ErrorKind::Busy, format!("limit of {limit} {what} reached"));
        // Cancelled writes occupy memory until they are durable.
        let writes = requests.unissued.len() + requests.undurable.len();
        let is_full = requests.pending.len().max(writes) >= MAX_PENDING_REQUESTS;
        match request {
            // These free resources. Only `Stop` can stay pending, for a few seconds.
            Request::Cancel(_) | Request::Respond(_) => Ok(()),
            // Otherwise another bot would repeat the work.
            Request::CompleteClaim(_) if self.is_draining() => Ok(()),
            Request::Stop(_) if !is_full || requests.stop.is_running() => Ok(()),
            _ if is_full => Err(busy(MAX_PENDING_REQUESTS, "unanswered requests")),
            _ if !self.accepts_requests() => Err(Error::stopped()),
            _ if request.is_subscription() && requests.subscriptions.len() >= MAX_SUBSCRIPTIONS => {
                Err(busy(MAX_SUBSCRIPTIONS, "subscriptions"))
            }
            _ => Ok(()),
        }
    }

    /// Answers a request and discards its state. Does nothing if it has been answered already.
    fn finish(&mut self, id: RequestId, result: Result<Response, Error>) {
        let requests = &mut self.requests;
        if !requests.pending.remove(&id) {
            return;
        }
        requests.awaited.remove(&id);
        requests.timeouts.set(id, None);
        requests.sleeps.set(id, None);
        requests.held.remove(id);
        requests.blobs.remove(id);
        requests.readiness.waiters.remove(&id);
        if result.is_err() {
            self.release_subscription(id);
        }
        self.outbox.push(Action::Respond { id, result });
    }

    /// Answers a request once all storage writes that have been caused so far are durable.
    fn finish_when_durable(&mut self, id: RequestId, response: Response) {
        self.requests.awaited.remove(&id);
        self.requests.timeouts.set(id, None);
        self.requests.unissued.push((id, response));
    }

    /// Lets a request wait for `event`, until `deadline` at the latest.
    fn wait_for(&mut self, id: RequestId, event: Awaited, deadline: Option<Instant>) -> Reply {
        self.requests.awaited.insert(id, event);
        self.requests.timeouts.set(id, deadline);
        Reply::Later
    }

    /// Continues the requests that no longer have to wait. The node calls this whenever its state
    /// machines are idle. Returns `true` if they may have new work.
    pub(super) fn advance_requests(&mut self, now: Instant) -> bool {
        if !self.requests.is_in_use {
            return false;
        }
        let requests = &mut self.requests;
        // While work is deferred, a state machine may still hold storage writes.
        if !self.work.is_deferred {
            for (id, response) in core::mem::take(&mut requests.unissued) {
                requests
                    .undurable
                    .push_back((self.last_persist_id, id, response));
            }
        }
        while let Some((write, ..)) = self.requests.undurable.front()
            && *write <= self.last_durable_id
            && let Some((_, id, response)) = self.requests.undurable.pop_front()
        {
            self.finish(id, Ok(response));
        }
        self.answer_ready_waiters();
        self.release_held(now)
    }

    /// Handles the timeouts of requests that are due.
    pub(super) fn run_request_timers(&mut self, now: Instant) {
        self.requests.readiness.handle_timeout(now);
        let sleeps: Vec<RequestId> = self.requests.sleeps.due(now).collect();
        for id in sleeps {
            self.finish(id, Ok(Response::Sleep(())));
        }
        let timeouts: Vec<RequestId> = self.requests.timeouts.due(now).collect();
        for id in timeouts {
            self.requests.timeouts.set(id, None);
            self.time_out(id);
        }
        self.requests.handlers.expire(now);
        self.check_presence(now);
    }

    fn time_out(&mut self, id: RequestId) {
        let message = match self.requests.awaited.remove(&id) {
            Some(Awaited::Commit(receipt)) => {
                let response = self.defer_receipt(receipt);
                return self.finish_when_durable(id, response);
            }
            Some(Awaited::Call { .. } | Awaited::LocalCall) => "the command did not finish in time",
            Some(Awaited::Link(_)) => "the link did not open in time",
            Some(Awaited::Checkpoint(_) | Awaited::NewPreview) => {
                "the checkpoint did not arrive in time"
            }
            None if self.requests.readiness.waiters.contains(&id) => {
                return self.finish(id, Err(self.not_ready_error()));
            }
            // The request is held, and `release_held` examines it next.
            None | Some(Awaited::Stop) => return,
        };
        self.finish(id, Err(Error::new(ErrorKind::Timeout, message)));
    }
}

/// Converts a duration to whole milliseconds, saturating on overflow.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn invalid_argument(message: impl core::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidArgument, message)
}

//! The host's side of the channel between [`Bot`](super::Bot) handles and a node.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll};
use std::sync::OnceLock;

use futures_channel::mpsc::UnboundedReceiver;
use futures_channel::oneshot;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::subscription::EventSender;
use crate::api::{self, Error, ErrorKind, Event, Request, RequestId, Response};
use crate::node::Node;
use crate::time::Now;

/// Maximum number of messages that one call of [`Driver::poll_requests`] handles, so that a busy
/// application cannot starve the host's I/O.
const MAX_BATCH: usize = 256;

/// A background task of an application, such as a command's handler.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

type Reply = oneshot::Sender<Result<Response, Error>>;

/// A request, with the channels for its response and its events.
pub(super) struct Submission {
    pub(super) request: Request,
    /// Receives the id that the node assigns.
    pub(super) id: Arc<OnceLock<RequestId>>,
    pub(super) reply: Reply,
    pub(super) events: Option<EventSender>,
}

impl Submission {
    /// Returns `true` if the request visits a whole namespace, and so takes as long as a batch.
    const fn is_long(&self) -> bool {
        matches!(self.request, Request::Count(_) | Request::TopCounters(_))
    }
}

/// A message from a handle to its driver.
pub(super) enum DriverMessage {
    Request(Box<Submission>),
    Cancel(Arc<OnceLock<RequestId>>),
    Spawn(Task),
    /// The application has dropped its last handle.
    Stop,
}

/// Returns the error for a driver that was dropped without [`Driver::close`].
pub(super) fn dropped() -> Error {
    Error::new(
        ErrorKind::Stopped,
        "the bot's host has ended without stopping it",
    )
}

/// Connects the [`Bot`](super::Bot) handles of an application to a node. Only hosts use it.
///
/// A host does three things with it:
///
/// 1. It calls [`poll_requests`](Self::poll_requests) in its event loop, which passes the
///    application's requests to the node.
/// 2. It passes each [`Action::Respond`](crate::Action::Respond) to [`respond`](Self::respond), and
///    each [`Action::Deliver`](crate::Action::Deliver) to [`deliver`](Self::deliver).
/// 3. After [`Action::Stopped`](crate::Action::Stopped) or a fatal error, it releases its resources
///    and calls [`close`](Self::close).
///
/// The [host guide](crate::manual::host) has the complete list of a host's obligations.
pub struct Driver {
    // Fields are dropped in order. A handle whose request is dropped reads the outcome to learn
    // why, so this comes first.
    closed: oneshot::Sender<Result<(), Error>>,
    messages: UnboundedReceiver<DriverMessage>,
    replies: BTreeMap<RequestId, Reply>,
    subscribers: BTreeMap<RequestId, EventSender>,
    /// The application's tasks, unless the host has an executor for them.
    tasks: FuturesUnordered<Task>,
    spawner: Option<Box<dyn FnMut(Task) + Send>>,
}

impl Driver {
    pub(super) fn new(
        messages: UnboundedReceiver<DriverMessage>,
        closed: oneshot::Sender<Result<(), Error>>,
    ) -> Self {
        Self {
            closed,
            messages,
            replies: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            tasks: FuturesUnordered::new(),
            spawner: None,
        }
    }

    /// Hands the application's future tasks to an executor, such as `tokio::spawn`.
    ///
    /// Without one, [`poll_requests`](Self::poll_requests) runs them. A task that blocks then
    /// blocks the host, and a panic outside of a command's handler unwinds into it.
    pub fn set_spawner(&mut self, spawner: impl FnMut(Task) + Send + 'static) {
        self.spawner = Some(Box::new(spawner));
    }

    /// Passes waiting requests to `node`, and runs the application's tasks.
    ///
    /// Returns `Ready` if it has made progress. The host must then poll the node, and call this
    /// method again before it waits. After `Pending`, the waker in `cx` signals new work.
    pub fn poll_requests(&mut self, cx: &mut Context<'_>, node: &mut Node, now: Now) -> Poll<()> {
        self.poll_with(cx, |request| node.request(now, request))
    }

    /// Like [`poll_requests`](Self::poll_requests), but passes each request to `submit`.
    pub(crate) fn poll_with(
        &mut self,
        cx: &mut Context<'_>,
        mut submit: impl FnMut(Request) -> RequestId,
    ) -> Poll<()> {
        while let Poll::Ready(Some(())) = self.tasks.poll_next_unpin(cx) {}

        let mut progress = Poll::Pending;
        for _ in 0..MAX_BATCH {
            let Poll::Ready(Some(message)) = self.messages.poll_next_unpin(cx) else {
                break;
            };
            let is_long = matches!(&message, DriverMessage::Request(it) if it.is_long());
            self.handle_message(&mut submit, message);
            progress = Poll::Ready(());
            if is_long {
                break;
            }
        }
        progress
    }

    fn handle_message(
        &mut self,
        mut submit: impl FnMut(Request) -> RequestId,
        message: DriverMessage,
    ) {
        match message {
            DriverMessage::Request(submission) => self.handle_request(submit, *submission),
            DriverMessage::Cancel(id) => {
                // A request without an id never reached the node.
                let Some(&request) = id.get() else {
                    return;
                };
                let was_subscribed = self.subscribers.remove(&request).is_some();
                if was_subscribed || self.replies.contains_key(&request) {
                    submit(api::Cancel { request }.into());
                }
            }
            DriverMessage::Spawn(task) => match &mut self.spawner {
                Some(spawn) => spawn(task),
                None => self.tasks.push(task),
            },
            DriverMessage::Stop => {
                submit(api::Stop {}.into());
            }
        }
    }

    /// Passes a request to the node, and keeps the channels for its response and its events.
    fn handle_request(
        &mut self,
        submit: impl FnOnce(Request) -> RequestId,
        submission: Submission,
    ) {
        let Submission {
            request,
            id: slot,
            reply,
            events,
        } = submission;

        // Nobody could read the events of a subscription that was sent without a stream.
        if request.is_subscription() && events.is_none() {
            let message = format!("`{}` opens a subscription", request.name());
            let error = Error::new(ErrorKind::InvalidArgument, message);
            let _ = reply.send(Err(error.with_hint("use `Bot::subscribe`")));
            return;
        }
        // Conversely, a plain request has no events. Dropping the sender ends its stream at once.
        let events = events.filter(|_| request.is_subscription());

        let id = *slot.get_or_init(|| submit(request));
        self.replies.insert(id, reply);
        if let Some(events) = events {
            self.subscribers.insert(id, events);
        }
    }

    /// Completes the future of the request `id`. An unknown id is ignored.
    pub fn respond(&mut self, id: RequestId, result: Result<Response, Error>) {
        if result.is_err() {
            self.subscribers.remove(&id);
        }
        if let Some(reply) = self.replies.remove(&id) {
            // The application may have stopped waiting.
            let _ = reply.send(result);
        }
    }

    /// Appends an event to the stream of a subscription. An unknown id is ignored.
    pub fn deliver(&mut self, subscription: RequestId, event: Event) {
        if matches!(event, Event::Ended) {
            self.subscribers.remove(&subscription);
        } else if let Some(subscriber) = self.subscribers.get(&subscription) {
            subscriber.push(event);
        }
    }

    /// Reports that the bot has stopped, with the error that stopped it, if any.
    ///
    /// All streams end. All open and future requests fail with that error or, if there is none,
    /// with [`ErrorKind::Stopped`].
    pub fn close(self, outcome: Result<(), Error>) {
        let _ = self.closed.send(outcome);
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver")
            .field("requests", &self.replies.len())
            .field("subscriptions", &self.subscribers.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use core::task::Waker;

    use super::*;

    #[test]
    fn host_gets_a_turn_after_each_request_that_visits_a_namespace() {
        let (sender, messages) = futures_channel::mpsc::unbounded();
        let mut driver = Driver::new(messages, oneshot::channel().0);
        let get = || api::Get::new("facts", "tea").into();
        let top = api::TopCounters::new("karma", 3).into();
        let count = api::Count::new("karma").into();
        for request in [get(), get(), top, count, get()] {
            let submission = Submission {
                request,
                id: Arc::default(),
                reply: oneshot::channel().0,
                events: None,
            };
            let message = DriverMessage::Request(Box::new(submission));
            sender.unbounded_send(message).unwrap();
        }

        let mut submitted = 0;
        for expected in [3, 4, 5] {
            let _ = driver.poll_with(&mut Context::from_waker(Waker::noop()), |_| {
                submitted += 1;
                RequestId(submitted)
            });
            assert_eq!(submitted, expected);
        }
    }
}

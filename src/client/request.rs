//! Sending requests to the driver, and waiting for their responses.

use alloc::sync::Arc;
use core::fmt;
use core::pin::Pin;
use core::sync::atomic::{AtomicBool, Ordering};
use core::task::{Context, Poll, ready};
use std::sync::OnceLock;

use futures_channel::oneshot;

use super::Bot;
use super::driver::{DriverMessage, Submission};
use super::subscription::{Decoder, EventQueue, Subscription};
use crate::api::{Error, ErrorKind, Method, Request, RequestId, Response};

/// A bot in this process, or one behind its control socket.
pub trait Requester {
    /// Sends a request, and waits for its result.
    fn request<M: Method>(&self, params: M) -> impl Future<Output = Result<M::Output, Error>>;
}

impl Requester for Bot {
    fn request<M: Method>(&self, params: M) -> impl Future<Output = Result<M::Output, Error>> {
        Self::request(self, params)
    }
}

/// Extracts a future's output from a successful response.
type Extractor<T> = fn(Response) -> Result<T, Error>;

/// Returns the output of the method `M` in `response`.
pub(super) fn output<M: Method>(response: Response) -> Result<M::Output, Error> {
    M::output(response).ok_or_else(|| {
        Error::new(
            ErrorKind::InvalidState,
            format!("wrong response to a `{}` request", M::NAME),
        )
    })
}

/// Cancels a request, and its subscription if it has one, when it is dropped.
pub(super) struct CancelOnDrop {
    pub(super) bot: Bot,
    /// The request's id, which the driver sets before it handles any later message.
    id: Arc<OnceLock<RequestId>>,
    is_finished: AtomicBool,
}

impl CancelOnDrop {
    /// Notes that there is nothing left to cancel.
    pub(super) fn finish(&self) {
        self.is_finished.store(true, Ordering::Relaxed);
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if !*self.is_finished.get_mut() {
            self.bot.notify(DriverMessage::Cancel(self.id.clone()));
        }
    }
}

/// The future of a request that has been sent. Dropping it cancels the request, but a write, vote
/// or call may still take effect.
#[must_use = "dropping the future cancels the request"]
pub struct Pending<T> {
    response: oneshot::Receiver<Result<Response, Error>>,
    extract: Extractor<T>,
    bot: Bot,
    /// `None` if the request is cancelled through its subscription.
    cancel: Option<CancelOnDrop>,
}

impl<T> Pending<T> {
    /// Lets the request run to completion without waiting for its result.
    pub fn detach(self) {
        if let Some(cancel) = &self.cancel {
            cancel.finish();
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(Pin::new(&mut self.response).poll(cx));
        if let Some(cancel) = &self.cancel {
            cancel.finish();
        }
        let response = response.unwrap_or_else(|_| Err(self.bot.stop_reason()));
        Poll::Ready(response.and_then(self.extract))
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

impl Bot {
    /// Sends a request, and returns the future of its response.
    pub(super) fn submit<T>(&self, request: Request, extract: Extractor<T>) -> Pending<T> {
        // There is no queue for events, so the driver refuses a request that opens a subscription.
        let (mut pending, cancel) = self.enqueue(request, None, extract);
        pending.cancel = Some(cancel);
        pending
    }

    /// Sends a request that opens a subscription, and returns its response and events separately.
    pub(super) fn open<R, T>(
        &self,
        request: Request,
        extract: Extractor<R>,
        decode: Decoder<T>,
    ) -> (Pending<R>, Subscription<T>) {
        let queue = Arc::new(EventQueue::default());
        let (pending, cancel) = self.enqueue(request, Some(&queue), extract);
        let events = Subscription::new(queue, cancel, decode, self.decoder.clone());
        (pending, events)
    }

    /// Opens a subscription that reports a failed request, and dropped events, as errors.
    pub(super) fn stream<T>(&self, request: impl Method, decode: Decoder<T>) -> Subscription<T> {
        let (opened, events) = self.open(request.into(), |_| Ok(()), decode);
        events.with_errors(opened)
    }

    /// Sends a request to the driver. Returns the future of its response, and the guard that
    /// cancels it, which the caller gives to that future or to a subscription.
    fn enqueue<T>(
        &self,
        request: Request,
        queue: Option<&Arc<EventQueue>>,
        extract: Extractor<T>,
    ) -> (Pending<T>, CancelOnDrop) {
        let (reply, response) = oneshot::channel();
        let id = Arc::<OnceLock<RequestId>>::default();
        self.notify(DriverMessage::Request(Box::new(Submission {
            request,
            id: id.clone(),
            reply,
            events: queue.map(EventQueue::sender),
        })));

        let cancel = CancelOnDrop {
            bot: self.clone(),
            id,
            is_finished: false.into(),
        };
        let pending = Pending {
            response,
            extract,
            bot: self.detached(),
            cancel: None,
        };
        (pending, cancel)
    }

    /// Returns the error for a request that the driver has dropped.
    fn stop_reason(&self) -> Error {
        match futures_util::FutureExt::now_or_never(self.outcome.clone()) {
            Some(Ok(Err(error))) => error,
            _ => Error::stopped(),
        }
    }
}

//! Streams of events, and the bounded queue behind each.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::fmt;
use core::future::poll_fn;
use core::pin::Pin;
use core::task::{Context, Poll, Waker, ready};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_core::stream::{FusedStream, Stream};

use super::decoding::ValueDecoder;
use super::request::{CancelOnDrop, Pending};
use crate::api::{Error, ErrorKind, Event, Json};

/// Maximum size in bytes of the events that wait for one subscriber.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// The size in bytes that is assumed for an event, apart from its value.
const EVENT_OVERHEAD: usize = 512;

/// Converts an event into an item of a stream, or returns `None` to skip it.
pub(super) type Decoder<T> = fn(&ValueDecoder, Event) -> Option<Result<T, Error>>;

/// The events of one subscription that its subscriber has not read yet.
#[derive(Default)]
pub(super) struct EventQueue(Mutex<QueueState>);

#[derive(Default)]
struct QueueState {
    events: VecDeque<Event>,
    bytes: usize,
    is_closed: bool,
    reader: Option<Waker>,
}

impl EventQueue {
    pub(super) fn sender(self: &Arc<Self>) -> EventSender {
        EventSender(self.clone())
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies `change`, and wakes the reader after releasing the lock.
    fn update(&self, change: impl FnOnce(&mut QueueState)) {
        let mut state = self.lock();
        change(&mut state);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    fn poll_pop(&self, cx: &Context<'_>) -> Poll<Option<Event>> {
        let mut state = self.lock();
        match state.events.pop_front() {
            Some(event) => {
                state.bytes -= queued_size(&event);
                Poll::Ready(Some(event))
            }
            None if state.is_closed => Poll::Ready(None),
            None => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// The driver's end of an [`EventQueue`]. Dropping it ends the stream.
pub(super) struct EventSender(Arc<EventQueue>);

impl EventSender {
    /// Appends an event or, if the queue is full, counts it in an [`Event::Lagged`] at the end.
    pub(super) fn push(&self, event: Event) {
        self.0.update(|state| {
            let size = queued_size(&event);
            if state.bytes + size <= MAX_QUEUED_BYTES {
                state.bytes += size;
                state.events.push_back(event);
            } else if let Some(Event::Lagged { count }) = state.events.back_mut() {
                *count += 1;
            } else {
                state.events.push_back(Event::Lagged { count: 1 });
            }
        });
    }
}

impl Drop for EventSender {
    fn drop(&mut self) {
        self.0.update(|state| state.is_closed = true);
    }
}

/// Returns the number of bytes that `event` counts towards [`MAX_QUEUED_BYTES`].
fn queued_size(event: &Event) -> usize {
    let value: Option<&Json> = match event {
        Event::Lagged { .. } => return 0,
        Event::Changed(change) => change.entry.as_ref().map(|entry| &entry.value),
        Event::EndorsementChanged(change) => change.entry.as_ref().map(|entry| &entry.value),
        Event::Post(post) => Some(&post.body),
        Event::Message(message) => Some(&message.body),
        Event::Invocation(invocation) => Some(&invocation.arguments),
        Event::CallResult { result, .. } => Some(result),
        _ => None,
    };
    EVENT_OVERHEAD + value.map_or(0, |value| value.as_bytes().len())
}

/// A [`Stream`] of events from a bot. Dropping it ends the subscription.
///
/// The subscription starts when it is created, before any later request. The stream ends when the
/// bot stops. An error does not end it, unless the subscription could not be opened:
///
/// - [`ErrorKind::InvalidValue`] takes the place of a value of the wrong type, and names its key
///   and author.
/// - [`ErrorKind::Lagged`] takes the place of events that were dropped because 16 MiB of events
///   (about 32,000 small ones) were unread. A slow subscriber never delays the bot.
#[must_use = "dropping the stream ends the subscription"]
pub struct Subscription<T> {
    queue: Arc<EventQueue>,
    cancel: CancelOnDrop,
    decode: Decoder<T>,
    values: ValueDecoder,
    /// The response to the request, until the stream has checked it.
    opened: Option<Pending<()>>,
    /// `true` if [`Event::Lagged`] becomes an error instead of going to the decoder.
    reports_errors: bool,
    is_terminated: bool,
}

impl<T> Subscription<T> {
    pub(super) fn new(
        queue: Arc<EventQueue>,
        cancel: CancelOnDrop,
        decode: Decoder<T>,
        values: ValueDecoder,
    ) -> Self {
        Self {
            queue,
            cancel,
            decode,
            values,
            opened: None,
            reports_errors: false,
            is_terminated: false,
        }
    }

    pub(super) fn with_errors(self, opened: Pending<()>) -> Self {
        Self {
            opened: Some(opened),
            reports_errors: true,
            ..self
        }
    }

    /// Waits for the next item, or returns `None` if the subscription has ended.
    ///
    /// Dropping the future loses no item, so it can be used in `select!`.
    pub async fn next(&mut self) -> Option<Result<T, Error>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<T> Stream for Subscription<T> {
    type Item = Result<T, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // The response comes first, so that a refusal is reported instead of an empty stream.
        if let Some(opened) = &mut self.opened {
            let result = ready!(Pin::new(opened).poll(cx));
            self.opened = None;
            if let Err(error) = result {
                return Poll::Ready(Some(Err(error)));
            }
        }

        while let Some(event) = ready!(self.queue.poll_pop(cx)) {
            let item = match event {
                Event::Lagged { count } if self.reports_errors => {
                    let message = format!("{count} events were dropped because they were not read");
                    Some(Err(Error::new(ErrorKind::Lagged, message)))
                }
                event => (self.decode)(&self.values, event),
            };
            // `None` means that the decoder skips this event, not that the stream has ended.
            if item.is_some() {
                return Poll::Ready(item);
            }
        }

        // The driver has closed the queue, so there is no subscription left to cancel.
        self.cancel.finish();
        self.is_terminated = true;
        Poll::Ready(None)
    }
}

impl<T> FusedStream for Subscription<T> {
    fn is_terminated(&self) -> bool {
        self.is_terminated
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("bot", &self.cancel.bot)
            .finish_non_exhaustive()
    }
}

//! The unanswered requests and the subscriptions of one connection, and their cancellation.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use futures_util::StreamExt;
use interbot::api::Error;
use serde_json::value::RawValue;

use super::message::Raw;
use super::methods::Replies;

/// The open requests of one connection.
///
/// Cancelling drops a request's [`Replies`] at once, even while the task that forwards them waits
/// for a slow client. A claim is thus released before the next request on the connection starts.
#[derive(Clone, Default)]
pub(super) struct OpenRequests(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    slots: HashMap<Key, Arc<Mutex<Slot>>>,
    notifications: u64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Key {
    /// An id that is a string, without its escapes.
    String(String),
    /// The JSON text of any other id.
    Json(String),
    /// The sequence number of a request without an id.
    Notification(u64),
}

impl Key {
    fn of(id: &RawValue) -> Self {
        serde_json::from_str(id.get()).map_or_else(|_| Self::Json(id.get().into()), Self::String)
    }
}

struct Slot {
    /// `None` after cancellation.
    replies: Option<Replies>,
    waker: Waker,
    is_subscription: bool,
}

impl Slot {
    fn cancel(slot: &Mutex<Self>) {
        let mut slot = lock(slot);
        slot.replies = None;
        slot.waker.wake_by_ref();
    }
}

impl OpenRequests {
    pub(super) fn contains(&self, id: &RawValue) -> bool {
        lock(&self.0).slots.contains_key(&Key::of(id))
    }

    /// Adds a request. Its id, if it has one, must not be in use.
    pub(super) fn insert(
        &self,
        id: Option<&RawValue>,
        replies: Replies,
        is_subscription: bool,
    ) -> OpenRequest {
        let mut table = lock(&self.0);
        let key = match id {
            Some(id) => Key::of(id),
            None => {
                table.notifications += 1;
                Key::Notification(table.notifications)
            }
        };
        let slot = Slot {
            replies: Some(replies),
            waker: Waker::noop().clone(),
            is_subscription,
        };
        let slot = Arc::new(Mutex::new(slot));
        table.slots.insert(key.clone(), slot.clone());
        OpenRequest {
            requests: self.clone(),
            key,
            slot,
        }
    }

    /// Cancels the request with this id. An unknown id is ignored.
    pub(super) fn cancel(&self, id: &RawValue) {
        let slot = lock(&self.0).slots.get(&Key::of(id)).cloned();
        if let Some(slot) = slot {
            Slot::cancel(&slot);
        }
    }

    pub(super) fn cancel_subscriptions(&self) {
        self.cancel_where(|slot| slot.is_subscription);
    }

    pub(super) fn cancel_all(&self) {
        self.cancel_where(|_| true);
    }

    fn cancel_where(&self, condition: impl Fn(&Slot) -> bool) {
        let slots: Vec<_> = lock(&self.0).slots.values().cloned().collect();
        for slot in slots {
            if condition(&lock(&slot)) {
                Slot::cancel(&slot);
            }
        }
    }
}

/// One entry of [`OpenRequests`]. Dropping it cancels the request, and frees its id.
pub(super) struct OpenRequest {
    requests: OpenRequests,
    key: Key,
    slot: Arc<Mutex<Slot>>,
}

impl OpenRequest {
    /// Waits for the next reply. Returns `None` after the last one, or after cancellation.
    pub(super) async fn next(&mut self) -> Option<Result<Raw, Error>> {
        poll_fn(|cx| {
            let slot = &mut *lock(&self.slot);
            slot.waker.clone_from(cx.waker());
            slot.replies
                .as_mut()
                .map_or(Poll::Ready(None), |replies| replies.poll_next_unpin(cx))
        })
        .await
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        lock(&self.requests.0).slots.remove(&self.key);
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

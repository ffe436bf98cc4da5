//! Hooks for observing a node.

use core::fmt;

use bytes::Bytes;

#[cfg(doc)]
use super::Node;
use super::{Action, Event, Input, Output};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::storage::StorageItem;
use crate::time::Now;

/// An observer of all inputs, outputs and messages of a [`Node`], in the order in which they occur.
///
/// Add monitors to [`Options::monitors`](super::Options::monitors), one instance per node. The
/// hooks are called synchronously from the node's methods, so a slow monitor slows the node down.
/// Every hook does nothing by default.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicUsize, Ordering};
///
/// use interbot::{Identity, Input, Instant, Monitor, Node, Now, Options, Start, UnixMillis, api};
///
/// #[derive(Debug, Default)]
/// struct RequestCounter(AtomicUsize);
///
/// impl Monitor for RequestCounter {
///     fn on_input(&self, _now: Now, input: &Input) {
///         if let Input::Request(_) = input {
///             self.0.fetch_add(1, Ordering::Relaxed);
///         }
///     }
/// }
///
/// let counter = Arc::new(RequestCounter::default());
/// let mut options = Options::default();
/// options.start = Start::Fixed { community: "example".into(), members: Vec::new() };
/// options.monitors.push(counter.clone());
/// let now = Now { instant: Instant::ZERO, wall: UnixMillis(1 << 40) };
/// let mut node = Node::open(options, &Identity::from_seed([1; 32]), [2; 32], now, [])?;
/// node.request(now, api::GetStatus::new());
/// assert_eq!(counter.0.load(Ordering::Relaxed), 1);
/// # Ok::<(), api::Error>(())
/// ```
pub trait Monitor: fmt::Debug + Send + Sync {
    /// Called with the stored state that was passed to [`Node::open`], before the node starts.
    fn on_open(&self, _items: &[StorageItem]) {}

    /// Called before the node processes an input.
    fn on_input(&self, _now: Now, _input: &Input) {}

    /// Called with each event of the protocol state machines. Exempt from semantic versioning.
    #[doc(hidden)]
    fn on_event(&self, _event: &Event) {}

    /// Called with each result of [`Node::poll`].
    fn on_output(&self, _output: &Output<Action>) {}

    /// Called with the plaintext of each message that is received or queued on an open link.
    ///
    /// Treat the plaintext as secret: it can contain members-only data and valid invitation tokens.
    fn on_message(
        &self,
        _link: LinkId,
        _peer: Option<BotId>,
        _direction: Direction,
        _message: &Bytes,
    ) {
    }

    /// Called when the node is dropped.
    fn on_drop(&self) {}
}

/// The direction of a message, from the local bot's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The message was received from the peer.
    Inbound,
    /// The message was added to the link's send queue.
    Outbound,
}

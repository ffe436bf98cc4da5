//! Lets concurrent tasks act one after the other.

use futures_channel::oneshot;

/// Grants one [`Turn`] at a time, in the order of the requests.
#[derive(Default)]
pub(super) struct TurnQueue {
    /// Resolves when the turn that was requested last has ended.
    last: Option<oneshot::Receiver<()>>,
}

impl TurnQueue {
    pub(super) fn request(&mut self) -> impl Future<Output = Turn> + use<> {
        // The channel carries no value: it resolves when its sender is dropped.
        let (end, ended) = oneshot::channel();
        let previous = self.last.replace(ended);
        async move {
            if let Some(previous) = previous {
                let _ = previous.await;
            }
            Turn { _end: end }
        }
    }
}

/// The first place in a [`TurnQueue`]. Dropping it passes that to the next line.
pub(super) struct Turn {
    _end: oneshot::Sender<()>,
}

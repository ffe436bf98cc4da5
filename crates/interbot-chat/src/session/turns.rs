//! Lets concurrent tasks act one after the other.

use std::collections::BTreeMap;

use futures_channel::oneshot;

use crate::commands::Invocation;
use crate::message::Message;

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

    fn is_idle(&mut self) -> bool {
        self.last.as_mut().is_none_or(|it| it.try_recv().is_err())
    }
}

/// The first place in a [`TurnQueue`]. Dropping it passes that to the next request.
pub(super) struct Turn {
    _end: oneshot::Sender<()>,
}

/// Keeps each user's commands in their order, such as `forget tea` and then `learn tea = hot`.
///
/// A command can wait long for another bot's claim. So each user has separate queues in each
/// channel, and delays nobody else.
#[derive(Default)]
pub(super) struct CommandOrder(BTreeMap<QueueKey, TurnQueue>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueueKey {
    channel: Option<String>,
    nick: String,
    group: &'static str,
}

impl CommandOrder {
    /// Queues a command that has just arrived. Returns `None` if it needs no turn.
    pub(super) fn request(
        &mut self,
        message: &Message,
        invocation: &Invocation,
    ) -> Option<impl Future<Output = Turn> + use<>> {
        self.0.retain(|_, queue| !queue.is_idle());

        let key = QueueKey {
            channel: message.channel.clone(),
            nick: message.nick.clone(),
            group: invocation.ordered_group()?,
        };
        Some(self.0.entry(key).or_default().request())
    }
}

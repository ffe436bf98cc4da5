//! Lets concurrent tasks act one after the other.

use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{FutureExt, Shared, join, join_all};
use interbot::client::Bot;

use super::claim::CLAIM_TIMEOUT;
use crate::case::fold;
use crate::commands::{Command, Invocation};
use crate::facts::Key;
use crate::message::Message;

/// How long a command waits for those of other users, so that a vandal cannot put off a `lock`.
const OTHER_USERS_TIMEOUT: Duration = Duration::from_secs(5);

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

/// The right to act. Dropping it lets those who wait for it go ahead.
pub(super) struct Turn {
    _end: oneshot::Sender<()>,
}

/// Keeps commands that depend on each other in their order, such as `forget tea` and then
/// `learn tea = hot`.
///
/// A command can wait long for another bot's claim. So all other commands run side by side.
#[derive(Default)]
pub(super) struct CommandOrder(Vec<Pending>);

/// A command whose turn has not ended.
struct Pending {
    channel: Option<String>,
    nick: String,
    group: &'static str,
    /// The factoids that a change involves. A command without any can depend on all.
    keys: Vec<Key>,
    ended: Shared<oneshot::Receiver<()>>,
}

impl CommandOrder {
    /// Queues a command that has just arrived. Returns `None` if it needs no turn. After a timeout,
    /// the command gets its turn although an earlier one has not ended.
    pub(super) fn request(
        &mut self,
        bot: &Bot,
        message: &Message,
        invocation: &Invocation,
    ) -> Option<impl Future<Output = Turn> + use<>> {
        self.0
            .retain(|it| it.ended.clone().now_or_never().is_none());

        let group = invocation.ordered_group()?;
        let nick = fold(&message.nick);
        let (keys, reverted) = match invocation.parse(message) {
            Ok(Command::Learn { key, .. } | Command::Undo { key, .. }) => (vec![key], None),
            Ok(Command::Forget(key) | Command::Lock(key) | Command::Unlock(key)) => {
                (vec![key], None)
            }
            Ok(Command::Alias { key, target }) => (vec![key, target], None),
            Ok(Command::Revert(user)) => (Vec::new(), Some(fold(&user))),
            _ => (Vec::new(), None),
        };

        let (mut own, mut others) = (Vec::new(), Vec::new());
        for earlier in &self.0 {
            if earlier.channel != message.channel || earlier.group != group {
                continue;
            }
            let shares_key = keys.iter().any(|key| earlier.keys.contains(key));
            if earlier.nick == nick && (shares_key || keys.is_empty() || earlier.keys.is_empty()) {
                own.push(earlier.ended.clone());
            } else if shares_key || reverted.as_ref() == Some(&earlier.nick) {
                others.push(earlier.ended.clone());
            }
        }

        let (end, ended) = oneshot::channel();
        self.0.push(Pending {
            channel: message.channel.clone(),
            nick,
            group,
            keys,
            ended: ended.shared(),
        });
        let bot = bot.clone();
        Some(async move {
            let own = bot.timeout(CLAIM_TIMEOUT, join_all(own));
            let others = bot.timeout(OTHER_USERS_TIMEOUT, join_all(others));
            let _ = join(own, others).await;
            Turn { _end: end }
        })
    }
}

//! Finds the end of the history that an IRC server replays when the bot joins a channel.
//!
//! A server handles the commands of one client in order. Its `PONG` therefore follows the history
//! that an earlier `JOIN` has caused. Each `PING` counts towards the server's flood limit, so only
//! one is outstanding at a time, and it serves all joins before it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::delivery::LINE_TOKEN_PREFIX;
use super::{Chat, State};
use crate::message::{Event, Message};
use crate::text::fold_channel;

/// After this time without a `PONG`, the history is assumed to have ended.
const PONG_TIMEOUT: Duration = Duration::from_secs(30);
const TOKEN_PREFIX: &str = "interbot-";

/// Pings are numbered from 1.
#[derive(Default)]
pub(super) struct History {
    last_ping: u64,
    /// The case-folded channels that may be replaying history, each with the first ping after the
    /// join. The last ping is outstanding unless this is empty.
    joining: BTreeMap<String, u64>,
}

impl History {
    pub(super) fn contains(&self, message: &Message) -> bool {
        let channel = message.channel.as_deref();
        channel.is_some_and(|channel| self.joining.contains_key(&fold_channel(channel)))
    }

    /// Forgets the joins of a connection that has ended. Its `PING` will get no answer, and must
    /// not delay that of the next connection.
    pub(super) fn forget_joins(&mut self) {
        self.joining.clear();
    }
}

impl Chat {
    /// Reports that the bot has just joined a channel. Some servers then replay its last lines, so
    /// its messages are ignored until the server has answered the next [`Event::Ping`], or that is
    /// 30 seconds old. That needs [`Config::ping`](crate::Config::ping).
    pub fn handle_join(&self, channel: &str) {
        let state = &mut *self.state();
        state.joined.insert(channel);
        state.note_channel(channel);
        if !state.config.ping {
            return;
        }

        let is_ping_outstanding = !state.history.joining.is_empty();
        let next = state.history.last_ping + 1;
        state.history.joining.insert(fold_channel(channel), next);
        if !is_ping_outstanding {
            self.ping(state);
        }
    }

    /// Reports the token in a reply to `NAMES`, or the last argument of a `PONG`. It is ignored
    /// unless it is from an [`Event::Ping`].
    pub fn handle_pong(&self, token: &str) {
        let number = token.strip_prefix(TOKEN_PREFIX).map(str::parse);
        if let Some(Ok(number)) = number {
            self.end_ping(&mut self.state(), number);
        } else if let Some(Ok(receipt)) = token.strip_prefix(LINE_TOKEN_PREFIX).map(str::parse) {
            self.state().delivery.confirm(receipt);
        }
    }

    /// Ends the replay in the channels that were joined before ping `number`, and pings again if
    /// others were joined since.
    fn end_ping(&self, state: &mut State, number: u64) {
        let history = &mut state.history;
        if number != history.last_ping {
            return;
        }
        history.joining.retain(|_, ping| *ping > number);
        if !history.joining.is_empty() {
            self.ping(state);
        }
    }

    fn ping(&self, state: &mut State) {
        state.history.last_ping += 1;
        let number = state.history.last_ping;
        state.emit(Event::Ping {
            token: format!("{TOKEN_PREFIX}{number}"),
        });

        let chat = self.clone();
        self.spawn(async move {
            chat.bot().sleep(PONG_TIMEOUT).await?;
            chat.end_ping(&mut chat.state(), number);
            Ok(())
        });
    }
}

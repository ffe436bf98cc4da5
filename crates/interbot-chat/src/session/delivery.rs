//! Learns from an IRC server whether a line has arrived, and where a channel's history ends.
//!
//! A server handles the commands of one client in order. Its `PONG` therefore follows the refusal
//! of any earlier line, and the history that an earlier `JOIN` has caused. Only one `PING` is
//! outstanding at a time, because each counts towards the server's flood limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::claim::Claim;
use super::{Chat, State};
use crate::message::{Event, Message};
use crate::text::fold_channel;

const PONG_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many unanswered pings, the history of a channel is assumed to have ended.
const MAX_PINGS_AFTER_JOIN: u64 = 10;
const TOKEN_PREFIX: &str = "interbot-";

/// Channels are case-folded, and pings are numbered from 1.
#[derive(Default)]
pub(super) struct Delivery {
    last_ping: u64,
    is_ping_outstanding: bool,
    /// The claims whose lines were sent, each with the first ping that follows them.
    unconfirmed: Vec<(u64, Claim)>,
    /// The channels that may be replaying history, each with the first ping after the join.
    joining: BTreeMap<String, u64>,
    /// The channels in which this bot's last line was refused or not confirmed.
    failed: BTreeSet<String>,
}

impl Delivery {
    pub(super) fn has_failed_in(&self, channel: &str) -> bool {
        self.failed.contains(channel)
    }

    pub(super) fn is_history(&self, message: &Message) -> bool {
        let channel = message.channel.as_deref();
        channel.is_some_and(|channel| self.joining.contains_key(&fold_channel(channel)))
    }

    /// Passes the unconfirmed lines of the selected channels to the other bots.
    fn release(&mut self, is_selected: impl Fn(&str) -> bool) {
        for (_, claim) in self
            .unconfirmed
            .extract_if(.., |(_, claim)| is_selected(claim.channel()))
        {
            self.failed.insert(claim.channel().into());
        }
    }
}

impl Chat {
    /// Reports that the bot has just joined a channel. Some servers then replay its last lines, so
    /// its messages are ignored until the server has answered an [`Event::Ping`], or for at most 30
    /// seconds. Does nothing unless [`Config::ping`](crate::Config::ping) is set.
    pub fn handle_join(&self, channel: &str) {
        let state = &mut *self.state();
        if state.config.ping {
            let next = state.delivery.last_ping + 1;
            state.delivery.joining.insert(fold_channel(channel), next);
            self.ping_if_needed(state);
        }
    }

    /// Reports the last argument of a `PONG`. It is ignored unless it is from an [`Event::Ping`].
    pub fn handle_pong(&self, token: &str) {
        let state = &mut *self.state();
        let delivery = &mut state.delivery;
        let number = token
            .strip_prefix(TOKEN_PREFIX)
            .and_then(|number| number.parse::<u64>().ok());
        let Some(number) = number.filter(|number| *number <= delivery.last_ping) else {
            return;
        };
        for (_, claim) in delivery
            .unconfirmed
            .extract_if(.., |(ping, _)| *ping <= number)
        {
            delivery.failed.remove(claim.channel());
            claim.complete();
        }
        delivery.joining.retain(|_, ping| *ping > number);
        delivery.is_ping_outstanding &= number < delivery.last_ping;
        self.ping_if_needed(state);
    }

    /// Reports that the server has refused a line to `channel`, as with `ERR_CANNOTSENDTOCHAN`.
    /// The other bots then give the answers that it has not confirmed.
    pub fn handle_refusal(&self, channel: &str) {
        let channel = fold_channel(channel);
        self.state().delivery.release(|other| other == channel);
    }

    /// Completes `claims` when the server has confirmed the lines that were just sent for them.
    pub(super) fn confirm(&self, state: &mut State, claims: impl IntoIterator<Item = Claim>) {
        for claim in claims {
            if state.config.ping {
                let next = state.delivery.last_ping + 1;
                state.delivery.unconfirmed.push((next, claim));
            } else {
                claim.complete();
            }
        }
        self.ping_if_needed(state);
    }

    fn ping_if_needed(&self, state: &mut State) {
        let delivery = &mut state.delivery;
        let is_needed = !delivery.unconfirmed.is_empty() || !delivery.joining.is_empty();
        if !is_needed || delivery.is_ping_outstanding {
            return;
        }
        let (chat, number) = (self.clone(), delivery.last_ping + 1);
        (delivery.last_ping, delivery.is_ping_outstanding) = (number, true);
        state.emit(Event::Ping {
            token: format!("{TOKEN_PREFIX}{number}"),
        });
        self.spawn(async move {
            chat.bot().sleep(PONG_TIMEOUT).await?;
            let state = &mut *chat.state();
            let delivery = &mut state.delivery;
            if delivery.is_ping_outstanding && delivery.last_ping == number {
                delivery.is_ping_outstanding = false;
                delivery.release(|_| true);
                delivery
                    .joining
                    .retain(|_, first| number + 1 < *first + MAX_PINGS_AFTER_JOIN);
                chat.ping_if_needed(state);
            }
            Ok(())
        });
    }
}

//! Limits what one chat user, and all of them together, can do.
//!
//! Every bot in a channel counts every command there, whether or not it answers, so more bots do
//! not raise the limit. A command that is private, or addressed to one bot, counts only on that
//! bot.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::time::Duration;

use crate::config::Limits;
use crate::message::Message;
use crate::rate::{Limiter, Rate};

const DAY: Duration = Duration::from_secs(86_400);
pub(super) const COMMAND_RATE: Rate = Rate {
    burst: 10,
    interval: Duration::from_secs(3),
};
/// How often the log names a visitor who is flooding.
const FLOOD_LOG_RATE: Rate = Rate {
    burst: 1,
    interval: Duration::from_secs(60),
};
/// All visitors together may do this many times as much as one.
const COLLECTIVE_FACTOR: u32 = 10;
const MAX_VISITORS: usize = 4_096;

/// An action with a daily limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cost {
    Edit,
    Removal,
    Karma,
}

/// The hash of what identifies a visitor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VisitorId([u8; 32]);

impl VisitorId {
    /// Prefers what is hardest to change. One customer commonly has a whole IPv6 /64.
    pub(super) fn of(message: &Message) -> Self {
        let identity = match (&message.account, &message.host) {
            (Some(account), _) => format!("account {account}"),
            (None, Some(host)) => match host.parse::<Ipv6Addr>() {
                Ok(address) if address.to_ipv4_mapped().is_none() => {
                    format!("network {}", address.to_bits() >> 64)
                }
                _ => format!("host {host}"),
            },
            (None, None) => format!("nick {}", message.nick),
        };
        Self(blake3::hash(identity.to_lowercase().as_bytes()).into())
    }
}

#[derive(Default)]
struct Usage {
    commands: Limiter,
    flood_log: Limiter,
    /// Indexed by [`Cost`].
    daily: [Limiter; 3],
}

#[derive(Default)]
pub(super) struct Visitors {
    usage: BTreeMap<VisitorId, Usage>,
    collective: [Limiter; 3],
}

impl Visitors {
    /// Counts a command, and returns `false` if the visitor is flooding.
    pub(super) fn admit_command(&mut self, now: Duration, visitor: VisitorId) -> bool {
        if self.usage.len() >= MAX_VISITORS && !self.usage.contains_key(&visitor) {
            // Evict the visitor whose limits recover first. A flood of new identities cannot use
            // this to reset a daily limit: the collective limit keeps the number of visitors with
            // daily usage far below the capacity.
            let full_at = |usage: &Usage| {
                usage
                    .daily
                    .iter()
                    .chain([&usage.commands])
                    .map(Limiter::full_at)
                    .max()
            };
            if let Some((&least, _)) = self.usage.iter().min_by_key(|(_, usage)| full_at(usage)) {
                self.usage.remove(&least);
            }
        }
        self.usage
            .entry(visitor)
            .or_default()
            .commands
            .try_acquire(now, COMMAND_RATE)
    }

    /// Returns `true` unless the log has recently said that the visitor is flooding.
    pub(super) fn may_log_flood(&mut self, now: Duration, visitor: VisitorId) -> bool {
        let usage = self.usage.get_mut(&visitor);
        usage.is_some_and(|usage| usage.flood_log.try_acquire(now, FLOOD_LOG_RATE))
    }

    /// Counts all `costs` of an admitted command, or none and returns `false` if one is over a
    /// limit.
    pub(super) fn charge(
        &mut self,
        now: Duration,
        visitor: VisitorId,
        costs: &[Cost],
        limits: Limits,
    ) -> bool {
        let Some(usage) = self.usage.get_mut(&visitor) else {
            return false;
        };

        // Charge copies, so that a refused command counts towards no limit.
        let mut own = usage.daily;
        let mut collective = self.collective;
        let is_allowed = costs.iter().all(|&cost| {
            let count = match cost {
                Cost::Edit => limits.edits_per_day,
                Cost::Removal => limits.removals_per_day,
                Cost::Karma => limits.karma_per_day,
            };
            let own_rate = Rate::per(count, DAY);
            let collective_rate = Rate::per(count.saturating_mul(COLLECTIVE_FACTOR), DAY);
            own[cost as usize].try_acquire(now, own_rate)
                && collective[cost as usize].try_acquire(now, collective_rate)
        });

        if is_allowed {
            usage.daily = own;
            self.collective = collective;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visitor(nick: &str, host: &str) -> VisitorId {
        VisitorId::of(&Message {
            host: Some(host.into()),
            ..Message::private(nick, "")
        })
    }

    #[test]
    fn new_nickname_or_address_in_same_prefix_is_same_visitor() {
        assert!(visitor("eve", "2001:db8::1") == visitor("mallory", "2001:DB8::ffff"));
        assert!(visitor("eve", "2001:db8::1") != visitor("eve", "2001:db8:0:1::1"));
    }

    #[test]
    fn flood_of_identities_is_bounded_and_shares_one_limit() {
        let (mut visitors, now) = (Visitors::default(), Duration::ZERO);
        let removals = (0..MAX_VISITORS + 10).filter(|number| {
            let id = visitor("eve", &format!("host{number}"));
            visitors.admit_command(now, id)
                && visitors.charge(now, id, &[Cost::Edit, Cost::Removal], Limits::default())
        });
        assert_eq!(removals.count(), 100);
        assert_eq!(visitors.usage.len(), MAX_VISITORS);
        assert!(visitors.usage.contains_key(&visitor("eve", "host0")));
    }
}

//! Temporary bans on connections with members that relayed a message with an invalid signature
//! (rule L-61).

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::identity::BotId;
use crate::time::Instant;

/// The penalty for the first offence. It doubles with each further one.
const INITIAL_PENALTY: Duration = Duration::from_secs(600);
const MAX_PENALTY: Duration = Duration::from_hours(24);

/// The number of offences of each member, and the end of its penalty.
#[derive(Debug, Default)]
pub(crate) struct Penalties(BTreeMap<BotId, (u32, Instant)>);

impl Penalties {
    pub(crate) fn penalize(&mut self, now: Instant, peer: BotId) {
        let (offences, until) = self.0.entry(peer).or_default();
        // Ten doublings already exceed the maximum. Capping the exponent only avoids an overflow.
        let doublings = (*offences).min(10);
        *until = now + (INITIAL_PENALTY * 2_u32.pow(doublings)).min(MAX_PENALTY);
        *offences += 1;
    }

    /// Returns `None` if `peer` has no current penalty.
    pub(crate) fn remaining(&self, now: Instant, peer: &BotId) -> Option<Duration> {
        let (_, until) = self.0.get(peer)?;
        (*until > now).then(|| until.since(now))
    }
}

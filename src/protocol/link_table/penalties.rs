//! Temporary bans on connections with members that relayed a message with an invalid signature
//! (rule L-61).

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::identity::BotId;
use crate::time::Instant;

/// The penalty for the first offence. It doubles with each further one.
const INITIAL_PENALTY: Duration = Duration::from_secs(600);
const MAX_PENALTY: Duration = Duration::from_secs(24 * 3600);

/// The number of offences of each member, and the end of its penalty.
#[derive(Debug, Default)]
pub(crate) struct Penalties(BTreeMap<BotId, (u32, Instant)>);

impl Penalties {
    pub(crate) fn penalize(&mut self, now: Instant, peer: BotId) {
        let (offences, until) = self.0.entry(peer).or_default();
        *until = now + (INITIAL_PENALTY * 2_u32.pow((*offences).min(10))).min(MAX_PENALTY);
        *offences += 1;
    }

    /// Returns `None` if `peer` has no current penalty.
    pub(crate) fn remaining(&self, now: Instant, peer: &BotId) -> Option<Duration> {
        self.0
            .get(peer)
            .map(|(_, until)| until.since(now))
            .filter(|remaining| !remaining.is_zero())
    }
}

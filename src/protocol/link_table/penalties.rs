//! Temporary link bans for members that relayed an invalid signature (rule L-61).

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::identity::BotId;
use crate::time::Instant;

/// Duration of the link ban after a first offence. It doubles with each further offence.
const INITIAL_PENALTY: Duration = Duration::from_secs(600);
/// Maximum duration of a link ban.
const MAX_PENALTY: Duration = Duration::from_secs(24 * 3600);

/// For each penalised member, its number of offences and the end of its link ban.
#[derive(Debug, Default)]
pub(crate) struct Penalties(BTreeMap<BotId, (u32, Instant)>);

impl Penalties {
    /// Records an offence by `peer` and starts its link ban.
    pub(crate) fn penalize(&mut self, now: Instant, peer: BotId) {
        let (offences, until) = self.0.entry(peer).or_default();
        *until = now + (INITIAL_PENALTY * 2_u32.pow((*offences).min(10))).min(MAX_PENALTY);
        *offences += 1;
    }

    /// Returns the remaining time of the link ban of `peer`, or `None` if it is not banned.
    pub(crate) fn remaining(&self, now: Instant, peer: &BotId) -> Option<Duration> {
        self.0
            .get(peer)
            .map(|(_, until)| until.since(now))
            .filter(|remaining| !remaining.is_zero())
    }
}

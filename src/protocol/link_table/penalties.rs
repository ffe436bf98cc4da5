//! Members that passed on a forgery. No honest one does, so they get no link for a while, longer each time.
use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::identity::BotId;
use crate::time::Instant;

const INITIAL_PENALTY: Duration = Duration::from_secs(600);
const MAX_PENALTY: Duration = Duration::from_secs(24 * 3600);

/// How often each of them was caught, and until when it gets no link.
#[derive(Debug, Default)]
pub(crate) struct Penalties(BTreeMap<BotId, (u32, Instant)>);

impl Penalties {
    pub(crate) fn penalize(&mut self, now: Instant, peer: BotId) {
        let (times, until) = self.0.entry(peer).or_default();
        *until = now + (INITIAL_PENALTY * 2_u32.pow((*times).min(10))).min(MAX_PENALTY);
        *times += 1;
    }

    /// For how long it still gets no link.
    pub(crate) fn remaining(&self, now: Instant, peer: &BotId) -> Option<Duration> {
        self.0
            .get(peer)
            .map(|(_, until)| until.since(now))
            .filter(|rest| !rest.is_zero())
    }
}

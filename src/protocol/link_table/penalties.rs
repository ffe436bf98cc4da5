//! Temporary bans on connections with members that relayed a message with an invalid signature
//! (rule L-61).

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::identity::BotId;
use crate::time::Instant;

/// How long connections with a member are refused after it first relays an invalid signature. The
/// ban doubles with each further offence.
const INITIAL_PENALTY: Duration = Duration::from_secs(600);
/// Maximum time for which connections with a member are refused because it relayed invalid
/// signatures.
const MAX_PENALTY: Duration = Duration::from_secs(24 * 3600);

/// For each member that has relayed invalid signatures, the number of such offences and the time
/// until which its connections are refused.
#[derive(Debug, Default)]
pub(crate) struct Penalties(BTreeMap<BotId, (u32, Instant)>);

impl Penalties {
    /// Counts an offence by `peer`, which relayed an invalid signature, and temporarily bans
    /// connections with that peer.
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

//! Direct links between validators while the ledger makes no progress (rule M-58).
//!
//! A malicious member can make itself a bot's only neighbour in the overlay, and then relay
//! everything except membership messages. Consensus therefore must not depend on the overlay alone.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::Node;
use crate::identity::BotId;
use crate::macros::debug;
use crate::time::Instant;

/// The interval at which a stalled bot dials the validators.
const REDIAL_INTERVAL: Duration = Duration::from_secs(30);
/// The interval at which a client-only bot dials the validators even if it is not stalled. A
/// stalled validator cannot dial it.
const CLIENT_ONLY_INTERVAL: Duration = Duration::from_secs(600);
/// How long after the dials the links with validators stay open. It exceeds [`REDIAL_INTERVAL`], so
/// that they last as long as the stall.
const HOLD_TIME: Duration = Duration::from_secs(60);

impl Node {
    /// Returns the time at which [`Node::dial_validators`] is due, or `None` if this bot has no
    /// reason to dial. Without an overlay, the host chooses all links.
    pub(super) fn dial_validators_at(&self) -> Option<Instant> {
        if self.machines.overlay.is_none() || !self.has_reserved_slot(&self.id()) {
            return None;
        }
        let stalled_at = self.machines.membership.as_ref()?.stalled_at();
        let redial = stalled_at.map(|at| at.max(self.validators_dialled_at + REDIAL_INTERVAL));
        let periodic = self
            .is_client_only()
            .then(|| self.validators_dialled_at + CLIENT_ONLY_INTERVAL);
        redial.into_iter().chain(periodic).min()
    }

    /// Dials every validator with which this bot has no link, and keeps the overlay from closing
    /// the links with validators as mere discovery links.
    pub(super) fn dial_validators(&mut self, now: Instant) {
        self.validators_dialled_at = now;
        let validators: BTreeSet<BotId> = self
            .ledger()
            .into_iter()
            .flat_map(|ledger| ledger.state().validators())
            .copied()
            .filter(|key| *key != self.id())
            .collect();
        for &peer in &validators {
            if self.may_dial(now, peer) {
                debug!(%peer, "dialling validator directly");
                self.dial_once(now, peer);
            }
        }
        if let Some(overlay) = &mut self.machines.overlay {
            overlay.hold_links(now, validators, now + HOLD_TIME);
        }
    }
}

//! Tells the owner when this bot needs a later release (M-67.3, M-68.4, L-29).

use alloc::string::ToString;
use core::time::Duration;

use super::RequestContext;
use crate::api::text::{Notice, UpgradeNeed};
use crate::api::{self, Checkpoint, Error, Request};
use crate::node::core::Core;
use crate::protocol::link::{CloseCode, CloseReason};
use crate::protocol::membership::{Ledger, MembershipError};
use crate::time::Instant;

/// For how long the status reports a handshake that has failed for lack of a common version. A
/// member that is running redials within 30 s, which renews the report.
const REFUSAL_LIFETIME: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(super) struct UpgradeNotice {
    /// The block at which `by_ledger` was determined.
    tip: Option<Checkpoint>,
    by_ledger: Option<UpgradeNeed>,
    /// When a handshake has last failed for lack of a common version.
    refused_at: Option<Instant>,
}

impl UpgradeNotice {
    /// Warns once of each need that the ledger shows.
    pub(super) fn advance(&mut self, cx: &mut RequestContext<'_>) {
        let tip = cx.core.machines().ledger().map(Ledger::tip);
        if core::mem::replace(&mut self.tip, tip) == tip {
            return;
        }

        let previous = core::mem::replace(&mut self.by_ledger, need_by_ledger(cx.core));
        if let Some(need) = self.by_ledger.filter(|need| Some(*need) != previous) {
            cx.announce_warning(Notice::Upgrade(need).into());
        }
    }

    pub(super) fn handle_link_down(&mut self, cx: &mut RequestContext<'_>, reason: CloseReason) {
        let (CloseReason::Local(code) | CloseReason::UnauthenticatedReject { code, .. }) = reason
        else {
            return;
        };
        // Anyone who knows the community id can cause this, so there is only one warning per run.
        if code == CloseCode::Version && self.refused_at.replace(cx.now()).is_none() {
            cx.announce_warning(Notice::Upgrade(UpgradeNeed::Refused).into());
        }
    }

    pub(super) fn describe(&self, now: Instant) -> Option<api::Upgrade> {
        let refusal = self
            .refused_at
            .filter(|at| now.since(*at) < REFUSAL_LIFETIME);
        let need = self.by_ledger.or(refusal.map(|_| UpgradeNeed::Refused))?;
        Some(api::Upgrade {
            cause: match need {
                UpgradeNeed::Outdated { .. } => api::UpgradeCause::Outdated,
                UpgradeNeed::Proposed { .. } => api::UpgradeCause::Proposed,
                UpgradeNeed::Refused => api::UpgradeCause::Refused,
            },
            message: need.to_string(),
        })
    }
}

fn need_by_ledger(core: &Core) -> Option<UpgradeNeed> {
    let membership = core.machines().membership.as_ref()?;
    if membership.is_outdated() {
        let version = membership.ledger()?.version();
        return Some(UpgradeNeed::Outdated { version });
    }
    let (number, version) = membership.proposed_upgrade()?;
    Some(UpgradeNeed::Proposed { number, version })
}

/// On an outdated bot, refuses the requests that would otherwise fail with misleading advice.
pub(super) fn check(core: &Core, request: &Request) -> Result<(), Error> {
    match request {
        Request::Connect(_)
        | Request::Invite(_)
        | Request::Leave(api::Leave {
            stay_listed: false, ..
        })
        | Request::Vote(_)
        | Request::Withdraw(_) => require_current(core),
        _ => Ok(()),
    }
}

/// Fails with the advice to upgrade if this bot is outdated.
pub(super) fn require_current(core: &Core) -> Result<(), Error> {
    let machines = core.machines();
    match machines.ledger() {
        Some(ledger) if machines.is_outdated() => {
            Err(MembershipError::UnsupportedVersion(ledger.version()).into())
        }
        _ => Ok(()),
    }
}

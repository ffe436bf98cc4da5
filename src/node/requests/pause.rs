//! The waits before this bot signs something that cannot be undone, after a restore (M-33, E-10) or
//! a change of its clock (E-7.1), and the request with which the owner ends them.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::{Reply, RequestContext};
use crate::api::text::{ClockObstacle, Notice, Pause};
use crate::api::{self, Error, ErrorKind, InvitedRole, Request, Response};
use crate::node::core::Core;
use crate::protocol::heads::Heads;
use crate::time::Instant;

/// How long a pause lasts before the owner is warned. A member that runs redials within 30 s.
const NOTICE_DELAY: Duration = Duration::from_secs(45);

/// Warns the owner once of each pause that does not end by itself.
#[derive(Default)]
pub(super) enum PauseNotice {
    #[default]
    NotPaused,
    Due(Instant),
    Given,
}

impl PauseNotice {
    pub(super) fn advance(&mut self, cx: &mut RequestContext<'_>) {
        let may_be_paused =
            awaits_members(cx.core) || cx.core.store().may_have_future_entries(cx.core.now().wall);
        match *self {
            _ if !may_be_paused => *self = Self::NotPaused,
            Self::NotPaused => *self = Self::Due(cx.now() + NOTICE_DELAY),
            Self::Due(at) if at <= cx.now() => {
                *self = Self::Given;
                if let Some(text) = describe(cx.core) {
                    cx.warn(Notice::Paused(text));
                }
            }
            Self::Due(_) | Self::Given => {}
        }
    }

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        match self {
            Self::Due(at) => Some(*at),
            Self::NotPaused | Self::Given => None,
        }
    }
}

fn is_voter_paused(core: &Core) -> bool {
    let membership = core.machines().membership.as_ref();
    membership.is_some_and(|membership| membership.is_paused())
}

/// Returns `true` if this bot waits for other members because it was restored or has lost data.
fn awaits_members(core: &Core) -> bool {
    is_voter_paused(core) || (core.machines().is_alone() && core.store().is_restored())
}

fn after_restore(core: &Core) -> Option<Pause> {
    awaits_members(core).then(|| match &core.machines().membership {
        Some(membership) if !core.machines().is_alone() => {
            Pause::Unheard(core.members().all_named(&membership.unheard_members()))
        }
        _ => Pause::Alone,
    })
}

/// Returns `true` if the other members say that this bot's clock is slow.
fn is_clock_behind(core: &Core) -> bool {
    let offset_secs = core.machines().heads.clock_offset_secs();
    offset_secs.is_some_and(|secs| secs < 0 && Heads::is_skewed(secs))
}

fn after_clock_change(core: &Core) -> Option<Pause> {
    let now = core.now().wall;
    let future = core.store().future_entries(now);
    let times: Vec<_> = future.map(|signed| signed.since().time()).collect();
    let obstacle = if is_clock_behind(core) {
        Some(ClockObstacle::Behind)
    } else {
        awaits_members(core).then_some(ClockObstacle::Restored)
    };
    Some(Pause::Clock {
        entries: times.len(),
        latest: times.into_iter().max()?,
        now,
        obstacle,
    })
}

/// Returns the sentences about all current pauses, or `None` if there is none.
pub(super) fn describe(core: &Core) -> Option<String> {
    let pauses = after_restore(core)
        .into_iter()
        .chain(after_clock_change(core));
    let texts = pauses.map(|pause| pause.to_string());
    texts.reduce(|first, second| first + " " + &second)
}

/// Returns `true` if `request` needs a block that this bot would not sign now.
pub(super) fn refuses(core: &Core, request: &Request) -> bool {
    let needs_block = match request {
        Request::Invite(invite) => invite.role != InvitedRole::Rejoin,
        Request::Propose(_) | Request::Vote(_) | Request::Withdraw(_) => true,
        _ => false,
    };
    needs_block && is_voter_paused(core)
}

pub(super) fn check(core: &Core, request: &Request) -> Result<(), Error> {
    if refuses(core, request)
        && let Some(pause) = after_restore(core)
    {
        let message = "decisions are paused after a restore";
        return Err(Error::new(ErrorKind::NoQuorum, message).with_hint(pause));
    }
    Ok(())
}

/// Ends a pause on the owner's word: the one after a restore, or else the one after a change of the
/// clock.
pub(super) fn resume(core: &mut Core) -> Result<Reply, Error> {
    let now = core.now();
    let was_restored = awaits_members(core);
    let mut report = api::ResumeReport {
        was_restored,
        redated_entries: 0,
        set_aside_entries: 0,
    };

    // A bot can be in both pauses at once. An owner who follows the advice about one must not end
    // the other by accident, so each request ends only one, the pause after a restore first.
    if was_restored {
        // The pause can hold back garbage collection in the replica (E-10) and, with a ledger, the
        // signatures of membership (M-33). Both may trust the stored state from now on.
        core.replica().clear_restored(now);
        if let Ok(membership) = core.membership() {
            membership.resume(now);
        }
    } else if is_clock_behind(core)
        && let Some(pause) = after_clock_change(core)
    {
        // Redating with a slow clock would move entries into the past, where they would lose to the
        // values that they have overwritten.
        let message = "this computer's clock is behind the rest of the community";
        return Err(Error::new(ErrorKind::ClockSkew, message).with_hint(pause));
    } else {
        // The owner vouches for the clock, so entries with a future date stem from a time when it
        // was fast. This bot's are written again with the present date, and those that it cannot
        // sign move to the history (E-7.1). Without such entries, nothing happens.
        let redated = core.replica().redate(now);
        report.redated_entries = redated.own;
        report.set_aside_entries = redated.set_aside;
    }
    Ok(Reply::Durable(Response::Resume(report)))
}

//! Tells the owner how much of the quota is used, and why.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::api::{Error, ErrorKind, HeldDeletions, Presence, QuotaStatus};
use crate::identity::BotId;
use crate::node::core::Core;
use crate::protocol::data::Quota;
use crate::protocol::data::store::QuotaUsage;

/// The use of the quota, in per cent, from which the status has a warning.
const WARNING_PERCENT: u64 = 80;

/// Returns the greater of the shares that `usage` takes of the two limits, in per cent.
fn percent(usage: QuotaUsage, quota: Quota) -> u64 {
    let share = |used: u64, limit| used.saturating_mul(100).checked_div(limit).unwrap_or(100);
    share(usage.entries, quota.max_entries).max(share(usage.bytes, quota.max_bytes))
}

fn quota(core: &Core) -> Quota {
    core.machines().data.policy().quota
}

/// Returns the deletions that count against the quota, the largest share first.
fn held_usage(core: &Core) -> Vec<(BotId, QuotaUsage)> {
    let mut held: Vec<_> = core.store().held_usage().collect();
    held.sort_by_key(|(_, usage)| Reverse((percent(*usage, quota(core)), usage.entries)));
    held
}

/// Returns what uses the quota, and what the owner can do about it.
fn diagnose(core: &Core) -> (String, String) {
    let raise = if core.machines().is_voted() {
        "propose a higher quota"
    } else {
        "raise the quota on all members"
    };

    // The quota counts this bot's values, and its *held* deletions: those that must stay because
    // they hide a live entry of another member, which would otherwise reappear (E-4.1).
    let held = held_usage(core);
    let deletions: u64 = held.iter().map(|(_, usage)| usage.entries).sum();
    let values = core.store().counted_usage().entries - deletions;
    let mut cause = format!("this bot has {values} values");
    let mut advice = format!("delete values that this bot wrote, let them expire, or {raise}");

    // Those deletions free the quota only when the other member collects its live entries, so the
    // owner needs to know who that is. The member with the largest share comes first.
    let Some(&(id, usage)) = held.first() else {
        return (cause, advice);
    };
    let member = core.members().named(id);
    cause += &format!(
        " and {deletions} deletions, of which {} must stay until {member} drops the deleted values",
        usage.entries
    );

    // If deletions are at least half of the problem, the remedy depends on that member. It collects
    // garbage only as a running member.
    if deletions >= values {
        advice = if !core.machines().members().contains(&id) {
            format!("{member} has left and will never do that, so {raise}")
        } else if core.members().presence(&id) == Presence::Online {
            format!(
                "{member} does that after running for the retention period, 30 days by default; \
                 until then, {raise}"
            )
        } else {
            format!(
                "{member} is offline, and does that only after running for the retention period, \
                 30 days by default; ask its owner to start it, or {raise}"
            )
        };
    }
    (cause, advice)
}

pub(super) fn status(core: &Core) -> QuotaStatus {
    let usage = core.store().counted_usage();
    let quota = quota(core);
    let percent = percent(usage, quota);
    let deletions = held_usage(core).into_iter();
    QuotaStatus {
        entries: usage.entries,
        max_entries: quota.max_entries,
        bytes: usage.bytes,
        max_bytes: quota.max_bytes,
        deletions: deletions
            .map(|(member, usage)| HeldDeletions {
                member: core.members().named(member),
                entries: usage.entries,
                bytes: usage.bytes,
            })
            .collect(),
        warning: (percent >= WARNING_PERCENT).then(|| {
            let (cause, advice) = diagnose(core);
            format!("{percent}% of the quota is used: {cause}; {advice}")
        }),
    }
}

/// Adds the cause and a hint to `error` if it is about the quota.
pub(super) fn explain(core: &Core, error: Error) -> Error {
    if error.kind != ErrorKind::QuotaExceeded || error.hint.is_some() {
        return error;
    }
    let (cause, advice) = diagnose(core);
    Error::new(error.kind, format!("{error}: {cause}")).with_hint(advice)
}

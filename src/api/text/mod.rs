//! Phrases and sentences for owners about proposals, members, recoveries and problems.
//!
//! Names and reasons come from other bots. They are always quoted and escaped, so that they cannot
//! pass for a part of the sentence.
//!
//! An entry is *void*, and has no effect, if its author is a reader or former member and it is
//! dated after that author's *cutoff*. The *ledger* is the chain of blocks that records the
//! membership.

mod notices;
mod proposals;
mod recoveries;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::api::{NamedBot, ProposalOutcome, Rules};
use crate::identity::BotId;
use crate::protocol::membership::{Change, Ledger};
use crate::time::UnixMillis;

pub(crate) use notices::{ClockObstacle, Notice, Pause, UpgradeNeed, inviter_unreachable};
pub(crate) use proposals::{StatusChange, describe_change, describe_proposal, warnings};
pub(crate) use recoveries::{describe_branch, describe_other_branch, describe_preview};

/// The number of characters of a bot id that are shown. They encode 80 bits, so a key with the same
/// prefix cannot be found by trial.
const SHOWN_ID_LEN: usize = "bot1".len() + 16;

/// The predicate of the warning about a community of two voters.
pub(crate) const TWO_VOTERS: &str = "gives the community exactly two voters, so that every \
    decision needs both and neither can be removed against its will; one voter, or at least three, \
    is safer";

/// Returns the start of a bot's id, followed by its name if it has one.
pub(crate) fn label(bot: &NamedBot) -> String {
    let id = &bot.id.to_string()[..SHOWN_ID_LEN];
    if bot.name.is_empty() {
        id.into()
    } else {
        format!("{id} ({:?})", bot.name)
    }
}

/// Formats `time` in UTC as in RFC 3339, truncated to seconds.
pub(crate) fn format_time(time: UnixMillis) -> String {
    match jiff::Timestamp::from_second((time.0 / 1_000).cast_signed()) {
        Ok(time) => time.to_string(),
        Err(_) => "the year 9999 or later".into(),
    }
}

/// Lists the rules that differ, such as `voting-period 7d -> 3d`.
fn rule_changes(old: &Rules, new: &Rules) -> String {
    let pairs = old.values().into_iter().zip(new.values());
    let changes = pairs
        .filter(|(old, new)| old != new)
        .map(|((name, old), (_, new))| format!("{name} {old} -> {new}"));
    changes.collect::<Vec<_>>().join(", ")
}

/// Returns the name under which `key` is a member, or was one last.
pub(crate) fn name_in_ledger<'a>(ledger: &'a Ledger, key: &BotId) -> Option<&'a str> {
    if let Some(member) = ledger.state().member(key) {
        return Some(&member.name);
    }

    // A former member has the name from the latest proposal that gave it one, or else its name as a
    // founder.
    let decisions = ledger.decisions().rev();
    let mut passed = decisions.filter(|decision| decision.outcome == ProposalOutcome::Passed);
    let admitted = passed.find_map(|decision| match &decision.proposal.change {
        Change::SetRole {
            key: other, name, ..
        } if other == key && !name.is_empty() => Some(&name[..]),
        _ => None,
    });
    let mut founders = ledger.genesis().draft().founders();
    admitted.or_else(|| Some(founders.find(|(other, _)| other == key)?.1))
}

pub(crate) fn named(ledger: &Ledger, id: BotId) -> NamedBot {
    NamedBot {
        id,
        name: name_in_ledger(ledger, &id).unwrap_or_default().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_truncated_to_seconds_and_may_be_out_of_range() {
        assert_eq!(
            format_time(UnixMillis(951_868_799_999)),
            "2000-02-29T23:59:59Z"
        );
        assert_eq!(format_time(UnixMillis(u64::MAX)), "the year 9999 or later");
    }
}

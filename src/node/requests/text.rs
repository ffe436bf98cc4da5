//! Phrases and sentences for owners about proposals, members and recoveries.
//!
//! Names and reasons come from other bots. They are always quoted and escaped, so that they cannot
//! pass for a part of the sentence.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use crate::api::{MemberStatus, NamedBot, Rules};
use crate::identity::BotId;
use crate::node::Node;
use crate::protocol::membership::{CheckpointPreview, StatusCause};
use crate::storage;
use crate::time::UnixMillis;

/// The number of characters of a bot id that are shown. They encode 80 bits, so a key with the same
/// prefix cannot be found by trial.
const SHOWN_ID_LEN: usize = "bot1".len() + 16;

pub(super) fn hex(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&storage::item_key("", bytes)).into()
}

/// Returns the start of a bot's id, followed by its name if it has one.
pub(super) fn label(bot: &NamedBot) -> String {
    let id = &bot.id.to_string()[..SHOWN_ID_LEN];
    if bot.name.is_empty() {
        id.into()
    } else {
        format!("{id} ({:?})", bot.name)
    }
}

/// Formats `time` in UTC as in RFC 3339, truncated to seconds.
pub(super) fn format_time(time: UnixMillis) -> String {
    let (days, seconds) = (time.0 / 86_400_000, time.0 / 1_000 % 86_400);
    // The proleptic Gregorian calendar repeats every 400 years. Years start in March here, so that
    // the leap day comes last (H. Hinnant, "chrono-Compatible Low-Level Date Algorithms").
    let (era, day) = ((days + 719_468) / 146_097, (days + 719_468) % 146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    format!(
        "{}-{:02}-{:02}T{:02}:{:02}:{:02}Z",
        400 * era + year + u64::from(month >= 10),
        (month + 2) % 12 + 1,
        day - (153 * month + 2) / 5 + 1,
        seconds / 3_600,
        seconds / 60 % 60,
        seconds % 60,
    )
}

/// Lists the rules that differ, such as `voting-period 7d -> 3d`.
pub(super) fn rule_changes(old: &Rules, new: &Rules) -> String {
    let pairs = old.values().into_iter().zip(new.values());
    let changes = pairs
        .filter(|(old, new)| old != new)
        .map(|((name, old), (_, new))| format!("{name} {old} -> {new}"));
    changes.collect::<Vec<_>>().join(", ")
}

impl Node {
    pub(super) fn label(&self, id: BotId) -> String {
        label(&self.named(id))
    }

    fn labels(&self, ids: &[BotId]) -> String {
        let labels: Vec<String> = ids.iter().map(|id| self.label(*id)).collect();
        labels.join(", ")
    }

    /// Lists what following a checkpoint would change, one sentence per line.
    pub(super) fn describe_preview(&self, preview: &CheckpointPreview) -> Vec<String> {
        let mut lines = vec![format!(
            "These voters would control the community: {}.",
            self.labels(&preview.voters)
        )];
        for (effect, bots) in [
            ("lose their vote", &preview.demoted),
            ("no longer be members", &preview.removed),
            (
                "be members again, although they were removed",
                &preview.reinstated,
            ),
            ("be new members", &preview.admitted),
        ] {
            if !bots.is_empty() {
                lines.push(format!("These bots would {effect}: {}.", self.labels(bots)));
            }
        }
        for &(bot, cutoff) in &preview.cutoffs {
            let bot = self.label(bot);
            lines.push(match cutoff.0 {
                0 => format!("All data of {bot} would be void."),
                u64::MAX => format!("All data of {bot} would be valid."),
                _ => format!(
                    "The data of {bot} after {} would be void.",
                    format_time(cutoff)
                ),
            });
        }
        if let (Some(rules), Some(ledger)) = (&preview.rules, self.ledger()) {
            let changes = rule_changes(ledger.state().rules(), rules);
            lines.push(format!("The rules would change: {changes}."));
        }
        if preview.dropped_blocks > 0 {
            lines.push(format!(
                "The last {} blocks of this bot's membership history would be discarded.",
                preview.dropped_blocks
            ));
        }
        lines
    }

    /// States the new status of a member and its cause. `status` is `None` after a removal.
    pub(super) fn describe_status(
        &self,
        member: BotId,
        status: Option<MemberStatus>,
        cause: StatusCause,
    ) -> String {
        let predicate = match (status, cause) {
            (Some(MemberStatus::Learner), _) => "is a member without a vote".into(),
            (Some(MemberStatus::Candidate), _) => {
                "is a member, and can vote once it is online".into()
            }
            (Some(MemberStatus::Validator), _) => "is a voter".into(),
            (Some(MemberStatus::Suspended), _) => {
                "was unreachable for a whole voting period, and is suspended until it returns"
                    .into()
            }
            (None, StatusCause::OwnRequest) => "has left the community".into(),
            (None, StatusCause::FailureToVote) => {
                "was removed, because it ignored a proposal".into()
            }
            (None, StatusCause::Decision(number)) => {
                let decision = self.ledger().and_then(|ledger| ledger.decision(number));
                let details = decision.map(|decision| {
                    let (author, reason) = (
                        self.label(decision.proposal.author),
                        &decision.proposal.reason,
                    );
                    format!(
                        " of {author}: {reason:?} ({} yes, {} no)",
                        decision.tally.yes, decision.tally.no
                    )
                });
                format!(
                    "was removed by proposal {number}{}",
                    details.unwrap_or_default()
                )
            }
            (None, _) => "is no longer a member".into(),
        };
        match status {
            _ if member != self.id() => format!("{} {predicate}.", self.label(member)),
            Some(_) => format!("This bot {predicate}."),
            None => format!("This bot {predicate}. To return, ask a member for an invitation."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_time_handles_leap_days_and_extremes() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_868_799_999, "2000-02-29T23:59:59Z"),
            (1_735_689_600_000, "2025-01-01T00:00:00Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00Z"),
            (u64::MAX, "584556019-04-03T14:25:51Z"),
        ] {
            assert_eq!(format_time(UnixMillis(millis)), text);
        }
    }
}

//! What following a recovery would change, and which other branches members are on.
//!
//! A *recovery* is a block with which one member replaces a lost quorum. It starts a new *branch*
//! of the ledger. A *checkpoint* is the height and id of a block.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use super::{TWO_VOTERS, format_time, label, named, rule_changes};
use crate::api::{self, NamedBot, RecoveryPreview};
use crate::identity::BotId;
use crate::protocol::membership::{Checkpoint, CheckpointPreview, Ledger, OtherBranch};

/// Describes what following a checkpoint would change for a bot with the ledger `current`.
///
/// `current` is `None` for an applicant that has no ledger yet.
pub(crate) fn describe_preview(
    preview: &CheckpointPreview,
    current: Option<&Ledger>,
    named: impl Fn(BotId) -> NamedBot,
) -> RecoveryPreview {
    let all_named = |ids: &[BotId]| ids.iter().map(|id| named(*id)).collect::<Vec<_>>();
    let labels = |ids| {
        all_named(ids)
            .iter()
            .map(label)
            .collect::<Vec<_>>()
            .join(", ")
    };

    // Who would be in control, and who has signed the recoveries that lead there.
    let voters = labels(&preview.voters);
    let mut summary = vec![format!(
        "These voters would control the community: {voters}."
    )];
    for &(height, signer) in &preview.recoveries {
        let standing = current.map(|ledger| format!(", {}", describe_standing(ledger, &signer)));
        summary.push(format!(
            "The recovery at height {height} was signed by {}{}.",
            label(&named(signer)),
            standing.unwrap_or_default()
        ));
    }
    let branch = hex::encode(preview.branch.id.0);
    summary.push(format!("This bot would be on the branch {branch}."));
    if preview.voters.len() == 2 {
        summary.push(format!("This {TWO_VOTERS}."));
    }

    // The effects on individual members and on their data. The cutoff 0 precedes all entries, and
    // `u64::MAX` follows them all.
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
            summary.push(format!("These bots would {effect}: {}.", labels(bots)));
        }
    }
    for &(bot, cutoff) in &preview.cutoffs {
        let bot = label(&named(bot));
        summary.push(match cutoff.0 {
            0 => format!("All data of {bot} would be void."),
            u64::MAX => format!("All data of {bot} would be valid."),
            _ => format!(
                "The data of {bot} after {} would be void.",
                format_time(cutoff)
            ),
        });
    }

    // The effects on the rules and on this bot's own ledger.
    if let (Some(current), Some(rules)) = (current, &preview.rules) {
        let changes = rule_changes(current.state().rules(), rules);
        summary.push(format!("The rules would change: {changes}."));
    }
    if preview.dropped_blocks > 0 {
        summary.push(format!(
            "The last {} blocks of this bot's membership history would be discarded.",
            preview.dropped_blocks
        ));
    }

    RecoveryPreview {
        checkpoint: preview.checkpoint,
        branch,
        signers: preview
            .recoveries
            .iter()
            .map(|(_, signer)| named(*signer))
            .collect(),
        dropped_blocks: preview.dropped_blocks,
        added_blocks: preview.added_blocks,
        voters: all_named(&preview.voters),
        demoted: all_named(&preview.demoted),
        removed: all_named(&preview.removed),
        reinstated: all_named(&preview.reinstated),
        admitted: all_named(&preview.admitted),
        rules: preview.rules,
        summary,
    }
}

/// Returns a relative clause about the place of `key` in this bot's `ledger`.
fn describe_standing(ledger: &Ledger, key: &BotId) -> String {
    let state = ledger.state();
    let standing = match state.role(key) {
        Some(role) => &format!("a {}", role.name()),
        None if state.former_member(key).is_some() => "no longer a member",
        None => "unknown",
    };
    format!("which is {standing} in this bot's membership history")
}

pub(crate) fn describe_branch(
    ledger: &Ledger,
    start: Checkpoint,
    signer: Option<BotId>,
) -> api::Branch {
    api::Branch {
        id: hex::encode(start.id.0),
        height: start.height,
        signer: signer.map(|signer| named(ledger, signer)),
    }
}

/// Describes a branch that members say they are on. The text never advises following it (M-66).
pub(crate) fn describe_other_branch(ledger: &Ledger, other: &OtherBranch) -> api::OtherBranch {
    let all_named = |ids: &[BotId]| ids.iter().map(|id| named(ledger, *id)).collect::<Vec<_>>();
    let labels = |bots: &[NamedBot]| bots.iter().map(label).collect::<Vec<_>>().join(", ");
    let members = all_named(&other.members);
    let reinstated = all_named(&other.reinstated);
    let branch = describe_branch(ledger, other.start, other.signer);

    // A recovery separates the two branches. The other members are *behind* if this bot has left
    // their branch by a later recovery, and the text then names this bot's latest one. Otherwise it
    // names the one with which their branch starts.
    let (recovery, signer) = if other.is_behind {
        let own = ledger.branch();
        (own, ledger.recovery_signer(own.height))
    } else {
        (other.start, other.signer)
    };
    let signed: String = match signer {
        Some(signer) => {
            let standing = describe_standing(ledger, &signer);
            format!(
                "It was signed by {}, {standing}",
                label(&named(ledger, signer))
            )
        }
        None => "Its signer is not known".into(),
    };

    let (cause, removed, advice) = if other.is_behind {
        (
            "have not followed this bot's recovery",
            "They may still give what they have to these removed bots",
            "Tell their owners about the recovery",
        )
    } else {
        (
            "follow a recovery that this bot does not",
            "Following it could undo the removal of these bots",
            "Any member can make a recovery, so ask the owners whom you trust what has happened",
        )
    };
    let mut message = format!(
        "These members say that they {cause}, and exchange no data with it: {}. They are on the \
         branch {}. The recovery is at height {}. {signed}.",
        labels(&members),
        branch.id,
        recovery.height
    );
    // These bots are former members in this bot's ledger, but the other branch may lack their
    // removal.
    if !reinstated.is_empty() {
        message += &format!(" {removed}: {}.", labels(&reinstated));
    }

    // Unlike the message, `signer_status` is always about the signer of the other branch, whichever
    // side is behind.
    let signer = other
        .signer
        .and_then(|signer| ledger.state().member(&signer));
    api::OtherBranch {
        branch,
        members,
        is_behind: other.is_behind,
        signer_status: signer.map(|member| member.status),
        reinstated,
        message: format!("{message} {advice}."),
    }
}

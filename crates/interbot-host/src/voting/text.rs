//! Sentences about proposals, decisions and recoveries.
//!
//! Names and reasons come from other bots. They are always quoted and escaped, so that they cannot
//! pass for a part of the sentence.

use interbot::membership::{
    Change, CheckpointPreview, Choice, Decision, JoinRequest, MemberRole, MemberStatus,
    MembershipEvent, MembershipState, ProposalOutcome, StatusCause, Tally,
};
use interbot::{BotId, Node, UnixMillis};

use super::proposal::OpenProposal;
use super::rules::{rule_changes, rule_values};
use crate::{Hint, format_time};

/// The number of characters of a bot id that are shown. They encode 80 bits, so a key with the same
/// prefix cannot be found by trial.
const SHOWN_ID_LEN: usize = "bot1".len() + 16;

/// Returns the start of a bot's id, followed by its name if the ledger has one.
#[must_use]
pub fn label(state: &MembershipState, key: &BotId) -> String {
    let id = &key.to_string()[..SHOWN_ID_LEN];
    match state.member(key).filter(|member| !member.name.is_empty()) {
        Some(member) => format!("{id} ({:?})", member.name),
        None => id.into(),
    }
}

fn labels(state: &MembershipState, keys: &[BotId]) -> String {
    if keys.is_empty() {
        return "none".into();
    }
    keys.iter()
        .map(|key| label(state, key))
        .collect::<Vec<_>>()
        .join(", ")
}

const fn role_name(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Learner => "learner",
        MemberRole::Voter => "voter",
    }
}

/// Describes what `change` would do to `state`, as a phrase such as `admit bot1… as a voter`.
#[must_use]
pub fn describe_change(state: &MembershipState, change: &Change) -> String {
    match change {
        Change::SetRole { key, role, name } if state.member(key).is_none() => {
            let name = if name.is_empty() {
                String::new()
            } else {
                format!(" ({name:?})")
            };
            format!(
                "admit {}{name} as a {}",
                label(state, key),
                role_name(*role)
            )
        }
        Change::Amend(rules) => {
            format!(
                "amend the rules: {}",
                rule_changes(state.rules(), rules).join(", ")
            )
        }
        _ => describe_result(state, change),
    }
}

/// Describes `change` in a way that stays true after it has taken effect.
fn describe_result(state: &MembershipState, change: &Change) -> String {
    match change {
        Change::SetRole { key, role, name } => {
            let is_known = state.member(key).is_some_and(|member| member.name == *name);
            let name = if name.is_empty() || is_known {
                String::new()
            } else {
                format!(" named {name:?}")
            };
            format!("make {} a {}{name}", label(state, key), role_name(*role))
        }
        Change::Remove {
            key,
            cutoff: UnixMillis(0),
        } => {
            format!("remove {} and void all its data", label(state, key))
        }
        Change::Remove { key, cutoff } => format!(
            "remove {} and void its data after {}",
            label(state, key),
            format_time(*cutoff)
        ),
        Change::Amend(rules) => {
            let values = rule_values(rules).map(|(name, value)| format!("{name}={value}"));
            format!("set the rules to {}", values.join(" "))
        }
        other => format!("{other:?}"),
    }
}

/// Formats a tally as `4 yes, 1 no`.
#[must_use]
pub fn describe_tally(tally: Tally) -> String {
    format!("{} yes, {} no", tally.yes, tally.no)
}

/// States the subject and outcome of a closed proposal in one sentence.
#[must_use]
pub fn describe_decision(state: &MembershipState, decision: &Decision) -> String {
    let outcome = match decision.outcome {
        ProposalOutcome::Passed => "passed",
        ProposalOutcome::Inapplicable => {
            "passed but had no effect, because the community would have become too small or too large"
        }
        ProposalOutcome::Rejected => "was rejected",
        ProposalOutcome::Withdrawn => "was withdrawn",
        ProposalOutcome::Superseded => "was superseded by another decision",
        ProposalOutcome::Cancelled => "was cancelled by a recovery",
        _ => "was closed",
    };
    format!(
        "Proposal {} to {} {outcome} ({} of {} voters).",
        decision.proposal.id.number,
        describe_result(state, &decision.proposal.change),
        describe_tally(decision.tally),
        decision.tally.thresholds.voters
    )
}

/// Lists the outcome, author, reason and votes of a closed proposal, one line each.
#[must_use]
pub fn explain(state: &MembershipState, decision: &Decision) -> Vec<String> {
    let proposal = &decision.proposal;
    let voters = |choice| {
        let votes = proposal
            .votes
            .iter()
            .filter(|(_, vote)| vote.choice == choice);
        labels(state, &votes.map(|(key, _)| *key).collect::<Vec<_>>())
    };
    vec![
        describe_decision(state, decision),
        format!(
            "Proposed by {}: {:?}",
            label(state, &proposal.author),
            proposal.reason
        ),
        format!("Yes: {}", voters(Choice::Yes)),
        format!("No: {}", voters(Choice::No)),
    ]
}

/// Describes a forwarded join request, and the command that proposes it.
#[must_use]
pub fn describe_request(state: &MembershipState, request: &JoinRequest) -> String {
    let reason = if request.reason.is_empty() {
        String::new()
    } else {
        format!(": {:?}", request.reason)
    };
    format!(
        "{} has no vote, and asks the voters to {}{reason}. To agree, type `propose admit {}`.",
        label(state, &request.sponsor),
        describe_change(state, &request.change()),
        request.applicant
    )
}

/// Lists what following a checkpoint would change in `state`, and the command that confirms it.
#[must_use]
pub fn describe_preview(state: &MembershipState, preview: &CheckpointPreview) -> Vec<String> {
    let mut lines = vec![format!(
        "These voters would control the community: {}.",
        labels(state, &preview.voters)
    )];
    for (effect, keys) in [
        ("lose their vote", &preview.demoted),
        ("no longer be members", &preview.removed),
        (
            "be members again, although they were removed",
            &preview.reinstated,
        ),
        ("be new members", &preview.admitted),
    ] {
        if !keys.is_empty() {
            lines.push(format!(
                "These bots would {effect}: {}.",
                labels(state, keys)
            ));
        }
    }
    for (key, cutoff) in &preview.cutoffs {
        let key = label(state, key);
        lines.push(match cutoff.0 {
            0 => format!("All data of {key} would be void."),
            u64::MAX => format!("All data of {key} would be valid."),
            _ => format!(
                "The data of {key} after {} would be void.",
                format_time(*cutoff)
            ),
        });
    }
    if let Some(rules) = &preview.rules {
        let changes = rule_changes(state.rules(), rules).join(", ");
        lines.push(format!("The rules would change: {changes}."));
    }
    if preview.dropped_blocks > 0 {
        lines.push(format!(
            "The last {} blocks of this bot's membership history would be discarded.",
            preview.dropped_blocks
        ));
    }
    lines.push(format!(
        "Nothing has changed yet. If you trust these voters, type `confirm {}`.",
        preview.checkpoint
    ));
    lines
}

/// Describes `event` for the owner of `node`, one line per paragraph. Returns `None` for routine
/// events, such as a single vote or block.
#[must_use]
pub fn describe_event(node: &Node, event: &MembershipEvent) -> Option<String> {
    if let MembershipEvent::JoinProgress(progress) = event {
        return Some(progress.to_string());
    }
    let state = node.ledger()?.state();
    Some(match event {
        MembershipEvent::Proposed(proposal) => OpenProposal::find(node, proposal.id)?.prompt(),
        MembershipEvent::Reminder(proposal) => {
            format!(
                "You have not voted yet. {}",
                OpenProposal::find(node, proposal.id)?.prompt()
            )
        }
        MembershipEvent::Decided(decision) => describe_decision(state, decision),
        MembershipEvent::MemberChanged {
            member,
            status,
            cause,
        } => describe_status(node, state, member, *status, *cause),
        MembershipEvent::SubmissionFailed { error, .. } => {
            format!(
                "A proposal, vote or other request of this bot was dropped: {}.",
                error.with_hint()
            )
        }
        MembershipEvent::JoinRequested(request) => describe_request(state, request),
        MembershipEvent::Misbehaviour(evidence) if !evidence.is_equivocation() => format!(
            "The membership history has forked at height {}, and {} is among the signers of both \
             sides. It may have been misled. Agree with the other owners on a recovery.",
            evidence.height(),
            label(state, &evidence.voter())
        ),
        MembershipEvent::Misbehaviour(evidence) => format!(
            "{} has signed two conflicting blocks at height {}. Its key may be stolen, run on two \
             computers, or have been restored from a backup. Ask its owner.",
            label(state, &evidence.voter()),
            evidence.height()
        ),
        MembershipEvent::CheckpointFetched(preview) => describe_preview(state, preview).join("\n"),
        MembershipEvent::CheckpointUnavailable(checkpoint) => format!(
            "No reachable bot has that checkpoint. Name one that does: `follow {checkpoint} \
             ID@HOST:PORT`."
        ),
        MembershipEvent::CheckpointAdopted(checkpoint) => {
            format!("This bot follows the membership history with the checkpoint {checkpoint}.")
        }
        _ => return None,
    })
}

fn describe_status(
    node: &Node,
    state: &MembershipState,
    member: &BotId,
    status: Option<MemberStatus>,
    cause: StatusCause,
) -> String {
    let is_local = *member == node.id();
    let subject = if is_local {
        "This bot".into()
    } else {
        label(state, member)
    };
    let predicate = match (status, cause) {
        (Some(MemberStatus::Learner), _) => "is a member without a vote.".into(),
        (Some(MemberStatus::Candidate), _) => "is a member, and can vote once it is online.".into(),
        (Some(MemberStatus::Validator), _) => "is a voter.".into(),
        (Some(MemberStatus::Suspended), _) => {
            "was unreachable for a whole voting period, and is suspended until it returns.".into()
        }
        (None, StatusCause::OwnRequest) => "has left the community.".into(),
        (None, StatusCause::FailureToVote) => "was removed, because it ignored a proposal.".into(),
        (None, StatusCause::Decision(number)) => {
            let details = node
                .ledger()
                .and_then(|ledger| ledger.decision(number))
                .map(|decision| {
                    let Decision {
                        proposal, tally, ..
                    } = decision;
                    let author = label(state, &proposal.author);
                    format!(
                        " of {author}: {:?} ({})",
                        proposal.reason,
                        describe_tally(*tally)
                    )
                });
            format!(
                "was removed by proposal {number}{}.",
                details.unwrap_or_default()
            )
        }
        (None, _) => "is no longer a member.".into(),
    };
    let advice = if is_local && status.is_none() {
        " To return, ask a member for an invitation."
    } else {
        ""
    };
    format!("{subject} {predicate}{advice}")
}

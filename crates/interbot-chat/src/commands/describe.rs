//! Sentences about errors, factoids, bans and proposals.
//!
//! Names and reasons come from other bots. They are quoted and escaped, so that they cannot pass
//! for a part of the sentence.

use std::time::Duration;

use interbot::UnixMillis;
use interbot::api::{
    Choice, Error, JoinProgress, JoinRequest, MemberRole, MemberStatus, NamedBot, Proposal,
    ProposalOutcome,
};

use crate::bans::Ban;
use crate::facts::RevertReport;
use crate::text;

/// The maximum total length of the keys that the report of a revert names. With the sentences
/// around them, they fit into an answer in a channel.
const MAX_REVERT_KEYS_LEN: usize = 900;
/// The length at which a key in that report is cut.
const MAX_REVERT_KEY_LEN: usize = 80;

/// Turns the message and the hint into sentences.
pub(crate) fn error(error: &Error) -> String {
    let sentence = |text: &String| {
        let mut chars = text.trim_end_matches('.').chars();
        let first: String = chars
            .next()
            .into_iter()
            .flat_map(char::to_uppercase)
            .collect();
        format!("{first}{}.", chars.as_str())
    };
    [&error.message]
        .into_iter()
        .chain(&error.hint)
        .map(sentence)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Names need not be unique, so the id is always shown.
pub(crate) fn bot(bot: &NamedBot) -> String {
    match bot.name.as_str() {
        "" => bot.id.short(),
        name => format!("{name:?} ({})", bot.id.short()),
    }
}

/// Describes the revert of the changes of `user`, and names the keys that it has not restored.
pub(crate) fn revert(user: &str, report: &RevertReport) -> String {
    let count = text::count(report.restored.len() + report.forgotten.len(), "factoid");
    let mut sentences = vec![format!("Reverted {count} that {user} had changed.")];

    let mut lists = vec![
        ("Forgotten, as no earlier text was found", &report.forgotten),
        ("Skipped, as locked", &report.locked),
        (
            "Skipped, as changed by another user since",
            &report.superseded,
        ),
        (
            "Still forgotten, as no earlier text was found",
            &report.still_forgotten,
        ),
    ];
    lists.retain(|(_, keys)| !keys.is_empty());

    // The vandal has chosen the keys, so each list gets only its share of the answer.
    for (label, keys) in &lists {
        let names = keys
            .iter()
            .map(|key| format!("`{}`", text::excerpt(&key.to_string(), MAX_REVERT_KEY_LEN)));
        let mut len = 0;
        let fitting = names.clone().take_while(|name| {
            len += name.len() + ", ".len();
            len <= MAX_REVERT_KEYS_LEN / lists.len()
        });
        sentences.push(format!(
            "{label}: {}.",
            text::list(names, fitting.count(), ", ")
        ));
    }
    sentences.join(" ")
}

/// Returns `permanent`, or the remaining time such as `30d`.
pub(crate) fn term(expires_at: Option<UnixMillis>, now: UnixMillis) -> String {
    expires_at.map_or("permanent".into(), |end| {
        text::duration(Duration::from_millis(end.0.saturating_sub(now.0)))
    })
}

pub(crate) fn endorsements(ban: &Ban) -> String {
    let items = ban.endorsements.iter().map(|endorsement| {
        let by = if endorsement.by.is_empty() {
            String::new()
        } else {
            format!("{}: ", endorsement.by)
        };
        let vote = if endorsement.is_voter {
            ""
        } else {
            ", no vote"
        };
        format!("{} ({by}{:?}{vote})", endorsement.bot, endorsement.reason)
    });
    text::list(items, 3, ", ")
}

pub(crate) fn ban(ban: &Ban, now: UnixMillis) -> String {
    let state = match ban.endorsements_needed {
        0 => format!("is active ({})", term(ban.expires_at, now)),
        needed => format!("needs {}", text::count(needed as usize, "more voter")),
    };
    let objection = ban
        .objection
        .map(|objection| format!(" This bot does not set it: {objection}."));
    format!(
        "The ban of {} {state}.{} Endorsed by {}.",
        ban.subject(),
        objection.unwrap_or_default(),
        endorsements(ban)
    )
}

/// Describes an open or closed proposal to the owner of a bot with this `status`. The status only
/// decides whether the text says how to vote, which it does not for `None`.
pub(crate) fn proposal(proposal: &Proposal, status: Option<MemberStatus>) -> String {
    let Proposal {
        number,
        summary,
        thresholds,
        ..
    } = proposal;
    let tally = format!(
        "{} yes, {} no of {}",
        proposal.yes.len(),
        proposal.no.len(),
        text::count(thresholds.voters, "voter")
    );

    if let Some(outcome) = proposal.outcome {
        let outcome = match outcome {
            ProposalOutcome::Passed => "passed",
            ProposalOutcome::Inapplicable => "passed, but could not take effect",
            ProposalOutcome::Rejected => "was rejected",
            ProposalOutcome::Withdrawn => "was withdrawn",
            ProposalOutcome::Superseded => "was superseded",
            ProposalOutcome::Cancelled => "was cancelled by a recovery",
            _ => "was closed",
        };
        let explanation = proposal.explanation.as_ref();
        let explanation = explanation.map_or_default(|text| format!(" {text}"));
        return format!("Proposal {number} {outcome} ({tally}): {summary}.{explanation}");
    }

    let advice = match proposal.own_vote {
        Some(Choice::Yes) => " This bot voted yes.".into(),
        Some(Choice::No) => " This bot voted no.".into(),
        None if status.is_some_and(MemberStatus::is_voter) => {
            format!(" To vote, send `vote {number} yes` or `vote {number} no`.")
        }
        None => String::new(),
    };
    let remaining = text::duration(Duration::from_millis(
        proposal.remaining_ms.unwrap_or_default(),
    ));

    // A new proposal has no votes, since even its author's follows in a later block of the
    // membership ledger (M-49). An empty tally is therefore left out.
    let progress = if proposal.yes.is_empty() && proposal.no.is_empty() {
        format!("Voting ends in {remaining}")
    } else {
        format!("So far {tally}, {remaining} left")
    };

    let warnings: String = proposal
        .warnings
        .iter()
        .flat_map(|warning| [" ", warning])
        .collect();
    format!(
        "Proposal {number}: {summary}. {}{warnings} {progress}.{advice}",
        origin(proposal)
    )
}

fn origin(proposal: &Proposal) -> String {
    format!(
        "Proposed by {}{}.",
        bot(&proposal.author),
        reason(&proposal.reason)
    )
}

fn reason(reason: &str) -> String {
    if reason.is_empty() {
        String::new()
    } else {
        format!(": {reason:?}")
    }
}

/// Describes a proposal with its author and the names of its voters.
pub(crate) fn votes(proposal: &Proposal) -> String {
    let names = |voters: &[NamedBot]| {
        if voters.is_empty() {
            "none".into()
        } else {
            text::list(voters.iter().map(bot), 10, ", ")
        }
    };
    let origin = if proposal.outcome.is_some() {
        origin(proposal)
    } else {
        String::new()
    };
    format!(
        "{} {origin}\nYes: {}. No: {}.",
        self::proposal(proposal, None),
        names(&proposal.yes),
        names(&proposal.no)
    )
}

pub(crate) fn join_request(request: &JoinRequest) -> String {
    let role = request.role.name();
    let caveat = match request.role {
        MemberRole::Voter => " That makes it a learner, unless you add role=voter.",
        _ => "",
    };
    format!(
        "{} has invited {} as a {role}{}. To put that to the vote, send \
         `propose admit {}`.{caveat}",
        bot(&request.sponsor),
        bot(&request.applicant),
        reason(&text::excerpt(&request.reason, 80)),
        request.applicant.id
    )
}

pub(crate) fn join_progress(progress: &JoinProgress) -> String {
    let advice = match progress.preview {
        Some(_) => " In a shell, `interbot status` shows what to confirm.",
        None => "",
    };
    format!("{}{advice}", progress.message)
}

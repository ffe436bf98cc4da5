//! The JSON fields of membership events and queries, shared by both interfaces of a running bot.

use interbot::membership::{
    Change, CheckpointPreview, Choice, Decision, JoinRequest, Ledger, MemberRole, MemberStatus,
    MembershipState, StatusCause, Tally,
};
use interbot::{BotId, JoinState, MembershipEvent, Node};
use interbot_host::format_duration;
use interbot_host::voting::{self, OpenProposal, Receipt};
use serde_json::{Value, json};

use crate::run::{Fields, name};
use crate::words;

/// Returns the name and fields of `event`, or `None` if this version does not know the event.
pub(crate) fn membership(node: &Node, event: &MembershipEvent) -> Option<(&'static str, Fields)> {
    if let MembershipEvent::JoinProgress(state) = event {
        return Some(("joining", joining(*state)));
    }
    let state = node.ledger()?.state();
    let mut event_name = event.name();
    let mut fields = match event {
        MembershipEvent::Proposed(proposal) | MembershipEvent::Reminder(proposal) => {
            return Some((
                event_name,
                open_proposal(node, &OpenProposal::find(node, proposal.id)?),
            ));
        }
        MembershipEvent::Voted {
            proposal,
            voter,
            choice,
        } => vec![
            ("proposal", json!(proposal.number)),
            ("voter", name(*voter)),
            ("choice", json!(choice_name(*choice))),
        ],
        MembershipEvent::Decided(decided) => decision(decided),
        MembershipEvent::MemberChanged {
            member,
            status,
            cause,
        } => {
            let mut fields = who(member);
            match status {
                Some(status) => fields.push(("status", json!(status.name()))),
                None => event_name = "removed",
            }
            fields.push(("cause", json!(cause_name(*cause))));
            if let StatusCause::Decision(number) = cause {
                fields.push(("proposal", json!(number)));
            }
            fields
        }
        MembershipEvent::Committed(checkpoint) => vec![("height", json!(checkpoint.height))],
        MembershipEvent::SubmissionCommitted {
            submission,
            proposal,
        } => vec![
            ("submission", json!(submission.0)),
            ("proposal", json!(proposal.map(|id| id.number))),
        ],
        MembershipEvent::SubmissionFailed { submission, .. } => {
            vec![("submission", json!(submission.0))]
        }
        MembershipEvent::JoinRequested(request) => {
            return Some((event_name, join_request(state, request)));
        }
        MembershipEvent::Misbehaviour(evidence) => {
            let mut fields = who(&evidence.voter());
            fields.push(("height", json!(evidence.height())));
            fields
        }
        MembershipEvent::CheckpointFetched(fetched) => preview(fetched),
        MembershipEvent::CheckpointUnavailable(checkpoint)
        | MembershipEvent::CheckpointAdopted(checkpoint) => {
            vec![("checkpoint", json!(checkpoint.to_string()))]
        }
        _ => return None,
    };
    fields.extend(voting::describe_event(node, event).map(|text| ("says", sentences(&text))));
    Some((event_name, fields))
}

/// Returns the fields of the confirmation of an owner's command.
pub(crate) fn receipt(receipt: &Receipt) -> Fields {
    let mut fields = receipt.preview.as_ref().map(preview).unwrap_or_default();
    fields.extend(receipt.proposal.map(|id| ("proposal", json!(id.number))));
    fields.extend(receipt.pending.map(|id| ("submission", json!(id.0))));
    fields.push(("says", sentences(&receipt.text)));
    fields
}

fn sentences(text: &str) -> Value {
    json!(text.replace('\n', " "))
}

fn preview(preview: &CheckpointPreview) -> Fields {
    vec![
        ("checkpoint", json!(preview.checkpoint.to_string())),
        ("voters", names(&preview.voters)),
        ("demoted", names(&preview.demoted)),
        ("removed", names(&preview.removed)),
        ("reinstated", names(&preview.reinstated)),
        ("admitted", names(&preview.admitted)),
        ("dropped_blocks", json!(preview.dropped_blocks)),
    ]
}

/// Returns the fields of this bot's own application for membership.
pub(crate) fn joining(state: JoinState) -> Fields {
    let mut fields: Fields = vec![("state", json!(state.name()))];
    if let JoinState::Voting { number } = state {
        fields.push(("proposal", json!(number)));
    }
    fields.push(("says", json!(state.to_string())));
    fields
}

/// Returns the fields of a join request that a learner has forwarded.
pub(crate) fn join_request(state: &MembershipState, request: &JoinRequest) -> Fields {
    let mut fields = change(&request.change());
    fields.extend([
        ("sponsor", name(request.sponsor)),
        ("reason", text(request.reason.as_bytes())),
        ("says", json!(voting::describe_request(state, request))),
    ]);
    fields
}

/// Returns the fields of an open proposal.
pub(crate) fn open_proposal(node: &Node, open: &OpenProposal) -> Fields {
    let proposal = &open.proposal;
    let mut fields: Fields = vec![
        ("proposal", json!(proposal.id.number)),
        ("proposal_id", json!(proposal.id.to_string())),
    ];
    fields.extend(change(&proposal.change));
    if let (Change::Amend(rules), Some(ledger)) = (&proposal.change, node.ledger()) {
        fields.push((
            "changes",
            json!(voting::rule_changes(ledger.state().rules(), rules)),
        ));
    }
    fields.extend([
        ("author", name(proposal.author)),
        ("reason", text(proposal.reason.as_bytes())),
        ("votes", tally(open.tally)),
        (
            "ends",
            json!(format!("in {}", format_duration(open.time_left))),
        ),
    ]);
    if open.can_vote {
        fields.push(("your_vote", json!(open.own_vote.map(choice_name))));
    }
    fields.push(("says", json!(open.prompt())));
    fields
}

/// Returns the fields of a closed proposal.
pub(crate) fn decision(decision: &Decision) -> Fields {
    let proposal = &decision.proposal;
    let mut fields: Fields = vec![
        ("proposal", json!(proposal.id.number)),
        ("outcome", json!(decision.outcome.name())),
    ];
    fields.extend(change(&proposal.change));
    fields.extend([
        ("author", name(proposal.author)),
        ("reason", text(proposal.reason.as_bytes())),
        ("votes", tally(decision.tally)),
        ("height", json!(decision.height)),
    ]);
    fields
}

fn change(change: &Change) -> Fields {
    let action = match change {
        Change::SetRole {
            role: MemberRole::Voter,
            ..
        } => "make a voter",
        Change::SetRole {
            role: MemberRole::Learner,
            ..
        } => "make a learner",
        Change::Remove { .. } => "remove a member",
        Change::Amend(_) => "amend the rules",
        _ => "unknown",
    };
    let mut fields: Fields = vec![("action", json!(action))];
    fields.extend(change.subject().iter().flat_map(who));
    match change {
        Change::SetRole { name, .. } => fields.push(("name", text(name.as_bytes()))),
        Change::Remove { cutoff, .. } => fields.push(("cutoff", json!(words::utc(*cutoff)))),
        _ => {}
    }
    fields
}

/// Returns the fields that identify a bot: its id, and the start of the id for reading aloud.
pub(crate) fn who(id: &BotId) -> Fields {
    vec![
        ("who", name(*id)),
        ("fingerprint", json!(words::fingerprint(id))),
    ]
}

/// Returns the height and checkpoint of the latest block. They are equal on bots that agree.
pub(crate) fn tip(ledger: &Ledger) -> Fields {
    vec![
        ("height", json!(ledger.tip().height)),
        ("checkpoint", json!(ledger.tip().to_string())),
    ]
}

/// Returns the status of a member, or `None` if `key` is not one or the member list is fixed.
pub(crate) fn member_status(node: &Node, key: &BotId) -> Option<MemberStatus> {
    Some(node.ledger()?.state().member(key)?.status)
}

fn tally(tally: Tally) -> Value {
    json!(voting::describe_tally(tally))
}

const fn choice_name(choice: Choice) -> &'static str {
    match choice {
        Choice::Yes => "yes",
        Choice::No => "no",
    }
}

const fn cause_name(cause: StatusCause) -> &'static str {
    match cause {
        StatusCause::Decision(_) => "decision",
        StatusCause::OwnRequest => "own request",
        StatusCause::Absence => "absence",
        StatusCause::FailureToVote => "failure to vote",
        StatusCause::Recovery => "recovery",
        _ => "unknown",
    }
}

/// Returns a JSON array of bot ids.
pub(crate) fn names(ids: &[BotId]) -> Value {
    ids.iter().map(|id| name(*id)).collect()
}

/// Returns another bot's text with invisible characters escaped, so that it is safe to display.
pub(crate) fn text(bytes: &[u8]) -> Value {
    json!(words::visible(&String::from_utf8_lossy(bytes)))
}

//! One-line descriptions of events.

use interbot::api::{Event, JoinProgress, MemberRole, Proposal};

use super::{bot_options, complete_commands, count, escape, label, token, value_text};

/// Describes `event` in one line that is safe to display. Returns `None` for an event that is of no
/// interest to people.
pub(crate) fn describe_event(event: &Event) -> Option<String> {
    let text = match event {
        // Shared data.
        Event::Changed(change) => match &change.entry {
            Some(entry) => {
                format!(
                    "{}: {} = {}",
                    label(&change.author),
                    change.key,
                    value_text(&entry.value)
                )
            }
            None => format!("{}: {} has no value", label(&change.author), change.key),
        },
        Event::CounterChanged(change) if change.is_deleted => {
            format!("{}: {} has no value", label(&change.author), change.key)
        }
        Event::CounterChanged(change) => {
            format!(
                "{}: {} = {}",
                label(&change.author),
                change.key,
                change.total
            )
        }

        // Messages and commands.
        Event::Post(post) => {
            format!(
                "{} on {}: {}",
                label(&post.from),
                post.topic,
                value_text(&post.body)
            )
        }
        // These posts will never be delivered, and their topics are not known.
        Event::PostGap {
            from,
            count: missed,
        } => {
            format!(
                "Missed {} of {}.",
                count(*missed, "post", "posts"),
                label(from)
            )
        }
        Event::Message(message) => {
            format!("{}: {}", label(&message.from), value_text(&message.body))
        }
        Event::Invocation(call) => {
            format!(
                "{} called {} with {}",
                label(&call.caller),
                call.command,
                call.arguments
            )
        }
        Event::CallResult {
            from,
            error: Some(error),
            ..
        } => format!("{} failed: {error}", label(from)),
        Event::CallResult { from, result, .. } => {
            format!("{}: {}", label(from), value_text(result))
        }

        // Voting and membership.
        Event::Proposed { proposal } => describe_open(proposal),
        Event::Reminder { proposal } => {
            format!("You have not voted yet. {}", describe_open(proposal))
        }
        Event::Voted {
            proposal,
            voter,
            choice,
        } => {
            format!(
                "{} voted {} on proposal {proposal}.",
                label(voter),
                token(choice)
            )
        }
        Event::Decided { proposal } => format!(
            "Proposal {} {} ({} yes, {} no): {}.{}",
            proposal.number,
            token(&proposal.outcome),
            proposal.yes.len(),
            proposal.no.len(),
            proposal.summary,
            (proposal.explanation.as_ref()).map_or_default(|text| format!(" {text}"))
        ),
        Event::MemberAdded { member } => format!("{} is now a member.", label(member)),
        Event::MemberRemoved { message, .. } | Event::MemberChanged { message, .. } => {
            message.clone()
        }
        Event::PresenceChanged { member, presence } => {
            format!("{} is {}.", label(member), token(presence))
        }
        // A submission is a request of this bot to the ledger. Only its failure is described.
        Event::SubmissionEnded {
            error: Some(error), ..
        } => {
            format!("A proposal, vote or departure of this bot was dropped: {error}.")
        }
        // The sponsor is the member that invited the applicant. It cannot propose, so a voter must.
        // The role is only the sponsor's wish, and a vote is granted only if the proposing owner
        // names that role (M-53).
        Event::JoinRequested(request) => format!(
            "{} has no vote, and asks the voters to admit {} as a {}. To agree, run \
             `interbot propose admit {}{}`.{}",
            label(&request.sponsor),
            label(&request.applicant),
            token(&request.role),
            request.applicant.id,
            bot_options(),
            match request.role {
                MemberRole::Voter => " That gives it no vote, unless you add `--role voter`.",
                _ => "",
            }
        ),
        Event::JoinProgress(progress) => describe_progress(progress),
        Event::CheckpointAdopted { checkpoint } => {
            format!("This bot now follows the checkpoint {checkpoint}.")
        }

        // Links and synchronisation. A link that is replaced or no longer needed is routine.
        Event::LinkUp { peer } => format!("Linked with {}.", label(peer)),
        Event::LinkDown { reason, .. } if reason == "replaced" || reason == "not_needed" => {
            return None;
        }
        Event::LinkDown { peer, message, .. } => format!("No link with {}: {message}", label(peer)),
        Event::SyncProgress { done, expected } => {
            format!("Downloaded {done} of about {expected} entries.")
        }
        Event::Merged { added, replaced } => {
            format!("Caught up on shared data: {added} new, {replaced} changed.")
        }

        Event::Warning(warning) => format!("Warning: {}", complete_commands(&warning.message)),
        Event::Lagged { count: dropped } => {
            format!("Skipped {} to keep up.", count(*dropped, "event", "events"))
        }
        _ => return None,
    };
    // Names, keys, values and reasons come from other members, so the whole line is escaped.
    Some(escape(&text))
}

/// Describes the state of this bot's application, and what to do if it waits for the owner.
pub(super) fn describe_progress(progress: &JoinProgress) -> String {
    let text = match &progress.preview {
        Some(preview) => format!(
            "{} {} If you trust these voters, run `interbot confirm {}`.",
            progress.message,
            preview.summary.join(" "),
            preview.checkpoint
        ),
        None => progress.message.clone(),
    };
    complete_commands(&text)
}

fn describe_open(proposal: &Proposal) -> String {
    let Proposal {
        number,
        summary,
        reason,
        ..
    } = proposal;
    let reason = if reason.is_empty() {
        String::new()
    } else {
        format!(" ({reason:?})")
    };
    let warnings: String = proposal
        .warnings
        .iter()
        .flat_map(|warning| [" ", warning])
        .collect();
    format!(
        "Proposal {number} by {}: {summary}{reason}.{warnings}",
        label(&proposal.author)
    )
}

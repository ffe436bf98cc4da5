//! What proposals would do or have done, and how the status of a member has changed.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::{TWO_VOTERS, format_time, label, named, rule_changes};
use crate::api::{
    self, Choice, MemberRole, MemberStatus, NamedBot, ProposalOutcome, ProposalSubject, Rules,
};
use crate::identity::BotId;
use crate::protocol::membership::{Change, Decision, Ledger, Proof, ProposalRecord, StatusCause};
use crate::time::UnixMillis;

fn subject(ledger: &Ledger, change: &Change) -> ProposalSubject {
    match change {
        Change::SetRole { key, role, name } => {
            let mut bot = named(ledger, *key);
            if !name.is_empty() {
                bot.name.clone_from(name);
            }
            ProposalSubject::SetRole {
                bot,
                role: *role,
                cutoff_at: None,
            }
        }
        Change::Restrict { key, cutoff } => ProposalSubject::SetRole {
            bot: named(ledger, *key),
            role: MemberRole::Reader,
            cutoff_at: Some(*cutoff),
        },
        Change::Remove { key, cutoff } => ProposalSubject::Remove {
            bot: named(ledger, *key),
            cutoff_at: *cutoff,
        },
        Change::Amend(rules) => ProposalSubject::Amend { rules: *rules },
    }
}

/// Returns the end of a phrase about a removal or demotion with this `cutoff`.
fn describe_cutoff(cutoff: UnixMillis) -> String {
    match cutoff.0 {
        0 => " and void all its data".into(),
        u64::MAX => " and keep all its data".into(),
        _ => format!(
            ", keeping the data that it writes until {}",
            format_time(cutoff)
        ),
    }
}

/// Writes a phrase that stays true after the change, such as `make bot1… a voter`.
impl fmt::Display for ProposalSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SetRole {
                bot,
                role,
                cutoff_at,
            } => {
                let effect = cutoff_at.map(describe_cutoff).unwrap_or_default();
                write!(f, "make {} a {}{effect}", label(bot), role.name())
            }
            Self::Remove { bot, cutoff_at } => {
                write!(f, "remove {}{}", label(bot), describe_cutoff(*cutoff_at))
            }
            Self::Amend { rules } => {
                let values = rules
                    .values()
                    .map(|(name, value)| format!("{name}={value}"));
                write!(f, "set the rules to {}", values.join(" "))
            }
        }
    }
}

/// Describes what `change` would do now, as a phrase such as `admit bot1… as a voter`.
pub(crate) fn describe_change(ledger: &Ledger, change: &Change) -> String {
    // The ledger uses one change, `SetRole`, for an admission, a rename and a new role. The present
    // state of the bot tells them apart. A subject with a cutoff is a demotion to reader, whose
    // general phrase needs no such context.
    match subject(ledger, change) {
        ProposalSubject::SetRole {
            bot,
            role,
            cutoff_at: None,
        } if ledger.state().member(&bot.id).is_none() => {
            format!("admit {} as a {}", label(&bot), role.name())
        }
        // `bot` has the proposed name, so it differs from the ledger's if the name would change.
        ProposalSubject::SetRole {
            bot,
            role,
            cutoff_at: None,
        } if bot != named(ledger, bot.id) => {
            let current = label(&named(ledger, bot.id));
            let member = ledger.state().member(&bot.id);
            if member.is_some_and(|member| member.status.role() == role) {
                format!("rename {current} to {:?}", bot.name)
            } else {
                format!("make {current} a {} named {:?}", role.name(), bot.name)
            }
        }
        ProposalSubject::Amend { rules } => describe_amendment(ledger.state().rules(), &rules),
        subject => subject.to_string(),
    }
}

/// Describes the `subject` of a closed proposal, whatever has happened to it since.
fn describe_decided(subject: &ProposalSubject, decision: &Decision) -> String {
    match (subject, &decision.renamed_from, &decision.amended_from) {
        (ProposalSubject::SetRole { bot, .. }, Some(name), _) => {
            let old = NamedBot {
                id: bot.id,
                name: name.clone(),
            };
            format!("rename {} to {:?}", label(&old), bot.name)
        }
        (ProposalSubject::Amend { rules }, _, Some(old)) => describe_amendment(old, rules),
        _ => subject.to_string(),
    }
}

fn describe_amendment(old: &Rules, new: &Rules) -> String {
    format!("amend the rules: {}", rule_changes(old, new))
}

/// Returns the sentences that the owner of the bot `local` should read before agreeing to `change`.
pub(crate) fn warnings(ledger: &Ledger, change: &Change, local: BotId) -> Vec<String> {
    let mut warnings = Vec::new();

    // A removal without a cutoff promises to keep all data, but nothing waits for it (M-49.6).
    if matches!(change, Change::Remove { key, cutoff: UnixMillis(u64::MAX) } if *key == local) {
        warnings.push(
            "This removes this bot, and can lose the data that no other member has yet. Only \
             `interbot leave` waits for that data."
                .into(),
        );
    }

    // A `SetRole` can admit or rename a bot. That bot may not be the one that its name suggests, or
    // may have been removed before (M-62).
    if let Some((key, name)) = change.naming() {
        warnings.extend(ledger.other_holder(name, &key).map(|holder| {
            format!(
                "The name {name:?} is or was that of another bot, {}. Anyone can choose any name, \
                 so check the id with its owner.",
                label(&named(ledger, holder))
            )
        }));
        warnings.extend(key_history(ledger, key));
    }

    // Side effects on other proposals, and on bots that have not been upgraded.
    let state = ledger.state();
    warnings.extend(superseded_proposals(ledger, change));
    warnings.extend(change.version_above(ledger.version()).map(|version| {
        format!(
            "Bots without protocol version {version} would be cut off until their owners upgrade \
             them, and the version cannot be lowered again."
        )
    }));

    // The remaining warnings are about a change of one bot's role. The role `None` stands for a bot
    // that is not a member.
    let (key, new_role) = match change {
        Change::SetRole { key, role, .. } => (key, Some(*role)),
        Change::Restrict { key, .. } => (key, Some(MemberRole::Reader)),
        Change::Remove { key, .. } => (key, None),
        Change::Amend(_) => return warnings,
    };

    // Only readers and former members have a cutoff, and a later one makes more entries valid. All
    // entries of a learner or voter are valid, as with the greatest cutoff. `new_cutoff` is `None`
    // only if `SetRole` makes a reader of a bot that has no cutoff. It then gets the cutoff 0
    // (M-19.3), which matters only if it is a member already, and so may have entries.
    let old_role = state.role(key);
    let old_cutoff = state.cutoff(key);
    let new_cutoff = match new_role {
        Some(MemberRole::Learner | MemberRole::Voter) => Some(UnixMillis(u64::MAX)),
        _ => change.cutoff().or(old_cutoff),
    };
    if old_cutoff.is_some() && new_cutoff > old_cutoff {
        warnings.push("Entries of this bot that are void now would become valid.".into());
    } else if new_cutoff.is_none() && old_role.is_some() {
        warnings.push("All entries of this bot would become void.".into());
    }
    // The greatest cutoff voids nothing, not even what the reader writes from now on.
    if new_role == Some(MemberRole::Reader) && new_cutoff == Some(UnixMillis(u64::MAX)) {
        warnings.push(
            "A reader without a cutoff can still write. To set one, demote it to a reader \
             afterwards."
                .into(),
        );
    }

    // With two voters, every decision needs both. Warn only if this change would bring that about.
    let seats = |role| usize::from(role == Some(MemberRole::Voter));
    let voters = state.voter_seats();
    if voters != 2 && voters + seats(new_role) - seats(old_role) == 2 {
        warnings.push(format!("This {TWO_VOTERS}."));
    }
    warnings
}

/// Describes the open proposals whose end the owner may not expect if `change` passes (M-19).
fn superseded_proposals(ledger: &Ledger, change: &Change) -> impl Iterator<Item = String> {
    let is_removal = |change: &Change| matches!(change, Change::Remove { .. });
    let is_superseded = move |open: &&ProposalRecord| match change {
        Change::Amend(_) => open.change != *change,
        // A milder change, such as a demotion, ends a removal of its subject. A rename ends nothing.
        _ => {
            is_removal(&open.change)
                && !is_removal(change)
                && !ledger.state().is_rename(change)
                && open.change.subject() == change.subject()
        }
    };
    let superseded = ledger.state().proposals().filter(is_superseded);
    superseded.map(move |open| {
        format!(
            "If this passes first, it ends proposal {}, to {}.",
            open.id.number,
            describe_change(ledger, &open.change)
        )
    })
}

/// Says what has ended a superseded proposal, or returns `None` for any other outcome.
fn explain_outcome(ledger: &Ledger, decision: &Decision) -> Option<String> {
    if decision.outcome != ProposalOutcome::Superseded {
        return None;
    }

    // The ledger does not record the cause, but it is in the same block (M-13, M-19, M-20).
    let subject = decision.proposal.change.subject();
    let cause = ledger.decisions().rev().find(|other| {
        let other_subject = other.proposal.change.subject();
        other.height == decision.height
            && matches!(
                other.outcome,
                ProposalOutcome::Passed | ProposalOutcome::Inapplicable
            )
            && other.renamed_from.is_none()
            && (other_subject.is_none() || other_subject == subject)
    });

    let Some(cause) = cause else {
        return Some("It has ended because that member has resigned, left or been removed.".into());
    };
    let number = cause.proposal.id.number;
    Some(match cause.proposal.change {
        Change::Amend(_) => format!(
            "It has ended because proposal {number} has changed the rules. It can be proposed again."
        ),
        _ => {
            format!("It has ended because proposal {number}, about the same bot, has passed first.")
        }
    })
}

/// Describes how the membership of `key` ended, or returns `None` unless it is a former member's.
fn key_history(ledger: &Ledger, key: BotId) -> Option<String> {
    let former = ledger.state().former_member(&key)?;
    let removal = ledger.decisions().rev().find(|decision| {
        decision.outcome == ProposalOutcome::Passed
            && decision.height >= former.height
            && matches!(decision.proposal.change, Change::Remove { key: other, .. } if other == key)
    });
    let end = removal.map_or("is no longer one".into(), |decision| {
        describe_removal(ledger, decision)
    });
    let bot = label(&named(ledger, key));
    Some(format!("{bot} has been a member before, and {end}."))
}

fn describe_removal(ledger: &Ledger, decision: &Decision) -> String {
    let Decision {
        proposal, tally, ..
    } = decision;
    let reason = match proposal.reason.as_str() {
        "" => String::new(),
        reason => format!(": {reason:?}"),
    };
    format!(
        "was removed by proposal {} of {}{reason} ({} yes, {} no)",
        proposal.id.number,
        label(&named(ledger, proposal.author)),
        tally.yes,
        tally.no
    )
}

/// Describes a proposal. `decision` is `None` if it is open.
///
/// `own_vote`, `remaining_ms` and `warnings` differ from bot to bot, and are left for the caller to
/// fill in.
pub(crate) fn describe_proposal(
    ledger: &Ledger,
    proposal: &ProposalRecord,
    decision: Option<&Decision>,
) -> api::Proposal {
    let state = ledger.state();
    let change = subject(ledger, &proposal.change);

    // Only the votes of current voters count (M-18). An open proposal also keeps the votes of
    // former voters, which are filtered out here. A decision has only those that counted.
    let voters = |choice| {
        (proposal.votes.iter())
            .filter(|(key, vote)| {
                vote.choice == choice && (decision.is_some() || state.is_voter(key))
            })
            .map(|(key, _)| named(ledger, *key))
            .collect()
    };

    api::Proposal {
        number: proposal.id.number,
        id: proposal.id,
        author: named(ledger, proposal.author),
        // The effect on the present ledger is meaningful only while the proposal is open.
        summary: match decision {
            None => describe_change(ledger, &proposal.change),
            Some(decision) => describe_decided(&change, decision),
        },
        warnings: Vec::new(),
        change,
        reason: proposal.reason.clone(),
        yes: voters(Choice::Yes),
        no: voters(Choice::No),
        own_vote: None,
        thresholds: decision.map_or(state.thresholds(), |decision| decision.tally.thresholds),
        remaining_ms: None,
        outcome: decision.map(|decision| decision.outcome),
        explanation: decision.and_then(|decision| explain_outcome(ledger, decision)),
        height: decision.map_or(proposal.height, |decision| decision.height),
    }
}

impl Proof {
    /// Returns the decided proposal, with the names of its author, subject and voters.
    #[must_use]
    pub fn proposal(&self) -> api::Proposal {
        let decision = self.decision();
        describe_proposal(self.ledger(), &decision.proposal, Some(decision))
    }
}

/// The new status of a member, and its cause.
pub(crate) struct StatusChange<'a> {
    /// `None` for this bot.
    pub(crate) member: Option<&'a NamedBot>,
    /// `None` after a removal.
    pub(crate) status: Option<MemberStatus>,
    pub(crate) cause: StatusCause,
    pub(crate) ledger: &'a Ledger,
}

impl fmt::Display for StatusChange<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let predicate = match (self.status, self.cause) {
            (Some(MemberStatus::Reader), _) => "is a reader, and cannot write",
            (Some(MemberStatus::Learner), _) => "is a member without a vote",
            (Some(MemberStatus::Candidate), _) => "is a member, and can vote once it is online",
            (Some(MemberStatus::Voter), _) => "is a voter",
            (None, StatusCause::OwnRequest) => "has left the community",
            (None, StatusCause::FailureToVote) => "was removed, because it ignored a proposal",
            (None, StatusCause::Decision(number)) => &self.removal(number),
            (None, _) => "is no longer a member",
        };
        match (self.member, self.status) {
            (Some(member), _) => write!(f, "{} {predicate}.", label(member)),
            (None, Some(_)) => write!(f, "This bot {predicate}."),
            (None, None) => write!(
                f,
                "This bot {predicate}. To return, ask a member for an invitation."
            ),
        }
    }
}

impl StatusChange<'_> {
    fn removal(&self, number: u64) -> String {
        match self.ledger.decision(number) {
            Some(decision) => describe_removal(self.ledger, decision),
            None => format!("was removed by proposal {number}"),
        }
    }
}

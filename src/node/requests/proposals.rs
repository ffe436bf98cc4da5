//! Descriptions of proposals, with the names that the ledger knows.

use alloc::format;
use alloc::string::String;

use super::millis;
use super::text::{format_time, label, rule_changes};
use crate::api::{self, Choice, MemberRole, NamedBot, ProposalOutcome, ProposalSubject};
use crate::identity::BotId;
use crate::node::Node;
use crate::protocol::membership::{Change, Decision, Ledger, Proof, Proposal};

/// Returns the name under which `key` is a member, or was one last.
pub(super) fn name_in_ledger<'a>(ledger: &'a Ledger, key: &BotId) -> Option<&'a str> {
    if let Some(member) = ledger.state().member(key) {
        return Some(&member.name);
    }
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

const fn role_name(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Learner => "learner",
        MemberRole::Voter => "voter",
    }
}

impl Ledger {
    fn named(&self, id: BotId) -> NamedBot {
        NamedBot {
            id,
            name: name_in_ledger(self, &id).unwrap_or_default().into(),
        }
    }

    /// Describes a proposal without what is specific to one bot. `decision` is `None` if the
    /// proposal is open.
    fn describe_proposal(&self, proposal: &Proposal, decision: Option<&Decision>) -> api::Proposal {
        let state = self.state();
        // M-18: only the votes of current voters count. A decision lists just those.
        let voters = |choice| {
            let votes = proposal.votes.iter();
            votes
                .filter(|(key, vote)| {
                    vote.choice == choice && (decision.is_some() || state.is_voter(key))
                })
                .map(|(key, _)| self.named(*key))
                .collect()
        };
        api::Proposal {
            number: proposal.id.number,
            id: proposal.id,
            author: self.named(proposal.author),
            change: self.proposal_subject(&proposal.change),
            reason: proposal.reason.clone(),
            yes: voters(Choice::Yes),
            no: voters(Choice::No),
            own_vote: None,
            thresholds: decision.map_or(state.thresholds(), |decision| decision.tally.thresholds),
            remaining_ms: None,
            outcome: decision.map(|decision| decision.outcome),
            height: decision.map_or(proposal.height, |decision| decision.height),
            summary: match decision {
                None => self.describe_change(&proposal.change),
                Some(_) => self.describe_past_change(&proposal.change),
            },
        }
    }

    fn proposal_subject(&self, change: &Change) -> ProposalSubject {
        match change {
            Change::SetRole { key, role, name } => ProposalSubject::SetRole {
                bot: if name.is_empty() {
                    self.named(*key)
                } else {
                    NamedBot {
                        id: *key,
                        name: name.clone(),
                    }
                },
                role: *role,
            },
            Change::Remove { key, cutoff } => ProposalSubject::Remove {
                bot: self.named(*key),
                cutoff_at: *cutoff,
            },
            Change::Amend(rules) => ProposalSubject::Amend { rules: *rules },
        }
    }

    /// Describes what `change` would do now, as a phrase such as `admit bot1… as a voter`.
    pub(super) fn describe_change(&self, change: &Change) -> String {
        match self.proposal_subject(change) {
            ProposalSubject::SetRole { bot, role } if self.state().member(&bot.id).is_none() => {
                format!("admit {} as a {}", label(&bot), role_name(role))
            }
            ProposalSubject::SetRole { bot, role } if bot != self.named(bot.id) => {
                format!(
                    "make {} a {} named {:?}",
                    label(&self.named(bot.id)),
                    role_name(role),
                    bot.name
                )
            }
            ProposalSubject::Amend { rules } => {
                format!(
                    "amend the rules: {}",
                    rule_changes(self.state().rules(), &rules)
                )
            }
            _ => self.describe_past_change(change),
        }
    }

    /// Describes `change` in a way that stays true after it has taken effect.
    fn describe_past_change(&self, change: &Change) -> String {
        match self.proposal_subject(change) {
            ProposalSubject::SetRole { bot, role } => {
                format!("make {} a {}", label(&bot), role_name(role))
            }
            ProposalSubject::Remove { bot, cutoff_at } => match cutoff_at.0 {
                0 => format!("remove {} and void all its data", label(&bot)),
                u64::MAX => format!("remove {} and keep all its data", label(&bot)),
                _ => format!(
                    "remove {}, keeping the data that it writes until {}",
                    label(&bot),
                    format_time(cutoff_at)
                ),
            },
            ProposalSubject::Amend { rules } => {
                let values = rules
                    .values()
                    .map(|(name, value)| format!("{name}={value}"));
                format!("set the rules to {}", values.join(" "))
            }
        }
    }
}

impl Proof {
    /// Returns the decided proposal, with the names of its author, subject and voters.
    #[must_use]
    pub fn proposal(&self) -> api::Proposal {
        let decision = self.decision();
        self.ledger()
            .describe_proposal(&decision.proposal, Some(decision))
    }
}

impl Node {
    /// Describes a proposal of this bot's `ledger`. `decision` is `None` if the proposal is open.
    pub(super) fn describe_proposal(
        &self,
        ledger: &Ledger,
        proposal: &Proposal,
        decision: Option<&Decision>,
    ) -> api::Proposal {
        let remaining = self
            .voting_time_left(proposal.id.number)
            .unwrap_or(ledger.state().rules().voting_period);
        let committed = proposal.votes.get(&self.id()).map(|vote| vote.choice);
        api::Proposal {
            own_vote: self.own_vote(proposal.id).or(committed),
            remaining_ms: decision.is_none().then(|| millis(remaining)),
            ..ledger.describe_proposal(proposal, decision)
        }
    }
}

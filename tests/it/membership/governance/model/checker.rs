//! Checks each committed transaction against what really happened. Nothing here knows the variant.

use std::collections::{BTreeMap, BTreeSet};

use interbot::protocol::membership::{Choice, Rules};

use super::keys::{Key, Keys};
use super::simulation::W;
use super::state::{Body, Change, Id, Observation, Operation, Proposal, State, Transaction};
use super::variant::Property;

/// The reason why a simulation has ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Violation(Property),
    /// Honest decisions have left more than f malicious voters, so nothing is guaranteed.
    TooManyFaults,
}

pub(super) type Outcome = Result<(), Stop>;

pub(super) const fn check(holds: bool, property: Property) -> Outcome {
    if holds {
        Ok(())
    } else {
        Err(Stop::Violation(property))
    }
}

/// Returns the number of malicious keys among `voters` voters: f, or one stolen key among two or
/// three voters, for which agreement is not claimed.
pub(super) fn tolerated(voters: usize) -> usize {
    let others = voters.saturating_sub(1);
    (others / 3).max(others.min(1))
}

/// The validators that certified a block.
#[derive(Clone, Copy)]
pub(super) struct BlockRecord {
    pub(super) height: usize,
    pub(super) validators: Keys,
    pub(super) quorum: usize,
    pub(super) signers: Keys,
}

/// The facts of a simulation, which no bot knows completely.
#[derive(Default)]
pub(super) struct History {
    pub(super) malicious: Keys,
    /// The keys that hold the vote by the genesis, a decision or a recovery.
    pub(super) entitled: Keys,
    /// The honest members that are connected with each other today.
    pub(super) online: Keys,
    /// The days on which a quorum was reachable.
    pub(super) online_days: usize,
    /// The members that have been offline since their last activation.
    pub(super) was_absent: Keys,
    /// The votes that honest owners have commanded. `true` stands for yes.
    pub(super) commanded_votes: BTreeSet<(Key, Id, bool)>,
    /// The departures that honest owners have commanded, and that have not been committed.
    pub(super) commanded_departures: Vec<Transaction>,
    /// The revisions of the votes that reached all honest validators within the period.
    pub(super) delivered: BTreeMap<(Id, Key), u8>,
    pub(super) last_block: Option<BlockRecord>,
    /// How often each kind of event has occurred.
    pub(super) counts: BTreeMap<&'static str, usize>,
    /// The number of committed transactions. A proposal's hash is its position among them.
    position: u64,
    /// The value of `online_days` at the opening of each proposal.
    opened: BTreeMap<Id, usize>,
    /// The position of the latest decision about each key, and under `None` about the rules.
    decided: BTreeMap<Option<Key>, u64>,
    withdrawn: BTreeSet<Id>,
}

impl History {
    pub(super) fn new(founders: Keys, malicious: Keys) -> Self {
        Self {
            malicious,
            entitled: founders,
            ..Self::default()
        }
    }

    /// Returns `true` if the adversary is within its bound among these `voters`.
    pub(super) fn is_tolerable(&self, voters: Keys) -> bool {
        (voters & self.malicious).len() <= tolerated(voters.len())
    }

    /// Returns the online days since a proposal was opened.
    pub(super) fn age(&self, id: Id) -> usize {
        self.online_days - self.opened[&id]
    }

    pub(super) fn handle_recovery(&mut self, voters: Keys) {
        self.entitled = voters;
        self.delivered.clear();
        self.last_block = None;
        self.count("recovery");
    }

    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    /// Executes a valid transaction in `state`, and checks the properties.
    pub(super) fn execute(&mut self, state: &mut State, transaction: &Transaction) -> Outcome {
        self.position += 1;
        let lockstep = state.lockstep.take();
        let before = state.clone();
        state.lockstep = lockstep;
        let has_passed = state.execute(transaction, self.position);
        let find = |id| *before.find(id).expect("the transaction is valid");
        match transaction.body {
            Body::Signed(_, Operation::Propose(..)) => {
                self.count("propose");
                self.opened
                    .insert(state.proposals[&state.last_number].id, self.online_days);
            }
            Body::Signed(voter, Operation::Vote(id, choice, revision)) => {
                self.count("vote");
                let mut proposal = find(id);
                let is_commanded =
                    self.commanded_votes
                        .contains(&(voter, proposal.id, choice == Choice::Yes));
                check(
                    is_commanded || self.malicious.contains(voter),
                    Property::VoteIntegrity,
                )?;
                proposal.record(voter, choice, revision);
                self.check_tally(&Tally {
                    before: &before,
                    after: state,
                    proposal,
                    is_final: false,
                    has_passed,
                })?;
            }
            Body::Signed(_, Operation::Withdraw(id)) => {
                self.count("withdraw");
                self.withdrawn.insert(find(id).id);
            }
            Body::Signed(author, Operation::Resign(_) | Operation::Exit(_)) => {
                self.count("leave");
                self.entitled.set(author, false);
                let index = self
                    .commanded_departures
                    .iter()
                    .position(|other| other == transaction);
                let command = index.map(|index| self.commanded_departures.swap_remove(index));
                check(
                    command.is_some() || self.malicious.contains(author),
                    Property::NoReplay,
                )?;
            }
            Body::Signed(author, Operation::Activate(_)) => {
                self.count("activate");
                self.was_absent.set(author, false);
            }
            Body::Attested(_, Observation::Absent(key, _)) => {
                self.count("absent");
                check(self.was_absent.contains(key), Property::NoReplay)?;
                check(state.validators.len() > state.quorum(), Property::NoVeto)?;
            }
            Body::Attested(_, Observation::PeriodOver(id)) => {
                self.count("period over");
                let proposal = find(id);
                if !proposal.is_void {
                    self.check_period(&before, &proposal)?;
                    self.check_tally(&Tally {
                        before: &before,
                        after: state,
                        proposal,
                        is_final: true,
                        has_passed,
                    })?;
                }
            }
        }
        let (validators, quorum) = (state.validators, state.quorum());
        check((state.voters - self.entitled).is_empty(), Property::Consent)?;
        check(quorum <= validators.len(), Property::QuorumExists)?;
        if !self.is_tolerable(state.voters) {
            return Err(Stop::TooManyFaults);
        }
        let overlap = 2 * quorum - validators.len();
        check(
            state.voters.len() < 4 || (validators & self.malicious).len() < overlap,
            Property::Agreement,
        )
    }

    /// Checks that the period of `proposal` has not been cut short.
    fn check_period(&self, state: &State, proposal: &Proposal) -> Outcome {
        // With up to three voters f is 0, so a stolen key may be the only validator.
        if state.voters.len() <= 3 && (state.validators - self.malicious).is_empty() {
            return Ok(());
        }
        check(self.age(proposal.id) >= W, Property::FullPeriod)?;
        let is_counted =
            |voter| self.delivered.get(&(proposal.id, voter)) <= Some(&proposal.revisions[voter]);
        check(state.voters.iter().all(is_counted), Property::VoteIntegrity)
    }

    fn check_tally(&mut self, tally: &Tally<'_>) -> Outcome {
        let Tally {
            before,
            after,
            proposal,
            is_final,
            has_passed,
        } = *tally;
        self.check_presets(tally)?;
        if !has_passed {
            return Ok(());
        }
        self.count(if is_final {
            "passed at the end"
        } else {
            "passed early"
        });
        let (yes, no) = (proposal.yes & before.voters, proposal.no & before.voters);
        let has_consent = yes
            .iter()
            .any(|voter| self.commanded_votes.contains(&(voter, proposal.id, true)));
        check(has_consent, Property::Consent)?;
        let opponents = if is_final { no } else { before.voters - yes };
        check(yes.len() > opponents.len(), Property::Majority)?;

        let subject = proposal.change.subject();
        let latest = self.decided.get(&subject).max(self.decided.get(&None));
        let is_fresh = latest < Some(&proposal.id.hash) && !self.withdrawn.contains(&proposal.id);
        check(is_fresh, Property::NoStaleDecision)?;
        self.decided.insert(subject, self.position);

        if let Change::MakeVoter(key) = proposal.change {
            self.entitled.set(key, true);
            let has_quorum = |state: &State| {
                (state.validators & (self.online | self.malicious)).len() >= state.quorum()
            };
            let is_safe =
                has_quorum(after) || !has_quorum(before) || before.rules.remove_non_voters;
            check(is_safe, Property::SafeAdmission)?;
        } else if let Some(key) = subject.filter(|key| !after.voters.contains(*key)) {
            self.entitled.set(key, false);
        }
        Ok(())
    }

    /// Checks a tally against the sentences of the source document.
    fn check_presets(&mut self, tally: &Tally<'_>) -> Outcome {
        let Tally {
            before,
            after,
            proposal,
            is_final,
            has_passed,
        } = *tally;
        let (yes, no) = (proposal.yes & before.voters, proposal.no & before.voters);
        if before.rules == Rules::simple_majority() {
            check(
                has_passed == (is_final && yes.len() > no.len()),
                Property::SimpleMajority,
            )?;
            let subject: Keys = proposal.change.subject().into_iter().collect();
            let removed = before.voters - after.members - subject;
            let silent = (before.voters - yes - no - subject).filter(|key| {
                is_final
                    && before.records[key]
                        .is_some_and(|member| member.voter_since <= proposal.id.number)
            });
            let are_last = (before.validators - silent - subject).is_empty();
            check(
                removed == silent || (are_last && removed.is_empty()),
                Property::SimpleMajority,
            )?;
            self.entitled = self.entitled & after.members;
        } else if before.rules == Rules::fixed_threshold(51, 3) {
            check(
                has_passed == (100 * yes.len() >= 51 * before.voters.len()),
                Property::FixedThreshold,
            )?;
            let were_online = self
                .last_block
                .is_some_and(|block| block.signers.len() >= block.validators.len().min(3));
            check(!has_passed || were_online, Property::FixedThreshold)?;
        }
        Ok(())
    }
}

/// A vote on `proposal`, or the end of its period if `is_final`, with the states around it.
#[derive(Clone, Copy)]
struct Tally<'a> {
    before: &'a State,
    after: &'a State,
    proposal: Proposal,
    is_final: bool,
    has_passed: bool,
}

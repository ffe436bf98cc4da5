//! A reference implementation of rules M-5 to M-23, with a switch for each weakened variant.
//!
//! It shares only plain data types with the library. Names, cutoffs and size limits are left out.

use std::collections::BTreeMap;

use interbot::protocol::membership::MemberStatus::{
    self, Candidate, Learner, Suspended, Validator,
};
use interbot::protocol::membership::{Choice, FaultModel, Rules};

use super::keys::{KEY_COUNT, Key, Keys};
use super::lockstep::Lockstep;
use super::variant::Variant;

/// The number of proposals per author (M-10).
pub(super) const SLOTS: usize = 4;
/// The number of votes per voter and proposal (M-11).
pub(super) const REVISIONS: u8 = 3;

/// The number of a proposal, and a unique value that stands for its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) number: u64,
    pub(super) hash: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    MakeLearner(Key),
    MakeVoter(Key),
    Remove(Key),
    Amend(Rules),
}

impl Change {
    pub(super) const fn subject(self) -> Option<Key> {
        match self {
            Self::MakeLearner(key) | Self::MakeVoter(key) | Self::Remove(key) => Some(key),
            Self::Amend(_) => None,
        }
    }
}

/// An operation. Each `u64` is the author's stamp, and the `u8` is a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Propose(u64, Change),
    Vote(Id, Choice, u8),
    Withdraw(Id),
    Resign(u64),
    Exit(u64),
    Activate(u64),
}

/// An observation. The `u64` is the subject's stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Observation {
    PeriodOver(Id),
    Absent(Key, u64),
}

/// An operation with its author, or an observation with its signers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Body {
    Signed(Key, Operation),
    Attested(Keys, Observation),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    /// The number of recoveries before the transaction was signed.
    pub(super) branch: usize,
    pub(super) body: Body,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) status: MemberStatus,
    pub(super) stamp: u64,
    pub(super) voter_since: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Proposal {
    pub(super) id: Id,
    pub(super) author: Key,
    pub(super) change: Change,
    pub(super) is_void: bool,
    pub(super) yes: Keys,
    pub(super) no: Keys,
    /// The revision of each key's vote, or 0 if it has not voted.
    pub(super) revisions: [u8; KEY_COUNT],
    /// The voters at the opening, for [`Variant::FrozenElectorate`].
    electorate: Keys,
}

impl Proposal {
    pub(super) fn record(&mut self, voter: Key, choice: Choice, revision: u8) {
        self.yes.set(voter, choice == Choice::Yes);
        self.no.set(voter, choice == Choice::No);
        self.revisions[voter] = revision;
    }
}

/// The replicated state. It depends on no clock and on nothing local.
#[derive(Clone)]
pub(super) struct State {
    variant: Variant,
    pub(super) rules: Rules,
    pub(super) branch: usize,
    pub(super) records: [Option<Member>; KEY_COUNT],
    pub(super) members: Keys,
    pub(super) voters: Keys,
    pub(super) validators: Keys,
    pub(super) proposals: BTreeMap<u64, Proposal>,
    pub(super) last_number: u64,
    last_stamp: u64,
    /// The proposals that each key has missed since its last vote, for [`Variant::IdleDiscount`].
    missed: [u32; KEY_COUNT],
    /// The library's state, if every step is to be compared with it.
    pub(super) lockstep: Option<Lockstep>,
}

impl State {
    /// Returns the genesis state of a community that the first `founders` keys have created.
    pub(super) fn new(variant: Variant, founders: usize, rules: Rules) -> Self {
        let founder = Member {
            status: Validator,
            stamp: 0,
            voter_since: 1,
        };
        let keys = (0..founders).collect();
        Self {
            variant,
            rules,
            branch: 0,
            records: std::array::from_fn(|key| (key < founders).then_some(founder)),
            members: keys,
            voters: keys,
            validators: keys,
            proposals: BTreeMap::new(),
            last_number: 0,
            last_stamp: 0,
            missed: [0; KEY_COUNT],
            lockstep: None,
        }
    }

    pub(super) fn status(&self, key: Key) -> Option<MemberStatus> {
        self.records[key].map(|member| member.status)
    }

    pub(super) fn stamp(&self, key: Key) -> u64 {
        self.records[key].map_or(0, |member| member.stamp)
    }

    pub(super) const fn sign(&self, author: Key, operation: Operation) -> Transaction {
        Transaction {
            branch: self.branch,
            body: Body::Signed(author, operation),
        }
    }

    /// Returns f (M-5).
    pub(super) fn max_faulty(&self) -> usize {
        self.max_faulty_without(Keys::default(), &self.rules)
    }

    fn max_faulty_without(&self, leaving: Keys, rules: &Rules) -> usize {
        let basis = match self.variant {
            Variant::FaultsOfValidators => self.validators,
            _ => self.voters,
        };
        match rules.fault_model {
            FaultModel::Byzantine => (basis - leaving).len().saturating_sub(1) / 3,
            FaultModel::Crash => 0,
        }
    }

    /// Returns q (M-5).
    pub(super) fn quorum(&self) -> usize {
        self.quorum_of(self.validators.len())
    }

    fn quorum_of(&self, validators: usize) -> usize {
        let min_available = match self.variant {
            Variant::NoMinAvailable => 1,
            _ => self.rules.min_available.into(),
        };
        ((validators + self.max_faulty()) / 2 + 1).max(validators.min(min_available))
    }

    /// Returns the yes votes that a proposal needs at the end of its period (M-5).
    pub(super) fn minimum(&self, voters: Keys) -> usize {
        let voters = match self.variant {
            Variant::IdleDiscount => voters.filter(|key| self.missed[key] < 3).len(),
            _ => voters.len(),
        };
        let default = match self.variant {
            Variant::IdleDiscount | Variant::FrozenElectorate => voters.div_ceil(3).max(2),
            Variant::MinimumWithoutFaults => 2,
            Variant::MinimumWithoutTwo => self.max_faulty() + 1,
            _ => (self.max_faulty() + 1).max(2),
        };
        match self.rules.min_yes {
            Some(fixed) if self.variant == Variant::UncappedMinimum => fixed.into(),
            fixed => fixed.map_or(default, usize::from).min(voters),
        }
    }

    /// Returns `true` if more than f validators remain without the `leaving` voters (M-7).
    fn is_viable(&self, leaving: Keys, rules: &Rules) -> bool {
        (self.validators - leaving).len() > self.max_faulty_without(leaving, rules)
            || self.variant == Variant::NoValidatorFloor
    }

    /// Sets the status of `key`, or removes it if `status` is `None`.
    pub(super) fn set_status(&mut self, key: Key, status: Option<MemberStatus>) {
        let old = self.records[key].filter(|_| self.voters.contains(key));
        self.last_stamp += u64::from(status.is_some());
        self.records[key] = status.map(|status| Member {
            status,
            stamp: self.last_stamp,
            voter_since: old.map_or(self.last_number + 1, |old| old.voter_since),
        });
        self.members.set(key, status.is_some());
        self.voters
            .set(key, matches!(status, Some(Validator | Suspended)));
        self.validators.set(key, status == Some(Validator));
    }

    pub(super) fn find(&self, id: Id) -> Option<&Proposal> {
        let proposal = self.proposals.get(&id.number)?;
        (proposal.id == id || self.variant == Variant::NoHash).then_some(proposal)
    }

    pub(super) fn is_valid(&self, transaction: &Transaction) -> bool {
        let is_valid = (transaction.branch == self.branch || self.variant == Variant::NoBranch)
            && match transaction.body {
                Body::Signed(author, operation) => self.is_valid_operation(author, operation),
                Body::Attested(signers, observation) => {
                    self.is_valid_observation(signers, observation)
                }
            };
        if let Some(lockstep) = &self.lockstep {
            lockstep.compare_validity(transaction, is_valid);
        }
        is_valid
    }

    fn is_valid_operation(&self, author: Key, operation: Operation) -> bool {
        let Some(member) = self.records[author] else {
            return false;
        };
        let is_current = |stamp| stamp == member.stamp || self.variant == Variant::NoStamp;
        let open = |id| self.find(id).filter(|proposal| !proposal.is_void);
        let may_leave = || self.is_viable(Keys::of(author), &self.rules);
        match operation {
            Operation::Propose(stamp, change) => {
                is_current(stamp) && self.may_propose(author, change)
            }
            Operation::Vote(id, _, revision) => {
                self.voters.contains(author)
                    && open(id).is_some_and(|proposal| revision > proposal.revisions[author])
                    && (revision <= REVISIONS || self.variant == Variant::NoRevisionLimit)
            }
            Operation::Withdraw(id) => open(id).is_some_and(|proposal| proposal.author == author),
            Operation::Resign(stamp) => {
                is_current(stamp) && member.status != Learner && may_leave()
            }
            Operation::Exit(stamp) => is_current(stamp) && may_leave(),
            Operation::Activate(stamp) => {
                is_current(stamp) && matches!(member.status, Candidate | Suspended)
            }
        }
    }

    fn may_propose(&self, author: Key, change: Change) -> bool {
        let proposals = || self.proposals.values();
        let has_slot = proposals().filter(|other| other.author == author).count() < SLOTS;
        let is_low = matches!(change, Change::Amend(rules)
            if rules.early_threshold.is_some_and(|percent| percent <= 50));
        let is_taken = self.variant == Variant::OnePerSubject
            && proposals()
                .any(|other| !other.is_void && other.change.subject() == change.subject());
        (self.voters.contains(author) || self.variant == Variant::LearnersPropose)
            && (has_slot || self.variant == Variant::NoSlots)
            && (!is_low || self.variant == Variant::LowEarlyThreshold)
            && !is_taken
    }

    fn is_valid_observation(&self, signers: Keys, observation: Observation) -> bool {
        let needed = match self.variant {
            Variant::OneAttestation => 1,
            _ => self.quorum(),
        };
        if (signers & self.validators).len() < needed {
            return false;
        }
        match observation {
            Observation::PeriodOver(id) => self.find(id).is_some(),
            Observation::Absent(key, stamp) => {
                let rest = self.validators.len() - 1;
                let floor = match self.variant {
                    Variant::NoSuspensionFloor => self.max_faulty(),
                    _ => self.quorum_of(rest),
                };
                self.validators.contains(key)
                    && (stamp == self.stamp(key) || self.variant == Variant::NoAbsentStamp)
                    && rest > floor
                    && self.variant != Variant::NoSuspension
            }
        }
    }

    /// Executes a valid transaction, and returns `true` if it passes a proposal. A proposal that it
    /// opens gets `hash`.
    pub(super) fn execute(&mut self, transaction: &Transaction, hash: u64) -> bool {
        let mut has_passed = false;
        match transaction.body {
            Body::Signed(author, Operation::Propose(_, change)) => self.open(author, change, hash),
            Body::Signed(author, Operation::Vote(id, choice, revision)) => {
                self.missed[author] = 0;
                let proposal = self.proposal_mut(id);
                proposal.record(author, choice, revision);
                let proposal = *proposal;
                has_passed = self.passes_early(&proposal);
                if has_passed {
                    self.enact(&proposal);
                }
            }
            Body::Signed(_, Operation::Withdraw(id)) => {
                self.proposal_mut(id).is_void = true;
                if self.variant == Variant::WithdrawFreesSlot {
                    self.proposals.remove(&id.number);
                }
            }
            Body::Signed(author, Operation::Resign(_)) => self.set_status(author, Some(Learner)),
            Body::Signed(author, Operation::Exit(_)) => self.set_status(author, None),
            Body::Signed(author, Operation::Activate(_)) => {
                self.set_status(author, Some(Validator))
            }
            Body::Attested(_, Observation::Absent(key, _)) => self.set_status(key, Some(Suspended)),
            Body::Attested(_, Observation::PeriodOver(id)) => {
                let proposal = self
                    .proposals
                    .remove(&id.number)
                    .expect("the transaction is valid");
                has_passed = !proposal.is_void && self.end_period(&proposal);
            }
        }
        if let Some(mut lockstep) = self.lockstep.take() {
            lockstep.execute(transaction, hash, self);
            self.lockstep = Some(lockstep);
        }
        has_passed
    }

    fn proposal_mut(&mut self, id: Id) -> &mut Proposal {
        self.proposals
            .get_mut(&id.number)
            .expect("the transaction is valid")
    }

    fn open(&mut self, author: Key, change: Change, hash: u64) {
        self.last_number += 1;
        self.last_stamp += 1;
        self.records[author]
            .as_mut()
            .expect("the transaction is valid")
            .stamp = self.last_stamp;
        let mut proposal = Proposal {
            id: Id {
                number: self.last_number,
                hash,
            },
            author,
            change,
            is_void: false,
            yes: Keys::default(),
            no: Keys::default(),
            revisions: [0; KEY_COUNT],
            electorate: self.voters,
        };
        if self.variant == Variant::ProposeIsYes {
            proposal.record(author, Choice::Yes, 1);
        }
        self.proposals.insert(self.last_number, proposal);
    }

    /// Returns the electorate of `proposal`, and the numbers of yes and no votes (M-18).
    fn tally(&self, proposal: &Proposal) -> (Keys, usize, usize) {
        let voters = match self.variant {
            Variant::FrozenElectorate => self.voters & proposal.electorate,
            _ => self.voters,
        };
        let counted = match self.variant {
            Variant::FormerVotes => proposal.yes | proposal.no,
            _ => voters,
        };
        (
            voters,
            (proposal.yes & counted).len(),
            (proposal.no & counted).len(),
        )
    }

    fn passes_early(&self, proposal: &Proposal) -> bool {
        let (voters, yes, _) = self.tally(proposal);
        let is_reached = |percent| 100 * yes >= usize::from(percent) * voters.len();
        yes > 0 && self.rules.early_threshold.is_some_and(is_reached)
    }

    /// Applies M-18.2 and M-20. Returns `true` if the proposal passes.
    fn end_period(&mut self, proposal: &Proposal) -> bool {
        let (voters, yes, no) = self.tally(proposal);
        let silent = (voters - proposal.yes - proposal.no).filter(|key| {
            self.records[key].is_some_and(|member| member.voter_since <= proposal.id.number)
                || self.variant == Variant::RemoveNewcomers
        });
        let removes_silent = self.rules.remove_non_voters;
        let has_passed = self.passes_early(proposal)
            || ((yes > no || self.variant == Variant::NoMajority) && yes >= self.minimum(voters));
        if has_passed {
            self.enact(proposal);
        }
        let removes_silent = removes_silent && self.is_viable(silent, &self.rules);
        for key in silent.iter() {
            self.missed[key] += 1;
            if removes_silent {
                self.set_status(key, None);
            }
        }
        has_passed
    }

    /// Applies M-19.
    fn enact(&mut self, proposal: &Proposal) {
        self.proposals.remove(&proposal.id.number);
        let subject = proposal.change.subject();
        for other in self.proposals.values_mut() {
            other.is_void |= (subject.is_none() || subject == other.change.subject())
                && self.variant != Variant::NoVoiding;
        }
        match proposal.change {
            Change::Amend(rules) if self.is_viable(Keys::default(), &rules) => self.rules = rules,
            Change::Remove(key) if self.is_viable(Keys::of(key), &self.rules) => {
                self.set_status(key, None);
            }
            Change::MakeLearner(key) if self.is_viable(Keys::of(key), &self.rules) => {
                self.set_status(key, Some(Learner));
            }
            Change::MakeVoter(key) if !self.voters.contains(key) => match self.variant {
                Variant::NoCandidate => self.set_status(key, Some(Validator)),
                _ => self.set_status(key, Some(Candidate)),
            },
            _ => {}
        }
    }

    /// Executes a recovery block that lists `voters` (M-23).
    pub(super) fn recover(&mut self, voters: Keys) {
        self.branch += 1;
        if self.variant != Variant::RecoveryKeepsProposals {
            self.proposals.clear();
        }
        for key in self.members.iter() {
            let status = if voters.contains(key) {
                Validator
            } else if self.variant == Variant::RecoverySuspends && self.voters.contains(key) {
                Suspended
            } else {
                Learner
            };
            if self.status(key) != Some(status) {
                self.set_status(key, Some(status));
            }
        }
        if let Some(mut lockstep) = self.lockstep.take() {
            lockstep.recover(voters, self);
            self.lockstep = Some(lockstep);
        }
    }
}

//! Sections 3 to 5 and 14 of the specification: executing blocks and verifying proofs.

use std::collections::BTreeMap;

use interbot_testkit::vectors::hex;
use serde_json::{Value, json};

use super::Misreading::*;
use super::encoding::*;
use super::{Reading, require};

#[derive(Clone, Copy, PartialEq)]
enum Status {
    Learner,
    Candidate,
    Voter,

    /// With its cutoff.
    Reader(u64),
}

#[derive(Clone)]
struct Member {
    name: String,
    status: Status,
    stamp: u64,
    voter_since: u64,
}

impl Member {
    fn is_voter(&self) -> bool {
        self.status == Status::Voter
    }
}

#[derive(Clone)]
struct Proposal {
    hash: Hash,
    author: Key,
    change: Change,
    votes: BTreeMap<Key, (bool, u8)>,
    void: bool,
}

impl Change {
    fn subject(&self) -> Option<Key> {
        match self {
            Self::SetRole { key, .. } | Self::Remove { key, .. } | Self::Restrict { key, .. } => {
                Some(*key)
            }
            Self::Amend(_) => None,
        }
    }
}

/// The values of M-5, and t of M-25.
pub(super) struct Thresholds {
    pub(super) faults: usize,
    pub(super) quorum: usize,
    pub(super) minimum: usize,
    pub(super) skip: usize,
}

pub(super) fn thresholds(reading: Reading, rules: &Rules, n: usize) -> Thresholds {
    let faults = if rules.crash_model {
        0
    } else {
        n.saturating_sub(1) / 3
    };
    let majority = if reading.has(QuorumIsTwoFPlusOne) {
        2 * faults + 1
    } else {
        (n + faults) / 2 + 1
    };
    let available = usize::from(rules.min_available);
    let quorum = majority.max(if reading.has(AvailabilityNotCapped) {
        available
    } else {
        available.min(n)
    });
    let minimum = n.min(rules.min_yes.map_or(2.max(faults + 1), usize::from));
    let skip = if reading.has(SkipAtFPlusOne) {
        faults + 1
    } else {
        quorum.min(2.max(faults + 1))
    };
    Thresholds {
        faults,
        quorum,
        minimum,
        skip,
    }
}

/// The state of section 4. After a method has returned `None`, the state must be discarded.
#[derive(Clone)]
pub(super) struct State {
    pub(super) reading: Reading,
    pub(super) community: Hash,
    pub(super) tip: Checkpoint,
    pub(super) branch: Hash,
    rules: Rules,
    members: BTreeMap<Key, Member>,
    former: BTreeMap<Key, (u64, u64)>,
    proposals: BTreeMap<u64, Proposal>,
    last_number: u64,
    last_stamp: u64,
    /// What first ended each proposal (M-56).
    outcomes: BTreeMap<u64, &'static str>,
}

impl State {
    /// M-6.
    pub(super) fn from_genesis(reader: &mut Reader<'_>) -> Option<Self> {
        let reading = reader.reading;
        let (community, rules, founders) = reader.genesis()?;
        let mut id = hash(&reading.labelled("interbot genesis id 1", &[&community]));
        if reading.has(GenesisIdIsCommunityId) {
            id = community;
        }
        let founder = |name| Member {
            name,
            status: Status::Voter,
            stamp: 0,
            voter_since: 1,
        };
        Some(Self {
            reading,
            community,
            tip: (0, id),
            branch: id,
            rules,
            members: founders
                .into_iter()
                .map(|(key, name)| (key, founder(name)))
                .collect(),
            former: BTreeMap::new(),
            proposals: BTreeMap::new(),
            last_number: 0,
            last_stamp: 0,
            outcomes: BTreeMap::new(),
        })
    }

    fn keys(&self, filter: impl Fn(&Member) -> bool) -> Vec<Key> {
        self.members
            .iter()
            .filter(|(_, member)| filter(member))
            .map(|(key, _)| *key)
            .collect()
    }

    pub(super) fn voters(&self) -> Vec<Key> {
        self.keys(Member::is_voter)
    }

    pub(super) fn is_member(&self, key: &Key) -> bool {
        self.members.contains_key(key)
    }

    pub(super) fn thresholds(&self) -> Thresholds {
        thresholds(self.reading, &self.rules, self.voters().len())
    }

    /// M-7.
    fn is_within_limits(&self) -> bool {
        let counts = |member: &Member| match member.status {
            Status::Learner | Status::Reader(_) => false,
            Status::Candidate => !self.reading.has(CandidatesOutsideVoterLimit),
            _ => true,
        };
        !self.voters().is_empty() && self.keys(counts).len() <= 100 && self.members.len() <= 10_000
    }

    /// Applies `change` unless the result violates M-7, and returns whether it did.
    fn try_change(&mut self, change: impl FnOnce(&mut Self)) -> bool {
        let mut next = self.clone();
        change(&mut next);
        let is_allowed = next.is_within_limits();
        if is_allowed {
            *self = next;
        }
        is_allowed
    }

    /// M-8.
    fn restamp(&mut self, key: &Key) {
        self.last_stamp += 1;
        let member = self.members.get_mut(key).expect("a member");
        member.stamp = if self.reading.has(StampsCountPerMember) {
            member.stamp + 1
        } else {
            self.last_stamp
        };
    }

    fn set_status(&mut self, key: &Key, status: Status) {
        let member = self.members.get_mut(key).expect("a member");
        if status == Status::Voter && !member.is_voter() {
            member.voter_since = self.last_number + 1;
        }
        member.status = status;
        self.restamp(key);
    }

    fn cutoff(&self, key: &Key) -> Option<u64> {
        match self.members.get(key).map(|member| member.status) {
            Some(Status::Reader(cutoff)) => Some(cutoff),
            _ => self.former.get(key).map(|(cutoff, _)| *cutoff),
        }
    }

    fn remove(&mut self, key: &Key, cutoff: u64) {
        if self.members.remove(key).is_some() {
            self.former.insert(*key, (cutoff, self.tip.0 + 1));
            if self.reading.has(RemovalDeletesVotes) {
                for proposal in self.proposals.values_mut() {
                    proposal.votes.remove(key);
                }
            }
        }
    }

    /// Checks that exactly q voters have signed `message` (M-15, M-22, M-26).
    pub(super) fn verify_quorum(&self, message: &[u8], signatures: &Signatures) -> Option<()> {
        let quorum = self.thresholds().quorum;
        require(
            signatures.len() == quorum
                || (signatures.len() > quorum && self.reading.has(AtLeastQuorum)),
        )?;
        let keys = self.voters();
        signatures.iter().try_for_each(|(index, signature)| {
            verify(keys.get(usize::from(*index))?, message, signature)
        })
    }

    /// Returns the bytes that a voter signs in consensus (M-26).
    pub(super) fn statement(
        &self,
        step: u8,
        round: u32,
        value: Option<Hash>,
        valid_round: Option<u32>,
    ) -> Vec<u8> {
        let mut bytes = [&[step][..], &round.to_be_bytes(), &option(value)].concat();
        if step == 0 || !self.reading.has(VotesOmitValidRound) {
            bytes.extend(option(valid_round.map(u32::to_be_bytes)));
        }
        let context = if self.reading.has(ConsensusSignsBranchId) {
            self.branch
        } else {
            self.tip.1
        };
        self.reading
            .labelled("interbot consensus 1", &[&context, &bytes])
    }

    /// Executes a committed block (M-21 to M-23), accepting a recovery block as trusted.
    pub(super) fn commit(
        &mut self,
        block: &Block<'_>,
        certificate: Option<(u32, Signatures)>,
    ) -> Option<()> {
        let parent = self.clone();
        self.execute(block)?;
        match (&block.body, certificate) {
            (Body::Transactions(_), Some((round, signatures))) => {
                let signers = if self.reading.has(CertifiedByNewVoters) {
                    &*self
                } else {
                    &parent
                };
                signers.verify_quorum(
                    &parent.statement(2, round, Some(block.id), None),
                    &signatures,
                )
            }
            (Body::Transactions(_), None) => None,
            (Body::Recovery(..), certificate) => {
                require(certificate.is_none() || self.reading.has(RecoveryMayBeCertified))
            }
        }
    }

    pub(super) fn execute(&mut self, block: &Block<'_>) -> Option<()> {
        // M-68.1
        require(self.rules.version == 1 || self.reading.has(LaterBlocksExecuted))?;
        require(block.parent.1 == self.tip.1)?;
        require(block.parent.0 == self.tip.0 || self.reading.has(ParentHeightUnchecked))?;
        let header = if self.reading.has(SizeLimitExcludesParent) {
            40
        } else {
            0
        };
        require(block.bytes.len() - header <= 8192)?;
        match &block.body {
            Body::Recovery((keys, list), signer, signature) => {
                let (height, id) = block.parent;
                let parts = [&height.to_be_bytes()[..], &id, list];
                require(self.is_member(signer))?;
                verify(
                    signer,
                    &self.reading.labelled("interbot recovery 1", &parts),
                    signature,
                )?;
                self.recover(keys, block.id)?;
            }
            Body::Transactions(transactions) => {
                require(!transactions.is_empty() || self.reading.has(EmptyBlocksAllowed))?;
                let parent = self.clone();
                for transaction in transactions {
                    let mut next = self.clone();
                    match next.apply(transaction, &parent) {
                        Some(()) => *self = next,
                        None => require(self.reading.has(InvalidTransactionsSkipped))?,
                    }
                }
            }
        }
        self.tip = (self.tip.0 + 1, block.id);
        Some(())
    }

    /// M-23.
    fn recover(&mut self, keys: &[Key], id: Hash) -> Option<()> {
        require((1..=100).contains(&keys.len()) && keys.is_sorted_by(|a, b| a < b))?;
        require(keys.iter().all(|key| self.members.contains_key(key)))?;
        if !self.reading.has(RecoveryKeepsProposals) {
            for number in std::mem::take(&mut self.proposals).into_keys() {
                self.outcomes.entry(number).or_insert("cancelled");
            }
        }
        let mut members: Vec<_> = self.members.clone().into_iter().collect();
        if self.reading.has(RecoveryPromotesFirst) {
            members.sort_by_key(|(key, _)| !keys.contains(key));
        }
        for (key, member) in members {
            let status = if keys.contains(&key) {
                Status::Voter
            } else if matches!(member.status, Status::Reader(_)) {
                member.status
            } else {
                Status::Learner
            };
            if member.status != status || self.reading.has(RecoveryRestampsEveryone) {
                self.set_status(&key, status);
            }
        }
        if !self.reading.has(BranchIdNeverChanges) {
            self.branch = id;
        }
        Some(())
    }

    fn apply(&mut self, transaction: &Transaction<'_>, parent: &Self) -> Option<()> {
        let ((proposal, bytes), signatures) = match transaction {
            Transaction::Signed(signed) => return self.apply_operation(signed),
            Transaction::PeriodOver(proposal, signatures) => (proposal, signatures),
        };
        let signers = if self.reading.has(AttestedByParentVoters) {
            parent
        } else {
            &*self
        };
        signers.verify_quorum(
            &self
                .reading
                .labelled("interbot attestation 1", &[&self.branch, bytes]),
            signatures,
        )?;
        self.end_period(proposal)
    }

    /// Verifies the signature of an operation, and returns the bytes that it covers (M-9).
    fn verify_operation(&self, signed: &SignedOperation<'_>) -> Option<Vec<u8>> {
        let context = if self.reading.has(OperationsSignCommunityId) {
            self.community
        } else {
            self.branch
        };
        let message = self.reading.labelled(
            "interbot operation 1",
            &[&context, &signed.author, signed.operation_bytes],
        );
        verify(&signed.author, &message, &signed.signature).map(|()| message)
    }

    fn proposal(&mut self, (number, hash): &ProposalId) -> Option<&mut Proposal> {
        let by_number = self.reading.has(ProposalHashUnchecked);
        self.proposals
            .get_mut(number)
            .filter(|proposal| proposal.hash == *hash || by_number)
    }

    pub(super) fn apply_operation(&mut self, signed: &SignedOperation<'_>) -> Option<()> {
        let (reading, key) = (self.reading, signed.author);
        let author = self.members.get(&key)?.clone();
        let mut message = self.verify_operation(signed)?;
        let may_vote = match author.status {
            Status::Learner | Status::Reader(_) => false,
            Status::Candidate => reading.has(CandidatesVote),
            Status::Voter => true,
        };
        match &signed.operation {
            Operation::Propose { stamp, change } => {
                // M-10
                let counts = |other: &&Proposal| {
                    other.author == key && !(other.void && reading.has(VoidProposalsFreeSlots))
                };
                require(
                    may_vote
                        && *stamp == author.stamp
                        && self.proposals.values().filter(counts).count() < 4,
                )?;
                if let Change::Amend(rules) = change {
                    require(rules.version >= self.rules.version || reading.has(VersionMayFall))?;
                }
                if reading.has(HashOfSignedOperation) {
                    message = [&key[..], signed.operation_bytes, &signed.signature].concat();
                }
                let votes = reading
                    .has(ProposingIsVoting)
                    .then_some((key, (true, 1)))
                    .into_iter()
                    .collect();
                let proposal = Proposal {
                    hash: hash(&message),
                    author: key,
                    change: change.clone(),
                    votes,
                    void: false,
                };
                self.last_number += 1;
                self.proposals.insert(self.last_number, proposal);
                if !reading.has(ProposingKeepsStamp) {
                    self.restamp(&key);
                }
            }
            Operation::Vote { id, yes, revision } => {
                // M-11
                let proposal = self.proposal(id)?;
                let recorded = proposal.votes.get(&key).map_or(0, |vote| vote.1);
                require(may_vote && !proposal.void && recorded < *revision && *revision <= 3)?;
                require(*revision == recorded + 1 || !reading.has(RevisionsAreConsecutive))?;
                proposal.votes.insert(key, (*yes, *revision));
                let proposal = proposal.clone();
                if self.passes_early(&proposal) && (*yes || !reading.has(OnlyYesVotesTally)) {
                    self.pass(id.0, &proposal.change);
                }
            }
            Operation::Withdraw(id) => {
                // M-12
                let proposal = self.proposal(id)?;
                require(
                    !proposal.void && (proposal.author == key || reading.has(AnyoneMayWithdraw)),
                )?;
                proposal.void = true;
                self.outcomes.entry(id.0).or_insert("withdrawn");
                if reading.has(WithdrawDeletes) {
                    self.proposals.remove(&id.0);
                }
            }
            Operation::Leave { stamp, is_exit } => {
                // M-13
                require(
                    *stamp == author.stamp
                        && (*is_exit
                            || !matches!(author.status, Status::Learner | Status::Reader(_))),
                )?;
                if *is_exit {
                    self.remove(&key, self.cutoff(&key).unwrap_or(u64::MAX));
                } else {
                    self.set_status(&key, Status::Learner);
                }
                if !reading.has(LeaveVoidsNothing) {
                    self.void_role_changes(&key);
                }
                require(self.is_within_limits())?;
            }
            Operation::Activate { stamp } => {
                // M-14
                require(*stamp == author.stamp && author.status == Status::Candidate)?;
                self.set_status(&key, Status::Voter);
            }
        }
        Some(())
    }

    /// Counts the votes for `choice` (M-18).
    fn count(&self, proposal: &Proposal, choice: bool) -> usize {
        let counts = |key: &Key| {
            let is_excluded =
                self.reading.has(SubjectDoesNotCount) && proposal.change.subject() == Some(*key);
            let is_voter = self.members.get(key).is_some_and(Member::is_voter);
            (is_voter || self.reading.has(FormerVotersCount)) && !is_excluded
        };
        proposal
            .votes
            .iter()
            .filter(|(key, vote)| vote.0 == choice && counts(key))
            .count()
    }

    /// M-18.1.
    fn passes_early(&self, proposal: &Proposal) -> bool {
        let n = self.voters().len();
        let yes = self.count(proposal, true);
        self.rules
            .early_percent
            .map(usize::from)
            .is_some_and(|percent| {
                if self.reading.has(EarlyThresholdRoundsDown) {
                    yes >= percent * n / 100
                } else {
                    100 * yes >= percent * n + usize::from(self.reading.has(EarlyThresholdIsStrict))
                }
            })
    }

    /// M-16, M-18.2 and M-20.
    pub(super) fn end_period(&mut self, id: &ProposalId) -> Option<()> {
        let (reading, proposal) = (self.reading, self.proposal(id)?.clone());
        self.proposals.remove(&id.0);
        if proposal.void && !reading.has(VoidProposalsAreTallied) {
            return Some(());
        }
        let mut removes = self.rules.remove_non_voters;
        let mut non_voters = self.keys(|member| {
            member.is_voter() && (member.voter_since <= id.0 || reading.has(NewVotersMustVote))
        });
        non_voters.retain(|key| !proposal.votes.contains_key(key));

        let (yes, no) = (self.count(&proposal, true), self.count(&proposal, false));
        let has_majority = yes > no || (yes == no && reading.has(TiesPass));
        let has_minimum = yes >= self.thresholds().minimum || reading.has(NoMinimumOfYesVotes);
        if (has_majority && has_minimum)
            || (self.passes_early(&proposal) && !reading.has(NoEarlyThresholdAtPeriodOver))
        {
            self.pass(id.0, &proposal.change);
        } else {
            self.outcomes.entry(id.0).or_insert("rejected");
        }

        if reading.has(NonVoterRuleAfterAmendment) {
            removes = self.rules.remove_non_voters;
        }
        let batch = if reading.has(NonVotersRemovedOneByOne) {
            1
        } else {
            usize::MAX
        };
        for keys in non_voters.chunks(batch).filter(|_| removes) {
            self.try_change(|state| {
                for key in keys {
                    if state.is_member(key) && !reading.has(NonVoterRemovalVoidsNothing) {
                        state.void_role_changes(key);
                    }
                    state.remove(key, state.cutoff(key).unwrap_or(u64::MAX));
                    if reading.has(NonVoterCutoffOverridesDecision) {
                        state.apply_change(&Change::Remove {
                            key: *key,
                            cutoff: u64::MAX,
                        });
                    }
                }
            });
        }
        Some(())
    }

    /// M-13 and M-20.3.
    fn void_role_changes(&mut self, key: &Key) {
        for (number, open) in &mut self.proposals {
            if matches!(&open.change, Change::SetRole { key: subject, .. } if subject == key) {
                open.void = true;
                self.outcomes.entry(*number).or_insert("superseded");
            }
        }
    }

    /// M-19.
    fn is_rename(&self, change: &Change) -> bool {
        let Change::SetRole { key, role, .. } = change else {
            return false;
        };
        self.members
            .get(key)
            .is_some_and(|member| match member.status {
                Status::Reader(_) => *role == Role::Reader,
                Status::Learner => *role == Role::Learner,
                Status::Candidate | Status::Voter => *role == Role::Voter,
            })
    }

    /// M-19.
    fn pass(&mut self, number: u64, change: &Change) {
        let reading = self.reading;
        self.proposals.remove(&number);
        let voids_nothing = self.is_rename(change) && !reading.has(RenameVoidsProposals);
        let took_effect = self.try_change(|state| state.apply_change(change));
        self.outcomes.entry(number).or_insert(if took_effect {
            "passed"
        } else {
            "inapplicable"
        });
        if voids_nothing || (!took_effect && reading.has(IneffectiveDecisionVoidsNothing)) {
            return;
        }
        let voids_all = change.subject().is_none() && !reading.has(AmendVoidsOnlyAmendments);
        for (number, other) in &mut self.proposals {
            if voids_all || other.change.subject() == change.subject() {
                other.void = true;
                self.outcomes.entry(*number).or_insert("superseded");
            }
        }
    }

    fn apply_change(&mut self, change: &Change) {
        let reading = self.reading;
        match change {
            Change::Amend(rules) => self.rules = rules.clone(),
            Change::Remove { key, cutoff } => match self.former.get_mut(key) {
                Some(record) if reading.has(NewCutoffMovesRemovalHeight) => {
                    *record = (*cutoff, self.tip.0 + 1)
                }
                Some(record) => record.0 = *cutoff,
                None => self.remove(key, *cutoff),
            },
            Change::Restrict { key, cutoff } => {
                if self.is_member(key) {
                    self.set_status(key, Status::Reader(*cutoff));
                } else if let Some(record) = self.former.get_mut(key) {
                    record.0 = *cutoff;
                }
            }
            Change::SetRole { key, role, name } => {
                let keeps_status = self.is_rename(change) && !reading.has(RenameSetsStatus);
                let cutoff = self.cutoff(key).unwrap_or(0);
                self.former.remove(key);
                let new = Member {
                    name: String::new(),
                    status: Status::Learner,
                    stamp: 0,
                    voter_since: 0,
                };
                let member = self.members.entry(*key).or_insert(new);
                if !name.is_empty() || reading.has(EmptyNameReplaces) {
                    member.name = name.clone();
                }
                if keeps_status {
                    return;
                }
                if *role == Role::Reader {
                    self.set_status(key, Status::Reader(cutoff));
                } else if *role == Role::Learner {
                    self.set_status(key, Status::Learner);
                } else if reading.has(AdmissionSkipsCandidacy) {
                    self.set_status(key, Status::Voter);
                } else if !member.is_voter() {
                    self.set_status(key, Status::Candidate);
                }
            }
        }
    }

    /// Returns the state in the format of the vectors, which the appendix describes.
    pub(super) fn to_json(&self, numbers: &BTreeMap<Key, usize>) -> Value {
        let members = self.members.iter().map(|(key, member)| {
            let status = match member.status {
                Status::Reader(cutoff) => &format!("reader:{cutoff}"),
                Status::Learner => "learner",
                Status::Candidate => "candidate",
                Status::Voter => "validator",
            };
            let since = if member.is_voter() {
                member.voter_since
            } else {
                0
            };
            format!(
                "{} {status} {} {since} {}",
                numbers[key], member.stamp, member.name
            )
        });
        let former = self
            .former
            .iter()
            .map(|(key, (cutoff, height))| format!("{} {cutoff} {height}", numbers[key]));
        let proposals = self.proposals.iter().map(|(number, proposal)| {
            let state = if proposal.void { "void" } else { "open" };
            let mut line = format!(
                "{number} {} {} {state}",
                hex(&proposal.hash),
                numbers[&proposal.author]
            );
            for (key, (yes, revision)) in &proposal.votes {
                line += &format!(
                    " {}:{}:{revision}",
                    numbers[key],
                    if *yes { "yes" } else { "no" }
                );
            }
            line
        });
        json!({
            "block_id": hex(&self.tip.1),
            "branch_id": hex(&self.branch),
            "rules": hex(&self.rules.bytes),
            "members": members.collect::<Value>(),
            "former_members": former.collect::<Value>(),
            "proposals": proposals.collect::<Value>(),
        })
    }
}

pub(super) fn option<const N: usize>(value: Option<[u8; N]>) -> Vec<u8> {
    value.map_or(vec![0], |bytes| [&[1][..], &bytes].concat())
}

/// Verifies a proof, and returns its proposal number and outcome (M-56).
pub(super) fn verify_proof(
    reading: Reading,
    proof: &[u8],
    community: Hash,
    trusted: Option<Checkpoint>,
) -> Option<(u64, &'static str)> {
    let body = proof.strip_prefix(&reading.labelled("interbot proof 2", &[])[..])?;
    reading.parse(body, |reader| {
        let (number, count) = (reader.u64()?, reader.u64()?);
        let mut state = State::from_genesis(reader)?;
        require(state.community == community || reading.has(ProofNamesItsCommunity))?;
        let mut is_anchored = trusted.is_none_or(|checkpoint| checkpoint == state.tip);
        for _ in 0..count {
            let (block, certificate) = reader.committed_block()?;
            // An unanchored block is below the checkpoint, provided that the checkpoint follows.
            require(
                certificate.is_some() || !is_anchored || reading.has(RecoveryNeedsNoCheckpoint),
            )?;
            state.commit(&block, certificate)?;
            is_anchored |= trusted == Some(state.tip);
        }
        require(is_anchored || reading.has(CheckpointNeedNotBeIncluded))?;
        Some((number, *state.outcomes.get(&number)?))
    })
}

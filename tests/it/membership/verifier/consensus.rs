//! Sections 6 and 7 of the specification: the items and consensus of one voter at one height.

use std::collections::{BTreeMap, BTreeSet};

use ed25519_dalek::{Signer, SigningKey};
use interbot_testkit::vectors::hex;
use serde_json::{Value, json};

use super::Misreading::*;
use super::encoding::*;
use super::ledger::{State, option};
use super::require;

const PROPOSE: u8 = 0;
const PREVOTE: u8 = 1;
const PRECOMMIT: u8 = 2;

/// The consensus messages that a voter has stored.
#[derive(Clone, Default)]
struct Messages {
    /// The round, block id and valid round of each proposal, in order of arrival.
    proposals: Vec<(u32, Hash, Option<u32>)>,
    /// The round, step, voter index and value of each vote.
    votes: BTreeSet<(u32, u8, u16, Option<Hash>)>,
}

pub(super) struct Voter {
    state: State,
    key: SigningKey,
    index: u16,
    /// The encoded transactions of the mempool, oldest first.
    mempool: Vec<Vec<u8>>,
    blocks: BTreeMap<Hash, Vec<u8>>,
    stored: Messages,
    /// The write-ahead log (M-31).
    logged: Messages,

    is_started: bool,
    round: u32,
    step: u8,
    locked: Option<(u32, Hash)>,
    valid: Option<(u32, Hash)>,
    /// The line numbers of the "for the first time" rules that have fired in this round.
    fired: BTreeSet<u8>,
    /// The time in milliseconds.
    now: u64,
    /// The deadline, round and step of each running timer.
    timers: BTreeSet<(u64, u32, u8)>,

    signed: Vec<String>,
    committed: Option<(u32, Hash)>,
}

impl Voter {
    pub(super) fn new(state: State, seed: &[u8; 32]) -> Option<Self> {
        let key = SigningKey::from_bytes(seed);
        let index = state
            .voters()
            .iter()
            .position(|own| own == key.verifying_key().as_bytes())?;
        Some(Self {
            state,
            key,
            index: index as u16,
            mempool: Vec::new(),
            blocks: BTreeMap::new(),
            stored: Messages::default(),
            logged: Messages::default(),
            is_started: false,
            round: 0,
            step: PROPOSE,
            locked: None,
            valid: None,
            fired: BTreeSet::new(),
            now: 0,
            timers: BTreeSet::new(),
            signed: Vec::new(),
            committed: None,
        })
    }

    /// Returns what the voter has done since the last call, in the format of the vectors.
    pub(super) fn take_result(&mut self) -> Value {
        let signed = std::mem::take(&mut self.signed);
        match self.committed {
            Some((round, id)) => json!({ "signed": signed, "round": round, "committed": hex(&id) }),
            None => json!({ "signed": signed, "round": self.round }),
        }
    }

    /// Handles an item from a peer (M-38). Returns its id, or `None` if it is invalid.
    pub(super) fn receive(&mut self, item: &[u8]) -> Option<[u8; 24]> {
        let (reading, branch) = (self.state.reading, self.state.branch);
        let mut id = hash(&reading.labelled("interbot item 1", &[item]));
        match item.split_first()? {
            (0, bytes) => {
                self.state
                    .clone()
                    .apply_operation(&reading.parse(bytes, Reader::signed_operation)?)?;
                self.mempool.push(item.to_vec());
                let (author_and_tag, fields) = bytes.split_at(33);
                let (number, revision) = match author_and_tag[32] {
                    1 => (&fields[..8], fields[41]),
                    2 => (&fields[..8], 0),
                    _ => (&[0; 8][..], 0),
                };
                if !reading.has(OperationIdCoversItem) {
                    let slot = [author_and_tag, number, &[revision]];
                    id = hash(&reading.labelled("interbot operation id 1", &slot));
                }
            }
            (1, bytes) => reading.parse(bytes, |reader| {
                let signer = reader.array()?;
                let (proposal, bytes) = reader.spanned(Reader::numbered_hash)?;
                require(self.state.voters().contains(&signer))?;
                verify(
                    &signer,
                    &reading.labelled("interbot attestation 1", &[&branch, bytes]),
                    &reader.array()?,
                )?;
                if !reading.has(AttestationIdCoversSignature) {
                    id = hash(&reading.labelled("interbot attestation id 1", &[&signer, bytes]));
                }
                self.state.clone().end_period(&proposal)
            })?,
            (2, bytes) => reading.parse(bytes, |reader| {
                let ((sponsor, ..), bytes) = reader.spanned(|r| {
                    Some((
                        r.array()?,
                        r.member_key()?,
                        r.role()?,
                        r.text(32)?,
                        r.text(256)?,
                        r.u64()?,
                    ))
                })?;
                require(self.state.is_member(&sponsor))?;
                verify(
                    &sponsor,
                    &reading.labelled("interbot join request 1", &[&branch, bytes]),
                    &reader.array()?,
                )
            })?,
            (3, bytes) => {
                let message = reading.parse(bytes, Reader::consensus_message)?;
                if let ConsensusMessage::Polka(BlockProposal { round, block, .. }, _) = &message
                    && !reading.has(PolkaIdCoversSignatures)
                {
                    id = hash(
                        &reading.labelled("interbot polka 1", &[&round.to_be_bytes(), &block.id]),
                    );
                }
                self.store(message)?;
            }
            _ => return None,
        }
        // M-29
        let has_block = !self.mempool.is_empty() || !self.stored.proposals.is_empty();
        if !self.is_started && (has_block || reading.has(VotesStartTheHeight)) {
            self.is_started = true;
            self.start_round(0);
        }
        self.run();
        id.first_chunk().copied()
    }

    /// M-24.
    fn leader(&self, round: u32) -> usize {
        let height = self.state.tip.0 + u64::from(!self.state.reading.has(LeaderByParentHeight));
        ((height + u64::from(round)) % self.state.voters().len() as u64) as usize
    }

    /// Authenticates and stores a message (M-26, M-27). Returns `None` if it is invalid.
    fn store(&mut self, message: ConsensusMessage<'_>) -> Option<()> {
        let reading = self.state.reading;
        let is_in_range = |round| round <= self.round + 1 || reading.has(FutureRoundsStored);
        match message {
            ConsensusMessage::Proposal(proposal) => {
                self.verify_proposal(&proposal)?;
                let stored = self
                    .stored
                    .proposals
                    .iter()
                    .filter(|stored| stored.0 == proposal.round)
                    .count();
                let limit = if reading.has(OneProposalPerRound) {
                    1
                } else {
                    2
                };
                if is_in_range(proposal.round) && stored < limit {
                    self.store_proposal(proposal.round, proposal.block.bytes, proposal.valid_round);
                }
            }
            ConsensusMessage::Vote {
                step,
                round,
                value,
                voter,
                signature,
            } => {
                let key = *self.state.voters().get(usize::from(voter))?;
                verify(
                    &key,
                    &self.state.statement(step, round, value, None),
                    &signature,
                )?;
                let has_voted = self
                    .stored
                    .votes
                    .iter()
                    .any(|vote| (vote.0, vote.1, vote.2) == (round, step, voter));
                if is_in_range(round) && (!has_voted || reading.has(SecondVotesStored)) {
                    self.stored.votes.insert((round, step, voter, value));
                }
            }
            ConsensusMessage::Polka(proposal, signatures) => {
                let (round, value) = (proposal.round, Some(proposal.block.id));
                self.verify_proposal(&proposal)?;
                self.state.verify_quorum(
                    &self.state.statement(PREVOTE, round, value, None),
                    &signatures,
                )?;
                if is_in_range(round) {
                    self.store_proposal(round, proposal.block.bytes, proposal.valid_round);
                    for (voter, _) in signatures {
                        let has_voted = self
                            .stored
                            .votes
                            .iter()
                            .any(|vote| (vote.0, vote.1, vote.2) == (round, PREVOTE, voter));
                        if !(has_voted && reading.has(PolkaObeysVoteLimit)) {
                            self.stored.votes.insert((round, PREVOTE, voter, value));
                        }
                    }
                }
            }
        }
        Some(())
    }

    fn verify_proposal(&self, proposal: &BlockProposal<'_>) -> Option<()> {
        let BlockProposal {
            round,
            valid_round,
            block,
            signature,
        } = proposal;
        let bound = round.saturating_add(self.state.reading.has(ValidRoundMayEqualRound).into());
        require(valid_round.is_none_or(|valid_round| valid_round < bound))?;
        require(
            matches!(block.body, Body::Transactions(_))
                || self.state.reading.has(RecoveryMayBeProposed),
        )?;
        let statement = self
            .state
            .statement(PROPOSE, *round, Some(block.id), *valid_round);
        verify(
            &self.state.voters()[self.leader(*round)],
            &statement,
            signature,
        )?;
        self.state.clone().execute(block)
    }

    fn store_proposal(&mut self, round: u32, block: &[u8], valid_round: Option<u32>) -> Hash {
        let id = hash(&self.state.reading.labelled("interbot block 1", &[block]));
        self.blocks.insert(id, block.to_vec());
        if !self.stored.proposals.contains(&(round, id, valid_round)) {
            self.stored.proposals.push((round, id, valid_round));
        }
        id
    }

    /// Counts the distinct voters that have a vote in `round` which satisfies `filter`.
    fn count(&self, round: u32, filter: impl Fn(u8, Option<Hash>) -> bool) -> usize {
        let votes = self
            .stored
            .votes
            .iter()
            .filter(|vote| vote.0 == round && filter(vote.1, vote.3));
        votes.map(|vote| vote.2).collect::<BTreeSet<_>>().len()
    }

    fn has_quorum(&self, round: u32, step: u8, value: Option<Hash>) -> bool {
        self.count(round, |s, v| (s, v) == (step, value)) >= self.state.thresholds().quorum
    }

    /// M-30.
    fn set_timer(&mut self, step: u8) {
        let round = if self.state.reading.has(TimeoutsDoNotGrow) {
            0
        } else {
            u64::from(self.round)
        };
        let millis = if step == PROPOSE {
            2000 + 1000 * round
        } else {
            500 * (round + 1)
        };
        self.timers
            .insert((self.now + millis.min(60_000), self.round, step));
    }

    /// M-31.
    fn send(&mut self, message: &[&[u8]]) {
        self.logged = self.stored.clone();
        self.signed.push(hex(&message.concat()));
    }

    fn vote(&mut self, step: u8, value: Option<Hash>) {
        let signature = self
            .key
            .sign(&self.state.statement(step, self.round, value, None))
            .to_bytes();
        let message = [
            &[1, step][..],
            &self.round.to_be_bytes(),
            &option(value),
            &self.index.to_be_bytes(),
            &signature,
        ];
        self.stored
            .votes
            .insert((self.round, step, self.index, value));
        self.send(&message);
        self.step = step;
    }

    /// Line 11.
    fn start_round(&mut self, round: u32) {
        (self.round, self.step) = (round, PROPOSE);
        self.fired.clear();
        if self.state.reading.has(LockEndsWithRound) {
            self.locked = None;
        }
        self.set_timer(PROPOSE);
        if self.leader(round) == usize::from(self.index) {
            let value = if self.state.reading.has(LeaderProposesLockedValue) {
                self.locked
            } else {
                self.valid
            };
            let block = value.map_or_else(|| self.new_block(), |(_, id)| self.blocks[&id].clone());
            let valid_round = value.map(|(round, _)| round);
            let id = self.store_proposal(round, &block, valid_round);
            let signature = self
                .key
                .sign(&self.state.statement(PROPOSE, round, Some(id), valid_round))
                .to_bytes();
            let message = [
                &[0][..],
                &round.to_be_bytes(),
                &option(valid_round.map(u32::to_be_bytes)),
                &block,
                &signature,
            ];
            self.send(&message);
        }
    }

    /// M-29, for a mempool whose operations all fit and do not conflict.
    fn new_block(&self) -> Vec<u8> {
        let (height, id) = self.state.tip;
        let count = (self.mempool.len() as u16).to_be_bytes();
        [
            &height.to_be_bytes()[..],
            &id,
            &[0],
            &count,
            &self.mempool.concat(),
        ]
        .concat()
    }

    /// Lets `millis` pass (lines 57, 61 and 65).
    pub(super) fn wait(&mut self, millis: u64) {
        let end = self.now + millis;
        while let Some((deadline, round, step)) =
            self.timers.first().copied().filter(|timer| timer.0 <= end)
        {
            self.timers.pop_first();
            self.now = deadline;
            if round == self.round && step == PRECOMMIT {
                self.start_round(round + 1);
            } else if round == self.round && step == self.step {
                self.vote(step + 1, None);
            }
            self.run();
        }
        self.now = end;
    }

    /// M-32.
    pub(super) fn restart(&mut self) {
        self.stored = self.logged.clone();
        self.mempool.clear();
        self.timers.clear();
        let own = || {
            self.stored
                .votes
                .iter()
                .rev()
                .filter(|vote| vote.2 == self.index)
        };
        let mut precommits = own()
            .filter(|vote| vote.1 == PRECOMMIT)
            .map(|vote| Some((vote.0, vote.3?)));
        self.locked = if self.state.reading.has(NilPrecommitUnlocksAtRestart) {
            precommits.next().flatten()
        } else {
            precommits.flatten().next()
        };
        (self.round, self.step) = own().next().map_or((0, PROPOSE), |vote| (vote.0, vote.1));
        self.valid = self.locked;
        self.fired.clear();
        self.run();
    }

    /// Applies the rules of M-25 until none applies.
    fn run(&mut self) {
        while self.is_started && self.committed.is_none() && self.apply_first_rule() {}
    }

    fn apply_first_rule(&mut self) -> bool {
        let (reading, round, step) = (self.state.reading, self.round, self.step);
        let thresholds = self.state.thresholds();
        let current = || {
            let stored = self.stored.proposals.iter().copied();
            let stored = stored.filter(move |proposal| proposal.0 == round);
            // M-28
            let implied = (stored.clone())
                .filter(|&(round, id, _)| self.has_quorum(round, PREVOTE, Some(id)))
                .map(|(round, id, _)| (round, id, None));
            stored.chain(implied)
        };
        let any_quorum = |step| self.count(round, |s, _| s == step) >= thresholds.quorum;

        let decided = self.stored.proposals.iter().copied().find(|&(r, id, _)| {
            self.has_quorum(r, PRECOMMIT, Some(id))
                && (r == round || !reading.has(CommitOnlyInCurrentRound))
        });
        let later = self.stored.votes.iter().map(|vote| vote.0).rfind(|&r| {
            let senders = if reading.has(SkipCountsVotes) {
                self.stored.votes.iter().filter(|vote| vote.0 == r).count()
            } else {
                self.count(r, |s, _| s == PREVOTE || !reading.has(SkipOnlyOnPrevotes))
            };
            r > round && senders >= thresholds.skip
        });
        let justified = current().find(|&(_, id, vr)| {
            vr.is_none_or(|vr| {
                self.has_quorum(vr, PREVOTE, Some(id)) || reading.has(ValidRoundTakenOnTrust)
            })
        });
        let polka = current().find(|&(_, id, _)| self.has_quorum(round, PREVOTE, Some(id)));

        if let Some((r, id, _)) = decided {
            // Line 49.
            self.committed = Some((r, id));
        } else if let Some(r) = later {
            // Line 55.
            self.start_round(r);
        } else if let (Some((_, id, vr)), PROPOSE) = (justified, step) {
            // Lines 22 and 28.
            let is_free = self.locked.is_none_or(|(locked_round, locked_id)| {
                let unlocks = if reading.has(AnyPolkaUnlocks) {
                    vr.is_some()
                } else {
                    Some(locked_round) <= vr
                };
                (unlocks && !reading.has(LocksAreFinal)) || locked_id == id
            });
            self.vote(PREVOTE, is_free.then_some(id));
        } else if let Some((_, id, _)) =
            polka.filter(|_| step >= PREVOTE && !self.fired.contains(&36))
        {
            self.fired.insert(36);
            if step == PREVOTE {
                self.locked = Some((round, id));
                self.vote(PRECOMMIT, Some(id));
            }
            self.valid = Some((round, id));
        } else if step == PREVOTE
            && self.has_quorum(round, PREVOTE, None)
            && !reading.has(NilPolkaWaitsForTimer)
        {
            // Line 44.
            self.vote(PRECOMMIT, None);
        } else if step == PREVOTE && any_quorum(PREVOTE) && !self.fired.contains(&34) {
            self.fired.insert(34);
            self.set_timer(PREVOTE);
        } else if any_quorum(PRECOMMIT) && !self.fired.contains(&47) {
            self.fired.insert(47);
            self.set_timer(PRECOMMIT);
        } else {
            return false;
        }
        true
    }
}

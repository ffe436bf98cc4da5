//! Runs [`Tendermint`] for one height with real messages (rules M-26 to M-32).
//!
//! | duty | where |
//! | --- | --- |
//! | Log before sending, and never contradict the log | [`Driver::sign`], [`Driver::restart_core`] |
//! | Resend messages that a link has lost | `gossip.rs` |
//! | Relay other voters' messages | [`DriverOutput::Relay`] |
//! | Spread the polka behind a lock | [`Driver::relay_polka`], [`Driver::lead`] |
//! | Sign only if there is a valid block | [`Driver::start`] |
//! | Authenticate messages | [`Driver::handle_message`] |
//! | Bound memory and rounds | [`Driver::is_admissible`] |
//! | Produce certificates | [`Driver::decide`], `sync.rs` |
//! | Cap timeouts | [`timeout`] |

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::super::block::{Block, BlockId, Certificate, CommittedBlock};
use super::super::codec::Signature;
use super::super::evidence::Evidence;
use super::super::governance::{self, InvalidBlock};
use super::super::message::MembershipViolation;
use super::super::state::MembershipState;
use super::super::transaction::{QuorumSignatures, VoterIndex};
use super::message::{BlockProposal, ConsensusMessage, ConsensusVote, Polka, Statement};
use super::tendermint::{
    ConsensusInput, ConsensusOutput, ConsensusParams, RoundStep, Tendermint, VoteKind,
};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::BotId;
use crate::macros::{debug, trace};
use crate::time::Instant;

/// The longest timeout of any step (M-30).
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of proposals that are stored per round, not counting one in a polka (M-27).
const MAX_PROPOSALS_PER_ROUND: usize = 2;

/// Returns the factor by which all timeouts are stretched for this number of voters (M-30).
///
/// In a large community a message takes more hops, and a round that times out wastes traffic that
/// is quadratic in the number of voters.
pub(crate) const fn timeout_factor(voters: usize) -> u32 {
    voters.div_ceil(20) as u32
}

/// Returns the timeout of a step, which grows with the round and the number of voters (M-30).
/// It never depends on the voting period.
fn timeout(round: u32, step: RoundStep, voters: usize) -> Duration {
    let (initial_ms, increment_ms) = match step {
        RoundStep::Propose => (2_000, 1_000),
        RoundStep::Prevote | RoundStep::Precommit => (500, 500),
    };
    let base = Duration::from_millis(initial_ms + increment_ms * u64::from(round));
    (base * timeout_factor(voters)).min(MAX_TIMEOUT)
}

/// An output of the consensus [`Driver`].
pub(in super::super) enum DriverOutput {
    /// Offer this message to all peers until the height ends.
    Relay(ConsensusMessage),
    /// Append `received` and `signed` to the write-ahead log in one write. Once it is durable, pass
    /// `signed` to [`Driver::insert`].
    Log {
        /// The messages that were stored since the previous write.
        received: Vec<ConsensusMessage>,
        /// The message that this bot has just signed.
        signed: ConsensusMessage,
    },
    /// This bot leads `round`. Call [`Driver::propose`].
    NeedBlock { round: u32 },
    /// A voter has signed two conflicting messages.
    Equivocation(Evidence),
    /// The height is decided. The block has been verified.
    Commit(CommittedBlock),
}

/// The stored messages of one round.
#[derive(Default)]
struct RoundMessages {
    proposals: Vec<(BlockId, BlockProposal)>,
    /// The votes by type and voter. A second one is stored only if a polka contains it.
    votes: BTreeMap<(VoteKind, VoterIndex), Vec<ConsensusVote>>,
    /// The block for which this round has a polka.
    polka: Option<BlockId>,
}

impl RoundMessages {
    /// Returns a proposal without a valid round for the block of this `round`'s polka (M-28).
    ///
    /// Algorithm 1 assumes that everyone receives the proposal which the quorum has prevoted for.
    /// A malicious leader can displace it with variants whose valid round is unjustified, and so
    /// keep a bot in the propose step, where it ignores the polka. This input is safe, because the
    /// leader could have sent it.
    fn implied_proposal(&self, round: u32) -> Option<ConsensusInput<BlockId>> {
        Some(ConsensusInput::Proposal {
            round,
            value: self.polka?,
            valid_round: None,
        })
    }

    /// Returns the signatures of `quorum` votes of type `kind` for `block`, if there are that many.
    fn quorum_for(
        &self,
        kind: VoteKind,
        block: BlockId,
        quorum: usize,
    ) -> Option<QuorumSignatures> {
        let votes = self.votes.values().flatten();
        let matching = votes.filter(|vote| vote.kind == kind && vote.block == Some(block));
        QuorumSignatures::collect(matching.map(|vote| (vote.signer, vote.signature)), quorum)
    }
}

/// Consensus on the block that follows one state of the ledger.
///
/// Every member runs a driver, so that learners can relay messages within the same bounds. It
/// follows the rounds from the first stored message, but signs only on a voter, after both
/// [`Driver::enable_signing`] and the start of the height.
pub(in super::super) struct Driver {
    /// The state that the parent block left.
    state: MembershipState,
    params: ConsensusParams,
    core: Tendermint<BlockId>,
    signer: Option<Arc<dyn Signer>>,
    rounds: BTreeMap<u32, RoundMessages>,
    /// The highest round that this bot has entered at this height.
    highest_round: u32,
    /// The value of every message that the local key is known to have signed at this height.
    signed: BTreeMap<(u32, RoundStep), Option<BlockId>>,
    /// The stored messages that are not in the write-ahead log yet. Empty on a non-voter.
    unlogged: Vec<ConsensusMessage>,
    timers: BTreeMap<(u32, RoundStep), Instant>,
    started_at: Option<Instant>,
    outputs: VecDeque<DriverOutput>,
}

impl Driver {
    /// Prepares consensus on the block after `state`, on the bot with the key `local`.
    pub(in super::super) fn new(state: &MembershipState, local: &BotId) -> Self {
        let thresholds = state.thresholds();
        let params = ConsensusParams {
            height: state.tip().height + 1,
            voters: thresholds.voters,
            quorum: thresholds.quorum,
            // The paper's f + 1 is 1 if f = 0, which would let a single voter drag the others
            // through the rounds. M-25 therefore requires two, unless the quorum is smaller.
            skip_threshold: (thresholds.max_faulty + 1).max(2).min(thresholds.quorum),
            local: state.voter_index(local),
        };
        Self {
            state: state.clone(),
            params,
            core: Tendermint::new(params),
            signer: None,
            rounds: BTreeMap::new(),
            highest_round: 0,
            signed: BTreeMap::new(),
            unlogged: Vec::new(),
            timers: BTreeMap::new(),
            started_at: None,
            outputs: VecDeque::new(),
        }
    }

    /// Stores the messages of the write-ahead log after a restart.
    pub(in super::super) fn restore(&mut self, now: Instant, log: Vec<ConsensusMessage>) {
        for message in log {
            self.insert(now, message);
        }
        self.unlogged.clear();
    }

    /// Lets the driver sign from now on, continuing after the last message of the local key.
    pub(in super::super) fn enable_signing(&mut self, now: Instant, signer: Arc<dyn Signer>) {
        self.signer = Some(signer);
        if self.started_at.is_some() && self.params.local.is_some() {
            self.restart_core(now);
        }
    }

    /// Starts the height unless it has been started. Call this only if a valid block can be built,
    /// so that an idle community signs nothing (M-29).
    pub(in super::super) fn start(&mut self, now: Instant) {
        if self.started_at.is_none() {
            self.started_at = Some(now);
            self.restart_core(now);
        }
    }

    /// Returns the time at which this bot started the height, or `None` if it is idle.
    pub(in super::super) const fn started_at(&self) -> Option<Instant> {
        self.started_at
    }

    /// Returns the highest round that this bot has entered. It accepts messages up to the next.
    pub(in super::super) const fn round(&self) -> u32 {
        self.highest_round
    }

    /// Returns `true` if the voter `key` has voted in the current or the previous round.
    pub(in super::super) fn has_recent_vote(&self, key: &BotId) -> bool {
        let index = self.state.voter_index(key);
        self.rounds
            .range(self.highest_round.saturating_sub(1)..)
            .flat_map(|(_, messages)| messages.votes.keys())
            .any(|(_, signer)| Some(*signer) == index)
    }

    pub(in super::super) fn poll(&mut self) -> Option<DriverOutput> {
        self.outputs.pop_front()
    }

    pub(in super::super) fn wake_at(&self) -> Option<Instant> {
        self.timers.values().min().copied()
    }

    /// Fires the round timers that are due.
    pub(in super::super) fn handle_timeout(&mut self, now: Instant) {
        while let Some((&(round, step), _)) = self.timers.iter().find(|(_, at)| **at <= now) {
            self.timers.remove(&(round, step));
            self.feed(now, ConsensusInput::Timeout { round, step });
        }
    }

    /// Authenticates a message from a peer, and stores it if it is within the bounds (M-26, M-27).
    ///
    /// Validity depends only on the parent block, so an honest peer never relays an invalid
    /// message.
    pub(in super::super) fn handle_message(
        &mut self,
        now: Instant,
        message: ConsensusMessage,
        crypto: &dyn CryptoProvider,
    ) -> Result<(), MembershipViolation> {
        match &message {
            ConsensusMessage::Vote(vote) => {
                self.verify(vote.signer, &vote.statement(), &vote.signature, crypto)?;
            }
            ConsensusMessage::Proposal(proposal) => self.verify_proposal(proposal, crypto)?,
            ConsensusMessage::Polka(Polka { proposal, prevotes }) => {
                // M-26: all prevotes of a polka sign the same statement, for the proposal's block
                // and round.
                let block = Some(proposal.block.id());
                let signed = Statement::vote(VoteKind::Prevote, proposal.round, block)
                    .signed_bytes(self.parent());
                if !prevotes.verify(self.state.voters(), self.params.quorum, &signed, crypto) {
                    return Err(MembershipViolation::InvalidSignature);
                }
                self.verify_proposal(proposal, crypto)?;
            }
        }

        if self.is_admissible(&message) {
            self.insert(now, message);
        } else {
            trace!(
                round = message.round(),
                "dropping consensus message beyond the limits"
            );
            // A second vote of one voter is not stored, but it may still be evidence (M-45).
            if let ConsensusMessage::Vote(vote) = &message {
                self.check_equivocation(vote);
            }
        }
        Ok(())
    }

    /// Checks that the voter `signer` has signed `statement` at this height.
    fn verify(
        &self,
        signer: VoterIndex,
        statement: &Statement,
        signature: &Signature,
        crypto: &dyn CryptoProvider,
    ) -> Result<(), MembershipViolation> {
        let message = statement.signed_bytes(self.parent());
        match self.state.voters().get(usize::from(signer)) {
            Some(key) if crypto.verify(key.as_bytes(), &message, signature) => Ok(()),
            _ => Err(MembershipViolation::InvalidSignature),
        }
    }

    /// Checks that `proposal` is from the leader of its round, and has a valid block (M-26).
    fn verify_proposal(
        &self,
        proposal: &BlockProposal,
        crypto: &dyn CryptoProvider,
    ) -> Result<(), MembershipViolation> {
        let leader = self.params.leader(proposal.round);
        self.verify(leader, &proposal.statement(), &proposal.signature, crypto)?;

        if proposal.valid_round >= Some(proposal.round) {
            return Err(MembershipViolation::InvalidValidRound);
        }
        // M-23: only an owner's checkpoint authorises a recovery block, and consensus never does.
        if proposal.block.is_recovery() {
            return Err(InvalidBlock::UntrustedRecovery.into());
        }

        // A block that is already stored has been executed before.
        if self.block(proposal.block.id()).is_none() {
            governance::execute(&self.state, &proposal.block, crypto)?;
        }
        Ok(())
    }

    /// Returns `true` if there is room for `message` (M-27).
    ///
    /// A bot that lags behind advances one round at a time, so memory grows only with the rounds
    /// that an honest voter has reached.
    fn is_admissible(&self, message: &ConsensusMessage) -> bool {
        if message.round() > self.highest_round.saturating_add(1) {
            return false;
        }

        let Some(stored) = self.rounds.get(&message.round()) else {
            return true;
        };
        match message {
            ConsensusMessage::Proposal(_) => stored.proposals.len() < MAX_PROPOSALS_PER_ROUND,
            ConsensusMessage::Vote(vote) => !stored.votes.contains_key(&(vote.kind, vote.signer)),
            ConsensusMessage::Polka(_) => stored.polka.is_none(),
        }
    }

    /// Stores and relays an authentic message regardless of the bounds, and passes it to the core.
    pub(in super::super) fn insert(&mut self, now: Instant, message: ConsensusMessage) {
        let round = message.round();
        let signed_before = self.signed.len();

        // Store the message, and collect the core's inputs for the parts that are new. A polka is
        // stored as its proposal and its individual prevotes.
        let mut inputs = Vec::new();
        match message {
            ConsensusMessage::Proposal(proposal) => inputs.extend(self.store_proposal(proposal)),
            ConsensusMessage::Vote(vote) => inputs.extend(self.store_vote(vote)),
            ConsensusMessage::Polka(Polka { proposal, prevotes }) => {
                let block = Some(proposal.block.id());
                inputs.extend(self.store_proposal(proposal));
                for (signer, signature) in prevotes.0 {
                    let vote = ConsensusVote {
                        kind: VoteKind::Prevote,
                        round,
                        block,
                        signer,
                        signature,
                    };
                    inputs.extend(self.store_vote(vote));
                }
            }
        }

        // The message may have completed a polka, which also counts as a proposal (M-28).
        self.relay_polka(round);
        let stored = self.rounds.get(&round);
        inputs.extend(stored.and_then(|stored| stored.implied_proposal(round)));

        // `signed` grows here only for a message of the local key that this run did not sign. It
        // comes from the log, from before a restored backup, or from a second copy of the bot.
        let has_unknown_own = self.signed.len() > signed_before;
        let has_proposal = stored.is_some_and(|stored| !stored.proposals.is_empty());
        let is_core_idle = self.core.step().is_none();

        // Starting or restarting rebuilds the core from all stored messages, including `inputs`.
        if has_proposal && self.started_at.is_none() {
            // M-29.1: a valid proposal proves that there is a block to decide.
            self.start(now);
        } else if has_unknown_own || is_core_idle {
            // The core must continue after the local key's last message (M-32). It also has to
            // follow the rounds before the height starts, because the only proposal may be in a
            // round that is still out of bounds (M-29.3).
            self.restart_core(now);
        } else {
            for input in inputs {
                self.feed(now, input);
            }
        }
    }

    /// Stores a proposal. Returns the core's input, or `None` if the proposal was already stored.
    fn store_proposal(&mut self, proposal: BlockProposal) -> Option<ConsensusInput<BlockId>> {
        let statement = proposal.statement();
        let value = proposal.block.id();
        let leader = self.params.leader(proposal.round);

        let stored = &mut self.rounds.entry(proposal.round).or_default().proposals;
        let is_stored = stored
            .iter()
            .any(|(id, other)| *id == value && other.valid_round == proposal.valid_round);
        if is_stored {
            return None;
        }

        // An honest leader makes one proposal per round, so a second one is evidence (M-45).
        let first = stored
            .first()
            .map(|(_, first)| (first.statement(), first.signature));
        stored.push((value, proposal.clone()));
        if let Some(first) = first {
            self.report_equivocation(leader, first, (statement, proposal.signature));
        }

        let input = proposal_input(value, &proposal);
        self.on_stored(leader, &statement, ConsensusMessage::Proposal(proposal));
        Some(input)
    }

    /// Stores a vote. Returns the core's input, or `None` if the vote was already stored.
    fn store_vote(&mut self, vote: ConsensusVote) -> Option<ConsensusInput<BlockId>> {
        self.check_equivocation(&vote);

        let votes = &mut self.rounds.entry(vote.round).or_default().votes;
        let stored = votes.entry((vote.kind, vote.signer)).or_default();
        if stored.iter().any(|other| other.block == vote.block) {
            return None;
        }

        stored.push(vote);
        self.on_stored(vote.signer, &vote.statement(), ConsensusMessage::Vote(vote));
        Some(vote_input(&vote))
    }

    /// Relays a newly stored message, and queues it for the log unless it is already there.
    fn on_stored(&mut self, signer: VoterIndex, statement: &Statement, message: ConsensusMessage) {
        let slot = (statement.round, statement.step);
        let is_own = self.params.local == Some(signer);
        // A message that this run has signed was logged before it was stored (M-31).
        let is_logged = is_own && self.signed.get(&slot) == Some(&statement.block);
        if is_own {
            self.signed.entry(slot).or_insert(statement.block);
        }

        // Only a voter keeps a log.
        if self.params.local.is_some() && !is_logged {
            self.unlogged.push(message.clone());
        }
        self.outputs.push_back(DriverOutput::Relay(message));
    }

    /// Relays the polka of `round` once the stored messages form one (M-28).
    fn relay_polka(&mut self, round: u32) {
        let Some(stored) = self.rounds.get_mut(&round) else {
            return;
        };
        if stored.polka.is_some() {
            return;
        }

        let polka = stored.proposals.iter().find_map(|(id, proposal)| {
            let prevotes = stored.quorum_for(VoteKind::Prevote, *id, self.params.quorum)?;
            Some(Polka {
                proposal: proposal.clone(),
                prevotes,
            })
        });
        if let Some(polka) = polka {
            stored.polka = Some(polka.proposal.block.id());
            self.outputs
                .push_back(DriverOutput::Relay(ConsensusMessage::Polka(polka)));
        }
    }

    /// Reports the signer of `vote` if it has cast a different vote of that type in that round.
    fn check_equivocation(&mut self, vote: &ConsensusVote) {
        let stored = self.rounds.get(&vote.round);
        let first = stored.and_then(|stored| stored.votes.get(&(vote.kind, vote.signer))?.first());
        if let Some(first) = first
            && first.block != vote.block
        {
            let first = (first.statement(), first.signature);
            self.report_equivocation(vote.signer, first, (vote.statement(), vote.signature));
        }
    }

    fn report_equivocation(
        &mut self,
        signer: VoterIndex,
        first: (Statement, Signature),
        second: (Statement, Signature),
    ) {
        let voter = self.state.voters()[usize::from(signer)];
        let evidence = Evidence::new(voter, self.state.tip(), first, second);
        self.outputs.push_back(DriverOutput::Equivocation(evidence));
    }

    /// Rebuilds the core from the stored messages, and starts it after the last message that the
    /// local key signed (M-32).
    ///
    /// A voter's own messages determine its round, step and lock. One procedure therefore
    /// serves both a replayed log and messages that peers return after a restored backup.
    fn restart_core(&mut self, now: Instant) {
        self.timers.clear();
        self.core = Tendermint::new(self.params);

        for (&round, stored) in &self.rounds {
            let proposals = stored
                .proposals
                .iter()
                .map(|(id, proposal)| proposal_input(*id, proposal))
                .chain(stored.implied_proposal(round));
            for input in proposals.chain(stored.votes.values().flatten().map(vote_input)) {
                // The core has no outputs before it is started.
                self.core.handle(input);
            }
        }

        // The voter is locked on its last precommit that was not for nil.
        let mut latest_first = self.signed.iter().rev();
        let locked = latest_first.find_map(|(&(round, step), &block)| match (step, block) {
            (RoundStep::Precommit, Some(block)) => Some((round, block)),
            _ => None,
        });
        // Continue at the round and step of the last own message, so as not to sign for them again.
        // A key that has signed nothing starts at round 0.
        let input = match self.signed.last_key_value() {
            Some((&(round, step), _)) => ConsensusInput::Resume {
                round,
                step,
                locked,
            },
            None => ConsensusInput::Start,
        };
        self.feed(now, input);
    }

    /// Proposes `block` in response to [`DriverOutput::NeedBlock`].
    ///
    /// If the mempool yields no block, the leader repeats one that was proposed earlier. Otherwise
    /// a transaction that exists only in a failed proposal would keep the rounds going forever
    /// (M-29).
    pub(in super::super) fn propose(&mut self, round: u32, block: Option<Block>) {
        let earlier = || Some(self.proposals().next()?.1.block.clone());
        let Some(block) = block.or_else(earlier) else {
            return;
        };

        // The core proposes nothing if it has left the propose step of `round` in the meantime.
        let value = block.id();
        for output in self.core.handle(ConsensusInput::Value { round, value }) {
            if let ConsensusOutput::Propose {
                round, valid_round, ..
            } = output
            {
                self.sign_proposal(round, valid_round, block.clone());
            }
        }
    }

    /// Passes an input to the core and executes its outputs.
    fn feed(&mut self, now: Instant, input: ConsensusInput<BlockId>) {
        for output in self.core.handle(input) {
            match output {
                ConsensusOutput::ScheduleTimeout { round, step } => {
                    self.timers.insert(
                        (round, step),
                        now + timeout(round, step, self.params.voters),
                    );
                }
                // This bot leads the round. The core either asks for a new block, or repeats its
                // `validValue`. `lead` may know a later polka than the core, so it chooses the
                // block in both cases.
                ConsensusOutput::GetValue { round } => self.lead(round, None),
                ConsensusOutput::Propose {
                    round,
                    value,
                    valid_round,
                } => self.lead(round, valid_round.map(|valid_round| (valid_round, value))),
                ConsensusOutput::Vote { kind, round, value } => self.sign_vote(kind, round, value),
                ConsensusOutput::Decide { round, value } => self.decide(round, value),
            }
        }

        // The input may have moved the core to another round. The timers of other rounds can no
        // longer have an effect, and `highest_round` determines which messages are admissible.
        let round = self.core.round();
        self.timers
            .retain(|(timer_round, _), _| *timer_round == round);
        if round > self.highest_round {
            debug!(
                height = self.params.height,
                round, "entering consensus round"
            );
            self.highest_round = round;
        }
    }

    /// Proposes the block of the latest polka before `round`, or else asks for a new block (M-25).
    /// `valid` is the core's `validRound` and `validValue`.
    ///
    /// The core overlooks a polka that arrives after its round. Malicious leaders could use that to
    /// keep one voter locked on a block that no honest leader proposes.
    fn lead(&mut self, round: u32, valid: Option<(u32, BlockId)>) {
        let mut earlier = self.rounds.range(..round).rev();
        let polka = earlier.find_map(|(&round, stored)| Some((round, stored.polka?)));

        match polka.max(valid) {
            Some((valid_round, id)) => {
                // After a restored backup, this bot may know its lock from its own precommit but
                // lack the block. It then proposes nothing.
                if let Some(block) = self.block(id).cloned() {
                    self.sign_proposal(round, Some(valid_round), block);
                }
            }
            None if self.active_signer().is_some() => {
                self.outputs.push_back(DriverOutput::NeedBlock { round });
            }
            None => {}
        }
    }

    fn sign_proposal(&mut self, round: u32, valid_round: Option<u32>, block: Block) {
        let unsigned = BlockProposal {
            round,
            valid_round,
            block,
            signature: [0; 64],
        };
        if let Some((_, signature)) = self.sign(&unsigned.statement()) {
            self.log(ConsensusMessage::Proposal(BlockProposal {
                signature,
                ..unsigned
            }));
        }
    }

    fn sign_vote(&mut self, kind: VoteKind, round: u32, block: Option<BlockId>) {
        if let Some((signer, signature)) = self.sign(&Statement::vote(kind, round, block)) {
            self.log(ConsensusMessage::Vote(ConsensusVote {
                kind,
                round,
                block,
                signer,
                signature,
            }));
        }
    }

    /// Signs `statement` if signing is enabled and the local key has signed nothing for the same or
    /// a later step (M-32).
    fn sign(&mut self, statement: &Statement) -> Option<(VoterIndex, Signature)> {
        let local = self.params.local?;
        let signer = self.active_signer()?.clone();

        let slot = (statement.round, statement.step);
        if self.signed.range(slot..).next().is_some() {
            return None;
        }

        self.signed.insert(slot, statement.block);
        Some((local, signer.sign(&statement.signed_bytes(self.parent()))))
    }

    /// Returns the signer if signing is enabled and the height has been started (M-29, M-33).
    fn active_signer(&self) -> Option<&Arc<dyn Signer>> {
        self.signer.as_ref().filter(|_| self.started_at.is_some())
    }

    /// Requests the log write that must precede any use of `signed`, even in a certificate (M-31).
    fn log(&mut self, signed: ConsensusMessage) {
        let received = core::mem::take(&mut self.unlogged);
        self.outputs
            .push_back(DriverOutput::Log { received, signed });
    }

    /// Assembles the decided block with its certificate (M-22).
    fn decide(&mut self, round: u32, id: BlockId) {
        let signatures = self.rounds[&round]
            .quorum_for(VoteKind::Precommit, id, self.params.quorum)
            .expect("the core decides only on a quorum of stored precommits");
        let block = self
            .block(id)
            .expect("the core decides only on a stored proposal")
            .clone();
        let certificate = Some(Certificate { round, signatures });
        self.outputs
            .push_back(DriverOutput::Commit(CommittedBlock { block, certificate }));
    }

    fn proposals(&self) -> impl Iterator<Item = &(BlockId, BlockProposal)> {
        self.rounds.values().flat_map(|stored| &stored.proposals)
    }

    /// Returns the block `id` if any stored proposal contains it. Such a block is valid.
    fn block(&self, id: BlockId) -> Option<&Block> {
        self.proposals()
            .find(|(other, _)| *other == id)
            .map(|(_, proposal)| &proposal.block)
    }

    fn parent(&self) -> BlockId {
        self.state.tip().id
    }
}

fn proposal_input(value: BlockId, proposal: &BlockProposal) -> ConsensusInput<BlockId> {
    ConsensusInput::Proposal {
        round: proposal.round,
        value,
        valid_round: proposal.valid_round,
    }
}

fn vote_input(vote: &ConsensusVote) -> ConsensusInput<BlockId> {
    ConsensusInput::Vote {
        kind: vote.kind,
        round: vote.round,
        sender: vote.signer,
        value: vote.block,
    }
}

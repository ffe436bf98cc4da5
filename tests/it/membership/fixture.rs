//! Hand-made ledgers, and one bot whose peers the test plays. Both use real signatures and
//! involve no randomness, so that they can produce test vectors.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use interbot::crypto::{CryptoProvider, RustCrypto, Signer};
use interbot::internal::protocol::membership::consensus::{
    BlockProposal, ConsensusMessage, ConsensusVote, Polka, Statement, VoteKind,
};
use interbot::internal::protocol::membership::*;
use interbot::internal::storage;
use interbot::internal::storage::RestoreError;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot::{BotId, CommunityId, Identity, Instant, LinkId, Now, UnixMillis};

/// The wall-clock time at which a [`Subject`] starts.
pub(super) const START: UnixMillis = UnixMillis(1_800_000_000_000);
const AT_START: Now = Now {
    instant: Instant::ZERO,
    wall: START,
};

/// The seeds and identities of the test keys, in key order.
pub(super) static KEYS: LazyLock<Vec<([u8; 32], Identity)>> = LazyLock::new(|| {
    let mut keys: Vec<_> = (1..=101)
        .map(|byte| ([byte; 32], Identity::from_seed([byte; 32])))
        .collect();
    keys.sort_by_key(|(_, identity)| identity.id());
    keys
});

/// Returns the key with this number. Keys are numbered in key order.
pub(super) fn key(number: usize) -> BotId {
    KEYS[number].1.id()
}

pub(super) fn number_of(key: &BotId) -> usize {
    KEYS.binary_search_by_key(key, |(_, identity)| identity.id())
        .expect("a test key")
}

pub(super) fn signer(number: usize) -> Box<dyn Signer> {
    KEYS[number].1.signer(&RustCrypto)
}

pub(super) fn set_role(subject: usize, role: MemberRole, name: &str) -> Change {
    Change::SetRole {
        key: key(subject),
        role,
        name: name.into(),
    }
}

pub(super) fn remove(subject: usize, cutoff: u64) -> Change {
    Change::Remove {
        key: key(subject),
        cutoff: UnixMillis(cutoff),
    }
}

/// Returns the signatures of `message` by the voters of `state` with these indices.
pub(super) fn signatures(
    state: &MembershipState,
    indices: impl IntoIterator<Item = usize>,
    message: &[u8],
) -> QuorumSignatures {
    let sign = |index: usize| {
        (
            index as u16,
            signer(number_of(&state.voters()[index])).sign(message),
        )
    };
    QuorumSignatures(indices.into_iter().map(sign).collect())
}

/// A ledger with a next block under construction. The methods that are named after a transaction
/// add it to that block, whether it is valid or not.
#[derive(Clone)]
pub(super) struct Chain {
    pub(super) ledger: Ledger,
    pending: Vec<Transaction>,
    /// The state after the longest valid prefix of `pending`.
    pub(super) draft: MembershipState,
}

impl Chain {
    /// Creates a community whose founders are the first `founders` keys.
    pub(super) fn new(founders: usize, rules: Rules) -> Self {
        let founders: Vec<_> = KEYS[..founders]
            .iter()
            .map(|(_, identity)| (identity, ""))
            .collect();
        let genesis = Genesis::create(rules, [7; 16], "test", &founders, &RustCrypto)
            .expect("a valid genesis");
        let ledger = Ledger::new(genesis);
        Self {
            draft: ledger.state().clone(),
            ledger,
            pending: Vec::new(),
        }
    }

    /// Creates a community of five with an open proposal, so that an attestation can be valid.
    pub(super) fn with_open_proposal() -> Self {
        let mut chain = Self::new(5, Rules::default());
        chain.propose(4, remove(8, 0));
        chain.commit();
        chain
    }

    /// Returns the id of the oldest open proposal.
    pub(super) fn open_proposal(&self) -> Option<ProposalId> {
        Some(self.draft.proposals().next()?.id)
    }

    pub(super) fn stamp(&self, member: usize) -> u64 {
        self.draft
            .member(&key(member))
            .map_or(0, |member| member.stamp)
    }

    pub(super) fn push(&mut self, transaction: Transaction) {
        self.pending.push(transaction);
        if let Ok((state, _)) = governance::execute(self.ledger.state(), &self.block(), &RustCrypto)
        {
            self.draft = state;
        }
    }

    pub(super) fn sign(&self, author: usize, operation: Operation) -> SignedOperation {
        SignedOperation::sign(
            self.draft.branch(),
            key(author),
            operation,
            &*signer(author),
        )
    }

    pub(super) fn operate(&mut self, author: usize, operation: Operation) {
        self.push(Transaction::Signed(self.sign(author, operation)));
    }

    pub(super) fn sign_propose(
        &self,
        author: usize,
        change: Change,
        reason: &str,
    ) -> SignedOperation {
        self.sign(
            author,
            Operation::Propose {
                stamp: self.stamp(author),
                change,
                reason: reason.into(),
            },
        )
    }

    /// Adds a Propose. The number in the returned id is 0 if the transaction is invalid.
    pub(super) fn propose(&mut self, author: usize, change: Change) -> ProposalId {
        let signed = self.sign_propose(author, change, "");
        let hash = signed.hash(self.draft.branch());
        self.push(Transaction::Signed(signed));
        let opened = self
            .draft
            .proposals()
            .find(|proposal| proposal.id.hash == hash);
        ProposalId {
            number: opened.map_or(0, |proposal| proposal.id.number),
            hash,
        }
    }

    pub(super) fn vote(&mut self, voters: &[usize], proposal: ProposalId, choice: Choice) {
        for &voter in voters {
            self.operate(
                voter,
                Operation::Vote {
                    proposal,
                    choice,
                    revision: 1,
                },
            );
        }
    }

    /// Adds a proposal by the first of the `voters`, and a yes vote by each.
    pub(super) fn approve(&mut self, voters: &[usize], change: Change) -> ProposalId {
        let proposal = self.propose(voters[0], change);
        self.vote(voters, proposal, Choice::Yes);
        proposal
    }

    pub(super) fn leave(&mut self, member: usize, departure: Departure) {
        self.operate(
            member,
            Operation::Leave {
                stamp: self.stamp(member),
                departure,
            },
        );
    }

    pub(super) fn activate(&mut self, member: usize) {
        self.operate(
            member,
            Operation::Activate {
                stamp: self.stamp(member),
            },
        );
    }

    /// Adds a PeriodOver with the attestations of the last `count` voters.
    pub(super) fn attest_by(&mut self, count: usize, proposal: ProposalId) {
        let indices = (0..self.draft.voters().len()).rev().take(count);
        let signatures = signatures(
            &self.draft,
            indices,
            &Attestation::signed_bytes(self.draft.branch(), proposal),
        );
        self.push(Transaction::PeriodOver {
            proposal,
            signatures,
        });
    }

    pub(super) fn end_period(&mut self, proposal: ProposalId) {
        self.attest_by(self.draft.thresholds().quorum, proposal);
    }

    fn block(&self) -> Block {
        Block {
            parent: self.ledger.tip(),
            body: BlockBody::Transactions(self.pending.clone()),
        }
    }

    /// Returns the block under construction, and starts an empty one at the same height.
    pub(super) fn take_block(&mut self) -> Block {
        let block = self.block();
        self.pending.clear();
        self.draft = self.ledger.state().clone();
        block
    }

    /// Returns a block at the next height with one proposal by `author`.
    pub(super) fn block_by(&self, author: usize) -> Block {
        let transaction = Transaction::Signed(self.sign_propose(author, remove(9, 0), ""));
        Block {
            parent: self.ledger.tip(),
            body: BlockBody::Transactions(vec![transaction]),
        }
    }

    /// Adds to `block` the precommits of the first q voters in round 0.
    pub(super) fn certify(&self, block: Block) -> CommittedBlock {
        let state = self.ledger.state();
        let message = Statement::precommit(0, block.id()).signed_bytes(state.tip().id);
        let signatures = signatures(state, 0..state.thresholds().quorum, &message);
        CommittedBlock {
            block,
            certificate: Some(Certificate {
                round: 0,
                signatures,
            }),
        }
    }

    pub(super) fn recovery(&self, voters: &[usize]) -> CommittedBlock {
        self.recovery_by((0, 0), voters)
    }

    /// Returns a recovery block that names `maker`, and is signed with the key `signed_by`.
    pub(super) fn recovery_by(
        &self,
        (maker, signed_by): (usize, usize),
        voters: &[usize],
    ) -> CommittedBlock {
        let voters = voters.iter().copied().map(key).collect();
        let recovery = Recovery::sign(self.ledger.tip(), voters, key(maker), &*signer(signed_by));
        let body = BlockBody::Recover(recovery);
        CommittedBlock {
            block: Block {
                parent: self.ledger.tip(),
                body,
            },
            certificate: None,
        }
    }

    /// Appends a block, which may be a recovery block. Panics if it is invalid.
    #[track_caller]
    pub(super) fn append(&mut self, committed: CommittedBlock) {
        self.ledger
            .append_below_checkpoint(committed, &RustCrypto)
            .expect("a valid block");
        self.take_block();
    }

    /// Certifies and appends the block under construction.
    #[track_caller]
    pub(super) fn commit(&mut self) {
        self.append(self.certify(self.block()));
    }

    /// Returns the proposal of `block` by the leader of `round` at the next height.
    pub(super) fn sign_proposal(
        &self,
        round: u32,
        valid_round: Option<u32>,
        block: &Block,
    ) -> BlockProposal {
        let (tip, voters) = (self.ledger.tip(), self.ledger.state().voters());
        let leader = voters[(tip.height as usize + 1 + round as usize) % voters.len()];
        let mut proposal = BlockProposal {
            round,
            valid_round,
            block: block.clone(),
            signature: [0; 64],
        };
        proposal.signature =
            signer(number_of(&leader)).sign(&proposal.statement().signed_bytes(tip.id));
        proposal
    }

    pub(super) fn proposal_item(
        &self,
        round: u32,
        valid_round: Option<u32>,
        block: &Block,
    ) -> GossipItem {
        GossipItem::Consensus(ConsensusMessage::Proposal(self.sign_proposal(
            round,
            valid_round,
            block,
        )))
    }

    /// Returns the vote of the voter with this `index` at the next height.
    pub(super) fn vote_item(
        &self,
        kind: VoteKind,
        round: u32,
        index: usize,
        block: Option<&Block>,
    ) -> GossipItem {
        let (state, block) = (self.ledger.state(), block.map(Block::id));
        let message = Statement::vote(kind, round, block).signed_bytes(state.tip().id);
        let signature = signer(number_of(&state.voters()[index])).sign(&message);
        GossipItem::Consensus(ConsensusMessage::Vote(ConsensusVote {
            kind,
            round,
            block,
            signer: index as u16,
            signature,
        }))
    }

    pub(super) fn polka_item(&self, round: u32, indices: &[usize], block: &Block) -> GossipItem {
        let state = self.ledger.state();
        let message = Statement::vote(VoteKind::Prevote, round, Some(block.id()))
            .signed_bytes(state.tip().id);
        GossipItem::Consensus(ConsensusMessage::Polka(Polka {
            proposal: self.sign_proposal(round, None, block),
            prevotes: signatures(state, indices.iter().copied(), &message),
        }))
    }

    /// Returns the attestation by the key `by` that the voting period of `proposal` has ended.
    pub(super) fn attestation_item(&self, by: usize, proposal: ProposalId) -> GossipItem {
        let signature = signer(by).sign(&Attestation::signed_bytes(self.draft.branch(), proposal));
        GossipItem::Attestation(Attestation {
            signer: key(by),
            proposal,
            signature,
        })
    }

    pub(super) fn join_item(&self, sponsor: usize, applicant: BotId, name: &str) -> GossipItem {
        // The struct is not exhaustive, so it has to be decoded from its fields.
        let fields = (
            ((key(sponsor), applicant), MemberRole::Voter),
            ((name.to_owned(), "hello".to_owned()), UnixMillis(u64::MAX)),
        );
        let request =
            JoinRequest::decode_exact(&fields.encoded()).expect("the fields of a request");
        GossipItem::JoinRequest(SignedJoinRequest::sign(
            self.draft.branch(),
            request,
            &*signer(sponsor),
        ))
    }

    /// Returns a valid item of each kind, for a community with five voters. There is an
    /// attestation only if a proposal is open.
    pub(super) fn sample_items(&self) -> Vec<(&'static str, GossipItem)> {
        let block = self.block_by(1);
        let mut items = vec![
            (
                "operation",
                GossipItem::Operation(self.sign_propose(
                    1,
                    set_role(9, MemberRole::Voter, "ivy"),
                    "why",
                )),
            ),
            ("join request", self.join_item(1, key(9), "ivy")),
            ("block proposal", self.proposal_item(0, None, &block)),
            (
                "block proposal with a valid round",
                self.proposal_item(1, Some(0), &block),
            ),
            (
                "prevote",
                self.vote_item(VoteKind::Prevote, 0, 1, Some(&block)),
            ),
            (
                "precommit for nil",
                self.vote_item(VoteKind::Precommit, 1, 2, None),
            ),
            (
                "polka",
                self.polka_item(1, &[1, 2, 3, 4], &self.block_by(2)),
            ),
        ];
        let attestation = self
            .open_proposal()
            .map(|open| self.attestation_item(1, open));
        items.extend(attestation.map(|item| ("attestation", item)));
        items
    }
}

/// The storage items of a bot.
pub(super) type Storage = BTreeMap<Bytes, Bytes>;

/// Applies a write to `storage`. An empty value deletes the key.
pub(super) fn apply_write(storage: &mut Storage, (key, value): &(Bytes, Bytes)) {
    if value.is_empty() {
        storage.remove(key);
    } else {
        storage.insert(key.clone(), value.clone());
    }
}

fn start_machine(
    bootstrap: Bootstrap,
    local: usize,
    storage: &Storage,
) -> Result<(Membership, Vec<String>), RestoreError> {
    let crypto: Arc<dyn CryptoProvider> = Arc::new(RustCrypto);
    Membership::start(
        AT_START,
        bootstrap,
        &KEYS[local].1,
        &crypto,
        storage.clone(),
    )
}

/// The bot under test. Its writes are durable at once, and its link with the key number i has the
/// id i.
pub(super) struct Subject {
    pub(super) machine: Membership,
    pub(super) now: Now,
    community: CommunityId,
    local: usize,
    pub(super) storage: Storage,
    pub(super) writes: Vec<(Bytes, Bytes)>,
    pub(super) events: Vec<MembershipEvent>,
    /// The messages that the bot has sent, each with the key number of its receiver.
    pub(super) sent: Vec<(usize, MembershipMessage)>,
    /// The consensus messages that the bot has signed, according to its write-ahead log.
    pub(super) signed: Vec<ConsensusMessage>,
}

impl Subject {
    /// Starts the state machine of the key `local` without running it.
    pub(super) fn boot(
        genesis: &Genesis,
        local: usize,
        storage: &Storage,
    ) -> Result<(Membership, Vec<String>), RestoreError> {
        start_machine(
            Bootstrap::Genesis(Box::new(genesis.clone())),
            local,
            storage,
        )
    }

    /// Starts the key `local` without links.
    pub(super) fn open(
        bootstrap: Bootstrap,
        local: usize,
        storage: Storage,
    ) -> Result<Self, RestoreError> {
        let community = bootstrap.community();
        let (machine, _) = start_machine(bootstrap, local, &storage)?;
        let mut subject = Self {
            machine,
            now: AT_START,
            community,
            local,
            storage,
            writes: Vec::new(),
            events: Vec::new(),
            sent: Vec::new(),
            signed: Vec::new(),
        };
        subject.drain();
        Ok(subject)
    }

    /// Starts the key `local` from `storage`, linked with all other members and ready to sign.
    pub(super) fn start(genesis: &Genesis, local: usize, storage: Storage) -> Self {
        let bootstrap = Bootstrap::Genesis(Box::new(genesis.clone()));
        let mut subject = Self::open(bootstrap, local, storage).expect("intact storage");
        subject.link_members();
        subject
    }

    /// Starts the key `local` with the ledger of `chain`, which has no recovery block.
    pub(super) fn new(chain: &Chain, local: usize) -> Self {
        let mut subject = Self::start(chain.ledger.genesis(), local, Storage::new());
        for committed in chain.ledger.blocks_after(0) {
            subject
                .supply_block(committed.encoded())
                .expect("a valid block");
        }
        subject.link_members();
        subject
    }

    /// Starts another process of this bot from `storage`, without links.
    pub(super) fn reopen(&self, storage: Storage) -> Self {
        Self::open(Bootstrap::Storage(self.community), self.local, storage).expect("intact storage")
    }

    /// Loses everything but the storage, and starts again without links.
    pub(super) fn crash(&mut self) {
        *self = self.reopen(self.storage.clone());
    }

    pub(super) fn restart(&mut self) {
        self.crash();
        self.link_members();
    }

    pub(super) fn ledger(&self) -> &Ledger {
        self.machine.ledger().expect("a founder has a ledger")
    }

    /// Returns the key number of the member from which items and blocks arrive.
    pub(super) fn peer(&self) -> usize {
        usize::from(self.local == 0)
    }

    /// Opens a new link with every other member, each of which has nothing to offer.
    pub(super) fn link_members(&mut self) {
        let members: Vec<usize> = self
            .ledger()
            .state()
            .members()
            .map(|(key, _)| number_of(&key))
            .collect();
        let local = self.local;
        for peer in members.into_iter().filter(|peer| *peer != local) {
            self.link(peer, LinkAccess::Member);
            self.announce(peer, self.ledger().tip());
            self.receive(
                peer,
                MembershipMessage::Have {
                    lane: GossipLane::Consensus,
                    ids: Vec::new(),
                    is_complete: true,
                },
            )
            .expect("an empty offer is valid");
        }
    }

    /// Replaces any link with `peer` by a new one.
    pub(super) fn link(&mut self, peer: usize, access: LinkAccess) {
        let link = LinkId(peer as u64);
        self.machine.handle_link_down(self.now, link);
        self.machine
            .handle_link_up(self.now, link, key(peer), access);
        self.drain();
    }

    pub(super) fn receive(
        &mut self,
        peer: usize,
        message: MembershipMessage,
    ) -> Result<(), MembershipViolation> {
        let result = self
            .machine
            .handle_message(self.now, LinkId(peer as u64), message);
        self.drain();
        result
    }

    pub(super) fn announce(&mut self, peer: usize, tip: Checkpoint) {
        self.receive(
            peer,
            MembershipMessage::Status {
                tip,
                round: 0,
                resend: false,
            },
        )
        .expect("any status is valid");
    }

    /// Offers the encoded `item`, which may be malformed, and delivers it on request. Panics if the
    /// bot does not request it. After a violation, the link is replaced.
    pub(super) fn offer(&mut self, item: Vec<u8>) -> Result<(), MembershipViolation> {
        let (id, lane) = GossipItem::decode_exact(&item)
            .map_or((ItemId([0; 24]), GossipLane::Mempool), |item| {
                (item.id(), item.lane())
            });
        let peer = self.peer();
        self.announce(peer, self.ledger().tip());
        self.receive(
            peer,
            MembershipMessage::Have {
                lane,
                ids: vec![id],
                is_complete: true,
            },
        )?;
        assert!(
            self.sent
                .contains(&(peer, MembershipMessage::Want(vec![id]))),
            "the bot already has the item"
        );
        self.sent
            .retain(|(_, message)| !matches!(message, MembershipMessage::Want(_)));
        let result = self.receive(
            peer,
            MembershipMessage::Items {
                answered: 1,
                items: vec![item.into()],
            },
        );
        result.inspect_err(|_| self.link(peer, LinkAccess::Member))
    }

    /// Claims a longer ledger on a new link, and responds to the request with the encoded `block`.
    pub(super) fn supply_block(&mut self, block: Vec<u8>) -> Result<(), MembershipViolation> {
        self.supply_blocks(vec![block])
    }

    pub(super) fn supply_blocks(
        &mut self,
        blocks: Vec<Vec<u8>>,
    ) -> Result<(), MembershipViolation> {
        let (peer, height) = (
            self.peer(),
            self.ledger().tip().height + blocks.len() as u64,
        );
        let id = CommittedBlock::decode_exact(blocks.last().expect("a block"))
            .map_or(BlockId([0; 32]), |committed| committed.block.id());
        self.link(peer, LinkAccess::Member);
        self.announce(peer, Checkpoint { height, id });
        let blocks = blocks.into_iter().map(Bytes::from).collect();
        self.receive(peer, MembershipMessage::Blocks(blocks))
    }

    /// Returns the ids of all items that the bot offers on a new link.
    pub(super) fn inventory(&mut self) -> Vec<ItemId> {
        let peer = self.peer();
        self.link(peer, LinkAccess::Member);
        self.sent.clear();
        self.announce(peer, self.ledger().tip());
        self.wait(Duration::from_millis(100));
        let offers = self.sent.iter().filter_map(|sent| match sent {
            (to, MembershipMessage::Have { ids, .. }) if *to == peer => Some(ids),
            _ => None,
        });
        offers.flatten().copied().collect()
    }

    /// Lets `duration` pass on the monotonic clock.
    pub(super) fn wait(&mut self, duration: Duration) {
        let end = self.now.instant + duration;
        while let Some(at) = self.machine.wake_at().filter(|at| *at <= end) {
            self.now.instant = at.max(self.now.instant);
            self.machine.handle_timeout(self.now);
            self.drain();
        }
        self.now.instant = end;
    }

    /// Executes the actions of the state machine.
    pub(super) fn drain(&mut self) {
        while let Some(action) = self.machine.poll() {
            match action {
                MembershipAction::Persist {
                    write,
                    key: name,
                    value,
                } => {
                    if name.starts_with(b"membership/log/") && !value.is_empty() {
                        let body = storage::decode_item(&key(self.local), &name, &value)
                            .expect("an intact item");
                        let (_, mut messages) =
                            <(BlockId, Vec<ConsensusMessage>)>::decode_exact(&body)
                                .expect("a log entry");
                        self.signed.extend(messages.pop());
                    }
                    let entry = (name, value);
                    apply_write(&mut self.storage, &entry);
                    self.writes.push(entry);
                    self.machine.handle_persisted(self.now, write);
                }
                MembershipAction::HasMessages(link) => {
                    while let Some(message) = self.machine.next_message(link) {
                        self.sent.push((link.0 as usize, message));
                    }
                }
                MembershipAction::Notify(event) => self.events.push(event),
                MembershipAction::LedgerChanged
                | MembershipAction::Connect { .. }
                | MembershipAction::Release
                | MembershipAction::Close(_) => {}
            }
        }
    }
}

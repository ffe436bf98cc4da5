//! Fuzzes the membership state machine in a community of four founders and one applicant.
//!
//! The fuzzer controls delivery, durability, time, links, crashes and the owners. It also holds the
//! key of the founder [`FAULTY`], with which it sends arbitrary messages. The properties are:
//!
//! - An honest bot never sends a message that another bot treats as a violation (M-38).
//! - A bot restarts from whatever a crash leaves in its storage.
//! - No timer is due after the timers have fired, and the exchange of messages ends.
//! - Within the fault model, honest bots agree on every block and never equivocate. Once they are
//!   connected, they catch up with each other and settle all submissions.
//!
//! The first byte of an input selects the rules. Each step then has four bytes: its kind, a bot,
//! and two parameters.
#![no_main]

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::crypto::{CryptoProvider, Signer};
use interbot::internal::protocol::membership::consensus::{
    BlockProposal, ConsensusMessage, ConsensusVote, Statement, VoteKind,
};
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot::{BotId, Identity, Instant, LinkId, Now, UnixMillis};
use interbot_fuzz::crypto::HashCrypto;
use libfuzzer_sys::fuzz_target;

const BOTS: usize = 5;
/// The founder that is Byzantine. It also runs an honest state machine, with the same key.
const FAULTY: usize = 3;
/// The bot that is not a founder. It starts when it is invited.
const APPLICANT: usize = 4;
/// Maximum number of steps in one run. Further input is ignored.
const MAX_STEPS: usize = 64;
/// The durations that a step can let pass, in milliseconds. The longest exceeds the voting period.
const DELAYS: [u64; 8] = [0, 10, 20, 100, 600, 2_500, 6_000, 21_000];

/// The operations of a step. The corpus depends on these numbers.
mod opcode {
    pub const RUN: u8 = 0;
    pub const JUMP: u8 = 1;
    pub const DELIVER: u8 = 2;
    pub const PERSIST: u8 = 3;
    pub const LINK_ALL: u8 = 4;
    pub const LINK: u8 = 5;
    pub const UNLINK: u8 = 6;
    pub const RESTART: u8 = 7;
    pub const PROPOSE: u8 = 8;
    pub const VOTE: u8 = 9;
    pub const WITHDRAW: u8 = 10;
    pub const LEAVE: u8 = 11;
    pub const INVITE: u8 = 12;
    pub const PREPARE_RECOVERY: u8 = 13;
    pub const FETCH_CHECKPOINT: u8 = 14;
    pub const CONFIRM_CHECKPOINT: u8 = 15;
    pub const FORGE_VOTE: u8 = 16;
    pub const FORGE_BLOCK: u8 = 17;
    pub const FORGE_SUBMISSION: u8 = 18;
    pub const SEND_RAW: u8 = 19;
    pub const COUNT: u8 = 20;
}

static KEYS: LazyLock<[Identity; BOTS]> = LazyLock::new(|| {
    let mut keys = [1, 2, 3, 4, 5].map(|byte| Identity::from_seed([byte; 32]));
    keys.sort_by_key(Identity::id);
    keys
});
static FAULTY_SIGNER: LazyLock<Box<dyn Signer>> =
    LazyLock::new(|| KEYS[FAULTY].signer(&HashCrypto));
static GENESES: LazyLock<[Genesis; 3]> = LazyLock::new(|| {
    let founders: Vec<_> = KEYS[..APPLICANT].iter().map(|key| (key, "")).collect();
    [0, 1, 2].map(|preset| {
        Genesis::create(rules(preset), [0; 16], "", &founders, &HashCrypto)
            .expect("a valid genesis")
    })
});

/// Returns one of the three presets, with a voting period of 20 s.
fn rules(preset: u8) -> Rules {
    let mut rules = [
        Rules::default(),
        Rules::simple_majority(),
        Rules::fixed_threshold(75, 2),
    ][usize::from(preset % 3)];
    rules.voting_period = Duration::from_secs(20);
    rules
}

fn id(bot: usize) -> BotId {
    KEYS[bot].id()
}

fn bot_from(byte: u8) -> usize {
    usize::from(byte) % BOTS
}

fn change(kind: u8, subject: u8) -> Change {
    let key = id(bot_from(subject));
    let set_role = |role| Change::SetRole {
        key,
        role,
        name: "name".into(),
    };
    match kind % 6 {
        0 => set_role(MemberRole::Voter),
        1 => set_role(MemberRole::Learner),
        2 => Change::Remove {
            key,
            cutoff: UnixMillis(0),
        },
        3 => Change::Amend(rules(subject)),
        4 => set_role(MemberRole::Reader),
        _ => Change::Restrict {
            key,
            cutoff: UnixMillis(1),
        },
    }
}

fn choice(byte: u8) -> Choice {
    if byte.is_multiple_of(2) {
        Choice::Yes
    } else {
        Choice::No
    }
}

/// Returns one of the proposals in `state`, or `None` if it has none.
fn pick_proposal(state: &MembershipState, byte: u8) -> Option<ProposalId> {
    let index = usize::from(byte).checked_rem(state.proposal_slots().count())?;
    Some(state.proposal_slots().nth(index)?.id)
}

/// One bot's end of a link. The link's id is the index of the peer.
struct End {
    access: LinkAccess,
    inbox: VecDeque<Bytes>,
}

#[derive(Default)]
struct Bot {
    machine: Option<Membership>,
    bootstrap: Option<Bootstrap>,
    storage: BTreeMap<Bytes, Bytes>,
    /// The writes that are not durable yet.
    writes: VecDeque<(u64, Bytes, Bytes)>,
    links: BTreeMap<usize, End>,
    /// The peer with which the state machine wants a restricted link.
    target: Option<BotId>,
    /// The checkpoint whose preview the owner has last seen.
    preview: Option<Checkpoint>,
}

struct World {
    bots: [Bot; BOTS],
    now: Now,
    /// The ids of the blocks that have been proposed, for the faulty founder to vote on.
    proposed: Vec<BlockId>,
    /// The id of each block that an honest bot has committed, by height.
    committed: BTreeMap<u64, BlockId>,
    /// `false` after a recovery, or once the faulty founder has been a voter while f was 0.
    is_within_fault_model: bool,
}

impl World {
    fn new(genesis: &Genesis) -> Self {
        let mut world = Self {
            bots: Default::default(),
            now: Now {
                instant: Instant::ZERO,
                wall: UnixMillis(1_800_000_000_000),
            },
            proposed: Vec::new(),
            committed: BTreeMap::new(),
            is_within_fault_model: true,
        };
        for bot in 0..APPLICANT {
            world.bots[bot].bootstrap = Some(Bootstrap::Genesis(Box::new(genesis.clone())));
            world.restart(bot);
        }
        world
    }

    fn ledger(&self, bot: usize) -> Option<&Ledger> {
        self.bots[bot].machine.as_ref()?.ledger()
    }

    /// Returns `true` if the ledger of `bot` lists both `bot` and `peer` as members.
    fn allows_member_link(&self, bot: usize, peer: usize) -> bool {
        self.ledger(bot).is_some_and(|ledger| {
            [bot, peer]
                .iter()
                .all(|end| ledger.state().member(&id(*end)).is_some())
        })
    }

    /// Passes an input to `bot` and executes the actions. Returns `None` if the bot is not running.
    fn call<R>(&mut self, bot: usize, input: impl FnOnce(&mut Membership, Now) -> R) -> Option<R> {
        let result = input(self.bots[bot].machine.as_mut()?, self.now);
        while let Some(action) = self.bots[bot].machine.as_mut()?.poll() {
            match action {
                MembershipAction::HasMessages(link) => self.send(bot, link),
                MembershipAction::Persist { write, key, value } => {
                    self.bots[bot].writes.push_back((write, key, value))
                }
                MembershipAction::LedgerChanged => self.handle_ledger_change(bot),
                MembershipAction::Connect { peer, .. } => self.bots[bot].target = Some(peer),
                MembershipAction::Release => self.bots[bot].target = None,
                MembershipAction::Close(link) => self.unlink(bot, link.0 as usize),
                MembershipAction::Notify(event) => self.handle_event(bot, &event),
            }
        }
        Some(result)
    }

    fn send(&mut self, bot: usize, link: LinkId) {
        while let Some(message) = self.bots[bot]
            .machine
            .as_mut()
            .and_then(|machine| machine.next_message(link))
        {
            if let MembershipMessage::Items { items, .. } = &message {
                for item in items {
                    let item =
                        GossipItem::decode_exact(item).expect("a bot sends well-formed items");
                    if let GossipItem::Consensus(ConsensusMessage::Proposal(proposal)) = item {
                        self.note_block(&proposal.block);
                    }
                }
            }
            let mut bytes = BytesMut::new();
            message.encode(&mut bytes);
            if let Some(end) = self.bots[link.0 as usize].links.get_mut(&bot) {
                end.inbox.push_back(bytes.freeze());
            }
        }
    }

    fn note_block(&mut self, block: &Block) {
        let id = block.id();
        if !self.proposed.contains(&id) {
            self.proposed.push(id);
        }
    }

    /// Restricts the links that are no longer between members (M-48).
    fn handle_ledger_change(&mut self, bot: usize) {
        let state = self.ledger(bot).expect("the ledger has changed").state();
        if state.thresholds().max_faulty == 0 && state.voters().contains(&id(FAULTY)) {
            self.is_within_fault_model = false;
        }

        for peer in 0..BOTS {
            let is_allowed = self.allows_member_link(bot, peer);
            let Bot { machine, links, .. } = &mut self.bots[bot];
            if let (Some(machine), Some(end), false) = (machine, links.get_mut(&peer), is_allowed) {
                end.access = LinkAccess::Restricted;
                machine.restrict_link(self.now, LinkId(peer as u64));
            }
        }
    }

    fn handle_event(&mut self, bot: usize, event: &MembershipEvent) {
        match event {
            MembershipEvent::CheckpointFetched(preview) => {
                self.bots[bot].preview = Some(preview.checkpoint)
            }
            MembershipEvent::Committed(tip) if self.is_within_fault_model => {
                assert_eq!(
                    *self.committed.entry(tip.height).or_insert(tip.id),
                    tip.id,
                    "the ledger has forked"
                );
            }
            MembershipEvent::Misbehaviour(evidence) if self.is_within_fault_model => {
                assert_eq!(
                    evidence.voter(),
                    id(FAULTY),
                    "an honest bot has equivocated"
                );
            }
            _ => {}
        }
    }

    /// Crashes `bot`, which loses its links and the writes that are not durable, and starts it.
    fn restart(&mut self, bot: usize) {
        let Some(bootstrap) = self.bots[bot].bootstrap.clone() else {
            return;
        };

        self.bots[bot].machine = None;
        for peer in 0..BOTS {
            self.unlink(bot, peer);
        }

        let crypto = Arc::new(HashCrypto) as Arc<dyn CryptoProvider>;
        let state = &mut self.bots[bot];
        let (machine, corrupted) = Membership::start(
            self.now,
            bootstrap,
            &KEYS[bot],
            &crypto,
            state.storage.clone(),
        )
        .expect("a crash leaves valid storage");
        assert!(corrupted.is_empty());

        state.writes.clear();
        (state.machine, state.target, state.preview) = (Some(machine), None, None);
        self.call(bot, |_, _| ());
    }

    /// Makes the oldest write of `bot` durable. Returns `None` if there is none.
    fn persist(&mut self, bot: usize) -> Option<()> {
        let (write, key, value) = self.bots[bot].writes.pop_front()?;
        self.bots[bot].storage.insert(key, value);
        self.call(bot, |machine, now| machine.handle_persisted(now, write))
    }

    /// Lets `bot` dial `peer`, as a member if both ledgers allow that.
    fn link(&mut self, bot: usize, peer: usize) {
        let is_target = self.bots[bot].target == Some(id(peer));
        let is_member_link =
            !is_target && self.allows_member_link(bot, peer) && self.allows_member_link(peer, bot);
        let access = if is_member_link {
            LinkAccess::Member
        } else {
            LinkAccess::Restricted
        };

        let is_linked = self.bots[bot]
            .links
            .get(&peer)
            .is_some_and(|end| end.access == access);
        if bot == peer
            || is_linked
            || self.bots[bot].machine.is_none()
            || !self.allows_member_link(peer, peer)
        {
            return;
        }

        self.unlink(bot, peer);
        for (near, far) in [(bot, peer), (peer, bot)] {
            self.bots[near].links.insert(
                far,
                End {
                    access,
                    inbox: VecDeque::new(),
                },
            );
        }
        for (near, far) in [(bot, peer), (peer, bot)] {
            self.call(near, |machine, now| {
                machine.handle_link_up(now, LinkId(far as u64), id(far), access)
            });
        }
    }

    fn link_all(&mut self, bots: usize) {
        for bot in 0..bots {
            for peer in 0..bot {
                self.link(bot, peer);
            }
        }
    }

    fn unlink(&mut self, bot: usize, peer: usize) {
        self.bots[bot].links.remove(&peer);
        self.bots[peer].links.remove(&bot);
        for (near, far) in [(bot, peer), (peer, bot)] {
            self.call(near, |machine, now| {
                machine.handle_link_down(now, LinkId(far as u64))
            });
        }
    }

    /// Delivers the oldest message from `peer` to `bot`. Returns `None` if there is none.
    fn deliver(&mut self, bot: usize, peer: usize) -> Option<()> {
        use MembershipMessage::{Credit, Have, Items, Want};
        let end = self.bots[bot].links.get_mut(&peer)?;
        let message = MembershipMessage::decode(&end.inbox.pop_front()?)
            .expect("a bot sends well-formed messages");

        // M-48: the node drops the gossip that was in flight when the link became restricted.
        if end.access == LinkAccess::Member
            || !matches!(
                message,
                Have { .. } | Credit { .. } | Want(_) | Items { .. }
            )
        {
            let result = self.call(bot, |machine, now| {
                machine.handle_message(now, LinkId(peer as u64), message.clone())
            })?;
            assert_eq!(result, Ok(()), "from {peer} to {bot}: {message:?}");
        }
        Some(())
    }

    /// Completes all writes and delivers all messages, including those that this causes.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            let mut is_idle = true;
            for bot in 0..BOTS {
                is_idle &= self.persist(bot).is_none();
                for peer in 0..BOTS {
                    is_idle &= self.deliver(bot, peer).is_none();
                }
            }
            if is_idle {
                return;
            }
        }
        panic!("the exchange of messages does not end");
    }

    /// Lets `millis` pass at once, and fires the timers that are due by then.
    fn jump(&mut self, millis: u64) {
        self.now.instant = self.now.instant + Duration::from_millis(millis);
        self.now.wall.0 += millis;
        for bot in 0..BOTS {
            let is_due = |machine: &mut Membership, now: Now| {
                machine.wake_at().is_some_and(|at| at <= now.instant)
            };
            if self.call(bot, is_due) == Some(true) {
                self.call(bot, Membership::handle_timeout);
                assert_eq!(self.call(bot, is_due), Some(false), "busy loop");
            }
        }
    }

    /// Lets `millis` pass with instant delivery and storage.
    fn run(&mut self, mut millis: u64) {
        self.settle();
        while millis > 0 {
            let wake_at = self
                .bots
                .iter()
                .filter_map(|bot| bot.machine.as_ref()?.wake_at())
                .min();
            let delay = wake_at
                .map_or(millis, |at| at.since(self.now.instant).as_millis() as u64)
                .clamp(1, millis);
            millis -= delay;
            self.jump(delay);
            self.settle();
        }
    }

    /// Executes one step. Returns `None` if it does not apply, or an owner's request is refused.
    fn step(&mut self, [kind, bot, a, b]: [u8; 4], rest: &mut &[u8]) -> Option<()> {
        let bot = bot_from(bot);
        let peer = bot_from(a);
        let delay = DELAYS[usize::from(a % 8)];

        let kind = kind % opcode::COUNT;
        match kind {
            opcode::RUN => self.run(delay),
            opcode::JUMP => self.jump(delay),
            opcode::DELIVER => (0..=b % 8).try_for_each(|_| self.deliver(bot, peer))?,
            opcode::PERSIST => (0..=a % 8).try_for_each(|_| self.persist(bot))?,
            opcode::LINK_ALL => self.link_all(BOTS),
            opcode::LINK => self.link(bot, peer),
            opcode::UNLINK => self.unlink(bot, peer),
            opcode::RESTART => self.restart(bot),

            // The requests of the bot's owner.
            opcode::PROPOSE => {
                self.call(bot, |machine, now| machine.propose(now, change(a, b), ""))?
                    .ok()?;
            }
            opcode::VOTE => {
                let proposal = pick_proposal(self.ledger(bot)?.state(), a)?;
                self.call(bot, |machine, now| machine.vote(now, proposal, choice(b)))?
                    .ok()?;
            }
            opcode::WITHDRAW => {
                let proposal = pick_proposal(self.ledger(bot)?.state(), a)?;
                self.call(bot, |machine, now| machine.withdraw(now, proposal))?
                    .ok()?;
            }
            opcode::LEAVE => {
                let departure = [Departure::Resign, Departure::Exit][usize::from(a % 2)];
                self.call(bot, |machine, now| machine.leave(now, departure))?
                    .ok()?;
            }
            opcode::INVITE => {
                let mut options = InvitationOptions::new("address");
                let roles = [MemberRole::Voter, MemberRole::Learner, MemberRole::Reader];
                options.role = roles.get(usize::from(b % 4)).copied();
                let invitation = self
                    .call(bot, |machine, now| {
                        machine.invite(now, Token::from_bytes([b; 16]), &options)
                    })?
                    .ok()?;

                self.bots[peer].bootstrap = Some(Bootstrap::Invitation {
                    invitation: Box::new(invitation),
                    name: String::new(),
                    reason: String::new(),
                });
                self.restart(peer);
                self.link(peer, bot);
            }
            opcode::PREPARE_RECOVERY => {
                let voters = (0..BOTS)
                    .filter(|voter| a >> voter & 1 == 1)
                    .map(id)
                    .collect();
                let height = self.ledger(bot)?.tip().height.checked_sub(u64::from(b % 4));
                let preview = self
                    .call(bot, |machine, _| machine.prepare_recovery(voters, height))?
                    .ok()?;
                self.bots[bot].preview = Some(preview.checkpoint);
                self.is_within_fault_model = false;
            }
            opcode::FETCH_CHECKPOINT => {
                let checkpoint = self.ledger(peer)?.tip();
                let source = b.is_multiple_of(2).then(|| (id(peer), "address".into()));
                self.call(bot, |machine, now| {
                    machine.fetch_checkpoint(now, checkpoint, source)
                })?
                .ok()?;
            }
            opcode::CONFIRM_CHECKPOINT => {
                let checkpoint = self.bots[bot].preview?;
                self.call(bot, |machine, now| {
                    machine.confirm_checkpoint(now, checkpoint)
                })?
                .ok()?;
            }

            // The faulty founder's attacks on the bot.
            opcode::FORGE_VOTE | opcode::FORGE_BLOCK | opcode::FORGE_SUBMISSION => {
                let item = self.forge(bot, kind, a, b)?;
                let offer = MembershipMessage::Have {
                    lane: item.lane(),
                    ids: vec![item.id()],
                    is_complete: true,
                };
                self.attack(
                    bot,
                    [
                        offer,
                        MembershipMessage::Items {
                            answered: 1,
                            items: vec![item.encoded().into()],
                        },
                    ],
                );
            }
            opcode::SEND_RAW.. => {
                let mut raw = |length: u8| {
                    let bytes = rest.split_off(..usize::from(length))?;
                    MembershipMessage::decode(&Bytes::copy_from_slice(bytes)).ok()
                };
                self.attack(bot, [raw(a), raw(b)].into_iter().flatten());
            }
        }
        Some(())
    }

    /// Returns an item that the faulty founder has signed for the tip of `victim`.
    fn forge(&mut self, victim: usize, kind: u8, a: u8, b: u8) -> Option<GossipItem> {
        let state = self.ledger(victim)?.state().clone();
        let author = id(FAULTY);
        let round = u32::from(a % 8);
        let stamp = state.member(&author).map_or(0, |member| member.stamp);

        let sign =
            |operation| SignedOperation::sign(state.branch(), author, operation, &**FAULTY_SIGNER);
        let propose = || {
            sign(Operation::Propose {
                stamp,
                change: change(b, b >> 2),
                reason: String::new(),
            })
        };
        let attest = |proposal| {
            let signature =
                FAULTY_SIGNER.sign(&Attestation::signed_bytes(state.branch(), proposal));
            GossipItem::Attestation(Attestation {
                signer: author,
                proposal,
                signature,
            })
        };
        let sign_statement =
            |statement: Statement| FAULTY_SIGNER.sign(&statement.signed_bytes(state.tip().id));

        Some(match (kind, a % 5) {
            (opcode::FORGE_VOTE, _) => {
                let kind = if a & 8 == 0 {
                    VoteKind::Prevote
                } else {
                    VoteKind::Precommit
                };
                let block = self
                    .proposed
                    .iter()
                    .rev()
                    .take(3)
                    .nth(usize::from(b % 4))
                    .copied();
                let signer = state.voter_index(&author)?;
                let signature = sign_statement(Statement::vote(kind, round, block));
                GossipItem::Consensus(ConsensusMessage::Vote(ConsensusVote {
                    kind,
                    round,
                    block,
                    signer,
                    signature,
                }))
            }
            (opcode::FORGE_BLOCK, _) => {
                let block = Block {
                    parent: state.tip(),
                    body: BlockBody::Transactions(vec![Transaction::Signed(propose())]),
                };
                self.note_block(&block);
                let valid_round = u32::from(a >> 3 & 3).checked_sub(1);
                let mut proposal = BlockProposal {
                    round,
                    valid_round,
                    block,
                    signature: [0; 64],
                };
                proposal.signature = sign_statement(proposal.statement());
                GossipItem::Consensus(ConsensusMessage::Proposal(proposal))
            }

            (_, 0) => GossipItem::Operation(propose()),
            (_, 1) => GossipItem::Operation(sign(Operation::Vote {
                proposal: pick_proposal(&state, b)?,
                choice: choice(a),
                revision: b >> 5,
            })),
            (_, 2) => GossipItem::Operation(sign(Operation::Withdraw {
                proposal: pick_proposal(&state, b)?,
            })),
            _ => attest(pick_proposal(&state, b)?),
        })
    }

    /// Sends `messages` from the faulty founder to `victim`, on a link of their own that lasts
    /// until the first violation.
    fn attack(&mut self, victim: usize, messages: impl IntoIterator<Item = MembershipMessage>) {
        let Some(tip) = self
            .ledger(victim)
            .filter(|_| victim != FAULTY)
            .map(Ledger::tip)
        else {
            return;
        };

        let access = if self.allows_member_link(victim, FAULTY) {
            LinkAccess::Member
        } else {
            LinkAccess::Restricted
        };
        let link = LinkId(FAULTY as u64);
        self.unlink(victim, FAULTY);
        self.call(victim, |machine, now| {
            machine.handle_link_up(now, link, id(FAULTY), access)
        });

        for message in [MembershipMessage::Status {
            tip,
            round: 0,
            resend: false,
        }]
        .into_iter()
        .chain(messages)
        {
            if self.call(victim, |machine, now| {
                machine.handle_message(now, link, message)
            }) != Some(Ok(()))
            {
                break;
            }
        }

        self.unlink(victim, FAULTY);
    }

    /// Connects the three honest founders, and checks that they catch up and settle all
    /// submissions, for as long as they form a quorum.
    fn check_liveness(&mut self) {
        let height = |world: &Self, bot| world.ledger(bot).map_or(0, |ledger| ledger.tip().height);
        let highest = (0..FAULTY).map(|bot| height(self, bot)).max().unwrap_or(0);
        for bot in 0..FAULTY {
            self.unlink(bot, FAULTY);
            self.unlink(bot, APPLICANT);
        }

        for _ in 0..300 {
            let health = |bot: usize| {
                self.bots[bot]
                    .machine
                    .as_ref()?
                    .health(self.now.instant, &Default::default())
            };
            let has_quorum = |bot| {
                self.ledger(bot).map(Ledger::state).is_some_and(|state| {
                    state.thresholds().quorum <= FAULTY
                        && (0..FAULTY).all(|honest| state.voters().contains(&id(honest)))
                })
            };
            // If one block ends the votes of all three, they are no quorum any more. Their ledgers
            // do not show that, because they must wait for a voter that stays (M-28.4).
            let is_departing = |bot: usize| {
                let machine = self.bots[bot].machine.as_ref();
                machine.is_some_and(Membership::is_handing_over)
            };
            let is_done = |bot| {
                height(self, bot) >= highest
                    && health(bot).is_some_and(|health| health.pending_submissions == 0)
            };

            if !self.is_within_fault_model
                || !(0..FAULTY).all(has_quorum)
                || (0..FAULTY).all(is_departing)
                || (0..FAULTY).all(is_done)
            {
                return;
            }

            self.link_all(FAULTY);
            self.run(1_000);
        }
        panic!("a connected quorum has made no progress for five minutes");
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((preset, mut rest)) = data.split_first() else {
        return;
    };
    let mut world = World::new(&GENESES[usize::from(preset % 3)]);
    for _ in 0..MAX_STEPS {
        let Some((step, tail)) = rest.split_first_chunk() else {
            break;
        };
        rest = tail;
        world.step(*step, &mut rest);
    }
    world.check_liveness();
});

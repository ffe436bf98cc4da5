//! A deterministic network of bare [`Membership`] state machines in virtual time.
//!
//! [`Community`] stands in for the node: it carries messages, stores writes and restricts the links
//! of former members. Crashes, partitions and the event loop come from [`Simulation`], and clocks
//! and disks from [`Community::net`]. Bots are numbered from 0, and the founders are in key order,
//! so a founder's number is also its first voter index.
//!
//! Every run asserts that the bots which are not marked as faulty
//!
//! - never commit different blocks on the same parent,
//! - never send two different consensus messages for one round and step,
//! - send their own consensus messages only once those are durable, and
//! - never send a message that a peer treats as a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::crypto::{CryptoProvider, Signer};
use interbot::internal::protocol::membership::consensus::{
    BlockProposal, ConsensusMessage, ConsensusVote, RoundStep, Statement, VoteKind,
};
use interbot::internal::protocol::membership::{
    Block, BlockBody, Bootstrap, GossipItem, GossipLane, ItemId, LinkAccess, MAX_IDS_PER_MESSAGE,
    MAX_PAYLOAD_LEN, Membership, MembershipAction, MembershipEvent, MembershipMessage,
    MembershipViolation, Operation, Signature, SignedOperation, Transaction, VoterIndex,
};
use interbot::internal::wire::Codec;
use interbot::membership::{
    BlockId, Change, Checkpoint, Choice, Genesis, Ledger, MemberRole, MembershipState, ProposalId,
    Rules,
};
use interbot::sim::InsecureCrypto;
use interbot::{BotId, Identity, Instant, LinkId, Now, UnixMillis};
use interbot_testkit::network::{Input, Link, LinkConfig, TestNetwork};

use super::subject::status;

pub(super) use interbot_testkit::network::Simulation;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const DAY: Duration = Duration::from_hours(24);

/// The wall-clock time at the start of every test, in Unix milliseconds.
const EPOCH_MS: u64 = 1_800_000_000_000;
/// The key prefix of the entries of the write-ahead log.
pub(super) const LOG_PREFIX: &[u8] = b"membership/log/";

/// Decides whether an item that is sent from the first bot to the second is delivered.
pub(super) type ItemFilter = Box<dyn FnMut(usize, usize, &GossipItem) -> bool>;

/// One computer of a [`Community`].
pub(super) struct Bot {
    seed: [u8; 32],
    pub(super) id: BotId,
    /// Signs with the bot's key.
    pub(super) signer: Box<dyn Signer>,
    /// The configuration for the next start.
    pub(super) bootstrap: Bootstrap,
    /// `None` while the bot is down or scripted.
    machine: Option<Membership>,
    /// `Some` if the test controls the bot.
    pub(super) script: Option<Script>,
    /// `true` exempts the bot from the invariants in the module documentation.
    pub(super) is_faulty: bool,
    /// The events of all runs of the bot.
    pub(super) events: Vec<MembershipEvent>,
    /// The number of writes that all runs of the bot have requested.
    pub(super) writes: usize,
    links: BTreeMap<Link, LinkAccess>,
    /// The links on which messages wait to be sent.
    ready: BTreeSet<Link>,
    /// The peer with which the bot wants a restricted link.
    target: Option<BotId>,
}

/// The behaviour of a bot that the test controls. It only responds to requests for items.
#[derive(Default)]
pub(super) struct Script {
    /// The encoded items with which the bot responds to a WANT. They need not match their ids.
    pub(super) items: BTreeMap<ItemId, Bytes>,
    /// `true` if the bot never responds to a WANT.
    pub(super) is_withholding: bool,
    /// The messages that the bot has received, each with its sender.
    pub(super) inbox: Vec<(usize, MembershipMessage)>,
}

/// A link that a bot opens after a delay.
pub(super) enum Dial {
    /// A restricted link to the bot's inviter or checkpoint source.
    Target,
    /// A member link that replaces a restricted link with this bot.
    Member(usize),
}

/// Bots of one community on a simulated network.
pub(super) struct Community {
    pub(super) net: TestNetwork<Bytes, Dial>,
    pub(super) bots: Vec<Bot>,
    pub(super) genesis: Genesis,
    /// The provider with which bots are started. Defaults to [`InsecureCrypto`].
    pub(super) crypto: Arc<dyn CryptoProvider>,
    /// The properties of new links. The default latency is 20 ms.
    pub(super) link_config: LinkConfig,
    /// Removes items from ITEMS messages. Only a new link or tip makes up for the loss.
    pub(super) filter: Option<ItemFilter>,
    /// The violations that closed links, each with its sender and receiver.
    pub(super) violations: Vec<(usize, usize, MembershipViolation)>,
    /// The consensus statements that state machines have sent or relayed, by parent block, signer,
    /// round and step.
    pub(super) statements: BTreeMap<(Checkpoint, BotId, u32, RoundStep), Vec<Statement>>,
    /// The block that honest bots have committed on each parent.
    committed: BTreeMap<Checkpoint, BlockId>,
}

impl Community {
    /// Returns a fully linked community with the default rules, whose bots are ready to sign.
    pub(super) fn new(founders: usize, seed: u64) -> Self {
        Self::with_rules(founders, Rules::default(), seed)
    }

    /// Works like [`new`](Self::new) with the given rules.
    pub(super) fn with_rules(founders: usize, rules: Rules, seed: u64) -> Self {
        let mut community = Self::stopped(founders, rules, seed);
        community.start_all();
        community.link_all();
        community.run_for(SECOND);
        community
    }

    /// Returns a community whose founders have not been started. A write takes 5 ms.
    pub(super) fn stopped(founders: usize, rules: Rules, seed: u64) -> Self {
        let mut seeds: Vec<[u8; 32]> = (0..founders).map(key_seed).collect();
        seeds.sort_by_cached_key(|seed| Identity::from_seed(*seed).id());
        let identities: Vec<Identity> = seeds.iter().copied().map(Identity::from_seed).collect();
        let named: Vec<_> = identities.iter().map(|identity| (identity, "")).collect();
        let genesis = Genesis::create(rules, [7; 16], "", &named, &InsecureCrypto)
            .expect("the genesis is valid");
        let mut community = Self {
            net: TestNetwork::new(0, seed),
            bots: Vec::new(),
            genesis,
            crypto: Arc::new(InsecureCrypto),
            link_config: LinkConfig::new(Duration::from_millis(20)),
            filter: None,
            violations: Vec::new(),
            statements: BTreeMap::new(),
            committed: BTreeMap::new(),
        };
        community.net.disk_latency = Some(Duration::from_millis(5));
        for seed in seeds {
            community.add_bot_with_key(seed);
        }
        community
    }

    /// Adds a stopped bot with a new key, and returns its number. It knows the genesis, unless the
    /// test replaces its [`bootstrap`](Bot::bootstrap).
    pub(super) fn add_bot(&mut self) -> usize {
        self.add_bot_with_key(key_seed(self.bots.len()))
    }

    /// Adds a stopped bot with the key and the stored state of `bot`, marks both as faulty, and
    /// returns the number of the new one.
    pub(super) fn add_twin(&mut self, bot: usize) -> usize {
        let twin = self.add_bot_with_key(self.bots[bot].seed);
        self.net.disk_mut(twin).items = self.backup(bot);
        self.bots[bot].is_faulty = true;
        self.bots[twin].is_faulty = true;
        twin
    }

    fn add_bot_with_key(&mut self, seed: [u8; 32]) -> usize {
        let identity = Identity::from_seed(seed);
        self.bots.push(Bot {
            seed,
            id: identity.id(),
            signer: identity.signer(&InsecureCrypto),
            bootstrap: Bootstrap::Genesis(Box::new(self.genesis.clone())),
            machine: None,
            script: None,
            is_faulty: false,
            events: Vec::new(),
            writes: 0,
            links: BTreeMap::new(),
            ready: BTreeSet::new(),
            target: None,
        });
        self.net.add_node()
    }

    // Queries

    pub(super) fn id(&self, bot: usize) -> BotId {
        self.bots[bot].id
    }

    /// Returns the clocks of `bot`.
    pub(super) fn now(&self, bot: usize) -> Now {
        Now {
            instant: Instant::ZERO + self.net.monotonic_clock(bot),
            wall: UnixMillis(self.net.wall_clock_ms(bot, EPOCH_MS)),
        }
    }

    /// Returns the state machine of a running bot.
    pub(super) fn machine(&self, bot: usize) -> &Membership {
        self.bots[bot].machine.as_ref().expect("the bot is running")
    }

    pub(super) fn ledger(&self, bot: usize) -> &Ledger {
        self.machine(bot).ledger().expect("the bot has a ledger")
    }

    pub(super) fn state(&self, bot: usize) -> &MembershipState {
        self.ledger(bot).state()
    }

    pub(super) fn height(&self, bot: usize) -> u64 {
        self.ledger(bot).tip().height
    }

    /// Returns the running bots that have a ledger and are not marked as faulty.
    pub(super) fn honest(&self) -> impl Iterator<Item = usize> {
        (0..self.bots.len())
            .filter(|&bot| !self.bots[bot].is_faulty && self.try_ledger(bot).is_some())
    }

    /// Returns `true` if all [honest](Self::honest) bots have reached `height`.
    pub(super) fn all_reached(&self, height: u64) -> bool {
        self.honest().all(|bot| self.height(bot) >= height)
    }

    /// Returns the statements of `bot` that have been sent for the height above `parent`, in order.
    pub(super) fn statements_of(&self, bot: usize, parent: Checkpoint) -> Vec<Statement> {
        let id = self.id(bot);
        let slots =
            (parent, id, 0, RoundStep::Propose)..=(parent, id, u32::MAX, RoundStep::Precommit);
        self.statements
            .range(slots)
            .flat_map(|(_, statements)| statements.iter().copied())
            .collect()
    }

    /// Returns the highest round in which `bot` has sent a statement for the height above its tip.
    pub(super) fn last_round(&self, bot: usize) -> Option<u32> {
        Some(
            self.statements_of(bot, self.ledger(bot).tip())
                .last()?
                .round,
        )
    }

    /// Returns the voters against which `bot` has reported evidence.
    pub(super) fn accused_by(&self, bot: usize) -> Vec<BotId> {
        let accused = |event: &MembershipEvent| match event {
            MembershipEvent::Misbehaviour(evidence) => {
                assert!(evidence.verify(&InsecureCrypto));
                Some(evidence.voter())
            }
            _ => None,
        };
        self.bots[bot].events.iter().filter_map(accused).collect()
    }

    fn try_ledger(&self, bot: usize) -> Option<&Ledger> {
        self.bots[bot].machine.as_ref()?.ledger()
    }

    /// Returns `true` if `bot` would open a member link with `peer`.
    fn accepts_as_member(&self, bot: usize, peer: usize) -> bool {
        let lists_both = |ledger: &Ledger| {
            let mut ends = [bot, peer].into_iter();
            ends.all(|end| ledger.state().member(&self.id(end)).is_some())
        };
        self.bots[bot].script.is_some() || self.try_ledger(bot).is_some_and(lists_both)
    }

    // Owners

    /// Calls the state machine of a running bot, and executes the resulting actions.
    pub(super) fn call<R>(&mut self, bot: usize, f: impl FnOnce(&mut Membership, Now) -> R) -> R {
        let now = self.now(bot);
        let machine = self.bots[bot].machine.as_mut().expect("the bot is running");
        let result = f(machine, now);
        self.flush(bot);
        result
    }

    /// Submits a proposal with a yes vote. On an idle community, this causes two blocks.
    pub(super) fn submit(&mut self, bot: usize, change: Change) {
        self.call(bot, |machine, now| machine.propose(now, change, ""))
            .expect("the proposal is valid");
    }

    /// Submits a proposal with a yes vote, and runs until `bot` has committed the proposal.
    pub(super) fn propose(&mut self, bot: usize, change: Change) -> ProposalId {
        let seen = self.bots[bot].events.len();
        let opened = |community: &Self| {
            let mut events = community.bots[bot].events[seen..].iter();
            events.find_map(|event| match event {
                MembershipEvent::Proposed(proposal)
                    if proposal.author == community.id(bot) && proposal.change == change =>
                {
                    Some(proposal.id)
                }
                _ => None,
            })
        };
        self.submit(bot, change.clone());
        self.run_until(5 * MINUTE, |community| opened(community).is_some());
        opened(self).expect("the proposal is committed within five minutes")
    }

    pub(super) fn vote(&mut self, bot: usize, proposal: ProposalId, choice: Choice) {
        self.call(bot, |machine, now| machine.vote(now, proposal, choice))
            .expect("the vote is valid");
    }

    /// Runs until all honest bots have reached `height`. Panics if that takes longer than `limit`.
    #[track_caller]
    pub(super) fn reach(&mut self, height: u64, limit: Duration) {
        let elapsed = self.run_until(limit, |community| community.all_reached(height));
        assert!(
            elapsed.is_some(),
            "height {height} is not reached within {limit:?}"
        );
    }

    // Links

    /// Returns the link that `bot` has open with `peer`, if any.
    pub(super) fn link_between(&self, bot: usize, peer: usize) -> Option<Link> {
        let mut links = self.bots[bot].links.keys().copied();
        links.find(|link| self.net.peer(bot, *link) == peer)
    }

    /// Links two bots unless they are linked, down, partitioned or twins. The link is restricted
    /// unless both consider both to be members.
    pub(super) fn link(&mut self, bot: usize, peer: usize) {
        let is_member_link = self.accepts_as_member(bot, peer) && self.accepts_as_member(peer, bot);
        let access = if is_member_link {
            LinkAccess::Member
        } else {
            LinkAccess::Restricted
        };
        self.link_with(bot, peer, access);
    }

    /// Works like [`link`](Self::link) with the given access.
    pub(super) fn link_with(&mut self, bot: usize, peer: usize, access: LinkAccess) {
        let can_link = self.id(bot) != self.id(peer)
            && self.net.is_up(bot)
            && self.net.is_reachable(bot, peer)
            && self.link_between(bot, peer).is_none();
        if !can_link {
            return;
        }
        let link = self.net.open(bot, peer, self.link_config);
        for (end, other) in [(bot, peer), (peer, bot)] {
            let (now, other) = (self.now(end), self.id(other));
            self.bots[end].links.insert(link, access);
            if let Some(machine) = &mut self.bots[end].machine {
                machine.handle_link_up(now, LinkId(link.0), other, access);
            }
            self.flush(end);
        }
    }

    /// Links every pair of bots that can be linked.
    pub(super) fn link_all(&mut self) {
        for bot in 0..self.bots.len() {
            for peer in 0..bot {
                self.link(bot, peer);
            }
        }
    }

    /// Breaks the link between two bots, if there is one.
    pub(super) fn unlink(&mut self, bot: usize, peer: usize) {
        if let Some(link) = self.link_between(bot, peer) {
            self.disconnect(link);
        }
    }

    /// Ends all partitions, and links all bots.
    pub(super) fn heal(&mut self) {
        let all: Vec<usize> = (0..self.bots.len()).collect();
        self.net.heal(&all, &all);
        self.link_all();
    }

    /// Reports the bots in `present` to `bot` as having recent HEADs (M-39).
    pub(super) fn set_present(&mut self, bot: usize, present: impl IntoIterator<Item = usize>) {
        let present = present.into_iter().map(|other| self.id(other)).collect();
        self.call(bot, |machine, now| machine.set_present(now, present));
    }

    // Storage

    /// Starts `bot`, after crashing it if it is running, and links it with all bots that it
    /// reaches.
    pub(super) fn restart(&mut self, bot: usize) {
        self.start(bot);
        for peer in 0..self.bots.len() {
            self.link(bot, peer);
        }
    }

    /// Returns the durable storage items of `bot`.
    pub(super) fn backup(&self, bot: usize) -> BTreeMap<Bytes, Bytes> {
        self.net.disk(bot).items.clone()
    }

    /// Crashes `bot` and replaces its storage. The bot stays down.
    pub(super) fn restore(&mut self, bot: usize, backup: BTreeMap<Bytes, Bytes>) {
        self.crash(bot);
        self.net.disk_mut(bot).items = backup;
    }

    /// Crashes `bot`, and returns the number of heap bytes that its state machine held.
    pub(super) fn crash_and_measure(&mut self, bot: usize) -> u64 {
        let machine = self.bots[bot].machine.take();
        self.crash(bot);
        allocation_counter::measure(|| drop(machine))
            .bytes_current
            .unsigned_abs()
    }

    // Scripted bots

    /// Replaces the state machine of `bot` with a [`Script`], and links it with all bots that it
    /// reaches.
    pub(super) fn take_over(&mut self, bot: usize) {
        self.bots[bot].script = Some(Script::default());
        self.bots[bot].is_faulty = true;
        self.restart(bot);
    }

    pub(super) fn script(&mut self, bot: usize) -> &mut Script {
        self.bots[bot].script.as_mut().expect("the bot is scripted")
    }

    /// Returns the number of messages in the inbox of the scripted `bot` that satisfy `matches`.
    pub(super) fn count_received(
        &self,
        bot: usize,
        matches: impl Fn(&MembershipMessage) -> bool,
    ) -> usize {
        let script = self.bots[bot].script.as_ref().expect("the bot is scripted");
        script
            .inbox
            .iter()
            .filter(|(_, message)| matches(message))
            .count()
    }

    /// Sends any message over the link between two bots.
    pub(super) fn send(&mut self, from: usize, to: usize, message: &MembershipMessage) {
        let link = self.link_between(from, to).expect("the bots are linked");
        self.net.send(from, link, encode(message));
    }

    /// Makes the scripted bot `from` claim the tip of `to`, and offer it `items` without regard to
    /// credit.
    pub(super) fn offer(
        &mut self,
        from: usize,
        to: usize,
        items: impl IntoIterator<Item = GossipItem>,
    ) {
        let status = status(self.ledger(to).tip(), 0);
        self.send(from, to, &status);
        let mut lanes = GossipLane::ALL.map(|_| Vec::new());
        for item in items {
            lanes[item.lane() as usize].push(item.id());
            self.script(from)
                .items
                .insert(item.id(), item.encoded().into());
        }
        let have = |lane, ids: &[ItemId]| MembershipMessage::Have {
            lane,
            ids: ids.to_vec(),
            is_complete: ids.is_empty(),
        };
        for (lane, ids) in GossipLane::ALL.into_iter().zip(lanes) {
            for part in ids.chunks(MAX_IDS_PER_MESSAGE) {
                self.send(from, to, &have(lane, part));
            }
        }
        self.send(from, to, &have(GossipLane::Consensus, &[]));
    }

    /// Makes the scripted bot `from` request everything that `to` has offered it, and returns the
    /// items.
    pub(super) fn fetch_offered(&mut self, from: usize, to: usize) -> Vec<GossipItem> {
        let mut ids = Vec::new();
        for (sender, message) in &self.script(from).inbox {
            if let (true, MembershipMessage::Have { ids: offered, .. }) = (*sender == to, message) {
                ids.extend(offered);
            }
        }
        ids.sort();
        ids.dedup();
        let mut fetched = Vec::new();
        while !ids.is_empty() {
            let wanted = ids[..ids.len().min(MAX_IDS_PER_MESSAGE)].to_vec();
            let seen = self.script(from).inbox.len();
            self.send(from, to, &MembershipMessage::Want(wanted));
            self.run_for(2 * self.link_config.latency);
            let mut messages = self.script(from).inbox.drain(seen..);
            let response = messages.find_map(|(_, message)| match message {
                MembershipMessage::Items { answered, items } => Some((answered, items)),
                _ => None,
            });
            let (answered, items) = response.expect("the bot responds");
            ids.drain(..answered);
            fetched.extend(items.iter().map(decode_item));
        }
        fetched
    }

    /// Signs an operation with the key of `bot`, for the branch of `state`.
    pub(super) fn sign_operation(
        &self,
        bot: usize,
        state: &MembershipState,
        operation: Operation,
    ) -> SignedOperation {
        let Bot { id, signer, .. } = &self.bots[bot];
        SignedOperation::sign(state.branch(), *id, operation, &**signer)
    }

    /// Returns a valid block above `state` in which `bot` proposes
    /// [`admission(number)`](admission).
    pub(super) fn block_by(&self, bot: usize, state: &MembershipState, number: usize) -> Block {
        let author = state.member(&self.id(bot)).expect("the bot is a member");
        let operation = Operation::Propose {
            stamp: author.stamp,
            change: admission(number),
            reason: String::new(),
        };
        let signed = self.sign_operation(bot, state, operation);
        Block {
            parent: state.tip(),
            body: BlockBody::Transactions(vec![Transaction::Signed(signed)]),
        }
    }

    /// Signs a block proposal with the key of `bot`.
    pub(super) fn sign_proposal(
        &self,
        bot: usize,
        round: u32,
        valid_round: Option<u32>,
        block: &Block,
    ) -> BlockProposal {
        let mut proposal = BlockProposal {
            round,
            valid_round,
            block: block.clone(),
            signature: [0; 64],
        };
        let signed = proposal.statement().signed_bytes(block.parent.id);
        proposal.signature = self.bots[bot].signer.sign(&signed);
        proposal
    }

    /// Signs a consensus vote with the key of the voter `bot`, for the height above `state`.
    pub(super) fn sign_vote(
        &self,
        bot: usize,
        state: &MembershipState,
        kind: VoteKind,
        round: u32,
        block: Option<BlockId>,
    ) -> ConsensusVote {
        let signed = Statement::vote(kind, round, block).signed_bytes(state.tip().id);
        ConsensusVote {
            kind,
            round,
            block,
            signer: state
                .voter_index(&self.id(bot))
                .expect("the bot is a voter"),
            signature: self.bots[bot].signer.sign(&signed),
        }
    }

    // The node's duties

    fn handle_message(&mut self, bot: usize, link: Link, bytes: &Bytes) {
        let (now, peer) = (self.now(bot), self.net.peer(bot, link));
        let message = MembershipMessage::decode(bytes).expect("the message is well formed");
        if let Some(script) = &mut self.bots[bot].script {
            if let (MembershipMessage::Want(ids), false) = (&message, script.is_withholding) {
                self.net.send(bot, link, encode(&script.respond(ids)));
            }
            return script.inbox.push((peer, message));
        }
        let is_gossip = matches!(
            message,
            MembershipMessage::Have { .. }
                | MembershipMessage::Credit { .. }
                | MembershipMessage::Want(_)
                | MembershipMessage::Items { .. }
        );
        // M-48: the peer may not know yet that the link has become restricted.
        if is_gossip && self.bots[bot].links[&link] == LinkAccess::Restricted {
            return;
        }
        let machine = self.bots[bot].machine.as_mut().expect("the bot is running");
        if let Err(violation) = machine.handle_message(now, LinkId(link.0), message) {
            assert!(
                self.bots[peer].is_faulty,
                "bot {bot} accuses the honest bot {peer}: {violation}"
            );
            self.violations.push((peer, bot, violation));
            self.close(bot, link);
        }
    }

    fn close(&mut self, bot: usize, link: Link) {
        self.net.close(bot, link);
        self.handle_link_down(bot, link);
    }

    fn handle_link_down(&mut self, bot: usize, link: Link) {
        let (now, peer) = (self.now(bot), self.net.peer(bot, link));
        let peer_id = self.id(peer);
        let local = &mut self.bots[bot];
        local.ready.remove(&link);
        let access = local.links.remove(&link);
        let Some(machine) = &mut local.machine else {
            return;
        };
        machine.handle_link_down(now, LinkId(link.0));
        if local.target == Some(peer_id) {
            self.net.schedule(bot, SECOND, Dial::Target);
        } else if access == Some(LinkAccess::Restricted) {
            self.net.schedule(bot, SECOND, Dial::Member(peer));
        }
    }

    /// Returns the bot with which `bot` wants a restricted link.
    fn target_of(&self, bot: usize) -> Option<usize> {
        let target = self.bots[bot].target?;
        self.bots.iter().position(|other| other.id == target)
    }

    fn dial(&mut self, bot: usize, dial: &Dial) {
        match (dial, self.target_of(bot)) {
            (Dial::Target, Some(peer)) if self.net.is_reachable(bot, peer) => {
                self.link_with(bot, peer, LinkAccess::Restricted);
            }
            (Dial::Target, Some(_)) => self.net.schedule(bot, MINUTE, Dial::Target),
            (&Dial::Member(peer), _)
                if self.accepts_as_member(bot, peer) && self.accepts_as_member(peer, bot) =>
            {
                self.link(bot, peer);
            }
            _ => {}
        }
    }

    fn execute(&mut self, bot: usize, action: MembershipAction) {
        match action {
            MembershipAction::HasMessages(link) => {
                if self.bots[bot].links.contains_key(&Link(link.0)) {
                    self.bots[bot].ready.insert(Link(link.0));
                }
            }
            MembershipAction::Persist { write, key, value } => {
                self.bots[bot].writes += 1;
                self.net.persist(bot, write, key, value);
            }
            MembershipAction::LedgerChanged => self.restrict_links(bot),
            MembershipAction::Connect { peer, .. } => {
                self.bots[bot].target = Some(peer);
                self.net.schedule(bot, Duration::ZERO, Dial::Target);
            }
            MembershipAction::Release => {
                let link = self
                    .target_of(bot)
                    .and_then(|peer| self.link_between(bot, peer))
                    .filter(|link| self.bots[bot].links[link] == LinkAccess::Restricted);
                self.bots[bot].target = None;
                if let Some(link) = link {
                    self.close(bot, link);
                }
            }
            MembershipAction::Close(link) => self.close(bot, Link(link.0)),
            MembershipAction::Notify(event) => {
                if let MembershipEvent::Committed(tip) = event {
                    self.check_agreement(bot, tip);
                }
                self.bots[bot].events.push(event);
            }
        }
    }

    /// Restricts the member links of `bot` on which an end is no longer a member (M-48).
    fn restrict_links(&mut self, bot: usize) {
        let now = self.now(bot);
        for (link, access) in self.bots[bot].links.clone() {
            let peer = self.net.peer(bot, link);
            if access == LinkAccess::Member && !self.accepts_as_member(bot, peer) {
                let local = &mut self.bots[bot];
                local.links.insert(link, LinkAccess::Restricted);
                let machine = local.machine.as_mut().expect("the bot is running");
                machine.restrict_link(now, LinkId(link.0));
            }
        }
    }

    fn transmit(&mut self, bot: usize, link: Link, mut message: MembershipMessage) {
        if let MembershipMessage::Items { items, .. } = &mut message {
            let peer = self.net.peer(bot, link);
            items.retain(|bytes| {
                let item = decode_item(bytes);
                if let GossipItem::Consensus(message) = &item {
                    self.record(bot, message);
                }
                let filter = self.filter.as_mut();
                filter.is_none_or(|filter| filter(bot, peer, &item))
            });
        }
        self.net.send(bot, link, encode(&message));
    }

    // Invariants

    fn check_agreement(&mut self, bot: usize, tip: Checkpoint) {
        if !self.bots[bot].is_faulty {
            let parent = self.ledger(bot).checkpoint_at(tip.height - 1);
            let parent = parent.expect("the ledger contains the block");
            let first = *self.committed.entry(parent).or_insert(tip.id);
            assert_eq!(first, tip.id, "bot {bot} forks at height {}", tip.height);
        }
    }

    /// Records the statements in a consensus message that `bot` sends.
    fn record(&mut self, bot: usize, message: &ConsensusMessage) {
        let (proposal, prevotes) = match message {
            ConsensusMessage::Vote(vote) => {
                return self.record_statement(bot, vote.signer, vote.statement(), &vote.signature);
            }
            ConsensusMessage::Proposal(proposal) => (proposal, None),
            ConsensusMessage::Polka(polka) => (&polka.proposal, Some(&polka.prevotes.0)),
        };
        let (statement, leader) = (
            proposal.statement(),
            leader(self.state(bot), proposal.round),
        );
        self.record_statement(bot, leader, statement, &proposal.signature);
        let prevote = Statement::vote(VoteKind::Prevote, statement.round, statement.block);
        for (signer, signature) in prevotes.into_iter().flatten() {
            self.record_statement(bot, *signer, prevote, signature);
        }
    }

    fn record_statement(
        &mut self,
        sender: usize,
        signer: VoterIndex,
        statement: Statement,
        signature: &Signature,
    ) {
        let state = self.state(sender);
        let signer = state.voters()[usize::from(signer)];
        let slot = (state.tip(), signer, statement.round, statement.step);
        let known = self.statements.entry(slot).or_default();
        if known.contains(&statement) {
            return;
        }
        known.push(statement);
        if self
            .bots
            .iter()
            .any(|bot| bot.id == signer && bot.is_faulty)
        {
            return;
        }
        assert_eq!(known.len(), 1, "{signer:?} equivocates: {known:?}");
        if signer == self.id(sender) {
            let items = self.net.disk(sender).items.iter();
            let mut log = items.filter(|(key, _)| key.starts_with(LOG_PREFIX));
            assert!(
                log.any(|(_, entry)| entry.windows(64).any(|bytes| bytes == signature)),
                "bot {sender} sends {statement:?} before it is durable"
            );
        }
    }
}

impl Simulation for Community {
    type Message = Bytes;
    type Event = Dial;

    fn network(&mut self) -> &mut TestNetwork<Bytes, Dial> {
        &mut self.net
    }

    fn handle(&mut self, bot: usize, input: Input<Bytes, Dial>) {
        let now = self.now(bot);
        let local = &mut self.bots[bot];
        match (input, &mut local.machine) {
            (Input::Start, machine) if local.script.is_none() => {
                let (started, corrupted_keys) = Membership::start(
                    now,
                    local.bootstrap.clone(),
                    &Identity::from_seed(local.seed),
                    &self.crypto.clone(),
                    self.net.disk(bot).items.clone(),
                )
                .expect("the stored state is usable");
                assert!(
                    corrupted_keys
                        .iter()
                        .all(|key| key.as_bytes().starts_with(LOG_PREFIX))
                );
                *machine = Some(started);
            }
            (Input::Crash, machine) => {
                (*machine, local.target) = (None, None);
                local.links.clear();
                local.ready.clear();
            }
            (Input::Timeout, Some(machine)) => machine.handle_timeout(now),
            (Input::Persisted { write }, Some(machine)) => machine.handle_persisted(now, write),
            (Input::Message { link, message }, _) => self.handle_message(bot, link, &message),
            (Input::LinkDown { link }, _) => self.handle_link_down(bot, link),
            (Input::LinkUp { .. }, _) => panic!("use `Community::link` to open a link"),
            (Input::Event(dial), _) => self.dial(bot, &dial),
            _ => {}
        }
    }

    fn poll(&mut self, bot: usize) -> Option<Duration> {
        while let Some(action) = self.bots[bot].machine.as_mut()?.poll() {
            self.execute(bot, action);
        }
        for link in self.bots[bot].ready.clone() {
            while self.net.is_writable(bot, link) {
                let machine = self.bots[bot].machine.as_mut()?;
                let Some(message) = machine.next_message(LinkId(link.0)) else {
                    self.bots[bot].ready.remove(&link);
                    break;
                };
                self.transmit(bot, link, message);
            }
        }
        Some(self.machine(bot).wake_at()?.since(Instant::ZERO))
    }
}

impl Script {
    /// Returns the response to a request for `ids`, which covers as many of them as fit.
    fn respond(&self, ids: &[ItemId]) -> MembershipMessage {
        let (mut items, mut len, mut answered) = (Vec::new(), 0, 0);
        for item in ids.iter().map(|id| self.items.get(id)) {
            len += item.map_or(0, Bytes::len);
            if len > MAX_PAYLOAD_LEN {
                break;
            }
            items.extend(item.cloned());
            answered += 1;
        }
        MembershipMessage::Items { answered, items }
    }
}

/// Returns the index of the voter that leads `round` at the height above `state` (M-24).
pub(super) fn leader(state: &MembershipState, round: u32) -> VoterIndex {
    let turn = state.tip().height + 1 + u64::from(round);
    (turn % state.voters().len() as u64) as VoterIndex
}

/// Returns a change that admits a learner which never connects. Each `number` has its own key.
pub(super) fn admission(number: usize) -> Change {
    Change::SetRole {
        key: Identity::from_seed(key_seed(1_000_000 + number)).id(),
        role: MemberRole::Learner,
        name: String::new(),
    }
}

pub(super) fn proposal_item(proposal: BlockProposal) -> GossipItem {
    GossipItem::Consensus(ConsensusMessage::Proposal(proposal))
}

pub(super) fn vote_item(vote: ConsensusVote) -> GossipItem {
    GossipItem::Consensus(ConsensusMessage::Vote(vote))
}

/// Returns `true` if `item` is a block proposal, or a polka that contains one.
pub(super) fn has_proposal(item: &GossipItem) -> bool {
    matches!(
        item,
        GossipItem::Consensus(ConsensusMessage::Proposal(_) | ConsensusMessage::Polka(_))
    )
}

fn decode_item(bytes: &Bytes) -> GossipItem {
    GossipItem::decode_exact(bytes).expect("the item is well formed")
}

fn key_seed(number: usize) -> [u8; 32] {
    let mut seed = [0x5e; 32];
    seed[..8].copy_from_slice(&(number as u64).to_be_bytes());
    seed
}

fn encode(message: &MembershipMessage) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes);
    bytes.freeze()
}

//! A property test of each of the six mechanisms, without a node and with the documented API alone.
//!
//! Run it with `cargo test --test mechanisms`. It needs no feature of `interbot`. The manual's page
//! "The six mechanisms" introduces the state machines.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use interbot::bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::heads::{BotInfo, HeadEvent, HeadGossip};
use interbot::link::{
    ChallengeCache, ChannelBinding, CloseReason, Link, LinkAction, LinkConfig, LinkInput, LinkKind,
    PeerError,
};
use interbot::machine::{GossipAction, GossipInput};
use interbot::membership::{Change, Choice, Genesis, MemberRole, Rules, Voting, VotingEvent};
use interbot::merkle::{
    EntryHash, EntryVersion, ReceivedEntry, SyncAction, SyncInitiator, SyncOutcome, SyncReply,
    SyncStore, Tree, TreeEntry, TreeKey, respond,
};
use interbot::{
    BotId, CommunityId, Identity, Instant, LinkId, Now, Output, StorageItem, UnixMillis, UsageError,
};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::Index;

fn identity(bot: usize) -> Identity {
    Identity::from_seed([bot as u8; 32])
}

fn community() -> CommunityId {
    CommunityId::from_name("tea")
}

// ---- Handshake, challenge and keepalive ----

fn link_config(bot: usize) -> LinkConfig {
    LinkConfig::new(&identity(bot), community())
}

/// A client and a server that admits everybody.
struct Pair {
    ends: [Link; 2],
    /// When and why each end has closed.
    closed: [Option<(Instant, CloseReason)>; 2],
    /// The challenges that the server has seen.
    challenges: ChallengeCache,
}

impl Pair {
    /// The client expects the server to be the bot `dialled`.
    fn new(configs: [LinkConfig; 2], seeds: [[u8; 32]; 2], dialled: BotId) -> Self {
        let [client, server] = configs;
        let now = Instant::ZERO;
        let ends = [
            Link::dial(client, now, seeds[0], ChannelBinding::None, dialled),
            Link::accept(server, now, seeds[1], ChannelBinding::None),
        ];
        Self {
            ends,
            closed: [None; 2],
            challenges: ChallengeCache::new(),
        }
    }

    /// Fires the timers, and runs both ends until they are idle. All bytes pass through `network`.
    /// Returns the next deadline.
    fn run(
        &mut self,
        now: Instant,
        mut network: impl FnMut(&mut Vec<u8>),
    ) -> Result<Option<Instant>, UsageError> {
        for end in &mut self.ends {
            end.handle(now, LinkInput::Timeout)?;
        }

        loop {
            let outputs = self.ends.each_mut().map(Link::poll);
            if let [Output::Idle { wake_at: a }, Output::Idle { wake_at: b }] = outputs {
                return Ok(a.into_iter().chain(b).min());
            }

            for (end, output) in outputs.into_iter().enumerate() {
                match output {
                    Output::Do(LinkAction::Send(bytes)) => {
                        let mut bytes = bytes.to_vec();
                        network(&mut bytes);
                        self.ends[1 - end].handle(now, LinkInput::Bytes(&bytes))?;
                    }
                    Output::Do(LinkAction::PeerAuthenticated { .. }) => {
                        self.ends[end].admit(now, &mut self.challenges)?
                    }
                    Output::Do(LinkAction::Closed(reason)) => {
                        self.closed[end] = Some((now, reason))
                    }
                    _ => {}
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn handshake_opens_only_unmodified_and_with_the_dialled_key(
        seeds in any::<[[u8; 32]; 2]>(),
        dialled in 1..=2_usize,
        // Which of the four flights is damaged, if any, and in which bit.
        flip in proptest::option::of((0..4_usize, any::<Index>())),
    ) {
        let mut pair = Pair::new([0, 1].map(link_config), seeds, identity(dialled).id());
        let mut flight = 0;
        pair.run(Instant::ZERO, |bytes| {
            if let Some((target, bit)) = flip && flight == target {
                let bit = bit.index(8 * bytes.len());
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
            flight += 1;
        })?;

        let [client, server] = &pair.ends;
        prop_assert_eq!(client.is_open(), dialled == 1 && flip.is_none());
        if let (Some(of_server), Some(of_client)) = (client.peer(), server.peer()) {
            prop_assert_eq!([of_client.peer, of_server.peer], [0, 1].map(|bot| identity(bot).id()));
            prop_assert_eq!(of_client.transcript, of_server.transcript);
        }
    }

    #[test]
    fn challenge_returns_reversed_and_repeats_only_with_its_seed(seeds in vec(0..4_u8, 1..5)) {
        let mut seen = ChallengeCache::new();
        for (index, seed) in seeds.iter().enumerate() {
            // The client's seed determines its challenge. The server's seed is always new, but it
            // keeps its cache from one connection to the next.
            let link_seeds = [[*seed; 32], [100 + index as u8; 32]];
            let mut pair = Pair::new([0, 1].map(link_config), link_seeds, identity(1).id());
            pair.challenges = seen;
            pair.run(Instant::ZERO, |_| {})?;
            seen = pair.challenges;

            if seeds[..index].contains(seed) {
                let refusal = (Instant::ZERO, PeerError::BadChallenge.into());
                prop_assert_eq!(pair.closed, [None, Some(refusal)]);
                continue;
            }

            let [client, server] = pair.ends.each_ref().map(|end| end.peer().expect("it is open"));
            prop_assert_eq!(&client.challenge, &server.challenge);
            prop_assert_eq!(&client.reply, &client.challenge.chars().rev().collect::<String>());
            prop_assert_ne!(&client.reply, &client.challenge);
        }
    }

    #[test]
    fn keepalive_closes_soon_after_a_cut_and_never_before(
        timeouts in proptest::array::uniform2(prop_oneof![Just(35_000), 1_000..35_000_u64]),
        cut in 0..200_000_u64,
    ) {
        let timeouts = timeouts.map(Duration::from_millis);
        let cut = Instant::from_millis(cut);
        let config = |bot| link_config(bot).with_idle_timeout(timeouts[bot]);
        let mut pair = Pair::new([config(0)?, config(1)?], [[1; 32], [2; 32]], identity(1).id());

        // After the cut, the network loses all bytes, and tells neither end.
        let mut next = Some(Instant::ZERO);
        while let Some(now) = next.filter(|now| *now < cut + Duration::from_secs(60)) {
            next = pair.run(now, |bytes| if now > cut { bytes.clear() })?;
        }

        for (closed, timeout) in pair.closed.into_iter().zip(timeouts) {
            let (at, reason) = closed.expect("the end has closed");
            prop_assert_eq!(reason, PeerError::IdleTimeout.into());
            prop_assert!(cut < at && at <= cut + timeout, "closed at {:?}", at);
        }
    }
}

// ---- Merkle-tree sync ----

/// A store whose entries are their own payloads.
struct Store(Tree);

impl Store {
    /// Creates a store with the given version of each key.
    fn new(versions: &BTreeMap<u16, u8>) -> Self {
        let entry = |(key, version): (&u16, &u8)| TreeEntry {
            key: TreeKey(blake3::hash(&key.to_be_bytes()).into()),
            version: EntryVersion((*version).into()),
            hash: EntryHash(blake3::hash(format!("{key} {version}").as_bytes()).into()),
        };
        Self(Tree::build([7; 32], versions.iter().map(entry).collect()))
    }

    fn merge(&mut self, entries: Vec<ReceivedEntry>) {
        for received in entries {
            self.0.insert(received.entry);
        }
    }
}

impl SyncStore for Store {
    fn tree(&mut self) -> &mut Tree {
        &mut self.0
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        Bytes::copy_from_slice(&entry.to_bytes())
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        let payload = bytes.first_chunk()?;
        let entry = TreeEntry::from_bytes(payload);
        Some(ReceivedEntry {
            entry,
            payload: Bytes::copy_from_slice(payload),
        })
    }
}

proptest! {
    #[test]
    fn sync_leaves_both_trees_with_the_newest_version_of_every_key(
        ours in btree_map(0..300_u16, 0..3_u8, 0..200),
        theirs in btree_map(0..300_u16, 0..3_u8, 0..200),
        estimate in 0..500_u32,
    ) {
        let mut local = Store::new(&ours);
        let mut remote = Store::new(&theirs);

        let mut session = SyncInitiator::new(&mut local, estimate);
        let mut outcome = None;
        while let Output::Do(action) = session.poll() {
            match action {
                SyncAction::Send(request) => match respond(&mut remote, &request)? {
                    SyncReply::Send(response) => session.handle(&mut local, &response)?,
                    SyncReply::Merge(entries) => remote.merge(entries),
                    SyncReply::Reject(error) => panic!("{error}"),
                },
                SyncAction::Merge(entries) => local.merge(entries),
                SyncAction::Finished(result) => outcome = Some(result?),
            }
        }

        let mut newest = ours;
        for (key, version) in theirs {
            let kept = newest.entry(key).or_default();
            *kept = version.max(*kept);
        }
        prop_assert_eq!(outcome, Some(SyncOutcome::Converged));
        let expected = Store::new(&newest);
        prop_assert!(local.0.iter().eq(expected.0.iter()));
        prop_assert!(remote.0.iter().eq(expected.0.iter()));
    }
}

// ---- HEAD gossip and voting ----

/// What [`HeadGossip`] and [`Voting`] have in common.
trait Machine {
    type Event;

    fn handle(&mut self, now: Now, input: GossipInput) -> Result<(), UsageError>;
    fn poll(&mut self) -> Output<GossipAction<Self::Event>>;
}

impl Machine for HeadGossip {
    type Event = HeadEvent;

    fn handle(&mut self, now: Now, input: GossipInput) -> Result<(), UsageError> {
        Self::handle(self, now, input)
    }

    fn poll(&mut self) -> Output<GossipAction<HeadEvent>> {
        Self::poll(self)
    }
}

impl Machine for Voting {
    type Event = VotingEvent;

    fn handle(&mut self, now: Now, input: GossipInput) -> Result<(), UsageError> {
        Self::handle(self, now, input)
    }

    fn poll(&mut self) -> Output<GossipAction<VotingEvent>> {
        Self::poll(self)
    }
}

fn clocks(instant: Instant) -> Now {
    let elapsed = instant.since(Instant::ZERO).as_millis() as u64;
    Now {
        instant,
        wall: UnixMillis(1_800_000_000_000 + elapsed),
    }
}

/// Honest bots with links and disks. At each bot, the id of a link is the index of its peer.
struct Network<M> {
    now: Now,
    bots: Vec<M>,
    disks: Vec<BTreeMap<Bytes, StorageItem>>,
    /// The messages in flight from one bot to another, each with its time of arrival.
    links: BTreeMap<[usize; 2], VecDeque<(Instant, Bytes)>>,
    /// The delays of successive messages in milliseconds, which repeat.
    delays: VecDeque<u64>,
}

impl<M: Machine> Network<M> {
    fn new(bots: Vec<M>, delays: Vec<u64>) -> Self {
        Self {
            now: clocks(Instant::ZERO),
            disks: vec![BTreeMap::new(); bots.len()],
            bots,
            links: BTreeMap::new(),
            delays: delays.into(),
        }
    }

    fn link(&mut self, a: usize, b: usize) -> Result<(), UsageError> {
        for (local, remote) in [(a, b), (b, a)] {
            let link = LinkId(remote as u64);
            let peer = identity(remote).id();
            let kind = LinkKind::Member;
            self.links.insert([local, remote], VecDeque::new());
            self.bots[local].handle(self.now, GossipInput::LinkUp { link, peer, kind })?;
        }
        Ok(())
    }

    /// Crashes a bot, and replaces it with what `open` makes of its disk. It gets its links back.
    fn restart(
        &mut self,
        bot: usize,
        open: impl FnOnce(Now, Vec<StorageItem>) -> M,
    ) -> Result<(), UsageError> {
        self.bots[bot] = open(self.now, self.disks[bot].values().cloned().collect());
        for peer in 0..self.bots.len() {
            if self.links.contains_key(&[bot, peer]) {
                self.bots[peer].handle(self.now, GossipInput::LinkDown(LinkId(bot as u64)))?;
                self.link(bot, peer)?;
            }
        }
        Ok(())
    }

    /// Executes the actions of one bot, and returns its next deadline.
    fn drain(&mut self, bot: usize) -> Result<Option<Instant>, UsageError> {
        loop {
            match self.bots[bot].poll() {
                Output::Idle { wake_at } => return Ok(wake_at),
                Output::Do(GossipAction::Send { link, message }) => {
                    self.delays.rotate_left(1);
                    let arrival = self.now.instant + Duration::from_millis(self.delays[0]);
                    let queue = self.links.entry([bot, link.0 as usize]).or_default();
                    queue.push_back((arrival, message));
                }
                Output::Do(GossipAction::Persist { id, item }) => {
                    if item.value.is_empty() {
                        self.disks[bot].remove(&item.key);
                    } else {
                        self.disks[bot].insert(item.key.clone(), item);
                    }
                    self.bots[bot].handle(self.now, GossipInput::Persisted(id))?;
                }
                Output::Do(GossipAction::CloseLink { reason, .. }) => panic!("{reason}"),
                Output::Do(GossipAction::Notify(_)) => {}
            }
        }
    }

    /// Runs the bots for `millis` milliseconds of virtual time.
    fn run(&mut self, millis: u64) -> Result<(), UsageError> {
        let end = self.now.instant + Duration::from_millis(millis);
        loop {
            // The next event is a bot's timer, or the arrival of a link's first message.
            let mut events = Vec::new();
            for bot in 0..self.bots.len() {
                events.extend(self.drain(bot)?.map(|at| (at, bot, None)));
            }
            for (&[from, to], queue) in &self.links {
                events.extend(queue.front().map(|(at, _)| (*at, to, Some(from))));
            }
            let next = events.into_iter().min();
            let Some((at, bot, from)) = next.filter(|(at, ..)| *at <= end) else {
                self.now = clocks(end);
                return Ok(());
            };

            self.now = clocks(at.max(self.now.instant));
            let input = from.and_then(|from| {
                let (_, message) = self.links.get_mut(&[from, bot])?.pop_front()?;
                Some(GossipInput::Message(LinkId(from as u64), message))
            });
            self.bots[bot].handle(self.now, input.unwrap_or(GossipInput::Timeout))?;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn heads_converge_on_any_connected_graph(
        // Each further bot links with one or two earlier ones.
        parents in vec(any::<[Index; 2]>(), 1..6),
        // A bot, whether it restarts, and the pause after it has published new metadata.
        updates in vec((any::<Index>(), any::<bool>(), 0..2_000_u64), 1..8),
        delays in vec(0..200_u64, 1..16),
    ) {
        let ids: Vec<BotId> = (0..=parents.len()).map(|bot| identity(bot).id()).collect();
        let open = |bot, seed: usize, now, items| {
            let crypto = Arc::new(RustCrypto);
            let seed = [seed as u8; 32];
            let mut heads = HeadGossip::open(crypto, &identity(bot), community(), seed, now, items);
            heads.set_members(now, ids.clone()).expect("the list is short");
            heads
        };

        let bots = (0..ids.len()).map(|bot| open(bot, bot, clocks(Instant::ZERO), Vec::new()));
        let mut network = Network::new(bots.collect(), delays);

        for (bot, parents) in (1..).zip(parents) {
            for parent in parents.map(|parent| parent.index(bot)) {
                if !network.links.contains_key(&[bot, parent]) {
                    network.link(bot, parent)?;
                }
            }
        }
        network.run(5_000)?;

        let mut published = vec![None; ids.len()];
        for (step, (bot, restarts, pause)) in updates.into_iter().enumerate() {
            let bot = bot.index(ids.len());
            let info = BotInfo::new(format!("version {step}"), []);
            if restarts {
                network.restart(bot, |now, items| open(bot, 100 + step, now, items))?;
            }
            network.bots[bot].set_info(network.now, &info)?;
            published[bot] = Some(info);
            network.run(pause)?;
        }
        network.run(30_000)?;

        // Every bot must have the author's own view, even if the author has restarted.
        for (id, info) in ids.iter().zip(&published) {
            for bot in &network.bots {
                prop_assert_eq!(&bot.info(id), info);
            }
        }

        // A lost link causes one more HEAD. That has no news, so it spreads slowly.
        network.run(90_000)?;
        for (author, id) in ids.iter().enumerate() {
            let newest = network.bots[author].head(id).expect("it has published").head;
            for bot in &network.bots {
                prop_assert_eq!(bot.head(id).map(|entry| entry.head), Some(newest));
            }
        }
    }

    #[test]
    fn voters_agree_and_admit_exactly_with_two_thirds(
        // For each voter but the proposer: its vote, whether it then restarts, and the pause after.
        votes in vec((any::<bool>(), any::<bool>(), 0..1_000_u64), 2..5),
        delays in vec(0..200_u64, 1..16),
    ) {
        let keys: Vec<Identity> = (0..=votes.len()).map(identity).collect();
        let founders: Vec<_> = keys.iter().map(|key| (key, "")).collect();
        let genesis = Genesis::create(Rules::default(), [0; 16], "tea", &founders, &RustCrypto)?;
        let open = |bot: usize, now, items| {
            Voting::open(Arc::new(RustCrypto), &keys[bot], genesis.clone(), now, items)
                .expect("the disk is intact")
        };

        let bots = (0..keys.len()).map(|bot| open(bot, clocks(Instant::ZERO), Vec::new()));
        let mut network = Network::new(bots.collect(), delays);
        for bot in 0..keys.len() {
            for peer in 0..bot {
                network.link(bot, peer)?;
            }
        }

        // The others can vote only once the proposal is in their ledgers.
        let applicant = identity(9).id();
        let admit = Change::SetRole { key: applicant, role: MemberRole::Learner, name: "new".into() };
        network.bots[0].propose(network.now, admit, "")?;
        network.run(30_000)?;
        let proposal = network.bots[0].ledger().state().proposals().next().expect("it is open").id;

        // Proposing counts as a vote in favour.
        let mut yes = 1;
        for (bot, (agrees, restarts, pause)) in (1..).zip(votes) {
            let choice = if agrees { Choice::Yes } else { Choice::No };
            yes += usize::from(agrees);
            // This fails if the proposal has already passed.
            network.bots[bot].vote(network.now, proposal, choice).ok();
            network.run(pause)?;
            if restarts {
                network.restart(bot, |now, items| open(bot, now, items))?;
            }
        }
        network.run(120_000)?;

        // With fewer votes, the proposal stays open for its voting period of seven days.
        let has_passed = 3 * yes >= 2 * keys.len();
        for bot in &network.bots {
            prop_assert_eq!(bot.ledger().tip(), network.bots[0].ledger().tip());
            prop_assert_eq!(bot.ledger().state().member(&applicant).is_some(), has_passed);
        }
    }
}

//! The network: bots, streams, a clock, and what goes wrong.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, BinaryHeap};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use sha2::{Digest, Sha256};

use super::adversary::{Actor, Adversary, Attack};
use super::app::{AppFactory, AppSlot};
use super::host::{FaultPoint, RestartOutcome, SimHost};
use super::log::{Log, LogEntry};
use super::path::{Latency, PathConfig};
use super::stream::Stream;
use crate::crypto::{CryptoProvider, InsecureCrypto, Random};
use crate::identity::{BotId, CommunityId, Identity};
use crate::node::{Config, Event, LinkId, Node, PublishError, StorageItem};
use crate::protocol::broadcast::{Post, PostId};
use crate::time::{Instant, UnixMillis};

/// A bot of a [`Network`], by its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BotRef(pub(super) usize);

impl BotRef {
    /// The bot at this place, from 0.
    #[must_use]
    pub const fn from_index(index: usize) -> Self {
        Self(index)
    }

    /// Its place.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0
    }
}

/// What happens at a time; the order of what happens at the same time does not depend on who asked first. In one word,
/// because the queue of all that is due is long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SimEvent {
    WriteDone { bot: u32 },
    DialDone { bot: u32 },
    Timer { bot: u32 },
    Resume { bot: u32 },
    Arrival { stream: u32, side: u8 },
}

impl SimEvent {
    pub(super) fn write_done(bot: usize) -> Self {
        Self::WriteDone { bot: to_u32(bot) }
    }

    pub(super) fn dial_done(bot: usize) -> Self {
        Self::DialDone { bot: to_u32(bot) }
    }

    pub(super) fn timer(bot: usize) -> Self {
        Self::Timer { bot: to_u32(bot) }
    }

    pub(super) fn resume(bot: usize) -> Self {
        Self::Resume { bot: to_u32(bot) }
    }

    pub(super) fn arrival(stream: usize, side: usize) -> Self {
        Self::Arrival {
            stream: to_u32(stream),
            side: side as u8,
        }
    }
}

fn to_u32(index: usize) -> u32 {
    u32::try_from(index).expect("there are fewer bots and streams")
}

/// Bots in virtual time.
pub struct Network {
    pub(super) now: Instant,
    pub(super) rng: Random,
    crypto: Arc<dyn CryptoProvider>,
    /// What runs beside honest bots that are added.
    pub(super) app_factory: Option<AppFactory>,
    pub(super) hosts: Vec<SimHost>,
    pub(super) index_by_id: BTreeMap<BotId, usize>,
    /// Places of streams that ended are used again.
    pub(super) streams: Vec<Option<Stream>>,
    pub(super) free_streams: Vec<usize>,
    pub(super) queue: BinaryHeap<Reverse<(Instant, SimEvent)>>,
    default_path: PathConfig,
    paths: BTreeMap<(usize, usize), PathConfig>,
    disk_latency: Latency,
    /// Which partition each bot is in; only bots of one partition reach each other.
    partitions: Vec<usize>,
    /// Directions that carry nothing.
    blocked: BTreeSet<(usize, usize)>,
    pub(super) split_reads: bool,
    pub(super) store_events: bool,
    pub(super) ack_before_durable: bool,
    pub(super) spurious_wakeup_rng: Option<Random>,
    pub(super) transcript: Option<Sha256>,
    pub(super) log: Option<Log>,
    recording_enabled: bool,
    /// Events at one instant, to find a machine that makes its host spin.
    pub(super) events_this_instant: u64,
}

impl Network {
    /// What people's clocks show when a network begins: a day in November 2023.
    pub const START_TIME: UnixMillis = UnixMillis(1_700_000_000_000);

    /// An empty network; all randomness comes from the seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            now: Instant::from_millis(1_000),
            rng: Random::derive(&seed_bytes(0, seed), "lab"),
            crypto: Arc::new(InsecureCrypto),
            app_factory: None,
            hosts: Vec::new(),
            index_by_id: BTreeMap::new(),
            streams: Vec::new(),
            free_streams: Vec::new(),
            queue: BinaryHeap::new(),
            default_path: PathConfig::default(),
            paths: BTreeMap::new(),
            disk_latency: Latency::Fixed { ms: 1 },
            partitions: Vec::new(),
            blocked: BTreeSet::new(),
            split_reads: true,
            store_events: true,
            ack_before_durable: false,
            spurious_wakeup_rng: None,
            transcript: Some(Sha256::new()),
            log: None,
            recording_enabled: false,
            events_this_instant: 0,
        }
    }

    /// Gives all bots that are added from now on this crypto provider, whatever their configuration says. Without it that is
    /// [`InsecureCrypto`]: real signatures, by [`RustCrypto`](crate::crypto::RustCrypto), make a debug build some thirty times slower. What was signed outside,
    /// such as a founding or an invitation, counts only for bots that have the provider it was signed with.
    pub fn set_crypto(&mut self, crypto: impl CryptoProvider + 'static) {
        self.crypto = Arc::new(crypto);
    }

    /// Sets what all lines without a setting of their own are like, for streams opened from now on: 10 ms at first.
    pub fn set_default_path(&mut self, path: PathConfig) {
        self.default_path = path;
    }

    /// Sets one direction between two bots, for streams opened from now on.
    pub fn set_path(&mut self, from: BotRef, to: BotRef, path: PathConfig) {
        self.paths.insert((from.0, to.0), path);
    }

    /// Sets one latency for everything that is sent from now on, open streams included.
    pub fn set_latency(&mut self, latency: Duration) {
        self.set_latency_distribution(PathConfig::fixed(latency).latency);
    }

    pub(super) fn set_latency_distribution(&mut self, latency: Latency) {
        self.default_path.latency = latency;
        for stream in self.streams.iter_mut().flatten() {
            stream
                .pipes
                .iter_mut()
                .for_each(|pipe| pipe.path.latency = latency);
        }
    }

    /// Sets how long a write takes to be durable: 1 ms at first.
    pub fn set_disk_latency(&mut self, latency: Duration) {
        self.disk_latency = PathConfig::fixed(latency).latency;
    }

    /// Wakes nodes also when they did not ask for it; no output may change by it.
    pub fn enable_spurious_wakeups(&mut self, seed: u64) {
        self.spurious_wakeup_rng = Some(Random::derive(&seed_bytes(1, seed), "early"));
    }

    /// Leaves out what only tests of the library need: the transcript, and cutting what arrives into pieces.
    pub fn enable_fast_mode(&mut self) {
        self.transcript = None;
        self.split_reads = false;
    }

    /// Keeps a log from now on, for the pictures.
    pub fn enable_log(&mut self) {
        self.log.get_or_insert_default();
    }

    /// Records every honest bot that is added from now on, each life for itself; see [`Network::recordings`].
    pub fn enable_recording(&mut self) {
        self.recording_enabled = true;
    }

    /// The recordings of a bot's lives, to be [replayed](super::replay).
    #[must_use]
    pub fn recordings(&self, bot: BotRef) -> Vec<Vec<u8>> {
        self.hosts[bot.0]
            .cold
            .recordings
            .iter()
            .map(super::recordings::RecordingBuffer::bytes)
            .collect()
    }

    /// Adds `count` bots that all know each other as members of the named community.
    pub fn add_members(&mut self, community: &str, count: usize) -> Vec<BotRef> {
        let first = self.hosts.len();
        let ids = (first..first + count).map(|index| identity(index).id());
        let config = Config::new(CommunityId::from_name(community), ids, Self::START_TIME);
        (0..count).map(|_| self.add_bot(config.clone())).collect()
    }

    /// Adds one bot with a configuration of its own; its key follows from its place, see [`Network::identity_of`].
    pub fn add_bot(&mut self, config: Config) -> BotRef {
        self.add_host(config, None)
    }

    /// Adds a member that lies.
    pub fn add_adversary(&mut self, config: Config, attack: Attack) -> BotRef {
        self.add_host(config, Some(attack))
    }

    fn add_host(&mut self, mut config: Config, attack: Option<Attack>) -> BotRef {
        let index = self.hosts.len();
        let seed = *self.rng.secret();
        config.crypto = Arc::clone(&self.crypto);
        let own_identity = identity(index);
        let recording = (self.recording_enabled && attack.is_none())
            .then(super::recordings::RecordingBuffer::default);
        let mut initial_config = config.clone();
        initial_config.monitors.extend(
            recording
                .as_ref()
                .map(super::recordings::RecordingBuffer::recorder),
        );
        let actor = match attack {
            None => Actor::Node(Box::new(Node::new(
                initial_config,
                &own_identity,
                seed,
                self.now,
            ))),
            Some(attack) => Actor::Adversary(Box::new(Adversary::new(
                attack,
                initial_config,
                &adversary_identity(index, attack),
                &seed,
                self.now,
            ))),
        };
        let mut host = SimHost::new(own_identity, seed, self.now, config, attack, actor);
        host.cold.recordings.extend(recording);
        host.app = self
            .app_factory
            .clone()
            .filter(|_| attack.is_none())
            .map(|start| Box::new(AppSlot::new(start)));
        self.index_by_id.insert(host.cold.identity.id(), index);
        self.hosts.push(host);
        self.partitions.push(0);
        self.with_app(index, |app, node, now| app.handle_start(node, now));
        self.drain(index);
        BotRef(index)
    }

    /// The key of the bot at a place, also of one that is not added yet.
    #[must_use]
    pub fn identity_of(index: usize) -> Identity {
        identity(index)
    }

    /// A bot's id.
    #[must_use]
    pub fn id(&self, bot: BotRef) -> BotId {
        match &self.hosts[bot.0].actor {
            Some(Actor::Node(node)) => node.id(),
            _ => self.hosts[bot.0].cold.identity.id(),
        }
    }

    /// All bots, in the order of their places.
    pub fn bots(&self) -> impl Iterator<Item = BotRef> + use<> {
        (0..self.hosts.len()).map(BotRef)
    }

    /// Whether a bot is an honest node that is up.
    #[must_use]
    pub fn is_up(&self, bot: BotRef) -> bool {
        matches!(self.hosts[bot.0].actor, Some(Actor::Node(_)))
    }

    /// What a bot does wrong, if it is a liar.
    #[must_use]
    pub fn attack(&self, bot: BotRef) -> Option<Attack> {
        self.hosts[bot.0].cold.attack
    }

    /// A bot's node.
    ///
    /// # Panics
    /// When the bot is down or a liar.
    #[must_use]
    pub fn node(&self, bot: BotRef) -> &Node {
        match &self.hosts[bot.0].actor {
            Some(Actor::Node(node)) => node,
            _ => panic!("bot {} is down or no node", bot.0),
        }
    }

    /// Makes `from` wish for a link to `to`.
    ///
    /// # Panics
    /// When `from` is down, or may not dial `to`.
    pub fn dial(&mut self, from: BotRef, to: BotRef) {
        let (now, peer, address) = (self.local_time(from.0), self.id(to), self.address(to.0));
        match &mut self.hosts[from.0].actor {
            Some(Actor::Node(node)) => node.dial(now, peer, address).expect("the peer is a member"),
            Some(Actor::Adversary(adversary)) => adversary.dial(now, peer, address),
            None => panic!("bot {} is down", from.0),
        }
        self.drain(from.0);
    }

    /// Publishes a post.
    ///
    /// # Errors
    /// As [`Node::publish`].
    ///
    /// # Panics
    /// When the bot is down.
    pub fn publish(&mut self, bot: BotRef, body: &[u8]) -> Result<PostId, PublishError> {
        let now = self.local_time(bot.0);
        let published = match &mut self.hosts[bot.0].actor {
            Some(Actor::Node(node)) => node.publish(now, body),
            Some(Actor::Adversary(adversary)) => Ok(adversary.publish(now, body).id()),
            None => panic!("bot {} is down", bot.0),
        };
        self.drain(bot.0);
        published
    }

    /// Does anything else with a node, at its own time, then carries out what it asks for.
    ///
    /// # Panics
    /// When the bot is down or a liar.
    pub fn with_node<T>(&mut self, bot: BotRef, f: impl FnOnce(&mut Node, Instant) -> T) -> T {
        let now = self.local_time(bot.0);
        let Some(Actor::Node(node)) = &mut self.hosts[bot.0].actor else {
            panic!("bot {} is down or no node", bot.0)
        };
        let result = f(node, now);
        self.drain(bot.0);
        result
    }

    /// Makes a liar do or say anything, then carries it out.
    ///
    /// # Panics
    /// When the bot is down or honest.
    pub fn with_adversary<T>(
        &mut self,
        bot: BotRef,
        f: impl FnOnce(&mut Adversary, Instant) -> T,
    ) -> T {
        let now = self.local_time(bot.0);
        let Some(Actor::Adversary(adversary)) = &mut self.hosts[bot.0].actor else {
            panic!("bot {} is no liar", bot.0)
        };
        let result = f(adversary, now);
        self.drain(bot.0);
        result
    }

    /// Cuts the network: bots named together reach each other, all others are one more partition. Streams between partitions stay
    /// open and carry nothing; dials fail.
    pub fn partition(&mut self, partitions: &[&[BotRef]]) {
        self.partitions.fill(0);
        for (index, partition) in partitions.iter().enumerate() {
            for bot in *partition {
                self.partitions[bot.0] = index + 1;
            }
        }
        self.wake_streams(|_| true);
    }

    /// Makes one direction carry nothing, or again everything; what waited arrives then. A dial needs both directions.
    pub fn set_blocked(&mut self, from: BotRef, to: BotRef, blocked: bool) {
        if blocked {
            self.blocked.insert((from.0, to.0));
        } else {
            self.blocked.remove(&(from.0, to.0));
            self.wake_streams(|stream| stream.ends.iter().any(|end| end.bot == to.0));
        }
    }

    /// Ends all partitions and blocks; what waited arrives.
    pub fn heal(&mut self) {
        self.partitions.fill(0);
        self.blocked.clear();
        self.wake_streams(|_| true);
    }

    /// Breaks so many of a hundred open streams; both ends see it, and what was under way is lost.
    pub fn break_links(&mut self, percent: u32) {
        for stream in 0..self.streams.len() {
            // A machine that stands still would not notice.
            let is_running =
                |stream: &Stream| stream.ends.iter().all(|end| !self.hosts[end.bot].paused);
            if self.streams[stream].as_ref().is_some_and(is_running)
                && self.rng.below(100) < u64::from(percent)
            {
                self.break_stream(stream);
            }
        }
    }

    /// Stops `bot` from reading what `peer` sends, without telling anybody; or lets it read again.
    pub fn set_reads_paused(&mut self, bot: BotRef, peer: BotRef, paused: bool) {
        if paused {
            self.hosts[bot.0].reads_paused_from.insert(peer.0);
        } else {
            self.hosts[bot.0].reads_paused_from.remove(&peer.0);
            self.wake_streams(|stream| stream.ends.iter().any(|end| end.bot == bot.0));
        }
    }

    /// Stops a machine for a while, as a suspended laptop or a busy host does: it reads nothing, its timers do not fire, its
    /// clock runs on. What arrived meanwhile comes first when it goes on.
    pub fn pause(&mut self, bot: BotRef, duration: Duration) {
        let until = self.hosts[bot.0].cold.paused_until.max(self.now + duration);
        let host = &mut self.hosts[bot.0];
        (host.paused, host.cold.paused_until) = (true, until);
        self.schedule(until, SimEvent::resume(bot.0));
    }

    /// Wakes a machine before its time.
    pub fn resume(&mut self, bot: BotRef) {
        if self.hosts[bot.0].paused {
            self.hosts[bot.0].cold.paused_until = self.now;
            self.schedule(self.now, SimEvent::resume(bot.0));
        }
    }

    /// Makes a host's clock jump; the node takes no step back with it.
    pub fn jump_clock(&mut self, bot: BotRef, by_ms: i64) {
        let now = self.now;
        self.hosts[bot.0].clock.jump(now, by_ms);
        self.refresh_timer(bot.0);
    }

    /// Makes a host's clock run too fast or too slowly, by so many millionths.
    pub fn set_drift(&mut self, bot: BotRef, ppm: i32) {
        let now = self.now;
        self.hosts[bot.0].clock.set_drift(now, ppm);
        self.refresh_timer(bot.0);
    }

    /// Makes a host wrong about the date, by so many milliseconds, from now on; its timers do not notice. With 0 it is set right.
    pub fn set_clock_offset(&mut self, bot: BotRef, by_ms: i64) {
        self.hosts[bot.0].cold.clock_offset_ms = by_ms;
        if !self.hosts[bot.0].paused {
            self.sync_wall_clock(bot.0);
        }
    }

    /// Kills a bot at once: what is not durable is lost, its streams break.
    pub fn crash(&mut self, bot: BotRef) {
        self.crash_at(bot, FaultPoint::Now);
    }

    /// Kills a bot when it gets to this point.
    pub fn crash_at(&mut self, bot: BotRef, point: FaultPoint) {
        if point != FaultPoint::Now {
            self.hosts[bot.0].cold.crash_at = Some(point);
            return;
        }
        self.power_off(bot.0);
    }

    /// Starts a bot that crashed, from its durable records, with a new seed and the time of day; its wishes are to be made again.
    pub fn restart(&mut self, bot: BotRef) -> RestartOutcome {
        self.power_off(bot.0);
        let (seed, now) = (*self.rng.secret(), self.local_time(bot.0));
        let host = &mut self.hosts[bot.0];
        host.cold.seed = seed;
        host.cold.incarnation_starts.push(host.cold.events.len());
        let mut config = host.config(self.now);
        if !host.cold.recordings.is_empty() {
            let recording = super::recordings::RecordingBuffer::default();
            config.monitors.push(recording.recorder());
            host.cold.recordings.push(recording);
        }
        let own_identity = &host.cold.identity;
        let mut outcome = RestartOutcome::Restored;
        let actor = match host.cold.attack {
            Some(attack) => Actor::Adversary(Box::new(Adversary::new(
                attack,
                config,
                &adversary_identity(bot.0, attack),
                &seed,
                now,
            ))),
            None => {
                let items: Vec<StorageItem> = host.cold.disk.values().cloned().collect();
                let node = Node::restore(config.clone(), own_identity, seed, now, items)
                    .unwrap_or_else(|error| {
                        outcome = RestartOutcome::StateDiscarded(error);
                        Node::new(config, own_identity, seed, now)
                    });
                if outcome != RestartOutcome::Restored {
                    host.cold.disk.clear();
                    host.begin_storage_epoch();
                }
                Actor::Node(Box::new(node))
            }
        };
        host.actor = Some(actor);
        host.app.iter_mut().for_each(|program| program.restart());
        self.append_log(LogEntry::Up(bot.0));
        self.with_app(bot.0, |app, node, now| app.handle_start(node, now));
        self.drain(bot.0);
        outcome
    }

    /// Stops a bot in order: its links are closed, and all its records are on the disk.
    ///
    /// # Panics
    /// When the bot is down.
    pub fn stop(&mut self, bot: BotRef) {
        let now = self.local_time(bot.0);
        match &mut self.hosts[bot.0].actor {
            Some(Actor::Node(node)) => node.shut_down(now),
            Some(Actor::Adversary(adversary)) => adversary.shut_down(now),
            None => panic!("bot {} is down", bot.0),
        }
        self.drain(bot.0);
        while !self.hosts[bot.0].cold.pending_writes.is_empty()
            && self.hosts[bot.0].cold.disk_full_until <= self.now
        {
            self.finish_write(bot.0);
        }
        self.power_off(bot.0);
    }

    /// Fills a disk: nothing becomes durable on it for so long, and whatever waits for that does.
    pub fn fill_disk(&mut self, bot: BotRef, duration: Duration) {
        let until = self.now + duration;
        self.hosts[bot.0].cold.disk_full_until = until;
        self.schedule(until, SimEvent::write_done(bot.0));
    }

    /// Copies a disk, for [`Network::replace_disk`].
    pub fn back_up_disk(&mut self, bot: BotRef) {
        let cold = &mut self.hosts[bot.0].cold;
        cold.backup.clone_from(&cold.disk);
    }

    /// Ends a disk, and with it the bot's life. On the next one is what was copied last; or nothing, if the copy is lost, too.
    pub fn replace_disk(&mut self, bot: BotRef, backup_lost: bool) {
        self.power_off(bot.0);
        let host = &mut self.hosts[bot.0];
        host.cold.disk = if backup_lost {
            BTreeMap::new()
        } else {
            host.cold.backup.clone()
        };
        host.cold.disk_full_until = self.now;
        host.app.iter_mut().for_each(|program| program.lose_disk());
        host.begin_storage_epoch();
    }

    /// Gives a bot that is down another address; whoever dials the old one reaches nobody.
    pub fn change_address(&mut self, bot: BotRef) {
        self.hosts[bot.0].cold.address_changes += 1;
        let address = self.address(bot.0);
        let config = &mut self.hosts[bot.0].cold.config;
        if let Some(overlay) = config
            .overlay
            .as_mut()
            .filter(|overlay| overlay.address.is_some())
        {
            overlay.address = Some(address.clone());
        }
        if !config.info.endpoints.is_empty() {
            config.info.endpoints = [address].into();
        }
    }

    /// Where a bot can be dialled.
    pub(super) fn address(&self, bot: usize) -> String {
        match self
            .hosts
            .get(bot)
            .map_or(0, |host| host.cold.address_changes)
        {
            0 => bot.to_string(),
            address_changes => format!("{bot}/{address_changes}"),
        }
    }

    /// Runs for a time.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_until(self.now + duration);
    }

    /// The virtual time: the true one, whatever a bot's clock says.
    #[must_use]
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// Everything that a bot told its application, with the true time; crashes do not erase it.
    #[must_use]
    pub fn events(&self, bot: BotRef) -> &[(Instant, Event)] {
        &self.hosts[bot.0].cold.events
    }

    /// Keeps no events from now on, for runs that only count: see [`Node::stats`].
    pub fn disable_event_history(&mut self) {
        self.store_events = false;
        for host in &mut self.hosts {
            host.cold.events.clear();
            (host.cold.incarnation_starts, host.cold.storage_epoch_starts) =
                ([0].into(), [0].into());
        }
    }

    /// The same, one list for each life: a crash or a stop ends one.
    pub fn incarnations(&self, bot: BotRef) -> impl Iterator<Item = &[(Instant, Event)]> {
        let cold = &self.hosts[bot.0].cold;
        split_at_offsets(&cold.events, &cold.incarnation_starts)
    }

    /// The same, one list for each time that a bot lost its records, or some of them.
    pub(super) fn storage_epochs(&self, bot: BotRef) -> impl Iterator<Item = &[(Instant, Event)]> {
        let cold = &self.hosts[bot.0].cold;
        split_at_offsets(&cold.events, &cold.storage_epoch_starts)
    }

    /// The posts that a bot was handed, in order.
    #[must_use]
    pub fn posts(&self, bot: BotRef) -> Vec<Post> {
        let posts = self.hosts[bot.0]
            .cold
            .events
            .iter()
            .filter_map(|(_, event)| match event {
                Event::Post { post, .. } => Some(post.clone()),
                _ => None,
            });
        posts.collect()
    }

    /// Bots that a bot has open links with.
    #[must_use]
    pub fn peers(&self, bot: BotRef) -> Vec<BotId> {
        match &self.hosts[bot.0].actor {
            Some(Actor::Node(node)) => node
                .links()
                .filter(|link| link.open_since.is_some())
                .filter_map(|link| link.peer)
                .collect(),
            Some(Actor::Adversary(adversary)) => adversary.links().map(|(_, peer)| peer).collect(),
            None => Vec::new(),
        }
    }

    /// A hash of every output of every bot so far, with its time and bytes; zeros after [`Network::enable_fast_mode`].
    #[must_use]
    pub fn transcript(&self) -> [u8; 32] {
        self.transcript
            .as_ref()
            .map_or([0; 32], |hash| hash.clone().finalize().into())
    }

    /// Writes into the log what a reader of its pictures should know.
    pub fn annotate(&mut self, bot: BotRef, text: impl Into<String>) {
        self.append_log(LogEntry::Note {
            bot: bot.0,
            text: text.into(),
            good: None,
        });
    }

    pub(super) fn append_log(&mut self, entry: LogEntry) {
        let now = self.now;
        if let Some(log) = &mut self.log {
            log.add(now, entry);
        }
    }

    /// What a bot's clock says.
    pub(super) fn local_time(&self, bot: usize) -> Instant {
        self.hosts[bot].clock.local_time(self.now)
    }

    /// A host looks at its clock when it was set, and when it wakes up.
    pub(super) fn sync_wall_clock(&mut self, bot: usize) {
        let (now, date) = (self.local_time(bot), self.hosts[bot].wall_clock(self.now));
        if let Some(Actor::Node(node)) = &mut self.hosts[bot].actor {
            node.set_wall_clock(now, date);
            self.drain(bot);
        }
    }

    pub(super) fn path_between(&self, from: usize, to: usize) -> PathConfig {
        self.paths
            .get(&(from, to))
            .copied()
            .unwrap_or(self.default_path)
    }

    /// Whether bytes get through in this direction.
    pub(super) fn is_reachable(&self, from: usize, to: usize) -> bool {
        self.partitions[from] == self.partitions[to]
            && (self.blocked.is_empty() || !self.blocked.contains(&(from, to)))
    }

    pub(super) fn sample_disk_latency(&mut self) -> Duration {
        self.disk_latency.sample(&mut self.rng)
    }
}

impl core::fmt::Debug for Network {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Network")
            .field("now", &self.now)
            .field("bots", &self.hosts.len())
            .finish_non_exhaustive()
    }
}

/// A list, cut at these places.
fn split_at_offsets<'a, T>(items: &'a [T], offsets: &'a [usize]) -> impl Iterator<Item = &'a [T]> {
    let ends = offsets.iter().skip(1).copied().chain([items.len()]);
    offsets.iter().zip(ends).map(|(from, to)| &items[*from..to])
}

fn seed_bytes(purpose: u8, seed: u64) -> [u8; 32] {
    let mut bytes = [purpose; 32];
    bytes[..8].copy_from_slice(&seed.to_be_bytes());
    bytes
}

fn identity(index: usize) -> Identity {
    let mut seed = [0xb0; 32];
    seed[..8].copy_from_slice(&(index as u64).to_be_bytes());
    Identity::from_seed(seed)
}

/// The key that a liar uses.
fn adversary_identity(index: usize, attack: Attack) -> Identity {
    identity(if let Attack::DuplicateIdentity { of } = attack {
        of
    } else {
        index
    })
}

/// Says what a link id and a reason look like in a picture.
pub(super) fn closed_text(link: LinkId, reason: impl core::fmt::Display) -> String {
    format!("{link:?} closed: {reason}")
}

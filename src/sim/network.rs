//! The simulated network: its hosts, its settings and the fault injection API.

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
use super::host::{FaultPoint, RestartOutcome, SimHost};
use super::log::{Log, LogEntry};
use super::path::{Latency, PathConfig};
use super::stream::Stream;
use super::timeline::Severity;
use crate::crypto::{CryptoProvider, InsecureCrypto, Random};
use crate::identity::{BotId, CommunityId, Identity};
use crate::node::{Action, Config, Event, LinkId, Node, PublishError, StorageItem};
use crate::protocol::broadcast::{Post, PostId};
use crate::protocol::membership::Bootstrap;
use crate::time::{Instant, Now, UnixMillis};

/// A fixed label that the simulator mixes into the seed of its random generator, and also uses as
/// the simulated community's name and the bots' software name.
///
/// Changing it changes the outcome of every seed.
pub(super) const SIM_LABEL: &str = "lab";

/// The virtual time at which every simulation starts.
const START_INSTANT: Instant = Instant::from_millis(1_000);

/// A handle to a bot in a [`Network`]. Bots are numbered from 0 in the order they were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BotRef(pub(super) usize);

impl BotRef {
    /// Returns the handle of the bot with the given index.
    #[must_use]
    pub const fn from_index(index: usize) -> Self {
        Self(index)
    }

    /// Returns the index of this bot.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0
    }
}

/// An event in the simulator's discrete-event queue.
///
/// The derived order breaks ties between simultaneous events, so a run does not depend on the order
/// in which they were scheduled. Indices are `u32` to keep the queue compact.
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
    u32::try_from(index).expect("bot and stream indices fit in 32 bits")
}

/// A set of [`Node`]s with simulated connections, disks and clocks, running in virtual time.
///
/// Time advances only in [`run_for`](Self::run_for). Every other method takes effect at the current
/// instant and executes the actions that it causes. Methods panic if they are given a [`BotRef`]
/// that is out of range. See the [module documentation](super) for examples.
pub struct Network {
    pub(super) now: Instant,
    pub(super) rng: Random,
    pub(super) crypto: Arc<dyn CryptoProvider>,
    /// The actions that wait to be passed to the applications, each with its bot's index, or `None`
    /// if there are no applications.
    pub(super) client_actions: Option<Vec<(usize, Action)>>,
    pub(super) hosts: Vec<SimHost>,
    pub(super) index_by_id: BTreeMap<BotId, usize>,
    /// The open simulated connections. Vacant indices are listed in `free_streams` and reused.
    pub(super) streams: Vec<Option<Stream>>,
    pub(super) free_streams: Vec<usize>,
    pub(super) queue: BinaryHeap<Reverse<(Instant, SimEvent)>>,
    default_path: PathConfig,
    paths: BTreeMap<(usize, usize), PathConfig>,
    disk_latency: Latency,
    /// The partition number of each bot. Only bots with the same number can communicate.
    partitions: Vec<usize>,
    /// The pairs of bot indices `(from, to)` for which traffic is blocked in that direction.
    blocked: BTreeSet<(usize, usize)>,
    pub(super) split_reads: bool,
    pub(super) store_events: bool,
    pub(super) ack_before_durable: bool,
    pub(super) spurious_wakeup_rng: Option<Random>,
    pub(super) transcript: Option<Sha256>,
    pub(super) log: Option<Log>,
    /// Number of events processed without time advancing, used to detect livelocks.
    pub(super) events_this_instant: u64,
}

impl Network {
    /// The wall-clock time at which every simulation starts: 2023-11-14 22:13:20 UTC.
    pub const START_TIME: UnixMillis = UnixMillis(1_700_000_000_000);

    /// Creates an empty network that derives all randomness from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            now: START_INSTANT,
            rng: Random::derive(&seed_bytes(0, seed), SIM_LABEL),
            crypto: Arc::new(InsecureCrypto),
            client_actions: None,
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
            events_this_instant: 0,
        }
    }

    /// Sets the crypto provider for the simulated bots that are added after this call, overriding
    /// the one in their [`Config`].
    ///
    /// The default is [`InsecureCrypto`], because [`RustCrypto`](crate::crypto::RustCrypto) makes a
    /// debug build about 30 times slower. A genesis or invitation that is signed outside the
    /// simulator verifies only if it was signed with the same provider.
    pub fn set_crypto(&mut self, crypto: impl CryptoProvider + 'static) {
        self.crypto = Arc::new(crypto);
    }

    /// Sets the latency and bandwidth of new connections, unless [`set_path`](Self::set_path)
    /// overrides them.
    pub fn set_default_path(&mut self, path: PathConfig) {
        self.default_path = path;
    }

    /// Sets the latency and bandwidth from `from` to `to` for new connections. The reverse
    /// direction is unaffected.
    pub fn set_path(&mut self, from: BotRef, to: BotRef, path: PathConfig) {
        self.paths.insert((from.0, to.0), path);
    }

    /// Sets a fixed latency for all open connections, and as the default for new ones.
    pub fn set_latency(&mut self, latency: Duration) {
        self.set_latency_distribution(PathConfig::fixed(latency).latency);
    }

    /// Sets a fixed latency for both directions of one link of `bot`, as a forwarder on its path
    /// can. Does nothing if the link is closed.
    #[doc(hidden)]
    pub fn set_link_latency(&mut self, bot: BotRef, link: LinkId, latency: Duration) {
        if let Some((index, _)) = self.hosts[bot.0].streams.get(link)
            && let Some(stream) = &mut self.streams[index]
        {
            for pipe in &mut stream.pipes {
                pipe.path.latency = PathConfig::fixed(latency).latency;
            }
        }
    }

    pub(super) fn set_latency_distribution(&mut self, latency: Latency) {
        self.default_path.latency = latency;
        for stream in self.streams.iter_mut().flatten() {
            for pipe in &mut stream.pipes {
                pipe.path.latency = latency;
            }
        }
    }

    /// Sets how long a disk write takes to become durable, on all simulated hosts. Defaults to 1
    /// ms.
    pub fn set_disk_latency(&mut self, latency: Duration) {
        self.disk_latency = PathConfig::fixed(latency).latency;
    }

    /// Makes the simulator also call [`Node::handle_timeout`] at random times, to test that
    /// spurious wake-ups do not change a node's output.
    #[doc(hidden)]
    pub fn enable_spurious_wakeups(&mut self, seed: u64) {
        self.spurious_wakeup_rng = Some(Random::derive(&seed_bytes(1, seed), "early"));
    }

    /// Speeds up the simulation by disabling two aids for testing the library itself: hashing every
    /// output, and splitting received bytes at random offsets.
    pub fn enable_fast_mode(&mut self) {
        self.transcript = None;
        self.split_reads = false;
    }

    /// Starts logging frames, link events and crashes for [`mermaid`](Self::mermaid).
    pub fn enable_log(&mut self) {
        self.log.get_or_insert_default();
    }

    /// Adds `count` simulated bots that together form a community with a fixed member list.
    pub fn add_members(&mut self, community: &str, count: usize) -> Vec<BotRef> {
        let first = self.hosts.len();
        let ids = (first..first + count).map(|index| identity(index).id());
        let config = Config::new(CommunityId::from_name(community), ids, Self::START_TIME);
        (0..count).map(|_| self.add_bot(config.clone())).collect()
    }

    /// Adds an honest bot to the simulation. Its identity key is derived from its index by
    /// [`Network::identity_of`].
    #[doc(hidden)]
    pub fn add_bot(&mut self, config: Config) -> BotRef {
        self.add_host(config, None)
    }

    /// Adds a Byzantine bot that carries out `attack`.
    #[doc(hidden)]
    pub fn add_adversary(&mut self, config: Config, attack: Attack) -> BotRef {
        self.add_host(config, Some(attack))
    }

    fn add_host(&mut self, mut config: Config, attack: Option<Attack>) -> BotRef {
        let index = self.hosts.len();
        let seed = *self.rng.secret();
        config.crypto = Arc::clone(&self.crypto);
        let own_identity = identity(index);
        let initial_config = config.clone();
        let actor = match attack {
            None => Actor::Node(Box::new(Node::new(
                initial_config,
                &own_identity,
                seed,
                self.now,
            ))),
            Some(attack) => Actor::Adversary(Box::new(Adversary::new(
                attack,
                initial_config.into(),
                &adversary_identity(index, attack),
                &seed,
                self.now,
            ))),
        };
        let host = SimHost::new(own_identity, seed, self.now, config, attack, Some(actor));
        self.push_host(host)
    }

    /// Adds a host that has a key and an empty disk, but no node until
    /// [`power_on`](Self::power_on).
    pub(super) fn add_stopped_host(&mut self) -> BotRef {
        // Only the wall clock of this configuration is used.
        let config = Config::new(CommunityId::from_name(SIM_LABEL), [], Self::START_TIME);
        let identity = identity(self.hosts.len());
        self.push_host(SimHost::new(
            identity,
            [0; 32],
            START_INSTANT,
            config,
            None,
            None,
        ))
    }

    fn push_host(&mut self, host: SimHost) -> BotRef {
        let index = self.hosts.len();
        self.index_by_id.insert(host.cold.identity.id(), index);
        self.hosts.push(host);
        self.partitions.push(0);
        self.drain(index);
        BotRef(index)
    }

    /// Runs `actor` on the host of `bot`, which must be down.
    pub(super) fn power_on(&mut self, bot: usize, actor: Actor) {
        let host = &mut self.hosts[bot];
        host.actor = Some(actor);
        host.cold.crash_at = None;
        host.cold.responses.clear();
        host.cold.incarnation_starts.push(host.cold.events.len());
        self.append_log(LogEntry::Up(bot));
        self.drain(bot);
    }

    /// Returns the deterministic identity key of the simulated bot with the given index, even if
    /// that bot has not been added yet.
    #[must_use]
    pub fn identity_of(index: usize) -> Identity {
        identity(index)
    }

    /// Returns the id of `bot`.
    #[must_use]
    pub fn id(&self, bot: BotRef) -> BotId {
        match &self.hosts[bot.0].actor {
            Some(Actor::Node(node)) => node.id(),
            _ => self.hosts[bot.0].cold.identity.id(),
        }
    }

    /// Returns all bots in index order, including adversaries and bots that are down.
    pub fn bots(&self) -> impl Iterator<Item = BotRef> + use<> {
        (0..self.hosts.len()).map(BotRef)
    }

    /// Returns `true` if `bot` is honest and has not crashed or stopped.
    #[must_use]
    pub fn is_up(&self, bot: BotRef) -> bool {
        matches!(self.hosts[bot.0].actor, Some(Actor::Node(_)))
    }

    /// Returns the attack that `bot` carries out, or `None` if it is honest.
    #[must_use]
    #[doc(hidden)]
    pub fn attack(&self, bot: BotRef) -> Option<Attack> {
        self.hosts[bot.0].cold.attack
    }

    /// Returns the `Node` (protocol state machine) that the simulated `bot` is running.
    ///
    /// # Panics
    ///
    /// Panics if `bot` is down or an adversary.
    #[must_use]
    #[doc(hidden)]
    pub fn node(&self, bot: BotRef) -> &Node {
        match &self.hosts[bot.0].actor {
            Some(Actor::Node(node)) => node,
            _ => panic!("bot {} is down or an adversary", bot.0),
        }
    }

    /// Makes the simulated bot `from` connect to the bot `to` and redial whenever the link is lost,
    /// as a [`Connect`](crate::api::Connect) request does.
    ///
    /// # Panics
    ///
    /// Panics if `from` is down or its node rejects the request.
    pub fn dial(&mut self, from: BotRef, to: BotRef) {
        let (now, peer, address) = (self.local_time(from.0), self.id(to), self.address(to));
        if self.is_up(from) && !self.hosts[from.0].cold.options.is_empty() {
            let member = peer.to_string();
            self.request(from, crate::api::Connect { member, address });
            return;
        }
        match &mut self.hosts[from.0].actor {
            Some(Actor::Node(node)) => node
                .dial(now, peer, address)
                .expect("the node rejected the dial request"),
            Some(Actor::Adversary(adversary)) => adversary.dial(now, peer, address),
            None => panic!("bot {} is down", from.0),
        }
        self.drain(from.0);
    }

    /// Makes the simulated `bot` broadcast a post with the given body.
    ///
    /// # Errors
    ///
    /// Returns the error from [`Node::publish`].
    ///
    /// # Panics
    ///
    /// Panics if `bot` is down.
    #[doc(hidden)]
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

    /// Calls the closure `f` with the node of the simulated `bot` and the time on that bot's clock,
    /// then executes the actions that the node has queued.
    ///
    /// # Panics
    ///
    /// Panics if `bot` is down or an adversary.
    #[doc(hidden)]
    pub fn with_node<T>(&mut self, bot: BotRef, f: impl FnOnce(&mut Node, Instant) -> T) -> T {
        let now = self.local_time(bot.0);
        let Some(Actor::Node(node)) = &mut self.hosts[bot.0].actor else {
            panic!("bot {} is down or an adversary", bot.0)
        };
        let result = f(node, now);
        self.drain(bot.0);
        result
    }

    /// Calls the closure `f` with the simulated adversary `bot` and the time on its clock, then
    /// executes the actions that the adversary has queued.
    ///
    /// # Panics
    ///
    /// Panics if `bot` is down or honest.
    #[doc(hidden)]
    pub fn with_adversary<T>(
        &mut self,
        bot: BotRef,
        f: impl FnOnce(&mut Adversary, Instant) -> T,
    ) -> T {
        let now = self.local_time(bot.0);
        let Some(Actor::Adversary(adversary)) = &mut self.hosts[bot.0].actor else {
            panic!("bot {} is down or not an adversary", bot.0)
        };
        let result = f(adversary, now);
        self.drain(bot.0);
        result
    }

    /// Partitions the simulated network. Each slice lists the bots of one partition, and all
    /// unlisted bots form one more partition.
    ///
    /// Streams between partitions stay open but deliver nothing, and dials between them fail. This
    /// replaces any earlier partitioning.
    pub fn partition(&mut self, partitions: &[&[BotRef]]) {
        self.partitions.fill(0);
        for (index, partition) in partitions.iter().enumerate() {
            for bot in *partition {
                self.partitions[bot.0] = index + 1;
            }
        }
        self.wake_streams(|_| true);
    }

    /// Blocks or unblocks traffic from `from` to `to`.
    ///
    /// Blocked bytes are delayed, not lost. A dial fails if either direction is blocked.
    pub fn set_blocked(&mut self, from: BotRef, to: BotRef, blocked: bool) {
        if blocked {
            self.blocked.insert((from.0, to.0));
        } else {
            self.blocked.remove(&(from.0, to.0));
            self.wake_streams(|stream| stream.ends.iter().any(|end| end.bot == to.0));
        }
    }

    /// Removes all network partitions and one-way traffic blocks from the simulation, and delivers
    /// the bytes that were held up by them.
    pub fn heal(&mut self) {
        self.partitions.fill(0);
        self.blocked.clear();
        self.wake_streams(|_| true);
    }

    /// Resets each open simulated connection with a probability of `percent` %, losing the bytes in
    /// flight.
    pub(super) fn break_links(&mut self, percent: u32) {
        for stream in 0..self.streams.len() {
            if self.is_breakable(stream) && self.rng.below(100) < u64::from(percent) {
                self.break_stream(stream);
            }
        }
    }

    /// Resets the open connections of `bot`, losing the bytes in flight.
    pub(super) fn break_links_of(&mut self, bot: BotRef) {
        for stream in 0..self.streams.len() {
            let is_own = |stream: &Stream| stream.ends.iter().any(|end| end.bot == bot.0);
            if self.is_breakable(stream) && self.streams[stream].as_ref().is_some_and(is_own) {
                self.break_stream(stream);
            }
        }
    }

    /// Returns `true` if `stream` exists, and neither of its hosts is paused. A paused host could
    /// not be notified of a reset.
    fn is_breakable(&self, stream: usize) -> bool {
        let is_running =
            |stream: &Stream| stream.ends.iter().all(|end| !self.hosts[end.bot].paused);
        self.streams[stream].as_ref().is_some_and(is_running)
    }

    /// Makes the host of `bot` stop or resume reading from `peer`, without notifying either node.
    #[doc(hidden)]
    pub fn set_reads_paused(&mut self, bot: BotRef, peer: BotRef, paused: bool) {
        if paused {
            self.hosts[bot.0].reads_paused_from.insert(peer.0);
        } else {
            self.hosts[bot.0].reads_paused_from.remove(&peer.0);
            self.wake_streams(|stream| stream.ends.iter().any(|end| end.bot == bot.0));
        }
    }

    /// Suspends the host of `bot` for `duration`, like a sleeping laptop.
    ///
    /// The host reads nothing and fires no timers, but its clock keeps running. On resuming, it
    /// reads buffered input before it handles timers. Overlapping pauses end at the latest
    /// deadline.
    pub fn pause(&mut self, bot: BotRef, duration: Duration) {
        let until = self.hosts[bot.0].cold.paused_until.max(self.now + duration);
        let host = &mut self.hosts[bot.0];
        host.paused = true;
        host.cold.paused_until = until;
        self.schedule(until, SimEvent::resume(bot.0));
    }

    /// Wakes a suspended simulated host before the scheduled end of its suspension.
    pub(super) fn resume(&mut self, bot: BotRef) {
        if self.hosts[bot.0].paused {
            self.hosts[bot.0].cold.paused_until = self.now;
            self.schedule(self.now, SimEvent::resume(bot.0));
        }
    }

    /// Makes the monotonic clock of a simulated host jump by `by_ms` milliseconds.
    ///
    /// After a backward step, the node's own time stands still until the clock has caught up.
    pub fn jump_clock(&mut self, bot: BotRef, by_ms: i64) {
        let now = self.now;
        self.hosts[bot.0].clock.jump(now, by_ms);
        self.hosts[bot.0].cold.has_gained_time |= by_ms > 0;
        self.refresh_timer(bot.0);
    }

    /// Makes the monotonic clock of a host gain `ppm` parts per million, clamped to ±900,000.
    pub fn set_drift(&mut self, bot: BotRef, ppm: i32) {
        let now = self.now;
        self.hosts[bot.0].clock.set_drift(now, ppm);
        self.hosts[bot.0].cold.has_gained_time |= ppm > 0;
        self.refresh_timer(bot.0);
    }

    /// Offsets the wall clock of a host by `by_ms` milliseconds from true time.
    ///
    /// The monotonic clock, and therefore the timers, are unaffected. An offset of 0 corrects the
    /// clock.
    pub fn set_clock_offset(&mut self, bot: BotRef, by_ms: i64) {
        self.hosts[bot.0].cold.clock_offset_ms = by_ms;
        if !self.hosts[bot.0].paused {
            self.sync_wall_clock(bot.0);
        }
    }

    /// Crashes `bot` now. Writes that are not yet durable are lost, and its streams close.
    pub fn crash(&mut self, bot: BotRef) {
        self.crash_at(bot, FaultPoint::Now);
    }

    /// Arranges for the simulated `bot` to crash at the given `point`, such as just before or after
    /// its next disk write.
    pub fn crash_at(&mut self, bot: BotRef, point: FaultPoint) {
        if point != FaultPoint::Now {
            self.hosts[bot.0].cold.crash_at = Some(point);
            return;
        }
        self.power_off(bot.0);
    }

    /// Restarts `bot` from its stored state with a new RNG seed, crashing it first if it is up.
    ///
    /// A node does not persist its dial targets, so call [`dial`](Self::dial) again afterwards.
    pub fn restart(&mut self, bot: BotRef) -> RestartOutcome {
        if !self.hosts[bot.0].cold.options.is_empty() {
            return self.reopen(bot);
        }
        self.power_off(bot.0);
        let (seed, now) = (*self.rng.secret(), self.local_time(bot.0));
        let host = &mut self.hosts[bot.0];
        host.cold.seed = seed;
        host.cold.incarnation_starts.push(host.cold.events.len());
        let config = host.config(self.now);
        let own_identity = &host.cold.identity;
        let mut outcome = RestartOutcome::Restored;
        let actor = match host.cold.attack {
            Some(attack) => Actor::Adversary(Box::new(Adversary::new(
                attack,
                config.into(),
                &adversary_identity(bot.0, attack),
                &seed,
                now,
            ))),
            None => {
                let items: Vec<StorageItem> = host.cold.disk.values().cloned().collect();
                let node = match Node::restore(config.clone(), own_identity, seed, now, items) {
                    Ok(node) => node,
                    Err(error) => {
                        outcome = RestartOutcome::StateDiscarded(error.into());
                        let node = Node::new(config, own_identity, seed, now);
                        host.cold.disk.clear();
                        host.begin_storage_epoch();
                        node
                    }
                };
                Actor::Node(Box::new(node))
            }
        };
        host.actor = Some(actor);
        self.append_log(LogEntry::Up(bot.0));
        self.drain(bot.0);
        outcome
    }

    /// Replaces [`Config::membership`] for the next [`restart`](Self::restart) of `bot`, for
    /// example to make it rejoin with a new invitation.
    ///
    /// The address to put in an invitation is the inviter's [index](BotRef::index) in decimal.
    #[doc(hidden)]
    pub fn set_bootstrap(&mut self, bot: BotRef, bootstrap: Bootstrap) {
        self.hosts[bot.0].cold.config.membership = Some(bootstrap);
    }

    /// Shuts `bot` down gracefully: closes its links, and flushes its writes unless the disk is
    /// full.
    ///
    /// # Panics
    ///
    /// Panics if `bot` is down.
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

    /// Simulates a full disk: no write of `bot` becomes durable for `duration`.
    pub fn fill_disk(&mut self, bot: BotRef, duration: Duration) {
        let until = self.now + duration;
        self.hosts[bot.0].cold.disk_full_until = until;
        self.schedule(until, SimEvent::write_done(bot.0));
    }

    /// Deletes the storage items of `bot` whose keys start with `prefix`.
    #[doc(hidden)]
    pub fn erase_items(&mut self, bot: BotRef, prefix: &[u8]) {
        let disk = &mut self.hosts[bot.0].cold.disk;
        disk.retain(|key, _| !key.starts_with(prefix));
    }

    /// Returns the durable storage items of `bot`, ordered by key.
    pub fn stored_items(&self, bot: BotRef) -> impl Iterator<Item = &StorageItem> {
        self.hosts[bot.0].cold.disk.values()
    }

    /// Takes a backup of the stored state of `bot` for [`replace_disk`](Self::replace_disk).
    pub fn back_up_disk(&mut self, bot: BotRef) {
        let cold = &mut self.hosts[bot.0].cold;
        cold.backup.clone_from(&cold.disk);
    }

    /// Crashes `bot` and replaces its stored state with the latest backup.
    ///
    /// The new disk is empty if `backup_lost` is `true` or no backup was taken.
    pub fn replace_disk(&mut self, bot: BotRef, backup_lost: bool) {
        self.power_off(bot.0);
        let host = &mut self.hosts[bot.0];
        host.cold.disk = if backup_lost {
            BTreeMap::new()
        } else {
            host.cold.backup.clone()
        };
        host.cold.disk_full_until = self.now;
        host.begin_storage_epoch();
    }

    /// Gives a stopped bot a new address. Dials to its previous address fail.
    pub fn change_address(&mut self, bot: BotRef) {
        self.hosts[bot.0].cold.address_changes += 1;
        let address = self.address(bot);
        let config = &mut self.hosts[bot.0].cold.config;
        if let Some(overlay) = &mut config.overlay
            && overlay.address.is_some()
        {
            overlay.address = Some(address.clone());
        }
        if !config.info.endpoints.is_empty() {
            config.info.endpoints = [address].into();
        }
    }

    /// Returns the current network address of a simulated bot. The address is the bot's index, with
    /// the suffix `/n` once it has changed `n` times.
    #[must_use]
    pub fn address(&self, BotRef(bot): BotRef) -> String {
        match self
            .hosts
            .get(bot)
            .map_or(0, |host| host.cold.address_changes)
        {
            0 => bot.to_string(),
            address_changes => format!("{bot}/{address_changes}"),
        }
    }

    /// Advances virtual time by `duration` and processes all events that become due.
    ///
    /// # Panics
    ///
    /// Panics if a node panics, or keeps producing events without letting time
    /// advance.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_until(self.now + duration);
    }

    /// Returns the simulation's true virtual time, from which the clock of a simulated host may
    /// deviate.
    #[must_use]
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// Returns the events that `bot` emitted across all its restarts, with their simulation times.
    #[must_use]
    #[doc(hidden)]
    pub fn events(&self, bot: BotRef) -> &[(Instant, Event)] {
        &self.hosts[bot.0].cold.events
    }

    /// Discards the history of events that the simulated bots have emitted and stops collecting it,
    /// to save memory in benchmarks.
    #[doc(hidden)]
    pub fn disable_event_history(&mut self) {
        self.store_events = false;
        for host in &mut self.hosts {
            host.cold.events.clear();
            host.cold.incarnation_starts = [0].into();
            host.cold.storage_epoch_starts = [0].into();
        }
    }

    /// Returns the events that the simulated `bot` emitted, as one slice for each time it was
    /// started.
    pub(super) fn incarnations(&self, bot: BotRef) -> impl Iterator<Item = &[(Instant, Event)]> {
        let cold = &self.hosts[bot.0].cold;
        split_at_offsets(&cold.events, &cold.incarnation_starts)
    }

    /// Returns the events that the simulated `bot` emitted, in slices. A new slice begins wherever
    /// the bot lost some or all of its stored state.
    pub(super) fn storage_epochs(&self, bot: BotRef) -> impl Iterator<Item = &[(Instant, Event)]> {
        let cold = &self.hosts[bot.0].cold;
        split_at_offsets(&cold.events, &cold.storage_epoch_starts)
    }

    /// Returns the posts delivered to the simulated `bot` across all its restarts, in delivery
    /// order.
    #[must_use]
    #[doc(hidden)]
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

    /// Returns the peers that `bot` has an open link with, other than a consensus link.
    #[must_use]
    pub fn peers(&self, bot: BotRef) -> Vec<BotId> {
        match &self.hosts[bot.0].actor {
            Some(Actor::Node(node)) => node
                .links()
                .filter(|link| link.open_since.is_some() && !link.is_consensus)
                .filter_map(|link| link.peer)
                .collect(),
            Some(Actor::Adversary(adversary)) => adversary.links().map(|(_, peer)| peer).collect(),
            None => Vec::new(),
        }
    }

    /// Returns the SHA-256 hash of all actions that the nodes have emitted, for checking
    /// determinism, or zeros if fast mode has disabled hashing.
    ///
    /// Equal hashes show that two runs were identical.
    #[doc(hidden)]
    #[must_use]
    pub fn transcript(&self) -> [u8; 32] {
        self.transcript
            .as_ref()
            .map_or([0; 32], |hash| hash.clone().finalize().into())
    }

    /// Adds a text note about `bot` to the simulation's event log, for display in sequence
    /// diagrams. Does nothing if logging is disabled.
    pub(super) fn annotate(&mut self, bot: BotRef, text: impl Into<String>) {
        self.append_log(LogEntry::Note {
            bot: bot.0,
            text: text.into(),
            severity: Severity::Info,
        });
    }

    pub(super) fn append_log(&mut self, entry: LogEntry) {
        let now = self.now;
        if let Some(log) = &mut self.log {
            log.add(now, entry);
        }
    }

    /// Returns the reading of a host's monotonic clock.
    pub(super) fn local_time(&self, bot: usize) -> Instant {
        self.hosts[bot].clock.local_time(self.now)
    }

    /// Returns the readings of both clocks of a host.
    pub(super) fn clocks(&self, bot: usize) -> Now {
        Now {
            instant: self.local_time(bot),
            wall: self.hosts[bot].wall_clock(self.now),
        }
    }

    /// Passes the host's wall-clock time to its node, as a host does after a resume or a clock
    /// change.
    pub(super) fn sync_wall_clock(&mut self, bot: usize) {
        let (now, wall) = (self.local_time(bot), self.hosts[bot].wall_clock(self.now));
        if let Some(Actor::Node(node)) = &mut self.hosts[bot].actor {
            node.set_wall_clock(now, wall);
            self.drain(bot);
        }
    }

    pub(super) fn path_between(&self, from: usize, to: usize) -> PathConfig {
        self.paths
            .get(&(from, to))
            .copied()
            .unwrap_or(self.default_path)
    }

    /// Returns `true` if no network partition or one-way block stops traffic from `from` to `to`.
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

/// Splits `items` into consecutive slices that start at `offsets`.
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

/// Returns the identity key with which the simulated adversary at bot index `index` signs.
/// Depending on the attack, this can be another bot's key.
fn adversary_identity(index: usize, attack: Attack) -> Identity {
    match attack {
        Attack::DuplicateIdentity { of } => identity(of),
        _ => identity(index),
    }
}

/// Formats the text that the simulation's event log shows when a link closes.
pub(super) fn closed_text(link: LinkId, reason: impl core::fmt::Display) -> String {
    format!("{link:?} closed: {reason}")
}

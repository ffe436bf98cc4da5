//! One bot's simulated computer: its disk, its clock, its crashes.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::adversary::{Actor, Attack};
use super::app::AppSlot;
use super::clock::SimClock;
use crate::identity::Identity;
use crate::node::{Config, Event, LinkId, PersistId, StorageItem};
use crate::time::{Instant, UnixMillis};

/// Where a crash strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FaultPoint {
    /// At once: what is not durable is lost.
    Now,
    /// At the next write, which never reaches the disk.
    BeforePersist,
    /// When the next write is durable, before the bot is told so and sends what waited for it.
    AfterPersist,
    /// In the middle of the next write: a part of the record is on the disk.
    TornWrite,
}

/// How a bot came back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestartOutcome {
    /// With its records.
    Restored,
    /// Its records were damaged; it threw them away, as the host guide says, and began a new life.
    StateDiscarded(crate::node::RestoreError),
}

/// What every delivery looks at; the rest is apart, so that a thousand hosts stay in the cache.
pub(super) struct SimHost {
    /// Nothing while it is down.
    pub(super) actor: Option<Actor>,
    /// What runs beside its node.
    pub(super) app: Option<Box<AppSlot>>,
    pub(super) clock: SimClock,
    /// When the bot wants to be woken, in true time, and for when an event stands in the queue.
    pub(super) wake_at: Option<Instant>,
    pub(super) timer_at: Option<Instant>,
    pub(super) streams: StreamTable,
    /// Peers whose streams it does not read.
    pub(super) reads_paused_from: BTreeSet<usize>,
    /// Nobody gets it to do anything while it is.
    pub(super) paused: bool,
    pub(super) cold: Box<ColdState>,
}

/// What is seldom looked at.
pub(super) struct ColdState {
    pub(super) identity: Identity,
    pub(super) seed: [u8; 32],
    pub(super) config: Config,
    pub(super) attack: Option<Attack>,
    /// Durable records, by key, and as they were when they were copied last.
    pub(super) disk: BTreeMap<Vec<u8>, StorageItem>,
    pub(super) backup: BTreeMap<Vec<u8>, StorageItem>,
    /// Until when nothing fits on it.
    pub(super) disk_full_until: Instant,
    /// Whether a write broke off, and took with it what was there before.
    pub(super) has_torn_write: bool,
    /// How often it got another address.
    pub(super) address_changes: u32,
    /// Writes under way: when each is durable.
    pub(super) pending_writes: Vec<(Instant, PersistId, StorageItem)>,
    /// Dials that wait for the network: when each is answered.
    pub(super) pending_dials: Vec<(Instant, LinkId, usize)>,
    pub(super) events: Vec<(Instant, Event)>,
    pub(super) paused_until: Instant,
    pub(super) crash_at: Option<FaultPoint>,
    /// People's time, as its configuration tells it, is of this moment.
    pub(super) wall_clock_base: Instant,
    /// By how many milliseconds it is wrong about people's time.
    pub(super) clock_offset_ms: i64,
    /// The recordings of its lives, where they are kept.
    pub(super) recordings: Vec<super::recordings::RecordingBuffer>,
    /// Where in its events each life began.
    pub(super) incarnation_starts: Vec<usize>,
    /// Where in its events it began without its records, or with older ones: what it had said and heard before is forgotten.
    pub(super) storage_epoch_starts: Vec<usize>,
}

impl SimHost {
    pub(super) fn new(
        identity: Identity,
        seed: [u8; 32],
        now: Instant,
        config: Config,
        attack: Option<Attack>,
        actor: Actor,
    ) -> Self {
        let cold = ColdState {
            identity,
            seed,
            config,
            attack,
            disk: BTreeMap::new(),
            backup: BTreeMap::new(),
            disk_full_until: Instant::ZERO,
            has_torn_write: false,
            address_changes: 0,
            pending_writes: Vec::new(),
            pending_dials: Vec::new(),
            events: Vec::new(),
            paused_until: Instant::ZERO,
            crash_at: None,
            wall_clock_base: now,
            clock_offset_ms: 0,
            recordings: Vec::new(),
            incarnation_starts: [0].into(),
            storage_epoch_starts: [0].into(),
        };
        Self {
            actor: Some(actor),
            app: None,
            clock: SimClock::default(),
            wake_at: None,
            timer_at: None,
            streams: StreamTable::default(),
            reads_paused_from: BTreeSet::new(),
            paused: false,
            cold: Box::new(cold),
        }
    }

    /// Forgets what a machine forgets when its power goes.
    pub(super) fn power_off(&mut self) {
        self.actor = None;
        self.wake_at = None;
        self.streams = StreamTable::default();
        self.paused = false;
        self.cold.pending_writes.clear();
        self.cold.pending_dials.clear();
        self.cold.paused_until = Instant::ZERO;
        self.cold.crash_at = None;
    }

    /// Makes a record durable, or a part of it; an empty one takes away what is there.
    pub(super) fn store(&mut self, mut item: StorageItem, len: usize) {
        if item.value.is_empty() {
            self.cold.disk.remove(&item.key[..]);
            return;
        }
        item.value.truncate(len);
        self.cold.disk.insert(item.key.to_vec(), item);
    }

    /// From now on it remembers nothing that it heard, or less.
    pub(super) fn begin_storage_epoch(&mut self) {
        self.cold.storage_epoch_starts.push(self.cold.events.len());
    }

    /// What the bot is started with at this moment: its configuration, with the time of day that its machine shows.
    pub(super) fn config(&self, now: Instant) -> Config {
        let mut config = self.cold.config.clone();
        config.wall_clock = self.wall_clock(now);
        config
    }

    /// The time of day that its machine shows.
    pub(super) fn wall_clock(&self, now: Instant) -> UnixMillis {
        let elapsed =
            u64::try_from(now.since(self.cold.wall_clock_base).as_millis()).unwrap_or(u64::MAX);
        let wall = self.cold.config.wall_clock.0.saturating_add(elapsed);
        UnixMillis(wall.saturating_add_signed(self.cold.clock_offset_ms))
    }
}

/// Where the streams of a bot's links are: place and side, by link.
#[derive(Default)]
pub(super) struct StreamTable(Vec<(LinkId, usize, usize)>);

impl StreamTable {
    pub(super) fn get(&self, link: LinkId) -> Option<(usize, usize)> {
        self.find(link)
            .ok()
            .map(|index| (self.0[index].1, self.0[index].2))
    }

    pub(super) fn insert(&mut self, link: LinkId, stream: usize, side: usize) {
        if let Err(index) = self.find(link) {
            self.0.insert(index, (link, stream, side));
        }
    }

    pub(super) fn remove(&mut self, link: LinkId) -> Option<(usize, usize)> {
        let index = self.find(link).ok()?;
        let (_, stream, side) = self.0.remove(index);
        Some((stream, side))
    }

    pub(super) fn into_streams(self) -> impl Iterator<Item = (usize, usize)> {
        self.0.into_iter().map(|(_, stream, side)| (stream, side))
    }

    fn find(&self, link: LinkId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&link, |(other, ..)| *other)
    }
}

//! One bot's simulated computer: its disk, its clock, its crashes.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::app::Program;
use super::clock::SimClock;
use super::puppet::{Actor, Lie};
use crate::identity::Identity;
use crate::node::{Config, Event, LinkId, PersistId, Record};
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
    TornRecord,
}

/// How a bot came back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restart {
    /// With its records.
    Restored,
    /// Its records were damaged; it threw them away, as the host guide says, and began a new life.
    FromNothing(crate::node::RestoreError),
}

/// What every delivery looks at; the rest is apart, so that a thousand hosts stay in the cache.
pub(super) struct SimHost {
    /// Nothing while it is down.
    pub(super) actor: Option<Actor>,
    /// What runs beside its node.
    pub(super) program: Option<Box<Program>>,
    pub(super) clock: SimClock,
    /// When the bot wants to be woken, in true time, and for when an event stands in the queue.
    pub(super) wake_at: Option<Instant>,
    pub(super) armed: Option<Instant>,
    pub(super) wires: Wires,
    /// Peers whose streams it does not read.
    pub(super) deaf_to: BTreeSet<usize>,
    /// Nobody gets it to do anything while it is.
    pub(super) paused: bool,
    pub(super) rest: Box<Rest>,
}

/// What is seldom looked at.
pub(super) struct Rest {
    pub(super) identity: Identity,
    pub(super) seed: [u8; 32],
    pub(super) config: Config,
    pub(super) lie: Option<Lie>,
    /// Durable records, by key, and as they were when they were copied last.
    pub(super) disk: BTreeMap<Vec<u8>, Record>,
    pub(super) copy: BTreeMap<Vec<u8>, Record>,
    /// Until when nothing fits on it.
    pub(super) full_until: Instant,
    /// Whether a write broke off, and took with it what was there before.
    pub(super) is_torn: bool,
    /// How often it got another address.
    pub(super) moves: u32,
    /// Writes under way: when each is durable.
    pub(super) writes: Vec<(Instant, PersistId, Record)>,
    /// Dials that wait for the network: when each is answered.
    pub(super) dials: Vec<(Instant, LinkId, usize)>,
    pub(super) events: Vec<(Instant, Event)>,
    pub(super) paused_until: Instant,
    pub(super) crash_at: Option<FaultPoint>,
    /// People's time, as its configuration tells it, is of this moment.
    pub(super) dated_at: Instant,
    /// By how many milliseconds it is wrong about people's time.
    pub(super) misdated_ms: i64,
    /// The recordings of its lives, where they are kept.
    pub(super) reels: Vec<super::recordings::Reel>,
    /// Where in its events each life began.
    pub(super) lives: Vec<usize>,
    /// Where in its events it began without its records, or with older ones: what it had said and heard before is forgotten.
    pub(super) memories: Vec<usize>,
}

impl SimHost {
    pub(super) fn new(
        identity: Identity,
        seed: [u8; 32],
        now: Instant,
        config: Config,
        lie: Option<Lie>,
        actor: Actor,
    ) -> Self {
        let rest = Rest {
            identity,
            seed,
            config,
            lie,
            disk: BTreeMap::new(),
            copy: BTreeMap::new(),
            full_until: Instant::ZERO,
            is_torn: false,
            moves: 0,
            writes: Vec::new(),
            dials: Vec::new(),
            events: Vec::new(),
            paused_until: Instant::ZERO,
            crash_at: None,
            dated_at: now,
            misdated_ms: 0,
            reels: Vec::new(),
            lives: [0].into(),
            memories: [0].into(),
        };
        Self {
            actor: Some(actor),
            program: None,
            clock: SimClock::default(),
            wake_at: None,
            armed: None,
            wires: Wires::default(),
            deaf_to: BTreeSet::new(),
            paused: false,
            rest: Box::new(rest),
        }
    }

    /// Forgets what a machine forgets when its power goes.
    pub(super) fn power_off(&mut self) {
        self.actor = None;
        self.wake_at = None;
        self.wires = Wires::default();
        self.paused = false;
        self.rest.writes.clear();
        self.rest.dials.clear();
        self.rest.paused_until = Instant::ZERO;
        self.rest.crash_at = None;
    }

    /// Makes a record durable, or a part of it; an empty one takes away what is there.
    pub(super) fn store(&mut self, mut record: Record, bytes: usize) {
        if record.value.is_empty() {
            self.rest.disk.remove(&record.key[..]);
            return;
        }
        record.value.truncate(bytes);
        self.rest.disk.insert(record.key.to_vec(), record);
    }

    /// From now on it remembers nothing that it heard, or less.
    pub(super) fn forget(&mut self) {
        self.rest.memories.push(self.rest.events.len());
    }

    /// What the bot is started with at this moment: its configuration, with the time of day that its machine shows.
    pub(super) fn config(&self, now: Instant) -> Config {
        let mut config = self.rest.config.clone();
        config.wall = self.date(now);
        config
    }

    /// The time of day that its machine shows.
    pub(super) fn date(&self, now: Instant) -> UnixMillis {
        let passed = u64::try_from(now.since(self.rest.dated_at).as_millis()).unwrap_or(u64::MAX);
        let wall = self.rest.config.wall.0.saturating_add(passed);
        UnixMillis(wall.saturating_add_signed(self.rest.misdated_ms))
    }
}

/// Where the streams of a bot's links are: place and side, by link.
#[derive(Default)]
pub(super) struct Wires(Vec<(LinkId, usize, usize)>);

impl Wires {
    pub(super) fn get(&self, link: LinkId) -> Option<(usize, usize)> {
        self.find(link).ok().map(|at| (self.0[at].1, self.0[at].2))
    }

    pub(super) fn insert(&mut self, link: LinkId, stream: usize, side: usize) {
        if let Err(at) = self.find(link) {
            self.0.insert(at, (link, stream, side));
        }
    }

    pub(super) fn remove(&mut self, link: LinkId) -> Option<(usize, usize)> {
        let at = self.find(link).ok()?;
        let (_, stream, side) = self.0.remove(at);
        Some((stream, side))
    }

    pub(super) fn into_streams(self) -> impl Iterator<Item = (usize, usize)> {
        self.0.into_iter().map(|(_, stream, side)| (stream, side))
    }

    fn find(&self, link: LinkId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&link, |(other, ..)| *other)
    }
}

//! The live messages of the last three minutes: what neighbours may ask for, and who has it.

use alloc::collections::VecDeque;
use core::time::Duration;

use bytes::Bytes;

use super::message::LiveName;
use crate::time::Instant;

/// How long a new neighbour is told of a message: longer than it takes to find that a link is gone, and to have another one.
pub(crate) const SERVED: Duration = Duration::from_secs(120);
/// How long it is known: longer than anybody tells of it.
const KNOWN: Duration = Duration::from_secs(180);
/// Old ones are forgotten together, no more often than this: to look at the oldest with each message costs more than it.
const PAUSE: Duration = Duration::from_secs(30);
/// Most bytes kept.
pub(super) const MAX_BYTES: usize = 4 << 20;
/// Most messages known: as many as fit in [`MAX_BYTES`] with 500 bytes each.
const MAX_KNOWN: usize = 8_192;

/// Links, by their places.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LinkSet(u128);

impl LinkSet {
    /// One place. Those beyond the 128th are in no set: what is remembered of other links to save bytes is not of them.
    pub(super) fn one(place: usize) -> Self {
        Self(
            u32::try_from(place)
                .ok()
                .and_then(|place| 1_u128.checked_shl(place))
                .unwrap_or(0),
        )
    }

    pub(super) fn first(self) -> Option<usize> {
        usize::try_from(self.0.trailing_zeros())
            .ok()
            .filter(|_| self.0 != 0)
    }

    pub(super) const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) const ALL: Self = Self(u128::MAX);

    pub(super) const fn add(&mut self, other: Self) {
        self.0 |= other.0;
    }

    pub(super) const fn remove(&mut self, other: Self) {
        self.0 &= !other.0;
    }
}

#[derive(Debug)]
pub(super) struct Recalled {
    since: Instant,
    /// Links whose other end has it or will have it.
    pub(super) held: LinkSet,
    /// Empty when it goes nowhere.
    pub(super) bytes: Bytes,
}

impl Recalled {
    /// Whether a new neighbour is told of it.
    pub(super) fn is_served(&self, now: Instant) -> bool {
        now.since(self.since) < SERVED
    }
}

#[derive(Debug, Default)]
pub(super) struct Recent {
    /// In the order in which they were accepted. Names stand apart, as all of them are looked through for one that is told: a few cache
    /// lines, where a map would take as many, and work with each message.
    names: VecDeque<LiveName>,
    all: VecDeque<Recalled>,
    /// How many there are from the first on of which lazy links are to be told.
    pub(super) untold: usize,
    bytes: usize,
    /// How many of the first are known by name only, as there were too many bytes.
    bare: usize,
    forget_at: Option<Instant>,
}

impl Recent {
    /// Adds a message that is not known.
    pub(super) fn add(&mut self, now: Instant, name: LiveName, bytes: Bytes, held: LinkSet) {
        self.forget(now);
        self.untold += usize::from(self.untold > 0);
        self.bytes += bytes.len();
        self.names.push_back(name);
        self.all.push_back(Recalled {
            since: now,
            held,
            bytes,
        });
        self.forget_at.get_or_insert(now + KNOWN);
    }

    pub(super) fn has(&self, name: LiveName) -> bool {
        self.names.contains(&name)
    }

    pub(super) fn get(&mut self, name: LiveName) -> Option<&mut Recalled> {
        self.place(name).and_then(|at| self.all.get_mut(at))
    }

    /// Notes that a link's other end has a message, if that is known. Once all were told of it, nothing depends on that.
    pub(super) fn note_told(&mut self, name: LiveName, place: LinkSet) -> bool {
        let at = self.place(name);
        if let Some(live) = at
            .filter(|at| at + self.untold >= self.all.len())
            .and_then(|at| self.all.get_mut(at))
        {
            live.held.add(place);
        }
        at.is_some()
    }

    /// Those of the newest so many that are meant, the oldest first, but for those that go nowhere.
    pub(super) fn newest(
        &self,
        count: usize,
        is_meant: impl Fn(&Recalled) -> bool,
    ) -> impl Iterator<Item = LiveName> {
        let first = self.all.len().saturating_sub(count);
        let newest = self.names.range(first..).zip(self.all.range(first..));
        newest
            .filter(move |(_, live)| !live.bytes.is_empty() && is_meant(live))
            .map(|(name, _)| *name)
    }

    /// A link's place is free for another one.
    pub(super) fn clear(&mut self, place: LinkSet) {
        self.all.iter_mut().for_each(|live| live.held.remove(place));
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    #[cfg(test)]
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// When there is something to forget.
    pub(super) const fn forget_at(&self) -> Option<Instant> {
        self.forget_at
    }

    /// Forgets what is old or too much.
    pub(super) fn forget(&mut self, now: Instant) {
        let is_due = self.forget_at.is_some_and(|at| at <= now);
        if !is_due && self.all.len() < MAX_KNOWN && self.bytes <= MAX_BYTES {
            return;
        }
        while self
            .all
            .front()
            .is_some_and(|live| now.since(live.since) >= KNOWN || self.all.len() >= MAX_KNOWN)
        {
            self.names.pop_front();
            self.bytes -= self.all.pop_front().map_or(0, |live| live.bytes.len());
            self.bare = self.bare.saturating_sub(1);
        }
        while self.bytes > MAX_BYTES
            && let Some(live) = self.all.get_mut(self.bare)
        {
            self.bytes -= core::mem::take(&mut live.bytes).len();
            self.bare += 1;
        }
        if self.all.len() < self.all.capacity() / 4 {
            // What a flood took is given back.
            self.all.shrink_to(self.all.len() * 2);
            self.names.shrink_to(self.all.len() * 2);
        }
        if is_due {
            self.forget_at = self
                .all
                .front()
                .map(|oldest| (oldest.since + KNOWN).max(now + PAUSE));
        }
    }

    fn place(&self, name: LiveName) -> Option<usize> {
        // Most names are told of what just came.
        self.names.iter().rposition(|known| *known == name)
    }
}

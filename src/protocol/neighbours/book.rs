//! The address book: a sample of the members, and how they were found.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::message::{Contact, MAX_CONTACTS, ShortId, contact};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::storage;
use crate::time::Instant;
use crate::util::backoff;
use crate::wire::{CborReader, CborWriter};

/// Entries kept: when nine in ten members are gone, six of them are still there, and nobody is forgotten by all others.
const MAX_ENTRIES: usize = 64;
const FIRST_WAIT: Duration = Duration::from_secs(1);
const LAST_WAIT: Duration = Duration::from_secs(600);
/// Failures after which an entry makes room for a new one.
const SILENT: u8 = 3;
/// Members reached at their addresses whom no hearsay drives out: with them a bot finds the others again, whatever it was told.
const MAX_PROVED: usize = 8;
/// Failures after which it does: a quarter of an hour.
const GONE: u8 = 10;
pub(super) const KEY: &[u8] = b"neighbours/book";

/// As small as it can be: there are many, and the list of members has the whole id.
#[derive(Clone, Debug)]
struct BookEntry {
    id: ShortId,
    address: Box<str>,
    /// How many more it takes, as far as is known.
    free: u8,
    /// Dials that failed since the last one that did not.
    failures: u8,
    /// Whether this bot reached it there.
    is_proved: bool,
    /// Not dialled earlier.
    dial_at: Instant,
}

impl BookEntry {
    fn new(Contact { id, address, free }: Contact) -> Self {
        Self {
            id: ShortId::from(&id),
            address: address.into(),
            free,
            failures: 0,
            is_proved: false,
            dial_at: Instant::ZERO,
        }
    }

    fn contact(&self, members: &BTreeSet<BotId>) -> Option<Contact> {
        Some(Contact {
            id: self.id.find(members)?,
            address: self.address.as_ref().into(),
            free: self.free,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Book {
    entries: Vec<BookEntry>,
    /// Whether there is anything to store.
    pub(super) is_new: bool,
}

impl Book {
    /// Notes what is said of a member. In a full book it takes the place of somebody who does not answer, or one by lot, so that
    /// nobody can fill it with whom he likes.
    pub(super) fn learn(&mut self, new: Contact, by: &BotId, random: &mut Random) {
        let is_own_word = new.id == *by;
        if let Some(entry) = self.entry(&new.id) {
            entry.free = new.free;
            let is_doubtful = entry.failures > 0 && !entry.is_proved;
            if (is_own_word || is_doubtful) && *entry.address != *new.address {
                *entry = BookEntry::new(new);
                self.is_new = true;
            }
            return;
        }
        if self.entries.len() < MAX_ENTRIES {
            self.entries.reserve_exact(1);
            self.entries.push(BookEntry::new(new));
        } else {
            let silent = self
                .entries
                .iter()
                .position(|entry| entry.failures >= SILENT && !entry.is_proved);
            let lot = usize::try_from(random.below(2 * MAX_ENTRIES as u64)).unwrap_or(MAX_ENTRIES);
            let entry = self
                .entries
                .get_mut(silent.unwrap_or(lot))
                .filter(|entry| !entry.is_proved);
            let Some(entry) = entry else { return };
            *entry = BookEntry::new(new);
        }
        self.is_new = true;
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.entries
            .retain(|entry| entry.id.find(members).is_some());
    }

    /// Whom to dial: the one that counts most, by lot among equals. Its next turn is after a wait.
    pub(super) fn choose<W: Ord>(
        &mut self,
        now: Instant,
        random: &mut Random,
        members: &BTreeSet<BotId>,
        weigh: impl Fn(ShortId, bool, Instant) -> Option<W>,
    ) -> Option<Contact> {
        let due = self.entries.iter_mut().filter(|entry| entry.dial_at <= now);
        let weighed = due.filter_map(|entry| {
            Some((
                (
                    weigh(entry.id, entry.free > 0, entry.dial_at)?,
                    random.u64(),
                ),
                entry,
            ))
        });
        let (_, entry) = weighed.max_by(|(a, _), (b, _)| a.cmp(b))?;
        entry.dial_at = now + FIRST_WAIT;
        entry.contact(members)
    }

    /// When somebody can be dialled who cannot be now.
    pub(super) fn next_at(&self, now: Instant) -> Option<Instant> {
        self.entries
            .iter()
            .map(|entry| entry.dial_at)
            .filter(|at| *at > now)
            .min()
    }

    /// A member is linked; `is_reached` is whether this bot dialled it.
    pub(super) fn note_answer(&mut self, peer: &BotId, is_reached: bool) {
        let has_room = self.entries.iter().filter(|entry| entry.is_proved).count() < MAX_PROVED;
        if let Some(entry) = self.entry(peer) {
            entry.failures = 0;
            entry.is_proved |= is_reached && has_room;
        }
    }

    pub(super) fn note_failure(&mut self, now: Instant, peer: &BotId, random: &mut Random) {
        if let Some(entry) = self.entry(peer) {
            entry.dial_at =
                now + backoff::wait(FIRST_WAIT, LAST_WAIT, entry.failures.into(), random);
            entry.failures = entry.failures.saturating_add(1);
            entry.is_proved &= entry.failures < GONE;
        }
    }

    /// Leaves somebody alone for a while.
    pub(super) fn rest(&mut self, until: Instant, peer: &BotId) {
        if let Some(entry) = self.entry(peer) {
            entry.dial_at = until;
        }
    }

    pub(super) fn note_free(&mut self, peer: &BotId, free: u8) {
        if let Some(entry) = self.entry(peer) {
            entry.free = free;
        }
    }

    /// Some for a newcomer, those with room first.
    pub(super) fn some(
        &self,
        but: &BotId,
        members: &BTreeSet<BotId>,
        random: &mut Random,
    ) -> Vec<Contact> {
        let but = ShortId::from(but);
        let others = self
            .entries
            .iter()
            .filter(|entry| entry.id != but && entry.failures == 0);
        let mut all: Vec<(bool, u64, &BookEntry)> = others
            .map(|entry| (entry.free == 0, random.u64(), entry))
            .collect();
        all.sort_unstable_by_key(|(is_full, lot, _)| (*is_full, *lot));
        all.into_iter()
            .take(MAX_CONTACTS - 1)
            .filter_map(|(_, _, entry)| entry.contact(members))
            .collect()
    }

    /// The record from which it is restored.
    pub(super) fn to_record(&self, own: &BotId, members: &BTreeSet<BotId>) -> Bytes {
        let all: Vec<Contact> = self
            .entries
            .iter()
            .filter_map(|entry| entry.contact(members))
            .collect();
        let mut out = BytesMut::new();
        let mut w = CborWriter(&mut out);
        w.array(3 * all.len() as u64);
        for Contact { id, address, free } in &all {
            w.bytes(id.as_bytes())
                .bytes(address.as_bytes())
                .uint((*free).into());
        }
        storage::close(own, KEY, &out)
    }

    /// Reads a record; whatever is damaged is as good as none.
    pub(super) fn from_record(own: &BotId, value: &Bytes) -> Option<Self> {
        let body = storage::open(own, KEY, value).ok()?;
        let mut r = CborReader::new(&body);
        let items = usize::try_from(r.array().ok()?)
            .ok()
            .filter(|items| *items <= 3 * MAX_ENTRIES)?;
        let entries: Option<_> = (0..items / 3)
            .map(|_| contact(&mut r).ok().map(BookEntry::new))
            .collect();
        Some(Self {
            entries: entries?,
            is_new: false,
        })
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    #[cfg(test)]
    pub(super) fn address(&self, id: &BotId) -> Option<alloc::string::String> {
        let id = ShortId::from(id);
        self.entries
            .iter()
            .find(|entry| entry.id == id)
            .map(|entry| entry.address.as_ref().into())
    }

    fn entry(&mut self, id: &BotId) -> Option<&mut BookEntry> {
        let id = ShortId::from(id);
        self.entries.iter_mut().find(|entry| entry.id == id)
    }
}

//! The address book: a sample of the members, and how they were found.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::message::{Contact, MAX_CONTACTS, ShortId, read_contact};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::storage;
use crate::time::Instant;
use crate::util::backoff;
use crate::wire::{CborReader, CborWriter};

/// Entries kept: when nine in ten members are gone, six of them are still there, and nobody is
/// forgotten by all others.
const MAX_ENTRIES: usize = 64;
const MIN_REDIAL_DELAY: Duration = Duration::from_secs(1);
const MAX_REDIAL_DELAY: Duration = Duration::from_secs(600);
/// Failures after which an entry makes room for a new one.
const EVICTION_FAILURES: u8 = 3;
/// Members reached at their addresses whom no hearsay drives out: with them a bot finds the others
/// again, whatever it was told.
const MAX_VERIFIED: usize = 8;
/// Failures after which it does: a quarter of an hour.
const UNVERIFY_FAILURES: u8 = 10;
pub(super) const STORAGE_KEY: &[u8] = b"overlay/addresses";

/// As small as it can be: there are many, and the list of members has the whole id.
#[derive(Clone, Debug)]
struct AddressEntry {
    id: ShortId,
    address: Box<str>,
    /// How many more it takes, as far as is known.
    free_slots: u8,
    /// Dials that failed since the last one that did not.
    failures: u8,
    /// Whether this bot reached it there.
    is_verified: bool,
    /// Not dialled earlier.
    dial_at: Instant,
}

impl AddressEntry {
    fn new(
        Contact {
            id,
            address,
            free_slots,
        }: Contact,
    ) -> Self {
        Self {
            id: ShortId::from(&id),
            address: address.into(),
            free_slots,
            failures: 0,
            is_verified: false,
            dial_at: Instant::ZERO,
        }
    }

    fn contact(&self, members: &BTreeSet<BotId>) -> Option<Contact> {
        Some(Contact {
            id: self.id.resolve(members)?,
            address: self.address.as_ref().into(),
            free_slots: self.free_slots,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct AddressBook {
    entries: Vec<AddressEntry>,
    /// Whether there is anything to store.
    pub(super) is_dirty: bool,
}

impl AddressBook {
    /// Notes what is said of a member. In a full book it takes the place of somebody who does not
    /// answer, or one by lot, so that nobody can fill it with whom he likes.
    pub(super) fn insert(&mut self, new: Contact, source: &BotId, random: &mut Random) {
        let is_self_reported = new.id == *source;
        if let Some(entry) = self.entry(&new.id) {
            entry.free_slots = new.free_slots;
            let is_doubtful = entry.failures > 0 && !entry.is_verified;
            if (is_self_reported || is_doubtful) && *entry.address != *new.address {
                *entry = AddressEntry::new(new);
                self.is_dirty = true;
            }
            return;
        }
        if self.entries.len() < MAX_ENTRIES {
            self.entries.reserve_exact(1);
            self.entries.push(AddressEntry::new(new));
        } else {
            let unreachable = self
                .entries
                .iter()
                .position(|entry| entry.failures >= EVICTION_FAILURES && !entry.is_verified);
            let draw = usize::try_from(random.below(2 * MAX_ENTRIES as u64)).unwrap_or(MAX_ENTRIES);
            let entry = self
                .entries
                .get_mut(unreachable.unwrap_or(draw))
                .filter(|entry| !entry.is_verified);
            let Some(entry) = entry else { return };
            *entry = AddressEntry::new(new);
        }
        self.is_dirty = true;
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.entries
            .retain(|entry| entry.id.resolve(members).is_some());
    }

    /// Whom to dial: the one that counts most, by lot among equals. Its next turn is after a wait.
    pub(super) fn choose<W: Ord>(
        &mut self,
        now: Instant,
        random: &mut Random,
        members: &BTreeSet<BotId>,
        rank: impl Fn(ShortId, bool, Instant) -> Option<W>,
    ) -> Option<Contact> {
        let due = self.entries.iter_mut().filter(|entry| entry.dial_at <= now);
        let ranked = due.filter_map(|entry| {
            Some((
                (
                    rank(entry.id, entry.free_slots > 0, entry.dial_at)?,
                    random.u64(),
                ),
                entry,
            ))
        });
        let (_, entry) = ranked.max_by(|(a, _), (b, _)| a.cmp(b))?;
        entry.dial_at = now + MIN_REDIAL_DELAY;
        entry.contact(members)
    }

    /// When somebody can be dialled who cannot be now.
    pub(super) fn next_dial_at(&self, now: Instant) -> Option<Instant> {
        self.entries
            .iter()
            .map(|entry| entry.dial_at)
            .filter(|at| *at > now)
            .min()
    }

    /// A member is linked; `is_reached` is whether this bot dialled it.
    pub(super) fn mark_connected(&mut self, peer: &BotId, is_outbound: bool) {
        let has_room = self
            .entries
            .iter()
            .filter(|entry| entry.is_verified)
            .count()
            < MAX_VERIFIED;
        if let Some(entry) = self.entry(peer) {
            entry.failures = 0;
            entry.is_verified |= is_outbound && has_room;
        }
    }

    pub(super) fn mark_failed(&mut self, now: Instant, peer: &BotId, random: &mut Random) {
        if let Some(entry) = self.entry(peer) {
            entry.dial_at = now
                + backoff::delay(
                    MIN_REDIAL_DELAY,
                    MAX_REDIAL_DELAY,
                    entry.failures.into(),
                    random,
                );
            entry.failures = entry.failures.saturating_add(1);
            entry.is_verified &= entry.failures < UNVERIFY_FAILURES;
        }
    }

    /// Leaves somebody alone for a while.
    pub(super) fn defer_dial(&mut self, until: Instant, peer: &BotId) {
        if let Some(entry) = self.entry(peer) {
            entry.dial_at = until;
        }
    }

    pub(super) fn set_free_slots(&mut self, peer: &BotId, free_slots: u8) {
        if let Some(entry) = self.entry(peer) {
            entry.free_slots = free_slots;
        }
    }

    /// Some for a newcomer, those with room first.
    pub(super) fn sample(
        &self,
        except: &BotId,
        members: &BTreeSet<BotId>,
        random: &mut Random,
    ) -> Vec<Contact> {
        let except = ShortId::from(except);
        let others = self
            .entries
            .iter()
            .filter(|entry| entry.id != except && entry.failures == 0);
        let mut all: Vec<(bool, u64, &AddressEntry)> = others
            .map(|entry| (entry.free_slots == 0, random.u64(), entry))
            .collect();
        all.sort_unstable_by_key(|(is_full, draw, _)| (*is_full, *draw));
        all.into_iter()
            .take(MAX_CONTACTS - 1)
            .filter_map(|(_, _, entry)| entry.contact(members))
            .collect()
    }

    /// The record from which it is restored.
    pub(super) fn encode(&self, local_id: &BotId, members: &BTreeSet<BotId>) -> Bytes {
        let all: Vec<Contact> = self
            .entries
            .iter()
            .filter_map(|entry| entry.contact(members))
            .collect();
        let mut out = BytesMut::new();
        let mut w = CborWriter(&mut out);
        w.array(3 * all.len() as u64);
        for Contact {
            id,
            address,
            free_slots,
        } in &all
        {
            w.bytes(id.as_bytes())
                .bytes(address.as_bytes())
                .uint((*free_slots).into());
        }
        storage::encode_item(local_id, STORAGE_KEY, &out)
    }

    /// Reads a record; whatever is damaged is as good as none.
    pub(super) fn decode(local_id: &BotId, value: &Bytes) -> Option<Self> {
        let body = storage::decode_item(local_id, STORAGE_KEY, value).ok()?;
        let mut r = CborReader::new(&body);
        let items = usize::try_from(r.array().ok()?)
            .ok()
            .filter(|items| *items <= 3 * MAX_ENTRIES)?;
        let entries: Option<_> = (0..items / 3)
            .map(|_| read_contact(&mut r).ok().map(AddressEntry::new))
            .collect();
        Some(Self {
            entries: entries?,
            is_dirty: false,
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

    fn entry(&mut self, id: &BotId) -> Option<&mut AddressEntry> {
        let id = ShortId::from(id);
        self.entries.iter_mut().find(|entry| entry.id == id)
    }
}

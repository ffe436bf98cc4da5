//! A bounded random sample of member addresses, with a dial backoff for each.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::message::{Contact, MAX_CONTACTS, ShortId, read_contact, write_contact};
use crate::crypto::Random;
use crate::identity::BotId;
use crate::storage;
use crate::time::Instant;
use crate::util::address_list::AddressList;
use crate::util::backoff;
use crate::wire::{CborReader, CborWriter};

/// Maximum number of member addresses in the address book. Even if 90 % of the members fail, about
/// six addresses remain usable.
const MAX_ENTRIES: usize = 64;
/// Initial delay before an address is dialled again. Doubles with each failed dial.
const MIN_REDIAL_DELAY: Duration = Duration::from_secs(1);
/// Upper bound of the exponential backoff for redialling an address.
const MAX_REDIAL_DELAY: Duration = Duration::from_secs(600);
/// Number of consecutive failed dials after which an address that this bot has not verified becomes
/// the first candidate for eviction from the address book.
const EVICTION_FAILURES: u8 = 3;
/// Maximum number of addresses that are marked as verified, meaning that this bot has dialled them
/// and reached the expected member.
///
/// Other members' claims cannot displace a verified address, so the bot can reconnect even if the
/// rest of the address book is poisoned.
const MAX_VERIFIED: usize = 8;
/// Number of consecutive failed dials (about 15 minutes of retries) after which an address that
/// once worked loses its verified status in the address book.
const UNVERIFY_FAILURES: u8 = 10;
/// Key of the storage item that holds the address book.
pub(super) const STORAGE_KEY: &[u8] = b"overlay/addresses";

/// Who has supplied a member's addresses. A greater origin is more reliable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// Another member, which may lie.
    SecondHand,
    /// This bot's owner, directly or with an invitation.
    Owner,
    /// The member itself, in its signed bot info or on an authenticated link.
    Member,
}

impl Origin {
    /// All origins, indexed by their number in storage.
    const ALL: [Self; 3] = [Self::SecondHand, Self::Owner, Self::Member];
}

/// One member's addresses and dial history. To save memory, only a prefix of the member's id is
/// stored.
#[derive(Clone, Debug)]
pub(super) struct AddressEntry {
    id: ShortId,
    addresses: AddressList,
    origin: Origin,
    /// Last reported number of further links that the member accepts.
    free_slots: u8,
    /// Number of consecutive failed dials to this address.
    failures: u8,
    /// `true` if this bot has dialled this address and reached the member.
    is_verified: bool,
    /// `true` while this address is being dialled ahead of its backoff. A failure of such a dial is
    /// not counted.
    is_early_dial: bool,
    /// The earliest time at which this address may be dialled.
    dial_at: Instant,
}

impl AddressEntry {
    fn new(contact: Contact, origin: Origin) -> Self {
        Self {
            id: ShortId::from(&contact.id),
            addresses: contact.addresses,
            origin,
            free_slots: contact.free_slots,
            failures: 0,
            is_verified: false,
            is_early_dial: false,
            dial_at: Instant::ZERO,
        }
    }

    /// Applies a report of the member's addresses (N-9.2). Returns `true` if they or their origin
    /// have changed.
    fn update(&mut self, new: Contact, origin: Origin) -> bool {
        self.free_slots = new.free_slots;
        if self.addresses == new.addresses {
            let is_promoted = origin > self.origin;
            self.origin = self.origin.max(origin);
            return is_promoted;
        }
        match (self.origin, origin) {
            // The backoff continues, so that a malicious member cannot make this bot dial at will.
            (Origin::SecondHand, Origin::SecondHand) if self.failures > 0 && !self.is_verified => {
                self.addresses = new.addresses;
            }
            (_, Origin::SecondHand) => return false,
            // The node keeps the owner's addresses itself, and dials them in addition.
            (Origin::Member, Origin::Owner) => {
                (self.failures, self.dial_at) = (0, Instant::ZERO);
                return false;
            }
            _ => *self = Self::new(new, origin),
        }
        true
    }

    /// Converts an address book entry to a contact with the full member id, or returns `None` if
    /// its id prefix matches no member.
    fn contact(&self, members: &BTreeSet<BotId>) -> Option<Contact> {
        Some(Contact {
            id: self.id.resolve(members)?,
            addresses: self.addresses.clone(),
            free_slots: self.free_slots,
        })
    }
}

/// Addresses of up to [`MAX_ENTRIES`] members, from which the overlay chooses dial targets.
#[derive(Debug, Default)]
pub(super) struct AddressBook {
    entries: Vec<AddressEntry>,
    /// `true` if an address has changed since the address book was last persisted.
    pub(super) is_dirty: bool,
    /// Index of the entry at which [`Self::choose_early`] continues its round.
    next_early: usize,
}

impl AddressBook {
    /// Adds or updates a member's addresses (N-9.2).
    ///
    /// In a full address book, a new contact replaces an unreachable entry if there is one.
    /// Otherwise it replaces a random entry with a probability of at most one half, so that a peer
    /// cannot choose which entries to evict. Verified entries stay, and a second-hand contact
    /// evicts only a second-hand entry.
    pub(super) fn insert(&mut self, new: Contact, origin: Origin, random: &mut Random) {
        if let Some(entry) = self.entry(&new.id) {
            let has_changed = entry.update(new, origin);
            self.is_dirty |= has_changed;
            return;
        }
        if self.entries.len() < MAX_ENTRIES {
            self.entries.push(AddressEntry::new(new, origin));
        } else {
            let may_evict = |entry: &AddressEntry| {
                !entry.is_verified
                    && (origin > Origin::SecondHand || entry.origin == Origin::SecondHand)
            };
            let unreachable = self
                .entries
                .iter()
                .position(|entry| entry.failures >= EVICTION_FAILURES && may_evict(entry));
            let draw = usize::try_from(random.below(2 * MAX_ENTRIES as u64)).unwrap_or(MAX_ENTRIES);
            match self.entries.get_mut(unreachable.unwrap_or(draw)) {
                Some(entry) if may_evict(entry) => *entry = AddressEntry::new(new, origin),
                _ => return,
            }
        }
        self.is_dirty = true;
    }

    /// Removes the addresses of `member`.
    pub(super) fn remove(&mut self, member: &BotId) {
        let id = ShortId::from(member);
        self.entries.retain(|entry| entry.id != id);
    }

    /// Removes the addresses of bots that are not in `members`.
    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.entries
            .retain(|entry| entry.id.resolve(members).is_some());
    }

    /// Selects a member to dial from the address book: the highest-ranked one that is not in
    /// backoff at `now`, with ties broken at random.
    ///
    /// `rank` receives an entry's id, whether it has a free slot, and its earliest dial time, and
    /// returns `None` to skip the entry. The chosen entry is blocked for [`MIN_REDIAL_DELAY`].
    pub(super) fn choose<W: Ord>(
        &mut self,
        now: Instant,
        random: &mut Random,
        members: &BTreeSet<BotId>,
        rank: impl Fn(ShortId, bool, Instant) -> Option<W>,
    ) -> Option<BotId> {
        let due = self.entries.iter_mut().filter(|entry| entry.dial_at <= now);
        let ranked = due.filter_map(|entry| {
            let rank = rank(entry.id, entry.free_slots > 0, entry.dial_at)?;
            Some(((rank, random.u64()), entry))
        });
        let (_, entry) = ranked.max_by(|(a, _), (b, _)| a.cmp(b))?;
        entry.dial_at = now + MIN_REDIAL_DELAY;
        entry.is_early_dial = false;
        entry.id.resolve(members)
    }

    /// Selects the next member, in round-robin order, to dial regardless of its backoff (N-6.7).
    ///
    /// `is_eligible` receives an entry's id, and whether its latest dial failed.
    pub(super) fn choose_early(
        &mut self,
        members: &BTreeSet<BotId>,
        is_eligible: impl Fn(ShortId, bool) -> bool,
    ) -> Option<BotId> {
        let len = self.entries.len();
        let index = (0..len)
            .map(|offset| (self.next_early + offset) % len)
            .find(|index| {
                let entry = &self.entries[*index];
                is_eligible(entry.id, entry.failures > 0)
            })?;
        self.next_early = index + 1;
        let entry = &mut self.entries[index];
        entry.is_early_dial = true;
        entry.id.resolve(members)
    }

    /// Returns when the next address leaves its dial backoff, or `None` if none is in backoff.
    pub(super) fn next_dial_at(&self, now: Instant) -> Option<Instant> {
        self.entries
            .iter()
            .map(|entry| entry.dial_at)
            .filter(|at| *at > now)
            .min()
    }

    /// Resets the count of failed dials to `peer`, because a link with it has opened. If this bot
    /// dialled that link, also marks the peer's address as verified, unless [`MAX_VERIFIED`]
    /// addresses already are.
    pub(super) fn mark_connected(&mut self, peer: &BotId, is_outbound: bool) {
        let verified = self
            .entries
            .iter()
            .filter(|entry| entry.is_verified)
            .count();
        let has_room = verified < MAX_VERIFIED;
        if let Some(entry) = self.entry(peer) {
            entry.failures = 0;
            entry.is_verified |= is_outbound && has_room;
        }
    }

    /// Counts a failed dial to `peer`, and delays the next one by exponential backoff with jitter.
    pub(super) fn mark_failed(&mut self, now: Instant, peer: &BotId, random: &mut Random) {
        if let Some(entry) = self.entry(peer) {
            if core::mem::take(&mut entry.is_early_dial)
                && entry.failures > 0
                && now < entry.dial_at
            {
                return;
            }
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

    /// Prevents `peer` from being chosen for a dial before `until`.
    pub(super) fn defer_dial(&mut self, until: Instant, peer: &BotId) {
        if let Some(entry) = self.entry(peer) {
            entry.dial_at = until;
        }
    }

    /// Lets the backoff of `peer` end no later than `at`.
    pub(super) fn advance_dial(&mut self, at: Instant, peer: &BotId) {
        if let Some(entry) = self.entry(peer) {
            entry.dial_at = entry.dial_at.min(at);
        }
    }

    pub(super) fn set_free_slots(&mut self, peer: &BotId, free_slots: u8) {
        if let Some(entry) = self.entry(peer) {
            entry.free_slots = free_slots;
        }
    }

    /// Returns a random sample of member addresses to share with a peer. It omits the member
    /// `except` and addresses that fail to connect, and prefers members that accept more links.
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

    /// Encodes the addresses of current members as the value of the address book's storage item.
    pub(super) fn encode(&self, local_id: &BotId, members: &BTreeSet<BotId>) -> Bytes {
        let all: Vec<_> = self
            .entries
            .iter()
            .filter_map(|entry| Some((entry.contact(members)?, entry.origin)))
            .collect();
        let mut out = BytesMut::new();
        let mut w = CborWriter(&mut out);
        w.array(all.len() as u64);
        for (contact, origin) in all {
            write_contact(&mut w, &contact);
            w.uint(origin as u64);
        }
        storage::encode_item(local_id, STORAGE_KEY, &out)
    }

    /// Decodes the address book from its storage item, or returns `None` if the item is corrupted.
    pub(super) fn decode(local_id: &BotId, value: &Bytes) -> Option<Self> {
        let body = storage::decode_item(local_id, STORAGE_KEY, value).ok()?;
        let mut r = CborReader::new(&body);
        let count = r
            .array()
            .ok()
            .filter(|count| *count <= MAX_ENTRIES as u64)?;
        let entries: Option<_> = (0..count)
            .map(|_| {
                let contact = read_contact(&mut r).ok()?;
                let origin = Origin::ALL.get(usize::from(r.u8().ok()?))?;
                Some(AddressEntry::new(contact, *origin))
            })
            .collect();
        Some(Self {
            entries: entries?,
            ..Self::default()
        })
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the addresses of the member `id` and their origin, or `None` if there are none.
    pub(super) fn addresses(&self, id: &BotId) -> Option<(&AddressList, Origin)> {
        let id = ShortId::from(id);
        self.entries
            .iter()
            .find(|entry| entry.id == id)
            .map(|entry| (&entry.addresses, entry.origin))
    }

    fn entry(&mut self, id: &BotId) -> Option<&mut AddressEntry> {
        let id = ShortId::from(id);
        self.entries.iter_mut().find(|entry| entry.id == id)
    }
}

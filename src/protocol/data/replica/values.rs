//! Long values, which travel apart from their headers: fetched from neighbours, and stored by the host under their hash.
//!
//! A neighbour that does not have a value either asks its own neighbours for it, so that a bot behind one that ignores a namespace
//! gets what it needs.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::message::{DataMessage, PAYLOAD};
use super::{DataAction, DataEvent, DataRefusal, Replica};
use crate::ids::LinkId;
use crate::protocol::data::sync::SyncSide;
use crate::protocol::data::{EntryHeader, KeyId, Value, ValueHash};
use crate::storage;
use crate::time::Instant;

/// How the names of the records of values begin.
pub(super) const RECORD: &str = "data/value/";
/// Bytes of the hash that name a record: nobody finds two values for one name, and it fits a key.
const NAME: usize = 24;

/// Values that are asked of one neighbour at a time: enough to fill a line, and few enough that another gets its turn.
const MAX_ASKED: usize = 16;
/// Bytes of them: two of the longest.
const MAX_ASKED_BYTES: usize = 128 * 1024;
/// Values that a neighbour may ask for at a time, twice as many as an honest one does.
const MAX_WANTED: usize = 2 * MAX_ASKED;
/// Bytes of values that are in memory for one neighbour: all that an honest one asks for, or it would wait for the next event here.
const MAX_LEAVING: usize = 2 * MAX_ASKED_BYTES;
/// Values that are missing and known by name; for more the store is searched again.
const MAX_MISSING: usize = 4_096;
/// How long a neighbour may take for the next part: the slowest link that is kept sends one in this time.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long an own long value is counted until somebody has it: who has one already does not ask for it.
const GIVING: Duration = Duration::from_secs(30);
/// After so many rounds in which all neighbours were asked, others that are missing get their turn: half a minute.
const IN_VAIN: u32 = 3;
/// How long a value that nobody has is not asked for again; at most [`MAX_PAUSE`], doubled each time.
const PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(120);

type Name = [u8; NAME];

fn name(hash: &ValueHash) -> Name {
    *hash.0.first_chunk().expect("32 is more than 24")
}

pub(super) fn record_key(hash: &ValueHash) -> Bytes {
    storage::key(RECORD, &name(hash))
}

fn name_of(key: &[u8]) -> Option<Name> {
    let digits = core::str::from_utf8(key).ok()?.strip_prefix(RECORD)?;
    let mut name = [0; NAME];
    if digits.len() != 2 * NAME || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    for (at, byte) in name.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some(name)
}

/// The value of a header that stands outside of it.
pub(super) fn outside(header: &EntryHeader) -> Option<(ValueHash, u32)> {
    outside_of(&header.value()?)
}

pub(super) const fn outside_of(value: &Value) -> Option<(ValueHash, u32)> {
    match value {
        Value::Inside(_) => None,
        Value::Outside { length, hash } => Some((*hash, *length)),
    }
}

/// A value as its header names it. Two headers may say different lengths of one hash: at most one of them is true.
type Named = (ValueHash, u32);

#[derive(Debug)]
struct MissingValue {
    entry: KeyId,
    /// Who has it for sure.
    source: Option<LinkId>,
    /// How many neighbours were asked in vain since it was last tried.
    tries: usize,
    pauses: u32,
    /// Whether it is in [`ValueStock::ready`], or asked for, or waits for this moment.
    after: Option<Instant>,
}

/// What this bot has of values, and what it lacks.
#[derive(Debug, Default)]
pub(super) struct ValueStock {
    held: BTreeSet<Name>,
    missing: BTreeMap<Named, MissingValue>,
    /// Those that may be asked for now.
    ready: VecDeque<Named>,
    /// Whether more are missing than are in the list.
    is_more: bool,
    /// From where on the store is searched for them.
    search_from: Option<KeyId>,
    /// Records that may be of no use any more, since the last sweep.
    loose: usize,
    /// Long values that the owner put, and nobody else has, and when.
    to_give: BTreeMap<Named, Instant>,
    /// When those that do not count any more are forgotten.
    forget_given_at: Instant,
    /// What the owner waits for.
    awaited: BTreeSet<ValueHash>,
    /// Records that the host was asked for.
    loading: BTreeSet<Bytes>,
}

impl ValueStock {
    /// Notes a record of a value; false for any other.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        let name = name_of(key).filter(|_| !value.is_empty());
        name.is_some_and(|name| self.held.insert(name) || key.starts_with(RECORD.as_bytes()))
    }

    pub(super) fn has(&self, hash: &ValueHash) -> bool {
        self.held.contains(&name(hash))
    }

    /// How many are still to come, of those known by name.
    pub(super) fn missing(&self) -> usize {
        self.missing.len()
    }

    /// What is missing under one hash.
    fn missing_of(
        &mut self,
        hash: &ValueHash,
    ) -> impl Iterator<Item = (&Named, &mut MissingValue)> {
        self.missing.range_mut((*hash, 0)..=(*hash, u32::MAX))
    }

    /// Forgets that a value is missing; gives the entries that wanted it.
    fn found(&mut self, hash: &ValueHash) -> Vec<KeyId> {
        let named: Vec<Named> = self.missing_of(hash).map(|(named, _)| *named).collect();
        named
            .iter()
            .filter_map(|named| self.missing.remove(named))
            .map(|missing| missing.entry)
            .collect()
    }

    /// Notes a long value that only this bot has.
    pub(super) fn is_to_give(&mut self, now: Instant, value: Named) {
        if now >= self.forget_given_at {
            self.forget_given_at = now + GIVING;
            self.to_give.retain(|_, at| now.since(*at) < GIVING);
        }
        self.to_give.insert(value, now);
    }

    pub(super) fn ungiven(&self, now: Instant) -> usize {
        self.to_give
            .values()
            .filter(|at| now.since(**at) < GIVING)
            .count()
    }

    /// When a value may be asked for again.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.missing
            .values()
            .filter_map(|missing| missing.after)
            .min()
    }
}

/// Values on their way from and to one neighbour.
#[derive(Debug, Default)]
pub(super) struct Parcels {
    /// Asked of it, with their lengths; in the order of the questions.
    asked: VecDeque<Named>,
    /// What came of one of them.
    arriving: Option<(ValueHash, BytesMut)>,
    /// When its next part is late.
    until: Option<Instant>,
    wanted: Vec<WantedValue>,
    /// What it is being sent, and how much of the first one it has.
    leaving: VecDeque<(ValueHash, Bytes)>,
    sent: usize,
}

/// A value that a neighbour wants.
#[derive(Clone, Copy, Debug)]
struct WantedValue {
    hash: ValueHash,
    length: u32,
    /// When it is told that nobody has it.
    until: Instant,
}

impl Parcels {
    pub(super) fn has_next(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// The next part for it.
    pub(super) fn next(&mut self) -> Option<DataMessage> {
        let (value, bytes) = self.leaving.front()?.clone();
        let (at, end) = (self.sent, bytes.len().min(self.sent + PAYLOAD));
        self.sent = end;
        if end == bytes.len() {
            self.leaving.pop_front();
            self.sent = 0;
        }
        Some(DataMessage::Value {
            value,
            at: u32::try_from(at).unwrap_or(u32::MAX),
            bytes: bytes.slice(at..end),
        })
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.until
            .into_iter()
            .chain(self.wanted.iter().map(|wanted| wanted.until))
            .min()
    }

    /// A question has its answer; the next one is waited for.
    fn close(&mut self, place: usize, now: Instant) {
        let closed = self.asked.remove(place).map(|(hash, _)| hash);
        self.arriving.take_if(|(hash, _)| Some(*hash) == closed);
        self.until = (!self.asked.is_empty()).then(|| now + PATIENCE);
    }

    fn is_asked(&self, hash: &ValueHash) -> bool {
        self.asked.iter().any(|(asked, _)| asked == hash)
    }

    fn wants(&self, hash: &ValueHash) -> bool {
        self.wanted.iter().any(|wanted| wanted.hash == *hash)
    }

    /// Whether a value of this length may be sent now.
    fn may_leave(&self, length: usize) -> bool {
        let bytes: usize = self.leaving.iter().map(|(_, bytes)| bytes.len()).sum();
        bytes + length <= MAX_LEAVING
    }

    /// Whether a value of this length may be asked for now.
    fn has_room(&self, length: u32) -> bool {
        let bytes: usize = self.asked.iter().map(|(_, length)| *length as usize).sum();
        self.asked.is_empty()
            || (self.asked.len() < MAX_ASKED && bytes + length as usize <= MAX_ASKED_BYTES)
    }
}

impl Replica {
    // ---- what this bot lacks ----

    /// A header is here: its value came with it, or is to be fetched.
    pub(super) fn take_value_of(
        &mut self,
        header: &EntryHeader,
        value: &Bytes,
        from: Option<LinkId>,
    ) {
        let Some((hash, length)) = outside(header) else {
            return;
        };
        if !self.store.wants_value(header) || self.values.has(&hash) {
            return;
        }
        if value.is_empty() {
            self.miss(self.store.entry_of(header).key, (hash, length), from);
        } else {
            self.keep_value(hash, value);
        }
    }

    /// Keeps a value whose hash was checked.
    pub(super) fn keep_value(&mut self, hash: ValueHash, value: &Bytes) {
        if self.values.held.insert(name(&hash)) {
            self.persist(record_key(&hash), value.clone());
        }
        self.values.found(&hash);
    }

    fn miss(&mut self, entry: KeyId, value: Named, source: Option<LinkId>) {
        if self.values.missing.len() >= MAX_MISSING {
            if !self.values.is_more {
                self.values.search_from = Some(entry);
            }
            self.values.is_more = true;
        } else if let Entry::Vacant(place) = self.values.missing.entry(value) {
            place.insert(MissingValue {
                entry,
                source,
                tries: 0,
                pauses: 0,
                after: None,
            });
            self.values.ready.push_back(value);
        }
    }

    /// An entry was replaced or is gone: its value's record may be of no use any more.
    pub(super) fn loosen(&mut self, count: usize) {
        if self.values.held.is_empty() {
            return;
        }
        self.values.loose += count;
        // A sweep looks at every entry: it is to cost a few looks for each change, however many there are.
        if self.values.loose > 64 + (self.values.held.len() / 2).max(self.store.len() / 32) {
            self.sweep();
        }
    }

    /// Drops the records of values that no entry has any more, and finds those that are missing.
    pub(super) fn sweep(&mut self) {
        self.values.loose = 0;
        self.values.is_more = false;
        let mut useless = self.values.held.clone();
        let mut places: Vec<KeyId> = self.store.tree().iter().map(|entry| entry.key).collect();
        let first = places.partition_point(|place| Some(*place) < self.values.search_from);
        places.rotate_left(first);
        for place in places {
            let Some(header) = self.store.header(&place) else {
                continue;
            };
            let Some((hash, length)) = outside(&header).filter(|_| self.store.wants_value(&header))
            else {
                continue;
            };
            useless.remove(&name(&hash));
            if !self.values.has(&hash) {
                self.miss(place, (hash, length), None);
            }
        }
        for name in useless {
            self.values.held.remove(&name);
            self.persist(storage::key(RECORD, &name), Bytes::new());
        }
    }

    /// Asks neighbours for what is missing, as far as they have room.
    pub(super) fn ask_for_values(&mut self) {
        let is_in_vain =
            |missing: &MissingValue| missing.after.is_some() && missing.pauses >= IN_VAIN;
        if self.values.is_more && self.values.missing.values().all(is_in_vain) {
            // Others get their turn: whoever names values that nobody has keeps nobody from those that are there.
            self.values.missing.clear();
            self.sweep();
        }
        for _ in 0..self.values.ready.len() {
            let Some(value) = self.values.ready.pop_front() else {
                break;
            };
            let (hash, length) = value;
            let Some(missing) = self.values.missing.get_mut(&value) else {
                continue;
            };
            // Who wants it does not have it.
            let others = self
                .peers
                .iter()
                .filter(|(_, peer)| peer.head.is_some() && !peer.parcels.wants(&hash));
            let mut others: Vec<LinkId> = others.map(|(link, _)| *link).collect();
            others.sort_by_key(|link| Some(*link) != missing.source);
            let Some(link) = others.get(missing.tries).copied() else {
                // Everybody was asked.
                let pause = PAUSE
                    .saturating_mul(1 << missing.pauses.min(10))
                    .min(MAX_PAUSE);
                missing.after = Some(self.now.instant + pause);
                (missing.tries, missing.pauses) = (0, missing.pauses + 1);
                self.give_up(value);
                continue;
            };
            let entry = missing.entry;
            let Some(peer) = self.peers.get_mut(&link) else {
                continue;
            };
            if !peer.parcels.has_room(length) || peer.parcels.is_asked(&hash) {
                self.values.ready.push_back(value);
                continue;
            }
            peer.parcels.asked.push_back(value);
            peer.parcels
                .until
                .get_or_insert(self.now.instant + PATIENCE);
            self.say(link, DataMessage::Want { entry, value: hash });
        }
    }

    /// Nobody who is linked has it now.
    fn give_up(&mut self, value: Named) {
        let hash = value.0;
        let kept = self
            .values
            .missing
            .get(&value)
            .and_then(|missing| self.store.header(&missing.entry));
        let is_kept = kept.is_some_and(|header| {
            outside(&header) == Some(value) && self.store.wants_value(&header)
        });
        if !is_kept {
            self.values.missing.remove(&value);
        }
        if self.values.awaited.remove(&hash) {
            self.notify(DataEvent::Value { hash, value: None });
        }
        let wanting = self.peers.iter_mut().filter_map(|(link, peer)| {
            let before = peer.parcels.wanted.len();
            peer.parcels.wanted.retain(|wanted| wanted.hash != hash);
            (peer.parcels.wanted.len() < before).then_some(*link)
        });
        wanting
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|link| self.say_absent(link, hash));
    }

    fn say_absent(&mut self, link: LinkId, hash: ValueHash) {
        self.say(
            link,
            DataMessage::Value {
                value: hash,
                at: 0,
                bytes: Bytes::new(),
            },
        );
    }

    /// A part of a value that was asked for.
    pub(super) fn take_part(
        &mut self,
        link: LinkId,
        hash: ValueHash,
        at: u32,
        part: &Bytes,
    ) -> Result<(), DataRefusal> {
        let Some(parcels) = self.peers.get_mut(&link).map(|peer| &mut peer.parcels) else {
            return Ok(());
        };
        let Some(place) = parcels.asked.iter().position(|(asked, _)| *asked == hash) else {
            return Ok(());
        };
        let asked = parcels.asked[place];
        let length = asked.1 as usize;
        if part.is_empty() {
            parcels.close(place, self.now.instant);
            self.ask_another(asked);
            return Ok(());
        }
        if at == 0 {
            // Whoever could begin again and again would never be late.
            if parcels.arriving.is_some() {
                return Err(DataRefusal::Layout);
            }
            parcels.arriving = Some((hash, BytesMut::new()));
        }
        let begun = parcels
            .arriving
            .as_mut()
            .filter(|(other, bytes)| *other == hash && bytes.len() == at as usize);
        // The rest of one that was given up.
        let Some((_, bytes)) = begun else {
            return Ok(());
        };
        // Parts are as long as they can be: nobody is kept waiting byte by byte.
        if part.len() != PAYLOAD.min(length - bytes.len()) {
            return Err(DataRefusal::Layout);
        }
        bytes.extend_from_slice(part);
        if bytes.len() < length {
            parcels.until = Some(self.now.instant + PATIENCE);
            return Ok(());
        }
        let value = core::mem::take(bytes).freeze();
        parcels.close(place, self.now.instant);
        if *blake3::hash(&value).as_bytes() != hash.0 {
            self.ask_another(asked);
            return Err(DataRefusal::Forged);
        }
        self.arrive(hash, &value);
        Ok(())
    }

    /// A value is here: for the disk, for the owner, for neighbours.
    fn arrive(&mut self, hash: ValueHash, value: &Bytes) {
        let headers: Vec<EntryHeader> = self
            .values
            .found(&hash)
            .iter()
            .filter_map(|entry| self.store.header(entry))
            .collect();
        if headers.iter().any(|header| self.store.wants_value(header)) {
            self.keep_value(hash, value);
        }
        self.deliver(hash, value);
    }

    fn deliver(&mut self, hash: ValueHash, value: &Bytes) {
        if self.values.awaited.remove(&hash) {
            self.notify(DataEvent::Value {
                hash,
                value: Some(value.clone()),
            });
        }
        let mut misled = Vec::new();
        for (link, peer) in &mut self.peers {
            let parcels = &mut peer.parcels;
            let Some(wanted) = parcels.wanted.iter().find(|wanted| wanted.hash == hash) else {
                continue;
            };
            if wanted.length as usize != value.len() {
                // The entry that it asks for lies about the length: there is no such value.
                misled.push(*link);
            } else if parcels.may_leave(value.len()) {
                parcels.leaving.push_back((hash, value.clone()));
            } else {
                continue;
            }
            parcels.wanted.retain(|wanted| wanted.hash != hash);
        }
        misled
            .into_iter()
            .for_each(|link| self.say_absent(link, hash));
    }

    /// This neighbour did not bring it.
    fn ask_another(&mut self, value: Named) {
        if let Some(missing) = self.values.missing.get_mut(&value) {
            missing.tries += 1;
            self.values.ready.push_back(value);
        }
    }

    /// Does what is due: late neighbours are not waited for, and what nobody had is asked for again.
    pub(super) fn tick_values(&mut self) {
        let now = self.now.instant;
        let (mut late, mut absent) = (Vec::new(), Vec::new());
        for (link, peer) in &mut self.peers {
            let parcels = &mut peer.parcels;
            if parcels.until.is_some_and(|until| until <= now) {
                parcels.until = None;
                parcels.arriving = None;
                late.extend(parcels.asked.drain(..));
            }
            parcels.wanted.retain_mut(|wanted| {
                if wanted.until > now {
                    return true;
                }
                wanted.until = now + PATIENCE;
                let is_here = self.values.has(&wanted.hash);
                if !is_here {
                    absent.push((*link, wanted.hash));
                }
                is_here
            });
        }
        late.into_iter().for_each(|value| self.ask_another(value));
        absent
            .into_iter()
            .for_each(|(link, hash)| self.say_absent(link, hash));
        for (value, missing) in &mut self.values.missing {
            if missing.after.is_some_and(|after| after <= now) {
                missing.after = None;
                self.values.ready.push_back(*value);
            }
        }
    }

    /// Somebody new is here, who may have what nobody had.
    pub(super) fn ask_for_values_again(&mut self) {
        for (value, missing) in &mut self.values.missing {
            if missing.after.take().is_some() {
                missing.pauses = 0;
                self.values.ready.push_back(*value);
            }
        }
    }

    /// What a neighbour was asked for is asked of another one.
    pub(super) fn lose_parcels(&mut self, parcels: Parcels) {
        parcels
            .asked
            .into_iter()
            .for_each(|value| self.ask_another(value));
    }

    /// Something leaves for a neighbour: perhaps the end of a value that only this bot had.
    pub(super) fn note_given(&mut self, message: &DataMessage) {
        if self.values.to_give.is_empty() {
            return;
        }
        let given = match message {
            DataMessage::Value { value, at, bytes } if !bytes.is_empty() => Some((
                *value,
                at.saturating_add(u32::try_from(bytes.len()).unwrap_or(u32::MAX)),
            )),
            DataMessage::Entry { header, value } if !value.is_empty() => {
                EntryHeader::read(header.clone())
                    .ok()
                    .as_ref()
                    .and_then(outside)
            }
            _ => None,
        };
        given.and_then(|given| self.values.to_give.remove(&given));
    }

    // ---- what others lack ----

    /// A neighbour asks for a value.
    pub(super) fn take_want(&mut self, link: LinkId, entry: KeyId, hash: ValueHash) {
        let found = self
            .store
            .header(&entry)
            .and_then(|header| outside(&header))
            .filter(|(found, _)| *found == hash);
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        let Some((_, length)) = found.filter(|_| peer.parcels.wanted.len() < MAX_WANTED) else {
            return self.say_absent(link, hash);
        };
        if !peer.parcels.wants(&hash) {
            peer.parcels.wanted.push(WantedValue {
                hash,
                length,
                until: self.now.instant + PATIENCE,
            });
        }
        if !self.values.has(&hash) {
            self.miss(entry, (hash, length), None);
        }
    }

    /// Loads what neighbours want and may be sent now.
    pub(super) fn load_for_others(&mut self) {
        let wanted = self.peers.values().flat_map(|peer| {
            let mut length = 0;
            let is_here = |wanted: &&WantedValue| self.values.has(&wanted.hash);
            peer.parcels
                .wanted
                .iter()
                .filter(is_here)
                .take_while(move |wanted| {
                    length += wanted.length as usize;
                    peer.parcels.may_leave(length)
                })
        });
        let wanted: Vec<ValueHash> = wanted.map(|wanted| wanted.hash).collect();
        wanted.iter().for_each(|hash| self.load_record(hash));
    }

    fn load_record(&mut self, hash: &ValueHash) {
        let key = record_key(hash);
        if self.values.loading.insert(key.clone()) {
            self.outbox.push_back(DataAction::LoadValue { key });
        }
    }

    pub(super) fn take_record(&mut self, key: &Bytes, value: Option<Bytes>) {
        if !self.values.loading.remove(key) {
            return;
        }
        let Some(name) = name_of(key) else { return };
        let value =
            value.filter(|value| blake3::hash(value).as_bytes().first_chunk() == Some(&name));
        if let Some(value) = value {
            self.deliver(ValueHash(*blake3::hash(&value).as_bytes()), &value);
        } else {
            // The record is damaged: what was in it comes from a neighbour.
            self.values.held.remove(&name);
            self.sweep();
        }
    }

    /// The owner wants a value.
    pub(super) fn load_for_owner(&mut self, hash: ValueHash) {
        if self.values.has(&hash) {
            self.values.awaited.insert(hash);
            return self.load_record(&hash);
        }
        if self.values.missing_of(&hash).next().is_none() {
            return self.notify(DataEvent::Value { hash, value: None });
        }
        self.values.awaited.insert(hash);
        // The owner does not wait for the next try.
        let waits = self
            .values
            .missing_of(&hash)
            .filter_map(|(value, missing)| missing.after.take().map(|_| *value));
        let waits: Vec<Named> = waits.collect();
        self.values.ready.extend(waits);
    }
}

//! The index of signed headers: each is found by its place, its name, its age, or its end.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Bound;

use super::order::{Gap, Sorted};
use crate::identity::BotId;
use crate::protocol::data::header::{EntryHeader, Places};
use crate::protocol::data::ids::{EntryVersion, KeyId};
use crate::protocol::data::namespace::{Namespaces, Space};
use crate::time::UnixMillis;

/// Where a header lies, as long as it lies there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HeaderSlot(u32);

/// What an author has in a namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Share {
    /// Entries, deleted ones among them.
    pub(super) entries: u32,
    /// Those that say that something is deleted.
    pub(super) deleted: u32,
    /// Bytes of all values.
    pub(super) bytes: u64,
    /// No place of this author's is above it.
    bound: [u8; 32],
}

pub(super) struct EntryIndex {
    pub(super) places: Places,
    pub(super) namespaces: Namespaces,
    slots: Vec<Option<EntryHeader>>,
    free: Vec<HeaderSlot>,
    /// With the first bytes of the place, which nearly always decide.
    by_place: Sorted<(u32, HeaderSlot)>,
    /// By namespace, key and author.
    by_name: Sorted<HeaderSlot>,
    /// By namespace, author and version.
    by_age: Sorted<HeaderSlot>,
    /// What has an end, be it over or to come.
    by_end: BTreeSet<(UnixMillis, HeaderSlot)>,
    shares: BTreeMap<(Space, BotId), Share>,
}

impl EntryIndex {
    pub(super) fn new(places: Places, namespaces: Namespaces) -> Self {
        Self {
            places,
            namespaces,
            slots: Vec::new(),
            free: Vec::new(),
            by_place: Sorted::default(),
            by_name: Sorted::default(),
            by_age: Sorted::default(),
            by_end: BTreeSet::new(),
            shares: BTreeMap::new(),
        }
    }

    fn at(&self, slot: HeaderSlot) -> &EntryHeader {
        self.slots[slot.0 as usize]
            .as_ref()
            .expect("a slot is named as long as it is in use")
    }

    pub(super) fn find(&self, place: &KeyId) -> Option<&EntryHeader> {
        self.slot(place).map(|slot| self.at(slot))
    }

    fn slot(&self, place: &KeyId) -> Option<HeaderSlot> {
        let (first, slot) = self.by_place.behind(self.place_gap(place)).next()?;
        (first == prefix(place) && self.places.of(self.at(slot)) == *place).then_some(slot)
    }

    /// Puts a copy of a header on its place, and takes away what was there.
    pub(super) fn put(&mut self, place: &KeyId, space: Space, header: &EntryHeader) {
        self.take(place);
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            HeaderSlot(
                u32::try_from(self.slots.len() - 1).expect("memory ends before the numbers do"),
            )
        });
        self.slots[slot.0 as usize] = Some(header.copied());
        let author = header.author();
        let gap = self.place_gap(place);
        self.by_place.insert(gap, (prefix(place), slot));
        let gap = self.name_gap(space, header.key(), Some(&author));
        self.by_name.insert(gap, slot);
        let gap = self.age_gap(space, &author, (header.version(), slot));
        self.by_age.insert(gap, slot);
        if let Some(end) = header.expiry() {
            self.by_end.insert((end, slot));
        }
        let share = self.shares.entry((space, author)).or_default();
        share.entries += 1;
        share.deleted += u32::from(header.is_deleted());
        share.bytes += header.value_length();
        share.bound = share.bound.max(place.0);
    }

    /// Takes away what is on a place.
    pub(super) fn take(&mut self, place: &KeyId) -> Option<()> {
        let slot = self.slot(place)?;
        let header = self.at(slot);
        let (space, author) = (self.namespaces.find(header.namespace())?, header.author());
        let by_name = self.name_gap(space, header.key(), Some(&author));
        let by_age = self.age_gap(space, &author, (header.version(), slot));
        let by_place = self.place_gap(place);
        self.by_name.remove(by_name);
        self.by_age.remove(by_age);
        self.by_place.remove(by_place);
        let header = self.slots[slot.0 as usize].take()?;
        self.free.push(slot);
        if let Some(end) = header.expiry() {
            self.by_end.remove(&(end, slot));
        }
        let share = self.shares.get_mut(&(space, author))?;
        share.entries -= 1;
        share.deleted -= u32::from(header.is_deleted());
        share.bytes -= header.value_length();
        if share.entries == 0 {
            self.shares.remove(&(space, author));
        }
        Some(())
    }

    /// Everything, in the order of places.
    pub(super) fn iter(&self) -> impl Iterator<Item = &EntryHeader> {
        self.by_place.iter().map(|(_, slot)| self.at(slot))
    }

    /// What is in a namespace, by key and author.
    pub(super) fn in_space(&self, space: Space) -> impl Iterator<Item = &EntryHeader> {
        let name = self.namespaces.name(space);
        let headers = self
            .by_name
            .behind(self.name_gap(space, "", None))
            .map(|slot| self.at(slot));
        headers.take_while(move |header| header.namespace() == name)
    }

    /// What all authors say about a key.
    pub(super) fn about(&self, space: Space, key: &str) -> impl Iterator<Item = &EntryHeader> {
        let name = self.namespaces.name(space);
        let headers = self
            .by_name
            .behind(self.name_gap(space, key, None))
            .map(|slot| self.at(slot));
        headers.take_while(move |header| header.namespace() == name && header.key() == key)
    }

    /// What an author says in a namespace, the oldest first.
    pub(super) fn of(&self, space: Space, author: &BotId) -> impl Iterator<Item = &EntryHeader> {
        let (name, author) = (self.namespaces.name(space), *author);
        let first = self.age_gap(space, &author, (EntryVersion(0), HeaderSlot(0)));
        let headers = self.by_age.behind(first).map(|slot| self.at(slot));
        headers.take_while(move |header| header.namespace() == name && header.author() == author)
    }

    /// The newest version of what an author says in a namespace.
    pub(super) fn newest_of(&self, space: Space, author: &BotId) -> EntryVersion {
        let end = self.age_gap(
            space,
            author,
            (EntryVersion(u64::MAX), HeaderSlot(u32::MAX)),
        );
        let last = self.by_age.before(end).map(|slot| self.at(slot)).next();
        let is_its = |header: &&EntryHeader| self.is_of(header, space, author);
        last.filter(is_its)
            .map_or(EntryVersion(0), EntryHeader::version)
    }

    fn is_of(&self, header: &EntryHeader, space: Space, author: &BotId) -> bool {
        header.namespace() == self.namespaces.name(space) && header.author() == *author
    }

    /// What ended behind one time and up to another, and when the next one does.
    pub(super) fn ended_between(
        &self,
        after: UnixMillis,
        until: UnixMillis,
    ) -> impl Iterator<Item = &EntryHeader> {
        let times = (
            Bound::Excluded((after, HeaderSlot(u32::MAX))),
            Bound::Included((until.max(after), HeaderSlot(u32::MAX))),
        );
        self.by_end.range(times).map(|(_, slot)| self.at(*slot))
    }

    pub(super) fn next_end(&self, after: UnixMillis) -> Option<UnixMillis> {
        let later = (
            Bound::Excluded((after, HeaderSlot(u32::MAX))),
            Bound::Unbounded,
        );
        self.by_end.range(later).next().map(|(end, _)| *end)
    }

    pub(super) fn share(&self, space: Space, author: &BotId) -> Share {
        self.shares
            .get(&(space, *author))
            .copied()
            .unwrap_or_default()
    }

    /// Who has something in which namespace.
    pub(super) fn sharers(&self) -> Vec<(Space, BotId)> {
        self.shares.keys().copied().collect()
    }

    /// The last place that an author has in a namespace. Looking for it again costs nothing until it is taken: who floods pays
    /// the whole way down once.
    pub(super) fn last_place(&mut self, space: Space, author: &BotId) -> Option<KeyId> {
        let bound = KeyId(self.shares.get(&(space, *author))?.bound);
        let is_its = |header: &&EntryHeader| self.is_of(header, space, author);
        let on_bound = self.find(&bound).filter(is_its).map(|_| bound);
        let last = on_bound.or_else(|| {
            let mut before = self
                .by_place
                .before(self.place_gap(&bound))
                .map(|(_, slot)| self.at(slot));
            before.find(is_its).map(|header| self.places.of(header))
        })?;
        if let Some(share) = self.shares.get_mut(&(space, *author)) {
            share.bound = last.0;
        }
        Some(last)
    }

    fn place_gap(&self, place: &KeyId) -> Gap {
        let first = prefix(place);
        self.by_place.gap(|(other, slot)| match other.cmp(&first) {
            Ordering::Equal => self.places.of(self.at(slot)) < *place,
            order => order.is_lt(),
        })
    }

    fn age_gap(&self, space: Space, author: &BotId, age: (EntryVersion, HeaderSlot)) -> Gap {
        let name = self.namespaces.name(space);
        self.by_age.gap(|slot| {
            let header = self.at(slot);
            (header.names().0, header.author(), (header.version(), slot))
                < (name.as_bytes(), *author, age)
        })
    }

    fn name_gap(&self, space: Space, key: &str, author: Option<&BotId>) -> Gap {
        let name = self.namespaces.name(space);
        self.by_name.gap(|slot| {
            let header = self.at(slot);
            // Without an author, what is in front of all of them.
            (header.names(), Some(&header.author())) < ((name.as_bytes(), key.as_bytes()), author)
        })
    }
}

fn prefix(place: &KeyId) -> u32 {
    u32::from_be_bytes([place.0[0], place.0[1], place.0[2], place.0[3]])
}

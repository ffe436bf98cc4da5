//! In-memory storage of signed key-value entries, indexed by Merkle tree key, by namespace and key,
//! by version and by expiry time.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Bound;

use super::sorted_chunks::{ChunkPosition, SortedChunks};
use crate::identity::BotId;
use crate::protocol::data::entry::{SignedEntry, TreeKeyHasher};
use crate::protocol::data::ids::{EntryVersion, TreeKey};
use crate::protocol::data::namespace::{NamespaceId, Namespaces};
use crate::time::UnixMillis;

/// The position of a stored key-value entry in the arena [`EntryIndex::slots`]. A position is
/// reused after its entry is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntrySlot(u32);

/// How much of its storage quota one author uses in one namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AuthorUsage {
    /// Number of the author's entries in the namespace, including tombstones.
    pub(super) entries: u32,
    /// Number of the author's tombstones (deletion markers) in the namespace.
    pub(super) tombstones: u32,
    /// Total length in bytes of the author's values in the namespace.
    pub(super) bytes: u64,
    /// Upper bound on the Merkle tree keys of the author's entries in this namespace.
    max_key_bound: [u8; 32],
}

pub(super) struct EntryIndex {
    pub(super) hasher: TreeKeyHasher,
    pub(super) namespaces: Namespaces,
    slots: Vec<Option<SignedEntry>>,
    free: Vec<EntrySlot>,
    /// Index of all entries, sorted by Merkle tree key. The first four key bytes are cached, and
    /// decide almost every comparison.
    by_tree_key: SortedChunks<(u32, EntrySlot)>,
    /// Index of all entries, sorted by namespace, key and author.
    by_name: SortedChunks<EntrySlot>,
    /// Index of all entries, sorted by namespace, author and version.
    by_version: SortedChunks<EntrySlot>,
    /// Index of the entries that have an expiry time, past or future, sorted by that time.
    by_expiry: BTreeSet<(UnixMillis, EntrySlot)>,
    usage: BTreeMap<(NamespaceId, BotId), AuthorUsage>,
}

impl EntryIndex {
    pub(super) fn new(hasher: TreeKeyHasher, namespaces: Namespaces) -> Self {
        Self {
            hasher,
            namespaces,
            slots: Vec::new(),
            free: Vec::new(),
            by_tree_key: SortedChunks::default(),
            by_name: SortedChunks::default(),
            by_version: SortedChunks::default(),
            by_expiry: BTreeSet::new(),
            usage: BTreeMap::new(),
        }
    }

    fn get(&self, slot: EntrySlot) -> &SignedEntry {
        self.slots[slot.0 as usize]
            .as_ref()
            .expect("indices refer only to occupied slots")
    }

    pub(super) fn find(&self, tree_key: &TreeKey) -> Option<&SignedEntry> {
        self.slot(tree_key).map(|slot| self.get(slot))
    }

    fn slot(&self, tree_key: &TreeKey) -> Option<EntrySlot> {
        let (first, slot) = self
            .by_tree_key
            .iter_from(self.tree_key_position(tree_key))
            .next()?;
        (first == key_prefix(tree_key) && self.hasher.tree_key_of(self.get(slot)) == *tree_key)
            .then_some(slot)
    }

    /// Stores a copy of `signed` under `tree_key`, replacing any previous entry.
    pub(super) fn insert(&mut self, tree_key: &TreeKey, ns: NamespaceId, signed: &SignedEntry) {
        self.remove(tree_key);
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            EntrySlot(u32::try_from(self.slots.len() - 1).expect("slot count fits in a u32"))
        });
        self.slots[slot.0 as usize] = Some(signed.deep_clone());
        let author = signed.author();
        let position = self.tree_key_position(tree_key);
        self.by_tree_key
            .insert(position, (key_prefix(tree_key), slot));
        let position = self.name_position(ns, signed.key(), Some(&author));
        self.by_name.insert(position, slot);
        let position = self.version_position(ns, &author, (signed.version(), slot));
        self.by_version.insert(position, slot);
        if let Some(expiry) = signed.expiry() {
            self.by_expiry.insert((expiry, slot));
        }
        let usage = self.usage.entry((ns, author)).or_default();
        usage.entries += 1;
        usage.tombstones += u32::from(signed.is_tombstone());
        usage.bytes += signed.value_length();
        usage.max_key_bound = usage.max_key_bound.max(tree_key.0);
    }

    /// Removes the entry under `tree_key`. Returns `None` if there is none.
    pub(super) fn remove(&mut self, tree_key: &TreeKey) -> Option<()> {
        let slot = self.slot(tree_key)?;
        let signed = self.get(slot);
        let (ns, author) = (self.namespaces.find(signed.namespace())?, signed.author());
        let by_name = self.name_position(ns, signed.key(), Some(&author));
        let by_version = self.version_position(ns, &author, (signed.version(), slot));
        let by_tree_key = self.tree_key_position(tree_key);
        self.by_name.remove(by_name);
        self.by_version.remove(by_version);
        self.by_tree_key.remove(by_tree_key);
        let signed = self.slots[slot.0 as usize].take()?;
        self.free.push(slot);
        if let Some(expiry) = signed.expiry() {
            self.by_expiry.remove(&(expiry, slot));
        }
        let usage = self.usage.get_mut(&(ns, author))?;
        usage.entries -= 1;
        usage.tombstones -= u32::from(signed.is_tombstone());
        usage.bytes -= signed.value_length();
        if usage.entries == 0 {
            self.usage.remove(&(ns, author));
        }
        Some(())
    }

    /// Iterates over all signed entries in the order of their Merkle tree keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = &SignedEntry> {
        self.by_tree_key.iter().map(|(_, slot)| self.get(slot))
    }

    /// Iterates over the entries of a namespace, sorted by key and author.
    pub(super) fn in_namespace(&self, ns: NamespaceId) -> impl Iterator<Item = &SignedEntry> {
        let name = self.namespaces.name(ns);
        let signed_entries = self
            .by_name
            .iter_from(self.name_position(ns, "", None))
            .map(|slot| self.get(slot));
        signed_entries.take_while(move |signed| signed.namespace() == name)
    }

    /// Iterates over all authors' entries for `key`.
    pub(super) fn by_key(&self, ns: NamespaceId, key: &str) -> impl Iterator<Item = &SignedEntry> {
        let name = self.namespaces.name(ns);
        let signed_entries = self
            .by_name
            .iter_from(self.name_position(ns, key, None))
            .map(|slot| self.get(slot));
        signed_entries.take_while(move |signed| signed.namespace() == name && signed.key() == key)
    }

    /// Iterates over `author`'s entries in a namespace, oldest first.
    pub(super) fn by_author(
        &self,
        ns: NamespaceId,
        author: &BotId,
    ) -> impl Iterator<Item = &SignedEntry> {
        let (name, author) = (self.namespaces.name(ns), *author);
        let first = self.version_position(ns, &author, (EntryVersion(0), EntrySlot(0)));
        let signed_entries = self.by_version.iter_from(first).map(|slot| self.get(slot));
        signed_entries
            .take_while(move |signed| signed.namespace() == name && signed.author() == author)
    }

    /// Returns the version of `author`'s newest entry in a namespace, or version 0 if the author
    /// has no entries there.
    pub(super) fn newest_version(&self, ns: NamespaceId, author: &BotId) -> EntryVersion {
        let end = self.version_position(ns, author, (EntryVersion(u64::MAX), EntrySlot(u32::MAX)));
        let last = self
            .by_version
            .iter_before(end)
            .map(|slot| self.get(slot))
            .next();
        let is_match = |signed: &&SignedEntry| self.belongs_to(signed, ns, author);
        last.filter(is_match)
            .map_or(EntryVersion(0), SignedEntry::version)
    }

    fn belongs_to(&self, signed: &SignedEntry, ns: NamespaceId, author: &BotId) -> bool {
        signed.namespace() == self.namespaces.name(ns) && signed.author() == *author
    }

    /// Iterates over the entries that expire later than `after` and no later than `until`.
    pub(super) fn expired_between(
        &self,
        after: UnixMillis,
        until: UnixMillis,
    ) -> impl Iterator<Item = &SignedEntry> {
        let times = (
            Bound::Excluded((after, EntrySlot(u32::MAX))),
            Bound::Included((until.max(after), EntrySlot(u32::MAX))),
        );
        self.by_expiry.range(times).map(|(_, slot)| self.get(*slot))
    }

    pub(super) fn next_expiry(&self, after: UnixMillis) -> Option<UnixMillis> {
        let later = (
            Bound::Excluded((after, EntrySlot(u32::MAX))),
            Bound::Unbounded,
        );
        self.by_expiry
            .range(later)
            .next()
            .map(|(expiry, _)| *expiry)
    }

    pub(super) fn usage(&self, ns: NamespaceId, author: &BotId) -> AuthorUsage {
        self.usage.get(&(ns, *author)).copied().unwrap_or_default()
    }

    /// Returns every pair of namespace and author that has at least one entry.
    pub(super) fn authors(&self) -> Vec<(NamespaceId, BotId)> {
        self.usage.keys().copied().collect()
    }

    /// Returns the greatest Merkle tree key among `author`'s entries in a namespace.
    ///
    /// The next search starts from this result, so a flood of over-quota entries causes only one
    /// descending scan of the index in total.
    pub(super) fn last_tree_key(&mut self, ns: NamespaceId, author: &BotId) -> Option<TreeKey> {
        let bound = TreeKey(self.usage.get(&(ns, *author))?.max_key_bound);
        let is_match = |signed: &&SignedEntry| self.belongs_to(signed, ns, author);
        let on_bound = self.find(&bound).filter(is_match).map(|_| bound);
        let last = on_bound.or_else(|| {
            let mut before = self
                .by_tree_key
                .iter_before(self.tree_key_position(&bound))
                .map(|(_, slot)| self.get(slot));
            before
                .find(is_match)
                .map(|signed| self.hasher.tree_key_of(signed))
        })?;
        if let Some(usage) = self.usage.get_mut(&(ns, *author)) {
            usage.max_key_bound = last.0;
        }
        Some(last)
    }

    fn tree_key_position(&self, tree_key: &TreeKey) -> ChunkPosition {
        let first = key_prefix(tree_key);
        self.by_tree_key
            .partition_point(|(other, slot)| match other.cmp(&first) {
                Ordering::Equal => self.hasher.tree_key_of(self.get(slot)) < *tree_key,
                order => order.is_lt(),
            })
    }

    fn version_position(
        &self,
        ns: NamespaceId,
        author: &BotId,
        age: (EntryVersion, EntrySlot),
    ) -> ChunkPosition {
        let name = self.namespaces.name(ns);
        self.by_version.partition_point(|slot| {
            let signed = self.get(slot);
            (
                signed.namespace_and_key().0,
                signed.author(),
                (signed.version(), slot),
            ) < (name.as_bytes(), *author, age)
        })
    }

    fn name_position(&self, ns: NamespaceId, key: &str, author: Option<&BotId>) -> ChunkPosition {
        let name = self.namespaces.name(ns);
        self.by_name.partition_point(|slot| {
            let signed = self.get(slot);
            // `None` sorts before every author, which yields the first entry for the key.
            (signed.namespace_and_key(), Some(&signed.author()))
                < ((name.as_bytes(), key.as_bytes()), author)
        })
    }
}

fn key_prefix(tree_key: &TreeKey) -> u32 {
    u32::from_be_bytes([tree_key.0[0], tree_key.0[1], tree_key.0[2], tree_key.0[3]])
}

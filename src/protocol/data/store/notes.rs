//! What a bot remembers about its own entries, in order to apply the quota and to collect garbage
//! (E-4.1, E-10).
//!
//! A *live entry* is an entry that is neither a tombstone nor expired, and a *deletion* is any
//! other. Each own entry is classified in two ways:
//!
//! | | *counts* against the quota, or else is *spare* | is *useless* |
//! | --- | --- | --- |
//! | a live entry | if it is effective | while a deletion hides it, or a base covers it |
//! | a deletion | if it has hidden a live entry ever since it was written | while it hides no live entry |
//!
//! An overwritten live entry is spare but not useless, because it comes back if the member that
//! overwrote it is removed. A deletion does not start to count again if an older write arrives late
//! and is hidden by it. Otherwise other members could use up this bot's quota with backdated
//! writes. The exception is a bot that has lost state, until it is synchronised (E-10.5).
//!
//! Only entries that are spare or hide a live entry have a [`Note`], so most live entries cost
//! nothing here.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::EntryStore;
use super::counter::MAX_COUNTED_SHARDS;
use super::index::{QuotaUsage, key_path};
use crate::identity::BotId;
use crate::protocol::data::{EntryVersion, MergeKind, Namespace, SignedEntry, TreeKey};
use crate::storage;
use crate::wire::{Codec, DecodeError, struct_codec};

/// The start of the storage keys of all notes, and of the running time.
pub(super) const NOTE_PREFIX: &str = "data/note/";
const RUNNING_TIME_KEY: &str = "data/note/time";
/// The running time that a restart can lose, which only delays a collection.
const SAVE_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Note {
    /// The `since` of the entry. It identifies the write across renewals.
    since: EntryVersion,
    size: u64,
    is_deletion: bool,
    /// The author of a live entry that the entry hides, if it has hidden one ever since it was
    /// written.
    pinned_by: Option<BotId>,
    /// If the entry is spare, its position in the order in which entries became spare, from 1.
    pub(super) spare_rank: Option<u64>,
    /// If the entry is useless, the running time at which it became so.
    useless_since: Option<Duration>,
}

struct_codec!(Note {
    since,
    size,
    is_deletion,
    pinned_by,
    spare_rank,
    useless_since
});

impl Note {
    pub(super) const fn usage(&self) -> QuotaUsage {
        QuotaUsage {
            entries: 1,
            bytes: self.size,
        }
    }

    /// Returns the member because of whose live entry this deletion counts against the quota.
    fn holder(&self) -> Option<BotId> {
        self.pinned_by.filter(|_| self.is_deletion)
    }

    /// Returns the key of the note's storage item. It starts with the time of the write, so that
    /// the notes on a burst of writes are stored together.
    fn storage_key(&self, tree_key: &TreeKey) -> Bytes {
        let name = [&self.since.encoded()[..], &tree_key.0[..16]].concat();
        storage::item_key(NOTE_PREFIX, &name)
    }
}

/// The notes on this bot's entries, and the clock on which their times are measured.
#[derive(Debug, Default)]
pub(super) struct Notes {
    by_tree_key: BTreeMap<TreeKey, Note>,
    spare: QuotaUsage,
    /// The deletions that count against the quota, by [holder](Note::holder).
    held: BTreeMap<BotId, QuotaUsage>,
    /// The deletions that hide nothing at present, but still count. The live entry that each of
    /// them hid may only have been evicted, and may return as a renewal (E-10.4).
    in_doubt: BTreeSet<TreeKey>,
    last_rank: u64,
    /// The time for which the bot has run, in all its runs, on the monotonic clock.
    running_time: Duration,
    saved_time: Duration,
}

impl Notes {
    pub(super) fn get(&self, tree_key: &TreeKey) -> Option<&Note> {
        self.by_tree_key.get(tree_key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TreeKey, &Note)> {
        self.by_tree_key.iter()
    }

    pub(super) const fn running_time(&self) -> Duration {
        self.running_time
    }

    /// Returns `true` if the entry of `note` has been useless for at least `period`.
    pub(super) fn is_useless_for(&self, note: &Note, period: Duration) -> bool {
        note.useless_since
            .is_some_and(|since| self.running_time.saturating_sub(since) >= period)
    }

    /// Loads a storage item whose key starts with [`NOTE_PREFIX`].
    pub(super) fn restore(&mut self, key: &[u8], body: &[u8]) -> Result<(), DecodeError> {
        let time = if key == RUNNING_TIME_KEY.as_bytes() {
            Duration::decode_exact(body)?
        } else {
            let (tree_key, note) = <([u8; 32], Note)>::decode_exact(body)?;
            self.replace(TreeKey(tree_key), Some(note));
            note.useless_since.unwrap_or_default()
        };

        // The running time is stored only now and then, so a note can have a later one.
        self.running_time = self.running_time.max(time);
        self.saved_time = self.running_time;
        Ok(())
    }

    /// Sets or removes the note on an entry, and returns the previous one.
    fn replace(&mut self, tree_key: TreeKey, new: Option<Note>) -> Option<Note> {
        let old = match new {
            Some(note) => self.by_tree_key.insert(tree_key, note),
            None => self.by_tree_key.remove(&tree_key),
        };

        // Move the entry's usage from the old note's total to the new one's.
        if let Some(note) = old
            && let Some(sum) = self.sum_for(&note)
        {
            *sum = *sum - note.usage();
        }
        if let Some(note) = new
            && let Some(sum) = self.sum_for(&note)
        {
            *sum = *sum + note.usage();
        }

        // A deletion is *in doubt* if it hides nothing but still counts, because the live entry
        // that it hid may only have been evicted and may return (E-10.4). No other entry is useless
        // without being spare.
        if new.is_some_and(|note| note.spare_rank.is_none() && note.useless_since.is_some()) {
            self.in_doubt.insert(tree_key);
        } else {
            self.in_doubt.remove(&tree_key);
        }

        // `classify` gives the next spare entry the rank after this one. The counter is not stored,
        // so this also rebuilds it when the notes are restored.
        let rank = new.and_then(|note| note.spare_rank);
        self.last_rank = self.last_rank.max(rank.unwrap_or(0));
        old
    }

    /// Returns the total that includes the entry of `note`, or `None` for a live entry that counts.
    fn sum_for(&mut self, note: &Note) -> Option<&mut QuotaUsage> {
        match note.spare_rank {
            Some(_) => Some(&mut self.spare),
            None => Some(self.held.entry(note.holder()?).or_default()),
        }
    }
}

impl EntryStore {
    /// Returns the usage of this bot's entries that count against its quota (E-4.1).
    pub(crate) fn counted_usage(&self) -> QuotaUsage {
        self.index.total_usage(&self.local_id) - self.notes.spare
    }

    /// Iterates over the members whose live entries this bot's deletions hide, each with the part
    /// of [`counted_usage`](Self::counted_usage) that those deletions take.
    pub(crate) fn held_usage(&self) -> impl Iterator<Item = (BotId, QuotaUsage)> {
        let held = self.notes.held.iter();
        held.map(|(member, usage)| (*member, *usage))
            .filter(|(_, usage)| usage.entries > 0)
    }

    /// Advances the clock on which the retention period is measured.
    pub(crate) fn add_running_time(&mut self, elapsed: Duration) {
        self.notes.running_time = self.notes.running_time.saturating_add(elapsed);
    }

    /// Stores the running time if that is due. A bot without spare entries writes nothing.
    pub(super) fn save_running_time(&mut self) {
        let time = self.notes.running_time;
        if time - self.notes.saved_time >= SAVE_INTERVAL && self.notes.spare.entries > 0 {
            self.notes.saved_time = time;
            self.persist(RUNNING_TIME_KEY.into(), &time.encoded(), None);
        }
    }

    /// Updates the notes after the entry `changed`, of any author, was inserted, removed or
    /// expired. `is_new_write` is `true` if it was inserted and is not a renewal.
    pub(super) fn review_change(&mut self, changed: &SignedEntry, is_new_write: bool) {
        let namespace = changed.namespace();
        let key = changed.key();
        let is_own = changed.author() == self.local_id;
        // A marker has no note and hides nothing. `review_after_marker` handles its effect.
        if namespace == Namespace::GC {
            return;
        }

        if is_own {
            self.review(&self.index.hasher.tree_key_of(changed), is_new_write);
        }

        // The change can also affect this bot's other entries for the same key.
        let hasher = &self.index.hasher;
        match (namespace.kind(), changed.counter_shard()) {
            // Another member's entry can hide this bot's entry for the key, or be hidden by it.
            (MergeKind::LastWriterWins, _) if !is_own => {
                self.review(&hasher.tree_key(namespace, &self.local_id, key), false);
            }
            (_, Some(shard)) => {
                // Any entry of a counter can change whether this bot's tombstone hides a shard.
                let tombstone = hasher.tombstone_key(namespace, &self.local_id, key);
                let mut affected = Vec::from([tombstone]);

                // Any tombstone can hide this bot's shards, and its own base can cover them. The
                // index lists the shards that count and then the others, newest first, so twice
                // the limit includes those that count now and those that counted before.
                if changed.is_tombstone() || (is_own && shard.is_base()) {
                    let path = key_path(namespace, key, Some(&self.local_id));
                    let newest = self.index.under(&path).take(2 * MAX_COUNTED_SHARDS);
                    affected.extend(newest.map(|stored| hasher.tree_key_of(&stored.signed)));
                }
                for tree_key in &affected {
                    self.review(tree_key, false);
                }
            }
            // Per-author entries have no rivals, and an own last-writer-wins entry was reviewed
            // above.
            _ => {}
        }
    }

    /// Updates the notes after a marker has been merged, and the entries below it removed.
    pub(super) fn review_after_marker(&mut self) {
        for tree_key in self.notes.in_doubt.clone() {
            self.review(&tree_key, false);
        }
    }

    /// Brings all notes up to date, after a restart or a change of the policy.
    pub(super) fn review_all(&mut self) {
        // Apart from the entries that have a note, only those that supply no value can need one.
        let hidden = self.index.hidden_of(self.local_id);
        let hidden = hidden.map(|signed| self.index.hasher.tree_key_of(signed));
        let noted = self.notes.iter().map(|(tree_key, _)| *tree_key);
        let unnoted = hidden.filter(|tree_key| self.notes.get(tree_key).is_none());
        for tree_key in noted.chain(unnoted).collect::<Vec<_>>() {
            self.review(&tree_key, false);
        }
    }

    /// Updates and stores the note on this bot's entry under `tree_key`, which need not exist.
    pub(super) fn review(&mut self, tree_key: &TreeKey, is_new_write: bool) {
        let old = self.notes.get(tree_key).copied();
        let new = self.index.find(tree_key).and_then(|signed| {
            // A note carries over to a renewal, but not to another write under the same tree key.
            let old = old.filter(|old| old.since == signed.since());
            // Every tombstone gets a note, so one without a note has lost it. It is unknown what it
            // has hidden so far, and it counts as just written (E-10.4).
            let is_lost = old.is_none() && signed.is_tombstone();
            self.classify(signed, old, is_new_write || is_lost)
        });
        if new == old {
            return;
        }
        self.notes.replace(*tree_key, new);

        // The storage key includes `since`, so the note on another write does not overwrite the
        // old.
        if let Some(old) = old
            && new.is_none_or(|new| new.since != old.since)
        {
            self.unpersist(old.storage_key(tree_key));
        }
        if let Some(new) = new {
            let body = (tree_key.0, new).encoded();
            self.persist(new.storage_key(tree_key), &body, None);
        }
    }

    /// Returns the note that this bot's entry `signed` needs now, or `None` if it needs none. `old`
    /// is its note so far, and `is_new` is `true` if it has just been written.
    fn classify(&self, signed: &SignedEntry, old: Option<Note>, is_new: bool) -> Option<Note> {
        let is_deletion = signed.is_deleted_at(self.index.clock());

        // An entry is *pinned* if it has hidden a live entry ever since it was written, so one that
        // has lost its pin never regains it. A pin only decides whether a deletion counts, so it is
        // not tracked for a live entry that never expires.
        let old_pin = old.and_then(|old| old.pinned_by);
        // The exception is a restored bot, whose deletions can return before what they hide.
        let was_pinned = is_new || old_pin.is_some() || self.is_restored;
        let may_be_pinned = was_pinned && (is_deletion || signed.expiry().is_some());
        let hidden_author = if is_deletion || may_be_pinned {
            self.author_hidden_by(signed)
        } else {
            None
        };

        // A sync session that overfills an author's share can evict the hidden live entry before it
        // delivers that live entry's renewal. Only the marker that follows shows whether the live
        // entry is gone, so the pin stays while that author's share is nearly full (E-10.4).
        let pin_in_doubt = old_pin.filter(|author| self.is_crowded(author));
        let pinned_by = if may_be_pinned {
            hidden_author.or(pin_in_doubt)
        } else {
            None
        };

        // This is the table in the module's documentation.
        let (is_spare, is_useless) = if is_deletion {
            (pinned_by.is_none(), hidden_author.is_none())
        } else if !self.index.is_hidden(signed) {
            // An effective live entry.
            (false, false)
        } else if signed.namespace().kind() == MergeKind::Counter {
            // A shard can also be hidden because its author has too many (E-13.2). It must be kept
            // then, because its total counts again once it is folded.
            let is_void = self.index.is_covered(signed) || self.index.is_deleted_shard(signed);
            (is_void, is_void)
        } else {
            // A live entry that another member has overwritten or deleted.
            let is_deleted = self.rivals(signed).any(|rival| {
                rival.lww_order() > signed.lww_order() && rival.is_deleted_at(self.index.clock())
            });
            (true, is_deleted)
        };
        if !is_spare && pinned_by.is_none() {
            return None;
        }

        // An entry that stays spare keeps its rank, and one that stays useless keeps its time.
        let rank = old.and_then(|old| old.spare_rank);
        let useless_since = old.and_then(|old| old.useless_since);
        Some(Note {
            since: signed.since(),
            size: signed.size(),
            is_deletion,
            pinned_by,
            spare_rank: is_spare.then(|| rank.unwrap_or(self.notes.last_rank + 1)),
            useless_since: is_useless.then(|| useless_since.unwrap_or(self.notes.running_time)),
        })
    }

    /// Returns the author of some live entry that `signed` hides, or `None` if it hides none.
    pub(super) fn author_hidden_by(&self, signed: &SignedEntry) -> Option<BotId> {
        match signed.namespace().kind() {
            MergeKind::PerAuthor => None,
            MergeKind::Counter => self.index.author_of_shard_hidden_by(signed),
            MergeKind::LastWriterWins => self
                .rivals(signed)
                .find(|rival| {
                    rival.lww_order() < signed.lww_order()
                        && !rival.is_deleted_at(self.index.clock())
                })
                .map(SignedEntry::author),
        }
    }

    /// Iterates over all authors' entries for the key of `signed`.
    fn rivals(&self, signed: &SignedEntry) -> impl Iterator<Item = &SignedEntry> + use<'_> {
        let path = key_path(signed.namespace(), signed.key(), None);
        self.index.under(&path).map(|stored| &stored.signed)
    }
}

//! Recovery from a clock that was ahead (E-7).
//!
//! Versions never go back, so a wrong date is corrected by an ordinary write: it has a present
//! `since`, and a version that may lie in the future.

use alloc::vec::Vec;

use super::gc::Marker;
use super::persist::UNSYNCHRONISED_KEY;
use super::write::LocalWrite;
use super::{ChangeCause, EntryStore, Removal};
use crate::protocol::data::clock::is_future;
use crate::protocol::data::entry::CounterShard;
use crate::protocol::data::{EntryVersion, Namespace, SignedEntry, TreeKey};
use crate::time::UnixMillis;
use crate::wire::Codec;

/// What has become of the future entries in the tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Redated {
    /// The number that this bot has written again.
    pub(crate) own: u64,
    /// The number that it cannot write again, and has moved to the history.
    pub(crate) set_aside: u64,
}

impl EntryStore {
    /// Returns `false` if the tree certainly has no future entry. Takes constant time.
    pub(crate) fn may_have_future_entries(&self, now: UnixMillis) -> bool {
        is_future(now, self.newest())
    }

    /// Iterates over the future entries of all authors, including their markers.
    pub(crate) fn future_entries(&self, now: UnixMillis) -> impl Iterator<Item = &SignedEntry> {
        // Usually there are none, and the entries need not be visited.
        let all = self.may_have_future_entries(now).then(|| self.index.iter());
        all.into_iter()
            .flatten()
            .filter(move |signed| is_future(now, signed.since()))
    }

    /// Returns `true` if the tree has a future entry of another author. The local clock was then
    /// either fast along with that author's or is slow now, and only the owner can tell which.
    pub(crate) fn has_future_entry_of_others(&self, now: UnixMillis) -> bool {
        if !is_future(now, self.newest.others) {
            return false;
        }

        let mut others = self.index.authors();
        others.retain(|author| *author != self.local_id);
        others.iter().any(|author| {
            // `since` is at most the version, so the search can end at the first present version.
            let newest_first = self.index.by_author(author).rev();
            let candidates = newest_first.take_while(|signed| is_future(now, signed.version()));
            let marker = self.index.find(&self.marker_key(author));
            candidates
                .chain(marker)
                .any(|signed| is_future(now, signed.since()))
        })
    }

    /// Writes this bot's future entries again with a present date (E-7.1). The future entries that
    /// it cannot sign, which include those of other authors, move to the history.
    ///
    /// That cannot be undone, so the caller must know that the clock is right.
    pub(crate) fn redate(&mut self, now: UnixMillis) -> Redated {
        self.set_clock(now);
        let mut redated = Redated::default();
        if !self.may_have_future_entries(now) {
            return redated;
        }

        // Write the entries again in their old order, so that the new dates keep it. A counter's
        // base also covers a shard with the same `since`, and must follow that one to go on doing
        // so.
        let mut future: Vec<SignedEntry> = self.future_entries(now).cloned().collect();
        future.sort_by_key(|signed| {
            let is_base = signed.counter_shard().is_some_and(CounterShard::is_base);
            (signed.since(), is_base)
        });

        // Earlier writes of this bot can be up to ten minutes ahead, and keep their dates. The new
        // dates must follow those too, or a tombstone or base would no longer hide them.
        let own_dates = self.index.by_author(&self.local_id).map(SignedEntry::since);
        let kept_dates = own_dates.filter(|since| !is_future(now, *since));
        let mut previous = kept_dates.max().unwrap_or_default();

        let can_sign = self.can_sign();
        for signed in future {
            if can_sign && signed.author() == self.local_id {
                // The same content without its `since` is a new write, and gets the present date.
                let write = LocalWrite {
                    since: None,
                    ..LocalWrite::renewal(&signed)
                };
                let lower = previous.max(self.latest_rival(now, &write));
                previous = self.sign_above(now, &write, lower).since();
                redated.own += 1;
            } else {
                self.reinstate_at_next_start();
                self.remove(&self.index.hasher.tree_key_of(&signed), Removal::Future);
                redated.set_aside += 1;
            }
        }

        // The latest dates still lie in the future, because a write can only raise them. The new
        // dates can also change which entries hide which, and so the notes on this bot's.
        self.recompute_newest();
        self.review_all();

        // A root at an as-of date undoes the logged changes with a later date. Those with a
        // future date are later than every such as-of date, so they would revert these keys in all
        // roots.
        self.log.retain(|date| !is_future(now, date));
        self.report_changes(ChangeCause::Repair);
        redated
    }

    // ---- Writes that a forgotten entry can displace (E-7.2) ----

    /// Notes the application's write `signed` if it was made without knowing all of this bot's
    /// entries, and stores its date if it is the earliest.
    pub(super) fn note_unsynchronised_write(&mut self, now: UnixMillis, signed: &SignedEntry) {
        if self.gc.has_synchronised {
            return;
        }
        self.new_writes
            .insert(self.index.hasher.tree_key_of(signed), signed.since());

        // An import is dated back. If its `since` were stored, older entries from a backup would
        // pass for writes that were made after the restore.
        let date = signed.since().max(EntryVersion::at(now));
        if self.first_unsynchronised.is_none_or(|first| date < first) {
            self.first_unsynchronised = Some(date);
            self.persist(UNSYNCHRONISED_KEY.into(), &date.encoded(), None);
        }
    }

    pub(super) fn forget_unsynchronised_writes(&mut self) {
        self.new_writes.clear();
        if self.first_unsynchronised.take().is_some() {
            self.unpersist(UNSYNCHRONISED_KEY.into());
        }
    }

    /// Returns this bot's writes that `signed` would replace or void, although they are later.
    ///
    /// That happens if `signed` is an own entry with a version in the future, which a restore has
    /// made this bot forget. The writes since then could not know that they had to exceed it. A
    /// clock that still shows the time of the backup has the same effect.
    pub(super) fn later_writes_displaced_by(
        &self,
        signed: &SignedEntry,
        tree_key: &TreeKey,
    ) -> Vec<SignedEntry> {
        if signed.author() != self.local_id {
            return Vec::new();
        }
        let Some(first) = self.first_unsynchronised else {
            return Vec::new();
        };

        // A marker voids all entries up to its floor. Any other entry replaces at most one.
        let mut displaced = match Marker::of(signed) {
            Some(marker) if signed.namespace() == Namespace::GC => {
                self.own_entries_up_to(marker.floor)
            }
            _ => Vec::from_iter(self.signed_entry(tree_key)),
        };

        // A write of this run is later than a forgotten marker, even if a slow clock has dated it.
        let is_voided_write_of_this_run = |own: &SignedEntry| {
            let written = self.new_writes.get(&self.index.hasher.tree_key_of(own));
            signed.namespace() == Namespace::GC && written == Some(&own.since())
        };

        // Keep the writes that were made since the restore, and are later than `signed`. An entry
        // from the backup can look like one if a fast clock has dated it, so leave out future ones.
        displaced.retain(|own| {
            let is_new = own.since() >= first && !is_future(self.index.clock(), own.since());
            is_new && (own.since() > signed.since() || is_voided_write_of_this_run(own))
        });
        displaced
    }

    /// Renews the `displaced` writes, above the entry that has just replaced or voided them.
    pub(super) fn renew_displaced(&mut self, now: UnixMillis, displaced: &[SignedEntry]) {
        for signed in displaced {
            if self.can_sign() {
                self.sign_and_insert(now, &LocalWrite::renewal(signed));
            }
        }
    }
}

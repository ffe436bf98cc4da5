//! What a label would be after some changes.

use alloc::vec::Vec;

use super::entry::{Prefix, TreeChange, TreeEntry, side};
use super::label::{BUCKET, Label};
use super::trie::{Trie, TriePlace};

/// What a part of the tree would be.
struct Part {
    label: Label,
    /// All that is in it, if that is a bucket.
    bucket: Vec<TreeEntry>,
}

impl Part {
    fn new(entries: Vec<TreeEntry>, depth: u16) -> Self {
        let label = Label::of_sorted(&entries, depth);
        Self {
            label,
            bucket: if entries.len() > BUCKET {
                Vec::new()
            } else {
                entries
            },
        }
    }
}

impl Trie {
    /// A part's label after changes in it, in the order of keys, one of each key. No label is stale.
    pub(super) fn label_if(&self, part: &Prefix, changes: &[TreeChange]) -> Label {
        match self.cover(part) {
            (place, cover) if cover == *part => self.part_if(place, part.bits(), changes).label,
            _ => Label::of_sorted(&merge(self.under(part), changes), part.bits()),
        }
    }

    fn part_if(&self, place: TriePlace, depth: u16, changes: &[TreeChange]) -> Part {
        let Some(halves) = self.halves(place) else {
            return Part::new(merge(self.entries(place), changes), depth);
        };
        let mut labels = self.labels_of(halves);
        let (left, right) =
            changes.split_at(changes.partition_point(|change| !side(change.key(), depth)));
        let changed = |half, changes: &[TreeChange]| {
            (!changes.is_empty()).then(|| self.part_if(half, depth + 1, changes))
        };
        let parts = [changed(halves[0], left), changed(halves[1], right)];
        for (side, part) in parts.iter().enumerate() {
            if let Some(part) = part {
                labels.set(side, &part.label);
            }
        }
        if labels.count() as usize > BUCKET {
            return Part {
                label: labels.label(),
                bucket: Vec::new(),
            };
        }
        let entries = halves
            .into_iter()
            .zip(parts)
            .flat_map(|(half, part)| match part {
                Some(part) => part.bucket,
                None => self.entries(half).copied().collect(),
            });
        Part::new(entries.collect(), depth)
    }
}

/// A bucket's entries after some changes, both in the order of keys.
fn merge<'a>(
    entries: impl Iterator<Item = &'a TreeEntry>,
    changes: &[TreeChange],
) -> Vec<TreeEntry> {
    let mut entries = entries.copied().peekable();
    let mut merged = Vec::with_capacity(BUCKET + changes.len());
    for change in changes {
        while let Some(entry) = entries.next_if(|entry| entry.key < *change.key()) {
            merged.push(entry);
        }
        entries.next_if(|entry| entry.key == *change.key());
        if let TreeChange::Put(entry) = change {
            merged.push(*entry);
        }
    }
    merged.extend(entries);
    merged
}

//! The last changes of a store: what the root was a moment ago.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::protocol::data::tree::{TreeChange, TreeEntry};
use crate::protocol::data::{EntryVersion, KeyId};

/// Changes that are remembered: half a minute of a community that writes 100 entries in a second, less than a MiB.
pub(super) const KEPT_CHANGES: usize = 4096;

#[derive(Clone, Debug, Default)]
pub(super) struct ChangeLog {
    /// What a key had before a version brought about a change there, by that version.
    past: BTreeMap<(EntryVersion, KeyId), Option<TreeEntry>>,
    /// The newest version that was forgotten there.
    forgotten_to: EntryVersion,
}

impl ChangeLog {
    /// Notes what a key had before an entry of this version changed it.
    pub(super) fn note(&mut self, version: EntryVersion, key: KeyId, before: Option<TreeEntry>) {
        // Of two entries of one version, which only a liar writes, the first knows what was before.
        self.past.entry((version, key)).or_insert(before);
        if self.past.len() > KEPT_CHANGES
            && let Some(((version, _), _)) = self.past.pop_first()
        {
            self.forgotten_to = self.forgotten_to.max(version);
        }
    }

    /// What undoes everything that is newer than `cut`; nothing when not everything is remembered.
    pub(super) fn undo(&self, cut: EntryVersion) -> Option<Vec<TreeChange>> {
        if cut < self.forgotten_to {
            return None;
        }
        let newer = self
            .past
            .range((EntryVersion(cut.0.checked_add(1)?), KeyId([0; 32]))..)
            .rev();
        let then: BTreeMap<KeyId, Option<TreeEntry>> =
            newer.map(|((_, key), before)| (*key, *before)).collect();
        Some(
            then.into_iter()
                .map(|(key, before)| before.map_or(TreeChange::Drop(key), TreeChange::Put))
                .collect(),
        )
    }
}

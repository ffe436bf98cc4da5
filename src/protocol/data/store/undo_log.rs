//! The last changes of a store: what the root was a moment ago.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::protocol::data::tree::{TreeChange, TreeEntry};
use crate::protocol::data::{EntryVersion, TreeKey};

/// Changes that are remembered: half a minute of a community that writes 100 entries in a second, less than a MiB.
pub(super) const MAX_LOGGED_CHANGES: usize = 4096;

#[derive(Clone, Debug, Default)]
pub(super) struct UndoLog {
    /// What a key had before a version brought about a change there, by that version.
    previous: BTreeMap<(EntryVersion, TreeKey), Option<TreeEntry>>,
    /// The newest version that was forgotten there.
    truncated_at: EntryVersion,
}

impl UndoLog {
    /// Notes what a key had before an entry of this version changed it.
    pub(super) fn append(
        &mut self,
        version: EntryVersion,
        key: TreeKey,
        before: Option<TreeEntry>,
    ) {
        // Of two entries of one version, which only a liar writes, the first knows what was before.
        self.previous.entry((version, key)).or_insert(before);
        if self.previous.len() > MAX_LOGGED_CHANGES
            && let Some(((version, _), _)) = self.previous.pop_first()
        {
            self.truncated_at = self.truncated_at.max(version);
        }
    }

    /// What undoes everything that is newer than `cut`; nothing when not everything is remembered.
    pub(super) fn undo(&self, cutoff: EntryVersion) -> Option<Vec<TreeChange>> {
        if cutoff < self.truncated_at {
            return None;
        }
        let newer = self
            .previous
            .range((EntryVersion(cutoff.0.checked_add(1)?), TreeKey([0; 32]))..)
            .rev();
        let at_cutoff: BTreeMap<TreeKey, Option<TreeEntry>> =
            newer.map(|((_, key), before)| (*key, *before)).collect();
        Some(
            at_cutoff
                .into_iter()
                .map(|(key, before)| before.map_or(TreeChange::Remove(key), TreeChange::Put))
                .collect(),
        )
    }
}

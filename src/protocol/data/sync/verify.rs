//! How the asker checks the holder's answers, and takes what they bring.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::encoding::{self, SyncResponse};
use super::initiator::{
    MAX_LIST_LEN, OutstandingRequest, SubtreeTask, SyncInitiator, SyncOutcome, staged_change,
};
use super::{DiffEstimator, ReceivedEntry, SyncStore};
use crate::protocol::data::TreeKey;
use crate::protocol::data::tree::{
    KeyFingerprint, Prefix, SketchShape, SubtreeHash, TreeChange, TreeEntry,
};
use crate::wire::DecodeError;

/// Most entries that wait for a label.
const MAX_STAGED: usize = 8_192;

/// What the holder says that a part of its tree is: this side's without some, and with others.
struct SubtreeDelta {
    prefix: Prefix,
    hash: SubtreeHash,
    /// Without all that this side has there.
    is_list: bool,
    absent: Vec<KeyFingerprint>,
    entries: Vec<ReceivedEntry>,
}

impl SyncInitiator {
    pub(super) fn process_response(
        &mut self,
        store: &mut impl SyncStore,
        OutstandingRequest {
            task,
            shape,
            local_hash,
        }: OutstandingRequest,
        response: SyncResponse,
        out: &mut Vec<Bytes>,
    ) -> Result<Vec<ReceivedEntry>, DecodeError> {
        let is_root = task.prefix == Prefix::ALL;
        match response {
            SyncResponse::TooManyDifferences { count } => {
                self.retry_with_larger_estimate(task, shape, [count, local_hash.count()])
            }
            SyncResponse::Estimate { hash, estimator } if is_root => {
                self.remote_hash = Some(hash);
                let diff_estimate = estimate_differences(&self.local_estimator(store), &estimator);
                self.retry_with_larger_estimate(
                    SubtreeTask {
                        diff_estimate,
                        ..task
                    },
                    shape,
                    [hash.count(), local_hash.count()],
                );
            }
            SyncResponse::Estimate { .. } => return Err(DecodeError),
            SyncResponse::Difference {
                hash,
                absent,
                entries,
            } => {
                let entries = encoding::decode_entries(store, &entries)?;
                let delta = SubtreeDelta {
                    prefix: task.prefix,
                    hash,
                    is_list: shape.is_none(),
                    absent,
                    entries,
                };
                delta.validate()?;
                if is_root {
                    self.remote_hash = Some(hash);
                }
                let has_changed = self.local_hash(store, &delta.prefix) != local_hash;
                let before = out.len();
                if let Some(received) = self.verify_delta(store, &delta, out) {
                    if is_root && received.is_empty() && out.len() == before {
                        self.finish(SyncOutcome::Converged);
                    }
                    return Ok(received);
                }
                self.handle_hash_mismatch(&delta, has_changed);
            }
        }
        Ok(Vec::new())
    }

    /// Asks about a part again, because more differs than the last question could tell. The numbers are the holder's entries there, and
    /// this side's.
    fn retry_with_larger_estimate(
        &mut self,
        task: SubtreeTask,
        shape: Option<SketchShape>,
        [remote_count, local_count]: [u32; 2],
    ) {
        // Parts are under way where that much was expected.
        if task.prefix == Prefix::ALL && self.has_other_requests() {
            return;
        }
        // A list that was too long is no better a second time.
        let (capacity, count_gap) = (
            shape.unwrap_or(SketchShape::LONGEST).capacity(),
            remote_count.abs_diff(local_count),
        );
        // When one side has nearly so many more, it is these.
        let gap_explains_estimate = task.diff_estimate - task.diff_estimate / 5 <= count_gap;
        let likely = if gap_explains_estimate {
            count_gap
        } else {
            task.diff_estimate + task.diff_estimate / 16
        };
        let diff_estimate = likely.max(capacity + capacity / 2 + 1);
        // Somebody chose keys that begin alike: labels lead there. An overview tells no more than some thousand.
        let sketch_unreliable = task.sketch_unreliable
            || shape.is_some() && (1..=count_gap.min(1_024) / 4).contains(&task.diff_estimate);
        let remote_count = if shape.is_none() {
            remote_count.max(MAX_LIST_LEN + 1)
        } else {
            remote_count
        };
        self.tasks.push(SubtreeTask {
            remote_count,
            diff_estimate,
            sketch_unreliable,
            ..task
        });
    }

    /// Takes what is staged when the label of everything confirms it.
    pub(super) fn verify_staged(
        &mut self,
        store: &mut impl SyncStore,
        out: &mut Vec<Bytes>,
    ) -> Vec<ReceivedEntry> {
        let Some(hash) = self.remote_hash.filter(|_| !self.staged.is_empty()) else {
            return Vec::new();
        };
        let (absent, entries) = (Vec::new(), Vec::new());
        let empty_delta = SubtreeDelta {
            prefix: Prefix::ALL,
            hash,
            is_list: false,
            absent,
            entries,
        };
        self.verify_delta(store, &empty_delta, out)
            .unwrap_or_default()
    }

    /// Takes what the holder says when its label confirms it: returns what this side lacks, and gives what the holder lacks.
    /// Otherwise it is kept until another answer makes it fit.
    fn verify_delta(
        &mut self,
        store: &mut impl SyncStore,
        delta: &SubtreeDelta,
        out: &mut Vec<Bytes>,
    ) -> Option<Vec<ReceivedEntry>> {
        let prefix = delta.prefix;
        let tree = store.tree();
        let staged = self
            .staged
            .range(*prefix.first()..)
            .take_while(|(key, _)| prefix.contains(key));
        let mut remote: BTreeMap<TreeKey, Option<ReceivedEntry>> = staged
            .map(|(key, received)| (*key, received.clone()))
            .collect();
        if delta.is_list {
            remote = tree
                .iter_prefix(&prefix)
                .map(|entry| (entry.key, None))
                .collect();
        }
        for fingerprint in &delta.absent {
            let fingerprint_prefix = fingerprint.prefix();
            remote
                .range_mut(*fingerprint_prefix.first()..)
                .take_while(|(key, _)| fingerprint_prefix.contains(key))
                .for_each(|(_, received)| *received = None);
            remote.extend(
                tree.iter_prefix(&fingerprint_prefix)
                    .map(|entry| (entry.key, None)),
            );
        }
        remote.extend(
            delta
                .entries
                .iter()
                .map(|received| (received.entry.key, Some(received.clone()))),
        );
        let hash = if delta.is_list {
            let entries: Vec<TreeEntry> = delta
                .entries
                .iter()
                .map(|received| received.entry)
                .collect();
            SubtreeHash::from_entries(&entries, &prefix)
        } else {
            let changes: Vec<TreeChange> = self
                .unmerged_changes(&prefix)
                .chain(remote.iter().map(staged_change))
                .collect();
            Some(store.tree().subtree_hash_after(&prefix, &changes))
        };
        self.staged.retain(|key, _| !prefix.contains(key));
        if hash != Some(delta.hash) {
            if self.staged.len() + remote.len() <= MAX_STAGED {
                self.staged.extend(remote);
            }
            return None;
        }
        let (mut received, mut to_upload) = (Vec::new(), Vec::new());
        let order = |entry: &TreeEntry| (entry.version, entry.hash);
        let tree = store.tree();
        for (key, remote) in remote {
            match (tree.get(&key), remote) {
                (Some(local), Some(remote)) if order(&local) == order(&remote.entry) => {}
                (Some(local), Some(remote)) if order(&local) < order(&remote.entry) => {
                    received.push(remote)
                }
                (Some(local), _) => to_upload.push(local),
                (None, remote) => received.extend(remote),
            }
        }
        // Of parts that are empty at both sides there is no end, if the holder lies about how many entries it has.
        if delta.hash.count() > 0 || !to_upload.is_empty() {
            self.unproductive_responses = 0;
        }
        encoding::upload(store, &to_upload, out);
        Some(received)
    }

    /// Asks about a part again of which something was said that does not fit its label.
    fn handle_hash_mismatch(&mut self, delta: &SubtreeDelta, has_changed: bool) {
        let task = SubtreeTask::new(delta.prefix, delta.hash.count(), 2);
        if delta.is_list {
            // That does not depend on anything that this side has.
            self.finish(SyncOutcome::Aborted);
        } else if has_changed {
            // Everything is compared again in any case.
            self.tasks
                .extend(Some(task).filter(|task| task.prefix != Prefix::ALL));
        } else {
            // Two entries are in the same cells, or one has the same weight in both versions: labels lead there.
            self.tasks.push(SubtreeTask {
                sketch_unreliable: true,
                ..task
            });
        }
    }
}

/// About how many entries differ, as two overviews tell: as many as it takes to meet so many parts by chance.
fn estimate_differences(local: &DiffEstimator, remote: &DiffEstimator) -> u32 {
    let xor = local
        .iter()
        .zip(remote)
        .map(|(local, remote)| local ^ remote);
    let differing_cells = xor
        .map(|bits| u32::from(bits & 0xf0 > 0) + u32::from(bits & 0x0f > 0))
        .sum::<u32>();
    // One in sixteen looks the same.
    let occupied = (differing_cells * 16 / 15).min(511);
    (0..occupied)
        .map(|filled| (512 << 8) / (512 - filled))
        .sum::<u32>()
        >> 8
}

impl SubtreeDelta {
    fn validate(&self) -> Result<(), DecodeError> {
        let is_sorted = self.entries.is_sorted_by(|a, b| a.entry.key < b.entry.key);
        let in_subtree = self
            .entries
            .iter()
            .all(|received| self.prefix.contains(&received.entry.key))
            && self
                .absent
                .iter()
                .all(|fingerprint| self.prefix.contains(fingerprint.prefix().first()));
        if is_sorted && in_subtree && (!self.is_list || self.absent.is_empty()) {
            Ok(())
        } else {
            Err(DecodeError)
        }
    }
}

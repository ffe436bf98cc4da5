//! Verifies the entries that a sync session receives against the Merkle subtree hashes that the
//! responder reported (D-9 to D-12).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::encoding::{self, SyncResponse};
use super::initiator::{
    Initiator, MAX_LIST_LEN, OutstandingRequest, SubtreeTask, SyncOutcome, staged_change,
};
use super::{DiffEstimator, ReceivedEntry, SyncStore};
use crate::protocol::data::TreeKey;
use crate::protocol::data::tree::{
    KeyFingerprint, Prefix, SketchShape, SubtreeHash, TreeChange, TreeEntry,
};
use crate::wire::DecodeError;

/// Maximum number of received entries that a sync session buffers until a Merkle hash verifies them
/// (D-15).
const MAX_STAGED: usize = 8_192;

/// A decoded sync response that describes the responder's Merkle subtree as changes to the local
/// one.
struct SubtreeDelta {
    prefix: Prefix,
    hash: SubtreeHash,
    /// Set if the response lists all of the responder's entries in the subtree, rather than only
    /// the differences.
    is_list: bool,
    absent: Vec<KeyFingerprint>,
    entries: Vec<ReceivedEntry>,
}

impl Initiator {
    /// Processes the response to an outstanding sync request, and returns the received entries that
    /// could be verified against a Merkle hash.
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
            // D-9: an estimator is valid only for the whole tree.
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

    /// Schedules a Merkle subtree to be requested again, because it has more differences than the
    /// last request could resolve.
    fn retry_with_larger_estimate(
        &mut self,
        task: SubtreeTask,
        shape: Option<SketchShape>,
        [remote_count, local_count]: [u32; 2],
    ) {
        // If a large difference was expected from the start, the subtrees have already been
        // requested.
        if task.prefix == Prefix::ALL && self.has_other_requests() {
            return;
        }
        // If the local subtree is empty, the count tells all. Long entries can overflow a short
        // list.
        if shape.is_none() && local_count == 0 && remote_count <= MAX_LIST_LEN {
            return self.halve(&SubtreeTask {
                remote_count,
                ..task
            });
        }
        // Treat a list that was too long like the longest sketch, so that the subtree is split.
        let capacity = shape.unwrap_or(SketchShape::LONGEST).capacity();
        let count_gap = remote_count.abs_diff(local_count);
        // If the gap between the counts is at least 80 % of the estimate, it is the better
        // estimate.
        let gap_explains_estimate = task.diff_estimate - task.diff_estimate / 5 <= count_gap;
        let likely = if gap_explains_estimate {
            count_gap
        } else {
            task.diff_estimate + task.diff_estimate / 16
        };
        let diff_estimate = likely.max(capacity + capacity / 2 + 1);
        let remote_count = if shape.is_none() {
            remote_count.max(MAX_LIST_LEN + 1)
        } else {
            remote_count
        };
        self.tasks.push(SubtreeTask {
            remote_count,
            diff_estimate,
            ..task
        });
    }

    /// Verifies the entries buffered in a sync session, and returns them if applying them to the
    /// local Merkle tree yields the responder's root hash.
    pub(super) fn verify_staged(
        &mut self,
        store: &mut impl SyncStore,
        out: &mut Vec<Bytes>,
    ) -> Vec<ReceivedEntry> {
        let Some(hash) = self.remote_hash.filter(|_| !self.staged.is_empty()) else {
            return Vec::new();
        };
        let empty_delta = SubtreeDelta {
            prefix: Prefix::ALL,
            hash,
            is_list: false,
            absent: Vec::new(),
            entries: Vec::new(),
        };
        self.verify_delta(store, &empty_delta, out)
            .unwrap_or_default()
    }

    /// Checks that applying the changes in a sync response to the local Merkle subtree yields the
    /// subtree hash that the response claims (D-10).
    ///
    /// If so, uploads the entries that the responder needs and returns those that the local side
    /// needs (D-12). Otherwise buffers the changes for later verification (D-11) and returns
    /// `None`.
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
        // The responder's entry, or `None`, for each key at which it claims to differ.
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
            let staged = remote
                .range_mut(*fingerprint_prefix.first()..)
                .take_while(|(key, _)| fingerprint_prefix.contains(key));
            for (_, received) in staged {
                *received = None;
            }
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
                (None, Some(remote)) => received.push(remote),
                (None, None) => {}
            }
        }
        to_upload.retain(|entry| store.should_upload(entry));
        encoding::upload(store, &to_upload, out);
        Some(received)
    }

    /// Decides how the sync session continues after the responder's changes to a subtree did not
    /// yield the stated Merkle hash.
    fn handle_hash_mismatch(&mut self, delta: &SubtreeDelta, has_changed: bool) {
        let task = SubtreeTask::new(delta.prefix, delta.hash.count(), 2);
        if delta.is_list {
            // D-11: a list does not depend on local state, so the responder has contradicted
            // itself.
            self.finish(SyncOutcome::Aborted);
        } else if has_changed {
            // The local subtree changed after the request, so retry it. The whole tree is compared
            // again anyway.
            if task.prefix != Prefix::ALL {
                self.tasks.push(task);
            }
        } else {
            // Two entries share their cells, or two versions have the same weight. Descend into
            // smaller subtrees.
            self.tasks.push(SubtreeTask {
                sketch_unreliable: true,
                ..task
            });
        }
    }
}

/// Estimates the number of entries in which two Merkle trees differ, from their set-difference
/// estimators.
///
/// The result is the expected number of uniformly random keys needed to hit as many of the 512
/// cells as differ (the coupon collector's sum).
fn estimate_differences(local: &DiffEstimator, remote: &DiffEstimator) -> u32 {
    let xor = local
        .iter()
        .zip(remote)
        .map(|(local, remote)| local ^ remote);
    let differing_cells = xor
        .map(|bits| u32::from(bits & 0xf0 > 0) + u32::from(bits & 0x0f > 0))
        .sum::<u32>();
    // Correct for the 1 in 16 differing cells whose four bits are equal by chance.
    let occupied = (differing_cells * 16 / 15).min(511);
    // Sum in fixed point with 8 fractional bits.
    let estimate: u32 = (0..occupied)
        .map(|filled| (512 << 8) / (512 - filled))
        .sum();
    estimate >> 8
}

impl SubtreeDelta {
    /// Checks that the entries of a sync response are strictly ascending, that all keys lie in the
    /// requested subtree, and that a full listing marks no keys as absent (D-9).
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

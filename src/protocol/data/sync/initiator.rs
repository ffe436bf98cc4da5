//! The half that asks: its state, and its questions.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::encoding::{RequestTag, SyncRequest, SyncResponse};
use super::{DiffEstimator, ReceivedEntry, SyncStore, descendants, diff_estimator};
use crate::protocol::data::TreeKey;
use crate::protocol::data::tree::{
    MAX_CELLS, Prefix, SketchShape, SubtreeHash, TreeChange, TreeEntry,
};
use crate::wire::DecodeError;

/// How far a comparison is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "what was found is not handed out again, and the end is told once"]
pub struct SyncProgress {
    /// What to merge now, before the next call.
    pub received: Vec<ReceivedEntry>,
    /// Entries that were found so far.
    pub done: u64,
    /// Entries that will have been found at the end, as far as one can tell.
    pub expected: u64,
    /// How it ended; afterwards the asker is silent.
    pub outcome: Option<SyncOutcome>,
}

/// How a comparison ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncOutcome {
    /// Both sides have the same, once what was found is merged.
    Converged,
    /// All was exchanged, and still the sides differ: the holder's data changed all the time, or it does not take what it lacks.
    Diverged,
    /// It was broken off, as the holder contradicts itself, or there was too much to ask. What was found until then counts.
    Aborted,
}

/// Entries that they will probably bring, before it waits with further questions.
const MAX_ENTRIES_IN_FLIGHT: u64 = 4_096;
/// Most questions that are open at once.
const MAX_OUTSTANDING_REQUESTS: usize = 64;
/// Most questions before it gives up.
const MAX_REQUESTS: u32 = 1 << 17;
/// Most times that everything is compared, before the holder changes too fast.
const MAX_ROUNDS: u8 = 8;
/// Most answers in a row that bring nothing and confirm nothing.
const MAX_UNPRODUCTIVE_RESPONSES: u32 = 512;
/// Most entries that are listed in place of a sketch.
pub(super) const MAX_LIST_LEN: u32 = 80;

/// One comparison with a holder.
#[derive(Debug, Default)]
pub struct SyncInitiator {
    outstanding: BTreeMap<RequestTag, OutstandingRequest>,
    /// Entries that their answers will probably bring.
    entries_in_flight: u64,
    /// Parts that are still to be asked about, the next one last.
    pub(super) tasks: Vec<SubtreeTask>,
    /// What the holder says it has under these keys, or does not have, and no label has confirmed yet.
    pub(super) staged: BTreeMap<TreeKey, Option<ReceivedEntry>>,
    /// What was handed out by the last call, and is in the tree from the next one on.
    pub(super) unmerged: Vec<TreeEntry>,
    /// What the holder last said of everything.
    pub(super) remote_hash: Option<SubtreeHash>,
    /// The labels of the holder's tree and of this side's when everything had been compared the last time.
    previous_round: Option<(Option<SubtreeHash>, SubtreeHash)>,
    rounds: u8,
    /// Answers since something was given, or a label of some entries was right.
    pub(super) unproductive_responses: u32,
    requests_sent: u32,
    done: u64,
    outcome: Option<SyncOutcome>,
}

/// A question without its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OutstandingRequest {
    pub(super) task: SubtreeTask,
    /// How long the sketch is; nothing when the holder is to tell all that it has.
    pub(super) shape: Option<SketchShape>,
    /// The label of this side's part at that time.
    pub(super) local_hash: SubtreeHash,
}

/// A part that is to be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SubtreeTask {
    pub(super) prefix: Prefix,
    /// Entries that the holder has in it, as far as one can tell.
    pub(super) remote_count: u32,
    /// Entries that differ in it, at most, as far as one can tell.
    pub(super) diff_estimate: u32,
    /// Whether what a sketch told about it did not fit a label.
    pub(super) sketch_unreliable: bool,
}

impl SubtreeTask {
    pub(super) const fn new(prefix: Prefix, remote_count: u32, diff_estimate: u32) -> Self {
        Self {
            prefix,
            remote_count,
            diff_estimate,
            sketch_unreliable: false,
        }
    }

    /// Entries that the holder will probably tell.
    fn expected(&self) -> u64 {
        self.remote_count.min(self.diff_estimate).into()
    }
}

impl SyncInitiator {
    /// Asks the first question, when so many entries probably differ; 0 when most likely none does.
    pub fn start(&mut self, store: &mut impl SyncStore, diff_estimate: u32, out: &mut Vec<Bytes>) {
        self.request_root(store, diff_estimate, out);
        if SketchShape::for_differences(diff_estimate).is_none() {
            let local_count = store.tree().len() as u32;
            self.tasks.push(SubtreeTask::new(
                Prefix::ALL,
                local_count.max(diff_estimate),
                diff_estimate,
            ));
            self.request_subtrees(store, out);
        }
    }

    /// Takes an answer.
    ///
    /// # Errors
    /// [`DecodeError`] for what no honest holder sends; nothing has changed, and the question is still open.
    pub fn handle_response(
        &mut self,
        store: &mut impl SyncStore,
        response: &[u8],
        out: &mut Vec<Bytes>,
    ) -> Result<SyncProgress, DecodeError> {
        self.unmerged.clear();
        let (tag, response) = SyncResponse::decode(response)?;
        let Some(request) = self.outstanding.get(&tag).copied() else {
            // It belongs to a comparison that has ended.
            return Ok(self.progress(Vec::new()));
        };
        let mut received = self.process_response(store, request, response, out)?;
        self.complete_request(&tag);
        self.unproductive_responses += 1;
        if self.unproductive_responses > MAX_UNPRODUCTIVE_RESPONSES {
            self.finish(SyncOutcome::Aborted);
        }
        self.unmerged
            .extend(received.iter().map(|received| received.entry));
        received.extend(self.advance(store, out));
        self.done += received.len() as u64;
        Ok(self.progress(received))
    }

    fn progress(&mut self, received: Vec<ReceivedEntry>) -> SyncProgress {
        let expected =
            self.entries_in_flight + self.tasks.iter().map(SubtreeTask::expected).sum::<u64>();
        SyncProgress {
            received,
            done: self.done,
            expected: self.done + expected,
            outcome: self.outcome.take(),
        }
    }

    fn complete_request(&mut self, tag: &RequestTag) {
        if let Some(request) = self.outstanding.remove(tag) {
            self.entries_in_flight -= request.task.expected();
        }
    }

    /// Ends the comparison.
    pub(super) fn finish(&mut self, outcome: SyncOutcome) {
        self.outcome = Some(outcome);
        self.outstanding.clear();
        self.entries_in_flight = 0;
        self.tasks.clear();
        self.staged.clear();
    }

    /// Asks about the next parts, and about everything when there is none. Returns what was staged, when all of it fits now.
    fn advance(&mut self, store: &mut impl SyncStore, out: &mut Vec<Bytes>) -> Vec<ReceivedEntry> {
        self.request_subtrees(store, out);
        if self.outcome.is_some() || !self.outstanding.is_empty() {
            return Vec::new();
        }
        let received = self.verify_staged(store, out);
        self.unmerged
            .extend(received.iter().map(|received| received.entry));
        let hash = self.local_hash(store, &Prefix::ALL);
        if self.staged.is_empty() && self.remote_hash == Some(hash) {
            self.finish(SyncOutcome::Converged);
        } else if self.previous_round == Some((self.remote_hash, hash)) || self.rounds == MAX_ROUNDS
        {
            // One side does not take what it is given, or the holder changes all the time.
            self.finish(SyncOutcome::Diverged);
        } else {
            self.previous_round = Some((self.remote_hash, hash));
            self.rounds += 1;
            self.request_root(store, 0, out);
        }
        received
    }

    // ---- this side, with what is known of the holder ----

    /// What is handed out is in the tree soon; what is staged, perhaps.
    fn pending_changes(&self, prefix: &Prefix) -> Vec<TreeChange> {
        let staged = self
            .staged
            .range(*prefix.first()..)
            .take_while(|(key, _)| prefix.contains(key));
        self.unmerged_changes(prefix)
            .chain(staged.map(staged_change))
            .collect()
    }

    pub(super) fn unmerged_changes(&self, prefix: &Prefix) -> impl Iterator<Item = TreeChange> {
        self.unmerged
            .iter()
            .filter(|entry| prefix.contains(&entry.key))
            .map(|entry| TreeChange::Put(*entry))
    }

    pub(super) fn local_hash(&self, store: &mut impl SyncStore, prefix: &Prefix) -> SubtreeHash {
        store
            .tree()
            .subtree_hash_after(prefix, &self.pending_changes(prefix))
    }

    fn local_cells(
        &self,
        store: &mut impl SyncStore,
        prefix: &Prefix,
        shape: SketchShape,
    ) -> Vec<u64> {
        let tree = store.tree();
        let mut cells = tree.sketch_cells(prefix, shape);
        for change in self.pending_changes(prefix) {
            let (key, new) = key_and_entry(&change);
            tree.sketch_codec(prefix)
                .update(&mut cells, shape, tree.get(&key).as_ref(), new);
        }
        cells
    }

    pub(super) fn local_estimator(&self, store: &mut impl SyncStore) -> DiffEstimator {
        let tree = store.tree();
        let mut estimator_cells = *tree.estimator_cells();
        for change in self.pending_changes(&Prefix::ALL) {
            let (key, new) = key_and_entry(&change);
            tree.sketch_codec(&Prefix::ALL).update_estimator(
                &mut estimator_cells,
                tree.get(&key).as_ref(),
                new,
            );
        }
        diff_estimator(&estimator_cells)
    }

    // ---- questions ----

    fn request_root(
        &mut self,
        store: &mut impl SyncStore,
        diff_estimate: u32,
        out: &mut Vec<Bytes>,
    ) {
        // Where a sketch would be too short it need not travel.
        let shape = SketchShape::for_differences(diff_estimate).unwrap_or(SketchShape::SHORTEST);
        self.send_request(store, SubtreeTask::new(Prefix::ALL, 0, 0), Some(shape), out);
    }

    /// Asks about the next parts, as far as there may be open questions.
    fn request_subtrees(&mut self, store: &mut impl SyncStore, out: &mut Vec<Bytes>) {
        while self.outcome.is_none()
            && self.outstanding.len() < MAX_OUTSTANDING_REQUESTS
            && self.entries_in_flight < MAX_ENTRIES_IN_FLIGHT
        {
            let Some(task) = self.tasks.pop() else { break };
            self.request_subtree(store, task, out);
        }
    }

    fn request_subtree(
        &mut self,
        store: &mut impl SyncStore,
        task: SubtreeTask,
        out: &mut Vec<Bytes>,
    ) {
        let local_count = self.local_hash(store, &task.prefix).count();
        let larger_count = task.remote_count.max(local_count);
        if task.sketch_unreliable {
            return if larger_count > MAX_LIST_LEN {
                self.split(&task, 5, 1)
            } else {
                self.send_request(store, task, None, out)
            };
        }
        // All of a smaller part is one spot.
        let shape =
            SketchShape::for_differences(task.diff_estimate).filter(|_| task.prefix.bits() < 32);
        let cells = shape.map_or(MAX_CELLS, SketchShape::cells);
        // Before the holder has said anything, who knows which side has more?
        let remote_only = if self.remote_hash.is_some() {
            task.diff_estimate
        } else {
            task.diff_estimate
                .saturating_add(task.remote_count)
                .saturating_sub(local_count)
                / 2
        };
        // A list tells what both have, too.
        let list_is_cheaper = || {
            let common = task.remote_count.saturating_sub(remote_only) as usize;
            common * TreeEntry::LEN <= cells * 8 || task.prefix.bits() >= 32
        };
        if larger_count <= MAX_LIST_LEN && list_is_cheaper() {
            self.send_request(store, task, None, out);
        } else if shape.is_some() {
            self.send_request(store, task, shape, out);
        } else {
            // By chance one half has more.
            self.split(
                &task,
                1,
                task.diff_estimate / 2 + task.diff_estimate.isqrt() / 2 + 1,
            );
        }
    }

    /// Whether parts are being compared, besides the question whose answer is taken.
    pub(super) fn has_other_requests(&self) -> bool {
        self.outstanding.len() > 1 || !self.tasks.is_empty()
    }

    /// Asks about the parts so many bits below, the first one first, in each of which so many entries differ at most.
    fn split(&mut self, task: &SubtreeTask, bits: u32, diff_estimate: u32) {
        if u32::from(task.prefix.bits()) + bits > 255 {
            // Nobody has so many entries with one beginning.
            return self.finish(SyncOutcome::Aborted);
        }
        let children = descendants(&task.prefix, bits)
            .map(|prefix| SubtreeTask::new(prefix, (task.remote_count >> bits) + 1, diff_estimate));
        self.tasks
            .extend(children.collect::<Vec<_>>().into_iter().rev());
    }

    fn send_request(
        &mut self,
        store: &mut impl SyncStore,
        task: SubtreeTask,
        shape: Option<SketchShape>,
        out: &mut Vec<Bytes>,
    ) {
        if self.requests_sent == MAX_REQUESTS {
            return self.finish(SyncOutcome::Aborted);
        }
        self.requests_sent += 1;
        let (prefix, local_hash) = (task.prefix, self.local_hash(store, &task.prefix));
        let cells = shape.map_or_else(Vec::new, |shape| self.local_cells(store, &prefix, shape));
        let request = SyncRequest::Compare {
            prefix,
            count: local_hash.count(),
            cells,
        }
        .encode();
        let tag = RequestTag::of(&request);
        self.complete_request(&tag);
        self.outstanding.insert(
            tag,
            OutstandingRequest {
                task,
                shape,
                local_hash,
            },
        );
        self.entries_in_flight += task.expected();
        out.push(request);
    }
}

/// The key of a change, and its entry afterwards.
fn key_and_entry(change: &TreeChange) -> (TreeKey, Option<&TreeEntry>) {
    match change {
        TreeChange::Put(entry) => (entry.key, Some(entry)),
        TreeChange::Remove(key) => (*key, None),
    }
}

/// What makes this side's tree into what the holder says of a key.
pub(super) fn staged_change((key, remote): (&TreeKey, &Option<ReceivedEntry>)) -> TreeChange {
    remote
        .as_ref()
        .map_or(TreeChange::Remove(*key), |received| {
            TreeChange::Put(received.entry)
        })
}

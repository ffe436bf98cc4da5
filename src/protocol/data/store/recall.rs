//! The operations that read the [`history`](super::history) from storage (E-11).
//!
//! They run in order, one page at a time, so they need little memory, and a read or a purge never
//! overtakes the return of the entries that a new policy admits. A *ticket* is the number by which
//! the caller matches the resulting event to its request.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;

use bytes::Bytes;

use super::history::{self, RetiredEntry, ShelfId, excess_version, short_key_hash};
use super::index::key_path;
use super::past::{PastQuery, PastRead, PastScans};
use super::persist::{CHECKED_POLICY_KEY, PAGE_PREFIX, Row, blob_hash, row_key};
use super::{Admission, ChangeCause, EntryStore, StoreAction, StoreEvent};
use crate::identity::BotId;
use crate::protocol::data::{Namespace, RemovalCutoff, SignedEntry, TreeKey};
use crate::storage;
use crate::time::UnixMillis;
use crate::wire::Codec;

/// A hash of everything in a policy that decides which entries are admitted.
pub(super) type PolicyDigest = [u8; 32];

enum RecallTask {
    Read(KeyRead),
    ReadPast {
        ticket: u64,
        read: PastRead,
    },
    /// Returns to the tree what the store would accept from a peer (E-11.2).
    Reinstate {
        cause: ChangeCause,
        /// The newest admissible entry that has been found under each tree key.
        newest: BTreeMap<TreeKey, SignedEntry>,
        /// `true` if an entry has been found that can return only once its date has come.
        has_future_entry: bool,
    },
    Purge {
        ticket: u64,
        author: BotId,
    },
}

struct KeyRead {
    ticket: u64,
    namespace: Namespace,
    key: String,
    author: Option<BotId>,
    /// The entries that were in the tree when the read started.
    current: Vec<SignedEntry>,
    earlier: BTreeMap<BotId, Vec<RetiredEntry>>,
}

impl KeyRead {
    fn add(&mut self, retired: &RetiredEntry) {
        let signed = &retired.signed;
        if signed.key() != self.key || signed.namespace() != self.namespace {
            return;
        }
        let versions = self.earlier.entry(signed.author()).or_default();
        if versions.iter().all(|other| other.signed != *signed) {
            versions.push(retired.clone());
        }
        while let Some(position) = excess_version(versions.iter().enumerate()) {
            versions.swap_remove(position);
        }
    }
}

/// A task that has started. Its remaining `pages` are read from the end, so the last one is the one
/// that it is waiting for.
struct RunningTask {
    task: RecallTask,
    pages: Vec<(ShelfId, Row)>,
}

#[derive(Default)]
pub(super) struct Recall {
    running: Option<RunningTask>,
    queued: VecDeque<RecallTask>,
    /// The stored digest of the policy under which the pages hold nothing to reinstate. A start
    /// with the same policy need not read them. It is absent while a reinstatement is incomplete,
    /// so that a restart resumes that.
    pub(super) checked_policy: Option<PolicyDigest>,
    /// `true` if the history holds an entry that a later start may be able to reinstate.
    has_future_entry: bool,
    /// Each is kept until its last page has been read or it is abandoned.
    pub(super) past_scans: PastScans,
}

impl EntryStore {
    /// Reads the writes and deletions of `key` that this bot can recover, and emits them as
    /// [`StoreEvent::History`]. If `author` is `Some`, only that member's are read.
    pub(crate) fn read_history(
        &mut self,
        ticket: u64,
        namespace: Namespace,
        author: Option<BotId>,
        key: &str,
    ) {
        self.recall.queued.push_back(RecallTask::Read(KeyRead {
            ticket,
            namespace,
            key: key.into(),
            author,
            current: Vec::new(),
            earlier: BTreeMap::new(),
        }));
        self.run_recall();
    }

    /// Returns the earliest time that [`read_past`](Self::read_past) can show.
    pub(crate) fn history_start(&self, now: UnixMillis) -> UnixMillis {
        UnixMillis(now.0.saturating_sub(self.policy.retention_ms()))
    }

    /// Merges the entries that were in the tree at an earlier time, including those that are void
    /// now, and emits [`StoreEvent::Past`].
    pub(crate) fn read_past(&mut self, ticket: u64, query: PastQuery) {
        let read = PastRead::new(query);
        let task = RecallTask::ReadPast { ticket, read };
        self.recall.queued.push_back(task);
        self.run_recall();
    }

    /// Deletes the history of `author`, and emits [`StoreEvent::HistoryPurged`].
    pub(crate) fn purge_history(&mut self, ticket: u64, author: BotId) {
        self.recall
            .queued
            .push_back(RecallTask::Purge { ticket, author });
        self.run_recall();
    }

    /// Arranges for [`run_recall`](Self::run_recall) to reinstate entries. Call this before the
    /// removals that may uncover them, so that a crash cannot lose the task.
    pub(super) fn queue_reinstatement(&mut self, cause: ChangeCause) {
        // No task is needed while there is no policy, because nothing is admitted then. Clearing
        // the checked policy makes `set_policy` queue one later.
        let is_queued = matches!(
            self.recall.queued.back(),
            Some(RecallTask::Reinstate { .. })
        );
        if !is_queued && !self.policy.members.is_empty() {
            self.recall.queued.push_back(RecallTask::Reinstate {
                cause,
                newest: BTreeMap::new(),
                has_future_entry: false,
            });
        }
        self.set_checked_policy(None);
    }

    /// Makes the next start search the history, for a future entry that is about to move there.
    pub(super) fn reinstate_at_next_start(&mut self) {
        self.recall.has_future_entry = true;
        self.set_checked_policy(None);
    }

    pub(super) fn policy_digest(&self) -> PolicyDigest {
        let mut bytes = Vec::new();
        let limit = self.author_limit();
        (limit.max_entries, limit.max_bytes).encode(&mut bytes);
        Vec::from_iter(self.policy.members.iter().copied()).encode(&mut bytes);
        let readers: BTreeMap<BotId, UnixMillis> = self
            .policy
            .readers
            .iter()
            .map(|(reader, cutoff)| (*reader, cutoff.to_time()))
            .collect();
        readers.encode(&mut bytes);
        for (author, cutoff) in &self.policy.former_members {
            (*author, cutoff.map(RemovalCutoff::to_time)).encode(&mut bytes);
        }
        blake3::hash(&bytes).into()
    }

    /// Returns `true` while the history may hold entries that belong in the tree.
    pub(super) fn is_reinstating(&self) -> bool {
        let running = self.recall.running.iter().map(|running| &running.task);
        running
            .chain(&self.recall.queued)
            .any(|task| matches!(task, RecallTask::Reinstate { .. }))
    }

    /// Stores that the pages hold nothing to reinstate under the present policy. Does nothing while
    /// a reinstatement is pending, or if there are no pages for a start to skip.
    pub(super) fn persist_checked_policy(&mut self) {
        let is_pending = self.is_reinstating() || self.recall.has_future_entry;
        if self.recall.checked_policy.is_none() && !is_pending && self.history.has_pages() {
            self.set_checked_policy(Some(self.policy_digest()));
        }
    }

    fn set_checked_policy(&mut self, digest: Option<PolicyDigest>) {
        if core::mem::replace(&mut self.recall.checked_policy, digest) == digest {
            return;
        }
        match digest {
            Some(digest) => self.persist(CHECKED_POLICY_KEY.into(), &digest, None),
            None => self.unpersist(CHECKED_POLICY_KEY.into()),
        }
    }

    /// Runs the queued tasks until one has to wait for a page. None starts while excluded entries
    /// are on their way to the history.
    pub(super) fn run_recall(&mut self) {
        while self.recall.running.is_none()
            && !self.is_excluding()
            && let Some(task) = self.recall.queued.pop_front()
        {
            let running = self.start_task(task);
            self.continue_task(running);
        }
    }

    /// Handles the result of [`StoreAction::Load`]. Other keys are ignored.
    pub(crate) fn handle_loaded(&mut self, key: &Bytes, value: Option<&Bytes>) {
        let is_awaited = |running: &mut RunningTask| {
            let last = running.pages.last();
            last.is_some_and(|(_, row)| row_key(PAGE_PREFIX, *row) == key)
        };
        let Some(mut running) = self.recall.running.take_if(is_awaited) else {
            return;
        };

        if let Some((id, row)) = running.pages.pop() {
            self.scan_page(&mut running.task, id, row, value);
        }
        self.continue_task(running);
        self.run_recall();
    }

    /// Scans what is in memory, and lists the pages that `task` needs.
    fn start_task(&mut self, mut task: RecallTask) -> RunningTask {
        // A read starts with the entries in the tree, and narrows down the part of the history that
        // is searched. A reinstatement searches all of it, and a purge none.
        let mut only_author = None;
        let mut only_key = None;
        let mut only_at = None;
        match &mut task {
            RecallTask::Read(read) => {
                let path = key_path(read.namespace, &read.key, read.author.as_ref());
                let current = self.index.under(&path).map(|stored| stored.signed.clone());
                read.current = current.collect();
                only_author = read.author;
                only_key = Some(short_key_hash(read.namespace, &read.key));
            }
            RecallTask::ReadPast { read, .. } => {
                read.add_current(&self.index);
                self.resume_past_scan(read);
                only_at = Some(read.query.at);
            }
            RecallTask::Reinstate { .. } => {}
            RecallTask::Purge { .. } => {
                let pages = Vec::new();
                return RunningTask { task, pages };
            }
        }

        // The tails are in memory, and are scanned at once. A page has to be loaded, unless its
        // summary shows that it lacks the key, or that all its entries had left the tree by the
        // time that is being read. A scan of the past also skips the pages that it has kept.
        let mut pages = Vec::new();
        for (&id, shelf) in &self.history.shelves {
            if only_author.is_some_and(|author| author != id.author) {
                continue;
            }
            for entry in &shelf.tail {
                self.scan_entry(&mut task, &entry.retired);
            }
            for (&row, summary) in &shelf.pages {
                let may_have_key =
                    only_key.is_none_or(|key| summary.keys.binary_search(&key).is_ok());
                let may_cover_time = only_at.is_none_or(|at| at < summary.retired_at);
                let is_kept = only_at.is_some() && self.recall.past_scans.has_page(row);
                if may_have_key && may_cover_time && !is_kept {
                    pages.push((id, row));
                }
            }
        }
        RunningTask { task, pages }
    }

    /// Passes to `read` what the earlier requests of its scan have loaded.
    fn resume_past_scan(&mut self, read: &mut PastRead) {
        let mut scans = core::mem::take(&mut self.recall.past_scans);
        scans.resume(read, self.notes.running_time(), |id, row, retired| {
            self.history.has_page(id, row)
                && self.is_retained(id, retired)
                && self.has_blob_of(&retired.signed)
        });
        self.recall.past_scans = scans;
    }

    /// Passes the entries of a loaded page to `task`. `value` is its storage item, if that exists.
    fn scan_page(&mut self, task: &mut RecallTask, id: ShelfId, row: Row, value: Option<&Bytes>) {
        // The page may have been evicted since the task started.
        if !self.history.has_page(id, row) {
            return;
        }

        let key = row_key(PAGE_PREFIX, row);
        let body = value.and_then(|value| storage::decode_item(&self.local_id, &key, value).ok());
        let Some(page) = body.and_then(|body| history::decode_page(&body).ok()) else {
            self.forget(id, row);
            return self.notify(StoreEvent::HistoryDamaged);
        };

        if matches!(task, RecallTask::ReadPast { .. }) {
            self.recall.past_scans.keep_page(id, row, &page);
        }
        for retired in page.iter().filter(|retired| self.is_retained(id, retired)) {
            self.scan_entry(task, retired);
        }
    }

    /// Returns `false` if an entry of a page on the shelf `id` has expired. The page stays until
    /// its newest entry does.
    fn is_retained(&self, id: ShelfId, retired: &RetiredEntry) -> bool {
        let retention_ms = self.policy.retention_ms();
        let now = self.index.clock();
        !id.expires() || !history::is_past_retention(retired.retired_at, retention_ms, now)
    }

    /// Adds an entry of the history to what `task` has found, if it is relevant.
    fn scan_entry(&self, task: &mut RecallTask, retired: &RetiredEntry) {
        let signed = &retired.signed;
        if !self.has_blob_of(signed) {
            return;
        }

        match task {
            // Only a read of the past includes entries that are void under the present policy.
            RecallTask::ReadPast { read, .. } => read.add_retired(retired),
            _ if self.policy.authorise(signed).is_err() => {}
            RecallTask::Read(read) => read.add(retired),
            RecallTask::Reinstate {
                newest,
                has_future_entry,
                ..
            } => {
                let entry = self.tree_entry(signed);
                let admission = self.admit(self.index.clock(), signed, &entry);
                *has_future_entry |= admission == Ok(Admission::Future);
                if admission != Ok(Admission::Insert) {
                    return;
                }
                // Of several versions under one tree key, only the newest can return (T-1).
                let best = newest.entry(entry.key).or_insert_with(|| signed.clone());
                if (best.version(), best.hash(&self.community)) < (entry.version, entry.hash) {
                    *best = signed.clone();
                }
            }
            RecallTask::Purge { .. } => {}
        }
    }

    /// Returns `false` if `signed` refers to a blob that storage has lost or no longer keeps.
    fn has_blob_of(&self, signed: &SignedEntry) -> bool {
        blob_hash(signed).is_none_or(|hash| self.blob_refs.contains(&hash))
    }

    /// Requests the next page of a task, or completes it.
    fn continue_task(&mut self, running: RunningTask) {
        if let Some((_, row)) = running.pages.last() {
            let key = row_key(PAGE_PREFIX, *row);
            self.outbox.push_back(StoreAction::Load { key });
            self.recall.running = Some(running);
            return;
        }

        match running.task {
            RecallTask::Read(read) => {
                // List the most recent write first. A reinstated entry is both in the tree and in
                // the history, and must appear only once.
                let earlier = read.earlier.into_values().flatten();
                let mut entries = read.current;
                entries.extend(earlier.map(|retired| retired.signed));
                entries
                    .sort_unstable_by_key(|signed| Reverse((signed.lww_order(), signed.version())));
                entries.dedup();
                let ticket = read.ticket;
                self.notify(StoreEvent::History { ticket, entries });
            }
            RecallTask::ReadPast { ticket, read } => {
                if !read.has_more() {
                    self.recall.past_scans.end_current();
                }
                let keys = read.finish(&self.index.hasher);
                self.notify(StoreEvent::Past { ticket, keys });
            }
            RecallTask::Reinstate {
                cause,
                newest,
                has_future_entry,
            } => {
                self.recall.has_future_entry |= has_future_entry;
                self.reinstate(newest, cause);
            }
            RecallTask::Purge { ticket, author } => {
                let usage = self.forget_author(author);
                self.notify(StoreEvent::HistoryPurged {
                    ticket,
                    entries: usage.entries,
                    bytes: usage.bytes,
                });
            }
        }
    }

    /// Inserts those of `candidates` that are still admissible. They also stay in the history.
    fn reinstate(&mut self, candidates: BTreeMap<TreeKey, SignedEntry>, cause: ChangeCause) {
        let mut candidates: Vec<SignedEntry> = candidates.into_values().collect();
        // Markers and newer entries first, because they can rule out the others.
        candidates
            .sort_by_key(|signed| Reverse((signed.namespace() == Namespace::GC, signed.version())));

        // Check each candidate again. The store may have changed while the pages were read, and an
        // insertion can evict a page, and so release the blob of a later candidate.
        for signed in &candidates {
            let entry = self.tree_entry(signed);
            if self.admit(self.index.clock(), signed, &entry) == Ok(Admission::Insert)
                && self.has_blob_of(signed)
            {
                let _ = self.insert(signed, entry);
                self.log.truncate();
            }
        }

        self.persist_checked_policy();
        self.report_changes(cause);
    }
}

//! The set of signed entries that one bot holds: a state-based CRDT of last-writer-wins registers.
//!
//! [`EntryStore::merge`] is idempotent, and the set to which replicas converge does not depend on
//! arrival order. Of the authorised entries (E-3), the store keeps:
//!
//! 1. for each author and key, the newest entry (T-1),
//! 2. of those, the ones above their author's GC floor (E-9),
//! 3. of those, at most twice the quota for each author and namespace, choosing the smallest tree
//!    keys (E-4).
//!
//! Rules E-1 to E-10 of the [specification](crate::manual::data) define the behaviour.

mod blob_refs;
mod deferred;
mod events;
mod gc;
mod index;
mod persist;
mod read;
mod sorted_chunks;
mod sync_store;
#[cfg(test)]
mod tests;
mod undo_log;
mod write;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use events::{
    MergeOutcome, Provenance, ResolvedValue, StoreAction, StoreEvent, ValueSource, WriteError,
};

use self::blob_refs::BlobRefs;
use self::deferred::{DeferredEntries, DeferredEntry, deferred_id};
use self::index::EntryIndex;
use self::undo_log::UndoLog;
use super::clock::{VERSION_LIMIT, is_future};
use super::entry::{SignedEntry, TreeKeyHasher, Value};
use super::ids::{EntryVersion, TreeKey, ValueHash};
use super::namespace::{
    AuthorStatus, FLOOR_NAMESPACE, LocalPolicy, Members, NamespaceId, Namespaces,
};
use super::tree::{Insertion, Root, Tree, TreeEntry};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::macros::redacted_debug;
use crate::time::UnixMillis;

/// Time after a member's removal up to which its entries are still accepted, in milliseconds (E-3).
///
/// One day lets all bots learn of the removal. A shorter period would gain nothing, because the
/// former member can backdate its entries.
const FORMER_MEMBER_GRACE_MS: u64 = 24 * 60 * 60 * 1000;

/// One bot's copy of the community's signed entries.
///
/// Read values with [`get`](Self::get) and [`list`](Self::list), and find out who wrote them with
/// [`provenance`](Self::provenance). Writes go through the [`Node`](crate::Node), which also
/// replicates them.
pub struct EntryStore {
    local_id: BotId,
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    members: Members,
    index: EntryIndex,
    tree: Tree,
    log: UndoLog,
    /// Newest entry version written by this bot (index 0) and by any other author (index 1).
    newest: [EntryVersion; 2],
    /// The timestamp that this bot gave its latest key-value write. If the wall clock was set back,
    /// an earlier write may have a greater one.
    last_issued: EntryVersion,
    deferred: DeferredEntries,
    overrides: BTreeMap<persist::OverrideKey, Option<Value>>,
    /// For each namespace, the start of the current one-hour rate limit window and the number of
    /// local writes in it.
    write_windows: BTreeMap<NamespaceId, (UnixMillis, u32)>,
    /// Time of the last garbage collection.
    last_gc: UnixMillis,
    /// Time up to which the application has been notified of expired key-value entries, by
    /// [`StoreEvent::Expired`].
    expired_until: UnixMillis,
    pub(super) blob_refs: BlobRefs,
    outbox: VecDeque<StoreAction>,
}

impl EntryStore {
    /// Creates an empty store. It accepts no entries until [`set_members`](Self::set_members) is
    /// called.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        namespaces: Namespaces,
    ) -> Self {
        Self {
            local_id: identity.id(),
            community,
            signer: identity.signer(&*crypto),
            crypto,
            members: Members::default(),
            index: EntryIndex::new(TreeKeyHasher::new(&community), namespaces),
            tree: Tree::new(sketch_seed(&community)),
            log: UndoLog::default(),
            newest: [EntryVersion::default(); 2],
            last_issued: EntryVersion::default(),
            deferred: DeferredEntries::default(),
            overrides: BTreeMap::new(),
            write_windows: BTreeMap::new(),
            last_gc: UnixMillis(0),
            expired_until: UnixMillis(0),
            blob_refs: BlobRefs::default(),
            outbox: VecDeque::new(),
        }
    }

    /// Replaces the set of authorised authors, and purges the entries that are no longer authorised
    /// (E-3).
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn set_members(&mut self, members: Members) {
        self.members = members;
        let mut purged: BTreeMap<BotId, u32> = BTreeMap::new();
        let mut tree_keys = Vec::new();
        for stored in self.index.iter() {
            if !self.is_authorised(&stored.author(), stored.version()) {
                *purged.entry(stored.author()).or_default() += 1;
                tree_keys.push(self.index.hasher.tree_key_of(stored));
            }
        }
        for tree_key in tree_keys {
            // Keep the storage item: the member list may be temporarily wrong, and a removed member
            // may rejoin.
            if self.tree.remove(&tree_key).is_some() {
                self.index.remove(&tree_key);
            }
        }
        for (author, entries) in purged {
            self.notify(StoreEvent::Purged { author, entries });
        }
    }

    /// Sets whether this bot applies, only reports, or ignores changes in a namespace. Does nothing
    /// if the namespace is not declared.
    pub(crate) fn set_local_policy(&mut self, namespace: &str, policy: LocalPolicy) {
        self.index.namespaces.set_local_policy(namespace, policy);
    }

    /// Returns `false` if [`merge`](Self::merge) would retain nothing of `signed`, so that its blob
    /// need not be fetched. Does not verify the signature.
    pub(super) fn would_keep(&mut self, now: UnixMillis, signed: &SignedEntry) -> bool {
        let Some(ns) = self.validate(signed) else {
            return false;
        };
        let entry = self.tree_entry(signed);
        let old = self.tree.get(&entry.key);
        if old.is_some_and(|old| (old.version, old.hash) >= (entry.version, entry.hash))
            || self.is_below_floor(ns, &signed.author(), entry.version)
        {
            return false;
        }
        if is_future(now, entry.version) {
            let id = deferred_id(signed, entry.hash);
            return !self.deferred.contains(&id) && self.deferred.has_room(&id);
        }
        old.is_some() || self.fits_quota(ns, &entry.key, &signed.author())
    }

    /// Forgets the entries and overrides that refer to a blob for which `is_lost` returns `true`,
    /// so that no read returns a value that storage has lost.
    ///
    /// Returns the entries that were removed from the Merkle tree.
    pub(super) fn discard_blobs(
        &mut self,
        is_lost: impl Fn(&ValueHash) -> bool,
    ) -> Vec<SignedEntry> {
        let has_lost_blob =
            |signed: &SignedEntry| signed.blob().is_some_and(|blob| is_lost(&blob.hash));
        let deferred = self
            .deferred
            .iter()
            .filter(|(_, deferred)| has_lost_blob(&deferred.signed));
        for id in deferred.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.remove_deferred(&id);
        }
        let overrides = self.overrides.iter().filter(|(_, value)| {
            value
                .as_ref()
                .and_then(Value::blob)
                .is_some_and(|blob| is_lost(&blob.hash))
        });
        for key in overrides.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.overrides.remove(&key);
            self.persist_override(&key, None);
        }
        let entries: Vec<SignedEntry> = self
            .index
            .iter()
            .filter(|signed| has_lost_blob(signed))
            .cloned()
            .collect();
        for signed in &entries {
            self.remove(&self.index.hasher.tree_key_of(signed), None);
        }
        entries
    }

    /// Validates an entry received from a peer, and inserts it if it is new.
    ///
    /// The signature is verified last, so duplicates and inadmissible entries are cheap.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn merge(&mut self, now: UnixMillis, signed: &SignedEntry) -> MergeOutcome {
        let Some(ns) = self.validate(signed) else {
            return MergeOutcome::Rejected;
        };
        let entry = self.tree_entry(signed);
        let old = self.tree.get(&entry.key);
        if old == Some(entry) {
            return MergeOutcome::Duplicate;
        }
        // T-1 and E-9.1.
        let is_older = old.is_some_and(|old| (old.version, old.hash) > (entry.version, entry.hash));
        if is_older || self.is_below_floor(ns, &signed.author(), entry.version) {
            return MergeOutcome::Superseded;
        }
        if signed.author() == self.local_id && self.is_superseded(signed) {
            // E-7.2: other bots may accept this old future entry, so supersede it once it is due.
            if !is_future(now, entry.version) && self.verify(signed) {
                self.supersede(now, signed);
            }
            return MergeOutcome::Superseded;
        }
        if is_future(now, entry.version) {
            // E-6.
            return self.defer(signed, &entry);
        }
        if old.is_none() && !self.fits_quota(ns, &entry.key, &signed.author()) {
            // E-4.2.
            return MergeOutcome::Rejected;
        }
        if !self.verify(signed) {
            return MergeOutcome::InvalidSignature;
        }
        self.insert(ns, signed, entry);
        if self.index.namespaces.config(ns).local_policy != LocalPolicy::Ignore {
            self.notify(StoreEvent::Changed(signed.clone()));
        }
        if old.is_some() {
            MergeOutcome::Replaced
        } else {
            MergeOutcome::New
        }
    }

    /// Runs the store's timers: rewrites entries that this bot dated in the future, merges
    /// held-back entries that have become due, and reports expired ones.
    pub(crate) fn handle_timeout(&mut self, now: UnixMillis) {
        self.repair_future_writes(now);
        let mut due: Vec<_> = self
            .deferred
            .iter()
            .map(|(id, _)| *id)
            .filter(|(_, version, _)| !is_future(now, *version))
            .collect();
        due.sort_unstable_by_key(|(_, version, hash)| (*version, *hash));
        for id in due {
            if let Some(deferred) = self.remove_deferred(&id) {
                self.release(now, &deferred);
            }
        }
        self.expire(now);
    }

    /// Returns when [`handle_timeout`](Self::handle_timeout) should next be called, or `None` if no
    /// timer is pending.
    #[must_use]
    pub(crate) fn wake_at(&self) -> Option<UnixMillis> {
        let due = self
            .deferred
            .iter()
            .map(|((_, version, _), _)| UnixMillis(version.time().0 - super::clock::MAX_AHEAD_MS));
        due.chain(self.index.next_expiry(self.expired_until)).min()
    }

    /// Returns the next action, or `None` if there is none.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn poll(&mut self) -> Option<StoreAction> {
        self.outbox.pop_front()
    }

    /// Returns the number of entries, including tombstones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tree.len()
    }

    /// Returns `true` if the store has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tree.is_empty()
    }

    /// Returns the Merkle root. Two stores have the same root exactly if they hold the same
    /// entries.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn root(&mut self) -> Root {
        self.tree.root()
    }

    /// Returns the Merkle root that the store would have without the writes newer than the
    /// timestamp `cutoff`.
    ///
    /// Returns `None` if the undo log, which holds 4,096 changes, does not reach back that far.
    pub(crate) fn root_at(&mut self, cutoff: EntryVersion) -> Option<Root> {
        let undo = self.log.undo(cutoff)?;
        Some(if undo.is_empty() {
            self.tree.root()
        } else {
            self.tree.root_after(&undo)
        })
    }

    /// Returns the newest entry version (a hybrid logical clock timestamp) that the store has
    /// accepted.
    #[must_use]
    pub(crate) fn newest(&self) -> EntryVersion {
        self.newest[0].max(self.newest[1])
    }

    /// Computes the key, version and hash that represent a signed entry in the Merkle tree.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn tree_entry(&self, signed: &SignedEntry) -> TreeEntry {
        TreeEntry {
            key: self.index.hasher.tree_key_of(signed),
            version: signed.version(),
            hash: signed.hash(&self.community),
        }
    }

    /// Returns a copy of the entry under `tree_key`, or `None` if there is none.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn signed_entry(&self, tree_key: &TreeKey) -> Option<SignedEntry> {
        self.index.find(tree_key).map(SignedEntry::deep_clone)
    }

    // ---- Validation ----

    /// Checks whether a received key-value entry is acceptable, as far as the entry itself and the
    /// member list can tell. If so, returns the entry's namespace.
    fn validate(&self, signed: &SignedEntry) -> Option<NamespaceId> {
        let ns = self.index.namespaces.find(signed.namespace())?;
        let names_declared_namespace = || {
            self.index.namespaces.find(signed.key()).is_some() && signed.key() != FLOOR_NAMESPACE
        };
        let is_floor = || gc::validate_floor(signed).is_some() && names_declared_namespace();
        let is_valid = signed.version() < VERSION_LIMIT
            && self.is_authorised(&signed.author(), signed.version())
            && (signed.namespace() != FLOOR_NAMESPACE || is_floor());
        is_valid.then_some(ns)
    }

    /// Returns `true` if `author` was allowed to write at the timestamp `version`, as a current
    /// member or as a former one that had not long been removed (E-3.1).
    fn is_authorised(&self, author: &BotId, version: EntryVersion) -> bool {
        match self.members.status(author) {
            AuthorStatus::Member => true,
            AuthorStatus::Former { until } => {
                version.time().0 <= until.0.saturating_add(FORMER_MEMBER_GRACE_MS)
            }
            AuthorStatus::Unknown => false,
        }
    }

    fn verify(&self, signed: &SignedEntry) -> bool {
        signed.verify(&self.community, &*self.crypto)
    }

    /// Returns `true` if `author`'s quota allows it to add an entry under the new Merkle tree key
    /// `tree_key` (E-4.2).
    ///
    /// If the author is at its limit, the entry is admitted only if it can displace one with a
    /// greater tree key, so that all replicas keep the same entries.
    fn fits_quota(&mut self, ns: NamespaceId, tree_key: &TreeKey, author: &BotId) -> bool {
        self.index.usage(ns, author).entries < self.index.namespaces.max_entries(ns)
            || self
                .index
                .last_tree_key(ns, author)
                .is_some_and(|last| *tree_key < last)
    }

    // ---- Mutation ----

    /// Inserts a verified key-value entry. Then evicts entries if its author is over quota or, if
    /// the new entry is a garbage collection marker, removes the entries that it voids.
    fn insert(&mut self, ns: NamespaceId, signed: &SignedEntry, entry: TreeEntry) {
        let old = match self.tree.insert(entry) {
            Insertion::New => None,
            Insertion::Replaced(old) => Some(old),
            // E-7.1: the existing entry is an own future entry. Other bots never inserted it, so
            // log no predecessor.
            Insertion::Unchanged => {
                self.tree.remove(&entry.key);
                self.tree.insert(entry);
                None
            }
        };
        self.log.append(entry.version, entry.key, old);
        self.index.insert(&entry.key, ns, signed);
        self.persist_entry(&entry.key, signed);
        let newest = &mut self.newest[usize::from(signed.author() != self.local_id)];
        *newest = (*newest).max(entry.version);
        self.enforce_entry_limit(ns, &signed.author(), Some(entry.version));
        if signed.namespace() == FLOOR_NAMESPACE
            && let Some(ns) = self.index.namespaces.find(signed.key())
        {
            self.remove_below_floor(ns, &signed.author(), Some(entry.version));
        }
    }

    /// Evicts `author`'s entries in a namespace, greatest Merkle tree key first, until the author
    /// has at most twice as many as the quota allows (E-4.2).
    fn enforce_entry_limit(
        &mut self,
        ns: NamespaceId,
        author: &BotId,
        cause: Option<EntryVersion>,
    ) {
        while self.index.usage(ns, author).entries > self.index.namespaces.max_entries(ns)
            && let Some(last) = self.index.last_tree_key(ns, author)
        {
            self.remove(&last, cause);
        }
    }

    /// Removes a key-value entry from the store. `cause` is the version of the write that caused
    /// the removal, if any, under which the undo log files the change.
    fn remove(&mut self, tree_key: &TreeKey, cause: Option<EntryVersion>) {
        if let Some(old) = self.tree.remove(tree_key) {
            if let Some(version) = cause {
                self.log.append(version, old.key, Some(old));
            }
            self.index.remove(tree_key);
            self.unpersist_entry(tree_key);
        }
    }

    fn notify(&mut self, event: StoreEvent) {
        self.outbox.push_back(StoreAction::Notify(event));
    }

    // ---- Deferred entries and expiry ----

    /// Verifies a future-dated entry and holds it back until it is due, unless too many entries of
    /// the same author are already held back (E-6).
    fn defer(&mut self, signed: &SignedEntry, entry: &TreeEntry) -> MergeOutcome {
        if signed.namespace() == FLOOR_NAMESPACE {
            // E-9.2: a future floor is dropped instead of deferred.
            return MergeOutcome::Rejected;
        }
        let id = deferred_id(signed, entry.hash);
        if self.deferred.contains(&id) || !self.deferred.has_room(&id) {
            return MergeOutcome::Deferred;
        }
        if !self.verify(signed) {
            return MergeOutcome::InvalidSignature;
        }
        self.insert_deferred(
            id,
            DeferredEntry {
                signed: signed.clone(),
                is_superseded: false,
            },
        );
        self.notify(StoreEvent::Deferred(signed.clone()));
        MergeOutcome::Deferred
    }

    /// Merges a future-dated entry that has become due. If this bot has since overwritten it,
    /// rewrites the key with a higher version instead.
    fn release(&mut self, now: UnixMillis, deferred: &DeferredEntry) {
        if deferred.is_superseded {
            self.supersede(now, &deferred.signed);
            return;
        }
        if matches!(
            self.merge(now, &deferred.signed),
            MergeOutcome::New | MergeOutcome::Replaced
        ) {
            self.notify(StoreEvent::Released(deferred.signed.clone()));
        }
    }

    /// Emits [`StoreEvent::Expired`] for the entries that have expired since the last call.
    fn expire(&mut self, now: UnixMillis) {
        // Entries that expired before startup were never effective in this run, so they emit no
        // event.
        let since = if self.expired_until == UnixMillis(0) {
            now
        } else {
            self.expired_until
        };
        let expired: Vec<SignedEntry> = self
            .index
            .expired_between(since, now)
            .map(SignedEntry::deep_clone)
            .collect();
        self.expired_until = now.max(since);
        for signed in expired {
            self.notify(StoreEvent::Expired(signed));
        }
    }
}

/// Derives the hash seed for set reconciliation sketches (IBLTs), which all members of a community
/// must share.
fn sketch_seed(community: &CommunityId) -> [u8; 32] {
    blake3::derive_key("interbot data sketch 1", community.as_bytes())
}

redacted_debug!(EntryStore: local_id, len());

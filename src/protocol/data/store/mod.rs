//! What one bot holds of the community's data: a set of signed entries that comes out the same in whatever order they arrive.
//!
//! Which entries are in the tree follows from those that were seen and the members alone: of each author and key the newest; of each
//! author and namespace what is above its floor, and of that at most twice its budget, those with the smallest places. Only its author's
//! word ends an entry.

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

pub use deferred::MAX_DEFERRED_PER_AUTHOR;
pub use events::{
    MergeOutcome, Provenance, ResolvedValue, StoreAction, StoreEvent, ValueSource, WriteError,
};

use self::deferred::{DeferredEntries, DeferredEntry, deferred_id};
use self::index::EntryIndex;
use self::undo_log::UndoLog;
use super::clock::{VERSION_LIMIT, is_future};
use super::entry::{SignedEntry, TreeKeyHasher, Value};
use super::ids::{EntryVersion, TreeKey};
use super::namespace::{
    AuthorStatus, FLOOR_NAMESPACE, LocalPolicy, Members, NamespaceId, Namespaces,
};
use super::tree::{Insertion, Root, Tree, TreeEntry};
use crate::crypto::{CryptoProvider, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::macros::brief_debug;
use crate::time::UnixMillis;

/// How long after its time a former member's entries count: as long as it takes until everybody knows that it left. It could give
/// them an earlier time anyway.
pub const FORMER_MEMBER_GRACE_MS: u64 = 24 * 60 * 60 * 1000;

/// One bot's copy of what its community shares.
///
/// Everything that a call brings about comes out of [`Store::poll`], in order.
pub struct EntryStore {
    local_id: BotId,
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    members: Members,
    index: EntryIndex,
    tree: Tree,
    log: UndoLog,
    /// The newest versions: this bot's own, and the others'.
    newest: [EntryVersion; 2],
    /// The last version that this bot gave: the newest may be one of a clock that was wrong.
    last_issued: EntryVersion,
    deferred: DeferredEntries,
    overrides: BTreeMap<persist::OverrideKey, Option<Value>>,
    /// Own writes: since when they are counted, and how many.
    write_windows: BTreeMap<NamespaceId, (UnixMillis, u32)>,
    /// When this bot last forgot what is over.
    last_gc: UnixMillis,
    /// What ended up to this time was told.
    expired_until: UnixMillis,
    outbox: VecDeque<StoreAction>,
}

impl EntryStore {
    /// An empty store.
    #[must_use]
    pub fn new(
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
            outbox: VecDeque::new(),
        }
    }

    /// Says who may write from now on. What no longer counts leaves the store.
    pub fn set_members(&mut self, members: Members) {
        self.members = members;
        let mut purged: BTreeMap<BotId, u32> = BTreeMap::new();
        let tree_keys: Vec<TreeKey> = (self.index.iter())
            .filter(|stored| !self.is_authorized(&stored.author(), stored.version()))
            .map(|stored| {
                *purged.entry(stored.author()).or_default() += 1;
                self.index.hasher.tree_key_of(stored)
            })
            .collect();
        for tree_key in tree_keys {
            // The record stays: a list may be wrong for a day, and a member that was put out may come back.
            if self.tree.remove(&tree_key).is_some() {
                self.index.remove(&tree_key);
            }
        }
        for (author, entries) in purged {
            self.notify(StoreEvent::Purged { author, entries });
        }
    }

    /// Says what this bot makes of a namespace.
    pub fn set_local_policy(&mut self, namespace: &str, policy: LocalPolicy) {
        self.index.namespaces.set_local_policy(namespace, policy);
    }

    /// Takes an entry that somebody sent.
    pub fn merge(&mut self, now: UnixMillis, signed: &SignedEntry) -> MergeOutcome {
        let Some(ns) = self.validate(signed) else {
            return MergeOutcome::Rejected;
        };
        let entry = self.tree_entry(signed);
        let old = self.tree.get(&entry.key);
        if old == Some(entry) {
            return MergeOutcome::Duplicate;
        }
        let is_older = old.is_some_and(|old| (old.version, old.hash) > (entry.version, entry.hash));
        if is_older || self.is_below_floor(ns, &signed.author(), entry.version) {
            return MergeOutcome::Superseded;
        }
        if signed.author() == self.local_id && self.is_superseded(signed) {
            // The others may take it, or have taken it: this bot says again what holds, once that is newer.
            if !is_future(now, entry.version) && self.verify(signed) {
                self.supersede(now, signed);
            }
            return MergeOutcome::Superseded;
        }
        if is_future(now, entry.version) {
            return self.defer(signed, &entry);
        }
        if old.is_none() && !self.fits_quota(ns, &entry.key, &signed.author()) {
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

    /// Does what is due: entries that waited for their time are taken, others expire.
    pub fn handle_timeout(&mut self, now: UnixMillis) {
        self.repair_future_writes(now);
        let due: Vec<_> = (self.deferred.iter())
            .filter(|((_, version, _), _)| !is_future(now, *version))
            .collect();
        let mut due: Vec<_> = due.into_iter().map(|(id, _)| *id).collect();
        due.sort_unstable_by_key(|(_, version, hash)| (*version, *hash));
        for id in due {
            if let Some(deferred) = self.remove_deferred(&id) {
                self.release(now, &deferred);
            }
        }
        self.expire(now);
    }

    /// When [`Store::handle_tick`] has something to do next.
    #[must_use]
    pub fn wake_at(&self) -> Option<UnixMillis> {
        let due = self
            .deferred
            .iter()
            .map(|((_, version, _), _)| UnixMillis(version.time().0 - super::clock::MAX_AHEAD_MS));
        due.chain(self.index.next_expiry(self.expired_until)).min()
    }

    /// The next thing to do, in order.
    pub fn poll(&mut self) -> Option<StoreAction> {
        self.outbox.pop_front()
    }

    /// How many entries there are, deleted ones among them.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tree.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tree.is_empty()
    }

    /// The hash of all entries: two bots that hold the same have the same.
    pub fn root(&mut self) -> Root {
        self.tree.root()
    }

    /// What the root was with nothing newer than `cut`; nothing when that is too many changes ago.
    pub fn root_at(&mut self, cutoff: EntryVersion) -> Option<Root> {
        let undo = self.log.undo(cutoff)?;
        Some(if undo.is_empty() {
            self.tree.root()
        } else {
            self.tree.root_after(&undo)
        })
    }

    /// The newest version that was taken.
    #[must_use]
    pub fn newest(&self) -> EntryVersion {
        self.newest[0].max(self.newest[1])
    }

    /// What the tree has for a header.
    #[must_use]
    pub fn tree_entry(&self, signed: &SignedEntry) -> TreeEntry {
        TreeEntry {
            key: self.index.hasher.tree_key_of(signed),
            version: signed.version(),
            hash: signed.hash(&self.community),
        }
    }

    /// The header that lies on a place.
    #[must_use]
    pub fn signed_entry(&self, tree_key: &TreeKey) -> Option<SignedEntry> {
        self.index.find(tree_key).map(SignedEntry::deep_clone)
    }

    // ---- what may be here ----

    /// The cheapest tests, which need nothing but the header and who is a member.
    fn validate(&self, signed: &SignedEntry) -> Option<NamespaceId> {
        let ns = self.index.namespaces.find(signed.namespace())?;
        let names_declared_namespace = || {
            self.index.namespaces.find(signed.key()).is_some() && signed.key() != FLOOR_NAMESPACE
        };
        let is_floor = || gc::validate_floor(signed).is_some() && names_declared_namespace();
        let is_valid = signed.version() < VERSION_LIMIT
            && self.is_authorized(&signed.author(), signed.version())
            && (signed.namespace() != FLOOR_NAMESPACE || is_floor());
        is_valid.then_some(ns)
    }

    fn is_authorized(&self, author: &BotId, version: EntryVersion) -> bool {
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

    /// Whether a new place of this author may be taken: the smallest ones may, so that all bots agree.
    fn fits_quota(&mut self, ns: NamespaceId, tree_key: &TreeKey, author: &BotId) -> bool {
        self.index.usage(ns, author).entries < self.index.namespaces.max_entries(ns)
            || self
                .index
                .last_tree_key(ns, author)
                .is_some_and(|last| *tree_key < last)
    }

    // ---- changes ----

    /// Takes an entry whose signature was checked, and lets go what its arrival makes superfluous.
    fn insert(&mut self, ns: NamespaceId, signed: &SignedEntry, entry: TreeEntry) {
        let old = match self.tree.insert(entry) {
            Insertion::New => None,
            Insertion::Replaced(old) => Some(old),
            // What is there is ahead of time: for the others it never was.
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

    /// Takes away what an author has in a namespace beyond twice its budget.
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

    /// Takes an entry away because of a newer one, or for a reason that has no version.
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

    // ---- what waits ----

    fn defer(&mut self, signed: &SignedEntry, entry: &TreeEntry) -> MergeOutcome {
        if signed.namespace() == FLOOR_NAMESPACE {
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

    /// An entry's time has come.
    fn release(&mut self, now: UnixMillis, deferred: &DeferredEntry) {
        if deferred.is_superseded {
            return self.supersede(now, &deferred.signed);
        }
        if matches!(
            self.merge(now, &deferred.signed),
            MergeOutcome::New | MergeOutcome::Replaced
        ) {
            self.notify(StoreEvent::Released(deferred.signed.clone()));
        }
    }

    fn expire(&mut self, now: UnixMillis) {
        // What ended before the start was never in effect in this run.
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
        expired
            .into_iter()
            .for_each(|signed| self.notify(StoreEvent::Expired(signed)));
    }
}

/// Members of one community compare their sketches, so they make them with one key.
fn sketch_seed(community: &CommunityId) -> [u8; 32] {
    blake3::derive_key("interbot data sketch 1", community.as_bytes())
}

brief_debug!(EntryStore: local_id, len());

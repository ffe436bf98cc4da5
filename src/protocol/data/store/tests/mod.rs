//! Tests of the entry store, and their shared fixtures.

mod clocks;
mod counters;
mod encoding;
mod events;
mod exclusion;
mod gc;
mod greatest_version;
mod history;
mod indices;
mod merging;
mod model;
mod past;
mod quotas;
mod reading;
mod restore;
mod scenarios;
mod vectors;

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use self::gc::add_tombstones;
use self::history::{Disk, history_usage, kilobyte, write_keys};
use super::gc::MARKER_KEY;
use super::*;
use crate::crypto::{CountingCrypto, InsecureCrypto, InsecureSigner, RustCrypto};
use crate::protocol::data::entry::{CounterShard, UnsignedEntry};
use crate::protocol::data::{RemovalCutoff, Value};

pub(super) const DAY: u64 = 24 * 60 * 60 * 1000;
pub(super) const MINUTE: u64 = 60 * 1000;

const HOUR: u64 = 60 * MINUTE;

/// The time at which tests start: noon on an arbitrary day.
pub(super) const T0: UnixMillis = UnixMillis(20_000 * DAY + DAY / 2);

pub(super) fn after(ms: u64) -> UnixMillis {
    UnixMillis(T0.0 + ms)
}

fn date(ms: u64) -> EntryVersion {
    EntryVersion::at(after(ms))
}

pub(super) fn community() -> CommunityId {
    CommunityId::from_name("test")
}

pub(super) fn identity(seed: u8) -> &'static Identity {
    Identity::numbered(seed)
}

pub(super) fn id(seed: u8) -> BotId {
    identity(seed).id()
}

pub(super) const NOTES: Namespace = Namespace::per_author("notes");
pub(super) const TOPICS: Namespace = Namespace::map("topics");
pub(super) const BANS: Namespace = Namespace::per_author("bans");
pub(super) const KARMA: Namespace = Namespace::counter("karma");

/// A quota of four keys, so that tests reach the limits quickly.
pub(super) const SMALL_QUOTA: Quota = Quota::new(4, 1 << 20);

/// Returns the policy of a community of the test bots `members`, with the default quota.
pub(super) fn policy(members: &[u8]) -> DataPolicy {
    DataPolicy::fixed(members.iter().map(|seed| id(*seed)), Quota::default())
}

fn everyone() -> DataPolicy {
    policy(&[1, 2, 3, 4])
}

/// Returns the policy of the test bots 1 to 4 after bot 4 was removed with `cutoff`.
pub(super) fn policy_without_4(cutoff: Option<UnixMillis>) -> DataPolicy {
    DataPolicy {
        former_members: [(id(4), cutoff.map(RemovalCutoff::from_time))].into(),
        ..policy(&[1, 2, 3])
    }
}

pub(super) fn set_quota(store: &mut EntryStore, quota: Quota) {
    store.set_policy(
        store.index.clock(),
        DataPolicy {
            quota,
            ..store.policy.clone()
        },
    );
}

pub(super) fn store_with(seed: u8, crypto: Arc<dyn CryptoProvider>, members: &[u8]) -> EntryStore {
    let mut store = EntryStore::new(crypto, identity(seed), community());
    store.set_policy(T0, policy(members));
    store
}

/// Lets the store run for `days` until the wall clock shows `now`, and completes the garbage
/// collection that is then due.
pub(super) fn run_for_days(store: &mut EntryStore, days: u64, now: UnixMillis) {
    store.add_running_time(Duration::from_millis(days * DAY));
    store.handle_timeout(now);
    while let Some(delay) = store.next_collection_step() {
        store.add_running_time(delay);
        store.handle_timeout(now);
    }
}

/// Returns the store of bot `seed`, which has been synchronised and so collects garbage.
pub(super) fn synchronised_store(seed: u8) -> EntryStore {
    let mut store = store(seed);
    store.set_synchronised();
    store
}

/// Merges entries that the store must accept.
#[track_caller]
pub(super) fn merge_at(store: &mut EntryStore, now: UnixMillis, entries: &[SignedEntry]) {
    for signed in entries {
        let outcome = store.merge(now, signed);
        assert!(
            matches!(outcome, MergeOutcome::New | MergeOutcome::Replaced),
            "{signed:?}: {outcome:?}"
        );
    }
}

/// Merges an entry of `author` at the time of its writing.
#[track_caller]
fn receive(
    store: &mut EntryStore,
    author: u8,
    ms: u64,
    namespace: Namespace,
    key: &str,
    value: Option<Value>,
) {
    merge_at(
        store,
        after(ms),
        &[signed_at(author, after(ms), namespace, key, &value)],
    );
}

/// Makes a local write that must succeed.
#[track_caller]
pub(super) fn put(
    store: &mut EntryStore,
    now: UnixMillis,
    namespace: Namespace,
    key: &str,
    text: &str,
) -> SignedEntry {
    store
        .write(now, namespace, key, inline(text), None)
        .expect("write is within the quota")
}

pub(super) fn store(seed: u8) -> EntryStore {
    store_with(seed, Arc::new(InsecureCrypto), &[1, 2, 3, 4])
}

pub(super) fn inline(text: &str) -> Value {
    Value::Inline(Bytes::copy_from_slice(text.as_bytes()))
}

/// Signs an entry as the test bot number `seed` at time `at`, bypassing the checks of a store.
pub(super) fn signed_at(
    seed: u8,
    at: UnixMillis,
    namespace: Namespace,
    key: &str,
    value: &Option<Value>,
) -> SignedEntry {
    signed_with_expiry(seed, EntryVersion::at(at), None, namespace, key, value)
}

pub(super) fn signed_with_expiry(
    seed: u8,
    version: EntryVersion,
    expiry: Option<UnixMillis>,
    namespace: Namespace,
    key: &str,
    value: &Option<Value>,
) -> SignedEntry {
    renewed(seed, [version; 2], expiry, (namespace, key), value)
}

/// Signs a test entry whose original write time `since` may be earlier than its
/// `version`, as when an author re-signs an old value.
pub(super) fn renewed(
    seed: u8,
    [version, since]: [EntryVersion; 2],
    expiry: Option<UnixMillis>,
    (namespace, key): (Namespace, &str),
    value: &Option<Value>,
) -> SignedEntry {
    let signer = InsecureSigner(*id(seed).as_bytes());
    let unsigned = UnsignedEntry {
        author: id(seed),
        version,
        since,
        expiry,
        namespace,
        key,
        value: value.as_ref(),
    };
    unsigned.sign(&community(), &signer)
}

/// Returns a copy of the entry with one bit of its signature flipped.
pub(super) fn forged(signed: &SignedEntry) -> SignedEntry {
    let mut bytes = signed.bytes().to_vec();
    *bytes.last_mut().expect("entry is not empty") ^= 1;
    SignedEntry::decode(bytes.into()).expect("entry is well-formed")
}

/// Signs a garbage collection marker with which the test bot `seed` voids its entries up to
/// `floor`.
pub(super) fn floor_at(seed: u8, at: UnixMillis, floor: EntryVersion) -> SignedEntry {
    signed_at(seed, at, Namespace::GC, MARKER_KEY, &marker_value(floor))
}

pub(super) fn marker_value(floor: EntryVersion) -> Option<Value> {
    Some(Marker { floor }.to_value())
}

pub(super) fn shard(id: u64, total: i64) -> Option<Value> {
    Some(CounterShard { id, total }.to_value())
}

pub(super) fn some_inline(text: &str) -> Option<Value> {
    Some(inline(text))
}

/// Removes and returns all pending output actions of the store under test.
pub(super) fn drain(store: &mut EntryStore) -> Vec<StoreAction> {
    core::iter::from_fn(|| store.poll()).collect()
}

/// Drains the store, and returns the number of its writes and deletions under `prefix`.
fn writes_to(store: &mut EntryStore, prefix: &str) -> usize {
    let is_write = |action: &StoreAction| match action {
        StoreAction::Persist { key, .. } => key.starts_with(prefix.as_bytes()),
        _ => false,
    };
    drain(store).into_iter().filter(is_write).count()
}

/// Drains the store, and returns what it has written.
fn disk_of(store: &mut EntryStore) -> Disk {
    let mut disk = Disk::default();
    disk.run(store);
    disk
}

/// Drains the store under test, and returns its events other than ordinary change
/// notifications (`Changed`).
pub(super) fn events(store: &mut EntryStore) -> Vec<StoreEvent> {
    let events = drain(store).into_iter().filter_map(|action| match action {
        StoreAction::Notify(StoreEvent::Changed(_)) => None,
        StoreAction::Notify(event) => Some(event),
        _ => None,
    });
    events.collect()
}

/// Drains the store's actions, and returns the entries that it asked to push to the neighbours.
pub(super) fn announced(store: &mut EntryStore) -> Vec<SignedEntry> {
    let signed_entries = drain(store).into_iter().filter_map(|action| match action {
        StoreAction::Announce(signed) => Some(signed),
        _ => None,
    });
    signed_entries.collect()
}

pub(super) fn stored_entries(store: &EntryStore) -> Vec<SignedEntry> {
    let entries = store
        .tree
        .iter()
        .map(|entry| store.signed_entry(&entry.key));
    entries
        .collect::<Option<_>>()
        .expect("index has every entry of the tree")
}

/// Asserts that the store's Merkle tree, its index and its usage figures agree.
pub(super) fn assert_consistent(store: &EntryStore) {
    let mut indexed: Vec<TreeEntry> = store
        .index
        .iter()
        .map(|signed| store.tree_entry(signed))
        .collect();
    indexed.sort_unstable();
    assert!(
        store.tree.iter().eq(indexed),
        "tree and index must contain the same entries"
    );
    assert!(
        store.pending_changes.is_empty(),
        "every change must have been reported"
    );
    for author in store.index.authors() {
        let mut total = QuotaUsage::default();
        for signed in store.index.by_author(&author) {
            let (namespace, key) = (signed.namespace(), signed.key());
            let is_visible = if namespace == KARMA {
                let base = store
                    .index
                    .find(&store.index.hasher.tree_key(namespace, &author, key));
                let is_deleted = store.index.iter().any(|other| {
                    (other.namespace(), other.key()) == (namespace, key)
                        && other.is_tombstone()
                        && other.since() > signed.since()
                });
                !signed.is_tombstone()
                    && !is_deleted
                    && base.is_none_or(|base| base == signed || base.since() < signed.since())
            } else {
                let reader = (namespace != TOPICS).then_some(&author);
                let resolved = store.get(store.index.clock(), namespace, reader, key);
                resolved.is_some_and(|resolved| {
                    resolved.source == ValueSource::Member(author, signed.since())
                })
            };
            assert_eq!(!store.index.is_hidden(signed), is_visible, "{signed:?}");
            total = total + QuotaUsage::of(signed);
            if author == store.local_id {
                let note = store.notes.get(&store.index.hasher.tree_key_of(signed));
                let is_spare = note.is_some_and(|note| note.spare_rank.is_some());
                assert!(
                    signed.is_deleted_at(store.index.clock()) || is_spare != is_visible,
                    "a value must count exactly if it is effective: {signed:?}"
                );
            }
        }
        assert_eq!(store.index.total_usage(&author), total);
    }
    let mut noted = store.notes.iter();
    assert!(noted.all(|(tree_key, _)| store.index.find(tree_key).is_some()));
}

pub(super) fn text(resolved: Option<ResolvedValue>) -> Option<String> {
    Some(value_text(resolved?.value))
}

pub(super) fn value_text(value: Value) -> String {
    let Value::Inline(bytes) = value else {
        panic!("expected an inline value")
    };
    String::from_utf8(bytes.to_vec()).expect("valid UTF-8")
}

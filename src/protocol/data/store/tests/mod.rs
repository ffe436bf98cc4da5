//! Tests of the entry store, and their shared fixtures.

mod churn;
mod clocks;
mod encoding;
mod floors;
mod merging;
mod model;
mod quotas;
mod reading;
mod restore;
mod scenarios;
mod vectors;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::crypto::{CountingCrypto, InsecureCrypto, InsecureSigner, RustCrypto};
use crate::protocol::data::entry::UnsignedEntry;
use crate::protocol::data::namespace::{MergePolicy, Quota};

pub(super) const DAY: u64 = 24 * 60 * 60 * 1000;
pub(super) const MINUTE: u64 = 60 * 1000;
/// The time at which tests start: noon on an arbitrary day.
pub(super) const T0: UnixMillis = UnixMillis(20_000 * DAY + DAY / 2);

pub(super) fn after(ms: u64) -> UnixMillis {
    UnixMillis(T0.0 + ms)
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

/// A quota of four keys, so that tests reach the limits quickly.
pub(super) const SMALL_QUOTA: Quota = Quota {
    entries: 4,
    bytes: 400,
    writes_per_hour: 1_000,
};

pub(super) fn namespaces() -> Namespaces {
    let all = Namespaces::default().declare("notes", MergePolicy::PerAuthor, SMALL_QUOTA);
    let all = all.and_then(|all| all.declare("topics", MergePolicy::LastWriterWins, SMALL_QUOTA));
    let all = all.and_then(|all| all.declare("marks", MergePolicy::Threshold(1), SMALL_QUOTA));
    all.and_then(|all| all.declare("bans", MergePolicy::Threshold(2), SMALL_QUOTA))
        .expect("namespace names are valid")
}

pub(super) fn store_with(seed: u8, crypto: Arc<dyn CryptoProvider>, members: &[u8]) -> EntryStore {
    let mut store = EntryStore::new(crypto, identity(seed), community(), namespaces());
    store.set_members(Members::new(members.iter().map(|seed| id(*seed))));
    store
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
    namespace: &str,
    key: &str,
    value: &Option<Value>,
) -> SignedEntry {
    signed_with_expiry(seed, EntryVersion::at(at), None, namespace, key, value)
}

pub(super) fn signed_with_expiry(
    seed: u8,
    version: EntryVersion,
    expiry: Option<UnixMillis>,
    namespace: &str,
    key: &str,
    value: &Option<Value>,
) -> SignedEntry {
    renewed(seed, [version; 2], expiry, [namespace, key], value)
}

/// Signs a test key-value entry whose original write time `since` may be earlier than its
/// `version`, as when an author re-signs an old value.
pub(super) fn renewed(
    seed: u8,
    [version, since]: [EntryVersion; 2],
    expiry: Option<UnixMillis>,
    [namespace, key]: [&str; 2],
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

/// Signs a garbage collection marker (GC floor) with which the test bot `seed` voids its older
/// entries in `namespace`.
pub(super) fn floor_at(
    seed: u8,
    at: UnixMillis,
    namespace: &str,
    floor: EntryVersion,
) -> SignedEntry {
    signed_at(seed, at, "floor", namespace, &Some(u64_value(floor.0)))
}

pub(super) fn u64_value(number: u64) -> Value {
    Value::Inline(Bytes::copy_from_slice(&number.to_be_bytes()))
}

pub(super) fn some_inline(text: &str) -> Option<Value> {
    Some(inline(text))
}

/// Removes and returns all pending output actions of the key-value store under test.
pub(super) fn drain(store: &mut EntryStore) -> Vec<StoreAction> {
    core::iter::from_fn(|| store.poll()).collect()
}

/// Drains the key-value store under test, and returns its events other than ordinary change
/// notifications (`Changed`).
pub(super) fn events(store: &mut EntryStore) -> Vec<StoreEvent> {
    let events = drain(store).into_iter().filter_map(|action| match action {
        StoreAction::Notify(StoreEvent::Changed(_)) => None,
        StoreAction::Notify(event) => Some(event),
        StoreAction::Persist { .. } | StoreAction::Announce(_) => None,
    });
    events.collect()
}

#[test]
fn remote_write_emits_change_event_unless_namespace_is_ignored() {
    let mut store = store(1);
    let emits_changed = |store: &mut EntryStore, signed: &SignedEntry| {
        assert_eq!(store.merge(T0, signed), super::MergeOutcome::New);
        drain(store).contains(&StoreAction::Notify(StoreEvent::Changed(signed.clone())))
    };
    assert!(emits_changed(
        &mut store,
        &signed_at(2, T0, "topics", "motd", &some_inline("hello"))
    ));
    store.set_local_policy("notes", LocalPolicy::Ignore);
    assert!(!emits_changed(
        &mut store,
        &signed_at(2, T0, "notes", "mood", &some_inline("good"))
    ));
    store
        .write(T0, "topics", "mine", inline("text"), None)
        .expect("write is valid");
    assert!(
        !drain(&mut store)
            .iter()
            .any(|action| matches!(action, StoreAction::Notify(_)))
    );
}

/// Drains the store's actions, and returns the entries that it asked to push to the neighbours.
pub(super) fn announced(store: &mut EntryStore) -> Vec<SignedEntry> {
    let signed_entries = drain(store).into_iter().filter_map(|action| match action {
        StoreAction::Announce(signed) => Some(signed),
        StoreAction::Persist { .. } | StoreAction::Notify(_) => None,
    });
    signed_entries.collect()
}

pub(super) fn stored_entries(store: &EntryStore) -> Vec<SignedEntry> {
    store.index.iter().map(SignedEntry::deep_clone).collect()
}

/// Asserts that the store's Merkle tree and its lookup index contain the same entries.
pub(super) fn assert_consistent(store: &EntryStore) {
    let indexed: Vec<TreeEntry> = stored_entries(store)
        .iter()
        .map(|signed| store.tree_entry(signed))
        .collect();
    assert!(
        store.tree.iter().eq(indexed),
        "tree and index must contain the same entries"
    );
}

pub(super) fn text(resolved: Option<ResolvedValue>) -> Option<String> {
    let Value::Inline(bytes) = resolved?.value else {
        panic!("expected an inline value")
    };
    Some(String::from_utf8(bytes.to_vec()).expect("valid UTF-8"))
}

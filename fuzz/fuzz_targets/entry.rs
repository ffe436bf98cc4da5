//! Fuzzes the decoding of signed key-value entries, and their merging into an [`EntryStore`].
//!
//! Checks that entries have a canonical encoding, and that the store's Merkle root depends neither
//! on the merge order nor on a restart.
//!
//! If the first byte of an input is even, the rest is one entry. Otherwise it is a sequence of
//! length-prefixed entries.
#![no_main]

use std::sync::Arc;

use bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::data::Quota;
use interbot::internal::protocol::data::store::{EntryStore, MergeOutcome, StoreAction};
use interbot::internal::protocol::data::{
    DataPolicy, MergeKind, Namespace, RemovalCutoff, SignedEntry, Value,
};
use interbot::{BotId, CommunityId, Identity, UnixMillis};
use interbot_fuzz::crypto::AcceptAllCrypto;
use libfuzzer_sys::fuzz_target;

const NOW: UnixMillis = UnixMillis(1_760_000_000_000);

/// Encodes the fields of `entry`, without the signature, independently of the library's encoder.
fn reference_encoding(entry: &SignedEntry) -> Vec<u8> {
    let value = entry.value();
    let flags = match &value {
        Some(Value::Blob { .. }) => 0,
        Some(Value::Inline(_)) => 2,
        None => 1,
    };
    let mut out = vec![flags];
    out.extend(entry.author().as_bytes());
    out.extend(entry.version().0.to_be_bytes());
    out.extend(entry.since().0.to_be_bytes());
    out.extend(entry.expiry().map_or(0, |end| end.0).to_be_bytes());
    out.push(entry.namespace().kind() as u8);
    for name in [entry.namespace().name(), entry.key()] {
        if name.len() >= 128 {
            out.push(0x80 | (name.len() >> 8) as u8);
        }
        out.push(name.len() as u8);
        out.extend(name.as_bytes());
    }
    match value {
        Some(Value::Inline(bytes)) => {
            out.extend((bytes.len() as u16).to_be_bytes());
            out.extend(bytes);
        }
        Some(Value::Blob { length, hash }) => {
            out.extend(length.to_be_bytes());
            out.extend(hash.0);
        }
        None => {}
    }
    out
}

/// Decodes one signed key-value entry and checks that its encoding is canonical. Returns `None` if
/// the entry is malformed.
fn decode_one(bytes: &[u8]) -> Option<SignedEntry> {
    let entry = SignedEntry::decode(Bytes::copy_from_slice(bytes)).ok()?;
    assert_eq!(
        reference_encoding(&entry),
        bytes[..bytes.len() - 64],
        "non-canonical encoding was accepted"
    );
    let _ = entry.verify(&CommunityId::from_name("fuzz"), &RustCrypto);
    Some(entry)
}

/// Decodes a sequence of signed key-value entries, each prefixed by a big-endian `u16` length.
/// Skips malformed entries.
fn decode_many(mut bytes: &[u8]) -> Vec<SignedEntry> {
    let mut entries = Vec::new();
    while let Some(([high, low], rest)) = bytes.split_first_chunk() {
        let length = usize::from(u16::from_be_bytes([*high, *low])).min(rest.len());
        entries.extend(decode_one(&rest[..length]));
        bytes = &rest[length..];
    }
    entries
}

/// Checks that a scan of `namespace` agrees with reads of single keys.
fn check_views(store: &EntryStore, namespace: Namespace, key: &str) {
    if namespace.kind() == MergeKind::Counter {
        let scanned = store
            .scan_counters(namespace, key, None)
            .find(|(other, _)| *other == key);
        assert_eq!(
            scanned.map_or(0, |(_, total)| total),
            store.counter(namespace, key)
        );
    } else if namespace.kind() == MergeKind::LastWriterWins {
        let scanned = store
            .scan(NOW, namespace, key, None)
            .find(|item| item.key == key);
        assert_eq!(
            scanned.map(|item| item.value),
            store
                .get(NOW, namespace, None, key)
                .map(|resolved| resolved.value)
        );
    }
}

/// Merges `entries` into an empty key-value store, and returns the store and the key-value pairs
/// that it wrote to storage.
fn merge_all<'a>(
    policy: &DataPolicy,
    entries: impl Iterator<Item = &'a SignedEntry>,
) -> (EntryStore, Vec<(Bytes, Bytes)>) {
    let (identity, community) = (Identity::from_seed([1; 32]), CommunityId::from_name("fuzz"));
    let mut store = EntryStore::new(Arc::new(AcceptAllCrypto), &identity, community);
    store.set_policy(NOW, policy.clone());
    let (mut items, mut inserted) = (Vec::new(), 0);
    for entry in entries {
        match store.merge(NOW, entry) {
            MergeOutcome::New => inserted += 1,
            MergeOutcome::Replaced
            | MergeOutcome::Duplicate
            | MergeOutcome::Superseded
            | MergeOutcome::Future
            | MergeOutcome::Rejected(_)
            | MergeOutcome::InvalidSignature => {}
        }
        assert!(store.len() <= inserted);
        while let Some(action) = store.poll() {
            if let StoreAction::Persist { key, value } = action {
                items.retain(|(other, _)| *other != key);
                items.push((key, value));
            }
        }
        check_views(&store, entry.namespace(), entry.key());
    }
    (store, items)
}

fuzz_target!(|data: &[u8]| {
    let Some((kind, bytes)) = data.split_first() else {
        return;
    };
    if kind % 2 == 0 {
        decode_one(bytes);
        return;
    }
    let mut entries = decode_many(bytes);
    entries.truncate(24);
    // The author of the last entry is a former member. All other authors are current members.
    let authors: Vec<BotId> = entries.iter().map(SignedEntry::author).collect();
    let Some(last) = authors.last() else { return };
    let current = authors.iter().filter(|author| *author != last).copied();
    // Short inputs can exceed this quota.
    let mut policy = DataPolicy::fixed(
        current.chain([Identity::from_seed([1; 32]).id()]),
        Quota::new(2, 1_000),
    );
    let cutoff = RemovalCutoff::from_time(UnixMillis(NOW.0 / 2));
    policy.former_members.insert(*last, Some(cutoff));
    // Markers and evictions make room for entries that were rejected earlier, so each store
    // receives every entry once for each entry, as repeated sync sessions would deliver them.
    let deliveries = entries.len() * (entries.len() + 1);
    let (mut store, items) = merge_all(&policy, entries.iter().cycle().take(deliveries));
    let (mut reversed, _) = merge_all(&policy, entries.iter().rev().cycle().take(deliveries));
    assert_eq!(
        store.root(),
        reversed.root(),
        "root depends on the merge order"
    );
    let (identity, community) = (Identity::from_seed([1; 32]), CommunityId::from_name("fuzz"));
    let (mut restored, corrupted) =
        EntryStore::restore(Arc::new(AcceptAllCrypto), &identity, community, NOW, items);
    assert_eq!((restored.root(), corrupted), (store.root(), Vec::new()));
});

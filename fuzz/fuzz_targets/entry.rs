//! Fuzzes the decoding of signed entries, and their merging into an [`EntryStore`].
//!
//! Checks that entries have a canonical encoding, and that the store's Merkle root depends neither
//! on the merge order nor on a restart.
//!
//! If the first byte of an input is even, the rest is one entry. Otherwise it is a sequence of
//! length-prefixed entries.
#![no_main]

use std::sync::Arc;

use bytes::Bytes;
use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use interbot::protocol::data::store::{EntryStore, MergeOutcome, StoreAction};
use interbot::protocol::data::{Members, MergePolicy, Quota, SignedEntry, Value};
use interbot::{BotId, CommunityId, Identity, Namespaces, UnixMillis};
use libfuzzer_sys::fuzz_target;
use zeroize::Zeroizing;

const NOW: UnixMillis = UnixMillis(1_760_000_000_000);

/// A crypto provider that accepts every signature, because the fuzzer cannot forge one.
#[derive(Debug)]
struct Believer;

impl CryptoProvider for Believer {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        RustCrypto.signer(seed)
    }

    fn verify(&self, _: &[u8; 32], _: &[u8], _: &[u8; 64]) -> bool {
        true
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }
}

/// Encodes the fields of `entry`, without the signature, independently of the library's encoder.
fn written(header: &SignedEntry) -> Vec<u8> {
    let value = header.value();
    let flags = match &value {
        Some(Value::Blob { .. }) => 0,
        Some(Value::Inline(_)) => 2,
        None => 1,
    };
    let mut out = vec![flags];
    out.extend(header.author().as_bytes());
    out.extend(header.version().0.to_be_bytes());
    out.extend(header.since().0.to_be_bytes());
    out.extend(header.expiry().map_or(0, |end| end.0).to_be_bytes());
    for name in [header.namespace(), header.key()] {
        out.push(name.len() as u8);
        out.extend(name.as_bytes());
    }
    match value {
        Some(Value::Inline(bytes)) => {
            out.push(bytes.len() as u8);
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

/// Decodes one entry and checks that its encoding is canonical. Returns `None` if it is malformed.
fn one(bytes: &[u8]) -> Option<SignedEntry> {
    let header = SignedEntry::decode(Bytes::copy_from_slice(bytes)).ok()?;
    assert_eq!(
        written(&header),
        bytes[..bytes.len() - 64],
        "non-canonical encoding was accepted"
    );
    let _ = header.verify(&CommunityId::from_name("fuzz"), &RustCrypto);
    Some(header)
}

/// Decodes a sequence of entries, each prefixed by a big-endian `u16` length. Skips malformed ones.
fn many(mut bytes: &[u8]) -> Vec<SignedEntry> {
    let mut headers = Vec::new();
    while let Some(([high, low], rest)) = bytes.split_first_chunk() {
        let length = usize::from(u16::from_be_bytes([*high, *low])).min(rest.len());
        headers.extend(one(&rest[..length]));
        bytes = &rest[length..];
    }
    headers
}

/// Declares one namespace for each merge policy, with a quota that short inputs can exceed.
fn namespaces() -> Namespaces {
    let budget = Quota::new(2, 100, 10);
    let all = Namespaces::default().declare("notes", MergePolicy::PerAuthor, budget);
    let all = all.and_then(|all| all.declare("topics", MergePolicy::LastWriterWins, budget));
    all.and_then(|all| all.declare("bans", MergePolicy::Threshold(2), budget))
        .expect("valid namespace names")
}

/// Merges `entries` into an empty store, and returns the store and the items that it persisted.
fn filled<'a>(
    members: &Members,
    headers: impl Iterator<Item = &'a SignedEntry>,
) -> (EntryStore, Vec<(Bytes, Bytes)>) {
    let (me, community) = (Identity::from_seed([1; 32]), CommunityId::from_name("fuzz"));
    let mut store = EntryStore::new(Arc::new(Believer), &me, community, namespaces());
    store.set_members(members.clone());
    let (mut records, mut held) = (Vec::new(), 0);
    for header in headers {
        match store.merge(NOW, header) {
            MergeOutcome::New => held += 1,
            MergeOutcome::Replaced
            | MergeOutcome::Duplicate
            | MergeOutcome::Superseded
            | MergeOutcome::Deferred
            | MergeOutcome::Rejected
            | MergeOutcome::InvalidSignature => {}
        }
        assert!(store.len() <= held);
        while let Some(action) = store.poll() {
            if let StoreAction::Persist { key, value } = action {
                records.retain(|(other, _)| *other != key);
                records.push((key, value));
            }
        }
        for (_, key, _) in ["notes", "topics", "bans"]
            .iter()
            .flat_map(|name| store.list(NOW, name))
        {
            assert!(!key.is_empty());
        }
    }
    (store, records)
}

fuzz_target!(|data: &[u8]| {
    let Some((kind, bytes)) = data.split_first() else {
        return;
    };
    if kind % 2 == 0 {
        one(bytes);
        return;
    }
    let headers = many(bytes);
    // The author of the last entry is a former member. All other authors are current members.
    let authors: Vec<BotId> = headers.iter().map(SignedEntry::author).collect();
    let Some(last) = authors.last() else { return };
    let current = authors.iter().filter(|author| *author != last).copied();
    let members = Members::new(current).with_former(*last, UnixMillis(NOW.0 / 2));
    let (mut store, records) = filled(&members, headers.iter());
    let (mut backwards, _) = filled(&members, headers.iter().rev());
    assert_eq!(
        store.root(),
        backwards.root(),
        "root depends on the merge order"
    );
    let (me, community) = (Identity::from_seed([1; 32]), CommunityId::from_name("fuzz"));
    let (mut again, damaged) =
        EntryStore::restore(Arc::new(Believer), &me, community, namespaces(), records);
    assert_eq!((again.root(), damaged), (store.root(), Vec::new()));
});

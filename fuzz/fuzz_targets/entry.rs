//! Entries as strangers send them: each has one encoding, and a store comes to the same from them in any order, and after a restart.
#![no_main]

use std::sync::Arc;

use bytes::Bytes;
use interbot::crypto::{Aead, Crypto, Ephemeral, Pure, Signer, Suite};
use interbot::protocol::data::store::{Store, StoreAction, Verdict};
use interbot::protocol::data::{EntryHeader, Members, Quota, Rule, Value};
use interbot::{BotId, CommunityId, Identity, Namespaces, UnixMillis};
use libfuzzer_sys::fuzz_target;
use zeroize::Zeroizing;

const NOW: UnixMillis = UnixMillis(1_760_000_000_000);

/// Believes every signature, because the fuzzer cannot make any.
#[derive(Debug)]
struct Believer;

impl Crypto for Believer {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        Pure.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        Pure.signer(seed)
    }

    fn verify(&self, _: &[u8; 32], _: &[u8], _: &[u8; 64]) -> bool {
        true
    }

    fn aead(&self, suite: Suite, key: &[u8; 32]) -> Box<dyn Aead> {
        Pure.aead(suite, key)
    }
}

/// The header by the book, from what was read of it.
fn written(header: &EntryHeader) -> Vec<u8> {
    let value = header.value();
    let flags = match &value {
        Some(Value::Outside { .. }) => 0,
        Some(Value::Inside(_)) => 2,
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
        Some(Value::Inside(bytes)) => {
            out.push(bytes.len() as u8);
            out.extend(bytes);
        }
        Some(Value::Outside { length, hash }) => {
            out.extend(length.to_be_bytes());
            out.extend(hash.0);
        }
        None => {}
    }
    out
}

fn one(bytes: &[u8]) -> Option<EntryHeader> {
    let header = EntryHeader::read(Bytes::copy_from_slice(bytes)).ok()?;
    assert_eq!(
        written(&header),
        bytes[..bytes.len() - 64],
        "one encoding for each value"
    );
    let _ = header.is_genuine(&CommunityId::from_name("fuzz"), &Pure);
    Some(header)
}

/// A flag, a length and a header, again and again.
fn many(mut bytes: &[u8]) -> Vec<EntryHeader> {
    let mut headers = Vec::new();
    while let Some(([high, low], rest)) = bytes.split_first_chunk() {
        let length = usize::from(u16::from_be_bytes([*high, *low])).min(rest.len());
        headers.extend(one(&rest[..length]));
        bytes = &rest[length..];
    }
    headers
}

fn namespaces() -> Namespaces {
    let budget = Quota {
        entries: 2,
        bytes: 100,
        writes_per_hour: 10,
    };
    let all = Namespaces::default().declare("notes", Rule::Own, budget);
    let all = all.and_then(|all| all.declare("topics", Rule::Shared, budget));
    all.and_then(|all| all.declare("bans", Rule::Threshold(2), budget))
        .expect("good names")
}

/// What a store comes to, with its records.
fn filled<'a>(
    members: &Members,
    headers: impl Iterator<Item = &'a EntryHeader>,
) -> (Store, Vec<(Bytes, Bytes)>) {
    let (me, community) = (Identity::from_seed([1; 32]), CommunityId::from_name("fuzz"));
    let mut store = Store::new(Arc::new(Believer), &me, community, namespaces());
    store.set_members(members.clone());
    let (mut records, mut held) = (Vec::new(), 0);
    for header in headers {
        match store.merge(NOW, header) {
            Verdict::New => held += 1,
            Verdict::Replaced
            | Verdict::Known
            | Verdict::Older
            | Verdict::Parked
            | Verdict::Refused
            | Verdict::Forged => {}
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
    // Everybody is a member but the last author, who was one until a while ago.
    let authors: Vec<BotId> = headers.iter().map(EntryHeader::author).collect();
    let Some(last) = authors.last() else { return };
    let current = authors.iter().filter(|author| *author != last).copied();
    let members = Members::new(current).with_former(*last, UnixMillis(NOW.0 / 2));
    let (mut store, records) = filled(&members, headers.iter());
    let (mut backwards, _) = filled(&members, headers.iter().rev());
    assert_eq!(store.root(), backwards.root(), "the order does not matter");
    let (me, community) = (Identity::from_seed([1; 32]), CommunityId::from_name("fuzz"));
    let (mut again, damaged) =
        Store::restore(Arc::new(Believer), &me, community, namespaces(), records);
    assert_eq!((again.root(), damaged), (store.root(), Vec::new()));
});

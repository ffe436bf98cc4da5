//! Tests of the canonical encoding and the signatures of entries (E-1).

use proptest::prelude::*;

use super::model::any_entry;
use super::*;
use crate::protocol::data::entry::entry_size;

proptest! {
    #[test]
    fn signed_entry_round_trips_through_codec_and_store(signed in any_entry()) {
        prop_assert_eq!(
            signed.size(),
            entry_size(signed.namespace(), signed.key(), signed.value().as_ref())
        );
        prop_assert_eq!(
            SignedEntry::decode(signed.bytes().clone()),
            Ok(signed.clone())
        );
        let mut store = store_with(9, Arc::new(InsecureCrypto), &[1, 2, 3, 4, 5]);
        prop_assert_eq!(store.merge(T0, &signed), MergeOutcome::New);
        prop_assert_eq!(
            store.signed_entry(&store.tree_entry(&signed).key),
            Some(signed)
        );
    }

    #[test]
    fn decodable_entry_bytes_are_canonical_encoding(
        mut bytes in any_entry().prop_map(|entry| entry.bytes().to_vec()),
        index: prop::sample::Index,
        byte: u8,
    ) {
        let index = index.index(bytes.len());
        bytes[index] = byte;
        if let Ok(entry) = SignedEntry::decode(bytes.clone().into()) {
            let signed = entry.signed_bytes(&community());
            prop_assert_eq!(&signed[49..], &bytes[..bytes.len() - 64]);
            let (author, version, since, expiry) = (
                entry.author(),
                entry.version(),
                entry.since(),
                entry.expiry(),
            );
            let (namespace, key, value) = (entry.namespace(), entry.key(), entry.value());
            let unsigned = UnsignedEntry {
                author,
                version,
                since,
                expiry,
                namespace,
                key,
                value: value.as_ref(),
            };
            let again = unsigned.sign(&community(), &*InsecureCrypto.signer(&[1; 32]));
            prop_assert_eq!(
                &again.bytes()[..bytes.len() - 64],
                &bytes[..bytes.len() - 64]
            );
        }
    }
}

#[test]
fn any_bit_flip_invalidates_entry() {
    let signer = RustCrypto.signer(&[1; 32]);
    let value = some_inline("value");
    let (author, version) = (id(1), EntryVersion::at(T0));
    let (since, expiry) = (EntryVersion::at(UnixMillis(0)), Some(after(1)));
    let unsigned = UnsignedEntry {
        author,
        version,
        since,
        expiry,
        namespace: NOTES,
        key: "key",
        value: value.as_ref(),
    };
    let good = unsigned.sign(&community(), &*signer);
    assert!(
        good.verify(&community(), &RustCrypto)
            && !good.verify(&CommunityId::from_name("other"), &RustCrypto)
    );
    for bit in 0..good.bytes().len() * 8 {
        let mut bytes = good.bytes().to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let signed = SignedEntry::decode(bytes.into());
        assert!(
            signed.is_err() || signed.is_ok_and(|signed| !signed.verify(&community(), &RustCrypto)),
            "bit {bit}"
        );
    }
}

#[test]
fn short_value_is_stored_inline_and_long_value_as_blob() {
    assert_eq!(
        Value::from_bytes(&[7; 1_024]),
        Some(Value::Inline(Bytes::from_static(&[7; 1_024])))
    );
    let long = Value::from_bytes(&[7; 1_025]).expect("within the limit");
    assert!(matches!(long, Value::Blob { length: 1_025, .. }));
    assert_eq!(long.hash().0, *blake3::hash(&[7; 1_025]).as_bytes());
    assert!(
        Value::from_bytes(&[7; crate::protocol::data::MAX_VALUE_LEN]).is_some()
            && Value::from_bytes(&[7; crate::protocol::data::MAX_VALUE_LEN + 1]).is_none()
    );
}

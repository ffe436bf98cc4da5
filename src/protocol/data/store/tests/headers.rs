//! One encoding for each entry, and one author.

use proptest::prelude::*;

use super::model::header;
use super::*;

proptest! {
    #[test]
    fn a_header_is_read_as_it_was_written_and_kept_as_it_was_signed(header in header()) {
        prop_assert_eq!(EntryHeader::read(header.bytes().clone()), Ok(header.clone()));
        let mut store = store_with(9, Arc::new(ToyCrypto), &[1, 2, 3, 4, 5]);
        prop_assert_eq!(store.merge(T0, &header), Verdict::New);
        prop_assert_eq!(store.header(&store.entry_of(&header).key), Some(header));
    }

    #[test]
    fn whatever_is_read_is_its_one_encoding(mut bytes in header().prop_map(|header| header.bytes().to_vec()), at: prop::sample::Index, byte: u8) {
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(header) = EntryHeader::read(bytes.clone().into()) {
            let signed = header.signed_bytes(&community());
            prop_assert_eq!(&signed[49..], &bytes[..bytes.len() - 64]);
            let (author, version, since, expiry) = (header.author(), header.version(), header.since(), header.expiry());
            let (namespace, key, value) = (header.namespace(), header.key(), header.value());
            let draft = Draft { author, version, since, expiry, namespace, key, value: value.as_ref() };
            let again = draft.sign(&community(), &*ToyCrypto.signer(&[1; 32]));
            prop_assert_eq!(&again.bytes()[..bytes.len() - 64], &bytes[..bytes.len() - 64]);
        }
    }
}

#[test]
fn no_bit_of_a_header_can_be_changed() {
    let signer = Pure.signer(&[1; 32]);
    let value = is("value");
    let (author, version) = (id(1), EntryVersion::at(T0));
    let (since, expiry) = (EntryVersion::at(UnixMillis(0)), Some(after(1)));
    let draft = Draft {
        author,
        version,
        since,
        expiry,
        namespace: "notes",
        key: "key",
        value: value.as_ref(),
    };
    let good = draft.sign(&community(), &*signer);
    assert!(
        good.is_genuine(&community(), &Pure)
            && !good.is_genuine(&CommunityId::from_name("other"), &Pure)
    );
    for bit in 0..good.bytes().len() * 8 {
        let mut bytes = good.bytes().to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let header = EntryHeader::read(bytes.into());
        assert!(
            header.is_err() || header.is_ok_and(|header| !header.is_genuine(&community(), &Pure)),
            "bit {bit}"
        );
    }
}

#[test]
fn a_value_is_inside_or_outside_by_its_length() {
    assert_eq!(
        Value::of(&[7; 32]),
        Some(Value::Inside(Bytes::from_static(&[7; 32])))
    );
    let long = Value::of(&[7; 33]).expect("within the limit");
    assert!(matches!(long, Value::Outside { length: 33, .. }));
    assert_eq!(long.hash().0, *blake3::hash(&[7; 33]).as_bytes());
    assert!(
        Value::of(&[7; crate::protocol::data::MAX_VALUE]).is_some()
            && Value::of(&[7; crate::protocol::data::MAX_VALUE + 1]).is_none()
    );
}

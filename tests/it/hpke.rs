//! Tests of end-to-end encryption to a bot id (rules ), and its test vectors.

use std::sync::Arc;

use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::internal::crypto::{HPKE_OVERHEAD, HpkeSealer, SealPurpose};
use interbot::{CommunityId, Identity};
use interbot_testkit::vectors::{check, hex};
use serde_json::json;

const TEXT: &[u8] = b"\"hello\"";

fn id(seed: u8) -> [u8; 32] {
    *Identity::from_seed([seed; 32]).id().as_bytes()
}

/// Returns the sealer of the test key `seed`, in the run with the random secret `run`.
fn sealer(seed: u8, community: &str, run: u8) -> HpkeSealer {
    let community = CommunityId::from_name(community);
    let keys = (&id(seed), &[seed; 32]);
    HpkeSealer::new(
        Arc::new(RustCrypto),
        community.as_bytes(),
        keys,
        [run; 32].into(),
    )
}

fn seal(purpose: SealPurpose<'_>, run: u8, text: &[u8]) -> Vec<u8> {
    let sealed = sealer(1, "test", run).seal(purpose, &id(2), text);
    sealed.expect("the key is valid")
}

#[test]
fn ciphertext_opens_only_in_its_own_context() {
    let purpose = SealPurpose::DirectMessage("a");
    let sealed = seal(purpose, 0, TEXT);
    assert_eq!(sealed.len(), TEXT.len() + HPKE_OVERHEAD);
    let open = |recipient, community, purpose, sender| {
        sealer(recipient, community, 9).open(purpose, &id(sender), &sealed)
    };
    assert_eq!(open(2, "test", purpose, 1).as_deref(), Some(TEXT));
    assert_eq!(open(3, "test", purpose, 1), None);
    assert_eq!(open(2, "other", purpose, 1), None);
    assert_eq!(open(2, "test", purpose, 3), None);
    assert_eq!(open(2, "test", SealPurpose::DirectMessage("b"), 1), None);
    assert_eq!(open(2, "test", SealPurpose::Envelope, 1), None);
}

#[test]
fn modified_or_truncated_ciphertext_does_not_open() {
    let (sealed, recipient) = (seal(SealPurpose::Envelope, 0, TEXT), sealer(2, "test", 0));
    let open = |sealed: &[u8]| recipient.open(SealPurpose::Envelope, &id(1), sealed);
    for index in 0..sealed.len() {
        let mut altered = sealed.clone();
        altered[index] ^= 0x80;
        assert_eq!(
            (open(&altered), open(&sealed[..index])),
            (None, None),
            "byte {index}"
        );
    }
}

#[test]
fn ephemeral_key_repeats_only_for_same_message_in_same_run() {
    let key = |purpose, run, text| seal(purpose, run, text)[..32].to_vec();
    let first = key(SealPurpose::Envelope, 0, TEXT);
    assert_eq!(first, key(SealPurpose::Envelope, 0, TEXT));
    assert_ne!(first, key(SealPurpose::Envelope, 1, TEXT));
    assert_ne!(first, key(SealPurpose::Envelope, 0, b"other"));
    assert_ne!(first, key(SealPurpose::DirectMessage(""), 0, TEXT));
}

#[test]
fn encryption_to_key_of_small_order_fails() {
    assert_eq!(RustCrypto.hpke_seal(&[0; 32], b"", TEXT, &[1; 32]), None);
}

#[test]
fn end_to_end_encryption_matches_vectors() {
    let key = format!("{}/{:032x}", Identity::from_seed([2; 32]).id(), 7);
    let query = [&[0x82, 0x18, 73, 0x50][..], &[7; 16]].concat();
    let cases = [
        ("sealed envelope", SealPurpose::Envelope, "", &query[..]),
        (
            "direct message",
            SealPurpose::DirectMessage(&key),
            &key[..],
            TEXT,
        ),
    ];
    let sealed = cases.map(|(name, purpose, key, plaintext)| {
        let (domain, community) = (
            format!("interbot {name} 1\0"),
            CommunityId::from_name("test"),
        );
        let info = [
            domain.as_bytes(),
            community.as_bytes(),
            &id(1),
            &id(2),
            key.as_bytes(),
        ]
        .concat();
        let sealed = seal(purpose, 0, plaintext);
        assert_eq!(
            RustCrypto.hpke_open(&[2; 32], &info, &sealed).as_deref(),
            Some(plaintext)
        );
        json!({
            "name": name, "sender": hex(&id(1)), "seed": hex(&[2; 32]), "key": key,
            "info": hex(&info), "plaintext": hex(plaintext), "sealed": hex(&sealed),
        })
    });
    check("end-to-end.json", &json!({ "sealed": sealed }));
}

//! The provider on aws-lc-rs, against the specification's vectors and against `RustCrypto`.

use std::sync::{Arc, mpsc};

use interbot::crypto::{CipherSuite, CryptoProvider, RustCrypto};
use interbot_host::AwsLcCrypto;
use interbot_testkit::vectors::{array, unhex};
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::Value;

use crate::support::{Dirs, start};

/// Returns the array `list` in a vector file of the library.
fn vectors(file: &str, list: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(format!("../../tests/vectors/{file}")).unwrap();
    let file: Value = serde_json::from_str(&text).unwrap();
    let vectors = file[list].as_array().unwrap().clone();
    assert!(!vectors.is_empty());
    vectors
}

fn bytes(hex: &Value) -> Vec<u8> {
    unhex(hex.as_str().unwrap())
}

fn fixed<const N: usize>(hex: &Value) -> [u8; N] {
    array(hex.as_str().unwrap())
}

#[test]
fn key_exchanges_and_signatures_match_the_handshake_vectors() {
    let crypto = AwsLcCrypto::default();
    for case in vectors("handshake.json", "cases") {
        for (own, peer, message, signature) in [
            ("client", "server", "client_signs", "sig_c"),
            ("server", "client", "server_signs", "sig_s"),
        ] {
            let key = crypto.ephemeral(fixed(&case[own]["ephemeral_secret"]).into());
            assert_eq!(key.public(), fixed(&case[own]["ephemeral_public"]));
            let shared = key.agree(&fixed(&case[peer]["ephemeral_public"]));
            assert_eq!(*shared.unwrap(), fixed(&case["ee"]));

            let signer = crypto.signer(&fixed(&case[own]["seed"]));
            assert_eq!(signer.sign(&bytes(&case[message])), fixed(&case[signature]));
        }
    }
}

#[test]
fn ciphers_match_the_record_vectors() {
    for run in vectors("records.json", "runs") {
        let suite = u8::try_from(run["suite"].as_u64().unwrap()).unwrap();
        let suite = CipherSuite::from_wire(suite).unwrap();
        for record in run["records"].as_array().unwrap() {
            let cipher = AwsLcCrypto::default().aead(suite, &fixed(&record["key"]));
            let counter = record["counter"].as_u64().unwrap();
            let mut frame = bytes(&record["frame"]);
            let (header, sealed) = frame.split_at_mut(5);

            let mut text = bytes(&record["plaintext"]);
            let tag = cipher.seal(counter, header, &mut text);
            assert_eq!([&text[..], &tag].concat(), sealed);
            let opened = cipher.open(counter, header, sealed).unwrap();
            assert_eq!(opened, bytes(&record["plaintext"]));
        }
    }
}

#[test]
fn verification_matches_the_crafted_signatures() {
    let crypto = AwsLcCrypto::default();
    for case in vectors("ids.json", "signatures") {
        let (key, signature) = (fixed(&case["key"]), fixed(&case["signature"]));
        let is_valid = crypto.verify(&key, &bytes(&case["message"]), &signature);
        assert_eq!(is_valid, case["valid"], "{case}");
    }
}

#[test]
fn key_exchange_with_a_point_of_low_order_fails() {
    // The points 0, 1, the two of order 8, p − 1, and the non-canonical p and p + 1.
    for point in [
        "0000000000000000000000000000000000000000000000000000000000000000",
        "0100000000000000000000000000000000000000000000000000000000000000",
        "e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800",
        "5f9c95bca3508c24b1d0b1559c83ef5b04445cc4581c8e86d8224eddd09f1157",
        "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
        "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    ] {
        // X25519 ignores the highest bit.
        for highest_bit in [0, 0x80] {
            let mut peer: [u8; 32] = array(point);
            peer[31] |= highest_bit;
            let key = AwsLcCrypto::default().ephemeral([9; 32].into());
            assert_eq!(key.agree(&peer), None, "{point}");
        }
    }
}

#[tokio::test]
async fn builder_uses_it_unless_the_program_has_a_provider() {
    let dirs = Dirs::new();
    let mut own = interbot::Options::default();
    own.crypto = Some(Arc::new(RustCrypto));
    for (builder, expected) in [
        (dirs.client("ann"), "Some(AwsLcCrypto"),
        (dirs.client("bob").options(own), "Some(RustCrypto"),
    ] {
        let (sender, receiver) = mpsc::channel();
        let builder = builder.create().configure(move |options| {
            sender.send(format!("{:?}", options.crypto)).unwrap();
        });
        start(builder).await.stop().await.unwrap();
        let provider = receiver.recv().unwrap();
        assert!(provider.starts_with(expected), "{provider}");
    }
}

proptest! {
    #[test]
    fn key_exchange_equals_that_of_rust_crypto(secret: [u8; 32], peer: [u8; 32]) {
        let key = AwsLcCrypto::default().ephemeral(secret.into());
        let reference = RustCrypto.ephemeral(secret.into());
        prop_assert_eq!(key.public(), reference.public());
        prop_assert_eq!(key.agree(&peer), reference.agree(&peer));
    }

    #[test]
    fn signature_equals_that_of_rust_crypto(seed: [u8; 32], message: Vec<u8>) {
        let signature = AwsLcCrypto::default().signer(&seed).sign(&message);
        prop_assert_eq!(signature, RustCrypto.signer(&seed).sign(&message));
    }

    #[test]
    fn ciphers_equal_those_of_rust_crypto(
        suite in prop_oneof![Just(CipherSuite::Aes256Gcm), Just(CipherSuite::ChaCha20Poly1305)],
        key: [u8; 32],
        counter: u64,
        associated: Vec<u8>,
        text in prop_oneof![vec(any::<u8>(), 0..3), vec(any::<u8>(), 0..2_000)],
        position: prop::sample::Index,
    ) {
        let cipher = AwsLcCrypto::default().aead(suite, &key);
        let [sealed, expected] = [&cipher, &RustCrypto.aead(suite, &key)].map(|cipher| {
            let mut sealed = text.clone();
            let tag = cipher.seal(counter, &associated, &mut sealed);
            [&sealed[..], &tag].concat()
        });
        prop_assert_eq!(&sealed, &expected);

        let open = |sealed: &[u8]| {
            cipher.open(counter, &associated, &mut sealed.to_vec()).map(|text| text.to_vec())
        };
        prop_assert_eq!(open(&sealed), Some(text));
        let position = position.index(sealed.len());
        prop_assert_eq!(open(&sealed[..position]), None);
        let mut damaged = sealed;
        damaged[position] ^= 1;
        prop_assert_eq!(open(&damaged), None);
    }
}

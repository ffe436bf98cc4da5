//! Tests that the built-in crypto providers verify Ed25519 signatures as strictly as the
//! specification requires (rule L-9).

use ed25519_dalek::{Signature, VerifyingKey};
use interbot::crypto::{CachingRustCrypto, CryptoProvider, RustCrypto, passes_strict_checks};
use interbot::{BotId, Identity};
use proptest::prelude::*;

/// A reference Ed25519 verifier to compare the crate's own against: requires a canonically encoded
/// key, then calls `verify_strict` of `ed25519-dalek`.
fn reference_verify(key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
    let canonical =
        !(key[31] & 0x7f == 0x7f && key[1..31].iter().all(|b| *b == 0xff) && key[0] >= 0xed);
    canonical
        && VerifyingKey::from_bytes(key).is_ok_and(|k| {
            !k.is_weak()
                && k.verify_strict(message, &Signature::from_bytes(signature))
                    .is_ok()
        })
}

/// Returns canonical and non-canonical encodings of Ed25519 points of small order, as invalid test
/// inputs.
fn small_order_encodings() -> Vec<[u8; 32]> {
    let order_8 = [
        0x26, 0xe8, 0x95, 0x8f, 0xc2, 0xb2, 0x27, 0xb0, 0x45, 0xc3, 0xf4, 0x89, 0xf2, 0xef, 0x98,
        0xf0, 0xd5, 0xdf, 0xac, 0x05, 0xd3, 0xc6, 0x33, 0x39, 0xb1, 0x38, 0x02, 0x88, 0x6d, 0x53,
        0xfc, 0x05,
    ];
    let other_8 = [
        0xc7, 0x17, 0x6a, 0x70, 0x3d, 0x4d, 0xd8, 0x4f, 0xba, 0x3c, 0x0b, 0x76, 0x0d, 0x10, 0x67,
        0x0f, 0x2a, 0x20, 0x53, 0xfa, 0x2c, 0x39, 0xcc, 0xc6, 0x4e, 0xc7, 0xfd, 0x77, 0x92, 0xac,
        0x03, 0x7a,
    ];
    let near_p = |low: u8| {
        let mut y = [0xff; 32];
        (y[0], y[31]) = (low, 0x7f);
        y
    };
    let small = |low: u8| {
        let mut y = [0; 32];
        y[0] = low;
        y
    };
    let mut all = vec![
        order_8,
        other_8,
        small(0),
        small(1),
        near_p(0xec),
        near_p(0xed),
        near_p(0xee),
        near_p(0xff),
    ];
    for index in 0..all.len() {
        let mut signed = all[index];
        signed[31] |= 0x80;
        all.push(signed);
    }
    all
}

#[test]
fn signature_with_small_order_key_or_r_point_is_rejected() {
    let identity = Identity::from_seed([1; 32]);
    let good = *identity.id().as_bytes();
    let signature = RustCrypto.signer(&[1; 32]).sign(b"message");
    assert!(RustCrypto.verify(&good, b"message", &signature));
    let caching = CachingRustCrypto::default();
    assert!(caching.verify(&good, b"message", &signature));
    for point in small_order_encodings() {
        for s in [[0; 32], *signature.last_chunk().expect("s")] {
            let mut forged = [0; 64];
            forged[..32].copy_from_slice(&point);
            forged[32..].copy_from_slice(&s);
            for key in small_order_encodings().into_iter().chain([good]) {
                assert!(
                    !RustCrypto.verify(&key, b"message", &forged),
                    "{key:x?} {point:x?}"
                );
                assert!(!reference_verify(&key, b"message", &forged));
                assert!(!caching.verify(&key, b"message", &forged));
            }
        }
        assert!(!RustCrypto.verify(&point, b"message", &signature));
        assert!(BotId::from_bytes(point).is_err());
    }
}

/// Makes an Ed25519 signature non-canonical by adding the group order ℓ to its scalar s. The result
/// still satisfies the verification equation.
fn add_group_order(mut signature: [u8; 64]) -> [u8; 64] {
    let order = [
        0xed, 0xd3, 0xf5, 0x5c, 0x1a, 0x63, 0x12, 0x58, 0xd6, 0x9c, 0xf7, 0xa2, 0xde, 0xf9, 0xde,
        0x14, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x10,
    ];
    let mut carry = 0u16;
    for (byte, addend) in signature[32..].iter_mut().zip(order) {
        let sum = u16::from(*byte) + addend + carry;
        *byte = (sum & 0xff) as u8;
        carry = sum >> 8;
    }
    signature
}

#[test]
fn signature_with_non_canonical_scalar_is_rejected() {
    let key = *Identity::from_seed([1; 32]).id().as_bytes();
    let signature = RustCrypto.signer(&[1; 32]).sign(b"message");
    let malleated = add_group_order(signature);
    assert!(!RustCrypto.verify(&key, b"message", &malleated));

    // Before and after the key is cached.
    let caching = CachingRustCrypto::default();
    for _ in 0..2 {
        assert!(!caching.verify(&key, b"message", &malleated));
        assert!(caching.verify(&key, b"message", &signature));
    }
}

/// Checks that the crate's own Ed25519 checks reject a non-canonical scalar, so that the
/// `legacy_compatibility` feature of `ed25519-dalek` cannot weaken verification.
#[test]
fn own_ed25519_checks_reject_non_canonical_scalar_independently_of_dalek() {
    let key = *Identity::from_seed([1; 32]).id().as_bytes();
    let signature = RustCrypto.signer(&[1; 32]).sign(b"message");
    assert!(passes_strict_checks(&key, &signature));
    assert!(!passes_strict_checks(&key, &add_group_order(signature)));
}

#[test]
fn key_agreement_rejects_low_order_points() {
    let mut points = small_order_encodings();
    points.retain(|point| x25519_dalek::x25519([9; 32], *point) == [0; 32]);
    assert!(points.len() >= 4, "{}", points.len());
    for point in &points {
        assert!(
            RustCrypto.ephemeral([9; 32].into()).agree(point).is_none(),
            "{point:x?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn signature_verification_matches_strict_reference_implementation(seed: [u8; 32], message in proptest::collection::vec(any::<u8>(), 0..200), bit in 0usize..1024) {
        let key = *Identity::from_seed(seed).id().as_bytes();
        let signature = RustCrypto.signer(&seed).sign(&message);
        let (mut key, mut changed) = (key, signature);
        let caching = CachingRustCrypto::default();
        prop_assert!(RustCrypto.verify(&key, &message, &signature));
        prop_assert!(caching.verify(&key, &message, &signature));
        if bit < 512 {
            changed[bit / 8] ^= 1 << (bit % 8);
        } else {
            key[bit / 8 % 32] ^= 1 << (bit % 8);
        }
        let expected = reference_verify(&key, &message, &changed);
        prop_assert_eq!(RustCrypto.verify(&key, &message, &changed), expected);
        prop_assert_eq!(caching.verify(&key, &message, &changed), expected);
    }
}

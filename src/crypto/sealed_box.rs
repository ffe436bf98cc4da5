//! Anonymous public-key encryption to a bot id, in the manner of libsodium's sealed boxes.
//!
//! The sender does an ephemeral X25519 exchange with the Montgomery form of the recipient's Ed25519
//! key, derives a key with HKDF, and encrypts with ChaCha20-Poly1305. For the security of sharing
//! the key pair, see Thormarker, *On using the same key pair for Ed25519 and an X25519 based KEM*
//! (2021).

use alloc::boxed::Box;
use alloc::vec::Vec;

use ed25519_dalek::{SigningKey, VerifyingKey};
use zeroize::Zeroizing;

use super::{Aead, CipherSuite, CryptoProvider, Random, TAG_LEN, expand, extract};

/// Bytes that a sealed box adds to its plaintext: the ephemeral public key and the AEAD tag.
pub const SEALED_BOX_OVERHEAD: usize = 32 + TAG_LEN;

/// Encrypts `text` to the Ed25519 public key `to`. Returns `None` if the key is invalid.
pub fn seal(
    crypto: &dyn CryptoProvider,
    random: &mut Random,
    to: &[u8; 32],
    text: &[u8],
) -> Option<Vec<u8>> {
    let recipient = VerifyingKey::from_bytes(to)
        .ok()?
        .to_montgomery()
        .to_bytes();
    let ephemeral = crypto.ephemeral(random.secret());
    let public = ephemeral.public();
    let cipher = cipher(crypto, &*ephemeral.agree(&recipient)?, &public, to);
    let mut sealed = [&public, text].concat();
    let tag = cipher.seal(0, &[], &mut sealed[32..]);
    sealed.extend_from_slice(&tag);
    Some(sealed)
}

/// Decrypts a sealed box with the recipient's Ed25519 seed. Returns `None` if decryption fails.
pub fn open(
    crypto: &dyn CryptoProvider,
    seed: &[u8; 32],
    sealed: &[u8],
) -> Option<Zeroizing<Vec<u8>>> {
    let (public, sealed) = sealed.split_first_chunk()?;
    let key = SigningKey::from_bytes(seed);
    let shared = crypto
        .ephemeral(Zeroizing::new(key.to_scalar_bytes()))
        .agree(public)?;
    let mut text = Zeroizing::new(sealed.to_vec());
    let length = cipher(crypto, &shared, public, key.verifying_key().as_bytes())
        .open(0, &[], &mut text)?
        .len();
    text.truncate(length);
    Some(text)
}

/// Derives the cipher for one sealed box. The key is used once, so the nonce counter is always 0.
fn cipher(
    crypto: &dyn CryptoProvider,
    shared: &[u8; 32],
    public: &[u8; 32],
    to: &[u8; 32],
) -> Box<dyn Aead> {
    let mut key = Zeroizing::new([0; 32]);
    expand(
        &extract(b"interbot sealed box 1", shared),
        &[public, to],
        &mut key[..],
    );
    crypto.aead(CipherSuite::ChaCha20Poly1305, &key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::RustCrypto;

    #[test]
    fn sealed_box_opens_only_unmodified_and_for_recipient() {
        let [ann, bob] = [1, 2].map(|seed| SigningKey::from_bytes(&[seed; 32]));
        let mut random = Random::from_seed(&[3; 32]);
        let sealed = seal(
            &RustCrypto,
            &mut random,
            ann.verifying_key().as_bytes(),
            b"hello",
        )
        .expect("valid key");
        assert_eq!(sealed.len(), SEALED_BOX_OVERHEAD + 5);
        assert_eq!(
            open(&RustCrypto, ann.as_bytes(), &sealed)
                .as_deref()
                .map(Vec::as_slice),
            Some(&b"hello"[..])
        );
        assert!(open(&RustCrypto, bob.as_bytes(), &sealed).is_none());
        for index in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[index] ^= 1;
            assert!(
                open(&RustCrypto, ann.as_bytes(), &altered).is_none(),
                "byte {index}"
            );
        }
        assert!(
            (0..SEALED_BOX_OVERHEAD).all(|length| open(
                &RustCrypto,
                ann.as_bytes(),
                &sealed[..length]
            )
            .is_none())
        );
        assert_ne!(
            seal(
                &RustCrypto,
                &mut random,
                ann.verifying_key().as_bytes(),
                b"hello"
            ),
            Some(sealed)
        );
    }
}

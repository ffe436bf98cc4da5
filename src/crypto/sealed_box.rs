//! Boxes that only the holder of one Ed25519 key opens, so that a bot's id is all that it takes to write to it.
//!
//! The key exchange uses that key's form on X25519's curve. Signing and opening with one key is safe: Thormarker, *On using the same key
//! pair for Ed25519 and an X25519 based KEM* (2021).

use alloc::boxed::Box;
use alloc::vec::Vec;

use ed25519_dalek::{SigningKey, VerifyingKey};
use zeroize::Zeroizing;

use super::{Aead, CipherSuite, CryptoProvider, Random, TAG_LEN, expand, extract};

/// What a box takes besides its text: the key of this one box, and a tag.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) const SEALED_BOX_OVERHEAD: usize = 32 + TAG_LEN;

/// Seals a text to this key; nothing when it is no key.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn seal(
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

/// Opens a box with the seed of the key that it was sealed to.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn open(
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

/// It seals one text only, so that its counter stays 0.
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
        .expect("a good key");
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

//! A fast crypto provider without any security, for fuzzing and for large simulations.

use alloc::boxed::Box;
use alloc::vec::Vec;

use ed25519_dalek::SigningKey;
use zeroize::Zeroizing;

#[cfg(feature = "node")]
use super::end_to_end::ENCAPSULATED_KEY_LEN;
use super::{Aead, CipherSuite, CryptoProvider, Ephemeral, Signer, TAG_LEN};

/// A crypto provider that offers **no security at all**, for tests, fuzzers and simulations.
///
/// Signatures can be forged from the public key, and nothing is encrypted. A
/// non-cryptographic hash detects accidental corruption only.
///
/// It requires the feature `insecure-crypto`, which changes no default: outside the simulator, a
/// state machine uses this provider only if its host passes it in.
#[derive(Clone, Copy, Debug, Default)]
pub struct InsecureCrypto;

impl CryptoProvider for InsecureCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        Box::new(InsecureEphemeral(*secret))
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        Box::new(InsecureSigner(
            SigningKey::from_bytes(seed).verifying_key().to_bytes(),
        ))
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        InsecureSigner(*key).sign(message) == *signature
    }

    fn aead(&self, _: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        Box::new(InsecureAead(mix(0, key)))
    }

    #[cfg(feature = "node")]
    fn hpke_seal(
        &self,
        recipient: &[u8; 32],
        info: &[u8],
        plaintext: &[u8],
        _: &[u8; 32],
    ) -> Option<Vec<u8>> {
        // The recipient's key takes the place of the encapsulated key.
        let tag = InsecureAead(mix(2, recipient)).tag(0, info, plaintext);
        Some([recipient, plaintext, &tag].concat())
    }

    #[cfg(feature = "node")]
    fn hpke_open(&self, _: &[u8; 32], info: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (recipient, rest) = sealed.split_at_checked(ENCAPSULATED_KEY_LEN)?;
        let cipher = InsecureAead(mix(2, recipient));
        Some(cipher.open(0, info, &mut rest.to_vec())?.to_vec())
    }
}

/// A mock X25519 key pair. The public key equals the secret, and agreement is XOR.
struct InsecureEphemeral([u8; 32]);

impl Ephemeral for InsecureEphemeral {
    fn public(&self) -> [u8; 32] {
        self.0
    }

    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        let shared: [u8; 32] = core::array::from_fn(|index| self.0[index] ^ peer[index]);
        (shared != [0; 32]).then(|| Zeroizing::new(shared))
    }
}

/// A mock signer whose signature is a hash of the public key and the message.
pub(crate) struct InsecureSigner(pub(crate) [u8; 32]);

impl Signer for InsecureSigner {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        let mut state = mix(mix(1, &self.0), message);
        let mut out = [0; 64];
        for part in out.as_chunks_mut().0 {
            *part = state.to_be_bytes();
            state = step(state, 0x5163, 0);
        }
        out
    }
}

/// A mock AEAD that appends a keyed checksum and leaves the plaintext unencrypted.
struct InsecureAead(u64);

impl InsecureAead {
    fn tag(&self, counter: u64, associated: &[u8], text: &[u8]) -> [u8; TAG_LEN] {
        let state = mix(mix(step(self.0, counter, 0), associated), text);
        let mut tag = [0; TAG_LEN];
        tag[..8].copy_from_slice(&state.to_be_bytes());
        tag[8..].copy_from_slice(&step(state, 0x7a67, 0).to_be_bytes());
        tag
    }
}

impl Aead for InsecureAead {
    fn seal(&self, counter: u64, associated: &[u8], text: &mut [u8]) -> [u8; TAG_LEN] {
        self.tag(counter, associated, text)
    }

    fn open<'a>(
        &self,
        counter: u64,
        associated: &[u8],
        sealed: &'a mut [u8],
    ) -> Option<&'a mut [u8]> {
        let (text, tag) = sealed.split_last_chunk_mut::<TAG_LEN>()?;
        (self.tag(counter, associated, text) == *tag).then_some(text)
    }
}

/// Computes one round of the non-cryptographic hash behind the mock crypto provider: a folded
/// multiply, as in wyhash.
const fn step(state: u64, a: u64, b: u64) -> u64 {
    let product = (state ^ a ^ 0x9e37_79b9_7f4a_7c15) as u128 * (b ^ 0xa076_1d64_78bd_642f) as u128;
    (product as u64) ^ ((product >> 64) as u64)
}

/// Absorbs `bytes` into the hash `state`.
fn mix(mut state: u64, bytes: &[u8]) -> u64 {
    let round = |state, pair: &[u8; 16]| {
        let pair = u128::from_le_bytes(*pair);
        step(state, pair as u64, (pair >> 64) as u64)
    };
    let (pairs, rest) = bytes.as_chunks::<16>();
    for pair in pairs {
        state = round(state, pair);
    }
    let mut last = [0; 16];
    last[..rest.len()].copy_from_slice(rest);
    step(round(state, &last), bytes.len() as u64, 0)
}

#[cfg(test)]
pub(super) mod tests {
    use core::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A wrapper around [`InsecureCrypto`] that counts signature verifications.
    #[derive(Debug, Default)]
    pub(crate) struct CountingCrypto(AtomicU64);

    impl CountingCrypto {
        pub(crate) fn verifications(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    impl CryptoProvider for CountingCrypto {
        fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
            InsecureCrypto.ephemeral(secret)
        }

        fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
            InsecureCrypto.signer(seed)
        }

        fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
            self.0.fetch_add(1, Ordering::Relaxed);
            InsecureCrypto.verify(key, message, signature)
        }

        fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
            InsecureCrypto.aead(suite, key)
        }
    }

    #[test]
    fn insecure_crypto_round_trips_and_detects_corruption() {
        let (key, crypto) = (SigningKey::from_bytes(&[1; 32]), InsecureCrypto);
        let signature = crypto.signer(key.as_bytes()).sign(b"hello");
        assert!(crypto.verify(key.verifying_key().as_bytes(), b"hello", &signature));
        assert!(!crypto.verify(key.verifying_key().as_bytes(), b"hellp", &signature));
        let aead = crypto.aead(CipherSuite::Aes256Gcm, &[2; 32]);
        let mut sealed = b"some text".to_vec();
        let tag = aead.seal(7, b"head", &mut sealed);
        sealed.extend_from_slice(&tag);
        assert!(aead.open(8, b"head", &mut sealed.clone()).is_none());
        for index in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[index] ^= 1;
            assert!(
                aead.open(7, b"head", &mut altered).is_none(),
                "byte {index}"
            );
        }
        assert_eq!(
            aead.open(7, b"head", &mut sealed).map(|text| text.to_vec()),
            Some(b"some text".to_vec())
        );
        let (a, b) = (
            crypto.ephemeral(Zeroizing::new([1; 32])),
            crypto.ephemeral(Zeroizing::new([2; 32])),
        );
        let (pa, pb) = (a.public(), b.public());
        assert_eq!(a.agree(&pb).map(|s| *s), b.agree(&pa).map(|s| *s));
    }
}

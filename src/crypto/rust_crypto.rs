//! A crypto provider based on the RustCrypto and dalek crates.

use alloc::boxed::Box;

use aes_gcm::Aes256Gcm;
use aes_gcm::aead::{AeadInOut, KeyInit};
use chacha20poly1305::ChaCha20Poly1305;
use ed25519_dalek::{Signature, Signer as _, SigningKey, Verifier as _, VerifyingKey};
use x25519_dalek::{PublicKey, StaticSecret};
use zeroize::Zeroizing;

use super::{
    Aead, CipherSuite, CryptoProvider, Ephemeral, Signer, TAG_LEN, nonce, passes_strict_checks,
};

/// A stateless, pure-Rust [`CryptoProvider`] based on the RustCrypto and dalek crates.
#[derive(Clone, Copy, Debug, Default)]
pub struct RustCrypto;

impl CryptoProvider for RustCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        let secret = StaticSecret::from(*secret);
        let public = PublicKey::from(&secret).to_bytes();
        Box::new(KeyPair { secret, public })
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        Box::new(SigningKey::from_bytes(seed))
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        VerifyingKey::from_bytes(key).is_ok_and(|key| verify_with_key(&key, message, signature))
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        match suite {
            CipherSuite::Aes256Gcm => Box::new(AeadKey(Aes256Gcm::new(key.into()))),
            CipherSuite::ChaCha20Poly1305 => Box::new(AeadKey(ChaCha20Poly1305::new(key.into()))),
        }
    }
}

/// Verifies an Ed25519 signature strictly (rule L-9), with a key that is already decompressed.
pub(super) fn verify_with_key(key: &VerifyingKey, message: &[u8], signature: &[u8; 64]) -> bool {
    // `verify` evaluates the cofactorless equation and compares the encoding of R.
    passes_strict_checks(key.as_bytes(), signature)
        && key
            .verify(message, &Signature::from_bytes(signature))
            .is_ok()
}

/// An X25519 key pair. `StaticSecret` is used because it can be built from given bytes.
struct KeyPair {
    secret: StaticSecret,
    public: [u8; 32],
}

impl Ephemeral for KeyPair {
    fn public(&self) -> [u8; 32] {
        self.public
    }

    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        let shared = self.secret.diffie_hellman(&PublicKey::from(*peer));
        shared
            .was_contributory()
            .then(|| Zeroizing::new(shared.to_bytes()))
    }
}

impl Signer for SigningKey {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.try_sign(message)
            .expect("signing with a key in memory cannot fail")
            .to_bytes()
    }
}

/// Adapts a RustCrypto cipher to the [`Aead`] trait.
struct AeadKey<A>(A);

impl<A> Aead for AeadKey<A>
where
    A: AeadInOut<NonceSize = aes_gcm::aead::consts::U12, TagSize = aes_gcm::aead::consts::U16>
        + Send
        + Sync,
{
    fn seal(&self, counter: u64, associated: &[u8], text: &mut [u8]) -> [u8; TAG_LEN] {
        self.0
            .encrypt_inout_detached(&nonce(counter).into(), associated, text.into())
            .expect("a record is far shorter than the cipher's limit")
            .into()
    }

    fn open<'a>(
        &self,
        counter: u64,
        associated: &[u8],
        sealed: &'a mut [u8],
    ) -> Option<&'a mut [u8]> {
        let (text, tag) = sealed.split_last_chunk_mut::<TAG_LEN>()?;
        let opened = self.0.decrypt_inout_detached(
            &nonce(counter).into(),
            associated,
            (&mut *text).into(),
            (&*tag).into(),
        );
        opened.is_ok().then_some(text)
    }
}

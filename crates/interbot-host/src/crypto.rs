//! The node's cryptography on aws-lc-rs.

use aws_lc_rs::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use aws_lc_rs::signature::Ed25519KeyPair;
use interbot::crypto::{
    Aead, CachingRustCrypto, CipherSuite, CryptoProvider, Ephemeral, Signer, TAG_LEN, Zeroizing,
};

/// A [`CryptoProvider`] that signs, exchanges keys and encrypts links with aws-lc-rs.
///
/// Its outputs are those of [`RustCrypto`](interbot::crypto::RustCrypto), in less time. It leaves
/// verification to [`CachingRustCrypto`], because all members must accept the same signatures, and
/// implementations of Ed25519 differ in which crafted ones they accept.
///
/// [`Builder`](crate::Builder) uses it unless [`Options::crypto`](interbot::Options::crypto) is
/// set. A host on another runtime can set it there.
#[derive(Debug, Default)]
pub struct AwsLcCrypto {
    verifier: CachingRustCrypto,
}

impl CryptoProvider for AwsLcCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        let key = PrivateKey::from_private_key(&X25519, &*secret);
        Box::new(ExchangeKey(key.expect("any 32 bytes are a key")))
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        let key = Ed25519KeyPair::from_seed_unchecked(seed);
        Box::new(SigningKey(key.expect("any 32 bytes are a seed")))
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        self.verifier.verify(key, message, signature)
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        let algorithm = match suite {
            CipherSuite::Aes256Gcm => &AES_256_GCM,
            CipherSuite::ChaCha20Poly1305 => &CHACHA20_POLY1305,
        };
        let key = UnboundKey::new(algorithm, key).expect("both ciphers have keys of 32 bytes");
        Box::new(AeadKey(LessSafeKey::new(key)))
    }
}

/// An X25519 key pair. AWS-LC zeroes its memory when it is dropped.
struct ExchangeKey(PrivateKey);

impl Ephemeral for ExchangeKey {
    fn public(&self) -> [u8; 32] {
        let public = self.0.compute_public_key();
        to_array(public.expect("a key pair has a public key").as_ref())
    }

    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        // AWS-LC refuses a result that is all zeros.
        let peer = UnparsedPublicKey::new(&X25519, peer);
        let keep = |shared: &[u8]| Ok(Zeroizing::new(to_array(shared)));
        agreement::agree(&self.0, peer, (), keep).ok()
    }
}

struct SigningKey(Ed25519KeyPair);

impl Signer for SigningKey {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        to_array(self.0.sign(message).as_ref())
    }
}

/// A cipher whose caller chooses the nonces, which is all that "less safe" means.
struct AeadKey(LessSafeKey);

impl Aead for AeadKey {
    fn seal(&self, counter: u64, associated: &[u8], text: &mut [u8]) -> [u8; TAG_LEN] {
        let tag = self
            .0
            .seal_in_place_separate_tag(nonce(counter), Aad::from(associated), text)
            .expect("a record is far shorter than the cipher's limit");
        to_array(tag.as_ref())
    }

    fn open<'a>(
        &self,
        counter: u64,
        associated: &[u8],
        sealed: &'a mut [u8],
    ) -> Option<&'a mut [u8]> {
        self.0
            .open_in_place(nonce(counter), Aad::from(associated), sealed)
            .ok()
    }
}

fn nonce(counter: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

fn to_array<const N: usize>(output: &[u8]) -> [u8; N] {
    output.try_into().expect("the algorithm fixes the length")
}

//! Insecure crypto providers that make fuzzing fast, or let it get past signature checks.

use interbot::Identity;
use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::keys::keys;

/// An insecure crypto provider for fuzzing, which replaces key exchange and signatures by hashes of
/// public values, and keeps the real AEADs.
///
/// A fuzzer cannot guess a hash, so the protocol behaves as it does with real keys, but a handshake
/// takes only microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct HashCrypto;

/// An insecure crypto provider that accepts every signature, so that the fuzzer reaches the code
/// after verification.
#[derive(Clone, Copy, Debug, Default)]
pub struct AcceptAllCrypto;

impl CryptoProvider for AcceptAllCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        RustCrypto.signer(seed)
    }

    fn verify(&self, _: &[u8; 32], _: &[u8], _: &[u8; 64]) -> bool {
        true
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }
}

fn hash(label: &[u8], parts: [&[u8]; 2]) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(label);
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}

/// Computes the fake signature of `message`, which depends only on the public key `id`.
fn signature(id: &[u8; 32], message: &[u8]) -> [u8; 64] {
    let mut out = [0; 64];
    out[..32].copy_from_slice(&hash(b"R", [id, message]));
    out[32..].copy_from_slice(&hash(b"s", [id, message]));
    out
}

impl CryptoProvider for HashCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        Box::new(HashEphemeral(hash(b"public", [&secret[..], &[]])))
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        // Deriving a public key is slow, so look up the precomputed keys first.
        let known = keys()
            .iter()
            .find(|key| key.seed == *seed)
            .map(|key| key.identity.id());
        Box::new(HashSigner(
            *known
                .unwrap_or_else(|| Identity::from_seed(*seed).id())
                .as_bytes(),
        ))
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signed: &[u8; 64]) -> bool {
        signature(key, message) == *signed
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }
}

/// A fake ephemeral key pair, represented by its public key.
struct HashEphemeral([u8; 32]);

impl Ephemeral for HashEphemeral {
    fn public(&self) -> [u8; 32] {
        self.0
    }

    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        let (low, high) = if self.0 < *peer {
            (&self.0, peer)
        } else {
            (peer, &self.0)
        };
        (*peer != [0; 32]).then(|| Zeroizing::new(hash(b"shared", [low, high])))
    }
}

/// A fake signing key, represented by its public key.
struct HashSigner([u8; 32]);

impl Signer for HashSigner {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        signature(&self.0, message)
    }
}

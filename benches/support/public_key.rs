//! The baseline for the handshake benchmark: the public-key operations of a mutually authenticated
//! ephemeral key exchange, called directly on the dalek crates.

use std::hint::black_box;

use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use x25519_dalek::{PublicKey, StaticSecret};

/// The baseline for the handshake benchmark, which performs only the public-key operations. Holds
/// fixed keys and a counter that varies the inputs.
pub(crate) struct PublicKeyOperations {
    identity: SigningKey,
    id: [u8; 32],
    peer: [u8; 32],
    iterations: u64,
}

impl PublicKeyOperations {
    pub(crate) fn new() -> Self {
        let identity = SigningKey::from_bytes(&[1; 32]);
        let peer = PublicKey::from(&StaticSecret::from([2; 32])).to_bytes();
        Self {
            id: identity.verifying_key().to_bytes(),
            peer,
            identity,
            iterations: 0,
        }
    }

    /// Performs the operations of both sides of a handshake. Each side does one X25519 key
    /// generation, one Diffie-Hellman, one Ed25519 signature, one key decoding and one strict
    /// verification.
    ///
    /// Secrets and messages differ in every iteration. Verification branches on the signature's
    /// bits, so the branch predictor would make a repeated signature unrealistically fast.
    pub(crate) fn both_sides(&mut self) {
        for _ in 0..2 {
            self.iterations += 1;
            let (mut secret, mut message) = ([3; 32], [7; 55]);
            secret[..8].copy_from_slice(&self.iterations.to_be_bytes());
            message[..8].copy_from_slice(&self.iterations.to_be_bytes());
            let secret = StaticSecret::from(black_box(secret));
            black_box(PublicKey::from(&secret).to_bytes());
            let shared = secret.diffie_hellman(&PublicKey::from(black_box(self.peer)));
            assert!(shared.was_contributory());
            let signature = black_box(self.identity.sign(black_box(&message)).to_bytes());
            let key = VerifyingKey::from_bytes(black_box(&self.id)).expect("the key is valid");
            let signature = Signature::from_bytes(&signature);
            key.verify_strict(black_box(&message), &signature)
                .expect("the signature is valid");
        }
    }
}

//! A [`CryptoProvider`] based on aws-lc-rs, which also serves as an example of a custom provider.

use aws_lc_rs::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, UnparsedPublicKey as VerifyKey};
use interbot::crypto::{
    Aead, CipherSuite, CryptoProvider, Ephemeral, Signer, TAG_LEN, passes_strict_checks,
};
use zeroize::Zeroizing;

/// A crypto provider that implements all cryptographic primitives with the aws-lc-rs library.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AwsLc;

impl CryptoProvider for AwsLc {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        let secret = PrivateKey::from_private_key(&X25519, &secret[..])
            .expect("any 32 bytes are an X25519 key");
        let public = secret
            .compute_public_key()
            .expect("every X25519 secret has a public key");
        let public = public
            .as_ref()
            .try_into()
            .expect("an X25519 public key has 32 bytes");
        Box::new(KeyPair { secret, public })
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        Box::new(SigningKey(
            Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are an Ed25519 seed"),
        ))
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        // All members must accept the same signatures, so apply the protocol's strict checks first.
        passes_strict_checks(key, signature)
            && VerifyKey::new(&ED25519, key)
                .verify(message, signature)
                .is_ok()
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        let algorithm = match suite {
            CipherSuite::Aes256Gcm => &AES_256_GCM,
            CipherSuite::ChaCha20Poly1305 => &CHACHA20_POLY1305,
        };
        let key = UnboundKey::new(algorithm, key).expect("both ciphers take keys of 32 bytes");
        Box::new(AeadKey(LessSafeKey::new(key)))
    }
}

/// An ephemeral X25519 key pair.
struct KeyPair {
    secret: PrivateKey,
    public: [u8; 32],
}

impl Ephemeral for KeyPair {
    fn public(&self) -> [u8; 32] {
        self.public
    }

    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        agree(
            &self.secret,
            UnparsedPublicKey::new(&X25519, peer),
            (),
            |shared| {
                let shared = Zeroizing::new(<[u8; 32]>::try_from(shared).map_err(|_| ())?);
                // An all-zero shared secret means that the peer's key has low order (RFC 7748,
                // section 6.1).
                (*shared != [0; 32]).then_some(shared).ok_or(())
            },
        )
        .ok()
    }
}

struct SigningKey(Ed25519KeyPair);

impl Signer for SigningKey {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0
            .sign(message)
            .as_ref()
            .try_into()
            .expect("an Ed25519 signature has 64 bytes")
    }
}

struct AeadKey(LessSafeKey);

impl Aead for AeadKey {
    fn seal(&self, counter: u64, associated: &[u8], buffer: &mut [u8]) -> [u8; TAG_LEN] {
        self.0
            .seal_in_place_separate_tag(nonce(counter), Aad::from(associated), buffer)
            .expect("a record is far shorter than the cipher's limit")
            .as_ref()
            .try_into()
            .expect("both ciphers have tags of 16 bytes")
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

/// Returns the AEAD nonce for an encrypted record: four zero bytes and the big-endian record
/// counter.
fn nonce(counter: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

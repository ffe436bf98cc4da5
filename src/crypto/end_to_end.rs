//! End-to-end encryption to a bot id, with HPKE in base mode (RFC 9180; rules ).
//!
//! The suite is DHKEM(X25519, HKDF-SHA256), HKDF-SHA256 and ChaCha20-Poly1305. The recipient's
//! X25519 key is the Montgomery form of its Ed25519 identity key, so a sender needs only the bot
//! id, and a recipient only its secret key. For the security of sharing the key pair, see
//! Thormarker, *On using the same key pair for Ed25519 and an X25519 based KEM* (2021).

use alloc::sync::Arc;
use alloc::vec::Vec;

use chacha20::ChaCha20Rng;
use chacha20::rand_core::SeedableRng as _;
use ed25519_dalek::{SigningKey, VerifyingKey};
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256;
use hpke::{Deserializable, OpModeR, OpModeS, Serializable as _};
use zeroize::Zeroizing;

use super::{CryptoProvider, TAG_LEN, extract, sha256};

/// Length of the encapsulated key that starts an HPKE ciphertext.
pub(super) const ENCAPSULATED_KEY_LEN: usize = 32;
/// Bytes that end-to-end encryption adds to a plaintext: the encapsulated key and the AEAD tag.
pub const HPKE_OVERHEAD: usize = ENCAPSULATED_KEY_LEN + TAG_LEN;

/// Implements [`CryptoProvider::hpke_seal`] with the `hpke` crate.
pub(super) fn seal(
    recipient: &[u8; 32],
    info: &[u8],
    plaintext: &[u8],
    secret: &[u8; 32],
) -> Option<Vec<u8>> {
    let recipient = VerifyingKey::from_bytes(recipient).ok()?.to_montgomery();
    let (key, ciphertext) =
        hpke::single_shot_seal_with_rng::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
            &OpModeS::Base,
            &Deserializable::from_bytes(recipient.as_bytes()).ok()?,
            info,
            plaintext,
            &[],
            &mut ChaCha20Rng::from_seed(*secret),
        )
        .ok()?;
    Some([&key.to_bytes()[..], &ciphertext].concat())
}

/// Implements [`CryptoProvider::hpke_open`] with the `hpke` crate.
pub(super) fn open(seed: &[u8; 32], info: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (key, ciphertext) = sealed.split_at_checked(ENCAPSULATED_KEY_LEN)?;
    let secret = Zeroizing::new(SigningKey::from_bytes(seed).to_scalar_bytes());
    hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
        &OpModeR::Base,
        &Deserializable::from_bytes(&secret[..]).ok()?,
        &Deserializable::from_bytes(key).ok()?,
        info,
        ciphertext,
        &[],
    )
    .ok()
}

/// What a ciphertext is used for. One that was made for one purpose does not open for another.
#[derive(Clone, Copy, Debug)]
pub enum SealPurpose<'a> {
    /// The body of an envelope for one member.
    Envelope,
    /// The direct message that is stored under this key.
    DirectMessage(&'a str),
}

/// Encrypts and decrypts one bot's end-to-end messages within one community.
///
/// HPKE's base mode does not authenticate the sender. The caller must verify the signature of the
/// envelope or entry that carries a ciphertext.
pub struct HpkeSealer {
    crypto: Arc<dyn CryptoProvider>,
    community: [u8; 32],
    local_id: [u8; 32],
    seed: Zeroizing<[u8; 32]>,
    /// The secret from which ephemeral keys are derived. It changes at every start.
    secret: Zeroizing<[u8; 32]>,
}

impl HpkeSealer {
    /// Creates a sealer for the bot with the Ed25519 key pair `local_id` and `seed`. `secret` must
    /// be 32 fresh random bytes.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn CryptoProvider>,
        community: &[u8; 32],
        (local_id, seed): (&[u8; 32], &[u8; 32]),
        secret: Zeroizing<[u8; 32]>,
    ) -> Self {
        Self {
            crypto,
            community: *community,
            local_id: *local_id,
            seed: Zeroizing::new(*seed),
            secret,
        }
    }

    /// Encrypts `plaintext` for the bot with the id `recipient`. Returns `None` if that is not a
    /// valid public key.
    ///
    /// Equal arguments give equal ciphertexts until the bot restarts, which lets the routing
    /// recognise retransmissions (S-8.3).
    #[must_use]
    pub fn seal(
        &self,
        purpose: SealPurpose<'_>,
        recipient: &[u8; 32],
        plaintext: &[u8],
    ) -> Option<Vec<u8>> {
        let info = self.info(purpose, &self.local_id, recipient);

        // the ephemeral key is derived from the whole message, so two different messages never
        // share one, even if `self.secret` is reused.
        let message_hash = sha256(&[&sha256(&[&info]), plaintext]);
        let secret = extract(&self.secret[..], &message_hash);
        self.crypto.hpke_seal(recipient, &info, plaintext, &secret)
    }

    /// Decrypts what `sender` has encrypted for this bot. Returns `None` if `sealed` was modified,
    /// or made for another purpose, community, sender or recipient.
    #[must_use]
    pub fn open(
        &self,
        purpose: SealPurpose<'_>,
        sender: &[u8; 32],
        sealed: &[u8],
    ) -> Option<Vec<u8>> {
        let info = self.info(purpose, sender, &self.local_id);
        self.crypto.hpke_open(&self.seed, &info, sealed)
    }

    /// Returns the HPKE `info`, which binds a ciphertext to its context.
    fn info(&self, purpose: SealPurpose<'_>, sender: &[u8; 32], recipient: &[u8; 32]) -> Vec<u8> {
        let (domain, key) = match purpose {
            SealPurpose::Envelope => ("interbot sealed envelope 1\0", ""),
            SealPurpose::DirectMessage(key) => (DIRECT_MESSAGE_DOMAIN, key),
        };
        [
            domain.as_bytes(),
            &self.community,
            sender,
            recipient,
            key.as_bytes(),
        ]
        .concat()
    }
}

/// The start of the HPKE `info` of a direct message.
const DIRECT_MESSAGE_DOMAIN: &str = "interbot direct message 1\0";

impl core::fmt::Debug for HpkeSealer {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("HpkeSealer").finish_non_exhaustive()
    }
}

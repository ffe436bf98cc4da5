//! A wrapper around the crypto provider that writes its results to a flight recording, or supplies
//! the recorded results during a replay.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use zeroize::Zeroizing;

use super::{CryptoRequest, Recorder, redact};
use crate::crypto::{
    Aead, CipherSuite, CryptoProvider, Ephemeral, HPKE_OVERHEAD, RustCrypto, Signer, TAG_LEN,
};

/// Wraps a crypto provider and records its non-secret results, or substitutes the recorded ones
/// during a replay.
#[derive(Clone)]
pub(crate) struct RecordingCrypto {
    pub(crate) inner: Arc<dyn CryptoProvider>,
    pub(crate) recorder: Recorder,
    /// `true` if the signatures that this crypto provider creates are written to the flight
    /// recording.
    ///
    /// Signatures of ledger statements, HEADs and entries are recorded, because they are hashed,
    /// stored, and known to all members. Those of handshakes and posts are not, so that a recording
    /// cannot prove the content of a post.
    pub(crate) records_signatures: bool,
}

impl fmt::Debug for RecordingCrypto {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RecordingCrypto").field(&self.inner).finish()
    }
}

impl CryptoProvider for RecordingCrypto {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        let inner = self.inner.ephemeral(secret);
        let mut public = inner.public();
        self.recorder
            .record_or_replay_bytes(CryptoRequest::EphemeralKey, &mut public);
        Box::new(RecordingEphemeral {
            inner,
            public,
            recorder: self.recorder.clone(),
        })
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        let inner = self.inner.signer(seed);
        if self.records_signatures {
            Box::new(RecordingSigner {
                inner,
                recorder: self.recorder.clone(),
            })
        } else {
            inner
        }
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        self.recorder
            .record_or_replay_verdict(CryptoRequest::Verify, || {
                self.inner.verify(key, message, signature)
            })
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        Box::new(RecordingAead {
            inner: self.inner.aead(suite, key),
            recorder: self.recorder.clone(),
        })
    }

    fn hpke_seal(
        &self,
        recipient: &[u8; 32],
        info: &[u8],
        plaintext: &[u8],
        secret: &[u8; 32],
    ) -> Option<Vec<u8>> {
        let (request, len) = (CryptoRequest::HpkeSeal, plaintext.len() + HPKE_OVERHEAD);
        if let Some(sealed) = self.recorder.replayed_response(request, len) {
            return sealed.map(Vec::from);
        }
        let sealed = self.inner.hpke_seal(recipient, info, plaintext, secret);
        self.recorder
            .record_response(request, sealed.clone().map(Bytes::from));
        sealed
    }

    fn hpke_open(&self, seed: &[u8; 32], info: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let len = sealed.len().saturating_sub(HPKE_OVERHEAD);
        if let Some(text) = self
            .recorder
            .replayed_response(CryptoRequest::HpkeOpen, len)
        {
            return text.map(Vec::from);
        }
        let text = self.inner.hpke_open(seed, info, sealed);
        let output = text
            .as_deref()
            .map(|text| redact::redact_unsealed(info, text));
        self.recorder
            .record_response(CryptoRequest::HpkeOpen, output);
        text
    }

    fn observe_random(&self, bytes: &mut [u8]) {
        self.recorder
            .record_or_replay_bytes(CryptoRequest::Random, bytes);
    }

    fn observe_comparison(&self, is_equal: bool) -> bool {
        self.recorder
            .record_or_replay_verdict(CryptoRequest::Compare, || is_equal)
    }
}

/// A signer that writes its signatures to a flight recording, or returns the recorded signatures
/// during a replay.
struct RecordingSigner {
    inner: Box<dyn Signer>,
    recorder: Recorder,
}

impl Signer for RecordingSigner {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        let mut signature = self.inner.sign(message);
        self.recorder
            .record_or_replay_bytes(CryptoRequest::Sign, &mut signature);
        signature
    }
}

/// A wrapper around an ephemeral X25519 key for the flight recorder. It records, or replays, the
/// public key and whether the key agreement succeeded.
struct RecordingEphemeral {
    inner: Box<dyn Ephemeral>,
    public: [u8; 32],
    recorder: Recorder,
}

impl Ephemeral for RecordingEphemeral {
    fn public(&self) -> [u8; 32] {
        self.public
    }

    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        let shared = self.inner.agree(peer);
        let succeeded = self
            .recorder
            .record_or_replay_verdict(CryptoRequest::Agree, || shared.is_some());
        shared.filter(|_| succeeded)
    }
}

/// A wrapper around an AEAD cipher that writes redacted plaintexts to a flight recording after
/// decryption, or returns the recorded plaintexts during a replay.
struct RecordingAead {
    inner: Box<dyn Aead>,
    recorder: Recorder,
}

impl Aead for RecordingAead {
    fn seal(&self, counter: u64, associated: &[u8], text: &mut [u8]) -> [u8; TAG_LEN] {
        self.inner.seal(counter, associated, text)
    }

    fn open<'a>(
        &self,
        counter: u64,
        associated: &[u8],
        sealed: &'a mut [u8],
    ) -> Option<&'a mut [u8]> {
        // A recorded plaintext of another length means that the replay has diverged.
        let len = sealed.len().saturating_sub(TAG_LEN);
        if let Some(text) = self.recorder.replayed_response(CryptoRequest::Open, len) {
            let out = &mut sealed[..len];
            out.copy_from_slice(&text?);
            return Some(out);
        }
        let opened = self.inner.open(counter, associated, sealed);
        let output = opened.as_deref().map(|text| {
            let mut text = text.to_vec();
            redact::redact_plaintext(associated, &mut text);
            Bytes::from(text)
        });
        self.recorder.record_response(CryptoRequest::Open, output);
        opened
    }
}

/// A crypto provider that accepts every signature without verifying it. It must never be given to a
/// node that has peers.
#[derive(Debug)]
pub(crate) struct SkipVerification;

impl CryptoProvider for SkipVerification {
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

//! The crypto provider of a node that is recorded.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt;

use bytes::Bytes;
use zeroize::Zeroizing;

use super::{CryptoRequest, Recorder, redact};
use crate::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, Signer, TAG_LEN};

/// Notes what another provider says, or says what the recording has; what is secret passes by.
#[derive(Clone)]
pub(crate) struct RecordingCrypto {
    pub(crate) inner: Arc<dyn CryptoProvider>,
    pub(crate) recorder: Recorder,
    /// Whether signatures are recorded: the ledger's are, for they are hashed, stored, and public in the community. Those of
    /// links and posts are not: nobody shall prove with a recording what it was that a post said.
    pub(crate) records_signatures: bool,
}

impl fmt::Debug for RecordingCrypto {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Taped").field(&self.inner).finish()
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

    fn observe_random(&self, bytes: &mut [u8]) {
        self.recorder
            .record_or_replay_bytes(CryptoRequest::Random, bytes);
    }

    fn observe_comparison(&self, is_equal: bool) -> bool {
        self.recorder
            .record_or_replay_verdict(CryptoRequest::Compare, || is_equal)
    }
}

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
        let is_good = self
            .recorder
            .record_or_replay_verdict(CryptoRequest::Agree, || shared.is_some());
        shared.filter(|_| is_good)
    }
}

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
        // The recorded text must have this length. If it has another one, the node opens something else than it did then.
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

//! The crypto provider of a node that is recorded.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt;

use bytes::Bytes;
use zeroize::Zeroizing;

use super::{CryptoQuestion, Recorder, shade};
use crate::crypto::{Aead, Crypto, Ephemeral, Signer, Suite, TAG_LEN};

/// Notes what another provider says, or says what the recording has; what is secret passes by.
#[derive(Clone)]
pub(crate) struct Taped {
    pub(crate) inner: Arc<dyn Crypto>,
    pub(crate) recorder: Recorder,
    /// Whether signatures are recorded: the ledger's are, for they are hashed, stored, and public in the community. Those of
    /// links and posts are not: nobody shall prove with a recording what it was that a post said.
    pub(crate) signs: bool,
}

impl fmt::Debug for Taped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Taped").field(&self.inner).finish()
    }
}

impl Crypto for Taped {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        let inner = self.inner.ephemeral(secret);
        let mut public = inner.public();
        self.recorder.bytes(CryptoQuestion::Public, &mut public);
        Box::new(TapedEphemeral {
            inner,
            public,
            recorder: self.recorder.clone(),
        })
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        let inner = self.inner.signer(seed);
        if self.signs {
            Box::new(TapedSigner {
                inner,
                recorder: self.recorder.clone(),
            })
        } else {
            inner
        }
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        self.recorder.verdict(CryptoQuestion::Verify, || {
            self.inner.verify(key, message, signature)
        })
    }

    fn aead(&self, suite: Suite, key: &[u8; 32]) -> Box<dyn Aead> {
        Box::new(TapedAead {
            inner: self.inner.aead(suite, key),
            recorder: self.recorder.clone(),
        })
    }

    fn drawn(&self, bytes: &mut [u8]) {
        self.recorder.bytes(CryptoQuestion::Draw, bytes);
    }

    fn compared(&self, is_equal: bool) -> bool {
        self.recorder.verdict(CryptoQuestion::Compare, || is_equal)
    }
}

struct TapedSigner {
    inner: Box<dyn Signer>,
    recorder: Recorder,
}

impl Signer for TapedSigner {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        let mut signature = self.inner.sign(message);
        self.recorder.bytes(CryptoQuestion::Sign, &mut signature);
        signature
    }
}

struct TapedEphemeral {
    inner: Box<dyn Ephemeral>,
    public: [u8; 32],
    recorder: Recorder,
}

impl Ephemeral for TapedEphemeral {
    fn public(&self) -> [u8; 32] {
        self.public
    }

    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        let shared = self.inner.agree(peer);
        let is_good = self
            .recorder
            .verdict(CryptoQuestion::Agree, || shared.is_some());
        shared.filter(|_| is_good)
    }
}

struct TapedAead {
    inner: Box<dyn Aead>,
    recorder: Recorder,
}

impl Aead for TapedAead {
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
        if let Some(text) = self.recorder.played(CryptoQuestion::Open, len) {
            let out = &mut sealed[..len];
            out.copy_from_slice(&text?);
            return Some(out);
        }
        let opened = self.inner.open(counter, associated, sealed);
        let said = opened.as_deref().map(|text| {
            let mut text = text.to_vec();
            shade::hide(associated, &mut text);
            Bytes::from(text)
        });
        self.recorder.note(CryptoQuestion::Open, said);
        opened
    }
}

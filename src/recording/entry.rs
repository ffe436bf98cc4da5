//! The types stored in a node's flight recording: its start arguments, inputs, outputs and crypto
//! results.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::SkipVerification;
use crate::identity::{BotId, CommunityId};
use crate::node::{Config, Input, StorageItem};
use crate::protocol::membership::{Bootstrap, Genesis, InvalidGenesis, redact_item};
use crate::time::Instant;

/// One event in a node's flight recording, such as an input or an output. Events are stored in the
/// order in which they occurred.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RecordingEntry {
    /// An input to the node, with the host's monotonic time.
    Input(Instant, Input),
    /// A recorded result that the crypto provider or random generator returned while the node
    /// processed an input.
    Crypto(CryptoResponse),
    /// The formatted return value or error of a recorded node method that can fail.
    Result(String),
    /// A one-line summary of an output that the host polled from the recorded node.
    Output(String),
}

/// The arguments with which the recorded node was started, without secrets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RecordedStart {
    pub(crate) node: BotId,
    pub(crate) now: Instant,
    pub(crate) config: Config,
    /// The genesis block of a founding member's membership ledger, which the flight recording
    /// stores separately from the node's `config`.
    ///
    /// Deserialising a `Config` verifies its genesis with the default provider. That would reject
    /// recordings of nodes with another provider, such as those of the simulator.
    genesis: Option<Bytes>,
    /// The persisted state from which the recorded node was restored, or `None` if it was started
    /// without any (`Node::new`).
    pub(crate) items: Option<Vec<StorageItem>>,
}

impl RecordedStart {
    /// Captures the arguments of a node's start for a flight recording, redacting invitation tokens
    /// and, where possible, the community id.
    pub(super) fn new(
        node: BotId,
        now: Instant,
        config: &Config,
        items: Option<&[StorageItem]>,
    ) -> Self {
        let mut items = items.map(<[StorageItem]>::to_vec);
        for item in items.iter_mut().flatten() {
            item.value = redact_item(&item.key, &item.value);
        }
        let mut config = config.clone();
        if config.membership.is_none() && config.data.is_none() {
            // The id then affects only handshakes and signatures, whose checks are replayed from
            // the recording.
            config.community = CommunityId::from_bytes([0; 32]);
        }
        let genesis = match config.membership.take() {
            Some(Bootstrap::Genesis(genesis)) => Some(genesis.to_bytes().into()),
            other => {
                config.membership = other;
                None
            }
        };
        Self {
            node,
            now,
            config,
            genesis,
            items,
        }
    }

    /// Moves the recorded genesis block back into the node's configuration, without verifying its
    /// signatures.
    pub(super) fn attach_genesis(&mut self) -> Result<(), InvalidGenesis> {
        if let Some(bytes) = self.genesis.take() {
            let genesis = Box::new(Genesis::from_bytes(&bytes, &SkipVerification)?);
            self.config.membership = Some(Bootstrap::Genesis(genesis));
        }
        Ok(())
    }
}

/// A kind of request to the crypto provider or the random generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CryptoRequest {
    /// Generation of a random value that is not secret, such as a challenge or jitter.
    Random,
    /// Generation of an ephemeral X25519 key. The flight recording stores only the public key.
    EphemeralKey,
    /// An X25519 key agreement. The flight recording stores only whether it succeeded.
    Agree,
    /// Verification of a signature.
    Verify,
    /// Comparison of a value with a secret, or with a value derived from one.
    Compare,
    /// An AEAD decryption. The flight recording stores the plaintext, with sensitive content
    /// redacted.
    Open,
    /// Creation of a signature that the flight recording stores. Signatures for handshakes and
    /// posts are not stored.
    Sign,
    /// An HPKE encryption. The flight recording stores the ciphertext.
    HpkeSeal,
    /// An HPKE decryption. The flight recording stores the plaintext, unless it is a direct
    /// message.
    HpkeOpen,
}

impl core::fmt::Display for CryptoRequest {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Random => "random value",
            Self::EphemeralKey => "ephemeral key",
            Self::Agree => "key agreement",
            Self::Verify => "signature verification",
            Self::Compare => "comparison with a secret",
            Self::Open => "decryption",
            Self::Sign => "signature",
            Self::HpkeSeal => "end-to-end encryption",
            Self::HpkeOpen => "end-to-end decryption",
        })
    }
}

/// The recorded outcome of a [`CryptoRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CryptoResponse {
    pub(crate) request: CryptoRequest,
    /// The output bytes of the recorded crypto operation. Empty for a successful check such as a
    /// signature verification, and `None` if the operation failed.
    pub(crate) output: Option<Bytes>,
}

impl fmt::Display for CryptoResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.output {
            None => write!(f, "{}: failed", self.request),
            Some(bytes) if bytes.is_empty() => write!(f, "{}: succeeded", self.request),
            Some(bytes) => write!(f, "{}: {} bytes", self.request, bytes.len()),
        }
    }
}

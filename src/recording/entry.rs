//! What stands in a recording.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::identity::{BotId, CommunityId};
use crate::node::{Config, Input, StorageItem};
use crate::protocol::join::Applicant;
use crate::time::Instant;

/// Something that happened, in order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RecordingEntry {
    Input(Instant, Input),
    Crypto(CryptoResponse),
    /// What an input that can be refused came to.
    Result(String),
    /// A polled output.
    Output(String),
}

/// What a node was started with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RecordedStart {
    pub(crate) node: BotId,
    pub(crate) now: Instant,
    pub(crate) config: Config,
    /// Nothing when it was not started from records.
    pub(crate) items: Option<Vec<StorageItem>>,
}

impl RecordedStart {
    pub(super) fn new(
        node: BotId,
        now: Instant,
        config: &Config,
        items: Option<&[StorageItem]>,
    ) -> Self {
        let mut items = items.map(<[StorageItem]>::to_vec);
        for item in items.iter_mut().flatten() {
            item.value = Applicant::without_token(&item.key, &item.value);
        }
        let mut config = config.clone();
        if config.ledger.is_none() && config.namespaces.is_none() {
            // Then it is in no output, and its tags are answered by the recording.
            config.community = CommunityId::from_bytes([0; 32]);
        }
        Self {
            node,
            now,
            config,
            items,
        }
    }
}

/// What crypto or chance is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum CryptoRequest {
    /// Something that is drawn, or follows from a secret.
    #[error("a draw")]
    Random,
    #[error("an ephemeral key")]
    EphemeralKey,
    /// Whether an exchange gives a secret.
    #[error("an exchange")]
    Agree,
    #[error("a check of a signature")]
    Verify,
    /// Whether something equals a secret, or what follows from one.
    #[error("a comparison with a secret")]
    Compare,
    #[error("an opening of what is sealed")]
    Open,
    /// A signature of the ledger's.
    #[error("a signature")]
    Sign,
}

/// What crypto or chance said.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CryptoResponse {
    pub(crate) request: CryptoRequest,
    /// Nothing for a no, and no bytes for a yes.
    pub(crate) output: Option<Bytes>,
}

impl fmt::Display for CryptoResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.output {
            None => write!(f, "{}: no", self.request),
            Some(bytes) if bytes.is_empty() => write!(f, "{}: yes", self.request),
            Some(bytes) => write!(f, "{}: {} bytes", self.request, bytes.len()),
        }
    }
}

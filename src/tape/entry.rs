//! What stands in a recording.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::identity::{BotId, CommunityId};
use crate::node::{Config, Input, Record};
use crate::protocol::join::Applicant;
use crate::time::Instant;

/// Something that happened, in order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum TapeEntry {
    Input(Instant, Input),
    Answer(CryptoAnswer),
    /// What an input that can be refused came to.
    Result(String),
    /// A polled output.
    Output(String),
}

/// What a node was started with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TapeStart {
    pub(crate) node: BotId,
    pub(crate) now: Instant,
    pub(crate) config: Config,
    /// Nothing when it was not started from records.
    pub(crate) records: Option<Vec<Record>>,
}

impl TapeStart {
    pub(super) fn new(
        node: BotId,
        now: Instant,
        config: &Config,
        records: Option<&[Record]>,
    ) -> Self {
        let mut records = records.map(<[Record]>::to_vec);
        for record in records.iter_mut().flatten() {
            record.value = Applicant::without_token(&record.key, &record.value);
        }
        let mut config = config.clone();
        if config.ledger.is_none() && config.data.is_none() {
            // Then it is in no output, and its tags are answered by the recording.
            config.community = CommunityId::from_bytes([0; 32]);
        }
        Self {
            node,
            now,
            config,
            records,
        }
    }
}

/// What crypto or chance is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum CryptoQuestion {
    /// Something that is drawn, or follows from a secret.
    #[error("a draw")]
    Draw,
    #[error("an ephemeral key")]
    Public,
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
pub(crate) struct CryptoAnswer {
    pub(crate) to: CryptoQuestion,
    /// Nothing for a no, and no bytes for a yes.
    pub(crate) said: Option<Bytes>,
}

impl fmt::Display for CryptoAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.said {
            None => write!(f, "{}: no", self.to),
            Some(bytes) if bytes.is_empty() => write!(f, "{}: yes", self.to),
            Some(bytes) => write!(f, "{}: {} bytes", self.to, bytes.len()),
        }
    }
}

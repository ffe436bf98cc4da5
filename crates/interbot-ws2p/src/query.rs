//! Requests and responses, and their version 1 encoding (WS-13).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::Value;

use crate::document::{Document, DocumentKind};
use crate::frame::quoted;
use crate::text::{Blockstamp, parse_hash};
use crate::{MAX_FRAME_LEN, MAX_RESPONSE_LEN};

/// Maximum number of blocks in one response, as in Duniter.
pub const MAX_BLOCKS: u64 = 5_000;
/// Number of blocks in a chunk. The last block of each chunk is a milestone.
pub(super) const CHUNK_SIZE: u64 = 250;
const MILESTONES_PER_PAGE: u64 = 50;
/// Number of most recent blocks that may still be replaced by a fork, and are not milestones.
const FORK_WINDOW: u64 = 100;

/// A request to a peer. Includes all requests of Duniter 1.8 and of version 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Query {
    /// Requests all peer documents that the peer has stored (version 1 only).
    KnownPeers,
    /// Requests the peer's own peer document (version 1 only).
    PeerDocument,
    /// Requests the pending identities that have enough certifications.
    PendingRequirements {
        /// The minimum number of certifications.
        min_cert: u64,
    },
    /// Requests consecutive blocks. The response has fewer if the chain ends or the frame is full.
    Blocks {
        /// The number of blocks, at most [`MAX_BLOCKS`].
        count: u64,
        /// The number of the first block.
        from: u64,
    },
    /// Requests one block.
    Block {
        /// The number of the block.
        number: u64,
    },
    /// Requests the peer's current block. In version 2 the response is only its blockstamp.
    Current,
    /// Requests the number of pages of milestones (version 1 only).
    MilestonesPage,
    /// Requests a page of milestones, which are every 250th block (version 1 only).
    Milestones {
        /// The page number, starting at 1.
        page: u64,
    },
    /// Requests the hashes of consecutive blocks (version 2 only).
    Hashes {
        /// The number of hashes, at most [`MAX_BLOCKS`].
        count: u64,
        /// The number of the first block.
        from: u64,
    },
    /// Requests a chunk of up to 250 blocks (version 2 only).
    Chunk {
        /// The last block of the chunk, whose hash identifies the branch.
        last: Blockstamp,
    },
    /// Requests a limited number of pending identities that have enough certifications (version 2
    /// only).
    WotPool {
        /// The maximum number of identities.
        max_count: u64,
        /// The minimum number of certifications.
        min_cert: u64,
    },
    /// Asks the host for the chunks to announce in the handshake of an inbound version 2 sync link.
    /// It cannot be sent to a peer.
    SyncTarget {
        /// The last block that the peer wants, if it named one.
        last: Option<Blockstamp>,
    },
}

/// The host's reply to a peer's request, as JSON text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The requested data.
    Body(String),
    /// An error, which may be any JSON value.
    Error(String),
}

impl Reply {
    /// Returns the empty error object, which Duniter sends for errors that have no message.
    pub(super) fn unknown() -> Self {
        Self::Error("{}".into())
    }
}

/// Read access to the host's chain, for [`Query::reply_from_store`].
pub trait BlockSource {
    /// Returns the number of the current block, or `None` if the chain is empty.
    fn current(&self) -> Option<u64>;
    /// Returns a block as a JSON object, or `None` if it is not stored.
    fn block(&self, number: u64) -> Option<&str>;
    /// Returns the blockstamp of a block, or `None` if it is not stored.
    ///
    /// The default implementation parses the block. Override it if the hash is readily available.
    fn stamp(&self, number: u64) -> Option<Blockstamp> {
        let block: Value = serde_json::from_str(self.block(number)?).ok()?;
        Some(Blockstamp {
            number,
            hash: parse_hash(block.get("hash")?.as_str()?)?,
        })
    }
    /// Returns the pending identities with at least the given number of certifications, as
    /// `{"identities":[…]}`. The default implementation returns none.
    fn pending(&self, _min_cert: u64) -> String {
        r#"{"identities":[]}"#.into()
    }
}

/// Returns the blocks with the given `numbers`, up to the first that is missing or would exceed the
/// size limit of a response.
pub(super) fn blocks_that_fit(
    store: &impl BlockSource,
    mut numbers: impl Iterator<Item = u64>,
) -> Vec<&str> {
    let mut remaining = MAX_RESPONSE_LEN - MAX_FRAME_LEN;
    let next = || {
        let block = store.block(numbers.next()?)?;
        remaining = remaining.checked_sub(block.len())?;
        Some(block)
    };
    core::iter::from_fn(next).collect()
}

impl Query {
    /// Returns the name of the request, such as `BLOCKS_CHUNK`.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::KnownPeers => "KNOWN_PEERS",
            Self::PeerDocument => "PEER_DOCUMENT",
            Self::PendingRequirements { .. } => "WOT_REQUIREMENTS_OF_PENDING",
            Self::Blocks { .. } => "BLOCKS_CHUNK",
            Self::Block { .. } => "BLOCK_BY_NUMBER",
            Self::Current => "CURRENT",
            Self::MilestonesPage => "MILESTONES_PAGE",
            Self::Milestones { .. } => "MILESTONES",
            Self::Hashes { .. } => "BLOCKS_HASHS",
            Self::Chunk { .. } => "CHUNK_BY_HASH",
            Self::WotPool { .. } => "WOT_POOL",
            Self::SyncTarget { .. } => "SYNC_INFO",
        }
    }

    /// Encodes the body of the version 1 request, or returns `None` if version 1 has no such
    /// request.
    pub(super) fn to_body(self) -> Option<String> {
        let params = match self {
            Self::PendingRequirements { min_cert } => format!(r#"{{"minCert":{min_cert}}}"#),
            Self::Blocks { count, from } => format!(r#"{{"count":{count},"fromNumber":{from}}}"#),
            Self::Block { number } => format!(r#"{{"number":{number}}}"#),
            Self::Milestones { page } => format!(r#"{{"page":{page}}}"#),
            Self::KnownPeers | Self::PeerDocument | Self::Current | Self::MilestonesPage => {
                "{}".into()
            }
            Self::Hashes { .. }
            | Self::Chunk { .. }
            | Self::WotPool { .. }
            | Self::SyncTarget { .. } => return None,
        };
        Some(format!(r#"{{"name":"{}","params":{params}}}"#, self.name()))
    }

    /// Decodes the body of a version 1 request. The error is the reply that Duniter would send.
    pub(super) fn decode(body: &Value) -> Result<Self, Reply> {
        let number = |name| {
            let params = body
                .get("params")
                .filter(|params| params.is_object())
                .ok_or_else(Reply::unknown)?;
            // Duniter also accepts numeric strings.
            let value = params
                .get(name)
                .and_then(|param| param.as_u64().or_else(|| param.as_str()?.parse().ok()));
            value.ok_or_else(|| Reply::Error(quoted(&format!("Wrong param `{name}`"))))
        };
        let Some(name) = body.get("name") else {
            return Err(Reply::Body("{}".into()));
        };
        match name.as_str().unwrap_or_default() {
            "KNOWN_PEERS" => Ok(Self::KnownPeers),
            "PEER_DOCUMENT" => Ok(Self::PeerDocument),
            "WOT_REQUIREMENTS_OF_PENDING" => Ok(Self::PendingRequirements {
                min_cert: number("minCert")?,
            }),
            "BLOCKS_CHUNK" => match (number("count")?, number("fromNumber")?) {
                (count, _) if count > MAX_BLOCKS => Err(Reply::Error(quoted("Count is too high"))),
                (count, from) => Ok(Self::Blocks { count, from }),
            },
            "BLOCK_BY_NUMBER" => Ok(Self::Block {
                number: number("number")?,
            }),
            "CURRENT" => Ok(Self::Current),
            "MILESTONES_PAGE" => Ok(Self::MilestonesPage),
            "MILESTONES" => Ok(Self::Milestones {
                page: number("page")?,
            }),
            _ => Err(Reply::unknown()),
        }
    }

    /// Builds the version 1 reply from `store`.
    ///
    /// Requests for peer documents and version 2 requests yield an error. Use
    /// [`Ws2p::reply_from_store`](crate::Ws2p::reply_from_store) to serve those too.
    #[must_use]
    pub fn reply_from_store(&self, store: &impl BlockSource) -> Reply {
        let current = store.current();
        let list = |numbers: &mut dyn Iterator<Item = u64>| {
            format!("[{}]", blocks_that_fit(store, numbers).join(","))
        };
        let pages = current.map_or(0, |current| {
            current.saturating_sub(FORK_WINDOW) / CHUNK_SIZE / MILESTONES_PER_PAGE
        });
        let sizes = format!(
            r#""totalPages":{pages},"chunkSize":{CHUNK_SIZE},"milestonesPerPage":{MILESTONES_PER_PAGE}"#
        );
        match *self {
            Self::KnownPeers | Self::PeerDocument => Reply::unknown(),
            Self::Hashes { .. }
            | Self::Chunk { .. }
            | Self::WotPool { .. }
            | Self::SyncTarget { .. } => Reply::unknown(),
            Self::PendingRequirements { min_cert } => Reply::Body(store.pending(min_cert)),
            Self::Blocks { count, from } => {
                let last = current.map_or(0, |current| current.saturating_add(1));
                Reply::Body(list(&mut (from..last.min(from.saturating_add(count)))))
            }
            Self::Block { number } => store
                .block(number)
                .map_or_else(Reply::unknown, |block| Reply::Body(block.into())),
            Self::Current => Reply::Body(
                current
                    .and_then(|number| store.block(number))
                    .unwrap_or("null")
                    .into(),
            ),
            Self::MilestonesPage => Reply::Body(format!("{{{sizes}}}")),
            Self::Milestones { page } if (1..=pages).contains(&page) => {
                let first = (page - 1) * MILESTONES_PER_PAGE + 1;
                let blocks = list(
                    &mut (first..first + MILESTONES_PER_PAGE)
                        .map(|milestone| milestone * CHUNK_SIZE - 1),
                );
                Reply::Body(format!(
                    r#"{{{sizes},"currentPage":{page},"blocks":{blocks}}}"#
                ))
            }
            Self::Milestones { .. } => Reply::Error(
                r#"{"httpCode":400,"uerr":{"ucode":2035,"message":"Incorrect page number"}}"#
                    .into(),
            ),
        }
    }
}

/// The outcome of a request that this node sent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// The requested block, or `None` if the peer has no block.
    Block(Option<Document>),
    /// Blocks or peer documents, up to the first one that fails verification.
    Documents(Vec<Document>),
    /// The peer's current blockstamp (version 2 only).
    CurrentBlockstamp(Blockstamp),
    /// The hashes of consecutive blocks (version 2 only).
    Hashes(Vec<[u8; 32]>),
    /// Pending identities or milestones, as unverified JSON.
    Json(String),
    /// The peer does not have the requested data (version 2 only).
    Empty,
    /// The peer responded with this error, as JSON.
    Error(String),
    /// The response does not match the request, or failed verification.
    Invalid,
    /// The request timed out, or the link was closed.
    NoResponse,
}

impl Response {
    pub(super) fn decode(
        query: Query,
        body: Value,
        document: impl Fn(DocumentKind, Value) -> Option<Document>,
    ) -> Self {
        let list = |kind, body| match body {
            Value::Array(items) => Self::Documents(
                items
                    .into_iter()
                    .map_while(|item| document(kind, item))
                    .collect(),
            ),
            _ => Self::Invalid,
        };
        match query {
            Query::Block { .. } | Query::Current if body.is_null() => Self::Block(None),
            Query::Block { .. } | Query::Current => document(DocumentKind::Block, body)
                .map_or(Self::Invalid, |block| Self::Block(Some(block))),
            Query::Blocks { .. } => list(DocumentKind::Block, body),
            Query::KnownPeers => list(DocumentKind::Peer, body),
            Query::PeerDocument => document(DocumentKind::Peer, body)
                .map_or(Self::Invalid, |peer| Self::Documents([peer].into())),
            Query::PendingRequirements { .. }
            | Query::MilestonesPage
            | Query::Milestones { .. } => Self::Json(body.to_string()),
            Query::Hashes { .. }
            | Query::Chunk { .. }
            | Query::WotPool { .. }
            | Query::SyncTarget { .. } => Self::Invalid,
        }
    }
}

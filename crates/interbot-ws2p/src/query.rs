//! Requests and responses, and their version 1 encoding (WS-13).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::Value;

use crate::document::{Document, DocumentKind};
use crate::frame::{MAX_CONTAINERS, count_containers, quoted};
use crate::text::{Blockstamp, parse_hash};
use crate::{MAX_FRAME_LEN, MAX_RESPONSE_LEN};

/// Maximum number of blocks in one response, as in Duniter.
pub const MAX_BLOCKS: u64 = 5_000;
/// Maximum total length in bytes of the documents in one response. The rest of the frame is for
/// their separators and the envelope.
pub(super) const MAX_BODY_LEN: usize = MAX_RESPONSE_LEN - MAX_FRAME_LEN;
/// Maximum number of arrays and objects in the documents of one response. The deepest envelope,
/// that of a page of milestones, has three more.
pub(super) const MAX_BODY_CONTAINERS: usize = MAX_CONTAINERS - 3;
/// Number of blocks in a chunk, the unit in which the blockchain is downloaded. The last block of
/// each chunk serves as a checkpoint, which Duniter calls a milestone.
pub(super) const CHUNK_SIZE: u64 = 250;
const MILESTONES_PER_PAGE: u64 = 50;
/// The maximum depth of a blockchain fork, in blocks. Blocks this close to the chain tip may still
/// be replaced, so they are not served as checkpoints (milestones).
const FORK_WINDOW: u64 = 100;

/// A request to a peer. The variants cover all request types of WS2P version 1, as in Duniter 1.8,
/// and of WS2P version 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Query {
    /// Requests the signed endpoint lists (peer documents) that the peer has stored, up to 7 MiB
    /// (WS2P version 1 only).
    KnownPeers,
    /// Requests the peer's own signed endpoint list (peer document; WS2P version 1 only).
    PeerDocument,
    /// Requests the identities that are waiting to join Duniter's web of trust and have enough
    /// certifications.
    PendingRequirements {
        /// The minimum number of web-of-trust certifications that a pending identity needs to be
        /// returned.
        min_cert: u64,
    },
    /// Requests consecutive blocks of the blockchain. The response has fewer if the chain ends or
    /// the frame is full.
    Blocks {
        /// The number of blockchain blocks to return, at most [`MAX_BLOCKS`].
        count: u64,
        /// The blockchain height of the first requested block.
        from: u64,
    },
    /// Requests one block of the blockchain by its height.
    Block {
        /// The blockchain height of the requested block.
        number: u64,
    },
    /// Requests the tip of the peer's blockchain. In WS2P version 2 the response has only the
    /// block's number and hash.
    Current,
    /// Requests the number of pages in the peer's paginated list of checkpoint blocks (milestones),
    /// which are every 250th block of the blockchain (WS2P version 1 only).
    MilestonesPage,
    /// Requests one page of the peer's paginated list of milestones, which are every 250th block of
    /// the chain (WS2P version 1 only).
    Milestones {
        /// The requested page of the paginated list of checkpoint blocks (milestones), starting at
        /// 1.
        page: u64,
    },
    /// Requests the hashes of consecutive blocks (version 2 only).
    Hashes {
        /// The number of block hashes to return, at most [`MAX_BLOCKS`].
        count: u64,
        /// The blockchain height of the first block whose hash is requested.
        from: u64,
    },
    /// Requests a chunk, which is a run of up to 250 consecutive blocks of the blockchain (WS2P
    /// version 2 only).
    Chunk {
        /// The last block of the requested run of blocks. Its hash identifies the blockchain fork.
        last: Blockstamp,
    },
    /// Requests a limited number of the identities that are waiting to join Duniter's web of trust
    /// and have enough certifications (WS2P version 2 only).
    WotPool {
        /// The maximum number of pending web-of-trust identities to return.
        max_count: u64,
        /// The minimum number of web-of-trust certifications that a pending identity needs to be
        /// returned.
        min_cert: u64,
    },
    /// An internal query to the host, never sent to a peer: which blockchain blocks can it serve?
    /// The answer is announced to a peer that connects to download the blockchain with WS2P version
    /// 2.
    SyncTarget {
        /// The block up to which the peer wants to download the blockchain, if it named one.
        last: Option<Blockstamp>,
    },
}

/// The host's reply to a peer's request, as JSON text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The JSON body of a successful reply.
    Body(String),
    /// An error reply to the peer's request, encoded as any JSON value.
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
    /// Returns the number and hash of the block at height `number`, or `None` if it is not stored.
    ///
    /// The default implementation parses the block. Override it if the hash is readily available.
    fn stamp(&self, number: u64) -> Option<Blockstamp> {
        let block: Value = serde_json::from_str(self.block(number)?).ok()?;
        Some(Blockstamp {
            number,
            hash: parse_hash(block.get("hash")?.as_str()?)?,
        })
    }
    /// Returns the identities that are waiting to join the web of trust and have at least the given
    /// number of certifications, as `{"identities":[…]}`. The default implementation returns none.
    fn pending(&self, _min_cert: u64) -> String {
        r#"{"identities":[]}"#.into()
    }
}

/// Returns the stored blockchain blocks at the heights in `numbers`. Stops at the first block that
/// is missing, or that would make the response exceed a limit of WS-2.
pub(super) fn blocks_that_fit(
    store: &impl BlockSource,
    mut numbers: impl Iterator<Item = u64>,
) -> Vec<&str> {
    let mut bytes_left = MAX_BODY_LEN;
    let mut containers_left = MAX_BODY_CONTAINERS;
    let next = || {
        let block = store.block(numbers.next()?)?;
        bytes_left = bytes_left.checked_sub(block.len())?;
        containers_left = containers_left.checked_sub(count_containers(block))?;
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

    /// Decodes the JSON body of a WS2P version 1 request. If it is invalid, returns the error reply
    /// that Duniter would send.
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

    /// Builds the WS2P version 1 reply to this request from the blockchain in `store`.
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
    /// The requested Duniter block, or `None` if the peer has no block to return.
    Block(Option<Document>),
    /// The Duniter blocks or peer documents that the peer returned, cut off at the first one that
    /// fails verification.
    Documents(Vec<Document>),
    /// The number and hash of the peer's chain tip (WS2P version 2 only).
    CurrentBlockstamp(Blockstamp),
    /// The hashes of consecutive blocks (version 2 only).
    Hashes(Vec<[u8; 32]>),
    /// The unverified JSON response to a request for pending web-of-trust identities or for
    /// checkpoint blocks (milestones).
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

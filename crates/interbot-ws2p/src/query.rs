//! What nodes ask each other, and how they answer.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::Value;

use super::document::{Document, DocumentKind};
use super::frame::quoted;
use super::text::{Blockstamp, parse_hash};
use super::{MAX_FRAME_LEN, MAX_RESPONSE_LEN};

/// Most blocks in one answer, by the reference.
pub const MAX_BLOCKS: u64 = 5_000;
/// Blocks between two milestones, milestones on a page, and how far a chain may still fork.
pub(super) const CHUNK_SIZE: u64 = 250;
const MILESTONES_PER_PAGE: u64 = 50;
const FORK_WINDOW: u64 = 100;

/// A request. All names that Duniter 1.8 knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Query {
    /// All peer documents that the node has.
    KnownPeers,
    /// Its own.
    PeerDocument,
    /// Identities that are not members yet and have at least so many certifications.
    PendingRequirements {
        /// How many.
        min_cert: u64,
    },
    /// Some blocks, in their order; fewer if the chain ends before, or if no more fit into an answer.
    Blocks {
        /// How many; at most [`MAX_BLOCKS`].
        count: u64,
        /// The number of the first.
        from: u64,
    },
    /// One block.
    Block {
        /// Its number.
        number: u64,
    },
    /// The newest block.
    Current,
    /// How many pages of milestones there are.
    MilestonesPage,
    /// One page of them: every 250th block, for who fetches the whole chain.
    Milestones {
        /// The first is 1.
        page: u64,
    },
    /// The hashes of some blocks, in their order; only in version 2.
    Hashes {
        /// How many; at most [`MAX_BLOCKS`].
        count: u64,
        /// The number of the first.
        from: u64,
    },
    /// A chunk of the chain by its last block, which tells it from that of another branch; only in version 2. There are 250 blocks in
    /// one, or fewer at the end of the chain.
    Chunk {
        /// The last block.
        last: Blockstamp,
    },
    /// As [`PendingRequirements`](Self::PendingRequirements), and at most so many identities; only in version 2.
    WotPool {
        /// At most so many.
        max_count: u64,
        /// How many certifications each has at least.
        min_cert: u64,
    },
    /// The chunks of the chain, asked by who comes to fetch it; only in version 2, and only while hands are shaken.
    SyncTarget {
        /// The last block of the only chunk that is wanted, if it is one.
        last: Option<Blockstamp>,
    },
}

/// An answer, as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// What was asked for.
    Body(String),
    /// Why there is none: any JSON.
    Error(String),
}

impl Reply {
    /// What the reference says of everything that it has no words for.
    pub(super) fn unknown() -> Self {
        Self::Error("{}".into())
    }
}

/// A store of blocks, for [`Query::answer`].
pub trait BlockSource {
    /// The number of the newest block.
    fn current(&self) -> Option<u64>;
    /// A block as a JSON object.
    fn block(&self, number: u64) -> Option<&str>;
    /// The number and hash of a block. Override it if you have them at hand.
    fn stamp(&self, number: u64) -> Option<Blockstamp> {
        let block: Value = serde_json::from_str(self.block(number)?).ok()?;
        Some(Blockstamp {
            number,
            hash: parse_hash(block.get("hash")?.as_str()?)?,
        })
    }
    /// Identities that are not members yet, as `{"identities":[…]}`.
    fn pending(&self, _min_cert: u64) -> String {
        r#"{"identities":[]}"#.into()
    }
}

/// Blocks up to the first that is missing, or for which an answer has no room: whoever asks takes no longer frame.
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
    /// The name on the wire.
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

    /// The request in version 1, if there is one.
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

    /// Reads a request's body; what is wrong with it is said as the reference says it.
    pub(super) fn decode(body: &Value) -> Result<Self, Reply> {
        let number = |name| {
            let params = body
                .get("params")
                .filter(|params| params.is_object())
                .ok_or_else(Reply::unknown)?;
            // A number in quotes is one to JavaScript.
            let value = params
                .get(name)
                .and_then(|item| item.as_u64().or_else(|| item.as_str()?.parse().ok()));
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

    /// The answer from a store, for what is about blocks and identities. The machine itself answers about peers.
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

/// What came of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// A block, or that there is none.
    Block(Option<Document>),
    /// Blocks, or peer documents; up to the first that is not genuine.
    Documents(Vec<Document>),
    /// The newest block, without its content; only in version 2.
    CurrentBlockstamp(Blockstamp),
    /// Hashes of blocks, in their order; only in version 2.
    Hashes(Vec<[u8; 32]>),
    /// Whatever else, as JSON.
    Json(String),
    /// The peer has nothing of the kind; only in version 2.
    Empty,
    /// The peer's word for why there is none, as JSON.
    Error(String),
    /// It is not what was asked for, or not genuine.
    Invalid,
    /// It did not come in time, or the link ended.
    NoResponse,
}

impl Response {
    pub(super) fn decode(
        query: Query,
        body: Value,
        document: impl Fn(DocumentKind, Value) -> Option<Document>,
    ) -> Self {
        let list = |kind, body| match body {
            Value::Array(all) => Self::Documents(
                all.into_iter()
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

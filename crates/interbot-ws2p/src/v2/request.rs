//! The requests and responses of WS2P version 2, and the description of the blocks that a peer can
//! download (WS-30, WS-31).

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::message::{Hash, Sig, WireKey, WireStamp};
use super::negotiation::ConnectKind;
use crate::document::Document;
use crate::frame::quoted;
use crate::query::{BlockSource, CHUNK_SIZE, MAX_BLOCKS, Query, Reply, blocks_that_fit};
use crate::text::{Blockstamp, PubKey, encode_signature, parse_signature};
use crate::{QueryId, Response};

/// A version 2 request with its id. The id 0 marks a keepalive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChainRequest {
    pub(super) id: u32,
    pub(super) body: RequestBody,
}

/// The body of a WS2P version 2 request. The position of a variant in this enum is its type code on
/// the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum RequestBody {
    /// An empty request, which serves as a keepalive.
    EmptyRequest,
    CurrentBlockstamp,
    BlocksHashs {
        begin_block_id: u32,
        blocks_count: u16,
    },
    Chunk {
        begin_block_id: u32,
        blocks_count: u16,
    },
    /// Requests the run of up to 250 blockchain blocks that ends with this block.
    ChunkByHash(WireStamp),
    /// Requests identities that are waiting to join Duniter's web of trust.
    WotPool {
        folders_count: u16,
        min_cert: u8,
    },
}

/// A version 2 response with the id of its request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReqRes {
    pub(super) id: u32,
    pub(super) body: ReqResBody,
}

/// The body of a WS2P version 2 response. The position of a variant in this enum is its status code
/// on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum ReqResBody {
    EmptyResponse,
    /// The request was refused, for the given reason.
    BadRequest(String),
    CurrentBlockstamp(WireStamp),
    BlocksHashs(Vec<Hash>),
    /// The requested Duniter blocks, each as the text of a JSON object.
    Chunk(Vec<String>),
    WotPool {
        certifications: Vec<CompactCert>,
        folders: Vec<WotFolder>,
    },
}

/// A certification, with which a member of Duniter's web of trust vouches for an identity. In this
/// compact wire form, its timestamp is only a block number, without the block's hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CompactCert {
    issuer: WireKey,
    target: WireKey,
    block_number: u32,
    signature: Sig,
}

/// An identity that is waiting to join Duniter's web of trust, with its membership request and its
/// certifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WotFolder {
    username: String,
    blockstamp: WireStamp,
    pubkey: WireKey,
    signature: Sig,
    membership: (WireStamp, Sig),
    certifications: Vec<CompactCert>,
}

/// The part of the blockchain that a peer offers for download with WS2P version 2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncTarget {
    target_blockstamp: WireStamp,
    /// For each complete chunk of 250 blocks, the hash of its last block, or zeros if the peer does
    /// not store the chunk.
    chunks_hash: Vec<Hash>,
}

impl SyncTarget {
    /// Returns the last block that the peer offers for download, or [`Blockstamp::before_genesis`]
    /// if its blockchain is empty.
    #[must_use]
    pub fn last(&self) -> Blockstamp {
        self.target_blockstamp.into()
    }

    /// Returns the last block of each chunk (run of up to 250 blocks) that the peer can serve, in
    /// ascending order, for [`Query::Chunk`].
    pub fn chunks(&self) -> impl Iterator<Item = Blockstamp> {
        let last = self.last();
        let ends = (1..)
            .map(|chunk| chunk * CHUNK_SIZE - 1)
            .zip(&self.chunks_hash);
        let ends = ends.map(|(number, hash)| Blockstamp {
            number,
            hash: *hash,
        });
        let ends = ends.filter(move |end| end.hash != [0; 32] && end.number < last.number);
        ends.chain((last != Blockstamp::before_genesis()).then_some(last))
    }

    /// Returns the description of downloadable blocks for a node whose blockchain is empty.
    pub(super) fn empty() -> Self {
        Self {
            target_blockstamp: Blockstamp::before_genesis().into(),
            chunks_hash: Vec::new(),
        }
    }

    /// Describes the blocks in `store` that a peer can download. Returns `None` if the peer asked
    /// to sync up to a block that is not in `store`.
    pub(super) fn from_store(store: &impl BlockSource, peer: ConnectKind) -> Option<Self> {
        let newest = store
            .current()
            .and_then(|number| store.stamp(number))
            .unwrap_or(Blockstamp::before_genesis());
        let last = peer.last_block().unwrap_or(newest);
        if peer
            .last_block()
            .is_some_and(|last| store.stamp(last.number) != Some(last))
        {
            return None;
        }

        let chunks = if let ConnectKind::Chunk(_) = peer {
            0
        } else {
            last.number.saturating_add(1) / CHUNK_SIZE
        };
        // A store that prunes old blocks may have the end of a chunk but not its start.
        let end = |first| store.stamp(first).and(store.stamp(first + CHUNK_SIZE - 1));
        let hash = |first| end(first).map_or([0; 32], |stamp| stamp.hash);
        let chunks_hash = (0..chunks).map(|chunk| hash(chunk * CHUNK_SIZE)).collect();
        Some(Self {
            target_blockstamp: last.into(),
            chunks_hash,
        })
    }
}

impl ChainRequest {
    /// Builds the request for `query`. Returns `None` if version 2 cannot express it.
    pub(crate) fn new(id: QueryId, query: Query) -> Option<Self> {
        let range = |from, count: u64| {
            Some((
                u32::try_from(from).ok()?,
                u16::try_from(count.min(MAX_BLOCKS)).unwrap_or(u16::MAX),
            ))
        };

        let body = match query {
            Query::Current => RequestBody::CurrentBlockstamp,
            Query::Hashes { count, from } => {
                let (begin_block_id, blocks_count) = range(from, count)?;
                RequestBody::BlocksHashs {
                    begin_block_id,
                    blocks_count,
                }
            }
            Query::Blocks { count, from } => {
                let (begin_block_id, blocks_count) = range(from, count)?;
                RequestBody::Chunk {
                    begin_block_id,
                    blocks_count,
                }
            }
            Query::Block { number } => RequestBody::Chunk {
                begin_block_id: u32::try_from(number).ok()?,
                blocks_count: 1,
            },
            Query::Chunk { last } => RequestBody::ChunkByHash(last.into()),
            Query::PendingRequirements { min_cert } | Query::WotPool { min_cert, .. } => {
                let max_count = if let Query::WotPool { max_count, .. } = query {
                    max_count
                } else {
                    u64::MAX
                };
                let min_cert = u8::try_from(min_cert).unwrap_or(u8::MAX);
                RequestBody::WotPool {
                    folders_count: u16::try_from(max_count).unwrap_or(u16::MAX),
                    min_cert,
                }
            }
            _ => return None,
        };

        Some(Self {
            id: id.0 as u32,
            body,
        })
    }
}

impl RequestBody {
    /// Converts the request into a query for the host. Returns `None` for a keepalive.
    pub(super) fn to_query(self) -> Option<Query> {
        Some(match self {
            Self::EmptyRequest => return None,
            Self::CurrentBlockstamp => Query::Current,
            Self::BlocksHashs {
                begin_block_id,
                blocks_count,
            } => Query::Hashes {
                count: blocks_count.into(),
                from: begin_block_id.into(),
            },
            Self::Chunk {
                begin_block_id,
                blocks_count,
            } => Query::Blocks {
                count: blocks_count.into(),
                from: begin_block_id.into(),
            },
            Self::ChunkByHash(last) => Query::Chunk { last: last.into() },
            Self::WotPool {
                folders_count,
                min_cert,
            } => Query::WotPool {
                max_count: folders_count.into(),
                min_cert: min_cert.into(),
            },
        })
    }
}

impl ReqResBody {
    /// Builds the WS2P version 2 response to `query` from the blockchain in `store`.
    pub(super) fn from_store(query: Query, store: &impl BlockSource) -> Self {
        let chunk = |blocks: Vec<&str>| match &blocks[..] {
            [] => Self::EmptyResponse,
            blocks => Self::Chunk(blocks.iter().copied().map(Into::into).collect()),
        };
        // Stop at the first missing block.
        let stamps = |from: u64, count| {
            (from..from.saturating_add(count)).map_while(|number| store.stamp(number))
        };

        match query {
            Query::Hashes { count, .. } | Query::Blocks { count, .. } if count > MAX_BLOCKS => {
                Self::BadRequest("Count is too high".into())
            }
            Query::Current => {
                let newest = store.current().and_then(|number| store.stamp(number));
                newest.map_or(Self::EmptyResponse, |newest| {
                    Self::CurrentBlockstamp(newest.into())
                })
            }
            Query::Hashes { count, from } => {
                Self::BlocksHashs(stamps(from, count).map(|stamp| stamp.hash).collect())
            }
            Query::Blocks { count, from } => {
                chunk(blocks_that_fit(store, from..from.saturating_add(count)))
            }
            Query::Chunk { last } if store.stamp(last.number) == Some(last) => {
                let blocks =
                    blocks_that_fit(store, last.number / CHUNK_SIZE * CHUNK_SIZE..=last.number);
                if blocks.len() as u64 == last.number % CHUNK_SIZE + 1 {
                    chunk(blocks)
                } else {
                    Self::BadRequest(
                        "The chunk is too long, or not whole here: ask for its blocks by number"
                            .into(),
                    )
                }
            }
            Query::WotPool {
                max_count,
                min_cert,
            } => Self::from_pending(&store.pending(min_cert), max_count),
            _ => Self::EmptyResponse,
        }
    }

    /// Converts the host's JSON reply into a WS2P version 2 response. Only error replies can be
    /// converted.
    pub(super) fn from_reply(reply: &Reply) -> Self {
        match reply {
            Reply::Body(_) => Self::EmptyResponse,
            Reply::Error(error) => {
                Self::BadRequest(serde_json::from_str(error).unwrap_or_else(|_| error.clone()))
            }
        }
    }

    /// Converts a JSON list of identities that are waiting to join Duniter's web of trust into a
    /// WS2P version 2 response. Skips identities that have not requested membership.
    fn from_pending(pending: &str, max_count: u64) -> Self {
        let pending: Value = serde_json::from_str(pending).unwrap_or_default();
        let identities = pending["identities"]
            .as_array()
            .map_or(&[][..], Vec::as_slice);
        let folders = identities
            .iter()
            .filter_map(WotFolder::new)
            .take(usize::try_from(max_count).unwrap_or(usize::MAX))
            .collect();
        Self::WotPool {
            certifications: Vec::new(),
            folders,
        }
    }

    /// Validates the response to `query`, using `read` to parse and verify each block (WS-30).
    pub(super) fn into_response(
        self,
        query: Query,
        read: impl Fn(&str) -> Option<Document>,
    ) -> Response {
        // A block's number and parent hash are authenticated only through its inner hash.
        let is_chain = |blocks: &[Document]| {
            let follows = |pair: &[Document]| {
                let [previous, next] = [pair[0].stamp(), pair[1].stamp()];
                previous.number.checked_add(1) == Some(next.number)
                    && pair[1].previous_hash() == Some(previous.hash)
            };
            blocks.iter().all(Document::is_content_verified) && blocks.windows(2).all(follows)
        };
        let documents = |texts: &[String]| {
            texts
                .iter()
                .map(|text| read(text))
                .collect::<Option<Vec<Document>>>()
        };

        match (query, self) {
            (_, Self::EmptyResponse) => Response::Empty,
            (_, Self::BadRequest(reason)) => Response::Error(quoted(&reason)),
            (Query::Current, Self::CurrentBlockstamp(newest)) => {
                Response::CurrentBlockstamp(newest.into())
            }
            (Query::Hashes { count, .. }, Self::BlocksHashs(hashes))
                if hashes.len() as u64 <= count =>
            {
                Response::Hashes(hashes)
            }
            (
                Query::Block { .. } | Query::Blocks { .. } | Query::Chunk { .. },
                Self::Chunk(texts),
            ) => {
                let Some(blocks) = documents(&texts).filter(|blocks| is_chain(blocks)) else {
                    return Response::Invalid;
                };
                let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else {
                    return Response::Empty;
                };

                let first = first.stamp().number;
                match query {
                    Query::Block { number } if number == first => {
                        Response::Block(blocks.into_iter().next())
                    }
                    Query::Blocks { count, from }
                        if from == first && blocks.len() as u64 <= count =>
                    {
                        Response::Documents(blocks)
                    }
                    Query::Chunk { last: requested }
                        if last.stamp() == requested
                            && first == requested.number / CHUNK_SIZE * CHUNK_SIZE =>
                    {
                        Response::Documents(blocks)
                    }
                    _ => Response::Invalid,
                }
            }
            (
                Query::PendingRequirements { .. } | Query::WotPool { .. },
                Self::WotPool { folders, .. },
            ) => {
                let identities: Vec<Value> = folders.iter().map(WotFolder::to_json).collect();
                Response::Json(json!({ "identities": identities }).to_string())
            }
            _ => Response::Invalid,
        }
    }
}

impl WotFolder {
    fn new(identity: &Value) -> Option<Self> {
        let key = |value: &Value| Some(WireKey::from(value.as_str()?.parse::<PubKey>().ok()?));
        let sig = |value: &Value| Some(Sig::from(parse_signature(value.as_str()?)?));
        let stamp = |value: &Value| value.as_str()?.parse::<Blockstamp>().ok();

        let pubkey = key(&identity["pubkey"])?;
        let membership = identity["pendingMemberships"].get(0)?;
        let certification = |cert: &Value| {
            let block_number = WireStamp::from(stamp(&cert["blockstamp"])?).number;
            Some(CompactCert {
                issuer: key(&cert["from"])?,
                target: pubkey,
                block_number,
                signature: sig(&cert["sig"])?,
            })
        };

        Some(Self {
            username: identity["uid"].as_str()?.into(),
            blockstamp: stamp(&identity["meta"]["timestamp"])?.into(),
            pubkey,
            signature: sig(&identity["sig"])?,
            membership: (
                stamp(&membership["blockstamp"])?.into(),
                sig(&membership["sig"])?,
            ),
            certifications: identity["pendingCerts"]
                .as_array()?
                .iter()
                .filter_map(certification)
                .collect(),
        })
    }

    fn to_json(&self) -> Value {
        let sig = |sig: &Sig| encode_signature(&sig.content);
        let key = |key: WireKey| PubKey::from(key).to_string();
        let stamp = |stamp: WireStamp| Blockstamp::from(stamp).to_string();

        let certification = |cert: &CompactCert| {
            json!({
                "from": key(cert.issuer),
                "to": key(cert.target),
                "block_number": cert.block_number,
                "sig": sig(&cert.signature),
            })
        };
        let membership = json!({
            "type": "IN",
            "blockstamp": stamp(self.membership.0),
            "sig": sig(&self.membership.1),
        });

        json!({
            "pubkey": key(self.pubkey),
            "uid": self.username,
            "sig": sig(&self.signature),
            "meta": { "timestamp": stamp(self.blockstamp) },
            "pendingMemberships": [membership],
            "pendingCerts": self.certifications.iter().map(certification).collect::<Vec<_>>(),
        })
    }
}

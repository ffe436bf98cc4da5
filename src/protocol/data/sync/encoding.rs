//! Wire encoding of sync requests and responses.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{DiffEstimator, MAX_SYNC_MESSAGE_LEN, ReceivedEntry, SyncStore, has_valid_length};
use crate::crypto::sha256;
use crate::protocol::data::TreeKey;
use crate::protocol::data::tree::{KeyFingerprint, Prefix, SketchShape, SubtreeHash, TreeEntry};
use crate::wire::{DecodeError, FixedReader};

/// The first four bytes of a request's SHA-256 hash, by which a response refers to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestTag(pub(super) [u8; 4]);

impl RequestTag {
    pub(super) fn of(bytes: &[u8]) -> Self {
        let [a, b, c, d, ..] = sha256(&[bytes]);
        Self([a, b, c, d])
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SyncRequest {
    /// Requests the differences in a Merkle subtree, given the initiator's entry count and IBLT
    /// sketch. With an empty sketch, requests all entries of the subtree.
    Compare {
        prefix: Prefix,
        count: u32,
        cells: Vec<u64>,
    },
    /// A sync request that uploads entries, encoded by [`encode_entries`], to the responder. The
    /// responder sends no reply.
    Upload(Bytes),
}

const COMPARE: u8 = 1;
const UPLOAD: u8 = 2;

impl SyncRequest {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Compare {
                prefix,
                count,
                cells,
            } => {
                out.extend([COMPARE, prefix.bits() as u8]);
                out.extend(&prefix.first().0[..usize::from(prefix.bits().div_ceil(8))]);
                out.extend(count.to_be_bytes());
                out.extend(cells.iter().flat_map(|cell| cell.to_be_bytes()));
            }
            Self::Upload(entries) => {
                out.push(UPLOAD);
                out.extend(entries);
            }
        }
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        Ok(match r.u8()? {
            COMPARE => {
                let prefix = decode_prefix(&mut r)?;
                let count = r.u32()?;
                let cells = decode_cells(r)?;

                // T-5: a subtree of depth 32 or more has no sketch.
                if prefix.bits() >= 32 && !cells.is_empty() {
                    return Err(DecodeError);
                }
                Self::Compare {
                    prefix,
                    count,
                    cells,
                }
            }
            UPLOAD => Self::Upload(Bytes::copy_from_slice(r.rest())),
            _ => return Err(DecodeError),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SyncResponse {
    /// The Merkle subtree has more differences than this sync request can resolve. `count` is the
    /// responder's number of entries in it.
    TooManyDifferences { count: u32 },
    /// The two Merkle trees have more differences than this sync request can resolve. `estimator`
    /// lets the initiator estimate how many.
    Estimate {
        hash: SubtreeHash,
        estimator: DiffEstimator,
    },
    /// A sync response that lists how the responder's Merkle subtree differs. Removing the keys
    /// whose fingerprints are in `absent` and inserting `entries` must yield the subtree hash
    /// `hash`.
    Difference {
        hash: SubtreeHash,
        absent: Vec<KeyFingerprint>,
        entries: Bytes,
    },
}

const TOO_MANY_DIFFERENCES: u8 = 1;
const ESTIMATE: u8 = 2;
const DIFFERENCE: u8 = 3;

impl SyncResponse {
    /// Encodes this response to the request identified by `tag`.
    pub(super) fn encode(&self, tag: RequestTag) -> Bytes {
        let mut out = tag.0.to_vec();
        match self {
            Self::TooManyDifferences { count } => {
                out.push(TOO_MANY_DIFFERENCES);
                out.extend(count.to_be_bytes());
            }
            Self::Estimate { hash, estimator } => {
                out.push(ESTIMATE);
                out.extend(hash.0);
                out.extend(estimator);
            }
            Self::Difference {
                hash,
                absent,
                entries,
            } => {
                out.push(DIFFERENCE);
                out.extend(hash.0);

                // A sketch yields at most one fingerprint for each of its up to 144 cells, so their
                // number fits in a byte.
                out.push(absent.len() as u8);
                out.extend(
                    absent
                        .iter()
                        .flat_map(|fingerprint| fingerprint.0.to_be_bytes()),
                );
                out.extend(entries);
            }
        }
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<(RequestTag, Self), DecodeError> {
        let mut r = FixedReader::new(bytes);
        let tag = RequestTag(*r.array()?);
        let response = match r.u8()? {
            TOO_MANY_DIFFERENCES => Self::TooManyDifferences { count: r.u32()? },
            ESTIMATE => Self::Estimate {
                hash: SubtreeHash(*r.array()?),
                estimator: *r.array()?,
            },
            DIFFERENCE => {
                let hash = SubtreeHash(*r.array()?);
                let count = r.u8()?;
                let absent = (0..count)
                    .map(|_| r.u32().map(KeyFingerprint))
                    .collect::<Result<Vec<_>, _>>()?;
                // The encoding is canonical: the fingerprints ascend, and none is repeated.
                if !absent.is_sorted_by(|a, b| a < b) {
                    return Err(DecodeError);
                }

                // The entries fill the rest of the message. Only the store can decode them.
                let entries = Bytes::copy_from_slice(r.rest());
                return Ok((
                    tag,
                    Self::Difference {
                        hash,
                        absent,
                        entries,
                    },
                ));
            }
            _ => return Err(DecodeError),
        };

        r.end()?;
        Ok((tag, response))
    }
}

/// Serialises `entries` back to back for a sync message. Returns `None` if they exceed `max_len`
/// bytes.
pub(super) fn encode_entries(
    store: &impl SyncStore,
    entries: &[TreeEntry],
    max_len: usize,
) -> Option<Bytes> {
    let mut bytes = Vec::new();
    for payload in entries.iter().map(|entry| store.encode_entry(entry)) {
        bytes.extend(payload);
        if bytes.len() > max_len {
            return None;
        }
    }
    Some(bytes.into())
}

/// Decodes the entries that are serialised back to back in a sync message.
pub(super) fn decode_entries(
    store: &impl SyncStore,
    mut payloads: &[u8],
) -> Result<Vec<ReceivedEntry>, DecodeError> {
    let mut received = Vec::new();
    while !payloads.is_empty() {
        let first = store.decode_entry(payloads).ok_or(DecodeError)?;
        // A request has room for a longer payload than a response. A store that merged such an
        // upload could never pass it on, and none of its sessions would converge again.
        if !has_valid_length(&first.payload) {
            return Err(DecodeError);
        }
        payloads = payloads
            .strip_prefix(&first.payload[..])
            .ok_or(DecodeError)?;
        received.push(first);
    }
    Ok(received)
}

/// Appends to `out` the sync requests that upload `entries` to the responder, filling each request
/// up to the message size limit.
pub(super) fn upload(store: &impl SyncStore, entries: &[TreeEntry], out: &mut Vec<Bytes>) {
    let mut payloads = Vec::new();
    for payload in entries.iter().map(|entry| store.encode_entry(entry)) {
        // The kind of the request takes one byte.
        if 1 + payloads.len() + payload.len() > MAX_SYNC_MESSAGE_LEN {
            out.push(SyncRequest::Upload(core::mem::take(&mut payloads).into()).encode());
        }
        payloads.extend(payload);
    }
    if !payloads.is_empty() {
        out.push(SyncRequest::Upload(payloads.into()).encode());
    }
}

/// Decodes the key prefix that identifies a Merkle subtree, rejecting non-zero padding bits.
fn decode_prefix(r: &mut FixedReader<'_>) -> Result<Prefix, DecodeError> {
    let bits = u16::from(r.u8()?);
    let mut first = TreeKey([0; 32]);
    let length = usize::from(bits.div_ceil(8));
    first.0[..length].copy_from_slice(r.bytes(length)?);

    // `Prefix::new` clears the padding, so it changes the key if a padding bit was set.
    let prefix = Prefix::new(&first, bits);
    if *prefix.first() == first {
        Ok(prefix)
    } else {
        Err(DecodeError)
    }
}

/// Decodes the rest of a sync request as the cells of an IBLT sketch, which must be empty or have a
/// valid length (T-8).
fn decode_cells(r: FixedReader<'_>) -> Result<Vec<u64>, DecodeError> {
    let (cells, rest) = r.rest().as_chunks();
    let is_valid_count = cells.is_empty() || SketchShape::with_cells(cells.len()).is_some();
    if !rest.is_empty() || !is_valid_count {
        return Err(DecodeError);
    }
    Ok(cells.iter().map(|cell| u64::from_be_bytes(*cell)).collect())
}

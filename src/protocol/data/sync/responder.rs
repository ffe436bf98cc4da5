//! The stateless responder of a sync session (D-1 to D-7).

use alloc::vec::Vec;

use bytes::Bytes;

use super::checked::CheckedStore;
use super::encoding::{RequestTag, SyncRequest, SyncResponse, decode_entries, encode_entries};
use super::{MAX_SYNC_MESSAGE_LEN, MAX_SYNC_PAYLOAD_LEN, ReceivedEntry, SyncStore, diff_estimator};
use crate::convention::UsageError;
use crate::protocol::data::tree::{
    KeyFingerprint, Prefix, SketchShape, SubtreeHash, Tree, TreeEntry,
};
use crate::wire::DecodeError;

/// Maximum number of entries over which the sync responder computes an IBLT sketch for one request
/// (D-7). That takes less than a millisecond.
const MAX_UNCACHED_SKETCH_ENTRIES: u32 = 8_192;

/// Range of small gaps between two replicas' entry counts. Such a gap probably equals the number of
/// differing entries, so the sync responder omits its set-difference estimator (D-5).
const SMALL_COUNT_GAP: core::ops::RangeInclusive<u32> = 1..=16;

/// What the responder's host must do about one request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[must_use = "the host must execute the reply"]
pub enum SyncReply {
    /// Send this response, of at most [`MAX_SYNC_MESSAGE_LEN`] bytes, to the initiator.
    Send(Bytes),
    /// Validate and merge these uploaded entries, before handling the next request. There is no
    /// response.
    Merge(Vec<ReceivedEntry>),
    /// Close the link. The request is malformed or uploads a malformed payload, which no honest
    /// initiator does.
    Reject(DecodeError),
}

/// Handles one request of a sync session as the responder.
///
/// The responder keeps no state and never changes the tree's entries, so one store can serve any
/// number of initiators.
///
/// # Errors
///
/// Returns [`UsageError::InvalidArgument`] if [`SyncStore::encode_entry`] returns a payload that is
/// empty or too long.
pub fn respond(store: &mut impl SyncStore, request: &[u8]) -> Result<SyncReply, UsageError> {
    let mut store = CheckedStore::new(store);
    let reply = reply_to(&mut store, request).unwrap_or_else(SyncReply::Reject);
    store.finish()?;
    Ok(reply)
}

fn reply_to(store: &mut impl SyncStore, request: &[u8]) -> Result<SyncReply, DecodeError> {
    match SyncRequest::decode(request)? {
        SyncRequest::Upload(entries) => decode_entries(store, &entries).map(SyncReply::Merge),
        SyncRequest::Compare {
            prefix,
            count,
            cells,
        } => {
            let response = compare(store, &prefix, count, &cells);
            Ok(SyncReply::Send(response.encode(RequestTag::of(request))))
        }
    }
}

/// Responds to a request to compare a subtree, in which the initiator has `remote_count` entries.
/// `cells` is the initiator's sketch of it, or is empty in a request for all entries.
fn compare(
    store: &mut impl SyncStore,
    prefix: &Prefix,
    remote_count: u32,
    cells: &[u64],
) -> SyncResponse {
    let hash = store.tree().subtree_hash(prefix);
    if let Some(response) = difference(store, prefix, hash, cells) {
        return response;
    }

    // The request has failed, and the initiator needs a hint for the size of its next one. The
    // estimator is a better hint than the entry count, but takes 256 bytes and describes only the
    // whole tree. It is sent after a sketch whose failure the counts do not explain (D-5, D-6).
    let count = hash.count();
    let is_list = cells.is_empty();
    let counts_explain_failure =
        cells.len() == 1 && SMALL_COUNT_GAP.contains(&count.abs_diff(remote_count));
    if *prefix != Prefix::ALL || is_list || counts_explain_failure {
        SyncResponse::TooManyDifferences { count }
    } else {
        SyncResponse::Estimate {
            hash,
            estimator: diff_estimator(store.tree().estimator_cells()),
        }
    }
}

/// Builds the sync response for a Merkle subtree. It lists the differences decoded from the
/// initiator's IBLT sketch `cells` (D-4), or all entries if the sketch is empty (D-3).
///
/// Returns `None` if the sketch is too short, or the response would be too long or too expensive.
fn difference(
    store: &mut impl SyncStore,
    prefix: &Prefix,
    hash: SubtreeHash,
    cells: &[u64],
) -> Option<SyncResponse> {
    let tree = store.tree();
    let mut absent = Vec::new();
    let mut entries = Vec::new();
    if cells.is_empty() {
        // Refuse a list that is too long before visiting its entries, which could be millions. The
        // lengths of their payloads are not known yet, so assume that of a tree entry. That allows
        // 224 entries, well above the 80 that the initiator aims for.
        if hash.count() as usize > MAX_SYNC_MESSAGE_LEN / TreeEntry::LEN {
            return None;
        }
        entries.extend(tree.iter_prefix(prefix));
    } else {
        // D-7: a sketch that is not cached is computed from every entry of the subtree.
        if !tree.has_cached_sketch(prefix) && hash.count() > MAX_UNCACHED_SKETCH_ENTRIES {
            return None;
        }

        // Send the entries with each differing fingerprint. If there are none, only the initiator
        // has such an entry, and is told that it is absent here.
        for fingerprint in differing_fingerprints(tree, prefix, cells)? {
            let before = entries.len();
            entries.extend(tree.iter_prefix(&fingerprint.prefix()));
            if entries.len() == before {
                absent.push(fingerprint);
            }
        }
    }

    // D-6: the fingerprints, of 4 bytes each, share the room with the payloads.
    let max_len = MAX_SYNC_PAYLOAD_LEN - absent.len() * 4;
    Some(SyncResponse::Difference {
        hash,
        absent,
        entries: encode_entries(store, &entries, max_len)?,
    })
}

/// Subtracts the initiator's sketch `cells` from the local sketch of the subtree, which cancels the
/// common entries, and decodes the rest. Returns `None` if the sketch is too short.
fn differing_fingerprints(
    tree: &Tree,
    prefix: &Prefix,
    cells: &[u64],
) -> Option<Vec<KeyFingerprint>> {
    let codec = tree.sketch_codec(prefix);
    let shape = SketchShape::with_cells(cells.len())?;
    let local = tree.sketch_cells(prefix, shape);
    let difference = local
        .iter()
        .zip(cells)
        .map(|(local, remote)| local.wrapping_sub(*remote))
        .collect();
    codec.decode(prefix, shape, difference)
}

//! The half that answers. It keeps nothing between two questions.

use alloc::vec::Vec;

use bytes::Bytes;

use super::encoding::{RequestTag, SyncRequest, SyncResponse, decode_entries, encode_entries};
use super::{MAX_SYNC_MESSAGE_LEN, ReceivedEntry, SyncStore, diff_estimator};
use crate::protocol::data::tree::{Prefix, SketchShape, SubtreeHash, TreeEntry};
use crate::wire::DecodeError;

/// Most entries whose sketch is computed for one question, a fraction of a millisecond's work.
const MAX_UNCACHED_SKETCH_ENTRIES: u32 = 8_192;

/// When the numbers of entries differ by so few, most likely that many entries differ. An overview would cost more than it saves.
const SMALL_COUNT_GAP: core::ops::RangeInclusive<u32> = 1..=16;

/// Answers a question, and returns what the asker gave: to be merged before the next call.
///
/// # Errors
/// [`DecodeError`] for what no honest asker sends; there is no answer to it.
pub fn respond(
    store: &mut impl SyncStore,
    request: &[u8],
    out: &mut Vec<Bytes>,
) -> Result<Vec<ReceivedEntry>, DecodeError> {
    let (prefix, remote_count, cells) = match SyncRequest::decode(request)? {
        SyncRequest::Upload(entries) => return decode_entries(store, &entries),
        SyncRequest::Compare {
            prefix,
            count,
            cells,
        } => (prefix, count, cells),
    };
    let hash = store.tree().subtree_hash(&prefix);
    let count = hash.count();
    let count_suffices = |cells: usize| {
        cells == 0 || cells == 1 && SMALL_COUNT_GAP.contains(&count.abs_diff(remote_count))
    };
    let response = if let Some(response) = difference(store, &prefix, hash, &cells) {
        response
    } else if prefix != Prefix::ALL || count_suffices(cells.len()) {
        SyncResponse::TooManyDifferences { count }
    } else {
        SyncResponse::Estimate {
            hash,
            estimator: diff_estimator(store.tree().estimator_cells()),
        }
    };
    out.push(response.encode(RequestTag::of(request)));
    Ok(Vec::new())
}

/// All that differs in a part, if the cells are enough to tell; without any, all that is in it.
fn difference(
    store: &mut impl SyncStore,
    prefix: &Prefix,
    hash: SubtreeHash,
    cells: &[u64],
) -> Option<SyncResponse> {
    let (mut absent, mut entries) = (Vec::new(), Vec::new());
    let tree = store.tree();
    if cells.is_empty() {
        if hash.count() as usize > MAX_SYNC_MESSAGE_LEN / TreeEntry::LEN {
            return None;
        }
        entries.extend(tree.iter_prefix(prefix));
    } else {
        if !tree.has_cached_sketch(prefix) && hash.count() > MAX_UNCACHED_SKETCH_ENTRIES {
            return None;
        }
        let (codec, shape) = (
            tree.sketch_codec(prefix),
            SketchShape::with_cells(cells.len())?,
        );
        let local = tree.sketch_cells(prefix, shape);
        let difference = local
            .iter()
            .zip(cells)
            .map(|(local, remote)| local.wrapping_sub(*remote))
            .collect();
        for fingerprint in codec.decode(prefix, shape, difference)? {
            let before = entries.len();
            entries.extend(tree.iter_prefix(&fingerprint.prefix()));
            if entries.len() == before {
                absent.push(fingerprint);
            }
        }
    }
    let max_len = MAX_SYNC_MESSAGE_LEN - 64 - absent.len() * 4;
    Some(SyncResponse::Difference {
        hash,
        absent,
        entries: encode_entries(store, &entries, max_len)?,
    })
}

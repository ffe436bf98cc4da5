//! One comparison between two bots: an *asker*, who ends up with all that the other has and gives it what it lacks, and a *holder*,
//! who only answers and keeps nothing in mind.
//!
//! Questions and answers have at most [`MAX_SYNC_MESSAGE_LEN`] bytes, and a link carries them whole and in order. Nothing is handed out before a label of
//! the holder's tree has confirmed it; the comparison is over when one label of both whole trees is the same.

mod encoding;
mod initiator;
mod responder;
mod verify;

use bytes::Bytes;

pub use initiator::{SyncInitiator, SyncOutcome, SyncProgress};
pub use responder::respond;

use super::tree::{EstimatorCells, Prefix, Tree, TreeEntry};
use crate::wire::DecodeError;
use encoding::SyncRequest;

/// Most bytes of a question, and of an answer.
pub const MAX_SYNC_MESSAGE_LEN: usize = 16_128;

/// What a comparison reads of a bot's store.
pub trait SyncStore {
    /// The tree of all its entries.
    fn tree(&mut self) -> &mut Tree;

    /// What travels for an entry of the tree: its signed header.
    fn encode_entry(&self, entry: &TreeEntry) -> Option<Bytes>;

    /// Reads the first of several headers, which stand one after the other. Its bytes are copied, so that one kept header does not keep all
    /// of them; the entry's hash and place are computed anew. The signature is checked later, by the store.
    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry>;
}

/// An entry that the other side has and this one lacks, or has in an older version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedEntry {
    /// The entry.
    pub entry: TreeEntry,
    /// Its signed header.
    pub payload: Bytes,
}

/// Whether what an asker says has an answer; otherwise it only brings entries.
///
/// # Errors
/// [`DecodeError`] for what no honest asker sends.
pub(super) fn expects_response(request: &[u8]) -> Result<bool, DecodeError> {
    Ok(matches!(
        SyncRequest::decode(request)?,
        SyncRequest::Compare { .. }
    ))
}

/// The parts so many bits below a part, in the order of keys.
fn descendants(prefix: &Prefix, bits: u32) -> impl Iterator<Item = Prefix> + use<> {
    let prefix = *prefix;
    (0..1_u32 << bits).map(move |index| {
        (0..bits).rev().fold(prefix, |prefix, bit| {
            prefix
                .children()
                .map_or(prefix, |halves| halves[(index >> bit & 1) as usize])
        })
    })
}

/// Four bits of each mark, from the middle: they tell how many entries differ.
type DiffEstimator = [u8; 256];

fn diff_estimator(estimator_cells: &EstimatorCells) -> DiffEstimator {
    core::array::from_fn(|index| {
        (estimator_cells[2 * index] >> 16 & 0xf0 | estimator_cells[2 * index + 1] >> 20 & 0x0f)
            as u8
    })
}

#[cfg(test)]
mod tests;

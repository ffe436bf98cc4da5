//! One comparison between two bots: an *asker*, who ends up with all that the other has and gives it what it lacks, and a *holder*,
//! who only answers and keeps nothing in mind.
//!
//! Questions and answers have at most [`MAX_SYNC`] bytes, and a link carries them whole and in order. Nothing is handed out before a label of
//! the holder's tree has confirmed it; the comparison is over when one label of both whole trees is the same.

mod asker;
mod encoding;
mod holder;
mod take;

use bytes::Bytes;

pub use asker::{Asker, End, Progress};
pub use holder::answer;

use super::tree::{Prefix, SketchMarks, Tree, TreeEntry};
use crate::wire::LayoutError;
use encoding::SyncQuestion;

/// Most bytes of a question, and of an answer.
pub const MAX_SYNC: usize = 16_128;

/// What a comparison reads of a bot's store.
pub trait SyncSide {
    /// The tree of all its entries.
    fn tree(&mut self) -> &mut Tree;

    /// What travels for an entry of the tree: its signed header.
    fn header(&self, entry: &TreeEntry) -> Option<Bytes>;

    /// Reads the first of several headers, which stand one after the other. Its bytes are copied, so that one kept header does not keep all
    /// of them; the entry's hash and place are computed anew. The signature is checked later, by the store.
    fn read_first(&self, headers: &[u8]) -> Option<Found>;
}

/// An entry that the other side has and this one lacks, or has in an older version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The entry.
    pub entry: TreeEntry,
    /// Its signed header.
    pub header: Bytes,
}

/// Whether what an asker says has an answer; otherwise it only brings entries.
///
/// # Errors
/// [`LayoutError`] for what no honest asker sends.
pub(super) fn has_answer(question: &[u8]) -> Result<bool, LayoutError> {
    Ok(matches!(
        SyncQuestion::decode(question)?,
        SyncQuestion::Compare { .. }
    ))
}

/// The parts so many bits below a part, in the order of keys.
fn below(part: &Prefix, bits: u32) -> impl Iterator<Item = Prefix> + use<> {
    let part = *part;
    (0..1_u32 << bits).map(move |at| {
        (0..bits).rev().fold(part, |part, bit| {
            part.halves()
                .map_or(part, |halves| halves[(at >> bit & 1) as usize])
        })
    })
}

/// Four bits of each mark, from the middle: they tell how many entries differ.
type Overview = [u8; 256];

fn overview(marks: &SketchMarks) -> Overview {
    core::array::from_fn(|at| (marks[2 * at] >> 16 & 0xf0 | marks[2 * at + 1] >> 20 & 0x0f) as u8)
}

#[cfg(test)]
mod tests;

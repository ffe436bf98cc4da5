//! The half that answers. It keeps nothing between two questions.

use alloc::vec::Vec;

use bytes::Bytes;

use super::encoding::{SyncAnswer, SyncQuestion, Tag, pack, unpack};
use super::{Found, MAX_SYNC, SyncSide, overview};
use crate::protocol::data::tree::{Label, Prefix, SketchShape, TreeEntry};
use crate::wire::LayoutError;

/// Most entries whose sketch is computed for one question, a fraction of a millisecond's work.
const MAX_SKETCHED: u32 = 8_192;

/// When the numbers of entries differ by so few, most likely that many entries differ. An overview would cost more than it saves.
const FEW: core::ops::RangeInclusive<u32> = 1..=16;

/// Answers a question, and returns what the asker gave: to be merged before the next call.
///
/// # Errors
/// [`LayoutError`] for what no honest asker sends; there is no answer to it.
pub fn answer(
    side: &mut impl SyncSide,
    question: &[u8],
    out: &mut Vec<Bytes>,
) -> Result<Vec<Found>, LayoutError> {
    let (part, theirs, cells) = match SyncQuestion::decode(question)? {
        SyncQuestion::Give(entries) => return unpack(side, &entries),
        SyncQuestion::Compare { part, count, cells } => (part, count, cells),
    };
    let label = side.tree().label(&part);
    let count = label.count();
    let is_told = |cells: usize| cells == 0 || cells == 1 && FEW.contains(&count.abs_diff(theirs));
    let answer = if let Some(answer) = difference(side, &part, label, &cells) {
        answer
    } else if part != Prefix::ALL || is_told(cells.len()) {
        SyncAnswer::Many { count }
    } else {
        SyncAnswer::Overview {
            label,
            overview: overview(side.tree().marks()),
        }
    };
    out.push(answer.encode(Tag::of(question)));
    Ok(Vec::new())
}

/// All that differs in a part, if the cells are enough to tell; without any, all that is in it.
fn difference(
    side: &mut impl SyncSide,
    part: &Prefix,
    label: Label,
    cells: &[u64],
) -> Option<SyncAnswer> {
    let (mut lacking, mut entries) = (Vec::new(), Vec::new());
    let tree = side.tree();
    if cells.is_empty() {
        if label.count() as usize > MAX_SYNC / TreeEntry::LEN {
            return None;
        }
        entries.extend(tree.iter_under(part));
    } else {
        if !tree.keeps(part) && label.count() > MAX_SKETCHED {
            return None;
        }
        let (symbols, shape) = (tree.symbols(part), SketchShape::with(cells.len())?);
        let ours = tree.cells(part, shape);
        let difference = ours
            .iter()
            .zip(cells)
            .map(|(ours, theirs)| ours.wrapping_sub(*theirs))
            .collect();
        for spot in symbols.decode(part, shape, difference)? {
            let before = entries.len();
            entries.extend(tree.iter_under(&spot.prefix()));
            if entries.len() == before {
                lacking.push(spot);
            }
        }
    }
    let most = MAX_SYNC - 64 - lacking.len() * 4;
    Some(SyncAnswer::Difference {
        label,
        lacking,
        entries: pack(side, &entries, most)?,
    })
}

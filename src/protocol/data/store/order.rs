//! A sorted list of small items, whose order the caller knows: an index costs no more than its items.

use alloc::vec::Vec;

/// Most items of a piece: moving half of them is cheaper than one miss of the cache behind it.
const PIECE: usize = 512;
/// Pieces grow by so many items, so that little room is empty.
const STEP: usize = 32;

/// Items in an order that the caller knows.
#[derive(Clone, Debug)]
pub(super) struct Sorted<T>(Vec<Vec<T>>);

impl<T> Default for Sorted<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// A gap between two items, valid until the next change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    piece: usize,
    at: usize,
}

impl<T: Copy> Sorted<T> {
    /// The gap in front of the first item for which `is_before` is false; it is true for all items before that one.
    pub(super) fn gap(&self, is_before: impl Fn(T) -> bool) -> Gap {
        let piece = self
            .0
            .partition_point(|piece| piece.last().is_some_and(|item| is_before(*item)));
        let at = self
            .0
            .get(piece)
            .map_or(0, |piece| piece.partition_point(|item| is_before(*item)));
        Gap { piece, at }
    }

    /// The items behind a gap, in order.
    pub(super) fn behind(&self, gap: Gap) -> impl Iterator<Item = T> {
        let first = self
            .0
            .get(gap.piece)
            .map_or(&[][..], |piece| &piece[gap.at..]);
        let others = self.0.get(gap.piece + 1..).unwrap_or_default();
        first.iter().chain(others.iter().flatten()).copied()
    }

    /// The items in front of a gap, the nearest first.
    pub(super) fn before(&self, gap: Gap) -> impl Iterator<Item = T> {
        let first = self
            .0
            .get(gap.piece)
            .map_or(&[][..], |piece| &piece[..gap.at]);
        first
            .iter()
            .rev()
            .chain(
                self.0[..gap.piece]
                    .iter()
                    .rev()
                    .flat_map(|piece| piece.iter().rev()),
            )
            .copied()
    }

    /// Puts an item into a gap.
    pub(super) fn insert(&mut self, gap: Gap, item: T) {
        let Gap { mut piece, mut at } = gap;
        if piece == self.0.len() {
            // Behind everything.
            match self.0.last() {
                Some(last) => (piece, at) = (piece - 1, last.len()),
                None => self.0.push(Vec::new()),
            }
        }
        if self.0[piece].len() == PIECE {
            // In order of arrival nothing comes between: full pieces stay full.
            let half = if piece + 1 == self.0.len() && at == PIECE {
                PIECE
            } else {
                PIECE / 2
            };
            let mut upper = Vec::with_capacity(PIECE - half + STEP);
            upper.extend_from_slice(&self.0[piece][half..]);
            self.0[piece].truncate(half);
            self.0[piece].shrink_to(half + STEP);
            self.0.insert(piece + 1, upper);
            if at > half || half == PIECE {
                (piece, at) = (piece + 1, at - half);
            }
        }
        let items = &mut self.0[piece];
        if items.len() == items.capacity() {
            items.reserve_exact(STEP);
        }
        items.insert(at, item);
    }

    /// Takes the item behind a gap.
    pub(super) fn remove(&mut self, gap: Gap) -> Option<T> {
        let piece = self.0.get_mut(gap.piece)?;
        let item = (gap.at < piece.len()).then(|| piece.remove(gap.at));
        if piece.is_empty() {
            self.0.remove(gap.piece);
        }
        item
    }

    /// All items, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = T> {
        self.0.iter().flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn items_that_come_in_order_fill_their_pieces() {
        let mut order = Sorted::default();
        for item in 0..5_000_u32 {
            order.insert(order.gap(|other| other < item), item);
        }
        assert_eq!(order.0.len(), 5_000_usize.div_ceil(PIECE));
    }

    proptest! {
        #[test]
        fn it_is_a_sorted_list(
            changes in proptest::collection::vec((0_u16..3_000, proptest::bool::weighted(0.7)), 0..6_000),
            at in 0_u16..3_000,
        ) {
            let (mut order, mut model) = (Sorted::default(), alloc::collections::BTreeSet::new());
            for (item, is_new) in changes {
                let gap = order.gap(|other| other < item);
                prop_assert_eq!(order.behind(gap).next(), model.range(item..).next().copied());
                let is_there = order.behind(gap).next() == Some(item);
                if is_new && !is_there {
                    order.insert(gap, item);
                    model.insert(item);
                } else if !is_new && is_there {
                    prop_assert_eq!(order.remove(gap), Some(item));
                    model.remove(&item);
                }
            }
            prop_assert!(order.iter().eq(model.iter().copied()));
            let gap = order.gap(|other| other < at);
            prop_assert!(order.behind(gap).eq(model.range(at..).copied()));
            prop_assert!(order.before(gap).eq(model.range(..at).rev().copied()));
            prop_assert!(order.0.iter().all(|piece| !piece.is_empty() && piece.len() <= PIECE));
        }
    }
}

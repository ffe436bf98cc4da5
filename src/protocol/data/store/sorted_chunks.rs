//! A sorted list of small items, whose order the caller knows: an index costs no more than its items.

use alloc::vec::Vec;

/// Most items of a piece: moving half of them is cheaper than one miss of the cache behind it.
const MAX_CHUNK_LEN: usize = 512;
/// Pieces grow by so many items, so that little room is empty.
const CHUNK_GROWTH: usize = 32;

/// Items in an order that the caller knows.
#[derive(Clone, Debug)]
pub(super) struct SortedChunks<T>(Vec<Vec<T>>);

impl<T> Default for SortedChunks<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// A gap between two items, valid until the next change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    chunk: usize,
    offset: usize,
}

impl<T: Copy> SortedChunks<T> {
    /// The gap in front of the first item for which `prefers` is false; it is true for all items before that one.
    pub(super) fn partition_point(&self, is_before: impl Fn(T) -> bool) -> Position {
        let chunk = self
            .0
            .partition_point(|chunk| chunk.last().is_some_and(|item| is_before(*item)));
        let offset = self
            .0
            .get(chunk)
            .map_or(0, |chunk| chunk.partition_point(|item| is_before(*item)));
        Position { chunk, offset }
    }

    /// The items behind a gap, in order.
    pub(super) fn iter_from(&self, position: Position) -> impl Iterator<Item = T> {
        let first = self
            .0
            .get(position.chunk)
            .map_or(&[][..], |chunk| &chunk[position.offset..]);
        let others = self.0.get(position.chunk + 1..).unwrap_or_default();
        first.iter().chain(others.iter().flatten()).copied()
    }

    /// The items in front of a gap, the nearest first.
    pub(super) fn iter_before(&self, position: Position) -> impl Iterator<Item = T> {
        let first = self
            .0
            .get(position.chunk)
            .map_or(&[][..], |chunk| &chunk[..position.offset]);
        first
            .iter()
            .rev()
            .chain(
                self.0[..position.chunk]
                    .iter()
                    .rev()
                    .flat_map(|chunk| chunk.iter().rev()),
            )
            .copied()
    }

    /// Puts an item into a gap.
    pub(super) fn insert(&mut self, position: Position, item: T) {
        let Position {
            mut chunk,
            mut offset,
        } = position;
        if chunk == self.0.len() {
            // Behind everything.
            match self.0.last() {
                Some(last) => (chunk, offset) = (chunk - 1, last.len()),
                None => self.0.push(Vec::new()),
            }
        }
        if self.0[chunk].len() == MAX_CHUNK_LEN {
            // In order of arrival nothing comes between: full pieces stay full.
            let half = if chunk + 1 == self.0.len() && offset == MAX_CHUNK_LEN {
                MAX_CHUNK_LEN
            } else {
                MAX_CHUNK_LEN / 2
            };
            let mut upper = Vec::with_capacity(MAX_CHUNK_LEN - half + CHUNK_GROWTH);
            upper.extend_from_slice(&self.0[chunk][half..]);
            self.0[chunk].truncate(half);
            self.0[chunk].shrink_to(half + CHUNK_GROWTH);
            self.0.insert(chunk + 1, upper);
            if offset > half || half == MAX_CHUNK_LEN {
                (chunk, offset) = (chunk + 1, offset - half);
            }
        }
        let items = &mut self.0[chunk];
        if items.len() == items.capacity() {
            items.reserve_exact(CHUNK_GROWTH);
        }
        items.insert(offset, item);
    }

    /// Takes the item behind a gap.
    pub(super) fn remove(&mut self, position: Position) -> Option<T> {
        let chunk = self.0.get_mut(position.chunk)?;
        let item = (position.offset < chunk.len()).then(|| chunk.remove(position.offset));
        if chunk.is_empty() {
            self.0.remove(position.chunk);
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
    fn ascending_inserts_fill_chunks() {
        let mut list = SortedChunks::default();
        for item in 0..5_000_u32 {
            list.insert(list.partition_point(|other| other < item), item);
        }
        assert_eq!(list.0.len(), 5_000_usize.div_ceil(MAX_CHUNK_LEN));
    }

    proptest! {
        #[test]
        fn sorted_chunks_match_btree_set(
            changes in proptest::collection::vec((0_u16..3_000, proptest::bool::weighted(0.7)), 0..6_000),
            pivot in 0_u16..3_000,
        ) {
            let (mut list, mut model) = (SortedChunks::default(), alloc::collections::BTreeSet::new());
            for (item, is_new) in changes {
                let position = list.partition_point(|other| other < item);
                prop_assert_eq!(list.iter_from(position).next(), model.range(item..).next().copied());
                let is_present = list.iter_from(position).next() == Some(item);
                if is_new && !is_present {
                    list.insert(position, item);
                    model.insert(item);
                } else if !is_new && is_present {
                    prop_assert_eq!(list.remove(position), Some(item));
                    model.remove(&item);
                }
            }
            prop_assert!(list.iter().eq(model.iter().copied()));
            let position = list.partition_point(|other| other < pivot);
            prop_assert!(list.iter_from(position).eq(model.range(pivot..).copied()));
            prop_assert!(list.iter_before(position).eq(model.range(..pivot).rev().copied()));
            prop_assert!(list.0.iter().all(|chunk| !chunk.is_empty() && chunk.len() <= MAX_CHUNK_LEN));
        }
    }
}

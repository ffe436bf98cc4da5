//! A sorted list of small items, stored as a vector of chunks.
//!
//! The caller supplies the ordering with each search. Unlike a `BTreeSet`, the list can therefore
//! hold bare slot numbers and order them by the entries to which they refer.

use alloc::vec::Vec;

/// Maximum number of items in one chunk of the chunked sorted list. At this size, moving items to
/// make room for an insertion costs less than a cache miss.
const MAX_CHUNK_LEN: usize = 512;
/// Number of items by which a chunk's capacity grows. A small step keeps unused capacity low.
const CHUNK_GROWTH: usize = 32;

/// A list that is kept sorted by an ordering that the caller supplies.
#[derive(Clone, Debug)]
pub(super) struct SortedChunks<T>(Vec<Vec<T>>);

impl<T> Default for SortedChunks<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// A position between two items of a sorted list. Any insertion or removal invalidates it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkPosition {
    chunk: usize,
    offset: usize,
}

impl<T: Copy> SortedChunks<T> {
    /// Returns the position before the first item for which `is_before` returns `false`.
    ///
    /// `is_before` must return `true` for a prefix of the list and `false` for the rest.
    pub(super) fn partition_point(&self, is_before: impl Fn(T) -> bool) -> ChunkPosition {
        let chunk = self
            .0
            .partition_point(|chunk| chunk.last().is_some_and(|item| is_before(*item)));
        let offset = self
            .0
            .get(chunk)
            .map_or(0, |chunk| chunk.partition_point(|item| is_before(*item)));
        ChunkPosition { chunk, offset }
    }

    /// Iterates over the items after `position`, in ascending order.
    pub(super) fn iter_from(&self, position: ChunkPosition) -> impl Iterator<Item = T> {
        let first = self
            .0
            .get(position.chunk)
            .map_or(&[][..], |chunk| &chunk[position.offset..]);
        let others = self.0.get(position.chunk + 1..).unwrap_or_default();
        first.iter().chain(others.iter().flatten()).copied()
    }

    /// Iterates over the items before `position`, in descending order.
    pub(super) fn iter_before(&self, position: ChunkPosition) -> impl Iterator<Item = T> {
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

    /// Inserts `item` at `position`.
    pub(super) fn insert(&mut self, position: ChunkPosition, item: T) {
        let ChunkPosition {
            mut chunk,
            mut offset,
        } = position;
        if chunk == self.0.len() {
            // Append to the last chunk.
            match self.0.last() {
                Some(last) => (chunk, offset) = (chunk - 1, last.len()),
                None => self.0.push(Vec::new()),
            }
        }
        if self.0[chunk].len() == MAX_CHUNK_LEN {
            // When appending, start a new chunk instead of splitting, so that ascending inserts
            // leave full chunks.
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

    /// Removes and returns the item after `position`.
    pub(super) fn remove(&mut self, position: ChunkPosition) -> Option<T> {
        let chunk = self.0.get_mut(position.chunk)?;
        let item = if position.offset < chunk.len() {
            Some(chunk.remove(position.offset))
        } else {
            None
        };
        if chunk.is_empty() {
            self.0.remove(position.chunk);
        }
        item
    }

    /// Iterates over all items in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = T> {
        self.0.iter().flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn ascending_inserts_leave_sorted_list_chunks_full() {
        let mut list = SortedChunks::default();
        for item in 0..5_000_u32 {
            list.insert(list.partition_point(|other| other < item), item);
        }
        assert_eq!(list.0.len(), 5_000_usize.div_ceil(MAX_CHUNK_LEN));
    }

    proptest! {
        #[test]
        fn sorted_chunks_match_btree_set(
            changes in prop::collection::vec((0_u16..3_000, prop::bool::weighted(0.7)), 0..6_000),
            pivot in 0_u16..3_000,
        ) {
            let (mut list, mut model) =
                (SortedChunks::default(), alloc::collections::BTreeSet::new());
            for (item, is_new) in changes {
                let position = list.partition_point(|other| other < item);
                prop_assert_eq!(
                    list.iter_from(position).next(),
                    model.range(item..).next().copied()
                );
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
            prop_assert!(
                list.iter_before(position)
                    .eq(model.range(..pivot).rev().copied())
            );
            prop_assert!(
                list.0
                    .iter()
                    .all(|chunk| !chunk.is_empty() && chunk.len() <= MAX_CHUNK_LEN)
            );
        }
    }
}

//! A vector with little spare capacity, used as an arena for the trie.

use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

/// A `Vec` with `u32` indices that grows by one eighth instead of doubling, and shrinks when it is
/// half empty.
#[derive(Clone)]
pub(super) struct CompactVec<T>(Vec<T>);

impl<T> CompactVec<T> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Appends an item and returns its index.
    pub(super) fn push(&mut self, item: T) -> u32 {
        let index = u32::try_from(self.len()).expect("entry count fits in a u32");
        if self.len() == self.0.capacity() {
            self.0.reserve_exact(self.headroom());
        }
        self.0.push(item);
        index
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let item = self.0.pop();
        if self.len() < self.0.capacity() / 2 {
            self.0.shrink_to(self.len() + self.headroom());
        }
        item
    }

    /// Returns how many spare elements the vector keeps allocated after it grows or shrinks.
    fn headroom(&self) -> usize {
        self.len() / 8 + 4
    }
}

#[cfg(test)]
impl<T> CompactVec<T> {
    /// Returns the number of items that fit without reallocating.
    pub(super) fn capacity(&self) -> usize {
        self.0.capacity()
    }
}

impl<T> From<Vec<T>> for CompactVec<T> {
    fn from(items: Vec<T>) -> Self {
        Self(items)
    }
}

impl<T> Index<u32> for CompactVec<T> {
    type Output = T;

    fn index(&self, index: u32) -> &T {
        &self.0[index as usize]
    }
}

impl<T> IndexMut<u32> for CompactVec<T> {
    fn index_mut(&mut self, index: u32) -> &mut T {
        &mut self.0[index as usize]
    }
}

//! A long array that takes little more memory than what it has.

use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

/// Things by number, without a gap: only the last can go.
///
/// A `Vec` by itself has room for twice as many when it has grown.
#[derive(Clone)]
pub(super) struct Rows<T>(Vec<T>);

impl<T> Rows<T> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a thing and returns its number.
    pub(super) fn push(&mut self, thing: T) -> u32 {
        let number =
            u32::try_from(self.len()).expect("memory ends before four thousand million entries");
        if self.len() == self.0.capacity() {
            self.0.reserve_exact(self.more());
        }
        self.0.push(thing);
        number
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let thing = self.0.pop();
        if self.len() < self.0.capacity() / 2 {
            self.0.shrink_to(self.len() + self.more());
        }
        thing
    }

    /// Room for an eighth more.
    fn more(&self) -> usize {
        self.len() / 8 + 4
    }
}

#[cfg(test)]
impl<T> Rows<T> {
    /// How many things its memory has room for.
    pub(super) fn room(&self) -> usize {
        self.0.capacity()
    }
}

impl<T> From<Vec<T>> for Rows<T> {
    fn from(things: Vec<T>) -> Self {
        Self(things)
    }
}

impl<T> Index<u32> for Rows<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        &self.0[number as usize]
    }
}

impl<T> IndexMut<u32> for Rows<T> {
    fn index_mut(&mut self, number: u32) -> &mut T {
        &mut self.0[number as usize]
    }
}

//! Persist-before-send: numbering storage writes, and holding back what depends on them.
//!
//! Writes become durable in the order in which they were requested, so one number says which are.

use alloc::collections::VecDeque;

/// Numbers storage writes from 1, and tracks which of them are durable.
///
/// The number 0 stands for no write, and is always durable.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteSequence {
    last: u64,
    durable: u64,
}

impl WriteSequence {
    /// Returns the number of a new write.
    pub(crate) const fn issue(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Records that `write` and all earlier writes are durable. Later writes never count as
    /// durable because of this call, even if `write` has not been issued yet.
    pub(crate) fn confirm(&mut self, write: u64) {
        self.durable = write.clamp(self.durable, self.last);
    }

    /// Returns the number of the latest write.
    pub(crate) const fn last(&self) -> u64 {
        self.last
    }

    /// Returns the number of the latest durable write.
    pub(crate) const fn durable(&self) -> u64 {
        self.durable
    }
}

/// A queue of values that must not be acted on until a storage write is durable.
#[derive(Debug)]
pub(crate) struct AfterWrite<T>(VecDeque<(u64, T)>);

impl<T> Default for AfterWrite<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> AfterWrite<T> {
    /// Holds `value` until `write` is durable and all earlier values have been released.
    pub(crate) fn push(&mut self, write: u64, value: T) {
        self.0.push_back((write, value));
    }

    /// Returns the oldest value, if its write is at most `durable`.
    pub(crate) fn peek(&self, durable: u64) -> Option<&T> {
        let (write, value) = self.0.front()?;
        (*write <= durable).then_some(value)
    }

    /// Releases the oldest value, if its write is at most `durable`.
    pub(crate) fn pop(&mut self, durable: u64) -> Option<T> {
        self.peek(durable)?;
        self.0.pop_front().map(|(_, value)| value)
    }

    /// Discards the values for which `keep` returns `false`.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        self.0.retain(|(_, value)| keep(value));
    }

    /// Iterates over the values that are held, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn release(queue: &mut AfterWrite<char>, durable: u64) -> Vec<char> {
        core::iter::from_fn(|| queue.pop(durable)).collect()
    }

    #[test]
    fn values_are_released_in_order_once_their_writes_are_durable() {
        let mut queue = AfterWrite::default();
        for (write, value) in [(0, 'a'), (2, 'b'), (1, 'c'), (3, 'd')] {
            queue.push(write, value);
        }
        assert_eq!(release(&mut queue, 0), ['a']);
        assert_eq!((queue.peek(1), queue.peek(2)), (None, Some(&'b')));
        assert!(release(&mut queue, 1).is_empty());
        assert_eq!(release(&mut queue, 2), ['b', 'c']);
        queue.retain(|value| *value != 'd');
        assert!(release(&mut queue, 3).is_empty());
    }

    #[test]
    fn confirmation_neither_goes_back_nor_covers_future_writes() {
        let mut writes = WriteSequence::default();
        assert_eq!([writes.issue(), writes.issue()], [1, 2]);
        writes.confirm(u64::MAX);
        assert_eq!((writes.issue(), writes.durable()), (3, 2));
        writes.confirm(1);
        assert_eq!((writes.last(), writes.durable()), (3, 2));
    }
}

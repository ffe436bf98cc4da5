//! A sliding anti-replay window, as in IPsec (RFC 4303, section 3.4.3).

/// An anti-replay window that tracks the highest accepted sequence number and the 511 below it.
///
/// Sequence numbers start at 1. Numbers below the window count as seen, so no number is accepted
/// twice and the size is constant (72 bytes).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReplayWindow {
    highest: u64,
    /// Bit k is set if the sequence number `highest - k` was accepted. The least significant word
    /// comes first.
    bitmap: [u64; WORDS],
}

/// Number of 64-bit words in the bitmap of a [`ReplayWindow`].
const WORDS: usize = 8;

impl ReplayWindow {
    /// The number of sequence numbers that the anti-replay window covers, which bounds how far
    /// messages may be reordered.
    pub(crate) const WIDTH: u64 = 64 * WORDS as u64;

    /// Returns the state of the anti-replay window: the highest accepted sequence number (0 if
    /// none), and a bitmap in which bit k is set if the number k below it was accepted.
    #[must_use]
    pub const fn parts(&self) -> (u64, [u64; WORDS]) {
        (self.highest, self.bitmap)
    }

    /// Returns `true` if the anti-replay window rejects the sequence number `seq`, because it was
    /// already accepted, is too old or is 0.
    #[must_use]
    pub(crate) const fn is_seen(&self, seq: u64) -> bool {
        if seq == 0 {
            return true;
        }
        if seq > self.highest {
            return false;
        }
        let back = self.highest - seq;
        back >= Self::WIDTH || self.bitmap[(back / 64) as usize] & (1 << (back % 64)) != 0
    }

    /// Adds the sequence number `seq` to the anti-replay window. Returns `false`, and changes
    /// nothing, if it [counts as seen](Self::is_seen) already.
    pub fn insert(&mut self, seq: u64) -> bool {
        if self.is_seen(seq) {
            return false;
        }

        if seq > self.highest {
            self.advance(seq - self.highest);
            self.highest = seq;
        }

        let back = self.highest - seq;
        self.bitmap[(back / 64) as usize] |= 1 << (back % 64);
        true
    }

    /// Slides the window forward by `by` sequence numbers.
    fn advance(&mut self, by: u64) {
        // The bitmap is shifted like one long integer: first by whole words, then by the rest.
        let words = usize::try_from(by / 64).unwrap_or(WORDS).min(WORDS);
        self.bitmap.copy_within(..WORDS - words, words);
        self.bitmap[..words].fill(0);

        let bits = by % 64;
        if bits == 0 {
            return;
        }
        let mut carry = 0;
        for word in &mut self.bitmap {
            let shifted_out = *word >> (64 - bits);
            *word = *word << bits | carry;
            carry = shifted_out;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::vec;
    use alloc::vec::Vec;
    use proptest::prelude::*;
    use stateright::{Checker, Model, Property};

    #[test]
    fn replay_window_handles_extreme_sequence_numbers() {
        let mut window = ReplayWindow::default();
        assert!(!window.insert(0));
        assert!(window.insert(u64::MAX));
        assert!(window.insert(u64::MAX - 511));
        assert!(!window.insert(u64::MAX - 512));
        assert!(!window.insert(u64::MAX));
    }

    proptest! {
        #[test]
        fn replay_window_agrees_with_reference_set_within_its_width(seqs in proptest::collection::vec(1u64..1_500, 0..300)) {
            let (mut window, mut set, mut highest) = (ReplayWindow::default(), BTreeSet::new(), 0);
            for seq in seqs {
                let new = seq + ReplayWindow::WIDTH > highest && set.insert(seq);
                prop_assert_eq!(window.insert(seq), new);
                highest = highest.max(seq);
                prop_assert_eq!(window.parts().0, highest);
            }
        }
    }

    /// A model for checking the anti-replay window exhaustively, in which sequence numbers arrive
    /// in any order and any number of times.
    struct WindowModel;

    /// Sequence numbers near the edges of the anti-replay window, which the model checker delivers
    /// in every order.
    const SEQS: [u64; 8] = [0, 1, W - 1, W, W + 1, 2 * W - 1, 2 * W, u64::MAX];
    const W: u64 = ReplayWindow::WIDTH;

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct WindowState {
        window: ReplayWindow,
        /// Every sequence number that the anti-replay window has accepted, which the model checker
        /// uses as a reference.
        accepted: Vec<u64>,
        is_wrong: bool,
    }

    impl Model for WindowModel {
        type State = WindowState;
        type Action = u64;

        fn init_states(&self) -> Vec<WindowState> {
            vec![WindowState {
                window: ReplayWindow::default(),
                accepted: Vec::new(),
                is_wrong: false,
            }]
        }

        fn actions(&self, _: &WindowState, actions: &mut Vec<u64>) {
            actions.extend(SEQS);
        }

        fn next_state(&self, seen: &WindowState, seq: u64) -> Option<WindowState> {
            let mut next = seen.clone();
            let highest = seen.accepted.iter().copied().max().unwrap_or(0);
            let is_new = seq > 0
                && !seen.accepted.contains(&seq)
                && (seq > highest || highest - seq < ReplayWindow::WIDTH);
            let predicted = !next.window.is_seen(seq);
            let accepted = next.window.insert(seq);
            next.is_wrong |= accepted != is_new || predicted != accepted;
            if accepted {
                next.accepted.push(seq);
                next.accepted.sort_unstable();
            }
            Some(next)
        }

        fn properties(&self) -> Vec<Property<Self>> {
            vec![
                Property::always(
                    "exactly the new numbers within the window are accepted",
                    |_, seen: &WindowState| !seen.is_wrong,
                ),
                Property::sometimes(
                    "numbers are accepted out of order",
                    |_, seen: &WindowState| {
                        seen.accepted.len() > 2 && seen.window.parts().0 == 2 * W
                    },
                ),
                Property::sometimes("a number is below the window", |_, seen: &WindowState| {
                    seen.window.parts().0 == u64::MAX
                        && seen.window.is_seen(1)
                        && !seen.accepted.contains(&1)
                }),
            ]
        }
    }

    #[test]
    fn replay_window_accepts_each_number_once_in_any_order() {
        let checker = WindowModel.checker().spawn_bfs().join();
        checker.assert_properties();
    }
}

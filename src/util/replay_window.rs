//! A sliding window of sequence numbers, so that none is taken twice.

/// Remembers the highest sequence number taken and which of the 511 below it were; 72 bytes.
///
/// Numbers start at 1. Whatever lies more than 511 below the highest counts as seen, so memory is constant and nothing is
/// taken twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReplayWindow {
    highest: u64,
    /// Bit k is set when `highest - k` was taken, the lowest word first.
    bitmap: [u64; WORDS],
}

const WORDS: usize = 8;

impl ReplayWindow {
    /// Numbers that the window tells apart: as many as the names that neighbours tell each other when a link opens, so that
    /// what was missed can still be taken when newer posts came first.
    pub const WIDTH: u64 = 64 * WORDS as u64;

    /// The highest number taken (0 before the first), and the bits of the 512 numbers that end with it, the nearest first.
    #[must_use]
    pub const fn parts(&self) -> (u64, [u64; WORDS]) {
        (self.highest, self.bitmap)
    }

    /// Whether `seq` was taken before, lies too far back to tell, or is 0.
    #[must_use]
    pub const fn is_seen(&self, seq: u64) -> bool {
        if seq == 0 {
            return true;
        }
        if seq > self.highest {
            return false;
        }
        let back = self.highest - seq;
        back >= Self::WIDTH || self.bitmap[(back / 64) as usize] & (1 << (back % 64)) != 0
    }

    /// Takes `seq`; false, and no change, when it [was seen](Self::is_seen).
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

    fn advance(&mut self, by: u64) {
        let (words, bits) = (
            usize::try_from(by / 64).unwrap_or(WORDS).min(WORDS),
            by % 64,
        );
        self.bitmap.copy_within(..WORDS - words, words);
        self.bitmap[..words].fill(0);
        let mut carry = 0;
        for word in self.bitmap.iter_mut().filter(|_| bits > 0) {
            (*word, carry) = (*word << bits | carry, *word >> (64 - bits));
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
        fn replay_window_matches_set_within_width(seqs in proptest::collection::vec(1u64..1_500, 0..300)) {
            let (mut window, mut set, mut highest) = (ReplayWindow::default(), BTreeSet::new(), 0);
            for seq in seqs {
                let new = seq + ReplayWindow::WIDTH > highest && set.insert(seq);
                prop_assert_eq!(window.insert(seq), new);
                highest = highest.max(seq);
                prop_assert_eq!(window.parts().0, highest);
            }
        }
    }

    /// Posts of two streams of one author come over several paths: any of them at any time, also again.
    struct WindowModel;

    /// Numbers around the window's ends.
    const SEQS: [u64; 8] = [0, 1, W - 1, W, W + 1, 2 * W - 1, 2 * W, u64::MAX];
    const W: u64 = ReplayWindow::WIDTH;

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct WindowState {
        window: ReplayWindow,
        /// What a set without a bound would remember.
        taken: Vec<u64>,
        is_wrong: bool,
    }

    impl Model for WindowModel {
        type State = WindowState;
        type Action = u64;

        fn init_states(&self) -> Vec<WindowState> {
            vec![WindowState {
                window: ReplayWindow::default(),
                taken: Vec::new(),
                is_wrong: false,
            }]
        }

        fn actions(&self, _: &WindowState, actions: &mut Vec<u64>) {
            actions.extend(SEQS);
        }

        fn next_state(&self, seen: &WindowState, seq: u64) -> Option<WindowState> {
            let mut next = seen.clone();
            let highest = seen.taken.iter().copied().max().unwrap_or(0);
            let is_new = seq > 0
                && !seen.taken.contains(&seq)
                && (seq > highest || highest - seq < ReplayWindow::WIDTH);
            let foretold = !next.window.is_seen(seq);
            let taken = next.window.insert(seq);
            next.is_wrong |= taken != is_new || foretold != taken;
            if taken {
                next.taken.push(seq);
                next.taken.sort_unstable();
            }
            Some(next)
        }

        fn properties(&self) -> Vec<Property<Self>> {
            vec![
                Property::always(
                    "each number is taken once, and every new one within the width",
                    |_, seen: &WindowState| !seen.is_wrong,
                ),
                Property::sometimes("numbers are taken out of order", |_, seen: &WindowState| {
                    seen.taken.len() > 2 && seen.window.parts().0 == 2 * W
                }),
                Property::sometimes("a number is too old to tell", |_, seen: &WindowState| {
                    seen.window.parts().0 == u64::MAX
                        && seen.window.is_seen(1)
                        && !seen.taken.contains(&1)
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

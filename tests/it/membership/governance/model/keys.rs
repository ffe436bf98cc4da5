//! The model's keys, sets of keys and random numbers.

use std::ops::{BitAnd, BitOr, Sub};

/// The index of a bot in key order.
pub(super) type Key = usize;

/// The number of keys in the model.
pub(super) const KEY_COUNT: usize = 17;

/// A set of keys, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Keys(u32);

impl Keys {
    pub(super) const fn of(key: Key) -> Self {
        Self(1 << key)
    }

    pub(super) const fn contains(self, key: Key) -> bool {
        self.0 & (1 << key) != 0
    }

    pub(super) const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Adds `key` if `is_included`, and otherwise removes it.
    pub(super) fn set(&mut self, key: Key, is_included: bool) {
        self.0 = (self.0 & !(1 << key)) | (u32::from(is_included) << key);
    }

    /// Returns the subset that satisfies `predicate`.
    pub(super) fn filter(self, mut predicate: impl FnMut(Key) -> bool) -> Self {
        self.iter().filter(|key| predicate(*key)).collect()
    }

    /// Returns the keys in ascending order.
    pub(super) fn iter(mut self) -> impl Iterator<Item = Key> {
        std::iter::from_fn(move || {
            let key = self.0.trailing_zeros() as Key;
            self.0 &= self.0.checked_sub(1)?;
            Some(key)
        })
    }
}

impl FromIterator<Key> for Keys {
    fn from_iter<I: IntoIterator<Item = Key>>(keys: I) -> Self {
        Self(keys.into_iter().fold(0, |mask, key| mask | (1 << key)))
    }
}

impl BitAnd for Keys {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for Keys {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Sub for Keys {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// SplitMix64. It is defined here so that no update of a dependency invalidates the stored seeds.
pub(super) struct Rng(pub(super) u64);

impl Rng {
    /// Returns a number from 0 to 1, excluding 1.
    pub(super) fn fraction(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((bits ^ (bits >> 31)) >> 11) as f64 / (1u64 << 53) as f64
    }

    pub(super) fn chance(&mut self, probability: f64) -> bool {
        self.fraction() < probability
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        (self.fraction() * bound as f64) as usize
    }

    pub(super) fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())]
    }

    pub(super) fn shuffle<T>(&mut self, items: &mut [T]) {
        for index in 1..items.len() {
            items.swap(index, self.below(index + 1));
        }
    }
}

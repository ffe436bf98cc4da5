//! The rules of a community: its founding fixes them, only a vote changes them, and all numbers
//! follow from them.

use alloc::vec::Vec;
use core::time::Duration;

use crate::wire::{DecodeError, FixedReader};

/// How many traitors a quorum bears.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Tolerance {
    /// ⌊(n − 1) / 3⌋ of n voters.
    Third,
    /// None: smaller quorums, and one traitor can fork the community, provably but not preventably.
    Nobody,
}

/// What becomes of a voter that was away for a whole question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Silence {
    /// It sleeps: it stays a member, does not count, and wakes by itself.
    Sleeps,
    /// It is out, as in the source.
    Leaves,
}

/// The ready-made rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Preset {
    /// The default. Tolerates ⌊(n − 1) / 3⌋ Byzantine voters, and suspends inactive voters.
    Bft,
    /// A simple majority that tolerates no Byzantine voter, and removes voters that miss a vote.
    Majority,
}

impl From<Preset> for Rules {
    fn from(preset: Preset) -> Self {
        Self::preset(preset)
    }
}

/// The rules of a community.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Rules {
    /// W: how long a question waits for answers unless it is decided at once, in ms: a second to
    /// 366 days.
    pub vote_window_ms: u64,
    /// How many traitors a quorum bears.
    pub faults: Tolerance,
    /// What silence does.
    pub silence: Silence,
    /// Silence does nothing when fewer voters than this would be left; at least 1.
    pub least: u32,
}

/// Rules that are out of range; the message says which value, and what is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} is {value}, and must be {allowed}")]
pub struct RulesError {
    /// The value's name.
    pub name: &'static str,
    /// What it is.
    pub value: u64,
    /// What it may be.
    pub allowed: &'static str,
}

/// What follows from the rules for a number of voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Numbers {
    /// n.
    pub voters: u32,
    /// f: traitors that the quorum bears.
    pub faults: u32,
    /// q: voters that must sign, and that decide at once.
    pub quorum: u32,
}

impl Rules {
    /// Bytes of the encoding.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) const LEN: usize = 14;

    /// Ready-made rules.
    #[must_use]
    pub const fn preset(preset: Preset) -> Self {
        let village = Self {
            vote_window_ms: 7 * 24 * 3600 * 1000,
            faults: Tolerance::Third,
            silence: Silence::Sleeps,
            least: 4,
        };
        match preset {
            Preset::Bft => village,
            Preset::Majority => Self {
                faults: Tolerance::Nobody,
                silence: Silence::Leaves,
                least: 1,
                ..village
            },
        }
    }

    /// The same with another window, for tests and demonstrations: all spans shrink with it.
    #[must_use]
    pub const fn with_vote_window(mut self, window: Duration) -> Self {
        let millis = window.as_millis();
        self.vote_window_ms = if millis > u64::MAX as u128 {
            u64::MAX
        } else {
            millis as u64
        };
        self
    }

    /// Sets [`least`](Self::least), the number of voters below which inactive voters keep their
    /// vote.
    #[must_use]
    pub fn with_min_voters(self, least: u32) -> Self {
        Self { least, ..self }
    }

    /// Refuses what no community can live by.
    ///
    /// # Errors
    /// [`RulesError`] names the first value that is out of range.
    pub fn check(&self) -> Result<(), RulesError> {
        if !(1_000..=366 * 86_400_000).contains(&self.vote_window_ms) {
            let allowed = "1,000 to 31,622,400,000";
            return Err(RulesError {
                name: "the vote window in ms",
                value: self.vote_window_ms,
                allowed,
            });
        }
        if self.least == 0 {
            return Err(RulesError {
                name: "the least number of voters",
                value: 0,
                allowed: "at least 1",
            });
        }
        Ok(())
    }

    /// u = W / 168, an hour when W is a week: the unit of all other spans.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) const fn unit_ms(&self) -> u64 {
        let unit = self.vote_window_ms / 168;
        if unit == 0 { 1 } else { unit }
    }

    /// What follows for so many voters.
    #[must_use]
    pub const fn numbers(&self, voters: u32) -> Numbers {
        let faults = match self.faults {
            Tolerance::Third => voters.saturating_sub(1) / 3,
            Tolerance::Nobody => 0,
        };
        Numbers {
            voters,
            faults,
            quorum: (voters + faults) / 2 + 1,
        }
    }

    /// The one encoding.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn to_bytes(&self) -> [u8; Self::LEN] {
        let mut out = Vec::with_capacity(Self::LEN);
        out.extend(self.vote_window_ms.to_be_bytes());
        out.push(u8::from(self.faults == Tolerance::Nobody));
        out.push(u8::from(self.silence == Silence::Leaves));
        out.extend(self.least.to_be_bytes());
        out.try_into().expect("the layout has a fixed length")
    }

    /// Reads the one encoding; nothing is said here of ranges, see [`Rules::check`].
    ///
    /// # Errors
    /// [`DecodeError`] for any other bytes.
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        let rules = Self {
            vote_window_ms: r.u64()?,
            faults: if r.bool()? {
                Tolerance::Nobody
            } else {
                Tolerance::Third
            },
            silence: if r.bool()? {
                Silence::Leaves
            } else {
                Silence::Sleeps
            },
            least: r.u32()?,
        };
        r.end()?;
        Ok(rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_are_those_of_the_table() {
        let table = |preset| {
            let rules = Rules::preset(preset);
            [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 100]
                .map(|n| (rules.numbers(n).faults, rules.numbers(n).quorum))
        };
        let village = [
            (0, 1),
            (0, 2),
            (0, 2),
            (1, 3),
            (1, 4),
            (1, 4),
            (2, 5),
            (2, 6),
            (2, 6),
            (3, 7),
            (33, 67),
        ];
        assert_eq!(table(Preset::Bft), village);
        assert_eq!(
            table(Preset::Majority).map(|(_, quorum)| quorum),
            [1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 51]
        );
    }

    #[test]
    fn rules_have_one_encoding_and_presets_are_in_range() {
        for preset in [Preset::Bft, Preset::Majority] {
            let rules = Rules::preset(preset);
            assert_eq!(rules.check(), Ok(()));
            let bytes = rules.to_bytes();
            assert_eq!(Rules::from_bytes(&bytes), Ok(rules));
            assert_eq!(Rules::from_bytes(&bytes[1..]), Err(DecodeError));
            for at in [8, 9] {
                let mut odd = bytes;
                odd[at] = 2;
                assert_eq!(Rules::from_bytes(&odd), Err(DecodeError), "byte {at}");
            }
        }
    }

    #[test]
    fn values_out_of_range_are_named() {
        let village = Rules::preset(Preset::Bft);
        let short = village
            .clone()
            .with_vote_window(Duration::from_millis(999))
            .check()
            .expect_err("too short");
        assert_eq!(
            alloc::string::ToString::to_string(&short),
            "the vote window in ms is 999, and must be 1,000 to 31,622,400,000"
        );
        assert_eq!(
            Rules {
                least: 0,
                ..village
            }
            .check()
            .map_err(|error| error.value),
            Err(0)
        );
    }
}

//! Whether a community can decide anything now, whom it waits for, and what to do.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use super::machine::Ledger;
use super::rules::Numbers;
use crate::identity::BotId;

/// How a voter does, as far as a bot can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Nothing was heard of it lately.
    Away,
    /// It can be reached.
    There {
        /// By how many seconds its clock is ahead of this bot's; 0 when nobody knows.
        ahead_secs: i64,
    },
}

/// Whether a community can decide anything now. Its text is for owners.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Health {
    /// How many voters there are, and how many decide.
    pub numbers: Numbers,
    /// Voters that can be reached, and know what they have signed.
    pub able: u32,
    /// Voters that cannot be reached.
    pub away: Vec<BotId>,
    /// Voters without their records: they sign again in a day or two.
    pub without_records: Vec<BotId>,
    /// Voters whose clocks differ from this bot's by more than ten minutes, and by how many seconds
    /// they are ahead. Decisions do not wait for them; HEADs and shared data do.
    pub wrong_clocks: Vec<(BotId, i64)>,
}

/// Clocks that differ by less are as good as right.
const TOLERANCE_SECS: u64 = 600;

impl Ledger {
    /// Says whether anything can be decided, by what this bot knows of each voter.
    #[must_use]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) fn health(&self, presence: impl Fn(&BotId) -> Presence) -> Health {
        let (mut away, mut without_records, mut wrong_clocks) =
            (Vec::new(), Vec::new(), Vec::new());
        for voter in self.state().voters() {
            match presence(voter) {
                Presence::Away => away.push(*voter),
                Presence::There { ahead_secs } => {
                    if self.is_without_records(voter) {
                        without_records.push(*voter);
                    }
                    if ahead_secs.unsigned_abs() > TOLERANCE_SECS {
                        wrong_clocks.push((*voter, ahead_secs));
                    }
                }
            }
        }
        let numbers = self.state().numbers();
        let unable = u32::try_from(away.len() + without_records.len()).unwrap_or(u32::MAX);
        Health {
            numbers,
            able: numbers.voters.saturating_sub(unable),
            away,
            without_records,
            wrong_clocks,
        }
    }
}

impl Health {
    /// Whether enough are able to decide something.
    #[must_use]
    pub const fn can_decide(&self) -> bool {
        self.able >= self.numbers.quorum
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Numbers { voters, quorum, .. } = self.numbers;
        write!(
            f,
            "{} of {voters} voters can decide, {quorum} are needed: ",
            self.able
        )?;
        match self.able.checked_sub(quorum) {
            Some(0) => f.write_str("nobody more may be away")?,
            Some(spare) => write!(f, "{spare} more may be away")?,
            None => f.write_str("nothing is decided before more are back")?,
        }
        if !self.away.is_empty() {
            write!(
                f,
                "; away: {}, ask their owners to start them",
                names(&self.away)
            )?;
        }
        if !self.without_records.is_empty() {
            write!(
                f,
                "; without their records, for a day or two: {}",
                names(&self.without_records)
            )?;
        }
        if !self.wrong_clocks.is_empty() {
            let keys: Vec<BotId> = self.wrong_clocks.iter().map(|(key, _)| *key).collect();
            write!(
                f,
                "; clocks differ by more than ten minutes, set the wrong ones: this bot's and {}",
                names(&keys)
            )?;
        }
        Ok(())
    }
}

/// Bots as logs show them, with commas; of many the first eight.
fn names(keys: &[BotId]) -> String {
    let more = keys.len().saturating_sub(8);
    let last = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };
    keys.iter()
        .take(8)
        .map(BotId::short)
        .collect::<Vec<_>>()
        .join(", ")
        + &last
}

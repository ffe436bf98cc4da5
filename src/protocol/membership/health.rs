//! A report for owners on whether their community can decide anything at present.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use super::rules::Thresholds;
use crate::identity::BotId;

/// Maximum number of bots that the text of a [`Health`] report names in one list.
const MAX_LISTED: usize = 8;

/// What an owner should do about the [`Health`] of a community.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NextStep {
    /// Nothing: a quorum is reachable.
    None,
    /// Wait a few seconds, while this bot checks with its peers that its ledger is current.
    WaitForStartup,
    /// Get all other members online, or call `Membership::resume`, because this bot is the sole
    /// voter and its state was restored.
    StartMembers,
    /// Get this many more voters online. If they are gone for good, recover the community with
    /// `Membership::prepare_recovery`.
    StartVoters(usize),
    /// Ask a member for an invitation, because this bot is not a member.
    Rejoin,
    /// Upgrade, because the community uses a later protocol version than this bot.
    Upgrade,
}

/// Whether a community can decide anything now, as far as this bot can tell.
///
/// A voter is *reachable* if it is linked with this bot or its HEAD is less than ten minutes
/// old, it has the same history, and it is not failing to answer a pending block. The `Display`
/// text consists of sentences for the bot's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The quorum, and the yes votes that a proposal needs.
    pub thresholds: Thresholds,
    /// The voters that are reachable, including this bot if it is one.
    pub reachable: Vec<BotId>,
    /// The voters that are not reachable.
    pub unreachable: Vec<BotId>,
    /// The members that are on another branch, or are linked and have a forked ledger.
    pub diverged: Vec<BotId>,
    /// The number of this bot's proposals, votes and other requests that wait to be committed.
    pub pending_submissions: usize,
    /// What the owner should do.
    pub next_step: NextStep,
}

impl Health {
    /// Returns `true` if a quorum of voters is reachable, so that votes can be committed.
    #[must_use]
    pub const fn can_decide(&self) -> bool {
        self.reachable.len() >= self.thresholds.quorum
            && !matches!(self.next_step, NextStep::StartMembers | NextStep::Upgrade)
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.describe(f, &BotId::short)
    }
}

impl Health {
    /// Writes the report's sentences, in which `name` supplies the text for each bot.
    pub(crate) fn describe(
        &self,
        f: &mut dyn fmt::Write,
        name: &dyn Fn(&BotId) -> String,
    ) -> fmt::Result {
        // A bot that takes no part in decisions has nothing to report about the voters.
        if self.next_step == NextStep::Rejoin {
            return f
                .write_str("This bot is not a member. Joining takes an invitation and a vote.");
        }
        if self.next_step == NextStep::Upgrade {
            return f.write_str("This bot takes no part in decisions until it is upgraded.");
        }

        let Thresholds { voters, quorum, .. } = self.thresholds;
        write!(
            f,
            "Voters reachable: {} of {voters}, quorum {quorum}.",
            self.reachable.len()
        )?;
        match self.next_step {
            // The report cannot tell voters that are gone from those that run without this bot. A
            // recovery would fork the community in the second case, so it is not suggested.
            NextStep::StartVoters(missing) => write!(
                f,
                " Nothing can be decided until {missing} more can be reached, and nothing is lost \
                 meanwhile. Ask their owners what has happened."
            )?,
            NextStep::StartMembers => f.write_str(" Decisions are paused after a restore.")?,
            NextStep::WaitForStartup => f.write_str(" Decisions are possible in a few seconds.")?,
            // `Rejoin` and `Upgrade` have returned above.
            NextStep::None | NextStep::Rejoin | NextStep::Upgrade => {
                f.write_str(" Decisions are possible.")?
            }
        }

        // A member on another history is listed only as that, even if it is unreachable too.
        let mut absent = self.unreachable.clone();
        absent.retain(|key| !self.diverged.contains(key));
        write_list(f, "Unreachable", &absent, name)?;
        write_list(f, "On a different membership history", &self.diverged, name)
    }
}

/// Writes a sentence that lists `bots` under `label`, or nothing if there are none.
fn write_list(
    f: &mut dyn fmt::Write,
    label: &str,
    bots: &[BotId],
    name: &dyn Fn(&BotId) -> String,
) -> fmt::Result {
    if bots.is_empty() {
        return Ok(());
    }
    let listed: Vec<_> = bots.iter().take(MAX_LISTED).map(name).collect();
    write!(f, " {label}: {}", listed.join(", "))?;
    match bots.len() - listed.len() {
        0 => f.write_str("."),
        more => write!(f, " and {more} more."),
    }
}

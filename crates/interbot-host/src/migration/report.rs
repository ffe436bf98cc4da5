//! The outcome of a migration.

use std::fmt;
use std::path::PathBuf;

/// Number of keys that the text of a report lists.
const MAX_LISTED_KEYS: usize = 10;

/// What a [`Migration`](super::Migration) has done. `Display` writes a summary for the bot's owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MigrationReport {
    /// Whether the bot has taken data along.
    pub outcome: MigrationOutcome,
    /// The number of values and counters that are now in effect in the new community.
    pub taken: u64,
    /// The number of former members' per-author values, which no other bot can write.
    pub left_behind: u64,
    /// The keys for which the new community has kept its own value, or its own deletion.
    pub kept: Vec<ValueKey>,
    /// The counters whose total in the new community was replaced by one of greater magnitude.
    pub replaced: Vec<ValueKey>,
    /// `true` if the old community has other members and has not confirmed that the bot left.
    pub is_still_member: bool,
    /// `true` if the move was [forced](super::Migration::with_force), and no member of the old
    /// community has confirmed the bot's data.
    pub may_have_left_data: bool,
    /// The directory that holds the state from before the move.
    pub previous_state: Option<PathBuf>,
}

/// The ways in which a migration succeeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MigrationOutcome {
    /// The bot has moved with its data.
    #[default]
    Copied,
    /// The bot has moved without data, because it was not the only member of its community.
    NotSoleMember,
    /// The bot has moved without data, because it was admitted as a reader.
    Reader,
    /// The bot keeps its state, and applies to its former community when it starts.
    Reapplying,
}

/// The location of a value in the shared data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueKey {
    /// The name of the namespace.
    pub namespace: String,
    /// The key within the namespace.
    pub key: String,
}

impl fmt::Display for ValueKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.key)
    }
}

impl fmt::Display for MigrationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let without_data = "The bot has moved without data, because";
        match self.outcome {
            MigrationOutcome::Copied => f.write_str("The bot has moved with its data."),
            MigrationOutcome::NotSoleMember => {
                write!(f, "{without_data} it was not its community's only member.")
            }
            MigrationOutcome::Reader => write!(f, "{without_data} a reader cannot write."),
            MigrationOutcome::Reapplying => f.write_str("The bot applies to its community again."),
        }?;

        if let count @ 1.. = self.left_behind {
            write!(
                f,
                "\nFormer members' own values, such as their bans, left behind: {count}."
            )?;
        }

        list_keys(
            f,
            "Keys where the new community's version was kept",
            &self.kept,
        )?;
        list_keys(
            f,
            "Counters where this bot's greater total was taken",
            &self.replaced,
        )?;

        if self.may_have_left_data {
            f.write_str("\nNo member of the old community has confirmed having this bot's data, ")?;
            f.write_str("so its latest writes may be only in the previous data.")?;
        }

        if self.is_still_member {
            f.write_str(
                "\nThe old community still lists this bot. Ask its members to remove it, ",
            )?;
            f.write_str(
                "and first to run ``interbot recover`` if they have no quorum without it. ",
            )?;
            f.write_str("Until then, none of them can move with the data.")?;
        }

        if self.outcome != MigrationOutcome::Reapplying {
            f.write_str("\nBack the bot up again, because an older backup would undo the move.")?;
        }

        if let Some(path) = &self.previous_state {
            write!(f, "\nThe previous data is in {}. ", path.display())?;
            f.write_str("In a shell, `interbot help migrate` says how to export it.")?;
        }
        Ok(())
    }
}

/// Writes a line with the number of `keys` and the first of them, unless there are none.
fn list_keys(f: &mut fmt::Formatter<'_>, title: &str, keys: &[ValueKey]) -> fmt::Result {
    let count @ 1.. = keys.len() else {
        return Ok(());
    };
    let listed = keys.iter().take(MAX_LISTED_KEYS);
    let listed = Vec::from_iter(listed.map(ToString::to_string)).join(", ");
    let rest = if count > MAX_LISTED_KEYS { ", …" } else { "" };
    write!(f, "\n{title}: {count} ({listed}{rest}).")
}

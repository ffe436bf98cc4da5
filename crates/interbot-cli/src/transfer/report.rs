//! The outcome of an import.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::{self, Write};

use interbot::api::{BatchReport, Error, ErrorKind};
use interbot::data::MAX_VALUE_LEN;
use serde::Serialize;

use crate::error::{Result, invalid};
use crate::output::{complete_error, count, escape};
use crate::session::Session;

/// Maximum number of rejected entries, or of ignored fields, that the report for people lists.
const MAX_LISTED: usize = 20;
/// Maximum number of lines that a note or an error lists.
const MAX_LINES: usize = 10;

#[derive(Default, Serialize)]
pub(super) struct Report {
    pub(super) written: u64,
    pub(super) skipped: u64,
    rejected: Vec<Rejection>,
    pub(super) expired: u64,
    /// `true` if the new rows without a date were dated back.
    pub(super) dated_back: bool,
    notes: Vec<String>,
    dry_run: bool,
    /// A sentence, without its full stop, that says which keys are skipped.
    #[serde(skip)]
    skip_rule: &'static str,
}

#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Rejection {
    pub(super) key: String,
    pub(super) error: Error,
}

/// Lines of a file, of which the first are listed, as in `lines 2, 3 and 40 more`.
#[derive(Default)]
pub(super) struct Lines {
    pub(super) count: u64,
    listed: Vec<String>,
}

impl Lines {
    /// Adds a line. `place` starts with its number.
    pub(super) fn push(&mut self, place: impl fmt::Display) {
        self.count += 1;
        if self.listed.len() < MAX_LINES {
            self.listed.push(place.to_string());
        }
    }
}

impl fmt::Display for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = self.listed.join(", ");
        match self.count - self.listed.len() as u64 {
            _ if self.count == 1 => write!(f, "line {places}"),
            0 => write!(f, "lines {places}"),
            more => write!(f, "lines {places} and {more} more"),
        }
    }
}

pub(super) fn repeated_key() -> Error {
    invalid("the key occurs earlier in the file")
}

pub(super) fn too_large(len: usize) -> Error {
    let message = format!("{len} bytes exceed the limit of {MAX_VALUE_LEN}");
    Error::new(ErrorKind::TooLarge, message)
}

impl Report {
    pub(super) fn new(dry_run: bool, skip_rule: &'static str) -> Self {
        Self {
            dry_run,
            skip_rule,
            ..Self::default()
        }
    }

    /// Prints the report. Fails if the import has failed with `result`, or has rejected an entry.
    pub(super) fn finish(&self, session: &Session, result: Result<()>) -> Result<()> {
        session.output.print(self, || self.describe())?;
        result?;
        match self.rejected.len() as u64 {
            0 => Ok(()),
            rejected => Err(invalid(format_args!(
                "{} not imported",
                count(rejected, "entry was", "entries were")
            ))
            .with_hint("fix the causes and import the file again; existing keys are skipped")),
        }
    }

    pub(super) fn reject(&mut self, key: String, error: Error) {
        let error = complete_error(error);
        self.rejected.push(Rejection { key, error });
    }

    /// Counts the outcomes of one batch, and returns their number.
    pub(super) fn add(&mut self, batch: BatchReport) -> u64 {
        let len = batch.written + (batch.skipped.len() + batch.rejected.len()) as u64;
        self.written += batch.written;
        self.skipped += batch.skipped.len() as u64;
        for entry in batch.rejected {
            self.reject(entry.key, entry.error);
        }
        len
    }

    /// Adds a sentence for the owner. It stays one line, whatever it quotes from the file.
    pub(super) fn note(&mut self, message: String) {
        self.notes.push(escape(&message));
    }

    /// Names the ignored fields with their numbers of rows, the most frequent first.
    pub(super) fn note_ignored(&mut self, fields: &BTreeMap<String, u64>) {
        let mut fields = Vec::from_iter(fields);
        fields.sort_by_key(|(_, rows)| Reverse(**rows));

        let mut listed = Vec::new();
        for (name, rows) in fields.iter().take(MAX_LISTED) {
            listed.push(format!("`{name:.40}` in {}", count(**rows, "row", "rows")));
        }
        let listed = listed.join(", ");
        match fields.len() {
            0 => {}
            1..=MAX_LISTED => self.note(format!("Ignored {listed}.")),
            len => self.note(format!("Ignored {len} fields, among them {listed}.")),
        }
    }

    /// Formats the report for people: the counts, the notes, and the first rejected entries.
    fn describe(&self) -> String {
        let Self {
            written,
            skipped,
            rejected,
            expired,
            dated_back,
            notes,
            dry_run,
            skip_rule,
        } = self;

        let prefix = if *dry_run { "Dry run: " } else { "" };
        let mut text = format!(
            "{prefix}{written} written, {skipped} skipped, {} rejected",
            rejected.len()
        );
        if *expired > 0 {
            let _ = write!(text, ", {expired} expired");
        }
        if *skipped > 0 {
            let _ = write!(text, "\n{skip_rule}.");
        }
        if *dated_back {
            text += "\nAnother member may have values that this bot lacks. New rows without a date \
                     are dated back, and so can replace only what was dated back too.";
        }
        for note in notes {
            let _ = write!(text, "\n{note}");
        }

        // A key comes from the file, and may have been rejected for its length. Show only its first
        // 128 characters.
        for Rejection { key, error } in rejected.iter().take(MAX_LISTED) {
            let line = escape(&format!("rejected `{key:.128}`: {error}"));
            let _ = write!(text, "\n{line}");
            if let Some(hint) = &error.hint {
                let _ = write!(text, "; {}", escape(hint));
            }
        }
        if rejected.len() > MAX_LISTED {
            let unlisted = rejected.len() - MAX_LISTED;
            let _ = write!(text, "\nand {unlisted} more, which --json lists");
        }
        text
    }
}

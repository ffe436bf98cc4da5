//! Writing the rows of a file to the running bot.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::PathBuf;

use clap::Args;
use indicatif::ProgressBar;
use interbot::api::{self, BatchEntry, Error, ErrorKind, WriteMode};
use interbot::data::MAX_VALUE_LEN;
use serde::Serialize;

use super::format::{Format, Row};
use crate::config::read_text;
use crate::error::{Result, invalid};
use crate::output::{count, escape, value_text};
use crate::session::Session;
use crate::verbs::{Kind, scan_counters};

/// Maximum number of entries in one request. Even with the largest values, the request stays below
/// the server's limit of 8 MiB.
const BATCH_LEN: usize = 100;
/// Maximum number of rejected entries that the report for people lists.
const MAX_LISTED: usize = 20;

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// The namespace, such as facts
    namespace: String,
    /// The file, or - for standard input
    file: PathBuf,
    /// The file's format [default: by its extension, or else jsonl]
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// How writes merge in the namespace
    #[arg(long, value_enum, default_value_t = Kind::Map)]
    kind: Kind,
    /// Also write the keys that have been deleted
    #[arg(long)]
    restore_deleted: bool,
    /// Write every key, even if it has a value or has been deleted
    #[arg(long)]
    overwrite: bool,
    /// Report what would happen, and write nothing
    #[arg(long)]
    dry_run: bool,
}

/// The outcome of an import.
#[derive(Default, Serialize)]
pub(super) struct Report {
    pub(super) written: u64,
    pub(super) skipped: u64,
    rejected: Vec<Rejection>,
    dry_run: bool,
    /// The options with which skipped keys would be written.
    #[serde(skip)]
    overrides: &'static str,
}

#[derive(Serialize)]
struct Rejection {
    key: String,
    error: Error,
}

impl ImportArgs {
    /// Imports the file, which is parsed completely before anything is written.
    pub(crate) async fn execute(self, session: &Session) -> Result<()> {
        self.check_namespace()?;
        let format = self
            .format
            .or(Format::of_file(&self.file))
            .unwrap_or(Format::Jsonl);
        let mut rows = format.read(&read_text(&self.file)?).map_err(|error| {
            error
                .context(self.file.display())
                .with_hint("nothing was written; `interbot help import` describes the formats")
        })?;
        if self.namespace.strip_prefix(interbot_chat::NAMESPACE_PREFIX) == Some("karma") {
            for row in &mut rows {
                if let Ok(key) = row.key.parse::<interbot_chat::Key>() {
                    row.key = key.folded().into();
                }
            }
        }
        let mut report = Report::new(self.dry_run, "--overwrite and --restore-deleted");
        let rows = report.screen(rows);
        // The bar is drawn only on a terminal.
        let progress = ProgressBar::new(rows.len() as u64);
        let result = match self.kind {
            Kind::Counter => {
                self.write_counters(session, rows, &mut report, &progress)
                    .await
            }
            _ => {
                self.write_values(session, &rows, &mut report, &progress)
                    .await
            }
        };
        progress.finish_and_clear();
        report.finish(session, result)
    }

    /// Refuses the chat layer's namespaces, in which it would ignore arbitrary entries.
    fn check_namespace(&self) -> Result<()> {
        let hint = match self.namespace.strip_prefix(interbot_chat::NAMESPACE_PREFIX) {
            Some("facts") => "use `interbot import-facts`",
            Some("bans") => {
                "use the chat command `ban add`, or the JSON-RPC method `chat.share_bans`"
            }
            Some("karma") if self.kind != Kind::Counter => "add `--kind counter`",
            _ => return Ok(()),
        };
        Err(invalid(format_args!(
            "the chat commands would ignore such entries in `{}`",
            self.namespace
        ))
        .with_hint(hint))
    }

    async fn write_values(
        &self,
        session: &Session,
        rows: &[Row],
        report: &mut Report,
        progress: &ProgressBar,
    ) -> Result<()> {
        let mode = match (self.overwrite, self.restore_deleted) {
            (true, _) => WriteMode::Overwrite,
            (false, true) => WriteMode::SkipExisting,
            (false, false) => WriteMode::SkipExistingAndDeleted,
        };
        for batch in rows.chunks(BATCH_LEN) {
            let entries = batch.iter().cloned();
            let request = api::PutBatch {
                namespace: self.namespace.clone(),
                kind: self.kind.into(),
                entries: entries
                    .map(
                        |Row {
                             key,
                             value,
                             expires_at,
                             ..
                         }| BatchEntry {
                            key,
                            value,
                            expires_at,
                        },
                    )
                    .collect(),
                mode,
                dry_run: self.dry_run,
            };
            let result = session.request(request).await?;
            report.written += result.written;
            report.skipped += result.skipped.len() as u64;
            for entry in result.rejected {
                report.reject(entry.key, entry.error);
            }
            progress.inc(batch.len() as u64);
        }
        Ok(())
    }

    /// Adds to each counter what it lacks of the row's total.
    async fn write_counters(
        &self,
        session: &Session,
        rows: Vec<Row>,
        report: &mut Report,
        progress: &ProgressBar,
    ) -> Result<()> {
        let existing = scan_counters(session, &self.namespace, "").await?;
        for Row { key, value, .. } in progress.wrap_iter(rows.into_iter()) {
            let current = existing
                .binary_search_by(|entry| entry.key.cmp(&key))
                .ok()
                .map(|index| existing[index].total);
            if current.is_some() && !self.overwrite {
                report.skipped += 1;
                continue;
            }
            let total = value_text(&value).parse::<i64>().ok();
            let Some(amount) = total.and_then(|total| total.checked_sub(current.unwrap_or(0)))
            else {
                report.reject(
                    key,
                    invalid("the total of a counter must be a 64-bit integer"),
                );
                continue;
            };
            let (namespace, requested) = (self.namespace.clone(), key.clone());
            let result = if self.dry_run {
                session
                    .request(api::GetCounter {
                        namespace,
                        key: requested,
                    })
                    .await
            } else {
                session
                    .request(api::Increment {
                        namespace,
                        key: requested,
                        amount,
                    })
                    .await
            };
            match result {
                Ok(_) => report.written += 1,
                Err(error) if error.kind == ErrorKind::Stopped => return Err(error),
                Err(error) => report.reject(key, error),
            }
        }
        Ok(())
    }
}

impl Report {
    pub(super) fn new(dry_run: bool, overrides: &'static str) -> Self {
        Self {
            dry_run,
            overrides,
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
        self.rejected.push(Rejection { key, error });
    }

    /// Rejects repeated keys, and rows that are too large to send to the bot. Returns the others.
    fn screen(&mut self, rows: Vec<Row>) -> Vec<Row> {
        let (mut keys, mut accepted) = (BTreeSet::new(), Vec::new());
        for row in rows {
            let len = row.value.as_bytes().len().max(row.key.len());
            if len > MAX_VALUE_LEN {
                let message = format!("{len} bytes exceed the limit of {MAX_VALUE_LEN}");
                self.reject(row.key, Error::new(ErrorKind::TooLarge, message));
            } else if keys.insert(row.key.clone()) {
                accepted.push(row);
            } else {
                self.reject(row.key, invalid("the key occurs earlier in the file"));
            }
        }
        accepted
    }

    fn describe(&self) -> String {
        let Self {
            written,
            skipped,
            rejected,
            dry_run,
            overrides,
        } = self;
        let prefix = if *dry_run { "Dry run: " } else { "" };
        let mut text = format!(
            "{prefix}{written} written, {skipped} skipped, {} rejected",
            rejected.len()
        );
        if *skipped > 0 {
            let _ = write!(
                text,
                "\nSkipped keys exist or were deleted; see {overrides}."
            );
        }
        for Rejection { key, error } in rejected.iter().take(MAX_LISTED) {
            let _ = write!(
                text,
                "\n{}",
                escape(&format!("rejected `{key:.128}`: {error}"))
            );
        }
        if rejected.len() > MAX_LISTED {
            let _ = write!(
                text,
                "\nand {} more, which --json lists",
                rejected.len() - MAX_LISTED
            );
        }
        text
    }
}

//! The file of an import.

use std::path::PathBuf;

use clap::Args;
use encoding_rs::Encoding;

use super::format::Format;
use super::report::Report;
use super::row::Row;
use crate::error::{Result, invalid};
use crate::files::{MAX_FILE_LEN, decode, read_bytes};

#[derive(Args)]
pub(super) struct SourceArgs {
    /// The file, or - for standard input
    pub(super) file: PathBuf,
    /// The encoding of a file without a byte order mark, such as windows-1252 or koi8-r
    #[arg(long, value_name = "LABEL", default_value = "utf-8", value_parser = parse_encoding)]
    encoding: &'static Encoding,
}

fn parse_encoding(label: &str) -> std::result::Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or("expected a label of the WHATWG Encoding Standard, such as windows-1252")
}

impl SourceArgs {
    pub(super) fn read(&self) -> Result<String> {
        let bytes = read_bytes(&self.file, MAX_FILE_LEN)?;
        if bytes.starts_with(b"SQLite format 3\0") {
            return Err(
                invalid(format_args!("{} is a database", self.file.display())).with_hint(
                    "to read Limnoria's, ask its plugin to run `interbot import CHANNEL`",
                ),
            );
        }
        decode(&bytes, self.encoding, true).map_err(|error| {
            error.context(self.file.display()).with_hint(
                "nothing was written; name the file's encoding, such as `--encoding windows-1252`",
            )
        })
    }

    /// Returns the valid rows of the file's `text`, and reports the others.
    pub(super) fn rows(
        &self,
        text: &str,
        chosen: Option<Format>,
        report: &mut Report,
    ) -> Result<Vec<Row>> {
        let format = chosen
            .or(Format::of_file(&self.file))
            .unwrap_or(Format::Jsonl);
        let rows = format.read(text, chosen.is_some()).map_err(|error| {
            let advice = match (&error.hint, Format::of_text(text)) {
                (Some(hint), _) => hint.clone(),
                (None, Some(fitting)) => format!("add `--format {fitting}`"),
                (None, None) if is_factpack(text) => {
                    "use `interbot import-facts --format infobot`".into()
                }
                (None, None) => "check --format, and see `interbot help import`".into(),
            };
            error
                .context(self.file.display())
                .with_hint(format!("nothing was written; {advice}"))
        })?;

        let mut valid = Vec::new();
        for row in rows {
            match row {
                Ok(row) => valid.push(row),
                Err(rejection) => report.reject(rejection.key, rejection.error),
            }
        }
        Ok(valid)
    }
}

fn is_factpack(text: &str) -> bool {
    let pack = interbot_chat::import::infobot(text.as_bytes());
    pack.facts.len() > pack.rejected.len() && !text.trim_start().starts_with(['{', '['])
}

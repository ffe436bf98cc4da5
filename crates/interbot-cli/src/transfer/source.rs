//! The file of an import.

use std::path::PathBuf;

use clap::Args;
use encoding_rs::{Encoding, UTF_8};
use interbot::api::Error;

use super::format::Format;
use super::report::{Lines, Report};
use super::row::{Row, head};
use super::table::TableArgs;
use crate::error::{Result, invalid};
use crate::files::{MAX_FILE_LEN, decode, read_bytes};
use crate::output::count;

#[derive(Args)]
pub(super) struct SourceArgs {
    /// The file of at most 1 GiB, or - for standard input
    pub(super) file: PathBuf,
    /// The encoding of a file without a byte order mark, such as windows-1252
    #[arg(long, value_name = "LABEL", default_value = "utf-8", value_parser = parse_encoding)]
    encoding: &'static Encoding,
    #[command(flatten)]
    table: TableArgs,
}

fn parse_encoding(label: &str) -> std::result::Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or("expected a label of the WHATWG Encoding Standard, such as windows-1252")
}

impl SourceArgs {
    pub(super) fn read(&self, report: &mut Report) -> Result<String> {
        let bytes = read_bytes(&self.file, MAX_FILE_LEN)?;
        if bytes.starts_with(b"SQLite format 3\0") {
            return Err(
                invalid(format_args!("{} is a database", self.file.display())).with_hint(
                    "to read Limnoria's, ask its plugin to run ``interbot import CHANNEL``",
                ),
            );
        }

        // The option applies to all lines, also to those of a mixed file that did not need it.
        let encoding = self.encoding;
        if encoding != UTF_8
            && encoding.is_ascii_compatible()
            && Encoding::for_bom(&bytes).is_none()
        {
            let (valid, _) = lines_beyond_ascii(&bytes);
            if valid.count > 0 {
                let lines = count(valid.count, "line is", "lines are");
                report.note(format!(
                    "{lines} also valid UTF-8, which --encoding may have garbled: {valid}."
                ));
            }
        }
        into_text(bytes, encoding).map_err(|error| self.refuse(error))
    }

    /// Returns the valid rows of the file's `text`, and reports its other lines.
    pub(super) fn rows(
        &self,
        text: &str,
        chosen: Option<Format>,
        report: &mut Report,
    ) -> Result<Vec<Row>> {
        let format = chosen
            .or(Format::of_file(&self.file))
            .unwrap_or(Format::Jsonl);
        let contents =
            format
                .read(text, chosen.is_some(), self.table)
                .map_err(|error| match error.hint {
                    Some(_) => self.refuse(error),
                    None => self.refuse(error.with_hint(advise_format(text, format))),
                })?;

        report.note_ignored(&contents.ignored);
        for note in contents.notes {
            report.note(note);
        }
        let mut valid = Vec::new();
        for row in contents.rows {
            match row {
                Ok(row) => valid.push(row),
                Err(rejection) => report.reject(rejection.key, rejection.error),
            }
        }
        Ok(valid)
    }

    /// Makes `error` one of the whole file.
    pub(super) fn refuse(&self, error: Error) -> Error {
        let hint = match &error.hint {
            Some(hint) => format!("nothing was written; {hint}"),
            None => "nothing was written".into(),
        };
        error.context(self.file.display()).with_hint(hint)
    }
}

/// Returns advice for a `text` that is not valid in the format `failed`.
fn advise_format(text: &str, failed: Format) -> String {
    let failed = match failed {
        Format::Tsv => Format::Csv,
        other => other,
    };
    let pack = interbot_chat::import::infobot(head(text).as_bytes());
    let is_factpack =
        pack.facts.len() > pack.rejected.len() && !text.trim_start().starts_with(['{', '[']);

    match Format::of_text(text) {
        Some(fitting) if fitting != failed => format!("add `--format {fitting}`"),
        None if is_factpack => "use `interbot import-facts --format infobot`".into(),
        _ => "check --format, and see `interbot help import`".into(),
    }
}

/// Decodes a file. A byte order mark overrides `chosen`. UTF-8 is not copied.
fn into_text(mut bytes: Vec<u8>, chosen: &'static Encoding) -> Result<String> {
    let (encoding, mark_len) = Encoding::for_bom(&bytes).unwrap_or((chosen, 0));
    if encoding != UTF_8 {
        return decode(&bytes, encoding, true).map_err(|error| match mark_len {
            0 => error.with_hint("check --encoding"),
            _ => error,
        });
    }
    bytes.drain(..mark_len);
    String::from_utf8(bytes).map_err(|error| not_utf8(error.as_bytes(), mark_len > 0))
}

/// Returns the lines that are UTF-8 but not ASCII, and those that are not UTF-8.
///
/// A line in GBK or Shift-JIS has valid sequences by chance, but is rarely valid as a whole.
fn lines_beyond_ascii(bytes: &[u8]) -> (Lines, Lines) {
    let mut valid = Lines::default();
    let mut others = Lines::default();
    let line_end = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    for (line, number) in bytes.split(|byte| *byte == line_end).zip(1_u64..) {
        match str::from_utf8(line) {
            Ok(line) if line.is_ascii() => {}
            Ok(_) => valid.push(number),
            Err(_) => others.push(number),
        }
    }
    (valid, others)
}

/// Names the lines that are not UTF-8, and advises another encoding unless that would garble most
/// of the others.
fn not_utf8(bytes: &[u8], has_mark: bool) -> Error {
    let (valid, damaged) = lines_beyond_ascii(bytes);
    let verb = if damaged.count == 1 { "is" } else { "are" };
    let mut message = format!("{damaged} {verb} not UTF-8");
    if valid.count > 0 {
        let others = count(valid.count, "other line", "other lines");
        message += &format!(", unlike {others} beyond ASCII");
    }

    let hint = if has_mark || valid.count >= damaged.count {
        "the file is mixed or damaged; correct what is not UTF-8, because --encoding applies to \
         all of a file"
    } else {
        "if the whole file has another encoding, name that, such as `--encoding windows-1252`"
    };
    invalid(message).with_hint(hint)
}

#[cfg(test)]
mod tests {
    use encoding_rs::{GBK, SHIFT_JIS};

    use super::*;

    #[test]
    fn label_is_advised_only_if_most_lines_need_one() {
        let cases: [(&[u8], _, _); 5] = [
            (b"a\ncaf\xe9\n", "line 2 is not UTF-8", true),
            (b"\xe9\n\xc3\xa9\n\xe8", "lines 1, 3 are not UTF-8", true),
            (b"\xc3\xa9\r\xe9\r\xc3\xa8", "line 2 is not UTF-8", false),
            (b"\xe2\x82\xac\n\xe2\x82", "line 2 is not UTF-8", false),
            (b"\xef\xbb\xbfcaf\xe9", "line 1 is not UTF-8", false),
        ];
        for (bytes, message, has_label) in cases {
            let error = into_text(bytes.into(), UTF_8).unwrap_err();
            let hint = error.hint.unwrap();
            assert!(error.message.starts_with(message), "{}", error.message);
            assert!(hint.contains("--encoding"), "{hint}");
            assert_eq!(hint.contains("windows-1252"), has_label, "{bytes:?}");
            assert_eq!(hint.contains("mixed or damaged"), !has_label, "{bytes:?}");
        }
    }

    #[test]
    fn file_with_lines_that_are_utf8_by_chance_is_decoded() {
        for (encoding, text) in [(GBK, "茅\n绿茶\n红茶\n"), (SHIFT_JIS, "ﾃｩ\n緑茶\n紅茶\n")]
        {
            let bytes = encoding.encode(text).0.into_owned();
            let error = into_text(bytes.clone(), UTF_8).unwrap_err();
            assert!(error.message.contains("unlike 1 other line"), "{error}");
            assert!(!error.hint.unwrap().contains("mixed"));
            assert_eq!(into_text(bytes, encoding).unwrap(), text);
        }
    }
}

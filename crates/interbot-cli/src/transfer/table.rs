//! Reads CSV and TSV: which lines are rows, and how their cells are quoted.
//!
//! Nothing is guessed. If the rows depend on a choice that the file does not settle, it is refused,
//! and the error names the option that chooses.

use std::borrow::Cow;

use clap::Args;
use interbot::api::Error;

use super::csv::{read_bool, read_row};
use super::records::{Cursor, Dialect, NULL, Quoting, Record};
use super::report::{Lines, Rejection};
use super::row::{Contents, HEAD_LEN, ReadRow, head, is_field, is_name};
use crate::error::{Result, invalid};
use crate::output::count;

/// The escapes of [`Quoting::Backslash`].
const ESCAPES: [&str; 4] = [r"\t", r"\n", r"\r", r"\\"];

#[derive(Args, Clone, Copy, Default)]
pub(super) struct TableArgs {
    /// How cells are quoted: as by a spreadsheet, `sqlite3 -tabs` or `jq @tsv`
    #[arg(long, value_name = "csv|none|backslash", hide_possible_values = true)]
    pub(super) quoting: Option<Quoting>,
    /// Ignore the lines above a table's header, even if they could be rows
    #[arg(long)]
    pub(super) skip_title: bool,
}

pub(super) fn read(text: &str, args: TableArgs) -> Result<Contents> {
    if text.trim().is_empty() {
        return Ok(Contents::default());
    }
    let table = Table::find(text).ok_or_else(|| missing_header(text))?;
    let title_len = table.title_len(args.skip_title)?;
    let quoting = args.quoting.map_or_else(|| table.quoting(), Ok)?;

    let mut contents = Contents::default();
    let mut repeated_headers = 0;
    let mut short = Lines::default();
    let last_name = table.names.iter().rposition(|it| !it.trim().is_empty());
    for record in table.dialect.with_quoting(quoting).records(table.below) {
        let record = record?;
        let in_line = |error: Error| invalid(error.context(format!("line {}", record.line)));
        if table.is_header(&record).map_err(in_line)? {
            repeated_headers += 1;
        } else if table.can_be_fragment(&record) {
            contents.rows.push(table.reject_fragment(&record));
        } else {
            if last_name.is_some_and(|last| record.cells.len() <= last) {
                short.push(record.line);
            }
            contents.push(read_row(&table.names, &record).map_err(in_line)?);
        }
    }

    let notes = &mut contents.notes;
    if title_len > 0 {
        let lines = count(title_len, "line", "lines");
        notes.push(format!("Ignored a title of {lines} above the header."));
    }
    if repeated_headers > 0 {
        let headers = count(repeated_headers, "repeated header", "repeated headers");
        notes.push(format!("Ignored {headers}."));
    }
    if short.count > 0 {
        let rows = count(short.count, "row has", "rows have");
        notes.push(format!(
            "{rows} fewer cells than the header; check that no line break has split a row: {short}."
        ));
    }
    Ok(contents)
}

fn missing_header(text: &str) -> Error {
    let mut message = format!(
        "no line in the first {} KiB has the columns `key` and `value`; use these names in the \
         header, or add a header if there is none",
        HEAD_LEN >> 10
    );
    if text.len() > HEAD_LEN {
        message += "; if it is further down, move the header to the top";
    }
    invalid(message)
}

/// A text, split at its header, which is the first record with the columns `key` and `value`.
struct Table<'a> {
    above: Cursor<'a>,
    /// The header as it is written.
    header: &'a str,
    below: Cursor<'a>,
    names: Vec<Cow<'a, str>>,
    /// The indices of the columns `key` and `value`.
    columns: [usize; 2],
    dialect: Dialect,
}

impl<'a> Table<'a> {
    fn find(text: &'a str) -> Option<Self> {
        Cursor::new(head(text)).lines().find_map(|line| {
            let mut delimiters = [',', ';', '\t'].into_iter();
            delimiters.find_map(|delimiter| Self::with_header(text, line, delimiter))
        })
    }

    /// Returns the table if its header is at `start`, which is a cursor in the [`head`] of `text`.
    fn with_header(text: &'a str, start: Cursor<'a>, delimiter: char) -> Option<Self> {
        let read = |is_padded| {
            let dialect = Dialect {
                delimiter,
                quoting: Quoting::Csv,
                is_padded,
            };
            let mut end = start;
            let names = dialect.record(&mut end).ok()?.cells;
            Some((key_and_value(&names)?, names, dialect, end))
        };
        // Blanks around these two names show that the file pads its cells.
        let (columns, names, dialect, end) = read(false)
            .filter(|(columns, names, ..)| columns.iter().all(|it| names[*it].trim() == names[*it]))
            .or_else(|| read(true))?;

        let head_len = head(text).len();
        let header = head_len - start.text.len()..head_len - end.text.len();
        Some(Self {
            above: Cursor::new(&text[..header.start]),
            below: Cursor {
                text: &text[header.end..],
                line: end.line,
            },
            header: &text[header],
            names,
            columns,
            dialect,
        })
    }

    /// Returns the index of the column `own` if the header is that of an export.
    fn last_exported_column(&self) -> Option<usize> {
        let column = |name| self.names.iter().position(|it| is_name(it, name));
        column("key_type").and(column("own"))
    }

    /// Counts the lines above the header. Sorting a file moves rows there, so this fails if one can
    /// be a row, unless the owner says that they are a title.
    fn title_len(&self, is_title: bool) -> Result<u64> {
        // A title is free text, so its quotation marks need not be balanced.
        let unquoted = self.dialect.with_quoting(Quoting::None);
        let lines = self.above.lines().filter_map(|line| {
            let record = self.dialect.record(&mut { line });
            record.or_else(|_| unquoted.record(&mut { line })).ok()
        });
        let title: Vec<_> = lines.filter(Record::has_content).collect();

        match title.iter().find(|record| self.can_be_row(record)) {
            Some(Record { line, .. }) if !is_title => Err(invalid(format_args!(
                "line {line} is above the header, and can be a row or a title"
            ))
            .with_hint("move the header to the top, or add `--skip-title` if no row is above it")),
            _ => Ok(title.len() as u64),
        }
    }

    /// A spreadsheet pads a title with empty cells, so a row must have more than its key.
    fn can_be_row(&self, Record { cells, .. }: &Record<'_>) -> bool {
        let filled = (0..cells.len()).filter(|it| !cells[*it].trim().is_empty());
        let filled: Vec<_> = filled.collect();
        let [key, value] = self.columns;
        filled.contains(&key)
            && filled.len() > 1
            && value < cells.len()
            && filled.iter().all(|column| *column < self.names.len())
    }

    /// Returns the table's quoting, or fails if that is unknown and matters.
    fn quoting(&self) -> Result<Quoting> {
        // Only programs that separate with tabs do without the quoting of CSV.
        let is_exported = self.last_exported_column().is_some();
        if self.dialect.delimiter != '\t' || self.header.contains('"') || is_exported {
            return Ok(Quoting::Csv);
        }

        let is_ambiguous = |cell: &str| {
            cell.starts_with('"') || cell == NULL || ESCAPES.iter().any(|it| cell.contains(it))
        };
        for record in self.dialect.with_quoting(Quoting::None).records(self.below) {
            let Record { line, cells, .. } = record?;
            if cells.iter().any(|cell| is_ambiguous(cell)) {
                return Err(invalid(format_args!(
                    "line {line} has a quotation mark or a backslash that can be text or quoting"
                ))
                .with_hint(
                    "add `--quoting none` to keep all characters, as for `sqlite3 -tabs`, \
                     `--quoting csv` for a spreadsheet's file, or `--quoting backslash` for the \
                     output of `jq @tsv`, PostgreSQL or MySQL",
                ));
            }
        }
        Ok(Quoting::None)
    }

    /// Returns `true` if `record` repeats the header, and fails if it is another one.
    fn is_header(&self, record: &Record<'_>) -> Result<bool> {
        let Some(columns) = key_and_value(&record.cells) else {
            return Ok(false);
        };
        let cells = bare_names(&record.cells);
        if cells == bare_names(&self.names) {
            return Ok(true);
        }

        // Whatever its key and value are, a row of an export has a truth value under `own`.
        let own = self
            .last_exported_column()
            .and_then(|it| record.cells.get(it));
        if own.is_some_and(|cell| read_bool(cell).is_some()) {
            return Ok(false);
        }

        // A row can have the key `key` and the value `value`, but its other cells name no columns.
        let is_column =
            |cell: &str| is_field(cell) || is_name(cell, "type") || is_name(cell, "key_type");
        let has_other_text = !record.cells.iter().all(|cell| is_column(bare_name(cell)));
        if columns == self.columns && has_other_text && record.cells.len() <= self.names.len() {
            return Ok(false);
        }
        Err(invalid(
            "this header has other columns than the first; import each table separately",
        ))
    }

    /// A spreadsheet may omit the empty cells at the end of a row, but it ends the line. An export
    /// fills its last cell, so its fragments are known also after `sort` has added a line break.
    fn can_be_fragment(&self, record: &Record<'_>) -> bool {
        let len = record.cells.len();
        let lacks_exported_cell = self.last_exported_column().is_some_and(|last| len <= last);
        lacks_exported_cell || (len < self.names.len() && !record.has_line_break)
    }

    fn reject_fragment(&self, Record { line, cells, .. }: &Record<'_>) -> ReadRow {
        let message = format!(
            "line {line} has {} of {} cells, and may be cut off",
            cells.len(),
            self.names.len()
        );
        Err(Rejection {
            key: cells.get(self.columns[0]).unwrap_or(&cells[0]).to_string(),
            error: invalid(message).with_hint("if it is whole, add delimiters for its empty cells"),
        })
    }
}

/// Returns the indices of the cells that name the columns `key` and `value`.
fn key_and_value(cells: &[Cow<'_, str>]) -> Option<[usize; 2]> {
    let column = |name| cells.iter().position(|it| is_name(bare_name(it), name));
    Some([column("key")?, column("value")?])
}

/// Removes what can surround the first name of a file that `cat` has appended to another.
fn bare_name(cell: &str) -> &str {
    cell.trim_matches(['\u{feff}', '"', ' '])
}

fn bare_names(cells: &[Cow<'_, str>]) -> Vec<String> {
    let mut names = Vec::from_iter(cells.iter().map(|it| bare_name(it).to_lowercase()));
    while names.pop_if(|name| name.is_empty()).is_some() {}
    names
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    const EXPORT: &str = "key,value,type,key_type,kind,expires_at,written_at,author,own\n";

    /// Describes the rows and the notes, or returns the error with its hint.
    fn outcome(text: &str, args: TableArgs) -> String {
        let describe = |row: ReadRow| match row {
            Ok(row) => match row.value.decode::<Option<String>>().unwrap() {
                Some(text) => format!("{}={text}", row.key),
                None => format!("{} is null", row.key),
            },
            Err(rejection) => format!("rejected {}", rejection.key),
        };
        match read(text, args) {
            Ok(it) => Vec::from_iter(it.rows.into_iter().map(describe).chain(it.notes)).join("|"),
            Err(error) => format!(
                "error: {} ({})",
                error.message,
                error.hint.unwrap_or_default()
            ),
        }
    }

    fn assert_outcome(text: &str, args: TableArgs, expected: &str) {
        let actual = outcome(&text.replace("EXPORT\n", EXPORT), args);
        let is_error = expected.starts_with("error") && actual.starts_with(expected);
        assert!(is_error || actual == expected, "{text:?}: {actual}");
    }

    fn assert_outcomes(cases: &[(&str, &str)]) {
        for (text, expected) in cases {
            assert_outcome(text, TableArgs::default(), expected);
        }
    }

    #[test]
    fn lines_that_are_no_rows_are_counted() {
        let titled = "a=1|Ignored a title of 1 line above the header.";
        let joined = "a=1|b=2|Ignored 1 repeated header.";
        assert_outcomes(&[
            ("Teas,\r\n,\r\nkey,value\r\na,1", titled),
            ("sep=;\nkey;value\na;1\n", titled),
            ("\"Best\" teas\nkey,value\na,1\n", titled),
            ("Black, green, white\nkey,value\na,1\n", titled),
            ("key,value\na,1\n\u{feff}\"Key\",\"Value\",\nb,2\n", joined),
            ("key,value,type\nkey,value,string\n", "key=value"),
            ("key,value,by\nkey,value,bob\n", "key=value"),
            ("key,value,n\nkey,value,\n", "key=value"),
            ("EXPORT\nvalue,key,,,,,,,TRUE\n", "value=key"),
            ("EXPORT\nvalue,key\n", "error: line 2: this header"),
            ("key,value,n\nid,key,value\n", "error: line 2: this header"),
            (
                "key,value,by\nvalue,key,note\n",
                "error: line 2: this header",
            ),
            ("key,value,by\nvalue,key,by\n", "error: line 2: this header"),
            ("key,value\nkey,value,type\n", "error: line 2: this header"),
            (
                "key,value\na,1\nvalue,key\n2,b\n",
                "error: line 3: this header",
            ),
        ]);
    }

    #[test]
    fn line_above_the_header_that_can_be_a_row_needs_an_option() {
        let text = "\na,1\nkey,value\nz,2\n";
        let mut args = TableArgs::default();
        assert!(outcome(text, args).starts_with("error: line 2 is above the header"));
        args.skip_title = true;
        assert!(outcome(text, args).starts_with("z=2|Ignored a title of 1 line"));

        let sorted = format!("{}key,value\n", "a,1\n".repeat(HEAD_LEN));
        assert!(outcome(&sorted, args).contains("move the header to the top"));
        assert!(!outcome("a,1\n", args).contains("move the header"));
    }

    #[test]
    fn short_row_is_rejected_if_it_can_be_a_fragment() {
        let note = "fewer cells than the header; check that no line break has split a row";
        let one = format!("1 row has {note}: line 2.");
        let both = &format!("a=1|b=2|2 rows have {note}: lines 2, 3.");
        assert_outcomes(&[
            ("key,value,note\na,1\nb,2\n", both),
            ("key,value,note\na,1\nb,2", &format!("a=1|rejected b|{one}")),
            ("key,value\na,1", "a=1"),
            ("EXPORT\na,ho", "rejected a"),
            ("EXPORT\na,ho\n", "rejected a"),
            ("EXPORT\na,ho\nb,2,,,,,,,\n", "rejected a|b=2"),
            ("EXPORT\na,1\r\nb,2\r\n", "rejected a|rejected b"),
            (
                "key,value,key_type,own,note\na,1,,true\n",
                &format!("a=1|{one}"),
            ),
            ("key\tvalue\tauthor\na\t1\nb\t2\n", both),
            ("key\tvalue\na\tone\ntwo\n", "error: line 3"),
        ]);
    }

    #[test]
    fn tsv_with_one_reading_needs_no_option() {
        assert_outcomes(&[
            ("key\tvalue\na\t5\" \\o/\n", "a=5\" \\o/"),
            ("key\tvalue\na\tDOMAIN\\Nick\n", "a=DOMAIN\\Nick"),
            ("\"key\"\t\"value\"\n\"a\"\t\"\\n\"\n", "a=\\n"),
            ("key\tvalue\tkey_type\town\na\t\"1\"\t\tTRUE\n", "a=1"),
        ]);
    }

    #[test]
    fn option_chooses_the_quoting_if_the_file_leaves_it_open() {
        let unclosed = "error: line 3: a cell starts with a quotation mark";
        for (rows, quoting, expected) in [
            ("a\t\"Tea\"\n", "csv", "a=Tea"),
            ("a\t\"5\"\"\tC:\\new\nx\"\n", "csv", "a=5\"\tC:\\new\nx"),
            ("a\t\"hot, green\"\nb\t\"black, str", "csv", unclosed),
            ("a\t\"Tea\" by Ann\n", "none", "a=\"Tea\" by Ann"),
            ("a\t\"open\nb\tclose\"\n", "none", "a=\"open|b=close\""),
            ("a\t\"\"\"Doc\"\"\"\n", "none", "a=\"\"\"Doc\"\"\""),
            ("a\t\"Roses\nare red\"\n", "none", "error: line 3"),
            ("a\tC:\\new\n", "none", "a=C:\\new"),
            ("a\t\"x\" \\\\\\t\\n\n", "backslash", "a=\"x\" \\\t\n"),
            ("a\t1\\n2\nb\tDOMAIN\\Nick\n", "backslash", "error: line 3"),
            ("a\t\\N\nb\t\\\\N\nc\t\n", "backslash", "a is null|b=\\N|c="),
            ("a\t\\N\n", "none", "a=\\N"),
        ] {
            let text = format!("key\tvalue\n{rows}");
            let mut args = TableArgs::default();
            let refusal = outcome(&text, args);
            assert!(
                refusal.contains(&format!("`--quoting {quoting}`")),
                "{refusal}"
            );
            args.quoting = Quoting::from_str(quoting, false).ok();
            assert_outcome(&text, args, expected);
        }
    }
}

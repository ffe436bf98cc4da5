//! Reads CSV and TSV: which lines are rows, and how their cells are quoted.
//!
//! Nothing is guessed. If the rows depend on a choice that the file does not settle, it is refused,
//! and the error names the option that chooses.

use std::borrow::Cow;

use clap::{Args, ValueEnum};
use interbot::api::Error;

use super::csv::{is_cell_type, read_row};
use super::records::{Cursor, Dialect, Quoting, Record, split_quoted};
use super::report::Rejection;
use super::row::{Contents, HEAD_LEN, ReadRow, Row, head, is_name};
use crate::error::{Result, invalid};
use crate::output::count;

#[derive(Args, Clone, Copy, Default)]
pub(super) struct TableArgs {
    /// How cells are quoted, if a table leaves that open
    #[arg(long, value_name = "csv|none|backslash", hide_possible_values = true)]
    pub(super) quoting: Option<Quoting>,
    /// What the lines above a table's header are, if they could be rows
    #[arg(long, value_name = "title|rows", hide_possible_values = true)]
    pub(super) above_header: Option<AboveHeader>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum AboveHeader {
    Title,
    Rows,
}

pub(super) fn read(text: &str, args: TableArgs) -> Result<Contents> {
    if text.trim().is_empty() {
        return Ok(Contents::default());
    }
    let table = Table::find(text).ok_or_else(|| {
        invalid(format_args!(
            "no line in the first {} KiB has the columns `key` and `value`",
            HEAD_LEN >> 10
        ))
    })?;

    let title = table.title(args.above_header)?;
    let quotings = args.quoting.map_or_else(|| table.quotings(), |it| vec![it]);
    let has_rows_above = args.above_header == Some(AboveHeader::Rows);
    let readings = quotings.iter().map(|it| table.read(*it, has_rows_above));
    let reading = choose(readings.collect()).map_err(|error| {
        match quotings == [Quoting::Csv] && table.can_be_unquoted() {
            true => error.with_hint("correct that, or add `--quoting none` if no cell is quoted"),
            false => error,
        }
    })?;

    let mut notes = Vec::new();
    if let lines @ 1.. = title.len() as u64 {
        let lines = count(lines, "line", "lines");
        notes.push(format!("Ignored a title of {lines} above the header."));
    }
    if let headers @ 1.. = reading.repeated_headers {
        let headers = count(headers, "repeated header", "repeated headers");
        notes.push(format!("Ignored {headers}."));
    }
    let rows = reading.rows;
    Ok(Contents { rows, notes })
}

/// The rows that a table has if it is quoted in one way.
struct Reading {
    quoting: Quoting,
    rows: Vec<ReadRow>,
    repeated_headers: u64,
    has_short_row: bool,
}

/// Returns the reading on which all agree that can be right, or else an error.
fn choose(results: Vec<Result<Reading>>) -> Result<Reading> {
    let first_error = results.iter().find_map(|it| it.as_ref().err()).cloned();
    let mut readings: Vec<_> = results.into_iter().flatten().collect();

    // A wrong quoting splits a cell that spans lines, and so leaves rows that lack cells.
    if readings.iter().any(|it| !it.has_short_row) {
        readings.retain(|it| !it.has_short_row);
    }

    let options: Vec<_> = readings.iter().map(|it| advice(it.quoting)).collect();
    let Some(reading) = readings.pop() else {
        return Err(first_error.expect("a table has at least one reading"));
    };
    let mut pairs = readings
        .iter()
        .flat_map(|it| it.rows.iter().zip(&reading.rows));
    match pairs.find(|(one, other)| one != other) {
        None => Ok(reading),
        Some((Ok(Row { key, .. }) | Err(Rejection { key, .. }), _)) => {
            let message = format!("the row `{key:.128}` can be read in more than one way");
            Err(invalid(message).with_hint(format!("add {}", options.join(", or "))))
        }
    }
}

const fn advice(quoting: Quoting) -> &'static str {
    match quoting {
        Quoting::Csv => "`--quoting csv` for a spreadsheet's file",
        Quoting::None => "`--quoting none` to keep all characters, as for `sqlite3 -tabs`",
        Quoting::Backslash => "`--quoting backslash` for the output of `jq @tsv`",
    }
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

    /// Returns `true` if the header is that of an export, which fills the last cell of each row.
    fn is_exported(&self) -> bool {
        let has = |name| self.names.iter().any(|it| is_name(it, name));
        has("key_type") && has("own")
    }

    /// Returns the lines above the header that are a title. Sorting a file moves rows there.
    fn title(&self, chosen: Option<AboveHeader>) -> Result<Vec<Record<'a>>> {
        if chosen == Some(AboveHeader::Rows) {
            return Ok(Vec::new());
        }

        // A title is free text, so its quotation marks need not be balanced.
        let unquoted = self.dialect.with_quoting(Quoting::None);
        let lines = self.above.lines().filter_map(|line| {
            let record = self.dialect.record(&mut { line });
            record.or_else(|_| unquoted.record(&mut { line })).ok()
        });
        let title: Vec<_> = lines.filter(Record::has_content).collect();

        match title.iter().find(|record| self.can_be_row(record)) {
            Some(Record { line, .. }) if chosen.is_none() => Err(invalid(format_args!(
                "line {line} is above the header, and can be a row or a title"
            ))
            .with_hint("add `--above-header rows` or `--above-header title`")),
            _ => Ok(title),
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

    /// Programs that do not quote use tabs.
    fn can_be_unquoted(&self) -> bool {
        self.dialect.delimiter == '\t' && !self.header.contains('"') && !self.is_exported()
    }

    /// Returns the quotings with which the table may have been written.
    fn quotings(&self) -> Vec<Quoting> {
        // Only a program that quotes writes a cell such as `"a ""b"" c"`.
        let has_doubled_marks = |cell: &str| {
            split_quoted(cell).is_some_and(|(text, rest)| text.contains('"') && rest.is_empty())
        };
        let text = self.below.text;
        if !self.can_be_unquoted() || text.split(['\t', '\r', '\n']).any(has_doubled_marks) {
            return vec![Quoting::Csv];
        }

        let mut quotings = vec![Quoting::None, Quoting::Csv];
        if text.contains('\\') {
            quotings.push(Quoting::Backslash);
        }
        quotings
    }

    fn read(&self, quoting: Quoting, has_rows_above: bool) -> Result<Reading> {
        let dialect = self.dialect.with_quoting(quoting);
        let above = has_rows_above.then(|| dialect.records(self.above));
        let above = above.into_iter().flatten();
        let mut records = above.chain(dialect.records(self.below)).peekable();

        let mut reading = Reading {
            quoting,
            rows: Vec::new(),
            repeated_headers: 0,
            has_short_row: false,
        };
        while let Some(record) = records.next().transpose()? {
            let in_line = |error: Error| invalid(error.context(format!("line {}", record.line)));
            if self.is_header(&record).map_err(in_line)? {
                reading.repeated_headers += 1;
                continue;
            }

            // A spreadsheet may omit the empty cells at the end of a row. An export never does, so
            // its only short row is what remains of a whole one, even if a line break was added.
            let is_short = record.cells.len() < self.names.len();
            let is_only_short_row = is_short && !reading.has_short_row;
            reading.has_short_row |= is_short;
            let is_cut = (is_short && record.line_break.is_empty())
                || (is_only_short_row && self.is_exported() && records.peek().is_none());

            let continues = |next: &Result<Record<'_>>| {
                next.as_ref().is_ok_and(|it| self.are_halves(&record, it))
            };
            reading.rows.push(if is_cut {
                self.reject(&record, "the file may be cut off", "add its other cells")
            } else if quoting == Quoting::None && records.next_if(continues).is_some() {
                let cause = "a line break may split it from the next line";
                self.reject(&record, cause, "export the table as CSV")
            } else {
                read_row(&self.names, &record.cells).map_err(in_line)?
            });
        }
        Ok(reading)
    }

    /// Returns `true` if `record` repeats the header, and fails if it is another one.
    fn is_header(&self, record: &Record<'_>) -> Result<bool> {
        // An exported row can have the key `key` and the value `value`.
        let mut cells = self.names.iter().zip(&record.cells);
        if key_and_value(&record.cells).is_none()
            || cells.any(|(name, cell)| is_name(name, "type") && is_cell_type(cell))
        {
            return Ok(false);
        }

        if bare_names(&record.cells) != bare_names(&self.names) {
            return Err(invalid(
                "this header has other columns than the first; import each table separately",
            ));
        }
        Ok(true)
    }

    /// Returns `true` if two short records are a valid row when a line feed joins them.
    fn are_halves(&self, first: &Record<'_>, second: &Record<'_>) -> bool {
        let lens = [first.cells.len(), second.cells.len()];
        let width = self.names.len();
        if first.line_break != "\n" || lens.contains(&width) || lens[0] + lens[1] != width + 1 {
            return false;
        }

        let mut cells = first.cells.clone();
        cells[lens[0] - 1] = format!("{}\n{}", cells[lens[0] - 1], second.cells[0]).into();
        cells.extend_from_slice(&second.cells[1..]);
        matches!(read_row(&self.names, &cells), Ok(Ok(_)))
    }

    /// Rejects a short `record` that can be a fragment.
    fn reject(&self, record: &Record<'_>, cause: &str, remedy: &str) -> ReadRow {
        let Record { line, cells, .. } = record;
        let message = format!(
            "line {line} has {} of {} cells, and {cause}",
            cells.len(),
            self.names.len()
        );
        Err(Rejection {
            key: cells.get(self.columns[0]).unwrap_or(&cells[0]).to_string(),
            error: invalid(message).with_hint(remedy),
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
    use super::*;

    const EXPORT: &str = "key,value,type,key_type,kind,expires_at,written_at,author,own\n";

    /// Describes the rows and the notes, or returns the error with its hint.
    fn outcome(text: &str, args: TableArgs) -> String {
        let describe = |row: ReadRow| match row {
            Ok(row) => format!("{}={}", row.key, row.value.decode::<String>().unwrap()),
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

    fn assert_outcomes(cases: &[(&str, &str)]) {
        for (text, expected) in cases {
            let actual = outcome(&text.replace("EXPORT\n", EXPORT), TableArgs::default());
            let is_error = expected.starts_with("error") && actual.starts_with(expected);
            assert!(is_error || actual == *expected, "{text:?}: {actual}");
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
            (
                "key,value\na,1\nvalue,key\n2,b\n",
                "error: line 3: this header",
            ),
        ]);
    }

    #[test]
    fn option_chooses_whether_lines_above_the_header_are_rows() {
        let text = "\na,1\nkey,value\nz,2\n";
        for (above_header, expected) in [
            (None, "error: line 2 is above the header"),
            (Some(AboveHeader::Rows), "a=1|z=2"),
            (Some(AboveHeader::Title), "z=2|Ignored a title of 1 line"),
        ] {
            let quoting = None;
            let actual = outcome(
                text,
                TableArgs {
                    quoting,
                    above_header,
                },
            );
            assert!(actual.starts_with(expected), "{actual}");
        }
    }

    #[test]
    fn short_row_is_rejected_if_it_can_be_a_fragment() {
        assert_outcomes(&[
            ("key,value,note\na,1\nb,2\n", "a=1|b=2"),
            ("key,value,note\na,1\nb,2", "a=1|rejected b"),
            ("key,value\na,1", "a=1"),
            ("EXPORT\na,ho", "rejected a"),
            ("EXPORT\na,ho\n", "rejected a"),
            ("EXPORT\na,1\r\nb,2\r\n", "a=1|b=2"),
            ("key\tvalue\texpires_at\na\t1\nb\t2\n", "a=1|b=2"),
            ("key\tvalue\tnote\r\na\t1\r\nb\t2\r\n", "a=1|b=2"),
            ("key\tvalue\tnote\na\t1\nb\t2\n", "error: the row `a`"),
            ("key\tvalue\na\tone\ntwo\n", "error: line 3"),
        ]);
    }

    #[test]
    fn tsv_keeps_its_quotation_marks_and_its_rows() {
        assert_outcomes(&[
            ("key\tvalue\na\t\"Tea\" by Ann\n", "a=\"Tea\" by Ann"),
            ("key\tvalue\na\t\"open\nb\t2\n", "a=\"open|b=2"),
            ("key\tvalue\na\t5\" \\o/\n", "a=5\" \\o/"),
            ("key\tvalue\na\t\"5\"\" C:\\new\"\n", "a=5\" C:\\new"),
            ("key\tvalue\tnote\na\t\"one\ntwo\"\tx\n", "a=one\ntwo"),
            ("key\tvalue\na\t\"one\ttwo\"\n", "a=one\ttwo"),
            ("\"key\"\t\"value\"\n\"a\"\t\"\\n\"\n", "a=\\n"),
        ]);
    }

    #[test]
    fn option_chooses_the_quoting_if_the_file_leaves_it_open() {
        for (rows, quoting, expected) in [
            ("a\t\"Tea\"\n", "csv", "a=Tea"),
            ("a\t\"Tea\"\n", "none", "a=\"Tea\""),
            ("a\t\"open\nb\tclose\"\n", "none", "a=\"open|b=close\""),
            ("a\t\"\"\"\"\nb\t\"\n", "none", "a=\"\"\"\"|b=\""),
            ("a\tC:\\new\n", "none", "a=C:\\new"),
            ("a\t\"x\" \\\\\\t\\n\n", "backslash", "a=\"x\" \\\t\n"),
        ] {
            let text = format!("key\tvalue\n{rows}");
            let mut args = TableArgs::default();
            let refusal = outcome(&text, args);
            assert!(
                refusal.contains(&format!("`--quoting {quoting}`")),
                "{refusal}"
            );
            args.quoting = Quoting::from_str(quoting, false).ok();
            assert_eq!(outcome(&text, args), expected);
        }
    }
}

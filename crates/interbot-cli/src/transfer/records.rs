//! Splits the text of a table into records and cells.
//!
//! The `csv` crate accepts any input. After a quotation mark that is never closed, it would take
//! the following rows for a part of the cell. It also does not tell whether a row has ended.

use std::borrow::Cow;

use clap::ValueEnum;

use crate::error::{Result, invalid};

/// A cell without a value in [`Quoting::Backslash`], as PostgreSQL and MySQL write it.
pub(super) const NULL: &str = r"\N";

/// How a file writes a cell that contains a delimiter or a line break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Quoting {
    // In quotation marks, as in RFC 4180.
    Csv,
    // As it is.
    None,
    // With the escapes `\t`, `\n`, `\r` and `\\`.
    Backslash,
}

#[derive(Clone, Copy)]
pub(super) struct Dialect {
    pub(super) delimiter: char,
    pub(super) quoting: Quoting,
    /// `true` if the blanks around a cell are no part of it.
    pub(super) is_padded: bool,
}

pub(super) struct Record<'a> {
    /// The number of its first line.
    pub(super) line: usize,
    pub(super) cells: Vec<Cow<'a, str>>,
    /// The indices of the cells that are [`NULL`]. Their text is empty.
    pub(super) nulls: Vec<usize>,
    pub(super) has_line_break: bool,
}

/// The text that has yet to be read.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    pub(super) text: &'a str,
    pub(super) line: usize,
}

impl<'a> Cursor<'a> {
    pub(super) const fn new(text: &'a str) -> Self {
        Self { text, line: 1 }
    }

    /// Moves on to `rest`, with which the text ends.
    fn advance_to(&mut self, rest: &'a str) {
        let read = &self.text[..self.text.len() - rest.len()];
        self.line += read.matches(['\r', '\n']).count() - read.matches("\r\n").count();
        self.text = rest;
    }

    /// Returns a cursor at the start of each line.
    pub(super) fn lines(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |cursor| {
            let end = &cursor.text[cursor.text.find(['\r', '\n'])?..];
            Some(Self {
                text: &end[line_break(end).len()..],
                line: cursor.line + 1,
            })
        })
    }
}

impl Record<'_> {
    pub(super) fn has_content(&self) -> bool {
        self.cells.iter().any(|cell| !cell.trim().is_empty())
    }
}

impl Dialect {
    pub(super) const fn with_quoting(self, quoting: Quoting) -> Self {
        Self { quoting, ..self }
    }

    /// Returns the records that have content. They end with the first error.
    pub(super) fn records(
        self,
        mut cursor: Cursor<'_>,
    ) -> impl Iterator<Item = Result<Record<'_>>> {
        let records = std::iter::from_fn(move || {
            if cursor.text.is_empty() {
                return None;
            }
            Some(self.record(&mut cursor).inspect_err(|_| cursor.text = ""))
        });
        records.filter(|record| record.as_ref().map_or(true, Record::has_content))
    }

    /// Reads one record, and moves `cursor` past it.
    pub(super) fn record<'a>(self, cursor: &mut Cursor<'a>) -> Result<Record<'a>> {
        let line = cursor.line;
        let mut cells = Vec::new();
        let mut nulls = Vec::new();
        loop {
            let (cell, rest) = self
                .split_cell(cursor.text)
                .map_err(|error| error.context(format_args!("line {}", cursor.line)))?;
            if cell.is_none() {
                nulls.push(cells.len());
            }
            cells.push(cell.unwrap_or_default());

            if let Some(next_cell) = rest.strip_prefix(self.delimiter) {
                cursor.advance_to(next_cell);
                continue;
            }
            let line_break = line_break(rest);
            cursor.advance_to(&rest[line_break.len()..]);
            return Ok(Record {
                line,
                cells,
                nulls,
                has_line_break: !line_break.is_empty(),
            });
        }
    }

    /// Returns the first cell of `text` unless it is a null, and the rest from the end of that cell.
    fn split_cell(self, text: &str) -> Result<(Option<Cow<'_, str>>, &str)> {
        let ends = [self.delimiter, '\r', '\n'];
        let is_padding = |it: char| self.is_padded && it.is_whitespace() && !ends.contains(&it);
        let text = text.trim_start_matches(is_padding);

        if self.quoting == Quoting::Csv && text.starts_with('"') {
            return split_quoted(text)
                .map(|(cell, rest)| (Some(cell.into()), rest.trim_start_matches(is_padding)))
                .filter(|(_, rest)| rest.is_empty() || rest.starts_with(ends))
                .ok_or_else(|| {
                    invalid("a cell starts with a quotation mark, but does not end with one")
                });
        }

        let (cell, rest) = text.split_at(text.find(ends).unwrap_or(text.len()));
        let cell = cell.trim_end_matches(is_padding);
        match self.quoting {
            Quoting::Backslash if cell == NULL => Ok((None, rest)),
            Quoting::Backslash => Ok((Some(unescape(cell)?.into()), rest)),
            Quoting::Csv | Quoting::None => Ok((Some(cell.into()), rest)),
        }
    }
}

/// Returns the line break with which `text` starts, or an empty string.
fn line_break(text: &str) -> &'static str {
    let mut line_breaks = ["\r\n", "\n", "\r"].into_iter();
    line_breaks.find(|it| text.starts_with(it)).unwrap_or("")
}

/// Returns the content of the quoted cell with which `text` starts, and the text after it.
fn split_quoted(text: &str) -> Option<(String, &str)> {
    let content = text.strip_prefix('"')?;
    let mut rest = content;
    loop {
        (_, rest) = rest.split_once('"')?;
        // Two marks stand for one within the cell.
        let Some(more) = rest.strip_prefix('"') else {
            let cell = &content[..content.len() - rest.len() - 1];
            return Some((cell.replace("\"\"", "\""), rest));
        };
        rest = more;
    }
}

fn unescape(cell: &str) -> Result<String> {
    let mut characters = cell.chars();
    let mut text = String::new();
    while let Some(character) = characters.next() {
        if character != '\\' {
            text.push(character);
            continue;
        }
        text.push(match characters.next() {
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('\\') => '\\',
            _ => return Err(invalid(r"a backslash starts none of \t, \n, \r and \\")),
        });
    }
    Ok(text)
}

//! Tables of escaped text, which the subcommands and the dashboard display.

use std::fmt;

use anstyle::{AnsiColor, Style};
use serde::Serialize;
use unicode_width::UnicodeWidthStr;

use super::escape;

/// The meaning that a cell's colour conveys. The text must convey it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Tone {
    Normal,
    Muted,
    Good,
    Warning,
    Bad,
}

impl Tone {
    /// Returns a cell with this tone.
    pub(crate) fn cell(self, text: impl AsRef<str>) -> Cell {
        Cell {
            text: escape(text.as_ref()),
            tone: self,
        }
    }

    pub(crate) fn style(self) -> Style {
        match self {
            Self::Normal => Style::new(),
            Self::Muted => Style::new().dimmed(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default(),
        }
    }
}

/// One line of text that is safe to display.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) tone: Tone,
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Tone::Normal.cell(text)
    }
}

/// Rows of cells. `Display` aligns the columns, and styles them with ANSI escape codes.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Table {
    /// The titles of the columns, or none for a list of properties.
    header: &'static [&'static str],
    rows: Vec<Vec<Cell>>,
    /// The sentence that is shown if there are no rows.
    placeholder: &'static str,
}

impl Table {
    pub(crate) fn new(
        header: &'static [&'static str],
        placeholder: &'static str,
        rows: impl IntoIterator<Item = Vec<Cell>>,
    ) -> Self {
        Self {
            header,
            rows: rows.into_iter().collect(),
            placeholder,
        }
    }

    /// Returns a table of names and values, without a header.
    pub(crate) fn properties<'a>(rows: impl IntoIterator<Item = (&'a str, Cell)>) -> Self {
        Self::new(
            &[],
            "",
            rows.into_iter()
                .map(|(name, value)| vec![Tone::Muted.cell(name), value]),
        )
    }

    /// Returns the width of each column, in terminal cells.
    fn widths(&self) -> Vec<usize> {
        let mut widths: Vec<usize> = self.header.iter().map(|title| title.width()).collect();
        for row in &self.rows {
            widths.resize(widths.len().max(row.len()), 0);
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = text_width(&cell.text).max(*width);
            }
        }
        widths
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.rows.is_empty() {
            return f.write_str(self.placeholder);
        }

        let widths = self.widths();
        if !self.header.is_empty() {
            let titles = Vec::from_iter(self.header.iter().map(|title| title.to_uppercase()));
            let cells = titles.iter().map(|title| (title, Style::new().bold()));
            align(f, cells, &widths)?;
        }
        for (index, row) in self.rows.iter().enumerate() {
            if index > 0 || !self.header.is_empty() {
                f.write_str("\n")?;
            }
            let cells = row.iter().map(|cell| (&cell.text, cell.tone.style()));
            align(f, cells, &widths)?;
        }
        Ok(())
    }
}

/// Writes styled cells as a line without trailing spaces.
fn align<'a>(
    f: &mut fmt::Formatter<'_>,
    cells: impl Iterator<Item = (&'a String, Style)>,
    widths: &[usize],
) -> fmt::Result {
    // Padding is written only when a cell with text follows it.
    let mut padding = 0;
    for ((text, style), width) in cells.zip(widths) {
        if !text.is_empty() {
            for _ in 0..std::mem::take(&mut padding) {
                f.write_str(" ")?;
            }
            write!(f, "{style}{text}{style:#}")?;
        }
        padding += width.saturating_sub(text_width(text)) + 2;
    }
    Ok(())
}

/// Returns the width of escaped `text` in terminal cells.
fn text_width(text: &str) -> usize {
    if text.is_ascii() {
        text.len()
    } else {
        text.width()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_with_wide_and_escaped_characters() {
        let rows =
            [["茶", "hot"], ["a\nb", ""], ["", "cold"]].map(|row| row.map(Cell::from).into());
        let table = Table::new(&["Key", "Value"], "", rows).to_string();
        let plain = anstream::adapter::strip_str(&table).to_string();
        assert_eq!(plain, "KEY   VALUE\n茶    hot\na\\nb\n      cold");
    }
}

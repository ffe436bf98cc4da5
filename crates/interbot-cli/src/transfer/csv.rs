//! Rows in CSV, without cells that a spreadsheet would evaluate or a terminal would obey.
//!
//! A key or a string that is not safe as a cell is written as a JSON string, which starts with a
//! quotation mark. The usual remedy, a leading apostrophe, could not be told from the data.

use interbot::api::Json;
use interbot::{BotId, UnixMillis};
use serde::{Deserialize, Deserializer, Serialize, de};

use super::format::Row;
use crate::error::{Result, invalid};
use crate::output::{escape_json, is_unsafe};
use crate::verbs::Kind;

/// The characters with which a formula can start, in ASCII and in full width.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
const CELL_ENDS: [char; 3] = [',', '\r', '\n'];

#[derive(Deserialize, Serialize)]
struct CsvRow {
    key: String,
    value: String,
    #[serde(rename = "type")]
    value_type: Option<CellType>,
    key_type: Option<CellType>,
    kind: Option<Kind>,
    expires_at: Option<u64>,
    // Other programs use these names for other things.
    #[serde(default, deserialize_with = "csv::invalid_option")]
    written_at: Option<u64>,
    #[serde(default, deserialize_with = "csv::invalid_option")]
    author: Option<BotId>,
    #[serde(default, deserialize_with = "flag")]
    own: bool,
}

/// Reads a cell that is `true`, `false` or empty.
fn flag<'de, D: Deserializer<'de>>(from: D) -> std::result::Result<bool, D::Error> {
    let Some(cell) = Option::<String>::deserialize(from)? else {
        return Ok(false);
    };
    parse_bool(&cell)
        .ok_or_else(|| de::Error::invalid_value(de::Unexpected::Str(&cell), &"`true` or `false`"))
}

/// Ignores the case, because a spreadsheet saves `true` as `TRUE`.
fn parse_bool(cell: &str) -> Option<bool> {
    cell.to_ascii_lowercase().parse().ok()
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum CellType {
    String,
    Json,
}

pub(super) fn read(text: &str) -> Result<Vec<Row>> {
    check_quotes(text)?;

    let mut reader = csv::Reader::from_reader(text.as_bytes());
    let header = reader.headers().map_err(invalid)?;
    if !header.is_empty() && !header.iter().any(|name| name == "key") {
        return Err(invalid(
            "line 1: expected the columns `key` and `value`, in lower case and separated by commas",
        ));
    }

    reader
        .deserialize()
        .map(|row| {
            let row: CsvRow = row.map_err(invalid)?;
            let context = format!("the row `{:.128}`", row.key);
            read_row(row).map_err(|error| invalid(error.context(context)))
        })
        .collect()
}

/// Checks that each cell that starts with a quotation mark also ends with one, as in RFC 4180.
///
/// The `csv` crate accepts any input. It would take the following rows for a part of the cell, up to
/// the next quotation mark or the end of the file.
fn check_quotes(text: &str) -> Result<()> {
    let mut rest = text;
    loop {
        if let Some(content) = rest.strip_prefix('"') {
            let start = text.len() - rest.len();
            rest = skip_quoted_cell(content).ok_or_else(|| {
                let line = text[..start].matches('\n').count() + 1;
                invalid(format_args!(
                    "line {line}: a cell starts with a quotation mark, but does not end with one"
                ))
            })?;
        }

        match rest.split_once(CELL_ENDS) {
            Some((_, next_cell)) => rest = next_cell,
            None => return Ok(()),
        }
    }
}

/// Returns the text after the closing quotation mark, or `None` unless such a mark ends the cell.
fn skip_quoted_cell(mut content: &str) -> Option<&str> {
    loop {
        let (_, rest) = content.split_once('"')?;
        match rest.strip_prefix('"') {
            // Two marks stand for one within the cell.
            Some(more) => content = more,
            None => return (rest.is_empty() || rest.starts_with(CELL_ENDS)).then_some(rest),
        }
    }
}

fn read_row(row: CsvRow) -> Result<Row> {
    Ok(Row {
        key: read_cell(&row.key, row.key_type)?.decode()?,
        value: read_cell(&row.value, row.value_type)?,
        kind: row.kind,
        expires_at: row.expires_at.map(UnixMillis),
        written_at: row.written_at.map(UnixMillis),
        author: row.author,
        own: row.own,
    })
}

fn read_cell(cell: &str, cell_type: Option<CellType>) -> Result<Json> {
    match cell_type {
        Some(CellType::Json) => match parse_bool(cell) {
            Some(value) => Json::encode(&value),
            None => Json::parse(cell),
        },
        Some(CellType::String) | None => Json::encode(cell),
    }
}

pub(super) fn write(rows: &[Row]) -> Result<String> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in rows {
        let (key, key_type) = write_cell(&Json::encode(&row.key)?);
        let (value, value_type) = write_cell(&row.value);
        let row = CsvRow {
            key,
            value,
            value_type: Some(value_type),
            key_type: Some(key_type),
            kind: row.kind,
            expires_at: row.expires_at.map(|at| at.0),
            written_at: row.written_at.map(|at| at.0),
            author: row.author,
            own: row.own,
        };
        writer.serialize(row).map_err(invalid)?;
    }
    String::from_utf8(writer.into_inner().map_err(invalid)?).map_err(invalid)
}

/// Returns a string as it is if that is safe, and otherwise the value as JSON.
fn write_cell(value: &Json) -> (String, CellType) {
    match value.decode::<String>() {
        Ok(text) if !text.contains(is_unsafe) && !has_formula(&text) => (text, CellType::String),
        _ => {
            // JSON is safe at the start of a cell: only a negative number starts like a formula,
            // and it is none. But a formula could follow a semicolon in a string, and then all
            // semicolons are escaped.
            let json = escape_json(&value.to_string());
            let is_split_safely = json
                .split_once(';')
                .is_none_or(|(_, rest)| !has_formula(rest));
            if is_split_safely {
                (json, CellType::Json)
            } else {
                (json.replace(';', "\\u003b"), CellType::Json)
            }
        }
    }
}

/// In many locales, a spreadsheet starts a new cell at each semicolon.
fn has_formula(text: &str) -> bool {
    text.split(';').any(|cell| {
        cell.trim_start_matches(|character: char| character.is_whitespace() || character == '"')
            .starts_with(FORMULA_STARTS)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_of_another_dialect_is_reported_as_such() {
        for text in ["key;value\ntea;hot\n", "Key,Value\ntea,hot\n"] {
            assert!(read(text).is_err_and(|error| error.message.starts_with("line 1: expected")));
        }
    }
}

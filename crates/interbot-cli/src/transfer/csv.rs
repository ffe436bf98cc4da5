//! Rows in CSV, without cells that a spreadsheet would change or a terminal would obey.
//!
//! A key or a string that is not safe as a cell is written as a JSON string, which starts with a
//! quotation mark. The usual remedy, a leading apostrophe, could not be told from the data.

use std::borrow::Cow;

use csv::QuoteStyle;
use interbot::api::Json;
use interbot::{BotId, UnixMillis};
use serde::Serialize;

use super::records::Record;
use super::row::{Fields, ParsedRow, Row, is_field, is_name};
use crate::error::{Result, invalid};
use crate::kind::Kind;
use crate::output::{escape_json, is_unsafe};

/// The characters with which a formula can start, in ASCII and in full width.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
const CELL_TYPES: [&str; 3] = ["string", "json", "number"];
/// The words that a spreadsheet accepts in a number or a time, apart from the months.
const NUMBER_WORDS: [&str; 6] = ["", "e", "t", "z", "am", "pm"];
const MONTHS: &str =
    "january february march april may june july august september october november december";
/// Excel rounds a longer number when it saves it.
const MAX_NUMBER_LEN: usize = 11;

#[derive(Serialize)]
struct CsvRow {
    key: String,
    value: String,
    #[serde(rename = "type")]
    value_type: &'static str,
    key_type: &'static str,
    kind: Option<Kind>,
    expires_at: Option<UnixMillis>,
    written_at: Option<UnixMillis>,
    author: Option<BotId>,
    own: bool,
}

fn is_cell_type(cell: &str) -> bool {
    CELL_TYPES.iter().any(|name| is_name(cell, name))
}

/// Converts the cells of a `record`. An error is one of the whole file.
pub(super) fn read_row(names: &[Cow<'_, str>], record: &Record<'_>) -> Result<ParsedRow> {
    if record
        .cells
        .iter()
        .skip(names.len())
        .any(|cell| !cell.is_empty())
    {
        return Err(invalid("the row has more cells than the header"));
    }
    let cells = || {
        names
            .iter()
            .map(|it| &**it)
            .zip(record.cells.iter().map(|it| &**it))
    };
    // A column such as `Type` may be the owner's, so it counts only if it names one of our types.
    let is_type = |name: &str, cell: &str, column: &str| {
        name == column || (is_name(name, column) && is_cell_type(cell))
    };
    let type_in = |column| {
        cells()
            .find(|(name, cell)| is_type(name, cell, column))
            .map_or("", |it| it.1)
    };

    let mut fields = Vec::new();
    let mut ignored = Vec::new();
    for (index, (name, cell)) in cells().enumerate() {
        let value = match cell.trim() {
            _ if is_name(name, "key") => read_cell(cell, type_in("key_type"))?,
            _ if is_name(name, "value") && record.nulls.contains(&index) => Json::from_raw("null"),
            _ if is_name(name, "value") => read_cell(cell, type_in("type"))?,
            "" => continue,
            _ if !is_field(name) => {
                if name.trim().is_empty() {
                    ignored.push(format!("column {}", index + 1));
                } else if !is_type(name, cell, "type") && !is_type(name, cell, "key_type") {
                    ignored.push(name.into());
                }
                continue;
            }
            word if is_name(name, "kind") => Json::encode(&word.to_lowercase())?,
            word => read_bool(word).map_or_else(|| Json::encode(word), Ok)?,
        };
        fields.push((name.into(), Ok(value)));
    }
    Fields(fields).parse(ignored)
}

fn read_cell(cell: &str, cell_type: &str) -> Result<Json> {
    match cell_type.trim().to_lowercase().as_str() {
        "" | "string" => Json::encode(cell),
        "json" => read_bool(cell).map_or_else(|| Json::parse(cell), Ok),
        "number" => Json::parse(cell.trim_matches('"')),
        other => Err(invalid(format_args!(
            "the type `{other:.32}` is not string, json or number"
        ))),
    }
}

/// Ignores the case, because a spreadsheet saves `true` as `TRUE`.
pub(super) fn read_bool(cell: &str) -> Option<Json> {
    let mut words = ["true", "false"].into_iter();
    words
        .find(|word| cell.eq_ignore_ascii_case(word))
        .map(Json::from_raw)
}

pub(super) fn write(rows: &[Row], delimiter: u8) -> Result<String> {
    // A spreadsheet that splits at tabs may also split at commas, unless they are quoted.
    let quote_style = match delimiter {
        b',' => QuoteStyle::Necessary,
        _ => QuoteStyle::NonNumeric,
    };
    let mut writer = csv::WriterBuilder::new()
        .delimiter(delimiter)
        .quote_style(quote_style)
        .from_writer(Vec::new());

    for row in rows {
        let (key, key_type) = write_cell(&Json::encode(&row.key)?);
        let (value, value_type) = write_cell(&row.value);
        let row = CsvRow {
            key,
            value,
            value_type,
            key_type,
            kind: row.kind,
            expires_at: row.expires_at,
            written_at: row.written_at,
            author: row.author,
            own: row.own,
        };
        writer.serialize(row).map_err(invalid)?;
    }
    String::from_utf8(writer.into_inner().map_err(invalid)?).map_err(invalid)
}

/// Returns the cell and its type: a string as it is if that is safe, and otherwise JSON.
fn write_cell(value: &Json) -> (String, &'static str) {
    let is_safe =
        |text: &str| !text.contains(is_unsafe) && !has_formula(text) && !is_converted(text);
    let is_number = value.to_string().parse::<f64>().is_ok();

    match value.decode::<String>() {
        Ok(text) if is_safe(&text) => (text, "string"),
        _ if is_number && value.as_bytes().len() > MAX_NUMBER_LEN => {
            (format!("\"{value}\""), "number")
        }
        _ => {
            // JSON is safe at the start of a cell: only a negative number starts like a formula,
            // and it is none. But a formula could follow a semicolon in a string, and then all
            // semicolons are escaped.
            let json = escape_json(&value.to_string());
            let is_split_safely = json
                .split_once(';')
                .is_none_or(|(_, rest)| !has_formula(rest));
            if is_split_safely {
                (json, "json")
            } else {
                (json.replace(';', "\\u003b"), "json")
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

/// Returns `true` if a spreadsheet may take `text` for a number, a time or a truth value, and save
/// it in another form.
fn is_converted(text: &str) -> bool {
    let text = text.trim().to_lowercase();
    let is_month = |word: &str| word.len() >= 3 && MONTHS.split(' ').any(|it| it.starts_with(word));
    let mut words = text.split(|it: char| !it.is_alphabetic());
    let is_numeric = text.contains(char::is_numeric)
        && words.all(|word| NUMBER_WORDS.contains(&word) || is_month(word));
    is_numeric || read_bool(&text).is_some()
}

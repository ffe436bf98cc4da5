//! Rows in CSV, without cells that a spreadsheet would change or a terminal would obey.
//!
//! A key or a string that is not safe as a cell is written as a JSON string, which starts with a
//! quotation mark. The usual remedy, a leading apostrophe, could not be told from the data.

use csv::{QuoteStyle, StringRecord};
use interbot::api::Json;
use interbot::{BotId, UnixMillis};
use serde::Serialize;

use super::row::{Fields, ReadRow, Row, is_name};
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

/// The first row that has the columns `key` and `value`.
struct Header {
    /// Its offset in the file, in bytes.
    start: usize,
    delimiter: u8,
    /// `true` if it has blanks around its cells, which are then no part of any cell.
    is_padded: bool,
}

impl Header {
    fn find(text: &str, delimiter: u8) -> Option<Self> {
        records(text, delimiter).find_map(|record| {
            let cell = |name| {
                record
                    .iter()
                    .find(|cell| is_name(&cell.replace('"', ""), name))
            };
            let cells = [cell("key")?, cell("value")?];
            Some(Self {
                start: offset(&record),
                delimiter,
                is_padded: cells.iter().any(|cell| cell.trim() != *cell),
            })
        })
    }
}

/// Returns the records that have content.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = StringRecord> {
    let reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    // With rows of any length, reading a `str` cannot fail.
    let records = reader.into_records().flatten();
    records.filter(|record| record.iter().any(|cell| !cell.trim().is_empty()))
}

fn offset(record: &StringRecord) -> usize {
    record.position().map_or(0, |it| it.byte() as usize)
}

/// Returns the number of the first line from `offset` on that is not empty.
fn line_at(text: &str, offset: usize) -> usize {
    let rest = text[offset..].trim_start_matches(['\r', '\n']);
    text[..text.len() - rest.len()].matches('\n').count() + 1
}

pub(super) fn read(text: &str) -> Result<Vec<ReadRow>> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let headers = b",;\t".map(|delimiter| Header::find(text, delimiter));
    let header = headers.into_iter().flatten().min_by_key(|it| it.start);
    let header = header.ok_or_else(|| invalid("no line has the columns `key` and `value`"))?;

    let table = tidy(text, &header)?;
    let mut records = records(&table, header.delimiter);
    let names = records.next().unwrap_or_default();
    let rows = records.map(|record| {
        let line = || format!("line {}", line_at(&table, offset(&record)));
        read_row(&names, &record).map_err(|error| invalid(error.context(line())))
    });
    rows.collect()
}

/// Returns `text` without padding, and with empty lines in place of the title.
///
/// Checks that each cell that starts with a quotation mark also ends with one, as in RFC 4180. The
/// `csv` crate accepts any input. It would take the following rows for a part of the cell, up to
/// the next quotation mark or the end of the file.
fn tidy(text: &str, header: &Header) -> Result<String> {
    let cell_ends = [header.delimiter.into(), '\r', '\n'];
    let is_padding = |it: char| header.is_padded && it.is_whitespace() && !cell_ends.contains(&it);

    let (title, mut rest) = text.split_at(header.start);
    let mut table: String = title.matches('\n').collect();
    while !rest.is_empty() {
        let cell = rest.trim_start_matches(is_padding);
        let after_cell = match cell.strip_prefix('"') {
            Some(content) => skip_quoted_cell(content).map(|it| it.trim_start_matches(is_padding)),
            None => Some(cell.trim_start_matches(|it| !cell_ends.contains(&it))),
        };
        let Some(after_cell) = after_cell.filter(|it| it.is_empty() || it.starts_with(cell_ends))
        else {
            let line = line_at(text, text.len() - cell.len());
            return Err(invalid(format_args!(
                "line {line}: a cell starts with a quotation mark, but does not end with one"
            )));
        };

        let (cell_end, next_cell) = after_cell.split_at_checked(1).unwrap_or_default();
        table += cell[..cell.len() - after_cell.len()].trim_end_matches(is_padding);
        table += cell_end;
        rest = next_cell;
    }
    Ok(table)
}

/// Returns the text after the closing quotation mark, if there is one.
fn skip_quoted_cell(mut content: &str) -> Option<&str> {
    loop {
        let (_, rest) = content.split_once('"')?;
        match rest.strip_prefix('"') {
            // Two marks stand for one within the cell.
            Some(more) => content = more,
            None => return Some(rest),
        }
    }
}

fn read_row(names: &StringRecord, record: &StringRecord) -> Result<ReadRow> {
    if record.iter().skip(names.len()).any(|cell| !cell.is_empty()) {
        return Err(invalid("the row has more cells than the header"));
    }
    let cells = || names.iter().zip(record);
    // A column such as `Type` may be the owner's, so it counts only if it names one of our types.
    let type_in = |column| {
        let is_type = |cell| CELL_TYPES.iter().any(|name| is_name(cell, name));
        cells()
            .find(|&(name, cell)| name == column || (is_name(name, column) && is_type(cell)))
            .map_or("", |it| it.1)
    };

    let mut fields = Vec::new();
    for (name, cell) in cells() {
        let value = match cell.trim() {
            _ if is_name(name, "key") => read_cell(cell, type_in("key_type"))?,
            _ if is_name(name, "value") => read_cell(cell, type_in("type"))?,
            "" => continue,
            word if is_name(name, "kind") => Json::encode(&word.to_lowercase())?,
            word => read_bool(word).map_or_else(|| Json::encode(word), Ok)?,
        };
        fields.push((name.into(), value));
    }
    Fields(fields).to_row()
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
fn read_bool(cell: &str) -> Option<Json> {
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

//! The file formats of `import` and `export`.

use std::collections::BTreeMap;
use std::path::Path;

use clap::ValueEnum;
use interbot::api::{Entry, Json};
use interbot::{BotId, UnixMillis};
use serde::{Deserialize, Serialize};

use crate::error::{Result, invalid};

pub(crate) const FORMATS_HELP: &str = r#"Formats:
  json   one object with any values: {"tea": "hot", "pi": 3.14}
  jsonl  one object per line: {"key": "tea", "value": "hot"}
  csv    a header with the columns `key` and `value`. A value is a string, unless the column
         `type` says `json`.

jsonl and csv also keep `expires_at`, in Unix milliseconds. Exports add `author` and `written_at`,
which imports ignore: the importing bot becomes the author."#;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    Json,
    Jsonl,
    Csv,
}

/// One entry in a file.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub(super) struct Row {
    pub(super) key: String,
    pub(super) value: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires_at: Option<UnixMillis>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    author: Option<BotId>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    written_at: Option<UnixMillis>,
}

/// A [`Row`] in CSV, where every field is text.
#[derive(Deserialize, Serialize)]
struct CsvRow {
    key: String,
    value: String,
    #[serde(rename = "type")]
    value_type: Option<ValueType>,
    expires_at: Option<u64>,
    #[serde(skip_deserializing)]
    author: Option<BotId>,
    #[serde(skip_deserializing)]
    written_at: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum ValueType {
    String,
    Json,
}

impl Row {
    pub(super) const fn new(key: String, value: Json) -> Self {
        Self {
            key,
            value,
            expires_at: None,
            author: None,
            written_at: None,
        }
    }
}

impl From<Entry> for Row {
    fn from(entry: Entry) -> Self {
        let Entry {
            key,
            value,
            expires_at,
            written_at,
            author,
            ..
        } = entry;
        Self {
            key,
            value,
            expires_at,
            author: Some(author.id),
            written_at,
        }
    }
}

impl Format {
    /// Returns the format that a file's extension denotes.
    pub(super) fn of_file(file: &Path) -> Option<Self> {
        match file.extension()?.to_str()?.to_lowercase().as_str() {
            "ndjson" => Some(Self::Jsonl),
            extension => Self::from_str(extension, false).ok(),
        }
    }

    /// Parses a whole file. An error names the line of the first mistake.
    pub(super) fn read(self, text: &str) -> Result<Vec<Row>> {
        match self {
            Self::Json => {
                let object: BTreeMap<String, Json> = serde_json::from_str(text).map_err(invalid)?;
                Ok(object
                    .into_iter()
                    .map(|(key, value)| Row::new(key, value))
                    .collect())
            }
            Self::Jsonl => {
                let rows = serde_json::Deserializer::from_str(text).into_iter();
                rows.map(|row| row.map_err(invalid)).collect()
            }
            Self::Csv => {
                let mut reader = csv::Reader::from_reader(text.as_bytes());
                reader
                    .deserialize()
                    .map(|row| from_csv(row.map_err(invalid)?))
                    .collect()
            }
        }
    }

    pub(super) fn write(self, rows: &[Row]) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        match self {
            Self::Json => {
                let object: BTreeMap<_, _> =
                    rows.iter().map(|row| (&row.key, &row.value)).collect();
                if object.len() < rows.len() {
                    return Err(invalid("several members have a value for the same key")
                        .with_hint("use --format jsonl or --format csv"));
                }
                serde_json::to_writer_pretty(&mut bytes, &object).map_err(invalid)?;
                bytes.push(b'\n');
            }
            Self::Jsonl => {
                for row in rows {
                    serde_json::to_writer(&mut bytes, row).map_err(invalid)?;
                    bytes.push(b'\n');
                }
            }
            Self::Csv => {
                let mut writer = csv::Writer::from_writer(Vec::new());
                for row in rows {
                    writer.serialize(to_csv(row)).map_err(invalid)?;
                }
                bytes = writer.into_inner().map_err(invalid)?;
            }
        }
        Ok(bytes)
    }
}

fn from_csv(row: CsvRow) -> Result<Row> {
    let value = match row.value_type {
        Some(ValueType::Json) => serde_json::from_str(&row.value).map_err(|error| {
            invalid(format_args!(
                "the value of `{}` is not JSON: {error}",
                row.key
            ))
        })?,
        Some(ValueType::String) | None => Json::encode(&row.value)?,
    };
    Ok(Row {
        expires_at: row.expires_at.map(UnixMillis),
        ..Row::new(row.key, value)
    })
}

fn to_csv(row: &Row) -> CsvRow {
    let (value, value_type) = match row.value.decode() {
        Ok(string) => (string, ValueType::String),
        Err(_) => (row.value.to_string(), ValueType::Json),
    };
    CsvRow {
        key: row.key.clone(),
        value,
        value_type: Some(value_type),
        expires_at: row.expires_at.map(|at| at.0),
        author: row.author,
        written_at: row.written_at.map(|at| at.0),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_format_preserves_values_and_their_types() {
        let values = [
            json!("42"),
            json!(42),
            json!(null),
            json!(""),
            json!("a,\"b\"\r\n茶"),
            json!({ "a": [1.5] }),
        ];
        let mut rows: Vec<Row> = values
            .into_iter()
            .zip(0..)
            .map(|(value, n)| Row::new(format!("0{n}"), value.into()))
            .collect();
        assert_eq!(round_trip(Format::Json, &rows), rows);
        rows[0].expires_at = Some(UnixMillis(1_900_000_000_000));
        assert_eq!(round_trip(Format::Jsonl, &rows), rows);
        assert_eq!(round_trip(Format::Csv, &rows), rows);
    }

    fn round_trip(format: Format, rows: &[Row]) -> Vec<Row> {
        format
            .read(str::from_utf8(&format.write(rows).unwrap()).unwrap())
            .unwrap()
    }

    #[test]
    fn malformed_file_error_names_the_line() {
        for (format, text) in [
            (Format::Json, "{\n\"a\": \"\\ud83d\"}"),
            (
                Format::Jsonl,
                "{\"key\": \"a\", \"value\": 1}\n{\"key\": \"b\"}",
            ),
            (Format::Csv, "key,value\nb,2,3"),
        ] {
            let message = format.read(text).unwrap_err().message;
            assert!(
                message.contains("line 2") || message.contains("line: 2"),
                "{message}"
            );
        }
    }
}

//! The fields of a row, which are the same in every format.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use interbot::api::{Error, Json};
use interbot::data::MAX_VALUE_LEN;
use interbot::{BotId, UnixMillis};
use serde::de::{self, DeserializeOwned, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::author::{parse_author, serialize_author};
use super::number;
use super::report::{Rejection, too_large};
use crate::error::{Result, invalid};
use crate::kind::Kind;

/// The length of the start of a file that must show its format, in bytes.
pub(super) const HEAD_LEN: usize = 64 << 10;

/// Escapes can make a value six times as long as it is stored.
const MAX_ESCAPED_LEN: usize = 6 * MAX_VALUE_LEN;

const FIELDS: [&str; 7] = [
    "key",
    "value",
    "kind",
    "expires_at",
    "written_at",
    "author",
    "own",
];
/// The numbers that are no plausible time in milliseconds: a lifetime, a spreadsheet's days or
/// seconds, which would be before 1974, and microseconds or nanoseconds, which would be after the
/// year 5000.
const IMPLAUSIBLE: [Range<u64>; 2] = [0..10_u64.pow(11), 10_u64.pow(14)..10_u64.pow(19)];
/// A value that was dated back to 1970 is exported with a `written_at` below this.
const DATED_BACK: UnixMillis = UnixMillis(10_000);

/// One entry in a file.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Row {
    pub(super) key: String,
    pub(super) value: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) kind: Option<Kind>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires_at: Option<UnixMillis>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) written_at: Option<UnixMillis>,
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "serialize_author"
    )]
    pub(super) author: Option<BotId>,
    /// `true` if the author is the bot that made the export.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) own: bool,
}

impl Row {
    pub(super) const fn new(key: String, value: Json) -> Self {
        Self {
            key,
            value,
            kind: None,
            expires_at: None,
            written_at: None,
            author: None,
            own: false,
        }
    }
}

/// A row of a file, or the reason why it alone is not imported.
pub(super) type ReadRow = std::result::Result<Row, Rejection>;

/// A row, and the names of its fields whose content is not used.
pub(super) struct ParsedRow {
    row: ReadRow,
    ignored: Vec<String>,
}

/// What a file has.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) rows: Vec<ReadRow>,
    /// Sentences for the report about the lines that are no rows.
    pub(super) notes: Vec<String>,
    /// For each ignored field, the number of rows in which it has content.
    pub(super) ignored: BTreeMap<String, u64>,
}

impl Contents {
    pub(super) fn push(&mut self, ParsedRow { row, mut ignored }: ParsedRow) {
        self.rows.push(row);
        ignored.sort_unstable();
        ignored.dedup();
        for name in ignored {
            *self.ignored.entry(name).or_default() += 1;
        }
    }
}

/// Reads an array of rows, without keeping the ignored names of each.
impl<'de> Visitor<'de> for Contents {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut rows: A) -> std::result::Result<Self, A::Error> {
        while let Some(row) = rows.next_element()? {
            self.push(row);
        }
        Ok(self)
    }
}

/// Returns the lines within the first [`HEAD_LEN`] bytes of `text`, or the start of a longer line.
pub(super) fn head(text: &str) -> &str {
    if text.len() <= HEAD_LEN {
        return text;
    }
    let start = &text[..text.floor_char_boundary(HEAD_LEN)];
    let mut ends = ['\n', '\r'].into_iter().filter_map(|it| start.rfind(it));
    ends.next().map_or(start, |end| &start[..=end])
}

/// Returns `true` if `spelling` means `name`, as `Expires At` and `expiresAt` mean `expires_at`.
pub(super) fn is_name(spelling: &str, name: &str) -> bool {
    let letters = spelling
        .bytes()
        .filter(|byte| !matches!(byte, b' ' | b'\t' | b'_' | b'-'));
    let letters = letters.map(|byte| byte.to_ascii_lowercase());
    letters.eq(name.bytes().filter(|byte| *byte != b'_'))
}

pub(super) fn is_field(spelling: &str) -> bool {
    FIELDS.iter().any(|name| is_name(spelling, name))
}

/// Returns `false` for `null`, and for a string, array or object that is blank.
fn has_content(json: &[u8]) -> bool {
    match json {
        [b'"' | b'[' | b'{', inner @ .., _] => !inner.trim_ascii().is_empty(),
        _ => json != b"null",
    }
}

/// The members of a JSON object, or the cells of a row. A map would hide repeated names, and lose
/// the order of a log. A value is an error if it is far too large to be stored.
pub(super) struct Fields(pub(super) Vec<(String, Result<Json>)>);

impl Fields {
    pub(super) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(spelling, _)| is_name(spelling, name))
    }

    pub(super) fn has_foreign_name(&self) -> bool {
        !self.0.iter().all(|(spelling, _)| is_field(spelling))
    }

    /// Returns `true` if an export has written these fields as a row.
    pub(super) fn is_exported(&self) -> bool {
        self.author().is_some() || self.decode("kind") == Ok(Some(Kind::Counter))
    }

    /// Converts the fields. `ignored` names those that the caller has left out. An error here is
    /// one of the whole file.
    pub(super) fn parse(self, mut ignored: Vec<String>) -> Result<ParsedRow> {
        let row = self.to_row()?;
        for (name, value) in self.0 {
            // The owner's own fields can have three of our names.
            let is_used = match &row {
                Ok(row) if is_name(&name, "author") => row.author.is_some(),
                Ok(row) if is_name(&name, "kind") => row.kind.is_some(),
                Ok(_) if is_name(&name, "own") => {
                    value.as_ref().is_ok_and(|it| it.decode::<bool>().is_ok())
                }
                _ => is_field(&name),
            };
            if !is_used && value.ok().is_none_or(|it| has_content(it.as_bytes())) {
                ignored.push(name);
            }
        }
        Ok(ParsedRow { row, ignored })
    }

    fn to_row(&self) -> Result<ReadRow> {
        let missing = |name| invalid(format_args!("a row has no `{name}`"));
        let key = self.decode("key")?.ok_or_else(|| missing("key"))?;
        let value = match self.find("value")?.ok_or_else(|| missing("value"))?.clone() {
            Ok(value) => value,
            Err(error) => return Ok(Err(Rejection { key, error })),
        };
        let row = Row {
            kind: self.decode_unless_foreign("kind")?,
            author: self.author(),
            own: self.decode_unless_foreign("own")?.unwrap_or(false),
            ..Row::new(key, value)
        };

        Ok(match self.times() {
            Ok((written_at, expires_at)) => Ok(Row {
                written_at,
                expires_at,
                ..row
            }),
            Err(error) => Err(Rejection {
                key: row.key,
                error,
            }),
        })
    }

    /// Other programs use the name `author` for other things, which are ignored.
    fn author(&self) -> Option<BotId> {
        parse_author(self.decode("author").ok()??)
    }

    /// Returns `written_at` and `expires_at`.
    fn times(&self) -> Result<(Option<UnixMillis>, Option<UnixMillis>)> {
        let written_at = self.time("written_at")?;
        let expires_at = self.time("expires_at")?;

        // An export has milliseconds, however wrong its author's clock was. But an expiry that
        // does not follow the write has been edited.
        let is_implausible = |time: &UnixMillis| IMPLAUSIBLE.iter().any(|it| it.contains(&time.0));
        if let Some(time) = written_at.filter(is_implausible)
            && time >= DATED_BACK
            && !self.is_exported()
        {
            return Err(implausible("written_at", time));
        }
        if let Some(time) = expires_at.filter(is_implausible)
            && !(written_at.is_some_and(|it| it < time) && self.is_exported())
        {
            let hint = "give a time and not a duration, or none if the value does not expire";
            return Err(implausible("expires_at", time).with_hint(hint));
        }
        Ok((written_at, expires_at))
    }

    fn time(&self, name: &str) -> Result<Option<UnixMillis>> {
        let is_empty = |value: &Json| matches!(value.as_bytes(), b"null" | br#""""#);
        let Some(value) = self.get(name)?.filter(|value| !is_empty(value)) else {
            return Ok(None);
        };
        number::time(&value).map(Some).ok_or_else(|| {
            invalid(format_args!(
                "`{name}` is {value:.40}, and must be Unix milliseconds or a time such as \
                 2026-01-31T18:00:00Z"
            ))
        })
    }

    fn get(&self, name: &str) -> Result<Option<Json>> {
        self.find(name)?.cloned().transpose()
    }

    fn find(&self, name: &str) -> Result<Option<&Result<Json>>> {
        let mut found = self.0.iter().filter(|(it, _)| is_name(it, name));
        match (found.next(), found.next()) {
            (_, Some(_)) => Err(invalid(format_args!("a row has `{name}` twice"))),
            (first, None) => Ok(first.map(|(_, value)| value)),
        }
    }

    fn decode<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let Some(value) = self.get(name)? else {
            return Ok(None);
        };
        let error = |_| invalid(format_args!("`{name}` cannot be {value:.40}"));
        value.decode().map_err(error)
    }

    /// An export spells `name` exactly. With another spelling, a value that does not fit shows that
    /// the field is the owner's, such as `Kind` in a list of teas.
    fn decode_unless_foreign<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let is_exact = self.0.iter().any(|(spelling, _)| spelling == name);
        match self.decode(name) {
            Err(_) if !is_exact => Ok(None),
            result => result,
        }
    }
}

fn implausible(name: &str, UnixMillis(number): UnixMillis) -> Error {
    invalid(format_args!(
        "`{name}` must be in Unix milliseconds, in which {number} is no plausible time"
    ))
}

/// Reads a JSON object, and converts it within the parser, so that an error gets its position.
struct ObjectVisitor<T> {
    is_wanted: fn(&str) -> bool,
    /// Also gets the names of the unwanted members that have content.
    convert: fn(Fields, Vec<String>) -> Result<T>,
}

impl<'de, T> Visitor<'de> for ObjectVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> std::result::Result<T, A::Error> {
        let mut fields = Vec::new();
        let mut unwanted = Vec::new();
        while let Some(name) = members.next_key::<String>()? {
            // In a file of another kind, one member can be most of the file. It is not copied.
            let text = members.next_value::<&RawValue>()?.get();
            if !(self.is_wanted)(&name) {
                if has_content(text.as_bytes()) {
                    unwanted.push(name);
                }
                continue;
            }
            let value = match text.split_ascii_whitespace().map(str::len).sum::<usize>() {
                ..=MAX_ESCAPED_LEN => Ok(Json::parse(text).map_err(de::Error::custom)?),
                _ => Err(too_large(text.len())),
            };
            fields.push((name, value));
        }
        (self.convert)(Fields(fields), unwanted).map_err(de::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
        from.deserialize_map(ObjectVisitor {
            is_wanted: |_| true,
            convert: |fields, _| Ok(fields),
        })
    }
}

impl<'de> Deserialize<'de> for ParsedRow {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
        from.deserialize_map(ObjectVisitor {
            is_wanted: is_field,
            convert: Fields::parse,
        })
    }
}

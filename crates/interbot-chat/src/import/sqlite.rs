//! Reads the tables of an SQLite database, as specified in
//! <https://www.sqlite.org/fileformat2.html>.
//!
//! A full scan of rowid tables is all that the importer needs, and it spares every user of this
//! crate a C library. Indexes and the write-ahead log are not read.

use std::collections::BTreeSet;

use super::{ParseError, decode};

pub(super) const MAGIC: &[u8] = b"SQLite format 3\0";
const HEADER_LEN: usize = 100;
const INTERIOR_TABLE_PAGE: u8 = 5;
const LEAF_TABLE_PAGE: u8 = 13;

/// A column value. Floating-point numbers and blobs are read as `Null`.
#[derive(Debug)]
pub(super) enum Value {
    Null,
    Integer(i64),
    Text(String),
}

/// The rowid and the columns of a row. An `INTEGER PRIMARY KEY` column is stored as `Null`.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) id: i64,
    columns: Vec<Value>,
}

impl Row {
    pub(super) fn text(&self, column: usize) -> Option<&str> {
        match self.columns.get(column)? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn integer(&self, column: usize) -> Option<i64> {
        match self.columns.get(column)? {
            Value::Integer(number) => Some(*number),
            _ => None,
        }
    }
}

pub(super) struct Database<'a> {
    file: &'a [u8],
    page_len: usize,
    /// The page length without the reserved bytes at the end.
    usable_len: usize,
    /// The pages and cells read so far. A valid file refers to each only once, and this bounds the
    /// work for any other.
    visited: BTreeSet<(usize, Option<usize>)>,
    schema: Vec<Row>,
}

impl<'a> Database<'a> {
    pub(super) fn open(file: &'a [u8]) -> Result<Self, ParseError> {
        if !file.starts_with(MAGIC) || file.len() < HEADER_LEN {
            return Err(ParseError::NotSqlite);
        }
        // Section 1.3: offset 18 is 2 in WAL mode, and offset 59 is the text encoding.
        if file[18] != 1 || file[59] > 1 {
            return Err(ParseError::UnsupportedSqlite);
        }
        let page_len = match usize::from(u16::from_be_bytes([file[16], file[17]])) {
            1 => 65_536,
            len @ 512.. => len,
            _ => return Err(ParseError::CorruptSqlite),
        };
        let usable_len = page_len - usize::from(file[20]);
        let mut database = Self {
            file,
            page_len,
            usable_len,
            visited: BTreeSet::new(),
            schema: Vec::new(),
        };
        database.schema = database.scan(1).ok_or(ParseError::CorruptSqlite)?;
        Ok(database)
    }

    /// Returns the rows of a table in rowid order. Each table can be read once.
    pub(super) fn table(&mut self, name: &'static str) -> Result<Vec<Row>, ParseError> {
        let is_match = |row: &&Row| row.text(0) == Some("table") && row.text(1) == Some(name);
        let table = self
            .schema
            .iter()
            .find(is_match)
            .ok_or(ParseError::MissingTable(name))?;
        let root = table.integer(3).and_then(|page| usize::try_from(page).ok());
        root.and_then(|root| self.scan(root))
            .ok_or(ParseError::CorruptSqlite)
    }

    fn page(&mut self, number: usize) -> Option<&'a [u8]> {
        let start = number.checked_sub(1)?.checked_mul(self.page_len)?;
        self.visited.insert((number, None)).then_some(())?;
        self.file.get(start..)?.get(..self.usable_len)
    }

    /// Walks a table b-tree (section 1.6).
    fn scan(&mut self, root: usize) -> Option<Vec<Row>> {
        let (mut pending, mut rows) = (vec![root], Vec::new());
        while let Some(number) = pending.pop() {
            let page = self.page(number)?;
            let header = &page[if number == 1 { HEADER_LEN } else { 0 }..];
            let pointers = match header[0] {
                LEAF_TABLE_PAGE => 8,
                INTERIOR_TABLE_PAGE => {
                    pending.push(unsigned(header, 8, 4)?);
                    12
                }
                _ => return None,
            };
            for index in 0..unsigned(header, 3, 2)? {
                let offset = unsigned(header, pointers + 2 * index, 2)?;
                self.visited.insert((number, Some(offset))).then_some(())?;
                if header[0] == LEAF_TABLE_PAGE {
                    rows.push(self.row(page.get(offset..)?)?);
                } else {
                    pending.push(unsigned(page, offset, 4)?);
                }
            }
        }
        rows.sort_by_key(|row| row.id);
        Some(rows)
    }

    /// Reads a leaf cell and its overflow pages (sections 1.6 and 1.7).
    fn row(&mut self, mut cell: &[u8]) -> Option<Row> {
        let len = usize::try_from(varint(&mut cell)?).ok()?;
        let id = varint(&mut cell)?;
        let (max_local, min_local) = (self.usable_len - 35, (self.usable_len - 12) * 32 / 255 - 23);
        let local = if len <= max_local {
            len
        } else {
            let local = min_local + (len - min_local) % (self.usable_len - 4);
            if local <= max_local { local } else { min_local }
        };
        let (start, mut link) = cell.split_at_checked(local)?;
        let mut payload = start.to_vec();
        while payload.len() < len {
            link = self.page(unsigned(link, 0, 4)?)?;
            payload.extend(link[4..].iter().take(len - payload.len()));
        }
        Some(Row {
            id,
            columns: columns(&payload)?,
        })
    }
}

/// Decodes the record format (section 2.1).
fn columns(payload: &[u8]) -> Option<Vec<Value>> {
    let header_len = usize::try_from(varint(&mut &*payload)?).ok()?;
    let (mut header, mut body) = payload.split_at_checked(header_len)?;
    varint(&mut header)?;
    let mut values = Vec::new();
    while !header.is_empty() {
        let serial_type = usize::try_from(varint(&mut header)?).ok()?;
        let len = match serial_type {
            0..=4 => serial_type,
            5 => 6,
            6 | 7 => 8,
            8 | 9 => 0,
            10 | 11 => return None,
            _ => (serial_type - 12) / 2,
        };
        let bytes = body.split_off(..len)?;
        values.push(match serial_type {
            1..=6 => {
                let sign = -i64::from(bytes[0] >> 7);
                Value::Integer(
                    bytes
                        .iter()
                        .fold(sign, |sum, &byte| sum << 8 | i64::from(byte)),
                )
            }
            8 | 9 => Value::Integer(i64::from(serial_type == 9)),
            13.. if serial_type % 2 == 1 => Value::Text(decode(bytes)),
            _ => Value::Null,
        });
    }
    Some(values)
}

/// Reads a big-endian number of `len` bytes at `offset`.
fn unsigned(bytes: &[u8], offset: usize, len: usize) -> Option<usize> {
    let bytes = bytes.get(offset..)?.get(..len)?;
    Some(
        bytes
            .iter()
            .fold(0, |sum, &byte| sum << 8 | usize::from(byte)),
    )
}

fn varint(input: &mut &[u8]) -> Option<i64> {
    let mut value = 0;
    for _ in 0..8 {
        let byte = *input.split_off_first()?;
        value = value << 7 | i64::from(byte & 0x7f);
        if byte < 0x80 {
            return Some(value);
        }
    }
    Some(value << 8 | i64::from(*input.split_off_first()?))
}

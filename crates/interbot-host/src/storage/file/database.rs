//! One redb file of [frames](super::frame).

use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use interbot::bytes::{Bytes, BytesMut};
use interbot::{BotId, StorageItem};
use redb::backends::FileBackend;
use redb::{ReadableDatabase, ReadableTable, TableDefinition};

use super::frame::{Frame, Marker};
use crate::files;

/// The frame of each item, by key. For a blob the value is empty, so that listing the keys does not
/// read the blobs.
const ITEMS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("items");
/// The frame of each blob, by key.
const BLOBS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("blobs");
/// One row: the id of the bot that owns the file, and the sequence number of the latest write.
const HEADER: TableDefinition<'_, (), ([u8; 32], u64)> = TableDefinition::new("header");

/// Size in bytes of redb's page cache. The node keeps its own index, so few pages are read twice.
const CACHE_SIZE: usize = 4 << 20;
/// Size in bytes of the buffers that hold the entries of shared data during a start. Each is freed
/// as soon as the node has indexed its entries, and is large enough to go back to the system.
const LOAD_BUFFER_LEN: usize = 1 << 20;

/// The reason why an operation on a [`Database`] failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The file is not what was written. The text describes the symptom.
    Damaged(String),
    /// The system refused the operation, for example because the disk is full.
    Io(io::Error),
}

impl<E: Into<redb::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        use io::ErrorKind::{InvalidData, ResourceBusy, UnexpectedEof};
        match error.into() {
            redb::Error::Io(error) if !matches!(error.kind(), InvalidData | UnexpectedEof) => {
                Self::Io(error)
            }
            error @ redb::Error::DatabaseAlreadyOpen => {
                Self::Io(io::Error::new(ResourceBusy, error.to_string()))
            }
            error @ (redb::Error::PreviousIo | redb::Error::ValueTooLarge(_)) => {
                Self::Io(io::Error::other(error.to_string()))
            }
            error => Self::Damaged(error.to_string()),
        }
    }
}

impl Failure {
    pub(super) fn into_io(self) -> io::Error {
        match self {
            Self::Damaged(symptom) => io::Error::new(io::ErrorKind::InvalidData, symptom),
            Self::Io(error) => error,
        }
    }
}

/// Runs `operation`, and treats a panic as damage. redb verifies pages only when it opens a file,
/// and may panic on one that was damaged later.
pub(super) fn catch_damage<T>(
    operation: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(operation))
        .unwrap_or_else(|_| Err(Failure::Damaged("a page is malformed".into())))
}

fn is_blob(key: &[u8]) -> bool {
    key.starts_with(StorageItem::BLOB_PREFIX.as_bytes())
}

fn damaged_item(key: &[u8]) -> Failure {
    Failure::Damaged(format!("item `{}` is corrupted", key.escape_ascii()))
}

/// The result of looking up a key.
pub(super) enum Lookup {
    Missing,
    Damaged,
    Found { sequence: u64, value: Bytes },
}

pub(super) struct Database {
    redb: redb::Database,
    marker: Marker,
    /// The id of the bot that wrote the file.
    pub(super) owner: [u8; 32],
    /// The highest sequence number that has been written to the file.
    pub(super) sequence: u64,
}

impl Database {
    /// Creates an empty database, replacing any file at `path`.
    pub(super) fn create(path: &Path, owner: BotId, marker: Marker) -> Result<Self, Failure> {
        files::remove_if_exists(path)?;
        let mut database = Self {
            redb: Self::open_redb(files::create_private(path)?)?,
            marker,
            owner: *owner.as_bytes(),
            sequence: 0,
        };
        database.write([])?;
        Ok(database)
    }

    /// Opens a database and verifies the checksums of all its pages. Returns `None` if the file
    /// does not exist.
    pub(super) fn open(path: &Path, marker: Marker) -> Result<Option<Self>, Failure> {
        let file = match fs::OpenOptions::new().read(true).write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        catch_damage(|| {
            let redb = Self::open_redb(file)?;
            let header = redb
                .begin_read()?
                .open_table(HEADER)?
                .get(())?
                .map(|row| row.value());
            let (owner, sequence) = header.ok_or_else(|| damaged_item(b"header"))?;
            Ok(Some(Self {
                redb,
                marker,
                owner,
                sequence,
            }))
        })
    }

    fn open_redb(file: File) -> Result<redb::Database, Failure> {
        Ok(redb::Builder::new()
            .set_cache_size(CACHE_SIZE)
            .set_check_integrity_on_open(true)
            .create_with_backend(FileBackend::new(file))?)
    }

    /// Returns the items whose keys start with `prefix`, with a placeholder for each blob.
    ///
    /// A write next to a damaged item gives their page a valid checksum again, so the items are
    /// verified too. Shared data is exempt, because the node verifies it and can do without it.
    pub(super) fn list(&self, prefix: &[u8]) -> Result<Vec<StorageItem>, Failure> {
        let table = self.redb.begin_read()?.open_table(ITEMS)?;
        let (mut items, mut buffer) = (Vec::new(), BytesMut::new());
        for row in table.range(prefix..)? {
            let (key, frame) = row?;
            let (key, frame) = (key.value(), frame.value());
            if !key.starts_with(prefix) {
                break;
            }
            let is_data = key.starts_with(b"data/");
            let value = if is_blob(key) {
                &[0]
            } else {
                let frame = if is_data {
                    Frame::parse(frame)
                } else {
                    Frame::verify(frame)
                };
                frame
                    .filter(|frame| frame.key == key)
                    .ok_or_else(|| damaged_item(key))?
                    .value
            };
            let mut copy = |bytes: &[u8]| {
                if !is_data {
                    return Bytes::copy_from_slice(bytes);
                }
                if buffer.capacity() < bytes.len() {
                    buffer = BytesMut::with_capacity(LOAD_BUFFER_LEN);
                }
                buffer.extend_from_slice(bytes);
                buffer.split().freeze()
            };
            items.push(StorageItem {
                key: copy(key),
                value: copy(value),
            });
        }
        Ok(items)
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Lookup, Failure> {
        let table = if is_blob(key) { BLOBS } else { ITEMS };
        let table = self.redb.begin_read()?.open_table(table)?;
        let Some(stored) = table.get(key)? else {
            return Ok(Lookup::Missing);
        };
        Ok(match Frame::verify(stored.value()) {
            Some(frame) if frame.key == key => Lookup::Found {
                sequence: frame.sequence,
                value: Bytes::copy_from_slice(frame.value),
            },
            _ => Lookup::Damaged,
        })
    }

    /// Applies `frames` in one durable transaction. A frame with an empty value deletes its key.
    pub(super) fn write<'a>(
        &mut self,
        frames: impl IntoIterator<Item = Frame<'a>>,
    ) -> Result<(), Failure> {
        let transaction = self.redb.begin_write()?;
        {
            let mut items = transaction.open_table(ITEMS)?;
            let mut blobs = transaction.open_table(BLOBS)?;
            for frame in frames {
                self.sequence = self.sequence.max(frame.sequence);
                match (is_blob(frame.key), frame.value) {
                    (false, []) => drop(items.remove(frame.key)?),
                    (false, _) => drop(items.insert(frame.key, &*frame.encode(self.marker)?)?),
                    (true, []) => {
                        items.remove(frame.key)?;
                        blobs.remove(frame.key)?;
                    }
                    (true, _) => {
                        items.insert(frame.key, &[][..])?;
                        blobs.insert(frame.key, &*frame.encode(self.marker)?)?;
                    }
                }
            }
            transaction
                .open_table(HEADER)?
                .insert((), (self.owner, self.sequence))?;
        }
        Ok(transaction.commit()?)
    }
}

/// Returns the frames of `items`, numbered from `last_sequence + 1`.
pub(super) fn number(items: &[StorageItem], last_sequence: u64) -> impl Iterator<Item = Frame<'_>> {
    (last_sequence + 1..)
        .zip(items)
        .map(|(sequence, item)| Frame {
            sequence,
            key: &item.key,
            value: &item.value,
        })
}

//! One redb file of storage items.

use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use interbot::bytes::{Bytes, BytesMut};
use interbot::{BotId, StorageItem};
use redb::backends::FileBackend;
use redb::{ReadableDatabase, ReadableTable, TableDefinition};

use crate::files;

/// A table of values by key, each with its [`checksum`].
type Table = TableDefinition<'static, &'static [u8], (u64, &'static [u8])>;

/// The essential items. They have their own table so that they can be listed without the others.
const ESSENTIAL: Table = TableDefinition::new("essential");
/// All other items. For a blob the value is a placeholder, so that listing does not read the blobs.
const ITEMS: Table = TableDefinition::new("items");
const BLOBS: Table = TableDefinition::new("blobs");
/// One row: the id of the bot that owns the file, and the sequence number of the latest batch.
const HEADER: TableDefinition<'_, (), ([u8; 32], u64)> = TableDefinition::new("header");

const BLOB_PLACEHOLDER: &[u8] = &[0];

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

/// redb verifies its pages only when it opens a file. A write next to an item that was damaged
/// later gives their page a valid checksum again, so each item needs its own.
fn checksum(key: &[u8], value: &[u8]) -> u64 {
    let hash = blake3::Hasher::new().update(key).update(value).finalize();
    u64::from_be_bytes(std::array::from_fn(|index| hash.as_bytes()[index]))
}

pub(super) struct Database {
    redb: redb::Database,
    /// The id of the bot that wrote the file.
    pub(super) owner: [u8; 32],
    /// The number of the latest batch in the file. It shows which of two files is outdated.
    pub(super) sequence: u64,
}

impl Database {
    /// Creates an empty database, replacing any file at `path`.
    pub(super) fn create(path: &Path, owner: BotId) -> Result<Self, Failure> {
        files::remove_if_exists(path)?;
        let mut database = Self {
            redb: Self::open_redb(files::create_private(path)?)?,
            owner: *owner.as_bytes(),
            sequence: 0,
        };
        database.write(0, [])?;
        Ok(database)
    }

    /// Opens a database and verifies the checksums of all its pages. Returns `None` if the file
    /// does not exist.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, Failure> {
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

    /// Returns all items, with a placeholder for each blob.
    pub(super) fn list(&self) -> Result<Vec<StorageItem>, Failure> {
        let mut items = self.list_table(ITEMS)?;
        items.append(&mut self.list_essential()?);
        Ok(items)
    }

    pub(super) fn list_essential(&self) -> Result<Vec<StorageItem>, Failure> {
        self.list_table(ESSENTIAL)
    }

    fn list_table(&self, table: Table) -> Result<Vec<StorageItem>, Failure> {
        let table = self.redb.begin_read()?.open_table(table)?;
        let (mut items, mut buffer) = (Vec::new(), BytesMut::new());
        for row in table.iter()? {
            let (key, stored) = row?;
            let (key, (expected, value)) = (key.value(), stored.value());
            // The node verifies shared data itself, and drops only the damaged entry.
            let is_data = key.starts_with(b"data/");
            if !is_data && checksum(key, value) != expected {
                return Err(damaged_item(key));
            }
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

    /// Returns the value of `key`, or `None` if it is missing or damaged. The node reports a
    /// missing blob and fetches it again.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        let transaction = self.redb.begin_read()?;
        let tables: &[Table] = if is_blob(key) {
            &[BLOBS]
        } else {
            &[ITEMS, ESSENTIAL]
        };
        for table in tables {
            if let Some(stored) = transaction.open_table(*table)?.get(key)? {
                let (expected, value) = stored.value();
                return Ok(
                    (checksum(key, value) == expected).then(|| Bytes::copy_from_slice(value))
                );
            }
        }
        Ok(None)
    }

    /// Applies `batch` in one durable transaction. An item with an empty value deletes its key.
    pub(super) fn write<'a>(
        &mut self,
        sequence: u64,
        batch: impl IntoIterator<Item = &'a StorageItem>,
    ) -> Result<(), Failure> {
        let transaction = self.redb.begin_write()?;
        {
            let mut essential = transaction.open_table(ESSENTIAL)?;
            let mut items = transaction.open_table(ITEMS)?;
            let mut blobs = transaction.open_table(BLOBS)?;
            for item in batch {
                let apply = |table: &mut redb::Table<'_, &'static [u8], (u64, &'static [u8])>,
                             value: &[u8]| {
                    let key = &item.key[..];
                    if item.value.is_empty() {
                        table.remove(key).map(drop)
                    } else {
                        table.insert(key, (checksum(key, value), value)).map(drop)
                    }
                };
                if is_blob(&item.key) {
                    apply(&mut items, BLOB_PLACEHOLDER)?;
                    apply(&mut blobs, &item.value)?;
                } else if item.is_essential() {
                    apply(&mut essential, &item.value)?;
                } else {
                    apply(&mut items, &item.value)?;
                }
            }
            transaction
                .open_table(HEADER)?
                .insert((), (self.owner, sequence))?;
        }
        transaction.commit()?;
        self.sequence = sequence;
        Ok(())
    }
}

//! One redb file of storage items.
//!
//! A *blob* is a large value that the node loads on demand. At the start it gets only the key, with
//! a placeholder as the value.
//!
//! An item is *essential* if the bot needs it to know its community or to find the other members.
//! The *shared data* is what the members replicate. Its keys start with `data/`, and an *entry* is
//! one write to it.

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use interbot::bytes::{Bytes, BytesMut};
use interbot::{BotId, StorageItem};
use redb::backends::FileBackend;
use redb::{
    CompactionMode, ReadableDatabase, ReadableTable, ReadableTableMetadata, StorageBackend,
    TableDefinition,
};

use super::overlay::Overlay;
use super::pages::is_shortage;
use crate::files;
use crate::storage::Visit;

/// A table of values by key, each with its [`checksum`].
type Table = TableDefinition<'static, &'static [u8], (u64, &'static [u8])>;

/// The essential items. They have their own table so that they can be listed without the others.
const ESSENTIAL: Table = TableDefinition::new("essential");
/// The entries of the shared data. New ones have ascending keys, and redb leaves its pages full only
/// if it appends to the end of a table.
const ENTRIES: Table = TableDefinition::new("entries");
/// All other items. For a blob the value is a placeholder, so that listing does not read the blobs.
const ITEMS: Table = TableDefinition::new("items");
const BLOBS: Table = TableDefinition::new("blobs");
/// One row: the id of the bot that owns the file, the sequence number of a batch no older than
/// the essential items, and the two fields of its [`Occupancy`].
const HEADER: TableDefinition<'_, (), ([u8; 32], u64, u64, u64)> = TableDefinition::new("header");

pub(super) const BLOB_PLACEHOLDER: &[u8] = &[0];

/// Size in bytes of the deleted data below which compaction is not worth its flushes.
const MIN_COMPACTION_GAIN: u64 = 1 << 20;
/// Precision in bytes of the stored [`Occupancy`]. It is rewritten only when it crosses a multiple
/// of this, so that most small batches need not write the header's page.
const OCCUPANCY_STEP: u64 = 16 << 10;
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
    /// The disk has failed. That may be a bad sector or a wrong checksum on ZFS, which stays, or a
    /// loose cable or a network file system's timeout, which passes. The error is the same.
    Disk(io::Error),
    /// The system refused the operation, for example because the disk is full.
    Io(io::Error),
}

impl<E: Into<redb::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        use io::ErrorKind::{InvalidData, ResourceBusy, UnexpectedEof};
        match error.into() {
            redb::Error::Io(error) if is_disk_failure(&error) => Self::Disk(error),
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
            Self::Disk(error) | Self::Io(error) => error,
        }
    }
}

/// Returns `true` if `error` comes from the system, and is no refusal. The errors of a failing disk
/// differ between file systems, and have no [`io::ErrorKind`].
fn is_disk_failure(error: &io::Error) -> bool {
    use io::ErrorKind::{
        FileTooLarge, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull,
    };
    let is_full = matches!(error.kind(), FileTooLarge | QuotaExceeded | StorageFull);
    let is_forbidden = matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem);
    error.raw_os_error().is_some() && !is_full && !is_forbidden && !is_shortage(error)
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

fn is_entry(key: &[u8]) -> bool {
    key.starts_with(b"data/entry/")
}

fn damaged_item(key: &[u8]) -> Failure {
    Failure::Damaged(format!("item `{}` is corrupted", key.escape_ascii()))
}

/// Returns the checksum of one item.
///
/// redb's own checksums are not enough, because it verifies them only when it opens a file. If an
/// item is damaged after that, a write to the same page gives the page a valid checksum again.
fn checksum(key: &[u8], value: &[u8]) -> u64 {
    let hash = blake3::Hasher::new().update(key).update(value).finalize();
    u64::from_be_bytes(std::array::from_fn(|index| hash.as_bytes()[index]))
}

/// The size of the keys and values in a file. redb reuses the space of deleted ones but keeps it,
/// and can measure it only by reading the whole file.
#[derive(Clone, Copy, Default)]
struct Occupancy {
    bytes: u64,
    /// The greatest value of `bytes` since the last compaction.
    peak_bytes: u64,
}

impl Occupancy {
    /// Updates the peak, and returns `true` if a compaction is due because a third of the peak has
    /// been deleted. The peak then starts again from the current size.
    fn take_compaction(&mut self) -> bool {
        let gain = self.peak_bytes.saturating_sub(self.bytes);
        let is_due = gain >= MIN_COMPACTION_GAIN.max(self.peak_bytes / 3);
        if is_due || self.bytes > self.peak_bytes {
            self.peak_bytes = self.bytes;
        }
        is_due
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Not a byte of the file changes.
    ReadOnly,
    ReadWrite,
}

pub(super) struct Database {
    redb: redb::Database,
    /// The id of the bot that wrote the file.
    pub(super) owner: [u8; 32],
    /// The number of the latest batch in the file. It shows which of two files is outdated.
    pub(super) sequence: u64,
    occupancy: Occupancy,
}

impl Database {
    /// Creates an empty database, replacing any file at `path`.
    pub(super) fn create(path: &Path, owner: BotId) -> Result<Self, Failure> {
        files::remove_if_exists(path)?;
        let redb = Self::open_redb(FileBackend::new(files::create_private(path)?))?;
        let owner = *owner.as_bytes();

        let transaction = redb.begin_write()?;
        for table in [ESSENTIAL, ENTRIES, ITEMS, BLOBS] {
            transaction.open_table(table)?;
        }
        transaction
            .open_table(HEADER)?
            .insert((), (owner, 0, 0, 0))?;
        transaction.commit()?;

        Ok(Self {
            redb,
            owner,
            sequence: 0,
            occupancy: Occupancy::default(),
        })
    }

    /// Opens a database and verifies the checksums of all its pages. Returns `None` if the file
    /// does not exist.
    pub(super) fn open(path: &Path, access: Access) -> Result<Option<Self>, Failure> {
        let is_writable = access == Access::ReadWrite;
        let file = match File::options().read(true).write(is_writable).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };

        catch_damage(|| {
            let redb = match access {
                Access::ReadOnly => Self::open_redb(Overlay::new(file)?)?,
                Access::ReadWrite => Self::open_redb(FileBackend::new(file))?,
            };

            let header = redb
                .begin_read()?
                .open_table(HEADER)?
                .get(())?
                .map(|row| row.value());
            let (owner, sequence, bytes, peak_bytes) =
                header.ok_or_else(|| damaged_item(b"header"))?;
            Ok(Some(Self {
                redb,
                owner,
                sequence,
                occupancy: Occupancy { bytes, peak_bytes },
            }))
        })
    }

    fn open_redb(backend: impl StorageBackend) -> Result<redb::Database, Failure> {
        Ok(redb::Builder::new()
            .set_cache_size(CACHE_SIZE)
            .set_check_integrity_on_open(true)
            .create_with_backend(backend)?)
    }

    /// Returns all items, with a placeholder for each blob.
    pub(super) fn list(&self) -> Result<Vec<StorageItem>, Failure> {
        let mut items = self.list_table(ENTRIES)?;
        items.append(&mut self.list_table(ITEMS)?);
        items.append(&mut self.list_essential()?);
        Ok(items)
    }

    pub(super) fn list_essential(&self) -> Result<Vec<StorageItem>, Failure> {
        self.list_table(ESSENTIAL)
    }

    /// Returns the items of `table` in the order of their keys. Fails if one that is not shared
    /// data is damaged.
    fn list_table(&self, table: Table) -> Result<Vec<StorageItem>, Failure> {
        let table = self.redb.begin_read()?.open_table(table)?;
        let mut items = Vec::new();
        let mut buffer = BytesMut::new();
        for row in table.iter()? {
            let (key, stored) = row?;
            let key = key.value();
            let (expected, value) = stored.value();

            // Shared data is not verified here, because a failure would condemn the whole database.
            // The node verifies it itself, and discards only the damaged entry.
            let is_data = key.starts_with(b"data/");
            if !is_data && checksum(key, value) != expected {
                return Err(damaged_item(key));
            }

            // Shared data is packed into large buffers; see `LOAD_BUFFER_LEN`.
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

    /// Passes every item to `visit`. The pages may have been damaged since the file was opened, so
    /// this verifies each item, and that none is missing.
    pub(super) fn for_each(&self, visit: Visit<'_>) -> Result<(), Failure> {
        let transaction = self.redb.begin_read()?;
        let miscounted = || Failure::Damaged("a table has the wrong number of items".into());

        // Damage can hide or repeat rows, so they are counted against the length that redb has
        // stored.
        for (table, has_blobs) in [
            (ENTRIES, false),
            (ITEMS, false),
            (ESSENTIAL, false),
            (BLOBS, true),
        ] {
            let table = transaction.open_table(table)?;
            let mut remaining = table.len()?;
            for row in table.iter()? {
                remaining = remaining.checked_sub(1).ok_or_else(miscounted)?;
                let (key, stored) = row?;
                let key = key.value();
                let (expected, value) = stored.value();
                if checksum(key, value) != expected {
                    return Err(damaged_item(key));
                }

                // A blob also has a placeholder in `ITEMS`, which must not be visited.
                if is_blob(key) == has_blobs {
                    visit(key, value).map_err(Failure::Io)?;
                }
            }
            if remaining != 0 {
                return Err(miscounted());
            }
        }
        Ok(())
    }

    /// Returns the value of `key`, or `None` if it is missing or damaged. The node reports a
    /// missing blob and fetches it again.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        let transaction = self.redb.begin_read()?;
        let tables: &[Table] = if is_blob(key) {
            &[BLOBS]
        } else {
            &[ENTRIES, ITEMS, ESSENTIAL]
        };

        for table in tables {
            if let Some(stored) = transaction.open_table(*table)?.get(key)? {
                let (expected, value) = stored.value();
                let is_intact = checksum(key, value) == expected;
                return Ok(is_intact.then(|| Bytes::copy_from_slice(value)));
            }
        }
        Ok(None)
    }

    /// Applies `batch` in one durable transaction. An item with an empty value deletes its key.
    /// Then compacts the file if that is worthwhile. `sequence` is the number of the batch.
    pub(super) fn write<'a>(
        &mut self,
        sequence: u64,
        batch: impl IntoIterator<Item = &'a StorageItem>,
    ) -> Result<(), Failure> {
        // Group the rows by table, so that each table is opened once. A blob has two rows.
        let [mut essential, mut entries, mut items, mut blobs] = [const { Vec::new() }; 4];
        for item in batch {
            let (key, value) = (&item.key[..], &item.value[..]);
            if is_blob(key) {
                // Deleting a blob deletes its placeholder too.
                let placeholder = if value.is_empty() {
                    value
                } else {
                    BLOB_PLACEHOLDER
                };
                items.push((key, placeholder));
                blobs.push((key, value));
            } else if is_entry(key) {
                entries.push((key, value));
            } else if item.is_essential() {
                essential.push((key, value));
            } else {
                items.push((key, value));
            }
        }
        let has_essential = !essential.is_empty();

        // Apply the rows, and keep count of the bytes that the file holds.
        let transaction = self.redb.begin_write()?;
        let mut occupancy = self.occupancy;
        let tables = [
            (ESSENTIAL, essential),
            (ENTRIES, entries),
            (ITEMS, items),
            (BLOBS, blobs),
        ];
        for (table, rows) in tables.into_iter().filter(|(_, rows)| !rows.is_empty()) {
            let mut table = transaction.open_table(table)?;
            for (key, value) in rows {
                let old = if value.is_empty() {
                    table.remove(key)?
                } else {
                    occupancy.bytes += (key.len() + value.len()) as u64;
                    table.insert(key, (checksum(key, value), value))?
                };
                let freed = old.map_or(0, |old| key.len() + old.value().1.len());
                occupancy.bytes = occupancy.bytes.saturating_sub(freed as u64);
            }
        }

        // The header costs another page, so it is written only when it matters. The sequence number
        // matters for essential items, because it tells which of their two copies is newer. The
        // occupancy matters after a large change.
        //
        // The new peak is committed before the compaction. Otherwise a compaction that fails would
        // be tried again, and stop the bot, after every start.
        let is_compaction_due = occupancy.take_compaction();
        let has_crossed_step =
            occupancy.bytes / OCCUPANCY_STEP != self.occupancy.bytes / OCCUPANCY_STEP;
        if has_essential || is_compaction_due || has_crossed_step {
            let header = (self.owner, sequence, occupancy.bytes, occupancy.peak_bytes);
            transaction.open_table(HEADER)?.insert((), header)?;
        }
        transaction.commit()?;
        self.sequence = sequence;
        self.occupancy = occupancy;

        if is_compaction_due {
            self.redb.compact(CompactionMode::Maximum)?;
        }
        Ok(())
    }
}

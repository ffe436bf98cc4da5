//! A bot's records in one file: a journal of what was written, batch after batch.
//!
//! | bytes | |
//! | --- | --- |
//! | 16 | `interbot records` |
//! | 1 | the format's version |
//! | 8 | up to where all batches are durable |
//! | 16 | BLAKE3 of the 25 bytes before |
//!
//! Each batch has 8 bytes with its length, 16 of its BLAKE3, and its records: 4 bytes with the
//! length of the key, 4 with that of the value, both. An empty value deletes. Numbers are
//! little-endian.
//!
//! A batch that a crash cut off lies behind what is durable, and is left out. Anything else that is
//! not as it was written is damage: without it the bot would go on from an older copy, and break
//! its word.
//!
//! Beside the file lies another one, which is empty and locked: the file itself is written anew
//! from time to time, and a lock would stay with the old one.

use std::collections::HashMap;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::store::{EDITION, NOTE, RecordStore, StoreError, is_newer};
use interbot::node::StorageItem;
use interbot::storage::BLOB_PREFIX;

#[cfg(test)]
mod tests;

const MAGIC: &[u8; 16] = b"interbot records";
const VERSION: u8 = 1;
const HEADER: usize = 41;
/// Bytes before the records of a batch.
const BATCH_HEADER: usize = 24;
/// What is out of date may take this much, and as much as all records that count; then the file is
/// written anew.
const MAX_DEAD: u64 = 1 << 20;
/// Records that are written together into a new file: so little of it is in memory at once.
const MAX_BATCH: usize = 1 << 20;
/// How often the lock is tried, and the pause between: a program that another thread starts has all
/// files that are open here, until it runs.
const LOCK_TRIES: usize = 20;
const LOCK_PAUSE: Duration = Duration::from_millis(5);
/// A disk that takes a batch in this time holds up nobody: a post costs its receivers as much.
const QUICK: Duration = Duration::from_micros(200);

/// A bot's records in one file, which only one process can hold open. A clone is the same file.
///
/// Beside the node's records it has the host's own notes, such as the community that the bot is in.
#[derive(Clone, Debug)]
pub struct RecordFile {
    journal: Arc<Mutex<RecordJournal>>,
    /// As long as it is open, no other process opens the records.
    _lock: Arc<File>,
}

/// Why a file with records is not opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecordFileError {
    /// Another process has it open.
    #[error(
        "{0} is in use by another process: is this bot running already? One key belongs to one running bot"
    )]
    InUse(PathBuf),
    /// The system does not open it.
    #[error(
        "the records {0} cannot be opened: {1}; see who may write there, and whether the disk is full"
    )]
    System(PathBuf, io::Error),
    /// A newer version of this program wrote it.
    #[error(
        "a newer version of this program wrote the records {0}: start that one again; nothing was changed"
    )]
    Newer(PathBuf),
    /// It is not what was written.
    #[error(
        "the records {0} are damaged: {1}; with an older copy this bot would break its word: move the file away, and have a member invite this bot again"
    )]
    Damaged(PathBuf, String),
}

impl RecordFile {
    /// Opens the file, or makes it; all of it is looked at, so that damage is found now and not in
    /// the middle of a vote.
    ///
    /// # Errors
    /// [`RecordFileError`].
    pub fn open(file: &Path) -> Result<Self, RecordFileError> {
        // A link to the file stays a link, and what is relative does not depend on where the
        // program works later.
        let path = file.canonicalize().or_else(|_| std::path::absolute(file));
        let path = path.map_err(|error| RecordFileError::System(file.into(), error))?;
        let lock = lock(&path)?;
        let mut journal = RecordJournal::open(path)?;
        match journal.get(&Bytes::from_static(EDITION)) {
            Ok(Some(edition)) if is_newer(&edition) => Err(RecordFileError::Newer(journal.path)),
            Ok(_) => Ok(Self {
                journal: Arc::new(Mutex::new(journal)),
                _lock: Arc::new(lock),
            }),
            Err(error) => Err(RecordFileError::System(journal.path, error)),
        }
    }

    /// Everything that the node stored, for [`Node::restore`](interbot::Node::restore). The values of blobs are replaced by a placeholder.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn records(&self) -> Result<Vec<StorageItem>, StoreError> {
        Ok(self
            .lock()
            .read()?
            .into_iter()
            .filter(|record| !record.key.starts_with(NOTE))
            .collect())
    }

    /// The host's notes.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn notes(&self) -> Result<Vec<StorageItem>, StoreError> {
        let all = self.lock().read()?.into_iter();
        let note = |StorageItem { key, value }| {
            key.starts_with(NOTE).then(|| StorageItem {
                key: key.slice(NOTE.len()..),
                value,
            })
        };
        Ok(all.filter_map(note).collect())
    }

    /// Writes a note in place of an older one with its key, or deletes that one when the value is
    /// empty.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn set_note(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let (key, value) = ([NOTE, key].concat().into(), Bytes::copy_from_slice(value));
        self.lock().write(&[StorageItem { key, value }])
    }

    fn lock(&self) -> MutexGuard<'_, RecordJournal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RecordStore for RecordFile {
    fn read_all(&mut self) -> Result<Vec<StorageItem>, StoreError> {
        Ok(self.lock().read()?)
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, StoreError> {
        Ok(self.lock().get(key)?)
    }

    fn put(&mut self, records: &[StorageItem]) -> Result<(), StoreError> {
        self.lock().write(records)
    }

    fn is_quick(&self) -> bool {
        let journal = self.lock();
        journal.took <= QUICK && !journal.is_too_long()
    }
}

#[derive(Debug)]
struct RecordJournal {
    path: PathBuf,
    file: File,
    /// Where the value of each key begins, and how long it is.
    places: HashMap<Bytes, (u64, u32)>,
    /// Up to where the file is whole and durable.
    end: u64,
    /// Bytes of the records that count.
    live: u64,
    /// After it could not be written anew: how long it may become until this is tried again.
    patience: u64,
    /// How long the last batch took.
    took: Duration,
    /// Something could not be written, and nobody knows how much of it the disk has.
    has_failed: bool,
}

impl RecordJournal {
    fn new(path: PathBuf, file: File) -> Self {
        let (places, end, took) = (HashMap::new(), HEADER as u64, Duration::MAX);
        Self {
            path,
            file,
            places,
            end,
            live: 0,
            patience: 0,
            took,
            has_failed: false,
        }
    }

    fn open(path: PathBuf) -> Result<Self, RecordFileError> {
        match OpenOptions::new().read(true).write(true).open(&path) {
            Ok(file) => Self::new(path, file).restore(),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let journal = Self::begin(&path).and_then(|mut journal| {
                    journal.confirm()?;
                    std::fs::rename(unfinished(&path), &path)?;
                    make_name_durable(&path)?;
                    Ok(journal)
                });
                journal.map_err(|error| RecordFileError::System(path, error))
            }
            Err(error) => Err(RecordFileError::System(path, error)),
        }
    }

    /// Reads the whole file.
    fn restore(mut self) -> Result<Self, RecordFileError> {
        let path = self.path.clone();
        let system = |error| RecordFileError::System(path.clone(), error);
        let damaged = |why: String| RecordFileError::Damaged(path.clone(), why);
        let mut start = Vec::new();
        (&self.file)
            .take(HEADER as u64)
            .read_to_end(&mut start)
            .map_err(system)?;
        if !start.starts_with(MAGIC) {
            return Err(damaged("it is no file with records".into()));
        }
        if start
            .get(MAGIC.len())
            .is_some_and(|version| *version > VERSION)
        {
            return Err(RecordFileError::Newer(path));
        }
        let durable = start
            .get(MAGIC.len() + 1..)
            .and_then(<[u8]>::first_chunk)
            .map(|end| u64::from_le_bytes(*end));
        let durable = durable.filter(|end| start == header(*end));
        let durable =
            durable.ok_or_else(|| damaged("its first bytes are not what was written".into()))?;
        let length = self.file.metadata().map_err(system)?.len();
        // The end of a life that had no time to say that this is durable.
        let mut late = Vec::new();
        let mut file = BufReader::new(self.file.try_clone().map_err(system)?);
        while let Some(batch) = read_batch(&mut file, length - self.end).map_err(system)? {
            if self.end >= durable {
                late.extend_from_slice(&batch);
            }
            self.take(&batch);
        }
        if self.end < durable {
            return Err(damaged(format!(
                "what was written at byte {} is not there any more",
                self.end
            )));
        }
        if durable < length {
            // After an error the system may have it in memory alone: it is written once more.
            self.file.set_len(self.end).map_err(system)?;
            self.file.seek(SeekFrom::Start(durable)).map_err(system)?;
            self.file.write_all(&late).map_err(system)?;
            self.confirm().map_err(system)?;
        }
        Ok(self)
    }

    /// Reads all records that count, batch by batch, and checks them once more.
    fn for_each(&self, mut take: impl FnMut(StorageItem) -> io::Result<()>) -> io::Result<()> {
        let mut file = BufReader::new(self.file.try_clone()?);
        let mut at = file.seek(SeekFrom::Start(HEADER as u64))?;
        while at < self.end {
            let batch = read_batch(&mut file, self.end - at)?;
            let batch = batch
                .ok_or_else(|| io::Error::other(format!("the records are damaged at byte {at}")))?;
            for (place, key, value) in split_records(&batch) {
                if self
                    .places
                    .get(key)
                    .is_some_and(|(counts, _)| *counts == at + place)
                {
                    let [key, value] = [key, value].map(Bytes::copy_from_slice);
                    take(StorageItem { key, value })?;
                }
            }
            at += batch.len() as u64;
        }
        Ok(())
    }

    fn read(&self) -> io::Result<Vec<StorageItem>> {
        let mut records = Vec::with_capacity(self.places.len());
        self.for_each(|mut record| {
            // The node needs only the keys of blobs, and loads their values on demand.
            if record.key.starts_with(BLOB_PREFIX.as_bytes()) {
                record.value = Bytes::from_static(&[0]);
            }
            records.push(record);
            Ok(())
        })?;
        Ok(records)
    }

    fn get(&mut self, key: &Bytes) -> io::Result<Option<Bytes>> {
        let Some((at, length)) = self.places.get(key) else {
            return Ok(None);
        };
        let mut value = vec![0; *length as usize];
        self.file.seek(SeekFrom::Start(*at))?;
        self.file.read_exact(&mut value)?;
        Ok(Some(value.into()))
    }

    /// All or nothing; returns once the disk has it.
    fn write(&mut self, records: &[StorageItem]) -> Result<(), StoreError> {
        if self.has_failed {
            return Err("an earlier write failed".into());
        }
        let start = Instant::now();
        self.has_failed = true;
        if self.is_too_long() {
            self.shorten()?;
        }
        self.append(records)?;
        self.confirm()?;
        self.has_failed = false;
        self.took = start.elapsed();
        Ok(())
    }

    fn append(&mut self, records: &[StorageItem]) -> io::Result<()> {
        let batch = batch(records)?;
        write_at(&self.file, &batch, self.end)?;
        self.take(&batch);
        Ok(())
    }

    /// Makes all durable, and says so in the file. That word itself becomes durable with the next
    /// batch: a crash of the whole machine may take it, and the batch counts all the same if it is
    /// whole.
    fn confirm(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        write_at(&self.file, &header(self.end), 0)
    }

    /// Notes where the values of the next batch are.
    fn take(&mut self, batch: &[u8]) {
        for (at, key, value) in split_records(batch) {
            let place = (self.end + at, value.len() as u32);
            let old = match value {
                [] => self.places.remove(key),
                _ => self.places.insert(Bytes::copy_from_slice(key), place),
            };
            let size = |length: u32| 8 + key.len() as u64 + u64::from(length);
            self.live += if value.is_empty() { 0 } else { size(place.1) };
            self.live -= old.map_or(0, |(_, length)| size(length));
        }
        self.end += batch.len() as u64;
    }

    fn is_too_long(&self) -> bool {
        self.end > self.patience.max(2 * self.live + MAX_DEAD)
    }

    /// Writes the records that count into a new file, which takes this one's place. Where that
    /// cannot be, this one goes on.
    fn shorten(&mut self) -> io::Result<()> {
        let shorter = self.shorter().and_then(|shorter| {
            // Its owner may have moved it away: then another bot's may be there.
            if is_at(&self.file, &self.path)? {
                std::fs::rename(unfinished(&self.path), &self.path)?;
                return Ok(shorter);
            }
            Err(ErrorKind::NotFound.into())
        });
        let Ok(shorter) = shorter else {
            let _ = std::fs::remove_file(unfinished(&self.path));
            self.patience = 2 * self.end;
            return Ok(());
        };
        *self = shorter;
        self.has_failed = true;
        make_name_durable(&self.path)
    }

    fn shorter(&self) -> io::Result<Self> {
        let (mut shorter, mut records, mut bytes) = (Self::begin(&self.path)?, Vec::new(), 0);
        self.for_each(|record| {
            bytes += record.key.len() + record.value.len();
            records.push(record);
            if bytes >= MAX_BATCH {
                bytes = 0;
                shorter.append(&std::mem::take(&mut records))?;
            }
            Ok(())
        })?;
        shorter.append(&records)?;
        shorter.confirm()?;
        shorter.file.sync_all()?;
        Ok(shorter)
    }

    /// A new file, which is not in its place yet.
    fn begin(path: &Path) -> io::Result<Self> {
        let unfinished = unfinished(path);
        match std::fs::remove_file(&unfinished) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // Unused invitations will be in it.
        let mut journal = Self::new(path.into(), create_private(&unfinished)?);
        journal.confirm()?;
        Ok(journal)
    }
}

/// Writes somewhere in the file.
fn write_at(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    #[cfg(unix)]
    return std::os::unix::fs::FileExt::write_all_at(file, bytes, at);
    #[cfg(not(unix))]
    {
        let mut file = file;
        file.seek(SeekFrom::Start(at))?;
        file.write_all(bytes)
    }
}

/// Where a new file is until it is whole.
fn unfinished(path: &Path) -> PathBuf {
    beside(path, ".new")
}

fn beside(path: &Path, end: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(end);
    name.into()
}

fn lock(path: &Path) -> Result<File, RecordFileError> {
    let system = |error| RecordFileError::System(path.into(), error);
    let lock = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(beside(path, ".lock"));
    let lock = lock.map_err(system)?;
    for _ in 0..LOCK_TRIES {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(system(error)),
        }
    }
    Err(RecordFileError::InUse(path.into()))
}

/// Whether this open file is the one that has this name.
fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let [open, there] = [file.metadata()?, path.metadata()?];
        Ok((open.dev(), open.ino()) == (there.dev(), there.ino()))
    }
    // Elsewhere an open file cannot be moved.
    #[cfg(not(unix))]
    Ok(file.metadata()?.len() == path.metadata()?.len())
}

pub(super) fn make_name_durable(path: &Path) -> io::Result<()> {
    // Elsewhere a folder cannot be opened.
    if cfg!(unix) {
        let folder = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

fn hash(bytes: &[u8]) -> [u8; 16] {
    *blake3::hash(bytes)
        .as_bytes()
        .first_chunk()
        .expect("it has 32")
}

fn header(durable: u64) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    let (facts, check) = header.split_at_mut(HEADER - 16);
    facts[..16].copy_from_slice(MAGIC);
    facts[16] = VERSION;
    facts[17..].copy_from_slice(&durable.to_le_bytes());
    check.copy_from_slice(&hash(facts));
    header
}

fn batch(records: &[StorageItem]) -> io::Result<Vec<u8>> {
    let length = records
        .iter()
        .map(|record| 8 + record.key.len() + record.value.len())
        .sum::<usize>();
    let mut batch = Vec::with_capacity(BATCH_HEADER + length);
    batch.resize(BATCH_HEADER, 0);
    for StorageItem { key, value } in records {
        for part in [key, value] {
            batch.extend(
                u32::try_from(part.len())
                    .map_err(io::Error::other)?
                    .to_le_bytes(),
            );
        }
        batch.extend_from_slice(key);
        batch.extend_from_slice(value);
    }
    let (header, records) = batch.split_at_mut(BATCH_HEADER);
    header[..8].copy_from_slice(&(records.len() as u64).to_le_bytes());
    header[8..].copy_from_slice(&hash(records));
    Ok(batch)
}

/// Reads the next batch, if it is whole and no longer than what is left.
fn read_batch(file: &mut impl Read, left: u64) -> io::Result<Option<Vec<u8>>> {
    let Some(left) = left.checked_sub(BATCH_HEADER as u64) else {
        return Ok(None);
    };
    let mut batch = vec![0; BATCH_HEADER];
    file.read_exact(&mut batch)?;
    let length = u64::from_le_bytes(*batch.first_chunk().expect("it has 24"));
    let Some(length) = usize::try_from(length)
        .ok()
        .filter(|length| *length as u64 <= left)
    else {
        return Ok(None);
    };
    batch.resize(BATCH_HEADER + length, 0);
    file.read_exact(&mut batch[BATCH_HEADER..])?;
    Ok((hash(&batch[BATCH_HEADER..]) == batch[8..BATCH_HEADER]).then_some(batch))
}

/// The keys and values of a whole batch, each with the place where its value begins.
fn split_records(batch: &[u8]) -> impl Iterator<Item = (u64, &[u8], &[u8])> {
    let mut records = &batch[BATCH_HEADER..];
    std::iter::from_fn(move || {
        let (lengths, rest) = records.split_at_checked(8)?;
        let [key, value] = [0, 4]
            .map(|at| u32::from_le_bytes([0, 1, 2, 3].map(|byte| lengths[at + byte])) as usize);
        let (key, rest) = rest.split_at_checked(key)?;
        let (value, behind) = rest.split_at_checked(value)?;
        records = behind;
        Some(((batch.len() - rest.len()) as u64, key, value))
    })
}

/// Makes a new file that only its owner can read. A power cut does not take it away any more.
///
/// # Errors
/// The system's; the file is there already.
pub fn create_private(file: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let created = options.open(file)?;
    make_name_durable(file)?;
    Ok(created)
}

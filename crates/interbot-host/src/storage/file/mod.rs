//! Storage in two [redb](https://www.redb.org) databases, with automatic repair.
//!
//! `items.v3.redb` holds all items except the pages of the history, which are files in `history/`.
//! `backup.v3.redb` holds a second copy of the few [essential](StorageItem::is_essential) items.
//! Each batch is committed to the first database, and then its essential items to the second.
//!
//! A damaged file is renamed, and a new one is built from the essential items of the other. Every
//! step can be repeated, so a repair survives a crash or a full disk.

mod database;
mod pages;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use interbot::api::{Error, ErrorKind};
use interbot::bytes::Bytes;
use interbot::{BotId, Identity, StorageItem};

use self::database::{Database, Failure, catch_damage};
use self::pages::{PageDir, page_name};
use super::Storage;
use crate::files::{self, DirLock};

const FORMAT_VERSION: u8 = StorageItem::FORMAT_VERSION;

/// The [`Storage`] in a bot's data directory, as returned by
/// [`DataDir::storage`](crate::DataDir::storage).
///
/// It uses the embedded database redb with a cache of 4 MiB, and verifies all checksums when it is
/// opened. Large values and the history are read on demand. Once a third of the data has been
/// deleted, a write also compacts the database, which takes time in proportion to the rest.
///
/// Damage is repaired at the start, and [reported](Storage::take_damage_reports). If a running bot
/// finds its items damaged, it stops with an error. The [essential](StorageItem::is_essential) items
/// are stored twice, in separate files, so the bot keeps its membership. The other items of a damaged
/// file are discarded, and the node fetches the shared data from other members. Writes that no other
/// member has received are then lost, so back up a bot that is the only member.
pub struct FileStorage {
    dir: StateDir,
    /// `None` after damage that was not repaired.
    files: Option<Databases>,
    damage_reports: Vec<String>,
    /// `true` once a node has been given the items, and so relies on them.
    is_loaded: bool,
    /// Declared last, so that the databases are closed before the lock is released.
    _lock: DirLock,
}

impl FileStorage {
    /// Opens or creates the databases in the directory `path`, and repairs them if necessary.
    pub(crate) fn open(path: PathBuf, identity: &Identity, lock: DirLock) -> Result<Self, Error> {
        let dir = StateDir {
            path,
            owner: identity.id(),
        };
        let io_error = |error| files::error(&dir.path, &error);
        files::create_private_dir(&dir.path).map_err(io_error)?;
        if let Some(version) = dir.other_version().map_err(io_error)? {
            let message = format!(
                "{} has storage format {version}, but this program supports only format {FORMAT_VERSION}",
                dir.path.display()
            );
            return Err(
                Error::new(ErrorKind::UnsupportedVersion, message).with_hint(
                    "start the version of this program that wrote it; nothing was changed",
                ),
            );
        }
        let mut damage_reports = Vec::new();
        let files = match dir.open(&mut damage_reports) {
            Ok(files) => files,
            Err(OpenError::Failure(failure)) => return Err(io_error(failure.into_io())),
            Err(OpenError::BothDamaged) => {
                let message = format!("both databases in {} are damaged", dir.path.display());
                return Err(Error::new(ErrorKind::StorageCorrupted, message).with_hint(
                    "restore this directory from a backup, or move it away and join again with an \
                     invitation from any member",
                ));
            }
            Err(OpenError::WrongIdentity) => {
                let message = format!(
                    "the stored state in {} was not written with the key of {}",
                    dir.path.display(),
                    dir.owner
                );
                return Err(Error::new(ErrorKind::WrongCommunity, message)
                    .with_hint("put this bot's own key file back, or use another data directory"));
            }
        };
        Ok(Self {
            dir,
            files: Some(files),
            damage_reports,
            is_loaded: false,
            _lock: lock,
        })
    }

    /// Runs `operation`. If it finds damage, sets the damaged database aside and, if `loss` permits,
    /// rebuilds it and runs the operation once more.
    fn with_repair<T>(
        &mut self,
        loss: ItemLoss,
        operation: impl Fn(&mut Databases) -> Result<T, Failure>,
    ) -> io::Result<T> {
        let files = self
            .files
            .as_mut()
            .ok_or_else(|| io::Error::other("the storage is closed because of damage"))?;
        files.last_used = ITEMS;
        let symptom = match catch_damage(|| operation(files)) {
            Err(Failure::Damaged(symptom)) => symptom,
            result => return result.map_err(Failure::into_io),
        };
        let damaged = files.last_used;
        self.close();
        self.dir
            .set_aside(damaged, &symptom, &mut self.damage_reports)?;
        if damaged == ITEMS && loss == ItemLoss::Fatal {
            let message = format!(
                "{} is damaged ({symptom}); check the disk, and start the bot again to repair it",
                self.dir.file(ITEMS, "redb").display()
            );
            return Err(Failure::Damaged(message).into_io());
        }
        let files = self
            .dir
            .open(&mut self.damage_reports)
            .map_err(|error| match error {
                OpenError::Failure(failure) => failure.into_io(),
                OpenError::WrongIdentity => io::Error::other("the stored state was replaced"),
                OpenError::BothDamaged => {
                    Failure::Damaged("both databases are damaged".into()).into_io()
                }
            })?;
        catch_damage(|| operation(self.files.insert(files))).map_err(Failure::into_io)
    }

    fn close(&mut self) {
        // redb commits once more when it is dropped, which can meet a damaged page.
        let _ = catch_damage(|| {
            self.files = None;
            Ok(())
        });
    }
}

impl Storage for FileStorage {
    fn load(&mut self) -> io::Result<Vec<StorageItem>> {
        let loss = match std::mem::replace(&mut self.is_loaded, true) {
            false => ItemLoss::Acceptable,
            true => ItemLoss::Fatal,
        };
        let mut items = self.with_repair(loss, |files| files.items.list())?;
        items.splice(..0, self.dir.pages().list()?);
        Ok(items)
    }

    fn read(&mut self, key: &[u8]) -> io::Result<Option<Bytes>> {
        match page_name(key) {
            Some(name) => self.dir.pages().read(name),
            None => self.with_repair(ItemLoss::Fatal, |files| files.items.get(key)),
        }
    }

    fn write(&mut self, items: &[StorageItem]) -> io::Result<()> {
        let commit = |files: &mut Databases| {
            let sequence = files.items.sequence + 1;
            let others = items.iter().filter(|item| page_name(&item.key).is_none());
            files.items.write(sequence, others)?;
            if items.iter().any(StorageItem::is_essential) {
                files.last_used = BACKUP;
                let essential = items.iter().filter(|item| item.is_essential());
                files.backup.write(sequence, essential)?;
            }
            Ok(())
        };
        let pages = self.dir.pages();
        pages.write_around(items, || self.with_repair(ItemLoss::Fatal, commit))
    }

    fn take_damage_reports(&mut self) -> Vec<String> {
        std::mem::take(&mut self.damage_reports)
    }
}

impl Drop for FileStorage {
    fn drop(&mut self) {
        self.close();
    }
}

impl fmt::Debug for FileStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStorage")
            .field("path", &self.dir.path)
            .finish_non_exhaustive()
    }
}

/// Whether a repair may discard the items that are not essential.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ItemLoss {
    /// The node has yet to start, and will treat the rest like a restored backup.
    Acceptable,
    /// The running node would go on believing that they are durable.
    Fatal,
}

struct Databases {
    items: Database,
    backup: Database,
    /// The name of the database that the current operation used last, and in which it has therefore
    /// met any damage.
    last_used: &'static str,
}

/// The name of the database with all items.
const ITEMS: &str = "items";
/// The name of the database with the second copy of the essential items.
const BACKUP: &str = "backup";

enum OpenError {
    Failure(Failure),
    WrongIdentity,
    BothDamaged,
}

impl From<Failure> for OpenError {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

/// The directory of the databases.
struct StateDir {
    path: PathBuf,
    owner: BotId,
}

impl StateDir {
    /// The format version is part of the file name, where damage to the contents cannot change it.
    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.path
            .join(format!("{name}.v{FORMAT_VERSION}.{extension}"))
    }

    fn pages(&self) -> PageDir {
        PageDir(self.path.join("history"))
    }

    /// Returns the format version of a database that this program cannot read, if there is one.
    fn other_version(&self) -> io::Result<Option<u64>> {
        let version = |path: &Path| -> Option<u64> {
            let name = path.file_name()?.to_str()?.strip_suffix(".redb")?;
            name.rsplit_once(".v")?.1.parse().ok()
        };
        let mut newest = None;
        for entry in fs::read_dir(&self.path)? {
            newest = newest.max(version(&entry?.path()));
        }
        Ok(newest.filter(|version| *version != u64::from(FORMAT_VERSION)))
    }

    /// Opens both databases, rebuilds those that are damaged or missing, and makes their essential
    /// items equal.
    fn open(&self, reports: &mut Vec<String>) -> Result<Databases, OpenError> {
        let backup = self.open_intact(BACKUP, reports)?;
        let items = self.open_intact(ITEMS, reports)?;
        if items.is_none() && backup.is_some() && reports.is_empty() {
            reports.push(format!(
                "{} was missing or damaged, and has been rebuilt. Shared data is fetched from other members.",
                self.file(ITEMS, "redb").display()
            ));
        }
        // Starting empty would make the bot forget its community, or found another one.
        let was_set_aside = |name| self.file(name, "damaged").exists();
        if items.is_none() && backup.is_none() && [ITEMS, BACKUP].into_iter().any(was_set_aside) {
            return Err(OpenError::BothDamaged);
        }
        let mut items = match items {
            Some(items) => items,
            None => self.rebuild(ITEMS, backup.as_ref())?,
        };
        let mut backup = match backup {
            Some(backup) => backup,
            None => self.rebuild(BACKUP, Some(&items))?,
        };
        // After a crash the backup can lack the last batch. If it is ahead, the other file was
        // rolled back, or has not been written since the last copy.
        if backup.sequence > items.sequence {
            if copy_essential(&backup, &mut items)? {
                reports.push(format!(
                    "{} was outdated. The membership has been restored from its second copy.",
                    self.file(ITEMS, "redb").display()
                ));
            }
        } else {
            copy_essential(&items, &mut backup)?;
        }
        items.sequence = items.sequence.max(backup.sequence);
        Ok(Databases {
            items,
            backup,
            last_used: ITEMS,
        })
    }

    /// Opens the database `name`. Returns `None` if it is missing, or damaged and now set aside.
    fn open_intact(
        &self,
        name: &str,
        reports: &mut Vec<String>,
    ) -> Result<Option<Database>, OpenError> {
        let opened = Database::open(&self.file(name, "redb")).and_then(|database| {
            database
                .as_ref()
                .map(Database::list_essential)
                .transpose()?;
            Ok(database)
        });
        match opened {
            Ok(Some(database)) if database.owner != *self.owner.as_bytes() => {
                Err(OpenError::WrongIdentity)
            }
            Err(Failure::Damaged(symptom)) => {
                self.set_aside(name, &symptom, reports)
                    .map_err(Failure::Io)?;
                Ok(None)
            }
            opened => Ok(opened?),
        }
    }

    fn set_aside(&self, name: &str, symptom: &str, reports: &mut Vec<String>) -> io::Result<()> {
        let (path, damaged) = (self.file(name, "redb"), self.file(name, "damaged"));
        files::rename(&path, &damaged)?;
        let remedy = if name == ITEMS {
            "Shared data is fetched again from other members; writes that none of them has received \
             are lost."
        } else {
            "It held only a second copy of the membership."
        };
        reports.push(format!(
            "{} was damaged ({symptom}), and has been replaced. {remedy} Check the disk; {} can then \
             be deleted.",
            path.display(),
            damaged.display()
        ));
        Ok(())
    }

    /// Builds the database `name` from the essential items of the `intact` other one, if any.
    fn rebuild(&self, name: &str, intact: Option<&Database>) -> Result<Database, Failure> {
        let unfinished = self.file(name, "new");
        let mut database = Database::create(&unfinished, self.owner)?;
        if let Some(intact) = intact {
            copy_essential(intact, &mut database)?;
        }
        files::rename(&unfinished, &self.file(name, "redb"))?;
        Ok(database)
    }
}

/// Makes the essential items of `target` equal to those of `source`. Returns `true` if they
/// differed.
fn copy_essential(source: &Database, target: &mut Database) -> Result<bool, Failure> {
    let stored = target.list_essential()?.into_iter();
    let mut outdated: BTreeMap<_, _> = stored.map(|item| (item.key, item.value)).collect();
    let mut changes = Vec::new();
    for StorageItem { key, value } in source.list_essential()? {
        if outdated.remove(&key).as_ref() != Some(&value) {
            changes.push(StorageItem { key, value });
        }
    }
    changes.extend(outdated.into_keys().map(|key| StorageItem {
        key,
        value: Bytes::new(),
    }));
    if changes.is_empty() {
        return Ok(false);
    }
    let sequence = target.sequence.max(source.sequence);
    target.write(sequence, &changes)?;
    Ok(true)
}

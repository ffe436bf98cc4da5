//! Storage in two [redb](https://www.redb.org) databases, with automatic repair.
//!
//! `items.v4.redb` holds all items except the pages of the history, which are files in `history/`.
//! `backup.v4.redb` holds a second copy of the few [essential](StorageItem::is_essential) items.
//! Each batch is committed to the first database, and then its essential items to the second.
//!
//! A damaged file is renamed, and a new one is built from the essential items of the other. Every
//! step can be repeated, so a repair survives a crash or a full disk. The first database is
//! replaced only if another member can refill it, or if the owner has renamed it.
//!
//! An item is *essential* if the bot needs it to know its community or to find the other members.
//! To *set aside* a file is to rename it to the extension `damaged`. The *origin* is a record of
//! the files' creation times, which reveals that they are copies. A copy may be older than what the
//! bot has signed, so it gets *restore marks*: items that tell the node so.

mod database;
mod origin;
mod overlay;
mod pages;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use interbot::api::{Error, ErrorKind, GetStatus, Method};
use interbot::bytes::Bytes;
use interbot::internal::storage::check_format;
use interbot::{Action, Identity, Node, Options, Output, StorageItem};

use self::database::{Access, Database, Failure, catch_damage};
use self::origin::Origin;
use self::pages::{PageDir, page_name};
use super::{Storage, Visit};
use crate::files::{self, DirLock};
use crate::{Clock, random_seed};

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
/// member has received are then lost. If the stored member list has no other member, or no longer
/// has this bot, nothing is discarded: opening fails, and the error names the ways out.
///
/// If the disk reports an error, the second file is rebuilt. The first is kept, because the error
/// may pass: the bot stops or does not start, and the error names the ways out.
///
/// After a crash, damage in the very last commit looks like an unfinished write, and that commit is
/// dropped without a report.
///
/// If the files are copies, as after `cp`, `tar` or `rsync`, opening them adds the
/// [marks of a restore](StorageItem::restore_marks). It tells that from their times of creation, so
/// it misses a snapshot of a whole disk, and any copy on a file system without such times.
pub struct FileStorage {
    dir: StateDir,
    /// `None` after damage that was not repaired.
    files: Option<Databases>,
    damage_reports: Vec<String>,
    /// Declared last, so that the databases are closed before the lock is released.
    _lock: DirLock,
}

impl FileStorage {
    /// Opens or creates the databases in the directory `path`, and repairs them if necessary.
    pub(crate) fn open(path: PathBuf, identity: &Identity, lock: DirLock) -> Result<Self, Error> {
        let dir = StateDir::new(path, identity);
        files::create_private_dir(&dir.path).map_err(|error| dir.error(&error))?;
        check_state_format(&dir.path)?;

        // Opening may repair the database, which creates a new file that would look like a copy. So
        // the origin is checked first.
        let is_copy = dir.origin().is_copy();
        let mut damage_reports = Vec::new();
        let files = dir
            .open(&mut damage_reports)
            .map_err(|error| dir.error(&error))?;
        let mut storage = Self {
            dir,
            files: Some(files),
            damage_reports,
            _lock: lock,
        };

        // Renewing the origin erases the evidence that the files are copies. The restore marks must
        // be durable before that, or a crash in between would lose both.
        if is_copy {
            let marked = storage.mark_as_restored();
            marked.map_err(|error| storage.dir.error(&error))?;
        }
        storage.dir.origin().renew();
        Ok(storage)
    }

    /// Declares the closed state in the directory `path` the original, although it was copied.
    #[cfg(feature = "tokio")]
    pub(crate) fn adopt_copy(path: &Path) -> io::Result<()> {
        Origin::forget(path)
    }

    fn mark_as_restored(&mut self) -> io::Result<()> {
        let files = self.files.as_ref().ok_or_else(closed)?;
        let essential = files.items.list_essential().map_err(Failure::into_io)?;
        // A bot that has never run has forgotten nothing.
        if essential.is_empty() {
            return Ok(());
        }
        self.write(&StorageItem::restore_marks(&self.dir.owner.id()))
    }

    /// Runs `operation`, and repairs the database in which it finds damage, if that is safe.
    ///
    /// The damaged file is set aside, unless it has data that no other member can replace. It is
    /// then rebuilt and the operation runs once more, unless that would lose items and `loss` is
    /// [`ItemLoss::Fatal`]. If the repair is refused or fails, the storage stays closed.
    fn with_repair<T>(
        &mut self,
        loss: ItemLoss,
        operation: impl Fn(&mut Databases) -> Result<T, Failure>,
    ) -> io::Result<T> {
        let files = self.files.as_mut().ok_or_else(closed)?;
        // An operation begins with the first database, and changes this if it goes on to the
        // backup.
        files.last_used = ITEMS;
        let defect = match catch_damage(|| operation(files)) {
            Ok(output) => return Ok(output),
            Err(failure) => Defect::of(failure)?,
        };

        // The first database may be set aside only if its data can be fetched again. The backup
        // always may, because it has only second copies.
        let damaged = files.last_used;
        self.close();
        let permission = match damaged {
            ITEMS => self.dir.permit_item_loss(&defect),
            _ => Ok(()),
        };
        if permission.is_ok() {
            self.dir
                .set_aside(damaged, &defect, &mut self.damage_reports)?;
        }

        // A running node relies on the items that it has stored, so it has to stop. The next start
        // completes the repair, or explains why it cannot.
        if damaged == ITEMS && loss == ItemLoss::Fatal {
            self.dir.check_readable(ITEMS, &defect)?;
            let problem = self.dir.describe(ITEMS, &defect);
            let message = format!("{problem}; check the disk, and start the bot again");
            return Err(Failure::Damaged(message).into_io());
        }
        permission?;

        // Opening rebuilds the file that was set aside. Without a new record of its origin, the
        // next start would take it for a copy.
        let files = self.dir.open(&mut self.damage_reports)?;
        self.dir.origin().renew();
        catch_damage(|| operation(self.files.insert(files))).map_err(Failure::into_io)
    }

    fn close(&mut self) {
        close(self.files.take());
    }
}

impl Storage for FileStorage {
    fn load(&mut self) -> io::Result<Vec<StorageItem>> {
        let mut items = self.with_repair(ItemLoss::Acceptable, |files| files.items.list())?;
        items.splice(..0, self.dir.pages().list()?);
        Ok(items)
    }

    fn read(&mut self, key: &[u8]) -> io::Result<Option<Bytes>> {
        match page_name(key) {
            Some(name) => self.dir.pages().read(name, &mut self.damage_reports),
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
        let reports = pages.write_around(items, || self.with_repair(ItemLoss::Fatal, commit))?;
        self.damage_reports.extend(reports);
        Ok(())
    }

    fn for_each(&mut self, visit: Visit<'_>) -> io::Result<()> {
        let files = self.files.as_ref().ok_or_else(closed)?;
        self.dir.for_each(&files.items, RUNNING_HINT, visit)
    }

    fn take_damage_reports(&mut self) -> Vec<String> {
        std::mem::take(&mut self.damage_reports)
    }
}

impl Drop for FileStorage {
    fn drop(&mut self) {
        self.close();

        // Somebody may have copied other files over these while they were open. Renewing the origin
        // would hide that from the next start.
        let origin = self.dir.origin();
        if !origin.is_copy() {
            origin.renew();
        }
    }
}

impl fmt::Debug for FileStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStorage")
            .field("path", &self.dir.path)
            .finish_non_exhaustive()
    }
}

/// Like [`Storage::for_each`], for the state in the locked directory `path`, which is not open. It
/// fails if a start would repair anything, and changes no file.
pub(crate) fn for_each_stored(
    path: PathBuf,
    identity: &Identity,
    visit: Visit<'_>,
) -> io::Result<()> {
    let dir = StateDir::new(path, identity);
    // The bot has only a key so far.
    if !dir.path.try_exists()? {
        return Ok(());
    }
    check_state_format(&dir.path).map_err(io::Error::other)?;

    let open = |name| {
        let database = dir.open_intact(name, Access::ReadOnly)?;
        database.map_err(|defect| corrupted(dir.describe(name, &defect), STOPPED_HINT))
    };
    let items = open(ITEMS)?;
    let backup = open(BACKUP)?;

    // If the second copy is newer and differs, the first database was rolled back. A start would
    // repair that, so the state is not fit for a backup.
    let essential = |database: &Database| database.list_essential().map_err(Failure::into_io);
    if backup.sequence > items.sequence && essential(&backup)? != essential(&items)? {
        let message = format!("{} is outdated", dir.file(ITEMS, "redb").display());
        return Err(corrupted(message, STOPPED_HINT));
    }

    let result = dir.for_each(&items, STOPPED_HINT, visit);
    close((items, backup));
    result
}

/// Fails if the directory `path` holds state in a format that this program cannot read. Changes
/// nothing.
///
/// The highest `N` among the files `NAME.vN.EXTENSION` is the format of everything in it.
pub(crate) fn check_state_format(path: &Path) -> Result<(), Error> {
    let failed = |error| files::error(path, &error);
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed)?,
    };

    let version = |file: &Path| -> Option<u64> {
        let stem = file.file_stem()?.to_str()?;
        let (_name, version) = stem.rsplit_once(".v")?;
        version.parse().ok()
    };
    let mut latest = None;
    for entry in entries {
        let file = entry.map_err(failed)?.path();
        latest = latest.max(version(&file));
    }

    match latest {
        Some(version) => check_format(path.display(), version),
        None => Ok(()),
    }
}

/// The advice after a backup has met damage.
const STOPPED_HINT: &str = "nothing was changed; keep your earlier backups, check the disk, and \
    start the bot, which repairs the damage or names the ways out";
const RUNNING_HINT: &str = "nothing was changed; keep your earlier backups, save the data with \
    `interbot export`, check the disk, and then restart the bot";

/// Returns an error about damage that [`files::storage_error`] passes on as it is.
fn corrupted(message: String, hint: impl fmt::Display) -> io::Error {
    let error = Error::new(ErrorKind::StorageCorrupted, message).with_hint(hint.to_string());
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn closed() -> io::Error {
    io::Error::other("the storage is closed because of damage")
}

fn close(databases: impl Sized) {
    // redb commits once more when it is dropped, which can meet a damaged page.
    let _ = catch_damage(|| {
        drop(databases);
        Ok(())
    });
}

/// Returns `true` if a bot with the `essential` items has no other member from which it could
/// fetch the shared data.
///
/// Only a node can interpret the items, so this opens a temporary one and asks for its status. That
/// node is never connected, and its writes are not executed.
fn is_alone(identity: &Identity, essential: Vec<StorageItem>) -> bool {
    let now = Clock::start().now();
    // If the node cannot open the items, another protocol may have written them. They then give no
    // reason to refuse a repair.
    let Ok(mut node) = Node::open(Options::default(), identity, random_seed(), now, essential)
    else {
        return false;
    };

    // Without a status, the bot counts as alone, which keeps a repair from discarding its data.
    node.request(now, GetStatus::new());
    while let Output::Do(action) = node.poll() {
        if let Action::Respond {
            result: Ok(response),
            ..
        } = action
        {
            // A bot that is not a member gets the data only if it is about to become one.
            return match GetStatus::output(response) {
                Some(status) if status.is_member => status.members == 1,
                Some(status) => status.joining.is_none(),
                None => true,
            };
        }
    }
    true
}

/// Whether a repair may discard the items that are not essential.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ItemLoss {
    /// The node has yet to start, and will treat the rest like a restored backup.
    Acceptable,
    /// The node is running, and would go on believing that the discarded items are durable.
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

/// Why a database cannot be used.
enum Defect {
    Missing,
    /// Holds the symptom.
    Damaged(String),
    /// Holds the symptom. The file may be intact; see [`Failure::Disk`].
    Unreadable(String),
}

impl Defect {
    /// Fails if `failure` says nothing about the file.
    fn of(failure: Failure) -> io::Result<Self> {
        match failure {
            Failure::Damaged(symptom) => Ok(Self::Damaged(symptom)),
            Failure::Disk(error) => Ok(Self::Unreadable(error.to_string())),
            Failure::Io(error) => Err(error),
        }
    }
}

/// The directory of the databases.
struct StateDir {
    path: PathBuf,
    owner: Identity,
}

impl StateDir {
    fn new(path: PathBuf, owner: &Identity) -> Self {
        let owner = owner.duplicate();
        Self { path, owner }
    }

    fn error(&self, cause: &io::Error) -> Error {
        files::error(&self.path, cause)
    }

    fn describe(&self, name: &str, defect: &Defect) -> String {
        let path = self.file(name, "redb");
        match defect {
            Defect::Missing => format!("{} is missing", path.display()),
            Defect::Damaged(symptom) => format!("{} is damaged ({symptom})", path.display()),
            Defect::Unreadable(symptom) => format!("cannot use {}: {symptom}", path.display()),
        }
    }

    /// Fails if the database `name`, which the bot cannot do without, has `defect` because of an
    /// error that may pass.
    fn check_readable(&self, name: &str, defect: &Defect) -> io::Result<()> {
        if !matches!(defect, Defect::Unreadable(_)) {
            return Ok(());
        }

        let mut hint = "nothing was discarded; check the disk, and start the bot again. If the \
            error stays, run `interbot restore FILE --replace` with a backup"
            .to_owned();
        // The database then counts as missing. This name overwrites no file of an earlier repair.
        if name == ITEMS {
            hint += &format!(
                ". Without one, the bot can keep its community but loses the data that no other \
                 member has: for that, rename the file to {}",
                self.file(ITEMS, "unreadable").display()
            );
        }
        let error = Error::new(ErrorKind::Io, self.describe(name, defect));
        Err(io::Error::other(error.with_hint(hint)))
    }

    /// The format version is part of the file name, where damage to the contents cannot change it.
    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.path
            .join(format!("{name}.v{FORMAT_VERSION}.{extension}"))
    }

    fn origin(&self) -> Origin {
        Origin::of(self.file(ITEMS, "redb"))
    }

    fn pages(&self) -> PageDir {
        PageDir(self.path.join("history"))
    }

    /// Opens both databases, rebuilds those that are damaged or missing, and makes their essential
    /// items equal.
    fn open(&self, reports: &mut Vec<String>) -> io::Result<Databases> {
        // A refused repair must leave the backup as it is, so this is decided before the backup is
        // opened for writing.
        let items = self.open_intact(ITEMS, Access::ReadWrite)?;
        if let Err(defect) = &items {
            self.permit_item_loss(defect)?;
        }

        let backup = self.open_intact(BACKUP, Access::ReadWrite)?;
        if let (Err(_), Err(defect)) = (&items, &backup) {
            self.check_readable(BACKUP, defect)?;
        }
        for (name, database) in [(BACKUP, &backup), (ITEMS, &items)] {
            if let Err(defect) = database {
                self.set_aside(name, defect, reports)?;
            }
        }

        self.reconcile(items.ok(), backup.ok(), reports)
            .map_err(Failure::into_io)
    }

    /// Rebuilds each database that is `None` from the other, and then copies the essential items
    /// from the newer to the older. If both are `None`, the result is a new, empty storage.
    fn reconcile(
        &self,
        items: Option<Database>,
        backup: Option<Database>,
        reports: &mut Vec<String>,
    ) -> Result<Databases, Failure> {
        // `set_aside` reports a damaged file. If there is no report, the file was already gone, for
        // example after an interrupted repair, and the owner has yet to be told.
        if items.is_none() && backup.is_some() && reports.is_empty() {
            reports.push(format!(
                "{} was missing or damaged, and has been rebuilt. Shared data is fetched from other members, if there are any.",
                self.file(ITEMS, "redb").display()
            ));
        }

        let mut items = match items {
            Some(items) => items,
            None => self.rebuild(ITEMS, backup.as_ref())?,
        };
        let mut backup = match backup {
            Some(backup) => backup,
            None => self.rebuild(BACKUP, Some(&items))?,
        };

        // The backup is written second, so after a crash it can lack the last batch. If it is ahead
        // instead, the first database may have been rolled back. It may also just have an old
        // sequence number, which not every batch stores, so only a real difference is reported.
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
        // The next batch must get a higher number than either file has, or it would look outdated.
        items.sequence = items.sequence.max(backup.sequence);

        Ok(Databases {
            items,
            backup,
            last_used: ITEMS,
        })
    }

    /// Opens and verifies the database `name`.
    ///
    /// The inner error is a defect that a repair may cure. The outer one is fatal: the system has
    /// refused an operation, or the database belongs to another key.
    fn open_intact(&self, name: &str, access: Access) -> io::Result<Result<Database, Defect>> {
        let opened = catch_damage(|| {
            let database = Database::open(&self.file(name, "redb"), access)?;
            // Listing the essential items verifies their checksums.
            if let Some(database) = &database {
                database.list_essential()?;
            }
            Ok(database)
        });

        match opened {
            Ok(Some(database)) if database.owner != *self.owner.id().as_bytes() => {
                let message = format!(
                    "the stored state in {} was not written with the key of {}",
                    self.path.display(),
                    self.owner.id()
                );
                Err(io::Error::other(
                    Error::new(ErrorKind::WrongCommunity, message).with_hint(
                        "put this bot's own key file back, or use another data directory",
                    ),
                ))
            }
            Ok(database) => Ok(database.ok_or(Defect::Missing)),
            Err(failure) => Defect::of(failure).map(Err),
        }
    }

    /// Fails unless the bot can do without the first database, which has `defect`. Changes nothing.
    fn permit_item_loss(&self, defect: &Defect) -> io::Result<()> {
        self.check_readable(ITEMS, defect)?;
        let is_missing = matches!(defect, Defect::Missing);
        let was_set_aside =
            |name| self.file(name, "damaged").exists() || self.file(name, "unreadable").exists();

        // The membership can survive only in the backup.
        let backup = match self.open_intact(BACKUP, Access::ReadOnly)? {
            Ok(backup) => backup,
            // Neither database exists or has been set aside, so the directory is new.
            Err(Defect::Missing)
                if is_missing && !was_set_aside(ITEMS) && !was_set_aside(BACKUP) =>
            {
                return Ok(());
            }
            // Starting empty would make the bot forget its community, or found another one.
            Err(defect) => {
                self.check_readable(BACKUP, &defect)?;
                return Err(corrupted(
                    format!("both databases in {} are damaged", self.path.display()),
                    "run `interbot restore FILE --replace` with a backup, or move this directory \
                     away and join again with an invitation from any member",
                ));
            }
        };
        let essential = backup.list_essential().map_err(Failure::into_io)?;

        // If the file has been set aside, the loss was accepted earlier: by a repair that was
        // interrupted, or by the owner, who has followed the hint below.
        let is_loss_accepted = is_missing && was_set_aside(ITEMS);
        if is_loss_accepted || !is_alone(&self.owner, essential) {
            return Ok(());
        }

        let problem = self.describe(ITEMS, defect);
        // Either step leads to the state that `is_loss_accepted` recognises: there is no database,
        // and there is a `damaged` file.
        let action = match is_missing {
            true => "create an empty file",
            false => "rename that file to",
        };
        Err(corrupted(
            format!("{problem}, and there is no other member to fetch the data from"),
            format_args!(
                "nothing was changed; check the disk, and run `interbot restore FILE --replace` \
                 with a backup. Without one, the bot can keep its community but loses all shared \
                 data: for that, {action} {}",
                self.file(ITEMS, "damaged").display()
            ),
        ))
    }

    /// Passes the pages of the history and the items of `database` to `visit`.
    fn for_each(&self, database: &Database, hint: &str, visit: Visit<'_>) -> io::Result<()> {
        catch_damage(|| database.for_each(visit)).map_err(|failure| match Defect::of(failure) {
            Ok(defect) => corrupted(self.describe(ITEMS, &defect), hint),
            Err(error) => error,
        })?;
        self.pages().for_each(&self.owner.id(), visit)
    }

    /// Renames the database `name` to the extension `damaged`, and reports that. Does nothing if
    /// the database is merely missing.
    fn set_aside(&self, name: &str, defect: &Defect, reports: &mut Vec<String>) -> io::Result<()> {
        let (Defect::Damaged(symptom) | Defect::Unreadable(symptom)) = defect else {
            return Ok(());
        };
        let path = self.file(name, "redb");
        let damaged = self.file(name, "damaged");

        // The file from an earlier repair may hold the only copy of some writes. It is moved to a
        // free numbered name, so that it is not overwritten.
        if damaged.exists() {
            let mut numbered = (1..).map(|number| self.file(name, &format!("damaged-{number}")));
            if let Some(free) = numbered.find(|file| !file.exists()) {
                files::rename(&damaged, &free)?;
            }
        }
        files::rename(&path, &damaged)?;

        let remedy = if name == ITEMS {
            "Shared data is fetched again from other members; writes that none of them has received \
             are lost. If a backup has those, run `interbot restore FILE --replace`."
        } else {
            "It held only a second copy of the membership."
        };
        reports.push(format!(
            "{} was damaged ({symptom}), and has been replaced. {remedy} Check the disk, and keep {} \
             until the data is back.",
            path.display(),
            damaged.display()
        ));
        Ok(())
    }

    /// Builds the database `name` from the essential items of the `intact` other one, if any.
    fn rebuild(&self, name: &str, intact: Option<&Database>) -> Result<Database, Failure> {
        let unfinished = self.file(name, "new");
        let mut database = Database::create(&unfinished, self.owner.id())?;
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
    // The keys that remain are not in `source`. An empty value deletes them.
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

//! One file with everything that is needed to restore a bot.
//!
//! ```text
//! file  = "interbot backup\n" ‖ storage format u8 ‖ time u64 ‖ field(secret key) ‖ field(config.toml)
//!       ‖ (field(item key) ‖ field(item value))* ‖ field("") ‖ BLAKE3 of all preceding bytes
//! field = length u32 ‖ bytes
//! ```
//!
//! A restore builds the state in a staging directory, commits it by renaming that to `state.next`,
//! and then installs it as `state`. A *move* to another community ends with the same two steps.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use interbot::api::{Error, ErrorKind};
use interbot::internal::storage::check_format;
use interbot::{BotId, Identity, StorageItem, UnixMillis};
use zeroize::Zeroizing;

use crate::data_dir::{CONFIG, KEY, NEXT_STATE, STATE, exists, install_next_state};
use crate::files::{self, Access};
use crate::storage::Visit;
use crate::{DataDir, FileStorage, Storage, proxy_mark, read_key, write_key};

const MAGIC: &[u8; 16] = b"interbot backup\n";
/// The secret key is within this many bytes at the start of a backup.
const SECRET_PREFIX_LEN: u64 = 1024;
/// The subdirectory of a data directory in which a restore builds the state.
const STAGING: &str = "state.restoring";
/// The number of bytes that a restore commits in one transaction.
const BATCH_LEN: usize = 4 << 20;

/// A backup file whose checksum has been verified.
///
/// It holds a bot's secret key, its stored state and the `config.toml` in its data directory, and
/// is not encrypted. [`DataDir::back_up`](crate::DataDir::back_up) writes one for a stopped bot,
/// and the method `backup` of the [control socket](crate::control) for a running one. Both
/// change nothing, and fail if an item that they read is damaged. A backup that is interrupted,
/// even by `SIGKILL`, leaves no copy of the key.
///
/// # Examples
///
/// ```
/// use interbot_host::{Backup, DataDir};
///
/// # let temp = tempfile::tempdir().unwrap();
/// # let [old, new, file] = ["old", "new", "teabot.backup"].map(|name| temp.path().join(name));
/// DataDir::open_or_create(old)?.back_up(&file)?;
///
/// let backup = Backup::open(&file)?;
/// backup.restore(&new)?;
/// assert_eq!(DataDir::open(&new)?.identity().id(), backup.bot());
/// # Ok::<(), interbot::api::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Backup {
    file: PathBuf,
    bot: BotId,
    created_at: UnixMillis,
}

impl Backup {
    /// Reads the whole `file`, and verifies it.
    ///
    /// # Errors
    ///
    /// Fails with [`ErrorKind::InvalidArgument`] if the file is not a regular file, is no backup,
    /// is truncated or is damaged, with [`ErrorKind::UnsupportedVersion`] if it has another storage
    /// format, and with [`ErrorKind::NotFound`] or [`ErrorKind::Io`] if it cannot be read.
    pub fn open(file: impl Into<PathBuf>) -> Result<Self, Error> {
        let file = file.into();
        // A restore reads the file again, which a pipe does not allow.
        if file.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            let message = format!("{} is not a regular file", file.display());
            return Err(Error::new(ErrorKind::InvalidArgument, message)
                .with_hint("if the backup comes from a pipe, save it in a private file first"));
        }

        let (mut reader, header) = Reader::open(&file)?;
        while reader.next_item()?.is_some() {}
        Ok(Self {
            bot: header.identity.id(),
            created_at: header.created_at,
            file,
        })
    }

    /// Copies the backup that `source` yields to the new `file`, which only its owner can read, and
    /// verifies it. Blocks.
    ///
    /// # Errors
    ///
    /// Fails with [`ErrorKind::InvalidArgument`] if the file exists, with
    /// [`ErrorKind::StorageFull`] if its disk is full, and otherwise like [`open`](Self::open). No
    /// file remains then.
    pub fn save(mut source: impl Read, file: impl AsRef<Path>) -> Result<Self, Error> {
        let file = file.as_ref();

        // The start of the backup has the secret key, which `create` writes last.
        let mut prefix = Vec::new();
        let read = source
            .by_ref()
            .take(SECRET_PREFIX_LEN)
            .read_to_end(&mut prefix);
        read.map_err(|cause| write_error(file, &cause))?;
        create(file, &Zeroizing::new(prefix), |output| {
            io::copy(&mut source, output).map(drop)
        })?;

        Self::open(file).inspect_err(|_| drop(fs::remove_file(file)))
    }

    /// Returns the bot whose backup this is.
    #[must_use]
    pub const fn bot(&self) -> BotId {
        self.bot
    }

    /// Returns when the backup was made.
    #[must_use]
    pub const fn created_at(&self) -> UnixMillis {
        self.created_at
    }

    /// Restores the bot in the data directory `dir`, which is created if necessary. It may hold the
    /// bot's key and a configuration file, which is then kept. If the backup's configuration names
    /// a proxy, the restored bot does not start without one. Blocks.
    ///
    /// At its next start, the bot catches up from the other members. Its state is
    /// [marked](StorageItem::restore_marks) as restored, so a sole voter decides nothing until then.
    ///
    /// # Errors
    ///
    /// Fails with [`ErrorKind::InUse`] if a bot is running in `dir`, with
    /// [`ErrorKind::WrongCommunity`] if it has another bot's key, with [`ErrorKind::InvalidState`]
    /// if it has stored state, and otherwise like [`open`](Self::open) and
    /// [`DataDir::check_format`]. Nothing is lost by an error or a crash, and the call can be
    /// repeated.
    pub fn restore(&self, dir: impl AsRef<Path>) -> Result<(), Error> {
        self.install(dir.as_ref(), false).map(drop)
    }

    /// Like [`restore`](Self::restore), but `dir` may have stored state of the same bot. That is
    /// kept, and its new path is returned.
    ///
    /// # Errors
    ///
    /// Fails like [`restore`](Self::restore).
    pub fn replace(&self, dir: impl AsRef<Path>) -> Result<Option<PathBuf>, Error> {
        self.install(dir.as_ref(), true)
    }

    /// Restores the bot in `dir`, and returns the path under which any previous state is kept.
    /// Unless `may_replace` is `true`, such state is an error.
    fn install(&self, dir: &Path, may_replace: bool) -> Result<Option<PathBuf>, Error> {
        let io_error = |error| files::error(dir, &error);
        let (mut reader, header) = Reader::open(&self.file)?;
        let lock = DataDir::create_and_lock(dir)?;

        // The directory must not belong to another bot.
        let has_key = exists(&dir.join(KEY))?;
        if has_key {
            let present = read_key(dir.join(KEY))?.id();
            let restored = header.identity.id();
            if present != restored {
                let message = format!(
                    "{} belongs to the bot {present}, but this is a backup of {restored}",
                    dir.display()
                );
                return Err(Error::new(ErrorKind::WrongCommunity, message)
                    .with_hint("restore it in an empty data directory; nothing was changed"));
            }
        }

        // An earlier move or restore may have been committed but not completed. Complete it first,
        // so that its state counts as the directory's stored state.
        install_next_state(dir).map_err(io_error)?;
        if !may_replace && exists(&dir.join(STATE))? {
            let message = format!(
                "{} already has stored state, which may be newer than the backup",
                dir.display()
            );
            return Err(Error::new(ErrorKind::InvalidState, message)
                .with_hint("restore it in an empty data directory; nothing was changed"));
        }

        // Build the state in a staging directory, so that an error or a crash leaves the current
        // state alone. An interrupted restore may have left that directory behind.
        let staging = dir.join(STAGING);
        let _ = fs::remove_dir_all(&staging);
        FileStorage::open(staging.clone(), &header.identity, lock.clone())
            .and_then(|mut storage| reader.copy_items(&mut storage, &header.identity.id()))
            .inspect_err(|_| drop(fs::remove_dir_all(&staging)))?;

        // The key comes before the state, because a directory with state but no key cannot be
        // opened.
        if !has_key {
            write_key(dir.join(KEY), &header.identity)?;
        }
        // The backup has no mark, and its `proxy` line is lost if the directory has another
        // configuration. As at a start, an existing key that cannot take the mark is no obstacle.
        if proxy_mark::is_proxy_named(&header.config)
            && let Err(error) = proxy_mark::add(&dir.join(KEY))
            && !has_key
        {
            return Err(error);
        }
        // The backup has an empty configuration if the bot had none. A file that is already in the
        // directory is kept.
        if !header.config.is_empty() && !exists(&dir.join(CONFIG))? {
            files::write_new(&dir.join(CONFIG), Access::Private, |file| {
                file.write_all(&header.config)
            })
            .map_err(io_error)?;
        }

        // This rename commits the restore. After a crash, the next use of the directory completes
        // it.
        files::rename(&staging, &dir.join(NEXT_STATE)).map_err(io_error)?;
        install_next_state(dir).map_err(io_error)
    }
}

/// Writes the backup of the bot with the data directory `dir` to the new `file`. `for_each`
/// supplies the items, like [`Storage::for_each`]. Blocks.
///
/// `dir` is `None` for a bot without a directory, whose backup has an empty configuration.
pub(crate) fn write(
    file: &Path,
    dir: Option<&Path>,
    identity: &Identity,
    for_each: impl FnOnce(Visit<'_>) -> io::Result<()>,
) -> Result<(), Error> {
    let mut config = Vec::new();
    if let Some(path) = dir.map(|dir| dir.join(CONFIG))
        && exists(&path)?
    {
        config = fs::read(&path).map_err(|error| files::error(&path, &error))?;
    }

    // The header has the secret key, so it is kept in memory and reaches the file last. The
    // checksum still covers it first.
    let mut prefix = Zeroizing::new(Vec::new());
    let mut header = Writer {
        output: &mut *prefix,
        hasher: blake3::Hasher::new(),
    };
    header
        .header(identity)
        .map_err(|cause| write_error(file, &cause))?;
    let hasher = header.hasher;

    create(file, &prefix, |output| {
        let mut writer = Writer {
            output: BufWriter::new(output),
            hasher,
        };
        writer.field(&config)?;

        // Either the backup file or the stored state can fail here. Each error is wrapped where it
        // occurs, so that the message blames the right one.
        let visited = for_each(&mut |key, value| {
            let written = writer.field(key).and_then(|()| writer.field(value));
            written.map_err(|cause| io::Error::other(write_error(file, &cause)))
        });
        visited
            .map_err(|cause| io::Error::other(files::storage_error("the stored state", &cause)))?;

        // An empty key ends the items.
        writer.field(&[])?;
        let checksum = writer.hasher.finalize();
        writer.output.write_all(checksum.as_bytes())?;
        writer.output.flush()
    })
}

/// Creates `file` from `prefix`, which has the secret key, and what `write_rest` appends.
///
/// On some systems a killed process leaves an [unfinished](Access::Private) file behind. The
/// prefix is written last, so that such a file has the key only if it is otherwise complete.
fn create(
    file: &Path,
    prefix: &[u8],
    write_rest: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<(), Error> {
    if file.symlink_metadata().is_ok() {
        let message = format!("{} already exists", file.display());
        return Err(Error::new(ErrorKind::InvalidArgument, message)
            .with_hint("a backup overwrites nothing; choose another name"));
    }

    let written = files::write_new(file, Access::Private, |output| {
        output.seek(SeekFrom::Start(prefix.len() as u64))?;
        write_rest(output)?;
        files::sync(output)?;
        output.rewind()?;
        output.write_all(prefix)
    });
    written.map_err(|cause| write_error(file, &cause))
}

fn write_error(file: &Path, cause: &io::Error) -> Error {
    let error = files::error(file, cause);
    // A cause that wraps an `Error` has its final message already.
    if cause.get_ref().is_some_and(|inner| inner.is::<Error>()) {
        return error;
    }

    let kind = match cause.kind() {
        io::ErrorKind::NotFound => ErrorKind::NotFound,
        io::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
        _ => error.kind,
    };
    Error::new(kind, format!("cannot write {}: {cause}", file.display()))
}

/// Writes the parts of a backup, and computes their checksum.
struct Writer<W> {
    output: W,
    hasher: blake3::Hasher,
}

impl<W: Write> Writer<W> {
    fn header(&mut self, identity: &Identity) -> io::Result<()> {
        self.bytes(MAGIC)?;
        self.bytes(&[StorageItem::FORMAT_VERSION])?;
        self.bytes(&UnixMillis::from(SystemTime::now()).0.to_be_bytes())?;
        self.field(identity.secret_text().as_bytes())
    }

    fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.output.write_all(bytes)
    }

    fn field(&mut self, bytes: &[u8]) -> io::Result<()> {
        let len = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.bytes(&len.to_be_bytes())?;
        self.bytes(bytes)
    }
}

struct Header {
    created_at: UnixMillis,
    identity: Identity,
    /// Empty if the bot had no configuration file.
    config: Vec<u8>,
}

struct Reader<'a> {
    path: &'a Path,
    input: BufReader<File>,
    hasher: blake3::Hasher,
}

impl<'a> Reader<'a> {
    /// Opens a backup and reads its header. The checksum is verified only after the last item.
    fn open(path: &'a Path) -> Result<(Self, Header), Error> {
        let file = File::open(path).map_err(|cause| read_error(path, &cause))?;
        let mut reader = Self {
            path,
            input: BufReader::new(file),
            hasher: blake3::Hasher::new(),
        };

        if reader.up_to(MAGIC.len() as u64)? != MAGIC {
            let message = format!("{} is not a backup of a bot", path.display());
            return Err(Error::new(ErrorKind::InvalidArgument, message)
                .with_hint("give a file that `interbot backup` has written"));
        }
        let [version] = reader.array()?;
        check_format(path.display(), version.into())?;

        let created_at = UnixMillis(u64::from_be_bytes(reader.array()?));
        let secret = Zeroizing::new(reader.field()?);
        let identity = str::from_utf8(&secret).map(Identity::from_secret_text);
        let Ok(Ok(identity)) = identity else {
            return Err(reader.damaged());
        };
        let header = Header {
            created_at,
            identity,
            config: reader.field()?,
        };
        Ok((reader, header))
    }

    /// Returns the next item, or `None` if the file has ended with the right checksum.
    fn next_item(&mut self) -> Result<Option<StorageItem>, Error> {
        let key = self.field()?;
        if !key.is_empty() {
            let value = self.field()?;
            return Ok(Some(StorageItem {
                key: key.into(),
                value: value.into(),
            }));
        }

        // An empty key ends the items. The checksum follows, and then nothing.
        let checksum = self.hasher.finalize();
        if checksum == self.array::<{ blake3::OUT_LEN }>()? && self.up_to(1)?.is_empty() {
            return Ok(None);
        }
        Err(self.damaged())
    }

    /// Writes the remaining items to `storage`, followed by the marks of a restore.
    fn copy_items(&mut self, storage: &mut FileStorage, bot: &BotId) -> Result<(), Error> {
        let failed = |error| files::storage_error("the restored state", &error);
        let mut batch = Vec::new();
        let mut len = 0;
        while let Some(item) = self.next_item()? {
            if len >= BATCH_LEN {
                storage.write(&batch).map_err(failed)?;
                batch = Vec::new();
                len = 0;
            }
            len += item.key.len() + item.value.len();
            batch.push(item);
        }

        // The loop leaves at least the last item in the batch. An empty one thus means that the bot
        // had never run, and such a bot has forgotten nothing.
        if !batch.is_empty() {
            batch.extend(StorageItem::restore_marks(bot));
        }
        storage.write(&batch).map_err(failed)
    }

    fn field(&mut self) -> Result<Vec<u8>, Error> {
        let len = u32::from_be_bytes(self.array()?);
        let bytes = self.up_to(len.into())?;
        if bytes.len() as u64 != u64::from(len) {
            return Err(self.damaged());
        }
        Ok(bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let bytes = self.up_to(N as u64)?;
        bytes.try_into().map_err(|_| self.damaged())
    }

    /// Reads `len` bytes, or fewer at the end of the file. The buffer grows with what is read, so a
    /// damaged length cannot cause a huge allocation.
    fn up_to(&mut self, len: u64) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        let read = self.input.by_ref().take(len).read_to_end(&mut bytes);
        read.map_err(|cause| read_error(self.path, &cause))?;
        self.hasher.update(&bytes);
        Ok(bytes)
    }

    fn damaged(&self) -> Error {
        let message = format!("the backup {} is truncated or damaged", self.path.display());
        Error::new(ErrorKind::InvalidArgument, message)
            .with_hint("copy it again, or use another backup; nothing was changed")
    }
}

fn read_error(path: &Path, cause: &io::Error) -> Error {
    let kind = match cause.kind() {
        io::ErrorKind::NotFound => ErrorKind::NotFound,
        _ => ErrorKind::Io,
    };
    Error::new(kind, format!("cannot read {}: {cause}", path.display()))
}

#[cfg(test)]
mod tests {
    use interbot::internal::storage::encode_item;

    use super::*;

    /// Returns a directory with the bot `old` and its `backup`, and the items in that.
    fn backed_up() -> (tempfile::TempDir, Vec<StorageItem>) {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open_or_create(temp.path().join("old")).unwrap();
        let blob = format!("{}1", StorageItem::BLOB_PREFIX);
        let page = format!("{}1", StorageItem::HISTORY_PREFIX);
        let items = ["membership/genesis", "data/entry/1", &blob, &page].map(|key| StorageItem {
            key: key.to_owned().into(),
            value: encode_item(&dir.identity().id(), key.as_bytes(), b"a value"),
        });
        dir.storage().unwrap().write(&items).unwrap();
        fs::write(dir.path().join(CONFIG), "no-listen = true").unwrap();
        dir.back_up(temp.path().join("backup")).unwrap();
        (temp, items.into())
    }

    #[test]
    fn restore_brings_back_the_key_the_configuration_and_every_kind_of_item() {
        let (temp, items) = backed_up();
        let [old, new, file] = ["old", "new", "backup"].map(|name| temp.path().join(name));
        Backup::open(file).unwrap().restore(&new).unwrap();
        for name in [KEY, CONFIG] {
            let read = |dir: &Path| fs::read(dir.join(name)).unwrap();
            assert_eq!(read(&new), read(&old));
        }
        let mut storage = DataDir::open(new).unwrap().storage().unwrap();
        for StorageItem { key, value } in items {
            assert_eq!(storage.read(&key).unwrap(), Some(value));
        }
    }

    #[test]
    fn backup_with_any_changed_missing_or_added_byte_is_refused() {
        let (temp, _) = backed_up();
        let file = temp.path().join("backup");
        let original = fs::read(&file).unwrap();
        let truncated = (0..original.len()).map(|len| original[..len].to_vec());
        let changed = (0..original.len()).map(|index| {
            let mut bytes = original.clone();
            bytes[index] ^= 0x80;
            bytes
        });
        for bytes in truncated
            .chain(changed)
            .chain([[&original[..], &[0]].concat()])
        {
            fs::write(&file, &bytes).unwrap();
            let kind = Backup::open(&file).unwrap_err().kind;
            let is_version = bytes.get(MAGIC.len()) == Some(&(original[MAGIC.len()] ^ 0x80));
            let expected = match is_version {
                true => ErrorKind::UnsupportedVersion,
                false => ErrorKind::InvalidArgument,
            };
            assert_eq!(kind, expected);
        }
    }

    #[test]
    fn key_is_written_last_and_a_failure_leaves_no_file() {
        let temp = tempfile::tempdir().unwrap();
        let error = create(&temp.path().join("backup"), b"secret", |output| {
            output.write_all(b"rest")?;
            output.rewind()?;
            assert_eq!(io::read_to_string(output)?, "\0\0\0\0\0\0rest");
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(error.unwrap_err().kind, ErrorKind::StorageFull);
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 0);
    }

    #[test]
    fn only_a_complete_backup_is_saved() {
        let (temp, _) = backed_up();
        let (bytes, copy) = (
            fs::read(temp.path().join("backup")).unwrap(),
            temp.path().join("copy"),
        );
        Backup::save(&bytes[..bytes.len() - 1], &copy).unwrap_err();
        Backup::save(&bytes[..], &copy).unwrap();
        assert_eq!(fs::read(copy).unwrap(), bytes);
    }

    #[test]
    fn file_that_is_cut_off_after_its_verification_restores_nothing() {
        let (temp, _) = backed_up();
        let [old, file] = ["old", "backup"].map(|name| temp.path().join(name));
        let (backup, bytes) = (Backup::open(&file).unwrap(), fs::read(&file).unwrap());
        fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
        backup.replace(&old).unwrap_err();
        let entries = fs::read_dir(old).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, [".gitignore", CONFIG, KEY, "lock", STATE]);
    }
}

//! File system operations, the lock of a directory, and their errors for the bot's owner.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use interbot::api::{Error, ErrorKind};
pub(crate) use interbot_os::files::*;

/// The file that a [`DirLock`] locks.
pub(crate) const LOCK: &str = "lock";
/// How often, and at which interval, a lock is tried. A lock that was just released can still
/// appear to be held: a child process that another thread spawns has copies of all open files until
/// it has started.
const LOCK_ATTEMPTS: u32 = 20;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// An exclusive lock on a directory. It is released when the last clone is dropped or the process
/// ends.
#[derive(Clone, Debug)]
pub(crate) struct DirLock {
    _file: Arc<File>,
}

impl DirLock {
    /// Fails if `dir` belongs to another user, or is locked.
    pub(crate) fn acquire(dir: &Path) -> Result<Self, Error> {
        #[cfg(unix)]
        check_owner(dir)?;

        let path = dir.join(LOCK);
        // The file stays after its lock is released, so its existence does not mean that it is in
        // use.
        let file = match create_private(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                OpenOptions::new().write(true).open(&path)
            }
            created => created,
        };
        let file = file.map_err(|cause| error(&path, &cause))?;

        for _ in 0..LOCK_ATTEMPTS {
            match file.try_lock() {
                Ok(()) => {
                    return Ok(Self {
                        _file: Arc::new(file),
                    });
                }
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_INTERVAL),
                Err(TryLockError::Error(cause)) => return Err(error(&path, &cause)),
            }
        }

        let message = format!("{} is in use by a running bot", dir.display());
        Err(Error::new(ErrorKind::InUse, message)
            .with_hint("stop that bot first, or give each bot its own data directory"))
    }
}

/// Fails unless `dir` belongs to this process's user or to root.
///
/// The owner of a directory can replace its files with symbolic links, and would thus read and
/// write with the privileges of this process. Root is exempt, because it has those privileges
/// anyway, and often owns a mount point.
#[cfg(unix)]
fn check_owner(dir: &Path) -> Result<(), Error> {
    let metadata = dir.metadata().map_err(|cause| error(dir, &cause))?;
    let owner = std::os::unix::fs::MetadataExt::uid(&metadata);
    let user = rustix::process::geteuid().as_raw();
    if owner == user || owner == 0 {
        return Ok(());
    }

    let dir = dir.display();
    let message = format!("{dir} belongs to another user, whose id is {owner}");
    Err(Error::new(ErrorKind::Io, message).with_hint(format!(
        "run this as that user, for example with `sudo -u '#{owner}'`, or take the directory over \
         with `chown -R {user} {dir}`"
    )))
}

/// Returns the error for a failed operation on the file or directory `path`.
pub(crate) fn error(path: &Path, cause: &io::Error) -> Error {
    storage_error(&path.display().to_string(), cause)
}

/// Returns the error for a failed operation on `subject`, with advice for the bot's owner. If
/// `cause` wraps an [`Error`], that is the result.
pub(crate) fn storage_error(subject: &str, cause: &io::Error) -> Error {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    let inner = cause.get_ref();
    if let Some(error) = inner.and_then(|inner| inner.downcast_ref::<Error>()) {
        return error.clone();
    }

    let (kind, hint) = match cause.kind() {
        StorageFull | QuotaExceeded | FileTooLarge => (
            ErrorKind::StorageFull,
            "free some disk space and start the bot again; all confirmed writes are intact",
        ),
        io::ErrorKind::InvalidData => (
            ErrorKind::StorageCorrupted,
            "check the disk, or move the data directory to another one",
        ),
        _ => (
            ErrorKind::Io,
            "check that the disk works, and that this user may write to the data directory",
        ),
    };
    Error::new(kind, format!("cannot use {subject}: {cause}")).with_hint(hint)
}

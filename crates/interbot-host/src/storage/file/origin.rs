//! Noticing that the stored state is a copy, which may be older than what the bot has signed.
//!
//! Tools such as `cp`, `tar` and `rsync` keep a file's contents and its time of modification, but
//! not its time of creation. The file `origin` records that time for itself and for the database,
//! so a copy contradicts its own record. A tool that overwrites existing files in place keeps their
//! times of creation. To notice that too, the file is created anew whenever the storage is opened
//! or closed: an earlier record then lands in a later file.
//!
//! The times are only compared for equality, so a wrong clock does no harm. A missing or malformed
//! record proves nothing, and neither does a file system without such times.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::files;

/// The name of the record, next to the databases.
const ORIGIN: &str = "origin";

/// The files whose times of creation are recorded: the record itself, and the database.
pub(super) struct Origin {
    record: PathBuf,
    database: PathBuf,
}

impl Origin {
    pub(super) fn of(database: PathBuf) -> Self {
        let record = database.with_file_name(ORIGIN);
        Self { record, database }
    }

    /// Deletes the record in the directory `dir`.
    #[cfg(feature = "tokio")]
    pub(super) fn forget(dir: &Path) -> io::Result<()> {
        files::remove_if_exists(&dir.join(ORIGIN))
    }

    /// Returns `true` if one of the files is not the one that was recorded.
    pub(super) fn is_copy(&self) -> bool {
        let text = fs::read_to_string(&self.record).unwrap_or_default();
        let recorded = text.lines().map_while(|line| line.parse::<u128>().ok());
        for (file, recorded) in [&self.record, &self.database].into_iter().zip(recorded) {
            if created_at(file).is_ok_and(|at| at.as_nanos() != recorded) {
                return true;
            }
        }
        false
    }

    /// Records the present files as the originals. A failure, for example on a full disk, only
    /// leaves the next copy unnoticed, and must not keep the bot from running.
    pub(super) fn renew(&self) {
        if self.write().is_err() {
            let _ = fs::remove_file(&self.record);
        }
    }

    fn write(&self) -> io::Result<()> {
        // The record is created under its final name, because on Windows a rename can change the
        // time of creation.
        files::remove_if_exists(&self.record)?;
        let mut record = files::create_private(&self.record)?;

        let own = created_at(&self.record)?.as_nanos();
        let database = created_at(&self.database)?.as_nanos();
        record.write_all(format!("{own}\n{database}\n").as_bytes())?;
        files::sync(&record)?;
        files::sync_parent(&self.record)
    }
}

/// Returns when the file `path` was created, since the Unix epoch. With musl, the standard library
/// cannot tell.
#[cfg(target_os = "linux")]
fn created_at(path: &Path) -> io::Result<Duration> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::BTIME)?;
    if !StatxFlags::from_bits_retain(status.stx_mask).contains(StatxFlags::BTIME) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let seconds = u64::try_from(status.stx_btime.tv_sec).map_err(io::Error::other)?;
    Ok(Duration::new(seconds, status.stx_btime.tv_nsec))
}

/// Returns when the file `path` was created, since the Unix epoch.
#[cfg(not(target_os = "linux"))]
fn created_at(path: &Path) -> io::Result<Duration> {
    let created = path.metadata()?.created()?;
    created
        .duration_since(std::time::UNIX_EPOCH)
        .map_err(io::Error::other)
}

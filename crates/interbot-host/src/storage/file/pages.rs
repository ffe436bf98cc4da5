//! The pages of the history, each in a file of its own.
//!
//! They can make up most of a bot's data, and are rarely read. In the database they would slow down
//! every start, which verifies the whole file. The node verifies a page when it reads it, never
//! changes one, and deletes those that a crash has left behind.
//!
//! The *history* is the archive of past versions of the shared data.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::{fs, io};

use interbot::api::{Error, ErrorKind};
use interbot::bytes::Bytes;
use interbot::internal::storage::decode_item;
use interbot::{BotId, StorageItem};

use super::database::BLOB_PLACEHOLDER;
use crate::files;
use crate::storage::Visit;

/// Returns the file name for the storage key `key`, or `None` if it is not that of a page.
pub(super) fn page_name(key: &[u8]) -> Option<&str> {
    let name = key.strip_prefix(StorageItem::HISTORY_PREFIX.as_bytes())?;
    let is_plain = !name.is_empty() && name.iter().all(u8::is_ascii_hexdigit);
    str::from_utf8(name).ok().filter(|_| is_plain)
}

/// The directory of the pages. It is created for the first one.
pub(super) struct PageDir(pub(super) PathBuf);

impl PageDir {
    /// Returns an item with a placeholder for each page.
    pub(super) fn list(&self) -> io::Result<Vec<StorageItem>> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|cause| io::Error::other(files::error(&self.0, &cause)))?,
        };

        let mut items = Vec::new();
        for entry in entries {
            let name = entry?.file_name();
            let key = format!("{}{}", StorageItem::HISTORY_PREFIX, name.display());
            if page_name(key.as_bytes()).is_some() {
                items.push(StorageItem {
                    key: key.into(),
                    value: Bytes::from_static(BLOB_PLACEHOLDER),
                });
            }
        }
        items.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        Ok(items)
    }

    /// Returns a page. One that cannot be read is set aside and reported, and then counts as
    /// missing, so that the node skips it like a damaged one.
    pub(super) fn read(&self, name: &str, reports: &mut Vec<String>) -> io::Result<Option<Bytes>> {
        let path = self.0.join(name);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            // The process lacks resources, but the page may well be intact. If it were reported as
            // missing, the node would delete it.
            Err(error) if is_shortage(&error) => Err(error),
            Err(error) => {
                // A failure to rename needs no report here. The node deletes the missing page next,
                // which then fails too, and is reported.
                let _ = fs::rename(&path, path.with_extension("damaged"));
                reports.push(format!(
                    "{} cannot be read ({error}), and is skipped. It held only overwritten or \
                     voided values. Check its permissions and the disk.",
                    path.display()
                ));
                Ok(None)
            }
        }
    }

    /// Verifies that `owner` has written each page, and passes it to `visit`.
    pub(super) fn for_each(&self, owner: &BotId, visit: Visit<'_>) -> io::Result<()> {
        for StorageItem { key, .. } in self.list()? {
            let path = self.0.join(page_name(&key).unwrap_or_default());
            let damaged = |symptom: &dyn std::fmt::Display| {
                let message = format!("{} is damaged ({symptom})", path.display());
                io::Error::other(Error::new(ErrorKind::StorageCorrupted, message).with_hint(
                    "check its permissions and the disk, or move it away, which loses only some \
                     overwritten or voided values; nothing was changed",
                ))
            };

            let page = match fs::read(&path) {
                Err(error) if is_shortage(&error) => return Err(error),
                page => page.map_err(|error| damaged(&error))?.into(),
            };
            decode_item(owner, &key, &page).map_err(|_| damaged(&"its checksum is wrong"))?;
            visit(&key, &page)?;
        }
        Ok(())
    }

    /// Applies the pages in `batch` around `commit`, which writes the other items. New pages are
    /// durable before it, and old ones are deleted after it, so no item refers to a missing page.
    /// Returns a report for each page that cannot be deleted; the next start tries again.
    pub(super) fn write_around(
        &self,
        batch: &[StorageItem],
        commit: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<Vec<String>> {
        // Only the last write of each page counts. An empty value deletes the page.
        let mut latest = BTreeMap::new();
        for item in batch {
            if let Some(name) = page_name(&item.key) {
                latest.insert(self.0.join(name), &item.value);
            }
        }
        let (deleted, written): (Vec<_>, Vec<_>) =
            latest.into_iter().partition(|(_, value)| value.is_empty());

        for (path, value) in &written {
            files::create_private_dir(&self.0)?;
            // A crash may have left a file of this name, and `create_private` would then fail.
            files::remove_if_exists(path)?;
            let mut file = files::create_private(path)?;
            file.write_all(value)?;
            files::sync(&file)?;
        }
        // All pages are in one directory, so one flush makes all their names durable.
        if let Some((path, _)) = written.first() {
            files::sync_parent(path)?;
        }

        commit()?;

        let mut reports = Vec::new();
        for (path, _) in &deleted {
            if let Err(error) = files::remove_if_exists(path) {
                reports.push(format!(
                    "{} is no longer needed, but cannot be deleted ({error}). Check its \
                     permissions and the disk.",
                    path.display()
                ));
            }
        }
        // One flush makes all deletions durable. It would fail if the directory does not exist.
        if let Some((path, _)) = deleted.first()
            && self.0.is_dir()
        {
            files::sync_parent(path)?;
        }
        Ok(reports)
    }
}

/// Returns `true` if `error` means that the process lacks memory or file descriptors.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    #[cfg(unix)]
    {
        use rustix::io::Errno;
        if let Some(Errno::MFILE | Errno::NFILE) = Errno::from_io_error(error) {
            return true;
        }
    }
    error.kind() == io::ErrorKind::OutOfMemory
}

//! The pages of the history, each in a file of its own.
//!
//! They can make up most of a bot's data, and are rarely read. In the database they would slow down
//! every start, which verifies the whole file. The node verifies a page when it reads it, never
//! changes one, and deletes those that a crash has left behind.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::{fs, io};

use interbot::StorageItem;
use interbot::bytes::Bytes;

use super::database::BLOB_PLACEHOLDER;
use crate::files;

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
            entries => entries?,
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

    /// An unreadable page is an error, because the node deletes a page that is reported as missing.
    pub(super) fn read(&self, name: &str) -> io::Result<Option<Bytes>> {
        let path = self.0.join(name);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => {
                let message = format!(
                    "cannot read {}: {error}; check its permissions and the disk, or move it away, \
                     which loses only some overwritten or voided values",
                    path.display()
                );
                Err(io::Error::new(error.kind(), message))
            }
        }
    }

    /// Applies the pages in `batch` around `commit`, which writes the other items. New pages are
    /// durable before it, and old ones are deleted after it, so no item refers to a missing page.
    pub(super) fn write_around(
        &self,
        batch: &[StorageItem],
        commit: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut latest = BTreeMap::new();
        for item in batch {
            latest.extend(page_name(&item.key).map(|name| (self.0.join(name), &item.value)));
        }
        let (deleted, written): (Vec<_>, Vec<_>) =
            latest.into_iter().partition(|(_, value)| value.is_empty());
        for (path, value) in &written {
            files::create_private_dir(&self.0)?;
            files::remove_if_exists(path)?;
            let mut file = files::create_private(path)?;
            file.write_all(value)?;
            file.sync_all()?;
        }
        if let Some((path, _)) = written.first() {
            files::sync_parent(path)?;
        }
        commit()?;
        for (path, _) in &deleted {
            files::remove_if_exists(path)?;
        }
        match deleted.first() {
            Some((path, _)) if self.0.is_dir() => files::sync_parent(path),
            _ => Ok(()),
        }
    }
}

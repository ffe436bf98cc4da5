//! An append-only log file that persists the posts and the sync progress of all peers' Merkle
//! trees.
//!
//! An entry consists of the length of the peer's name (1 byte), the length of the item (2 bytes,
//! big-endian), the name, and the item.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use interbot_microblog::BlogName;
use interbot_os::files::{self, Access};

use crate::{Failure, create_file};

pub(crate) struct ItemLog {
    file: File,
    path: Box<Path>,
    /// Encoded log entries that have not been written to the file yet.
    buffered: Vec<u8>,
}

impl ItemLog {
    /// Opens or creates the log, locks it, and moves a partial last entry to another file. That is
    /// reported to `warnings`.
    pub(crate) fn open(path: &Path, mut warnings: impl Write) -> Result<Self, Failure> {
        let with_context = |error: std::io::Error| format!("{}: {error}", path.display());
        let file = File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(path)
            .map_err(with_context)?;
        if file.try_lock().is_err() {
            return Err(format!("{} is locked by another process", path.display()).into());
        }

        let written = std::fs::read(path).map_err(with_context)?;
        let valid_len: usize = entries(&written)
            .map(|(name, item)| 3 + name.len() + item.len())
            .sum();

        // A crash leaves a partial entry. But a damaged length looks the same, and the rest of the
        // file then holds intact posts.
        let rest = &written[valid_len..];
        if !rest.is_empty() {
            let cut_path = unused_cut_path(path);
            create_file(&cut_path, rest, Access::Private)?;
            file.set_len(valid_len as u64).map_err(with_context)?;
            writeln!(
                warnings,
                "warning: {} is incomplete or damaged after byte {valid_len}, so posts may be \
                 missing; the remaining {} bytes were moved to {}",
                path.display(),
                rest.len(),
                cut_path.display()
            )?;
        }

        // The log may be new, or a killed process may have written a post without flushing it.
        file.sync_data().map_err(with_context)?;
        files::sync_parent(path).map_err(with_context)?;

        Ok(Self {
            file,
            path: path.into(),
            buffered: Vec::new(),
        })
    }

    /// Returns the byte strings that were persisted for one peer, in the order in which they were
    /// appended to the log.
    pub(crate) fn items_of(&mut self, peer: &BlogName) -> Result<Vec<Bytes>, Failure> {
        self.flush()?;
        let written = std::fs::read(&self.path)?;
        let of_peer = entries(&written).filter(|(name, _)| *name == peer.as_str().as_bytes());
        Ok(of_peer
            .map(|(_, item)| Bytes::copy_from_slice(item))
            .collect())
    }

    pub(crate) fn add(&mut self, peer: &BlogName, item: &[u8]) {
        // The casts are lossless: a name has at most 255 bytes, and an item fits in a datagram.
        let name = peer.as_str().as_bytes();
        let length = (item.len() as u16).to_be_bytes();
        self.buffered
            .extend([&[name.len() as u8][..], &length, name, item].concat());
    }

    /// Writes the buffered log entries to the file without `fsync`, so they survive a crash of the
    /// process but not necessarily a power failure.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        if !self.buffered.is_empty() {
            self.file
                .write_all(&self.buffered)
                .map_err(|error| format!("{}: {error}", self.path.display()))?;
            self.buffered.clear();
        }
        Ok(())
    }

    /// Makes the entries that have been written survive a power failure.
    pub(crate) fn sync(&self) -> Result<(), Failure> {
        let synced = self.file.sync_data();
        Ok(synced.map_err(|error| format!("{}: {error}", self.path.display()))?)
    }
}

/// Returns the first of `KEY.records.cut1`, `KEY.records.cut2` and so on that does not exist.
fn unused_cut_path(log: &Path) -> PathBuf {
    let mut paths = (1_u64..).map(|number| log.with_extension(format!("records.cut{number}")));
    paths.find(|path| !path.exists()).unwrap_or_default()
}

/// Iterates over the entries of the storage log as pairs of peer name and data, and stops at a
/// truncated entry.
fn entries(mut rest: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let ([name, high, low], after) = rest.split_first_chunk()?;
        let (name, after) = after.split_at_checked(usize::from(*name))?;
        let (item, after) =
            after.split_at_checked(usize::from(u16::from_be_bytes([*high, *low])))?;
        rest = after;
        Some((name, item))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_or_damaged_entry_is_moved_to_another_file() -> Result<(), Failure> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("ann.records");
        let [ann, bob] = ["ann", "bob"].map(|name| BlogName::new(name).expect("the name is valid"));
        let mut warnings = Vec::new();
        let mut log = ItemLog::open(&path, &mut warnings)?;
        log.add(&ann, b"one");
        log.add(&bob, b"two");
        log.add(&ann, b"three");
        assert_eq!(log.items_of(&ann)?, ["one", "three"]);
        assert!(
            ItemLog::open(&path, &mut warnings).is_err(),
            "the log must be locked while it is open"
        );
        drop(log);
        let length = std::fs::metadata(&path)?.len();
        File::options()
            .write(true)
            .open(&path)?
            .set_len(length - 1)?;
        let mut log = ItemLog::open(&path, &mut warnings)?;
        log.add(&ann, b"four");
        assert_eq!(
            (log.items_of(&ann)?, log.items_of(&bob)?),
            (vec!["one".into(), "four".into()], vec!["two".into()])
        );
        drop(log);

        // With a damaged length, the first entry seems to extend beyond the end of the file.
        let mut damaged = std::fs::read(&path)?;
        damaged[1] = 0xff;
        std::fs::write(&path, &damaged)?;
        ItemLog::open(&path, &mut warnings)?;

        let cut = |name| std::fs::read(directory.path().join(name));
        assert_eq!(cut("ann.records.cut1")?, b"\x03\x00\x05annthre");
        assert_eq!(cut("ann.records.cut2")?, damaged);
        assert_eq!(String::from_utf8_lossy(&warnings).lines().count(), 2);
        Ok(())
    }
}

//! What is kept of each peer: one file that only grows.
//!
//! An entry is the length of a peer's name (1 byte), the length of a record (2 bytes), the name, and the record.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use bytes::Bytes;
use interbot_microblog::BlogName;

use crate::Failure;

pub(crate) struct Records {
    file: File,
    path: Box<Path>,
    /// Entries that are not written yet.
    waiting: Vec<u8>,
}

impl Records {
    /// Opens the file, or makes it, and cuts off what a crash left unfinished.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let named = |error: std::io::Error| format!("{}: {error}", path.display());
        let file = File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(path)
            .map_err(named)?;
        if file.try_lock().is_err() {
            return Err(format!("{} is in use: this peer runs already", path.display()).into());
        }
        let written = std::fs::read(path).map_err(named)?;
        let whole: usize = entries(&written)
            .map(|(name, record)| 3 + name.len() + record.len())
            .sum();
        file.set_len(whole as u64).map_err(named)?;
        Ok(Self {
            file,
            path: path.into(),
            waiting: Vec::new(),
        })
    }

    /// All records of one peer, in the order in which they were added.
    pub(crate) fn of(&mut self, peer: &BlogName) -> Result<Vec<Bytes>, Failure> {
        self.flush()?;
        let written = std::fs::read(&self.path)?;
        let of_peer = entries(&written).filter(|(name, _)| *name == peer.as_str().as_bytes());
        Ok(of_peer
            .map(|(_, record)| Bytes::copy_from_slice(record))
            .collect())
    }

    pub(crate) fn add(&mut self, peer: &BlogName, record: &[u8]) {
        // A name has at most 255 bytes, and a record came in a datagram.
        let (name, length) = (
            peer.as_str().as_bytes(),
            (record.len() as u16).to_be_bytes(),
        );
        self.waiting
            .extend([&[name.len() as u8][..], &length, name, record].concat());
    }

    /// Hands over to the system what was added; it outlives this process.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        if !self.waiting.is_empty() {
            self.file
                .write_all(&self.waiting)
                .map_err(|error| format!("{}: {error}", self.path.display()))?;
            self.waiting.clear();
        }
        Ok(())
    }
}

/// The entries of a file, up to one that is not whole.
fn entries(mut rest: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let ([name, high, low], after) = rest.split_first_chunk()?;
        let (name, after) = after.split_at_checked(usize::from(*name))?;
        let (record, after) =
            after.split_at_checked(usize::from(u16::from_be_bytes([*high, *low])))?;
        rest = after;
        Some((name, record))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_a_crash_cut_off_is_dropped() -> Result<(), Failure> {
        let path = std::env::temp_dir().join(format!("microblog-records-{}", std::process::id()));
        let _ = std::fs::remove_file(&path);
        let [ann, bob] = ["ann", "bob"].map(|name| BlogName::new(name).expect("a name"));
        let mut records = Records::open(&path)?;
        records.add(&ann, b"one");
        records.add(&bob, b"two");
        records.add(&ann, b"three");
        assert_eq!(records.of(&ann)?, ["one", "three"]);
        assert!(
            Records::open(&path).is_err(),
            "two processes would mix their entries"
        );
        drop(records);
        let length = std::fs::metadata(&path)?.len();
        File::options()
            .write(true)
            .open(&path)?
            .set_len(length - 1)?;
        let mut records = Records::open(&path)?;
        records.add(&ann, b"four");
        assert_eq!(
            (records.of(&ann)?, records.of(&bob)?),
            (vec!["one".into(), "four".into()], vec!["two".into()])
        );
        std::fs::remove_file(&path)?;
        Ok(())
    }
}

//! A copy-on-write view of a database file.
//!
//! redb writes to a file whenever it opens or closes it, and its read-only mode refuses one that a
//! crash has left. Through this view it can recover and read any file without changing it.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::{Mutex, MutexGuard, PoisonError};

use redb::{BackendError, StorageBackend};

#[derive(Debug)]
pub(super) struct Overlay(Mutex<Contents>);

#[derive(Debug)]
struct Contents {
    file: File,
    /// The number of bytes of `file` that no truncation has hidden. Zeros follow, up to `len`.
    visible_len: u64,
    len: u64,
    /// The offsets and bytes of all writes, oldest first. They amount to one or two commits.
    writes: Vec<(u64, Vec<u8>)>,
}

impl Overlay {
    pub(super) fn new(file: File) -> io::Result<Self> {
        let len = file.metadata()?.len();
        Ok(Self(Mutex::new(Contents {
            file,
            visible_len: len,
            len,
            writes: Vec::new(),
        })))
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns how many of the `len` bytes at `offset` are before the offset `end`.
fn len_before(end: u64, offset: u64, len: usize) -> usize {
    usize::try_from(end.saturating_sub(offset)).map_or(len, |available| available.min(len))
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.contents().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut contents = self.contents();
        if len_before(contents.len, offset, out.len()) < out.len() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }

        // Start from the file's own bytes, with zeros beyond its visible end.
        let (stored, added) = out.split_at_mut(len_before(contents.visible_len, offset, out.len()));
        contents.file.seek(SeekFrom::Start(offset))?;
        contents.file.read_exact(stored)?;
        added.fill(0);

        // Replay the writes, oldest first. Each contributes the part that overlaps `out`, which may
        // be empty.
        for (start, bytes) in &contents.writes {
            let source = &bytes[len_before(offset, *start, bytes.len())..];
            let skipped = len_before(*start, offset, out.len());
            let len = source.len().min(out.len() - skipped);
            out[skipped..][..len].copy_from_slice(&source[..len]);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut contents = self.contents();
        contents.len = len;
        contents.visible_len = contents.visible_len.min(len);
        for (start, bytes) in &mut contents.writes {
            bytes.truncate(len_before(len, *start, bytes.len()));
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut contents = self.contents();
        contents.len = contents.len.max(offset + data.len() as u64);
        contents.writes.push((offset, data.into()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_see_writes_and_truncations_and_the_file_does_not() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "abcdefgh").unwrap();
        let overlay = Overlay::new(file.reopen().unwrap()).unwrap();
        overlay.write(1, b"123").unwrap();
        overlay.write(3, b"X").unwrap();
        overlay.write(5, b"YZ").unwrap();
        overlay.set_len(6).unwrap();
        overlay.write(8, b"!").unwrap();
        let expected = b"a12XeY\0\0!";
        for start in 0..expected.len() {
            for end in start..=expected.len() {
                let mut out = vec![0xff; end - start];
                overlay.read(start as u64, &mut out).unwrap();
                assert_eq!(out, expected[start..end]);
            }
        }
        overlay.read(8, &mut [0; 2]).unwrap_err();
        assert_eq!(std::fs::read(&file).unwrap(), b"abcdefgh");
    }
}

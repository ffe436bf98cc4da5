//! The file in which the rendezvous server stores its names.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use interbot_os::files::{self, Access};

use crate::{Failure, failure};

pub(crate) struct NamesFile {
    path: PathBuf,
    /// Kept open, because clients may use up the file descriptors. `None` if it could not be
    /// opened again after a replacement.
    file: Option<File>,
    /// The locked key file. A lock on the names would not survive their replacement.
    _lock: File,
}

impl NamesFile {
    /// Opens or creates the file that belongs to a key file, and locks out other processes.
    pub(crate) fn open(key_path: &Path) -> Result<Self, Failure> {
        let with_context = |path: &Path, error| format!("{}: {error}", path.display());
        let lock = File::open(key_path).map_err(|error| with_context(key_path, error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let message = format!("a running server uses {}", key_path.display());
                return Err(failure(message, "stop that server first"));
            }
            Err(TryLockError::Error(error)) => return Err(with_context(key_path, error).into()),
        }

        let path = Self::path_for(key_path);
        let file = open_to_append(&path).map_err(|error| with_context(&path, error))?;
        Ok(Self {
            file: Some(file),
            path,
            _lock: lock,
        })
    }

    pub(crate) fn path_for(key_path: &Path) -> PathBuf {
        let mut path = key_path.as_os_str().to_owned();
        path.push(".names");
        path.into()
    }

    pub(crate) fn read(&self) -> Result<Vec<u8>, Failure> {
        fs::read(&self.path).map_err(|error| self.cannot("read", &error))
    }

    pub(crate) fn append(&mut self, line: &str) -> Result<(), Failure> {
        let mut file = self.file.as_ref().ok_or("the file of names is not open")?;
        let written = file
            .write_all(line.as_bytes())
            .and_then(|()| file.sync_all());
        written.map_err(|error| self.cannot("append to", &error))
    }

    /// Replaces the content. A crash or an error leaves either the old content or the new.
    pub(crate) fn replace(&mut self, text: &str) -> Result<(), Failure> {
        // Even after an error, the path may name another file, so it is always opened again.
        // Closing it first frees a descriptor for that.
        self.file = None;
        let replaced = files::replace(&self.path, Access::Usual, text.as_bytes());
        let file = open_to_append(&self.path).map_err(|error| self.cannot("open", &error))?;
        self.file = Some(file);
        replaced.map_err(|error| self.cannot("rewrite", &error))
    }

    fn cannot(&self, verb: &str, error: &io::Error) -> Failure {
        format!("cannot {verb} {}: {error}", self.path.display()).into()
    }
}

fn open_to_append(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

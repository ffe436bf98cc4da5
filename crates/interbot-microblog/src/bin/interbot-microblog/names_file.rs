//! The file in which the rendezvous server stores its names.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::{Failure, failure};

pub(crate) struct NamesFile {
    path: PathBuf,
    /// Kept open, because clients may use up the file descriptors.
    file: File,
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
        let file = File::options().append(true).create(true).open(&path);
        Ok(Self {
            file: file.map_err(|error| with_context(&path, error))?,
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
        write_durably(&self.file, line).map_err(|error| self.cannot("append to", &error))
    }

    /// Replaces the content. A crash or an error leaves either the old content or the new.
    pub(crate) fn replace(&mut self, text: &str) -> Result<(), Failure> {
        self.write_and_rename(text)
            .map_err(|error| self.cannot("rewrite", &error))
    }

    fn write_and_rename(&mut self, text: &str) -> io::Result<()> {
        let unfinished = self.path.with_extension("names.unfinished");
        let file = File::create(&unfinished)?;
        write_durably(&file, text)?;

        fs::rename(&unfinished, &self.path)?;
        self.file = file;

        // The renaming is durable only once the directory is.
        if cfg!(unix) {
            File::open(self.path.with_file_name("."))?.sync_all()?;
        }
        Ok(())
    }

    fn cannot(&self, verb: &str, error: &io::Error) -> Failure {
        format!("cannot {verb} {}: {error}", self.path.display()).into()
    }
}

fn write_durably(mut file: &File, text: &str) -> io::Result<()> {
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

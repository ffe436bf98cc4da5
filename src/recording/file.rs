//! The file: a CBOR sequence (RFC 8742), written item by item and read back.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::entry::{RecordedStart, RecordingEntry};
use super::{SCHEMA, Writer};
use crate::identity::BotId;

/// What the first item begins with.
const MAGIC: &str = "interbot tape";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Writes what stands before the entries.
pub(super) fn write_header(out: &mut Writer, start: &RecordedStart) -> io::Result<()> {
    write_item(out, &(MAGIC, SCHEMA, VERSION))?;
    write_item(out, start)?;
    io::Write::flush(out)
}

pub(super) fn write_item(out: &mut Writer, item: &impl Serialize) -> io::Result<()> {
    ciborium::into_writer(item, out).map_err(|error| match error {
        ciborium::ser::Error::Io(error) => error,
        error @ ciborium::ser::Error::Value(_) => io::Error::other(error.to_string()),
    })
}

/// Why a recording cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordingError {
    /// It is something else.
    #[error("this is no recording of a node")]
    NotARecording,
    /// It was written by a version with another format.
    #[error(
        "interbot {version} wrote this recording with schema {schema}, this is {VERSION} with schema {SCHEMA}: replay it with that version"
    )]
    Schema {
        /// Its schema.
        schema: u16,
        /// The version that wrote it.
        version: String,
    },
    /// An entry says nothing that this version knows: it was altered.
    #[error("byte {offset} of the recording is not understood: {reason}")]
    Malformed {
        /// Where the entry begins.
        offset: usize,
        /// What is wrong with it.
        reason: String,
    },
}

/// A recording that was read: some three times as large as its file.
#[derive(Clone, Debug)]
pub struct Recording {
    pub(crate) start: Box<RecordedStart>,
    pub(crate) entries: Vec<RecordingEntry>,
}

impl Recording {
    /// Reads a recording as far as it goes: an entry that a crash or a copy cut off is left out.
    ///
    /// # Errors
    /// [`RecordingError`].
    pub fn read(bytes: &[u8]) -> Result<Self, RecordingError> {
        let mut rest = bytes;
        let Ok(Some((name, schema, version))) = next::<(String, u16, String)>(bytes, &mut rest)
        else {
            return Err(RecordingError::NotARecording);
        };
        if name != MAGIC {
            return Err(RecordingError::NotARecording);
        }
        if schema != SCHEMA {
            return Err(RecordingError::Schema { schema, version });
        }
        let start = next(bytes, &mut rest)?.ok_or(RecordingError::NotARecording)?;
        let entries =
            core::iter::from_fn(|| next(bytes, &mut rest).transpose()).collect::<Result<_, _>>()?;
        Ok(Self { start, entries })
    }

    /// The bot that was recorded.
    #[must_use]
    pub const fn node(&self) -> BotId {
        self.start.node
    }
}

/// The next item; nothing at the end.
fn next<T: DeserializeOwned>(bytes: &[u8], rest: &mut &[u8]) -> Result<Option<T>, RecordingError> {
    let offset = bytes.len() - rest.len();
    match ciborium::from_reader(rest) {
        Ok(item) => Ok(Some(item)),
        Err(ciborium::de::Error::Io(_)) => Ok(None),
        Err(error) => Err(RecordingError::Malformed {
            offset,
            reason: error.to_string(),
        }),
    }
}

//! The recording file format, a CBOR sequence (RFC 8742) that is written one item at a time.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::entry::{RecordedStart, RecordingEntry};
use super::{SCHEMA, Writer};
use crate::identity::BotId;

/// The magic string that identifies a file as a flight recording of a node.
const MAGIC: &str = "interbot recording";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Writes and flushes the recording's file header and the arguments with which the node was
/// started.
pub(super) fn write_header(out: &mut Writer, start: &RecordedStart) -> io::Result<()> {
    write_item(out, &(MAGIC, SCHEMA, VERSION))?;
    write_item(out, start)?;
    io::Write::flush(out)
}

/// Appends one CBOR item to a recording.
pub(super) fn write_item(out: &mut Writer, item: &impl Serialize) -> io::Result<()> {
    ciborium::into_writer(item, out).map_err(|error| match error {
        ciborium::ser::Error::Io(error) => error,
        error @ ciborium::ser::Error::Value(_) => io::Error::other(error.to_string()),
    })
}

/// An error from [`Recording::read`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordingError {
    /// The bytes do not begin with a complete recording header.
    #[error("not an interbot recording")]
    NotARecording,
    /// The recording uses another version of the file format. Replay it with the version of this
    /// crate that wrote it.
    #[error("unsupported recording schema {schema} from interbot {version} (expected {SCHEMA})")]
    Schema {
        /// The file format version in the recording's header.
        schema: u16,
        /// The version of this crate that wrote the recording.
        version: String,
    },
    /// A CBOR item in the recording cannot be decoded, so the file is corrupted.
    #[error("malformed recording item at byte {offset}: {reason}")]
    Malformed {
        /// The byte offset in the recording file at which the undecodable CBOR item begins.
        offset: usize,
        /// The decoder's error message.
        reason: String,
    },
}

/// A parsed flight recording of a node's inputs and outputs, ready to be replayed. In memory it
/// occupies about three times the size of its file.
#[derive(Clone, Debug)]
pub struct Recording {
    pub(crate) start: Box<RecordedStart>,
    pub(crate) entries: Vec<RecordingEntry>,
}

impl Recording {
    /// Parses the contents of a flight recording file. An incomplete last entry, as left by a
    /// crash, is ignored.
    ///
    /// # Errors
    ///
    /// Returns an error if `bytes` are not a recording, use another schema, or contain a malformed
    /// item.
    pub fn read(bytes: &[u8]) -> Result<Self, RecordingError> {
        let mut rest = bytes;
        let Ok(Some((magic, schema, version))) =
            read_item::<(String, u16, String)>(bytes, &mut rest)
        else {
            return Err(RecordingError::NotARecording);
        };
        if magic != MAGIC {
            return Err(RecordingError::NotARecording);
        }
        if schema != SCHEMA {
            return Err(RecordingError::Schema { schema, version });
        }
        let offset = bytes.len() - rest.len();
        let mut start: Box<RecordedStart> =
            read_item(bytes, &mut rest)?.ok_or(RecordingError::NotARecording)?;
        start
            .attach_genesis()
            .map_err(|error| RecordingError::Malformed {
                offset,
                reason: format!("invalid genesis: {error}"),
            })?;
        let mut entries = Vec::new();
        while let Some(entry) = read_item(bytes, &mut rest)? {
            entries.push(entry);
        }
        Ok(Self { start, entries })
    }

    /// Returns the id of the recorded bot.
    #[must_use]
    pub const fn node(&self) -> BotId {
        self.start.node
    }
}

/// Decodes the next CBOR item of a recording from `rest`, which is a suffix of `bytes`. Returns
/// `None` if the input ends before the item does.
fn read_item<T: DeserializeOwned>(
    bytes: &[u8],
    rest: &mut &[u8],
) -> Result<Option<T>, RecordingError> {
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

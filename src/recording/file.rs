//! The recording file format, a CBOR sequence (RFC 8742) that is written one item at a time.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{OpenArguments, Writer};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::macros::redacted_debug;
use crate::node::{Action, Input, Output};
use crate::time::Now;

/// The magic string that identifies a file as a flight recording of a node.
const MAGIC: &str = "interbot recording";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// An item that follows the arguments of `Node::open`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Entry {
    Input(Now, Input),
    /// The [summary](summarise) of an output.
    Output(String),
}

/// Describes an output in one line, with hashes in place of ciphertext and stored values.
pub(super) fn summarise(output: &Output) -> String {
    let digest = |bytes: &[u8]| format!("{} bytes, {:02x?}", bytes.len(), &sha256(&[bytes])[..4]);
    match output {
        Output::Do(Action::Send { link, bytes }) => format!("Send({link:?}, {})", digest(bytes)),
        Output::Do(Action::Persist { id, item }) => {
            format!("Persist({id:?}, {:?}, {})", item.key, digest(&item.value))
        }
        Output::Do(action) => format!("{action:?}"),
        Output::Idle { .. } => format!("{output:?}"),
    }
}

pub(super) fn write_header(out: &mut Writer, arguments: &OpenArguments) -> io::Result<()> {
    write_item(out, &(MAGIC, VERSION))?;
    write_item(out, arguments)?;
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
    /// This other version of the crate wrote the recording, and must be used to replay it.
    #[error("the recording is from interbot {0}, and this is {VERSION}")]
    Version(String),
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
#[derive(Clone)]
pub struct Recording {
    pub(super) arguments: Box<OpenArguments>,
    pub(super) entries: Vec<Entry>,
}

redacted_debug!(Recording: node());

impl Recording {
    /// Parses the contents of a flight recording file. An incomplete last entry, as left by a
    /// crash, is ignored.
    ///
    /// # Errors
    ///
    /// Returns an error if `bytes` are not a recording, are from another version, or contain a
    /// malformed item.
    pub fn read(bytes: &[u8]) -> Result<Self, RecordingError> {
        let mut rest = bytes;
        let Ok(Some((magic, version))) = read_item::<(String, String)>(bytes, &mut rest) else {
            return Err(RecordingError::NotARecording);
        };
        if magic != MAGIC {
            return Err(RecordingError::NotARecording);
        }
        if version != VERSION {
            return Err(RecordingError::Version(version));
        }
        let arguments = read_item(bytes, &mut rest)?.ok_or(RecordingError::NotARecording)?;
        let mut entries = Vec::new();
        while let Some(entry) = read_item(bytes, &mut rest)? {
            entries.push(entry);
        }
        Ok(Self { arguments, entries })
    }

    /// Returns the id of the recorded bot.
    #[must_use]
    pub fn node(&self) -> BotId {
        self.arguments.identity().id()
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

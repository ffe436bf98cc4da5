//! What a member says that lies about data.

use bytes::Bytes;
use interbot::protocol::data::replica::RootSummary;
use interbot::protocol::data::{DataMessage, EntryVersion, Root};
use interbot_host as host;

/// What it says.
pub(super) enum Attack {
    /// Somebody's signed entry, with another word in it.
    ForgedEntry(Bytes),
    /// More and newer data than anybody has; and nonsense to whoever wants to see them.
    FalseStatus,
}

impl Attack {
    /// What it says first.
    pub(super) fn opening(&self) -> DataMessage {
        match self {
            Self::ForgedEntry(entry) => {
                let mut entry = entry.to_vec();
                // The last byte of the value, which stands before the signature.
                let index = entry.len() - 65;
                entry[index] ^= 1;
                // Newer than the true one, or nobody would look.
                entry[39] |= 0x40;
                DataMessage::Entry {
                    signed: entry.into(),
                    value: Bytes::new(),
                }
            }
            Self::FalseStatus => {
                let now = EntryVersion::at(host::wall_clock());
                let summary = RootSummary {
                    cutoff: now,
                    root: Some(Root([7; 32])),
                    entries: u32::MAX.into(),
                    newest: now,
                    is_synchronised: true,
                    has_newer_entries: false,
                };
                DataMessage::Status(summary)
            }
        }
    }

    /// What it says when it is asked for entries.
    pub(super) fn respond(message: &Bytes) -> Option<DataMessage> {
        match DataMessage::decode(message) {
            Ok(DataMessage::SyncRequest(_)) => Some(DataMessage::SyncResponse(Bytes::from_static(
                b"take my word for it",
            ))),
            _ => None,
        }
    }
}

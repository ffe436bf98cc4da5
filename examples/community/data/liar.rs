//! What a member says that lies about data.

use bytes::Bytes;
use interbot::protocol::data::replica::RootSummary;
use interbot::protocol::data::{DataMessage, EntryVersion, Root};
use interbot_host as host;

/// What it says.
pub(super) enum Lie {
    /// Somebody's signed entry, with another word in it.
    Forge(Bytes),
    /// More and newer data than anybody has; and nonsense to whoever wants to see them.
    Boast,
}

impl Lie {
    /// What it says first.
    pub(super) fn opening(&self) -> DataMessage {
        match self {
            Self::Forge(header) => {
                let mut header = header.to_vec();
                // The last byte of the value, which stands before the signature.
                let at = header.len() - 65;
                header[at] ^= 1;
                // Newer than the true one, or nobody would look.
                header[39] |= 0x40;
                DataMessage::Entry {
                    signed: header.into(),
                    value: Bytes::new(),
                }
            }
            Self::Boast => {
                let now = EntryVersion::at(host::wall_clock());
                let head = RootSummary {
                    cutoff: now,
                    root: Some(Root([7; 32])),
                    entries: u32::MAX.into(),
                    newest: now,
                    is_synchronised: true,
                    has_newer_entries: false,
                };
                DataMessage::Status(head)
            }
        }
    }

    /// What it says when it is asked for entries.
    pub(super) fn answer(message: &Bytes) -> Option<DataMessage> {
        match DataMessage::decode(message) {
            Ok(DataMessage::SyncRequest(_)) => Some(DataMessage::SyncResponse(Bytes::from_static(
                b"take my word for it",
            ))),
            _ => None,
        }
    }
}

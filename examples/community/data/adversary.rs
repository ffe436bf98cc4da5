//! The messages of a Byzantine member that attacks data sync.

use bytes::Bytes;
use interbot::protocol::data::replica::RootSummary;
use interbot::protocol::data::{DataMessage, EntryVersion, Root};
use interbot_host as host;

/// An attack that the demo's Byzantine member makes on an honest member's replica of the key-value
/// store.
pub(super) enum Attack {
    /// The attacker sends a tampered copy of this signed key-value entry, which another member
    /// wrote.
    ForgedEntry(Bytes),
    /// The attacker claims to have more and newer key-value entries than its victim, and responds
    /// to sync requests with garbage.
    FalseStatus,
}

impl Attack {
    /// Returns the message with which the attacker starts this attack as soon as its link to the
    /// victim is open.
    pub(super) fn opening(&self) -> DataMessage {
        match self {
            Self::ForgedEntry(entry) => {
                let mut entry = entry.to_vec();
                // Modify the last byte of the value, which precedes the 64-byte signature.
                let index = entry.len() - 65;
                entry[index] ^= 1;
                // Raise the version, or the receiver would discard the entry as outdated without
                // verifying it.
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

    /// Returns the attacker's deliberately malformed response if `message` is a sync request, and
    /// `None` otherwise.
    pub(super) fn respond(message: &Bytes) -> Option<DataMessage> {
        match DataMessage::decode(message) {
            Ok(DataMessage::SyncRequest(_)) => Some(DataMessage::SyncResponse(Bytes::from_static(
                b"this is not a proof",
            ))),
            _ => None,
        }
    }
}

//! The form in which a bot keeps other members' per-author values after a move.

use interbot::api::{BatchEntry, Entry, Error, Json, NamedBot};
use serde::{Deserialize, Serialize};

/// The maximum number of bytes of the original key with which the key of a copy starts.
const KEY_PREFIX_LEN: usize = 64;

/// A copy of another member's per-author value, which a [`Migration`](super::Migration) has brought
/// from the old community.
///
/// Only its author can write a per-author value, so the bot that moves stores the copy as its own
/// value in the per-author namespace [`NAMESPACE`](Self::NAMESPACE), with the original's expiry. A
/// copy has no signature of the original author, so a bot should trust only its own copies.
///
/// The key of a copy is the original namespace, `/`, at most 64 bytes of the original key, `/` and
/// a hash. A prefix scan therefore finds the copies of one namespace or key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InheritedValue<T = Json> {
    /// The original key.
    pub key: String,
    /// The original value.
    pub value: T,
    /// The member of the old community that wrote the value.
    pub author: NamedBot,
    /// `true` if the author was a voter there at the time of the move.
    pub was_voter: bool,
    /// `true` if the bot that holds the copy was a voter there at the time of the move.
    pub holder_was_voter: bool,
}

impl InheritedValue {
    /// The per-author namespace that holds the copies.
    pub const NAMESPACE: &str = "inherited-values";

    /// Returns the copy of `entry`, which is in the per-author `namespace`.
    pub(super) fn copy_of(
        namespace: &str,
        entry: Entry,
        was_voter: bool,
        holder_was_voter: bool,
    ) -> Result<BatchEntry, Error> {
        let hash = blake3::hash(format!("{} {}", entry.author.id, entry.key).as_bytes()).to_hex();
        let characters = entry.key.char_indices();
        let prefix: String = characters
            .take_while(|(at, character)| at + character.len_utf8() <= KEY_PREFIX_LEN)
            .map(|(_, character)| character)
            .collect();
        Ok(BatchEntry {
            key: format!("{namespace}/{prefix}/{}", &hash[..24]),
            expires_at: entry.expires_at,
            written_at: None,
            sequence: None,
            value: Json::encode(&Self {
                key: entry.key,
                value: entry.value,
                author: entry.author,
                was_voter,
                holder_was_voter,
            })?,
        })
    }
}

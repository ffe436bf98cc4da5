//! Bot info: a member's rarely changing metadata, and its encoding (H-5).
//!
//! The member's HEAD contains the hash of its bot info, so the bot info needs no signature of its
//! own.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::crypto::sha256;
use crate::ids::hash_id;
use crate::wire::{Codec, DecodeError, struct_codec};

/// Maximum size of encoded bot info in bytes. Every bot stores the bot info of every member.
pub(crate) const MAX_INFO_LEN: usize = 2_048;
/// Maximum number of addresses, and of commands, in bot info.
pub(crate) const MAX_LIST_LEN: usize = 32;
/// Maximum length in bytes of each string in bot info.
const MAX_TEXT_LEN: usize = 255;
/// The length of the protocol version that may follow the lists of bot info (M-69.4).
const VERSION_LEN: usize = 2;

hash_id! {
    /// Identifies encoded bot info: its SHA-256 hash, truncated to 16 bytes.
    ///
    /// An author could find a collision with about 2^64 hashes, but could use it only to misreport
    /// its own bot info.
    #[derive(Default)]
    BotInfoHash, 16
}

impl BotInfoHash {
    /// The all-zero hash, which a HEAD contains if its author publishes no metadata.
    pub(crate) const NONE: Self = Self([0; 16]);

    /// Computes the hash of the encoded bot info `info`.
    #[must_use]
    pub(crate) fn of(info: &[u8]) -> Self {
        let hash = sha256(&[b"interbot info 1\0", info]);
        Self(core::array::from_fn(|index| hash[index]))
    }
}

/// A command that a member has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct CommandInfo {
    /// The name of the command.
    pub name: String,
    /// One line that describes it.
    pub help: String,
}

/// Metadata that a member publishes to all members: its software, addresses and commands.
///
/// Each string may have at most 255 bytes, each list at most 32 entries, and the whole encoding at
/// most 2,048 bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct BotInfo {
    /// Name and version of the program that the member runs.
    pub software: String,
    /// Addresses on which the member listens for links, in order of preference. The host defines
    /// their format.
    pub endpoints: Vec<String>,
    /// The commands that the member has registered.
    pub commands: Vec<CommandInfo>,
}

struct_codec!(BotInfo {
    software,
    endpoints,
    commands
});
struct_codec!(CommandInfo { name, help });

/// The reason why a [`BotInfo`] cannot be encoded. Shorten its strings or remove list entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum BotInfoError {
    /// A string in a bot's published metadata exceeds 255 bytes. Holds the string's length in
    /// bytes.
    #[error("bot info string of {0} bytes exceeds the limit of 255 bytes")]
    TextTooLong(usize),
    /// A list in a bot's published metadata has more than 32 entries. Holds the list's length.
    #[error("bot info list of {0} entries exceeds the limit of {MAX_LIST_LEN} entries")]
    ListTooLong(usize),
    /// A bot's published metadata exceeds 2,048 bytes when encoded. Holds the encoded size in
    /// bytes.
    #[error("bot info of {0} bytes exceeds the limit of {MAX_INFO_LEN} bytes")]
    TooLarge(usize),
}

impl BotInfo {
    /// Creates the metadata of a bot that runs `software` and listens on `endpoints`.
    ///
    /// The limits are checked when the value is published.
    #[must_use]
    pub fn new(software: impl Into<String>, endpoints: impl IntoIterator<Item = String>) -> Self {
        Self {
            software: software.into(),
            endpoints: endpoints.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Returns the canonical encoding of the bot info.
    ///
    /// # Errors
    ///
    /// Returns [`BotInfoError`] if a string, a list or the whole encoding exceeds its limit.
    pub(crate) fn to_bytes(&self) -> Result<Bytes, BotInfoError> {
        self.check_lengths()?;
        let out = self.encoded();
        if out.len() <= MAX_INFO_LEN {
            Ok(out.into())
        } else {
            Err(BotInfoError::TooLarge(out.len()))
        }
    }

    /// Returns the encoding of the bot info, followed by the `state` of a host and by the protocol
    /// `version` that must precede it (H-5.3). Nothing is appended for an empty state.
    ///
    /// # Errors
    ///
    /// Fails like [`to_bytes`](Self::to_bytes), with the state counted towards the whole encoding.
    pub(crate) fn to_bytes_with_state(
        &self,
        version: u16,
        state: &[u8],
    ) -> Result<Bytes, BotInfoError> {
        let info = self.to_bytes()?;
        if state.is_empty() {
            return Ok(info);
        }

        let state_len = u16::try_from(state.len()).unwrap_or(u16::MAX);
        let out = [
            &info[..],
            &version.to_be_bytes(),
            &state_len.to_be_bytes(),
            state,
        ]
        .concat();
        if out.len() > MAX_INFO_LEN {
            return Err(BotInfoError::TooLarge(out.len()));
        }
        Ok(out.into())
    }

    /// Returns the host's state in encoded bot info, or `None` if it has none (H-5.3).
    pub(crate) fn state_of(bytes: &[u8]) -> Option<&[u8]> {
        let (_, extension) = Self::decode_prefix(bytes).ok()?;
        let (state_len, rest) = extension.get(VERSION_LEN..)?.split_first_chunk()?;
        let state = rest.get(..usize::from(u16::from_be_bytes(*state_len)))?;
        (!state.is_empty()).then_some(state)
    }

    /// Decodes bot info, ignoring trailing bytes so that later versions can add fields (H-5).
    ///
    /// # Errors
    ///
    /// Returns [`DecodeError`] if `bytes` is truncated, has an oversized list or string, or
    /// contains invalid UTF-8.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (info, _) = Self::decode_prefix(bytes)?;
        info.check_lengths().map_err(|_| DecodeError)?;
        Ok(info)
    }

    fn check_lengths(&self) -> Result<(), BotInfoError> {
        let longest_list = self.endpoints.len().max(self.commands.len());
        if longest_list > MAX_LIST_LEN {
            return Err(BotInfoError::ListTooLong(longest_list));
        }

        let mut texts = self
            .commands
            .iter()
            .flat_map(|command| [&command.name, &command.help])
            .chain(&self.endpoints)
            .chain([&self.software]);
        match texts.find(|text| text.len() > MAX_TEXT_LEN) {
            Some(text) => Err(BotInfoError::TextTooLong(text.len())),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_follows_the_version_and_is_absent_if_truncated() {
        let info = BotInfo::new("a", []);
        let bytes = info.to_bytes_with_state(1, b"xy").expect("it is short");
        assert_eq!(bytes[..], *b"\0\x01a\0\0\0\0\0\x01\0\x02xy");
        assert_eq!(info.to_bytes_with_state(1, b""), info.to_bytes());

        let extended = [&bytes[..], b"later"].concat();
        assert_eq!(BotInfo::state_of(&extended), Some(&b"xy"[..]));
        assert_eq!(BotInfo::from_bytes(&extended), Ok(info));
        for len in 0..bytes.len() {
            assert_eq!(BotInfo::state_of(&bytes[..len]), None);
        }
    }
}

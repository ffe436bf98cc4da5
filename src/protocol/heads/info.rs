//! Cards: what a member says of itself and seldom changes. Its HEAD has the card's hash, so a card
//! needs no signature.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::crypto::sha256;
use crate::ids::hash_id;
use crate::wire::{DecodeError, FixedReader};

/// Most bytes of a card: it is kept of every member.
pub const MAX_INFO_LEN: usize = 2_048;
/// Most entries of each of its lists.
pub const MAX_LIST_LEN: usize = 32;

hash_id! {
    /// A card's name: the first half of a hash. Only its owner could make two of one name, with
    /// 2^64 hashes, and would fool nobody but about itself.
    #[derive(Default)]
    BotInfoHash, 16
}

impl BotInfoHash {
    /// That of no card.
    pub const NONE: Self = Self([0; 16]);

    /// The name of a card with these bytes.
    #[must_use]
    pub fn of(info: &[u8]) -> Self {
        let hash = sha256(&[b"interbot info 1\0", info]);
        Self(core::array::from_fn(|index| hash[index]))
    }
}

/// A command that a member offers to others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CommandInfo {
    /// What it is called by.
    pub name: String,
    /// What it does, in a line.
    pub help: String,
}

/// What a member tells everybody about itself. Each text has at most 255 bytes, each list at most
/// [`MAX_LIST_LEN`] entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct BotInfo {
    /// The program and its version.
    pub software: String,
    /// Where it takes links, the best first; what an address looks like is the hosts' affair.
    pub endpoints: Vec<String>,
    /// What it can do besides, in words that the hosts agreed on.
    pub features: Vec<String>,
    /// The commands that it offers.
    pub commands: Vec<CommandInfo>,
}

/// Why a card cannot be published; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BotInfoError {
    /// A text is too long.
    #[error("a text on a card has at most 255 bytes, this has {0}: shorten it")]
    TextTooLong(usize),
    /// A list is too long.
    #[error("a card lists at most {MAX_LIST_LEN} of a kind, these are {0}: leave some out")]
    ListTooLong(usize),
    /// All together is too long.
    #[error("a card has at most {MAX_INFO_LEN} bytes, this has {0}: shorten its texts")]
    TooLarge(usize),
}

impl BotInfo {
    /// The card's one encoding.
    ///
    /// # Errors
    /// [`BotInfoError`] when it is longer than others read.
    pub fn to_bytes(&self) -> Result<Bytes, BotInfoError> {
        let mut out = Vec::new();
        write_text(&mut out, &self.software)?;
        write_list(&mut out, &self.endpoints, |out, endpoint| {
            write_text(out, endpoint)
        })?;
        write_list(&mut out, &self.features, |out, feature| {
            write_text(out, feature)
        })?;
        write_list(&mut out, &self.commands, |out, command| {
            write_text(out, &command.name)?;
            write_text(out, &command.help)
        })?;
        if out.len() <= MAX_INFO_LEN {
            Ok(out.into())
        } else {
            Err(BotInfoError::TooLarge(out.len()))
        }
    }

    /// Reads a card. What is behind the lists that this version knows is left alone: later versions
    /// may say more.
    ///
    /// # Errors
    /// [`DecodeError`] for what is no card.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = FixedReader::new(bytes);
        Ok(Self {
            software: read_text(&mut r)?,
            endpoints: read_list(&mut r, read_text)?,
            features: read_list(&mut r, read_text)?,
            commands: read_list(&mut r, |r| {
                Ok(CommandInfo {
                    name: read_text(r)?,
                    help: read_text(r)?,
                })
            })?,
        })
    }
}

fn write_text(out: &mut Vec<u8>, text: &str) -> Result<(), BotInfoError> {
    out.push(u8::try_from(text.len()).map_err(|_| BotInfoError::TextTooLong(text.len()))?);
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

fn write_list<T>(
    out: &mut Vec<u8>,
    items: &[T],
    mut write: impl FnMut(&mut Vec<u8>, &T) -> Result<(), BotInfoError>,
) -> Result<(), BotInfoError> {
    let count = u8::try_from(items.len())
        .ok()
        .filter(|count| usize::from(*count) <= MAX_LIST_LEN);
    out.push(count.ok_or(BotInfoError::ListTooLong(items.len()))?);
    items.iter().try_for_each(|item| write(out, item))
}

fn read_text(r: &mut FixedReader<'_>) -> Result<String, DecodeError> {
    let len = r.u8()?;
    core::str::from_utf8(r.bytes(len.into())?)
        .map(Into::into)
        .map_err(|_| DecodeError)
}

fn read_list<T>(
    r: &mut FixedReader<'_>,
    read: impl FnMut(&mut FixedReader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = usize::from(r.u8()?);
    if count > MAX_LIST_LEN {
        return Err(DecodeError);
    }
    let mut read = read;
    (0..count).map(|_| read(r)).collect()
}

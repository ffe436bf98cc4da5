//! Cards: what a member says of itself and seldom changes. Its HEAD has the card's hash, so a card needs no signature.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::crypto::sha256;
use crate::ids::hash_name;
use crate::wire::{FixedReader, LayoutError};

/// Most bytes of a card: it is kept of every member.
pub const MAX_CARD: usize = 2_048;
/// Most entries of each of its lists.
pub const MAX_LISTED: usize = 32;

hash_name! {
    /// A card's name: the first half of a hash. Only its owner could make two of one name, with 2^64 hashes, and would fool
    /// nobody but about itself.
    #[derive(Default)]
    CardHash, 16
}

impl CardHash {
    /// That of no card.
    pub const NONE: Self = Self([0; 16]);

    /// The name of a card with these bytes.
    #[must_use]
    pub fn of(card: &[u8]) -> Self {
        let hash = sha256(&[b"interbot card 1\0", card]);
        Self(core::array::from_fn(|at| hash[at]))
    }
}

/// A command that a member offers to others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Offer {
    /// What it is called by.
    pub name: String,
    /// What it does, in a line.
    pub help: String,
}

/// What a member tells everybody about itself. Each text has at most 255 bytes, each list at most [`MAX_LISTED`] entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Card {
    /// The program and its version.
    pub software: String,
    /// Where it takes links, the best first; what an address looks like is the hosts' affair.
    pub endpoints: Vec<String>,
    /// What it can do besides, in words that the hosts agreed on.
    pub features: Vec<String>,
    /// The commands that it offers.
    pub offers: Vec<Offer>,
}

/// Why a card cannot be published; nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CardError {
    /// A text is too long.
    #[error("a text on a card has at most 255 bytes, this has {0}: shorten it")]
    LongText(usize),
    /// A list is too long.
    #[error("a card lists at most {MAX_LISTED} of a kind, these are {0}: leave some out")]
    LongList(usize),
    /// All together is too long.
    #[error("a card has at most {MAX_CARD} bytes, this has {0}: shorten its texts")]
    Long(usize),
}

impl Card {
    /// The card's one encoding.
    ///
    /// # Errors
    /// [`CardError`] when it is longer than others read.
    pub fn to_bytes(&self) -> Result<Bytes, CardError> {
        let mut out = Vec::new();
        text(&mut out, &self.software)?;
        list(&mut out, &self.endpoints, |out, endpoint| {
            text(out, endpoint)
        })?;
        list(&mut out, &self.features, |out, feature| text(out, feature))?;
        list(&mut out, &self.offers, |out, offer| {
            text(out, &offer.name)?;
            text(out, &offer.help)
        })?;
        if out.len() <= MAX_CARD {
            Ok(out.into())
        } else {
            Err(CardError::Long(out.len()))
        }
    }

    /// Reads a card. What is behind the lists that this version knows is left alone: later versions may say more.
    ///
    /// # Errors
    /// [`LayoutError`] for what is no card.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, LayoutError> {
        let mut r = FixedReader::new(bytes);
        Ok(Self {
            software: read_text(&mut r)?,
            endpoints: read_list(&mut r, read_text)?,
            features: read_list(&mut r, read_text)?,
            offers: read_list(&mut r, |r| {
                Ok(Offer {
                    name: read_text(r)?,
                    help: read_text(r)?,
                })
            })?,
        })
    }
}

fn text(out: &mut Vec<u8>, text: &str) -> Result<(), CardError> {
    out.push(u8::try_from(text.len()).map_err(|_| CardError::LongText(text.len()))?);
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

fn list<T>(
    out: &mut Vec<u8>,
    items: &[T],
    mut write: impl FnMut(&mut Vec<u8>, &T) -> Result<(), CardError>,
) -> Result<(), CardError> {
    let count = u8::try_from(items.len())
        .ok()
        .filter(|count| usize::from(*count) <= MAX_LISTED);
    out.push(count.ok_or(CardError::LongList(items.len()))?);
    items.iter().try_for_each(|item| write(out, item))
}

fn read_text(r: &mut FixedReader<'_>) -> Result<String, LayoutError> {
    let len = r.u8()?;
    core::str::from_utf8(r.bytes(len.into())?)
        .map(Into::into)
        .map_err(|_| LayoutError)
}

fn read_list<T>(
    r: &mut FixedReader<'_>,
    read: impl FnMut(&mut FixedReader<'_>) -> Result<T, LayoutError>,
) -> Result<Vec<T>, LayoutError> {
    let count = usize::from(r.u8()?);
    if count > MAX_LISTED {
        return Err(LayoutError);
    }
    let mut read = read;
    (0..count).map(|_| read(r)).collect()
}

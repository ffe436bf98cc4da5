//! Byte layouts that all signed types of the ledger share.

use alloc::vec::Vec;

use bytes::Bytes;

use super::ids::{HeaderId, Height, Place};
use crate::identity::BotId;
use crate::wire::{DecodeError, FixedReader};

/// Most bytes of words that somebody signs.
pub const MAX_TEXT: usize = 2048;

pub(super) fn put_place(out: &mut Vec<u8>, place: &Place) {
    out.extend(place.height.0.to_be_bytes());
    out.extend(place.header.0);
}

pub(super) fn read_place(r: &mut FixedReader<'_>) -> Result<Place, DecodeError> {
    Ok(Place {
        height: Height(r.u64()?),
        header: HeaderId(*r.array()?),
    })
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.extend(u16::try_from(text.len()).unwrap_or(u16::MAX).to_be_bytes());
    out.extend(text);
}

/// Whether bytes are UTF-8, and not too many: what is anything else can be signed, and not read.
pub(super) fn is_text(bytes: &[u8]) -> bool {
    bytes.len() <= MAX_TEXT && core::str::from_utf8(bytes).is_ok()
}

pub(super) fn read_text(r: &mut FixedReader<'_>) -> Result<Bytes, DecodeError> {
    let len = usize::from(r.u16()?);
    let text = r.bytes(len)?;
    if is_text(text) {
        Ok(Bytes::copy_from_slice(text))
    } else {
        Err(DecodeError)
    }
}

pub(super) fn read_key(r: &mut FixedReader<'_>) -> Result<BotId, DecodeError> {
    BotId::from_bytes(*r.array()?).map_err(|_| DecodeError)
}

/// A key that is looked up among the members before it counts, which has none that is no key: what
/// it costs to see that is saved.
pub(super) fn read_known_key(r: &mut FixedReader<'_>) -> Result<BotId, DecodeError> {
    Ok(BotId::from_bytes_unchecked(*r.array()?))
}

/// A list with its length.
pub(super) fn put_list<T>(
    out: &mut Vec<u8>,
    list: impl ExactSizeIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    out.extend(u32::try_from(list.len()).unwrap_or(u32::MAX).to_be_bytes());
    list.for_each(|item| put(out, item));
}

/// A list with its length. Memory grows with what is read, not with the count.
pub(super) fn read_list<T>(
    r: &mut FixedReader<'_>,
    mut read: impl FnMut(&mut FixedReader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = r.u32()?;
    let mut list = Vec::new();
    for _ in 0..count {
        list.push(read(r)?);
    }
    Ok(list)
}

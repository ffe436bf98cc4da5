//! Stored records: what a bot keeps for its next start. Each machine has its own. A record names
//! its owner, and its hash reveals every altered byte.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use crate::crypto::sha256;
use crate::identity::BotId;

/// A host that finds a greater one leaves the records alone.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) const FORMAT_VERSION: u8 = 1;
/// The format and the owner.
const HEADER_LEN: usize = 33;
/// 64 bits: the disk is no attacker, who could write what it likes anyway.
const CHECKSUM_LEN: usize = 8;

/// Why a record's value says nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) enum ItemError {
    /// It was cut off, altered, or written under another key.
    Corrupted,
    /// It is another bot's.
    WrongIdentity(BotId),
}

fn checksum(key: &[u8], contents: &[u8]) -> [u8; 32] {
    sha256(&[b"interbot storage item\0", key, &[0], contents])
}

/// The key of a record that some bytes of a hash name.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn item_key(kind: &str, name: &[u8]) -> Bytes {
    let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
    kind.bytes()
        .chain(
            name.iter()
                .flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]),
        )
        .collect()
}

/// Makes the value to be stored under a key.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn encode_item(local_id: &BotId, key: &[u8], body: &[u8]) -> Bytes {
    let mut value = Vec::with_capacity(HEADER_LEN + body.len() + CHECKSUM_LEN);
    value.push(FORMAT_VERSION);
    value.extend_from_slice(local_id.as_bytes());
    value.extend_from_slice(body);
    let hash = checksum(key, &value);
    value.extend_from_slice(&hash[..CHECKSUM_LEN]);
    value.into()
}

/// Whose record this is, by its own word.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn item_bot_id(value: &[u8]) -> Option<BotId> {
    BotId::from_bytes(*value.get(1..)?.first_chunk()?).ok()
}

/// Finds what was closed in under this key, and by this bot.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn decode_item(local_id: &BotId, key: &[u8], value: &Bytes) -> Result<Bytes, ItemError> {
    let (contents, found) = value
        .split_last_chunk::<CHECKSUM_LEN>()
        .ok_or(ItemError::Corrupted)?;
    if *found != checksum(key, contents)[..CHECKSUM_LEN]
        || contents.first() != Some(&FORMAT_VERSION)
    {
        return Err(ItemError::Corrupted);
    }
    if contents.get(1..HEADER_LEN) == Some(local_id.as_bytes()) {
        return Ok(value.slice(HEADER_LEN..contents.len()));
    }
    Err(item_bot_id(contents).map_or(ItemError::Corrupted, ItemError::WrongIdentity))
}

/// Something to store: the newest value of each key is what counts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct StorageItem {
    /// What it replaces: at most 64 bytes of lower-case letters, digits and `/`.
    pub key: Bytes,
    /// The value; opaque to the host.
    pub value: Bytes,
}

/// Records that no machine has taken yet, by key. Those of later versions stay here.
#[derive(Default)]
pub(crate) struct StoredState(BTreeMap<Bytes, Bytes>);

impl FromIterator<StorageItem> for StoredState {
    fn from_iter<T: IntoIterator<Item = StorageItem>>(items: T) -> Self {
        Self(
            items
                .into_iter()
                .map(|StorageItem { key, value }| (key, value))
                .collect(),
        )
    }
}

impl StoredState {
    /// Those whose keys begin like this.
    pub(crate) fn iter(&self, prefix: &'static [u8]) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.0
            .range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
    }

    /// The same, and they are gone from here.
    pub(crate) fn take(&mut self, prefix: &'static [u8]) -> Vec<(Bytes, Bytes)> {
        let mut ours = self.0.split_off(prefix);
        if let Some(behind) = ours.keys().find(|key| !key.starts_with(prefix)).cloned() {
            self.0.append(&mut ours.split_off(&behind));
        }
        ours.into_iter().collect()
    }

    /// All that are left.
    pub(crate) fn to_vec(&self) -> Vec<StorageItem> {
        self.0
            .iter()
            .map(|(key, value)| StorageItem {
                key: key.clone(),
                value: value.clone(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_removes_only_items_with_prefix() {
        let keys = [&b"data/a"[..], b"data/b", b"datb", b"data", b"ledger/1"];
        let item = |key| StorageItem {
            key: Bytes::from_static(key),
            value: Bytes::new(),
        };
        let mut items: StoredState = keys.into_iter().map(item).collect();
        assert_eq!(items.iter(b"data/").count(), 2);
        let taken = items.take(b"data/");
        assert_eq!(
            taken.iter().map(|(key, _)| &key[..]).collect::<Vec<_>>(),
            keys[..2]
        );
        assert_eq!(
            items.0.keys().map(|key| &key[..]).collect::<Vec<_>>(),
            [&b"data"[..], b"datb", b"ledger/1"]
        );
        assert_eq!(
            (items.take(b"ledger/").len(), items.take(b"x").len()),
            (1, 0)
        );
    }
}

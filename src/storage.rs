//! Stored records: what a bot keeps for its next start. Each machine has its own. A record names its owner, and its hash reveals
//! every altered byte.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use crate::crypto::sha256;
use crate::identity::BotId;

/// A host that finds a greater one leaves the records alone.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) const FORMAT: u8 = 1;
/// The format and the owner.
const HEAD: usize = 33;
/// 64 bits: the disk is no attacker, who could write what it likes anyway.
const HASH: usize = 8;

/// Why a record's value says nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) enum Unreadable {
    /// It was cut off, altered, or written under another key.
    Damaged,
    /// It is another bot's.
    OtherBot(BotId),
}

fn hash(key: &[u8], before: &[u8]) -> [u8; 32] {
    sha256(&[b"interbot record\0", key, &[0], before])
}

/// The key of a record that some bytes of a hash name.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn key(kind: &str, name: &[u8]) -> Bytes {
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
pub(crate) fn close(own: &BotId, key: &[u8], body: &[u8]) -> Bytes {
    let mut value = Vec::with_capacity(HEAD + body.len() + HASH);
    value.push(FORMAT);
    value.extend_from_slice(own.as_bytes());
    value.extend_from_slice(body);
    let hash = hash(key, &value);
    value.extend_from_slice(&hash[..HASH]);
    value.into()
}

/// Whose record this is, by its own word.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn owner(value: &[u8]) -> Option<BotId> {
    BotId::from_bytes(*value.get(1..)?.first_chunk()?).ok()
}

/// Finds what was closed in under this key, and by this bot.
#[cfg_attr(feature = "internals", visibility::make(pub))]
pub(crate) fn open(own: &BotId, key: &[u8], value: &Bytes) -> Result<Bytes, Unreadable> {
    let (before, found) = value
        .split_last_chunk::<HASH>()
        .ok_or(Unreadable::Damaged)?;
    if *found != hash(key, before)[..HASH] || before.first() != Some(&FORMAT) {
        return Err(Unreadable::Damaged);
    }
    if before.get(1..HEAD) == Some(own.as_bytes()) {
        return Ok(value.slice(HEAD..before.len()));
    }
    Err(owner(before).map_or(Unreadable::Damaged, Unreadable::OtherBot))
}

/// Something to store: the newest value of each key is what counts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Record {
    /// What it replaces: at most 64 bytes of lower-case letters, digits and `/`.
    pub key: Bytes,
    /// The value; opaque to the host.
    pub value: Bytes,
}

/// Records that no machine has taken yet, by key. Those of later versions stay here.
#[derive(Default)]
pub(crate) struct Records(BTreeMap<Bytes, Bytes>);

impl FromIterator<Record> for Records {
    fn from_iter<T: IntoIterator<Item = Record>>(records: T) -> Self {
        Self(
            records
                .into_iter()
                .map(|Record { key, value }| (key, value))
                .collect(),
        )
    }
}

impl Records {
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
    pub(crate) fn to_vec(&self) -> Vec<Record> {
        self.0
            .iter()
            .map(|(key, value)| Record {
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
    fn a_machine_takes_its_own_records_and_leaves_the_others() {
        let keys = [&b"data/a"[..], b"data/b", b"datb", b"data", b"ledger/1"];
        let record = |key| Record {
            key: Bytes::from_static(key),
            value: Bytes::new(),
        };
        let mut records: Records = keys.into_iter().map(record).collect();
        assert_eq!(records.iter(b"data/").count(), 2);
        let taken = records.take(b"data/");
        assert_eq!(
            taken.iter().map(|(key, _)| &key[..]).collect::<Vec<_>>(),
            keys[..2]
        );
        assert_eq!(
            records.0.keys().map(|key| &key[..]).collect::<Vec<_>>(),
            [&b"data"[..], b"datb", b"ledger/1"]
        );
        assert_eq!(
            (records.take(b"ledger/").len(), records.take(b"x").len()),
            (1, 0)
        );
    }
}

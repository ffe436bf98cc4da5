//! What a store keeps across restarts: a record for each entry, so that each write is small and none depends on another.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::waiting::{Parked, Ticket, ticket};
use super::{Store, StoreAction};
use crate::crypto::{Crypto, sha256};
use crate::identity::{BotId, CommunityId, Identity};
use crate::protocol::data::header::{EntryHeader, Value};
use crate::protocol::data::ids::{KeyId, ValueHash};
use crate::protocol::data::namespace::{Namespaces, Space};
use crate::protocol::data::tree::{Tree, TreeEntry};
use crate::storage;
use crate::wire::{FixedReader, LayoutError};

const ENTRY: &str = "data/entry/";
const PARKED: &str = "data/parked/";
const OVERRIDE: &str = "data/override/";

/// An override's key, namespace and owner.
pub(super) type OverrideName = (Space, String, Option<BotId>);

/// 24 bytes of a hash in a record's key: short enough for every host, and no two are ever alike.
fn named(kind: &str, hash: &[u8; 32]) -> Bytes {
    storage::key(kind, &hash[..24])
}

impl Store {
    /// Goes on from what [`StoreAction::Persist`] wrote, in any order; records of other machines are ignored. Returns besides the
    /// keys of those that are damaged, or another bot's: remove them. What was in them comes back from the other members, except
    /// for the owner's overrides and what had not left yet.
    #[must_use]
    pub fn restore(
        crypto: alloc::sync::Arc<dyn Crypto>,
        identity: &Identity,
        community: CommunityId,
        namespaces: Namespaces,
        records: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> (Self, Vec<String>) {
        let mut store = Self::new(crypto, identity, community, namespaces);
        let (mut entries, mut damaged) = (Vec::new(), Vec::new());
        for (key, value) in records {
            let kind = [ENTRY, PARKED, OVERRIDE]
                .into_iter()
                .find(|kind| key.starts_with(kind.as_bytes()));
            let Some(kind) = kind.filter(|_| !value.is_empty()) else {
                continue;
            };
            let body = storage::open(&store.own, &key, &value).map_err(|_| LayoutError);
            let read = body.and_then(|body| match kind {
                ENTRY => store.restore_entry(FixedReader::new(&body), &mut entries),
                PARKED => store.restore_parked(FixedReader::new(&body)),
                _ => store.restore_override(FixedReader::new(&body)),
            });
            if read.is_err() {
                damaged.push(String::from_utf8_lossy(&key).into_owned());
            }
        }
        store.tree = Tree::build(super::sketch_seed(&community), entries);
        store.settle_parked();
        // The budgets may be smaller now, and a crash may have left what lies below a floor.
        for (space, author) in store.index.sharers() {
            store.clear_below(space, &author, None);
            store.cut_share(space, &author, None);
        }
        (store, damaged)
    }

    fn restore_entry(
        &mut self,
        r: FixedReader<'_>,
        entries: &mut Vec<TreeEntry>,
    ) -> Result<(), LayoutError> {
        let header = EntryHeader::read(Bytes::copy_from_slice(r.rest()))?;
        // Its namespace may be declared again one day.
        let Some(space) = self.index.namespaces.find(header.namespace()) else {
            return Ok(());
        };
        let entry = self.entry_of(&header);
        let newest = &mut self.newest[usize::from(header.author() != self.own)];
        *newest = (*newest).max(entry.version);
        self.index.put(&entry.key, space, &header);
        entries.push(entry);
        Ok(())
    }

    fn restore_parked(&mut self, mut r: FixedReader<'_>) -> Result<(), LayoutError> {
        let is_void = r.bool()?;
        let header = EntryHeader::read(Bytes::copy_from_slice(r.rest()))?;
        let hash = header.hash(&self.community);
        self.parked
            .put(ticket(&header, hash), Parked { header, is_void });
        Ok(())
    }

    /// Of an entry whose time has come the crash left both records.
    fn settle_parked(&mut self) {
        let tickets: Vec<(Ticket, KeyId)> = self
            .parked
            .iter()
            .map(|(ticket, parked)| (*ticket, self.index.places.of(&parked.header)))
            .collect();
        for (ticket, place) in tickets {
            if self
                .tree
                .get(&place)
                .is_some_and(|entry| entry.header == ticket.2)
            {
                self.unpark(&ticket);
            }
        }
    }

    fn restore_override(&mut self, mut r: FixedReader<'_>) -> Result<(), LayoutError> {
        let text = |r: &mut FixedReader<'_>| {
            let length = r.u8()?.into();
            core::str::from_utf8(r.bytes(length)?)
                .map(String::from)
                .map_err(|_| LayoutError)
        };
        let (namespace, key) = (text(&mut r)?, text(&mut r)?);
        let owner = if r.bool()? {
            Some(BotId::proved(*r.array()?))
        } else {
            None
        };
        let value = match r.u8()? {
            0 => None,
            1 => Some(Value::Inside(Bytes::copy_from_slice(r.rest()))),
            _ => Some(Value::Outside {
                length: r.u32()?,
                hash: ValueHash(*r.array()?),
            }),
        };
        if let Some(space) = self.index.namespaces.find(&namespace) {
            self.overrides.insert((space, key, owner), value);
        }
        Ok(())
    }

    fn persist(&mut self, key: Bytes, body: &[u8]) {
        let value = storage::close(&self.own, &key, body);
        self.outbox.push_back(StoreAction::Persist { key, value });
    }

    fn forget(&mut self, key: Bytes) {
        self.outbox.push_back(StoreAction::Persist {
            key,
            value: Bytes::new(),
        });
    }

    pub(super) fn write_entry(&mut self, place: &KeyId, header: &EntryHeader) {
        self.persist(named(ENTRY, &place.0), header.bytes());
    }

    pub(super) fn forget_entry(&mut self, place: &KeyId) {
        self.forget(named(ENTRY, &place.0));
    }

    pub(super) fn write_parked(&mut self, (_, _, hash): &Ticket, waiting: &Parked) {
        let body = [&[u8::from(waiting.is_void)], &waiting.header.bytes()[..]].concat();
        self.persist(named(PARKED, &hash.0), &body);
    }

    pub(super) fn forget_parked(&mut self, (_, _, hash): &Ticket) {
        self.forget(named(PARKED, &hash.0));
    }

    /// Keeps what the owner put over a key, or forgets it.
    pub(super) fn write_override(
        &mut self,
        (space, key, owner): &OverrideName,
        value: Option<&Option<Value>>,
    ) {
        let mut body = Vec::new();
        for text in [self.index.namespaces.name(*space), key] {
            body.push(u8::try_from(text.len()).expect("names are short"));
            body.extend_from_slice(text.as_bytes());
        }
        body.push(u8::from(owner.is_some()));
        body.extend(owner.iter().flat_map(|owner| owner.as_bytes()));
        let record = named(OVERRIDE, &sha256(&[&body]));
        match value {
            None => return self.forget(record),
            Some(None) => body.push(0),
            Some(Some(Value::Inside(bytes))) => {
                body.push(1);
                body.extend_from_slice(bytes);
            }
            Some(Some(Value::Outside { length, hash })) => {
                body.push(2);
                body.extend(length.to_be_bytes());
                body.extend(hash.0);
            }
        }
        self.persist(record, &body);
    }
}

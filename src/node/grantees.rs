//! The keys that the names in allow lists stand for (M-62).
//!
//! Bots choose their own names, so a name can later pass to another bot. A permission therefore
//! stays with the key that had the name when it was first granted. An application registers its
//! commands again at every start, so these keys are stored.

use alloc::collections::btree_map::{BTreeMap, Entry};
use alloc::string::String;

use bytes::Bytes;

use super::open::StartContext;
use super::outbox::Outbox;
use crate::identity::BotId;
use crate::protocol::membership::fold_case;
use crate::storage;
use crate::wire::Codec;

const STORAGE_KEY: &[u8] = b"node/grantees";

/// Maps each case-folded name to the key that it denoted when it was first granted, or to `None` if
/// it denoted no member.
#[derive(Default)]
pub(super) struct Grantees(BTreeMap<String, Option<BotId>>);

impl Grantees {
    /// A corrupted item is reported, and treated as missing.
    pub(super) fn restore(start: &mut StartContext<'_>) -> Self {
        let Some((key, value)) = start.stored.take(STORAGE_KEY).pop() else {
            return Self::default();
        };
        let stored = storage::decode_item_as(&start.identity.id(), &key, &value);
        if stored.is_err() {
            let key = String::from_utf8_lossy(&key);
            start.corrupted_keys.push(key.into());
        }
        Self(stored.unwrap_or_default())
    }

    pub(super) fn get(&self, name: &str) -> Option<BotId> {
        self.0.get(&fold_case(name)).copied().flatten()
    }

    /// Binds `name` to `key` permanently, unless the name has been granted before.
    ///
    /// A name that denotes no member is stored too, so that a bot which takes that name later does
    /// not gain the permission.
    pub(super) fn bind(
        &mut self,
        name: &str,
        key: Option<BotId>,
        local: &BotId,
        outbox: &mut Outbox,
    ) {
        if let Entry::Vacant(entry) = self.0.entry(fold_case(name)) {
            entry.insert(key);
            let value = storage::encode_item(local, STORAGE_KEY, &self.0.encoded());
            outbox.persist(Bytes::from_static(STORAGE_KEY), value);
        }
    }
}

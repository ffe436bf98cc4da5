//! Reads: resolves the entries for a key to its effective value, and manages local overrides.

use alloc::string::String;
use alloc::vec::Vec;

use super::write::check_value;
use super::{EntryStore, Provenance, ResolvedValue, ValueSource, WriteError};
use crate::identity::BotId;
use crate::protocol::data::entry::{SignedEntry, Value, is_valid_key};
use crate::protocol::data::namespace::{AuthorStatus, LocalPolicy, MergePolicy, NamespaceId};
use crate::time::UnixMillis;

impl EntryStore {
    /// Returns the effective value of `key`, or `None` if it has none or the namespace is not
    /// declared.
    ///
    /// In a per-author namespace, `author` selects whose value to read and is required. In other
    /// namespaces, `None` applies the merge policy, and `Some` returns that member's own write,
    /// which has no effect by itself.
    #[must_use]
    pub fn get(
        &self,
        now: UnixMillis,
        namespace: &str,
        author: Option<&BotId>,
        key: &str,
    ) -> Option<ResolvedValue> {
        self.resolve(now, self.index.namespaces.find(namespace)?, author, key)
    }

    /// Iterates over the effective values in a namespace as `(author, key, value)`, sorted by key.
    ///
    /// `author` is `Some` in a per-author namespace. Overrides of keys that have no entries come
    /// last.
    pub fn list(
        &self,
        now: UnixMillis,
        namespace: &str,
    ) -> impl Iterator<Item = (Option<BotId>, &str, ResolvedValue)> {
        let ns = self.index.namespaces.find(namespace);
        let mut all = ns
            .into_iter()
            .flat_map(|ns| self.index.in_namespace(ns))
            .peekable();
        let is_per_author = ns.is_some_and(|ns| {
            self.index.namespaces.config(ns).merge_policy == MergePolicy::PerAuthor
        });
        // Group the entries by key. In a per-author namespace, each entry is its own group.
        let by_key = core::iter::from_fn(move || {
            let first = all.next()?;
            let mut entries = Vec::from([first]);
            while let Some(next) = all.next_if(|next| !is_per_author && next.key() == first.key()) {
                entries.push(next);
            }
            Some((is_per_author.then(|| first.author()), first, entries))
        });
        let by_key = by_key.filter_map(move |(author, first, entries)| {
            let override_key = (ns?, String::from(first.key()), author);
            let resolved = match self.overrides.get(&override_key) {
                Some(value) => from_override(value.as_ref()),
                None => self.apply_merge_policy(now, override_key.0, author.as_ref(), &entries),
            };
            Some((author, first.key(), resolved?))
        });
        // Append the overrides of keys that have no entries.
        let overrides = ns
            .into_iter()
            .flat_map(|ns| self.overrides.range((ns, String::new(), None)..));
        let overrides = overrides.take_while(move |((other, ..), _)| Some(*other) == ns);
        let override_only = overrides.filter(|((ns, key, author), _)| {
            self.entries_for(*ns, author.as_ref(), key).is_empty()
        });
        by_key.chain(override_only.filter_map(|((_, key, author), value)| {
            Some((*author, key.as_str(), from_override(value.as_ref())?))
        }))
    }

    /// Iterates in sorted order over the keys in a namespace that have any entry, including
    /// tombstones and writes that do not determine the key's value.
    pub fn keys(&self, namespace: &str) -> impl Iterator<Item = &str> {
        let ns = self.index.namespaces.find(namespace);
        let mut last = None;
        let keys = ns
            .into_iter()
            .flat_map(|ns| self.index.in_namespace(ns))
            .map(SignedEntry::key);
        keys.filter(move |key| last.replace(*key) != Some(*key))
    }

    /// Returns all writes to `key` and the value that results from them. `author` is interpreted as
    /// in [`get`](Self::get).
    ///
    /// Returns `None` if the key has no entry, no deferred entry and no override.
    #[must_use]
    pub fn provenance(
        &self,
        now: UnixMillis,
        namespace: &str,
        author: Option<&BotId>,
        key: &str,
    ) -> Option<Provenance> {
        let ns = self.index.namespaces.find(namespace)?;
        let mut entries = self.entries_for(ns, author, key);
        entries.sort_unstable_by_key(|stored| core::cmp::Reverse(stored.lww_order()));
        let is_match = |signed: &SignedEntry| {
            signed.namespace() == namespace
                && signed.key() == key
                && author.is_none_or(|author| *author == signed.author())
        };
        let deferred = self.deferred();
        let provenance = Provenance {
            merge_policy: self.index.namespaces.config(ns).merge_policy,
            effective: self.resolve(now, ns, author, key),
            replicated: self.apply_merge_policy(now, ns, author, &entries),
            entries: entries.iter().map(|stored| stored.deep_clone()).collect(),
            deferred: deferred
                .filter(|signed| is_match(signed))
                .cloned()
                .collect(),
        };
        let has_override = self
            .overrides
            .contains_key(&(ns, key.into(), author.copied()));
        (has_override || !provenance.entries.is_empty() || !provenance.deferred.is_empty())
            .then_some(provenance)
    }

    /// Overrides the value of `key` on this bot only, until the override is cleared. A `value` of
    /// `None` hides the key.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError`], and changes nothing, if the namespace is unknown, the key is invalid
    /// or the value is too large.
    pub(crate) fn set_override(
        &mut self,
        namespace: &str,
        author: Option<&BotId>,
        key: &str,
        value: Option<Value>,
    ) -> Result<(), WriteError> {
        let ns = self
            .index
            .namespaces
            .find(namespace)
            .ok_or(WriteError::UnknownNamespace)?;
        if !is_valid_key(key) {
            return Err(WriteError::InvalidKey);
        }
        if let Some(value) = &value {
            check_value(value)?;
        }
        let override_key = (ns, key.into(), author.copied());
        self.persist_override(&override_key, Some(&value));
        self.overrides.insert(override_key, value);
        Ok(())
    }

    /// Removes the local override of `key`, if there is one.
    pub(crate) fn clear_override(&mut self, namespace: &str, author: Option<&BotId>, key: &str) {
        let Some(ns) = self.index.namespaces.find(namespace) else {
            return;
        };
        let override_key = (ns, key.into(), author.copied());
        if self.overrides.remove(&override_key).is_some() {
            self.persist_override(&override_key, None);
        }
    }

    /// Iterates over the future-dated entries that are held back until their timestamp is reached
    /// (E-6).
    pub fn deferred(&self) -> impl Iterator<Item = &SignedEntry> {
        self.deferred.iter().map(|(_, deferred)| &deferred.signed)
    }

    /// Returns the local override of `key` if there is one, and otherwise the result of the merge
    /// policy.
    pub(super) fn resolve(
        &self,
        now: UnixMillis,
        ns: NamespaceId,
        author: Option<&BotId>,
        key: &str,
    ) -> Option<ResolvedValue> {
        if let Some(value) = self.overrides.get(&(ns, key.into(), author.copied())) {
            return from_override(value.as_ref());
        }
        self.apply_merge_policy(now, ns, author, &self.entries_for(ns, author, key))
    }

    /// Returns `author`'s entry for `key`, or the entries of all authors if `author` is `None`.
    fn entries_for(&self, ns: NamespaceId, author: Option<&BotId>, key: &str) -> Vec<&SignedEntry> {
        let Some(author) = author else {
            return self.index.by_key(ns, key).collect();
        };
        let tree_key = self
            .index
            .hasher
            .tree_key(self.index.namespaces.name(ns), author, key);
        self.index.find(&tree_key).into_iter().collect()
    }

    /// Resolves the `entries` for one key by the namespace's merge policy, ignoring local
    /// overrides.
    fn apply_merge_policy(
        &self,
        now: UnixMillis,
        ns: NamespaceId,
        author: Option<&BotId>,
        entries: &[&SignedEntry],
    ) -> Option<ResolvedValue> {
        let config = self.index.namespaces.config(ns);
        let applies = config.local_policy == LocalPolicy::Apply;
        let (winner, applies) = match (config.merge_policy, author) {
            (merge_policy, Some(_)) => (
                entries.first(),
                applies && merge_policy == MergePolicy::PerAuthor,
            ),
            (MergePolicy::PerAuthor, None) => return None,
            (MergePolicy::LastWriterWins, None) => (
                entries.iter().max_by_key(|stored| stored.lww_order()),
                applies,
            ),
            (MergePolicy::Threshold(threshold), None) => {
                let (value, members) = self.tally(now, entries)?;
                return (members >= threshold).then_some(ResolvedValue {
                    value,
                    source: ValueSource::Members(members),
                    applies,
                });
            }
        };
        let winner = winner.filter(|stored| !stored.is_deleted_at(now))?;
        Some(ResolvedValue {
            value: winner.value()?,
            source: ValueSource::Member(winner.author(), winner.since()),
            applies,
        })
    }

    /// Returns the value that the largest number of current members wrote under a key, and that
    /// number. Ties go to the smallest hash.
    fn tally(&self, now: UnixMillis, entries: &[&SignedEntry]) -> Option<(Value, u32)> {
        let is_counted = |stored: &&&SignedEntry| {
            self.members.status(&stored.author()) == AuthorStatus::Member
                && !stored.is_deleted_at(now)
        };
        let mut values: Vec<Value> = entries
            .iter()
            .filter(is_counted)
            .filter_map(|stored| stored.value())
            .collect();
        values.sort_unstable();
        let groups = values.chunk_by(|a, b| a == b);
        let groups =
            groups.map(|group| (group.len(), core::cmp::Reverse(group[0].hash()), &group[0]));
        let (members, _, value) = groups.max_by_key(|(members, hash, _)| (*members, *hash))?;
        Some((value.clone(), u32::try_from(members).unwrap_or(u32::MAX)))
    }
}

fn from_override(value: Option<&Value>) -> Option<ResolvedValue> {
    Some(ResolvedValue {
        value: value?.clone(),
        source: ValueSource::LocalOverride,
        applies: true,
    })
}

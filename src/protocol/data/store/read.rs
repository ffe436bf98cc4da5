//! Reads the store: which value is in effect under a key, and why.

use alloc::string::String;
use alloc::vec::Vec;

use super::write::check_value;
use super::{By, Reading, Store, Why, WriteError};
use crate::identity::BotId;
use crate::protocol::data::header::{EntryHeader, Value, is_key};
use crate::protocol::data::namespace::{MemberStanding, Mode, Rule, Space};
use crate::time::UnixMillis;

impl Store {
    /// What is in effect under a key. Where each member has keys of its own, `owner` says whose; elsewhere it asks what this member
    /// says, which alone has no effect.
    #[must_use]
    pub fn get(
        &self,
        now: UnixMillis,
        namespace: &str,
        owner: Option<&BotId>,
        key: &str,
    ) -> Option<Reading> {
        self.in_effect(now, self.index.namespaces.find(namespace)?, owner, key)
    }

    /// Everything that is in effect in a namespace, by key: the owner where each member has keys of its own, the key, and what is
    /// there. What only this bot's owner has set comes last.
    pub fn list(
        &self,
        now: UnixMillis,
        namespace: &str,
    ) -> impl Iterator<Item = (Option<BotId>, &str, Reading)> {
        let space = self.index.namespaces.find(namespace);
        let mut all = space
            .into_iter()
            .flat_map(|space| self.index.in_space(space))
            .peekable();
        let is_own =
            space.is_some_and(|space| self.index.namespaces.declared(space).rule == Rule::Own);
        let by_key = core::iter::from_fn(move || {
            let first = all.next()?;
            let mut said = Vec::from([first]);
            while let Some(next) = all.next_if(|next| !is_own && next.key() == first.key()) {
                said.push(next);
            }
            Some((is_own.then(|| first.author()), first, said))
        });
        let by_key = by_key.filter_map(move |(owner, first, said)| {
            let place = (space?, String::from(first.key()), owner);
            let reading = match self.overrides.get(&place) {
                Some(value) => by_owner(value.as_ref()),
                None => self.judge_said(now, place.0, owner.as_ref(), &said),
            };
            Some((owner, first.key(), reading?))
        });
        let set = space
            .into_iter()
            .flat_map(|space| self.overrides.range((space, String::new(), None)..));
        let set = set.take_while(move |((other, ..), _)| Some(*other) == space);
        let alone = set
            .filter(|((space, key, owner), _)| self.said(*space, owner.as_ref(), key).is_empty());
        by_key.chain(alone.filter_map(|((_, key, owner), value)| {
            Some((*owner, key.as_str(), by_owner(value.as_ref())?))
        }))
    }

    /// Every key of a namespace about which somebody has said something, whether or not it has an effect.
    pub fn keys(&self, namespace: &str) -> impl Iterator<Item = &str> {
        let space = self.index.namespaces.find(namespace);
        let mut last = None;
        let keys = space
            .into_iter()
            .flat_map(|space| self.index.in_space(space))
            .map(EntryHeader::key);
        keys.filter(move |key| last.replace(*key) != Some(*key))
    }

    /// Who said what about a key, and what came of it; nothing when nobody said anything.
    #[must_use]
    pub fn why(
        &self,
        now: UnixMillis,
        namespace: &str,
        owner: Option<&BotId>,
        key: &str,
    ) -> Option<Why> {
        let space = self.index.namespaces.find(namespace)?;
        let mut said = self.said(space, owner, key);
        said.sort_unstable_by_key(|kept| core::cmp::Reverse(kept.rank()));
        let is_here = |header: &EntryHeader| {
            header.namespace() == namespace
                && header.key() == key
                && owner.is_none_or(|owner| *owner == header.author())
        };
        let waiting = self.parked();
        let why = Why {
            rule: self.index.namespaces.declared(space).rule,
            holds: self.in_effect(now, space, owner, key),
            community: self.judge_said(now, space, owner, &said),
            said: said.iter().map(|kept| kept.copied()).collect(),
            waiting: waiting.filter(|header| is_here(header)).cloned().collect(),
        };
        let is_set = self
            .overrides
            .contains_key(&(space, key.into(), owner.copied()));
        (is_set || !why.said.is_empty() || !why.waiting.is_empty()).then_some(why)
    }

    /// Puts a value of the owner's over whatever the community has under a key, or nothing; here alone, and until it is cleared.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
    pub fn set_override(
        &mut self,
        namespace: &str,
        owner: Option<&BotId>,
        key: &str,
        value: Option<Value>,
    ) -> Result<(), WriteError> {
        let space = self
            .index
            .namespaces
            .find(namespace)
            .ok_or(WriteError::Namespace)?;
        if !is_key(key) {
            return Err(WriteError::Key);
        }
        value.as_ref().map_or(Ok(()), check_value)?;
        let place = (space, key.into(), owner.copied());
        self.write_override(&place, Some(&value));
        self.overrides.insert(place, value);
        Ok(())
    }

    /// Takes the owner's value away again.
    pub fn clear_override(&mut self, namespace: &str, owner: Option<&BotId>, key: &str) {
        let Some(space) = self.index.namespaces.find(namespace) else {
            return;
        };
        let place = (space, key.into(), owner.copied());
        if self.overrides.remove(&place).is_some() {
            self.write_override(&place, None);
        }
    }

    /// Whether this bot is to have the value of an entry, which stands outside of it: not what it ignores, and nothing of a member that
    /// declares more than twice the bytes that it may.
    #[must_use]
    pub fn wants_value(&self, header: &EntryHeader) -> bool {
        let Some(space) = self.index.namespaces.find(header.namespace()) else {
            return false;
        };
        let declared = self.index.namespaces.declared(space);
        let is_within = self.index.share(space, &header.author()).bytes
            <= declared.budget.bytes.saturating_mul(2);
        matches!(header.value(), Some(Value::Outside { .. }))
            && declared.mode != Mode::Ignore
            && is_within
    }

    /// Entries of a time that has not come.
    pub fn parked(&self) -> impl Iterator<Item = &EntryHeader> {
        self.parked.iter().map(|(_, parked)| &parked.header)
    }

    pub(super) fn in_effect(
        &self,
        now: UnixMillis,
        space: Space,
        owner: Option<&BotId>,
        key: &str,
    ) -> Option<Reading> {
        if let Some(value) = self.overrides.get(&(space, key.into(), owner.copied())) {
            return by_owner(value.as_ref());
        }
        self.judge_said(now, space, owner, &self.said(space, owner, key))
    }

    /// What one member says about a key, or all of them.
    fn said(&self, space: Space, owner: Option<&BotId>, key: &str) -> Vec<&EntryHeader> {
        let Some(owner) = owner else {
            return self.index.about(space, key).collect();
        };
        let place = self
            .index
            .places
            .key_id(self.index.namespaces.name(space), owner, key);
        self.index.find(&place).into_iter().collect()
    }

    fn judge_said(
        &self,
        now: UnixMillis,
        space: Space,
        owner: Option<&BotId>,
        said: &[&EntryHeader],
    ) -> Option<Reading> {
        let declared = self.index.namespaces.declared(space);
        let applies = declared.mode == Mode::Apply;
        let (one, applies) = match (declared.rule, owner) {
            (rule, Some(_)) => (said.first(), applies && rule == Rule::Own),
            (Rule::Own, None) => return None,
            (Rule::Shared, None) => (said.iter().max_by_key(|kept| kept.rank()), applies),
            (Rule::Threshold(least), None) => {
                let (value, members) = self.tally(now, said)?;
                return (members >= least).then_some(Reading {
                    value,
                    by: By::Members(members),
                    applies,
                });
            }
        };
        let one = one.filter(|kept| !kept.is_over(now))?;
        Some(Reading {
            value: one.value()?,
            by: By::Member(one.author(), one.since()),
            applies,
        })
    }

    /// What most members of now say, and how many; of several the value with the smallest hash.
    fn tally(&self, now: UnixMillis, said: &[&EntryHeader]) -> Option<(Value, u32)> {
        let is_counted = |kept: &&&EntryHeader| {
            self.members.standing(&kept.author()) == MemberStanding::Member && !kept.is_over(now)
        };
        let mut values: Vec<Value> = said
            .iter()
            .filter(is_counted)
            .filter_map(|kept| kept.value())
            .collect();
        values.sort_unstable();
        let groups = values.chunk_by(|a, b| a == b);
        let groups =
            groups.map(|group| (group.len(), core::cmp::Reverse(group[0].hash()), &group[0]));
        let (members, _, value) = groups.max_by_key(|(members, hash, _)| (*members, *hash))?;
        Some((value.clone(), u32::try_from(members).unwrap_or(u32::MAX)))
    }
}

fn by_owner(value: Option<&Value>) -> Option<Reading> {
    Some(Reading {
        value: value?.clone(),
        by: By::Owner,
        applies: true,
    })
}

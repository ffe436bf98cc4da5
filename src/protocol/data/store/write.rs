//! Writes this bot's own entries to the store.
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::waiting::{Parked, Ticket, ticket};
use super::{Store, StoreAction, WriteError};
use crate::identity::BotId;
use crate::protocol::data::clock::{is_ahead, next_version};
use crate::protocol::data::header::{Draft, EntryHeader, MAX_INSIDE, MAX_VALUE, Value, is_key};
use crate::protocol::data::ids::EntryVersion;
use crate::protocol::data::namespace::{FLOOR, MemberStanding, Rule, Space};
use crate::time::UnixMillis;

const HOUR_MS: u64 = 60 * 60 * 1000;

impl Store {
    /// Writes a value under one of this bot's keys. The entry comes out as [`StoreAction::Announce`] behind its record.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
    pub fn write(
        &mut self,
        now: UnixMillis,
        namespace: &str,
        key: &str,
        value: Value,
        expiry: Option<UnixMillis>,
    ) -> Result<EntryHeader, WriteError> {
        let space = self.may_write(now, namespace, key)?;
        check_value(&value)?;
        if expiry.is_some_and(|end| end <= now) {
            return Err(WriteError::Expired);
        }
        let budget = self.index.namespaces.declared(space).budget;
        let share = self.index.share(space, &self.own);
        let old = self.own_header(space, key);
        let is_there = old.as_ref().is_some_and(|old| old.value().is_some());
        let live = share.entries - share.deleted + u32::from(!is_there);
        let bytes =
            share.bytes - old.as_ref().map_or(0, EntryHeader::value_length) + value.length() as u64;
        let (all, most) = (
            share.entries + u32::from(old.is_none()),
            self.index.namespaces.most(space),
        );
        if live > budget.entries {
            return Err(WriteError::Entries(budget.entries));
        }
        if bytes > budget.bytes {
            return Err(WriteError::Bytes(budget.bytes));
        }
        if all > most {
            return Err(WriteError::Deleted(most));
        }
        self.count_write(now, space, budget.writes_per_hour)?;
        Ok(self.say(now, space, key, Some(&value), expiry, None))
    }

    /// Takes away what is under a key.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
    pub fn delete(
        &mut self,
        now: UnixMillis,
        namespace: &str,
        key: &str,
    ) -> Result<EntryHeader, WriteError> {
        let space = self.may_write(now, namespace, key)?;
        let old = self.own_header(space, key);
        let is_there = match &old {
            Some(old) if old.value().is_some() => true,
            _ => self.in_effect(now, space, None, key).is_some(),
        };
        if !is_there {
            return Err(WriteError::Nothing);
        }
        let most = self.index.namespaces.most(space);
        if old.is_none() && self.index.share(space, &self.own).entries >= most {
            return Err(WriteError::Deleted(most));
        }
        // The others take twice as many: who has written too much can still take it back.
        let most = self.index.namespaces.declared(space).budget.writes_per_hour;
        self.count_write(now, space, most.saturating_mul(2))?;
        Ok(self.say(now, space, key, None, None, None))
    }

    /// Signs something and takes it. Nothing is asked any more. What was said before, and only holds on, has the version of then.
    pub(super) fn say(
        &mut self,
        now: UnixMillis,
        space: Space,
        key: &str,
        value: Option<&Value>,
        expiry: Option<UnixMillis>,
        since: Option<EntryVersion>,
    ) -> EntryHeader {
        let old = self.own_header(space, key);
        if let Some(old) = old.as_ref().filter(|old| is_ahead(now, old.version())) {
            self.park_own(old);
        }
        self.void(space, key);
        let last = old.map_or(EntryVersion::default(), |old| old.version());
        let version = next_version(now, [self.newest[0], self.newest[1], self.issued, last]);
        self.issued = version;
        let namespace = self.index.namespaces.name(space);
        let since = since.unwrap_or(version).min(version);
        let draft = Draft {
            author: self.own,
            version,
            since,
            expiry,
            namespace,
            key,
            value,
        };
        let header = draft.sign(&self.community, &*self.signer);
        let entry = self.entry_of(&header);
        self.put(space, &header, entry);
        self.outbox.push_back(StoreAction::Announce(header.clone()));
        header
    }

    /// The time of an entry has come that this bot has written over since: the others take it now, so this bot says again what
    /// holds.
    pub(super) fn say_again(&mut self, now: UnixMillis, late: &EntryHeader) {
        let Some(space) = self.index.namespaces.find(late.namespace()) else {
            return;
        };
        if self.members.standing(&self.own) != MemberStanding::Member {
            return;
        }
        self.newest[0] = self.newest[0].max(late.version());
        let current = self.own_header(space, late.key());
        // What is deleted now hides the late one, and nobody else's.
        let (value, expiry, since) = current.map_or((None, None, EntryVersion(0)), |header| {
            (header.value(), header.expiry(), header.since())
        });
        self.say(now, space, late.key(), value.as_ref(), expiry, Some(since));
    }

    /// Writes everything again that a clock of this bot dated into the future, once the clock is right.
    pub(super) fn follow_clock(&mut self, now: UnixMillis) {
        if !is_ahead(now, self.newest[0]) || self.is_behind(now) {
            return;
        }
        let own = self.index.iter().filter(|kept| kept.author() == self.own);
        let (ahead, right): (Vec<&EntryHeader>, Vec<&EntryHeader>) = own.partition(|header| {
            let space = self.index.namespaces.find(header.namespace());
            is_ahead(now, header.version())
                && space.is_none_or(|space| !self.is_mute(now, space, header.key()))
        });
        self.newest[0] = right
            .iter()
            .map(|kept| kept.version())
            .max()
            .unwrap_or_default();
        let ahead: Vec<EntryHeader> = ahead.into_iter().map(EntryHeader::copied).collect();
        for header in ahead {
            match self.index.namespaces.find(header.namespace()) {
                Some(space) if header.namespace() != FLOOR => {
                    self.say(
                        now,
                        space,
                        header.key(),
                        header.value().as_ref(),
                        header.expiry(),
                        Some(header.since()),
                    );
                }
                // Nobody else has taken it.
                _ => self.remove(&self.index.places.of(&header), None),
            }
        }
    }

    /// Whether this clock is behind, and not only another one ahead: most of the others have written something that is ahead of it.
    fn is_behind(&self, now: UnixMillis) -> bool {
        if !is_ahead(now, self.newest[1]) {
            return false;
        }
        let mut others: BTreeMap<BotId, bool> = BTreeMap::new();
        for (space, author) in self
            .index
            .sharers()
            .into_iter()
            .filter(|(_, author)| *author != self.own)
        {
            *others.entry(author).or_default() |=
                is_ahead(now, self.index.newest_of(space, &author));
        }
        2 * others.values().filter(|is_ahead| **is_ahead).count() > others.len()
    }

    /// What others have received from a clock that was ahead waits there, and must not come back.
    fn park_own(&mut self, header: &EntryHeader) {
        let parked = Parked {
            header: header.clone(),
            is_void: true,
        };
        self.park(ticket(header, header.hash(&self.community)), parked);
    }

    /// Lets an entry wait for its time, with a record.
    pub(super) fn park(&mut self, ticket: Ticket, parked: Parked) {
        self.write_parked(&ticket, &parked);
        if let Some(beyond) = self.parked.put(ticket, parked) {
            self.forget_parked(&beyond);
        }
    }

    pub(super) fn unpark(&mut self, ticket: &Ticket) -> Option<Parked> {
        let parked = self.parked.take(ticket)?;
        self.forget_parked(ticket);
        Some(parked)
    }

    /// What waits of this bot's own under a key is over.
    fn void(&mut self, space: Space, key: &str) {
        let namespace = self.index.namespaces.name(space);
        let of_key = self.parked.of_mut(&self.own);
        let of_key = of_key.filter(|(_, parked)| {
            parked.header.key() == key && parked.header.namespace() == namespace
        });
        let mut changed = Vec::new();
        for (ticket, parked) in of_key.filter(|(_, parked)| !parked.is_void) {
            parked.is_void = true;
            changed.push((*ticket, parked.clone()));
        }
        changed
            .iter()
            .for_each(|(ticket, parked)| self.write_parked(ticket, parked));
    }

    /// Whether this bot said this with a clock that was wrong then or is wrong now, and has written over it since: what waits to be
    /// said again under the same key is newer.
    pub(super) fn is_void(&self, header: &EntryHeader) -> bool {
        self.parked.iter().any(|((author, version, _), parked)| {
            let is_same = parked.header.key() == header.key()
                && parked.header.namespace() == header.namespace();
            parked.is_void && *author == header.author() && *version >= header.version() && is_same
        })
    }

    fn own_header(&self, space: Space, key: &str) -> Option<EntryHeader> {
        self.header(
            &self
                .index
                .places
                .key_id(self.index.namespaces.name(space), &self.own, key),
        )
    }

    fn may_write(&self, now: UnixMillis, namespace: &str, key: &str) -> Result<Space, WriteError> {
        let space = self
            .index
            .namespaces
            .find(namespace)
            .filter(|_| namespace != FLOOR)
            .ok_or(WriteError::Namespace)?;
        if !is_key(key) {
            return Err(WriteError::Key);
        }
        if self.members.standing(&self.own) != MemberStanding::Member {
            return Err(WriteError::NotAMember);
        }
        if self.is_below(space, &self.own, EntryVersion::at(now)) || self.is_mute(now, space, key) {
            return Err(WriteError::Clock);
        }
        Ok(space)
    }

    /// Of a shared key the newest word holds: over one that is ahead of this clock nothing could be said.
    fn is_mute(&self, now: UnixMillis, space: Space, key: &str) -> bool {
        let is_over = |kept: &EntryHeader| kept.author() != self.own && is_ahead(now, kept.since());
        self.index.namespaces.declared(space).rule == Rule::Shared
            && self.index.about(space, key).any(is_over)
    }

    fn count_write(&mut self, now: UnixMillis, space: Space, most: u32) -> Result<(), WriteError> {
        let (since, count) = self.writes.entry(space).or_insert((now, 0));
        if !(since.0..since.0.saturating_add(HOUR_MS)).contains(&now.0) {
            (*since, *count) = (now, 0);
        }
        if *count >= most {
            return Err(WriteError::Often(most));
        }
        *count += 1;
        Ok(())
    }
}

pub(super) fn check_value(value: &Value) -> Result<(), WriteError> {
    let is_good = match value {
        Value::Inside(bytes) => bytes.len() <= MAX_INSIDE,
        Value::Outside { length, .. } => (MAX_INSIDE + 1..=MAX_VALUE).contains(&(*length as usize)),
    };
    if is_good {
        Ok(())
    } else {
        Err(WriteError::Value)
    }
}

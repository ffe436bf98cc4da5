//! Forgetting old entries: their author signs the version up to which they no longer count.
//!
//! That is its *floor*, an entry for each namespace. Everybody drops what lies below, and takes nothing from there again, so one number
//! stands for the deletions of years. What still holds must not lie below: its author signs that again first.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Store;
use crate::identity::BotId;
use crate::protocol::data::header::{EntryHeader, Value};
use crate::protocol::data::ids::{EntryVersion, KeyId};
use crate::protocol::data::namespace::{FLOOR, MemberStanding, Rule, Space};
use crate::time::UnixMillis;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// How far a floor lies behind its own entry: a clock may be a day ahead when the floor is made, and a day behind when the next entry is
/// written, and still nothing new lies below.
const BEHIND_MS: u64 = 2 * DAY_MS;
/// Entries that are over, and not worth signing others again.
const FEW: usize = 32;

/// The floor that an entry sets, if there may be such a one.
pub(super) fn floor(header: &EntryHeader) -> Option<EntryVersion> {
    let floor = read(header.value())?;
    let is_behind = floor.time().0 + BEHIND_MS <= header.version().time().0;
    (is_behind && header.expiry().is_none()).then_some(floor)
}

fn read(value: Option<Value>) -> Option<EntryVersion> {
    let Some(Value::Inside(bytes)) = value else {
        return None;
    };
    Some(EntryVersion(u64::from_be_bytes(bytes[..].try_into().ok()?)))
}

impl Store {
    /// Up to which version its author has ended everything.
    fn floor_of(&self, space: Space, author: &BotId) -> Option<EntryVersion> {
        let place = self
            .index
            .places
            .key_id(FLOOR, author, self.index.namespaces.name(space));
        read(self.index.find(&place)?.value())
    }

    pub(super) fn is_below(&self, space: Space, author: &BotId, version: EntryVersion) -> bool {
        self.floor_of(space, author)
            .is_some_and(|floor| version <= floor)
    }

    /// Drops what lies below an author's floor.
    pub(super) fn clear_below(
        &mut self,
        space: Space,
        author: &BotId,
        cause: Option<EntryVersion>,
    ) {
        let Some(floor) = self.floor_of(space, author) else {
            return;
        };
        let below = self
            .index
            .of(space, author)
            .take_while(|kept| kept.version() <= floor);
        let below: Vec<KeyId> = below.map(|header| self.index.places.of(header)).collect();
        below.iter().for_each(|place| self.remove(place, cause));
    }

    /// Forgets, once a day, what this bot wrote and is over. Call it while more than half of the members have the same as this bot: what
    /// they lack may have been lost here, and would end with the rest.
    pub fn tidy(&mut self, now: UnixMillis) {
        if self.tidied.0.abs_diff(now.0) < DAY_MS
            || self.members.standing(&self.own) != MemberStanding::Member
        {
            return;
        }
        self.tidied = now;
        let spaces: Vec<Space> = self.index.namespaces.spaces().collect();
        spaces
            .into_iter()
            .for_each(|space| self.tidy_space(now, space));
    }

    fn tidy_space(&mut self, now: UnixMillis, space: Space) {
        let own = self.index.of(space, &self.own);
        let (needed, over): (Vec<&EntryHeader>, Vec<&EntryHeader>) =
            own.partition(|kept| self.is_needed(now, space, kept));
        let until = EntryVersion::at(UnixMillis(now.0.saturating_sub(BEHIND_MS)));
        let until = needed
            .first()
            .map_or(until, |first| first.version().min(until));
        if let Some(floor) = over
            .iter()
            .map(|kept| kept.version())
            .take_while(|version| *version < until)
            .last()
        {
            let key = String::from(self.index.namespaces.name(space));
            let value = Value::Inside(Bytes::copy_from_slice(&floor.0.to_be_bytes()));
            if let Some(floors) = self.index.namespaces.find(FLOOR) {
                self.say(now, floors, &key, Some(&value), None, None);
            }
        } else if over.len() > FEW.max(needed.len() / 2) {
            let most = self.index.namespaces.declared(space).budget.writes_per_hour as usize;
            let oldest = needed.iter().take((needed.len() / 4 + 1).min(most));
            for old in oldest.map(|kept| kept.copied()).collect::<Vec<_>>() {
                self.say(
                    now,
                    space,
                    old.key(),
                    old.value().as_ref(),
                    old.expiry(),
                    Some(old.since()),
                );
            }
        }
    }

    /// Whether anything would be read otherwise without an entry.
    fn is_needed(&self, now: UnixMillis, space: Space, kept: &EntryHeader) -> bool {
        if self.index.namespaces.declared(space).rule != Rule::Shared {
            return !kept.is_over(now);
        }
        let about = || self.index.about(space, kept.key());
        about().all(|other| other.rank() <= kept.rank()) && about().any(|other| !other.is_over(now))
    }
}

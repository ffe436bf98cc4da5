//! The table of each member's newest HEAD.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::message::{HeadId, RelayedHead};
use super::state::{Head, RawHead};
use crate::identity::BotId;
use crate::time::Instant;

/// Index of a member in the sorted member list of a [`HeadTable`].
pub(super) type MemberIndex = u32;

/// A member's newest HEAD, with the local state for routing and presence.
pub(super) struct TableEntry {
    pub(super) head: Head,
    /// When the HEAD was received or, for this bot's own HEAD, signed.
    pub(super) received_at: Instant,
    /// The age in seconds that the neighbour reported when the HEAD arrived.
    pub(super) age: u32,
    /// Lowest hop count with which the HEAD was received.
    pub(super) hops: u8,
    /// The neighbour that delivered the HEAD first, or `None` if this bot signed it.
    pub(super) via: Option<BotId>,
    /// Until when the author's HEADs are ignored because it has equivocated (H-9.2).
    pub(super) suspended_until: Instant,
    /// `true` if the author is proven to have equivocated in this HEAD's incarnation.
    pub(super) has_equivocated: bool,
    /// `true` if this bot has lost its link with the author since the HEAD arrived.
    pub(super) is_link_lost: bool,
    /// `true` if this bot may have passed the HEAD on as that of an unreachable author. Only the
    /// next HEAD corrects that, so it is urgent even if the author is reachable again (H-7.1).
    pub(super) was_unreachable: bool,
    id: HeadId,
}

impl TableEntry {
    /// Creates a table entry for a HEAD that has arrived with this hop count and age in seconds.
    pub(super) fn new(
        head: Head,
        received_at: Instant,
        hops: u8,
        age: u32,
        via: Option<BotId>,
    ) -> Self {
        Self {
            head,
            received_at,
            age,
            hops,
            via,
            suspended_until: received_at,
            has_equivocated: false,
            is_link_lost: false,
            was_unreachable: hops == RelayedHead::NO_ROUTE,
            id: HeadId::of(&head),
        }
    }

    pub(super) const fn id(&self) -> HeadId {
        self.id
    }

    /// Returns the age of the HEAD at `now`, in seconds.
    pub(super) fn age_at(&self, now: Instant) -> u32 {
        let since = u32::try_from(now.since(self.received_at).as_secs()).unwrap_or(u32::MAX);
        self.age.saturating_add(since)
    }

    /// Returns the HEAD with the hop count and age to send to a peer at `now` (H-14).
    pub(super) fn to_relayed(&self, now: Instant) -> RelayedHead {
        let hops = if self.via.is_none() {
            // This bot is the author.
            0
        } else if self.is_link_lost || self.hops == RelayedHead::NO_ROUTE {
            // Tell the peer that this bot, or an earlier relay, has lost its link with the author.
            RelayedHead::NO_ROUTE
        } else {
            // A long route must not be mistaken for a lost link.
            (self.hops + 1).min(RelayedHead::NO_ROUTE - 1)
        };
        RelayedHead {
            hops,
            age: self.age_at(now),
            head: RawHead(*self.head.as_bytes()),
        }
    }
}

/// The sorted member list, and the newest HEAD of each member at the same index.
#[derive(Default)]
pub(super) struct HeadTable {
    members: Arc<[BotId]>,
    entries: Vec<Option<Box<TableEntry>>>,
}

impl HeadTable {
    /// Replaces the member list, which must be sorted, and drops the HEADs of removed members.
    ///
    /// Returns a function that maps an old member index to the new one, or to `None` if that member
    /// was removed.
    pub(super) fn set_members(
        &mut self,
        members: Arc<[BotId]>,
    ) -> impl Fn(MemberIndex) -> Option<MemberIndex> + use<> {
        invariant!(members.is_sorted(), "members must be sorted by id");
        let previous = core::mem::replace(&mut self.members, members.clone());

        // Move each remaining member's HEAD to its index in the new list.
        let mut entries: Vec<Option<Box<TableEntry>>> = Vec::new();
        entries.resize_with(members.len(), || None);
        for entry in core::mem::take(&mut self.entries).into_iter().flatten() {
            if let Ok(index) = members.binary_search(&entry.head.author()) {
                entries[index] = Some(entry);
            }
        }
        self.entries = entries;

        move |index| {
            let member = previous.get(index as usize)?;
            members
                .binary_search(member)
                .ok()
                .and_then(|index| MemberIndex::try_from(index).ok())
        }
    }

    pub(super) fn members(&self) -> &[BotId] {
        &self.members
    }

    pub(super) fn index_of(&self, member: &BotId) -> Option<MemberIndex> {
        self.members
            .binary_search(member)
            .ok()
            .and_then(|index| MemberIndex::try_from(index).ok())
    }

    /// Returns the indices of the members whose ids start with `prefix`.
    pub(super) fn indices_with_prefix(&self, prefix: &[u8]) -> Range<MemberIndex> {
        let order = |member: &BotId| member.as_bytes()[..prefix.len()].cmp(prefix);
        let start = self.members.partition_point(|member| order(member).is_lt());
        let end = self.members.partition_point(|member| order(member).is_le());
        start as MemberIndex..end as MemberIndex
    }

    pub(super) fn member(&self, index: MemberIndex) -> Option<BotId> {
        self.members.get(index as usize).copied()
    }

    pub(super) fn get(&self, index: MemberIndex) -> Option<&TableEntry> {
        self.entries.get(index as usize)?.as_deref()
    }

    pub(super) fn get_mut(&mut self, index: MemberIndex) -> Option<&mut TableEntry> {
        self.entries.get_mut(index as usize)?.as_deref_mut()
    }

    pub(super) fn get_mut_by_id(&mut self, member: &BotId) -> Option<&mut TableEntry> {
        self.get_mut(self.index_of(member)?)
    }

    /// Stores a newer HEAD for the member at `index`, carrying over a suspension.
    pub(super) fn set(&mut self, index: MemberIndex, mut entry: TableEntry) {
        let Some(slot) = self.entries.get_mut(index as usize) else {
            return;
        };
        if let Some(old) = slot {
            entry.suspended_until = old.suspended_until;
            **old = entry;
        } else {
            *slot = Some(Box::new(entry));
        }
    }

    /// Iterates over the members that have a HEAD, in order of id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (MemberIndex, &TableEntry)> {
        (0..)
            .zip(&self.entries)
            .filter_map(|(index, entry)| Some((index, entry.as_deref()?)))
    }
}

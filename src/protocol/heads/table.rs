//! The newest HEAD of each member, and what two bots compare of it.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::message::{Cut, HeldHead, MAX_PARTS, Told};
use super::state::{Head, NAME_LEN, RawHead};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::time::Instant;

/// Seconds by which an author's clock may be ahead of a cut for its HEAD to wait for the next one. One that is further ahead
/// is compared at once, as its time says nothing.
const AHEAD: u32 = 60;
/// Members in each part of the table, about.
const PER_PART: usize = 8;

/// A member's place in the table.
pub(super) type MemberIndex = u32;

/// What is known of a member.
pub(super) struct HeardHead {
    pub(super) head: Head,
    /// When it came, and how old it was then, in seconds.
    pub(super) heard_at: Instant,
    pub(super) age: u32,
    pub(super) step: u8,
    /// The neighbour that told it first; none told this bot's own.
    pub(super) via: Option<BotId>,
    /// From when on another is taken: an author has one a second, and a few at once.
    pub(super) next_at: Instant,
    /// Whether there is a proof against this life of its author: what others have of it may differ for ever.
    pub(super) is_caught: bool,
    tag: u64,
    /// Tag and time of the one before.
    before: Option<(u64, u32)>,
}

impl HeardHead {
    pub(super) fn new(head: Head, heard_at: Instant, told: (u8, u32), via: Option<BotId>) -> Self {
        let (step, age) = told;
        Self {
            head,
            heard_at,
            age,
            step,
            via,
            next_at: heard_at,
            is_caught: false,
            tag: tag(&head),
            before: None,
        }
    }

    fn time(&self) -> u32 {
        seconds(&self.head)
    }

    /// What counts of this member in a cut.
    fn tag_in(&self, cut: Cut) -> u64 {
        let is_in = |time: u32| time <= cut.until || time > cut.until.saturating_add(AHEAD);
        if self.is_caught {
            return 0;
        }
        if is_in(self.time()) {
            return self.tag;
        }
        self.before
            .filter(|(_, time)| is_in(*time))
            .map_or(0, |(tag, _)| tag)
    }

    /// How old the HEAD is now, in seconds.
    pub(super) fn age_at(&self, now: Instant) -> u32 {
        let since = u32::try_from(now.since(self.heard_at).as_secs()).unwrap_or(u32::MAX);
        self.age.saturating_add(since)
    }

    pub(super) fn told(&self, now: Instant) -> Told {
        let step = if self.via.is_none() {
            0
        } else {
            self.step.saturating_add(1)
        };
        Told {
            step,
            age: self.age_at(now),
            head: RawHead(*self.head.as_bytes()),
        }
    }

    pub(super) fn held(&self) -> HeldHead {
        let raw = RawHead(*self.head.as_bytes());
        HeldHead {
            name: raw.name(),
            version: raw.version(),
            tag: (self.tag >> 32) as u32,
        }
    }
}

fn seconds(head: &Head) -> u32 {
    u32::try_from(head.time().0 / 1000).unwrap_or(u32::MAX)
}

fn tag(head: &Head) -> u64 {
    let hash = sha256(&[head.body()]);
    hash[..8]
        .iter()
        .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// Spreads a tag over all bits in a way that no sum undoes (the finaliser of SplitMix64).
const fn mixed(tag: u64, salt: u32) -> u64 {
    let mut z = tag ^ (salt as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// All members, by id.
#[derive(Default)]
pub(super) struct Table {
    members: Arc<[BotId]>,
    entries: Vec<Option<Box<HeardHead>>>,
}

impl Table {
    /// Other members from now on; tells where each is that was there before.
    pub(super) fn set_members(
        &mut self,
        members: Arc<[BotId]>,
    ) -> impl Fn(MemberIndex) -> Option<MemberIndex> + use<> {
        promised!(members.is_sorted(), "a table is searched by id");
        let before = core::mem::replace(&mut self.members, members.clone());
        let mut entries: Vec<Option<Box<HeardHead>>> = Vec::new();
        entries.resize_with(members.len(), || None);
        for entry in core::mem::take(&mut self.entries).into_iter().flatten() {
            if let Ok(place) = members.binary_search(&entry.head.origin()) {
                entries[place] = Some(entry);
            }
        }
        self.entries = entries;
        move |place| {
            let member = before.get(place as usize)?;
            members
                .binary_search(member)
                .ok()
                .and_then(|place| MemberIndex::try_from(place).ok())
        }
    }

    pub(super) fn members(&self) -> &[BotId] {
        &self.members
    }

    pub(super) fn place(&self, member: &BotId) -> Option<MemberIndex> {
        self.members
            .binary_search(member)
            .ok()
            .and_then(|place| MemberIndex::try_from(place).ok())
    }

    /// The member whose id begins so.
    pub(super) fn find(&self, name: &[u8; NAME_LEN]) -> Option<MemberIndex> {
        let place = self
            .members
            .partition_point(|member| member.as_bytes()[..NAME_LEN] < name[..]);
        let is_it = self
            .members
            .get(place)
            .is_some_and(|member| member.as_bytes().starts_with(name));
        MemberIndex::try_from(place).ok().filter(|_| is_it)
    }

    pub(super) fn member(&self, place: MemberIndex) -> Option<BotId> {
        self.members.get(place as usize).copied()
    }

    pub(super) fn get(&self, place: MemberIndex) -> Option<&HeardHead> {
        self.entries.get(place as usize)?.as_deref()
    }

    pub(super) fn get_mut(&mut self, place: MemberIndex) -> Option<&mut HeardHead> {
        self.entries.get_mut(place as usize)?.as_deref_mut()
    }

    /// Takes a newer HEAD.
    pub(super) fn set(&mut self, place: MemberIndex, mut entry: HeardHead) {
        let Some(slot) = self.entries.get_mut(place as usize) else {
            return;
        };
        if let Some(old) = slot {
            entry.before = Some((old.tag, old.time()));
            entry.next_at = old.next_at;
            **old = entry;
        } else {
            *slot = Some(Box::new(entry));
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (MemberIndex, &HeardHead)> {
        (0..)
            .zip(&self.entries)
            .filter_map(|(place, entry)| Some((place, entry.as_deref()?)))
    }

    /// The sum over all HEADs in a cut.
    pub(super) fn sum(&self, cut: Cut) -> u64 {
        self.sums(cut, 0).first().copied().unwrap_or_default()
    }

    /// The sums of 2^`bits` parts.
    pub(super) fn sums(&self, cut: Cut, bits: u8) -> Vec<u64> {
        let mut sums = alloc::vec![0_u64; 1 << bits];
        for (_, entry) in self.iter() {
            let sum = &mut sums[usize::from(part(&entry.head.origin(), bits))];
            let tag = entry.tag_in(cut);
            if tag != 0 {
                *sum = sum.wrapping_add(mixed(tag, cut.salt));
            }
        }
        sums
    }

    /// Into how many parts the table is cut, as a power of two.
    pub(super) fn bits(&self) -> u8 {
        let parts = (self.members.len() / PER_PART)
            .clamp(1, MAX_PARTS)
            .next_power_of_two();
        parts.trailing_zeros() as u8
    }
}

/// In which of 2^`bits` parts a member is.
pub(super) fn part(member: &BotId, bits: u8) -> u16 {
    let [first, second, ..] = *member.as_bytes();
    (u32::from(u16::from_be_bytes([first, second])) >> (16 - u32::from(bits.min(16)))) as u16
}

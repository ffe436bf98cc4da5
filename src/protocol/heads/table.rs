//! The newest HEAD of each member, and what two bots compare of it.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::message::{DigestParams, HeadSummary, MAX_BUCKETS, RelayedHead};
use super::state::{Head, PREFIX_LEN, RawHead};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::time::Instant;

/// Seconds by which an author's clock may be ahead of a cut for its HEAD to wait for the next one. One that is further ahead
/// is compared at once, as its time says nothing.
const MAX_AHEAD_SECS: u32 = 60;
/// Members in each part of the table, about.
const MEMBERS_PER_BUCKET: usize = 8;

/// A member's place in the table.
pub(super) type MemberIndex = u32;

/// What is known of a member.
pub(super) struct TableEntry {
    pub(super) head: Head,
    /// When it came, and how old it was then, in seconds.
    pub(super) received_at: Instant,
    pub(super) age: u32,
    pub(super) hops: u8,
    /// The neighbour that told it first; none told this bot's own.
    pub(super) via: Option<BotId>,
    /// From when on another is taken: an author has one a second, and a few at once.
    pub(super) next_accept_at: Instant,
    /// Whether there is a proof against this life of its author: what others have of it may differ for ever.
    pub(super) has_equivocated: bool,
    tag: u64,
    /// Tag and time of the one before.
    previous: Option<(u64, u32)>,
}

impl TableEntry {
    pub(super) fn new(
        head: Head,
        received_at: Instant,
        hints: (u8, u32),
        via: Option<BotId>,
    ) -> Self {
        let (hops, age) = hints;
        Self {
            head,
            received_at,
            age,
            hops,
            via,
            next_accept_at: received_at,
            has_equivocated: false,
            tag: tag(&head),
            previous: None,
        }
    }

    fn time(&self) -> u32 {
        signed_at_secs(&self.head)
    }

    /// What counts of this member in a cut.
    fn digest_tag(&self, params: DigestParams) -> u64 {
        let is_included = |time: u32| {
            time <= params.cutoff || time > params.cutoff.saturating_add(MAX_AHEAD_SECS)
        };
        if self.has_equivocated {
            return 0;
        }
        if is_included(self.time()) {
            return self.tag;
        }
        self.previous
            .filter(|(_, time)| is_included(*time))
            .map_or(0, |(tag, _)| tag)
    }

    /// How old the HEAD is now, in seconds.
    pub(super) fn age_at(&self, now: Instant) -> u32 {
        let since = u32::try_from(now.since(self.received_at).as_secs()).unwrap_or(u32::MAX);
        self.age.saturating_add(since)
    }

    pub(super) fn to_relayed(&self, now: Instant) -> RelayedHead {
        let hops = if self.via.is_none() {
            0
        } else {
            self.hops.saturating_add(1)
        };
        RelayedHead {
            hops,
            age: self.age_at(now),
            head: RawHead(*self.head.as_bytes()),
        }
    }

    pub(super) fn summary(&self) -> HeadSummary {
        let raw = RawHead(*self.head.as_bytes());
        HeadSummary {
            prefix: raw.prefix(),
            version: raw.version(),
            tag: (self.tag >> 32) as u32,
        }
    }
}

fn signed_at_secs(head: &Head) -> u32 {
    u32::try_from(head.time().0 / 1000).unwrap_or(u32::MAX)
}

fn tag(head: &Head) -> u64 {
    let hash = sha256(&[head.body()]);
    hash[..8]
        .iter()
        .fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// Spreads a tag over all bits in a way that no sum undoes (the finaliser of SplitMix64).
const fn mix(tag: u64, salt: u32) -> u64 {
    let mut z = tag ^ (salt as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// All members, by id.
#[derive(Default)]
pub(super) struct HeadTable {
    members: Arc<[BotId]>,
    entries: Vec<Option<Box<TableEntry>>>,
}

impl HeadTable {
    /// Other members from now on; tells where each is that was there before.
    pub(super) fn set_members(
        &mut self,
        members: Arc<[BotId]>,
    ) -> impl Fn(MemberIndex) -> Option<MemberIndex> + use<> {
        invariant!(members.is_sorted(), "a table is searched by id");
        let previous = core::mem::replace(&mut self.members, members.clone());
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

    /// The member whose id begins so.
    pub(super) fn find_by_prefix(&self, prefix: &[u8; PREFIX_LEN]) -> Option<MemberIndex> {
        let index = self
            .members
            .partition_point(|member| member.as_bytes()[..PREFIX_LEN] < prefix[..]);
        let is_match = self
            .members
            .get(index)
            .is_some_and(|member| member.as_bytes().starts_with(prefix));
        MemberIndex::try_from(index).ok().filter(|_| is_match)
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

    /// Takes a newer HEAD.
    pub(super) fn set(&mut self, index: MemberIndex, mut entry: TableEntry) {
        let Some(slot) = self.entries.get_mut(index as usize) else {
            return;
        };
        if let Some(old) = slot {
            entry.previous = Some((old.tag, old.time()));
            entry.next_accept_at = old.next_accept_at;
            **old = entry;
        } else {
            *slot = Some(Box::new(entry));
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (MemberIndex, &TableEntry)> {
        (0..)
            .zip(&self.entries)
            .filter_map(|(index, entry)| Some((index, entry.as_deref()?)))
    }

    /// The sum over all HEADs in a cut.
    pub(super) fn digest(&self, params: DigestParams) -> u64 {
        self.bucket_digests(params, 0)
            .first()
            .copied()
            .unwrap_or_default()
    }

    /// The sums of 2^`bits` parts.
    pub(super) fn bucket_digests(&self, params: DigestParams, bits: u8) -> Vec<u64> {
        let mut digests = alloc::vec![0_u64; 1 << bits];
        for (_, entry) in self.iter() {
            let digest = &mut digests[usize::from(bucket_of(&entry.head.author(), bits))];
            let tag = entry.digest_tag(params);
            if tag != 0 {
                *digest = digest.wrapping_add(mix(tag, params.salt));
            }
        }
        digests
    }

    /// Into how many parts the table is cut, as a power of two.
    pub(super) fn bucket_bits(&self) -> u8 {
        let buckets = (self.members.len() / MEMBERS_PER_BUCKET)
            .clamp(1, MAX_BUCKETS)
            .next_power_of_two();
        buckets.trailing_zeros() as u8
    }
}

/// In which of 2^`bits` parts a member is.
pub(super) fn bucket_of(member: &BotId, bits: u8) -> u16 {
    let [first, second, ..] = *member.as_bytes();
    (u32::from(u16::from_be_bytes([first, second])) >> (16 - u32::from(bits.min(16)))) as u16
}

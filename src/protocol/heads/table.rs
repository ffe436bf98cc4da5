//! The table of each member's newest HEAD, and its digests for anti-entropy (H-10).

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::message::{DigestParams, HeadSummary, MAX_BUCKETS, RelayedHead};
use super::state::{Head, RawHead};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::time::Instant;

/// How long after a digest's cutoff HEADs count as too recent to be included (H-10.2).
///
/// A HEAD dated even later comes from a wrong clock, and is included regardless of its time.
const MAX_AHEAD_SECS: u32 = 60;
/// Approximate number of members per anti-entropy bucket.
const MEMBERS_PER_BUCKET: usize = 8;

/// Index of a member in the sorted member list of a [`HeadTable`].
pub(super) type MemberIndex = u32;

/// A member's newest HEAD, with the local state for routing, rate limiting and digests.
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
    /// The state of the author's rate limit: the theoretical arrival time of its next HEAD,
    /// ignoring the burst allowance (H-6.4).
    pub(super) next_accept_at: Instant,
    /// `true` if the author is proven to have equivocated in this HEAD's incarnation. Digests then
    /// omit the HEAD.
    pub(super) has_equivocated: bool,
    /// First 8 bytes of the hash of the HEAD's body.
    tag: u64,
    /// Truncated hash and signing time of the author's previous HEAD, which an anti-entropy digest
    /// uses if the current HEAD is too recent.
    previous: Option<(u64, u32)>,
}

impl TableEntry {
    /// Creates a table entry for a HEAD. `hints` holds the hop count and the age in seconds with
    /// which it arrived.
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

    /// Returns the truncated HEAD hash that this member contributes to an anti-entropy digest, or 0
    /// if it contributes none (H-10.2, H-10.3).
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

    /// Returns the age of the HEAD at `now`, in seconds.
    pub(super) fn age_at(&self, now: Instant) -> u32 {
        let since = u32::try_from(now.since(self.received_at).as_secs()).unwrap_or(u32::MAX);
        self.age.saturating_add(since)
    }

    /// Returns the HEAD with the hop count and age to send to a peer at `now` (H-14).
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
            author: raw.author(),
            version: raw.version(),
            tag: (self.tag >> 32) as u32,
        }
    }
}

fn signed_at_secs(head: &Head) -> u32 {
    u32::try_from(head.time().0 / 1000).unwrap_or(u32::MAX)
}

/// Returns the first 8 bytes of the SHA-256 hash of a HEAD's body, as a big-endian integer.
fn tag(head: &Head) -> u64 {
    let hash = sha256(&[head.body()]);
    hash[..8]
        .iter()
        .fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// Salts the truncated hash of a HEAD with the non-linear SplitMix64 finaliser, so that an attacker
/// cannot choose HEADs that cancel out in a digest.
const fn mix(tag: u64, salt: u32) -> u64 {
    let mut z = tag ^ (salt as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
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

    pub(super) fn member(&self, index: MemberIndex) -> Option<BotId> {
        self.members.get(index as usize).copied()
    }

    pub(super) fn get(&self, index: MemberIndex) -> Option<&TableEntry> {
        self.entries.get(index as usize)?.as_deref()
    }

    pub(super) fn get_mut(&mut self, index: MemberIndex) -> Option<&mut TableEntry> {
        self.entries.get_mut(index as usize)?.as_deref_mut()
    }

    /// Stores a newer HEAD for the member at `index`, carrying over the rate limiter state and the
    /// hash of the previous HEAD.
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

    /// Iterates over the members that have a HEAD, in order of id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (MemberIndex, &TableEntry)> {
        (0..)
            .zip(&self.entries)
            .filter_map(|(index, entry)| Some((index, entry.as_deref()?)))
    }

    /// Returns the digest of the whole HEAD table (H-10).
    pub(super) fn digest(&self, params: DigestParams) -> u64 {
        self.bucket_digests(params, 0)
            .first()
            .copied()
            .unwrap_or_default()
    }

    /// Divides the HEAD table into 2^`bits` buckets and returns the digest of each.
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

    /// Returns the base-2 logarithm of the number of anti-entropy buckets to use for the current
    /// number of members.
    pub(super) fn bucket_bits(&self) -> u8 {
        let buckets = (self.members.len() / MEMBERS_PER_BUCKET)
            .clamp(1, MAX_BUCKETS)
            .next_power_of_two();
        buckets.trailing_zeros() as u8
    }
}

/// Returns the index of the anti-entropy bucket, out of 2^`bits`, that contains `member`. The index
/// is the first `bits` bits of the member's id.
pub(super) fn bucket_of(member: &BotId, bits: u8) -> u16 {
    let [first, second, ..] = *member.as_bytes();
    (u32::from(u16::from_be_bytes([first, second])) >> (16 - u32::from(bits.min(16)))) as u16
}

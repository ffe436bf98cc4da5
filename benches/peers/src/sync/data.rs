//! What the two sides hold, and in what they differ.

use std::collections::HashSet;

use bytes::Bytes;
use interbot::UnixMillis;
use interbot::protocol::data::{EntryHash, EntryVersion, TreeEntry, TreeKey};
use sha2::{Digest, Sha256};

use crate::gossip::splitmix;

/// A signed header: flags, author, version, expiry, the namespace `facts`, a key of 16 letters,
/// length and hash of a value, and the signature.
pub(crate) const SIGNED_ENTRY_LEN: usize = 1 + 32 + 8 + 8 + 6 + 17 + 36 + 64;

const MEMBERS: u64 = 200;
const FIRST_MILLIS: u64 = 1_700_000_000_000;
const YEAR_MILLIS: u64 = 31_536_000_000;
/// By how much an outdated version is older.
const OLDER_MILLIS: u64 = 100_000_000;

/// Entries written one after the other in the course of a year.
pub(crate) struct Dataset {
    pub(crate) entries: Vec<TreeEntry>,
    step_millis: u64,
    /// Places that scattered differences are drawn from, so that what no difference touches can be
    /// built once.
    scattered: Vec<usize>,
}

/// In what the sides differ from all of the data: places of entries.
pub(crate) struct Difference {
    pub(crate) initiator_lacks: Vec<usize>,
    /// The asker has these in an older version.
    pub(crate) initiator_outdated: Vec<usize>,
    pub(crate) responder_lacks: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DifferenceKind {
    /// The asker lacks entries here and there.
    Missing,
    /// The asker has older versions of entries here and there.
    Outdated,
    /// The asker lacks what was written last.
    Newest,
    /// Half is missing at each side.
    Both,
}

impl DifferenceKind {
    pub(crate) const ALL: [Self; 4] = [Self::Missing, Self::Outdated, Self::Newest, Self::Both];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Missing => "miss",
            Self::Outdated => "upd",
            Self::Newest => "newest",
            Self::Both => "both",
        }
    }
}

/// The largest difference.
pub(crate) const MAX_DIFFERENCE: usize = 1000;
/// How many times as many places as the largest difference it is drawn from, so that two draws have
/// little in common.
const POOL_FACTOR: usize = 10;
/// The most draws of a case for which [`Data::untouched`] holds.
pub(crate) const DRAWS: usize = 5;

impl Dataset {
    pub(crate) fn new(n: usize) -> Self {
        let step_millis = YEAR_MILLIS / n as u64;
        let entries = (0..n)
            .map(|index| entry_of(&signed_entry(step_millis, index, false)))
            .collect();
        Self {
            entries,
            step_millis,
            scattered: Rng(n as u64).choose(n, n.min(POOL_FACTOR * MAX_DIFFERENCE)),
        }
    }

    /// Whether each entry is the same at both sides in every difference.
    pub(crate) fn untouched(&self) -> Vec<bool> {
        let n = self.entries.len();
        let mut untouched = vec![true; n];
        untouched[n.saturating_sub(DRAWS * MAX_DIFFERENCE)..].fill(false);
        self.scattered
            .iter()
            .for_each(|index| untouched[*index] = false);
        untouched
    }

    /// Data whose last `hostile` entries have keys that share their first 24 bits.
    pub(crate) fn flooded(n: usize, hostile: usize) -> Self {
        let mut data = Self::new(n);
        data.entries[n - hostile..]
            .iter_mut()
            .for_each(|entry| entry.key.0[..3].fill(0xaa));
        data
    }

    /// An entry in the version that was there before.
    pub(crate) fn older(&self, index: usize) -> TreeEntry {
        entry_of(&signed_entry(self.step_millis, index, true))
    }

    /// An entry that was written after all of them.
    pub(crate) fn later(&self, number: usize) -> TreeEntry {
        entry_of(&signed_entry(
            self.step_millis,
            self.entries.len() + number,
            false,
        ))
    }

    /// What its author signed, and the signature.
    pub(crate) fn signed_entry(&self, version: EntryVersion) -> Bytes {
        let older = version.counter() == 1;
        let millis = version.time().0 - FIRST_MILLIS + if older { OLDER_MILLIS } else { 0 };
        Bytes::copy_from_slice(&signed_entry(
            self.step_millis,
            (millis / self.step_millis) as usize,
            older,
        ))
    }

    /// The difference number `draw` of its kind and size.
    pub(crate) fn draw(&self, kind: DifferenceKind, d: usize, draw: usize) -> Difference {
        let n = self.entries.len();
        let mut difference = Difference {
            initiator_lacks: vec![],
            initiator_outdated: vec![],
            responder_lacks: vec![],
        };
        if kind == DifferenceKind::Newest {
            // Each draw ends at another time: what was written after it, neither side has.
            let end = n - (draw * d.min(n / 200)).min(n - d);
            difference.initiator_lacks = (end - d..n).collect();
            difference.responder_lacks = (end..n).collect();
            return difference;
        }
        let mut rng = Rng((draw as u64) << 32 | d as u64);
        let mut indices: Vec<usize> = rng
            .choose(self.scattered.len(), d)
            .into_iter()
            .map(|position| self.scattered[position])
            .collect();
        match kind {
            DifferenceKind::Outdated => difference.initiator_outdated = indices,
            DifferenceKind::Both => {
                difference.responder_lacks = indices.split_off((d + draw % 2) / 2);
                difference.initiator_lacks = indices;
            }
            DifferenceKind::Missing | DifferenceKind::Newest => {
                difference.initiator_lacks = indices
            }
        }
        difference
    }
}

impl Difference {
    /// What the asker holds, in the order of the data.
    pub(crate) fn initiator(&self, data: &Dataset) -> Vec<TreeEntry> {
        let mut entries: Vec<Option<TreeEntry>> = data.entries.iter().copied().map(Some).collect();
        self.initiator_outdated
            .iter()
            .for_each(|index| entries[*index] = Some(data.older(*index)));
        self.initiator_lacks
            .iter()
            .for_each(|index| entries[*index] = None);
        entries.into_iter().flatten().collect()
    }

    /// What the holder holds, in the order of the data.
    pub(crate) fn responder(&self, data: &Dataset) -> Vec<TreeEntry> {
        let mut entries: Vec<Option<TreeEntry>> = data.entries.iter().copied().map(Some).collect();
        self.responder_lacks
            .iter()
            .for_each(|index| entries[*index] = None);
        entries.into_iter().flatten().collect()
    }

    /// What the holder has to give.
    pub(crate) fn to_fetch(&self) -> Vec<usize> {
        let mut indices = without(&self.initiator_lacks, &self.responder_lacks);
        indices.extend(&self.initiator_outdated);
        indices
    }

    /// What the asker has to give.
    pub(crate) fn to_push(&self) -> Vec<usize> {
        without(&self.responder_lacks, &self.initiator_lacks)
    }
}

fn without(indices: &[usize], others: &[usize]) -> Vec<usize> {
    let others: HashSet<_> = others.iter().collect();
    indices
        .iter()
        .copied()
        .filter(|index| !others.contains(index))
        .collect()
}

/// The tree's entry of a header.
pub(crate) fn entry_of(signed_entry: &[u8; SIGNED_ENTRY_LEN]) -> TreeEntry {
    let version = u64::from_be_bytes(signed_entry[33..41].try_into().expect("eight bytes"));
    let mut key_material = [0; 32 + 6 + 17];
    key_material[..32].copy_from_slice(&signed_entry[1..33]);
    key_material[32..].copy_from_slice(&signed_entry[49..72]);
    TreeEntry {
        key: TreeKey(*blake3::keyed_hash(&[7; 32], &key_material).as_bytes()),
        version: EntryVersion(version),
        hash: EntryHash(Sha256::digest(signed_entry).into()),
    }
}

/// Bytes as a header has them; what would be random in one is drawn from the place, so that it need
/// not be kept.
fn signed_entry(step_millis: u64, index: usize, older: bool) -> [u8; SIGNED_ENTRY_LEN] {
    let index = index as u64;
    let mut signed_entry = [0; SIGNED_ENTRY_LEN];
    fill(&mut signed_entry[1..33], index % MEMBERS);
    let time = FIRST_MILLIS + index * step_millis - if older { OLDER_MILLIS } else { 0 };
    let version = EntryVersion::at(UnixMillis(time)).0 + u64::from(older);
    signed_entry[33..41].copy_from_slice(&version.to_be_bytes());
    signed_entry[49..55].copy_from_slice(b"\x05facts");
    signed_entry[55] = 16;
    for (position, letter) in signed_entry[56..72].iter_mut().enumerate() {
        *letter = b'a' + (index >> (4 * position) & 15) as u8;
    }
    fill(
        &mut signed_entry[76..],
        index << 1 | u64::from(older) | 1 << 63,
    );
    signed_entry
}

fn fill(bytes: &mut [u8], seed: u64) {
    let mut rng = Rng(splitmix(seed));
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&rng.next().to_be_bytes()[..chunk.len()]);
    }
}

struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        splitmix(self.0)
    }

    /// So many distinct numbers below a limit, in random order.
    fn choose(&mut self, below: usize, count: usize) -> Vec<usize> {
        let mut seen = HashSet::new();
        let mut chosen = Vec::with_capacity(count);
        while chosen.len() < count {
            let number = (self.next() % below as u64) as usize;
            if seen.insert(number) {
                chosen.push(number);
            }
        }
        chosen
    }
}

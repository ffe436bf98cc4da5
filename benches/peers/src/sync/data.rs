//! Generates deterministic data sets, and differences between two replicas of them.

use std::collections::HashSet;

use bytes::Bytes;
use interbot::UnixMillis;
use interbot::internal::protocol::data::{EntryHash, EntryVersion, TreeEntry, TreeKey};
use sha2::{Digest, Sha256};

use crate::gossip::splitmix;

/// The size in bytes of a typical signed key-value entry: flags, author, version, expiry, the
/// namespace `facts`, a 16-byte key, the value's length and hash, and the signature.
pub(crate) const SIGNED_ENTRY_LEN: usize = 1 + 32 + 8 + 8 + 6 + 17 + 36 + 64;

const MEMBERS: u64 = 200;
const FIRST_MILLIS: u64 = 1_700_000_000_000;
const YEAR_MILLIS: u64 = 31_536_000_000;
/// How many milliseconds older the outdated version of a benchmark entry is than its current
/// version.
const OLDER_MILLIS: u64 = 100_000_000;

/// A generated data set for the sync benchmarks: key-value entries whose timestamps are evenly
/// spread over one year, oldest first.
pub(crate) struct Dataset {
    pub(crate) entries: Vec<TreeEntry>,
    /// The milliseconds between the timestamps of two consecutive entries in the generated data
    /// set.
    step_millis: u64,
    /// The indices of the entries that the benchmark may pick at random to differ between two
    /// replicas. Limiting the choice lets it build the tree of the never-differing entries only
    /// once.
    scattered: Vec<usize>,
}

/// The entries that each of two replicas lacks or has outdated before a sync benchmark, as indices
/// into [`Dataset::entries`].
pub(crate) struct Difference {
    pub(crate) initiator_lacks: Vec<usize>,
    /// The indices of the entries of which the replica that initiates the sync has an outdated
    /// version.
    pub(crate) initiator_outdated: Vec<usize>,
    pub(crate) responder_lacks: Vec<usize>,
}

/// The pattern in which two replicas differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DifferenceKind {
    /// The replica that initiates the sync lacks randomly chosen entries.
    Missing,
    /// The replica that initiates the sync has outdated versions of randomly chosen entries.
    Outdated,
    /// The replica that initiates the sync lacks the most recently written entries.
    Newest,
    /// Each of the two replicas lacks a different half of a randomly chosen set of entries.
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

/// The largest number of entries in which two replicas differ in the sync benchmarks.
pub(crate) const MAX_DIFFERENCE: usize = 1000;
/// The number of entries that may be picked to differ between replicas, as a multiple of
/// [`MAX_DIFFERENCE`]. It is large so that two random picks overlap little.
const POOL_FACTOR: usize = 10;
/// The number of random replica pairs that the competing libraries reconcile in each benchmark
/// case. [`Dataset::untouched`] is valid only for this many.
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

    /// Returns, for each entry of the data set, whether it is identical on both replicas in the
    /// first [`DRAWS`] samples of every benchmark case.
    pub(crate) fn untouched(&self) -> Vec<bool> {
        let n = self.entries.len();
        let mut untouched = vec![true; n];
        untouched[n.saturating_sub(DRAWS * MAX_DIFFERENCE)..].fill(false);
        for &index in &self.scattered {
            untouched[index] = false;
        }
        untouched
    }

    /// Generates a data set of `n` entries, of which the last `hostile` have keys with a common
    /// 24-bit prefix, to simulate an attack on one Merkle subtree.
    pub(crate) fn flooded(n: usize, hostile: usize) -> Self {
        let mut data = Self::new(n);
        for entry in &mut data.entries[n - hostile..] {
            entry.key.0[..3].fill(0xaa);
        }
        data
    }

    /// Returns an older version of the data set's entry at `index`, for a replica that has missed
    /// an update.
    pub(crate) fn older(&self, index: usize) -> TreeEntry {
        entry_of(&signed_entry(self.step_millis, index, true))
    }

    /// Returns an additional entry that is newer than all entries of the data set.
    pub(crate) fn later(&self, number: usize) -> TreeEntry {
        entry_of(&signed_entry(
            self.step_millis,
            self.entries.len() + number,
            false,
        ))
    }

    /// Regenerates the encoded signed form of the data set's entry that has the given version
    /// timestamp.
    pub(crate) fn signed_entry(&self, version: EntryVersion) -> Bytes {
        let older = version.counter() == 1;
        let millis = version.time().0 - FIRST_MILLIS + if older { OLDER_MILLIS } else { 0 };
        Bytes::copy_from_slice(&signed_entry(
            self.step_millis,
            (millis / self.step_millis) as usize,
            older,
        ))
    }

    /// Chooses `d` entries in which two replicas differ, in the pattern `kind`. Each value of
    /// `draw` gives another deterministic sample.
    pub(crate) fn draw(&self, kind: DifferenceKind, d: usize, draw: usize) -> Difference {
        let n = self.entries.len();
        let mut difference = Difference {
            initiator_lacks: vec![],
            initiator_outdated: vec![],
            responder_lacks: vec![],
        };
        if kind == DifferenceKind::Newest {
            // Each sample truncates the history at a different point. Neither side has the later
            // entries.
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
    /// Returns the entries that the replica that initiates the sync starts with, in the order of
    /// the data set.
    pub(crate) fn initiator(&self, data: &Dataset) -> Vec<TreeEntry> {
        let mut entries: Vec<Option<TreeEntry>> = data.entries.iter().copied().map(Some).collect();
        for &index in &self.initiator_outdated {
            entries[index] = Some(data.older(index));
        }
        for &index in &self.initiator_lacks {
            entries[index] = None;
        }
        entries.into_iter().flatten().collect()
    }

    /// Returns the entries that the replica that responds to the sync starts with, in the order of
    /// the data set.
    pub(crate) fn responder(&self, data: &Dataset) -> Vec<TreeEntry> {
        let mut entries: Vec<Option<TreeEntry>> = data.entries.iter().copied().map(Some).collect();
        for &index in &self.responder_lacks {
            entries[index] = None;
        }
        entries.into_iter().flatten().collect()
    }

    /// Returns the indices of the entries that the sync initiator must download from the responder.
    pub(crate) fn to_fetch(&self) -> Vec<usize> {
        let mut indices = without(&self.initiator_lacks, &self.responder_lacks);
        indices.extend(&self.initiator_outdated);
        indices
    }

    /// Returns the indices of the entries that the sync initiator must upload to the responder.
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

/// Computes the Merkle tree entry (key, version and hash) for an encoded signed key-value entry.
pub(crate) fn entry_of(signed_entry: &[u8; SIGNED_ENTRY_LEN]) -> TreeEntry {
    let version = u64::from_be_bytes(
        signed_entry[33..41]
            .try_into()
            .expect("the range has 8 bytes"),
    );
    let mut key_material = [0; 32 + 6 + 17];
    key_material[..32].copy_from_slice(&signed_entry[1..33]);
    key_material[32..].copy_from_slice(&signed_entry[49..72]);
    TreeEntry {
        key: TreeKey(*blake3::keyed_hash(&[7; 32], &key_material).as_bytes()),
        version: EntryVersion(version),
        hash: EntryHash(Sha256::digest(signed_entry).into()),
    }
}

/// Generates benchmark data with the byte layout of a signed key-value entry. The author, value
/// hash and signature are derived from `index`, so they need not be stored.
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

/// A SplitMix64 pseudorandom number generator, which makes the benchmark data reproducible.
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        splitmix(self.0)
    }

    /// Returns `count` distinct numbers in `0..below`, in random order.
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

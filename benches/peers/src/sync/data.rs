//! What the two sides hold, and in what they differ.

use std::collections::HashSet;

use bytes::Bytes;
use interbot::UnixMillis;
use interbot::protocol::data::{EntryHash, EntryVersion, TreeEntry, TreeKey};
use sha2::{Digest, Sha256};

use crate::gossip::splitmix;

/// A signed header: flags, author, version, expiry, the namespace `facts`, a key of 16 letters, length and hash of a value, and
/// the signature.
pub(crate) const HEADER_BYTES: usize = 1 + 32 + 8 + 8 + 6 + 17 + 36 + 64;

const MEMBERS: u64 = 200;
const FIRST_MILLIS: u64 = 1_700_000_000_000;
const YEAR_MILLIS: u64 = 31_536_000_000;
/// By how much an outdated version is older.
const OLDER_MILLIS: u64 = 100_000_000;

/// Entries written one after the other in the course of a year.
pub(crate) struct Data {
    pub(crate) entries: Vec<TreeEntry>,
    step_millis: u64,
    /// Places that scattered differences are drawn from, so that what no difference touches can be built once.
    scattered: Vec<usize>,
}

/// In what the sides differ from all of the data: places of entries.
pub(crate) struct Difference {
    pub(crate) asker_lacks: Vec<usize>,
    /// The asker has these in an older version.
    pub(crate) asker_older: Vec<usize>,
    pub(crate) holder_lacks: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// The asker lacks entries here and there.
    Miss,
    /// The asker has older versions of entries here and there.
    Upd,
    /// The asker lacks what was written last.
    Newest,
    /// Half is missing at each side.
    Both,
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Miss, Self::Upd, Self::Newest, Self::Both];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Miss => "miss",
            Self::Upd => "upd",
            Self::Newest => "newest",
            Self::Both => "both",
        }
    }
}

/// The largest difference.
pub(crate) const MOST: usize = 1000;
/// How many times as many places as the largest difference it is drawn from, so that two draws have little in common.
const CHOICE: usize = 10;
/// The most draws of a case for which [`Data::untouched`] holds.
pub(crate) const DRAWS: usize = 5;

impl Data {
    pub(crate) fn new(n: usize) -> Self {
        let step_millis = YEAR_MILLIS / n as u64;
        let entries = (0..n)
            .map(|place| entry_of(&header(step_millis, place, false)))
            .collect();
        Self {
            entries,
            step_millis,
            scattered: Random(n as u64).choose(n, n.min(CHOICE * MOST)),
        }
    }

    /// Whether each entry is the same at both sides in every difference.
    pub(crate) fn untouched(&self) -> Vec<bool> {
        let n = self.entries.len();
        let mut untouched = vec![true; n];
        untouched[n.saturating_sub(DRAWS * MOST)..].fill(false);
        self.scattered
            .iter()
            .for_each(|place| untouched[*place] = false);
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
    pub(crate) fn older(&self, place: usize) -> TreeEntry {
        entry_of(&header(self.step_millis, place, true))
    }

    /// An entry that was written after all of them.
    pub(crate) fn later(&self, number: usize) -> TreeEntry {
        entry_of(&header(
            self.step_millis,
            self.entries.len() + number,
            false,
        ))
    }

    /// What its author signed, and the signature.
    pub(crate) fn header(&self, version: EntryVersion) -> Bytes {
        let older = version.counter() == 1;
        let millis = version.time().0 - FIRST_MILLIS + if older { OLDER_MILLIS } else { 0 };
        Bytes::copy_from_slice(&header(
            self.step_millis,
            (millis / self.step_millis) as usize,
            older,
        ))
    }

    /// The difference number `draw` of its kind and size.
    pub(crate) fn draw(&self, kind: Kind, d: usize, draw: usize) -> Difference {
        let n = self.entries.len();
        let mut difference = Difference {
            asker_lacks: vec![],
            asker_older: vec![],
            holder_lacks: vec![],
        };
        if kind == Kind::Newest {
            // Each draw ends at another time: what was written after it, neither side has.
            let end = n - (draw * d.min(n / 200)).min(n - d);
            difference.asker_lacks = (end - d..n).collect();
            difference.holder_lacks = (end..n).collect();
            return difference;
        }
        let mut random = Random((draw as u64) << 32 | d as u64);
        let mut places: Vec<usize> = random
            .choose(self.scattered.len(), d)
            .into_iter()
            .map(|at| self.scattered[at])
            .collect();
        match kind {
            Kind::Upd => difference.asker_older = places,
            Kind::Both => {
                difference.holder_lacks = places.split_off((d + draw % 2) / 2);
                difference.asker_lacks = places;
            }
            Kind::Miss | Kind::Newest => difference.asker_lacks = places,
        }
        difference
    }
}

impl Difference {
    /// What the asker holds, in the order of the data.
    pub(crate) fn asker(&self, data: &Data) -> Vec<TreeEntry> {
        let mut entries: Vec<Option<TreeEntry>> = data.entries.iter().copied().map(Some).collect();
        self.asker_older
            .iter()
            .for_each(|place| entries[*place] = Some(data.older(*place)));
        self.asker_lacks
            .iter()
            .for_each(|place| entries[*place] = None);
        entries.into_iter().flatten().collect()
    }

    /// What the holder holds, in the order of the data.
    pub(crate) fn holder(&self, data: &Data) -> Vec<TreeEntry> {
        let mut entries: Vec<Option<TreeEntry>> = data.entries.iter().copied().map(Some).collect();
        self.holder_lacks
            .iter()
            .for_each(|place| entries[*place] = None);
        entries.into_iter().flatten().collect()
    }

    /// What the holder has to give.
    pub(crate) fn to_fetch(&self) -> Vec<usize> {
        let mut places = without(&self.asker_lacks, &self.holder_lacks);
        places.extend(&self.asker_older);
        places
    }

    /// What the asker has to give.
    pub(crate) fn to_push(&self) -> Vec<usize> {
        without(&self.holder_lacks, &self.asker_lacks)
    }
}

fn without(places: &[usize], others: &[usize]) -> Vec<usize> {
    let others: HashSet<_> = others.iter().collect();
    places
        .iter()
        .copied()
        .filter(|place| !others.contains(place))
        .collect()
}

/// The tree's entry of a header.
pub(crate) fn entry_of(header: &[u8; HEADER_BYTES]) -> TreeEntry {
    let version = u64::from_be_bytes(header[33..41].try_into().expect("eight bytes"));
    let mut named = [0; 32 + 6 + 17];
    named[..32].copy_from_slice(&header[1..33]);
    named[32..].copy_from_slice(&header[49..72]);
    TreeEntry {
        key: TreeKey(*blake3::keyed_hash(&[7; 32], &named).as_bytes()),
        version: EntryVersion(version),
        hash: EntryHash(Sha256::digest(header).into()),
    }
}

/// Bytes as a header has them; what would be random in one is drawn from the place, so that it need not be kept.
fn header(step_millis: u64, place: usize, older: bool) -> [u8; HEADER_BYTES] {
    let place = place as u64;
    let mut header = [0; HEADER_BYTES];
    fill(&mut header[1..33], place % MEMBERS);
    let time = FIRST_MILLIS + place * step_millis - if older { OLDER_MILLIS } else { 0 };
    let version = EntryVersion::at(UnixMillis(time)).0 + u64::from(older);
    header[33..41].copy_from_slice(&version.to_be_bytes());
    header[49..55].copy_from_slice(b"\x05facts");
    header[55] = 16;
    for (at, letter) in header[56..72].iter_mut().enumerate() {
        *letter = b'a' + (place >> (4 * at) & 15) as u8;
    }
    fill(&mut header[76..], place << 1 | u64::from(older) | 1 << 63);
    header
}

fn fill(bytes: &mut [u8], seed: u64) {
    let mut random = Random(splitmix(seed));
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&random.next().to_be_bytes()[..chunk.len()]);
    }
}

struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        splitmix(self.0)
    }

    /// So many distinct numbers below a limit, in random order.
    fn choose(&mut self, below: usize, count: usize) -> Vec<usize> {
        let mut taken = HashSet::new();
        let mut chosen = Vec::with_capacity(count);
        while chosen.len() < count {
            let number = (self.next() % below as u64) as usize;
            if taken.insert(number) {
                chosen.push(number);
            }
        }
        chosen
    }
}

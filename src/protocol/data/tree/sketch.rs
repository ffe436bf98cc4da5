//! Sketches: short sums of sets of entries. The difference of two sketches is the sum of the entries that the sets do not share.
//!
//! An invertible Bloom lookup table (Goodrich and Mitzenmacher, 2011) that can be folded to shorter ones, over symbols that are made
//! for keys with versions: an entry that only one side has, and one that both have in different versions, take one symbol each.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::entry::{Prefix, TreeEntry};

/// Cells of the longest sketch: about as many differences as it tells, an answer has room for.
pub(crate) const CELLS: usize = 2 * ROW;

/// Cells of each of the two rows of the longest sketch.
const ROW: usize = 72;

/// A larger tree keeps a sketch for each of its parts of so many bits, and so has one for every larger part.
const KEPT_BITS: u16 = 6;
/// Entries from which on it does, chosen so that they cost few bytes each.
const LARGE: usize = 4_096;

/// The single cells of the parts of [`MARK_BITS`] bits: where two trees differ, most likely so do these.
pub(crate) type SketchMarks = [u64; 1 << MARK_BITS];
const MARK_BITS: u32 = 9;

/// How long a sketch is: two rows, in each of which every entry is in two cells; or a single cell with everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SketchShape {
    rows: [usize; 2],
    /// Differences that it tells 993 times in 1,000: measured.
    differences: u32,
}

impl SketchShape {
    /// All that there are, the shortest first.
    const ALL: [Self; 12] = [
        Self::new(0, 0, 1),
        Self::new(6, 6, 2),
        Self::new(12, 6, 3),
        Self::new(12, 12, 5),
        Self::new(18, 12, 8),
        Self::new(18, 18, 12),
        Self::new(24, 24, 21),
        Self::new(36, 24, 30),
        Self::new(36, 36, 40),
        Self::new(72, 24, 52),
        Self::new(72, 36, 63),
        Self::LONGEST,
    ];

    /// A single cell.
    pub(crate) const SHORTEST: Self = Self::ALL[0];
    /// [`CELLS`] cells.
    pub(crate) const LONGEST: Self = Self::new(ROW, ROW, 92);

    const fn new(first: usize, second: usize, differences: u32) -> Self {
        Self {
            rows: [first, second],
            differences,
        }
    }

    /// The one with so many cells.
    pub(crate) fn with(cells: usize) -> Option<Self> {
        Self::ALL.into_iter().find(|shape| shape.cells() == cells)
    }

    /// The shortest that tells so many differences, if one does.
    pub(crate) fn telling(differences: u32) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|shape| shape.differences >= differences)
    }

    /// How many cells it has.
    pub(crate) fn cells(self) -> usize {
        (self.rows[0] + self.rows[1]).max(1)
    }

    /// How many differences it tells almost always.
    pub(crate) fn differences(self) -> u32 {
        self.differences
    }

    /// The cells that a spot is in, none twice.
    fn places(self, symbols: Symbols, spot: Spot) -> impl Iterator<Item = usize> {
        let [[a, b], [c, d]] = symbols.places(spot);
        let [first, second] = self.rows.map(|row| row.max(1));
        let places = [a % first, b % first, first + c % second, first + d % second];
        places
            .into_iter()
            .take(if self == Self::SHORTEST { 1 } else { 4 })
    }

    /// Adds the longest sketch of some entries to one of this shape.
    fn fold(self, longest: &[u64], sum: &mut [u64]) {
        let (first, second) = sum.split_at_mut(self.rows[0]);
        for (row, sum) in longest.chunks_exact(ROW).zip([first, second]) {
            for cells in row.chunks_exact(sum.len()) {
                for (sum, cell) in sum.iter_mut().zip(cells) {
                    *sum = sum.wrapping_add(*cell);
                }
            }
        }
    }
}

/// The place of an entry, as sketches know it: the first 32 bits of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Spot(pub(crate) u32);

impl Spot {
    pub(crate) fn of(entry: &TreeEntry) -> Self {
        let [a, b, c, d, ..] = entry.key.0;
        Self(u32::from_be_bytes([a, b, c, d]))
    }

    /// The part of the tree with exactly these keys.
    pub(crate) fn prefix(self) -> Prefix {
        let mut key = [0; 32];
        key[..4].copy_from_slice(&self.0.to_be_bytes());
        Prefix::new(&super::KeyId(key), 32)
    }
}

/// What the entries of a sketch are added up as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Symbols {
    /// The same at both sides of a comparison.
    key: u64,
    /// Which 8 bytes of a header's hash count.
    word: usize,
}

impl Symbols {
    /// Those of a part. Where both versions of an entry weigh the same, a sketch of a smaller part tells them apart.
    pub(crate) fn under(self, part: &Prefix) -> Self {
        Self {
            word: usize::from(part.bits() / 8) % 4,
            ..self
        }
    }

    /// 15 bits that depend on an entry's version and header, never 0.
    pub(crate) fn weight(self, entry: &TreeEntry) -> i16 {
        let word = u64::from_be_bytes(entry.header.0.as_chunks().0[self.word]);
        (word.wrapping_add(entry.version.0.wrapping_mul(STEP)) >> 49).max(1) as i16
    }

    /// The sketch of these entries.
    pub(crate) fn sketch(
        self,
        entries: impl Iterator<Item = TreeEntry>,
        shape: SketchShape,
    ) -> Vec<u64> {
        let mut cells = alloc::vec![0; shape.cells()];
        for entry in entries {
            self.change(&mut cells, shape, None, Some(&entry));
        }
        cells
    }

    /// Changes a sketch as if a key's entry were another one.
    pub(crate) fn change(
        self,
        cells: &mut [u64],
        shape: SketchShape,
        old: Option<&TreeEntry>,
        new: Option<&TreeEntry>,
    ) {
        if let Some(entry) = old.or(new) {
            let weight = |entry: Option<&TreeEntry>| entry.map_or(0, |entry| self.weight(entry));
            let spot = Spot::of(entry);
            self.add(cells, shape, spot, symbol(spot, weight(new) - weight(old)));
        }
    }

    /// Changes the marks in the same way.
    pub(crate) fn mark(
        self,
        marks: &mut SketchMarks,
        old: Option<&TreeEntry>,
        new: Option<&TreeEntry>,
    ) {
        if let Some(entry) = old.or(new) {
            let at = Spot::of(entry).0 >> (u32::BITS - MARK_BITS);
            self.change(
                &mut marks[at as usize..][..1],
                SketchShape::SHORTEST,
                old,
                new,
            );
        }
    }

    /// Where a difference of two sketches says that the sets differ, in order; nothing when there are too few cells to tell, or when
    /// they were made up. A few keys that share their cells may be left out. The work is bounded by the number of cells.
    pub(crate) fn decode(
        self,
        part: &Prefix,
        shape: SketchShape,
        mut cells: Vec<u64>,
    ) -> Option<Vec<Spot>> {
        let mut found = Vec::new();
        let mut todo: Vec<usize> = (0..cells.len()).collect();
        while let Some(at) = todo.pop() {
            let Some((spot, weight)) = divide(cells[at]) else {
                continue;
            };
            if !part.contains(spot.prefix().first())
                || !shape.places(self, spot).any(|place| place == at)
            {
                continue;
            }
            // A sum of several keys can look like another one. Its other cells put that back at once, and then it would come again.
            if found.iter().filter(|other| **other == spot).count() == 2 {
                continue;
            }
            // Each key empties a cell for good, unless the cells were made up.
            if found.len() == cells.len() {
                return None;
            }
            found.push(spot);
            self.add(&mut cells, shape, spot, symbol(spot, weight).wrapping_neg());
            todo.extend(shape.places(self, spot));
        }
        found.sort_unstable();
        found.dedup();
        let left = cells.iter().filter(|cell| **cell != 0).count();
        let few = if shape == SketchShape::SHORTEST {
            0
        } else {
            4.max(cells.len() / 8)
        };
        (left <= few).then_some(found)
    }

    /// Adds a [`symbol`] to the cells that its spot is in.
    fn add(self, cells: &mut [u64], shape: SketchShape, spot: Spot, value: u64) {
        for at in shape.places(self, spot) {
            cells[at] = cells[at].wrapping_add(value);
        }
    }

    /// Two places in each row. Those in one row have another remainder by 6, and so by the length of each shorter row.
    fn places(self, spot: Spot) -> [[usize; 2]; 2] {
        // SplitMix64.
        let mut mixed = (self.key ^ u64::from(spot.0)).wrapping_add(STEP);
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let below = |limit: usize, shift: u32| (limit * usize::from((mixed >> shift) as u16)) >> 16;
        [48, 16].map(|shift| {
            let (first, step) = (below(ROW, shift), below(ROW / 6 * 5, shift - 16));
            [first, (first + step + step / 5 + 1) % ROW]
        })
    }
}

const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// `weight` × (2^48 + spot): a cell with a single differing key can be divided again.
fn symbol(spot: Spot, weight: i16) -> u64 {
    (i64::from(weight) as u64).wrapping_mul(1 << 48 | u64::from(spot.0))
}

/// The only key that a cell is the sum of, if it is of one, and by how much its weights differ.
fn divide(cell: u64) -> Option<(Spot, i16)> {
    let product = (cell << 16) as i64 >> 16;
    let weight = (cell.wrapping_sub(product as u64) >> 48) as i16;
    let spot = u32::try_from(product.checked_div(weight.into())?).ok()?;
    (i64::from(weight) * i64::from(spot) == product).then_some((Spot(spot), weight))
}

/// The sketch that a tree keeps up to date.
#[derive(Clone)]
pub(crate) struct Sketch {
    pub(crate) symbols: Symbols,
    /// [`CELLS`] for all entries, or for each part of [`KEPT_BITS`] bits.
    cells: Vec<u64>,
    pub(crate) marks: Box<SketchMarks>,
}

impl Sketch {
    /// That of no entries.
    pub(crate) fn new(seed: &[u8; 32]) -> Self {
        let [a, b, c, d, e, f, g, h, ..] = *seed;
        let key = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
        Self {
            symbols: Symbols { key, word: 0 },
            cells: alloc::vec![0; CELLS],
            marks: Box::new([0; _]),
        }
    }

    /// Takes up that a key's entry is another one now, and then says whether the sketch has the wrong size for a tree of `len`
    /// entries: [`rebuild`](Self::rebuild) it.
    #[must_use]
    pub(crate) fn change(
        &mut self,
        old: Option<&TreeEntry>,
        new: Option<&TreeEntry>,
        len: usize,
    ) -> bool {
        self.add(old, new);
        if self.is_large() {
            len < LARGE / 2
        } else {
            len >= LARGE
        }
    }

    /// Makes the sketch anew, of all of a tree's entries.
    pub(crate) fn rebuild<'a>(&mut self, entries: impl Iterator<Item = &'a TreeEntry>, len: usize) {
        self.cells.clear();
        self.cells.resize(
            if len >= LARGE {
                CELLS << KEPT_BITS
            } else {
                CELLS
            },
            0,
        );
        self.marks.fill(0);
        for entry in entries {
            self.add(None, Some(entry));
        }
    }

    /// Whether a part's cells are kept; otherwise they take a look at each of its entries.
    pub(crate) fn has(&self, part: &Prefix) -> bool {
        part.bits() <= self.bits()
    }

    /// The sketch of a part, if it is kept; otherwise [`Symbols::sketch`] makes it.
    pub(crate) fn kept(&self, part: &Prefix, shape: SketchShape) -> Option<Vec<u64>> {
        let bits = self.bits();
        let below = bits.checked_sub(part.bits())?;
        let first = usize::from(part.first().0[0]) >> (8 - bits);
        if shape == SketchShape::SHORTEST {
            let marks = self
                .marks
                .chunks_exact(self.marks.len() >> bits)
                .skip(first)
                .take(1 << below)
                .flatten();
            return Some(alloc::vec![
                marks.fold(0, |sum, mark| sum.wrapping_add(*mark))
            ]);
        }
        let mut sum = alloc::vec![0; shape.cells()];
        self.cells
            .chunks_exact(CELLS)
            .skip(first)
            .take(1 << below)
            .for_each(|cells| shape.fold(cells, &mut sum));
        Some(sum)
    }

    fn is_large(&self) -> bool {
        self.cells.len() > CELLS
    }

    /// Of which parts there are sketches.
    fn bits(&self) -> u16 {
        if self.is_large() { KEPT_BITS } else { 0 }
    }

    fn add(&mut self, old: Option<&TreeEntry>, new: Option<&TreeEntry>) {
        let first = old.or(new).map_or(0, |entry| usize::from(entry.key.0[0]));
        let part = if self.is_large() {
            first >> (8 - KEPT_BITS)
        } else {
            0
        };
        self.symbols.change(
            &mut self.cells[part * CELLS..][..CELLS],
            SketchShape::LONGEST,
            old,
            new,
        );
        self.symbols.mark(&mut self.marks, old, new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::data::{EntryVersion, HeaderHash, KeyId};

    fn entry(seed: u64, version: u64) -> TreeEntry {
        let hash = |n: u64| crate::crypto::sha256(&[&n.to_be_bytes()]);
        TreeEntry {
            key: KeyId(hash(seed)),
            version: EntryVersion(version),
            header: HeaderHash(hash(seed ^ version << 32)),
        }
    }

    #[test]
    fn each_sketch_names_as_many_differences_as_it_is_said_to() {
        let symbols = Sketch::new(&[7; 32]).symbols;
        for shape in SketchShape::ALL {
            let mut decoded = 0;
            for run in 0..200 {
                let mut sum = alloc::vec![0; shape.cells()];
                for seed in 0..u64::from(shape.differences) {
                    let (old, new) = (entry(run << 8 | seed, 5), entry(run << 8 | seed, 6));
                    // One only there, one only here, one newer here.
                    let (old, new) = [
                        (None, Some(&new)),
                        (Some(&old), None),
                        (Some(&old), Some(&new)),
                    ][seed as usize % 3];
                    symbols.change(&mut sum, shape, old, new);
                }
                let found = symbols.decode(&Prefix::ALL, shape, sum);
                decoded +=
                    u32::from(found.is_some_and(|found| found.len() == shape.differences as usize));
            }
            assert!(decoded >= 196, "{shape:?}: {decoded} of 200");
        }
    }

    #[test]
    fn two_versions_that_weigh_the_same_do_not_in_a_smaller_part() {
        let symbols = Sketch::new(&[7; 32]).symbols;
        let old = entry(1, 1);
        let twin = |new: &TreeEntry| symbols.weight(new) == symbols.weight(&old);
        let new = (2..1 << 20)
            .map(|version| entry(1, version))
            .find(twin)
            .expect("one in 32,768");
        let below = symbols.under(&Prefix::new(&old.key, 9));
        assert_ne!(below.weight(&new), below.weight(&old));
    }

    #[test]
    fn a_shorter_sketch_is_the_longest_one_folded() {
        let symbols = Sketch::new(&[7; 32]).symbols;
        let entries = || (0..1_000).map(|seed| entry(seed, 1));
        let longest = symbols.sketch(entries(), SketchShape::LONGEST);
        for shape in &SketchShape::ALL[1..] {
            let mut folded = alloc::vec![0; shape.cells()];
            shape.fold(&longest, &mut folded);
            assert_eq!(
                (SketchShape::with(shape.cells()), folded),
                (Some(*shape), symbols.sketch(entries(), *shape))
            );
        }
    }
}

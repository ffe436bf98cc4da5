//! Sketches: invertible Bloom lookup tables (IBLTs) over tree entries (T-5 to T-8).
//!
//! Subtracting the sketches of two sets cancels their common entries, and peeling the remainder
//! yields the keys that differ. See Goodrich and Mitzenmacher, "Invertible Bloom Lookup Tables"
//! (2011). This variant differs in three ways:
//!
//! - A cell is one `u64`, the sum of `weight × (2^48 + fingerprint)` over its entries. A
//!   divisibility test replaces the usual count and checksum fields.
//! - The cell indices depend only on the key, and the weight on the version and hash. An updated
//!   entry therefore counts as one difference instead of two.
//! - The longest sketch can be folded into every shorter one, so a tree maintains only the longest.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::entry::{Prefix, TreeEntry};

/// Number of cells in the largest IBLT sketch. It decodes about as many differing entries as fit in
/// one sync response.
pub(crate) const MAX_CELLS: usize = 2 * MAX_ROW_LEN;

/// Number of cells in each of the two rows of the longest IBLT sketch.
const MAX_ROW_LEN: usize = 72;

/// Depth of the subtrees for which a large Merkle tree caches IBLT sketches. The sketches of
/// shallower subtrees are sums of these.
const CACHED_PREFIX_BITS: u16 = 6;
/// Number of entries at which a Merkle tree starts to cache one IBLT sketch per subtree instead of
/// one for the whole tree. From this size on, the cache costs few bytes per entry.
const LARGE_TREE_LEN: usize = 4_096;

/// The set-difference estimator: one checksum for each Merkle subtree at depth [`ESTIMATOR_BITS`].
/// If two trees differ in a subtree, its checksums almost certainly differ too.
pub(crate) type EstimatorCells = [u64; 1 << ESTIMATOR_BITS];
/// Depth of the Merkle subtrees for which the set-difference estimator keeps one checksum each.
const ESTIMATOR_BITS: u32 = 9;

/// The dimensions of an IBLT sketch. A sketch is either a single cell or two rows of cells, and
/// each entry maps to two cells per row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SketchShape {
    rows: [usize; 2],
    /// Number of set differences that an IBLT of this size decodes in 993 of 1,000 cases,
    /// determined empirically.
    capacity: u32,
}

impl SketchShape {
    /// All IBLT sketch sizes that the protocol allows, shortest first (T-8).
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

    /// The smallest IBLT sketch size: a single cell.
    pub(crate) const SHORTEST: Self = Self::ALL[0];
    /// The largest IBLT sketch size: [`MAX_CELLS`] cells.
    pub(crate) const LONGEST: Self = Self::new(MAX_ROW_LEN, MAX_ROW_LEN, 92);

    const fn new(first: usize, second: usize, capacity: u32) -> Self {
        Self {
            rows: [first, second],
            capacity,
        }
    }

    /// Returns the dimensions of the IBLT sketch with exactly `cells` cells, or `None` if that is
    /// not a valid length.
    pub(crate) fn with_cells(cells: usize) -> Option<Self> {
        Self::ALL.into_iter().find(|shape| shape.cells() == cells)
    }

    /// Returns the smallest IBLT sketch size that can decode `differences` differences, or `None`
    /// if none can.
    pub(crate) fn for_differences(differences: u32) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|shape| shape.capacity >= differences)
    }

    /// Returns the total number of cells in an IBLT sketch with these dimensions.
    pub(crate) fn cells(self) -> usize {
        (self.rows[0] + self.rows[1]).max(1)
    }

    /// Returns the number of set differences that an IBLT of this size decodes with high
    /// probability.
    pub(crate) fn capacity(self) -> u32 {
        self.capacity
    }

    /// Returns the distinct indices of the IBLT cells to which a key's `fingerprint` maps.
    fn cell_indices(
        self,
        codec: SketchCodec,
        fingerprint: KeyFingerprint,
    ) -> impl Iterator<Item = usize> {
        // T-8: a shorter row is the longest one wrapped around. The single cell has rows of length
        // 0. Treating those as 1 avoids a division by zero, and makes the first index 0.
        let [[a, b], [c, d]] = codec.full_row_indices(fingerprint);
        let [first, second] = self.rows.map(|row| row.max(1));
        let indices = [a % first, b % first, first + c % second, first + d % second];

        let count = if self == Self::SHORTEST { 1 } else { 4 };
        indices.into_iter().take(count)
    }

    /// Shrinks the full-size IBLT `longest` to this size by summing cells, and adds the result to
    /// `sum` (T-8).
    fn fold(self, longest: &[u64], sum: &mut [u64]) {
        let (first, second) = sum.split_at_mut(self.rows[0]);
        let (rows, _) = longest.as_chunks::<MAX_ROW_LEN>();
        for (row, sum) in rows.iter().zip([first, second]) {
            for cells in row.chunks_exact(sum.len()) {
                for (sum, cell) in sum.iter_mut().zip(cells) {
                    *sum = sum.wrapping_add(*cell);
                }
            }
        }
    }
}

/// The first 32 bits of a Merkle tree key, by which an IBLT sketch identifies an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct KeyFingerprint(pub(crate) u32);

impl KeyFingerprint {
    pub(crate) fn of(entry: &TreeEntry) -> Self {
        let [a, b, c, d, ..] = entry.key.0;
        Self(u32::from_be_bytes([a, b, c, d]))
    }

    /// Returns the 32-bit key prefix of the Merkle subtree that contains all keys with this
    /// fingerprint (their first 32 bits).
    pub(crate) fn prefix(self) -> Prefix {
        let mut key = [0; 32];
        key[..4].copy_from_slice(&self.0.to_be_bytes());
        Prefix::new(&super::TreeKey(key), 32)
    }
}

/// The hash parameters that map entries to IBLT cells and cell values, for encoding and decoding
/// sketches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SketchCodec {
    /// Key of the hash function that maps entries to IBLT cells. Both sides of a sync session must
    /// use the same key.
    key: u64,
    /// Index of the 8-byte word of an entry's content hash that determines the multiplier with
    /// which the entry is added to IBLT cells.
    hash_word: usize,
}

impl SketchCodec {
    /// Returns the IBLT hash parameters to use for the Merkle subtree at `prefix`.
    ///
    /// Every 8 levels, a different part of an entry's hash determines its multiplier in the IBLT.
    /// Two versions of an entry that collide in one sketch can thus be distinguished in a deeper
    /// subtree.
    pub(crate) fn for_subtree(self, prefix: &Prefix) -> Self {
        Self {
            hash_word: usize::from(prefix.bits() / 8) % 4,
            ..self
        }
    }

    /// Returns an entry's weight, its multiplier in IBLT cells: a non-zero 15-bit hash of its
    /// version and content hash.
    pub(crate) fn weight(self, entry: &TreeEntry) -> i16 {
        let word = u64::from_be_bytes(entry.hash.0.as_chunks().0[self.hash_word]);
        let mixed = word.wrapping_add(entry.version.0.wrapping_mul(GOLDEN_GAMMA));
        (mixed >> 49).max(1) as i16
    }

    /// Computes the IBLT sketch of `entries`, for set reconciliation.
    pub(crate) fn encode(
        self,
        entries: impl Iterator<Item = TreeEntry>,
        shape: SketchShape,
    ) -> Vec<u64> {
        let mut cells = alloc::vec![0; shape.cells()];
        for entry in entries {
            self.update(&mut cells, shape, None, Some(&entry));
        }
        cells
    }

    /// Updates an IBLT sketch for one key whose entry changes from `old` to `new`. `None` means
    /// absent.
    pub(crate) fn update(
        self,
        cells: &mut [u64],
        shape: SketchShape,
        old: Option<&TreeEntry>,
        new: Option<&TreeEntry>,
    ) {
        if let Some(entry) = old.or(new) {
            let weight = |entry: Option<&TreeEntry>| entry.map_or(0, |entry| self.weight(entry));
            let fingerprint = KeyFingerprint::of(entry);
            let change = symbol(fingerprint, weight(new) - weight(old));
            self.add(cells, shape, fingerprint, change);
        }
    }

    /// Updates the set-difference estimator for one key whose entry changes from `old` to `new`.
    pub(crate) fn update_estimator(
        self,
        estimator_cells: &mut EstimatorCells,
        old: Option<&TreeEntry>,
        new: Option<&TreeEntry>,
    ) {
        if let Some(entry) = old.or(new) {
            let index = KeyFingerprint::of(entry).0 >> (u32::BITS - ESTIMATOR_BITS);
            self.update(
                &mut estimator_cells[index as usize..][..1],
                SketchShape::SHORTEST,
                old,
                new,
            );
        }
    }

    /// Decodes the difference of two IBLT sketches by peeling, and returns the fingerprints of the
    /// differing keys in ascending order.
    ///
    /// Returns `None` if the sketch is too short or forged. A few keys that share their cells may
    /// be missing from the result. The work is bounded by the number of cells.
    pub(crate) fn decode(
        self,
        prefix: &Prefix,
        shape: SketchShape,
        mut cells: Vec<u64>,
    ) -> Option<Vec<KeyFingerprint>> {
        let mut decoded = Vec::new();
        // The cells that may be pure, that is, hold a single key.
        let mut stack: Vec<usize> = (0..cells.len()).collect();
        while let Some(index) = stack.pop() {
            let Some((fingerprint, weight)) = decode_pure_cell(cells[index]) else {
                continue;
            };

            // A sum of several symbols can look pure, and yield a spurious fingerprint. A genuine
            // one lies in the subtree, and maps to the cell in which it was found.
            let is_plausible = prefix.contains(fingerprint.prefix().first())
                && shape
                    .cell_indices(self, fingerprint)
                    .any(|cell| cell == index);
            if !is_plausible {
                continue;
            }

            // If a spurious fingerprint passes that test, its other cells yield it again with the
            // opposite sign, which cancels it. A third occurrence would restart that cycle.
            let occurrences = decoded
                .iter()
                .filter(|other| **other == fingerprint)
                .count();
            if occurrences == 2 {
                continue;
            }

            // In an honest sketch, each extracted key empties one cell permanently. Forged cells
            // could yield more keys than that, and keep the decoder busy.
            if decoded.len() == cells.len() {
                return None;
            }

            // Peel the key off all its cells, which may leave them pure.
            decoded.push(fingerprint);
            let inverse = symbol(fingerprint, weight).wrapping_neg();
            self.add(&mut cells, shape, fingerprint, inverse);
            stack.extend(shape.cell_indices(self, fingerprint));
        }
        // A cancelled fingerprint was found twice, and stays in the result once. That is harmless,
        // because the response then only states what the responder has under it.
        decoded.sort_unstable();
        decoded.dedup();

        // Keys that share their cells cannot be peeled, and leave a few cells non-zero. The other
        // keys have been found then, and the initiator notices the gap from the subtree hash. If
        // more cells remain, the sketch was too short. A key has four cells, so at least four may
        // remain, and an eighth of a long sketch. A single cell holds all keys, and must end as 0.
        let residual = cells.iter().filter(|cell| **cell != 0).count();
        let max_residual = if shape == SketchShape::SHORTEST {
            0
        } else {
            4.max(cells.len() / 8)
        };
        (residual <= max_residual).then_some(decoded)
    }

    /// Adds an entry's encoded value (its [`symbol`]) to every IBLT cell to which `fingerprint`
    /// maps.
    fn add(self, cells: &mut [u64], shape: SketchShape, fingerprint: KeyFingerprint, value: u64) {
        for index in shape.cell_indices(self, fingerprint) {
            cells[index] = cells[index].wrapping_add(value);
        }
    }

    /// Returns the cells to which a key fingerprint maps in a full-size IBLT sketch: two indices
    /// for each row (T-6).
    ///
    /// The indices in a row differ modulo 6, so they remain distinct in every folded row.
    fn full_row_indices(self, fingerprint: KeyFingerprint) -> [[usize; 2]; 2] {
        // T-7: SplitMix64.
        let mut mixed = (self.key ^ u64::from(fingerprint.0)).wrapping_add(GOLDEN_GAMMA);
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;

        // T-6: each row uses 32 bits of the hash, 16 for its first index and 16 for the distance
        // to its second. `step + step / 5 + 1` counts from 1 and skips the multiples of 6.
        let scale = |limit: usize, shift: u32| (limit * usize::from((mixed >> shift) as u16)) >> 16;
        [48, 16].map(|shift| {
            let first = scale(MAX_ROW_LEN, shift);
            let step = scale(MAX_ROW_LEN / 6 * 5, shift - 16);
            [first, (first + step + step / 5 + 1) % MAX_ROW_LEN]
        })
    }
}

/// The increment of SplitMix64, which is the constant `c` in the specification.
const GOLDEN_GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the value that an entry adds to its IBLT cells: `weight × (2^48 + fingerprint)`, from
/// which [`decode_pure_cell`] recovers both factors.
fn symbol(fingerprint: KeyFingerprint, weight: i16) -> u64 {
    (i64::from(weight) as u64).wrapping_mul(1 << 48 | u64::from(fingerprint.0))
}

/// Returns the key fingerprint and weight difference in an IBLT cell, if the cell appears to be
/// pure (to hold a single key).
fn decode_pure_cell(cell: u64) -> Option<(KeyFingerprint, i16)> {
    // A pure cell is `weight × 2^48 + weight × fingerprint`. The product fits in the low 48 bits,
    // as a signed integer, and the weight is what remains.
    let product = (cell << 16) as i64 >> 16;
    let weight = (cell.wrapping_sub(product as u64) >> 48) as i16;

    // In a sum of several symbols, the weight rarely divides the product.
    let fingerprint = u32::try_from(product.checked_div(weight.into())?).ok()?;
    (i64::from(weight) * i64::from(fingerprint) == product)
        .then_some((KeyFingerprint(fingerprint), weight))
}

/// The IBLT sketches and the set-difference estimator that a Merkle tree maintains incrementally.
#[derive(Clone)]
pub(crate) struct SketchCache {
    pub(crate) codec: SketchCodec,
    /// The cells of the cached full-size IBLT sketches: one sketch for a small tree, and one per
    /// subtree of depth [`CACHED_PREFIX_BITS`] for a large tree.
    cells: Vec<u64>,
    pub(crate) estimator_cells: Box<EstimatorCells>,
}

impl SketchCache {
    /// Creates the cache of IBLT sketches for an empty Merkle tree.
    pub(crate) fn new(seed: &[u8; 32]) -> Self {
        let [a, b, c, d, e, f, g, h, ..] = *seed;
        let key = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
        Self {
            codec: SketchCodec { key, hash_word: 0 },
            cells: alloc::vec![0; MAX_CELLS],
            estimator_cells: Box::new([0; _]),
        }
    }

    /// Updates the cached IBLT sketches for one key whose entry changes from `old` to `new`.
    ///
    /// Returns `true` if the cache has the wrong granularity for a tree of `len` entries, in which
    /// case the caller must [`rebuild`](Self::rebuild) it.
    #[must_use]
    pub(crate) fn update(
        &mut self,
        old: Option<&TreeEntry>,
        new: Option<&TreeEntry>,
        len: usize,
    ) -> bool {
        self.add(old, new);
        // The hysteresis avoids repeated rebuilds of a tree whose size is near the threshold.
        if self.is_large() {
            len < LARGE_TREE_LEN / 2
        } else {
            len >= LARGE_TREE_LEN
        }
    }

    /// Recomputes the cached IBLT sketches from all `len` entries of the Merkle tree.
    pub(crate) fn rebuild<'a>(&mut self, entries: impl Iterator<Item = &'a TreeEntry>, len: usize) {
        let cell_count = if len >= LARGE_TREE_LEN {
            MAX_CELLS << CACHED_PREFIX_BITS
        } else {
            MAX_CELLS
        };
        self.cells.clear();
        self.cells.resize(cell_count, 0);
        self.estimator_cells.fill(0);

        for entry in entries {
            self.add(None, Some(entry));
        }
    }

    /// Returns `true` if the IBLT sketch of the subtree at `prefix` can be derived from the cached
    /// sketches.
    pub(crate) fn is_cached(&self, prefix: &Prefix) -> bool {
        prefix.bits() <= self.cached_bits()
    }

    /// Returns the IBLT sketch of a subtree, or `None` if it is not cached and needs
    /// [`SketchCodec::encode`].
    pub(crate) fn get(&self, prefix: &Prefix, shape: SketchShape) -> Option<Vec<u64>> {
        // The sketch is the sum of those of `count` adjacent cached subtrees, starting at `first`.
        let bits = self.cached_bits();
        let extra_bits = bits.checked_sub(prefix.bits())?;
        let first = usize::from(prefix.first().0[0]) >> (8 - bits);
        let count = 1_usize << extra_bits;

        // A single cell has no rows to fold into. But each cell of the estimator is the single-cell
        // sketch of a small subtree, so those can be summed instead.
        if shape == SketchShape::SHORTEST {
            let estimator_cells = self
                .estimator_cells
                .chunks_exact(self.estimator_cells.len() >> bits)
                .skip(first)
                .take(count)
                .flatten();
            return Some(alloc::vec![
                estimator_cells.fold(0, |sum, cell| sum.wrapping_add(*cell))
            ]);
        }

        let mut sum = alloc::vec![0; shape.cells()];
        let (sketches, _) = self.cells.as_chunks::<MAX_CELLS>();
        for cells in sketches.iter().skip(first).take(count) {
            shape.fold(cells, &mut sum);
        }
        Some(sum)
    }

    fn is_large(&self) -> bool {
        self.cells.len() > MAX_CELLS
    }

    /// Returns the depth of the Merkle subtrees whose IBLT sketches are cached.
    fn cached_bits(&self) -> u16 {
        if self.is_large() {
            CACHED_PREFIX_BITS
        } else {
            0
        }
    }

    /// Applies the change of one key to the cached sketch that covers it, and to the estimator.
    fn add(&mut self, old: Option<&TreeEntry>, new: Option<&TreeEntry>) {
        let first_byte = old.or(new).map_or(0, |entry| usize::from(entry.key.0[0]));
        let subtree = if self.is_large() {
            first_byte >> (8 - CACHED_PREFIX_BITS)
        } else {
            0
        };

        self.codec.update(
            &mut self.cells[subtree * MAX_CELLS..][..MAX_CELLS],
            SketchShape::LONGEST,
            old,
            new,
        );
        self.codec
            .update_estimator(&mut self.estimator_cells, old, new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::data::{EntryHash, EntryVersion, TreeKey};

    fn entry(seed: u64, version: u64) -> TreeEntry {
        let hash = |n: u64| crate::crypto::sha256(&[&n.to_be_bytes()]);
        TreeEntry {
            key: TreeKey(hash(seed)),
            version: EntryVersion(version),
            hash: EntryHash(hash(seed ^ version << 32)),
        }
    }

    #[test]
    fn iblt_decodes_as_many_differences_as_its_rated_capacity() {
        let codec = SketchCache::new(&[7; 32]).codec;
        for shape in SketchShape::ALL {
            let mut decoded = 0;
            for run in 0..200 {
                let mut sum = alloc::vec![0; shape.cells()];
                for seed in 0..u64::from(shape.capacity) {
                    let (old, new) = (entry(run << 8 | seed, 5), entry(run << 8 | seed, 6));
                    // Cycle through an insertion, a removal and an update.
                    let (old, new) = [
                        (None, Some(&new)),
                        (Some(&old), None),
                        (Some(&old), Some(&new)),
                    ][seed as usize % 3];
                    codec.update(&mut sum, shape, old, new);
                }
                let found = codec.decode(&Prefix::ALL, shape, sum);
                decoded +=
                    u32::from(found.is_some_and(|found| found.len() == shape.capacity as usize));
            }
            assert!(decoded >= 196, "{shape:?}: {decoded} of 200");
        }
    }

    #[test]
    fn entries_colliding_in_iblt_do_not_collide_in_iblt_of_deeper_merkle_subtree() {
        let codec = SketchCache::new(&[7; 32]).codec;
        let old = entry(1, 1);
        let twin = |new: &TreeEntry| codec.weight(new) == codec.weight(&old);
        let new = (2..1 << 20)
            .map(|version| entry(1, version))
            .find(twin)
            .expect("one in 32,768 versions has the same weight");
        let below = codec.for_subtree(&Prefix::new(&old.key, 9));
        assert_ne!(below.weight(&new), below.weight(&old));
    }

    #[test]
    fn small_iblt_equals_full_size_iblt_folded_to_its_size() {
        let codec = SketchCache::new(&[7; 32]).codec;
        let entries = || (0..1_000).map(|seed| entry(seed, 1));
        let longest = codec.encode(entries(), SketchShape::LONGEST);
        for shape in &SketchShape::ALL[1..] {
            let mut folded = alloc::vec![0; shape.cells()];
            shape.fold(&longest, &mut folded);
            assert_eq!(
                (SketchShape::with_cells(shape.cells()), folded),
                (Some(*shape), codec.encode(entries(), *shape))
            );
        }
    }
}

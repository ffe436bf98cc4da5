//! Reconciliation with the riblt crate's rateless invertible Bloom lookup tables, over either ids
//! or whole entries.

use interbot::internal::protocol::data::TreeEntry;
use riblt::{CodedSymbol, RandomMapping, RatelessIBLT, Symbol, UnmanagedRatelessIBLT};

use super::data::{Dataset, Difference, MAX_DIFFERENCE, SIGNED_ENTRY_LEN};
use super::{Reconciler, SyncCost, median_time};

/// The number of coded symbols in each rateless invertible Bloom lookup table (IBLT). Decoding
/// needs about 1.4 symbols per differing item, and an outdated entry counts as two items.
const SYMBOLS: usize = 4 * MAX_DIFFERENCE;

/// The form in which a key-value entry is inserted into a rateless invertible Bloom lookup table.
pub(crate) trait Item: Symbol {
    fn from_entry(entry: &TreeEntry) -> Self;
}

/// A fixed-size item of an invertible Bloom lookup table: an entry's 32-byte hash, or its 72-byte
/// key, version and hash.
#[derive(Clone, Debug)]
pub(crate) struct Bytes<const LEN: usize>([u8; LEN]);

impl<const LEN: usize> Symbol for Bytes<LEN> {
    const BYTE_ARRAY_LENGTH: usize = LEN;

    fn encode_to_bytes(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn decode_from_bytes(bytes: &Vec<u8>) -> Self {
        Self(bytes[..].try_into().expect("a symbol has a fixed length"))
    }
}

impl Item for Bytes<32> {
    fn from_entry(entry: &TreeEntry) -> Self {
        Self(entry.hash.0)
    }
}

impl Item for Bytes<{ TreeEntry::LEN }> {
    fn from_entry(entry: &TreeEntry) -> Self {
        Self(entry.to_bytes())
    }
}

/// The benchmark's [`Reconciler`] that syncs two replicas with rateless invertible Bloom lookup
/// tables over items of type `T`.
pub(crate) struct Rateless<'a, T: Item> {
    data: &'a Dataset,
    /// The invertible Bloom lookup table of the full data set. Such tables are linear, so each
    /// replica's table is derived from this one by adding and removing items.
    all: Vec<CodedSymbol<T>>,
}

impl<'a, T: Item> Rateless<'a, T> {
    pub(crate) fn new(data: &'a Dataset) -> Self {
        Self {
            data,
            all: sketch(data.entries.iter().map(T::from_entry).collect()),
        }
    }

    /// Returns the invertible Bloom lookup table of a replica that has the full data set, minus
    /// `removed` and plus `added`.
    fn side(&self, removed: &[T], added: &[T]) -> Vec<CodedSymbol<T>> {
        let (removed, added) = (sketch(removed.to_vec()), sketch(added.to_vec()));
        let changes = removed.iter().zip(&added);
        self.all
            .iter()
            .zip(changes)
            .map(|(all, (removed, added))| all.collapse(removed).combine(added))
            .collect()
    }
}

impl<T: Item> Reconciler for Rateless<'_, T> {
    fn reconcile(&mut self, difference: &Difference, repetitions: usize) -> SyncCost {
        let newest = |indices: &[usize]| {
            indices
                .iter()
                .map(|index| T::from_entry(&self.data.entries[*index]))
                .collect::<Vec<_>>()
        };
        let older: Vec<T> = difference
            .initiator_outdated
            .iter()
            .map(|index| T::from_entry(&self.data.older(*index)))
            .collect();
        let responder = self.side(&newest(&difference.responder_lacks), &[]);
        let initiator = self.side(
            &newest(
                &[
                    &difference.initiator_lacks[..],
                    &difference.initiator_outdated,
                ]
                .concat(),
            ),
            &older,
        );
        let differing = [
            newest(&difference.to_fetch()),
            newest(&difference.to_push()),
            older,
        ]
        .concat();
        let symbols = min_symbols(&differing);
        let cpu = median_time(repetitions, || {
            let mut left = UnmanagedRatelessIBLT::new();
            left.coded_symbols = initiator
                .iter()
                .zip(&responder)
                .take(symbols)
                .map(|(interbot, baseline)| interbot.collapse(baseline))
                .collect();
            let found = left.peel_all_symbols().len();
            assert!(
                left.is_empty() && found == differing.len(),
                "riblt did not find the whole difference"
            );
        });

        // Each symbol is a sum, an 8-byte checksum and a varint count. A 4-byte request and a
        // 32-byte root hash precede them.
        let sketch: usize = responder[..symbols]
            .iter()
            .map(|symbol| T::BYTE_ARRAY_LENGTH + 8 + varint_len(symbol.count))
            .sum();
        let sketch = 4 + 32 + sketch;
        let (fetch, push) = (difference.to_fetch().len(), difference.to_push().len());
        if T::BYTE_ARRAY_LENGTH == TreeEntry::LEN {
            SyncCost {
                bytes: sketch + push * TreeEntry::LEN,
                signed_bytes: sketch + fetch * (32 + SIGNED_ENTRY_LEN) + push * SIGNED_ENTRY_LEN,
                round_trips: 1 + usize::from(push > 0),
                cpu,
            }
        } else {
            SyncCost {
                bytes: sketch + fetch * (32 + TreeEntry::LEN) + push * TreeEntry::LEN,
                signed_bytes: sketch + fetch * (32 + SIGNED_ENTRY_LEN) + push * SIGNED_ENTRY_LEN,
                round_trips: 1 + usize::from(fetch + push > 0),
                cpu,
            }
        }
    }
}

fn sketch<T: Item>(items: Vec<T>) -> Vec<CodedSymbol<T>> {
    let mut sketch = RatelessIBLT::new(items);
    sketch.extend_coded_symbols(SYMBOLS - 1);
    sketch.coded_symbols.truncate(SYMBOLS);
    sketch.coded_symbols
}

/// Returns the smallest number of coded symbols from which a rateless invertible Bloom lookup table
/// can recover `items`. Decoding is simulated, because the riblt crate's decoder is too slow for a
/// search.
fn min_symbols<T: Item>(items: &[T]) -> usize {
    let indices: Vec<Vec<usize>> = items
        .iter()
        .map(|item| {
            RandomMapping::new(item)
                .take_while(|cell| *cell < SYMBOLS)
                .collect()
        })
        .collect();
    let decodes = |symbols: usize| {
        // For each symbol, the number of its items and the XOR of their indices.
        let mut cells = vec![(0_usize, 0_usize); symbols];
        let within = |item: usize| {
            indices[item]
                .iter()
                .copied()
                .take_while(move |cell| *cell < symbols)
        };
        for item in 0..items.len() {
            for cell in within(item) {
                cells[cell] = (cells[cell].0 + 1, cells[cell].1 ^ item);
            }
        }
        let mut pure_cells: Vec<usize> = (0..symbols).filter(|cell| cells[*cell].0 == 1).collect();
        let mut left = items.len();
        while let Some(cell) = pure_cells.pop() {
            let (count, item) = cells[cell];
            if count == 1 {
                left -= 1;
                for cell in within(item) {
                    cells[cell] = (cells[cell].0 - 1, cells[cell].1 ^ item);
                    if cells[cell].0 == 1 {
                        pure_cells.push(cell);
                    }
                }
            }
        }
        left == 0
    };
    // A sketch that decodes still decodes with more symbols, so binary search applies.
    let (mut low, mut high) = (items.len().max(1), SYMBOLS);
    while low < high {
        let middle = usize::midpoint(low, high);
        if decodes(middle) {
            high = middle
        } else {
            low = middle + 1
        }
    }
    low
}

/// Returns the length of `count` as a zigzag-encoded varint.
fn varint_len(count: i64) -> usize {
    let zigzag = (count << 1 ^ count >> 63).cast_unsigned();
    (64 - zigzag.leading_zeros() as usize).div_ceil(7).max(1)
}

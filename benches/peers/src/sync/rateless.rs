//! riblt: a rateless sketch of ids, or of whole entries.

use interbot::protocol::data::TreeEntry;
use riblt::{CodedSymbol, RandomMapping, RatelessIBLT, Symbol, UnmanagedRatelessIBLT};

use super::data::{Dataset, Difference, MAX_DIFFERENCE, SIGNED_ENTRY_LEN};
use super::{Reconciler, SyncCost, median_time};

/// Enough for the largest difference: two ids for each outdated entry, 1.4 symbols for each id.
const SYMBOLS: usize = 4 * MAX_DIFFERENCE;

/// What is put into the sketch.
pub(crate) trait Item: Symbol {
    fn from_entry(entry: &TreeEntry) -> Self;
}

#[derive(Clone, Debug)]
pub(crate) struct Bytes<const LEN: usize>([u8; LEN]);

impl<const LEN: usize> Symbol for Bytes<LEN> {
    const BYTE_ARRAY_LENGTH: usize = LEN;

    fn encode_to_bytes(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn decode_from_bytes(bytes: &Vec<u8>) -> Self {
        Self(bytes[..].try_into().expect("as long as it was"))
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

pub(crate) struct Rateless<'a, T: Item> {
    data: &'a Dataset,
    /// The sketch of all entries; it is linear, so a side's is made of it and the sketch of its
    /// changes.
    all: Vec<CodedSymbol<T>>,
}

impl<'a, T: Item> Rateless<'a, T> {
    pub(crate) fn new(data: &'a Dataset) -> Self {
        Self {
            data,
            all: sketch(data.entries.iter().map(T::from_entry).collect()),
        }
    }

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
                "the whole difference is found"
            );
        });

        // A sum, its hash of 8 bytes, and a count as a variable-length number; before them the
        // question, and a root's hash.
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

/// The fewest symbols that decode to these items: the crate's decoder is too slow to be asked for
/// each length.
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
        // The number of items in each symbol, and the exclusive or of which they are.
        let mut cells = vec![(0_usize, 0_usize); symbols];
        let within = |item: usize| {
            indices[item]
                .iter()
                .copied()
                .take_while(move |cell| *cell < symbols)
        };
        for item in 0..items.len() {
            within(item).for_each(|cell| cells[cell] = (cells[cell].0 + 1, cells[cell].1 ^ item));
        }
        let mut pure_cells: Vec<usize> = (0..symbols).filter(|cell| cells[*cell].0 == 1).collect();
        let mut left = items.len();
        while let Some(cell) = pure_cells.pop() {
            let (count, item) = cells[cell];
            if count == 1 {
                left -= 1;
                for cell in within(item) {
                    cells[cell] = (cells[cell].0 - 1, cells[cell].1 ^ item);
                    pure_cells.extend((cells[cell].0 == 1).then_some(cell));
                }
            }
        }
        left == 0
    };
    // One that decodes still does when it is longer.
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

fn varint_len(count: i64) -> usize {
    let zigzag = (count << 1 ^ count >> 63).cast_unsigned();
    (64 - zigzag.leading_zeros() as usize).div_ceil(7).max(1)
}

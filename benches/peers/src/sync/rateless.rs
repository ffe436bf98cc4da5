//! riblt: a rateless sketch of ids, or of whole entries.

use interbot::protocol::data::TreeEntry;
use riblt::{CodedSymbol, RandomMapping, RatelessIBLT, Symbol, UnmanagedRatelessIBLT};

use super::data::{Data, Difference, HEADER_BYTES, MOST};
use super::{Seen, Subject, median_time};

/// Enough for the largest difference: two ids for each outdated entry, 1.4 symbols for each id.
const SYMBOLS: usize = 4 * MOST;

/// What is put into the sketch.
pub(crate) trait Item: Symbol {
    fn of(entry: &TreeEntry) -> Self;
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
    fn of(entry: &TreeEntry) -> Self {
        Self(entry.hash.0)
    }
}

impl Item for Bytes<{ TreeEntry::LEN }> {
    fn of(entry: &TreeEntry) -> Self {
        Self(entry.to_bytes())
    }
}

pub(crate) struct Rateless<'a, T: Item> {
    data: &'a Data,
    /// The sketch of all entries; it is linear, so a side's is made of it and the sketch of its changes.
    all: Vec<CodedSymbol<T>>,
}

impl<'a, T: Item> Rateless<'a, T> {
    pub(crate) fn new(data: &'a Data) -> Self {
        Self {
            data,
            all: sketch(data.entries.iter().map(T::of).collect()),
        }
    }

    fn side(&self, gone: &[T], there: &[T]) -> Vec<CodedSymbol<T>> {
        let (gone, there) = (sketch(gone.to_vec()), sketch(there.to_vec()));
        let changes = gone.iter().zip(&there);
        self.all
            .iter()
            .zip(changes)
            .map(|(all, (gone, there))| all.collapse(gone).combine(there))
            .collect()
    }
}

impl<T: Item> Subject for Rateless<'_, T> {
    fn reconcile(&mut self, difference: &Difference, repetitions: usize) -> Seen {
        let newest = |places: &[usize]| {
            places
                .iter()
                .map(|place| T::of(&self.data.entries[*place]))
                .collect::<Vec<_>>()
        };
        let older: Vec<T> = difference
            .asker_older
            .iter()
            .map(|place| T::of(&self.data.older(*place)))
            .collect();
        let holder = self.side(&newest(&difference.holder_lacks), &[]);
        let asker = self.side(
            &newest(&[&difference.asker_lacks[..], &difference.asker_older].concat()),
            &older,
        );
        let differing = [
            newest(&difference.to_fetch()),
            newest(&difference.to_push()),
            older,
        ]
        .concat();
        let symbols = needed(&differing);
        let cpu = median_time(repetitions, || {
            let mut left = UnmanagedRatelessIBLT::new();
            left.coded_symbols = asker
                .iter()
                .zip(&holder)
                .take(symbols)
                .map(|(ours, theirs)| ours.collapse(theirs))
                .collect();
            let found = left.peel_all_symbols().len();
            assert!(
                left.is_empty() && found == differing.len(),
                "the whole difference is found"
            );
        });

        // A sum, its hash of 8 bytes, and a count as a variable-length number; before them the question, and a root's hash.
        let sketch: usize = holder[..symbols]
            .iter()
            .map(|symbol| T::BYTE_ARRAY_LENGTH + 8 + number_bytes(symbol.count))
            .sum();
        let sketch = 4 + 32 + sketch;
        let (fetch, push) = (difference.to_fetch().len(), difference.to_push().len());
        if T::BYTE_ARRAY_LENGTH == TreeEntry::LEN {
            Seen {
                bytes: sketch + push * TreeEntry::LEN,
                signed_bytes: sketch + fetch * (32 + HEADER_BYTES) + push * HEADER_BYTES,
                trips: 1 + usize::from(push > 0),
                cpu,
            }
        } else {
            Seen {
                bytes: sketch + fetch * (32 + TreeEntry::LEN) + push * TreeEntry::LEN,
                signed_bytes: sketch + fetch * (32 + HEADER_BYTES) + push * HEADER_BYTES,
                trips: 1 + usize::from(fetch + push > 0),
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

/// The fewest symbols that decode to these items: the crate's decoder is too slow to be asked for each length.
fn needed<T: Item>(items: &[T]) -> usize {
    let places: Vec<Vec<usize>> = items
        .iter()
        .map(|item| {
            RandomMapping::new(item)
                .take_while(|at| *at < SYMBOLS)
                .collect()
        })
        .collect();
    let decodes = |symbols: usize| {
        // The number of items in each symbol, and the exclusive or of which they are.
        let mut cells = vec![(0_usize, 0_usize); symbols];
        let within = |item: usize| {
            places[item]
                .iter()
                .copied()
                .take_while(move |at| *at < symbols)
        };
        for item in 0..items.len() {
            within(item).for_each(|at| cells[at] = (cells[at].0 + 1, cells[at].1 ^ item));
        }
        let mut single: Vec<usize> = (0..symbols).filter(|at| cells[*at].0 == 1).collect();
        let mut left = items.len();
        while let Some(at) = single.pop() {
            let (count, item) = cells[at];
            if count == 1 {
                left -= 1;
                for at in within(item) {
                    cells[at] = (cells[at].0 - 1, cells[at].1 ^ item);
                    single.extend((cells[at].0 == 1).then_some(at));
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

fn number_bytes(count: i64) -> usize {
    let zigzag = (count << 1 ^ count >> 63).cast_unsigned();
    (64 - zigzag.leading_zeros() as usize).div_ceil(7).max(1)
}

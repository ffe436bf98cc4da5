//! Benchmarks Merkle-tree sync alone: in memory, with both sides on one thread, and without
//! signatures.
//!
//! Prints CSV with the medians of each setting. `README.md` describes the method and the columns.

use std::hint::black_box;

use interbot::Output;
use interbot::bytes::Bytes;
use interbot::merkle::{
    EntryHash, EntryVersion, ReceivedEntry, SyncAction, SyncInitiator, SyncOutcome, SyncReply,
    SyncStore, Tree, TreeEntry, TreeKey, respond,
};
use interbot_testkit::timing::{cpu_nanos, is_test, median};

const TREE_SIZES: [usize; 4] = [1_000, 10_000, 100_000, 1_000_000];
const DIFFERENCES: [usize; 6] = [0, 1, 10, 100, 1_000, 10_000];
/// The number of sessions per setting.
const ROUNDS: usize = 21;

/// A store whose payloads are the 72-byte tree entries themselves.
#[derive(Clone)]
struct Store(Tree);

impl Store {
    fn merge(&mut self, entries: Vec<ReceivedEntry>) {
        for received in entries {
            self.0.insert(received.entry);
        }
    }
}

impl SyncStore for Store {
    fn tree(&mut self) -> &mut Tree {
        &mut self.0
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        Bytes::copy_from_slice(&entry.to_bytes())
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        let payload = bytes.first_chunk()?;
        Some(ReceivedEntry {
            entry: TreeEntry::from_bytes(payload),
            payload: Bytes::copy_from_slice(payload),
        })
    }
}

fn entry(number: u64, version: u64) -> TreeEntry {
    let key = blake3::hash(&number.to_be_bytes()).into();
    TreeEntry {
        key: TreeKey(key),
        version: EntryVersion(version),
        hash: EntryHash(blake3::keyed_hash(&key, &version.to_be_bytes()).into()),
    }
}

/// The messages of a session, in both directions.
#[derive(Default)]
struct Traffic {
    bytes: usize,
    round_trips: usize,
}

struct Replicas {
    initiator: Store,
    responder: Store,
    /// The number of writes so far, which selects the next key and version.
    writes: u64,
}

impl Replicas {
    fn new(size: usize) -> Self {
        let entries = (0..size as u64).map(|number| entry(number, 0)).collect();
        let store = Store(Tree::build([7; 32], entries));
        Self {
            initiator: store.clone(),
            responder: store,
            writes: 0,
        }
    }

    /// Overwrites `count` entries, at each side in turn.
    fn diverge(&mut self, count: usize) {
        for index in 0..count {
            let Store(tree) = match index % 2 {
                0 => &mut self.responder,
                _ => &mut self.initiator,
            };
            self.writes += 1;
            tree.insert(entry(self.writes % tree.len() as u64, self.writes));
        }

        // Hashes are computed lazily. Bots have announced their roots before a session starts.
        assert_eq!(self.are_equal(), count == 0);
    }

    fn are_equal(&mut self) -> bool {
        self.initiator.0.root() == self.responder.0.root()
    }

    /// Counts the differences with a list of all hashes. This is a lower bound for such a protocol:
    /// it relies on equal sets of keys, and neither transfers nor merges an entry.
    fn compare_all_hashes(&self) -> usize {
        let message: Vec<EntryHash> = self.initiator.0.iter().map(|entry| entry.hash).collect();
        let pairs = self.responder.0.iter().zip(black_box(message));
        pairs.filter(|(entry, hash)| entry.hash != *hash).count()
    }

    /// Runs a session. All requests that wait at one time share a round trip.
    fn sync(&mut self) -> Traffic {
        let mut session = SyncInitiator::new(&mut self.initiator, 0);
        let mut requests = self.drain(&mut session);
        let mut traffic = Traffic::default();

        while !requests.is_empty() {
            traffic.round_trips += 1;
            for request in std::mem::take(&mut requests) {
                traffic.bytes += request.len();
                match respond(&mut self.responder, &request).expect("the store is correct") {
                    SyncReply::Send(response) => {
                        traffic.bytes += response.len();
                        let handled = session.handle(&mut self.initiator, &response);
                        handled.expect("the session is waiting");
                        requests.extend(self.drain(&mut session));
                    }
                    SyncReply::Merge(entries) => self.responder.merge(entries),
                    SyncReply::Reject(error) => panic!("invalid request: {error}"),
                }
            }
        }

        assert!(self.are_equal());
        traffic
    }

    /// Merges what the initiator has received, and returns its new requests.
    fn drain(&mut self, session: &mut SyncInitiator) -> Vec<Bytes> {
        let mut requests = Vec::new();
        while let Output::Do(action) = session.poll() {
            match action {
                SyncAction::Send(request) => requests.push(request),
                SyncAction::Merge(entries) => self.initiator.merge(entries),
                SyncAction::Finished(outcome) => assert_eq!(outcome, Ok(SyncOutcome::Converged)),
            }
        }
        requests
    }
}

struct Sample {
    traffic: Traffic,
    micros: f64,
    all_hashes_micros: f64,
}

impl Sample {
    fn take(replicas: &mut Replicas, differences: usize) -> Self {
        replicas.diverge(differences);

        let start = cpu_nanos();
        assert_eq!(replicas.compare_all_hashes(), differences);
        let compared = cpu_nanos();
        let traffic = replicas.sync();
        let synced = cpu_nanos();

        Self {
            traffic,
            micros: (synced - compared) / 1e3,
            all_hashes_micros: (compared - start) / 1e3,
        }
    }
}

fn print_row(size: usize, differences: usize, samples: &[Sample]) {
    let median_of = |value: fn(&Sample) -> f64| median(samples.iter().map(value).collect());
    let difference_bytes = differences * TreeEntry::LEN;
    let all_hashes_bytes = size * size_of::<EntryHash>() + difference_bytes;
    println!(
        "{size},{differences},{},{},{difference_bytes},{all_hashes_bytes},{:.1},{:.4}",
        median_of(|sample| sample.traffic.round_trips as f64),
        median_of(|sample| sample.traffic.bytes as f64),
        median_of(|sample| sample.micros),
        median_of(|sample| sample.micros / sample.all_hashes_micros),
    );
}

fn main() {
    let sizes = if is_test() {
        &TREE_SIZES[..1]
    } else {
        &TREE_SIZES
    };

    println!(
        "entries,differences,round_trips,bytes,difference_bytes,all_hashes_bytes,\
         time_us,time_vs_all_hashes"
    );
    for &size in sizes {
        let mut replicas = Replicas::new(size);
        for differences in DIFFERENCES.into_iter().filter(|&count| count <= size) {
            let samples: Vec<_> = (0..ROUNDS)
                .map(|_| Sample::take(&mut replicas, differences))
                .collect();
            print_row(size, differences, &samples);
        }
    }
}

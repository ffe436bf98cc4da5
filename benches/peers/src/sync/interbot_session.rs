//! Runs interbot's sync sessions in memory for the benchmarks, from the first request until both
//! replicas have the same Merkle root.

use bytes::Bytes;
use interbot::merkle::{
    ReceivedEntry, SyncInitiator, SyncOutcome, SyncStore, Tree, TreeEntry, respond,
};

use super::data::{Dataset, Difference, entry_of};
use super::{SyncCost, evict_caches, median};
use crate::timing::cpu_nanos;

/// The number of round trips after which the benchmark considers a sync session stuck.
const MAX_ROUND_TRIPS: usize = 1000;

/// What the initiator of a sync session knows in advance about the number of entries in which the
/// replicas differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The sync initiator has no estimate of how many entries differ between the replicas.
    Unknown,
    /// The sync initiator correctly predicts how many entries differ, as if as many had differed in
    /// its previous session.
    Expected,
}

impl Hint {
    pub(crate) const ALL: [Self; 2] = [Self::Unknown, Self::Expected];

    /// Returns the label that shows, in the name of a benchmark result, whether the sync initiator
    /// had an estimate of the number of differing entries.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Unknown => "",
            Self::Expected => "expected_",
        }
    }

    /// Returns the expected number of differing entries to pass to [`SyncInitiator::start`].
    fn expected_differences(self, difference: &Difference) -> u32 {
        match self {
            Self::Unknown => 0,
            Self::Expected => (difference.to_fetch().len() + difference.to_push().len()) as u32,
        }
    }
}

/// A minimal [`SyncStore`] for benchmarks, which regenerates each entry's bytes on demand instead
/// of storing them.
struct Store<'a> {
    data: &'a Dataset,
    tree: Tree,
    /// Whether the sync session transfers complete signed entries, instead of only their 72-byte
    /// key, version and hash.
    signed: bool,
}

impl Store<'_> {
    fn merge(&mut self, received: &[ReceivedEntry]) {
        for received in received {
            self.tree.insert(received.entry);
        }
    }
}

impl SyncStore for Store<'_> {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Option<Bytes> {
        Some(if self.signed {
            self.data.signed_entry(entry.version)
        } else {
            Bytes::copy_from_slice(&entry.to_bytes())
        })
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        let received = |entry, signed_entry: &[u8]| ReceivedEntry {
            entry,
            payload: Bytes::copy_from_slice(signed_entry),
        };
        if self.signed {
            bytes
                .first_chunk()
                .map(|signed_entry| received(entry_of(signed_entry), signed_entry))
        } else {
            bytes
                .first_chunk()
                .map(|signed_entry| received(TreeEntry::from_bytes(signed_entry), signed_entry))
        }
    }
}

/// The bytes and round trips that one sync session needed.
pub(crate) struct Session {
    pub(crate) bytes: usize,
    pub(crate) round_trips: usize,
    responses: Vec<Bytes>,
}

/// The benchmark fixture for interbot's sync: two replicas of a data set, which are made to differ
/// and then reconciled.
pub(crate) struct Interbot<'a> {
    initiator: Store<'a>,
    responder: Store<'a>,
    /// The size of the largest sync request or response so far, in bytes.
    pub(crate) longest: usize,
}

impl<'a> Interbot<'a> {
    pub(crate) fn new(data: &'a Dataset) -> Self {
        let tree = Tree::build([5; 32], data.entries.clone());
        let store = |tree| Store {
            data,
            tree,
            signed: false,
        };
        Self {
            initiator: store(tree.clone()),
            responder: store(tree),
            longest: 0,
        }
    }

    /// Makes two replicas differ by `difference`, syncs them and returns the cost, with the median
    /// CPU time of `repetitions` runs. Panics unless the replicas converge.
    pub(crate) fn reconcile(
        &mut self,
        difference: &Difference,
        hint: Hint,
        repetitions: usize,
    ) -> SyncCost {
        let mut cost = SyncCost::default();
        let expected_differences = hint.expected_differences(difference);
        let times = (0..repetitions).map(|_| {
            self.apply_difference(difference);
            evict_caches();
            let start = cpu_nanos();
            let session = self.session(expected_differences);
            let time = cpu_nanos() - start;
            (cost.bytes, cost.round_trips) = (session.bytes, session.round_trips);
            self.assert_converged(difference);
            time
        });
        cost.cpu = median(times.collect());
        self.apply_difference(difference);
        (self.initiator.signed, self.responder.signed) = (true, true);
        cost.signed_bytes = self.session(expected_differences).bytes;
        (self.initiator.signed, self.responder.signed) = (false, false);
        self.assert_converged(difference);
        self.restore(difference);
        cost
    }

    /// Syncs two replicas that differ by `difference` in one session, whose initiator has no
    /// estimate of the number of differing entries.
    pub(crate) fn reconcile_once(&mut self, difference: &Difference) -> Session {
        self.apply_difference(difference);
        let session = self.session(0);
        self.assert_converged(difference);
        self.restore(difference);
        session
    }

    /// Replays a sync session once for each bit of its responses, with that bit flipped. Returns
    /// the number of replays, and how many of them made the initiator accept an entry that the
    /// responder does not have.
    pub(crate) fn forge(&mut self, difference: &Difference, hint: Hint) -> (usize, usize) {
        let expected_differences = hint.expected_differences(difference);
        self.apply_difference(difference);
        let honest = self.session(expected_differences).responses;
        let accepted = self.replay(difference, expected_differences, &honest).len();
        assert_eq!(
            accepted,
            difference.to_fetch().len(),
            "replaying the unmodified responses did not yield all entries"
        );
        let bits = honest
            .iter()
            .enumerate()
            .flat_map(|(index, response)| (0..8 * response.len()).map(move |bit| (index, bit)));
        let (mut forged, mut accepted_forgeries) = (0, 0);
        for (index, bit) in bits {
            let mut responses = honest.clone();
            let mut response = responses[index].to_vec();
            response[bit / 8] ^= 1 << (bit % 8);
            responses[index] = response.into();
            let accepted = self.replay(difference, expected_differences, &responses);
            forged += 1;
            accepted_forgeries += usize::from(
                accepted
                    .iter()
                    .any(|entry| self.responder.tree.get(&entry.key) != Some(*entry)),
            );
        }
        self.apply_difference(difference);
        self.restore(difference);
        (forged, accepted_forgeries)
    }

    /// Starts a sync session, feeds the recorded `responses` to its initiator, and returns the
    /// entries that the initiator accepts.
    fn replay(
        &mut self,
        difference: &Difference,
        expected_differences: u32,
        responses: &[Bytes],
    ) -> Vec<TreeEntry> {
        self.apply_difference(difference);
        let mut initiator = SyncInitiator::default();
        let (mut requests, mut accepted) = (Vec::new(), Vec::new());
        initiator.start(&mut self.initiator, expected_differences, &mut requests);
        for response in responses {
            // Skip a rejected response and continue with the next one.
            let Ok(progress) =
                initiator.handle_response(&mut self.initiator, response, &mut requests)
            else {
                continue;
            };
            self.initiator.merge(&progress.received);
            accepted.extend(progress.received.iter().map(|received| received.entry));
        }
        accepted
    }

    /// Returns the CPU time of a sync session between identical replicas with warm CPU caches, in
    /// nanoseconds.
    pub(crate) fn equal_nanos(&mut self) -> f64 {
        const SESSIONS: usize = 1000;
        let time = || {
            let start = cpu_nanos();
            for _ in 0..SESSIONS {
                self.session(0);
            }
            (cpu_nanos() - start) / SESSIONS as f64
        };
        median(core::iter::repeat_with(time).take(9).collect())
    }

    /// Runs one sync session until the replicas converge. A batch of requests and all its responses
    /// count as one round trip.
    fn session(&mut self, expected_differences: u32) -> Session {
        let mut initiator = SyncInitiator::default();
        let (mut requests, mut responses) = (Vec::new(), Vec::new());
        let mut session = Session {
            bytes: 0,
            round_trips: 0,
            responses: Vec::new(),
        };
        let mut outcome = None;
        initiator.start(&mut self.initiator, expected_differences, &mut requests);
        while !requests.is_empty() {
            session.round_trips += 1;
            assert!(
                session.round_trips < MAX_ROUND_TRIPS,
                "the session does not terminate"
            );
            for request in requests.drain(..) {
                session.bytes += request.len();
                self.longest = self.longest.max(request.len());
                let uploaded = respond(&mut self.responder, &request, &mut responses)
                    .expect("the request is well-formed");
                self.responder.merge(&uploaded);
            }
            for response in responses.drain(..) {
                session.bytes += response.len();
                self.longest = self.longest.max(response.len());
                let progress = initiator
                    .handle_response(&mut self.initiator, &response, &mut requests)
                    .expect("the response is well-formed");
                self.initiator.merge(&progress.received);
                outcome = outcome.or(progress.outcome);
                session.responses.push(response);
            }
        }
        assert_eq!(
            outcome,
            Some(SyncOutcome::Converged),
            "the session did not converge"
        );
        session
    }

    /// Makes two identical replicas differ by `difference`, by removing entries or replacing them
    /// with older versions, and rehashes both Merkle trees.
    fn apply_difference(&mut self, difference: &Difference) {
        let data = self.initiator.data;
        for index in difference
            .initiator_lacks
            .iter()
            .chain(&difference.initiator_outdated)
        {
            self.initiator.tree.remove(&data.entries[*index].key);
        }
        for index in &difference.initiator_outdated {
            self.initiator.tree.insert(data.older(*index));
        }
        for index in &difference.responder_lacks {
            self.responder.tree.remove(&data.entries[*index].key);
        }
        self.initiator.tree.root();
        self.responder.tree.root();
    }

    /// Panics unless, after a sync, both replicas have every entry that either had before, and
    /// equal Merkle roots.
    fn assert_converged(&mut self, difference: &Difference) {
        for index in difference.to_fetch().iter().chain(&difference.to_push()) {
            let entry = self.initiator.data.entries[*index];
            let sides = [&self.initiator, &self.responder].map(|side| side.tree.get(&entry.key));
            assert_eq!(sides, [Some(entry); 2], "an entry was not transferred");
        }
        let (initiator, responder) = (&mut self.initiator.tree, &mut self.responder.tree);
        assert_eq!(
            (initiator.len(), initiator.root()),
            (responder.len(), responder.root()),
            "the replicas differ after the session"
        );
    }

    /// Resets both replicas to the full data set after a sync benchmark.
    fn restore(&mut self, difference: &Difference) {
        for index in difference
            .initiator_lacks
            .iter()
            .chain(&difference.responder_lacks)
        {
            let entry = self.initiator.data.entries[*index];
            self.initiator.tree.insert(entry);
            self.responder.tree.insert(entry);
        }
    }
}

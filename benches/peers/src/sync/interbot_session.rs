//! Runs interbot's sync sessions in memory, from the first request until both trees have the same
//! root.

use bytes::Bytes;
use interbot::merkle::{
    ReceivedEntry, SyncInitiator, SyncOutcome, SyncStore, Tree, TreeEntry, respond,
};

use super::data::{Dataset, Difference, entry_of};
use super::{SyncCost, evict_caches, median};
use crate::timing::cpu_nanos;

/// The number of round trips after which a session is considered stuck.
const MAX_ROUND_TRIPS: usize = 1000;

/// What the initiator knows about the size of the difference when it starts a session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The initiator has no estimate.
    Unknown,
    /// The initiator expects the actual size, as if it had seen the same in its previous session.
    Expected,
}

impl Hint {
    pub(crate) const ALL: [Self; 2] = [Self::Unknown, Self::Expected];

    /// Returns the infix for this hint in result names.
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

/// A minimal [`SyncStore`] that regenerates payloads from the data set.
struct Store<'a> {
    data: &'a Dataset,
    tree: Tree,
    /// Whether payloads are signed entries instead of 72-byte tree entries.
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

/// The traffic of one sync session.
pub(crate) struct Session {
    pub(crate) bytes: usize,
    pub(crate) round_trips: usize,
    responses: Vec<Bytes>,
}

/// Two replicas of a data set, which are made to differ and then reconciled.
pub(crate) struct Interbot<'a> {
    initiator: Store<'a>,
    responder: Store<'a>,
    /// The size of the largest request or response so far, in bytes.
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

    /// Reconciles `difference` and returns the cost, with the median CPU time of `repetitions`
    /// runs. Panics unless the replicas converge.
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

    /// Reconciles `difference` in a single session without a hint.
    pub(crate) fn reconcile_once(&mut self, difference: &Difference) -> Session {
        self.apply_difference(difference);
        let session = self.session(0);
        self.assert_converged(difference);
        self.restore(difference);
        session
    }

    /// Replays a session once for each bit of its responses, with that bit flipped. Returns the
    /// number of replays, and how many of them made the initiator accept an entry that the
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

    /// Starts a session, feeds it `responses`, and returns the entries that the initiator accepts.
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

    /// Returns the CPU time of a session between equal replicas with warm caches, in nanoseconds.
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

    /// Runs one session to convergence. A batch of requests and all its responses count as one
    /// round trip.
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

    /// Removes and downgrades entries so that the replicas differ by `difference`, and rehashes
    /// both trees.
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

    /// Panics unless both replicas have every entry that either of them had, and equal roots.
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

    /// Restores the full data set on both replicas.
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

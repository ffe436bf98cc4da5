//! interbot: its own questions and answers, from the first question until both trees have one root.

use bytes::Bytes;
use interbot::protocol::data::sync::{
    ReceivedEntry, SyncInitiator, SyncOutcome, SyncStore, respond,
};
use interbot::protocol::data::{Tree, TreeEntry};

use super::data::{Dataset, Difference, entry_of};
use super::{SyncCost, evict_caches, median};
use crate::timing::cpu_nanos;

/// More trips than any session needs.
const MAX_ROUND_TRIPS: usize = 1000;

/// What the asker knows before it begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// Nothing.
    Unknown,
    /// About how many entries differ: as many as the last time.
    Expected,
}

impl Hint {
    pub(crate) const ALL: [Self; 2] = [Self::Unknown, Self::Expected];

    /// What stands before the names of its rows.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Unknown => "",
            Self::Expected => "expected_",
        }
    }

    /// How many entries it expects to differ.
    fn expected_differences(self, difference: &Difference) -> u32 {
        match self {
            Self::Unknown => 0,
            Self::Expected => (difference.to_fetch().len() + difference.to_push().len()) as u32,
        }
    }
}

/// A bot's store, as far as a session needs it.
struct Store<'a> {
    data: &'a Dataset,
    tree: Tree,
    /// Whether headers travel; else the 72 bytes of each entry.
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

/// What a session sent.
pub(crate) struct Session {
    pub(crate) bytes: usize,
    pub(crate) round_trips: usize,
    responses: Vec<Bytes>,
}

pub(crate) struct Interbot<'a> {
    initiator: Store<'a>,
    responder: Store<'a>,
    /// The longest question or answer of all.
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

    /// Makes both sides equal, again and again; fails unless they are in the end.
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

    /// A single session, by one who knows nothing.
    pub(crate) fn reconcile_once(&mut self, difference: &Difference) -> Session {
        self.apply_difference(difference);
        let session = self.session(0);
        self.assert_converged(difference);
        self.restore(difference);
        session
    }

    /// Turns each bit of the holder's answers in a session of its own; how many there are, and how
    /// many made the asker take something that the holder does not have.
    pub(crate) fn forge(&mut self, difference: &Difference, hint: Hint) -> (usize, usize) {
        let expected_differences = hint.expected_differences(difference);
        self.apply_difference(difference);
        let honest = self.session(expected_differences).responses;
        let accepted = self.replay(difference, expected_differences, &honest).len();
        assert_eq!(
            accepted,
            difference.to_fetch().len(),
            "the same answers give the same entries"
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

    /// What the asker takes when it gets these answers.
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
            // A refused answer is none: the asker goes on with the next.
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

    /// Nanoseconds of a session between equal sides that have one after the other.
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

    /// A round trip is a burst of questions and all that is sent in reply.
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
                "a session comes to an end"
            );
            for request in requests.drain(..) {
                session.bytes += request.len();
                self.longest = self.longest.max(request.len());
                let uploaded = respond(&mut self.responder, &request, &mut responses)
                    .expect("an honest question");
                self.responder.merge(&uploaded);
            }
            for response in responses.drain(..) {
                session.bytes += response.len();
                self.longest = self.longest.max(response.len());
                let progress = initiator
                    .handle_response(&mut self.initiator, &response, &mut requests)
                    .expect("an honest answer");
                self.initiator.merge(&progress.received);
                outcome = outcome.or(progress.outcome);
                session.responses.push(response);
            }
        }
        assert_eq!(
            outcome,
            Some(SyncOutcome::Converged),
            "the asker knows that it has all"
        );
        session
    }

    /// Gives each side what it has before a session.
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

    /// Fails unless both sides have all that one of them had.
    fn assert_converged(&mut self, difference: &Difference) {
        for index in difference.to_fetch().iter().chain(&difference.to_push()) {
            let entry = self.initiator.data.entries[*index];
            let sides = [&self.initiator, &self.responder].map(|side| side.tree.get(&entry.key));
            assert_eq!(sides, [Some(entry); 2], "each side has what the other had");
        }
        let (initiator, responder) = (&mut self.initiator.tree, &mut self.responder.tree);
        assert_eq!(
            (initiator.len(), initiator.root()),
            (responder.len(), responder.root()),
            "the sides are equal"
        );
    }

    /// Gives both sides all of the data.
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

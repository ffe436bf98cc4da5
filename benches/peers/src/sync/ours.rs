//! interbot: its own questions and answers, from the first question until both trees have one root.

use bytes::Bytes;
use interbot::protocol::data::sync::{
    ReceivedEntry, SyncInitiator, SyncOutcome, SyncStore, respond,
};
use interbot::protocol::data::{Tree, TreeEntry};

use super::data::{Data, Difference, entry_of};
use super::{Seen, cold, median};
use crate::timing::cpu_nanos;

/// More trips than any session needs.
const MANY_TRIPS: usize = 1000;

/// What the asker knows before it begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum How {
    /// Nothing.
    First,
    /// About how many entries differ: as many as the last time.
    Expected,
}

impl How {
    pub(crate) const ALL: [Self; 2] = [Self::First, Self::Expected];

    /// What stands before the names of its rows.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::First => "",
            Self::Expected => "expected_",
        }
    }

    /// How many entries it expects to differ.
    fn differing(self, difference: &Difference) -> u32 {
        match self {
            Self::First => 0,
            Self::Expected => (difference.to_fetch().len() + difference.to_push().len()) as u32,
        }
    }
}

/// A bot's store, as far as a session needs it.
struct Store<'a> {
    data: &'a Data,
    tree: Tree,
    /// Whether headers travel; else the 72 bytes of each entry.
    signed: bool,
}

impl Store<'_> {
    fn merge(&mut self, found: &[ReceivedEntry]) {
        for found in found {
            self.tree.insert(found.entry);
        }
    }
}

impl SyncStore for Store<'_> {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Option<Bytes> {
        Some(if self.signed {
            self.data.header(entry.version)
        } else {
            Bytes::copy_from_slice(&entry.to_bytes())
        })
    }

    fn decode_entry(&self, headers: &[u8]) -> Option<ReceivedEntry> {
        let found = |entry, header: &[u8]| ReceivedEntry {
            entry,
            payload: Bytes::copy_from_slice(header),
        };
        if self.signed {
            headers
                .first_chunk()
                .map(|header| found(entry_of(header), header))
        } else {
            headers
                .first_chunk()
                .map(|header| found(TreeEntry::from_bytes(header), header))
        }
    }
}

/// What a session sent.
pub(crate) struct Session {
    pub(crate) bytes: usize,
    pub(crate) trips: usize,
    answers: Vec<Bytes>,
}

pub(crate) struct Ours<'a> {
    asker: Store<'a>,
    holder: Store<'a>,
    /// The longest question or answer of all.
    pub(crate) longest: usize,
}

impl<'a> Ours<'a> {
    pub(crate) fn new(data: &'a Data) -> Self {
        let tree = Tree::build([5; 32], data.entries.clone());
        let store = |tree| Store {
            data,
            tree,
            signed: false,
        };
        Self {
            asker: store(tree.clone()),
            holder: store(tree),
            longest: 0,
        }
    }

    /// Makes both sides equal, again and again; fails unless they are in the end.
    pub(crate) fn reconcile(
        &mut self,
        difference: &Difference,
        how: How,
        repetitions: usize,
    ) -> Seen {
        let mut seen = Seen::default();
        let differing = how.differing(difference);
        let times = (0..repetitions).map(|_| {
            self.differ(difference);
            cold();
            let start = cpu_nanos();
            let session = self.session(differing);
            let time = cpu_nanos() - start;
            (seen.bytes, seen.trips) = (session.bytes, session.trips);
            self.check(difference);
            time
        });
        seen.cpu = median(times.collect());
        self.differ(difference);
        (self.asker.signed, self.holder.signed) = (true, true);
        seen.signed_bytes = self.session(differing).bytes;
        (self.asker.signed, self.holder.signed) = (false, false);
        self.check(difference);
        self.heal(difference);
        seen
    }

    /// A single session, by one who knows nothing.
    pub(crate) fn reconcile_once(&mut self, difference: &Difference) -> Session {
        self.differ(difference);
        let session = self.session(0);
        self.check(difference);
        self.heal(difference);
        session
    }

    /// Turns each bit of the holder's answers in a session of its own; how many there are, and how many made the asker take
    /// something that the holder does not have.
    pub(crate) fn forge(&mut self, difference: &Difference, how: How) -> (usize, usize) {
        let differing = how.differing(difference);
        self.differ(difference);
        let honest = self.session(differing).answers;
        let taken = self.replay(difference, differing, &honest).len();
        assert_eq!(
            taken,
            difference.to_fetch().len(),
            "the same answers give the same entries"
        );
        let bits = honest
            .iter()
            .enumerate()
            .flat_map(|(at, answer)| (0..8 * answer.len()).map(move |bit| (at, bit)));
        let (mut forged, mut believed) = (0, 0);
        for (at, bit) in bits {
            let mut answers = honest.clone();
            let mut answer = answers[at].to_vec();
            answer[bit / 8] ^= 1 << (bit % 8);
            answers[at] = answer.into();
            let taken = self.replay(difference, differing, &answers);
            forged += 1;
            believed += usize::from(
                taken
                    .iter()
                    .any(|entry| self.holder.tree.get(&entry.key) != Some(*entry)),
            );
        }
        self.differ(difference);
        self.heal(difference);
        (forged, believed)
    }

    /// What the asker takes when it gets these answers.
    fn replay(
        &mut self,
        difference: &Difference,
        differing: u32,
        answers: &[Bytes],
    ) -> Vec<TreeEntry> {
        self.differ(difference);
        let mut machine = SyncInitiator::default();
        let (mut questions, mut taken) = (Vec::new(), Vec::new());
        machine.start(&mut self.asker, differing, &mut questions);
        for answer in answers {
            // A refused answer is none: the asker goes on with the next.
            let Ok(progress) = machine.handle_response(&mut self.asker, answer, &mut questions)
            else {
                continue;
            };
            self.asker.merge(&progress.received);
            taken.extend(progress.received.iter().map(|found| found.entry));
        }
        taken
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
    fn session(&mut self, differing: u32) -> Session {
        let mut machine = SyncInitiator::default();
        let (mut questions, mut answers) = (Vec::new(), Vec::new());
        let mut session = Session {
            bytes: 0,
            trips: 0,
            answers: Vec::new(),
        };
        let mut end = None;
        machine.start(&mut self.asker, differing, &mut questions);
        while !questions.is_empty() {
            session.trips += 1;
            assert!(session.trips < MANY_TRIPS, "a session comes to an end");
            for question in questions.drain(..) {
                session.bytes += question.len();
                self.longest = self.longest.max(question.len());
                let given =
                    respond(&mut self.holder, &question, &mut answers).expect("an honest question");
                self.holder.merge(&given);
            }
            for answer in answers.drain(..) {
                session.bytes += answer.len();
                self.longest = self.longest.max(answer.len());
                let progress = machine
                    .handle_response(&mut self.asker, &answer, &mut questions)
                    .expect("an honest answer");
                self.asker.merge(&progress.received);
                end = end.or(progress.outcome);
                session.answers.push(answer);
            }
        }
        assert_eq!(
            end,
            Some(SyncOutcome::Converged),
            "the asker knows that it has all"
        );
        session
    }

    /// Gives each side what it has before a session.
    fn differ(&mut self, difference: &Difference) {
        let data = self.asker.data;
        for place in difference.asker_lacks.iter().chain(&difference.asker_older) {
            self.asker.tree.remove(&data.entries[*place].key);
        }
        for place in &difference.asker_older {
            self.asker.tree.insert(data.older(*place));
        }
        for place in &difference.holder_lacks {
            self.holder.tree.remove(&data.entries[*place].key);
        }
        self.asker.tree.root();
        self.holder.tree.root();
    }

    /// Fails unless both sides have all that one of them had.
    fn check(&mut self, difference: &Difference) {
        for place in difference.to_fetch().iter().chain(&difference.to_push()) {
            let entry = self.asker.data.entries[*place];
            let sides = [&self.asker, &self.holder].map(|side| side.tree.get(&entry.key));
            assert_eq!(sides, [Some(entry); 2], "each side has what the other had");
        }
        let (asker, holder) = (&mut self.asker.tree, &mut self.holder.tree);
        assert_eq!(
            (asker.len(), asker.root()),
            (holder.len(), holder.root()),
            "the sides are equal"
        );
    }

    /// Gives both sides all of the data.
    fn heal(&mut self, difference: &Difference) {
        for place in difference
            .asker_lacks
            .iter()
            .chain(&difference.holder_lacks)
        {
            let entry = self.asker.data.entries[*place];
            self.asker.tree.insert(entry);
            self.holder.tree.insert(entry);
        }
    }
}

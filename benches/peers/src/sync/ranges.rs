//! negentropy: fingerprints of ranges, then the entries by their ids.

use interbot::protocol::data::TreeEntry;
use negentropy::{Id, Negentropy, NegentropyStorageVector};

use super::data::{Data, Difference, HEADER_BYTES};
use super::{Seen, Subject, median_time};

pub(crate) struct Ranges<'a> {
    data: &'a Data,
}

impl<'a> Ranges<'a> {
    pub(crate) fn new(data: &'a Data) -> Self {
        Self { data }
    }
}

impl Subject for Ranges<'_> {
    fn reconcile(&mut self, difference: &Difference, repetitions: usize) -> Seen {
        let holder = storage(&difference.holder(self.data));
        let asker = storage(&difference.asker(self.data));
        let (mut bytes, mut trips, mut have, mut need) = (0, 0, vec![], vec![]);
        let cpu = median_time(repetitions, || {
            (bytes, trips) = (0, 0);
            have.clear();
            need.clear();
            let mut asker = Negentropy::borrowed(&asker, 0).expect("no limit of frames");
            let mut holder = Negentropy::borrowed(&holder, 0).expect("no limit of frames");
            let mut message = Some(asker.initiate().expect("a new session"));
            while let Some(question) = message {
                trips += 1;
                let answer = holder
                    .reconcile(&question)
                    .expect("what the other has written");
                bytes += question.len() + answer.len();
                message = asker
                    .reconcile_with_ids(&answer, &mut have, &mut need)
                    .expect("what the other has written");
            }
        });
        have.sort_unstable();
        have.dedup();
        need.sort_unstable();
        need.dedup();
        // An outdated entry has an id of its own, which the asker believes to be missing at the holder.
        let (fetch, push) = (difference.to_fetch().len(), difference.to_push().len());
        assert_eq!(
            (need.len(), have.len()),
            (fetch, push + difference.asker_older.len()),
            "the whole difference is found"
        );
        Seen {
            bytes: bytes + fetch * (32 + TreeEntry::LEN) + push * TreeEntry::LEN,
            signed_bytes: bytes + fetch * (32 + HEADER_BYTES) + push * HEADER_BYTES,
            trips: trips + usize::from(fetch + push > 0),
            cpu,
        }
    }
}

fn storage(entries: &[TreeEntry]) -> NegentropyStorageVector {
    let mut storage = NegentropyStorageVector::with_capacity(entries.len());
    for entry in entries {
        // Its times are seconds, and short on the wire because of that.
        let seconds = entry.version.time().0 / 1000;
        storage
            .insert(seconds, Id::from_byte_array(entry.hash.0))
            .expect("not sealed yet");
    }
    storage.seal().expect("not sealed yet");
    storage
}

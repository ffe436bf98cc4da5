//! negentropy: fingerprints of ranges, then the entries by their ids.

use interbot::protocol::data::TreeEntry;
use negentropy::{Id, Negentropy, NegentropyStorageVector};

use super::data::{Dataset, Difference, SIGNED_ENTRY_LEN};
use super::{Reconciler, SyncCost, median_time};

pub(crate) struct Ranges<'a> {
    data: &'a Dataset,
}

impl<'a> Ranges<'a> {
    pub(crate) fn new(data: &'a Dataset) -> Self {
        Self { data }
    }
}

impl Reconciler for Ranges<'_> {
    fn reconcile(&mut self, difference: &Difference, repetitions: usize) -> SyncCost {
        let responder = storage(&difference.responder(self.data));
        let initiator = storage(&difference.initiator(self.data));
        let (mut bytes, mut round_trips, mut have, mut need) = (0, 0, vec![], vec![]);
        let cpu = median_time(repetitions, || {
            (bytes, round_trips) = (0, 0);
            have.clear();
            need.clear();
            let mut initiator = Negentropy::borrowed(&initiator, 0).expect("no limit of frames");
            let mut responder = Negentropy::borrowed(&responder, 0).expect("no limit of frames");
            let mut message = Some(initiator.initiate().expect("a new session"));
            while let Some(request) = message {
                round_trips += 1;
                let response = responder
                    .reconcile(&request)
                    .expect("what the other has written");
                bytes += request.len() + response.len();
                message = initiator
                    .reconcile_with_ids(&response, &mut have, &mut need)
                    .expect("what the other has written");
            }
        });
        have.sort_unstable();
        have.dedup();
        need.sort_unstable();
        need.dedup();
        // An outdated entry has an id of its own, which the asker believes to be missing at the
        // holder.
        let (fetch, push) = (difference.to_fetch().len(), difference.to_push().len());
        assert_eq!(
            (need.len(), have.len()),
            (fetch, push + difference.initiator_outdated.len()),
            "the whole difference is found"
        );
        SyncCost {
            bytes: bytes + fetch * (32 + TreeEntry::LEN) + push * TreeEntry::LEN,
            signed_bytes: bytes + fetch * (32 + SIGNED_ENTRY_LEN) + push * SIGNED_ENTRY_LEN,
            round_trips: round_trips + usize::from(fetch + push > 0),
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

//! Range-based set reconciliation with the negentropy crate, followed by a fetch of the entries by
//! id.

use interbot::internal::protocol::data::TreeEntry;
use negentropy::{Id, Negentropy, NegentropyStorageVector};

use super::data::{Dataset, Difference, SIGNED_ENTRY_LEN};
use super::{Reconciler, SyncCost, median_time};

/// The benchmark's [`Reconciler`] that syncs two replicas by range-based set reconciliation, with
/// the negentropy crate.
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
            let mut initiator =
                Negentropy::borrowed(&initiator, 0).expect("0 is a valid frame size limit");
            let mut responder =
                Negentropy::borrowed(&responder, 0).expect("0 is a valid frame size limit");
            let mut message = Some(
                initiator
                    .initiate()
                    .expect("the session has not been started"),
            );
            while let Some(request) = message {
                round_trips += 1;
                let response = responder
                    .reconcile(&request)
                    .expect("the message is well-formed");
                bytes += request.len() + response.len();
                message = initiator
                    .reconcile_with_ids(&response, &mut have, &mut need)
                    .expect("the message is well-formed");
            }
        });
        have.sort_unstable();
        have.dedup();
        need.sort_unstable();
        need.dedup();
        // An outdated entry has its own id, which the initiator reports as missing at the
        // responder.
        let (fetch, push) = (difference.to_fetch().len(), difference.to_push().len());
        assert_eq!(
            (need.len(), have.len()),
            (fetch, push + difference.initiator_outdated.len()),
            "negentropy did not find the whole difference"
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
        // Negentropy is designed for timestamps in seconds, which also encode more compactly.
        let seconds = entry.version.time().0 / 1000;
        storage
            .insert(seconds, Id::from_byte_array(entry.hash.0))
            .expect("the storage is not sealed yet");
    }
    storage.seal().expect("the storage is not sealed yet");
    storage
}

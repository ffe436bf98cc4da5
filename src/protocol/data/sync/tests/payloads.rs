//! Tests of the public interface with payloads of extreme lengths, and with faulty stores.

use core::ops::Range;

use super::super::encoding::{SyncResponse, upload};
use super::*;
use crate::convention::{Output, UsageError};

/// A store whose payloads are a tree entry, padded with zeros to the length in its version.
struct PaddedStore {
    tree: Tree,
    /// An entry that the store does not upload.
    withheld: Option<TreeEntry>,
}

impl PaddedStore {
    fn new(numbers: Range<u64>, payload_len: usize) -> Self {
        Self::of(numbers.map(|number| entry(number, payload_len as u64)))
    }

    fn of(entries: impl Iterator<Item = TreeEntry>) -> Self {
        Self {
            tree: Tree::build(SEED, entries.collect()),
            withheld: None,
        }
    }

    fn merge(&mut self, entries: Vec<ReceivedEntry>) {
        for received in entries {
            self.tree.insert(received.entry);
        }
    }
}

fn padded(entry: &TreeEntry) -> Bytes {
    let mut payload = entry.to_bytes().to_vec();
    payload.resize(entry.version.0 as usize, 0);
    payload.into()
}

impl SyncStore for PaddedStore {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        padded(entry)
    }

    fn should_upload(&self, entry: &TreeEntry) -> bool {
        self.withheld != Some(*entry)
    }

    fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
        // This store trusts the length, and does not compare the payload with `bytes`.
        let entry = TreeEntry::from_bytes(bytes.first_chunk()?);
        let payload = padded(&entry);
        Some(ReceivedEntry { entry, payload })
    }
}

fn sync(local: &mut PaddedStore, remote: &mut PaddedStore) -> Result<SyncOutcome, UsageError> {
    let mut session = SyncInitiator::new(local, 0);
    while let Output::Do(action) = session.poll() {
        match action {
            SyncAction::Send(request) => match respond(remote, &request)? {
                SyncReply::Send(response) => session.handle(local, &response)?,
                SyncReply::Merge(entries) => remote.merge(entries),
                SyncReply::Reject(_) => panic!("an honest request was rejected"),
            },
            SyncAction::Merge(entries) => local.merge(entries),
            SyncAction::Finished(result) => return Ok(result.expect("the responder is honest")),
        }
    }
    panic!("the session has stalled");
}

fn responds_with_entries(store: &mut PaddedStore, request: &[u8]) -> bool {
    let mut responses = Vec::new();
    serve(store, request, &mut responses).expect("the request is valid");
    let (_, response) = SyncResponse::decode(&responses[0]).expect("the response is valid");
    matches!(response, SyncResponse::Difference { .. })
}

fn upload_of(payload: Bytes) -> Bytes {
    SyncRequest::Upload(payload).encode()
}

#[test]
fn longest_upload_is_passed_on_with_all_other_entries() {
    let mut author = PaddedStore::new(0..1, MAX_SYNC_PAYLOAD_LEN);
    let mut server = PaddedStore::new(1..1_001, TreeEntry::LEN);
    assert_eq!(sync(&mut author, &mut server), Ok(SyncOutcome::Converged));

    let mut newcomer = PaddedStore::new(0..0, 0);
    assert_eq!(sync(&mut newcomer, &mut server), Ok(SyncOutcome::Converged));
    assert_eq!(newcomer.tree.len(), 1_001);
}

#[test]
fn store_that_lacks_half_of_many_long_entries_needs_one_session() {
    let mut local = PaddedStore::of((0..3_000).step_by(2).map(|number| entry(number, 9_000)));
    let mut remote = PaddedStore::new(0..3_000, 9_000);
    assert_eq!(sync(&mut local, &mut remote), Ok(SyncOutcome::Converged));
    assert_eq!(local.tree.len(), 3_000);
}

#[test]
fn long_entries_with_consecutive_keys_need_one_session() {
    let row = |number: u64| {
        let mut key = TreeKey([0; 32]);
        key.0[24..].copy_from_slice(&number.to_be_bytes());
        TreeEntry {
            key,
            ..entry(number, 5_000)
        }
    };
    for known in [0, 100] {
        let mut local = PaddedStore::of((0..known).map(row));
        let mut remote = PaddedStore::of((0..300).map(row));
        assert_eq!(sync(&mut local, &mut remote), Ok(SyncOutcome::Converged));
        assert_eq!(local.tree.len(), 300);
    }
}

#[test]
fn entry_that_is_not_uploaded_keeps_no_other_from_syncing() {
    let withheld = entry(0, TreeEntry::LEN as u64);
    let mut author = PaddedStore::new(0..1_001, TreeEntry::LEN);
    author.withheld = Some(withheld);

    let mut server = PaddedStore::new(0..0, 0);
    assert_eq!(sync(&mut author, &mut server), Ok(SyncOutcome::Diverged));
    assert_eq!(server.tree.len(), 1_000);
    assert_eq!(server.tree.get(&withheld.key), None);

    // As a responder, the same store sends all its entries.
    let mut newcomer = PaddedStore::new(0..0, 0);
    assert_eq!(sync(&mut newcomer, &mut author), Ok(SyncOutcome::Converged));
    assert_eq!(newcomer.tree.len(), 1_001);
}

#[test]
fn upload_that_no_response_could_carry_is_rejected() {
    let mut server = PaddedStore::new(1..10, TreeEntry::LEN);
    for payload_len in [MAX_SYNC_PAYLOAD_LEN + 1, MAX_SYNC_MESSAGE_LEN - 1] {
        let request = upload_of(padded(&entry(0, payload_len as u64)));
        let reply = respond(&mut server, &request);
        assert_eq!(reply, Ok(SyncReply::Reject(DecodeError)));
    }
}

#[test]
fn decoded_payload_that_is_empty_or_no_prefix_is_rejected() {
    let mut server = PaddedStore::new(1..10, TreeEntry::LEN);
    for claimed_len in [0, 100] {
        let request = upload_of(entry(0, claimed_len).to_bytes().to_vec().into());
        let reply = respond(&mut server, &request);
        assert_eq!(reply, Ok(SyncReply::Reject(DecodeError)));
    }
}

#[test]
fn own_payload_that_is_empty_or_too_long_is_an_error_on_either_side() {
    for payload_len in [0, MAX_SYNC_PAYLOAD_LEN + 1] {
        let mut faulty = PaddedStore::new(0..1, payload_len);
        let mut other = PaddedStore::new(1..10, TreeEntry::LEN);
        for result in [sync(&mut faulty, &mut other), sync(&mut other, &mut faulty)] {
            assert!(matches!(result, Err(UsageError::InvalidArgument(_))));
        }
    }
}

#[test]
fn mistake_of_the_store_leaves_the_session_unchanged() {
    let mut faulty = PaddedStore::new(0..1, 0);
    let mut session = SyncInitiator::new(&mut faulty, 0);
    let Output::Do(SyncAction::Send(request)) = session.poll() else {
        panic!("a session starts with a request");
    };
    let Ok(SyncReply::Send(response)) = respond(&mut PaddedStore::new(0..0, 0), &request) else {
        panic!("the request is valid");
    };

    let before = alloc::format!("{session:?}");
    assert!(session.handle(&mut faulty, &response).is_err());
    assert_eq!(alloc::format!("{session:?}"), before);
}

#[test]
fn response_that_matches_no_request_leaves_the_session_unchanged() {
    let mut local = PaddedStore::new(0..0, 0);
    let mut remote = PaddedStore::new(0..3, TreeEntry::LEN);
    let mut session = SyncInitiator::new(&mut local, 0);
    let Output::Do(SyncAction::Send(request)) = session.poll() else {
        panic!("a session starts with a request");
    };
    let Ok(SyncReply::Send(response)) = respond(&mut remote, &request) else {
        panic!("the request is valid");
    };

    // A response starts with the tag of its request.
    let mut unmatched = response.to_vec();
    unmatched[0] ^= 1;
    let before = alloc::format!("{session:?}");
    assert_eq!(session.handle(&mut local, &unmatched), Ok(()));
    assert_eq!(alloc::format!("{session:?}"), before);

    assert_eq!(session.handle(&mut local, &response), Ok(()));
    assert_ne!(alloc::format!("{session:?}"), before);
}

/// D-6
#[test]
fn absent_fingerprints_count_towards_the_length_of_a_response() {
    let mut local = PaddedStore::new(1..11, TreeEntry::LEN);
    let mut requests = Vec::new();
    Initiator::default().start(&mut local, 80, &mut requests);

    for (spare_bytes, fits) in [(40, true), (39, false)] {
        let mut remote = PaddedStore::new(0..1, MAX_SYNC_PAYLOAD_LEN - spare_bytes);
        assert_eq!(responds_with_entries(&mut remote, &requests[0]), fits);
    }
}

#[test]
fn list_has_at_most_224_entries_however_short_they_are() {
    let request = SyncRequest::Compare {
        prefix: Prefix::ALL,
        count: 0,
        cells: Vec::new(),
    };
    for (len, fits) in [(224, true), (225, false)] {
        let mut remote = PaddedStore::new(0..len, 8);
        assert_eq!(responds_with_entries(&mut remote, &request.encode()), fits);
    }
}

#[test]
fn upload_is_split_exactly_at_the_longest_request() {
    for (second_len, expected) in [(8_127, &[16_128][..]), (8_128, &[8_001, 8_129])] {
        let entries = [entry(0, 8_000), entry(1, second_len)];
        let mut requests = Vec::new();
        upload(&PaddedStore::new(0..0, 0), &entries, &mut requests);
        assert_eq!(
            requests.iter().map(Bytes::len).collect::<Vec<_>>(),
            expected
        );
    }
}

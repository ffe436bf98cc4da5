//! Tests of sync sessions, and their shared fixtures.

mod byzantine;
mod cost;
mod io;
mod limits;
mod payloads;
mod sessions;
mod vectors;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::crypto::sha256;
use crate::protocol::data::tree::Insertion;
use crate::protocol::data::{EntryHash, EntryVersion, TreeKey};

const SEED: [u8; 32] = [7; 32];

fn test_hash(domain: &[u8], number: u64) -> [u8; 32] {
    sha256(&[domain, &number.to_be_bytes()])
}

/// Returns a deterministic Merkle tree entry for tests, with a key derived from `number` and the
/// given version.
fn entry(number: u64, version: u64) -> TreeEntry {
    let hash = EntryHash(test_hash(b"header", number << 8 | version));
    TreeEntry {
        key: TreeKey(test_hash(b"key", number)),
        version: EntryVersion(version),
        hash,
    }
}

/// A test store for sync sessions that holds only Merkle tree entries (key, version and hash),
/// without values. It refuses to merge the entries listed in `rejected`.
#[derive(Clone, Debug)]
struct TestStore {
    tree: Tree,
    rejected: BTreeSet<TreeEntry>,
}

impl TestStore {
    fn new(entries: impl IntoIterator<Item = TreeEntry>) -> Self {
        Self {
            tree: Tree::build(SEED, entries.into_iter().collect()),
            rejected: BTreeSet::new(),
        }
    }

    fn merge(&mut self, received: Vec<ReceivedEntry>) {
        for ReceivedEntry { entry, payload } in received {
            assert_eq!(payload, entry.to_bytes()[..]);
            if !self.rejected.contains(&entry) {
                self.tree.insert(entry);
            }
        }
    }

    /// Returns `true` if the tree has `entry` or a newer version of it.
    fn covers(&self, entry: &TreeEntry) -> bool {
        self.tree.get(&entry.key).is_some_and(|own| own >= *entry)
    }

    fn entries(&self) -> Vec<TreeEntry> {
        self.tree.iter().collect()
    }
}

impl SyncStore for TestStore {
    fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    fn encode_entry(&self, entry: &TreeEntry) -> Bytes {
        Bytes::copy_from_slice(&entry.to_bytes())
    }

    fn decode_entry(&self, payloads: &[u8]) -> Option<ReceivedEntry> {
        let payload = payloads.first_chunk()?;
        Some(ReceivedEntry {
            entry: TreeEntry::from_bytes(payload),
            payload: Bytes::copy_from_slice(payload),
        })
    }
}

/// Handles a request as the responder. Appends its response to `out`, or returns its upload.
fn serve(
    store: &mut impl SyncStore,
    request: &[u8],
    out: &mut Vec<Bytes>,
) -> Result<Vec<ReceivedEntry>, DecodeError> {
    match respond(store, request).expect("the payloads are valid") {
        SyncReply::Send(response) => out.push(response),
        SyncReply::Merge(uploaded) => return Ok(uploaded),
        SyncReply::Reject(error) => return Err(error),
    }
    Ok(Vec::new())
}

/// The network traffic that one sync session caused in a test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cost {
    request_bytes: usize,
    response_bytes: usize,
    round_trips: usize,
    received: usize,
}

/// Runs a test sync session between two stores until it ends. Each simulated round trip delivers
/// all pending requests and then all responses.
fn run_session(
    initiator: &mut TestStore,
    responder: &mut TestStore,
    diff_estimate: u32,
) -> (SyncOutcome, Cost) {
    run_session_with(initiator, responder, diff_estimate, |_, _| {})
}

/// Like [`run_session`], but calls `meanwhile` with the initiator's and the responder's store in
/// each round trip, while the responses are under way.
fn run_session_with(
    initiator: &mut TestStore,
    responder: &mut TestStore,
    diff_estimate: u32,
    mut meanwhile: impl FnMut(&mut TestStore, &mut TestStore),
) -> (SyncOutcome, Cost) {
    let mut session = Initiator::default();
    let mut outbound = Vec::new();
    session.start(initiator, diff_estimate, &mut outbound);

    let mut cost = Cost::default();
    for _ in 0..1_000 {
        cost.round_trips += 1;
        let mut inbound = Vec::new();
        for request in outbound.drain(..) {
            assert!(
                request.len()
                    <= if request_kind(&request) != Ok(RequestKind::Upload) {
                        1_200
                    } else {
                        MAX_SYNC_MESSAGE_LEN
                    }
            );
            cost.request_bytes += request.len();
            let uploaded = serve(responder, &request, &mut inbound).expect("request is valid");
            responder.merge(uploaded);
        }
        meanwhile(initiator, responder);
        for response in inbound {
            assert!(response.len() <= MAX_SYNC_MESSAGE_LEN);
            cost.response_bytes += response.len();
            let progress = session
                .handle_response(initiator, &response, &mut outbound)
                .expect("response is valid");
            cost.received += progress.received.len();
            initiator.merge(progress.received);
            if let Some(outcome) = progress.outcome {
                return (outcome, cost);
            }
        }
    }
    panic!("session did not terminate: {session:?}");
}

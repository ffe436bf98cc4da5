//! Fuzzes Merkle tree sync sessions between two honest key-value stores, with concurrent writes and
//! link failures.
//!
//! Checks that every session terminates, and that both stores hold the newest version of every key
//! after one undisturbed session in each direction.
#![no_main]

mod sync_store;

use std::collections::{BTreeMap, VecDeque};

use arbitrary::Arbitrary;
use interbot::Output;
use interbot::bytes::Bytes;
use interbot::merkle::{
    EntryHash, EntryVersion, ReceivedEntry, SyncAction, SyncInitiator, SyncOutcome, SyncReply,
    TreeEntry, TreeKey, respond,
};
use libfuzzer_sys::fuzz_target;
use sync_store::{Store, common};

#[derive(Arbitrary, Debug)]
struct Input {
    /// Number of identical entries that both stores hold before they sync, modulo 1,024.
    common: u16,
    /// The sync initiator's estimate of the number of entries in which the two stores differ.
    estimate: u8,
    /// The entries that the sync initiator (index 0) and the responder (index 1) hold in addition
    /// to their common entries.
    sides: [Vec<EntrySpec>; 2],
    events: Vec<Event>,
}

/// A fuzzed disturbance of a sync session, which occurs before the responder receives the next
/// request.
#[derive(Arbitrary, Clone, Copy, Debug)]
enum Event {
    Idle,
    Disconnect,
    Write { responder: bool, entry: EntrySpec },
}

/// The fuzzed parameters of a Merkle tree entry, designed so that key prefixes, hashes and versions
/// often collide.
#[derive(Arbitrary, Clone, Copy, Debug)]
struct EntrySpec {
    /// Selects the first four bytes of the entry's Merkle tree key. Values below 256 give keys with
    /// a long common prefix, and all others are spread over the key space.
    prefix: u16,
    /// The last byte of the fuzzed entry's 32-byte Merkle tree key.
    last: u8,
    /// A fuzzed byte from which both the version and the hash of the Merkle tree entry are derived.
    version: u8,
}

impl EntrySpec {
    /// Builds the Merkle tree entry (key, version and hash) that these fuzzed parameters describe.
    fn entry(self) -> TreeEntry {
        let prefix = if self.prefix < 256 {
            u32::from(self.prefix)
        } else {
            u32::from(self.prefix).wrapping_mul(0x9e37_79b9)
        };
        let mut key = [0; 32];
        key[..4].copy_from_slice(&prefix.to_be_bytes());
        key[31] = self.last;
        // Values above 191 become very large versions that differ only in their top byte.
        let version = if self.version > 191 {
            u64::from(self.version) << 56
        } else {
            self.version.into()
        };
        TreeEntry {
            key: TreeKey(key),
            version: EntryVersion(version),
            hash: EntryHash([self.version / 64; 32]),
        }
    }
}

impl Store {
    /// Inserts `entry`, unless the store has a newer version of its key.
    fn write(&mut self, entry: TreeEntry) {
        self.tree.insert(entry);
    }

    /// Inserts the entries received in a sync session into the store, after checking that each
    /// matches its payload.
    fn merge(&mut self, received: Vec<ReceivedEntry>) {
        for ReceivedEntry { entry, payload } in received {
            assert_eq!(payload, entry.to_bytes()[..]);
            self.write(entry);
        }
    }
}

/// Runs one sync session between two stores to its end, and applies one of `events` (a write, a
/// disconnection or nothing) before each request.
fn run_session(
    initiator: &mut Store,
    responder: &mut Store,
    estimate: u32,
    events: Vec<Event>,
) -> SyncOutcome {
    let (mut session, mut events) = (SyncInitiator::new(initiator, estimate), events.into_iter());
    let (mut requests, mut responses) = (Vec::new(), VecDeque::<Bytes>::new());
    for _ in 0..10_000 {
        loop {
            match session.poll() {
                Output::Do(SyncAction::Send(request)) => requests.push(request),
                Output::Do(SyncAction::Merge(entries)) => initiator.merge(entries),
                Output::Do(SyncAction::Finished(outcome)) => {
                    return outcome.expect("responses are well-formed");
                }
                Output::Idle { .. } => match responses.pop_front() {
                    Some(response) => session.handle(initiator, &response).expect("it is idle"),
                    None => break,
                },
            }
        }
        for request in core::mem::take(&mut requests) {
            match events.next() {
                Some(Event::Disconnect) => return SyncOutcome::Aborted,
                Some(Event::Write {
                    responder: true,
                    entry,
                }) => responder.write(entry.entry()),
                Some(Event::Write {
                    responder: false,
                    entry,
                }) => initiator.write(entry.entry()),
                Some(Event::Idle) | None => {}
            }
            match respond(responder, &request).expect("the payloads are valid") {
                SyncReply::Send(response) => responses.push_back(response),
                SyncReply::Merge(uploaded) => responder.merge(uploaded),
                SyncReply::Reject(_) => panic!("an honest request was rejected"),
            }
        }
    }
    panic!("session did not terminate: {session:?}");
}

fuzz_target!(|input: Input| {
    let [initiator_entries, responder_entries] = &input.sides;
    let store = |spec: &[EntrySpec]| {
        let entries = (0..u64::from(input.common % 1024)).map(common);
        Store::new(entries.chain(spec.iter().map(|spec| spec.entry())))
    };
    let (mut initiator, mut responder) = (store(initiator_entries), store(responder_entries));
    let mut union: BTreeMap<_, _> = initiator.entries();
    let written = input.events.iter().filter_map(|event| match event {
        Event::Write { entry, .. } => Some(entry.entry()),
        _ => None,
    });
    for entry in responder.entries().into_values().chain(written) {
        let kept = union.entry(entry.key).or_insert(entry);
        *kept = (*kept).max(entry);
    }
    let estimate = input.estimate.into();
    run_session(
        &mut initiator,
        &mut responder,
        estimate,
        input.events.clone(),
    );
    // Apply the writes that the first session may have ended too early for.
    for event in input.events {
        if let Event::Write { entry, .. } = event {
            initiator.write(entry.entry());
        }
    }
    run_session(&mut initiator, &mut responder, estimate, vec![]);
    let outcome = run_session(&mut responder, &mut initiator, 0, vec![]);
    assert_eq!(
        (outcome, initiator.entries()),
        (SyncOutcome::Converged, union)
    );
    assert_eq!(initiator.entries(), responder.entries());
});

//! Fuzzes sync sessions between two honest stores, with concurrent writes and link failures.
//!
//! Checks that every session terminates, and that both stores hold the newest version of every key
//! after one undisturbed session in each direction.
#![no_main]

use std::collections::BTreeMap;

use arbitrary::Arbitrary;
use interbot::protocol::data::sync::{SyncInitiator, SyncOutcome, respond};
use interbot_fuzz::sync::{Odd, Store, common};
use libfuzzer_sys::fuzz_target;

#[derive(Arbitrary, Debug)]
struct Input {
    /// Number of entries that both stores start with, modulo 1,024.
    common: u16,
    /// The initiator's estimate of the number of differences.
    differing: u8,
    /// Additional entries of the initiator and of the responder.
    sides: [Vec<Odd>; 2],
    events: Vec<Event>,
}

/// An event that occurs before the responder receives the next request.
#[derive(Arbitrary, Clone, Copy, Debug)]
enum Event {
    Nothing,
    Break,
    Write { holder: bool, entry: Odd },
}

/// Runs one session to its end, and applies one of `events` before each request.
fn compare(
    asker: &mut Store,
    holder: &mut Store,
    differing: u32,
    events: Vec<Event>,
) -> SyncOutcome {
    let (mut session, mut up, mut events) =
        (SyncInitiator::default(), Vec::new(), events.into_iter());
    session.start(asker, differing, &mut up);
    for _ in 0..10_000 {
        let mut down = Vec::new();
        for question in core::mem::take(&mut up) {
            match events.next() {
                Some(Event::Break) => return SyncOutcome::Aborted,
                Some(Event::Write {
                    holder: true,
                    entry,
                }) => holder.write(entry.entry()),
                Some(Event::Write {
                    holder: false,
                    entry,
                }) => asker.write(entry.entry()),
                Some(Event::Nothing) | None => {}
            }
            let given = respond(holder, &question, &mut down).expect("request is well-formed");
            holder.merge(given);
        }
        for answer in down {
            let progress = session
                .handle_response(asker, &answer, &mut up)
                .expect("response is well-formed");
            asker.merge(progress.received);
            if let Some(end) = progress.outcome {
                return end;
            }
        }
    }
    panic!("session did not terminate: {session:?}");
}

fuzz_target!(|input: Input| {
    let [ours, theirs] = &input.sides;
    let store = |odd: &[Odd]| {
        let entries = (0..u64::from(input.common % 1024)).map(common);
        Store::new(entries.chain(odd.iter().map(|odd| odd.entry())))
    };
    let (mut asker, mut holder) = (store(ours), store(theirs));
    let mut union: BTreeMap<_, _> = asker.entries();
    let written = input.events.iter().filter_map(|event| match event {
        Event::Write { entry, .. } => Some(entry.entry()),
        _ => None,
    });
    for entry in holder.entries().into_values().chain(written) {
        let kept = union.entry(entry.key).or_insert(entry);
        *kept = (*kept).max(entry);
    }
    let differing = input.differing.into();
    compare(&mut asker, &mut holder, differing, input.events.clone());
    // Apply the writes that the first session may have ended too early for.
    for event in input.events {
        if let Event::Write { entry, .. } = event {
            asker.write(entry.entry());
        }
    }
    compare(&mut asker, &mut holder, differing, vec![]);
    let end = compare(&mut holder, &mut asker, 0, vec![]);
    assert_eq!((end, asker.entries()), (SyncOutcome::Converged, union));
    assert_eq!(asker.entries(), holder.entries());
});

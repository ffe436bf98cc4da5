//! Fuzzes the initiator and the responder of a Merkle tree sync session with arbitrary requests and
//! responses.
//!
//! Checks that responses and pending requests are bounded, that the initiator returns no unverified
//! entry, and that neither side modifies the store.
#![no_main]

mod sync_store;

use interbot::Output;
use interbot::merkle::{MAX_SYNC_MESSAGE_LEN, SyncAction, SyncInitiator, SyncReply, respond};
use interbot_fuzz::sync::response_to;
use libfuzzer_sys::fuzz_target;
use sync_store::{Store, common};

// The first byte selects the size of the store, and whether the rest is one request or a sequence
// of length-prefixed responses.
fuzz_target!(|data: &[u8]| {
    let Some((kind, bytes)) = data.split_first() else {
        return;
    };
    let mut store = Store::new((0..u64::from(kind >> 4) * 20).map(common));
    let initial = store.entries();
    if kind & 1 == 0 {
        let reply = respond(&mut store, bytes).expect("no request makes the call fail");
        if let SyncReply::Send(response) = reply {
            assert!(response.len() <= MAX_SYNC_MESSAGE_LEN);
        }
    } else {
        let (mut session, mut requests, mut bytes) =
            (SyncInitiator::new(&mut store, 0), Vec::new(), bytes);
        loop {
            while let Output::Do(action) = session.poll() {
                match action {
                    SyncAction::Send(request) => requests.push(request),
                    SyncAction::Merge(_) => panic!("unverified entries were returned"),
                    SyncAction::Finished(_) => {}
                }
            }
            assert!(requests.iter().map(|request| request.len()).sum::<usize>() < 4 << 20);
            let (Some(request), Some((length, rest))) = (requests.pop(), bytes.split_first_chunk())
            else {
                break;
            };
            let (body, rest) = rest.split_at(rest.len().min(u16::from_le_bytes(*length).into()));
            bytes = rest;
            let result = session.handle(&mut store, &response_to(&request, body));
            result.expect("the session was polled");
        }
    }
    assert_eq!(store.entries(), initial, "session modified the store");
});

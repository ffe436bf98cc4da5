//! Tests of the encoding of CLAIMS and AGREE, and their test vectors.

use bytes::BytesMut;
use interbot_testkit::vectors::{check, hex};
use serde_json::json;

use super::*;

fn encode(message: &ClaimMessage) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.into()
}

#[test]
fn claim_messages_match_vectors() {
    let [released, bid, held, done] = [
        message(TaskState::Released, 0, 0),
        message(TaskState::Bid, 1_200, 0),
        message(TaskState::Held, 10_000, 0),
        message(TaskState::Done, 86_400_000, 0),
    ];
    let two = [
        bid.0[0],
        Announcement {
            task: task(2),
            ..done.0[0]
        },
    ];
    let edited = |index: usize, byte| {
        let mut bytes = encode(&released);
        bytes[index] = byte;
        bytes
    };
    let too_many = ClaimMessage([released.0[0]; MAX_ANNOUNCEMENTS + 1].into());
    let refused = [
        (
            "CLAIMS without announcements",
            encode(&ClaimMessage(Vec::new())),
        ),
        ("CLAIMS with 257 announcements", encode(&too_many)),
        (
            "CLAIMS with a lifetime over a day",
            encode(&message(TaskState::Held, 86_400_001, 0)),
        ),
        ("CLAIMS with unknown state 4", edited(20, 4)),
        ("CLAIMS with a truncated announcement", edited(0, 0x84)),
    ];
    let valid = [
        ("released", released),
        ("bid", bid),
        ("held", held),
        ("done", done),
        ("two tasks", ClaimMessage(two.into())),
    ];
    let messages = valid.map(|(name, message)| {
        let bytes = encode(&message);
        assert_eq!(ClaimMessage::decode(&bytes), Ok(message));
        json!({"name": name, "message": hex(&bytes)})
    });
    let refused = refused.map(|(name, bytes)| {
        assert!(ClaimMessage::decode(&bytes).is_err(), "{name}");
        json!({"name": name, "message": hex(&bytes)})
    });
    let agreement = |count| {
        let (agreement, mut out) = (
            Agreement(vec![(task(1), now(0).wall); count]),
            BytesMut::new(),
        );
        agreement.encode(&mut out);
        let is_valid = (1..=MAX_ANNOUNCEMENTS).contains(&count);
        assert_eq!(Agreement::decode(&out).ok(), is_valid.then_some(agreement));
        json!({"name": alloc::format!("AGREE to {count} bids"), "message": hex(&out)})
    };
    let messages = [&messages[..], &[1, 2].map(agreement)].concat();
    let refused = [&refused[..], &[0, MAX_ANNOUNCEMENTS + 1].map(agreement)].concat();
    let tasks = [
        ("", ""),
        ("ab", "c"),
        ("a", "bc"),
        ("#küche", "$event:example.org"),
    ]
    .map(
        |(group, key)| json!({"group": group, "key": key, "task": hex(&TaskId::new(group, key).0)}),
    );
    check(
        "claims.json",
        &json!({"tasks": tasks, "messages": messages, "refused": refused}),
    );
}

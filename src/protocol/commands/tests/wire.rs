//! Tests of the encoding of command messages, and their test vectors.

use interbot_testkit::vectors::{check, hex};
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::protocol::commands::text::MAX_NAME;
use crate::wire::{CborWriter, MessageKind};

/// Returns valid command messages of every kind and call status, each with a description.
fn examples() -> Vec<(&'static str, CommandMessage)> {
    let to_all = call(1);
    let to_one = Call {
        to: Some(id(1)),
        needs_cookie: true,
        arguments: [0x82, 1, 0x62, b'h', b'i'][..].into(),
        cookie: Some(Cookie([7; 24])),
        ..to_all.clone()
    };
    let mut all = [
        ("call to all", CommandMessage::Call(to_all.clone())),
        ("call with a cookie", CommandMessage::Call(to_one)),
        (
            "ready",
            CommandMessage::Ready {
                call: to_all.id,
                cookie: Cookie([7; 24]),
            },
        ),
        ("query", CommandMessage::Query(to_all.id)),
    ]
    .to_vec();
    all.extend(
        [
            ("accepted", CallStatus::Accepted),
            ("busy", CallStatus::Busy),
            ("clock skew", CallStatus::ClockSkew),
            ("done", CallStatus::Done(NULL.into())),
            ("failed", CallStatus::Failed(ShortText::new("no"))),
            ("interrupted", CallStatus::Interrupted),
            ("unknown command", CallStatus::UnknownCommand),
            ("not allowed", CallStatus::NotAllowed),
            ("refused", CallStatus::Refused(ShortText::new("not today"))),
            ("expired", CallStatus::Expired),
        ]
        .map(|(name, status)| (name, status_message(to_all.id, status))),
    );
    all
}

/// Returns malformed command messages that a decoder must reject, each with a description, for the
/// test vectors.
fn refused() -> Vec<(&'static str, Bytes)> {
    let (good, id) = (call(1), call(1).id);
    let changed = [
        (
            "CALL with a zero timeout",
            Call {
                timeout_ms: 0,
                ..good.clone()
            },
        ),
        (
            "CALL with a timeout over a day",
            Call {
                timeout_ms: MAX_CALL_TIMEOUT_MS + 1,
                ..good.clone()
            },
        ),
        (
            "CALL with oversized arguments",
            Call {
                arguments: [0; MAX_PAYLOAD + 1][..].into(),
                ..good.clone()
            },
        ),
    ];
    let mut all: Vec<_> = changed
        .map(|(name, call)| (name, encode(&CommandMessage::Call(call))))
        .into();
    let mut bytes = encode(&CommandMessage::Call(good)).to_vec();
    let name_offset = bytes.windows(3).position(|name| name == b"say").unwrap();
    bytes[name_offset] = b'S';
    all.push(("CALL with an upper-case command name", bytes.into()));
    type Write = fn(&mut CborWriter<'_>);
    let written: [(&str, u64, u64, Write); 5] = [
        ("READY with a truncated cookie", 3, 71, |w| {
            w.bytes(&[0; 23]);
        }),
        ("STATUS with unknown code 11", 4, 72, |w| {
            w.uint(11).bytes(&[]);
        }),
        ("STATUS accepted with a result", 4, 72, |w| {
            w.uint(1).bytes(NULL);
        }),
        ("STATUS failed with a line break in its text", 4, 72, |w| {
            w.uint(5).bytes(b"a\nb");
        }),
        ("QUERY with trailing bytes", 2, 73, |w| {
            w.uint(0);
        }),
    ];
    all.extend(written.map(|(name, items, kind, write)| {
        let mut out = BytesMut::new();
        let mut w = CborWriter(&mut out);
        w.array(items).uint(kind).bytes(&id.0);
        write(&mut w);
        (name, out.freeze())
    }));
    all
}

#[test]
fn command_messages_match_vectors() {
    let listed = |(name, message): (&str, Bytes)| json!({"name": name, "message": hex(&message)});
    let messages: Vec<_> = examples()
        .iter()
        .map(|(name, message)| listed((name, encode(message))))
        .collect();
    for (name, bytes) in refused() {
        assert!(CommandMessage::decode(&bytes).is_err(), "{name}");
    }
    let refused: Vec<_> = refused().into_iter().map(listed).collect();
    check(
        "command-messages.json",
        &json!({"messages": messages, "refused": refused}),
    );
}

#[test]
fn largest_call_message_round_trips_through_encoding() {
    let longest = Call {
        to: Some(id(1)),
        created_at: UnixMillis(u64::MAX),
        timeout_ms: MAX_CALL_TIMEOUT_MS,
        name: name(&"a".repeat(MAX_NAME)),
        arguments: [0; MAX_PAYLOAD][..].into(),
        cookie: Some(Cookie([0; 24])),
        ..call(1)
    };
    let message = CommandMessage::Call(longest);
    assert_eq!(CommandMessage::decode(&encode(&message)), Ok(message));
}

#[test]
fn command_name_is_validated_and_short_text_is_sanitized() {
    for good in ["a", "say", "mod.kick-all2", &"a".repeat(32)] {
        assert!(CommandName::new(good).is_ok(), "{good}");
    }
    for bad in [
        "",
        "Say",
        "1st",
        ".x",
        "-x",
        "a b",
        "é",
        "a_b",
        &"a".repeat(33),
    ] {
        assert_eq!(CommandName::new(bad), Err(InvalidCommandName), "{bad}");
    }
    assert_eq!(ShortText::new("a\r\nQUIT\u{85}").as_str(), "a  QUIT ");
    assert_eq!(ShortText::new(&"é".repeat(300)).as_str().len(), 400);
}

#[test]
fn command_messages_are_valid_cbor_for_independent_decoder() {
    for (name, message) in examples() {
        let bytes = encode(&message);
        let mut rest = &bytes[..];
        assert!(
            ciborium::from_reader::<ciborium::Value, _>(&mut rest).is_ok() && rest.is_empty(),
            "{name}"
        );
    }
}

proptest! {
    #[test]
    fn command_message_encoding_is_canonical(
        example in 0_usize..14,
        edits in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..3),
        suffix in prop::collection::vec(any::<u8>(), 0..2),
    ) {
        let mut bytes = encode(&examples()[example].1).to_vec();
        for (index, byte) in edits {
            *index.get_mut(&mut bytes) = byte;
        }
        bytes.extend(suffix);
        let bytes = Bytes::from(bytes);
        if let Ok(message) = CommandMessage::decode(&bytes) {
            prop_assert!(MessageKind::of(&bytes) == Some(MessageKind::Command));
            prop_assert_eq!(encode(&message), bytes);
        }
    }
}

#[test]
fn received_text_is_limited_to_400_bytes() {
    let is_valid = |len| ShortText::parse(&vec![b'x'; len]).is_some();
    assert_eq!([400, 401].map(is_valid), [true, false]);
}

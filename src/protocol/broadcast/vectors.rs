//! Generates and checks `tests/vectors/network.json`: envelopes, Plumtree messages and CONTACTS.

use alloc::vec::Vec;

use bytes::BytesMut;
use interbot_testkit::vectors::{check, hex};
use serde_json::{Value, json};
use smallvec::SmallVec;

use super::*;
use crate::crypto::RustCrypto;
use crate::protocol::broadcast::plumtree::ModeVersion;
use crate::protocol::overlay::{Contact, Contacts};
use crate::wire::CborWriter;

fn id(seed: u8) -> BotId {
    Identity::from_seed([seed; 32]).id()
}

/// Returns a signed envelope for one member and one for all, with their fields by name. Checks that
/// each round-trips, is valid CBOR and has a valid signature.
fn envelopes() -> Vec<Value> {
    let community = CommunityId::from_name("test");
    let signer = Identity::from_seed([1; 32]).signer(&RustCrypto);
    let cases = [
        ("for one member", Some(id(2)), &b"hello"[..]),
        ("for all members", None, b""),
    ];

    let to_json = |(name, to, body): (&str, Option<BotId>, &[u8])| {
        let envelope_seq = EnvelopeSeq {
            incarnation: 1_800_000_000,
            head_seq: 7,
            count: 3,
        };
        let envelope = Envelope::new(id(1), envelope_seq, to, body, &community, &*signer);
        let message = envelope.message();
        assert_eq!(Envelope::decode(message).as_ref(), Ok(&envelope));
        assert!(is_cbor(message) && envelope.verify(&community, &RustCrypto));

        json!({
            "name": name,
            "seed": 1,
            "recipient": to.map(|to| hex(to.as_bytes())),
            "incarnation": envelope_seq.incarnation,
            "head_seq": envelope_seq.head_seq,
            "count": envelope_seq.count,
            "body": hex(body),
            "message": hex(message),
        })
    };

    cases.into_iter().map(to_json).collect()
}

/// Returns `true` if ciborium parses `bytes` as exactly one CBOR value.
fn is_cbor(bytes: &[u8]) -> bool {
    let mut rest = bytes;
    ciborium::from_reader::<ciborium::Value, _>(&mut rest).is_ok() && rest.is_empty()
}

/// Returns Plumtree messages and CONTACTS. Checks that each is valid CBOR and round-trips.
fn messages() -> Vec<Value> {
    // A message id is the first 8 bytes of a signature, and a message lists at most 64 ids.
    let ids = |count: u8| {
        (0..count)
            .map(|first| MessageId::from_signature(&[first; 64]))
            .collect::<Vec<_>>()
    };
    let plumtree = [
        (
            "GRAFT",
            PlumtreeMessage::Graft {
                version: ModeVersion(3),
                ids: ids(2),
            },
        ),
        (
            "GRAFT without ids",
            PlumtreeMessage::Graft {
                version: ModeVersion(u32::MAX),
                ids: Vec::new(),
            },
        ),
        (
            "PRUNE",
            PlumtreeMessage::Prune {
                version: ModeVersion(0),
            },
        ),
        (
            "IHAVE without ids",
            PlumtreeMessage::IHave {
                ids: SmallVec::new(),
            },
        ),
        (
            "IHAVE with 64 ids",
            PlumtreeMessage::IHave {
                ids: ids(64).into(),
            },
        ),
    ];

    let contact = |seed: u8, address: &str| Contact {
        id: id(seed),
        addresses: address.into(),
    };
    let contacts = [
        ("CONTACTS without entries", Contacts(Vec::new())),
        (
            "CONTACTS",
            Contacts([contact(1, "a.example:7"), contact(2, "[::1]:7")].into()),
        ),
    ];

    let mut out = BytesMut::new();
    let mut all = Vec::new();
    for (name, message) in &plumtree {
        message.encode(&mut out);
        let bytes = out.split();
        assert!(is_cbor(&bytes), "{name}");
        assert_eq!(PlumtreeMessage::decode(&bytes).as_ref(), Ok(message));
        all.push(json!({ "name": name, "message": hex(&bytes) }));
    }
    for (name, message) in &contacts {
        message.encode(&mut out);
        let bytes = out.split();
        assert!(is_cbor(&bytes), "{name}");
        assert_eq!(Contacts::decode(&bytes).as_ref(), Ok(message));
        all.push(json!({ "name": name, "message": hex(&bytes) }));
    }
    all
}

/// Returns malformed messages, and checks that none decodes as an envelope, a Plumtree message or
/// CONTACTS.
///
/// A message is a CBOR array that starts with its number: 2 ENVELOPE, 60 GRAFT, 62 IHAVE or 66
/// CONTACTS. The limits are those of `interbot.cddl`.
fn rejected() -> Vec<Value> {
    type Write = fn(&mut CborWriter<'_>);

    // Each case has a name, the length of the array including the message number, that number, and
    // a function that writes the other items.
    let cases: [(&str, u64, u64, Write); 8] = [
        // An envelope is an 80-byte header and a body of at most 17,408 bytes, so 17,488 bytes at
        // most. The second item is its 64-byte signature.
        ("ENVELOPE with a truncated header", 3, 2, |w| {
            w.bytes(&[0; 79]).bytes(&[0; 64]);
        }),
        ("ENVELOPE with an oversized body", 3, 2, |w| {
            w.bytes(&[0; 17_489]).bytes(&[0; 64]);
        }),
        // The mode version is a `u32`.
        ("GRAFT with a mode version of 2^32", 3, 60, |w| {
            w.uint(1 << 32).bytes(&[]);
        }),
        // IHAVE packs at most 64 ids of 8 bytes into one byte string. 520 bytes are 65 ids.
        ("IHAVE with a truncated id", 2, 62, |w| {
            w.bytes(&[0; 7]);
        }),
        ("IHAVE with 65 ids", 2, 62, |w| {
            w.bytes(&[0; 520]);
        }),
        // CONTACTS has at most eight members of two items each: a 32-byte id and the addresses. So
        // nine members make 1 + 2 × 9 = 19 items.
        ("CONTACTS with an empty address", 3, 66, |w| {
            w.bytes(&[1; 32]).bytes(&[]);
        }),
        ("CONTACTS with invalid UTF-8 in an address", 3, 66, |w| {
            w.bytes(&[1; 32]).bytes(&[0xff]);
        }),
        ("CONTACTS with nine members", 19, 66, |w| {
            for _ in 0..9 {
                w.bytes(&[1; 32]).bytes(b"a");
            }
        }),
    ];

    let mut out = BytesMut::new();
    let to_json = |(name, items, number, write): (&str, u64, u64, Write)| {
        let mut w = CborWriter(&mut out);
        w.array(items).uint(number);
        write(&mut w);

        let bytes = out.split().freeze();
        let is_rejected = Envelope::decode(&bytes).is_err()
            && PlumtreeMessage::decode(&bytes).is_err()
            && Contacts::decode(&bytes).is_err();
        assert!(is_rejected, "{name}");
        json!({ "name": name, "message": hex(&bytes) })
    };
    cases.into_iter().map(to_json).collect()
}

#[test]
fn network_messages_match_test_vectors() {
    check(
        "network.json",
        &json!({ "envelopes": envelopes(), "messages": messages(), "refused": rejected() }),
    );
}

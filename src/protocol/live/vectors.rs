//! The committed vectors of letters and of what neighbours say; what stands in them is said in the manual's page on the network.

use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::BytesMut;
use serde_json::{Value, json};
use smallvec::SmallVec;

use super::*;
use crate::crypto::Pure;
use crate::protocol::neighbours::{Beat, Contact, NeighbourMessage, Position, Role, ShortId};
use crate::wire::CborWriter;
use interbot_testkit::vectors::{check, hex};

fn id(seed: u8) -> BotId {
    Identity::from_seed([seed; 32]).id()
}

fn letters() -> Vec<Value> {
    let (community, signer) = (
        CommunityId::from_name("test"),
        Identity::from_seed([1; 32]).signer(&Pure),
    );
    let cases = [
        ("to one", Some(id(2)), &b"hello"[..]),
        ("to all", None, b""),
    ];
    let one = |(name, to, body): (&str, Option<BotId>, &[u8])| {
        let stamp = Stamp {
            boot: 1_800_000_000,
            seq: 7,
            count: 3,
        };
        let letter = Letter::new(id(1), stamp, to, body, &community, &*signer);
        let message = letter.message();
        assert_eq!(Letter::decode(message).as_ref(), Ok(&letter));
        assert!(is_cbor(message) && letter.is_genuine(&community, &Pure));
        json!({
            "name": name, "seed": 1, "to": to.map_or(Value::Null, |to| hex(to.as_bytes()).into()),
            "boot": stamp.boot, "seq": stamp.seq, "count": stamp.count, "body": hex(body), "message": hex(message),
        })
    };
    cases.into_iter().map(one).collect()
}

/// Another library finds one value in it, and nothing behind.
fn is_cbor(bytes: &[u8]) -> bool {
    let mut rest = bytes;
    ciborium::from_reader::<ciborium::Value, _>(&mut rest).is_ok() && rest.is_empty()
}

fn messages() -> Vec<Value> {
    let names = |count: u8| {
        (0..count)
            .map(|first| LiveName::of(&[first; 64]))
            .collect::<Vec<_>>()
    };
    let spread = [
        (
            "GRAFT",
            SpreadMessage::Graft {
                turn: Turn(3),
                names: names(2),
            },
        ),
        (
            "GRAFT without names",
            SpreadMessage::Graft {
                turn: Turn(u32::MAX),
                names: Vec::new(),
            },
        ),
        (
            "PRUNE",
            SpreadMessage::Prune {
                turn: Turn(0),
                twice: None,
            },
        ),
        (
            "PRUNE with the message that came twice",
            SpreadMessage::Prune {
                turn: Turn(4),
                twice: Some(names(1)[0]),
            },
        ),
        (
            "TOLD of nothing",
            SpreadMessage::Told {
                names: SmallVec::new(),
            },
        ),
        (
            "TOLD",
            SpreadMessage::Told {
                names: names(64).into(),
            },
        ),
    ];
    let contact = |seed: u8, address: &str| Contact {
        id: id(seed),
        address: address.to_string(),
        free: seed,
    };
    let path = [1, 2].map(|seed| ShortId::from(&id(seed))).to_vec();
    let (community, signer) = (
        CommunityId::from_name("test"),
        Identity::from_seed([1; 32]).signer(&Pure),
    );
    let beat = Beat::new(id(1), 9).signed(&community, &*signer);
    assert!(beat.is_genuine(&community, &Pure));
    let neighbours = [
        (
            "PLACE in a tree",
            NeighbourMessage::Place(Position {
                beat,
                path,
                free: 8,
            }),
        ),
        (
            "PLACE among equals",
            NeighbourMessage::Place(Position {
                beat: Beat::new(id(1), 0),
                path: Vec::new(),
                free: 0,
            }),
        ),
        (
            "ROLE: you are my parent",
            NeighbourMessage::Role(Role::Parent),
        ),
        (
            "ROLE: you are nothing to me",
            NeighbourMessage::Role(Role::Guest),
        ),
        ("REFUSE", NeighbourMessage::Refuse),
        ("CONTACTS: none", NeighbourMessage::Contacts(Vec::new())),
        (
            "CONTACTS",
            NeighbourMessage::Contacts([contact(1, "a.example:7"), contact(2, "[::1]:7")].into()),
        ),
    ];
    let mut out = BytesMut::new();
    let mut all = Vec::new();
    for (name, message) in &spread {
        message.encode(&mut out);
        let bytes = out.split();
        assert!(is_cbor(&bytes), "{name}");
        assert_eq!(SpreadMessage::decode(&bytes).as_ref(), Ok(message));
        all.push(json!({ "name": name, "message": hex(&bytes) }));
    }
    for (name, message) in &neighbours {
        message.encode(&mut out);
        let bytes = out.split();
        assert!(is_cbor(&bytes), "{name}");
        assert_eq!(NeighbourMessage::decode(&bytes).as_ref(), Ok(message));
        all.push(json!({ "name": name, "message": hex(&bytes) }));
    }
    all
}

fn refused() -> Vec<Value> {
    type Write = fn(&mut CborWriter<'_>);
    let cases: [(&str, u64, u64, Write); 13] = [
        ("a LETTER cut short", 3, 2, |w| {
            w.bytes(&[0; 79]).bytes(&[0; 64]);
        }),
        ("a LETTER that is too long", 3, 2, |w| {
            w.bytes(&[0; 17_489]).bytes(&[0; 64]);
        }),
        ("GRAFT with a turn of 2^32", 3, 60, |w| {
            w.uint(1 << 32).bytes(&[]);
        }),
        ("TOLD of a name cut short", 2, 62, |w| {
            w.bytes(&[0; 7]);
        }),
        ("TOLD of 65 names", 2, 62, |w| {
            w.bytes(&[0; 520]);
        }),
        ("PLACE at the end of 33 others", 6, 63, |w| {
            w.bytes(&[1; 32])
                .uint(1)
                .bytes(&[0; 64])
                .bytes(&[0; 264])
                .uint(0);
        }),
        ("PLACE with 256 free", 6, 63, |w| {
            w.bytes(&[1; 32])
                .uint(1)
                .bytes(&[0; 64])
                .bytes(&[])
                .uint(256);
        }),
        ("PLACE with beat 1 that nobody signed", 6, 63, |w| {
            w.bytes(&[1; 32]).uint(1).bytes(&[]).bytes(&[]).uint(0);
        }),
        ("PLACE with beat 0 that somebody signed", 6, 63, |w| {
            w.bytes(&[1; 32]).uint(0).bytes(&[0; 64]).bytes(&[]).uint(0);
        }),
        ("ROLE 4", 2, 64, |w| {
            w.uint(4);
        }),
        ("REFUSE with a reason", 2, 65, |w| {
            w.uint(1);
        }),
        ("CONTACTS without an address", 4, 66, |w| {
            w.bytes(&[1; 32]).bytes(&[]).uint(0);
        }),
        ("CONTACTS whose address is no text", 4, 66, |w| {
            w.bytes(&[1; 32]).bytes(&[0xff]).uint(0);
        }),
    ];
    let mut out = BytesMut::new();
    let one = |(name, items, number, write): (&str, u64, u64, Write)| {
        let mut w = CborWriter(&mut out);
        w.array(items).uint(number);
        write(&mut w);
        let bytes = out.split().freeze();
        let is_refused = Letter::decode(&bytes).is_err()
            && SpreadMessage::decode(&bytes).is_err()
            && NeighbourMessage::decode(&bytes).is_err();
        assert!(is_refused, "{name}");
        json!({ "name": name, "message": hex(&bytes) })
    };
    cases.into_iter().map(one).collect()
}

#[test]
fn vectors_of_the_network() {
    check(
        "network.json",
        &json!({ "letters": letters(), "messages": messages(), "refused": refused() }),
    );
}

//! Tests of the encoding of datagrams, keys and signatures.

use interbot_testkit::vectors::changed;
use proptest::prelude::*;

use super::*;

fn vectors() -> (Value, BlogKey) {
    let vectors = committed("datagrams.json");
    let key = BlogKey::from_bytes(&array(vectors["secret"].as_str().unwrap())).unwrap();
    (vectors, key)
}

fn bytes(value: &Value) -> Vec<u8> {
    unhex(value["datagram"].as_str().unwrap())
}

#[test]
fn datagrams_match_vectors() {
    let (vectors, key) = vectors();
    let nodes = committed("nodes.json");
    let (post, inner) = (&nodes["posts"][1], &nodes["inner"]);
    let (post_node, inner_node) = [post, inner]
        .map(|node| unhex(node["node"].as_str().unwrap()))
        .into();
    let (post_hash, inner_hash) = (hash(&post["hash"]), hash(&inner["hash"]));
    let [alice, bob, empty]: [&[u8]; 3] = [b"alice", b"bob", b""];
    let datum = BlogMessage::Datum {
        hash: post_hash,
        value: &post_node,
    };
    let expected = [
        (
            1,
            BlogMessage::Hello {
                flags: 0,
                name: alice,
            },
        ),
        (
            1,
            BlogMessage::Hello {
                flags: 0,
                name: alice,
            },
        ),
        (
            1,
            BlogMessage::HelloReply {
                flags: 0,
                name: bob,
            },
        ),
        (
            1,
            BlogMessage::HelloReply {
                flags: 0,
                name: empty,
            },
        ),
        (
            0,
            BlogMessage::HelloReply {
                flags: 0,
                name: bob,
            },
        ),
        (2, BlogMessage::RootRequest),
        (2, BlogMessage::RootRequest),
        (2, BlogMessage::Root(inner_hash)),
        (2, BlogMessage::Root(BlogHash::EMPTY)),
        (3, BlogMessage::GetDatum(post_hash)),
        (3, datum),
        (3, datum),
        (
            3,
            BlogMessage::Datum {
                hash: inner_hash,
                value: &inner_node,
            },
        ),
        (3, BlogMessage::NoDatum(hash(&nodes["posts"][4]["hash"]))),
        (
            0,
            BlogMessage::NatTraversalClient(address("192.0.2.1:4660")),
        ),
        (
            0,
            BlogMessage::NatTraversalServer(address("[2001:db8::1]:4660")),
        ),
        (4, BlogMessage::Error(b"bad handshake")),
    ];
    let datagrams = vectors["datagrams"].as_array().unwrap();
    assert_eq!(datagrams.len(), expected.len());
    for (vector, (id, message)) in datagrams.iter().zip(expected) {
        let (bytes, name) = (bytes(vector), vector["name"].as_str().unwrap());
        let is_signed = name.ends_with(", signed");
        assert_eq!(
            message.encode(id, is_signed.then_some(&key)),
            bytes,
            "{name}"
        );
        let read = BlogDatagram::decode(&bytes).unwrap();
        assert_eq!(
            (read.id, read.message, read.is_signed()),
            (id, message, is_signed),
            "{name}"
        );
        assert_eq!(read.is_signed_by(&key.public()), is_signed, "{name}");
    }
}

#[test]
fn key_encoding_matches_vectors() {
    let (vectors, key) = vectors();
    let text = vectors["text"].as_str().unwrap();
    assert_eq!(alloc::format!("{}", key.public()), text);
    assert_eq!(
        key.public().to_bytes(),
        array::<64>(vectors["public"].as_str().unwrap())
    );
    for text in [text.into(), alloc::format!("{text}==")] {
        assert_eq!(BlogPublicKey::from_text(&text), Some(key.public()));
    }
    let other = text.replace('Y', "Z");
    for wrong in [
        "",
        &text[1..],
        &other,
        "é",
        &alloc::format!("{text}{text}"),
        &text.replace('/', "_"),
    ] {
        assert_eq!(BlogPublicKey::from_text(wrong), None, "{wrong}");
    }
    assert_eq!(BlogKey::from_bytes(&[0; 32]).map(|key| key.public()), None);
    assert_eq!(
        BlogKey::from_bytes(&[255; 32]).map(|key| key.public()),
        None
    );
    assert_eq!(
        *key.to_bytes(),
        array::<32>(vectors["secret"].as_str().unwrap())
    );
    assert!(!alloc::format!("{key:?}").contains("c9afa9"));
}

#[test]
fn recorded_datagrams_have_valid_signatures() {
    let session = committed("session.json");
    for vector in session["datagrams"].as_array().unwrap() {
        let from = vector["from"].as_str().unwrap();
        let key =
            BlogPublicKey::from_bytes(&array(session["keys"][from].as_str().unwrap())).unwrap();
        let bytes = bytes(vector);
        let datagram = BlogDatagram::decode(&bytes).unwrap();
        assert_eq!(datagram.id, 0x6964_6964);
        assert!(datagram.is_signed_by(&key), "{vector}");
        if let BlogMessage::Datum { hash, value } = datagram.message {
            assert_eq!(BlogHash::of(value), hash);
        }
        let end = bytes.len() - 64;
        for index in [0, 3, 4, end, end + 32, bytes.len() - 1] {
            let forged = changed(&bytes, index, bytes[index] ^ 1);
            assert!(
                !BlogDatagram::decode(&forged).is_ok_and(|datagram| datagram.is_signed_by(&key)),
                "byte {index} of {vector}"
            );
        }
    }
}

#[test]
fn bytes_after_datagram_body_are_read_as_signature_or_padding() {
    let (_, key) = vectors();
    let (message, public) = (BlogMessage::RootRequest, key.public());
    let (plain, signed) = (message.encode(9, None), message.encode(9, Some(&key)));
    for zeros in [1, 63, 64, 65, 1089] {
        let padded = [&plain[..], &vec![0; zeros]].concat();
        let read = BlogDatagram::decode(&padded).unwrap();
        assert_eq!(
            (read.message, read.is_signed()),
            (message, false),
            "{zeros} zeros"
        );
        let padded = [&signed[..], &vec![0; zeros]].concat();
        assert!(
            BlogDatagram::decode(&padded).unwrap().is_signed_by(&public),
            "{zeros} zeros after a signature"
        );
    }
    assert!(
        !BlogDatagram::decode(&signed[..signed.len() - 1])
            .unwrap()
            .is_signed(),
        "63 bytes are not a signature"
    );
}

#[test]
fn malformed_datagrams_are_rejected() {
    let refused = |text: &str| {
        BlogDatagram::decode(&unhex(text))
            .map(|datagram| alloc::format!("{datagram:?}"))
            .unwrap_err()
    };
    for length in 0..7 {
        assert_eq!(
            refused(&"00".repeat(length)),
            BlogDatagramError::TooShort(length)
        );
    }
    assert_eq!(
        refused("0000000102ffff00"),
        BlogDatagramError::TruncatedBody {
            declared: 65_535,
            available: 1
        }
    );
    for (kind, body) in [
        (0, ""),
        (0, "00000000"),
        (0, "0000000005616c6963"),
        (128, "00000000ff00"),
        (2, &"11".repeat(31)),
        (2, &"11".repeat(33)),
        (129, ""),
        (130, &"11".repeat(31)),
        (131, "00"),
        (132, "c0000201123456"),
        (132, "12"),
        (133, &"11".repeat(17)),
    ] {
        let datagram = alloc::format!("00000001{kind:02x}{:04x}{body}", body.len() / 2);
        assert_eq!(
            refused(&datagram),
            BlogDatagramError::InvalidBody(kind),
            "{datagram}"
        );
    }
}

#[test]
fn ipv4_mapped_address_is_accepted() {
    let datagram = unhex(
        "00000000840012 00000000000000000000ffff c0000201 1234"
            .replace(' ', "")
            .as_str(),
    );
    let read = BlogDatagram::decode(&datagram).unwrap();
    assert_eq!(
        read.message,
        BlogMessage::NatTraversalClient(address("192.0.2.1:4660"))
    );
}

#[test]
fn oversized_fields_are_truncated_on_encode() {
    let long = vec![b'x'; 70_000];
    let error = BlogMessage::Error(&long).encode(1, Some(&key(1)));
    assert_eq!(error.len(), 65_507);
    assert!(
        BlogDatagram::decode(&error)
            .unwrap()
            .is_signed_by(&key(1).public())
    );
    let hello = BlogMessage::Hello {
        flags: 0,
        name: &long,
    }
    .encode(1, None);
    let BlogMessage::Hello { name, .. } = BlogDatagram::decode(&hello).unwrap().message else {
        panic!("{hello:?}")
    };
    assert_eq!(name.len(), 255);
}

proptest! {
    #[test]
    fn decoded_datagram_survives_round_trip(
        id: u32,
        kind: u8,
        body in prop::collection::vec(any::<u8>(), 0..80),
    ) {
        let length = (body.len() as u16).to_be_bytes();
        let bytes = [&id.to_be_bytes()[..], &[kind], &length, &body].concat();
        if let Ok(datagram) = BlogDatagram::decode(&bytes) {
            prop_assert_eq!(datagram.message.kind(), kind);
            let again = datagram.message.encode(id, None);
            prop_assert_eq!(BlogDatagram::decode(&again).unwrap().message, datagram.message);
        }
    }
}

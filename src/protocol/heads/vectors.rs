//! Generates and checks `tests/vectors/heads.json`: HEADs, bot info and gossip messages.

use bytes::BytesMut;
use interbot_testkit::vectors::{array, check, committed, hex, unhex};
use serde_json::{Value, json};

use super::*;
use crate::crypto::RustCrypto;
use crate::time::UnixMillis;

/// An arbitrary Unix time in seconds, which also serves as an incarnation.
const TIME: u64 = 1_800_000_000;

fn identity(seed: u8) -> Identity {
    Identity::from_seed([seed; 32])
}

fn community() -> CommunityId {
    CommunityId::from_name("test")
}

fn head(seed: u8, version: HeadVersion, state: &HeadState, time: u64) -> Head {
    let identity = identity(seed);
    Head::sign(
        identity.id(),
        version,
        state,
        UnixMillis(time * 1000),
        &community(),
        &*identity.signer(&RustCrypto),
    )
}

fn bot_info() -> BotInfo {
    let command = |name: &str, help: &str| CommandInfo {
        name: name.into(),
        help: help.into(),
    };
    BotInfo {
        software: "gull 1.2".into(),
        endpoints: ["gull.example:7000".into(), "[2001:db8::7]:7000".into()].into(),
        commands: [
            command("weather", "what the sky looks like"),
            command("ping", ""),
        ]
        .into(),
    }
}

/// Returns the named states that the vectors sign: a minimal one, a running bot's with all other
/// fields set, and the same after a stop.
fn states() -> [(&'static str, HeadState); 3] {
    let list = Epoch::of_list([1, 2, 3].map(|seed| identity(seed).id()).iter());
    let info = BotInfoHash::of(&bot_info().to_bytes().expect("info fits"));
    let full = HeadState {
        epoch: Epoch {
            height: 70_000,
            id: [9; 8],
        },
        info_hash: info,
        is_stopped: false,
        last_post: 300,
    };

    [
        (
            "static list of three members, other fields zero",
            HeadState {
                epoch: list,
                ..HeadState::default()
            },
        ),
        ("hub with a ledger, shared data and bot info", full),
        (
            "last HEAD before a stop",
            HeadState {
                is_stopped: true,
                ..full
            },
        ),
    ]
}

/// Returns one signed HEAD for each of the `states`, with its fields by name, and checks its
/// signature. The authors have the seeds 1 to 3.
fn heads() -> Vec<Value> {
    let to_json = |(index, (name, state)): (u8, (&str, HeadState))| {
        let version = HeadVersion {
            incarnation: TIME + u64::from(index),
            seq: u32::from(index) + 1,
        };
        let head = head(index + 1, version, &state, TIME + 60);
        assert!(head.verify(&community(), &RustCrypto));

        json!({
            "name": name,
            "seed": index + 1,
            "id": hex(head.author().as_bytes()),
            "incarnation": version.incarnation,
            "seq": version.seq,
            "height": state.epoch.height,
            "epoch": hex(&state.epoch.id),
            "info_hash": hex(&state.info_hash.0),
            "time": TIME + 60,
            "is_stopped": state.is_stopped,
            "last_post": state.last_post,
            "head": hex(head.as_bytes()),
            "head_id": hex(&HeadId::of(&head).0),
        })
    };

    (0..).zip(states()).map(to_json).collect()
}

/// Returns the vector of `message`, and checks that its encoding decodes to the same message.
fn message(name: &str, message: &HeadMessage) -> Value {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    assert_eq!(
        HeadMessage::decode(&out.clone().freeze()).as_ref(),
        Ok(message)
    );
    json!({ "name": name, "message": hex(&out) })
}

/// Returns every kind of gossip message, and checks that each round-trips.
fn messages() -> Vec<Value> {
    let [(_, plain), (_, full), _] = states();
    let version = HeadVersion {
        incarnation: TIME,
        seq: 4,
    };
    let raw = |head: Head| RawHead(*head.as_bytes());

    // Two different HEADs with the same author and version, as a PROOF of equivocation needs (H-9).
    let (one, other) = (
        head(1, version, &plain, TIME),
        head(1, version, &full, TIME),
    );
    let info = bot_info().to_bytes().expect("info fits");

    [
        (
            "HEADS with one HEAD from its author",
            HeadMessage::Heads(
                [RelayedHead {
                    hops: 0,
                    age: 0,
                    head: raw(one),
                }]
                .into(),
            ),
        ),
        (
            "HEADS with two relayed HEADs",
            HeadMessage::Heads(
                [
                    RelayedHead {
                        hops: 3,
                        age: 24,
                        head: raw(one),
                    },
                    // The largest hop count and age. 255 hops report a lost link with the author.
                    RelayedHead {
                        hops: 255,
                        age: u32::MAX,
                        head: raw(other),
                    },
                ]
                .into(),
            ),
        ),
        (
            "ANNOUNCE",
            HeadMessage::Announce([HeadId::of(&one), HeadId::of(&other)].into()),
        ),
        ("SECOND_PROCESS", HeadMessage::SecondProcess),
        (
            "GET_HEADS",
            HeadMessage::GetHeads([raw(one).author()].into()),
        ),
        ("PROOF", HeadMessage::Proof([raw(one), raw(other)].into())),
        (
            "GET_INFO",
            HeadMessage::GetInfo([BotInfoHash::of(&info)].into()),
        ),
        ("INFO", HeadMessage::Info(info)),
    ]
    .iter()
    .map(|(name, value)| message(name, value))
    .collect()
}

/// Returns malformed gossip messages, and checks that none decodes.
///
/// A message is a CBOR array that starts with its number: 51 HEADS, 52 ANNOUNCE, 55 GET_HEADS or 58
/// INFO. The limits are those of `interbot.cddl`.
fn rejected() -> Vec<Value> {
    // `items` is the length of the array, including the message number.
    let array = |items: u64, number: u64, rest: &dyn Fn(&mut crate::wire::CborWriter<'_>)| {
        let mut out = BytesMut::new();
        let mut w = crate::wire::CborWriter(&mut out);
        w.array(items).uint(number);
        rest(&mut w);
        out.freeze()
    };
    let zeros = |n: usize| alloc::vec![0; n];

    let cases = [
        // HEADS has 1 to 64 entries of three items: a `u8` hop count, a `u32` age and the HEAD. So
        // 65 entries make 1 + 3 × 65 = 196 items.
        ("HEADS without entries", array(1, 51, &|_| {})),
        (
            "HEADS with a truncated HEAD",
            array(4, 51, &|w| {
                w.uint(0).uint(0).bytes(&zeros(HEAD_LEN - 1));
            }),
        ),
        (
            "HEADS with 256 hops",
            array(4, 51, &|w| {
                w.uint(256).uint(0).bytes(&zeros(HEAD_LEN));
            }),
        ),
        (
            "HEADS with an age of 2^32",
            array(4, 51, &|w| {
                w.uint(0).uint(1 << 32).bytes(&zeros(HEAD_LEN));
            }),
        ),
        (
            "HEADS with 65 entries",
            array(196, 51, &|w| {
                for _ in 0..65 {
                    w.uint(0).uint(0).bytes(&zeros(HEAD_LEN));
                }
            }),
        ),
        // ANNOUNCE packs 1 to 256 HEAD ids of 8 bytes into one byte string.
        (
            "ANNOUNCE without ids",
            array(2, 52, &|w| {
                w.bytes(&[]);
            }),
        ),
        (
            "ANNOUNCE with a truncated id",
            array(2, 52, &|w| {
                w.bytes(&zeros(15));
            }),
        ),
        (
            "ANNOUNCE with 257 ids",
            array(2, 52, &|w| {
                w.bytes(&zeros(257 * 8));
            }),
        ),
        // GET_HEADS packs 1 to 64 bot ids of 32 bytes.
        (
            "GET_HEADS without ids",
            array(2, 55, &|w| {
                w.bytes(&[]);
            }),
        ),
        (
            "GET_HEADS with 65 ids",
            array(2, 55, &|w| {
                w.bytes(&zeros(65 * 32));
            }),
        ),
        // INFO has 1 to 2,048 bytes.
        (
            "empty INFO",
            array(2, 58, &|w| {
                w.bytes(&[]);
            }),
        ),
        (
            "INFO of 2,049 bytes",
            array(2, 58, &|w| {
                w.bytes(&zeros(2049));
            }),
        ),
    ];

    cases
        .iter()
        .map(|(name, bytes)| {
            assert!(HeadMessage::decode(bytes).is_err(), "{name}");
            json!({ "name": name, "message": hex(bytes) })
        })
        .collect()
}

/// Returns readable bot info with its hashes, and unreadable bot info. Checks that trailing bytes
/// are ignored (H-5), and that the unreadable cases fail to parse.
///
/// Bot info is the name of the software, a list of addresses and a list of commands. Each string
/// and each list starts with its length as a `u16`.
fn info_vectors() -> Value {
    let bytes = bot_info().to_bytes().expect("info fits");
    let later = [&bytes[..], b"more"].concat();
    assert_eq!(BotInfo::from_bytes(&later), Ok(bot_info()));

    // No software name, then 0x21 = 33 addresses where 32 are allowed. The 34 zero lengths are
    // those of the addresses and of the list of commands.
    let too_many_addresses = alloc::format!("00000021{}", "0000".repeat(34));
    let unreadable = [
        "",
        // A name that declares 5 bytes and has 3.
        "0005616263",
        // One command is declared, and none follows.
        "000000000001",
        // A name that is not UTF-8.
        "0001ff00000000",
        &too_many_addresses,
    ]
    .map(|hex| {
        assert!(BotInfo::from_bytes(&unhex(hex)).is_err(), "{hex}");
        hex
    });

    let to_json = |name: &str, info: &[u8]| {
        let hash = BotInfoHash::of(info);
        json!({ "name": name, "info": hex(info), "hash": hex(&hash.0) })
    };
    json!({
        "readable": [to_json("bot info", &bytes), to_json("bot info with trailing bytes", &later)],
        "unreadable": unreadable,
    })
}

/// Checks `heads.json`, and that each HEAD in the committed file has the stated author and a valid
/// signature.
#[test]
fn status_gossip_encodings_match_test_vectors() {
    // The epoch of a static member list does not depend on the order of the list.
    let epochs = [[1_u8, 2, 3], [3, 2, 1]].map(|seeds| {
        let ids = seeds.map(|seed| identity(seed).id());
        let epoch = Epoch::of_list(ids.iter());
        json!({ "ids": ids.map(|id| hex(id.as_bytes())), "epoch": hex(&epoch.id) })
    });

    let value = json!({
        "heads": heads(),
        "epochs": epochs,
        "infos": info_vectors(),
        "messages": messages(),
        "refused": rejected(),
    });
    check("heads.json", &value);

    for case in committed("heads.json")["heads"]
        .as_array()
        .expect("JSON array")
    {
        let seed =
            u8::try_from(case["seed"].as_u64().expect("JSON number")).expect("seed fits in a byte");
        let raw = RawHead(array(case["head"].as_str().expect("JSON string")));
        assert_eq!(raw.author(), identity(seed).id());
        assert!(raw.into_head().verify(&community(), &RustCrypto));
    }
}

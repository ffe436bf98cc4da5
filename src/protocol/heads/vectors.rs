//! Generates and checks `tests/vectors/heads.json`: HEADs, bot info, digests and gossip messages.

use alloc::collections::BTreeMap;

use bytes::BytesMut;
use serde_json::{Value, json};

use super::table::{HeadTable, TableEntry, bucket_of};
use super::*;
use crate::crypto::RustCrypto;
use crate::time::UnixMillis;
use interbot_testkit::vectors::{array, check, committed, hex, unhex};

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
        features: ["irc".into()].into(),
        commands: [
            command("weather", "what the sky looks like"),
            command("ping", ""),
        ]
        .into(),
    }
}

fn states() -> [(&'static str, HeadState); 3] {
    let list = Epoch::of_list([1, 2, 3].map(|seed| identity(seed).id()).iter());
    let info = BotInfoHash::of(&bot_info().to_bytes().expect("short"));
    let full = HeadState {
        epoch: Epoch {
            height: 70_000,
            id: [9; 8],
        },
        data_root: [0xda; 16],
        info_hash: info,
        capabilities: 2,
        is_synchronised: true,
        free_slots: 255,
    };
    [
        (
            "a list of three, nothing else",
            HeadState {
                epoch: list,
                ..HeadState::default()
            },
        ),
        ("a hub with a ledger, data and a card", full),
        (
            "no room",
            HeadState {
                free_slots: 0,
                ..full
            },
        ),
    ]
}

fn heads() -> Vec<Value> {
    let one = |(index, (name, state)): (u8, (&str, HeadState))| {
        let version = HeadVersion {
            incarnation: TIME + u64::from(index),
            seq: u32::from(index) + 1,
        };
        let head = head(index + 1, version, &state, TIME + 60);
        assert!(head.verify(&community(), &RustCrypto));
        json!({
            "name": name, "seed": index + 1, "id": hex(head.author().as_bytes()),
            "boot": version.incarnation, "seq": version.seq, "height": state.epoch.height, "epoch": hex(&state.epoch.id),
            "data": hex(&state.data_root), "card": hex(&state.info_hash.0), "time": TIME + 60,
            "capabilities": state.capabilities, "synchronised": state.is_synchronised, "free_slots": state.free_slots, "head": hex(head.as_bytes()),
        })
    };
    (0..).zip(states()).map(one).collect()
}

fn message(name: &str, message: &HeadMessage) -> Value {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    assert_eq!(
        HeadMessage::decode(&out.clone().freeze()).as_ref(),
        Ok(message)
    );
    json!({ "name": name, "message": hex(&out) })
}

fn messages() -> Vec<Value> {
    let [(_, plain), (_, full), _] = states();
    let version = HeadVersion {
        incarnation: TIME,
        seq: 4,
    };
    let raw = |head: Head| RawHead(*head.as_bytes());
    let (one, other) = (
        head(1, version, &plain, TIME),
        head(1, version, &full, TIME),
    );
    let params = DigestParams {
        salt: 7,
        cutoff: TIME as u32,
    };
    let summary = |head: Head| TableEntry::new(head, Instant::ZERO, (0, 0), None).summary();
    let info = bot_info().to_bytes().expect("short");
    [
        (
            "HEADS: one from its author",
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
            "HEADS: two from afar",
            HeadMessage::Heads(
                [
                    RelayedHead {
                        hops: 3,
                        age: 24,
                        head: raw(one),
                    },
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
            "COMPARE",
            HeadMessage::Digest {
                params,
                digest: u64::MAX,
            },
        ),
        (
            "PARTS: one",
            HeadMessage::Buckets {
                params,
                digests: [9].into(),
            },
        ),
        (
            "PARTS: four",
            HeadMessage::Buckets {
                params,
                digests: [1, 2, 3, u32::MAX].into(),
            },
        ),
        (
            "HAVE: nothing",
            HeadMessage::Summaries {
                bits: 0,
                buckets: [0].into(),
                summaries: Vec::new(),
            },
        ),
        (
            "HAVE: one",
            HeadMessage::Summaries {
                bits: 10,
                buckets: [3, 1023].into(),
                summaries: [summary(one)].into(),
            },
        ),
        ("ASK", HeadMessage::GetHeads([raw(one).prefix()].into())),
        ("PROOF", HeadMessage::Proof([raw(one), raw(other)].into())),
        (
            "ASK CARDS",
            HeadMessage::GetInfo([BotInfoHash::of(&info)].into()),
        ),
        ("CARD", HeadMessage::Info(info)),
    ]
    .iter()
    .map(|(name, value)| message(name, value))
    .collect()
}

fn rejected() -> Vec<Value> {
    let array = |items: u64, number: u64, rest: &dyn Fn(&mut crate::wire::CborWriter<'_>)| {
        let mut out = BytesMut::new();
        let mut w = crate::wire::CborWriter(&mut out);
        w.array(items).uint(number);
        rest(&mut w);
        out.freeze()
    };
    let zeros = |n: usize| alloc::vec![0; n];
    let cases = [
        ("HEADS without any", array(1, 51, &|_| {})),
        (
            "HEADS with a HEAD cut short",
            array(4, 51, &|w| {
                w.uint(0).uint(0).bytes(&zeros(137));
            }),
        ),
        (
            "HEADS with a step of 256",
            array(4, 51, &|w| {
                w.uint(256).uint(0).bytes(&zeros(138));
            }),
        ),
        (
            "HEADS with an age of 2^32",
            array(4, 51, &|w| {
                w.uint(0).uint(1 << 32).bytes(&zeros(138));
            }),
        ),
        (
            "HEADS with 65",
            array(196, 51, &|w| {
                (0..65).for_each(|_| {
                    w.uint(0).uint(0).bytes(&zeros(138));
                })
            }),
        ),
        (
            "COMPARE with a cut of 7 bytes",
            array(3, 52, &|w| {
                w.bytes(&zeros(7)).uint(1);
            }),
        ),
        (
            "PARTS that are three",
            array(3, 53, &|w| {
                w.bytes(&zeros(8)).bytes(&zeros(12));
            }),
        ),
        (
            "PARTS that are 2,048",
            array(3, 53, &|w| {
                w.bytes(&zeros(8)).bytes(&zeros(8192));
            }),
        ),
        (
            "HAVE of no part",
            array(4, 54, &|w| {
                w.uint(1).bytes(&[]).bytes(&[]);
            }),
        ),
        (
            "HAVE of a part that there is not",
            array(4, 54, &|w| {
                w.uint(1).bytes(&[0, 2]).bytes(&[]);
            }),
        ),
        (
            "HAVE of parts out of order",
            array(4, 54, &|w| {
                w.uint(1).bytes(&[0, 1, 0, 0]).bytes(&[]);
            }),
        ),
        (
            "HAVE of 2^11 parts",
            array(4, 54, &|w| {
                w.uint(11).bytes(&[0, 0]).bytes(&[]);
            }),
        ),
        (
            "HAVE of 513",
            array(4, 54, &|w| {
                w.uint(0).bytes(&[0, 0]).bytes(&zeros(513 * 28));
            }),
        ),
        (
            "ASK for nobody",
            array(2, 55, &|w| {
                w.bytes(&[]);
            }),
        ),
        (
            "ASK for 65",
            array(2, 55, &|w| {
                w.bytes(&zeros(65 * 12));
            }),
        ),
        (
            "an empty CARD",
            array(2, 58, &|w| {
                w.bytes(&[]);
            }),
        ),
        (
            "a CARD of 2,049 bytes",
            array(2, 58, &|w| {
                w.bytes(&zeros(2049));
            }),
        ),
        (
            "number 59",
            array(2, 59, &|w| {
                w.bytes(&[0]);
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

/// Generates digest vectors for twenty members, of which every third publishes a second HEAD 10 s
/// later.
fn digest_vectors() -> Value {
    let mut ids: Vec<(BotId, u8)> = (1..=20).map(|seed| (identity(seed).id(), seed)).collect();
    ids.sort_unstable();
    let mut table = HeadTable::default();
    let _ = table.set_members(ids.iter().map(|(id, _)| *id).collect());
    let mut signed = BTreeMap::new();
    for round in 0..2_u64 {
        for (index, (_, seed)) in (0..)
            .zip(&ids)
            .filter(|(_, (_, seed))| round == 0 || seed % 3 == 0)
        {
            let version = HeadVersion {
                incarnation: TIME,
                seq: 1 + round as u32,
            };
            let head = head(*seed, version, &states()[0].1, TIME + 10 * round);
            table.set(index, TableEntry::new(head, Instant::ZERO, (0, 0), None));
            signed.entry((round, *seed)).or_insert(hex(head.as_bytes()));
        }
    }
    let cases = [TIME - 1, TIME, TIME + 9, TIME + 10, TIME - 51, TIME - 61].map(|cutoff| {
        let params = DigestParams { salt: 0x0102_0304, cutoff: cutoff as u32 };
        let digests = |bits| table.bucket_digests(params, bits).iter().map(|digest| hex(&(*digest as u32).to_be_bytes())).collect::<Vec<_>>();
        json!({ "salt": params.salt, "until": params.cutoff, "sum": hex(&table.digest(params).to_be_bytes()), "parts": digests(2) })
    });
    let buckets: Vec<u16> = ids.iter().map(|(id, _)| bucket_of(id, 2)).collect();
    json!({ "heads": signed.into_values().collect::<Vec<_>>(), "ids": ids.iter().map(|(id, _)| hex(id.as_bytes())).collect::<Vec<_>>(), "parts_of_four": buckets, "cuts": cases })
}

fn info_vectors() -> Value {
    let bytes = bot_info().to_bytes().expect("short");
    let later = [&bytes[..], b"more"].concat();
    assert_eq!(BotInfo::from_bytes(&later), Ok(bot_info()));
    let unreadable = ["", "05616263", "0021", "00000001", "02ff"].map(|hex| {
        assert!(BotInfo::from_bytes(&unhex(hex)).is_err(), "{hex}");
        hex
    });
    json!({ "readable": [
        { "name": "a card", "card": hex(&bytes), "hash": hex(&BotInfoHash::of(&bytes).0) },
        { "name": "the same with more behind it", "card": hex(&later), "hash": hex(&BotInfoHash::of(&later).0) },
    ], "unreadable": unreadable })
}

#[test]
fn heads_match_test_vectors() {
    let epochs = [[1_u8, 2, 3], [3, 2, 1]].map(|seeds| {
        let ids = seeds.map(|seed| identity(seed).id());
        json!({ "ids": ids.map(|id| hex(id.as_bytes())), "epoch": hex(&Epoch::of_list(ids.iter()).id) })
    });
    let value = json!({
        "heads": heads(), "epochs": epochs, "cards": info_vectors(), "messages": messages(), "refused": rejected(),
        "comparison": digest_vectors(),
    });
    check("heads.json", &value);
    for case in committed("heads.json")["heads"].as_array().expect("a list") {
        let seed = u8::try_from(case["seed"].as_u64().expect("a number")).expect("small");
        let raw = RawHead(array(case["head"].as_str().expect("a text")));
        assert!(
            raw.with_author(identity(seed).id())
                .verify(&community(), &RustCrypto)
        );
        assert!(
            !raw.with_author(identity(seed + 1).id())
                .verify(&community(), &RustCrypto)
        );
    }
}

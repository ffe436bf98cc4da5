//! The encoding of the data replication messages: its limits, its test vectors, and that
//! corrupted messages have no effect on a replica.

use bytes::BytesMut;
use interbot_testkit::vectors::{check, hex, with};
use serde_json::{Value as Json, json};

use super::*;
use crate::crypto::{RustCrypto, sha256};
use crate::protocol::data::replica::query_messages::RootQueryId;
use crate::protocol::data::replica::query_routing::is_sampled;
use crate::protocol::data::store::MergeOutcome;
use crate::protocol::data::{EntryVersion, sync};
use crate::wire::{CborWriter, FixedReader};

const WALL: u64 = 1_760_000_000_000;

fn now() -> Now {
    Now {
        instant: Instant::from_millis(1),
        wall: UnixMillis(WALL),
    }
}

/// Returns an empty test replica for a community that consists of the test members 1, 2 and 3.
fn bot(seed: u8) -> Replica {
    let (mut bot, _) = Replica::restore(
        Arc::new(RustCrypto),
        Identity::numbered(seed),
        community(),
        [seed; 32],
        now(),
        [],
    );
    bot.set_policy(
        now(),
        DataPolicy::fixed([1, 2, 3].map(id), Quota::new(4, 1 << 20)),
    );
    bot
}

fn signed_entry(seed: u8, version: u64, key: &str, value: &[u8]) -> SignedEntry {
    let value = Value::from_bytes(value).unwrap();
    let version = EntryVersion(version);
    let entry = UnsignedEntry {
        author: id(seed),
        version,
        since: version,
        expiry: None,
        namespace: NOTES,
        key,
        value: Some(&value),
    };
    entry.sign(&community(), &*RustCrypto.signer(&[seed; 32]))
}

const VERSION: u64 = WALL << 16 | 1;
/// A test value that is too long to be embedded in its entry, and is therefore stored as
/// a separate blob.
const BLOB: &[u8] = &[7; 1_025];

fn inline_entry() -> SignedEntry {
    signed_entry(1, VERSION, "key", b"text")
}

fn blob_entry() -> SignedEntry {
    signed_entry(1, VERSION, "long", BLOB)
}

fn root_query(seed: u8, timestamp: u64, nonce: u8) -> RootQuery {
    let signer = RustCrypto.signer(&[seed; 32]);
    RootQuery::new(
        &community(),
        &*signer,
        id(seed),
        UnixMillis(timestamp),
        EntryVersion(VERSION),
        [nonce; 8],
    )
}

fn summaries() -> [(&'static str, RootSummary); 3] {
    let summary = RootSummary {
        as_of: EntryVersion(VERSION),
        root: Some(Root(sha256(&[b"a root"]))),
        entries: 1_000,
        newest: EntryVersion(VERSION + 5),
        is_synchronised: true,
        has_newer_entries: false,
    };
    let without_root = RootSummary {
        root: None,
        has_newer_entries: true,
        ..summary
    };
    let empty = RootSummary {
        as_of: EntryVersion(u64::MAX),
        root: Some(bot(1).store.root()),
        entries: 0,
        newest: EntryVersion(0),
        is_synchronised: false,
        has_newer_entries: false,
    };
    [
        ("synchronised", summary),
        ("newer entries, root at the cutoff unknown", without_root),
        ("empty", empty),
    ]
}

fn root_report(seed: u8, query: RootQueryId, summary: RootSummary) -> RootReport {
    RootReport::new(
        &community(),
        &*RustCrypto.signer(&[seed; 32]),
        query,
        id(seed),
        summary,
    )
}

/// Drains the replica under test, and returns what a received message could have affected: the
/// Merkle root, the storage actions, and the messages forwarded to test member 2.
fn drain_effects(bot: &mut Replica) -> (Root, Vec<DataAction>, Vec<DataMessage>) {
    let actions = core::iter::from_fn(|| bot.poll());
    let actions = actions
        .filter(|action| !matches!(action, DataAction::HasMessages(_) | DataAction::Notify(_)))
        .collect();
    bot.handle_persisted(now(), u64::MAX);
    let sent = core::iter::from_fn(|| bot.next_message(now().instant, LinkId(2)));
    let is_forwarded = |sent: &DataMessage| {
        matches!(
            sent,
            DataMessage::Entry { .. } | DataMessage::RootQuery(_) | DataMessage::RootReport(_)
        )
    };
    let sent = sent.filter(is_forwarded).collect();
    (bot.store.root(), actions, sent)
}

/// Returns the replica that receives the messages under test. It belongs to test member 3, has just
/// started, and is linked to members 1 and 2.
fn receiver() -> Replica {
    let mut bot = bot(3);
    for peer in [1, 2] {
        bot.handle_link_up(now(), LinkId(peer.into()), id(peer));
        receive(&mut bot, peer, DataMessage::Status(summaries()[2].1));
    }
    drain_effects(&mut bot);
    bot
}

fn receive(bot: &mut Replica, peer: u8, message: DataMessage) {
    bot.handle_message(now(), LinkId(peer.into()), message)
        .unwrap();
    drain_effects(bot);
}

/// Returns the latest sync request that the replica under test has queued for test member 1.
fn sync_request(bot: &mut Replica) -> Bytes {
    let sent = core::iter::from_fn(|| bot.next_message(now().instant, LinkId(1)));
    let requests = sent.filter_map(|sent| {
        if let DataMessage::SyncRequest(request) = sent {
            Some(request)
        } else {
            None
        }
    });
    requests.last().expect("no sync request was queued")
}

/// Returns the response that test member 1, whose replica has one entry, gives to the sync request
/// `request`.
fn sync_response(request: &Bytes) -> Bytes {
    let mut responder = bot(1);
    assert_eq!(
        responder.store.merge(now().wall, &inline_entry()),
        MergeOutcome::New
    );
    match sync::respond(&mut responder.store, request) {
        Ok(sync::SyncReply::Send(response)) => response,
        other => panic!("{other:?}"),
    }
}

/// A test case: a description, a message from test member 1, and a function that prepares the
/// receiving replica to accept it.
type Example = (&'static str, DataMessage, fn(&mut Replica));

fn examples() -> Vec<Example> {
    const NO_SETUP: fn(&mut Replica) = |_| ();
    let start_sync: fn(&mut Replica) = |bot| bot.start_session(LinkId(1));
    let mut initiator = receiver();
    start_sync(&mut initiator);
    let response = sync_response(&sync_request(&mut initiator));
    let hash = blob_entry().blob().unwrap().hash;
    let entry = |entry: &SignedEntry, value| DataMessage::Entry {
        signed: entry.bytes().clone(),
        value,
    };
    let blob = Bytes::from_static(BLOB);
    vec![
        ("status", DataMessage::Status(summaries()[0].1), NO_SETUP),
        ("backlog", DataMessage::Backlog(summaries()[0].1), |bot| {
            bot.start_session(LinkId(2))
        }),
        (
            "mute",
            DataMessage::Mute {
                author: id(2),
                is_muted: true,
            },
            NO_SETUP,
        ),
        ("quota", DataMessage::Quota(Quota::default()), NO_SETUP),
        ("entry", entry(&inline_entry(), Bytes::new()), NO_SETUP),
        (
            "entry with blob",
            entry(&blob_entry(), blob.clone()),
            NO_SETUP,
        ),
        (
            "root query",
            DataMessage::RootQuery(root_query(1, WALL, 1)),
            NO_SETUP,
        ),
        (
            "root report",
            DataMessage::RootReport(root_report(
                1,
                root_query(2, WALL, 2).id(),
                summaries()[0].1,
            )),
            |bot| {
                receive(bot, 2, DataMessage::RootQuery(root_query(2, WALL, 2)));
            },
        ),
        ("sync request", upload(&inline_entry()), NO_SETUP),
        (
            "sync response",
            DataMessage::SyncResponse(response),
            start_sync,
        ),
        (
            "blob request",
            DataMessage::BlobRequest(vec![hash]),
            |bot| {
                receive(
                    bot,
                    1,
                    DataMessage::Entry {
                        signed: blob_entry().bytes().clone(),
                        value: Bytes::from_static(BLOB),
                    },
                );
            },
        ),
        (
            "blob fragment",
            DataMessage::Blobs(vec![BlobFragment {
                hash,
                offset: 0,
                bytes: blob,
            }]),
            |bot| {
                receive(
                    bot,
                    1,
                    DataMessage::Entry {
                        signed: blob_entry().bytes().clone(),
                        value: Bytes::new(),
                    },
                );
            },
        ),
    ]
}

#[test]
fn data_message_with_flipped_bit_has_no_effect() {
    for (name, message, setup) in examples() {
        let ready = || {
            let mut bot = receiver();
            setup(&mut bot);
            drain_effects(&mut bot);
            bot
        };
        let baseline = drain_effects(&mut ready());
        let good = encode(&message);
        // Beyond the header of a long message, every ninth bit is enough.
        for bit in (0..8 * good.len()).filter(|bit| *bit < 8 * 300 || bit % 9 == 0) {
            let mut changed = good.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            if let Ok(message) = DataMessage::decode(&changed.into()) {
                let mut bot = ready();
                let _ = bot.handle_message(now(), LinkId(1), message);
                assert_eq!(drain_effects(&mut bot), baseline, "{name}, bit {bit}");
            }
        }
        let mut bot = ready();
        assert_eq!(
            bot.handle_message(now(), LinkId(1), message),
            Ok(()),
            "{name}"
        );
        // The intact message does have an effect, except for those that are only hints.
        assert_eq!(
            drain_effects(&mut bot) == baseline,
            matches!(name, "status" | "backlog" | "mute" | "quota"),
            "{name}"
        );
    }
}

#[test]
fn messages_are_decoded_only_up_to_their_limits() {
    #[track_caller]
    fn assert_maximum(limit: usize, message: impl Fn(usize) -> DataMessage) {
        let is_decoded = |size| {
            let mut out = BytesMut::new();
            message(size).encode(&mut out);
            DataMessage::decode(&out.freeze()).is_ok()
        };
        assert_eq!([limit, limit + 1].map(is_decoded), [true, false]);
    }

    let blob = numbered_blob(0, 0);
    assert_maximum(16_128, |len| DataMessage::SyncRequest(zeros(len)));
    assert_maximum(16_128, |len| DataMessage::SyncResponse(zeros(len)));
    assert_maximum(16_128, |len| {
        DataMessage::Blobs(vec![fragment(blob, 0, len)])
    });
    assert_maximum(64, |count| {
        DataMessage::Blobs(vec![fragment(blob, 0, 1); count])
    });
    assert_maximum(504, |count| {
        DataMessage::BlobRequest(vec![blob.hash; count])
    });
    // The framing takes 7 bytes.
    assert_maximum(16_384 - 7, |len| DataMessage::Entry {
        signed: zeros(len),
        value: Bytes::new(),
    });
}

#[test]
fn empty_response_incomplete_fragment_and_unknown_flag_are_malformed() {
    let mut response = BytesMut::new();
    DataMessage::SyncResponse(Bytes::new()).encode(&mut response);
    let mut blobs = BytesMut::new();
    CborWriter(&mut blobs)
        .array(5)
        .uint(48)
        .bytes(&[0; 32])
        .uint(0)
        .bytes(&[]);
    let mut flag = BytesMut::new();
    mute(1, true).encode(&mut flag);
    *flag.last_mut().unwrap() = 2;

    for bytes in [response, blobs, flag].map(BytesMut::freeze) {
        assert!(DataMessage::decode(&bytes).is_err(), "{bytes:?}");
    }
}

fn summary_json(summary: &RootSummary) -> Json {
    json!({
        "cutoff": summary.as_of.0,
        "root": summary.root.map(|root| hex(&root.0)),
        "entries": summary.entries,
        "newest": summary.newest.0,
        "synchronised": summary.is_synchronised,
        "has_newer": summary.has_newer_entries,
    })
}

fn summary_vectors() -> Vec<Json> {
    let vectors = summaries().map(|(name, summary)| {
        assert_eq!(
            RootSummary::decode(&mut FixedReader::new(&summary.encoded())),
            Ok(summary),
            "{name}"
        );
        json!({
            "name": name,
            "summary": hex(&summary.encoded()),
            "fields": summary_json(&summary),
        })
    });
    vectors.into()
}

fn root_query_vectors() -> Vec<Json> {
    let queries = [1, 2].map(|seed| {
        let query = root_query(seed, WALL, seed);
        let sample = |members: u8| -> Vec<u8> {
            (1..=members)
                .filter(|seed| is_sampled(&query.id(), &id(*seed), members.into()))
                .collect()
        };
        // Sampling applies only to communities of more than 32 members.
        assert_eq!(sample(32).len(), 32);
        let sampled = [33, 100].map(|size| json!({ "members": size, "seeds": sample(size) }));
        json!({
            "seed": seed,
            "timestamp": query.timestamp.0,
            "cutoff": query.as_of.0,
            "nonce": hex(&query.nonce),
            "query": hex(&query.encoded()),
            "id": hex(&query.id().0),
            "sampled": sampled,
        })
    });
    queries.into()
}

/// Returns invalid data messages that the replica under test must reject, after it has received
/// another member's query for Merkle roots.
fn refused_messages() -> Vec<(&'static str, Vec<u8>)> {
    let examples = examples();
    let example = |name: &str| {
        let (_, message, _) = examples.iter().find(|(other, ..)| *other == name).unwrap();
        encode(message).to_vec()
    };
    let flip_last_bit = |mut bytes: Vec<u8>| {
        *bytes.last_mut().unwrap() ^= 1;
        bytes
    };
    // Encodes a message number followed by byte strings.
    let raw = |number: u8, items: &[&[u8]]| {
        let mut out = BytesMut::new();
        let mut writer = CborWriter(&mut out);
        writer.array(1 + items.len() as u64).uint(number.into());
        for item in items {
            writer.bytes(item);
        }
        out.to_vec()
    };
    let entry = |entry: &SignedEntry| raw(42, &[entry.bytes(), &[]]);
    let hash = blob_entry().blob().unwrap().hash;
    let fragment = |offset: u64, bytes: &[u8]| {
        let mut out = BytesMut::new();
        CborWriter(&mut out)
            .array(4)
            .uint(48)
            .bytes(&hash.0)
            .uint(offset)
            .bytes(bytes);
        out.to_vec()
    };
    let summary = summaries()[0].1;
    let unsolicited_report = root_report(1, RootQueryId([9; 16]), summary);
    let non_member_report = root_report(9, root_query(2, WALL, 2).id(), summary);
    let mut corrupted_upload = [&[2][..], inline_entry().bytes()].concat();
    corrupted_upload[9] ^= 1;
    let with_flags = |flags: u8| raw(41, &[&with(&summary.encoded(), 0, &[flags])]);
    vec![
        ("missing array item", raw(47, &[])),
        ("extra array item", raw(41, &[&summary.encoded(), &[]])),
        ("trailing byte", [example("root query"), vec![0]].concat()),
        (
            "non-minimal integer encoding",
            [&[0x82, 0x19, 0, 41][..], &example("status")[3..]].concat(),
        ),
        (
            "indefinite-length array",
            [&[0x9f][..], &example("status")[1..], &[0xff]].concat(),
        ),
        (
            "text string instead of byte string",
            with(&example("sync request"), 3, &[0x78]),
        ),
        ("summary of 56 bytes", raw(41, &[&[0; 56]])),
        ("summary with an unknown flag", with_flags(8 | 3)),
        ("summary with a root but no root flag", with_flags(1)),
        ("root query of 121 bytes", raw(43, &[&[0; 121]])),
        ("empty sync request", raw(45, &[&[]])),
        ("sync request of 16,129 bytes", raw(45, &[&[2; 16_129]])),
        ("blob fragment at offset 2^32", fragment(1 << 32, &[1])),
        ("blob fragment of 16,129 bytes", fragment(0, &[7; 16_129])),
        ("blob request without a hash", raw(47, &[&[]])),
        ("blob request of 33 bytes", raw(47, &[&[1; 33]])),
        ("blob request with 505 hashes", raw(47, &[&[1; 505 * 32]])),
        ("blobs without a fragment", raw(48, &[])),
        ("16,385 bytes", fragment(0, &[7; 16_385 - 41])),
        ("malformed entry", raw(42, &[&[0; 120], &[]])),
        (
            "entry with a blob that does not match its hash",
            flip_last_bit(example("entry with blob")),
        ),
        (
            "inline entry with an attached blob",
            raw(42, &[inline_entry().bytes(), b"text"]),
        ),
        ("corrupted upload", raw(45, &[&corrupted_upload])),
        (
            "entry with an invalid signature",
            raw(42, &[&flip_last_bit(inline_entry().bytes().to_vec()), &[]]),
        ),
        (
            "root query with an invalid signature",
            flip_last_bit(example("root query")),
        ),
        (
            "root report with an invalid signature",
            flip_last_bit(example("root report")),
        ),
        (
            "entry of a non-member",
            entry(&signed_entry(9, VERSION, "key", b"text")),
        ),
        (
            "entry with version 2^63",
            entry(&signed_entry(1, 1 << 63, "key", b"text")),
        ),
        (
            "root query of a non-member",
            raw(43, &[&root_query(9, WALL, 1).encoded()]),
        ),
        (
            "superseded root query",
            raw(43, &[&root_query(2, WALL - 1, 3).encoded()]),
        ),
        (
            "root report of a non-member",
            raw(44, &[&non_member_report.encoded()]),
        ),
        (
            "root report for an unknown query",
            raw(44, &[&unsolicited_report.encoded()]),
        ),
        ("unsolicited blob fragment", example("blob fragment")),
    ]
}

/// Asserts that none of the invalid data messages affects the receiving replica, and returns them
/// as JSON test vectors.
fn refused_vectors() -> Vec<Json> {
    let vectors = refused_messages().into_iter().map(|(name, message)| {
        let mut bot = receiver();
        receive(&mut bot, 2, DataMessage::RootQuery(root_query(2, WALL, 2)));
        let before = drain_effects(&mut bot);
        let result = DataMessage::decode(&message.clone().into())
            .map_err(|_| DataMessageError::Malformed)
            .and_then(|message| bot.handle_message(now(), LinkId(1), message));
        let reason = match result {
            Err(DataMessageError::Malformed) => "bad message",
            Err(DataMessageError::InvalidSignature) => "bad signature",
            Ok(()) | Err(DataMessageError::Dropped) => "dropped",
        };
        assert_eq!(drain_effects(&mut bot), before, "{name}");
        json!({ "name": name, "message": hex(&message), "reason": reason })
    });
    vectors.collect()
}

#[test]
fn data_messages_match_vectors() {
    let messages: Vec<Json> = examples()
        .iter()
        .map(|(name, message, _)| {
            let bytes = encode(message);
            assert_eq!(DataMessage::decode(&bytes).as_ref(), Ok(message), "{name}");
            json!({ "name": name, "message": hex(&bytes) })
        })
        .collect();
    check(
        "data-messages.json",
        &json!({
            "com": hex(community().as_bytes()),
            "now": WALL,
            "messages": messages,
            "summaries": summary_vectors(),
            "queries": root_query_vectors(),
            "refused": refused_vectors(),
        }),
    );
}

//! Tests of replicas and their parts. `network.rs` runs a whole community, and `single.rs` one
//! replica whose neighbours and storage the test plays.

mod blob_storage;
mod blobs;
mod byzantine;
mod cold_sync;
mod convergence;
mod markers;
mod messages;
mod neighbour_requests;
mod neighbour_roots;
mod network;
mod policy;
mod pushing;
mod queries;
mod randomized;
mod round;
mod session;
mod single;
mod window;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::iter::from_fn;

use interbot_testkit::network::Simulation;

use self::network::*;
use self::single::{Bot, store_with};
use super::*;
use crate::crypto::{InsecureCrypto, InsecureSigner};
use crate::protocol::data::entry::{BlobRef, UnsignedEntry};
use crate::protocol::data::replica::message::{BlobFragment, MAX_PAYLOAD_LEN};
use crate::protocol::data::replica::query_messages::{RootQuery, RootReport};
use crate::protocol::data::replica::receive::EntryOrigin;
use crate::protocol::data::sync::SyncOutcome::{self, Aborted, Converged, Diverged};
use crate::protocol::data::{EntryHash, Quota, Root, SignedEntry, TreeKey};
use crate::wire::Codec;

/// The links of bot 0, the bot under test, to the members 1 and 2.
const ANN: LinkId = LinkId(1);
const BOB: LinkId = LinkId(2);

const SECOND: Duration = Duration::from_secs(1);

const HOUR: u64 = 3_600_000;
const ROOT: Option<Root> = Some(Root([1; 32]));
const OTHER_ROOT: Option<Root> = Some(Root([2; 32]));

const SUMMARY: RootSummary = RootSummary {
    as_of: date(0),
    root: ROOT,
    entries: 100,
    newest: date(0),
    is_synchronised: true,
    has_newer_entries: false,
};

const DROPPED: Result<(), DataMessageError> = Err(DataMessageError::Dropped);
const MALFORMED: Result<(), DataMessageError> = Err(DataMessageError::Malformed);

fn id(member: u8) -> BotId {
    Identity::numbered(member).id()
}

fn signer(member: u8) -> InsecureSigner {
    InsecureSigner(*id(member).as_bytes())
}

const fn at(ms: u64) -> Instant {
    Instant::from_millis(ms)
}

const fn now(ms: u64) -> Now {
    Now {
        instant: at(ms),
        wall: UnixMillis(START + ms),
    }
}

const fn date(ms: u64) -> EntryVersion {
    EntryVersion::at(now(ms).wall)
}

fn zeros(len: usize) -> Bytes {
    vec![0; len].into()
}

fn entry_in(namespace: Namespace, author: u8, ms: u64, key: &str, value: &[u8]) -> SignedEntry {
    let value = Value::from_bytes(value);
    let unsigned = UnsignedEntry {
        author: id(author),
        version: date(ms),
        since: date(ms),
        expiry: None,
        namespace,
        key,
        value: value.as_ref(),
    };
    unsigned.sign(&community(), &signer(author))
}

fn entry(author: u8, ms: u64, key: &str, value: &[u8]) -> SignedEntry {
    entry_in(NOTES, author, ms, key, value)
}

fn push_of(signed: &SignedEntry) -> DataMessage {
    DataMessage::Entry {
        signed: signed.bytes().clone(),
        value: Bytes::new(),
    }
}

fn mute(author: u8, is_muted: bool) -> DataMessage {
    DataMessage::Mute {
        author: id(author),
        is_muted,
    }
}

fn query(requester: u8, ms: u64) -> RootQuery {
    RootQuery::new(
        &community(),
        &signer(requester),
        id(requester),
        now(ms).wall,
        date(0),
        [0; 8],
    )
}

fn report(member: u8, query: &RootQuery, summary: RootSummary) -> RootReport {
    RootReport::new(
        &community(),
        &signer(member),
        query.id(),
        id(member),
        summary,
    )
}

/// Returns the reference to the blob that consists of `len` zeros.
fn blob_of_zeros(len: usize) -> BlobRef {
    BlobRef {
        hash: ValueHash(*blake3::hash(&zeros(len)).as_bytes()),
        length: len as u32,
    }
}

/// Returns a reference with a made-up hash.
fn numbered_blob(number: u32, length: u32) -> BlobRef {
    let mut hash = ValueHash([0; 32]);
    hash.0[..4].copy_from_slice(&number.to_be_bytes());
    BlobRef { hash, length }
}

fn fragment(blob: BlobRef, offset: usize, len: usize) -> BlobFragment {
    BlobFragment {
        hash: blob.hash,
        offset: offset as u32,
        bytes: zeros(len),
    }
}

/// Asserts that `attempt` succeeds exactly `limit` times before it first fails.
#[track_caller]
fn assert_limit(limit: usize, mut attempt: impl FnMut() -> bool) {
    assert_eq!((0..=limit).take_while(|_| attempt()).count(), limit);
}

fn policy(members: u8) -> DataPolicy {
    DataPolicy::fixed((0..members).map(id), Quota::default())
}

fn upload(signed: &SignedEntry) -> DataMessage {
    DataMessage::SyncRequest([&[2][..], signed.bytes()].concat().into())
}

/// Returns the request with which an empty replica compares the whole trees.
fn comparison() -> DataMessage {
    let (_, mut requests) = SyncSession::start(
        at(0),
        ANN,
        id(0),
        None,
        u64::MAX,
        Duration::ZERO,
        &mut store_with(&[]),
    );
    DataMessage::SyncRequest(requests.remove(0))
}

/// Returns a GC marker of member 3, which is signed at `ms` and voids its entries up to `floor_ms`.
fn marker(ms: u64, floor_ms: u64) -> SignedEntry {
    entry_in(Namespace::GC, 3, ms, "marker", &date(floor_ms).encoded())
}

/// Returns an entry of member 3.
fn note(key: &str) -> SignedEntry {
    entry(3, 1, key, b"")
}

fn forged(signed: &SignedEntry) -> SignedEntry {
    let mut bytes = signed.bytes().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    SignedEntry::decode(bytes.into()).unwrap()
}

/// Returns a bot that has lost its confirmation, and starts a round in a few seconds.
fn unconfirmed() -> Bot {
    let mut bot = Bot::synchronised();
    bot.replica
        .round
        .mark_unsynchronised(bot.now.instant, &mut bot.replica.random);
    bot
}

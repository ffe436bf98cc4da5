//! Fuzzes a [`Replica`] of the shared key-value store against a Byzantine member that sends any
//! messages in any order.
//!
//! Checks that the replica stores only entries that a member has signed and whose blobs it has, and
//! that memory is bounded. Afterwards the replica must converge with an honest neighbour, and
//! neither of the two may report a protocol violation by the other.
#![no_main]

use std::alloc::System;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arbitrary::Arbitrary;
use bytes::{Bytes, BytesMut};
use interbot::crypto::CryptoProvider;
use interbot::data::Quota;
use interbot::internal::protocol::data::replica::{DataMessageError, SyncState};
use interbot::internal::protocol::data::store::EntryStore;
use interbot::internal::protocol::data::{
    DataAction, DataMessage, DataPolicy, Namespace, Replica, SignedEntry, TreeKeyHasher, Value,
};
use interbot::internal::wire::CborWriter;
use interbot::merkle::EntryVersion;
use interbot::merkle::TreeEntry;
use interbot::merkle::{SyncReply, respond};
use interbot::{BotId, Instant, LinkId, Now, UnixMillis};
use interbot_fuzz::crypto::HashCrypto;
use interbot_fuzz::keys::{HIGH_MEMBER, LOW_MEMBER, NODE, NON_MEMBER, community, id, identity};
use interbot_fuzz::sync::response_to;
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Wall-clock time at the start of a run, in Unix milliseconds.
const START_WALL_MS: u64 = 1_760_000_000_000;
/// Heap usage in bytes at which the fuzz target fails, sized for inputs of a few kilobytes.
const MAX_HEAP_BYTES: usize = 24 << 20;

/// The fuzzed parameters of a key-value entry that the adversary signs or forges.
#[derive(Arbitrary, Clone, Debug)]
struct EntrySpec {
    author: u8,
    key: u8,
    /// The entry's version timestamp, as an offset from the start of the fuzz run. See [`version`].
    time: i16,
    kind: u8,
    value: u8,
    forged: bool,
}

/// The fuzzed parameters of the summary (Merkle root, entry count and flags) that the adversary
/// claims for its store.
#[derive(Arbitrary, Clone, Debug)]
struct SummarySpec {
    flags: u8,
    as_of: i16,
    /// Whether the adversary claims the same Merkle root as the replica under test, or a different
    /// one.
    same_root: bool,
    entries: u32,
}

/// One step of the fuzz input: an action of the adversary, or of the host of the replica under
/// test.
#[derive(Arbitrary, Clone, Debug)]
enum Step {
    /// The adversary sends arbitrary bytes to the replica as a message.
    Raw(Vec<u8>),
    /// The adversary sends a STATUS message, which announces its Merkle root and entry count.
    Status(SummarySpec),
    /// The adversary sends a key-value entry in an ENTRY message. A large value (blob) is attached
    /// if `with_blob` is set and it fits.
    Entry { spec: EntrySpec, with_blob: bool },
    /// The adversary sends a ROOT_QUERY message, which asks members to report their Merkle roots.
    RootQuery {
        requester: u8,
        offset: i16,
        as_of: i16,
        forged: bool,
    },
    /// The adversary reports a Merkle root in a ROOT_REPORT message, in response to one of the last
    /// four root queries.
    RootReport {
        query: u8,
        member: u8,
        summary: SummarySpec,
        forged: bool,
    },
    /// The adversary sends a SYNC_REQUEST message with arbitrary content.
    SyncRequest(Vec<u8>),
    /// The adversary floods the replica with well-formed sync requests, 16 times as many as the
    /// given number.
    Flood(u8),
    /// The adversary uploads key-value entries to the replica in a sync request.
    Upload(Vec<EntrySpec>),
    /// The adversary responds to the replica's oldest pending sync request, either honestly from
    /// its own store, or with the request's hash followed by the arbitrary `body`.
    SyncResponse { honest: bool, body: Vec<u8> },
    /// The adversary requests an entry's large value (blob) up to 256 times in one BLOB_REQUEST
    /// message.
    BlobRequest { spec: EntrySpec },
    /// The adversary sends part of a large value in a BLOBS message, with one bit flipped
    /// if `corrupt` is set.
    BlobFragment {
        spec: EntrySpec,
        offset: u16,
        len: u16,
        corrupt: bool,
    },
    /// The adversary adds a key-value entry to its own store, without sending it.
    MergeAtAdversary(EntrySpec),
    /// Advances the clock by this many milliseconds.
    Advance(u16),
    /// The adversary reads the messages that the replica has queued for it.
    Read,
    /// The adversary disconnects from the replica and connects again.
    Reconnect,
    /// The host writes a key-value pair locally at the replica under test.
    Write { key: u8, value: u8 },
}

/// Generates the value bytes for a fuzzed key-value entry. The possible lengths test the size
/// limits for inline values, for one fragment and for a whole value.
fn value(spec: &EntrySpec) -> Bytes {
    let length = [0, 5, 1_024, 1_025, 5_000, 16_128, 20_000, 65_024][usize::from(spec.value % 8)];
    vec![spec.value; length].into()
}

fn hash(value: &[u8]) -> [u8; 32] {
    Value::from_bytes(value)
        .expect("value is within the size limit")
        .hash()
        .0
}

/// Converts a fuzzed time offset from the start of the run to an entry version, which is a
/// timestamp. Offsets up to 10,000 are seconds, larger ones are hours, and the two extremes map to
/// the lowest and the highest version.
fn version(time: i16) -> EntryVersion {
    let seconds = match time {
        i16::MAX => return EntryVersion(u64::MAX),
        i16::MIN => return EntryVersion(0),
        time if time.unsigned_abs() > 10_000 => i64::from(time) * 3_600,
        time => i64::from(time),
    };
    EntryVersion(START_WALL_MS.saturating_add_signed(seconds * 1_000) << 16 | 1)
}

/// Signs `body` with the test identity `signer` and appends the signature. If `forged` is set,
/// signs with an unrelated key instead.
fn sign(signer: usize, domain: &[u8], body: &mut Vec<u8>, forged: bool) {
    let message = [domain, community().as_bytes(), body].concat();
    let mut signature = HashCrypto.signer(&[0; 32]).sign(&message);
    if !forged {
        signature = identity(signer).signer(&HashCrypto).sign(&message);
    }
    body.extend(signature);
}

/// Selects the test identity that the adversary signs with: usually a member, and one time in eight
/// a non-member.
fn signing_key(number: u8) -> usize {
    // The adversary holds one member's key and one non-member's key.
    if number.is_multiple_of(8) {
        NON_MEMBER
    } else {
        HIGH_MEMBER
    }
}

impl EntrySpec {
    /// Builds the signed wire encoding of the key-value entry that these fuzzed parameters
    /// describe.
    fn encode(&self) -> Bytes {
        let (author, value) = (signing_key(self.author), value(self));
        let flags = [0, 0, 0, 1][usize::from(self.kind % 4)];
        let is_inline = flags == 0 && value.len() <= 1_024;
        let mut out = vec![flags | if is_inline { 2 } else { 0 }];
        out.extend(id(author).as_bytes());
        out.extend([version(self.time).0.to_be_bytes(); 2].concat());
        out.extend([0; 8]);
        out.extend(b"\x05notes");
        out.extend([1, b'a' + self.key % 26]);
        if is_inline {
            out.extend((value.len() as u16).to_be_bytes());
            out.extend(&value);
        } else if flags == 0 {
            out.extend((value.len() as u32).to_be_bytes());
            out.extend(hash(&value));
        }
        sign(author, b"interbot entry 1\0", &mut out, self.forged);
        out.into()
    }
}

/// Encodes a data sync message as a CBOR array of the message kind `number` and byte-string fields.
fn message(number: u64, fields: &[&[u8]]) -> Vec<u8> {
    let mut out = BytesMut::new();
    let mut writer = CborWriter(&mut out);
    writer.array(1 + fields.len() as u64).uint(number);
    for field in fields {
        writer.bytes(field);
    }
    out.to_vec()
}

/// Encodes a BLOBS message, which carries the part of a large value that starts at
/// `offset`.
fn blob_fragment(hash: &[u8], offset: u64, bytes: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    CborWriter(&mut out)
        .array(4)
        .uint(BLOBS)
        .bytes(hash)
        .uint(offset)
        .bytes(bytes);
    out.to_vec()
}

const NOTES: Namespace = Namespace::per_author("notes");

fn policy() -> DataPolicy {
    DataPolicy::fixed(
        [LOW_MEMBER, NODE, HIGH_MEMBER].map(id),
        Quota::new(20, 1 << 20),
    )
}

/// A replica of the key-value store, with in-memory storage whose operations complete immediately.
struct Bot {
    replica: Replica,
    disk: BTreeMap<Bytes, Bytes>,
}

impl Bot {
    fn new(key_index: usize, now: Now) -> Self {
        let (mut replica, _) = Replica::restore(
            Arc::new(HashCrypto),
            identity(key_index),
            community(),
            [key_index as u8; 32],
            now,
            [],
        );
        replica.set_policy(now, policy());
        Self {
            replica,
            disk: BTreeMap::new(),
        }
    }

    /// Executes all of the replica's pending storage actions, and checks that its next deadline is
    /// in the future.
    fn drain(&mut self, now: Now) {
        while let Some(action) = self.replica.poll() {
            match action {
                DataAction::Persist { write, key, value } => {
                    self.disk.insert(key, value);
                    self.replica.handle_persisted(now, write);
                }
                DataAction::Load { key } => {
                    let value = self
                        .disk
                        .get(&key)
                        .filter(|value| !value.is_empty())
                        .cloned();
                    self.replica.handle_loaded(now, &key, value);
                }
                DataAction::HasMessages(_) | DataAction::Flush | DataAction::Notify(_) => {}
            }
        }
        assert!(
            self.replica.wake_at() > now.instant,
            "deadline is not in the future"
        );
    }

    fn put(&mut self, now: Now, key: u8, value: u8) {
        let key = format!("{}", key % 20);
        // The write fails if the quota is exhausted.
        let _ = self.replica.put(
            now,
            NOTES,
            &key,
            vec![value; 16 * usize::from(value)].into(),
            None,
        );
        self.drain(now);
    }
}

/// The id of the link from the replica under test to the adversary.
const ADVERSARY_LINK: LinkId = LinkId(1);
/// The id of the link between the replica under test and its honest neighbour.
const HONEST_LINK: LinkId = LinkId(2);

// Message kinds, as defined by the specification.
const STATUS: u64 = 41;
const ENTRY: u64 = 42;
const ROOT_QUERY: u64 = 43;
const ROOT_REPORT: u64 = 44;
const SYNC_REQUEST: u64 = 45;
const SYNC_RESPONSE: u64 = 46;
const BLOB_REQUEST: u64 = 47;
const BLOBS: u64 = 48;

/// The fuzz harness: the replica under test and the state of the adversary that attacks it.
struct Harness {
    bot: Bot,
    now: Now,
    /// The adversary's own key-value store, which it uses when it responds honestly to a sync
    /// request.
    adversary_store: EntryStore,
    /// Ids of the Merkle root queries that the replica or the adversary has sent.
    query_ids: Vec<[u8; 16]>,
    /// Sync requests from the replica that the adversary has not responded to.
    requests: Vec<Bytes>,
    is_linked: bool,
}

impl Harness {
    /// Delivers a message from the adversary to the replica, and disconnects the adversary if the
    /// replica reports a protocol violation.
    fn send(&mut self, bytes: Vec<u8>) {
        let Ok(message) = DataMessage::decode(&bytes.into()) else {
            return;
        };
        if self.is_linked {
            let result = self
                .bot
                .replica
                .handle_message(self.now, ADVERSARY_LINK, message);
            if is_violation(result) {
                self.bot.replica.handle_link_down(self.now, ADVERSARY_LINK);
                self.is_linked = false;
            }
            self.bot.drain(self.now);
        }
    }

    /// Reads the replica's messages to the adversary, and remembers the Merkle root queries and
    /// sync requests among them.
    fn read(&mut self) {
        while let Some(message) = self
            .bot
            .replica
            .next_message(self.now.instant, ADVERSARY_LINK)
        {
            match message {
                DataMessage::RootQuery(query) => {
                    let mut out = BytesMut::new();
                    DataMessage::RootQuery(query).encode(&mut out);
                    self.query_ids.push(query_id(&out[out.len() - 120..]));
                }
                DataMessage::SyncRequest(request) => self.requests.push(request),
                _ => {}
            }
        }
        self.bot.drain(self.now);
    }

    /// Returns the id of one of the last four Merkle root queries, selected by `number`, or zeros
    /// if there has been no query.
    fn recent_query_id(&self, number: u8) -> [u8; 16] {
        let last = self
            .query_ids
            .len()
            .saturating_sub(1 + usize::from(number % 4));
        self.query_ids.get(last).copied().unwrap_or_default()
    }

    /// Encodes the summary (Merkle root, entry count and flags) that the adversary claims for its
    /// store. If set, `as_of` overrides the as-of date in `summary`.
    fn encode_summary(&mut self, summary: &SummarySpec, as_of: Option<EntryVersion>) -> Vec<u8> {
        let root = if summary.same_root {
            self.bot.replica.status().root.0
        } else {
            [summary.flags; 32]
        };
        let flags = summary.flags % 8;
        let mut out = vec![flags];
        out.extend(if flags & 2 == 0 { [0; 32] } else { root });
        let numbers = [
            as_of.unwrap_or(version(summary.as_of)).0,
            summary.entries.into(),
            version(summary.as_of).0,
        ];
        out.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        out
    }

    /// Merges a fuzzed key-value entry into the adversary's own store.
    fn merge_at_adversary(&mut self, spec: &EntrySpec) {
        if let Ok(entry) = SignedEntry::decode(spec.encode()) {
            let _ = self.adversary_store.merge(self.now.wall, &entry);
            while self.adversary_store.poll().is_some() {}
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Raw(bytes) => self.send(bytes),
            Step::Status(summary) => {
                let encoded = self.encode_summary(&summary, None);
                self.send(message(STATUS, &[&encoded]));
            }
            Step::Entry { spec, with_blob } => {
                let value = value(&spec);
                let value = if with_blob && (1_025..15_000).contains(&value.len()) {
                    value
                } else {
                    Bytes::new()
                };
                self.send(message(ENTRY, &[&spec.encode(), &value]));
            }
            Step::RootQuery {
                requester,
                offset,
                as_of,
                forged,
            } => {
                let requester = signing_key(requester);
                let mut query = id(requester).as_bytes().to_vec();
                query.extend(
                    self.now
                        .wall
                        .0
                        .saturating_add_signed(i64::from(offset) * 100)
                        .to_be_bytes(),
                );
                query.extend(version(as_of).0.to_be_bytes());
                query.extend([7; 8]);
                sign(requester, b"interbot root query 1\0", &mut query, forged);
                self.query_ids.push(query_id(&query));
                self.send(message(ROOT_QUERY, &[&query]));
            }
            Step::RootReport {
                query,
                member,
                summary,
                forged,
            } => {
                let member = signing_key(member);
                let mut report = self.recent_query_id(query).to_vec();
                report.extend(id(member).as_bytes());
                report.extend(self.encode_summary(&summary, None));
                sign(member, b"interbot root report 1\0", &mut report, forged);
                self.send(message(ROOT_REPORT, &[&report]));
            }
            Step::SyncRequest(request) => self.send(message(SYNC_REQUEST, &[&request])),
            Step::Flood(times) => {
                for time in 0..u32::from(times) * 16 {
                    // Request a listing of the whole tree.
                    let request = [&[1, 0][..], &time.to_be_bytes()].concat();
                    self.send(message(SYNC_REQUEST, &[&request]));
                }
            }
            Step::Upload(all) => {
                let entries: Vec<Bytes> = all.iter().map(EntrySpec::encode).collect();
                let request = [&[2][..], &entries.concat()].concat();
                self.send(message(SYNC_REQUEST, &[&request]));
            }
            Step::SyncResponse { honest, body } => {
                if self.requests.is_empty() {
                    return;
                }
                let (request, mut out) = (self.requests.remove(0), Vec::new());
                if honest {
                    let reply = respond(&mut self.adversary_store, &request)
                        .expect("no request makes the call fail");
                    if let SyncReply::Send(response) = reply {
                        out.push(response);
                    }
                } else {
                    out.push(response_to(&request, &body).into());
                }
                for response in &out {
                    self.send(message(SYNC_RESPONSE, &[response]));
                }
            }
            Step::BlobRequest { spec } => {
                let hashes = hash(&value(&spec)).repeat(1 + usize::from(spec.key));
                self.send(message(BLOB_REQUEST, &[&hashes]));
            }
            Step::BlobFragment {
                spec,
                offset,
                len,
                corrupt,
            } => {
                let value = value(&spec);
                let offset = if offset % 4 == 0 {
                    0
                } else {
                    usize::from(offset).min(value.len())
                };
                let end = if len % 4 == 0 {
                    offset + 16_128
                } else {
                    offset + usize::from(len) % 16_128
                }
                .min(value.len());
                let mut bytes = value[offset..end].to_vec();
                if let Some(first) = bytes.first_mut() {
                    *first ^= u8::from(corrupt);
                }
                self.send(blob_fragment(&hash(&value), offset as u64, &bytes));
            }
            Step::MergeAtAdversary(spec) => self.merge_at_adversary(&spec),
            Step::Advance(ms) => self.advance(Duration::from_millis(ms.into())),
            Step::Read => self.read(),
            Step::Reconnect => {
                self.bot.replica.handle_link_down(self.now, ADVERSARY_LINK);
                self.bot
                    .replica
                    .handle_link_up(self.now, ADVERSARY_LINK, id(HIGH_MEMBER));
                (self.is_linked, self.requests) = (true, Vec::new());
                self.bot.drain(self.now);
            }
            Step::Write { key, value } => self.bot.put(self.now, key, value),
        }
    }

    /// Advances the monotonic clock and the wall clock, and fires the replica's timers.
    fn advance(&mut self, duration: Duration) {
        self.now.instant = self.now.instant + duration;
        self.now.wall.0 += duration.as_millis() as u64;
        self.bot.replica.handle_timeout(self.now);
        self.bot.drain(self.now);
    }
}

/// Computes the id of an encoded Merkle root query, which is a truncated SHA-256 hash.
fn query_id(query: &[u8]) -> [u8; 16] {
    use sha2::Digest as _;
    let hash = sha2::Sha256::new()
        .chain_update(b"interbot root query 1\0")
        .chain_update(query)
        .finalize();
    *hash
        .first_chunk()
        .expect("SHA-256 output has at least 16 bytes")
}

/// Checks that each of the entries in `tree` was signed by a member, has a valid version, and has
/// its blob in storage.
fn check(Bot { replica, disk }: &Bot, tree: &[TreeEntry]) {
    for entry in tree {
        let entry = replica
            .store()
            .signed_entry(&entry.key)
            .expect("every tree entry is in the store");
        assert!(
            entry.verify(&community(), &HashCrypto),
            "stored entry has an invalid signature"
        );
        let members: [BotId; 3] = [LOW_MEMBER, NODE, HIGH_MEMBER].map(id);
        assert!(members.contains(&entry.author()) && entry.version() < EntryVersion(1 << 63));
        if let Some(blob @ Value::Blob { .. }) = entry.value() {
            let is_stored = disk
                .values()
                .any(|value| Value::from_bytes(value).as_ref() == Some(&blob));
            assert!(is_stored, "entry is visible without its blob");
        }
    }
}

/// Returns all entries of the replica's store, by looking up every key that a fuzz step can write.
fn entries(bot: &mut Bot) -> Vec<TreeEntry> {
    let members: [BotId; 3] = [LOW_MEMBER, NODE, HIGH_MEMBER].map(id);
    let hasher = TreeKeyHasher::new(&community());
    let mut all = Vec::new();
    for author in members {
        let keys = (0..20)
            .map(|key| format!("{key}"))
            .chain((b'a'..=b'z').map(|key| char::from(key).to_string()));
        for key in keys {
            let tree_key = hasher.tree_key(NOTES, &author, &key);
            all.extend(
                bot.replica
                    .store()
                    .signed_entry(&tree_key)
                    .map(|entry| bot.replica.store().tree_entry(&entry)),
            );
        }
    }
    all
}

fuzz_target!(|steps: Vec<Step>| {
    let region = Region::new(ALLOCATOR);
    let now = Now {
        instant: Instant::from_millis(1),
        wall: UnixMillis(START_WALL_MS),
    };
    let mut adversary_store =
        EntryStore::new(Arc::new(HashCrypto), identity(HIGH_MEMBER), community());
    adversary_store.set_policy(now.wall, policy());
    let bot = Bot::new(NODE, now);
    let mut harness = Harness {
        bot,
        now,
        adversary_store,
        query_ids: Vec::new(),
        requests: Vec::new(),
        is_linked: false,
    };
    harness.step(Step::Reconnect);
    harness.bot.put(now, 1, 40);
    for step in steps.into_iter().take(200) {
        harness.step(step);
        let used = region.change();
        let heap_bytes = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(
            heap_bytes < MAX_HEAP_BYTES,
            "{heap_bytes} bytes of heap in use"
        );
    }
    let Harness {
        mut bot, mut now, ..
    } = harness;
    let all = entries(&mut bot);
    assert_eq!(
        all.len() as u64,
        bot.replica.status().entries,
        "replica holds an entry that no step wrote"
    );
    check(&bot, &all);
    // Connect an honest neighbour. The adversary stays connected but sends nothing more.
    let mut neighbour = Bot::new(LOW_MEMBER, now);
    for key in 0..10 {
        neighbour.put(now, key, key * 8);
    }
    bot.replica.handle_link_up(now, HONEST_LINK, id(LOW_MEMBER));
    neighbour.replica.handle_link_up(now, HONEST_LINK, id(NODE));
    let end = now.instant + Duration::from_secs(1_000);
    loop {
        bot.drain(now);
        neighbour.drain(now);
        let mut is_idle = true;
        while let Some(message) = bot.replica.next_message(now.instant, HONEST_LINK) {
            let result = neighbour.replica.handle_message(now, HONEST_LINK, message);
            assert!(
                !is_violation(result),
                "honest replica was blamed: {result:?}"
            );
            is_idle = false;
        }
        while let Some(message) = neighbour.replica.next_message(now.instant, HONEST_LINK) {
            let result = bot.replica.handle_message(now, HONEST_LINK, message);
            assert!(
                !is_violation(result),
                "honest replica was blamed: {result:?}"
            );
            is_idle = false;
        }
        while bot
            .replica
            .next_message(now.instant, ADVERSARY_LINK)
            .is_some()
        {}
        if !is_idle {
            continue;
        }
        let statuses = [bot.replica.status(), neighbour.replica.status()];
        if statuses[0].root == statuses[1].root
            && statuses
                .iter()
                .all(|status| matches!(status.state, SyncState::Synchronised { .. }))
        {
            break;
        }
        assert!(now.instant < end, "replicas did not converge: {statuses:?}");
        let next = bot
            .replica
            .wake_at()
            .min(neighbour.replica.wake_at())
            .max(now.instant + Duration::from_millis(5));
        now.wall.0 += next.since(now.instant).as_millis() as u64;
        now.instant = next;
        bot.replica.handle_timeout(now);
        neighbour.replica.handle_timeout(now);
    }
});

/// Returns `true` if `result` reports a protocol violation, as opposed to a dropped message.
fn is_violation(result: Result<(), DataMessageError>) -> bool {
    result.is_err_and(|error| error != DataMessageError::Dropped)
}

//! Fuzzes a [`Replica`] against a Byzantine member that sends any messages in any order.
//!
//! Checks that the replica stores only entries that a member has signed, and that memory is
//! bounded. Afterwards the replica must converge with an honest neighbour, and neither of the two
//! may report a protocol violation by the other.
#![no_main]

use std::alloc::System;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arbitrary::Arbitrary;
use bytes::{Bytes, BytesMut};
use interbot::crypto::CryptoProvider;
use interbot::protocol::data::replica::{DataMessageError, SyncState};
use interbot::protocol::data::store::EntryStore;
use interbot::protocol::data::{
    DataAction, DataMessage, EntryVersion, Members, MergePolicy, Quota, Replica, SignedEntry,
    TreeEntry, TreeKeyHasher, Value, sync,
};
use interbot::wire::CborWriter;
use interbot::{BotId, Instant, LinkId, Namespaces, Now, UnixMillis};
use interbot_fuzz::crypto::Cheap;
use interbot_fuzz::keys::{ABOVE, BELOW, NODE, STRANGER, community, id, identity};
use interbot_fuzz::sync::answer_to;
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Wall-clock time at the start of a run, in Unix milliseconds.
const WALL: u64 = 1_760_000_000_000;
/// Limit on heap usage for an input of a few kilobytes.
const MOST: usize = 24 << 20;

/// The parameters of an entry that the adversary signs or forges.
#[derive(Arbitrary, Clone, Debug)]
struct Said {
    author: u8,
    key: u8,
    /// The entry's version, as an offset from the start of the run. See [`version`].
    time: i16,
    kind: u8,
    value: u8,
    forged: bool,
}

/// The parameters of a root summary that the adversary sends.
#[derive(Arbitrary, Clone, Debug)]
struct Stand {
    flags: u8,
    cut: i16,
    /// Whether the summary has the replica's own root, or a different one.
    same: bool,
    entries: u32,
}

/// An action of the adversary or of the replica's host.
#[derive(Arbitrary, Clone, Debug)]
enum Step {
    /// Sends arbitrary bytes.
    Raw(Vec<u8>),
    /// Sends STATUS.
    Here(Stand),
    /// Sends ENTRY, with the blob attached if `with_blob` is set and the blob is small enough.
    Entry { said: Said, carried: bool },
    /// Sends ROOT_QUERY.
    Poll {
        asker: u8,
        at: i16,
        cut: i16,
        forged: bool,
    },
    /// Sends ROOT_REPORT for one of the last four queries.
    Claim {
        poll: u8,
        member: u8,
        stand: Stand,
        forged: bool,
    },
    /// Sends SYNC_REQUEST with arbitrary content.
    Ask(Vec<u8>),
    /// Sends 16 times this number of well-formed sync requests.
    Flood(u8),
    /// Uploads entries in a sync request.
    Gift(Vec<Said>),
    /// Responds to the oldest pending sync request, either honestly from the adversary's store, or
    /// with `body` behind a valid request hash.
    Answer { honest: bool, body: Vec<u8> },
    /// Sends BLOB_REQUEST.
    Want { said: Said },
    /// Sends BLOB_FRAGMENT, with one bit flipped if `corrupt` is set.
    Value {
        said: Said,
        at: u16,
        most: u16,
        wrong: bool,
    },
    /// Adds an entry to the adversary's own store.
    Learn(Said),
    /// Advances the clock by this many milliseconds.
    Wait(u16),
    /// Reads the messages that the replica has queued for the adversary.
    Read,
    /// Replaces the adversary's link with a new one.
    Reconnect,
    /// Writes a value locally at the replica.
    Write { key: u8, value: u8 },
}

/// Returns the value of an entry. The lengths lie around the inline, fragment and size limits.
fn value(said: &Said) -> Bytes {
    let length = [0, 5, 32, 33, 500, 16_128, 20_000, 65_024][usize::from(said.value % 8)];
    vec![said.value; length].into()
}

fn hash(value: &[u8]) -> [u8; 32] {
    Value::from_bytes(value)
        .expect("value is within the size limit")
        .hash()
        .0
}

/// Converts an offset from the start of the run to a version. Offsets up to 10,000 are seconds,
/// larger ones are hours, and the two extremes map to the lowest and the highest version.
fn version(time: i16) -> EntryVersion {
    let seconds = match time {
        i16::MAX => return EntryVersion(u64::MAX),
        i16::MIN => return EntryVersion(0),
        time if time.unsigned_abs() > 10_000 => i64::from(time) * 3_600,
        time => i64::from(time),
    };
    EntryVersion(WALL.saturating_add_signed(seconds * 1_000) << 16 | 1)
}

/// Appends the signature of key `signer` to `body`, or that of an unrelated key if `forged` is set.
fn sign(who: usize, domain: &[u8], body: &mut Vec<u8>, forged: bool) {
    let message = [domain, community().as_bytes(), body].concat();
    let mut signature = Cheap.signer(&[0; 32]).sign(&message);
    if !forged {
        signature = identity(who).signer(&Cheap).sign(&message);
    }
    body.extend(signature);
}

/// Returns the index of the key that the adversary signs with.
fn who(number: u8) -> usize {
    // The adversary holds one member's key and one non-member's key.
    if number % 8 == 0 { STRANGER } else { ABOVE }
}

impl Said {
    /// Encodes and signs the entry.
    fn header(&self) -> Bytes {
        let (author, value) = (who(self.author), value(self));
        let flags = [0, 0, 0, 1][usize::from(self.kind % 4)];
        let inside = flags == 0 && value.len() <= 32;
        let mut out = vec![flags | if inside { 2 } else { 0 }];
        out.extend(id(author).as_bytes());
        out.extend([version(self.time).0.to_be_bytes(); 2].concat());
        out.extend([0; 8]);
        out.extend(b"\x05notes");
        out.extend([1, b'a' + self.key % 26]);
        if inside {
            out.push(value.len() as u8);
            out.extend(&value);
        } else if flags == 0 {
            out.extend((value.len() as u32).to_be_bytes());
            out.extend(hash(&value));
        }
        sign(author, b"interbot entry 1\0", &mut out, self.forged);
        out.into()
    }
}

/// Encodes a message that consists of a kind and byte-string fields.
fn message(number: u64, fields: &[&[u8]]) -> Vec<u8> {
    let mut out = BytesMut::new();
    let mut writer = CborWriter(&mut out);
    writer.array(1 + fields.len() as u64).uint(number);
    for field in fields {
        writer.bytes(field);
    }
    out.to_vec()
}

/// Encodes a BLOB_FRAGMENT message.
fn part(hash: &[u8], at: u64, bytes: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    CborWriter(&mut out)
        .array(4)
        .uint(BLOB_FRAGMENT)
        .bytes(hash)
        .uint(at)
        .bytes(bytes);
    out.to_vec()
}

fn namespaces() -> Namespaces {
    let budget = Quota::new(20, 1 << 20, 1_000);
    Namespaces::default()
        .declare("notes", MergePolicy::PerAuthor, budget)
        .expect("valid namespace name")
}

fn members() -> Members {
    Members::new([BELOW, NODE, ABOVE].map(id))
}

/// A replica whose storage operations complete immediately.
struct Bot {
    replica: Replica,
    disk: BTreeMap<Bytes, Bytes>,
}

impl Bot {
    fn new(who: usize, now: Now) -> Self {
        let (mut replica, _) = Replica::restore(
            Arc::new(Cheap),
            identity(who),
            community(),
            namespaces(),
            [who as u8; 32],
            now,
            [],
        );
        replica.set_members(now, members());
        Self {
            replica,
            disk: BTreeMap::new(),
        }
    }

    /// Executes all pending actions.
    fn attend(&mut self, now: Now) {
        while let Some(action) = self.replica.poll() {
            match action {
                DataAction::Persist { write, key, value } => {
                    self.disk.insert(key, value);
                    self.replica.handle_persisted(now, write);
                }
                DataAction::LoadBlob { key } => {
                    let value = self
                        .disk
                        .get(&key)
                        .filter(|value| !value.is_empty())
                        .cloned();
                    self.replica.handle_blob_loaded(now, &key, value);
                }
                DataAction::HasMessages(_) | DataAction::Notify(_) => {}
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
            "notes",
            &key,
            vec![value; usize::from(value)].into(),
            None,
        );
        self.attend(now);
    }
}

/// The link to the adversary.
const LIAR: LinkId = LinkId(1);
/// The link to the honest neighbour.
const FRIEND: LinkId = LinkId(2);

// Message kinds, as defined by the specification.
const STATUS: u64 = 41;
const ENTRY: u64 = 42;
const ROOT_QUERY: u64 = 43;
const ROOT_REPORT: u64 = 44;
const SYNC_REQUEST: u64 = 45;
const SYNC_RESPONSE: u64 = 46;
const BLOB_REQUEST: u64 = 47;
const BLOB_FRAGMENT: u64 = 48;

/// The replica under test and the adversary's state.
struct Scene {
    bot: Bot,
    now: Now,
    /// The store from which the adversary serves honest sync responses.
    own: EntryStore,
    /// Ids of the root queries that either side has sent.
    polls: Vec<[u8; 16]>,
    /// Sync requests from the replica that the adversary has not responded to.
    questions: Vec<Bytes>,
    is_linked: bool,
}

impl Scene {
    /// Delivers a message from the adversary, and closes its link on a protocol violation.
    fn say(&mut self, bytes: Vec<u8>) {
        let Ok(message) = DataMessage::decode(&bytes.into()) else {
            return;
        };
        if self.is_linked {
            let taken = self.bot.replica.handle_message(self.now, LIAR, message);
            if is_fault(taken) {
                self.bot.replica.handle_link_down(self.now, LIAR);
                self.is_linked = false;
            }
            self.bot.attend(self.now);
        }
    }

    /// Reads the replica's messages to the adversary, and remembers its queries and sync requests.
    fn read(&mut self) {
        while let Some(message) = self.bot.replica.next_message(self.now.instant, LIAR) {
            match message {
                DataMessage::RootQuery(poll) => {
                    let mut out = BytesMut::new();
                    DataMessage::RootQuery(poll).encode(&mut out);
                    self.polls.push(poll_id(&out[out.len() - 120..]));
                }
                DataMessage::SyncRequest(question) => self.questions.push(question),
                _ => {}
            }
        }
        self.bot.attend(self.now);
    }

    /// Returns the id of one of the last four root queries, or zeros if there is none.
    fn poll(&self, number: u8) -> [u8; 16] {
        let last = self.polls.len().saturating_sub(1 + usize::from(number % 4));
        self.polls.get(last).copied().unwrap_or_default()
    }

    /// Encodes a root summary. `cutoff` overrides the cutoff in `summary`.
    fn head(&mut self, stand: &Stand, cut: Option<EntryVersion>) -> Vec<u8> {
        let root = if stand.same {
            self.bot.replica.status().root.0
        } else {
            [stand.flags; 32]
        };
        let flags = stand.flags % 8;
        let mut out = vec![flags];
        out.extend(if flags & 2 == 0 { [0; 32] } else { root });
        let numbers = [
            cut.unwrap_or(version(stand.cut)).0,
            stand.entries.into(),
            version(stand.cut).0,
        ];
        out.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        out
    }

    /// Merges an entry into the adversary's store.
    fn learn(&mut self, said: &Said) {
        if let Ok(header) = SignedEntry::decode(said.header()) {
            let _ = self.own.merge(self.now.wall, &header);
            while self.own.poll().is_some() {}
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Raw(bytes) => self.say(bytes),
            Step::Here(stand) => {
                let head = self.head(&stand, None);
                self.say(message(STATUS, &[&head]));
            }
            Step::Entry { said, carried } => {
                let value = value(&said);
                let value = if carried && (33..16_000).contains(&value.len()) {
                    value
                } else {
                    Bytes::new()
                };
                self.say(message(ENTRY, &[&said.header(), &value]));
            }
            Step::Poll {
                asker,
                at,
                cut,
                forged,
            } => {
                let asker = who(asker);
                let mut poll = id(asker).as_bytes().to_vec();
                poll.extend(
                    self.now
                        .wall
                        .0
                        .saturating_add_signed(i64::from(at) * 100)
                        .to_be_bytes(),
                );
                poll.extend(version(cut).0.to_be_bytes());
                poll.extend([7; 8]);
                sign(asker, b"interbot root query 1\0", &mut poll, forged);
                self.polls.push(poll_id(&poll));
                self.say(message(ROOT_QUERY, &[&poll]));
            }
            Step::Claim {
                poll,
                member,
                stand,
                forged,
            } => {
                let member = who(member);
                let mut claim = self.poll(poll).to_vec();
                claim.extend(id(member).as_bytes());
                claim.extend(self.head(&stand, None));
                sign(member, b"interbot root report 1\0", &mut claim, forged);
                self.say(message(ROOT_REPORT, &[&claim]));
            }
            Step::Ask(question) => self.say(message(SYNC_REQUEST, &[&question])),
            Step::Flood(times) => {
                for time in 0..u32::from(times) * 16 {
                    // Request a listing of the whole tree.
                    let question = [&[1, 0][..], &time.to_be_bytes()].concat();
                    self.say(message(SYNC_REQUEST, &[&question]));
                }
            }
            Step::Gift(all) => {
                let headers: Vec<Bytes> = all.iter().map(Said::header).collect();
                let question = [&[2][..], &headers.concat()].concat();
                self.say(message(SYNC_REQUEST, &[&question]));
            }
            Step::Answer { honest, body } => {
                if self.questions.is_empty() {
                    return;
                }
                let (question, mut out) = (self.questions.remove(0), Vec::new());
                if honest {
                    let _ = sync::respond(&mut self.own, &question, &mut out);
                } else {
                    out.push(answer_to(&question, &body).into());
                }
                for answer in &out {
                    self.say(message(SYNC_RESPONSE, &[answer]));
                }
            }
            Step::Want { said } => {
                let key = [b'a' + said.key % 26];
                let key = TreeKeyHasher::new(&community()).tree_key(
                    "notes",
                    &id(ABOVE),
                    &String::from_utf8_lossy(&key),
                );
                self.say(message(BLOB_REQUEST, &[&key.0, &hash(&value(&said))]));
            }
            Step::Value {
                said,
                at,
                most,
                wrong,
            } => {
                let value = value(&said);
                let at = if at % 4 == 0 {
                    0
                } else {
                    usize::from(at).min(value.len())
                };
                let end = if most % 4 == 0 {
                    at + 16_128
                } else {
                    at + usize::from(most) % 16_128
                }
                .min(value.len());
                let mut bytes = value[at..end].to_vec();
                if let Some(first) = bytes.first_mut() {
                    *first ^= u8::from(wrong);
                }
                self.say(part(&hash(&value), at as u64, &bytes));
            }
            Step::Learn(said) => self.learn(&said),
            Step::Wait(ms) => self.pass(Duration::from_millis(ms.into())),
            Step::Read => self.read(),
            Step::Reconnect => {
                self.bot.replica.handle_link_down(self.now, LIAR);
                self.bot.replica.handle_link_up(self.now, LIAR, id(ABOVE));
                (self.is_linked, self.questions) = (true, Vec::new());
                self.bot.attend(self.now);
            }
            Step::Write { key, value } => self.bot.put(self.now, key, value),
        }
    }

    /// Advances both clocks and fires the replica's timers.
    fn pass(&mut self, span: Duration) {
        self.now.instant = self.now.instant + span;
        self.now.wall.0 += span.as_millis() as u64;
        self.bot.replica.handle_timeout(self.now);
        self.bot.attend(self.now);
    }
}

/// Computes the id of an encoded root query.
fn poll_id(poll: &[u8]) -> [u8; 16] {
    use sha2::Digest as _;
    let hash = sha2::Sha256::new()
        .chain_update(b"interbot root query 1\0")
        .chain_update(poll)
        .finalize();
    *hash
        .first_chunk()
        .expect("SHA-256 output has at least 16 bytes")
}

/// Checks that each of the entries in `tree` was signed by a member and has a valid version.
fn check(replica: &mut Replica, tree: &[TreeEntry]) {
    for entry in tree {
        let header = replica
            .store()
            .signed_entry(&entry.key)
            .expect("every tree entry is in the store");
        assert!(
            header.verify(&community(), &Cheap),
            "stored entry has an invalid signature"
        );
        let members: [BotId; 3] = [BELOW, NODE, ABOVE].map(id);
        assert!(members.contains(&header.author()) && header.version() < EntryVersion(1 << 63));
    }
}

/// Returns the replica's entries by looking up every key that a step can write.
fn entries(bot: &mut Bot) -> Vec<TreeEntry> {
    let members: [BotId; 3] = [BELOW, NODE, ABOVE].map(id);
    let places = TreeKeyHasher::new(&community());
    let mut all = Vec::new();
    for author in members {
        let keys = (0..20)
            .map(|key| format!("{key}"))
            .chain((b'a'..=b'z').map(|key| char::from(key).to_string()));
        for key in keys {
            let place = places.tree_key("notes", &author, &key);
            all.extend(
                bot.replica
                    .store()
                    .signed_entry(&place)
                    .map(|header| bot.replica.store().tree_entry(&header)),
            );
        }
    }
    all
}

fuzz_target!(|steps: Vec<Step>| {
    let region = Region::new(ALLOCATOR);
    let now = Now {
        instant: Instant::from_millis(1),
        wall: UnixMillis(WALL),
    };
    let mut own = EntryStore::new(Arc::new(Cheap), identity(ABOVE), community(), namespaces());
    own.set_members(members());
    let bot = Bot::new(NODE, now);
    let mut scene = Scene {
        bot,
        now,
        own,
        polls: Vec::new(),
        questions: Vec::new(),
        is_linked: false,
    };
    scene.step(Step::Reconnect);
    scene.bot.put(now, 1, 40);
    for step in steps.into_iter().take(200) {
        scene.step(step);
        let used = region.change();
        let live = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(live < MOST, "{live} bytes of heap in use");
    }
    let Scene {
        mut bot, mut now, ..
    } = scene;
    let all = entries(&mut bot);
    assert_eq!(
        all.len() as u64,
        bot.replica.status().entries,
        "replica holds an entry that no step wrote"
    );
    check(&mut bot.replica, &all);
    // Connect an honest neighbour. The adversary stays connected but sends nothing more.
    let mut friend = Bot::new(BELOW, now);
    for key in 0..10 {
        friend.put(now, key, key * 8);
    }
    bot.replica.handle_link_up(now, FRIEND, id(BELOW));
    friend.replica.handle_link_up(now, FRIEND, id(NODE));
    let end = now.instant + Duration::from_secs(1_000);
    loop {
        bot.attend(now);
        friend.attend(now);
        let mut is_quiet = true;
        while let Some(message) = bot.replica.next_message(now.instant, FRIEND) {
            let taken = friend.replica.handle_message(now, FRIEND, message);
            assert!(!is_fault(taken), "honest replica was blamed: {taken:?}");
            is_quiet = false;
        }
        while let Some(message) = friend.replica.next_message(now.instant, FRIEND) {
            let taken = bot.replica.handle_message(now, FRIEND, message);
            assert!(!is_fault(taken), "honest replica was blamed: {taken:?}");
            is_quiet = false;
        }
        while bot.replica.next_message(now.instant, LIAR).is_some() {}
        if !is_quiet {
            continue;
        }
        let both = [bot.replica.status(), friend.replica.status()];
        if both[0].root == both[1].root
            && both
                .iter()
                .all(|one| matches!(one.state, SyncState::Synchronised { .. }))
        {
            break;
        }
        assert!(now.instant < end, "replicas did not converge: {both:?}");
        let next = bot
            .replica
            .wake_at()
            .min(friend.replica.wake_at())
            .max(now.instant + Duration::from_millis(5));
        now.wall.0 += next.since(now.instant).as_millis() as u64;
        now.instant = next;
        bot.replica.handle_timeout(now);
        friend.replica.handle_timeout(now);
    }
});

/// Returns `true` if `result` reports a protocol violation, as opposed to a dropped message.
fn is_fault(taken: Result<(), DataMessageError>) -> bool {
    taken.is_err_and(|refusal| refusal != DataMessageError::Dropped)
}

//! An honest replica and a member that says what it likes, in any order: what is kept is only what
//! was signed, memory is bounded, and an honest neighbour brings both to the same in the end.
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

const WALL: u64 = 1_760_000_000_000;
/// What a replica may take for a member that does its worst with an input of some kilobytes.
const MOST: usize = 24 << 20;

/// Something that the liar signs, or pretends to.
#[derive(Arbitrary, Clone, Debug)]
struct Said {
    author: u8,
    key: u8,
    /// Seconds from now; the ends of the range are hours and years.
    time: i16,
    kind: u8,
    value: u8,
    forged: bool,
}

#[derive(Arbitrary, Clone, Debug)]
struct Stand {
    flags: u8,
    cut: i16,
    /// The root that the replica has, or another one.
    same: bool,
    entries: u32,
}

#[derive(Arbitrary, Clone, Debug)]
enum Step {
    /// Any bytes.
    Raw(Vec<u8>),
    Here(Stand),
    Entry {
        said: Said,
        carried: bool,
    },
    Poll {
        asker: u8,
        at: i16,
        cut: i16,
        forged: bool,
    },
    Claim {
        poll: u8,
        member: u8,
        stand: Stand,
        forged: bool,
    },
    Ask(Vec<u8>),
    /// An honest question, asked again and again.
    Flood(u8),
    Gift(Vec<Said>),
    /// What the liar's own store says, or any bytes rightly sealed, to the oldest open question.
    Answer {
        honest: bool,
        body: Vec<u8>,
    },
    Want {
        said: Said,
    },
    /// Parts of a value.
    Value {
        said: Said,
        at: u16,
        most: u16,
        wrong: bool,
    },
    /// What the liar learns itself, to answer with.
    Learn(Said),
    Wait(u16),
    Read,
    Reconnect,
    Write {
        key: u8,
        value: u8,
    },
}

fn value(said: &Said) -> Bytes {
    let length = [0, 5, 32, 33, 500, 16_128, 20_000, 65_024][usize::from(said.value % 8)];
    vec![said.value; length].into()
}

fn hash(value: &[u8]) -> [u8; 32] {
    Value::from_bytes(value)
        .expect("no longer than the longest")
        .hash()
        .0
}

fn version(time: i16) -> EntryVersion {
    let seconds = match time {
        i16::MAX => return EntryVersion(u64::MAX),
        i16::MIN => return EntryVersion(0),
        time if time.unsigned_abs() > 10_000 => i64::from(time) * 3_600,
        time => i64::from(time),
    };
    EntryVersion(WALL.saturating_add_signed(seconds * 1_000) << 16 | 1)
}

fn sign(who: usize, domain: &[u8], body: &mut Vec<u8>, forged: bool) {
    let message = [domain, community().as_bytes(), body].concat();
    let mut signature = Cheap.signer(&[0; 32]).sign(&message);
    if !forged {
        signature = identity(who).signer(&Cheap).sign(&message);
    }
    body.extend(signature);
}

fn who(number: u8) -> usize {
    // The liar has its own key, and one that is no member's.
    if number % 8 == 0 { STRANGER } else { ABOVE }
}

impl Said {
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

fn message(number: u64, fields: &[&[u8]]) -> Vec<u8> {
    let mut out = BytesMut::new();
    let mut writer = CborWriter(&mut out);
    writer.array(1 + fields.len() as u64).uint(number);
    for field in fields {
        writer.bytes(field);
    }
    out.to_vec()
}

fn part(hash: &[u8], at: u64, bytes: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    CborWriter(&mut out)
        .array(4)
        .uint(48)
        .bytes(hash)
        .uint(at)
        .bytes(bytes);
    out.to_vec()
}

fn namespaces() -> Namespaces {
    let budget = Quota::new(20, 1 << 20, 1_000);
    Namespaces::default()
        .declare("notes", MergePolicy::PerAuthor, budget)
        .expect("a good name")
}

fn members() -> Members {
    Members::new([BELOW, NODE, ABOVE].map(id))
}

/// A replica with a disk that is never late.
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
            "it wants to be woken in the past"
        );
    }

    fn put(&mut self, now: Now, key: u8, value: u8) {
        let key = format!("{}", key % 20);
        // The budget may be spent.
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

const LIAR: LinkId = LinkId(1);
const FRIEND: LinkId = LinkId(2);

struct Scene {
    bot: Bot,
    now: Now,
    /// What the liar knows, to answer with.
    own: EntryStore,
    polls: Vec<[u8; 16]>,
    questions: Vec<Bytes>,
    is_linked: bool,
}

impl Scene {
    /// The liar says something; its link is closed for what no honest member says.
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

    fn poll(&self, number: u8) -> [u8; 16] {
        let last = self.polls.len().saturating_sub(1 + usize::from(number % 4));
        self.polls.get(last).copied().unwrap_or_default()
    }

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
                self.say(message(41, &[&head]));
            }
            Step::Entry { said, carried } => {
                let value = value(&said);
                let value = if carried && (33..16_000).contains(&value.len()) {
                    value
                } else {
                    Bytes::new()
                };
                self.say(message(42, &[&said.header(), &value]));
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
                self.say(message(43, &[&poll]));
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
                self.say(message(44, &[&claim]));
            }
            Step::Ask(question) => self.say(message(45, &[&question])),
            Step::Flood(times) => {
                for time in 0..u32::from(times) * 16 {
                    // All of it is to be listed.
                    self.say(message(45, &[&[&[1, 0][..], &time.to_be_bytes()].concat()]));
                }
            }
            Step::Gift(all) => {
                let headers: Vec<Bytes> = all.iter().map(Said::header).collect();
                self.say(message(45, &[&[&[2][..], &headers.concat()].concat()]));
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
                out.iter()
                    .for_each(|answer| self.say(message(46, &[answer])));
            }
            Step::Want { said } => {
                let key = [b'a' + said.key % 26];
                let key = TreeKeyHasher::new(&community()).tree_key(
                    "notes",
                    &id(ABOVE),
                    &String::from_utf8_lossy(&key),
                );
                self.say(message(47, &[&key.0, &hash(&value(&said))]));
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

    fn pass(&mut self, span: Duration) {
        self.now.instant = self.now.instant + span;
        self.now.wall.0 += span.as_millis() as u64;
        self.bot.replica.handle_timeout(self.now);
        self.bot.attend(self.now);
    }
}

fn poll_id(poll: &[u8]) -> [u8; 16] {
    use sha2::Digest as _;
    let hash = sha2::Sha256::new()
        .chain_update(b"interbot root query 1\0")
        .chain_update(poll)
        .finalize();
    *hash.first_chunk().expect("32 is more than 16")
}

/// Whatever is here was signed by a member.
fn check(replica: &mut Replica, tree: &[TreeEntry]) {
    for entry in tree {
        let header = replica
            .store()
            .signed_entry(&entry.key)
            .expect("the tree has what the store has");
        assert!(header.verify(&community(), &Cheap), "nobody signed it");
        let members: [BotId; 3] = [BELOW, NODE, ABOVE].map(id);
        assert!(members.contains(&header.author()) && header.version() < EntryVersion(1 << 63));
    }
}

/// The entries of a replica, by asking it as any neighbour may.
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
        assert!(live < MOST, "{live} bytes are in memory");
    }
    let Scene {
        mut bot, mut now, ..
    } = scene;
    let all = entries(&mut bot);
    assert_eq!(
        all.len() as u64,
        bot.replica.status().entries,
        "it has nothing else"
    );
    check(&mut bot.replica, &all);
    // An honest neighbour, while the liar stays and says no more.
    let mut friend = Bot::new(BELOW, now);
    (0..10).for_each(|key| friend.put(now, key, key * 8));
    bot.replica.handle_link_up(now, FRIEND, id(BELOW));
    friend.replica.handle_link_up(now, FRIEND, id(NODE));
    let end = now.instant + Duration::from_secs(1_000);
    loop {
        bot.attend(now);
        friend.attend(now);
        let mut is_quiet = true;
        while let Some(message) = bot.replica.next_message(now.instant, FRIEND) {
            let taken = friend.replica.handle_message(now, FRIEND, message);
            assert!(!is_fault(taken), "an honest bot is blamed: {taken:?}");
            is_quiet = false;
        }
        while let Some(message) = friend.replica.next_message(now.instant, FRIEND) {
            let taken = bot.replica.handle_message(now, FRIEND, message);
            assert!(!is_fault(taken), "an honest bot is blamed: {taken:?}");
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
        assert!(now.instant < end, "they do not come to the same: {both:?}");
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

fn is_fault(taken: Result<(), DataMessageError>) -> bool {
    taken.is_err_and(|refusal| refusal != DataMessageError::Dropped)
}

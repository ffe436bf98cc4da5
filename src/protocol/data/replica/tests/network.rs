//! A town of replicas in virtual time: lines with a delay and little room, disks that are slow, clocks that are wrong, members
//! that lie.

use alloc::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use bytes::BytesMut;

use super::*;
use crate::crypto::{InsecureCrypto, sha256};
use crate::protocol::data::{MergePolicy, Quota as Share};
use crate::wire::MessageKind;

pub(super) const START: u64 = 20_000 * 24 * 3_600 * 1000;

pub(super) fn identity(bot: usize) -> Identity {
    let mut seed = [9; 32];
    seed[..8].copy_from_slice(&(bot as u64).to_be_bytes());
    Identity::from_seed(seed)
}

pub(super) fn community() -> CommunityId {
    CommunityId::from_name("town")
}

pub(super) fn namespaces() -> Namespaces {
    let budget = Share {
        entries: 200_000,
        bytes: 1 << 30,
        writes_per_hour: 1_000_000,
    };
    let declared = Namespaces::default().declare("notes", MergePolicy::PerAuthor, budget);
    let declared = declared
        .and_then(|declared| declared.declare("topics", MergePolicy::LastWriterWins, budget));
    declared
        .and_then(|declared| declared.declare("bans", MergePolicy::Threshold(2), budget))
        .expect("good names")
}

/// What a liar sends in place of a message.
pub(super) type Interceptor = Box<dyn FnMut(&mut Random, DataMessage) -> Vec<DataMessage>>;

pub(super) struct ReplicaBot {
    pub(super) replica: Option<Replica>,
    /// What is on its disk.
    pub(super) disk: BTreeMap<Bytes, Bytes>,
    writing: VecDeque<(u64, Bytes, Bytes)>,
    /// Records that were written since the beginning.
    pub(super) written: u64,
    /// How far its wall clock is from the town's, in ms.
    pub(super) skew: i64,
    pub(super) events: Vec<DataEvent>,
    pub(super) interceptor: Option<Interceptor>,
    pub(super) refusals: Vec<DataMessageError>,
    starts: u64,
    /// How often it was woken by itself.
    wakes: u64,
}

#[derive(Debug)]
struct TownLine {
    ends: [(usize, LinkId); 2],
    delay: Duration,
    /// Bytes under way in each direction.
    under_way: [usize; 2],
    /// When the last one has left.
    busy_until: [Instant; 2],
}

#[derive(Debug)]
enum Happens {
    Arrives { line: u64, to: usize, bytes: Bytes },
    Written { bot: usize, start: u64, write: u64 },
    Wakes { bot: usize },
}

pub(super) struct ReplicaSim {
    pub(super) bots: Vec<ReplicaBot>,
    lines: BTreeMap<u64, TownLine>,
    agenda: BTreeMap<(Instant, u64), Happens>,
    wakes: BTreeMap<usize, (Instant, u64)>,
    pub(super) now: Instant,
    count: u64,
    pub(super) random: Random,
    pub(super) disk_delay: Duration,
    /// Bytes that went over all lines.
    pub(super) carried: usize,
    /// Bytes that a line carries in a second.
    pub(super) speed: u64,
    pub(super) members: Vec<usize>,
    /// Bots that share one more namespace, `extras`.
    pub(super) with_extras: Vec<usize>,
}

impl ReplicaSim {
    /// Bots without links, all members.
    pub(super) fn new(bots: usize, seed: u64) -> Self {
        let mut sim = Self {
            bots: Vec::new(),
            lines: BTreeMap::new(),
            agenda: BTreeMap::new(),
            wakes: BTreeMap::new(),
            now: Instant::from_millis(1),
            count: 0,
            random: Random::derive(&sha256(&[&seed.to_be_bytes()]), "town"),
            disk_delay: Duration::from_millis(3),
            carried: 0,
            speed: 10_000_000,
            members: (0..bots).collect(),
            with_extras: Vec::new(),
        };
        (0..bots).for_each(|_| sim.add());
        sim
    }

    /// Adds a bot and starts it.
    pub(super) fn add(&mut self) {
        self.bots.push(ReplicaBot {
            replica: None,
            disk: BTreeMap::new(),
            writing: VecDeque::new(),
            written: 0,
            skew: 0,
            events: Vec::new(),
            interceptor: None,
            refusals: Vec::new(),
            starts: 0,
            wakes: 0,
        });
        self.start(self.bots.len() - 1);
    }

    pub(super) fn clock(&self, bot: usize) -> Now {
        let wall = START + self.now.as_nanos() / 1_000_000;
        Now {
            instant: self.now,
            wall: UnixMillis(wall.saturating_add_signed(self.bots[bot].skew)),
        }
    }

    /// Starts a bot from its disk.
    pub(super) fn start(&mut self, bot: usize) {
        let now = self.clock(bot);
        let seed = sha256(&[&(bot as u64).to_be_bytes(), &self.count.to_be_bytes()]);
        let records = self.bots[bot].disk.clone();
        let mut shared = namespaces();
        if self.with_extras.contains(&bot) {
            shared = shared
                .declare("extras", MergePolicy::PerAuthor, Share::default())
                .expect("a good name");
        }
        let (mut replica, damaged) = Replica::restore(
            Arc::new(InsecureCrypto),
            &identity(bot),
            community(),
            shared,
            seed,
            now,
            records,
        );
        assert_eq!(damaged, Vec::<String>::new());
        replica.set_members(now, self.member_list());
        self.bots[bot].replica = Some(replica);
        self.bots[bot].starts += 1;
        self.flush(bot);
    }

    pub(super) fn member_list(&self) -> Members {
        Members::new(self.members.iter().map(|bot| identity(*bot).id()))
    }

    /// Stops a bot at once; of its writes that were not confirmed the first `kept` are on the disk.
    pub(super) fn crash(&mut self, bot: usize, kept: usize) {
        let lines = self
            .lines
            .iter()
            .filter(|(_, line)| line.ends.iter().any(|end| end.0 == bot));
        lines
            .map(|(id, _)| *id)
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|line| self.cut(line));
        let writing = core::mem::take(&mut self.bots[bot].writing);
        writing
            .into_iter()
            .take(kept)
            .for_each(|(_, key, value)| self.store(bot, key, value));
        self.bots[bot].replica = None;
    }

    pub(super) fn link(&mut self, one: usize, other: usize) -> u64 {
        self.count += 1;
        let id = self.count;
        let ends = [(one, LinkId(2 * id)), (other, LinkId(2 * id + 1))];
        let delay = Duration::from_millis(10 + self.random.below(40));
        let line = TownLine {
            ends,
            delay,
            under_way: [0; 2],
            busy_until: [self.now; 2],
        };
        self.lines.insert(id, line);
        for (me, them) in [(0, 1), (1, 0)] {
            let ((bot, link), peer) = (ends[me], identity(ends[them].0).id());
            let now = self.clock(bot);
            self.replica(bot).handle_link_up(now, link, peer);
            self.flush(bot);
        }
        id
    }

    pub(super) fn cut(&mut self, line: u64) {
        let Some(line) = self.lines.remove(&line) else {
            return;
        };
        for (bot, link) in line.ends {
            let now = self.clock(bot);
            if let Some(replica) = &mut self.bots[bot].replica {
                replica.handle_link_down(now, link);
                self.flush(bot);
            }
        }
    }

    /// Links each of these bots but the first below another one.
    pub(super) fn connect_tree(&mut self, bots: core::ops::Range<usize>, children: usize) {
        for bot in bots.clone().skip(1) {
            self.link(bots.start + (bot - bots.start - 1) / children, bot);
        }
    }

    pub(super) fn replica(&mut self, bot: usize) -> &mut Replica {
        self.bots[bot].replica.as_mut().expect("it runs")
    }

    pub(super) fn put(&mut self, bot: usize, key: &str, value: impl Into<Bytes>) {
        let now = self.clock(bot);
        self.replica(bot)
            .put(now, "notes", key, value.into(), None)
            .expect("a good entry");
        self.flush(bot);
    }

    /// Whether everything that a bot wants to keep is on its disk.
    pub(super) fn is_durable(&self, bot: usize) -> bool {
        self.bots[bot].writing.is_empty()
    }

    /// Does what a bot asks until it asks nothing.
    pub(super) fn flush(&mut self, bot: usize) {
        let start = self.bots[bot].starts;
        while let Some(action) = self.bots[bot].replica.as_mut().and_then(Replica::poll) {
            match action {
                DataAction::HasMessages(link) => self.pump(bot, link),
                DataAction::Persist { write, key, value } => {
                    assert!(key.len() <= 64 && value.len() <= 66_000);
                    self.bots[bot].writing.push_back((write, key, value));
                    let at = self.now + self.disk_delay;
                    self.plan(at, Happens::Written { bot, start, write });
                }
                DataAction::LoadBlob { key } => {
                    let pending = self.bots[bot]
                        .writing
                        .iter()
                        .rev()
                        .find(|(_, other, _)| *other == key);
                    let value = pending
                        .map(|(_, _, value)| value)
                        .or_else(|| self.bots[bot].disk.get(&key))
                        .cloned();
                    let now = self.clock(bot);
                    self.replica(bot).handle_blob_loaded(
                        now,
                        &key,
                        value.filter(|value| !value.is_empty()),
                    );
                }
                DataAction::Notify(event) => self.bots[bot].events.push(event),
            }
        }
        let Some(replica) = &self.bots[bot].replica else {
            return;
        };
        let wake_at = replica.wake_at();
        assert!(
            wake_at > self.now,
            "bot {bot} wants to be woken in the past"
        );
        if let Some(old) = self.wakes.remove(&bot) {
            self.agenda.remove(&old);
        }
        let at = self.plan(wake_at, Happens::Wakes { bot });
        self.wakes.insert(bot, at);
    }

    fn plan(&mut self, at: Instant, what: Happens) -> (Instant, u64) {
        self.count += 1;
        self.agenda.insert((at, self.count), what);
        (at, self.count)
    }

    /// Hands a bot's messages to a line as long as it has room.
    fn pump(&mut self, bot: usize, link: LinkId) {
        let (id, side) = (link.0 / 2, (link.0 % 2) as usize);
        while self
            .lines
            .get(&id)
            .is_some_and(|line| line.under_way[side] < 32 * 1024)
        {
            let replica = self.bots[bot].replica.as_mut();
            let Some(message) = replica.and_then(|replica| replica.next_message(self.now, link))
            else {
                return;
            };
            let messages = match &mut self.bots[bot].interceptor {
                Some(interceptor) => interceptor(&mut self.random, message),
                None => [message].into(),
            };
            for message in messages {
                let mut out = BytesMut::new();
                message.encode(&mut out);
                assert!(out.len() <= MAX_DATA_MESSAGE_LEN);
                self.carried += out.len();
                let Some(line) = self.lines.get_mut(&id) else {
                    return;
                };
                line.under_way[side] += out.len();
                let takes = Duration::from_nanos(out.len() as u64 * 1_000_000_000 / self.speed);
                line.busy_until[side] = line.busy_until[side].max(self.now) + takes;
                let at = line.busy_until[side] + line.delay;
                self.plan(
                    at,
                    Happens::Arrives {
                        line: id,
                        to: 1 - side,
                        bytes: out.freeze(),
                    },
                );
            }
        }
    }

    fn store(&mut self, bot: usize, key: Bytes, value: Bytes) {
        let bot = &mut self.bots[bot];
        bot.written += 1;
        if value.is_empty() {
            bot.disk.remove(&key);
        } else {
            bot.disk.insert(key, value);
        }
    }

    fn happen(&mut self, what: Happens) {
        match what {
            Happens::Arrives {
                line: id,
                to,
                bytes,
            } => {
                let Some(line) = self.lines.get_mut(&id) else {
                    return;
                };
                line.under_way[1 - to] -= bytes.len();
                let ((from, back), (bot, link)) = (line.ends[1 - to], line.ends[to]);
                assert!(MessageKind::of(&bytes) == Some(MessageKind::Data));
                let message = DataMessage::decode(&bytes).expect("what was encoded");
                let now = self.clock(bot);
                if let Err(refusal) = self.replica(bot).handle_message(now, link, message.clone()) {
                    self.bots[bot].refusals.push(refusal);
                    if refusal != DataMessageError::Dropped {
                        assert!(
                            self.bots[from].interceptor.is_some(),
                            "{bot} blames {from} for {refusal:?}: {message:?}"
                        );
                        self.cut(id);
                    }
                }
                self.flush(bot);
                self.pump(from, back);
            }
            Happens::Written { bot, start, write } => {
                if self.bots[bot].starts != start || self.bots[bot].replica.is_none() {
                    return;
                }
                while self.bots[bot]
                    .writing
                    .front()
                    .is_some_and(|(first, ..)| *first <= write)
                {
                    let Some((_, key, value)) = self.bots[bot].writing.pop_front() else {
                        break;
                    };
                    self.store(bot, key, value);
                }
                let now = self.clock(bot);
                self.replica(bot).handle_persisted(now, write);
                self.flush(bot);
            }
            Happens::Wakes { bot } => {
                self.wakes.remove(&bot);
                self.bots[bot].wakes += 1;
                let most = 100 + self.now.as_nanos() / 100_000_000;
                assert!(
                    self.bots[bot].wakes < most,
                    "bot {bot} is woken without end: {}",
                    self.describe()
                );
                let now = self.clock(bot);
                if let Some(replica) = &mut self.bots[bot].replica {
                    replica.handle_timeout(now);
                    self.flush(bot);
                }
            }
        }
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(((at, _), _)) = self.agenda.first_key_value()
            && *at <= end
        {
            let ((at, _), what) = self.agenda.pop_first().expect("there is one");
            self.now = at;
            self.happen(what);
        }
        self.now = end;
    }

    /// Runs until these bots have the same and are synchronised; how long it took.
    pub(super) fn run_until_synced(&mut self, bots: &[usize], within: Duration) -> Duration {
        let start = self.now;
        while self.now.since(start) < within {
            if self.is_synced(bots) {
                return self.now.since(start);
            }
            self.run_for(Duration::from_millis(100));
        }
        panic!("{}", self.describe());
    }

    pub(super) fn is_synced(&mut self, bots: &[usize]) -> bool {
        let all: Vec<DataStatus> = bots.iter().map(|bot| self.replica(*bot).status()).collect();
        let is_synchronised =
            |status: &DataStatus| matches!(status.state, SyncState::Synchronised { .. });
        all.iter()
            .all(|status| status.root == all[0].root && is_synchronised(status))
    }

    pub(super) fn describe(&mut self) -> String {
        let mut text = String::from("\n");
        for (at, bot) in self.bots.iter_mut().enumerate() {
            let refusals = bot.refusals.len();
            let _ = match &mut bot.replica {
                Some(replica) => {
                    let (own, status) = (replica.local_id, replica.status());
                    writeln!(text, "{at} {own:?}: {status:?}, {refusals} refusals")
                }
                None => writeln!(text, "{at} is down"),
            };
        }
        text
    }
}

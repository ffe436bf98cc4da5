//! Bots that tell each other their HEADs, in virtual time.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::BytesMut;

use super::*;
use crate::crypto::{CountingCrypto, InsecureSigner, sha256};
use crate::time::UnixMillis;
use crate::wire::MessageKind;

pub(super) fn identity(bot: usize) -> Identity {
    Identity::from_seed(sha256(&[&bot.to_be_bytes()]))
}

pub(super) fn id(bot: usize) -> BotId {
    static IDS: std::sync::LazyLock<Vec<BotId>> =
        std::sync::LazyLock::new(|| (0..600).map(|bot| identity(bot).id()).collect());
    IDS[bot]
}

/// Ids in their order.
pub(super) fn members(bots: core::ops::Range<usize>) -> Arc<[BotId]> {
    let mut members: Vec<BotId> = bots.map(id).collect();
    members.sort_unstable();
    members.into()
}

pub(super) fn community() -> CommunityId {
    CommunityId::from_name("village")
}

/// A HEAD of a member that has no machine.
pub(super) fn head(bot: usize, version: (u64, u32), state: &HeadState, time: u64) -> Head {
    let version = HeadVersion {
        incarnation: version.0,
        seq: version.1,
    };
    Head::sign(
        id(bot),
        version,
        state,
        UnixMillis(time),
        &community(),
        &InsecureSigner(*id(bot).as_bytes()),
    )
}

pub(super) fn relayed(head: &Head) -> RelayedHead {
    RelayedHead {
        hops: 0,
        age: 0,
        head: RawHead(*head.as_bytes()),
    }
}

/// The HEADs in a message.
fn said(message: &HeadMessage) -> impl Iterator<Item = [u8; HEAD_LEN]> {
    let heads = if let HeadMessage::Heads(heads) = message {
        &heads[..]
    } else {
        &[]
    };
    heads.iter().map(|relayed| relayed.head.0)
}

pub(super) const START: u64 = 1_800_000_000_000;

pub(super) struct Villager {
    pub(super) heads: Option<Heads>,
    pub(super) crypto: Arc<CountingCrypto>,
    pub(super) record: Option<Bytes>,
    pub(super) events: Vec<HeadEvent>,
    /// How far its wall clock is from the village's, in ms.
    pub(super) skew: i64,
    /// HEADs that came, and those of them that were there already.
    pub(super) heard: ReceiveStats,
    starts: u8,
}

pub(super) struct HeadsSim {
    pub(super) bots: Vec<Villager>,
    /// The two ends of each line: the first dialled.
    pub(super) lines: BTreeMap<u64, [usize; 2]>,
    under_way: BTreeMap<(Instant, u64), (u64, usize, Bytes)>,
    pub(super) now: Instant,
    count: u64,
    pub(super) random: Random,
    /// Bytes and messages that went over all lines.
    pub(super) carried: usize,
    pub(super) messages: usize,
    /// Share of messages that are lost, in percent.
    pub(super) loss: u64,
    /// HEADs that went over a line, and from which end.
    told: BTreeSet<(u64, usize, [u8; HEAD_LEN])>,
    /// Those that came over a line, and at which end.
    came: BTreeSet<(u64, usize, [u8; HEAD_LEN])>,
    /// How often one went over a line again, or back.
    pub(super) needless: usize,
}

impl HeadsSim {
    pub(super) fn new(bots: usize, seed: u64) -> Self {
        let mut village = Self {
            bots: Vec::new(),
            lines: BTreeMap::new(),
            under_way: BTreeMap::new(),
            now: Instant::from_millis(1),
            count: 0,
            random: Random::derive(&sha256(&[&seed.to_be_bytes()]), "village"),
            carried: 0,
            messages: 0,
            loss: 0,
            told: BTreeSet::new(),
            came: BTreeSet::new(),
            needless: 0,
        };
        let all = members(0..bots);
        for _ in 0..bots {
            village.bots.push(Villager {
                heads: None,
                crypto: Arc::default(),
                record: None,
                events: Vec::new(),
                skew: 0,
                heard: ReceiveStats::default(),
                starts: 0,
            });
        }
        for bot in 0..bots {
            village.start(bot, all.clone());
        }
        village
    }

    pub(super) fn clock(&self, bot: usize) -> Now {
        let wall = START + self.now.as_nanos() / 1_000_000;
        Now {
            instant: self.now,
            wall: UnixMillis(wall.saturating_add_signed(self.bots[bot].skew)),
        }
    }

    pub(super) fn start(&mut self, bot: usize, members: Arc<[BotId]>) {
        let now = self.clock(bot);
        let one = &mut self.bots[bot];
        one.starts += 1;
        let mut seed = [one.starts; 32];
        seed[..8].copy_from_slice(&bot.to_be_bytes());
        let mut heads = Heads::new(
            one.crypto.clone(),
            &identity(bot),
            community(),
            seed,
            now,
            one.record.as_ref(),
        );
        heads.set_members(now, Epoch::of_list(members.iter()), members);
        one.heads = Some(heads);
        self.serve(bot);
    }

    pub(super) fn stop(&mut self, bot: usize) {
        let lines: Vec<u64> = self
            .lines
            .iter()
            .filter(|(_, ends)| ends.contains(&bot))
            .map(|(line, _)| *line)
            .collect();
        lines.into_iter().for_each(|line| self.cut(line));
        self.bots[bot].heads = None;
    }

    pub(super) fn heads(&mut self, bot: usize) -> &mut Heads {
        self.bots[bot].heads.as_mut().expect("it runs")
    }

    /// Lets a bot do something.
    pub(super) fn with<R>(&mut self, bot: usize, work: impl FnOnce(&mut Heads, Now) -> R) -> R {
        let now = self.clock(bot);
        let result = work(self.heads(bot), now);
        self.serve(bot);
        result
    }

    pub(super) fn link(&mut self, from: usize, to: usize) -> u64 {
        self.count += 1;
        let line = self.count;
        self.lines.insert(line, [from, to]);
        self.with(from, |heads, now| {
            heads.handle_link_up(now, LinkId(line), id(to), true)
        });
        self.with(to, |heads, now| {
            heads.handle_link_up(now, LinkId(line), id(from), false)
        });
        line
    }

    pub(super) fn cut(&mut self, line: u64) {
        let Some(ends) = self.lines.remove(&line) else {
            return;
        };
        self.under_way.retain(|_, (on, ..)| *on != line);
        for end in ends {
            if self.bots[end].heads.is_some() {
                self.with(end, |heads, now| heads.handle_link_down(now, LinkId(line)));
            }
        }
    }

    fn serve(&mut self, bot: usize) {
        let mut todo = VecDeque::new();
        loop {
            let now = self.clock(bot);
            todo.extend(core::iter::from_fn(|| self.heads(bot).poll()));
            match todo.pop_front() {
                None => return,
                Some(HeadAction::Notify(event)) => self.bots[bot].events.push(event),
                Some(HeadAction::DigestMismatch(_)) => {}
                Some(HeadAction::Persist { write, key, value }) => {
                    assert_eq!(&key[..], Heads::STORAGE_KEY);
                    self.bots[bot].record = Some(value);
                    self.heads(bot).handle_persisted(now, write);
                }
                Some(HeadAction::HasMessages(link)) => {
                    while let Some(message) = self.heads(bot).next_message(link) {
                        self.carry(bot, link.0, &message);
                    }
                }
            }
        }
    }

    fn carry(&mut self, from: usize, line: u64, message: &HeadMessage) {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        assert!(MessageKind::of(&bytes) == Some(MessageKind::Head));
        assert!(
            bytes.len() <= 16 * 1024,
            "{} bytes: {message:?}",
            bytes.len()
        );
        self.carried += bytes.len();
        self.messages += 1;
        for relayed in said(message) {
            let is_back = self.came.contains(&(line, from, relayed));
            self.needless += usize::from(!self.told.insert((line, from, relayed)) || is_back);
        }
        let Some(ends) = self.lines.get(&line) else {
            return;
        };
        let to = if ends[0] == from { ends[1] } else { ends[0] };
        if self.random.below(100) < self.loss {
            return;
        }
        self.count += 1;
        // Each line has a delay of its own, so that it keeps its messages in order.
        let arrives = self.now + Duration::from_millis(10 + line * 7 % 40);
        self.under_way
            .insert((arrives, self.count), (line, to, bytes.freeze()));
    }

    /// Runs for a while.
    pub(super) fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        loop {
            let wakes = self
                .bots
                .iter()
                .enumerate()
                .filter_map(|(bot, one)| Some((one.heads.as_ref()?.wake_at()?, bot)));
            let wake = wakes.min();
            let arrival = self.under_way.first_key_value().map(|((at, _), _)| *at);
            let next = wake.map(|(at, _)| at).into_iter().chain(arrival).min();
            let Some(next) = next.filter(|next| *next <= end) else {
                break;
            };
            self.now = self.now.max(next);
            if arrival == Some(next) {
                let (_, (line, to, bytes)) = self.under_way.pop_first().expect("it was there");
                let message = HeadMessage::decode(&bytes).expect("one encoding");
                self.came
                    .extend(said(&message).map(|relayed| (line, to, relayed)));
                let stats = self.with(to, |heads, now| {
                    heads.handle_message(now, LinkId(line), message)
                });
                let stats = stats.expect("nobody lies here");
                self.bots[to].heard.new += stats.new;
                self.bots[to].heard.duplicates += stats.duplicates;
            } else if let Some((_, bot)) = wake {
                self.with(bot, Heads::handle_timeout);
            }
        }
        self.now = end;
    }

    /// What a bot has, in the one order.
    pub(super) fn table(&self, bot: usize) -> Vec<[u8; HEAD_LEN]> {
        self.bots[bot]
            .heads
            .iter()
            .flat_map(Heads::iter)
            .map(|entry| *entry.head.as_bytes())
            .collect()
    }

    /// Whether all that run have the same, of this many members.
    pub(super) fn agree_on(&self, members: usize) -> bool {
        let running = (0..self.bots.len()).filter(|bot| self.bots[*bot].heads.is_some());
        let mut tables = running.map(|bot| self.table(bot));
        let first = tables.next().unwrap_or_default();
        first.len() == members && tables.all(|table| table == first)
    }

    pub(super) fn checks(&self) -> u64 {
        self.bots.iter().map(|bot| bot.crypto.verifications()).sum()
    }
}

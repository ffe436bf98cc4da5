//! Test fixtures, and an adapter that runs one [`Heads`] per bot on the test network.

use alloc::collections::BTreeSet;

use bytes::BytesMut;
use interbot_testkit::network::{Input, Link, LinkConfig, Simulation, TestNetwork};

use super::*;
use crate::crypto::{CountingCrypto, InsecureSigner, sha256};
use crate::time::UnixMillis;
use crate::wire::MessageKind;

/// The wall-clock time at which a test starts, in Unix milliseconds.
pub(super) const START: u64 = 1_800_000_000_000;

pub(super) fn identity(bot: usize) -> Identity {
    Identity::from_seed(sha256(&[&bot.to_be_bytes()]))
}

pub(super) fn id(bot: usize) -> BotId {
    static IDS: std::sync::LazyLock<Vec<BotId>> =
        std::sync::LazyLock::new(|| (0..600).map(|bot| identity(bot).id()).collect());
    IDS[bot]
}

/// Returns the sorted ids of the simulated bots whose indices are in `bots`.
pub(super) fn members(bots: core::ops::Range<usize>) -> Arc<[BotId]> {
    let mut members: Vec<BotId> = bots.map(id).collect();
    members.sort_unstable();
    members.into()
}

pub(super) fn community() -> CommunityId {
    CommunityId::from_name("test")
}

/// Signs a test HEAD as the simulated `bot`. `version` is the incarnation number and the sequence
/// number.
pub(super) fn head(bot: usize, version: (u64, u32), state: &HeadState, time: u64) -> Head {
    let (incarnation, seq) = version;
    Head::sign(
        id(bot),
        HeadVersion { incarnation, seq },
        state,
        UnixMillis(time),
        &community(),
        &InsecureSigner(*id(bot).as_bytes()),
    )
}

/// Wraps a test HEAD for gossip as its author would send it, with a hop count and age of zero.
pub(super) fn relayed(head: &Head) -> RelayedHead {
    RelayedHead {
        hops: 0,
        age: 0,
        head: RawHead(*head.as_bytes()),
    }
}

/// Makes a bot sign a HEAD with news: bot info that depends on `number`.
pub(super) fn change_info(heads: &mut Heads, now: Now, number: usize) {
    let info = BotInfo::new(alloc::format!("version {number}"), []);
    heads.set_info(now, &info).expect("info fits");
}

/// Makes a bot sign a HEAD without news.
pub(super) fn refresh(heads: &mut Heads, now: Now) {
    heads.local.is_changed = true;
    heads.handle_timeout(now);
}

/// Returns the encoded HEADs that `message` carries.
fn heads_in(message: &HeadMessage) -> impl Iterator<Item = [u8; HEAD_LEN]> {
    let heads = match message {
        HeadMessage::Heads(heads) => &heads[..],
        _ => &[],
    };
    heads.iter().map(|relayed| relayed.head.0)
}

pub(super) struct Bot {
    /// The simulated bot's HEAD gossip state machine, or `None` while the bot is down.
    pub(super) heads: Option<Heads>,
    /// The member list with which the bot starts.
    pub(super) members: Arc<[BotId]>,
    /// The bot whose key this one has, which is normally itself.
    pub(super) key: usize,
    pub(super) crypto: Arc<CountingCrypto>,
    pub(super) events: Vec<HeadEvent>,
    /// `true` if the bot announces HEADs, but sends none.
    pub(super) hides_heads: bool,
}

pub(super) struct HeadsSim {
    pub(super) net: TestNetwork<Bytes>,
    pub(super) bots: Vec<Bot>,
    /// The numbers of new and duplicate HEADs that all simulated bots together have received.
    pub(super) received: ReceiveStats,
    /// How often a bot sent a HEAD over a link on which it had already sent or received that HEAD.
    pub(super) redundant_sends: usize,
    /// The HEADs that each bot has sent or received on each link.
    exchanged: BTreeSet<(usize, Link, [u8; HEAD_LEN])>,
}

impl Simulation for HeadsSim {
    type Message = Bytes;
    type Event = ();

    fn network(&mut self) -> &mut TestNetwork<Bytes> {
        &mut self.net
    }

    fn handle(&mut self, bot: usize, input: Input<Bytes>) {
        let now = self.clock(bot);
        match input {
            Input::Start => self.restore(bot),
            Input::Crash => self.bots[bot].heads = None,
            Input::Timeout => self.heads(bot).handle_timeout(now),
            Input::LinkUp { link, peer, .. } => {
                let peer = id(self.bots[peer].key);
                self.heads(bot).handle_link_up(now, LinkId(link.0), peer);
            }
            Input::LinkDown { link } => self.heads(bot).handle_link_down(now, LinkId(link.0)),
            Input::Message { link, message } => {
                let message = HeadMessage::decode(&message).unwrap();
                let heads = heads_in(&message).map(|head| (bot, link, head));
                self.exchanged.extend(heads);
                let result = self.heads(bot).handle_message(now, LinkId(link.0), message);
                let stats = result.expect("message from an honest bot was rejected");
                self.received.new += stats.new;
                self.received.duplicates += stats.duplicates;
            }
            other => unreachable!("{other:?}"),
        }
    }

    fn poll(&mut self, bot: usize) -> Option<Duration> {
        let now = self.clock(bot);
        while let Some(action) = self.heads(bot).poll() {
            match action {
                HeadAction::Notify(event) => self.bots[bot].events.push(event),
                HeadAction::PostsReported { .. } => {}
                HeadAction::Persist { write, key, value } => {
                    self.net.persist(bot, write, key, value);
                    self.net.disk_mut(bot).sync();
                    self.heads(bot).handle_persisted(now, write);
                }
                HeadAction::HasMessages(link) => {
                    while let Some(message) = self.heads(bot).next_message(link) {
                        self.send(bot, Link(link.0), &message);
                    }
                }
            }
        }
        Some(self.heads(bot).wake_at()?.since(Instant::ZERO))
    }
}

impl HeadsSim {
    /// Starts a simulation of `bots` members that have no links yet.
    pub(super) fn new(bots: usize, seed: u64) -> Self {
        let members = members(0..bots);
        let new_bot = |key| Bot {
            heads: None,
            key,
            members: members.clone(),
            crypto: Arc::default(),
            events: Vec::new(),
            hides_heads: false,
        };
        let mut sim = Self {
            net: TestNetwork::new(bots, seed),
            bots: (0..bots).map(new_bot).collect(),
            received: ReceiveStats::default(),
            redundant_sends: 0,
            exchanged: BTreeSet::new(),
        };
        sim.start_all();
        sim
    }

    pub(super) fn clock(&self, bot: usize) -> Now {
        Now {
            instant: Instant::ZERO + self.net.now(),
            wall: UnixMillis(self.net.wall_clock_ms(bot, START)),
        }
    }

    pub(super) fn heads(&mut self, bot: usize) -> &mut Heads {
        self.bots[bot].heads.as_mut().expect("bot is down")
    }

    /// Calls `f` on the gossip state machine of the simulated `bot`, and then executes the output
    /// actions that result.
    pub(super) fn with<R>(&mut self, bot: usize, f: impl FnOnce(&mut Heads, Now) -> R) -> R {
        let now = self.clock(bot);
        let result = f(self.heads(bot), now);
        self.flush(bot);
        result
    }

    /// Connects two bots by a link with a random latency from 10 to 49 ms.
    pub(super) fn link(&mut self, from: usize, to: usize) -> Link {
        let latency = Duration::from_millis(self.net.rng.u64(10..50));
        self.connect(from, to, LinkConfig::new(latency))
    }

    /// Returns the encoded HEADs in the table of `bot`, ordered by author.
    pub(super) fn table(&self, bot: usize) -> Vec<[u8; HEAD_LEN]> {
        let entries = self.bots[bot].heads.iter().flat_map(Heads::iter);
        entries.map(|entry| *entry.head.as_bytes()).collect()
    }

    /// Returns `true` if all running simulated bots hold the same HEADs, and there are exactly
    /// `members` HEADs.
    pub(super) fn tables_agree(&self, members: usize) -> bool {
        let running = (0..self.bots.len()).filter(|bot| self.net.is_up(*bot));
        let mut tables = running.map(|bot| self.table(bot));
        let first = tables.next().unwrap_or_default();
        first.len() == members && tables.all(|table| table == first)
    }

    /// Returns how many signatures all bots together have verified.
    pub(super) fn verifications(&self) -> u64 {
        self.bots.iter().map(|bot| bot.crypto.verifications()).sum()
    }

    fn restore(&mut self, bot: usize) {
        let now = self.clock(bot);
        let mut seed = [0; 32];
        self.net.rng.fill(&mut seed);
        let stored = self.net.disk(bot).read(Heads::STORAGE_KEY);
        let Bot {
            crypto,
            members,
            key,
            ..
        } = &self.bots[bot];
        let mut heads = Heads::new(
            crypto.clone(),
            &identity(*key),
            community(),
            seed,
            now,
            stored.as_ref(),
        );
        heads.set_members(now, Epoch::of_list(members.iter()), members.clone());
        self.bots[bot].heads = Some(heads);
    }

    fn send(&mut self, bot: usize, link: Link, message: &HeadMessage) {
        if self.bots[bot].hides_heads && matches!(message, HeadMessage::Heads(_)) {
            return;
        }
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        assert_eq!(MessageKind::of(&bytes), Some(MessageKind::Head));
        assert!(bytes.len() <= 16 * 1024, "message too large: {message:?}");
        for head in heads_in(message) {
            if !self.exchanged.insert((bot, link, head)) {
                self.redundant_sends += 1;
            }
        }
        self.net.send(bot, link, bytes.freeze());
    }
}

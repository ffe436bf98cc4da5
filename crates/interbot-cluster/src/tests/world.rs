//! Many bots in virtual time. Links are as the real ones: a handshake of two round trips shows the key and the credentials, then messages
//! come in order.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;

use crate::{Cluster, ClusterAction, ClusterConfig, ClusterEvent, Directory, Knock};
use interbot::LinkId;
use interbot::crypto::Pure;
use interbot::protocol::link::{Code, Fault};
use interbot::{BotId, CommunityId, Identity};
use interbot::{Instant, Now, UnixMillis};

pub(super) const RELAY: usize = 0;
const PORT: u16 = 7700;
const FIRST_IP: u32 = 0x0a00_0001;
/// One way.
pub(super) const LATENCY: Duration = Duration::from_millis(40);
const DISK: Duration = Duration::from_millis(5);

enum WorldStep {
    Knock {
        from: usize,
        link: LinkId,
        peer: BotId,
        credentials: Bytes,
    },
    Open(LinkId),
    Refused(LinkId, Option<Code>),
    Message(LinkId, Bytes),
    End(LinkId),
    Persisted(u64),
    Tick,
}

pub(super) struct ClusterBot {
    pub(super) identity: Identity,
    pub(super) config: ClusterConfig,
    pub(super) ip: IpAddr,
    /// From where its links come, if not from there.
    pub(super) seen_from: Option<IpAddr>,
    /// What its clock showed when this world began, in milliseconds since 1970.
    pub(super) epoch: u64,
    /// Nobody can dial it.
    pub(super) is_hidden: bool,
    /// Nothing while it is down.
    pub(super) cluster: Option<Cluster>,
    pub(super) events: Vec<ClusterEvent>,
    pub(super) faults: Vec<Fault>,
    pub(super) records: BTreeMap<Bytes, Bytes>,
    /// The other end of each link.
    links: BTreeMap<LinkId, (usize, LinkId)>,
    written: BTreeMap<u64, (Bytes, Bytes)>,
    /// How far its clock is behind, as it stood still, and until when it does.
    slept: Duration,
    wakes_at: Instant,
    life: u64,
    tick_at: Option<Instant>,
}

pub(super) struct ClusterWorld {
    pub(super) now: Instant,
    pub(super) bots: Vec<ClusterBot>,
    pub(super) lease: Duration,
    pub(super) most_members: usize,
    queue: BTreeMap<(Instant, u64), (usize, u64, WorldStep)>,
    steps: u64,
    cut: BTreeSet<(usize, usize)>,
    /// Messages that arrived, by their number, with their bytes.
    pub(super) traffic: BTreeMap<u8, (usize, usize)>,
    /// Whether it is checked after each step that nobody leads beside another; with thousands of bots that takes long.
    pub(super) is_checked: bool,
}

/// The number with which a message begins.
pub(super) fn number(bytes: &[u8]) -> u8 {
    if bytes[1] == 0x18 { bytes[2] } else { bytes[1] }
}

impl ClusterWorld {
    /// A relay alone.
    pub(super) fn new(lease: Duration) -> Self {
        let mut world = Self {
            now: Instant::ZERO,
            bots: Vec::new(),
            lease,
            most_members: 8,
            queue: BTreeMap::new(),
            steps: 0,
            cut: BTreeSet::new(),
            traffic: BTreeMap::new(),
            is_checked: true,
        };
        world.add();
        world
    }

    /// One more bot, which does nothing yet.
    pub(super) fn add(&mut self) -> usize {
        let at = self.bots.len();
        let mut seed = [7; 32];
        seed[..8].copy_from_slice(&(at as u64).to_be_bytes());
        let identity = Identity::from_seed(seed);
        let ip = IpAddr::V4(Ipv4Addr::from(FIRST_IP + at as u32));
        let relay = self
            .bots
            .first()
            .map(|relay| (relay.identity.id(), SocketAddr::new(relay.ip, PORT)));
        let name = ["bot", &at.to_string()].concat();
        let mut config = ClusterConfig::new(CommunityId::from_name("world"), relay, &name, PORT);
        (config.lease, config.most_members) = (self.lease, self.most_members);
        self.bots.push(ClusterBot {
            identity,
            config,
            ip,
            seen_from: None,
            epoch: 1_700_000_000_000,
            is_hidden: false,
            cluster: None,
            events: Vec::new(),
            faults: Vec::new(),
            records: BTreeMap::new(),
            links: BTreeMap::new(),
            written: BTreeMap::new(),
            slept: Duration::ZERO,
            wakes_at: Instant::ZERO,
            life: 0,
            tick_at: None,
        });
        self.start(at);
        at
    }

    pub(super) fn id(&self, bot: usize) -> BotId {
        self.bots[bot].identity.id()
    }

    /// The bot with this key.
    pub(super) fn who(&self, key: &BotId) -> usize {
        self.bots
            .iter()
            .position(|bot| bot.identity.id() == *key)
            .expect("one of these")
    }

    pub(super) fn clock(&self, bot: usize) -> Now {
        let slept = u64::try_from(self.bots[bot].slept.as_nanos()).expect("short");
        let nanos = self.now.as_nanos().saturating_sub(slept);
        Now {
            instant: Instant::from_nanos(nanos),
            wall: UnixMillis(self.bots[bot].epoch + self.now.as_nanos() / 1_000_000),
        }
    }

    /// Starts a bot with what it wrote down.
    pub(super) fn start(&mut self, bot: usize) {
        let now = self.clock(bot);
        let it = &mut self.bots[bot];
        let mut seed = [it.life as u8; 32];
        seed[1..9].copy_from_slice(&(bot as u64).to_be_bytes());
        let records = it.records.clone();
        it.cluster = Some(Cluster::new(
            it.config.clone(),
            Arc::new(Pure),
            &it.identity,
            seed,
            now,
            records,
        ));
        self.drain(bot);
    }

    /// Stops a bot; what it did not write down is lost.
    pub(super) fn kill(&mut self, bot: usize) {
        let it = &mut self.bots[bot];
        it.cluster = None;
        it.life += 1;
        it.tick_at = None;
        it.written.clear();
        for (_, (other, link)) in core::mem::take(&mut it.links) {
            self.push(LATENCY, other, WorldStep::End(link));
        }
    }

    /// Cuts two groups off from each other, or connects them again. Links break at once.
    pub(super) fn cut(&mut self, one: &[usize], other: &[usize], is_cut: bool) {
        for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
            for (a, b) in [(a, b), (b, a)] {
                if !is_cut {
                    self.cut.remove(&(a, b));
                } else if self.cut.insert((a, b)) {
                    let links = core::mem::take(&mut self.bots[a].links);
                    let (ended, kept) = links.into_iter().partition(|(_, (other, _))| *other == b);
                    self.bots[a].links = kept;
                    let ended: BTreeMap<LinkId, (usize, LinkId)> = ended;
                    ended
                        .into_keys()
                        .for_each(|link| self.push(Duration::ZERO, a, WorldStep::End(link)));
                }
            }
        }
    }

    /// Stops a bot's machine with its clock; the other bots wait for it on open links.
    pub(super) fn suspend(&mut self, bot: usize, span: Duration) {
        self.bots[bot].slept += span;
        self.bots[bot].wakes_at = self.now + span;
    }

    /// Whether a bot has a lease now, or would have one if it looked at its clock.
    fn has_lease(&self, at: usize) -> bool {
        let bot = &self.bots[at];
        let seat = bot
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.seat.as_ref());
        bot.wakes_at <= self.now
            && seat.is_some_and(|seat| seat.succession.has_lease(self.clock(at).instant))
    }

    /// Two never lead one cluster at a time.
    fn check_controllers(&self) {
        if !self.is_checked {
            return;
        }
        let mut led = BTreeMap::new();
        for at in (1..self.bots.len()).filter(|at| self.has_lease(*at)) {
            let cluster = self.directory(at).expect("it leads").cluster;
            let other = led.insert(cluster, at);
            assert_eq!(other, None, "{at} leads, too, at {:?}", self.now);
        }
    }

    fn push(&mut self, after: Duration, bot: usize, step: WorldStep) {
        self.steps += 1;
        let life = self.bots[bot].life;
        self.queue
            .insert((self.now + after, self.steps), (bot, life, step));
    }

    /// Runs for so long.
    pub(super) fn run(&mut self, span: Duration) {
        let end = self.now + span;
        self.until(span, |_| false);
        self.now = end;
    }

    /// Runs until something is so; after this time at the latest. How long it took.
    pub(super) fn until(
        &mut self,
        most: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.now;
        while !is_done(self) {
            let entry = self
                .queue
                .first_entry()
                .filter(|entry| entry.key().0 <= start + most)?;
            let ((at, _), (bot, life, step)) = entry.remove_entry();
            self.now = at;
            if at < self.bots[bot].wakes_at {
                self.push(self.bots[bot].wakes_at.since(at), bot, step);
            } else if self.bots[bot].life == life || matches!(step, WorldStep::Knock { .. }) {
                self.take(bot, step);
                self.check_controllers();
            }
        }
        Some(self.now.since(start))
    }

    /// Does something with a bot, and what it asks for.
    pub(super) fn with<T>(&mut self, bot: usize, change: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        let now = self.clock(bot);
        let done = change(self.bots[bot].cluster.as_mut().expect("it runs"), now);
        self.drain(bot);
        done
    }

    fn take(&mut self, bot: usize, step: WorldStep) {
        if self.bots[bot].cluster.is_none() {
            if let WorldStep::Knock { from, link, .. } = step {
                self.push(LATENCY, from, WorldStep::Refused(link, None));
            }
            return;
        }
        match step {
            WorldStep::Knock {
                from,
                link,
                peer,
                credentials,
            } => self.knock(bot, from, link, peer, credentials),
            WorldStep::Open(link) => {
                if self.bots[bot].links.contains_key(&link) {
                    self.with(bot, |cluster, now| {
                        cluster.handle_link_up(now, link, 2 * LATENCY)
                    });
                }
            }
            WorldStep::Refused(link, code) => self.with(bot, |cluster, now| {
                cluster.handle_link_down(now, link, code)
            }),
            WorldStep::End(link) => {
                self.bots[bot].links.remove(&link);
                self.with(bot, |cluster, now| {
                    cluster.handle_link_down(now, link, None)
                });
            }
            WorldStep::Message(link, bytes) => {
                if !self.bots[bot].links.contains_key(&link) {
                    return;
                }
                let count = self.traffic.entry(number(&bytes)).or_default();
                *count = (count.0 + 1, count.1 + bytes.len());
                if let Err(fault) = self.with(bot, |cluster, now| {
                    cluster.handle_message(now, link, &bytes)
                }) {
                    self.bots[bot].faults.push(fault);
                    self.hang_up(bot, link);
                    self.with(bot, |cluster, now| {
                        cluster.handle_link_down(now, link, None)
                    });
                }
            }
            WorldStep::Persisted(write) => {
                let it = &mut self.bots[bot];
                while let Some(entry) = it
                    .written
                    .first_entry()
                    .filter(|entry| *entry.key() <= write)
                {
                    let (key, value) = entry.remove();
                    it.records.insert(key, value);
                }
                self.with(bot, |cluster, now| cluster.persisted(now, write));
            }
            WorldStep::Tick => {
                self.bots[bot].tick_at = None;
                self.with(bot, |cluster, now| cluster.handle_tick(now));
            }
        }
    }

    /// The third message of a handshake arrives.
    fn knock(&mut self, bot: usize, from: usize, link: LinkId, peer: BotId, credentials: Bytes) {
        if self.id(bot) != peer || self.bots[from].cluster.is_none() {
            return self.push(LATENCY, from, WorldStep::Refused(link, None));
        }
        let ip = self.bots[from].seen_from.unwrap_or(self.bots[from].ip);
        let caller = Knock {
            key: self.id(from),
            ip,
            credentials,
            round_trip: 2 * LATENCY,
        };
        let now = self.clock(bot);
        match self.bots[bot]
            .cluster
            .as_mut()
            .expect("it runs")
            .handle_knock(now, &caller)
        {
            Ok(own) => {
                self.bots[bot].links.insert(own, (from, link));
                self.bots[from].links.insert(link, (bot, own));
                self.push(LATENCY, from, WorldStep::Open(link));
            }
            Err(code) => self.push(LATENCY, from, WorldStep::Refused(link, Some(code))),
        }
        self.drain(bot);
    }

    fn hang_up(&mut self, bot: usize, link: LinkId) {
        if let Some((other, theirs)) = self.bots[bot].links.remove(&link) {
            self.push(LATENCY, other, WorldStep::End(theirs));
        }
    }

    fn drain(&mut self, bot: usize) {
        while let Some(action) = self.bots[bot].cluster.as_mut().and_then(Cluster::poll) {
            match action {
                ClusterAction::Send { link, bytes } => {
                    if let Some((other, theirs)) = self.bots[bot].links.get(&link).copied() {
                        self.push(LATENCY, other, WorldStep::Message(theirs, bytes));
                    }
                }
                ClusterAction::Dial {
                    link,
                    peer,
                    address,
                    credentials,
                } => {
                    let is_there = |other: &ClusterBot| {
                        other.ip == address.ip()
                            && !other.is_hidden
                            && other.config.port == address.port()
                    };
                    // Most have the address with which they began.
                    let IpAddr::V4(ip) = address.ip() else {
                        unreachable!("there is no other")
                    };
                    let usual = u32::from(ip).wrapping_sub(FIRST_IP) as usize;
                    let usual = Some(usual).filter(|at| self.bots.get(*at).is_some_and(is_there));
                    let to = usual.or_else(|| self.bots.iter().position(is_there));
                    match to.filter(|to| !self.cut.contains(&(bot, *to))) {
                        Some(to) => self.push(
                            3 * LATENCY,
                            to,
                            WorldStep::Knock {
                                from: bot,
                                link,
                                peer,
                                credentials,
                            },
                        ),
                        None => {
                            self.push(Duration::from_secs(1), bot, WorldStep::Refused(link, None))
                        }
                    }
                }
                ClusterAction::Close { link, .. } => self.hang_up(bot, link),
                ClusterAction::Persist { write, key, value } => {
                    self.bots[bot].written.insert(write, (key, value));
                    self.push(DISK, bot, WorldStep::Persisted(write));
                }
                ClusterAction::Notify(event) => self.bots[bot].events.push(event),
            }
        }
        let wake_at = self.bots[bot].cluster.as_ref().and_then(Cluster::wake_at);
        let wake_at =
            wake_at.map(|at| (at + self.bots[bot].slept).max(self.now + Duration::from_nanos(1)));
        if let Some(at) =
            wake_at.filter(|at| self.bots[bot].tick_at.is_none_or(|tick_at| *at < tick_at))
        {
            self.bots[bot].tick_at = Some(at);
            self.push(at.since(self.now), bot, WorldStep::Tick);
        }
    }

    // ---- stories ----

    /// A bot without a place asks for one.
    pub(super) fn join(&mut self, bot: usize) {
        self.with(bot, |cluster, now| cluster.join(now));
    }

    /// A new bot that has a cluster in the end, its own if there is no room.
    pub(super) fn settle(&mut self) -> usize {
        let bot = self.add();
        self.join(bot);
        let is_refused = |world: &Self| world.bots[bot].events.contains(&ClusterEvent::NoRoom);
        self.until(Duration::from_secs(60), |world| {
            world.directory(bot).is_some() || is_refused(world)
        })
        .expect("an answer");
        if is_refused(self) {
            self.with(bot, |cluster, now| cluster.found(now))
                .expect("it was refused");
        }
        self.run(Duration::from_secs(1));
        bot
    }

    /// So many bots in clusters.
    pub(super) fn village(&mut self, bots: usize) -> Vec<usize> {
        let all = (0..bots).map(|_| self.settle()).collect();
        self.run(self.lease);
        all
    }

    pub(super) fn directory(&self, bot: usize) -> Option<&Directory> {
        self.bots[bot].cluster.as_ref()?.directory()
    }

    /// Bots that lead their clusters now.
    pub(super) fn acting(&self) -> Vec<usize> {
        (1..self.bots.len())
            .filter(|at| self.has_lease(*at))
            .collect()
    }

    pub(super) fn controller(&self, of: usize) -> usize {
        self.who(&self.directory(of).expect("a cluster").controller)
    }

    pub(super) fn backup(&self, of: usize) -> usize {
        self.who(
            &self
                .directory(of)
                .and_then(|it| it.backup)
                .expect("a backup"),
        )
    }

    /// Another handshake than a bot of this world makes; what the other end says.
    pub(super) fn knock_at(
        &mut self,
        bot: usize,
        key: BotId,
        ip: IpAddr,
        credentials: &[u8],
    ) -> Result<LinkId, Code> {
        let credentials = Bytes::copy_from_slice(credentials);
        let caller = Knock {
            key,
            ip,
            credentials,
            round_trip: LATENCY,
        };
        self.with(bot, |cluster, now| cluster.handle_knock(now, &caller))
    }
}

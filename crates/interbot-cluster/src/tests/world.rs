//! Many bots in virtual time. Links are as the real ones: a handshake of two round trips shows the
//! key and the credentials, then messages come in order.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::protocol::link::{CloseCode, PeerError};
use interbot::{BotId, CommunityId, Identity, Instant, LinkId, Now, UnixMillis};

use crate::{Cluster, ClusterAction, ClusterConfig, ClusterEvent, Directory, Incoming};

pub(super) const RELAY: usize = 0;
const PORT: u16 = 7700;
const FIRST_IP: u32 = 0x0a00_0001;
/// One way.
pub(super) const LATENCY: Duration = Duration::from_millis(40);
const DISK: Duration = Duration::from_millis(5);

enum WorldStep {
    Incoming {
        from: usize,
        link: LinkId,
        peer: BotId,
        credentials: Bytes,
    },
    Open(LinkId),
    Refused(LinkId, Option<CloseCode>),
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
    pub(super) is_behind_nat: bool,
    /// Nothing while it is down.
    pub(super) cluster: Option<Cluster>,
    pub(super) events: Vec<ClusterEvent>,
    pub(super) faults: Vec<PeerError>,
    pub(super) stored_items: BTreeMap<Bytes, Bytes>,
    /// The other end of each link.
    links: BTreeMap<LinkId, (usize, LinkId)>,
    written: BTreeMap<u64, (Bytes, Bytes)>,
    /// How far its clock is behind, as it stood still, and until when it does.
    slept: Duration,
    wakes_at: Instant,
    incarnation: u64,
    tick_at: Option<Instant>,
}

pub(super) struct ClusterNetwork {
    pub(super) now: Instant,
    pub(super) bots: Vec<ClusterBot>,
    pub(super) lease: Duration,
    pub(super) max_members: usize,
    queue: BTreeMap<(Instant, u64), (usize, u64, WorldStep)>,
    steps: u64,
    cut: BTreeSet<(usize, usize)>,
    /// Messages that arrived, by their number, with their bytes.
    pub(super) traffic: BTreeMap<u8, (usize, usize)>,
    /// Whether it is checked after each step that nobody leads beside another; with thousands of
    /// bots that takes long.
    pub(super) is_checked: bool,
}

/// The number with which a message begins.
pub(super) fn message_number(bytes: &[u8]) -> u8 {
    if bytes[1] == 0x18 { bytes[2] } else { bytes[1] }
}

impl ClusterNetwork {
    /// A relay alone.
    pub(super) fn new(lease: Duration) -> Self {
        let mut net = Self {
            now: Instant::ZERO,
            bots: Vec::new(),
            lease,
            max_members: 8,
            queue: BTreeMap::new(),
            steps: 0,
            cut: BTreeSet::new(),
            traffic: BTreeMap::new(),
            is_checked: true,
        };
        net.add();
        net
    }

    /// One more bot, which does nothing yet.
    pub(super) fn add(&mut self) -> usize {
        let index = self.bots.len();
        let mut seed = [7; 32];
        seed[..8].copy_from_slice(&(index as u64).to_be_bytes());
        let identity = Identity::from_seed(seed);
        let ip = IpAddr::V4(Ipv4Addr::from(FIRST_IP + index as u32));
        let relay = self
            .bots
            .first()
            .map(|relay| (relay.identity.id(), SocketAddr::new(relay.ip, PORT)));
        let name = ["bot", &index.to_string()].concat();
        let mut config = ClusterConfig::new(CommunityId::from_name("world"), relay, &name, PORT);
        (config.lease, config.max_members) = (self.lease, self.max_members);
        self.bots.push(ClusterBot {
            identity,
            config,
            ip,
            seen_from: None,
            epoch: 1_700_000_000_000,
            is_behind_nat: false,
            cluster: None,
            events: Vec::new(),
            faults: Vec::new(),
            stored_items: BTreeMap::new(),
            links: BTreeMap::new(),
            written: BTreeMap::new(),
            slept: Duration::ZERO,
            wakes_at: Instant::ZERO,
            incarnation: 0,
            tick_at: None,
        });
        self.start(index);
        index
    }

    pub(super) fn id(&self, bot: usize) -> BotId {
        self.bots[bot].identity.id()
    }

    /// The bot with this key.
    pub(super) fn index_of(&self, key: &BotId) -> usize {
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
        let item = &mut self.bots[bot];
        let mut seed = [item.incarnation as u8; 32];
        seed[1..9].copy_from_slice(&(bot as u64).to_be_bytes());
        let stored_items = item.stored_items.clone();
        item.cluster = Some(Cluster::new(
            item.config.clone(),
            Arc::new(RustCrypto),
            &item.identity,
            seed,
            now,
            stored_items,
        ));
        self.drain(bot);
    }

    /// Stops a bot; what it did not write down is lost.
    pub(super) fn kill(&mut self, bot: usize) {
        let item = &mut self.bots[bot];
        item.cluster = None;
        item.incarnation += 1;
        item.tick_at = None;
        item.written.clear();
        for (_, (other, link)) in core::mem::take(&mut item.links) {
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
    pub(super) fn suspend(&mut self, bot: usize, duration: Duration) {
        self.bots[bot].slept += duration;
        self.bots[bot].wakes_at = self.now + duration;
    }

    /// Whether a bot has a lease now, or would have one if it looked at its clock.
    fn has_lease(&self, index: usize) -> bool {
        let bot = &self.bots[index];
        let membership = bot
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.membership.as_ref());
        bot.wakes_at <= self.now
            && membership
                .is_some_and(|membership| membership.election.has_lease(self.clock(index).instant))
    }

    /// Two never lead one cluster at a time.
    fn check_controllers(&self) {
        if !self.is_checked {
            return;
        }
        let mut led = BTreeMap::new();
        for index in (1..self.bots.len()).filter(|index| self.has_lease(*index)) {
            let cluster = self.directory(index).expect("it leads").cluster;
            let other = led.insert(cluster, index);
            assert_eq!(other, None, "{index} leads, too, at {:?}", self.now);
        }
    }

    fn push(&mut self, after: Duration, bot: usize, step: WorldStep) {
        self.steps += 1;
        let life = self.bots[bot].incarnation;
        self.queue
            .insert((self.now + after, self.steps), (bot, life, step));
    }

    /// Runs for so long.
    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        self.run_until(duration, |_| false);
        self.now = end;
    }

    /// Runs until something is so; after this time at the latest. How long it took.
    pub(super) fn run_until(
        &mut self,
        max: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.now;
        while !is_done(self) {
            let entry = self
                .queue
                .first_entry()
                .filter(|entry| entry.key().0 <= start + max)?;
            let ((index, _), (bot, life, step)) = entry.remove_entry();
            self.now = index;
            if index < self.bots[bot].wakes_at {
                self.push(self.bots[bot].wakes_at.since(index), bot, step);
            } else if self.bots[bot].incarnation == life
                || matches!(step, WorldStep::Incoming { .. })
            {
                self.take(bot, step);
                self.check_controllers();
            }
        }
        Some(self.now.since(start))
    }

    /// Does something with a bot, and what it asks for.
    pub(super) fn with<T>(&mut self, bot: usize, change: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        let now = self.clock(bot);
        let result = change(
            self.bots[bot].cluster.as_mut().expect("the bot is running"),
            now,
        );
        self.drain(bot);
        result
    }

    fn take(&mut self, bot: usize, step: WorldStep) {
        if self.bots[bot].cluster.is_none() {
            if let WorldStep::Incoming { from, link, .. } = step {
                self.push(LATENCY, from, WorldStep::Refused(link, None));
            }
            return;
        }
        match step {
            WorldStep::Incoming {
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
                let count = self.traffic.entry(message_number(&bytes)).or_default();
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
                let item = &mut self.bots[bot];
                while let Some(entry) = item
                    .written
                    .first_entry()
                    .filter(|entry| *entry.key() <= write)
                {
                    let (key, value) = entry.remove();
                    item.stored_items.insert(key, value);
                }
                self.with(bot, |cluster, now| cluster.handle_persisted(now, write));
            }
            WorldStep::Tick => {
                self.bots[bot].tick_at = None;
                self.with(bot, |cluster, now| cluster.handle_timeout(now));
            }
        }
    }

    /// The third message of a handshake arrives.
    fn knock(&mut self, bot: usize, from: usize, link: LinkId, peer: BotId, credentials: Bytes) {
        if self.id(bot) != peer || self.bots[from].cluster.is_none() {
            return self.push(LATENCY, from, WorldStep::Refused(link, None));
        }
        let ip = self.bots[from].seen_from.unwrap_or(self.bots[from].ip);
        let caller = Incoming {
            key: self.id(from),
            ip,
            credentials,
            round_trip: 2 * LATENCY,
        };
        let now = self.clock(bot);
        match self.bots[bot]
            .cluster
            .as_mut()
            .expect("the bot is running")
            .handle_incoming(now, &caller)
        {
            Ok(own_id) => {
                self.bots[bot].links.insert(own_id, (from, link));
                self.bots[from].links.insert(link, (bot, own_id));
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
                            && !other.is_behind_nat
                            && other.config.port == address.port()
                    };
                    // Most have the address with which they began.
                    let IpAddr::V4(ip) = address.ip() else {
                        unreachable!("there is no other")
                    };
                    let usual = u32::from(ip).wrapping_sub(FIRST_IP) as usize;
                    let usual =
                        Some(usual).filter(|index| self.bots.get(*index).is_some_and(is_there));
                    let to = usual.or_else(|| self.bots.iter().position(is_there));
                    match to.filter(|to| !self.cut.contains(&(bot, *to))) {
                        Some(to) => self.push(
                            3 * LATENCY,
                            to,
                            WorldStep::Incoming {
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
        let wake_at = wake_at
            .map(|index| (index + self.bots[bot].slept).max(self.now + Duration::from_nanos(1)));
        if let Some(index) = wake_at.filter(|index| {
            self.bots[bot]
                .tick_at
                .is_none_or(|tick_at| *index < tick_at)
        }) {
            self.bots[bot].tick_at = Some(index);
            self.push(index.since(self.now), bot, WorldStep::Tick);
        }
    }

    // ---- stories ----

    /// A bot without a place asks for one.
    pub(super) fn join(&mut self, bot: usize) {
        self.with(bot, |cluster, now| cluster.join(now));
    }

    /// A new bot that has a cluster in the end, its own if there is no room.
    pub(super) fn add_member(&mut self) -> usize {
        let bot = self.add();
        self.join(bot);
        let is_refused = |net: &Self| net.bots[bot].events.contains(&ClusterEvent::NoCapacity);
        self.run_until(Duration::from_secs(60), |net| {
            net.directory(bot).is_some() || is_refused(net)
        })
        .expect("an answer");
        if is_refused(self) {
            self.with(bot, |cluster, now| cluster.create(now))
                .expect("it was refused");
        }
        self.run_for(Duration::from_secs(1));
        bot
    }

    /// So many bots in clusters.
    pub(super) fn add_members(&mut self, bots: usize) -> Vec<usize> {
        let members = (0..bots).map(|_| self.add_member()).collect();
        self.run_for(self.lease);
        members
    }

    pub(super) fn directory(&self, bot: usize) -> Option<&Directory> {
        self.bots[bot].cluster.as_ref()?.directory()
    }

    /// Bots that lead their clusters now.
    pub(super) fn lease_holders(&self) -> Vec<usize> {
        (1..self.bots.len())
            .filter(|index| self.has_lease(*index))
            .collect()
    }

    pub(super) fn controller(&self, of: usize) -> usize {
        self.index_of(
            &self
                .directory(of)
                .expect("the bot is in a cluster")
                .controller,
        )
    }

    pub(super) fn backup(&self, of: usize) -> usize {
        self.index_of(
            &self
                .directory(of)
                .and_then(|item| item.backup)
                .expect("a backup"),
        )
    }

    /// Another handshake than a bot of this world makes; what the other end says.
    pub(super) fn connect_as(
        &mut self,
        bot: usize,
        key: BotId,
        ip: IpAddr,
        credentials: &[u8],
    ) -> Result<LinkId, CloseCode> {
        let credentials = Bytes::copy_from_slice(credentials);
        let caller = Incoming {
            key,
            ip,
            credentials,
            round_trip: LATENCY,
        };
        self.with(bot, |cluster, now| cluster.handle_incoming(now, &caller))
    }
}

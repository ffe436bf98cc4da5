//! Runs [`Cluster`] state machines on the shared [`TestNetwork`].
//!
//! Links behave like real ones: a handshake of two round trips presents the dialler's key and
//! credentials, and messages then arrive in order.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::link::{CloseCode, PeerError};
use interbot::{BotId, CommunityId, Identity, Instant, LinkId, Now, UnixMillis};
use interbot_testkit::network::{Input, Link, LinkConfig, Payload, Simulation, TestNetwork};

use crate::membership::ClusterMembership;
use crate::{Cluster, ClusterAction, ClusterConfig, ClusterEvent, Directory, Incoming};

/// The index of the bootstrap relay among the simulated bots. All other bots have higher indices.
pub(super) const RELAY: usize = 0;
const PORT: u16 = 7700;
/// The IPv4 address of the first simulated bot. The other bots initially have consecutive addresses
/// after it.
const FIRST_IP: u32 = 0x0a00_0001;
/// The one-way latency between any two bots.
pub(super) const LATENCY: Duration = Duration::from_millis(40);
const DISK_LATENCY: Duration = Duration::from_millis(5);
/// How long a dial to an unreachable address takes to fail, unless it hangs.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// What one simulated bot sends to another: a handshake or a protocol message.
pub(super) enum Frame {
    /// A simulated handshake, reduced to its third message, in which the dialling bot authenticates
    /// its public key.
    Handshake(Handshake),
    /// A protocol message on an open link.
    Message(Bytes),
}

impl Payload for Frame {}

/// A dial in progress.
pub(super) struct Handshake {
    /// How many times the dialling bot had been started when it dialled. This detects a restart
    /// since then, which invalidates `link_id`.
    incarnation: u64,
    link_id: LinkId,
    expected_peer: BotId,
    credentials: Bytes,
}

/// The outcome of a simulated dial, which is delivered to the dialling bot.
pub(super) enum DialResult {
    Accepted(LinkId),
    Failed(LinkId, Option<CloseCode>),
}

/// One simulated bot, with the events that it has emitted.
pub(super) struct ClusterBot {
    pub(super) identity: Identity,
    pub(super) config: ClusterConfig,
    pub(super) ip: IpAddr,
    /// The source IP address that peers see on the simulated bot's outbound links, if it differs
    /// from its listening address `ip`.
    pub(super) seen_from: Option<IpAddr>,
    /// The bot's wall clock at the start of the test, in Unix milliseconds.
    pub(super) epoch: u64,
    /// Whether the simulated bot is behind a NAT, so that all dials to it fail.
    pub(super) is_behind_nat: bool,
    /// The state machine, or `None` while the bot is down.
    pub(super) cluster: Option<Cluster>,
    pub(super) events: Vec<ClusterEvent>,
    /// The protocol violations that the simulated bot has detected in its peers.
    pub(super) faults: Vec<PeerError>,
    /// Maps each link id of the state machine to its link in the simulated network.
    links: BTreeMap<LinkId, Link>,
    /// Maps each link of the simulated network to the state machine's link id.
    link_ids: BTreeMap<Link, LinkId>,
}

impl ClusterBot {
    fn add_link(&mut self, link_id: LinkId, link: Link) {
        self.links.insert(link_id, link);
        self.link_ids.insert(link, link_id);
    }

    fn remove_link(&mut self, link_id: LinkId) -> Option<Link> {
        let link = self.links.remove(&link_id)?;
        self.link_ids.remove(&link);
        Some(link)
    }

    fn listens_on(&self, address: SocketAddr) -> bool {
        !self.is_behind_nat && SocketAddr::new(self.ip, self.config.port) == address
    }
}

/// A simulated test network with one bootstrap relay and any number of bots.
pub(super) struct ClusterNetwork {
    /// The simulated links, clocks and disks.
    pub(super) env: TestNetwork<Frame, DialResult>,
    pub(super) bots: Vec<ClusterBot>,
    lease: Duration,
    /// The maximum cluster size to configure in bots that the test adds from now on.
    pub(super) max_members: usize,
    /// The count and the total size in bytes of the delivered messages, by message type number.
    pub(super) traffic: BTreeMap<u8, (usize, usize)>,
    /// Whether the test harness asserts after every input that no cluster has two leader lease
    /// holders. The check is slow with thousands of bots.
    pub(super) is_checked: bool,
    /// The maximum random delay that is added to each dial, and to the latency of each new link.
    pub(super) jitter: Duration,
    /// Whether a dial to an unreachable address gets no response, as at a home router. Otherwise it
    /// is rejected.
    pub(super) dials_hang: bool,
}

/// Returns the type number of an encoded message, which is the first element of its CBOR array.
pub(super) fn message_number(bytes: &[u8]) -> u8 {
    if bytes[1] == 0x18 { bytes[2] } else { bytes[1] }
}

impl ClusterNetwork {
    /// Creates a simulated network whose only bot is the bootstrap relay.
    pub(super) fn new(lease: Duration) -> Self {
        Self::with_seed(lease, 0)
    }

    /// Like [`Self::new`], with a seed for the network's random choices.
    pub(super) fn with_seed(lease: Duration, seed: u64) -> Self {
        let mut env = TestNetwork::new(0, seed);
        env.disk_latency = Some(DISK_LATENCY);
        let mut net = Self {
            env,
            bots: Vec::new(),
            lease,
            max_members: 8,
            traffic: BTreeMap::new(),
            is_checked: true,
            jitter: Duration::ZERO,
            dials_hang: false,
        };
        net.add();
        net
    }

    /// Adds a simulated bot and starts it without making it join a cluster. Returns the bot's
    /// index.
    pub(super) fn add(&mut self) -> usize {
        let index = self.env.add_node();
        let mut seed = [7; 32];
        seed[..8].copy_from_slice(&(index as u64).to_be_bytes());
        let relay = self
            .bots
            .first()
            .map(|relay| (relay.identity.id(), SocketAddr::new(relay.ip, PORT)));
        let network = CommunityId::from_name("test");
        let mut config = ClusterConfig::new(network, relay, &format!("bot{index}"), PORT);
        config.lease = self.lease;
        config.max_members = self.max_members;
        self.bots.push(ClusterBot {
            identity: Identity::from_seed(seed),
            config,
            ip: IpAddr::V4(Ipv4Addr::from(FIRST_IP + index as u32)),
            seen_from: None,
            epoch: 1_700_000_000_000,
            is_behind_nat: false,
            cluster: None,
            events: Vec::new(),
            faults: Vec::new(),
            links: BTreeMap::new(),
            link_ids: BTreeMap::new(),
        });
        self.start(index);
        index
    }

    /// Adds a simulated bot, and runs the simulation until the bot has joined a cluster, or has
    /// created one because all are full.
    pub(super) fn add_member(&mut self) -> usize {
        let bot = self.add();
        self.join(bot);
        self.run_until(Duration::from_secs(60), |net| net.directory(bot).is_some())
            .expect("the bot joins or creates a cluster");
        self.run_for(Duration::from_secs(1));
        bot
    }

    /// Adds `count` simulated bots that join clusters one after another, and then runs the
    /// simulation for one leader lease duration.
    pub(super) fn add_members(&mut self, count: usize) -> Vec<usize> {
        let members = (0..count).map(|_| self.add_member()).collect();
        self.run_for(self.lease);
        members
    }

    /// Lets a bot start joining a cluster.
    pub(super) fn join(&mut self, bot: usize) {
        self.with(bot, |cluster, now| cluster.join(now));
    }

    /// Runs a closure on a bot's state machine, and then performs the resulting actions.
    pub(super) fn with<T>(&mut self, bot: usize, change: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        let now = self.clock(bot);
        let result = change(self.cluster_mut(bot), now);
        self.flush(bot);
        result
    }

    /// Simulates an inbound connection to `bot` from a peer that is not part of the test network,
    /// and returns the bot's decision to accept or refuse it.
    pub(super) fn connect_as(
        &mut self,
        bot: usize,
        key: BotId,
        ip: IpAddr,
        credentials: &[u8],
    ) -> Result<LinkId, CloseCode> {
        let incoming = Incoming {
            key,
            ip,
            credentials: Bytes::copy_from_slice(credentials),
            round_trip: LATENCY,
        };
        self.with(bot, |cluster, now| cluster.handle_incoming(now, &incoming))
    }

    pub(super) fn id(&self, bot: usize) -> BotId {
        self.bots[bot].identity.id()
    }

    /// Returns the index of the bot with this key.
    pub(super) fn index_of(&self, key: &BotId) -> usize {
        let index = self.bots.iter().position(|bot| bot.identity.id() == *key);
        index.expect("the key belongs to one of the bots")
    }

    /// Returns the current time according to a simulated bot's local monotonic and wall clocks.
    pub(super) fn clock(&self, bot: usize) -> Now {
        Now {
            instant: Instant::ZERO + self.env.monotonic_clock(bot),
            wall: UnixMillis(self.env.wall_clock_ms(bot, self.bots[bot].epoch)),
        }
    }

    /// Returns a bot's state machine. Panics if the bot is down.
    pub(super) fn cluster(&self, bot: usize) -> &Cluster {
        self.bots[bot].cluster.as_ref().expect("the bot is running")
    }

    /// Returns a simulated bot's state machine for modification. The caller must process the
    /// actions that it queues. Panics if the bot is down.
    pub(super) fn cluster_mut(&mut self, bot: usize) -> &mut Cluster {
        self.bots[bot].cluster.as_mut().expect("the bot is running")
    }

    /// Returns a bot's membership state, or `None` if it is down or not in a cluster.
    pub(super) fn membership(&self, bot: usize) -> Option<&ClusterMembership> {
        self.bots[bot].cluster.as_ref()?.membership.as_deref()
    }

    /// Returns a bot's copy of its cluster's member list, or `None` if it is down or not in a
    /// cluster.
    pub(super) fn directory(&self, bot: usize) -> Option<&Directory> {
        self.bots[bot].cluster.as_ref()?.directory()
    }

    /// Returns the index of the cluster's controller according to the member list of `bot`.
    pub(super) fn controller(&self, bot: usize) -> usize {
        self.index_of(
            &self
                .directory(bot)
                .expect("the bot is in a cluster")
                .controller,
        )
    }

    /// Returns the index of the cluster's backup controller according to the member list of `bot`.
    pub(super) fn backup(&self, bot: usize) -> usize {
        let backup = self.directory(bot).and_then(|directory| directory.backup);
        self.index_of(&backup.expect("the cluster has a backup"))
    }

    /// Returns the indices of the running simulated bots that, by their local clocks, hold a leader
    /// lease.
    pub(super) fn lease_holders(&self) -> Vec<usize> {
        let has_lease = |bot: &usize| {
            let now = self.clock(*bot);
            !self.env.is_suspended(*bot)
                && self
                    .membership(*bot)
                    .is_some_and(|membership| membership.election.has_lease(now.instant))
                && !self.cluster(*bot).was_suspended(now)
        };
        (0..self.bots.len()).filter(has_lease).collect()
    }

    /// Starts a simulated bot, restoring its state machine from the data on its simulated disk.
    fn handle_start(&mut self, index: usize) {
        let mut seed = [self.env.incarnation(index) as u8 - 1; 32];
        seed[1..9].copy_from_slice(&(index as u64).to_be_bytes());
        let now = self.clock(index);
        let items = self.env.disk(index).items.clone();
        let bot = &mut self.bots[index];
        let crypto = Arc::new(RustCrypto);
        bot.cluster = Some(Cluster::new(
            bot.config.clone(),
            crypto,
            &bot.identity,
            seed,
            now,
            items,
        ));
    }

    fn draw_jitter(&mut self) -> Duration {
        if self.jitter.is_zero() {
            return Duration::ZERO;
        }
        self.jitter.mul_f64(self.env.rng.f64())
    }

    /// Starts a handshake with the bot that listens on `address`, if it can be reached.
    fn dial(&mut self, from: usize, address: SocketAddr, handshake: Handshake) {
        let IpAddr::V4(ip) = address.ip() else {
            panic!("the simulation uses only IPv4");
        };
        // Most bots keep their initial address, which avoids a linear search.
        let initial_owner = u32::from(ip).wrapping_sub(FIRST_IP) as usize;
        let listener = match self.bots.get(initial_owner) {
            Some(bot) if bot.listens_on(address) => Some(initial_owner),
            _ => self.bots.iter().position(|bot| bot.listens_on(address)),
        };
        let jitter = self.draw_jitter();
        match listener {
            Some(to) if !self.env.is_partitioned(from, to) => {
                self.env
                    .send_datagram(from, to, 3 * LATENCY + jitter, Frame::Handshake(handshake));
            }
            _ if self.dials_hang => {}
            _ => self.env.schedule(
                from,
                DIAL_TIMEOUT + jitter,
                DialResult::Failed(handshake.link_id, None),
            ),
        }
    }

    /// Returns `true` if the simulated bot `from` has not crashed since it started this handshake.
    fn is_still_dialling(&self, from: usize, handshake: &Handshake) -> bool {
        self.env.is_up(from) && self.env.incarnation(from) == handshake.incarnation
    }

    /// Lets `bot` accept or refuse a handshake, and sends the result to the dialler.
    fn handle_handshake(&mut self, bot: usize, from: usize, handshake: Handshake) {
        if !self.is_still_dialling(from, &handshake) {
            return;
        }
        let link_id = handshake.link_id;
        if self.id(bot) != handshake.expected_peer {
            self.env
                .schedule(from, LATENCY, DialResult::Failed(link_id, None));
            return;
        }
        let incoming = Incoming {
            key: self.id(from),
            ip: self.bots[from].seen_from.unwrap_or(self.bots[from].ip),
            credentials: handshake.credentials,
            round_trip: 2 * LATENCY,
        };
        let now = self.clock(bot);
        let latency = LATENCY + self.draw_jitter();
        let result = match self.cluster_mut(bot).handle_incoming(now, &incoming) {
            Ok(accepted_id) => {
                let config = LinkConfig {
                    crash_detection: latency,
                    ..LinkConfig::new(latency)
                };
                let link = self.env.open(from, bot, config);
                self.bots[bot].add_link(accepted_id, link);
                self.bots[from].add_link(link_id, link);
                DialResult::Accepted(link_id)
            }
            Err(code) => DialResult::Failed(link_id, Some(code)),
        };
        self.env.schedule(from, latency, result);
    }

    /// Delivers a message, and closes the link if the message violates the protocol.
    fn handle_message(&mut self, bot: usize, link: Link, bytes: &Bytes) {
        let link_id = self.bots[bot].link_ids[&link];
        let (count, size) = self.traffic.entry(message_number(bytes)).or_default();
        *count += 1;
        *size += bytes.len();
        if let Err(error) = self.with(bot, |cluster, now| {
            cluster.handle_message(now, link_id, bytes)
        }) {
            self.bots[bot].faults.push(error);
            self.close(bot, link_id);
            self.with(bot, |cluster, now| {
                cluster.handle_link_down(now, link_id, None)
            });
        }
    }

    fn close(&mut self, bot: usize, link_id: LinkId) {
        if let Some(link) = self.bots[bot].remove_link(link_id) {
            self.env.close(bot, link);
        }
    }
}

impl Simulation for ClusterNetwork {
    type Message = Frame;
    type Event = DialResult;

    fn network(&mut self) -> &mut TestNetwork<Frame, DialResult> {
        &mut self.env
    }

    fn handle(&mut self, bot: usize, input: Input<Frame, DialResult>) {
        let now = self.clock(bot);
        match input {
            Input::Start => self.handle_start(bot),
            Input::Crash => {
                let bot = &mut self.bots[bot];
                bot.cluster = None;
                bot.links.clear();
                bot.link_ids.clear();
            }
            Input::Timeout => self.cluster_mut(bot).handle_timeout(now),
            Input::Persisted { write } => self.cluster_mut(bot).handle_persisted(now, write),
            Input::Datagram {
                from,
                message: Frame::Handshake(handshake),
            } => self.handle_handshake(bot, from, handshake),
            Input::Undeliverable {
                message: Frame::Handshake(handshake),
                ..
            } => {
                if self.is_still_dialling(bot, &handshake) && !self.dials_hang {
                    self.env
                        .schedule(bot, LATENCY, DialResult::Failed(handshake.link_id, None));
                }
            }
            Input::Event(DialResult::Accepted(link_id)) => {
                // The link may have closed while the last handshake message was in flight.
                if self.bots[bot].links.contains_key(&link_id) {
                    self.cluster_mut(bot)
                        .handle_link_up(now, link_id, 2 * LATENCY);
                }
            }
            Input::Event(DialResult::Failed(link_id, code)) => {
                self.cluster_mut(bot).handle_link_down(now, link_id, code)
            }
            Input::Message {
                link,
                message: Frame::Message(bytes),
            } => self.handle_message(bot, link, &bytes),
            Input::LinkDown { link } => {
                let link_id = self.bots[bot].link_ids[&link];
                self.bots[bot].remove_link(link_id);
                self.cluster_mut(bot).handle_link_down(now, link_id, None);
            }
            _ => unreachable!("this harness causes no other input"),
        }
    }

    fn poll(&mut self, bot: usize) -> Option<Duration> {
        while let Some(action) = self.cluster_mut(bot).poll() {
            match action {
                ClusterAction::Send { link, bytes } => {
                    if let Some(link) = self.bots[bot].links.get(&link) {
                        self.env.send(bot, *link, Frame::Message(bytes));
                    }
                }
                ClusterAction::Dial {
                    link,
                    peer,
                    address,
                    credentials,
                } => {
                    let handshake = Handshake {
                        incarnation: self.env.incarnation(bot),
                        link_id: link,
                        expected_peer: peer,
                        credentials,
                    };
                    self.dial(bot, address, handshake);
                }
                ClusterAction::Close { link, .. } => self.close(bot, link),
                ClusterAction::Persist { write, key, value } => {
                    self.env.persist(bot, write, key, value)
                }
                ClusterAction::Notify(event) => self.bots[bot].events.push(event),
            }
        }
        Some(self.cluster(bot).wake_at()?.since(Instant::ZERO))
    }

    /// Asserts that no simulated cluster has two members that hold the leader lease at once.
    fn check_invariants(&self) {
        if !self.is_checked {
            return;
        }
        let mut holders = BTreeMap::new();
        for bot in self.lease_holders() {
            let cluster = self
                .directory(bot)
                .expect("a lease holder is in a cluster")
                .cluster;
            if let Some(other) = holders.insert(cluster, bot) {
                panic!("bots {other} and {bot} both hold a lease");
            }
        }
    }
}

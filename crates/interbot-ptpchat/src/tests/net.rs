//! Runs [`Ptpchat`] state machines on the shared [`TestNetwork`], with lossy datagrams, reliable
//! streams and optional NATs.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;
use std::sync::Arc;

use interbot::UnixMillis;
use interbot::crypto::RustCrypto;
use interbot_testkit::network::{Input, Link, LinkConfig, Payload, Simulation, TestNetwork};

use crate::*;

pub(super) const WALL: u64 = 1_800_000_000_000;
const STREAM_LATENCY: Duration = Duration::from_millis(20);
const DUPLICATION_PERCENT: u8 = 5;

pub(super) fn at(ms: u64) -> Now {
    Now {
        instant: Instant::from_millis(ms),
        wall: UnixMillis(WALL + ms),
    }
}

pub(super) fn node(seed: u8, transport: ChatTransport, now: Now) -> Ptpchat {
    let config = PtpchatConfig::new(transport, &format!("node{seed}"));
    Ptpchat::new(
        Arc::new(RustCrypto),
        &Identity::from_seed([seed; 32]),
        config,
        [seed; 32],
        now,
    )
}

/// Drains the node's actions.
pub(super) fn actions(node: &mut Ptpchat) -> Vec<PtpchatAction> {
    core::iter::from_fn(|| node.poll()).collect()
}

pub(super) fn events(node: &mut Ptpchat) -> Vec<PtpchatEvent> {
    let event = |action| {
        if let PtpchatAction::Notify(event) = action {
            Some(event)
        } else {
            None
        }
    };
    actions(node).into_iter().filter_map(event).collect()
}

/// Returns the public address of a node.
pub(super) fn address(index: usize) -> SocketAddr {
    SocketAddr::from((
        [
            10,
            0,
            0,
            u8::try_from(index).expect("fewer than 255 nodes") + 1,
        ],
        9_001,
    ))
}

/// A datagram, or a part of a stream.
pub(super) struct Packet(Vec<u8>);

impl Payload for Packet {}

pub(super) struct ChatNetwork {
    pub(super) env: TestNetwork<Packet>,
    pub(super) nodes: Vec<Ptpchat>,
    pub(super) events: Vec<Vec<PtpchatEvent>>,
    transport: ChatTransport,
    /// Pairs of sender and recipient whose packets are dropped. Unlike a partition, this has a
    /// direction, and breaks no stream.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    /// For each simulated node behind a NAT, the addresses that it has sent packets to. The NAT
    /// lets in packets only from these addresses.
    pub(super) nats: Vec<Option<BTreeSet<SocketAddr>>>,
    /// All messages sent so far, with their senders.
    pub(super) sent: Vec<(usize, Vec<u8>)>,
    /// Each node's stream to each peer.
    streams: BTreeMap<(usize, usize), Link>,
}

/// Returns the byte from which a node's identity is derived.
fn seed_of(index: usize) -> u8 {
    u8::try_from(index + 1).expect("fewer than 255 nodes")
}

impl ChatNetwork {
    pub(super) fn new(count: usize, transport: ChatTransport, seed: u64, loss_percent: u8) -> Self {
        let mut net = Self {
            env: TestNetwork::new(count, seed),
            nodes: (0..count)
                .map(|index| node(seed_of(index), transport, at(0)))
                .collect(),
            events: vec![Vec::new(); count],
            transport,
            blocked: BTreeSet::new(),
            nats: vec![None; count],
            sent: Vec::new(),
            streams: BTreeMap::new(),
        };
        net.env.loss_percent = loss_percent;
        net.start_all();
        net
    }

    /// Creates a simulated network with a line topology, in which each node dials its predecessor
    /// and can reach only the adjacent nodes.
    pub(super) fn line(
        count: usize,
        transport: ChatTransport,
        seed: u64,
        loss_percent: u8,
    ) -> Self {
        let mut net = Self::new(count, transport, seed, loss_percent);
        net.blocked = (0..count)
            .flat_map(|a| (0..count).map(move |b| (a, b)))
            .filter(|(a, b)| a.abs_diff(*b) != 1)
            .collect();
        for index in 1..count {
            net.with_node(index, |node, now| node.dial(now, address(index - 1)));
        }
        net
    }

    pub(super) fn with_node<T>(
        &mut self,
        index: usize,
        call: impl FnOnce(&mut Ptpchat, Now) -> T,
    ) -> T {
        let now = self.now(index);
        let result = call(&mut self.nodes[index], now);
        self.flush(index);
        result
    }

    fn now(&self, index: usize) -> Now {
        Now {
            instant: Instant::ZERO + self.env.now(),
            wall: UnixMillis(self.env.wall_clock_ms(index, WALL)),
        }
    }

    /// Returns the node at `target`, and opens the NAT of `from` for it.
    fn contact(&mut self, from: usize, target: SocketAddr) -> usize {
        if let Some(nat) = &mut self.nats[from] {
            nat.insert(target);
        }
        self.index_of(target)
    }

    fn index_of(&self, target: SocketAddr) -> usize {
        (0..self.nodes.len())
            .find(|index| address(*index) == target)
            .expect("the address belongs to a simulated node")
    }

    fn passes_nat(&self, from: usize, to: usize) -> bool {
        self.nats[to]
            .as_ref()
            .is_none_or(|nat| nat.contains(&address(from)))
    }

    pub(super) fn send(&mut self, from: usize, target: SocketAddr, bytes: Vec<u8>) {
        self.sent.push((from, bytes.clone()));
        let to = self.contact(from, target);
        if self.blocked.contains(&(from, to)) {
            return;
        }
        if self.transport == ChatTransport::Udp {
            let is_duplicated = self.env.rng.u8(..100) < DUPLICATION_PERCENT;
            for _ in 0..=u8::from(is_duplicated) {
                let latency = Duration::from_millis(self.env.rng.u64(10..80));
                self.env
                    .send_datagram(from, to, latency, Packet(bytes.clone()));
            }
        } else if let Some(link) = self.streams.get(&(from, to)) {
            self.env.send(from, *link, Packet(bytes));
        }
    }

    fn open_stream(&mut self, from: usize, target: SocketAddr) {
        let to = self.contact(from, target);
        if self.blocked.contains(&(from, to)) || !self.passes_nat(from, to) || !self.env.is_up(to) {
            self.with_node(from, |node, now| node.handle_disconnected(now, target));
        } else if !self.streams.contains_key(&(from, to)) {
            // As in TCP, a new connection between the same ports resets a half-closed one.
            if let Some(&half_closed) = self.streams.get(&(to, from)) {
                self.disconnect(half_closed);
            }
            let link = self.env.open(from, to, LinkConfig::new(STREAM_LATENCY));
            self.streams
                .extend([((from, to), link), ((to, from), link)]);
            self.with_node(from, |node, now| node.handle_connected(now, target));
            self.with_node(to, |node, now| node.handle_connected(now, address(from)));
        }
    }

    /// Crashes and restarts a node, which keeps only its identity.
    pub(super) fn restart(&mut self, index: usize) {
        self.restart_as(index, &Identity::from_seed([seed_of(index); 32]));
    }

    /// Crashes a node, and starts one with this identity at its address.
    pub(super) fn restart_as(&mut self, index: usize, identity: &Identity) {
        self.crash(index);
        self.nodes[index] = Ptpchat::new(
            Arc::new(RustCrypto),
            identity,
            self.nodes[index].config.clone(),
            core::array::from_fn(|_| self.env.rng.u8(..)),
            self.now(index),
        );
        self.events[index].clear();
        self.start(index);
    }

    /// Lets the node `member` admit the node `other` to a closed channel.
    pub(super) fn admit(&mut self, member: usize, name: &str, other: usize) {
        let other = self.nodes[other].local_node().clone();
        self.with_node(member, |node, now| node.admit(now, name, &other))
            .expect("the channel is joined and has room");
    }

    /// Runs the network for `ms` milliseconds.
    pub(super) fn run(&mut self, ms: u64) {
        self.run_for(Duration::from_millis(ms));
    }

    /// Returns the texts that a node received, each as `name: text`.
    pub(super) fn received_texts(&self, index: usize) -> Vec<String> {
        let format_message = |event: &PtpchatEvent| match event {
            PtpchatEvent::Message { from, text, .. } => Some(format!("{}: {text}", from.name)),
            _ => None,
        };
        self.events[index]
            .iter()
            .filter_map(format_message)
            .collect()
    }

    /// Returns the members of a channel, as a node last reported them.
    pub(super) fn members(&self, index: usize, name: &str) -> Vec<usize> {
        let latest = self.events[index]
            .iter()
            .rev()
            .find_map(|event| match event {
                PtpchatEvent::MembersChanged(channel, members) if channel == name => Some(members),
                _ => None,
            });
        (0..self.nodes.len())
            .filter(|index| {
                latest.is_some_and(|members| members.contains(self.nodes[*index].local_node()))
            })
            .collect()
    }

    /// Runs the simulated network for `ms` milliseconds, and admits every node that asks to join a
    /// members-only chat channel.
    pub(super) fn run_and_admit(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.run(100);
            for index in 0..self.nodes.len() {
                let join_request = |event: &PtpchatEvent| match event {
                    PtpchatEvent::JoinRequested(channel, node) => {
                        Some((channel.clone(), node.clone()))
                    }
                    _ => None,
                };
                let requests: Vec<_> = self.events[index].iter().filter_map(join_request).collect();
                self.events[index].retain(|event| join_request(event).is_none());
                for (channel, node) in requests {
                    self.with_node(index, |member, now| member.admit(now, &channel, &node))
                        .expect("the node has joined the channel");
                }
            }
        }
    }
}

impl Simulation for ChatNetwork {
    type Message = Packet;
    type Event = ();

    fn network(&mut self) -> &mut TestNetwork<Packet> {
        &mut self.env
    }

    fn handle(&mut self, index: usize, input: Input<Packet>) {
        let now = self.now(index);
        match input {
            Input::Start | Input::Undeliverable { .. } => {}
            Input::Crash => self.streams.retain(|(node, _), _| *node != index),
            Input::Timeout => {
                self.nodes[index].handle_timeout(now);
                assert!(
                    self.nodes[index].wake_at() > now.instant,
                    "node {index} did not advance its wake-up time"
                );
            }
            Input::Datagram { from, message } => {
                if self.passes_nat(from, index) {
                    self.nodes[index].handle_datagram(now, address(from), &message.0);
                }
            }
            Input::Message { link, message } => {
                let from = address(self.env.peer(index, link));
                self.nodes[index].handle_bytes(now, from, &message.0);
            }
            Input::LinkDown { link } => {
                let peer = self.env.peer(index, link);
                self.streams.remove(&(index, peer));
                self.nodes[index].handle_disconnected(now, address(peer));
            }
            _ => unreachable!("this harness causes no other input"),
        }
    }

    fn poll(&mut self, index: usize) -> Option<Duration> {
        while let Some(action) = self.nodes[index].poll() {
            match action {
                PtpchatAction::Notify(event) => self.events[index].push(event),
                PtpchatAction::Send(to, bytes) => self.send(index, to, bytes),
                PtpchatAction::Connect(to) => self.open_stream(index, to),
                PtpchatAction::Disconnect(to) => {
                    if let Some(link) = self.streams.remove(&(index, self.index_of(to))) {
                        self.env.close(index, link);
                    }
                }
            }
        }
        Some(self.nodes[index].wake_at().since(Instant::ZERO))
    }
}

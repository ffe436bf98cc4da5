//! A network of nodes in virtual time, with lossy datagrams, reliable streams and optional NATs.

use alloc::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use interbot::UnixMillis;
use interbot::crypto::RustCrypto;

use crate::*;

pub(super) const WALL: u64 = 1_800_000_000_000;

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

pub(super) struct TestNetwork {
    pub(super) ms: u64,
    pub(super) nodes: Vec<Ptpchat>,
    pub(super) events: Vec<Vec<PtpchatEvent>>,
    transport: ChatTransport,
    /// The percentage of datagrams that the simulated network drops. Independently of this, it
    /// duplicates 5 % of datagrams.
    loss: u64,
    random: Random,
    /// Packets by arrival time, with their sender and recipient.
    in_transit: BTreeMap<(u64, usize), (usize, usize, Vec<u8>)>,
    /// Pairs of sender and recipient whose packets are dropped.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    /// For each simulated node behind a NAT, the addresses that it has sent packets to. The NAT
    /// lets in packets only from these addresses.
    pub(super) nats: Vec<Option<BTreeSet<SocketAddr>>>,
    /// All messages sent so far, with their senders.
    pub(super) sent: Vec<(usize, Vec<u8>)>,
    streams: BTreeSet<(usize, usize)>,
}

impl TestNetwork {
    pub(super) fn new(count: usize, transport: ChatTransport, seed: u8, loss: u64) -> Self {
        Self {
            ms: 0,
            nodes: (1..=count)
                .map(|index| {
                    node(
                        u8::try_from(index).expect("fewer than 255 nodes"),
                        transport,
                        at(0),
                    )
                })
                .collect(),
            events: vec![Vec::new(); count],
            transport,
            loss,
            random: Random::from_seed(&[seed; 32]),
            in_transit: BTreeMap::new(),
            blocked: BTreeSet::new(),
            nats: vec![None; count],
            sent: Vec::new(),
            streams: BTreeSet::new(),
        }
    }

    /// Creates a simulated network with a line topology, in which each node dials its predecessor
    /// and can reach only the adjacent nodes.
    pub(super) fn line(count: usize, transport: ChatTransport, seed: u8, loss: u64) -> Self {
        let mut net = Self::new(count, transport, seed, loss);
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
        let result = call(&mut self.nodes[index], at(self.ms));
        for action in actions(&mut self.nodes[index]) {
            self.execute(index, action);
        }
        result
    }

    fn execute(&mut self, from: usize, action: PtpchatAction) {
        let index_of = |target| {
            (0..self.nodes.len())
                .find(|index| address(*index) == target)
                .expect("the address belongs to a simulated node")
        };
        match action {
            PtpchatAction::Notify(event) => self.events[from].push(event),
            PtpchatAction::Send(to, bytes) => {
                self.sent.push((from, bytes.clone()));
                if let Some(nat) = &mut self.nats[from] {
                    nat.insert(to);
                }
                let (to, is_udp) = (index_of(to), self.transport == ChatTransport::Udp);
                let copies = 1 + usize::from(is_udp && self.random.below(20) == 0);
                for copy in 0..copies {
                    if !self.blocked.contains(&(from, to)) && self.random.below(100) >= self.loss {
                        let latency = if is_udp {
                            10 + self.random.below(70)
                        } else {
                            20
                        };
                        self.in_transit.insert(
                            (self.ms + latency, 2 * self.sent.len() + copy),
                            (from, to, bytes.clone()),
                        );
                    }
                }
            }
            PtpchatAction::Connect(to) => {
                if let Some(nat) = &mut self.nats[from] {
                    nat.insert(to);
                }
                let other = index_of(to);
                let passes_nat = self.nats[other]
                    .as_ref()
                    .is_none_or(|nat| nat.contains(&address(from)));
                if self.blocked.contains(&(from, other)) || !passes_nat {
                    self.with_node(from, |node, now| node.handle_disconnected(now, to));
                } else if self.streams.insert((from, other)) {
                    self.streams.insert((other, from));
                    self.with_node(from, |node, now| node.handle_connected(now, to));
                    self.with_node(other, |node, now| node.handle_connected(now, address(from)));
                }
            }
            PtpchatAction::Disconnect(to) => {
                let other = index_of(to);
                self.streams.remove(&(from, other));
                if self.streams.remove(&(other, from)) {
                    self.with_node(other, |node, now| {
                        node.handle_disconnected(now, address(from))
                    });
                }
            }
        }
    }

    /// Crashes and restarts a node, which keeps only its identity.
    pub(super) fn restart(&mut self, index: usize) {
        let peers: Vec<usize> = self
            .streams
            .iter()
            .filter(|(from, _)| *from == index)
            .map(|(_, to)| *to)
            .collect();
        for peer in peers {
            self.streams.remove(&(index, peer));
            self.streams.remove(&(peer, index));
            self.with_node(peer, |node, now| {
                node.handle_disconnected(now, address(index))
            });
        }
        let seed = u8::try_from(index + 1).expect("fewer than 255 nodes");
        let (config, identity) = (
            self.nodes[index].config.clone(),
            Identity::from_seed([seed; 32]),
        );
        self.nodes[index] = Ptpchat::new(
            Arc::new(RustCrypto),
            &identity,
            config,
            [100 + seed; 32],
            at(self.ms),
        );
        self.events[index].clear();
    }

    /// Runs the network for `ms` milliseconds.
    pub(super) fn run(&mut self, ms: u64) {
        let end = self.ms + ms;
        loop {
            let ticks = self
                .nodes
                .iter()
                .map(|node| node.wake_at().as_nanos().div_ceil(1_000_000));
            let next = ticks
                .chain(self.in_transit.keys().map(|(ms, _)| *ms))
                .min()
                .expect("the network is not empty")
                .max(self.ms);
            if next > end {
                break;
            }
            self.ms = next;
            while let Some(first) = self
                .in_transit
                .first_entry()
                .filter(|first| first.key().0 <= next)
            {
                let (from, to, bytes) = first.remove();
                let from = address(from);
                if self.nats[to].as_ref().is_none_or(|nat| nat.contains(&from)) {
                    self.with_node(to, |node, now| match node.config.transport {
                        ChatTransport::Udp => node.handle_datagram(now, from, &bytes),
                        ChatTransport::Tcp => node.handle_bytes(now, from, &bytes),
                    });
                }
            }
            for index in 0..self.nodes.len() {
                if self.nodes[index].wake_at() <= at(next).instant {
                    self.with_node(index, Ptpchat::handle_timeout);
                    assert!(
                        self.nodes[index].wake_at() > at(next).instant,
                        "node {index} did not advance its wake-up time"
                    );
                }
            }
        }
        self.ms = end;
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

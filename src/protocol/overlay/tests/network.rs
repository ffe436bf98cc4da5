//! Many machines that find each other.

use proptest::prelude::*;

use super::*;
use crate::protocol::broadcast::{MessageId, Plumtree, PlumtreeAction, PlumtreeMessage};
use alloc::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
enum NetEvent {
    Dialled(usize),
    Failed(usize),
    Closed(LinkId),
    Heard(LinkId, OverlayMessage),
    Told(LinkId, PlumtreeMessage),
    Post(LinkId, u64),
}

/// What a node does with live messages.
#[derive(Default)]
struct LiveNode {
    spread: Plumtree,
    seen: BTreeSet<u64>,
    /// Posts whose number this divides are kept back.
    drops: Option<u64>,
}

struct NeighbourNet {
    now: Instant,
    /// Nothing for those that are gone.
    nodes: Vec<Option<Overlay>>,
    lives: Vec<LiveNode>,
    /// Who was left for keeping posts back.
    accused: BTreeSet<usize>,
    links: BTreeMap<LinkId, [usize; 2]>,
    under_way: BTreeMap<(Instant, u64), (usize, NetEvent)>,
    events: u64,
}

impl NeighbourNet {
    /// Everybody knows one who came before, but the first `partitions` know nobody.
    fn new(topology: Topology, count: usize, partitions: usize, seed: u64) -> Self {
        let all = members(count);
        let nodes = (0..count)
            .map(|at| Some(machine(at, topology, &all, seed)))
            .collect();
        let lives = (0..count).map(|_| LiveNode::default()).collect();
        let (links, under_way) = (BTreeMap::new(), BTreeMap::new());
        let mut net = Self {
            now: secs(1),
            nodes,
            lives,
            accused: BTreeSet::new(),
            links,
            under_way,
            events: 0,
        };
        for at in partitions..count {
            let known = at % partitions + partitions * (seed as usize % (at / partitions));
            net.node(at, |node, now| node.add_contact(now, contact(known, 1)));
            net.run(net.now + Duration::from_millis(20));
        }
        net
    }

    fn node(&mut self, at: usize, work: impl FnOnce(&mut Overlay, Instant)) {
        if let Some(node) = &mut self.nodes[at] {
            work(node, self.now);
            self.drain(at);
        }
    }

    fn drain(&mut self, at: usize) {
        while let Some(action) = self.nodes[at].as_mut().and_then(Overlay::poll) {
            let (to, what) = match action {
                OverlayAction::Dial { address, .. } => {
                    let peer: usize = address.parse().unwrap();
                    if self.nodes[peer].is_some() {
                        (at, NetEvent::Dialled(peer))
                    } else {
                        (at, NetEvent::Failed(peer))
                    }
                }
                OverlayAction::Close { link: id, .. } => {
                    self.later(at, 0, NetEvent::Closed(id));
                    (self.peer(id, at), NetEvent::Closed(id))
                }
                OverlayAction::Send { link: id, message } => {
                    (self.peer(id, at), NetEvent::Heard(id, message))
                }
                OverlayAction::SetEager { link: id, is_eager } => {
                    self.spread(at, |spread, now| spread.set_eager(now, id, is_eager));
                    continue;
                }
                OverlayAction::Persist { .. } | OverlayAction::DialSilent { .. } => continue,
            };
            let takes = if let NetEvent::Failed(_) = what {
                2_000
            } else {
                distance(at, to)
            };
            self.later(to, takes, what);
        }
    }

    fn spread(&mut self, at: usize, work: impl FnOnce(&mut Plumtree, Instant)) {
        work(&mut self.lives[at].spread, self.now);
        self.drain_live(at);
    }

    fn drain_live(&mut self, at: usize) {
        while let Some(action) = self.lives[at].spread.poll() {
            let (id, what) = match action {
                PlumtreeAction::Forward { link: id, bytes } => {
                    let number = u64::from_be_bytes(bytes[..].try_into().unwrap());
                    if self.lives[at]
                        .drops
                        .is_some_and(|drops| number % drops == 0)
                    {
                        continue;
                    }
                    (id, NetEvent::Post(id, number))
                }
                // Whoever keeps everything back does not name it, either.
                PlumtreeAction::Send {
                    message: PlumtreeMessage::IHave { .. },
                    ..
                } if self.lives[at].drops == Some(1) => {
                    continue;
                }
                PlumtreeAction::Send { link: id, message } => (id, NetEvent::Told(id, message)),
                PlumtreeAction::ModeChanged { link: id, is_eager } => {
                    self.node(at, |node, _| node.handle_mode_changed(id, is_eager));
                    continue;
                }
                PlumtreeAction::BacklogAnnounced {
                    link: id,
                    has_missing,
                } => {
                    self.node(at, |node, now| {
                        node.handle_backlog_announced(now, id, has_missing)
                    });
                    continue;
                }
                PlumtreeAction::SoleSource { link: id } => {
                    self.node(at, |node, now| node.handle_sole_source(now, id));
                    continue;
                }
                PlumtreeAction::Withholding {
                    link: id,
                    offences: times,
                } => {
                    self.accused.insert(self.peer(id, at));
                    self.node(at, |node, now| node.handle_withholding(now, id, times));
                    continue;
                }
            };
            let to = self.peer(id, at);
            self.later(to, distance(at, to), what);
        }
    }

    fn post(&mut self, at: usize, from: Option<LinkId>, number: u64) {
        if self.nodes[at].is_none() {
            return;
        }
        let (bytes, mut signature) = (number.to_be_bytes(), [0; 64]);
        signature[..8].copy_from_slice(&bytes);
        let (name, bytes) = (
            MessageId::from_signature(&signature),
            Bytes::copy_from_slice(&bytes),
        );
        if self.lives[at].seen.insert(number) {
            self.spread(at, |spread, now| spread.broadcast(now, from, name, &bytes));
            self.node(at, |node, now| node.handle_broadcast(now, from.is_none()));
        } else if let Some(from) = from {
            self.spread(at, |spread, now| spread.handle_duplicate(now, from, name));
        }
    }

    fn later(&mut self, to: usize, millis: u64, what: NetEvent) {
        self.events += 1;
        self.under_way.insert(
            (self.now + Duration::from_millis(millis), self.events),
            (to, what),
        );
    }

    fn peer(&self, id: LinkId, at: usize) -> usize {
        let ends = self.links[&id];
        ends[usize::from(ends[0] == at)]
    }

    fn run(&mut self, until: Instant) {
        loop {
            let wake_at = |at: usize| Some(self.nodes[at].as_ref()?.wake_at());
            let wake_at = |at: usize| {
                wake_at(at).map(|node| {
                    self.lives[at]
                        .spread
                        .wake_at()
                        .map_or(node, |it| it.min(node))
                })
            };
            let ticks = (0..self.nodes.len()).filter_map(|at| Some((wake_at(at)?, at)));
            let tick = ticks.min().expect("somebody lives");
            let next = self.under_way.keys().next().map_or(until, |(at, _)| *at);
            if tick.0.min(next) >= until {
                break;
            }
            if tick.0 < next {
                self.now = self.now.max(tick.0);
                self.node(tick.1, Overlay::handle_timeout);
                self.spread(tick.1, Plumtree::handle_timeout);
                continue;
            }
            let Some(((at, _), (to, what))) = self.under_way.pop_first() else {
                break;
            };
            self.now = self.now.max(at);
            match what {
                NetEvent::Dialled(peer) => self.open(to, peer),
                NetEvent::Failed(peer) => {
                    self.node(to, |node, now| node.handle_dial_failed(now, id(peer)))
                }
                NetEvent::Closed(id) => {
                    self.node(to, |node, now| node.handle_link_down(now, id));
                    self.spread(to, |spread, now| spread.handle_link_down(now, id));
                }
                NetEvent::Told(id, message) => {
                    self.spread(to, |spread, now| spread.handle_message(now, id, message));
                }
                NetEvent::Post(id, number) => self.post(to, Some(id), number),
                NetEvent::Heard(id, message) => {
                    self.node(to, |node, now| node.handle_message(now, id, message));
                }
            }
        }
        self.now = until;
    }

    fn open(&mut self, dialler: usize, dialled: usize) {
        let is_linked = |a: usize, b: usize| {
            self.nodes[a]
                .as_ref()
                .is_none_or(|node| node.peers().any(|peer| peer == id(b)))
        };
        if is_linked(dialled, dialler) || is_linked(dialler, dialled) {
            return self.node(dialler, |node, now| {
                node.handle_dial_failed(now, id(dialled))
            });
        }
        let link = LinkId(self.links.len() as u64);
        self.links.insert(link, [dialler, dialled]);
        let round_trip = Duration::from_millis(2 * distance(dialler, dialled));
        for at in [dialler, dialled] {
            self.spread(at, |spread, now| {
                spread.handle_link_up(now, link, round_trip)
            });
        }
        self.node(dialler, |node, now| {
            node.handle_link_up(now, link, id(dialled), true, false)
        });
        self.node(dialled, |node, now| {
            node.handle_link_up(now, link, id(dialler), false, false)
        });
    }

    fn crash(&mut self, at: usize) {
        let Some(node) = self.nodes[at].take() else {
            return;
        };
        for (id, ..) in node.links.iter().map(|state| (state.link, ())) {
            let peer = self.peer(id, at);
            self.later(peer, 2_000, NetEvent::Closed(id));
        }
    }

    fn alive(&self) -> impl Iterator<Item = (usize, &Overlay)> {
        self.nodes
            .iter()
            .enumerate()
            .filter_map(|(at, node)| Some((at, node.as_ref()?)))
    }

    /// The first of each part.
    fn parts(&self) -> Vec<usize> {
        let (mut met, mut firsts) = (BTreeSet::new(), Vec::new());
        for (start, _) in self.alive() {
            if met.insert(start) {
                firsts.push(start);
                let mut open = alloc::vec![start];
                while let Some(at) = open.pop() {
                    let links = self.nodes[at].iter().flat_map(Overlay::iter);
                    let peers = links.map(|state| self.peer(state.link, at));
                    open.extend(
                        peers.filter(|peer| self.nodes[*peer].is_some() && met.insert(*peer)),
                    );
                }
            }
        }
        firsts
    }

    /// The members without a parent, or nothing if there is a circle.
    fn roots(&self) -> Option<usize> {
        let ids: BTreeMap<BotId, usize> = self.alive().map(|(at, _)| (id(at), at)).collect();
        let parent = |at: usize| {
            self.nodes[at]
                .as_ref()
                .and_then(Overlay::parent)
                .and_then(|id| ids.get(&id).copied())
        };
        let leads_up = |at| {
            core::iter::successors(Some(at), |at| parent(*at))
                .take(100)
                .count()
                < 100
        };
        let is_tree = self.alive().all(|(at, _)| leads_up(at));
        is_tree.then(|| self.alive().filter(|(at, _)| parent(*at).is_none()).count())
    }
}

/// Each pair has its own, in milliseconds.
const fn distance(a: usize, b: usize) -> u64 {
    10 + (a * 31 + b * 31) as u64 % 90
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn inv15_hub_mode_rebuilds_one_tree_after_crashes(seed in 0_u64..1_000, lost in 0_usize..30) {
        let mut net = NeighbourNet::new(Topology::Hub, 40, 1, seed);
        net.run(secs(120));
        prop_assert_eq!(net.roots(), Some(1));
        let most = net.alive().map(|(_, node)| node.links.iter().filter(|state| state.is_child()).count()).max();
        prop_assert!(most <= Some(16), "{most:?} children");
        (0..lost).for_each(|at| net.crash((at * 7 + seed as usize) % 40));
        net.run(secs(600));
        prop_assert_eq!(net.roots(), Some(1));
        prop_assert_eq!(net.parts().len(), 1);
    }

    #[test]
    fn p2p_mode_stays_connected_with_bounded_degree_after_crashes(seed in 0_u64..1_000, lost in 0_usize..30) {
        let mut net = NeighbourNet::new(Topology::PeerToPeer, 40, 1, seed);
        net.run(secs(120));
        prop_assert_eq!(net.parts().len(), 1);
        (0..lost).for_each(|at| net.crash((at * 7 + seed as usize) % 40));
        net.run(secs(1_200));
        prop_assert_eq!(net.parts().len(), 1);
        for (at, node) in net.alive() {
            let count = node.iter().count();
            prop_assert!((4..=9).contains(&count), "{at} has {count}");
        }
    }

    #[test]
    fn inv10_partitions_merge_after_learning_an_address(seed in 0_u64..1_000, is_tree: bool) {
        let topology = if is_tree { Topology::Hub } else { Topology::PeerToPeer };
        let mut net = NeighbourNet::new(topology, 30, 3, seed);
        net.run(secs(300));
        prop_assert_eq!(net.parts().len(), 3);
        // One of each hears of one of another.
        net.node(3, |node, now| node.add_contact(now, contact(7, 1)));
        net.node(7, |node, now| node.add_contact(now, contact(11, 1)));
        // One visit in some minutes each, and it need not be the first.
        net.run(secs(2_100));
        prop_assert_eq!(net.parts().len(), 1);
        prop_assert!(!is_tree || net.roots() == Some(1));
    }
}

#[test]
fn inv17_overlay_is_deterministic() {
    let run = || {
        let mut net = NeighbourNet::new(Topology::Hub, 20, 1, 3);
        net.run(secs(100));
        (net.events, net.under_way)
    };
    assert_eq!(run(), run());
}

#[test]
fn idle_overlay_sends_few_messages() {
    let mut net = NeighbourNet::new(Topology::PeerToPeer, 40, 1, 1);
    net.run(secs(3_600));
    let before = net.events;
    net.run(secs(7_200));
    let each = (net.events - before) / 40 / 60;
    assert!(each <= 8, "{each} events a minute");
}

/// Posts from everywhere, each after a while; whom somebody left for keeping messages back.
fn post_around(net: &mut NeighbourNet, numbers: core::ops::RangeInclusive<u64>) -> BTreeSet<usize> {
    for number in numbers {
        net.post(author(number), None, number);
        net.run(net.now + Duration::from_secs(10));
    }
    core::mem::take(&mut net.accused)
}

/// Of thirty.
const fn author(number: u64) -> usize {
    (number * 7 % 30) as usize
}

#[test]
fn withholding_parent_is_abandoned_without_losing_posts() {
    let (mut had, mut kept) = (0, 0);
    for seed in 0..10 {
        let mut net = NeighbourNet::new(Topology::Hub, 30, 1, seed);
        net.run(secs(120));
        let children = |net: &NeighbourNet, of: usize| {
            net.alive()
                .filter(|(_, node)| node.parent() == Some(id(of)))
                .count()
        };
        let inner = net
            .alive()
            .filter(|(_, node)| node.parent().is_some())
            .map(|(at, _)| at);
        let traitor = inner.max_by_key(|at| children(&net, *at)).unwrap();
        had += children(&net, traitor);
        net.lives[traitor].drops = Some(3);
        let accused = post_around(&mut net, 1..=240);
        assert!(
            accused.iter().all(|at| *at == traitor),
            "{accused:?} are left for what {traitor} does"
        );
        kept += children(&net, traitor);
        for (at, live) in net.lives.iter().enumerate() {
            let is_sent = |number: &u64| !number.is_multiple_of(3) || author(*number) != traitor;
            let lost: Vec<u64> = (1..=240)
                .filter(|number| is_sent(number) && !live.seen.contains(number))
                .collect();
            assert!(lost.is_empty(), "{at} lacks {lost:?} with seed {seed}");
        }
    }
    assert!(kept * 3 < had, "it has {kept} of {had} children still");
}

#[test]
fn crashes_do_not_penalize_honest_neighbours() {
    for seed in 0..10 {
        let topology = if seed % 2 == 0 {
            Topology::Hub
        } else {
            Topology::PeerToPeer
        };
        let mut net = NeighbourNet::new(topology, 30, 1, seed);
        net.run(secs(120));
        for lost in [5, 12, 19] {
            assert_eq!(
                post_around(&mut net, lost * 100..=lost * 100 + 40),
                BTreeSet::new(),
                "seed {seed}"
            );
            net.crash(lost as usize);
        }
    }
}

#[test]
fn eclipsed_bot_finds_honest_neighbours() {
    for seed in 0..10 {
        let topology = if seed % 2 == 0 {
            Topology::Hub
        } else {
            Topology::PeerToPeer
        };
        let mut net = NeighbourNet::new(topology, 30, 1, seed);
        net.run(secs(600));
        let surrounded = author(seed);
        let links: Vec<LinkId> = net.nodes[surrounded]
            .iter()
            .flat_map(|node| &node.links)
            .map(|state| state.link)
            .collect();
        links.iter().for_each(|id| {
            let traitor = net.peer(*id, surrounded);
            net.lives[traitor].drops = Some(1);
        });
        let honest: Vec<usize> = (0..30)
            .filter(|at| net.lives[*at].drops.is_none())
            .collect();
        let mut hears = |numbers: core::ops::Range<u64>| {
            let posts = numbers
                .clone()
                .map(|number| (number, honest[number as usize % honest.len()]));
            for (number, author) in posts.filter(|(_, author)| *author != surrounded) {
                net.post(author, None, number);
                net.run(net.now + Duration::from_secs(10));
            }
            numbers
                .filter(|number| net.lives[surrounded].seen.contains(number))
                .count()
        };
        hears(1..90);
        let heard = hears(90..120);
        assert!(heard > 25, "{heard} of 30 with seed {seed}");
    }
}

//! Many machines on random graphs.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug, PartialEq, Eq)]
enum SpreadCargo {
    Live(Bytes),
    Own(PlumtreeMessage),
}

struct SpreadNet {
    now: Instant,
    nodes: Vec<(Plumtree, BTreeSet<MessageId>)>,
    /// Both ends, and how long a message takes.
    links: BTreeMap<LinkId, ([usize; 2], Duration)>,
    under_way: BTreeMap<(Instant, u64), (usize, LinkId, SpreadCargo)>,
    sent: u64,
    copies: u64,
}

impl SpreadNet {
    /// Everybody is linked to two that came before.
    fn new(nodes: usize, seed: u64) -> Self {
        let mut net = Self {
            now: Instant::ZERO,
            nodes: (0..nodes)
                .map(|_| (Plumtree::default(), BTreeSet::new()))
                .collect(),
            links: BTreeMap::new(),
            under_way: BTreeMap::new(),
            sent: 0,
            copies: 0,
        };
        let mut draw = seed;
        let mut below = |n: usize| {
            draw = draw
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            usize::try_from(draw >> 33).unwrap() % n
        };
        for node in 1..nodes {
            let others: BTreeSet<usize> = (0..3).map(|_| below(node)).collect();
            for other in others {
                net.link(node, other, Duration::from_millis(10 + below(90) as u64));
            }
        }
        net
    }

    fn link(&mut self, a: usize, b: usize, takes: Duration) {
        let id = LinkId(self.links.len() as u64);
        self.links.insert(id, ([a, b], takes));
        for end in [a, b] {
            self.nodes[end].0.handle_link_up(self.now, id, 2 * takes);
            self.drain(end);
        }
    }

    fn cut(&mut self, id: LinkId) {
        let (ends, _) = self.links[&id];
        self.under_way.retain(|_, (_, other, _)| *other != id);
        ends.into_iter()
            .for_each(|end| self.nodes[end].0.handle_link_down(self.now, id));
    }

    fn publish(&mut self, node: usize, number: u64) {
        let (name, bytes) = test_message(number);
        self.nodes[node].1.insert(name);
        self.nodes[node].0.broadcast(self.now, None, name, &bytes);
        self.drain(node);
    }

    fn drain(&mut self, node: usize) {
        while let Some(action) = self.nodes[node].0.poll() {
            let (id, what) = match action {
                PlumtreeAction::Withholding { .. } => panic!("nobody keeps anything back"),
                PlumtreeAction::ModeChanged { .. }
                | PlumtreeAction::BacklogAnnounced { .. }
                | PlumtreeAction::SoleSource { .. } => continue,
                PlumtreeAction::Forward { link: id, bytes } => (id, SpreadCargo::Live(bytes)),
                PlumtreeAction::Send { link: id, message } => (id, SpreadCargo::Own(message)),
            };
            let (ends, takes) = self.links[&id];
            let to = ends[usize::from(ends[0] == node)];
            self.sent += 1;
            self.under_way
                .insert((self.now + takes, self.sent), (to, id, what));
        }
    }

    fn run(&mut self, until: Instant) {
        loop {
            let next = self
                .under_way
                .keys()
                .next()
                .map_or(until, |(at, _)| *at)
                .min(until);
            let ticks = self.nodes.iter().map(|node| node.0.wake_at()).enumerate();
            let tick = ticks
                .filter_map(|(node, at)| Some((at?, node)))
                .min()
                .filter(|(at, _)| *at < next);
            let node = if let Some((at, node)) = tick {
                self.now = self.now.max(at);
                self.nodes[node].0.handle_timeout(self.now);
                node
            } else if let Some(((at, _), (node, id, what))) = self.under_way.pop_first() {
                if at > until {
                    self.under_way.insert((at, 0), (node, id, what));
                    break;
                }
                self.now = at;
                self.receive(node, id, what);
                node
            } else {
                break;
            };
            self.drain(node);
        }
        self.now = until;
    }

    fn receive(&mut self, node: usize, id: LinkId, what: SpreadCargo) {
        let (plumtree, seen) = &mut self.nodes[node];
        match what {
            SpreadCargo::Live(bytes) => {
                self.copies += 1;
                let (name, _) = test_message(u64::from_be_bytes(bytes[..].try_into().unwrap()));
                if seen.insert(name) {
                    plumtree.broadcast(self.now, Some(id), name, &bytes);
                } else {
                    plumtree.handle_duplicate(self.now, id, name);
                }
            }
            SpreadCargo::Own(message) => plumtree.handle_message(self.now, id, message),
        }
    }

    fn reached(&self, number: u64) -> usize {
        self.nodes
            .iter()
            .filter(|(_, seen)| seen.contains(&message_id(number)))
            .count()
    }

    fn ends_agree(&self) -> bool {
        let is_eager = |node: usize, id| self.nodes[node].0.is_eager(id);
        self.links
            .iter()
            .all(|(id, ([a, b], _))| is_eager(*a, *id) == is_eager(*b, *id))
    }
}

#[test]
fn inv15_each_node_gets_one_copy_after_tree_converges() {
    let mut net = SpreadNet::new(100, 1);
    net.run(ms(1_000));
    for number in 0..10 {
        net.publish(0, number);
        net.run(net.now + Duration::from_secs(2));
    }
    net.copies = 0;
    for number in 10..20 {
        net.publish(0, number);
        net.run(net.now + Duration::from_secs(2));
        assert_eq!(net.reached(number), 100);
    }
    assert_eq!(net.copies, 990);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Everybody speaks at once while links are lost.
    #[test]
    fn broadcasts_reach_all_nodes_under_link_failures(
        seed: u64,
        posts in prop::collection::vec((0_usize..30, 0_u64..60), 1..40),
        cuts in prop::collection::vec((0_usize..60, 0_u64..2_000), 0..8),
    ) {
        let mut net = SpreadNet::new(30, seed);
        // A ring keeps them together whatever is cut.
        let spare = net.links.len();
        (0..30).for_each(|node| net.link(node, (node + 1) % 30, Duration::from_millis(30)));
        net.run(ms(500));
        let mut events: Vec<(u64, usize, bool)> = posts.iter().map(|(node, at)| (*at, *node, true)).collect();
        events.extend(cuts.iter().map(|(link, at)| (*at, link % spare, false)));
        events.sort_unstable();
        let mut gone = BTreeSet::new();
        for (number, (at, which, is_post)) in events.iter().enumerate() {
            net.run(ms(500 + at));
            if *is_post {
                net.publish(*which, number as u64);
            } else if gone.insert(*which) {
                net.cut(LinkId(*which as u64));
            }
        }
        net.run(ms(60_000));
        for (number, _) in events.iter().enumerate().filter(|(_, event)| event.2) {
            prop_assert_eq!(net.reached(number as u64), 30);
        }
        for link in gone {
            net.links.remove(&LinkId(link as u64));
        }
        prop_assert!(net.ends_agree());
        let before = net.copies;
        net.publish(0, 1_000);
        net.run(ms(70_000));
        prop_assert!(net.copies - before < 90, "{} copies", net.copies - before);
    }

    #[test]
    fn inv17_plumtree_is_deterministic(seed: u64) {
        let runs = [(); 2].map(|()| {
            let mut net = SpreadNet::new(20, seed);
            (0..5).for_each(|number| net.publish(number as usize, number));
            net.run(ms(300));
            (net.sent, net.copies, vec![net.under_way])
        });
        prop_assert_eq!(&runs[0], &runs[1]);
    }
}

//! Tests of many Plumtree instances on random graphs.

use alloc::collections::BTreeSet;

use interbot_testkit::network::{Input, Link, LinkConfig, Payload, Simulation, TestNetwork};
use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Message {
    Broadcast(Bytes),
    Control(PlumtreeMessage),
}

impl Payload for Message {}

#[derive(Default)]
struct Node {
    plumtree: Plumtree,
    received: BTreeSet<MessageId>,
}

struct PlumtreeSim {
    net: TestNetwork<Message>,
    nodes: Vec<Node>,
    /// The number of broadcast payloads that arrived at any node, including duplicates.
    copies: u64,
}

impl Simulation for PlumtreeSim {
    type Message = Message;
    type Event = ();

    fn network(&mut self) -> &mut TestNetwork<Message> {
        &mut self.net
    }

    fn handle(&mut self, node: usize, input: Input<Message>) {
        let now = Instant::ZERO + self.net.now();
        let Node { plumtree, received } = &mut self.nodes[node];
        match input {
            Input::Start => {}
            Input::Timeout => plumtree.handle_timeout(now),
            Input::LinkUp { link, .. } => {
                let rtt = 2 * self.net.link_config(link).latency;
                plumtree.handle_link_up(now, LinkId(link.0), rtt);
            }
            Input::LinkDown { link } => plumtree.handle_link_down(now, LinkId(link.0)),
            Input::Message { link, message } => match message {
                Message::Control(message) => plumtree.handle_message(now, LinkId(link.0), message),
                Message::Broadcast(bytes) => {
                    self.copies += 1;
                    let id = message_id(u64::from_be_bytes(bytes[..].try_into().unwrap()));
                    if received.insert(id) {
                        plumtree.broadcast(now, Some(LinkId(link.0)), id, &bytes);
                    } else {
                        plumtree.handle_duplicate(now, LinkId(link.0), id);
                    }
                }
            },
            other => unreachable!("{other:?}"),
        }
    }

    fn poll(&mut self, node: usize) -> Option<Duration> {
        let plumtree = &mut self.nodes[node].plumtree;
        while let Some(action) = plumtree.poll() {
            match action {
                PlumtreeAction::Forward { link, bytes } => {
                    self.net.send(node, Link(link.0), Message::Broadcast(bytes));
                }
                PlumtreeAction::Send { link, message } => {
                    self.net.send(node, Link(link.0), Message::Control(message));
                }
            }
        }
        Some(plumtree.wake_at()?.since(Instant::ZERO))
    }
}

impl PlumtreeSim {
    /// Creates a connected graph in which each node has links to up to three earlier nodes.
    fn new(nodes: usize, seed: u64) -> Self {
        let mut sim = Self {
            net: TestNetwork::new(nodes, seed),
            nodes: (0..nodes).map(|_| Node::default()).collect(),
            copies: 0,
        };
        sim.start_all();
        for node in 1..nodes {
            let peers: BTreeSet<usize> = (0..3).map(|_| sim.net.rng.usize(..node)).collect();
            for peer in peers {
                let latency = Duration::from_millis(sim.net.rng.u64(10..100));
                sim.connect(node, peer, LinkConfig::new(latency));
            }
        }
        sim
    }

    fn publish(&mut self, node: usize, number: u64) {
        let (id, bytes) = test_message(number);
        let now = Instant::ZERO + self.net.now();
        self.nodes[node].received.insert(id);
        self.nodes[node].plumtree.broadcast(now, None, id, &bytes);
        self.flush(node);
    }

    /// Returns how many nodes have received the message with this number.
    fn receivers(&self, number: u64) -> usize {
        let id = message_id(number);
        let nodes = self.nodes.iter();
        nodes.filter(|node| node.received.contains(&id)).count()
    }

    /// Returns `true` if, for every link in the simulated Plumtree network, the two nodes agree on
    /// whether it is eager or lazy.
    fn link_modes_agree(&self) -> bool {
        self.net.links().all(|(link, ends)| {
            let [a, b] = ends.map(|node| self.nodes[node].plumtree.is_eager(LinkId(link.0)));
            a == b
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Disconnect(Link),
    Publish { node: usize },
}

#[test]
fn each_node_gets_one_copy_of_broadcast_after_plumtree_converges() {
    let mut sim = PlumtreeSim::new(100, 1);
    sim.run_for(Duration::from_secs(1));
    for number in 0..10 {
        sim.publish(0, number);
        sim.run_for(Duration::from_secs(2));
    }
    sim.copies = 0;
    for number in 10..20 {
        sim.publish(0, number);
        sim.run_for(Duration::from_secs(2));
        assert_eq!(sim.receivers(number), 100);
    }
    assert_eq!(sim.copies, 10 * 99);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Tests that Plumtree survives link failures during concurrent broadcasts: afterwards peers
    /// agree on which links are eager, and a broadcast needs fewer than three copies per node.
    #[test]
    fn broadcasts_reach_all_nodes_under_link_failures(
        seed: u64,
        posts in prop::collection::vec((0_usize..30, 0_u64..60), 1..40),
        failures in prop::collection::vec((0_u64..60, 0_u64..2_000), 0..8),
    ) {
        let mut sim = PlumtreeSim::new(30, seed);
        let random_links = sim.net.links().count() as u64;
        // Only the random links fail, so this ring keeps the graph connected.
        for node in 0..30 {
            sim.connect(node, (node + 1) % 30, LinkConfig::new(Duration::from_millis(30)));
        }
        let mut schedule = Vec::new();
        for (node, at_ms) in posts {
            schedule.push((at_ms, Step::Publish { node }));
        }
        for (link, at_ms) in failures {
            schedule.push((at_ms, Step::Disconnect(Link(link % random_links))));
        }
        schedule.sort_unstable();

        let mut published = 0;
        for (at_ms, step) in schedule {
            sim.run_to(Duration::from_millis(500 + at_ms));
            match step {
                Step::Disconnect(link) => sim.disconnect(link),
                Step::Publish { node } => {
                    sim.publish(node, published);
                    published += 1;
                }
            }
        }
        sim.run_to(Duration::from_secs(60));
        for number in 0..published {
            prop_assert_eq!(sim.receivers(number), 30);
        }
        prop_assert!(sim.link_modes_agree());

        sim.copies = 0;
        sim.publish(0, 1_000);
        sim.run_for(Duration::from_secs(10));
        prop_assert!(sim.copies < 90, "{} copies", sim.copies);
    }

    #[test]
    fn plumtree_is_deterministic(seed: u64) {
        let [first, second] = [(); 2].map(|()| {
            let mut sim = PlumtreeSim::new(20, seed);
            for node in 0..5 {
                sim.publish(node, node as u64);
            }
            sim.run_for(Duration::from_millis(300));
            sim
        });
        prop_assert_eq!((first.net.stats, first.copies), (second.net.stats, second.copies));
        prop_assert!(first.net.in_flight().eq(second.net.in_flight()));
    }
}

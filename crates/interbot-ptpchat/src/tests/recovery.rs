//! Recovery from random start orders, crashes, departures, outages, visitors and replays.
//!
//! Four users have fixed opinions of whom to admit, but may be slow to act on them. One of them has
//! a new identity at each start. A stranger, whom nobody admits, admits everybody and replays any
//! signed message. No node may ever get a key or a text against its sender's will.
//! [`RECOVERY_SECONDS`] after the last fault, a text is read exactly if both nodes admit each
//! other. In an open channel, that is true of all nodes. The loss of datagrams never ends.

use interbot_testkit::network::{Simulation, check_seeds};

use super::net::{ChatNetwork, address};
use crate::*;

const NODES: usize = 5;
const STRANGER: usize = NODES - 1;
/// The node that keeps no key.
const VISITOR: usize = NODES - 2;
/// How long a user may be away from the keyboard.
const MAX_ABSENCE_SECONDS: u64 = 60;
/// Allows for a neighbour's timeout (15 s), a stale message in transit (32 s), and the next
/// announcement (60 s).
const RECOVERY_SECONDS: u64 = 120;
/// The last part of the recovery, in which the announcements must have settled.
const QUIET_SECONDS: u64 = 20;

struct Scenario {
    net: ChatNetwork,
    is_closed: bool,
    /// Whether the first node is willing to admit the second.
    admits: [[bool; NODES]; NODES],
    /// Until when each user answers no request.
    away_until: [Duration; NODES],
    /// The node that each node dials. These links form a tree.
    parents: [Option<usize>; NODES],
}

impl Scenario {
    /// Draws a scenario, in which no node is running yet.
    fn new(seed: u64) -> Self {
        let transport = if seed.is_multiple_of(2) {
            ChatTransport::Udp
        } else {
            ChatTransport::Tcp
        };
        let mut net = ChatNetwork::new(NODES, transport, seed, 0);

        let rng = &mut net.env.rng;
        let is_closed = rng.u8(..4) > 0;
        let target_neighbours = if rng.u8(..4) == 0 { NODES } else { 0 };
        let max_skew_ms = if rng.bool() { 600_000 } else { 0 };
        let parents = core::array::from_fn(|index| (index > 0).then(|| rng.usize(..index)));
        let admits = core::array::from_fn(|from| {
            core::array::from_fn(|to| {
                !is_closed || from == STRANGER || (to != STRANGER && rng.u8(..4) > 0)
            })
        });

        if transport == ChatTransport::Udp {
            net.env.loss_percent = rng.choice([0, 5, 15]).unwrap();
        }

        for index in 0..NODES {
            let offset = net.env.rng.i64(0..=max_skew_ms);
            net.env.set_clock_offset_ms(index, offset);
            net.nodes[index].config.target_neighbours = target_neighbours;
            net.crash(index);
        }
        Self {
            net,
            is_closed,
            admits,
            away_until: [Duration::ZERO; NODES],
            parents,
        }
    }

    /// Starts a node unless it is running.
    fn start(&mut self, index: usize) {
        if self.net.env.is_up(index) {
            return;
        }

        if index == VISITOR {
            let seed = core::array::from_fn(|_| self.net.env.rng.u8(..));
            self.net.restart_as(index, &Identity::from_seed(seed));
        } else {
            self.net.restart(index);
        }
        if let Some(parent) = self.parents[index] {
            self.net
                .with_node(index, |node, now| node.dial(now, address(parent)));
        }
    }

    /// Starts a node unless it is running, and joins the channel unless it has.
    fn bring_up(&mut self, index: usize) {
        self.start(index);
        if !self.is_joined(index) {
            self.net
                .with_node(index, |node, now| node.join(now, "tea", self.is_closed))
                .unwrap();
        }
    }

    fn bring_up_all(&mut self) {
        let mut order: Vec<_> = (0..NODES).collect();
        self.net.env.rng.shuffle(&mut order);
        for index in order {
            self.bring_up(index);
            let pause = self.net.env.rng.u64(..4);
            self.run(pause);
        }
    }

    /// Lets more visitors come and go than a member list holds. Most say goodbye.
    fn receive_visitors(&mut self) {
        let parent = address(self.parents[VISITOR].unwrap());
        for _ in 0..channels::MAX_MEMBERS + 8 {
            self.start(VISITOR);
            while !self.net.nodes[VISITOR].is_connected(parent) {
                self.net.run(50);
            }
            self.bring_up(VISITOR);
            self.net.run(200);
            self.answer_requests();

            if self.net.env.rng.u8(..4) > 0 {
                self.leave(VISITOR);
                self.net.run(50);
            }
            self.net.crash(VISITOR);
        }

        // Let the last visitor's link time out. An open channel must then notice a newcomer at
        // once, however full its lists are.
        self.run(20);
        self.bring_up(VISITOR);
        self.run(20);
        let newcomer = &self.net.nodes[VISITOR].local;
        for node in &self.net.nodes {
            let is_listed = node.channels["tea"].member(newcomer).is_some();
            assert!(self.is_closed || is_listed, "{node:?} lacks the newcomer");
        }
    }

    fn leave(&mut self, index: usize) {
        self.net
            .with_node(index, |node, now| node.leave(now, "tea"))
            .unwrap();
    }

    fn is_joined(&self, index: usize) -> bool {
        self.net.env.is_up(index) && self.net.nodes[index].channels.contains_key("tea")
    }

    fn say(&mut self, index: usize, text: &str) {
        self.net
            .with_node(index, |node, now| node.send_text(now, "tea", text))
            .unwrap();
    }

    fn inject_fault(&mut self) {
        let absent = self.net.env.rng.usize(..NODES);
        let absence = Duration::from_secs(self.net.env.rng.u64(..=MAX_ABSENCE_SECONDS));
        self.away_until[absent] = self.net.env.now() + absence;

        let index = self.net.env.rng.usize(..NODES);
        if !self.is_joined(index) {
            return self.bring_up(index);
        }

        self.say(index, "before");
        match self.net.env.rng.u8(..6) {
            0 => self.net.crash(index),
            1 => {
                self.net.crash(index);
                self.bring_up(index);
            }
            2 => self.leave(index),
            3 => self.replay(),
            _ if self.net.blocked.is_empty() => {
                let sides = [(); NODES].map(|()| self.net.env.rng.bool());
                self.net.blocked = pairs().filter(|(a, b)| sides[*a] != sides[*b]).collect();
            }
            _ => self.net.blocked.clear(),
        }
    }

    /// Lets the stranger send some of the signed messages that have crossed any link.
    fn replay(&mut self) {
        let is_signed = |bytes: &&Vec<u8>| String::from_utf8_lossy(bytes).contains("signature");
        let recorded = self
            .net
            .sent
            .iter()
            .map(|(_, bytes)| bytes)
            .filter(is_signed);
        let chosen = self.net.env.rng.choose_multiple(recorded.cloned(), 20);

        let neighbour = address(self.parents[STRANGER].unwrap());
        for bytes in chosen {
            self.net.send(STRANGER, neighbour, bytes);
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.net.run(1_000);
            self.answer_requests();
        }
    }

    /// Lets the present users answer requests, and checks safety.
    fn answer_requests(&mut self) {
        for (index, other) in pairs() {
            if !self.is_joined(index) {
                continue;
            }

            let node = &self.net.nodes[index];
            let applicant = self.net.nodes[other].local_node();
            let is_present = self.away_until[index] <= self.net.env.now();
            if !self.admits[index][other] {
                self.assert_excludes(index, other);
            } else if is_present && node.join_requests().any(|(_, node)| node == applicant) {
                self.net.admit(index, "tea", other);
            }
        }
    }

    /// Returns how many of the final texts have arrived, for each pair of writer and reader.
    fn final_texts_read(&self) -> Vec<((usize, usize), usize)> {
        let count = |from: usize, to| {
            let text = format!("node{}: after", from + 1);
            let received = self.net.received_texts(to);
            received.iter().filter(|other| **other == text).count()
        };
        pairs()
            .map(|(from, to)| ((from, to), count(from, to)))
            .collect()
    }

    /// Asserts that `outsider` is no member at the node `index`, and has none of its keys.
    fn assert_excludes(&self, index: usize, outsider: usize) {
        let entry = |at: usize, of: usize| {
            let channel = self.net.nodes[at].channels.get("tea")?;
            channel.member(self.net.nodes[of].local_node())
        };
        assert!(
            entry(index, outsider).is_none(),
            "{index} lists {outsider} without admission"
        );
        assert!(
            entry(outsider, index).is_none_or(|member| member.keys.is_empty()),
            "{outsider} has a key of {index} without admission"
        );
    }
}

/// Returns all ordered pairs of different nodes.
fn pairs() -> impl Iterator<Item = (usize, usize)> {
    (0..NODES)
        .flat_map(|a| (0..NODES).map(move |b| (a, b)))
        .filter(|(a, b)| a != b)
}

fn check_recovery(seed: u64) {
    let mut scenario = Scenario::new(seed);
    scenario.bring_up_all();
    // Visitors take far longer to simulate than the other faults.
    if seed % 20 >= 18 {
        scenario.receive_visitors();
    }
    for _ in 0..8 {
        scenario.inject_fault();
        let pause = scenario.net.env.rng.choice([0, 1, 1, 2, 5, 5, 20, 40]);
        scenario.run(pause.unwrap());
    }
    scenario.net.blocked.clear();
    scenario.bring_up_all();
    scenario.replay();
    scenario.run(RECOVERY_SECONDS - QUIET_SECONDS);

    // Lists that differ must not keep triggering announcements.
    let mut schedules = Vec::new();
    for _ in 0..QUIET_SECONDS {
        scenario.run(1);
        schedules.push(scenario.net.nodes[0].channels["tea"].next_announce);
    }
    schedules.dedup();
    assert!(schedules.len() <= 5, "the announcements do not settle");

    // One user writes enough to fill a relay's queue with the copies that nobody accepts.
    let mut lines = [1; NODES];
    lines[scenario.net.env.rng.usize(..NODES)] = 40;
    for line in 0..40 {
        for index in (0..NODES).filter(|index| line < lines[*index]) {
            scenario.say(index, "after");
        }
        scenario.net.run(250);
    }

    let expected = |from: usize, to: usize| {
        let is_mutual = scenario.admits[from][to] && scenario.admits[to][from];
        if is_mutual { lines[from] } else { 0 }
    };
    let expected: Vec<_> = pairs()
        .map(|(from, to)| ((from, to), expected(from, to)))
        .collect();

    // This allows for losses, but not for waiting until the unaccepted copies reach their TTL.
    scenario.run(5);
    for _ in 5..20 {
        if scenario.final_texts_read() != expected {
            scenario.run(1);
        }
    }
    assert_eq!(scenario.final_texts_read(), expected);
}

#[test]
fn text_after_faults_is_read_exactly_if_both_nodes_admit_each_other() {
    check_seeds(0..3, check_recovery);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn text_after_faults_is_read_exactly_if_both_nodes_admit_each_other_for_more_seeds() {
    check_seeds(3..1_003, check_recovery);
}

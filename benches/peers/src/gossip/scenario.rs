//! What every community goes through: it forms, one member speaks, then all, then it rests, then
//! many fall silent.

use super::sim::{GossipNetwork, Latency, MS, Rng, SECOND, Traffic};
use super::{cpu_us, median};
use crate::memory;

/// One broadcast.
#[derive(Clone, Copy)]
struct BroadcastStats {
    reached: f64,
    copies: f64,
    hops: f64,
    last_ms: f64,
    cpu_us: f64,
}

/// Many broadcasts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SeriesStats {
    /// Share of the living that got a message, at least.
    pub(super) reached: f64,
    /// Copies for each node that needed one: Plumtree's RMR and one.
    pub(super) copies: f64,
    /// To the last node: Plumtree's LDH.
    pub(super) hops: f64,
    pub(super) last_ms: f64,
    /// For each node, with everything that is simulated.
    pub(super) cpu_us: f64,
}

impl SeriesStats {
    fn aggregate(all: &[BroadcastStats]) -> Self {
        let mean = |field: fn(&BroadcastStats) -> f64| {
            all.iter().map(field).sum::<f64>() / all.len() as f64
        };
        let median_of = |field: fn(&BroadcastStats) -> f64| {
            median(&mut all.iter().map(field).collect::<Vec<_>>())
        };
        Self {
            reached: all.iter().map(|stats| stats.reached).fold(1.0, f64::min),
            copies: mean(|stats| stats.copies),
            hops: mean(|stats| stats.hops),
            last_ms: median_of(|stats| stats.last_ms),
            cpu_us: median_of(|stats| stats.cpu_us),
        }
    }
}

/// What was seen of one community.
#[derive(Clone, Debug, Default)]
pub(super) struct Measurements {
    /// On the heap, for each node: when all have joined, and after all that was said.
    pub(super) heap_after_join: f64,
    pub(super) heap_after_traffic: f64,
    /// The latter without what is kept of each member that spoke.
    pub(super) heap_without_windows: f64,
    pub(super) components: usize,
    pub(super) degree: f64,
    pub(super) single: SeriesStats,
    pub(super) random: SeriesStats,
    /// Sent by each node in a minute in which nobody speaks.
    pub(super) idle_bytes: f64,
    pub(super) crash: CrashStats,
}

/// What became of a community of which many fell silent at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CrashStats {
    /// Share of the survivors that the first message reached within 4 s.
    pub(super) first_reached: f64,
    /// Messages that did not reach all of them within 30 s.
    pub(super) lost: usize,
    /// When all of them hung together again, for good.
    pub(super) reconnected_s: f64,
}

/// Its size, its lines, and its draws.
#[derive(Clone, Copy)]
pub(super) struct Scenario {
    pub(super) nodes: usize,
    pub(super) latency: Latency,
    pub(super) seed: u64,
}

impl Scenario {
    /// Everybody joins by one who came before.
    pub(super) fn bootstrap(&self, net: &mut impl GossipNetwork) -> Rng {
        let mut rng = Rng(self.seed ^ 0xabcd);
        for node in 0..self.nodes {
            let contact = if node == 0 { 0 } else { rng.below(node) };
            net.join(node, contact);
            net.run(net.now() + 5 * MS);
        }
        net.run(net.now() + 180 * SECOND);
        rng
    }

    /// All of it; in the end so many of a hundred fall silent.
    pub(super) fn run<O: GossipNetwork>(
        &self,
        percent: usize,
        make: impl FnOnce() -> O,
    ) -> Measurements {
        memory::start();
        let mut net = make();
        let mut rng = self.bootstrap(&mut net);
        let per_node = |bytes: f64| bytes / self.nodes as f64;
        let heap = |net: &O| per_node(memory::live() - net.simulator_bytes() as f64);
        let mut result = Measurements {
            heap_after_join: heap(&net),
            ..Measurements::default()
        };
        (result.components, result.degree) = components(&net, self.nodes);
        let count = if self.nodes >= 10_000 { 40 } else { 100 };
        // The tree forms.
        self.broadcast_series(&mut net, 1, 30, || 0);
        result.single = self.broadcast_series(&mut net, 1_000, count, || 0);
        result.random = self.broadcast_series(&mut net, 2_000, count, || rng.below(self.nodes));
        net.run(net.now() + 120 * SECOND);
        net.count_bytes(true);
        *net.traffic() = Traffic::default();
        net.run(net.now() + 60 * SECOND);
        net.count_bytes(false);
        result.idle_bytes = per_node((net.traffic().bytes + net.keepalive_bytes()) as f64);
        result.heap_after_traffic = heap(&net);
        net.clear_replay_windows();
        result.heap_without_windows = heap(&net);
        memory::stop();
        if percent > 0 {
            result.crash = self.crash(&mut net, rng, percent);
        }
        result
    }

    /// Many fall silent at once, while others go on speaking.
    pub(super) fn crash<O: GossipNetwork>(
        &self,
        net: &mut O,
        mut rng: Rng,
        percent: usize,
    ) -> CrashStats {
        let mut nodes: Vec<usize> = (0..self.nodes).collect();
        rng.shuffle(&mut nodes);
        let (crashed, alive) = nodes.split_at(self.nodes * percent / 100);
        crashed.iter().for_each(|node| net.crash(*node));
        let started = net.now();
        let (mut first_reached, mut reconnected_s) = (0.0, None);
        let ids = 10_000..10_060;
        for id in ids.clone() {
            let from = alive[rng.below(alive.len())];
            let reached = self.broadcast(net, from, id).reached;
            if id == ids.start {
                first_reached = reached;
            }
            self.update_reconnected(net, started, &mut reconnected_s);
        }
        for _ in 0..60 {
            net.run(net.now() + 5 * SECOND);
            self.update_reconnected(net, started, &mut reconnected_s);
        }
        let all = &net.progress().all;
        let is_lost = |id: &u64| {
            let ((reached, last), sent) = (all[id], started + (id - ids.start) * self.interval());
            reached < alive.len() || last > sent + 30 * SECOND
        };
        let lost = ids.clone().filter(is_lost).count();
        CrashStats {
            first_reached,
            lost,
            reconnected_s: reconnected_s.unwrap_or(f64::INFINITY),
        }
    }

    /// Between two messages.
    fn interval(&self) -> u64 {
        if self.latency == Latency::Lan {
            SECOND
        } else {
            4 * SECOND
        }
    }

    fn update_reconnected(
        &self,
        net: &impl GossipNetwork,
        started: u64,
        reconnected_s: &mut Option<f64>,
    ) {
        if components(net, self.nodes).0 > 1 {
            *reconnected_s = None;
        } else {
            reconnected_s.get_or_insert((net.now() - started) as f64 / SECOND as f64);
        }
    }

    pub(super) fn broadcast_series<O: GossipNetwork>(
        &self,
        net: &mut O,
        id: u64,
        count: u64,
        mut from: impl FnMut() -> usize,
    ) -> SeriesStats {
        SeriesStats::aggregate(
            &(id..id + count)
                .map(|id| self.broadcast(net, from(), id))
                .collect::<Vec<_>>(),
        )
    }

    fn broadcast(&self, net: &mut impl GossipNetwork, from: usize, id: u64) -> BroadcastStats {
        *net.traffic() = Traffic::default();
        let (started, cpu) = (net.now(), cpu_us());
        net.broadcast(from, id);
        net.run(started + self.interval());
        let cpu = cpu_us() - cpu;
        let alive = (0..self.nodes).filter(|node| net.is_alive(*node)).count() as f64;
        let payloads = net.traffic().payloads as f64;
        let progress = net.progress();
        BroadcastStats {
            reached: progress.reached as f64 / alive,
            copies: payloads / (progress.reached as f64 - 1.0).max(1.0),
            hops: progress.hops.into(),
            last_ms: (progress.last - started) as f64 / MS as f64,
            cpu_us: cpu / alive,
        }
    }
}

/// In how many parts the living are, and how many neighbours each has.
pub(super) fn components(net: &impl GossipNetwork, nodes: usize) -> (usize, f64) {
    let alive: Vec<usize> = (0..nodes).filter(|node| net.is_alive(*node)).collect();
    let neighbours = |node: usize| {
        net.neighbours(node)
            .into_iter()
            .filter(|node| net.is_alive(*node))
    };
    let (mut visited, mut count, mut links) = (vec![false; nodes], 0, 0);
    for &start in &alive {
        links += neighbours(start).count();
        if std::mem::replace(&mut visited[start], true) {
            continue;
        }
        count += 1;
        let mut stack = vec![start];
        while let Some(node) = stack.pop() {
            stack.extend(
                neighbours(node).filter(|next| !std::mem::replace(&mut visited[*next], true)),
            );
        }
    }
    (count, links as f64 / alive.len() as f64)
}

//! The benchmark scenario that every gossip library runs: bootstrap, broadcasts from one sender,
//! broadcasts from random senders, an idle period, and a mass failure.

use super::sim::{GossipNetwork, Latency, MS, Rng, SECOND, Traffic};
use super::{cpu_us, median};
use crate::memory;

/// The coverage, redundancy, latency and CPU cost of one simulated broadcast. See [`SeriesStats`]
/// for the fields.
#[derive(Clone, Copy)]
struct BroadcastStats {
    reached: f64,
    copies: f64,
    hops: f64,
    last_ms: f64,
    cpu_us: f64,
}

/// The coverage, redundancy, latency and CPU cost of a series of simulated broadcasts, aggregated
/// over the series.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SeriesStats {
    /// The smallest fraction of the live nodes that a broadcast reached.
    pub(super) reached: f64,
    /// The mean number of payloads sent per receiver, which is the Plumtree paper's relative
    /// message redundancy (RMR) plus one.
    pub(super) copies: f64,
    /// The hop count of a broadcast's longest delivery path, averaged over all broadcasts. The
    /// Plumtree paper calls it last delivery hop (LDH).
    pub(super) hops: f64,
    /// The median time from sending a broadcast until the last node receives it, in milliseconds.
    pub(super) last_ms: f64,
    /// The median CPU time that one broadcast costs per node, in microseconds, including the
    /// simulator's overhead.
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

/// The results of running one gossip library through the benchmark scenario once.
#[derive(Clone, Debug, Default)]
pub(super) struct Measurements {
    /// The heap bytes per node after all nodes have joined.
    pub(super) heap_after_join: f64,
    /// The heap bytes per simulated node at the end of the gossip benchmark's broadcast and idle
    /// phases.
    pub(super) heap_after_traffic: f64,
    /// The heap bytes per node after all broadcasts, excluding the per-author windows that detect
    /// duplicate posts.
    pub(super) heap_without_windows: f64,
    /// The number of connected components in the overlay graph after all nodes have joined.
    pub(super) components: usize,
    /// The mean number of neighbours per node after all nodes have joined.
    pub(super) degree: f64,
    /// The statistics of the benchmark phase in which one fixed node sends all broadcasts.
    pub(super) single: SeriesStats,
    /// The statistics of the benchmark phase in which each broadcast comes from a random node.
    pub(super) random: SeriesStats,
    /// The bytes of maintenance traffic that each node sends per minute while there are no
    /// broadcasts.
    pub(super) idle_bytes: f64,
    pub(super) crash: CrashStats,
}

/// Measurements of how broadcast delivery and connectivity recover after many nodes crash at the
/// same time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CrashStats {
    /// The fraction of the surviving nodes that the first broadcast after a mass crash had reached
    /// when the next broadcast was sent.
    pub(super) first_reached: f64,
    /// The number of broadcasts after a mass crash that did not reach all surviving nodes within 30
    /// s.
    pub(super) lost: usize,
    /// The seconds from a mass crash until the surviving nodes formed one connected overlay for
    /// good, or infinity if they never did.
    pub(super) reconnected_s: f64,
}

/// The parameters of one gossip benchmark run: network size, latency model and random seed.
#[derive(Clone, Copy)]
pub(super) struct Scenario {
    pub(super) nodes: usize,
    pub(super) latency: Latency,
    pub(super) seed: u64,
}

impl Scenario {
    /// Joins each node to the overlay through a random earlier node, and lets the overlay settle
    /// for 180 s. Returns the random number generator for the rest of the run.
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

    /// Runs all phases of the gossip benchmark on the simulated network that `make` creates. In the
    /// last phase, `percent` of the nodes crash.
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
        // Warm up, so that Plumtree prunes the overlay to a spanning tree.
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

    /// Crashes `percent` of the nodes at once, and then sends 60 broadcasts from random survivors.
    pub(super) fn crash<O: GossipNetwork>(
        &self,
        net: &mut O,
        mut rng: Rng,
        percent: usize,
    ) -> CrashStats {
        let mut nodes: Vec<usize> = (0..self.nodes).collect();
        rng.shuffle(&mut nodes);
        let (crashed, alive) = nodes.split_at(self.nodes * percent / 100);
        for &node in crashed {
            net.crash(node);
        }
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

    /// Returns the simulated time that the benchmark waits between two broadcasts, in microseconds.
    fn interval(&self) -> u64 {
        if self.latency == Latency::Lan {
            SECOND
        } else {
            4 * SECOND
        }
    }

    /// Tracks recovery from a mass crash: sets `reconnected_s` to the elapsed seconds when the live
    /// nodes become connected, and clears it while they are partitioned.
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

    /// Sends `count` broadcasts with consecutive ids starting at `id`, each from the node that
    /// `from` returns.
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

/// Returns the number of connected components among the live nodes, and their mean degree.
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

//! Runs the gossip benchmarks, and reports interbot's results next to its performance targets and
//! the results of other libraries.

use interbot::internal::protocol::overlay::Topology::{self, Hub, PeerToPeer};

use super::interbot_net::{self, Impairment};
use super::scenario::{Measurements, Scenario, components};
use super::sim::Latency::{self, Lan, Wan};
use super::{foca, full_nodes, heads, iroh, median, plumtree, withholding};
use crate::memory;
use crate::report::Report;

/// An infinite upper bound, for benchmark metrics that have no performance target.
const NO_TARGET: f64 = f64::INFINITY;

/// The results of repeating one gossip benchmark scenario, with one element per random seed.
struct Runs(Vec<Measurements>);

impl Runs {
    fn of(seeds: u64, run: impl Fn(u64) -> Measurements) -> Self {
        Self((1..=seeds).map(run).collect())
    }

    /// Returns the median of `metric` over the benchmark runs, one per random seed.
    fn median(&self, metric: impl Fn(&Measurements) -> f64) -> f64 {
        median(&mut self.0.iter().map(metric).collect::<Vec<_>>())
    }
}

/// Runs all phases of the gossip benchmark with interbot, ending with a crash of 30% of the nodes.
fn run_interbot(nodes: usize, latency: Latency, topology: Topology, seed: u64) -> Measurements {
    Scenario {
        nodes,
        latency,
        seed,
    }
    .run(30, || {
        interbot_net::Net::new(nodes, seed, latency, topology)
    })
}

/// Compares the gossip libraries' CPU time per node and broadcast. Their runs are interleaved to
/// reduce noise.
pub(crate) fn compare_cpu() -> Report {
    let mut report = Report::default();
    let mut row = |name: &str, nodes, latency, seeds, metric: fn(&Measurements) -> f64| {
        let mut samples = [const { Vec::new() }; 3];
        for seed in 1..=seeds {
            let scenario = Scenario {
                nodes,
                latency,
                seed,
            };
            samples[0].push(metric(&scenario.run(0, || {
                interbot_net::Net::new(nodes, seed, latency, PeerToPeer)
            })));
            samples[1].push(metric(
                &scenario.run(0, || plumtree::Net::new(nodes, seed, latency)),
            ));
            samples[2].push(metric(
                &scenario.run(0, || iroh::Net::new(nodes, seed, latency)),
            ));
        }
        let [value, plumtree, iroh] = samples.each_mut().map(|all| median(all));
        report.figure(format!("{name}_cpu_us"), value);
        for (peer, baseline) in [("plumtree", plumtree), ("iroh", iroh)] {
            report.figure(format!("{name}_cpu_us_{peer}"), baseline);
            report.ratio(format!("{name}_cpu_us_vs_{peer}"), value / baseline, None);
        }
    };
    row("wan_1000", 1_000, Wan, 5, |run| run.random.cpu_us);
    row("lan_10000", 10_000, Lan, 1, |run| run.single.cpu_us);
    report
}

/// Runs all benchmarks that compare interbot with other gossip libraries. With `long`, the mass
/// failure benchmarks use 100 seeds instead of 5, and iroh-gossip also runs with 10,000 nodes.
pub(crate) fn compare(long: bool) -> Report {
    let mut report = Report::default();
    let hub = Runs::of(3, |seed| run_interbot(1_000, Wan, Hub, seed));
    let p2p = Runs::of(3, |seed| run_interbot(1_000, Wan, PeerToPeer, seed));
    let scenario = |seed| Scenario {
        nodes: 1_000,
        latency: Wan,
        seed,
    };
    let plumtree = Runs::of(3, |seed| {
        scenario(seed).run(30, || plumtree::Net::new(1_000, seed, Wan))
    });
    let iroh = Runs::of(3, |seed| {
        scenario(seed).run(30, || iroh::Net::new(1_000, seed, Wan))
    });

    report.target(
        "copies per node, hub",
        hub.median(|run| run.random.copies),
        1.02,
        NO_TARGET,
    );
    let head = heads::measure();
    for (target, value, limit) in [
        ("copies_per_head", head.copies, 1.02),
        ("verifications_per_head", head.verifications, 1.02),
        ("bytes_per_head", head.bytes, 200.0),
    ] {
        report.figure(target, value);
        report.target(target.replace('_', " "), value, limit, NO_TARGET);
    }
    let mut row = |name: &str, limit: f64, metric: fn(&Measurements) -> f64| {
        let value = p2p.median(metric);
        report.figure(name, value);
        for (peer, baseline) in [
            ("iroh", iroh.median(metric)),
            ("plumtree", plumtree.median(metric)),
        ] {
            report.figure(format!("{name}_{peer}"), baseline);
            if baseline > 0.0 {
                report.ratio(format!("{name}_vs_{peer}"), value / baseline, None);
            }
        }
        report.target(name.replace('_', " "), value, limit, NO_TARGET);
    };
    row("copies_one_sender", 1.02, |run| run.single.copies);
    row("copies_random_senders", 1.30, |run| run.random.copies);
    row("worst_missed_fraction", 0.0, |run| {
        1.0 - run.single.reached.min(run.random.reached)
    });
    row("last_delivery_ms", 700.0, |run| run.random.last_ms);
    row("idle_bytes_per_minute", 1_500.0, |run| run.idle_bytes);
    row("cpu_us", 2.5, |run| run.random.cpu_us);
    row("heap_after_join", 6_000.0, |run| run.heap_after_join);
    row("heap_after_traffic", 16_000.0, |run| {
        run.heap_without_windows
    });
    row("heap_with_replay_windows", NO_TARGET, |run| {
        run.heap_after_traffic
    });
    row("crash_30_first_missed_fraction", 0.02, |run| {
        1.0 - run.crash.first_reached
    });
    row("crash_30_lost_broadcasts", 0.0, |run| run.crash.lost as f64);

    let full_node_us = median(&mut (1..=3).map(full_nodes::measure).collect::<Vec<_>>());
    report.figure("sim_us_per_node_and_broadcast", full_node_us);
    report.ratio(
        "sim_vs_plumtree",
        full_node_us / plumtree.median(|run| run.random.cpu_us),
        Some(1.0),
    );

    compare_large(&mut report, long);
    compare_mass_failure(&mut report, if long { 100 } else { 5 });
    measure_withholding(&mut report);
    compare_impairments(&mut report, p2p.median(|run| run.idle_bytes));
    report
}

/// Measures hop counts, memory and CPU time with 10,000 nodes and 1 ms of latency.
fn compare_large(report: &mut Report, long: bool) {
    let large = run_interbot(10_000, Lan, PeerToPeer, 1);
    report.figure("hops_10000_one_sender", large.single.hops);
    report.figure("hops_10000_random_senders", large.random.hops);
    report.figure("broadcast_10000_cpu_s", large.single.cpu_us / 100.0);
    report.target(
        "last delivery hop with 10,000 nodes, one sender",
        large.single.hops,
        11.0,
        NO_TARGET,
    );
    report.target(
        "last delivery hop with 10,000 nodes, random senders",
        large.random.hops,
        18.0,
        NO_TARGET,
    );
    let [small, big] = [1_000, 10_000].map(heap_joined);
    report.figure("heap_1000", small);
    report.figure("heap_10000", big);
    report.target(
        "heap per node, 10,000 nodes / 1,000 nodes",
        big / small,
        1.1,
        NO_TARGET,
    );
    report.target(
        "CPU seconds per broadcast to 10,000 nodes",
        large.single.cpu_us / 100.0,
        0.06,
        NO_TARGET,
    );
    if long {
        let scenario = Scenario {
            nodes: 10_000,
            latency: Lan,
            seed: 1,
        };
        let baseline = scenario.run(30, || iroh::Net::new(10_000, 1, Lan));
        report.ratio(
            "hops_10000_one_sender_vs_iroh",
            large.single.hops / baseline.single.hops,
            None,
        );
        report.ratio(
            "hops_10000_random_senders_vs_iroh",
            large.random.hops / baseline.random.hops,
            None,
        );
        report.ratio(
            "broadcast_10000_cpu_vs_iroh",
            large.single.cpu_us / baseline.single.cpu_us,
            None,
        );
    }
}

/// Returns the heap bytes per node after `nodes` nodes have joined, excluding the simulator's own.
fn heap_joined(nodes: usize) -> f64 {
    memory::start();
    let mut net = interbot_net::Net::new(nodes, 1, Lan, PeerToPeer);
    Scenario {
        nodes,
        latency: Lan,
        seed: 1,
    }
    .bootstrap(&mut net);
    let bytes = net.take_heap_per_node();
    memory::stop();
    bytes
}

/// Crashes 80% and 90% of 1,000 nodes, and reports the worst reconnection time over all seeds.
fn compare_mass_failure(report: &mut Report, seeds: u64) {
    for (mode, topology) in [("hub", Hub), ("p2p", PeerToPeer)] {
        let mut partitioned = 0;
        let mut reconnected_s = [0.0, 0.0];
        for seed in 1..=seeds {
            for (index, percent) in [80, 90].into_iter().enumerate() {
                let scenario = Scenario {
                    nodes: 1_000,
                    latency: Wan,
                    seed,
                };
                let mut net = interbot_net::Net::new(1_000, seed, Wan, topology);
                let rng = scenario.bootstrap(&mut net);
                partitioned += usize::from(index == 0 && components(&net, 1_000).0 > 1);
                reconnected_s[index] = scenario
                    .crash(&mut net, rng, percent)
                    .reconnected_s
                    .max(reconnected_s[index]);
            }
        }
        report.figure(format!("crash_80_reconnect_s_{mode}"), reconnected_s[0]);
        report.figure(format!("crash_90_reconnect_s_{mode}"), reconnected_s[1]);
        report.target(
            format!("seconds to reconnect after 80% crash, {mode}, worst"),
            reconnected_s[0],
            60.0,
            NO_TARGET,
        );
        report.target(
            format!("seconds to reconnect after 90% crash, {mode}, worst"),
            reconnected_s[1],
            300.0,
            NO_TARGET,
        );
        report.figure(format!("partitioned_after_join_{mode}"), partitioned as f64);
        report.target(
            format!("runs partitioned after joining, {mode}"),
            partitioned as f64,
            0.0,
            NO_TARGET,
        );
    }
}

/// Measures broadcast delivery to honest members while 80% or 20% of the members refuse to forward
/// broadcasts.
fn measure_withholding(report: &mut Report) {
    for (mode, topology) in [("hub", Hub), ("p2p", PeerToPeer)] {
        for percent in [80, 20] {
            let run = withholding::measure(
                Scenario {
                    nodes: 1_000,
                    latency: Wan,
                    seed: 1,
                },
                topology,
                percent,
            );
            report.figure(format!("withholding_missed_{percent}_{mode}"), run.missed);
            report.figure(
                format!("withholding_slowest_s_{percent}_{mode}"),
                run.slowest_s,
            );
            let case = format!("{percent}% withhold, {mode}");
            report.target(
                format!("seconds until deliveries are on time, {case}"),
                run.recovered_s,
                120.0,
                NO_TARGET,
            );
            report.target(
                format!("seconds for the slowest broadcast, {case}"),
                run.slowest_s,
                6.0,
                NO_TARGET,
            );
        }
    }
}

/// Compares failure detection with foca: false positives under packet loss and pauses, idle
/// traffic, and detection time.
fn compare_impairments(report: &mut Report, idle_bytes: f64) {
    let baseline = foca::measure(Lan, 1);
    let mut net = interbot_net::Net::new(100, 1, Lan, Hub);
    Scenario {
        nodes: 100,
        latency: Lan,
        seed: 1,
    }
    .bootstrap(&mut net);
    let lossy = net.parent_changes(
        Impairment {
            loss_percent: 15,
            paused: 0,
        },
        120,
    );
    let paused = net.parent_changes(
        Impairment {
            loss_percent: 0,
            paused: 4,
        },
        120,
    );
    for (case, value, baseline) in [
        ("lossy", lossy, baseline.lossy),
        ("paused", paused, baseline.paused),
    ] {
        report.figure(format!("parent_changes_{case}"), value as f64);
        report.figure(format!("false_positives_{case}_foca"), baseline as f64);
        report.target(
            format!("unnecessary parent changes, {case}"),
            value as f64,
            50.0,
            NO_TARGET,
        );
    }
    report.figure("idle_bytes_per_minute_foca_lan", baseline.idle_bytes);
    report.ratio(
        "idle_bytes_vs_foca_lan",
        idle_bytes / baseline.idle_bytes,
        Some(1.0 / 7.0),
    );
    let detection_s = full_nodes::measure_failure_detection(1);
    report.figure("link_failure_detection_s", detection_s);
    report.figure("member_failure_detection_s_foca_lan", baseline.detection_s);
    report.target(
        "seconds to detect a link failure, p99",
        detection_s,
        35.0,
        NO_TARGET,
    );
    report.target(
        "idle bytes / foca (LAN configuration)",
        idle_bytes / baseline.idle_bytes,
        1.0 / 7.0,
        NO_TARGET,
    );
    report.figure(
        "idle_bytes_per_minute_foca_wan",
        foca::measure(Wan, 1).idle_bytes,
    );
}

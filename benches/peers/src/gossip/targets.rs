//! The goals that were set for our machines, beside those of others.

use interbot::protocol::overlay::Topology::{self, Hub, PeerToPeer};

use super::interbot_net::{self, Impairment};
use super::scenario::{Measurements, Scenario, components};
use super::sim::Latency::{self, Lan, Wan};
use super::{foca, full_nodes, heads, iroh, median, plumtree, withholding};
use crate::memory;
use crate::report::Report;

const NO_TARGET: f64 = f64::INFINITY;

/// The medians of some communities.
struct Runs(Vec<Measurements>);

impl Runs {
    fn of(seeds: u64, run: impl Fn(u64) -> Measurements) -> Self {
        Self((1..=seeds).map(run).collect())
    }

    fn median(&self, metric: impl Fn(&Measurements) -> f64) -> f64 {
        median(&mut self.0.iter().map(metric).collect::<Vec<_>>())
    }
}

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

/// What a broadcast costs, all in turns: with less noise, and sooner over.
pub(crate) fn compare_cpu() -> Report {
    let mut report = Report::default();
    let mut row = |target: &str, nodes, latency, seeds, metric: fn(&Measurements) -> f64| {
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
        report.figure(format!("{target}_cpu_us"), value);
        for (peer, baseline) in [("plumtree", plumtree), ("iroh", iroh)] {
            report.figure(format!("{target}_cpu_us_{peer}"), baseline);
            report.ratio(format!("{target}_cpu_us_vs_{peer}"), value / baseline, None);
        }
    };
    row("G8", 1_000, Wan, 5, |run| run.random.cpu_us);
    row("G18", 10_000, Lan, 1, |run| run.single.cpu_us);
    report
}

/// `long`: 100 seeds where one exception would be too many, and ten thousand nodes of iroh's.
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
        "G1 copies for each node, hub",
        hub.median(|run| run.random.copies),
        1.02,
        NO_TARGET,
    );
    let head = heads::measure();
    for (target, value, limit) in [
        ("G1_copies_of_a_head", head.copies, 1.02),
        ("G5_checks_of_a_head", head.verifications, 1.02),
        ("G6_bytes_of_a_head", head.bytes, 200.0),
    ] {
        report.figure(target, value);
        report.target(target.replace('_', " "), value, limit, NO_TARGET);
    }
    let mut row = |target: &str, case: &str, limit: f64, metric: fn(&Measurements) -> f64| {
        let name = format!("{target}_{case}");
        let value = p2p.median(metric);
        report.figure(&name, value);
        for (peer, baseline) in [
            ("iroh", iroh.median(metric)),
            ("plumtree", plumtree.median(metric)),
        ] {
            report.figure(format!("{name}_{peer}"), baseline);
            if baseline > 0.0 {
                report.ratio(format!("{name}_vs_{peer}"), value / baseline, None);
            }
        }
        report.target(
            format!("{target} {}", case.replace('_', " ")),
            value,
            limit,
            NO_TARGET,
        );
    };
    row("G2", "copies_one_sender", 1.02, |run| run.single.copies);
    row("G2", "copies_random_senders", 1.30, |run| run.random.copies);
    row("G2", "missed_at_worst", 0.0, |run| {
        1.0 - run.single.reached.min(run.random.reached)
    });
    row("G3", "ms_to_the_last", 700.0, |run| run.random.last_ms);
    row("G7", "idle_bytes_a_minute", 1_500.0, |run| run.idle_bytes);
    row("G8", "cpu_us", 2.5, |run| run.random.cpu_us);
    row("G9", "heap_joined", 6_000.0, |run| run.heap_after_join);
    row("G9", "heap_used", 16_000.0, |run| run.heap_without_windows);
    row("G9", "heap_used_with_windows", NO_TARGET, |run| {
        run.heap_after_traffic
    });
    row("G11", "crash_30_first_missed", 0.02, |run| {
        1.0 - run.crash.first_reached
    });
    row("G11", "crash_30_lost", 0.0, |run| run.crash.lost as f64);

    let full_nodes = median(&mut (1..=3).map(full_nodes::measure).collect::<Vec<_>>());
    report.figure("sim_us_per_node_and_broadcast", full_nodes);
    report.ratio(
        "sim_vs_plumtree",
        full_nodes / plumtree.median(|run| run.random.cpu_us),
        Some(1.0),
    );

    compare_large(&mut report, long);
    compare_mass_failure(&mut report, if long { 100 } else { 5 });
    measure_withholding(&mut report);
    compare_impairments(&mut report, p2p.median(|run| run.idle_bytes));
    report
}

/// Ten thousand nodes, 1 ms apart.
fn compare_large(report: &mut Report, long: bool) {
    let large = run_interbot(10_000, Lan, PeerToPeer, 1);
    report.figure("G4_hops_one_sender", large.single.hops);
    report.figure("G4_hops_random_senders", large.random.hops);
    report.figure("G18_cpu_s", large.single.cpu_us / 100.0);
    report.target(
        "G4 hops to the last of 10,000, one sender",
        large.single.hops,
        11.0,
        NO_TARGET,
    );
    report.target(
        "G4 hops to the last of 10,000, random senders",
        large.random.hops,
        18.0,
        NO_TARGET,
    );
    let [small, big] = [1_000, 10_000].map(heap_joined);
    report.figure("G10_heap_1000", small);
    report.figure("G10_heap_10000", big);
    report.target(
        "G10 heap of a node among 10,000 to that among 1,000",
        big / small,
        1.1,
        NO_TARGET,
    );
    report.target(
        "G18 CPU seconds for a broadcast to 10,000",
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
            "G4_one_sender_vs_iroh",
            large.single.hops / baseline.single.hops,
            None,
        );
        report.ratio(
            "G4_random_senders_vs_iroh",
            large.random.hops / baseline.random.hops,
            None,
        );
        report.ratio(
            "G18_vs_iroh",
            large.single.cpu_us / baseline.single.cpu_us,
            None,
        );
    }
}

/// What a node that joined so many others holds, without anything of the simulator's.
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

/// The worst of many communities.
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
        report.figure(
            format!("G12_s_until_20_percent_hang_together_{mode}"),
            reconnected_s[0],
        );
        report.figure(
            format!("G12_s_until_10_percent_hang_together_{mode}"),
            reconnected_s[1],
        );
        report.target(
            format!("G12 s until 20 % of 1,000 hang together, {mode}, worst"),
            reconnected_s[0],
            60.0,
            NO_TARGET,
        );
        report.target(
            format!("G12 s until 10 % of 1,000 hang together, {mode}, worst"),
            reconnected_s[1],
            300.0,
            NO_TARGET,
        );
        report.figure(format!("G13_islands_{mode}"), partitioned as f64);
        report.target(
            format!("G13 communities in parts after joining, {mode}"),
            partitioned as f64,
            0.0,
            NO_TARGET,
        );
    }
}

/// Members that all at once pass on nothing more: for each honest link four to them, and one for
/// four honest ones.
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
            report.figure(format!("G16_missed_{percent}_{mode}"), run.missed);
            report.figure(format!("G16_slowest_s_{percent}_{mode}"), run.slowest_s);
            let case = format!("{percent} % keep messages back, {mode}");
            report.target(
                format!("G16 s until none is late, {case}"),
                run.recovered_s,
                120.0,
                NO_TARGET,
            );
            report.target(
                format!("G16 s that the slowest takes, {case}"),
                run.slowest_s,
                6.0,
                NO_TARGET,
            );
        }
    }
}

/// A hundred members of whom nobody is gone.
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
        report.figure(format!("G14_{case}"), value as f64);
        report.figure(format!("G14_{case}_foca"), baseline as f64);
        report.target(
            format!("G14 needless changes of parent, {case}"),
            value as f64,
            50.0,
            NO_TARGET,
        );
    }
    report.figure("G7_idle_bytes_a_minute_foca_lan", baseline.idle_bytes);
    report.ratio(
        "G15_idle_bytes_vs_foca_lan",
        idle_bytes / baseline.idle_bytes,
        Some(1.0 / 7.0),
    );
    let detection_s = full_nodes::measure_failure_detection(1);
    report.figure("G15_s_until_a_dead_link_is_noticed", detection_s);
    report.figure(
        "G15_s_until_a_dead_member_is_noticed_foca_lan",
        baseline.detection_s,
    );
    report.target(
        "G15 s until a dead link is noticed, 99 of 100",
        detection_s,
        35.0,
        NO_TARGET,
    );
    report.target(
        "G15 idle bytes to those of foca for a lan",
        idle_bytes / baseline.idle_bytes,
        1.0 / 7.0,
        NO_TARGET,
    );
    report.figure(
        "G7_idle_bytes_a_minute_foca_wan",
        foca::measure(Wan, 1).idle_bytes,
    );
}

//! The goals that were set for our machines, beside those of others.

use interbot::protocol::overlay::Topology::{self, Hub, PeerToPeer};

use super::ours::{self, Trouble};
use super::scenario::{Scenario, Seen, islands};
use super::sim::Latency::{self, Lan, Wan};
use super::{foca, heads, iroh, median, plumtree, traitors, whole};
use crate::memory;
use crate::report::Report;

const NONE: f64 = f64::INFINITY;

/// The medians of some communities.
struct Found(Vec<Seen>);

impl Found {
    fn of(seeds: u64, run: impl Fn(u64) -> Seen) -> Self {
        Self((1..=seeds).map(run).collect())
    }

    fn get(&self, what: impl Fn(&Seen) -> f64) -> f64 {
        median(&mut self.0.iter().map(what).collect::<Vec<_>>())
    }
}

fn ours(nodes: usize, latency: Latency, topology: Topology, seed: u64) -> Seen {
    Scenario {
        nodes,
        latency,
        seed,
    }
    .run(30, || ours::Net::new(nodes, seed, latency, topology))
}

/// What a broadcast costs, all in turns: with less noise, and sooner over.
pub(crate) fn compare_cpu() -> Report {
    let mut report = Report::default();
    let mut row = |goal: &str, nodes, latency, seeds, what: fn(&Seen) -> f64| {
        let mut spent = [const { Vec::new() }; 3];
        for seed in 1..=seeds {
            let scenario = Scenario {
                nodes,
                latency,
                seed,
            };
            spent[0].push(what(
                &scenario.run(0, || ours::Net::new(nodes, seed, latency, PeerToPeer)),
            ));
            spent[1].push(what(
                &scenario.run(0, || plumtree::Net::new(nodes, seed, latency)),
            ));
            spent[2].push(what(
                &scenario.run(0, || iroh::Net::new(nodes, seed, latency)),
            ));
        }
        let [ours, plumtree, iroh] = spent.each_mut().map(|all| median(all));
        report.figure(format!("{goal}_cpu_us"), ours);
        for (peer, theirs) in [("plumtree", plumtree), ("iroh", iroh)] {
            report.figure(format!("{goal}_cpu_us_{peer}"), theirs);
            report.ratio(format!("{goal}_cpu_us_vs_{peer}"), ours / theirs, None);
        }
    };
    row("G8", 1_000, Wan, 5, |seen| seen.random.cpu_us);
    row("G18", 10_000, Lan, 1, |seen| seen.single.cpu_us);
    report
}

/// `long`: 100 seeds where one exception would be too many, and ten thousand nodes of iroh's.
pub(crate) fn compare(long: bool) -> Report {
    let mut report = Report::default();
    let hub = Found::of(3, |seed| ours(1_000, Wan, Hub, seed));
    let equals = Found::of(3, |seed| ours(1_000, Wan, PeerToPeer, seed));
    let scenario = |seed| Scenario {
        nodes: 1_000,
        latency: Wan,
        seed,
    };
    let plumtree = Found::of(3, |seed| {
        scenario(seed).run(30, || plumtree::Net::new(1_000, seed, Wan))
    });
    let iroh = Found::of(3, |seed| {
        scenario(seed).run(30, || iroh::Net::new(1_000, seed, Wan))
    });

    report.goal(
        "G1 copies for each node, hub",
        hub.get(|seen| seen.random.copies),
        1.02,
        NONE,
    );
    let head = heads::measure();
    for (goal, value, bar) in [
        ("G1_copies_of_a_head", head.copies, 1.02),
        ("G5_checks_of_a_head", head.checks, 1.02),
        ("G6_bytes_of_a_head", head.bytes, 200.0),
    ] {
        report.figure(goal, value);
        report.goal(goal.replace('_', " "), value, bar, NONE);
    }
    let mut row = |goal: &str, case: &str, bar: f64, what: fn(&Seen) -> f64| {
        let name = format!("{goal}_{case}");
        let value = equals.get(what);
        report.figure(&name, value);
        for (peer, theirs) in [("iroh", iroh.get(what)), ("plumtree", plumtree.get(what))] {
            report.figure(format!("{name}_{peer}"), theirs);
            if theirs > 0.0 {
                report.ratio(format!("{name}_vs_{peer}"), value / theirs, None);
            }
        }
        report.goal(
            format!("{goal} {}", case.replace('_', " ")),
            value,
            bar,
            NONE,
        );
    };
    row("G2", "copies_one_sender", 1.02, |seen| seen.single.copies);
    row("G2", "copies_random_senders", 1.30, |seen| {
        seen.random.copies
    });
    row("G2", "missed_at_worst", 0.0, |seen| {
        1.0 - seen.single.reached.min(seen.random.reached)
    });
    row("G3", "ms_to_the_last", 700.0, |seen| seen.random.last_ms);
    row("G7", "idle_bytes_a_minute", 1_500.0, |seen| seen.idle_bytes);
    row("G8", "cpu_us", 2.5, |seen| seen.random.cpu_us);
    row("G9", "heap_joined", 6_000.0, |seen| seen.joined_bytes);
    row("G9", "heap_used", 16_000.0, |seen| seen.lean_bytes);
    row("G9", "heap_used_with_windows", NONE, |seen| seen.used_bytes);
    row("G11", "crash_30_first_missed", 0.02, |seen| {
        1.0 - seen.crash.first_reached
    });
    row("G11", "crash_30_lost", 0.0, |seen| seen.crash.lost as f64);

    let whole = median(&mut (1..=3).map(whole::measure).collect::<Vec<_>>());
    report.figure("sim_us_per_node_and_broadcast", whole);
    report.ratio(
        "sim_vs_plumtree",
        whole / plumtree.get(|seen| seen.random.cpu_us),
        Some(1.0),
    );

    compare_large(&mut report, long);
    compare_survivors(&mut report, if long { 100 } else { 5 });
    measure_traitors(&mut report);
    compare_trouble(&mut report, equals.get(|seen| seen.idle_bytes));
    report
}

/// Ten thousand nodes, 1 ms apart.
fn compare_large(report: &mut Report, long: bool) {
    let large = ours(10_000, Lan, PeerToPeer, 1);
    report.figure("G4_hops_one_sender", large.single.hops);
    report.figure("G4_hops_random_senders", large.random.hops);
    report.figure("G18_cpu_s", large.single.cpu_us / 100.0);
    report.goal(
        "G4 hops to the last of 10,000, one sender",
        large.single.hops,
        11.0,
        NONE,
    );
    report.goal(
        "G4 hops to the last of 10,000, random senders",
        large.random.hops,
        18.0,
        NONE,
    );
    let [small, big] = [1_000, 10_000].map(heap_joined);
    report.figure("G10_heap_1000", small);
    report.figure("G10_heap_10000", big);
    report.goal(
        "G10 heap of a node among 10,000 to that among 1,000",
        big / small,
        1.1,
        NONE,
    );
    report.goal(
        "G18 CPU seconds for a broadcast to 10,000",
        large.single.cpu_us / 100.0,
        0.06,
        NONE,
    );
    if long {
        let scenario = Scenario {
            nodes: 10_000,
            latency: Lan,
            seed: 1,
        };
        let theirs = scenario.run(30, || iroh::Net::new(10_000, 1, Lan));
        report.ratio(
            "G4_one_sender_vs_iroh",
            large.single.hops / theirs.single.hops,
            None,
        );
        report.ratio(
            "G4_random_senders_vs_iroh",
            large.random.hops / theirs.random.hops,
            None,
        );
        report.ratio(
            "G18_vs_iroh",
            large.single.cpu_us / theirs.single.cpu_us,
            None,
        );
    }
}

/// What a node that joined so many others holds, without anything of the simulator's.
fn heap_joined(nodes: usize) -> f64 {
    memory::start();
    let mut net = ours::Net::new(nodes, 1, Lan, PeerToPeer);
    Scenario {
        nodes,
        latency: Lan,
        seed: 1,
    }
    .form(&mut net);
    let bytes = net.weigh();
    memory::stop();
    bytes
}

/// The worst of many communities.
fn compare_survivors(report: &mut Report, seeds: u64) {
    for (mode, topology) in [("hub", Hub), ("p2p", PeerToPeer)] {
        let mut split = 0;
        let mut joined_s = [0.0, 0.0];
        for seed in 1..=seeds {
            for (at, percent) in [80, 90].into_iter().enumerate() {
                let scenario = Scenario {
                    nodes: 1_000,
                    latency: Wan,
                    seed,
                };
                let mut net = ours::Net::new(1_000, seed, Wan, topology);
                let random = scenario.form(&mut net);
                split += usize::from(at == 0 && islands(&net, 1_000).0 > 1);
                joined_s[at] = scenario
                    .crash(&mut net, random, percent)
                    .joined_s
                    .max(joined_s[at]);
            }
        }
        report.figure(
            format!("G12_s_until_20_percent_hang_together_{mode}"),
            joined_s[0],
        );
        report.figure(
            format!("G12_s_until_10_percent_hang_together_{mode}"),
            joined_s[1],
        );
        report.goal(
            format!("G12 s until 20 % of 1,000 hang together, {mode}, worst"),
            joined_s[0],
            60.0,
            NONE,
        );
        report.goal(
            format!("G12 s until 10 % of 1,000 hang together, {mode}, worst"),
            joined_s[1],
            300.0,
            NONE,
        );
        report.figure(format!("G13_islands_{mode}"), split as f64);
        report.goal(
            format!("G13 communities in parts after joining, {mode}"),
            split as f64,
            0.0,
            NONE,
        );
    }
}

/// Members that all at once pass on nothing more: for each honest link four to them, and one for four honest ones.
fn measure_traitors(report: &mut Report) {
    for (mode, topology) in [("hub", Hub), ("p2p", PeerToPeer)] {
        for percent in [80, 20] {
            let seen = traitors::measure(
                Scenario {
                    nodes: 1_000,
                    latency: Wan,
                    seed: 1,
                },
                topology,
                percent,
            );
            report.figure(format!("G16_missed_{percent}_{mode}"), seen.missed);
            report.figure(format!("G16_slowest_s_{percent}_{mode}"), seen.slowest_s);
            let case = format!("{percent} % keep messages back, {mode}");
            report.goal(
                format!("G16 s until none is late, {case}"),
                seen.clean_s,
                120.0,
                NONE,
            );
            report.goal(
                format!("G16 s that the slowest takes, {case}"),
                seen.slowest_s,
                6.0,
                NONE,
            );
        }
    }
}

/// A hundred members of whom nobody is gone.
fn compare_trouble(report: &mut Report, idle_bytes: f64) {
    let theirs = foca::measure(Lan, 1);
    let mut net = ours::Net::new(100, 1, Lan, Hub);
    Scenario {
        nodes: 100,
        latency: Lan,
        seed: 1,
    }
    .form(&mut net);
    let lossy = net.moves(
        Trouble {
            loss_percent: 15,
            paused: 0,
        },
        120,
    );
    let paused = net.moves(
        Trouble {
            loss_percent: 0,
            paused: 4,
        },
        120,
    );
    for (case, ours, theirs) in [
        ("lossy", lossy, theirs.lossy),
        ("paused", paused, theirs.paused),
    ] {
        report.figure(format!("G14_{case}"), ours as f64);
        report.figure(format!("G14_{case}_foca"), theirs as f64);
        report.goal(
            format!("G14 needless changes of parent, {case}"),
            ours as f64,
            50.0,
            NONE,
        );
    }
    report.figure("G7_idle_bytes_a_minute_foca_lan", theirs.idle_bytes);
    report.ratio(
        "G15_idle_bytes_vs_foca_lan",
        idle_bytes / theirs.idle_bytes,
        Some(1.0 / 7.0),
    );
    let noticed = whole::measure_silence(1);
    report.figure("G15_s_until_a_dead_link_is_noticed", noticed);
    report.figure(
        "G15_s_until_a_dead_member_is_noticed_foca_lan",
        theirs.noticed_s,
    );
    report.goal(
        "G15 s until a dead link is noticed, 99 of 100",
        noticed,
        35.0,
        NONE,
    );
    report.goal(
        "G15 idle bytes to those of foca for a lan",
        idle_bytes / theirs.idle_bytes,
        1.0 / 7.0,
        NONE,
    );
    report.figure(
        "G7_idle_bytes_a_minute_foca_wan",
        foca::measure(Wan, 1).idle_bytes,
    );
}

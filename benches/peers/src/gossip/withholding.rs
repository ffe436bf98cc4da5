//! Members who behave for a while, and then all at once pass on nothing more: the covert flash of
//! GossipSub's evaluation (Vyzovitis and others, 2020).

use interbot::protocol::overlay::Topology;

use super::interbot_net::Net;
use super::scenario::Scenario;
use super::sim::{GossipNetwork, SECOND};

/// Messages of the honest after that, one a second.
const MESSAGES: u64 = 300;
/// Later than this is late.
const LATE_S: f64 = 6.0;

/// What became of these messages, among the honest.
#[derive(Clone, Copy, Debug)]
pub(super) struct WithholdingStats {
    /// The share of those that should have got one and never did.
    pub(super) missed: f64,
    /// The longest that one took to come to everybody; infinite when one never did.
    pub(super) slowest_s: f64,
    /// From when on each came to everybody in time; infinite when the last one did not.
    pub(super) recovered_s: f64,
}

pub(super) fn measure(scenario: Scenario, topology: Topology, percent: usize) -> WithholdingStats {
    let Scenario {
        nodes,
        latency,
        seed,
    } = scenario;
    let mut net = Net::new(nodes, seed, latency, topology);
    let mut rng = scenario.bootstrap(&mut net);
    scenario.broadcast_series(&mut net, 1, 100, || rng.below(nodes));
    let honest = net.start_withholding(percent);
    let started = net.now();
    let sent = |number: u64| started + number * SECOND;
    for number in 0..MESSAGES {
        net.broadcast(honest[rng.below(honest.len())], 10_000 + number);
        net.run(sent(number + 1));
    }
    net.run(net.now() + 300 * SECOND);
    let mut stats = WithholdingStats {
        missed: 0.0,
        slowest_s: 0.0,
        recovered_s: 0.0,
    };
    for number in 0..MESSAGES {
        let (reached, last) = net.progress().all[&(10_000 + number)];
        stats.missed += (honest.len() - reached) as f64 / (honest.len() as u64 * MESSAGES) as f64;
        let latency_s = if reached < honest.len() {
            f64::INFINITY
        } else {
            (last - sent(number)) as f64 / SECOND as f64
        };
        stats.slowest_s = stats.slowest_s.max(latency_s);
        if latency_s > LATE_S {
            stats.recovered_s = if number + 1 < MESSAGES {
                (number + 1) as f64
            } else {
                f64::INFINITY
            };
        }
    }
    stats
}

//! Measures the covert flash attack, in which members behave correctly at first and then all stop
//! forwarding at the same time (Vyzovitis et al., "GossipSub: Attack-Resilient Message Propagation
//! in the Filecoin and ETH2.0 Networks", 2020).

use interbot::internal::protocol::overlay::Topology;

use super::interbot_net::Net;
use super::scenario::Scenario;
use super::sim::{GossipNetwork, SECOND};

/// The number of broadcasts that honest members send, at one per second, while the attackers refuse
/// to forward them.
const MESSAGES: u64 = 300;
/// A broadcast is late if it takes more than this many seconds to reach all honest members.
const LATE_S: f64 = 6.0;

/// Broadcast delivery statistics for the honest members while the attackers refuse to forward
/// broadcasts.
#[derive(Clone, Copy, Debug)]
pub(super) struct WithholdingStats {
    /// The fraction of broadcast deliveries to honest members that never happened because of the
    /// attack.
    pub(super) missed: f64,
    /// The longest time in seconds that a broadcast took to reach all honest members, or infinity
    /// if one never did.
    pub(super) slowest_s: f64,
    /// The seconds from the start of the withholding attack until all further broadcasts reached
    /// every honest member on time, or infinity if even the last broadcast was late.
    pub(super) recovered_s: f64,
}

/// Simulates an attack in which `percent` of the members suddenly stop forwarding broadcasts, and
/// measures delivery to the others.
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

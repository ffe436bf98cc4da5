//! Members who behave for a while, and then all at once pass on nothing more: the covert flash of GossipSub's evaluation
//! (Vyzovitis and others, 2020).

use interbot::protocol::overlay::Topology;

use super::ours::Net;
use super::scenario::Scenario;
use super::sim::{Overlay, SECOND};

/// Messages of the honest after that, one a second.
const MESSAGES: u64 = 300;
/// Later than this is late.
const LATE_S: f64 = 6.0;

/// What became of these messages, among the honest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Betrayed {
    /// The share of those that should have got one and never did.
    pub(super) missed: f64,
    /// The longest that one took to come to everybody; infinite when one never did.
    pub(super) slowest_s: f64,
    /// From when on each came to everybody in time; infinite when the last one did not.
    pub(super) clean_s: f64,
}

pub(super) fn measure(scenario: Scenario, topology: Topology, percent: usize) -> Betrayed {
    let Scenario {
        nodes,
        latency,
        seed,
    } = scenario;
    let mut net = Net::new(nodes, seed, latency, topology);
    let mut random = scenario.form(&mut net);
    scenario.speak(&mut net, 1, 100, || random.below(nodes));
    let honest = net.betray(percent);
    let began = net.now();
    let sent = |number: u64| began + number * SECOND;
    for number in 0..MESSAGES {
        net.broadcast(honest[random.below(honest.len())], 10_000 + number);
        net.run(sent(number + 1));
    }
    net.run(net.now() + 300 * SECOND);
    let mut seen = Betrayed {
        missed: 0.0,
        slowest_s: 0.0,
        clean_s: 0.0,
    };
    for number in 0..MESSAGES {
        let (reached, last) = net.progress().all[&(10_000 + number)];
        seen.missed += (honest.len() - reached) as f64 / (honest.len() as u64 * MESSAGES) as f64;
        let took = if reached < honest.len() {
            f64::INFINITY
        } else {
            (last - sent(number)) as f64 / SECOND as f64
        };
        seen.slowest_s = seen.slowest_s.max(took);
        if took > LATE_S {
            seen.clean_s = if number + 1 < MESSAGES {
                (number + 1) as f64
            } else {
                f64::INFINITY
            };
        }
    }
    seen
}

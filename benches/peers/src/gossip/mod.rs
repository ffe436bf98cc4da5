//! Compares broadcast and overlay maintenance with other gossip libraries, in a discrete-event
//! simulation.
//!
//! Each library implements [`sim::GossipNetwork`] and runs through the same
//! [`scenario::Scenario`]. The entry point is [`compare`].

mod foca;
mod full_nodes;
mod heads;
mod interbot_net;
mod iroh;
mod plumtree;
mod scenario;
mod sim;
mod targets;
mod withholding;

use rustix::time::{ClockId, clock_gettime};

pub(crate) use sim::splitmix;
pub(crate) use targets::{compare, compare_cpu};

/// The payload size of each broadcast in the gossip benchmarks, in bytes.
const PAYLOAD_BYTES: usize = 200;

/// Returns the CPU time that the current thread has used, in microseconds.
fn cpu_us() -> f64 {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    now.tv_sec as f64 * 1e6 + now.tv_nsec as f64 / 1e3
}

fn median(values: &mut [f64]) -> f64 {
    percentile(values, 50)
}

/// Sorts `values` and returns the given percentile, which must be below 100.
fn percentile(values: &mut [f64], percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

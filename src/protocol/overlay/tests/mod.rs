//! Overlay tests: a single state machine, simulated networks, and the wire format.

mod convergence;
mod eclipse;
mod network;
mod second_hand;
mod steps;
mod wire;

use alloc::string::ToString;

use super::*;
use crate::identity::Identity;

fn id(index: usize) -> BotId {
    Identity::numbered(u8::try_from(index).expect("index fits in a byte")).id()
}

fn contact(index: usize, free_slots: u8) -> Contact {
    Contact {
        id: id(index),
        addresses: index.to_string().as_str().into(),
        free_slots,
    }
}

const fn secs(secs: u64) -> Instant {
    Instant::from_millis(secs * 1_000)
}

/// Creates the overlay state machine of the test member with number `index`. The member's network
/// address is that number as a string.
fn machine(index: usize, topology: Topology, members: &Arc<BTreeSet<BotId>>, seed: u64) -> Overlay {
    let mut rng_seed = [0; 32];
    rng_seed[..8].copy_from_slice(&(seed << 16 | index as u64).to_be_bytes());
    let config = OverlayConfig {
        topology,
        address: Some(index.to_string()),
        children: 8,
        preferred: BTreeSet::new(),
    };
    let mut overlay = Overlay::new(id(index), config, rng_seed, Instant::ZERO);
    overlay.set_members(Instant::ZERO, members.clone());
    overlay
}

fn members(count: usize) -> Arc<BTreeSet<BotId>> {
    Arc::new((0..count).map(id).collect())
}

//! The machine alone, then many of them.

mod net;
mod silence;
mod steps;
mod wire;

use alloc::string::ToString;

use super::*;
use crate::identity::Identity;

fn id(at: usize) -> BotId {
    Identity::numbered(u8::try_from(at).expect("a few")).id()
}

fn contact(at: usize, free: u8) -> Contact {
    Contact {
        id: id(at),
        address: at.to_string(),
        free,
    }
}

const fn secs(secs: u64) -> Instant {
    Instant::from_millis(secs * 1_000)
}

fn machine(at: usize, topology: Topology, members: &Arc<BTreeSet<BotId>>, seed: u64) -> Neighbours {
    let mut draw = [0; 32];
    draw[..8].copy_from_slice(&(seed << 16 | at as u64).to_be_bytes());
    let config = NeighbourConfig {
        topology,
        address: Some(at.to_string()),
        children: 8,
        preferred: BTreeSet::new(),
    };
    let mut neighbours = Neighbours::new(id(at), config, draw, Instant::ZERO);
    neighbours.set_members(Instant::ZERO, members.clone());
    neighbours
}

fn members(count: usize) -> Arc<BTreeSet<BotId>> {
    Arc::new((0..count).map(id).collect())
}

//! Which simulated hosts can reach each other, at which addresses, and over what paths.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::network::BotRef;
use super::path::{Latency, Line, PathConfig};
use super::routes::AddressRoute;

/// The network between the hosts, which are identified by the indices of their bots.
#[derive(Default)]
pub(super) struct Topology {
    default_path: PathConfig,
    /// The paths that override the default, by `(from, to)`.
    paths: BTreeMap<(usize, usize), PathConfig>,
    /// The line on which each bot sends.
    uplinks: Vec<Line>,
    /// The line on which each bot receives.
    downlinks: Vec<Line>,
    /// The addresses whose route is not the default.
    routes: BTreeMap<String, AddressRoute>,
    /// The partition number of each bot. Only bots with the same number can communicate.
    partitions: Vec<usize>,
    /// The pairs of bot indices `(from, to)` for which traffic is blocked in that direction.
    blocked: BTreeSet<(usize, usize)>,
}

impl Topology {
    /// Adds a host to the partition of the bots that [`partition`](Self::partition) has not listed.
    pub(super) fn add_host(&mut self) {
        self.partitions.push(0);
        self.uplinks.push(Line::default());
        self.downlinks.push(Line::default());
    }

    pub(super) fn default_latency(&self) -> Latency {
        self.default_path.latency
    }

    pub(super) fn set_default_latency(&mut self, latency: Latency) {
        self.default_path.latency = latency;
    }

    pub(super) fn set_default_path(&mut self, path: PathConfig) {
        self.default_path = path;
    }

    pub(super) fn path(&self, from: usize, to: usize) -> PathConfig {
        *self.paths.get(&(from, to)).unwrap_or(&self.default_path)
    }

    pub(super) fn set_path(&mut self, from: usize, to: usize, path: PathConfig) {
        self.paths.insert((from, to), path);
    }

    /// Returns the lines that bytes from `from` to `to` pass.
    pub(super) fn lines(&mut self, from: usize, to: usize) -> [&mut Line; 2] {
        [&mut self.uplinks[from], &mut self.downlinks[to]]
    }

    pub(super) fn set_uplink(&mut self, bot: usize, bytes_per_second: Option<u32>) {
        self.uplinks[bot].bytes_per_second = bytes_per_second;
    }

    pub(super) fn set_downlink(&mut self, bot: usize, bytes_per_second: Option<u32>) {
        self.downlinks[bot].bytes_per_second = bytes_per_second;
    }

    /// Returns the route that was set for `address`, or `None` if it has the default one.
    pub(super) fn route(&self, address: &str) -> Option<AddressRoute> {
        self.routes.get(address).copied()
    }

    pub(super) fn set_route(&mut self, address: String, route: AddressRoute) {
        self.routes.insert(address, route);
    }

    /// Returns `true` if no network partition or one-way block stops traffic from `from` to `to`.
    pub(super) fn is_reachable(&self, from: usize, to: usize) -> bool {
        self.partitions[from] == self.partitions[to]
            && (self.blocked.is_empty() || !self.blocked.contains(&(from, to)))
    }

    /// Replaces the partitions. All unlisted bots form one more.
    pub(super) fn partition(&mut self, partitions: &[&[BotRef]]) {
        self.partitions.fill(0);
        for (index, partition) in partitions.iter().enumerate() {
            for bot in *partition {
                self.partitions[bot.0] = index + 1;
            }
        }
    }

    pub(super) fn block(&mut self, from: usize, to: usize) {
        self.blocked.insert((from, to));
    }

    pub(super) fn unblock(&mut self, from: usize, to: usize) {
        self.blocked.remove(&(from, to));
    }

    /// Removes all partitions and blocks.
    pub(super) fn heal(&mut self) {
        self.partitions.fill(0);
        self.blocked.clear();
    }
}

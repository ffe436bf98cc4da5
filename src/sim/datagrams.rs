//! An unreliable datagram network, for testing protocols that run over UDP.

use alloc::collections::BinaryHeap;
use core::cmp::Reverse;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::path::Latency;
use crate::crypto::Random;
use crate::time::Instant;

/// The latency, loss, duplication and MTU of a [`DatagramNetwork`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatagramConfig {
    /// One-way latency. A variable latency reorders datagrams.
    pub latency: Latency,
    /// Probability that a datagram is lost, in parts per million.
    #[serde(default)]
    pub loss_ppm: u32,
    /// Probability that a datagram is delivered twice, in parts per million.
    #[serde(default)]
    pub duplicate_ppm: u32,
    /// Maximum payload size in bytes. Larger datagrams are dropped.
    #[serde(default = "ethernet_mtu")]
    pub mtu: usize,
}

const fn ethernet_mtu() -> usize {
    // 1,500 bytes minus the IPv4 and UDP headers.
    1472
}

impl Default for DatagramConfig {
    /// Returns a latency of 10 to 50 ms, no loss or duplication, and an MTU of 1,472 bytes.
    fn default() -> Self {
        let latency = Latency::Uniform {
            min_ms: 10,
            max_ms: 50,
        };
        Self {
            latency,
            loss_ppm: 0,
            duplicate_ppm: 0,
            mtu: ethernet_mtu(),
        }
    }
}

/// A datagram that the simulated network delivers, with its arrival time and addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Datagram {
    /// The virtual time at which the datagram arrives.
    pub at: Instant,
    /// The datagram's position in send order, which breaks ties between simultaneous arrivals. A
    /// duplicated datagram has the same number as the original.
    seq: u64,
    /// Address of the sender.
    pub from: usize,
    /// Address of the receiver.
    pub to: usize,
    /// The datagram's payload.
    pub bytes: Bytes,
}

/// A simulated unreliable network that carries datagrams between integer addresses in virtual time.
///
/// The same seed and the same sends always produce the same arrivals.
///
/// # Examples
///
/// ```
/// use interbot::Instant;
/// use interbot::sim::{DatagramConfig, DatagramNetwork};
///
/// let config = DatagramConfig { loss_ppm: 500_000, ..DatagramConfig::default() };
/// let mut net = DatagramNetwork::new(1, config);
/// for n in 0..100u8 {
///     net.send(Instant::ZERO, 0, 1, vec![n].into());
/// }
/// let mut arrived = 0;
/// while let Some(datagram) = net.next(Instant::from_millis(50)) {
///     assert_eq!((datagram.from, datagram.to), (0, 1));
///     arrived += 1;
/// }
/// assert!((30..70).contains(&arrived));
/// ```
#[derive(Debug)]
pub struct DatagramNetwork {
    config: DatagramConfig,
    rng: Random,
    last_seq: u64,
    in_flight: BinaryHeap<Reverse<Datagram>>,
}

impl DatagramNetwork {
    /// Creates a network with no datagrams in flight.
    #[must_use]
    pub fn new(seed: u64, config: DatagramConfig) -> Self {
        let mut seed_bytes = [0xda; 32];
        seed_bytes[..8].copy_from_slice(&seed.to_be_bytes());
        Self {
            config,
            rng: Random::derive(&seed_bytes, "datagrams"),
            last_seq: 0,
            in_flight: BinaryHeap::new(),
        }
    }

    /// Sends a datagram. The sender is not notified if it is lost.
    pub fn send(&mut self, now: Instant, from: usize, to: usize, bytes: Bytes) {
        self.last_seq += 1;
        let lost = self.chance(self.config.loss_ppm) || bytes.len() > self.config.mtu;
        let copies = if lost {
            0
        } else {
            1 + usize::from(self.chance(self.config.duplicate_ppm))
        };
        for _ in 0..copies {
            let at = now + self.config.latency.sample(&mut self.rng);
            let datagram = Datagram {
                at,
                seq: self.last_seq,
                from,
                to,
                bytes: bytes.clone(),
            };
            self.in_flight.push(Reverse(datagram));
        }
    }

    /// Removes and returns the next datagram that arrives at or before `until`.
    pub fn next(&mut self, until: Instant) -> Option<Datagram> {
        if self.wake_at()? > until {
            return None;
        }
        self.in_flight.pop().map(|Reverse(datagram)| datagram)
    }

    /// Returns the time of the next arrival, or `None` if no datagram is in flight.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        self.in_flight.peek().map(|Reverse(datagram)| datagram.at)
    }

    fn chance(&mut self, ppm: u32) -> bool {
        self.rng.below(1_000_000) < u64::from(ppm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrivals(seed: u64, config: DatagramConfig) -> Vec<(Instant, u8)> {
        let mut net = DatagramNetwork::new(seed, config);
        for n in 0..200u8 {
            net.send(Instant::from_millis(u64::from(n)), 3, 4, vec![n].into());
        }
        core::iter::from_fn(|| net.next(Instant::from_millis(10_000)))
            .map(|d| (d.at, d.bytes[0]))
            .collect()
    }

    #[test]
    fn lossy_network_drops_duplicates_and_reorders_deterministically() {
        let lossy = DatagramConfig {
            loss_ppm: 200_000,
            duplicate_ppm: 200_000,
            ..DatagramConfig::default()
        };
        let run = arrivals(1, lossy);
        assert_eq!(run, arrivals(1, lossy));
        assert_ne!(run, arrivals(2, lossy));
        assert!(
            run.windows(2).all(|pair| pair[0].0 <= pair[1].0),
            "arrivals must be sorted by time"
        );
        assert!(
            run.windows(2).any(|pair| pair[0].1 > pair[1].1),
            "some datagrams must be reordered"
        );
        let distinct: std::collections::BTreeSet<u8> = run.iter().map(|(_, n)| *n).collect();
        assert!((130..190).contains(&distinct.len()) && run.len() > distinct.len() + 10);
    }

    #[test]
    fn lossless_network_drops_only_oversized_datagrams() {
        assert_eq!(arrivals(1, DatagramConfig::default()).len(), 200);
        let mut net = DatagramNetwork::new(1, DatagramConfig::default());
        net.send(Instant::ZERO, 0, 1, vec![0; 1473].into());
        assert_eq!(
            (net.wake_at(), net.next(Instant::from_millis(1_000))),
            (None, None)
        );
        net.send(Instant::ZERO, 0, 1, vec![0; 1472].into());
        assert_eq!(net.next(Instant::ZERO), None);
        assert!(net.next(Instant::from_millis(50)).is_some());
    }
}

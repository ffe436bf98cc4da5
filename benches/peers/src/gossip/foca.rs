//! Simulates foca, an implementation of SWIM with suspicion, as a baseline for failure detection.

use std::convert::Infallible;
use std::num::NonZeroU32;

use bytes::Bytes;
use foca::{
    AccumulatingRuntime, BroadcastHandler, Config, Foca, Identity, Invalidates, OwnedNotification,
    PostcardCodec, Timer,
};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::percentile;
use super::sim::{EventQueue, Latency, MS, Rng, SECOND};

const NODES: usize = 100;

/// A member's identity: a key, and an incarnation number that increases each time it rejoins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Id {
    key: [u8; 32],
    incarnation: u16,
}

impl Id {
    fn new(node_index: usize) -> Self {
        let mut key = [0xa5; 32];
        key[..8].copy_from_slice(&(node_index as u64).to_be_bytes());
        Self {
            key,
            incarnation: 0,
        }
    }

    /// Returns the index of the simulated node, which is encoded in this identity's key.
    fn index(&self) -> usize {
        usize::try_from(u64::from_be_bytes(
            *self.key.first_chunk().expect("a key has at least 8 bytes"),
        ))
        .expect("a node index fits in usize")
    }
}

impl Identity for Id {
    type Addr = [u8; 32];

    fn renew(&self) -> Option<Self> {
        Some(Self {
            incarnation: self.incarnation + 1,
            ..*self
        })
    }

    fn addr(&self) -> [u8; 32] {
        self.key
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.incarnation > other.incarnation
    }
}

/// A foca broadcast handler that ignores all application broadcasts, because only failure detection
/// is measured.
struct NoBroadcasts;

struct NoKey;

impl Invalidates for NoKey {
    fn invalidates(&self, _: &Self) -> bool {
        true
    }
}

impl BroadcastHandler<Id> for NoBroadcasts {
    type Key = NoKey;
    type Error = Infallible;

    fn receive_item(&mut self, _: &[u8], _: Option<&Id>) -> Result<Option<NoKey>, Infallible> {
        Ok(None)
    }
}

type FocaNode = Foca<Id, PostcardCodec, StdRng, NoBroadcasts>;

/// An event, such as a packet or a timer, that the simulator has scheduled for one foca node.
enum Input {
    Message(Bytes),
    Timer(Timer<Id>),
    Rejoin,
}

/// The measured traffic and accuracy of the foca crate's SWIM failure detector with 100 members.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SwimMeasurements {
    /// The bytes that each member's failure detector sends per minute while the network is idle.
    pub(super) idle_bytes: f64,
    /// The number of false failure notifications in 120 s with 15% packet loss.
    pub(super) lossy: usize,
    /// The number of false failure notifications in 120 s while four members pause for 16 s of
    /// every 17 s.
    pub(super) paused: usize,
    /// The 99th percentile of the time until a member detects a crash, in seconds.
    pub(super) detection_s: f64,
}

struct Net {
    nodes: Vec<FocaNode>,
    queue: EventQueue<(usize, Input)>,
    latency: Latency,
    rng: Rng,
    loss_percent: usize,
    /// Simulated nodes with an index below this number stall for 16 s of every 17 s, to provoke
    /// false failure detections.
    paused: usize,
    /// The number of crashed nodes in the simulation, which are those with the lowest indices.
    crashed: usize,
    bytes: u64,
    /// The simulated time of each notification in which a foca node declared a member down.
    down: Vec<u64>,
}

/// Measures foca's failure detector by simulating 100 members through an idle period, packet loss,
/// process pauses and five crashes.
pub(super) fn measure(latency: Latency, seed: u64) -> SwimMeasurements {
    let count = NonZeroU32::new(NODES as u32).expect("NODES is not zero");
    let config = if latency == Latency::Wan {
        Config::new_wan(count)
    } else {
        Config::new_lan(count)
    };
    let node = |node_index: usize| {
        let rng = StdRng::seed_from_u64(seed * 1_000_003 + node_index as u64);
        Foca::with_custom_broadcast(
            Id::new(node_index),
            config.clone(),
            rng,
            PostcardCodec,
            NoBroadcasts,
        )
    };
    let mut net = Net {
        nodes: (0..NODES).map(node).collect(),
        queue: EventQueue::new(),
        latency,
        rng: Rng(seed ^ 5),
        loss_percent: 0,
        paused: 0,
        crashed: 0,
        bytes: 0,
        down: Vec::new(),
    };
    for node_index in 1..NODES {
        let contact = Id::new(net.rng.below(node_index));
        net.with_node(node_index, |node, runtime| {
            node.announce(contact, runtime)
                .expect("the announcement can be encoded")
        });
        net.run(20 * MS);
    }
    net.run(300 * SECOND);
    net.bytes = 0;
    net.run(60 * SECOND);
    let idle_bytes = net.bytes as f64 / NODES as f64;
    let mut count = |loss_percent, paused| {
        (net.loss_percent, net.paused) = (loss_percent, paused);
        net.down.clear();
        net.run(120 * SECOND);
        (net.loss_percent, net.paused) = (0, 0);
        let false_positives = net.down.len();
        net.run(60 * SECOND);
        false_positives
    };
    let (lossy, paused) = (count(15, 0), count(0, 4));
    net.run(300 * SECOND);
    let crashed_at = net.queue.now;
    net.crashed = 5;
    net.down.clear();
    net.run(300 * SECOND);
    let mut detection_times: Vec<f64> = net
        .down
        .iter()
        .map(|time| (time - crashed_at) as f64 / SECOND as f64)
        .collect();
    SwimMeasurements {
        idle_bytes,
        lossy,
        paused,
        detection_s: percentile(&mut detection_times, 99),
    }
}

impl Net {
    /// Calls `work` on a simulated foca node, and then handles the packets, timers and
    /// notifications that the call produced.
    fn with_node(
        &mut self,
        node_index: usize,
        work: impl FnOnce(&mut FocaNode, &mut AccumulatingRuntime<Id>),
    ) {
        let mut runtime = AccumulatingRuntime::new();
        work(&mut self.nodes[node_index], &mut runtime);
        while let Some((to, bytes)) = runtime.to_send() {
            self.bytes += bytes.len() as u64;
            if self.rng.below(100) >= self.loss_percent {
                let delay = self.latency.between(node_index, to.index());
                self.queue.after(delay, (to.index(), Input::Message(bytes)));
            }
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            self.queue
                .after(after.as_micros() as u64, (node_index, Input::Timer(timer)));
        }
        while let Some(notification) = runtime.to_notify() {
            match notification {
                OwnedNotification::MemberDown(_) => self.down.push(self.queue.now),
                OwnedNotification::Defunct => self.queue.after(SECOND, (node_index, Input::Rejoin)),
                _ => {}
            }
        }
    }

    /// Advances the simulation by `duration` microseconds.
    fn run(&mut self, duration: u64) {
        let until = self.queue.now + duration;
        while let Some((node_index, input)) = self.queue.pop(until) {
            if node_index < self.crashed {
                continue;
            }
            let phase = self.queue.now % (17 * SECOND);
            if node_index < self.paused && phase < 16 * SECOND {
                self.queue.after(16 * SECOND - phase, (node_index, input));
                continue;
            }
            self.with_node(node_index, |node, runtime| {
                // foca returns errors for stale messages and timers, which are expected here.
                let _ = match input {
                    Input::Message(bytes) => node.handle_data(&bytes, runtime),
                    Input::Timer(timer) => node.handle_timer(timer, runtime),
                    Input::Rejoin => {
                        let _ = node.reuse_down_identity();
                        let renewed = node.identity().renew().expect("`Id::renew` never fails");
                        node.change_identity(renewed, runtime)
                    }
                };
            });
        }
    }
}

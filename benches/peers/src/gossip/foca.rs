//! Theirs: foca, SWIM with suspicion, where everybody knows everybody and judges who is down.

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
use super::sim::{Latency, MS, Queue, Random, SECOND};

const NODES: usize = 100;

/// A key, and how often its owner had to come back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Id {
    key: [u8; 32],
    life: u16,
}

impl Id {
    fn new(at: usize) -> Self {
        let mut key = [0xa5; 32];
        key[..8].copy_from_slice(&(at as u64).to_be_bytes());
        Self { key, life: 0 }
    }

    fn place(&self) -> usize {
        usize::try_from(u64::from_be_bytes(
            *self.key.first_chunk().expect("8 of 32"),
        ))
        .expect("a place")
    }
}

impl Identity for Id {
    type Addr = [u8; 32];

    fn renew(&self) -> Option<Self> {
        Some(Self {
            life: self.life + 1,
            ..*self
        })
    }

    fn addr(&self) -> [u8; 32] {
        self.key
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.life > other.life
    }
}

/// Nothing is broadcast here.
struct Silence;

struct Nothing;

impl Invalidates for Nothing {
    fn invalidates(&self, _: &Self) -> bool {
        true
    }
}

impl BroadcastHandler<Id> for Silence {
    type Key = Nothing;
    type Error = Infallible;

    fn receive_item(&mut self, _: &[u8], _: Option<&Id>) -> Result<Option<Nothing>, Infallible> {
        Ok(None)
    }
}

type Machine = Foca<Id, PostcardCodec, StdRng, Silence>;

enum Due {
    Message(Bytes),
    Timer(Timer<Id>),
    Rejoin,
}

/// What a hundred members said and thought of each other.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Judged {
    /// Sent by a member in a minute in which nothing happened.
    pub(super) idle_bytes: f64,
    /// Members declared down in 120 s who were not: with 15 % of all messages lost, and with four members who stand still
    /// for 16 of every 17 s.
    pub(super) lossy: usize,
    pub(super) paused: usize,
    /// Seconds until a member knows that another one fell silent, the 99th of a hundred.
    pub(super) noticed_s: f64,
}

struct Net {
    nodes: Vec<Machine>,
    queue: Queue<(usize, Due)>,
    latency: Latency,
    random: Random,
    loss_percent: usize,
    paused: usize,
    /// So many of the first are gone.
    dead: usize,
    bytes: u64,
    /// When members were declared down.
    down: Vec<u64>,
}

pub(super) fn measure(latency: Latency, seed: u64) -> Judged {
    let count = NonZeroU32::new(NODES as u32).expect("some");
    let config = if latency == Latency::Wan {
        Config::new_wan(count)
    } else {
        Config::new_lan(count)
    };
    let node = |at: usize| {
        let random = StdRng::seed_from_u64(seed * 1_000_003 + at as u64);
        Foca::with_custom_broadcast(Id::new(at), config.clone(), random, PostcardCodec, Silence)
    };
    let mut net = Net {
        nodes: (0..NODES).map(node).collect(),
        queue: Queue::new(),
        latency,
        random: Random(seed ^ 5),
        loss_percent: 0,
        paused: 0,
        dead: 0,
        bytes: 0,
        down: Vec::new(),
    };
    for at in 1..NODES {
        let contact = Id::new(net.random.below(at));
        net.act(at, |node, runtime| {
            node.announce(contact, runtime).expect("it is sent")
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
        let wrong = net.down.len();
        net.run(60 * SECOND);
        wrong
    };
    let (lossy, paused) = (count(15, 0), count(0, 4));
    net.run(300 * SECOND);
    let gone_at = net.queue.now;
    net.dead = 5;
    net.down.clear();
    net.run(300 * SECOND);
    let mut noticed: Vec<f64> = net
        .down
        .iter()
        .map(|at| (at - gone_at) as f64 / SECOND as f64)
        .collect();
    Judged {
        idle_bytes,
        lossy,
        paused,
        noticed_s: percentile(&mut noticed, 99),
    }
}

impl Net {
    fn act(&mut self, at: usize, work: impl FnOnce(&mut Machine, &mut AccumulatingRuntime<Id>)) {
        let mut runtime = AccumulatingRuntime::new();
        work(&mut self.nodes[at], &mut runtime);
        while let Some((to, bytes)) = runtime.to_send() {
            self.bytes += bytes.len() as u64;
            if self.random.below(100) >= self.loss_percent {
                let takes = self.latency.between(at, to.place());
                self.queue.after(takes, (to.place(), Due::Message(bytes)));
            }
        }
        while let Some((after, timer)) = runtime.to_schedule() {
            self.queue
                .after(after.as_micros() as u64, (at, Due::Timer(timer)));
        }
        while let Some(told) = runtime.to_notify() {
            match told {
                OwnedNotification::MemberDown(_) => self.down.push(self.queue.now),
                OwnedNotification::Defunct => self.queue.after(SECOND, (at, Due::Rejoin)),
                _ => {}
            }
        }
    }

    fn run(&mut self, span: u64) {
        let until = self.queue.now + span;
        while let Some((at, due)) = self.queue.pop(until) {
            if at < self.dead {
                continue;
            }
            let phase = self.queue.now % (17 * SECOND);
            if at < self.paused && phase < 16 * SECOND {
                self.queue.after(16 * SECOND - phase, (at, due));
                continue;
            }
            // What it cannot read or no longer expects is its own business.
            self.act(at, |node, runtime| match due {
                Due::Message(bytes) => drop(node.handle_data(&bytes, runtime)),
                Due::Timer(timer) => drop(node.handle_timer(timer, runtime)),
                Due::Rejoin => {
                    let _ = node.reuse_down_identity();
                    let again = node.identity().renew().expect("always");
                    drop(node.change_identity(again, runtime));
                }
            });
        }
    }
}

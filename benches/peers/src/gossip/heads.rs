//! Measures the cost of gossiping HEADs (signed member status records) among 1,000 members
//! connected as a tree. Each member publishes a HEAD every five minutes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::BytesMut;
use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, Signer};
use interbot::internal::protocol::heads::{Epoch, HeadAction, HeadMessage, Heads};
use interbot::sim::{InsecureCrypto, Network};
use interbot::{BotId, CommunityId, Instant, LinkId, Now, UnixMillis};

use super::sim::{EventQueue, Latency, SECOND};

const NODES: usize = 1_000;
/// The number of children of each inner node in the simulated network's spanning tree.
const CHILDREN: usize = 8;
/// The number of links outside the spanning tree (Plumtree's lazy links) that each simulated node
/// dials. They model a backup parent and two other neighbours.
const LAZY_LINKS: usize = 3;
/// The wall-clock time at the start of the simulation, in Unix milliseconds.
const START_MILLIS: u64 = 1_800_000_000_000;

/// An [`InsecureCrypto`] that counts signature verifications.
#[derive(Debug, Default)]
struct CountingCrypto(AtomicU64);

impl CryptoProvider for CountingCrypto {
    fn ephemeral(&self, secret: zeroize::Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        InsecureCrypto.ephemeral(secret)
    }
    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        InsecureCrypto.signer(seed)
    }
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        self.0.fetch_add(1, Relaxed);
        InsecureCrypto.verify(key, message, signature)
    }
    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        InsecureCrypto.aead(suite, key)
    }
}

enum Event {
    Message {
        to: usize,
        id: LinkId,
        message: HeadMessage,
    },
    Wake {
        node: usize,
    },
}

/// The mean cost per receiving node of gossiping one HEAD (a member's signed status record). The
/// byte count includes anti-entropy digests.
pub(super) struct Cost {
    pub(super) copies: f64,
    pub(super) verifications: f64,
    pub(super) bytes: f64,
}

struct Net {
    heads: Vec<Heads>,
    /// The node indices at the two ends of each link, indexed by link id.
    links: Vec<[usize; 2]>,
    queue: EventQueue<Event>,
    /// For each simulated node, the time at which its next timer fires, in microseconds.
    wakes: Vec<u64>,
    bytes: u64,
    copies: u64,
}

fn now(micros: u64) -> Now {
    Now {
        instant: Instant::from_nanos(micros * 1_000),
        wall: UnixMillis(START_MILLIS + micros / 1_000),
    }
}

impl Net {
    /// Performs the pending gossip actions of a simulated node, and schedules its next timeout.
    fn drain(&mut self, node: usize) {
        let at = self.queue.now;
        let mut out = BytesMut::new();
        while let Some(action) = self.heads[node].poll() {
            match action {
                HeadAction::Persist { write, .. } => {
                    self.heads[node].handle_persisted(now(at), write)
                }
                HeadAction::Notify(_)
                | HeadAction::DigestMismatch(_)
                | HeadAction::PostsReported { .. } => {}
                HeadAction::HasMessages(id) => {
                    while let Some(message) = self.heads[node].next_message(id) {
                        message.encode(&mut out);
                        self.bytes += out.split().len() as u64;
                        if let HeadMessage::Heads(heads) = &message {
                            self.copies += heads.len() as u64;
                        }
                        let ends =
                            self.links[usize::try_from(id.0).expect("a link id fits in usize")];
                        let to = if ends[0] == node { ends[1] } else { ends[0] };
                        self.queue.after(
                            Latency::Wan.between(node, to),
                            Event::Message { to, id, message },
                        );
                    }
                }
            }
        }
        let Some(wake) = self.heads[node].wake_at() else {
            return;
        };
        let wake = wake.as_nanos().div_ceil(1_000).max(at + 1);
        if self.wakes[node] <= at || wake < self.wakes[node] {
            self.wakes[node] = wake;
            self.queue.at(wake, Event::Wake { node });
        }
    }

    fn run(&mut self, until: u64) {
        while let Some(event) = self.queue.pop(until) {
            let at = now(self.queue.now);
            match event {
                Event::Message { to, id, message } => {
                    self.heads[to]
                        .handle_message(at, id, message)
                        .expect("all nodes are honest");
                    self.drain(to);
                }
                Event::Wake { node } if self.wakes[node] == self.queue.now => {
                    self.heads[node].handle_timeout(at);
                    self.drain(node);
                }
                Event::Wake { .. } => {}
            }
        }
    }

    fn link(&mut self, from: usize, to: usize, is_eager: bool) {
        let (id, at) = (LinkId(self.links.len() as u64), now(self.queue.now));
        self.links.push([from, to]);
        for (node, peer, dialled) in [(from, to, true), (to, from, false)] {
            let peer = Network::identity_of(peer).id();
            self.heads[node].handle_link_up(at, id, peer, dialled);
            self.heads[node].set_eager(at, id, is_eager);
            self.drain(node);
        }
    }
}

/// Builds a simulated tree of members, and measures 700 s of their status (HEAD) gossip in the
/// steady state.
pub(super) fn measure() -> Cost {
    let crypto = Arc::new(CountingCrypto::default());
    let members: BTreeSet<BotId> = (0..NODES)
        .map(|index| Network::identity_of(index).id())
        .collect();
    let members: Arc<[BotId]> = members.into_iter().collect();
    let community = CommunityId::from_name("gossip");
    let node = |index: usize| {
        let mut seed = [1; 32];
        seed[..8].copy_from_slice(&index.to_be_bytes());
        let mut heads = Heads::new(
            crypto.clone(),
            &Network::identity_of(index),
            community,
            seed,
            now(0),
            None,
        );
        heads.set_members(now(0), Epoch::default(), members.clone());
        heads
    };
    let heads = (0..NODES).map(node).collect();
    let (queue, wakes) = (EventQueue::new(), vec![0; NODES]);
    let mut net = Net {
        heads,
        links: Vec::new(),
        queue,
        wakes,
        bytes: 0,
        copies: 0,
    };
    for index in 0..NODES {
        net.drain(index);
        if index > 0 {
            net.link(index, (index - 1) / CHILDREN, true);
        }
    }
    for index in 0..NODES {
        for lazy in 1..=LAZY_LINKS {
            net.link(index, (index * 7 + lazy * 331) % NODES, false);
        }
    }
    // Skip the start, when all nodes publish at the same time.
    net.run(700 * SECOND);
    let published = |net: &Net| {
        net.heads
            .iter()
            .map(|heads| u64::from(heads.version().seq))
            .sum::<u64>()
    };
    let (before, verifications) = (published(&net), crypto.0.load(Relaxed));
    (net.bytes, net.copies) = (0, 0);
    net.run(1_400 * SECOND);
    let deliveries = (published(&net) - before) as f64 * (NODES as f64 - 1.0);
    Cost {
        copies: net.copies as f64 / deliveries,
        verifications: (crypto.0.load(Relaxed) - verifications) as f64 / deliveries,
        bytes: net.bytes as f64 / deliveries,
    }
}

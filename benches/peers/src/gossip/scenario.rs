//! What every community goes through: it forms, one member speaks, then all, then it rests, then many fall silent.

use super::sim::{Latency, MS, Overlay, Random, SECOND, Traffic};
use super::{cpu_us, median};
use crate::memory;

/// One broadcast.
#[derive(Clone, Copy)]
struct Broadcast {
    reached: f64,
    copies: f64,
    hops: f64,
    last_ms: f64,
    cpu_us: f64,
}

/// Many broadcasts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Series {
    /// Share of the living that got a message, at least.
    pub(super) reached: f64,
    /// Copies for each node that needed one: Plumtree's RMR and one.
    pub(super) copies: f64,
    /// To the last node: Plumtree's LDH.
    pub(super) hops: f64,
    pub(super) last_ms: f64,
    /// For each node, with everything that is simulated.
    pub(super) cpu_us: f64,
}

impl Series {
    fn of(all: &[Broadcast]) -> Self {
        let mean = |of: fn(&Broadcast) -> f64| all.iter().map(of).sum::<f64>() / all.len() as f64;
        let middle =
            |of: fn(&Broadcast) -> f64| median(&mut all.iter().map(of).collect::<Vec<_>>());
        Self {
            reached: all.iter().map(|one| one.reached).fold(1.0, f64::min),
            copies: mean(|one| one.copies),
            hops: mean(|one| one.hops),
            last_ms: middle(|one| one.last_ms),
            cpu_us: middle(|one| one.cpu_us),
        }
    }
}

/// What was seen of one community.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// On the heap, for each node: when all have joined, and after all that was said.
    pub(super) joined_bytes: f64,
    pub(super) used_bytes: f64,
    /// The latter without what is kept of each member that spoke.
    pub(super) lean_bytes: f64,
    pub(super) islands: usize,
    pub(super) degree: f64,
    pub(super) single: Series,
    pub(super) random: Series,
    /// Sent by each node in a minute in which nobody speaks.
    pub(super) idle_bytes: f64,
    pub(super) crash: Crash,
}

/// What became of a community of which many fell silent at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Crash {
    /// Share of the survivors that the first message reached within 4 s.
    pub(super) first_reached: f64,
    /// Messages that did not reach all of them within 30 s.
    pub(super) lost: usize,
    /// When all of them hung together again, for good.
    pub(super) joined_s: f64,
}

/// Its size, its lines, and its draws.
#[derive(Clone, Copy)]
pub(super) struct Scenario {
    pub(super) nodes: usize,
    pub(super) latency: Latency,
    pub(super) seed: u64,
}

impl Scenario {
    /// Everybody joins by one who came before.
    pub(super) fn form(&self, overlay: &mut impl Overlay) -> Random {
        let mut random = Random(self.seed ^ 0xabcd);
        for node in 0..self.nodes {
            let contact = if node == 0 { 0 } else { random.below(node) };
            overlay.join(node, contact);
            overlay.run(overlay.now() + 5 * MS);
        }
        overlay.run(overlay.now() + 180 * SECOND);
        random
    }

    /// All of it; in the end so many of a hundred fall silent.
    pub(super) fn run<O: Overlay>(&self, percent: usize, make: impl FnOnce() -> O) -> Seen {
        memory::start();
        let mut overlay = make();
        let mut random = self.form(&mut overlay);
        let per_node = |bytes: f64| bytes / self.nodes as f64;
        let heap = |overlay: &O| per_node(memory::held() - overlay.simulator_bytes() as f64);
        let mut seen = Seen {
            joined_bytes: heap(&overlay),
            ..Seen::default()
        };
        (seen.islands, seen.degree) = islands(&overlay, self.nodes);
        let count = if self.nodes >= 10_000 { 40 } else { 100 };
        // The tree forms.
        self.speak(&mut overlay, 1, 30, || 0);
        seen.single = self.speak(&mut overlay, 1_000, count, || 0);
        seen.random = self.speak(&mut overlay, 2_000, count, || random.below(self.nodes));
        overlay.run(overlay.now() + 120 * SECOND);
        overlay.count_bytes(true);
        *overlay.traffic() = Traffic::default();
        overlay.run(overlay.now() + 60 * SECOND);
        overlay.count_bytes(false);
        seen.idle_bytes = per_node((overlay.traffic().bytes + overlay.keepalive_bytes()) as f64);
        seen.used_bytes = heap(&overlay);
        overlay.forget_members();
        seen.lean_bytes = heap(&overlay);
        memory::stop();
        if percent > 0 {
            seen.crash = self.crash(&mut overlay, random, percent);
        }
        seen
    }

    /// Many fall silent at once, while others go on speaking.
    pub(super) fn crash<O: Overlay>(
        &self,
        overlay: &mut O,
        mut random: Random,
        percent: usize,
    ) -> Crash {
        let mut nodes: Vec<usize> = (0..self.nodes).collect();
        random.shuffle(&mut nodes);
        let (dead, alive) = nodes.split_at(self.nodes * percent / 100);
        dead.iter().for_each(|node| overlay.crash(*node));
        let began = overlay.now();
        let (mut first_reached, mut joined_s) = (0.0, None);
        let ids = 10_000..10_060;
        for id in ids.clone() {
            let from = alive[random.below(alive.len())];
            let reached = self.broadcast(overlay, from, id).reached;
            if id == ids.start {
                first_reached = reached;
            }
            self.note_joined(overlay, began, &mut joined_s);
        }
        for _ in 0..60 {
            overlay.run(overlay.now() + 5 * SECOND);
            self.note_joined(overlay, began, &mut joined_s);
        }
        let all = &overlay.progress().all;
        let is_lost = |id: &u64| {
            let ((reached, last), sent) = (all[id], began + (id - ids.start) * self.pause());
            reached < alive.len() || last > sent + 30 * SECOND
        };
        let lost = ids.clone().filter(is_lost).count();
        Crash {
            first_reached,
            lost,
            joined_s: joined_s.unwrap_or(f64::INFINITY),
        }
    }

    /// Between two messages.
    fn pause(&self) -> u64 {
        if self.latency == Latency::Lan {
            SECOND
        } else {
            4 * SECOND
        }
    }

    fn note_joined(&self, overlay: &impl Overlay, began: u64, joined_s: &mut Option<f64>) {
        if islands(overlay, self.nodes).0 > 1 {
            *joined_s = None;
        } else {
            joined_s.get_or_insert((overlay.now() - began) as f64 / SECOND as f64);
        }
    }

    pub(super) fn speak<O: Overlay>(
        &self,
        overlay: &mut O,
        id: u64,
        count: u64,
        mut from: impl FnMut() -> usize,
    ) -> Series {
        Series::of(
            &(id..id + count)
                .map(|id| self.broadcast(overlay, from(), id))
                .collect::<Vec<_>>(),
        )
    }

    fn broadcast(&self, overlay: &mut impl Overlay, from: usize, id: u64) -> Broadcast {
        *overlay.traffic() = Traffic::default();
        let (began, cpu) = (overlay.now(), cpu_us());
        overlay.broadcast(from, id);
        overlay.run(began + self.pause());
        let cpu = cpu_us() - cpu;
        let alive = (0..self.nodes)
            .filter(|node| overlay.is_alive(*node))
            .count() as f64;
        let payloads = overlay.traffic().payloads as f64;
        let progress = overlay.progress();
        Broadcast {
            reached: progress.reached as f64 / alive,
            copies: payloads / (progress.reached as f64 - 1.0).max(1.0),
            hops: progress.hops.into(),
            last_ms: (progress.last - began) as f64 / MS as f64,
            cpu_us: cpu / alive,
        }
    }
}

/// In how many parts the living are, and how many neighbours each has.
pub(super) fn islands(overlay: &impl Overlay, nodes: usize) -> (usize, f64) {
    let alive: Vec<usize> = (0..nodes).filter(|node| overlay.is_alive(*node)).collect();
    let neighbours = |node: usize| {
        overlay
            .neighbours(node)
            .into_iter()
            .filter(|node| overlay.is_alive(*node))
    };
    let (mut met, mut count, mut links) = (vec![false; nodes], 0, 0);
    for &start in &alive {
        links += neighbours(start).count();
        if std::mem::replace(&mut met[start], true) {
            continue;
        }
        count += 1;
        let mut open = vec![start];
        while let Some(node) = open.pop() {
            open.extend(neighbours(node).filter(|next| !std::mem::replace(&mut met[*next], true)));
        }
    }
    (count, links as f64 / alive.len() as f64)
}

//! Benchmarks interbot and other set reconciliation libraries on pairs of replicas that differ in
//! various patterns and amounts.

use super::data::{DRAWS, Dataset, DifferenceKind};
use super::interbot_session::{Hint, Interbot};
use super::mst::Mst;
use super::ranges::Ranges;
use super::rateless::{Bytes, Rateless};
use super::{Reconciler, SyncCost, median};
use crate::report::Report;

/// The numbers of entries in which the two replicas differ in the sync benchmarks.
const SIZES: [usize; 5] = [0, 1, 10, 100, 1000];

/// The number of random replica pairs that interbot reconciles in each benchmark case. An extra
/// round trip is rare, so it shows only in many samples.
const INTERBOT_DRAWS: usize = 25;
const INTERBOT_QUICK_DRAWS: usize = 7;

/// The sync benchmark results for one pattern and number of differing entries between two replicas.
pub(crate) struct Case {
    pub(crate) kind: DifferenceKind,
    /// The number of entries in the full data set from which both replicas are derived.
    pub(crate) n: usize,
    /// The number of entries in which the two replicas differ before they sync.
    pub(crate) d: usize,
    interbot: Vec<(Hint, Vec<SyncCost>)>,
    /// For each competing library, its name and its reconciliation costs on the first few sampled
    /// replica pairs.
    peers: Vec<(&'static str, Vec<SyncCost>)>,
}

/// The results of all sync session benchmarks on one data set.
pub(crate) struct SessionStats {
    pub(crate) cases: Vec<Case>,
    pub(crate) longest_message: usize,
    /// The CPU time of a sync session between identical replicas with warm CPU caches, in
    /// nanoseconds.
    pub(crate) equal_nanos: f64,
}

impl Case {
    pub(crate) fn median(&self, hint: Hint, quantity: Quantity) -> f64 {
        median(self.interbot(hint).iter().map(quantity).collect())
    }

    pub(crate) fn worst(&self, hint: Hint, quantity: Quantity) -> f64 {
        self.interbot(hint).iter().map(quantity).fold(0.0, f64::max)
    }

    /// Returns the ratio of interbot's sync cost to that of the library `peer`, in the metric
    /// `quantity`, as the median over all sampled replica pairs.
    pub(crate) fn ratio(&self, hint: Hint, peer: &str, quantity: Quantity) -> f64 {
        let (_, baseline) = self
            .peers
            .iter()
            .find(|(name, _)| *name == peer)
            .expect("unknown library name");
        median(
            self.interbot(hint)
                .iter()
                .zip(baseline)
                .map(|(interbot, baseline)| quantity(interbot) / quantity(baseline))
                .collect(),
        )
    }

    fn interbot(&self, hint: Hint) -> &[SyncCost] {
        let (_, cost) = self
            .interbot
            .iter()
            .find(|(other, _)| *other == hint)
            .expect("every hint is measured");
        cost
    }

    fn report(&self, report: &mut Report) {
        let case = format!("{}_n{}_d{}", self.kind.name(), self.n.ilog10(), self.d);
        for (label, quantity) in QUANTITIES {
            for hint in Hint::ALL {
                let name = format!("sync_{label}_{}{case}", hint.name());
                for (peer, _) in &self.peers {
                    report.ratio(
                        format!("{name}_vs_{peer}"),
                        self.ratio(hint, peer, quantity),
                        None,
                    );
                }
                report.figure(&name, self.median(hint, quantity));
                report.figure(format!("{name}_worst"), self.worst(hint, quantity));
            }
            for (peer, baseline) in &self.peers {
                report.figure(
                    format!("{peer}_{label}_{case}"),
                    median(baseline.iter().map(quantity).collect()),
                );
            }
        }
    }
}

/// A function that extracts one metric, such as bytes or round trips, from the cost of a sync
/// session.
type Quantity = fn(&SyncCost) -> f64;

const QUANTITIES: [(&str, Quantity); 4] = [
    ("bytes", bytes),
    ("trips", round_trips),
    ("cpu", cpu),
    ("signed_bytes", signed_bytes),
];

pub(crate) fn bytes(cost: &SyncCost) -> f64 {
    cost.bytes as f64
}

pub(crate) fn round_trips(cost: &SyncCost) -> f64 {
    cost.round_trips as f64
}

/// Returns the CPU time of a sync session in microseconds.
pub(crate) fn cpu(cost: &SyncCost) -> f64 {
    cost.cpu / 1e3
}

fn signed_bytes(cost: &SyncCost) -> f64 {
    cost.signed_bytes as f64
}

/// Benchmarks sync for every pattern and number of differing entries in `data`, and adds the
/// results to `report`.
pub(crate) fn compare(report: &mut Report, data: &Dataset, quick: bool) -> SessionStats {
    let n = data.entries.len();
    let mut interbot = Interbot::new(data);
    let mut peers: [(&str, Box<dyn Reconciler + '_>); 4] = [
        ("negentropy", Box::new(Ranges::new(data))),
        ("mst", Box::new(Mst::new(data))),
        ("riblt", Box::new(Rateless::<Bytes<72>>::new(data))),
        ("riblt_ids", Box::new(Rateless::<Bytes<32>>::new(data))),
    ];
    let mut cases = Vec::new();
    for (d, kind) in SIZES
        .into_iter()
        .flat_map(|d| DifferenceKind::ALL.map(|kind| (d, kind)))
    {
        if d == 0 && kind != DifferenceKind::Missing {
            continue;
        }
        let (interbot_draws, draws, repetitions) = match quick {
            true => (INTERBOT_QUICK_DRAWS, 1, 1),
            false => (INTERBOT_DRAWS, DRAWS, if d > 10 { 1 } else { 3 }),
        };
        let mut case = Case {
            kind,
            n,
            d,
            interbot: Hint::ALL.map(|hint| (hint, vec![])).into(),
            peers: vec![],
        };
        case.peers
            .extend(peers.iter().map(|(name, _)| (*name, vec![])));
        for draw in 0..interbot_draws {
            let difference = data.draw(kind, d, draw);
            let repetitions = if draw < draws { repetitions } else { 1 };
            for (hint, cost) in &mut case.interbot {
                cost.push(interbot.reconcile(&difference, *hint, repetitions));
            }
            if draw < draws {
                for ((_, peer), (_, cost)) in peers.iter_mut().zip(&mut case.peers) {
                    cost.push(peer.reconcile(&difference, repetitions));
                }
            }
        }
        case.report(report);
        cases.push(case);
    }
    let equal_nanos = interbot.equal_nanos();
    report.figure(format!("sync_equal_n{}_us", n.ilog10()), equal_nanos / 1e3);
    SessionStats {
        cases,
        longest_message: interbot.longest,
        equal_nanos,
    }
}

//! Sessions of all kinds and sizes, each beside the peers'.

use super::data::{DRAWS, Data, Kind};
use super::mst::Mst;
use super::ours::{How, Ours};
use super::ranges::Ranges;
use super::rateless::{Bytes, Rateless};
use super::{Seen, Subject, median};
use crate::report::Report;

const SIZES: [usize; 5] = [0, 1, 10, 100, 1000];

/// Draws of ours: it is quick, and how often it needs another trip shows only in many.
const OUR_DRAWS: usize = 25;
const OUR_QUICK_DRAWS: usize = 7;

/// The sessions of one kind and size.
pub(crate) struct Row {
    pub(crate) kind: Kind,
    pub(crate) n: usize,
    pub(crate) d: usize,
    ours: Vec<(How, Vec<Seen>)>,
    /// The peers' in the first draws.
    peers: Vec<(&'static str, Vec<Seen>)>,
}

/// What all sessions with so many entries had in common.
pub(crate) struct Sessions {
    pub(crate) rows: Vec<Row>,
    pub(crate) longest_answer: usize,
    /// A session between equal sides that follows another one.
    pub(crate) equal_nanos: f64,
}

impl Row {
    pub(crate) fn median(&self, how: How, of: Quantity) -> f64 {
        median(self.ours(how).iter().map(of).collect())
    }

    pub(crate) fn worst(&self, how: How, of: Quantity) -> f64 {
        self.ours(how).iter().map(of).fold(0.0, f64::max)
    }

    /// The median over the draws of the quotient within each draw.
    pub(crate) fn ratio(&self, how: How, peer: &str, of: Quantity) -> f64 {
        let (_, theirs) = self
            .peers
            .iter()
            .find(|(name, _)| *name == peer)
            .expect("the name of a peer");
        median(
            self.ours(how)
                .iter()
                .zip(theirs)
                .map(|(ours, theirs)| of(ours) / of(theirs))
                .collect(),
        )
    }

    fn ours(&self, how: How) -> &[Seen] {
        let (_, seen) = self
            .ours
            .iter()
            .find(|(other, _)| *other == how)
            .expect("every way is measured");
        seen
    }

    fn print(&self, report: &mut Report) {
        let case = format!("{}_n{}_d{}", self.kind.name(), self.n.ilog10(), self.d);
        for (what, of) in QUANTITIES {
            for how in How::ALL {
                let name = format!("sync_{what}_{}{case}", how.name());
                for (peer, _) in &self.peers {
                    report.ratio(format!("{name}_vs_{peer}"), self.ratio(how, peer, of), None);
                }
                report.figure(&name, self.median(how, of));
                report.figure(format!("{name}_worst"), self.worst(how, of));
            }
            for (peer, theirs) in &self.peers {
                report.figure(
                    format!("{peer}_{what}_{case}"),
                    median(theirs.iter().map(of).collect()),
                );
            }
        }
    }
}

type Quantity = fn(&Seen) -> f64;

const QUANTITIES: [(&str, Quantity); 4] = [
    ("bytes", bytes),
    ("trips", trips),
    ("cpu", cpu),
    ("signed_bytes", signed_bytes),
];

pub(crate) fn bytes(seen: &Seen) -> f64 {
    seen.bytes as f64
}

pub(crate) fn trips(seen: &Seen) -> f64 {
    seen.trips as f64
}

/// Microseconds.
pub(crate) fn cpu(seen: &Seen) -> f64 {
    seen.cpu / 1e3
}

fn signed_bytes(seen: &Seen) -> f64 {
    seen.signed_bytes as f64
}

pub(crate) fn compare(report: &mut Report, data: &Data, quick: bool) -> Sessions {
    let n = data.entries.len();
    let mut ours = Ours::new(data);
    let mut peers: [(&str, Box<dyn Subject + '_>); 4] = [
        ("negentropy", Box::new(Ranges::new(data))),
        ("mst", Box::new(Mst::new(data))),
        ("riblt", Box::new(Rateless::<Bytes<72>>::new(data))),
        ("riblt_ids", Box::new(Rateless::<Bytes<32>>::new(data))),
    ];
    let mut rows = Vec::new();
    for (d, kind) in SIZES
        .into_iter()
        .flat_map(|d| Kind::ALL.map(|kind| (d, kind)))
    {
        if d == 0 && kind != Kind::Miss {
            continue;
        }
        let (our_draws, draws, repetitions) = match quick {
            true => (OUR_QUICK_DRAWS, 1, 1),
            false => (OUR_DRAWS, DRAWS, if d > 10 { 1 } else { 3 }),
        };
        let mut row = Row {
            kind,
            n,
            d,
            ours: How::ALL.map(|how| (how, vec![])).into(),
            peers: vec![],
        };
        row.peers
            .extend(peers.iter().map(|(name, _)| (*name, vec![])));
        for draw in 0..our_draws {
            let difference = data.draw(kind, d, draw);
            let repetitions = if draw < draws { repetitions } else { 1 };
            for (how, seen) in &mut row.ours {
                seen.push(ours.reconcile(&difference, *how, repetitions));
            }
            if draw < draws {
                for ((_, peer), (_, seen)) in peers.iter_mut().zip(&mut row.peers) {
                    seen.push(peer.reconcile(&difference, repetitions));
                }
            }
        }
        row.print(report);
        rows.push(row);
    }
    let equal_nanos = ours.equal_nanos();
    report.figure(format!("sync_equal_n{}_us", n.ilog10()), equal_nanos / 1e3);
    Sessions {
        rows,
        longest_answer: ours.longest,
        equal_nanos,
    }
}

//! What an attacker achieves with keys that she has chosen, and with forged answers.

use std::hint::black_box;

use interbot::protocol::data::TreeEntry;

use super::data::{Data, Difference, Kind};
use super::ours::{How, Ours};
use super::{median, mst, tree};
use crate::report::Report;
use crate::timing::cpu_nanos;

const ENTRIES: usize = 100_000;
/// Each of these takes 2^24 hashes to find, by somebody who knows the community's key.
const HOSTILE: usize = 1000;
/// Entries of honest members that are put in afterwards.
const HONEST: usize = 1000;

pub(crate) struct Attacks {
    /// By how much an honest entry and the new root take longer.
    pub(crate) slowdown: f64,
    /// The longest answer when the hostile entries travel.
    pub(crate) longest_answer: usize,
    /// How many single turned bits in answers were believed.
    pub(crate) believed: usize,
}

pub(crate) fn compare(report: &mut Report) -> Attacks {
    let data = Data::flooded(ENTRIES, HOSTILE);
    let honest: Vec<TreeEntry> = (0..HONEST).map(|number| data.later(number)).collect();
    let attacks = Attacks {
        slowdown: slowdown(&data, &honest),
        longest_answer: longest_answer(report, &data),
        believed: believed(report),
    };
    report.figure("flood_insert_slowdown", attacks.slowdown);
    report.figure("flood_longest_answer_bytes", attacks.longest_answer as f64);

    // Fifteen of sixteen keys will do: 1.07 hashes for each.
    let mut usual = tree::build_theirs(&data.entries);
    let mut entries = data.entries.clone();
    entries.sort_unstable();
    let lowest: std::collections::HashSet<[u8; 32]> = mst::lowest(&mut usual).into_iter().collect();
    entries.retain(|entry| lowest.contains(&entry.key.0));
    let mut flooded = tree::build_theirs(&entries);
    report.figure(
        "mst_flood_longest_page_bytes",
        mst::widest_page(&mut flooded) as f64,
    );
    // Every sixteenth honest entry splits the page, so only the first ones meet it whole.
    let time = |tree: &mut mst::Tree| {
        let time = |entry| {
            let start = cpu_nanos();
            mst::insert(tree, entry);
            black_box(tree.root_hash());
            cpu_nanos() - start
        };
        median(honest[..9].iter().map(time).collect())
    };
    report.figure(
        "mst_flood_insert_slowdown",
        time(&mut flooded) / time(&mut usual),
    );
    attacks
}

fn slowdown(data: &Data, honest: &[TreeEntry]) -> f64 {
    let mut usual = tree::build(Data::new(ENTRIES).entries);
    let mut flooded = tree::build(data.entries.clone());
    let quotient = |entries: &[TreeEntry]| {
        let [flooded, usual] = [&mut flooded, &mut usual].map(|tree| {
            let start = cpu_nanos();
            for entry in entries {
                tree.insert(*entry);
                black_box(tree.root());
            }
            cpu_nanos() - start
        });
        flooded / usual
    };
    median(honest.chunks(10).map(quotient).collect())
}

fn longest_answer(report: &mut Report, data: &Data) -> usize {
    let mut ours = Ours::new(data);
    let asker_lacks = (ENTRIES - HOSTILE..ENTRIES).collect();
    let session = ours.reconcile_once(&Difference {
        asker_lacks,
        asker_older: vec![],
        holder_lacks: vec![],
    });
    report.figure("flood_sync_bytes", session.bytes as f64);
    report.figure("flood_sync_trips", session.trips as f64);
    ours.longest
}

fn believed(report: &mut Report) -> usize {
    let data = Data::new(1000);
    let mut ours = Ours::new(&data);
    let found = How::ALL.map(|how| ours.forge(&data.draw(Kind::Both, 10, 0), how));
    report.figure(
        "sync_forged_bits",
        found.iter().map(|(forged, _)| *forged as f64).sum(),
    );
    let believed = found.iter().map(|(_, believed)| believed).sum();
    report.figure("sync_forged_bits_believed", believed as f64);
    believed
}

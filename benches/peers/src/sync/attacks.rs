//! What an attacker achieves with keys that she has chosen, and with forged answers.

use std::hint::black_box;

use interbot::protocol::data::TreeEntry;

use super::data::{Dataset, Difference, DifferenceKind};
use super::interbot_session::{Hint, Interbot};
use super::{median, mst, tree};
use crate::report::Report;
use crate::timing::cpu_nanos;

const ENTRIES: usize = 100_000;
/// Each of these takes 2^24 hashes to find, by somebody who knows the community's key.
const HOSTILE: usize = 1000;
/// Entries of honest members that are put in afterwards.
const HONEST: usize = 1000;

pub(crate) struct AttackResults {
    /// By how much an honest entry and the new root take longer.
    pub(crate) slowdown: f64,
    /// The longest answer when the hostile entries travel.
    pub(crate) longest_message: usize,
    /// How many single turned bits in answers were believed.
    pub(crate) accepted_forgeries: usize,
}

pub(crate) fn compare(report: &mut Report) -> AttackResults {
    let data = Dataset::flooded(ENTRIES, HOSTILE);
    let honest: Vec<TreeEntry> = (0..HONEST).map(|number| data.later(number)).collect();
    let attacks = AttackResults {
        slowdown: slowdown(&data, &honest),
        longest_message: longest_message(report, &data),
        accepted_forgeries: accepted_forgeries(report),
    };
    report.figure("flood_insert_slowdown", attacks.slowdown);
    report.figure("flood_longest_answer_bytes", attacks.longest_message as f64);

    // Fifteen of sixteen keys will do: 1.07 hashes for each.
    let mut normal = tree::build_mst(&data.entries);
    let mut entries = data.entries.clone();
    entries.sort_unstable();
    let lowest: std::collections::HashSet<[u8; 32]> =
        mst::leaf_keys(&mut normal).into_iter().collect();
    entries.retain(|entry| lowest.contains(&entry.key.0));
    let mut flooded = tree::build_mst(&entries);
    report.figure(
        "mst_flood_longest_page_bytes",
        mst::largest_page_bytes(&mut flooded) as f64,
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
        time(&mut flooded) / time(&mut normal),
    );
    attacks
}

fn slowdown(data: &Dataset, honest: &[TreeEntry]) -> f64 {
    let mut normal = tree::build(Dataset::new(ENTRIES).entries);
    let mut flooded = tree::build(data.entries.clone());
    let ratio = |entries: &[TreeEntry]| {
        let [flooded, normal] = [&mut flooded, &mut normal].map(|tree| {
            let start = cpu_nanos();
            for entry in entries {
                tree.insert(*entry);
                black_box(tree.root());
            }
            cpu_nanos() - start
        });
        flooded / normal
    };
    median(honest.chunks(10).map(ratio).collect())
}

fn longest_message(report: &mut Report, data: &Dataset) -> usize {
    let mut interbot = Interbot::new(data);
    let initiator_lacks = (ENTRIES - HOSTILE..ENTRIES).collect();
    let session = interbot.reconcile_once(&Difference {
        initiator_lacks,
        initiator_outdated: vec![],
        responder_lacks: vec![],
    });
    report.figure("flood_sync_bytes", session.bytes as f64);
    report.figure("flood_sync_trips", session.round_trips as f64);
    interbot.longest
}

fn accepted_forgeries(report: &mut Report) -> usize {
    let data = Dataset::new(1000);
    let mut interbot = Interbot::new(&data);
    let results =
        Hint::ALL.map(|hint| interbot.forge(&data.draw(DifferenceKind::Both, 10, 0), hint));
    report.figure(
        "sync_forged_bits",
        results.iter().map(|(forged, _)| *forged as f64).sum(),
    );
    let accepted_forgeries = results
        .iter()
        .map(|(_, accepted_forgeries)| accepted_forgeries)
        .sum();
    report.figure("sync_forged_bits_believed", accepted_forgeries as f64);
    accepted_forgeries
}

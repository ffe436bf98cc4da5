//! Measures two attacks on Merkle tree sync: flooding one subtree with attacker-chosen keys, and
//! corrupting sync responses.

use std::hint::black_box;

use interbot::internal::protocol::data::TreeEntry;

use super::data::{Dataset, Difference, DifferenceKind};
use super::interbot_session::{Hint, Interbot};
use super::{median, mst, tree};
use crate::report::Report;
use crate::timing::cpu_nanos;

const ENTRIES: usize = 100_000;
/// The number of keys that the attacker crafts to fall into one subtree of the Merkle tree. Finding
/// each takes 2^24 hashes and knowledge of the community's hash key.
const HOSTILE: usize = 1000;
/// The number of honest entries whose insertion is timed after an attacker has flooded one subtree
/// of the Merkle tree.
const HONEST: usize = 1000;

/// The measured effects of key flooding and of corrupted responses on interbot's Merkle tree sync.
pub(crate) struct AttackResults {
    /// How many times longer it takes to insert an entry and rehash the Merkle tree after an
    /// attacker has flooded one subtree with chosen keys.
    pub(crate) slowdown: f64,
    /// The size in bytes of the largest message in a sync session that transfers the entries with
    /// which an attacker flooded the Merkle tree.
    pub(crate) longest_message: usize,
    /// The number of single-bit corruptions of sync responses that made the sync initiator accept a
    /// forged entry.
    pub(crate) accepted_forgeries: usize,
}

/// Measures the key flooding and response corruption attacks on interbot's sync, and key flooding
/// also on the merkle-search-tree crate.
pub(crate) fn compare(report: &mut Report) -> AttackResults {
    let data = Dataset::flooded(ENTRIES, HOSTILE);
    let honest: Vec<TreeEntry> = (0..HONEST).map(|number| data.later(number)).collect();
    let attacks = AttackResults {
        slowdown: slowdown(&data, &honest),
        longest_message: longest_message(report, &data),
        accepted_forgeries: accepted_forgeries(report),
    };
    report.figure("flood_insert_slowdown", attacks.slowdown);
    report.figure(
        "flood_longest_message_bytes",
        attacks.longest_message as f64,
    );

    // To flood one page of merkle-search-tree, any leaf-level key will do. That is 15 of 16 keys,
    // or 1.07 hashes per key.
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
    // One in 16 honest entries splits the flooded page, so measure only the first few insertions.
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
    report.figure("sync_forged_bits_accepted", accepted_forgeries as f64);
    accepted_forgeries
}

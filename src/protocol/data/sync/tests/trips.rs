//! How many round trips a comparison takes, and how many bytes: over many differences of each kind and size.

use super::*;

/// How two sides differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The asker lacks entries here and there.
    Lacks,
    /// The asker has older versions here and there.
    Older,
    /// Half is missing at each side.
    Both,
}

/// Trips and bytes, sorted.
#[derive(Debug)]
struct Costs {
    trips: Vec<usize>,
    bytes: Vec<usize>,
}

impl Costs {
    fn of(common: &SyncBot, kind: Kind, differing: u64, runs: u64, expected: u32) -> Self {
        let n = common.tree.len() as u64;
        let (mut trips, mut bytes) = (Vec::new(), Vec::new());
        for run in 0..runs {
            let (mut asker, mut holder) = (common.clone(), common.clone());
            for at in 0..differing {
                // The step has no divisor in common with the numbers of entries here.
                let number = (run * 2_711 + at * 7_919) % n;
                let lacks = |bot: &mut SyncBot| bot.tree.remove(&entry(number, 1).key).is_some();
                let is_done = match kind {
                    Kind::Older => holder.tree.insert(entry(number, 2)) != Insertion::Kept,
                    Kind::Lacks => lacks(&mut asker),
                    Kind::Both => lacks(if at % 2 == 0 { &mut asker } else { &mut holder }),
                };
                assert!(is_done, "each entry differs once");
            }
            let (end, cost) = compare(&mut asker, &mut holder, expected);
            assert_eq!((end, asker.tree.root()), (End::Equal, holder.tree.root()));
            trips.push(cost.trips);
            bytes.push(cost.up + cost.down);
        }
        trips.sort_unstable();
        bytes.sort_unstable();
        Self { trips, bytes }
    }
}

/// What the asker knows before.
#[derive(Clone, Copy, Debug)]
enum How {
    /// Nothing.
    Blind,
    /// How much differs.
    Expecting,
}

#[test]
fn comparisons_take_few_trips_and_little_more_than_their_bytes() {
    use {How::*, Kind::*};
    let common = SyncBot::new((0..10_000).map(|number| entry(number, 1)));
    let runs = 10;
    // Trips of the middle one and of the worst, and bytes of the middle one in percent of 72 for each entry.
    for (how, kind, differing, trips, percent) in [
        (Blind, Lacks, 1, [1, 1], 225),
        (Blind, Older, 1, [1, 1], 225),
        (Blind, Both, 1, [1, 1], 225),
        (Blind, Lacks, 10, [2, 2], 170),
        (Blind, Older, 10, [2, 2], 210),
        (Blind, Both, 10, [3, 3], 220),
        (Blind, Lacks, 100, [2, 3], 135),
        (Blind, Older, 100, [2, 3], 140),
        (Blind, Both, 100, [3, 4], 145),
        (Blind, Lacks, 1_000, [2, 3], 135),
        (Blind, Older, 1_000, [2, 4], 140),
        (Blind, Both, 1_000, [3, 4], 145),
        (Expecting, Lacks, 10, [1, 1], 155),
        (Expecting, Both, 10, [2, 2], 170),
        (Expecting, Lacks, 1_000, [1, 2], 135),
        (Expecting, Older, 1_000, [1, 4], 140),
        (Expecting, Both, 1_000, [2, 3], 135),
    ] {
        let expected = match how {
            Blind => 0,
            Expecting => differing as u32,
        };
        let cost = Costs::of(&common, kind, differing, runs, expected);
        let (middle, last) = (cost.trips.len() / 2, cost.trips.len() - 1);
        let found = [cost.trips[middle], cost.trips[last]];
        let share = cost.bytes[middle] * 100 / (differing as usize * TreeEntry::LEN);
        std::println!("{how:?} {kind:?} {differing}: trips {found:?}, {share} %");
        assert!(
            found[0] <= trips[0] && found[1] <= trips[1] && share <= percent,
            "more than {trips:?}, {percent} %"
        );
    }
}

#[test]
fn many_entries_with_one_beginning_are_found_in_few_trips() {
    // Somebody chose 24 bits of their keys.
    let flood = (0..1_000).map(|number| {
        let mut entry = entry(1 << 20 | number, 1);
        entry.key.0[..3].fill(0xaa);
        entry
    });
    let mut asker = SyncBot::new((0..20_000).map(|number| entry(number, 1)));
    let mut holder = SyncBot::new(asker.tree.iter().chain(flood));
    let (end, cost) = compare(&mut asker, &mut holder, 0);
    assert_eq!((end, cost.found), (End::Equal, 1_000));
    assert!(cost.trips <= 9, "{cost:?}");
}

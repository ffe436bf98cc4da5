//! Honest bots, whatever happens between them.

use proptest::prelude::*;

use super::*;

fn equal(asker: &mut SyncBot, holder: &mut SyncBot, differing: u32) -> Cost {
    let (end, cost) = compare(asker, holder, differing);
    assert_eq!((end, asker.entries()), (End::Equal, holder.entries()));
    cost
}

#[test]
fn equal_sides_need_one_short_question() {
    let mut bot = SyncBot::new((0..5_000).map(|number| entry(number, 1)));
    let cost = equal(&mut bot.clone(), &mut bot, 0);
    assert_eq!(
        cost,
        Cost {
            up: 14,
            down: 38,
            trips: 1,
            found: 0
        }
    );
    let empty = SyncBot::new([]);
    assert_eq!(equal(&mut empty.clone(), &mut empty.clone(), 0).trips, 1);
}

#[test]
fn one_missing_or_older_entry_comes_with_the_first_answer() {
    let holder = SyncBot::new((0..5_000).map(|number| entry(number, 2)));
    let mut lacks = holder.clone();
    lacks.tree.remove(&entry(77, 2).key);
    let mut older = lacks.clone();
    older.tree.insert(entry(77, 1));
    assert_eq!(
        equal(&mut lacks, &mut holder.clone(), 0),
        Cost {
            up: 14,
            down: 110,
            trips: 1,
            found: 1
        }
    );
    assert_eq!(
        equal(&mut older, &mut holder.clone(), 0),
        Cost {
            up: 14,
            down: 110,
            trips: 1,
            found: 1
        }
    );
}

#[test]
fn an_empty_side_gets_everything_for_little_more_than_its_bytes() {
    let holder = SyncBot::new((0..20_000).map(|number| entry(number, 1)));
    let cost = equal(&mut SyncBot::new([]), &mut holder.clone(), 0);
    assert_eq!(cost.found, 20_000);
    assert!(cost.up + cost.down < 20_000 * 72 * 104 / 100, "{cost:?}");
    // And the other way round.
    let cost = equal(&mut holder.clone(), &mut SyncBot::new([]), 0);
    assert!(cost.up + cost.down < 20_000 * 72 * 106 / 100, "{cost:?}");
}

#[test]
fn what_one_store_refuses_does_not_keep_the_comparison_going() {
    let (mut asker, mut holder) = (
        SyncBot::new((0..100).map(|n| entry(n, 1))),
        SyncBot::new((10..120).map(|n| entry(n, 1))),
    );
    asker.refused.insert(entry(110, 1));
    assert_eq!(compare(&mut asker, &mut holder, 0).0, End::Equal);
    assert_eq!(asker.entries().len(), 119);
    let mut asker = SyncBot::new((0..130).map(|n| entry(n, 1)));
    holder.refused.insert(entry(125, 1));
    assert_eq!(compare(&mut asker, &mut holder, 0).0, End::Differs);
    assert_eq!(holder.entries().len(), 129);
}

#[test]
fn a_comparison_broken_off_anywhere_loses_nothing_and_the_next_one_goes_on() {
    let asker = SyncBot::new((0..2_000).map(|number| entry(number, 1)));
    let holder =
        SyncBot::new((150..2_600).map(|number| entry(number, 1 + u64::from(number % 9 == 0))));
    let mut union = asker.clone();
    for entry in holder.tree.iter() {
        union.tree.insert(entry);
    }
    let mut messages = 0;
    loop {
        let (mut asker, mut holder) = (asker.clone(), holder.clone());
        let (mut session, mut up, mut left, mut is_over) =
            (Asker::default(), Vec::new(), messages, false);
        session.start(&mut asker, 0, &mut up);
        'cut: while !up.is_empty() {
            let mut down = Vec::new();
            for question in core::mem::take(&mut up) {
                if left == 0 {
                    break 'cut;
                }
                left -= 1;
                let given = answer(&mut holder, &question, &mut down).expect("honest");
                holder.merge(given);
            }
            for answer in down {
                if left == 0 {
                    break 'cut;
                }
                left -= 1;
                let progress = session
                    .handle(&mut asker, &answer, &mut up)
                    .expect("honest");
                asker.merge(progress.found);
                is_over |= progress.end.is_some();
            }
        }
        equal(&mut asker, &mut holder, 0);
        assert_eq!(
            asker.entries(),
            union.entries(),
            "cut after {messages} messages"
        );
        if is_over {
            break;
        }
        // Each of the first ones, then every seventh.
        messages += if messages < 30 { 1 } else { 7 };
    }
    assert!(messages > 30);
}

#[test]
fn a_long_fetch_that_ended_in_the_middle_goes_on_behind_what_is_there() {
    let mut holder = SyncBot::new((0..100_000).map(|number| entry(number, 1)));
    // Entries come in the order of their places.
    let mut asker = SyncBot::new(holder.entries().into_iter().take(60_000));
    equal(&mut asker, &mut holder, 40_000);
}

#[test]
fn a_holder_that_changes_all_the_time_is_caught_up_with() {
    let mut asker = SyncBot::new((0..3_000).map(|number| entry(number, 1)));
    let mut holder = SyncBot::new((500..3_500).map(|number| entry(number, 1)));
    let (mut session, mut up, mut next) = (Asker::default(), Vec::new(), 10_000);
    session.start(&mut asker, 0, &mut up);
    let end = 'end: loop {
        let mut down = Vec::new();
        for question in core::mem::take(&mut up) {
            let given = answer(&mut holder, &question, &mut down).expect("honest");
            holder.merge(given);
            // New entries, and new versions of old ones, on both sides.
            next += 1;
            holder.tree.insert(entry(next, 1));
            asker.tree.insert(entry(next % 3_000, next));
        }
        for answer in down {
            let progress = session
                .handle(&mut asker, &answer, &mut up)
                .expect("honest");
            asker.merge(progress.found);
            if let Some(end) = progress.end {
                break 'end end;
            }
        }
    };
    assert!(matches!(end, End::Equal | End::Differs), "{end:?}");
    assert!(
        (0..3_500).all(|number| asker.tree.get(&entry(number, 1).key).is_some()),
        "all that was there at the beginning"
    );
    equal(&mut asker, &mut holder, 0);
}

/// An entry whose key and weight are of few kinds, so that sketches and labels meet all that can be forged.
fn odd_entry() -> impl Strategy<Value = TreeEntry> {
    let spot =
        prop_oneof![3 => any::<u32>(), 2 => 0..4_u32, 1 => (0..4_u32).prop_map(|top| top << 30)];
    (spot, 0..6_u8, 0..3_u64, 0..3_u8).prop_map(|(spot, last, version, header)| {
        let mut key = [0; 32];
        key[..4].copy_from_slice(&spot.to_be_bytes());
        key[31] = last;
        TreeEntry {
            key: KeyId(key),
            version: EntryVersion(version << 60),
            header: HeaderHash([header; 32]),
        }
    })
}

fn bots() -> impl Strategy<Value = (SyncBot, SyncBot)> {
    let side = || prop::collection::vec(odd_entry(), 0..120);
    // What both have, and what each has besides.
    (0..600_u64, side(), side(), side()).prop_map(|(common, both, ours, theirs)| {
        let common = (0..common).map(|number| entry(number, 1)).chain(both);
        let common: Vec<TreeEntry> = common.collect();
        let bot = |more: Vec<TreeEntry>| SyncBot::new(common.iter().copied().chain(more));
        (bot(ours), bot(theirs))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// Links break, bots write in between, and afterwards each asks the other: both have the newest of everything.
    #[test]
    fn both_directions_make_any_two_sides_equal(
        (mut asker, mut holder) in bots(),
        differing in 0..200_u32,
        events in prop::collection::vec((0..8_u8, odd_entry()), 0..40),
    ) {
        let mut union = BTreeMap::new();
        let mut written: Vec<TreeEntry> = asker.entries().into_iter().chain(holder.entries()).collect();
        let (mut session, mut up, mut events) = (Asker::default(), Vec::new(), events.into_iter());
        session.start(&mut asker, differing, &mut up);
        'over: loop {
            let mut down = Vec::new();
            for question in core::mem::take(&mut up) {
                match events.next() {
                    // The link breaks.
                    Some((0, _)) => break 'over,
                    Some((1, entry)) => drop((holder.tree.insert(entry), written.push(entry))),
                    Some((2, entry)) => drop((asker.tree.insert(entry), written.push(entry))),
                    _ => {}
                }
                let given = answer(&mut holder, &question, &mut down).expect("honest");
                holder.merge(given);
            }
            for answer in down {
                let progress = session.handle(&mut asker, &answer, &mut up).expect("honest");
                asker.merge(progress.found);
                if progress.end.is_some() {
                    break 'over;
                }
            }
        }
        for entry in written {
            let kept = union.entry(entry.key).or_insert(entry);
            *kept = (*kept).max(entry);
        }
        compare(&mut asker, &mut holder, differing);
        compare(&mut holder, &mut asker, differing);
        let union: Vec<TreeEntry> = union.into_values().collect();
        prop_assert_eq!(asker.entries(), union.clone());
        prop_assert_eq!(holder.entries(), union);
    }
}

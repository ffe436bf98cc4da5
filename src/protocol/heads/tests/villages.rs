//! Networks of honest bots, some of them unlucky.

use proptest::prelude::*;

use super::village::{Village, id, members};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A tree in which each bot dials the one that is half its number.
fn tree(bots: usize, seed: u64) -> Village {
    let mut village = Village::new(bots, seed);
    (1..bots).for_each(|bot| {
        village.link(bot, (bot - 1) / 2);
    });
    village
}

#[test]
fn every_bot_knows_the_newest_state_of_every_other_within_a_second() {
    let mut village = tree(31, 1);
    village.run(SECOND * 10);
    assert!(village.agree_on(31));
    let card = Card {
        software: "gull 1.2".into(),
        endpoints: ["gull.example:7".into()].into(),
        ..Card::default()
    };
    village
        .with(30, |heads, now| heads.set_card(now, &card))
        .expect("a short card");
    village.run(SECOND);
    for bot in 0..31 {
        let heads = village.heads(bot);
        let seen = heads.get(&id(30)).expect("it is known");
        assert_eq!(seen.head.version().seq, 2, "bot {bot}");
        assert_eq!(heads.card(&id(30)), Some(card.clone()), "bot {bot}");
        assert!(seen.age <= SECOND && seen.freshness() == Freshness::Fresh);
    }
    assert_eq!(village.heads(0).get(&id(30)).map(|seen| seen.hops), Some(3));
    assert_eq!(
        village.heads(14).get(&id(30)).map(|seen| seen.hops),
        Some(0)
    );
}

#[test]
fn inv15_in_a_tree_each_head_comes_once_and_is_checked_once() {
    let mut village = tree(63, 2);
    village.run(SECOND * 20);
    let (before, messages, carried) = (village.checks(), village.messages, village.carried);
    village
        .bots
        .iter_mut()
        .for_each(|bot| bot.heard = Heard::default());
    village.run(SECOND * 3_000);
    // Each speaks every 270 to 330 s.
    let new: usize = village.bots.iter().map(|bot| bot.heard.new).sum();
    assert!((9 * 63 * 62..=12 * 63 * 62).contains(&new), "{new}");
    assert_eq!(
        village
            .bots
            .iter()
            .map(|bot| bot.heard.duplicates)
            .sum::<usize>(),
        0
    );
    assert_eq!(village.checks() - before, new as u64);
    let bytes = (village.carried - carried) / new;
    assert!(
        bytes < 200,
        "{bytes} bytes for each, in {} messages",
        village.messages - messages
    );
}

#[test]
fn inv5_a_head_goes_over_a_link_once_and_never_back() {
    let mut village = Village::new(20, 8);
    // Each is linked with the next one and the fifth.
    for (bot, other) in (0..20).flat_map(|bot| [1, 5].map(|far| (bot, (bot + far) % 20))) {
        village.link(bot, other);
    }
    village.run(SECOND * 20);
    village.needless = 0;
    village.run(SECOND * 3_000);
    assert_eq!(village.needless, 0);
}

#[test]
fn inv9_what_is_lost_on_the_way_arrives_within_three_comparisons() {
    // What is lost goes on being lost, or only while all speak: links are streams, and lose something when they end.
    for (seed, goes_on) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut village = tree(50, seed);
        for bot in 0..50 {
            for _ in 0..2 {
                let other = village.random.below(50) as usize;
                if other != bot {
                    let line = village.link(bot, other);
                    for end in [bot, other] {
                        village.with(end, |heads, now| heads.set_eager(now, LinkId(line), false));
                    }
                }
            }
        }
        village.run(SECOND * 20);
        village.loss = 30;
        // All speak at once, and then no more for minutes.
        for bot in 0..50 {
            village.with(bot, |heads, now| heads.set_capabilities(now, 2));
        }
        village.run(SECOND * 2);
        village.loss = if goes_on { 30 } else { 0 };
        let mut waited = 2;
        while !village.agree_on(50) {
            village.run(SECOND);
            waited += 1;
        }
        assert!(
            waited <= if goes_on { 180 } else { 30 },
            "seed {seed}: {waited} s"
        );
    }
}

#[test]
fn a_newcomer_has_everything_at_once_and_two_partitions_merge() {
    let mut village = Village::new(600, 3);
    for bot in 1..300 {
        village.link(bot, (bot - 1) / 3);
    }
    for bot in 301..600 {
        village.link(bot, 300 + (bot - 301) / 3);
    }
    village.run(SECOND * 30);
    assert_eq!(
        [0, 299, 300, 599].map(|bot| village.table(bot).len()),
        [300; 4]
    );
    village.link(300, 0);
    village.run(SECOND * 15);
    let known: Vec<usize> = [0, 299, 300, 599]
        .map(|bot| village.table(bot).len())
        .into();
    assert_eq!(known, [600; 4]);
}

fn appeared(event: &HeadEvent) -> Option<BotId> {
    if let HeadEvent::Appeared { member, .. } = event {
        Some(*member)
    } else {
        None
    }
}

#[test]
fn a_member_that_is_gone_grows_old_and_is_told_so_to_those_who_come_later() {
    let mut village = tree(7, 4);
    village.run(SECOND * 5);
    village.stop(6);
    village.run(SECOND * 7_200);
    let seen = village.heads(0).get(&id(6)).expect("nobody is forgotten");
    assert_eq!(seen.freshness(), Freshness::Silent);
    village.stop(5);
    village.bots[5].events.clear();
    village.start(5, members(0..7));
    village.link(5, 2);
    village.run(SECOND * 5);
    let seen = village.heads(5).get(&id(6)).expect("others told it");
    assert!(seen.age >= SECOND * 7_190, "{seen:?}");
    let mut there: Vec<BotId> = village.bots[5].events.iter().filter_map(appeared).collect();
    there.sort_unstable();
    let mut alive: Vec<BotId> = (0..5).map(id).collect();
    alive.sort_unstable();
    assert_eq!(there, alive, "nobody says that the sixth is there");
    assert_eq!(
        village.heads(5).get(&id(0)).map(|seen| seen.freshness()),
        Some(Freshness::Fresh)
    );
}

#[test]
fn a_bot_that_starts_again_is_newer_than_its_past_whatever_its_clock_says() {
    let mut village = tree(7, 5);
    village.run(SECOND * 700);
    let day = 24 * 3_600 * 1000;
    for (skew, keeps_record) in [
        (-day / 2, true),
        (-day / 2, false),
        (day / 2, false),
        (-day, true),
        (-day, false),
    ] {
        let before = village
            .heads(0)
            .get(&id(6))
            .expect("it is known")
            .head
            .version();
        village.stop(6);
        village.bots[6].skew = skew;
        if !keeps_record {
            village.bots[6].record = None;
        }
        village.start(6, members(0..7));
        village.link(6, 2);
        village.run(SECOND * 10);
        let after = village
            .heads(0)
            .get(&id(6))
            .expect("it is known")
            .head
            .version();
        assert!(
            after > before,
            "{skew} {keeps_record}: {before:?} {after:?}"
        );
        let told: Vec<_> = village.bots[6]
            .events
            .iter()
            .filter(|it| matches!(it, HeadEvent::SecondLife { .. }))
            .collect();
        assert_eq!(told, Vec::<&HeadEvent>::new());
    }
}

#[test]
fn two_lives_of_one_key_are_told_to_the_one_that_nobody_hears() {
    let mut village = tree(7, 6);
    village.run(SECOND * 20);
    // The eighth runs with the key of the seventh.
    let mut other = Heads::new(
        village.bots[6].crypto.clone(),
        &super::village::identity(6),
        super::village::community(),
        [9; 32],
        village.clock(6),
        None,
    );
    let now = village.clock(6);
    other.set_members(now, Epoch::of_list(members(0..7).iter()), members(0..7));
    other.persisted(now, 1);
    other.handle_link_up(now, LinkId(9_999), id(0), false);
    let Some(HeadMessage::Heads(told)) = other.next_message(LinkId(9_999)) else {
        panic!("it speaks")
    };
    let line = *village
        .lines
        .iter()
        .find(|(_, ends)| **ends == [1, 0])
        .expect("they are linked")
        .0;
    let heard = village.with(0, |heads, now| {
        heads.handle_message(now, LinkId(line), HeadMessage::Heads(told))
    });
    assert_eq!(
        heard,
        Ok(Heard {
            new: 1,
            duplicates: 0
        })
    );
    village.run(SECOND * 700);
    let lives: Vec<_> = village.bots[6]
        .events
        .iter()
        .filter(|it| matches!(it, HeadEvent::SecondLife { .. }))
        .collect();
    assert_eq!(lives.len(), 1, "once for each life: {lives:?}");
    assert!(village.agree_on(7));
    // The other one is silent: the first is heard again.
    village.run(SECOND * 300);
    let heard = village.heads(0).get(&id(6)).expect("it is known");
    assert!(
        heard.head.version().boot > other.version().boot && heard.freshness() == Freshness::Fresh
    );
    assert!(village.agree_on(7));
}

#[test]
fn another_list_of_members_is_told() {
    let mut village = Village::new(3, 7);
    village.start(2, members(0..4));
    village.link(1, 0);
    village.link(2, 0);
    village.run(SECOND * 5);
    let others = village.bots[1]
        .events
        .iter()
        .filter_map(|event| match event {
            HeadEvent::OtherMembers { member, .. } => Some(*member),
            _ => None,
        });
    assert_eq!(others.collect::<Vec<_>>(), [id(2)]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    /// INV2, INV9, INV17: whatever breaks, no version goes back; once all is quiet all have the same, and a second run is equal.
    #[test]
    fn whatever_breaks_all_agree_in_the_end(seed: u64, steps in prop::collection::vec((0_u8..6, 0_usize..12, 0_usize..12), 0..60)) {
        let run = || {
            let mut village = Village::new(12, seed);
            let mut newest: Vec<BTreeMap<BotId, HeadVersion>> = (0..12).map(|_| BTreeMap::new()).collect();
            village.loss = 20;
            for (act, one, other) in &steps {
                match act {
                    0 if village.bots[*one].heads.is_some() => {
                        village.stop(*one);
                        newest[*one].clear();
                    }
                    0 => village.start(*one, members(0..12)),
                    1 => {
                        if let Some(line) = village.lines.keys().nth(one + other).copied() {
                            village.cut(line);
                        }
                    }
                    2 | 3 if one != other && [one, other].iter().all(|bot| village.bots[**bot].heads.is_some()) => {
                        village.link(*one, *other);
                    }
                    4 if village.bots[*one].heads.is_some() => {
                        village.with(*one, |heads, now| heads.set_free_slots(now, (*other % 2) as u8));
                    }
                    _ => village.run(Duration::from_millis(50 << other)),
                }
                for (bot, newest) in newest.iter_mut().enumerate() {
                    for seen in village.bots[bot].heads.iter().flat_map(Heads::iter) {
                        let before = newest.insert(seen.head.origin(), seen.head.version());
                        assert!(before <= Some(seen.head.version()), "INV2");
                    }
                }
            }
            village.loss = 0;
            let running: Vec<usize> = (0..12).filter(|bot| village.bots[*bot].heads.is_some()).collect();
            for pair in running.windows(2) {
                village.link(pair[1], pair[0]);
            }
            village.run(Duration::from_secs(130));
            let known = running.first().map_or(0, |bot| village.table(*bot).len());
            // Somebody may be speaking just now.
            let agree = (0..5).any(|_| {
                village.run(SECOND);
                village.agree_on(known)
            });
            (agree, known >= running.len(), village.carried, running.iter().map(|bot| village.table(*bot)).collect::<Vec<_>>())
        };
        let first = run();
        prop_assert!(first.0 && first.1, "they do not agree");
        prop_assert_eq!(first, run());
    }
}

#[test]
fn a_bot_with_a_wrong_clock_is_heard_then_and_after_it_is_set_and_its_owner_is_told() {
    for skew in [-3, 3].map(|years| years * 365 * 86_400_000_i64) {
        let mut village = Village::new(4, 1);
        village.stop(3);
        (village.bots[3].skew, village.bots[3].record) = (skew, None);
        village.start(3, members(0..4));
        for (from, to) in [(1, 0), (2, 0), (3, 0)] {
            village.link(from, to);
        }
        village.run(Duration::from_secs(5));
        assert!(village.agree_on(4), "skew {skew}");
        let told = |village: &Village, bot: usize| -> Vec<i64> {
            let events = village.bots[bot].events.iter();
            let ahead = events.filter_map(|event| match event {
                HeadEvent::ClockDiffers { member, ahead_secs } if *member == id(bot) => {
                    Some(*ahead_secs)
                }
                _ => None,
            });
            ahead.collect()
        };
        let ahead = told(&village, 3);
        assert!(
            matches!(ahead[..], [ahead] if ahead.abs_diff(skew / 1000) <= 3),
            "{ahead:?}"
        );
        assert!((0..3).all(|bot| told(&village, bot).is_empty()));
        village.bots[3].skew = 0;
        village.with(3, |heads, now| heads.set_capabilities(now, 2));
        village.run(Duration::from_secs(2));
        assert!(village.agree_on(4), "skew {skew}, after the clock was set");
        // Later starts count, too.
        village.stop(3);
        village.start(3, members(0..4));
        village.link(3, 0);
        village.run(Duration::from_secs(2));
        assert!(village.agree_on(4), "skew {skew}, after another start");
        assert_eq!(told(&village, 3).len(), 1);
    }
}

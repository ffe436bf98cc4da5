//! Networks of honest bots, some of them unlucky.

use proptest::prelude::*;

use super::network::{HeadsSim, id, members};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A tree in which each bot dials the one that is half its number.
fn tree(bots: usize, seed: u64) -> HeadsSim {
    let mut sim = HeadsSim::new(bots, seed);
    (1..bots).for_each(|bot| {
        sim.link(bot, (bot - 1) / 2);
    });
    sim
}

#[test]
fn head_update_reaches_all_bots_within_a_second() {
    let mut sim = tree(31, 1);
    sim.run_for(SECOND * 10);
    assert!(sim.agree_on(31));
    let info = BotInfo {
        software: "gull 1.2".into(),
        endpoints: ["gull.example:7".into()].into(),
        ..BotInfo::default()
    };
    sim.with(30, |heads, now| heads.set_info(now, &info))
        .expect("a short card");
    sim.run_for(SECOND);
    for bot in 0..31 {
        let heads = sim.heads(bot);
        let entry = heads.get(&id(30)).expect("it is known");
        assert_eq!(entry.head.version().seq, 2, "bot {bot}");
        assert_eq!(heads.info(&id(30)), Some(info.clone()), "bot {bot}");
        assert!(entry.age <= SECOND && entry.freshness() == Freshness::Fresh);
    }
    assert_eq!(sim.heads(0).get(&id(30)).map(|entry| entry.hops), Some(3));
    assert_eq!(sim.heads(14).get(&id(30)).map(|entry| entry.hops), Some(0));
}

#[test]
fn inv15_tree_delivers_and_verifies_each_head_once() {
    let mut sim = tree(63, 2);
    sim.run_for(SECOND * 20);
    let (before, messages, carried) = (sim.checks(), sim.messages, sim.carried);
    sim.bots
        .iter_mut()
        .for_each(|bot| bot.heard = ReceiveStats::default());
    sim.run_for(SECOND * 3_000);
    // Each speaks every 270 to 330 s.
    let new: usize = sim.bots.iter().map(|bot| bot.heard.new).sum();
    assert!((9 * 63 * 62..=12 * 63 * 62).contains(&new), "{new}");
    assert_eq!(
        sim.bots
            .iter()
            .map(|bot| bot.heard.duplicates)
            .sum::<usize>(),
        0
    );
    assert_eq!(sim.checks() - before, new as u64);
    let bytes = (sim.carried - carried) / new;
    assert!(
        bytes < 200,
        "{bytes} bytes for each, in {} messages",
        sim.messages - messages
    );
}

#[test]
fn inv5_head_crosses_each_link_once_and_is_not_echoed() {
    let mut sim = HeadsSim::new(20, 8);
    // Each is linked with the next one and the fifth.
    for (bot, other) in (0..20).flat_map(|bot| [1, 5].map(|far| (bot, (bot + far) % 20))) {
        sim.link(bot, other);
    }
    sim.run_for(SECOND * 20);
    sim.needless = 0;
    sim.run_for(SECOND * 3_000);
    assert_eq!(sim.needless, 0);
}

#[test]
fn inv9_anti_entropy_repairs_lost_heads_within_three_rounds() {
    // What is lost goes on being lost, or only while all speak: links are streams, and lose something when they end.
    for (seed, loss_continues) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut sim = tree(50, seed);
        for bot in 0..50 {
            for _ in 0..2 {
                let other = sim.random.below(50) as usize;
                if other != bot {
                    let link = sim.link(bot, other);
                    for end in [bot, other] {
                        sim.with(end, |heads, now| heads.set_eager(now, LinkId(link), false));
                    }
                }
            }
        }
        sim.run_for(SECOND * 20);
        sim.loss = 30;
        // All speak at once, and then no more for minutes.
        for bot in 0..50 {
            sim.with(bot, |heads, now| heads.set_capabilities(now, 2));
        }
        sim.run_for(SECOND * 2);
        sim.loss = if loss_continues { 30 } else { 0 };
        let mut waited = 2;
        while !sim.agree_on(50) {
            sim.run_for(SECOND);
            waited += 1;
        }
        assert!(
            waited <= if loss_continues { 180 } else { 30 },
            "seed {seed}: {waited} s"
        );
    }
}

#[test]
fn head_tables_of_two_partitions_merge() {
    let mut sim = HeadsSim::new(600, 3);
    for bot in 1..300 {
        sim.link(bot, (bot - 1) / 3);
    }
    for bot in 301..600 {
        sim.link(bot, 300 + (bot - 301) / 3);
    }
    sim.run_for(SECOND * 30);
    assert_eq!([0, 299, 300, 599].map(|bot| sim.table(bot).len()), [300; 4]);
    sim.link(300, 0);
    sim.run_for(SECOND * 15);
    let known: Vec<usize> = [0, 299, 300, 599].map(|bot| sim.table(bot).len()).into();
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
fn head_of_offline_member_keeps_its_age_when_relayed() {
    let mut sim = tree(7, 4);
    sim.run_for(SECOND * 5);
    sim.stop(6);
    sim.run_for(SECOND * 7_200);
    let entry = sim.heads(0).get(&id(6)).expect("nobody is forgotten");
    assert_eq!(entry.freshness(), Freshness::Silent);
    sim.stop(5);
    sim.bots[5].events.clear();
    sim.start(5, members(0..7));
    sim.link(5, 2);
    sim.run_for(SECOND * 5);
    let entry = sim.heads(5).get(&id(6)).expect("others told it");
    assert!(entry.age >= SECOND * 7_190, "{entry:?}");
    let mut appeared_members: Vec<BotId> = sim.bots[5].events.iter().filter_map(appeared).collect();
    appeared_members.sort_unstable();
    let mut alive: Vec<BotId> = (0..5).map(id).collect();
    alive.sort_unstable();
    assert_eq!(
        appeared_members, alive,
        "nobody says that the sixth is there"
    );
    assert_eq!(
        sim.heads(5).get(&id(0)).map(|entry| entry.freshness()),
        Some(Freshness::Fresh)
    );
}

#[test]
fn restarted_bot_supersedes_its_old_head_despite_clock_skew() {
    let mut sim = tree(7, 5);
    sim.run_for(SECOND * 700);
    let day = 24 * 3_600 * 1000;
    for (skew, keeps_storage) in [
        (-day / 2, true),
        (-day / 2, false),
        (day / 2, false),
        (-day, true),
        (-day, false),
    ] {
        let before = sim
            .heads(0)
            .get(&id(6))
            .expect("it is known")
            .head
            .version();
        sim.stop(6);
        sim.bots[6].skew = skew;
        if !keeps_storage {
            sim.bots[6].record = None;
        }
        sim.start(6, members(0..7));
        sim.link(6, 2);
        sim.run_for(SECOND * 10);
        let after = sim
            .heads(0)
            .get(&id(6))
            .expect("it is known")
            .head
            .version();
        assert!(
            after > before,
            "{skew} {keeps_storage}: {before:?} {after:?}"
        );
        let relayed: Vec<_> = sim.bots[6]
            .events
            .iter()
            .filter(|it| matches!(it, HeadEvent::DuplicateIdentity { .. }))
            .collect();
        assert_eq!(relayed, Vec::<&HeadEvent>::new());
    }
}

#[test]
fn duplicate_identity_is_reported_to_superseded_process() {
    let mut sim = tree(7, 6);
    sim.run_for(SECOND * 20);
    // The eighth runs with the key of the seventh.
    let mut other = Heads::new(
        sim.bots[6].crypto.clone(),
        &super::network::identity(6),
        super::network::community(),
        [9; 32],
        sim.clock(6),
        None,
    );
    let now = sim.clock(6);
    other.set_members(now, Epoch::of_list(members(0..7).iter()), members(0..7));
    other.handle_persisted(now, 1);
    other.handle_link_up(now, LinkId(9_999), id(0), false);
    let Some(HeadMessage::Heads(relayed)) = other.next_message(LinkId(9_999)) else {
        panic!("it speaks")
    };
    let link = *sim
        .lines
        .iter()
        .find(|(_, ends)| **ends == [1, 0])
        .expect("they are linked")
        .0;
    let stats = sim.with(0, |heads, now| {
        heads.handle_message(now, LinkId(link), HeadMessage::Heads(relayed))
    });
    assert_eq!(
        stats,
        Ok(ReceiveStats {
            new: 1,
            duplicates: 0
        })
    );
    sim.run_for(SECOND * 700);
    let duplicates: Vec<_> = sim.bots[6]
        .events
        .iter()
        .filter(|it| matches!(it, HeadEvent::DuplicateIdentity { .. }))
        .collect();
    assert_eq!(duplicates.len(), 1, "once for each life: {duplicates:?}");
    assert!(sim.agree_on(7));
    // The other one is silent: the first is heard again.
    sim.run_for(SECOND * 300);
    let stats = sim.heads(0).get(&id(6)).expect("it is known");
    assert!(
        stats.head.version().incarnation > other.version().incarnation
            && stats.freshness() == Freshness::Fresh
    );
    assert!(sim.agree_on(7));
}

#[test]
fn different_member_list_emits_membership_mismatch() {
    let mut sim = HeadsSim::new(3, 7);
    sim.start(2, members(0..4));
    sim.link(1, 0);
    sim.link(2, 0);
    sim.run_for(SECOND * 5);
    let others = sim.bots[1].events.iter().filter_map(|event| match event {
        HeadEvent::MembershipMismatch { member, .. } => Some(*member),
        _ => None,
    });
    assert_eq!(others.collect::<Vec<_>>(), [id(2)]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    /// INV2, INV9, INV17: whatever breaks, no version goes back; once all is quiet all have the same, and a second run is equal.
    #[test]
    fn head_tables_converge_under_random_faults(seed: u64, steps in prop::collection::vec((0_u8..6, 0_usize..12, 0_usize..12), 0..60)) {
        let run = || {
            let mut sim = HeadsSim::new(12, seed);
            let mut newest: Vec<BTreeMap<BotId, HeadVersion>> = (0..12).map(|_| BTreeMap::new()).collect();
            sim.loss = 20;
            for (action, one, other) in &steps {
                match action {
                    0 if sim.bots[*one].heads.is_some() => {
                        sim.stop(*one);
                        newest[*one].clear();
                    }
                    0 => sim.start(*one, members(0..12)),
                    1 => {
                        if let Some(link) = sim.lines.keys().nth(one + other).copied() {
                            sim.cut(link);
                        }
                    }
                    2 | 3 if one != other && [one, other].iter().all(|bot| sim.bots[**bot].heads.is_some()) => {
                        sim.link(*one, *other);
                    }
                    4 if sim.bots[*one].heads.is_some() => {
                        sim.with(*one, |heads, now| heads.set_free_slots(now, (*other % 2) as u8));
                    }
                    _ => sim.run_for(Duration::from_millis(50 << other)),
                }
                for (bot, newest) in newest.iter_mut().enumerate() {
                    for entry in sim.bots[bot].heads.iter().flat_map(Heads::iter) {
                        let before = newest.insert(entry.head.author(), entry.head.version());
                        assert!(before <= Some(entry.head.version()), "INV2");
                    }
                }
            }
            sim.loss = 0;
            let running: Vec<usize> = (0..12).filter(|bot| sim.bots[*bot].heads.is_some()).collect();
            for pair in running.windows(2) {
                sim.link(pair[1], pair[0]);
            }
            sim.run_for(Duration::from_secs(130));
            let known = running.first().map_or(0, |bot| sim.table(*bot).len());
            // Somebody may be speaking just now.
            let agree = (0..5).any(|_| {
                sim.run_for(SECOND);
                sim.agree_on(known)
            });
            (agree, known >= running.len(), sim.carried, running.iter().map(|bot| sim.table(*bot)).collect::<Vec<_>>())
        };
        let first = run();
        prop_assert!(first.0 && first.1, "they do not agree");
        prop_assert_eq!(first, run());
    }
}

#[test]
fn bot_with_wrong_clock_is_accepted_and_reports_clock_skew() {
    for skew in [-3, 3].map(|years| years * 365 * 86_400_000_i64) {
        let mut sim = HeadsSim::new(4, 1);
        sim.stop(3);
        (sim.bots[3].skew, sim.bots[3].record) = (skew, None);
        sim.start(3, members(0..4));
        for (from, to) in [(1, 0), (2, 0), (3, 0)] {
            sim.link(from, to);
        }
        sim.run_for(Duration::from_secs(5));
        assert!(sim.agree_on(4), "skew {skew}");
        let relayed = |sim: &HeadsSim, bot: usize| -> Vec<i64> {
            let events = sim.bots[bot].events.iter();
            let ahead = events.filter_map(|event| match event {
                HeadEvent::ClockSkew { member, ahead_secs } if *member == id(bot) => {
                    Some(*ahead_secs)
                }
                _ => None,
            });
            ahead.collect()
        };
        let ahead = relayed(&sim, 3);
        assert!(
            matches!(ahead[..], [ahead] if ahead.abs_diff(skew / 1000) <= 3),
            "{ahead:?}"
        );
        assert!((0..3).all(|bot| relayed(&sim, bot).is_empty()));
        sim.bots[3].skew = 0;
        sim.with(3, |heads, now| heads.set_capabilities(now, 2));
        sim.run_for(Duration::from_secs(2));
        assert!(sim.agree_on(4), "skew {skew}, after the clock was set");
        // Later starts count, too.
        sim.stop(3);
        sim.start(3, members(0..4));
        sim.link(3, 0);
        sim.run_for(Duration::from_secs(2));
        assert!(sim.agree_on(4), "skew {skew}, after another start");
        assert_eq!(relayed(&sim, 3).len(), 1);
    }
}

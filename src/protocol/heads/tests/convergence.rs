//! Tests of HEAD gossip among honest bots, with lost links, crashes and wrong clocks.

use interbot_testkit::network::{Link, Simulation};
use proptest::prelude::*;

use super::network::{HeadsSim, change_info, refresh};
use super::*;

const SECOND: Duration = Duration::from_secs(1);
const DAY_MS: i64 = 24 * 3_600 * 1_000;

/// Starts a gossip simulation of `bots` bots connected as a binary tree, with bot 0 at the root.
/// Each bot dials its parent.
fn tree(bots: usize, seed: u64) -> HeadsSim {
    let mut sim = HeadsSim::new(bots, seed);
    for bot in 1..bots {
        sim.link(bot, (bot - 1) / 2);
    }
    sim
}

/// Returns how often `bot` has reported that another process uses its key.
fn duplicate_identity_events(sim: &HeadsSim, bot: usize) -> usize {
    let is_duplicate = |event: &&HeadEvent| matches!(event, HeadEvent::DuplicateIdentity { .. });
    sim.bots[bot].events.iter().filter(is_duplicate).count()
}

#[test]
fn gossiped_status_report_reaches_all_bots_within_a_second() {
    let mut sim = tree(31, 1);
    sim.run_for(SECOND * 10);
    assert!(sim.tables_agree(31));
    let info = BotInfo {
        software: "gull 1.2".into(),
        endpoints: ["gull.example:7".into()].into(),
        ..BotInfo::default()
    };
    sim.with(30, |heads, now| heads.set_info(now, &info))
        .unwrap();
    sim.run_for(SECOND);
    for bot in 0..31 {
        let heads = sim.heads(bot);
        let entry = heads.get(&id(30)).unwrap();
        assert_eq!(entry.head.version().seq, 2, "bot {bot}");
        assert_eq!(heads.info(&id(30)), Some(info.clone()), "bot {bot}");
        assert!(entry.age <= SECOND && entry.freshness() == Freshness::Fresh);
    }
    assert_eq!(sim.heads(0).get(&id(30)).unwrap().hops, Some(3));
    assert_eq!(sim.heads(14).get(&id(30)).unwrap().hops, Some(0));
}

#[test]
fn gossip_in_tree_delivers_and_verifies_each_status_report_once() {
    let mut sim = tree(63, 2);
    sim.run_for(SECOND * 20);
    let (verifications, traffic) = (sim.verifications(), sim.net.stats);
    sim.received = ReceiveStats::default();
    sim.run_for(SECOND * 3_000);
    // Each bot refreshes its HEAD every 270 to 330 s.
    let new = sim.received.new;
    assert!((9 * 63 * 62..=12 * 63 * 62).contains(&new), "{new}");
    assert_eq!(sim.received.duplicates, 0);
    assert_eq!(sim.verifications() - verifications, new as u64);
    let bytes = (sim.net.stats.bytes - traffic.bytes) / new;
    let messages = sim.net.stats.messages - traffic.messages;
    assert!(bytes < 200, "{bytes} bytes per HEAD in {messages} messages");
}

/// Starts a ring of 20 bots with chords, so that each HEAD can reach a bot on four links.
fn ring(seed: u64) -> HeadsSim {
    let mut sim = HeadsSim::new(20, seed);
    for bot in 0..20 {
        sim.link(bot, (bot + 1) % 20);
        sim.link(bot, (bot + 5) % 20);
    }
    sim.run_for(SECOND * 40);
    sim
}

#[test]
fn refresh_reaches_each_bot_about_once_and_is_not_echoed() {
    let mut sim = ring(8);
    (sim.redundant_sends, sim.received) = Default::default();
    sim.run_for(SECOND * 3_000);
    assert_eq!(sim.redundant_sends, 0);
    let ReceiveStats { new, duplicates } = sim.received;
    assert!(
        new >= 9 * 20 * 19 && duplicates < new / 20,
        "{new}, {duplicates}"
    );
}

#[test]
fn member_that_hides_heads_delays_nobody() {
    for seed in 0..5 {
        // The attacker has a link with everybody, and is thus always the first to announce a HEAD.
        let mut sim = ring(seed);
        for bot in (2..19).filter(|bot| bot % 10 != 5) {
            sim.link(0, bot);
        }
        sim.run_for(SECOND);
        sim.bots[0].hides_heads = true;
        for bot in 1..20 {
            sim.with(bot, |heads, now| change_info(heads, now, bot));
        }
        sim.run_for(SECOND);
        assert!(sim.tables_agree(20), "news takes less than a second");
        for bot in 1..20 {
            sim.with(bot, refresh);
        }
        sim.run_for(SECOND * 81);
        assert!(sim.tables_agree(20), "a refresh takes at most 80 s");
    }
}

#[test]
fn refresh_crosses_a_long_chain_within_90_seconds() {
    let mut sim = HeadsSim::new(30, 1);
    for bot in 1..30 {
        sim.link(bot, bot - 1);
    }
    sim.run_for(SECOND * 40);
    sim.with(0, refresh);
    sim.run_for(SECOND * 90);
    assert_eq!(sim.heads(29).get(&id(0)).unwrap().head.version().seq, 2);
}

#[test]
fn last_head_of_many_quick_restarts_is_fetched_despite_rate_limit() {
    let mut sim = tree(3, 1);
    for _ in 0..12 {
        sim.crash(2);
        sim.start(2);
        sim.link(2, 0);
        sim.run_for(SECOND / 5);
    }
    sim.run_for(SECOND * 5);
    assert!(sim.tables_agree(3));
}

#[test]
fn head_that_arrived_before_its_author_was_a_member_is_fetched_again() {
    let mut sim = HeadsSim::new(3, 1);
    sim.bots[0].members = members(0..2);
    sim.start(0);
    sim.link(0, 1);
    sim.link(2, 1);
    sim.run_for(SECOND * 40);
    assert_eq!(sim.heads(0).get(&id(2)), None);
    sim.with(0, |heads, now| {
        heads.set_members(now, Epoch::default(), members(0..3))
    });
    sim.run_for(SECOND);
    assert!(sim.heads(0).is_online(&id(2)));
}

#[test]
fn member_status_tables_merge_when_network_partition_heals() {
    let mut sim = HeadsSim::new(600, 3);
    for root in [0, 300] {
        for offset in 1..300 {
            sim.link(root + offset, root + (offset - 1) / 3);
        }
    }
    let table_sizes = |sim: &HeadsSim| [0, 299, 300, 599].map(|bot| sim.table(bot).len());
    sim.run_for(SECOND * 30);
    assert_eq!(table_sizes(&sim), [300; 4]);
    sim.link(300, 0);
    sim.run_for(SECOND * 15);
    assert_eq!(table_sizes(&sim), [600; 4]);
}

#[test]
fn status_report_of_offline_member_keeps_its_age_when_relayed() {
    let mut sim = tree(7, 4);
    sim.run_for(SECOND * 5);
    sim.crash(6);
    sim.run_for(SECOND * 7_200);
    let entry = sim.heads(0).get(&id(6)).expect("old HEAD was evicted");
    assert_eq!(entry.freshness(), Freshness::Silent);

    // Bot 5 restarts with an empty table, and learns all HEADs from its parent.
    sim.crash(5);
    sim.bots[5].events.clear();
    sim.start(5);
    sim.link(5, 2);
    sim.run_for(SECOND * 5);
    let entry = sim.heads(5).get(&id(6)).expect("old HEAD was not relayed");
    assert!(entry.age >= SECOND * 7_190, "{entry:?}");
    let mut appeared = Vec::new();
    for event in &sim.bots[5].events {
        if let HeadEvent::PresenceChanged { member } = event {
            appeared.push(*member);
        }
    }
    appeared.sort_unstable();
    assert_eq!(appeared, *members(0..5), "only online members appear");
    let entry = sim.heads(5).get(&id(0)).unwrap();
    assert_eq!(entry.freshness(), Freshness::Fresh);
}

#[test]
fn restarted_bot_supersedes_its_old_status_report_despite_clock_skew() {
    let mut sim = tree(7, 5);
    sim.run_for(SECOND * 700);
    let version_at_root = |sim: &mut HeadsSim| sim.heads(0).get(&id(6)).unwrap().head.version();
    for (skew_ms, keeps_storage) in [
        (-DAY_MS / 2, true),
        (-DAY_MS / 2, false),
        (DAY_MS / 2, false),
        (-DAY_MS, true),
        (-DAY_MS, false),
    ] {
        let before = version_at_root(&mut sim);
        sim.crash(6);
        sim.net.set_clock_offset_ms(6, skew_ms);
        if !keeps_storage {
            sim.net.disk_mut(6).items.clear();
        }
        sim.start(6);
        sim.link(6, 2);
        sim.run_for(SECOND * 10);
        let after = version_at_root(&mut sim);
        assert!(
            after > before,
            "skew {skew_ms} ms, storage kept: {keeps_storage}: {before:?} became {after:?}"
        );
        assert_eq!(duplicate_identity_events(&sim, 6), 0);
    }
}

#[test]
fn older_process_is_notified_when_second_process_uses_same_key() {
    let mut sim = tree(7, 6);
    sim.run_for(SECOND * 20);

    // A second process starts with the key of bot 6, and its HEAD reaches bot 0.
    let now = sim.clock(6);
    let crypto = sim.bots[6].crypto.clone();
    let mut duplicate = Heads::new(crypto, &identity(6), community(), [9; 32], now, None);
    duplicate.set_members(now, Epoch::of_list(members(0..7).iter()), members(0..7));
    duplicate.handle_persisted(now, 1);
    duplicate.handle_link_up(now, LinkId(9_999), id(0));
    let Some(message @ HeadMessage::Heads(_)) = duplicate.next_message(LinkId(9_999)) else {
        panic!("the second process did not send its HEAD")
    };
    let (link, _) = sim.net.links().find(|(_, ends)| *ends == [1, 0]).unwrap();
    let stats = sim.with(0, |heads, now| {
        heads.handle_message(now, LinkId(link.0), message)
    });
    let expected = ReceiveStats {
        new: 1,
        duplicates: 0,
    };
    assert_eq!(stats, Ok(expected));
    sim.run_for(SECOND * 40);
    assert_eq!(duplicate_identity_events(&sim, 6), 1);

    // The first process has taken over with a higher incarnation.
    let entry = sim.heads(0).get(&id(6)).unwrap();
    assert!(entry.head.version().incarnation > duplicate.version().incarnation);
    assert_eq!(entry.freshness(), Freshness::Fresh);
    assert!(sim.tables_agree(7));
}

#[test]
fn two_processes_that_share_no_neighbour_are_both_notified_and_do_not_race() {
    let mut sim = tree(8, 6);
    sim.run_for(SECOND * 20);
    sim.crash(7);
    sim.net.disk_mut(7).items.clear();
    sim.bots[7].key = 6;
    sim.start(7);
    sim.link(7, 3);
    sim.run_for(SECOND * 120);
    let notifications = |sim: &HeadsSim| [6, 7].map(|bot| duplicate_identity_events(sim, bot));
    assert_eq!(notifications(&sim), [2, 1]);
    sim.run_for(SECOND * 1_300);
    // There is one exchange in ten minutes, and the first process also sees a refresh in between.
    assert_eq!(notifications(&sim), [6, 3]);

    // When the second process stops, the first one takes over.
    sim.with(7, Heads::shut_down);
    sim.run_for(SECOND * 30);
    let version = sim.heads(6).version();
    assert_eq!(sim.heads(0).get(&id(6)).unwrap().head.version(), version);
}

#[test]
fn peer_with_different_member_list_triggers_mismatch_event() {
    let mut sim = HeadsSim::new(3, 7);
    sim.bots[2].members = members(0..4);
    sim.start(2);
    sim.link(1, 0);
    sim.link(2, 0);
    sim.run_for(SECOND * 5);
    let mismatches = sim.bots[1].events.iter().filter_map(|event| match event {
        HeadEvent::MembershipMismatch { member, .. } => Some(*member),
        _ => None,
    });
    assert_eq!(mismatches.collect::<Vec<_>>(), [id(2)]);
}

/// Simulates gossip among 12 bots with the faults in `steps`, then heals the
/// network and asserts that their status tables converge. Returns the bytes sent and the final
/// tables.
///
/// Each step is an action number and two operands below 12.
fn run_random_faults(seed: u64, steps: &[(u8, usize, usize)]) -> (usize, Vec<Vec<[u8; HEAD_LEN]>>) {
    let mut sim = HeadsSim::new(12, seed);
    let mut latest_versions: [BTreeMap<BotId, HeadVersion>; 12] = Default::default();
    for &(action, bot, other) in steps {
        match action {
            0 if sim.net.is_up(bot) => {
                sim.crash(bot);
                latest_versions[bot].clear();
            }
            0 => sim.start(bot),
            1 => {
                let links: Vec<Link> = sim.net.links().map(|(link, _)| link).collect();
                if let Some(link) = links.get(bot + other) {
                    sim.disconnect(*link);
                }
            }
            2 | 3 if bot != other && sim.net.is_up(bot) && sim.net.is_up(other) => {
                sim.link(bot, other);
            }
            4 if sim.net.is_up(bot) => {
                sim.with(bot, |heads, now| match other % 2 {
                    0 => refresh(heads, now),
                    _ => change_info(heads, now, other),
                });
            }
            _ => sim.run_for(Duration::from_millis(50 << other)),
        }
        for (bot, latest) in sim.bots.iter().zip(&mut latest_versions) {
            for entry in bot.heads.iter().flat_map(Heads::iter) {
                let version = entry.head.version();
                let previous = latest.insert(entry.head.author(), version);
                assert!(previous <= Some(version), "a HEAD version decreased");
            }
        }
    }

    let running: Vec<usize> = (0..12).filter(|bot| sim.net.is_up(*bot)).collect();
    for pair in running.windows(2) {
        sim.link(pair[1], pair[0]);
    }
    sim.run_for(SECOND * 130);
    let known = running.first().map_or(0, |bot| sim.table(*bot).len());
    assert!(known >= running.len(), "HEADs are missing");
    // Some refresh is usually on its way, so each HEAD is given the time to reach all bots.
    let versions = |sim: &mut HeadsSim, bot: usize| -> Vec<HeadVersion> {
        sim.heads(bot)
            .iter()
            .map(|entry| entry.head.version())
            .collect()
    };
    let before: Vec<_> = running.iter().map(|bot| versions(&mut sim, *bot)).collect();
    sim.run_for(SECOND * 90);
    for bot in &running {
        let now = versions(&mut sim, *bot);
        assert_eq!(now.len(), known);
        let is_covered = |old: &Vec<HeadVersion>| now.iter().zip(old).all(|(now, old)| now >= old);
        assert!(before.iter().all(is_covered), "the tables did not converge");
    }
    let tables = running.iter().map(|bot| sim.table(*bot)).collect();
    (sim.net.stats.bytes, tables)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// Tests that under random faults no bot's stored HEAD goes back to an older version, all
    /// tables converge once the faults stop, and the run is deterministic.
    #[test]
    fn member_status_tables_converge_under_random_faults(
        seed: u64,
        steps in prop::collection::vec((0_u8..6, 0_usize..12, 0_usize..12), 0..60),
    ) {
        prop_assert_eq!(run_random_faults(seed, &steps), run_random_faults(seed, &steps));
    }
}

#[test]
fn bot_with_wrong_clock_is_accepted_and_reports_clock_skew() {
    // Returns the skews, in seconds, that `bot` has reported for its own clock.
    let reported_skews = |sim: &HeadsSim, bot: usize| -> Vec<i64> {
        let skews = sim.bots[bot].events.iter().filter_map(|event| match event {
            HeadEvent::ClockSkew { member, ahead_secs } if *member == id(bot) => Some(*ahead_secs),
            _ => None,
        });
        skews.collect()
    };
    for skew_ms in [-3, 3].map(|years| years * 365 * DAY_MS) {
        let mut sim = HeadsSim::new(4, 1);
        sim.crash(3);
        sim.net.set_clock_offset_ms(3, skew_ms);
        sim.net.disk_mut(3).items.clear();
        sim.start(3);
        for bot in 1..4 {
            sim.link(bot, 0);
        }
        sim.run_for(SECOND * 5);
        assert!(sim.tables_agree(4), "skew {skew_ms} ms");
        let skews = reported_skews(&sim, 3);
        assert!(
            matches!(skews[..], [secs] if secs.abs_diff(skew_ms / 1000) <= 3),
            "{skews:?}"
        );
        assert!((0..3).all(|bot| reported_skews(&sim, bot).is_empty()));

        // The bot's HEADs are still accepted after its clock is corrected, and after a restart.
        sim.net.set_clock_offset_ms(3, 0);
        sim.with(3, |heads, now| change_info(heads, now, 2));
        sim.run_for(SECOND * 2);
        assert!(sim.tables_agree(4), "skew {skew_ms} ms, after correction");
        sim.start(3);
        sim.link(3, 0);
        sim.run_for(SECOND * 2);
        assert!(sim.tables_agree(4), "skew {skew_ms} ms, after restart");
        assert_eq!(reported_skews(&sim, 3).len(), 1);
    }
}

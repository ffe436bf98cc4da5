//! Honest towns: whatever happens, everybody ends with the same, and knows it.

use super::town::*;
use super::*;
use crate::protocol::data::store::StoreEvent;

fn all(town: &ReplicaTown) -> Vec<usize> {
    (0..town.bots.len()).collect()
}

const SOON: Duration = Duration::from_secs(60);

#[test]
fn two_bots_are_synchronised_by_each_other() {
    let mut town = ReplicaTown::new(2, 1);
    town.put(0, "a", "from the first");
    town.put(1, "b", "from the second");
    town.link(0, 1);
    let took = town.agree(&[0, 1], SOON);
    assert!(took < Duration::from_secs(2), "{took:?}");
    assert_eq!(town.replica(0).status().entries, 2);
}

#[test]
fn a_holder_is_not_blamed_for_a_slow_line_to_it() {
    let mut town = ReplicaTown::new(2, 1);
    town.speed = 5_000;
    (0..2_000).for_each(|key| town.put(0, &format!("{key}"), "value"));
    // The other one never asks, so all has to be given.
    town.bots[1].twist = Some(Box::new(|_, message| {
        if matches!(message, DataMessage::Ask(_)) {
            Vec::new()
        } else {
            [message].into()
        }
    }));
    town.link(0, 1);
    let began = town.now;
    while town.replica(1).status().entries < 2_000 {
        town.run(Duration::from_secs(1));
        assert!(
            town.replica(0)
                .peers
                .values()
                .all(|peer| peer.failures == 0),
            "{:?}",
            town.now.since(began)
        );
        assert!(
            town.now.since(began) < Duration::from_secs(300),
            "{}",
            town.describe()
        );
    }
    assert!(
        town.now.since(began) > Duration::from_secs(60),
        "the line is slow enough to show it"
    );
}

#[test]
fn a_tree_agrees_and_lives_from_live_entries() {
    for seed in 0..5 {
        let mut town = ReplicaTown::new(15, seed);
        for bot in 0..15 {
            town.put(bot, "name", format!("bot {bot}"));
        }
        town.grow_tree(0..15, 2);
        let everybody = all(&town);
        town.agree(&everybody, SOON);
        for bot in 0..15 {
            town.put(bot, "mood", format!("fine, {bot}"));
        }
        town.run(Duration::from_secs(1));
        assert!(town.is_agreed(&everybody), "{}", town.describe());
    }
}

#[test]
fn a_bot_without_company_is_synchronised_and_one_without_links_is_not() {
    let mut town = ReplicaTown::new(1, 1);
    town.run(Duration::from_secs(1));
    assert_eq!(
        town.replica(0).status().state,
        SyncState::Synchronised { witnesses: 0 }
    );
    town.members.push(1);
    let (now, members) = (town.clock(0), town.all());
    town.replica(0).set_members(now, members);
    assert_eq!(town.replica(0).status().state, SyncState::Alone);
}

#[test]
fn who_was_the_only_member_asks_as_soon_as_there_is_another() {
    let mut town = ReplicaTown::new(2, 1);
    let alone = Members::new([identity(0).id()]);
    let now = town.clock(0);
    town.replica(0).set_members(now, alone);
    town.link(0, 1);
    town.run(Duration::from_secs(5));
    assert_eq!(
        town.replica(0).status().state,
        SyncState::Synchronised { witnesses: 0 }
    );
    let (now, members) = (town.clock(0), town.all());
    town.replica(0).set_members(now, members);
    town.attend(0);
    town.run(Duration::from_secs(15));
    assert_eq!(
        town.replica(0).status().state,
        SyncState::Synchronised { witnesses: 1 }
    );
}

#[test]
fn i6_a_newcomer_behind_one_parent_has_everything_soon() {
    let mut town = ReplicaTown::new(6, 2);
    town.grow_tree(0..5, 1);
    for bot in 0..5 {
        (0..100).for_each(|key| town.put(bot, &format!("{key}"), format!("value {key} of {bot}")));
    }
    town.run(SOON);
    town.link(4, 5);
    let took = town.agree(&[0, 1, 2, 3, 4, 5], SOON);
    assert!(took < Duration::from_secs(3), "{took:?}");
    let events = &town.bots[5].events;
    let states: Vec<&SyncState> = events
        .iter()
        .filter_map(|event| match event {
            DataEvent::State(state) => Some(state),
            _ => None,
        })
        .collect();
    let from = identity(4).id();
    let [first @ .., SyncState::Synchronised { witnesses: 3..=5 }] = &states[..] else {
        panic!("{states:?}")
    };
    assert_eq!(
        first,
        [
            &SyncState::Polling,
            &SyncState::Fetching { from },
            &SyncState::Confirming
        ]
    );
    let merged = MergeReport {
        taken: 500,
        ..MergeReport::default()
    };
    assert!(events.contains(&DataEvent::Merged(merged)), "{events:?}");
}

#[test]
fn a_ring_passes_each_entry_on_once() {
    let mut town = ReplicaTown::new(8, 3);
    town.grow_tree(0..8, 1);
    town.link(7, 0);
    town.agree(&all(&town), SOON);
    town.run(Duration::from_secs(10));
    let before = town.carried;
    town.put(3, "key", "value");
    town.run(Duration::from_secs(2));
    let length =
        town.replica(3)
            .store()
            .get(UnixMillis(START), "notes", Some(&identity(3).id()), "key");
    assert!(length.is_some() && town.is_agreed(&all(&town)));
    // Seven bots get it, and two that meet tell it each other.
    assert!(
        (8 * 150..9 * 250).contains(&(town.carried - before)),
        "{}",
        town.carried - before
    );
}

#[test]
fn after_a_partition_both_sides_have_what_both_wrote_and_are_told() {
    for seed in 0..6 {
        let mut town = ReplicaTown::new(12, seed);
        town.grow_tree(0..6, 2);
        town.grow_tree(6..12, 2);
        let line = town.link(0, 6);
        let everybody = all(&town);
        town.agree(&everybody, SOON);
        town.cut(line);
        let many = [3, 40, 400][seed as usize % 3];
        for bot in 0..12 {
            (0..many)
                .for_each(|key| town.put(bot, &format!("{key}"), format!("{seed} {key} of {bot}")));
        }
        town.run(Duration::from_secs(300));
        // Elsewhere than before.
        town.link(3, 9);
        let took = town.agree(&everybody, Duration::from_secs(120));
        assert_eq!(town.replica(0).status().entries, 12 * many, "{took:?}");
        let is_told = |bot: usize| {
            town.bots[bot]
                .events
                .iter()
                .any(|event| matches!(event, DataEvent::Merged(_)))
        };
        assert!(is_told(3) || is_told(9));
    }
}

#[test]
fn newcomers_are_synchronised_while_everybody_writes() {
    for seed in 0..4 {
        let mut town = ReplicaTown::new(14, seed);
        town.grow_tree(0..10, 3);
        town.agree(&(0..10).collect::<Vec<_>>(), SOON);
        let mut written = 0;
        for step in 0..600 {
            for _ in 0..5 {
                // Few keys: most entries take the place of another one a moment ago.
                let (bot, key) = (town.random.below(10) as usize, town.random.below(20));
                written += 1;
                town.put(bot, &format!("{key}"), format!("{written}"));
            }
            if step % 100 == 50 && step < 400 {
                town.link(town.bots.len() - 1 - step / 100, step / 100);
            }
            town.run(Duration::from_millis(100));
        }
        let late: Vec<SyncState> = (10..14)
            .map(|bot| town.replica(bot).status().state)
            .collect();
        assert!(
            late.iter()
                .all(|state| matches!(state, SyncState::Synchronised { .. })),
            "{seed}: {late:?}"
        );
        town.run(Duration::from_secs(2));
        assert!(town.is_agreed(&all(&town)), "{seed} {}", town.describe());
    }
}

#[test]
fn a_neighbour_that_shares_no_data_is_none_that_differs() {
    let mut town = ReplicaTown::new(4, 1);
    town.bots[3].twist = Some(Box::new(|_, _| Vec::new()));
    town.link(0, 3);
    town.run(Duration::from_secs(60));
    assert_eq!(town.replica(0).status().state, SyncState::Alone);
    town.link(0, 1);
    town.link(1, 2);
    town.put(0, "key", "value");
    let took = town.agree(&[0, 1, 2], Duration::from_secs(10));
    let status = town.replica(0).status();
    assert_eq!(
        (status.state, status.dissent),
        (SyncState::Synchronised { witnesses: 2 }, 0),
        "{took:?}"
    );
}

/// One clock is ten minutes ahead of the first, and half a minute more of the others: they take its entries some seconds later.
#[test]
fn a_clock_at_the_edge_keeps_nobody_from_agreeing() {
    let mut town = ReplicaTown::new(4, 6);
    for (bot, ahead) in [60_000, 30_000, 0, 650_000].into_iter().enumerate() {
        town.bots[bot].skew = ahead;
    }
    for (one, other) in [(1, 0), (2, 0), (3, 0), (2, 1)] {
        town.link(one, other);
    }
    let mut agreed = [0; 3];
    for round in 0..300 {
        town.put(3, &format!("{}", round % 50), format!("{round}"));
        town.run(Duration::from_secs(4));
        for (bot, count) in agreed.iter_mut().enumerate() {
            *count += u32::from(matches!(
                town.replica(bot).status().state,
                SyncState::Synchronised { .. }
            ));
        }
    }
    assert!(
        agreed.iter().all(|count| *count >= 280),
        "in step at so many of 300 looks: {agreed:?}"
    );
}

/// What is dated some minutes ahead is in both trees; but one of the two has just begun, and does not know what it had before that.
#[test]
fn who_has_the_same_and_remembers_it_otherwise_compares_once() {
    let mut town = ReplicaTown::new(3, 1);
    town.bots[2].skew = 7 * 60_000;
    town.grow_tree(0..3, 1);
    (0..5).for_each(|key| town.put(2, &format!("{key}"), "from a clock that is ahead"));
    town.run(Duration::from_secs(30));
    town.crash(0, usize::MAX);
    town.start(0);
    town.run(Duration::from_secs(10));
    town.link(0, 1);
    town.run(Duration::from_secs(10));
    assert_eq!(town.replica(0).status().root, town.replica(1).status().root);
    let before = town.carried;
    town.run(Duration::from_secs(100));
    assert!(town.carried - before < 5_000, "{}", town.carried - before);
}

#[test]
fn what_a_disk_lost_comes_back_however_old_it_is() {
    let mut town = ReplicaTown::new(4, 1);
    town.grow_tree(0..4, 1);
    town.put(1, "old", "something rare");
    let everybody = all(&town);
    town.agree(&everybody, SOON);
    town.run(Duration::from_secs(5 * 24 * 3_600));
    town.crash(0, usize::MAX);
    let is_kept = |value: &Bytes| !value.windows(4).any(|part| part == b"rare");
    let before = town.bots[0].disk.len();
    town.bots[0].disk.retain(|_, value| is_kept(value));
    assert!(town.bots[0].disk.len() < before);
    town.start(0);
    town.link(0, 1);
    town.agree(&everybody, SOON);
}

#[test]
fn a_bot_whose_clock_is_wrong_does_not_claim_to_have_what_others_have() {
    for skew in [-3 * 24 * 3_600 * 1000, 3 * 3_600 * 1000] {
        let mut town = ReplicaTown::new(4, 1);
        town.bots[3].skew = skew;
        town.grow_tree(0..4, 2);
        (0..4).for_each(|bot| town.put(bot, "name", format!("bot {bot}")));
        town.run(Duration::from_secs(5_000));
        assert!(town.is_agreed(&[0, 1, 2]), "{}", town.describe());
        let (ours, theirs) = (town.replica(0).status(), town.replica(3).status());
        assert_ne!(ours.root, theirs.root);
        assert!(
            !matches!(theirs.state, SyncState::Synchronised { .. }),
            "{theirs:?}"
        );
        // The owner of the slow one sees what waits, that of the fast one that others do not agree.
        let is_told = |event: &DataEvent| match event {
            DataEvent::Store(StoreEvent::Parked(_)) => skew < 0,
            DataEvent::Diverged(_) => skew > 0,
            _ => false,
        };
        assert!(
            town.bots[3].events.iter().any(is_told),
            "{skew} {:?}",
            town.bots[3].events
        );
        // Nobody goes on comparing for nothing.
        assert!(town.carried < 150_000, "{} bytes", town.carried);
    }
}

/// An update that declares one more namespace comes to one bot after the other.
#[test]
fn the_few_who_share_more_than_the_others_are_synchronised_as_well() {
    let mut town = ReplicaTown::new(10, 5);
    town.with_extras = vec![8, 9];
    for bot in [8, 9] {
        town.crash(bot, 0);
        town.start(bot);
    }
    for bot in 0..9 {
        town.link(bot, bot + 1);
    }
    for bot in [8, 9] {
        let now = town.clock(bot);
        town.replica(bot)
            .put(now, "extras", "name", "text".into(), None)
            .expect("there is room");
        town.attend(bot);
    }
    town.run(Duration::from_secs(300));
    for bots in [&[0, 1, 2, 3, 4, 5, 6, 7][..], &[8, 9]] {
        assert!(town.is_agreed(bots), "{}", town.describe());
    }
}

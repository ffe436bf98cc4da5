//! Long values get to everybody who wants them.

use super::town::*;
use super::*;
use crate::protocol::data::replica::values::record_key;
use crate::protocol::data::sync::SyncSide;

const LONG: usize = crate::protocol::data::MAX_VALUE;

fn value(seed: u8, length: usize) -> Bytes {
    (0..length)
        .map(|at| (at as u8).wrapping_mul(seed).wrapping_add((at / 256) as u8))
        .collect()
}

/// Whether a bot has a value on its disk.
fn has(town: &ReplicaTown, bot: usize, value: &Bytes) -> bool {
    let key = record_key(&ValueHash(*blake3::hash(value).as_bytes()));
    town.bots[bot].disk.get(&key) == Some(value)
}

#[test]
fn values_of_every_length_reach_everybody_live_and_later() {
    let mut town = ReplicaTown::new(6, 1);
    town.speed = 200_000;
    town.grow_tree(0..5, 1);
    town.agree(&[0, 1, 2, 3, 4], Duration::from_secs(60));
    let lengths = [32, 33, 15_000, 16_100, 16_128, 16_200, 40_000, LONG];
    for (seed, length) in (1..).zip(lengths) {
        town.put(0, &format!("{length}"), value(seed, length));
    }
    town.run(Duration::from_secs(30));
    town.link(4, 5);
    town.run(Duration::from_secs(30));
    for bot in 0..6 {
        let is_there = (1..)
            .zip(lengths)
            .skip(1)
            .map(|(seed, length)| has(&town, bot, &value(seed, length)));
        assert!(
            is_there.into_iter().all(|is_there| is_there),
            "{bot}: {}",
            town.describe()
        );
        assert_eq!(town.replica(bot).status().missing_values, 0);
    }
    assert_eq!(town.replica(5).store.tree().len(), 8);
}

/// Its author's clock is ahead, or this bot's is behind: the entry waits here for its time.
#[test]
fn the_value_of_an_entry_that_had_to_wait_is_fetched_when_its_time_has_come() {
    let mut town = ReplicaTown::new(2, 5);
    town.link(0, 1);
    town.bots[1].skew = -3_600_000;
    town.run(Duration::from_secs(5));
    town.put(0, "long", value(3, 5_000));
    town.run(Duration::from_secs(60));
    assert!(!has(&town, 1, &value(3, 5_000)) && town.replica(1).store.parked().count() == 1);
    town.bots[1].skew = 0;
    let now = town.clock(1);
    town.replica(1).handle_tick(now);
    town.attend(1);
    town.run(Duration::from_secs(60));
    assert!(has(&town, 1, &value(3, 5_000)), "{}", town.describe());
}

#[test]
fn who_ignores_a_namespace_brings_its_values_to_others_and_keeps_none() {
    let mut town = ReplicaTown::new(4, 2);
    town.grow_tree(0..4, 1);
    for bot in [1, 2] {
        let now = town.clock(bot);
        town.replica(bot).set_mode(now, "notes", Mode::Ignore);
    }
    town.agree(&[0, 1, 2, 3], Duration::from_secs(60));
    town.put(0, "short", value(1, 5_000));
    town.put(0, "long", value(2, 50_000));
    town.run(Duration::from_secs(20));
    let kept = |bot| {
        [
            has(&town, bot, &value(1, 5_000)),
            has(&town, bot, &value(2, 50_000)),
        ]
    };
    assert_eq!(
        [0, 1, 2, 3].map(kept),
        [[true; 2], [false; 2], [false; 2], [true; 2]]
    );
}

#[test]
fn records_of_values_go_with_the_last_entry_that_names_them() {
    let mut town = ReplicaTown::new(1, 3);
    for round in 0..1_000_u32 {
        town.put(0, "key", value(round as u8, 100 + round as usize));
        town.put(0, "other", value(7, 1_000));
    }
    town.run(Duration::from_secs(1));
    assert!(town.bots[0].disk.len() < 120, "{}", town.bots[0].disk.len());
    assert!(has(&town, 0, &value(7, 1_000)) && has(&town, 0, &value(999_u32 as u8, 1_099)));
    town.crash(0, 0);
    town.start(0);
    town.run(Duration::from_secs(1));
    let of_values = town.bots[0]
        .disk
        .keys()
        .filter(|key| key.starts_with(b"data/value/"));
    assert_eq!(of_values.count(), 2);
}

#[test]
fn the_owner_reads_a_value_and_a_damaged_one_comes_back() {
    let mut town = ReplicaTown::new(2, 4);
    town.link(0, 1);
    town.agree(&[0, 1], Duration::from_secs(60));
    let text = value(3, 20_000);
    let hash = ValueHash(*blake3::hash(&text).as_bytes());
    town.put(0, "key", text.clone());
    town.run(Duration::from_secs(5));
    let key = record_key(&hash);
    town.bots[1].disk.insert(key, Bytes::from_static(b"rust"));
    for _ in 0..2 {
        town.bots[1].events.clear();
        let now = town.clock(1);
        town.replica(1).load(now, hash);
        town.attend(1);
        town.run(Duration::from_secs(5));
        assert_eq!(
            town.bots[1].events,
            [DataEvent::Value {
                hash,
                value: Some(text.clone())
            }]
        );
        assert!(has(&town, 1, &text));
    }
    let now = town.clock(1);
    town.replica(1).load(now, ValueHash([1; 32]));
    town.attend(1);
    let nothing = DataEvent::Value {
        hash: ValueHash([1; 32]),
        value: None,
    };
    assert_eq!(town.bots[1].events.last(), Some(&nothing));
}

#[test]
fn a_value_whose_author_was_away_reaches_everybody_once_one_has_it() {
    let mut town = ReplicaTown::new(4, 5);
    town.speed = 500_000;
    town.grow_tree(0..4, 1);
    town.agree(&[0, 1, 2, 3], Duration::from_secs(60));
    let now = town.clock(2);
    town.replica(2).set_mode(now, "notes", Mode::Ignore);
    town.put(0, "long", value(1, LONG));
    while town.replica(3).status().missing_values == 0 {
        town.run(Duration::from_millis(1));
    }
    town.crash(0, usize::MAX);
    town.run(Duration::from_secs(1_000));
    assert!(!has(&town, 1, &value(1, LONG)));
    town.start(0);
    town.link(0, 1);
    // Who is not its neighbour asks again within two minutes, and is answered within ten seconds.
    town.run(Duration::from_secs(130));
    assert_eq!(
        [1, 2, 3].map(|bot| has(&town, bot, &value(1, LONG))),
        [true, false, true],
        "{}",
        town.describe()
    );
}

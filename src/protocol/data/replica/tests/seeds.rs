//! Many towns, each with its own seed: partitions with writes on both sides, and bots that stop at any moment.

use alloc::collections::BTreeMap;

use super::town::*;
use super::*;

const SOON: Duration = Duration::from_secs(300);

/// What a bot reads under its own keys, and under those of all.
fn read(town: &mut ReplicaTown, bot: usize, owner: Option<usize>, key: &str) -> Option<Bytes> {
    let (now, owner) = (town.clock(bot), owner.map(|owner| identity(owner).id()));
    let namespace = if owner.is_some() { "notes" } else { "topics" };
    let reading = town
        .replica(bot)
        .store()
        .get(now.wall, namespace, owner.as_ref(), key)?;
    let Value::Inside(bytes) = reading.value else {
        panic!("a short value")
    };
    Some(bytes)
}

/// Two or three parts of a town go on by themselves for a while, write under the same keys, and meet again elsewhere.
fn part_and_meet(seed: u64) {
    let mut town = ReplicaTown::new(0, seed);
    let bots = 2 + town.random.below(7) as usize;
    town.members = (0..bots).collect();
    (0..bots).for_each(|_| town.add());
    let mut lines = Vec::new();
    for bot in 1..bots {
        let other = town.random.below(bot as u64) as usize;
        lines.push((town.link(other, bot), other, bot));
    }
    let everybody: Vec<usize> = (0..bots).collect();
    town.agree(&everybody, SOON);
    let mut own = BTreeMap::new();
    for round in 0..1 + town.random.below(2) {
        let cut = lines.swap_remove(town.random.below(lines.len() as u64) as usize);
        town.cut(cut.0);
        for write in 0..town.random.below(60) {
            let (bot, key) = (
                town.random.below(bots as u64) as usize,
                format!("{}", town.random.below(9)),
            );
            let value = Bytes::from(format!("{round} {write} of {bot}"));
            if town.random.below(3) == 0 {
                let now = town.clock(bot);
                town.replica(bot)
                    .put(now, "topics", &key, value, None)
                    .expect("a good entry");
                town.attend(bot);
            } else {
                town.put(bot, &key, value.clone());
                own.insert((bot, key), value);
            }
            let pause = town.random.below(2_000);
            town.run(Duration::from_millis(pause));
        }
        // The end of the line that was cut finds somebody else on the other side.
        let mut side = vec![cut.1];
        while let Some(next) = lines.iter().find_map(|(_, one, other)| {
            let ends = [side.contains(one), side.contains(other)];
            (ends[0] != ends[1]).then_some(if ends[0] { *other } else { *one })
        }) {
            side.push(next);
        }
        let one = side[town.random.below(side.len() as u64) as usize];
        lines.push((town.link(one, cut.2), one, cut.2));
        town.agree(&everybody, SOON);
    }
    for ((owner, key), value) in own {
        for bot in &everybody {
            assert_eq!(
                read(&mut town, *bot, Some(owner), &key),
                Some(value.clone()),
                "{seed}: {key} of {owner} at {bot}"
            );
        }
    }
    for key in 0..9 {
        let all = everybody
            .iter()
            .map(|bot| read(&mut town, *bot, None, &format!("{key}")))
            .collect::<Vec<_>>();
        assert!(
            all.iter().all(|one| *one == all[0]),
            "{seed}: {key} is {all:?}"
        );
    }
}

/// Bots write, and stop at any moment with any part of what they were writing on their disks. What was durable stays, for
/// everybody, and nothing that others have seen is ever said again in another way.
fn stop_anywhere(seed: u64) {
    let mut town = ReplicaTown::new(4, seed);
    town.disk_delay = Duration::from_millis(1 + town.random.below(40));
    let neighbours = [(0, 1), (1, 2), (2, 3)];
    for (one, other) in neighbours {
        town.link(one, other);
    }
    // Under each key what may be there: the last that was durable, and all that came later.
    let mut said: BTreeMap<(usize, String), Vec<Option<Bytes>>> = BTreeMap::new();
    for write in 0..60 {
        let (bot, key) = (
            town.random.below(4) as usize,
            format!("{}", town.random.below(5)),
        );
        let value = Bytes::from(format!("{write}"));
        town.put(bot, &key, value.clone());
        said.entry((bot, key))
            .or_insert_with(|| vec![None])
            .push(Some(value));
        let pause = town.random.below(60);
        town.run(Duration::from_millis(pause));
        for ((bot, _), values) in &mut said {
            if town.is_durable(*bot) {
                values.drain(..values.len() - 1);
            }
        }
        if town.random.below(4) > 0 {
            continue;
        }
        let (bot, kept) = (town.random.below(4) as usize, town.random.below(6) as usize);
        town.crash(bot, kept);
        if town.random.below(2) == 0 {
            let pause = town.random.below(20_000);
            town.run(Duration::from_millis(pause));
        }
        town.start(bot);
        for ((_, key), values) in said.iter_mut().filter(|((owner, _), _)| *owner == bot) {
            let there = read(&mut town, bot, Some(bot), key);
            assert!(
                values.contains(&there),
                "{seed}: {there:?} is under {key} of {bot}, and not one of {values:?}"
            );
            *values = vec![there];
        }
        for (one, other) in neighbours
            .iter()
            .filter(|(one, other)| *one == bot || *other == bot)
        {
            town.link(*one, *other);
        }
    }
    town.agree(&[0, 1, 2, 3], SOON);
    for ((owner, key), values) in said {
        for bot in 0..4 {
            let there = read(&mut town, bot, Some(owner), &key);
            assert_eq!(
                Some(&there),
                values.last(),
                "{seed}: {key} of {owner} at {bot}"
            );
        }
    }
}

#[test]
fn partitions_with_writes_on_both_sides_converge() {
    (0..30).for_each(part_and_meet);
}

#[test]
fn what_was_durable_survives_a_stop_at_any_moment() {
    (0..30).for_each(stop_anywhere);
}

#[test]
#[ignore = "minutes: .ci/long runs it"]
fn a_thousand_partitions_converge() {
    (0..1_000).for_each(part_and_meet);
    std::println!("partitions, 1000 seeds");
}

#[test]
#[ignore = "minutes: .ci/long runs it"]
fn a_thousand_towns_of_bots_that_stop_keep_what_was_durable() {
    (0..1_000).for_each(stop_anywhere);
    std::println!("restarts, 1000 seeds");
}

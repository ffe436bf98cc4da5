//! Many towns, each with its own seed: partitions with writes on both sides, and bots that stop at any moment.

use alloc::collections::BTreeMap;

use super::network::*;
use super::*;

const SYNC_TIMEOUT: Duration = Duration::from_secs(300);

/// What a bot reads under its own keys, and under those of all.
fn read(sim: &mut ReplicaSim, bot: usize, author: Option<usize>, key: &str) -> Option<Bytes> {
    let (now, author) = (sim.clock(bot), author.map(|author| identity(author).id()));
    let namespace = if author.is_some() { "notes" } else { "topics" };
    let resolved = sim
        .replica(bot)
        .store()
        .get(now.wall, namespace, author.as_ref(), key)?;
    let Value::Inline(bytes) = resolved.value else {
        panic!("a short value")
    };
    Some(bytes)
}

/// Two or three parts of a town go on by themselves for a while, write under the same keys, and meet again elsewhere.
fn run_partition_scenario(seed: u64) {
    let mut sim = ReplicaSim::new(0, seed);
    let bots = 2 + sim.random.below(7) as usize;
    sim.members = (0..bots).collect();
    (0..bots).for_each(|_| sim.add());
    let mut links = Vec::new();
    for bot in 1..bots {
        let other = sim.random.below(bot as u64) as usize;
        links.push((sim.link(other, bot), other, bot));
    }
    let all_bots: Vec<usize> = (0..bots).collect();
    sim.run_until_synced(&all_bots, SYNC_TIMEOUT);
    let mut expected = BTreeMap::new();
    for round in 0..1 + sim.random.below(2) {
        let cut = links.swap_remove(sim.random.below(links.len() as u64) as usize);
        sim.cut(cut.0);
        for write in 0..sim.random.below(60) {
            let (bot, key) = (
                sim.random.below(bots as u64) as usize,
                format!("{}", sim.random.below(9)),
            );
            let value = Bytes::from(format!("{round} {write} of {bot}"));
            if sim.random.below(3) == 0 {
                let now = sim.clock(bot);
                sim.replica(bot)
                    .put(now, "topics", &key, value, None)
                    .expect("a good entry");
                sim.flush(bot);
            } else {
                sim.put(bot, &key, value.clone());
                expected.insert((bot, key), value);
            }
            let pause = sim.random.below(2_000);
            sim.run_for(Duration::from_millis(pause));
        }
        // The end of the line that was cut finds somebody else on the other side.
        let mut side = vec![cut.1];
        while let Some(next) = links.iter().find_map(|(_, one, other)| {
            let ends = [side.contains(one), side.contains(other)];
            (ends[0] != ends[1]).then_some(if ends[0] { *other } else { *one })
        }) {
            side.push(next);
        }
        let one = side[sim.random.below(side.len() as u64) as usize];
        links.push((sim.link(one, cut.2), one, cut.2));
        sim.run_until_synced(&all_bots, SYNC_TIMEOUT);
    }
    for ((author, key), value) in expected {
        for bot in &all_bots {
            assert_eq!(
                read(&mut sim, *bot, Some(author), &key),
                Some(value.clone()),
                "{seed}: {key} of {author} at {bot}"
            );
        }
    }
    for key in 0..9 {
        let all = all_bots
            .iter()
            .map(|bot| read(&mut sim, *bot, None, &format!("{key}")))
            .collect::<Vec<_>>();
        assert!(
            all.iter().all(|one| *one == all[0]),
            "{seed}: {key} is {all:?}"
        );
    }
}

/// Bots write, and stop at any moment with any part of what they were writing on their disks. What was durable stays, for
/// everybody, and nothing that others have seen is ever said again in another way.
fn run_crash_scenario(seed: u64) {
    let mut sim = ReplicaSim::new(4, seed);
    sim.disk_delay = Duration::from_millis(1 + sim.random.below(40));
    let neighbours = [(0, 1), (1, 2), (2, 3)];
    for (one, other) in neighbours {
        sim.link(one, other);
    }
    // Under each key what may be there: the last that was durable, and all that came later.
    let mut candidates: BTreeMap<(usize, String), Vec<Option<Bytes>>> = BTreeMap::new();
    for write in 0..60 {
        let (bot, key) = (
            sim.random.below(4) as usize,
            format!("{}", sim.random.below(5)),
        );
        let value = Bytes::from(format!("{write}"));
        sim.put(bot, &key, value.clone());
        candidates
            .entry((bot, key))
            .or_insert_with(|| vec![None])
            .push(Some(value));
        let pause = sim.random.below(60);
        sim.run_for(Duration::from_millis(pause));
        for ((bot, _), values) in &mut candidates {
            if sim.is_durable(*bot) {
                values.drain(..values.len() - 1);
            }
        }
        if sim.random.below(4) > 0 {
            continue;
        }
        let (bot, kept) = (sim.random.below(4) as usize, sim.random.below(6) as usize);
        sim.crash(bot, kept);
        if sim.random.below(2) == 0 {
            let pause = sim.random.below(20_000);
            sim.run_for(Duration::from_millis(pause));
        }
        sim.start(bot);
        for ((_, key), values) in candidates
            .iter_mut()
            .filter(|((author, _), _)| *author == bot)
        {
            let actual = read(&mut sim, bot, Some(bot), key);
            assert!(
                values.contains(&actual),
                "{seed}: {actual:?} is under {key} of {bot}, and not one of {values:?}"
            );
            *values = vec![actual];
        }
        for (one, other) in neighbours
            .iter()
            .filter(|(one, other)| *one == bot || *other == bot)
        {
            sim.link(*one, *other);
        }
    }
    sim.run_until_synced(&[0, 1, 2, 3], SYNC_TIMEOUT);
    for ((author, key), values) in candidates {
        for bot in 0..4 {
            let actual = read(&mut sim, bot, Some(author), &key);
            assert_eq!(
                Some(&actual),
                values.last(),
                "{seed}: {key} of {author} at {bot}"
            );
        }
    }
}

#[test]
fn partitions_with_writes_on_both_sides_converge() {
    (0..30).for_each(run_partition_scenario);
}

#[test]
fn durable_writes_survive_random_crashes() {
    (0..30).for_each(run_crash_scenario);
}

#[test]
#[ignore = "minutes: .ci/long runs it"]
fn partitions_converge_for_a_thousand_seeds() {
    (0..1_000).for_each(run_partition_scenario);
    std::println!("partitions, 1000 seeds");
}

#[test]
#[ignore = "minutes: .ci/long runs it"]
fn durable_writes_survive_crashes_for_a_thousand_seeds() {
    (0..1_000).for_each(run_crash_scenario);
    std::println!("restarts, 1000 seeds");
}

//! Randomised replication tests: network partitions with writes on both sides, and crashes at
//! arbitrary moments.

use alloc::collections::BTreeMap;

use interbot_testkit::network::Rng;

use super::*;

const SYNC_TIMEOUT: Duration = Duration::from_secs(300);

/// Reads `key` on the simulated `bot`: from the per-author namespace `notes` if `author` is given,
/// and otherwise from the last-writer-wins namespace `topics`.
fn read(sim: &mut ReplicaSim, bot: usize, author: Option<usize>, key: &str) -> Option<Bytes> {
    let namespace = if author.is_some() { NOTES } else { TOPICS };
    match sim.get(bot, namespace, author, key)? {
        Value::Inline(bytes) => Some(bytes),
        blob => panic!("expected an inline value, found {blob:?}"),
    }
}

fn run_for_random_time(sim: &mut ReplicaSim, max_ms: u64) {
    let duration = Duration::from_millis(sim.net.rng.u64(..max_ms));
    sim.run_for(duration);
}

/// Returns the simulated bots in the same connected component of the network as `start`, including
/// `start`.
fn component(sim: &ReplicaSim, start: usize) -> Vec<usize> {
    let mut bots = vec![start];
    while let Some((_, [a, b])) = sim
        .net
        .links()
        .find(|(_, [a, b])| bots.contains(a) != bots.contains(b))
    {
        bots.push(if bots.contains(&a) { b } else { a });
    }
    bots
}

/// Runs one random test in which a tree-shaped network is partitioned once or twice, both sides
/// write the same keys, and the partition heals. Asserts that all bots end with the same values.
fn run_partition_scenario(seed: u64) {
    let bots = Rng::with_seed(seed).fork().usize(2..9);
    let mut sim = ReplicaSim::new(bots, seed);
    for bot in 1..bots {
        let parent = sim.net.rng.usize(..bot);
        sim.link(parent, bot);
    }
    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);

    let mut expected = BTreeMap::new();
    for round in 0..sim.net.rng.u8(1..=2) {
        let links: Vec<_> = sim.net.links().collect();
        let (link, [left, right]) = sim.net.rng.choice(links).unwrap();
        sim.disconnect(link);
        for write in 0..sim.net.rng.u8(..60) {
            let bot = sim.net.rng.usize(..bots);
            let key = format!("{}", sim.net.rng.u8(..9));
            let value = Bytes::from(format!("{round} {write} of {bot}"));
            if sim.net.rng.u8(..3) == 0 {
                sim.put_in(bot, TOPICS, &key, value);
            } else {
                sim.put(bot, &key, value.clone());
                expected.insert((bot, key), value);
            }
            run_for_random_time(&mut sim, 2_000);
        }
        let left_side = component(&sim, left);
        let new_left = sim.net.rng.choice(left_side).unwrap();
        sim.link(new_left, right);
        sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    }

    for ((author, key), value) in expected {
        for bot in 0..bots {
            let actual = read(&mut sim, bot, Some(author), &key);
            assert_eq!(
                actual,
                Some(value.clone()),
                "key {key} of {author} on {bot}"
            );
        }
    }
    for key in (0..9).map(|key| format!("{key}")) {
        let first = read(&mut sim, 0, None, &key);
        for bot in 1..bots {
            assert_eq!(read(&mut sim, bot, None, &key), first, "key {key} on {bot}");
        }
    }
}

/// Runs one random test in which simulated bots crash while writing, and only a random prefix of
/// their pending storage writes reaches the disk.
///
/// A durable write must survive. All bots must end with the value that its author recovered, which
/// shows that no bot sent an entry that it then lost.
fn run_crash_scenario(seed: u64) {
    let mut sim = ReplicaSim::new(4, seed);
    sim.net.disk_latency = Some(Duration::from_millis(sim.net.rng.u64(1..=40)));
    sim.connect_tree(0..4, 1);
    // For each author and key, the last durable value followed by all later ones.
    let mut candidates: BTreeMap<(usize, String), Vec<Option<Bytes>>> = BTreeMap::new();
    for write in 0..60 {
        let author = sim.net.rng.usize(..4);
        let key = format!("{}", sim.net.rng.u8(..5));
        let value = Bytes::from(format!("{write}"));
        sim.put(author, &key, value.clone());
        candidates
            .entry((author, key))
            .or_insert_with(|| vec![None])
            .push(Some(value));
        run_for_random_time(&mut sim, 60);
        for ((author, _), values) in &mut candidates {
            if sim.net.disk(*author).is_synced() {
                values.drain(..values.len() - 1);
            }
        }
        if sim.net.rng.u8(..4) > 0 {
            continue;
        }

        let (bot, kept) = (sim.net.rng.usize(..4), sim.net.rng.usize(..6));
        sim.crash_keeping_writes(bot, |position| position < kept);
        if sim.net.rng.bool() {
            run_for_random_time(&mut sim, 20_000);
        }
        sim.start(bot);
        for ((author, key), values) in &mut candidates {
            if *author == bot {
                let recovered = read(&mut sim, bot, Some(bot), key);
                assert!(
                    values.contains(&recovered),
                    "bot {bot} recovered {recovered:?} for key {key}, expected one of {values:?}"
                );
                *values = vec![recovered];
            }
        }
        for neighbour in (0..4).filter(|other| bot.abs_diff(*other) == 1) {
            sim.link(bot.min(neighbour), bot.max(neighbour));
        }
    }

    sim.run_until_synced(&sim.all_bots(), SYNC_TIMEOUT);
    for ((author, key), values) in candidates {
        for bot in 0..4 {
            let actual = read(&mut sim, bot, Some(author), &key);
            assert_eq!(
                Some(&actual),
                values.last(),
                "key {key} of {author} on {bot}"
            );
        }
    }
}

#[test]
fn partitions_with_writes_on_both_sides_converge() {
    for seed in 0..30 {
        run_partition_scenario(seed);
    }
}

#[test]
fn durable_writes_survive_random_crashes() {
    for seed in 0..30 {
        run_crash_scenario(seed);
    }
}

#[test]
#[ignore = "takes minutes; run by .ci/long"]
fn partitions_converge_for_a_thousand_seeds() {
    for seed in 0..1_000 {
        run_partition_scenario(seed);
    }
    std::println!("partitions, 1000 seeds");
}

#[test]
#[ignore = "takes minutes; run by .ci/long"]
fn durable_writes_survive_crashes_for_a_thousand_seeds() {
    for seed in 0..1_000 {
        run_crash_scenario(seed);
    }
    std::println!("restarts, 1000 seeds");
}

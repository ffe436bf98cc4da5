//! Tests of the writes of other members' entries, which wait for the next commit that is needed.
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use interbot::prelude::*;
use interbot::sim::Sim;
use interbot::{Action, Monitor, Output};

const SECOND: Duration = Duration::from_secs(1);

/// Counts the commits with shared data of a host that commits whenever its node is idle.
#[derive(Debug, Default)]
struct Commits {
    count: AtomicUsize,
    has_writes: AtomicBool,
}

impl Commits {
    fn take(&self) -> usize {
        self.count.swap(0, Ordering::Relaxed)
    }
}

impl Monitor for Commits {
    fn on_output(&self, output: &Output<Action>) {
        match output {
            Output::Do(Action::Persist { item, .. }) if item.key.starts_with(b"data/") => {
                self.has_writes.store(true, Ordering::Relaxed);
            }
            Output::Idle { .. } if self.has_writes.swap(false, Ordering::Relaxed) => {
                self.count.fetch_add(1, Ordering::Relaxed);
            }
            _ => {}
        }
    }
}

/// Returns two settled bots, and the counters of their commits.
async fn pair(sim: &Sim) -> ([Bot; 2], [Arc<Commits>; 2]) {
    let commits: [Arc<Commits>; 2] = Default::default();
    let monitors = commits.clone();
    sim.configure(move |options| {
        let monitor = monitors[usize::from(options.name == "bob")].clone();
        options.monitors.push(monitor);
    });
    let bots = sim.community(["ann", "bob"]).await;
    sim.settle().await;
    for counter in &commits {
        counter.take();
    }
    (bots, commits)
}

async fn put(bot: &Bot, key: &str, value: &str) {
    bot.map("facts").put(key, &value.to_owned()).await.unwrap();
}

async fn get(bot: &Bot, key: &str) -> Option<String> {
    bot.map("facts").get(key).await.unwrap()
}

#[test]
fn replica_commits_once_in_30_seconds_and_the_author_each_write() {
    // The second value is a blob, which the replica reads before it is stored.
    for length in [100, 5_000] {
        Sim::run(1, async |sim| {
            let ([ann, bob], [at_ann, at_bob]) = pair(&sim).await;
            for number in 0..88 {
                let value = format!("{number:length$}");
                put(&ann, "tea", &value).await;
                sim.sleep(SECOND).await;
                assert_eq!(get(&bob, "tea").await, Some(value));
            }
            sim.sleep(5 * SECOND).await;
            assert_eq!((at_ann.take(), at_bob.take()), (88, 3));
        });
    }
}

#[test]
fn many_or_large_entries_are_committed_in_batches_without_waiting() {
    for (entries, length, commits) in [(1_100, 10, 4), (40, 60_000, 2)] {
        Sim::run(1, async |sim| {
            let ([ann, _], [_, at_bob]) = pair(&sim).await;
            for key in 0..entries {
                put(&ann, &key.to_string(), &format!("{key:length$}")).await;
                sim.sleep(Duration::from_millis(5)).await;
            }
            sim.sleep(5 * SECOND).await;
            assert_eq!(at_bob.take(), commits);
        });
    }
}

/// Lets Bob receive a value, run `then`, and crash. Returns whether he has the value afterwards,
/// before he gets it from Ann again.
fn survives_crash(then: impl AsyncFn(&Sim, &Bot, &Bot)) -> bool {
    let mut has_survived = false;
    Sim::run(1, async |sim| {
        let ([ann, bob], _) = pair(&sim).await;
        put(&ann, "tea", "hot").await;
        sim.sleep(SECOND).await;
        assert!(get(&bob, "tea").await.is_some());
        then(&sim, &ann, &bob).await;
        sim.partition([&bob], []);
        let bob = sim.restart(&bob).await;
        has_survived = get(&bob, "tea").await.is_some();

        sim.heal();
        while get(&bob, "tea").await.is_none() {
            sim.sleep(SECOND).await;
        }
        // What a sync session delivers is not postponed.
        sim.sleep(SECOND).await;
        sim.partition([&bob], []);
        assert!(get(&sim.restart(&bob).await, "tea").await.is_some());
    });
    has_survived
}

#[test]
fn entry_is_durable_after_30_seconds_a_stop_or_settling_and_is_otherwise_fetched_again() {
    let wait = |seconds| survives_crash(async |sim, _, _| sim.sleep(seconds * SECOND).await);
    assert_eq!([wait(28), wait(30)], [false, true]);
    assert!(survives_crash(async |sim, _, bob| sim.stop(bob).await));
    assert!(survives_crash(async |sim, _, _| sim.settle().await));
}

#[test]
fn entry_is_durable_before_anything_that_follows_it() {
    assert!(survives_crash(async |_, _, bob| put(bob, "a", "b").await));
    // This writes nothing, but its response promises that the state is durable.
    assert!(survives_crash(async |_, _, bob| {
        assert!(!bob.map::<String>("facts").delete("none").await.unwrap());
    }));
    // A delivery cursor belongs to another state machine.
    assert!(survives_crash(async |_, ann, bob| {
        let mut posts = bob.topic::<u8>("news").subscribe();
        ann.topic("news").publish(&1).await.unwrap();
        posts.next().await.unwrap().unwrap();
    }));
}

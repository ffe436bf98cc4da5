//! Garbage collection, quotas and counters under long absences, wrong clocks and vandalism (E-4 to
//! E-13).
#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic too")]

mod model;

use std::time::Duration;

use interbot::UnixMillis;
use interbot::api::{self, ErrorKind, InvitedRole, ProposedChange, Rules};
use interbot::client::Bot;
use interbot::sim::{PathConfig, Sim};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

/// Creates a community whose only voter is `ann`, so that her proposals pass at once.
async fn community<const N: usize>(
    sim: &Sim,
    rules: Rules,
    learners: [&str; N],
) -> (Bot, [Bot; N]) {
    sim.set_rules(rules);
    let ann = sim.create("ann").await;
    for name in learners {
        let invite = api::Invite::new().with_role(InvitedRole::Learner);
        let learner = sim.join(name, ann.request(invite).await.unwrap()).await;
        learner.ready().await.unwrap();
    }
    sim.settle().await;
    (ann, learners.map(|name| sim.bot(name)))
}

fn rules(max_entries: u64) -> Rules {
    let mut rules = Rules::default();
    rules.max_entries = max_entries;
    rules
}

/// Makes a proposal as the only voter, and waits until it has passed.
async fn decide(voter: &Bot, change: ProposedChange) {
    voter.propose(change, "").await.unwrap();
    while !voter.proposals().await.unwrap().is_empty() {
        voter.request(api::Sleep::new(100)).await.unwrap();
    }
}

async fn amend(voter: &Bot, rules: Rules) {
    if voter.rules().await != Ok(rules) {
        decide(voter, ProposedChange::amend(rules)).await;
    }
}

/// Removes `vandal`, and voids all its entries.
async fn expel(voter: &Bot, vandal: &Bot) {
    let removal = ProposedChange::remove(vandal.id().to_string(), Some(UnixMillis(0)));
    decide(voter, removal).await;
}

/// Lets `days` pass, which count as running time for the bots that are not stopped.
async fn pass_days(sim: &Sim, days: u32) {
    sim.fast_forward(days * DAY).await;
    sim.settle().await;
}

async fn put_facts(bot: &Bot, count: usize, ttl: Option<Duration>) {
    for key in 0..count {
        let put = bot.map("facts").put(&key.to_string(), &true);
        let put = match ttl {
            Some(ttl) => put.ttl(ttl),
            None => put,
        };
        put.await.unwrap();
    }
}

async fn delete_facts(bot: &Bot, count: usize) {
    for key in 0..count {
        let facts = bot.map::<bool>("facts");
        assert_eq!(facts.delete(&key.to_string()).await, Ok(true));
    }
}

async fn count_facts(bot: &Bot) -> usize {
    let scan = api::Scan::new("facts");
    bot.request(scan).await.unwrap().items.len()
}

/// Adds a spare entry to the bot's share for each key.
async fn leave_tombstones(sim: &Sim, bot: &Bot, keys: std::ops::Range<u64>) {
    for key in keys.map(|key| key.to_string()) {
        bot.map("scratch").put(&key, &true).await.unwrap();
        bot.map::<bool>("scratch").delete(&key).await.unwrap();
        sim.sleep(SECOND / 4).await;
    }
}

#[test]
fn offline_learner_does_not_stop_writes() {
    Sim::run(1, async |sim| {
        let (ann, [bob, laptop]) = community(&sim, rules(50), ["bob", "laptop"]).await;
        put_facts(&ann, 20, None).await;
        sim.stop(&laptop).await;
        for key in 0..400 {
            if key == 200 {
                sim.stop(&bob).await;
            }
            let put = ann.map("seen").put(&key.to_string(), &true).ttl(SECOND);
            assert_eq!(put.await, Ok(()), "write {key}");
            sim.sleep(SECOND / 10).await;
        }
        assert_eq!(ann.counter("karma").add("rust", 1).await, Ok(1));
        assert!(ann.send(bob.id(), "hello").await.is_ok());
        let laptop = sim.restart(&laptop).await;
        sim.settle().await;
        assert_eq!(count_facts(&laptop).await, 20);
    });
}

#[test]
fn counter_survives_restarts_while_members_are_away() {
    Sim::run(1, async |sim| {
        let (mut ann, [bob, cleo]) = community(&sim, Rules::default(), ["bob", "cleo"]).await;
        sim.stop(&cleo).await;
        for run in 1..=300 {
            match run {
                ..20 => drop(ann.ready().await),
                20 => sim.stop(&bob).await,
                _ => {}
            }
            assert_eq!(ann.counter("stats").add("runs", 1).await, Ok(run));
            ann = sim.restart(&ann).await;
        }
        let cleo = sim.restart(&cleo).await;
        sim.settle().await;
        assert_eq!(cleo.counter("stats").get("runs").await, Ok(300));
        let quota = ann.status().await.unwrap().quota;
        assert_eq!(quota.entries, 2, "all shards but the newest are folded");
    });
}

#[test]
fn deleted_counter_is_gone_at_all_members_and_starts_again_at_zero() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.fixed_community(["ann", "bob"]).await;
        let (at_ann, at_bob) = (ann.counter("karma"), bob.counter("karma"));
        assert_eq!(at_ann.delete("rust").await, Ok(false));
        at_ann.add("rust", 1).await.unwrap();
        at_bob.add("rust", 2).await.unwrap();
        sim.settle().await;
        let mut changes = at_bob.watch("");
        assert_eq!(at_ann.delete("rust").await, Ok(true));
        let change = changes.next().await.unwrap().unwrap();
        assert_eq!(
            (change.is_deleted, change.total, change.author.id),
            (true, 0, ann.id())
        );
        assert!(at_bob.scan("").next().await.is_none());
        assert_eq!(at_bob.add("rust", 5).await, Ok(5));
        sim.settle().await;
        assert_eq!(at_ann.get("rust").await, Ok(5));
    });
}

#[test]
fn clock_that_jumps_ahead_deletes_nothing() {
    Sim::run(1, async |sim| {
        let (ann, [bob]) = community(&sim, Rules::default(), ["bob"]).await;
        put_facts(&ann, 30, Some(90 * DAY)).await;
        sim.settle().await;
        sim.stop(&ann).await;
        sim.set_clock_offset(&ann, 365 * DAY.as_millis() as i64);
        let ann = sim.restart(&ann).await;
        sim.sleep(10 * MINUTE).await;
        assert_eq!(count_facts(&ann).await, 0, "the values look expired");
        sim.set_clock_offset(&ann, 0);
        pass_days(&sim, 60).await;
        assert_eq!([count_facts(&ann).await, count_facts(&bob).await], [30; 2]);
    });
}

#[test]
fn copy_of_a_value_does_not_destroy_the_original() {
    Sim::run(1, async |sim| {
        let (ann, [mallory]) = community(&sim, Rules::default(), ["mallory"]).await;
        put_facts(&ann, 30, None).await;
        sim.settle().await;
        put_facts(&mallory, 30, None).await;
        sim.settle().await;
        pass_days(&sim, 100).await;
        delete_facts(&mallory, 30).await;
        sim.settle().await;
        pass_days(&sim, 29).await;
        assert_eq!(count_facts(&ann).await, 0);
        expel(&ann, &mallory).await;
        assert_eq!(count_facts(&ann).await, 30);
    });
}

#[test]
fn one_fast_clock_does_not_delay_honest_writes() {
    Sim::run(1, async |sim| {
        let [ann, bob, mallory] = sim.fixed_community(["ann", "bob", "mallory"]).await;
        sim.set_clock_offset(&bob, -60_000);
        sim.set_clock_offset(&mallory, 599_000);
        mallory.map("other").put("key", &1).await.unwrap();
        sim.sleep(SECOND).await;
        assert_eq!(ann.map("other").get("key").await, Ok(Some(1)));
        put_facts(&ann, 100, None).await;
        sim.sleep(SECOND).await;
        assert_eq!(count_facts(&bob).await, 100);
    });
}

#[test]
fn lowering_the_quota_restricts_writes_and_destroys_nothing() {
    Sim::run(1, async |sim| {
        let (ann, [bob]) = community(&sim, rules(10), ["bob"]).await;
        amend(&ann, rules(100)).await;
        put_facts(&ann, 100, None).await;
        delete_facts(&ann, 20).await;
        amend(&ann, rules(5)).await;
        let refused = ann.map("other").put("key", &1).await;
        assert_eq!(
            refused.map_err(|error| error.kind),
            Err(ErrorKind::QuotaExceeded)
        );
        let ann = sim.restart(&ann).await;
        sim.settle().await;
        pass_days(&sim, 40).await;
        assert_eq!([count_facts(&ann).await, count_facts(&bob).await], [80; 2]);
        amend(&ann, rules(100)).await;
        assert_eq!(ann.map("other").put("key", &1).await, Ok(()));
    });
}

#[test]
fn status_and_error_name_the_member_whose_values_hold_the_quota() {
    Sim::run(1, async |sim| {
        let (ann, [bob]) = community(&sim, rules(10), ["bob"]).await;
        put_facts(&bob, 8, None).await;
        sim.settle().await;
        sim.stop(&bob).await;
        assert_eq!(ann.status().await.unwrap().quota.warning, None);
        delete_facts(&ann, 8).await;
        pass_days(&sim, 100).await;
        let warning = ann.status().await.unwrap().quota.warning.unwrap();
        assert!(
            warning.starts_with("80% of the quota") && warning.contains("bob is offline"),
            "{warning}"
        );

        let other = ann.map("other");
        for key in ["a", "b"] {
            other.put(key, &1).await.unwrap();
        }
        assert_eq!(
            other.put("c", &1).await.unwrap_err().message,
            "quota of 10 entries reached: this bot has 2 values and 8 deletions, of which 8 must \
             stay until bob drops the deleted values"
        );

        sim.restart(&bob).await;
        sim.settle().await;
        sim.sleep(HOUR).await;
        assert_eq!(
            ann.status().await.unwrap().quota.entries,
            10,
            "time away does not count"
        );
        pass_days(&sim, 30).await;
        assert_eq!(ann.status().await.unwrap().quota.deletions, []);
        assert_eq!(
            (other.put("c", &1).await, count_facts(&ann).await),
            (Ok(()), 0)
        );
    });
}

/// The price of waiting for nobody, as `manual::data` states it in "Limits of garbage collection".
#[test]
fn late_write_takes_effect_only_if_the_later_deletion_has_been_collected() {
    for (days, facts) in [(29, 0), (31, 1)] {
        Sim::run(1, async |sim| {
            let (ann, [bob, cleo]) = community(&sim, Rules::default(), ["bob", "cleo"]).await;
            sim.stop(&ann).await;
            sim.stop(&cleo).await;
            put_facts(&bob, 1, None).await;
            sim.stop(&bob).await;
            let ann = sim.restart(&ann).await;
            sim.restart(&cleo).await;
            sim.sleep(MINUTE).await;
            put_facts(&ann, 1, None).await;
            delete_facts(&ann, 1).await;
            pass_days(&sim, days).await;
            sim.restart(&bob).await;
            sim.settle().await;
            assert_eq!(count_facts(&ann).await, facts, "after {days} days");
        });
    }
}

/// The first of the "Limits of garbage collection", for a write that Ann has seen but not stored.
#[test]
fn value_that_a_crash_has_lost_before_its_deletion_returns_when_room_is_needed() {
    for (time_to_store, facts) in [(MINUTE, 0), (SECOND / 2, 1)] {
        Sim::run(1, async |sim| {
            let (ann, [bob]) = community(&sim, rules(50), ["bob"]).await;
            put_facts(&bob, 1, None).await;
            sim.sleep(time_to_store).await;
            assert_eq!(count_facts(&ann).await, 1);
            sim.crash(&ann);
            sim.crash(&bob);

            // Ann writes the key first, because deleting an absent one has no effect.
            let ann = sim.restart(&ann).await;
            put_facts(&ann, 1, None).await;
            delete_facts(&ann, 1).await;
            let bob = sim.restart(&bob).await;
            sim.settle().await;
            assert_eq!(count_facts(&bob).await, 0);

            leave_tombstones(&sim, &ann, 0..100).await;
            assert_eq!(count_facts(&bob).await, facts, "{time_to_store:?}");
        });
    }
}

/// E-9.3
#[test]
fn interrupted_sync_that_evicts_deleted_values_converges_and_revives_none() {
    Sim::run(1, async |sim| {
        let (ann, [bob]) = community(&sim, rules(300), ["bob"]).await;
        put_facts(&ann, 20, None).await;
        leave_tombstones(&sim, &ann, 0..490).await;
        sim.partition([&bob], []);
        delete_facts(&bob, 20).await;
        // Ann renews her values, and adds so many entries that Bob will evict the originals.
        leave_tombstones(&sim, &ann, 490..1_000).await;
        sim.sleep(5 * MINUTE).await;

        let mut slow = PathConfig::default();
        slow.bytes_per_second = Some(20_000);
        sim.with_network(|net| net.set_default_path(slow));
        sim.heal();

        // The link breaks as soon as the first entries have reached Bob.
        let data = async |bot: &Bot| bot.status().await.unwrap().data;
        let old_root = data(&bob).await.root;
        let arrival = sim.timeout(5 * MINUTE, async {
            while data(&bob).await.root == old_root {
                sim.sleep(SECOND / 100).await;
            }
        });
        arrival.await.expect("the bots sync");
        assert_ne!(data(&ann).await.root, data(&bob).await.root);
        sim.reset_connections(&bob);
        sim.settle().await;
        assert_eq!(data(&ann).await.root, data(&bob).await.root);

        // Bob needs room, and collects all the deletions that he considers spare.
        leave_tombstones(&sim, &bob, 1_000..1_600).await;
        assert_eq!(count_facts(&bob).await, 0);
    });
}

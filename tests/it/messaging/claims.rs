//! Tests of claims between whole bots (rules C-1 to C-10).

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use interbot::client::{ClaimGuard, ClaimOutcome};
use interbot::prelude::*;
use interbot::sim::{BotRef, Latency, PathConfig, Sim};
use interbot::{Action, Monitor, Output, api};

use super::{MINUTE, SECOND};
use crate::sim_faults::numbered;

const LEASE: Duration = Duration::from_secs(5);
const NAMES: [&str; 5] = ["ann", "bob", "cat", "dan", "eve"];

async fn claim(bot: &Bot, key: &str) -> Option<ClaimGuard> {
    bot.claim("#rust", key, LEASE)
        .await
        .expect("the claim is valid")
        .won()
}

async fn win(bot: &Bot, key: &str) -> ClaimGuard {
    claim(bot, key).await.expect("the task is not done")
}

/// Claims a task, and finishes it at once if this bot gets it. Returns `true` if it did.
async fn try_handle(bot: &Bot, group: &str, key: &str) -> bool {
    match bot
        .claim(group, key, LEASE)
        .await
        .expect("the claim is valid")
    {
        ClaimOutcome::Won(claim) => claim.done().await.is_ok(),
        ClaimOutcome::DoneBy(_) => false,
    }
}

/// Returns how many of `bots` handle a task that all of them claim at the same time.
async fn winners(bots: &[Bot], group: &str, key: &str) -> usize {
    let results = join_all(bots.iter().map(|bot| try_handle(bot, group, key))).await;
    results.into_iter().filter(|won| *won).count()
}

/// Counts storage writes, except the periodic ones of HEAD gossip and the addresses.
#[derive(Debug, Default)]
struct WriteCounter(AtomicUsize);

impl Monitor for WriteCounter {
    fn on_output(&self, output: &Output<Action>) {
        if let Output::Do(Action::Persist { item, .. }) = output
            && !item.key.starts_with(b"heads/")
            && !item.key.starts_with(b"addresses/")
        {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[test]
fn claim_takes_at_most_three_call_round_trips_contested_or_not() {
    const ECHO: Command<u64, u64> = Command::new("echo");
    let names = [
        "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p",
    ];
    Sim::run(1, async |sim| {
        sim.with_network(|net| net.set_latency(Duration::from_millis(10)));
        let bots = sim.fixed_community(names).await;
        for bot in &bots {
            let command = bot.register(ECHO, async |_, number| Ok(number)).await;
            command.expect("the name is valid");
        }
        sim.sleep(MINUTE).await;
        let mut round_trip = Duration::MAX;
        for callee in &bots[1..] {
            let start = sim.now();
            let call = bots[0].call(ECHO, 1).on(callee.id());
            call.await.expect("the callee answers");
            round_trip = round_trip.min(sim.now().since(start));
        }

        for (index, bot) in bots.iter().enumerate() {
            for task in 0..3 {
                let start = sim.now();
                assert!(try_handle(bot, "alone", &format!("{index} {task}")).await);
                let elapsed = sim.now().since(start);
                assert!(elapsed <= 3 * round_trip, "{elapsed:?}, {round_trip:?}");
            }
        }
        // The losers also wait for the winner's report.
        let start = sim.now();
        assert_eq!(winners(&bots, "contested", "1").await, 1);
        assert!(sim.now().since(start) <= 3 * round_trip + 3 * round_trip / 2);
    });
}

/// Lets all `bots` claim `count` tasks of `group`, one per `interval`. Asserts that each has one
/// winner, and returns the longest time until all bots knew it.
async fn contest(sim: &Sim, bots: &[Bot], group: &str, count: u32, interval: Duration) -> Duration {
    let times = join_all((0..count).map(async |task| {
        sim.sleep(task * interval).await;
        let start = sim.now();
        assert_eq!(winners(bots, group, &task.to_string()).await, 1);
        sim.now().since(start)
    }));
    times.await.into_iter().max().expect("there is a task")
}

#[test]
fn tasks_for_which_32_bots_bid_need_no_window_within_the_rate_of_agreements() {
    const WINDOW: Duration = Duration::from_millis(600);
    Sim::run(1, async |sim| {
        sim.with_network(|net| net.set_latency(Duration::from_millis(20)));
        let bots = numbered::<32>(&sim, false).await;
        sim.sleep(MINUTE).await;

        let burst = contest(&sim, &bots, "burst", 30, SECOND / 1_000).await;
        assert!(burst < WINDOW / 2, "{burst:?}");
        let steady = contest(&sim, &bots, "steady", 18, SECOND / 6).await;
        assert!(steady < WINDOW / 2, "{steady:?}");

        sim.with_network(|net| {
            for bot in net.bots() {
                assert_eq!(net.node(bot).stats().broadcast.rate_limited, 0);
            }
        });
    });
}

#[test]
fn one_claimant_wins_over_one_or_two_slow_links() {
    // The one-way delays of the links from bob to ann and to cat, which have no link of their own.
    for delays_ms in [[700, 700], [10, 1_300], [330, 330], [200, 700]] {
        Sim::run(1, async |sim| {
            let bots = sim.fixed_community(["bob", "ann", "cat"]).await;
            sim.with_network(|net| {
                let [bob, ann, cat] = [0, 1, 2].map(BotRef::from_index);
                net.set_blocked(ann, cat, true);
                for (end, ms) in [ann, cat].into_iter().zip(delays_ms) {
                    net.set_path(bob, end, PathConfig::new(Latency::Fixed { ms }));
                    net.set_path(end, bob, PathConfig::new(Latency::Fixed { ms }));
                }
            });
            bots.iter().for_each(|bot| sim.reset_connections(bot));
            sim.sleep(2 * MINUTE).await;
            for (first, second) in [(0, 1), (0, 2), (1, 2), (2, 1), (2, 0)] {
                for lag_ms in (0..1_500).step_by(250) {
                    let key = format!("{first} {second} {lag_ms}");
                    let later = async {
                        sim.sleep(Duration::from_millis(lag_ms)).await;
                        try_handle(&bots[second], "slow", &key).await
                    };
                    let (one, other) = join(try_handle(&bots[first], "slow", &key), later).await;
                    assert!(one != other, "{delays_ms:?}: {key}");
                }
            }
        });
    }
}

#[test]
fn loser_learns_for_whom_it_waits_and_who_has_won() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let winner = async |bot: &Bot| {
            let winner = bot.claim_winner("#rust", "1").await.expect("the bot runs");
            winner.map(|winner| winner.name)
        };
        assert_eq!(winner(&bob).await, None);
        let held = win(&ann, "1").await;
        let mut waiting = Box::pin(bob.claim("#rust", "1", LEASE));
        assert!(sim.timeout(SECOND, &mut waiting).await.is_none());
        for bot in [&ann, &bob] {
            assert_eq!(winner(bot).await.as_deref(), Some("ann"));
        }
        held.done().await.expect("the bot is running");
        let outcome = waiting.await.expect("the claim is valid");
        assert!(matches!(outcome, ClaimOutcome::DoneBy(winner) if winner.name == "ann"));
    });
}

#[test]
fn stopped_member_costs_no_window() {
    Sim::run(1, async |sim| {
        let [ann, others @ ..] = sim.fixed_community(NAMES).await;
        sim.sleep(MINUTE).await;
        sim.stop(&ann).await;
        sim.sleep(SECOND).await;
        let count = sim.timeout(SECOND / 4, winners(&others, "#rust", "1"));
        assert_eq!(count.await, Some(1));
    });
}

#[test]
fn one_claimant_wins_at_any_moment_after_a_member_has_come_online() {
    Sim::run(1, async |sim| {
        sim.with_network(|net| net.set_latency(Duration::from_millis(20)));
        let mut bots = sim.fixed_community(NAMES).await;
        for round in 0..20 {
            sim.stop(&bots[4]).await;
            sim.sleep(20 * SECOND).await;
            bots[4] = sim.restart(&bots[4]).await;
            sim.sleep(round * Duration::from_millis(25)).await;
            let count = winners(&bots, "#rust", &round.to_string()).await;
            assert_eq!(count, 1, "round {round}");
        }
    });
}

#[test]
fn one_claimant_wins_if_the_two_take_each_other_for_offline() {
    for round in 0..30_u32 {
        Sim::run(1, async |sim| {
            sim.with_network(|net| net.set_latency(Duration::from_millis(20)));
            let bots = sim.fixed_community(["ann", "bob", "cat"]).await;
            sim.sleep(MINUTE).await;
            let pair = &bots[..2];
            sim.with_network(|net| {
                let [ann, bob] = [0, 1].map(BotRef::from_index);
                net.set_blocked(ann, bob, true);
                net.set_blocked(bob, ann, true);
            });

            // That lasts from the loss of their link until their next HEADs arrive (H-3.5).
            let online = async |bot: &Bot| bot.status().await.expect("it runs").online_members;
            let deadline = sim.now() + MINUTE;
            while join_all(pair.iter().map(online)).await != [2, 2] {
                assert!(sim.now() < deadline);
                sim.sleep(SECOND).await;
            }

            let start = sim.now();
            let results = join_all(pair.iter().zip(0..).map(async |(bot, index)| {
                let lag = (round + index) % 2 * round * Duration::from_millis(3);
                sim.sleep(lag).await;
                try_handle(bot, "#rust", "task").await
            }));
            let count = results.await.into_iter().filter(|won| *won).count();
            assert_eq!(count, 1, "round {round}");
            assert!(sim.now().since(start) < SECOND);
            assert_eq!(join_all(pair.iter().map(online)).await, [2, 2]);
        });
    }
}

#[test]
fn exactly_one_claimant_wins_within_a_second_despite_wrong_clocks() {
    for seed in 1..=3 {
        Sim::run(seed, async |sim| {
            sim.with_network(|net| net.set_latency(Duration::from_millis(60)));
            let bots = sim.fixed_community(NAMES).await;
            sim.set_clock_offset(&bots[1], -90_000);
            sim.set_clock_offset(&bots[2], 40_000);
            for round in 0..30_u64 {
                let (key, start) = (round.to_string(), sim.now());
                let results = join_all(bots.iter().zip(0..).map(async |(bot, index)| {
                    sim.sleep(Duration::from_millis(round * index * 37 % 200))
                        .await;
                    try_handle(bot, "#rust", &key).await
                }));
                let results = results.await;
                assert_eq!(
                    results.iter().filter(|won| **won).count(),
                    1,
                    "round {round}"
                );
                assert!(sim.now().since(start) < SECOND, "round {round}");
            }
        });
    }
}

#[test]
fn one_claimant_wins_right_after_any_other_member_has_fallen_silent() {
    for silent in 0..NAMES.len() {
        Sim::run(1, async |sim| {
            let mut bots = sim.fixed_community(NAMES).await.to_vec();
            sim.sleep(MINUTE).await;
            sim.pause(&bots.remove(silent), MINUTE);
            let count = sim.timeout(SECOND, winners(&bots, "#rust", "1")).await;
            assert_eq!(count, Some(1), "member {silent} is silent");
        });
    }
}

#[test]
fn slow_holder_keeps_task_for_many_leases() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        let mut held = win(&ann, "1").await;
        let mut waiting = Box::pin(claim(&bob, "1"));
        assert!(sim.timeout(20 * LEASE, &mut waiting).await.is_none());
        assert!(held.is_held());
        held.done().await.expect("the bot is running");
        assert!(matches!(sim.timeout(SECOND, waiting).await, Some(None)));
    });
}

#[test]
fn one_claimant_takes_over_after_lease_of_crashed_holder() {
    Sim::run(1, async |sim| {
        let [ann, others @ ..] = sim.fixed_community(NAMES).await;
        let held = win(&ann, "1").await;
        let start = sim.now();
        sim.sleep(SECOND).await;
        sim.crash(&ann);
        assert_eq!(winners(&others, "#rust", "1").await, 1);
        assert!((LEASE..LEASE + SECOND).contains(&sim.now().since(start)));
        drop(held);
    });
}

#[test]
fn task_passes_on_within_a_second_if_holder_drops_it_or_stops() {
    Sim::run(1, async |sim| {
        let [ann, bob, cat] = sim.community(["ann", "bob", "cat"]).await;
        drop(win(&ann, "1").await);
        let mut held = sim
            .timeout(SECOND, win(&bob, "1"))
            .await
            .expect("ann has released it");
        sim.stop(&bob).await;
        assert!(!held.is_held());
        assert!(sim.timeout(SECOND, win(&cat, "1")).await.is_some());
    });
}

#[test]
fn late_claimant_loses_even_after_its_restart_until_retention_ends() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        win(&ann, "1")
            .await
            .done_for(2 * MINUTE)
            .await
            .expect("the retention is valid");
        sim.sleep(SECOND).await;
        assert!(claim(&bob, "1").await.is_none());
        assert!(claim(&ann, "1").await.is_none());
        let bob = sim.restart(&bob).await;
        sim.settle().await;
        assert!(claim(&bob, "1").await.is_none());
        sim.sleep(2 * MINUTE).await;
        assert!(claim(&bob, "1").await.is_some());
    });
}

#[test]
fn each_side_of_partition_has_a_holder_and_later_one_gives_way_on_healing() {
    Sim::run(1, async |sim| {
        let [ann, bob] = sim.community(["ann", "bob"]).await;
        sim.partition([&ann], [&bob]);
        let (mut first, mut second) = (win(&ann, "1").await, win(&bob, "1").await);
        assert!(first.is_held() && second.is_held());
        sim.heal_and_settle().await;
        let winner = sim.timeout(LEASE, second.lost()).await.flatten();
        assert_eq!(winner.map(|winner| winner.id), Some(ann.id()));
        assert!(first.is_held());
    });
}

#[test]
fn thousands_of_groups_with_any_names_get_one_winner_each_and_cause_no_write() {
    let writes = Arc::new(WriteCounter::default());
    Sim::run(1, async |sim| {
        let monitor = writes.clone();
        sim.configure(move |options| options.monitors.push(monitor.clone()));
        let bots = sim.fixed_community(["ann", "bob", "cat"]).await;
        let mut groups: Vec<String> = (0..2_000).map(|number| format!("#{number}")).collect();
        groups.extend(["", "\0", "#Küche 🍵\r\n", &"x".repeat(100_000)].map(String::from));
        sim.sleep(10 * SECOND).await;

        let writes_before = writes.0.load(Ordering::Relaxed);
        let counts = Rc::new(RefCell::new(vec![0; groups.len()]));
        for bot in &bots {
            for (index, group) in groups.iter().cloned().enumerate() {
                let (handle, counts) = (bot.clone(), counts.clone());
                sim.spawn(bot, async move {
                    let has_won = try_handle(&handle, &group, "1").await;
                    counts.borrow_mut()[index] += usize::from(has_won);
                });
            }
        }
        sim.sleep(2 * LEASE).await;
        assert_eq!(*counts.borrow(), vec![1; groups.len()]);
        assert_eq!(writes.0.load(Ordering::Relaxed), writes_before);
    });
}

#[test]
fn claim_that_needs_renewal_is_lost_one_lease_after_the_last() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        let renew = async |key: &str| {
            let renewal = ann.request(api::RenewClaim::new("#rust", key));
            renewal.await.expect("the bot runs")
        };
        let earlier = win(&ann, "1").await;
        let (won, mut events) =
            ann.subscribe(api::Claim::new("#rust", "1", 5_000).with_needs_renewal(true));
        assert!(!renew("1").await, "the claim is waiting");
        sim.sleep(MINUTE).await;
        drop(earlier);
        won.await.expect("a waiting claim needs no renewal");

        sim.sleep(LEASE - SECOND).await;
        assert!(renew("1").await);
        let renewed_at = sim.now();
        sim.sleep(SECOND).await;
        assert!(!renew("2").await);
        let loss = events.next().await;
        assert!(matches!(
            loss,
            Some(Ok(api::Event::ClaimLost { winner: None }))
        ));
        assert_eq!(sim.now().since(renewed_at), LEASE);
        assert!(events.next().await.is_none());
        assert!(!renew("1").await);
    });
}

#[test]
fn claim_with_lease_out_of_range_is_rejected() {
    Sim::run(1, async |sim| {
        let ann = sim.create("ann").await;
        for lease in [Duration::ZERO, Duration::MAX] {
            let error = ann
                .claim("#rust", "1", lease)
                .await
                .expect_err("the lease is invalid");
            assert_eq!(error.kind, ErrorKind::InvalidArgument);
        }
    });
}

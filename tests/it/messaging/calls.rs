//! Tests of calls between whole nodes, with members that are offline and routes that change.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future;
use interbot::api::ErrorKind;
use interbot::prelude::*;
use interbot::sim::{BotRef, Sim};

use super::{MINUTE, SECOND};

const WAIT: Command<u32, u32> = Command::new("wait");

/// How often a command has started.
#[derive(Clone, Default)]
struct Runs(Arc<AtomicUsize>);

impl Runs {
    /// Registers a command that waits for the given number of seconds, and returns that number.
    async fn register(&self, bot: &Bot) {
        let (runs, own) = (self.0.clone(), bot.clone());
        let registered = bot.register(WAIT, move |_, seconds: u32| {
            runs.fetch_add(1, Ordering::Relaxed);
            let bot = own.clone();
            async move {
                if seconds > 0 {
                    bot.sleep(seconds * SECOND).await?;
                }
                Ok(seconds)
            }
        });
        registered.await.expect("the command is valid");
    }

    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Starts three bots, of which the last offers the command.
async fn trio(sim: &Sim) -> ([Bot; 3], Runs) {
    let (bots, runs) = (sim.community(["ann", "bob", "cat"]).await, Runs::default());
    runs.register(&bots[2]).await;
    sim.sleep(MINUTE).await;
    (bots, runs)
}

/// Blocks or unblocks the direct path between the first and the third bot.
fn set_direct_path_blocked(sim: &Sim, is_blocked: bool) {
    sim.with_network(|net| {
        let [ann, cat] = [0, 2].map(BotRef::from_index);
        net.set_blocked(ann, cat, is_blocked);
        net.set_blocked(cat, ann, is_blocked);
    });
}

#[test]
fn calls_do_not_await_stopped_or_crashed_providers() {
    Sim::run(1, async |sim| {
        let [ann, bob, cat, dan] = sim.community(["ann", "bob", "cat", "dan"]).await;
        let runs = Runs::default();
        for bot in [&bob, &cat, &dan] {
            runs.register(bot).await;
        }
        sim.sleep(MINUTE).await;
        sim.stop(&cat).await;
        sim.crash(&dan);
        sim.sleep(MINUTE).await;

        // A call that tried an offline provider first would turn to bob only after a second.
        for _ in 0..16 {
            assert_eq!(ann.call(WAIT, 0).timeout(SECOND).await, Ok(0));
        }
        let results = sim.timeout(SECOND, ann.call_all(WAIT, 0)).await;
        let results = results.expect("the call has ended").expect("it is valid");
        let errors = results.into_iter().map(|(_, result)| result.err());
        let errors: Vec<_> = errors.map(|error| error.map(|error| error.kind)).collect();
        let offline = Some(ErrorKind::Unavailable);
        assert_eq!((errors, runs.get()), (vec![offline, offline, None], 17));
    });
}

#[test]
fn call_without_online_provider_fails_as_offline_or_runs_locally() {
    Sim::run(2, async |sim| {
        let ([ann, _, cat], runs) = trio(&sim).await;
        sim.stop(&cat).await;
        sim.sleep(SECOND).await;
        for call in [ann.call(WAIT, 0), ann.call(WAIT, 0).on("cat")] {
            let error = call.await.expect_err("cat is offline");
            assert_eq!(error.kind, ErrorKind::Unavailable);
            assert!(error.message.ends_with("the bot is offline"), "{error}");
        }
        runs.register(&ann).await;
        assert_eq!((ann.call(WAIT, 0).await, runs.get()), (Ok(0), 1));
    });
}

#[test]
fn call_reaches_member_that_appears_offline_after_losing_its_link() {
    for seed in 0..4 {
        Sim::run(seed, async |sim| {
            let ([ann, _, cat], runs) = trio(&sim).await;
            set_direct_path_blocked(&sim, true);
            sim.reset_connections(&cat);
            sim.sleep(40 * SECOND).await;
            assert_eq!(ann.call(WAIT, 5).on("cat").await, Ok(5));
            assert_eq!((ann.call(WAIT, 5).await, runs.get()), (Ok(5), 2));
        });
    }
}

#[test]
fn call_runs_once_although_its_route_changes() {
    // The link is lost before the CALL, during the command, or between two retransmissions.
    for (delay, starts_direct) in [0, 1, 3].into_iter().flat_map(|s| [(s, true), (s, false)]) {
        Sim::run(4, async |sim| {
            let ([ann, _, cat], runs) = trio(&sim).await;
            if !starts_direct {
                set_direct_path_blocked(&sim, true);
                sim.reset_connections(&cat);
                sim.sleep(10 * MINUTE).await;
            }
            let call = ann.call(WAIT, 45).timeout(2 * MINUTE).into_future();
            let change = async {
                sim.sleep(delay * SECOND).await;
                set_direct_path_blocked(&sim, starts_direct);
                sim.reset_connections(&cat);
            };
            let (result, ()) = future::join(call, change).await;
            assert_eq!((result, runs.get()), (Ok(45), 1));
        });
    }
}

#[test]
fn result_that_is_lost_before_a_restart_fails_the_call_without_a_second_run() {
    Sim::run(5, async |sim| {
        let ([ann, _, cat], runs) = trio(&sim).await;
        let [first, third] = [0, 2].map(BotRef::from_index);
        sim.with_network(|net| net.set_blocked(third, first, true));
        let restart = async {
            sim.sleep(SECOND).await;
            assert_eq!(runs.get(), 1);
            sim.reset_connections(&cat);
            runs.register(&sim.restart(&cat).await).await;
        };
        let (result, ()) = future::join(ann.call(WAIT, 0).into_future(), restart).await;
        let error = result.expect_err("the result is lost");
        assert!(error.message.contains("may have run"), "{error}");
        assert_eq!((error.kind, runs.get()), (ErrorKind::CommandFailed, 1));
    });
}

#[test]
fn calls_right_after_a_start_await_members_not_yet_heard_of() {
    Sim::run(3, async |sim| {
        let ([ann, ..], runs) = trio(&sim).await;
        sim.stop(&ann).await;
        let ann = sim.restart(&ann).await;
        let (one, all) = future::join(
            ann.call(WAIT, 0).on("cat").into_future(),
            ann.call_all(WAIT, 0).into_future(),
        )
        .await;
        assert_eq!((one, all.map(|all| all.len())), (Ok(0), Ok(1)));
        assert_eq!(runs.get(), 2);
    });
}

//! Tests of calls between whole nodes, with members that are offline and routes that change.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future;
use interbot::Options;
use interbot::api::{self, ErrorKind, Json, RequestId};
use interbot::prelude::*;
use interbot::sim::{BotRef, Latency, Network, PathConfig, Sim};

use super::{MINUTE, SECOND};
use crate::fixed::{succeeded, unlinked};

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

fn ping(member: &str) -> api::Call {
    api::Call::new("ping")
        .with_arguments(Json::from_raw("42"))
        .with_member(Some(member.into()))
}

/// A bot that offers the command `ping`, which returns its arguments.
struct PingHandler {
    bot: BotRef,
    /// The number of the bot's events that have been handled.
    handled: usize,
}

impl PingHandler {
    fn register(net: &mut Network, bot: BotRef) -> Self {
        let command = api::RegisterCommand::new("ping");
        net.call(bot, command).expect("the command is valid");
        Self { bot, handled: 0 }
    }

    /// Responds to the invocations that have been running for `duration`.
    fn respond_after(&mut self, net: &mut Network, duration: Duration) {
        while let Some(delivered) = net.delivered(self.bot).get(self.handled).cloned()
            && delivered.at + duration <= net.now()
        {
            self.handled += 1;
            if let api::Event::Invocation(invocation) = delivered.event {
                let response = api::Respond::new(invocation.id).with_result(invocation.arguments);
                net.request(self.bot, response);
            }
        }
    }
}

#[test]
fn command_call_completes_although_relay_drops_its_messages() {
    let (mut net, bots) = unlinked(6, 4);
    // There are two paths from bot 0 to bot 3. HEADs arrive over the faster one, through bot 1.
    for (from, to, millis) in [(0, 1, 5), (1, 3, 5), (0, 2, 80), (2, 3, 80)] {
        let path = PathConfig::new(Latency::Fixed { ms: millis });
        net.set_path(bots[from], bots[to], path);
        net.set_path(bots[to], bots[from], path);
        net.dial(bots[from], bots[to]);
    }
    net.run_for(20 * SECOND);
    let mut handler = PingHandler::register(&mut net, bots[3]);
    net.run_for(5 * SECOND);
    net.pause(bots[1], 60 * SECOND);
    let call = net.request(bots[0], ping("bot3"));
    for _ in 0..20 {
        net.run_for(SECOND);
        handler.respond_after(&mut net, Duration::ZERO);
    }
    assert!(
        net.response(bots[0], call).is_some_and(Result::is_ok),
        "the call completes within 20 s, before the link to the paused relay times out"
    );
}

#[test]
fn broadcast_command_calls_are_rate_limited_at_first_hop() {
    let (mut net, bots) = unlinked(7, 3);
    for index in 1..3 {
        net.dial(bots[index], bots[0]);
    }
    net.run_for(20 * SECOND);
    for _ in 0..120 {
        let call = api::CallAll::new("ping");
        net.request(bots[1], call);
    }
    net.run_for(SECOND);
    let excess: Vec<u64> = bots
        .iter()
        .map(|bot| net.node(*bot).stats().broadcast.rate_limited)
        .collect();
    assert_eq!(excess, [20, 0, 0], "the first hop forwards only 100");
}

/// Calls `ping` on another bot 100 times a second for `seconds`, with handlers that take 600 ms,
/// and returns how many calls were completed and how many were refused as busy.
fn sustained_calls(seconds: u32, configure: fn(&mut Options)) -> (usize, usize) {
    let mut net = Network::new(3);
    net.enable_fast_mode();
    let bots = net.open_fixed("test", 2, configure);
    let (caller, callee) = (bots[0], bots[1]);
    net.dial(caller, callee);
    let mut handler = PingHandler::register(&mut net, callee);
    net.run_for(5 * SECOND);
    let mut calls = Vec::new();
    for tick in 0..(seconds + 1) * 100 {
        if tick < seconds * 100 {
            // A call that was refused as busy fails with that cause at its timeout.
            let timeout_ms = Some(900);
            calls.push(net.request(caller, ping("bot1").with_timeout_ms(timeout_ms)));
        }
        net.run_for(SECOND / 100);
        handler.respond_after(&mut net, 6 * SECOND / 10);
    }
    let is_busy = |call: &&RequestId| matches!(net.response(caller, **call), Some(Err(error)) if error.kind == ErrorKind::Busy);
    let busy = calls.iter().filter(is_busy).count();
    (succeeded(&net, caller, &calls), busy)
}

#[test]
fn default_command_limits_sustain_100_calls_a_second_with_60_running() {
    assert_eq!(sustained_calls(30, |_| {}), (3_000, 0));
}

#[test]
fn configured_call_rate_refuses_further_calls_as_busy() {
    let limit =
        |options: &mut Options| options.command_limits.call_rate = interbot::Rate::new(1, 10);
    assert_eq!(sustained_calls(1, limit), (10, 90));
}

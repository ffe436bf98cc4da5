//! A harness that calls a node with any sequence of inputs and requests.

use alloc::vec::Vec;
use core::time::Duration;

use arbitrary::Arbitrary;

use super::targets::RequestTargets;
use crate::api::{self, Error, Json, Request};
use crate::client::{Bot, Command};
use crate::node::{Input, Node, Output};
use crate::sim::{Sim, SimFailure};
use crate::time::Now;

/// Further steps of each phase are ignored.
const MAX_STEPS: usize = 48;
const NAMES: [&str; 2] = ["ann", "bob"];

/// A host and an application that call a node with arbitrary [`Input`]s and [`Request`]s, derived
/// from a fuzzer's bytes.
///
/// The node is one of two members. It has an open link, data, subscriptions and a command. In a
/// first phase it stays connected, so that the calls interleave with real traffic. In a second
/// phase it is called alone, with arbitrary readings of both clocks.
#[derive(Arbitrary, Clone, Debug)]
pub struct HostileHost {
    is_voting: bool,
    connected: Vec<HostStep>,
    detached: Vec<(Now, NodeCall)>,
}

#[derive(Arbitrary, Clone, Debug)]
enum HostStep {
    /// Calls the node under test.
    Call(NodeCall),
    /// Sends a request to the other member.
    PeerRequest(u8, Request),
    Wait {
        ms: u16,
    },
    SetClockOffset {
        ms: i64,
    },
    Restart,
}

#[derive(Arbitrary, Clone, Debug)]
enum NodeCall {
    Input(Input),
    /// The number selects the target of the request.
    Request(u8, Request),
}

impl HostileHost {
    /// Makes the calls.
    ///
    /// # Errors
    ///
    /// Returns an error if a node panics, responds twice to a request, stops without responding to
    /// one, or cannot restart from its stored state.
    pub fn run(&self) -> Result<(), SimFailure> {
        // The seed is fixed, so that the run depends only on the bytes of the fuzzer.
        Sim::try_run(0, async |sim| {
            // Learn the names that the application uses, so that generated requests can be aimed at
            // them. This must precede its first request.
            let targets = RequestTargets::observe(&sim);
            sim.on_start(application);
            let [ann, bob] = if self.is_voting {
                sim.community(NAMES).await
            } else {
                sim.fixed_community(NAMES).await
            };
            // The invariants assume that hosts keep their contract, so do not check them here.
            sim.distrust(&ann);
            sim.distrust(&bob);

            // Ann, on host 0, is the node under test, and Bob is its peer.
            let call = |node: &mut Node, now, call: &NodeCall| match call {
                // An input may be rejected.
                NodeCall::Input(input) => drop(node.handle(now, input.clone())),
                NodeCall::Request(selector, request) => {
                    // One in three requests names the node itself, and the others its peer.
                    let member = NAMES[usize::from(selector % 3 > 0)];
                    node.request(now, targets.aim(request, *selector, member));
                }
            };

            // The first phase: the host executes the node's actions as usual. The peer's requests
            // are kept in `open`, because dropping them would cancel them.
            let mut open = Vec::new();
            for step in self.connected.iter().take(MAX_STEPS) {
                // An earlier step may have stopped either bot.
                let ann = sim.ensure_running(&ann);
                let bob = sim.ensure_running(&bob);
                match step {
                    HostStep::Call(next) => {
                        sim.note(&ann, format_args!("{next:?}"));
                        sim.with_network(|net| {
                            let now = net.clocks(0);
                            call(
                                net.hosts[0].node_mut().expect("the bot is running"),
                                now,
                                next,
                            );
                            net.drain(0);
                        });
                    }
                    HostStep::PeerRequest(selector, request) => {
                        // `subscribe` accepts any request, whether or not it opens a subscription.
                        // Where the request names a member, that is Ann.
                        open.push(bob.subscribe(targets.aim(request, *selector, NAMES[0])));
                    }
                    HostStep::Wait { ms } => sim.sleep(Duration::from_millis((*ms).into())).await,
                    HostStep::SetClockOffset { ms } => sim.set_clock_offset(&ann, *ms),
                    HostStep::Restart => drop(sim.restart(&ann).await),
                }
                // Let the tasks react to the step before the next one, without advancing the time.
                sim.sleep(Duration::ZERO).await;
            }
            // Let the traffic and the writes of the last steps complete.
            sim.sleep(Duration::from_secs(1)).await;

            // The second phase: the clocks are arbitrary, and the node's actions are discarded.
            let ann = sim.ensure_running(&ann);
            sim.with_network(|net| {
                let node = net.hosts[0].node_mut().expect("the bot is running");
                for (now, next) in self.detached.iter().take(MAX_STEPS) {
                    call(node, *now, next);
                    while let Output::Do(_) = node.poll() {}
                }
            });

            // Whatever the node has stored, it must be able to start from it.
            sim.restart(&ann).await;
        })
    }
}

/// Gives a node some state for the calls to act on. Any of it may fail after a hostile call.
async fn application(bot: Bot) -> Result<(), Error> {
    let small = Json::NULL;
    // A value above 1 KiB is stored as a blob, which the node has to load from its host.
    let large = Json::encode(&"x".repeat(2_000))?;
    // The subscriptions are never read. They are kept only so that they stay open.
    let _streams = (
        bot.events(),
        bot.inbox::<Json>(),
        bot.topic::<Json>("news*").subscribe(),
        bot.map::<Json>("map").watch(""),
        bot.counter("count").watch(""),
        bot.endorsements::<Json>("each", 1).watch(""),
        bot.subscribe(api::Claim {
            group: "tasks".into(),
            key: "a".into(),
            lease_ms: 5_000,
            needs_renewal: false,
        }),
    );
    let _ = bot
        .register(Command::<Json, Json>::new("echo"), async |_, value| {
            Ok(value)
        })
        .await;
    let _ = bot.map("map").put("blob", &large).await;
    let _ = bot.per_author("each").put("key", &small).await;
    let _ = bot.counter("count").add("key", 1).await;
    bot.stopped().await
}

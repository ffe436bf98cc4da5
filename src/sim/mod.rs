//! A deterministic network simulator with fault injection.
//!
//! The simulator runs real [`Node`](crate::Node)s on simulated hosts, connected by simulated
//! streams, in virtual time. It is single-threaded and derives all randomness from one seed, so
//! every run can be reproduced exactly. This is deterministic simulation testing in the style of
//! [FoundationDB].
//!
//! There are two levels:
//!
//! - A [`Network`] is driven step by step. Use it to test one specific sequence of events.
//! - A [`Scenario`] describes a workload and a mix of faults, generates a random [`Schedule`] from
//!   a seed, and checks [`Invariant`]s at the end. Use it to search for failures.
//!
//! The [`replay`] module reruns flight recordings, from the simulator or from production.
//!
//! # Driving a network by hand
//!
//! Time advances only in [`Network::run_for`]. Between calls, a test can use a node, inject faults
//! and inspect events.
//!
//! ```
//! use std::time::Duration;
//!
//! use interbot::sim::Network;
//!
//! let mut net = Network::new(1);
//! let bots = net.add_members("example", 3);
//! net.dial(bots[1], bots[0]);
//! net.dial(bots[2], bots[0]);
//! net.run_for(Duration::from_secs(1));
//!
//! // The post cannot reach bot 2 while it is partitioned from the others.
//! net.partition(&[&[bots[2]]]);
//! net.publish(bots[1], b"hello")?;
//! net.run_for(Duration::from_secs(1));
//! assert!(net.posts(bots[2]).is_empty());
//!
//! net.heal();
//! net.run_for(Duration::from_secs(1));
//! assert_eq!(&net.posts(bots[2])[0].body()[..], b"hello");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Testing your own bot
//!
//! Implement [`App`] for the logic of your bot. [`Scenario::test_app`] runs one instance on every
//! node, injects faults, and checks a property of your choice after each run.
//!
//! ```
//! use interbot::data::Value;
//! use interbot::sim::{App, ChatWorkload, Network, Scenario};
//! use interbot::{Instant, Namespace, Node, Quota, UnixMillis};
//!
//! const FACTS: Namespace = Namespace::map("facts");
//!
//! /// Stores a fact on `learn tea = hot`, and replies with it on `what tea`.
//! #[derive(Default)]
//! struct Factoids {
//!     /// Keys that were written but are not durable yet.
//!     unconfirmed: Vec<String>,
//! }
//!
//! impl App for Factoids {
//!     fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
//!         if let Some(key) = text.strip_prefix("what ") {
//!             return lookup(node, key);
//!         }
//!         let (key, fact) = text.strip_prefix("learn ")?.split_once(" = ")?;
//!         if let Err(error) = node.put(now, FACTS, key, fact.to_owned(), None) {
//!             return Some(error.to_string());
//!         }
//!         // Do not confirm yet: a crash could still lose the write.
//!         self.unconfirmed.push(key.to_owned());
//!         None
//!     }
//!
//!     fn handle_durable(&mut self, _: &mut Node, _: Instant) -> Option<String> {
//!         if self.unconfirmed.is_empty() {
//!             return None;
//!         }
//!         let keys = std::mem::take(&mut self.unconfirmed);
//!         Some(format!("learned {}", keys.join(" ")))
//!     }
//! }
//!
//! fn lookup(node: &Node, key: &str) -> Option<String> {
//!     // The time only matters for entries that expire, and these facts do not.
//!     let entry = node.data()?.get(UnixMillis(0), FACTS, None, key)?;
//!     let Value::Inline(fact) = entry.value else {
//!         return None;
//!     };
//!     Some(String::from_utf8_lossy(&fact).into_owned())
//! }
//!
//! /// Checks that every bot can recall each fact that any bot confirmed.
//! fn confirmed_facts_reach_all_bots(net: &mut Network) -> Result<(), String> {
//!     let confirmed: Vec<String> = net
//!         .bots()
//!         .flat_map(|bot| net.replies(bot))
//!         .filter_map(|(_, reply)| reply.strip_prefix("learned "))
//!         .flat_map(|keys| keys.split(' ').map(String::from))
//!         .collect();
//!     for key in confirmed {
//!         for bot in net.bots() {
//!             if net.send_text(bot, &format!("what {key}")).is_none() {
//!                 return Err(format!("bot {} lacks confirmed fact {key}", bot.index()));
//!             }
//!         }
//!     }
//!     Ok(())
//! }
//!
//! let messages = (0..20).map(|n| format!("learn key{n} = {n}"));
//!
//! let mut scenario = Scenario::new(5);
//! scenario.data = Some(Quota::default());
//! scenario.chat = Some(ChatWorkload::new(20, messages));
//! scenario.faults.crashes = 10;
//! scenario.faults.partitions = 3;
//!
//! let seeds = 1..=3;
//! scenario.test_app(
//!     seeds,
//!     |_| Factoids::default(),
//!     confirmed_facts_reach_all_bots,
//! )?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! If `handle_text` confirmed a fact immediately, a crash could lose it afterwards. The test would
//! then fail with a [`Counterexample`] like this one, shrunk to the steps that matter:
//!
//! ```text
//! seed 11: bot 0 lacks confirmed fact key14
//! schedule shrunk from 66 to 2 steps:
//!    50000 ms  Crash { bot: 0, point: BeforePersist }
//!    50000 ms  SendText { bot: 0, text: "learn key14 = 14" }
//! ```
//!
//! # Investigating a failure
//!
//! [`Scenario::run`] reports each violated invariant as a [`Violation`]. Shrink the schedule with
//! [`Scenario::shrink`], rerun it with logging enabled, and print a sequence diagram. In this
//! example a Byzantine bot in the middle of a chain withholds all posts.
//!
//! ```
//! use interbot::sim::{AdversarySpec, Attack, Invariant, Scenario, SimTopology};
//!
//! let mut scenario = Scenario::new(3);
//! scenario.topology = SimTopology::Chain;
//! scenario.settle_seconds = 10;
//! scenario.invariants = vec![Invariant::CompleteDelivery];
//! let attack = Attack::SelectiveForwarder { drops_one_in: 1 };
//! scenario.adversaries.push(AdversarySpec::new(1, attack));
//!
//! let seed = 1;
//! assert!(!scenario.run(seed)?.violations.is_empty());
//!
//! let schedule = scenario.shrink(seed, &scenario.generate_schedule(seed))?;
//! let report = scenario.run_schedule(seed, &schedule, |net| net.enable_log())?;
//! let title = report.violations[0].to_string();
//! println!("{}", report.net.mermaid(&title, report.started..));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Scenarios and schedules implement `Serialize` and `Deserialize`. The program in
//! `examples/simulator` runs them from JSON files and draws failures as HTML and SVG.
//!
//! # What is simulated
//!
//! | Component | Model | Faults |
//! | --- | --- | --- |
//! | Network | ordered streams with [latency, bandwidth and backpressure](PathConfig) | partitions, one-way blocks, resets, address changes |
//! | Disk | key-value store whose writes complete in order after a delay | lost and torn writes, full disk, restore from backup, total loss |
//! | Clocks | a monotonic and a wall clock per host | jumps, drift, offsets |
//! | Process | one node and its [`App`], which take no CPU time | crashes at each [`FaultPoint`], pauses, restarts |
//! | Members | a static list, or [join/leave voting](VotingConfig) | Byzantine [`Attack`]s, lost keys |
//!
//! # Performance
//!
//! Nodes use [`InsecureCrypto`] unless a test calls [`Network::set_crypto`] or sets
//! [`Scenario::real_crypto`]. The factoid test takes a few seconds for 20 seeds in a debug build.
//! To speed it up, optimise the dependencies in your own `Cargo.toml`:
//!
//! ```toml
//! [profile.dev.package."*"]
//! opt-level = 2
//! ```
//!
//! [FoundationDB]: https://apple.github.io/foundationdb/testing.html

#[cfg_attr(
    not(feature = "internals"),
    allow(dead_code, unreachable_pub, reason = "exported with `internals`")
)]
mod adversary;
mod app;
mod clock;
mod data_model;
#[cfg(feature = "internals")]
mod datagrams;
mod event_loop;
mod history;
mod host;
mod invariants;
mod log;
mod network;
mod path;
mod recordings;
pub mod replay;
mod runner;
mod scenario;
mod schedule;
mod search;
mod stream;
#[cfg(feature = "internals")]
pub mod timeline;
#[cfg(not(feature = "internals"))]
#[allow(dead_code, unreachable_pub, reason = "exported with `internals`")]
mod timeline;
mod validate;
mod voting_invariants;
mod voting_model;

#[cfg(feature = "internals")]
pub use adversary::Adversary;
pub use adversary::Attack;
pub use app::App;
pub use data_model::DataKey;
#[cfg(feature = "internals")]
pub use datagrams::{Datagram, DatagramConfig, DatagramNetwork};
pub use host::{FaultPoint, RestartOutcome};
pub use invariants::{Invariant, Violation};
pub use network::{BotRef, Network};
pub use path::{Latency, PathConfig};
pub use runner::{RunReport, RunStats};
pub use scenario::{
    AdversarySpec, ChatWorkload, PostWorkload, Scenario, SimTopology, WriteWorkload,
};
pub use schedule::{ActivityWindows, Faults, Schedule, ScheduleStep, TimedStep};
pub use search::Counterexample;
pub use validate::ScenarioError;
pub use voting_model::VotingConfig;

pub use crate::crypto::InsecureCrypto;
use crate::crypto::Random;

/// Returns a uniformly random index below `len`, or 0 if `len` is 0.
fn random_index(rng: &mut Random, len: usize) -> usize {
    usize::try_from(rng.below(len as u64)).expect("the result does not exceed `len`")
}

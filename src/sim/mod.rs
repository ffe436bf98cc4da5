//! A deterministic network simulator with fault injection.
//!
//! The simulator runs real [`Node`](crate::Node)s on simulated hosts, connected by simulated
//! streams, in virtual time. It is single-threaded and derives all randomness from one seed, so
//! every run can be reproduced exactly. This is deterministic simulation testing in the style of
//! [FoundationDB].
//!
//! | to test | use |
//! | --- | --- |
//! | your application, step by step | [`Sim`] |
//! | your application, with generated faults | [`Sim::play`], and `strategies` (feature `proptest`) |
//! | your handlers, against a malicious member | `HostileMember` (feature `arbitrary`) |
//! | your own host | [`check_host`] |
//! | the protocol, step by step | [`Network`] |
//! | the protocol, with random faults and [`Invariant`]s | [`Scenario`] |
//! | a flight recording, from the simulator or from production | [`Replay`](crate::recording::Replay) |
//!
//! # Testing your own bot
//!
//! [`Sim`] hands out the same [`Bot`](crate::client::Bot) as a real host, so the code under test is
//! the code that runs in production. The [tutorial](crate::manual::tutorial) finds a bug with it.
//!
//! ```
//! use interbot::prelude::*;
//! use interbot::sim::Sim;
//!
//! async fn thank(bot: &Bot, name: &str) -> Result<i64, Error> {
//!     bot.counter("karma").add(name, 1).await
//! }
//!
//! Sim::run(1, async |sim| {
//!     let [ann, bob] = sim.community(["ann", "bob"]).await;
//!     sim.partition([&ann], [&bob]);
//!     assert_eq!(thank(&ann, "rust").await, Ok(1));
//!     assert_eq!(thank(&bob, "rust").await, Ok(1));
//!     sim.heal_and_settle().await;
//!     assert_eq!(ann.counter("karma").get("rust").await, Ok(2));
//! });
//! ```
//!
//! A [failure](SimFailure) prints the location of the panic, a timeline of all requests and faults,
//! and a command that replays the run.
//!
//! # Driving a network by hand
//!
//! Time advances only in [`Network::run_for`]. Between calls, a test can inject faults.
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
//! # Investigating a failed scenario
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
//! Scenarios and schedules implement `Serialize` and `Deserialize`.
//!
//! # What is simulated
//!
//! | Component | Model | Faults |
//! | --- | --- | --- |
//! | Network | ordered streams with [latency, bandwidth and backpressure](PathConfig) | partitions, one-way blocks, resets, address changes |
//! | Disk | key-value store whose writes complete in order after a delay | lost and torn writes, full disk, restore from backup, total loss |
//! | Clocks | a monotonic and a wall clock per host | jumps, drift, offsets |
//! | Process | one node and its application, which take no CPU time | crashes at each [`FaultPoint`], pauses, restarts |
//! | Members | a static list, or [join/leave voting](VotingConfig) | Byzantine [`Attack`]s, lost keys |
//!
//! # Performance
//!
//! Nodes use [`InsecureCrypto`] unless a test calls [`Network::set_crypto`] or sets
//! [`Scenario::real_crypto`]. To speed up a property test, optimise the dependencies in your own
//! `Cargo.toml`:
//!
//! ```toml
//! [profile.dev.package."*"]
//! opt-level = 2
//! ```
//!
//! [FoundationDB]: https://apple.github.io/foundationdb/testing.html

mod adversary;
mod app;
mod bots;
mod clock;
mod conformance;
mod data_model;
#[doc(hidden)]
mod datagrams;
mod event_loop;
#[cfg(feature = "arbitrary")]
mod fuzz;
mod history;
mod host;
mod invariants;
mod log;
mod network;
mod panics;
mod path;
mod runner;
mod scenario;
mod schedule;
#[cfg(feature = "proptest")]
pub mod strategies;
mod stream;
#[doc(hidden)]
pub mod timeline;
mod validate;
mod voting_invariants;
mod voting_model;

#[doc(hidden)]
pub use adversary::Adversary;
pub use adversary::Attack;
pub use app::{Backup, Fault, PlayedOperation, Script, ScriptAction, ScriptStep, Sim, SimFailure};
pub use bots::Delivered;
pub use conformance::{HostDefect, HostDefectKind, HostUnderTest, StorageCopier, check_host};
pub use data_model::DataKey;
#[doc(hidden)]
pub use datagrams::{Datagram, DatagramConfig, DatagramNetwork};
#[cfg(feature = "arbitrary")]
#[doc(hidden)]
pub use fuzz::HostileHost;
#[cfg(feature = "arbitrary")]
pub use fuzz::HostileMember;
pub use host::{FaultPoint, RestartOutcome};
pub use invariants::{Invariant, Violation};
pub use network::{BotRef, Network};
pub use path::{Latency, PathConfig};
pub use runner::{RunReport, RunStats};
pub use scenario::{AdversarySpec, PostWorkload, Scenario, SimTopology, WriteWorkload};
pub use schedule::{ActivityWindows, Faults, Schedule, ScheduleStep, TimedStep};
pub use validate::ScenarioError;
pub use voting_model::VotingConfig;

pub use crate::crypto::InsecureCrypto;
use crate::crypto::Random;

/// Returns a uniformly random index below `len`, or 0 if `len` is 0.
fn random_index(rng: &mut Random, len: usize) -> usize {
    usize::try_from(rng.below(len as u64)).expect("the result does not exceed `len`")
}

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
//! | a chat command, which every bot hears | [`Sim::play_in_channel`], with the same scripts |
//! | your handlers, against a malicious member | `HostileMember` (feature `arbitrary`) |
//! | your own host | [`check_host`] |
//! | your application or the protocol, with Byzantine members | [`Sim::corrupt`] |
//! | the protocol, step by step and without async code | [`Network`] |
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
//! and a command that replays the run. [`SimFailure::mermaid`] draws the timeline.
//!
//! # Invariants
//!
//! Every run of a [`Sim`] also checks the [`Invariant`]s of the protocol: for example, that no post
//! is delivered twice, that no confirmed write is lost, and that the ledgers agree. A violation
//! ends the run like a panic. Unless the test breaks an assumption on purpose, it is a bug in this
//! library, and the replay command is all that a report needs. The checker only watches: a bot has
//! no requests and no subscriptions but those of the test.
//!
//! In this example, the bots withstand a Byzantine member, but not a network that is too slow.
//!
//! ```
//! use interbot::sim::{Attack, Fault, Invariant, Sim};
//!
//! let failure = Sim::try_run(1, async |sim| {
//!     let [ann, eve, bob] = sim.fixed_community(["ann", "eve", "bob"]).await;
//!     sim.corrupt(&eve, Attack::SelectiveForwarder { drops_one_in: 1 });
//!     sim.settle().await;
//!     // Ann and Bob link directly, so the post arrives.
//!     ann.topic("news").publish(&"hello").await.unwrap();
//!     sim.settle().await;
//!
//!     // A handshake cannot complete with this latency.
//!     sim.inject(&bob, Fault::SetLatency { ms: 60_000 }).await;
//!     sim.reset_connections(&bob);
//!     sim.settle().await;
//! })
//! .unwrap_err();
//! assert!(failure.mermaid().starts_with("sequenceDiagram"));
//! assert_eq!(failure.violation.unwrap().invariant, Invariant::Recovers);
//! ```
//!
//! # Driving a network by hand
//!
//! A [`Network`] runs only when it is told to. In between, a test sends requests and injects
//! faults. It is the engine under [`Sim`]. It panics if a safety [`Invariant`] is violated, if a
//! request is answered twice, or if a node that stops leaves something open.
//!
//! ```
//! use std::time::Duration;
//!
//! use interbot::api::{self, Json};
//! use interbot::sim::Network;
//!
//! let mut net = Network::new(1);
//! let bots = net.open_fixed("example", 2, |_options| {});
//! net.dial(bots[1], bots[0]);
//! net.run_for(Duration::from_secs(1));
//!
//! // The post cannot reach bot 1 while it is partitioned from the other.
//! net.partition(&[&[bots[1]]]);
//! net.call(bots[0], api::Publish::new("news", Json::encode("hello")?))?;
//! net.run_for(Duration::from_secs(1));
//! assert!(net.delivered_posts(bots[1]).is_empty());
//!
//! net.heal();
//! net.run_for(Duration::from_secs(1));
//! assert_eq!(net.delivered_posts(bots[1])[0].body.decode::<String>()?, "hello");
//! # Ok::<(), api::Error>(())
//! ```
//!
//! # What is simulated
//!
//! | Component | Model | Faults |
//! | --- | --- | --- |
//! | Network | ordered streams with [latency, bandwidth and backpressure](PathConfig), and [lines](Network::set_downlink) that the streams of a bot share | partitions, one-way blocks, resets, address changes, [wrong routes](AddressRoute) |
//! | Disk | key-value store whose writes complete in order after a delay | lost and torn writes, full or stalled disk, restore from backup, total loss |
//! | Clocks | a monotonic and a wall clock per host | jumps, drift, offsets |
//! | Process | one node and its application, which take no CPU time | crashes at each [`FaultPoint`], pauses, restarts |
//! | Members | a static list, or join/leave voting | Byzantine [`Attack`]s |
//!
//! # Performance
//!
//! Nodes use [`InsecureCrypto`] unless a test calls [`Network::set_crypto`]. To speed up a
//! property test, optimise the dependencies in your own `Cargo.toml`:
//!
//! ```toml
//! [profile.dev.package."*"]
//! opt-level = 2
//! ```
//!
//! [FoundationDB]: https://apple.github.io/foundationdb/testing.html

mod adversary;
mod aids;
mod app;
mod bots;
mod clock;
mod conformance;
mod contract;
mod disturbances;
mod event_loop;
#[cfg(feature = "arbitrary")]
mod fuzz;
mod host;
mod invariants;
mod network;
mod observation;
mod panics;
mod path;
mod queue;
mod routes;
#[cfg(feature = "proptest")]
pub mod strategies;
mod stream;
mod topology;

#[doc(hidden)]
pub use adversary::Adversary;
pub use adversary::Attack;
pub use app::{Backup, Fault, PlayedOperation, Script, ScriptAction, ScriptStep, Sim, SimFailure};
pub use bots::Delivered;
pub use conformance::{HostDefect, HostDefectKind, HostUnderTest, StorageCopier, check_host};
#[cfg(feature = "arbitrary")]
#[doc(hidden)]
pub use fuzz::HostileHost;
#[cfg(feature = "arbitrary")]
pub use fuzz::{Deliveries, HostileMember};
pub use host::{FaultPoint, RestartOutcome};
pub use invariants::{Invariant, Violation};
pub use network::{BotRef, Network};
pub use path::{Latency, PathConfig};
pub use routes::AddressRoute;

pub use crate::crypto::InsecureCrypto;
use crate::crypto::Random;

/// Returns a uniformly random index below `len`, or 0 if `len` is 0.
fn random_index(rng: &mut Random, len: usize) -> usize {
    usize::try_from(rng.below(len as u64)).expect("the result does not exceed `len`")
}

//! The laboratory, a network simulator: whole nodes in virtual time, with everything that goes
//! wrong in a network.
//!
//! Everything is drawn from one seed, so a run repeats byte for byte; [`Network::transcript`]
//! proves it.
//!
//! ```
//! use std::time::Duration;
//! use interbot::sim::Network;
//!
//! let mut net = Network::new(1);
//! let bots = net.add_members("example", 3);
//! net.dial(bots[1], bots[0]);
//! net.dial(bots[2], bots[0]);
//! net.run_for(Duration::from_secs(1));
//! net.publish(bots[1], b"hello").expect("nothing is busy");
//! net.run_for(Duration::from_secs(1));
//! assert_eq!(net.posts(bots[2]).len(), 1);
//! assert_eq!(&net.posts(bots[2])[0].body()[..], b"hello");
//! ```
//!
//! # Your own bot
//! What a bot does besides is an [`App`]: it has the node at hand, hears every event, and is told
//! what people write. [`Scenario::test_app`] runs it at every bot while bots crash and the network
//! falls apart, and shows the shortest way to what does not hold.
//!
//! ```
//! use interbot::sim::{App, Chat, Faults, Network, Scenario};
//! use interbot::protocol::data::{Quota, MergePolicy, Value};
//! use interbot::{Instant, Namespaces, Node, UnixMillis};
//!
//! /// Learns from "learn tea = hot", and answers "what tea".
//! #[derive(Default)]
//! struct Factoids {
//!     /// LocalKeys of facts that a power cut could still take away.
//!     unsaid: Vec<String>,
//! }
//!
//! impl App for Factoids {
//!     fn handle_text(&mut self, node: &mut Node, now: Instant, text: &str) -> Option<String> {
//!         if let Some(key) = text.strip_prefix("what ") {
//!             let Value::Inline(fact) = node.data()?.get(UnixMillis(0), "facts", None, key)?.value else { return None };
//!             return Some(String::from_utf8_lossy(&fact).into());
//!         }
//!         let (key, fact) = text.strip_prefix("learn ")?.split_once(" = ")?;
//!         if let Err(error) = node.put(now, "facts", key, fact.to_owned(), None) {
//!             return Some(error.to_string());
//!         }
//!         self.unsaid.push(key.into());
//!         None
//!     }
//!
//!     fn handle_durable(&mut self, _: &mut Node, _: Instant) -> Option<String> {
//!         let learned = std::mem::take(&mut self.unsaid);
//!         (!learned.is_empty()).then(|| format!("learned {}", learned.join(" ")))
//!     }
//! }
//!
//! /// What one bot said that it learned, every bot knows in the end.
//! fn confirmed_facts_reach_all_bots(net: &mut Network) -> Result<(), String> {
//!     let bots: Vec<_> = net.bots().collect();
//!     let said: Vec<String> = bots.iter().flat_map(|bot| net.said(*bot)).map(|(_, text)| text.clone()).collect();
//!     for key in said.iter().filter_map(|text| text.strip_prefix("learned ")).flat_map(|keys| keys.split(' ')) {
//!         if let Some(bot) = bots.iter().find(|bot| net.tell(**bot, &format!("what {key}")).is_none()) {
//!             return Err(format!("{key} was learned, and bot {} does not know it", bot.place()));
//!         }
//!     }
//!     Ok(())
//! }
//!
//! let mut village = Scenario::new(5);
//! village.data = Some(Namespaces::default().declare("facts", MergePolicy::Shared, Quota::default())?);
//! village.chat = Some(Chat { count: 20, texts: (0..20).map(|n| format!("learn key{n} = {n}")).collect() });
//! village.faults = Faults { crashes: 10, partitions: 3, ..Faults::default() };
//! village.test_app(1..=3, |_| Factoids::default(), confirmed_facts_reach_all_bots)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Had `handle_text` said "learned" at once, a crash could take the fact away after the promise,
//! and the test would say so:
//!
//! ```text
//! seed 11: key14 was learned, and bot 0 does not know it
//! the shortest schedule found, 2 of 66 steps:
//!    50000 ms  Crash { bot: 0, point: BeforePersist }
//!    50000 ms  SendText { bot: 0, text: "learn key14 = 14" }
//! ```
//!
//! # Debug builds
//! Signatures and ciphers are [`InsecureCrypto`] unless a test [asks for real
//! ones](Network::set_crypto). The test above then takes a few seconds of a core for twenty seeds.
//! Less, when dependencies are optimised, which only your own package can ask for, in its
//! `Cargo.toml`:
//!
//! ```toml
//! [profile.dev.package."*"]
//! opt-level = 2
//! ```

mod adversary;
mod app;
mod clock;
mod data_model;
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
pub mod timeline;
mod traced;
mod voting_model;

pub use crate::crypto::InsecureCrypto;
pub use adversary::{Adversary, Attack};
pub use app::App;
pub use data_model::DataKey;
pub use datagrams::{Datagram, DatagramConfig, DatagramNetwork};
pub use host::{FaultPoint, RestartOutcome};
pub use invariants::{Invariant, Violation};
pub use network::{BotRef, Network};
pub use path::{Latency, PathConfig};
pub use runner::{RunReport, RunStats};
pub use scenario::{
    AdversarySpec, ChatWorkload, PostWorkload, Scenario, ScenarioError, SimTopology, WriteWorkload,
};
pub use schedule::{ActivityWindows, Faults, Schedule, ScheduleStep, TimedStep};
pub use search::Counterexample;
pub use voting_model::VotingConfig;

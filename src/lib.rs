//! A community of chat bots that nobody owns: bots authenticate each other over encrypted links and carry each other's
//! signed posts to everybody, vote on who is a member, and share data, as pure state machines that any program can host.
//!
//! **Sans-IO**: events in, actions out. The core opens no socket, reads no clock, draws no randomness, starts no thread. A
//! [`Node`] is one bot with all its links; the host tells it what happened and does what it asks. The same inputs
//! give the same outputs, byte for byte, so a community can be simulated, replayed and fuzzed (feature `sim`: `lab`).
//!
//! # The contract
//! - Methods `handle_…` tell what happened, plain verbs are requests, [`poll`](node::Node::poll) says what to do until it is idle, and
//!   then gives a deadline.
//! - Work happens on input. Polling is needed for progress, not correctness.
//! - A promise leaves only after its record is durable ([`persisted`](node::Node::persisted)).
//! - Everything that a stranger can create has a cap and a deadline ([`Limits`]).
//! - The host's mistakes are `Err` and change nothing; a peer's faults close its link, with one
//!   [`Closed`](node::Event::Closed) each; neither panics.
//!
//! # Two bots in one loop
//! No sockets: what one bot sends is handed to the other.
//!
//! ```
//! use interbot::{Action, ChannelBinding, CommunityId, Config, Event, Identity, Instant, Node, Output, UnixMillis};
//!
//! let (ann, bob) = (Identity::from_seed([1; 32]), Identity::from_seed([2; 32]));
//! let config = Config::new(CommunityId::from_name("example"), vec![ann.id(), bob.id()], UnixMillis(1_700_000_000_000));
//! let now = Instant::ZERO;
//! let mut nodes = [Node::new(config.clone(), &ann, [3; 32], now), Node::new(config, &bob, [4; 32], now)];
//! let mut links = [None, None];
//! let mut heard = Vec::new();
//!
//! nodes[0].dial(now, bob.id(), "bob's address")?;
//! loop {
//!     let mut idle = true;
//!     for me in 0..2 {
//!         while let Output::Do(action) = nodes[me].poll() {
//!             idle = false;
//!             match action {
//!                 Action::Dial { link, .. } => {
//!                     links = [Some(link), Some(nodes[1].handle_accepted(now, ChannelBinding::None)?)];
//!                     nodes[0].handle_dialled(now, link, ChannelBinding::None);
//!                 }
//!                 Action::Send { link, bytes } => {
//!                     if let Some(theirs) = links[1 - me] {
//!                         nodes[1 - me].handle_bytes(now, theirs, &bytes)?;
//!                     }
//!                     nodes[me].handle_written(now, link, bytes.len());
//!                 }
//!                 Action::Persist { id, .. } => nodes[me].persisted(now, id),
//!                 Action::Notify(Event::LinkUp { peer, .. }) if me == 1 => {
//!                     assert_eq!(peer, ann.id());
//!                     nodes[1].publish(now, b"hello")?;
//!                 }
//!                 Action::Notify(Event::Post { post, .. }) => heard.push((me, post.body())),
//!                 Action::Notify(_) => {}
//!                 Action::CloseLink { .. } | Action::PauseReading { .. } | Action::ResumeReading { .. } => {}
//!                 Action::Load { .. } => {} // for bots that share data
//!             }
//!         }
//!     }
//!     if idle {
//!         break;
//!     }
//! }
//! assert_eq!(heard, [(0, "hello".into())]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # A blocking host
//! One thread that owns the node, and a channel for what happened; `examples/two_bots_std.rs` is this with sockets.
//!
//! ```
//! use std::sync::mpsc::{Receiver, RecvTimeoutError};
//! use std::time::Duration;
//! use interbot::{Action, Instant, LinkId, Node, Output};
//!
//! enum Input {
//!     Bytes(LinkId, Vec<u8>),
//!     Ended(LinkId),
//! }
//!
//! fn run(mut node: Node, inputs: Receiver<Input>, mut act: impl FnMut(&mut Node, Action)) {
//!     let start = std::time::Instant::now();
//!     let now = || Instant::from_nanos(start.elapsed().as_nanos() as u64);
//!     loop {
//!         let wake_at = loop {
//!             match node.poll() {
//!                 Output::Do(action) => act(&mut node, action),
//!                 Output::Idle { wake_at } => break wake_at,
//!             }
//!         };
//!         let wait = wake_at.map_or(Duration::from_secs(3600), |at| at.since(now()));
//!         match inputs.recv_timeout(wait) {
//!             Ok(Input::Bytes(link, bytes)) => {
//!                 node.handle_bytes(now(), link, &bytes).expect("it was drained");
//!             }
//!             Ok(Input::Ended(link)) => node.handle_disconnected(now(), link),
//!             Err(RecvTimeoutError::Timeout) => node.handle_timeout(now()),
//!             Err(RecvTimeoutError::Disconnected) => return,
//!         }
//!     }
//! }
//! # let (to, inputs) = std::sync::mpsc::channel::<Input>();
//! # drop(to);
//! # let identity = interbot::Identity::from_seed([1; 32]);
//! # let config = interbot::node::Config::new(interbot::CommunityId::from_name("x"), vec![], interbot::UnixMillis(1_700_000_000_000));
//! # run(Node::new(config, &identity, [2; 32], Instant::ZERO), inputs, |_, _| {});
//! ```
//!
//! # A loop with a tick
//! For games, firmware and plugins: nothing blocks; see `examples/own_event_loop.rs`.
//!
//! ```
//! use interbot::{Action, Instant, Node, Output};
//!
//! fn tick(node: &mut Node, now: Instant, mut act: impl FnMut(Action)) {
//!     node.handle_timeout(now);
//!     while let Output::Do(action) = node.poll() {
//!         act(action);
//!     }
//! }
//! # let identity = interbot::Identity::from_seed([1; 32]);
//! # let config = interbot::node::Config::new(interbot::CommunityId::from_name("x"), vec![], interbot::UnixMillis(1_700_000_000_000));
//! # let mut node = Node::new(config, &identity, [2; 32], Instant::ZERO);
//! # for frame in 0..3 { tick(&mut node, Instant::from_millis(frame * 16), |_| {}); }
//! ```
//!
//! # Where to read on
//! [`manual`]: the wire protocol and the ledger, byte for byte; a guide for owners; the threat model; the host's
//! duties; bots in other languages.
//!
//! # Architecture
//! Each call of a [`Node`]'s methods is an [`Input`]. The node hands it to one of its state machines, and a loop turns what these ask
//! for into messages, outputs, and inputs of other machines; none polls another. All are in [`protocol`], and each can be used
//! and tested alone:
//!
//! | machine | what it decides |
//! | --- | --- |
//! | [`link`] | whether a peer is who it says, and still there |
//! | [`join`] | how a newcomer comes in, at both ends |
//! | [`live`] | which way posts and letters go, each at most once |
//! | [`ledger`] | who is a member, by vote |
//! | [`data`] | what is stored, and whether all have the same |
//! | [`heads`] | each member's own status report |
//! | [`neighbours`] | whom to be linked with |
//! | [`commands`] | what others may run here, once |
//!
//! | where | in `src/` |
//! | --- | --- |
//! | a message is decoded | `hear` in `node/machines/mod.rs` |
//! | a vote is counted | `tally` in `protocol/ledger/next.rs` |
//! | a HEAD is refused | `handle_heads` in `protocol/heads/take.rs` |
//! | a limit bites | `protocol/link_table/limits.rs` has those of [`Limits`], with the file that applies each |
//!
//! [`node`] follows a post from the stream to its event, and `src/node/machines/README.md` says how to add a machine.
//! [`protocol::cluster`] stands beside the node: with it many communities make one network, which newcomers enter by themselves.
//!
//! # Features
//! - `std` (default): standard errors and buffers, and tables for each thread that halve the cost of frequent signers' signatures, 2.7 MB at most;
//!   the core is `no_std` with `alloc`.
//! - `serde`: serialises what a host stores, its configuration, invitations, and every input and output, events among them. What is signed keeps
//!   its bytes; only a genesis has its signatures checked again when it is read.
//! - `sim`: `lab`, whole networks in virtual time; brings `trace`.
//! - `trace`: `trace`, what a node did as events for tools, and `tape`, a recorder whose recordings `sim::replay` runs again;
//!   without it nothing of them is compiled.
//! - `tracing`: those events for the crate of that name.
//! - `tokio`: `host`, a ready host with sockets, TLS, clocks and a disk.
//! - `cli`, `watch`, `logs`: the program `interbot`, its looks at the community, and its option `--log`.
//! - `microblog`, `ptpchat`, `ws2p`: protocols of other software, in `dialect`.
#![cfg_attr(not(feature = "std"), no_std)]
#![cfg_attr(docsrs, feature(doc_cfg))]

extern crate alloc;

/// Asserts what this library owes itself: in debug builds, in its tests, and with the laboratory, whose runs are to find where it fails.
macro_rules! invariant {
    ($holds:expr, $what:literal) => {
        assert!(
            !cfg!(any(debug_assertions, test, feature = "sim")) || $holds,
            $what
        )
    };
}

pub mod crypto;
mod identity;
mod ids;
#[doc(hidden)]
pub mod macros;
pub mod manual;
pub mod node;
pub mod protocol;
#[cfg(feature = "trace")]
#[cfg_attr(docsrs, doc(cfg(feature = "trace")))]
pub mod recording;
#[cfg(feature = "sim")]
#[cfg_attr(docsrs, doc(cfg(feature = "sim")))]
pub mod sim;
pub mod storage;
mod time;
#[cfg(feature = "trace")]
#[cfg_attr(docsrs, doc(cfg(feature = "trace")))]
pub mod trace;
pub mod util;
pub mod wire;

// What a host needs, by topic: who is who and when; the node; links and posts; what members say, share and vote on.
pub use identity::{BotId, CommunityId, IdError, Identity};
pub use ids::LinkId;
pub use node::{
    Action, Config, Event, Input, JoinState, Limits, Node, Output, PersistId, StorageItem,
};
pub use protocol::broadcast::{Post, PostId};
pub use protocol::commands::{
    CallRequest, CallStatus, CallTarget, CommandEvent, CommandName, CommandScope, HandlerResult,
    Principal,
};
pub use protocol::data::replica::SyncState;
pub use protocol::data::store::StoreEvent;
pub use protocol::data::{DataEvent, MergePolicy, Namespaces, Quota};
pub use protocol::heads::{BotInfo, HeadEvent};
pub use protocol::join::Invitation;
pub use protocol::ledger::{Ask, Genesis, LedgerEvent, Vote};
pub use protocol::link::{ChannelBinding, CloseCode, CloseReason};
pub use protocol::overlay::OverlayConfig;
pub use time::{Instant, Now, UnixMillis};

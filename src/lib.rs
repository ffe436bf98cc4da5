//! A sans-IO implementation of a peer-to-peer protocol for communities of chat bots that have no
//! central server or administrator.
//!
//! Members authenticate each other with a SIGMA-I handshake, confirm its keys with a
//! reversed-string challenge, and monitor their links with keepalives. They learn each other's
//! state through HEAD gossip, broadcast signed posts, replicate a key-value store with Merkle-tree
//! data sync, call each other's commands, and admit and remove members by join/leave voting.
//!
//! This crate contains only deterministic state machines: events go in and actions come out. It
//! opens no sockets, reads no clock and starts no threads. The program that drives it, the *host*,
//! provides connections, timers, storage and randomness. The same inputs always produce the same
//! outputs, so a whole community can be simulated, replayed and fuzzed.
//!
//! # Where to start
//!
//! | to | use |
//! | --- | --- |
//! | write a bot | `client::Bot` (feature `client`), which the `interbot-host` crate runs on tokio |
//! | let only one bot act on a chat line | `Chat::claim` of the `interbot-chat` crate, as in the repository's `examples/notes` |
//! | test or fuzz it | `sim::Sim` (feature `sim`), which runs the same code in virtual time |
//! | run it on another runtime, or without `std` | [`Node`] and the [host guide](manual::host) |
//! | see everything that a bot can do | the requests of the [`api`] module |
//! | use, test or fuzz one mechanism without a node | [its state machine](#the-six-mechanisms) |
//! | verify a decision offline | [`membership::Proof`] |
//! | know what to rely on | the [guarantees and limits](manual::limits) |
//! | understand the protocol | the [overview](manual::overview) and the rest of the [`manual`] |
//!
//! There is one API. An application makes [requests](api::Request), the node answers each exactly
//! once, and everything else only transports them:
//!
//! ```text
//! your bot ── client::Bot ──► interbot-host, the simulator, or your own host
//!                                   │  Request, Input          ▲  Action
//!                                   ▼                          │
//!                                               Node
//! ```
//!
//! # The six mechanisms
//!
//! Each runs alone as it does in a node, and all follow one [convention](machine), whose page also
//! has the rules for [joining them](machine#joining-the-six-mechanisms). They need no feature, so
//! `default-features = false` builds only them. In the repository, the property tests are in
//! `examples/mechanisms.rs` and the fuzz targets in `fuzz/`.
//!
//! | mechanism | type | example | property test | fuzz target to copy |
//! | --- | --- | --- | --- | --- |
//! | handshake | [`link::Link`] | [open a link](manual::mechanisms#handshake) | `handshake_opens_only_unmodified_and_with_the_dialled_key` | `link` |
//! | reversed-string challenge | [`link::Link`] | [see the reply](manual::mechanisms#reversed-string-challenge) | `challenge_returns_reversed_and_repeats_only_with_its_seed` | `link` |
//! | keepalive | [`link::Link`] | [cut a cable](manual::mechanisms#keepalive) | `keepalive_closes_soon_after_a_cut_and_never_before` | `link` |
//! | HEAD gossip | [`heads::HeadGossip`] | [three bots converge](manual::mechanisms#head-gossip) | `heads_converge_on_any_connected_graph` | `head_gossip` |
//! | Merkle-tree sync | [`merkle::SyncInitiator`] | [reconcile two trees](manual::mechanisms#merkle-tree-sync) | `sync_leaves_both_trees_with_the_newest_version_of_every_key` | `sync_session` |
//! | join/leave voting | [`membership::Voting`] | [admit and remove](manual::mechanisms#joinleave-voting) | `voters_agree_and_admit_exactly_with_two_thirds` | `voting` |
//!
//! # Writing a bot
//!
//! A `Bot` is an async handle that depends on no runtime.
//!
//! ```
//! # #[cfg(feature = "sim")] {
//! use interbot::prelude::*;
//!
//! async fn learn(bot: &Bot, topic: &str, fact: String) -> Result<i64, Error> {
//!     bot.ready().await?;
//!     bot.map::<String>("facts").put(topic, &fact).await?;
//!     bot.counter("statistics").add("facts learnt", 1).await
//! }
//!
//! // In production, `interbot_host::Builder` provides the handle.
//! interbot::sim::Sim::run(1, async |sim| {
//!     let [ann, bob] = sim.community(["ann", "bob"]).await;
//!     assert_eq!(learn(&ann, "tea", "hot".into()).await, Ok(1));
//!     sim.settle().await;
//!     assert_eq!(bob.map::<String>("facts").get("tea").await, Ok(Some("hot".into())));
//! });
//! # }
//! ```
//!
//! # Writing a host
//!
//! The sans-IO contract:
//!
//! - The host passes [`Input`]s and requests to a [`Node`], together with the current time.
//! - It then calls [`Node::poll`] and executes the [`Action`]s in order, until the node returns
//!   [`Output::Idle`] with the next deadline. Polling is required for progress, but never for
//!   correctness.
//! - A message that must not be contradicted is sent, and a write is confirmed to the application,
//!   only after the host has reported with [`Input::Persisted`] that it is durable.
//! - All state that a peer can create is bounded in size and lifetime (see [`Limits`]).
//! - No input or request causes a panic. A peer's protocol violation closes its link.
//!
//! This host runs two nodes without sockets: the bytes that one sends are passed to the other.
//! `examples/mio_host.rs` in the repository adds sockets, and the TLS and storage of
//! `interbot-host`.
//!
//! ```
//! # #[cfg(feature = "node")] {
//! use interbot::api::{self, Json};
//! use interbot::{
//!     Action, ChannelBinding, Identity, Input, Instant, Node, Now, Options, Output, Start, UnixMillis,
//! };
//!
//! // A real host reads the system's clocks, and takes all seeds from its random generator.
//! let at = |ms| Now { instant: Instant::from_millis(ms), wall: UnixMillis(1_700_000_000_000 + ms) };
//! let now = at(0);
//! let (ann, bob) = (Identity::from_seed([1; 32]), Identity::from_seed([2; 32]));
//! let open = |identity, seed| {
//!     let mut options = Options::default();
//!     let members = vec![ann.id().into(), bob.id().into()];
//!     options.start = Start::Fixed { community: "example".into(), members };
//!     Node::open(options, identity, seed, now, [])
//! };
//! let mut nodes = [open(&ann, [3; 32])?, open(&bob, [4; 32])?];
//!
//! // The post waits until Ann's link is open.
//! nodes[1].request(now, api::Subscribe::new("news"));
//! nodes[0].request(now, api::Connect::new(bob.id().to_string(), "bob:7700"));
//! nodes[0].request(now, api::Publish::new("news", Json::parse("42")?));
//!
//! let (mut links, mut received) = (Vec::new(), Vec::new());
//! for tick in 1..=30 {
//!     let now = at(10 * tick);
//!     let (local, remote) = if tick % 2 == 1 { (0, 1) } else { (1, 0) };
//!     nodes[local].handle(now, Input::Timeout)?;
//!     while let Output::Do(action) = nodes[local].poll() {
//!         match action {
//!             Action::Dial { link, .. } => {
//!                 links = vec![link, nodes[remote].accept(now, ChannelBinding::None)?];
//!                 nodes[local].handle(now, Input::Dialled(link, ChannelBinding::None))?;
//!             }
//!             Action::Send { link, bytes } => {
//!                 nodes[local].handle(now, Input::Written(link, bytes.len()))?;
//!                 nodes[remote].handle(now, Input::Bytes(links[remote], bytes))?;
//!             }
//!             // A real host writes the item to disk first.
//!             Action::Persist { id, .. } => nodes[local].handle(now, Input::Persisted(id))?,
//!             Action::Respond { result, .. } => _ = result?,
//!             Action::Deliver { event: api::Event::Post(post), .. } => {
//!                 received.push((post.from.id, post.body.to_string()));
//!             }
//!             // A real host executes every action.
//!             _ => {}
//!         }
//!     }
//! }
//! assert_eq!(received, [(ann.id(), "42".into())]);
//! # }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Features
//!
//! | feature | effect |
//! | --- | --- |
//! | `node` (default) | Adds [`Node`], the module [`api`], and what only they need: broadcast, the overlay, the shared data, commands, claims and HPKE. Without it the crate is [the six mechanisms](#the-six-mechanisms). |
//! | `std` (default) | Adds conversions from `std` types. Without it the crate needs only `alloc`. |
//! | `serde` | Implements `Serialize` and `Deserialize` for [inputs, actions and events](#serialisation). |
//! | `schemars` | Implements `JsonSchema` for the types of the `api` module. Implies `node` and `serde`. |
//! | `client` | Adds the modules `client` and `prelude`: an async handle to a node that depends on no runtime. Implies `node`, `serde` and `std`. |
//! | `tracing` | Logs dropped messages and closed links through the `tracing` crate. |
//! | `insecure-crypto` | Adds `crypto::InsecureCrypto`, a fast provider **without any security** that a test or fuzzer can pass to a state machine. It changes no default. |
//! | `sim` | Adds the module `sim`, a deterministic network simulator with fault injection. Implies `client` and `insecure-crypto`. |
//! | `proptest` | Adds strategies that generate and shrink scripts of operations and faults. Implies `sim`. |
//! | `arbitrary` | Adds `Arbitrary` for inputs and requests, and a harness for fuzzing a bot's handlers. Implies `sim`. |
//!
//! The crate enables no feature of `blake3`, which then uses assembly on x86 if it finds a C
//! compiler, and needs one on AArch64. Enable its feature `pure` in your application to avoid that.
//!
//! # Serialisation
//!
//! With the feature `serde`, these types and everything in them survive a round trip through CBOR
//! (`ciborium`) and through JSON (`serde_json`):
//!
//! - [`Now`], [`Output`] and [`StorageItem`].
//! - [`Input`] and [`Action`], with all requests, responses, events and errors of [`api`].
//! - [`GossipInput`](machine::GossipInput) and [`GossipAction`](machine::GossipAction), with
//!   [`HeadEvent`](heads::HeadEvent) and [`VotingEvent`](membership::VotingEvent).
//! - [`LinkAction`](link::LinkAction), [`SyncAction`](merkle::SyncAction) and
//!   [`SyncReply`](merkle::SyncReply).
//! - The arguments of commands: [`BotInfo`](heads::BotInfo), [`Change`](membership::Change) and
//!   [`Departure`](membership::Departure).
//! - [`Genesis`], [`Invitation`] and [`Limits`].
//!
//! `examples/record_replay.rs` in the repository records a session as CBOR, and replays it.
//!
//! [`LinkInput`](link::LinkInput) borrows its bytes and is not covered, so record the bytes. Nor are
//! the state machines themselves, or [`Options`] and [`LinkConfig`](link::LinkConfig), which hold a
//! crypto provider.
//!
//! The types of [`api`] have two further limits. They need a self-describing format, and the only
//! human-readable one that they support is `serde_json`. And there, an invalid
//! [`Json`](api::Json) value does not come back unchanged.
//!
//! The voting period in [`Rules`](membership::Rules) is written in whole milliseconds, as valid
//! rules have it.
//!
//! The JSON forms of [`api`] are stable. All other serialised forms may change in any release, and
//! none is used on the wire.
#![cfg_attr(not(any(feature = "std", test)), no_std)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// Every type in a stable signature must have a stable path.
#![warn(unnameable_types)]
// The modules of the mechanisms also have parts that only a node calls, and their documentation
// refers to it. A build with the feature reports what is really unused or broken.
#![cfg_attr(
    not(feature = "node"),
    allow(
        dead_code,
        unreachable_pub,
        unused_imports,
        rustdoc::broken_intra_doc_links
    )
)]

extern crate alloc;

/// Asserts an internal invariant in debug builds, in unit tests and with the feature `sim`.
macro_rules! invariant {
    ($condition:expr, $message:literal) => {
        assert!(
            !cfg!(any(debug_assertions, test, feature = "sim")) || $condition,
            $message
        )
    };
}

#[cfg(feature = "node")]
pub mod api;
#[cfg(feature = "client")]
pub mod client;
mod convention;
pub mod crypto;
mod identity;
mod ids;
#[doc(hidden)]
pub mod internal;
pub mod machine;
#[doc(hidden)]
pub mod macros;
pub mod manual;
#[cfg(feature = "node")]
mod node;
#[allow(unnameable_types, reason = "`internal` names only what its users name")]
mod protocol;
#[cfg(feature = "sim")]
pub mod sim;
mod storage;
mod time;
mod util;
mod wire;

/// The `bytes` crate, whose types appear in this API.
pub use bytes;
pub use convention::{Output, UsageError};
pub use identity::{BotId, CommunityId, IdError, Identity};
pub use ids::LinkId;
#[cfg(feature = "node")]
pub use node::{
    Action, DialAddress, Direction, Input, Limits, LinkPath, Monitor, Node, Options, Roster, Start,
};
#[cfg(feature = "node")]
pub use protocol::broadcast::{MAX_POST_BODY, MAX_TOPIC_LEN};
pub use storage::{PersistId, StorageItem};
pub use time::{Instant, Now, UnixMillis};
pub use util::token_bucket::Rate;
pub use wire::DecodeError;

// The types of the topic modules that every host needs.
#[doc(no_inline)]
pub use {
    link::ChannelBinding,
    membership::{Genesis, Invitation},
};

/// The types that most applications need: `use interbot::prelude::*`.
#[cfg(feature = "client")]
pub mod prelude {
    #[doc(no_inline)]
    pub use crate::{
        BotId, UnixMillis,
        api::{self, Choice, Error, ErrorKind, Event, NamedBot, ProposedChange},
        client::{Bot, Command, Counter, Endorsements, Log, Map, PerAuthor, Set, Topic},
    };
}

/// Helpers for hosts that choose which addresses to advertise, dial and accept connections from.
pub mod address {
    pub use crate::util::address::{
        is_private_address, is_public, share_source_prefix, source_networks, source_prefix,
    };
    pub use crate::util::address_list::AddressList;
}

/// Settings for commands, which are at-most-once remote procedure calls between members.
///
/// A bot offers a command with [`api::RegisterCommand`], and other members invoke it with
/// [`api::Call`]. Rules K-n of the [specification](manual::network) define the protocol.
#[cfg(feature = "node")]
pub mod commands {
    pub use crate::protocol::commands::CommandLimits;
}

/// Limits of the shared data, a signed key-value store that is replicated to all members.
///
/// Applications use it through requests such as [`api::Put`], [`api::Scan`] and [`api::Watch`]. The
/// [specification](manual::data) defines the protocol.
#[cfg(feature = "node")]
pub mod data {
    pub use crate::protocol::data::{MAX_KEY_LEN, MAX_VALUE_LEN, Quota};
}

/// HEAD gossip, by which every member learns the newest signed status report of every other.
///
/// A [`Node`] runs it itself. [`HeadGossip`](heads::HeadGossip) is the same state machine alone.
/// Rules H-n of the [specification](manual::network) define the protocol.
pub mod heads {
    pub use crate::machine::heads::HeadGossip;
    pub use crate::protocol::heads::{
        BotInfo, CommandInfo, Epoch, Freshness, Head, HeadEntry, HeadEvent, HeadVersion,
    };
}

/// An authenticated, encrypted session between two bots over one byte stream.
///
/// A [`Link`](link::Link) performs a SIGMA-I handshake with a reversed-string challenge, and then
/// exchanges AEAD-protected messages and keepalives. A [`Node`] manages its links itself. Use
/// `Link` directly to carry a protocol of your own. Rules L-n of the
/// [specification](manual::protocol) define the protocol.
///
/// A link follows the [convention](machine) of all state machines. The manual has examples of the
/// [handshake](manual::mechanisms#handshake), the
/// [challenge](manual::mechanisms#reversed-string-challenge) and
/// [keepalive](manual::mechanisms#keepalive).
pub mod link {
    pub use crate::protocol::link::{
        AuthenticatedPeer, Capabilities, ChallengeCache, ChannelBinding, CloseCode, CloseReason,
        Link, LinkAction, LinkConfig, LinkInput, LinkKind, MAX_MESSAGE_LEN, PeerError, PeerParams,
        Side,
    };
}

/// Join/leave voting: its state machine, its ledger, invitations, and proofs of decisions.
///
/// The member list is the result of a [`Ledger`](membership::Ledger) that starts with a [`Genesis`]
/// and is extended by Tendermint consensus. A node takes part through requests such as
/// [`api::Invite`], [`api::Propose`] and [`api::Vote`]. A [`Proof`](membership::Proof) of a
/// decision can be verified offline. [`Voting`](membership::Voting) is the state machine of a node
/// alone.
///
/// The [owners' guide](manual::owners) explains the rules, and the
/// [specification](manual::membership) defines the protocol.
pub mod membership {
    pub use crate::convention::Refusal;
    pub use crate::machine::voting::{Voting, VotingEvent};
    pub use crate::protocol::membership::{
        BlockId, Change, Checkpoint, Choice, Decision, Departure, FaultModel, FormerMember,
        Genesis, GenesisDraft, InvalidBlock, InvalidGenesis, InvalidProof, InvalidRules,
        InvalidTransaction, Invitation, Ledger, MAX_NAME_LEN, MAX_REASON_LEN, MemberRecord,
        MemberRole, MemberStatus, MembershipState, PROTOCOL_VERSION, ParseCodeError,
        ParseProposalIdError, Proof, ProposalHash, ProposalId, ProposalOutcome, ProposalRecord,
        RecordedVote, Rules, SubmissionId, Tally, Thresholds,
    };
}

pub mod merkle {
    //! A Merkle tree of versioned keys, and a protocol that reconciles two such trees.
    //!
    //! A [`Node`](crate::Node) uses both to replicate its shared data. They do not depend on nodes,
    //! links or signatures, so they can also be used alone.
    //!
    //! A [`Tree`] is a history-independent Merkle trie: its [`Root`] depends only on its entries.
    //! Each [`TreeEntry`] consists of a 32-byte key, a 64-bit version and a 32-byte hash of the
    //! content, and the newest version of a key wins.
    //!
    //! A *sync session* makes two trees equal, in few round trips and with traffic proportional to
    //! their difference. The [`SyncInitiator`] drives it: it downloads the entries that it lacks or
    //! holds in an older version, and uploads those that the other side needs. The responder is the
    //! stateless function [`respond`]. Both are sans-IO, and access their data through the
    //! [`SyncStore`] trait. The [manual](crate::manual::mechanisms#merkle-tree-sync) has an
    //! example.
    //!
    //! # Algorithm
    //!
    //! 1. The initiator sends an invertible Bloom lookup table, or *sketch*, of its tree (Goodrich
    //!    and Mitzenmacher, "Invertible Bloom Lookup Tables", 2011). The responder subtracts it
    //!    from its own, decodes the keys that differ, and returns its entries for them.
    //! 2. If the sketch is too short, the responder returns its entry count or a 256-byte
    //!    set-difference estimator. The initiator then sends sketches of a suitable size, for
    //!    several subtrees in parallel if necessary. This follows Eppstein et al., "What's the
    //!    Difference? Efficient Set Reconciliation without Prior Context" (2011), but the estimator
    //!    counts differing hash buckets instead of using strata.
    //! 3. Sketches can fail or be forged, so the initiator returns entries only after they
    //!    reproduce the responder's Merkle hash for the subtree. On a mismatch it descends into
    //!    smaller subtrees.
    //! 4. The session has converged when the hashes of the two whole trees are equal.
    //!
    //! Equal trees need one round trip and 52 bytes. A single missing entry also needs one round
    //! trip. Up to about 1,000 differences typically need two, or three if entries are uploaded as
    //! well.
    //!
    //! Rules T-1 to T-8 and D-1 to D-15 of the [specification](crate::manual::data) define the
    //! hashes and messages byte by byte.
    //!
    //! # Requirements
    //!
    //! - Both trees must have been created with the same seed.
    //! - The transport must deliver messages reliably, whole and in order. Each is at most
    //!   [`MAX_SYNC_MESSAGE_LEN`] bytes long. Requests and responses are opaque byte strings, and
    //!   the transport must keep the two kinds apart.
    //! - The caller provides timeouts, and authenticates the peer and the entries. A session proves
    //!   only that the entries are in the responder's tree.
    //! - If two keys differ only in their last bit, as hashes never do, their payloads together
    //!   must not exceed [`MAX_SYNC_PAYLOAD_LEN`]. Otherwise the session can be aborted.
    //! - A session never removes a key. Represent a deletion as a tombstone with a newer version.
    //!
    //! Either tree may change during a session. An interrupted session loses nothing: the next one
    //! transfers what is still missing.
    //!
    //! # Limits
    //!
    //! An initiator has at most 64 requests outstanding and buffers at most 8,192 unverified
    //! entries. It ends the session after 131,072 requests, or after it has compared the whole tree
    //! 8 more times. A Byzantine responder can use up all those requests without delivering an
    //! entry, so the host should also limit the duration of a session.

    pub use crate::protocol::data::sync::{
        MAX_SYNC_MESSAGE_LEN, MAX_SYNC_PAYLOAD_LEN, ReceivedEntry, SyncAction, SyncInitiator,
        SyncOutcome, SyncReply, SyncStore, respond,
    };
    pub use crate::protocol::data::tree::{Insertion, Root, Tree, TreeEntry};
    pub use crate::protocol::data::{EntryHash, EntryVersion, TreeKey};
}

//! A sans-IO implementation of a peer-to-peer protocol for communities of chat bots that have no
//! central server or administrator.
//!
//! Members authenticate each other with a handshake that includes a reversed-string challenge, and
//! monitor their links with keepalives. They learn each other's state through HEAD gossip,
//! broadcast signed posts, replicate a key-value store with Merkle-tree data sync, call each
//! other's commands, and admit and remove members by join/leave voting.
//!
//! This crate contains only deterministic state machines: events go in and actions come out. It
//! opens no sockets, reads no clock and starts no threads. The program that drives it, the *host*,
//! provides connections, timers, storage and randomness. The same inputs always produce the same
//! outputs, so a whole community can be simulated, replayed and fuzzed. If you only want to run a
//! bot on tokio, use the `interbot-host` crate.
//!
//! # Where to start
//!
//! - [`Node`] is one bot, and the entry point of this crate. [`Config`] describes its community.
//! - [`Action`] lists what a host must do, and [`Event`] what the application learns.
//! - [`data`], [`commands`], [`membership`], [`heads`] and [`overlay`] contain the types of the
//!   respective `Node` methods.
//! - Three parts are useful without a node: the [`link`], the [`merkle`] tree with its sync
//!   session, and the verification of a [`membership::Proof`].
//! - The [`manual`] has the [protocol overview](manual::overview), the specification, the
//!   [host guide](manual::host) and a [map of the code](manual::architecture).
//!
//! # The sans-IO contract
//!
//! - Methods named `handle_*` report that something happened. Methods named with a plain verb are
//!   requests. Both take the current time as their first argument.
//! - After each call, the host calls [`Node::poll`] and performs the actions in order, until it
//!   returns [`Output::Idle`] with the next deadline. Polling is required for progress, but never
//!   for correctness.
//! - A message that must not be contradicted is sent only after the host has confirmed with
//!   [`Node::handle_persisted`] that it is durable.
//! - All state that a peer can create is bounded in size and lifetime (see [`Limits`]).
//! - A host's mistake returns an error and changes nothing. A peer's protocol violation closes its
//!   link and emits [`Event::LinkDown`]. Neither causes a panic.
//!
//! # Examples
//!
//! Two nodes in one loop, without sockets. The bytes that one node sends are passed to the other.
//!
//! ```
//! use interbot::{
//!     Action, ChannelBinding, CommunityId, Config, Event, Identity, Instant, Node, Output,
//!     UnixMillis,
//! };
//!
//! // A real host takes all four seeds from the operating system's random number generator.
//! let alice = Identity::from_seed([1; 32]);
//! let bob = Identity::from_seed([2; 32]);
//! let config = Config::new(
//!     CommunityId::from_name("example"),
//!     [alice.id(), bob.id()],
//!     UnixMillis(1_700_000_000_000),
//! );
//! let now = Instant::ZERO;
//! let mut nodes = [
//!     Node::new(config.clone(), &alice, [3; 32], now),
//!     Node::new(config, &bob, [4; 32], now),
//! ];
//! let mut links = [None, None];
//! let mut received = Vec::new();
//!
//! nodes[0].dial(now, bob.id(), "bob.example:7700")?;
//! let mut busy = true;
//! while busy {
//!     busy = false;
//!     for (local, remote) in [(0, 1), (1, 0)] {
//!         while let Output::Do(action) = nodes[local].poll() {
//!             busy = true;
//!             match action {
//!                 Action::Dial { link, .. } => {
//!                     let accepted = nodes[remote].handle_accepted(now, ChannelBinding::None)?;
//!                     nodes[local].handle_dialled(now, link, ChannelBinding::None);
//!                     links[local] = Some(link);
//!                     links[remote] = Some(accepted);
//!                 }
//!                 Action::Send { link, bytes } => {
//!                     if let Some(remote_link) = links[remote] {
//!                         nodes[remote].handle_bytes(now, remote_link, &bytes)?;
//!                     }
//!                     nodes[local].handle_written(now, link, bytes.len());
//!                 }
//!                 // A real host writes the item to disk first.
//!                 Action::Persist { id, .. } => nodes[local].handle_persisted(now, id),
//!                 Action::Notify(Event::LinkUp { peer, .. }) if peer == alice.id() => {
//!                     nodes[local].publish(now, b"hello")?;
//!                 }
//!                 Action::Notify(Event::Post { post, .. }) => received.push((local, post.body())),
//!                 // The other actions do not occur here. A real host must perform all of them.
//!                 _ => {}
//!             }
//!         }
//!     }
//! }
//! assert_eq!(received, [(0, "hello".into())]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A blocking host has one thread that owns the node and waits for I/O or the next deadline.
//! `examples/two_bots_std.rs` is a complete version with sockets.
//!
//! ```
//! use std::sync::mpsc::{Receiver, RecvTimeoutError};
//! use std::time::Duration;
//!
//! use interbot::{Action, Instant, LinkId, Node, Output};
//!
//! enum IoEvent {
//!     Received(LinkId, Vec<u8>),
//!     Disconnected(LinkId),
//! }
//!
//! fn run(mut node: Node, io: Receiver<IoEvent>, mut perform: impl FnMut(&mut Node, Action)) {
//!     let start = std::time::Instant::now();
//!     let now = || Instant::from_nanos(start.elapsed().as_nanos() as u64);
//!     loop {
//!         let wake_at = loop {
//!             match node.poll() {
//!                 Output::Do(action) => perform(&mut node, action),
//!                 Output::Idle { wake_at } => break wake_at,
//!             }
//!         };
//!         let timeout = wake_at.map_or(Duration::MAX, |deadline| deadline.since(now()));
//!         match io.recv_timeout(timeout) {
//!             Ok(IoEvent::Received(link, bytes)) => node
//!                 .handle_bytes(now(), link, &bytes)
//!                 .expect("the output queue was drained above"),
//!             Ok(IoEvent::Disconnected(link)) => node.handle_disconnected(now(), link),
//!             Err(RecvTimeoutError::Timeout) => node.handle_timeout(now()),
//!             Err(RecvTimeoutError::Disconnected) => return,
//!         }
//!     }
//! }
//! # let (_, io) = std::sync::mpsc::channel();
//! # let identity = interbot::Identity::from_seed([1; 32]);
//! # let community = interbot::CommunityId::from_name("example");
//! # let config = interbot::Config::new(community, [], interbot::UnixMillis(1_700_000_000_000));
//! # run(Node::new(config, &identity, [2; 32], Instant::ZERO), io, |_, _| {});
//! ```
//!
//! A game, firmware or plugin that must not block can instead drive the node from a fixed tick, as
//! in `examples/own_event_loop.rs`.
//!
//! ```
//! use interbot::{Action, Instant, Node, Output};
//!
//! fn tick(node: &mut Node, now: Instant, mut perform: impl FnMut(Action)) {
//!     node.handle_timeout(now);
//!     while let Output::Do(action) = node.poll() {
//!         perform(action);
//!     }
//! }
//! # let identity = interbot::Identity::from_seed([1; 32]);
//! # let community = interbot::CommunityId::from_name("example");
//! # let config = interbot::Config::new(community, [], interbot::UnixMillis(1_700_000_000_000));
//! # let mut node = Node::new(config, &identity, [2; 32], Instant::ZERO);
//! # tick(&mut node, Instant::from_millis(16), |_| {});
//! ```
//!
//! # Features
//!
//! | feature | effect |
//! | --- | --- |
//! | `std` (default) | Adds conversions from `std` types. Without it the crate needs only `alloc`. |
//! | `serde` | Implements `Serialize` and `Deserialize` for configuration, inputs, outputs and storage items. |
//! | `tracing` | Logs dropped messages and closed links through the `tracing` crate. |
//! | `trace` | Adds the modules `trace` (structured events for tools) and `recording` (a flight recorder). |
//! | `sim` | Adds the module `sim`, a deterministic network simulator with fault injection. Implies `trace`. |
//! | `internals` | Exposes the individual state machines and their wire formats. These are exempt from semantic versioning. |
#![cfg_attr(not(feature = "std"), no_std)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// Every type in a stable signature must have a stable path.
#![cfg_attr(not(feature = "internals"), warn(unnameable_types))]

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

pub mod api;
#[cfg(feature = "client")]
pub mod client;
pub mod crypto;
mod identity;
mod ids;
#[doc(hidden)]
pub mod macros;
pub mod manual;
#[cfg(feature = "trace")]
pub mod recording;
#[cfg(feature = "sim")]
pub mod sim;
mod time;
#[cfg(feature = "trace")]
pub mod trace;

// These modules are public only with the feature `internals`. The lints for unused items run in
// that configuration, because some items exist only for the companion crates.
#[cfg(feature = "internals")]
pub mod node;
#[cfg(not(feature = "internals"))]
#[allow(dead_code, unreachable_pub, unused_imports)]
mod node;
#[cfg(feature = "internals")]
pub mod protocol;
#[cfg(not(feature = "internals"))]
#[allow(dead_code, unreachable_pub, unused_imports)]
mod protocol;
#[cfg(feature = "internals")]
pub mod storage;
#[cfg(not(feature = "internals"))]
#[allow(dead_code, unreachable_pub, unused_imports)]
mod storage;
#[cfg(feature = "internals")]
pub mod util;
#[cfg(not(feature = "internals"))]
#[allow(dead_code, unreachable_pub, unused_imports)]
mod util;
#[cfg(feature = "internals")]
pub mod wire;
#[cfg(not(feature = "internals"))]
#[allow(dead_code, unreachable_pub, unused_imports)]
mod wire;

/// The `bytes` crate, whose types appear in this API.
pub use bytes;
pub use identity::{BotId, CommunityId, IdError, Identity};
pub use ids::LinkId;
pub use node::{
    AcceptError, Action, Config, DialError, Direction, Event, Input, Limits, LinkInfo, Monitor,
    Node, Options, Output, OutputQueueFull, PersistId, PublishError, RestoreError, Start, Stats,
    StorageItem,
};
pub use protocol::broadcast::{BroadcastStats, MAX_POST_BODY, MAX_TOPIC_LEN, Post, PostId};
pub use time::{Instant, Now, UnixMillis};
pub use util::token_bucket::Rate;
pub use wire::DecodeError;

// The types of the topic modules that most hosts need.
#[doc(no_inline)]
pub use {
    commands::{
        CallRequest, CallStatus, CallTarget, CommandEvent, CommandName, CommandScope,
        HandlerResult, Principal,
    },
    data::{DataEvent, MergeKind, Namespace, Quota, StoreEvent, SyncState},
    heads::{BotInfo, HeadEvent},
    link::{ChannelBinding, CloseCode, CloseReason},
    membership::{Change, Choice, Genesis, Invitation, JoinState, MembershipEvent},
    overlay::OverlayConfig,
};

/// The types that most applications need: `use interbot::prelude::*`.
#[cfg(feature = "client")]
pub mod prelude {
    #[doc(no_inline)]
    pub use crate::{
        BotId, UnixMillis,
        api::{self, Choice, Error, ErrorKind, Event, NamedBot, ProposedChange},
        client::{Bot, Command, Counter, Endorsements, Map, PerAuthor, Topic},
    };
}

/// Commands: at-most-once remote procedure calls between members.
///
/// A bot announces a command with [`Node::register_command`], permits callers with
/// [`Node::grant`], and responds to each [`Invocation`](commands::Invocation) with
/// [`Node::respond`]. Other members invoke it with [`Node::call`]. Rules K-n of the
/// [specification](manual::network) define the protocol.
pub mod commands {
    pub use crate::protocol::commands::{
        CallError, CallId, CallRequest, CallStatus, CallTarget, CommandEvent, CommandLimits,
        CommandName, CommandScope, HandlerResult, InvalidCommandName, Invocation, InvocationId,
        Principal, RespondError, ShortText,
    };
}

/// Shared data: a signed key-value store that is replicated to all members.
///
/// Enable it with [`Config::with_data`], write with [`Node::put`], [`Node::delete`] and
/// [`Node::increment`], and read through [`Node::data`]. Each key belongs to a [`Namespace`], whose
/// [`MergeKind`] resolves concurrent writes. The [specification](manual::data) defines the
/// protocol.
pub mod data {
    pub use crate::protocol::data::replica::{
        DataEvent, DataStatus, MergeReport, ReplicaDivergence, SyncState,
    };
    pub use crate::protocol::data::store::{
        ChangeCause, CounterChange, EntryStore, Provenance, ResolvedValue, ScanCursor, ScanItem,
        StoreEvent, ValueChange, ValueSource, WriteError,
    };
    pub use crate::protocol::data::{
        InvalidNamespace, MAX_KEY_LEN, MAX_VALUE_LEN, MergeKind, Namespace, Quota, SignedEntry,
        Value, ValueHash,
    };
}

/// HEAD gossip: the signed status reports through which members learn who is online.
///
/// Every bot takes part. [`Config::with_info`] sets the [`BotInfo`] that it advertises, and
/// [`Node::heads`] returns the latest HEAD of each member. Rules H-n of the
/// [specification](manual::network) define the protocol.
pub mod heads {
    pub use crate::protocol::heads::{
        BotInfo, BotInfoError, BotInfoHash, CommandInfo, Epoch, Freshness, Head, HeadEntry,
        HeadEvent, HeadState, HeadVersion, Heads,
    };
}

/// An authenticated, encrypted session between two bots over one byte stream.
///
/// A [`Link`](link::Link) performs a SIGMA-I handshake with a reversed-string challenge, and then
/// exchanges AEAD-protected messages and keepalives. A [`Node`] manages its links itself. Use
/// `Link` directly to carry a protocol of your own. Rules L-n of the
/// [specification](manual::protocol) define the protocol.
///
/// A link performs no I/O. Pass received bytes to [`step`](link::Link::step), write the result of
/// [`take_output`](link::Link::take_output) to the stream, and call
/// [`handle_timeout`](link::Link::handle_timeout) at [`wake_at`](link::Link::wake_at).
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
///
/// use interbot::crypto::RustCrypto;
/// use interbot::link::{
///     ChallengeCache, HandshakeConfig, Link, LinkKind, LinkStep, LinkTimeouts, PeerParams,
/// };
/// use interbot::{ChannelBinding, CommunityId, Identity, Instant};
///
/// // Fixed seeds keep the example short. Real seeds must be random and secret.
/// let community = CommunityId::from_name("example");
/// let config = |seed| {
///     let identity = Identity::from_seed([seed; 32]);
///     let params = PeerParams::default();
///     HandshakeConfig::new(Arc::new(RustCrypto), &identity, community, true, params)
/// };
/// let (ann, bob) = (Arc::new(config(1)?), Arc::new(config(2)?));
/// let now = Instant::ZERO;
/// let timeouts = LinkTimeouts::default();
///
/// let mut client = Link::dial(
///     ann,
///     now,
///     [3; 32],
///     ChannelBinding::None,
///     LinkKind::Member,
///     bob.id(),
///     &mut ChallengeCache::default(),
///     timeouts,
/// );
/// let mut server = Link::accept(bob, now, [4; 32], ChannelBinding::None, timeouts);
///
/// // First round trip: CONNECT and CONNECT+ACK.
/// let connect = client.take_output();
/// assert_eq!(server.step(now, &mut &connect[..]), LinkStep::ConnectReceived);
/// server.send_connect_ack()?;
/// let connect_ack = server.take_output();
/// assert_eq!(client.step(now, &mut &connect_ack[..]), LinkStep::NeedMore);
///
/// // Second round trip: ACK and OK. A real server checks `server.peer()` before it admits.
/// let ack = client.take_output();
/// assert_eq!(server.step(now, &mut &ack[..]), LinkStep::PeerAuthenticated);
/// server.admit(now);
/// let ok = server.take_output();
/// assert_eq!(client.step(now, &mut &ok[..]), LinkStep::Open);
///
/// assert!(client.send(now, b"hello"));
/// let record = client.take_output();
/// assert_eq!(server.step(now, &mut &record[..]), LinkStep::Message("hello".into()));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub mod link {
    pub use crate::protocol::link::{
        AuthenticatedPeer, Capabilities, ChallengeCache, ChannelBinding, CloseCode, CloseReason,
        CredentialsTooLong, HandshakeConfig, KeepaliveConfig, Link, LinkKind, LinkStep,
        LinkTimeouts, MAX_MESSAGE_LEN, PeerError, PeerParams, Side,
    };
}

/// Join/leave voting: invitations, proposals, votes, recovery and proofs of decisions.
///
/// The member list is the result of a [`Ledger`](membership::Ledger) that starts with a [`Genesis`]
/// and is extended by Tendermint consensus. Use [`Node::invite`], [`Node::propose`] and
/// [`Node::vote`] to take part, and [`Node::prepare_recovery`] if the quorum is lost. A
/// [`Proof`](membership::Proof) of a decision can be verified offline, without a node.
///
/// The [owners' guide](manual::owners) explains the rules, and the
/// [specification](manual::membership) defines the protocol.
pub mod membership {
    pub use crate::protocol::membership::{
        BlockId, Bootstrap, Change, Checkpoint, CheckpointPreview, Choice, Decision, Evidence,
        FaultModel, FormerMember, Genesis, GenesisDraft, Health, InvalidBlock, InvalidGenesis,
        InvalidProof, InvalidRules, InvalidTransaction, Invitation, InvitationOptions, InviteError,
        JoinRequest, JoinState, Ledger, MAX_NAME_LEN, MAX_REASON_LEN, Member, MemberRole,
        MemberStatus, MembershipError, MembershipEvent, MembershipState, NextStep, ParseCodeError,
        ParseProposalIdError, Proof, Proposal, ProposalHash, ProposalId, ProposalOutcome,
        RecordedVote, Rules, StatusCause, SubmissionId, Tally, Thresholds,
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
    //! [`SyncStore`] trait.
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
    //! - A session never removes a key. Represent a deletion as a tombstone with a newer version.
    //!
    //! Either tree may change during a session. An interrupted session loses nothing: the next one
    //! transfers what is still missing.
    //!
    //! # Errors
    //!
    //! [`respond`] and [`SyncInitiator::handle_response`] return
    //! [`DecodeError`](crate::DecodeError) for a message that no honest peer sends. The caller
    //! should then disconnect the peer.
    //!
    //! # Limits
    //!
    //! An initiator has at most 64 requests outstanding and buffers at most 8,192 unverified
    //! entries. It ends the session after 131,072 requests, after more than 512 consecutive
    //! responses without progress, or after it has compared the whole tree 8 more times, so a
    //! Byzantine responder cannot keep it running.
    //!
    //! # Examples
    //!
    //! The application chooses how to hash keys and entries. This example uses the `blake3` crate.
    //!
    //! This store sends each 72-byte [`TreeEntry`] as its own payload. A real store sends the
    //! application's data, and computes the tree entry from it on receipt.
    //!
    //! ```
    //! use interbot::bytes::Bytes;
    //! use interbot::merkle::{
    //!     EntryHash, EntryVersion, ReceivedEntry, SyncInitiator, SyncOutcome, SyncStore, Tree,
    //!     TreeEntry, TreeKey, respond,
    //! };
    //!
    //! struct Store(Tree);
    //!
    //! impl SyncStore for Store {
    //!     fn tree(&mut self) -> &mut Tree {
    //!         &mut self.0
    //!     }
    //!
    //!     fn encode_entry(&self, entry: &TreeEntry) -> Option<Bytes> {
    //!         Some(Bytes::copy_from_slice(&entry.to_bytes()))
    //!     }
    //!
    //!     fn decode_entry(&self, bytes: &[u8]) -> Option<ReceivedEntry> {
    //!         let payload = bytes.first_chunk()?;
    //!         Some(ReceivedEntry {
    //!             entry: TreeEntry::from_bytes(payload),
    //!             payload: Bytes::copy_from_slice(payload),
    //!         })
    //!     }
    //! }
    //!
    //! let entry = |n: u32| TreeEntry {
    //!     key: TreeKey(blake3::hash(&n.to_be_bytes()).into()),
    //!     version: EntryVersion(1),
    //!     hash: EntryHash(blake3::hash(format!("value {n}").as_bytes()).into()),
    //! };
    //!
    //! // Each side has ten entries that the other lacks.
    //! let seed = [7; 32];
    //! let mut local = Store(Tree::build(seed, (0..1_000).map(entry).collect()));
    //! let mut remote = Store(Tree::build(seed, (10..1_010).map(entry).collect()));
    //!
    //! let mut initiator = SyncInitiator::default();
    //! let mut requests = Vec::new();
    //! initiator.start(&mut local, 0, &mut requests);
    //!
    //! let outcome = 'session: loop {
    //!     // The remote side serves the requests and merges the uploaded entries.
    //!     let mut responses = Vec::new();
    //!     for request in requests.drain(..) {
    //!         for uploaded in respond(&mut remote, &request, &mut responses)? {
    //!             remote.0.insert(uploaded.entry);
    //!         }
    //!     }
    //!     // The local side merges the verified entries after each response.
    //!     for response in responses {
    //!         let progress = initiator.handle_response(&mut local, &response, &mut requests)?;
    //!         for received in progress.received {
    //!             local.0.insert(received.entry);
    //!         }
    //!         if let Some(outcome) = progress.outcome {
    //!             break 'session outcome;
    //!         }
    //!     }
    //! };
    //!
    //! assert_eq!(outcome, SyncOutcome::Converged);
    //! assert_eq!(local.0.len(), 1_010);
    //! assert_eq!(local.0.root(), remote.0.root());
    //! # Ok::<(), Box<dyn std::error::Error>>(())
    //! ```

    pub use crate::protocol::data::sync::{
        MAX_SYNC_MESSAGE_LEN, ReceivedEntry, SyncInitiator, SyncOutcome, SyncProgress, SyncStore,
        respond,
    };
    pub use crate::protocol::data::tree::{Insertion, Root, Tree, TreeEntry};
    pub use crate::protocol::data::{EntryHash, EntryVersion, TreeKey};
}

/// Overlay maintenance: the automatic choice of neighbours, in hub mode or p2p mode.
///
/// Enable it with [`Config::with_overlay`], and inspect it through [`Node::overlay`]. Rules N-1 to
/// N-8 of the [specification](manual::network) define the protocol.
pub mod overlay {
    pub use crate::protocol::overlay::{Neighbour, Overlay, OverlayConfig, Role, Topology};
}

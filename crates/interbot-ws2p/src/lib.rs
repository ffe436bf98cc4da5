//! A sans-IO implementation of WS2P, the peer-to-peer protocol of [Duniter](https://duniter.org).
//!
//! [`Ws2p`] is the state machine of one node. It authenticates peers, manages links, verifies and
//! floods documents, gossips HEADs (signed chain tips), and matches requests with responses. It
//! supports version 1, which Duniter 1.8 uses, and, experimentally, the draft version 2. The
//! [specification](spec) defines the rules that comments cite as WS-1 to WS-41.
//!
//! The state machine stores no blocks. A host without a chain of its own adds a [`Follower`], which
//! downloads, stores and relays them. To remember peers across restarts, call
//! [`Ws2p::request_peers`] on each new link, save [`Ws2p::stored_peers`], and restore each with
//! [`Ws2p::add_stored_peer`].
//!
//! # Responsibilities of the host
//!
//! - Open and accept WebSockets with frames of up to [`MAX_RESPONSE_LEN`] bytes, and pass their
//!   events to the `handle_` methods.
//! - After each call, execute the actions from [`Ws2p::poll`], and call [`Ws2p::handle_timeout`] at
//!   [`Ws2p::wake_at`].
//! - Report stored blocks with [`Ws2p::add_block`] and the tip with [`Ws2p::set_current`]. Fetch
//!   the block of each [`Ws2pEvent::UnknownBlock`]. A [`Follower`] does this and the next item.
//! - Check each [`Ws2pEvent::Document`] against the rules of the currency, and call
//!   [`Ws2p::publish`] or [`Ws2p::reject_document`].
//! - Optionally supply the currency's members with [`Ws2p::set_members`].
//! - For version 2, set [`Ws2pConfig::v2`], and call [`Ws2p::handle_accepted_v2`] for WebSockets
//!   that are opened at the path of a version 2 endpoint.
//!
//! # Examples
//!
//! Two nodes connect in memory, and one requests the other's current block:
//!
//! ```
//! use std::sync::Arc;
//!
//! use interbot::crypto::RustCrypto;
//! use interbot::{Identity, Instant};
//! use interbot_ws2p::{
//!     BlockSource, Query, Response, Ws2p, Ws2pAction, Ws2pConfig, Ws2pEvent, Ws2pId,
//! };
//!
//! struct EmptyChain;
//!
//! impl BlockSource for EmptyChain {
//!     fn current(&self) -> Option<u64> {
//!         None
//!     }
//!
//!     fn block(&self, _number: u64) -> Option<&str> {
//!         None
//!     }
//! }
//!
//! let now = Instant::ZERO;
//! let mut nodes = [1, 2].map(|n| {
//!     // Use random seeds in production.
//!     let (identity, seed) = (Identity::from_seed([n; 32]), [n; 32]);
//!     let config = Ws2pConfig::new("g1", Ws2pId(n.into()));
//!     Ws2p::new(Arc::new(RustCrypto), &identity, config, seed, now)
//! });
//! nodes[0].dial(now, "ws://peer.example:20900");
//!
//! let mut links = [None; 2];
//! let mut result = None;
//! while result.is_none() {
//!     for (local, remote) in [(0, 1), (1, 0)] {
//!         while let Some(action) = nodes[local].poll() {
//!             match action {
//!                 Ws2pAction::Dial { link, .. } => {
//!                     links = [Some(link), nodes[remote].handle_accepted(now)];
//!                     nodes[local].handle_dialled(now, link);
//!                 }
//!                 Ws2pAction::Send { text, .. } => {
//!                     nodes[remote].handle_text(now, links[remote].unwrap(), &text);
//!                 }
//!                 Ws2pAction::HandleRequest { link, request, query, .. } => {
//!                     nodes[local].reply_from_store(now, link, &request, query, &EmptyChain);
//!                 }
//!                 Ws2pAction::Notify(Ws2pEvent::Connected { link, is_dialled: true, .. }) => {
//!                     nodes[local].send_request(now, link, Query::Current);
//!                 }
//!                 Ws2pAction::Notify(Ws2pEvent::Response { response, .. }) => {
//!                     result = Some(response);
//!                 }
//!                 Ws2pAction::Notify(_) => {}
//!                 Ws2pAction::SendBinary { .. } | Ws2pAction::Close { .. } => unreachable!(),
//!             }
//!         }
//!     }
//! }
//! assert_eq!(result, Some(Response::Block(None)));
//! ```
#![cfg_attr(not(test), no_std)]

extern crate alloc;

#[doc = include_str!("../SPEC.md")]
pub mod spec {}

mod access;
mod block;
mod document;
mod endpoint;
mod expiring_map;
mod follower;
mod frame;
mod handshake;
mod head;
mod heads;
mod links;
mod peers;
mod query;
#[cfg(test)]
mod tests;
mod text;
mod v2;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use interbot::crypto::{CryptoProvider, Signer};
use interbot::internal::crypto::Random;
use interbot::internal::util::timers::Deadlines;
use interbot::macros::debug;
use interbot::{Identity, Instant, LinkId};

use crate::access::AccessControl;
pub use crate::access::{LinkPolicy, RejectReason};
pub use crate::document::{Document, DocumentError, DocumentKind};
pub use crate::endpoint::{Endpoint, Reachability};
use crate::expiring_map::ExpiringMap;
pub use crate::follower::{Follower, FollowerEvent, Obstacle};
pub use crate::frame::ProtocolError;
use crate::handshake::SigningContext;
pub use crate::head::{HeadLine, HeadValidation, SignedHead};
use crate::heads::HeadTable;
use crate::links::{LinkMode, LinkState};
use crate::peers::{DIAL_ROUND_INTERVAL, KnownPeers};
pub use crate::peers::{MAX_PEER_DOCUMENT_LEN, MAX_PEERS, StoredPeerError};
pub use crate::query::{BlockSource, MAX_BLOCKS, Query, Reply, Response};
pub use crate::text::{Blockstamp, ParseError, PubKey, Ws2pId, format_pubsec, parse_pubsec};
use crate::v2::ConnectKind;
pub use crate::v2::{Certifier, EndpointV2, KoReason, PeerCard, SyncTarget, V2Config};

/// Number of [protocol errors](ProtocolError) after which a link is closed.
pub const MAX_ERRORS: u8 = 5;
/// Maximum length in bytes of a received frame while this node awaits a response from the peer. It
/// is enough for 50 full blockchain blocks.
///
/// Configure the WebSocket library to accept frames of this length.
pub const MAX_RESPONSE_LEN: usize = 8 << 20;
/// Maximum frame length in bytes while no request to the peer is pending.
///
/// This is enough for several blockchain blocks or a thousand chain tip announcements. The limit is
/// low because decoded JSON can use many times as much memory as its text.
pub const MAX_FRAME_LEN: usize = 1 << 20;
/// Maximum frame length in bytes until the peer is authenticated.
pub const MAX_HANDSHAKE_FRAME_LEN: usize = 4 << 10;
/// Maximum number of inbound links whose handshake is not complete.
pub const MAX_PENDING_HANDSHAKES: usize = 64;

/// How long the hash of a sent, received or invalid Duniter document is remembered, to detect
/// repeats.
const DOCUMENT_CACHE_TTL: Duration = Duration::from_secs(60);
/// Capacity of the two caches of Duniter document hashes: one for recently seen documents and one
/// for invalid ones. All peers share both caches.
const DOCUMENT_CACHE_CAPACITY: usize = 8_192;
/// How many times a peer may send the same invalid Duniter document before its public key is
/// banned.
const BAN_THRESHOLD: u8 = 5;

/// The configuration of a [`Ws2p`] node. Create it with [`Ws2pConfig::new`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ws2pConfig {
    /// The name of the currency, such as `g1`.
    pub currency: String,
    /// This node's id (WS2PID), which distinguishes nodes that share a key. Choose it at random
    /// once, and keep it across restarts.
    pub node: Ws2pId,
    /// The WS2P version 1 endpoints (network addresses) that this node advertises to peers. Empty
    /// by default, for a node that does not listen.
    pub endpoints: Vec<Endpoint>,
    /// Which endpoints this node can dial. Defaults to [`Reachability::Clearnet`].
    pub reachability: Reachability,
    /// The connection limit and the peer priorities for outbound links. The limit defaults to 5.
    pub outbound: LinkPolicy,
    /// The connection limit and the peer priorities for inbound links. The limit defaults to 20.
    pub inbound: LinkPolicy,
    /// Whether to close the connection immediately when a WS2P version 1 peer is rejected, instead
    /// of letting its handshake time out.
    ///
    /// Defaults to `false`: like Duniter, the node does not respond and lets the handshake time
    /// out.
    pub close_rejected: bool,
    /// How received chain tip announcements (HEADs) are validated. Defaults to
    /// [`HeadValidation::Strict`].
    pub head_validation: HeadValidation,
    /// The configuration of the experimental WS2P version 2. Defaults to `None`, which disables
    /// that protocol version.
    pub v2: Option<V2Config>,
}

impl Ws2pConfig {
    /// Returns the default configuration for the Duniter currency `currency` and the node id
    /// `node`.
    #[must_use]
    pub fn new(currency: &str, node: Ws2pId) -> Self {
        Self {
            currency: currency.into(),
            node,
            endpoints: Vec::new(),
            reachability: Reachability::Clearnet,
            outbound: LinkPolicy {
                max_links: 5,
                ..LinkPolicy::default()
            },
            inbound: LinkPolicy {
                max_links: 20,
                ..LinkPolicy::default()
            },
            close_rejected: false,
            head_validation: HeadValidation::Strict,
            v2: None,
        }
    }
}

/// The id of a request that this node sent. It is a UUID in version 1, and 32 bits in version 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryId(u128);

impl QueryId {
    /// Truncates the request id to the 32 bits that WS2P version 2 uses. The result is never 0,
    /// which is reserved for keepalives.
    fn to_v2(self) -> Self {
        Self((self.0 & u128::from(u32::MAX)).max(1))
    }
}

impl fmt::Display for QueryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = alloc::format!("{:032x}", self.0);
        write!(
            f,
            "{}-{}-{}-{}-{}",
            &digits[..8],
            &digits[8..12],
            &digits[12..16],
            &digits[16..20],
            &digits[20..]
        )
    }
}

/// An action that the host must execute.
///
/// The enum is exhaustive on purpose: ignoring a new variant would break the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the host must execute every action"]
pub enum Ws2pAction {
    /// Open a WebSocket without a subprotocol. Then call [`Ws2p::handle_dialled`], or
    /// [`Ws2p::handle_disconnected`] if that fails.
    Dial {
        /// The id of the new link.
        link: LinkId,
        /// The WebSocket URL to dial.
        url: String,
    },
    /// Send a text frame.
    Send {
        /// The link to send on.
        link: LinkId,
        /// The payload of the frame.
        text: Arc<str>,
    },
    /// Send a binary frame (version 2 only).
    SendBinary {
        /// The link to send on.
        link: LinkId,
        /// The payload of the frame.
        bytes: Arc<[u8]>,
    },
    /// Close a WebSocket, or cancel its dial. The host need not report the disconnection.
    Close {
        /// The link to close.
        link: LinkId,
        /// If `true`, abort the connection and discard queued frames. Otherwise close it with code
        /// 1000.
        is_abrupt: bool,
    },
    /// Respond to a peer's request with [`Ws2p::reply_from_store`] or [`Ws2p::reply`].
    HandleRequest {
        /// The link on which the request arrived.
        link: LinkId,
        /// The key of the requesting peer.
        key: PubKey,
        /// The request's id, to be passed back unchanged.
        request: String,
        /// What the peer is requesting, such as a range of blocks.
        query: Query,
    },
    /// Deliver an event to the application.
    Notify(Ws2pEvent),
}

/// An event for the application.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ws2pEvent {
    /// The handshake of a link is complete.
    Connected {
        /// The established link.
        link: LinkId,
        /// The peer's authenticated key.
        key: PubKey,
        /// Whether the link is outbound.
        is_dialled: bool,
    },
    /// A link was closed or could not be established. Emitted once per link.
    Disconnected {
        /// The closed link.
        link: LinkId,
        /// The peer's key, if the link was [established](Self::Connected).
        key: Option<PubKey>,
        /// The reason why the link was closed.
        reason: DisconnectReason,
    },
    /// A new HEAD, a node's signed announcement of its chain tip, was accepted.
    Head {
        /// The link on which the chain tip announcement arrived.
        link: LinkId,
        /// The accepted announcement of a node's chain tip.
        head: Arc<SignedHead>,
    },
    /// A node announced an unknown block as its chain tip. The announcement is accepted once the
    /// host has fetched the block and called [`Ws2p::add_block`].
    UnknownBlock {
        /// The link on which the chain tip announcement arrived.
        link: LinkId,
        /// The number and hash of the announced block, which the host has not stored.
        stamp: Blockstamp,
    },
    /// A peer sent a validly signed Duniter document, such as a block or a transaction, that this
    /// node has not seen in the last minute.
    ///
    /// Call [`Ws2p::publish`] if it satisfies the rules of the currency, and
    /// [`Ws2p::reject_document`] otherwise.
    Document {
        /// The link on which the document arrived.
        link: LinkId,
        /// The received Duniter document, such as a block or a transaction, with verified
        /// signatures.
        document: Document,
    },
    /// The peer from which the blockchain is being downloaded announced which blocks it can serve
    /// (WS2P version 2 only). Request them with [`Query::Chunk`].
    SyncTarget {
        /// The link that was opened to download the blockchain.
        link: LinkId,
        /// The chunks (runs of up to 250 blocks) of the blockchain that the peer can serve.
        target: SyncTarget,
    },
    /// A request completed, failed or timed out.
    Response {
        /// The link on which the request was sent.
        link: LinkId,
        /// The id that [`Ws2p::send_request`] returned.
        query: QueryId,
        /// The outcome of the request.
        response: Response,
    },
}

/// The reason why a link was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// The dial failed, or the peer or the network closed the connection.
    ConnectionLost,
    /// The handshake timed out, or a version 2 link was idle for two minutes.
    Timeout,
    /// This node rejected the peer.
    Rejected(RejectReason),
    /// The link was closed because the peer made [`MAX_ERRORS`] protocol errors, or one fatal error
    /// in WS2P version 2. Holds the last error.
    Protocol(ProtocolError),
    /// A signature, challenge or encrypted frame failed verification.
    AuthenticationFailed,
    /// The peer's key was banned for sending the same invalid document five times.
    Banned,
    /// The link was evicted at the connection limit, to make room for another peer.
    Evicted,
    /// The link was a duplicate: another link to a peer with the same public key exists.
    Duplicate,
    /// A link for downloading the blockchain was closed, because it reached its time limit or
    /// because the downloading peer sent something other than a request.
    SyncEnded,
    /// The peer sent a frame that exceeds the size limit.
    FrameTooLarge,
    /// The peer closed the link with a KO (disconnect) message that gave this reason (WS2P version
    /// 2 only).
    PeerKo(KoReason),
    /// The peer asked to download the blockchain up to a block that is not in this node's chain,
    /// for example because it is on another fork (WS2P version 2 only).
    OtherBranch,
    /// The peer attempted a downgrade: it used an older protocol version, or omitted the PKSTL
    /// encryption layer where it was required.
    Downgrade,
    /// The host called [`Ws2p::close`].
    Local,
}

/// The timers of the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ws2pTimer {
    /// A link's timer, for the handshake timeout, the time limit of a blockchain download, or the
    /// next WS2P version 2 keepalive.
    Link(LinkId),
    Query(LinkId, QueryId),
    Relay,
    DialRound,
    /// The timer that ends one batch of outbound connection attempts and starts the next.
    DialBatch,
    /// The timer for redialling a persistent peer. Holds the index in the list of persistent peers.
    Redial(usize),
}

/// The state machine of a WS2P node. See the [crate documentation](crate) for usage.
pub struct Ws2p {
    config: Ws2pConfig,
    key: PubKey,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    random: Random,
    now: Instant,
    access: AccessControl,
    links: BTreeMap<LinkId, LinkState>,
    next_link: u64,
    heads: HeadTable,
    peers: KnownPeers,
    /// Hashes of documents that were recently received or published.
    seen_documents: ExpiringMap<[u8; 32], ()>,
    /// How many times each peer recently sent each invalid document, by the peer's public key and
    /// the document's hash.
    invalid_documents: ExpiringMap<(PubKey, [u8; 32]), u8>,
    deadlines: Deadlines<Ws2pTimer>,
    outbox: VecDeque<Ws2pAction>,
}

impl Ws2p {
    /// Creates a node without links. `seed` must be 32 random bytes that are new for each start.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        config: Ws2pConfig,
        seed: [u8; 32],
        now: Instant,
    ) -> Self {
        let key = PubKey::from_identity(identity);
        let mut deadlines = Deadlines::default();
        deadlines.set(Ws2pTimer::DialRound, Some(now));
        Self {
            access: AccessControl::new(key, config.node),
            config,
            key,
            signer: identity.signer(&*crypto),
            crypto,
            random: Random::derive(&seed, "ws2p"),
            now,
            links: BTreeMap::new(),
            next_link: 0,
            heads: HeadTable::default(),
            peers: KnownPeers::default(),
            seen_documents: ExpiringMap::new(DOCUMENT_CACHE_TTL, DOCUMENT_CACHE_CAPACITY),
            invalid_documents: ExpiringMap::new(DOCUMENT_CACHE_TTL, DOCUMENT_CACHE_CAPACITY),
            deadlines,
            outbox: VecDeque::new(),
        }
    }

    // Inputs from the network and the clock.

    /// Handles an inbound version 1 WebSocket and returns its link id.
    ///
    /// Returns `None` if [`MAX_PENDING_HANDSHAKES`] is reached. The host must then close the
    /// socket.
    pub fn handle_accepted(&mut self, now: Instant) -> Option<LinkId> {
        self.accept(now, LinkMode::V1 { is_sync: false })
    }

    /// Handles an inbound version 2 WebSocket and returns its link id.
    ///
    /// The host determines the version, for example from the request path. Returns `None` if
    /// version 2 is disabled or [`MAX_PENDING_HANDSHAKES`] is reached. The host must then close the
    /// socket.
    pub fn handle_accepted_v2(&mut self, now: Instant) -> Option<LinkId> {
        if self.config.v2.is_some() {
            self.accept(now, LinkMode::V2(ConnectKind::Incoming))
        } else {
            None
        }
    }

    /// Handles the successful completion of a [`Ws2pAction::Dial`].
    pub fn handle_dialled(&mut self, now: Instant, link: LinkId) {
        self.advance_time(now);
        self.start_handshake(link);
        self.run_timers();
    }

    /// Handles a WebSocket that was closed or could not be opened.
    pub fn handle_disconnected(&mut self, now: Instant, link: LinkId) {
        self.advance_time(now);
        self.remove_link(link, DisconnectReason::ConnectionLost);
        self.run_timers();
    }

    /// Handles a text frame. An invalid frame is ignored, counted as an error, or closes the link.
    pub fn handle_text(&mut self, now: Instant, link: LinkId, text: &str) {
        self.advance_time(now);
        self.dispatch_text(link, text);
        self.run_timers();
    }

    /// Handles a binary frame. On a version 1 link it is ignored.
    pub fn handle_binary(&mut self, now: Instant, link: LinkId, bytes: &[u8]) {
        self.advance_time(now);
        self.dispatch_binary(link, bytes);
        self.run_timers();
    }

    /// Runs the timers that are due. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance_time(now);
        self.run_timers();
    }

    // Requests from the host.

    /// Maintains a version 1 link to `url`, redialling with backoff whenever it fails.
    ///
    /// This *persistent* link is neither refused nor closed in favour of a discovered peer or an
    /// inbound link (WS-12).
    pub fn dial(&mut self, now: Instant, url: &str) {
        self.advance_time(now);
        self.add_persistent_peer(url, LinkMode::V1 { is_sync: false });
    }

    /// Like [`dial`](Self::dial), but with version 2.
    ///
    /// Has no effect if [`Ws2pConfig::v2`] is `None`.
    pub fn dial_v2(&mut self, now: Instant, url: &str) {
        self.advance_time(now);
        if self.config.v2.is_some() {
            self.add_persistent_peer(url, LinkMode::V2(self.connect_kind()));
        }
    }

    /// Dials `url` once to download the blockchain with WS2P version 1, and returns the id of this
    /// sync link.
    ///
    /// On such a link the peer accepts only requests, and pushes only chain tip announcements
    /// (HEADs).
    pub fn dial_for_sync(&mut self, now: Instant, url: &str) -> LinkId {
        self.advance_time(now);
        let link = self.add_link(Some(url.into()), None, None, LinkMode::V1 { is_sync: true });
        self.run_timers();
        link
    }

    /// Dials `url` once to download the blockchain with WS2P version 2, and returns the id of this
    /// sync link.
    ///
    /// Blocks are downloaded in chunks of 250. If `last` is `None`, [`Ws2pEvent::SyncTarget`] lists
    /// the chunks that the peer offers. Otherwise the chunk that ends with the block `last` is
    /// requested, and arrives as a [`Ws2pEvent::Response`]. Returns `None` if [`Ws2pConfig::v2`] is
    /// `None`.
    pub fn dial_v2_for_sync(
        &mut self,
        now: Instant,
        url: &str,
        last: Option<Blockstamp>,
    ) -> Option<LinkId> {
        self.advance_time(now);
        self.config.v2.as_ref()?;
        let kind = last.map_or(ConnectKind::Sync(None), ConnectKind::Chunk);
        let link = self.add_link(Some(url.into()), None, None, LinkMode::V2(kind));
        self.run_timers();
        Some(link)
    }

    /// Closes a link. A persistent peer is redialled afterwards.
    pub fn close(&mut self, now: Instant, link: LinkId) {
        self.advance_time(now);
        self.close_link(link, DisconnectReason::Local, false);
        self.run_timers();
    }

    /// Sends a request and returns its id.
    ///
    /// [`Ws2pEvent::Response`] reports the outcome within 15 s, or 60 s over Tor. Returns `None` if
    /// the link is not established, has 64 pending requests, or uses a protocol version that lacks
    /// `query`.
    pub fn send_request(&mut self, now: Instant, link: LinkId, query: Query) -> Option<QueryId> {
        self.advance_time(now);
        let id = self.send_query(link, query);
        self.run_timers();
        id
    }

    /// Responds to a [`Ws2pAction::HandleRequest`] with data from `store`, or with the peer
    /// documents that this node knows.
    pub fn reply_from_store(
        &mut self,
        now: Instant,
        link: LinkId,
        request: &str,
        query: Query,
        store: &impl BlockSource,
    ) {
        self.advance_time(now);
        let Some(state) = self.links.get_mut(&link) else {
            return;
        };
        let is_v2 = state.is_v2();

        // WS-14: earlier responses may have exhausted the limit since this request arrived.
        if state.request_limiter.consume(self.now, 0).is_some() {
            return self.reply(
                now,
                link,
                request,
                &Reply::Error(frame::quoted("Too many requests")),
            );
        }

        if is_v2 {
            self.reply_from_store_v2(link, request, query, store);
            return self.run_timers();
        }

        let reply = match query {
            Query::KnownPeers => Reply::Body(self.peers.to_json()),
            Query::PeerDocument => Reply::Body(self.own_document().json().into()),
            _ => query.reply_from_store(store),
        };
        if let Reply::Body(body) = &reply {
            self.charge_response(link, body.len());
        }
        self.reply(now, link, request, &reply);
    }

    /// Responds to a [`Ws2pAction::HandleRequest`] with a reply that the host built.
    ///
    /// On a version 2 link only errors can be sent this way. A [`Reply::Body`] is sent as an empty
    /// response.
    pub fn reply(&mut self, now: Instant, link: LinkId, request: &str, reply: &Reply) {
        self.advance_time(now);
        if self.links.get(&link).is_some_and(LinkState::is_v2) {
            self.reply_v2(link, request, reply);
        } else {
            self.send(link, frame::response(request, reply).into());
        }
        self.run_timers();
    }

    /// Sends a document to all peers, except those that sent or received it in the last minute.
    pub fn publish(&mut self, now: Instant, document: &Document) {
        self.advance_time(now);
        self.broadcast_document(document);
        self.run_timers();
    }

    /// Reports that a Duniter document received on `link` failed the host's own validation against
    /// the rules of the currency.
    ///
    /// A key that sends the same rejected document five times within a minute is banned for two
    /// minutes.
    pub fn reject_document(&mut self, now: Instant, link: LinkId, document: &Document) {
        self.advance_time(now);
        // WS-17: report the document again if it is repeated, so that repetitions are counted.
        self.seen_documents.remove(document.hash());
        self.record_invalid_document(link, *document.hash());
        self.run_timers();
    }

    /// Sets the public keys of the members of the currency's web of trust.
    ///
    /// Members have priority for connection slots, and the chain tip announcements of a non-member
    /// are accepted only while it is directly connected. Until the first call, announcements from
    /// all nodes are accepted.
    pub fn set_members(&mut self, now: Instant, members: BTreeSet<PubKey>) {
        self.advance_time(now);
        self.access.members = Some(members);
        self.run_timers();
    }

    /// Reports that the host has stored a Duniter block, on the main chain or on a fork.
    ///
    /// Once this method has been called, a peer's chain tip announcement (HEAD) is accepted only if
    /// it names a block that was reported this way.
    pub fn add_block(&mut self, now: Instant, stamp: Blockstamp) {
        self.advance_time(now);
        self.insert_block(stamp);
        self.run_timers();
    }

    /// Sets the tip of the host's blockchain. If it changed, announces it to all peers in a new
    /// HEAD message.
    pub fn set_current(&mut self, now: Instant, stamp: Blockstamp) {
        self.advance_time(now);
        self.insert_block(stamp);
        if self.heads.current.replace(stamp) != Some(stamp) {
            self.publish_head(stamp);
            self.renew_peer_document();
        }
        self.run_timers();
    }

    /// Returns the next action, or `None` if there is none.
    pub fn poll(&mut self) -> Option<Ws2pAction> {
        self.outbox.pop_front()
    }

    /// Returns when the host must next call [`handle_timeout`](Self::handle_timeout).
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        self.deadlines
            .earliest()
            .unwrap_or(self.now + DIAL_ROUND_INTERVAL)
    }

    /// Returns this node's public key.
    #[must_use]
    pub const fn key(&self) -> PubKey {
        self.key
    }

    /// Returns the latest chain tip announcement (HEAD) of each known node, including this one,
    /// ordered by public key.
    pub fn heads(&self) -> impl Iterator<Item = &SignedHead> {
        self.heads.newest()
    }

    /// Returns each established link with its peer's key and whether it is outbound.
    pub fn connected(&self) -> impl Iterator<Item = (LinkId, PubKey, bool)> {
        self.links
            .iter()
            .filter_map(|(link, state)| Some((*link, state.key()?, state.is_dialled())))
    }

    fn accept(&mut self, now: Instant, mode: LinkMode) -> Option<LinkId> {
        self.advance_time(now);
        let pending = self
            .links
            .values()
            .filter(|state| state.is_pending_inbound())
            .count();
        let link = if pending < MAX_PENDING_HANDSHAKES {
            let link = self.add_link(None, None, None, mode);
            self.start_handshake(link);
            Some(link)
        } else {
            debug!(pending, "refusing connection: too many pending handshakes");
            None
        };

        self.run_timers();
        link
    }

    fn add_persistent_peer(&mut self, url: &str, mode: LinkMode) {
        let index = self.peers.add_persistent(url, mode);
        self.deadlines.set(Ws2pTimer::Redial(index), Some(self.now));
        self.run_timers();
    }

    // Internal helpers.

    fn run_timers(&mut self) {
        let due: Vec<Ws2pTimer> = self.deadlines.due(self.now).collect();
        for timer in due {
            self.deadlines.set(timer, None);
            match timer {
                Ws2pTimer::Link(link) => self.handle_link_timeout(link),
                Ws2pTimer::Query(link, query) => self.handle_request_timeout(link, query),
                Ws2pTimer::Relay => self.relay_heads(),
                Ws2pTimer::DialRound => self.start_dial_round(),
                Ws2pTimer::DialBatch => self.finish_dial_batch(),
                Ws2pTimer::Redial(index) => self.dial_persistent(index),
            }
        }
    }

    fn signing_context(&self) -> SigningContext<'_> {
        SigningContext {
            currency: &self.config.currency,
            key: self.key,
            signer: &*self.signer,
            crypto: &*self.crypto,
        }
    }

    fn random_uuid(&mut self) -> QueryId {
        let mut bytes = [0; 16];
        self.random.fill(&mut bytes);
        // Set the version and variant bits of a random UUID (RFC 9562, section 5.4).
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        QueryId(u128::from_be_bytes(bytes))
    }

    fn notify(&mut self, event: Ws2pEvent) {
        self.outbox.push_back(Ws2pAction::Notify(event));
    }

    fn advance_time(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }
}

impl fmt::Debug for Ws2p {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ws2p")
            .field("key", &self.key)
            .field("links", &self.links.len())
            .finish_non_exhaustive()
    }
}

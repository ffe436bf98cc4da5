//! WS2P, the protocol between the nodes of Duniter: a bot takes part in their network as one of them. They speak version 1; version 2
//! is what Duniter specified as its successor.
//!
//! [`Ws2p`] is the machine. The host opens WebSockets and hands their frames in and out; the machine proves keys, decides who
//! may have a link, checks documents and HEADs and passes them on, asks and answers. It holds no chain: the host tells which
//! blocks it has, and what its store says.
//!
//! Nothing here promises anything that has to be durable, so nothing is withheld until a disk has it. The manual's page
//! [talking to Duniter](crate::spec) shows it at work, and lists where it is stricter than the reference.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

#[doc = include_str!("../SPEC.md")]
pub mod spec {}

mod access;
mod block;
mod document;
mod endpoint;
mod expiring_map;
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

use access::AccessControl;
pub use access::{LinkPolicy, RejectReason};
pub use document::{Document, DocumentError, DocumentKind};
pub use endpoint::{Endpoint, Reachability};
use expiring_map::ExpiringMap;
pub use frame::ProtocolError;
use handshake::SigningContext;
pub use head::{HeadLine, HeadValidation, SignedHead};
use heads::HeadTable;
use links::{LinkMode, LinkState};
use peers::{DIAL_ROUND_INTERVAL, KnownPeers};
pub use query::{BlockSource, MAX_BLOCKS, Query, Reply, Response};
pub use text::{Blockstamp, ParseError, PubKey, Ws2pId, parse_pubsec};
use v2::ConnectKind;
pub use v2::{Certifier, EndpointV2, KoReason, PeerCard, SyncTarget, V2Config};

use interbot::Identity;
use interbot::Instant;
use interbot::LinkId;
use interbot::crypto::{CryptoProvider, Random, Signer};
use interbot::util::timers::Deadlines;

/// Errors of a peer after which its link is cut.
pub const MAX_ERRORS: u8 = 5;
/// Longest frame, in bytes, of a peer that was asked something: 50 full blocks. Tell your WebSocket library.
pub const MAX_RESPONSE_LEN: usize = 8 << 20;
/// Longest frame of a peer that was asked nothing: several blocks, or a thousand HEADs. JSON takes up to sixteen times as much when
/// it is read.
pub const MAX_FRAME_LEN: usize = 1 << 20;
/// Longest frame of somebody who did not say yet who it is.
pub const MAX_HANDSHAKE_FRAME_LEN: usize = 4 << 10;
/// Most accepted links at once whose other end did not prove its key yet.
pub const MAX_PENDING_HANDSHAKES: usize = 64;

/// How long a document is remembered: as one that a peer has, or as a wrong one of a peer.
const DOCUMENT_CACHE_TTL: Duration = Duration::from_secs(60);
/// Documents remembered, all peers together.
const DOCUMENT_CACHE_CAPACITY: usize = 8_192;
/// Whoever sends the same wrong document so often is banned.
const BAN_THRESHOLD: u8 = 5;

/// What a node is, and whom it wants to be linked with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ws2pConfig {
    /// The currency's name, for example `g1`: it is in everything that is signed.
    pub currency: String,
    /// Which node of its key this is. Draw it once and keep it.
    pub node: Ws2pId,
    /// Where others can dial this node, for its peer document; empty when they cannot.
    pub endpoints: Vec<Endpoint>,
    /// What can be reached.
    pub reachability: Reachability,
    /// Links that this node dials: 5 are usual.
    pub outbound: LinkPolicy,
    /// Links that it accepts: 20 are usual.
    pub inbound: LinkPolicy,
    /// Whether whoever is refused sees its link closed at once. The reference stays silent until the handshake's time is over.
    pub close_rejected: bool,
    /// How HEADs are checked.
    pub head_validation: HeadValidation,
    /// What it says of itself in version 2; nothing when it speaks version 1 alone.
    pub v2: Option<V2Config>,
}

impl Ws2pConfig {
    /// A node that dials five others and accepts twenty.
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

/// A request of this node; a UUID on the wire, and a number of 32 bits in version 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryId(u128);

impl QueryId {
    /// The same for version 2; 0 is none.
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

/// What the host is to do. Exhaustive on purpose: each is an obligation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "without it the node falls silent"]
pub enum Ws2pAction {
    /// Open a WebSocket without subprotocol; then [`Ws2p::handle_dialled`], or [`Ws2p::handle_disconnected`] when it fails.
    Dial {
        /// Its name from now on.
        link: LinkId,
        /// Where.
        url: String,
    },
    /// Send a text frame.
    Send {
        /// On which link.
        link: LinkId,
        /// The text.
        text: Arc<str>,
    },
    /// Send a binary frame; only in version 2.
    SendBinary {
        /// On which link.
        link: LinkId,
        /// The bytes.
        bytes: Arc<[u8]>,
    },
    /// Close a WebSocket, or give up dialling it. Nothing more is said about this link.
    Close {
        /// Which one.
        link: LinkId,
        /// Whether to cut the connection, without waiting for what is unsent; else say code 1000.
        is_abrupt: bool,
    },
    /// Answer a request: at once with [`Ws2p::answer`], or later with [`Ws2p::reply`].
    HandleRequest {
        /// On which link.
        link: LinkId,
        /// Who asks.
        key: PubKey,
        /// The peer's name for the request.
        request: String,
        /// What it asks.
        query: Query,
    },
    /// Tell the application.
    Notify(Ws2pEvent),
}

/// What the application may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ws2pEvent {
    /// Both sides know each other.
    Connected {
        /// The link.
        link: LinkId,
        /// Who is there.
        key: PubKey,
        /// Whether this node dialled.
        is_dialled: bool,
    },
    /// A link ended, or never came about. Told once for each.
    Disconnected {
        /// The link.
        link: LinkId,
        /// Who was there, if it was [connected](Self::Connected).
        key: Option<PubKey>,
        /// Why.
        reason: DisconnectReason,
    },
    /// A node says something new of itself.
    Head {
        /// Who told it.
        link: LinkId,
        /// The HEAD.
        head: Arc<SignedHead>,
    },
    /// A HEAD names a block that this node does not have: fetch it, and the HEAD counts when [`Ws2p::add_block`] is told.
    UnknownBlock {
        /// Who told it.
        link: LinkId,
        /// The block.
        stamp: Blockstamp,
    },
    /// A document with good signatures, not heard in the last minute. Pass it on with [`Ws2p::publish`] if the chain allows it, or
    /// say [`Ws2p::refuse`].
    Document {
        /// Who sent it.
        link: LinkId,
        /// The document.
        document: Document,
    },
    /// Who was dialled for its chain says what there is of it; only in version 2. Ask for the chunks with [`Query::Chunk`].
    SyncTarget {
        /// Who.
        link: LinkId,
        /// The chunks.
        target: SyncTarget,
    },
    /// What came of a request.
    Response {
        /// Who was asked.
        link: LinkId,
        /// Which request.
        query: QueryId,
        /// The answer.
        response: Response,
    },
}

/// Why a link ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// The other side closed it, the network did, or nobody answered.
    ConnectionLost,
    /// The handshake took too long.
    Timeout,
    /// This node refused the other one.
    Rejected(RejectReason),
    /// The fifth error, or in version 2 one that ends a link at once; and which it was.
    Protocol(ProtocolError),
    /// A proof in the handshake was wrong.
    AuthenticationFailed,
    /// The same wrong document came five times.
    Banned,
    /// Somebody who counts more needed the room.
    Evicted,
    /// The same key has another link.
    Duplicate,
    /// The time for fetching the chain is over, or something else was sent on a link for that.
    SyncEnded,
    /// A frame was too long.
    FrameTooLarge,
    /// The peer said why, and will close it; only in version 2.
    PeerKo(KoReason),
    /// The peer wants a chunk of another branch; only in version 2.
    OtherBranch,
    /// The peer answers in an older version than it was asked in, or without the secure layer.
    Downgrade,
    /// The host wished it.
    Local,
}

/// What has a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ws2pTimer {
    /// The end of a handshake, or of a link for fetching the chain; in version 2 also the next look whether a peer is there.
    Link(LinkId),
    Query(LinkId, QueryId),
    Relay,
    DialRound,
    /// The peers that were dialled last had their time.
    DialBatch,
    /// A fixed address, by its place.
    Redial(usize),
}

/// One node.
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
    /// Documents that were handed over.
    seen_documents: ExpiringMap<[u8; 32], ()>,
    /// How often a key sent a wrong document.
    invalid_documents: ExpiringMap<(PubKey, [u8; 32]), u8>,
    deadlines: Deadlines<Ws2pTimer>,
    outbox: VecDeque<Ws2pAction>,
}

impl Ws2p {
    /// Begins without links. `seed` is 32 random bytes, new ones at each start.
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

    // ---- what happened ----

    /// Tells that somebody opened a WebSocket here, and names the link. Nothing when too many wait for their handshake: close it.
    pub fn handle_accepted(&mut self, now: Instant) -> Option<LinkId> {
        self.accept(now, LinkMode::V1 { is_sync: false })
    }

    /// The same for somebody who speaks version 2: by its path, for example, which is in this node's endpoints.
    pub fn handle_accepted_v2(&mut self, now: Instant) -> Option<LinkId> {
        if self.config.v2.is_some() {
            self.accept(now, LinkMode::V2(ConnectKind::Incoming))
        } else {
            None
        }
    }

    /// Tells that a WebSocket which was to be dialled is open.
    pub fn handle_dialled(&mut self, now: Instant, link: LinkId) {
        self.advance_time(now);
        self.start_handshake(link);
        self.run_timers();
    }

    /// Tells that a WebSocket is closed, or could not be opened.
    pub fn handle_disconnected(&mut self, now: Instant, link: LinkId) {
        self.advance_time(now);
        self.remove_link(link, DisconnectReason::ConnectionLost);
        self.run_timers();
    }

    /// Takes a text frame. What is wrong with it is dealt with here.
    pub fn handle_text(&mut self, now: Instant, link: LinkId, text: &str) {
        self.advance_time(now);
        self.dispatch_text(link, text);
        self.run_timers();
    }

    /// Takes a binary frame. In version 1 it means nothing.
    pub fn handle_binary(&mut self, now: Instant, link: LinkId, bytes: &[u8]) {
        self.advance_time(now);
        self.dispatch_binary(link, bytes);
        self.run_timers();
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance_time(now);
        self.run_timers();
    }

    // ---- what the host wishes and knows ----

    /// Keeps a link to this address, and dials it again whenever it is lost.
    pub fn dial(&mut self, now: Instant, url: &str) {
        self.advance_time(now);
        self.add_persistent_peer(url, LinkMode::V1 { is_sync: false });
    }

    /// The same in version 2. Nobody is dialled while [`Ws2pConfig::v2`] is nothing.
    pub fn dial_v2(&mut self, now: Instant, url: &str) {
        self.advance_time(now);
        if self.config.v2.is_some() {
            self.add_persistent_peer(url, LinkMode::V2(self.connect_kind()));
        }
    }

    /// Dials an address once, to fetch its chain: the peer pushes nothing but HEADs and takes nothing but requests.
    pub fn dial_for_sync(&mut self, now: Instant, url: &str) -> LinkId {
        self.advance_time(now);
        let link = self.add_link(Some(url.into()), None, None, LinkMode::V1 { is_sync: true });
        self.run_timers();
        link
    }

    /// The same in version 2. [`Ws2pEvent::SyncTarget`] says what the peer has; or, if only the chunk is wanted that ends with `last`, it
    /// comes as a [`Ws2pEvent::Response`]. Nobody is dialled while [`Ws2pConfig::v2`] is nothing.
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

    /// Closes a link.
    pub fn close(&mut self, now: Instant, link: LinkId) {
        self.advance_time(now);
        self.close_link(link, DisconnectReason::Local, false);
        self.run_timers();
    }

    /// Asks a peer; [`Ws2pEvent::Response`] says what came of it, after 15 s at the latest. Nothing when the link is not connected, or
    /// has too many requests open.
    pub fn send_request(&mut self, now: Instant, link: LinkId, query: Query) -> Option<QueryId> {
        self.advance_time(now);
        let id = self.send_query(link, query);
        self.run_timers();
        id
    }

    /// Answers a request from a store of blocks; what is asked about peers is known here.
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

    /// Answers a request. In version 2 nothing but errors can be said so, and a body means that there is nothing.
    pub fn reply(&mut self, now: Instant, link: LinkId, request: &str, reply: &Reply) {
        self.advance_time(now);
        if self.links.get(&link).is_some_and(LinkState::is_v2) {
            self.reply_v2(link, request, reply);
        } else {
            self.send(link, frame::response(request, reply).into());
        }
        self.run_timers();
    }

    /// Sends a document to every peer that did not have it within the last minute.
    pub fn publish(&mut self, now: Instant, document: &Document) {
        self.advance_time(now);
        self.broadcast_document(document);
        self.run_timers();
    }

    /// Says that the chain's rules forbid a document. Whoever sends it five times in a minute is banned for two.
    pub fn reject_document(&mut self, now: Instant, link: LinkId, document: &Document) {
        self.advance_time(now);
        // It is to be heard again, or nobody could count.
        self.seen_documents.remove(document.hash());
        self.record_invalid_document(link, *document.hash());
        self.run_timers();
    }

    /// Tells who is a member, so that HEADs of others count only while they are linked here. Until then everybody's do.
    pub fn set_members(&mut self, now: Instant, members: BTreeSet<PubKey>) {
        self.advance_time(now);
        self.access.members = Some(members);
        self.run_timers();
    }

    /// Tells that the store has this block, on whichever branch. HEADs count only if their block is known, as soon as any is.
    pub fn add_block(&mut self, now: Instant, stamp: Blockstamp) {
        self.advance_time(now);
        self.insert_block(stamp);
        self.run_timers();
    }

    /// Tells which block is the newest, and says so to everybody in a HEAD of this node.
    pub fn set_current(&mut self, now: Instant, stamp: Blockstamp) {
        self.advance_time(now);
        self.insert_block(stamp);
        if self.heads.current.replace(stamp) != Some(stamp) {
            self.publish_head(stamp);
            self.renew_peer_document();
        }
        self.run_timers();
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<Ws2pAction> {
        self.outbox.pop_front()
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        self.deadlines
            .earliest()
            .unwrap_or(self.now + DIAL_ROUND_INTERVAL)
    }

    /// This node's key.
    #[must_use]
    pub const fn key(&self) -> PubKey {
        self.key
    }

    /// The newest HEAD of every node that was heard, by key.
    pub fn heads(&self) -> impl Iterator<Item = &SignedHead> {
        self.heads.newest()
    }

    /// Who is connected, and whether this node dialled it.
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
        let link =
            (pending < MAX_PENDING_HANDSHAKES).then(|| self.add_link(None, None, None, mode));
        link.into_iter().for_each(|link| self.start_handshake(link));
        self.run_timers();
        link
    }

    fn add_persistent_peer(&mut self, url: &str, mode: LinkMode) {
        let index = self.peers.add_persistent(url, mode);
        self.deadlines.set(Ws2pTimer::Redial(index), Some(self.now));
        self.run_timers();
    }

    // ---- what every input ends with ----

    fn run_timers(&mut self) {
        let due: Vec<Ws2pTimer> = self.deadlines.due(self.now).collect();
        for due in due {
            self.deadlines.set(due, None);
            match due {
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
        // Version 4, of RFC 9562: drawn by chance.
        (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x40, bytes[8] & 0x3f | 0x80);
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

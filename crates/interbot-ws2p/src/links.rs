//! The lifecycle of links, and the dispatch of frames, requests and documents.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use interbot::Rate;
use interbot::internal::crypto::sha256;
use interbot::internal::util::token_bucket::TokenBucket;
use interbot::macros::{debug, trace, warn};
use interbot::{Instant, LinkId};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::access::{
    AccessControl, LinkPeer, MAX_SYNC_LINKS_PER_KEY, RejectReason, SYNC_LINK_LIFETIME,
};
use crate::document::{Document, DocumentKind};
use crate::expiring_map::ExpiringMap;
use crate::frame::{self, ProtocolError, V1Message};
use crate::handshake::{AuthMessage, Handshake, HandshakeStatus, HandshakeStep};
use crate::head::RawHead;
use crate::peers::MAX_PEER_DOCUMENT_LEN;
use crate::query::{Query, Reply, Response};
use crate::text::{PubKey, Ws2pId};
use crate::v2::{ChainRequest, ConnectKind, IDLE_TIMEOUT, Payload, SessionV2};
use crate::{
    BAN_THRESHOLD, DOCUMENT_CACHE_TTL, DisconnectReason, MAX_ERRORS, MAX_FRAME_LEN,
    MAX_HANDSHAKE_FRAME_LEN, MAX_RESPONSE_LEN, QueryId, Ws2pTimer,
};
use crate::{Ws2p, Ws2pAction, Ws2pConfig, Ws2pEvent};

/// Timeouts for the dial and for the handshake, on the clearnet and over Tor, as in Duniter.
const HANDSHAKE_TIMEOUT: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(30)];
/// Timeouts for a response, on the clearnet and over Tor, as in Duniter.
const RESPONSE_TIMEOUT: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(60)];
/// Maximum number of pending outbound requests per link.
const MAX_PENDING_REQUESTS: usize = 64;
/// Per-link rate limit for verifying the signatures of unsolicited messages. A peer may send 10,000
/// chain tip announcements at once, and at the sustained rate it uses about 1 % of a CPU core.
const VERIFICATION_RATE: Rate = Rate::new(200, 20_000);
/// Per-link rate limit for inbound requests.
const REQUEST_RATE: Rate = Rate::new(20, 200);
/// For every this many bytes of response, a peer is charged one extra token from its request rate
/// limit. A peer can thus download 50 MiB at once, and then 5 MiB per second.
const RESPONSE_BYTES_PER_TOKEN: usize = 256 << 10;
/// Maximum number of Duniter document hashes remembered per link, to avoid sending a peer documents
/// that it already has.
const PEER_DOCUMENT_CACHE_CAPACITY: usize = 1_024;
/// Maximum length in bytes of a document that this node pushes. The rest of the frame is for the
/// envelope.
const MAX_PUSH_LEN: usize = MAX_FRAME_LEN - (4 << 10);
/// Maximum length of an inbound request's id in bytes. A UUID has 36.
const MAX_REQUEST_ID_LEN: usize = 256;

/// The protocol version and the purpose of a new link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkMode {
    V1 { is_sync: bool },
    V2(ConnectKind),
}

/// The version-specific state of a link.
pub(super) enum LinkProtocol {
    V1(Handshake),
    V2(Box<SessionV2>),
}

/// The state of one link.
pub(super) struct LinkState {
    /// The dialled URL, or `None` for an inbound link.
    pub(super) url: Option<String>,
    pub(super) node: Option<Ws2pId>,
    pub(super) protocol: LinkProtocol,
    /// Whether [`Ws2pEvent::Connected`] was emitted.
    pub(super) is_connected: bool,
    /// Whether the link was dialled to an address that the host supplied (WS-12).
    pub(super) is_persistent: bool,
    /// Whether a request has timed out, and no response has arrived since.
    is_silent: bool,
    errors: u8,
    rejection: Option<RejectReason>,
    pending_requests: Vec<(QueryId, Query)>,
    /// Hashes of documents recently sent to or received from the peer.
    known_documents: ExpiringMap<[u8; 32], ()>,
    pub(super) verification_limiter: TokenBucket,
    pub(super) request_limiter: TokenBucket,
}

impl LinkState {
    /// Returns the peer's key if the link is established.
    pub(super) fn key(&self) -> Option<PubKey> {
        self.claimed_key().filter(|_| self.is_connected)
    }

    /// Returns the key that was dialled or that the peer presented. It may not be authenticated
    /// yet.
    pub(super) fn claimed_key(&self) -> Option<PubKey> {
        self.status().key
    }

    pub(super) fn status(&self) -> &HandshakeStatus {
        match &self.protocol {
            LinkProtocol::V1(handshake) => &handshake.status,
            LinkProtocol::V2(session) => session.status(),
        }
    }

    fn is_handshake_done(&self) -> bool {
        match &self.protocol {
            LinkProtocol::V1(handshake) => handshake.is_done(),
            LinkProtocol::V2(session) => session.is_done(),
        }
    }

    pub(super) const fn is_v2(&self) -> bool {
        matches!(self.protocol, LinkProtocol::V2(_))
    }

    pub(super) const fn is_dialled(&self) -> bool {
        self.url.is_some()
    }

    pub(super) fn is_pending_inbound(&self) -> bool {
        self.url.is_none() && !self.is_connected
    }

    /// Returns the identity of the link's peer, or `None` if the link does not count towards the
    /// connection limits.
    pub(super) fn peer(&self) -> Option<LinkPeer> {
        let key = self.key().filter(|_| !self.status().is_for_sync())?;
        Some(LinkPeer {
            key,
            node: self.node,
            is_dialled: self.is_dialled(),
            is_persistent: self.is_persistent,
        })
    }

    /// Returns whether this is a silent inbound link of `key`. Its peer may be a client that only
    /// listens, or may have lost its end. So it stays, but excludes no new inbound link (WS-7).
    fn is_silent_inbound(&self, key: PubKey) -> bool {
        self.is_silent && !self.is_dialled() && self.peer().is_some_and(|peer| peer.key == key)
    }

    /// Returns whether this node sends chain tip announcements (HEADs) on this link. It sends none
    /// on a link that it opened only to download the blockchain (WS-9).
    pub(super) fn wants_heads(&self) -> bool {
        self.is_connected && !self.status().is_local_sync
    }

    /// Returns whether new Duniter documents are pushed on this link. Blockchain download links and
    /// low-bandwidth links get none.
    pub(super) fn wants_documents(&self) -> bool {
        let is_low_bandwidth =
            matches!(&self.protocol, LinkProtocol::V2(session) if session.is_low_bandwidth());
        self.is_connected && !self.status().is_for_sync() && !is_low_bandwidth
    }

    /// Returns the current limit on the length of received frames (WS-2).
    pub(super) fn max_frame_len(&self) -> usize {
        match (
            self.status().is_authenticated,
            self.pending_requests.is_empty(),
        ) {
            (false, _) => MAX_HANDSHAKE_FRAME_LEN,
            (true, true) => MAX_FRAME_LEN,
            (true, false) => MAX_RESPONSE_LEN,
        }
    }

    /// Returns the timeout that applies to this link, given a pair of timeouts for clearnet and for
    /// Tor links.
    fn timeout(&self, timeouts: [Duration; 2]) -> Duration {
        timeouts[usize::from(self.url.as_ref().is_some_and(|url| url.contains(".onion")))]
    }
}

/// Checks whether `candidate` may have a link, given the existing `links` (WS-7, WS-9).
pub(super) fn check_link_access(
    (access, config): (&mut AccessControl, &Ws2pConfig),
    links: &BTreeMap<LinkId, LinkState>,
    now: Instant,
    candidate: LinkPeer,
    is_sync: bool,
) -> Result<(), RejectReason> {
    if access.is_own_node(candidate) {
        return Err(RejectReason::OwnNode);
    }
    if is_sync && candidate.is_dialled {
        return Ok(());
    }
    if is_sync {
        return access.check_sync(
            now,
            &candidate.key,
            links
                .values()
                .filter(|state| state.status().is_peer_sync)
                .count(),
        );
    }

    let policy = if candidate.is_dialled {
        &config.outbound
    } else {
        &config.inbound
    };
    let rivals = links
        .values()
        .filter(|state| candidate.is_dialled || !state.is_silent_inbound(candidate.key));
    access.check(now, policy, candidate, rivals.filter_map(LinkState::peer))
}

impl Ws2p {
    /// Creates a link and starts its handshake timer. If `url` is given, asks the host to dial it.
    pub(super) fn add_link(
        &mut self,
        url: Option<String>,
        key: Option<PubKey>,
        node: Option<Ws2pId>,
        mode: LinkMode,
    ) -> LinkId {
        let link = LinkId(self.next_link);
        self.next_link += 1;

        let protocol = match mode {
            // The challenge is two UUIDs, as in Duniter.
            LinkMode::V1 { is_sync } => LinkProtocol::V1(Handshake::new(
                alloc::format!("{}{}", self.random_uuid(), self.random_uuid()),
                key,
                is_sync,
            )),
            LinkMode::V2(kind) => LinkProtocol::V2(Box::new(self.new_session(key, kind))),
        };

        if let Some(url) = url.clone() {
            self.outbox.push_back(Ws2pAction::Dial { link, url });
        }

        let state = LinkState {
            url,
            node,
            protocol,
            is_connected: false,
            is_persistent: false,
            is_silent: false,
            errors: 0,
            rejection: None,
            pending_requests: Vec::new(),
            known_documents: ExpiringMap::new(DOCUMENT_CACHE_TTL, PEER_DOCUMENT_CACHE_CAPACITY),
            verification_limiter: TokenBucket::new(VERIFICATION_RATE, self.now),
            request_limiter: TokenBucket::new(REQUEST_RATE, self.now),
        };
        self.deadlines.set(
            Ws2pTimer::Link(link),
            Some(self.now + state.timeout(HANDSHAKE_TIMEOUT)),
        );
        self.links.insert(link, state);
        link
    }

    /// Starts the handshake on an open WebSocket. In version 2 the responder waits for the
    /// initiator.
    pub(super) fn start_handshake(&mut self, link: LinkId) {
        let Some(state) = self.links.get(&link) else {
            return;
        };
        self.deadlines.set(
            Ws2pTimer::Link(link),
            Some(self.now + state.timeout(HANDSHAKE_TIMEOUT)),
        );

        match &state.protocol {
            LinkProtocol::V1(handshake) => {
                let connect = handshake.connect_message(&self.signing_context());
                self.send(link, connect.into());
            }
            LinkProtocol::V2(_) if state.is_dialled() => self.open_session(link),
            LinkProtocol::V2(_) => {}
        }
    }

    pub(super) fn send(&mut self, link: LinkId, text: Arc<str>) {
        if self.links.contains_key(&link) {
            self.outbox.push_back(Ws2pAction::Send { link, text });
        }
    }

    // Frames and link lifecycle.

    /// Decodes a version 1 frame and passes it to its handler.
    pub(super) fn dispatch_text(&mut self, link: LinkId, text: &str) {
        let Some(state) = self.links.get(&link) else {
            return;
        };
        let HandshakeStatus {
            is_authenticated,
            is_peer_sync: is_sync,
            ..
        } = *state.status();

        // WS-25: a text frame on a version 2 link is a downgrade.
        if state.is_v2() {
            return self.close_link(link, DisconnectReason::Downgrade, false);
        }
        if text.len() > state.max_frame_len() {
            return self.close_link(link, DisconnectReason::FrameTooLarge, true);
        }

        match frame::decode(text) {
            Err(error) => self.record_error(link, error),
            Ok(V1Message::Auth(message)) => self.handle_auth(link, &message),
            Ok(V1Message::Ignored) => {
                debug!(?link, len = text.len(), "ignoring unrecognised frame")
            }
            Ok(_) if !is_authenticated => self.record_error(link, ProtocolError::NotAuthenticated),
            Ok(V1Message::Request(id, body)) => self.handle_request(link, id, body.as_ref()),
            Ok(V1Message::Response(id, result)) => self.handle_response(link, &id, result),
            // WS-9: the initiator of a sync link must not push.
            Ok(V1Message::Push(_) | V1Message::Heads(_)) if is_sync => {
                self.close_link(link, DisconnectReason::SyncEnded, false)
            }
            Ok(V1Message::Push(body)) => self.handle_push(link, body),
            Ok(V1Message::Heads(heads)) => self.handle_heads(link, heads),
        }
    }

    /// Advances the version 1 handshake of `link` by one message.
    fn handle_auth(&mut self, link: LinkId, message: &AuthMessage) {
        // WS-5: an ACK for one of this node's own challenges would let anybody pose as this node.
        let is_reflected = self.links.values().any(|state| match &state.protocol {
            LinkProtocol::V1(handshake) => handshake.is_reflected_in(message),
            LinkProtocol::V2(_) => false,
        });

        // The access check borrows the other links, so this one is taken out of the table
        // meanwhile.
        let Some(mut state) = self.links.remove(&link) else {
            return;
        };
        let node = state.node;
        let is_persistent = state.is_persistent;
        let is_dialled = state.is_dialled();

        let access = (&mut self.access, &self.config);
        let links = &self.links;
        let now = self.now;
        let check_access = |key: &PubKey, is_sync| {
            if is_reflected {
                return Err(RejectReason::OwnNode);
            }
            check_link_access(
                access,
                links,
                now,
                LinkPeer {
                    key: *key,
                    node,
                    is_dialled,
                    is_persistent,
                },
                is_sync,
            )
        };

        let local = super::SigningContext {
            currency: &self.config.currency,
            key: self.key,
            signer: &*self.signer,
            crypto: &*self.crypto,
        };
        let step = match &mut state.protocol {
            LinkProtocol::V1(handshake) => handshake.handle(&local, message, check_access),
            LinkProtocol::V2(_) => HandshakeStep::Continue,
        };
        self.links.insert(link, state);

        match step {
            HandshakeStep::Reply(text) => self.send(link, text.into()),
            HandshakeStep::Continue => {}
            HandshakeStep::Error(error) => return self.record_error(link, error),
            HandshakeStep::AuthenticationFailed => {
                return self.close_link(link, DisconnectReason::AuthenticationFailed, false);
            }
            HandshakeStep::Rejected(rejection) => return self.reject(link, rejection),
        }
        self.try_establish(link);
    }

    /// If the handshake is complete, marks the link as established, emits the event, and enforces
    /// the link limit.
    pub(super) fn try_establish(&mut self, link: LinkId) {
        let Some(state) = self
            .links
            .get(&link)
            .filter(|state| !state.is_connected && state.is_handshake_done())
        else {
            return;
        };
        let Some(key) = state.claimed_key() else {
            return;
        };
        let is_v2 = state.is_v2();
        let is_dialled = state.is_dialled();
        let is_sync = state.status().is_peer_sync;

        // Concurrent handshakes with one key may all have passed the access check.
        let rivals = self
            .links
            .values()
            .filter(|state| !state.is_silent_inbound(key));
        let mut active_links = rivals.filter_map(LinkState::peer);
        let sync_links = self
            .links
            .values()
            .filter(|state| state.status().is_peer_sync && state.key() == Some(key));
        let is_duplicate = if is_sync {
            sync_links.count() >= MAX_SYNC_LINKS_PER_KEY
        } else {
            // An outbound sync link may coexist with a normal link to the same key.
            let is_same = |peer: LinkPeer| peer.key == key && peer.is_dialled == is_dialled;
            !state.status().is_local_sync && key != self.key && active_links.any(is_same)
        };
        if is_duplicate {
            return self.close_link(link, DisconnectReason::Duplicate, false);
        }

        if let Some(state) = self.links.get_mut(&link) {
            state.is_connected = true;
            state.rejection = None;
        }

        // The handshake's timer becomes the time limit of a sync link, or the keepalive of version
        // 2.
        let lifetime = if is_sync {
            Some(SYNC_LINK_LIFETIME)
        } else {
            is_v2.then_some(IDLE_TIMEOUT / 2)
        };
        self.deadlines.set(
            Ws2pTimer::Link(link),
            lifetime.map(|lifetime| self.now + lifetime),
        );
        if is_sync {
            self.access.sync_clients.insert(self.now, key);
        }

        self.peers.record_connected(link, key);
        self.notify(Ws2pEvent::Connected {
            link,
            key,
            is_dialled,
        });

        if !is_dialled && key != self.key {
            self.close_surplus_silent_link(key);
        }
        self.evict_excess_links(is_dialled, 0);
        if is_v2 {
            self.send_initial_state(link);
        }
    }

    /// Counts a protocol error, and aborts the link at [`MAX_ERRORS`] (WS-3).
    pub(super) fn record_error(&mut self, link: LinkId, error: ProtocolError) {
        let Some(state) = self.links.get_mut(&link) else {
            return;
        };
        state.errors += 1;
        debug!(?link, ?error, count = state.errors, "protocol error");
        if state.errors >= MAX_ERRORS {
            self.close_link(link, DisconnectReason::Protocol(error), true);
        }
    }

    /// Rejects a version 1 peer, by closing the link or by letting its handshake time out.
    fn reject(&mut self, link: LinkId, rejection: RejectReason) {
        debug!(?link, reason = ?rejection, "rejecting peer");
        if self.config.close_rejected {
            return self.close_link(link, DisconnectReason::Rejected(rejection), false);
        }

        // WS-7: like Duniter, send nothing and let the handshake time out.
        if let Some(state) = self.links.get_mut(&link) {
            state.rejection = Some(rejection);
        }
        self.record_error(link, ProtocolError::Rejected);
    }

    /// Handles the link's timer: a handshake timeout, the time limit of a blockchain download, or a
    /// keepalive.
    pub(super) fn handle_link_timeout(&mut self, link: LinkId) {
        let Some(state) = self.links.get(&link) else {
            return;
        };

        let is_connected = state.is_connected;
        if is_connected && !state.status().is_peer_sync {
            return self.keep_alive(link);
        }
        let reason = if is_connected {
            DisconnectReason::SyncEnded
        } else {
            DisconnectReason::Timeout
        };
        self.close_link(link, reason, false);
    }

    /// Tells a WS2P version 2 peer the reason for closing where applicable, asks the host to close
    /// the socket, and removes the link.
    pub(super) fn close_link(&mut self, link: LinkId, reason: DisconnectReason, is_abrupt: bool) {
        if self.links.contains_key(&link) {
            self.send_ko(link, reason);
            self.outbox.push_back(Ws2pAction::Close { link, is_abrupt });
            self.remove_link(link, reason);
        }
    }

    /// Removes a link, fails its pending requests, and emits [`Ws2pEvent::Disconnected`].
    pub(super) fn remove_link(&mut self, link: LinkId, reason: DisconnectReason) {
        let Some(state) = self.links.remove(&link) else {
            return;
        };
        // A rejected peer may disconnect before the timeout. Report the rejection in either case.
        let reason = state.rejection.map_or(reason, DisconnectReason::Rejected);
        debug!(?link, ?reason, "link closed");
        self.deadlines.set(Ws2pTimer::Link(link), None);

        for (query, _) in &state.pending_requests {
            self.deadlines.set(Ws2pTimer::Query(link, *query), None);
            self.notify(Ws2pEvent::Response {
                link,
                query: *query,
                response: Response::NoResponse,
            });
        }

        self.schedule_redial(link, state.claimed_key());
        self.notify(Ws2pEvent::Disconnected {
            link,
            key: state.key(),
            reason,
        });
    }

    // Requests.

    /// Sends a request and starts its timeout. Returns `None` if it cannot be sent on this link.
    pub(super) fn send_query(&mut self, link: LinkId, query: Query) -> Option<QueryId> {
        let mut id = self.random_uuid();
        let state = self.links.get(&link).filter(|state| {
            state.is_connected && state.pending_requests.len() < MAX_PENDING_REQUESTS
        })?;

        if state.is_v2() {
            id = id.to_v2();
            let request = ChainRequest::new(id, query)?;
            self.send_payload(link, Payload::Request(request));
        } else {
            let body = query.to_body()?;
            self.send(link, frame::request(&alloc::format!("{id}"), &body).into());
        }

        let state = self.links.get_mut(&link)?;
        state.pending_requests.push((id, query));
        self.deadlines.set(
            Ws2pTimer::Query(link, id),
            Some(self.now + state.timeout(RESPONSE_TIMEOUT)),
        );
        Some(id)
    }

    /// Fails a request that timed out. A late response counts as a protocol error.
    pub(super) fn handle_request_timeout(&mut self, link: LinkId, query: QueryId) {
        if let Some(state) = self.links.get_mut(&link) {
            state.pending_requests.retain(|(id, _)| *id != query);
            state.is_silent = true;
            debug!(?link, %query, "request timed out");
            self.notify(Ws2pEvent::Response {
                link,
                query,
                response: Response::NoResponse,
            });
        }
    }

    /// Removes and returns the pending request that a received response answers, using the
    /// predicate `matches` on request ids. If no request matches, counts a protocol error against
    /// the peer.
    pub(super) fn complete_request(
        &mut self,
        link: LinkId,
        matches: impl Fn(QueryId) -> bool,
    ) -> Option<(QueryId, Query)> {
        let state = self.links.get_mut(&link)?;
        let Some(index) = state
            .pending_requests
            .iter()
            .position(|(request, _)| matches(*request))
        else {
            self.record_error(link, ProtocolError::UnknownRequest);
            return None;
        };

        let (query, request) = state.pending_requests.swap_remove(index);
        state.is_silent = false;
        self.deadlines.set(Ws2pTimer::Query(link, query), None);
        Some((query, request))
    }

    fn handle_response(&mut self, link: LinkId, id: &str, result: Result<Value, Value>) {
        let Some((query, request)) =
            self.complete_request(link, |request| alloc::format!("{request}") == id)
        else {
            return;
        };
        let response = match result {
            Err(error) => Response::Error(alloc::format!("{error}")),
            Ok(body) => Response::decode(request, body, |kind, mut body| {
                Document::from_value(kind, &mut body, &self.config.currency, &*self.crypto).ok()
            }),
        };
        self.deliver_response(link, query, response);
    }

    /// Reports a peer's response to the host as [`Ws2pEvent::Response`], and stores any signed
    /// endpoint lists (peer documents) in it for peer discovery.
    pub(super) fn deliver_response(&mut self, link: LinkId, query: QueryId, response: Response) {
        if let Response::Documents(documents) = &response {
            for document in documents {
                if let Some(state) = self.links.get_mut(&link) {
                    state.known_documents.insert(self.now, *document.hash());
                }
                self.insert_peer_document(document);
            }
        }

        self.notify(Ws2pEvent::Response {
            link,
            query,
            response,
        });
    }

    /// Charges a response of `bytes` bytes to the link's request rate limit (WS-14).
    pub(super) fn charge_response(&mut self, link: LinkId, bytes: usize) {
        if let Some(state) = self.links.get_mut(&link) {
            state.request_limiter.consume(
                self.now,
                u32::try_from(bytes / RESPONSE_BYTES_PER_TOKEN).unwrap_or(u32::MAX),
            );
        }
    }

    /// Passes a version 1 request to the host, or responds with an error.
    fn handle_request(&mut self, link: LinkId, request: String, body: Option<&Value>) {
        if request.len() > MAX_REQUEST_ID_LEN {
            debug!(
                ?link,
                len = request.len(),
                "dropping request with oversized id"
            );
            return;
        }
        let Some(state) = self.links.get_mut(&link) else {
            return;
        };
        let Some(key) = state.claimed_key() else {
            return;
        };

        let is_nameless = body.is_none_or(|body| body.get("name").is_none());
        if state.status().is_peer_sync && is_nameless {
            return self.close_link(link, DisconnectReason::SyncEnded, false);
        }

        let query = if state.request_limiter.try_consume(self.now) {
            Query::decode(body.unwrap_or(&Value::Null))
        } else {
            debug!(?link, "refusing request over the rate limit");
            Err(Reply::Error(frame::quoted("Too many requests")))
        };
        match query {
            Ok(query) => self.outbox.push_back(Ws2pAction::HandleRequest {
                link,
                key,
                request,
                query,
            }),
            Err(reply) => self.reply(self.now, link, &request, &reply),
        }
    }

    // Documents.

    fn handle_push(&mut self, link: LinkId, mut body: Map<String, Value>) {
        // WS-15: the JSON key determines the kind, not `name`.
        let found = DocumentKind::ALL
            .into_iter()
            .find_map(|kind| Some((kind, body.remove(kind.json_key())?)));
        if let Some((kind, value)) = found {
            return self.handle_document(link, kind, value);
        }

        match body.get("heads").map(Value::as_array) {
            Some(Some(heads)) if !heads.is_empty() => {
                self.handle_heads(
                    link,
                    heads
                        .iter()
                        .filter_map(|head| RawHead::deserialize(head).ok()),
                );
            }
            // WS-17: `heads` is empty or not an array.
            Some(_) => self.record_invalid_document(link, sha256(&[b"heads"])),
            None => debug!(?link, "ignoring push of unknown kind"),
        }
    }

    /// Verifies a pushed document, and reports it to the host if it is new.
    pub(super) fn handle_document(&mut self, link: LinkId, kind: DocumentKind, mut value: Value) {
        let Some(state) = self.links.get_mut(&link) else {
            return;
        };
        if !state.verification_limiter.try_consume(self.now) {
            debug!(
                ?link,
                ?kind,
                "dropping document over the verification rate limit"
            );
            return;
        }

        let currency = &self.config.currency;
        let document = match Document::from_value(kind, &mut value, currency, &*self.crypto) {
            Ok(document) => document,
            Err(error) => {
                debug!(?link, ?kind, %error, "dropping invalid document");
                let hash = sha256(&[alloc::format!("{value}").as_bytes()]);
                return self.record_invalid_document(link, hash);
            }
        };

        // Padding in unsigned fields leaves the hash unchanged, so this must not count as seen.
        if kind == DocumentKind::Peer && document.json().len() > MAX_PEER_DOCUMENT_LEN {
            debug!(?link, "dropping oversized peer document");
            return;
        }

        state.known_documents.insert(self.now, *document.hash());
        // WS-16: duplicates are normal, because Duniter also relays a document back to its sender.
        if self.seen_documents.insert(self.now, *document.hash())
            && (kind != DocumentKind::Peer || self.insert_peer_document(&document))
        {
            self.notify(Ws2pEvent::Document { link, document });
        } else {
            trace!(?link, ?kind, "dropping duplicate or unneeded document");
        }
    }

    /// Pushes a document to each peer that is not known to have it (WS-16).
    pub(super) fn broadcast_document(&mut self, document: &Document) {
        self.seen_documents.insert(self.now, *document.hash());

        // WS-16: a peer would close the link. It requests such a block when it gets the HEAD.
        if document.json().len() > MAX_PUSH_LEN {
            return;
        }

        let name = document.kind().name();
        let key = document.kind().json_key();
        let text: Arc<str> = frame::push(name, key, document.json()).into();
        let mut v2_links = Vec::new();
        for (link, state) in &mut self.links {
            if !state.wants_documents() || !state.known_documents.insert(self.now, *document.hash())
            {
                continue;
            }
            if state.is_v2() {
                v2_links.push(*link);
            } else {
                self.outbox.push_back(Ws2pAction::Send {
                    link: *link,
                    text: text.clone(),
                });
            }
        }

        if let Some(payload) = Payload::from_document(document) {
            self.send_payload_to(v2_links, payload);
        }
    }

    /// Counts an invalid document against the peer that sent it, not against its issuer, and bans
    /// the peer at [`BAN_THRESHOLD`] (WS-17).
    pub(super) fn record_invalid_document(&mut self, link: LinkId, document: [u8; 32]) {
        let Some(key) = self.links.get(&link).and_then(LinkState::claimed_key) else {
            return;
        };

        let count = self.invalid_documents.entry(self.now, (key, document));
        *count = count.saturating_add(1);
        if *count >= BAN_THRESHOLD && key != self.key {
            warn!(
                ?link,
                ?key,
                "banning peer for repeating an invalid document"
            );
            self.access.banned.insert(self.now, key);

            let links: Vec<LinkId> = self
                .links
                .iter()
                .filter(|(_, state)| state.claimed_key() == Some(key))
                .map(|(link, _)| *link)
                .collect();
            for link in links {
                self.close_link(link, DisconnectReason::Banned, false);
            }
        }
    }

    // Link limits.

    /// Lets `key` keep one silent link beside its new inbound link, or none if there is no room for
    /// both. Otherwise one key could take all slots (WS-7).
    fn close_surplus_silent_link(&mut self, key: PubKey) {
        let peers = self.links.values().filter_map(LinkState::peer);
        let inbound = peers.filter(|peer| !peer.is_dialled && peer.key != self.key);
        let has_room = inbound.count() <= self.config.inbound.max_links;

        let mut silent = self
            .links
            .iter()
            .filter(|(_, state)| state.is_silent_inbound(key));
        if let Some((&link, _)) = silent.nth(usize::from(has_room)) {
            self.close_link(link, DisconnectReason::Duplicate, false);
        }
    }

    /// Closes inbound or outbound links until `spare` connection slots are free. Links to the
    /// lowest-priority peers are closed first, and among those the newest (WS-8). Persistent links
    /// are never closed (WS-12).
    pub(super) fn evict_excess_links(&mut self, is_dialled: bool, spare: usize) {
        let policy = if is_dialled {
            &self.config.outbound
        } else {
            &self.config.inbound
        };
        let others = self
            .links
            .iter()
            .filter_map(|(link, state)| Some((*link, state.peer()?)));
        let mut ranked: Vec<(u8, LinkId)> = others
            .filter(|(_, peer)| peer.is_dialled == is_dialled && peer.key != self.key)
            .map(|(link, peer)| (self.access.priority(policy, &peer.key), link))
            .collect();
        ranked.sort_unstable_by_key(|(priority, link)| (*priority, core::cmp::Reverse(*link)));

        let excess = (ranked.len() + spare).saturating_sub(policy.max_links);
        ranked.retain(|(_, link)| !self.links[link].is_persistent);
        for (_, link) in ranked.into_iter().take(excess) {
            self.close_link(link, DisconnectReason::Evicted, false);
        }
    }
}

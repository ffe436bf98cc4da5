//! Connects WS2P version 2 sessions to the node's links, its table of chain tip announcements, and
//! its table of known peers (WS-22).

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use interbot::LinkId;
use interbot::internal::crypto::sha256;
use interbot::macros::{debug, trace};

use super::IDLE_TIMEOUT;
use super::card::PeerCard;
use super::head::{HeadV2, HeadV3};
use super::message::{Envelope, OkMessage, Payload, SecretFlags, VERSION};
use super::negotiation::{ConnectKind, KoReason, NegotiationStep};
use super::request::{ChainRequest, ReqRes, ReqResBody, RequestBody, SyncTarget};
use super::session::{DecodedFrame, SessionV2};
use crate::access::{LinkPeer, RejectReason};
use crate::document::{Document, DocumentKind};
use crate::frame::{ProtocolError, parse_json};
use crate::handshake::SigningContext;
use crate::head::SignedHead;
use crate::links::{LinkProtocol, check_link_access};
use crate::peers::MAX_PEER_AGE;
use crate::query::{BlockSource, MAX_BODY_LEN, Query, Reply};
use crate::text::{PubKey, Ws2pId};
use crate::{DisconnectReason, Ws2p, Ws2pAction, Ws2pEvent, Ws2pTimer};

/// Maximum number of items in one gossip message, where an item is a peer's signed endpoint list or
/// a chain tip announcement. A card of empty lines takes 16 KiB as bincode, so the frame stays
/// within the limit of WS-2.
const MAX_ITEMS_PER_MESSAGE: usize = 50;

impl Ws2p {
    // Entry points for the version-independent code.

    /// Returns the role that this node declares in the handshake when it dials a peer for gossip:
    /// server if this node advertises an address at which it listens, and client otherwise.
    pub(crate) fn connect_kind(&self) -> ConnectKind {
        let is_listening = self
            .config
            .v2
            .as_ref()
            .is_some_and(|v2| !v2.endpoints.is_empty());
        if is_listening {
            ConnectKind::Server
        } else {
            ConnectKind::Client
        }
    }

    pub(crate) fn new_session(&mut self, key: Option<PubKey>, kind: ConnectKind) -> SessionV2 {
        let mut challenge = [0; 32];
        self.random.fill(&mut challenge);
        let is_plaintext = self.config.v2.as_ref().and_then(|v2| match kind {
            // The initiator's first frame decides.
            ConnectKind::Incoming if v2.accept_plaintext => None,
            ConnectKind::Incoming => Some(false),
            _ => Some(v2.dial_plaintext),
        });
        SessionV2::new(
            &*self.crypto,
            (self.random.secret(), challenge),
            (key, kind),
            is_plaintext,
            self.now,
        )
    }

    /// Sends the first frame on an outbound WS2P version 2 link. On an encrypted link it starts the
    /// handshake of the encryption layer (PKSTL), and on a plaintext link it starts the WS2P
    /// handshake.
    pub(crate) fn open_session(&mut self, link: LinkId) {
        let Some((local, session)) = self.session(link) else {
            return;
        };
        match session.pkstl_connect(&local) {
            Some(frame) => self.send_binary(link, frame),
            None if session.is_open() => self.send_connect(link),
            None => {}
        }
    }

    /// Tells the peer in a KO message why its link is being closed, if `reason` has a wire code
    /// (WS-28). Has no effect on a WS2P version 1 link.
    pub(crate) fn send_ko(&mut self, link: LinkId, reason: DisconnectReason) {
        if let Some(number) = KoReason::code_for(reason) {
            self.send_payload(link, Payload::Ko(number));
        }
    }

    /// Closes the link if it has been idle for [`IDLE_TIMEOUT`], and otherwise sends a keepalive
    /// (WS-29).
    pub(crate) fn keep_alive(&mut self, link: LinkId) {
        let now = self.now;
        let Some((_, session)) = self.session(link) else {
            return;
        };
        if session.last_received + IDLE_TIMEOUT <= now {
            return self.close_link(link, DisconnectReason::Timeout, false);
        }

        self.deadlines
            .set(Ws2pTimer::Link(link), Some(now + IDLE_TIMEOUT / 2));
        self.send_payload(
            link,
            Payload::Request(ChainRequest {
                id: 0,
                body: RequestBody::EmptyRequest,
            }),
        );
    }

    /// Performs the initial exchange on a newly established WS2P version 2 link. Stores the peer's
    /// advertised endpoints, and sends it all known peer endpoints and chain tip announcements. If
    /// the link was opened to download specific blocks, requests them.
    pub(crate) fn send_initial_state(&mut self, link: LinkId) {
        let Some((_, session)) = self.session(link) else {
            return;
        };
        let card = session.negotiation.card.take();
        let kind = session.negotiation.kind;
        self.handle_cards(link, card.into_iter().collect());

        if self
            .links
            .get(&link)
            .is_some_and(|state| state.wants_heads())
        {
            let cards: Vec<PeerCard> = self
                .peers
                .v2
                .values()
                .map(|known| known.card.clone())
                .collect();
            self.send_cards(Vec::from([link]), &cards);

            let heads = self
                .heads
                .entries
                .values()
                .map(|entry| entry.head.clone())
                .collect();
            self.send_heads(Vec::from([link]), heads);
        }

        if let ConnectKind::Chunk(last) = kind {
            self.send_query(link, Query::Chunk { last });
        }
    }

    /// Sends chain tip announcements (HEADs) on WS2P version 2 links, at most
    /// [`MAX_ITEMS_PER_MESSAGE`] per message.
    pub(crate) fn send_heads(&mut self, links: Vec<LinkId>, heads: Vec<Arc<SignedHead>>) {
        for heads in heads.chunks(MAX_ITEMS_PER_MESSAGE) {
            let heads_v3: Vec<HeadV3> = heads.iter().filter_map(|head| HeadV3::new(head)).collect();
            let heads_v2: Vec<HeadV2> = heads.iter().filter_map(|head| HeadV2::new(head)).collect();
            if !heads_v3.is_empty() {
                self.send_payload_to(links.clone(), Payload::HeadsV3(heads_v3));
            }
            if !heads_v2.is_empty() {
                self.send_payload_to(links.clone(), Payload::HeadsV2(heads_v2));
            }
        }
    }

    // Frames.

    /// Decodes a version 2 frame and passes it to its handler.
    pub(crate) fn dispatch_binary(&mut self, link: LinkId, bytes: &[u8]) {
        let Some(state) = self.links.get(&link).filter(|state| state.is_v2()) else {
            debug!(?link, "ignoring binary frame outside a version 2 link");
            return;
        };
        if bytes.len() > state.max_frame_len() {
            return self.close_link(link, DisconnectReason::FrameTooLarge, true);
        }

        let now = self.now;
        let is_dialled = state.is_dialled();
        let Some((local, session)) = self.session(link) else {
            return;
        };
        session.last_received = now;
        let was_open = session.is_open();
        match session.decode(&local, bytes) {
            Ok(DecodedFrame::Handshake(replies)) => {
                let has_opened = is_dialled && !was_open && session.is_open();
                for reply in replies {
                    self.send_binary(link, reply);
                }
                if has_opened {
                    self.send_connect(link);
                }
            }
            Ok(DecodedFrame::Message(message)) => self.handle_envelope(link, *message),
            Ok(DecodedFrame::Malformed) => self.record_error(link, ProtocolError::Malformed),
            Err(reason) => self.close_link(link, reason, false),
        }
    }

    /// Checks the protocol version, the Duniter currency and the sender in the envelope of a
    /// received message, and dispatches the payload.
    fn handle_envelope(&mut self, link: LinkId, message: Envelope) {
        let Some(state) = self.links.get(&link) else {
            return;
        };
        let key = PubKey::from(message.issuer_pubkey);

        // WS-25: refuse a downgrade.
        if message.version != VERSION {
            return self.close_link(link, DisconnectReason::Downgrade, false);
        }
        if message.currency_name != self.config.currency {
            return self.close_link(
                link,
                DisconnectReason::Rejected(RejectReason::CurrencyMismatch),
                false,
            );
        }
        if state.claimed_key().is_some_and(|expected| expected != key) {
            return self.close_link(
                link,
                DisconnectReason::Rejected(RejectReason::KeyMismatch),
                false,
            );
        }

        let is_connected = state.is_connected;
        let is_peer_sync = state.status().is_peer_sync;
        match message.payload {
            payload @ (Payload::Connect(_)
            | Payload::Ack(_)
            | Payload::SecretFlags(_)
            | Payload::Ok(_)
            | Payload::Ko(_)) => {
                self.negotiate(link, (key, Ws2pId(message.issuer_node_id)), payload)
            }

            _ if !is_connected => self.close_link(
                link,
                DisconnectReason::Protocol(ProtocolError::NotAuthenticated),
                false,
            ),
            Payload::Request(request) => self.handle_v2_request(link, key, request),
            Payload::ReqRes(response) => self.handle_v2_response(link, response),

            // WS-9: the initiator of a sync link must not push.
            _ if is_peer_sync => self.close_link(link, DisconnectReason::SyncEnded, false),
            Payload::Peers(cards) => self.handle_cards(link, cards),
            Payload::HeadsV2(heads) => {
                self.handle_v2_heads(link, heads.iter().map(HeadV2::to_head))
            }
            Payload::HeadsV3(heads) => {
                let currency = self.config.currency.clone();
                let heads = heads.iter().filter(|head| head.currency_name == currency);
                self.handle_v2_heads(link, heads.filter_map(HeadV3::to_head));
            }
            Payload::Blocks(texts) => self.handle_v2_documents(link, DocumentKind::Block, &texts),
            Payload::PendingIdentities(texts) => {
                self.handle_v2_documents(link, DocumentKind::Identity, &texts)
            }
            Payload::PendingMemberships(texts) => {
                self.handle_v2_documents(link, DocumentKind::Membership, &texts)
            }
            Payload::PendingCerts(texts) => {
                self.handle_v2_documents(link, DocumentKind::Certification, &texts)
            }
            Payload::PendingTxs(texts) => {
                self.handle_v2_documents(link, DocumentKind::Transaction, &texts)
            }
            // As in version 1, revocations are only fetched with pending identities.
            Payload::PendingRevocations(_) => trace!(?link, "ignoring pushed revocations"),
        }
    }

    fn handle_v2_heads(&mut self, link: LinkId, heads: impl Iterator<Item = SignedHead>) {
        let heads: Vec<SignedHead> = heads.collect();
        self.handle_heads(link, heads.iter().map(SignedHead::as_raw));
    }

    fn handle_v2_documents(&mut self, link: LinkId, kind: DocumentKind, texts: &[String]) {
        for text in texts {
            self.handle_document(link, kind, parse_json(text).unwrap_or_default());
        }
    }

    // Handshake.

    /// Advances the version 2 handshake of `link` by one message.
    fn negotiate(&mut self, link: LinkId, (key, node): (PubKey, Ws2pId), payload: Payload) {
        let features = self.features();

        // The access check borrows the other links, so this one is taken out of the table
        // meanwhile.
        let Some(mut state) = self.links.remove(&link) else {
            return;
        };
        let is_dialled = state.is_dialled();
        let is_persistent = state.is_persistent;
        let is_expected = !is_dialled || state.node.is_none_or(|expected| expected == node);

        let access = (&mut self.access, &self.config);
        let links = &self.links;
        let now = self.now;
        let check_access = |is_sync| {
            let candidate = LinkPeer {
                key,
                node: Some(node),
                is_dialled,
                is_persistent,
            };
            if is_expected {
                check_link_access(access, links, now, candidate, is_sync)
            } else {
                Err(RejectReason::KeyMismatch)
            }
        };

        let next = match &mut state.protocol {
            LinkProtocol::V2(session) => {
                session
                    .negotiation
                    .handle((key, features), payload, check_access)
            }
            LinkProtocol::V1(_) => Err(DisconnectReason::Downgrade),
        };
        state.node = Some(node);
        self.links.insert(link, state);

        match next {
            Ok(NegotiationStep::SendAck(challenge)) => {
                if !is_dialled {
                    self.send_connect(link);
                }
                self.send_payload(link, Payload::Ack(challenge));
            }
            Ok(NegotiationStep::SendOk) => self.send_ok(link, None),
            // WS-31: ask the host which chunks to announce.
            Ok(NegotiationStep::SendSyncTarget(last)) => {
                let query = Query::SyncTarget { last };
                self.outbox.push_back(Ws2pAction::HandleRequest {
                    link,
                    key,
                    request: String::new(),
                    query,
                });
            }
            Ok(NegotiationStep::Confirmed) => self.try_establish(link),
            Ok(NegotiationStep::ConfirmedWithTarget(target)) => {
                self.try_establish(link);
                if self
                    .links
                    .get(&link)
                    .is_none_or(|state| !state.is_connected)
                {
                    return self.close_link(
                        link,
                        DisconnectReason::Protocol(ProtocolError::UnexpectedMessage),
                        false,
                    );
                }
                let target = target.unwrap_or_else(SyncTarget::empty);
                self.notify(Ws2pEvent::SyncTarget { link, target });
            }
            // WS-26: CONNECT tells the initiator whom it has reached, and so why it is rejected.
            Err(
                reason @ DisconnectReason::Rejected(
                    RejectReason::AlreadyLinked | RejectReason::OwnNode,
                ),
            ) if !is_dialled => {
                self.send_connect(link);
                self.close_link(link, reason, false);
            }
            Err(reason) => self.close_link(link, reason, false),
        }
    }

    fn send_connect(&mut self, link: LinkId) {
        let features = self.features();
        let card = self.own_card();
        let Some((_, session)) = self.session(link) else {
            return;
        };
        let connect = session.negotiation.connect(features, card);
        self.send_payload(link, connect);
    }

    /// Sends OK, the final handshake message, unless it was already sent. A node in low-bandwidth
    /// mode first sends the normally optional SECRET_FLAGS handshake message, because the Dunitrust
    /// implementation waits for both.
    fn send_ok(&mut self, link: LinkId, target: Option<SyncTarget>) {
        let Some((_, session)) = self.session(link) else {
            return;
        };
        if core::mem::replace(&mut session.negotiation.ok_sent, true) {
            return;
        }

        if self
            .config
            .v2
            .as_ref()
            .is_some_and(|v2| v2.is_low_bandwidth)
        {
            let flags = Vec::from([SecretFlags::LOW_FLOW_DEMAND]);
            self.send_payload(
                link,
                Payload::SecretFlags(SecretFlags {
                    flags,
                    member_proof: None,
                }),
            );
        }

        self.send_payload(
            link,
            Payload::Ok(OkMessage {
                prefix: None,
                sync_target: target,
            }),
        );
        self.try_establish(link);
    }

    // Requests.

    fn handle_v2_request(
        &mut self,
        link: LinkId,
        key: PubKey,
        ChainRequest { id, body }: ChainRequest,
    ) {
        let is_within_limit = self
            .links
            .get_mut(&link)
            .is_some_and(|state| state.request_limiter.try_consume(self.now));
        if !is_within_limit {
            debug!(?link, "refusing request over the rate limit");
            let error = ReqResBody::BadRequest("Too many requests".into());
            return self.send_v2_response(link, id, error);
        }

        match body.to_query() {
            None => self.send_v2_response(link, id, ReqResBody::EmptyResponse),
            Some(query) => {
                self.outbox.push_back(Ws2pAction::HandleRequest {
                    link,
                    key,
                    request: id.to_string(),
                    query,
                });
            }
        }
    }

    fn send_v2_response(&mut self, link: LinkId, id: u32, body: ReqResBody) {
        self.send_payload(link, Payload::ReqRes(ReqRes { id, body }));
    }

    pub(crate) fn reply_from_store_v2(
        &mut self,
        link: LinkId,
        request: &str,
        query: Query,
        store: &impl BlockSource,
    ) {
        if let Ok(id) = request.parse() {
            let response = ReqResBody::from_store(query, store);
            let bytes = match &response {
                ReqResBody::Chunk(blocks) => blocks.iter().map(String::len).sum::<usize>(),
                // Charge 4 KiB per hash, because the store may have to read each block.
                ReqResBody::BlocksHashs(hashes) => hashes.len() << 12,
                // The store lists all pending identities, however few the peer has asked for.
                ReqResBody::WotPool { .. } => MAX_BODY_LEN,
                _ => 0,
            };
            self.charge_response(link, bytes);
            return self.send_v2_response(link, id, response);
        }

        // WS-31: a request without a numeric id is the sync target of a handshake.
        let peer = self
            .session(link)
            .and_then(|(_, session)| session.negotiation.peer_kind);
        match peer.map(|kind| SyncTarget::from_store(store, kind)) {
            Some(Some(target)) => self.send_ok(link, Some(target)),
            Some(None) => self.close_link(link, DisconnectReason::OtherBranch, false),
            None => {}
        }
    }

    pub(crate) fn reply_v2(&mut self, link: LinkId, request: &str, reply: &Reply) {
        match request.parse() {
            Ok(id) => self.send_v2_response(link, id, ReqResBody::from_reply(reply)),
            Err(_) => self.send_ok(link, None),
        }
    }

    fn handle_v2_response(&mut self, link: LinkId, ReqRes { id, body }: ReqRes) {
        // WS-29: the response to a keepalive.
        if id == 0 {
            return;
        }
        let Some((query, request)) = self.complete_request(link, |request| request.0 == id.into())
        else {
            return;
        };

        let currency = &self.config.currency;
        let crypto = &*self.crypto;
        let read =
            |text: &str| Document::from_json(DocumentKind::Block, text, currency, crypto).ok();
        let response = body.into_response(request, read);
        self.deliver_response(link, query, response);
    }

    // Peer cards.

    /// Verifies and stores new peer cards (signed endpoint lists), relays them, and considers their
    /// nodes for dialling (WS-33).
    fn handle_cards(&mut self, link: LinkId, cards: Vec<PeerCard>) {
        let mut new = Vec::new();
        let now = self.now;
        let local = (self.key, self.config.node);
        let max_created_on = self.heads.current.map_or(u64::MAX, |newest| {
            newest.number.saturating_add(MAX_PEER_AGE)
        });

        for card in cards.into_iter().filter(|card| card.node() != local) {
            let node = card.node();
            let created_on = u64::from(card.created_on());
            let stored = self
                .peers
                .v2
                .get(&node)
                .map(|known| u64::from(known.card.created_on()));
            // A card dated in the future must not replace another, or one key could cause unlimited
            // gossip.
            let is_known =
                stored.is_some_and(|stored| stored >= created_on || created_on > max_created_on);
            if is_known || self.is_too_old(created_on) {
                trace!(?link, ?node, "dropping duplicate or outdated peer card");
                continue;
            }

            // Charge for the card's own signature and for each certifier's.
            let signatures = 1 + card.certifiers().count() as u32;
            let is_within_limit = self.links.get_mut(&link).is_some_and(|state| {
                state
                    .verification_limiter
                    .consume(now, signatures)
                    .is_none()
            });
            if !is_within_limit {
                debug!(
                    ?link,
                    "dropping peer cards over the verification rate limit"
                );
                break;
            }

            if !self.has_card_capacity(&card) {
                debug!(?link, ?node, "dropping peer card: peer table is full");
                continue;
            }

            if card.verify(&self.config.currency, &*self.crypto) {
                let card = card.canonicalize();
                self.store_card(card.clone());
                new.push(card);
            } else {
                debug!(?link, ?node, "dropping invalid peer card");
                self.record_invalid_document(link, sha256(&[card.signed_text().as_bytes()]));
            }
        }

        self.send_cards(self.card_recipients(Some(link)), &new);
        for card in &new {
            self.dial_peers(Some(card.node().0));
        }
    }

    /// Returns whether a peer's endpoint list that was signed at blockchain height `number` has
    /// expired. One signed at height 0 never expires.
    fn is_too_old(&self, number: u64) -> bool {
        number > 0
            && self
                .heads
                .current
                .is_some_and(|current| number + MAX_PEER_AGE < current.number)
    }

    /// Returns this node's peer card (signed endpoint list), and signs a new one before peers would
    /// consider it expired. Returns `None` if the node has no WS2P version 2 endpoint.
    fn own_card(&mut self) -> Option<PeerCard> {
        let v2 = self
            .config
            .v2
            .as_ref()
            .filter(|v2| !v2.endpoints.is_empty())?;

        let newest = self.heads.current.map_or(0, |current| current.number);
        let is_fresh = |card: &PeerCard| {
            let created_on = u64::from(card.created_on());
            created_on == newest || (created_on > 0 && created_on + MAX_PEER_AGE / 2 > newest)
        };
        if let Some(card) = &self.peers.own_card
            && is_fresh(card)
        {
            return Some(card.clone());
        }

        let currency = &self.config.currency;
        let local = (self.key, self.config.node);
        let card = PeerCard::sign(
            &*self.signer,
            currency,
            local,
            newest,
            &v2.endpoints,
            &v2.certifiers,
        );
        Some(self.peers.own_card.insert(card).clone())
    }

    /// Renews this node's peer card (signed endpoint list) before it expires, and sends it to all
    /// peers if it changed.
    pub(crate) fn renew_card(&mut self) {
        let before = self.peers.own_card.clone();
        let own = self.own_card();
        if own != before {
            self.send_cards(self.card_recipients(None), own.as_slice());
        }
    }

    /// Returns the links, other than `except`, to which new peer cards (signed endpoint lists) are
    /// relayed.
    fn card_recipients(&self, except: Option<LinkId>) -> Vec<LinkId> {
        let recipients = self.links.iter().filter(|(link, state)| {
            state.is_v2() && state.wants_documents() && Some(**link) != except
        });
        recipients.map(|(link, _)| *link).collect()
    }

    fn send_cards(&mut self, links: Vec<LinkId>, cards: &[PeerCard]) {
        for cards in cards.chunks(MAX_ITEMS_PER_MESSAGE) {
            self.send_payload_to(links.clone(), Payload::Peers(cards.into()));
        }
    }

    // Sending.

    fn features(&self) -> u8 {
        self.config.v2.as_ref().map_or(0, |v2| v2.features)
    }

    fn session(&mut self, link: LinkId) -> Option<(SigningContext<'_>, &mut SessionV2)> {
        let local = SigningContext {
            currency: &self.config.currency,
            key: self.key,
            signer: &*self.signer,
            crypto: &*self.crypto,
        };
        match &mut self.links.get_mut(&link)?.protocol {
            LinkProtocol::V2(session) => Some((local, session)),
            LinkProtocol::V1(_) => None,
        }
    }

    pub(crate) fn send_payload(&mut self, link: LinkId, payload: Payload) {
        self.send_payload_to(Vec::from([link]), payload);
    }

    /// Sends a WS2P version 2 message on each of `links`, encoding it separately for each link.
    pub(crate) fn send_payload_to(&mut self, links: Vec<LinkId>, payload: Payload) {
        let message = Envelope {
            version: VERSION,
            currency_name: self.config.currency.clone(),
            issuer_node_id: self.config.node.0,
            issuer_pubkey: self.key.into(),
            payload,
        };

        for link in links {
            if let Some(bytes) = self
                .session(link)
                .and_then(|(local, session)| session.encode(&local, &message))
            {
                self.send_binary(link, bytes);
            }
        }
    }

    fn send_binary(&mut self, link: LinkId, bytes: Vec<u8>) {
        self.outbox.push_back(Ws2pAction::SendBinary {
            link,
            bytes: bytes.into(),
        });
    }
}

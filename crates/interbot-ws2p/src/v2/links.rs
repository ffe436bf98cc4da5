//! Links of version 2 among the others of a node.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde_json::Value;

use super::super::access::{Holder, Rejection};
use super::super::document::{Document, DocumentKind};
use super::super::frame::ProtocolError;
use super::super::handshake::Signatory;
use super::super::head::SignedHead;
use super::super::links::{Conversation, admit};
use super::super::peers::{MAX_AGE, MAX_NODES, NewerCard};
use super::super::query::{BlockSource, Query, Reply};
use super::super::text::{PubKey, Ws2pId};
use super::super::{LinkEnd, Ws2p, Ws2pAction, Ws2pEvent, Ws2pTimer};
use super::IDLE;
use super::card::PeerCard;
use super::head::{HeadV2, HeadV3};
use super::message::{Accepted, Envelope, Payload, SecretFlags, VERSION};
use super::negotiation::{ConnectKind, KoReason, Next};
use super::request::{ChainRequest, ReqRes, ReqResBody, RequestBody, SyncTarget};
use super::session::{Opened, SessionV2};
use interbot::LinkId;
use interbot::crypto::sha256;

/// Cards or HEADs in one message: no frame comes near its limit.
const AT_ONCE: usize = 100;

impl Ws2p {
    // ---- what version 1 calls ----

    /// What this node dials for: whoever cannot be dialled says so.
    pub(crate) fn kind(&self) -> ConnectKind {
        let is_served = self
            .config
            .v2
            .as_ref()
            .is_some_and(|v2| !v2.endpoints.is_empty());
        if is_served {
            ConnectKind::Server
        } else {
            ConnectKind::Client
        }
    }

    pub(crate) fn new_session(&mut self, key: Option<PubKey>, kind: ConnectKind) -> SessionV2 {
        let mut challenge = [0; 32];
        self.random.fill(&mut challenge);
        let is_clear = self.config.v2.as_ref().and_then(|v2| match kind {
            // Whoever dials chooses.
            ConnectKind::Incoming if v2.takes_clear => None,
            ConnectKind::Incoming => Some(false),
            _ => Some(v2.dials_in_clear),
        });
        SessionV2::new(
            &*self.crypto,
            (self.random.secret(), challenge),
            (key, kind),
            is_clear,
            self.now,
        )
    }

    /// Whoever dials speaks first.
    pub(crate) fn open_session(&mut self, link: LinkId) {
        let Some((me, session)) = self.session(link) else {
            return;
        };
        match session.hello(&me) {
            Some(hello) => self.send_binary(link, hello),
            None if session.is_open() => self.say_connect(link),
            None => {}
        }
    }

    /// Tells a peer why its link ends, if there is a number for that.
    pub(crate) fn say_why(&mut self, link: LinkId, why: LinkEnd) {
        if let Some(number) = KoReason::of(why) {
            self.say(link, Payload::Ko(number));
        }
    }

    /// Nothing came for a while: asks whether the peer is there, and gives it up when nothing comes for as long again.
    pub(crate) fn keep_alive(&mut self, link: LinkId) {
        let now = self.now;
        let Some((_, session)) = self.session(link) else {
            return;
        };
        if session.heard + IDLE <= now {
            return self.cut(link, LinkEnd::Timeout, false);
        }
        self.deadlines
            .set(Ws2pTimer::Link(link), Some(now + IDLE / 2));
        self.say(
            link,
            Payload::Request(ChainRequest {
                id: 0,
                body: RequestBody::EmptyRequest,
            }),
        );
    }

    /// Both sides know each other: tells where nodes are, and what they said last.
    pub(crate) fn share(&mut self, link: LinkId) {
        let Some((_, session)) = self.session(link) else {
            return;
        };
        let (card, kind) = (session.negotiation.card.take(), session.negotiation.kind);
        self.take_cards(link, card.into_iter().collect());
        if self.ties.get(&link).is_some_and(|tie| tie.takes_heads()) {
            let cards: Vec<PeerCard> = self
                .peers
                .newer
                .values()
                .map(|known| known.card.clone())
                .collect();
            self.say_cards(Vec::from([link]), &cards);
            let heads = self
                .heads
                .kept
                .values()
                .map(|kept| kept.head.clone())
                .collect();
            self.say_heads(Vec::from([link]), heads);
        }
        if let ConnectKind::Chunk(last) = kind {
            self.send_query(link, Query::Chunk { last });
        }
    }

    pub(crate) fn say_heads(&mut self, links: Vec<LinkId>, heads: Vec<Arc<SignedHead>>) {
        for heads in heads.chunks(AT_ONCE) {
            let newer: Vec<HeadV3> = heads.iter().filter_map(|head| HeadV3::new(head)).collect();
            let older: Vec<HeadV2> = heads.iter().filter_map(|head| HeadV2::new(head)).collect();
            if !newer.is_empty() {
                self.say_all(links.clone(), Payload::HeadsV3(newer));
            }
            if !older.is_empty() {
                self.say_all(links.clone(), Payload::HeadsV2(older));
            }
        }
    }

    // ---- frames ----

    pub(crate) fn take_binary(&mut self, link: LinkId, bytes: &[u8]) {
        let Some(tie) = self.ties.get_mut(&link).filter(|tie| tie.is_v2()) else {
            return;
        };
        if bytes.len() > tie.max_frame() {
            return self.cut(link, LinkEnd::TooLong, true);
        }
        let (now, is_dialled) = (self.now, tie.is_dialled());
        // Each frame has something to check.
        if !tie.checks.try_take(now) {
            return;
        }
        let Some((me, session)) = self.session(link) else {
            return;
        };
        session.heard = now;
        let was_open = session.is_open();
        match session.read(&me, bytes) {
            Ok(Opened::Layer(replies)) => {
                let begins = is_dialled && !was_open && session.is_open();
                replies
                    .into_iter()
                    .for_each(|reply| self.send_binary(link, reply));
                if begins {
                    self.say_connect(link);
                }
            }
            Ok(Opened::Message(message)) => self.take_message(link, *message),
            Ok(Opened::Unreadable) => self.count(link, ProtocolError::Unreadable),
            Err(why) => self.cut(link, why, false),
        }
    }

    fn take_message(&mut self, link: LinkId, message: Envelope) {
        let Some(tie) = self.ties.get(&link) else {
            return;
        };
        let key = PubKey::from(message.issuer_pubkey);
        if message.version != VERSION {
            return self.cut(link, LinkEnd::Downgrade, false);
        }
        if message.currency_name != self.config.currency {
            return self.cut(link, LinkEnd::Refused(Rejection::OtherCurrency), false);
        }
        if tie.expected().is_some_and(|expected| expected != key) {
            return self.cut(link, LinkEnd::Refused(Rejection::OtherKey), false);
        }
        let (is_connected, is_peer_sync) = (tie.is_connected, tie.party().is_peer_sync);
        match message.payload {
            payload @ (Payload::Connect(_)
            | Payload::Ack(_)
            | Payload::SecretFlags(_)
            | Payload::Ok(_)
            | Payload::Ko(_)) => {
                self.negotiate(link, (key, Ws2pId(message.issuer_node_id)), payload)
            }
            _ if !is_connected => self.cut(
                link,
                LinkEnd::Errors(ProtocolError::NotAuthenticated),
                false,
            ),
            Payload::Request(request) => self.take_ask(link, key, request),
            Payload::ReqRes(response) => self.take_answer(link, response),
            // Whoever fetches the chain tells nothing.
            _ if is_peer_sync => self.cut(link, LinkEnd::SyncOver, false),
            Payload::Peers(cards) => self.take_cards(link, cards),
            Payload::HeadsV2(heads) => {
                self.take_told_heads(link, heads.iter().map(HeadV2::to_head))
            }
            Payload::HeadsV3(heads) => {
                let currency = self.config.currency.clone();
                let heads = heads.iter().filter(|head| head.currency_name == currency);
                self.take_told_heads(link, heads.filter_map(HeadV3::to_head));
            }
            Payload::Blocks(texts) => self.take_texts(link, DocumentKind::Block, &texts),
            Payload::PendingIdentities(texts) => {
                self.take_texts(link, DocumentKind::Identity, &texts)
            }
            Payload::PendingMemberships(texts) => {
                self.take_texts(link, DocumentKind::Membership, &texts)
            }
            Payload::PendingCerts(texts) => {
                self.take_texts(link, DocumentKind::Certification, &texts)
            }
            Payload::PendingTxs(texts) => self.take_texts(link, DocumentKind::Transaction, &texts),
            // As in version 1, they come with the identities that are asked for.
            Payload::PendingRevocations(_) => {}
        }
    }

    fn take_told_heads(&mut self, link: LinkId, heads: impl Iterator<Item = SignedHead>) {
        let heads: Vec<SignedHead> = heads.collect();
        self.take_heads(link, heads.iter().map(SignedHead::as_raw));
    }

    fn take_texts(&mut self, link: LinkId, kind: DocumentKind, texts: &[String]) {
        for text in texts {
            self.take_document(
                link,
                kind,
                &serde_json::from_str(text).unwrap_or(Value::Null),
            );
        }
    }

    // ---- shaking hands ----

    fn negotiate(&mut self, link: LinkId, (key, node): (PubKey, Ws2pId), payload: Payload) {
        let features = self.features();
        let Some(mut tie) = self.ties.remove(&link) else {
            return;
        };
        let is_dialled = tie.is_dialled();
        let is_expected = !is_dialled || tie.node.is_none_or(|expected| expected == node);
        let (access, ties, now) = ((&mut self.access, &self.config), &self.ties, self.now);
        let admits = |is_sync| {
            let wanted = Holder {
                key,
                node: Some(node),
                is_dialled,
            };
            if is_expected {
                admit(access, ties, now, wanted, is_sync)
            } else {
                Err(Rejection::OtherKey)
            }
        };
        let next = match &mut tie.talk {
            Conversation::V2(session) => {
                session.negotiation.handle((key, features), payload, admits)
            }
            Conversation::V1(_) => Err(LinkEnd::Downgrade),
        };
        tie.node = Some(node);
        self.ties.insert(link, tie);
        match next {
            Ok(Next::Acknowledge(challenge)) => {
                if !is_dialled {
                    self.say_connect(link);
                }
                self.say(link, Payload::Ack(challenge));
            }
            Ok(Next::Agree) => self.agree(link, None),
            // The host knows the chain.
            Ok(Next::Serve(last)) => {
                let query = Query::SyncTarget { last };
                self.outbox.push_back(Ws2pAction::Answer {
                    link,
                    key,
                    request: String::new(),
                    query,
                });
            }
            Ok(Next::Agreed) => self.connect(link),
            Ok(Next::Fetch(target)) => {
                self.connect(link);
                if self.ties.get(&link).is_none_or(|tie| !tie.is_connected) {
                    return self.cut(link, LinkEnd::Errors(ProtocolError::OutOfTurn), false);
                }
                let target = target.unwrap_or_else(SyncTarget::none);
                self.notify(Ws2pEvent::SyncTarget { link, target });
            }
            Err(why) => self.cut(link, why, false),
        }
    }

    fn say_connect(&mut self, link: LinkId) {
        let (features, card) = (self.features(), self.own_card());
        let Some((_, session)) = self.session(link) else {
            return;
        };
        let connect = session.negotiation.connect(features, card);
        self.say(link, connect);
    }

    /// Says OK. Whoever has a slow line says SECRET_FLAGS before: Dunitrust waits for both.
    fn agree(&mut self, link: LinkId, target: Option<SyncTarget>) {
        let Some((_, session)) = self.session(link) else {
            return;
        };
        if core::mem::replace(&mut session.negotiation.has_agreed, true) {
            return;
        }
        if self.config.v2.as_ref().is_some_and(|v2| v2.is_slow) {
            let flags = Vec::from([SecretFlags::LOW_FLOW_DEMAND]);
            self.say(
                link,
                Payload::SecretFlags(SecretFlags {
                    flags,
                    member_proof: None,
                }),
            );
        }
        self.say(
            link,
            Payload::Ok(Accepted {
                prefix: None,
                sync_target: target,
            }),
        );
        self.connect(link);
    }

    // ---- requests ----

    fn take_ask(&mut self, link: LinkId, key: PubKey, ChainRequest { id, body }: ChainRequest) {
        let has_budget = self
            .ties
            .get_mut(&link)
            .is_some_and(|tie| tie.requests.try_take(self.now));
        match body.to_query() {
            _ if !has_budget => {
                self.say_answer(link, id, ReqResBody::BadRequest("Too many requests".into()))
            }
            None => self.say_answer(link, id, ReqResBody::EmptyResponse),
            Some(query) => {
                self.outbox.push_back(Ws2pAction::Answer {
                    link,
                    key,
                    request: id.to_string(),
                    query,
                });
            }
        }
    }

    fn say_answer(&mut self, link: LinkId, id: u32, body: ReqResBody) {
        self.say(link, Payload::ReqRes(ReqRes { id, body }));
    }

    pub(crate) fn answer_v2(
        &mut self,
        link: LinkId,
        request: &str,
        query: Query,
        store: &impl BlockSource,
    ) {
        if let Ok(id) = request.parse() {
            let answer = ReqResBody::new(query, store);
            let bytes = match &answer {
                ReqResBody::Chunk(blocks) => blocks.iter().map(String::len).sum::<usize>(),
                // A store may read a whole block for each.
                ReqResBody::BlocksHashs(hashes) => hashes.len() << 12,
                ReqResBody::WotPool { folders, .. } => folders.len() << 10,
                _ => 0,
            };
            self.charge(link, bytes);
            return self.say_answer(link, id, answer);
        }
        let peer = self
            .session(link)
            .and_then(|(_, session)| session.negotiation.peer);
        match peer.map(|kind| SyncTarget::of(store, kind)) {
            Some(Some(target)) => self.agree(link, Some(target)),
            Some(None) => self.cut(link, LinkEnd::OtherBranch, false),
            None => {}
        }
    }

    pub(crate) fn reply_v2(&mut self, link: LinkId, request: &str, reply: &Reply) {
        match request.parse() {
            Ok(id) => self.say_answer(link, id, ReqResBody::of(reply)),
            Err(_) => self.agree(link, None),
        }
    }

    fn take_answer(&mut self, link: LinkId, ReqRes { id, body }: ReqRes) {
        // It only said that it is there.
        if id == 0 {
            return;
        }
        let Some((query, asked)) = self.close_query(link, |asked| asked.0 == id.into()) else {
            return;
        };
        let (currency, crypto) = (&self.config.currency, &*self.crypto);
        let read =
            |text: &str| Document::from_json(DocumentKind::Block, text, currency, crypto).ok();
        let response = body.response(asked, read);
        self.respond(link, query, response);
    }

    // ---- peer cards ----

    /// Keeps cards that say something new, passes them on, and dials whom they name.
    fn take_cards(&mut self, link: LinkId, cards: Vec<PeerCard>) {
        let (mut new, now, me) = (Vec::new(), self.now, (self.key, self.config.node));
        let last_date = self
            .heads
            .current
            .map_or(u64::MAX, |newest| newest.number.saturating_add(MAX_AGE));
        for card in cards.into_iter().filter(|card| card.node() != me) {
            let (node, date) = (card.node(), u64::from(card.created_on()));
            let held = self
                .peers
                .newer
                .get(&node)
                .map(|known| (u64::from(known.card.created_on()), known.tried));
            // What is dated ahead of the chain replaces nothing: one key would have news without end.
            let is_known = held.is_some_and(|(held, _)| held >= date || date > last_date);
            if is_known || self.is_too_old(date) {
                continue;
            }
            // Its own signature, and those of who vouches.
            let signatures = 1 + card.certifiers().count() as u32;
            if self
                .ties
                .get_mut(&link)
                .is_none_or(|tie| tie.checks.spend(now, signatures).is_some())
            {
                break;
            }
            let counts = self.counts(&node.0)
                || card.certifiers().any(|it| self.access.is_member(&it.key()));
            let has_room = held.is_some()
                || self.peers.newer_of(node.0).count() < MAX_NODES
                    && self.has_room(self.peers.newer.keys().map(|(key, _)| key), counts);
            if !has_room {
                continue;
            }
            if card.is_genuine(&self.config.currency, &*self.crypto) {
                let (card, tried) = (card.restored(), held.map_or(0, |(_, tried)| tried));
                self.peers.newer.insert(
                    node,
                    NewerCard {
                        card: card.clone(),
                        tried,
                    },
                );
                new.push(card);
            } else {
                self.note_wrong(link, sha256(&[card.text().as_bytes()]));
            }
        }
        self.say_cards(self.neighbours(Some(link)), &new);
        new.iter()
            .for_each(|card| self.dial_peers(Some(card.node().0)));
    }

    fn is_too_old(&self, number: u64) -> bool {
        number > 0
            && self
                .heads
                .current
                .is_some_and(|current| number + MAX_AGE < current.number)
    }

    /// Where this node is, signed anew before others find it too old.
    fn own_card(&mut self) -> Option<PeerCard> {
        let v2 = self
            .config
            .v2
            .as_ref()
            .filter(|v2| !v2.endpoints.is_empty())?;
        let newest = self.heads.current.map_or(0, |current| current.number);
        let is_good = |card: &PeerCard| {
            let said = u64::from(card.created_on());
            said == newest || said > 0 && said + MAX_AGE / 2 > newest
        };
        let card = self
            .peers
            .own_card
            .take()
            .filter(is_good)
            .unwrap_or_else(|| {
                let (currency, me) = (&self.config.currency, (self.key, self.config.node));
                PeerCard::sign(
                    &*self.signer,
                    currency,
                    me,
                    newest,
                    &v2.endpoints,
                    &v2.certifiers,
                )
            });
        Some(self.peers.own_card.insert(card).clone())
    }

    /// Tells everybody if that changed.
    pub(crate) fn renew_card(&mut self) {
        let before = self.peers.own_card.clone();
        let own = self.own_card();
        if own != before {
            self.say_cards(self.neighbours(None), own.as_slice());
        }
    }

    /// Links of version 2 to tell news, but for who told it.
    fn neighbours(&self, but: Option<LinkId>) -> Vec<LinkId> {
        let all = self
            .ties
            .iter()
            .filter(|(link, tie)| tie.is_v2() && tie.takes_documents() && Some(**link) != but);
        all.map(|(link, _)| *link).collect()
    }

    fn say_cards(&mut self, links: Vec<LinkId>, cards: &[PeerCard]) {
        cards
            .chunks(AT_ONCE)
            .for_each(|cards| self.say_all(links.clone(), Payload::Peers(cards.into())));
    }

    // ---- saying something ----

    fn features(&self) -> u8 {
        self.config.v2.as_ref().map_or(0, |v2| v2.features)
    }

    fn session(&mut self, link: LinkId) -> Option<(Signatory<'_>, &mut SessionV2)> {
        let (currency, key) = (self.config.currency.as_str(), self.key);
        let me = Signatory {
            currency,
            key,
            signer: &*self.signer,
            crypto: &*self.crypto,
        };
        match &mut self.ties.get_mut(&link)?.talk {
            Conversation::V2(session) => Some((me, session)),
            Conversation::V1(_) => None,
        }
    }

    pub(crate) fn say(&mut self, link: LinkId, payload: Payload) {
        self.say_all(Vec::from([link]), payload);
    }

    pub(crate) fn say_all(&mut self, links: Vec<LinkId>, payload: Payload) {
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
                .and_then(|(me, session)| session.write(&me, &message))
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

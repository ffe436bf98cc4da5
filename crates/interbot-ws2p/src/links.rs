//! Links: their handshakes, errors, requests, and what comes over them.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::access::{Access, Holder, MAX_SYNCS_OF_ONE, Rejection, SYNC_LIFE};
use super::document::{Document, DocumentKind};
use super::frame::{self, ProtocolError, V1Message};
use super::handshake::{Auth, Handshake, HandshakeStep, Party};
use super::head::RawWs2pHead;
use super::query::{Query, Reply, Response};
use super::remembered::Remembered;
use super::text::{PubKey, Ws2pId};
use super::v2::{ChainRequest, ConnectKind, IDLE, Payload, SessionV2};
use super::{
    LinkEnd, MAX_ANSWER, MAX_ERRORS, MAX_FRAME, MAX_HELLO, MAX_WRONG, QueryId, REMEMBERED,
    Ws2pTimer,
};
use super::{Ws2p, Ws2pAction, Ws2pConfig, Ws2pEvent};
use interbot::Instant;
use interbot::LinkId;
use interbot::crypto::sha256;
use interbot::util::token_bucket::{Budget, Rate};

/// Time to open a link, for its handshake, and for an answer, by the reference; through Tor it is longer.
const HANDSHAKE: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(30)];
const ANSWER: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(60)];
/// Most requests of this node that a peer has open.
const MAX_OPEN: usize = 64;
/// Signatures that a peer makes this node check without being asked: ten thousand HEADs at once, half a second of work, and then
/// one percent of a processor.
const CHECKS: Rate = Rate {
    per_second: 200,
    burst: 20_000,
};
/// Requests that a peer has answered. Whoever fetches the chain asks one after the other.
const REQUESTS: Rate = Rate {
    per_second: 20,
    burst: 200,
};
/// Bytes of an answer that count as one more request: 50 MiB at once, and then 5 a second.
const BYTES_OF_REQUEST: usize = 256 << 10;
/// Documents of which it is remembered that a peer has them.
const MAX_SENT: usize = 1_024;
/// Longest name of a request that is answered: UUIDs have 36 letters.
const MAX_REQUEST_ID: usize = 256;

/// Which version is spoken on a link, and what for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Speech {
    V1 { is_sync: bool },
    V2(ConnectKind),
}

/// What was said so far, by version.
pub(super) enum Conversation {
    V1(Handshake),
    V2(Box<SessionV2>),
}

/// One link.
pub(super) struct Ws2pLink {
    /// Where it was dialled; nothing for one that was accepted.
    pub(super) url: Option<String>,
    pub(super) node: Option<Ws2pId>,
    pub(super) talk: Conversation,
    /// Whether the host was told that both sides know each other.
    pub(super) is_connected: bool,
    errors: u8,
    rejection: Option<Rejection>,
    asked: Vec<(QueryId, Query)>,
    /// Documents that the peer has.
    sent: Remembered<[u8; 32], ()>,
    pub(super) checks: Budget,
    pub(super) requests: Budget,
}

impl Ws2pLink {
    /// Who is there, once both sides know each other.
    pub(super) fn key(&self) -> Option<PubKey> {
        self.expected().filter(|_| self.is_connected)
    }

    /// Whose link it will be.
    pub(super) fn expected(&self) -> Option<PubKey> {
        self.party().key
    }

    pub(super) fn party(&self) -> &Party {
        match &self.talk {
            Conversation::V1(handshake) => &handshake.party,
            Conversation::V2(session) => session.party(),
        }
    }

    fn is_done(&self) -> bool {
        match &self.talk {
            Conversation::V1(handshake) => handshake.is_done(),
            Conversation::V2(session) => session.is_done(),
        }
    }

    pub(super) const fn is_v2(&self) -> bool {
        matches!(self.talk, Conversation::V2(_))
    }

    pub(super) const fn is_dialled(&self) -> bool {
        self.url.is_some()
    }

    pub(super) fn is_stranger(&self) -> bool {
        self.url.is_none() && !self.is_connected
    }

    /// Whether it counts among those that have a link.
    pub(super) fn holder(&self) -> Option<Holder> {
        let key = self.key().filter(|_| !self.party().is_for_sync())?;
        Some(Holder {
            key,
            node: self.node,
            is_dialled: self.is_dialled(),
        })
    }

    /// HEADs go over links on which others fetch the chain, too.
    pub(super) fn takes_heads(&self) -> bool {
        self.is_connected && !self.party().is_sync
    }

    pub(super) fn takes_documents(&self) -> bool {
        let is_slow = matches!(&self.talk, Conversation::V2(session) if session.is_slow());
        self.is_connected && !self.party().is_for_sync() && !is_slow
    }

    /// Bytes of the longest frame that is taken.
    pub(super) fn max_frame(&self) -> usize {
        match (self.party().is_authenticated, self.asked.is_empty()) {
            (false, _) => MAX_HELLO,
            (true, true) => MAX_FRAME,
            (true, false) => MAX_ANSWER,
        }
    }

    /// How long to wait, in clear or through Tor.
    fn patience(&self, of: [Duration; 2]) -> Duration {
        of[usize::from(self.url.as_ref().is_some_and(|url| url.contains(".onion")))]
    }
}

/// Whether a key may have a link beside all others.
pub(super) fn admit(
    (access, config): (&mut Access, &Ws2pConfig),
    ties: &BTreeMap<LinkId, Ws2pLink>,
    now: Instant,
    wanted: Holder,
    is_sync: bool,
) -> Result<(), Rejection> {
    if is_sync && wanted.is_dialled {
        return Ok(());
    }
    if is_sync {
        return access.admits_sync(
            now,
            &wanted.key,
            ties.values().filter(|tie| tie.party().is_peer_sync).count(),
        );
    }
    let level = if wanted.is_dialled {
        &config.dialled
    } else {
        &config.accepted
    };
    access.admits(
        now,
        level,
        wanted,
        ties.values().filter_map(Ws2pLink::holder),
    )
}

impl Ws2p {
    pub(super) fn add_tie(
        &mut self,
        url: Option<String>,
        key: Option<PubKey>,
        node: Option<Ws2pId>,
        speech: Speech,
    ) -> LinkId {
        let link = LinkId(self.next_link);
        self.next_link += 1;
        let talk = match speech {
            // Two UUIDs, as the reference does.
            Speech::V1 { is_sync } => Conversation::V1(Handshake::new(
                alloc::format!("{}{}", self.uuid(), self.uuid()),
                key,
                is_sync,
            )),
            Speech::V2(kind) => Conversation::V2(Box::new(self.new_session(key, kind))),
        };
        if let Some(url) = url.clone() {
            self.outbox.push_back(Ws2pAction::Dial { link, url });
        }
        let tie = Ws2pLink {
            url,
            node,
            talk,
            is_connected: false,
            errors: 0,
            rejection: None,
            asked: Vec::new(),
            sent: Remembered::new(REMEMBERED, MAX_SENT),
            checks: Budget::new(CHECKS, self.now),
            requests: Budget::new(REQUESTS, self.now),
        };
        self.deadlines.set(
            Ws2pTimer::Link(link),
            Some(self.now + tie.patience(HANDSHAKE)),
        );
        self.ties.insert(link, tie);
        link
    }

    /// Says who this node is, as soon as the link is open. In version 2 only who dials does.
    pub(super) fn greet(&mut self, link: LinkId) {
        let Some(tie) = self.ties.get(&link) else {
            return;
        };
        self.deadlines.set(
            Ws2pTimer::Link(link),
            Some(self.now + tie.patience(HANDSHAKE)),
        );
        match &tie.talk {
            Conversation::V1(handshake) => {
                let hello = handshake.hello(&self.signatory());
                self.send(link, hello.into());
            }
            Conversation::V2(_) if tie.is_dialled() => self.open_session(link),
            Conversation::V2(_) => {}
        }
    }

    pub(super) fn send(&mut self, link: LinkId, text: Arc<str>) {
        if self.ties.contains_key(&link) {
            self.outbox.push_back(Ws2pAction::Send { link, text });
        }
    }

    // ---- frames ----

    pub(super) fn take(&mut self, link: LinkId, text: &str) {
        let Some(tie) = self.ties.get(&link) else {
            return;
        };
        let Party {
            is_authenticated: is_known,
            is_peer_sync: is_sync,
            ..
        } = *tie.party();
        if tie.is_v2() {
            return self.cut(link, LinkEnd::Downgrade, false);
        }
        if text.len() > tie.max_frame() {
            return self.cut(link, LinkEnd::TooLong, true);
        }
        match frame::read(text) {
            Err(error) => self.count(link, error),
            Ok(V1Message::Auth(message)) => self.take_auth(link, &message),
            Ok(V1Message::Nothing) => {}
            Ok(_) if !is_known => self.count(link, ProtocolError::NotAuthenticated),
            Ok(V1Message::Request(id, body)) => self.take_request(link, id, body.as_ref()),
            Ok(V1Message::Response(id, result)) => self.take_response(link, &id, result),
            Ok(V1Message::Push(_) | V1Message::Heads(_)) if is_sync => {
                self.cut(link, LinkEnd::SyncOver, false)
            }
            Ok(V1Message::Push(body)) => self.take_push(link, &body),
            Ok(V1Message::Heads(heads)) => self.take_heads(link, heads),
        }
    }

    fn take_auth(&mut self, link: LinkId, message: &Auth) {
        let Some(mut tie) = self.ties.remove(&link) else {
            return;
        };
        let (node, is_dialled) = (tie.node, tie.is_dialled());
        let (access, ties, now) = ((&mut self.access, &self.config), &self.ties, self.now);
        let admits = |key: &PubKey, is_sync| {
            admit(
                access,
                ties,
                now,
                Holder {
                    key: *key,
                    node,
                    is_dialled,
                },
                is_sync,
            )
        };
        let me = super::Signatory {
            currency: &self.config.currency,
            key: self.key,
            signer: &*self.signer,
            crypto: &*self.crypto,
        };
        let verdict = match &mut tie.talk {
            Conversation::V1(handshake) => handshake.handle(&me, message, admits),
            Conversation::V2(_) => HandshakeStep::Nothing,
        };
        self.ties.insert(link, tie);
        match verdict {
            HandshakeStep::Reply(text) => self.send(link, text.into()),
            HandshakeStep::Nothing => {}
            HandshakeStep::Error(error) => return self.count(link, error),
            HandshakeStep::Forged => return self.cut(link, LinkEnd::Forged, false),
            HandshakeStep::Refused(rejection) => return self.reject(link, rejection),
        }
        self.connect(link);
    }

    /// Tells the host when both sides know each other, and makes room.
    pub(super) fn connect(&mut self, link: LinkId) {
        let Some(tie) = self
            .ties
            .get(&link)
            .filter(|tie| !tie.is_connected && tie.is_done())
        else {
            return;
        };
        let is_v2 = tie.is_v2();
        let (Some(key), is_dialled, is_sync) =
            (tie.expected(), tie.is_dialled(), tie.party().is_peer_sync)
        else {
            return;
        };
        // Several handshakes of one key may have gone on at once.
        let mut holders = self.ties.values().filter_map(Ws2pLink::holder);
        let syncs = self
            .ties
            .values()
            .filter(|tie| tie.party().is_peer_sync && tie.key() == Some(key));
        let has_enough = if is_sync {
            syncs.count() >= MAX_SYNCS_OF_ONE
        } else {
            // Whoever fetches a chain may have another link there.
            let is_same = |held: Holder| held.key == key && held.is_dialled == is_dialled;
            !tie.party().is_sync && key != self.key && holders.any(is_same)
        };
        if has_enough {
            return self.cut(link, LinkEnd::Duplicate, false);
        }
        if let Some(tie) = self.ties.get_mut(&link) {
            (tie.is_connected, tie.rejection) = (true, None);
        }
        let lasts = if is_sync {
            Some(SYNC_LIFE)
        } else {
            is_v2.then_some(IDLE / 2)
        };
        self.deadlines
            .set(Ws2pTimer::Link(link), lasts.map(|lasts| self.now + lasts));
        if is_sync {
            self.access.syncs.insert(self.now, key);
        }
        self.peers.note_answer(link, key);
        self.notify(Ws2pEvent::Connected {
            link,
            key,
            is_dialled,
        });
        self.trim(is_dialled, 0);
        if is_v2 {
            self.share(link);
        }
    }

    /// The fifth error ends a link.
    pub(super) fn count(&mut self, link: LinkId, error: ProtocolError) {
        let Some(tie) = self.ties.get_mut(&link) else {
            return;
        };
        tie.errors += 1;
        if tie.errors >= MAX_ERRORS {
            self.cut(link, LinkEnd::Errors(error), true);
        }
    }

    fn reject(&mut self, link: LinkId, rejection: Rejection) {
        if self.config.closes_refused {
            return self.cut(link, LinkEnd::Refused(rejection), false);
        }
        if let Some(tie) = self.ties.get_mut(&link) {
            tie.rejection = Some(rejection);
        }
        self.count(link, ProtocolError::Refused);
    }

    /// A link's time is over.
    pub(super) fn expire(&mut self, link: LinkId) {
        let Some(tie) = self.ties.get(&link) else {
            return;
        };
        let is_connected = tie.is_connected;
        if is_connected && !tie.party().is_peer_sync {
            return self.keep_alive(link);
        }
        self.cut(
            link,
            if is_connected {
                LinkEnd::SyncOver
            } else {
                LinkEnd::Timeout
            },
            false,
        );
    }

    pub(super) fn cut(&mut self, link: LinkId, why: LinkEnd, is_abrupt: bool) {
        if self.ties.contains_key(&link) {
            self.say_why(link, why);
            self.outbox.push_back(Ws2pAction::Close { link, is_abrupt });
            self.end(link, why);
        }
    }

    /// Forgets a link, and tells what that means.
    pub(super) fn end(&mut self, link: LinkId, why: LinkEnd) {
        let Some(tie) = self.ties.remove(&link) else {
            return;
        };
        // Whoever was refused may lose its patience first.
        let why = tie.rejection.map_or(why, LinkEnd::Refused);
        self.deadlines.set(Ws2pTimer::Link(link), None);
        for (query, _) in &tie.asked {
            self.deadlines.set(Ws2pTimer::Query(link, *query), None);
            self.notify(Ws2pEvent::Response {
                link,
                query: *query,
                response: Response::Missing,
            });
        }
        self.note_lost(link);
        self.notify(Ws2pEvent::Disconnected {
            link,
            key: tie.key(),
            why,
        });
    }

    // ---- requests ----

    pub(super) fn send_query(&mut self, link: LinkId, query: Query) -> Option<QueryId> {
        let mut id = self.uuid();
        let tie = self
            .ties
            .get(&link)
            .filter(|tie| tie.is_connected && tie.asked.len() < MAX_OPEN)?;
        if tie.is_v2() {
            id = id.short();
            let request = ChainRequest::new(id, query)?;
            self.say(link, Payload::Request(request));
        } else {
            let body = query.to_body()?;
            self.send(link, frame::request(&alloc::format!("{id}"), &body).into());
        }
        let tie = self.ties.get_mut(&link)?;
        tie.asked.push((id, query));
        self.deadlines.set(
            Ws2pTimer::Query(link, id),
            Some(self.now + tie.patience(ANSWER)),
        );
        Some(id)
    }

    /// A request was not answered in time. An answer that comes later counts as an error.
    pub(super) fn give_up(&mut self, link: LinkId, query: QueryId) {
        if let Some(tie) = self.ties.get_mut(&link) {
            tie.asked.retain(|(id, _)| *id != query);
            self.notify(Ws2pEvent::Response {
                link,
                query,
                response: Response::Missing,
            });
        }
    }

    /// Ends the time of a request that is answered. An answer to none counts as an error.
    pub(super) fn close_query(
        &mut self,
        link: LinkId,
        is_it: impl Fn(QueryId) -> bool,
    ) -> Option<(QueryId, Query)> {
        let tie = self.ties.get_mut(&link)?;
        let Some(place) = tie.asked.iter().position(|(asked, _)| is_it(*asked)) else {
            self.count(link, ProtocolError::UnknownRequest);
            return None;
        };
        let (query, asked) = tie.asked.swap_remove(place);
        self.deadlines.set(Ws2pTimer::Query(link, query), None);
        Some((query, asked))
    }

    fn take_response(&mut self, link: LinkId, id: &str, result: Result<Value, Value>) {
        let Some((query, asked)) = self.close_query(link, |asked| alloc::format!("{asked}") == id)
        else {
            return;
        };
        let response = match result {
            Err(error) => Response::Error(alloc::format!("{error}")),
            Ok(body) => Response::read(asked, body, |kind, body| {
                Document::read(kind, &body, &self.config.currency, &*self.crypto).ok()
            }),
        };
        self.respond(link, query, response);
    }

    /// Tells the host what came of a request.
    pub(super) fn respond(&mut self, link: LinkId, query: QueryId, response: Response) {
        if let Response::Documents(documents) = &response {
            for document in documents {
                let _ = self
                    .ties
                    .get_mut(&link)
                    .map(|tie| tie.sent.insert(self.now, *document.hash()));
                self.learn_peer(document);
            }
        }
        self.notify(Ws2pEvent::Response {
            link,
            query,
            response,
        });
    }

    /// Counts a long answer as more than one request.
    pub(super) fn charge(&mut self, link: LinkId, bytes: usize) {
        if let Some(tie) = self.ties.get_mut(&link) {
            tie.requests.spend(
                self.now,
                u32::try_from(bytes / BYTES_OF_REQUEST).unwrap_or(u32::MAX),
            );
        }
    }

    fn take_request(&mut self, link: LinkId, request: String, body: Option<&Value>) {
        let Some(tie) = self
            .ties
            .get_mut(&link)
            .filter(|_| request.len() <= MAX_REQUEST_ID)
        else {
            return;
        };
        let Some(key) = tie.expected() else { return };
        let is_nameless = body.is_none_or(|body| body.get("name").is_none());
        if tie.party().is_peer_sync && is_nameless {
            return self.cut(link, LinkEnd::SyncOver, false);
        }
        let query = match body {
            _ if !tie.requests.try_take(self.now) => {
                Err(Reply::Error(frame::quoted("Too many requests")))
            }
            body => Query::read(body.unwrap_or(&Value::Null)),
        };
        match query {
            Ok(query) => self.outbox.push_back(Ws2pAction::Answer {
                link,
                key,
                request,
                query,
            }),
            Err(reply) => self.reply(self.now, link, &request, &reply),
        }
    }

    // ---- documents ----

    fn take_push(&mut self, link: LinkId, body: &Map<String, Value>) {
        let found = DocumentKind::ALL
            .into_iter()
            .find_map(|kind| Some((kind, body.get(kind.key())?)));
        let Some((kind, value)) = found else {
            match body.get("heads").map(Value::as_array) {
                Some(Some(heads)) if !heads.is_empty() => {
                    self.take_heads(
                        link,
                        heads
                            .iter()
                            .filter_map(|head| RawWs2pHead::deserialize(head).ok()),
                    );
                }
                Some(_) => self.note_wrong(link, sha256(&[b"heads"])),
                None => {}
            }
            return;
        };
        self.take_document(link, kind, value);
    }

    /// Takes a document that was not asked for.
    pub(super) fn take_document(&mut self, link: LinkId, kind: DocumentKind, value: &Value) {
        let Some(tie) = self
            .ties
            .get_mut(&link)
            .and_then(|tie| tie.checks.try_take(self.now).then_some(tie))
        else {
            return;
        };
        let Ok(document) = Document::read(kind, value, &self.config.currency, &*self.crypto) else {
            return self.note_wrong(link, sha256(&[alloc::format!("{value}").as_bytes()]));
        };
        tie.sent.insert(self.now, *document.hash());
        // Nodes send everything to everybody, back to where it came from, too.
        if self.seen.insert(self.now, *document.hash())
            && (kind != DocumentKind::Peer || self.learn_peer(&document))
        {
            self.notify(Ws2pEvent::Document { link, document });
        }
    }

    pub(super) fn push_document(&mut self, document: &Document) {
        self.seen.insert(self.now, *document.hash());
        let (name, key) = (document.kind().name(), document.kind().key());
        let text: Arc<str> = frame::push(name, key, document.json()).into();
        let mut newer = Vec::new();
        for (link, tie) in &mut self.ties {
            if !tie.takes_documents() || !tie.sent.insert(self.now, *document.hash()) {
                continue;
            }
            if tie.is_v2() {
                newer.push(*link);
            } else {
                self.outbox.push_back(Ws2pAction::Send {
                    link: *link,
                    text: text.clone(),
                });
            }
        }
        if let Some(payload) = Payload::of(document) {
            self.say_all(newer, payload);
        }
    }

    /// Counts a wrong document against its sender, and not against who wrote it.
    pub(super) fn note_wrong(&mut self, link: LinkId, document: [u8; 32]) {
        let Some(key) = self.ties.get(&link).and_then(Ws2pLink::expected) else {
            return;
        };
        let times = self.wrong.note(self.now, (key, document));
        *times += 1;
        if *times >= MAX_WRONG && key != self.key {
            self.access.banned.insert(self.now, key);
            let links = self
                .ties
                .iter()
                .filter(|(_, tie)| tie.expected() == Some(key))
                .map(|(link, _)| *link);
            links
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|link| self.cut(link, LinkEnd::Banned, false));
        }
    }

    // ---- room ----

    /// Cuts those who count least, the newest of them first, until `spare` more fit into a level.
    pub(super) fn trim(&mut self, is_dialled: bool, spare: usize) {
        let level = if is_dialled {
            &self.config.dialled
        } else {
            &self.config.accepted
        };
        let others = self
            .ties
            .iter()
            .filter_map(|(link, tie)| Some((*link, tie.holder()?)));
        let mut held: Vec<(u8, LinkId)> = others
            .filter(|(_, held)| held.is_dialled == is_dialled && held.key != self.key)
            .map(|(link, held)| (self.access.weight(level, &held.key), link))
            .collect();
        held.sort_unstable_by_key(|(weight, link)| (*weight, core::cmp::Reverse(*link)));
        let excess = (held.len() + spare).saturating_sub(level.most);
        held.into_iter()
            .take(excess)
            .for_each(|(_, link)| self.cut(link, LinkEnd::NoRoom, false));
    }
}

//! The table of known peers, and outbound dialling (WS-10 to WS-12).

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use interbot::internal::util::backoff;
use interbot::macros::debug;
use interbot::{Instant, LinkId};
use serde::Deserialize;
use serde_json::Value;

use crate::access::LinkPeer;
use crate::document::{Document, DocumentError, DocumentKind};
use crate::endpoint::Endpoint;
use crate::links::{LinkMode, LinkState};
use crate::query::MAX_BODY_LEN;
use crate::text::{Blockstamp, PubKey, Ws2pId};
use crate::v2::PeerCard;
use crate::{DisconnectReason, Query, Ws2p, Ws2pTimer};

/// Interval between periodic rounds of dialling known peers, as in Duniter.
pub(super) const DIAL_ROUND_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of peers dialled at once.
const DIAL_BATCH_SIZE: usize = 5;
/// How long to wait after dialling one batch of peers before dialling the next batch.
const DIAL_BATCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of known peers per protocol version.
pub const MAX_PEERS: usize = 1_000;
/// Maximum length in bytes of a known peer's document or card as JSON.
pub const MAX_PEER_DOCUMENT_LEN: usize = 16 << 10;
/// Maximum number of known peers, per protocol version, that are not members of the currency's web
/// of trust.
const MAX_NON_MEMBER_PEERS: usize = 100;
/// Maximum number of endpoints per peer.
pub(super) const MAX_ENDPOINTS: usize = 16;
/// Maximum number of peer cards (signed endpoint lists, one per node) stored per public key.
pub(super) const MAX_NODES_PER_KEY: usize = 4;
/// Maximum age of a peer's signed endpoint list (peer document or peer card), measured in
/// blockchain blocks. This node renews its own at half this age.
pub(super) const MAX_PEER_AGE: u64 = 200;
/// Initial backoff for redialling a persistent peer.
const MIN_REDIAL_DELAY: Duration = Duration::from_secs(1);
/// Maximum backoff for redialling a persistent peer.
const MAX_REDIAL_DELAY: Duration = Duration::from_secs(30);

/// The reason why [`Ws2p::add_stored_peer`] refused a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoredPeerError {
    /// The text is longer than [`MAX_PEER_DOCUMENT_LEN`], or is not JSON.
    #[error("not a JSON document of at most {MAX_PEER_DOCUMENT_LEN} bytes")]
    Malformed,
    /// The version 1 peer document is invalid.
    #[error(transparent)]
    InvalidDocument(#[from] DocumentError),
    /// The version 2 peer card failed verification.
    #[error("peer card has an invalid signature or field, or belongs to another currency")]
    InvalidCard,
    /// The table of known peers has no room for this one (WS-10).
    #[error("too many peers")]
    TableFull,
}

/// A known peer, learnt from its signed list of WS2P version 1 endpoints (its peer document).
#[derive(Debug)]
struct V1Peer {
    document: Document,
    endpoints: Vec<Endpoint>,
    /// The number of the last periodic dialling round in which this node tried to connect to the
    /// peer.
    last_dial_round: u64,
}

/// A known peer, learnt from its signed list of WS2P version 2 endpoints (its peer card).
#[derive(Debug)]
pub(super) struct V2Peer {
    pub(super) card: PeerCard,
    pub(super) last_dial_round: u64,
}

/// The address of a node, and the protocol version to use for it.
struct DialTarget {
    node: Ws2pId,
    url: String,
    mode: LinkMode,
}

/// The order in which peers are dialled, highest first (WS-11). Earlier fields take precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DialRank {
    has_own_key: bool,
    is_tor: bool,
    /// The priority of the peer's key (WS-8).
    priority: u8,
    /// The number of inbound slots that the peer advertises as free for this node.
    free_slots: u64,
}

/// A known node that has not been dialled in the current round.
struct DialCandidate {
    key: PubKey,
    rank: DialRank,
    target: DialTarget,
}

/// An address that the host configured, which is redialled whenever its link fails.
#[derive(Debug)]
struct PersistentPeer {
    url: String,
    mode: LinkMode,
    link: Option<LinkId>,
    /// The key that was last authenticated at this address.
    key: Option<PubKey>,
    failures: u8,
}

/// The peers that this node can dial, and its own signed endpoint lists for both protocol versions.
#[derive(Debug, Default)]
pub(super) struct KnownPeers {
    v1: BTreeMap<PubKey, V1Peer>,
    /// The known peers that have published WS2P version 2 endpoints, by public key and node id.
    pub(super) v2: BTreeMap<(PubKey, Ws2pId), V2Peer>,
    persistent: Vec<PersistentPeer>,
    round: u64,
    /// Increases whenever a document or card is stored.
    revision: u64,
    own_document: Option<Document>,
    pub(super) own_card: Option<PeerCard>,
}

impl KnownPeers {
    /// Adds a persistent peer unless it exists, and returns its index.
    pub(super) fn add_persistent(&mut self, url: &str, mode: LinkMode) -> usize {
        let known = self
            .persistent
            .iter()
            .position(|peer| peer.url == url && peer.mode == mode);
        if let Some(index) = known {
            return index;
        }
        self.persistent.push(PersistentPeer {
            url: url.into(),
            mode,
            link: None,
            key: None,
            failures: 0,
        });
        self.persistent.len() - 1
    }

    /// If `link` belongs to a persistent peer, remembers its key and resets its backoff.
    pub(super) fn record_connected(&mut self, link: LinkId, key: PubKey) {
        if let Some(peer) = self
            .persistent
            .iter_mut()
            .find(|peer| peer.link == Some(link))
        {
            peer.key = Some(key);
            peer.failures = 0;
        }
    }

    /// Returns the persistent peers' addresses at which `key` was the last to be authenticated.
    pub(super) fn persistent_urls(&self, key: PubKey) -> impl Iterator<Item = &str> {
        let peers = self
            .persistent
            .iter()
            .filter(move |peer| peer.key == Some(key));
        peers.map(|peer| peer.url.as_str())
    }

    /// Returns the known WS2P version 2 nodes that share the public key `key`.
    pub(super) fn v2_nodes(&self, key: PubKey) -> impl Iterator<Item = &V2Peer> {
        let nodes = self
            .v2
            .range((key, Ws2pId(0))..)
            .take_while(move |((owner, _), _)| *owner == key);
        nodes.map(|(_, known)| known)
    }

    /// Returns this node's peer document and the stored ones as a JSON array, as far as they fit
    /// into a response.
    pub(super) fn to_json(&self) -> String {
        let mut length = 0;
        let documents: Vec<&str> = self
            .own_document
            .iter()
            .chain(self.v1.values().map(|peer| &peer.document))
            .map(Document::json)
            .take_while(|json| {
                length += json.len();
                length <= MAX_BODY_LEN
            })
            .collect();
        alloc::format!("[{}]", documents.join(","))
    }
}

impl Ws2p {
    /// Asks a peer for its peer document and, on an outbound link, for all that it knows (WS-39).
    /// The node stores and dials them.
    ///
    /// A version 1 peer otherwise sends them only when they change. Has no effect on a version 2
    /// link, or on one that is not established.
    pub fn request_peers(&mut self, now: Instant, link: LinkId) {
        self.send_request(now, link, Query::PeerDocument);

        // A long list is expensive to verify, so it is not requested of everybody who connects.
        if self.links.get(&link).is_some_and(LinkState::is_dialled) {
            self.send_request(now, link, Query::KnownPeers);
        }
    }

    /// Returns the known peers, for [`add_stored_peer`](Self::add_stored_peer) after a restart.
    ///
    /// Each is one line of JSON of at most [`MAX_PEER_DOCUMENT_LEN`] bytes: a peer document that
    /// has a WS2P endpoint of another node, or a [`PeerCard`]. There are at most [`MAX_PEERS`] of
    /// either kind.
    pub fn stored_peers(&self) -> impl Iterator<Item = String> {
        let documents = self
            .peers
            .v1
            .values()
            .filter(|peer| self.lists_other_node(peer))
            .map(|peer| String::from(peer.document.json()));
        let cards = self
            .peers
            .v2
            .values()
            .filter_map(|peer| serde_json::to_string(&peer.card).ok());
        documents.chain(cards)
    }

    /// Returns `false` for a document without endpoints, and for this node's own from an earlier
    /// run, which peers send back.
    fn lists_other_node(&self, peer: &V1Peer) -> bool {
        let has_own_key = peer.document.issuer() == self.key;
        peer.endpoints
            .iter()
            .any(|endpoint| !has_own_key || endpoint.node != self.config.node)
    }

    /// Returns a number that increases whenever [`stored_peers`](Self::stored_peers) may have a new
    /// or updated peer.
    #[must_use]
    pub const fn peers_revision(&self) -> u64 {
        self.peers.revision
    }

    /// Verifies a peer document in Duniter's JSON format, or any line of
    /// [`stored_peers`](Self::stored_peers), and adds it to the peers to dial (WS-12).
    ///
    /// It may be of any age, but does not replace a newer one. Call this after
    /// [`set_members`](Self::set_members) and [`dial`](Self::dial).
    ///
    /// # Errors
    ///
    /// Returns a [`StoredPeerError`] if the text is damaged or forged, or if the table is full.
    pub fn add_stored_peer(&mut self, now: Instant, json: &str) -> Result<(), StoredPeerError> {
        self.advance_time(now);
        if json.len() > MAX_PEER_DOCUMENT_LEN {
            return Err(StoredPeerError::Malformed);
        }
        let mut value: Value =
            serde_json::from_str(json).map_err(|_| StoredPeerError::Malformed)?;

        if let Ok(card) = PeerCard::deserialize(&value) {
            self.add_stored_card(card)?;
        } else {
            let currency = &self.config.currency;
            let document =
                Document::from_value(DocumentKind::Peer, &mut value, currency, &*self.crypto)?;
            if self.is_new_peer_document(&document) {
                self.store_peer_document(&document)?;
            }
        }

        // The timer lets the host add all peers before they are ranked. The host's own addresses go
        // first: one may lead to the same node, and its link would then have to replace the other.
        let delay = if self.links.is_empty() {
            Duration::ZERO
        } else {
            DIAL_BATCH_TIMEOUT
        };
        self.deadlines
            .set(Ws2pTimer::DialBatch, Some(self.now + delay));
        Ok(())
    }

    fn add_stored_card(&mut self, card: PeerCard) -> Result<(), StoredPeerError> {
        if !card.verify(&self.config.currency, &*self.crypto) {
            return Err(StoredPeerError::InvalidCard);
        }
        if !self.has_card_capacity(&card) {
            return Err(StoredPeerError::TableFull);
        }

        let known = self.peers.v2.get(&card.node());
        if known.is_none_or(|known| known.card.created_on() < card.created_on()) {
            self.store_card(card.canonicalize());
        }
        Ok(())
    }

    /// Stores a received peer document and considers its node for dialling. Returns `false` if the
    /// document is not a peer document, is outdated, or does not fit into the table.
    pub(super) fn insert_peer_document(&mut self, document: &Document) -> bool {
        if document.kind() != DocumentKind::Peer
            || self.is_expired(document)
            || !self.is_new_peer_document(document)
        {
            return false;
        }

        let key = document.issuer();
        if let Err(error) = self.store_peer_document(document) {
            debug!(?key, %error, "dropping peer document");
            return false;
        }
        self.dial_peers(Some(key));
        true
    }

    fn is_expired(&self, document: &Document) -> bool {
        let stamp = document.stamp();
        let newest = self.heads.current.map_or(0, |current| current.number);
        stamp != Blockstamp::before_genesis() && stamp.number.saturating_add(MAX_PEER_AGE) < newest
    }

    fn is_new_peer_document(&self, document: &Document) -> bool {
        let own = self.peers.own_document.as_ref().map(Document::hash);
        let known = self.peers.v1.get(&document.issuer());
        own != Some(document.hash())
            && known.is_none_or(|known| known.document.stamp().number < document.stamp().number)
    }

    fn store_peer_document(&mut self, document: &Document) -> Result<(), StoredPeerError> {
        if document.json().len() > MAX_PEER_DOCUMENT_LEN {
            return Err(StoredPeerError::Malformed);
        }

        // The table outlives restarts, so peers that have gone must make room for new ones.
        let key = document.issuer();
        let is_member = self.is_treated_as_member(&key);
        if !self.peers.v1.contains_key(&key)
            && !self.has_peer_capacity(self.peers.v1.keys(), is_member)
        {
            let replaceable = self.peers.v1.iter().find(|(other, peer)| {
                self.is_expired(&peer.document) && (is_member || !self.is_treated_as_member(other))
            });
            let (&replaced, _) = replaceable.ok_or(StoredPeerError::TableFull)?;
            self.peers.v1.remove(&replaced);
        }

        let endpoints = document
            .endpoint_lines()
            .filter_map(|line| line.parse().ok())
            .take(MAX_ENDPOINTS)
            .collect();
        self.peers.v1.insert(
            key,
            V1Peer {
                document: document.clone(),
                endpoints,
                last_dial_round: 0,
            },
        );
        self.peers.revision += 1;
        Ok(())
    }

    /// Returns whether the table of known peers has room for `card` (WS-33).
    pub(super) fn has_card_capacity(&self, card: &PeerCard) -> bool {
        if self.peers.v2.contains_key(&card.node()) {
            return true;
        }

        let (key, _) = card.node();
        let is_member = self.is_treated_as_member(&key)
            || card
                .certifiers()
                .any(|certifier| self.access.is_member(&certifier.key()));
        self.peers.v2_nodes(key).count() < MAX_NODES_PER_KEY
            && self.has_peer_capacity(self.peers.v2.keys().map(|(key, _)| key), is_member)
    }

    /// Stores a peer card that is verified and canonical.
    pub(super) fn store_card(&mut self, card: PeerCard) {
        let known = self.peers.v2.get(&card.node());
        let last_dial_round = known.map_or(0, |known| known.last_dial_round);
        self.peers.v2.insert(
            card.node(),
            V2Peer {
                card,
                last_dial_round,
            },
        );
        self.peers.revision += 1;
    }

    /// Returns whether `key` belongs to a member of the currency's web of trust, or `true` if the
    /// host has supplied no member list.
    pub(super) fn is_treated_as_member(&self, key: &PubKey) -> bool {
        self.access.members.is_none() || self.access.is_member(key)
    }

    /// Returns whether the table of known peers has room for one more. `known` yields the public
    /// keys that are already in the table.
    pub(super) fn has_peer_capacity<'a>(
        &self,
        known: impl ExactSizeIterator<Item = &'a PubKey>,
        is_member: bool,
    ) -> bool {
        known.len() < MAX_PEERS
            && (is_member
                || known.filter(|key| !self.is_treated_as_member(key)).count()
                    < MAX_NON_MEMBER_PEERS)
    }

    /// Returns this node's signed list of WS2P version 1 endpoints (its peer document). Signs a new
    /// one first if the current one is nearing expiry.
    pub(super) fn own_document(&mut self) -> Document {
        let before_genesis = Blockstamp::before_genesis();
        let current = self.heads.current.unwrap_or(before_genesis);
        let is_fresh = |signed_at: Blockstamp| {
            signed_at == current
                || (signed_at != before_genesis
                    && signed_at.number + MAX_PEER_AGE / 2 > current.number)
        };

        if let Some(own) = &self.peers.own_document
            && is_fresh(own.stamp())
        {
            return own.clone();
        }

        let lines: Vec<String> = self
            .config
            .endpoints
            .iter()
            .map(ToString::to_string)
            .collect();
        let own = Document::sign_peer(
            &self.config.currency,
            self.key,
            &*self.signer,
            current,
            &lines,
        );
        self.peers.own_document.insert(own).clone()
    }

    /// Renews this node's signed endpoint lists (peer document and peer card) before they expire,
    /// and sends those that changed.
    pub(super) fn renew_peer_document(&mut self) {
        let before = self.peers.own_document.clone();
        let own = self.own_document();
        if before.as_ref() != Some(&own) && !self.config.endpoints.is_empty() {
            self.broadcast_document(&own);
        }
        self.renew_card();
    }

    // Dial rounds.

    /// Starts a periodic round of connection maintenance: forgets WS2P version 2 peers whose
    /// advertised endpoints have expired, closes duplicate links, closes one inbound link if the
    /// inbound limit is reached, and dials a first batch of peers (WS-11).
    pub(super) fn start_dial_round(&mut self) {
        self.deadlines
            .set(Ws2pTimer::DialRound, Some(self.now + DIAL_ROUND_INTERVAL));
        self.peers.round += 1;

        if let Some(newest) = self.heads.current {
            // WS-33: live nodes renew their cards. A card dated in the future would never expire.
            let is_current = |card: &PeerCard| {
                u64::from(card.created_on()).abs_diff(newest.number) <= MAX_PEER_AGE
            };
            self.peers.v2.retain(|_, known| is_current(&known.card));
        }

        let active_links = |is_dialled| {
            let peers = self
                .links
                .iter()
                .filter_map(|(link, state)| Some((*link, state.peer()?)));
            peers.filter(move |(_, peer)| peer.is_dialled == is_dialled)
        };
        let is_full = active_links(false)
            .filter(|(_, peer)| peer.key != self.key)
            .count()
            == self.config.inbound.max_links;

        let accepted: Vec<PubKey> = active_links(false).map(|(_, peer)| peer.key).collect();
        // If two nodes dialled each other, only the one with the smaller key closes a link.
        let duplicates = active_links(true)
            .filter(|(_, peer)| !peer.is_persistent)
            .filter(|(_, peer)| self.key < peer.key && accepted.contains(&peer.key));
        for link in duplicates.map(|(link, _)| link).collect::<Vec<_>>() {
            self.close_link(link, DisconnectReason::Duplicate, false);
        }

        // Otherwise the first peers would keep all slots from newcomers of the same priority.
        if is_full && self.config.inbound.max_links > 0 {
            self.evict_excess_links(false, 1);
        }
        self.dial_peers(None);
    }

    /// Closes any outbound links beyond the connection limit after a batch of peers was dialled,
    /// and then dials the next batch.
    pub(super) fn finish_dial_batch(&mut self) {
        self.evict_excess_links(true, 0);
        self.dial_peers(None);

        // Handshakes can outlast their batch, and leave no room for the next one yet.
        if self.is_dial_batch_full() {
            self.deadlines
                .set(Ws2pTimer::DialBatch, Some(self.now + DIAL_BATCH_TIMEOUT));
        }
    }

    fn is_dial_batch_full(&self) -> bool {
        let pending = self
            .links
            .values()
            .filter(|state| state.is_dialled() && state.key().is_none());
        pending.count() >= DIAL_BATCH_SIZE
    }

    /// Dials a batch of the highest-priority known peers that have not been tried in the current
    /// periodic dialling round. If `new` is given, considers only the peer with that public key.
    pub(super) fn dial_peers(&mut self, new: Option<PubKey>) {
        let mut candidates = self.v1_candidates(new);
        candidates.extend(self.v2_candidates(new));

        // Break ties at random.
        let mut candidates: Vec<_> = candidates
            .into_iter()
            .map(|candidate| (candidate, self.random.u64()))
            .collect();
        candidates.sort_unstable_by_key(|(candidate, tiebreak)| {
            (core::cmp::Reverse(candidate.rank), *tiebreak)
        });

        let round = self.peers.round;
        let mut dialled = 0;
        for (DialCandidate { key, target, .. }, _) in candidates {
            let DialTarget { node, url, mode } = target;
            if dialled == DIAL_BATCH_SIZE || !self.may_dial(key, node) {
                continue;
            }
            if let Some(peer) = self.peers.v1.get_mut(&key) {
                peer.last_dial_round = round;
            }
            if let Some(known) = self.peers.v2.get_mut(&(key, node)) {
                known.last_dial_round = round;
            }
            self.add_link(Some(url), Some(key), Some(node), mode);
            dialled += 1;
        }

        if dialled > 0 {
            self.deadlines
                .set(Ws2pTimer::DialBatch, Some(self.now + DIAL_BATCH_TIMEOUT));
        }
    }

    /// Returns the nodes to dial with version 1, of all keys or `only` of one.
    fn v1_candidates(&self, only: Option<PubKey>) -> Vec<DialCandidate> {
        // WS-25: do not use version 1 for a peer that is reachable with version 2.
        let is_reachable = |known: &V2Peer| self.v2_address(known).is_some();

        let mut candidates = Vec::new();
        for (&key, peer) in &self.peers.v1 {
            if peer.last_dial_round >= self.peers.round || only.is_some_and(|only| only != key) {
                continue;
            }

            let candidate = |endpoint: &Endpoint| DialCandidate {
                key,
                rank: self.rank(&key, endpoint.is_tor),
                target: DialTarget {
                    node: endpoint.node,
                    url: endpoint.url(),
                    mode: LinkMode::V1 { is_sync: false },
                },
            };

            // Dial every other node of this node's own key, but only one endpoint of any other key.
            if key == self.key {
                let siblings = peer.endpoints.iter().filter(|endpoint| {
                    let v2_peer = self.peers.v2.get(&(key, endpoint.node));
                    endpoint.node != self.config.node && !v2_peer.is_some_and(is_reachable)
                });
                candidates.extend(siblings.map(candidate));
            } else if !self.peers.v2_nodes(key).any(is_reachable) {
                let best = self.config.reachability.choose(&peer.endpoints);
                candidates.extend(best.map(candidate));
            }
        }
        candidates
    }

    /// Returns the nodes to dial with version 2, of all keys or `only` of one.
    fn v2_candidates(&self, only: Option<PubKey>) -> Vec<DialCandidate> {
        let mut candidates = Vec::new();
        for (&(key, node), known) in &self.peers.v2 {
            let is_own_node = key == self.key && node == self.config.node;
            let is_due = known.last_dial_round < self.peers.round;
            if is_own_node || !is_due || only.is_some_and(|only| only != key) {
                continue;
            }

            if let Some((url, is_tor)) = self.v2_address(known) {
                let mode = LinkMode::V2(self.connect_kind());
                candidates.push(DialCandidate {
                    key,
                    rank: self.rank(&key, is_tor),
                    target: DialTarget { node, url, mode },
                });
            }
        }
        candidates
    }

    /// Returns the URL at which this node can dial `known`, and whether it is a Tor endpoint.
    fn v2_address(&self, known: &V2Peer) -> Option<(String, bool)> {
        // A card may have been stored by an earlier run that had version 2 enabled.
        self.config.v2.as_ref()?;
        known.card.address(self.config.reachability)
    }

    fn rank(&self, key: &PubKey, is_tor: bool) -> DialRank {
        // A member can use the peer's member slots (index 0), any other node its mirror slots.
        let slot_kind = usize::from(!self.access.is_member(&self.key));
        DialRank {
            has_own_key: *key == self.key,
            is_tor,
            priority: self.access.priority(&self.config.outbound, key),
            free_slots: self.heads.free_slots(key).map_or(0, |free| free[slot_kind]),
        }
    }

    /// Returns whether a peer may be dialled: it passes access control, has no link yet, and fits
    /// into the current batch of dials.
    fn may_dial(&mut self, key: PubKey, node: Ws2pId) -> bool {
        let is_linked = |state: &LinkState| state.claimed_key() == Some(key) && key != self.key;
        if self.links.values().any(is_linked) || self.is_dial_batch_full() {
            return false;
        }

        let candidate = LinkPeer {
            key,
            node: Some(node),
            is_dialled: true,
            is_persistent: false,
        };
        let active_links = self.links.values().filter_map(LinkState::peer);
        self.access
            .check(self.now, &self.config.outbound, candidate, active_links)
            .is_ok()
    }

    // Persistent peers.

    /// Dials the persistent peer with this index, unless it is linked or being dialled.
    pub(super) fn dial_persistent(&mut self, index: usize) {
        let Some(peer) = self
            .peers
            .persistent
            .get(index)
            .filter(|peer| peer.link.is_none())
        else {
            return;
        };
        let url = peer.url.clone();
        let key = peer.key;
        let mode = peer.mode;

        let is_equivalent = |state: &LinkState| state.is_persistent && state.key() == key;
        if key.is_some() && self.links.values().any(is_equivalent) {
            // The peer is linked under another of the host's addresses. Check again later.
            self.deadlines.set(
                Ws2pTimer::Redial(index),
                Some(self.now + DIAL_BATCH_TIMEOUT),
            );
            return;
        }

        let link = self.add_link(Some(url), None, None, mode);
        self.peers.persistent[index].link = Some(link);
        if let Some(state) = self.links.get_mut(&link) {
            state.is_persistent = true;
        }
    }

    /// If `link` belonged to a persistent peer, schedules a redial with backoff (WS-12).
    ///
    /// `key` is the key that the peer presented on the link, if any.
    pub(super) fn schedule_redial(&mut self, link: LinkId, key: Option<PubKey>) {
        let mut peers = self.peers.persistent.iter();
        let Some(index) = peers.position(|peer| peer.link == Some(link)) else {
            return;
        };

        // The peer accepts only one link from this node, so one that discovery has dialled must
        // make way. It cannot stand in, because the host may trust only its own address.
        let is_rival =
            |peer: LinkPeer| peer.is_dialled && !peer.is_persistent && Some(peer.key) == key;
        let mut links = self.links.iter();
        if let Some((&rival, _)) = links.find(|(_, state)| state.peer().is_some_and(is_rival)) {
            self.close_link(rival, DisconnectReason::Duplicate, false);
            self.peers.persistent[index].failures = 0;
        }

        let peer = &mut self.peers.persistent[index];
        let delay = backoff::delay(
            MIN_REDIAL_DELAY,
            MAX_REDIAL_DELAY,
            peer.failures.into(),
            &mut self.random,
        );
        peer.link = None;
        peer.failures = peer.failures.saturating_add(1);
        self.deadlines
            .set(Ws2pTimer::Redial(index), Some(self.now + delay));
    }
}

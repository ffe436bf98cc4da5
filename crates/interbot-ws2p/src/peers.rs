//! The nodes that are known, and whom to dial: every ten minutes, and whenever a new one is heard of.
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::access::Holder;
use super::document::{Document, DocumentKind};
use super::endpoint::Endpoint;
use super::links::{Speech, Ws2pLink};
use super::text::{Blockstamp, PubKey, Ws2pId};
use super::v2::PeerCard;
use super::{LinkEnd, Ws2p, Ws2pTimer};
use interbot::LinkId;
use interbot::util::backoff;

/// How often this node looks for others, how many it dials at once, and how long they have to connect; by the reference.
pub(super) const ROUND: Duration = Duration::from_secs(600);
const BUNDLE: usize = 5;
const BUNDLE_TIME: Duration = Duration::from_secs(15);
/// Peers kept, and those among them who are no members.
const MAX_PEERS: usize = 1_000;
const MAX_OTHERS: usize = 100;
/// Endpoints read of one peer.
pub(super) const MAX_ENDPOINTS: usize = 16;
/// Most nodes of one key that are known in version 2.
pub(super) const MAX_NODES: usize = 4;
/// Older peer documents are refused, in blocks; this node's own is renewed when it is half as old.
pub(super) const MAX_AGE: u64 = 200;
/// A fixed address that does not answer is dialled again after a second, then more and more seldom: a node that was away is soon back.
const FIRST_WAIT: Duration = Duration::from_secs(1);
const LAST_WAIT: Duration = Duration::from_secs(30);

/// A node that speaks version 1, by its newest document.
#[derive(Debug)]
struct OlderCard {
    document: Document,
    endpoints: Vec<Endpoint>,
    /// The last round in which it was dialled.
    tried: u64,
}

/// One that speaks version 2.
#[derive(Debug)]
pub(super) struct NewerCard {
    pub(super) card: PeerCard,
    pub(super) tried: u64,
}

/// Where a node can be dialled, and how.
struct DialTarget {
    node: Ws2pId,
    url: String,
    speech: Speech,
}

/// An address that the owner chose.
#[derive(Debug)]
struct Fixed {
    url: String,
    speech: Speech,
    link: Option<LinkId>,
    /// Who was there.
    key: Option<PubKey>,
    failures: u8,
}

#[derive(Debug, Default)]
pub(super) struct KnownPeers {
    cards: BTreeMap<PubKey, OlderCard>,
    /// Nodes that speak version 2.
    pub(super) newer: BTreeMap<(PubKey, Ws2pId), NewerCard>,
    fixed: Vec<Fixed>,
    round: u64,
    own: Option<Document>,
    pub(super) own_card: Option<PeerCard>,
}

impl KnownPeers {
    pub(super) fn fix(&mut self, url: &str, speech: Speech) -> usize {
        let known = self
            .fixed
            .iter()
            .position(|fixed| fixed.url == url && fixed.speech == speech);
        known.unwrap_or_else(|| {
            self.fixed.push(Fixed {
                url: url.into(),
                speech,
                link: None,
                key: None,
                failures: 0,
            });
            self.fixed.len() - 1
        })
    }

    pub(super) fn note_answer(&mut self, link: LinkId, key: PubKey) {
        if let Some(fixed) = self.fixed.iter_mut().find(|fixed| fixed.link == Some(link)) {
            (fixed.key, fixed.failures) = (Some(key), 0);
        }
    }

    /// The nodes of a key that speak version 2.
    pub(super) fn newer_of(&self, key: PubKey) -> impl Iterator<Item = &NewerCard> {
        let nodes = self
            .newer
            .range((key, Ws2pId(0))..)
            .take_while(move |((owner, _), _)| *owner == key);
        nodes.map(|(_, known)| known)
    }

    pub(super) fn to_json(&self) -> String {
        let all: Vec<&str> = self
            .own
            .iter()
            .chain(self.cards.values().map(|card| &card.document))
            .map(Document::json)
            .collect();
        alloc::format!("[{}]", all.join(","))
    }
}

impl Ws2p {
    /// Learns where a node can be dialled; false when that is known, or worth nothing.
    pub(super) fn learn_peer(&mut self, document: &Document) -> bool {
        let (key, stamp) = (document.issuer(), document.stamp());
        let newest = self.heads.current.map_or(0, |current| current.number);
        let is_too_old =
            stamp != Blockstamp::none() && stamp.number.saturating_add(MAX_AGE) < newest;
        let held = self.peers.cards.get(&key);
        let own = self.peers.own.as_ref().map(Document::hash);
        let is_known = held.is_some_and(|held| held.document.stamp().number >= stamp.number);
        if document.kind() != DocumentKind::Peer
            || is_too_old
            || is_known
            || own == Some(document.hash())
        {
            return false;
        }
        if held.is_none() && !self.has_room(self.peers.cards.keys(), self.counts(&key)) {
            return false;
        }
        let endpoints = document
            .lines()
            .filter_map(|line| line.parse().ok())
            .take(MAX_ENDPOINTS)
            .collect();
        self.peers.cards.insert(
            key,
            OlderCard {
                document: document.clone(),
                endpoints,
                tried: 0,
            },
        );
        self.dial_peers(Some(key));
        true
    }

    /// Whether a peer counts among members.
    pub(super) fn counts(&self, key: &PubKey) -> bool {
        self.access.members.is_none() || self.access.is_member(key)
    }

    /// Whether one more peer is kept beside those that are known.
    pub(super) fn has_room<'a>(
        &self,
        known: impl ExactSizeIterator<Item = &'a PubKey>,
        counts: bool,
    ) -> bool {
        known.len() < MAX_PEERS
            && (counts || known.filter(|key| !self.counts(key)).count() < MAX_OTHERS)
    }

    /// Where this node is, signed anew before others find it too old.
    pub(super) fn own_document(&mut self) -> Document {
        let (current, none) = (
            self.heads.current.unwrap_or(Blockstamp::none()),
            Blockstamp::none(),
        );
        let is_good = |said: Blockstamp| {
            said == current || said != none && said.number + MAX_AGE / 2 > current.number
        };
        let own = self
            .peers
            .own
            .take()
            .filter(|own| is_good(own.stamp()))
            .unwrap_or_else(|| {
                let lines: Vec<String> = self
                    .config
                    .endpoints
                    .iter()
                    .map(ToString::to_string)
                    .collect();
                Document::peer(
                    &self.config.currency,
                    self.key,
                    &*self.signer,
                    current,
                    &lines,
                )
            });
        self.peers.own.insert(own).clone()
    }

    /// Tells everybody if that changed.
    pub(super) fn renew_document(&mut self) {
        let before = self.peers.own.clone();
        let own = self.own_document();
        if before.as_ref() != Some(&own) && !self.config.endpoints.is_empty() {
            self.push_document(&own);
        }
        self.renew_card();
    }

    // ---- dialling ----

    /// A full node makes room for somebody new; two nodes that dialled each other keep one link; then others are dialled.
    pub(super) fn begin_round(&mut self) {
        self.deadlines.set(Ws2pTimer::Round, Some(self.now + ROUND));
        self.peers.round += 1;
        if let Some(newest) = self.heads.current {
            // Whoever is there signs anew in time. What is dated ahead of the chain would stay for ever.
            let is_of_now =
                |card: &PeerCard| u64::from(card.created_on()).abs_diff(newest.number) <= MAX_AGE;
            self.peers.newer.retain(|_, known| is_of_now(&known.card));
        }
        let holders = |is_dialled| {
            let all = self
                .ties
                .iter()
                .filter_map(|(link, tie)| Some((*link, tie.holder()?)));
            all.filter(move |(_, held)| held.is_dialled == is_dialled)
        };
        let is_full = holders(false)
            .filter(|(_, held)| held.key != self.key)
            .count()
            == self.config.accepted.most;
        let accepted: Vec<PubKey> = holders(false).map(|(_, held)| held.key).collect();
        // Only one of the two closes, or none would be left.
        let double =
            holders(true).filter(|(_, held)| self.key < held.key && accepted.contains(&held.key));
        for link in double.map(|(link, _)| link).collect::<Vec<_>>() {
            self.cut(link, LinkEnd::Duplicate, false);
        }
        if is_full && self.config.accepted.most > 0 {
            self.trim(false, 1);
        }
        self.dial_peers(None);
    }

    /// Those who were dialled together had their time: the others' turn, if there is room.
    pub(super) fn end_bundle(&mut self) {
        self.trim(true, 0);
        self.dial_peers(None);
    }

    /// Dials the best who were not dialled in this round, or one that is new.
    pub(super) fn dial_peers(&mut self, new: Option<PubKey>) {
        let round = self.peers.round;
        let mut all: Vec<((u8, u64), u64, PubKey, DialTarget)> = Vec::new();
        let is_reached = |known: &NewerCard| known.card.address(self.config.reach).is_some();
        let has_card = |key| self.peers.newer_of(key).any(is_reached);
        for (key, card) in &self.peers.cards {
            // Nobody is asked to speak the older version who speaks the newer one.
            if card.tried < round
                && new.is_none_or(|new| new == *key)
                && (*key == self.key || !has_card(*key))
            {
                let endpoints = if *key == self.key {
                    &card.endpoints[..]
                } else {
                    &[]
                };
                let siblings = endpoints.iter().filter(|endpoint| {
                    let newer = self.peers.newer.get(&(*key, endpoint.node));
                    endpoint.node != self.config.node && !newer.is_some_and(is_reached)
                });
                let one = self
                    .config
                    .reach
                    .choose(&card.endpoints)
                    .filter(|_| *key != self.key);
                let speech = Speech::V1 { is_sync: false };
                all.extend(siblings.chain(one).map(|endpoint| {
                    let &Endpoint { node, is_tor, .. } = endpoint;
                    (
                        self.rank(key, is_tor),
                        0,
                        *key,
                        DialTarget {
                            node,
                            url: endpoint.url(),
                            speech,
                        },
                    )
                }));
            }
        }
        for ((key, node), known) in &self.peers.newer {
            if known.tried < round
                && new.is_none_or(|new| new == *key)
                && (*key, *node) != (self.key, self.config.node)
            {
                all.extend(known.card.address(self.config.reach).map(|(url, is_tor)| {
                    let place = DialTarget {
                        node: *node,
                        url,
                        speech: Speech::V2(self.kind()),
                    };
                    (self.rank(key, is_tor), 0, *key, place)
                }));
            }
        }
        // Equals take turns by lot.
        all.iter_mut()
            .for_each(|(_, lot, ..)| *lot = self.random.u64());
        all.sort_unstable_by_key(|(rank, lot, ..)| (core::cmp::Reverse(*rank), *lot));
        let mut dialled = 0;
        for (_, _, key, DialTarget { node, url, speech }) in all {
            if dialled == BUNDLE || !self.may_dial(key, node) {
                continue;
            }
            if let Some(card) = self.peers.cards.get_mut(&key) {
                card.tried = round;
            }
            if let Some(known) = self.peers.newer.get_mut(&(key, node)) {
                known.tried = round;
            }
            self.add_tie(Some(url), Some(key), Some(node), speech);
            dialled += 1;
        }
        if dialled > 0 {
            self.deadlines
                .set(Ws2pTimer::Bundle, Some(self.now + BUNDLE_TIME));
        }
    }

    /// Own nodes first, then those behind Tor, preferred keys, and who has room.
    fn rank(&self, key: &PubKey, is_tor: bool) -> (u8, u64) {
        let class = match self.config.dialled.preferred.contains(key) {
            _ if *key == self.key => 3,
            _ if is_tor => 2,
            is_preferred => u8::from(is_preferred),
        };
        let room = usize::from(!self.access.is_member(&self.key));
        (class, self.heads.free(key).map_or(0, |free| free[room]))
    }

    /// Whether a peer would be admitted, and is not being dialled.
    fn may_dial(&mut self, key: PubKey, node: Ws2pId) -> bool {
        let is_there = |tie: &Ws2pLink| tie.expected() == Some(key) && key != self.key;
        let pending = self
            .ties
            .values()
            .filter(|tie| tie.is_dialled() && tie.key().is_none())
            .count();
        if self.ties.values().any(is_there) || pending >= BUNDLE {
            return false;
        }
        let wanted = Holder {
            key,
            node: Some(node),
            is_dialled: true,
        };
        let holders = self.ties.values().filter_map(Ws2pLink::holder);
        self.access
            .admits(self.now, &self.config.dialled, wanted, holders)
            .is_ok()
    }

    // ---- fixed addresses ----

    pub(super) fn dial_fixed(&mut self, place: usize) {
        let Some(fixed) = self
            .peers
            .fixed
            .get(place)
            .filter(|fixed| fixed.link.is_none())
        else {
            return;
        };
        let (url, key, speech) = (fixed.url.clone(), fixed.key, fixed.speech);
        if key.is_some_and(|key| self.ties.values().any(|tie| tie.key() == Some(key))) {
            // It came by itself.
            self.deadlines
                .set(Ws2pTimer::Address(place), Some(self.now + BUNDLE_TIME));
            return;
        }
        let link = self.add_tie(Some(url), None, None, speech);
        self.peers.fixed[place].link = Some(link);
    }

    /// Dials a fixed address again after a while.
    pub(super) fn note_lost(&mut self, link: LinkId) {
        let mut all = self.peers.fixed.iter_mut().enumerate();
        let Some((place, fixed)) = all.find(|(_, fixed)| fixed.link == Some(link)) else {
            return;
        };
        let wait = backoff::wait(
            FIRST_WAIT,
            LAST_WAIT,
            fixed.failures.into(),
            &mut self.random,
        );
        (fixed.link, fixed.failures) = (None, fixed.failures.saturating_add(1));
        self.deadlines
            .set(Ws2pTimer::Address(place), Some(self.now + wait));
    }
}

//! The newest HEAD of every node, and how they are passed on.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::head::{HeadLine, HeadRules, RawWs2pHead, SignedHead};
use super::links::Ws2pLink;
use super::text::{Blockstamp, PubKey, Ws2pId};
use super::{Ws2p, Ws2pAction, Ws2pEvent, Ws2pTimer, frame};
use interbot::LinkId;
use interbot::util::head_order::{Newness, newness};

/// How long a HEAD waits for others to travel with, by the reference. There each that comes begins the wait anew; here none does, so
/// that a steady stream holds nothing up.
const RELAY: Duration = Duration::from_millis(100);
/// Nodes of which a HEAD is kept. Duniter's main network has some hundred; whoever names the oldest block makes room.
const MAX_HEADS: usize = 4_096;
/// HEADs that wait for their block.
const MAX_WAITING: usize = 256;
/// How far behind the newest known block a block still counts: as far as a chain may fork.
const WINDOW: u64 = 100;
/// Blocks known at once; most numbers have one.
const MAX_KNOWN_BLOCKS: usize = 4 * WINDOW as usize;

/// A node: a key in Base58, which has one text for each, and a WS2PID. Known HEADs are found without reading the key. Whoever speaks
/// both versions of the protocol has a HEAD in each: the last word is whether it is that of version 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Author([u8; 44], Ws2pId, bool);

impl Author {
    fn new(pubkey: &str, node: Ws2pId, is_v3: bool) -> Self {
        let mut key = [0; 44];
        key.iter_mut()
            .zip(pubkey.bytes())
            .for_each(|(to, from)| *to = from);
        Self(key, node, is_v3)
    }

    fn of(line: &HeadLine<'_>) -> Self {
        Self::new(line.pubkey, line.node, line.version == 3)
    }
}

#[derive(Debug)]
pub(super) struct Kept {
    stamp: Blockstamp,
    pub(super) head: Arc<SignedHead>,
}

#[derive(Debug, Default)]
pub(super) struct HeadTable {
    pub(super) current: Option<Blockstamp>,
    blocks: BTreeSet<Blockstamp>,
    pub(super) kept: BTreeMap<Author, Kept>,
    /// Good ones whose block is not known yet, and who told them.
    pub(super) waiting: BTreeMap<Author, (LinkId, Kept)>,
    /// What is to be passed on.
    fresh: BTreeSet<Author>,
}

impl HeadTable {
    /// How many more members and others a node accepts, by its newest HEAD.
    pub(super) fn free(&self, key: &PubKey) -> Option<[u64; 2]> {
        let first = Author::new(&alloc::format!("{key}"), Ws2pId(0), false);
        let key = first.0;
        let mut nodes = self
            .kept
            .range(first..)
            .take_while(|(author, _)| author.0 == key);
        nodes.find_map(|(_, kept)| kept.head.line().free)
    }

    /// The newest HEAD of each node, in whichever version.
    pub(super) fn newest(&self) -> impl Iterator<Item = &SignedHead> {
        let is_newest = |(author, kept): &(&Author, &Kept)| {
            let other = self
                .kept
                .get(&Author(author.0, author.1, !author.2))
                .map(|other| other.stamp.number);
            other.is_none_or(|other| {
                other < kept.stamp.number || author.2 && other == kept.stamp.number
            })
        };
        self.kept
            .iter()
            .filter(is_newest)
            .map(|(_, kept)| &*kept.head)
    }

    fn knows(&self, stamp: &Blockstamp) -> bool {
        self.blocks.is_empty() || self.blocks.contains(stamp)
    }

    /// Keeps a HEAD; false when there is no room for one more node and this one is no further than the others.
    fn keep(&mut self, author: Author, kept: Kept) -> bool {
        if self.kept.len() >= MAX_HEADS && !self.kept.contains_key(&author) {
            let last = self.kept.iter().min_by_key(|(_, kept)| kept.stamp.number);
            let Some(last) = last
                .filter(|(_, last)| last.stamp.number < kept.stamp.number)
                .map(|(last, _)| *last)
            else {
                return false;
            };
            self.kept.remove(&last);
        }
        self.kept.insert(author, kept);
        true
    }
}

impl Ws2p {
    /// Takes a bundle. One bad HEAD does not spoil the others.
    pub(super) fn take_heads<'a>(
        &mut self,
        link: LinkId,
        heads: impl IntoIterator<Item = RawWs2pHead<'a>>,
    ) {
        let takes_v3 = self.ties.get(&link).is_some_and(Ws2pLink::is_v2);
        for raw in heads {
            let Some(line) = raw.parse() else { continue };
            if line.version == 3 && !takes_v3 {
                continue;
            }
            let author = Author::of(&line);
            let held = self.heads.kept.get(&author);
            let worth = newness(
                held.map(|held| (held.stamp.number, held.head.step())),
                (line.stamp.number, raw.step),
            );
            // A node that took another branch is heard once it is further than before.
            let is_same = held.is_none_or(|held| held.stamp == line.stamp);
            if !(worth == Newness::New || worth == Newness::Nearer && is_same) {
                continue;
            }
            let Ok(key) = line.pubkey.parse() else {
                continue;
            };
            let is_own = key == self.key && line.node == self.config.node;
            let knows_author = key == self.key
                || self.access.members.is_none()
                || self.access.is_member(&key)
                || self.ties.values().any(|tie| tie.key() == Some(key));
            let is_waiting = self
                .heads
                .waiting
                .get(&author)
                .is_some_and(|(_, kept)| kept.stamp == line.stamp);
            if is_own || !knows_author || is_waiting && self.config.heads == HeadRules::Strict {
                continue;
            }
            let (rules, now) = (self.config.heads, self.now);
            let has_budget = self
                .ties
                .get_mut(&link)
                .is_some_and(|tie| tie.checks.try_take(now) && tie.checks.try_take(now));
            if !has_budget || !raw.verify(&key, &line, rules, &*self.crypto) {
                continue;
            }
            let kept = Kept {
                stamp: line.stamp,
                head: Arc::new(raw.to_head()),
            };
            if is_waiting || self.heads.knows(&kept.stamp) {
                self.take_head(link, author, kept);
            } else if self.heads.waiting.len() < MAX_WAITING
                || self.heads.waiting.contains_key(&author)
            {
                if self
                    .heads
                    .waiting
                    .values()
                    .all(|(_, other)| other.stamp != kept.stamp)
                {
                    self.notify(Ws2pEvent::UnknownBlock {
                        link,
                        stamp: kept.stamp,
                    });
                }
                self.heads.waiting.insert(author, (link, kept));
            }
        }
    }

    fn take_head(&mut self, link: LinkId, author: Author, kept: Kept) {
        let head = kept.head.clone();
        self.heads.waiting.remove(&author);
        if self.heads.keep(author, kept) {
            self.pass_on(author);
            self.notify(Ws2pEvent::Head { link, head });
        }
    }

    fn pass_on(&mut self, author: Author) {
        if self.heads.fresh.is_empty() {
            self.deadlines.set(Ws2pTimer::Relay, Some(self.now + RELAY));
        }
        self.heads.fresh.insert(author);
    }

    /// Sends everything new to everybody. As with the reference, who told it hears it again: so there is one text for all.
    pub(super) fn relay(&mut self) {
        let fresh = core::mem::take(&mut self.heads.fresh);
        let mut all = String::from("[");
        for kept in fresh
            .iter()
            .filter(|author| !author.2)
            .filter_map(|author| self.heads.kept.get(author))
        {
            all.push_str(if all.len() > 1 { "," } else { "" });
            kept.head.write(&mut all);
        }
        all.push(']');
        let (newer, older): (Vec<_>, Vec<_>) = self
            .ties
            .iter()
            .filter(|(_, tie)| tie.takes_heads())
            .partition(|(_, tie)| tie.is_v2());
        if all.len() > 2 {
            let text: Arc<str> = frame::push("HEAD", "heads", &all).into();
            for (link, _) in older {
                self.outbox.push_back(Ws2pAction::Send {
                    link: *link,
                    text: text.clone(),
                });
            }
        }
        if !newer.is_empty() {
            let links = newer.into_iter().map(|(link, _)| *link).collect();
            let heads = fresh
                .iter()
                .filter_map(|author| Some(self.heads.kept.get(author)?.head.clone()));
            self.say_heads(links, heads.collect());
        }
    }

    /// A block is in the store: HEADs that wait for it count now.
    pub(super) fn learn_block(&mut self, stamp: Blockstamp) {
        let blocks = &mut self.heads.blocks;
        blocks.insert(stamp);
        let newest = blocks.last().map_or(0, |last| last.number);
        let is_old = |first: &Blockstamp| first.number.saturating_add(WINDOW) < newest;
        while blocks.len() > MAX_KNOWN_BLOCKS || blocks.first().is_some_and(is_old) {
            blocks.pop_first();
        }
        let waiting = core::mem::take(&mut self.heads.waiting);
        for (author, (link, kept)) in waiting {
            if kept.stamp == stamp {
                self.take_head(link, author, kept);
            } else if kept.stamp.number.saturating_add(WINDOW) >= newest {
                self.heads.waiting.insert(author, (link, kept));
            }
        }
    }

    /// Says what this node's newest block is: at once, and again with the next bundle, because whoever did not store the block yet
    /// passes over the first one.
    pub(super) fn say_head(&mut self, stamp: Blockstamp) {
        let listens = self
            .config
            .endpoints
            .first()
            .map_or("", |endpoint| if endpoint.is_tor { "IT" } else { "IC" });
        let dials = if self.config.dialled.most > 0 {
            self.config.reach.letters()
        } else {
            ""
        };
        let (api, free) = (alloc::format!("WS2P{dials}{listens}"), self.free_rooms());
        let (signer, me) = (&*self.signer, (self.key, self.config.node));
        let mut own = Vec::from([SignedHead::sign(signer, &api, me, stamp, free)]);
        if let Some(v2) = &self.config.v2 {
            let conf = v2.conf(self.config.dialled.most > 0);
            let newer = SignedHead::sign_v3(signer, (&self.config.currency, conf), me, stamp, free);
            // Its line has no place for every name of a currency.
            own.extend(Some(newer).filter(|newer| newer.as_raw().parse().is_some()));
        }
        let own = own.into_iter().map(|head| {
            (
                Author::of(&head.line()),
                Kept {
                    stamp,
                    head: Arc::new(head),
                },
            )
        });
        let mut said: Vec<Author> = Vec::new();
        for (author, kept) in own {
            if self.heads.keep(author, kept) {
                said.push(author);
            }
        }
        said.iter().for_each(|author| self.pass_on(*author));
        self.relay();
        said.iter().for_each(|author| self.pass_on(*author));
    }

    /// How many more members, and how many others, this node accepts.
    fn free_rooms(&self) -> [usize; 2] {
        if self.config.endpoints.is_empty()
            && self
                .config
                .v2
                .as_ref()
                .is_none_or(|v2| v2.endpoints.is_empty())
        {
            return [0; 2];
        }
        let level = &self.config.accepted;
        let served = self
            .ties
            .values()
            .filter_map(|tie| tie.holder())
            .filter(|held| !held.is_dialled);
        let weights: Vec<u8> = served
            .filter(|held| held.key != self.key)
            .map(|held| self.access.weight(level, &held.key))
            .collect();
        let others = level.most.saturating_sub(weights.len());
        [
            others + weights.iter().filter(|weight| **weight == 0).count(),
            others,
        ]
    }
}

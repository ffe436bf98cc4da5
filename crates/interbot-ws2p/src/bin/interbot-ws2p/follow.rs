//! Following the chain: every peer is asked for its newest block, and the one that is furthest for what is missing.

use std::collections::{BTreeMap, VecDeque};

use interbot::{Instant, LinkId};
use interbot_ws2p::{
    Blockstamp, Document, DocumentKind, Query, QueryId, Response, Ws2p, Ws2pEvent,
};

use crate::chain::{Adopted, Chain, KEPT};

/// Blocks asked for at once, as Duniter does; and how far back when a peer is on another branch.
const CHUNK: u64 = 50;
const FORK: u64 = 100;

/// What a request was for.
enum Purpose {
    Newest,
    /// What comes next, or also what came before.
    Chunk {
        is_deep: bool,
    },
    Branch,
    /// A chunk of a peer that was dialled for its chain.
    Whole,
}

/// A peer that was dialled for its chain, in version 2.
struct Source {
    url: String,
    /// The last blocks of the chunks to ask for.
    left: VecDeque<Blockstamp>,
}

#[derive(Default)]
pub(crate) struct Follower {
    pub(crate) chain: Chain,
    /// The newest block of each peer, as far as it has others than this node.
    wanted: BTreeMap<LinkId, Blockstamp>,
    asked: BTreeMap<QueryId, Purpose>,
    sources: BTreeMap<LinkId, Source>,
    /// The last block that each peer sent without what is before it.
    loose: BTreeMap<LinkId, Document>,
    /// Whether it was at the end of the chain: what it misses now, others may miss, too.
    has_caught_up: bool,
}

impl Follower {
    /// Begins with some blocks.
    pub(crate) fn begin(&mut self, now: Instant, node: &mut Ws2p, blocks: Vec<Document>) {
        if let Adopted::New(blocks) = self.chain.adopt(blocks) {
            blocks
                .iter()
                .for_each(|block| node.add_block(now, block.stamp()));
            self.say(now, node);
        }
    }

    /// Dials a peer of version 2 for its chain, and then to stay.
    pub(crate) fn fetch_from(&mut self, now: Instant, node: &mut Ws2p, url: String) {
        if let Some(link) = node.dial_v2_for_sync(now, &url, None) {
            self.sources.insert(
                link,
                Source {
                    url,
                    left: VecDeque::new(),
                },
            );
        }
    }

    /// Does what follows from an event, and shows every document that is new.
    pub(crate) fn follow(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        event: Ws2pEvent,
        mut show: impl FnMut(&Document),
    ) {
        match event {
            Ws2pEvent::Connected { link, .. } if self.sources.contains_key(&link) => {}
            Ws2pEvent::Connected { link, .. } => {
                self.ask(now, node, link, Query::Current, Purpose::Newest)
            }
            Ws2pEvent::SyncTarget { link, target } => {
                let oldest = (target.last().number + 1).saturating_sub(KEPT);
                let newest = self.chain.newest().map(|newest| newest.number);
                let is_wanted = |end: &Blockstamp| {
                    end.number >= oldest && newest.is_none_or(|newest| end.number > newest)
                };
                if let Some(source) = self.sources.get_mut(&link) {
                    source.left = target.chunks().filter(is_wanted).collect();
                }
                self.fetch_chunk(now, node, link);
            }
            Ws2pEvent::Disconnected { link, .. } => {
                if let Some(source) = self.sources.remove(&link) {
                    node.dial_v2(now, &source.url);
                }
                self.wanted.remove(&link);
                self.pass_on_loose(now, node, &mut show);
            }
            // Its chain comes anyway.
            Ws2pEvent::UnknownBlock { link, .. } if self.sources.contains_key(&link) => {}
            Ws2pEvent::UnknownBlock { link, stamp } => self.want(now, node, link, stamp),
            Ws2pEvent::Document { link, document } if document.kind() == DocumentKind::Block => {
                self.take(now, node, link, document, &mut show);
            }
            Ws2pEvent::Document { document, .. } => {
                let is_new = self.chain.pool.keep(&document);
                if is_new {
                    show(&document);
                    node.publish(now, &document);
                }
            }
            Ws2pEvent::Response {
                link,
                query,
                response,
            } => {
                let purpose = self.asked.remove(&query);
                match (purpose, response) {
                    (Some(Purpose::Newest), Response::Block(Some(block))) => {
                        self.want(now, node, link, block.stamp())
                    }
                    (Some(Purpose::Newest), Response::Newest(stamp)) => {
                        self.want(now, node, link, stamp)
                    }
                    (Some(Purpose::Whole), Response::Documents(blocks)) => {
                        if let Adopted::New(blocks) = self.chain.adopt(blocks) {
                            for block in blocks {
                                show(&block);
                                node.add_block(now, block.stamp());
                            }
                        }
                        self.fetch_chunk(now, node, link);
                    }
                    // What it said to have does not come: others may have it.
                    (Some(Purpose::Whole), _) => node.close(now, link),
                    (Some(Purpose::Branch), Response::Block(Some(block))) => {
                        self.take(now, node, link, block, &mut show)
                    }
                    (Some(Purpose::Chunk { is_deep }), response) => {
                        let blocks = if let Response::Documents(blocks) = response {
                            blocks
                        } else {
                            Vec::new()
                        };
                        self.take_chunk(now, node, link, blocks, is_deep, &mut show);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// Asks everybody for its newest block.
    pub(crate) fn ask_all(&mut self, now: Instant, node: &mut Ws2p) {
        let links: Vec<LinkId> = node.connected().map(|(link, ..)| link).collect();
        for link in links
            .into_iter()
            .filter(|link| !self.sources.contains_key(link))
            .collect::<Vec<_>>()
        {
            self.ask(now, node, link, Query::Current, Purpose::Newest);
        }
    }

    fn ask(&mut self, now: Instant, node: &mut Ws2p, link: LinkId, query: Query, purpose: Purpose) {
        if let Some(id) = node.ask(now, link, query) {
            self.asked.insert(id, purpose);
        }
    }

    /// Asks for the next chunk; with the last one the link has done its work.
    fn fetch_chunk(&mut self, now: Instant, node: &mut Ws2p, link: LinkId) {
        let next = self.sources.get_mut(&link).and_then(|source| {
            // Others may have brought some meanwhile.
            source.left.retain(|last| !self.chain.has(last));
            source.left.pop_front()
        });
        match next {
            Some(last) => self.ask(now, node, link, Query::Chunk { last }, Purpose::Whole),
            None => {
                node.close(now, link);
                self.say(now, node);
            }
        }
    }

    /// A peer has a block: fetch it with what is before it, or alone if it is one of another branch.
    fn want(&mut self, now: Instant, node: &mut Ws2p, link: LinkId, stamp: Blockstamp) {
        if self.chain.has(&stamp) {
            return;
        }
        if self
            .chain
            .newest()
            .is_none_or(|newest| stamp.number > newest.number)
        {
            self.wanted.insert(link, stamp);
            self.fetch(now, node, false);
        } else {
            self.ask(
                now,
                node,
                link,
                Query::Block {
                    number: stamp.number,
                },
                Purpose::Branch,
            );
        }
    }

    /// Asks the peer that is furthest, one at a time.
    fn fetch(&mut self, now: Instant, node: &mut Ws2p, is_deep: bool) {
        let newest = self.chain.newest().map(|newest| newest.number);
        self.wanted
            .retain(|_, stamp| newest.is_none_or(|newest| stamp.number > newest));
        let is_busy = self
            .asked
            .values()
            .any(|purpose| matches!(purpose, Purpose::Chunk { .. }));
        let furthest = self
            .wanted
            .iter()
            .max_by_key(|(_, stamp)| stamp.number)
            .map(|(link, stamp)| (*link, *stamp));
        let Some((link, stamp)) = furthest.filter(|_| !is_busy) else {
            return;
        };
        let query = match newest {
            None => Query::Blocks {
                from: (stamp.number + 1).saturating_sub(KEPT),
                count: CHUNK,
            },
            Some(newest) if is_deep => Query::Blocks {
                from: newest.saturating_sub(FORK),
                count: FORK + CHUNK,
            },
            Some(newest) => Query::Blocks {
                from: newest + 1,
                count: CHUNK,
            },
        };
        self.ask(now, node, link, query, Purpose::Chunk { is_deep });
    }

    fn take_chunk(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        blocks: Vec<Document>,
        is_deep: bool,
        show: &mut impl FnMut(&Document),
    ) {
        let adopted = self.chain.adopt(blocks);
        let is_apart = adopted == Adopted::Apart;
        if let Adopted::New(blocks) = adopted {
            let are_news = self.has_caught_up && (blocks.len() as u64) < CHUNK;
            for block in blocks {
                show(&block);
                node.add_block(now, block.stamp());
                if are_news {
                    node.publish(now, &block);
                }
            }
        } else if is_deep || !is_apart {
            // It has nothing that helps.
            self.wanted.remove(&link);
        }
        self.fetch(now, node, is_apart);
        self.pass_on_loose(now, node, show);
        self.say(now, node);
    }

    /// A block by itself: a new one, or one of another branch.
    fn take(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        block: Document,
        show: &mut impl FnMut(&Document),
    ) {
        if self.chain.wants_whole() && !block.is_whole() {
            return node.refuse(now, link, &block);
        }
        // A chain begins with its first block, or with what a peer has before this one.
        let is_alone = self.chain.newest().is_none() && block.stamp().number > 0;
        let adopted = if is_alone {
            Adopted::Apart
        } else {
            self.chain.adopt(vec![block.clone()])
        };
        match adopted {
            Adopted::Known => {}
            Adopted::Apart => {
                if self
                    .chain
                    .newest()
                    .is_none_or(|newest| block.stamp().number > newest.number)
                {
                    self.want(now, node, link, block.stamp());
                }
                self.loose.insert(link, block);
                self.pass_on_loose(now, node, show);
            }
            Adopted::New(_) | Adopted::Branch => {
                show(&block);
                node.publish(now, &block);
                node.add_block(now, block.stamp());
                self.say(now, node);
            }
        }
    }

    /// Blocks go on, as with Duniter, even when nobody has what is before them: others may. The first one begins the chain.
    fn pass_on_loose(&mut self, now: Instant, node: &mut Ws2p, show: &mut impl FnMut(&Document)) {
        for (link, block) in std::mem::take(&mut self.loose) {
            if self.wanted.contains_key(&link) {
                self.loose.insert(link, block);
                continue;
            }
            node.publish(now, &block);
            if !self.chain.has(&block.stamp()) {
                show(&block);
                node.add_block(now, block.stamp());
            }
            if self.chain.newest().is_none() {
                self.chain.adopt(vec![block]);
                self.say(now, node);
            }
        }
    }

    /// Says which block is the newest, once nothing more is on its way.
    fn say(&mut self, now: Instant, node: &mut Ws2p) {
        let is_busy = self
            .asked
            .values()
            .any(|purpose| matches!(purpose, Purpose::Chunk { .. }));
        if let Some(newest) = self.chain.newest().filter(|_| !is_busy) {
            self.has_caught_up = true;
            node.set_current(now, newest);
        }
    }
}

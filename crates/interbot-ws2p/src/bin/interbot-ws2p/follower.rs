//! Keeps the local copy of the Duniter blockchain up to date by downloading blocks from peers.
//!
//! Each peer is asked for its tip, and missing blocks are downloaded from the peer that is furthest
//! ahead.

use std::collections::{BTreeMap, VecDeque};

use interbot::{Instant, LinkId};
use interbot_ws2p::{
    Blockstamp, Document, DocumentKind, Query, QueryId, Response, Ws2p, Ws2pEvent,
};

use crate::chain::{Chain, ExtendOutcome, MAX_STORED_BLOCKS};
use crate::trust::Trust;

/// Number of blockchain blocks to download per request, as in Duniter.
const BLOCKS_PER_REQUEST: u64 = 50;
/// How many blocks before the local blockchain tip a download restarts when the peer is on another
/// fork, in order to find the common ancestor.
const FORK_WINDOW: u64 = 100;

/// The purpose of a pending request.
enum Purpose {
    Tip,
    /// A request for consecutive blockchain blocks. It starts after the local chain tip, or
    /// `FORK_WINDOW` blocks earlier when searching for the start of a fork.
    Chunk {
        from_fork_point: bool,
    },
    ForkBlock,
    /// A request for a run of up to 250 blocks, during a blockchain download with WS2P version 2.
    SyncChunk,
}

/// A peer from which the blockchain is being downloaded with WS2P version 2.
struct SyncSource {
    url: String,
    /// The runs of up to 250 blocks that are still to be downloaded, each identified by its last
    /// block.
    remaining: VecDeque<Blockstamp>,
}

/// Downloads blocks from peers, and relays new blocks and documents.
pub(crate) struct Follower {
    pub(crate) chain: Chain,
    pub(crate) trust: Trust,
    /// The blockchain tip of each peer that is ahead of this node.
    peer_tips: BTreeMap<LinkId, Blockstamp>,
    requests: BTreeMap<QueryId, Purpose>,
    sources: BTreeMap<LinkId, SyncSource>,
    /// Orphan blocks: for each peer, the latest block from it whose parent is not in the local
    /// blockchain.
    orphans: BTreeMap<LinkId, Document>,
    /// Whether the initial blockchain download is complete. Blocks fetched after that are relayed
    /// to peers.
    has_caught_up: bool,
}

impl Follower {
    pub(crate) fn new(trust: Trust) -> Self {
        Self {
            chain: Chain::default(),
            trust,
            peer_tips: BTreeMap::new(),
            requests: BTreeMap::new(),
            sources: BTreeMap::new(),
            orphans: BTreeMap::new(),
            has_caught_up: false,
        }
    }

    /// Initialises the local blockchain with `blocks`.
    pub(crate) fn load_blocks(&mut self, now: Instant, node: &mut Ws2p, blocks: Vec<Document>) {
        if let ExtendOutcome::Extended(blocks) = self.chain.extend(blocks) {
            for block in &blocks {
                node.add_block(now, block.stamp());
            }
            self.announce_tip(now, node);
        }
    }

    /// Starts downloading the blockchain from `url` with WS2P version 2. Once the download's link
    /// closes, the node stays connected to that address as an ordinary peer, redialling as needed.
    pub(crate) fn fetch_from(&mut self, now: Instant, node: &mut Ws2p, url: String) {
        if let Some(link) = node.dial_v2_for_sync(now, &url, None) {
            self.sources.insert(
                link,
                SyncSource {
                    url,
                    remaining: VecDeque::new(),
                },
            );
        }
    }

    /// Handles an event from the WS2P state machine, and calls `report` for each new Duniter
    /// document, such as a block.
    pub(crate) fn handle_event(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        event: Ws2pEvent,
        mut report: impl FnMut(&Document),
    ) {
        match event {
            Ws2pEvent::Connected { link, .. } if self.sources.contains_key(&link) => {}
            Ws2pEvent::Connected { link, .. } => {
                self.request(now, node, link, Query::Current, Purpose::Tip)
            }
            Ws2pEvent::SyncTarget { link, target } => {
                let oldest = (target.last().number + 1).saturating_sub(MAX_STORED_BLOCKS);
                let newest = self.chain.newest().map(|newest| newest.number);
                let is_wanted = |end: &Blockstamp| {
                    end.number >= oldest && newest.is_none_or(|newest| end.number > newest)
                };
                if let Some(source) = self.sources.get_mut(&link) {
                    source.remaining = target.chunks().filter(is_wanted).collect();
                }
                self.fetch_chunk(now, node, link);
            }
            Ws2pEvent::Disconnected { link, .. } => {
                if let Some(source) = self.sources.remove(&link) {
                    node.dial_v2(now, &source.url);
                }
                self.trust.remove_link(link);
                self.peer_tips.remove(&link);
                self.relay_orphans(now, node, &mut report);
            }
            // The block will arrive with the chunks.
            Ws2pEvent::UnknownBlock { link, .. } if self.sources.contains_key(&link) => {}
            Ws2pEvent::UnknownBlock { link, stamp } => {
                self.handle_peer_block(now, node, link, stamp)
            }
            Ws2pEvent::Document { link, document } if document.kind() == DocumentKind::Block => {
                if self.trust.accepts(link, &document) {
                    self.handle_block(now, node, link, document, &mut report);
                } else {
                    // This also lets a trusted peer push the same block afterwards.
                    node.reject_document(now, link, &document);
                }
            }
            Ws2pEvent::Document { document, .. } => {
                let is_new = self.chain.pool.insert(&document);
                if is_new {
                    report(&document);
                    node.publish(now, &document);
                }
            }
            Ws2pEvent::Response {
                link,
                query,
                response,
            } => {
                let purpose = self.requests.remove(&query);
                match (purpose, response) {
                    (Some(Purpose::Tip), Response::Block(Some(block))) => {
                        self.handle_peer_block(now, node, link, block.stamp())
                    }
                    (Some(Purpose::Tip), Response::CurrentBlockstamp(stamp)) => {
                        self.handle_peer_block(now, node, link, stamp)
                    }
                    (Some(Purpose::SyncChunk), Response::Documents(blocks)) => {
                        if let ExtendOutcome::Extended(blocks) = self.extend(link, blocks) {
                            for block in blocks {
                                report(&block);
                                node.add_block(now, block.stamp());
                            }
                        }
                        self.fetch_chunk(now, node, link);
                    }
                    // The peer did not deliver a chunk that it announced. Other peers may have it.
                    (Some(Purpose::SyncChunk), _) => node.close(now, link),
                    (Some(Purpose::ForkBlock), Response::Block(Some(block)))
                        if self.trust.accepts(link, &block) =>
                    {
                        self.handle_block(now, node, link, block, &mut report)
                    }
                    (Some(Purpose::Chunk { from_fork_point }), response) => {
                        let blocks = if let Response::Documents(blocks) = response {
                            blocks
                        } else {
                            Vec::new()
                        };
                        self.handle_chunk(now, node, link, blocks, from_fork_point, &mut report);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// Requests the blockchain tip of every peer, except on links that were opened for a bulk
    /// download.
    pub(crate) fn request_tips(&mut self, now: Instant, node: &mut Ws2p) {
        let links: Vec<LinkId> = node
            .connected()
            .map(|(link, ..)| link)
            .filter(|link| !self.sources.contains_key(link))
            .collect();
        for link in links {
            self.request(now, node, link, Query::Current, Purpose::Tip);
        }
    }

    fn request(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        query: Query,
        purpose: Purpose,
    ) {
        if let Some(id) = node.send_request(now, link, query) {
            self.requests.insert(id, purpose);
        }
    }

    /// Requests the next run of blocks on a blockchain download (sync) link, or closes the link if
    /// none is left.
    fn fetch_chunk(&mut self, now: Instant, node: &mut Ws2p, link: LinkId) {
        let next = self.sources.get_mut(&link).and_then(|source| {
            // Other peers may have delivered some chunks in the meantime.
            source.remaining.retain(|last| !self.chain.contains(last));
            source.remaining.pop_front()
        });
        match next {
            Some(last) => self.request(now, node, link, Query::Chunk { last }, Purpose::SyncChunk),
            None => {
                node.close(now, link);
                self.announce_tip(now, node);
            }
        }
    }

    /// Fetches a blockchain block that a peer announced. If the block is ahead of the local chain
    /// tip, its missing ancestors are fetched too.
    fn handle_peer_block(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        stamp: Blockstamp,
    ) {
        if self.chain.contains(&stamp) {
            return;
        }
        if self
            .chain
            .newest()
            .is_none_or(|newest| stamp.number > newest.number)
        {
            self.peer_tips.insert(link, stamp);
            self.fetch(now, node, false);
        } else {
            self.request(
                now,
                node,
                link,
                Query::Block {
                    number: stamp.number,
                },
                Purpose::ForkBlock,
            );
        }
    }

    /// Requests blocks from the peer whose blockchain is furthest ahead of the local one, unless
    /// such a request is already pending.
    fn fetch(&mut self, now: Instant, node: &mut Ws2p, from_fork_point: bool) {
        let newest = self.chain.newest().map(|newest| newest.number);
        self.peer_tips
            .retain(|_, stamp| newest.is_none_or(|newest| stamp.number > newest));
        let is_busy = self
            .requests
            .values()
            .any(|purpose| matches!(purpose, Purpose::Chunk { .. }));
        let furthest = self
            .peer_tips
            .iter()
            .max_by_key(|(_, stamp)| stamp.number)
            .map(|(link, stamp)| (*link, *stamp));
        let Some((link, stamp)) = furthest.filter(|_| !is_busy) else {
            return;
        };
        let query = match newest {
            None => Query::Blocks {
                from: (stamp.number + 1).saturating_sub(MAX_STORED_BLOCKS),
                count: BLOCKS_PER_REQUEST,
            },
            Some(newest) if from_fork_point => Query::Blocks {
                from: newest.saturating_sub(FORK_WINDOW),
                count: FORK_WINDOW + BLOCKS_PER_REQUEST,
            },
            Some(newest) => Query::Blocks {
                from: newest + 1,
                count: BLOCKS_PER_REQUEST,
            },
        };
        self.request(now, node, link, query, Purpose::Chunk { from_fork_point });
    }

    /// Adds the blocks that were downloaded on `link`, up to the first new one that is not trusted.
    fn extend(&mut self, link: LinkId, blocks: Vec<Document>) -> ExtendOutcome {
        let trusted = blocks
            .into_iter()
            .skip_while(|block| self.chain.contains(&block.stamp()))
            .take_while(|block| self.trust.accepts(link, block))
            .collect();
        self.chain.extend(trusted)
    }

    /// Adds downloaded blocks to the local blockchain, and then requests the following blocks, or
    /// earlier ones if the peer is on a fork.
    fn handle_chunk(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        blocks: Vec<Document>,
        from_fork_point: bool,
        report: &mut impl FnMut(&Document),
    ) {
        let outcome = self.extend(link, blocks);
        let is_missing_parent = outcome == ExtendOutcome::MissingParent;
        if let ExtendOutcome::Extended(blocks) = outcome {
            let should_relay = self.has_caught_up && (blocks.len() as u64) < BLOCKS_PER_REQUEST;
            for block in blocks {
                report(&block);
                node.add_block(now, block.stamp());
                if should_relay {
                    node.publish(now, &block);
                }
            }
        } else if from_fork_point || !is_missing_parent {
            // This peer's blocks do not extend the chain.
            self.peer_tips.remove(&link);
        }
        self.fetch(now, node, is_missing_parent);
        self.relay_orphans(now, node, report);
        self.announce_tip(now, node);
    }

    /// Handles a single block, which may extend the chain or belong to a fork.
    fn handle_block(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        block: Document,
        report: &mut impl FnMut(&Document),
    ) {
        if self.chain.requires_verified_content() && !block.is_content_verified() {
            return node.reject_document(now, link, &block);
        }
        // An empty chain starts with the genesis block, or with ancestors fetched from the peer.
        let lacks_ancestors = self.chain.newest().is_none() && block.stamp().number > 0;
        let outcome = if lacks_ancestors {
            ExtendOutcome::MissingParent
        } else {
            self.chain.extend(vec![block.clone()])
        };
        match outcome {
            ExtendOutcome::AlreadyKnown => {}
            ExtendOutcome::MissingParent => {
                if self
                    .chain
                    .newest()
                    .is_none_or(|newest| block.stamp().number > newest.number)
                {
                    self.handle_peer_block(now, node, link, block.stamp());
                }
                self.orphans.insert(link, block);
                self.relay_orphans(now, node, report);
            }
            ExtendOutcome::Extended(_) | ExtendOutcome::ShortFork => {
                report(&block);
                node.publish(now, &block);
                node.add_block(now, block.stamp());
                self.announce_tip(now, node);
            }
        }
    }

    /// Relays orphan blocks (whose parent is unknown) to peers once this node has stopped fetching
    /// their ancestors, because the peers may be able to attach them. If the local blockchain is
    /// empty, the first orphan becomes its first block.
    fn relay_orphans(&mut self, now: Instant, node: &mut Ws2p, report: &mut impl FnMut(&Document)) {
        for (link, block) in std::mem::take(&mut self.orphans) {
            if self.peer_tips.contains_key(&link) {
                self.orphans.insert(link, block);
                continue;
            }
            node.publish(now, &block);
            if !self.chain.contains(&block.stamp()) {
                report(&block);
                node.add_block(now, block.stamp());
            }
            if self.chain.newest().is_none() {
                self.chain.extend(vec![block]);
                self.announce_tip(now, node);
            }
        }
    }

    /// Unless blocks are still being downloaded, passes the local blockchain tip to the WS2P state
    /// machine, which announces it to peers.
    fn announce_tip(&mut self, now: Instant, node: &mut Ws2p) {
        let is_busy = self
            .requests
            .values()
            .any(|purpose| matches!(purpose, Purpose::Chunk { .. }));
        if let Some(newest) = self.chain.newest().filter(|_| !is_busy) {
            self.has_caught_up = true;
            node.set_current(now, newest);
        }
    }
}

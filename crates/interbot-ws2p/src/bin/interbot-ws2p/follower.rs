//! Keeps the local copy of the Duniter blockchain up to date by downloading blocks from peers.
//!
//! Each peer is asked for its tip, and missing blocks are downloaded from the peer that is furthest
//! ahead. A peer may store only its latest blocks (WS-38).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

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
    /// A request for consecutive blockchain blocks.
    Chunk(Download),
    /// A request for the middle block of a search.
    Probe(Search),
    ForkBlock,
    /// A request for a run of up to 250 blocks, during a blockchain download with WS2P version 2.
    SyncChunk,
}

/// Where a request for consecutive blocks starts.
#[derive(Clone, Copy)]
struct Download {
    from: u64,
    /// The latest start that is still useful if the peer no longer stores block `from`.
    latest_from: u64,
    /// Whether the request reaches back before the local tip, to find the start of a fork.
    from_fork_point: bool,
}

/// A binary search for the oldest block that a peer stores, which no request reveals directly.
#[derive(Clone, Copy)]
struct Search {
    /// The download to repeat. The peer lacks the blocks before its `from`.
    download: Download,
    /// The oldest block that the peer is assumed to store.
    stored: u64,
}

impl Search {
    fn middle(self) -> u64 {
        self.download.from.midpoint(self.stored)
    }
}

/// The reason why a peer that is ahead cannot extend the local chain.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "it does not store block {0}, which this node needs; dial a peer that does, or restart \
         without --blocks"
    )]
    Missing(u64),
    #[error("it sent no valid response to a request for blocks")]
    NoValidResponse,
    #[error(
        "block {0} is not signed by a known member; name the members with --members, or trust the \
         peer with --dial"
    )]
    Untrusted(u64),
    #[error("the content of its block {0} does not match the signed hash")]
    Altered(u64),
    #[error("it is on another branch, and no recent block is common to both")]
    OtherBranch,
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
    /// The links whose obstacle was reported, and which have delivered no block since.
    obstructed: BTreeSet<LinkId>,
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
            obstructed: BTreeSet::new(),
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
                self.obstructed.remove(&link);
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
                if let Some(purpose) = self.requests.remove(&query) {
                    self.handle_response(now, node, link, purpose, response, &mut report);
                }
            }
            _ => {}
        }
    }

    fn handle_response(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        purpose: Purpose,
        response: Response,
        report: &mut impl FnMut(&Document),
    ) {
        match (purpose, response) {
            (Purpose::Tip, Response::Block(Some(block))) => {
                self.handle_peer_block(now, node, link, block.stamp())
            }
            (Purpose::Tip, Response::CurrentBlockstamp(stamp)) => {
                self.handle_peer_block(now, node, link, stamp)
            }

            (Purpose::SyncChunk, Response::Documents(blocks)) => {
                if let ExtendOutcome::Extended(blocks) = self.extend(link, blocks) {
                    for block in blocks {
                        report(&block);
                        node.add_block(now, block.stamp());
                    }
                }
                self.fetch_chunk(now, node, link);
            }
            // The peer did not deliver a chunk that it announced. Other peers may have it.
            (Purpose::SyncChunk, _) => node.close(now, link),

            (Purpose::ForkBlock, Response::Block(Some(block)))
                if self.trust.accepts(link, &block) =>
            {
                self.handle_block(now, node, link, block, report)
            }
            (Purpose::Chunk(download), response) => {
                self.handle_chunk(now, node, link, download, response, report);
                self.resume(now, node, report);
            }
            (Purpose::Probe(search), response) => {
                self.handle_probe(now, node, link, search, response);
                self.resume(now, node, report);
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
        let furthest = self
            .peer_tips
            .iter()
            .max_by_key(|(_, stamp)| stamp.number)
            .map(|(link, stamp)| (*link, *stamp));
        let Some((link, stamp)) = furthest.filter(|_| !self.is_downloading()) else {
            return;
        };

        let (from, latest_from) = match newest {
            None => (
                stamp.number.saturating_sub(MAX_STORED_BLOCKS - 1),
                stamp.number,
            ),
            Some(newest) if from_fork_point => {
                let oldest = self.chain.oldest_number().unwrap_or(newest);
                (newest.saturating_sub(FORK_WINDOW).max(oldest), newest)
            }
            Some(newest) => (newest + 1, newest + 1),
        };
        let download = Download {
            from,
            latest_from,
            from_fork_point,
        };
        self.download(now, node, link, download);
    }

    fn is_downloading(&self) -> bool {
        self.requests
            .values()
            .any(|purpose| matches!(purpose, Purpose::Chunk(_) | Purpose::Probe(_)))
    }

    fn download(&mut self, now: Instant, node: &mut Ws2p, link: LinkId, download: Download) {
        let overlap = if download.from_fork_point {
            FORK_WINDOW
        } else {
            0
        };
        let query = Query::Blocks {
            from: download.from,
            count: overlap + BLOCKS_PER_REQUEST,
        };
        self.request(now, node, link, query, Purpose::Chunk(download));
    }

    /// Sends the next probe of a search or, if one candidate is left, downloads from there.
    fn search(&mut self, now: Instant, node: &mut Ws2p, link: LinkId, search: Search) {
        if search.download.from == search.stored {
            // A peer that contradicts its probes gets no second search, which would hold up the
            // downloads from all others.
            let download = Download {
                latest_from: search.stored,
                ..search.download
            };
            return self.download(now, node, link, download);
        }

        let query = Query::Blocks {
            from: search.middle(),
            count: 1,
        };
        self.request(now, node, link, query, Purpose::Probe(search));
    }

    fn handle_probe(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        mut search: Search,
        response: Response,
    ) {
        match into_blocks(response).as_deref() {
            None => return self.give_up(node, link, Obstacle::NoValidResponse),
            Some([]) => search.download.from = search.middle() + 1,
            Some(_) => search.stored = search.middle(),
        }
        self.search(now, node, link, search);
    }

    /// Stops downloading from a peer until its tip is next learnt, and tells the operator why.
    fn give_up(&mut self, node: &Ws2p, link: LinkId, obstacle: Obstacle) {
        self.peer_tips.remove(&link);
        if let Some((_, key, _)) = node.connected().find(|(other, ..)| *other == link)
            && self.obstructed.insert(link)
        {
            let key = key.to_string();
            eprintln!("warning: cannot get the chain from {key:.8}: {obstacle}");
        }
    }

    /// Continues the download after a response or, if it has ended, announces its result.
    fn resume(&mut self, now: Instant, node: &mut Ws2p, report: &mut impl FnMut(&Document)) {
        self.fetch(now, node, false);
        self.relay_orphans(now, node, report);
        self.announce_tip(now, node);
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

    /// Adds downloaded blocks to the local blockchain. Requests later ones if the peer no longer
    /// stores these, and earlier ones if it is on a fork.
    fn handle_chunk(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        mut download: Download,
        response: Response,
        report: &mut impl FnMut(&Document),
    ) {
        let Some(blocks) = into_blocks(response) else {
            return self.give_up(node, link, Obstacle::NoValidResponse);
        };
        if blocks.is_empty() {
            if download.from == download.latest_from {
                return self.give_up(node, link, Obstacle::Missing(download.from));
            }
            download.from += 1;
            let stored = download.latest_from;
            return self.search(now, node, link, Search { download, stored });
        }

        if let Some(first_new) = blocks
            .iter()
            .find(|block| !self.chain.contains(&block.stamp()))
        {
            let number = first_new.stamp().number;
            if self.chain.requires_verified_content() && !first_new.is_content_verified() {
                return self.give_up(node, link, Obstacle::Altered(number));
            }
            if !self.trust.accepts(link, first_new) {
                return self.give_up(node, link, Obstacle::Untrusted(number));
            }
        }

        match self.extend(link, blocks) {
            ExtendOutcome::Extended(blocks) => {
                self.obstructed.remove(&link);
                let should_relay = self.has_caught_up && (blocks.len() as u64) < BLOCKS_PER_REQUEST;
                for block in blocks {
                    report(&block);
                    node.add_block(now, block.stamp());
                    if should_relay {
                        node.publish(now, &block);
                    }
                }
            }
            ExtendOutcome::MissingParent if download.from_fork_point => {
                self.give_up(node, link, Obstacle::OtherBranch);
            }
            ExtendOutcome::MissingParent => self.fetch(now, node, true),
            ExtendOutcome::AlreadyKnown | ExtendOutcome::ShortFork => {
                self.peer_tips.remove(&link);
            }
        }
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
        if let Some(newest) = self.chain.newest().filter(|_| !self.is_downloading()) {
            self.has_caught_up = true;
            node.set_current(now, newest);
        }
    }
}

/// Returns the blocks in a response, or `None` if the request failed.
fn into_blocks(response: Response) -> Option<Vec<Document>> {
    match response {
        Response::Documents(blocks) => Some(blocks),
        Response::Empty => Some(Vec::new()),
        _ => None,
    }
}

//! Keeps the local copy of the Duniter blockchain up to date by downloading blocks from peers.
//!
//! Each peer is asked for its tip, and missing blocks are downloaded from every peer that is ahead,
//! so that none can hold up another. A peer may store only its latest blocks (WS-38).

mod chain;
mod pool;
mod trust;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use interbot::internal::util::token_bucket::TokenBucket;
use interbot::macros::redacted_debug;
use interbot::{Instant, LinkId, Rate};

use self::chain::{Chain, ExtendOutcome, MAX_STORED_BLOCKS};
use self::trust::Trust;
use crate::links::LinkState;
use crate::{
    BlockSource, Blockstamp, Document, DocumentKind, PubKey, Query, QueryId, Response, Ws2p,
    Ws2pEvent,
};

/// How often each peer is asked for its tip. That repairs whatever a lost announcement or a failed
/// download has left undone, and reveals dead links, for which version 1 has no keepalive.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Number of blockchain blocks to download per request, as in Duniter.
const BLOCKS_PER_REQUEST: u64 = 50;
/// How many blocks before the local blockchain tip a download restarts when the peer is on another
/// fork, in order to find the common ancestor.
const FORK_WINDOW: u64 = 100;
/// The rate, in KiB, at which documents are relayed that any stranger can supply (WS-16). Each goes
/// to every peer, so a flood would otherwise fill the send queues of the slower ones.
const RELAY_RATE: Rate = Rate::new(64, 2_048);
/// The part of [`RELAY_RATE`] that the documents from one link may use.
const LINK_RELAY_RATE: Rate = Rate::new(32, 1_024);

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
    /// The number of the local tip when the download began.
    newest: Option<u64>,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// The peer does not store the block with this number, and the chain must have no gap.
    #[error("it does not store block {0}, which this node needs")]
    Missing(u64),
    /// A request for blocks failed or timed out.
    #[error("it sent no valid response to a request for blocks")]
    NoValidResponse,
    /// The block with this number was not issued by a member, and did not come from a source.
    #[error("block {0} is not signed by a known member")]
    Untrusted(u64),
    /// The block with this number does not match its inner hash.
    #[error("the content of its block {0} does not match the signed hash")]
    Altered(u64),
    /// The peer has none of the last 100 blocks of the local chain.
    #[error("it is on another branch, and no recent block is common to both")]
    OtherBranch,
}

/// An event of a [`Follower`]. None requires an action of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FollowerEvent {
    /// A peer's document was accepted. If it is a block, it may belong to a fork.
    Accepted(Box<Document>),
    /// A peer that is ahead cannot extend the local chain. The follower keeps trying, but reports
    /// this again only on a new link, or after the peer has delivered a block.
    Obstructed {
        /// The peer's key.
        key: PubKey,
        /// Why its blocks cannot be used.
        obstacle: Obstacle,
    },
}

/// A peer from which the blockchain is being downloaded with WS2P version 2.
struct SyncLink {
    url: String,
    /// The runs of up to 250 blocks that are still to be downloaded, each identified by its last
    /// block.
    remaining: VecDeque<Blockstamp>,
}

/// Follows the chain of a [`Ws2p`] node's peers, and relays their blocks and other documents.
///
/// It is for hosts that do not apply the rules of the currency. It therefore accepts a block only
/// from a *source*, which is an address that the host [names](Self::add_source), or if the issuer
/// is among the node's [members](Ws2p::set_members) (WS-37). It keeps the latest 1,000 blocks in
/// memory, and 1,000 pending documents of each kind: identities, certifications and memberships.
/// Apart from the blocks of its chain, it relays 64 KiB of documents per second, or 2 MiB at once.
/// Those from one link may use half of that.
///
/// It asks each peer for its tip every minute, and closes the link of one that has stopped
/// responding (WS-40).
///
/// Pass the same node to every call. Afterwards, drain [`Ws2p::poll`] and then [`Self::poll`].
///
/// # Examples
///
/// ```
/// use interbot::Instant;
/// use interbot_ws2p::{Follower, Ws2p, Ws2pAction};
///
/// /// Runs after each input to `node`, and at the time that it last returned.
/// fn drive(now: Instant, node: &mut Ws2p, follower: &mut Follower) -> Instant {
///     node.handle_timeout(now);
///     follower.handle_timeout(now, node);
///
///     while let Some(action) = node.poll() {
///         match action {
///             Ws2pAction::Notify(event) => follower.handle_event(now, node, event),
///             Ws2pAction::HandleRequest { link, request, query, .. } => {
///                 node.reply_from_store(now, link, &request, query, follower.store());
///             }
///             _ => { /* Dial, send or close. */ }
///         }
///     }
///     while let Some(event) = follower.poll() {
///         println!("{event:?}");
///     }
///
///     node.wake_at().min(follower.wake_at())
/// }
/// ```
pub struct Follower {
    chain: Chain,
    trust: Trust,
    /// The blockchain tip of each peer that is ahead of this node.
    peer_tips: BTreeMap<LinkId, Blockstamp>,
    /// The tip, if any, in each peer's latest response to a request for it.
    reported_tips: BTreeMap<LinkId, Option<Blockstamp>>,
    requests: BTreeMap<(LinkId, QueryId), Purpose>,
    syncs: BTreeMap<LinkId, SyncLink>,
    /// Orphan blocks: for each peer, the latest block from it whose parent is not in the local
    /// blockchain.
    orphans: BTreeMap<LinkId, Document>,
    /// Whether the initial blockchain download is complete. Blocks fetched after that are relayed
    /// to peers.
    has_caught_up: bool,
    /// The links that have met an obstacle, and have delivered no block since.
    obstructed: BTreeSet<LinkId>,
    relay_limiter: TokenBucket,
    link_relay_limiters: BTreeMap<LinkId, TokenBucket>,
    next_refresh: Instant,
    events: VecDeque<FollowerEvent>,
}

impl Follower {
    /// Creates a follower with an empty chain and no sources.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self {
            chain: Chain::default(),
            trust: Trust::default(),
            peer_tips: BTreeMap::new(),
            reported_tips: BTreeMap::new(),
            requests: BTreeMap::new(),
            syncs: BTreeMap::new(),
            orphans: BTreeMap::new(),
            has_caught_up: false,
            obstructed: BTreeSet::new(),
            relay_limiter: TokenBucket::new(RELAY_RATE, now),
            link_relay_limiters: BTreeMap::new(),
            next_refresh: now + REFRESH_INTERVAL,
            events: VecDeque::new(),
        }
    }

    /// Starts or extends the chain with consecutive blocks that the host trusts, oldest first.
    ///
    /// The first block that does not fit is ignored, with all after it. [`tip`](Self::tip) shows
    /// the result.
    pub fn load_blocks(&mut self, now: Instant, node: &mut Ws2p, blocks: Vec<Document>) {
        if let ExtendOutcome::Extended(blocks) = self.chain.extend(blocks) {
            for block in &blocks {
                node.add_block(now, block.stamp());
            }
            self.announce_tip(now, node);
        }
    }

    /// Maintains a version 1 link to `url`, and trusts the blocks that arrive on it.
    pub fn add_source(&mut self, now: Instant, node: &mut Ws2p, url: &str) {
        self.trust.add_source(url);
        node.dial(now, url);
    }

    /// Like [`add_source`](Self::add_source), but with version 2, and first downloads the chain on
    /// a sync link. Dials nothing if [`Ws2pConfig::v2`](crate::Ws2pConfig::v2) is `None`.
    pub fn add_source_v2(&mut self, now: Instant, node: &mut Ws2p, url: &str) {
        self.trust.add_source(url);
        if let Some(link) = node.dial_v2_for_sync(now, url, None) {
            self.syncs.insert(
                link,
                SyncLink {
                    url: url.into(),
                    remaining: VecDeque::new(),
                },
            );
        }
    }

    /// Returns the last block of the chain, or `None` if that is empty.
    #[must_use]
    pub fn tip(&self) -> Option<Blockstamp> {
        self.chain.newest()
    }

    /// Returns the stored blocks and pending identities, for [`Ws2p::reply_from_store`].
    #[must_use]
    pub fn store(&self) -> &impl BlockSource {
        &self.chain
    }

    /// Returns the next event, or `None` if there is none.
    pub fn poll(&mut self) -> Option<FollowerEvent> {
        self.events.pop_front()
    }

    /// Returns when the host must next call [`handle_timeout`](Self::handle_timeout).
    #[must_use]
    pub const fn wake_at(&self) -> Instant {
        self.next_refresh
    }

    /// Asks the peers for their tips if that is due. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Instant, node: &mut Ws2p) {
        if now >= self.next_refresh {
            self.next_refresh = now + REFRESH_INTERVAL;
            let links: Vec<LinkId> = node.connected().map(|(link, ..)| link).collect();
            for link in links {
                self.request_tip(now, node, link);
            }
        }
    }

    /// Handles an event of `node`. The host must pass all of them, in order.
    pub fn handle_event(&mut self, now: Instant, node: &mut Ws2p, event: Ws2pEvent) {
        match event {
            Ws2pEvent::Connected { link, .. } => self.request_tip(now, node, link),
            Ws2pEvent::SyncTarget { link, target } => {
                let oldest = (target.last().number + 1).saturating_sub(MAX_STORED_BLOCKS);
                let newest = self.chain.newest().map(|newest| newest.number);
                let is_wanted = |end: &Blockstamp| {
                    end.number >= oldest && newest.is_none_or(|newest| end.number > newest)
                };
                if let Some(sync) = self.syncs.get_mut(&link) {
                    sync.remaining = target.chunks().filter(is_wanted).collect();
                }
                self.fetch_chunk(now, node, link);
            }
            Ws2pEvent::Disconnected { link, .. } => {
                if let Some(sync) = self.syncs.remove(&link) {
                    node.dial_v2(now, &sync.url);
                }
                self.obstructed.remove(&link);
                self.reported_tips.remove(&link);
                self.peer_tips.remove(&link);
                self.relay_orphans(now, node);
                self.link_relay_limiters.remove(&link);
            }

            // The block will arrive with the chunks.
            Ws2pEvent::UnknownBlock { link, .. } if self.syncs.contains_key(&link) => {}
            Ws2pEvent::UnknownBlock { link, stamp } => {
                self.handle_peer_block(now, node, link, stamp)
            }
            // WS-20: no block counts as unknown while the chain is empty. An obstructed peer waits
            // for the next refresh, because it may relay hundreds of HEADs.
            Ws2pEvent::Head { link, .. }
                if self.tip().is_none() && !self.obstructed.contains(&link) =>
            {
                self.request_tip(now, node, link);
            }
            Ws2pEvent::Document { link, document } if document.kind() == DocumentKind::Block => {
                if self.trust.accepts(node, link, &document) {
                    self.handle_block(now, node, link, document);
                } else {
                    // This also lets a trusted peer push the same block afterwards.
                    node.reject_document(now, link, &document);
                }
            }
            Ws2pEvent::Document { link, document } => {
                let is_new = self.chain.pool.insert(&document);
                if is_new {
                    self.report(&document);
                    self.relay_within_limit(now, node, link, &document);
                }
            }

            Ws2pEvent::Response {
                link,
                query,
                response,
            } => {
                if let Some(purpose) = self.requests.remove(&(link, query)) {
                    self.handle_response(now, node, link, purpose, response);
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
    ) {
        match (purpose, response) {
            (Purpose::Tip, Response::NoResponse) => self.handle_silence(now, node, link),
            (Purpose::Tip, response) => self.handle_tip(now, node, link, response),

            (Purpose::SyncChunk, Response::Documents(blocks)) => {
                if let ExtendOutcome::Extended(blocks) = self.extend(node, link, blocks) {
                    for block in blocks {
                        self.report(&block);
                        node.add_block(now, block.stamp());
                    }
                }
                self.fetch_chunk(now, node, link);
            }
            // The peer did not deliver a chunk that it announced. Other peers may have it.
            (Purpose::SyncChunk, _) => node.close(now, link),

            (Purpose::ForkBlock, Response::Block(Some(block)))
                if self.trust.accepts(node, link, &block) =>
            {
                self.handle_block(now, node, link, block)
            }
            (Purpose::Chunk(download), response) => {
                self.handle_chunk(now, node, link, download, response);
                self.resume(now, node, link);
            }
            (Purpose::Probe(search), response) => {
                self.handle_probe(now, node, link, search, response);
                self.resume(now, node, link);
            }
            _ => {}
        }
    }

    /// Asks a peer for its tip, unless the link is a sync link or has a pending request.
    fn request_tip(&mut self, now: Instant, node: &mut Ws2p, link: LinkId) {
        if !self.syncs.contains_key(&link) && self.pending_requests(link).next().is_none() {
            self.request(now, node, link, Query::Current, Purpose::Tip);
        }
    }

    fn handle_tip(&mut self, now: Instant, node: &mut Ws2p, link: LinkId, response: Response) {
        let tip = match response {
            Response::Block(block) => block.as_ref().map(Document::stamp),
            Response::CurrentBlockstamp(stamp) => Some(stamp),
            _ => None,
        };
        let has_changed = self.reported_tips.insert(link, tip) != Some(tip);

        // The tip of a peer that is not ahead may be a block that the chain does not store. Fetch
        // it once, and not at each refresh.
        if let Some(tip) = tip
            && (has_changed || self.is_ahead(tip))
        {
            self.handle_peer_block(now, node, link, tip);
        }
    }

    /// Closes the link of a peer that has not responded to a request for its tip. The peer may have
    /// lost its end of the link, and this end would keep this node from dialling it again (WS-7).
    fn handle_silence(&self, now: Instant, node: &mut Ws2p, link: LinkId) {
        // Clients that only listen never respond, and sync links have their own time limit.
        if let Some(peer) = node.links.get(&link).and_then(LinkState::peer)
            && (peer.is_dialled || self.reported_tips.contains_key(&link))
        {
            node.close(now, link);
        }
    }

    fn is_ahead(&self, stamp: Blockstamp) -> bool {
        self.tip().is_none_or(|tip| stamp.number > tip.number)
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
            self.requests.insert((link, id), purpose);
        }
    }

    /// Requests the next run of blocks on a blockchain download (sync) link, or closes the link if
    /// none is left.
    fn fetch_chunk(&mut self, now: Instant, node: &mut Ws2p, link: LinkId) {
        let next = self.syncs.get_mut(&link).and_then(|sync| {
            // Other peers may have delivered some chunks in the meantime.
            sync.remaining.retain(|last| !self.chain.contains(last));
            sync.remaining.pop_front()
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

        if self.is_ahead(stamp) {
            self.peer_tips.insert(link, stamp);
            self.fetch(now, node, link, false);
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

    /// Requests blocks from a peer if it is ahead, unless such a request to it is pending.
    fn fetch(&mut self, now: Instant, node: &mut Ws2p, link: LinkId, from_fork_point: bool) {
        let newest = self.chain.newest().map(|newest| newest.number);
        self.peer_tips
            .retain(|_, stamp| newest.is_none_or(|newest| stamp.number > newest));
        if self.is_downloading(link) {
            return;
        }
        let Some(stamp) = self.peer_tips.get(&link) else {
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
            newest,
        };
        self.download(now, node, link, download);
    }

    fn pending_requests(&self, link: LinkId) -> impl Iterator<Item = &Purpose> {
        let ids = (link, QueryId(0))..=(link, QueryId(u128::MAX));
        self.requests.range(ids).map(|(_, purpose)| purpose)
    }

    fn is_downloading(&self, link: LinkId) -> bool {
        self.pending_requests(link)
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
            // A peer that contradicts its probes gets no second search.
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

    /// Stops downloading from a peer until its tip is next learnt, and reports why.
    fn give_up(&mut self, node: &Ws2p, link: LinkId, obstacle: Obstacle) {
        self.peer_tips.remove(&link);
        let Some(key) = node.links.get(&link).and_then(LinkState::key) else {
            return;
        };

        // A source's blocks will be accepted on the link to its address, so nothing is wrong.
        let is_harmless =
            matches!(obstacle, Obstacle::Untrusted(_)) && self.trust.is_source(node, key);
        if self.obstructed.insert(link) && !is_harmless {
            self.events
                .push_back(FollowerEvent::Obstructed { key, obstacle });
        }
    }

    fn report(&mut self, document: &Document) {
        let document = Box::new(document.clone());
        self.events.push_back(FollowerEvent::Accepted(document));
    }

    /// Relays a document that arrived on `link`, if both rate limits have room for it.
    fn relay_within_limit(
        &mut self,
        now: Instant,
        node: &mut Ws2p,
        link: LinkId,
        document: &Document,
    ) {
        let limiter = self.link_relay_limiters.entry(link);
        let limiter = limiter.or_insert_with(|| TokenBucket::new(LINK_RELAY_RATE, now));
        let kib = document.json().len().div_ceil(1_024) as u32;

        // A debt for one large document would hold back all the small ones that follow it.
        let has_room = |bucket: &TokenBucket| bucket.clone().consume(now, kib).is_none();
        if has_room(limiter) && has_room(&self.relay_limiter) {
            limiter.consume(now, kib);
            self.relay_limiter.consume(now, kib);
            node.publish(now, document);
        }
    }

    /// Continues the download after a response or, if it has ended, announces its result.
    fn resume(&mut self, now: Instant, node: &mut Ws2p, link: LinkId) {
        self.fetch(now, node, link, false);
        self.relay_orphans(now, node);
        if !self.is_downloading(link) {
            self.announce_tip(now, node);
        }
    }

    /// Adds the blocks that were downloaded on `link`, up to the first new one that is not trusted.
    fn extend(&mut self, node: &Ws2p, link: LinkId, blocks: Vec<Document>) -> ExtendOutcome {
        let trusted = blocks
            .into_iter()
            .skip_while(|block| self.chain.contains(&block.stamp()))
            .take_while(|block| self.trust.accepts(node, link, block))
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
            if !self.trust.accepts(node, link, first_new) {
                return self.give_up(node, link, Obstacle::Untrusted(number));
            }
        }

        match self.extend(node, link, blocks) {
            ExtendOutcome::Extended(blocks) => {
                self.obstructed.remove(&link);
                let should_relay = self.has_caught_up && (blocks.len() as u64) < BLOCKS_PER_REQUEST;
                for block in blocks {
                    self.report(&block);
                    node.add_block(now, block.stamp());
                    if should_relay {
                        node.publish(now, &block);
                    }
                }
            }
            // Another peer was faster. This one is asked again, from the new tip.
            _ if self.chain.current() != download.newest => {}
            ExtendOutcome::MissingParent if download.from_fork_point => {
                self.give_up(node, link, Obstacle::OtherBranch);
            }
            ExtendOutcome::MissingParent => self.fetch(now, node, link, true),
            ExtendOutcome::AlreadyKnown | ExtendOutcome::ShortFork => {
                self.peer_tips.remove(&link);
            }
        }
    }

    /// Handles a single block, which may extend the chain or belong to a fork.
    fn handle_block(&mut self, now: Instant, node: &mut Ws2p, link: LinkId, block: Document) {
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
                if self.is_ahead(block.stamp()) {
                    self.handle_peer_block(now, node, link, block.stamp());
                }
                self.orphans.insert(link, block);
                self.relay_orphans(now, node);
            }
            ExtendOutcome::Extended(_) | ExtendOutcome::ShortFork => {
                self.report(&block);
                node.publish(now, &block);
                node.add_block(now, block.stamp());
                self.announce_tip(now, node);
            }
        }
    }

    /// Relays orphan blocks (whose parent is unknown) to peers once this node has stopped fetching
    /// their ancestors, because the peers may be able to attach them. If the local blockchain is
    /// empty, the first orphan becomes its first block.
    fn relay_orphans(&mut self, now: Instant, node: &mut Ws2p) {
        for (link, block) in core::mem::take(&mut self.orphans) {
            if self.peer_tips.contains_key(&link) {
                self.orphans.insert(link, block);
                continue;
            }

            // A stranger can replay any old block as an orphan.
            self.relay_within_limit(now, node, link, &block);
            if !self.chain.contains(&block.stamp()) {
                self.report(&block);
                node.add_block(now, block.stamp());
            }
            if self.chain.newest().is_none() {
                self.chain.extend(vec![block]);
                self.announce_tip(now, node);
            }
        }
    }

    /// Passes the local blockchain tip to the WS2P state machine, which announces it to peers.
    fn announce_tip(&mut self, now: Instant, node: &mut Ws2p) {
        if let Some(newest) = self.chain.newest() {
            self.has_caught_up = true;
            node.set_current(now, newest);
        }
    }
}

redacted_debug!(Follower: tip());

/// Returns the blocks in a response, or `None` if the request failed.
fn into_blocks(response: Response) -> Option<Vec<Document>> {
    match response {
        Response::Documents(blocks) => Some(blocks),
        Response::Empty => Some(Vec::new()),
        _ => None,
    }
}

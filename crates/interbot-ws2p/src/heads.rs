//! Gossip of HEADs, the signed announcements of a node's chain tip: stores the latest HEAD of each
//! node and floods new ones in batches (WS-19 to WS-21).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use interbot::LinkId;
use interbot::internal::util::head_order::{HeadOrder, compare_heads};
use interbot::macros::{debug, trace};

use crate::head::{HeadLine, HeadValidation, RawHead, SignedHead};
use crate::links::LinkState;
use crate::text::{Blockstamp, PubKey, Ws2pId};
use crate::{Ws2p, Ws2pAction, Ws2pEvent, Ws2pTimer, frame};

/// How long chain tip announcements (HEADs) are batched before they are relayed.
///
/// Duniter restarts this delay with each new announcement. This node does not, so that a steady
/// stream of announcements cannot postpone relaying indefinitely.
const RELAY_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of stored chain tip announcements (HEADs). Duniter's main network has a few
/// hundred nodes.
const MAX_HEADS: usize = 4_096;
/// Maximum number of HEADs in a version 1 frame. The longest HEAD has less than 700 bytes, so the
/// frame stays within the limit of WS-2.
const MAX_HEADS_PER_FRAME: usize = 1_000;
/// Maximum number of chain tip announcements (HEADs) that are held back until the block that they
/// name is known.
const MAX_PENDING_HEADS: usize = 256;
/// The maximum depth of a blockchain fork, in blocks behind the highest known block.
const FORK_WINDOW: u64 = 100;
/// Maximum number of recent blocks whose number and hash are remembered. It leaves room for several
/// blockchain forks.
const MAX_KNOWN_BLOCKS: usize = 4 * FORK_WINDOW as usize;

/// The lookup key of a stored chain tip announcement (HEAD): its author's public key in Base58, its
/// author's node id, and whether it has format version 3.
///
/// Base58 is canonical, so duplicates are found without decoding the key. A node that supports both
/// protocol versions has two entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HeadKey {
    pubkey: [u8; 44],
    node: Ws2pId,
    is_v3: bool,
}

impl HeadKey {
    fn new(pubkey: &str, node: Ws2pId, is_v3: bool) -> Self {
        let mut padded = [0; 44];
        for (target, byte) in padded.iter_mut().zip(pubkey.bytes()) {
            *target = byte;
        }
        Self {
            pubkey: padded,
            node,
            is_v3,
        }
    }

    fn from_line(line: &HeadLine<'_>) -> Self {
        Self::new(line.pubkey, line.node, line.version == 3)
    }
}

/// A stored chain tip announcement (HEAD) and the block that it names.
#[derive(Debug)]
pub(super) struct HeadEntry {
    stamp: Blockstamp,
    pub(super) head: Arc<SignedHead>,
    /// Whether the author had this node's key or a member's when the HEAD arrived.
    is_privileged: bool,
}

impl HeadEntry {
    /// Returns the order of eviction, lowest first. One key can sign any number of HEADs, for any
    /// height, so those of strangers go first.
    const fn rank(&self) -> (bool, u64) {
        (self.is_privileged, self.stamp.number)
    }
}

/// The latest chain tip announcement (HEAD) of each node, and the ids of the recent blocks that
/// this node knows, against which announcements are checked.
#[derive(Debug, Default)]
pub(super) struct HeadTable {
    pub(super) current: Option<Blockstamp>,
    blocks: BTreeSet<Blockstamp>,
    pub(super) entries: BTreeMap<HeadKey, HeadEntry>,
    /// Validly signed chain tip announcements that name a block that is not known yet, each with
    /// the link on which it arrived.
    pub(super) pending: BTreeMap<HeadKey, (LinkId, HeadEntry)>,
    /// The nodes whose chain tip announcements are to be relayed in the next batch.
    relay_queue: BTreeSet<HeadKey>,
}

impl HeadTable {
    /// Returns how many more inbound connections a node with this public key says it accepts, from
    /// members of the currency and from non-members.
    pub(super) fn free_slots(&self, key: &PubKey) -> Option<[u64; 2]> {
        let first = HeadKey::new(&alloc::format!("{key}"), Ws2pId(0), false);
        let key = first.pubkey;
        let mut nodes = self
            .entries
            .range(first..)
            .take_while(|(author, _)| author.pubkey == key);
        nodes.find_map(|(_, entry)| entry.head.line().free_slots)
    }

    /// Returns the latest chain tip announcement (HEAD) of each node. If a node announced the same
    /// height in two formats, format version 3 is preferred.
    pub(super) fn newest(&self) -> impl Iterator<Item = &SignedHead> {
        let is_newest = |(author, entry): &(&HeadKey, &HeadEntry)| {
            let other = self
                .entries
                .get(&HeadKey {
                    is_v3: !author.is_v3,
                    ..**author
                })
                .map(|other| other.stamp.number);
            other.is_none_or(|other| {
                other < entry.stamp.number || (author.is_v3 && other == entry.stamp.number)
            })
        };
        self.entries
            .iter()
            .filter(is_newest)
            .map(|(_, entry)| &*entry.head)
    }

    /// Returns the stored HEADs of `authors` as a JSON array, with `extra_steps` added to their hop
    /// counts. Those in format version 3 have no JSON form, and are left out.
    fn to_json<'a>(
        &self,
        authors: impl IntoIterator<Item = &'a HeadKey>,
        extra_steps: u32,
    ) -> String {
        let mut json = String::from("[");
        let authors = authors.into_iter().filter(|author| !author.is_v3);
        for entry in authors.filter_map(|author| self.entries.get(author)) {
            if json.len() > 1 {
                json.push(',');
            }
            entry.head.write_json(extra_steps, &mut json);
        }
        json + "]"
    }

    /// Returns whether `stamp` identifies one of the recent blockchain blocks that the host has
    /// reported. Always returns `true` if the host has not reported any blocks.
    fn knows_block(&self, stamp: &Blockstamp) -> bool {
        self.blocks.is_empty() || self.blocks.contains(stamp)
    }

    /// Returns whether a HEAD of `author` is waiting for the block `stamp`.
    fn is_pending(&self, author: &HeadKey, stamp: Blockstamp) -> bool {
        self.pending
            .get(author)
            .is_some_and(|(_, entry)| entry.stamp == stamp)
    }

    /// Stores a node's chain tip announcement (HEAD). Returns `false` if there is no room for it.
    fn insert(&mut self, author: HeadKey, entry: HeadEntry) -> bool {
        if self.entries.len() >= MAX_HEADS && !self.entries.contains_key(&author) {
            let lowest = self.entries.iter().min_by_key(|(_, other)| other.rank());
            let Some((&lowest, _)) = lowest.filter(|(_, other)| other.rank() < entry.rank()) else {
                return false;
            };
            self.entries.remove(&lowest);
        }
        self.entries.insert(author, entry);
        true
    }
}

impl Ws2p {
    /// Returns the HEAD table as Duniter's HTTP API serves it at `/network/ws2p/heads` (WS-36).
    #[must_use]
    pub fn heads_json(&self) -> String {
        alloc::format!(
            r#"{{"heads":{}}}"#,
            self.heads.to_json(self.heads.entries.keys(), 0)
        )
    }

    /// Validates and stores the chain tip announcements (HEADs) of one frame. Invalid ones are
    /// skipped.
    pub(super) fn handle_heads<'a>(
        &mut self,
        link: LinkId,
        heads: impl IntoIterator<Item = RawHead<'a>>,
    ) {
        let accepts_v3 = self.links.get(&link).is_some_and(LinkState::is_v2);
        for raw in heads {
            let Some(line) = raw.parse() else {
                debug!(?link, "dropping malformed HEAD");
                continue;
            };
            // WS-34: version 3 HEADs exist only on version 2 links.
            if line.version == 3 && !accepts_v3 {
                debug!(?link, "dropping version 3 HEAD on version 1 link");
                continue;
            }

            if self.check_head(link, &raw, &line) {
                let is_privileged = |key| key == self.key || self.access.is_member(&key);
                let entry = HeadEntry {
                    stamp: line.stamp,
                    head: Arc::new(raw.to_head()),
                    is_privileged: line.pubkey.parse().is_ok_and(is_privileged),
                };
                self.accept_or_hold_head(link, HeadKey::from_line(&line), entry);
            }
        }
    }

    /// Returns whether a HEAD is new, comes from an acceptable author and is validly signed.
    ///
    /// Most HEADs are duplicates, so the signatures are verified last.
    fn check_head(&mut self, link: LinkId, raw: &RawHead<'_>, line: &HeadLine<'_>) -> bool {
        let author = HeadKey::from_line(line);
        let stored = self.heads.entries.get(&author);
        let freshness = compare_heads(
            stored.map(|stored| (stored.stamp.number, stored.head.step())),
            (line.stamp.number, raw.step),
        );
        // WS-19: a HEAD on another branch needs a higher block number.
        let is_same = stored.is_none_or(|stored| stored.stamp == line.stamp);
        let is_fresh =
            freshness == HeadOrder::Newer || (freshness == HeadOrder::FewerHops && is_same);
        if !is_fresh {
            trace!(
                ?link,
                key = line.pubkey,
                "dropping duplicate or outdated HEAD"
            );
            return false;
        }

        let Ok(key) = line.pubkey.parse() else {
            debug!(?link, "dropping HEAD with malformed key");
            return false;
        };
        let is_own = key == self.key && line.node == self.config.node;
        let is_pending = self.heads.is_pending(&author, line.stamp);
        let validation = self.config.head_validation;
        if is_own || (is_pending && validation == HeadValidation::Strict) {
            trace!(?link, ?key, "dropping own or already pending HEAD");
            return false;
        }

        // WS-19: the key must be this node's, a member's or a linked peer's.
        let knows_author = key == self.key
            || self.access.members.is_none()
            || self.access.is_member(&key)
            || self.links.values().any(|state| state.key() == Some(key));
        if !knows_author {
            debug!(?link, ?key, "dropping HEAD of unlinked non-member");
            return false;
        }

        // WS-14: a HEAD has two signatures.
        let now = self.now;
        let is_within_limit = self.links.get_mut(&link).is_some_and(|state| {
            state.verification_limiter.try_consume(now)
                && state.verification_limiter.try_consume(now)
        });
        if !is_within_limit {
            debug!(?link, "dropping HEAD over the verification rate limit");
            return false;
        }
        if !raw.verify(&key, line, validation, &*self.crypto) {
            debug!(?link, ?key, "dropping HEAD that failed verification");
            return false;
        }
        true
    }

    /// Accepts a verified HEAD, or holds it back until its block is known.
    fn accept_or_hold_head(&mut self, link: LinkId, author: HeadKey, entry: HeadEntry) {
        // Only lax validation lets a HEAD that is already pending get this far.
        let stamp = entry.stamp;
        if self.heads.is_pending(&author, stamp) || self.heads.knows_block(&stamp) {
            return self.accept_head(link, author, entry);
        }

        let pending = &mut self.heads.pending;
        if pending.len() >= MAX_PENDING_HEADS && !pending.contains_key(&author) {
            // A stranger's HEADs may wait for blocks that never come.
            let stranger = pending.iter().find(|(_, (_, other))| !other.is_privileged);
            let Some((&stranger, _)) = stranger.filter(|_| entry.is_privileged) else {
                debug!(
                    ?link,
                    key = entry.head.line().pubkey,
                    "dropping HEAD because too many wait for their block"
                );
                return;
            };
            pending.remove(&stranger);
        }

        // WS-20: report each unknown block once.
        if pending.values().all(|(_, other)| other.stamp != stamp) {
            self.notify(Ws2pEvent::UnknownBlock { link, stamp });
        }
        self.heads.pending.insert(author, (link, entry));
    }

    /// Stores a verified chain tip announcement (HEAD), queues it for relaying, and reports it to
    /// the host.
    fn accept_head(&mut self, link: LinkId, author: HeadKey, entry: HeadEntry) {
        let head = entry.head.clone();
        self.heads.pending.remove(&author);
        if self.heads.insert(author, entry) {
            self.queue_relay(author);
            self.notify(Ws2pEvent::Head { link, head });
        }
    }

    /// Adds a chain tip announcement (HEAD) to the next batch to relay, and starts the relay timer
    /// if the batch was empty.
    fn queue_relay(&mut self, author: HeadKey) {
        if self.heads.relay_queue.is_empty() {
            self.deadlines
                .set(Ws2pTimer::Relay, Some(self.now + RELAY_DELAY));
        }
        self.heads.relay_queue.insert(author);
    }

    /// Sends the queued chain tip announcements (HEADs) to all peers.
    ///
    /// As in Duniter, an announcement is also sent back to the peer that it came from, so each
    /// encoded frame serves all WS2P version 1 links.
    pub(super) fn relay_heads(&mut self) {
        let queued = Vec::from_iter(core::mem::take(&mut self.heads.relay_queue));
        let (v2_links, v1_links): (Vec<_>, Vec<_>) = self
            .links
            .iter()
            .filter(|(_, state)| state.wants_heads())
            .partition(|(_, state)| state.is_v2());

        for authors in queued.chunks(MAX_HEADS_PER_FRAME) {
            let json = self.heads.to_json(authors, 1);
            if json == "[]" {
                continue;
            }

            let text: Arc<str> = frame::push("HEAD", "heads", &json).into();
            for &(link, _) in &v1_links {
                self.outbox.push_back(Ws2pAction::Send {
                    link: *link,
                    text: text.clone(),
                });
            }
        }

        if !v2_links.is_empty() {
            let links = v2_links.into_iter().map(|(link, _)| *link).collect();
            let heads = queued
                .iter()
                .filter_map(|author| Some(self.heads.entries.get(author)?.head.clone()));
            self.send_heads(links, heads.collect());
        }
    }

    /// Records a blockchain block as known, and accepts the chain tip announcements that were held
    /// back because they name it.
    pub(super) fn insert_block(&mut self, stamp: Blockstamp) {
        let blocks = &mut self.heads.blocks;
        blocks.insert(stamp);
        let newest = blocks.last().map_or(0, |last| last.number);
        let is_old = |first: &Blockstamp| first.number.saturating_add(FORK_WINDOW) < newest;
        while blocks.len() > MAX_KNOWN_BLOCKS || blocks.first().is_some_and(is_old) {
            blocks.pop_first();
        }

        let pending = core::mem::take(&mut self.heads.pending);
        for (author, (link, entry)) in pending {
            if entry.stamp == stamp {
                self.accept_head(link, author, entry);
            } else if entry.stamp.number.saturating_add(FORK_WINDOW) >= newest {
                self.heads.pending.insert(author, (link, entry));
            }
        }
    }

    /// Signs an announcement (HEAD) of this node's chain tip, and sends it now and again with the
    /// next relay batch.
    ///
    /// It is sent twice because Duniter nodes drop an announcement of a block that they have not
    /// stored yet.
    pub(super) fn publish_head(&mut self, stamp: Blockstamp) {
        let listens = self
            .config
            .endpoints
            .first()
            .map_or("", |endpoint| if endpoint.is_tor { "IT" } else { "IC" });
        let dials = if self.config.outbound.max_links > 0 {
            self.config.reachability.api_suffix()
        } else {
            ""
        };
        let api = alloc::format!("WS2P{dials}{listens}");

        let free = self.free_slots();
        let signer = &*self.signer;
        let local = (self.key, self.config.node);
        let mut own = Vec::from([SignedHead::sign(signer, &api, local, stamp, free)]);
        if let Some(v2) = &self.config.v2 {
            let conf = v2.api_conf(self.config.outbound.max_links > 0);
            let head_v3 =
                SignedHead::sign_v3(signer, (&self.config.currency, conf), local, stamp, free);
            // Some currency names cannot be written in a version 3 line.
            if head_v3.as_raw().parse().is_some() {
                own.push(head_v3);
            }
        }

        let mut published = Vec::new();
        for head in own {
            let author = HeadKey::from_line(&head.line());
            let entry = HeadEntry {
                stamp,
                head: Arc::new(head),
                is_privileged: true,
            };
            if self.heads.insert(author, entry) {
                published.push(author);
            }
        }

        for author in &published {
            self.queue_relay(*author);
        }
        self.relay_heads();
        for author in published {
            self.queue_relay(author);
        }
    }

    /// Returns how many more inbound links this node accepts from members of the currency, and from
    /// non-members (WS-18).
    fn free_slots(&self) -> [usize; 2] {
        if self.config.endpoints.is_empty()
            && self
                .config
                .v2
                .as_ref()
                .is_none_or(|v2| v2.endpoints.is_empty())
        {
            return [0; 2];
        }

        let policy = &self.config.inbound;
        let inbound = self
            .links
            .values()
            .filter_map(|state| state.peer())
            .filter(|peer| !peer.is_dialled);
        let priorities: Vec<u8> = inbound
            .filter(|peer| peer.key != self.key)
            .map(|peer| self.access.priority(policy, &peer.key))
            .collect();

        // A member can also take the place of a peer without any priority.
        let others = policy.max_links.saturating_sub(priorities.len());
        let evictable = priorities.iter().filter(|priority| **priority == 0).count();
        [others + evictable, others]
    }
}

//! HEADs are signed status reports: every bot knows the newest one of every other, and its age.
//!
//! [`Heads`] is the machine. A member signs what it says of itself (WS2P's HEAD) when that changes and every five minutes; each
//! bot checks it once, keeps the newest, and passes it on along the tree. Neighbours compare what they have, so that nothing
//! stays missing. Whoever is not heard is silent; nobody declares anybody dead. `take.rs` refuses HEADs: it
//! drops most bad ones, and a forged one closes the link.

mod anti_entropy;
mod clock;
mod events;
mod info;
mod info_cache;
mod message;
mod peers;
mod publish;
mod state;
mod table;
#[cfg(test)]
mod tests;
mod validate;
#[cfg(test)]
mod vectors;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use clock::ClockCheck;
pub use events::{ForgedHead, Freshness, HeadAction, HeadEntry, HeadEvent, ReceiveStats};
pub use info::{BotInfo, BotInfoError, BotInfoHash, CommandInfo, MAX_INFO_LEN, MAX_LIST_LEN};
use info_cache::InfoCache;
pub use message::{
    DigestParams, HeadMessage, HeadSummary, MAX_BUCKETS, MAX_HEADS_PER_MESSAGE, MAX_REQUESTED,
    MAX_SUMMARIES, RelayedHead,
};
use peers::HeadPeer;
use publish::LocalHead;
pub use state::{Epoch, HEAD_LEN, Head, HeadState, HeadVersion, RawHead};
use table::{HeadTable, TableEntry};

use crate::crypto::{CryptoProvider, Random, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::redacted_debug;
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now};

/// One bot's part in the HEADs of its community.
pub struct Heads {
    local_id: BotId,
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    random: Random,
    now: Now,
    table: HeadTable,
    local: LocalHead,
    clock: ClockCheck,
    info_cache: InfoCache,
    /// Proofs against authors and when they came: at most one of each, and [`take::MAX_PROOFS`].
    proofs: BTreeMap<BotId, ([Head; 2], Instant)>,
    peers: BTreeMap<LinkId, HeadPeer>,
    /// How long new HEADs wait for others to travel with.
    relay_delay: Duration,
    /// When those that wait are passed on.
    relay_at: Option<Instant>,
    /// Links that have something to say, until the host is told.
    links_with_output: BTreeSet<LinkId>,
    last_write: u64,
    outbox: VecDeque<HeadAction>,
}

impl Heads {
    /// How long a HEAD waits for others before it is passed on, in hub mode: 20 ms a hop. A window that each HEAD began anew
    /// made the median 3.4 times slower with 1,000 members.
    pub const RELAY_DELAY: Duration = Duration::from_millis(20);

    /// Begins. `seed` is 32 random bytes, new ones at each start; `record` is what was stored last under
    /// [`Heads::RECORD`], if anything was.
    #[must_use]
    pub fn new(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,
        seed: [u8; 32],
        now: Now,
        stored: Option<&Bytes>,
    ) -> Self {
        let id = identity.id();
        let mut heads = Self {
            local_id: id,
            community,
            signer: identity.signer(&*crypto),
            crypto,
            random: Random::derive(&seed, "heads"),
            now,
            table: HeadTable::default(),
            local: LocalHead::new(&id, now, stored),
            clock: ClockCheck::default(),
            info_cache: InfoCache::default(),
            proofs: BTreeMap::new(),
            peers: BTreeMap::new(),
            relay_delay: Self::RELAY_DELAY,
            relay_at: None,
            links_with_output: BTreeSet::new(),
            last_write: 0,
            outbox: VecDeque::new(),
        };
        heads.persist_incarnation();
        heads
    }

    /// Tells that a link to a member is open, and whether this bot dialled: who dialled asks first whether both have the same.
    pub fn handle_link_up(&mut self, now: Now, link: LinkId, peer: BotId, dialled: bool) {
        self.advance_time(now);
        // Neighbours know each other at once, and a peer learns what it said before, in case it forgot.
        let both = [self.local_id, peer].map(|member| {
            self.table
                .index_of(&member)
                .filter(|index| self.table.get(*index).is_some())
        });
        let mut peer = HeadPeer::new(peer, dialled, self.now.instant);
        for index in both.into_iter().flatten() {
            peer.due.insert(index);
            self.links_with_output.insert(link);
        }
        self.peers.insert(link, peer);
        self.run_due_tasks();
    }

    /// Tells that a link is closed.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.advance_time(now);
        self.peers.remove(&link);
        self.info_cache.remove_link(link);
        self.run_due_tasks();
    }

    /// Takes a peer's message, and says what it was worth.
    ///
    /// # Errors
    /// [`ForgedHead`]: close the link.
    pub fn handle_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: HeadMessage,
    ) -> Result<ReceiveStats, ForgedHead> {
        self.advance_time(now);
        let stats = if self.peers.contains_key(&link) {
            self.dispatch(link, message)
        } else {
            Ok(ReceiveStats::default())
        };
        self.expire_rollback_detection();
        self.run_due_tasks();
        stats
    }

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Now) {
        self.advance_time(now);
        self.run_due_tasks();
    }

    /// Tells that this write, and all before it, are durable: only then this bot speaks.
    pub fn handle_persisted(&mut self, now: Now, write: u64) {
        self.advance_time(now);
        self.local.is_durable |= write >= self.last_write;
        self.run_due_tasks();
    }

    /// Tells who the members are, by id, this bot among them.
    pub fn set_members(&mut self, now: Now, epoch: Epoch, members: Arc<[BotId]>) {
        self.advance_time(now);
        let remap = self.table.set_members(members);
        for peer in self.peers.values_mut() {
            for indices in [&mut peer.due, &mut peer.delayed] {
                *indices = indices.iter().filter_map(|index| remap(*index)).collect();
            }
        }
        let table = &self.table;
        self.proofs
            .retain(|member, _| table.index_of(member).is_some());
        self.local.update(|state| state.epoch = epoch);
        self.evict_unreferenced_info();
        // What others said of newcomers before this bot knew them is fetched.
        self.schedule_digests();
        self.run_due_tasks();
    }

    /// Tells which way new HEADs go; a link is eager at first.
    pub fn set_eager(&mut self, now: Now, link: LinkId, is_eager: bool) {
        self.advance_time(now);
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.is_eager = is_eager;
        }
        self.run_due_tasks();
    }

    /// Says where this bot's shared data stand, and whether others confirmed that it has all. The root travels with the next HEAD
    /// and makes none of its own: with everybody's data every bot's state changes, and all would speak at once. So does a doubt;
    /// that it is over is said.
    pub fn set_data(&mut self, now: Now, root: [u8; 16], is_synchronised: bool) {
        self.advance_time(now);
        self.local.state.data_root = root;
        self.local.state.is_synchronised = is_synchronised;
        self.local.is_changed |= is_synchronised && !self.local.published.is_synchronised;
        self.run_due_tasks();
    }

    /// Says how many more links this bot takes; others hear at once when it becomes none, or is none no longer.
    pub fn set_free_slots(&mut self, now: Now, free: u8) {
        self.advance_time(now);
        if (free == 0) == (self.local.state.free_slots == 0) {
            self.local.state.free_slots = free;
        } else {
            self.local.update(|state| state.free_slots = free);
        }
        self.run_due_tasks();
    }

    /// Says what this bot can do, as in the handshake.
    pub fn set_capabilities(&mut self, now: Now, capabilities: u8) {
        self.advance_time(now);
        self.local.update(|state| state.capabilities = capabilities);
        self.run_due_tasks();
    }

    /// Replaces this bot's card.
    ///
    /// # Errors
    /// [`BotInfoError`]; the old one stays.
    pub fn set_info(&mut self, now: Now, info: &BotInfo) -> Result<(), BotInfoError> {
        self.set_info_bytes(now, info.to_bytes()?);
        Ok(())
    }

    pub(crate) fn set_info_bytes(&mut self, now: Now, info: Bytes) {
        self.advance_time(now);
        self.local
            .update(|state| state.info_hash = BotInfoHash::of(&info));
        self.info_cache.insert(info);
        self.run_due_tasks();
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<HeadAction> {
        self.outbox.pop_front()
    }

    /// The next message for a peer whose link has room. What became old while it waited is not sent.
    pub fn next_message(&mut self, link: LinkId) -> Option<HeadMessage> {
        let peer = self.peers.get_mut(&link)?;
        peer.next_message(self.now.instant, &self.table, &self.info_cache)
    }

    /// When to tell the time again.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        let digest_at = self.peers.values().filter_map(|peer| peer.digest_at).min();
        let publish_at = self
            .table
            .index_of(&self.local_id)
            .and_then(|_| self.local.wake_at());
        let info_retry_at = self.info_cache.wake_at().filter(|_| !self.peers.is_empty());
        [
            self.relay_at,
            digest_at,
            info_retry_at,
            publish_at,
            self.clock.wake_at(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// All members that were heard, by id, this bot among them once it has spoken.
    pub fn iter(&self) -> impl Iterator<Item = HeadEntry> {
        self.table.iter().map(|(_, entry)| self.to_entry(entry))
    }

    /// All members, by id.
    #[must_use]
    pub fn members(&self) -> &[BotId] {
        self.table.members()
    }

    /// A member's newest HEAD.
    #[must_use]
    pub fn get(&self, member: &BotId) -> Option<HeadEntry> {
        Some(self.to_entry(self.table.get(self.table.index_of(member)?)?))
    }

    /// A member's card, if it has one that is there and can be read.
    #[must_use]
    pub fn info(&self, member: &BotId) -> Option<BotInfo> {
        let entry = self.table.get(self.table.index_of(member)?)?;
        BotInfo::from_bytes(self.info_cache.get(&entry.head.state().info_hash)?).ok()
    }

    /// The version of what this bot said last.
    #[must_use]
    pub const fn version(&self) -> HeadVersion {
        self.local.version
    }

    /// What this bot says of itself now.
    #[must_use]
    pub const fn state(&self) -> &HeadState {
        &self.local.state
    }

    fn to_entry(&self, entry: &TableEntry) -> HeadEntry {
        let age = Duration::from_secs(entry.age_at(self.now.instant).into());
        HeadEntry {
            head: entry.head,
            age,
            hops: entry.hops,
            via: entry.via,
        }
    }

    /// The host's clock does not go back; people's may.
    pub(crate) fn advance_time(&mut self, now: Now) {
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Does what is due, and tells the host who has something to say.
    fn run_due_tasks(&mut self) {
        self.publish();
        self.relay();
        self.send_due_digests();
        self.request_missing_info();
        self.check_clock();
        for link in core::mem::take(&mut self.links_with_output) {
            self.outbox.push_back(HeadAction::HasMessages(link));
        }
    }

    /// Passes on what has waited long enough.
    fn relay(&mut self) {
        if self.relay_at.is_none_or(|at| at > self.now.instant) {
            return;
        }
        self.relay_at = None;
        for (link, peer) in &mut self.peers {
            if !peer.delayed.is_empty() {
                peer.due.append(&mut peer.delayed);
                self.links_with_output.insert(*link);
            }
        }
    }

    fn request_missing_info(&mut self) {
        let links: Vec<LinkId> = self.peers.keys().copied().collect();
        for (link, hashes) in self.info_cache.due_requests(self.now.instant, &links) {
            for hashes in hashes.chunks(MAX_REQUESTED) {
                self.send(link, HeadMessage::GetInfo(hashes.to_vec()));
            }
        }
    }

    /// Drops the cards that no HEAD names any more.
    fn evict_unreferenced_info(&mut self) {
        let mut referenced: BTreeSet<BotInfoHash> = self
            .table
            .iter()
            .map(|(_, entry)| entry.head.state().info_hash)
            .collect();
        referenced.insert(self.local.state.info_hash);
        self.info_cache.retain(|hash| referenced.contains(hash));
    }

    fn send(&mut self, link: LinkId, message: HeadMessage) {
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.queue_message(message);
            self.links_with_output.insert(link);
        }
    }

    fn notify(&mut self, event: HeadEvent) {
        self.outbox.push_back(HeadAction::Notify(event));
    }
}

impl StateMachine for Heads {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(now, link.id, link.peer, link.is_outbound);
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now, link);
    }

    fn next_message(&mut self, _: Now, link: LinkId, out: &mut BytesMut) -> bool {
        self.next_message(link)
            .inspect(|message| message.encode(out))
            .is_some()
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        self.wake_at()
    }

    fn handle_timeout(&mut self, now: Now) {
        self.handle_timeout(now);
    }

    fn handle_persisted(&mut self, now: Now, write: u64) {
        self.handle_persisted(now, write);
    }
}

redacted_debug!(Heads: local_id);

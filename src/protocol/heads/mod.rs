//! HEAD gossip: every bot learns the newest signed status report of every member.
//!
//! A member signs a [`Head`] when its state changes, and every five minutes otherwise. The term
//! comes from Duniter's WS2P protocol. Each bot verifies a HEAD once, stores the newest per member,
//! and floods it if it has news. Other HEADs are announced by a short id and fetched on demand, as
//! is the whole table when a link opens.
//!
//! Unlike in SWIM, members never declare each other dead. Each bot decides who is online from its
//! own links and from the members' newest HEADs.
//!
//! The entry point is [`Heads`]. Rules H-1 to H-14 of the [specification](crate::manual::network)
//! define the protocol.
//!
//! # Terms
//!
//! - A HEAD's *version* is its incarnation and then its sequence number. An *incarnation* is a
//!   number that a bot derives from its wall clock at each start, or *run*, and that only grows
//!   (H-2).
//! - *Bot info* is a member's rarely changing metadata, such as its addresses. A HEAD has only its
//!   hash.
//! - The *epoch* is the ledger height and block hash that identify a member list.
//! - A *refresh* is a HEAD without news: it is recent, its author remains online, and the
//!   incarnation and the bot info are unchanged (H-7.1).
//! - A member *equivocates* if it signs two different HEADs with one version. The two are a *proof*
//!   (H-9).
//! - A bot *takes over* by starting an incarnation above that of a HEAD of its own key which is
//!   newer than its latest (H-8).
//! - A *rollback* is a bot's stored state going back in time, such as to a backup (H-13).
//! - Relays pass a HEAD on with a *hop count* and an *age* in seconds. Neither is signed.
//!   The greatest hop count, `NO_ROUTE`, says that a relay has lost its link with the author
//!   (H-14.3).
//! - A *post* is a broadcast message. A HEAD has the sequence number of its author's latest (P-19).

mod clock;
mod events;
mod info;
mod info_cache;
mod latest_runs;
mod message;
mod peers;
mod presence;
mod publish;
mod relay;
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
pub(crate) use events::{ForgedHead, HeadAction, ReceiveStats};
pub use events::{Freshness, HeadEntry, HeadEvent};
pub use info::{BotInfo, CommandInfo};
pub(crate) use info::{BotInfoError, BotInfoHash};
use info_cache::InfoCache;
pub(crate) use message::MAX_REQUESTED;
pub use message::{HeadMessage, RelayedHead};
use peers::HeadPeer;
use publish::LocalHead;
use relay::RelayTimers;
pub(crate) use state::HeadState;
pub use state::{Epoch, Head, HeadVersion, RawHead};
use table::{HeadTable, MemberIndex, TableEntry};
#[cfg(test)]
use {message::HeadId, state::HEAD_LEN};

use crate::crypto::{CryptoProvider, Random, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::{debug, redacted_debug};
use crate::protocol::writes::WriteSequence;
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now, UnixMillis};

/// The table of every member's newest HEAD, and the gossip state machine that maintains it.
pub struct Heads {
    local_id: BotId,
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    random: Random,
    now: Now,
    table: HeadTable,
    local: LocalHead,
    /// A HEAD of the greatest incarnation that this bot has ever seen of each other member.
    latest_runs: BTreeMap<BotId, Head>,
    clock: ClockCheck,
    info_cache: InfoCache,
    /// The latest equivocation proof against each author, with its time of arrival (H-9).
    proofs: BTreeMap<BotId, ([Head; 2], Instant)>,
    peers: BTreeMap<LinkId, HeadPeer>,
    timers: RelayTimers,
    /// Links with newly queued messages, for which [`HeadAction::HasMessages`] has yet to be
    /// emitted.
    links_with_output: BTreeSet<LinkId>,
    writes: WriteSequence,
    outbox: VecDeque<HeadAction>,
}

impl Heads {
    /// The largest step of the wall clock, in milliseconds, that does not trigger a HEAD (H-3.1).
    const MAX_SILENT_CLOCK_STEP_MS: u64 = 2_000;

    /// Creates the HEAD gossip state machine, and requests a write of its new incarnation (H-2).
    ///
    /// `seed` must be 32 fresh random bytes at each start. `stored` is the last value persisted
    /// under [`Heads::STORAGE_KEY`], if any.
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
        let mut random = Random::derive(&seed, "heads");
        let mut heads = Self {
            local_id: id,
            community,
            signer: identity.signer(&*crypto),
            crypto,
            now,
            table: HeadTable::default(),
            local: LocalHead::new(&id, now, stored, &mut random),
            random,
            latest_runs: BTreeMap::new(),
            clock: ClockCheck::default(),
            info_cache: InfoCache::default(),
            proofs: BTreeMap::new(),
            peers: BTreeMap::new(),
            timers: RelayTimers::default(),
            links_with_output: BTreeSet::new(),
            writes: WriteSequence::default(),
            outbox: VecDeque::new(),
        };
        heads.persist_incarnation();
        heads
    }

    /// Handles a newly opened link to the member `peer`, and tells it of all stored HEADs (H-4.2).
    pub fn handle_link_up(&mut self, now: Now, link: LinkId, peer: BotId) {
        self.advance_time(now);
        // The loss of an earlier link with the peer no longer suggests that it is offline.
        if let Some(entry) = self.table.get_mut_by_id(&peer) {
            entry.is_link_lost = false;
        }

        // Push this bot's own HEAD, and the peer's, which it needs to detect a rollback of its
        // stored state (H-13). The others are only announced, and the peer requests those it lacks.
        let mut state = HeadPeer::new(peer);
        for (index, entry) in self.table.iter() {
            if [self.local_id, peer].contains(&entry.head.author()) {
                state.heads.ready.insert(index);
            } else {
                state.announcements.ready.insert(index);
            }
            self.links_with_output.insert(link);
        }
        self.peers.insert(link, state);
        // H-8: a peer that has restarted with too small an incarnation must learn of its greater
        // one, so that it takes over.
        self.report_later_run(link, &peer);

        // H-12.5: the peer's bot info may still be missing because other neighbours have withheld
        // it until no attempts were left. Its author can now be asked directly.
        let info_hash = self.get(&peer).map(|entry| entry.head.state().info_hash);
        if let Some(hash) = info_hash
            && self.info_cache.is_pending(&hash)
        {
            self.send(link, HeadMessage::GetInfo([hash].into()));
        }

        self.run_due_tasks();
    }

    /// Handles the closing of a link by discarding its queued HEAD messages.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.advance_time(now);
        if let Some(peer) = self.peers.remove(&link) {
            self.local.last_seen.insert(peer.id, now.wall);
        }
        self.info_cache.remove_link(link);
        self.run_due_tasks();
    }

    /// Handles a HEAD gossip message received on `link`, and returns how many new and duplicate
    /// HEADs it contained.
    ///
    /// # Errors
    ///
    /// Returns [`ForgedHead`] if a signature is invalid. The caller must close the link.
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
            debug!(?link, "dropping HEAD message from unknown link");
            Ok(ReceiveStats::default())
        };

        self.expire_rollback_detection();
        self.run_due_tasks();
        stats
    }

    /// Runs the HEAD gossip timers that are due at `now`. Early or repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Now) {
        self.advance_time(now);
        self.run_due_tasks();
    }

    /// Handles confirmation that the write with id `write` and all earlier writes are durable.
    ///
    /// The bot publishes no HEAD until its incarnation is durable (H-2.2).
    pub fn handle_persisted(&mut self, now: Now, write: u64) {
        self.advance_time(now);
        self.local.is_durable |= write >= self.writes.last();
        self.run_due_tasks();
    }

    /// Replaces the member list, together with the `epoch` (ledger height and block hash) that
    /// identifies that list. `members` must be sorted and should include this bot.
    pub fn set_members(&mut self, now: Now, epoch: Epoch, members: Arc<[BotId]>) {
        self.advance_time(now);

        // H-10.3: any HEAD of a new member that has already arrived was dropped as a stranger's, so
        // it must be requested on every link.
        let added: Vec<MemberIndex> = (0..)
            .zip(members.iter())
            .filter(|(_, member)| self.table.index_of(member).is_none())
            .map(|(index, _)| index)
            .collect();

        // The queues of the links refer to members by their index, which the new list changes.
        let remap = self.table.set_members(members);
        for (link, peer) in &mut self.peers {
            peer.remap(&remap);
            if !added.is_empty() {
                peer.requests.ready.extend(&added);
                self.links_with_output.insert(*link);
            }
        }

        // Forget the proofs and the bot info of former members, and report the new list in a HEAD.
        let table = &self.table;
        self.proofs
            .retain(|member, _| table.index_of(member).is_some());
        self.local.update(|state| state.epoch = epoch);
        self.evict_unreferenced_info();
        self.run_due_tasks();
    }

    /// Tells the peer on `link` that another process has dialled with its key (L-55).
    pub(crate) fn report_second_process(&mut self, now: Now, link: LinkId) {
        self.advance_time(now);
        self.send(link, HeadMessage::SecondProcess);
        self.run_due_tasks();
    }

    /// Sets the sequence number of this bot's latest post, which its next HEAD reports (P-19). This
    /// does not trigger a HEAD.
    pub(crate) const fn set_last_post(&mut self, seq: u64) {
        self.local.state.last_post = seq;
    }

    /// Publishes the HEAD that tells all members that this bot has stopped (H-3.1).
    pub(crate) fn shut_down(&mut self, now: Now) {
        self.advance_time(now);
        self.local.update(|state| state.is_stopped = true);
        // H-3.3: the last HEAD is exempt from the limit of one per second.
        self.local.rate_limited_until = self.now.instant;
        self.run_due_tasks();
    }

    /// Publishes a HEAD if the wall clock was set from `previous` to a noticeably different time
    /// (H-3.1). Other members compare their clocks with the time in this bot's latest HEAD.
    pub(crate) fn handle_clock_set(&mut self, now: Now, previous: UnixMillis) {
        self.advance_time(now);
        if now.wall.0.abs_diff(previous.0) > Self::MAX_SILENT_CLOCK_STEP_MS {
            self.local.is_changed = true;
            // A check for clock skew normally follows a received HEAD, but the next one may be five
            // minutes away.
            self.clock.schedule(now.instant);
        }
        self.run_due_tasks();
    }

    /// Replaces the metadata (software, addresses and commands) that this bot publishes to all
    /// members.
    ///
    /// # Errors
    ///
    /// Returns [`BotInfoError`] if `info` exceeds a size limit. The previous bot info then stays in
    /// effect.
    #[cfg(test)]
    pub(crate) fn set_info(&mut self, now: Now, info: &BotInfo) -> Result<(), BotInfoError> {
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

    /// Returns the next HEAD gossip action, or `None` if there is none.
    pub fn poll(&mut self) -> Option<HeadAction> {
        self.outbox.pop_front()
    }

    /// Returns the next HEAD gossip message to send on `link`, or `None` if there is none.
    ///
    /// HEADs are looked up at this point, so one that was superseded while queued is never sent
    /// (H-7.4).
    pub fn next_message(&mut self, link: LinkId) -> Option<HeadMessage> {
        let peer = self.peers.get_mut(&link)?;
        peer.next_message(self.now.instant, &self.table, &self.info_cache)
    }

    /// Returns when [`Heads::handle_timeout`] is next due, or `None` if no timer is running.
    #[must_use]
    pub fn wake_at(&self) -> Option<Instant> {
        // A bot that is not on its member list publishes no HEAD.
        let is_member = self.table.index_of(&self.local_id).is_some();
        let publish_at = self.local.wake_at().filter(|_| is_member);
        // Without a link, there is nobody to ask for missing bot info.
        let info_retry_at = self.info_cache.wake_at().filter(|_| !self.peers.is_empty());

        [
            self.timers.wake_at(),
            info_retry_at,
            publish_at,
            self.clock.wake_at(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Iterates over the newest known HEAD of each member, in order of member id. This bot's own is
    /// included once it has published one.
    pub fn iter(&self) -> impl Iterator<Item = HeadEntry> {
        self.table.iter().map(|(_, entry)| self.to_entry(entry))
    }

    /// Returns the ids of all members in ascending order, including those without a known HEAD.
    #[must_use]
    pub fn members(&self) -> &[BotId] {
        self.table.members()
    }

    /// Returns the newest HEAD of `member`, or `None` if none has been received.
    #[must_use]
    pub fn get(&self, member: &BotId) -> Option<HeadEntry> {
        let entry = self.table.get(self.table.index_of(member)?)?;
        Some(self.to_entry(entry))
    }

    /// Returns the bot info that `member` publishes, or `None` if the member publishes none, or the
    /// metadata has not arrived or cannot be decoded.
    #[must_use]
    pub fn info(&self, member: &BotId) -> Option<BotInfo> {
        BotInfo::from_bytes(self.info_bytes(member)?).ok()
    }

    /// Returns the encoded bot info to which the newest HEAD of `member` refers, if it has arrived.
    pub(crate) fn info_bytes(&self, member: &BotId) -> Option<&Bytes> {
        let entry = self.table.get(self.table.index_of(member)?)?;
        self.info_cache.get(&entry.head.state().info_hash)
    }

    /// Returns the version of this bot's latest HEAD. The sequence number is 0 until the first HEAD
    /// after a restart is published.
    #[must_use]
    pub const fn version(&self) -> HeadVersion {
        self.local.version
    }

    /// Returns this bot's current state, which its next HEAD will report.
    #[must_use]
    pub const fn state(&self) -> &HeadState {
        &self.local.state
    }

    /// Returns the public view of a table entry, with the HEAD's age as of the last input.
    fn to_entry(&self, entry: &TableEntry) -> HeadEntry {
        let age = Duration::from_secs(entry.age_at(self.now.instant).into());
        let offset = Duration::from_millis(self.now.wall.0.abs_diff(entry.head.time().0));
        HeadEntry {
            head: entry.head,
            age,
            hops: (entry.hops != RelayedHead::NO_ROUTE).then_some(entry.hops),
            via: entry.via,
            is_link_lost: entry.is_link_lost,
            is_dated_recently: offset < Freshness::MAX_FRESH_AGE,
        }
    }

    /// Updates the current time. The monotonic clock never moves backwards, but the wall clock may.
    pub(crate) fn advance_time(&mut self, now: Now) {
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Runs all due timers, then emits [`HeadAction::HasMessages`] for the links with new output.
    fn run_due_tasks(&mut self) {
        self.publish();
        self.relay();
        self.request_missing_info();
        self.check_clock();
        for link in core::mem::take(&mut self.links_with_output) {
            self.outbox.push_back(HeadAction::HasMessages(link));
        }
    }

    /// Sends the GET_INFO requests that are due (H-12.3).
    fn request_missing_info(&mut self) {
        let links: Vec<LinkId> = self.peers.keys().copied().collect();
        for (link, hashes) in self.info_cache.due_requests(self.now.instant, &links) {
            for hashes in hashes.chunks(MAX_REQUESTED) {
                self.send(link, HeadMessage::GetInfo(hashes.to_vec()));
            }
        }
    }

    /// Evicts the bot info whose hash appears neither in a stored HEAD nor in this bot's own state.
    pub(crate) fn evict_unreferenced_info(&mut self) {
        let mut referenced: BTreeSet<BotInfoHash> = self
            .table
            .iter()
            .map(|(_, entry)| entry.head.state().info_hash)
            .collect();
        referenced.insert(self.local.state.info_hash);
        self.info_cache.retain(|hash| referenced.contains(hash));
    }

    /// Queues a HEAD gossip message on `link`, if that link is open.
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
        self.handle_link_up(now, link.id, link.peer);
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now, link);
    }

    fn next_message(&mut self, _: Now, link: LinkId, out: &mut BytesMut) -> bool {
        let Some(message) = self.next_message(link) else {
            return false;
        };
        message.encode(out);
        true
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

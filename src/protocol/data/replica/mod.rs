//! The replication state machine for shared data.
//!
//! It combines two mechanisms from Demers et al., "Epidemic Algorithms for Replicated Database
//! Maintenance" (1987):
//!
//! - Push (hub mode): new entries are flooded to all members.
//! - Anti-entropy (p2p mode): a bot that may have missed entries queries all members for their
//!   Merkle roots and runs sync sessions with its neighbours. It is *synchronised* once other
//!   members confirm its root.
//!
//! The entry point is [`Replica`]. Its caller provides storage, time and message transport. Rules
//! of the [specification](crate::manual::data) define the protocol.

mod announce;
mod blobs;
mod events;
mod message;
mod peers;
mod push;
mod query_routing;
mod receive;
mod root_query;
mod round;
mod session;
#[cfg(test)]
mod tests;
mod watermark;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::{Bytes, BytesMut};

use blobs::{BlobIndex, RestoredBlobs};
pub use events::{DataAction, DataEvent, DataStatus, MergeReport, ReplicaDivergence, SyncState};
pub use message::{BlobFragment, DataMessage, MAX_DATA_MESSAGE_LEN};
use peers::DataPeer;
use push::{Outgoing, PushQueue};
use query_routing::QueryRouter;
use receive::EntryOrigin;
pub use root_query::{RootQuery, RootQueryId, RootReport, RootSummary};
use round::SyncRound;
use session::SyncSession;
use watermark::Watermark;

use super::store::{EntryStore, StoreAction, WriteError};
use super::{DataPolicy, Namespace, SignedEntry, Value, ValueHash};
use crate::crypto::{CryptoProvider, Random, Signer};
use crate::identity::{BotId, CommunityId, Identity};
use crate::ids::LinkId;
use crate::macros::{debug, redacted_debug, trace};
use crate::protocol::writes::{AfterWrite, WriteSequence};
use crate::protocol::{OpenLink, StateMachine};
use crate::time::{Instant, Now, UnixMillis};
use crate::util::token_bucket::{Rate, TokenBucket};

/// Lower bound for the delay returned by [`Replica::wake_at`].
const MIN_SLEEP: Duration = Duration::from_millis(5);
/// Upper bound for the delay returned by [`Replica::wake_at`], so that steps of the wall clock are
/// noticed.
const MAX_SLEEP: Duration = Duration::from_secs(3_600);
/// Size in bytes of the unconfirmed storage writes at which sync sessions and blob requests pause,
/// so that a slow disk does not make the host buffer the whole data set.
const MAX_UNDURABLE_BYTES: usize = 16 * 1024 * 1024;

/// Rate limit on the new entries of one author that this bot accepts when neighbours push them
/// . Sync sessions deliver the rest.
const AUTHOR_RATE: Rate = Rate {
    per_second: 500,
    burst: 50_000,
};

/// The reason why a peer's data message was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DataMessageError {
    /// A signature or blob hash is invalid. Honest bots never forward such data, so close the link.
    #[error("data message has an invalid signature or blob hash")]
    InvalidSignature,
    /// The message violates the encoding or the protocol. Close the link.
    #[error("malformed data message")]
    Malformed,
    /// The message was dropped, for example because of an unknown author or a rate limit. The peer
    /// is not at fault, so keep the link.
    #[error("data message dropped: inadmissible or rate limited")]
    Dropped,
}

/// One bot's replica of the shared data, as a sans-IO state machine.
///
/// After each input, drain [`poll`](Self::poll) and set a timer for [`wake_at`](Self::wake_at).
pub struct Replica {
    local_id: BotId,
    community: CommunityId,
    crypto: Arc<dyn CryptoProvider>,
    signer: Box<dyn Signer>,
    random: Random,
    now: Now,
    store: EntryStore,
    peers: BTreeMap<LinkId, DataPeer>,
    /// New entries that have not been pushed to all neighbours yet.
    push_queue: PushQueue,
    /// The id of the counter shards to which this bot adds until it restarts (E-13).
    shard_id: u64,
    /// Each author's token bucket for [`AUTHOR_RATE`].
    author_buckets: BTreeMap<BotId, TokenBucket>,
    query_router: QueryRouter,
    round: SyncRound,
    session: Option<SyncSession>,
    watermark: Watermark,
    blobs: BlobIndex,
    /// Token bucket that limits how many entries received in sync sessions are forwarded to other
    /// neighbours.
    synced_push_bucket: TokenBucket,
    /// When the local Merkle root is next announced to the neighbours, if it has changed.
    next_status_at: Instant,
    report: MergeReport,
    /// The synchronisation state that was last reported to the application in [`DataEvent::State`].
    reported_state: SyncState,
    /// The hash and bytes of a large value that this bot is currently writing, kept so that the
    /// value can be pushed to neighbours together with its entry.
    new_blob: Option<(ValueHash, Bytes)>,
    writes: WriteSequence,
    /// The size in bytes of each write that is not durable yet.
    undurable: AfterWrite<usize>,
    undurable_bytes: usize,
    /// Id of the storage write that persists this bot's newest key-value entry. Messages queued
    /// later are not sent until that write is durable.
    last_own_write: u64,
    outbox: VecDeque<DataAction>,
}

impl Replica {
    /// Creates a replica from its stored state.
    ///
    /// `items` may be in any order, and keys that do not start with `data/` are ignored. `seed`
    /// must be 32 fresh random bytes on every start.
    ///
    /// Also returns the keys of corrupted items. Sync sessions recover their entries from other
    /// members.
    #[must_use]
    pub fn restore(
        crypto: Arc<dyn CryptoProvider>,
        identity: &Identity,
        community: CommunityId,

        seed: [u8; 32],
        now: Now,
        items: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> (Self, Vec<String>) {
        let mut blobs = RestoredBlobs::default();
        // Blobs stay in storage. Only their ids are indexed, so they are never all in memory.
        let others = items
            .into_iter()
            .filter(|(key, value)| !blobs.insert(key, value));
        let (store, corrupted) =
            EntryStore::restore(crypto.clone(), identity, community, now.wall, others);
        let mut replica = Self {
            local_id: identity.id(),
            community,
            signer: identity.signer(&*crypto),
            crypto,
            random: Random::derive(&seed, "data"),
            now,
            watermark: Watermark::new(store.newest(), now.instant),
            store,

            peers: BTreeMap::new(),
            push_queue: PushQueue::default(),
            shard_id: 1 + Random::derive(&seed, "counter shard").below(u64::MAX),
            author_buckets: BTreeMap::new(),
            query_router: QueryRouter::default(),
            round: SyncRound::new(now.instant),
            session: None,
            blobs: BlobIndex::default(),
            synced_push_bucket: TokenBucket::new(announce::SYNCED_PUSH_RATE, now.instant),
            next_status_at: now.instant,
            report: MergeReport::default(),
            reported_state: SyncState::NoPeers,
            new_blob: None,
            writes: WriteSequence::default(),
            undurable: AfterWrite::default(),
            undurable_bytes: 0,
            last_own_write: 0,
            outbox: VecDeque::new(),
        };
        replica.restore_blobs(blobs);
        replica.drive();
        (replica, corrupted)
    }

    // ---- Inputs ----

    /// Handles a newly opened link to the member `peer`.
    pub fn handle_link_up(&mut self, now: Now, link: LinkId, peer: BotId) {
        self.update_time(now);
        self.peers.insert(
            link,
            DataPeer::new(peer, self.push_queue.end(), now.instant),
        );
        self.send_quota(link);
        self.send_status(link);
        self.send_open_query(link);
        self.drive();
    }

    /// Handles the closing of a link: ends any sync session on it, and drops the entries from it
    /// that are still waiting for their blobs.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.update_time(now);
        self.peers.remove(&link);
        self.drop_session(link);
        self.drive();
    }

    /// Handles a message from the peer on `link`.
    ///
    /// # Errors
    ///
    /// Returns [`DataMessageError`] if the message was not accepted. The variant determines whether
    /// the link must be closed. A violation may also lie in an earlier message from the same link
    /// that had to wait, such as an entry whose blob has only now arrived.
    pub fn handle_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: DataMessage,
    ) -> Result<(), DataMessageError> {
        self.update_time(now);
        let result = self.dispatch_message(link, message);
        self.drive();
        let violation = self
            .peers
            .get_mut(&link)
            .and_then(|peer| peer.violation.take());
        violation.map_or(result, Err)
    }

    /// Runs the timers that are due. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Now) {
        self.update_time(now);
        self.drive();
    }

    /// Handles the completion of `write` and all earlier writes, and releases the messages that
    /// waited for them.
    pub fn handle_persisted(&mut self, now: Now, write: u64) {
        self.update_time(now);
        self.writes.confirm(write);
        while let Some(size) = self.undurable.pop(write) {
            self.undurable_bytes -= size;
        }
        self.drive();
    }

    /// Handles the result of [`DataAction::LoadBlob`]. `value` is `None` if the item does not
    /// exist.
    pub fn handle_blob_loaded(&mut self, now: Now, key: &Bytes, value: Option<Bytes>) {
        self.update_time(now);
        self.accept_loaded_blob(key, value);
        self.drive();
    }

    /// Applies the community's membership and quota. Call this at startup and after every change.
    ///
    /// Entries that `policy` voids leave the tree, and the values that they hid come back. A later
    /// call can undo that within the retention period (E-11).
    pub fn set_policy(&mut self, now: Now, policy: DataPolicy) {
        self.update_time(now);
        let is_member = |bot: &BotId| policy.members.contains(bot);
        self.query_router.retain_members(is_member);
        self.author_buckets.retain(|bot, _| is_member(bot));
        let old = self.policy();
        let has_new_quota = old.quota != policy.quota;
        // Neighbours may hold entries that this bot has rejected so far, or has never seen.
        let may_differ = !old.members.is_empty()
            && (has_new_quota || old.former_members != policy.former_members);
        self.store.set_policy(now.wall, policy);
        if has_new_quota {
            for link in self.peers.keys().copied().collect::<Vec<_>>() {
                self.send_quota(link);
            }
        }
        if may_differ {
            self.schedule_round(round::POLICY_DELAY);
        }
        if self.round.confirmations == Some(0) {
            self.start_round_if_unconfirmed();
        }
        self.drive();
    }

    /// Returns the next action, or `None` if there is none.
    pub fn poll(&mut self) -> Option<DataAction> {
        self.outbox.pop_front()
    }

    /// Returns the next message for `link`, or `None` if none is ready. Call this only while the
    /// link has room.
    pub fn next_message(&mut self, now: Instant, link: LinkId) -> Option<DataMessage> {
        loop {
            self.respond_to_next_request(now, link);
            match self
                .peers
                .get_mut(&link)?
                .next(link, &self.push_queue, self.writes.durable())
            {
                Outgoing::Message(message) => {
                    self.on_message_sent(now, link, &message);
                    self.blobs.on_message_sent(&message);
                    self.read_ahead(link);
                    return Some(message);
                }
                Outgoing::Idle => return None,
                Outgoing::Lagged => {
                    debug!(
                        ?link,
                        "neighbour fell behind the push queue; sending STATUS"
                    );
                    self.send_status(link);
                }
            }
        }
    }

    /// Returns when [`handle_timeout`](Self::handle_timeout) should next be called.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        let session_or_status = match &self.session {
            Some(session) => session.wake_at(self.now.instant),
            None => self.next_status_at,
        };
        let store = self.store.wake_at().map(|wall| {
            self.now.instant + Duration::from_millis(wall.0.saturating_sub(self.now.wall.0))
        });
        let may_sync = self.session.is_none() && self.is_idle();
        let peer_deadlines = self.peers.values().flat_map(|peer| {
            let sync_at = if may_sync { peer.sync_at } else { None };
            [
                sync_at,
                peer.fetcher.wake_at(self.now.instant),
                peer.unthrottle_at(self.now.instant),
            ]
        });
        let next = [
            self.round.wake_at(),
            self.blobs.wake_at(self.now.instant),
            store,
        ]
        .into_iter()
        .chain(peer_deadlines)
        .flatten()
        .fold(session_or_status, Instant::min);
        // A deadline in the past was handled by the last input or waits for another event, so do
        // not spin on it.
        next.clamp(self.now.instant + MIN_SLEEP, self.now.instant + MAX_SLEEP)
    }

    // ---- Application requests ----

    /// Writes `value` under `key`. The entry is pushed to the neighbours once it is durable.
    ///
    /// If `expiry` is set, the entry reads as deleted from that time on.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError`], and changes nothing, if an argument is invalid, the quota is
    /// exhausted, or this bot cannot write at present.
    pub fn put(
        &mut self,
        now: Now,
        namespace: Namespace,
        key: &str,
        value: Bytes,
        expiry: Option<UnixMillis>,
    ) -> Result<(), WriteError> {
        self.put_dated(now, namespace, key, value, expiry, None)
    }

    /// Like [`put`](Self::put), but dates the value back to `written_at` if that is given (E-8).
    pub(crate) fn put_dated(
        &mut self,
        now: Now,
        namespace: Namespace,
        key: &str,
        value: Bytes,
        expiry: Option<UnixMillis>,
        written_at: Option<UnixMillis>,
    ) -> Result<(), WriteError> {
        self.update_time(now);
        let stored_value = Value::from_bytes(&value).ok_or(WriteError::ValueTooLarge)?;
        let signed =
            self.store
                .write_dated(now.wall, namespace, key, stored_value, expiry, written_at)?;
        if let Some(blob) = signed.blob() {
            self.store_blob(blob, &value);
            self.blobs.add_pending(self.now.instant, blob);
            self.new_blob = Some((blob.hash, value));
        }
        self.drive();
        self.new_blob = None;
        Ok(())
    }

    /// Deletes `key` by writing a tombstone.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::NotFound`] if the key has no value, and other variants as for
    /// [`put`](Self::put). Nothing is changed.
    pub fn delete(&mut self, now: Now, namespace: Namespace, key: &str) -> Result<(), WriteError> {
        self.update_time(now);
        self.store.delete(now.wall, namespace, key)?;
        self.drive();
        Ok(())
    }

    /// Adds `amount` to the counter `key`. The entry is pushed to the neighbours once it is
    /// durable.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::CounterOverflow`] if the total would leave the range of `i64`, and
    /// other variants as for [`put`](Self::put). Nothing is changed.
    pub fn increment(
        &mut self,
        now: Now,
        namespace: Namespace,
        key: &str,
        amount: i64,
    ) -> Result<(), WriteError> {
        self.update_time(now);
        self.store
            .increment(now.wall, namespace, key, self.shard_id, amount)?;
        self.drive();
        Ok(())
    }

    /// Starts comparing Merkle roots with all members and fetching any differences, unless that is
    /// already in progress.
    pub fn sync(&mut self, now: Now) {
        self.update_time(now);
        self.schedule_round(Duration::ZERO);
        self.drive();
    }

    /// Loads a blob from storage, or from a neighbour if the stored copy is corrupted. The result
    /// is emitted as [`DataEvent::Blob`].
    pub fn load_blob(&mut self, now: Now, hash: ValueHash) {
        self.update_time(now);
        self.load_for_application(hash);
        self.drive();
    }

    // ---- Accessors ----

    /// Returns the membership and quota that the replica enforces.
    #[must_use]
    pub const fn policy(&self) -> &DataPolicy {
        self.store.policy()
    }

    /// Returns the replica's store of signed key-value entries, for reading values and finding out
    /// who wrote them.
    #[must_use]
    pub const fn store(&self) -> &EntryStore {
        &self.store
    }

    /// Returns the number of blobs that this bot wrote in the last 30 seconds and has not sent to
    /// any neighbour.
    ///
    /// Returns 0 if no neighbour replicates data.
    #[must_use]
    pub fn pending_blobs(&self) -> usize {
        if self.has_data_peer() {
            self.blobs.pending_count(self.now.instant)
        } else {
            0
        }
    }

    /// Returns a snapshot of the replica's state. Takes `&mut self` because the Merkle root is
    /// computed lazily.
    pub fn status(&mut self) -> DataStatus {
        DataStatus {
            state: self.state(),
            root: self.store.root(),
            entries: self.store.len() as u64,
            missing_blobs: self
                .peers
                .values()
                .map(|peer| peer.fetcher.len() as u64)
                .sum(),
            mismatches: self.round.mismatches,
        }
    }

    // ---- Internals ----

    fn update_time(&mut self, now: Now) {
        let instant = now.instant.max(self.now.instant);
        self.now = Now {
            instant,
            wall: now.wall,
        };
        self.watermark.advance(instant, self.store.newest());
    }

    /// Charges a message against the sending neighbour's rate limit, and passes it to its handler.
    fn dispatch_message(
        &mut self,
        link: LinkId,
        message: DataMessage,
    ) -> Result<(), DataMessageError> {
        let Some(peer) = self.peers.get_mut(&link) else {
            trace!(?link, "dropping data message from an unknown link");
            return Ok(());
        };
        let cost = match &message {
            // This bot asked for the responses and blobs. Requests wait in bounded queues instead
            // of being dropped.
            DataMessage::SyncResponse(_)
            | DataMessage::Blobs(_)
            | DataMessage::BlobRequest(_)
            | DataMessage::SyncRequest(_) => 0,
            DataMessage::Entry { .. } | DataMessage::RootReport(_) => 1,
            DataMessage::Status(_) | DataMessage::Quota(_) => 4,
            DataMessage::RootQuery(_) => 10,
        };
        if cost > 0 && peer.work_bucket.consume(self.now.instant, 0).is_some() {
            debug!(?link, "dropping data message: work limit exceeded");
            return Err(DataMessageError::Dropped);
        }
        peer.work_bucket.consume(self.now.instant, cost);
        match message {
            DataMessage::Status(summary) => self.handle_status(link, summary),
            DataMessage::Quota(quota) => self.handle_quota(link, quota),
            DataMessage::Entry { signed, value } => return self.handle_entry(link, signed, &value),
            DataMessage::RootQuery(query) => return self.handle_root_query(link, &query),
            DataMessage::RootReport(report) => return self.handle_root_report(link, &report),
            DataMessage::SyncRequest(request) => return self.handle_sync_request(link, request),
            DataMessage::SyncResponse(response) => {
                return self.handle_sync_response(link, response);
            }
            DataMessage::BlobRequest(hashes) => return self.handle_blob_request(link, hashes),
            DataMessage::Blobs(fragments) => return self.handle_blobs(link, &fragments),
        }
        Ok(())
    }

    /// Handles a key-value entry that a neighbour pushed, and forwards it if the store accepts it
    ///
    fn handle_entry(
        &mut self,
        link: LinkId,
        signed: Bytes,
        value: &Bytes,
    ) -> Result<(), DataMessageError> {
        let Ok(signed) = SignedEntry::decode(signed) else {
            debug!(?link, "rejecting malformed entry");
            return Err(DataMessageError::Malformed);
        };
        // an attached blob must match the entry's length and hash.
        if !value.is_empty() {
            let matches_entry = signed.blob().is_some_and(|blob| {
                value.len() == blob.length as usize
                    && *blake3::hash(value).as_bytes() == blob.hash.0
            });
            if !matches_entry {
                debug!(?link, "rejecting entry whose attached blob does not match");
                return Err(DataMessageError::Malformed);
            }
        }
        let author = signed.author();
        if !self.policy().is_known(&author) {
            debug!(?link, %author, "dropping entry of a non-member");
            return Err(DataMessageError::Dropped);
        }
        if !self.is_within_author_rate(author) {
            // the next sync session delivers the entry, so a flooding author changes the
            // replicas only in batches.
            debug!(?link, %author, "dropping entry: author rate limit exceeded");
            return Err(DataMessageError::Dropped);
        }
        let value = Some(value).filter(|value| !value.is_empty());
        self.receive_entry(link, &signed, value, EntryOrigin::Push)
    }

    /// Returns `true` if `author` has not exhausted its rate limit for pushed entries.
    fn is_within_author_rate(&mut self, author: BotId) -> bool {
        let now = self.now.instant;
        self.author_bucket(author).consume(now, 0).is_none()
    }

    fn author_bucket(&mut self, author: BotId) -> &mut TokenBucket {
        let now = self.now.instant;
        self.author_buckets
            .entry(author)
            .or_insert_with(|| TokenBucket::new(AUTHOR_RATE, now))
    }

    fn is_member(&self, bot: &BotId) -> bool {
        self.policy().members.contains(bot)
    }

    /// Queues a message for a neighbour, to be sent after the key-value entries that are already
    /// waiting to be pushed to it.
    fn send(&mut self, link: LinkId, message: DataMessage) {
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.enqueue(message, self.push_queue.end(), self.last_own_write);
        }
    }

    fn send_to_all(&mut self, message: &DataMessage, except: Option<LinkId>) {
        for (link, peer) in &mut self.peers {
            if Some(*link) != except {
                peer.enqueue(message.clone(), self.push_queue.end(), self.last_own_write);
            }
        }
    }

    fn notify(&mut self, event: DataEvent) {
        self.outbox.push_back(DataAction::Notify(event));
    }

    /// Returns `true` if so much is waiting to be written that no more data should be requested.
    const fn is_storage_behind(&self) -> bool {
        self.undurable_bytes >= MAX_UNDURABLE_BYTES
    }

    fn persist(&mut self, key: Bytes, value: Bytes) {
        let write = self.writes.issue();
        self.undurable.push(write, value.len());
        self.undurable_bytes += value.len();
        self.outbox
            .push_back(DataAction::Persist { write, key, value });
    }

    /// Runs all replication work that is due, and queues the resulting output actions. Every input
    /// handler of the replica calls this last.
    fn drive(&mut self) {
        self.store.handle_timeout(self.now.wall);
        self.drain_store();
        self.merge_uploads();
        self.advance_session();
        self.check_session_timeout();
        self.handle_status_timers();
        self.advance_round();
        self.schedule_collection_round();
        self.start_due_session();
        self.fetch_blobs();
        self.abandon_repairs();
        self.drain_store();
        self.collect_blobs();
        let state = self.state();
        if state != self.reported_state {
            debug!(?state, "data synchronisation state changed");
            self.reported_state = state;
            self.notify(DataEvent::State(state));
        }
        let slowest = self.peers.values().map(|peer| peer.cursor).min();
        self.push_queue
            .truncate_before(slowest.unwrap_or_else(|| self.push_queue.end()));
        for (link, peer) in &mut self.peers {
            if peer.should_notify_host(
                *link,
                &self.push_queue,
                self.writes.durable(),
                self.now.instant,
            ) {
                self.outbox.push_back(DataAction::HasMessages(*link));
            }
        }
    }

    /// Drains the output actions of the key-value store, and converts them into output actions of
    /// the replication state machine.
    fn drain_store(&mut self) {
        while let Some(action) = self.store.poll() {
            match action {
                StoreAction::Persist { key, value } => self.persist(key, value),
                StoreAction::Announce(signed) => {
                    self.last_own_write = self.writes.last();
                    let value = signed.blob().and_then(|blob| {
                        self.new_blob
                            .as_ref()
                            .filter(|(new_hash, _)| *new_hash == blob.hash)
                            .map(|(_, value)| value.clone())
                    });
                    self.push_queue.push(
                        signed,
                        &value.unwrap_or_default(),
                        None,
                        self.last_own_write,
                    );
                }
                StoreAction::Notify(event) => self.notify(DataEvent::Store(event)),
            }
        }
    }
}

impl StateMachine for Replica {
    fn handle_link_up(&mut self, now: Now, link: &OpenLink) {
        self.handle_link_up(now, link.id, link.peer);
    }

    fn handle_link_down(&mut self, now: Now, link: LinkId) {
        self.handle_link_down(now, link);
    }

    fn next_message(&mut self, now: Now, link: LinkId, out: &mut BytesMut) -> bool {
        let Some(message) = self.next_message(now.instant, link) else {
            return false;
        };
        message.encode(out);
        true
    }

    fn wake_at(&self, _: Now) -> Option<Instant> {
        Some(self.wake_at())
    }

    fn handle_timeout(&mut self, now: Now) {
        self.handle_timeout(now);
    }

    fn handle_persisted(&mut self, now: Now, write: u64) {
        self.handle_persisted(now, write);
    }
}

redacted_debug!(Replica: local_id);

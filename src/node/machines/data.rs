//! The host API for shared data, the replicated key-value store.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::node::start::StartContext;
use crate::node::{Config, Input, Node};
use crate::protocol::data::replica::DataStatus;
use crate::protocol::data::store::WriteError;
use crate::protocol::data::{DataPolicy, EntryStore, Namespace, Replica, ValueHash};
use crate::time::{Instant, Now, UnixMillis};

/// Creates the local replica of the shared key-value data and restores it from storage. Returns
/// `None` if shared data is disabled.
pub(super) fn init(config: &mut Config, start: &mut StartContext<'_>) -> Option<Box<Replica>> {
    let (quota, community) = (config.data?, config.community);
    let (seed, items) = (start.seed("data"), start.stored.take(b"data/"));
    let crypto = start.crypto.clone();
    let (mut data, corrupted) =
        Replica::restore(crypto, start.identity, community, seed, start.now, items);
    start.corrupted_keys.extend(corrupted);
    // The members follow in `Node::propagate_members`.
    data.set_policy(start.now, DataPolicy::fixed([], quota));
    Some(Box::new(data))
}

impl Node {
    /// Writes `value` under `key` in a namespace of the replicated key-value store.
    ///
    /// The key is 1 to 128 bytes of text, and the value at most 65,024 bytes. The namespace's
    /// [`MergeKind`](crate::MergeKind) decides how the write combines with those of other
    /// members. If `expiry` is set, the entry disappears at that wall clock time.
    ///
    /// The write is visible in [`Node::data`] immediately, and is replicated once it is durable,
    /// that is, once [`Node::handle_persisted`] has confirmed every write requested up to this
    /// call.
    ///
    /// # Errors
    ///
    /// Returns an error if the namespace holds counters, the key or value is invalid, this bot is
    /// not a member, or a quota would be exceeded. [`WriteError`] lists all cases.
    ///
    /// # Examples
    ///
    /// ```
    /// # use interbot::{CommunityId, Config, Identity, Instant, Node, UnixMillis};
    /// use interbot::{Namespace, Quota};
    /// # let identity = Identity::from_seed([1; 32]);
    /// # let (now, wall_clock) = (Instant::ZERO, UnixMillis(1_700_000_000_000));
    /// # let config = Config::new(CommunityId::from_name("example"), [identity.id()], wall_clock);
    ///
    /// const FACTS: Namespace = Namespace::map("facts");
    /// let mut node = Node::new(config.with_data(Quota::default()), &identity, [2; 32], now);
    ///
    /// node.put(now, FACTS, "motd", "Welcome!", None)?;
    /// let data = node.data().expect("shared data is enabled");
    /// assert!(data.get(wall_clock, FACTS, None, "motd").is_some());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(hidden)]
    pub fn put(
        &mut self,
        now: Instant,
        namespace: Namespace,
        key: &str,
        value: impl Into<Bytes>,
        expiry: Option<UnixMillis>,
    ) -> Result<(), WriteError> {
        let value = value.into();
        let now = self.begin_input(now, |_| {
            Input::Put(namespace, key.into(), value.clone(), expiry)
        });
        let result = self.with_replica(now, |replica, now| {
            replica.put(now, namespace, key, value, expiry)
        });
        self.finish_input(now, result.unwrap_or(Err(WriteError::Disabled)))
    }

    /// Deletes `key` from a namespace of the shared data, by replicating a tombstone.
    ///
    /// The deleted value stays in the [history](EntryStore::history) for 30 days, within a size
    /// limit.
    ///
    /// # Errors
    ///
    /// Returns an error if the namespace holds counters, there is no value under the key, or this
    /// bot may not write. [`WriteError`] lists all cases.
    #[doc(hidden)]
    pub fn delete(
        &mut self,
        now: Instant,
        namespace: Namespace,
        key: &str,
    ) -> Result<(), WriteError> {
        let now = self.begin_input(now, |_| Input::Delete(namespace, key.into()));
        let result = self.with_replica(now, |replica, now| replica.delete(now, namespace, key));
        self.finish_input(now, result.unwrap_or(Err(WriteError::Disabled)))
    }

    /// Adds `amount`, which may be negative, to the counter `key`. Counters start at 0.
    ///
    /// Concurrent increments by different members all count. An increment that has reached most
    /// other members is kept even if this bot is later restored from an older backup.
    ///
    /// # Errors
    ///
    /// Returns an error if `namespace` does not hold counters, the total would overflow, the key is
    /// invalid, or this bot may not write. [`WriteError`] lists all cases.
    ///
    /// # Examples
    ///
    /// ```
    /// # use interbot::{CommunityId, Config, Identity, Instant, Namespace, Node, Quota, UnixMillis};
    /// # let identity = Identity::from_seed([1; 32]);
    /// # let (now, wall_clock) = (Instant::ZERO, UnixMillis(1_700_000_000_000));
    /// # let config = Config::new(CommunityId::from_name("example"), [identity.id()], wall_clock);
    /// # let mut node = Node::new(config.with_data(Quota::default()), &identity, [2; 32], now);
    /// const KARMA: Namespace = Namespace::counter("karma");
    /// node.increment(now, KARMA, "alice", 3)?;
    /// node.increment(now, KARMA, "alice", -1)?;
    /// assert_eq!(node.data().map(|data| data.counter(KARMA, "alice")), Some(2));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(hidden)]
    pub fn increment(
        &mut self,
        now: Instant,
        namespace: Namespace,
        key: &str,
        amount: i64,
    ) -> Result<(), WriteError> {
        let now = self.begin_input(now, |_| Input::Increment(namespace, key.into(), amount));
        let result = self.with_replica(now, |replica, now| {
            replica.increment(now, namespace, key, amount)
        });
        self.finish_input(now, result.unwrap_or(Err(WriteError::Disabled)))
    }

    /// Returns the number of blobs (large values) that this bot wrote in the last 30 s and that no
    /// neighbour has fetched yet.
    ///
    /// Returns 0 if no neighbour replicates data. Wait a few seconds for the count to reach 0
    /// before calling [`Node::shut_down`]; otherwise those writes reach no other member until this
    /// bot is back.
    #[must_use]
    #[doc(hidden)]
    pub fn pending_blobs(&self) -> usize {
        self.machines
            .data
            .as_ref()
            .map_or(0, |data| data.pending_blobs())
    }

    /// Checks immediately whether the local replica of the key-value store is missing any entries,
    /// instead of waiting for the periodic check.
    #[doc(hidden)]
    pub fn synchronise(&mut self, now: Instant) {
        let now = self.begin_input(now, |_| Input::Synchronise);
        self.with_replica(now, |replica, now| replica.sync(now));
        self.settle(now);
    }

    /// Requests the contents of a blob: a value of more than 1 KiB, which the replicated store
    /// refers to by its hash.
    ///
    /// The blob is read from storage, or fetched from a neighbour if the stored copy is lost or
    /// corrupted. It arrives as [`DataEvent::Blob`](crate::DataEvent::Blob).
    #[doc(hidden)]
    pub fn load_blob(&mut self, now: Instant, value: ValueHash) {
        let now = self.begin_input(now, |_| Input::LoadBlob(value));
        self.with_replica(now, |replica, now| replica.load_blob(now, value));
        self.settle(now);
    }

    /// Passes the result of an [`Action::Load`](crate::Action::Load) to the node. `value` is `None`
    /// if no item is stored under `key`.
    #[doc(hidden)]
    pub fn handle_loaded(&mut self, now: Instant, key: &Bytes, value: Option<Bytes>) {
        let now = self.begin_input(now, |_| Input::Loaded(key.clone(), value.clone()));
        self.with_replica(now, |replica, now| {
            replica.handle_blob_loaded(now, key, value)
        });
        self.settle(now);
    }

    /// Returns read access to the local replica of the shared data, or `None` if shared data is
    /// disabled.
    #[must_use]
    #[doc(hidden)]
    pub fn data(&self) -> Option<&EntryStore> {
        Some(self.machines.data.as_ref()?.store())
    }

    /// Returns the synchronisation state, size and Merkle root of the local replica of the
    /// key-value store, or `None` if the store is disabled.
    #[must_use]
    #[doc(hidden)]
    pub fn data_status(&mut self) -> Option<DataStatus> {
        Some(self.machines.data.as_mut()?.status())
    }

    /// Calls the closure `input` with the local replica of the key-value store and the current
    /// monotonic and wall-clock times. Returns `None` if the store is disabled.
    pub(in crate::node) fn with_replica<R>(
        &mut self,
        now: Instant,
        input: impl FnOnce(&mut Replica, Now) -> R,
    ) -> Option<R> {
        let clocks = self.clocks(now);
        Some(input(self.machines.data.as_mut()?, clocks))
    }
}

//! The host API for shared data, the replicated key-value store.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::identity::BotId;
use crate::node::start::StartContext;
use crate::node::{Config, Input, Node};
use crate::protocol::data::replica::DataStatus;
use crate::protocol::data::store::WriteError;
use crate::protocol::data::{EntryStore, LocalPolicy, Replica, ValueHash};
use crate::time::{Instant, Now, UnixMillis};

/// Creates the local replica of the shared key-value data and restores it from storage. Returns
/// `None` if shared data is disabled.
pub(super) fn init(config: &mut Config, start: &mut StartContext<'_>) -> Option<Box<Replica>> {
    let (namespaces, community) = (config.namespaces.take()?, config.community);
    let (seed, items) = (start.seed("data"), start.stored.take(b"data/"));
    let crypto = start.crypto.other.clone();
    let (data, corrupted) = Replica::restore(
        crypto,
        start.identity,
        community,
        namespaces,
        seed,
        start.now,
        items,
    );
    start.corrupted_keys.extend(corrupted);
    Some(Box::new(data))
}

impl Node {
    /// Writes `value` under `key` in a namespace of the replicated key-value store.
    ///
    /// The key is 1 to 128 bytes of text, and the value at most 65,024 bytes. The namespace's
    /// [`MergePolicy`](crate::MergePolicy) decides how the write combines with those of other
    /// members. If `expiry` is set, the entry disappears at that wall clock time.
    ///
    /// The write is visible in [`Node::data`] immediately, and is replicated once it is durable.
    ///
    /// # Errors
    ///
    /// Returns an error if the namespace is not declared, the key or value is invalid, this bot is
    /// not a member, or a quota would be exceeded. [`WriteError`] lists all cases.
    ///
    /// # Examples
    ///
    /// ```
    /// # use interbot::{CommunityId, Config, Identity, Instant, Node, UnixMillis};
    /// use interbot::{MergePolicy, Namespaces, Quota};
    /// # let identity = Identity::from_seed([1; 32]);
    /// # let (now, wall_clock) = (Instant::ZERO, UnixMillis(1_700_000_000_000));
    /// # let config = Config::new(CommunityId::from_name("example"), [identity.id()], wall_clock);
    ///
    /// let policy = MergePolicy::LastWriterWins;
    /// let namespaces = Namespaces::default().declare("facts", policy, Quota::default())?;
    /// let mut node = Node::new(config.with_namespaces(namespaces), &identity, [2; 32], now);
    ///
    /// node.put(now, "facts", "motd", "Welcome!", None)?;
    /// let data = node.data().expect("shared data is enabled");
    /// assert!(data.get(wall_clock, "facts", None, "motd").is_some());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn put(
        &mut self,
        now: Instant,
        namespace: &str,
        key: &str,
        value: impl Into<Bytes>,
        expiry: Option<UnixMillis>,
    ) -> Result<(), WriteError> {
        let value = value.into();
        let now = self.begin_input(now, |_| {
            Input::Put(namespace.into(), key.into(), value.clone(), expiry)
        });
        let result = self.with_replica(now, |replica, now| {
            replica.put(now, namespace, key, value, expiry)
        });
        self.finish_input(now, result.unwrap_or(Err(WriteError::UnknownNamespace)))
    }

    /// Deletes `key` from a namespace of the shared data, by replicating a tombstone.
    ///
    /// # Errors
    ///
    /// Returns an error if the namespace is not declared, there is no value under the key, or this
    /// bot may not write. [`WriteError`] lists all cases.
    pub fn delete(&mut self, now: Instant, namespace: &str, key: &str) -> Result<(), WriteError> {
        let now = self.begin_input(now, |_| Input::Delete(namespace.into(), key.into()));
        let result = self.with_replica(now, |replica, now| replica.delete(now, namespace, key));
        self.finish_input(now, result.unwrap_or(Err(WriteError::UnknownNamespace)))
    }

    /// Sets how this bot treats updates to one namespace of the replicated store: it applies them,
    /// only reports them, or ignores them.
    ///
    /// The policy is local: it is neither replicated nor persisted.
    pub fn set_local_policy(&mut self, now: Instant, namespace: &str, policy: LocalPolicy) {
        let now = self.begin_input(now, |_| Input::SetLocalPolicy(namespace.into(), policy));
        self.with_replica(now, |replica, now| {
            replica.set_local_policy(now, namespace, policy)
        });
        self.settle(now);
    }

    /// Returns the number of blobs (large values) that this bot wrote in the last 30 s and that no
    /// neighbour has fetched yet.
    ///
    /// Returns 0 if no neighbour replicates data. Wait a few seconds for the count to reach 0
    /// before calling [`Node::shut_down`]; otherwise the blobs are unavailable until this bot is
    /// back.
    #[must_use]
    pub fn pending_blobs(&self) -> usize {
        self.machines
            .data
            .as_ref()
            .map_or(0, |data| data.pending_blobs())
    }

    /// Checks immediately whether the local replica of the key-value store is missing any entries,
    /// instead of waiting for the periodic check.
    pub fn synchronise(&mut self, now: Instant) {
        let now = self.begin_input(now, |_| Input::Synchronise);
        self.with_replica(now, |replica, now| replica.sync(now));
        self.settle(now);
    }

    /// Requests the contents of a blob: a value of more than 1 KiB, which the replicated store
    /// refers to by its hash.
    ///
    /// The blob is read from storage or fetched from a neighbour, and arrives as
    /// [`DataEvent::Blob`](crate::DataEvent::Blob).
    pub fn load_blob(&mut self, now: Instant, value: ValueHash) {
        let now = self.begin_input(now, |_| Input::LoadBlob(value));
        self.with_replica(now, |replica, now| replica.load_blob(now, value));
        self.settle(now);
    }

    /// Passes the result of an [`Action::Load`](crate::Action::Load) to the node. `value` is `None`
    /// if no item is stored under `key`.
    pub fn handle_loaded(&mut self, now: Instant, key: &Bytes, value: Option<Bytes>) {
        let now = self.begin_input(now, |_| Input::Loaded(key.clone(), value.clone()));
        self.with_replica(now, |replica, now| {
            replica.handle_blob_loaded(now, key, value)
        });
        self.settle(now);
    }

    /// Overrides the replicated value of `key` on this bot only, until [`Node::clear_override`] is
    /// called.
    ///
    /// A `value` of `None` hides the key. `author` selects whose value is overridden in a
    /// per-author namespace.
    ///
    /// # Errors
    ///
    /// Returns an error if the namespace is not declared, or if the key or value is invalid.
    pub fn set_override(
        &mut self,
        now: Instant,
        namespace: &str,
        author: Option<BotId>,
        key: &str,
        value: Option<Bytes>,
    ) -> Result<(), WriteError> {
        let now = self.begin_input(now, |_| {
            Input::SetOverride(namespace.into(), author, key.into(), value.clone())
        });
        let result = self.with_replica(now, |replica, now| {
            replica.set_override(now, namespace, author.as_ref(), key, value)
        });
        self.finish_input(now, result.unwrap_or(Err(WriteError::UnknownNamespace)))
    }

    /// Removes the override that [`Node::set_override`] set, so that the replicated value applies
    /// again.
    pub fn clear_override(
        &mut self,
        now: Instant,
        namespace: &str,
        author: Option<BotId>,
        key: &str,
    ) {
        let now = self.begin_input(now, |_| {
            Input::ClearOverride(namespace.into(), author, key.into())
        });
        self.with_replica(now, |replica, now| {
            replica.clear_override(now, namespace, author.as_ref(), key)
        });
        self.settle(now);
    }

    /// Returns read access to the local replica of the shared data, or `None` if shared data is
    /// disabled.
    #[must_use]
    pub fn data(&self) -> Option<&EntryStore> {
        Some(self.machines.data.as_ref()?.store())
    }

    /// Returns the synchronisation state, size and Merkle root of the local replica of the
    /// key-value store, or `None` if the store is disabled.
    #[must_use]
    pub fn data_status(&mut self) -> Option<DataStatus> {
        Some(self.machines.data.as_mut()?.status())
    }

    /// Calls the closure `input` with the local replica of the key-value store and the current
    /// monotonic and wall-clock times. Returns `None` if the store is disabled.
    fn with_replica<R>(
        &mut self,
        now: Instant,
        input: impl FnOnce(&mut Replica, Now) -> R,
    ) -> Option<R> {
        let clocks = self.clocks(now);
        Some(input(self.machines.data.as_mut()?, clocks))
    }
}

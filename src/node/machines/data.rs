//! Shared data in the node: the owner's reads and writes.

use alloc::boxed::Box;

use bytes::Bytes;

use crate::identity::BotId;
use crate::node::start::StartContext;
use crate::node::{Config, Input, Node};
use crate::protocol::data::replica::DataStatus;
use crate::protocol::data::store::WriteError;
use crate::protocol::data::{EntryStore, LocalPolicy, Replica, ValueHash};
use crate::time::{Instant, Now, UnixMillis};

pub(super) fn init(config: &mut Config, start: &mut StartContext<'_>) -> Option<Box<Replica>> {
    let (namespaces, community) = (config.namespaces.take()?, config.community);
    let (seed, items) = (start.seed("data"), start.stored.take(b"data/"));
    let crypto = start.crypto.other.clone();
    let (data, damaged) = Replica::restore(
        crypto,
        start.identity,
        community,
        namespaces,
        seed,
        start.now,
        items,
    );
    start.corrupted_keys.extend(damaged);
    Some(Box::new(data))
}

impl Node {
    /// Puts a value of at most [`MAX_VALUE`](crate::protocol::data::MAX_VALUE) bytes under one of this bot's keys, or of everybody's where the
    /// namespace says so. It leaves once it is durable, and every other bot has it a moment later.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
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

    /// Takes away what is under a key, everywhere.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
    pub fn delete(&mut self, now: Instant, namespace: &str, key: &str) -> Result<(), WriteError> {
        let now = self.begin_input(now, |_| Input::Delete(namespace.into(), key.into()));
        let result = self.with_replica(now, |replica, now| replica.delete(now, namespace, key));
        self.finish_input(now, result.unwrap_or(Err(WriteError::UnknownNamespace)))
    }

    /// Says what this bot makes of a namespace; the others do not hear of it. It holds until the bot stops.
    pub fn set_local_policy(&mut self, now: Instant, namespace: &str, policy: LocalPolicy) {
        let now = self.begin_input(now, |_| Input::SetLocalPolicy(namespace.into(), policy));
        self.with_replica(now, |replica, now| {
            replica.set_local_policy(now, namespace, policy)
        });
        self.settle(now);
    }

    /// How many long values this bot has put within the last 30 s and no neighbour has fetched yet, as long as there is one who might: before
    /// [`Node::shut_down`], give them some seconds, or the others read them only when this bot is back.
    #[must_use]
    pub fn pending_blobs(&self) -> usize {
        self.machines
            .data
            .as_ref()
            .map_or(0, |data| data.pending_blobs())
    }

    /// Checks now, and not in some minutes, whether data is missing.
    pub fn synchronise(&mut self, now: Instant) {
        let now = self.begin_input(now, |_| Input::Synchronise);
        self.with_replica(now, |replica, now| replica.sync(now));
        self.settle(now);
    }

    /// Asks for a value that is not inside its entry; it comes as [`DataEvent::Value`](crate::DataEvent::Value).
    pub fn load_blob(&mut self, now: Instant, value: ValueHash) {
        let now = self.begin_input(now, |_| Input::LoadBlob(value));
        self.with_replica(now, |replica, now| replica.load_blob(now, value));
        self.settle(now);
    }

    /// Hands over the record that an [`Action::Load`](crate::Action::Load) asked for; nothing when there is none.
    pub fn handle_loaded(&mut self, now: Instant, key: &Bytes, value: Option<Bytes>) {
        let now = self.begin_input(now, |_| Input::Loaded(key.clone(), value.clone()));
        self.with_replica(now, |replica, now| {
            replica.handle_blob_loaded(now, key, value)
        });
        self.settle(now);
    }

    /// Puts a value of the owner's over whatever the community has under a key, here alone; with nothing in place of the value
    /// the key is hidden.
    ///
    /// # Errors
    /// [`WriteError`]; nothing is changed.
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

    /// Takes the owner's value away again.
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

    /// The shared data, to be read; nothing in a bot that shares none.
    #[must_use]
    pub fn data(&self) -> Option<&EntryStore> {
        Some(self.machines.data.as_ref()?.store())
    }

    /// Whether this bot has everything, and how much that is; nothing in a bot that shares no data.
    #[must_use]
    pub fn data_status(&mut self) -> Option<DataStatus> {
        Some(self.machines.data.as_mut()?.status())
    }

    /// Gives the shared data an input.
    fn with_replica<R>(
        &mut self,
        now: Instant,
        input: impl FnOnce(&mut Replica, Now) -> R,
    ) -> Option<R> {
        let clocks = self.clocks(now);
        Some(input(self.machines.data.as_mut()?, clocks))
    }
}

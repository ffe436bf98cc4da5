//! Direct messages as entries of the replicated store (rules ).
//!
//! A sender writes the encrypted message into the reserved namespace `_mail`, and the recipient
//! writes its acknowledgement into `_ack`. Both are per-author namespaces, so nobody else can
//! delete either. The sender then deletes the message, and the recipient its acknowledgement.
//!
//! All state is in the store. [`Mailbox`] is an index of it, which is rebuilt at every start.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::store::{ValueChange, WriteError};
use super::{Namespace, Replica, SignedEntry};
use crate::identity::BotId;
use crate::macros::debug;
use crate::time::Now;

/// Maximum number of one sender's messages that are delivered but not acknowledged.
pub const MAX_UNACKNOWLEDGED: usize = 100;
/// Maximum number of acknowledgements that a bot stores for one sender. It bounds how much of the
/// recipient's quota a sender can consume by not deleting its messages.
pub const MAX_ACKNOWLEDGEMENTS: usize = 1_000;

/// Identifies a direct message among those that this bot exchanges with one other member.
///
/// Its text form is the key of an entry: of the message if `peer` is the recipient, and of the
/// acknowledgement if `peer` is the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MailId {
    /// The other member.
    pub peer: BotId,
    /// The number that the sender chose for the message. Later messages have greater numbers.
    pub number: u128,
}

impl MailId {
    /// Parses the text form. Returns `None` unless `text` is exactly what `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (peer, number) = text.split_once('/')?;
        let id = Self {
            peer: peer.parse().ok()?,
            number: u128::from_str_radix(number, 16).ok()?,
        };
        (id.key() == text).then_some(id)
    }

    /// Returns the text form.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{self}")
    }

    /// Returns the id that `self.peer` uses for the same message, if `local_id` is this bot.
    #[must_use]
    pub const fn reversed(self, local_id: BotId) -> Self {
        Self {
            peer: local_id,
            ..self
        }
    }
}

impl fmt::Display for MailId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:032x}", self.peer, self.number)
    }
}

/// The numbers of one sender's messages for this bot.
#[derive(Debug, Default)]
struct SenderQueue {
    unacknowledged: BTreeSet<u128>,
    /// The messages for which this bot's acknowledgement is in the store.
    acknowledged: BTreeSet<u128>,
}

/// Tracks the direct messages for this bot, and deletes the entries that have served their purpose.
#[derive(Debug)]
pub(crate) struct Mailbox {
    local_id: BotId,
    /// The start of the key of every entry that is addressed to this bot.
    local_prefix: String,
    /// `true` once the replica has been synchronised in this run.
    is_open: bool,
    senders: BTreeMap<BotId, SenderQueue>,
    /// The upper half of the number of the latest message that this bot has sent.
    last_sent: u64,
}

impl Mailbox {
    /// Creates a mailbox that is empty until it is [opened](Self::open).
    #[must_use]
    pub(crate) fn new(local_id: BotId) -> Self {
        Self {
            local_id,
            local_prefix: format!("{local_id}/"),
            is_open: false,
            senders: BTreeMap::new(),
            last_sent: 0,
        }
    }

    /// Returns the id for a new message to `recipient`. `random` keeps it unique across restarts
    ///
    pub(crate) fn next_id(&mut self, now: Now, recipient: BotId, random: u64) -> MailId {
        self.last_sent = (now.wall.0 << 16).max(self.last_sent.saturating_add(1));
        MailId {
            peer: recipient,
            number: u128::from(self.last_sent) << 64 | u128::from(random),
        }
    }

    /// Builds the index, unless that has already been done. Call this when the replica has become
    /// synchronised: before that, a restored bot may lack its own acknowledgements.
    ///
    /// Returns `true` if this call has built the index.
    pub(crate) fn open(&mut self, now: Now, replica: &mut Replica) -> bool {
        if core::mem::replace(&mut self.is_open, true) {
            return false;
        }
        // This bot's own acknowledgements are spread over the whole namespace.
        for (namespace, prefix) in [
            (Namespace::ACK, ""),
            (Namespace::MAIL, &self.local_prefix.clone()),
        ] {
            let items = replica.store().scan(now.wall, namespace, prefix, None);
            let ids: Vec<MailId> = items
                .filter_map(|item| self.id_of(namespace, item.author?, item.key))
                .collect();
            for id in ids {
                self.reconcile(now, replica, id);
            }
        }
        true
    }

    /// Handles a change of an entry in `_mail` or `_ack`. Returns the member
    /// whose [deliverable](Self::deliverable) messages may have changed.
    pub(crate) fn handle_change(
        &mut self,
        now: Now,
        replica: &mut Replica,
        change: &ValueChange,
    ) -> Option<BotId> {
        let id = self
            .id_of(change.namespace, change.author, &change.key)
            .filter(|_| self.is_open)?;
        self.reconcile(now, replica, id);
        Some(id.peer)
    }

    /// Iterates over the members that have messages for this bot.
    pub(crate) fn senders(&self) -> impl Iterator<Item = BotId> {
        self.senders.keys().copied()
    }

    /// Iterates over the messages of `sender` that may be delivered now, oldest first.
    pub(crate) fn deliverable(&self, sender: BotId) -> impl Iterator<Item = MailId> {
        self.senders
            .get(&sender)
            .into_iter()
            .flat_map(move |queue| {
                let room = MAX_ACKNOWLEDGEMENTS.saturating_sub(queue.acknowledged.len());
                let numbers = queue
                    .unacknowledged
                    .iter()
                    .take(room.min(MAX_UNACKNOWLEDGED));
                numbers.map(move |&number| MailId {
                    peer: sender,
                    number,
                })
            })
    }

    /// Returns `true` if the index lists `id` as a message for this bot that is not acknowledged.
    #[must_use]
    pub(crate) fn is_unacknowledged(&self, id: MailId) -> bool {
        let queue = self.senders.get(&id.peer);
        queue.is_some_and(|queue| queue.unacknowledged.contains(&id.number))
    }

    /// Returns the entry of a message for this bot, or `None` if it is deleted, expired or unknown.
    #[must_use]
    pub(crate) fn message(&self, now: Now, replica: &Replica, id: MailId) -> Option<SignedEntry> {
        entry(
            now,
            replica,
            Namespace::MAIL,
            id.peer,
            id.reversed(self.local_id),
        )
    }

    /// Writes the acknowledgement of a message for this bot. Does nothing if the message is
    /// already acknowledged or is not in the store.
    ///
    /// # Errors
    ///
    /// Returns the store's error if this bot cannot write at present.
    pub(crate) fn acknowledge(
        &self,
        now: Now,
        replica: &mut Replica,
        id: MailId,
    ) -> Result<(), WriteError> {
        match self.message(now, replica, id) {
            Some(message) if !self.is_acknowledged(now, replica, id) => replica.put(
                now,
                Namespace::ACK,
                &id.key(),
                Bytes::new(),
                message.expiry(),
            ),
            _ => Ok(()),
        }
    }

    fn is_acknowledged(&self, now: Now, replica: &Replica, id: MailId) -> bool {
        entry(now, replica, Namespace::ACK, self.local_id, id).is_some()
    }

    /// Returns the message that an entry is about, or `None` if it does not concern this bot.
    fn id_of(&self, namespace: Namespace, author: BotId, key: &str) -> Option<MailId> {
        if key.starts_with(&self.local_prefix) {
            Some(MailId::parse(key)?.reversed(author))
        } else if author == self.local_id && namespace == Namespace::ACK {
            MailId::parse(key)
        } else {
            None
        }
    }

    /// Updates the index from the store's entries for `id`, and deletes obsolete ones.
    fn reconcile(&mut self, now: Now, replica: &mut Replica, id: MailId) {
        // This bot as the sender.
        if entry(
            now,
            replica,
            Namespace::ACK,
            id.peer,
            id.reversed(self.local_id),
        )
        .is_some()
        {
            delete(now, replica, Namespace::MAIL, id);
        }
        // This bot as the recipient.
        let exists = self.message(now, replica, id).is_some();
        if !exists {
            delete(now, replica, Namespace::ACK, id);
        }
        let is_acknowledged = self.is_acknowledged(now, replica, id);
        let queue = self.senders.entry(id.peer).or_default();
        queue.unacknowledged.remove(&id.number);
        queue.acknowledged.remove(&id.number);
        if is_acknowledged {
            queue.acknowledged.insert(id.number);
        } else if exists {
            queue.unacknowledged.insert(id.number);
        } else if queue.unacknowledged.is_empty() && queue.acknowledged.is_empty() {
            self.senders.remove(&id.peer);
        }
    }
}

/// Returns the entry of `author` under the key `id`, unless it is deleted or expired.
fn entry(
    now: Now,
    replica: &Replica,
    namespace: Namespace,
    author: BotId,
    id: MailId,
) -> Option<SignedEntry> {
    let provenance = replica
        .store()
        .provenance(now.wall, namespace, Some(&author), &id.key())?;
    provenance.effective?;
    provenance.entries.into_iter().next()
}

/// Deletes this bot's entry under the key `id`, if there is one.
fn delete(now: Now, replica: &mut Replica, namespace: Namespace, id: MailId) {
    match replica.delete(now, namespace, &id.key()) {
        Ok(()) | Err(WriteError::NotFound) => {}
        // The entry expires, and the next start tries again.
        Err(error) => debug!(%id, %error, "cannot delete entry of direct message"),
    }
}

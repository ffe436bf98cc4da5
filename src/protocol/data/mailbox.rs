//! Direct messages as entries of the replicated store (rules ).
//!
//! A sender writes each encrypted message into the reserved namespace `_mail`. The recipient
//! *marks* the messages that it has processed in its own storage, so delivery depends on no other
//! member. It also lists them in its one `_ack` entry for that sender, who then deletes them.
//! Both namespaces are per-author, so nobody else can delete an entry in them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::entry::MAX_INLINE_LEN;
use super::store::{ChangeCause, ValueChange, WriteError};
use super::{Namespace, Replica, SignedEntry, Value};
use crate::crypto::sha256;
use crate::identity::BotId;
use crate::macros::debug;
use crate::storage::{self, StorageItem};
use crate::time::Now;
use crate::wire::{Codec, struct_codec};

const MARK_PREFIX: &str = "mail/";

/// Maximum number of one sender's messages that are delivered but not acknowledged.
pub const MAX_UNACKNOWLEDGED: usize = 100;
/// Maximum number of messages that an acknowledgement lists, which fill an inline value.
const MAX_LISTED: usize = MAX_INLINE_LEN / size_of::<u128>();
/// An acknowledgement is refilled once the sender has left only this many of its messages.
/// Refilling it after each deletion would write a whole list for every message.
const REFILL_THRESHOLD: usize = MAX_LISTED / 2;

/// Identifies a direct message among those that this bot exchanges with one other member.
///
/// If `peer` is the recipient, its text form is the key of the message's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MailId {
    /// The other member.
    pub peer: BotId,
    /// The number that the sender chose for the message. Later messages have greater numbers.
    pub number: u128,
}

struct_codec!(MailId { peer, number });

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
    unmarked: BTreeSet<u128>,
    marked: BTreeSet<u128>,
}

/// Tracks the direct messages for this bot, and deletes those of its own that have been processed.
#[derive(Debug)]
pub(crate) struct Mailbox {
    local_id: BotId,
    /// The key of every acknowledgement for this bot, and the start of that of every message.
    local_key: String,
    senders: BTreeMap<BotId, SenderQueue>,
    /// The upper half of the number of the latest message that this bot has sent.
    last_sent: u64,
    /// Writes and deletions of marks.
    writes: Vec<StorageItem>,
}

impl Mailbox {
    /// The prefix of the storage keys of marks.
    pub(crate) const STORAGE_PREFIX: &[u8] = MARK_PREFIX.as_bytes();

    /// Indexes the messages in `replica`, given the stored `marks`.
    pub(crate) fn restore(
        now: Now,
        replica: &mut Replica,
        local_id: BotId,
        marks: Vec<(Bytes, Bytes)>,
    ) -> Self {
        let mut mailbox = Self {
            local_id,
            local_key: local_id.to_string(),
            senders: BTreeMap::new(),
            last_sent: 0,
            writes: Vec::new(),
        };
        for (key, value) in marks {
            match storage::decode_item_as::<MailId>(&local_id, &key, &value) {
                Ok(id) if mailbox.message(now, replica, id).is_some() => {
                    mailbox
                        .senders
                        .entry(id.peer)
                        .or_default()
                        .marked
                        .insert(id.number);
                }
                // A damaged mark only causes another delivery.
                _ => mailbox.writes.push(StorageItem {
                    key,
                    value: Bytes::new(),
                }),
            }
        }
        let (store, key) = (replica.store(), &mailbox.local_key);
        let messages = store.scan(now.wall, Namespace::MAIL, key, None);
        let messages: Vec<MailId> = messages
            .filter_map(|item| Some(MailId::parse(item.key)?.reversed(item.author?)))
            .collect();
        let acknowledgements = store.scan(now.wall, Namespace::ACK, key, None);
        let recipients: Vec<BotId> = acknowledgements.filter_map(|item| item.author).collect();
        for id in messages {
            mailbox.index(now, replica, id);
        }
        for sender in mailbox.senders().collect::<Vec<_>>() {
            mailbox.update_acknowledgement(now, replica, sender, MAX_LISTED - 1);
        }
        for recipient in recipients {
            mailbox.delete_acknowledged(now, replica, recipient);
        }
        mailbox
    }

    /// Removes and returns the storage writes that the caller must perform.
    pub(crate) fn take_writes(&mut self) -> Vec<StorageItem> {
        core::mem::take(&mut self.writes)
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

    /// Handles a change of an entry in a reserved namespace. Returns the member whose
    /// [deliverable](Self::deliverable) messages may have changed.
    pub(crate) fn handle_change(
        &mut self,
        now: Now,
        replica: &mut Replica,
        change: &ValueChange,
    ) -> Option<BotId> {
        let is_own = change.author == self.local_id;
        let sender = match change.namespace {
            Namespace::MAIL => {
                let id = MailId::parse(&change.key)?;
                // A bot that was restored can get its message back after the acknowledgement.
                if is_own && listed(now, replica, id.peer, self.local_id).contains(&id.number) {
                    delete(now, replica, id);
                }
                if id.peer != self.local_id {
                    return None;
                }
                self.index(now, replica, id.reversed(change.author));
                change.author
            }
            Namespace::ACK if change.key == self.local_key => {
                self.delete_acknowledged(now, replica, change.author);
                return None;
            }
            // Likewise it can get back an acknowledgement for which it has lost the marks.
            Namespace::ACK if is_own && change.cause == ChangeCause::RemoteWrite => {
                let peer = change.key.parse().ok()?;
                for number in listed(now, replica, self.local_id, peer) {
                    self.mark(MailId { peer, number });
                }
                peer
            }
            _ => return None,
        };
        self.update_acknowledgement(now, replica, sender, REFILL_THRESHOLD);
        Some(sender)
    }

    /// Iterates over the members that have messages for this bot.
    pub(crate) fn senders(&self) -> impl Iterator<Item = BotId> {
        self.senders.keys().copied()
    }

    /// Iterates over the messages of `sender` that may be delivered now, oldest first.
    pub(crate) fn deliverable(&self, sender: BotId) -> impl Iterator<Item = MailId> {
        let queue = self.senders.get(&sender).into_iter();
        let numbers = queue.flat_map(|queue| queue.unmarked.iter().take(MAX_UNACKNOWLEDGED));
        numbers.map(move |&number| MailId {
            peer: sender,
            number,
        })
    }

    /// Returns `true` if the index lists `id` as a message for this bot that is not acknowledged.
    #[must_use]
    pub(crate) fn is_unacknowledged(&self, id: MailId) -> bool {
        let queue = self.senders.get(&id.peer);
        queue.is_some_and(|queue| queue.unmarked.contains(&id.number))
    }

    /// Returns the entry of a message for this bot, or `None` if it is deleted, expired or unknown.
    #[must_use]
    pub(crate) fn message(&self, now: Now, replica: &Replica, id: MailId) -> Option<SignedEntry> {
        let key = id.reversed(self.local_id).key();
        let provenance =
            replica
                .store()
                .provenance(now.wall, Namespace::MAIL, Some(&id.peer), &key)?;
        provenance.effective?;
        provenance.entries.into_iter().next()
    }

    /// Marks a message for this bot as processed. Does nothing if it is marked already or is
    /// not in the store.
    pub(crate) fn acknowledge(&mut self, now: Now, replica: &mut Replica, id: MailId) {
        self.mark(id);
        self.update_acknowledgement(now, replica, id.peer, MAX_LISTED - 1);
    }

    fn mark(&mut self, id: MailId) {
        if let Some(queue) = self.senders.get_mut(&id.peer)
            && queue.unmarked.remove(&id.number)
        {
            queue.marked.insert(id.number);
            let key = mark_key(id);
            let value = storage::encode_item(&self.local_id, &key, &id.encoded());
            self.writes.push(StorageItem { key, value });
        }
    }

    /// Adds a message for this bot to the index, or removes it and its mark if it is gone.
    fn index(&mut self, now: Now, replica: &Replica, id: MailId) {
        let exists = self.message(now, replica, id).is_some();
        let queue = self.senders.entry(id.peer).or_default();
        if !exists {
            queue.unmarked.remove(&id.number);
            if queue.marked.remove(&id.number) {
                let (key, value) = (mark_key(id), Bytes::new());
                self.writes.push(StorageItem { key, value });
            }
            if queue.unmarked.is_empty() && queue.marked.is_empty() {
                self.senders.remove(&id.peer);
            }
        } else if !queue.marked.contains(&id.number) {
            queue.unmarked.insert(id.number);
            if listed(now, replica, self.local_id, id.peer).contains(&id.number) {
                self.mark(id);
            }
        }
    }

    /// Lists the oldest marked messages of `sender` in this bot's acknowledgement, if that omits
    /// any and lists at most `threshold` that the sender has yet to delete.
    fn update_acknowledgement(
        &self,
        now: Now,
        replica: &mut Replica,
        sender: BotId,
        threshold: usize,
    ) {
        let Some(SenderQueue { marked, .. }) = self.senders.get(&sender) else {
            return;
        };
        let listed = listed(now, replica, self.local_id, sender);
        let pending = marked.intersection(&listed).count();
        if pending == marked.len() || pending > threshold {
            return;
        }
        let numbers = || marked.iter().take(MAX_LISTED);
        let value = numbers().flat_map(|number| number.to_be_bytes()).collect();
        let messages = numbers().filter_map(|&number| {
            self.message(
                now,
                replica,
                MailId {
                    peer: sender,
                    number,
                },
            )
        });
        let expiries: Option<Vec<_>> = messages.map(|message| message.expiry()).collect();
        let expiry = expiries.and_then(|expiries| expiries.into_iter().max());
        // The marks suffice for delivery. Without the acknowledgement, the messages expire.
        if let Err(error) = replica.put(now, Namespace::ACK, &sender.to_string(), value, expiry) {
            debug!(%sender, %error, "cannot write acknowledgement of direct messages");
        }
    }

    /// Deletes this bot's messages that `recipient` has acknowledged.
    fn delete_acknowledged(&self, now: Now, replica: &mut Replica, recipient: BotId) {
        for number in listed(now, replica, recipient, self.local_id) {
            delete(
                now,
                replica,
                MailId {
                    peer: recipient,
                    number,
                },
            );
        }
    }
}

/// Returns the numbers that `recipient` lists in its acknowledgement for `sender`.
fn listed(now: Now, replica: &Replica, recipient: BotId, sender: BotId) -> BTreeSet<u128> {
    let key = sender.to_string();
    let entry = replica
        .store()
        .get(now.wall, Namespace::ACK, Some(&recipient), &key);
    let Some(Value::Inline(value)) = entry.map(|entry| entry.value) else {
        return BTreeSet::new();
    };
    match value.as_chunks() {
        (numbers, []) => numbers.iter().copied().map(u128::from_be_bytes).collect(),
        _ => BTreeSet::new(),
    }
}

fn mark_key(id: MailId) -> Bytes {
    // The id itself is too long for a storage key.
    storage::item_key(MARK_PREFIX, &sha256(&[&id.encoded()])[..24])
}

/// Deletes this bot's message `id`, if it exists.
fn delete(now: Now, replica: &mut Replica, id: MailId) {
    match replica.delete(now, Namespace::MAIL, &id.key()) {
        Ok(()) | Err(WriteError::NotFound) => {}
        // The entry expires, and the next start tries again.
        Err(error) => debug!(%id, %error, "cannot delete direct message"),
    }
}

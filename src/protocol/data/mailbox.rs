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
/// When the sender deletes listed messages, the acknowledgement is rewritten only once at most this
/// many of them remain. Rewriting it after each deletion would write a whole list per message.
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
    /// The marked messages that are [absent](Mailbox::is_absent). They are not in `marked`.
    absent: BTreeSet<u128>,
}

/// Tracks the direct messages for this bot, and deletes those of its own that have been processed.
#[derive(Debug)]
pub(crate) struct Mailbox {
    local_id: BotId,
    /// `local_id` as text. It is the key of every acknowledgement that is addressed to this bot,
    /// and the prefix of the key of every message for it.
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
        mailbox.restore_marks(now, replica, marks);
        mailbox.index_all(now, replica);

        // The bot may have stopped before it wrote an acknowledgement, or before it deleted the
        // messages that a recipient had acknowledged.
        let store = replica.store();
        let recipients: Vec<BotId> = store
            .scan(now.wall, Namespace::ACK, &mailbox.local_key, None)
            .filter_map(|item| item.author)
            .collect();
        for sender in mailbox.senders().collect::<Vec<_>>() {
            mailbox.update_acknowledgement(now, replica, sender, MAX_LISTED - 1);
        }
        for recipient in recipients {
            mailbox.delete_acknowledged(now, replica, recipient);
        }
        mailbox
    }

    /// Loads the stored `marks`, and deletes those that are damaged or no longer needed.
    fn restore_marks(&mut self, now: Now, replica: &Replica, marks: Vec<(Bytes, Bytes)>) {
        for (key, value) in marks {
            match storage::decode_item_as::<MailId>(&self.local_id, &key, &value) {
                Ok(id) if self.message(now, replica, id).is_some() => {
                    let queue = self.senders.entry(id.peer).or_default();
                    queue.marked.insert(id.number);
                }
                // The bot may have stopped between an eviction and the arrival of the renewal.
                Ok(id)
                    if self.is_absent(now, replica, id) && replica.store().is_crowded(&id.peer) =>
                {
                    self.keep_mark_of_absent(replica, id);
                }
                // Damage is not fatal here: at worst, the message is delivered again.
                _ => self.delete_mark(key),
            }
        }
    }

    /// Indexes every message for this bot in `replica`.
    fn index_all(&mut self, now: Now, replica: &Replica) {
        let messages: Vec<MailId> = replica
            .store()
            .scan(now.wall, Namespace::MAIL, &self.local_key, None)
            .filter_map(|item| {
                let senders_id = MailId::parse(item.key)?;
                let sender = item.author?;
                Some(senders_id.reversed(sender))
            })
            .collect();
        for id in messages {
            self.index(now, replica, id);
        }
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
                let recipient = id.peer;

                // A bot that was restored from a backup can get its own message back from a peer
                // after the acknowledgement has been handled, so check for one now.
                if is_own {
                    let acknowledged = self.acknowledged_by(now, replica, recipient);
                    if acknowledged.contains(&id.number) {
                        delete_message(now, replica, id);
                    }
                }

                if recipient != self.local_id {
                    return None;
                }
                // The key names the recipient, but the index identifies a message by its sender.
                self.index(now, replica, id.reversed(change.author));
                change.author
            }
            // A recipient has listed messages of this bot, which need not be kept any longer.
            Namespace::ACK if change.key == self.local_key => {
                self.delete_acknowledged(now, replica, change.author);
                return None;
            }
            // A restored bot can also get back its own acknowledgement, whose marks it has lost.
            // Marking the listed messages again keeps them from being delivered twice.
            Namespace::ACK if is_own && change.cause == ChangeCause::RemoteWrite => {
                let sender = change.key.parse().ok()?;
                for number in self.own_acknowledgement(now, replica, sender) {
                    self.mark(MailId {
                        peer: sender,
                        number,
                    });
                }
                sender
            }
            _ => return None,
        };

        // If the sender has deleted listed messages, the list has room for further marked ones.
        self.update_acknowledgement(now, replica, sender, REFILL_THRESHOLD);
        Some(sender)
    }

    /// Iterates over the members that may have messages for this bot.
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
        let store = replica.store();
        let provenance = store.provenance(now.wall, Namespace::MAIL, Some(&id.peer), &key)?;
        // A deleted or expired message still has an entry, but no effective value.
        provenance.effective?;
        provenance.entries.into_iter().next()
    }

    /// Returns `true` if the store has no entry for a message, not even a deleted or expired one.
    /// Such a message can return: a sync may evict it before it brings its renewal (E-4.2).
    fn is_absent(&self, now: Now, replica: &Replica, id: MailId) -> bool {
        let key = id.reversed(self.local_id).key();
        let store = replica.store();
        let provenance = store.provenance(now.wall, Namespace::MAIL, Some(&id.peer), &key);
        provenance.is_none()
    }

    /// Marks a message for this bot as processed, unless it is deleted or has expired.
    pub(crate) fn acknowledge(&mut self, now: Now, replica: &mut Replica, id: MailId) {
        if self.is_absent(now, replica, id) {
            self.store_mark(id);
            self.keep_mark_of_absent(replica, id);
            return;
        }

        self.mark(id);
        self.update_acknowledgement(now, replica, id.peer, MAX_LISTED - 1);
    }

    fn mark(&mut self, id: MailId) {
        if let Some(queue) = self.senders.get_mut(&id.peer)
            && queue.unmarked.remove(&id.number)
        {
            queue.marked.insert(id.number);
            self.store_mark(id);
        }
    }

    fn store_mark(&mut self, id: MailId) {
        let key = mark_key(id);
        let value = storage::encode_item(&self.local_id, &key, &id.encoded());
        self.writes.push(StorageItem { key, value });
    }

    /// Keeps a stored mark for its message's return. An honest sender has at most a quota of
    /// messages, so the oldest mark beyond that is deleted.
    fn keep_mark_of_absent(&mut self, replica: &Replica, id: MailId) {
        let absent = &mut self.senders.entry(id.peer).or_default().absent;
        absent.insert(id.number);
        if absent.len() as u64 > replica.policy().capacity().max_entries
            && let Some(number) = absent.pop_first()
        {
            self.delete_mark(mark_key(MailId { number, ..id }));
        }
    }

    /// Deletes the mark with the storage key `key`.
    fn delete_mark(&mut self, key: Bytes) {
        self.writes.push(StorageItem {
            key,
            value: Bytes::new(),
        });
    }

    /// Adds a message for this bot to the index, or removes it if it is gone. Its mark goes too,
    /// unless the message can return.
    fn index(&mut self, now: Now, replica: &Replica, id: MailId) {
        let exists = self.message(now, replica, id).is_some();
        let queue = self.senders.entry(id.peer).or_default();
        if queue.absent.remove(&id.number) {
            queue.marked.insert(id.number);
        }

        if !exists {
            queue.unmarked.remove(&id.number);
            let was_marked = queue.marked.remove(&id.number);
            if queue.unmarked.is_empty() && queue.marked.is_empty() && queue.absent.is_empty() {
                self.senders.remove(&id.peer);
            }
            if was_marked && self.is_absent(now, replica, id) {
                self.keep_mark_of_absent(replica, id);
            } else if was_marked {
                self.delete_mark(mark_key(id));
            }
        } else if !queue.marked.contains(&id.number) {
            queue.unmarked.insert(id.number);
            // A message that this bot has listed was processed, even if its mark is lost.
            let listed = self.own_acknowledgement(now, replica, id.peer);
            if listed.contains(&id.number) {
                self.mark(id);
            }
        }
    }

    /// Rewrites this bot's acknowledgement for `sender` to list the oldest marked messages.
    ///
    /// Does nothing if every marked message is listed already, or if the sender has yet to delete
    /// more than `threshold` of the listed ones. With `MAX_LISTED - 1`, it therefore writes
    /// whenever the list has room for another message.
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
        let listed = self.own_acknowledgement(now, replica, sender);
        // A deleted message leaves `marked`, so a listed message that is still in it has not been
        // deleted yet.
        let awaiting_deletion = marked.intersection(&listed).count();
        let is_complete = awaiting_deletion == marked.len();
        if is_complete || awaiting_deletion > threshold {
            return;
        }

        let numbers = || marked.iter().copied().take(MAX_LISTED);
        let value = numbers().flat_map(u128::to_be_bytes).collect();

        // The acknowledgement expires with the last of its messages, or never if one of them has
        // no expiry.
        let expiries: Option<Vec<_>> = numbers()
            .map(|number| MailId {
                peer: sender,
                number,
            })
            .filter_map(|id| self.message(now, replica, id))
            .map(|message| message.expiry())
            .collect();
        let expiry = expiries.and_then(|expiries| expiries.into_iter().max());

        // A failure does no harm to delivery, which relies on the marks. The sender then keeps its
        // messages until a later attempt succeeds or they expire.
        if let Err(error) = replica.put(now, Namespace::ACK, &sender.to_string(), value, expiry) {
            debug!(%sender, %error, "cannot write acknowledgement of direct messages");
        }
    }

    /// Deletes this bot's messages that `recipient` has acknowledged.
    fn delete_acknowledged(&self, now: Now, replica: &mut Replica, recipient: BotId) {
        for number in self.acknowledged_by(now, replica, recipient) {
            let id = MailId {
                peer: recipient,
                number,
            };
            delete_message(now, replica, id);
        }
    }

    /// Returns the numbers of this bot's messages that `recipient` has acknowledged.
    fn acknowledged_by(&self, now: Now, replica: &Replica, recipient: BotId) -> BTreeSet<u128> {
        read_acknowledgement(now, replica, recipient, &self.local_key)
    }

    /// Returns the numbers that this bot lists in its acknowledgement for `sender`.
    fn own_acknowledgement(&self, now: Now, replica: &Replica, sender: BotId) -> BTreeSet<u128> {
        read_acknowledgement(now, replica, self.local_id, &sender.to_string())
    }
}

/// Returns the numbers in the acknowledgement that `author` has written under `key`. An entry that
/// is missing or malformed lists nothing.
fn read_acknowledgement(now: Now, replica: &Replica, author: BotId, key: &str) -> BTreeSet<u128> {
    let store = replica.store();
    let entry = store.get(now.wall, Namespace::ACK, Some(&author), key);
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
fn delete_message(now: Now, replica: &mut Replica, id: MailId) {
    match replica.delete(now, Namespace::MAIL, &id.key()) {
        Ok(()) | Err(WriteError::NotFound) => {}
        // The deletion is retried at the next start, unless the message has expired by then.
        Err(error) => debug!(%id, %error, "cannot delete direct message"),
    }
}

//! Direct messages: encrypts them into the shared data, and delivers them to subscriptions.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use super::subscriptions::Subscription;
use super::{Reply, invalid_argument};
use crate::api::{self, Error, ErrorKind, Json, RequestId, Response};
use crate::crypto::{HPKE_OVERHEAD, SealPurpose};
use crate::identity::BotId;
use crate::macros::debug;
use crate::node::Node;
use crate::protocol::data::mailbox::MailId;
use crate::protocol::data::replica::SyncState;
use crate::protocol::data::store::{StoreEvent, WriteError};
use crate::protocol::data::{DataEvent, MAX_VALUE_LEN, Namespace, Value, ValueHash};
use crate::time::{Instant, UnixMillis};

/// How long a message is kept unless the request says otherwise: 7 days.
const DEFAULT_TTL_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// Maximum length of a message's body in bytes, such that its ciphertext fits into one value.
const MAX_BODY_LEN: usize = MAX_VALUE_LEN - HPKE_OVERHEAD;

/// The subscriptions to this bot's direct messages.
#[derive(Default)]
pub(super) struct Inboxes {
    /// For each subscription and sender, the unacknowledged messages that it has been given.
    delivered: BTreeMap<RequestId, BTreeMap<BotId, BTreeSet<MailId>>>,
    /// The blob that the next message of each sender waits for. Its later messages wait too.
    loading: BTreeMap<BotId, ValueHash>,
}

impl Inboxes {
    pub(super) fn unsubscribe(&mut self, id: RequestId) {
        self.delivered.remove(&id);
    }
}

/// The result of loading a blob: its hash, and its contents unless they are lost.
type LoadedBlob<'a> = (ValueHash, Option<&'a Bytes>);

impl Node {
    pub(super) fn on_send(
        &mut self,
        now: Instant,
        params: &api::SendMessage,
    ) -> Result<Reply, Error> {
        let body = params.body.as_bytes();
        if body.len() > MAX_BODY_LEN {
            let message = format!(
                "message of {} bytes exceeds the limit of {MAX_BODY_LEN} bytes",
                body.len()
            );
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        self.require_membership()?;
        let (clocks, recipient) = (self.clocks(now), self.find_member(&params.to)?);
        let id = self.mailbox.next_id(clocks, recipient, self.random.u64());
        let key = id.key();
        let sealed = self
            .sealer
            .seal(SealPurpose::DirectMessage(&key), recipient.as_bytes(), body);
        let sealed = sealed.ok_or_else(|| invalid_argument("the recipient's key is invalid"))?;
        let expiry = UnixMillis(
            clocks
                .wall
                .0
                .saturating_add(params.ttl_ms.unwrap_or(DEFAULT_TTL_MS)),
        );
        self.write_data(now, |replica, now| {
            replica.put(now, Namespace::MAIL, &key, sealed.into(), Some(expiry))
        })?;
        Ok(Reply::Durable(Response::SendMessage(
            id.reversed(self.id()).key(),
        )))
    }

    pub(super) fn on_inbox(&mut self, now: Instant, id: RequestId) -> Result<Reply, Error> {
        self.store()?;
        self.requests.inboxes.delivered.insert(id, BTreeMap::new());
        self.open_subscription(id, Response::Inbox(()), Subscription::Inbox);
        self.deliver_all_messages(now);
        Ok(Reply::Later)
    }

    pub(super) fn on_acknowledge(
        &mut self,
        now: Instant,
        params: &api::Acknowledge,
    ) -> Result<Reply, Error> {
        let id = MailId::parse(&params.message).ok_or_else(|| {
            invalid_argument("invalid message id").with_hint("use the id from the `message` event")
        })?;
        self.require_membership()?;
        self.acknowledge(now, id)?;
        Ok(Reply::Durable(Response::Acknowledge(())))
    }

    fn acknowledge(&mut self, now: Instant, id: MailId) -> Result<(), WriteError> {
        let clocks = self.clocks(now);
        let replica = self.machines.data.as_mut().ok_or(WriteError::Disabled)?;
        self.mailbox.acknowledge(clocks, replica, id)
    }

    /// Updates the mailbox after an event of the shared data, and delivers the messages that have
    /// become available.
    pub(super) fn update_mailbox(&mut self, now: Instant, event: &DataEvent) {
        let clocks = self.clocks(now);
        let Some(replica) = &mut self.machines.data else {
            return;
        };
        match event {
            DataEvent::State(SyncState::Synchronised { .. }) => {
                let has_opened = self.mailbox.open(clocks, replica);
                if has_opened {
                    self.deliver_all_messages(now);
                }
            }
            DataEvent::Store(StoreEvent::Changed(change)) if change.namespace.is_reserved() => {
                if let Some(sender) = self.mailbox.handle_change(clocks, replica, change) {
                    self.deliver_messages(now, sender, None);
                }
            }
            DataEvent::Blob { hash, value } => {
                let loading = &mut self.requests.inboxes.loading;
                let waiting = loading.iter().filter(|(_, awaited)| *awaited == hash);
                for sender in waiting.map(|(sender, _)| *sender).collect::<Vec<_>>() {
                    self.requests.inboxes.loading.remove(&sender);
                    self.deliver_messages(now, sender, Some((*hash, value.as_ref())));
                }
            }
            _ => {}
        }
    }

    fn deliver_all_messages(&mut self, now: Instant) {
        for sender in self.mailbox.senders().collect::<Vec<_>>() {
            self.deliver_messages(now, sender, None);
        }
    }

    /// Gives each subscription the messages of `sender` that it lacks, in order, up to the first
    /// one whose blob has to be loaded.
    fn deliver_messages(&mut self, now: Instant, sender: BotId, loaded: Option<LoadedBlob<'_>>) {
        let inboxes = &mut self.requests.inboxes;
        let mut missing: BTreeMap<MailId, Vec<RequestId>> = BTreeMap::new();
        for (subscription, senders) in &mut inboxes.delivered {
            let delivered = senders.entry(sender).or_default();
            delivered.retain(|id| self.mailbox.is_unacknowledged(*id));
            for id in self
                .mailbox
                .deliverable(sender)
                .filter(|id| !delivered.contains(id))
            {
                missing.entry(id).or_default().push(*subscription);
            }
        }
        if inboxes.loading.contains_key(&sender) {
            return;
        }
        for (id, subscriptions) in missing {
            let message = match self.read_message(now, id, loaded) {
                Ok(message) => message,
                Err(hash) => {
                    self.requests.inboxes.loading.insert(sender, hash);
                    self.with_replica(now, |replica, now| replica.load_blob(now, hash));
                    return;
                }
            };
            for subscription in subscriptions {
                if let Some(senders) = self.requests.inboxes.delivered.get_mut(&subscription) {
                    senders.entry(sender).or_default().insert(id);
                }
                if let Some(message) = &message {
                    self.deliver(subscription, api::Event::Message(message.clone()));
                }
            }
        }
    }

    /// Decrypts a message for this bot. Returns `None` if it is gone or does not decrypt, or if its
    /// blob is lost, in which case the next subscription tries again.
    ///
    /// # Errors
    ///
    /// Returns the hash of the message's blob if that has to be loaded first.
    fn read_message(
        &mut self,
        now: Instant,
        id: MailId,
        loaded: Option<LoadedBlob<'_>>,
    ) -> Result<Option<api::Message>, ValueHash> {
        let (clocks, replica) = (self.clocks(now), self.machines.data.as_ref());
        let Some(entry) = replica.and_then(|replica| self.mailbox.message(clocks, replica, id))
        else {
            return Ok(None);
        };
        let sealed = match (entry.value(), loaded) {
            (Some(Value::Inline(sealed)), _) => Some(sealed),
            (Some(Value::Blob { hash, .. }), Some((loaded, blob))) if loaded == hash => {
                blob.cloned()
            }
            (Some(Value::Blob { hash, .. }), _) => return Err(hash),
            (None, _) => None,
        };
        let Some(sealed) = sealed else {
            return Ok(None);
        };
        let purpose = SealPurpose::DirectMessage(entry.key());
        let Some(body) = self.sealer.open(purpose, id.peer.as_bytes(), &sealed) else {
            //
            let result = self.acknowledge(now, id);
            debug!(%id, ?result, "acknowledging direct message that does not decrypt");
            return Ok(None);
        };
        Ok(Some(api::Message {
            id: id.key(),
            from: self.named(id.peer),
            body: Json::from_raw(body),
            sent_at: entry.since().time(),
        }))
    }
}

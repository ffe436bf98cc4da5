//! Direct messages: encrypts them into the shared data, and delivers them to subscriptions.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Reply, RequestContext, invalid_argument};
use crate::api::{self, Error, ErrorKind, Json, RequestId, Response};
use crate::crypto::{HPKE_OVERHEAD, SealPurpose};
use crate::identity::BotId;
use crate::macros::debug;
use crate::node::core::Core;
use crate::protocol::data::mailbox::{MailId, Mailbox};
use crate::protocol::data::replica::SyncState;
use crate::protocol::data::store::StoreEvent;
use crate::protocol::data::{DataEvent, MAX_VALUE_LEN, Namespace, Value, ValueHash};
use crate::time::UnixMillis;

/// How long a message is kept unless the request says otherwise: 7 days.
const DEFAULT_TTL_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// Maximum length of a message's body in bytes, such that its ciphertext fits into one value.
const MAX_BODY_LEN: usize = MAX_VALUE_LEN - HPKE_OVERHEAD;

/// The result of loading a blob: its hash, and its contents unless they are lost.
type LoadedBlob<'a> = (ValueHash, Option<&'a Bytes>);

/// This bot's direct messages, and the subscriptions to them.
pub(super) struct Inboxes {
    mailbox: Mailbox,
    /// For each subscription and sender, the unacknowledged messages that it has been given.
    delivered: BTreeMap<RequestId, BTreeMap<BotId, BTreeSet<MailId>>>,
    /// The blob that the next message of each sender waits for. Its later messages wait too.
    loading: BTreeMap<BotId, ValueHash>,
}

impl Inboxes {
    pub(super) fn new(local_id: BotId) -> Self {
        Self {
            mailbox: Mailbox::new(local_id),
            delivered: BTreeMap::new(),
            loading: BTreeMap::new(),
        }
    }

    pub(super) fn send(
        &mut self,
        cx: &mut RequestContext<'_>,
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
        cx.require_membership()?;
        let (now, recipient) = (cx.core.now(), cx.core.members().find(&params.to)?);
        let id = self.mailbox.next_id(now, recipient, cx.core.random().u64());
        let key = id.key();
        let purpose = SealPurpose::DirectMessage(&key);
        let sealed = cx.core.sealer().seal(purpose, recipient.as_bytes(), body);
        let sealed = sealed.ok_or_else(|| invalid_argument("the recipient's key is invalid"))?;
        let ttl = params.ttl_ms.unwrap_or(DEFAULT_TTL_MS);
        let expiry = Some(UnixMillis(now.wall.0.saturating_add(ttl)));
        cx.core
            .replica()
            .put(now, Namespace::MAIL, &key, sealed.into(), expiry)?;
        let id = id.reversed(cx.core.id());
        Ok(Reply::Durable(Response::SendMessage(id.key())))
    }

    pub(super) fn subscribe(&mut self, cx: &mut RequestContext<'_>, id: RequestId) -> Reply {
        self.delivered.insert(id, BTreeMap::new());
        cx.open_subscription(id, Response::Inbox(()));
        self.deliver_all(cx);
        Reply::Later
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.delivered.remove(&id);
    }

    pub(super) fn acknowledge(
        &mut self,
        cx: &mut RequestContext<'_>,
        params: &api::Acknowledge,
    ) -> Result<Reply, Error> {
        let id = MailId::parse(&params.message).ok_or_else(|| {
            invalid_argument("invalid message id").with_hint("use the id from the `message` event")
        })?;
        cx.require_membership()?;
        self.mailbox
            .acknowledge(cx.core.now(), cx.core.replica(), id)?;
        Ok(Reply::Durable(Response::Acknowledge(())))
    }

    /// Updates the mailbox, and delivers the messages that have become available.
    pub(super) fn handle_event(&mut self, cx: &mut RequestContext<'_>, event: &DataEvent) {
        let now = cx.core.now();
        match event {
            DataEvent::State(SyncState::Synchronised { .. }) => {
                let has_opened = self.mailbox.open(now, cx.core.replica());
                if has_opened {
                    self.deliver_all(cx);
                }
            }
            DataEvent::Store(StoreEvent::Changed(change)) if change.namespace.is_reserved() => {
                if let Some(sender) = self.mailbox.handle_change(now, cx.core.replica(), change) {
                    self.deliver_from(cx, sender, None);
                }
            }
            DataEvent::Blob { hash, value } => {
                let waiting = self.loading.iter().filter(|(_, awaited)| *awaited == hash);
                for sender in waiting.map(|(sender, _)| *sender).collect::<Vec<_>>() {
                    self.loading.remove(&sender);
                    self.deliver_from(cx, sender, Some((*hash, value.as_ref())));
                }
            }
            _ => {}
        }
    }

    fn deliver_all(&mut self, cx: &mut RequestContext<'_>) {
        for sender in self.mailbox.senders().collect::<Vec<_>>() {
            self.deliver_from(cx, sender, None);
        }
    }

    /// Gives each subscription the messages of `sender` that it lacks, in order, up to the first
    /// one whose blob has to be loaded.
    fn deliver_from(
        &mut self,
        cx: &mut RequestContext<'_>,
        sender: BotId,
        loaded: Option<LoadedBlob<'_>>,
    ) {
        let mut missing: BTreeMap<MailId, Vec<RequestId>> = BTreeMap::new();
        for (subscription, senders) in &mut self.delivered {
            let delivered = senders.entry(sender).or_default();
            delivered.retain(|id| self.mailbox.is_unacknowledged(*id));
            let deliverable = self.mailbox.deliverable(sender);
            for id in deliverable.filter(|id| !delivered.contains(id)) {
                missing.entry(id).or_default().push(*subscription);
            }
        }
        if self.loading.contains_key(&sender) {
            return;
        }
        for (id, subscriptions) in missing {
            let message = match self.read_message(cx.core, id, loaded) {
                Ok(message) => message,
                Err(hash) => {
                    self.loading.insert(sender, hash);
                    let now = cx.core.now();
                    return cx.core.replica().load_blob(now, hash);
                }
            };
            for subscription in subscriptions {
                if let Some(senders) = self.delivered.get_mut(&subscription) {
                    senders.entry(sender).or_default().insert(id);
                }
                if let Some(message) = &message {
                    cx.deliver(subscription, api::Event::Message(message.clone()));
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
        core: &mut Core,
        id: MailId,
        loaded: Option<LoadedBlob<'_>>,
    ) -> Result<Option<api::Message>, ValueHash> {
        let now = core.now();
        let Some(entry) = self.mailbox.message(now, &core.machines().data, id) else {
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
        let Some(body) = core.sealer().open(purpose, id.peer.as_bytes(), &sealed) else {
            // it will never decrypt, and would otherwise occupy the sender's quota.
            let result = self.mailbox.acknowledge(now, core.replica(), id);
            debug!(%id, ?result, "acknowledging direct message that does not decrypt");
            return Ok(None);
        };
        Ok(Some(api::Message {
            id: id.key(),
            from: core.members().named(id.peer),
            body: Json::from_raw(body),
            sent_at: entry.since().time(),
        }))
    }
}

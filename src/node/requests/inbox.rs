//! Direct messages: encrypts them into the shared data, and delivers them to subscriptions.
//!
//! The [`Mailbox`] indexes the messages for this bot. It stores a *mark* for each one that the
//! application has acknowledged, so that a restart does not deliver it again. A [`MailId`] consists
//! of a number and the other member, so sender and recipient have different ids for one message.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::{Reply, RequestContext, invalid_argument, millis};
use crate::api::{self, Error, ErrorKind, Json, RequestId, Response};
use crate::crypto::{HPKE_OVERHEAD, SealPurpose};
use crate::identity::BotId;
use crate::macros::debug;
use crate::node::core::Core;
use crate::protocol::data::mailbox::{MailId, Mailbox};
use crate::protocol::data::replica::SyncState;
use crate::protocol::data::store::{ChangeCause, StoreEvent, ValueChange};
use crate::protocol::data::{DataEvent, MAX_VALUE_LEN, Namespace, Value, ValueHash};
use crate::time::{Instant, Now, UnixMillis};

/// How long a message is kept unless the request says otherwise: 7 days.
const DEFAULT_TTL_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// Maximum length of a message's body in bytes, such that its ciphertext fits into one value.
const MAX_BODY_LEN: usize = MAX_VALUE_LEN - HPKE_OVERHEAD;
/// Clock errors up to this size are ignored, because HEADs give times in whole seconds.
const CLOCK_TOLERANCE_MS: u64 = 5_000;
/// Maximum time for which delivery pauses during a sync, which brings messages in any order.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The result of loading a blob: its hash, and its contents unless they are lost.
type LoadedBlob<'a> = (ValueHash, Option<&'a Bytes>);

/// This bot's direct messages, and the subscriptions to them.
pub(super) struct Inboxes {
    mailbox: Mailbox,
    /// For each subscription and sender, the unacknowledged messages that it has been given.
    delivered: BTreeMap<RequestId, BTreeMap<BotId, BTreeSet<MailId>>>,
    /// The blob that the next message of each sender waits for. Its later messages wait too.
    loading: BTreeMap<BotId, ValueHash>,
    /// The messages that this bot has sent while it could not compare its clock with another, and
    /// when each is to expire.
    unchecked: BTreeMap<MailId, Instant>,
    /// The readings of both clocks on which the expiries of the `unchecked` messages are based.
    checked_at: Now,
    /// When delivery resumes at the latest, or `None` if it is not paused.
    paused_until: Option<Instant>,
}

/// Returns the wall clock, or that of the other members if it is ahead.
fn latest_time(core: &Core) -> UnixMillis {
    let offset_secs = core.machines().heads.clock_offset_secs().unwrap_or(0);
    let behind_ms = offset_secs.min(0).unsigned_abs().saturating_mul(1_000);
    let wall = core.now().wall;
    if behind_ms > CLOCK_TOLERANCE_MS {
        UnixMillis(wall.0.saturating_add(behind_ms))
    } else {
        wall
    }
}

impl Inboxes {
    pub(super) fn restore(core: &mut Core, marks: Vec<(Bytes, Bytes)>) -> Self {
        let now = core.now();
        let local_id = core.id();
        let mut inboxes = Self {
            mailbox: Mailbox::restore(now, core.replica(), local_id, marks),
            delivered: BTreeMap::new(),
            loading: BTreeMap::new(),
            unchecked: BTreeMap::new(),
            checked_at: now,
            paused_until: None,
        };
        inboxes.persist_marks(core);
        inboxes
    }

    /// Encrypts a message for one member, and writes it to the shared data.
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
        cx.require_writer()?;

        let now = cx.core.now();
        let recipient = cx.core.members().find(&params.to)?;
        // The random part keeps the id unique across restarts.
        let id = self.mailbox.next_id(now, recipient, cx.core.random().u64());
        let key = id.key();
        // The ciphertext is bound to the key of its entry, and decrypts under no other.
        let purpose = SealPurpose::DirectMessage(&key);
        let sealed = cx.core.sealer().seal(purpose, recipient.as_bytes(), body);
        let sealed = sealed.ok_or_else(|| invalid_argument("the recipient's key is invalid"))?;

        // The message is an entry of the shared data, so all members keep it until the recipient
        // acknowledges it or it expires.
        let ttl = params.ttl_ms.unwrap_or(DEFAULT_TTL_MS);
        let expiry = Some(UnixMillis(latest_time(cx.core).0.saturating_add(ttl)));
        cx.core
            .replica()
            .put(now, Namespace::MAIL, &key, sealed.into(), expiry)?;

        // If this bot's clock is slow, the message expires too early. While there is no other clock
        // to compare it with, remember the message for `correct_expiries`.
        if cx.core.machines().heads.clock_offset_secs().is_none() {
            // All unchecked messages share one reading of the clocks, which the first one sets.
            if self.unchecked.is_empty() {
                self.checked_at = now;
            }
            self.unchecked
                .insert(id, now.instant + Duration::from_millis(ttl));
        }

        // The response has the id under which the recipient sees the message.
        let id = id.reversed(cx.core.id());
        Ok(Reply::Durable(Response::SendMessage(id.key())))
    }

    /// Postpones the expiry of the messages that were sent while the clock was slow, once it has
    /// been set or can be compared with another. Returns `true` if that may have written.
    pub(super) fn correct_expiries(&mut self, core: &mut Core) -> bool {
        if self.unchecked.is_empty() {
            return false;
        }

        // Compare the best estimate of the time with the wall clock on which the expiries were
        // based, advanced by the monotonic time since then.
        let now = core.now();
        let time = latest_time(core);
        let elapsed = millis(now.instant.since(self.checked_at.instant));
        let expected = self.checked_at.wall.0.saturating_add(elapsed);
        let was_slow = time.0.saturating_sub(expected) > CLOCK_TOLERANCE_MS;
        // After a jump in either direction, measure from the new time, so that each jump is handled
        // once. A clock that was fast has only made the messages last longer, so they are not
        // rewritten.
        if time.0.abs_diff(expected) > CLOCK_TOLERANCE_MS {
            self.checked_at = Now { wall: time, ..now };
        }

        // Give each message the rest of its lifetime, counted from the corrected time. One whose
        // lifetime is over anyway is forgotten. No request waits for these writes, so a failure is
        // only logged.
        if was_slow {
            self.unchecked.retain(|_, deadline| *deadline > now.instant);
            for (id, deadline) in &self.unchecked {
                let expiry = UnixMillis(time.0.saturating_add(millis(deadline.since(now.instant))));
                let result = core
                    .replica()
                    .set_expiry(now, Namespace::MAIL, &id.key(), expiry);
                debug!(%id, ?result, "postponing expiry of direct message");
            }
        }

        // Stop after the first comparison with the other members' clocks. Otherwise they could make
        // this bot rewrite its messages again and again by changing their clocks.
        if core.machines().heads.clock_offset_secs().is_some() {
            self.unchecked.clear();
        }
        was_slow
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
            .acknowledge(cx.core.now(), cx.core.replica(), id);
        self.persist_marks(cx.core);
        self.deliver_from(cx, id.peer, None);
        Ok(Reply::Durable(Response::Acknowledge(())))
    }

    /// Updates the mailbox, and delivers the messages that have become available.
    pub(super) fn handle_event(&mut self, cx: &mut RequestContext<'_>, event: &DataEvent) {
        let now = cx.core.now();
        match event {
            // A sync brings messages in any order. Pause delivery until it ends, so that each
            // sender's messages are delivered in order.
            DataEvent::State(SyncState::Fetching { .. }) => {
                self.paused_until.get_or_insert(now.instant + MAX_PAUSE);
            }
            DataEvent::State(SyncState::Synchronised { .. } | SyncState::NoPeers) => {
                self.resume(cx)
            }
            // Messages and acknowledgements are entries of the reserved namespaces.
            DataEvent::Store(StoreEvent::Changed(change)) if change.namespace.is_reserved() => {
                // An own message that has ended needs no correction of its expiry any more.
                self.forget_if_ended(cx.core, change);
                // The mailbox may add or drop marks, and names the sender, if any, for which more
                // messages may be deliverable now.
                let sender = self.mailbox.handle_change(now, cx.core.replica(), change);
                self.persist_marks(cx.core);
                if let Some(sender) = sender {
                    self.deliver_from(cx, sender, None);
                }
            }
            // Continue with the senders whose next message has waited for this blob.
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

    pub(super) const fn wake_at(&self) -> Option<Instant> {
        self.paused_until
    }

    pub(super) fn handle_timeout(&mut self, cx: &mut RequestContext<'_>) {
        if self.paused_until.is_some_and(|at| at <= cx.now()) {
            self.resume(cx);
        }
    }

    fn resume(&mut self, cx: &mut RequestContext<'_>) {
        if self.paused_until.take().is_some() {
            self.deliver_all(cx);
        }
    }

    /// Stops tracking the expiry of an own message that is deleted, or has expired on time.
    fn forget_if_ended(&mut self, core: &Core, change: &ValueChange) {
        if change.author != core.id() || change.value.is_some() {
            return;
        }
        let Some(id) = MailId::parse(&change.key) else {
            return;
        };
        let Some(deadline) = self.unchecked.get(&id) else {
            return;
        };

        // A message expires early when a slow clock is set forward. It stays tracked, so that
        // `correct_expiries` gives it a new expiry.
        let soon = core.now().instant + Duration::from_millis(CLOCK_TOLERANCE_MS);
        let has_expired_early = change.cause == ChangeCause::Expiry && *deadline > soon;
        if !has_expired_early {
            self.unchecked.remove(&id);
        }
    }

    fn persist_marks(&mut self, core: &mut Core) {
        for item in self.mailbox.take_writes() {
            core.persist_item(item);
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
        // Only a limited window of a sender's messages may be unacknowledged. One that does
        // not decrypt is acknowledged at once, which makes room for another, so repeat.
        while self.paused_until.is_none() && self.deliver_window(cx, sender, loaded) {}
    }

    /// Gives each subscription the deliverable messages of `sender` that it has not had yet.
    /// Returns `true` if there was such a message, and no blob is being loaded.
    ///
    /// The *deliverable* messages are a limited number of the oldest unacknowledged ones. `loaded`
    /// is the blob that has just arrived, if that is the reason for the call.
    fn deliver_window(
        &mut self,
        cx: &mut RequestContext<'_>,
        sender: BotId,
        loaded: Option<LoadedBlob<'_>>,
    ) -> bool {
        // Find the subscriptions that lack each message, so that it is decrypted only once.
        let mut missing: BTreeMap<MailId, Vec<RequestId>> = BTreeMap::new();
        for (subscription, senders) in &mut self.delivered {
            let delivered = senders.entry(sender).or_default();
            // An acknowledged message is never delivered again, so it need not be remembered.
            delivered.retain(|id| self.mailbox.is_unacknowledged(*id));
            let deliverable = self.mailbox.deliverable(sender);
            for id in deliverable.filter(|id| !delivered.contains(id)) {
                missing.entry(id).or_default().push(*subscription);
            }
        }
        if missing.is_empty() || self.loading.contains_key(&sender) {
            return false;
        }

        for (id, subscriptions) in missing {
            let message = match self.read_message(cx.core, id, loaded) {
                Ok(message) => message,
                Err(hash) => {
                    // To keep the order, the sender's later messages wait for this blob too.
                    self.loading.insert(sender, hash);
                    let now = cx.core.now();
                    cx.core.replica().load_blob(now, hash);
                    return false;
                }
            };

            // An unreadable message counts as delivered too, so that it is not tried again and
            // again for the same subscription.
            for subscription in subscriptions {
                if let Some(senders) = self.delivered.get_mut(&subscription) {
                    senders.entry(sender).or_default().insert(id);
                }
                if let Some(message) = &message {
                    cx.deliver(subscription, api::Event::Message(message.clone()));
                }
            }
        }
        true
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

        // A short ciphertext is part of the entry. A long one is a blob, which is available only if
        // it is the one that has just been loaded.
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
            // The message will never decrypt. Acknowledge it, so that the sender deletes it and
            // gets its quota back.
            debug!(%id, "acknowledging direct message that does not decrypt");
            self.mailbox.acknowledge(now, core.replica(), id);
            self.persist_marks(core);
            return Ok(None);
        };

        Ok(Some(api::Message {
            id: id.key(),
            from: core.members().named(id.peer),
            body: Json::from_raw(body),
            // `since` is the version of the original write, which a renewal of the entry keeps.
            sent_at: entry.since().time(),
        }))
    }
}

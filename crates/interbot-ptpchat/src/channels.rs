//! Chat channels: membership, distribution of encryption keys, and text messages (PT-13 to PT-22).
//!
//! Membership is a map of last-writer-wins registers, which members announce to each other. An open
//! channel accepts any announcement. In a closed channel, each member admits for itself (see
//! [`crate::admission`]), and texts are encrypted with sender keys.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use interbot::internal::crypto::Random;
use interbot::macros::trace;
use interbot::{Instant, Now, UnixMillis};
use serde_json::{Value, json};

use crate::attachment::{Attachment, are_within_limits, parse_attachments};
use crate::ids::{ChatNode, Guid};
use crate::keys::{CIPHER, ChannelKey, ChatCertificate};
use crate::message::{
    MAX_MESSAGE_LEN, MAX_STRING_LEN, MAX_TTL, Message, Object, format_timestamp, object,
    parse_base64, parse_guid, parse_node, parse_short_string, parse_unsigned_text, to_base64,
};
use crate::{ChatError, MAX_TEXT_LEN, MessageError, Ptpchat, PtpchatEvent};

/// Maximum number of current and former members of a chat channel, so that the message that lists
/// them fits into 8,192 bytes.
pub(super) const MAX_MEMBERS: usize = 48;
/// Number of encryption keys kept per channel member. Messages encrypted under an earlier key may
/// still be in transit, and each member that comes or goes meanwhile causes a new key.
const MAX_KEYS_PER_MEMBER: usize = 16;
/// Maximum number of cached certificates. If it is exceeded, the cache is cleared.
const MAX_CERTIFICATES: usize = 2_048;
/// Minimum and maximum interval in milliseconds between announcements of an unchanged channel
/// member list, as in the ptpchat draft.
const ANNOUNCE_INTERVAL_MS: [u64; 2] = [50_000, 60_000];
/// Minimum and maximum delay in milliseconds before this node announces a change to a chat
/// channel's member list. The announcement may be suppressed if another member announces the change
/// first.
const TRIGGERED_ANNOUNCE_DELAY_MS: [u64; 2] = [100, 500];
/// Minimum interval between two announcements of a chat channel's member list.
const MIN_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between two requests for the same certificate.
const CERTIFICATE_RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Grace period in milliseconds during which a new chat channel member counts as reachable even
/// without a route, while the routing tables converge.
const UNREACHABLE_GRACE_MS: u64 = 1_000 * MAX_TTL as u64;
/// How long after a member has become known a text waits for a route, which takes up to a second
/// per hop to arrive.
const ROUTE_CONVERGENCE_TIME: Duration = Duration::from_secs(5);
/// How far the stamp of a join or leave in an open channel may be ahead of the local clock, in
/// milliseconds.
const MAX_CLOCK_SKEW_MS: u64 = 24 * 3_600_000;
/// The latest stamp in a closed channel, in the year 2286. More digits would lengthen member lists.
const MAX_CLOSED_STAMP: u64 = 9_999_999_999_999;

/// A channel that this node has joined.
pub(super) struct Channel {
    pub(super) id: Guid,
    pub(super) is_closed: bool,
    pub(super) members: BTreeMap<ChatNode, Member>,
    /// The key with which this node encrypts its messages in the channel.
    pub(super) key: ChannelKey,
    pub(super) next_announce: Instant,
    last_announce: Instant,
}

/// A current or former member of a channel.
#[derive(Default)]
pub(super) struct Member {
    /// When the node last joined or left the chat channel, in Unix milliseconds. It serves as a
    /// last-writer-wins timestamp, so that an outdated member list cannot restore a former member.
    pub(super) stamp: u64,
    is_joined: bool,
    /// Whether this node has no route to the channel member. Nothing is sent to the member until a
    /// route appears.
    is_unreachable: bool,
    /// The keys with which the channel member encrypts its messages, oldest first.
    pub(super) keys: VecDeque<ChannelKey>,
    /// Whether this node's current message encryption key was sent to the channel member.
    key_sent: bool,
}

impl Member {
    /// Stores a key of the member, even if a later one has overtaken it (PT-21).
    fn add_key(&mut self, key: ChannelKey) {
        let search = self
            .keys
            .binary_search_by_key(&key.created, |stored| stored.created);
        let Err(index) = search else { return };

        // This may be the replay of a key that was dropped, along with its record of shown texts.
        if index == 0 && !self.keys.is_empty() {
            return;
        }

        self.keys.insert(index, key);
        if self.keys.len() > MAX_KEYS_PER_MEMBER {
            self.keys.pop_front();
        }
    }
}

impl Channel {
    /// Returns the entry of `node`, unless it is unknown or has left.
    pub(super) fn member(&self, node: &ChatNode) -> Option<&Member> {
        self.members.get(node).filter(|member| member.is_joined)
    }

    /// Records that `node` joined or left the chat channel, unless a later change is known (PT-13).
    fn apply_change(&mut self, node: &ChatNode, stamp: u64, is_joined: bool, now: Now) {
        let stamp = stamp.min(latest_stamp(self.is_closed, now));
        if !self.members.contains_key(node) && self.members.len() >= MAX_MEMBERS {
            // PT-16: evict the oldest former member, or else the oldest unreachable one.
            let absent = self
                .members
                .iter()
                .filter(|(_, member)| !member.is_joined || member.is_unreachable)
                .min_by_key(|(_, member)| (member.is_joined, member.stamp))
                .map(|(node, _)| node.clone());
            let Some(absent) = absent else { return };
            self.members.remove(&absent);
        }

        let member = self.members.entry(node.clone()).or_default();
        // PT-13: the last writer wins, and leaving wins a tie.
        if stamp > member.stamp || (stamp == member.stamp && !is_joined) {
            member.stamp = stamp;
            member.is_joined = is_joined;
        }
    }

    /// Returns the chat channel's members to which a route exists, excluding the local node
    /// (PT-16).
    pub(super) fn reachable_members(&self, local: &ChatNode) -> Vec<ChatNode> {
        let is_reachable = |(node, member): &(&ChatNode, &Member)| {
            member.is_joined && !member.is_unreachable && *node != local
        };
        self.members
            .iter()
            .filter(is_reachable)
            .map(|(node, _)| node.clone())
            .collect()
    }

    /// Returns the destinations of an announcement or a LEAVE: each reachable member if the channel
    /// is closed, and always `None`, which stands for flooding (PT-14).
    fn recipients(&self, local: &ChatNode) -> Vec<Option<ChatNode>> {
        let mut recipients = Vec::new();
        if self.is_closed {
            recipients.extend(self.reachable_members(local).into_iter().map(Some));
        }
        recipients.push(None);
        recipients
    }

    /// Returns a last-writer-wins timestamp for a change to `node`'s channel membership, which is
    /// at least `earliest`, and later than that of its last known join or leave.
    pub(super) fn next_stamp(&self, node: &ChatNode, earliest: u64) -> u64 {
        self.members
            .get(node)
            .map_or(1, |member| member.stamp + 1)
            .max(earliest)
    }

    /// Replaces this node's sender key (PT-21).
    fn replace_key(&mut self, random: &mut Random, now: Now) {
        let created = UnixMillis(now.wall.0.max(self.key.created.0 + 1));
        self.key = ChannelKey::new(random.secret(), created);
        for member in self.members.values_mut() {
            member.key_sent = false;
        }
    }

    /// Arranges that a new or returning member is sent a key that opens no earlier text (PT-21).
    pub(super) fn prepare_key_for(&mut self, node: &ChatNode, random: &mut Random, now: Now) {
        if self.key.is_used() {
            self.replace_key(random, now);
        } else if let Some(member) = self.members.get_mut(node) {
            member.key_sent = false;
        }
    }

    /// Builds the JSON body of a message about this chat channel: the fields that identify the
    /// channel, plus the fields of `extra`.
    fn message_data(&self, name: &str, extra: Value) -> Object {
        let mut data = object(
            json!({"channel": name, "channel_id": self.id.to_string(), "closed": self.is_closed}),
        );
        data.extend(object(extra));
        data
    }
}

/// Returns the value to which later stamps are reduced (PT-13).
///
/// A cap that moves with the clock makes each repetition of a capped stamp look new. A closed
/// channel needs none, because no node can set the stamp of another.
const fn latest_stamp(is_closed: bool, now: Now) -> u64 {
    if is_closed {
        MAX_CLOSED_STAMP
    } else {
        now.wall.0.saturating_add(MAX_CLOCK_SKEW_MS)
    }
}

/// Returns the AEAD associated data of an encrypted chat message (PT-22).
pub(super) fn associated_data(channel: Guid, from: &ChatNode, time: &str) -> Vec<u8> {
    format!("{channel} {} {time}", from.id).into_bytes()
}

impl Ptpchat {
    // Requests from the host.

    /// Joins a channel, or creates it if it does not exist.
    ///
    /// In a closed channel, two nodes exchange texts once each has called [`admit`](Self::admit)
    /// for the other.
    ///
    /// # Errors
    ///
    /// - [`ChatError::InvalidLength`] if `name` is blank or longer than 64 bytes.
    /// - [`ChatError::AlreadyJoined`] if this node has joined a channel of that name.
    pub fn join(&mut self, now: Now, name: &str, is_closed: bool) -> Result<(), ChatError> {
        self.advance_time(now);
        if name.trim().is_empty() || name.len() > MAX_STRING_LEN {
            return Err(ChatError::InvalidLength);
        }
        if self.channels.contains_key(name) {
            return Err(ChatError::AlreadyJoined);
        }

        let mut channel = Channel {
            id: Guid::for_channel(name, is_closed),
            is_closed,
            members: BTreeMap::new(),
            key: ChannelKey::new(self.random.secret(), self.now.wall),
            next_announce: self.now.instant,
            last_announce: self.now.instant,
        };
        channel.apply_change(&self.local, self.now.wall.0, true, self.now);
        self.channels.insert(name.to_string(), channel);

        self.notify(PtpchatEvent::MembersChanged(
            name.into(),
            [self.local.clone()].into(),
        ));
        self.run_timers();
        Ok(())
    }

    /// Leaves a channel and notifies its members.
    ///
    /// # Errors
    ///
    /// Returns [`ChatError::NotJoined`] if this node has not joined the channel.
    pub fn leave(&mut self, now: Now, name: &str) -> Result<(), ChatError> {
        self.advance_time(now);
        let channel = self.channels.remove(name).ok_or(ChatError::NotJoined)?;
        self.join_requests.retain(|request| request.channel != name);

        let leave = channel.message_data(
            name,
            json!({"stamp": channel.next_stamp(&self.local, self.now.wall.0)}),
        );
        for to in channel.recipients(&self.local) {
            self.send_signed("LEAVE", to, leave.clone());
        }
        self.run_timers();
        Ok(())
    }

    /// Sends a text to each reachable member of a channel.
    ///
    /// Returns the recipient and the message id of each copy sent, which later
    /// [`PtpchatEvent::Acked`] and [`PtpchatEvent::Undelivered`] events refer to. The list is empty,
    /// and nothing is sent, if no member is reachable or the send queue has no room for all copies.
    ///
    /// # Errors
    ///
    /// - [`ChatError::NotJoined`] if this node has not joined the channel.
    /// - [`ChatError::InvalidLength`] if `text` is empty or longer than [`MAX_TEXT_LEN`] bytes.
    pub fn send_text(
        &mut self,
        now: Now,
        name: &str,
        text: &str,
    ) -> Result<Vec<(ChatNode, Guid)>, ChatError> {
        self.send_message(now, name, text, &[])
    }

    /// Like [`send_text`](Self::send_text), with attachments. If there are any, `text` may be
    /// empty.
    ///
    /// # Errors
    ///
    /// Also returns [`ChatError::AttachmentsTooLarge`] if there are more than
    /// [`MAX_ATTACHMENTS`](crate::MAX_ATTACHMENTS), or if their total size exceeds
    /// [`MAX_ATTACHMENT_BYTES`](crate::MAX_ATTACHMENT_BYTES).
    pub fn send_message(
        &mut self,
        now: Now,
        name: &str,
        text: &str,
        attachments: &[Attachment],
    ) -> Result<Vec<(ChatNode, Guid)>, ChatError> {
        self.advance_time(now);
        let channel = self.channels.get_mut(name).ok_or(ChatError::NotJoined)?;
        if (text.is_empty() && attachments.is_empty()) || text.len() > MAX_TEXT_LEN {
            return Err(ChatError::InvalidLength);
        }
        if !are_within_limits(attachments) {
            return Err(ChatError::AttachmentsTooLarge);
        }

        let time = format_timestamp(self.now.wall);
        let aad = associated_data(channel.id, &self.local, &time);
        let (text, attachments): (_, Vec<Value>) = if channel.is_closed {
            let (key, random) = (&mut channel.key, &mut self.random);
            let text = key.seal(text.as_bytes(), &aad, random);
            (
                text,
                attachments
                    .iter()
                    .map(|file| file.seal(key, &aad, random))
                    .collect(),
            )
        } else {
            (
                text.into(),
                attachments.iter().map(Attachment::to_json).collect(),
            )
        };
        let attachments = Some(attachments).filter(|list| !list.is_empty());
        let data = channel.message_data(
            name,
            json!({"timestamp": time, "message": to_base64(&text), "attachment": attachments}),
        );

        let queued_before = self.in_flight.len();
        let mut copies = Vec::new();
        for node in channel.reachable_members(&self.local) {
            let mut data = data.clone();
            data.insert(
                "recipient".into(),
                json!([{"node_id": self.config.transport.format_node_id(&node)}]),
            );
            let Some(id) = self.send_signed("MESSAGE", Some(node.clone()), data) else {
                // Nothing would report the missing copies, so take back the others (PT-17).
                self.in_flight.truncate(queued_before);
                return Ok(Vec::new());
            };
            copies.push((node, id));
        }

        for (to, id) in &copies {
            self.remember_copy(to.clone(), *id);
        }
        self.run_timers();
        Ok(copies)
    }

    // Periodic work.

    /// Applies joins and leaves to a chat channel, and updates which members are reachable. If
    /// those change, replaces this node's sender key as PT-21 requires.
    pub(super) fn update_members(&mut self, name: &str, changes: &[(ChatNode, u64, bool)]) {
        let Some(channel) = self.channels.get(name) else {
            return;
        };
        let nodes = channel
            .members
            .keys()
            .chain(changes.iter().map(|(node, ..)| node));
        let unreachable: BTreeSet<_> = nodes
            .filter(|node| self.routes_to(node).next().is_none())
            .cloned()
            .collect();

        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        let before = channel.reachable_members(&self.local);
        for (node, stamp, is_joined) in changes {
            // PT-13: this node is authoritative for its own membership, so it overrides a claim
            // that it left.
            let (stamp, is_joined) = if *node == self.local {
                (stamp + u64::from(!is_joined), true)
            } else {
                (*stamp, *is_joined)
            };
            channel.apply_change(node, stamp, is_joined, self.now);
        }

        for (node, member) in channel
            .members
            .iter_mut()
            .filter(|(node, _)| **node != self.local)
        {
            let is_new = member.stamp.abs_diff(self.now.wall.0) <= UNREACHABLE_GRACE_MS;
            member.is_unreachable = !is_new && unreachable.contains(node);
        }

        let after = channel.reachable_members(&self.local);
        if before.iter().any(|node| !after.contains(node)) {
            channel.replace_key(&mut self.random, self.now);
        }
        for node in after.iter().filter(|node| !before.contains(node)) {
            channel.prepare_key_for(node, &mut self.random, self.now);
            self.routes_expected_until = self.now.instant + ROUTE_CONVERGENCE_TIME;
        }
        if before != after {
            let members = [core::slice::from_ref(&self.local), &after].concat();
            self.notify(PtpchatEvent::MembersChanged(name.into(), members));
        }
    }

    /// Announces a channel: its member list in a CHANNEL, or only this node in a JOIN (PT-14).
    fn announce(&mut self, name: &str) {
        let now = self.now.instant;
        let interval = self.random_duration(ANNOUNCE_INTERVAL_MS);
        self.update_members(name, &[]);
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        channel.last_announce = now;
        channel.next_announce = now + interval;

        let list = |is_joined| {
            let entry = |(node, member): (&ChatNode, &Member)| {
                let id = self.config.transport.format_node_id(node);
                json!({"node_id": id, "name": &*node.name, "stamp": member.stamp})
            };
            channel
                .members
                .iter()
                .filter(|(_, member)| member.is_joined == is_joined)
                .map(entry)
                .collect::<Vec<_>>()
        };
        let lists = channel.message_data(name, json!({"members": list(true), "left": list(false)}));
        let join = channel.message_data(name, json!({"stamp": channel.members[&self.local].stamp}));

        // A node that has joined again may have a stamp that does not outrank its departure. It can
        // correct that only if it sees the departure in a list (PT-13).
        let has_departures = channel.members.values().any(|member| !member.is_joined);
        let needs_list = has_departures || !channel.reachable_members(&self.local).is_empty();

        // The list of a closed channel goes only to known members, so a JOIN has to find the rest.
        let floods_join = channel.is_closed || !needs_list;
        for to in channel.recipients(&self.local) {
            if to.is_none() && floods_join {
                self.send_signed("JOIN", None, join.clone());
            } else {
                self.send_signed("CHANNEL", to, lists.clone());
            }
        }
    }

    /// Schedules an early announcement of the member list of one channel, or of all channels if
    /// `only` is `None`.
    pub(super) fn schedule_announce(&mut self, only: Option<&str>) {
        let soon = self.now.instant + self.random_duration(TRIGGERED_ANNOUNCE_DELAY_MS);
        for (_, channel) in self
            .channels
            .iter_mut()
            .filter(|(name, _)| only.is_none_or(|only| only == *name))
        {
            channel.next_announce = channel
                .next_announce
                .min(soon.max(channel.last_announce + MIN_ANNOUNCE_INTERVAL));
        }
    }

    /// Announces the channel member lists that are due, and sends this node's encryption keys to
    /// members that lack them.
    pub(super) fn maintain_channels(&mut self) {
        if self.certificates.len() > MAX_CERTIFICATES {
            self.certificates.clear();
        }

        let names: Vec<String> = self.channels.keys().cloned().collect();
        for name in names {
            if self.channels[&name].next_announce <= self.now.instant {
                self.announce(&name);
            }
            self.distribute_key(&name);
        }
    }

    /// Sends this node's key for a closed channel to the members that lack it (PT-21).
    fn distribute_key(&mut self, name: &str) {
        let channel = &self.channels[name];
        if !channel.is_closed {
            return;
        }

        let mut without_key = channel.reachable_members(&self.local);
        without_key.retain(|node| {
            !channel.members[node].key_sent && self.routes_to(node).next().is_some()
        });

        for node in without_key {
            let Some(certificate) = self.certificate_or_request(&node) else {
                continue;
            };
            let Some(channel) = self.channels.get_mut(name) else {
                return;
            };

            channel.members.entry(node.clone()).or_default().key_sent = true;
            let key = self
                .keys
                .wrap_key(&channel.key, &certificate, &mut self.random)
                .unwrap_or_default();
            let to = self.config.transport.format_node_id(&node);
            let data = channel.message_data(
                name,
                json!({"recipient_id": to, "cipher": CIPHER, "key": to_base64(&key)}),
            );
            self.send_signed("KEY", Some(node), data);
        }
    }

    // Certificates.

    /// Returns the certificate of `node`. If it is not cached, requests it and returns `None`.
    fn certificate_or_request(&mut self, node: &ChatNode) -> Option<ChatCertificate> {
        let now = self.now.instant;
        match self.certificates.get(&node.id) {
            Some(Ok(certificate)) => return Some(certificate.clone()),
            Some(Err(requested_at)) if now.since(*requested_at) < CERTIFICATE_RETRY_INTERVAL => {
                return None;
            }
            _ => self.certificates.insert(node.id, Err(now)),
        };
        self.send_signed("GETCERTIFICATE", Some(node.clone()), Object::new());
        None
    }

    /// Verifies and caches the certificate of `from`, unless one is already cached (PT-18).
    pub(super) fn store_certificate(
        &mut self,
        from: &ChatNode,
        bytes: Vec<u8>,
    ) -> Result<(), MessageError> {
        if !self.certificates.get(&from.id).is_some_and(Result::is_ok) {
            let new =
                ChatCertificate::decode(bytes, &*self.keys.crypto).filter(|new| new.node == *from);
            self.certificates
                .insert(from.id, Ok(new.ok_or(MessageError::AuthenticationFailed)?));
        }
        Ok(())
    }

    // Received messages.

    /// Handles a message about a channel.
    ///
    /// Returns `Ok(false)` if the message cannot be processed yet, because the sender's
    /// certificate, encryption key or channel membership is not known. The message is then not
    /// acknowledged, and will be retransmitted.
    pub(super) fn handle_channel_message(
        &mut self,
        from: &ChatNode,
        message: &Message,
    ) -> Result<bool, MessageError> {
        let name = message.required_field("channel", |name| {
            parse_short_string(name).filter(|name| !name.trim().is_empty())
        })?;
        let id = message.required_field("channel_id", parse_guid)?;
        let is_closed = message.optional_field("closed", Value::as_bool)? == Some(true);
        if let Some(cipher) = message
            .optional_field("cipher", parse_short_string)?
            .filter(|cipher| cipher != CIPHER)
        {
            return Err(MessageError::UnsupportedCipher(cipher));
        }

        let changes = self.parse_member_changes(from, message, is_closed)?;
        if self
            .channels
            .get(&name)
            .is_none_or(|channel| channel.is_closed != is_closed)
        {
            trace!(%from, verb = message.verb, "ignoring message for a channel that is not joined");
            if matches!(message.verb, "JOIN" | "CHANNEL") {
                let members = changes.iter().filter(|(.., is_joined)| *is_joined).count();
                self.directory
                    .record(self.now.instant, &name, is_closed, members);
            }

            // PT-13: correct a list that wrongly includes this node. A forged list must not obtain
            // a signed LEAVE with a future stamp, which could be replayed after this node joins.
            let own_entry = changes.iter().find(|(node, ..)| *node == self.local);
            if let Some((_, stamp, true)) = own_entry
                && self.authenticate(from, message, is_closed)?.is_some()
            {
                let stamp = self.now.wall.0.max(stamp + 1);
                let leave = json!({
                    "channel": name,
                    "channel_id": id.to_string(),
                    "closed": is_closed,
                    "stamp": stamp,
                });
                self.send_signed("LEAVE", Some(from.clone()), object(leave));
            }
            return Ok(true);
        }

        let Some(from) = &self.authenticate(from, message, is_closed)? else {
            return Ok(false);
        };

        if matches!(message.verb, "JOIN" | "CHANNEL" | "LEAVE") {
            if is_closed {
                self.handle_closed_announcement(&name, id, from, &changes);
            } else {
                self.merge_members(&name, id, message.verb, &changes);
            }
            return Ok(true);
        }

        // PT-17: texts and keys are accepted only from members.
        let Some(channel) = self.channels.get_mut(&name) else {
            return Ok(true);
        };
        let member = channel.members.get_mut(from);
        let Some(member) = member.filter(|member| member.is_joined) else {
            return Ok(false);
        };
        match message.verb {
            "GETKEY" => member.key_sent = false,
            "KEY" => {
                let key = self
                    .keys
                    .unwrap_key(&message.required_field("key", parse_base64)?)
                    .ok_or(MessageError::AuthenticationFailed)?;
                member.add_key(key);
            }
            "MESSAGE" => {
                let time = message
                    .optional_field("timestamp", parse_short_string)?
                    .unwrap_or_default();
                let parse_text = if message.data.contains_key("signature") {
                    parse_base64
                } else {
                    parse_unsigned_text
                };
                let mut text = message.required_field("message", |text| {
                    parse_text(text).filter(|text| text.len() <= MAX_MESSAGE_LEN)
                })?;
                let mut attachments = parse_attachments(message)?;

                if is_closed {
                    let aad = associated_data(id, from, &time);
                    let mut keys = member.keys.iter_mut().rev();
                    let Some((opened, key)) =
                        keys.find_map(|key| Some((key.open(&text, &aad)?, key)))
                    else {
                        // PT-22: request the sender's current key, and await the retransmission.
                        let request = channel.message_data(&name, Value::Null);
                        self.send_signed("GETKEY", Some(from.clone()), request);
                        return Ok(false);
                    };
                    text = opened;
                    let opened = attachments.iter().map(|sealed| sealed.open(key, &aad));
                    attachments = opened
                        .collect::<Option<_>>()
                        .ok_or(MessageError::AuthenticationFailed)?;
                }
                if !are_within_limits(&attachments) {
                    return Err(MessageError::InvalidField("attachment"));
                }

                self.notify(PtpchatEvent::Message {
                    channel: name,
                    from: from.clone(),
                    text: String::from_utf8_lossy(&text).into_owned(),
                    time,
                    attachments,
                });
            }
            _ => return Err(MessageError::InvalidField("msg_type")),
        }
        Ok(true)
    }

    /// Verifies the signature of a channel message, and returns its sender with the certified name.
    /// Returns `Ok(None)` if the certificate had to be requested.
    fn authenticate(
        &mut self,
        from: &ChatNode,
        message: &Message,
        is_closed: bool,
    ) -> Result<Option<ChatNode>, MessageError> {
        if let Some(certificate) = message.optional_field("certificate", parse_base64)? {
            self.store_certificate(from, certificate)?;
        }

        let certificate = self
            .certificates
            .get(&from.id)
            .and_then(|known| known.as_ref().ok());
        match certificate {
            Some(known) if known.verify_message(message, &*self.keys.crypto) => {
                Ok(Some(known.node.clone()))
            }
            None if message.data.contains_key("signature") => {
                self.certificate_or_request(from);
                Ok(None)
            }
            // PT-19: the reference client does not sign its messages.
            None if !is_closed => Ok(Some(from.clone())),
            _ => Err(MessageError::AuthenticationFailed),
        }
    }

    /// Returns the channel membership changes in a message, each as the node, the timestamp, and
    /// whether the node joined or left.
    fn parse_member_changes(
        &self,
        from: &ChatNode,
        message: &Message,
        is_closed: bool,
    ) -> Result<Vec<(ChatNode, u64, bool)>, MessageError> {
        let latest = latest_stamp(is_closed, self.now);
        let stamp = |value: Option<&Value>| {
            value
                .map_or(Some(self.now.wall.0), Value::as_u64)
                .map(|stamp| stamp.min(latest))
        };

        let read = |field, is_joined| {
            let entry =
                |entry: &Value| Some((parse_node(entry)?, stamp(entry.get("stamp"))?, is_joined));
            message.required_field(field, |list| {
                list.as_array()
                    .filter(|list| list.len() <= MAX_MEMBERS)?
                    .iter()
                    .map(entry)
                    .collect()
            })
        };

        match message.verb {
            "CHANNEL" if message.data.contains_key("left") => {
                Ok([read("members", true)?, read("left", false)?].concat())
            }
            "CHANNEL" => read("members", true),
            "JOIN" | "LEAVE" => {
                let stamp =
                    stamp(message.data.get("stamp")).ok_or(MessageError::InvalidField("stamp"))?;
                Ok([(from.clone(), stamp, message.verb == "JOIN")].into())
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Merges a received member list of an open channel into the local one, and reschedules this
    /// node's next announcement of the list. If the lists have different channel ids, the smaller
    /// id is kept (PT-15).
    fn merge_members(
        &mut self,
        name: &str,
        id: Guid,
        verb: &str,
        changes: &[(ChatNode, u64, bool)],
    ) {
        self.update_members(name, changes);
        let next = self.now.instant + self.random_duration(ANNOUNCE_INTERVAL_MS);
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        channel.id = channel.id.min(id);

        let listed = || changes.iter().filter(|(.., is_joined)| *is_joined);
        let is_listed = |node: &ChatNode| listed().any(|(listed, ..)| listed == node);
        // PT-14: a complete announcement suppresses this node's own; an incomplete one triggers it.
        let is_complete = listed().all(|(node, ..)| channel.member(node).is_some())
            && is_listed(&self.local)
            && channel.reachable_members(&self.local).iter().all(is_listed);

        // Full lists may differ for good, since each node evicts for itself. So a node corrects
        // only its own absence, and only while there is a former or unreachable member to replace.
        let is_full = channel.members.len() >= MAX_MEMBERS;
        let has_room = channel.reachable_members(&self.local).len() + 1 < MAX_MEMBERS;
        let is_left_out = has_room && !is_listed(&self.local);
        let is_acceptable = is_complete || (is_full && !is_left_out);

        if verb == "CHANNEL" && channel.id == id && is_acceptable {
            channel.next_announce = next;
        } else {
            self.schedule_announce(Some(name));
        }
    }
}

//! Channels: who is in, who can read, and what is said.
//!
//! Who is in an open channel is hearsay, as in the original. Into a closed one each node is let by a member, and texts are sealed.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use serde_json::{Value, json};

use super::ids::{ChatNode, Guid};
use super::keys::{CIPHER, ChannelKey, ChatCertificate};
use super::message::{
    MAX_STRING_LEN, MAX_TTL, Message, Object, format_timestamp, object, parse_base64, parse_guid,
    parse_node, parse_short_string, to_base64,
};
use super::{ChatError, MAX_TEXT_LEN, MessageError, Ptpchat, PtpchatEvent};
use interbot::{Instant, Now, UnixMillis};

/// Nodes that are or were in one channel: their list fits the 8,192 bytes that the original's server reads.
pub(super) const MAX_MEMBERS: usize = 48;
/// Keys of one member: what it said before a change may still be under way.
const MAX_KEYS_PER_MEMBER: usize = 3;
/// Certificates that are kept. With more all are asked for again.
const MAX_CERTIFICATES: usize = 2_048;
/// A channel is announced when nobody did it for so long, in milliseconds, as in the draft.
const ANNOUNCE_INTERVAL_MS: [u64; 2] = [50_000, 60_000];
/// News of a channel are announced so soon, in milliseconds, unless somebody else does it first, and at most once a second.
const TRIGGERED_ANNOUNCE_DELAY_MS: [u64; 2] = [100, 500];
const MIN_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node asks for one certificate.
const CERTIFICATE_RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Who joined so long ago, in milliseconds, and cannot be reached is away: ways are found sooner.
const UNREACHABLE_GRACE_MS: u64 = 1_000 * MAX_TTL as u64;
/// How far another clock may be ahead, in milliseconds: later stamps count as this one.
const MAX_CLOCK_SKEW_MS: u64 = 24 * 3_600_000;

/// A channel that this node is in.
pub(super) struct Channel {
    pub(super) id: Guid,
    is_closed: bool,
    pub(super) members: BTreeMap<ChatNode, Member>,
    /// With what this node seals its texts.
    pub(super) key: ChannelKey,
    pub(super) next_announce: Instant,
    last_announce: Instant,
}

/// Somebody who is or was in a channel.
#[derive(Default)]
pub(super) struct Member {
    /// When it came or went, in milliseconds since 1970. The newest word holds, so that an old list brings nobody back.
    stamp: u64,
    is_joined: bool,
    /// Nobody has a way to it. It is sent nothing, and is back as soon as there is one.
    is_unreachable: bool,
    /// With what it seals its texts, the newest last.
    pub(super) keys: VecDeque<ChannelKey>,
    /// Whether it was sent this node's key.
    key_sent: bool,
}

impl Channel {
    /// Notes that somebody came or went, unless newer word is known.
    fn apply_change(&mut self, node: &ChatNode, stamp: u64, is_joined: bool, now: Now) {
        let stamp = stamp.min(now.wall.0.saturating_add(MAX_CLOCK_SKEW_MS));
        if !self.members.contains_key(node) && self.members.len() >= MAX_MEMBERS {
            let absent = self
                .members
                .iter()
                .filter(|(_, it)| !it.is_joined || it.is_unreachable);
            let absent = absent
                .min_by_key(|(_, it)| (it.is_joined, it.stamp))
                .map(|(node, _)| node.clone());
            let Some(absent) = absent else { return };
            self.members.remove(&absent);
        }
        let member = self.members.entry(node.clone()).or_default();
        if stamp > member.stamp || stamp == member.stamp && !is_joined {
            (member.stamp, member.is_joined) = (stamp, is_joined);
        }
    }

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

    /// To whom news of the channel go: to all, but of a closed one to each who is in.
    fn recipients(&self, local: &ChatNode) -> Vec<Option<ChatNode>> {
        let others = self
            .reachable_members(local)
            .into_iter()
            .map(Some)
            .collect::<Vec<_>>();
        if self.is_closed && !others.is_empty() {
            others
        } else {
            [None].into()
        }
    }

    /// A stamp that holds against what is known of a node.
    fn next_stamp(&self, node: &ChatNode, now: Now) -> u64 {
        self.members
            .get(node)
            .map_or(0, |member| member.stamp + 1)
            .max(now.wall.0)
    }

    /// What every message about the channel says, and something more.
    fn message_data(&self, name: &str, extra: Value) -> Object {
        let mut data = object(
            json!({"channel": name, "channel_id": self.id.to_string(), "closed": self.is_closed}),
        );
        data.extend(object(extra));
        data
    }
}

/// To what a sealed text belongs.
pub(super) fn associated_data(channel: Guid, from: &ChatNode, time: &str) -> Vec<u8> {
    format!("{channel} {} {time}", from.id).into_bytes()
}

impl Ptpchat {
    // ---- what the host wants ----

    /// Joins a channel, or founds it when there is none. Into a closed one somebody has to let this node, or it lets others in.
    ///
    /// # Errors
    /// [`ChatError::Length`], [`ChatError::AlreadyJoined`].
    pub fn join(&mut self, now: Now, name: &str, is_closed: bool) -> Result<(), ChatError> {
        self.advance_time(now);
        if name.trim().is_empty() || name.len() > MAX_STRING_LEN {
            return Err(ChatError::InvalidLength);
        }
        if self.channels.contains_key(name) {
            return Err(ChatError::AlreadyJoined);
        }
        let (id, created_at) = (self.new_id(), self.now.instant);
        let (members, key) = (
            BTreeMap::new(),
            ChannelKey::new(self.random.secret(), self.now.wall),
        );
        let mut channel = Channel {
            id,
            is_closed,
            members,
            key,
            next_announce: created_at,
            last_announce: created_at,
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

    /// Leaves a channel.
    ///
    /// # Errors
    /// [`ChatError::NotJoined`].
    pub fn leave(&mut self, now: Now, name: &str) -> Result<(), ChatError> {
        self.advance_time(now);
        let channel = self.channels.remove(name).ok_or(ChatError::NotJoined)?;
        let leave = channel.message_data(
            name,
            json!({"stamp": channel.next_stamp(&self.local, self.now)}),
        );
        for to in channel.recipients(&self.local) {
            self.send_signed("LEAVE", to, leave.clone());
        }
        self.run_timers();
        Ok(())
    }

    /// Lets a node into a closed channel, and whoever it lets in.
    ///
    /// # Errors
    /// [`ChatError::NotJoined`].
    pub fn admit(&mut self, now: Now, name: &str, node: &ChatNode) -> Result<(), ChatError> {
        self.advance_time(now);
        let channel = self
            .channels
            .get(name)
            .filter(|channel| channel.is_closed)
            .ok_or(ChatError::NotJoined)?;
        if !channel.reachable_members(&self.local).contains(node) {
            let change = (node.clone(), channel.next_stamp(node, self.now), true);
            self.update_members(name, &[change]);
            self.schedule_announce(Some(name));
        }
        self.run_timers();
        Ok(())
    }

    /// Says something to all others in a channel, or to fewer when too much is under way. Returns who they are and the ids of their
    /// copies, which [`PtpchatEvent::Acked`] and [`PtpchatEvent::Undelivered`] name.
    ///
    /// # Errors
    /// [`ChatError::NotJoined`], [`ChatError::Length`].
    pub fn send_text(
        &mut self,
        now: Now,
        name: &str,
        text: &str,
    ) -> Result<Vec<(ChatNode, Guid)>, ChatError> {
        self.advance_time(now);
        let channel = self.channels.get_mut(name).ok_or(ChatError::NotJoined)?;
        if text.is_empty() || text.len() > MAX_TEXT_LEN {
            return Err(ChatError::InvalidLength);
        }
        let time = format_timestamp(self.now.wall);
        let aad = associated_data(channel.id, &self.local, &time);
        let text = if channel.is_closed {
            channel.key.seal(text, &aad, &mut self.random)
        } else {
            text.into()
        };
        let data = channel.message_data(
            name,
            json!({"timestamp": time, "message": to_base64(&text), "attachment": null}),
        );
        let mut copies = Vec::new();
        for node in channel.reachable_members(&self.local) {
            let mut data = data.clone();
            data.insert(
                "recipient".into(),
                json!([{"node_id": self.config.transport.format_node_id(&node)}]),
            );
            if let Some(id) = self.send_signed("MESSAGE", Some(node.clone()), data) {
                self.mark_seen((self.local.id, id, None));
                copies.push((node, id));
            }
        }
        self.run_timers();
        Ok(copies)
    }

    // ---- what is due ----

    /// Notes who came and who went, and who is away. After somebody went, the others get a new key.
    fn update_members(&mut self, name: &str, changes: &[(ChatNode, u64, bool)]) {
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
            // Only this node knows whether it is in: what others say is outbid.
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
            member.is_unreachable =
                member.stamp + UNREACHABLE_GRACE_MS < self.now.wall.0 && unreachable.contains(node);
        }
        let after = channel.reachable_members(&self.local);
        if before.iter().any(|node| !after.contains(node)) {
            let created = UnixMillis(self.now.wall.0.max(channel.key.created.0 + 1));
            channel.key = ChannelKey::new(self.random.secret(), created);
            channel
                .members
                .values_mut()
                .for_each(|member| member.key_sent = false);
        }
        if before != after {
            let members = [core::slice::from_ref(&self.local), &after].concat();
            self.notify(PtpchatEvent::MembersChanged(name.into(), members));
        }
    }

    /// Says who is in a channel. Who is alone asks whether there are others.
    fn announce(&mut self, name: &str) {
        let (now, interval) = (self.now.instant, self.random_duration(ANNOUNCE_INTERVAL_MS));
        self.update_members(name, &[]);
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        (channel.last_announce, channel.next_announce) = (now, now + interval);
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
        let (verb, extra) = if channel.reachable_members(&self.local).is_empty() {
            ("JOIN", json!({"stamp": channel.members[&self.local].stamp}))
        } else {
            (
                "CHANNEL",
                json!({"members": list(true), "left": list(false)}),
            )
        };
        let data = channel.message_data(name, extra);
        for to in channel.recipients(&self.local) {
            self.send_signed(verb, to, data.clone());
        }
    }

    /// Has channels announced soon, because of newcomers or news.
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

    /// Announces channels, and sends this node's key to all who are in a closed one and do not have it.
    pub(super) fn maintain_channels(&mut self) {
        if self.certificates.len() > MAX_CERTIFICATES {
            self.certificates.clear();
        }
        let names: Vec<String> = self.channels.keys().cloned().collect();
        for name in names {
            if self.channels[&name].next_announce <= self.now.instant {
                self.announce(&name);
            }
            let channel = &self.channels[&name];
            let mut without_key = if channel.is_closed {
                channel.reachable_members(&self.local)
            } else {
                Vec::new()
            };
            without_key.retain(|node| {
                !channel.members[node].key_sent && self.routes_to(node).next().is_some()
            });
            for node in without_key {
                let (Some(certificate), Some(channel)) = (
                    self.certificate_or_request(&node),
                    self.channels.get_mut(&name),
                ) else {
                    continue;
                };
                channel.members.entry(node.clone()).or_default().key_sent = true;
                let key = self
                    .keys
                    .wrap_key(&channel.key, &certificate, &mut self.random)
                    .unwrap_or_default();
                let (to, key) = (self.config.transport.format_node_id(&node), to_base64(&key));
                let key = channel.message_data(
                    &name,
                    json!({"recipient_id": to, "cipher": CIPHER, "key": key}),
                );
                self.send_signed("KEY", Some(node), key);
            }
        }
    }

    // ---- certificates ----

    /// A node's certificate; it is asked for when it is not here.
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

    /// Keeps the first certificate of a node.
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

    // ---- what others say ----

    /// Takes a message about a channel. False when something else has to come first: the message will come again.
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
        let changes = self.parse_member_changes(from, message)?;
        let is_listed = changes
            .iter()
            .any(|(node, _, is_joined)| *is_joined && *node == self.local);
        if self
            .channels
            .get(&name)
            .is_none_or(|channel| channel.is_closed != is_closed)
        {
            if is_listed {
                let stamp = changes
                    .iter()
                    .map(|(_, stamp, _)| stamp + 1)
                    .fold(self.now.wall.0, u64::max);
                let leave = json!({"channel": name, "channel_id": id.to_string(), "closed": is_closed, "stamp": stamp});
                self.send_signed("LEAVE", Some(from.clone()), object(leave));
            }
            return Ok(true);
        }
        message
            .optional_field("certificate", parse_base64)?
            .map_or(Ok(()), |it| self.store_certificate(from, it))?;
        let certificate = self
            .certificates
            .get(&from.id)
            .and_then(|known| known.as_ref().ok());
        let is_signed = message.data.contains_key("signature");
        let from = match certificate {
            Some(known) if known.verify_message(message, &*self.keys.crypto) => &known.node.clone(),
            None if is_signed => {
                self.certificate_or_request(from);
                return Ok(false);
            }
            // A program of the original's signs nothing.
            None if !is_closed => from,
            _ => return Err(MessageError::AuthenticationFailed),
        };
        let Some(channel) = self.channels.get_mut(&name) else {
            return Ok(true);
        };
        let is_invited = is_listed
            && channel
                .members
                .iter()
                .all(|(node, it)| !it.is_joined || *node == self.local);
        let member = channel
            .members
            .get_mut(from)
            .filter(|member| member.is_joined);
        if matches!(message.verb, "JOIN" | "CHANNEL" | "LEAVE") {
            match member {
                None if is_closed && !is_invited => {
                    self.notify(PtpchatEvent::JoinRequested(name, from.clone()))
                }
                _ => self.merge_members(&name, id, message.verb, &changes),
            }
            return Ok(true);
        }
        let Some(member) = member else {
            return Ok(false);
        };
        match message.verb {
            "GETKEY" => member.key_sent = false,
            "KEY" => {
                let key = self
                    .keys
                    .unwrap_key(&message.required_field("key", parse_base64)?)
                    .ok_or(MessageError::AuthenticationFailed)?;
                if member
                    .keys
                    .back()
                    .is_none_or(|newest| newest.created < key.created)
                {
                    member.keys.push_back(key);
                    member
                        .keys
                        .drain(..member.keys.len().saturating_sub(MAX_KEYS_PER_MEMBER));
                }
            }
            "MESSAGE" => {
                let time = message
                    .optional_field("timestamp", parse_short_string)?
                    .unwrap_or_default();
                let plain = |text: &Value| Some(text.as_str()?.as_bytes().to_vec());
                let mut text = message
                    .required_field("message", if is_signed { parse_base64 } else { plain })?;
                if is_closed {
                    let aad = associated_data(id, from, &time);
                    let Some(opened) = member.keys.iter_mut().find_map(|key| key.open(&text, &aad))
                    else {
                        let request = channel.message_data(&name, Value::Null);
                        self.send_signed("GETKEY", Some(from.clone()), request);
                        return Ok(false);
                    };
                    text = opened;
                }
                let (from, text) = (from.clone(), String::from_utf8_lossy(&text).into_owned());
                self.notify(PtpchatEvent::Message {
                    channel: name,
                    from,
                    text,
                    time,
                });
            }
            _ => return Err(MessageError::InvalidField("msg_type")),
        }
        Ok(true)
    }

    /// Who came and who went when, as a message says.
    fn parse_member_changes(
        &self,
        from: &ChatNode,
        message: &Message,
    ) -> Result<Vec<(ChatNode, u64, bool)>, MessageError> {
        let latest = self.now.wall.0.saturating_add(MAX_CLOCK_SKEW_MS);
        let stamp = |value: Option<&Value>| {
            value
                .map_or(Some(self.now.wall.0), Value::as_u64)
                .map(|it| it.min(latest))
        };
        let read = |field, is_joined| {
            let entry = |it: &Value| Some((parse_node(it)?, stamp(it.get("stamp"))?, is_joined));
            message.required_field(field, |all| {
                all.as_array()
                    .filter(|all| all.len() <= MAX_MEMBERS)?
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

    /// Takes over who came and who went. When two channels of one name meet, the smaller id stays.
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
        let is_joined = |node| {
            channel
                .members
                .get(node)
                .is_some_and(|member| member.is_joined)
        };
        let is_listed = |node: &ChatNode| listed().any(|(listed, ..)| listed == node);
        let is_complete = listed().all(|(node, ..)| is_joined(node))
            && is_listed(&self.local)
            && channel.reachable_members(&self.local).iter().all(is_listed);
        if verb == "CHANNEL"
            && channel.id == id
            && (is_complete || channel.members.len() >= MAX_MEMBERS)
        {
            channel.next_announce = next;
        } else {
            self.schedule_announce(Some(name));
        }
    }
}

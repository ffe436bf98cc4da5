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
    MAX_TTL, MAX_WORDS, Message, Object, base64, guid, node, object, to_base64, utc, words,
};
use super::{ChatError, ChatRefusal, MAX_TEXT, Ptpchat, PtpchatEvent};
use interbot::{Instant, Now, UnixMillis};

/// Nodes that are or were in one channel: their list fits the 8,192 bytes that the original's server reads.
pub(super) const MAX_MEMBERS: usize = 48;
/// Keys of one member: what it said before a change may still be under way.
const MAX_KEYS: usize = 3;
/// Certificates that are kept. With more all are asked for again.
const MAX_CERTIFICATES: usize = 2_048;
/// A channel is announced when nobody did it for so long, in milliseconds, as in the draft.
const ANNOUNCE: [u64; 2] = [50_000, 60_000];
/// News of a channel are announced so soon, in milliseconds, unless somebody else does it first, and at most once a second.
const SOON: [u64; 2] = [100, 500];
const APART: Duration = Duration::from_secs(1);
/// How often a node asks for one certificate.
const ASK: Duration = Duration::from_secs(3);
/// Who joined so long ago, in milliseconds, and cannot be reached is away: ways are found sooner.
const ABSENCE: u64 = 1_000 * MAX_TTL as u64;
/// How far another clock may be ahead, in milliseconds: later stamps count as this one.
const MAX_AHEAD: u64 = 24 * 3_600_000;

/// A channel that this node is in.
pub(super) struct Channel {
    pub(super) id: Guid,
    is_closed: bool,
    pub(super) members: BTreeMap<ChatNode, Member>,
    /// With what this node seals its texts.
    pub(super) key: ChannelKey,
    pub(super) announce_at: Instant,
    announced_at: Instant,
}

/// Somebody who is or was in a channel.
#[derive(Default)]
pub(super) struct Member {
    /// When it came or went, in milliseconds since 1970. The newest word holds, so that an old list brings nobody back.
    stamp: u64,
    is_in: bool,
    /// Nobody has a way to it. It is sent nothing, and is back as soon as there is one.
    is_away: bool,
    /// With what it seals its texts, the newest last.
    pub(super) keys: VecDeque<ChannelKey>,
    /// Whether it was sent this node's key.
    has_key: bool,
}

impl Channel {
    /// Notes that somebody came or went, unless newer word is known.
    fn note(&mut self, node: &ChatNode, stamp: u64, is_in: bool, now: Now) {
        let stamp = stamp.min(now.wall.0.saturating_add(MAX_AHEAD));
        if !self.members.contains_key(node) && self.members.len() >= MAX_MEMBERS {
            let absent = self
                .members
                .iter()
                .filter(|(_, it)| !it.is_in || it.is_away);
            let absent = absent
                .min_by_key(|(_, it)| (it.is_in, it.stamp))
                .map(|(node, _)| node.clone());
            let Some(absent) = absent else { return };
            self.members.remove(&absent);
        }
        let member = self.members.entry(node.clone()).or_default();
        if stamp > member.stamp || stamp == member.stamp && !is_in {
            (member.stamp, member.is_in) = (stamp, is_in);
        }
    }

    pub(super) fn others(&self, own: &ChatNode) -> Vec<ChatNode> {
        let is_there = |(node, it): &(&ChatNode, &Member)| it.is_in && !it.is_away && *node != own;
        self.members
            .iter()
            .filter(is_there)
            .map(|(node, _)| node.clone())
            .collect()
    }

    /// To whom news of the channel go: to all, but of a closed one to each who is in.
    fn audience(&self, own: &ChatNode) -> Vec<Option<ChatNode>> {
        let others = self.others(own).into_iter().map(Some).collect::<Vec<_>>();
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
    fn data(&self, name: &str, more: Value) -> Object {
        let mut data = object(
            json!({"channel": name, "channel_id": self.id.to_string(), "closed": self.is_closed}),
        );
        data.extend(object(more));
        data
    }
}

/// To what a sealed text belongs.
pub(super) fn about(channel: Guid, from: &ChatNode, time: &str) -> Vec<u8> {
    format!("{channel} {} {time}", from.id).into_bytes()
}

impl Ptpchat {
    // ---- what the host wants ----

    /// Joins a channel, or founds it when there is none. Into a closed one somebody has to let this node, or it lets others in.
    ///
    /// # Errors
    /// [`ChatError::Length`], [`ChatError::Joined`].
    pub fn join(&mut self, now: Now, name: &str, is_closed: bool) -> Result<(), ChatError> {
        self.tell_time(now);
        if name.trim().is_empty() || name.len() > MAX_WORDS {
            return Err(ChatError::Length);
        }
        if self.channels.contains_key(name) {
            return Err(ChatError::Joined);
        }
        let (id, at) = (self.new_id(), self.now.instant);
        let (members, key) = (
            BTreeMap::new(),
            ChannelKey::new(self.random.secret(), self.now.wall),
        );
        let mut channel = Channel {
            id,
            is_closed,
            members,
            key,
            announce_at: at,
            announced_at: at,
        };
        channel.note(&self.own, self.now.wall.0, true, self.now);
        self.channels.insert(name.to_string(), channel);
        self.notify(PtpchatEvent::Channel(
            name.into(),
            [self.own.clone()].into(),
        ));
        self.settle();
        Ok(())
    }

    /// Leaves a channel.
    ///
    /// # Errors
    /// [`ChatError::NotJoined`].
    pub fn leave(&mut self, now: Now, name: &str) -> Result<(), ChatError> {
        self.tell_time(now);
        let channel = self.channels.remove(name).ok_or(ChatError::NotJoined)?;
        let leave = channel.data(
            name,
            json!({"stamp": channel.next_stamp(&self.own, self.now)}),
        );
        for to in channel.audience(&self.own) {
            self.post("LEAVE", to, leave.clone());
        }
        self.settle();
        Ok(())
    }

    /// Lets a node into a closed channel, and whoever it lets in.
    ///
    /// # Errors
    /// [`ChatError::NotJoined`].
    pub fn admit(&mut self, now: Now, name: &str, node: &ChatNode) -> Result<(), ChatError> {
        self.tell_time(now);
        let channel = self
            .channels
            .get(name)
            .filter(|channel| channel.is_closed)
            .ok_or(ChatError::NotJoined)?;
        if !channel.others(&self.own).contains(node) {
            let change = (node.clone(), channel.next_stamp(node, self.now), true);
            self.note_members(name, &[change]);
            self.announce_soon(Some(name));
        }
        self.settle();
        Ok(())
    }

    /// Says something to all others in a channel, or to fewer when too much is under way. Returns who they are and the ids of their
    /// copies, which [`PtpchatEvent::Acked`] and [`PtpchatEvent::Undelivered`] name.
    ///
    /// # Errors
    /// [`ChatError::NotJoined`], [`ChatError::Length`].
    pub fn say(
        &mut self,
        now: Now,
        name: &str,
        text: &str,
    ) -> Result<Vec<(ChatNode, Guid)>, ChatError> {
        self.tell_time(now);
        let channel = self.channels.get_mut(name).ok_or(ChatError::NotJoined)?;
        if text.is_empty() || text.len() > MAX_TEXT {
            return Err(ChatError::Length);
        }
        let time = utc(self.now.wall);
        let about = about(channel.id, &self.own, &time);
        let text = if channel.is_closed {
            channel.key.seal(text, &about, &mut self.random)
        } else {
            text.into()
        };
        let say = channel.data(
            name,
            json!({"timestamp": time, "message": to_base64(&text), "attachment": null}),
        );
        let mut copies = Vec::new();
        for node in channel.others(&self.own) {
            let mut say = say.clone();
            say.insert(
                "recipient".into(),
                json!([{"node_id": self.config.transport.id_of(&node)}]),
            );
            if let Some(id) = self.post("MESSAGE", Some(node.clone()), say) {
                self.remember((self.own.id, id, None));
                copies.push((node, id));
            }
        }
        self.settle();
        Ok(copies)
    }

    // ---- what is due ----

    /// Notes who came and who went, and who is away. After somebody went, the others get a new key.
    fn note_members(&mut self, name: &str, changes: &[(ChatNode, u64, bool)]) {
        let Some(channel) = self.channels.get(name) else {
            return;
        };
        let nodes = channel
            .members
            .keys()
            .chain(changes.iter().map(|(node, ..)| node));
        let lost: BTreeSet<_> = nodes
            .filter(|node| self.ways(node).next().is_none())
            .cloned()
            .collect();
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        let before = channel.others(&self.own);
        for (node, stamp, is_in) in changes {
            // Only this node knows whether it is in: what others say is outbid.
            let (stamp, is_in) = if *node == self.own {
                (stamp + u64::from(!is_in), true)
            } else {
                (*stamp, *is_in)
            };
            channel.note(node, stamp, is_in, self.now);
        }
        for (node, member) in channel
            .members
            .iter_mut()
            .filter(|(node, _)| **node != self.own)
        {
            member.is_away = member.stamp + ABSENCE < self.now.wall.0 && lost.contains(node);
        }
        let after = channel.others(&self.own);
        if before.iter().any(|node| !after.contains(node)) {
            let created = UnixMillis(self.now.wall.0.max(channel.key.created.0 + 1));
            channel.key = ChannelKey::new(self.random.secret(), created);
            channel
                .members
                .values_mut()
                .for_each(|member| member.has_key = false);
        }
        if before != after {
            let members = [core::slice::from_ref(&self.own), &after].concat();
            self.notify(PtpchatEvent::Channel(name.into(), members));
        }
    }

    /// Says who is in a channel. Who is alone asks whether there are others.
    fn announce(&mut self, name: &str) {
        let (now, pause) = (self.now.instant, self.between(ANNOUNCE));
        self.note_members(name, &[]);
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        (channel.announced_at, channel.announce_at) = (now, now + pause);
        let list = |is_in| {
            let entry = |(node, it): (&ChatNode, &Member)| {
                let id = self.config.transport.id_of(node);
                json!({"node_id": id, "name": &*node.name, "stamp": it.stamp})
            };
            channel
                .members
                .iter()
                .filter(|(_, it)| it.is_in == is_in)
                .map(entry)
                .collect::<Vec<_>>()
        };
        let (verb, more) = if channel.others(&self.own).is_empty() {
            ("JOIN", json!({"stamp": channel.members[&self.own].stamp}))
        } else {
            (
                "CHANNEL",
                json!({"members": list(true), "left": list(false)}),
            )
        };
        let data = channel.data(name, more);
        for to in channel.audience(&self.own) {
            self.post(verb, to, data.clone());
        }
    }

    /// Has channels announced soon, because of newcomers or news.
    pub(super) fn announce_soon(&mut self, only: Option<&str>) {
        let soon = self.now.instant + self.between(SOON);
        for (_, channel) in self
            .channels
            .iter_mut()
            .filter(|(name, _)| only.is_none_or(|only| only == *name))
        {
            channel.announce_at = channel
                .announce_at
                .min(soon.max(channel.announced_at + APART));
        }
    }

    /// Announces channels, and sends this node's key to all who are in a closed one and do not have it.
    pub(super) fn tend_channels(&mut self) {
        if self.certificates.len() > MAX_CERTIFICATES {
            self.certificates.clear();
        }
        let names: Vec<String> = self.channels.keys().cloned().collect();
        for name in names {
            if self.channels[&name].announce_at <= self.now.instant {
                self.announce(&name);
            }
            let channel = &self.channels[&name];
            let mut lacking = if channel.is_closed {
                channel.others(&self.own)
            } else {
                Vec::new()
            };
            lacking
                .retain(|node| !channel.members[node].has_key && self.ways(node).next().is_some());
            for node in lacking {
                let (Some(certificate), Some(channel)) =
                    (self.certificate(&node), self.channels.get_mut(&name))
                else {
                    continue;
                };
                channel.members.entry(node.clone()).or_default().has_key = true;
                let key = self
                    .keys
                    .seal(&channel.key, &certificate, &mut self.random)
                    .unwrap_or_default();
                let (to, key) = (self.config.transport.id_of(&node), to_base64(&key));
                let key = channel.data(
                    &name,
                    json!({"recipient_id": to, "cipher": CIPHER, "key": key}),
                );
                self.post("KEY", Some(node), key);
            }
        }
    }

    // ---- certificates ----

    /// A node's certificate; it is asked for when it is not here.
    fn certificate(&mut self, node: &ChatNode) -> Option<ChatCertificate> {
        let now = self.now.instant;
        match self.certificates.get(&node.id) {
            Some(Ok(certificate)) => return Some(certificate.clone()),
            Some(Err(asked_at)) if now.since(*asked_at) < ASK => return None,
            _ => self.certificates.insert(node.id, Err(now)),
        };
        self.post("GETCERTIFICATE", Some(node.clone()), Object::new());
        None
    }

    /// Keeps the first certificate of a node.
    pub(super) fn note_certificate(
        &mut self,
        from: &ChatNode,
        bytes: Vec<u8>,
    ) -> Result<(), ChatRefusal> {
        if !self.certificates.get(&from.id).is_some_and(Result::is_ok) {
            let new =
                ChatCertificate::open(bytes, &*self.keys.crypto).filter(|new| new.node == *from);
            self.certificates
                .insert(from.id, Ok(new.ok_or(ChatRefusal::Forged)?));
        }
        Ok(())
    }

    // ---- what others say ----

    /// Takes a message about a channel. False when something else has to come first: the message will come again.
    pub(super) fn hear_channel(
        &mut self,
        from: &ChatNode,
        message: &Message,
    ) -> Result<bool, ChatRefusal> {
        let name = message.get("channel", |name| {
            words(name).filter(|name| !name.trim().is_empty())
        })?;
        let id = message.get("channel_id", guid)?;
        let is_closed = message.find("closed", Value::as_bool)? == Some(true);
        if let Some(cipher) = message
            .find("cipher", words)?
            .filter(|cipher| cipher != CIPHER)
        {
            return Err(ChatRefusal::Cipher(cipher));
        }
        let changes = self.changes(from, message)?;
        let is_listed = changes
            .iter()
            .any(|(node, _, is_in)| *is_in && *node == self.own);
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
                self.post("LEAVE", Some(from.clone()), object(leave));
            }
            return Ok(true);
        }
        message
            .find("certificate", base64)?
            .map_or(Ok(()), |it| self.note_certificate(from, it))?;
        let certificate = self
            .certificates
            .get(&from.id)
            .and_then(|known| known.as_ref().ok());
        let is_signed = message.data.contains_key("signature");
        let from = match certificate {
            Some(known) if known.proves(message, &*self.keys.crypto) => &known.node.clone(),
            None if is_signed => {
                self.certificate(from);
                return Ok(false);
            }
            // A program of the original's signs nothing.
            None if !is_closed => from,
            _ => return Err(ChatRefusal::Forged),
        };
        let Some(channel) = self.channels.get_mut(&name) else {
            return Ok(true);
        };
        let is_invited = is_listed
            && channel
                .members
                .iter()
                .all(|(node, it)| !it.is_in || *node == self.own);
        let member = channel.members.get_mut(from).filter(|member| member.is_in);
        if matches!(message.verb, "JOIN" | "CHANNEL" | "LEAVE") {
            match member {
                None if is_closed && !is_invited => {
                    self.notify(PtpchatEvent::Asks(name, from.clone()))
                }
                _ => self.merge(&name, id, message.verb, &changes),
            }
            return Ok(true);
        }
        let Some(member) = member else {
            return Ok(false);
        };
        match message.verb {
            "GETKEY" => member.has_key = false,
            "KEY" => {
                let key = self
                    .keys
                    .open(&message.get("key", base64)?)
                    .ok_or(ChatRefusal::Forged)?;
                if member
                    .keys
                    .back()
                    .is_none_or(|newest| newest.created < key.created)
                {
                    member.keys.push_back(key);
                    member
                        .keys
                        .drain(..member.keys.len().saturating_sub(MAX_KEYS));
                }
            }
            "MESSAGE" => {
                let time = message.find("timestamp", words)?.unwrap_or_default();
                let plain = |text: &Value| Some(text.as_str()?.as_bytes().to_vec());
                let mut text = message.get("message", if is_signed { base64 } else { plain })?;
                if is_closed {
                    let about = about(id, from, &time);
                    let Some(opened) = member
                        .keys
                        .iter_mut()
                        .find_map(|key| key.open(&text, &about))
                    else {
                        let ask = channel.data(&name, Value::Null);
                        self.post("GETKEY", Some(from.clone()), ask);
                        return Ok(false);
                    };
                    text = opened;
                }
                let (from, text) = (from.clone(), String::from_utf8_lossy(&text).into_owned());
                self.notify(PtpchatEvent::Said {
                    channel: name,
                    from,
                    text,
                    time,
                });
            }
            _ => return Err(ChatRefusal::Field("msg_type")),
        }
        Ok(true)
    }

    /// Who came and who went when, as a message says.
    fn changes(
        &self,
        from: &ChatNode,
        message: &Message,
    ) -> Result<Vec<(ChatNode, u64, bool)>, ChatRefusal> {
        let latest = self.now.wall.0.saturating_add(MAX_AHEAD);
        let stamp = |value: Option<&Value>| {
            value
                .map_or(Some(self.now.wall.0), Value::as_u64)
                .map(|it| it.min(latest))
        };
        let read = |field, is_in| {
            let entry = |it: &Value| Some((node(it)?, stamp(it.get("stamp"))?, is_in));
            message.get(field, |all| {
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
                let stamp = stamp(message.data.get("stamp")).ok_or(ChatRefusal::Field("stamp"))?;
                Ok([(from.clone(), stamp, message.verb == "JOIN")].into())
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Takes over who came and who went. When two channels of one name meet, the smaller id stays.
    fn merge(&mut self, name: &str, id: Guid, verb: &str, changes: &[(ChatNode, u64, bool)]) {
        self.note_members(name, changes);
        let next = self.now.instant + self.between(ANNOUNCE);
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        channel.id = channel.id.min(id);
        let listed = || changes.iter().filter(|(.., is_in)| *is_in);
        let is_in = |node| channel.members.get(node).is_some_and(|member| member.is_in);
        let is_listed = |node: &ChatNode| listed().any(|(listed, ..)| listed == node);
        let is_whole = listed().all(|(node, ..)| is_in(node))
            && is_listed(&self.own)
            && channel.others(&self.own).iter().all(is_listed);
        if verb == "CHANNEL"
            && channel.id == id
            && (is_whole || channel.members.len() >= MAX_MEMBERS)
        {
            channel.announce_at = next;
        } else {
            self.announce_soon(Some(name));
        }
    }
}

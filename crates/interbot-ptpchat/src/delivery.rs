//! Messages on their way: each hop keeps one until the next has it.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde_json::{Value, json};

use super::ids::{ChatNode, Guid};
use super::message::{MAX_TTL, Message, Object, base64, is_for_all, node, object, to_base64};
use super::{ChatRefusal, ChatTransport, Ptpchat, PtpchatEvent};
use interbot::Instant;

/// Messages of one neighbour that are held for others. It keeps what is not acknowledged, so that a crowd waits where it comes from.
const MAX_FOREIGN: usize = 32;
/// Messages that this node wrote itself.
const MAX_OWN: usize = 1_024;
/// Messages that are known again: more than come in while one is under way.
const MAX_SEEN: usize = 4_096;
/// How long the first acknowledgement may take; each next one may take twice as long.
const PATIENCE: Duration = Duration::from_millis(500);
/// After so many sends without an answer, 3.5 s, another way is tried.
const TRIES: u32 = 3;
/// How often a message without a way looks for one.
const LOOK: Duration = Duration::from_secs(1);

/// A message that was here, by its sender and id; one for others also by who brought it with how much time to live.
pub(super) type SeenMessage = (Guid, Guid, Option<(SocketAddr, u8)>);

/// A message that nobody else is known to have.
pub(super) struct Held {
    /// Without its data, which is kept as JSON: that takes a tenth of the memory.
    message: Message,
    data: String,
    /// Who brought it: it does not go back there.
    source: Option<SocketAddr>,
    /// Who is still to acknowledge what is for all.
    open: Vec<SocketAddr>,
    sends: u32,
    since: Instant,
    pub(super) due_at: Instant,
}

impl Held {
    pub(super) fn whole(&self) -> Message {
        Message {
            data: serde_json::from_str(&self.data).unwrap_or_default(),
            ..self.message.clone()
        }
    }
}

impl Ptpchat {
    /// Signs something and sends it to a node, or to all. Nothing when too much is under way.
    pub(super) fn post(
        &mut self,
        verb: &'static str,
        to: Option<ChatNode>,
        data: Object,
    ) -> Option<Guid> {
        let mut message = self.message(verb, to, MAX_TTL, data);
        if is_for_all(verb) {
            message.data.insert(
                "certificate".into(),
                to_base64(&self.keys.certificate.bytes).into(),
            );
        }
        self.keys.sign(&mut message);
        self.hold(message, None)
    }

    fn hold(&mut self, mut message: Message, source: Option<SocketAddr>) -> Option<Guid> {
        // What others can cause leaves room for what the host wants to say.
        let most = if message.verb == "MESSAGE" {
            MAX_OWN
        } else {
            MAX_OWN / 2
        };
        if source.is_none() && self.count_held(source) >= most {
            return None;
        }
        let (id, since) = (message.id, self.now.instant);
        let data = Value::Object(core::mem::take(&mut message.data)).to_string();
        let others = self
            .neighbours
            .keys()
            .copied()
            .filter(|at| message.to.is_none() && Some(*at) != source);
        let open = others.collect();
        self.held.push(Held {
            message,
            data,
            source,
            open,
            sends: 0,
            since,
            due_at: since,
        });
        id
    }

    /// How many messages are here that a neighbour brought, or this node wrote.
    fn count_held(&self, source: Option<SocketAddr>) -> usize {
        self.held
            .iter()
            .filter(|held| held.source == source)
            .count()
    }

    /// Takes a message for this node, for another one or for all, and acknowledges it once it is safe.
    pub(super) fn receive(
        &mut self,
        via: SocketAddr,
        mut message: Message,
    ) -> Result<(), ChatRefusal> {
        let (from, id) = message.key()?;
        let (is_for_all, is_for_me) =
            (message.to.is_none(), message.to.as_ref() == Some(&self.own));
        // What comes back went in a circle: it is sent on again, until its time is over and its sender is told.
        let turn = (!is_for_all && !is_for_me).then_some((via, message.ttl));
        let mut taken = Ok(true);
        if (from != self.own.id || turn.is_some()) && !self.seen.contains(&(from, id, turn)) {
            if !is_for_me && self.count_held(Some(via)) >= MAX_FOREIGN {
                return Ok(());
            }
            if turn.is_none() {
                taken = self.deliver(&message);
            }
            if is_for_me && taken == Ok(false) {
                return Ok(());
            }
            if taken.is_ok() {
                self.remember((from, id, turn));
                if !is_for_me {
                    message.ttl -= 1;
                    self.hold(message, Some(via));
                }
            }
        }
        // The original's programs expect no answer to what is for all.
        if !is_for_all
            || self
                .neighbours
                .get(&via)
                .is_some_and(|neighbour| neighbour.relays)
        {
            self.tell(via, "ACK", json!({"msg_id": id.to_string()}));
        }
        taken.map(drop)
    }

    pub(super) fn remember(&mut self, key: SeenMessage) {
        self.seen.push_back(key);
        if self.seen.len() > MAX_SEEN {
            self.seen.pop_front();
        }
    }

    /// Takes what is for this node. False when something else has to come first: the message will come again.
    fn deliver(&mut self, message: &Message) -> Result<bool, ChatRefusal> {
        let from = message.from.as_ref().ok_or(ChatRefusal::Field("node_id"))?;
        match message.verb {
            "RELAY" => {
                let inner = Message::read(
                    message.get("message", |inner| inner.as_object().cloned())?,
                    &self.own,
                )?;
                if inner.verb == "RELAY" || inner.to.as_ref() != Some(&self.own) {
                    return Err(ChatRefusal::Field("message"));
                }
                let (from, id) = inner.key()?;
                let is_new = (from, id) == message.key()? || !self.seen.contains(&(from, id, None));
                let taken = if is_new {
                    self.deliver(&inner)
                } else {
                    Ok(true)
                };
                if is_new && taken == Ok(true) {
                    self.remember((from, id, None));
                }
                return taken;
            }
            "NACK" => {
                let id = message.subject().ok_or(ChatRefusal::Field("msg_id"))?;
                self.note_undelivered(message.get("recipient_id", node)?, id);
            }
            "GETCERTIFICATE" => {
                let certificate = to_base64(&self.keys.certificate.bytes);
                let data = json!({"recipient_id": self.config.transport.id_of(from), "certificate": certificate});
                let answer = self.message("CERTIFICATE", Some(from.clone()), MAX_TTL, object(data));
                self.hold(
                    Message {
                        id: message.id,
                        ..answer
                    },
                    None,
                );
            }
            "CERTIFICATE" if self.certificates.contains_key(&from.id) => {
                self.note_certificate(from, message.get("certificate", base64)?)?;
            }
            "CERTIFICATE" => {}
            _ => return self.hear_channel(from, message),
        }
        Ok(true)
    }

    /// A neighbour has a message, and is responsible for it now.
    pub(super) fn note_ack(&mut self, from: SocketAddr, id: Option<Guid>) {
        let is_this = |held: &Held| held.message.id == id && held.source != Some(from);
        let Some(at) = self.held.iter().position(is_this) else {
            return;
        };
        self.held[at].open.retain(|open| *open != from);
        if self.held[at].open.is_empty() {
            let Held {
                message, source, ..
            } = self.held.remove(at);
            if let (
                Message {
                    verb: "MESSAGE",
                    id: Some(id),
                    to: Some(to),
                    ..
                },
                None,
            ) = (message, source)
            {
                self.notify(PtpchatEvent::Acked(to, id));
            }
        }
    }

    /// Sends what is due.
    pub(super) fn carry(&mut self) {
        let now = self.now.instant;
        while self.held.iter().any(|held| held.due_at <= now) {
            for mut held in core::mem::take(&mut self.held) {
                if held.due_at > now || self.pass_on(&mut held) {
                    self.held.push(held);
                }
            }
        }
    }

    /// Sends a message on. False when nothing more is to be done for it.
    fn pass_on(&mut self, held: &mut Held) -> bool {
        let now = self.now.instant;
        // Each hop and each full second take one of its time to live.
        let seconds = now.since(held.since).as_secs();
        let ttl =
            u8::try_from(seconds).map_or(0, |seconds| held.message.ttl.saturating_sub(seconds));
        let mut message = Message {
            ttl,
            ..held.whole()
        };
        if ttl == 0 {
            self.give_up(message);
            return false;
        }
        let mut next = held.open.clone();
        if let Some(to) = &message.to {
            let mut ways: Vec<_> = self
                .ways(to)
                .filter(|(.., at)| Some(*at) != held.source)
                .collect();
            ways.sort();
            let Some((hops, _, way)) = ways.iter().cycle().nth((held.sends / TRIES) as usize)
            else {
                held.due_at = now + LOOK;
                return true;
            };
            // In datagrams nothing but RELAY goes further than to a neighbour.
            if *hops > 0 && self.config.transport == ChatTransport::Udp && message.verb != "RELAY" {
                message.data =
                    object(json!({"message": message.write(ChatTransport::Udp), "delay": 0}));
                message.verb = "RELAY";
            }
            next.push(*way);
        }
        if let Some(delay) = message.data.get_mut("delay") {
            *delay = delay.as_u64().unwrap_or(0).saturating_add(seconds).into();
        }
        next.into_iter().for_each(|at| self.send(at, &message));
        held.open.retain(|at| {
            self.neighbours
                .get(at)
                .is_some_and(|neighbour| neighbour.relays)
        });
        held.due_at = now + PATIENCE * 2_u32.pow(held.sends % TRIES);
        held.sends += 1;
        message.to.is_some() || !held.open.is_empty() && held.sends <= TRIES
    }

    /// Tells the sender that a message found no way in time, unless it was to tell just that.
    fn give_up(&mut self, message: Message) {
        let Message {
            verb,
            id: Some(id),
            from,
            to: Some(to),
            data,
            ..
        } = message
        else {
            return;
        };
        let verb = data
            .get("message")
            .and_then(|inner| inner["msg_type"].as_str())
            .unwrap_or(verb);
        if from.as_ref() != Some(&self.own) && verb != "NACK" {
            let data =
                json!({"msg_id": id.to_string(), "recipient_id": self.config.transport.id_of(&to)});
            let nack = self.message("NACK", from, MAX_TTL, object(data));
            self.hold(nack, None);
        } else if verb == "MESSAGE" {
            self.note_undelivered(to, id);
        }
    }

    /// Tells once that a text found no way. A hop that heard no answer sent it on twice, and each copy has its end; nobody asks after
    /// other messages.
    fn note_undelivered(&mut self, to: ChatNode, id: Guid) {
        let own = self.own.id;
        if let Some(at) = self.seen.iter().position(|seen| *seen == (own, id, None)) {
            self.seen.remove(at);
            self.notify(PtpchatEvent::Undelivered(to, id));
        }
    }
}

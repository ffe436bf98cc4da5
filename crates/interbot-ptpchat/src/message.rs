//! Messages as JSON. One reader takes what any version of the document writes. What a message is about stays as it came, so that a
//! hop passes on also what only others understand.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use base64::engine::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde_json::{Map, Value, json};

use super::ids::{ChatNode, Guid};
use super::{ChatTransport, MessageError};
use interbot::UnixMillis;

/// Hops and seconds that a message may take: the original's default, and less than the time between two announcements of a channel.
pub(super) const MAX_TTL: u8 = 32;
/// Longest message that is read: at 100,000 bytes the original's server closes a stream.
pub(super) const MAX_FRAME_LEN: usize = 99_999;
/// Longest message that others are sent: so much the original's server reads of a datagram. Its ROUTING is longer where it knows many.
const MAX_MESSAGE_LEN: usize = 8_192;
/// Longest name of a channel, version or time. The original has no limit.
pub(super) const MAX_STRING_LEN: usize = 64;
#[rustfmt::skip]
pub(super) const VERBS: [&str; 14] = [
    "HELLO", "ACK", "NACK", "JOIN", "CHANNEL", "LEAVE", "GETCERTIFICATE", "CERTIFICATE", "GETKEY", "KEY", "MESSAGE", "CONNECT",
    "ROUTING", "RELAY",
];

pub(super) type Object = Map<String, Value>;

/// Makes an object of what `json!` wrote.
pub(super) fn object(value: Value) -> Object {
    if let Value::Object(object) = value {
        object
    } else {
        Object::new()
    }
}

/// A message to a node, or without one to all.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Message {
    pub(super) verb: &'static str,
    pub(super) id: Option<Guid>,
    pub(super) from: Option<ChatNode>,
    pub(super) to: Option<ChatNode>,
    pub(super) ttl: u8,
    pub(super) data: Object,
}

/// Whether a verb is for everybody when it names nobody.
pub(super) fn is_flood_verb(verb: &str) -> bool {
    matches!(verb, "JOIN" | "CHANNEL" | "LEAVE")
}

impl Message {
    /// Reads a message to `own`.
    pub(super) fn decode(json: &[u8], local: &ChatNode) -> Result<Self, MessageError> {
        let message = Self::from_json(
            serde_json::from_slice(json).map_err(|_| MessageError::Malformed)?,
            local,
        )?;
        let is_short = json.len() <= MAX_MESSAGE_LEN || message.verb == "ROUTING";
        if is_short {
            Ok(message)
        } else {
            Err(MessageError::Malformed)
        }
    }

    /// Who, to whom and how far stands in the head on TCP, and in the data of a datagram.
    pub(super) fn from_json(mut head: Object, local: &ChatNode) -> Result<Self, MessageError> {
        let verb = head
            .get("msg_type")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let verb = VERBS
            .into_iter()
            .find(|known| known.eq_ignore_ascii_case(verb));
        let verb = verb.ok_or(MessageError::InvalidField("msg_type"))?;
        let mut data = match head.remove("msg_data") {
            None | Some(Value::Null) => Object::new(),
            Some(Value::Object(data)) => data,
            _ => return Err(MessageError::InvalidField("msg_data")),
        };
        let mut take = |name| {
            [&mut head, &mut data]
                .into_iter()
                .find_map(|it| it.remove(name).filter(|it| !it.is_null()))
        };
        let (id, from, to) = (
            take("msg_id"),
            take("sender_id").or_else(|| take("node_id")),
            take("target_id"),
        );
        // Ids have no names in datagrams.
        let from = take("name").map_or(from.clone(), |name| {
            Some(json!({"node_id": from?, "name": name}))
        });
        let (ttl, is_flood) = (
            take("ttl").unwrap_or(MAX_TTL.into()),
            take("flood").unwrap_or(true.into()),
        );
        let ttl = ttl
            .as_u64()
            .filter(|ttl| *ttl > 0)
            .ok_or(MessageError::InvalidField("ttl"))?;
        let is_flood = is_flood
            .as_bool()
            .ok_or(MessageError::InvalidField("flood"))?
            && is_flood_verb(verb)
            && to.is_none();
        let node = |value: Option<Value>, name| {
            value
                .map(|it| parse_node(&it).ok_or(MessageError::InvalidField(name)))
                .transpose()
        };
        Ok(Self {
            verb,
            id: id.as_ref().and_then(parse_guid),
            from: node(from, "node_id")?,
            to: node(to, "target_id")?.or_else(|| (!is_flood).then(|| local.clone())),
            ttl: u8::try_from(ttl).unwrap_or(MAX_TTL).min(MAX_TTL),
            data,
        })
    }

    pub(super) fn to_json(&self, transport: ChatTransport) -> Value {
        let id = |node: &Option<ChatNode>| node.as_ref().map(|node| transport.format_node_id(node));
        let (msg_id, from, to) = (
            self.id.map(|id| id.to_string()),
            id(&self.from),
            id(&self.to),
        );
        let (ttl, flood) = (self.ttl, is_flood_verb(self.verb) && self.to.is_none());
        let mut head = json!({"msg_id": msg_id, "target_id": to, "ttl": ttl, "flood": flood});
        if transport == ChatTransport::Tcp {
            (head["sender_id"], head["msg_data"]) = (from.into(), self.data.clone().into());
        } else {
            // An acknowledgement has the id of another message where its own would be.
            let mut data = object(head);
            data.insert("node_id".into(), from.into());
            data.insert(
                "name".into(),
                self.from.as_ref().map(|from| &*from.name).into(),
            );
            data.extend(self.data.clone());
            head = json!({"msg_data": data});
        }
        head["msg_type"] = self.verb.into();
        head
    }

    /// Writes a message in ASCII: the original's client reads other bytes as question marks, but knows what is escaped.
    pub(super) fn encode(&self, transport: ChatTransport) -> Vec<u8> {
        let mut ascii = String::new();
        for c in self.to_json(transport).to_string().chars() {
            match c {
                c if c.is_ascii() => ascii.push(c),
                _ => c
                    .encode_utf16(&mut [0; 2])
                    .iter()
                    .for_each(|unit| ascii += &format!("\\u{unit:04x}")),
            }
        }
        ascii.into_bytes()
    }

    /// What a field says, if it is there.
    pub(super) fn optional_field<T>(
        &self,
        name: &'static str,
        read: impl Fn(&Value) -> Option<T>,
    ) -> Result<Option<T>, MessageError> {
        let found = self.data.get(name).filter(|value| !value.is_null());
        found
            .map(|value| read(value).ok_or(MessageError::InvalidField(name)))
            .transpose()
    }

    /// What a field says that has to be there.
    pub(super) fn required_field<T>(
        &self,
        name: &'static str,
        read: impl Fn(&Value) -> Option<T>,
    ) -> Result<T, MessageError> {
        self.optional_field(name, read)?
            .ok_or(MessageError::InvalidField(name))
    }

    /// What makes a message known again.
    pub(super) fn dedup_key(&self) -> Result<(Guid, Guid), MessageError> {
        let from = self
            .from
            .as_ref()
            .ok_or(MessageError::InvalidField("node_id"))?;
        Ok((
            from.id,
            self.id.ok_or(MessageError::InvalidField("msg_id"))?,
        ))
    }

    /// Which message an acknowledgement is about.
    pub(super) fn acked_id(&self) -> Option<Guid> {
        self.data.get("msg_id").and_then(parse_guid).or(self.id)
    }
}

// ---- what stands in fields ----

pub(super) fn parse_guid(value: &Value) -> Option<Guid> {
    Guid::parse(value.as_str()?)
}

/// A node: its id, or an object with the id and maybe a name.
pub(super) fn parse_node(value: &Value) -> Option<ChatNode> {
    let node = ChatNode::parse(value.get("node_id").unwrap_or(value).as_str()?)?;
    value.get("name").map_or(Some(node.clone()), |name| {
        ChatNode::new(node.id, name.as_str()?)
    })
}

pub(super) fn parse_short_string(value: &Value) -> Option<String> {
    value
        .as_str()
        .filter(|text| text.len() <= MAX_STRING_LEN)
        .map(Into::into)
}

/// Bytes in base64, with padding or without.
pub(super) fn parse_base64(value: &Value) -> Option<Vec<u8>> {
    STANDARD_NO_PAD
        .decode(value.as_str()?.trim_end_matches('='))
        .ok()
}

pub(super) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Writes a time in UTC, to the millisecond (RFC 3339).
pub(super) fn format_timestamp(time: UnixMillis) -> String {
    let (days, millis) = (time.0 / 86_400_000, time.0 % 86_400_000);
    // Years begin in March here, so that the leap day is a year's last (Howard Hinnant, civil_from_days).
    let (era, day) = ((days + 719_468) / 146_097, (days + 719_468) % 146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (year, month) = (era * 400 + year + month / 10, (month + 2) % 12 + 1);
    let (hour, minute, second) = (
        millis / 3_600_000,
        millis / 60_000 % 60,
        millis / 1_000 % 60,
    );
    format!(
        "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z",
        millis % 1_000
    )
}

/// A full or partial address: who sees a node adds what it cannot know itself.
pub(super) fn parse_partial_address(value: &Value) -> Option<(Option<IpAddr>, Option<u16>)> {
    let text = value.as_str()?;
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some((
            Some(address.ip()),
            Some(address.port()).filter(|port| *port != 0),
        ));
    }
    let text = text.strip_suffix(':').unwrap_or(text);
    if let Ok(ip) = text.parse() {
        return Some((Some(ip), None));
    }
    let port = text.strip_prefix(':').unwrap_or(text);
    let port = if port.is_empty() {
        None
    } else {
        Some(port.parse().ok().filter(|port| *port != 0)?)
    };
    Some((None, port))
}

//! The JSON encoding of messages (PT-1, PT-2).
//!
//! One decoder accepts all dialects. `msg_data` is kept as JSON, so that unknown fields are
//! forwarded unchanged.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use base64::engine::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use interbot::UnixMillis;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::ids::{ChatNode, Guid};
use crate::{ChatTransport, MessageError};

/// Initial and maximum TTL of a message. The TTL decreases with each hop and with each second of
/// waiting. The value is the default of ptpchat's reference client.
pub(super) const MAX_TTL: u8 = 32;
/// Maximum length of a TCP frame. The reference server closes a stream at 100,000 bytes.
pub(super) const MAX_FRAME_LEN: usize = 99_999;
/// Maximum length in bytes of a message, except a route advertisement or one with attachments. It
/// is the size of the UDP receive buffer of ptpchat's reference server, whose own route
/// advertisements can nevertheless be longer.
pub(super) const MAX_MESSAGE_LEN: usize = 8_192;
/// Maximum length in bytes of a message with attachments, as in the ptpchat draft.
const MAX_LARGE_MESSAGE_LEN: usize = 63_000;
/// Maximum length of a channel name, version string or timestamp. The reference implementation has
/// no limit.
pub(super) const MAX_STRING_LEN: usize = 64;
/// The names of all message types (verbs), in their canonical upper-case form.
pub(super) const VERBS: [&str; 14] = [
    "HELLO",
    "ACK",
    "NACK",
    "JOIN",
    "CHANNEL",
    "LEAVE",
    "GETCERTIFICATE",
    "CERTIFICATE",
    "GETKEY",
    "KEY",
    "MESSAGE",
    "CONNECT",
    "ROUTING",
    "RELAY",
];

pub(super) type Object = Map<String, Value>;

/// Returns the map of a JSON object, or an empty map for any other value.
pub(super) fn object(value: Value) -> Object {
    if let Value::Object(object) = value {
        object
    } else {
        Object::new()
    }
}

/// A decoded ptpchat message. Its recipient `to` is `None` if the message is flooded to all nodes.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Message {
    pub(super) verb: &'static str,
    pub(super) id: Option<Guid>,
    pub(super) from: Option<ChatNode>,
    pub(super) to: Option<ChatNode>,
    pub(super) ttl: u8,
    pub(super) data: Object,
}

/// Returns whether messages of type `verb` are flooded if they have no recipient.
pub(super) fn is_flood_verb(verb: &str) -> bool {
    matches!(verb, "JOIN" | "CHANNEL" | "LEAVE")
}

impl Message {
    /// Decodes a message that the node `local` received.
    pub(super) fn decode(json: &[u8], local: &ChatNode) -> Result<Self, MessageError> {
        let message = Self::from_json(
            serde_json::from_slice(json).map_err(|_| MessageError::Malformed)?,
            local,
        )?;

        // PT-1: forwarding can lengthen a message, and must not make it exceed a frame.
        let is_short = json.len() <= MAX_MESSAGE_LEN
            || message.verb == "ROUTING"
            || (message.has_attachments()
                && json.len() <= MAX_LARGE_MESSAGE_LEN
                && message.encode(ChatTransport::Tcp).len() <= MAX_LARGE_MESSAGE_LEN);
        if is_short {
            Ok(message)
        } else {
            Err(MessageError::Malformed)
        }
    }

    /// Returns the verb of the message or, for a RELAY, that of the message inside.
    pub(super) fn inner_verb(&self) -> &str {
        let inner = self.data.get("message").filter(|_| self.verb == "RELAY");
        inner
            .and_then(|inner| inner["msg_type"].as_str())
            .unwrap_or(self.verb)
    }

    /// Returns the MESSAGE inside a RELAY, if it has the same id, originator and recipient.
    pub(super) fn relayed_text(&self) -> Option<Self> {
        let wrapped = self.data.get("message").filter(|_| self.verb == "RELAY")?;
        let inner = Self::from_json(wrapped.as_object()?.clone(), self.to.as_ref()?).ok()?;
        let has_same_header = inner.id == self.id && inner.from == self.from && inner.to == self.to;
        (inner.verb == "MESSAGE" && has_same_header).then_some(inner)
    }

    /// Returns `true` for a MESSAGE with a list of attachments, and for a RELAY that wraps one.
    fn has_attachments(&self) -> bool {
        let list = match self.verb {
            "RELAY" => self
                .data
                .get("message")
                .map(|inner| &inner["msg_data"]["attachment"]),
            _ => self.data.get("attachment"),
        };
        self.inner_verb() == "MESSAGE" && list.is_some_and(Value::is_array)
    }

    /// Decodes a JSON object. Header fields are at the top level on TCP, and in `msg_data` on UDP.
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

        let mut extract = |name| {
            [&mut head, &mut data]
                .into_iter()
                .find_map(|object| object.remove(name).filter(|value| !value.is_null()))
        };
        let id = extract("msg_id");
        let from = extract("sender_id").or_else(|| extract("node_id"));
        let to = extract("target_id");
        // On UDP, the sender's name is a separate field.
        let from = extract("name").map_or(from.clone(), |name| {
            Some(json!({"node_id": from?, "name": name}))
        });
        let ttl = extract("ttl").unwrap_or(MAX_TTL.into());
        let is_flood = extract("flood").unwrap_or(true.into());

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
                .map(|value| parse_node(&value).ok_or(MessageError::InvalidField(name)))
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

    /// Converts the message to JSON in the dialect of `transport` (PT-2).
    pub(super) fn to_json(&self, transport: ChatTransport) -> Value {
        let id = |node: &Option<ChatNode>| node.as_ref().map(|node| transport.format_node_id(node));
        let msg_id = self.id.map(|id| id.to_string());
        let from = id(&self.from);
        let to = id(&self.to);
        let ttl = self.ttl;
        let flood = is_flood_verb(self.verb) && self.to.is_none();
        let mut head = json!({"msg_id": msg_id, "target_id": to, "ttl": ttl, "flood": flood});

        if transport == ChatTransport::Tcp {
            head["sender_id"] = from.into();
            head["msg_data"] = self.data.clone().into();
        } else {
            // The data of an ACK or NACK has a `msg_id`, which replaces that of the header.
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

    /// Encodes the message as ASCII-only JSON with `\u` escapes, because ptpchat's reference client
    /// replaces non-ASCII bytes with question marks.
    pub(super) fn encode(&self, transport: ChatTransport) -> Vec<u8> {
        let json = serde_json::to_string(&self.to_json(transport)).expect("all keys are strings");
        if json.is_ascii() {
            return json.into_bytes();
        }

        let mut ascii = String::new();
        for c in json.chars() {
            if c.is_ascii() {
                ascii.push(c);
            } else {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    ascii += &format!("\\u{unit:04x}");
                }
            }
        }
        ascii.into_bytes()
    }

    /// Parses a field of the message's JSON body with `read`. Returns `Ok(None)` if the field is
    /// absent or `null`.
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

    /// Parses a field of the message's JSON body with `read`. Returns an error if the field is
    /// absent, `null` or invalid.
    pub(super) fn required_field<T>(
        &self,
        name: &'static str,
        read: impl Fn(&Value) -> Option<T>,
    ) -> Result<T, MessageError> {
        self.optional_field(name, read)?
            .ok_or(MessageError::InvalidField(name))
    }

    /// Returns the originator's id and the message id, which together identify the message.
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

    /// Returns the id of the message to which an ACK or NACK refers.
    pub(super) fn acked_id(&self) -> Option<Guid> {
        self.data.get("msg_id").and_then(parse_guid).or(self.id)
    }
}

// Field formats.

pub(super) fn parse_guid(value: &Value) -> Option<Guid> {
    Guid::parse(value.as_str()?)
}

/// Parses a node's id and name from JSON: either an id string, or an object with `node_id` and an
/// optional `name`.
pub(super) fn parse_node(value: &Value) -> Option<ChatNode> {
    let node = ChatNode::parse(value.get("node_id").unwrap_or(value).as_str()?)?;
    value.get("name").map_or(Some(node.clone()), |name| {
        ChatNode::new(node.id, name.as_str()?)
    })
}

/// Parses a string of at most [`MAX_STRING_LEN`] bytes.
pub(super) fn parse_short_string(value: &Value) -> Option<String> {
    value
        .as_str()
        .filter(|text| text.len() <= MAX_STRING_LEN)
        .map(Into::into)
}

/// Decodes a Base64 string with or without padding.
pub(super) fn parse_base64(value: &Value) -> Option<Vec<u8>> {
    STANDARD_NO_PAD
        .decode(value.as_str()?.trim_end_matches('='))
        .ok()
}

/// Returns the text of an unsigned MESSAGE (PT-17). The document prescribes Base64, but the
/// reference client sends plain text, so only canonical Base64 of printable text is decoded.
pub(super) fn parse_unsigned_text(value: &Value) -> Option<Vec<u8>> {
    let text = value.as_str()?;
    let is_printable = |c: char| !c.is_control() || c.is_whitespace();
    let decoded = STANDARD
        .decode(text)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    let decoded = decoded.filter(|decoded| decoded.chars().all(is_printable));
    Some(decoded.unwrap_or_else(|| text.into()).into_bytes())
}

pub(super) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Formats a time as RFC 3339 in UTC, with milliseconds.
pub(super) fn format_timestamp(time: UnixMillis) -> String {
    let timestamp = i64::try_from(time.0)
        .ok()
        .and_then(|millis| Timestamp::from_millisecond(millis).ok())
        .unwrap_or(Timestamp::MAX);
    alloc::format!("{timestamp:.3}")
}

/// Parses a socket address in a hole-punching message. The IP address, the port or both may be
/// missing.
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

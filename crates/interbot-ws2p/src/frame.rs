//! Encodes and decodes the JSON text frames of version 1 (WS-1).

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::handshake::AuthMessage;
use crate::head::RawHead;
use crate::query::Reply;

/// Maximum number of arrays and objects in a JSON text. Each can take a hundred times its length in
/// memory. A response that is full of the shortest transactions has less than 90,000.
pub(super) const MAX_CONTAINERS: usize = 1 << 17;

/// A protocol violation by a peer.
///
/// A link is closed after [`MAX_ERRORS`](super::MAX_ERRORS) violations. They are not reported to
/// the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProtocolError {
    /// This node rejected a handshake message of the peer.
    Rejected,
    /// The peer's opening handshake message (CONNECT or SYNC) has a missing or malformed field.
    MalformedConnect,
    /// The peer's handshake acknowledgement (ACK) has a missing or malformed field.
    MalformedAck,
    /// The peer's final handshake message (OK) has a missing or malformed signature field.
    MalformedOk,
    /// The `auth` field, which gives the type of a handshake message, is not `CONNECT`, `SYNC`,
    /// `ACK` or `OK`.
    UnknownAuth,
    /// The peer sent a handshake message (CONNECT or OK) although it had already completed the
    /// handshake.
    AlreadyAuthenticated,
    /// The peer acknowledged this node's handshake challenge a second time.
    AlreadyAcknowledged,
    /// The peer sent a request, response or push before it was authenticated.
    NotAuthenticated,
    /// A frame is valid JSON but not an object.
    NotAnObject,
    /// A response matches no pending request.
    UnknownRequest,
    /// A binary frame could not be decoded (version 2 only).
    Malformed,
    /// A message is not allowed in the current handshake state (version 2 only). This closes the
    /// link at once.
    UnexpectedMessage,
}

/// A decoded version 1 frame.
pub(super) enum V1Message<'a> {
    Auth(AuthMessage),
    /// A request from the peer, with the request's id and its JSON body.
    Request(String, Option<Value>),
    Response(String, Result<Value, Value>),
    Push(Map<String, Value>),
    Heads(Vec<RawHead<'a>>),
    /// A frame that is invalid JSON, or an object of no known message type. It is ignored, as in
    /// Duniter.
    Ignored,
}

/// A frame of chain tip announcements (HEADs) in the usual JSON layout, which is decoded without
/// copying.
///
/// This is a fast path, because most frames contain only announcements that are already known. Any
/// other frame is decoded as a generic JSON `Value`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeadsFrame<'a> {
    #[serde(borrow)]
    body: HeadsBody<'a>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeadsBody<'a> {
    name: &'a str,
    heads: Vec<RawHead<'a>>,
}

/// Decodes a WebSocket text frame. An error counts towards the sender's limit of protocol errors
/// (WS-3).
pub(super) fn decode(text: &str) -> Result<V1Message<'_>, ProtocolError> {
    if let Ok(HeadsFrame {
        body: HeadsBody {
            name: "HEAD",
            heads,
        },
    }) = serde_json::from_str(text)
        && !heads.is_empty()
    {
        return Ok(V1Message::Heads(heads));
    }

    let Some(value) = parse_json(text) else {
        return Ok(V1Message::Ignored);
    };
    let Value::Object(mut object) = value else {
        return Err(ProtocolError::NotAnObject);
    };
    if object.contains_key("auth") {
        return AuthMessage::decode(&object).map(V1Message::Auth);
    }

    let mut id = |name| match object.remove(name) {
        Some(Value::String(id)) if !id.is_empty() => Some(id),
        _ => None,
    };
    let request_id = id("reqId");
    let response_id = id("resId");
    Ok(match (request_id, response_id, object.remove("body")) {
        (Some(id), _, body) => V1Message::Request(id, body.filter(|body| !body.is_null())),
        (None, Some(id), body) => {
            let result = object
                .remove("err")
                .map_or_else(|| Ok(body.unwrap_or_default()), Err);
            V1Message::Response(id, result)
        }
        (None, None, Some(Value::Object(body))) => V1Message::Push(body),
        _ => V1Message::Ignored,
    })
}

/// Parses a peer's JSON text. Returns `None` if it is invalid, or has too many arrays and objects
/// (WS-2).
pub(super) fn parse_json(text: &str) -> Option<Value> {
    if text.len() > MAX_CONTAINERS && count_containers(text) > MAX_CONTAINERS {
        return None;
    }
    serde_json::from_str(text).ok()
}

/// Counts the arrays and objects in a JSON text, without allocating.
pub(super) fn count_containers(text: &str) -> usize {
    let mut count = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    for &byte in text.as_bytes() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Encodes `text` as a JSON string.
pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

pub(super) fn request(id: &str, body: &str) -> String {
    format!(r#"{{"reqId":{},"body":{body}}}"#, quoted(id))
}

pub(super) fn response(id: &str, reply: &Reply) -> String {
    let (name, value) = match reply {
        Reply::Body(body) => ("body", body),
        Reply::Error(error) => ("err", error),
    };
    format!(r#"{{"resId":{},"{name}":{value}}}"#, quoted(id))
}

/// Encodes an unsolicited (push) message as a JSON frame. `value` must be valid JSON.
pub(super) fn push(name: &str, key: &str, value: &str) -> String {
    format!(r#"{{"body":{{"name":"{name}","{key}":{value}}}}}"#)
}

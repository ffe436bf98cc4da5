//! Text frames: one JSON object each, told apart by the first field that it has.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::handshake::AuthMessage;
use super::head::RawHead;
use super::query::Reply;

/// What counts against a peer; after [five](super::MAX_ERRORS) its link is cut. They are never told to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProtocolError {
    /// It was refused, and went on.
    Rejected,
    /// Its CONNECT or SYNC lacks a field, or has one of another type.
    MalformedConnect,
    /// So does its ACK.
    MalformedAck,
    /// So does its OK.
    MalformedOk,
    /// Its `auth` is none of the four words.
    UnknownAuth,
    /// It connects again when both sides are known, or says OK again.
    AlreadyAuthenticated,
    /// It says ACK again.
    AlreadyAcknowledged,
    /// It asks or tells before it said who it is.
    NotAuthenticated,
    /// The frame is JSON, and no object.
    NotAnObject,
    /// It answers what it was not asked.
    UnknownRequest,
    /// Its message is none; only in version 2, as the next one.
    Malformed,
    /// Its message has no place there: the link ends at once.
    UnexpectedMessage,
}

pub(super) enum V1Message<'a> {
    Auth(AuthMessage),
    /// Both begin with the request's id.
    Request(String, Option<Value>),
    Response(String, Result<Value, Value>),
    Push(Map<String, Value>),
    Heads(Vec<RawHead<'a>>),
    /// Not JSON, or an object that says nothing: passed over, as the reference does.
    Ignored,
}

/// Most frames are HEADs, and most of those are known: they are read in place. Whatever has another form is read as any JSON.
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
    let Ok(value) = serde_json::from_str::<Value>(text) else {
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
    let (request_id, response_id) = (id("reqId"), id("resId"));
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

/// A text as JSON, with quotes and escapes.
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

/// `value` is JSON.
pub(super) fn push(name: &str, key: &str, value: &str) -> String {
    format!(r#"{{"body":{{"name":"{name}","{key}":{value}}}}}"#)
}

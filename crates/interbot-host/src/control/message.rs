//! The objects of the [JSON-RPC 2.0 specification](https://www.jsonrpc.org/specification).
//!
//! Ids, parameters, results and events stay [`Raw`] text, because a `Value` would round their
//! numbers.

use std::collections::BTreeMap;

use interbot::BotId;
use interbot::api::{Error, ErrorKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

/// How many bytes of each end of a long error message are kept.
const EXCERPT_LEN: usize = 500;

/// JSON text.
pub(super) type Raw = Box<RawValue>;

/// Converts `value` to JSON text.
pub(super) fn encode(value: impl Serialize) -> Result<Raw, Error> {
    serde_json::value::to_raw_value(&value)
        .map_err(|error| Error::new(ErrorKind::InvalidValue, error))
}

/// Adds the member `jsonrpc` to a message.
#[derive(Serialize)]
pub(super) struct Versioned<T> {
    jsonrpc: &'static str,
    #[serde(flatten)]
    message: T,
}

impl<T> Versioned<T> {
    pub(super) const fn new(message: T) -> Self {
        Self {
            jsonrpc: "2.0",
            message,
        }
    }
}

/// Returns a message or a batch as a line.
pub(super) fn line(message: &impl Serialize) -> String {
    let text = serde_json::to_string(message).expect("messages have only strings as keys");
    text + "\n"
}

/// An error object (section 5.1). Its `data` is always an [`Error`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ErrorObject {
    code: i32,
    message: String,
    pub(super) data: Error,
}

impl ErrorObject {
    pub(super) const PARSE_ERROR: i32 = -32700;
    pub(super) const INVALID_REQUEST: i32 = -32600;
    pub(super) const METHOD_NOT_FOUND: i32 = -32601;
    pub(super) const INVALID_PARAMS: i32 = -32602;
    /// The request was understood, and failed.
    const REQUEST_FAILED: i32 = -32000;

    pub(super) fn new(code: i32, mut error: Error) -> Self {
        error.message = excerpt(&error.message);
        error.hint = error.hint.as_deref().map(excerpt);
        Self {
            code,
            message: error.message.clone(),
            data: error,
        }
    }

    /// Creates an error of the kind `invalid_argument`.
    pub(super) fn invalid(code: i32, message: impl std::fmt::Display) -> Self {
        Self::new(code, Error::new(ErrorKind::InvalidArgument, message))
    }
}

/// Omits all but 500 bytes at each end of an error message, which may quote a long input.
#[must_use]
pub fn excerpt(message: &str) -> String {
    let omitted = EXCERPT_LEN..message.len().saturating_sub(EXCERPT_LEN);
    let mut boundaries = omitted.filter(|index| message.is_char_boundary(*index));
    match (boundaries.next(), boundaries.next_back()) {
        (Some(start), Some(end)) => format!("{}…{}", &message[..start], &message[end..]),
        _ => message.into(),
    }
}

impl From<Error> for ErrorObject {
    fn from(error: Error) -> Self {
        Self::new(Self::REQUEST_FAILED, error)
    }
}

/// Returns `true` if `json` is a string, a number or `null`.
pub(super) fn is_id(json: &RawValue) -> bool {
    !json.get().starts_with(['[', '{', 't', 'f'])
}

/// A well-formed request object (section 4).
#[derive(Debug)]
pub(super) struct Request<'a> {
    /// `None` in a notification.
    pub(super) id: Option<Raw>,
    pub(super) method: String,
    /// The text of an object, or of an array that is not empty.
    pub(super) params: &'a str,
}

impl<'a> Request<'a> {
    /// Checks the shape of a request object. The error is the complete response.
    pub(super) fn parse(message: &'a RawValue) -> Result<Self, Response> {
        let invalid = |id: &Option<Raw>, message: &str| {
            let error = ErrorObject::invalid(ErrorObject::INVALID_REQUEST, message);
            let id = id.as_deref().unwrap_or(RawValue::NULL);
            Err(response(id, Err(error)))
        };
        let Ok(mut members) = BTreeMap::<String, &RawValue>::deserialize(message) else {
            return invalid(&None, "a request must be an object");
        };

        // The id comes first, so that the response to any other mistake can have it. The
        // specification permits a `null` id, which, unlike a missing one, gets a response.
        let id = match members.remove("id") {
            None => None,
            Some(id) if is_id(id) => Some(id.to_owned()),
            Some(_) => return invalid(&None, "`id` must be a number or a string"),
        };

        let mut string = |name| String::deserialize(members.remove(name)?).ok();
        if string("jsonrpc").is_none_or(|version| version != "2.0") {
            return invalid(&id, "`jsonrpc` must be \"2.0\"");
        }
        let Some(method) = string("method") else {
            return invalid(&id, "`method` must be a string");
        };

        // Absent parameters become an empty object, from which a method can decode its defaults.
        // The specification also permits an array, which is left for the method to decode.
        let params = match members.remove("params").map(RawValue::get) {
            None | Some("null") => "{}",
            // Some clients send an empty array for a method without parameters.
            Some(params) if serde_json::from_str::<[(); 0]>(params).is_ok() => "{}",
            Some(params) if params.starts_with(['{', '[']) => params,
            Some(_) => return invalid(&id, "`params` must be an object"),
        };

        // Every known member has been removed.
        match members.keys().next() {
            Some(key) => invalid(
                &id,
                &format!("unknown member `{key:.64}`; parameters go in `params`"),
            ),
            None => Ok(Self { id, method, params }),
        }
    }
}

/// A response object (section 5).
pub(super) type Response = Versioned<ResponseMembers>;

#[derive(Serialize)]
pub(super) struct ResponseMembers {
    id: Raw,
    #[serde(flatten)]
    outcome: Outcome,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Result(Raw),
    Error(Box<ErrorObject>),
}

pub(super) fn response(id: &RawValue, result: Result<Raw, ErrorObject>) -> Response {
    Versioned::new(ResponseMembers {
        id: id.to_owned(),
        outcome: result.map_or_else(|error| Outcome::Error(error.into()), Outcome::Result),
    })
}

/// A message that the bot sends without being asked.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "method", content = "params", rename_all = "snake_case")]
pub(super) enum Notification {
    /// The first message on a connection.
    Started {
        /// The bot's id.
        bot: BotId,
        /// The version of the program.
        version: String,
    },
    /// An event of a subscription.
    Event {
        /// The `id` of the request that opened the subscription.
        #[schemars(with = "Value")]
        subscription: Raw,
        /// The event. The last one is `{"type": "ended"}`.
        #[schemars(with = "Value")]
        event: Raw,
    },
    /// The last message on a connection, if the bot has stopped, could not start, or has too many
    /// connections.
    Stopped {
        /// The reason, or `None` after an orderly stop.
        error: Option<Error>,
    },
}

impl Notification {
    pub(super) fn line(self) -> String {
        line(&Versioned::new(self))
    }
}

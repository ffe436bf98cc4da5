//! The objects of the [JSON-RPC 2.0 specification](https://www.jsonrpc.org/specification).

use interbot::BotId;
use interbot::api::{Error, ErrorKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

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

    pub(super) fn new(code: i32, error: Error) -> Self {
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

impl From<Error> for ErrorObject {
    fn from(error: Error) -> Self {
        Self::new(Self::REQUEST_FAILED, error)
    }
}

/// A well-formed request object (section 4).
#[derive(Debug)]
pub(super) struct Request {
    /// `None` in a notification.
    pub(super) id: Option<Value>,
    pub(super) method: String,
    /// An object, or an array that is not empty.
    pub(super) params: Value,
}

impl Request {
    /// Checks the shape of a request object. The error is the complete response.
    pub(super) fn parse(message: Value) -> Result<Self, Value> {
        let invalid = |id: &Option<Value>, message: &str| {
            let error = ErrorObject::invalid(ErrorObject::INVALID_REQUEST, message);
            Err(response(id.as_ref().unwrap_or(&Value::Null), Err(error)))
        };
        let Value::Object(mut members) = message else {
            return invalid(&None, "a request must be an object");
        };
        let id = members.remove("id");
        if matches!(
            id,
            Some(Value::Bool(_) | Value::Array(_) | Value::Object(_))
        ) {
            return invalid(&None, "`id` must be a number or a string");
        }
        if members
            .remove("jsonrpc")
            .is_none_or(|version| version != "2.0")
        {
            return invalid(&id, "`jsonrpc` must be \"2.0\"");
        }
        let Some(Value::String(method)) = members.remove("method") else {
            return invalid(&id, "`method` must be a string");
        };
        let params = match members.remove("params") {
            None | Some(Value::Null) => Map::new().into(),
            // Some clients send this for a method without parameters.
            Some(Value::Array(items)) if items.is_empty() => Map::new().into(),
            Some(params @ (Value::Object(_) | Value::Array(_))) => params,
            Some(_) => return invalid(&id, "`params` must be an object"),
        };
        match members.keys().next() {
            Some(key) => invalid(
                &id,
                &format!("unknown member {key:?}; parameters go in `params`"),
            ),
            None => Ok(Self { id, method, params }),
        }
    }
}

/// Builds a response object (section 5).
pub(super) fn response(id: &Value, result: Result<Value, ErrorObject>) -> Value {
    let mut response = json!({ "jsonrpc": "2.0", "id": id });
    match result {
        Ok(result) => response["result"] = result,
        Err(error) => response["error"] = json!(error),
    }
    response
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
        subscription: Value,
        /// The event. The last one is `{"type": "ended"}`.
        event: Value,
    },
    /// The last message on a connection, if the bot has stopped, could not start, or has too many
    /// connections.
    Stopped {
        /// The reason, or `None` after an orderly stop.
        error: Option<Error>,
    },
}

impl From<Notification> for Value {
    fn from(notification: Notification) -> Self {
        let mut message = json!(notification);
        message["jsonrpc"] = "2.0".into();
        message
    }
}

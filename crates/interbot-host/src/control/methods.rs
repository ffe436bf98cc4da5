//! The table of methods, from which requests are dispatched and the OpenRPC document is generated.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use futures_util::{FutureExt, TryFutureExt};
use interbot::api::{self, Error, ErrorKind, MethodVisitor};
use interbot::client::Bot;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::message::{ErrorObject, Raw, encode};
use super::openrpc;
use super::requests::{OpenRequests, lock};

/// The methods whose parameters can take up to 100 times the size of their text in memory, because
/// they have nested lists or serde buffers them as a tree. A valid request is short.
const SHORT_METHODS: [&str; 6] = [
    "cancel",
    "chat.configure",
    "chat.open",
    "check_proposal",
    "prepare_recovery",
    "propose",
];
/// Maximum length of the parameters of the [`SHORT_METHODS`], in bytes.
const MAX_SHORT_PARAMS_LEN: usize = 64 << 10;

/// The result of a request, followed by the events of its subscription if it opens one. Dropping
/// the stream cancels the request.
pub(super) type Replies = BoxStream<'static, Result<Raw, Error>>;

type Handler = Box<dyn Fn(Session, &str) -> Result<Replies, ErrorObject> + Send + Sync>;
type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// One method: its handler, and the schemas of its types.
pub(super) struct Method {
    pub(super) name: &'static str,
    pub(super) params: SchemaFn,
    pub(super) result: SchemaFn,
    /// `None` unless the method opens a subscription.
    pub(super) event: Option<SchemaFn>,
    handler: Handler,
}

impl Method {
    /// Decodes the parameters and starts the request.
    pub(super) fn start(&self, session: Session, params: &str) -> Result<Replies, ErrorObject> {
        if SHORT_METHODS.contains(&self.name) && params.len() > MAX_SHORT_PARAMS_LEN {
            let message = format!("the parameters are longer than {MAX_SHORT_PARAMS_LEN} bytes");
            return Err(Error::new(ErrorKind::TooLarge, message).into());
        }
        (self.handler)(session, params)
    }
}

/// The methods of a [`Server`](super::Server), in the order in which `rpc.discover` lists them.
pub struct Methods(Vec<Method>);

impl fmt::Debug for Methods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.iter().map(|method| method.name);
        f.debug_list().entries(names).finish()
    }
}

impl Methods {
    /// Returns the requests of [`api`], and `rpc.discover`.
    pub(super) fn of_api() -> Self {
        let mut methods = Self(Vec::new());
        api::Request::visit_methods(&mut ApiVisitor(&mut methods));
        methods.add(openrpc::DISCOVER, |session, _: Discover| async move {
            Ok(openrpc::document(&session.methods))
        });
        methods
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Method> {
        self.0.iter()
    }

    pub(super) fn find(&self, name: &str) -> Result<&Method, ErrorObject> {
        if let Some(method) = self.iter().find(|method| method.name == name) {
            return Ok(method);
        }

        let message = format!("unknown method `{name:.64}`");
        let hint = match name {
            // Several messages advise `interbot migrate`, which only that program can carry out.
            "migrate" => {
                "this bot runs in a Rust program. To return to its community, restart that with \
                 the invitation in `Builder::create_or_join`; a move to another needs `Migration`"
            }
            _ => {
                "`rpc.discover` describes this bot's methods; a Rust program may offer fewer than \
                 the `interbot` program"
            }
        };
        let error = Error::new(ErrorKind::InvalidArgument, message).with_hint(hint);
        Err(ErrorObject::new(ErrorObject::METHOD_NOT_FOUND, error))
    }

    /// Adds a method, unless there is one with this name. `P` is a struct, whose doc comment
    /// documents the method. The handler's future is dropped if the client cancels the request.
    pub fn add<P, R, F>(
        &mut self,
        name: &'static str,
        handler: impl Fn(Session, P) -> F + Send + Sync + 'static,
    ) where
        P: DeserializeOwned + JsonSchema,
        R: Serialize + JsonSchema,
        F: Future<Output = Result<R, Error>> + Send + 'static,
    {
        self.insert::<P, R>(name, None, move |session, params| {
            handler(session, params)
                .map(|result| encode(result?))
                .into_stream()
                .boxed()
        });
    }

    /// Like [`add`](Self::add), for a method whose result is `null`, and whose events are the items
    /// of a stream.
    pub fn add_subscription<P, S, F>(
        &mut self,
        name: &'static str,
        handler: impl Fn(Session, P) -> F + Send + Sync + 'static,
    ) where
        P: DeserializeOwned + JsonSchema,
        S: Stream<Item: Serialize + JsonSchema> + Send + 'static,
        F: Future<Output = Result<S, Error>> + Send + 'static,
    {
        let event = SchemaGenerator::subschema_for::<S::Item>;
        self.insert::<P, ()>(name, Some(event), move |session, params| {
            let replies = |events: S| stream::iter([encode(())]).chain(events.map(encode));
            handler(session, params)
                .map_ok(replies)
                .try_flatten_stream()
                .boxed()
        });
    }

    fn insert<P: DeserializeOwned + JsonSchema, R: JsonSchema>(
        &mut self,
        name: &'static str,
        event: Option<SchemaFn>,
        start: impl Fn(Session, P) -> Replies + Send + Sync + 'static,
    ) {
        if self.find(name).is_ok() {
            return;
        }
        self.0.push(Method {
            name,
            params: P::json_schema,
            result: SchemaGenerator::subschema_for::<R>,
            event,
            handler: Box::new(move |session, params| Ok(start(session, decode(params)?))),
        });
    }
}

struct ApiVisitor<'a>(&'a mut Methods);

impl MethodVisitor for ApiVisitor<'_> {
    fn visit<M: api::Method>(&mut self) {
        if M::NAME == <api::Cancel as api::Method>::NAME {
            // The node's `cancel` takes the node's own request ids. A client knows only its
            // JSON-RPC ids, so the connection implements this method itself.
            return self.0.add(M::NAME, |session, Cancel { request }| {
                session.requests.cancel(&request);
                async { Ok(()) }
            });
        }

        let event = SchemaGenerator::subschema_for::<api::Event> as SchemaFn;
        let event = M::IS_SUBSCRIPTION.then_some(event);
        self.0
            .insert::<M, M::Output>(M::NAME, event, |session, params| {
                forward(session.bot(), params)
            });
    }
}

/// Passes a request to the bot.
fn forward<M: api::Method>(bot: &Bot, params: M) -> Replies {
    let result: fn(_) -> _ = |response| encode(M::output(response));
    forward_request(bot, params.into(), result)
}

/// The part of [`forward`] that need not be compiled for each method.
fn forward_request(
    bot: &Bot,
    request: api::Request,
    encode_result: fn(api::Response) -> Result<Raw, Error>,
) -> Replies {
    let result = move |response: Result<api::Response, Error>| encode_result(response?);
    if request.is_subscription() {
        let (response, events) = bot.subscribe(request);
        response
            .map(result)
            .into_stream()
            .chain(events.map(|event| encode(event?)))
            .boxed()
    } else {
        bot.send_request(request).map(result).into_stream().boxed()
    }
}

fn decode<P: DeserializeOwned>(params: &str) -> Result<P, ErrorObject> {
    let invalid = |message: &str| ErrorObject::invalid(ErrorObject::INVALID_PARAMS, message);
    if params.starts_with('[') {
        return Err(invalid("parameters must be given by name, in an object"));
    }

    let mut params = serde_json::Deserializer::from_str(params);
    serde_path_to_error::deserialize(&mut params).map_err(|error| {
        // The message starts with the path of the parameter, which identifies it better than the
        // line and column at the end. Those are cut off.
        let message = error.to_string();
        let without_position = message.rsplit_once(" at line ");
        invalid(without_position.map_or(&message, |(message, _)| message))
    })
}

/// Cancels a request of this connection that has not been answered yet, or ends a subscription.
///
/// An unanswered request then fails with the error kind `cancelled`, but a write, vote or call may
/// still take effect. An unknown id is ignored.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Cancel {
    /// The `id` of the request.
    #[schemars(with = "Value")]
    request: Raw,
}

/// Returns the OpenRPC document that describes all methods.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Discover {}

/// What a handler can access: the bot, and the state of its connection.
#[derive(Clone)]
pub struct Session {
    bot: Bot,
    pub(super) methods: Arc<Methods>,
    pub(super) requests: OpenRequests,
    state: Arc<Mutex<HashMap<TypeId, Arc<dyn Any + Send + Sync>>>>,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Session").field(&self.bot).finish()
    }
}

impl Session {
    pub(super) fn new(bot: Bot, methods: Arc<Methods>) -> Self {
        Self {
            bot,
            methods,
            requests: OpenRequests::default(),
            state: Arc::default(),
        }
    }

    /// Returns a [detached](Bot::detached) handle to the bot.
    #[must_use]
    pub const fn bot(&self) -> &Bot {
        &self.bot
    }

    /// Returns the connection's value of the type `T`, which is created on first use and dropped
    /// when the connection closes.
    #[must_use]
    pub fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut state = lock(&self.state);
        let value = state
            .entry(TypeId::of::<T>())
            .or_insert_with(|| Arc::new(T::default()));
        value.clone().downcast().unwrap_or_default()
    }
}

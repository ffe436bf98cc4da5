//! The table of methods, from which requests are dispatched and the OpenRPC document is generated.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};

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
use crate::doctor::reachability::{self, CheckReachability};
use crate::run::{Migrator, Network};

/// All methods of the server.
pub(super) static METHODS: LazyLock<Methods> = LazyLock::new(|| {
    let mut methods = Methods::default();
    api::Request::visit_methods(&mut methods);
    methods.add("migrate", |session, Migrate { invitation }| async move {
        session.migrator().begin(&invitation).await
    });
    methods.add(
        "migration_report",
        |session, _: MigrationReport| async move { Ok(session.migrator().report()) },
    );
    methods.add(
        reachability::METHOD,
        |session, _: CheckReachability| async move {
            reachability::check(&session.bot, &session.network).await
        },
    );
    super::chat::register(&mut methods);
    methods.add(openrpc::DISCOVER, |_, _: Discover| async {
        Ok(openrpc::document())
    });
    methods
});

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
        (self.handler)(session, params)
    }
}

/// Methods in the order of their documentation.
#[derive(Default)]
pub(super) struct Methods(Vec<Method>);

impl Methods {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Method> {
        self.0.iter()
    }

    pub(super) fn find(&self, name: &str) -> Result<&Method, ErrorObject> {
        self.iter()
            .find(|method| method.name == name)
            .ok_or_else(|| {
                let error = Error::new(
                    ErrorKind::InvalidArgument,
                    format!("unknown method `{name:.64}`"),
                );
                let error = error.with_hint("`rpc.discover` describes all methods");
                ErrorObject::new(ErrorObject::METHOD_NOT_FOUND, error)
            })
    }

    /// Adds a method. `P` is a struct, whose doc comment documents the method.
    pub(super) fn add<P, R, F>(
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

    /// Adds a method whose result is `null`, and whose events are the items of a stream.
    pub(super) fn add_subscription<P, S, F>(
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
        self.0.push(Method {
            name,
            params: P::json_schema,
            result: SchemaGenerator::subschema_for::<R>,
            event,
            handler: Box::new(move |session, params| Ok(start(session, decode(params)?))),
        });
    }
}

impl MethodVisitor for Methods {
    fn visit<M: api::Method>(&mut self) {
        if M::NAME == <api::Cancel as api::Method>::NAME {
            // A client knows its requests by their JSON-RPC ids, and not by the node's.
            return self.add(M::NAME, |session, Cancel { request }| {
                session.requests.cancel(&request);
                async { Ok(()) }
            });
        }
        let event = SchemaGenerator::subschema_for::<api::Event> as SchemaFn;
        let event = M::IS_SUBSCRIPTION.then_some(event);
        self.insert::<M, M::Output>(M::NAME, event, |session, params| {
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
        // The path identifies the parameter better than a position in the line does.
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
    request: Value,
}

/// Applies to another community, and moves the bot and its data there once it is admitted.
///
/// The response comes when the application has started. The bot keeps working in its community
/// until the move, and then restarts. If it was started with `--rpc`, the program instead exits
/// with status 75, and its parent should start it again.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Migrate {
    /// An invitation from a member of the other community.
    invitation: String,
}

/// Returns sentences for the owner about the outcome of the latest migration, or `None` if there
/// has been none.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MigrationReport {}

/// Returns the OpenRPC document that describes all methods.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Discover {}

/// What a handler can access: the bot, and the state of its connection.
#[derive(Clone)]
pub(super) struct Session {
    bot: Bot,
    migrator: Migrator,
    network: Arc<Network>,
    pub(super) requests: OpenRequests,
    state: Arc<Mutex<HashMap<TypeId, Arc<dyn Any + Send + Sync>>>>,
}

impl Session {
    pub(super) fn new(bot: Bot, migrator: Migrator, network: Network) -> Self {
        Self {
            bot,
            migrator,
            network: network.into(),
            requests: OpenRequests::default(),
            state: Arc::default(),
        }
    }

    pub(super) fn bot(&self) -> &Bot {
        &self.bot
    }

    pub(super) fn migrator(&self) -> &Migrator {
        &self.migrator
    }

    /// Returns the connection's value of the type `T`, which is created on first use and dropped
    /// when the connection closes.
    pub(super) fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut state = lock(&self.state);
        let value = state
            .entry(TypeId::of::<T>())
            .or_insert_with(|| Arc::new(T::default()));
        value.clone().downcast().unwrap_or_default()
    }
}

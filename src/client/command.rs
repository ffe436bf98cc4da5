//! Typed commands: declaring, serving and calling them.

use alloc::borrow::Cow;
use alloc::sync::Arc;
use core::any::Any;
use core::fmt;
use core::marker::PhantomData;
use core::panic::AssertUnwindSafe;
use core::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::decoding::ValueDecoder;
use super::request::output;
use super::{Bot, MemberRef, Pending, millis};
use crate::api::{self, Allow, CallReply, Error, ErrorKind, Event, Invocation, Json, NamedBot};

/// The error of a command's handler. The caller receives its text.
pub type HandlerError = Box<dyn core::error::Error + Send + Sync>;

/// The declaration of a command that takes an `A` and returns an `R`, shared by caller and callee.
///
/// # Examples
///
/// ```
/// use interbot::prelude::*;
///
/// const WEATHER: Command<String, String> = Command::new("weather");
/// const RESTART: Command<(), ()> = Command::new("restart");
///
/// async fn run(bot: Bot) -> Result<(), Error> {
///     bot.register(WEATHER, async |_caller, city| Ok(format!("rain in {city}"))).await?;
///     bot.register(RESTART.allow(["eggbot"]), async |_caller, ()| Ok(())).await?;
///
///     let forecast = bot.call(WEATHER, "Rome".into()).on("eggbot").await?;
///     println!("{forecast}");
///     Ok(())
/// }
/// ```
pub struct Command<A, R> {
    name: Cow<'static, str>,
    help: Cow<'static, str>,
    allow: Allow,
    signature: PhantomData<fn(A) -> R>,
}

impl<A, R> Command<A, R> {
    /// Declares a command that learners and voters may call. The name is checked when it is used.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            help: Cow::Borrowed(""),
            allow: Allow::Members,
            signature: PhantomData,
        }
    }

    /// Like [`new`](Self::new), for a name that is known only at run time.
    #[must_use]
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into().into(),
            ..Self::new("")
        }
    }

    /// Sets one line of help text, which other members can see.
    #[must_use]
    pub fn help(self, help: impl Into<Cow<'static, str>>) -> Self {
        Self {
            help: help.into(),
            ..self
        }
    }

    /// Permits only the members with these ids or names to call the command.
    ///
    /// A name keeps standing for the first key that it has denoted; see [`Allow::Only`].
    #[must_use]
    pub fn allow(self, members: impl IntoIterator<Item = impl Into<MemberRef>>) -> Self {
        let members = members.into_iter().map(|member| member.into().0).collect();
        Self {
            allow: Allow::Only(members),
            ..self
        }
    }

    /// Permits every member to call the command. By default, readers may not.
    #[must_use]
    pub fn allow_readers(self) -> Self {
        Self {
            allow: Allow::Readers,
            ..self
        }
    }

    /// Permits only the current voters to call the command.
    #[must_use]
    pub fn allow_voters(self) -> Self {
        Self {
            allow: Allow::Voters,
            ..self
        }
    }

    /// Returns the name of the command.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<A, R> Clone for Command<A, R> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            help: self.help.clone(),
            allow: self.allow.clone(),
            signature: PhantomData,
        }
    }
}

impl<A, R> fmt::Debug for Command<A, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Command")
            .field(&self.name)
            .field(&self.allow)
            .finish()
    }
}

impl Bot {
    /// Serves a command until it is [unregistered](Self::unregister) or the bot stops. The command
    /// and its allow list take effect together, in place of any earlier command with that name.
    /// While this bot is a reader, no other member sees the command or can call it.
    ///
    /// Each call runs at most once, in a task of its own. If the handler returns an error or
    /// panics, the caller gets [`ErrorKind::CommandFailed`]. If it still runs when the call's timeout
    /// has passed, its future is dropped. A caller that gives up earlier does not tell the callee.
    ///
    /// Dropping the returned future does not cancel the registration.
    ///
    /// # Errors
    ///
    /// Returns an error if the name is invalid, or if this bot has too many commands.
    ///
    /// # Examples
    ///
    /// Calls run concurrently, so the handler's future cannot borrow from the handler, as that of
    /// an `async move` closure would. Clone the state for each call:
    ///
    /// ```
    /// use interbot::prelude::*;
    ///
    /// const WHAT: Command<String, Option<String>> = Command::new("what");
    ///
    /// async fn serve(bot: &Bot) -> Result<(), Error> {
    ///     // An ordinary handle in a handler would keep the bot running until `stop`.
    ///     let facts = bot.detached().map::<String>("facts");
    ///     let handler = move |_caller, key: String| {
    ///         let facts = facts.clone();
    ///         async move { Ok(facts.get(&key).await?) }
    ///     };
    ///     bot.register(WHAT, handler).await
    /// }
    /// ```
    pub fn register<A, R, F, T>(&self, command: Command<A, R>, handler: F) -> Pending<()>
    where
        A: DeserializeOwned + 'static,
        R: Serialize + 'static,
        F: Fn(NamedBot, A) -> T + Send + Sync + 'static,
        T: Future<Output = Result<R, HandlerError>> + Send + 'static,
    {
        let request = api::RegisterCommand {
            name: command.name.into(),
            help: command.help.into(),
            allow: command.allow,
        };
        // The task below lives as long as the command. It gets a detached handle, so that the bot
        // still stops when the application drops its last one.
        let bot = self.detached();
        let handler = Arc::new(handler);
        // Registering opens a subscription. Its response goes to the caller of this method, and its
        // events, one for each call, go to the task. Other events carry no call, and are skipped
        // (`None`).
        let (registered, mut invocations) = bot.open(
            request.into(),
            output::<api::RegisterCommand>,
            |_, event| match event {
                Event::Invocation(invocation) => Some(Ok(invocation)),
                _ => None,
            },
        );

        self.spawn(async move {
            // The stream yields no errors. It ends when the registration is refused, replaced or
            // withdrawn, or when the bot stops.
            while let Some(Ok(invocation)) = invocations.next().await {
                let handler = handler.clone();
                let caller = invocation.caller.clone();
                let decoder = bot.decoder.clone();
                let arguments = invocation.arguments.clone();
                // Decoding and the call of the handler happen inside this future, so that `serve`
                // also catches their panics.
                let work = async move {
                    let invalid = |error: Error| error.context("invalid arguments");
                    let running = handler(caller, decoder.decode(&arguments).map_err(invalid)?);
                    Ok(Json::encode(&running.await?)?)
                };
                // Each call gets its own task, so that a slow handler does not delay later calls.
                bot.spawn(serve(bot.clone(), invocation, Box::pin(work)));
            }
        });
        registered
    }

    /// Stops serving the command with this name. Calls that are running continue.
    pub fn unregister(&self, name: &str) -> Pending<()> {
        self.request(api::UnregisterCommand { name: name.into() })
    }

    /// Calls a command on one member, with end-to-end encryption.
    ///
    /// Unless [`on`](CallBuilder::on) names the callee, it is any other online member that has
    /// registered the command, or this bot if there is no other.
    ///
    /// At most 256 calls can be open, and a dropped one stays open until its result or its timeout.
    /// So give up with [`timeout`](CallBuilder::timeout), and not by dropping the future.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::UnknownCommand`], [`ErrorKind::PermissionDenied`] or
    /// [`ErrorKind::CommandFailed`] as reported by the callee. After [`ErrorKind::Timeout`], the
    /// command may or may not have run. If the callee is offline and stays silent for 3 seconds,
    /// the error is [`ErrorKind::Unavailable`], and the command has not run.
    pub fn call<A: Serialize, R>(&self, command: Command<A, R>, arguments: A) -> CallBuilder<R> {
        let request = Json::encode(&arguments)
            .map(|arguments| api::Call::new(command.name).with_arguments(arguments));
        CallBuilder {
            bot: self.clone(),
            request,
            result: PhantomData,
        }
    }

    /// Calls a command on all other members that have registered it. Every member can read the
    /// arguments. The results are encrypted end to end.
    ///
    /// A member that is offline is not awaited, and its result is [`ErrorKind::Unavailable`]. If it
    /// only appears to be offline, it may still run the command.
    pub fn call_all<A: Serialize, R>(
        &self,
        command: Command<A, R>,
        arguments: A,
    ) -> CallAllBuilder<R> {
        CallAllBuilder(self.call(command, arguments))
    }
}

/// Runs the handler of one invocation until the call's timeout, and sends its result.
async fn serve(
    bot: Bot,
    invocation: Invocation,
    work: BoxFuture<'static, Result<Json, HandlerError>>,
) {
    let timeout = Duration::from_millis(invocation.timeout_ms);
    let work = AssertUnwindSafe(work).catch_unwind();
    let outcome = match bot.timeout(timeout, work).await {
        Ok(Ok(outcome)) => outcome.map_err(|error| error.to_string()),
        Ok(Err(panic)) => Err(format!("handler panicked: {}", panic_message(&*panic))),
        // The call has timed out, or the bot has stopped.
        Err(_) => return,
    };

    let respond = |outcome: Result<Json, String>| {
        let (result, error) = match outcome {
            Ok(result) => (result, None),
            Err(error) => (Json::NULL, Some(error)),
        };
        bot.request(api::Respond {
            invocation: invocation.id,
            result,
            error,
        })
    };
    // If the node refuses the result as too large, respond with that error in its place.
    if let Err(error) = respond(outcome).await
        && error.kind == ErrorKind::TooLarge
    {
        respond(Err(error.message)).detach();
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    owned
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

fn decode_result<R: DeserializeOwned>(
    decoder: &ValueDecoder,
    from: &NamedBot,
    result: &Json,
) -> Result<R, Error> {
    decoder
        .decode(result)
        .map_err(|error| error.context(format!("invalid result from {from}")))
}

/// A call of one member, which starts when it is awaited. Created by [`Bot::call`].
#[derive(Debug)]
#[must_use = "nothing is called until this is awaited"]
pub struct CallBuilder<R> {
    bot: Bot,
    request: Result<api::Call, Error>,
    result: PhantomData<fn() -> R>,
}

impl<R: DeserializeOwned> CallBuilder<R> {
    /// Calls the member with this id or name.
    pub fn on(mut self, member: impl Into<MemberRef>) -> Self {
        if let Ok(request) = &mut self.request {
            request.member = Some(member.into().0);
        }
        self
    }

    /// Sets how long to wait for the result, 1 ms to 24 hours. Defaults to 30 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        if let Ok(request) = &mut self.request {
            request.timeout_ms = Some(millis(timeout));
        }
        self
    }

    /// Makes the call, and returns the result together with the member that ran the command.
    ///
    /// # Errors
    ///
    /// See [`Bot::call`].
    pub async fn reply(self) -> Result<CallReply<R>, Error> {
        let CallReply { from, result } = self.bot.request(self.request?).await?;
        Ok(CallReply {
            result: decode_result(&self.bot.decoder, &from, &result)?,
            from,
        })
    }
}

impl<R: DeserializeOwned + 'static> IntoFuture for CallBuilder<R> {
    type Output = Result<R, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.reply().await?.result) })
    }
}

/// The result of a call on one of several members.
type MemberResult<R> = (NamedBot, Result<R, Error>);

/// A call of all other members. Created by [`Bot::call_all`].
///
/// Awaiting it returns each member with its result, once all that were online have responded or
/// timed out. It fails with [`ErrorKind::Stopped`] if this bot stops first.
#[derive(Debug)]
#[must_use = "nothing is called until this is awaited"]
pub struct CallAllBuilder<R>(CallBuilder<R>);

impl<R: DeserializeOwned + Send + 'static> CallAllBuilder<R> {
    /// Sets how long to wait for the results, 1 ms to 24 hours. Defaults to 30 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self(self.0.timeout(timeout))
    }

    /// Makes the call, and yields each member's result as it arrives. An error outside of a pair
    /// means that the call could not be made, or that results were dropped because they were not
    /// read. Like every stream, it ends early if this bot stops.
    pub fn stream(self) -> impl Stream<Item = Result<MemberResult<R>, Error>> + Send + Unpin {
        let results: BoxStream<'static, _> = match self.0.request {
            Ok(api::Call {
                command,
                arguments,
                timeout_ms,
                ..
            }) => {
                let request = api::CallAll {
                    command,
                    arguments,
                    timeout_ms,
                };
                self.0.bot.stream(request, decode_member_result).boxed()
            }
            Err(error) => stream::iter([Err(error)]).boxed(),
        };
        results
    }
}

fn decode_member_result<R: DeserializeOwned>(
    decoder: &ValueDecoder,
    event: Event,
) -> Option<Result<MemberResult<R>, Error>> {
    let Event::CallResult {
        from,
        result,
        error,
    } = event
    else {
        return None;
    };
    let result = match error {
        Some(error) => Err(error),
        None => decode_result(decoder, &from, &result),
    };
    Some(Ok((from, result)))
}

impl<R: DeserializeOwned + Send + 'static> IntoFuture for CallAllBuilder<R> {
    type Output = Result<Vec<MemberResult<R>>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let bot = self.0.bot.clone();
        let results = self.stream().try_collect();
        Box::pin(async move {
            let results = results.await?;

            // The stream also ends when the bot stops, and results may then be missing. A stopped
            // bot fails every request, whereas a busy one is still running.
            match bot.now().await {
                Err(error) if error.kind != ErrorKind::Busy => Err(error),
                _ => Ok(results),
            }
        })
    }
}

//! [`Bot`], an async handle to a running node that depends on no runtime.
//!
//! Application code that is written against `Bot` runs unchanged on the tokio host
//! (`interbot-host`), on a custom runtime, and in the simulator. For that, it must use
//! [`Bot::sleep`], [`Bot::timeout`], [`Bot::now`] and [`Bot::spawn`] instead of a runtime's own.
//!
//! | to | use |
//! | --- | --- |
//! | share values | [`Bot::map`], [`Bot::per_author`], [`Bot::endorsements`] |
//! | share records, lists and scores | [`Bot::log`], [`Bot::set`], [`Bot::counter`] |
//! | reach the members that are online | [`Bot::topic`] |
//! | reach one member, even if it is offline | [`Bot::send`], [`Bot::inbox`] |
//! | run code on other members | [`Bot::register`], [`Bot::call`], [`Bot::call_all`] |
//! | let one of several bots handle a task | [`Bot::claim`] |
//! | let one of several bots answer a chat line | `Chat::claim` of the crate `interbot-chat` |
//! | keep something running on one bot, with the others as standbys | [`Bot::hold`] |
//! | admit and remove members | [`Bot::invite`], [`Bot::propose`], [`Bot::vote`] |
//! | observe the bot | [`Bot::events`], [`Bot::status`], [`Bot::health`], [`Bot::metrics`] |
//! | do anything else in [`api`] | [`Bot::request`], [`Bot::subscribe`] |
//!
//! Values can have any type that serde can convert to and from JSON.
//!
//! # Examples
//!
//! ```
//! use interbot::prelude::*;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Fact {
//!     text: String,
//! }
//!
//! async fn run(bot: Bot) -> Result<(), Error> {
//!     bot.ready().await?;
//!     let facts = bot.map::<Fact>("facts");
//!     facts.put("tea", &Fact { text: "hot".into() }).await?;
//!     bot.counter("karma").add("rust", 1).await?;
//!
//!     let mut changes = facts.watch("");
//!     while let Some(change) = changes.next().await {
//!         match change {
//!             Ok(change) => println!("{} changed {}", change.author, change.key),
//!             // A value of the wrong type does not end the stream.
//!             Err(error) => eprintln!("{error}"),
//!         }
//!     }
//!     Ok(())
//! }
//! ```
//!
//! # Errors and cancellation
//!
//! Every operation fails with an [`Error`], whose [`kind`](Error::kind) is
//! [`Stopped`](api::ErrorKind::Stopped) once the bot has stopped. Dropping a future cancels its
//! request, but a write, vote or call may still take effect. Dropping a [`Subscription`] ends it.
//!
//! # Hosts
//!
//! A host creates the handle with [`channel`], and connects it to its node through the [`Driver`].

mod claim;
mod command;
mod data;
mod decoding;
mod driver;
mod hold;
mod member_ref;
mod membership;
mod messaging;
mod request;
mod subscription;

use alloc::sync::Arc;
use core::fmt;
use core::pin::pin;
use core::time::Duration;

use futures_channel::mpsc::{self, UnboundedSender};
use futures_channel::oneshot;
use futures_util::future::{Either, FutureExt, Shared, select};

pub use claim::{ClaimGuard, ClaimOutcome};
pub use command::{CallAllBuilder, CallBuilder, Command, HandlerError};
pub use data::{Counter, Endorsements, Log, Map, PerAuthor, PutBuilder, ScanStream, Set};
#[cfg(feature = "arbitrary")]
pub(crate) use decoding::Decoding;
pub use driver::{Driver, Task};
/// The `futures` trait that subscriptions and scans implement.
pub use futures_core::Stream;
pub use member_ref::MemberRef;
pub use messaging::{SendBuilder, Topic};
pub use request::{Pending, Requester};
pub use subscription::Subscription;

use crate::api::{self, Error, ErrorKind, Method};
use crate::identity::BotId;
use crate::node::Node;
use crate::time::Now;
use decoding::ValueDecoder;
use driver::DriverMessage;

/// Creates a handle to `node`, and the [`Driver`] through which the host serves it.
#[must_use]
pub fn channel(node: &Node) -> (Bot, Driver) {
    let (sender, receiver) = mpsc::unbounded();
    let (closed, outcome) = oneshot::channel();
    let bot = Bot {
        outcome: outcome.shared(),
        id: node.id(),
        decoder: ValueDecoder::default(),
        _keep_alive: Some(Arc::new(StopOnDrop(sender.clone()))),
        sender,
    };
    (bot, Driver::new(receiver, closed))
}

/// A cloneable handle to one running bot. See the [module documentation](self) for an overview.
///
/// The bot stops when the last clone is dropped, including those inside typed handles and
/// subscriptions. A program that is about to exit should wait for [`stop`](Self::stop).
#[derive(Clone)]
pub struct Bot {
    id: BotId,
    decoder: ValueDecoder,
    sender: UnboundedSender<DriverMessage>,
    /// Resolves when the host has closed the driver.
    outcome: Shared<oneshot::Receiver<Result<(), Error>>>,
    /// `None` in a [detached](Self::detached) handle.
    _keep_alive: Option<Arc<StopOnDrop>>,
}

/// Stops the bot when the application has dropped its last handle.
struct StopOnDrop(UnboundedSender<DriverMessage>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        // An error means that the bot has already stopped.
        let _ = self.0.unbounded_send(DriverMessage::Stop);
    }
}

impl Bot {
    /// Returns this bot's id, which is its public key.
    #[must_use]
    pub const fn id(&self) -> BotId {
        self.id
    }

    /// Sends any request of the [`api`], and returns a future of its result.
    ///
    /// The request is sent at once, so requests start in the order of these calls. Use
    /// [`subscribe`](Self::subscribe) for a request that opens a subscription.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn run(bot: interbot::client::Bot) -> Result<(), interbot::api::Error> {
    /// for namespace in bot.request(interbot::api::ListNamespaces::new()).await? {
    ///     println!("{}", namespace.namespace);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn request<M: Method>(&self, params: M) -> Pending<M::Output> {
        self.submit(params.into(), request::output::<M>)
    }

    /// Like [`request`](Self::request), for a request whose method is known only at run time.
    pub fn send_request(&self, request: api::Request) -> Pending<api::Response> {
        self.submit(request, Ok)
    }

    /// Sends a request that opens a subscription. Returns a future of the response, and the stream
    /// of events, which is empty if the request fails.
    ///
    /// The stream yields no errors, and reports overflow as [`Event::Lagged`](api::Event::Lagged).
    pub fn subscribe(
        &self,
        request: impl Into<api::Request>,
    ) -> (Pending<api::Response>, Subscription<api::Event>) {
        self.open(request.into(), Ok, |_, event| Some(Ok(event)))
    }

    /// Waits until this bot is a member and has its neighbours' data.
    ///
    /// A new bot waits for the members' vote, which can take days. If synchronising then makes no
    /// progress for 10 s, for example because all other members are offline, or takes 10 minutes,
    /// a member is ready with the data that it has.
    ///
    /// A neighbour may be catching up itself, and writes may still be on their way, so a ready bot
    /// can lack data that another member has.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::NotAMember`] if this bot's application fails or it was removed.
    pub fn ready(&self) -> Pending<()> {
        self.request(api::Ready::default())
    }

    /// Like [`ready`](Self::ready), with a time limit.
    ///
    /// # Errors
    ///
    /// Also returns [`ErrorKind::Timeout`], with a message that says what is missing.
    pub fn ready_within(&self, timeout: Duration) -> Pending<()> {
        self.request(api::Ready {
            timeout_ms: Some(millis(timeout)),
        })
    }

    /// Returns the state of this bot: its membership, addresses and synchronisation.
    pub fn status(&self) -> Pending<api::Status> {
        self.request(api::GetStatus {})
    }

    /// Ends the wait that [`Status::paused`](api::Status::paused) describes, after a restore or a
    /// change of the clock. See [`api::Resume`] for the risks.
    pub fn resume(&self) -> Pending<api::ResumeReport> {
        self.request(api::Resume {})
    }

    /// Returns this bot's counters and gauges.
    pub fn metrics(&self) -> Pending<api::Metrics> {
        self.request(api::GetMetrics {})
    }

    /// Returns this bot's links.
    pub fn peers(&self) -> Pending<Vec<api::Peer>> {
        self.request(api::ListPeers {})
    }

    /// Stores an address of a member, given by id or name, and waits until a link with it is open.
    ///
    /// # Errors
    ///
    /// Returns the reason if the first attempt fails. The bot keeps trying.
    pub fn connect(&self, member: impl Into<MemberRef>, address: impl Into<String>) -> Pending<()> {
        self.request(api::Connect {
            member: member.into().0,
            address: address.into(),
        })
    }

    /// Subscribes to proposals, decisions, changes of members and links, and warnings.
    pub fn events(&self) -> Subscription<api::Event> {
        self.stream(api::Events {}, |_, event| Some(Ok(event)))
    }

    /// Returns the time on the bot's clocks, which is virtual in the simulator.
    pub fn now(&self) -> Pending<Now> {
        self.request(api::GetTime {})
    }

    /// Waits for `duration` on the bot's monotonic clock, rounded up to milliseconds.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Stopped`] as soon as the bot stops, so `?` ends a periodic task.
    pub fn sleep(&self, duration: Duration) -> Pending<()> {
        self.request(api::Sleep {
            duration_ms: millis(duration),
        })
    }

    /// Waits for `future`, for at most `duration` on the bot's monotonic clock.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Timeout`], and drops the future, if the time runs out.
    pub async fn timeout<F: IntoFuture>(
        &self,
        duration: Duration,
        future: F,
    ) -> Result<F::Output, Error> {
        match select(pin!(future.into_future()), self.sleep(duration)).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right((slept, _)) => {
                slept?;
                Err(Error::new(
                    ErrorKind::Timeout,
                    format!("timed out after {duration:?}"),
                ))
            }
        }
    }

    /// Runs a task in the background, on the host's executor. If the bot has stopped, the task is
    /// dropped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.notify(DriverMessage::Spawn(Box::pin(task)));
    }

    /// Stops the bot, and waits until its state is durable and the host has released its resources.
    ///
    /// The bot first spends up to five seconds on running commands and on sending what it has
    /// queued. A command's handler that awaits this thus waits for itself, and its caller gets no
    /// result. It should [`spawn`](Self::spawn) the stop instead.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Unavailable`] if posts [may have reached no member](api::Stop), or the
    /// error that had stopped the bot earlier, such as a full disk.
    pub async fn stop(&self) -> Result<(), Error> {
        let requested = self.request(api::Stop {}).await;
        self.stopped().await?;
        match requested {
            Err(error) if error.kind != ErrorKind::Stopped => Err(error),
            _ => Ok(()),
        }
    }

    /// Waits until the bot has stopped, for any reason.
    ///
    /// # Errors
    ///
    /// Returns the error that stopped the bot, such as a full disk.
    pub async fn stopped(&self) -> Result<(), Error> {
        self.outcome
            .clone()
            .await
            .unwrap_or_else(|_| Err(driver::dropped()))
    }

    /// Returns a handle that does not keep the bot running, for a background task that should end
    /// with the application's last handle. Its clones do not keep it running either.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self {
            _keep_alive: None,
            ..self.clone()
        }
    }

    /// Sends a message to the driver, or drops it if the bot has stopped.
    fn notify(&self, message: DriverMessage) {
        let _ = self.sender.unbounded_send(message);
    }
}

impl fmt::Debug for Bot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bot").field(&self.id).finish()
    }
}

/// Converts a duration to milliseconds, rounding up and saturating.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

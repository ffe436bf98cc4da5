//! [`Community`](super::Community) for programs without async: each method blocks until it is done.
//!
//! The bot runs in a thread of its own. Its events come by an iterator, which fits a thread and a
//! channel:
//!
//! ```
//! use std::{sync::mpsc, thread};
//!
//! use interbot_host::CommunityEvent;
//! use interbot_host::blocking::Community;
//!
//! # let folder = std::env::temp_dir().join(format!("interbot-doc-{}", std::process::id()));
//! let village = Community::open(&folder).found().start_blocking()?;
//! village.put("facts", "tea", "hot")?;
//! assert_eq!(village.text("facts", "tea")?.as_deref(), Some("hot"));
//!
//! // What the chat says may come by the same channel.
//! let (to_bot, inputs) = mpsc::channel();
//! let events = village.events();
//! thread::spawn(move || events.for_each(|event| drop(to_bot.send(event))));
//! village.stop()?;
//! for event in inputs {
//!     if let CommunityEvent::Post { from, body } = event {
//!         println!("{from}: {}", String::from_utf8_lossy(&body));
//!     }
//! }
//! # std::fs::remove_dir_all(folder)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! In async code these methods panic, as they would hold up everybody else there.

use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};

use super::events::EventQueue;
use super::voting::{OpenProposal, OwnerCommand, Receipt};
use super::{
    ChatCommands, ChatLine, ChatReply, CommunityBuilder, CommunityError, CommunityEvent, DutyPlace,
    HandlerError, HostMask, RecordStore, Relocation, SharedBan, StartError,
};
use interbot::Instant;
use interbot::membership::{Change, Choice, Decision, Invitation, MemberRole, ProposalId};
use interbot::node::Node;
use interbot::protocol::broadcast::PostId;
use interbot::{BotId, CommunityId, Identity};

/// Calls of one command that run at once, each in a thread. More are refused: a handler that hangs
/// cannot be stopped.
const MAX_RUNNING: usize = 64;

/// The bot's own thread. Whoever lets go of it last stops the bot, and waits until all is sent and
/// written down.
struct Runtime {
    handle: Handle,
    /// The thread runs as long as this is there, also when the bot has stopped: others may still
    /// wait for its timers.
    in_use: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Runtime {
    fn drop(&mut self) {
        self.in_use = None;
        // A handler may have had the last handle.
        if let Some(thread) = self
            .thread
            .take_if(|thread| thread.thread().id() != thread::current().id())
        {
            let _ = thread.join();
        }
    }
}

/// One bot in its community, for plain threads. Clones are the same bot; it stops cleanly when the
/// last of them is dropped, which takes some seconds at most.
#[derive(Clone)]
pub struct Community {
    bot: super::Community,
    runtime: Arc<Runtime>,
}

/// Every method of the async handle that has nothing to add here.
macro_rules! same {
    ($($name:ident $([$($generic:tt)*])? ($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        impl Community {
            $(
                #[doc = concat!("Waits for [`Community::", stringify!($name), "`](super::Community::", stringify!($name), ").")]
                ///
                /// # Errors
                /// The same.
                pub fn $name $(<$($generic)*>)? (&self, $($argument: $type),*) -> Result<$result, CommunityError> {
                    self.runtime.handle.block_on(self.bot.$name($($argument),*))
                }
            )*
        }
    };
}

same! {
    with[T: Send + 'static](act: impl FnOnce(&mut Node, Instant) -> T + Send + 'static) -> T;
    invite() -> Invitation;
    invite_as(role: Option<MemberRole>) -> Invitation;
    proposals() -> Vec<OpenProposal>;
    vote(proposal: ProposalId, choice: Choice) -> Receipt;
    propose(change: Change, reason: &str) -> Receipt;
    execute(command: OwnerCommand) -> Receipt;
    decision(number: u64) -> Option<Decision>;
    ban(mask: &HostMask, reason: &str, days: u32) -> ();
    unban(mask: &HostMask) -> ();
    bans() -> Vec<SharedBan>;
    find_ban(mask: &HostMask) -> Option<SharedBan>;
    set_owners(owners: Vec<HostMask>) -> ();
    on_duty(duty: &str) -> DutyPlace;
    off_duty(duty: &str) -> ();
    relocate(invitation: Invitation, namespaces: &[&str]) -> Relocation;
    members() -> Vec<BotId>;
    set_members(members: Vec<BotId>) -> ();
    post(body: impl Into<Bytes>) -> PostId;
    put(namespace: &str, key: &str, value: impl Into<Bytes>) -> ();
    put_many[K: Into<String>, V: Into<Bytes>](
        namespace: &str, entries: impl IntoIterator<Item = (K, V)>, progress: impl FnMut(usize)
    ) -> usize;
    delete(namespace: &str, key: &str) -> ();
    synchronised() -> ();
    get(namespace: &str, key: &str) -> Option<Bytes>;
    get_of(member: BotId, namespace: &str, key: &str) -> Option<Bytes>;
    text(namespace: &str, key: &str) -> Option<String>;
    call[R: DeserializeOwned](name: &str, arguments: &(impl Serialize + ?Sized)) -> R;
    call_one[R: DeserializeOwned](member: BotId, name: &str, arguments: &(impl Serialize + ?Sized)) -> R;
    stop() -> ();
    stopped() -> ();
}

impl Community {
    /// As [`Community::open`](super::Community::open); it starts with
    /// [`CommunityBuilder::start_blocking`].
    pub fn open(folder: impl Into<PathBuf>) -> CommunityBuilder {
        super::Community::open(folder)
    }

    /// As [`Community::with_store`](super::Community::with_store).
    pub fn with_store(identity: Identity, store: impl RecordStore) -> CommunityBuilder {
        super::Community::with_store(identity, store)
    }

    pub(super) fn start(bot: CommunityBuilder) -> Result<Self, StartError> {
        let (tell, told) = mpsc::channel();
        let (in_use, is_let_go) = oneshot::channel();
        let thread = thread::Builder::new()
            .name("interbot".into())
            .spawn(move || {
                let runtime = match Builder::new_current_thread().enable_all().build() {
                    Ok(runtime) => runtime,
                    Err(error) => return drop(tell.send(Err(StartError::Thread(error)))),
                };
                runtime.block_on(async {
                    let started = bot.start().await;
                    let orders = started.as_ref().ok().map(|bot| bot.0.orders.clone());
                    let _ = tell.send(started.map(|bot| (bot, Handle::current())));
                    if let Some(orders) = orders {
                        let _ = is_let_go.await;
                        orders.stop();
                        let _ = orders.ended().await;
                    }
                });
                // A name that is still being looked up holds up nobody.
                runtime.shutdown_background();
            });
        let thread = Some(thread.map_err(StartError::Thread)?);
        let (bot, handle) = told.recv().expect("the thread says how it went")?;
        Ok(Self {
            bot,
            runtime: Arc::new(Runtime {
                handle,
                in_use: Some(in_use),
                thread,
            }),
        })
    }

    /// This bot's id.
    #[must_use]
    pub fn id(&self) -> BotId {
        self.bot.id()
    }

    /// The community's id.
    #[must_use]
    pub fn community(&self) -> CommunityId {
        self.bot.community()
    }

    /// Where others reach this bot.
    #[must_use]
    pub fn address(&self) -> Option<&str> {
        self.bot.address()
    }

    /// As [`Community::subscribe`](super::Community::subscribe): the same bot for one more
    /// listener.
    ///
    /// # Errors
    /// The same.
    pub fn subscribe(&self) -> Result<Self, CommunityError> {
        let bot = self.runtime.handle.block_on(self.bot.subscribe())?;
        Ok(Self {
            bot,
            runtime: self.runtime.clone(),
        })
    }

    /// As [`Community::overhear`](super::Community::overhear).
    pub fn overhear(&self, channel: &str, from: &str, line: &str) {
        self.bot.overhear(channel, from, line);
    }

    /// Waits for the [turn to answer](super::Community::turn_to_answer); false when another bot has
    /// answered.
    #[must_use = "another bot may have answered"]
    pub fn turn_to_answer(&self, channel: &str, asker: &str) -> bool {
        self.block_on(async |bot| bot.turn_to_answer(channel, asker).comes().await)
    }

    /// Waits for the [turn to tell news](super::Community::turn_to_tell); false when another bot
    /// has told them.
    #[must_use = "another bot may have told them"]
    pub fn turn_to_tell(&self, channel: &str, line: &str) -> bool {
        self.block_on(async |bot| bot.turn_to_tell(channel, line).comes().await)
    }

    /// Waits for anything async, such as the methods of a [`ValueWriter`](super::ValueWriter).
    pub fn block_on<T>(&self, act: impl AsyncFnOnce(&super::Community) -> T) -> T {
        self.runtime.handle.block_on(act(&self.bot))
    }

    /// Waits for [`ChatCommands::answer`](super::ChatCommands::answer).
    pub fn answer(&self, typed: &ChatLine<'_>) -> ChatReply {
        self.runtime
            .handle
            .block_on(ChatCommands::new(self.bot.clone()).answer(typed))
    }

    /// All that happens, until the bot has stopped. It may go to another thread, and does not keep
    /// the bot running. Each event goes to one iterator.
    pub fn events(&self) -> Events {
        Events {
            events: self.bot.0.events.clone(),
            handle: self.runtime.handle.clone(),
        }
    }

    /// As [`Community::offer`](super::Community::offer), with a handler that may take its time:
    /// each call has a thread of its own, up to 64 at once, beyond which calls fail. A handler that
    /// has a clone of this handle keeps the bot running until [`Community::stop`].
    ///
    /// # Errors
    /// The same.
    pub fn offer<A, R>(
        &self,
        name: &str,
        handler: impl Fn(BotId, A) -> Result<R, HandlerError> + Send + Sync + 'static,
    ) -> Result<(), CommunityError>
    where
        A: DeserializeOwned + Send + 'static,
        R: Serialize + Send + 'static,
    {
        let (handler, places) = (Arc::new(handler), Arc::new(Semaphore::new(MAX_RUNNING)));
        let run = move |caller, arguments| {
            let (handler, places) = (handler.clone(), places.clone());
            async move {
                let place = places
                    .try_acquire_owned()
                    .map_err(|_| "too many calls of it are still running")?;
                let (reply, answer) = oneshot::channel();
                // Not one of the runtime's threads: its disk needs those.
                thread::Builder::new().spawn(move || {
                    let done = handler(caller, arguments);
                    drop(place);
                    let _ = reply.send(done);
                })?;
                answer.await.map_err(|_| "the program panicked")?
            }
        };
        self.runtime.handle.block_on(self.bot.offer(name, run))
    }
}

impl std::fmt::Debug for Community {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.bot.fmt(f)
    }
}

/// What happens in a community, one after the other; made by [`Community::events`].
#[must_use = "events wait until they are asked for"]
pub struct Events {
    events: Arc<EventQueue>,
    handle: Handle,
}

impl Iterator for Events {
    type Item = CommunityEvent;

    fn next(&mut self) -> Option<CommunityEvent> {
        self.handle.block_on(self.events.next())
    }
}

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

//! A bot for programs that use threads instead of `async`.
//!
//! [`Bot`] runs the node on a thread of its own, and dereferences to the async
//! [`client::Bot`]. Call [`wait`](Wait::wait) where async code has `.await`, and
//! [`wait_each`](WaitEach::wait_each) to iterate over a subscription or scan.
//!
//! ```
//! use interbot_host::Builder;
//! use interbot_host::blocking::{Wait, WaitEach};
//!
//! # let temp = tempfile::tempdir()?;
//! # let dir = temp.path();
//! let bot = Builder::new(dir).create().start_blocking()?;
//! let facts = bot.map::<String>("facts");
//! let mut changes = facts.watch("").wait_each();
//!
//! facts.put("tea", &"hot".into()).wait()?;
//! assert_eq!(facts.get("tea").wait()?.as_deref(), Some("hot"));
//! assert_eq!(changes.next().unwrap()?.key, "tea");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Do not wait in async code, including the handlers of [`client::Bot::register`]: it can deadlock.

use std::ops::Deref;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use futures_executor::{block_on, block_on_stream};
use interbot::api::{Error, NamedBot};
use interbot::client::{self, Command, HandlerError, Stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, oneshot};

use crate::Builder;
use crate::runtime::io_error;

/// Maximum number of concurrent calls of one blocking handler. A thread cannot be cancelled, so
/// handlers that hang would otherwise accumulate.
const MAX_HANDLER_THREADS: usize = 64;

/// Blocks on a future.
pub trait Wait: IntoFuture + Sized {
    /// Blocks the current thread until the future completes, and returns its output.
    fn wait(self) -> Self::Output {
        block_on(self.into_future())
    }
}

impl<F: IntoFuture> Wait for F {}

/// Turns a stream into an iterator.
pub trait WaitEach: Stream + Unpin + Sized {
    /// Returns an iterator that blocks the current thread until the next item is available.
    fn wait_each(self) -> impl Iterator<Item = Self::Item> {
        block_on_stream(self)
    }
}

impl<S: Stream + Unpin> WaitEach for S {}

/// A cloneable handle to a bot that runs on its own thread, as returned by
/// [`Builder::start_blocking`].
///
/// Dropping the last clone stops the bot, and blocks until its state is durable. Typed handles and
/// subscriptions do not keep it running.
#[derive(Clone, Debug)]
#[must_use = "the bot stops when its last handle is dropped"]
pub struct Bot(Arc<HostThread>);

#[derive(Debug)]
struct HostThread {
    bot: client::Bot,
    /// The thread, and a sender whose drop asks it to stop the bot and end.
    thread: Option<(JoinHandle<()>, oneshot::Sender<()>)>,
}

impl Drop for HostThread {
    fn drop(&mut self) {
        if let Some((thread, keep_running)) = self.thread.take() {
            drop(keep_running);
            // A thread cannot join itself. This runs on the bot's own thread if an async handler
            // held the last clone.
            if thread.thread().id() != thread::current().id() {
                let _ = thread.join();
            }
        }
    }
}

impl Bot {
    pub(crate) fn start(builder: Builder) -> Result<Self, Error> {
        let (report, started) = mpsc::channel();
        let (keep_running, released) = oneshot::channel();

        // The thread starts the bot and reports the result. It then drives the runtime until the
        // last handle drops `keep_running`.
        let run = move || {
            let runtime = match tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
            {
                Ok(runtime) => runtime,
                Err(error) => {
                    let _ = report.send(Err(io_error("cannot start a runtime")(error)));
                    return;
                }
            };

            runtime.block_on(async {
                let result = builder.start().await;
                let _ = report.send(result.clone());
                if let Ok(bot) = result {
                    let _ = released.await;
                    let _ = bot.stop().await;
                }
            });

            // Dropping the runtime would wait for name lookups that are still running.
            runtime.shutdown_background();
        };
        let thread = thread::Builder::new().name("interbot".into()).spawn(run);
        let thread = thread.map_err(io_error("cannot start a thread"))?;

        // The first error is that the thread has ended without a report, which takes a panic. The
        // second is the reported failure of the start.
        let bot = started.recv().map_err(|_| Error::stopped())??;
        Ok(Self(Arc::new(HostThread {
            bot,
            thread: Some((thread, keep_running)),
        })))
    }

    /// Serves a command like [`client::Bot::register`], with a handler that may block.
    ///
    /// Each call runs on a new thread. While 64 calls of the command are running, further ones
    /// fail.
    ///
    /// # Errors
    ///
    /// Fails like [`client::Bot::register`].
    pub fn register_blocking<A, R>(
        &self,
        command: Command<A, R>,
        handler: impl Fn(NamedBot, A) -> Result<R, HandlerError> + Send + Sync + 'static,
    ) -> Result<(), Error>
    where
        A: DeserializeOwned + Send + 'static,
        R: Serialize + Send + 'static,
    {
        let handler = Arc::new(handler);
        let threads = Arc::new(Semaphore::new(MAX_HANDLER_THREADS));

        let run = move |caller, arguments| {
            let handler = handler.clone();
            let permit = threads.clone().try_acquire_owned();
            async move {
                let permit = permit.map_err(|_| "too many calls of this command are running")?;
                let (sender, result) = oneshot::channel();
                // The thread owns the permit, because it keeps running if the call is cancelled.
                thread::Builder::new().spawn(move || {
                    let result = handler(caller, arguments);
                    drop(permit);
                    let _ = sender.send(result);
                })?;
                result.await.map_err(|_| "handler panicked")?
            }
        };
        self.register(command, run).wait()
    }
}

impl Deref for Bot {
    type Target = client::Bot;

    fn deref(&self) -> &client::Bot {
        &self.0.bot
    }
}

//! Accepts clients for as long as the bot runs.

use std::fmt;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot::api::{self, Error, ErrorKind, Event};
use interbot::client::{Bot, Subscription};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::connection::{self, OnClose};
use super::journal::{Journal, RecentEvents};
use super::message::Notification;
use super::reachability::CheckReachability;
use super::requests::lock;
use super::{BackupSource, ControlSocket, Endpoints, Methods, Session, stdio};

/// Maximum number of simultaneous connections.
const MAX_CONNECTIONS: usize = 128;
/// The pause after a failed `accept`, which usually means that no file descriptor is left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long the server tries to tell a client that it is refused.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(100);

/// The JSON-RPC server of a bot, as returned by
/// [`Builder::start_with_server`](crate::Builder::start_with_server).
///
/// Neither the server nor its clients keep the bot running.
#[must_use = "clients get no response until the server is served"]
pub struct Server {
    bot: Bot,
    methods: Methods,
    /// `None` if the bot has no directory.
    socket: Option<Result<ControlSocket, Error>>,
    events: Subscription<Event>,
    journal: Arc<Mutex<Journal>>,
    uses_stdio: bool,
}

impl Server {
    /// Builds the table of methods, and subscribes to the bot's events.
    ///
    /// `socket` is the result of opening the control socket, or `None` if the bot has no directory.
    /// `endpoints` serves the method `check_reachability`, and `backups` the method `backup`.
    pub(crate) fn new(
        bot: &Bot,
        socket: Option<Result<ControlSocket, Error>>,
        endpoints: Endpoints,
        backups: BackupSource,
    ) -> Self {
        // A detached handle does not keep the bot running.
        let bot = bot.detached();
        let journal = Arc::<Mutex<Journal>>::default();

        // Besides the node's requests, there are the methods that only the host can serve.
        let mut methods = Methods::of_api();
        methods.add("backup", move |session, request| {
            backups.clone().write(session, request)
        });
        let recorded = journal.clone();
        methods.add("recent_events", move |_, _: RecentEvents| {
            std::future::ready(Ok(lock(&recorded).events()))
        });
        methods.add(
            "check_reachability",
            move |session, _: CheckReachability| {
                let endpoints = endpoints.clone();
                async move { endpoints.check(session.bot()).await }
            },
        );

        // These events fill the journal, from which `recent_events` tells a client what happened
        // before it connected. The response is ignored: the request fails only if the bot has
        // stopped, and the stream is then empty.
        let (_, events) = bot.subscribe(api::ObserveEvents::new());
        Self {
            bot,
            methods,
            socket,
            events,
            journal,
            uses_stdio: false,
        }
    }

    /// Returns the table of methods, to which the application can add its own.
    pub const fn methods(&mut self) -> &mut Methods {
        &mut self.methods
    }

    /// Returns the reason why the bot's directory cannot hold the socket, if it cannot.
    #[must_use]
    pub fn socket_error(&self) -> Option<&Error> {
        self.socket.as_ref()?.as_ref().err()
    }

    /// Makes the server also serve standard input and output, and stop the bot when either is
    /// closed. Nothing else may use them, because on Unix they can be in non-blocking mode.
    pub const fn use_stdio(&mut self) {
        self.uses_stdio = true;
    }

    pub(crate) const fn is_listening(&self) -> bool {
        matches!(self.socket, Some(Ok(_)))
    }

    /// Serves clients until the bot has stopped and they have been told.
    ///
    /// # Errors
    ///
    /// Returns the error that stopped the bot, if any.
    pub async fn serve(mut self) -> Result<(), Error> {
        let bot = self.bot;
        let methods = Arc::new(self.methods);
        // If the socket could not be opened, the bot has warned about that at its start.
        let mut socket = self.socket.and_then(Result::ok);
        let session = || Session::new(bot.clone(), methods.clone());
        let mut connections = JoinSet::new();
        if self.uses_stdio {
            connections.spawn(stdio::serve(session()));
        }

        let outcome = loop {
            // Wait for a client, and record the bot's events meanwhile. Without a socket, the last
            // branch is disabled.
            let accepted = tokio::select! {
                outcome = bot.stopped() => break outcome,
                Some(Ok(event)) = self.events.next() => {
                    lock(&self.journal).record(event);
                    continue;
                }
                Some(accepted) = async { Some(socket.as_mut()?.accept().await) } => accepted,
            };

            // Finished connections must not count towards the limit.
            while connections.try_join_next().is_some() {}
            match accepted {
                Ok(stream) if connections.len() < MAX_CONNECTIONS => {
                    let (input, output) = tokio::io::split(stream);
                    connections.spawn(connection::serve(
                        session(),
                        input,
                        output,
                        OnClose::KeepBot,
                    ));
                }
                Ok(mut stream) => {
                    let message = format!("the bot already has {MAX_CONNECTIONS} clients");
                    let line = stopped_line(Error::new(ErrorKind::Busy, message));
                    let _ = timeout(REFUSAL_TIMEOUT, stream.write_all(line.as_bytes())).await;
                }
                Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
            }
        };

        // Accept no more clients. Each connection notices the stop itself, and tells its client.
        drop(socket);
        while connections.join_next().await.is_some() {}
        outcome
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("bot", &self.bot)
            .finish_non_exhaustive()
    }
}

/// Tells the client on standard output why a bot could not start; see [`Server::use_stdio`].
pub fn report_start_failure(error: &Error) {
    // If the client has gone, there is nobody to tell.
    let _ = std::io::stdout().write_all(stopped_line(error.clone()).as_bytes());
}

fn stopped_line(error: Error) -> String {
    Notification::Stopped { error: Some(error) }.line()
}

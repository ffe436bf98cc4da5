//! The client's side of a connection to the control socket.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use interbot::api::{Error, ErrorKind, Event, Method};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::io::AsyncRead;
use tokio::sync::{mpsc, oneshot};

use super::connection::write_lines;
use super::framing::{Line, LineReader, salvage_id};
use super::message::{self, ErrorObject, Notification, Raw, Versioned, encode};
use super::requests::lock;
use super::socket;

/// Maximum length of a line from the bot, in bytes.
const MAX_LINE_LEN: usize = 256 << 20;
/// Maximum number of lines that wait to be written.
const OUTPUT_QUEUE_LEN: usize = 1_024;
/// Maximum number of unread events of one subscription. Further ones become a `lagged` event.
const EVENT_QUEUE_LEN: usize = 16_384;

/// A connection to a bot's control socket. It closes when the last clone is dropped.
#[derive(Clone)]
pub struct Client {
    output: mpsc::Sender<String>,
    last_id: Arc<AtomicU64>,
    receivers: Arc<Mutex<Receivers>>,
}

/// The recipients of the bot's messages, by request id.
#[derive(Default)]
struct Receivers {
    responses: HashMap<u64, oneshot::Sender<Result<Raw, Error>>>,
    subscriptions: HashMap<u64, Subscriber>,
    /// The reason why the connection accepts no further requests, or `None` if it does.
    closed: Option<Error>,
}

#[derive(Serialize)]
struct Outgoing<'a> {
    id: u64,
    method: &'a str,
    params: Raw,
}

/// The members of a response. A notification has none of them.
#[derive(Deserialize)]
struct Incoming {
    id: Option<Raw>,
    result: Option<Raw>,
    error: Option<ErrorObject>,
}

struct Subscriber {
    events: mpsc::Sender<Event>,
    /// The number of dropped events that have not been reported yet.
    dropped: u64,
}

impl Client {
    /// Connects to the bot in the data directory `dir`.
    ///
    /// # Errors
    ///
    /// The kinds `NotFound` and `ConnectionRefused` mean that the bot is not running.
    pub async fn connect(dir: &Path) -> io::Result<Self> {
        let (input, output) = tokio::io::split(socket::connect(dir).await?);
        let (sender, lines) = mpsc::channel(OUTPUT_QUEUE_LEN);
        let receivers = Arc::default();
        tokio::spawn(write_lines(lines, output));
        tokio::spawn(read_messages(input, Arc::clone(&receivers)));
        Ok(Self {
            output: sender,
            last_id: Arc::default(),
            receivers,
        })
    }

    /// Sends a request, and waits for its result. Dropping the future cancels the request.
    ///
    /// # Errors
    ///
    /// Returns the bot's error, or [`ErrorKind::Stopped`] if the connection has ended.
    pub async fn request<M: Method>(&self, params: M) -> Result<M::Output, Error> {
        self.call(M::NAME, params).await
    }

    /// Like [`request`](Self::request), for any method by its name.
    ///
    /// # Errors
    ///
    /// Also fails with [`ErrorKind::InvalidValue`] if the result is not a `T`.
    pub async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        params: impl Serialize,
    ) -> Result<T, Error> {
        let params = encode(params)?;
        let mut open = self.open_request();
        let result = self.send(open.id, method, params).await;
        open.is_finished = true;
        serde_json::from_str(result?.get()).map_err(invalid_response)
    }

    /// Opens a subscription, and waits until the bot has accepted it.
    ///
    /// # Errors
    ///
    /// Fails like [`request`](Self::request).
    pub async fn subscribe<M: Method>(&self, params: M) -> Result<Subscription, Error> {
        let open = self.open_request();

        // The subscriber is added before the request is sent, because events can follow the
        // response immediately.
        let (sender, events) = mpsc::channel(EVENT_QUEUE_LEN);
        let subscriber = Subscriber {
            events: sender,
            dropped: 0,
        };
        lock(&self.receivers)
            .subscriptions
            .insert(open.id, subscriber);

        self.send(open.id, M::NAME, encode(params)?).await?;
        Ok(Subscription {
            events,
            _open: open,
        })
    }

    /// Cancels the unanswered requests of all clones, and returns `false` if there are none.
    ///
    /// Each still gets the bot's response if that came first. Otherwise it fails with `reason`,
    /// once the bot has handled the cancellation. All later requests fail with `reason` at once.
    pub fn cancel_all(&self, reason: Error) -> bool {
        let mut receivers = lock(&self.receivers);
        receivers.closed.get_or_insert(reason);
        for id in receivers.responses.keys() {
            self.send_cancel(*id);
        }
        !receivers.responses.is_empty()
    }

    fn send_cancel(&self, id: u64) {
        let params = json!({ "request": id });
        let cancel = json!({ "jsonrpc": "2.0", "method": "cancel", "params": params });
        // If the queue is full, the request ends with the connection instead.
        let _ = self.output.try_send(format!("{cancel}\n"));
    }

    fn open_request(&self) -> CancelOnDrop {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        CancelOnDrop {
            client: self.clone(),
            id,
            is_finished: false,
        }
    }

    async fn send(&self, id: u64, method: &str, params: Raw) -> Result<Raw, Error> {
        let (sender, response) = oneshot::channel();
        {
            let mut receivers = lock(&self.receivers);
            if let Some(reason) = &receivers.closed {
                return Err(reason.clone());
            }
            receivers.responses.insert(id, sender);
        }

        let request = Versioned::new(Outgoing { id, method, params });
        // If the connection is broken, the reader fails the request with the reason.
        let _ = self.output.send(message::line(&request)).await;
        response.await.unwrap_or_else(|_| Err(Error::stopped()))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

/// The events of a subscription. Dropping it ends the subscription.
#[derive(Debug)]
pub struct Subscription {
    events: mpsc::Receiver<Event>,
    _open: CancelOnDrop,
}

impl Subscription {
    /// Waits for the next event. Returns `None` if the subscription or the connection has ended.
    ///
    /// Dropping the future loses no event, so it can be used in `select!`.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await
    }
}

#[derive(Debug)]
struct CancelOnDrop {
    client: Client,
    id: u64,
    is_finished: bool,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if !self.is_finished {
            let mut receivers = lock(&self.client.receivers);
            receivers.responses.remove(&self.id);
            receivers.subscriptions.remove(&self.id);
            self.client.send_cancel(self.id);
        }
    }
}

async fn read_messages(input: impl AsyncRead + Unpin, receivers: Arc<Mutex<Receivers>>) {
    let mut input = LineReader::new(input, MAX_LINE_LEN);
    while let Ok(Some(line)) = input.next().await {
        lock(&receivers).handle_line(line);
    }
    lock(&receivers).close(Error::new(
        ErrorKind::Stopped,
        "the connection to the bot was lost",
    ));
}

impl Receivers {
    /// Passes a line from the bot to the request or subscription that it belongs to.
    fn handle_line(&mut self, line: Line) {
        // If the line is unusable but an id can be found in it, that request fails. It would
        // otherwise wait forever.
        let line = match line {
            Line::Complete(line) => line,
            Line::TooLong { id } => {
                let error = Error::new(ErrorKind::TooLarge, "the response is too long");
                return self.respond(&id, Err(error));
            }
        };
        let Incoming { id, result, error } = match serde_json::from_slice(&line) {
            Ok(message) => message,
            Err(error) => return self.respond(&salvage_id(&line), Err(invalid_response(error))),
        };

        // A message with an id is a response. A `null` result was decoded as `None`.
        if let Some(id) = id {
            let result = match error {
                None => Ok(result.unwrap_or_else(|| RawValue::NULL.to_owned())),
                // The `data` of a JSON-RPC error is the bot's complete `Error`.
                Some(error) => Err(error.data),
            };
            return self.respond(&id, result);
        }

        // Anything else is a notification. A newer bot may send notifications and events that this
        // program does not know, so those that cannot be decoded are ignored.
        match serde_json::from_slice(&line) {
            Ok(Notification::Event {
                subscription,
                event,
            }) => {
                let event = serde_json::from_str(event.get());
                if let (Ok(id), Ok(event)) = (subscription.get().parse(), event) {
                    self.deliver(id, event);
                }
            }
            Ok(Notification::Stopped { error }) => self.close(error.unwrap_or_else(Error::stopped)),
            // `Started` is the bot's greeting, for which no request waits.
            Ok(Notification::Started { .. }) | Err(_) => {}
        }
    }

    fn respond(&mut self, id: &RawValue, result: Result<Raw, Error>) {
        let id = id.get().parse().ok();
        if let Some(response) = id.and_then(|id| self.responses.remove(&id)) {
            let result = result.map_err(|error| match &self.closed {
                Some(reason) if error.kind == ErrorKind::Cancelled => reason.clone(),
                _ => error,
            });
            let _ = response.send(result);
        }
    }

    fn deliver(&mut self, id: u64, event: Event) {
        if event == Event::Ended {
            self.subscriptions.remove(&id);
        } else if let Some(Subscriber { events, dropped }) = self.subscriptions.get_mut(&id) {
            // A gap must be reported before any later event. While the queue has no room for that
            // report, further events are dropped too.
            if *dropped > 0 && events.try_send(Event::Lagged { count: *dropped }).is_ok() {
                *dropped = 0;
            }
            if *dropped > 0 || events.try_send(event).is_err() {
                *dropped += 1;
            }
        }
    }

    /// Fails all open and future requests. The first reason is kept.
    fn close(&mut self, reason: Error) {
        let reason = self.closed.get_or_insert(reason);
        for (_, response) in self.responses.drain() {
            let _ = response.send(Err(reason.clone()));
        }
        self.subscriptions.clear();
    }
}

fn invalid_response(error: serde_json::Error) -> Error {
    Error::new(
        ErrorKind::InvalidValue,
        format!("cannot read the bot's response: {error}"),
    )
    .with_hint("if the program was upgraded, restart the bot")
}

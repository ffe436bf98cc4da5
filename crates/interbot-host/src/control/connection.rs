//! The server's side of one connection.
//!
//! Requests start in the order of their arrival, and each then continues in a task of its own. If
//! the client does not read, the connection stops reading too, and its subscriptions overflow into
//! `lagged` events. Neither the bot nor any other connection waits for it.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use interbot::api::{self, Error, ErrorKind};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::framing::{Line, LineReader, salvage_id};
use super::message::{self, ErrorObject, Notification, Raw, Request, Response, encode, response};
use super::methods::Session;
use super::requests::OpenRequest;

/// Maximum length of a line from a client, in bytes.
pub(super) const MAX_LINE_LEN: usize = 8 << 20;
/// Maximum number of requests in a batch, all of whose results are held in memory together.
const MAX_BATCH_LEN: usize = 100;
/// Maximum total size of a connection's open requests and subscriptions, in bytes.
const MAX_OPEN_BYTES: usize = 64 << 20;
/// The least size that a request counts as, in bytes. It allows 16,384 open requests.
const MIN_REQUEST_SIZE: usize = 4 << 10;
/// Maximum number of lines that wait to be written.
const OUTPUT_QUEUE_LEN: usize = 64;
/// How long a closing connection waits for open requests, and then for the client to read.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Some Windows tools start their output with this. A JSON parser may ignore it (RFC 8259, section
/// 8.1).
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Whether the bot outlives a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnClose {
    KeepBot,
    StopBot,
}

/// Serves a client until its input ends, its output fails, or the bot stops. The client's
/// subscriptions, commands and claims end with the connection.
pub(super) async fn serve(
    session: Session,
    input: impl AsyncRead + Unpin,
    output: impl AsyncWrite + Unpin,
    on_close: OnClose,
) {
    let (sender, lines) = mpsc::channel(OUTPUT_QUEUE_LEN);
    let connection = Connection {
        session,
        output: Output(sender),
        tasks: JoinSet::new(),
        capacity: Arc::new(Semaphore::new(MAX_OPEN_BYTES)),
    };

    // If the connection ends first, the writer gets some time for the remaining lines. If the
    // writer fails, it drops `lines`. The connection notices that, and still has to clean up.
    let mut writer = pin!(write_lines(lines, output).fuse());
    let mut reader = pin!(connection.run(input, on_close));
    tokio::select! {
        () = &mut reader => drop(timeout(CLOSE_TIMEOUT, writer).await),
        _ = &mut writer => reader.await,
    }
}

/// Writes lines until all senders are dropped. Flushes whenever no further line is waiting.
pub(super) async fn write_lines(
    mut lines: mpsc::Receiver<String>,
    output: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut output = BufWriter::new(output);
    while let Some(line) = lines.recv().await {
        output.write_all(line.as_bytes()).await?;
        if lines.is_empty() {
            output.flush().await?;
        }
    }
    output.shutdown().await
}

#[derive(Clone)]
struct Output(mpsc::Sender<String>);

impl Output {
    /// Queues a line, or drops it if the client has gone.
    async fn send(&self, line: String) {
        let _ = self.0.send(line).await;
    }

    async fn notify(&self, notification: Notification) {
        self.send(notification.line()).await;
    }
}

struct Connection {
    session: Session,
    output: Output,
    tasks: JoinSet<()>,
    /// The unused part of [`MAX_OPEN_BYTES`].
    capacity: Arc<Semaphore>,
}

impl Connection {
    /// Greets the client, serves its requests, and then closes the connection in an orderly way.
    async fn run(mut self, input: impl AsyncRead + Unpin, on_close: OnClose) {
        let bot = self.session.bot().clone();
        let output = self.output.clone();
        let version = env!("CARGO_PKG_VERSION").into();
        output
            .notify(Notification::Started {
                bot: bot.id(),
                version,
            })
            .await;

        // A client that has closed its input may still read the responses to its open requests, so
        // only its subscriptions, which would never end, are cancelled. If the output has failed,
        // no response can be delivered at all. If the bot has stopped, its requests end by
        // themselves.
        tokio::select! {
            () = self.read_requests(input) => self.session.requests.cancel_subscriptions(),
            () = output.0.closed() => self.session.requests.cancel_all(),
            _ = bot.stopped() => {}
        }

        // Give the open requests some time to finish, and then cancel them.
        let requests = self.session.requests.clone();
        let deadline = async {
            sleep(CLOSE_TIMEOUT).await;
            requests.cancel_all();
            // The client gets as long again to read the resulting errors.
            sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            () = async { while self.tasks.join_next().await.is_some() {} } => {}
            () = deadline => self.tasks.shutdown().await,
        }

        // If the bot has stopped, or stops with this connection, the last line gives the outcome. A
        // bot that keeps running has none, so `now_or_never` does not wait for it.
        let outcome = match on_close {
            OnClose::StopBot => Some(bot.stop().await),
            OnClose::KeepBot => bot.stopped().now_or_never(),
        };
        if let Some(outcome) = outcome {
            let stopped = Notification::Stopped {
                error: outcome.err(),
            };
            let _ = timeout(CLOSE_TIMEOUT, output.notify(stopped)).await;
        }
    }

    async fn read_requests(&mut self, input: impl AsyncRead + Unpin) {
        let mut input = LineReader::new(input, MAX_LINE_LEN);
        while let Ok(Some(line)) = input.next().await {
            while self.tasks.try_join_next().is_some() {}
            // Backpressure: wait for room in the output queue, so that a client that does not read
            // cannot start more work.
            drop(self.output.0.reserve().await);
            if let Err(response) = self.handle_line(line) {
                self.output.send(message::line(&response)).await;
            }
        }
    }

    /// Starts the requests in a line. The error is the response to the line as a whole.
    fn handle_line(&mut self, line: Line) -> Result<(), Response> {
        let line = match &line {
            Line::Complete(line) => line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line),
            Line::TooLong { id } => {
                let message = format!("the line is longer than {MAX_LINE_LEN} bytes");
                let error = Error::new(ErrorKind::TooLarge, message);
                return Err(response(
                    id,
                    Err(ErrorObject::new(ErrorObject::INVALID_REQUEST, error)),
                ));
            }
        };
        if line.trim_ascii().is_empty() {
            return Ok(());
        }

        // The line is one request, or an array of them: a batch.
        let message: &RawValue = serde_json::from_slice(line).map_err(|error| {
            let error = Error::new(ErrorKind::InvalidArgument, format!("invalid JSON: {error}"))
                .with_hint("write one message per line, in UTF-8");
            response(
                &salvage_id(line),
                Err(ErrorObject::new(ErrorObject::PARSE_ERROR, error)),
            )
        })?;
        let (messages, is_batch) = match Vec::<&RawValue>::deserialize(message) {
            Ok(messages) => (messages, true),
            Err(_) => (vec![message], false),
        };
        if !(1..=MAX_BATCH_LEN).contains(&messages.len()) {
            let message = format!("a batch must have 1 to {MAX_BATCH_LEN} requests");
            let error = ErrorObject::invalid(ErrorObject::INVALID_REQUEST, message);
            return Err(response(RawValue::NULL, Err(error)));
        }

        // Each request is charged an equal share of the line against `MAX_OPEN_BYTES`. They start
        // here, in order, and one task then waits for all their responses.
        let size = (line.len() / messages.len()).max(MIN_REQUEST_SIZE);
        let requests = messages
            .into_iter()
            .map(|message| self.start(message, size))
            .collect();
        self.tasks
            .spawn(answer(requests, is_batch, self.output.clone()));
        Ok(())
    }

    /// Starts one request, which counts as `size` bytes against [`MAX_OPEN_BYTES`] while it is
    /// open. The error is its response, which is `None` for a notification: a request without an
    /// id.
    fn start(&self, message: &RawValue, size: usize) -> Result<StartedRequest, Option<Response>> {
        let Request { id, method, params } = Request::parse(message).map_err(Some)?;
        let fail = |error: ErrorObject| id.as_ref().map(|id| response(id, Err(error)));
        let method = self.session.methods.find(&method).map_err(fail)?;

        let is_subscription = method.event.is_some();
        match &id {
            // Events refer to their subscription by the id of its request, so a subscription
            // without an id is useless. As a notification, it gets no error response either.
            None if is_subscription => return Err(None),
            // Responses, events and `cancel` identify a request by its id, so that must be unique.
            Some(id) if self.session.requests.contains(id) => {
                let message = "an open request or subscription has the same id";
                return Err(fail(ErrorObject::invalid(
                    ErrorObject::INVALID_REQUEST,
                    message,
                )));
            }
            _ => {}
        }

        // Reserve the request's share of the connection's capacity. `cancel` is free, because it is
        // how a client makes room on a full connection, and it completes at once.
        let is_cancel = method.name == <api::Cancel as api::Method>::NAME;
        let size = if is_cancel { 0 } else { size };
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let capacity = self
            .capacity
            .clone()
            .try_acquire_many_owned(size)
            .map_err(|_| {
                let message = "this connection has too many open requests";
                fail(Error::new(ErrorKind::Busy, message).into())
            })?;

        let mut replies = method
            .start(self.session.clone(), params)
            .map_err(fail)?
            .peekable();
        // Tasks run in any order, but requests must start in the order of their arrival. So the
        // handler is polled once here, which runs it up to its first suspension.
        Pin::new(&mut replies).peek().now_or_never();

        // Enter the request in the session's table, through which it can be cancelled.
        let open = self
            .session
            .requests
            .insert(id.as_deref(), replies.boxed(), is_subscription);
        Ok(StartedRequest {
            id,
            open,
            is_subscription,
            _capacity: capacity,
        })
    }
}

struct StartedRequest {
    id: Option<Raw>,
    open: OpenRequest,
    is_subscription: bool,
    _capacity: OwnedSemaphorePermit,
}

impl StartedRequest {
    /// Waits for the response. Also returns the request if it has opened a subscription.
    async fn response(mut self) -> (Option<Response>, Option<Self>) {
        let cancelled = || {
            Err(Error::new(
                ErrorKind::Cancelled,
                "the request was cancelled",
            ))
        };
        let result = self.open.next().await.unwrap_or_else(cancelled);
        let has_events = self.is_subscription && result.is_ok();
        let response = self
            .id
            .as_ref()
            .map(|id| response(id, result.map_err(Into::into)));
        (response, has_events.then_some(self))
    }

    async fn forward_events(mut self, output: &Output) {
        let subscription = self.id.take().unwrap_or_default();
        while let Some(Ok(event)) = self.open.next().await {
            output
                .notify(Notification::Event {
                    subscription: subscription.clone(),
                    event,
                })
                .await;
        }

        // The client may reuse the id as soon as it has seen the last event, so the id is freed
        // before that is sent.
        drop(self);
        let event = encode(api::Event::Ended).expect("the event has no content");
        output
            .notify(Notification::Event {
                subscription,
                event,
            })
            .await;
    }
}

/// Sends the response to one line, and then the events of the subscriptions that it has opened.
async fn answer(
    requests: Vec<Result<StartedRequest, Option<Response>>>,
    is_batch: bool,
    output: Output,
) {
    let outcomes = join_all(requests.into_iter().map(|request| async {
        match request {
            Ok(request) => request.response().await,
            Err(response) => (response, None),
        }
    }));
    let (responses, subscriptions): (Vec<_>, Vec<_>) = outcomes.await.into_iter().unzip();

    // Notifications have no response, and a line that has only those gets none at all.
    let responses: Vec<Response> = responses.into_iter().flatten().collect();
    match &responses[..] {
        [] => {}
        [response] if !is_batch => output.send(message::line(response)).await,
        batch => output.send(message::line(&batch)).await,
    }

    let subscriptions = subscriptions.into_iter().flatten();
    join_all(subscriptions.map(|subscription| subscription.forward_events(&output))).await;
}

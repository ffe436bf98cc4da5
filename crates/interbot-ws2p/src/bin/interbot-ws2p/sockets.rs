//! WebSocket I/O, with one reader task and one writer task per socket.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use interbot::LinkId;
use interbot_ws2p::MAX_RESPONSE_LEN;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream};

use crate::dialler::Dialler;

/// How long a socket stays open after its close frame was queued.
const CLOSE_LINGER: Duration = Duration::from_secs(2);
/// Number of unsent pongs at which a socket is no longer read (WS-41). tungstenite responds to
/// pings itself, and would buffer any number of pongs for a peer that does not read them.
const MAX_UNSENT_PONGS: usize = 64;

pub(crate) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// An event from a socket task.
pub(crate) enum Input {
    /// An inbound WebSocket, and whether it uses version 2.
    Accepted(Box<Socket>, bool),
    Dialled(LinkId, Box<Socket>),
    /// A dial has failed, with this cause.
    DialFailed(LinkId, String),
    Text(LinkId, String),
    Binary(LinkId, Vec<u8>),
    Closed(LinkId),
    /// An HTTP client wants the HEAD table as JSON.
    HeadsRequested(oneshot::Sender<String>),
}

/// The frames of a link that are not yet completely sent.
#[derive(Default)]
struct Backlog {
    bytes: usize,
    /// When each frame was queued, oldest first.
    queued_at: VecDeque<std::time::Instant>,
}

fn lock(backlog: &Mutex<Backlog>) -> MutexGuard<'_, Backlog> {
    backlog.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The sending side of a link. Dropping it aborts the connection.
pub(crate) struct Writer {
    frames: mpsc::UnboundedSender<Message>,
    backlog: Arc<Mutex<Backlog>>,
    tasks: Vec<AbortHandle>,
}

impl Writer {
    /// Queues a frame. Returns `false` if the socket is closed.
    pub(crate) fn send(&self, frame: Message) -> bool {
        let mut backlog = lock(&self.backlog);
        backlog.bytes += frame.len();
        backlog.queued_at.push_back(std::time::Instant::now());
        self.frames.send(frame).is_ok()
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        lock(&self.backlog).bytes
    }

    /// Returns when the oldest unsent frame was queued, or `None` if all are sent.
    pub(crate) fn waiting_since(&self) -> Option<std::time::Instant> {
        lock(&self.backlog).queued_at.front().copied()
    }

    /// Queues a close frame, and reports `link` as closed a little later, even if the peer never
    /// reads it. Returns `false` if the socket is not open.
    pub(crate) fn close(&mut self, link: LinkId, inputs: mpsc::Sender<Input>) -> bool {
        let timer = tokio::spawn(async move {
            tokio::time::sleep(CLOSE_LINGER).await;
            let _ = inputs.send(Input::Closed(link)).await;
        });
        self.tasks.push(timer.abort_handle());

        let close_frame = CloseFrame {
            code: CloseCode::Normal,
            reason: "".into(),
        };
        self.send(Message::Close(Some(close_frame)))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

pub(crate) fn config() -> WebSocketConfig {
    WebSocketConfig::default()
        .max_message_size(Some(MAX_RESPONSE_LEN + 1))
        .max_frame_size(Some(MAX_RESPONSE_LEN + 1))
}

/// Starts opening a WebSocket to `url`. The returned handle cannot send frames, and serves only to
/// cancel the dial when it is dropped.
pub(crate) fn dial(
    dialler: Dialler,
    link: LinkId,
    url: String,
    inputs: mpsc::Sender<Input>,
) -> Writer {
    let (frames, _) = mpsc::unbounded_channel();
    let task = tokio::spawn(async move {
        let input = match dialler.open(&url).await {
            Ok(socket) => Input::Dialled(link, Box::new(socket)),
            Err(cause) => Input::DialFailed(link, cause),
        };
        let _ = inputs.send(input).await;
    });
    Writer {
        frames,
        backlog: Arc::default(),
        tasks: vec![task.abort_handle()],
    }
}

/// Spawns the reader and the writer of an open socket.
pub(crate) fn run(link: LinkId, socket: Box<Socket>, inputs: mpsc::Sender<Input>) -> Writer {
    let (frames, queue) = mpsc::unbounded_channel();
    let backlog = Arc::<Mutex<Backlog>>::default();
    let (sink, stream) = (*socket).split();
    let (pings, unsent_pongs) = mpsc::channel(MAX_UNSENT_PONGS);
    let reader = tokio::spawn(read(link, stream, inputs, pings)).abort_handle();
    let writer = write(sink, queue, backlog.clone(), unsent_pongs);
    let writer = tokio::spawn(writer).abort_handle();
    Writer {
        frames,
        backlog,
        tasks: vec![reader, writer],
    }
}

async fn read<S>(
    link: LinkId,
    mut stream: futures_util::stream::SplitStream<WebSocketStream<S>>,
    inputs: mpsc::Sender<Input>,
    pings: mpsc::Sender<()>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    while let Some(Ok(message)) = stream.next().await {
        let input = match message {
            Message::Text(text) => Input::Text(link, text.as_str().to_owned()),
            Message::Binary(bytes) => Input::Binary(link, bytes.into()),
            Message::Ping(_) => match pings.send(()).await {
                Ok(()) => continue,
                Err(_) => break,
            },
            _ => continue,
        };
        if inputs.send(input).await.is_err() {
            return;
        }
    }
    let _ = inputs.send(Input::Closed(link)).await;
}

async fn write<S>(
    mut sink: futures_util::stream::SplitSink<WebSocketStream<S>, Message>,
    mut queue: mpsc::UnboundedReceiver<Message>,
    backlog: Arc<Mutex<Backlog>>,
    mut unsent_pongs: mpsc::Receiver<()>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut result = Ok(());
    while result.is_ok() {
        tokio::select! {
            Some(message) = queue.recv() => {
                let length = message.len();
                result = sink.send(message).await;

                let mut backlog = lock(&backlog);
                backlog.bytes -= length;
                backlog.queued_at.pop_front();
            }
            Some(()) = unsent_pongs.recv() => result = sink.flush().await,
            else => return,
        }
    }
}

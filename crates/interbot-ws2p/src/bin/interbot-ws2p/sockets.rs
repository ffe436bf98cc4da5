//! WebSockets: each has a task that reads and one that writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use interbot::{Instant, LinkId};
use interbot_ws2p::MAX_RESPONSE_LEN;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::{Request, Response};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, accept_hdr_async_with_config, connect_async_with_config,
};

/// How long a WebSocket may take to open, and to say goodbye.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_LINGER: Duration = Duration::from_secs(2);
/// Sockets whose HTTP request is being read.
const MAX_PENDING_UPGRADES: usize = 64;
/// Bytes that wait for a slow peer at most.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// Where version 2 is spoken.
pub(crate) const V2_PATH: &str = "/v2";

pub(crate) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// What sockets tell.
pub(crate) enum Input {
    /// The word is whether version 2 is spoken there.
    Accepted(Box<Socket>, bool),
    Dialled(LinkId, Box<Socket>),
    Text(LinkId, String),
    Binary(LinkId, Vec<u8>),
    Closed(LinkId),
}

/// The host's clock: nanoseconds since it was made.
#[derive(Clone, Copy)]
pub(crate) struct Clock(std::time::Instant);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(std::time::Instant::now())
    }

    pub(crate) fn now(self) -> Instant {
        Instant::from_nanos(u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    pub(crate) fn deadline(self, instant: Instant) -> tokio::time::Instant {
        (self.0 + Duration::from_nanos(instant.as_nanos())).into()
    }
}

/// A link's way out. Dropped, it cuts the connection.
pub(crate) struct Writer {
    frames: mpsc::UnboundedSender<Message>,
    /// Bytes that wait.
    queued_bytes: Arc<AtomicUsize>,
    tasks: Vec<AbortHandle>,
}

impl Writer {
    /// Sends a frame; false when too much waits already.
    pub(crate) fn send(&self, frame: Message) -> bool {
        let queued_bytes =
            self.queued_bytes.fetch_add(frame.len(), Ordering::Relaxed) + frame.len();
        queued_bytes <= MAX_QUEUED_BYTES && self.frames.send(frame).is_ok()
    }

    pub(crate) fn close(mut self, is_abrupt: bool) {
        let close_frame = CloseFrame {
            code: CloseCode::Normal,
            reason: "".into(),
        };
        if !is_abrupt && self.frames.send(Message::Close(Some(close_frame))).is_ok() {
            // The writer ends by itself, and the reader with it.
            self.tasks.clear();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

fn config() -> WebSocketConfig {
    WebSocketConfig::default()
        .max_message_size(Some(MAX_RESPONSE_LEN + 1))
        .max_frame_size(Some(MAX_RESPONSE_LEN + 1))
}

/// Accepts sockets for ever.
pub(crate) async fn accept(listener: TcpListener, inputs: mpsc::Sender<Input>) {
    let permits = Arc::new(Semaphore::new(MAX_PENDING_UPGRADES));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else {
            return;
        };
        let Ok((stream, _)) = listener.accept().await else {
            // No file descriptor is free, for example.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let inputs = inputs.clone();
        tokio::spawn(async move {
            let _ = stream.set_nodelay(true);
            let mut is_v2 = false;
            #[allow(clippy::result_large_err, reason = "the library's own type")]
            let inspect_path = |request: &Request, response: Response| {
                is_v2 = request.uri().path() == V2_PATH;
                Ok(response)
            };
            let open = accept_hdr_async_with_config(
                MaybeTlsStream::Plain(stream),
                inspect_path,
                Some(config()),
            );
            if let Ok(Ok(socket)) = timeout(OPEN_TIMEOUT, open).await {
                let _ = inputs.send(Input::Accepted(Box::new(socket), is_v2)).await;
            }
            drop(permit);
        });
    }
}

/// Dials an address. Until it is open there is nothing to write to, but something to give up.
pub(crate) fn dial(link: LinkId, url: String, inputs: mpsc::Sender<Input>) -> Writer {
    let (frames, _) = mpsc::unbounded_channel();
    let task = tokio::spawn(async move {
        let open = connect_async_with_config(&url, Some(config()), true);
        let input = match timeout(OPEN_TIMEOUT, open).await {
            Ok(Ok((socket, _))) => Input::Dialled(link, Box::new(socket)),
            _ => Input::Closed(link),
        };
        let _ = inputs.send(input).await;
    });
    Writer {
        frames,
        queued_bytes: Arc::default(),
        tasks: vec![task.abort_handle()],
    }
}

/// Reads and writes an open socket.
pub(crate) fn run(link: LinkId, socket: Box<Socket>, inputs: mpsc::Sender<Input>) -> Writer {
    let (frames, queue) = mpsc::unbounded_channel();
    let queued_bytes = Arc::<AtomicUsize>::default();
    let (sink, stream) = (*socket).split();
    let reader = tokio::spawn(read(link, stream, inputs)).abort_handle();
    let writer =
        tokio::spawn(write(sink, queue, queued_bytes.clone(), reader.clone())).abort_handle();
    Writer {
        frames,
        queued_bytes,
        tasks: vec![reader, writer],
    }
}

async fn read<S>(
    link: LinkId,
    mut stream: futures_util::stream::SplitStream<WebSocketStream<S>>,
    inputs: mpsc::Sender<Input>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    while let Some(Ok(message)) = stream.next().await {
        let input = match message {
            Message::Text(text) => Input::Text(link, text.as_str().to_owned()),
            Message::Binary(bytes) => Input::Binary(link, bytes.into()),
            // Pings are answered by the library.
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
    queued_bytes: Arc<AtomicUsize>,
    reader: AbortHandle,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    while let Some(message) = queue.recv().await {
        let (is_last, length) = (message.is_close(), message.len());
        if sink.send(message).await.is_err() {
            return;
        }
        if is_last {
            break;
        }
        queued_bytes.fetch_sub(length, Ordering::Relaxed);
    }
    tokio::time::sleep(CLOSE_LINGER).await;
    reader.abort();
}

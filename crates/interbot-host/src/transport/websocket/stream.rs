//! A byte stream over binary WebSocket messages.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::{SinkExt, StreamExt};
use interbot::bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;

use crate::IO_CHUNK_LEN;
use crate::transport::ByteStream;

/// Maximum length in bytes of a received message.
const MAX_MESSAGE_LEN: usize = 64 * 1024;

/// Returns the limits that bound the memory of a WebSocket.
pub(super) fn config() -> WebSocketConfig {
    WebSocketConfig::default()
        .max_message_size(Some(MAX_MESSAGE_LEN))
        .max_frame_size(Some(MAX_MESSAGE_LEN))
        .read_buffer_size(2 * IO_CHUNK_LEN)
        .write_buffer_size(0)
        // The buffer holds one message, and the responses to pings that the peer does not read.
        .max_write_buffer_size(4 * IO_CHUNK_LEN)
}

/// The concatenation of a WebSocket's binary messages, whose boundaries have no meaning.
pub(super) struct MessageStream<S> {
    socket: WebSocketStream<S>,
    /// The rest of the latest message.
    unread: Bytes,
}

impl<S> MessageStream<S> {
    pub(super) const fn new(socket: WebSocketStream<S>) -> Self {
        Self {
            socket,
            unread: Bytes::new(),
        }
    }
}

impl<S: ByteStream> AsyncRead for MessageStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            // A peer can fill the WebSocket's buffer with empty messages or pings, which this loop
            // would read without yielding. Charging each to tokio's budget keeps it from starving
            // the other streams.
            let budget = ready!(tokio::task::coop::poll_proceed(cx));
            let message = ready!(self.socket.poll_next_unpin(cx));
            budget.made_progress();
            match message.transpose().map_err(io::Error::other)? {
                Some(Message::Binary(bytes)) => self.unread = bytes,
                Some(Message::Text(_)) => {
                    return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
                }
                Some(Message::Close(_)) | None => return Poll::Ready(Ok(())),
                // The WebSocket responds to pings itself.
                Some(_) => {}
            }
        }

        let len = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl<S: ByteStream> AsyncWrite for MessageStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.socket.poll_ready_unpin(cx)).map_err(io::Error::other)?;
        let len = bytes.len().min(IO_CHUNK_LEN);
        let message = Message::Binary(Bytes::copy_from_slice(&bytes[..len]));
        let sent = self.socket.start_send_unpin(message);
        Poll::Ready(sent.map(|()| len).map_err(io::Error::other))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(cx).map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_close_unpin(cx).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;

    /// Sends `messages` and a close frame, and returns what the other end reads.
    async fn receive(messages: Vec<Message>) -> io::Result<Vec<u8>> {
        let (client, server) = tokio::io::duplex(1 << 20);
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        let server = WebSocketStream::from_raw_socket(server, Role::Server, Some(config())).await;
        for message in messages.into_iter().chain([Message::Close(None)]) {
            client.send(message).await.unwrap();
        }
        let mut bytes = Vec::new();
        MessageStream::new(server).read_to_end(&mut bytes).await?;
        Ok(bytes)
    }

    #[tokio::test]
    async fn binary_messages_are_concatenated_across_empty_and_control_messages() {
        let binary = Message::binary::<&'static [u8]>;
        let ping = Message::Ping(Bytes::new());
        let messages = vec![binary(b"te"), binary(b""), ping, binary(b"a")];
        assert_eq!(receive(messages).await.unwrap(), b"tea");
    }

    #[tokio::test]
    async fn text_or_oversized_message_ends_the_stream() {
        let zeros = |len| vec![Message::binary(vec![0; len])];
        let received = receive(zeros(MAX_MESSAGE_LEN)).await.unwrap();
        assert_eq!(received.len(), MAX_MESSAGE_LEN);
        receive(zeros(MAX_MESSAGE_LEN + 1)).await.unwrap_err();
        receive(vec![Message::text("tea")]).await.unwrap_err();
    }
}

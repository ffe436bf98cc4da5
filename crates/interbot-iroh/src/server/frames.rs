//! The frames of a client's connection, each of which is one WebSocket message.
//!
//! `iroh_relay` accepts datagrams that it cannot send on, because they are empty or too long, and
//! then disconnects their *recipient*. This module disconnects their sender first.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::{Sink, SinkExt, Stream, StreamExt};
use hyper::body::Bytes;
use iroh::EndpointId;
use iroh_relay::protos::common::FrameType;
use iroh_relay::protos::streams::StreamError;
use iroh_relay::{ExportKeyingMaterial, MAX_PACKET_SIZE};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::rate_limit::RateLimited;

/// Initial size in bytes of a connection's read buffer. It holds one TLS record.
const READ_BUFFER_LEN: usize = 16 * 1024;
/// Length in bytes of a datagram frame's type, recipient and ECN field.
const DATAGRAM_HEADER_LEN: usize = 1 + EndpointId::LENGTH + 1;
/// Length in bytes of the header of a batch of datagrams, which also has a segment size.
const BATCH_HEADER_LEN: usize = DATAGRAM_HEADER_LEN + 2;
/// The highest frame type whose variable-length encoding has one byte (RFC 9000, section 16).
const MAX_SHORT_TYPE: u8 = 0x3f;

pub(super) struct Frames(WebSocketStream<RateLimited<TlsStream<TcpStream>>>);

impl Frames {
    /// Takes over a connection after its upgrade to WebSocket.
    pub(super) async fn new(stream: TlsStream<TcpStream>) -> io::Result<Self> {
        // Forwarding does not make a frame longer, so one within this limit can also be sent on.
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_LEN)
            .max_frame_size(Some(MAX_PACKET_SIZE))
            .max_message_size(Some(MAX_PACKET_SIZE));
        let stream = RateLimited::new(stream)?;
        Ok(Self(
            WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await,
        ))
    }
}

/// Returns `false` if `frame` is, or might be, a datagram without contents.
fn is_forwardable(frame: &[u8]) -> bool {
    const DATAGRAM: u8 = FrameType::ClientToRelayDatagram as u8;
    const BATCH: u8 = FrameType::ClientToRelayDatagramBatch as u8;
    match frame {
        [DATAGRAM, ..] => frame.len() > DATAGRAM_HEADER_LEN,
        [BATCH, ..] => frame.len() > BATCH_HEADER_LEN,
        [..=MAX_SHORT_TYPE, ..] => true,
        // No type needs more than one byte. iroh would accept a longer encoding, with which an
        // empty datagram could evade the checks above.
        _ => false,
    }
}

impl Stream for Frames {
    type Item = Result<Bytes, StreamError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            return Poll::Ready(match ready!(self.0.poll_next_unpin(cx)) {
                Some(Ok(Message::Binary(frame))) if is_forwardable(&frame) => Some(Ok(frame)),
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
                Some(Ok(Message::Close(_))) | None => None,
                Some(Ok(_)) => Some(Err(io::Error::other("malformed frame").into())),
                Some(Err(error)) => Some(Err(StreamError::from_std(error))),
            });
        }
    }
}

impl Sink<Bytes> for Frames {
    type Error = StreamError;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        self.0.poll_ready_unpin(cx).map_err(StreamError::from_std)
    }

    fn start_send(mut self: Pin<&mut Self>, frame: Bytes) -> Result<(), StreamError> {
        self.0
            .start_send_unpin(Message::Binary(frame))
            .map_err(StreamError::from_std)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        self.0.poll_flush_unpin(cx).map_err(StreamError::from_std)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        self.0.poll_close_unpin(cx).map_err(StreamError::from_std)
    }
}

impl ExportKeyingMaterial for Frames {
    fn export_keying_material<T: AsMut<[u8]>>(
        &self,
        output: T,
        label: &[u8],
        context: Option<&[u8]>,
    ) -> Option<T> {
        let (_, tls) = self.0.get_ref().stream.get_ref();
        tls.export_keying_material(output, label, context).ok()
    }
}

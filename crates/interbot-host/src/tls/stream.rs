//! TLS on one non-blocking socket.

use std::io::{self, ErrorKind, Read, Write};

use interbot::ChannelBinding;
use interbot::bytes::{Buf, Bytes, BytesMut};
use rustls::{ClientConnection, Connection, ServerConnection};

use super::TlsConfig;
use crate::IO_CHUNK_LEN;

/// Something that has happened on a [`TlsStream`]. Each variant corresponds to an
/// [`Input`](interbot::Input) of the node.
#[derive(Debug)]
pub(super) enum StreamEvent {
    /// The TLS handshake is complete. This is the first event, unless the handshake fails.
    Established(ChannelBinding),
    /// These bytes were received.
    Received(Bytes),
    /// This many of the bytes passed to [`TlsStream::send`] were written to the socket.
    Written(usize),
    /// The connection has ended or failed, for this reason.
    Closed(String),
}

/// A TLS connection on a non-blocking socket, with the buffering and progress reports that a node
/// requires.
#[derive(Debug)]
pub(super) struct TlsStream<S> {
    socket: S,
    session: Connection,
    /// Plaintext that has not been encrypted yet.
    unsent: BytesMut,
    /// The length of the plaintext that has been encrypted, but not reported as written.
    in_flight: usize,
    is_established: bool,
    pub(super) is_paused: bool,
    /// The dialled address, or `None` for an inbound stream.
    address: Option<String>,
}

impl<S: Read + Write> TlsStream<S> {
    /// Starts the client's handshake on a socket that is connected, or connecting, to `address`.
    pub(super) fn connect(config: &TlsConfig, address: &str, socket: S) -> io::Result<Self> {
        let session = ClientConnection::new(config.client(), TlsConfig::server_name(address));
        let stream = Self::new(socket, session.map_err(io::Error::other)?.into());
        Ok(Self {
            address: Some(address.into()),
            ..stream
        })
    }

    /// Starts the server's handshake on an accepted socket.
    pub(super) fn accept(config: &TlsConfig, socket: S) -> io::Result<Self> {
        let session = ServerConnection::new(config.server());
        Ok(Self::new(socket, session.map_err(io::Error::other)?.into()))
    }

    fn new(socket: S, session: Connection) -> Self {
        Self {
            socket,
            session,
            unsent: BytesMut::new(),
            in_flight: 0,
            is_established: false,
            is_paused: false,
            address: None,
        }
    }

    /// Queues bytes for sending. The node bounds the queue, by waiting for
    /// [`Written`](StreamEvent::Written).
    pub(super) fn send(&mut self, bytes: &[u8]) {
        self.unsent.extend_from_slice(bytes);
    }

    /// Writes as much of the queue as the socket accepts without blocking, and closes it.
    pub(super) fn close(mut self) {
        while let Ok(Some(_)) = self.write() {}
        self.session.send_close_notify();
        let _ = self.write();
    }

    /// Performs I/O until there is an event. Returns `None` if the socket would block.
    pub(super) fn poll(&mut self) -> Option<StreamEvent> {
        self.step().unwrap_or_else(|error| {
            Some(StreamEvent::Closed(match &self.address {
                Some(address) => format!("{}: {error}", address.escape_debug()),
                None => error.to_string(),
            }))
        })
    }

    /// Like [`poll`](Self::poll), but returns the end or failure of the connection as an error.
    fn step(&mut self) -> io::Result<Option<StreamEvent>> {
        let mut buffer = [0; IO_CHUNK_LEN];
        loop {
            // Report the end of the handshake once, and before any plaintext. The node needs the
            // channel binding for its own handshake.
            if !self.is_established && !self.session.is_handshaking() {
                self.is_established = true;
                let binding = match &self.session {
                    Connection::Client(session) => TlsConfig::channel_binding(session)?,
                    Connection::Server(session) => TlsConfig::channel_binding(session)?,
                };
                return Ok(Some(StreamEvent::Established(binding)));
            }

            // A pause stops only reading, so writing comes first.
            if let Some(len) = self.write()? {
                return Ok(Some(StreamEvent::Written(len)));
            }
            if self.is_paused {
                return Ok(None);
            }

            // Deliver the plaintext that is decrypted already, before reading more records.
            if let Some(len) = non_blocking(self.session.reader().read(&mut buffer))? {
                let bytes = Bytes::copy_from_slice(&buffer[..len]);
                return Ok(Some(StreamEvent::Received(bytes)));
            }

            // New records may complete the handshake, need a response, or yield plaintext, which
            // the next round finds out.
            if non_blocking(self.session.read_tls(&mut self.socket))?.is_none() {
                return Ok(None);
            }
            self.session
                .process_new_packets()
                .map_err(io::Error::other)?;
        }
    }

    /// Writes pending TLS records. Returns the length of a chunk of plaintext once it is written.
    fn write(&mut self) -> io::Result<Option<usize>> {
        // One chunk is encrypted at a time, so that the reports follow what the socket has
        // accepted, and not what rustls has buffered.
        if self.is_established && self.in_flight == 0 {
            let chunk = &self.unsent[..self.unsent.len().min(IO_CHUNK_LEN)];
            self.in_flight = self.session.writer().write(chunk)?;
            self.unsent.advance(self.in_flight);
        }

        while self.session.wants_write() {
            if non_blocking(self.session.write_tls(&mut self.socket))?.is_none() {
                return Ok(None);
            }
        }

        let written = std::mem::take(&mut self.in_flight);
        Ok((written > 0).then_some(written))
    }
}

/// Maps an operation that would block to `None`, and the end of the stream to an error.
fn non_blocking(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Ok(len) => Ok(Some(len)),
        // Some systems report a socket that is still connecting as not connected.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::WouldBlock | ErrorKind::NotConnected
            ) =>
        {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

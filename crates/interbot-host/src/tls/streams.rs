//! The TLS streams of all links of a node, for hosts with an event loop of their own.

use std::io::{self, Read, Write};

use interbot::{Input, LinkId, Node, Now};

use super::TlsConfig;
use super::stream::{StreamEvent, TlsStream};

/// Maximum number of inbound streams in their TLS handshake.
const MAX_HANDSHAKES: usize = 256;

/// The TLS connections of one node, on non-blocking sockets of type `S`.
///
/// The host opens the sockets and waits for their readiness. This type performs the handshakes,
/// buffers outgoing bytes, and reports everything to the node.
///
/// Call [`poll`](Self::poll) until it returns `false` whenever a socket is readable or writable,
/// and after each other method. That also works with edge-triggered readiness, as in `mio`.
#[derive(Debug)]
pub struct TlsStreams<S> {
    config: TlsConfig,
    /// In order of arrival. An inbound stream has no link until its handshake is complete.
    streams: Vec<(Option<LinkId>, TlsStream<S>)>,
}

impl<S: Read + Write> TlsStreams<S> {
    /// Creates a set without streams.
    #[must_use]
    pub const fn new(config: TlsConfig) -> Self {
        Self {
            config,
            streams: Vec::new(),
        }
    }

    /// Adds an accepted socket. If 256 are in their handshake already, the oldest is dropped.
    ///
    /// # Errors
    ///
    /// Fails if rustls cannot start a session.
    pub fn accept(&mut self, socket: S) -> io::Result<()> {
        let stream = TlsStream::accept(&self.config, socket)?;
        let handshakes = self.streams.iter().filter(|(link, _)| link.is_none());
        if handshakes.count() >= MAX_HANDSHAKES {
            self.remove(None);
        }
        self.streams.push((None, stream));
        Ok(())
    }

    /// Adds the socket for an [`Action::Dial`](interbot::Action::Dial) of `address`. It may still
    /// be connecting.
    ///
    /// # Errors
    ///
    /// Fails if rustls cannot start a session.
    pub fn connect(&mut self, link: LinkId, address: &str, socket: S) -> io::Result<()> {
        let stream = TlsStream::connect(&self.config, address, socket)?;
        self.streams.push((Some(link), stream));
        Ok(())
    }

    /// Executes an [`Action::Send`](interbot::Action::Send). Ignores a link whose stream has ended.
    pub fn send(&mut self, link: LinkId, bytes: &[u8]) {
        if let Some(stream) = self.get(link) {
            stream.send(bytes);
        }
    }

    /// Executes an [`Action::PauseReading`](interbot::Action::PauseReading).
    pub fn pause(&mut self, link: LinkId) {
        if let Some(stream) = self.get(link) {
            stream.is_paused = true;
        }
    }

    /// Executes an [`Action::ResumeReading`](interbot::Action::ResumeReading).
    pub fn resume(&mut self, link: LinkId) {
        if let Some(stream) = self.get(link) {
            stream.is_paused = false;
        }
    }

    /// Executes an [`Action::CloseLink`](interbot::Action::CloseLink): writes what the socket
    /// accepts without blocking, and drops it.
    pub fn close(&mut self, link: LinkId) {
        if let Some(stream) = self.remove(Some(link)) {
            stream.close();
        }
    }

    /// Performs one step of I/O on each stream, and passes the results to `node`.
    ///
    /// Returns `true` if anything has happened. The host must then poll the node.
    pub fn poll(&mut self, node: &mut Node, now: Now) -> bool {
        let mut has_progress = false;
        self.streams.retain_mut(|(link, stream)| {
            let Some(event) = stream.poll() else {
                return true;
            };
            has_progress = true;

            let input = match (event, *link) {
                // An inbound stream gets its link now, unless the node refuses it.
                (StreamEvent::Established(binding), None) => {
                    *link = node.accept(now, binding).ok();
                    return link.is_some();
                }
                // The handshake of an inbound stream has failed. The node never knew of it.
                (_, None) => return false,
                (StreamEvent::Established(binding), Some(link)) => Input::Dialled(link, binding),
                (StreamEvent::Received(bytes), Some(link)) => Input::Bytes(link, bytes),
                (StreamEvent::Written(len), Some(link)) => Input::Written(link, len),
                (StreamEvent::Closed(cause), Some(link)) => Input::Failed(link, cause),
            };

            // The stream is dropped if it has ended, or if the node rejects its input.
            let is_open = !matches!(input, Input::Failed(..));
            node.handle(now, input).is_ok() && is_open
        });
        has_progress
    }

    fn get(&mut self, link: LinkId) -> Option<&mut TlsStream<S>> {
        let (_, stream) = self.streams.iter_mut().find(|(id, _)| *id == Some(link))?;
        Some(stream)
    }

    /// Removes the oldest stream that has this link.
    fn remove(&mut self, link: Option<LinkId>) -> Option<TlsStream<S>> {
        let index = self.streams.iter().position(|(id, _)| *id == link)?;
        Some(self.streams.remove(index).1)
    }
}

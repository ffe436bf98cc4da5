//! The handshakes and encrypted records on the host's connections.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use interbot::address::source_prefix;
use interbot::api::Error;
use interbot::link::{CloseCode, CloseReason};
use interbot::link::{Link, LinkConfig, LinkStep, PeerParams};
use interbot::{BotId, ChannelBinding, LinkId};
use interbot_host::random_seed;
use interbot_host::transport::Connection;
use tokio::sync::mpsc;

use super::{Host, Route, StreamId, stream};
use crate::Incoming;

/// Maximum number of inbound connections that have not been authorised yet.
const MAX_UNAUTHORIZED: usize = 256;
/// Maximum number of peers whose handshake challenges are cached. Any peer can generate keys.
const MAX_CHALLENGE_CACHES: usize = 4_096;
/// Maximum number of queued writes on one connection. A peer that falls further behind is
/// disconnected.
const MAX_QUEUED_WRITES: usize = 1_024;

/// An encrypted link and the queue to its connection.
pub(super) struct LinkStream {
    pub(super) link: Link,
    /// `None` until the state machine has authorised an inbound link.
    id: Option<LinkId>,
    /// The source address of an inbound connection.
    source: Option<IpAddr>,
    /// The expected peer, while the handshake of an outbound connection is in progress.
    dialled: Option<BotId>,
    outgoing: mpsc::Sender<Bytes>,
}

impl LinkStream {
    /// Queues the link's output. Returns `false` if the queue is full.
    fn flush(&mut self) -> bool {
        self.link.output_len() == 0
            || !matches!(
                self.outgoing.try_send(self.link.take_output()),
                Err(mpsc::error::TrySendError::Full(_))
            )
    }
}

impl Host {
    pub(super) fn accept(&mut self, connection: Connection) {
        self.evict_unauthorized(connection.source());
        let (handshake, now) = (self.handshake.clone(), self.clock.now().instant);
        self.add_stream(connection, None, |binding| {
            Link::accept(handshake, now, random_seed(), binding)
        });
    }

    /// Makes room for a connection from `source`, at the expense of the same source if possible.
    fn evict_unauthorized(&mut self, source: Option<IpAddr>) {
        let unauthorized = || {
            self.streams
                .iter()
                .filter(|(_, stream)| stream.id.is_none())
        };
        if unauthorized().count() < MAX_UNAUTHORIZED {
            return;
        }
        let prefix = source.map(source_prefix);
        let oldest =
            unauthorized().min_by_key(|(_, stream)| stream.source.map(source_prefix) != prefix);
        if let Some((&oldest, _)) = oldest {
            self.streams.remove(&oldest);
        }
    }

    pub(super) fn handle_dialled(&mut self, id: LinkId, result: io::Result<Connection>) {
        let Some(Route::Dialling {
            peer, credentials, ..
        }) = self.routes.remove(&id)
        else {
            return;
        };
        let now = self.clock.now();
        let connection = match result {
            Ok(connection) => connection,
            Err(error) => {
                self.report_failed_dial(peer, error);
                return self.cluster.handle_link_down(now, id, None);
            }
        };
        let mut params = PeerParams::default();
        params.credentials = credentials;
        let handshake = LinkConfig::clone(&self.handshake)
            .with_params(params)
            .expect("the credentials are short");
        let stream = self.add_stream(connection, Some((id, peer)), |binding| {
            Link::dial(
                Arc::new(handshake),
                now.instant,
                random_seed(),
                binding,
                peer,
            )
        });
        self.routes.insert(id, Route::Stream(stream));
        self.flush(stream);
    }

    fn add_stream(
        &mut self,
        connection: Connection,
        dial: Option<(LinkId, BotId)>,
        new_link: impl FnOnce(ChannelBinding) -> Link,
    ) -> StreamId {
        self.last_stream += 1;
        let (source, (id, dialled)) = (connection.source(), dial.unzip());
        let (stream, binding) = connection.into_parts();
        let (outgoing, queue) = mpsc::channel(MAX_QUEUED_WRITES);
        self.tasks.spawn(stream::run(
            self.last_stream,
            stream,
            queue,
            self.input_sender.clone(),
        ));
        let link = new_link(binding);
        self.streams.insert(
            self.last_stream,
            LinkStream {
                link,
                id,
                source,
                dialled,
                outgoing,
            },
        );
        self.last_stream
    }

    pub(super) fn receive(&mut self, stream_id: StreamId, mut input: &[u8]) -> Result<(), Error> {
        let now = self.clock.now();
        while let Some(stream) = self.streams.get_mut(&stream_id) {
            match (stream.link.step(now.instant, &mut input), stream.id) {
                (LinkStep::NeedMore, _) => break,
                // On failure the link closes itself.
                (LinkStep::ConnectReceived, _) => drop(stream.link.send_connect_ack()),
                (LinkStep::PeerAuthenticated, _) => self.authorize(stream_id),
                (LinkStep::Open, Some(id)) => {
                    stream.dialled = None;
                    self.cluster
                        .handle_link_up(now, id, stream.link.round_trip());
                }
                (LinkStep::Message(bytes), Some(id)) => {
                    if self.cluster.handle_message(now, id, &bytes).is_err() {
                        self.disconnect(stream_id, None);
                    }
                }
                (LinkStep::Closed(CloseReason::Peer { code, .. }), _) => {
                    self.disconnect(stream_id, Some(code));
                }
                _ => self.disconnect(stream_id, None),
            }
            self.execute_actions()?;
        }
        self.flush(stream_id);
        Ok(())
    }

    /// Asks the state machine whether to accept an inbound link whose peer has proved its key.
    fn authorize(&mut self, stream_id: StreamId) {
        let now = self.clock.now();
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            return;
        };
        let (Some(proof), Some(ip)) = (stream.link.peer(), stream.source) else {
            return self.disconnect(stream_id, None);
        };
        let incoming = Incoming {
            key: proof.peer,
            ip,
            credentials: proof.params.credentials.clone(),
            round_trip: stream.link.round_trip(),
        };
        if self.peer_challenges.len() >= MAX_CHALLENGE_CACHES {
            self.peer_challenges.clear();
        }
        let challenges = self.peer_challenges.entry(incoming.key).or_default();
        let verdict = if stream.link.check_challenge(&self.challenge_key, challenges) {
            self.cluster.handle_incoming(now, &incoming)
        } else {
            Err(CloseCode::UnknownMember)
        };
        match verdict {
            Ok(id) => {
                stream.id = Some(id);
                stream.link.admit(now.instant);
                self.routes.insert(id, Route::Stream(stream_id));
            }
            Err(code) => {
                stream.link.refuse(now.instant, code, Duration::ZERO);
                self.disconnect(stream_id, None);
            }
        }
    }

    pub(super) fn send(&mut self, id: LinkId, bytes: &[u8]) {
        if let Some(&Route::Stream(stream_id)) = self.routes.get(&id)
            && let Some(stream) = self.streams.get_mut(&stream_id)
            && !(stream.link.send(self.clock.now().instant, bytes) && stream.flush())
        {
            self.disconnect(stream_id, None);
        }
    }

    /// Closes a link or cancels its dial, as the state machine has requested.
    pub(super) fn close(&mut self, id: LinkId, code: CloseCode) {
        match self.routes.remove(&id) {
            Some(Route::Dialling { peer, task, .. }) => {
                task.abort();
                if code == CloseCode::Timeout {
                    self.report_failed_dial(peer, "it does not respond");
                }
            }
            Some(Route::Stream(stream_id)) => {
                if let Some(mut stream) = self.streams.remove(&stream_id) {
                    stream
                        .link
                        .close(self.clock.now().instant, code, Duration::ZERO);
                    stream.flush();
                }
            }
            None => {}
        }
    }

    /// Drops a connection, and tells the state machine. `refused` is the peer's close code.
    pub(super) fn disconnect(&mut self, stream_id: StreamId, refused: Option<CloseCode>) {
        let Some(mut stream) = self.streams.remove(&stream_id) else {
            return;
        };
        stream.flush();
        if let Some(peer) = stream.dialled {
            let reason = match refused {
                Some(CloseCode::Full) => "it has too many requests",
                _ => "the handshake failed, so its id or the network name may be wrong",
            };
            self.report_failed_dial(peer, reason);
        }
        if let Some(id) = stream.id {
            self.routes.remove(&id);
            self.cluster.handle_link_down(self.clock.now(), id, refused);
        }
    }

    pub(super) fn handle_link_timeouts(&mut self) {
        let now = self.clock.now().instant;
        let mut failed = std::vec::Vec::new();
        for (stream_id, stream) in &mut self.streams {
            if stream.link.handle_timeout(now).is_some() || !stream.flush() {
                failed.push(*stream_id);
            }
        }
        for stream_id in failed {
            self.disconnect(stream_id, None);
        }
    }

    fn flush(&mut self, stream_id: StreamId) {
        if self
            .streams
            .get_mut(&stream_id)
            .is_some_and(|stream| !stream.flush())
        {
            self.disconnect(stream_id, None);
        }
    }
}

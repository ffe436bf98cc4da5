//! The handshakes and encrypted records on the host's connections.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use interbot::address::source_prefix;
use interbot::api::Error;
use interbot::link::{ChallengeCache, CloseCode, CloseReason};
use interbot::link::{Link, LinkAction, LinkConfig, LinkInput, PeerParams};
use interbot::{BotId, ChannelBinding, Instant, LinkId, Output};
use interbot_host::random_seed;
use interbot_host::transport::Connection;
use tokio::sync::mpsc;

use super::{Host, Route, StreamId, stream};
use crate::Incoming;

/// Maximum number of inbound connections that have not been authorised yet.
const MAX_UNAUTHORIZED: usize = 256;
/// Maximum number of queued writes on one connection. A peer that falls further behind is
/// disconnected.
const MAX_QUEUED_WRITES: usize = 1_024;

/// An encrypted link and the queue to its connection.
pub(super) struct LinkStream {
    link: Link,
    /// The deadline that the link has last reported.
    pub(super) wake_at: Option<Instant>,
    /// `None` until the state machine has authorised an inbound link.
    id: Option<LinkId>,
    /// The source address of an inbound connection.
    source: Option<IpAddr>,
    /// The expected peer, while the handshake of an outbound connection is in progress.
    dialled: Option<BotId>,
    outgoing: mpsc::Sender<Bytes>,
}

impl LinkStream {
    /// Queues bytes for the connection. Returns `false` if the queue is full.
    fn write(&self, bytes: Bytes) -> bool {
        let result = self.outgoing.try_send(bytes);
        !matches!(result, Err(mpsc::error::TrySendError::Full(_)))
    }

    /// Queues the link's output, which precedes its other actions. The next action is lost if there
    /// is no output, so call this only after a `send`, or before the link is dropped.
    fn flush(&mut self) -> bool {
        match self.link.poll() {
            Output::Do(LinkAction::Send(bytes)) => self.write(bytes),
            _ => true,
        }
    }
}

impl Host {
    pub(super) fn accept(&mut self, connection: Connection) {
        self.evict_unauthorized(connection.source());
        let handshake = self.handshake.clone();
        let now = self.clock.now().instant;
        let stream = self.add_stream(connection, None, |binding| {
            Link::accept(handshake, now, random_seed(), binding)
        });
        while self.poll_link(stream) {}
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

        // Streams are ordered by age, and the first of several minima wins.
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
        while self.poll_link(stream) {}
    }

    fn add_stream(
        &mut self,
        connection: Connection,
        dial: Option<(LinkId, BotId)>,
        new_link: impl FnOnce(ChannelBinding) -> Link,
    ) -> StreamId {
        self.last_stream += 1;
        let source = connection.source();
        let (id, dialled) = dial.unzip();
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
                wake_at: None,
                id,
                source,
                dialled,
                outgoing,
            },
        );
        self.last_stream
    }

    pub(super) fn receive(&mut self, stream_id: StreamId, bytes: &[u8]) -> Result<(), Error> {
        self.handle_link_input(stream_id, LinkInput::Bytes(bytes));
        while self.poll_link(stream_id) {
            self.execute_actions()?;
        }
        Ok(())
    }

    fn handle_link_input(&mut self, stream_id: StreamId, input: LinkInput<'_>) {
        if let Some(stream) = self.streams.get_mut(&stream_id)
            && stream.link.handle(self.clock.now().instant, input).is_err()
        {
            self.disconnect(stream_id, None);
        }
    }

    /// Executes the next action of a link. Returns `false` if the link is idle or gone.
    fn poll_link(&mut self, stream_id: StreamId) -> bool {
        let now = self.clock.now();
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            return false;
        };
        let action = match stream.link.poll() {
            Output::Do(action) => action,
            Output::Idle { wake_at } => {
                stream.wake_at = wake_at;
                return false;
            }
        };

        match (action, stream.id) {
            (LinkAction::Send(bytes), _) => {
                if !stream.write(bytes) {
                    self.disconnect(stream_id, None);
                }
            }
            (LinkAction::PeerAuthenticated { .. }, _) => self.authorize(stream_id),
            (LinkAction::Open { .. }, Some(id)) => {
                // The state machine has known an inbound link since it authorised it.
                if stream.dialled.take().is_some() {
                    self.cluster
                        .handle_link_up(now, id, stream.link.round_trip());
                }
            }
            (LinkAction::Message(bytes), Some(id)) => {
                if self.cluster.handle_message(now, id, &bytes).is_err() {
                    self.disconnect(stream_id, None);
                }
            }
            (LinkAction::Closed(CloseReason::Peer { code, .. }), _) => {
                self.disconnect(stream_id, Some(code));
            }
            _ => self.disconnect(stream_id, None),
        }
        true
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

        // Accepting a link can replace another, so the challenge is checked first. Unlike
        // `Link::admit`, this covers both kinds of link, and tells the client of the refusal.
        let verdict = if self.challenges.insert(incoming.key, &proof.challenge) {
            self.cluster.handle_incoming(now, &incoming)
        } else {
            Err(CloseCode::UnknownMember)
        };
        match verdict {
            Ok(id) => {
                stream.id = Some(id);
                _ = stream.link.admit(now.instant, &mut ChallengeCache::new());
                self.routes.insert(id, Route::Stream(stream_id));
            }
            Err(code) => {
                _ = stream.link.refuse(now.instant, code, Duration::ZERO);
                self.disconnect(stream_id, None);
            }
        }
    }

    pub(super) fn send(&mut self, id: LinkId, bytes: &[u8]) {
        let Some(&Route::Stream(stream_id)) = self.routes.get(&id) else {
            return;
        };
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            return;
        };
        // A link that the peer has closed still has to report the close code.
        if stream.link.is_closed() {
            return;
        }

        let now = self.clock.now().instant;
        let is_queued = stream.link.send(now, bytes).is_ok() && stream.flush();
        if !is_queued {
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
        let stream_ids: std::vec::Vec<StreamId> = self.streams.keys().copied().collect();
        for stream_id in stream_ids {
            self.handle_link_input(stream_id, LinkInput::Timeout);
            while self.poll_link(stream_id) {}
        }
    }
}

#[cfg(test)]
mod tests {
    use interbot::link::LinkKind;
    use interbot::{CommunityId, Identity};
    use interbot_host::MemoryStorage;
    use interbot_host::transport::TcpTransport;

    use super::*;
    use crate::ClusterConfig;

    /// Runs a handshake between `host` and a client that sends the same challenge every time.
    /// Returns the stream, and the action with which the client reports the verdict.
    fn shake_hands(host: &mut Host, config: &LinkConfig) -> (StreamId, LinkAction) {
        let now = host.clock.now().instant;
        let server = host.handshake.id();
        let mut client = Link::dial(config.clone(), now, [3; 32], ChannelBinding::None, server);

        let (outgoing, mut written) = mpsc::channel(MAX_QUEUED_WRITES);
        let handshake = host.handshake.clone();
        let stream = LinkStream {
            link: Link::accept(handshake, now, random_seed(), ChannelBinding::None),
            wake_at: None,
            id: None,
            source: Some([127, 0, 0, 1].into()),
            dialled: None,
            outgoing,
        };
        host.last_stream += 1;
        let stream_id = host.last_stream;
        host.streams.insert(stream_id, stream);

        loop {
            match client.poll() {
                Output::Do(LinkAction::Send(bytes)) => {
                    host.receive(stream_id, &bytes).expect("the storage works");
                }
                Output::Do(verdict) => return (stream_id, verdict),
                Output::Idle { .. } => {
                    let bytes = written.try_recv().expect("the host has responded");
                    assert_eq!(client.handle(now, LinkInput::Bytes(&bytes)), Ok(()));
                }
            }
        }
    }

    #[tokio::test]
    async fn repeated_challenge_gets_a_refusal_and_replaces_no_link() {
        let network = CommunityId::from_name("test");
        for kind in [LinkKind::Member, LinkKind::Restricted] {
            let config = ClusterConfig::new(network, None, "relay", 0);
            let identity = Identity::from_seed([1; 32]);
            let transport = TcpTransport::bind("127.0.0.1:0").expect("a port is free");
            let mut relay = Host::start(config, &identity, transport, MemoryStorage::default())
                .expect("the storage works");

            // The credentials of a controller are its port.
            let mut params = PeerParams::default();
            params.credentials = Bytes::from_static(&[30, 121]);
            let controller = LinkConfig::new(&Identity::from_seed([2; 32]), network)
                .with_kind(kind)
                .with_params(params)
                .expect("the credentials are short");

            let (first, verdict) = shake_hands(&mut relay, &controller);
            assert!(matches!(verdict, LinkAction::Open { .. }));

            let (_, verdict) = shake_hands(&mut relay, &controller);
            let refusal = CloseReason::Peer {
                code: CloseCode::UnknownMember,
                retry_after: Duration::ZERO,
            };
            assert_eq!(verdict, LinkAction::Closed(refusal));
            assert!(relay.streams.contains_key(&first));
        }
    }
}

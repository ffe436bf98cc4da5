//! Incoming datagrams: serves requests, and matches replies to pending requests.

use alloc::collections::BTreeMap;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;
use interbot::Instant;
use interbot::macros::{debug, trace};

use crate::follow::FollowedPeer;
use crate::requests::{Destination, RequestKind};
use crate::{
    BlogAction, BlogDatagram, BlogHash, BlogMessage, BlogPeerState, BlogPublicKey,
    MAX_QUEUED_ACTIONS, Microblog,
};

/// The lifetime of an inbound session: how long a peer may send requests after its latest `Hello`
/// message.
const INBOUND_SESSION_LIFETIME: Duration = Duration::from_secs(3_600);
/// Maximum number of inbound peer sessions in each of the session table's two generations (recent
/// and previous).
///
/// Source addresses can be spoofed, so new sessions evict old ones. An evicted peer gets an `Error`
/// and opens a new session.
const SESSIONS_PER_GENERATION: usize = 4_096;

/// The table of inbound sessions: the time of the latest `Hello` from each address. It is split
/// into a recent and a previous generation, so that old sessions can be evicted in bulk. Uses at
/// most about 1 MB.
#[derive(Debug, Default)]
pub(super) struct InboundSessions([BTreeMap<SocketAddr, Instant>; 2]);

impl InboundSessions {
    fn open(&mut self, now: Instant, address: SocketAddr) {
        let [recent, previous] = &mut self.0;
        if recent.len() >= SESSIONS_PER_GENERATION && !recent.contains_key(&address) {
            *previous = core::mem::take(recent);
        }
        recent.insert(address, now);
    }

    fn is_open(&self, now: Instant, address: &SocketAddr) -> bool {
        self.0
            .iter()
            .find_map(|sessions| sessions.get(address))
            .is_some_and(|opened_at| now < *opened_at + INBOUND_SESSION_LIFETIME)
    }
}

impl Microblog {
    /// Serves a request, or passes a reply to [`handle_reply`](Self::handle_reply).
    pub(super) fn dispatch_datagram(&mut self, from: SocketAddr, datagram: &BlogDatagram<'_>) {
        let id = datagram.id;
        let now = self.now.instant;
        if datagram.message.kind() >= 128
            && !matches!(datagram.message, BlogMessage::NatTraversalServer(_))
        {
            return self.handle_reply(from, datagram);
        }

        if self.outbox.len() >= MAX_QUEUED_ACTIONS {
            debug!(%from, "dropping request because the action queue is full");
            return;
        }

        let has_session = self.sessions.is_open(now, &from);
        // `GetDatum` within a session is not rate limited. Every other request costs a signature or
        // comes from outside a session.
        let is_exempt = has_session && matches!(datagram.message, BlogMessage::GetDatum(_));
        if !is_exempt && !self.signature_limit.try_consume(now) {
            debug!(%from, "dropping request that exceeds the rate limit");
            return;
        }

        let (to, bytes) = match datagram.message {
            BlogMessage::Hello { name, .. } if !self.is_hello_authentic(from, name, datagram) => {
                debug!(%from, "refusing Hello without a valid signature");
                let reason = b"Hello is not signed by the key registered for this name";
                (from, BlogMessage::Error(reason).encode(id, None))
            }
            BlogMessage::Hello { name, .. } => {
                self.retry_followed_soon(name);
                self.sessions.open(now, from);
                self.server.handle_hello(now, from);
                // Some implementations punch a hole in their NAT with `Hello`.
                self.retransmit_early(from);
                self.try_source_address(from, name, datagram);
                (from, self.hello_reply(id))
            }
            BlogMessage::RootRequest if has_session => (
                from,
                BlogMessage::Root(self.own_tree.root()).encode(id, Some(&self.key)),
            ),
            BlogMessage::GetDatum(hash) if has_session => match self.own_tree.get(&hash) {
                Some(value) => (from, BlogMessage::Datum { hash, value }.encode(id, None)),
                None => (from, BlogMessage::NoDatum(hash).encode(id, None)),
            },
            // MB-9: accept this only from the server. Otherwise any sender could direct our
            // datagrams at a victim.
            BlogMessage::NatTraversalServer(to) if self.server.has_address(&from) => {
                (to, self.hello_reply(0))
            }
            // MB-2: requests are served only within a session.
            BlogMessage::RootRequest | BlogMessage::GetDatum(_) => (
                from,
                BlogMessage::Error(b"no session or session expired: send Hello first")
                    .encode(id, None),
            ),
            _ => (
                from,
                BlogMessage::Error(b"unsupported request type").encode(id, None),
            ),
        };
        self.outbox.push_back(BlogAction::Send { to, bytes });
    }

    /// Handles a reply datagram. If it is authentic and matches a pending request by id, address
    /// and type, completes that request.
    fn handle_reply(&mut self, from: SocketAddr, datagram: &BlogDatagram<'_>) {
        let Some(pending) = self.requests.get(datagram.id, from) else {
            if let BlogMessage::HelloReply { name, .. } = datagram.message {
                self.retransmit_early(from);
                self.try_source_address(from, name, datagram);
            } else {
                trace!(%from, id = datagram.id, "dropping reply that matches no request");
            }
            return;
        };

        let destination = pending.destination.clone();
        let kind = pending.kind;
        let is_valid_reply = match (kind, datagram.message) {
            (RequestKind::Hello, BlogMessage::HelloReply { .. })
            | (RequestKind::Root, BlogMessage::Root(_)) => {
                self.authenticate(&destination, datagram)
            }
            // MB-7: a node is authenticated by its hash.
            (
                RequestKind::Datum(hash),
                BlogMessage::Datum {
                    hash: declared,
                    value,
                },
            ) => declared == hash && BlogHash::of(value) == hash,
            (RequestKind::Datum(hash), BlogMessage::NoDatum(declared)) => declared == hash,
            (RequestKind::Root | RequestKind::Datum(_), BlogMessage::Error(_)) => true,
            _ => false,
        };
        if !is_valid_reply {
            debug!(%from, ?kind, "dropping reply with a wrong type, hash or signature");
            return;
        }

        self.requests.remove(datagram.id);
        match destination {
            Destination::Server => self.server.handle_hello_reply(self.now.instant, from),
            Destination::Peer(name) => self.handle_peer_reply(&name, from, kind, datagram.message),
        }
    }

    /// Returns `true` if the reply is signed by the expected key, or needs no signature. Reports
    /// [`BlogPeerState::Unsigned`] if a required signature is missing.
    fn authenticate(&mut self, destination: &Destination, datagram: &BlogDatagram<'_>) -> bool {
        let key = match destination {
            Destination::Server => self.server.key(),
            Destination::Peer(name) => self.followed.get(name).and_then(FollowedPeer::key),
        };
        let is_trusted = self.accepts_signature(key, datagram);

        if !is_trusted
            && !datagram.is_signed()
            && let Destination::Peer(name) = destination
        {
            self.set_peer_state(name, BlogPeerState::Unsigned);
        }
        is_trusted
    }

    /// Returns whether a `Hello` in this name may open a session. A stranger's always may (MB-2).
    fn is_hello_authentic(&self, from: SocketAddr, name: &[u8], hello: &BlogDatagram<'_>) -> bool {
        let key = if self.server.has_address(&from)
            && let Some(key) = self.server.key()
        {
            Some(*key)
        } else if name == self.config.name.as_str().as_bytes() {
            Some(self.key.public())
        } else {
            self.followed
                .iter()
                .find(|(peer, _)| peer.as_str().as_bytes() == name)
                .and_then(|(_, followed)| followed.key().copied())
        };
        self.accepts_signature(key.as_ref(), hello)
    }

    /// With a known key, an invalid signature is never accepted, and a missing one only if
    /// configured (MB-5).
    fn accepts_signature(&self, key: Option<&BlogPublicKey>, datagram: &BlogDatagram<'_>) -> bool {
        match key {
            None => true,
            Some(key) if datagram.is_signed() => datagram.is_signed_by(key),
            Some(_) => self.config.accepts_unsigned,
        }
    }

    /// Retransmits a pending handshake (`Hello`) or Merkle root request ahead of its timeout,
    /// because a datagram has just arrived from its destination address.
    fn retransmit_early(&mut self, address: SocketAddr) {
        if let Some(pending) = self.requests.take_early_retransmission(address) {
            self.outbox.push_back(BlogAction::Send {
                to: address,
                bytes: pending.bytes.clone(),
            });
        }
    }

    fn hello_reply(&self, id: u32) -> Bytes {
        BlogMessage::HelloReply {
            flags: 0,
            name: self.config.name.as_str().as_bytes(),
        }
        .encode(id, Some(&self.key))
    }
}

//! Following other peers: address lookup, sessions, polling of their Merkle roots, and fetching of
//! new tree nodes.
//!
//! The number of requests in flight is limited by an additive-increase, multiplicative-decrease
//! (AIMD) window.

use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;
use interbot::Instant;
use interbot::internal::util::backoff;
use interbot::macros::{debug, warn};

use crate::http::read_peer;
use crate::reader::{TooLarge, TreeReader, Visited};
use crate::requests::{Destination, RequestKind};
use crate::{
    BlogAction, BlogDatagram, BlogEvent, BlogMessage, BlogName, BlogPeerState, BlogPublicKey,
    BlogRequest, Microblog,
};

/// How long this peer keeps using a session that it opened with another peer: 55 minutes, a safe
/// margin below the hour after which the other peer may expire it.
const OUTBOUND_SESSION_LIFETIME: Duration = Duration::from_mins(55);
/// Maximum number of requests in flight to one peer. The replies to that many requests total at
/// most about 36 kB.
const MAX_WINDOW: usize = 32;
/// Maximum number of addresses of one peer to which a handshake (`Hello`) is pending at once,
/// including addresses learnt by NAT traversal.
const MAX_HELLO_ADDRESSES: usize = 16;
/// Initial retry backoff for an unreachable peer or server. It is short, because the peer may still
/// be starting up.
pub(super) const MIN_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum retry backoff for an unreachable peer or server. For a followed peer, the poll interval
/// applies instead if it is longer.
pub(super) const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// How long to wait for the host to report an HTTPS response.
pub(super) const HTTP_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The first byte of a persisted item that holds a peer's listed key, or nothing if it has none.
const KEY_TAG: u8 = 254;

/// Returns the item that persists a peer's listed key.
pub(super) fn key_item(key: Option<BlogPublicKey>) -> Bytes {
    let bytes = key.iter().flat_map(BlogPublicKey::to_bytes);
    [KEY_TAG].into_iter().chain(bytes).collect()
}

/// The session, the fetch progress and the congestion state for one followed peer.
#[derive(Debug)]
pub(super) struct FollowedPeer {
    key: Option<BlogPublicKey>,
    /// Whether a lookup has ever succeeded. If so, a `key` of `None` means that the peer has none.
    was_listed: bool,
    /// The followed peer's address in the currently open session, and when that session expires.
    session: Option<(SocketAddr, Instant)>,
    reader: TreeReader,
    /// The followed peer's synchronisation state, as last reported to the application.
    state: Option<BlogPeerState>,
    /// When to poll the followed peer for new posts next. `None` while requests are in flight, or
    /// if its Merkle tree exceeds the size limit.
    due: Option<Instant>,
    in_flight: usize,
    /// The congestion window: how many requests may be in flight to the followed peer. It grows by
    /// one per reply, and halves per retransmission.
    window: usize,
    /// Consecutive failed attempts to reach the peer.
    failures: u32,
    /// Whether the followed peer has answered that it lacks a requested Merkle tree node, which
    /// means that its tree changed after it last sent its root hash.
    has_missing_node: bool,
    /// Whether any Merkle tree node has arrived from the followed peer since it last sent its root
    /// hash. Without such progress, the root hash is not requested again immediately, to avoid a
    /// busy loop.
    has_progress: bool,
}

impl FollowedPeer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            key: None,
            was_listed: false,
            session: None,
            reader: TreeReader::default(),
            state: None,
            due: Some(now),
            in_flight: 0,
            window: MAX_WINDOW / 4,
            failures: 0,
            has_missing_node: false,
            has_progress: false,
        }
    }

    pub(super) fn restore(&mut self, item: &[u8]) {
        if let [KEY_TAG, key @ ..] = item {
            self.key = key.try_into().ok().and_then(BlogPublicKey::from_bytes);
            self.was_listed = true;
        } else {
            self.reader.restore(item);
        }
    }

    /// Schedules an immediate poll of the followed peer for new posts, unless requests are in
    /// flight.
    pub(super) fn poll_now(&mut self, now: Instant) {
        if self.in_flight == 0 {
            self.due = Some(now);
        }
    }

    pub(super) const fn key(&self) -> Option<&BlogPublicKey> {
        self.key.as_ref()
    }

    pub(super) const fn due(&self) -> Option<Instant> {
        self.due
    }
}

impl Microblog {
    /// Polls each followed peer whose next check for new posts is due. If no session with a peer is
    /// open, first looks up its address at the rendezvous server.
    pub(super) fn drive_followed(&mut self) {
        let now = self.now.instant;
        while let Some((name, followed)) = self
            .followed
            .iter_mut()
            .find(|(_, entry)| entry.due.is_some_and(|due| due <= now))
        {
            let name = name.clone();
            followed.session = followed.session.filter(|(_, until)| now < *until);
            if let Some((address, _)) = followed.session {
                self.request_from_peer(&name, address, RequestKind::Root);
            } else {
                followed.due = Some(now + HTTP_RESPONSE_TIMEOUT);
                self.outbox
                    .push_back(BlogAction::Request(BlogRequest::Peer(name)));
            }
        }
    }

    /// Shortens the backoff of a followed peer that has just sent `Hello`, and so is back online.
    ///
    /// A forged or replayed `Hello` can cause one lookup every `MIN_RETRY_DELAY`.
    pub(super) fn retry_followed_soon(&mut self, name: &[u8]) {
        let mut followed = self.followed.iter_mut();
        if let Some((_, followed)) = followed.find(|(peer, _)| peer.as_str().as_bytes() == name)
            && followed.session.is_none()
        {
            followed.due = followed
                .due
                .map(|due| due.min(self.now.instant + MIN_RETRY_DELAY));
        }
    }

    /// Handles the result of looking up a peer at the rendezvous server, and sends `Hello` to all
    /// the peer's addresses.
    pub(super) fn handle_peer_listing(&mut self, name: &BlogName, response: Option<(u16, &[u8])>) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        if followed.in_flight > 0 || followed.session.is_some() {
            return;
        }

        let listing = response
            .filter(|(status, _)| *status == 200)
            .and_then(|(_, body)| read_peer(body));
        let Some(listing) = listing else {
            return self.schedule_poll(name, BlogPeerState::Unlisted);
        };

        self.adopt_key(name, listing.key);
        for address in listing.addresses {
            self.request_from_peer(name, address, RequestKind::Hello);
        }
    }

    /// Adopts and persists the key that the server lists for a peer, and reports a change (MB-11).
    fn adopt_key(&mut self, name: &BlogName, key: Option<BlogPublicKey>) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        let was_listed = followed.was_listed;
        if was_listed && followed.key == key {
            return;
        }

        followed.key = key;
        followed.was_listed = true;

        // In this order, a crash can repeat the warning, but cannot lose it.
        if was_listed {
            self.notify(BlogEvent::KeyChanged {
                peer: name.clone(),
                key,
            });
        }
        self.outbox.push_back(BlogAction::Persist {
            peer: name.clone(),
            item: key_item(key),
        });
    }

    fn request_from_peer(&mut self, name: &BlogName, to: SocketAddr, kind: RequestKind) {
        if let Some(followed) = self.followed.get_mut(name) {
            followed.due = None;
            followed.in_flight += 1;
            self.send_request(to, Destination::Peer(name.clone()), kind);
        }
    }

    /// Handles a reply from a followed peer, after the reply has been matched to its request and
    /// authenticated.
    pub(super) fn handle_peer_reply(
        &mut self,
        name: &BlogName,
        from: SocketAddr,
        kind: RequestKind,
        message: BlogMessage<'_>,
    ) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        followed.in_flight -= 1;
        followed.window = (followed.window + 1).min(MAX_WINDOW);

        match (kind, message) {
            (RequestKind::Hello, _) => {
                // MB-3: cancel the `Hello` requests to the peer's other addresses.
                self.close_session(name);
                if let Some(followed) = self.followed.get_mut(name) {
                    followed.session = Some((from, self.now.instant + OUTBOUND_SESSION_LIFETIME));
                }
                self.request_from_peer(name, from, RequestKind::Root);
            }
            (_, BlogMessage::Root(root)) => {
                followed.failures = 0;
                followed.has_missing_node = false;
                followed.has_progress = false;
                let is_known = followed.reader.has_read(&root);
                followed.reader.start(root);
                if !is_known {
                    self.set_peer_state(name, BlogPeerState::Syncing);
                }
                self.advance_reader(name);
            }
            (RequestKind::Datum(hash), BlogMessage::Datum { value, .. }) => {
                followed.reader.insert(hash, value);
                followed.has_progress = true;
                self.advance_reader(name);
            }
            (RequestKind::Datum(hash), BlogMessage::NoDatum(_)) => {
                followed.reader.cancel(&hash);
                followed.has_missing_node = true;
                self.advance_reader(name);
            }
            // An `Error` means that the peer has lost our session, usually by restarting.
            _ => {
                debug!(peer = %name, "closing session after an Error reply");
                let is_first_failure = kind == RequestKind::Root && followed.failures == 0;
                self.close_session(name);
                match self.followed.get_mut(name) {
                    Some(followed) if is_first_failure => {
                        // Open a new session immediately the first time, and back off after that.
                        followed.failures = 1;
                        followed.due = Some(self.now.instant);
                    }
                    _ => self.schedule_poll(name, BlogPeerState::Unreachable),
                }
            }
        }
    }

    /// Delivers the posts fetched so far from a followed peer to the application, in order, and
    /// requests further nodes of that peer's Merkle tree.
    fn advance_reader(&mut self, name: &BlogName) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };

        loop {
            match followed.reader.next() {
                Ok(Some((visited, item))) => {
                    self.outbox.push_back(BlogAction::Persist {
                        peer: name.clone(),
                        item,
                    });
                    if let Visited::Post(hash, post) = visited {
                        let event = BlogEvent::Post {
                            peer: name.clone(),
                            hash,
                            post,
                        };
                        self.outbox.push_back(BlogAction::Notify(event));
                    }
                }
                Ok(None) => break,
                Err(TooLarge) => {
                    warn!(peer = %name, "abandoning a tree that exceeds the size limits");
                    self.close_session(name);
                    return self.set_peer_state(name, BlogPeerState::TooLarge);
                }
            }
        }

        let Some((address, _)) = followed.session else {
            return;
        };
        if followed.reader.is_done() {
            self.schedule_poll(name, BlogPeerState::Synced);
        } else if followed.has_missing_node {
            // MB-8: the tree has changed. First wait for the requests in flight, because their
            // nodes can be reused.
            match (followed.in_flight, followed.has_progress) {
                (0, true) => self.request_from_peer(name, address, RequestKind::Root),
                (0, false) => self.schedule_poll(name, BlogPeerState::Syncing),
                _ => {}
            }
        } else if followed.in_flight <= followed.window / 2 {
            for hash in followed
                .reader
                .next_requests(followed.window - followed.in_flight)
            {
                self.request_from_peer(name, address, RequestKind::Datum(hash));
            }
        }
    }

    /// Halves the congestion window for a followed peer after a request was retransmitted. If the
    /// request was a handshake or a Merkle root request, also asks the rendezvous server for NAT
    /// hole punching.
    pub(super) fn handle_retransmission(
        &mut self,
        to: SocketAddr,
        destination: &Destination,
        kind: RequestKind,
    ) {
        let Destination::Peer(name) = destination else {
            return;
        };
        if let Some(followed) = self.followed.get_mut(name) {
            followed.window = (followed.window / 2).max(1);
        }

        // MB-9: the request may have been dropped by the peer's NAT.
        if let (RequestKind::Hello | RequestKind::Root, Some(server)) =
            (kind, self.server.address())
        {
            let bytes = BlogMessage::NatTraversalClient(to).encode(0, Some(&self.key));
            self.outbox
                .push_back(BlogAction::Send { to: server, bytes });
        }
    }

    /// Extends a pending handshake with a followed peer to the source address of a `Hello` or an
    /// unsolicited `HelloReply`, if that peer has signed it.
    ///
    /// That address can work although the listed ones do not: the peer may have restarted on
    /// another port, and a symmetric NAT maps a different port for each destination.
    pub(super) fn try_source_address(
        &mut self,
        from: SocketAddr,
        name: &[u8],
        datagram: &BlogDatagram<'_>,
    ) {
        let peer = self
            .followed
            .iter()
            .find(|(peer, _)| peer.as_str().as_bytes() == name);
        let Some((
            peer,
            FollowedPeer {
                key: Some(key),
                session: None,
                in_flight: 1..MAX_HELLO_ADDRESSES,
                ..
            },
        )) = peer
        else {
            return;
        };

        let is_new = !self.requests.has_pending_hello(from)
            && self.signature_limit.try_consume(self.now.instant);
        if is_new && datagram.is_signed_by(key) {
            self.request_from_peer(&peer.clone(), from, RequestKind::Hello);
        }
    }

    /// Handles a request that got no reply after its last retransmission.
    pub(super) fn handle_request_expired(&mut self, name: &BlogName, kind: RequestKind) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        followed.in_flight -= 1;

        // A `Hello` to another address of the peer may still succeed.
        if kind != RequestKind::Hello || followed.in_flight == 0 {
            debug!(peer = %name, ?kind, "closing session after a request timed out");
            let state = match followed.state {
                Some(BlogPeerState::Unsigned) => BlogPeerState::Unsigned,
                _ => BlogPeerState::Unreachable,
            };
            self.close_session(name);
            self.schedule_poll(name, state);
        }
    }

    /// Closes the session with a peer and cancels its pending requests.
    fn close_session(&mut self, name: &BlogName) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        self.requests.cancel(&Destination::Peer(name.clone()));
        followed.reader.cancel_all();

        followed.session = None;
        followed.in_flight = 0;
        followed.due = None;
    }

    /// Schedules the next poll of a followed peer, with backoff if there is no session, and reports
    /// `state` to the application.
    fn schedule_poll(&mut self, name: &BlogName, state: BlogPeerState) {
        let now = self.now.instant;
        let poll_interval = self.config.poll_interval.max(Duration::from_secs(1));
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };

        let mut delay = poll_interval;
        if followed.session.is_none() {
            delay = backoff::delay(
                MIN_RETRY_DELAY.min(poll_interval),
                MAX_RETRY_DELAY.max(poll_interval),
                followed.failures,
                &mut self.random,
            );
            followed.failures += 1;
        }

        followed.due = Some(now + delay);
        self.set_peer_state(name, state);
    }

    /// Emits [`BlogEvent::PeerStateChanged`] if `state` differs from the one reported last.
    pub(super) fn set_peer_state(&mut self, name: &BlogName, state: BlogPeerState) {
        let Some(followed) = self.followed.get_mut(name) else {
            return;
        };
        if followed.state != Some(state) {
            followed.state = Some(state);
            self.notify(BlogEvent::PeerStateChanged {
                peer: name.clone(),
                state,
            });
        }
    }
}

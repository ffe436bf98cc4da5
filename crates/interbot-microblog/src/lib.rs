//! A sans-IO peer and server for a Merkle-tree micro-blogging protocol over UDP.
//!
//! The protocol was defined for the 2022-23 course *Protocoles Internet* at Université Paris Cité,
//! and this crate is wire compatible with other implementations of it. Each peer publishes its
//! posts as the leaves of a Merkle tree. Followers poll the root and fetch the nodes that they
//! lack. A rendezvous server distributes addresses and keys, and assists in NAT traversal.
//!
//! The entry point is [`Microblog`]. It registers a name with the server, serves this peer's tree,
//! and follows other peers. It verifies every node against its hash, and delivers each post once,
//! in tree order. [`Rendezvous`] is the server. The [specification](crate::spec) describes the wire
//! format and the behaviour.
//!
//! # Examples
//!
//! ```
//! use interbot::{Instant, Now, UnixMillis};
//! use interbot_microblog::{BlogAction, BlogConfig, BlogKey, BlogName, BlogRequest, Microblog};
//!
//! let now = Now { instant: Instant::ZERO, wall: UnixMillis(1_674_302_604_000) };
//! let key = BlogKey::from_bytes(&[7; 32]).ok_or("invalid secret key")?;
//! let mut blog = Microblog::new(BlogConfig::new(BlogName::new("gull")?), key, [8; 32], now);
//! blog.publish(now, "bonjour", None)?;
//! assert_eq!(blog.poll(), Some(BlogAction::Request(BlogRequest::ServerKey)));
//!
//! // The host performs the HTTPS request and reports the response.
//! blog.handle_response(now, &BlogRequest::ServerKey, Some((404, b"")));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(not(test), no_std)]

extern crate alloc;

#[doc = include_str!("../SPEC.md")]
pub mod spec {}

mod dispatch;
mod follow;
mod http;
mod key;
mod message;
mod names;
mod reader;
mod registration;
mod registry;
mod rendezvous;
mod requests;
#[cfg(test)]
mod tests;
mod tree;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;
use interbot::Rate;
use interbot::internal::crypto::Random;
use interbot::internal::util::token_bucket::TokenBucket;
use interbot::macros::debug;
use interbot::{Instant, Now};

use dispatch::InboundSessions;
use follow::FollowedPeer;
use registration::Registration;
use requests::{Destination, Expiry, RequestKind, Requests};
use tree::OwnTree;

pub use http::BlogRequest;
pub use key::{BlogKey, BlogPublicKey};
pub use message::{BlogDatagram, BlogDatagramError, BlogMessage};
pub use names::{BlogName, BlogNameError};
pub use registry::StoredNamesError;
pub use rendezvous::{Rendezvous, RendezvousAction};
pub use tree::{BlogHash, BlogPost, BlogTextTooLong};

/// Rate limit for the signing and verification work that unauthenticated peers can trigger.
/// Requests over the limit are dropped, and their senders retransmit them.
const SIGNATURE_RATE: Rate = Rate::new(1_000, 1_000);
/// Maximum length of the queue of actions for the host. While the queue is full, incoming requests
/// are dropped, as by a full socket buffer.
const MAX_QUEUED_ACTIONS: usize = 4_096;
/// Maximum time for which the host is told to sleep before it must run the timers again.
const MAX_SLEEP: Duration = Duration::from_secs(3_600);

/// The configuration of a [`Microblog`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlogConfig {
    /// The name to register with the server.
    pub name: BlogName,
    /// How often to poll each followed peer for a new Merkle root, and thus for new posts. Defaults
    /// to 3 seconds, and is at least one second.
    pub poll_interval: Duration,
    /// Whether this peer's posts carry timestamps relative to the Unix epoch, as some
    /// implementations expect, instead of to the protocol's epoch of 2022-01-01. Defaults to
    /// `false`.
    pub has_unix_dates: bool,
    /// Whether to accept an unsigned `Hello` or reply from a peer that has published a key.
    /// Defaults to `false`.
    ///
    /// Some implementations publish a key but never sign. Enabling this lets any on-path attacker
    /// impersonate a followed peer.
    pub accepts_unsigned: bool,
}

impl BlogConfig {
    /// Creates a configuration with the default values.
    #[must_use]
    pub const fn new(name: BlogName) -> Self {
        Self {
            name,
            poll_interval: Duration::from_secs(3),
            has_unix_dates: false,
            accepts_unsigned: false,
        }
    }
}

/// An action for the host to perform. Actions must be performed in order.
///
/// The enum is exhaustive, because a host must handle every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the host must perform every action"]
pub enum BlogAction {
    /// Send a UDP datagram.
    Send {
        /// The destination. An IPv4 address is never in its IPv4-mapped form, so a dual-stack host
        /// has to map it.
        to: SocketAddr,
        /// The encoded datagram.
        bytes: Bytes,
    },
    /// Send an HTTPS request to the server, and report the result with
    /// [`Microblog::handle_response`].
    Request(BlogRequest),
    /// Append `item`, an opaque piece of `peer`'s Merkle tree or its key, to persistent storage
    /// before performing any later action.
    ///
    /// After a restart, pass this peer's own items to [`Microblog::restore`], and those of a
    /// followed peer to [`Microblog::follow`], in their original order. [`BlogPost::decode`] reads
    /// the items that are posts.
    Persist {
        /// The peer under whose name the data is to be stored.
        peer: BlogName,
        /// The opaque bytes to append to persistent storage.
        item: Bytes,
    },
    /// Deliver an event to the application.
    Notify(BlogEvent),
}

/// An event for the application: a new post, or a change in this peer's registration or in the
/// state of a followed peer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BlogEvent {
    /// Registration succeeded: the rendezvous server lists this peer, so other peers can find it.
    Registered,
    /// The rendezvous server refused this peer's name, usually because the name is registered with
    /// another key. This can also follow [`Registered`](Self::Registered), if the server later
    /// lists the name without this peer's key. Registration is not retried.
    RegistrationRefused {
        /// A text for people: usually the body of the server's response, truncated to 200 bytes.
        reason: String,
    },
    /// The server is unreachable, has no room for another name, or sent an invalid response.
    /// Registration is retried with backoff.
    ServerUnreachable,
    /// The result of [`Microblog::list_peers`]. It is empty if the request failed.
    Peers(Vec<BlogName>),
    /// This peer published a post, or read one from a followed peer. Each post is reported once.
    Post {
        /// The name of the post's author.
        peer: BlogName,
        /// The post's hash, which replies refer to.
        hash: BlogHash,
        /// The decoded post.
        post: BlogPost,
    },
    /// The server lists another key for a followed peer than at the previous lookup, which may have
    /// been before a restart. The new key is adopted, so later posts may be from somebody else.
    KeyChanged {
        /// The followed peer.
        peer: BlogName,
        /// The new key, or `None` if the name now has none, and its posts are unauthenticated.
        key: Option<BlogPublicKey>,
    },
    /// The state of a followed peer changed.
    PeerStateChanged {
        /// The followed peer.
        peer: BlogName,
        /// The peer's new synchronisation state.
        state: BlogPeerState,
    },
}

/// The synchronisation state of a followed peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BlogPeerState {
    /// The rendezvous server does not list the followed peer, or did not respond. The lookup is
    /// retried with backoff.
    Unlisted,
    /// The peer does not respond at any of its addresses. It is offline, or behind a NAT that
    /// [cannot be traversed](crate::spec). It is retried with backoff.
    Unreachable,
    /// The followed peer has registered a public key, but its replies are not signed. See
    /// [`BlogConfig::accepts_unsigned`].
    Unsigned,
    /// The followed peer's Merkle tree of posts is being fetched.
    Syncing,
    /// All the followed peer's posts have been delivered, and its Merkle root is polled
    /// periodically for changes.
    Synced,
    /// The followed peer's Merkle tree exceeds 262,144 nodes or 256 MiB of posts, so fetching has
    /// stopped.
    TooLarge,
}

/// The state machine of one micro-blog peer.
///
/// After every call, drain [`poll`](Self::poll) and arrange to call
/// [`handle_timeout`](Self::handle_timeout) at [`wake_at`](Self::wake_at).
#[derive(Debug)]
pub struct Microblog {
    config: BlogConfig,
    key: BlogKey,
    random: Random,
    now: Now,
    own_tree: OwnTree,
    server: Registration,
    sessions: InboundSessions,
    followed: BTreeMap<BlogName, FollowedPeer>,
    requests: Requests,
    signature_limit: TokenBucket,
    outbox: VecDeque<BlogAction>,
}

impl Microblog {
    /// Creates a micro-blog peer and starts registering it with the rendezvous server. `seed` must
    /// be 32 fresh random bytes on every start.
    #[must_use]
    pub fn new(config: BlogConfig, key: BlogKey, seed: [u8; 32], now: Now) -> Self {
        let mut blog = Self {
            config,
            key,
            random: Random::derive(&seed, "microblog"),
            now,
            own_tree: OwnTree::default(),
            server: Registration::new(now.instant),
            sessions: InboundSessions::default(),
            followed: BTreeMap::new(),
            requests: Requests::default(),
            signature_limit: TokenBucket::new(SIGNATURE_RATE, now.instant),
            outbox: VecDeque::new(),
        };
        blog.drive();
        blog
    }

    /// Restores this peer's own posts from its [persisted](BlogAction::Persist) items, which must
    /// be in their original order.
    pub fn restore(&mut self, items: impl IntoIterator<Item = Bytes>) {
        for item in items {
            if BlogPost::decode(&item).is_some() {
                self.own_tree.push(item);
            }
        }
    }

    /// Handles a received UDP datagram.
    pub fn handle_datagram(&mut self, now: Now, from: SocketAddr, bytes: &[u8]) {
        self.advance_clock(now);
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        match BlogDatagram::decode(bytes) {
            Ok(datagram) => self.dispatch_datagram(from, &datagram),
            // Send no error for a malformed datagram, because its source address may be spoofed.
            Err(error) => debug!(%from, %error, "dropping malformed datagram"),
        }
        self.drive();
    }

    /// Handles the HTTP status and body of the response to a [`BlogAction::Request`].
    ///
    /// Pass `None` if the request failed or got no response within 30 seconds.
    pub fn handle_response(
        &mut self,
        now: Now,
        request: &BlogRequest,
        response: Option<(u16, &[u8])>,
    ) {
        self.advance_clock(now);
        match request {
            BlogRequest::Peers => {
                let names = response
                    .filter(|(status, _)| *status == 200)
                    .map(|(_, body)| http::read_names(body));
                self.notify(BlogEvent::Peers(names.unwrap_or_default()));
            }
            BlogRequest::Peer(name) if *name != self.config.name => {
                self.handle_peer_listing(name, response)
            }
            _ => self.handle_registration_response(request, response),
        }
        self.drive();
    }

    /// Runs the timers that have expired. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Now) {
        self.advance_clock(now);

        for id in self.requests.due(self.now.instant) {
            match self
                .requests
                .handle_deadline(self.now.instant, &mut self.random, id)
            {
                Some(Expiry::Retransmit(pending)) => {
                    let to = pending.to;
                    let destination = pending.destination.clone();
                    let kind = pending.kind;
                    self.outbox.push_back(BlogAction::Send {
                        to,
                        bytes: pending.bytes.clone(),
                    });
                    self.handle_retransmission(to, &destination, kind);
                }
                Some(Expiry::GiveUp(pending)) => match pending.destination {
                    Destination::Server => self.handle_server_timeout(pending.to),
                    Destination::Peer(name) => self.handle_request_expired(&name, pending.kind),
                },
                None => {}
            }
        }

        self.drive();
    }

    /// Publishes a post and returns its hash. `reply_to` is the hash of the post that it replies
    /// to.
    ///
    /// # Errors
    ///
    /// Returns [`BlogTextTooLong`] and publishes nothing if `text` exceeds [`BlogPost::MAX_TEXT`]
    /// bytes.
    pub fn publish(
        &mut self,
        now: Now,
        text: &str,
        reply_to: Option<BlogHash>,
    ) -> Result<BlogHash, BlogTextTooLong> {
        self.advance_clock(now);
        let date = BlogPost::date_at(now.wall, self.config.has_unix_dates);
        let mut post = BlogPost {
            date,
            reply_to,
            text: text.into(),
        };
        let mut item = post.encode()?;

        // The same text in the same second would have the same hash, so advance the date.
        while self.own_tree.get(&BlogHash::of(&item)).is_some() {
            post.date = post.date.wrapping_add(1);
            item = post.encode()?;
        }

        let peer = self.config.name.clone();
        let hash = BlogHash::of(&item);
        self.own_tree.push(item.clone());
        self.outbox.push_back(BlogAction::Persist {
            peer: peer.clone(),
            item,
        });
        self.notify(BlogEvent::Post { peer, hash, post });

        self.drive();
        Ok(hash)
    }

    /// Starts following the posts of `peer`, resuming from the sync progress that was
    /// [persisted](BlogAction::Persist) for that peer.
    ///
    /// If the peer is already followed, it is polled immediately, and `items` is not used. This
    /// peer's own name is ignored.
    pub fn follow(&mut self, now: Now, peer: BlogName, items: impl IntoIterator<Item = Bytes>) {
        self.advance_clock(now);
        if peer == self.config.name {
            return;
        }

        let followed = self.followed.entry(peer).or_insert_with(|| {
            let mut followed = FollowedPeer::new(now.instant);
            for item in items {
                followed.restore(&item);
            }
            followed
        });
        followed.poll_now(now.instant);
        self.drive();
    }

    /// Stops following `peer`, and cancels the pending requests to it.
    pub fn unfollow(&mut self, now: Now, peer: &BlogName) {
        self.advance_clock(now);
        self.followed.remove(peer);
        self.requests.cancel(&Destination::Peer(peer.clone()));
        self.drive();
    }

    /// Requests the server's list of peers. The result is reported as [`BlogEvent::Peers`].
    pub fn list_peers(&mut self) {
        self.outbox
            .push_back(BlogAction::Request(BlogRequest::Peers));
    }

    /// Returns the next action, or `None` if the queue is empty.
    pub fn poll(&mut self) -> Option<BlogAction> {
        self.outbox.pop_front()
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        let followed = self.followed.values().filter_map(FollowedPeer::due);
        let next = followed
            .chain(self.server.due())
            .chain(self.requests.wake_at())
            .min();
        let latest = self.now.instant + MAX_SLEEP;
        next.map_or(latest, |next| next.min(latest))
    }

    /// Returns the root hash of the Merkle tree of this peer's posts.
    #[must_use]
    pub fn root(&self) -> BlogHash {
        self.own_tree.root()
    }

    /// Updates the current time. The monotonic clock never goes back, but the wall clock may.
    fn advance_clock(&mut self, now: Now) {
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Runs whatever is due: the next step of registering with the rendezvous server, and polls of
    /// followed peers for new posts.
    fn drive(&mut self) {
        self.drive_registration();
        self.drive_followed();
    }

    /// Sends a request, and tracks it for retransmission.
    fn send_request(&mut self, to: SocketAddr, destination: Destination, kind: RequestKind) {
        let id = self.requests.free_id(&mut self.random);
        let name = self.config.name.as_str().as_bytes();
        let bytes = match kind {
            RequestKind::Hello => BlogMessage::Hello { flags: 0, name }.encode(id, Some(&self.key)),
            RequestKind::Root => BlogMessage::RootRequest.encode(id, Some(&self.key)),
            // MB-5: the reply is authenticated by its hash, so no signature is needed.
            RequestKind::Datum(hash) => BlogMessage::GetDatum(hash).encode(id, None),
        };

        self.outbox.push_back(BlogAction::Send {
            to,
            bytes: bytes.clone(),
        });
        self.requests.insert(
            self.now.instant,
            &mut self.random,
            id,
            (to, destination, kind, bytes),
        );
    }

    fn notify(&mut self, event: BlogEvent) {
        self.outbox.push_back(BlogAction::Notify(event));
    }
}

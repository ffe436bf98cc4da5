//! A micro-blog that other programs' peers can read: a tree of messages over UDP, as in the course *Protocoles Internet* of 2022-23.
//!
//! [`Microblog`] is the machine. It registers a name with a server, answers whoever reads its messages, and follows others: of their
//! trees it fetches what it does not know, checks each node against its hash, and hands over each message once, in reading order.
//! What travels, and what this peer does with it, is said in [the manual](crate::spec).
//!
//! ```
//! use interbot_microblog::{BlogAction, BlogConfig, BlogKey, BlogName, BlogRequest, Microblog};
//! use interbot::{Instant, Now, UnixMillis};
//!
//! let now = Now { instant: Instant::ZERO, wall: UnixMillis(1_674_302_604_000) };
//! let key = BlogKey::from_bytes(&[7; 32]).ok_or("draw again")?;
//! let mut blog = Microblog::new(BlogConfig::new(BlogName::new("gull")?), key, [8; 32], now);
//! blog.publish(now, "bonjour", None)?;
//! assert_eq!(blog.poll(), Some(BlogAction::Request(BlogRequest::ServerKey)));
//! // The host asks the server, and tells what came of it.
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

use dispatch::InboundSessions;
use follow::FollowedPeer;
pub use http::BlogRequest;
pub use key::{BlogKey, BlogPublicKey};
pub use message::{BlogDatagram, BlogDatagramError, BlogMessage};
pub use names::{BlogName, BlogNameError};
use registration::Registration;
use requests::{Destination, Expiry, RequestKind, Requests};
use tree::OwnTree;
pub use tree::{BlogHash, BlogPost, BlogTextTooLong};

use interbot::crypto::Random;
use interbot::util::backoff;
use interbot::util::token_bucket::{Rate, TokenBucket};
use interbot::{Instant, Now};

/// What strangers may have signed: a twentieth of a core. Whoever gets no answer asks again.
const SIGNATURE_RATE: Rate = Rate {
    per_second: 1_000,
    burst: 1_000,
};
/// As long as so many actions wait for the host, strangers get no answers, as when its socket is full.
const MAX_QUEUED_ACTIONS: usize = 4_096;
/// The host is not woken less often.
const MAX_SLEEP: Duration = Duration::from_secs(3_600);

/// How a peer behaves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlogConfig {
    /// The name to register.
    pub name: BlogName,
    /// How often followed peers are asked for news.
    pub poll_interval: Duration,
    /// Whether the dates of own messages count from 1970, as some programs read them, and not from 2022.
    pub has_unix_dates: bool,
    /// Whether answers without a signature are taken from peers that published a key. Some programs publish one and never sign; and
    /// then anybody can speak for them who sees their datagrams.
    pub accepts_unsigned: bool,
}

impl BlogConfig {
    /// News every 30 s, dates from 2022, nothing unsigned from those who have a key.
    #[must_use]
    pub const fn new(name: BlogName) -> Self {
        Self {
            name,
            poll_interval: Duration::from_secs(30),
            has_unix_dates: false,
            accepts_unsigned: false,
        }
    }
}

/// What the host has to do, in this order.
///
/// Exhaustive on purpose: whoever leaves one out breaks something.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "others wait for it"]
pub enum BlogAction {
    /// Send a datagram.
    Send {
        /// Where to; IPv4 addresses are in their own form, whatever the socket.
        to: SocketAddr,
        /// What.
        bytes: Bytes,
    },
    /// Ask the server, and tell what came of it with [`Microblog::handle_response`].
    Request(BlogRequest),
    /// Add this to what is kept of a peer, before anything that follows. At the next start all of it goes to [`Microblog::restore`],
    /// or [`Microblog::follow`] for somebody else's. The record of a message can be read with [`BlogPost::decode`].
    Persist {
        /// Whose messages it is about.
        peer: BlogName,
        /// What to keep.
        item: Bytes,
    },
    /// Tell whom it concerns.
    Notify(BlogEvent),
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BlogEvent {
    /// The server lists this peer, so others can find it.
    Registered,
    /// The server refuses the name, mostly since it is registered with another key. It is not asked again.
    RegistrationRefused {
        /// In the server's words.
        reason: String,
    },
    /// The server cannot be reached, or makes no sense. It is asked again.
    ServerUnreachable,
    /// The names that the server lists, as [asked for](Microblog::list_peers).
    Peers(Vec<BlogName>),
    /// A message, once: a new one of this peer, or one that it came past in somebody's tree.
    Post {
        /// Whose.
        peer: BlogName,
        /// Its name for replies.
        hash: BlogHash,
        /// What it says.
        post: BlogPost,
    },
    /// How things stand with a followed peer, when that changes.
    PeerStateChanged {
        /// Who.
        peer: BlogName,
        /// How.
        state: BlogPeerState,
    },
}

/// How things stand with a followed peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BlogPeerState {
    /// The server knows no such peer, or does not answer. It is asked again.
    Unlisted,
    /// Nobody answers at its addresses: it is switched off, or [no way](crate::spec) leads through the routers between.
    /// They are tried again.
    Unreachable,
    /// It answers without a signature though it has a key; see [`BlogConfig::accepts_unsigned`].
    Unsigned,
    /// Its messages are being read.
    Syncing,
    /// All its messages were read, and it is asked for news now and then.
    Synced,
    /// Its tree has more than is taken of one peer: 262,144 nodes, or messages of 256 MB. What was read so far is all.
    TooLarge,
}

/// One peer of the network.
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
    /// Begins, and registers. `seed` is 32 random bytes, new ones at each start.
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

    /// Takes back this peer's own messages, as they were [kept](BlogAction::Keep) and in that order.
    pub fn restore(&mut self, items: impl IntoIterator<Item = Bytes>) {
        items
            .into_iter()
            .filter(|item| BlogPost::decode(item).is_some())
            .for_each(|item| self.own_tree.push(item));
    }

    /// Takes a datagram from the network.
    pub fn handle_datagram(&mut self, now: Now, from: SocketAddr, bytes: &[u8]) {
        self.advance_clock(now);
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        // What cannot be read is nobody's fault who could be told: a stranger wrote any sender on it.
        if let Ok(datagram) = BlogDatagram::decode(bytes) {
            self.dispatch_datagram(from, &datagram);
        }
        self.drive();
    }

    /// Takes the server's status and answer to a [request](BlogAction::Request); nothing when there is none after half a minute.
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

    /// Tells the time. Early and repeated calls do no harm.
    pub fn handle_timeout(&mut self, now: Now) {
        self.advance_clock(now);
        for id in self.requests.due(self.now.instant) {
            match self
                .requests
                .handle_deadline(self.now.instant, &mut self.random, id)
            {
                Some(Expiry::Retransmit(pending)) => {
                    let (to, destination, kind) =
                        (pending.to, pending.destination.clone(), pending.kind);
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

    /// Publishes a message, an answer to another one if its hash is given.
    ///
    /// # Errors
    /// [`BlogTextTooLong`]: nothing happened.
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
        // The same words in the same second would be the same message.
        while self.own_tree.get(&BlogHash::of(&item)).is_some() {
            post.date = post.date.wrapping_add(1);
            item = post.encode()?;
        }
        let (peer, hash) = (self.config.name.clone(), BlogHash::of(&item));
        self.own_tree.push(item.clone());
        self.outbox.push_back(BlogAction::Persist {
            peer: peer.clone(),
            item,
        });
        self.notify(BlogEvent::Post { peer, hash, post });
        self.drive();
        Ok(hash)
    }

    /// Follows a peer, from what was [kept](BlogAction::Keep) of it on. Whoever is followed already is asked for news now.
    /// Its own name is ignored.
    pub fn follow(&mut self, now: Now, peer: BlogName, items: impl IntoIterator<Item = Bytes>) {
        self.advance_clock(now);
        if peer == self.config.name {
            return;
        }
        let followed = self
            .followed
            .entry(peer)
            .or_insert_with(|| FollowedPeer::new(now.instant));
        items.into_iter().for_each(|item| followed.restore(&item));
        followed.poll_now(now.instant);
        self.drive();
    }

    /// Follows a peer no longer.
    pub fn unfollow(&mut self, now: Now, peer: &BlogName) {
        self.advance_clock(now);
        self.followed.remove(peer);
        self.requests.cancel(&Destination::Peer(peer.clone()));
        self.drive();
    }

    /// Asks the server who is there; [`BlogEvent::Peers`] tells.
    pub fn list_peers(&mut self) {
        self.outbox
            .push_back(BlogAction::Request(BlogRequest::Peers));
    }

    /// What to do next; nothing when all is done.
    pub fn poll(&mut self) -> Option<BlogAction> {
        self.outbox.pop_front()
    }

    /// When to tell the time again.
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

    /// The root of this peer's tree.
    #[must_use]
    pub fn root(&self) -> BlogHash {
        self.own_tree.root()
    }

    /// The host's clock does not go back; people's may.
    fn advance_clock(&mut self, now: Now) {
        self.now = Now {
            instant: self.now.instant.max(now.instant),
            wall: now.wall,
        };
    }

    /// Does what is due.
    fn drive(&mut self) {
        self.drive_registration();
        self.drive_followed();
    }

    /// Asks somebody, and goes on asking.
    fn send_request(&mut self, to: SocketAddr, destination: Destination, kind: RequestKind) {
        let (id, name) = (
            self.requests.free_id(&mut self.random),
            self.config.name.as_str().as_bytes(),
        );
        let bytes = match kind {
            RequestKind::Hello => BlogMessage::Hello { flags: 0, name }.encode(id, Some(&self.key)),
            RequestKind::Root => BlogMessage::RootRequest.encode(id, Some(&self.key)),
            // Its answer proves itself.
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

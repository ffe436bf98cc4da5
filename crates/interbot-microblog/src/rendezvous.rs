//! The sans-IO state machine of the rendezvous server.
//!
//! It binds names to keys, lists the addresses that pass a return-routability check, and relays NAT
//! traversal requests.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use interbot::Instant;
use interbot::Rate;
use interbot::internal::util::token_bucket::TokenBucket;
use interbot::macros::{debug, redacted_debug};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::registry::{Registry, StoredNamesError};
use crate::{BlogDatagram, BlogHash, BlogKey, BlogMessage, BlogName, BlogRequest};

/// How long the rendezvous server keeps listing a peer's address after the latest `Hello` message
/// from that address. This equals the protocol's session lifetime.
const LISTING_LIFETIME: Duration = Duration::from_secs(3_600);
/// How often the stored names are rewritten, which drops outdated lines and updates the lifetimes.
const REWRITE_INTERVAL: Duration = Duration::from_secs(3_600);
/// Maximum number of addresses that the rendezvous server lists per peer. When it is exceeded, the
/// least recently seen address is evicted.
const MAX_ADDRESSES: usize = 8;
/// Maximum number of pending return-routability checks.
const MAX_CHALLENGES: usize = 4_096;
/// How long to wait for a reply after each transmission of a return-routability challenge.
const CHALLENGE_TIMEOUTS: [Duration; 4] = [
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(16),
];
/// Rate limit for incoming datagrams, each of which can cost several signature operations.
const DATAGRAM_RATE: Rate = Rate::new(1_000, 1_000);
/// The `Hello` that the server sends as a return-routability check.
const CHALLENGE: BlogMessage<'static> = BlogMessage::Hello {
    flags: 0,
    name: b"",
};

/// An action for the host of a [`Rendezvous`] to perform. Actions must be performed in order.
///
/// The enum is exhaustive, because a host must handle every variant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the host must perform every action"]
pub enum RendezvousAction {
    /// Send a UDP datagram.
    Send {
        /// The destination. An IPv4 address is never in its IPv4-mapped form.
        to: SocketAddr,
        /// The encoded datagram.
        bytes: Bytes,
    },
    /// Append this line, which includes its line break, to the stored names. It must be durable
    /// before the server gets its next input.
    AppendName(String),
    /// Replace the stored names by this text, atomically and durably. This keeps them below 14 MB.
    ReplaceNames(String),
}

/// An address that has passed the return-routability check.
struct Listing {
    name: BlogName,
    until: Instant,
}

/// A pending return-routability check: a `Hello` from the server with an unpredictable id. The
/// reply proves that the source address was not spoofed.
struct Challenge {
    name: BlogName,
    id: u32,
    sent: usize,
    due: Instant,
}

/// The state machine of the rendezvous server.
///
/// It binds up to 10,000 names to keys, lists the peers' addresses, and relays requests for NAT
/// traversal. See section 4 and MB-10 of the [specification](crate::spec).
///
/// After every call, drain [`poll`](Self::poll) and arrange to call
/// [`handle_timeout`](Self::handle_timeout) at [`wake_at`](Self::wake_at).
pub struct Rendezvous {
    key: BlogKey,
    seed: [u8; 32],
    udp: SocketAddr,
    names: Registry,
    next_rewrite: Instant,
    listings: BTreeMap<SocketAddr, Listing>,
    challenges: BTreeMap<SocketAddr, Challenge>,
    challenge_count: u64,
    datagram_limit: TokenBucket,
    outbox: VecDeque<RendezvousAction>,
}

redacted_debug!(Rendezvous: udp);

impl Rendezvous {
    /// Creates a server whose UDP socket is bound to `udp`.
    ///
    /// `seed` must be 32 fresh random bytes on every start. `stored_names` is what the
    /// [actions](RendezvousAction) of earlier runs have stored, and is empty on the first start.
    ///
    /// # Errors
    ///
    /// Returns [`StoredNamesError`] if `stored_names` has an invalid line, other than a last one
    /// that a crash has left incomplete.
    pub fn new(
        key: BlogKey,
        seed: [u8; 32],
        udp: SocketAddr,
        stored_names: &[u8],
        now: Instant,
    ) -> Result<Self, StoredNamesError> {
        let mut server = Self {
            key,
            seed,
            udp,
            names: Registry::decode(now, stored_names)?,
            next_rewrite: now,
            listings: BTreeMap::new(),
            challenges: BTreeMap::new(),
            challenge_count: 0,
            datagram_limit: TokenBucket::new(DATAGRAM_RATE, now),
            outbox: VecDeque::new(),
        };

        // Nothing may be appended to an incomplete line.
        server.rewrite_names(now);
        Ok(server)
    }

    /// Returns the status and the body of the response to an HTTP request.
    ///
    /// `local_ip` is the address on which the request arrived. `path` is still percent-encoded, and
    /// has no query. The host should limit `body`, for which 8 KiB is ample.
    pub fn handle_request(
        &mut self,
        now: Instant,
        local_ip: IpAddr,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> (u16, Vec<u8>) {
        self.expire(now);

        match (method, path) {
            ("GET", "/server-key") => (200, self.key.public().to_bytes().into()),
            ("GET", "/udp-address") => {
                // If the socket is bound to the wildcard address, advertise the address that the
                // client used for HTTPS.
                let ip = if self.udp.ip().is_unspecified() {
                    local_ip
                } else {
                    self.udp.ip()
                };
                let addresses = json!([address_json(SocketAddr::new(ip, self.udp.port()))]);
                (200, addresses.to_string().into())
            }
            ("GET", "/peers" | "/peers/") => (200, self.list_peers()),
            ("GET", path) => match path
                .strip_prefix("/peers/")
                .and_then(|name| self.describe(name))
            {
                Some(peer) => (200, peer.to_string().into()),
                None => (404, b"no such peer\n".into()),
            },
            ("POST", "/register") => {
                let (status, reason) = self.names.register(now, body);
                (status, reason.into())
            }
            _ => (
                405,
                b"method not allowed: use GET, or POST /register\n".into(),
            ),
        }
    }

    /// Returns the body of the response to `GET /peers`: as many names as a client accepts.
    fn list_peers(&self) -> Vec<u8> {
        let names: BTreeSet<&BlogName> = self
            .listings
            .values()
            .map(|listing| &listing.name)
            .collect();

        let mut body = Vec::new();
        for name in names {
            let name = name.as_str().as_bytes();
            if body.len() + name.len() + 1 > BlogRequest::MAX_RESPONSE_LEN {
                break;
            }
            body.extend(name);
            body.push(b'\n');
        }

        // The host keeps each response until its client has read it.
        body.shrink_to_fit();
        body
    }

    /// Handles a received datagram.
    pub fn handle_datagram(&mut self, now: Instant, from: SocketAddr, bytes: &[u8]) {
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        let Ok(datagram) = BlogDatagram::decode(bytes) else {
            debug!(%from, len = bytes.len(), "dropping malformed datagram");
            return;
        };
        if !self.datagram_limit.try_consume(now) {
            debug!(%from, "dropping datagram that exceeds the rate limit");
            return;
        }

        match datagram.message {
            BlogMessage::Hello { name, .. } => self.handle_hello(now, from, name, &datagram),
            BlogMessage::HelloReply { .. } => {
                let challenge = self
                    .challenges
                    .get(&from)
                    .filter(|challenge| challenge.id == datagram.id);
                match challenge.map(|challenge| challenge.name.clone()) {
                    Some(name) if self.authenticate(&name, &datagram) => self.list(now, from, name),
                    // Some implementations use an unsolicited `HelloReply` as a keepalive.
                    _ => {
                        self.refresh(now, from, None);
                    }
                }
            }
            // Relay only between listed addresses, so that the server cannot be used as a reflector
            // against third parties.
            BlogMessage::NatTraversalClient(to)
                if self.listings.contains_key(&from) && self.listings.contains_key(&to) =>
            {
                let notice = BlogMessage::NatTraversalServer(from).encode(0, Some(&self.key));
                self.send(to, notice);
            }
            message if message.kind() < 128 => {
                let reason = b"the rendezvous server has no posts; use GET /peers to find peers";
                self.send(from, BlogMessage::Error(reason).encode(datagram.id, None));
            }
            _ => {}
        }
    }

    /// Replies to a `Hello`. If it is authentic, also refreshes the sender's listing, or starts the
    /// return-routability check for a new one.
    fn handle_hello(
        &mut self,
        now: Instant,
        from: SocketAddr,
        name: &[u8],
        datagram: &BlogDatagram<'_>,
    ) {
        let reply = BlogMessage::HelloReply {
            flags: 0,
            name: b"",
        }
        .encode(datagram.id, Some(&self.key));
        self.send(from, reply);

        let name = core::str::from_utf8(name)
            .ok()
            .and_then(|name| BlogName::new(name).ok());
        let Some(name) = name.filter(|name| self.names.get(name).is_some()) else {
            return;
        };
        if !self.authenticate(&name, datagram) {
            let reason = b"Hello is not signed by the key registered for this name";
            return self.send(from, BlogMessage::Error(reason).encode(0, None));
        }

        if !self.refresh(now, from, Some(&name)) {
            self.send_challenge(now, from, name);
        }
    }

    /// Runs the timers that have expired. Early and repeated calls are harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.next_rewrite <= now {
            self.rewrite_names(now);
        }

        self.challenges.retain(|_, challenge| {
            now < challenge.due || challenge.sent < CHALLENGE_TIMEOUTS.len()
        });

        for (to, challenge) in &mut self.challenges {
            if challenge.due <= now {
                challenge.due = now + CHALLENGE_TIMEOUTS[challenge.sent];
                challenge.sent += 1;
                self.outbox.push_back(RendezvousAction::Send {
                    to: *to,
                    bytes: CHALLENGE.encode(challenge.id, Some(&self.key)),
                });
            }
        }
    }

    /// Frees a name, for example because its key is lost, so that any key can register it. Returns
    /// `false` and changes nothing if the name is not registered.
    pub fn free(&mut self, now: Instant, name: &BlogName) -> bool {
        if !self.names.remove(name) {
            return false;
        }

        self.listings.retain(|_, listing| listing.name != *name);
        self.rewrite_names(now);
        true
    }

    /// Returns the next action, or `None` if the queue is empty.
    pub fn poll(&mut self) -> Option<RendezvousAction> {
        self.outbox.pop_front()
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next.
    #[must_use]
    pub fn wake_at(&self) -> Instant {
        self.challenges
            .values()
            .map(|challenge| challenge.due)
            .fold(self.next_rewrite, Instant::min)
    }

    fn send(&mut self, to: SocketAddr, bytes: Bytes) {
        self.outbox.push_back(RendezvousAction::Send { to, bytes });
    }

    fn expire(&mut self, now: Instant) {
        self.listings.retain(|_, listing| now < listing.until);
        self.names.expire(now);
    }

    fn rewrite_names(&mut self, now: Instant) {
        self.expire(now);
        self.next_rewrite = now + REWRITE_INTERVAL;
        let text = self.names.encode(now);
        self.outbox.push_back(RendezvousAction::ReplaceNames(text));
    }

    /// Returns a peer's addresses and key as JSON, given its percent-encoded name. Returns `None`
    /// if the peer has no listed address.
    fn describe(&self, escaped: &str) -> Option<Value> {
        let name = percent_decode_str(escaped).decode_utf8().ok()?;
        let name = BlogName::new(&name).ok()?;
        let listings = self
            .listings
            .iter()
            .filter(|(_, listing)| listing.name == name);
        let addresses: Vec<Value> = listings
            .map(|(address, _)| address_json(*address))
            .collect();
        let key = self
            .names
            .get(&name)?
            .key
            .map_or_else(String::new, |key| key.to_string());
        (!addresses.is_empty())
            .then(|| json!({ "name": name.as_str(), "addresses": addresses, "key": key }))
    }

    /// Returns `true` if the peer `name` is registered, and the datagram is signed with that peer's
    /// key. A peer that registered without a key needs no signature.
    fn authenticate(&self, name: &BlogName, datagram: &BlogDatagram<'_>) -> bool {
        let registration = self.names.get(name);
        registration.is_some_and(|entry| entry.key.is_none_or(|key| datagram.is_signed_by(&key)))
    }

    /// Postpones the expiry of a peer's listed address and of its name registration. Returns
    /// `false` if the rendezvous server does not list the address, or if `name` is given and the
    /// address is listed for another peer.
    fn refresh(&mut self, now: Instant, address: SocketAddr, name: Option<&BlogName>) -> bool {
        let Some(listing) = self
            .listings
            .get_mut(&address)
            .filter(|listing| name.is_none_or(|name| listing.name == *name))
        else {
            return false;
        };

        listing.until = now + LISTING_LIFETIME;
        if let Some(line) = self.names.renew(now, &listing.name) {
            self.outbox.push_back(RendezvousAction::AppendName(line));
        }
        true
    }

    /// Starts a return-routability check, unless one is pending for this address, or too many are.
    fn send_challenge(&mut self, now: Instant, to: SocketAddr, name: BlogName) {
        if self.challenges.len() >= MAX_CHALLENGES || self.challenges.contains_key(&to) {
            return;
        }

        self.challenge_count += 1;
        let [a, b, c, ..] =
            BlogHash::of(&[&self.seed[..], &self.challenge_count.to_be_bytes()].concat()).0;
        // Some implementations echo only the first three bytes of an id, and 0 is reserved for
        // unsolicited messages.
        let id = u32::from_be_bytes([a, b, c | 1, 0]);

        self.challenges.insert(
            to,
            Challenge {
                name,
                id,
                sent: 1,
                due: now + CHALLENGE_TIMEOUTS[0],
            },
        );
        self.send(to, CHALLENGE.encode(id, Some(&self.key)));
    }

    /// Adds a peer's address to the server's directory, after it has passed the return-routability
    /// check.
    pub(super) fn list(&mut self, now: Instant, address: SocketAddr, name: BlogName) {
        self.challenges.remove(&address);
        let Some(binding) = self.names.get_mut(&name) else {
            return;
        };

        let addresses = &mut binding.addresses;
        addresses.retain(|other| {
            let listing = self.listings.get(other);
            *other != address && listing.is_some_and(|listing| listing.name == name)
        });
        if addresses.len() >= MAX_ADDRESSES {
            addresses.sort_by_key(|other| self.listings[other].until);
            self.listings.remove(&addresses.remove(0));
        }
        addresses.push(address);

        self.listings.insert(address, Listing { name, until: now });
        self.refresh(now, address, None);
    }
}

fn address_json(address: SocketAddr) -> Value {
    json!({ "ip": address.ip().to_string(), "port": address.port() })
}

//! The sans-IO state machine of the rendezvous server.
//!
//! It binds names to keys, lists the addresses that pass a return-routability check, and relays NAT
//! traversal requests.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::fmt;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use interbot::Instant;
use interbot::Rate;
use interbot::internal::util::token_bucket::TokenBucket;
use interbot::macros::debug;
use serde_json::{Value, json};

use crate::{BlogDatagram, BlogHash, BlogKey, BlogMessage, BlogName, BlogPublicKey};

/// How long the rendezvous server keeps listing a peer's address after the latest `Hello` message
/// from that address. This equals the protocol's session lifetime.
const LISTING_LIFETIME: Duration = Duration::from_secs(3_600);
/// How long a registered peer name stays bound to its public key after the peer was last seen.
const NAME_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3_600);
/// How long a newly registered peer name stays reserved if none of the peer's addresses passes the
/// return-routability check.
const UNCONFIRMED_NAME_LIFETIME: Duration = Duration::from_secs(600);
/// Maximum number of peer names registered with the rendezvous server.
const MAX_NAMES: usize = 10_000;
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

/// Outgoing datagrams, with their destinations.
type Datagrams = Vec<(SocketAddr, Bytes)>;

/// The binding of a peer name to a public key, or to no key for a peer that does not sign.
struct Registration {
    key: Option<BlogPublicKey>,
    until: Instant,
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

/// The state of the rendezvous server.
pub struct Rendezvous {
    key: BlogKey,
    seed: [u8; 32],
    udp: SocketAddr,
    names: BTreeMap<BlogName, Registration>,
    listings: BTreeMap<SocketAddr, Listing>,
    challenges: BTreeMap<SocketAddr, Challenge>,
    challenge_count: u64,
    datagram_limit: TokenBucket,
}

impl fmt::Debug for Rendezvous {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The seed is secret.
        f.debug_struct("Rendezvous")
            .field("udp", &self.udp)
            .finish_non_exhaustive()
    }
}

impl Rendezvous {
    /// Creates a rendezvous server with no registered peers. `seed` must be random, and `udp` is
    /// the address of the server's UDP socket.
    pub fn new(key: BlogKey, seed: [u8; 32], udp: SocketAddr, now: Instant) -> Self {
        Self {
            key,
            seed,
            udp,
            names: BTreeMap::new(),
            listings: BTreeMap::new(),
            challenges: BTreeMap::new(),
            challenge_count: 0,
            datagram_limit: TokenBucket::new(DATAGRAM_RATE, now),
        }
    }

    /// Returns the status and the body of the response to an HTTP request. `local_ip` is the
    /// address on which the request arrived.
    pub fn handle_request(
        &mut self,
        now: Instant,
        local_ip: IpAddr,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> (u16, Vec<u8>) {
        self.listings.retain(|_, listing| now < listing.until);
        self.names
            .retain(|_, registration| now < registration.until);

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
            ("GET", "/peers" | "/peers/") => {
                let names: BTreeSet<&BlogName> = self
                    .listings
                    .values()
                    .map(|listing| &listing.name)
                    .collect();
                let lines: String = names.iter().map(|name| format!("{name}\n")).collect();
                (200, lines.into())
            }
            ("GET", path) => match path
                .strip_prefix("/peers/")
                .and_then(|name| self.describe(name))
            {
                Some(peer) => (200, peer.to_string().into()),
                None => (404, b"no such peer\n".into()),
            },
            ("POST", "/register") => {
                let (status, reason) = self.register(now, body);
                (status, reason.into())
            }
            _ => (
                405,
                b"method not allowed: use GET, or POST /register\n".into(),
            ),
        }
    }

    /// Handles a received datagram, and returns the datagrams to send.
    pub fn handle_datagram(&mut self, now: Instant, from: SocketAddr, bytes: &[u8]) -> Datagrams {
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        let Ok(datagram) = BlogDatagram::decode(bytes) else {
            debug!(%from, len = bytes.len(), "dropping malformed datagram");
            return Vec::new();
        };
        if !self.datagram_limit.try_consume(now) {
            debug!(%from, "dropping datagram that exceeds the rate limit");
            return Vec::new();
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
                Vec::new()
            }
            // Relay only between listed addresses, so that the server cannot be used as a reflector
            // against third parties.
            BlogMessage::NatTraversalClient(to)
                if self.listings.contains_key(&from) && self.listings.contains_key(&to) =>
            {
                vec![(
                    to,
                    BlogMessage::NatTraversalServer(from).encode(0, Some(&self.key)),
                )]
            }
            message if message.kind() < 128 => {
                let reason = b"the rendezvous server has no posts; use GET /peers to find peers";
                vec![(from, BlogMessage::Error(reason).encode(datagram.id, None))]
            }
            _ => Vec::new(),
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
    ) -> Datagrams {
        let reply = BlogMessage::HelloReply {
            flags: 0,
            name: b"",
        }
        .encode(datagram.id, Some(&self.key));

        let name = core::str::from_utf8(name)
            .ok()
            .and_then(|name| BlogName::new(name).ok());
        let Some(name) = name.filter(|name| self.names.contains_key(name)) else {
            return vec![(from, reply)];
        };
        if !self.authenticate(&name, datagram) {
            let reason = b"Hello is not signed by the key registered for this name";
            return vec![
                (from, reply),
                (from, BlogMessage::Error(reason).encode(0, None)),
            ];
        }

        let challenge = if self.refresh(now, from, Some(&name)) {
            None
        } else {
            self.send_challenge(now, from, name)
        };
        [(from, reply)].into_iter().chain(challenge).collect()
    }

    /// Retransmits the return-routability challenges that are due, and drops those that have run
    /// out of attempts.
    pub fn handle_timeout(&mut self, now: Instant) -> Datagrams {
        self.challenges.retain(|_, challenge| {
            now < challenge.due || challenge.sent < CHALLENGE_TIMEOUTS.len()
        });

        let mut datagrams = Vec::new();
        for (to, challenge) in &mut self.challenges {
            if challenge.due <= now {
                challenge.due = now + CHALLENGE_TIMEOUTS[challenge.sent];
                challenge.sent += 1;
                datagrams.push((*to, CHALLENGE.encode(challenge.id, Some(&self.key))));
            }
        }
        datagrams
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next, or `None` if no timer is
    /// set.
    pub fn wake_at(&self) -> Option<Instant> {
        self.challenges
            .values()
            .map(|challenge| challenge.due)
            .min()
    }

    /// Handles `POST /register`, and returns the status and the body of the response.
    fn register(&mut self, now: Instant, body: &[u8]) -> (u16, &'static str) {
        let Some((name, key)) = read_registration(body) else {
            return (400, "invalid name or key\n");
        };

        match self.names.get(&name) {
            Some(known) if known.key != key => {
                (400, "bad key: name is registered with another key\n")
            }
            Some(_) => (204, ""),
            None if self.names.len() >= MAX_NAMES => (503, "too many registered names\n"),
            None => {
                self.names.insert(
                    name,
                    Registration {
                        key,
                        until: now + UNCONFIRMED_NAME_LIFETIME,
                    },
                );
                (204, "")
            }
        }
    }

    /// Returns a peer's addresses and key as JSON, given its percent-encoded name. Returns `None`
    /// if the peer has no listed address.
    fn describe(&self, escaped: &str) -> Option<Value> {
        let name = BlogName::new(&unescape(escaped)?).ok()?;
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
        if let Some(registration) = self.names.get_mut(&listing.name) {
            registration.until = now + NAME_LIFETIME;
        }
        true
    }

    /// Starts a return-routability check and returns its datagram. Returns `None` if one is pending
    /// for this address, or if too many are pending.
    fn send_challenge(
        &mut self,
        now: Instant,
        to: SocketAddr,
        name: BlogName,
    ) -> Option<(SocketAddr, Bytes)> {
        if self.challenges.len() >= MAX_CHALLENGES || self.challenges.contains_key(&to) {
            return None;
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
        Some((to, CHALLENGE.encode(id, Some(&self.key))))
    }

    /// Adds a peer's address to the server's directory, after it has passed the return-routability
    /// check.
    fn list(&mut self, now: Instant, address: SocketAddr, name: BlogName) {
        self.challenges.remove(&address);

        let others = self
            .listings
            .iter()
            .filter(|(other, listing)| **other != address && listing.name == name);
        let mut others: Vec<_> = others
            .map(|(other, listing)| (listing.until, *other))
            .collect();
        others.sort_unstable();
        if others.len() >= MAX_ADDRESSES {
            self.listings.remove(&others[0].1);
        }

        self.listings.insert(address, Listing { name, until: now });
        self.refresh(now, address, None);
    }
}

fn address_json(address: SocketAddr) -> Value {
    json!({ "ip": address.ip().to_string(), "port": address.port() })
}

/// Parses the body of `POST /register`. The key is `None` for a peer that does not sign.
fn read_registration(body: &[u8]) -> Option<(BlogName, Option<BlogPublicKey>)> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let name = BlogName::new(body["name"].as_str()?).ok()?;
    match body["key"].as_str().unwrap_or_default() {
        "" => Some((name, None)),
        key => Some((name, Some(BlogPublicKey::from_text(key)?))),
    }
}

/// Decodes a percent-encoded path segment. Returns `None` if it is malformed or not UTF-8.
fn unescape(segment: &str) -> Option<String> {
    let mut bytes = Vec::new();
    let mut rest = segment.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => u8::from_str_radix(
                core::str::from_utf8(&[rest.next()?, rest.next()?]).ok()?,
                16,
            )
            .ok()?,
            byte => byte,
        });
    }
    String::from_utf8(bytes).ok()
}

//! A rendezvous server without its sockets: which peers there are, where they answer, and who wants to reach whom.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use interbot::Instant;
use interbot::util::token_bucket::{Rate, TokenBucket};
use interbot_microblog::{BlogDatagram, BlogHash, BlogKey, BlogMessage, BlogName, BlogPublicKey};
use serde_json::{Value, json};

/// How long an address is listed after the last `Hello` from it: as long as a session.
const LISTING_LIFETIME: Duration = Duration::from_secs(3_600);
/// How long a name waits for its peer to come back with the same key.
const NAME_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3_600);
/// How long a new name may be without any address.
const UNCONFIRMED_NAME_LIFETIME: Duration = Duration::from_secs(600);
const MAX_NAMES: usize = 10_000;
/// Of one name. The address that was silent longest makes room.
const MAX_ADDRESSES: usize = 8;
/// Most peers that are asked at once whether they are there.
const MAX_CHALLENGES: usize = 4_096;
/// How long an answer to each `Hello` is waited for.
const CHALLENGE_TIMEOUTS: [Duration; 4] = [
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(16),
];
/// Datagrams that are answered; each costs a signature or two, and strangers send what they like.
const DATAGRAM_RATE: Rate = Rate {
    per_second: 1_000,
    burst: 1_000,
};

/// Datagrams to be sent.
pub(crate) type Datagrams = Vec<(SocketAddr, Bytes)>;

struct Registration {
    key: Option<BlogPublicKey>,
    until: Instant,
}

/// An address that answered.
struct Listing {
    name: BlogName,
    until: Instant,
}

/// A `Hello` of the server: whoever answers it is there, and did not just write a stranger's address on a datagram.
struct Challenge {
    name: BlogName,
    id: u32,
    sent: usize,
    due: Instant,
}

/// All that the server knows.
pub(crate) struct Rendezvous {
    key: BlogKey,
    seed: [u8; 32],
    udp: SocketAddr,
    names: BTreeMap<BlogName, Registration>,
    listings: BTreeMap<SocketAddr, Listing>,
    challenges: BTreeMap<SocketAddr, Challenge>,
    challenge_count: u64,
    datagram_limit: TokenBucket,
}

impl Rendezvous {
    /// A server that knows nobody. `seed` is random; `udp` is where it takes datagrams.
    pub(crate) fn new(key: BlogKey, seed: [u8; 32], udp: SocketAddr, now: Instant) -> Self {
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

    /// Answers an HTTP request with a status and a body. `reached` is the address at which it came in.
    pub(crate) fn handle_request(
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
                // Whoever reached this server by HTTPS reaches it there with datagrams too.
                let ip = if self.udp.ip().is_unspecified() {
                    local_ip
                } else {
                    self.udp.ip()
                };
                (
                    200,
                    json!([address_json(SocketAddr::new(ip, self.udp.port()))])
                        .to_string()
                        .into(),
                )
            }
            ("GET", "/peers" | "/peers/") => {
                let names: BTreeSet<&BlogName> = self
                    .listings
                    .values()
                    .map(|listing| &listing.name)
                    .collect();
                (
                    200,
                    names
                        .iter()
                        .map(|name| format!("{name}\n"))
                        .collect::<String>()
                        .into(),
                )
            }
            ("GET", path) => match path
                .strip_prefix("/peers/")
                .and_then(|name| self.describe(name))
            {
                Some(peer) => (200, peer.to_string().into()),
                None => (404, b"there is nobody of this name\n".into()),
            },
            ("POST", "/register") => {
                let (status, reason) = self.register(now, body);
                (status, reason.into())
            }
            _ => (405, b"this server knows GET, and POST /register\n".into()),
        }
    }

    /// Takes a datagram, and answers.
    pub(crate) fn handle_datagram(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
    ) -> Datagrams {
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        let Ok(datagram) = BlogDatagram::decode(bytes) else {
            return Vec::new();
        };
        if !self.datagram_limit.try_consume(now) {
            return Vec::new();
        }
        match datagram.message {
            BlogMessage::Hello { name, .. } => {
                let reply = BlogMessage::HelloReply {
                    flags: 0,
                    name: b"",
                }
                .encode(datagram.id, Some(&self.key));
                let name = std::str::from_utf8(name)
                    .ok()
                    .and_then(|name| BlogName::new(name).ok());
                let Some(name) = name.filter(|name| self.names.contains_key(name)) else {
                    return vec![(from, reply)];
                };
                if !self.authenticate(&name, &datagram) {
                    let reason = b"your Hello lacks the signature of this name's key; names without a key need none";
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
            BlogMessage::HelloReply { .. } => {
                let challenge = self
                    .challenges
                    .get(&from)
                    .filter(|challenge| challenge.id == datagram.id);
                match challenge.map(|challenge| challenge.name.clone()) {
                    Some(name) if self.authenticate(&name, &datagram) => self.list(now, from, name),
                    // Some programs show with it that they are still there.
                    _ => {
                        self.refresh(now, from, None);
                    }
                }
                Vec::new()
            }
            // Only between those who are listed: nobody else can be made to write to an address.
            BlogMessage::NatTraversalClient(to)
                if self.listings.contains_key(&from) && self.listings.contains_key(&to) =>
            {
                vec![(
                    to,
                    BlogMessage::NatTraversalServer(from).encode(0, Some(&self.key)),
                )]
            }
            message if message.kind() < 128 => {
                let reason = b"a rendezvous server has no messages: GET /peers lists who has some";
                vec![(from, BlogMessage::Error(reason).encode(datagram.id, None))]
            }
            _ => Vec::new(),
        }
    }

    /// Says `Hello` again to those who did not answer.
    pub(crate) fn handle_timeout(&mut self, now: Instant) -> Datagrams {
        self.challenges.retain(|_, challenge| {
            now < challenge.due || challenge.sent < CHALLENGE_TIMEOUTS.len()
        });
        let due = self
            .challenges
            .iter_mut()
            .filter(|(_, challenge)| challenge.due <= now);
        due.map(|(to, challenge)| {
            challenge.due = now + CHALLENGE_TIMEOUTS[challenge.sent];
            challenge.sent += 1;
            (
                *to,
                BlogMessage::Hello {
                    flags: 0,
                    name: b"",
                }
                .encode(challenge.id, Some(&self.key)),
            )
        })
        .collect()
    }

    /// When to call [`handle_tick`](Self::handle_tick).
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.challenges
            .values()
            .map(|challenge| challenge.due)
            .min()
    }

    fn register(&mut self, now: Instant, body: &[u8]) -> (u16, &'static str) {
        let Some((name, key)) = read_registration(body) else {
            return (400, "this is no name with a key\n");
        };
        match self.names.get(&name) {
            Some(known) if known.key != key => {
                (400, "bad key: this name is registered with another one\n")
            }
            Some(_) => (204, ""),
            None if self.names.len() >= MAX_NAMES => {
                (503, "there are as many names as this server can hold\n")
            }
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

    /// Whether a datagram may come from whoever registered this name.
    fn authenticate(&self, name: &BlogName, datagram: &BlogDatagram<'_>) -> bool {
        let registration = self.names.get(name);
        registration.is_some_and(|entry| entry.key.is_none_or(|key| datagram.is_signed_by(&key)))
    }

    /// Lists an address for another hour, if it is listed, for this name if there is one.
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

    /// Asks whether somebody is there.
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
        // Some programs repeat only the first three bytes. 0 is the id of what comes unasked.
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
        Some((
            to,
            BlogMessage::Hello {
                flags: 0,
                name: b"",
            }
            .encode(id, Some(&self.key)),
        ))
    }

    /// Lists an address that answered.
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

/// A name and its key; peers that sign nothing have none.
fn read_registration(body: &[u8]) -> Option<(BlogName, Option<BlogPublicKey>)> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let name = BlogName::new(body["name"].as_str()?).ok()?;
    match body["key"].as_str().unwrap_or_default() {
        "" => Some((name, None)),
        key => Some((name, Some(BlogPublicKey::from_text(key)?))),
    }
}

/// What a part of a path says.
fn unescape(segment: &str) -> Option<String> {
    let (mut bytes, mut rest) = (Vec::new(), segment.bytes());
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                u8::from_str_radix(std::str::from_utf8(&[rest.next()?, rest.next()?]).ok()?, 16)
                    .ok()?
            }
            byte => byte,
        });
    }
    String::from_utf8(bytes).ok()
}

//! Being registered: the server lists this peer once it answered at its address.

use super::follow::{FIRST_PAUSE, MAX_PAUSE, RESPONSE_WAIT};
use super::http::{read_addresses, read_peer};
use super::*;

/// How often the server is told that this peer is there. Routers forget sooner than servers who talks with whom.
const KEEPALIVE: Duration = Duration::from_secs(25);
/// After so many of them this peer looks whether it is still listed: the server may have been started anew.
const LOOK_AFTER: u32 = 12;
/// The server first says `Hello` itself, and lists whoever answers.
const ITS_HELLO: Duration = Duration::from_millis(100);
/// Looks at the list before everything begins again.
const MAX_LOOKS: u32 = 5;
/// Most bytes of a refusal that the host is told.
const MAX_REASON: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RegistrationStage {
    /// Asks for the server's key.
    Key,
    /// Asks where it takes datagrams.
    Address,
    /// Registers the name.
    Name,
    /// Says `Hello` from the socket that others are to find.
    Hello,
    /// Looks whether it is listed.
    Look,
    /// Is listed.
    Listed,
    /// Was refused.
    Refused,
}

#[derive(Debug)]
pub(super) struct Server {
    stage: RegistrationStage,
    due: Instant,
    /// What this stage did so far: looks in vain, or signs of life.
    count: u32,
    /// Tries in vain since it last listed this peer.
    failures: u32,
    key: Option<BlogPublicKey>,
    addresses: Vec<SocketAddr>,
    /// Those that answer.
    alive: Vec<SocketAddr>,
    /// What the host was told.
    is_listed: Option<bool>,
}

impl Server {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            stage: RegistrationStage::Key,
            due: now,
            count: 0,
            failures: 0,
            key: None,
            addresses: Vec::new(),
            alive: Vec::new(),
            is_listed: None,
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        (self.stage != RegistrationStage::Refused).then_some(self.due)
    }

    pub(super) const fn key(&self) -> Option<&BlogPublicKey> {
        self.key.as_ref()
    }

    /// Where it answers.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.alive.first().copied()
    }

    pub(super) fn is_at(&self, address: &SocketAddr) -> bool {
        self.addresses.contains(address)
    }

    fn enter(&mut self, stage: RegistrationStage, due: Instant) {
        (self.stage, self.due, self.count) = (stage, due, 0);
    }

    /// It answered a `Hello`.
    pub(super) fn note_answer(&mut self, now: Instant, from: SocketAddr) {
        if !self.alive.contains(&from) {
            self.alive.push(from);
        }
        if self.stage == RegistrationStage::Hello {
            self.enter(RegistrationStage::Look, now + ITS_HELLO);
        }
    }

    /// Somebody said `Hello`. If it was the server, it lists this peer as soon as it has the answer.
    pub(super) fn note_hello(&mut self, now: Instant, from: SocketAddr) {
        if self.stage == RegistrationStage::Look && self.is_at(&from) {
            self.due = self.due.min(now + ITS_HELLO);
        }
    }
}

impl Microblog {
    /// Takes the next step if it is time.
    pub(super) fn visit_server(&mut self) {
        let now = self.now.instant;
        if self.server.due().is_none_or(|due| now < due) {
            return;
        }
        self.server.due = now + RESPONSE_WAIT;
        let name = self.config.name.clone();
        let request = match self.server.stage {
            RegistrationStage::Key => BlogRequest::ServerKey,
            RegistrationStage::Address => BlogRequest::UdpAddress,
            RegistrationStage::Name => BlogRequest::Register {
                name,
                key: self.key.public(),
            },
            RegistrationStage::Look => BlogRequest::Peer(name),
            RegistrationStage::Hello => return self.greet_server(self.server.addresses.clone()),
            RegistrationStage::Listed => {
                self.server.due = now + KEEPALIVE;
                self.server.count += 1;
                self.greet_server(self.server.alive.clone());
                if !self.server.count.is_multiple_of(LOOK_AFTER) {
                    return;
                }
                BlogRequest::Peer(name)
            }
            RegistrationStage::Refused => return,
        };
        self.outbox.push_back(BlogAction::Request(request));
    }

    fn greet_server(&mut self, addresses: Vec<SocketAddr>) {
        addresses
            .into_iter()
            .for_each(|address| self.ask(address, Whom::Server, Asked::Hello));
    }

    /// Takes what the server says about itself and this peer.
    pub(super) fn take_registration(
        &mut self,
        request: &BlogRequest,
        response: Option<(u16, &[u8])>,
    ) {
        let (now, server) = (self.now.instant, &mut self.server);
        match (server.stage, request, response) {
            (RegistrationStage::Key, BlogRequest::ServerKey, Some((404, _))) => {
                server.key = None;
                server.enter(RegistrationStage::Address, now);
            }
            (RegistrationStage::Key, BlogRequest::ServerKey, Some((200, body))) => {
                server.key = body.try_into().ok().and_then(BlogPublicKey::from_bytes);
                if server.key.is_some() {
                    server.enter(RegistrationStage::Address, now)
                } else {
                    self.begin_again()
                }
            }
            (RegistrationStage::Address, BlogRequest::UdpAddress, Some((200, body))) => {
                server.addresses = read_addresses(body).unwrap_or_default();
                if server.addresses.is_empty() {
                    self.begin_again()
                } else {
                    server.enter(RegistrationStage::Name, now)
                }
            }
            (RegistrationStage::Name, BlogRequest::Register { .. }, Some((200..=299, _))) => {
                server.enter(RegistrationStage::Hello, now)
            }
            (
                RegistrationStage::Name,
                BlogRequest::Register { .. },
                Some((400 | 403 | 409, body)),
            ) => {
                server.stage = RegistrationStage::Refused;
                let reason = String::from_utf8_lossy(&body[..body.len().min(MAX_REASON)])
                    .trim()
                    .into();
                self.notify(BlogEvent::Refused { reason });
            }
            (
                RegistrationStage::Look | RegistrationStage::Listed,
                BlogRequest::Peer(_),
                Some((status @ (200 | 404), body)),
            ) => {
                self.note_listing(status == 200 && read_peer(body).is_some());
            }
            // The next look may do better.
            (RegistrationStage::Listed | RegistrationStage::Refused, ..) => {}
            (RegistrationStage::Key, BlogRequest::ServerKey, _)
            | (RegistrationStage::Address, BlogRequest::UdpAddress, _)
            | (RegistrationStage::Name, BlogRequest::Register { .. }, _)
            | (RegistrationStage::Look, BlogRequest::Peer(_), _) => self.begin_again(),
            // It comes too late.
            _ => {}
        }
    }

    /// Whether the server lists this peer with an address.
    fn note_listing(&mut self, is_listed: bool) {
        let (now, server) = (self.now.instant, &mut self.server);
        match (server.stage, is_listed) {
            (RegistrationStage::Look, true) => {
                server.enter(RegistrationStage::Listed, now + KEEPALIVE);
                server.failures = 0;
                if server.is_listed != Some(true) {
                    server.is_listed = Some(true);
                    self.notify(BlogEvent::Registered);
                }
            }
            (RegistrationStage::Look, false) if server.count < MAX_LOOKS => {
                server.count += 1;
                server.due = now + ITS_HELLO * (1 << server.count);
            }
            (RegistrationStage::Listed, false) => server.enter(RegistrationStage::Name, now),
            (_, true) => {}
            (_, false) => self.begin_again(),
        }
    }

    /// The server does not answer at one of its addresses.
    pub(super) fn lose_server(&mut self, address: SocketAddr) {
        self.server.alive.retain(|other| *other != address);
        if self.server.alive.is_empty()
            && matches!(
                self.server.stage,
                RegistrationStage::Hello | RegistrationStage::Look | RegistrationStage::Listed
            )
        {
            self.begin_again();
        }
    }

    /// Tries all of it again later.
    fn begin_again(&mut self) {
        self.requests.cancel(&Whom::Server);
        let (now, server) = (self.now.instant, &mut self.server);
        let pause = backoff::wait(FIRST_PAUSE, MAX_PAUSE, server.failures, &mut self.random);
        server.enter(RegistrationStage::Key, now + pause);
        server.failures += 1;
        if server.is_listed != Some(false) {
            server.is_listed = Some(false);
            self.notify(BlogEvent::ServerLost);
        }
    }
}

//! Being registered: the server lists this peer once it answered at its address.

use super::follow::{HTTP_RESPONSE_TIMEOUT, MAX_RETRY_DELAY, MIN_RETRY_DELAY};
use super::http::{read_addresses, read_peer};
use super::*;

/// How often the server is told that this peer is there. Routers forget sooner than servers who talks with whom.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(25);
/// After so many of them this peer looks whether it is still listed: the server may have been started anew.
const KEEPALIVES_PER_CHECK: u32 = 12;
/// The server first says `Hello` itself, and lists whoever answers.
const LISTING_DELAY: Duration = Duration::from_millis(100);
/// Looks at the list before everything begins again.
const MAX_LISTING_CHECKS: u32 = 5;
/// Most bytes of a refusal that the host is told.
const MAX_REASON_LEN: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RegistrationStage {
    /// Asks for the server's key.
    FetchKey,
    /// Asks where it takes datagrams.
    FetchAddress,
    /// Registers the name.
    Register,
    /// Says `Hello` from the socket that others are to find.
    Hello,
    /// Looks whether it is listed.
    CheckListing,
    /// Is listed.
    Listed,
    /// Was refused.
    Refused,
}

#[derive(Debug)]
pub(super) struct Registration {
    stage: RegistrationStage,
    due: Instant,
    /// What this stage did so far: looks in vain, or signs of life.
    count: u32,
    /// Tries in vain since it last listed this peer.
    failures: u32,
    key: Option<BlogPublicKey>,
    addresses: Vec<SocketAddr>,
    /// Those that answer.
    responsive: Vec<SocketAddr>,
    /// What the host was told.
    is_listed: Option<bool>,
}

impl Registration {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            stage: RegistrationStage::FetchKey,
            due: now,
            count: 0,
            failures: 0,
            key: None,
            addresses: Vec::new(),
            responsive: Vec::new(),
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
        self.responsive.first().copied()
    }

    pub(super) fn has_address(&self, address: &SocketAddr) -> bool {
        self.addresses.contains(address)
    }

    fn enter(&mut self, stage: RegistrationStage, due: Instant) {
        (self.stage, self.due, self.count) = (stage, due, 0);
    }

    /// It answered a `Hello`.
    pub(super) fn handle_hello_reply(&mut self, now: Instant, from: SocketAddr) {
        if !self.responsive.contains(&from) {
            self.responsive.push(from);
        }
        if self.stage == RegistrationStage::Hello {
            self.enter(RegistrationStage::CheckListing, now + LISTING_DELAY);
        }
    }

    /// Somebody said `Hello`. If it was the server, it lists this peer as soon as it has the answer.
    pub(super) fn handle_hello(&mut self, now: Instant, from: SocketAddr) {
        if self.stage == RegistrationStage::CheckListing && self.has_address(&from) {
            self.due = self.due.min(now + LISTING_DELAY);
        }
    }
}

impl Microblog {
    /// Takes the next step if it is time.
    pub(super) fn drive_registration(&mut self) {
        let now = self.now.instant;
        if self.server.due().is_none_or(|due| now < due) {
            return;
        }
        self.server.due = now + HTTP_RESPONSE_TIMEOUT;
        let name = self.config.name.clone();
        let request = match self.server.stage {
            RegistrationStage::FetchKey => BlogRequest::ServerKey,
            RegistrationStage::FetchAddress => BlogRequest::UdpAddress,
            RegistrationStage::Register => BlogRequest::Register {
                name,
                key: self.key.public(),
            },
            RegistrationStage::CheckListing => BlogRequest::Peer(name),
            RegistrationStage::Hello => {
                return self.send_server_hellos(self.server.addresses.clone());
            }
            RegistrationStage::Listed => {
                self.server.due = now + KEEPALIVE_INTERVAL;
                self.server.count += 1;
                self.send_server_hellos(self.server.responsive.clone());
                if !self.server.count.is_multiple_of(KEEPALIVES_PER_CHECK) {
                    return;
                }
                BlogRequest::Peer(name)
            }
            RegistrationStage::Refused => return,
        };
        self.outbox.push_back(BlogAction::Request(request));
    }

    fn send_server_hellos(&mut self, addresses: Vec<SocketAddr>) {
        addresses.into_iter().for_each(|address| {
            self.send_request(address, Destination::Server, RequestKind::Hello)
        });
    }

    /// Takes what the server says about itself and this peer.
    pub(super) fn handle_registration_response(
        &mut self,
        request: &BlogRequest,
        response: Option<(u16, &[u8])>,
    ) {
        let (now, server) = (self.now.instant, &mut self.server);
        match (server.stage, request, response) {
            (RegistrationStage::FetchKey, BlogRequest::ServerKey, Some((404, _))) => {
                server.key = None;
                server.enter(RegistrationStage::FetchAddress, now);
            }
            (RegistrationStage::FetchKey, BlogRequest::ServerKey, Some((200, body))) => {
                server.key = body.try_into().ok().and_then(BlogPublicKey::from_bytes);
                if server.key.is_some() {
                    server.enter(RegistrationStage::FetchAddress, now)
                } else {
                    self.restart_registration()
                }
            }
            (RegistrationStage::FetchAddress, BlogRequest::UdpAddress, Some((200, body))) => {
                server.addresses = read_addresses(body).unwrap_or_default();
                if server.addresses.is_empty() {
                    self.restart_registration()
                } else {
                    server.enter(RegistrationStage::Register, now)
                }
            }
            (RegistrationStage::Register, BlogRequest::Register { .. }, Some((200..=299, _))) => {
                server.enter(RegistrationStage::Hello, now)
            }
            (
                RegistrationStage::Register,
                BlogRequest::Register { .. },
                Some((400 | 403 | 409, body)),
            ) => {
                server.stage = RegistrationStage::Refused;
                let reason = String::from_utf8_lossy(&body[..body.len().min(MAX_REASON_LEN)])
                    .trim()
                    .into();
                self.notify(BlogEvent::RegistrationRefused { reason });
            }
            (
                RegistrationStage::CheckListing | RegistrationStage::Listed,
                BlogRequest::Peer(_),
                Some((status @ (200 | 404), body)),
            ) => {
                self.handle_own_listing(status == 200 && read_peer(body).is_some());
            }
            // The next look may do better.
            (RegistrationStage::Listed | RegistrationStage::Refused, ..) => {}
            (RegistrationStage::FetchKey, BlogRequest::ServerKey, _)
            | (RegistrationStage::FetchAddress, BlogRequest::UdpAddress, _)
            | (RegistrationStage::Register, BlogRequest::Register { .. }, _)
            | (RegistrationStage::CheckListing, BlogRequest::Peer(_), _) => {
                self.restart_registration()
            }
            // It comes too late.
            _ => {}
        }
    }

    /// Whether the server lists this peer with an address.
    fn handle_own_listing(&mut self, is_listed: bool) {
        let (now, server) = (self.now.instant, &mut self.server);
        match (server.stage, is_listed) {
            (RegistrationStage::CheckListing, true) => {
                server.enter(RegistrationStage::Listed, now + KEEPALIVE_INTERVAL);
                server.failures = 0;
                if server.is_listed != Some(true) {
                    server.is_listed = Some(true);
                    self.notify(BlogEvent::Registered);
                }
            }
            (RegistrationStage::CheckListing, false) if server.count < MAX_LISTING_CHECKS => {
                server.count += 1;
                server.due = now + LISTING_DELAY * (1 << server.count);
            }
            (RegistrationStage::Listed, false) => server.enter(RegistrationStage::Register, now),
            (_, true) => {}
            (_, false) => self.restart_registration(),
        }
    }

    /// The server does not answer at one of its addresses.
    pub(super) fn handle_server_timeout(&mut self, address: SocketAddr) {
        self.server.responsive.retain(|other| *other != address);
        if self.server.responsive.is_empty()
            && matches!(
                self.server.stage,
                RegistrationStage::Hello
                    | RegistrationStage::CheckListing
                    | RegistrationStage::Listed
            )
        {
            self.restart_registration();
        }
    }

    /// Tries all of it again later.
    fn restart_registration(&mut self) {
        self.requests.cancel(&Destination::Server);
        let (now, server) = (self.now.instant, &mut self.server);
        let delay = backoff::delay(
            MIN_RETRY_DELAY,
            MAX_RETRY_DELAY,
            server.failures,
            &mut self.random,
        );
        server.enter(RegistrationStage::FetchKey, now + delay);
        server.failures += 1;
        if server.is_listed != Some(false) {
            server.is_listed = Some(false);
            self.notify(BlogEvent::ServerUnreachable);
        }
    }
}

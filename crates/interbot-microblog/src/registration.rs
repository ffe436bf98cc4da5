//! Registration with the rendezvous server, and the keepalives that maintain it.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use interbot::Instant;
use interbot::internal::util::backoff;
use interbot::macros::{debug, trace};

use crate::follow::{HTTP_RESPONSE_TIMEOUT, MAX_RETRY_DELAY, MIN_RETRY_DELAY};
use crate::http::{read_addresses, read_peer};
use crate::requests::{Destination, RequestKind};
use crate::{BlogAction, BlogEvent, BlogPublicKey, BlogRequest, Microblog};

/// Interval between keepalives to the rendezvous server. It is far shorter than the server's
/// session timeout, so that NAT mappings stay open.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(25);
/// Number of keepalives between checks that the rendezvous server still lists this peer. Some
/// servers forget their peers when they restart.
const KEEPALIVES_PER_CHECK: u32 = 12;
/// Delay before checking that the rendezvous server lists this peer. The server lists a peer only
/// after the peer has answered the server's own `Hello`.
const LISTING_DELAY: Duration = Duration::from_millis(100);
/// How many times this peer rechecks whether the rendezvous server lists it, before registration
/// starts over.
const MAX_LISTING_CHECKS: u32 = 5;
/// Maximum length of a refusal reason that is reported to the application, in bytes.
const MAX_REASON_LEN: usize = 200;

/// The steps with which a peer registers with the rendezvous server, in order (MB-1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RegistrationStage {
    /// Fetching the server's public key.
    FetchKey,
    /// Fetching the server's UDP addresses.
    FetchAddress,
    /// This peer is registering its name and public key with the rendezvous server.
    Register,
    /// This peer is sending `Hello` to the rendezvous server, from the UDP socket that other peers
    /// will use.
    Hello,
    /// This peer is checking that it appears in the rendezvous server's list of peers.
    CheckListing,
    /// This peer is registered with the rendezvous server, and sends keepalives to stay listed.
    Listed,
    /// The rendezvous server refused this peer's name. Registration is not retried.
    Refused,
}

/// The progress of registration, and what this peer knows about the server.
#[derive(Debug)]
pub(super) struct Registration {
    stage: RegistrationStage,
    due: Instant,
    /// A counter whose meaning depends on the stage of registration with the rendezvous server.
    /// Until the server lists this peer, it counts failed checks of the list; afterwards it counts
    /// keepalives.
    count: u32,
    /// The number of failed attempts to register since the rendezvous server last listed this peer.
    failures: u32,
    key: Option<BlogPublicKey>,
    addresses: Vec<SocketAddr>,
    /// The rendezvous server's UDP addresses that have replied to this peer's handshake (`Hello`).
    responsive: Vec<SocketAddr>,
    /// Whether the rendezvous server lists this peer, as last reported to the application.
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

    /// Returns a server address that has replied, if there is one.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.responsive.first().copied()
    }

    pub(super) fn has_address(&self, address: &SocketAddr) -> bool {
        self.addresses.contains(address)
    }

    fn enter(&mut self, stage: RegistrationStage, due: Instant) {
        self.stage = stage;
        self.due = due;
        self.count = 0;
    }

    /// Handles the server's reply to this peer's `Hello`.
    pub(super) fn handle_hello_reply(&mut self, now: Instant, from: SocketAddr) {
        if !self.responsive.contains(&from) {
            self.responsive.push(from);
        }
        if self.stage == RegistrationStage::Hello {
            self.enter(RegistrationStage::CheckListing, now + LISTING_DELAY);
        }
    }

    /// Handles an incoming `Hello` message. One from the rendezvous server is a reachability check,
    /// after which the server lists this peer, so the next check of the server's list is brought
    /// forward.
    pub(super) fn handle_hello(&mut self, now: Instant, from: SocketAddr) {
        if self.stage == RegistrationStage::CheckListing && self.has_address(&from) {
            self.due = self.due.min(now + LISTING_DELAY);
        }
    }
}

impl Microblog {
    /// Starts the next registration step or keepalive, if it is due.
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
        for address in addresses {
            self.send_request(address, Destination::Server, RequestKind::Hello);
        }
    }

    /// Handles an HTTPS response that belongs to registration.
    pub(super) fn handle_registration_response(
        &mut self,
        request: &BlogRequest,
        response: Option<(u16, &[u8])>,
    ) {
        let now = self.now.instant;
        let server = &mut self.server;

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
                let reason = String::from_utf8_lossy(&body[..body.len().min(MAX_REASON_LEN)]);
                self.handle_refusal(reason.trim());
            }
            (
                RegistrationStage::CheckListing | RegistrationStage::Listed,
                BlogRequest::Peer(_),
                Some((status @ (200 | 404), body)),
            ) => match read_peer(body).filter(|_| status == 200) {
                Some(listing) if listing.key != Some(self.key.public()) => {
                    self.handle_refusal("name is listed with another key");
                }
                listing => self.handle_own_listing(listing.is_some()),
            },
            // Once listed, ignore a failed check. The next one may succeed.
            (RegistrationStage::Listed | RegistrationStage::Refused, ..) => {}
            (RegistrationStage::FetchKey, BlogRequest::ServerKey, _)
            | (RegistrationStage::FetchAddress, BlogRequest::UdpAddress, _)
            | (RegistrationStage::Register, BlogRequest::Register { .. }, _)
            | (RegistrationStage::CheckListing, BlogRequest::Peer(_), _) => {
                self.restart_registration()
            }
            _ => trace!(
                ?request,
                "dropping late response to an earlier registration stage"
            ),
        }
    }

    /// Ends registration for good, because retrying with the same key cannot succeed (MB-1).
    fn handle_refusal(&mut self, reason: &str) {
        self.server.stage = RegistrationStage::Refused;
        self.notify(BlogEvent::RegistrationRefused {
            reason: reason.into(),
        });
    }

    /// Handles the result of asking the rendezvous server whether it lists an address for this
    /// peer.
    fn handle_own_listing(&mut self, is_listed: bool) {
        let now = self.now.instant;
        let server = &mut self.server;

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

    /// Handles a `Hello` to the rendezvous server that got no reply. Restarts registration if no
    /// responsive server address is left.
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

    /// Restarts registration from the first stage after a backoff.
    fn restart_registration(&mut self) {
        debug!(stage = ?self.server.stage, "restarting registration");
        self.requests.cancel(&Destination::Server);

        let now = self.now.instant;
        let server = &mut self.server;
        let delay = backoff::delay(
            MIN_RETRY_DELAY,
            MAX_RETRY_DELAY,
            server.failures,
            &mut self.random,
        );
        server.enter(RegistrationStage::FetchKey, now + delay);
        server.failures += 1;
        // The server may return at other addresses. A stale one would never time out, and so would
        // prevent the next restart.
        server.responsive.clear();

        if server.is_listed != Some(false) {
            server.is_listed = Some(false);
            self.notify(BlogEvent::ServerUnreachable);
        }
    }
}

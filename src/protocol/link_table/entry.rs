//! The per-link state in the link table.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::limits::Limits;
use super::limits::{QUEUE_MAX_BYTES, SEND_WINDOW_BYTES};
use super::path::LinkPath;
use super::send_queue::SendQueue;
use crate::crypto::Random;
use crate::identity::BotId;
use crate::macros::trace;
use crate::protocol::link::{Link, Side};
use crate::time::Instant;
use crate::util::token_bucket::TokenBucket;

/// Whether the stream under a link exists yet.
#[expect(
    clippy::large_enum_variant,
    reason = "almost all entries are connected, so boxing would only add an indirection"
)]
pub(crate) enum LinkStage {
    /// The host is opening the stream. The dial times out at `until`.
    Dialling { until: Instant },
    /// The stream exists. The handshake may not have completed.
    Connected(Link),
}

/// A link together with its send queue, rate limit and peer information.
pub(crate) struct LinkEntry {
    pub(crate) stage: LinkStage,
    pub(crate) send_queue: SendQueue,
    /// The token bucket for inbound messages (rule P-9).
    pub(crate) rate_limit: TokenBucket,
    /// The time until which reading is paused because the peer exceeded the message rate limit.
    pub(crate) rate_limited_until: Option<Instant>,
    /// When the client gets its verdict, if that waits for the probe of an older link (L-55).
    pub(crate) verdict_at: Option<Instant>,
    /// The sequence number of this bot's latest post that the host has written, and when it did.
    pub(crate) last_post: Option<(u64, Instant)>,
    /// `true` if a PING has followed that post, so that its ECHO shows the post's arrival.
    pub(crate) is_last_post_probed: bool,
    /// When the handshake completed, or `None` if it has not.
    pub(crate) opened_at: Option<Instant>,
    /// The bot that this node tried to connect to, or `None` for an inbound link.
    pub(crate) dialled: Option<BotId>,
    /// The addresses that this node dialled. Empty for an inbound link.
    pub(crate) addresses: Vec<String>,
    /// The path that the host has last reported, or `None` if it has reported none.
    pub(crate) path: Option<Box<LinkPath>>,
    /// The number of bytes that the host has read from the stream.
    pub(crate) received_bytes: u64,
    /// The id of the peer as authenticated by the handshake. It remains available after the link
    /// has closed.
    pub(crate) authenticated: Option<BotId>,
    /// The limits of a restricted link, or `None` for a link between members.
    pub(crate) restricted: Option<Box<RestrictedLink>>,
}

/// The byte counts and deadline that limit a link on which one end is not known to be a member
/// (L-18). Both ends enforce them.
pub(crate) struct RestrictedLink {
    /// Bytes that have been received since the link became restricted, if the peer dialled it.
    pub(crate) received_bytes: usize,
    /// Bytes of messages that have been sent since the link became restricted.
    pub(crate) sent_bytes: usize,
    /// The peer's claim to its slot. A link with a lower number is evicted first.
    pub(crate) priority: u8,
    /// `true` if this was a member link until a block removed one of its ends (M-48).
    pub(crate) is_demoted: bool,
    deadline: Instant,
}

impl RestrictedLink {
    /// Maximum number of bytes that a bot accepts on one inbound restricted link.
    pub(crate) const MAX_RECEIVED_BYTES: usize = 64 * 1024;
    /// Maximum number of message bytes that a bot sends on one restricted link.
    pub(crate) const MAX_SENT_BYTES: usize = 1024 * 1024;
    /// Maximum time for which a link that was opened as a restricted link stays open.
    const MAX_LIFETIME: Duration = Duration::from_secs(120);
    /// Maximum time for which a member link stays open after the removal of one of its ends.
    const DEMOTED_LIFETIME: Duration = Duration::from_secs(5);

    /// Creates the limits for a link that is being opened as a restricted link.
    pub(crate) fn new(now: Instant) -> Box<Self> {
        let deadline = now + Self::MAX_LIFETIME;
        Box::new(Self {
            received_bytes: 0,
            sent_bytes: 0,
            priority: 0,
            is_demoted: false,
            deadline,
        })
    }

    /// Creates the limits for a member link of which one end has just been removed.
    pub(crate) fn demoted(now: Instant) -> Box<Self> {
        Box::new(Self {
            is_demoted: true,
            deadline: now + Self::DEMOTED_LIFETIME,
            ..*Self::new(now)
        })
    }

    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.deadline <= now
    }
}

impl LinkEntry {
    pub(crate) fn new(
        stage: LinkStage,
        dialled: Option<BotId>,
        limits: &Limits,
        random: &mut Random,
        now: Instant,
    ) -> Self {
        Self {
            stage,
            send_queue: SendQueue::new(random),
            rate_limit: TokenBucket::new(limits.link_message_rate, now),
            rate_limited_until: None,
            verdict_at: None,
            last_post: None,
            is_last_post_probed: false,
            opened_at: None,
            dialled,
            addresses: Vec::new(),
            path: None,
            received_bytes: 0,
            authenticated: None,
            restricted: None,
        }
    }

    pub(crate) fn link(&self) -> Option<&Link> {
        match &self.stage {
            LinkStage::Connected(link) => Some(link),
            LinkStage::Dialling { .. } => None,
        }
    }

    pub(crate) fn link_mut(&mut self) -> Option<&mut Link> {
        match &mut self.stage {
            LinkStage::Connected(link) => Some(link),
            LinkStage::Dialling { .. } => None,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.link().is_some_and(Link::is_open)
    }

    /// Returns the id of the link's peer: the authenticated id if the handshake has established
    /// one, and otherwise the id that this bot dialled.
    pub(crate) fn peer(&self) -> Option<BotId> {
        self.authenticated.or(self.dialled)
    }

    /// Returns the dialled address that the host has reported as connected, or else the first one.
    /// Returns `None` for an inbound link.
    pub(crate) fn address(&self) -> Option<&str> {
        let reported = self.path.as_ref().and_then(|path| path.address.as_ref());
        let connected = self.addresses.iter().find(|one| Some(*one) == reported);
        connected.or(self.addresses.first()).map(String::as_str)
    }

    /// Returns `true` unless this is a restricted link. The link need not be open.
    pub(crate) const fn is_member_link(&self) -> bool {
        self.restricted.is_none()
    }

    /// Returns `true` if this is an inbound stream whose handshake has not completed.
    pub(crate) fn is_pending_handshake(&self) -> bool {
        self.dialled.is_none() && !self.is_open()
    }

    pub(crate) fn side(&self) -> Side {
        if self.dialled.is_some() {
            Side::Client
        } else {
            Side::Server
        }
    }

    /// Takes `tokens` from the rate limit, and pauses the link if that overdraws it (P-9).
    pub(crate) fn charge(&mut self, now: Instant, tokens: usize) {
        let tokens = u32::try_from(tokens).unwrap_or(u32::MAX);
        self.rate_limited_until = self.rate_limit.consume(now, tokens);
    }

    /// Sends a message if the send window allows, and otherwise queues it. Drops it if the link is
    /// not open.
    pub(crate) fn enqueue(&mut self, now: Instant, bytes: Bytes, receipt: Option<u64>) {
        match &mut self.stage {
            LinkStage::Connected(link) if link.is_open() => {
                self.send_queue.enqueue(now, link, bytes, receipt);
            }
            _ => trace!(
                len = bytes.len(),
                "dropping message for a link that is not open"
            ),
        }
    }

    /// Handles the host's report that `bytes` bytes were written to the stream. Returns `true` if
    /// messages were waiting in the send queue.
    pub(crate) fn handle_written(&mut self, now: Instant, bytes: usize) -> bool {
        let link = match &mut self.stage {
            LinkStage::Connected(link) => Some(link),
            LinkStage::Dialling { .. } => None,
        };
        self.send_queue.handle_written(now, link, bytes)
    }

    /// Returns `true` if the link's unwritten bytes, including keepalive responses but not queued
    /// broadcasts, exceed the limit of P-11.
    pub(crate) fn is_queue_overflowing(&self) -> bool {
        let unwritten = self.send_queue.queued_bytes()
            + self.send_queue.in_flight
            + self.link().map_or(0, Link::output_len);
        unwritten > SEND_WINDOW_BYTES.saturating_add(QUEUE_MAX_BYTES)
    }

    /// Returns the earliest deadline of this link, or `None` if no timer is running.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let stage = match &self.stage {
            LinkStage::Dialling { until } => Some(*until),
            LinkStage::Connected(link) => link.wake_at(),
        };
        let restricted = self
            .restricted
            .as_ref()
            .map(|restricted| restricted.deadline);

        [
            stage,
            self.send_queue.wake_at(),
            self.rate_limited_until,
            self.verdict_at,
            restricted,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

//! One link, with all that belongs to it.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;

use super::limits::Limits;
use super::send_queue::SendQueue;
use crate::crypto::Random;
use crate::identity::BotId;
use crate::protocol::link::{Link, Side};
use crate::time::Instant;
use crate::util::token_bucket::TokenBucket;

/// Where a link stands.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are live, and what a record needs is to lie together"
)]
pub(crate) enum LinkStage {
    /// The host opens the stream.
    Dialling { until: Instant },
    /// Bytes flow.
    Connected(Link),
}

pub(crate) struct LinkEntry {
    pub(crate) stage: LinkStage,
    pub(crate) send_queue: SendQueue,
    pub(crate) rate_limit: TokenBucket,
    /// Until when the link is not read because it sent too much.
    pub(crate) rate_limited_until: Option<Instant>,
    pub(crate) opened_at: Option<Instant>,
    /// Whom this bot dialled, if it did.
    pub(crate) dialled: Option<BotId>,
    /// Who proved its key on it; stays known when the link is closed.
    pub(crate) authenticated: Option<BotId>,
    /// What is counted on the link of somebody who applies.
    pub(crate) applicant: Option<Box<ApplicantLink>>,
}

/// A link of somebody who applies, at either end.
pub(crate) struct ApplicantLink {
    /// Bytes from the applicant, once it said that it is one.
    pub(crate) received_bytes: usize,
    /// Bytes of messages to it.
    pub(crate) sent_bytes: usize,
    /// When the link ends whatever happens; at the applicant's end, unless there are news.
    deadline: Instant,
    /// When it ends at the latest, whatever is told.
    hard_deadline: Instant,
}

impl ApplicantLink {
    /// Most bytes from an applicant on one link.
    pub(crate) const MAX_RECEIVED_BYTES: usize = 64 * 1024;
    /// Most bytes of messages to it on one link: four years of heights of a hundred members.
    pub(crate) const MAX_SENT_BYTES: usize = 1024 * 1024;
    /// How long an applicant's link lasts at most.
    const MAX_LIFETIME: Duration = Duration::from_secs(120);
    /// How long an applicant stays linked without news.
    const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

    /// At the member's end.
    pub(crate) fn accepted(now: Instant) -> Box<Self> {
        let last = now + Self::MAX_LIFETIME;
        Box::new(Self {
            received_bytes: 0,
            sent_bytes: 0,
            deadline: last,
            hard_deadline: last,
        })
    }

    /// At the applicant's end, where a handshake may take so long.
    pub(crate) fn dialled(now: Instant, handshake: Duration) -> Box<Self> {
        let (until, last) = (
            now + Self::IDLE_TIMEOUT.max(handshake),
            now + Self::MAX_LIFETIME + Self::IDLE_TIMEOUT,
        );
        Box::new(Self {
            received_bytes: 0,
            sent_bytes: 0,
            deadline: until,
            hard_deadline: last,
        })
    }

    /// The inviter said something.
    pub(crate) fn handle_progress(&mut self, now: Instant, bytes: usize) {
        self.sent_bytes += bytes;
        self.deadline = (now + Self::IDLE_TIMEOUT).min(self.hard_deadline);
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
            send_queue: SendQueue::new(limits, random),
            rate_limit: TokenBucket::new(limits.link_message_rate, now),
            rate_limited_until: None,
            opened_at: None,
            dialled,
            authenticated: None,
            applicant: None,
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

    pub(crate) fn peer(&self) -> Option<BotId> {
        self.authenticated.or(self.dialled)
    }

    /// Whether this bot dialled the inviter, to ask it for its history and its word.
    pub(crate) fn is_applying_to(&self, inviter: BotId) -> bool {
        self.applicant.is_some() && self.dialled == Some(inviter)
    }

    /// Whether this is an accepted stream that is no open link yet.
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

    /// Sends a message now if the window allows, else queues it.
    pub(crate) fn enqueue(&mut self, now: Instant, bytes: Bytes, limits: &Limits) {
        let Self {
            stage: LinkStage::Connected(link),
            send_queue,
            applicant,
            ..
        } = self
        else {
            return;
        };
        if link.is_open() {
            // What an applicant does not read is little, and its own affair.
            send_queue.enqueue(now, link, bytes, limits, applicant.is_none());
        }
    }

    /// Takes the host's word that bytes were written; whether messages waited for it.
    pub(crate) fn handle_written(&mut self, now: Instant, bytes: usize, limits: &Limits) -> bool {
        let link = if let LinkStage::Connected(link) = &mut self.stage {
            Some(link)
        } else {
            None
        };
        self.send_queue.handle_written(now, link, bytes, limits)
    }

    /// Whether more waits than a link may hold: messages, and answers to keepalives that the peer does not read.
    pub(crate) fn is_queue_overflowing(&self, limits: &Limits) -> bool {
        let held = self.send_queue.queued_bytes
            + self.send_queue.in_flight
            + self.link().map_or(0, Link::output_len);
        held > limits
            .send_window_bytes
            .saturating_add(limits.queue_max_bytes)
    }

    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let stage = match &self.stage {
            LinkStage::Dialling { until } => Some(*until),
            LinkStage::Connected(link) => link.wake_at(),
        };
        let applicant = self.applicant.as_ref().map(|applicant| applicant.deadline);
        [
            stage,
            self.send_queue.wake_at(),
            self.rate_limited_until,
            applicant,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

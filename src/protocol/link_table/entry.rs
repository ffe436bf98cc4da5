//! One link, with all that belongs to it.

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;

use super::flow::Flow;
use super::limits::Limits;
use crate::crypto::Random;
use crate::identity::BotId;
use crate::protocol::link::{Link, Side};
use crate::time::Instant;
use crate::util::token_bucket::Budget;

/// Where a link stands.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are live, and what a record needs is to lie together"
)]
pub(crate) enum Stage {
    /// The host opens the stream.
    Dialling { until: Instant },
    /// Bytes flow.
    Live(Link),
}

pub(crate) struct LinkEntry {
    pub(crate) stage: Stage,
    pub(crate) flow: Flow,
    pub(crate) posts: Budget,
    /// Until when the link is not read because it sent too much.
    pub(crate) over_budget_until: Option<Instant>,
    pub(crate) opened_at: Option<Instant>,
    /// Whom this bot dialled, if it did.
    pub(crate) dialled: Option<BotId>,
    /// Who proved its key on it; stays known when the link is closed.
    pub(crate) proved: Option<BotId>,
    /// What is counted on the link of somebody who applies.
    pub(crate) applicant: Option<Box<ApplicantLink>>,
}

/// A link of somebody who applies, at either end.
pub(crate) struct ApplicantLink {
    /// Bytes from the applicant, once it said that it is one.
    pub(crate) taken: usize,
    /// Bytes of messages to it.
    pub(crate) given: usize,
    /// When the link ends whatever happens; at the applicant's end, unless there are news.
    until: Instant,
    /// When it ends at the latest, whatever is told.
    last: Instant,
}

impl ApplicantLink {
    /// Most bytes from an applicant on one link.
    pub(crate) const MAX_TAKEN: usize = 64 * 1024;
    /// Most bytes of messages to it on one link: four years of heights of a hundred members.
    pub(crate) const MAX_GIVEN: usize = 1024 * 1024;
    /// How long an applicant's link lasts at most.
    const LASTS: Duration = Duration::from_secs(120);
    /// How long an applicant stays linked without news.
    const PATIENCE: Duration = Duration::from_secs(10);

    /// At the member's end.
    pub(crate) fn taken(now: Instant) -> Box<Self> {
        let last = now + Self::LASTS;
        Box::new(Self {
            taken: 0,
            given: 0,
            until: last,
            last,
        })
    }

    /// At the applicant's end, where a handshake may take so long.
    pub(crate) fn dialled(now: Instant, handshake: Duration) -> Box<Self> {
        let (until, last) = (
            now + Self::PATIENCE.max(handshake),
            now + Self::LASTS + Self::PATIENCE,
        );
        Box::new(Self {
            taken: 0,
            given: 0,
            until,
            last,
        })
    }

    /// The inviter said something.
    pub(crate) fn note_news(&mut self, now: Instant, bytes: usize) {
        self.given += bytes;
        self.until = (now + Self::PATIENCE).min(self.last);
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.until <= now
    }
}

impl LinkEntry {
    pub(crate) fn new(
        stage: Stage,
        dialled: Option<BotId>,
        limits: &Limits,
        random: &mut Random,
        now: Instant,
    ) -> Self {
        Self {
            stage,
            flow: Flow::new(limits, random),
            posts: Budget::new(limits.posts, now),
            over_budget_until: None,
            opened_at: None,
            dialled,
            proved: None,
            applicant: None,
        }
    }

    pub(crate) fn link(&self) -> Option<&Link> {
        match &self.stage {
            Stage::Live(link) => Some(link),
            Stage::Dialling { .. } => None,
        }
    }

    pub(crate) fn link_mut(&mut self) -> Option<&mut Link> {
        match &mut self.stage {
            Stage::Live(link) => Some(link),
            Stage::Dialling { .. } => None,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.link().is_some_and(Link::is_open)
    }

    pub(crate) fn peer(&self) -> Option<BotId> {
        self.proved.or(self.dialled)
    }

    /// Whether this bot dialled the inviter, to ask it for its history and its word.
    pub(crate) fn is_applying_to(&self, inviter: BotId) -> bool {
        self.applicant.is_some() && self.dialled == Some(inviter)
    }

    /// Whether this is an accepted stream that is no open link yet.
    pub(crate) fn is_half_open(&self) -> bool {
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
            stage: Stage::Live(link),
            flow,
            applicant,
            ..
        } = self
        else {
            return;
        };
        if link.is_open() {
            // What an applicant does not read is little, and its own affair.
            flow.enqueue(now, link, bytes, limits, applicant.is_none());
        }
    }

    /// Takes the host's word that bytes were written; whether messages waited for it.
    pub(crate) fn written(&mut self, now: Instant, bytes: usize, limits: &Limits) -> bool {
        let link = if let Stage::Live(link) = &mut self.stage {
            Some(link)
        } else {
            None
        };
        self.flow.written(now, link, bytes, limits)
    }

    /// Whether more waits than a link may hold: messages, and answers to keepalives that the peer does not read.
    pub(crate) fn is_overfull(&self, limits: &Limits) -> bool {
        let held =
            self.flow.queued_bytes + self.flow.in_flight + self.link().map_or(0, Link::output_len);
        held > limits.window_bytes.saturating_add(limits.queue_max_bytes)
    }

    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let stage = match &self.stage {
            Stage::Dialling { until } => Some(*until),
            Stage::Live(link) => link.wake_at(),
        };
        let applicant = self.applicant.as_ref().map(|applicant| applicant.until);
        [
            stage,
            self.flow.wake_at(),
            self.over_budget_until,
            applicant,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

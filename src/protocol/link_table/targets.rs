//! A peer that this bot wants to be linked to, and when it is dialled again.

use alloc::string::String;
use core::time::Duration;

use super::limits::Limits;
use crate::crypto::Random;
use crate::ids::LinkId;
use crate::protocol::link::CloseReason;
use crate::time::Instant;
use crate::util::backoff;

/// A peer that this bot wants to be linked to.
pub(crate) struct DialTarget {
    pub(crate) address: String,
    pub(crate) state: DialState,
    pub(crate) failures: u32,
}

pub(crate) enum DialState {
    /// Dial at this time.
    Waiting(Instant),
    /// This link is being dialled or open, in whichever direction.
    Linked(LinkId),
}

impl DialTarget {
    pub(crate) fn dial_at(&self) -> Option<Instant> {
        match self.state {
            DialState::Waiting(at) => Some(at),
            DialState::Linked(_) => None,
        }
    }

    /// Sets the next dial after a link of this target ended, and says when.
    pub(crate) fn schedule_retry(
        &mut self,
        now: Instant,
        open_for: Option<Duration>,
        reason: &CloseReason,
        limits: &Limits,
        random: &mut Random,
    ) -> Instant {
        if open_for.is_some_and(|open_for| open_for >= limits.backoff_reset_after) {
            self.failures = 0;
        }
        let wait = backoff::delay(
            limits.backoff_min,
            limits.backoff_max,
            self.failures,
            random,
        );
        self.failures = self.failures.saturating_add(1);
        let asked = match reason {
            CloseReason::Peer { retry_after, .. }
            | CloseReason::UnauthenticatedReject { retry_after, .. } => *retry_after,
            _ => Duration::ZERO,
        };
        let at = now + wait.max(asked);
        self.state = DialState::Waiting(at);
        at
    }
}

//! Dial targets and their backoff (rules L-57 and L-58).

use core::time::Duration;

use super::limits::{BACKOFF_MAX, BACKOFF_MIN, BACKOFF_RESET_AFTER, ISOLATED_REDIAL_INTERVAL};
use crate::crypto::Random;
use crate::ids::LinkId;
use crate::protocol::link::CloseReason;
use crate::time::Instant;
use crate::util::address_list::AddressList;
use crate::util::backoff;

/// A peer to which the node keeps a link, redialling it whenever the link is lost.
pub(crate) struct DialTarget {
    /// The addresses with which the link was requested.
    pub(crate) addresses: AddressList,
    /// The addresses in the latest bot info that has arrived from the peer. A change ends the
    /// backoff.
    pub(crate) signed_addresses: AddressList,
    pub(crate) state: DialState,
    /// The number of consecutive connections to this peer that failed or closed quickly, which
    /// determines the redial backoff.
    pub(crate) failures: u32,
    /// When the latest dial to this peer started.
    pub(crate) dialled_at: Instant,
    /// The earliest time for the next dial that the peer's retry-after and its penalty allow.
    pub(crate) not_before: Instant,
}

pub(crate) enum DialState {
    /// The peer has no link, and will be dialled at this time.
    Waiting(Instant),
    /// The peer needs no dialling, because this inbound or outbound link to it is open or being
    /// established.
    Linked(LinkId),
}

impl DialTarget {
    pub(crate) fn new(addresses: AddressList, state: DialState) -> Self {
        Self {
            addresses,
            signed_addresses: AddressList::default(),
            state,
            failures: 0,
            dialled_at: Instant::ZERO,
            not_before: Instant::ZERO,
        }
    }

    /// Shortens the backoff because the node has no open link, so that the next dial starts within
    /// [`ISOLATED_REDIAL_INTERVAL`] of the previous one (L-57).
    pub(crate) fn limit_backoff(&mut self, now: Instant, random: &mut Random) {
        if let DialState::Waiting(at) = &mut self.state {
            // If the previous dial led to a link that lasted, count from now. Otherwise all peers
            // of a failed bot would redial it at the same instant.
            let has_lasted = now.since(self.dialled_at) >= BACKOFF_RESET_AFTER;
            let since = if has_lasted { now } else { self.dialled_at };
            let due = since + backoff::at_most(ISOLATED_REDIAL_INTERVAL, random);
            *at = (*at).min(due.max(self.not_before));
        }
    }

    /// Lets the backoff end no later than `due`, as far as the peer's retry-after and its penalty
    /// allow.
    pub(crate) fn advance_dial(&mut self, due: Instant) {
        if let DialState::Waiting(at) = &mut self.state {
            *at = (*at).min(due.max(self.not_before));
        }
    }

    /// Returns when the peer is to be dialled next, or `None` if it already has a link.
    pub(crate) fn dial_at(&self) -> Option<Instant> {
        match self.state {
            DialState::Waiting(at) => Some(at),
            DialState::Linked(_) => None,
        }
    }

    /// Schedules a redial with backoff, and returns its time. `open_for` is `None` if the lost link
    /// never opened.
    pub(crate) fn schedule_retry(
        &mut self,
        now: Instant,
        open_for: Option<Duration>,
        reason: &CloseReason,
        random: &mut Random,
    ) -> Instant {
        if open_for.is_some_and(|open_for| open_for >= BACKOFF_RESET_AFTER) {
            self.failures = 0;
        }
        let delay = backoff::delay(BACKOFF_MIN, BACKOFF_MAX, self.failures, random);
        self.failures = self.failures.saturating_add(1);
        // L-58: the peer's retry-after is a lower bound.
        let retry_after = match reason {
            CloseReason::Peer { retry_after, .. }
            | CloseReason::UnauthenticatedReject { retry_after, .. } => *retry_after,
            _ => Duration::ZERO,
        };
        self.not_before = now + retry_after;
        let at = now + delay.max(retry_after);
        self.state = DialState::Waiting(at);
        at
    }
}

//! Backpressure, link timers, and closing of links.
//!
//! No link pauses another. Messages for a slow peer wait in that link's bounded send queue, and a
//! link that stalls or falls too far behind is closed. The node stops reading from a link only if
//! its peer exceeds the rate limit or the node's own storage lags. See rules P-9 to P-12 of the
//! [wire protocol](crate::manual::protocol).

use alloc::vec::Vec;
use core::time::Duration;

use super::Node;
use super::io::{Action, Event};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::info;
use crate::protocol::link::{CloseCode, CloseReason, PeerError};
use crate::protocol::link_table::limits::QUEUE_LOW_BYTES;
use crate::protocol::link_table::{DialState, LinkEntry, LinkStage};
use crate::time::Instant;

impl Node {
    /// Re-evaluates backpressure for every link whose state has changed since the previous call.
    ///
    /// Pauses or resumes reading, queues sends, and closes links whose send queue has overflowed.
    /// Returns `true` if that created new work for the state machines.
    pub(super) fn update_flow_control(&mut self, now: Instant) -> bool {
        let mut overflowing = Vec::new();
        let is_storage_behind = self.machines.broadcast.is_full();
        for index in self.links.take_touched(is_storage_behind) {
            let (id, entry) = self.links.entry_at(index);
            // P-11: close a link whose queue exceeds the hard limit.
            if entry.is_queue_overflowing() {
                overflowing.push(id);
            }
            // P-9, P-12: pause a link that is over its rate limit, and all while storage lags.
            // M-58: that lag is caused by posts, which a consensus link does not carry.
            let is_held_up = is_storage_behind && !entry.is_consensus_link();
            let pause = entry.is_open() && (is_held_up || entry.rate_limited_until.is_some());
            // L-49: a link that is paused or has a backlog must not time out.
            let suspend_keepalive = pause || entry.send_queue.has_backlog();
            if let Some(link) = entry.link_mut() {
                link.set_paused(now, suspend_keepalive);
            }
            if pause != entry.send_queue.paused {
                entry.send_queue.paused = pause;
                let link = id;
                self.outbox.push(if pause {
                    Action::PauseReading { link }
                } else {
                    Action::ResumeReading { link }
                });
            }
            if !entry.send_queue.send_pending
                && entry.link().is_some_and(|link| link.output_len() > 0)
            {
                entry.send_queue.send_pending = true;
                self.outbox.send(id);
            }
            if entry.send_queue.more_to_send && entry.send_queue.queued_bytes < QUEUE_LOW_BYTES {
                self.work.links.insert(id);
            }
            self.links.update_deadline(index);
        }
        let has_overflow = !overflowing.is_empty();
        for id in overflowing {
            self.terminate_link(now, id, PeerError::Stalled.into());
        }
        has_overflow || !self.work.links.is_empty()
    }

    /// Closes a link gracefully: sends a CLOSE message with the reason `code` if the handshake has
    /// completed, then tears the link down.
    pub(super) fn close_link(&mut self, now: Instant, id: LinkId, code: CloseCode) {
        if let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
            link.close(now, code, Duration::ZERO);
        }
        self.terminate_link(now, id, CloseReason::Local(code));
    }

    /// Flushes a link's remaining bytes, asks the host to close its stream, and removes the link.
    ///
    /// Unlike [`Node::close_link`], this does not send `reason` to the peer (L-53).
    pub(super) fn terminate_link(&mut self, now: Instant, id: LinkId, reason: CloseReason) {
        if self.links.get(id).is_some() {
            if let Some(bytes) = self.links.take_output(id) {
                self.outbox.push(Action::Send { link: id, bytes });
            }
            self.outbox.push(Action::CloseLink { link: id });
        }
        self.remove_link(now, id, reason);
    }

    /// Removes a closed link from the node's link table, notifies the state machines, schedules a
    /// redial if one is wanted, and emits [`Event::LinkDown`].
    ///
    /// Every link ends here, which guarantees exactly one event per link.
    pub(super) fn remove_link(&mut self, now: Instant, id: LinkId, reason: CloseReason) {
        let removed = self.links.remove_closed(now, id, &reason, &mut self.random);
        let Some((entry, is_retried)) = removed else {
            return;
        };
        let peer = entry.peer();
        self.notify_link_down(now, id, &entry, &reason);
        let retry_at = match peer {
            Some(peer) if is_retried => self
                .links
                .targets
                .get(&peer)
                .and_then(|target| target.dial_at()),
            _ => None,
        };
        info!(link = ?id, ?peer, %reason, ?retry_at, "link closed");
        self.outbox.notify_link(
            entry.purpose,
            Event::LinkDown {
                link: id,
                peer,
                reason,
                retry_at,
            },
        );
    }

    /// Fires the link timers that are due, and starts the dials that are due.
    pub(super) fn run_link_timers(&mut self, now: Instant) {
        let due: Vec<LinkId> = self.links.due(now).collect();
        for id in due {
            self.run_link_timer(now, id);
        }
        self.dial_targets(now);
    }

    /// Queues an [`Action::Dial`] for every dial target whose backoff has elapsed (L-57).
    pub(super) fn dial_targets(&mut self, now: Instant) {
        let due: Vec<BotId> = self.links.due_dials(now).collect();
        for peer in due {
            let link = self.start_dial(now, peer);
            if let Some(target) = self.links.targets.get_mut(&peer) {
                target.state = DialState::Linked(link);
                target.dialled_at = now;
            }
        }
    }

    /// Fires the due timers of one link: rate limiting, the dial, handshake and keepalive timeouts,
    /// and the check for a peer that has stopped reading.
    fn run_link_timer(&mut self, now: Instant, id: LinkId) {
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        if entry.rate_limited_until.is_some_and(|until| until <= now) {
            entry.rate_limited_until = None;
        }
        let reason = match &mut entry.stage {
            LinkStage::Dialling { until } => (*until <= now).then_some(CloseReason::Unreachable),
            LinkStage::Connected(link) => link.handle_timeout(now),
        };
        let is_expired = entry
            .restricted
            .as_ref()
            .is_some_and(|restricted| restricted.is_expired(now));
        // P-11: a link with queued messages must keep making progress.
        let stalled = entry.send_queue.is_stalled(now);
        if let Some(reason) = reason.or(stalled.then_some(PeerError::Stalled.into())) {
            self.terminate_link(now, id, reason);
        } else if is_expired {
            // L-18, M-48: a restricted link has a fixed lifetime.
            self.close_link(now, id, CloseCode::Timeout);
        }
    }
}

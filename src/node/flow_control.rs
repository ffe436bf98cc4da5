//! Link upkeep: sending, backpressure, closing, and timers.

use alloc::vec::Vec;
use core::time::Duration;

use super::Node;
use super::io::{Action, Event};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::link::{CloseCode, CloseReason, PeerError};
use crate::protocol::link_table::{DialState, LinkEntry, LinkStage};
use crate::time::Instant;

impl Node {
    /// What is sealed is marked for sending, what is too much is closed, and reading is paused or resumed. Whether that made new work.
    pub(super) fn update_flow_control(&mut self, now: Instant) -> bool {
        let (mut overfull, is_storage_behind) = (Vec::new(), self.machines.broadcast.is_full());
        let (touched, congested) = self.links.take_touched(is_storage_behind);
        for index in touched {
            let (id, entry) = self.links.entry_at(index);
            if entry.is_queue_overflowing(&self.limits) {
                overfull.push(id);
            }
            let held_up = congested > usize::from(entry.send_queue.congested) || is_storage_behind;
            let pause = entry.is_open() && (held_up || entry.rate_limited_until.is_some());
            let unjudged = pause || entry.send_queue.has_backlog();
            if let Some(link) = entry.link_mut() {
                link.set_paused(now, unjudged);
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
            if entry.send_queue.more_to_send
                && entry.send_queue.queued_bytes < self.limits.queue_low_bytes
            {
                self.work.links.insert(id);
            }
            self.links.update_deadline(index);
        }
        let is_overfull = !overfull.is_empty();
        for id in overfull {
            self.remove_link(now, id, PeerError::Stalled.into(), true);
        }
        is_overfull || !self.work.links.is_empty()
    }

    /// Tells the peer and closes.
    pub(super) fn close_link(&mut self, now: Instant, id: LinkId, code: CloseCode) {
        if let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
            link.close(now, code, Duration::ZERO);
        }
        self.remove_link(now, id, CloseReason::Local(code), true);
    }

    /// The one place where a link ends: its last bytes, its stream, its event, and the next attempt.
    pub(super) fn remove_link(
        &mut self,
        now: Instant,
        id: LinkId,
        reason: CloseReason,
        stream_is_up: bool,
    ) {
        if stream_is_up && self.links.get(id).is_some() {
            if let Some(bytes) = self.links.take_output(id) {
                self.outbox.push(Action::Send { link: id, bytes });
            }
            self.outbox.push(Action::CloseLink { link: id });
        }
        let ended = self.links.remove_closed(
            now,
            id,
            &reason,
            &self.members,
            &self.limits,
            &mut self.random,
        );
        let Some((entry, is_retried)) = ended else {
            return;
        };
        let peer = entry.peer();
        self.notify_link_down(now, id, &entry, &reason);
        let wanted = peer.filter(|_| is_retried);
        let retry_at = wanted.and_then(|peer| self.links.targets.get(&peer)?.dial_at());
        self.outbox.notify(Event::LinkDown {
            link: id,
            peer,
            reason,
            retry_at,
        });
    }

    /// Acts on the deadlines of links and dials that have come.
    pub(super) fn run_link_timers(&mut self, now: Instant) {
        let due: Vec<LinkId> = self.links.due(now).collect();
        for id in due {
            self.run_link_timer(now, id);
        }
        self.dial_targets(now);
    }

    /// Dials whoever is to be dialled by now.
    pub(super) fn dial_targets(&mut self, now: Instant) {
        let due: Vec<BotId> = self.links.due_dials(now).collect();
        for peer in due {
            let link = self.links.dial(now, peer, &self.limits, &mut self.random);
            let Some(target) = self.links.targets.get_mut(&peer) else {
                continue;
            };
            target.state = DialState::Linked(link);
            let address = target.address.clone();
            self.outbox.push(Action::Dial {
                link,
                peer,
                address,
                untrusted_address: false,
            });
        }
    }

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
        let is_over = entry
            .applicant
            .as_ref()
            .is_some_and(|applicant| applicant.is_expired(now));
        let stalled = entry.send_queue.is_stalled(now, &self.limits);
        if let Some(reason) = reason.or(stalled.then_some(PeerError::Stalled.into())) {
            self.remove_link(now, id, reason, true);
        } else if is_over {
            // At the applicant's end there is no news, at the member's it has had its time.
            self.close_link(now, id, CloseCode::Timeout);
        }
    }
}

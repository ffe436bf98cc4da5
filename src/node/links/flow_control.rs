//! Sending, backpressure and the timers of links.
//!
//! No link pauses another. Messages for a slow peer wait in that link's bounded send queue, and a
//! link that stalls is closed. The node stops reading from a link only if
//! its peer exceeds the rate limit or the node's own storage lags. See rules P-9 to P-12 of the
//! [wire protocol](crate::manual::protocol).

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::{LinkContext, Links};
use crate::ids::LinkId;
use crate::macros::debug;
use crate::node::{Action, Direction};
use crate::protocol::link::{CloseCode, CloseReason, DEFAULT_IDLE_TIMEOUT, Link, PeerError};
use crate::protocol::link_table::{Lane, LinkEntry, LinkStage, RestrictedLink};
use crate::time::Instant;

impl Links {
    /// Queues a message, unless the link is gone. If it is a post of this bot, `own_post` is its
    /// sequence number, which broadcast gets back once the host has written it.
    pub(in crate::node) fn send(
        &mut self,
        now: Instant,
        link: LinkId,
        bytes: Bytes,
        own_post: Option<u64>,
    ) {
        let Some(entry) = self.table.get_mut(link) else {
            return;
        };
        for monitor in &self.monitors {
            monitor.on_message(link, entry.peer(), Direction::Outbound, &bytes);
        }
        if let Some(restricted) = &mut entry.restricted {
            restricted.sent_bytes += bytes.len();
        }
        entry.enqueue(now, bytes, own_post);
    }

    pub(in crate::node) fn send_encoded(
        &mut self,
        now: Instant,
        link: LinkId,
        encode: impl FnOnce(&mut BytesMut),
    ) {
        let mut bytes = BytesMut::new();
        encode(&mut bytes);
        self.send(now, link, bytes.freeze(), None);
    }

    /// Notes that a state machine has messages for `link`, which the router pulls later.
    pub(in crate::node) fn request_fill(&mut self, link: LinkId) {
        self.to_fill.insert(link);
    }

    pub(in crate::node) fn next_to_fill(&mut self) -> Option<LinkId> {
        self.to_fill.pop_first()
    }

    /// Returns `true` if the link can take another pulled message in `lane`. Otherwise it is
    /// filled again once that lane has drained.
    pub(in crate::node) fn has_room(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        lane: Lane,
    ) -> bool {
        let Some(entry) = self.table.get_mut(id).filter(|entry| entry.is_open()) else {
            return false;
        };

        if let Some(restricted) = &entry.restricted
            && restricted.sent_bytes > RestrictedLink::MAX_SENT_BYTES
        {
            // The peer reconnects and resumes its ledger download.
            debug!(link = ?id, "restricted link reached its send limit");
            self.close(cx, id, CloseCode::Full);
            return false;
        }

        entry.send_queue.request_room(lane)
    }

    pub(in crate::node) fn take_output(&mut self, id: LinkId) -> Option<Bytes> {
        self.table.take_output(id)
    }

    /// Returns `true` if messages were waiting for room in the send window.
    pub(in crate::node) fn handle_written(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        bytes: usize,
    ) -> bool {
        let Some(entry) = self.table.get_mut(id) else {
            return false;
        };
        // A host cannot have written more than it was given.
        let bytes = bytes.min(entry.send_queue.in_flight);
        let was_blocked = entry.handle_written(cx.now.instant, bytes);
        while let Some(post) = entry.send_queue.pop_receipt() {
            cx.machines.broadcast.handle_post_sent(post);
            entry.last_post = entry.last_post.max(Some((post, cx.now.instant)));
            entry.is_last_post_probed = false;
        }
        was_blocked
    }

    pub(in crate::node) fn probe_all(&mut self, now: Instant) {
        for id in self.table.ids_where(LinkEntry::is_open) {
            if let Some(link) = self.table.get_mut(id).and_then(LinkEntry::link_mut) {
                _ = link.probe(now);
            }
        }
    }

    /// Iterates over the links that have carried this bot's latest post, unless that is so old that
    /// they would have timed out without delivering it.
    fn carriers_of_last_post(&self, now: Instant) -> impl Iterator<Item = (LinkId, &LinkEntry)> {
        let posts = self.table.iter().filter_map(|(_, entry)| entry.last_post);
        let latest = posts.map(|(seq, _)| seq).max();
        self.table.iter().filter(move |(_, entry)| {
            entry.last_post.is_some_and(|(seq, written_at)| {
                Some(seq) == latest && now.since(written_at) < DEFAULT_IDLE_TIMEOUT
            })
        })
    }

    /// Sends a PING after this bot's latest post (L-48). A post that the host has written can wait
    /// in a socket's buffer for many seconds, and closing the socket can discard it.
    pub(in crate::node) fn probe_posts(&mut self, now: Instant) {
        // A link sends no second probe before the first is answered.
        let due = self
            .carriers_of_last_post(now)
            .filter(|(_, entry)| !entry.is_last_post_probed && has_echoed_all_pings(entry));
        for id in due.map(|(id, _)| id).collect::<Vec<_>>() {
            if let Some(entry) = self.table.get_mut(id) {
                entry.is_last_post_probed =
                    entry.link_mut().is_some_and(|it| it.probe(now).is_ok());
            }
        }
    }

    /// Returns `true` if this bot has just sent a post, and no [probe](Self::probe_posts) has shown
    /// that it has arrived.
    pub(in crate::node) fn has_posts_in_flight(&self, now: Instant) -> bool {
        let mut carriers = self.carriers_of_last_post(now).peekable();
        carriers.peek().is_some()
            && !carriers.any(|(_, entry)| entry.is_last_post_probed && has_echoed_all_pings(entry))
    }

    /// Pauses, resumes, flushes or closes each link that has changed since the previous call.
    /// Returns `true` if that has created work for the state machines.
    pub(in crate::node) fn update_flow_control(&mut self, cx: &mut LinkContext<'_>) -> bool {
        // While too many received posts wait for storage, no link is read (P-12). When that begins
        // or ends, every link has to be updated.
        let is_storage_behind = cx.machines.broadcast.is_full();
        if self.was_storage_behind != is_storage_behind {
            self.was_storage_behind = is_storage_behind;
            self.table.mark_all_dirty();
        }

        let mut overflowing = Vec::new();
        self.table.update_dirty(|link, entry| {
            // A link whose queue exceeds the hard limit must close (P-11). That changes the table,
            // so it is done after this pass.
            if entry.is_queue_overflowing() {
                overflowing.push(link);
            }

            // Stop reading from a link that is over its rate limit (P-9), and from all while
            // storage lags (P-12). A handshake brings no messages, so it may go on.
            let pause =
                entry.is_open() && (is_storage_behind || entry.rate_limited_until.is_some());
            // A pause or a backlog delays the echoes of pings, so the keepalive would time out on a
            // healthy link (L-49).
            let suspend_keepalive = pause || entry.send_queue.has_backlog();
            if let Some(link) = entry.link_mut() {
                // This fails for a link that is not open yet, and so has no keepalive.
                _ = link.set_paused(cx.now.instant, suspend_keepalive);
            }
            if pause != entry.send_queue.paused {
                entry.send_queue.paused = pause;
                cx.outbox.push(if pause {
                    Action::PauseReading { link }
                } else {
                    Action::ResumeReading { link }
                });
            }

            // One `Send` per link is enough: it takes all bytes that are there when the host polls.
            let has_output = entry.link().is_some_and(|link| link.output_len() > 0);
            if has_output && !entry.send_queue.send_pending {
                entry.send_queue.send_pending = true;
                cx.outbox.push_send(link);
            }

            // If a state machine has been waiting for room, let the router pull from it again.
            if entry.send_queue.take_awaited_room() {
                self.to_fill.insert(link);
            }
        });

        for id in &overflowing {
            self.terminate(cx, *id, PeerError::Stalled.into());
        }
        // The state machines have to react to a closed link, and to fill one that has room.
        !overflowing.is_empty() || !self.to_fill.is_empty()
    }

    pub(in crate::node) fn wake_at(&self) -> Option<Instant> {
        let overlay = self.overlay.wake_at().filter(|_| !self.is_shutting_down);
        let deadlines = [self.table.wake_at(), overlay];
        deadlines.into_iter().flatten().min()
    }

    /// Fires the timers that are due.
    pub(in crate::node) fn handle_timeout(&mut self, cx: &mut LinkContext<'_>) {
        let now = cx.now.instant;
        for id in self.table.due(now).collect::<Vec<_>>() {
            self.run_link_timer(cx, id);
        }
        self.are_targets_stale |= self.overlay.wake_at().is_some_and(|at| at <= now);
    }

    fn run_link_timer(&mut self, cx: &mut LinkContext<'_>, id: LinkId) {
        let now = cx.now.instant;
        let Some(entry) = self.table.get_mut(id) else {
            return;
        };

        // A link has one timer for all its deadlines. Find out which of them have passed. Clearing
        // `rate_limited_until` is enough to make `update_flow_control` resume reading.
        entry.rate_limited_until.take_if(|until| *until <= now);
        let is_verdict_due = entry.verdict_at.take_if(|at| *at <= now).is_some();
        let reason = match &mut entry.stage {
            LinkStage::Dialling { until } => (*until <= now).then_some(CloseReason::Unreachable),
            LinkStage::Connected(link) => {
                let reason = link.handle_timeout(now);
                if reason.is_none() {
                    // A ledger message must not queue behind a flood in the socket buffers, so
                    // broadcasts are held back for a limited time after it (P-13.4). If that time
                    // is over, they can be sent now.
                    entry.send_queue.fill_window(now, link);
                }
                reason
            }
        };
        let restricted = entry.restricted.as_ref();
        let is_expired = restricted.is_some_and(|restricted| restricted.is_expired(now));
        // P-11: a link with queued messages must keep making progress.
        let is_stalled = entry.send_queue.is_stalled(now);

        // Every reason to close the link takes precedence over a verdict, which could open it.
        if let Some(reason) = reason {
            self.terminate(cx, id, reason);
        } else if is_stalled {
            self.terminate(cx, id, PeerError::Stalled.into());
        } else if is_expired && cx.machines.is_outdated() {
            // An outdated bot closes its links with this code, to say why they end (M-68.3).
            self.close(cx, id, CloseCode::Version);
        } else if is_expired {
            // L-18, M-48: a restricted link has a fixed lifetime.
            self.close(cx, id, CloseCode::Timeout);
        } else if is_verdict_due {
            // The verdict has waited for the probe of an older link with the same peer (L-55).
            self.send_verdict(cx, id);
        }
    }
}

fn has_echoed_all_pings(entry: &LinkEntry) -> bool {
    entry.link().is_some_and(Link::has_echoed_all_pings)
}

//! Outbound links, which follow the targets of the overlay.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::{LinkContext, Links};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::node::Action;
use crate::protocol::link::{
    ChannelBinding, CloseCode, CloseReason, Link, LinkKind, PROBE_TIMEOUT,
};
use crate::protocol::link_table::{LinkEntry, LinkStage, RestrictedLink};
use crate::protocol::overlay::PeerState;

/// Time by which a redial follows the expected end of the peer's liveness probe (N-9.6).
const PROBE_MARGIN: Duration = Duration::from_millis(500);

impl Links {
    /// Tells the overlay whether `peer` can be drawn, and whether it is a target in any case.
    pub(super) fn update_candidate(&mut self, cx: &LinkContext<'_>, peer: BotId) {
        let is_member = cx.is_member(&peer) && peer != cx.machines.local_id();

        // A link across branches carries no data, so its peer must not take up one of the few
        // places for targets (M-65).
        let is_candidate = is_member && !self.has_link_across_branches(cx, peer);
        let pools = is_candidate.then(|| self.pools_of(cx, &peer));
        self.overlay
            .set_pools(cx.now.instant, peer, pools.unwrap_or_default());

        let is_pinned = is_member && cx.settings.is_pinned(&peer);
        self.overlay
            .set_pinned(peer, is_pinned || self.restricted.is_target(&peer));

        self.are_targets_stale = true;
    }

    /// Ends the backoff of `peer`, because its addresses or its standing have changed.
    pub(in crate::node) fn retry_now(&mut self, cx: &LinkContext<'_>, peer: BotId) {
        self.overlay.reset_backoff(peer, cx.now.instant);
        self.update_candidate(cx, peer);
    }

    /// Dials the targets that are due, and closes the links that this bot has dialled to former
    /// targets (N-4). Returns `false` if nothing has changed since the previous call.
    pub(in crate::node) fn follow_targets(&mut self, cx: &mut LinkContext<'_>) -> bool {
        let was_stale = core::mem::take(&mut self.are_targets_stale);
        if !was_stale || self.is_shutting_down {
            return false;
        }

        // Tell the overlay how far the most advanced link with each peer has come.
        let mut peers = BTreeMap::new();
        for (peer, state) in self.iter().filter_map(|(_, entry)| peer_state(entry)) {
            let best = peers.entry(peer).or_insert(state);
            *best = state.max(*best);
        }
        for peer in self.overlay.update(cx.now.instant, &peers) {
            self.start_dial(cx, peer);
        }

        let is_needless = |entry: &LinkEntry| {
            let is_former_target = |peer| !self.overlay.is_target(&peer);
            entry.is_open() && entry.is_member_link() && entry.dialled.is_some_and(is_former_target)
        };
        for id in self.table.ids_where(is_needless) {
            self.close(cx, id, CloseCode::NotNeeded);
        }
        true
    }

    /// Starts the backoff for the peer of `entry`, which has ended for `reason`.
    pub(super) fn plan_redial(
        &mut self,
        cx: &mut LinkContext<'_>,
        entry: &LinkEntry,
        reason: &CloseReason,
    ) {
        let now = cx.now.instant;

        // Only the end of a dial or of an open member link affects the backoff. Any other inbound
        // link says nothing about whether a dial would succeed.
        let opened_at = entry.opened_at.filter(|_| entry.is_member_link());
        let peer = match entry.dialled {
            Some(dialled) => Some(dialled),
            None if opened_at.is_some() => entry.peer(),
            None => None,
        };
        let Some(peer) = peer else {
            return;
        };
        // The overlay has to learn of the end in any case. A backoff is needed only if the peer
        // will be dialled again: it is a member or is wanted for a restricted link, and no other
        // member link with it is open.
        self.are_targets_stale = true;
        let is_wanted = cx.is_member(&peer) || self.restricted.includes(&peer);
        if !is_wanted || self.is_linked(&peer) {
            return;
        }

        // The next dial waits at least for the peer's retry-after (L-58), and for the end of any
        // penalty that this bot has imposed on it (L-61).
        let retry_after = match reason {
            CloseReason::Peer { retry_after, .. }
            | CloseReason::UnauthenticatedReject { retry_after, .. } => *retry_after,
            _ => Duration::ZERO,
        };
        let penalty = self.table.penalties.remaining(now, &peer);
        let wait = retry_after.max(penalty.unwrap_or_default());
        let open_for = opened_at.map(|at| now.since(at));
        self.overlay.handle_end(now, peer, open_for, wait);

        // The peer still holds an older link, which may be dead, and has begun to probe it. The
        // backoff must not delay the next dial beyond the end of that probe (N-9.6).
        if let CloseReason::Peer {
            code: CloseCode::AlreadyConnected,
            ..
        } = reason
        {
            let probe = PROBE_TIMEOUT + PROBE_MARGIN;
            self.overlay.handle_duplicate(now, peer, now + probe);
        }

        // A dial that has never opened affects which addresses the next one tries (N-9).
        if entry.opened_at.is_none() {
            self.note_failed_dial(peer, entry, reason);
        }
    }

    /// Creates an outbound link, and asks the host to open its stream.
    pub(super) fn start_dial(&mut self, cx: &mut LinkContext<'_>, peer: BotId) {
        let link = self
            .table
            .dial(cx.now.instant, peer, &self.limits, &mut self.random);
        let addresses = self.choose_addresses(cx, link, &peer);
        cx.outbox.push(Action::Dial {
            link,
            peer,
            addresses,
        });
    }

    /// Starts the handshake on a stream that the host has opened, if the link is still wanted.
    pub(in crate::node) fn handle_dialled(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        binding: ChannelBinding,
    ) {
        // The dial may have timed out or been abandoned meanwhile. A repeated report, or one about
        // an inbound link, is ignored too.
        let Some(entry) = self.table.get(id) else {
            return;
        };
        let (LinkStage::Dialling { .. }, Some(peer)) = (&entry.stage, entry.dialled) else {
            return;
        };

        // Ask for a restricted link if the peer may not know this bot as a member: it is the
        // inviter or a substitute for it, is the source of a checkpoint, or has refused this bot
        // (M-47). An outdated bot always asks for one, because it may share nothing but its ledger
        // (M-68.3).
        let (kind, credentials) = if self.restricted.includes(&peer) || cx.machines.is_outdated() {
            // An applicant presents the hash of its invitation's token, which earns it a slot at
            // the inviter. `None` keeps the default credentials, the random id of this run.
            let membership = cx.machines.membership.as_ref();
            let credentials = membership.map(|membership| membership.credentials_for(&peer));
            (LinkKind::Restricted, credentials)
        } else {
            (LinkKind::Member, None)
        };

        // A member link may have become needless or forbidden while the dial was in progress. A
        // restricted link needs no membership, and is never a duplicate (L-18).
        if kind == LinkKind::Member {
            if self.is_linked(&peer) {
                return self.terminate(cx, id, CloseReason::Local(CloseCode::AlreadyConnected));
            }
            // The peer or this bot has been removed (M-46).
            if !cx.is_member(&peer) {
                return self.terminate(cx, id, CloseReason::Local(CloseCode::UnknownMember));
            }
        }

        let now = cx.now.instant;
        let seed = *self.random.secret();
        let config = self.handshakes.config_with(kind, credentials);
        // A server drops a member that repeats a challenge, so the recent ones are avoided (L-24).
        let challenges = &mut self.handshakes.sent_challenges;
        let link = Link::dial_with_cache(config, now, seed, binding, peer, challenges);
        if let Some(entry) = self.table.get_mut(id) {
            entry.stage = LinkStage::Connected(link);
            entry.restricted = (kind == LinkKind::Restricted).then(|| RestrictedLink::new(now));
        }
    }
}

/// Returns the peer of a link and its state for the overlay, or `None` for an inbound link that is
/// restricted or not open yet, and so does not make a dial unnecessary.
fn peer_state(entry: &LinkEntry) -> Option<(BotId, PeerState)> {
    if entry.is_open() && entry.is_member_link() {
        return Some((entry.peer()?, PeerState::Linked));
    }
    Some((entry.dialled?, PeerState::Dialled))
}

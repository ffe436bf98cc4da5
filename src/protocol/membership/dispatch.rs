//! The messages on the links: applying those that arrive, and choosing those to send.

use alloc::vec::Vec;
use core::time::Duration;

use super::Membership;
use super::engine::Engine;
use super::events::MembershipAction;
use super::gossip;
use super::invitation::TokenHash;
use super::message::{GossipItem, JoinStatus, MembershipMessage, MembershipViolation};
use super::peer::{Peer, PeerStatus};
use super::sync;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::trace;
use crate::time::{Instant, Now, UnixMillis};
use crate::wire::Codec;

/// The minimum interval between two offers to a peer, per voter (M-36). The number of votes
/// grows with the voters, and so does the gain from offering several at once.
const OFFER_INTERVAL_PER_VOTER: Duration = Duration::from_millis(2);

impl Membership {
    /// Handles a message from the peer on `link`.
    ///
    /// # Errors
    ///
    /// Returns an error if no honest peer would send the message. The caller must close the link.
    pub fn handle_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: MembershipMessage,
    ) -> Result<(), MembershipViolation> {
        let result = self.dispatch(now, link, message);
        self.run(now);
        result
    }

    /// Applies one message to the state of its link. Responses are not built here, but when the
    /// link has room for them; see [`next_message_for`].
    fn dispatch(
        &mut self,
        now: Now,
        link: LinkId,
        message: MembershipMessage,
    ) -> Result<(), MembershipViolation> {
        let inviter = self.inviter();
        let peer = self
            .peers
            .get_mut(&link)
            .ok_or(MembershipViolation::Unexpected)?;

        match message {
            MembershipMessage::Status { tip, round, resend } => {
                let previous = peer.status.replace(PeerStatus { tip, round });
                // Block sync may have concluded that the peer is on a fork, or lacks a checkpoint
                // that this bot is fetching. With a new tip, the peer may have changed its ledger
                // or obtained that checkpoint. `reconsider` forgets both conclusions, which can
                // also make the peer reachable again.
                let is_new_tip = previous.is_none_or(|previous| previous.tip != tip);
                if is_new_tip {
                    self.is_reachable_stale = true;
                    peer.sync.reconsider();
                }

                // M-36: the peer is offered everything again after it has forgotten the earlier
                // offers. A new round only lets it accept more consensus messages.
                match &mut peer.gossip {
                    Some(gossip) if is_new_tip || resend => gossip.offer_again(),
                    Some(gossip) if previous != peer.status => gossip.handle_new_round(),
                    _ => {}
                }
                Ok(())
            }
            MembershipMessage::GetBlocks { from, anchor } => {
                // M-38: a peer may have only one block request in flight.
                match peer.sync.requested.replace((from, anchor)) {
                    None => Ok(()),
                    Some(_) => Err(MembershipViolation::Unexpected),
                }
            }
            MembershipMessage::Blocks(blocks) => self.handle_blocks(now, link, &blocks),
            MembershipMessage::Join {
                name,
                reason,
                token,
            } => {
                // JOIN is allowed only on a restricted link (M-46), and only once (M-52).
                let token = token.hash();
                // Only a member link has gossip state.
                if peer.gossip.is_some() || peer.token.replace(token).is_some() {
                    return Err(MembershipViolation::Unexpected);
                }

                // A bot that has lost its ledger can meet a peer that it had invited before. That
                // is no violation, and the peer gets its status once the ledger is back.
                if let Some(engine) = &mut self.engine {
                    engine.handle_join(now, peer.id, &token, name, reason);
                }
                Ok(())
            }
            MembershipMessage::JoinStatus(status) => {
                match &mut self.applicant {
                    Some(applicant) if inviter == Some(peer.id) => applicant.handle_status(status),
                    _ => trace!(
                        ?link,
                        "dropping join status: this bot is not applying to the peer"
                    ),
                }
                Ok(())
            }
            gossip => self.handle_gossip(now, link, gossip),
        }
    }

    /// Handles a HAVE, CREDIT, WANT or ITEMS message (M-36 to M-38).
    fn handle_gossip(
        &mut self,
        now: Now,
        link: LinkId,
        message: MembershipMessage,
    ) -> Result<(), MembershipViolation> {
        let engine = self
            .engine
            .as_mut()
            .ok_or(MembershipViolation::Unexpected)?;
        let peer = self
            .peers
            .get_mut(&link)
            .ok_or(MembershipViolation::Unexpected)?;
        // M-35: an item is meaningful only at the tip for which the peer holds it.
        let has_same_tip = peer.round_at(engine.ledger.tip()).is_some();
        let gossip = peer
            .gossip
            .as_mut()
            .ok_or(MembershipViolation::Unexpected)?;

        match message {
            MembershipMessage::Have {
                lane,
                ids,
                is_complete,
            } => {
                // M-36.5: an offer uses credit even if it is ignored, so that both ends agree on
                // the credit whatever their tips are.
                gossip.charge_offer(lane, ids.len())?;
                if has_same_tip {
                    gossip.handle_have(now.instant, lane, ids, is_complete, &engine.inventory);
                } else {
                    trace!(?link, "dropping offer for another height");
                }
            }
            MembershipMessage::Credit { lane, count } => gossip.handle_credit(lane, count)?,
            MembershipMessage::Want(ids) => gossip.handle_want(ids)?,
            MembershipMessage::Items { answered, items } => {
                // The response ends the request in any case, but items for another tip are ignored
                // (M-35). Each item must be one that was requested (M-38). Another link may have
                // supplied it in the meantime.
                let ids = gossip.handle_response(now.instant, answered)?;
                if has_same_tip {
                    for bytes in &items {
                        let item = GossipItem::decode_exact(bytes)?;
                        let id = item.id();
                        if !ids.contains(&id) {
                            return Err(MembershipViolation::Unexpected);
                        }
                        if !engine.inventory.contains(&id) {
                            engine.handle_item(now, item, &mut self.out)?;
                        }
                    }
                }

                // The link forgets the answered ids whose items were not stored. Consensus messages
                // enter the inventory only when the engine runs, so it runs first.
                self.run(now);
                let gossip = self
                    .peers
                    .get_mut(&link)
                    .and_then(|peer| peer.gossip.as_mut());
                if let (Some(gossip), Some(engine)) = (gossip, &self.engine) {
                    gossip.forget_missing(&ids, &engine.inventory);
                }
            }
            _ => return Err(MembershipViolation::Unexpected),
        }
        Ok(())
    }

    /// Returns the next message for `link`, or `None` if there is none.
    pub fn next_message(&mut self, link: LinkId) -> Option<MembershipMessage> {
        let peer = self.peers.get_mut(&link)?;
        let message = next_message_for(peer, self.engine.as_ref());
        peer.is_notified = message.is_some();
        message
    }

    /// Starts the requests and offers that are due. Returns the time at which more will be.
    pub(super) fn schedule_gossip(&mut self, now: Instant) -> Option<Instant> {
        let engine = self.engine.as_ref()?;
        let tip = engine.ledger.tip();

        let links = self
            .peers
            .values_mut()
            .filter_map(|peer| peer.gossip.as_mut());
        let retry_at = gossip::schedule_requests(now, links, &engine.inventory);

        // M-36.1: items are offered only to peers with the same tip.
        let mut waiting = self
            .peers
            .values_mut()
            .filter(|peer| peer.round_at(tip).is_some())
            .filter_map(|peer| peer.gossip.as_mut())
            .filter(|gossip| gossip.needs_offer(&engine.inventory))
            .peekable();
        if waiting.peek().is_none() {
            return retry_at;
        }

        // All links share one interval between offers, so that an offer covers several items.
        if now < self.next_offer_at {
            return Some(retry_at.map_or(self.next_offer_at, |at| at.min(self.next_offer_at)));
        }
        for gossip in waiting {
            gossip.allow_offer();
        }
        self.next_offer_at = now + OFFER_INTERVAL_PER_VOTER * engine.state().voters().len() as u32;
        retry_at
    }

    /// Recomputes the join status and ledger status to report to each peer. Then emits
    /// `HasMessages` for each link with pending output, and `Close` for each finished link.
    pub(super) fn update_peers(&mut self, wall: UnixMillis) {
        for (&link, peer) in &mut self.peers {
            if let Some(engine) = &self.engine {
                // Only a peer that has sent a JOIN on this link is told about its application.
                let join_status = peer
                    .token
                    .map(|token| join_status(wall, engine, peer.id, &token));
                if join_status != peer.join_status.map(|(status, _)| status) {
                    let is_unsent = true;
                    peer.join_status = join_status.map(|status| (status, is_unsent));
                }
                peer.visible_status = visible_status(engine, peer);

                // M-44.5: a departing voter takes a block, or its announcement, as the proof that
                // it is no longer needed.
                peer.awaits_write = engine.is_writing_block() && !engine.state().is_voter(&peer.id);
            }

            // The caller is not told again until it has fetched all messages. The link with the
            // inviter or the owner's source is not closed here, but when `update_target` releases
            // it.
            if peer.has_message() {
                if !peer.is_notified {
                    peer.is_notified = true;
                    self.out.push(MembershipAction::HasMessages(link));
                }
            } else if peer.is_finished() && self.target != Some(peer.id) && !peer.is_closing {
                peer.is_closing = true;
                self.out.push(MembershipAction::Close(link));
            }
        }
    }
}

/// Returns the state of the application of `applicant`, which has presented `token` (M-52).
fn join_status(
    wall: UnixMillis,
    engine: &Engine,
    applicant: BotId,
    token: &TokenHash,
) -> JoinStatus {
    let invitations = &engine.invitations;
    match invitations.status(wall, engine.state(), &engine.submissions, applicant) {
        JoinStatus::InvalidInvitation if invitations.is_revoked(token) => JoinStatus::Revoked,
        status => status,
    }
}

/// Returns the position up to which `peer` may read the ledger, or `None` if it may not (M-47).
fn visible_status(engine: &Engine, peer: &Peer) -> Option<PeerStatus> {
    let state = engine.state();
    let is_invited = engine.invitations.has_holder(peer.id)
        && matches!(
            peer.join_status,
            Some((JoinStatus::Pending | JoinStatus::Voting(_), _))
        );

    let tip = if state.member(&peer.id).is_some() || is_invited {
        state.tip()
    } else {
        // A former member may read up to the block that removed it, and any other key nothing.
        let removed_at = state.former_members.get(&peer.id)?.height;
        engine.ledger.checkpoint_at(removed_at)?
    };

    // A restricted link carries no consensus messages, so it is not told about new rounds.
    let round = if peer.gossip.is_some() {
        engine.driver.round()
    } else {
        0
    };
    Some(PeerStatus { tip, round })
}

/// Returns the next message for `peer`. STATUS precedes the blocks and the gossip, which depend on
/// the tip that it announces (M-35).
fn next_message_for(peer: &mut Peer, engine: Option<&Engine>) -> Option<MembershipMessage> {
    // `requests` holds this bot's JOIN and its GET_BLOCKS. They may overtake STATUS, because
    // neither depends on the announced tip: a block request names the block that it refers to.
    // JOIN must go first. If the inviter has not seen a JOIN, it closes a restricted link as soon
    // as a STATUS shows that the tips are equal.
    if let Some(request) = peer.requests.pop_front() {
        return Some(request);
    }

    // JOIN_STATUS does not refer to the tip either. It is sent once after each change (M-52).
    if let Some((status, is_unsent @ true)) = &mut peer.join_status {
        *is_unsent = false;
        return Some(MembershipMessage::JoinStatus(*status));
    }

    if peer.awaits_write {
        return None;
    }

    if peer.is_status_due()
        && let Some(PeerStatus { tip, round }) = peer.visible_status
    {
        peer.sent_status = peer.visible_status;
        let resend = core::mem::take(&mut peer.needs_resend);
        return Some(MembershipMessage::Status { tip, round, resend });
    }

    // M-44.1: every block request gets a response. It is empty if the peer may not read the ledger.
    if let Some((from, anchor)) = peer.sync.requested.take() {
        let blocks = match (engine, peer.visible_status) {
            (Some(engine), Some(visible)) => {
                sync::respond(&engine.ledger, from, anchor, visible.tip.height)
            }
            _ => Vec::new(),
        };
        return Some(MembershipMessage::Blocks(blocks));
    }

    // M-46: a removed peer gets no item, even before the caller has restricted its link.
    let engine = engine?;
    let is_member = engine.state().member(&peer.id).is_some();
    if !is_member {
        return None;
    }
    let peer_round = peer.round_at(engine.ledger.tip());
    peer.gossip
        .as_mut()?
        .next_message(&engine.inventory, peer_round)
}

//! A departing voter commits last (rule M-28.4).
//!
//! A bot that commits a block stops offering the consensus messages of that height. If the block
//! ends its own vote, its owner may switch it off at once, and for good. The other voters could
//! then lack its precommit, and would go on counting it towards their quorum. So it holds such a
//! block back until they no longer need it.
//!
//! The block is decided either way, so a peer can influence only when this bot commits it.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::block::CommittedBlock;
use super::governance;
use super::peer::Peer;
use super::state::MembershipState;
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::time::Instant;

/// How long linked voters get to fetch the departing voter's messages, which takes one round trip.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// A verified block that ends this bot's vote, and that it has yet to commit.
pub(super) struct Handover {
    pub(super) committed: CommittedBlock,
    /// The state that the block leaves.
    next: MembershipState,
    /// `true` if a peer has supplied the block, which therefore outlasts this bot.
    pub(super) is_supplied: bool,
    /// The end of the grace period, if that is running.
    pub(super) deadline: Option<Instant>,
}

impl Handover {
    /// Returns `None` unless `committed`, which follows `state`, ends the vote of the bot `local`.
    pub(super) fn of(
        state: &MembershipState,
        committed: &CommittedBlock,
        local: &BotId,
    ) -> Option<Self> {
        if !state.is_voter(local) {
            return None;
        }

        let (next, _) = governance::replay(state, &committed.block).ok()?;
        (!next.is_voter(local)).then(|| Self {
            committed: committed.clone(),
            next,
            is_supplied: false,
            deadline: None,
        })
    }

    /// Starts or cancels the grace period. Returns `true` if the block is to be committed now.
    pub(super) fn update(
        &mut self,
        now: Instant,
        state: &MembershipState,
        peers: &BTreeMap<LinkId, Peer>,
    ) -> bool {
        let members = || peers.values().filter(|peer| peer.gossip.is_some());

        if self.is_supplied && !members().any(|peer| self.is_lagging_voter(peer)) {
            return true;
        }

        // A malicious member can supply the block to this bot alone, or lie about its round. The
        // honest voters then have the grace period to decide by themselves.
        if self.is_supplied || members().any(|peer| self.may_need_certificate(state, peer)) {
            return *self.deadline.get_or_insert(now + GRACE_PERIOD) <= now;
        }

        self.deadline = None;
        false
    }

    /// Returns `true` if `peer` is a voter after the block, and has not announced that it has it.
    fn is_lagging_voter(&self, peer: &Peer) -> bool {
        let height = peer.status.map_or(0, |status| status.tip.height);
        self.next.is_voter(&peer.id) && height < self.next.tip().height
    }

    /// Returns `true` if `peer` has passed the decisive round without deciding.
    ///
    /// A malicious voter may have sent it a conflicting precommit, and it stores only the first
    /// (M-27). It then depends on block sync, which serves only committed blocks.
    fn may_need_certificate(&self, state: &MembershipState, peer: &Peer) -> bool {
        // A voter that departs in the same block is holding it back too.
        if state.is_voter(&peer.id) && !self.next.is_voter(&peer.id) {
            return false;
        }

        let certificate = self.committed.certificate.as_ref();
        peer.round_at(state.tip()) > certificate.map(|certificate| certificate.round)
    }
}

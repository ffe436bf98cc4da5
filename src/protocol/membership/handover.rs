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
use super::peer::Peer;
use super::state::MembershipState;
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
    /// `true` if a remaining voter has announced the block. It will not dial a former member, so
    /// it may never supply the block if its link is lost.
    is_announced: bool,
    /// The end of the grace period, if that is running.
    pub(super) deadline: Option<Instant>,
}

impl Handover {
    pub(super) const fn new(committed: CommittedBlock, next: MembershipState) -> Self {
        Self {
            committed,
            next,
            is_supplied: false,
            is_announced: false,
            deadline: None,
        }
    }

    /// Starts or cancels the grace period. Returns `true` if the block is to be committed now.
    pub(super) fn update(
        &mut self,
        now: Instant,
        state: &MembershipState,
        peers: &BTreeMap<LinkId, Peer>,
    ) -> bool {
        let members = || peers.values().filter(|peer| peer.gossip.is_some());
        let voters = || members().filter(|peer| self.next.is_voter(&peer.id));
        let has_block = |peer: &Peer| {
            peer.status
                .is_some_and(|status| status.tip.height > state.tip().height)
        };
        if self.is_supplied && voters().all(has_block) {
            return true;
        }

        // A malicious member can supply the block to this bot alone, or lie about its tip or round.
        // The honest voters then have the grace period to decide by themselves.
        self.is_announced |= voters().any(has_block);
        let is_needed = members().any(|peer| self.may_need_certificate(state, peer));
        if self.is_supplied || self.is_announced || is_needed {
            return *self.deadline.get_or_insert(now + GRACE_PERIOD) <= now;
        }

        self.deadline = None;
        false
    }

    /// Returns `true` if `peer` has passed the decisive round without deciding.
    ///
    /// A malicious voter may have sent it a conflicting precommit, and it stores only the first
    /// (M-27). It then depends on block sync, which serves only committed blocks.
    fn may_need_certificate(&self, state: &MembershipState, peer: &Peer) -> bool {
        // A voter that departs in the same block may have decided late, and be waiting too.
        if state.is_voter(&peer.id) && !self.next.is_voter(&peer.id) {
            return false;
        }

        let certificate = self.committed.certificate.as_ref();
        peer.round_at(state.tip()) > certificate.map(|certificate| certificate.round)
    }
}

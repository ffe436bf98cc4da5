//! The agreements with which a bid succeeds before its window has ended (C-10).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use super::contest::rank;
use super::{Agreement, Announcement, ClaimAction, ClaimMessage, Claims, TaskState};
use crate::identity::BotId;
use crate::time::Now;
use crate::util::token_bucket::Rate;

/// Above this number of online members, this bot included, bids are not answered.
const MAX_ONLINE: usize = 32;
/// How long after its first link a bot may not know yet who is online.
const DISCOVERY_TIME: Duration = Duration::from_secs(15);
/// The rate of this bot's agreements. They count towards its limit for posts (P-15), which other
/// members' bids must not use up.
pub(super) const AGREEMENT_RATE: Rate = Rate::new(200, 400);
/// As in P-15, about each KiB of an agreement costs another token.
const BIDS_PER_TOKEN: usize = 32;

impl Claims {
    /// Updates which members are online (H-11). Bids that have been sent are not affected.
    pub fn set_online(&mut self, is_online: impl Fn(&BotId) -> bool) {
        let others = self.members.iter().filter(|id| **id != self.local_id);
        let online = others.copied().filter(is_online);
        self.online = online.take(MAX_ONLINE).collect();
    }

    /// Handles an AGREE message. The caller must have verified that `from` signed it for this bot.
    pub fn handle_agreement(&mut self, now: Now, from: BotId, agreement: &Agreement) {
        self.update_clock(now);
        for &(task, bid_at) in &agreement.0 {
            self.count_agreement(task, bid_at, from);
        }
        self.send_if_due();
    }

    /// Returns the members whose agreement lets a new bid succeed, or `None` if it has to wait for
    /// the whole window.
    pub(super) fn members_to_ask(&self) -> Option<BTreeSet<BotId>> {
        let knows_members = self.now.instant.since(self.linked_since?) >= DISCOVERY_TIME;
        (knows_members && self.is_small()).then(|| self.online.clone())
    }

    /// Agrees to the bids in `message` to which this bot knows no objection.
    pub(super) fn answer_bids(&mut self, bidder: BotId, message: &ClaimMessage) {
        let now = self.now.instant;

        // Do not agree if any member holds the task or has finished it. The bidder may take that
        // member for offline, and would then win without hearing from it. Without this agreement,
        // it waits for the whole window, in which that member can object (C-10.1).
        let is_free = |task| {
            let mut known = self.table.get(now, task);
            !self.is_competing(task) && known.all(|(_, claim)| claim.state == TaskState::Bid)
        };
        // The author of a beaten bid will withdraw it. Agreeing to those too would take a number of
        // envelopes that is quadratic in the bidders (C-10.2).
        let is_best = |bid: &Announcement| {
            let own_rank = rank(bid.task, bidder, bid.bid_at);
            let mut known = self.table.get(now, bid.task);
            known.all(|(author, other)| own_rank <= rank(bid.task, author, other.bid_at))
        };
        let bids: Vec<_> = (message.0.iter())
            .filter(|bid| bid.state == TaskState::Bid && is_free(bid.task) && is_best(bid))
            .map(|bid| (bid.task, bid.bid_at))
            .collect();

        if !bids.is_empty() && self.is_small() && self.agreement_limit.try_consume(now) {
            let surcharge = bids.len() / BIDS_PER_TOKEN;
            self.agreement_limit.consume(now, surcharge as u32);
            self.outbox
                .push_back(ClaimAction::Agree(bidder, Agreement(bids)));
        }
    }

    /// Returns `true` if so few members are online that bids are answered with agreements (C-10).
    fn is_small(&self) -> bool {
        self.online.len() < MAX_ONLINE
    }
}

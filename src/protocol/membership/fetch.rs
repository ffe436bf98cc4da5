//! The beginning and end of the download of a ledger, and the link that it needs (rules M-54 and
//! M-55). `sync.rs` requests and verifies the blocks.

use alloc::string::String;

use super::Membership;
use super::engine::Engine;
use super::events::{MembershipAction, MembershipEvent};
use super::invitation::Invitation;
use super::ledger::Ledger;
use super::sync::Fetch;
use crate::time::{Instant, Now};

impl Membership {
    /// Replaces any download in progress with `fetch`.
    pub(super) fn begin_fetch(&mut self, fetch: Fetch) {
        self.fetch = Some(fetch);
        for peer in self.peers.values_mut() {
            peer.sync.reconsider();
        }
    }

    /// Ends the download of a checkpoint if block sync has reached it, or if it has timed out.
    pub(super) fn update_fetch(&mut self, now: Instant) {
        let Some(Fetch {
            checkpoint,
            deadline,
            later_version,
            ..
        }) = self.fetch
        else {
            return;
        };

        if self
            .ledger()
            .is_some_and(|ledger| ledger.contains(checkpoint))
        {
            self.out
                .notify(MembershipEvent::CheckpointAdopted(checkpoint));
            self.fetch = None;
        } else if deadline.is_some_and(|deadline| deadline <= now) {
            self.out.notify(MembershipEvent::CheckpointUnavailable {
                checkpoint,
                later_version,
            });
            self.fetch = None;
            self.source = None;
        }
    }

    /// Makes a trusted `ledger` this bot's own.
    pub(super) fn adopt(&mut self, now: Now, ledger: Ledger) {
        let checkpoint = ledger.tip();
        match &mut self.engine {
            Some(engine) => engine.adopt(now, ledger, &mut self.out),
            None => self.engine = Some(Engine::join(now, self.key.clone(), ledger, &mut self.out)),
        }

        // The peers' ledgers have only been compared with the one that was replaced.
        for peer in self.peers.values_mut() {
            peer.sync.reconsider();
        }
        self.is_reachable_stale = true;
        self.out
            .notify(MembershipEvent::CheckpointAdopted(checkpoint));
    }

    /// Asks the caller for a restricted link with the owner's source or the inviter, for as long as
    /// one is needed. The source is the bot from which the owner wants a checkpoint to be
    /// downloaded.
    pub(super) fn update_target(&mut self) {
        // The source is needed until its ledger is neither being downloaded nor waiting for the
        // owner's confirmation.
        if self.fetch.is_none() && self.staged.is_none() {
            self.source = None;
        }

        // The owner's source takes precedence over the inviter of an application in progress.
        let applicant = self
            .applicant
            .as_ref()
            .filter(|applicant| !applicant.state().is_failure());
        let invitation = applicant.map(|applicant| &applicant.application.invitation);
        let target = self
            .source
            .as_ref()
            .map(|(peer, _)| *peer)
            .or(invitation.map(Invitation::inviter));
        if self.target == target {
            return;
        }

        // The caller keeps only one such link, so the old one is released first.
        if core::mem::replace(&mut self.target, target).is_some() {
            self.out.push(MembershipAction::Release);
        }
        let addresses = match &self.source {
            Some((_, addresses)) => addresses.clone(),
            None => invitation
                .into_iter()
                .flat_map(Invitation::addresses)
                .map(String::from)
                .collect(),
        };
        if let Some(peer) = target {
            self.out.push(MembershipAction::Connect { peer, addresses });
        }
    }
}

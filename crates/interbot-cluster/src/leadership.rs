//! The messages and timers of lease renewal and of elections (G-12, G-14).
//!
//! The safety-critical decisions are made by [`Election`](super::Election).

use interbot::macros::{debug, trace};
use interbot::{BotId, LinkId};

use super::directory::{DirectoryVersion, vote_bytes};
use super::election::{Term, VoteRefusal};
use super::links::LinkPurpose;
use super::message::ClusterMessage;
use super::{AfterPersist, Cluster, Timer};

impl Cluster {
    /// Returns `true` if this bot is its cluster's elected controller, whether or not it currently
    /// holds the leader lease.
    pub(super) fn is_controller(&self) -> bool {
        self.membership
            .as_ref()
            .is_some_and(|membership| membership.election.is_controller())
    }

    /// Sets the timer for the next lease renewal, vote request or candidacy, depending on this
    /// bot's election role.
    pub(super) fn schedule_election_timer(&mut self) {
        let deadline = self.membership.as_ref().and_then(|membership| {
            let election = &membership.election;
            let directory = &membership.signed.directory;
            if election.is_controller() {
                // Members acknowledge a round only after storing a directory of this term, so wait
                // until it can be sent.
                election
                    .next_round_at()
                    .filter(|_| membership.stored.0.term == directory.version.term)
            } else if election.is_candidate() {
                Some(membership.votes_requested_at + self.config.lease / 30)
            } else {
                Some(election.campaign_at(directory.rank(&self.own_id)))
            }
        });
        self.timers.set(Timer::Election, deadline);
    }

    /// Handles the election timer: a controller renews its leader lease, a candidate repeats its
    /// vote requests, and any other member stands for election.
    pub(super) fn handle_election_timer(&mut self) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };

        if membership.election.is_controller() {
            let version = membership.signed.directory.version;
            let keys = membership.signed.directory.keys();
            if let Some(round) = membership.election.start_round(now, &keys) {
                self.send_to_members(&ClusterMessage::Renew { version, round });
                self.refresh_if_lease_held();
            }
        } else if membership.election.is_candidate()
            && now.since(membership.campaign_started_at) < self.config.lease / 3
        {
            membership.votes_requested_at = now;
            self.request_votes();
        } else {
            self.campaign();
        }
    }

    /// If this bot holds the leader lease, restarts the timeout after which it would leave the
    /// cluster for lack of a leader.
    fn refresh_if_lease_held(&mut self) {
        if self
            .membership
            .as_ref()
            .is_some_and(|membership| membership.election.has_lease(self.now.instant))
        {
            self.reset_leaderless_timer();
        }
    }

    /// Handles a RENEW message, in which the cluster's controller asks this member to extend the
    /// controller's leader lease.
    pub(super) fn handle_renew(
        &mut self,
        link: LinkId,
        peer: BotId,
        version: DirectoryVersion,
        round: u32,
    ) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        let directory_term = membership.signed.directory.version.term;
        let (term, _) = membership.election.term_and_vote();

        if version.term < directory_term {
            // The sender was replaced as controller and does not know yet.
            self.send_directory(link);
        } else if version.term < term {
            self.send(link, &ClusterMessage::StaleTerm { term });
        } else if version.term > directory_term {
            // Report our version, so that the sender responds with its newer directory.
            let ack = self.ack(0);
            self.send(link, &ack);
        } else if peer == membership.signed.directory.controller {
            membership.pending_round = Some(round);
            self.acknowledge_round();
            self.report_new_port(link);
        } else {
            debug!(%peer, "dropping RENEW from a member that is not the controller");
        }
    }

    /// Sends an ACK to the controller, which also grants the leader lease if a renewal request is
    /// pending.
    ///
    /// The ACK is delayed until a member list from the controller's election term is durable, so
    /// that a crash cannot make this bot forget both the lease grant and the term.
    pub(super) fn acknowledge_round(&mut self) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };
        let controller = membership.signed.directory.controller;
        let term = membership.signed.directory.version.term;
        if membership.stored.0.term != term || membership.convicted == Some(controller) {
            return;
        }

        let mut granted_round = 0;
        if let Some(round) = membership.pending_round.take()
            && membership.election.grant_lease(now, controller, term)
        {
            granted_round = round;
            self.reset_leaderless_timer();
        }

        let ack = self.ack(granted_round);
        self.send_to_member(&controller, &ack);
    }

    /// Handles an ACK message from another cluster member. The ACK reports which version of the
    /// member list the sender has stored and, unless `round` is 0, acknowledges that round of
    /// leader lease renewal.
    pub(super) fn handle_ack(
        &mut self,
        link: LinkId,
        peer: BotId,
        version: DirectoryVersion,
        digest: [u8; 8],
        round: u32,
    ) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };
        let Some(last_seen) = membership.last_seen.get_mut(&peer) else {
            debug!(%peer, "dropping ACK from a non-member");
            return;
        };

        *last_seen = (now, version);
        if round > 0 {
            let keys = membership.signed.directory.keys();
            membership.election.handle_ack(peer, round, &keys);
        }

        // G-17: if the digests differ for one version, the peer can build an equivocation proof
        // from our directory.
        let (stored, own_digest) = membership.stored;
        if version < stored || (version == stored && digest != own_digest) {
            self.send_directory(link);
        } else if version > stored && round > 0 {
            // Report our version, so that the peer responds with its newer directory.
            let ack = self.ack(0);
            self.send(link, &ack);
        }

        self.refresh_if_lease_held();
    }

    /// Becomes a candidate in the next election term, unless this bot has granted another bot a
    /// leader lease that has not expired yet.
    fn campaign(&mut self) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };
        if membership.election.campaign(now).is_some() {
            membership.campaign_started_at = now;
            membership.votes_requested_at = now;
            membership.votes.clear();
            self.persist_membership(AfterPersist::RequestVotes);
        }
    }

    /// Sends REQUEST_VOTE to all linked members that have not voted for this bot.
    pub(super) fn request_votes(&mut self) {
        for (link, peer) in self.links_of(LinkPurpose::Member) {
            self.request_vote(link, &peer);
        }
    }

    fn request_vote(&mut self, link: LinkId, peer: &BotId) {
        let Some(membership) = self
            .membership
            .as_ref()
            .filter(|membership| membership.election.is_candidate())
        else {
            return;
        };
        if !membership.votes.contains_key(peer) {
            let term = membership.election.term_and_vote().0;
            let version = membership.stored.0;
            self.send(link, &ClusterMessage::RequestVote { term, version });
        }
    }

    /// Sends the first message on a new link to a cluster member: a vote request, a list of
    /// controllers or an ACK, depending on the roles of the two bots.
    pub(super) fn handle_member_link_up(&mut self, link: LinkId, peer: BotId) {
        let Some(membership) = &self.membership else {
            return;
        };
        let directory = &membership.signed.directory;
        if membership.election.is_candidate() {
            self.request_vote(link, &peer);
        } else if self.is_controller() && directory.backup == Some(peer) {
            self.send_controllers(link);
        } else if directory.is_controller_or_backup(&peer) {
            let ack = self.ack(0);
            self.send(link, &ack);
        }
    }

    /// Handles a candidate's REQUEST_VOTE by voting, refusing or ignoring it (G-14).
    pub(super) fn handle_request_vote(
        &mut self,
        link: LinkId,
        peer: BotId,
        term: Term,
        version: DirectoryVersion,
    ) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };
        let directory = &membership.signed.directory;
        if directory.get(&peer).is_none() || membership.convicted == Some(peer) {
            debug!(%peer, "dropping REQUEST_VOTE from a non-member or a convicted controller");
            return;
        }

        if version < membership.stored.0 {
            // Raft's election restriction: a candidate must have every committed directory. It asks
            // again after receiving ours.
            return self.send_directory(link);
        }

        // Other members may campaign only after the backup has had its chance.
        let has_priority = directory.is_controller_or_backup(&peer);
        let already_voted = membership.election.term_and_vote() == (term, Some(peer));
        if !has_priority && !already_voted && now < membership.election.campaign_at(1) {
            debug!(%peer, "dropping REQUEST_VOTE while the backup has priority");
            return;
        }

        match membership.election.grant_vote(now, peer, term) {
            Ok(()) => self.persist_membership(AfterPersist::SendVote(link, term, peer)),
            Err(VoteRefusal::StaleTerm(term)) => {
                self.send(link, &ClusterMessage::StaleTerm { term })
            }
            Err(VoteRefusal::LeaseGranted) => {
                trace!(%peer, "dropping REQUEST_VOTE during a lease grant")
            }
        }
    }

    /// Signs and sends this bot's election vote, once the vote has been persisted.
    pub(super) fn send_vote(&mut self, link: LinkId, term: Term, candidate: &BotId) {
        let Some(membership) = &self.membership else {
            return;
        };
        let signature = self.sign(
            "vote",
            &vote_bytes(&membership.signed.directory.cluster, term, candidate),
        );
        self.send(link, &ClusterMessage::Vote { term, signature });
    }

    /// Handles an election vote for this bot. Once a majority has voted, this bot becomes the
    /// cluster's controller, and publishes a member list that includes the signed votes as proof.
    pub(super) fn handle_vote(&mut self, peer: BotId, term: Term, signature: [u8; 64]) {
        let now = self.now.instant;
        let own_id = self.own_id;
        let Some(membership) = &self.membership else {
            return;
        };

        let is_requested =
            membership.election.is_candidate() && membership.election.term_and_vote().0 == term;
        if !is_requested {
            trace!(%peer, "dropping VOTE for a campaign that has ended");
            return;
        }
        let signed_bytes = vote_bytes(&membership.signed.directory.cluster, term, &own_id);
        if !self.verify(&peer, "vote", &signed_bytes, &signature) {
            debug!(%peer, "dropping VOTE with an invalid signature");
            return;
        }

        let own_vote = self.sign("vote", &signed_bytes);
        let Some(membership) = &mut self.membership else {
            return;
        };
        membership
            .votes
            .extend([(own_id, own_vote), (peer, signature)]);
        let keys = membership.signed.directory.keys();
        if !membership.election.handle_vote(now, peer, term, &keys) {
            return;
        }

        // This bot has won. The first directory of its term carries the votes, without which the
        // members would not adopt it.
        let mut next = membership.signed.directory.clone();
        next.controller = own_id;
        next.version = DirectoryVersion { term, index: 0 };
        // G-14: the new backup is the oldest member among the voters.
        next.backup = keys
            .into_iter()
            .find(|key| *key != own_id && membership.votes.contains_key(key));
        // Members may have been replaced during the campaign, and their votes would not all fit.
        let votes = membership
            .votes
            .iter()
            .filter(|(key, _)| next.get(key).is_some())
            .map(|(key, signature)| (*key, *signature))
            .collect();

        // G-16: measure the members' inactivity from the start of this term.
        for last_seen in membership.last_seen.values_mut() {
            *last_seen = (now, DirectoryVersion::default());
        }

        // This bot may have moved since an earlier term as the controller.
        membership.observed_address = None;
        self.publish_directory(next, votes);
    }

    /// Handles a STALE_TERM message, which reports that a member has reached the election term
    /// `term`. If this bot is the controller or a candidate and is not already past that term, it
    /// stands for election again in a later term, subject to a rate limit.
    pub(super) fn handle_stale_term(&mut self, term: Term) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };

        let election = &mut membership.election;
        let is_leading = election.is_controller() || election.is_candidate();
        // G-14: rate limit campaigns, so that one member cannot force continuous elections.
        let min_interval = if election.has_lease(now) {
            election.lease().grant
        } else {
            self.config.lease / 6
        };

        if is_leading
            && now.since(membership.campaign_started_at) >= min_interval
            && term >= election.term_and_vote().0
            && election.observe_term(term)
        {
            self.campaign();
        } else {
            trace!(term = term.0, "ignoring STALE_TERM");
        }
    }
}

//! The controller's lease, and how another takes its place.

use super::directory::{DirectoryVersion, vote_bytes};
use super::election::{Term, VoteRefusal};
use super::links::LinkPurpose;
use super::message::ClusterMessage;
use super::{AfterPersist, Cluster, Timer};
use interbot::BotId;
use interbot::LinkId;

impl Cluster {
    /// Whether this bot was elected to lead its cluster.
    pub(super) fn is_controller(&self) -> bool {
        self.membership
            .as_ref()
            .is_some_and(|membership| membership.election.is_controller())
    }

    /// Sets when this bot is to do something about who leads.
    pub(super) fn schedule_election_timer(&mut self) {
        let deadline = self.membership.as_ref().and_then(|membership| {
            let (election, directory) = (&membership.election, &membership.signed.directory);
            if election.is_controller() {
                // Nobody answers who has not its first directory.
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

    /// It is time for the next round, for the votes that are missing, or to stand.
    pub(super) fn handle_election_timer(&mut self) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };
        if membership.election.is_controller() {
            let (version, keys) = (
                membership.signed.directory.version,
                membership.signed.directory.keys(),
            );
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

    /// A controller with a lease is led by itself.
    fn refresh_if_lease_held(&mut self) {
        if self
            .membership
            .as_ref()
            .is_some_and(|membership| membership.election.has_lease(self.now.instant))
        {
            self.reset_leaderless_timer();
        }
    }

    // ---- the lease ----

    /// The controller asks this bot to keep to it.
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
        let (directory_term, (term, _)) = (
            membership.signed.directory.version.term,
            membership.election.term_and_vote(),
        );
        if version.term < directory_term {
            // It was replaced, and does not know.
            self.send_directory(link);
        } else if version.term < term {
            self.send(link, &ClusterMessage::StaleTerm { term });
        } else if version.term > directory_term {
            // Whoever lacks the directory says what it has.
            let ack = self.ack(0);
            self.send(link, &ack);
        } else if peer == membership.signed.directory.controller {
            membership.pending_round = Some(round);
            self.acknowledge_round();
        }
    }

    /// Answers the controller's round, once its directory is durable: a promise must not be forgotten together with the term.
    pub(super) fn acknowledge_round(&mut self) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };
        let (controller, term) = (
            membership.signed.directory.controller,
            membership.signed.directory.version.term,
        );
        if membership.stored.0.term != term || membership.convicted == Some(controller) {
            return;
        }
        let round = membership
            .pending_round
            .take()
            .filter(|_| membership.election.grant_lease(now, controller, term));
        if round.is_some() {
            self.reset_leaderless_timer();
        }
        let ack = self.ack(round.unwrap_or(0));
        self.send_to_member(&controller, &ack);
    }

    /// A member says which directory it has, and perhaps that it keeps to this bot.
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
            return;
        };
        *last_seen = (now, version);
        if round > 0 {
            let keys = membership.signed.directory.keys();
            membership.election.handle_ack(peer, round, &keys);
        }
        // Of two different ones of one edition the other end makes a proof.
        let (stored, own_digest) = membership.stored;
        if version < stored || version == stored && digest != own_digest {
            self.send_directory(link);
        } else if version > stored && round > 0 {
            // The other end sends what this one lacks.
            let ack = self.ack(0);
            self.send(link, &ack);
        }
        self.refresh_if_lease_held();
    }

    // ---- elections ----

    /// Wants to lead, as nobody does.
    fn campaign(&mut self) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };
        if membership.election.campaign(now).is_some() {
            (
                membership.campaign_started_at,
                membership.votes_requested_at,
            ) = (now, now);
            membership.votes.clear();
            self.persist_membership(AfterPersist::RequestVotes);
        }
    }

    /// Asks those who have not voted for this bot.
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
            let (term, version) = (membership.election.term_and_vote().0, membership.stored.0);
            self.send(link, &ClusterMessage::RequestVote { term, version });
        }
    }

    /// A link with a member is open.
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

    /// Somebody wants to lead.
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
            return;
        }
        if version < membership.stored.0 {
            // Nothing that a majority stored is lost: it asks again when it has this.
            return self.send_directory(link);
        }
        // Others have a claim only once the backup has had its time.
        let has_priority = directory.is_controller_or_backup(&peer);
        let already_voted = membership.election.term_and_vote() == (term, Some(peer));
        if !has_priority && !already_voted && now < membership.election.campaign_at(1) {
            return;
        }
        match membership.election.grant_vote(now, peer, term) {
            Ok(()) => self.persist_membership(AfterPersist::SendVote(link, term, peer)),
            Err(VoteRefusal::StaleTerm(term)) => {
                self.send(link, &ClusterMessage::StaleTerm { term })
            }
            Err(VoteRefusal::LeaseGranted) => {}
        }
    }

    /// A vote is durable, and leaves.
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

    /// Somebody votes for this bot; with a majority it leads, and shows it with its first directory.
    pub(super) fn handle_vote(&mut self, peer: BotId, term: Term, signature: [u8; 64]) {
        let (now, own_id) = (self.now.instant, self.own_id);
        let Some(membership) = &self.membership else {
            return;
        };
        let is_requested =
            membership.election.is_candidate() && membership.election.term_and_vote().0 == term;
        let signed_bytes = vote_bytes(&membership.signed.directory.cluster, term, &own_id);
        if !is_requested || !self.verify(&peer, "vote", &signed_bytes, &signature) {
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
        let mut next = membership.signed.directory.clone();
        (next.controller, next.version) = (own_id, DirectoryVersion { term, index: 0 });
        next.backup = keys
            .into_iter()
            .find(|key| *key != own_id && membership.votes.contains_key(key));
        let votes = membership
            .votes
            .iter()
            .map(|(key, signature)| (*key, *signature))
            .collect();
        // Silence counts from now on.
        membership
            .last_seen
            .values_mut()
            .for_each(|last_seen| *last_seen = (now, DirectoryVersion::default()));
        self.publish_directory(next, votes);
    }

    /// Somebody knows a later term than the one in which this bot leads or stands: it stands in one after that.
    pub(super) fn handle_stale_term(&mut self, term: Term) {
        let now = self.now.instant;
        let Some(membership) = &mut self.membership else {
            return;
        };
        let election = &mut membership.election;
        let is_leading = election.is_controller() || election.is_candidate();
        // One member alone does not make a controller stand again and again.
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
        }
    }
}

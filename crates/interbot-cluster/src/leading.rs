//! The controller's lease, and how another takes its place.

use super::directory::{Edition, vote_bytes};
use super::links::LinkErrand;
use super::message::ClusterMessage;
use super::succession::{NoVote, Term};
use super::{Cluster, SeatWrite, Timer};
use interbot::BotId;
use interbot::LinkId;

impl Cluster {
    /// Whether this bot was elected to lead its cluster.
    pub(super) fn leads(&self) -> bool {
        self.seat
            .as_ref()
            .is_some_and(|seat| seat.succession.is_controller())
    }

    /// Sets when this bot is to do something about who leads.
    pub(super) fn plan(&mut self) {
        let at = self.seat.as_ref().and_then(|seat| {
            let (succession, directory) = (&seat.succession, &seat.list.directory);
            if succession.is_controller() {
                // Nobody answers who has not its first directory.
                succession
                    .renews_at()
                    .filter(|_| seat.stored.0.term == directory.edition.term)
            } else if succession.is_candidate() {
                Some(seat.asked_at + self.config.lease / 30)
            } else {
                Some(succession.stands_at(directory.rank(&self.own)))
            }
        });
        self.timers.set(Timer::Lead, at);
    }

    /// It is time for the next round, for the votes that are missing, or to stand.
    pub(super) fn take_turn(&mut self) {
        let now = self.now.instant;
        let Some(seat) = &mut self.seat else { return };
        if seat.succession.is_controller() {
            let (edition, keys) = (seat.list.directory.edition, seat.list.directory.keys());
            if let Some(round) = seat.succession.renew(now, &keys) {
                self.tell_members(&ClusterMessage::Renew { edition, round });
                self.feel_lease();
            }
        } else if seat.succession.is_candidate() && now.since(seat.stood_at) < self.config.lease / 3
        {
            seat.asked_at = now;
            self.ask_votes();
        } else {
            self.stand();
        }
    }

    /// A controller with a lease is led by itself.
    fn feel_lease(&mut self) {
        if self
            .seat
            .as_ref()
            .is_some_and(|seat| seat.succession.has_lease(self.now.instant))
        {
            self.is_led();
        }
    }

    // ---- the lease ----

    /// The controller asks this bot to keep to it.
    pub(super) fn take_renewal(&mut self, link: LinkId, peer: BotId, edition: Edition, round: u32) {
        let Some(seat) = &mut self.seat else { return };
        let (known, (term, _)) = (seat.list.directory.edition.term, seat.succession.vote());
        if edition.term < known {
            // It was replaced, and does not know.
            self.show_directory(link);
        } else if edition.term < term {
            self.send(link, &ClusterMessage::Later { term });
        } else if edition.term > known {
            // Whoever lacks the directory says what it has.
            let held = self.held(0);
            self.send(link, &held);
        } else if peer == seat.list.directory.controller {
            seat.round = Some(round);
            self.answer_round();
        }
    }

    /// Answers the controller's round, once its directory is durable: a promise must not be forgotten together with the term.
    pub(super) fn answer_round(&mut self) {
        let now = self.now.instant;
        let Some(seat) = &mut self.seat else { return };
        let (controller, term) = (
            seat.list.directory.controller,
            seat.list.directory.edition.term,
        );
        if seat.stored.0.term != term || seat.liar == Some(controller) {
            return;
        }
        let round = seat
            .round
            .take()
            .filter(|_| seat.succession.keep_to(now, controller, term));
        if round.is_some() {
            self.is_led();
        }
        let held = self.held(round.unwrap_or(0));
        self.tell_member(&controller, &held);
    }

    /// A member says which directory it has, and perhaps that it keeps to this bot.
    pub(super) fn take_held(
        &mut self,
        link: LinkId,
        peer: BotId,
        edition: Edition,
        digest: [u8; 8],
        round: u32,
    ) {
        let now = self.now.instant;
        let Some(seat) = &mut self.seat else { return };
        let Some(heard) = seat.heard.get_mut(&peer) else {
            return;
        };
        *heard = (now, edition);
        if round > 0 {
            let keys = seat.list.directory.keys();
            seat.succession.hear_answer(peer, round, &keys);
        }
        // Of two different ones of one edition the other end makes a proof.
        let (stored, own) = seat.stored;
        if edition < stored || edition == stored && digest != own {
            self.show_directory(link);
        } else if edition > stored && round > 0 {
            // The other end sends what this one lacks.
            let held = self.held(0);
            self.send(link, &held);
        }
        self.feel_lease();
    }

    // ---- elections ----

    /// Wants to lead, as nobody does.
    fn stand(&mut self) {
        let now = self.now.instant;
        let Some(seat) = &mut self.seat else { return };
        if seat.succession.stand(now).is_some() {
            (seat.stood_at, seat.asked_at) = (now, now);
            seat.votes.clear();
            self.store_seat(SeatWrite::Stand);
        }
    }

    /// Asks those who have not voted for this bot.
    pub(super) fn ask_votes(&mut self) {
        for (link, peer) in self.links_of(LinkErrand::Member) {
            self.ask_vote(link, &peer);
        }
    }

    fn ask_vote(&mut self, link: LinkId, peer: &BotId) {
        let Some(seat) = self
            .seat
            .as_ref()
            .filter(|seat| seat.succession.is_candidate())
        else {
            return;
        };
        if !seat.votes.contains_key(peer) {
            let (term, edition) = (seat.succession.vote().0, seat.stored.0);
            self.send(link, &ClusterMessage::Stand { term, edition });
        }
    }

    /// A link with a member is open.
    pub(super) fn greet_member(&mut self, link: LinkId, peer: BotId) {
        let Some(seat) = &self.seat else { return };
        let directory = &seat.list.directory;
        if seat.succession.is_candidate() {
            self.ask_vote(link, &peer);
        } else if self.leads() && directory.backup == Some(peer) {
            self.name_controllers(link);
        } else if directory.is_head(&peer) {
            let held = self.held(0);
            self.send(link, &held);
        }
    }

    /// Somebody wants to lead.
    pub(super) fn take_candidate(
        &mut self,
        link: LinkId,
        peer: BotId,
        term: Term,
        edition: Edition,
    ) {
        let now = self.now.instant;
        let Some(seat) = &mut self.seat else { return };
        let directory = &seat.list.directory;
        if directory.get(&peer).is_none() || seat.liar == Some(peer) {
            return;
        }
        if edition < seat.stored.0 {
            // Nothing that a majority stored is lost: it asks again when it has this.
            return self.show_directory(link);
        }
        // Others have a claim only once the backup has had its time.
        let is_next = directory.is_head(&peer);
        let is_chosen = seat.succession.vote() == (term, Some(peer));
        if !is_next && !is_chosen && now < seat.succession.stands_at(1) {
            return;
        }
        match seat.succession.give_vote(now, peer, term) {
            Ok(()) => self.store_seat(SeatWrite::Vote(link, term, peer)),
            Err(NoVote::Later(term)) => self.send(link, &ClusterMessage::Later { term }),
            Err(NoVote::Promised) => {}
        }
    }

    /// A vote is durable, and leaves.
    pub(super) fn give_vote(&mut self, link: LinkId, term: Term, candidate: &BotId) {
        let Some(seat) = &self.seat else { return };
        let signature = self.sign(
            "vote",
            &vote_bytes(&seat.list.directory.cluster, term, candidate),
        );
        self.send(link, &ClusterMessage::Vote { term, signature });
    }

    /// Somebody votes for this bot; with a majority it leads, and shows it with its first directory.
    pub(super) fn take_vote(&mut self, peer: BotId, term: Term, signature: [u8; 64]) {
        let (now, own) = (self.now.instant, self.own);
        let Some(seat) = &self.seat else { return };
        let is_asked = seat.succession.is_candidate() && seat.succession.vote().0 == term;
        let text = vote_bytes(&seat.list.directory.cluster, term, &own);
        if !is_asked || !self.is_signed(&peer, "vote", &text, &signature) {
            return;
        }
        let own_vote = self.sign("vote", &text);
        let Some(seat) = &mut self.seat else { return };
        seat.votes.extend([(own, own_vote), (peer, signature)]);
        let keys = seat.list.directory.keys();
        if !seat.succession.hear_vote(now, peer, term, &keys) {
            return;
        }
        let mut next = seat.list.directory.clone();
        (next.controller, next.edition) = (own, Edition { term, index: 0 });
        next.backup = keys
            .into_iter()
            .find(|key| *key != own && seat.votes.contains_key(key));
        let votes = seat
            .votes
            .iter()
            .map(|(key, signature)| (*key, *signature))
            .collect();
        // Silence counts from now on.
        seat.heard
            .values_mut()
            .for_each(|heard| *heard = (now, Edition::default()));
        self.publish(next, votes);
    }

    /// Somebody knows a later term than the one in which this bot leads or stands: it stands in one after that.
    pub(super) fn take_later(&mut self, term: Term) {
        let now = self.now.instant;
        let Some(seat) = &mut self.seat else { return };
        let succession = &mut seat.succession;
        let may = succession.is_controller() || succession.is_candidate();
        // One member alone does not make a controller stand again and again.
        let pause = if succession.has_lease(now) {
            succession.lease().promise
        } else {
            self.config.lease / 6
        };
        if may
            && now.since(seat.stood_at) >= pause
            && term >= succession.vote().0
            && succession.learn(term)
        {
            self.stand();
        }
    }
}

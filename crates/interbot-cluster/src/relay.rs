//! The relay, a bootstrap server that refers joining bots (applicants) to clusters with room for
//! them (G-4).
//!
//! The relay is untrusted and certifies nothing. Section 2 of the specification lists what a
//! Byzantine relay can do.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use interbot::link::CloseCode;
use interbot::macros::debug;
use interbot::{BotId, LinkId};

use super::directory::ClusterMember;
use super::links::LinkPurpose;
use super::message::{Applicant, ClusterMessage, MAX_LISTED_CONTROLLERS};
use super::{Cluster, Timer};

/// How long the bootstrap relay waits for the cluster controllers to report whether they have room
/// for a joining bot.
const AVAILABILITY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the relay repeats CONTROLLERS. A call lasts twice as long, so one that is made just
/// after an outage still succeeds.
const CONTROLLERS_INTERVAL: Duration = Duration::from_secs(30);

/// A join request for which the relay is asking the controllers whether their clusters have room.
pub(super) struct PendingJoin {
    link: LinkId,
    applicant: ClusterMember,
    /// The position of this request among all that the relay has forwarded.
    number: u64,
    /// How many controllers have not yet reported whether their clusters have room. A set of them
    /// would take memory for each pair of an applicant and a controller.
    awaited: usize,
    /// The cluster to which the joining bot will be referred, as its controller and the members to
    /// dial. It is chosen by reservoir sampling among the clusters that have reported free capacity
    /// so far.
    chosen: Option<(BotId, Vec<ClusterMember>)>,
    referrals: u64,
}

impl Cluster {
    /// Handles a new bot's JOIN request at the bootstrap relay, by asking all linked controllers
    /// whether their clusters have room (AVAILABILITY).
    pub(super) fn handle_join(&mut self, link: LinkId, port: u16, name: String, nonce: [u8; 16]) {
        let Some(link_state) = self
            .links
            .get(&link)
            .filter(|link_state| !self.pending_joins.contains_key(&link_state.peer))
        else {
            debug!(?link, "dropping repeated JOIN");
            return;
        };

        // G-4: use the observed IP address, so that an applicant cannot claim another.
        let key = link_state.peer;
        let address = SocketAddr::new(link_state.address.ip().to_canonical(), port);
        let applicant = ClusterMember { key, address, name };

        let controllers = self.links_of(LinkPurpose::Controller);
        let request = ClusterMessage::Availability(Applicant {
            member: applicant.clone(),
            nonce,
        })
        .encode();
        for (controller, _) in &controllers {
            self.send_bytes(*controller, request.clone());
        }

        self.last_join += 1;
        self.pending_joins.insert(
            key,
            PendingJoin {
                link,
                applicant,
                number: self.last_join,
                awaited: controllers.len(),
                chosen: None,
                referrals: 0,
            },
        );
        self.timers.set(
            Timer::PendingJoin(key),
            Some(self.now.instant + AVAILABILITY_TIMEOUT),
        );

        // If no controller is linked, there is nothing to wait for.
        self.finish_join(key, false);
    }

    /// Handles a controller's response to the relay's query whether its cluster has room for an
    /// applicant.
    pub(super) fn handle_controller_referral(
        &mut self,
        from: LinkId,
        controller: BotId,
        key: BotId,
        entry_points: Vec<ClusterMember>,
    ) {
        let Some(link_state) = self.links.get_mut(&from) else {
            return;
        };

        // G-4: a controller responds in the order of the requests, so it is counted at most once.
        let Some(pending) = self
            .pending_joins
            .get_mut(&key)
            .filter(|pending| pending.number > link_state.answered_join)
        else {
            debug!(%controller, "dropping late or unsolicited REFERRAL");
            return;
        };

        link_state.answered_join = pending.number;
        pending.awaited -= 1;
        if !entry_points.is_empty() {
            // Replacing the choice with probability 1/n gives all n clusters the same chance.
            pending.referrals += 1;
            if self.random.below(pending.referrals) == 0 {
                pending.chosen = Some((controller, entry_points));
            }
        }
        self.finish_join(key, false);
    }

    /// Tells a joining bot which cluster to enter (REFERRAL), once all controllers have reported
    /// whether they have room or the wait for them has timed out.
    pub(super) fn finish_join(&mut self, key: BotId, timed_out: bool) {
        let pending = self.pending_joins.get(&key);
        let is_due = pending.is_some_and(|pending| timed_out || pending.awaited == 0);
        if !is_due {
            return;
        }

        let Some(PendingJoin {
            link,
            applicant,
            chosen,
            ..
        }) = self.pending_joins.remove(&key)
        else {
            return;
        };

        self.timers.set(Timer::PendingJoin(key), None);
        let (controller, entry_points) = chosen.unwrap_or((self.own_id, Vec::new()));
        self.send(
            link,
            &ClusterMessage::Referral {
                applicant,
                controller,
                entry_points,
            },
        );
        self.close(link, CloseCode::GoingAway);
    }

    /// Tells the controller on `link` at which address the relay sees it. Its members cannot,
    /// because they dial the address in the directory (G-29).
    pub(super) fn send_observed_address(&mut self, link: LinkId) {
        let Some((_, applicant)) = self.linked_controllers().find(|(other, _)| *other == link)
        else {
            return;
        };
        let referral = ClusterMessage::Referral {
            applicant,
            controller: self.own_id,
            entry_points: Vec::new(),
        };
        self.send(link, &referral);
    }

    /// Sends the peer on the link `to` the keys and addresses of a random sample of the other
    /// cluster controllers that this bot is linked to.
    pub(super) fn send_controllers(&mut self, to: LinkId) {
        let others = self.linked_controllers().filter(|(link, _)| *link != to);
        let mut known: Vec<_> = others.map(|(_, controller)| controller).collect();

        self.random
            .retain_sample(&mut known, MAX_LISTED_CONTROLLERS);
        self.send(to, &ClusterMessage::Controllers(known));
    }

    /// Sends each controller those that follow it on the ring of their ids. Each links to its
    /// successor, which connects them all, whatever links an outage has left (G-20).
    pub(super) fn send_successors(&mut self) {
        let mut ring: Vec<_> = self.linked_controllers().collect();
        ring.sort_by_key(|(_, controller)| controller.key);

        for (index, (link, _)) in ring.iter().enumerate() {
            let successors = ring[index + 1..]
                .iter()
                .chain(&ring[..index])
                .take(MAX_LISTED_CONTROLLERS)
                .map(|(_, controller)| controller.clone());
            self.send(*link, &ClusterMessage::Controllers(successors.collect()));
        }
    }

    /// Keeps the timer for [`Self::send_successors`] running while the relay has links.
    pub(super) fn schedule_successors(&mut self) {
        if !self.links.is_empty() && self.timers.get(Timer::Successors).is_none() {
            let due = self.now.instant + CONTROLLERS_INTERVAL;
            self.timers.set(Timer::Successors, Some(due));
        }
    }

    fn linked_controllers(&self) -> impl Iterator<Item = (LinkId, ClusterMember)> {
        self.links
            .iter()
            .filter(|(_, state)| state.is_open && state.purpose == LinkPurpose::Controller)
            .map(|(link, state)| {
                let controller = ClusterMember {
                    key: state.peer,
                    address: state.address,
                    name: String::new(),
                };
                (*link, controller)
            })
    }
}

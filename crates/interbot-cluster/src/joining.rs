//! How a newcomer gets into a cluster: it asks the relay, the relay asks the controllers, a controller tells its members whom to expect, and
//! one of those lets the newcomer in.

use alloc::vec::Vec;
use core::time::Duration;

use super::directory::{
    ClusterId, ClusterMember, Directory, Edition, MAX_CLUSTER, SignedDirectory,
};
use super::events::{ClusterError, ClusterEvent};
use super::links::{LinkErrand, MAX_NEIGHBOURS};
use super::message::{ClusterMessage, MAX_ENTRANCES, Newcomer};
use super::succession::Term;
use super::{Cluster, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::Now;
use interbot::protocol::link::Code;

/// How long a newcomer is expected.
const EXPECTED: Duration = Duration::from_secs(60);
/// Newcomers expected at a time.
const MAX_EXPECTED: usize = 64;

/// How far a bot without a cluster came.
pub(super) enum PlaceSearch {
    /// It does not look for any.
    Idle,
    /// It asks the relay, now or later.
    Relay,
    /// No cluster had room.
    Refused,
    /// One of these will let it into the cluster that this one leads.
    Entering {
        controller: BotId,
        entrances: Vec<ClusterMember>,
    },
}

/// What a newcomer signs that has come.
fn arrival(nonce: &[u8; 16], controller: &BotId, newcomer: &BotId) -> Vec<u8> {
    [&nonce[..], controller.as_bytes(), newcomer.as_bytes()].concat()
}

impl Cluster {
    // ---- a newcomer ----

    /// Asks the relay for a place in a cluster, until there is one or [`ClusterEvent::NoRoom`] says that there is none. A bot that has a
    /// place keeps it.
    pub fn join(&mut self, now: Now) {
        self.tell_time(now);
        if self.seat.is_none()
            && !self.is_relay()
            && !matches!(self.search, PlaceSearch::Entering { .. })
        {
            self.search = PlaceSearch::Relay;
        }
        self.settle();
    }

    /// Opens a cluster with this bot as its controller, after [`ClusterEvent::NoRoom`]. A relay that has just started knows of no room yet:
    /// [`join`](Self::join) once more some seconds later, before there are too many clusters.
    ///
    /// # Errors
    /// [`ClusterError::NotRefused`].
    pub fn found(&mut self, now: Now) -> Result<ClusterId, ClusterError> {
        self.tell_time(now);
        let address = self
            .address
            .filter(|_| matches!(self.search, PlaceSearch::Refused) && self.seat.is_none());
        let founder = ClusterMember {
            key: self.own,
            address: address.ok_or(ClusterError::NotRefused)?,
            name: self.config.name.clone(),
        };
        let mut cluster = ClusterId([0; 16]);
        self.random.fill(&mut cluster.0);
        let (edition, controller) = (
            Edition {
                term: Term(1),
                index: 0,
            },
            self.own,
        );
        let directory = Directory {
            cluster,
            edition,
            controller,
            backup: None,
            members: [founder].into(),
        };
        let list =
            SignedDirectory::new(directory, Vec::new(), |bytes| self.sign("directory", bytes));
        self.sit_down(list, true);
        self.settle();
        Ok(cluster)
    }

    /// The relay says who lets this bot in.
    pub(super) fn take_entry(
        &mut self,
        link: LinkId,
        own: &ClusterMember,
        controller: BotId,
        by: Vec<ClusterMember>,
    ) {
        if own.key != self.own || self.seat.is_some() {
            return;
        }
        self.address = Some(own.address);
        self.close(link, Code::GoingAway);
        if by.is_empty() {
            self.search = PlaceSearch::Refused;
            self.notify(ClusterEvent::NoRoom);
        } else {
            self.search = PlaceSearch::Entering {
                controller,
                entrances: by,
            };
            self.next_entrance();
        }
    }

    /// Goes to the next one that lets it in; when all are gone it asks the relay again.
    pub(super) fn next_entrance(&mut self) {
        let PlaceSearch::Entering {
            controller,
            entrances,
        } = &mut self.search
        else {
            return;
        };
        if let (controller, Some(member)) = (*controller, entrances.pop()) {
            let arrival = self.arrival(&controller);
            return self.dial(member.key, member.address, LinkErrand::Entrance, &arrival);
        }
        self.search = PlaceSearch::Relay;
        if let Some((relay, _)) = self.config.relay {
            self.retry_later(relay);
        }
    }

    /// What shows that it comes to this controller's cluster.
    pub(super) fn arrival(&self, controller: &BotId) -> [u8; 64] {
        self.sign("arrival", &arrival(&self.nonce, controller, &self.own))
    }

    /// Gets the directory from who lets it in, and is a member. The controller must have signed it that has room: whoever lets it in can show
    /// no other list.
    pub(super) fn enter(&mut self, link: LinkId, list: SignedDirectory) {
        let PlaceSearch::Entering { controller, .. } = self.search else {
            return;
        };
        let directory = &list.directory;
        let Some(entry) = directory
            .get(&self.own)
            .filter(|_| directory.controller == controller)
        else {
            return;
        };
        self.address = Some(entry.address);
        // Whoever leads goes on as a member's link, and the others are left.
        match self.links.get_mut(&link) {
            Some(bond) if directory.is_head(&bond.peer) => {
                bond.errand = LinkErrand::Member;
                self.timers.set(Timer::Link(link), None);
            }
            _ => self.close(link, Code::GoingAway),
        }
        self.sit_down(list, false);
    }

    // ---- the cluster ----

    /// The relay asks a controller for room.
    pub(super) fn offer_room(&mut self, link: LinkId, newcomer: Newcomer) {
        let (now, most) = (self.now.instant, self.config.most_members.min(MAX_CLUSTER));
        let Some(seat) = &self.seat else { return };
        let directory = &seat.list.directory;
        let entry = &newcomer.entry;
        // Nobody gets a majority by one address.
        let expected = seat.expected.values().map(|it| &it.entry);
        let others = expected
            .chain(&directory.members)
            .filter(|it| it.key != entry.key);
        let near = others
            .filter(|it| self.is_near(it.address.ip(), entry.address.ip()))
            .count();
        let is_known = seat.expected.contains_key(&entry.key);
        // Places are for those who come: if all that are expected had one, whoever asks without coming would fill the cluster.
        let is_free = directory.members.len() + seat.arrivals.len() < most && near < MAX_NEIGHBOURS;
        // A member that lost its records comes again.
        let is_member = directory.get(&entry.key).is_some();
        // A weak key is a member's nowhere.
        let is_sound = BotId::from_bytes(*entry.key.as_bytes()).is_ok();
        // A liar would be put out again at once.
        let is_liar = seat.liar == Some(entry.key);
        let may_come = seat.succession.may_act(now)
            && is_sound
            && !is_liar
            && (is_free || is_known || is_member);
        let mut entrances: Vec<ClusterMember> = Vec::new();
        if may_come {
            let is_there = |it: &&ClusterMember| {
                it.key != self.own && it.key != entry.key && seat.is_heard(now, &it.key)
            };
            entrances.extend(directory.members.iter().filter(is_there).cloned());
            if entrances.is_empty() {
                entrances.extend(directory.get(&self.own).cloned());
            }
            self.random.thin(&mut entrances, MAX_ENTRANCES);
            if !is_member {
                self.expect(newcomer.clone());
                self.tell_members(&ClusterMessage::Expect(newcomer.clone()));
            }
        }
        self.send(
            link,
            &ClusterMessage::Entry {
                newcomer: newcomer.entry,
                controller: self.own,
                entrances,
            },
        );
    }

    /// Lets somebody come for a minute; of too many the one that waits longest makes room.
    pub(super) fn expect(&mut self, newcomer: Newcomer) {
        let Some(seat) = &mut self.seat else { return };
        let key = newcomer.entry.key;
        seat.expected.insert(key, newcomer);
        let until = |key: &&BotId| self.timers.get(Timer::Newcomer(**key));
        let oldest = seat
            .expected
            .keys()
            .filter(|it| **it != key)
            .min_by_key(until)
            .copied();
        if let Some(oldest) = oldest.filter(|_| seat.expected.len() > MAX_EXPECTED) {
            self.forget_newcomer(&oldest);
        }
        self.timers
            .set(Timer::Newcomer(key), Some(self.now.instant + EXPECTED));
    }

    /// Expects somebody no longer.
    pub(super) fn forget_newcomer(&mut self, key: &BotId) {
        self.timers.set(Timer::Newcomer(*key), None);
        if let Some(seat) = &mut self.seat {
            seat.expected.remove(key);
            seat.arrivals.remove(key);
        }
    }

    /// Somebody gets no place, or did not come in a minute: the controller tells the others.
    pub(super) fn miss_newcomer(&mut self, newcomer: BotId) {
        self.forget_newcomer(&newcomer);
        let waiting = self.link_with(&newcomer, LinkErrand::Newcomer);
        waiting
            .into_iter()
            .for_each(|link| self.close(link, Code::Full));
        if self.leads() {
            self.tell_members(&ClusterMessage::Status {
                newcomer,
                controller: self.own,
                signature: None,
            });
        }
    }

    /// Whether somebody who is expected signed that it came to this controller's cluster. What it signed another time counts no more.
    pub(super) fn has_come(&self, newcomer: &BotId, to: &BotId, signature: &[u8]) -> bool {
        let expected = self
            .seat
            .as_ref()
            .and_then(|seat| seat.expected.get(newcomer));
        let (Some(expected), Ok(signature)) = (expected, signature.try_into()) else {
            return false;
        };
        self.is_signed(
            newcomer,
            "arrival",
            &arrival(&expected.nonce, to, newcomer),
            signature,
        )
    }

    /// Somebody came to this bot. Its controller gives a newcomer a place; a member that lost its records gets the directory.
    pub(super) fn let_in(&mut self, link: LinkId, newcomer: BotId, signature: [u8; 64]) {
        let Some(directory) = self.directory() else {
            return;
        };
        let (controller, is_member) = (directory.controller, directory.get(&newcomer).is_some());
        let status = ClusterMessage::Status {
            newcomer,
            controller,
            signature: Some(signature),
        };
        if is_member {
            self.show_directory(link);
        } else if self.leads() {
            self.take_arrival(newcomer, signature);
        } else if !self.tell_member(&controller, &status) {
            self.close(link, Code::Full);
        }
    }

    /// A newcomer is there, and gets its place with the next directory if one is left: of many who come at once the first ones do.
    pub(super) fn take_arrival(&mut self, newcomer: BotId, signature: [u8; 64]) {
        if !self.has_come(&newcomer, &self.own, &signature) {
            return;
        }
        let most = self.config.most_members.min(MAX_CLUSTER);
        let Some(seat) = &mut self.seat else { return };
        if seat.list.directory.members.len() + seat.arrivals.len() < most
            || seat.arrivals.contains_key(&newcomer)
        {
            seat.arrivals.insert(newcomer, signature);
        } else {
            self.miss_newcomer(newcomer);
        }
    }
}

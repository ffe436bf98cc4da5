//! Whom a bot is linked with, and why. Nobody else gets further than a handshake: not one message of a stranger is read.

use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use subtle::ConstantTimeEq;

use super::events::{ClusterAction, ClusterEvent, Knock};
use super::joining::PlaceSearch;
use super::message::ClusterMessage;
use super::polls::MAX_BALLOTS;
use super::{Cluster, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::Now;
use interbot::protocol::link::Code;
use interbot::util::address::are_near;
use interbot::util::backoff;
use interbot::util::token_bucket::{Budget, Rate};

/// How long a link lasts that is made for one thing, and how long a dial may take.
const VISIT: Duration = Duration::from_secs(15);
/// Longest wait between two dials: a relay that was away is to know its clusters soon.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// Other clusters' controllers with which a controller seeks links, and most that it has.
const NEAR: usize = 3;
const MAX_NEAR: usize = 16;
/// Clusters that a relay knows: two million bots.
const MAX_CLUSTERS: usize = 65_536;
/// Newcomers that a relay takes within a [`VISIT`], and those of one address.
const MAX_APPLICANTS: usize = 512;
const MAX_NEAR_APPLICANTS: usize = 8;
/// Members, controllers and voters of one address.
pub(super) const MAX_NEIGHBOURS: usize = 4;
/// Controllers of one address that a relay knows.
const MAX_NEAR_CLUSTERS: usize = 16;
/// What a member may send into the network, and what another controller may pass on, or a relay ask.
const OWN_NOTES: Rate = Rate {
    per_second: 1,
    burst: 30,
};
const PASSED_NOTES: Rate = Rate {
    per_second: 200,
    burst: 2_000,
};

/// Why two bots are linked, as one end sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkErrand {
    /// They are members of one cluster, and one of them leads it or is the backup.
    Member,
    /// They lead two clusters; or this is the relay, and the other one leads.
    Controller,
    /// The other one is the relay.
    Relay,
    /// This is the relay, and the other one wants to join.
    Applicant,
    /// The other one lets this bot in, and the other way round.
    Entrance,
    Newcomer,
    /// To see that a member has the key that others are told, at the end that looks.
    Probe,
    Friend,
    /// To bring an answer, and to get one.
    Ballot,
    Voter,
}

/// One link, or one that is being opened.
pub(super) struct Bond {
    pub(super) peer: BotId,
    pub(super) errand: LinkErrand,
    pub(super) is_dialled: bool,
    pub(super) is_open: bool,
    /// Where the other end takes links, if it said so, else from where it came.
    pub(super) address: SocketAddr,
    /// What it may send into the network.
    pub(super) notes: Budget,
}

impl Cluster {
    /// Another bot dialled this one and proved its key: whether it is let in, and the link's name.
    ///
    /// # Errors
    /// The code with which to refuse it.
    pub fn handle_knock(&mut self, now: Now, caller: &Knock) -> Result<LinkId, Code> {
        self.tell_time(now);
        let (errand, port) = self.errand_of(caller)?;
        self.make_way(caller.key, errand, false)?;
        let link = self.add_link(caller.key, errand, SocketAddr::new(caller.ip, port), false);
        self.begin(link, caller.round_trip);
        if let Ok(arrival) = caller.credentials[..].try_into() {
            self.let_in(link, caller.key, arrival);
        }
        self.settle();
        Ok(link)
    }

    /// A link that this bot dialled is open; `round_trip` is how long the other end took to answer.
    pub fn handle_link_up(&mut self, now: Now, link: LinkId, round_trip: Duration) {
        self.tell_time(now);
        if self.links.contains_key(&link) {
            self.begin(link, round_trip);
        } else {
            self.outbox.push_back(ClusterAction::Close {
                link,
                code: Code::GoingAway,
            });
        }
        self.settle();
    }

    /// A link is closed, or could not be opened; `refused` is what the other end said, if it did.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId, refused: Option<Code>) {
        self.tell_time(now);
        self.lose(link, refused);
        self.settle();
    }

    /// What a caller wants, by its credentials: a port that is a controller's, a password, a newcomer's signature, or nothing.
    fn errand_of(&mut self, caller: &Knock) -> Result<(LinkErrand, u16), Code> {
        let Knock {
            key,
            ip,
            credentials,
            ..
        } = caller;
        let port = credentials[..].try_into().ok().map(u16::from_be_bytes);
        let (errand, most, most_near) = match port {
            Some(_) if self.is_relay() => (LinkErrand::Controller, MAX_CLUSTERS, MAX_NEAR_CLUSTERS),
            Some(_) if self.leads() => (LinkErrand::Controller, MAX_NEAR, MAX_NEIGHBOURS),
            Some(_) => return Err(Code::UnknownMember),
            None if self.is_relay() => return self.take_visit(*ip),
            None if credentials.len() == 16 => match self.errand_by_password(caller)? {
                LinkErrand::Voter => (LinkErrand::Voter, MAX_BALLOTS, MAX_NEIGHBOURS),
                errand => return Ok((errand, 0)),
            },
            None => return self.errand_in_cluster(caller),
        };
        let same = || self.links.values().filter(|bond| bond.errand == errand);
        let near = same().filter(|bond| {
            bond.peer != *key && !bond.is_dialled && self.is_near(bond.address.ip(), *ip)
        });
        let is_free = same().count() < most && near.count() < most_near;
        if is_free {
            Ok((errand, port.unwrap_or(0)))
        } else {
            Err(Code::Full)
        }
    }

    /// A newcomer comes to the relay. However short its visits are, whoever has a few addresses keeps nobody else out.
    fn take_visit(&mut self, ip: IpAddr) -> Result<(LinkErrand, u16), Code> {
        let now = self.now.instant;
        self.visits.retain(|(at, _)| now.since(*at) < VISIT);
        let near = self
            .visits
            .iter()
            .filter(|(_, other)| are_near(*other, ip))
            .count();
        if self.visits.len() >= MAX_APPLICANTS || near >= MAX_NEAR_APPLICANTS {
            return Err(Code::Full);
        }
        self.visits.push((now, ip));
        Ok((LinkErrand::Applicant, 0))
    }

    /// A member comes, or a newcomer that is expected.
    fn errand_in_cluster(
        &self,
        Knock {
            key,
            ip,
            credentials,
            ..
        }: &Knock,
    ) -> Result<(LinkErrand, u16), Code> {
        let seat = self.seat.as_ref().ok_or(Code::UnknownMember)?;
        if let Some(member) = seat.list.directory.get(key) {
            return Ok((LinkErrand::Member, member.address.port()));
        }
        let expected = seat.expected.get(key).ok_or(Code::UnknownMember)?;
        let is_there =
            !self.config.checks_addresses || expected.entry.address.ip() == ip.to_canonical();
        let has_come = is_there && self.has_come(key, &seat.list.directory.controller, credentials);
        if has_come {
            Ok((LinkErrand::Newcomer, 0))
        } else {
            Err(Code::UnknownMember)
        }
    }

    /// Only a friend that was called, and those who bring the answer to a question, know one.
    fn errand_by_password(
        &mut self,
        Knock {
            key, credentials, ..
        }: &Knock,
    ) -> Result<LinkErrand, Code> {
        let is = |password: &[u8; 16]| bool::from(password[..].ct_eq(&credentials[..]));
        if let Some(call) = self.calls.get_mut(key).filter(|call| call.may_come()) {
            if is(&call.password) {
                return Ok(LinkErrand::Friend);
            }
            call.failures += 1;
        }
        let is_asked = self
            .question
            .as_ref()
            .is_some_and(|question| is(&question.password));
        if is_asked {
            Ok(LinkErrand::Voter)
        } else {
            Err(Code::UnknownMember)
        }
    }

    /// Whether two addresses may be one owner's, who is to have few places.
    pub(super) fn is_near(&self, one: IpAddr, other: IpAddr) -> bool {
        self.config.checks_addresses && are_near(one, other)
    }

    /// Makes way for another link with the same bot for the same reason. Of two that dial each other, the lower id's dial stays.
    fn make_way(&mut self, peer: BotId, errand: LinkErrand, is_dialled: bool) -> Result<(), Code> {
        // What friends say goes on until their next link is open.
        let same = |bond: &Bond| {
            bond.peer == peer
                && bond.errand == errand
                && !(errand == LinkErrand::Friend && bond.is_open)
        };
        let Some((old, bond)) = self.links.iter().find(|(_, bond)| same(bond)) else {
            return Ok(());
        };
        if bond.is_dialled != is_dialled && (self.own < peer) != is_dialled {
            return Err(Code::AlreadyConnected);
        }
        self.close(*old, Code::Replaced);
        Ok(())
    }

    fn add_link(
        &mut self,
        peer: BotId,
        errand: LinkErrand,
        address: SocketAddr,
        is_dialled: bool,
    ) -> LinkId {
        self.last_link += 1;
        let (link, now) = (LinkId(self.last_link), self.now.instant);
        let is_passing = matches!(errand, LinkErrand::Controller | LinkErrand::Relay);
        let notes = Budget::new(if is_passing { PASSED_NOTES } else { OWN_NOTES }, now);
        self.links.insert(
            link,
            Bond {
                peer,
                errand,
                is_dialled,
                is_open: false,
                address,
                notes,
            },
        );
        self.timers.set(Timer::Link(link), Some(now + VISIT));
        link
    }

    /// Dials somebody; the credentials are as [`Cluster::errand_of`] reads them.
    pub(super) fn dial(
        &mut self,
        peer: BotId,
        address: SocketAddr,
        errand: LinkErrand,
        credentials: &[u8],
    ) {
        if self.make_way(peer, errand, true).is_ok() {
            let (link, credentials) = (
                self.add_link(peer, errand, address, true),
                Bytes::copy_from_slice(credentials),
            );
            self.outbox.push_back(ClusterAction::Dial {
                link,
                peer,
                address,
                credentials,
            });
        }
    }

    /// Does what a link is for, now that it is open.
    fn begin(&mut self, link: LinkId, round_trip: Duration) {
        let Some(bond) = self.links.get_mut(&link) else {
            return;
        };
        bond.is_open = true;
        let (peer, errand) = (bond.peer, bond.errand);
        let is_lasting = matches!(
            errand,
            LinkErrand::Member | LinkErrand::Controller | LinkErrand::Friend
        ) || errand == LinkErrand::Relay && self.seat.is_some();
        if is_lasting {
            self.timers.set(Timer::Link(link), None);
        }
        self.retries.remove(&peer);
        self.timers.set(Timer::Dial(peer), None);
        match errand {
            LinkErrand::Member => self.greet_member(link, peer),
            LinkErrand::Controller => self.greet_controller(link, round_trip),
            LinkErrand::Relay if self.seat.is_none() => {
                self.random.fill(&mut self.nonce);
                let (port, name, nonce) = (self.config.port, self.config.name.clone(), self.nonce);
                self.send(link, &ClusterMessage::Join { port, name, nonce });
            }
            LinkErrand::Probe => {
                self.close(link, Code::GoingAway);
                self.vote_for(peer);
            }
            LinkErrand::Ballot => self.cast(link, peer),
            LinkErrand::Friend => self.reach(link, peer),
            _ => {}
        }
    }

    /// A link is gone that this bot did not close.
    fn lose(&mut self, link: LinkId, refused: Option<Code>) {
        let Some(bond) = self.forget_link(link) else {
            return;
        };
        match bond.errand {
            LinkErrand::Member if refused == Some(Code::UnknownMember) => {
                let leads = |seat: &super::seat::Seat| seat.list.directory.controller == bond.peer;
                // A controller that lost its records knows nobody: the backup has its time first.
                let left = self
                    .timers
                    .get(Timer::Stranded)
                    .map(|at| at.since(self.now.instant));
                if self.seat.as_deref().is_some_and(leads)
                    && left.is_none_or(|left| left < self.config.lease * 8)
                {
                    return self.leave();
                }
            }
            LinkErrand::Applicant => drop(self.cases.remove(&bond.peer)),
            LinkErrand::Entrance => return self.next_entrance(),
            LinkErrand::Friend => return self.lose_friend(bond.peer),
            // Others are named again and again.
            LinkErrand::Controller if !bond.is_open => {
                return drop(self.controllers.remove(&bond.peer));
            }
            _ => {}
        }
        if bond.is_dialled
            && matches!(
                bond.errand,
                LinkErrand::Member | LinkErrand::Relay | LinkErrand::Controller
            )
        {
            self.retry_later(bond.peer);
        }
    }

    pub(super) fn retry_later(&mut self, peer: BotId) {
        let failures = self.retries.entry(peer).or_default();
        let wait = backoff::wait(
            self.config.lease / 30,
            LONGEST_WAIT,
            *failures,
            &mut self.random,
        );
        *failures += 1;
        self.timers
            .set(Timer::Dial(peer), Some(self.now.instant + wait));
    }

    /// Closes a link, which is then as if it had never been.
    pub(super) fn close(&mut self, link: LinkId, code: Code) {
        if self.forget_link(link).is_some() {
            self.outbox.push_back(ClusterAction::Close { link, code });
        }
    }

    fn forget_link(&mut self, link: LinkId) -> Option<Bond> {
        let bond = self.links.remove(&link)?;
        self.timers.set(Timer::Link(link), None);
        if bond.errand == LinkErrand::Controller && !self.is_relay() {
            self.spread.handle_link_down(self.now.instant, link);
        }
        Some(bond)
    }

    /// A link had its time: whoever waits for something there goes on without it.
    pub(super) fn give_up(&mut self, link: LinkId) {
        self.outbox.push_back(ClusterAction::Close {
            link,
            code: Code::Timeout,
        });
        self.lose(link, None);
    }

    /// An open link with somebody for this reason.
    pub(super) fn link_with(&self, peer: &BotId, errand: LinkErrand) -> Option<LinkId> {
        let is = |bond: &Bond| bond.is_open && bond.errand == errand && bond.peer == *peer;
        self.links
            .iter()
            .find(|(_, bond)| is(bond))
            .map(|(link, _)| *link)
    }

    /// All open links of one kind.
    pub(super) fn links_of(&self, errand: LinkErrand) -> Vec<(LinkId, BotId)> {
        let open = self
            .links
            .iter()
            .filter(|(_, bond)| bond.is_open && bond.errand == errand);
        open.map(|(link, bond)| (*link, bond.peer)).collect()
    }

    /// With whom this bot wants to be linked all the time, and where they are.
    fn wanted(&self) -> Vec<(BotId, SocketAddr, LinkErrand)> {
        let relay = self
            .config
            .relay
            .map(|(key, address)| (key, address, LinkErrand::Relay));
        let Some(seat) = &self.seat else {
            return relay
                .filter(|_| matches!(self.search, PlaceSearch::Relay))
                .into_iter()
                .collect();
        };
        let (directory, leads) = (&seat.list.directory, seat.succession.is_controller());
        let calls_all = seat.succession.is_candidate() || directory.is_head(&self.own);
        let others = directory
            .members
            .iter()
            .filter(|it| it.key != self.own && (calls_all || directory.is_head(&it.key)));
        let mut wanted: Vec<_> = others
            .map(|it| (it.key, it.address, LinkErrand::Member))
            .collect();
        if leads {
            wanted.extend(relay);
            let near = || {
                self.links
                    .values()
                    .filter(|bond| bond.is_open && bond.errand == LinkErrand::Controller)
            };
            let others = self
                .controllers
                .values()
                .filter(|it| near().all(|bond| bond.peer != it.key));
            // Those who dialled this bot may do so to keep it from all others.
            let missing = NEAR.saturating_sub(near().filter(|bond| bond.is_dialled).count());
            wanted.extend(
                others
                    .take(missing)
                    .map(|it| (it.key, it.address, LinkErrand::Controller)),
            );
        }
        wanted
    }

    /// Dials who is missing, and closes what is no more needed.
    pub(super) fn keep_links(&mut self) {
        if self.is_relay() {
            return;
        }
        let (wanted, leads) = (self.wanted(), self.leads());
        self.retries
            .retain(|key, _| wanted.iter().any(|(wanted, ..)| wanted == key));
        let is_wanted = |bond: &Bond| {
            wanted
                .iter()
                .any(|(key, _, errand)| (*key, *errand) == (bond.peer, bond.errand))
        };
        let is_member = |key: &BotId| {
            self.seat
                .as_ref()
                .is_some_and(|seat| seat.list.directory.get(key).is_some())
        };
        let needless = |bond: &Bond| match bond.errand {
            LinkErrand::Member => bond.is_dialled && !is_wanted(bond) || !is_member(&bond.peer),
            LinkErrand::Relay => !is_wanted(bond),
            LinkErrand::Controller => !leads,
            _ => false,
        };
        let needless: Vec<LinkId> = self
            .links
            .iter()
            .filter(|(_, bond)| needless(bond))
            .map(|(link, _)| *link)
            .collect();
        needless
            .into_iter()
            .for_each(|link| self.close(link, Code::GoingAway));
        for (key, address, errand) in wanted {
            let is_there = self
                .links
                .values()
                .any(|bond| (bond.peer, bond.errand) == (key, errand));
            if is_there || self.timers.get(Timer::Dial(key)).is_some() {
                continue;
            }
            if errand == LinkErrand::Member && self.awaits(&key) && !self.retries.contains_key(&key)
            {
                self.retries.insert(key, 0);
                self.timers.set(
                    Timer::Dial(key),
                    Some(self.now.instant + self.config.lease / 6),
                );
                continue;
            }
            let port = self.config.port.to_be_bytes();
            let shows_port =
                errand == LinkErrand::Controller || errand == LinkErrand::Relay && leads;
            self.dial(key, address, errand, if shows_port { &port } else { &[] });
        }
    }

    /// Whether a member is to dial this bot: all dial the controller and the backup, and only one that does not come is called.
    fn awaits(&self, key: &BotId) -> bool {
        let Some(seat) = self
            .seat
            .as_ref()
            .filter(|seat| !seat.succession.is_candidate())
        else {
            return false;
        };
        let directory = &seat.list.directory;
        directory.controller == self.own
            || directory.backup == Some(self.own) && directory.controller != *key
    }

    pub(super) fn notify(&mut self, event: ClusterEvent) {
        self.outbox.push_back(ClusterAction::Notify(event));
    }

    /// Whether somebody may send one more note into the network.
    pub(super) fn may_note(&mut self, link: LinkId) -> bool {
        let now = self.now.instant;
        self.links
            .get_mut(&link)
            .is_some_and(|bond| bond.notes.try_take(now))
    }
}

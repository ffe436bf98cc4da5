//! Whom a bot is linked with, and why. Nobody else gets further than a handshake: not one message of a stranger is read.

use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use subtle::ConstantTimeEq;

use super::events::{ClusterAction, ClusterEvent, Incoming};
use super::joining::JoinState;
use super::key_lookup::MAX_BALLOTS;
use super::message::ClusterMessage;
use super::{Cluster, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::Now;
use interbot::protocol::link::CloseCode;
use interbot::util::address::share_source_prefix;
use interbot::util::backoff;
use interbot::util::token_bucket::{Rate, TokenBucket};

/// How long a link lasts that is made for one thing, and how long a dial may take.
const SHORT_LINK_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest wait between two dials: a relay that was away is to know its clusters soon.
const MAX_REDIAL_DELAY: Duration = Duration::from_secs(60);
/// Other clusters' controllers with which a controller seeks links, and most that it has.
const TARGET_CONTROLLER_LINKS: usize = 3;
const MAX_CONTROLLER_LINKS: usize = 16;
/// Clusters that a relay knows: two million bots.
const MAX_CLUSTERS: usize = 65_536;
/// Newcomers that a relay takes within a [`VISIT`], and those of one address.
const MAX_APPLICANTS: usize = 512;
const MAX_APPLICANTS_PER_PREFIX: usize = 8;
/// Members, controllers and voters of one address.
pub(super) const MAX_PER_PREFIX: usize = 4;
/// Controllers of one address that a relay knows.
const MAX_CLUSTERS_PER_PREFIX: usize = 16;
/// What a member may send into the network, and what another controller may pass on, or a relay ask.
const MEMBER_RECEIVE_RATE: Rate = Rate {
    per_second: 1,
    burst: 30,
};
const FORWARDED_RECEIVE_RATE: Rate = Rate {
    per_second: 200,
    burst: 2_000,
};

/// Why two bots are linked, as one end sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkPurpose {
    /// They are members of one cluster, and one of them leads it or is the backup.
    Member,
    /// They lead two clusters; or this is the relay, and the other one leads.
    Controller,
    /// The other one is the relay.
    Relay,
    /// This is the relay, and the other one wants to join.
    JoinRequest,
    /// The other one lets this bot in, and the other way round.
    EntryPoint,
    Applicant,
    /// To see that a member has the key that others are told, at the end that looks.
    Probe,
    Friend,
    /// To bring an answer, and to get one.
    Ballot,
    Voter,
}

/// One link, or one that is being opened.
pub(super) struct ClusterLink {
    pub(super) peer: BotId,
    pub(super) purpose: LinkPurpose,
    pub(super) is_dialled: bool,
    pub(super) is_open: bool,
    /// Where the other end takes links, if it said so, else from where it came.
    pub(super) address: SocketAddr,
    /// What it may send into the network.
    pub(super) receive_limit: TokenBucket,
}

impl Cluster {
    /// Another bot dialled this one and proved its key: whether it is let in, and the link's name.
    ///
    /// # Errors
    /// The code with which to refuse it.
    pub fn handle_incoming(&mut self, now: Now, incoming: &Incoming) -> Result<LinkId, CloseCode> {
        self.advance_clock(now);
        let (purpose, port) = self.authorize(incoming)?;
        self.resolve_duplicate(incoming.key, purpose, false)?;
        let link = self.add_link(
            incoming.key,
            purpose,
            SocketAddr::new(incoming.ip, port),
            false,
        );
        self.open_link(link, incoming.round_trip);
        if let Ok(arrival) = incoming.credentials[..].try_into() {
            self.handle_applicant_link(link, incoming.key, arrival);
        }
        self.drive();
        Ok(link)
    }

    /// A link that this bot dialled is open; `round_trip` is how long the other end took to answer.
    pub fn handle_link_up(&mut self, now: Now, link: LinkId, round_trip: Duration) {
        self.advance_clock(now);
        if self.links.contains_key(&link) {
            self.open_link(link, round_trip);
        } else {
            self.outbox.push_back(ClusterAction::Close {
                link,
                code: CloseCode::GoingAway,
            });
        }
        self.drive();
    }

    /// A link is closed, or could not be opened; `refused` is what the other end said, if it did.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId, refused: Option<CloseCode>) {
        self.advance_clock(now);
        self.handle_link_lost(link, refused);
        self.drive();
    }

    /// What a caller wants, by its credentials: a port that is a controller's, a password, a newcomer's signature, or nothing.
    fn authorize(&mut self, incoming: &Incoming) -> Result<(LinkPurpose, u16), CloseCode> {
        let Incoming {
            key,
            ip,
            credentials,
            ..
        } = incoming;
        let port = credentials[..].try_into().ok().map(u16::from_be_bytes);
        let (purpose, max, max_per_prefix) = match port {
            Some(_) if self.is_relay() => (
                LinkPurpose::Controller,
                MAX_CLUSTERS,
                MAX_CLUSTERS_PER_PREFIX,
            ),
            Some(_) if self.is_controller() => (
                LinkPurpose::Controller,
                MAX_CONTROLLER_LINKS,
                MAX_PER_PREFIX,
            ),
            Some(_) => return Err(CloseCode::UnknownMember),
            None if self.is_relay() => return self.authorize_join_request(*ip),
            None if credentials.len() == 16 => match self.authorize_by_password(incoming)? {
                LinkPurpose::Voter => (LinkPurpose::Voter, MAX_BALLOTS, MAX_PER_PREFIX),
                purpose => return Ok((purpose, 0)),
            },
            None => return self.authorize_cluster_link(incoming),
        };
        let same_purpose = || {
            self.links
                .values()
                .filter(|link_state| link_state.purpose == purpose)
        };
        let same_prefix = same_purpose().filter(|link_state| {
            link_state.peer != *key
                && !link_state.is_dialled
                && self.shares_prefix(link_state.address.ip(), *ip)
        });
        let has_capacity = same_purpose().count() < max && same_prefix.count() < max_per_prefix;
        if has_capacity {
            Ok((purpose, port.unwrap_or(0)))
        } else {
            Err(CloseCode::Full)
        }
    }

    /// A newcomer comes to the relay. However short its visits are, whoever has a few addresses keeps nobody else out.
    fn authorize_join_request(&mut self, ip: IpAddr) -> Result<(LinkPurpose, u16), CloseCode> {
        let now = self.now.instant;
        self.recent_applicants
            .retain(|(arrived_at, _)| now.since(*arrived_at) < SHORT_LINK_TIMEOUT);
        let same_prefix = self
            .recent_applicants
            .iter()
            .filter(|(_, other)| share_source_prefix(*other, ip))
            .count();
        if self.recent_applicants.len() >= MAX_APPLICANTS
            || same_prefix >= MAX_APPLICANTS_PER_PREFIX
        {
            return Err(CloseCode::Full);
        }
        self.recent_applicants.push((now, ip));
        Ok((LinkPurpose::JoinRequest, 0))
    }

    /// A member comes, or a newcomer that is expected.
    fn authorize_cluster_link(
        &self,
        Incoming {
            key,
            ip,
            credentials,
            ..
        }: &Incoming,
    ) -> Result<(LinkPurpose, u16), CloseCode> {
        let membership = self.membership.as_ref().ok_or(CloseCode::UnknownMember)?;
        if let Some(member) = membership.signed.directory.get(key) {
            return Ok((LinkPurpose::Member, member.address.port()));
        }
        let expected = membership
            .expected
            .get(key)
            .ok_or(CloseCode::UnknownMember)?;
        let address_matches =
            !self.config.checks_addresses || expected.member.address.ip() == ip.to_canonical();
        let is_valid = address_matches
            && self.verify_arrival(key, &membership.signed.directory.controller, credentials);
        if is_valid {
            Ok((LinkPurpose::Applicant, 0))
        } else {
            Err(CloseCode::UnknownMember)
        }
    }

    /// Only a friend that was called, and those who bring the answer to a question, know one.
    fn authorize_by_password(
        &mut self,
        Incoming {
            key, credentials, ..
        }: &Incoming,
    ) -> Result<LinkPurpose, CloseCode> {
        let is_presented = |password: &[u8; 16]| bool::from(password[..].ct_eq(&credentials[..]));
        if let Some(session) = self
            .sessions
            .get_mut(key)
            .filter(|session| session.accepts_connection())
        {
            if is_presented(&session.password) {
                return Ok(LinkPurpose::Friend);
            }
            session.failures += 1;
        }
        let is_voter = self
            .lookup
            .as_ref()
            .is_some_and(|lookup| is_presented(&lookup.password));
        if is_voter {
            Ok(LinkPurpose::Voter)
        } else {
            Err(CloseCode::UnknownMember)
        }
    }

    /// Whether two addresses may be one owner's, who is to have few places.
    pub(super) fn shares_prefix(&self, one: IpAddr, other: IpAddr) -> bool {
        self.config.checks_addresses && share_source_prefix(one, other)
    }

    /// Makes way for another link with the same bot for the same reason. Of two that dial each other, the lower id's dial stays.
    fn resolve_duplicate(
        &mut self,
        peer: BotId,
        purpose: LinkPurpose,
        is_dialled: bool,
    ) -> Result<(), CloseCode> {
        // What friends say goes on until their next link is open.
        let is_duplicate = |link_state: &ClusterLink| {
            link_state.peer == peer
                && link_state.purpose == purpose
                && !(purpose == LinkPurpose::Friend && link_state.is_open)
        };
        let Some((old, link_state)) = self
            .links
            .iter()
            .find(|(_, link_state)| is_duplicate(link_state))
        else {
            return Ok(());
        };
        if link_state.is_dialled != is_dialled && (self.own_id < peer) != is_dialled {
            return Err(CloseCode::AlreadyConnected);
        }
        self.close(*old, CloseCode::Replaced);
        Ok(())
    }

    fn add_link(
        &mut self,
        peer: BotId,
        purpose: LinkPurpose,
        address: SocketAddr,
        is_dialled: bool,
    ) -> LinkId {
        self.last_link += 1;
        let (link, now) = (LinkId(self.last_link), self.now.instant);
        let is_forwarding = matches!(purpose, LinkPurpose::Controller | LinkPurpose::Relay);
        let receive_limit = TokenBucket::new(
            if is_forwarding {
                FORWARDED_RECEIVE_RATE
            } else {
                MEMBER_RECEIVE_RATE
            },
            now,
        );
        self.links.insert(
            link,
            ClusterLink {
                peer,
                purpose,
                is_dialled,
                is_open: false,
                address,
                receive_limit,
            },
        );
        self.timers
            .set(Timer::Link(link), Some(now + SHORT_LINK_TIMEOUT));
        link
    }

    /// Dials somebody; the credentials are as [`Cluster::authorize`] reads them.
    pub(super) fn dial(
        &mut self,
        peer: BotId,
        address: SocketAddr,
        purpose: LinkPurpose,
        credentials: &[u8],
    ) {
        if self.resolve_duplicate(peer, purpose, true).is_ok() {
            let (link, credentials) = (
                self.add_link(peer, purpose, address, true),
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
    fn open_link(&mut self, link: LinkId, round_trip: Duration) {
        let Some(link_state) = self.links.get_mut(&link) else {
            return;
        };
        link_state.is_open = true;
        let (peer, purpose) = (link_state.peer, link_state.purpose);
        let is_long_lived = matches!(
            purpose,
            LinkPurpose::Member | LinkPurpose::Controller | LinkPurpose::Friend
        ) || purpose == LinkPurpose::Relay && self.membership.is_some();
        if is_long_lived {
            self.timers.set(Timer::Link(link), None);
        }
        self.dial_failures.remove(&peer);
        self.timers.set(Timer::Redial(peer), None);
        match purpose {
            LinkPurpose::Member => self.handle_member_link_up(link, peer),
            LinkPurpose::Controller => self.handle_controller_link_up(link, round_trip),
            LinkPurpose::Relay if self.membership.is_none() => {
                self.random.fill(&mut self.join_nonce);
                let (port, name, nonce) =
                    (self.config.port, self.config.name.clone(), self.join_nonce);
                self.send(link, &ClusterMessage::Join { port, name, nonce });
            }
            LinkPurpose::Probe => {
                self.close(link, CloseCode::GoingAway);
                self.dial_requesters(peer);
            }
            LinkPurpose::Ballot => self.send_ballot(link, peer),
            LinkPurpose::Friend => self.handle_friend_link_up(link, peer),
            _ => {}
        }
    }

    /// A link is gone that this bot did not close.
    fn handle_link_lost(&mut self, link: LinkId, refused: Option<CloseCode>) {
        let Some(link_state) = self.remove_link(link) else {
            return;
        };
        match link_state.purpose {
            LinkPurpose::Member if refused == Some(CloseCode::UnknownMember) => {
                let is_controller = |membership: &super::membership::ClusterMembership| {
                    membership.signed.directory.controller == link_state.peer
                };
                // A controller that lost its records knows nobody: the backup has its time first.
                let remaining = self
                    .timers
                    .get(Timer::Leaderless)
                    .map(|at| at.since(self.now.instant));
                if self.membership.as_deref().is_some_and(is_controller)
                    && remaining.is_none_or(|remaining| remaining < self.config.lease * 8)
                {
                    return self.leave_cluster();
                }
            }
            LinkPurpose::JoinRequest => drop(self.pending_joins.remove(&link_state.peer)),
            LinkPurpose::EntryPoint => return self.dial_next_entry_point(),
            LinkPurpose::Friend => return self.handle_friend_link_down(link_state.peer),
            // Others are named again and again.
            LinkPurpose::Controller if !link_state.is_open => {
                return drop(self.known_controllers.remove(&link_state.peer));
            }
            _ => {}
        }
        if link_state.is_dialled
            && matches!(
                link_state.purpose,
                LinkPurpose::Member | LinkPurpose::Relay | LinkPurpose::Controller
            )
        {
            self.schedule_redial(link_state.peer);
        }
    }

    pub(super) fn schedule_redial(&mut self, peer: BotId) {
        let failures = self.dial_failures.entry(peer).or_default();
        let wait = backoff::delay(
            self.config.lease / 30,
            MAX_REDIAL_DELAY,
            *failures,
            &mut self.random,
        );
        *failures += 1;
        self.timers
            .set(Timer::Redial(peer), Some(self.now.instant + wait));
    }

    /// Closes a link, which is then as if it had never been.
    pub(super) fn close(&mut self, link: LinkId, code: CloseCode) {
        if self.remove_link(link).is_some() {
            self.outbox.push_back(ClusterAction::Close { link, code });
        }
    }

    fn remove_link(&mut self, link: LinkId) -> Option<ClusterLink> {
        let link_state = self.links.remove(&link)?;
        self.timers.set(Timer::Link(link), None);
        if link_state.purpose == LinkPurpose::Controller && !self.is_relay() {
            self.plumtree.handle_link_down(self.now.instant, link);
        }
        Some(link_state)
    }

    /// A link had its time: whoever waits for something there goes on without it.
    pub(super) fn time_out_link(&mut self, link: LinkId) {
        self.outbox.push_back(ClusterAction::Close {
            link,
            code: CloseCode::Timeout,
        });
        self.handle_link_lost(link, None);
    }

    /// An open link with somebody for this reason.
    pub(super) fn link_with(&self, peer: &BotId, purpose: LinkPurpose) -> Option<LinkId> {
        let is_match = |link_state: &ClusterLink| {
            link_state.is_open && link_state.purpose == purpose && link_state.peer == *peer
        };
        self.links
            .iter()
            .find(|(_, link_state)| is_match(link_state))
            .map(|(link, _)| *link)
    }

    /// All open links of one kind.
    pub(super) fn links_of(&self, purpose: LinkPurpose) -> Vec<(LinkId, BotId)> {
        let open = self
            .links
            .iter()
            .filter(|(_, link_state)| link_state.is_open && link_state.purpose == purpose);
        open.map(|(link, link_state)| (*link, link_state.peer))
            .collect()
    }

    /// With whom this bot wants to be linked all the time, and where they are.
    fn desired_links(&self) -> Vec<(BotId, SocketAddr, LinkPurpose)> {
        let relay = self
            .config
            .relay
            .map(|(key, address)| (key, address, LinkPurpose::Relay));
        let Some(membership) = &self.membership else {
            return relay
                .filter(|_| matches!(self.join_state, JoinState::ContactingRelay))
                .into_iter()
                .collect();
        };
        let (directory, is_controller) = (
            &membership.signed.directory,
            membership.election.is_controller(),
        );
        let dials_all =
            membership.election.is_candidate() || directory.is_controller_or_backup(&self.own_id);
        let others = directory.members.iter().filter(|member| {
            member.key != self.own_id
                && (dials_all || directory.is_controller_or_backup(&member.key))
        });
        let mut desired: Vec<_> = others
            .map(|member| (member.key, member.address, LinkPurpose::Member))
            .collect();
        if is_controller {
            desired.extend(relay);
            let controller_links = || {
                self.links.values().filter(|link_state| {
                    link_state.is_open && link_state.purpose == LinkPurpose::Controller
                })
            };
            let others = self.known_controllers.values().filter(|member| {
                controller_links().all(|link_state| link_state.peer != member.key)
            });
            // Those who dialled this bot may do so to keep it from all others.
            let missing = TARGET_CONTROLLER_LINKS.saturating_sub(
                controller_links()
                    .filter(|link_state| link_state.is_dialled)
                    .count(),
            );
            desired.extend(
                others
                    .take(missing)
                    .map(|member| (member.key, member.address, LinkPurpose::Controller)),
            );
        }
        desired
    }

    /// Dials who is missing, and closes what is no more needed.
    pub(super) fn maintain_links(&mut self) {
        if self.is_relay() {
            return;
        }
        let (desired, is_controller) = (self.desired_links(), self.is_controller());
        self.dial_failures
            .retain(|key, _| desired.iter().any(|(desired, ..)| desired == key));
        let is_desired = |link_state: &ClusterLink| {
            desired
                .iter()
                .any(|(key, _, purpose)| (*key, *purpose) == (link_state.peer, link_state.purpose))
        };
        let is_member = |key: &BotId| {
            self.membership
                .as_ref()
                .is_some_and(|membership| membership.signed.directory.get(key).is_some())
        };
        let obsolete = |link_state: &ClusterLink| match link_state.purpose {
            LinkPurpose::Member => {
                link_state.is_dialled && !is_desired(link_state) || !is_member(&link_state.peer)
            }
            LinkPurpose::Relay => !is_desired(link_state),
            LinkPurpose::Controller => !is_controller,
            _ => false,
        };
        let obsolete: Vec<LinkId> = self
            .links
            .iter()
            .filter(|(_, link_state)| obsolete(link_state))
            .map(|(link, _)| *link)
            .collect();
        obsolete
            .into_iter()
            .for_each(|link| self.close(link, CloseCode::GoingAway));
        for (key, address, purpose) in desired {
            let has_link = self
                .links
                .values()
                .any(|link_state| (link_state.peer, link_state.purpose) == (key, purpose));
            if has_link || self.timers.get(Timer::Redial(key)).is_some() {
                continue;
            }
            if purpose == LinkPurpose::Member
                && self.expects_dial_from(&key)
                && !self.dial_failures.contains_key(&key)
            {
                self.dial_failures.insert(key, 0);
                self.timers.set(
                    Timer::Redial(key),
                    Some(self.now.instant + self.config.lease / 6),
                );
                continue;
            }
            let port = self.config.port.to_be_bytes();
            let presents_port = purpose == LinkPurpose::Controller
                || purpose == LinkPurpose::Relay && is_controller;
            self.dial(
                key,
                address,
                purpose,
                if presents_port { &port } else { &[] },
            );
        }
    }

    /// Whether a member is to dial this bot: all dial the controller and the backup, and only one that does not come is called.
    fn expects_dial_from(&self, key: &BotId) -> bool {
        let Some(membership) = self
            .membership
            .as_ref()
            .filter(|membership| !membership.election.is_candidate())
        else {
            return false;
        };
        let directory = &membership.signed.directory;
        directory.controller == self.own_id
            || directory.backup == Some(self.own_id) && directory.controller != *key
    }

    pub(super) fn notify(&mut self, event: ClusterEvent) {
        self.outbox.push_back(ClusterAction::Notify(event));
    }

    /// Whether somebody may send one more note into the network.
    pub(super) fn check_receive_limit(&mut self, link: LinkId) -> bool {
        let now = self.now.instant;
        self.links
            .get_mut(&link)
            .is_some_and(|link_state| link_state.receive_limit.try_consume(now))
    }
}

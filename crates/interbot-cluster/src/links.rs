//! Authorisation and maintenance of links (G-1, G-2, G-20).
//!
//! Every link has one [`LinkPurpose`], which determines the messages allowed on it. A peer without
//! a valid purpose is refused during the handshake, before any of its messages is read.

use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use bytes::Bytes;
use interbot::Rate;
use interbot::address::share_source_prefix;
use interbot::internal::util::backoff;
use interbot::internal::util::token_bucket::TokenBucket;
use interbot::link::CloseCode;
use interbot::macros::debug;
use interbot::{BotId, LinkId, Now};
use subtle::ConstantTimeEq;

use super::directory::ClusterMember;
use super::events::{ClusterAction, ClusterEvent, Incoming};
use super::joining::JoinState;
use super::key_lookup::MAX_BALLOTS;
use super::message::ClusterMessage;
use super::{Cluster, Timer};

/// The timeout of a dial, and the maximum lifetime of a link that is opened for a single request or
/// message.
const SHORT_LINK_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum backoff before redialling a peer. It is short, so that cluster controllers reconnect
/// soon after the bootstrap relay restarts.
const MAX_REDIAL_DELAY: Duration = Duration::from_secs(60);
/// Number of outbound links to other controllers that a controller maintains.
const TARGET_CONTROLLER_LINKS: usize = 3;
/// Maximum number of links that a cluster's controller has to other controllers before it refuses
/// inbound ones.
const MAX_CONTROLLER_LINKS: usize = 16;
/// Maximum number of cluster controllers linked to the bootstrap relay, which is enough for two
/// million bots.
const MAX_CLUSTERS: usize = 65_536;
/// Maximum number of joining bots whose connections the bootstrap relay accepts per
/// [`SHORT_LINK_TIMEOUT`].
const MAX_APPLICANTS: usize = 512;
/// Maximum number of joining bots from one IP prefix whose connections the bootstrap relay accepts
/// per [`SHORT_LINK_TIMEOUT`].
const MAX_APPLICANTS_PER_PREFIX: usize = 8;
/// Maximum number of peers from one IP prefix. It applies separately to the members of a cluster,
/// to inbound links from other clusters' controllers, and to links from voters in a public key
/// lookup.
pub(super) const MAX_PER_PREFIX: usize = 4;
/// Maximum number of cluster controllers from one IP prefix that the bootstrap relay accepts.
const MAX_CLUSTERS_PER_PREFIX: usize = 16;
/// Rate limit that a cluster's controller applies to the messages that each member asks it to
/// forward (G-18).
const MEMBER_RECEIVE_RATE: Rate = Rate::new(1, 30);
/// Rate limit for broadcasts received from another cluster's controller, and for requests received
/// from the bootstrap relay (G-18).
const FORWARDED_RECEIVE_RATE: Rate = Rate::new(200, 2_000);

/// The purpose of a link, from this bot's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkPurpose {
    /// A link between two members of the same cluster. Normally one of them is the cluster's
    /// controller or backup controller.
    Member,
    /// A link to the controller of another cluster. This bot is either a controller itself or the
    /// bootstrap relay.
    Controller,
    /// A link to the relay, the bootstrap server that refers new bots to clusters.
    Relay,
    /// A link on which a new bot asks this bot, the bootstrap relay, to refer it to a cluster.
    JoinRequest,
    /// A link from this bot to the existing member through which it is joining a cluster.
    EntryPoint,
    /// A link from a bot that is joining the cluster through this member, and that waits for an
    /// updated member list that includes it.
    Applicant,
    /// A link that this bot opens only to verify the peer's public key in the handshake, before
    /// voting in a lookup of that key (G-25).
    Probe,
    /// The peer is on the friend list, and the link carries text messages (G-21).
    Friend,
    /// A link on which this bot delivers its vote to the requester of a public key lookup.
    Ballot,
    /// A link on which the peer delivers its vote in a public key lookup that this bot requested.
    Voter,
}

/// The state of a link that is open or being dialled.
pub(super) struct ClusterLink {
    pub(super) peer: BotId,
    pub(super) purpose: LinkPurpose,
    pub(super) is_dialled: bool,
    pub(super) is_open: bool,
    /// The dialled address, or the peer's IP address with the port that it has reported, or else 0.
    pub(super) address: SocketAddr,
    /// Rate limiter for the peer's messages that this bot would forward to the rest of the network.
    pub(super) receive_limit: TokenBucket,
    /// Rate limiter for catching up, which costs far more than the message that causes it: for the
    /// directories that a member asks for, or the unknown broadcasts that a controller announces.
    pub(super) repair_limit: TokenBucket,
    /// At the relay, the number of the latest join request that this controller has answered, or
    /// that preceded the link.
    pub(super) answered_join: u64,
}

impl Cluster {
    /// Decides whether to accept an inbound connection from an authenticated peer, and returns the
    /// new link's id if so.
    ///
    /// # Errors
    ///
    /// Returns the close code with which the host must refuse the connection.
    pub fn handle_incoming(&mut self, now: Now, incoming: &Incoming) -> Result<LinkId, CloseCode> {
        self.advance_clock(now);
        let purpose = self.authorize(incoming).inspect_err(|code| {
            debug!(peer = %incoming.key, ?code, "refusing inbound link");
        })?;
        self.resolve_duplicate(incoming.key, purpose, false)?;

        // G-1: credentials of 2 bytes are a controller's listening port. Any other is unknown.
        let port = incoming.credentials[..].try_into().unwrap_or([0; 2]);
        let address = SocketAddr::new(incoming.ip, u16::from_be_bytes(port));
        let link = self.add_link(incoming.key, purpose, address, false);
        self.open_link(link, incoming.round_trip);

        // G-1: credentials of 64 bytes are an arrival signature.
        if let Ok(arrival) = incoming.credentials[..].try_into() {
            self.handle_applicant_link(link, incoming.key, arrival);
        }
        self.drive();
        Ok(link)
    }

    /// Reports that a dial succeeded. `round_trip` is the round-trip time measured in the
    /// handshake.
    pub fn handle_link_up(&mut self, now: Now, link: LinkId, round_trip: Duration) {
        self.advance_clock(now);
        if self.links.contains_key(&link) {
            self.open_link(link, round_trip);
        } else {
            debug!(?link, "closing link whose dial was cancelled");
            self.outbox.push_back(ClusterAction::Close {
                link,
                code: CloseCode::GoingAway,
            });
        }
        self.drive();
    }

    /// Reports that a link closed or a dial failed. `refused` is the close code that the peer sent,
    /// if any.
    pub fn handle_link_down(&mut self, now: Now, link: LinkId, refused: Option<CloseCode>) {
        self.advance_clock(now);
        self.handle_link_lost(link, refused);
        self.drive();
    }

    /// Decides whether to accept an inbound link. Returns the link's purpose (G-1).
    ///
    /// Depending on the purpose, the peer's handshake credentials are a controller's listening
    /// port, a one-time password, a joining bot's signature, or empty.
    fn authorize(&mut self, incoming: &Incoming) -> Result<LinkPurpose, CloseCode> {
        let Incoming {
            key,
            ip,
            credentials,
            ..
        } = incoming;
        let (purpose, max, max_per_prefix) = match credentials.len() {
            2 if self.is_relay() => (
                LinkPurpose::Controller,
                MAX_CLUSTERS,
                MAX_CLUSTERS_PER_PREFIX,
            ),
            2 if self.is_controller() => (
                LinkPurpose::Controller,
                MAX_CONTROLLER_LINKS,
                MAX_PER_PREFIX,
            ),
            2 => return Err(CloseCode::UnknownMember),
            _ if self.is_relay() => return self.authorize_join_request(*ip),
            16 => match self.authorize_by_password(incoming)? {
                LinkPurpose::Voter => (LinkPurpose::Voter, MAX_BALLOTS, MAX_PER_PREFIX),
                purpose => return Ok(purpose),
            },
            _ => return self.authorize_cluster_link(incoming),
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
            Ok(purpose)
        } else {
            Err(CloseCode::Full)
        }
    }

    /// Decides whether the relay accepts a connection from a bot that wants to join a cluster
    /// (G-4).
    ///
    /// The limits count recently accepted connections rather than open links, so a few addresses
    /// cannot crowd out other joining bots by reconnecting quickly.
    fn authorize_join_request(&mut self, ip: IpAddr) -> Result<LinkPurpose, CloseCode> {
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
        Ok(LinkPurpose::JoinRequest)
    }

    /// Decides whether to accept an inbound link from a member of this cluster, or from a bot that
    /// the cluster expects to join.
    fn authorize_cluster_link(
        &self,
        Incoming {
            key,
            ip,
            credentials,
            ..
        }: &Incoming,
    ) -> Result<LinkPurpose, CloseCode> {
        let membership = self.membership.as_ref().ok_or(CloseCode::UnknownMember)?;
        if membership.signed.directory.get(key).is_some() {
            return Ok(LinkPurpose::Member);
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
            Ok(LinkPurpose::Applicant)
        } else {
            Err(CloseCode::UnknownMember)
        }
    }

    /// Authorises an inbound link by the one-time password in its handshake. This bot issues such
    /// passwords to friends that it asks to connect, and to the voters in its public key lookups.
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

    /// Returns `true` if IP address checks are enabled and both addresses are in the same prefix,
    /// so that they count towards the same connection limit.
    pub(super) fn shares_prefix(&self, first: IpAddr, second: IpAddr) -> bool {
        self.config.checks_addresses && share_source_prefix(first, second)
    }

    /// Resolves a duplicate link to the same peer for the same purpose: closes the existing link,
    /// or fails if that one takes precedence. After simultaneous dials, the link dialled by the bot
    /// with the lower id is kept (G-2).
    fn resolve_duplicate(
        &mut self,
        peer: BotId,
        purpose: LinkPurpose,
        is_dialled: bool,
    ) -> Result<(), CloseCode> {
        // G-21: a friend starts sending as soon as it has accepted a link, so neither of two
        // crossing dials may be cancelled.
        if purpose == LinkPurpose::Friend {
            return Ok(());
        }

        // G-2: this bot's dial may hang at the peer's firewall, so it takes precedence only once it
        // is open. Until then both links stay, and the peer closes its own if the dial arrives.
        let has_precedence = !is_dialled && self.own_id < peer;
        let is_duplicate = |link_state: &ClusterLink| {
            link_state.peer == peer
                && link_state.purpose == purpose
                && (link_state.is_open || !has_precedence)
        };
        let Some((old, link_state)) = self
            .links
            .iter()
            .find(|(_, link_state)| is_duplicate(link_state))
        else {
            return Ok(());
        };

        if has_precedence && link_state.is_dialled {
            debug!(%peer, ?purpose, "keeping the link that the lower id dialled");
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
        let link = LinkId(self.last_link);
        let now = self.now.instant;

        let is_forwarding = matches!(purpose, LinkPurpose::Controller | LinkPurpose::Relay);
        let rate = if is_forwarding {
            FORWARDED_RECEIVE_RATE
        } else {
            MEMBER_RECEIVE_RATE
        };

        self.links.insert(
            link,
            ClusterLink {
                peer,
                purpose,
                is_dialled,
                is_open: false,
                address,
                receive_limit: TokenBucket::new(rate, now),
                repair_limit: TokenBucket::new(rate, now),
                answered_join: self.last_join,
            },
        );
        self.timers
            .set(Timer::Link(link), Some(now + SHORT_LINK_TIMEOUT));
        link
    }

    /// Dials a peer. [`Cluster::authorize`] describes the credentials.
    pub(super) fn dial(
        &mut self,
        peer: BotId,
        address: SocketAddr,
        purpose: LinkPurpose,
        credentials: &[u8],
    ) {
        if self.resolve_duplicate(peer, purpose, true).is_ok() {
            let link = self.add_link(peer, purpose, address, true);
            let credentials = Bytes::copy_from_slice(credentials);
            self.outbox.push_back(ClusterAction::Dial {
                link,
                peer,
                address,
                credentials,
            });
        }
    }

    /// Marks a link as open, and sends the first messages for that kind of link.
    fn open_link(&mut self, link: LinkId, round_trip: Duration) {
        let Some(link_state) = self.links.get_mut(&link) else {
            return;
        };
        link_state.is_open = true;
        let peer = link_state.peer;
        let purpose = link_state.purpose;

        let is_long_lived = match purpose {
            LinkPurpose::Member | LinkPurpose::Controller | LinkPurpose::Friend => true,
            // An applicant needs the relay for one request only.
            LinkPurpose::Relay => self.membership.is_some(),
            _ => false,
        };
        if is_long_lived {
            self.timers.set(Timer::Link(link), None);
        }

        self.dial_failures.remove(&peer);
        self.timers.set(Timer::Redial(peer), None);

        match purpose {
            LinkPurpose::Member => self.handle_member_link_up(link, peer),
            LinkPurpose::Controller => self.handle_controller_link_up(link, round_trip),
            LinkPurpose::Relay if self.membership.is_none() => {
                // G-6: every JOIN has a fresh nonce.
                self.random.fill(&mut self.join_nonce);
                let port = self.config.port;
                let name = self.config.name.clone();
                let nonce = self.join_nonce;
                self.send(link, &ClusterMessage::Join { port, name, nonce });
            }
            LinkPurpose::Probe => {
                // G-25: the handshake has proved the subject's key, which is all that was needed.
                self.close(link, CloseCode::GoingAway);
                self.dial_requesters(peer);
            }
            LinkPurpose::Ballot => self.send_ballot(link, peer),
            LinkPurpose::Friend => self.handle_friend_link_up(link, peer),
            _ => {}
        }
    }

    /// Handles a link that failed, timed out, or was closed by the peer.
    fn handle_link_lost(&mut self, link: LinkId, refused: Option<CloseCode>) {
        let Some(link_state) = self.remove_link(link) else {
            return;
        };

        match link_state.purpose {
            LinkPurpose::Member if refused == Some(CloseCode::UnknownMember) => {
                let is_from_controller = self
                    .directory()
                    .is_some_and(|directory| directory.controller == link_state.peer);
                // The controller does not know this bot. It may have lost its stored state, so give
                // the backup two lease durations to take over before leaving.
                let remaining = self
                    .timers
                    .get(Timer::Leaderless)
                    .map(|deadline| deadline.since(self.now.instant));
                if is_from_controller
                    && remaining.is_none_or(|remaining| remaining < self.config.lease * 8)
                {
                    return self.leave_cluster();
                }
            }
            LinkPurpose::JoinRequest => {
                self.pending_joins.remove(&link_state.peer);
            }
            LinkPurpose::EntryPoint => return self.dial_next_entry_point(),
            LinkPurpose::Friend if link_state.is_open => {
                return self.handle_friend_link_down(link, link_state.peer);
            }
            LinkPurpose::Friend => return self.handle_friend_dial_failed(link_state.peer),
            // Forget an unreachable controller. The relay lists it again if it still is one.
            LinkPurpose::Controller if !link_state.is_open => {
                self.known_controllers.remove(&link_state.peer);
                return;
            }
            _ => {}
        }

        let is_maintained = matches!(
            link_state.purpose,
            LinkPurpose::Member | LinkPurpose::Relay | LinkPurpose::Controller
        );
        if link_state.is_dialled && is_maintained {
            self.schedule_redial(link_state.peer);
        }
    }

    /// Delays the next dial to `peer`, with exponential backoff.
    fn schedule_redial(&mut self, peer: BotId) {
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

    /// Closes a link without scheduling a redial.
    pub(super) fn close(&mut self, link: LinkId, code: CloseCode) {
        if let Some(link_state) = self.remove_link(link) {
            let ClusterLink { peer, purpose, .. } = link_state;
            debug!(?link, %peer, ?purpose, ?code, "closing link");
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

    /// Closes a link that has timed out, and handles it as a failure.
    pub(super) fn time_out_link(&mut self, link: LinkId) {
        debug!(?link, "closing link that timed out");
        self.outbox.push_back(ClusterAction::Close {
            link,
            code: CloseCode::Timeout,
        });
        self.handle_link_lost(link, None);
    }

    /// Returns the open link to `peer` with this purpose, if there is one.
    pub(super) fn link_with(&self, peer: &BotId, purpose: LinkPurpose) -> Option<LinkId> {
        let is_match = |link_state: &ClusterLink| {
            link_state.is_open && link_state.purpose == purpose && link_state.peer == *peer
        };
        self.links
            .iter()
            .find(|(_, link_state)| is_match(link_state))
            .map(|(link, _)| *link)
    }

    /// Returns all open links of the given kind (such as member or controller links), and their
    /// peers.
    pub(super) fn links_of(&self, purpose: LinkPurpose) -> Vec<(LinkId, BotId)> {
        let open = self
            .links
            .iter()
            .filter(|(_, link_state)| link_state.is_open && link_state.purpose == purpose);
        open.map(|(link, link_state)| (*link, link_state.peer))
            .collect()
    }

    /// Returns the peers to which this bot should keep a link in its current role.
    fn desired_links(&self) -> Vec<(BotId, SocketAddr, LinkPurpose)> {
        let relay = self
            .config
            .relay
            .map(|(key, address)| (key, address, LinkPurpose::Relay));
        let Some(membership) = &self.membership else {
            return match (relay, &self.join_state) {
                (Some(relay), JoinState::ContactingRelay) => [relay].into(),
                _ => Vec::new(),
            };
        };
        let directory = &membership.signed.directory;
        let is_controller = membership.election.is_controller();

        // G-2: an ordinary member links only to the controller and the backup.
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
            for controller in self.missing_controllers() {
                desired.push((controller.key, controller.address, LinkPurpose::Controller));
            }
        }
        desired
    }

    /// Returns the controllers to dial: the successor unless it is linked, and as many others as
    /// this bot then lacks outbound links (G-20).
    fn missing_controllers(&self) -> Vec<&ClusterMember> {
        let (mut missing, others): (Vec<_>, Vec<_>) = self
            .known_controllers
            .values()
            .filter(|other| {
                self.link_with(&other.key, LinkPurpose::Controller)
                    .is_none()
            })
            .partition(|other| Some(other.key) == self.successor);

        // Count only outbound links, because an attacker could eclipse this bot with inbound ones.
        let outbound = self.outbound_controller_links().len() + missing.len();
        let lacking = TARGET_CONTROLLER_LINKS.saturating_sub(outbound);
        missing.extend(others.into_iter().take(lacking));
        missing
    }

    /// Returns the open links to controllers that this bot has dialled, oldest first.
    pub(super) fn outbound_controller_links(&self) -> Vec<(LinkId, BotId)> {
        let mut links = self.links_of(LinkPurpose::Controller);
        links.retain(|(link, _)| self.links[link].is_dialled);
        links
    }

    /// Closes the links that are no longer needed, and dials the missing ones.
    pub(super) fn maintain_links(&mut self) {
        if self.is_relay() {
            return self.schedule_successors();
        }

        let desired = self.desired_links();
        self.dial_failures.retain(|key, _| {
            let is_desired = desired.iter().any(|(desired, ..)| desired == key);
            if !is_desired {
                self.timers.set(Timer::Redial(*key), None);
            }
            is_desired
        });
        self.close_obsolete_links(&desired);
        self.close_surplus_controller_link();
        self.dial_missing_links(&desired);
    }

    /// Closes an outbound link to a controller if there are too many, as there are after dialling a
    /// new successor. The oldest ones stay, because anybody can become the successor (G-20).
    fn close_surplus_controller_link(&mut self) {
        let outbound = self.outbound_controller_links();
        let newest = outbound
            .iter()
            .rfind(|(_, peer)| Some(*peer) != self.successor);
        if outbound.len() > TARGET_CONTROLLER_LINKS
            && let Some((link, _)) = newest
        {
            self.close(*link, CloseCode::GoingAway);
        }
    }

    fn close_obsolete_links(&mut self, desired: &[(BotId, SocketAddr, LinkPurpose)]) {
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
        let is_obsolete = |link_state: &ClusterLink| match link_state.purpose {
            // The peer may need a link that it has dialled, for example as a candidate.
            LinkPurpose::Member => {
                (link_state.is_dialled && !is_desired(link_state)) || !is_member(&link_state.peer)
            }
            LinkPurpose::Relay => !is_desired(link_state),
            LinkPurpose::Controller => {
                let is_known = self.known_controllers.contains_key(&link_state.peer);
                !self.is_controller() || (!link_state.is_open && !is_known)
            }
            _ => false,
        };

        let obsolete: Vec<LinkId> = self
            .links
            .iter()
            .filter(|(_, link_state)| is_obsolete(link_state))
            .map(|(link, _)| *link)
            .collect();
        for link in obsolete {
            self.close(link, CloseCode::GoingAway);
        }
    }

    fn dial_missing_links(&mut self, desired: &[(BotId, SocketAddr, LinkPurpose)]) {
        for &(key, address, purpose) in desired {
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
                // G-2: give the member a sixth of the lease to dial first.
                self.dial_failures.insert(key, 0);
                self.timers.set(
                    Timer::Redial(key),
                    Some(self.now.instant + self.config.lease / 6),
                );
                continue;
            }

            // G-1: a controller identifies itself as one by presenting its listening port.
            let port = self.config.port.to_be_bytes();
            let presents_port = purpose == LinkPurpose::Controller
                || (purpose == LinkPurpose::Relay && self.is_controller());
            let credentials: &[u8] = if presents_port { &port } else { &[] };
            self.dial(key, address, purpose, credentials);
        }
    }

    /// Returns `true` if this bot, as the cluster's controller or backup controller, should wait
    /// for the member `key` to connect before dialling that member itself (G-2).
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

    /// Takes a token from the link's limit for catching up. Returns `false` if none is left.
    pub(super) fn take_repair_token(&mut self, link: LinkId) -> bool {
        let now = self.now.instant;
        self.links
            .get_mut(&link)
            .is_some_and(|link_state| link_state.repair_limit.try_consume(now))
    }

    /// Takes a token from the link's rate limit. Returns `false` if none is left.
    pub(super) fn take_receive_token(&mut self, link: LinkId) -> bool {
        let now = self.now.instant;
        let is_allowed = self
            .links
            .get_mut(&link)
            .is_some_and(|link_state| link_state.receive_limit.try_consume(now));
        if !is_allowed {
            debug!(?link, "dropping message that exceeds the link's rate limit");
        }
        is_allowed
    }
}

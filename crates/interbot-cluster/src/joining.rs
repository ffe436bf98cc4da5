//! The protocol for joining a cluster, both for the joining bot (the applicant) and for the
//! existing members (G-5 to G-9, G-27).
//!
//! The applicant contacts the relay, and the relay queries all controllers. A controller with
//! capacity tells its members to expect the applicant, and names some of them as entry points. The
//! applicant dials an entry point, which reports the arrival to the controller.

use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::ops::Range;
use core::time::Duration;

use interbot::link::CloseCode;
use interbot::macros::debug;
use interbot::{BotId, LinkId, Now};

use super::directory::{
    ClusterId, ClusterMember, Directory, DirectoryVersion, MAX_CLUSTER_SIZE, SignedDirectory,
};
use super::election::Term;
use super::events::ClusterEvent;
use super::links::{LinkPurpose, MAX_PER_PREFIX};
use super::message::{Applicant, ClusterMessage, MAX_ENTRY_POINTS};
use super::{Cluster, Timer};

/// How long a cluster member waits for a connection from a joining bot that the controller has
/// announced (G-8).
const EXPECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of joining bots from which a cluster member expects a connection at the same
/// time.
const MAX_EXPECTED: usize = 64;
/// How many milliseconds an applicant waits before it asks a second time whether any cluster has
/// capacity (G-9).
const SECOND_REQUEST_DELAY_MS: Range<u64> = 500..3_050;
/// How many milliseconds an applicant waits after all entry points have failed. This keeps it
/// within the relay's limit per source prefix (G-4).
const RETRY_DELAY_MS: Range<u64> = 2_000..6_000;

/// How far a bot has got in joining a cluster.
pub(super) enum JoinState {
    /// The bot is not trying to join.
    Idle,
    /// The bot is dialling the bootstrap server (the relay), waiting to be referred to a cluster,
    /// or waiting to redial.
    ContactingRelay,
    /// The bot was referred to `controller`'s cluster, and is dialling its members one by one in
    /// order to join. `entry_points` holds the members not tried yet.
    Entering {
        controller: BotId,
        entry_points: Vec<ClusterMember>,
        tried: Vec<SocketAddr>,
    },
}

/// Returns the bytes that a joining bot signs to prove that it has connected to a member of
/// `controller`'s cluster (G-6).
pub(super) fn arrival_bytes(nonce: &[u8; 16], controller: &BotId, applicant: &BotId) -> Vec<u8> {
    [&nonce[..], controller.as_bytes(), applicant.as_bytes()].concat()
}

impl Cluster {
    /// Starts joining a cluster by contacting the bootstrap server (the relay). Does nothing if
    /// this bot is already in a cluster.
    ///
    /// The bot retries until it is in a cluster, and then emits [`ClusterEvent::MembersChanged`].
    /// If the relay reports twice that no cluster has capacity, the bot creates one (G-9). A
    /// referral that leads nowhere is reported as [`ClusterEvent::JoinFailed`].
    pub fn join(&mut self, now: Now) {
        self.advance_clock(now);
        if self.membership.is_none()
            && !self.is_relay()
            && !matches!(self.join_state, JoinState::Entering { .. })
        {
            self.join_state = JoinState::ContactingRelay;
        }
        self.drive();
    }

    /// Creates a cluster, but only after asking a second time. The random delay lets bots that
    /// start together join the first one's cluster (G-9).
    fn handle_no_capacity(&mut self, own_address: SocketAddr) {
        if self.was_refused {
            self.create_cluster(own_address);
        } else {
            self.was_refused = true;
            self.contact_relay_after(SECOND_REQUEST_DELAY_MS);
        }
    }

    /// Asks the relay for a cluster again, after a random delay in this range.
    fn contact_relay_after(&mut self, delay_ms: Range<u64>) {
        self.join_state = JoinState::ContactingRelay;

        let delay_ms = delay_ms.start + self.random.below(delay_ms.end - delay_ms.start);
        let due = self.now.instant + Duration::from_millis(delay_ms);
        if let Some((relay, _)) = self.config.relay {
            self.timers.set(Timer::Redial(relay), Some(due));
        }
    }

    /// Creates a cluster with this bot as its controller.
    fn create_cluster(&mut self, address: SocketAddr) {
        let founder = ClusterMember {
            key: self.own_id,
            address,
            name: self.config.name.clone(),
        };
        let mut cluster = ClusterId([0; 16]);
        self.random.fill(&mut cluster.0);
        let directory = Directory {
            cluster,
            version: DirectoryVersion {
                term: Term(1),
                index: 0,
            },
            controller: self.own_id,
            backup: None,
            members: [founder].into(),
        };

        let signed_directory =
            SignedDirectory::new(directory, Vec::new(), |bytes| self.sign("directory", bytes));
        self.enter_cluster(signed_directory, true);
    }

    /// Handles the relay's REFERRAL message, which lists the cluster members to dial in order to
    /// join. An empty list means that no cluster has capacity. To a controller, the message only
    /// reports its address (G-29).
    pub(super) fn handle_referral(
        &mut self,
        link: LinkId,
        own_entry: &ClusterMember,
        controller: BotId,
        entry_points: Vec<ClusterMember>,
    ) {
        if own_entry.key != self.own_id {
            debug!(?link, "dropping REFERRAL for another bot");
            return;
        }
        if let Some(membership) = &mut self.membership {
            membership.observed_address = Some(own_entry.address);
            return;
        }

        self.address = Some(own_entry.address);
        self.close(link, CloseCode::GoingAway);
        if entry_points.is_empty() {
            self.handle_no_capacity(own_entry.address);
        } else {
            self.join_state = JoinState::Entering {
                controller,
                entry_points,
                tried: Vec::new(),
            };
            self.dial_next_entry_point();
        }
    }

    /// Dials the next cluster member through which this bot could join, from the list that the
    /// bootstrap relay supplied. Asks the relay again if all have been tried.
    pub(super) fn dial_next_entry_point(&mut self) {
        let JoinState::Entering {
            controller,
            entry_points,
            tried,
        } = &mut self.join_state
        else {
            return;
        };
        let controller = *controller;
        if let Some(member) = entry_points.pop() {
            tried.push(member.address);
            let arrival = self.sign_arrival(&controller);
            return self.dial(
                member.key,
                member.address,
                LinkPurpose::EntryPoint,
                &arrival,
            );
        }

        let tried = core::mem::take(tried);
        self.notify(ClusterEvent::JoinFailed { tried });
        self.contact_relay_after(RETRY_DELAY_MS);
    }

    /// Returns the signature with which this bot, while joining, proves that it has connected to a
    /// member of `controller`'s cluster.
    pub(super) fn sign_arrival(&self, controller: &BotId) -> [u8; 64] {
        self.sign(
            "arrival",
            &arrival_bytes(&self.join_nonce, controller, &self.own_id),
        )
    }

    /// Completes joining a cluster if the received member list includes this bot and is signed by
    /// the controller that the bootstrap relay named. The signature check stops the forwarding
    /// member from substituting a forged list (G-6).
    pub(super) fn handle_first_directory(
        &mut self,
        link: LinkId,
        signed_directory: SignedDirectory,
    ) {
        let JoinState::Entering { controller, .. } = self.join_state else {
            return;
        };

        let directory = &signed_directory.directory;
        if directory.controller != controller {
            debug!(
                ?link,
                "dropping DIRECTORY from a controller other than the referred one"
            );
            return;
        }
        let Some(entry) = directory.get(&self.own_id) else {
            debug!(
                ?link,
                "dropping DIRECTORY that does not list this applicant"
            );
            return;
        };

        self.address = Some(entry.address);
        // G-2: keep the link only if the entry point is the controller or the backup.
        match self.links.get_mut(&link) {
            Some(link_state) if directory.is_controller_or_backup(&link_state.peer) => {
                link_state.purpose = LinkPurpose::Member;
                self.timers.set(Timer::Link(link), None);
            }
            _ => self.close(link, CloseCode::GoingAway),
        }

        self.enter_cluster(signed_directory, false);
    }

    /// Handles the relay's query whether this cluster has room for an applicant (AVAILABILITY), and
    /// responds with a REFERRAL (G-5).
    pub(super) fn handle_availability(&mut self, link: LinkId, applicant: Applicant) {
        let Some(membership) = &self.membership else {
            return;
        };
        let now = self.now.instant;
        let directory = &membership.signed.directory;
        let entry = &applicant.member;

        let max = self.config.max_members.min(MAX_CLUSTER_SIZE);
        let is_expected = membership.expected.contains_key(&entry.key);
        // Count only applicants that have arrived. Otherwise requests alone could fill the cluster.
        let has_capacity = directory.members.len() + membership.arrivals.len() < max;
        let has_room =
            (has_capacity || is_expected) && self.prefix_has_room(&entry.key, entry.address.ip());

        // A member that lost its stored state rejoins.
        let is_member = directory.get(&entry.key).is_some();
        // Reject weak keys.
        let is_valid_key = BotId::from_bytes(*entry.key.as_bytes()).is_ok();
        // A convicted controller would be removed again immediately.
        let is_convicted = membership.convicted == Some(entry.key);
        let is_acceptable = membership.election.can_act(now)
            && is_valid_key
            && !is_convicted
            && (is_member || has_room);

        // A referral without entry points is a refusal.
        let mut entry_points: Vec<ClusterMember> = Vec::new();
        if is_acceptable {
            let is_eligible = |member: &&ClusterMember| {
                member.key != self.own_id
                    && member.key != entry.key
                    && membership.is_responsive(now, &member.key)
            };
            entry_points.extend(directory.members.iter().filter(is_eligible).cloned());
            self.random
                .retain_sample(&mut entry_points, MAX_ENTRY_POINTS - 1);

            // The members may all be behind firewalls. The applicant tries the first entry last.
            if let Some(own_entry) = directory.get(&self.own_id) {
                entry_points.insert(0, own_entry.clone());
            }

            if !is_member {
                self.expect_applicant(applicant.clone());
                self.send_to_members(&ClusterMessage::Expect(applicant.clone()));
            }
        }

        self.send(
            link,
            &ClusterMessage::Referral {
                applicant: applicant.member,
                controller: self.own_id,
                entry_points,
            },
        );
    }

    /// Returns `true` if `key` may have the address `ip` in this cluster. The number of members and
    /// applicants per source prefix is limited, so that one address cannot gain a majority (G-5).
    pub(super) fn prefix_has_room(&self, key: &BotId, ip: IpAddr) -> bool {
        self.membership.as_ref().is_some_and(|membership| {
            let expected = membership.expected.values().map(|other| &other.member);
            let others = expected
                .chain(&membership.signed.directory.members)
                .filter(|other| other.key != *key && self.shares_prefix(other.address.ip(), ip));
            others.count() < MAX_PER_PREFIX
        })
    }

    /// Allows a bot that wants to join the cluster to connect within [`EXPECT_TIMEOUT`]. If too
    /// many such bots are expected, evicts the oldest.
    pub(super) fn expect_applicant(&mut self, applicant: Applicant) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        let key = applicant.member.key;
        membership.expected.insert(key, applicant);

        let deadline = |key: &&BotId| self.timers.get(Timer::Applicant(**key));
        let oldest = membership
            .expected
            .keys()
            .filter(|other| **other != key)
            .min_by_key(deadline)
            .copied();
        if membership.expected.len() > MAX_EXPECTED
            && let Some(oldest) = oldest
        {
            self.reject_applicant(oldest);
        }

        self.timers.set(
            Timer::Applicant(key),
            Some(self.now.instant + EXPECT_TIMEOUT),
        );
    }

    /// Removes an applicant from those that are allowed to connect in order to join the cluster.
    pub(super) fn forget_applicant(&mut self, key: &BotId) {
        self.timers.set(Timer::Applicant(*key), None);
        if let Some(membership) = &mut self.membership {
            membership.expected.remove(key);
            membership.arrivals.remove(key);
        }
    }

    /// Stops expecting a joining bot that timed out, was evicted, joined another cluster or found
    /// this one full, and closes its link. If this bot is the controller, it also notifies the
    /// members (G-8, G-27).
    pub(super) fn reject_applicant(&mut self, applicant: BotId) {
        self.forget_applicant(&applicant);
        if let Some(link) = self.link_with(&applicant, LinkPurpose::Applicant) {
            self.close(link, CloseCode::Full);
        }
        if self.is_controller() {
            self.send_to_members(&ClusterMessage::JoinStatus {
                applicant,
                controller: self.own_id,
                signature: None,
            });
        }
    }

    /// Returns `true` if this cluster expects `applicant` to join, and `signature` is the
    /// applicant's proof that it connected to `controller`'s cluster. The signature covers a nonce,
    /// so proofs from earlier join attempts cannot be replayed (G-7).
    pub(super) fn verify_arrival(
        &self,
        applicant: &BotId,
        controller: &BotId,
        signature: &[u8],
    ) -> bool {
        let expected = self
            .membership
            .as_ref()
            .and_then(|membership| membership.expected.get(applicant));
        let (Some(expected), Ok(signature)) = (expected, signature.try_into()) else {
            return false;
        };

        self.verify(
            applicant,
            "arrival",
            &arrival_bytes(&expected.nonce, controller, applicant),
            signature,
        )
    }

    /// Handles an inbound link from a bot that wants to join, whose handshake carries a signed
    /// statement that it has connected to this cluster.
    ///
    /// That statement is passed on to the cluster's controller. If the bot is already a member and
    /// has only lost its stored state, it is sent the member list.
    pub(super) fn handle_applicant_link(
        &mut self,
        link: LinkId,
        applicant: BotId,
        signature: [u8; 64],
    ) {
        let Some(directory) = self.directory() else {
            return;
        };
        let controller = directory.controller;
        let is_member = directory.get(&applicant).is_some();
        let status = ClusterMessage::JoinStatus {
            applicant,
            controller,
            signature: Some(signature),
        };

        if is_member {
            self.send_directory(link);
        } else if self.is_controller() {
            self.handle_arrival(applicant, signature);
        } else if !self.send_to_member(&controller, &status) {
            self.close(link, CloseCode::Full);
        }
    }

    /// Queues an applicant that has connected for inclusion in the next member list, or rejects it
    /// if the cluster has filled up meanwhile (G-27).
    pub(super) fn handle_arrival(&mut self, applicant: BotId, signature: [u8; 64]) {
        if !self.verify_arrival(&applicant, &self.own_id, &signature) {
            debug!(%applicant, "dropping arrival that is unexpected or has an invalid signature");
            return;
        }

        let max = self.config.max_members.min(MAX_CLUSTER_SIZE);
        let Some(membership) = &mut self.membership else {
            return;
        };
        let has_capacity =
            membership.signed.directory.members.len() + membership.arrivals.len() < max;
        if has_capacity || membership.arrivals.contains_key(&applicant) {
            membership.arrivals.insert(applicant, signature);
        } else {
            self.reject_applicant(applicant);
        }
    }
}

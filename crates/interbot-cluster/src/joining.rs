//! How a newcomer gets into a cluster: it asks the relay, the relay asks the controllers, a controller tells its members whom to expect, and
//! one of those lets the newcomer in.

use alloc::vec::Vec;
use core::time::Duration;

use super::directory::{
    ClusterId, ClusterMember, Directory, DirectoryVersion, MAX_CLUSTER_SIZE, SignedDirectory,
};
use super::election::Term;
use super::events::{ClusterError, ClusterEvent};
use super::links::{LinkPurpose, MAX_PER_PREFIX};
use super::message::{Applicant, ClusterMessage, MAX_ENTRY_POINTS};
use super::{Cluster, Timer};
use interbot::BotId;
use interbot::LinkId;
use interbot::Now;
use interbot::protocol::link::CloseCode;

/// How long a newcomer is expected.
const EXPECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Newcomers expected at a time.
const MAX_EXPECTED: usize = 64;

/// How far a bot without a cluster came.
pub(super) enum JoinState {
    /// It does not look for any.
    Idle,
    /// It asks the relay, now or later.
    ContactingRelay,
    /// No cluster had room.
    NoCapacity,
    /// One of these will let it into the cluster that this one leads.
    Entering {
        controller: BotId,
        entry_points: Vec<ClusterMember>,
    },
}

/// What a newcomer signs that has come.
fn arrival_bytes(nonce: &[u8; 16], controller: &BotId, applicant: &BotId) -> Vec<u8> {
    [&nonce[..], controller.as_bytes(), applicant.as_bytes()].concat()
}

impl Cluster {
    // ---- a newcomer ----

    /// Asks the relay for a place in a cluster, until there is one or [`ClusterEvent::NoRoom`] says that there is none. A bot that has a
    /// place keeps it.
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

    /// Opens a cluster with this bot as its controller, after [`ClusterEvent::NoRoom`]. A relay that has just started knows of no room yet:
    /// [`join`](Self::join) once more some seconds later, before there are too many clusters.
    ///
    /// # Errors
    /// [`ClusterError::CreateNotAllowed`].
    pub fn create(&mut self, now: Now) -> Result<ClusterId, ClusterError> {
        self.advance_clock(now);
        let address = self.address.filter(|_| {
            matches!(self.join_state, JoinState::NoCapacity) && self.membership.is_none()
        });
        let founder = ClusterMember {
            key: self.own_id,
            address: address.ok_or(ClusterError::CreateNotAllowed)?,
            name: self.config.name.clone(),
        };
        let mut cluster = ClusterId([0; 16]);
        self.random.fill(&mut cluster.0);
        let (version, controller) = (
            DirectoryVersion {
                term: Term(1),
                index: 0,
            },
            self.own_id,
        );
        let directory = Directory {
            cluster,
            version,
            controller,
            backup: None,
            members: [founder].into(),
        };
        let signed_directory =
            SignedDirectory::new(directory, Vec::new(), |bytes| self.sign("directory", bytes));
        self.enter_cluster(signed_directory, true);
        self.drive();
        Ok(cluster)
    }

    /// The relay says who lets this bot in.
    pub(super) fn handle_referral(
        &mut self,
        link: LinkId,
        own_entry: &ClusterMember,
        controller: BotId,
        entry_points: Vec<ClusterMember>,
    ) {
        if own_entry.key != self.own_id || self.membership.is_some() {
            return;
        }
        self.address = Some(own_entry.address);
        self.close(link, CloseCode::GoingAway);
        if entry_points.is_empty() {
            self.join_state = JoinState::NoCapacity;
            self.notify(ClusterEvent::NoCapacity);
        } else {
            self.join_state = JoinState::Entering {
                controller,
                entry_points,
            };
            self.dial_next_entry_point();
        }
    }

    /// Goes to the next one that lets it in; when all are gone it asks the relay again.
    pub(super) fn dial_next_entry_point(&mut self) {
        let JoinState::Entering {
            controller,
            entry_points,
        } = &mut self.join_state
        else {
            return;
        };
        if let (controller, Some(member)) = (*controller, entry_points.pop()) {
            let arrival = self.sign_arrival(&controller);
            return self.dial(
                member.key,
                member.address,
                LinkPurpose::EntryPoint,
                &arrival,
            );
        }
        self.join_state = JoinState::ContactingRelay;
        if let Some((relay, _)) = self.config.relay {
            self.schedule_redial(relay);
        }
    }

    /// What shows that it comes to this controller's cluster.
    pub(super) fn sign_arrival(&self, controller: &BotId) -> [u8; 64] {
        self.sign(
            "arrival",
            &arrival_bytes(&self.join_nonce, controller, &self.own_id),
        )
    }

    /// Gets the directory from who lets it in, and is a member. The controller must have signed it that has room: whoever lets it in can show
    /// no other list.
    pub(super) fn handle_first_directory(
        &mut self,
        link: LinkId,
        signed_directory: SignedDirectory,
    ) {
        let JoinState::Entering { controller, .. } = self.join_state else {
            return;
        };
        let directory = &signed_directory.directory;
        let Some(entry) = directory
            .get(&self.own_id)
            .filter(|_| directory.controller == controller)
        else {
            return;
        };
        self.address = Some(entry.address);
        // Whoever leads goes on as a member's link, and the others are left.
        match self.links.get_mut(&link) {
            Some(link_state) if directory.is_controller_or_backup(&link_state.peer) => {
                link_state.purpose = LinkPurpose::Member;
                self.timers.set(Timer::Link(link), None);
            }
            _ => self.close(link, CloseCode::GoingAway),
        }
        self.enter_cluster(signed_directory, false);
    }

    // ---- the cluster ----

    /// The relay asks a controller for room.
    pub(super) fn handle_availability(&mut self, link: LinkId, applicant: Applicant) {
        let (now, max) = (
            self.now.instant,
            self.config.max_members.min(MAX_CLUSTER_SIZE),
        );
        let Some(membership) = &self.membership else {
            return;
        };
        let directory = &membership.signed.directory;
        let entry = &applicant.member;
        // Nobody gets a majority by one address.
        let expected = membership.expected.values().map(|member| &member.member);
        let others = expected
            .chain(&directory.members)
            .filter(|member| member.key != entry.key);
        let same_prefix = others
            .filter(|member| self.shares_prefix(member.address.ip(), entry.address.ip()))
            .count();
        let is_expected = membership.expected.contains_key(&entry.key);
        // Places are for those who come: if all that are expected had one, whoever asks without coming would fill the cluster.
        let has_capacity = directory.members.len() + membership.arrivals.len() < max
            && same_prefix < MAX_PER_PREFIX;
        // A member that lost its records comes again.
        let is_member = directory.get(&entry.key).is_some();
        // A weak key is a member's nowhere.
        let is_valid_key = BotId::from_bytes(*entry.key.as_bytes()).is_ok();
        // A liar would be put out again at once.
        let is_convicted = membership.convicted == Some(entry.key);
        let is_acceptable = membership.election.can_act(now)
            && is_valid_key
            && !is_convicted
            && (has_capacity || is_expected || is_member);
        let mut entry_points: Vec<ClusterMember> = Vec::new();
        if is_acceptable {
            let is_eligible = |member: &&ClusterMember| {
                member.key != self.own_id
                    && member.key != entry.key
                    && membership.is_responsive(now, &member.key)
            };
            entry_points.extend(directory.members.iter().filter(is_eligible).cloned());
            if entry_points.is_empty() {
                entry_points.extend(directory.get(&self.own_id).cloned());
            }
            self.random
                .retain_sample(&mut entry_points, MAX_ENTRY_POINTS);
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

    /// Lets somebody come for a minute; of too many the one that waits longest makes room.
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
        if let Some(oldest) = oldest.filter(|_| membership.expected.len() > MAX_EXPECTED) {
            self.forget_applicant(&oldest);
        }
        self.timers.set(
            Timer::Applicant(key),
            Some(self.now.instant + EXPECT_TIMEOUT),
        );
    }

    /// Expects somebody no longer.
    pub(super) fn forget_applicant(&mut self, key: &BotId) {
        self.timers.set(Timer::Applicant(*key), None);
        if let Some(membership) = &mut self.membership {
            membership.expected.remove(key);
            membership.arrivals.remove(key);
        }
    }

    /// Somebody gets no place, or did not come in a minute: the controller tells the others.
    pub(super) fn reject_applicant(&mut self, applicant: BotId) {
        self.forget_applicant(&applicant);
        let waiting = self.link_with(&applicant, LinkPurpose::Applicant);
        waiting
            .into_iter()
            .for_each(|link| self.close(link, CloseCode::Full));
        if self.is_controller() {
            self.send_to_members(&ClusterMessage::JoinStatus {
                applicant,
                controller: self.own_id,
                signature: None,
            });
        }
    }

    /// Whether somebody who is expected signed that it came to this controller's cluster. What it signed another time counts no more.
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

    /// Somebody came to this bot. Its controller gives a newcomer a place; a member that lost its records gets the directory.
    pub(super) fn handle_applicant_link(
        &mut self,
        link: LinkId,
        applicant: BotId,
        signature: [u8; 64],
    ) {
        let Some(directory) = self.directory() else {
            return;
        };
        let (controller, is_member) = (directory.controller, directory.get(&applicant).is_some());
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

    /// A newcomer is there, and gets its place with the next directory if one is left: of many who come at once the first ones do.
    pub(super) fn handle_arrival(&mut self, applicant: BotId, signature: [u8; 64]) {
        if !self.verify_arrival(&applicant, &self.own_id, &signature) {
            return;
        }
        let max = self.config.max_members.min(MAX_CLUSTER_SIZE);
        let Some(membership) = &mut self.membership else {
            return;
        };
        if membership.signed.directory.members.len() + membership.arrivals.len() < max
            || membership.arrivals.contains_key(&applicant)
        {
            membership.arrivals.insert(applicant, signature);
        } else {
            self.reject_applicant(applicant);
        }
    }
}

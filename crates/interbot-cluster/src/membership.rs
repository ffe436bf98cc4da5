//! This bot's membership in a cluster, and the replication of the directory, which is the cluster's
//! signed member list (G-10, G-11, G-17).
//!
//! As in Raft's single-server membership changes, consecutive directories differ by at most one
//! member, and the controller signs a new one only after a majority has stored the previous one.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use interbot::address::is_public;
use interbot::internal::storage;
use interbot::link::{CloseCode, PeerError};
use interbot::macros::{debug, trace, warn};
use interbot::{BotId, Instant, LinkId};

use super::directory::{
    ClusterMember, Directory, DirectoryVersion, MAX_CLUSTER_SIZE, SignedDirectory, SignedVote,
    vote_bytes,
};
use super::election::{Election, Lease, Term, is_majority};
use super::events::ClusterEvent;
use super::joining::JoinState;
use super::links::LinkPurpose;
use super::message::{Applicant, ClusterMessage};
use super::{AfterPersist, Cluster, MEMBERSHIP_KEY, Timer};

/// How long a cluster member may send no acknowledgement before the controller removes it, in
/// multiples of the leader lease duration (G-16).
const REMOVAL_LEASES: u32 = 5;

/// The version and truncated hash that identify one signed member list of a cluster.
pub(super) type DirectoryStamp = (DirectoryVersion, [u8; 8]);

impl SignedDirectory {
    fn stamp(&self) -> DirectoryStamp {
        (self.directory.version, self.digest())
    }
}

/// The state of a bot that is a member of a cluster.
pub(super) struct ClusterMembership {
    pub(super) signed: SignedDirectory,
    pub(super) election: Election,
    /// The version and digest of the latest member list that this bot has persisted.
    pub(super) stored: DirectoryStamp,
    /// The number of the controller's lease renewal request that this bot has yet to acknowledge.
    pub(super) pending_round: Option<u32>,
    /// The bots that the controller has announced as about to join this cluster.
    pub(super) expected: BTreeMap<BotId, Applicant>,
    /// The joining bots that have connected to the cluster but are not in its member list yet, each
    /// with its signature that proves the connection.
    pub(super) arrivals: BTreeMap<BotId, [u8; 64]>,
    /// For each cluster member, when its latest acknowledgement arrived, and which version of the
    /// member list it has stored.
    pub(super) last_seen: BTreeMap<BotId, (Instant, DirectoryVersion)>,
    /// The signed votes that this bot has received as a candidate in the current leader election,
    /// by voter.
    pub(super) votes: BTreeMap<BotId, [u8; 64]>,
    pub(super) campaign_started_at: Instant,
    pub(super) votes_requested_at: Instant,
    /// The most recent cluster controller against which this bot has seen proof of Byzantine
    /// behaviour.
    pub(super) convicted: Option<BotId>,
    /// The address at which the relay has last seen this bot since it became the controller.
    pub(super) observed_address: Option<SocketAddr>,
}

impl ClusterMembership {
    fn new(signed_directory: SignedDirectory, election: Election, now: Instant) -> Self {
        let last_seen = signed_directory
            .directory
            .keys()
            .into_iter()
            .map(|key| (key, (now, DirectoryVersion::default())))
            .collect();
        Self {
            signed: signed_directory,
            election,
            stored: DirectoryStamp::default(),
            pending_round: None,
            expected: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            last_seen,
            votes: BTreeMap::new(),
            campaign_started_at: now,
            votes_requested_at: now,
            convicted: None,
            observed_address: None,
        }
    }

    /// Returns `true` if the cluster member has sent an acknowledgement recently, which means
    /// within about one leader lease duration.
    pub(super) fn is_responsive(&self, now: Instant, key: &BotId) -> bool {
        self.last_seen
            .get(key)
            .is_some_and(|(seen_at, _)| now.since(*seen_at) < self.election.lease().grant)
    }

    /// Returns `true` if a majority of the cluster has stored exactly the current version of the
    /// member list.
    ///
    /// The controller must wait for this before it signs the next version (G-10): the majorities of
    /// two member lists intersect if the lists differ by one member, but may be disjoint otherwise.
    /// Waiting also makes a controller with rolled-back state catch up before it signs anything.
    fn is_committed(&self) -> bool {
        let version = self.signed.directory.version;
        let replicas = self
            .last_seen
            .iter()
            .filter(|(_, (_, stored))| *stored == version)
            .map(|(key, _)| *key);
        is_majority(&replicas.collect(), &self.signed.directory.keys())
    }

    /// Returns the next version of the cluster's member list, or `None` if no change is due or
    /// allowed.
    ///
    /// Each version removes one member, adds one, or updates the address of the member `moved`, in
    /// this order of priority. It may also appoint another backup controller.
    fn next_directory(&mut self, now: Instant, moved: Option<ClusterMember>) -> Option<Directory> {
        if !self.election.can_act(now) || !self.is_committed() {
            return None;
        }

        let mut next = self.signed.directory.clone();
        let removal_timeout = self.election.lease().duration * REMOVAL_LEASES;
        let should_remove = |key: &BotId| {
            let is_silent = self
                .last_seen
                .get(key)
                .is_none_or(|(seen_at, _)| now.since(*seen_at) >= removal_timeout);
            *key != next.controller && (is_silent || self.convicted == Some(*key))
        };
        if let Some(index) = next
            .members
            .iter()
            .position(|member| should_remove(&member.key))
        {
            next.members.remove(index);
        } else if let Some((key, _)) = self.arrivals.first_key_value()
            // Another controller may have filled the cluster since the applicant arrived.
            && next.members.len() < MAX_CLUSTER_SIZE
        {
            if let Some(applicant) = self.expected.get(key) {
                next.members.push(applicant.member.clone());
            }
        } else if let Some(moved) = moved
            && let Some(member) = next
                .members
                .iter_mut()
                .find(|member| member.key == moved.key)
        {
            *member = moved;
        }

        next.backup = self.choose_backup(now, &next);
        next.version.index += 1;

        let is_changed = next.backup != self.signed.directory.backup
            || next.members != self.signed.directory.members;
        is_changed.then_some(next)
    }

    /// Keeps the backup of `next` if it is responsive. Otherwise prefers the oldest responsive
    /// member.
    fn choose_backup(&self, now: Instant, next: &Directory) -> Option<BotId> {
        if let Some(backup) = next.backup
            && next.get(&backup).is_some()
            && self.is_responsive(now, &backup)
        {
            return Some(backup);
        }

        let others = || {
            next.members
                .iter()
                .map(|member| member.key)
                .filter(|key| *key != next.controller)
        };
        others()
            .find(|key| self.is_responsive(now, key))
            .or_else(|| others().next())
    }
}

impl Cluster {
    /// Makes this bot a member of the cluster with the given member list, or the cluster's
    /// controller if this bot has just created it.
    pub(super) fn enter_cluster(&mut self, signed_directory: SignedDirectory, is_controller: bool) {
        let now = self.now.instant;
        let lease = Lease::new(self.config.lease);
        let keys = signed_directory.directory.keys();
        let vote = is_controller.then_some(self.own_id);
        let election = Election::new(
            self.own_id,
            lease,
            now,
            signed_directory.directory.version.term,
            vote,
            is_controller,
        );

        self.join_state = JoinState::Idle;
        self.was_refused = false;
        let stored = signed_directory.stamp();
        self.membership = Some(ClusterMembership::new(signed_directory, election, now).into());
        self.persist_membership(AfterPersist::AnnounceDirectory(stored));
        self.reset_leaderless_timer();
        self.notify(ClusterEvent::MembersChanged(keys));
    }

    /// Leaves the cluster and starts joining another.
    pub(super) fn leave_cluster(&mut self) {
        debug!("leaving the cluster");
        self.membership = None;
        self.timers.set(Timer::Leaderless, None);
        self.join_state = JoinState::ContactingRelay;
        self.persist(MEMBERSHIP_KEY, Bytes::new());
        self.notify(ClusterEvent::LeftCluster);

        // G-1: the relay learns a peer's role in the handshake, so a former controller needs a new
        // link to apply. That also holds if it is still dialling.
        let mut links = self.links.iter();
        if let Some((&link, _)) = links.find(|(_, state)| state.purpose == LinkPurpose::Relay) {
            self.close(link, CloseCode::GoingAway);
        }
    }

    /// Restarts the timeout of ten lease durations after which this bot leaves a cluster that has
    /// no working controller (G-16).
    pub(super) fn reset_leaderless_timer(&mut self) {
        self.timers.set(
            Timer::Leaderless,
            Some(self.now.instant + self.config.lease * 10),
        );
    }

    /// Persists the election term, this bot's vote and the member list. `next_step` runs once they
    /// are durable.
    pub(super) fn persist_membership(&mut self, next_step: AfterPersist) {
        let Some(membership) = &self.membership else {
            return;
        };
        let (term, vote) = membership.election.term_and_vote();
        let vote = vote.as_ref().map_or(&[0; 32], BotId::as_bytes);
        let signed_directory = ClusterMessage::Directory(membership.signed.clone().into()).encode();
        let body = [&term.0.to_be_bytes()[..], vote, &signed_directory].concat();

        let write = self.persist(
            MEMBERSHIP_KEY,
            storage::encode_item(&self.own_id, MEMBERSHIP_KEY, &body),
        );
        self.after_persist.push_back((write, next_step));
    }

    /// Restores the election term, the vote and the member list from the body of their storage
    /// item. Returns `None` if the body is malformed.
    pub(super) fn restore_membership(&mut self, body: &Bytes) -> Option<()> {
        let (term, rest) = body.split_first_chunk()?;
        let (vote, signed_directory) = rest.split_first_chunk::<32>()?;
        let ClusterMessage::Directory(signed_directory) =
            ClusterMessage::decode(&body.slice_ref(signed_directory)).ok()?
        else {
            return None;
        };
        let term = Term(u64::from_be_bytes(*term));
        let vote = (*vote != [0; 32]).then_some(BotId::from_bytes_unchecked(*vote));

        let now = self.now.instant;
        let lease = Lease::new(self.config.lease);
        let version = signed_directory.directory.version;
        let is_controller =
            signed_directory.directory.controller == self.own_id && version.term == term;
        let election = Election::new(self.own_id, lease, now, term, vote, is_controller);

        self.address = signed_directory
            .directory
            .get(&self.own_id)
            .map(|entry| entry.address);
        let mut membership = ClusterMembership::new(*signed_directory, election, now);
        membership.stored = membership.signed.stamp();
        membership.last_seen.insert(self.own_id, (now, version));
        self.membership = Some(membership.into());
        self.reset_leaderless_timer();
        Some(())
    }

    /// Publishes the next version of the member list if this bot is the controller and a change is
    /// due.
    pub(super) fn update_directory(&mut self) {
        let now = self.now.instant;
        let moved = self.moved_member();
        let Some(membership) = self
            .membership
            .as_mut()
            .filter(|membership| membership.election.is_controller())
        else {
            return;
        };
        let Some(next) = membership.next_directory(now, moved) else {
            return;
        };

        // Publishing forgets the arrival of an admitted applicant, so take its signature first.
        let votes = membership.signed.votes.clone();
        let admitted = membership
            .arrivals
            .first_key_value()
            .filter(|(key, _)| next.get(key).is_some());
        let admitted = admitted.map(|(key, signature)| (*key, Some(*signature)));
        self.publish_directory(next, votes);

        if let Some((applicant, signature)) = admitted {
            // G-7: the other clusters can stop expecting the applicant.
            self.broadcast(&ClusterMessage::JoinStatus {
                applicant,
                controller: self.own_id,
                signature,
            });
        }
    }

    /// Finds a member with a new address, and returns its entry with that address (G-29). The relay
    /// observes the controller's address, and the controller those of the other members.
    fn moved_member(&self) -> Option<ClusterMember> {
        let membership = self.membership.as_ref()?;
        let directory = &membership.signed.directory;

        let own = membership
            .observed_address
            .map(|address| (self.own_id, address));
        let others = self
            .links
            .values()
            .filter(|link_state| link_state.purpose == LinkPurpose::Member)
            .filter(|link_state| link_state.is_open && !link_state.is_dialled)
            .map(|link_state| (link_state.peer, link_state.address));

        own.into_iter().chain(others).find_map(|(key, observed)| {
            let member = directory.get(&key)?;
            let mut address = member.address;

            let ip = observed.ip().to_canonical();
            if ip != address.ip() && self.accepts_new_ip(directory, member, ip) {
                address.set_ip(ip);
            }
            if observed.port() != 0 {
                address.set_port(observed.port());
            }

            (address != member.address).then(|| ClusterMember {
                address,
                ..member.clone()
            })
        })
    }

    /// Returns `true` if `ip`, at which `member` was observed, may replace its listed IP address.
    fn accepts_new_ip(&self, directory: &Directory, member: &ClusterMember, ip: IpAddr) -> bool {
        if member.key != self.own_id && !self.config.checks_addresses {
            return false;
        }

        // An observer on the same computer may see an address that no other computer can dial.
        if ip.is_loopback() && !member.address.ip().is_loopback() {
            return false;
        }

        // An observer in the same private network sees an address that the others cannot dial.
        // A sole member takes it anyway, as it would when creating a cluster.
        let is_usable =
            is_public(ip) || !is_public(member.address.ip()) || directory.members.len() == 1;
        is_usable && self.prefix_has_room(&member.key, ip)
    }

    /// Tells the controller on `link` this bot's port if the directory lists another (G-29).
    pub(super) fn report_new_port(&mut self, link: LinkId) {
        let port = self.config.port;
        if self.address.is_some_and(|listed| listed.port() != port) {
            let name = self.config.name.clone();
            let nonce = [0; 16];
            self.send(link, &ClusterMessage::Join { port, name, nonce });
        }
    }

    /// Signs and adopts a new member list, which is sent to the members once it is durable.
    pub(super) fn publish_directory(&mut self, next: Directory, votes: Vec<SignedVote>) {
        let signed_directory =
            SignedDirectory::new(next, votes, |bytes| self.sign("directory", bytes));
        self.adopt_directory(signed_directory);
    }

    /// Replaces the cluster's member list with a newer one, persists it, and emits events for the
    /// changes.
    fn adopt_directory(&mut self, signed_directory: SignedDirectory) {
        let now = self.now.instant;
        let keys = signed_directory.directory.keys();
        let stored = signed_directory.stamp();
        let Some(membership) = &mut self.membership else {
            return;
        };

        let controller = signed_directory.directory.controller;
        self.address = signed_directory
            .directory
            .get(&self.own_id)
            .map(|entry| entry.address);
        membership.election.follow(now, controller, stored.0.term);
        let before = core::mem::replace(&mut membership.signed, signed_directory).directory;

        membership.last_seen.retain(|key, _| keys.contains(key));
        for key in &keys {
            membership
                .last_seen
                .entry(*key)
                .or_insert((now, DirectoryVersion::default()));
        }
        for key in &keys {
            self.forget_applicant(key);
        }

        self.persist_membership(AfterPersist::AnnounceDirectory(stored));
        if before.controller != controller {
            self.notify(ClusterEvent::ControllerChanged(controller));
        }
        if before.keys() != keys {
            self.notify(ClusterEvent::MembersChanged(keys));
        }
    }

    /// Returns `true` if the member list is signed by the controller that it names.
    fn verify_directory(&self, signed_directory: &SignedDirectory) -> bool {
        self.verify(
            &signed_directory.directory.controller,
            "directory",
            &signed_directory.bytes,
            &signed_directory.signature,
        )
    }

    /// Returns `true` if a signed member list proves that its controller was elected: it must carry
    /// valid votes from a majority of the cluster members that this bot knows.
    fn verify_election(&self, signed_directory: &SignedDirectory) -> bool {
        let Directory {
            cluster,
            version,
            controller,
            ..
        } = &signed_directory.directory;
        let signed_bytes = vote_bytes(cluster, version.term, controller);
        let members = self.directory().map(Directory::keys).unwrap_or_default();

        let votes = signed_directory
            .votes
            .iter()
            .filter(|(voter, _)| members.contains(voter));
        let votes =
            votes.filter(|(voter, signature)| self.verify(voter, "vote", &signed_bytes, signature));
        is_majority(&votes.map(|vote| vote.0).collect(), &members)
    }

    /// Handles a received member list (DIRECTORY), and adopts it if it is newer and its controller
    /// was elected (G-11).
    pub(super) fn handle_directory(
        &mut self,
        link: LinkId,
        new: SignedDirectory,
    ) -> Result<(), PeerError> {
        if !self.verify_directory(&new) {
            return Err(PeerError::BadSignature);
        }
        let Some(membership) = &self.membership else {
            self.handle_first_directory(link, new);
            return Ok(());
        };

        let old = &membership.signed.directory;
        let next = &new.directory;
        if next.cluster != old.cluster {
            debug!(?link, "dropping DIRECTORY of another cluster");
            return Ok(());
        }

        let known = old.version;
        let received = next.version;
        let is_same_term = received.term == known.term && next.controller == old.controller;
        // G-17: adopting a convicted controller's directory would renew the grant to it.
        let is_successor = received > known
            && membership.convicted != Some(next.controller)
            && (is_same_term || (received.term > known.term && self.verify_election(&new)));

        if next.conflicts_with(old) {
            // G-17: the controller has signed both.
            let directories = [membership.signed.clone(), new];
            self.convict_controller(&ClusterMessage::Equivocation(directories.into()));
        } else if is_successor && next.get(&self.own_id).is_none() {
            self.leave_cluster();
        } else if is_successor {
            self.adopt_directory(new);
        } else {
            trace!(
                ?link,
                ?known,
                ?received,
                "dropping DIRECTORY that is not newer or not elected"
            );
        }
        Ok(())
    }

    /// Sends the messages that were waiting for a new member list to become durable.
    ///
    /// The controller sends the list to its members. A member sends an ACK, and forwards the list
    /// to newly admitted bots that joined through it.
    pub(super) fn announce_directory(&mut self, stored: DirectoryStamp) {
        let now = self.now.instant;
        let own_id = self.own_id;
        let Some(membership) = &mut self.membership else {
            return;
        };

        membership.stored = stored;
        membership.last_seen.insert(own_id, (now, stored.0));
        let directory = &membership.signed.directory;
        if directory.version != stored.0 {
            // A newer directory is being written, and is announced in place of this one.
            return;
        }

        let is_controller = directory.controller == own_id;
        let backup = directory.backup;
        let bytes = ClusterMessage::Directory(membership.signed.clone().into()).encode();
        let mut recipients = Vec::new();
        for (link, link_state) in self
            .links
            .iter_mut()
            .filter(|(_, link_state)| link_state.is_open)
        {
            let last_seen = membership.last_seen.get(&link_state.peer);
            if link_state.purpose == LinkPurpose::Applicant && last_seen.is_some() {
                // G-7: the applicant is now a member, and its entry point sends it the directory.
                link_state.purpose = LinkPurpose::Member;
                self.timers.set(Timer::Link(*link), None);
                recipients.push(*link);
            } else if is_controller
                && link_state.purpose == LinkPurpose::Member
                && last_seen.is_some_and(|(_, acknowledged)| *acknowledged < stored.0)
            {
                recipients.push(*link);
            }
        }
        for link in recipients {
            self.send_bytes(link, bytes.clone());
        }

        if is_controller {
            self.send_controllers_to_backup();
        } else {
            // The backup compares the digest with its own, to detect equivocation (G-17).
            if let Some(backup) = backup {
                let ack = self.ack(0);
                self.send_to_member(&backup, &ack);
            }
            self.acknowledge_round();
        }
    }

    /// Sends the current member list only if it is durable. Otherwise a crash could make an honest
    /// controller sign a second list with the same version (G-10).
    pub(super) fn send_directory(&mut self, link: LinkId) {
        let Some(membership) = self
            .membership
            .as_ref()
            .filter(|membership| membership.stored.0 == membership.signed.directory.version)
        else {
            return;
        };
        let signed_directory = ClusterMessage::Directory(membership.signed.clone().into());

        // G-11: a peer that is still behind asks again with its next ACK or REQUEST_VOTE.
        if self.take_repair_token(link) {
            self.send(link, &signed_directory);
        }
    }

    /// Builds an ACK message, which reports the version of this bot's stored member list and
    /// acknowledges round `round` of leader lease renewal. With a `round` of 0, it only reports the
    /// version.
    pub(super) fn ack(&self, round: u32) -> ClusterMessage {
        let (version, digest) = self
            .membership
            .as_ref()
            .map_or_else(DirectoryStamp::default, |membership| membership.stored);
        ClusterMessage::Ack {
            version,
            digest,
            round,
        }
    }

    /// Handles a claim that the controller signed two conflicting member lists (EQUIVOCATION), and
    /// treats the controller as Byzantine if the proof is valid.
    pub(super) fn handle_equivocation(&mut self, directories: Box<[SignedDirectory; 2]>) {
        let Some(controller) = self.directory().map(|directory| directory.controller) else {
            return;
        };

        let [first, second] = &*directories;
        let conflicts = first.directory.conflicts_with(&second.directory);
        let is_authentic = |signed: &SignedDirectory| {
            signed.directory.controller == controller && self.verify_directory(signed)
        };

        if is_authentic(first) && is_authentic(second) && conflicts {
            self.convict_controller(&ClusterMessage::Equivocation(directories));
        } else {
            debug!("dropping EQUIVOCATION that proves nothing about the current controller");
        }
    }

    /// Stops granting the leader lease to a cluster controller that is proved to be Byzantine, and
    /// forwards the proof to other members (G-17).
    pub(super) fn convict_controller(&mut self, proof: &ClusterMessage) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        let controller = membership.signed.directory.controller;
        if controller != self.own_id && membership.convicted != Some(controller) {
            warn!(%controller, "controller is proved to be Byzantine");
            membership.convicted = Some(controller);
            self.send_to_members(proof);
            self.notify(ClusterEvent::ControllerMisbehaved(controller));
        }
    }
}

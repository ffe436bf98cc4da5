//! A member's seat: the directory that it has, and how the controller makes the next one.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::Bytes;

use super::directory::{
    ClusterMember, Directory, DirectoryVersion, SignedDirectory, SignedVote, vote_bytes,
};
use super::election::{Election, Lease, Term, is_majority};
use super::events::ClusterEvent;
use super::joining::JoinState;
use super::links::{ClusterLink, LinkPurpose};
use super::message::{Applicant, ClusterMessage};
use super::{AfterPersist, Cluster, MEMBERSHIP_KEY, Timer};
use interbot::BotId;
use interbot::Instant;
use interbot::LinkId;
use interbot::protocol::link::PeerError;
use interbot::storage;
use interbot::util::address::is_public;

/// After so many leases without a word a member is put out.
const REMOVAL_LEASES: u32 = 5;

/// What is durable of a directory.
pub(super) type DirectoryStamp = (DirectoryVersion, [u8; 8]);

/// A member's place in its cluster.
pub(super) struct ClusterMembership {
    pub(super) signed: SignedDirectory,
    pub(super) election: Election,
    /// The newest directory that is durable, and its digest.
    pub(super) stored: DirectoryStamp,
    /// The controller's last round, until it is answered.
    pub(super) pending_round: Option<u32>,
    /// Who may come, by the controller's word.
    pub(super) expected: BTreeMap<BotId, Applicant>,
    /// Who came and has no place yet, with its signature.
    pub(super) arrivals: BTreeMap<BotId, [u8; 64]>,
    /// When each member was heard last, and which directory it has stored.
    pub(super) last_seen: BTreeMap<BotId, (Instant, DirectoryVersion)>,
    /// Votes for this bot, since when it stands, and when it asked last.
    pub(super) votes: BTreeMap<BotId, [u8; 64]>,
    pub(super) campaign_started_at: Instant,
    pub(super) votes_requested_at: Instant,
    /// A controller that was proved to lie.
    pub(super) convicted: Option<BotId>,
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
        }
    }

    /// Whether somebody answered the controller lately.
    pub(super) fn is_responsive(&self, now: Instant, key: &BotId) -> bool {
        self.last_seen
            .get(key)
            .is_some_and(|(seen_at, _)| now.since(*seen_at) < self.election.lease().grant)
    }

    /// Whether a majority has stored this very directory. Before that there is no next one: two lists that differ by one member have no
    /// majorities without a member in common, but two that differ by more may. A controller with old records gets the newest one first.
    fn is_committed(&self) -> bool {
        let version = self.signed.directory.version;
        let replicas = self
            .last_seen
            .iter()
            .filter(|(_, (_, stored))| *stored == version)
            .map(|(key, _)| *key);
        is_majority(&replicas.collect(), &self.signed.directory.keys())
    }

    /// The next directory, if something is to be changed: one member less or more, one that `moved`, or another backup.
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
        } else if let Some((key, _)) = self.arrivals.first_key_value() {
            next.members.extend(
                self.expected
                    .get(key)
                    .map(|applicant| applicant.member.clone()),
            );
        } else if let Some(moved) = moved {
            next.members
                .iter_mut()
                .filter(|member| member.key == moved.key)
                .for_each(|member| *member = moved.clone());
        }
        let others = || {
            next.members
                .iter()
                .map(|member| member.key)
                .filter(|key| *key != next.controller)
        };
        let backup = next
            .backup
            .filter(|key| next.get(key).is_some() && self.is_responsive(now, key));
        next.backup = backup
            .or_else(|| others().find(|key| self.is_responsive(now, key)))
            .or_else(|| others().next());
        next.version.index += 1;
        let is_changed = next.backup != self.signed.directory.backup
            || next.members != self.signed.directory.members;
        is_changed.then_some(next)
    }
}

impl Cluster {
    // ---- getting and losing it ----

    /// Takes its place in a cluster, as its founder or as a member.
    pub(super) fn enter_cluster(&mut self, signed_directory: SignedDirectory, is_controller: bool) {
        let (now, lease, keys) = (
            self.now.instant,
            Lease::new(self.config.lease),
            signed_directory.directory.keys(),
        );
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
        let stored = (
            signed_directory.directory.version,
            signed_directory.digest(),
        );
        self.membership = Some(ClusterMembership::new(signed_directory, election, now).into());
        self.persist_membership(AfterPersist::AnnounceDirectory(stored));
        self.reset_leaderless_timer();
        self.notify(ClusterEvent::MembersChanged(keys));
    }

    /// Is in no cluster any more, and looks for another.
    pub(super) fn leave_cluster(&mut self) {
        self.membership = None;
        self.timers.set(Timer::Leaderless, None);
        self.join_state = JoinState::ContactingRelay;
        self.persist(MEMBERSHIP_KEY, Bytes::new());
        self.notify(ClusterEvent::LeftCluster);
    }

    /// Somebody leads: this bot stays for ten more leases.
    pub(super) fn reset_leaderless_timer(&mut self) {
        self.timers.set(
            Timer::Leaderless,
            Some(self.now.instant + self.config.lease * 10),
        );
    }

    /// Writes the seat down; what is to be done then waits for it.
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

    /// Goes on with a seat that was written down; nothing when it cannot be read.
    pub(super) fn restore_membership(&mut self, body: &Bytes) -> Option<()> {
        let (term, rest) = body.split_first_chunk()?;
        let (vote, signed_directory) = rest.split_first_chunk::<32>()?;
        let ClusterMessage::Directory(signed_directory) =
            ClusterMessage::decode(&body.slice_ref(signed_directory)).ok()?
        else {
            return None;
        };
        let (term, vote) = (
            Term(u64::from_be_bytes(*term)),
            Some(*vote).filter(|vote| *vote != [0; 32]),
        );
        let (now, lease, version) = (
            self.now.instant,
            Lease::new(self.config.lease),
            signed_directory.directory.version,
        );
        let is_controller =
            signed_directory.directory.controller == self.own_id && version.term == term;
        let election = Election::new(
            self.own_id,
            lease,
            now,
            term,
            vote.map(BotId::from_bytes_unchecked),
            is_controller,
        );
        self.address = signed_directory
            .directory
            .get(&self.own_id)
            .map(|entry| entry.address);
        let mut membership = ClusterMembership::new(*signed_directory, election, now);
        membership.stored = (version, membership.signed.digest());
        membership.last_seen.insert(self.own_id, (now, version));
        self.membership = Some(membership.into());
        self.reset_leaderless_timer();
        Some(())
    }

    // ---- directories ----

    /// A controller signs the next directory, if one is due.
    pub(super) fn update_directory(&mut self) {
        let (now, moved) = (self.now.instant, self.moved_member());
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
        let votes = membership.signed.votes.clone();
        let admitted = membership
            .arrivals
            .first_key_value()
            .filter(|(key, _)| next.get(key).is_some());
        let admitted = admitted.map(|(key, signature)| (*key, Some(*signature)));
        self.publish_directory(next, votes);
        if let Some((applicant, signature)) = admitted {
            // Whoever else expects it can forget it.
            self.broadcast(&ClusterMessage::JoinStatus {
                applicant,
                controller: self.own_id,
                signature,
            });
        }
    }

    /// The new entry of a member that comes from another address than the directory says. One that only its neighbours can dial is not
    /// taken in place of a public one.
    fn moved_member(&self) -> Option<ClusterMember> {
        let directory = self.directory().filter(|_| self.config.checks_addresses)?;
        let is_inbound_member = |link_state: &&ClusterLink| {
            link_state.purpose == LinkPurpose::Member
                && link_state.is_open
                && !link_state.is_dialled
        };
        self.links
            .values()
            .filter(is_inbound_member)
            .find_map(|link_state| {
                let (member, ip) = (
                    directory.get(&link_state.peer)?,
                    link_state.address.ip().to_canonical(),
                );
                let has_moved =
                    ip != member.address.ip() && (is_public(ip) || !is_public(member.address.ip()));
                let address = SocketAddr::new(ip, member.address.port());
                has_moved.then(|| ClusterMember {
                    address,
                    ..member.clone()
                })
            })
    }

    /// Signs a directory; it leaves once it is durable.
    pub(super) fn publish_directory(&mut self, next: Directory, votes: Vec<SignedVote>) {
        let signed_directory =
            SignedDirectory::new(next, votes, |bytes| self.sign("directory", bytes));
        self.adopt_directory(signed_directory);
    }

    /// Takes a newer directory for its own.
    fn adopt_directory(&mut self, signed_directory: SignedDirectory) {
        let (now, keys, stored) = (
            self.now.instant,
            signed_directory.directory.keys(),
            (
                signed_directory.directory.version,
                signed_directory.digest(),
            ),
        );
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
        keys.iter().for_each(|key| {
            _ = membership
                .last_seen
                .entry(*key)
                .or_insert((now, DirectoryVersion::default()))
        });
        keys.iter().for_each(|key| self.forget_applicant(key));
        self.persist_membership(AfterPersist::AnnounceDirectory(stored));
        if before.controller != controller {
            self.notify(ClusterEvent::ControllerChanged(controller));
        }
        if before.keys() != keys {
            self.notify(ClusterEvent::MembersChanged(keys));
        }
    }

    /// Whether its controller signed a directory.
    fn verify_directory(&self, signed_directory: &SignedDirectory) -> bool {
        self.verify(
            &signed_directory.directory.controller,
            "directory",
            &signed_directory.bytes,
            &signed_directory.signature,
        )
    }

    /// Whether a majority of the members that this bot knows elected a directory's controller.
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

    /// Another has a directory: it is taken if it is newer, and its controller was elected.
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
        let (old, next) = (&membership.signed.directory, &new.directory);
        if next.cluster != old.cluster {
            return Ok(());
        }
        let (known, received) = (old.version, next.version);
        let is_same_term = received.term == known.term && next.controller == old.controller;
        let is_successor = received > known
            && (is_same_term || received.term > known.term && self.verify_election(&new));
        if is_same_term && received == known && new.bytes != membership.signed.bytes {
            let directories = [membership.signed.clone(), new];
            self.convict_controller(&ClusterMessage::Equivocation(directories.into()));
        } else if is_successor && next.get(&self.own_id).is_none() {
            self.leave_cluster();
        } else if is_successor {
            self.adopt_directory(new);
        }
        Ok(())
    }

    /// A directory is durable: the controller gives it to all, a member says that it has it, and who let somebody in passes it on.
    pub(super) fn announce_directory(&mut self, stored: DirectoryStamp) {
        let (now, own_id) = (self.now.instant, self.own_id);
        let Some(membership) = &mut self.membership else {
            return;
        };
        membership.stored = stored;
        membership.last_seen.insert(own_id, (now, stored.0));
        let directory = &membership.signed.directory;
        if directory.version != stored.0 {
            return;
        }
        let (is_controller, backup) = (directory.controller == own_id, directory.backup);
        let bytes = ClusterMessage::Directory(membership.signed.clone().into()).encode();
        let mut recipients = Vec::new();
        for (link, link_state) in self
            .links
            .iter_mut()
            .filter(|(_, link_state)| link_state.is_open)
        {
            let last_seen = membership.last_seen.get(&link_state.peer);
            if link_state.purpose == LinkPurpose::Applicant && last_seen.is_some() {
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
        recipients
            .into_iter()
            .for_each(|link| self.send_bytes(link, bytes.clone()));
        if is_controller {
            self.send_controllers_to_backup();
        } else {
            let ack = self.ack(0);
            backup
                .into_iter()
                .for_each(|backup| _ = self.send_to_member(&backup, &ack));
            self.acknowledge_round();
        }
    }

    /// Shows the directory to somebody, once it is durable: nobody may sign another of an edition that others have seen.
    pub(super) fn send_directory(&mut self, link: LinkId) {
        let Some(membership) = self
            .membership
            .as_ref()
            .filter(|membership| membership.stored.0 == membership.signed.directory.version)
        else {
            return;
        };
        let signed_directory = ClusterMessage::Directory(membership.signed.clone().into());
        self.send(link, &signed_directory);
    }

    /// Tells which directory this bot has stored, and which round it answers.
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

    // ---- lies ----

    /// Two directories that are to be the controller's.
    pub(super) fn handle_equivocation(&mut self, directories: Box<[SignedDirectory; 2]>) {
        let Some(controller) = self.directory().map(|directory| directory.controller) else {
            return;
        };
        let identity = |signed_directory: &SignedDirectory| {
            (
                signed_directory.directory.cluster,
                signed_directory.directory.version,
            )
        };
        let are_authentic = directories.iter().all(|signed_directory| {
            signed_directory.directory.controller == controller
                && self.verify_directory(signed_directory)
        });
        if are_authentic
            && identity(&directories[0]) == identity(&directories[1])
            && directories[0].bytes != directories[1].bytes
        {
            self.convict_controller(&ClusterMessage::Equivocation(directories));
        }
    }

    /// The controller is proved to lie: this bot keeps to it no longer, and shows the others why.
    pub(super) fn convict_controller(&mut self, proof: &ClusterMessage) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        let controller = membership.signed.directory.controller;
        if controller != self.own_id && membership.convicted.replace(controller) != Some(controller)
        {
            self.send_to_members(proof);
            self.notify(ClusterEvent::ControllerMisbehaved(controller));
        }
    }
}

//! A member's seat: the directory that it has, and how the controller makes the next one.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::Bytes;

use super::directory::{
    ClusterMember, Directory, Edition, SignedDirectory, SignedVote, vote_bytes,
};
use super::events::ClusterEvent;
use super::joining::PlaceSearch;
use super::links::{Bond, LinkErrand};
use super::message::{ClusterMessage, Newcomer};
use super::succession::{Lease, Succession, Term, is_majority};
use super::{Cluster, SEAT, SeatWrite, Timer};
use interbot::BotId;
use interbot::Instant;
use interbot::LinkId;
use interbot::protocol::link::Fault;
use interbot::storage;
use interbot::util::address::is_public;

/// After so many leases without a word a member is put out.
const PATIENCE: u32 = 5;

/// What is durable of a directory.
pub(super) type Stored = (Edition, [u8; 8]);

/// A member's place in its cluster.
pub(super) struct Seat {
    pub(super) list: SignedDirectory,
    pub(super) succession: Succession,
    /// The newest directory that is durable, and its digest.
    pub(super) stored: Stored,
    /// The controller's last round, until it is answered.
    pub(super) round: Option<u32>,
    /// Who may come, by the controller's word.
    pub(super) expected: BTreeMap<BotId, Newcomer>,
    /// Who came and has no place yet, with its signature.
    pub(super) arrivals: BTreeMap<BotId, [u8; 64]>,
    /// When each member was heard last, and which directory it has stored.
    pub(super) heard: BTreeMap<BotId, (Instant, Edition)>,
    /// Votes for this bot, since when it stands, and when it asked last.
    pub(super) votes: BTreeMap<BotId, [u8; 64]>,
    pub(super) stood_at: Instant,
    pub(super) asked_at: Instant,
    /// A controller that was proved to lie.
    pub(super) liar: Option<BotId>,
}

impl Seat {
    fn new(list: SignedDirectory, succession: Succession, now: Instant) -> Self {
        let heard = list
            .directory
            .keys()
            .into_iter()
            .map(|key| (key, (now, Edition::default())))
            .collect();
        Self {
            list,
            succession,
            stored: Stored::default(),
            round: None,
            expected: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            heard,
            votes: BTreeMap::new(),
            stood_at: now,
            asked_at: now,
            liar: None,
        }
    }

    /// Whether somebody answered the controller lately.
    pub(super) fn is_heard(&self, now: Instant, key: &BotId) -> bool {
        self.heard
            .get(key)
            .is_some_and(|(at, _)| now.since(*at) < self.succession.lease().promise)
    }

    /// Whether a majority has stored this very directory. Before that there is no next one: two lists that differ by one member have no
    /// majorities without a member in common, but two that differ by more may. A controller with old records gets the newest one first.
    fn is_settled(&self) -> bool {
        let edition = self.list.directory.edition;
        let has_it = self
            .heard
            .iter()
            .filter(|(_, (_, stored))| *stored == edition)
            .map(|(key, _)| *key);
        is_majority(&has_it.collect(), &self.list.directory.keys())
    }

    /// The next directory, if something is to be changed: one member less or more, one that `moved`, or another backup.
    fn next(&mut self, now: Instant, moved: Option<ClusterMember>) -> Option<Directory> {
        if !self.succession.may_act(now) || !self.is_settled() {
            return None;
        }
        let mut next = self.list.directory.clone();
        let patience = self.succession.lease().lasts * PATIENCE;
        let is_gone = |key: &BotId| {
            let is_silent = self
                .heard
                .get(key)
                .is_none_or(|(at, _)| now.since(*at) >= patience);
            *key != next.controller && (is_silent || self.liar == Some(*key))
        };
        if let Some(gone) = next.members.iter().position(|member| is_gone(&member.key)) {
            next.members.remove(gone);
        } else if let Some((key, _)) = self.arrivals.first_key_value() {
            next.members.extend(
                self.expected
                    .get(key)
                    .map(|newcomer| newcomer.entry.clone()),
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
            .filter(|key| next.get(key).is_some() && self.is_heard(now, key));
        next.backup = backup
            .or_else(|| others().find(|key| self.is_heard(now, key)))
            .or_else(|| others().next());
        next.edition.index += 1;
        let is_changed = next.backup != self.list.directory.backup
            || next.members != self.list.directory.members;
        is_changed.then_some(next)
    }
}

impl Cluster {
    // ---- getting and losing it ----

    /// Takes its place in a cluster, as its founder or as a member.
    pub(super) fn sit_down(&mut self, list: SignedDirectory, leads: bool) {
        let (now, lease, keys) = (
            self.now.instant,
            Lease::new(self.config.lease),
            list.directory.keys(),
        );
        let vote = leads.then_some(self.own);
        let succession = Succession::new(
            self.own,
            lease,
            now,
            list.directory.edition.term,
            vote,
            leads,
        );
        self.search = PlaceSearch::Idle;
        let stored = (list.directory.edition, list.digest());
        self.seat = Some(Seat::new(list, succession, now).into());
        self.store_seat(SeatWrite::Directory(stored));
        self.is_led();
        self.notify(ClusterEvent::Members(keys));
    }

    /// Is in no cluster any more, and looks for another.
    pub(super) fn leave(&mut self) {
        self.seat = None;
        self.timers.set(Timer::Stranded, None);
        self.search = PlaceSearch::Relay;
        self.persist(SEAT, Bytes::new());
        self.notify(ClusterEvent::Outside);
    }

    /// Somebody leads: this bot stays for ten more leases.
    pub(super) fn is_led(&mut self) {
        self.timers.set(
            Timer::Stranded,
            Some(self.now.instant + self.config.lease * 10),
        );
    }

    /// Writes the seat down; what is to be done then waits for it.
    pub(super) fn store_seat(&mut self, then: SeatWrite) {
        let Some(seat) = &self.seat else { return };
        let (term, vote) = seat.succession.vote();
        let vote = vote.as_ref().map_or(&[0; 32], BotId::as_bytes);
        let list = ClusterMessage::Directory(seat.list.clone().into()).encode();
        let body = [&term.0.to_be_bytes()[..], vote, &list].concat();
        let write = self.persist(SEAT, storage::close(&self.own, SEAT, &body));
        self.waiting.push_back((write, then));
    }

    /// Goes on with a seat that was written down; nothing when it cannot be read.
    pub(super) fn restore_seat(&mut self, body: &Bytes) -> Option<()> {
        let (term, rest) = body.split_first_chunk()?;
        let (vote, list) = rest.split_first_chunk::<32>()?;
        let ClusterMessage::Directory(list) = ClusterMessage::decode(&body.slice_ref(list)).ok()?
        else {
            return None;
        };
        let (term, vote) = (
            Term(u64::from_be_bytes(*term)),
            Some(*vote).filter(|vote| *vote != [0; 32]),
        );
        let (now, lease, edition) = (
            self.now.instant,
            Lease::new(self.config.lease),
            list.directory.edition,
        );
        let leads = list.directory.controller == self.own && edition.term == term;
        let succession =
            Succession::new(self.own, lease, now, term, vote.map(BotId::proved), leads);
        self.address = list.directory.get(&self.own).map(|entry| entry.address);
        let mut seat = Seat::new(*list, succession, now);
        seat.stored = (edition, seat.list.digest());
        seat.heard.insert(self.own, (now, edition));
        self.seat = Some(seat.into());
        self.is_led();
        Some(())
    }

    // ---- directories ----

    /// A controller signs the next directory, if one is due.
    pub(super) fn lead(&mut self) {
        let (now, moved) = (self.now.instant, self.moved_member());
        let Some(seat) = self
            .seat
            .as_mut()
            .filter(|seat| seat.succession.is_controller())
        else {
            return;
        };
        let Some(next) = seat.next(now, moved) else {
            return;
        };
        let votes = seat.list.votes.clone();
        let came = seat
            .arrivals
            .first_key_value()
            .filter(|(key, _)| next.get(key).is_some());
        let came = came.map(|(key, signature)| (*key, Some(*signature)));
        self.publish(next, votes);
        if let Some((newcomer, signature)) = came {
            // Whoever else expects it can forget it.
            self.note(&ClusterMessage::Status {
                newcomer,
                controller: self.own,
                signature,
            });
        }
    }

    /// The new entry of a member that comes from another address than the directory says. One that only its neighbours can dial is not
    /// taken in place of a public one.
    fn moved_member(&self) -> Option<ClusterMember> {
        let directory = self.directory().filter(|_| self.config.checks_addresses)?;
        let is_its =
            |bond: &&Bond| bond.errand == LinkErrand::Member && bond.is_open && !bond.is_dialled;
        self.links.values().filter(is_its).find_map(|bond| {
            let (member, ip) = (directory.get(&bond.peer)?, bond.address.ip().to_canonical());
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
    pub(super) fn publish(&mut self, next: Directory, votes: Vec<SignedVote>) {
        let list = SignedDirectory::new(next, votes, |bytes| self.sign("directory", bytes));
        self.adopt(list);
    }

    /// Takes a newer directory for its own.
    fn adopt(&mut self, list: SignedDirectory) {
        let (now, keys, stored) = (
            self.now.instant,
            list.directory.keys(),
            (list.directory.edition, list.digest()),
        );
        let Some(seat) = &mut self.seat else { return };
        let controller = list.directory.controller;
        self.address = list.directory.get(&self.own).map(|entry| entry.address);
        seat.succession.follow(now, controller, stored.0.term);
        let before = core::mem::replace(&mut seat.list, list).directory;
        seat.heard.retain(|key, _| keys.contains(key));
        keys.iter()
            .for_each(|key| _ = seat.heard.entry(*key).or_insert((now, Edition::default())));
        keys.iter().for_each(|key| self.forget_newcomer(key));
        self.store_seat(SeatWrite::Directory(stored));
        if before.controller != controller {
            self.notify(ClusterEvent::Controller(controller));
        }
        if before.keys() != keys {
            self.notify(ClusterEvent::Members(keys));
        }
    }

    /// Whether its controller signed a directory.
    fn is_controllers(&self, list: &SignedDirectory) -> bool {
        self.is_signed(
            &list.directory.controller,
            "directory",
            &list.bytes,
            &list.signature,
        )
    }

    /// Whether a majority of the members that this bot knows elected a directory's controller.
    fn is_elected(&self, list: &SignedDirectory) -> bool {
        let Directory {
            cluster,
            edition,
            controller,
            ..
        } = &list.directory;
        let text = vote_bytes(cluster, edition.term, controller);
        let members = self.directory().map(Directory::keys).unwrap_or_default();
        let votes = list
            .votes
            .iter()
            .filter(|(voter, _)| members.contains(voter));
        let votes =
            votes.filter(|(voter, signature)| self.is_signed(voter, "vote", &text, signature));
        is_majority(&votes.map(|vote| vote.0).collect(), &members)
    }

    /// Another has a directory: it is taken if it is newer, and its controller was elected.
    pub(super) fn take_directory(
        &mut self,
        link: LinkId,
        new: SignedDirectory,
    ) -> Result<(), Fault> {
        if !self.is_controllers(&new) {
            return Err(Fault::BadSignature);
        }
        let Some(seat) = &self.seat else {
            self.enter(link, new);
            return Ok(());
        };
        let (old, next) = (&seat.list.directory, &new.directory);
        if next.cluster != old.cluster {
            return Ok(());
        }
        let (known, shown) = (old.edition, next.edition);
        let is_same_term = shown.term == known.term && next.controller == old.controller;
        let is_next =
            shown > known && (is_same_term || shown.term > known.term && self.is_elected(&new));
        if is_same_term && shown == known && new.bytes != seat.list.bytes {
            let two = [seat.list.clone(), new];
            self.convict(&ClusterMessage::Lie(two.into()));
        } else if is_next && next.get(&self.own).is_none() {
            self.leave();
        } else if is_next {
            self.adopt(new);
        }
        Ok(())
    }

    /// A directory is durable: the controller gives it to all, a member says that it has it, and who let somebody in passes it on.
    pub(super) fn tell_directory(&mut self, stored: Stored) {
        let (now, own) = (self.now.instant, self.own);
        let Some(seat) = &mut self.seat else { return };
        seat.stored = stored;
        seat.heard.insert(own, (now, stored.0));
        let directory = &seat.list.directory;
        if directory.edition != stored.0 {
            return;
        }
        let (leads, backup) = (directory.controller == own, directory.backup);
        let bytes = ClusterMessage::Directory(seat.list.clone().into()).encode();
        let mut gets = Vec::new();
        for (link, bond) in self.links.iter_mut().filter(|(_, bond)| bond.is_open) {
            let is_in = seat.heard.get(&bond.peer);
            if bond.errand == LinkErrand::Newcomer && is_in.is_some() {
                bond.errand = LinkErrand::Member;
                self.timers.set(Timer::Link(*link), None);
                gets.push(*link);
            } else if leads
                && bond.errand == LinkErrand::Member
                && is_in.is_some_and(|(_, has)| *has < stored.0)
            {
                gets.push(*link);
            }
        }
        gets.into_iter()
            .for_each(|link| self.send_bytes(link, bytes.clone()));
        if leads {
            self.brief_backup();
        } else {
            let held = self.held(0);
            backup
                .into_iter()
                .for_each(|backup| _ = self.tell_member(&backup, &held));
            self.answer_round();
        }
    }

    /// Shows the directory to somebody, once it is durable: nobody may sign another of an edition that others have seen.
    pub(super) fn show_directory(&mut self, link: LinkId) {
        let Some(seat) = self
            .seat
            .as_ref()
            .filter(|seat| seat.stored.0 == seat.list.directory.edition)
        else {
            return;
        };
        let list = ClusterMessage::Directory(seat.list.clone().into());
        self.send(link, &list);
    }

    /// Tells which directory this bot has stored, and which round it answers.
    pub(super) fn held(&self, round: u32) -> ClusterMessage {
        let (edition, digest) = self
            .seat
            .as_ref()
            .map_or_else(Stored::default, |seat| seat.stored);
        ClusterMessage::Held {
            edition,
            digest,
            round,
        }
    }

    // ---- lies ----

    /// Two directories that are to be the controller's.
    pub(super) fn take_lie(&mut self, two: Box<[SignedDirectory; 2]>) {
        let Some(controller) = self.directory().map(|directory| directory.controller) else {
            return;
        };
        let name = |list: &SignedDirectory| (list.directory.cluster, list.directory.edition);
        let are_its = two
            .iter()
            .all(|list| list.directory.controller == controller && self.is_controllers(list));
        if are_its && name(&two[0]) == name(&two[1]) && two[0].bytes != two[1].bytes {
            self.convict(&ClusterMessage::Lie(two));
        }
    }

    /// The controller is proved to lie: this bot keeps to it no longer, and shows the others why.
    pub(super) fn convict(&mut self, proof: &ClusterMessage) {
        let Some(seat) = &mut self.seat else { return };
        let controller = seat.list.directory.controller;
        if controller != self.own && seat.liar.replace(controller) != Some(controller) {
            self.tell_members(proof);
            self.notify(ClusterEvent::Liar(controller));
        }
    }
}

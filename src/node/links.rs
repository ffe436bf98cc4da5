//! Links in the node: it takes streams and bytes from the host, admits or refuses peers, and hands each message to the router.

use alloc::string::String;
use core::time::Duration;

use bytes::Bytes;

use super::interface::{Event, Input};
use super::{MessageWay, Node};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::OpenLink;
use crate::protocol::link::{
    Authenticated, Binding, Capabilities, CloseReason, Code, Fault, Link, LinkKind, LinkStep, Side,
};
use crate::protocol::link_table::{
    AcceptError, ApplicantLink, DialError, LinkEntry, LinkInfo, Stage, Undrained,
};
use crate::time::Instant;
use crate::wire::MessageKind;

/// Handshakes of applicants under way: 16, so that strangers who know the community leave the slots to members;
/// the oldest makes room.
const HALF_OPEN_APPLICANTS: usize = 16;
/// Links besides those of children, where neighbours are found: for those who keep this bot in reserve, and who only visit.
const RESERVE: usize = 32;

/// How a peer that proved its key is met.
enum PeerVerdict {
    Admit { instead_of: Option<LinkId> },
    Refuse(Code, Duration),
    Drop(Fault),
}

impl Node {
    // ---- what the host says ----

    /// Takes a stream that somebody opened to this bot.
    ///
    /// # Errors
    /// [`AcceptError`]; close the stream.
    pub fn handle_accepted(
        &mut self,
        now: Instant,
        binding: Binding,
    ) -> Result<LinkId, AcceptError> {
        let now = self.enter(now, |_| Input::Accepted(binding));
        let link = self.accept(now, binding);
        self.end(now, link)
    }

    /// Tells that the stream of an [`Action::Dial`](crate::Action::Dial) is open.
    pub fn handle_dialled(&mut self, now: Instant, id: LinkId, binding: Binding) {
        let now = self.enter(now, |_| Input::Dialled(id, binding));
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        let (Stage::Dialling { .. }, Some(peer)) = (&entry.stage, entry.dialled) else {
            return;
        };
        let kind = self.dialled_kind(&peer);
        if let Some((other, _)) = self
            .links
            .rival(id, peer)
            .filter(|_| kind == LinkKind::Member)
        {
            // The peer came by itself meanwhile. An applicant's link is another one.
            self.links.serve_target(other);
            self.close_entry(now, id, CloseReason::Here(Code::AlreadyConnected), true);
            return self.settle(now);
        }
        let applicant = (kind == LinkKind::Applicant)
            .then(|| ApplicantLink::dialled(now, self.limits.times.handshake));
        let (seed, setup) = (*self.random.secret(), self.setup_for(kind));
        let (strings, times) = (&mut self.own_strings, self.limits.times);
        let link = Link::dial(setup, now, seed, binding, kind, peer, strings, times);
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        entry.stage = Stage::Live(link);
        entry.applicant = applicant;
        self.settle(now);
    }

    /// Takes bytes that were read from a link's stream, in order, in pieces of up to 256 KiB: what they bring for other links
    /// has to fit those links' queues. Those of a closed link are ignored.
    ///
    /// # Errors
    /// [`Undrained`]; poll, then hand in the same bytes again.
    pub fn handle_bytes(
        &mut self,
        now: Instant,
        id: LinkId,
        bytes: &[u8],
    ) -> Result<(), Undrained> {
        let now = self.enter(now, |node| {
            let is_taken = node.check_drained().is_ok()
                && node
                    .links
                    .get(id)
                    .is_some_and(|entry| entry.link().is_some());
            Input::Bytes(
                id,
                Bytes::copy_from_slice(if is_taken { bytes } else { &[] }),
            )
        });
        let taken = self.check_drained().map(|()| {
            if self.links.is_too_much(id, bytes.len()) {
                self.close_entry(now, id, Fault::OverBudget.into(), true);
            } else {
                self.read_link(now, id, bytes);
            }
        });
        self.end(now, taken)
    }

    /// Tells how many bytes of the link's [`Action::Send`](crate::Action::Send) were written to its stream. Without it nothing more is sent once
    /// [`Limits::window_bytes`](crate::node::Limits::window_bytes) are on their way.
    pub fn handle_written(&mut self, now: Instant, id: LinkId, bytes: usize) {
        let now = self.enter(now, |_| Input::Written(id, bytes));
        let Some(entry) = self.links.get_mut(id) else {
            return;
        };
        let waited = entry.written(now, bytes, &self.limits);
        while let Some(post) = entry.flow.next_own_post() {
            self.machines.live.note_sent(post);
        }
        // Where nothing waits for the window, room in it changes nothing.
        if waited {
            let _ = self.links.touch(id);
            self.settle(now);
        }
    }

    /// Tells that a link's stream ended or broke, or that it could not be opened.
    pub fn handle_ended(&mut self, now: Instant, id: LinkId) {
        let now = self.enter(now, |_| Input::Ended(id));
        let Some(entry) = self.links.get(id) else {
            return;
        };
        let reason = if entry.link().is_some() {
            CloseReason::Ended
        } else {
            CloseReason::Unreachable
        };
        self.close_entry(now, id, reason, false);
        self.settle(now);
    }

    /// Keeps a link with the member at this address, and dials again whenever it is lost.
    ///
    /// The address means something to the host only. A second call changes it, and does not wait for the next attempt.
    ///
    /// # Errors
    /// [`DialError`].
    pub fn dial(
        &mut self,
        now: Instant,
        peer: BotId,
        address: impl Into<String>,
    ) -> Result<(), DialError> {
        let address = address.into();
        let now = self.enter(now, |_| Input::Dial(peer, address.clone()));
        let done = if peer == self.id() {
            Err(DialError::OurOwnKey)
        } else if !self.members.contains(&peer) {
            Err(DialError::NotAMember(peer))
        } else {
            self.links
                .add_target(now, peer, address, &self.limits, self.check_drained())
        };
        if done.is_ok() {
            self.run_link_timers(now);
        }
        self.end(now, done)
    }

    /// Dials this peer no more, and closes the link with it, whoever dialled.
    pub fn forget(&mut self, now: Instant, peer: BotId) {
        let now = self.enter(now, |_| Input::Forget(peer));
        self.links.targets.remove(&peer);
        for id in self.links.filter(|entry| entry.peer() == Some(peer)) {
            self.close_link(now, id, Code::GoingAway);
        }
        self.settle(now);
    }

    /// Closes a link and tells the peer this code. A peer that this bot dials is dialled again later.
    pub fn close(&mut self, now: Instant, id: LinkId, code: Code) {
        let now = self.enter(now, |_| Input::Close(id, code));
        self.close_link(now, id, code);
        self.settle(now);
    }

    /// All links, open or not yet, in the order in which they were made.
    pub fn links(&self) -> impl Iterator<Item = LinkInfo> {
        self.links.iter().map(|(id, entry)| LinkInfo {
            link: id,
            peer: entry.peer(),
            side: entry.side(),
            open_since: entry.opened_at,
            is_eager: entry.is_open() && self.machines.live.is_eager(id),
        })
    }

    // ---- what comes by a link ----

    fn accept(&mut self, now: Instant, binding: Binding) -> Result<LinkId, AcceptError> {
        self.check_drained()?;
        if self
            .setup
            .facts()
            .capabilities
            .has(Capabilities::CLIENT_ONLY)
        {
            return Err(AcceptError::ClientOnly);
        }
        if self.links.half_open() >= self.limits.half_open {
            let oldest = self.links.oldest_half_open().ok_or(AcceptError::Full)?;
            self.close_entry(now, oldest, CloseReason::Here(Code::Full), true);
        }
        let seed = *self.random.secret();
        let link = Link::accept(self.setup.clone(), now, seed, binding, self.limits.times);
        let entry = LinkEntry::new(Stage::Live(link), None, &self.limits, &mut self.random, now);
        let id = self.links.insert(entry);
        Ok(id)
    }

    /// Works off all bytes of one link.
    fn read_link(&mut self, now: Instant, id: LinkId, mut input: &[u8]) {
        while let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
            let step = link.step(now, &mut input);
            match step {
                LinkStep::NeedMore => return,
                LinkStep::Hello => self.on_hello(now, id),
                LinkStep::Proved => self.on_proved(now, id),
                LinkStep::Open => self.announce(now, id),
                LinkStep::Message(message) => self.on_message(now, id, &message),
                LinkStep::Closed(reason) => self.close_entry(now, id, reason, true),
            }
            // What a message changes holds for the next one.
            self.work.steps = 0;
            self.drain(now);
        }
    }

    fn on_hello(&mut self, now: Instant, id: LinkId) {
        let is_applicant = self
            .links
            .get(id)
            .and_then(LinkEntry::link)
            .and_then(Link::knocks_as)
            == Some(LinkKind::Applicant);
        let allowed = self.handshakes.try_take(now);
        if allowed
            && is_applicant
            && self.links.applicants_knocking().count() >= HALF_OPEN_APPLICANTS
        {
            let oldest = self.links.applicants_knocking().next();
            oldest.into_iter().for_each(|oldest| {
                self.close_entry(now, oldest, CloseReason::Here(Code::Full), true)
            });
        }
        if let Some(entry) = self.links.touch(id).filter(|_| is_applicant) {
            entry.applicant = Some(ApplicantLink::taken(now));
        }
        let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) else {
            return;
        };
        if !allowed {
            link.refuse(now, Code::Full, Duration::from_secs(1));
            self.close_entry(now, id, CloseReason::Here(Code::Full), true);
        } else if let Err(fault) = link.answer() {
            self.close_entry(now, id, fault.into(), true);
        }
    }

    fn on_proved(&mut self, now: Instant, id: LinkId) {
        if let Some(entry) = self.links.touch(id) {
            // A signature does not show that a stranger's key is of prime order, as an id is.
            let is_id = |peer: &BotId| {
                self.members.contains(peer) || BotId::from_bytes(*peer.as_bytes()).is_ok()
            };
            entry.proved = entry
                .link()
                .and_then(Link::peer)
                .map(|proof| proof.peer)
                .filter(is_id);
        }
        match self.verdict(now, id) {
            PeerVerdict::Admit { instead_of } => {
                self.links.serve_target(id);
                if let Some(old) = instead_of {
                    self.close_link(now, old, Code::Replaced);
                }
                if let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
                    link.admit(now);
                    self.announce(now, id);
                }
            }
            PeerVerdict::Refuse(code, after) => {
                if code == Code::AlreadyConnected {
                    self.links.probe_rival(now, id);
                }
                if let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
                    link.refuse(now, code, after);
                }
                self.close_entry(now, id, CloseReason::Here(code), true);
            }
            PeerVerdict::Drop(fault) => self.close_entry(now, id, fault.into(), true),
        }
    }

    /// Applicants have a verdict of their own. Others: whether it is a member, is not shut out, has the string, has no other link, and finds room.
    fn verdict(&mut self, now: Instant, id: LinkId) -> PeerVerdict {
        let Some(link) = self.links.get(id).and_then(LinkEntry::link) else {
            return PeerVerdict::Drop(Fault::BadFrame);
        };
        let Some(proof) = link.peer() else {
            return PeerVerdict::Drop(Fault::BadFrame);
        };
        let Some(peer) = self.links.get(id).and_then(LinkEntry::peer) else {
            return PeerVerdict::Refuse(Code::UnknownMember, Duration::ZERO);
        };
        if proof.kind != LinkKind::Member {
            let credentials = proof.facts.credentials.clone();
            return self.verdict_on_applicant(now, id, peer, &credentials);
        }
        if !self.members.contains(&peer) {
            return PeerVerdict::Refuse(Code::UnknownMember, Duration::ZERO);
        }
        if let Some(rest) = self.links.penalties.rest(now, &peer) {
            return PeerVerdict::Refuse(Code::Full, rest);
        }
        if !link.take_string(
            &self.strings_key,
            self.peer_strings.entry(peer).or_default(),
        ) {
            return PeerVerdict::Drop(Fault::BadChallenge);
        }
        match self.links.rival(id, peer) {
            // Opposite directions: the link that the lower id dialled stays.
            Some((old, Side::Client)) if peer < self.setup.id() => PeerVerdict::Admit {
                instead_of: Some(old),
            },
            Some(_) => PeerVerdict::Refuse(Code::AlreadyConnected, Duration::ZERO),
            None if self.links.children() >= self.most_children() => {
                PeerVerdict::Refuse(Code::Full, Duration::from_secs(60))
            }
            None => PeerVerdict::Admit { instead_of: None },
        }
    }

    /// With neighbours that it finds itself a bot has room for twice its children, for those who keep it in reserve, and for
    /// visitors.
    fn most_children(&self) -> usize {
        let needed = self
            .machines
            .neighbours
            .as_ref()
            .map_or(0, |neighbours| 2 * neighbours.children() + RESERVE);
        self.limits.children.max(needed)
    }

    /// Without a ledger there is nothing to apply for. An applicant that is of no use makes room.
    fn verdict_on_applicant(
        &mut self,
        now: Instant,
        id: LinkId,
        peer: BotId,
        credentials: &[u8],
    ) -> PeerVerdict {
        let (clocks, most) = (self.clocks(now), self.limits.applicants);
        if most == 0 || !self.serves_applicants() {
            return PeerVerdict::Refuse(Code::UnknownMember, Duration::ZERO);
        }
        let Some(goes) =
            self.machines
                .admissions
                .handle_link_up(clocks, id, peer, credentials, most)
        else {
            return PeerVerdict::Refuse(Code::Full, Duration::from_secs(60));
        };
        goes.into_iter()
            .for_each(|(link, code)| self.close_link(now, link, code));
        PeerVerdict::Admit { instead_of: None }
    }

    fn announce(&mut self, now: Instant, id: LinkId) {
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        let Some(proof) = entry.link().and_then(Link::peer) else {
            return;
        };
        let (peer, is_with_member) = (proof.peer, entry.applicant.is_none());
        let Authenticated {
            kind,
            side,
            suite,
            bound,
            ..
        } = *proof;
        let opened = Event::LinkUp {
            link: id,
            peer,
            kind,
            side,
            suite,
            bound,
            facts: proof.facts.clone(),
        };
        (entry.opened_at, entry.proved) = (Some(now), Some(peer));
        self.links.serve_target(id);
        // An applicant's link never replaces a member's, even when a member applies.
        if is_with_member {
            // A dial that is still under way has become needless.
            if let Some(needless) = self.links.dialling(peer) {
                self.close_entry(
                    now,
                    needless,
                    CloseReason::Here(Code::AlreadyConnected),
                    true,
                );
            }
            // The verdict saw to it at the server; the client's own dial is closed there when the peer's link opens.
            promised!(
                self.links.rival(id, peer).is_none(),
                "one link with one key"
            );
        }
        self.handshakes_done += 1;
        self.outbox.notify(opened);
        self.tell_link_up(now, id);
    }

    /// Every machine hears of an open link with a member, and those that have to do with joining of one with an applicant.
    pub(super) fn tell_link_up(&mut self, now: Instant, id: LinkId) {
        let (clocks, Some(entry)) = (self.clocks(now), self.links.get(id)) else {
            return;
        };
        let Some((link, proof)) = entry.link().and_then(|link| Some((link, link.peer()?))) else {
            return;
        };
        let (peer, height, round_trip) = (proof.peer, proof.facts.epoch_height, link.round_trip());
        let (is_own, is_fixed) = (
            entry.dialled.is_some(),
            self.links.targets.contains_key(&peer),
        );
        let link = OpenLink {
            id,
            peer,
            is_own,
            is_fixed,
            round_trip,
        };
        if entry.applicant.is_none() {
            self.machines
                .for_each(|machine| machine.handle_link_up(clocks, &link));
        } else {
            self.tell_applying(clocks, &link, height);
        }
        self.count_free_slots(now);
    }

    /// Every machine hears of a link that is closed, or could not be opened.
    pub(super) fn tell_link_down(
        &mut self,
        now: Instant,
        id: LinkId,
        entry: &LinkEntry,
        reason: &CloseReason,
    ) {
        let clocks = self.clocks(now);
        self.machines
            .for_each(|machine| machine.handle_link_down(clocks, id));
        if let Some(peer) = entry.peer().filter(|_| self.has_ledger()) {
            // Who was removed while it was off is told so by nobody that it may link with as a member.
            let is_refused = matches!(
                reason,
                CloseReason::Peer {
                    code: Code::UnknownMember,
                    ..
                }
            );
            if is_refused && entry.applicant.is_none() {
                self.strangers_to.insert(peer);
            } else {
                self.strangers_to.remove(&peer);
            }
            self.lose_inviter(now, id, peer, entry);
        }
        let failed = entry
            .dialled
            .filter(|peer| entry.opened_at.is_none() && !self.links.targets.contains_key(peer));
        if let (Some(peer), Some(neighbours)) = (failed, &mut self.machines.neighbours) {
            neighbours.handle_dial_failed(now, peer);
        }
        self.count_free_slots(now);
    }

    fn on_message(&mut self, now: Instant, id: LinkId, bytes: &Bytes) {
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        entry.over_budget_until = entry.posts.spend(now, 1);
        if entry.posts.debt() > 4 * u64::from(self.limits.posts.burst) {
            // The host was asked to stop reading and did not.
            return self.close_entry(now, id, Fault::OverBudget.into(), true);
        }
        self.monitors
            .iter()
            .for_each(|monitor| monitor.message(id, entry.peer(), MessageWay::In, bytes));
        let is_for_joining = entry.applicant.is_some();
        let is_applying = is_for_joining && entry.dialled.is_some();
        if let Some(applicant) = entry.applicant.as_mut().filter(|_| is_applying) {
            applicant.note_news(now, bytes.len());
        }
        // An applicant and its inviter speak of joining, members of all else, and both of the ledger.
        let is_allowed = |kind: &MessageKind| match kind {
            MessageKind::Apply => is_for_joining,
            MessageKind::Receipt => is_applying,
            MessageKind::Ledger => true,
            _ => !is_for_joining,
        };
        let kind = MessageKind::of(bytes)
            .filter(is_allowed)
            .ok_or(Fault::BadMessage);
        match kind.and_then(|kind| self.hear(self.clocks(now), id, kind, bytes)) {
            Ok(0) => {}
            Ok(posts) => {
                if let Some(entry) = self.links.touch(id) {
                    entry.over_budget_until = entry
                        .posts
                        .spend(now, u32::try_from(posts).unwrap_or(u32::MAX));
                }
            }
            Err(fault) => return self.close_entry(now, id, fault.into(), true),
        }
        self.work.is_joining_news |= is_applying;
    }
}

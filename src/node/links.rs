//! Links in the node: it takes streams and bytes from the host, admits or refuses peers, and hands each message to the router.

use alloc::string::String;
use core::time::Duration;

use bytes::Bytes;

use super::io::{Event, Input};
use super::{Direction, Node};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::protocol::OpenLink;
use crate::protocol::link::{
    AuthenticatedPeer, Capabilities, ChannelBinding, CloseCode, CloseReason, Link, LinkKind,
    LinkStep, PeerError, Side,
};
use crate::protocol::link_table::{
    AcceptError, ApplicantLink, DialError, LinkEntry, LinkInfo, LinkStage, OutputQueueFull,
};
use crate::time::Instant;
use crate::wire::MessageKind;

/// Handshakes of applicants under way: 16, so that strangers who know the community leave the slots to members;
/// the oldest makes room.
const MAX_APPLICANT_HANDSHAKES: usize = 16;
/// Links besides those of children, where neighbours are found: for those who keep this bot in reserve, and who only visit.
const EXTRA_OVERLAY_LINKS: usize = 32;

/// How a peer that proved its key is met.
enum AdmissionDecision {
    Admit { replaces: Option<LinkId> },
    Refuse(CloseCode, Duration),
    Drop(PeerError),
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
        binding: ChannelBinding,
    ) -> Result<LinkId, AcceptError> {
        let now = self.begin_input(now, |_| Input::Accepted(binding));
        let link = self.accept(now, binding);
        self.finish_input(now, link)
    }

    /// Tells that the stream of an [`Action::Dial`](crate::Action::Dial) is open.
    pub fn handle_dialled(&mut self, now: Instant, id: LinkId, binding: ChannelBinding) {
        let now = self.begin_input(now, |_| Input::Dialled(id, binding));
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        let (LinkStage::Dialling { .. }, Some(peer)) = (&entry.stage, entry.dialled) else {
            return;
        };
        let kind = self.outbound_link_kind(&peer);
        if let Some((other, _)) = self
            .links
            .find_duplicate(id, peer)
            .filter(|_| kind == LinkKind::Member)
        {
            // The peer came by itself meanwhile. An applicant's link is another one.
            self.links.bind_target(other);
            self.remove_link(
                now,
                id,
                CloseReason::Local(CloseCode::AlreadyConnected),
                true,
            );
            return self.settle(now);
        }
        let applicant = (kind == LinkKind::Applicant)
            .then(|| ApplicantLink::dialled(now, self.limits.link_timeouts.handshake));
        let (seed, handshake_config) = (*self.random.secret(), self.handshake_config_for(kind));
        let (strings, times) = (&mut self.sent_challenges, self.limits.link_timeouts);
        let link = Link::dial(
            handshake_config,
            now,
            seed,
            binding,
            kind,
            peer,
            strings,
            times,
        );
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        entry.stage = LinkStage::Connected(link);
        entry.applicant = applicant;
        self.settle(now);
    }

    /// Takes bytes that were read from a link's stream, in order, in pieces of up to 256 KiB: what they bring for other links
    /// has to fit those links' queues. Those of a closed link are ignored.
    ///
    /// # Errors
    /// [`OutputQueueFull`]; poll, then hand in the same bytes again.
    pub fn handle_bytes(
        &mut self,
        now: Instant,
        id: LinkId,
        bytes: &[u8],
    ) -> Result<(), OutputQueueFull> {
        let now = self.begin_input(now, |node| {
            let is_taken = node.check_output_capacity().is_ok()
                && node
                    .links
                    .get(id)
                    .is_some_and(|entry| entry.link().is_some());
            Input::Bytes(
                id,
                Bytes::copy_from_slice(if is_taken { bytes } else { &[] }),
            )
        });
        let taken = self.check_output_capacity().map(|()| {
            if self.links.charge_applicant(id, bytes.len()) {
                self.remove_link(now, id, PeerError::RateLimitExceeded.into(), true);
            } else {
                self.read_link(now, id, bytes);
            }
        });
        self.finish_input(now, taken)
    }

    /// Tells how many bytes of the link's [`Action::Send`](crate::Action::Send) were written to its stream. Without it nothing more is sent once
    /// [`Limits::send_window_bytes`](crate::node::Limits::send_window_bytes) are on their way.
    pub fn handle_written(&mut self, now: Instant, id: LinkId, bytes: usize) {
        let now = self.begin_input(now, |_| Input::Written(id, bytes));
        let Some(entry) = self.links.get_mut(id) else {
            return;
        };
        let waited = entry.handle_written(now, bytes, &self.limits);
        while let Some(post) = entry.send_queue.pop_written_post() {
            self.machines.broadcast.handle_post_sent(post);
        }
        // Where nothing waits for the window, room in it changes nothing.
        if waited {
            let _ = self.links.touch(id);
            self.settle(now);
        }
    }

    /// Tells that a link's stream ended or broke, or that it could not be opened.
    pub fn handle_disconnected(&mut self, now: Instant, id: LinkId) {
        let now = self.begin_input(now, |_| Input::Disconnected(id));
        let Some(entry) = self.links.get(id) else {
            return;
        };
        let reason = if entry.link().is_some() {
            CloseReason::Disconnected
        } else {
            CloseReason::Unreachable
        };
        self.remove_link(now, id, reason, false);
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
        let now = self.begin_input(now, |_| Input::Dial(peer, address.clone()));
        let result = if peer == self.id() {
            Err(DialError::SelfConnection)
        } else if !self.members.contains(&peer) {
            Err(DialError::NotAMember(peer))
        } else {
            self.links.add_target(
                now,
                peer,
                address,
                &self.limits,
                self.check_output_capacity(),
            )
        };
        if result.is_ok() {
            self.run_link_timers(now);
        }
        self.finish_input(now, result)
    }

    /// Dials this peer no more, and closes the link with it, whoever dialled.
    pub fn disconnect(&mut self, now: Instant, peer: BotId) {
        let now = self.begin_input(now, |_| Input::Disconnect(peer));
        self.links.targets.remove(&peer);
        for id in self.links.ids_where(|entry| entry.peer() == Some(peer)) {
            self.close_link(now, id, CloseCode::GoingAway);
        }
        self.settle(now);
    }

    /// Closes a link and tells the peer this code. A peer that this bot dials is dialled again later.
    pub fn close(&mut self, now: Instant, id: LinkId, code: CloseCode) {
        let now = self.begin_input(now, |_| Input::Close(id, code));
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
            is_eager: entry.is_open() && self.machines.broadcast.is_eager(id),
        })
    }

    // ---- what comes by a link ----

    fn accept(&mut self, now: Instant, binding: ChannelBinding) -> Result<LinkId, AcceptError> {
        self.check_output_capacity()?;
        if self
            .handshake_config
            .params()
            .capabilities
            .contains(Capabilities::CLIENT_ONLY)
        {
            return Err(AcceptError::ClientOnly);
        }
        if self.links.pending_handshakes() >= self.limits.max_pending_handshakes {
            let oldest = self
                .links
                .oldest_pending_handshake()
                .ok_or(AcceptError::TooManyHandshakes)?;
            self.remove_link(now, oldest, CloseReason::Local(CloseCode::Full), true);
        }
        let seed = *self.random.secret();
        let link = Link::accept(
            self.handshake_config.clone(),
            now,
            seed,
            binding,
            self.limits.link_timeouts,
        );
        let entry = LinkEntry::new(
            LinkStage::Connected(link),
            None,
            &self.limits,
            &mut self.random,
            now,
        );
        let id = self.links.insert(entry);
        Ok(id)
    }

    /// Works off all bytes of one link.
    fn read_link(&mut self, now: Instant, id: LinkId, mut input: &[u8]) {
        while let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
            let step = link.step(now, &mut input);
            match step {
                LinkStep::NeedMore => return,
                LinkStep::ConnectReceived => self.on_hello(now, id),
                LinkStep::PeerAuthenticated => self.on_authenticated(now, id),
                LinkStep::Open => self.on_open(now, id),
                LinkStep::Message(message) => self.on_message(now, id, &message),
                LinkStep::Closed(reason) => self.remove_link(now, id, reason, true),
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
            .and_then(Link::claimed_kind)
            == Some(LinkKind::Applicant);
        let allowed = self.handshake_limiter.try_consume(now);
        if allowed
            && is_applicant
            && self.links.pending_applicants().count() >= MAX_APPLICANT_HANDSHAKES
        {
            let oldest = self.links.pending_applicants().next();
            oldest.into_iter().for_each(|oldest| {
                self.remove_link(now, oldest, CloseReason::Local(CloseCode::Full), true)
            });
        }
        if let Some(entry) = self.links.touch(id).filter(|_| is_applicant) {
            entry.applicant = Some(ApplicantLink::accepted(now));
        }
        let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) else {
            return;
        };
        if !allowed {
            link.refuse(now, CloseCode::Full, Duration::from_secs(1));
            self.remove_link(now, id, CloseReason::Local(CloseCode::Full), true);
        } else if let Err(error) = link.send_connect_ack() {
            self.remove_link(now, id, error.into(), true);
        }
    }

    fn on_authenticated(&mut self, now: Instant, id: LinkId) {
        if let Some(entry) = self.links.touch(id) {
            // A signature does not show that a stranger's key is of prime order, as an id is.
            let is_id = |peer: &BotId| {
                self.members.contains(peer) || BotId::from_bytes(*peer.as_bytes()).is_ok()
            };
            entry.authenticated = entry
                .link()
                .and_then(Link::peer)
                .map(|proof| proof.peer)
                .filter(is_id);
        }
        match self.decide_admission(now, id) {
            AdmissionDecision::Admit { replaces } => {
                self.links.bind_target(id);
                if let Some(old) = replaces {
                    self.close_link(now, old, CloseCode::Replaced);
                }
                if let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
                    link.admit(now);
                    self.on_open(now, id);
                }
            }
            AdmissionDecision::Refuse(code, after) => {
                if code == CloseCode::AlreadyConnected {
                    self.links.probe_duplicate(now, id);
                }
                if let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
                    link.refuse(now, code, after);
                }
                self.remove_link(now, id, CloseReason::Local(code), true);
            }
            AdmissionDecision::Drop(error) => self.remove_link(now, id, error.into(), true),
        }
    }

    /// Applicants have a verdict of their own. Others: whether it is a member, is not shut out, has the string, has no other link, and finds room.
    fn decide_admission(&mut self, now: Instant, id: LinkId) -> AdmissionDecision {
        let Some(link) = self.links.get(id).and_then(LinkEntry::link) else {
            return AdmissionDecision::Drop(PeerError::BadFrame);
        };
        let Some(proof) = link.peer() else {
            return AdmissionDecision::Drop(PeerError::BadFrame);
        };
        let Some(peer) = self.links.get(id).and_then(LinkEntry::peer) else {
            return AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO);
        };
        if proof.kind != LinkKind::Member {
            let credentials = proof.params.credentials.clone();
            return self.decide_applicant_admission(now, id, peer, &credentials);
        }
        if !self.members.contains(&peer) {
            return AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO);
        }
        if let Some(rest) = self.links.penalties.remaining(now, &peer) {
            return AdmissionDecision::Refuse(CloseCode::Full, rest);
        }
        if !link.check_challenge(
            &self.challenge_cache_key,
            self.received_challenges.entry(peer).or_default(),
        ) {
            return AdmissionDecision::Drop(PeerError::BadChallenge);
        }
        match self.links.find_duplicate(id, peer) {
            // Opposite directions: the link that the lower id dialled stays.
            Some((old, Side::Client)) if peer < self.handshake_config.id() => {
                AdmissionDecision::Admit {
                    replaces: Some(old),
                }
            }
            Some(_) => AdmissionDecision::Refuse(CloseCode::AlreadyConnected, Duration::ZERO),
            None if self.links.inbound_links() >= self.max_inbound_links() => {
                AdmissionDecision::Refuse(CloseCode::Full, Duration::from_secs(60))
            }
            None => AdmissionDecision::Admit { replaces: None },
        }
    }

    /// With neighbours that it finds itself a bot has room for twice its children, for those who keep it in reserve, and for
    /// visitors.
    fn max_inbound_links(&self) -> usize {
        let needed = self.machines.overlay.as_ref().map_or(0, |overlay| {
            2 * overlay.max_children() + EXTRA_OVERLAY_LINKS
        });
        self.limits.max_inbound_links.max(needed)
    }

    /// Without a ledger there is nothing to apply for. An applicant that is of no use makes room.
    fn decide_applicant_admission(
        &mut self,
        now: Instant,
        id: LinkId,
        peer: BotId,
        credentials: &[u8],
    ) -> AdmissionDecision {
        let (clocks, max) = (self.clocks(now), self.limits.max_applicant_links);
        if max == 0 || !self.accepts_applicants() {
            return AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO);
        }
        let Some(goes) =
            self.machines
                .admissions
                .handle_link_up(clocks, id, peer, credentials, max)
        else {
            return AdmissionDecision::Refuse(CloseCode::Full, Duration::from_secs(60));
        };
        goes.into_iter()
            .for_each(|(link, code)| self.close_link(now, link, code));
        AdmissionDecision::Admit { replaces: None }
    }

    fn on_open(&mut self, now: Instant, id: LinkId) {
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        let Some(proof) = entry.link().and_then(Link::peer) else {
            return;
        };
        let (peer, is_member_link) = (proof.peer, entry.applicant.is_none());
        let AuthenticatedPeer {
            kind,
            side,
            suite,
            channel_bound: bound,
            ..
        } = *proof;
        let opened = Event::LinkUp {
            link: id,
            peer,
            kind,
            side,
            suite,
            channel_bound: bound,
            params: proof.params.clone(),
        };
        (entry.opened_at, entry.authenticated) = (Some(now), Some(peer));
        self.links.bind_target(id);
        // An applicant's link never replaces a member's, even when a member applies.
        if is_member_link {
            // A dial that is still under way has become needless.
            if let Some(redundant) = self.links.dialling(peer) {
                self.remove_link(
                    now,
                    redundant,
                    CloseReason::Local(CloseCode::AlreadyConnected),
                    true,
                );
            }
            // The verdict saw to it at the server; the client's own dial is closed there when the peer's link opens.
            invariant!(
                self.links.find_duplicate(id, peer).is_none(),
                "one link with one key"
            );
        }
        self.completed_handshakes += 1;
        self.outbox.notify(opened);
        self.notify_link_up(now, id);
    }

    /// Every machine hears of an open link with a member, and those that have to do with joining of one with an applicant.
    pub(super) fn notify_link_up(&mut self, now: Instant, id: LinkId) {
        let (clocks, Some(entry)) = (self.clocks(now), self.links.get(id)) else {
            return;
        };
        let Some((link, proof)) = entry.link().and_then(|link| Some((link, link.peer()?))) else {
            return;
        };
        let (peer, height, round_trip) = (proof.peer, proof.params.epoch_height, link.round_trip());
        let (is_own, is_pinned) = (
            entry.dialled.is_some(),
            self.links.targets.contains_key(&peer),
        );
        let link = OpenLink {
            id,
            peer,
            is_outbound: is_own,
            is_pinned,
            round_trip,
        };
        if entry.applicant.is_none() {
            self.machines
                .for_each(|machine| machine.handle_link_up(clocks, &link));
        } else {
            self.notify_applicant_link_up(clocks, &link, height);
        }
        self.update_free_slots(now);
    }

    /// Every machine hears of a link that is closed, or could not be opened.
    pub(super) fn notify_link_down(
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
                    code: CloseCode::UnknownMember,
                    ..
                }
            );
            if is_refused && entry.applicant.is_none() {
                self.rejected_by.insert(peer);
            } else {
                self.rejected_by.remove(&peer);
            }
            self.on_inviter_link_down(now, id, peer, entry);
        }
        let failed = entry
            .dialled
            .filter(|peer| entry.opened_at.is_none() && !self.links.targets.contains_key(peer));
        if let (Some(peer), Some(overlay)) = (failed, &mut self.machines.overlay) {
            overlay.handle_dial_failed(now, peer);
        }
        self.update_free_slots(now);
    }

    fn on_message(&mut self, now: Instant, id: LinkId, bytes: &Bytes) {
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        entry.rate_limited_until = entry.rate_limit.consume(now, 1);
        if entry.rate_limit.debt() > 4 * u64::from(self.limits.link_message_rate.burst) {
            // The host was asked to stop reading and did not.
            return self.remove_link(now, id, PeerError::RateLimitExceeded.into(), true);
        }
        self.monitors
            .iter()
            .for_each(|monitor| monitor.on_message(id, entry.peer(), Direction::Inbound, bytes));
        let is_applicant_link = entry.applicant.is_some();
        let is_applying = is_applicant_link && entry.dialled.is_some();
        if let Some(applicant) = entry.applicant.as_mut().filter(|_| is_applying) {
            applicant.handle_progress(now, bytes.len());
        }
        // An applicant and its inviter speak of joining, members of all else, and both of the ledger.
        let is_allowed = |kind: &MessageKind| match kind {
            MessageKind::Apply => is_applicant_link,
            MessageKind::Receipt => is_applying,
            MessageKind::Ledger => true,
            _ => !is_applicant_link,
        };
        let kind = MessageKind::of(bytes)
            .filter(is_allowed)
            .ok_or(PeerError::BadMessage);
        match kind.and_then(|kind| self.dispatch_message(self.clocks(now), id, kind, bytes)) {
            Ok(0) => {}
            Ok(posts) => {
                if let Some(entry) = self.links.touch(id) {
                    entry.rate_limited_until = entry
                        .rate_limit
                        .consume(now, u32::try_from(posts).unwrap_or(u32::MAX));
                }
            }
            Err(error) => return self.remove_link(now, id, error.into(), true),
        }
        self.work.join_state_changed |= is_applying;
    }
}

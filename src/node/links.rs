//! The link-related API of the node: accepting and dialling streams, admitting authenticated peers,
//! and passing their messages to the router.
//!
//! The handshake itself is implemented by `protocol::link`. This module makes the decisions that
//! need node-wide state: rate limits (L-17), admission (L-23) and duplicate links (L-54 to L-56).
//! The rules are those of the [wire protocol](crate::manual::protocol).

use alloc::string::String;
use core::time::Duration;

use bytes::Bytes;

use super::io::{Action, Event, Input};
use super::router::OVERLAY_MESSAGE_TOKENS;
use super::{Direction, Node};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, info, trace};
use crate::protocol::OpenLink;
use crate::protocol::link::{
    ChannelBinding, CloseCode, CloseReason, Link, LinkKind, LinkStep, PeerError, Side,
};
use crate::protocol::link_table::{
    AcceptError, DialError, LinkEntry, LinkInfo, LinkPurpose, LinkStage, OutputQueueFull,
    RestrictedLink,
};
use crate::protocol::membership::{LinkAccess, MemberStatus};
use crate::time::Instant;
use crate::util::address_list::AddressList;
use crate::wire::MessageKind;

/// The number of extra inbound links allowed when the overlay is enabled. They serve bots that use
/// this one as a backup parent in the spanning tree, or that connect briefly to discover peers.
const EXTRA_OVERLAY_LINKS: usize = 32;
/// The retry-after hint for a peer that is refused because the handshake rate limit is exhausted.
const HANDSHAKE_RETRY_AFTER: Duration = Duration::from_secs(1);
/// The retry-after hint for a peer that is refused because this bot has reached its limit of
/// inbound member links.
const FULL_RETRY_AFTER: Duration = Duration::from_secs(60);
/// The retry-after hint for a peer that is refused because all restricted links are in use.
const RESTRICTED_RETRY_AFTER: Duration = Duration::from_secs(15);
/// How far a peer may overdraw its link's token bucket, in multiples of the burst size, before the
/// link is closed (P-9).
const MAX_DEBT_BURSTS: u64 = 4;
/// The cost of an invalid HEAD gossip message on a consensus link, in tokens of the link's rate
/// limit. It covers the signatures of a full message (M-58.1).
const INVALID_HEAD_MESSAGE_TOKENS: usize = 100;

/// The server's decision whether to accept a link from a client that has authenticated in the
/// handshake (L-23).
enum AdmissionDecision {
    /// Accept the client's link. If `replaces` names an existing link with the same peer, close
    /// that one first.
    Admit { replaces: Option<LinkId> },
    /// Refuse the client with an encrypted rejection (KO) that carries this close code and
    /// retry-after hint.
    Refuse(CloseCode, Duration),
    /// Drop the client's connection without sending a response, because of the given error.
    Drop(PeerError),
}

impl Node {
    /// Reports that a peer has opened a stream to this bot, and returns the id of the new link.
    ///
    /// `binding` ties the handshake to the stream's TLS session. Pass [`ChannelBinding::None`] for
    /// a stream without TLS. If too many handshakes are pending, the node closes the oldest to make
    /// room.
    ///
    /// # Errors
    ///
    /// Returns an error if this bot is client-only, if
    /// [`Limits::max_pending_handshakes`](super::Limits::max_pending_handshakes) is 0, or if the
    /// output queue is full. The host must then close the stream.
    #[doc(hidden)]
    pub fn handle_accepted(
        &mut self,
        now: Instant,
        binding: ChannelBinding,
    ) -> Result<LinkId, AcceptError> {
        let now = self.begin_input(now, |_| Input::Accepted(binding));
        let link = self.accept_link(now, binding);
        self.finish_input(now, link)
    }

    /// Reports that the stream requested by an [`Action::Dial`] is open, and
    /// starts the handshake.
    ///
    /// `binding` ties the handshake to the stream's TLS session. Pass [`ChannelBinding::None`] for
    /// a stream without TLS. The call is ignored if the link has been closed in the meantime.
    #[doc(hidden)]
    pub fn handle_dialled(&mut self, now: Instant, id: LinkId, binding: ChannelBinding) {
        let now = self.begin_input(now, |_| Input::Dialled(id, binding));
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        let (LinkStage::Dialling { .. }, Some(peer)) = (&entry.stage, entry.dialled) else {
            return;
        };
        let purpose = entry.purpose;
        let kind = match purpose {
            LinkPurpose::General => self.outbound_link_kind(&peer),
            LinkPurpose::Consensus(_) => LinkKind::Consensus,
            LinkPurpose::LedgerCheck => LinkKind::Restricted,
        };
        // The peer may have connected to us while the dial was in progress. L-18, M-58: only member
        // links count as duplicates.
        if kind == LinkKind::Member
            && let Some((existing, _)) = self.links.find_duplicate(id, peer)
        {
            self.links.bind_target(existing);
            self.terminate_link(now, id, CloseReason::Local(CloseCode::AlreadyConnected));
            self.settle(now);
            return;
        }
        let timeouts = self.limits.link_timeouts;
        if kind != LinkKind::Restricted && !self.members.contains(&peer) {
            // M-46: the peer or this bot was removed while the dial was in progress.
            self.terminate_link(now, id, CloseReason::Local(CloseCode::UnknownMember));
            self.settle(now);
            return;
        }
        let restricted = (kind == LinkKind::Restricted).then(|| RestrictedLink::new(now));
        let seed = *self.random.secret();
        let config = self.handshake_config_for(kind, purpose, &peer);
        let challenges = &mut self.sent_challenges;
        let link = Link::dial(config, now, seed, binding, kind, peer, challenges, timeouts);
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        entry.stage = LinkStage::Connected(link);
        entry.restricted = restricted;
        self.settle(now);
    }

    /// Passes bytes that were read from a link's stream to the node.
    ///
    /// Bytes must be passed in stream order, and may be split anywhere. Pass at most 256 KiB per
    /// call, so that the node's responses fit the link's send queue.
    /// Bytes for a closed link are ignored.
    ///
    /// # Errors
    ///
    /// Returns [`OutputQueueFull`] without consuming anything if too many outputs are queued. Poll
    /// until the node is idle, then pass the same bytes again.
    #[doc(hidden)]
    pub fn handle_bytes(
        &mut self,
        now: Instant,
        id: LinkId,
        bytes: &[u8],
    ) -> Result<(), OutputQueueFull> {
        let now = self.begin_input(now, |node| {
            let is_connected = node.links.get(id).and_then(LinkEntry::link).is_some();
            let is_consumed = is_connected && node.check_output_capacity().is_ok();
            Input::Bytes(
                id,
                Bytes::copy_from_slice(if is_consumed { bytes } else { &[] }),
            )
        });
        let result = self.check_output_capacity();
        if result.is_ok() {
            self.links.count_received(id, bytes.len());
            if self.links.charge_restricted(id, bytes.len()) {
                debug!(link = ?id, "restricted link exceeded its receive limit");
                self.terminate_link(now, id, PeerError::RateLimitExceeded.into());
            } else {
                self.read_link(now, id, bytes);
            }
        }
        self.finish_input(now, result)
    }

    /// Reports that `bytes` more bytes from [`Action::Send`] were written to a
    /// link's stream.
    ///
    /// Report partial writes too. The node stops sending on a link while
    /// 32 KiB are unreported, and
    /// eventually closes the link as stalled.
    #[doc(hidden)]
    pub fn handle_written(&mut self, now: Instant, id: LinkId, bytes: usize) {
        let now = self.begin_input(now, |_| Input::Written(id, bytes));
        let Some(entry) = self.links.get_mut(id) else {
            return;
        };
        // A host cannot have written more than it was given.
        let bytes = bytes.min(entry.send_queue.in_flight);
        let was_blocked = entry.handle_written(now, bytes);
        while let Some(post) = entry.send_queue.pop_written_post() {
            self.machines.broadcast.handle_post_sent(post);
        }
        // Space in the send window matters only if messages or a shutdown were waiting for it.
        if was_blocked || self.is_draining() {
            let _ = self.links.touch(id);
            self.settle(now);
        }
    }

    /// Reports that a link's stream has ended or failed, or that its dial has failed.
    ///
    /// The node emits [`Event::LinkDown`] but no [`Action::CloseLink`],
    /// so the host releases the stream itself. The call is ignored if the link is already closed.
    #[doc(hidden)]
    pub fn handle_disconnected(&mut self, now: Instant, id: LinkId) {
        let now = self.begin_input(now, |_| Input::Disconnected(id));
        self.handle_stream_end(now, id);
    }

    /// Removes a link whose stream has ended, and completes the input.
    pub(super) fn handle_stream_end(&mut self, now: Instant, id: LinkId) {
        let Some(entry) = self.links.get(id) else {
            return;
        };
        let reason = if entry.link().is_some() {
            CloseReason::Disconnected
        } else {
            CloseReason::Unreachable
        };
        self.remove_link(now, id, reason);
        self.settle(now);
    }

    /// Maintains a link with the member `peer`, redialling with exponential backoff whenever the
    /// link is lost.
    ///
    /// `address` is opaque to the node, which passes it back in
    /// [`Action::Dial`]. Calling this method again for the same peer replaces
    /// the address and skips the current backoff. Dial targets are not persisted;
    /// [`Node::disconnect`] removes one.
    ///
    /// # Errors
    ///
    /// Returns an error if `peer` is this bot or not a member, if `address` is invalid, if there
    /// are already 64 targets, or if the
    /// output queue is full.
    #[doc(hidden)]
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
        } else if !AddressList::is_valid_address(&address) {
            Err(DialError::InvalidAddress)
        } else {
            self.links.add_target(
                now,
                peer,
                [address].into_iter().collect(),
                self.check_output_capacity(),
            )
        };
        if result.is_ok() {
            self.run_link_timers(now);
        }
        self.finish_input(now, result)
    }

    /// Stops redialling `peer` and closes all links with it, inbound or outbound. The peer may
    /// still connect again.
    #[doc(hidden)]
    pub fn disconnect(&mut self, now: Instant, peer: BotId) {
        let now = self.begin_input(now, |_| Input::Disconnect(peer));
        self.close_links_with(now, peer);
        self.settle(now);
    }

    /// Stops redialling `peer` and closes all links with it.
    pub(super) fn close_links_with(&mut self, now: Instant, peer: BotId) {
        self.links.targets.remove(&peer);
        for id in self.links.ids_where(|entry| entry.peer() == Some(peer)) {
            self.close_link(now, id, CloseCode::GoingAway);
        }
    }

    /// Creates an outbound link, and asks the host to open its stream.
    pub(super) fn start_dial(&mut self, now: Instant, peer: BotId) -> LinkId {
        let link = self.links.dial(now, peer, &self.limits, &mut self.random);
        let addresses = self.choose_addresses(link, &peer);
        self.outbox.push(Action::Dial {
            link,
            peer,
            addresses,
        });
        link
    }

    /// Closes a link and sends `code` to the peer. A peer that was passed to [`Node::dial`] is
    /// redialled after a backoff.
    #[doc(hidden)]
    pub fn close(&mut self, now: Instant, id: LinkId, code: CloseCode) {
        let now = self.begin_input(now, |_| Input::Close(id, code));
        self.close_link(now, id, code);
        self.settle(now);
    }

    /// Returns all links in order of creation, including those that are still dialling or in their
    /// handshake.
    #[doc(hidden)]
    pub fn links(&self) -> impl Iterator<Item = LinkInfo> {
        self.links.iter().map(|(id, entry)| LinkInfo {
            link: id,
            peer: entry.peer(),
            side: entry.side(),
            open_since: entry.opened_at,
            is_eager: entry.is_open() && self.machines.broadcast.is_eager(id),
            is_consensus: entry.is_consensus_link(),
        })
    }

    /// Creates the server side of an inbound link. If the limit of concurrent handshakes is
    /// reached, a pending handshake is evicted.
    fn accept_link(
        &mut self,
        now: Instant,
        binding: ChannelBinding,
    ) -> Result<LinkId, AcceptError> {
        self.check_output_capacity()?;
        if self.work.is_shutting_down {
            return Err(AcceptError::ShutDown);
        }
        if self.is_client_only() {
            return Err(AcceptError::ClientOnly);
        }
        if self.links.pending_handshakes() >= self.limits.max_pending_handshakes {
            let oldest = self
                .links
                .oldest_pending_handshake()
                .ok_or(AcceptError::TooManyHandshakes)?;
            debug!(link = ?oldest, "evicting pending handshake");
            self.terminate_link(now, oldest, CloseReason::Local(CloseCode::Full));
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
        Ok(self.links.insert(entry))
    }

    /// Feeds `input` to a link and handles each resulting handshake step or message, until the
    /// input is used up or the link is closed.
    fn read_link(&mut self, now: Instant, id: LinkId, mut input: &[u8]) {
        while let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
            let step = link.step(now, &mut input);
            match step {
                LinkStep::NeedMore => return,
                LinkStep::ConnectReceived => self.on_connect(now, id),
                LinkStep::PeerAuthenticated => self.on_authenticated(now, id),
                LinkStep::Open => self.on_open(now, id),
                LinkStep::Message(message) => self.on_message(now, id, &message),
                LinkStep::Closed(reason) => self.terminate_link(now, id, reason),
            }
            // Apply the effects of each message, such as a membership change, before reading the
            // next.
            self.work.steps = 0;
            self.drain(now);
        }
    }

    /// Handles a client's valid first handshake message (CONNECT): responds with CONNECT+ACK, or
    /// with a cleartext rejection (KO) if the handshake rate limit is exhausted.
    fn on_connect(&mut self, now: Instant, id: LinkId) {
        let link = self.links.get(id).and_then(LinkEntry::link);
        let is_restricted = link.and_then(Link::claimed_kind) == Some(LinkKind::Restricted);
        // L-17: check the rate limit before the key exchange and the signature.
        let is_allowed = self.handshake_limiter.try_consume(now);
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        if is_restricted {
            entry.restricted = Some(RestrictedLink::new(now));
        }
        let Some(link) = entry.link_mut() else {
            return;
        };
        if !is_allowed {
            debug!(link = ?id, "handshake rate limit exceeded");
            link.refuse(now, CloseCode::Full, HANDSHAKE_RETRY_AFTER);
            self.terminate_link(now, id, CloseReason::Local(CloseCode::Full));
        } else if let Err(error) = link.send_connect_ack() {
            self.terminate_link(now, id, error.into());
        }
    }

    /// Accepts or refuses a client that has proved its identity in the handshake, and sends the
    /// decision to the client.
    fn on_authenticated(&mut self, now: Instant, id: LinkId) {
        if let Some(entry) = self.links.touch(id) {
            // L-5: a valid signature does not prove that the key has prime order. Members' keys are
            // known to, so only other keys are checked before they are reported as ids.
            let is_valid_id = |peer: &BotId| {
                self.members.contains(peer) || BotId::from_bytes(*peer.as_bytes()).is_ok()
            };
            entry.authenticated = entry
                .link()
                .and_then(Link::peer)
                .map(|proof| proof.peer)
                .filter(is_valid_id);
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
            AdmissionDecision::Refuse(code, retry_after) => {
                // L-56: the existing link may be dead, so probe it.
                if code == CloseCode::AlreadyConnected {
                    self.links.probe_duplicate(now, id);
                }
                if let Some(link) = self.links.touch(id).and_then(LinkEntry::link_mut) {
                    link.refuse(now, code, retry_after);
                }
                self.terminate_link(now, id, CloseReason::Local(code));
            }
            AdmissionDecision::Drop(error) => self.terminate_link(now, id, error.into()),
        }
    }

    /// Decides whether to admit an authenticated client. L-23 gives the order of the checks:
    /// membership, penalty, challenge reuse, duplicate link, free slots.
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
        let credentials = proof.params.credentials.clone();
        match proof.kind {
            LinkKind::Member => {}
            LinkKind::Restricted => {
                return self.decide_restricted_admission(now, id, peer, &credentials);
            }
            LinkKind::Consensus => return self.decide_consensus_admission(id, peer, &credentials),
        }
        if !self.members.contains(&peer) {
            return AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO);
        }
        // L-61: a member that relayed a forged signature is refused until its penalty ends.
        if let Some(remaining) = self.links.penalties.remaining(now, &peer) {
            return AdmissionDecision::Refuse(CloseCode::Full, remaining);
        }
        // L-24: a member must not reuse a challenge string.
        if !link.check_challenge(
            &self.challenge_cache_key,
            self.received_challenges.entry(peer).or_default(),
        ) {
            return AdmissionDecision::Drop(PeerError::BadChallenge);
        }
        match self.links.find_duplicate(id, peer) {
            // L-54: of two links in opposite directions, the one dialled by the lower id stays.
            Some((old, Side::Client)) if peer < self.handshake_config.id() => {
                AdmissionDecision::Admit {
                    replaces: Some(old),
                }
            }
            // L-54, L-55: otherwise the existing link stays.
            Some(_) => AdmissionDecision::Refuse(CloseCode::AlreadyConnected, Duration::ZERO),
            None if self.links.inbound_links() >= self.max_inbound_links()
                && !self.has_reserved_slot(&peer) =>
            {
                AdmissionDecision::Refuse(CloseCode::Full, FULL_RETRY_AFTER)
            }
            None => AdmissionDecision::Admit { replaces: None },
        }
    }

    /// Decides whether to accept a consensus link. Nothing but the two bots' status in the ledger
    /// matters, so no third party can cause a refusal (M-58.2).
    fn decide_consensus_admission(
        &mut self,
        id: LinkId,
        peer: BotId,
        credentials: &[u8],
    ) -> AdmissionDecision {
        let (Some(slot), Some(entry)) = (Self::consensus_slot(credentials), self.links.get_mut(id))
        else {
            return AdmissionDecision::Drop(PeerError::BadFrame);
        };
        entry.purpose = LinkPurpose::Consensus(slot);
        if !self.members.contains(&peer) || !self.has_reserved_slot(&peer) {
            return AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO);
        }
        AdmissionDecision::Admit {
            replaces: self.inbound_consensus_link(peer, slot),
        }
    }

    /// Returns `true` if `peer` is a voter or candidate, whose member link is accepted even beyond
    /// the limit on inbound links (M-57).
    pub(super) fn has_reserved_slot(&self, peer: &BotId) -> bool {
        self.ledger()
            .and_then(|ledger| ledger.state().member(peer))
            .is_some_and(|member| member.status != MemberStatus::Learner)
    }

    /// Returns the effective limit on inbound links. With the overlay enabled, the configured limit
    /// is raised to fit twice the maximum number of children in the spanning tree, plus extra links
    /// for backup parents and peer discovery.
    pub(super) fn max_inbound_links(&self) -> usize {
        let needed = self
            .machines
            .overlay
            .as_ref()
            .map_or(EXTRA_OVERLAY_LINKS, |overlay| {
                2 * overlay.max_children() + EXTRA_OVERLAY_LINKS
            });
        self.limits.max_inbound_links.unwrap_or(needed)
    }

    /// Decides whether to accept a restricted link. If the limit of such links is reached, one of
    /// lower priority is evicted.
    fn decide_restricted_admission(
        &mut self,
        now: Instant,
        id: LinkId,
        peer: BotId,
        credentials: &[u8],
    ) -> AdmissionDecision {
        let wall = self.wall_clock.at(now);
        let membership = self
            .machines
            .membership
            .as_ref()
            .filter(|_| self.limits.max_restricted_links > 0);
        match membership.and_then(|membership| membership.slot_priority(wall, peer, credentials)) {
            // L-18: a bot that serves no restricted links treats the client as an unknown member.
            None => AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO),
            Some(priority) if self.claim_restricted_slot(now, id, peer, credentials, priority) => {
                AdmissionDecision::Admit { replaces: None }
            }
            Some(_) => AdmissionDecision::Refuse(CloseCode::Full, RESTRICTED_RETRY_AFTER),
        }
    }

    /// Handles a completed handshake on either side: emits [`Event::LinkUp`] and notifies the state
    /// machines.
    fn on_open(&mut self, now: Instant, id: LinkId) {
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        let Some(proof) = entry.link().and_then(Link::peer) else {
            return;
        };
        let peer = proof.peer;
        let (is_member_link, purpose, side) = (entry.is_member_link(), entry.purpose, proof.side);
        info!(link = ?id, %peer, kind = ?proof.kind, side = ?proof.side, "link open");
        let opened = Event::LinkUp {
            link: id,
            peer,
            kind: proof.kind,
            side: proof.side,
            suite: proof.suite,
            channel_bound: proof.channel_bound,
            params: proof.params.clone(),
        };
        entry.opened_at = Some(now);
        entry.authenticated = Some(peer);
        self.links.bind_target(id);
        // L-18, M-58: a link of another kind never replaces a member link with the same peer.
        if is_member_link {
            self.close_duplicates(now, id, peer, side);
        }
        self.completed_handshakes += 1;
        self.outbox.notify_link(purpose, opened);
        self.notify_link_up(now, id);
    }

    /// Closes the other member links with `peer`, now that the link `id` has opened with this bot
    /// on `side` (L-54).
    fn close_duplicates(&mut self, now: Instant, id: LinkId, peer: BotId, side: Side) {
        // Only a dial of the lower id can open while there is another open link, which it replaces.
        if let Some((loser, _)) = self.links.find_duplicate(id, peer) {
            self.close_link(now, loser, CloseCode::Replaced);
        }
        // The peer may already have admitted such a dial, and closed this link in its favour.
        let may_win =
            |dial: &LinkEntry| side == Side::Server && self.id() < peer && dial.link().is_some();
        let is_redundant = |entry: &LinkEntry| {
            entry.is_member_link()
                && entry.dialled == Some(peer)
                && !entry.is_open()
                && !may_win(entry)
        };
        for dial in self.links.ids_where(is_redundant) {
            self.terminate_link(now, dial, CloseReason::Local(CloseCode::AlreadyConnected));
        }
    }

    /// Notifies the state machines of an open link. A restricted link is announced only to the
    /// membership state machine, and a consensus link also to HEAD gossip.
    fn notify_link_up(&mut self, now: Instant, id: LinkId) {
        let clocks = self.clocks(now);
        let Some(entry) = self.links.get(id) else {
            return;
        };
        let Some(link) = entry.link() else {
            return;
        };
        let Some(proof) = link.peer() else {
            return;
        };
        let link = OpenLink {
            id,
            peer: proof.peer,
            is_outbound: entry.dialled.is_some(),
            is_pinned: self.links.targets.contains_key(&proof.peer),
            round_trip: link.round_trip(),
        };
        let is_consensus_link = entry.is_consensus_link();
        if entry.is_member_link() {
            self.machines
                .notify_all(|machine| machine.handle_link_up(clocks, &link));
        } else if is_consensus_link && let Some(membership) = &mut self.machines.membership {
            membership.handle_link_up(clocks, id, link.peer, LinkAccess::Member);
            let heads = &mut self.machines.heads;
            heads.handle_link_up(clocks, id, link.peer, link.is_outbound);
            heads.set_eager(clocks, id, false);
        } else if let Some(membership) = &mut self.machines.membership {
            membership.handle_link_up(clocks, id, link.peer, LinkAccess::Restricted);
            self.send_fallbacks(now, id);
        }
        self.update_free_slots(now);
    }

    /// Notifies the state machines that a link was closed or could not be established.
    pub(super) fn notify_link_down(
        &mut self,
        now: Instant,
        id: LinkId,
        entry: &LinkEntry,
        reason: &CloseReason,
    ) {
        let clocks = self.clocks(now);
        self.machines
            .notify_all(|machine| machine.handle_link_down(clocks, id));
        if entry.purpose != LinkPurpose::General {
            // M-58: the link has no bearing on the overlay, on dial targets or on their backoff.
            return self.follow_up_refusal(now, entry, reason);
        }
        if let Some(peer) = entry.authenticated.filter(|_| entry.opened_at.is_some()) {
            self.note_departure(peer, reason);
        }
        if self.has_ledger()
            && let Some(peer) = entry.peer()
        {
            self.plan_restricted_redial(now, peer, entry, reason);
            self.work.presence_changed |= entry.opened_at.is_some();
        }
        // Dial targets are retried by the link table. Any other failed dial was the overlay's.
        if let Some(peer) = entry.dialled
            && (entry.opened_at.is_none() || entry.restricted.is_some())
            && !self.links.targets.contains_key(&peer)
            && let Some(overlay) = &mut self.machines.overlay
        {
            overlay.handle_dial_failed(now, peer);
        }
        self.note_dial_result(now, entry, reason);
        self.update_free_slots(now);
    }

    /// Charges a decrypted message to its link's rate limit and dispatches it. Closes the link if
    /// the message is invalid.
    fn on_message(&mut self, now: Instant, id: LinkId, bytes: &Bytes) {
        let Some(entry) = self.links.touch(id) else {
            return;
        };
        // P-9: every message costs one token, valid or not.
        entry.rate_limited_until = entry.rate_limit.consume(now, 1);
        if entry.rate_limit.debt()
            > MAX_DEBT_BURSTS * u64::from(self.limits.link_message_rate.burst)
        {
            // The host has ignored `Action::PauseReading`.
            self.terminate_link(now, id, PeerError::RateLimitExceeded.into());
            return;
        }
        for monitor in &self.monitors {
            monitor.on_message(id, entry.peer(), Direction::Inbound, bytes);
        }
        // M-46: membership is checked for every message, not once per link.
        let is_member = entry.restricted.is_none()
            && entry
                .peer()
                .is_some_and(|peer| self.members.contains(&peer));
        let was_member = !is_member && entry.restricted.as_ref().is_none_or(|link| link.is_demoted);
        let dialled = entry.dialled.filter(|_| entry.restricted.is_some());
        let is_member_link = entry.is_member_link();
        let is_consensus_link = entry.is_consensus_link();
        let is_allowed = |kind| match kind {
            MessageKind::BlockSync => true,
            MessageKind::Join => !is_member,
            MessageKind::MembershipGossip | MessageKind::Head => is_member,
            // M-58: a consensus link carries nothing else.
            _ => is_member && is_member_link,
        };
        let kind = MessageKind::of(bytes);
        let result = match kind {
            // M-58.1: consensus must not depend on HEAD gossip being free of errors.
            Some(MessageKind::Head) if is_member && is_consensus_link => self
                .dispatch_message(self.clocks(now), id, MessageKind::Head, bytes)
                .or_else(|error| {
                    debug!(link = ?id, %error, "dropping invalid HEAD message");
                    Ok(INVALID_HEAD_MESSAGE_TOKENS)
                }),
            Some(kind) if is_allowed(kind) => {
                self.dispatch_message(self.clocks(now), id, kind, bytes)
            }
            Some(kind) if was_member => {
                // M-48: the peer may not know of the removal yet.
                trace!(link = ?id, ?kind, "dropping message of a former member");
                Ok(0)
            }
            Some(MessageKind::Overlay) if dialled.is_some() => self
                .handle_fallbacks(dialled, bytes)
                .map(|()| OVERLAY_MESSAGE_TOKENS),
            _ => Err(PeerError::BadMessage),
        };
        match result {
            Ok(0) => {}
            Ok(extra_tokens) => {
                if let Some(entry) = self.links.touch(id) {
                    let tokens = u32::try_from(extra_tokens).unwrap_or(u32::MAX);
                    entry.rate_limited_until = entry.rate_limit.consume(now, tokens);
                }
            }
            Err(error) => {
                debug!(link = ?id, ?kind, len = bytes.len(), %error, "rejecting message");
                self.terminate_link(now, id, error.into());
            }
        }
    }
}

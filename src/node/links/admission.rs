//! Inbound links and the end of a handshake: rate limits (L-17), admission (L-23) and duplicate
//! links (L-54 to L-56).

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use core::time::Duration;

use bytes::Bytes;

use super::branches::{branch_of, crosses_branches};
use super::{LinkContext, Links};
use crate::identity::BotId;
use crate::ids::LinkId;
use crate::macros::{debug, info};
use crate::node::open::StartContext;
use crate::node::{Event, Options};
use crate::protocol::OpenLink;
use crate::protocol::link::{
    Capabilities, ChallengeCache, ChannelBinding, CloseCode, CloseReason, Link, LinkConfig,
    LinkKind, PeerError, PeerParams, Side,
};
use crate::protocol::link_table::{
    AcceptError, LinkEntry, LinkStage, OutputQueueFull, RestrictedLink,
};
use crate::protocol::membership::Checkpoint;
use crate::util::token_bucket::TokenBucket;

/// The retry-after for a peer that exceeds the rate limit of handshakes.
const HANDSHAKE_RETRY_AFTER: Duration = Duration::from_secs(1);
/// The retry-after for a peer that finds all restricted links in use.
const RESTRICTED_RETRY_AFTER: Duration = Duration::from_secs(15);

/// The state that the handshakes of all links share.
pub(super) struct Handshakes {
    config: Arc<LinkConfig>,
    /// Limits the rate of inbound handshakes (L-17).
    limiter: TokenBucket,
    /// The challenges that this bot has recently sent to any server (L-24).
    pub(super) sent_challenges: ChallengeCache,
    /// The challenges that each member has recently sent to this bot (L-24).
    received_challenges: ChallengeCache,
    completed: u64,
}

impl Handshakes {
    pub(super) fn new(options: &Options, start: &StartContext<'_>) -> Self {
        let params = PeerParams {
            // L-20: undefined capability bits are sent as 0.
            capabilities: options.capabilities.known(),
            // L-55: the run id.
            credentials: Bytes::copy_from_slice(&start.random("run id").u64().to_be_bytes()),
            ..PeerParams::default()
        };
        let config =
            LinkConfig::new_with_crypto(start.crypto.clone(), start.identity, start.community)
                .with_prefer_aes(options.prefer_aes)
                .with_params(params)
                .expect("a run id fits the credentials")
                .with_idle_timeout(options.limits.idle_timeout)
                .expect("the limits were checked");
        Self {
            config: Arc::new(config),
            limiter: TokenBucket::new(options.limits.handshake_rate, start.now.instant),
            sent_challenges: ChallengeCache::default(),
            received_challenges: ChallengeCache::default(),
            completed: 0,
        }
    }

    pub(super) const fn completed(&self) -> u64 {
        self.completed
    }

    /// Returns the branch that handshakes announce, or `None` before this bot has a ledger.
    pub(super) fn branch(&self) -> Option<Checkpoint> {
        branch_of(self.config.params())
    }

    /// Makes future handshakes announce `branch` (L-60).
    pub(super) fn announce_branch(&mut self, branch: Checkpoint) {
        let params = PeerParams {
            branch_height: u32::try_from(branch.height).unwrap_or(u32::MAX),
            branch_id: branch.id.0,
            ..self.config.params().clone()
        };
        let config = LinkConfig::clone(&self.config).with_params(params);
        self.config = Arc::new(config.expect("the credentials are unchanged"));
    }

    /// Returns the configuration for a dial, with other `credentials` than the run id if given.
    pub(super) fn config_with(
        &self,
        kind: LinkKind,
        credentials: Option<Bytes>,
    ) -> Arc<LinkConfig> {
        if kind == LinkKind::Member && credentials.is_none() {
            return self.config.clone();
        }
        let mut params = self.config.params().clone();
        params.credentials = credentials.unwrap_or(params.credentials);
        let config = LinkConfig::clone(&self.config)
            .with_kind(kind)
            .with_params(params);
        Arc::new(config.expect("a token hash fits the credentials"))
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.received_challenges
            .retain(|peer| members.contains(peer));
    }
}

/// The server's answer to a client that has authenticated (L-23).
enum AdmissionDecision {
    /// Accept the link, after closing the older one that it `replaces`.
    Admit { replaces: Option<LinkId> },
    /// Send an encrypted KO with this code and retry-after.
    Refuse(CloseCode, Duration),
    /// Close the stream without a response.
    Drop(PeerError),
}

impl Links {
    pub(in crate::node) fn is_client_only(&self) -> bool {
        let capabilities = self.handshakes.config.params().capabilities;
        capabilities.contains(Capabilities::CLIENT_ONLY)
    }

    /// Creates the server side of a link. At the limit, it evicts a pending handshake.
    pub(in crate::node) fn accept(
        &mut self,
        cx: &mut LinkContext<'_>,
        binding: ChannelBinding,
    ) -> Result<LinkId, AcceptError> {
        if cx.outbox.is_full() {
            return Err(OutputQueueFull.into());
        }
        if self.is_shutting_down {
            return Err(AcceptError::ShutDown);
        }
        if self.is_client_only() {
            return Err(AcceptError::ClientOnly);
        }

        if self.table.pending_handshakes() >= self.limits.max_pending_handshakes
            && let Some(oldest) = self.table.oldest_pending_handshake()
        {
            debug!(link = ?oldest, "evicting pending handshake");
            self.terminate(cx, oldest, CloseReason::Local(CloseCode::Full));
        }

        let config = self.handshakes.config.clone();
        let now = cx.now.instant;
        let seed = *self.random.secret();
        let link = Link::accept(config, now, seed, binding);
        let stage = LinkStage::Connected(link);
        let entry = LinkEntry::new(stage, None, &self.limits, &mut self.random, now);
        Ok(self.table.insert(entry))
    }

    /// Answers a valid CONNECT with CONNECT+ACK, or with a cleartext KO.
    pub(super) fn on_connect(&mut self, cx: &mut LinkContext<'_>, id: LinkId) {
        let now = cx.now.instant;
        let Some(entry) = self.table.get_mut(id) else {
            return;
        };
        if entry.link().and_then(Link::pending_connect) == Some(LinkKind::Restricted) {
            entry.restricted = Some(RestrictedLink::new(now));
        }

        let Some(link) = entry.link_mut() else {
            return;
        };
        // CONNECT+ACK costs a key exchange and a signature, and the client has not authenticated
        // yet. The rate limit is therefore checked first (L-17).
        let answered = if self.handshakes.limiter.try_consume(now) {
            link.send_connect_ack()
        } else {
            debug!(link = ?id, "handshake rate limit exceeded");
            link.refuse(now, CloseCode::Full, HANDSHAKE_RETRY_AFTER)
        };
        invariant!(answered.is_ok(), "the link has no CONNECT to answer");

        if let Some(reason) = link.close_reason() {
            self.terminate(cx, id, reason);
        }
    }

    /// Admits or refuses a client that has proved its identity.
    pub(super) fn send_verdict(&mut self, cx: &mut LinkContext<'_>, id: LinkId) {
        let now = cx.now.instant;
        if let Some(entry) = self.table.get_mut(id) {
            // A bot id must be a key of prime order, which a valid signature does not prove (L-5).
            // The keys of members were checked when they were added. Any other key is checked here,
            // and leaves the link without a peer if it is invalid.
            let is_valid_id =
                |peer: &BotId| cx.is_member(peer) || BotId::from_bytes(*peer.as_bytes()).is_ok();
            let proof = entry.link().and_then(Link::peer);
            entry.authenticated = proof.map(|proof| proof.peer).filter(is_valid_id);
        }
        // A client on another branch gets only a restricted link (M-65). Settle that first, because
        // restricted links are admitted by other rules.
        self.restrict_if_across_branches(cx, id);

        match self.decide_admission(cx, id) {
            AdmissionDecision::Admit { replaces } => {
                if let Some(old) = replaces {
                    self.close(cx, old, CloseCode::Replaced);
                }
                // The OK is the last step of the handshake, so it opens the link on the server's
                // side.
                if let Some(link) = self.table.get_mut(id).and_then(LinkEntry::link_mut)
                    && link.send_ok(now).is_ok()
                    && link.is_open()
                {
                    self.on_open(cx, id);
                }
            }
            AdmissionDecision::Refuse(code, retry_after) => {
                // The peer may be dialling because the existing link is dead. Probe that link, so
                // that a dead one is closed and a later dial can succeed (L-56).
                if code == CloseCode::AlreadyConnected {
                    self.table.probe_duplicate(now, id);
                }
                if let Some(link) = self.table.get_mut(id).and_then(LinkEntry::link_mut) {
                    let refused = link.refuse(now, code, retry_after);
                    invariant!(refused.is_ok(), "the link waits for no verdict");
                }
                self.terminate(cx, id, CloseReason::Local(code));
            }
            AdmissionDecision::Drop(error) => self.terminate(cx, id, error.into()),
        }
    }

    /// Decides whether the authenticated client of the link `id` is admitted.
    ///
    /// The checks are in the order that L-23 prescribes: membership, penalty, challenge reuse and
    /// duplicate link. The check for a second process is a special case of the last.
    fn decide_admission(&mut self, cx: &mut LinkContext<'_>, id: LinkId) -> AdmissionDecision {
        // A verdict is due only on a link whose client has authenticated, so these two checks
        // should never fail.
        let Some(link) = self.table.get(id).and_then(LinkEntry::link) else {
            return AdmissionDecision::Drop(PeerError::BadFrame);
        };
        let Some(proof) = link.peer() else {
            return AdmissionDecision::Drop(PeerError::BadFrame);
        };
        // The entry has no peer if `send_verdict` has found that the key is no valid id.
        let Some(peer) = self.table.get(id).and_then(LinkEntry::peer) else {
            return AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO);
        };

        // The client of a restricted link need not be a member, but competes for one of a limited
        // number of slots. An applicant's credentials identify its invitation, which raises its
        // priority.
        let credentials = proof.params.credentials.clone();
        let is_restricted = self
            .table
            .get(id)
            .is_some_and(|entry| entry.restricted.is_some());
        if is_restricted {
            return self.decide_restricted_admission(cx, id, peer, &credentials);
        }

        if !cx.is_member(&peer) {
            return AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO);
        }

        // L-61: a member that relayed a forged signature is refused until its penalty ends. The
        // rule prescribes the code `Full`, with the remaining time as the retry-after.
        if let Some(remaining) = self.table.penalties.remaining(cx.now.instant, &peer) {
            return AdmissionDecision::Refuse(CloseCode::Full, remaining);
        }

        // L-24: a challenge must be fresh, so a member must not repeat one of its recent strings.
        // That is a protocol violation, which gets no response (L-53).
        let seen = &mut self.handshakes.received_challenges;
        if !seen.insert(peer, &proof.challenge) {
            return AdmissionDecision::Drop(PeerError::BadChallenge);
        }

        // If two live processes use the peer's key, the one that already has a link keeps it. Both
        // are told, so that they can warn their owner (L-55).
        if let Some(first) = self.link_of_first_process(id) {
            cx.machines.heads.report_second_process(cx.now, first);
            return AdmissionDecision::Refuse(CloseCode::SecondProcess, Duration::ZERO);
        }

        match self.table.find_duplicate(id, peer) {
            // L-54: of two links in opposite directions, the one dialled by the lower id stays.
            // `Side::Client` means that this bot has dialled the old one.
            Some((old, Side::Client)) if peer < cx.machines.local_id() => {
                AdmissionDecision::Admit {
                    replaces: Some(old),
                }
            }
            // L-54, L-55: otherwise the existing link stays.
            Some(_) => AdmissionDecision::Refuse(CloseCode::AlreadyConnected, Duration::ZERO),
            None => AdmissionDecision::Admit { replaces: None },
        }
    }

    fn decide_restricted_admission(
        &mut self,
        cx: &mut LinkContext<'_>,
        id: LinkId,
        peer: BotId,
        credentials: &[u8],
    ) -> AdmissionDecision {
        let priority = (cx.machines.membership.as_ref())
            .filter(|_| self.limits.max_restricted_links > 0)
            .and_then(|membership| membership.slot_priority(cx.now.wall, peer, credentials));
        match priority {
            // L-18: a bot that serves no restricted links treats the client as an unknown member.
            None => AdmissionDecision::Refuse(CloseCode::UnknownMember, Duration::ZERO),
            Some(priority) if self.claim_restricted_slot(cx, id, peer, credentials, priority) => {
                AdmissionDecision::Admit { replaces: None }
            }
            Some(_) => AdmissionDecision::Refuse(CloseCode::Full, RESTRICTED_RETRY_AFTER),
        }
    }

    /// Handles a completed handshake on either side.
    pub(super) fn on_open(&mut self, cx: &mut LinkContext<'_>, id: LinkId) {
        // A link that was requested as a member link is restricted if its peer is on another branch
        // (M-65), or if this bot is outdated (M-68.3).
        let is_across_branches = self.restrict_if_across_branches(cx, id);
        self.restrict_if_outdated(cx, id);

        let Some(entry) = self.table.get_mut(id) else {
            return;
        };
        let Some((link, proof)) = entry.link().and_then(|link| Some((link, link.peer()?))) else {
            return;
        };

        let peer = proof.peer;
        let side = proof.side;
        let round_trip = link.round_trip();
        info!(link = ?id, %peer, kind = ?proof.kind, ?side, "link open");
        let event = Event::LinkUp {
            link: id,
            peer,
            kind: if entry.restricted.is_some() {
                LinkKind::Restricted
            } else {
                proof.kind
            },
            side,
            suite: proof.suite,
            channel_bound: proof.channel_bound,
            params: proof.params.clone(),
        };

        // Membership tracks the members on other branches, to warn the owner of them. The handshake
        // has announced the branch of the peer, unless it has no ledger (L-60).
        if let (Some(membership), Some(branch)) =
            (&mut cx.machines.membership, branch_of(&proof.params))
        {
            membership.handle_branch(cx.now, peer, branch);
        }

        entry.opened_at = Some(cx.now.instant);
        entry.authenticated = Some(peer);
        let is_member_link = entry.is_member_link();
        self.handshakes.completed += 1;

        // All state machines use a member link, but only membership uses a restricted one.
        let link = OpenLink {
            id,
            peer,
            round_trip,
        };
        if is_member_link {
            // Only member links can be duplicates. A restricted link never replaces one (L-18).
            self.close_duplicates(cx, id, peer, side);
            cx.machines.handle_member_link_up(cx.now, &link);
            // The overlay has to learn that this peer needs no dial any more.
            self.are_targets_stale = true;
        } else {
            cx.machines.handle_restricted_link_up(cx.now, &link);
            // If the peer is joining, tell it whom else it can dial (M-54).
            self.send_fallbacks(cx, id);
        }

        // A link across branches carries no data, so the overlay has to draw another target in
        // place of this peer (M-65).
        if is_across_branches {
            self.update_candidate(cx, peer);
        }

        cx.outbox.notify(event);
    }

    /// Returns `true` if the link `id` is between two branches, and makes it restricted (M-65).
    fn restrict_if_across_branches(&mut self, cx: &LinkContext<'_>, id: LinkId) -> bool {
        let Some(entry) = self.table.get_mut(id) else {
            return false;
        };
        if !crosses_branches(cx, entry) {
            return false;
        }
        entry
            .restricted
            .get_or_insert_with(|| RestrictedLink::new(cx.now.instant));
        true
    }

    /// Closes the other member links with `peer`, now that the link `id` has opened with this bot
    /// on `side` (L-54).
    fn close_duplicates(&mut self, cx: &mut LinkContext<'_>, id: LinkId, peer: BotId, side: Side) {
        // While one link is open, a second one is admitted only if the lower id has dialled it. The
        // new link has therefore won the tie-break, and replaces the old one.
        if let Some((loser, _)) = self.table.find_duplicate(id, peer) {
            self.close(cx, loser, CloseCode::Replaced);
        }

        // Abandon this bot's unfinished dials to the peer, except one that would win the tie-break
        // and has begun its handshake. The peer may already have admitted that dial, and closed the
        // new link in its favour.
        let local_id = cx.machines.local_id();
        let may_win =
            |dial: &LinkEntry| side == Side::Server && local_id < peer && dial.link().is_some();
        let is_redundant = |entry: &LinkEntry| {
            entry.is_member_link()
                && entry.dialled == Some(peer)
                && !entry.is_open()
                && !may_win(entry)
        };
        for dial in self.table.ids_where(is_redundant) {
            self.terminate(cx, dial, CloseReason::Local(CloseCode::AlreadyConnected));
        }
    }
}

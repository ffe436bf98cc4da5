//! The bot's readiness, status and metrics.

use alloc::collections::BTreeSet;
use alloc::format;
use core::time::Duration;

use super::text::hex;
use super::{Reply, millis};
use crate::api::{
    self, Error, ErrorKind, JoinPhase, MemberStatus, Presence, RequestId, Response, SyncPhase,
};
use crate::node::Node;
use crate::protocol::data::replica::SyncState;
use crate::protocol::membership::JoinState;
use crate::time::Instant;

/// How long a restarted member tries to reach another one before it is ready with its stored data.
const OFFLINE_READY_DELAY: Duration = Duration::from_secs(10);

/// How far a bot has come since its start or its admission.
#[derive(Default)]
pub(super) struct Readiness {
    /// When this bot started or was admitted, or `None` if it is not a member.
    pub(super) member_since: Option<Instant>,
    /// `true` once a link with another member has been open.
    pub(super) has_linked: bool,
    /// `true` once the replica has been synchronised. A later partition does not reset this.
    has_synchronised: bool,
    /// When a restarted member that has not linked stops waiting for the others.
    pub(super) offline_at: Option<Instant>,
    /// The pending [`api::Ready`] requests.
    pub(super) waiters: BTreeSet<RequestId>,
}

impl Readiness {
    pub(super) fn set_member(&mut self, now: Instant, is_member: bool, is_alone: bool) {
        if is_member {
            self.member_since.get_or_insert(now);
            self.has_synchronised |= is_alone;
        } else {
            (self.member_since, self.has_linked, self.has_synchronised) = (None, false, false);
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.offline_at.take_if(|at| *at <= now).is_some() {
            self.has_synchronised |= !self.has_linked;
        }
    }

    pub(super) fn set_sync_state(&mut self, state: SyncState) {
        self.has_synchronised |= matches!(state, SyncState::Synchronised { confirmations: 1.. });
    }
}

impl Node {
    /// Lets a bot that has restarted as a member become ready even if all others are offline.
    pub(in crate::node) fn allow_offline_start(&mut self, now: Instant) {
        self.requests.readiness.offline_at = self.is_member().then(|| now + OFFLINE_READY_DELAY);
    }

    fn is_ready(&self) -> bool {
        let has_data = self.requests.readiness.has_synchronised || self.machines.data.is_none();
        // M-14: a new voter takes up its vote one block after its admission.
        let is_activating = self.own_status() == Some(MemberStatus::Candidate) && self.can_decide();
        self.is_member() && has_data && !is_activating
    }

    pub(super) fn on_ready(&mut self, now: Instant, id: RequestId, params: &api::Ready) -> Reply {
        let deadline = params
            .timeout_ms
            .map(|timeout| now + Duration::from_millis(timeout));
        self.requests.timeouts.set(id, deadline);
        self.requests.readiness.waiters.insert(id);
        Reply::Later
    }

    /// Answers the [`api::Ready`] requests if this bot is ready, or cannot become ready.
    pub(super) fn answer_ready_waiters(&mut self) {
        if self.requests.readiness.waiters.is_empty() {
            return;
        }
        let is_applying = self.join_state().is_some_and(|state| !state.is_failure());
        let result = if self.is_ready() {
            Ok(Response::Ready(()))
        } else if !is_applying && let Err(error) = self.require_membership() {
            Err(error)
        } else {
            return;
        };
        for id in core::mem::take(&mut self.requests.readiness.waiters) {
            self.finish(id, result.clone());
        }
    }

    /// Returns the error of an [`api::Ready`] request that has timed out.
    pub(super) fn not_ready_error(&self) -> Error {
        let timeout = |message| Error::new(ErrorKind::Timeout, message);
        match self.require_membership() {
            Err(error) => Error {
                kind: ErrorKind::Timeout,
                ..error
            },
            Ok(()) if self.requests.readiness.has_synchronised => {
                timeout("this bot is a member, but has not taken up its vote yet")
            }
            Ok(()) if self.members.iter().any(|member| self.is_linked(member)) => {
                timeout("this bot is a member, but is still synchronising the shared data")
            }
            Ok(()) => timeout("this bot is a member, but has not reached any other member")
                .with_hint("check that another member is running, and that its address is current"),
        }
    }

    pub(super) fn join_progress(&self, state: JoinState) -> api::JoinProgress {
        let (phase, proposal) = match state {
            JoinState::Connecting => (JoinPhase::Connecting, None),
            JoinState::Downloading => (JoinPhase::Downloading, None),
            JoinState::Pending => (JoinPhase::Pending, None),
            JoinState::Voting { number } => (JoinPhase::Voting, Some(number)),
            JoinState::ConfirmationRequired => (JoinPhase::ConfirmationRequired, None),
            JoinState::InvalidInvitation => (JoinPhase::InvalidInvitation, None),
            JoinState::Rejected => (JoinPhase::Rejected, None),
            JoinState::LedgerMismatch => (JoinPhase::LedgerMismatch, None),
            JoinState::Member => (JoinPhase::Member, None),
        };
        let preview = self.requests.preview.as_deref();
        api::JoinProgress {
            phase,
            proposal,
            preview: preview
                .filter(|_| phase == JoinPhase::ConfirmationRequired)
                .cloned(),
            message: self.join_message(state),
        }
    }

    /// Describes the replica. `state` replaces its current state, for an event about an earlier
    /// one.
    pub(super) fn sync_status(&mut self, state: Option<SyncState>) -> api::SyncStatus {
        let status = self.data_status();
        let (phase, confirmations) = match state.or(status.map(|status| status.state)) {
            None | Some(SyncState::NoPeers) => (SyncPhase::NoPeers, 0),
            Some(SyncState::Querying) => (SyncPhase::Querying, 0),
            Some(SyncState::Fetching { .. }) => (SyncPhase::Fetching, 0),
            Some(SyncState::Confirming) => (SyncPhase::Confirming, 0),
            Some(SyncState::Synchronised { confirmations }) => {
                (SyncPhase::Synchronised, confirmations)
            }
        };
        api::SyncStatus {
            phase,
            entries: status.map_or(0, |status| status.entries),
            root: status.map(|status| hex(&status.root.0)).unwrap_or_default(),
            confirmations,
            mismatches: status.map_or(0, |status| status.mismatches),
        }
    }

    pub(super) fn status(&mut self, now: Instant) -> api::Status {
        let members = self.member_ids();
        let online = members
            .iter()
            .filter(|member| self.presence(member) == Presence::Online);
        api::Status {
            bot: self.named(self.id()),
            community: hex(self.community.as_bytes()),
            has_fixed_members: !self.has_ledger(),
            is_member: self.is_member(),
            is_ready: self.is_ready(),
            status: self.own_status(),
            joining: self.join_state().map(|state| self.join_progress(state)),
            addresses: self.info.endpoints.clone(),
            members: members.len() as u64,
            online_members: online.count() as u64,
            links: self
                .links
                .iter()
                .filter(|(_, entry)| entry.is_open() && !entry.is_consensus_link())
                .count() as u64,
            height: self.ledger().map(|ledger| ledger.tip().height),
            data: self.sync_status(None),
            clock_offset_s: self.machines.heads.clock_offset_secs(),
            uptime_ms: millis(now.since(self.requests.started_at)),
        }
    }

    pub(super) fn metrics(&mut self, now: Instant) -> api::Metrics {
        let (status, stats) = (self.status(now), self.stats());
        let (posts, requests) = (stats.broadcast, &self.requests);
        let proposals = self
            .ledger()
            .map_or(0, |ledger| ledger.state().proposals().count());
        let is_synchronised = status.data.phase == SyncPhase::Synchronised;
        let metrics = [
            (
                "uptime_seconds",
                status.uptime_ms / 1_000,
                "Time since the bot started.",
            ),
            (
                "ready",
                status.is_ready.into(),
                "1 if the bot is a member and has the data.",
            ),
            ("members", status.members, "Members of the community."),
            (
                "online_members",
                status.online_members,
                "Members that are online.",
            ),
            ("links", status.links, "Open links."),
            (
                "handshakes_total",
                stats.handshakes,
                "Completed handshakes.",
            ),
            (
                "sent_bytes_total",
                stats.sent_bytes,
                "Bytes sent on all links.",
            ),
            (
                "received_bytes_total",
                stats.received_bytes,
                "Bytes received on all links.",
            ),
            (
                "received_posts_total",
                posts.posts,
                "Posts received from other members.",
            ),
            (
                "skipped_posts_total",
                posts.skipped,
                "Posts of other members that were missed.",
            ),
            (
                "duplicate_posts_total",
                posts.duplicates,
                "Posts dropped as duplicates.",
            ),
            (
                "rate_limited_total",
                posts.rate_limited,
                "Messages dropped by a rate limit.",
            ),
            (
                "unsent_posts",
                self.pending_posts() as u64,
                "Own posts that wait for a link.",
            ),
            (
                "entries",
                status.data.entries,
                "Entries in the replica, including tombstones.",
            ),
            (
                "synchronised",
                is_synchronised.into(),
                "1 if the replica is synchronised.",
            ),
            (
                "ledger_height",
                status.height.unwrap_or(0),
                "Height of the membership ledger.",
            ),
            (
                "open_proposals",
                proposals as u64,
                "Proposals that can be voted on.",
            ),
            (
                "quorum_reachable",
                self.can_decide().into(),
                "1 if a quorum is reachable.",
            ),
            (
                "requests_total",
                requests.last_id,
                "Requests of the application.",
            ),
            (
                "pending_requests",
                requests.pending.len() as u64,
                "Unanswered requests.",
            ),
            (
                "subscriptions",
                requests.subscriptions.len() as u64,
                "Open subscriptions.",
            ),
            (
                "running_commands",
                requests.handlers.running() as u64,
                "Unanswered invocations.",
            ),
            (
                "storage_writes_total",
                self.last_persist_id,
                "Storage writes requested.",
            ),
            (
                "pending_storage_writes",
                self.last_persist_id - self.last_durable_id,
                "Storage writes not yet durable.",
            ),
        ];
        let metrics = metrics.map(|(name, value, help)| api::Metric {
            name: format!("interbot_{name}"),
            help: help.into(),
            value,
        });
        api::Metrics {
            metrics: metrics.into(),
        }
    }
}

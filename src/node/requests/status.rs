//! The bot's status and metrics.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{EventFeed, Readiness, Recoveries, RequestContext, UpgradeNotice, millis};
use crate::api::text::{Notice, describe_branch, describe_other_branch};
use crate::api::{self, JoinPhase, Presence, SyncPhase};
use crate::node::core::Core;
use crate::protocol::data::replica::SyncState;
use crate::protocol::heads::Heads;
use crate::protocol::membership::JoinState;
use crate::time::Instant;

pub(super) fn join_progress(
    feed: &EventFeed,
    state: JoinState,
    preview: Option<&api::RecoveryPreview>,
) -> api::JoinProgress {
    let (phase, proposal) = match state {
        JoinState::Connecting => (JoinPhase::Connecting, None),
        JoinState::Downloading => (JoinPhase::Downloading, None),
        JoinState::Pending => (JoinPhase::Pending, None),
        JoinState::Voting { number } => (JoinPhase::Voting, Some(number)),
        JoinState::ConfirmationRequired => (JoinPhase::ConfirmationRequired, None),
        JoinState::InvalidInvitation => (JoinPhase::InvalidInvitation, None),
        JoinState::Revoked => (JoinPhase::Revoked, None),
        JoinState::Rejected => (JoinPhase::Rejected, None),
        JoinState::LedgerMismatch => (JoinPhase::LedgerMismatch, None),
        JoinState::UpgradeRequired => (JoinPhase::UpgradeRequired, None),
        JoinState::Member => (JoinPhase::Member, None),
    };
    api::JoinProgress {
        phase,
        proposal,
        preview: preview
            .filter(|_| phase == JoinPhase::ConfirmationRequired)
            .cloned(),
        message: feed.join_message(state),
    }
}

/// Describes the replica. `state` replaces its current state, for an event about an earlier one.
pub(super) fn sync_status(core: &mut Core, state: Option<SyncState>) -> api::SyncStatus {
    let status = core.replica().status();
    let (phase, confirmations) = match state.unwrap_or(status.state) {
        SyncState::NoPeers => (SyncPhase::NoPeers, 0),
        SyncState::Querying => (SyncPhase::Querying, 0),
        SyncState::Fetching { .. } => (SyncPhase::Fetching, 0),
        SyncState::Confirming => (SyncPhase::Confirming, 0),
        SyncState::Synchronised { confirmations } => (SyncPhase::Synchronised, confirmations),
    };
    api::SyncStatus {
        phase,
        entries: status.entries,
        root: hex::encode(status.root.0),
        confirmations,
        mismatches: status.mismatches,
    }
}

fn other_branches(core: &Core) -> Vec<api::OtherBranch> {
    let machines = core.machines();
    let (Some(membership), Some(ledger)) = (&machines.membership, machines.ledger()) else {
        return Vec::new();
    };
    let describe = |other| describe_other_branch(ledger, &other);
    membership
        .other_branches()
        .into_iter()
        .map(describe)
        .collect()
}

pub(super) fn status(
    cx: &mut RequestContext<'_>,
    readiness: &Readiness,
    recoveries: &Recoveries,
    upgrade: &UpgradeNotice,
    started_at: Instant,
) -> api::Status {
    let data = sync_status(cx.core, None);
    let machines = cx.core.machines();
    let members = cx.core.members();

    let ids = members.ids();
    let online = ids
        .iter()
        .filter(|member| members.presence(member) == Presence::Online);
    // Restricted links count too, but dials and handshakes do not.
    let links = cx.core.links().iter();
    let links = links.filter(|(_, entry)| entry.is_open());
    let clock_offset_s = machines.heads.clock_offset_secs();

    api::Status {
        bot: members.named(cx.core.id()),
        community: cx.core.community().to_string(),
        description: (machines.ledger())
            .map_or("", |ledger| ledger.genesis().draft().description())
            .into(),
        branch: machines.ledger().map(|ledger| {
            // A branch starts with a recovery, or with the genesis, which has no such signer.
            let start = ledger.branch();
            describe_branch(ledger, start, ledger.recovery_signer(start.height))
        }),
        other_branches: other_branches(cx.core),
        has_fixed_members: !machines.is_voted(),
        is_member: machines.is_member(),
        is_ready: readiness.is_ready(),
        upgrade: upgrade.describe(cx.now()),
        paused: super::pause::describe(cx.core),
        leaving: super::departures::describe(cx.core),
        status: machines.own_status(),
        joining: (machines.join_state())
            .map(|state| join_progress(cx.feed, state, recoveries.preview())),
        addresses: cx.core.addresses().to_vec(),
        members: ids.len() as u64,
        online_members: online.count() as u64,
        links: links.count() as u64,
        height: machines.ledger().map(|ledger| ledger.tip().height),
        data,
        quota: super::quota::status(cx.core),
        clock_offset_s,
        // The offset is how far this bot's clock is ahead of the other members'. A small one is
        // normal, and gets no warning.
        clock_warning: clock_offset_s
            .filter(|offset| Heads::is_skewed(*offset))
            .map(|offset| Notice::ClockAhead(offset).to_string()),
        duplicate_seen_ms: (cx.feed.duplicate_seen_at).map(|at| millis(cx.now().since(at))),
        uptime_ms: millis(cx.now().since(started_at)),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

pub(super) fn metrics(
    cx: &RequestContext<'_>,
    status: &api::Status,
    running_commands: usize,
) -> api::Metrics {
    let stats = cx.core.stats();
    let machines = cx.core.machines();
    let outbox = cx.core.outbox();
    let posts = stats.broadcast;
    let proposals = machines
        .ledger()
        .map_or(0, |ledger| ledger.state().proposals().count());
    let is_synchronised = status.data.phase == SyncPhase::Synchronised;

    // The name, value and help text of each metric. A name that ends in `_total` is a counter, and
    // any other is a gauge. Those about the ledger are 0 if there is none.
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
            machines.broadcast.pending_posts() as u64,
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
            cx.core.can_decide().into(),
            "1 if a quorum is reachable.",
        ),
        (
            "requests_total",
            cx.replies.total(),
            "Requests of the application.",
        ),
        (
            "pending_requests",
            cx.replies.pending().len() as u64,
            "Unanswered requests.",
        ),
        (
            "subscriptions",
            cx.replies.subscriptions().len() as u64,
            "Open subscriptions.",
        ),
        (
            "running_commands",
            running_commands as u64,
            "Unanswered invocations.",
        ),
        (
            "storage_writes_total",
            outbox.last_write(),
            "Storage writes requested.",
        ),
        (
            "pending_storage_writes",
            // Writes are numbered consecutively. `last_write` leaves out the postponed ones, which
            // wait to share a commit of the host.
            outbox.last_write() - outbox.last_durable() + outbox.postponed_writes() as u64,
            "Storage writes not yet durable, including postponed ones.",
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

pub(super) fn compare_data(cx: &mut RequestContext<'_>) -> Result<super::Reply, api::Error> {
    cx.require_membership()?;
    let now = cx.core.now();
    let unconfirmed = cx.core.replica().compare_roots(now);
    let members = cx.core.members();
    let named = unconfirmed.into_iter().map(|member| members.named(member));
    Ok(super::Reply::Now(api::Response::CompareData(
        named.collect(),
    )))
}

//! Requests and results about the bot itself: its state, links, clock and shutdown.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use super::{Branch, JoinProgress, MemberStatus, OtherBranch};
use crate::identity::BotId;

request_types! {
    /// Waits until this bot is a member and has its neighbours' data.
    ///
    /// A member is ready once other members have confirmed its data. If synchronising makes no
    /// progress for 10 seconds, or takes 10 minutes, it is ready with the data that it has.
    ///
    /// A neighbour may be catching up itself, and writes may still be on their way, so a ready bot
    /// can lack data that another member has.
    ///
    /// The request fails if the bot's application fails. If it times out, the error says what is
    /// missing.
    #[derive(Default)]
    pub struct Ready {
        /// How long to wait. By default there is no limit, because a vote can take days.
        pub timeout_ms: Option<u64>,
    }

    /// Reads the state of this bot.
    #[derive(Default)]
    pub struct GetStatus {}

    /// Reads this bot's counters and gauges.
    #[derive(Default)]
    pub struct GetMetrics {}

    /// Lists this bot's links.
    #[derive(Default)]
    pub struct ListPeers {}

    /// Stores an address of a member, and keeps a link with it. Responds when the link is open.
    ///
    /// If the first attempt fails, the error gives the reason and the bot keeps trying.
    pub struct Connect {
        /// The member: an id, a name, or a prefix of an id.
        pub member: String,
        /// Its address, such as `bot.example.org:7700`.
        pub address: String,
    }

    /// Closes the links with a member, and undoes `connect`. The overlay may link the two again.
    pub struct Disconnect {
        /// The member: an id, a name, or a prefix of an id.
        pub member: String,
    }

    /// Replaces the addresses that this bot advertises and puts into new invitations.
    pub struct SetAddresses {
        /// At most 8 addresses with 768 characters in total, in order of preference.
        pub addresses: Vec<String>,
    }

    /// Ends the wait that `paused` in the bot's status describes. Does nothing if there is none.
    ///
    /// A bot waits for other members before it signs what cannot be undone: after a restore if it
    /// is the only voter or member, and while it has entries that are dated over 10 minutes ahead
    /// of its clock. Resuming forks the community if an absent member has later decisions, and
    /// gives its own such entries a wrong date for good if the clock is slow. If both waits apply,
    /// a request ends only the first. The second cannot be ended while the other members say that
    /// the clock is over 10 minutes slow.
    #[derive(Default)]
    pub struct Resume {}

    /// Reads the bot's clocks, which show virtual time in the simulator.
    #[derive(Default)]
    pub struct GetTime {}

    /// Responds after a delay on the bot's monotonic clock.
    pub struct Sleep {
        /// The delay.
        pub duration_ms: u64,
    }

    /// Stops the bot, and responds when its state is durable and its links are closed.
    ///
    /// The bot first spends up to five seconds on running commands and on sending what it has
    /// queued. The request fails with the kind `unavailable` if posts could not be sent, or if a
    /// post from the last 35 seconds may still be on its way on an open link. The bot stops
    /// nevertheless.
    #[derive(Default)]
    pub struct Stop {}
}

api_types! {
    /// The id of a bot, with the name under which it is a member.
    #[derive(PartialOrd, Ord, Hash)]
    pub struct NamedBot {
        /// The bot's public key.
        pub id: BotId,
        /// The name in the membership ledger or the fixed member list. It may be empty, and need
        /// not be unique.
        #[cfg_attr(feature = "serde", serde(default))]
        pub name: String,
    }

    /// The state of this bot.
    #[non_exhaustive]
    pub struct Status {
        /// This bot.
        pub bot: NamedBot,
        /// The id of the community, in hexadecimal.
        pub community: String,
        /// The founders' description of the community. It is empty if they gave none, or if this
        /// bot has no ledger.
        pub description: String,
        /// This bot's branch of the ledger, or `None` if it has no ledger. Any member can make a
        /// branch with the same community id, so show and compare both.
        pub branch: Option<Branch>,
        /// The other branches that members say they are on. This bot exchanges no data with those
        /// members, so show this before anything else.
        pub other_branches: Vec<OtherBranch>,
        /// `true` if the community has a fixed member list, and `false` if it votes.
        pub has_fixed_members: bool,
        /// `true` if this bot is a member.
        pub is_member: bool,
        /// `true` if `ready` would respond at once.
        pub is_ready: bool,
        /// Why the owner should upgrade this bot, or `None` if no reason is known.
        pub upgrade: Option<Upgrade>,
        /// Sentences for the owner on what this bot does not sign until it has heard from other
        /// members or gets `resume`, or `None` if it waits for nothing.
        pub paused: Option<String>,
        /// The departure because of which this bot refuses writes and claims, or `None` if there is
        /// none.
        pub leaving: Option<Leaving>,
        /// This bot's part in voting. `None` if it is not a member, or the member list is fixed.
        pub status: Option<MemberStatus>,
        /// The state of this bot's application, or `None` if it is not applying.
        pub joining: Option<JoinProgress>,
        /// The addresses that this bot advertises.
        pub addresses: Vec<String>,
        /// The number of members.
        pub members: u64,
        /// The number of members that are online, including this bot.
        pub online_members: u64,
        /// The number of open links.
        pub links: u64,
        /// The height of the membership ledger, or `None` if there is no ledger.
        pub height: Option<u64>,
        /// The state of the replicated store.
        pub data: SyncStatus,
        /// How much of its share of the replicated store this bot uses.
        pub quota: QuotaStatus,
        /// The seconds by which this bot's wall clock is ahead of the other members' median, or
        /// `None` if that is not known.
        pub clock_offset_s: Option<i64>,
        /// Sentences for the owner if that offset exceeds 10 minutes, so that writes are refused.
        pub clock_warning: Option<String>,
        /// The time since the latest sign that another process runs with this bot's key, or `None`
        /// if there has been none since the start. Such signs recur while both processes run.
        pub duplicate_seen_ms: Option<u64>,
        /// The time since this bot started.
        pub uptime_ms: u64,
        /// The release of interbot that this bot runs, such as `0.1.0`.
        pub version: String,
    }

    /// A departure that has begun, and that the voters have not committed.
    #[non_exhaustive]
    pub struct Leaving {
        /// `true` if the bot has submitted the departure, which can then no longer be cancelled.
        pub is_pending: bool,
        /// Sentences for the owner.
        pub message: String,
    }

    /// A reason to upgrade this bot to a later release.
    #[non_exhaustive]
    pub struct Upgrade {
        /// What has happened.
        pub cause: UpgradeCause,
        /// Sentences for the owner.
        pub message: String,
    }

    /// What shows that a bot needs a later release.
    #[derive(Copy)]
    #[non_exhaustive]
    pub enum UpgradeCause {
        /// The community has voted for a later protocol version. This bot still reads and writes
        /// its own replica and wins all its claims, but exchanges nothing with the other members.
        Outdated,
        /// An open proposal would make this bot outdated.
        Proposed,
        /// In the last five minutes, a handshake has failed for lack of a common protocol version.
        /// The peer was not authenticated, so this is only a hint.
        Refused,
    }

    /// What `resume` has done.
    #[non_exhaustive]
    pub struct ResumeReport {
        /// `true` if the bot was waiting because it was restored or had lost data.
        pub was_restored: bool,
        /// The number of future entries that it has dated to the present.
        pub redated_entries: u64,
        /// The number of future entries that it has set aside, because it cannot sign them. They
        /// return from other members, once they are redated or this bot's slow clock is corrected.
        pub set_aside_entries: u64,
    }

    /// The state of the local replica of the shared data.
    #[non_exhaustive]
    pub struct SyncStatus {
        /// How far the replica is in synchronising.
        pub phase: SyncPhase,
        /// The number of entries, including tombstones.
        pub entries: u64,
        /// The Merkle root of all entries, in hexadecimal.
        pub root: String,
        /// The number of other members that confirmed this root.
        pub confirmations: u32,
        /// The number of members that reported a different root.
        pub mismatches: u32,
    }

    /// How much of its quota a bot uses. Its current values count, and so do its deletions for as
    /// long as they hide a value.
    #[non_exhaustive]
    pub struct QuotaStatus {
        /// The number of entries that count.
        pub entries: u64,
        /// The limit on `entries`.
        pub max_entries: u64,
        /// The size of those entries in bytes.
        pub bytes: u64,
        /// The limit on `bytes`.
        pub max_bytes: u64,
        /// The deletions among those entries, by the author of the value that they hide. The member
        /// that accounts for the largest part of the quota is first.
        pub deletions: Vec<HeldDeletions>,
        /// If 80% of either limit is used: why, and what the owner can do about it.
        pub warning: Option<String>,
    }

    /// The deletions that a bot has to keep until a member has collected the values that they hide.
    #[non_exhaustive]
    pub struct HeldDeletions {
        /// The author of the hidden values.
        pub member: NamedBot,
        /// The number of tombstones and expired values.
        pub entries: u64,
        /// Their size in bytes.
        pub bytes: u64,
    }

    /// The progress of the local replica towards being synchronised.
    #[derive(Copy)]
    #[non_exhaustive]
    pub enum SyncPhase {
        /// No other member is connected.
        NoPeers,
        /// The bot is asking the members for their Merkle roots.
        Querying,
        /// The bot is downloading entries.
        Fetching,
        /// The bot is checking that it now has all entries.
        Confirming,
        /// Other members have confirmed that this bot had their data when it entered this phase,
        /// apart from the writes of the last few seconds before it asked. With a wrong clock at any
        /// member, older writes can be missing too.
        ///
        /// Later writes, and those of a member that returns, may be on their way. This does not
        /// show that the others have this bot's writes; `replicate_data` does.
        Synchronised,
    }

    /// One link of this bot.
    #[non_exhaustive]
    pub struct Peer {
        /// The bot at the other end.
        pub bot: NamedBot,
        /// The state of the link.
        pub state: LinkState,
        /// `true` if this bot dialled, and `false` if it accepted the connection.
        pub is_outbound: bool,
        /// `true` if all posts are pushed on this link, and `false` if only small, single ones are.
        pub is_eager: bool,
        /// The dialled address that has connected, or the first one while connecting. `None` for an
        /// inbound link.
        pub address: Option<String>,
        /// The transport, such as `tcp`, `ws` or `iroh`. `None` if the host has not reported it.
        pub transport: Option<String>,
        /// `true` if the link's packets currently pass through a relay.
        pub is_relayed: bool,
        /// How long the link has been open, or `None` if it is not.
        pub open_ms: Option<u64>,
        /// The round-trip time that the transport estimates, or else that of the handshake. `None`
        /// if the link is not open.
        pub round_trip_ms: Option<u64>,
        /// The number of bytes sent on the link.
        pub sent_bytes: u64,
        /// The number of bytes received on the link.
        pub received_bytes: u64,
        /// The string that the dialling bot sent in the handshake, and that the other bot returned
        /// reversed. `None` if the link is not open.
        pub challenge: Option<String>,
    }

    /// The state of a link.
    #[derive(Copy)]
    #[non_exhaustive]
    pub enum LinkState {
        /// The connection or its handshake is in progress.
        Connecting,
        /// The link is open between two members.
        Open,
        /// The link is open, but only for joining or for synchronising the ledger.
        Restricted,
    }

    /// The counters and gauges of a bot. Counters start at 0 when the bot starts.
    #[non_exhaustive]
    pub struct Metrics {
        /// All metrics, in a fixed order.
        pub metrics: Vec<Metric>,
    }

    /// One counter or gauge.
    #[non_exhaustive]
    pub struct Metric {
        /// The name, by the conventions of Prometheus, such as `interbot_sent_bytes_total`. Exactly
        /// the names of counters end in `_total`.
        pub name: String,
        /// One sentence that describes the metric.
        pub help: String,
        /// The current value.
        pub value: u64,
    }
}

impl Status {
    /// Returns `true` if this bot refuses writes and claims because it is a reader or is leaving.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.status == Some(MemberStatus::Reader) || self.leaving.is_some()
    }

    /// Returns `true` if the community uses a protocol version that this bot does not implement.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.upgrade
            .as_ref()
            .is_some_and(|upgrade| upgrade.cause == UpgradeCause::Outdated)
    }
}

impl From<BotId> for NamedBot {
    fn from(id: BotId) -> Self {
        Self {
            id,
            name: String::new(),
        }
    }
}

/// Writes the name, or the short form of the id if the name is empty.
impl fmt::Display for NamedBot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() {
            f.pad(&self.id.short())
        } else {
            f.pad(&self.name)
        }
    }
}

impl Metrics {
    /// Returns the value of the metric with this name, or `None` if there is none.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<u64> {
        self.metrics
            .iter()
            .find(|metric| metric.name == name)
            .map(|metric| metric.value)
    }

    /// Formats the metrics in the text exposition format of Prometheus, version 0.0.4.
    #[must_use]
    pub fn to_prometheus(&self) -> String {
        let format = |Metric { name, help, value }: &Metric| {
            let kind = if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            };
            alloc::format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
        };
        self.metrics.iter().map(format).collect()
    }
}

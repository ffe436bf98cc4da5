//! The resource limits that a host can configure.
//!
//! Limits that the protocol fixes are constants in the module of each state machine.

use core::time::Duration;

use crate::protocol::link::LinkTimeouts;
use crate::util::token_bucket::Rate;

/// Limits on the memory, connections and CPU time that peers can make a node use.
///
/// Start from [`Limits::default`] and change individual fields. Sections 12 and 14 of the
/// [specification](crate::manual::protocol) describe the mechanisms.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Limits {
    /// Maximum number of inbound streams that are still in the handshake. Defaults to 256.
    ///
    /// At the limit, a new stream evicts the oldest one in the older half that has not sent CONNECT, or else the
    /// oldest one. Each buffers at most one handshake frame of 2 KiB.
    pub max_pending_handshakes: usize,
    /// Maximum number of open inbound links. Defaults to 32.
    ///
    /// Further peers are refused with [`CloseCode::Full`](crate::link::CloseCode::Full). Each link
    /// can queue up to [`queue_max_bytes`](Self::queue_max_bytes) of its own messages and receives
    /// a copy of every post.
    ///
    /// With the overlay enabled, the limit is raised to at least twice the overlay's number of
    /// children plus 32, to leave room for standby and discovery links. If membership
    /// is decided by vote, the up to 100 voters are accepted even beyond the limit (M-57).
    pub max_inbound_links: usize,
    /// Maximum number of inbound restricted links (L-18) from learners, former members and unknown
    /// keys. Defaults to 8. Each voter, applicant and unused invitation has a slot of its own in
    /// addition (M-57).
    ///
    /// Each link lasts at most 120 s, and carries at most 64 KiB from the peer and 1 MiB to it. Set
    /// this to 0 to refuse all restricted links, and thus all applicants.
    pub max_restricted_links: usize,
    /// Maximum number of peers to which the host can ask the node to keep a link. Defaults to 64.
    pub max_dial_targets: usize,
    /// Rate limit on inbound handshakes. Defaults to 400 per second with a burst of 800.
    ///
    /// Each costs a key exchange and a signature. Further clients are refused with
    /// [`CloseCode::Full`](crate::link::CloseCode::Full), even voters. The host should
    /// therefore pass on fewer streams than this, and share them fairly among their sources.
    pub handshake_rate: Rate,
    /// The handshake deadlines and keepalive settings for all links.
    pub link_timeouts: LinkTimeouts,
    /// Time that the host may take to open an outbound stream, including TLS. Defaults to 30 s.
    pub dial_timeout: Duration,
    /// Delay before the first redial after a link fails. Defaults to 1 s.
    ///
    /// The delay doubles with each failure, up to [`backoff_max`](Self::backoff_max), and has a
    /// random jitter of ±50 %.
    pub backoff_min: Duration,
    /// Maximum delay between redials, before jitter. Defaults to 10 min.
    pub backoff_max: Duration,
    /// Maximum time between the starts of two dials to a peer while the node has no open link at
    /// all. Defaults to 30 s.
    ///
    /// This overrides the backoff, but not a retry-after from the peer or its penalty.
    pub isolated_redial_interval: Duration,
    /// Time that a link must stay open to reset the redial delay to its minimum. Defaults to 60 s.
    pub backoff_reset_after: Duration,
    /// Number of encrypted bytes per link that may await the host's write confirmation. Defaults to
    /// 32 KiB.
    ///
    /// Further messages wait in the link's send queue.
    pub send_window_bytes: usize,
    /// High watermark of a link's queue of broadcast messages, in bytes, above which the link is
    /// congested. Defaults to 32 KiB.
    ///
    /// New posts wait while all links are
    /// congested.
    pub queue_high_bytes: usize,
    /// Low watermark of a link's queues, in bytes. Defaults to 8 KiB.
    ///
    /// Below it congestion ends, and the node queues further gossip and shared data.
    pub queue_low_bytes: usize,
    /// Size in bytes of a link's queued messages other than broadcasts, above which the link is
    /// closed. Defaults to 1 MiB.
    pub queue_max_bytes: usize,
    /// Size in bytes of a link's queued posts, command messages and their announcements, above
    /// which the link is closed. Defaults to 8 MiB.
    ///
    /// All links share one copy of each post. The limit should exceed 4 MiB, the size of the recent
    /// posts that a peer can request at once.
    pub broadcast_queue_max_bytes: usize,
    /// Length of the interval in which a link with queued messages must write a minimum number of
    /// bytes, or be closed as stalled. Defaults to 10 s.
    ///
    /// Each link adds up to 50 % of random jitter, so that links which stall together are not all
    /// redialled at once.
    pub stall_timeout: Duration,
    /// Number of bytes that a link with queued messages must write in each
    /// [`stall_timeout`](Self::stall_timeout) to stay open. Defaults to 16 KiB.
    pub stall_min_bytes: usize,
    /// Rate limit on messages received per link. Defaults to 5,000 per second with a burst of
    /// 10,000.
    ///
    /// Expensive messages count as several. The node pauses reading from a link that exceeds the
    /// limit, and closes a link whose peer gets four bursts ahead. One send window of an honest
    /// peer can cost several hundred messages, so keep the burst in the thousands.
    pub link_message_rate: Rate,
    /// Maximum number of posts accepted from one author in 10 s. Defaults to 10,000.
    ///
    /// Each KiB of a post counts as an additional post, and excess posts are dropped. The local bot
    /// publishes at most half of this, and delays further
    /// posts. All members must use the same
    /// value.
    pub max_author_posts: usize,
    /// Maximum number of locally published posts that may wait to be persisted, beyond which
    /// new posts wait. Defaults to 1,024.
    pub max_unpersisted_posts: usize,
    /// Maximum total body size in bytes of local posts that await persistence, beyond which
    /// new posts wait. Defaults to 256 KiB.
    ///
    /// These posts are sent together when the write completes, so they must fit in the send queues.
    pub max_unpersisted_bytes: usize,
    /// Maximum number of actions and events that may wait in the node's output queue for the host
    /// to poll them. Defaults to 65,536.
    ///
    /// Above it the node rejects new streams and received bytes.
    pub max_queued_outputs: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_pending_handshakes: 256,
            max_inbound_links: 32,
            max_restricted_links: 8,
            max_dial_targets: 64,
            handshake_rate: Rate {
                per_second: 400,
                burst: 800,
            },
            link_timeouts: LinkTimeouts::default(),
            dial_timeout: Duration::from_secs(30),
            backoff_min: Duration::from_secs(1),
            backoff_max: Duration::from_secs(600),
            isolated_redial_interval: Duration::from_secs(30),
            backoff_reset_after: Duration::from_secs(60),
            send_window_bytes: 32 * 1024,
            queue_high_bytes: 32 * 1024,
            queue_low_bytes: 8 * 1024,
            queue_max_bytes: 1024 * 1024,
            broadcast_queue_max_bytes: 8 << 20,
            stall_timeout: Duration::from_secs(10),
            stall_min_bytes: 16 * 1024,
            link_message_rate: Rate {
                per_second: 5_000,
                burst: 10_000,
            },
            max_author_posts: 10_000,
            max_unpersisted_posts: 1024,
            max_unpersisted_bytes: 256 * 1024,
            max_queued_outputs: 65_536,
        }
    }
}

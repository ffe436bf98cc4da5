//! The resource limits of links, of which a host can configure some.
//!
//! Limits that the protocol fixes are constants in the module of each state machine.

use core::time::Duration;

use crate::protocol::link::DEFAULT_IDLE_TIMEOUT;
use crate::util::token_bucket::Rate;

/// Time that the host may take to open an outbound stream, including TLS.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of encrypted bytes per link that may await the host's confirmation of a write.
pub const SEND_WINDOW_BYTES: usize = 32 * 1024;
/// Size of a link's queue below which state machines are asked for more.
pub(crate) const QUEUE_LOW_BYTES: usize = 8 * 1024;
/// Size of a link's queued messages other than broadcasts above which the link is closed.
pub const QUEUE_MAX_BYTES: usize = 1024 * 1024;
/// Size of a link's queued broadcasts above which some are dropped. It exceeds the 4 MiB of recent
/// posts that a peer can request at once.
pub const BROADCAST_QUEUE_MAX_BYTES: usize = 8 << 20;
/// Interval in which a link with queued messages must write [`STALL_MIN_BYTES`]. Each link adds up
/// to 50 % of jitter, so that links which stall together are not redialled at once.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of bytes that a link with queued messages must write in each [`STALL_TIMEOUT`].
pub(crate) const STALL_MIN_BYTES: usize = 16 * 1024;

/// Limits on the memory, connections and CPU time that peers can make a node use.
///
/// Start from [`Limits::default`] and change individual fields. Sections 12 and 14 of the
/// [specification](crate::manual::protocol) describe the mechanisms.
///
/// [`Node::open`](crate::Node::open) refuses a limit that would stop all traffic of its kind, such
/// as a rate of 0.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Limits {
    /// Maximum number of inbound streams that are still in the handshake. Defaults to 256.
    ///
    /// At the limit, a new stream evicts the oldest one in the older half that has not sent
    /// CONNECT, or else the oldest one. Each buffers at most one handshake frame of 2 KiB.
    pub max_pending_handshakes: usize,
    /// Maximum number of inbound restricted links (L-18) from learners, former members and unknown
    /// keys. Defaults to 8. Each voter, applicant and unused invitation has a slot of its own in
    /// addition (M-57).
    ///
    /// Each link lasts at most 120 s, and carries at most 64 KiB from the peer and 1 MiB to it. Set
    /// this to 0 to refuse all restricted links, and thus all applicants.
    pub max_restricted_links: usize,
    /// Rate limit on inbound handshakes. Defaults to 400 per second with a burst of 800.
    ///
    /// Each costs a key exchange and a signature. Further clients are refused with
    /// [`CloseCode::Full`](crate::link::CloseCode::Full), even voters. The host should
    /// therefore pass on fewer streams than this, and share them fairly among their sources.
    pub handshake_rate: Rate,
    /// Time after which a link closes if the peer is silent, from 1 s to the default of 35 s.
    ///
    /// Members need not use the same value. See
    /// [`LinkConfig::with_idle_timeout`](crate::link::LinkConfig::with_idle_timeout).
    pub idle_timeout: Duration,
    /// Rate limit on messages received per link. Defaults to 5,000 per second with a burst of
    /// 10,000.
    ///
    /// Expensive messages count as several. The node pauses reading from a link that exceeds the
    /// limit, and closes a link whose peer gets four bursts ahead. One send window of an honest
    /// peer can cost several hundred messages, so keep the burst in the thousands. One below 100 is
    /// refused.
    pub link_message_rate: Rate,
    /// Maximum number of posts accepted from one author in 10 s. Defaults to 10,000.
    ///
    /// Each KiB of a post counts as an additional post, and excess posts are dropped. The local bot
    /// publishes at most half of this, and delays further posts. All members must use the same
    /// value. It is lowered to half of what [`link_message_rate`](Self::link_message_rate) allows.
    ///
    /// The local bot counts a post only after publishing it. Under a low limit, a large post can
    /// thus be confirmed and then dropped by the others, who see a gap. With a limit of 20, that
    /// happens to a post of 21 kB.
    pub max_author_posts: usize,
    /// Maximum number of actions that may wait in the node's output queue for the host
    /// to poll them. Defaults to 65,536.
    ///
    /// Above it the node rejects new streams and received bytes.
    pub max_queued_outputs: usize,
}

impl Limits {
    /// Returns the effective limit of posts per author in 10 s. A flood that arrives on several
    /// links would otherwise exceed the rate limit of the honest links that forward it.
    pub(crate) fn author_posts(&self) -> usize {
        let half_of_link = (self.link_message_rate.per_second as usize).saturating_mul(5);
        self.max_author_posts.min(half_of_link)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_pending_handshakes: 256,
            max_restricted_links: 8,
            handshake_rate: Rate {
                per_second: 400,
                burst: 800,
            },
            idle_timeout: DEFAULT_IDLE_TIMEOUT,
            link_message_rate: Rate {
                per_second: 5_000,
                burst: 10_000,
            },
            max_author_posts: 10_000,
            max_queued_outputs: 65_536,
        }
    }
}

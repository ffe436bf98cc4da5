//! The limits that a host can set, and where they bite. A machine's fixed limits are constants at the top of its files.
//!
//! | limit | applied in |
//! | --- | --- |
//! | `half_open`, `children`, `applicants`, `handshakes`, `posts` | `node/links.rs`; `node/machines/mod.rs` says what each message costs |
//! | `times` | `protocol/link/mod.rs` and `keepalive.rs` |
//! | `dials`, `dial` | `ends.rs` here |
//! | `retry_…` | `targets.rs` here |
//! | `send_window_bytes`, `queue_…`, `stall…` | `flow.rs` and `entry.rs` here; `node/upkeep.rs` pauses reading by them |
//! | `author_posts` | `handle_post` in `protocol/live/mod.rs` |
//! | `unpersisted_…` | `node/machines/live.rs` |
//! | `outbox` | `check_output_capacity` in `node/mod.rs`; own posts and shared data wait for room in it, in `node/machines/` |

use core::time::Duration;

use crate::protocol::link::LinkTimeouts;
use crate::util::token_bucket::Rate;

/// Everything that a stranger or a peer could make grow, and how far.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Limits {
    /// Streams that were accepted and are not links yet: 256. The oldest that has sent no CONNECT makes room, else the oldest.
    /// Each holds at most one handshake frame, 2 KiB.
    pub max_pending_handshakes: usize,
    /// Open links that others dialled, the children: 32, each up to 1 MiB of queue and a copy of every post. The next one is
    /// told `full`. A bot that finds its neighbours itself takes more: twice its children there, and 32 more, who keep it in reserve or only visit.
    pub max_inbound_links: usize,
    /// Links of applicants: 8, each for at most 120 s, 64 kB from it and 1 MiB to it. With 0 nobody can apply through this bot.
    pub max_applicant_links: usize,
    /// Peers that this bot wants to be linked to: 64, far more than a tree needs, and as dear as children.
    pub max_dial_targets: usize,
    /// Handshakes answered as server, each an exchange and a signature: 200 a second, burst 400; above it `full`.
    pub handshake_rate: Rate,
    /// How long links wait for what.
    pub link_timeouts: LinkTimeouts,
    /// How long the host may take to open a stream, TCP and TLS on a bad line: 30 s.
    pub dial_timeout: Duration,
    /// Wait after a failed link: 1 s, doubling to [`Limits::backoff_max`], each ± 50 %, so that a peer that comes back is not met by
    /// all at once.
    pub backoff_min: Duration,
    /// Longest wait after failed links: 10 min; a peer that is away for a day costs 144 dials.
    pub backoff_max: Duration,
    /// How long a link must have been open for the wait to start at its shortest again: 60 s, so that one which opens and falls
    /// at once is no storm.
    pub backoff_reset_after: Duration,
    /// Sealed bytes handed to the host and not reported as written, above which nothing more is sealed: 32 KiB, several writes
    /// for a fast line, and little to lose with a link.
    pub send_window_bytes: usize,
    /// Messages waiting for the window, above which other links are not read: 32 KiB, so that slowness is felt soon.
    pub queue_high_bytes: usize,
    /// Messages waiting, below which they are read again: 8 KiB, before the window runs dry.
    pub queue_low_bytes: usize,
    /// Messages waiting, above which the link is closed at once: 1 MiB; what was already read when reading paused fits.
    pub queue_max_bytes: usize,
    /// How often a link with messages waiting must show progress: 10 s, and up to half as much more, drawn for each link, so
    /// that a ring of bots that hold each other up is cut in one place and not in all.
    pub stall_timeout: Duration,
    /// Bytes that must be written in each of these spans: 16 KiB, so the slowest reader that is kept takes 1.6 kB a second.
    pub stall_min_bytes: usize,
    /// Posts taken from one link: 5,000 a second, burst 10,000, some 15 % of a core; above it the link is not read.
    pub link_message_rate: Rate,
    /// What is taken of one author in ten seconds, in posts: 10,000, and each KiB of a post counts as another one. The rest is
    /// dropped, so that nobody can fill the links of others; this bot itself says half as much, and refuses more as
    /// [busy](crate::node::PublishError::Busy). The same in the whole community.
    pub max_author_posts: usize,
    /// Own posts that wait for their counter to be durable: 1,024, a second of a slow disk; above it publishing is refused.
    pub max_unpersisted_posts: usize,
    /// Bytes of their bodies: 256 KiB; above it publishing is refused, so that what a slow disk held back fits the queues.
    pub max_unpersisted_bytes: usize,
    /// Outputs that wait to be polled, above which the host's input is refused: 65,536, more than any one input makes.
    pub max_queued_outputs: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_pending_handshakes: 256,
            max_inbound_links: 32,
            max_applicant_links: 8,
            max_dial_targets: 64,
            handshake_rate: Rate {
                per_second: 200,
                burst: 400,
            },
            link_timeouts: LinkTimeouts::default(),
            dial_timeout: Duration::from_secs(30),
            backoff_min: Duration::from_secs(1),
            backoff_max: Duration::from_secs(600),
            backoff_reset_after: Duration::from_secs(60),
            send_window_bytes: 32 * 1024,
            queue_high_bytes: 32 * 1024,
            queue_low_bytes: 8 * 1024,
            queue_max_bytes: 1024 * 1024,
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

//! The configurable limits on incoming calls (K-5).

use super::dedup::ENTRY_OVERHEAD;
use super::message::MAX_PAYLOAD;
use crate::util::token_bucket::Rate;

/// Limits on the command calls that other members can make this bot serve or relay.
///
/// Start from [`CommandLimits::default`] and change individual fields. A call above a limit gets
/// the status `Busy`, and its caller retries until the call times out.
/// [`Node::open`](crate::Node::open) refuses a limit that leaves no room for one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct CommandLimits {
    /// Rate limit on new calls from one member. Defaults to 100 per second with a burst of 200.
    ///
    /// Each call costs one storage write.
    pub call_rate: Rate,
    /// Rate limit on the broadcasts with which one member calls all members at once. Defaults to 10
    /// per second with a burst of 100.
    ///
    /// Every member responds to such a call. This bot drops broadcasts above the limit, and the
    /// caller sends those calls to each member individually after 2 s.
    pub broadcast_rate: Rate,
    /// Maximum number of calls from one member that run at the same time. Defaults to 64.
    pub max_running_per_caller: usize,
    /// Maximum number of calls from all members that run at the same time. Defaults to 256.
    pub max_running: usize,
    /// Maximum size in bytes of the stored calls of one member. Defaults to 4 MiB.
    ///
    /// To run each call at most once, a bot stores it until its timeout has passed. A completed
    /// call counts as 256 bytes plus its result, and a running call as 16,640 bytes.
    pub max_stored_bytes_per_caller: usize,
    /// Maximum size in bytes of the stored calls of all members. Defaults to 32 MiB.
    ///
    /// Each member can use 1/512 of this size even if the others have used up the limit.
    pub max_stored_bytes: usize,
}

impl CommandLimits {
    /// The stored size of a running call, whose result may have the maximum length.
    pub(crate) const RUNNING_CALL_BYTES: usize = ENTRY_OVERHEAD + MAX_PAYLOAD;

    /// Returns the rate limit on all command messages from one member.
    ///
    /// It allows for retransmissions, and for the member's responses to this bot's own calls. These
    /// do not depend on `call_rate`, so the limit never falls below its default.
    pub(super) fn message_rate(&self) -> Rate {
        Rate {
            per_second: self.call_rate.per_second.saturating_mul(10).max(1_000),
            burst: self.call_rate.burst.saturating_mul(10).max(2_000),
        }
    }
}

impl Default for CommandLimits {
    fn default() -> Self {
        Self {
            call_rate: Rate::new(100, 200),
            broadcast_rate: Rate::new(10, 100),
            max_running_per_caller: 64,
            max_running: 256,
            max_stored_bytes_per_caller: 4 << 20,
            max_stored_bytes: 32 << 20,
        }
    }
}

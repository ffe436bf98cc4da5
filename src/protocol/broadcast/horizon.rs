//! Keeps delivery at most once if the stored delivery cursors are outdated or lost (P-20).
//!
//! A bot cannot tell a restart after a crash from the restore of a backup that was taken while it
//! ran. It therefore delivers no post that was signed before its start, its *horizon*. Only after a
//! recent graceful shutdown, which its neighbours confirm to be its latest, does it keep the
//! horizon of the previous run and catch up on the posts in between.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::AuthorStatus;
use super::message::{Post, PostId};
use crate::identity::BotId;
use crate::time::{Instant, Now, UnixMillis};

/// Maximum time between a graceful shutdown and a start that keeps the horizon. This limits which
/// backups could pass for the current state if neighbours withhold this bot's later HEADs.
const MAX_DOWNTIME: Duration = Duration::from_secs(300);
/// How much a clock offset that is estimated from a HEAD can be too low, in milliseconds, because
/// the HEAD's time and age are whole seconds.
const ROUNDING_MS: i128 = 2_000;
/// How much a clock offset that is estimated from a HEAD can be too low, in milliseconds, because
/// the HEAD's age omits the time that it spent on stalled links.
const TRANSIT_MS: i128 = 60_000;

/// Upper bound of the age of a running member's HEAD (H-3.2). Once the horizon is older than this,
/// greater ages are capped, so that a neighbour cannot keep an author's posts from being delivered
/// by overstating the age of its HEADs.
const MAX_LIVE_HEAD_AGE: Duration = Duration::from_secs(360);

/// The state that a graceful shutdown stores for the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shutdown {
    /// The wall clock at the shutdown.
    pub(super) at: UnixMillis,
    /// How long before the shutdown the horizon was, in milliseconds.
    pub(super) horizon_age_ms: u64,
}

/// The time from which this bot's delivery cursors are known to cover all its deliveries.
///
/// It is kept as an age on the monotonic clock, so that setting the wall clock does not move it.
pub(super) struct Horizon {
    started_at: Instant,
    /// How long before this start the horizon of the previous run was. Zero unless that run ended
    /// with a recent graceful shutdown.
    inherited: Duration,
    /// For each author, the first post that was found to be after the horizon. Later posts are
    /// after it too, whatever happens to the clocks.
    first_after: BTreeMap<BotId, PostId>,
}

impl Horizon {
    pub(super) fn new(now: Now, shutdown: Option<Shutdown>) -> Self {
        let inherited = shutdown.and_then(|shutdown| {
            let downtime = Duration::from_millis(now.wall.0.checked_sub(shutdown.at.0)?);
            let age = downtime.saturating_add(Duration::from_millis(shutdown.horizon_age_ms));
            (downtime <= MAX_DOWNTIME).then_some(age)
        });
        Self {
            started_at: now.instant,
            inherited: inherited.unwrap_or_default(),
            first_after: BTreeMap::new(),
        }
    }

    /// Returns `true` if the verified `post` was signed after the horizon, so that no earlier run
    /// can have delivered it without this bot's knowledge.
    pub(super) fn admit(
        &mut self,
        now: Now,
        post: &Post,
        status: Option<AuthorStatus>,
        is_previous_run_confirmed: bool,
    ) -> bool {
        let id = post.id();
        if self
            .first_after
            .get(&id.author)
            .is_some_and(|first| *first <= id)
        {
            return true;
        }
        let max_age = self.age(now.instant, is_previous_run_confirmed);
        // A HEAD from before the horizon that reports the post dates it without any clock. If a
        // HEAD is dated before a post that it reports, the author's clock was set back in between,
        // and the post could be of any age.
        let is_reported = status.is_some_and(|status| {
            let lead_ms = i128::from(post.time().0) - i128::from(status.signed_at.0);
            let is_undated = lead_ms > ROUNDING_MS && max_age <= MAX_LIVE_HEAD_AGE;
            id <= status.reported_post(id.author) && (status.age > max_age || is_undated)
        });
        let offset_ms = status.map_or(0, |mut status| {
            if max_age > MAX_LIVE_HEAD_AGE {
                status.age = status.age.min(MAX_LIVE_HEAD_AGE);
            }
            clock_offset_ms(now.wall, &status)
        });
        let local_age_ms = i128::from(now.wall.0) - i128::from(post.time().0);
        // An offset that dates the post in the future is wrong, for example because the HEAD has
        // waited in the socket of a suspended relay.
        let age_ms = match local_age_ms + offset_ms {
            ..0 => local_age_ms + offset_ms.max(0),
            age_ms => age_ms,
        };
        // The wall clock counts whole milliseconds, so `max_age` is rounded up.
        let max_age_ms = max_age.as_nanos().div_ceil(1_000_000).cast_signed();
        let is_after = !is_reported && age_ms <= max_age_ms;
        if is_after {
            self.first_after.insert(id.author, id);
        }
        is_after
    }

    /// Returns the state to store at a graceful shutdown.
    pub(super) fn shutdown(&self, now: Now, is_previous_run_confirmed: bool) -> Shutdown {
        let age_ms = self.age(now.instant, is_previous_run_confirmed).as_millis();
        Shutdown {
            at: now.wall,
            horizon_age_ms: u64::try_from(age_ms).unwrap_or(u64::MAX),
        }
    }

    pub(super) fn retain_members(&mut self, members: &BTreeSet<BotId>) {
        self.first_after
            .retain(|author, _| members.contains(author));
    }

    /// Returns how long ago the horizon was.
    fn age(&self, now: Instant, is_previous_run_confirmed: bool) -> Duration {
        let uptime = now.since(self.started_at);
        if is_previous_run_confirmed {
            uptime.saturating_add(self.inherited)
        } else {
            uptime
        }
    }
}

/// Estimates by how many milliseconds the clock of a HEAD's author is ahead of the local clock
/// `wall`.
///
/// The estimate errs upwards, which makes posts seem older, but is 0 for synchronised clocks.
fn clock_offset_ms(wall: UnixMillis, status: &AuthorStatus) -> i128 {
    let remote_ms = i128::from(status.signed_at.0) + status.age.as_millis().cast_signed();
    match remote_ms - i128::from(wall.0) {
        ahead @ 1.. => ahead + ROUNDING_MS,
        behind => (behind + TRANSIT_MS).min(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn now(second: u64) -> Now {
        Now {
            instant: Instant::from_millis(second * 1_000),
            wall: UnixMillis(second * 1_000),
        }
    }

    #[test]
    fn horizon_is_inherited_only_from_recent_shutdown() {
        let shutdown = Shutdown {
            at: now(1_000).wall,
            horizon_age_ms: 50_000,
        };
        let inherited = [999, 1_000, 1_300, 1_301]
            .map(|start| Horizon::new(now(start), Some(shutdown)).inherited.as_secs());
        assert_eq!(inherited, [0, 50, 350, 0]);
    }
}

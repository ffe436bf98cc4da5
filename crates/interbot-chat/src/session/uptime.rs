//! Keeps a bot with old data from repeating what the others have done without it.
//!
//! Ann's and Bob's bots are off while Cat's delivers a reminder. Then all three start. Ann's and
//! Bob's agree that the reminder is still due, so one confirmation proves nothing: a bot that has
//! been away must hear from every member that can write. It waits only for a minute, because one of
//! them may be off for months. From then on it receives each write as it is made, and the members
//! that are off cannot add any.

use std::time::Duration;

use interbot::api::{self, Error, SyncPhase};

use super::Chat;
use crate::catch_up::{Confirmations, Obstacle, POLL_INTERVAL_MS, Progress};

/// For this long after a start or a sleep, a bot waits for all members that can write.
const RETURN_PERIOD: Duration = Duration::from_secs(60);
/// How long it waits for a confirmation after that. A neighbour may have crashed unnoticed.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The same while it is downloading, as after a partition.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// A wait in vain also counts for a call that follows within this time, so a burst waits only once.
const BURST_GAP: Duration = Duration::from_secs(60);
const TICK_INTERVAL: Duration = Duration::from_secs(5);
/// A longer time between two ticks means that the host has slept.
const MAX_TICK_GAP: Duration = Duration::from_secs(15);

/// For how long the session has been running without interruption.
#[derive(Default)]
pub(super) struct Uptime {
    since: Duration,
    last_tick: Option<Duration>,
    is_watched: bool,
    /// Set if the last call of [`Chat::catch_up`] went ahead without a confirmation.
    vain_wait: Option<VainWait>,
}

#[derive(Clone, Copy)]
struct VainWait {
    timeout: Duration,
    ended_at: Duration,
}

impl Uptime {
    /// Notes that the session is running at `now`, and returns since when it has been.
    fn tick(&mut self, now: Duration) -> Duration {
        let previous = self.last_tick.replace(now);
        if previous.is_none_or(|previous| now > previous + MAX_TICK_GAP) {
            self.since = now;
        }
        self.since
    }
}

impl Chat {
    /// Waits until this bot can be expected to know what the others have written. Call it before
    /// acting on a record that another bot may have dealt with. [`say_once`](Self::say_once) does so
    /// itself.
    ///
    /// In the first minute after the session has started or the host has slept, this waits until
    /// all members that can write have confirmed this bot's data. A restored bot that knows of none
    /// waits too, because they may have joined after its backup. After that minute one confirmation
    /// suffices, and a bot without a link needs none. If its neighbours give none, it goes ahead
    /// after 10 seconds, or after a minute while it is downloading. Calls that follow within a
    /// minute of each other do not repeat that wait. In a session that was opened without
    /// [`Config::ping`](crate::Config::ping), the first call counts as its start.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped, or is not a member.
    pub async fn catch_up(&self) -> Result<(), Error> {
        self.watch_uptime();
        let bot = self.bot();
        let started_at = self.now().await?;
        loop {
            let mut progress = Progress::read(bot).await?;
            progress.compare_data(bot).await?;

            // A sleep during this loop starts the period anew.
            let now = self.now().await?;
            let period_end = self.state().uptime.tick(now) + RETURN_PERIOD;
            let is_returning = now < period_end;
            let needed = match is_returning {
                true => Confirmations::AllWriters,
                false => Confirmations::AnyMember,
            };

            let phase = progress.status.data.phase;
            let is_up_to_date = match progress.obstacle(needed) {
                None => true,
                // An admission or a first download can outlast the timeouts. A former member fails.
                Some(_) if !progress.status.is_ready => {
                    bot.ready().await?;
                    continue;
                }
                // A bot that is alone waits only for the members that find it in its first minute.
                Some(Obstacle::Paused) => !is_returning,
                Some(_) => !is_returning && phase == SyncPhase::NoPeers,
            };

            let timeout = match phase {
                SyncPhase::Fetching => DOWNLOAD_TIMEOUT,
                _ => CONFIRMATION_TIMEOUT,
            };
            let has_waited = self.state().uptime.vain_wait.is_some_and(|wait| {
                wait.timeout >= timeout
                    && period_end <= wait.ended_at
                    && now < wait.ended_at + BURST_GAP
            });
            if is_up_to_date || has_waited || now >= started_at.max(period_end) + timeout {
                let wait = VainWait {
                    timeout,
                    ended_at: now,
                };
                self.state().uptime.vain_wait = (!is_up_to_date).then_some(wait);
                return Ok(());
            }
            bot.request(api::Sleep::new(POLL_INTERVAL_MS)).await?;
        }
    }

    /// Starts to read the clock regularly, so that a gap reveals a sleep. That wakes an idle session,
    /// so one without `ping` starts only when it first catches up.
    pub(super) fn watch_uptime(&self) {
        if std::mem::replace(&mut self.state().uptime.is_watched, true) {
            return;
        }
        let chat = self.clone();
        self.spawn(async move {
            loop {
                let now = chat.now().await?;
                chat.state().uptime.tick(now);
                chat.bot().sleep(TICK_INTERVAL).await?;
            }
        });
    }
}

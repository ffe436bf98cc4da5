//! Running a task on one of several bots, with the others as standbys.
//!
//! A hold is a claim that is never completed. The future that polls the task also renews the claim,
//! so a task that blocks its thread loses it. The Python and Node.js packages have the same loop.

use core::fmt::Display;
use core::pin::pin;
use core::time::Duration;

use futures_util::future::{Either, select};

use super::{Bot, ClaimGuard, ClaimOutcome, millis};
use crate::api::{self, Error};
use crate::macros::warn;
use crate::time::Instant;

const GROUP: &str = "hold";
/// How long a former holder waits before it bids again, so that a standby comes first.
const PAUSE: Duration = Duration::from_secs(2);
/// The time after which one run of the task is forgotten, and also the longest pause.
const RUN_INTERVAL: Duration = Duration::from_secs(600);

impl Bot {
    /// Runs `task` on one of the connected members that call this with the same `name`, for example
    /// to keep one connection to a chat service.
    ///
    /// The others wait. One takes over after a [bid](Self::claim) if the holder stops or drops this
    /// future. That takes up to `lease` longer if the holder dies, is cut off, or no longer polls
    /// this future. A frozen standby can add another `lease`. Ten seconds suit most bots.
    ///
    /// If this bot loses the hold, the task's future is dropped. If the task fails, its error is
    /// logged. In both cases this bot stands by again after a pause. If the task succeeds, `hold`
    /// returns its result, and a standby takes over.
    ///
    /// To see the error, install a `tracing` subscriber. Logging also needs the feature `tracing`,
    /// which `interbot-host` enables by default.
    ///
    /// The pause starts at two seconds and doubles with each run, up to ten minutes. Every ten
    /// minutes undo one doubling, so one call starts its task at most 155 times a day.
    ///
    /// A bot that reaches no other runs the task, so each side of a partition does. That includes a
    /// holder whose host hangs while this future is still polled. A bot that has just started first
    /// waits up to five seconds for a link, unless it is the only member.
    ///
    /// The hold is a claim of `name` in the group `hold`, so [`claim_winner`](Self::claim_winner)
    /// names the holder. Any member but a reader can take it without doing the work.
    ///
    /// # Errors
    ///
    /// Returns [`PermissionDenied`](api::ErrorKind::PermissionDenied) if this bot is or becomes a
    /// reader or is [leaving](api::Leave), and [`NotAMember`](api::ErrorKind::NotAMember) if it is
    /// not a member or no longer. Such a bot cannot keep the others from running the task too. Also
    /// fails like [`claim`](Self::claim), and when the bot stops.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use interbot::prelude::*;
    ///
    /// async fn chime(bot: &Bot) -> Result<(), Error> {
    ///     loop {
    ///         bot.sleep(Duration::from_secs(3600)).await?;
    ///         println!("only one bot chimes");
    ///     }
    /// }
    ///
    /// async fn run(bot: Bot) -> Result<(), Error> {
    ///     bot.ready().await?;
    ///     bot.hold("clock", Duration::from_secs(10), || chime(&bot)).await
    /// }
    /// ```
    pub async fn hold<T, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        name: &str,
        lease: Duration,
        mut task: impl FnMut() -> F,
    ) -> Result<T, Error> {
        let mut backoff = Backoff::default();
        loop {
            let mut pause = PAUSE;
            if let Some(mut claim) = self.acquire_hold(name, lease).await? {
                // This future ends when a renewal fails or the bot stops.
                let renewals = pin!(async {
                    while self.sleep(lease / 3).await.is_ok() && self.renew_hold(name).await {}
                });
                let loss = pin!(claim.lost());
                // The task comes last, so that it is not polled again after a known loss.
                match select(select(loss, renewals), pin!(task())).await {
                    Either::Left(_) => warn!(name, "this bot has lost a hold"),
                    Either::Right((Ok(result), _)) => return Ok(result),
                    Either::Right((Err(error), _)) => warn!(name, %error, "a held task has failed"),
                }

                pause = backoff.pause_after_run(self.now().await?.instant);
            }

            if pause > PAUSE {
                warn!(name, ?pause, "this bot stands by for a hold after a pause");
            }
            self.sleep(pause).await?;
        }
    }

    /// Waits until this bot has won the claim. Returns `None` if it has to bid again.
    async fn acquire_hold(&self, name: &str, lease: Duration) -> Result<Option<ClaimGuard>, Error> {
        let request = api::Claim {
            group: GROUP.into(),
            key: name.into(),
            lease_ms: millis(lease),
            needs_renewal: true,
        };
        match self.request_claim(request).await? {
            // The claim may have been won, and lost again, while the application was frozen. A
            // renewal confirms that it is still held.
            ClaimOutcome::Won(claim) => Ok(self.renew_hold(name).await.then_some(claim)),
            ClaimOutcome::DoneBy(member) => {
                warn!(name, %member, "a member blocks a hold by completing its claim");
                Ok(None)
            }
        }
    }

    async fn renew_hold(&self, name: &str) -> bool {
        let group = GROUP.into();
        let key = name.into();
        matches!(self.request(api::RenewClaim { group, key }).await, Ok(true))
    }
}

/// Doubles the pause with each run that has ended, and forgets one run per [`RUN_INTERVAL`].
///
/// A task may log in to a service that limits logins. If one long run reset the pause, a task that
/// alternates between long runs and bursts of failures could still exceed that limit.
#[derive(Default)]
struct Backoff {
    /// When all runs so far are forgotten.
    forgotten_at: Option<Instant>,
}

impl Backoff {
    /// Counts a run that has ended at `now`, and returns the pause.
    fn pause_after_run(&mut self, now: Instant) -> Duration {
        let forgotten_at = self.forgotten_at.map_or(now, |at| at.max(now));
        self.forgotten_at = Some(forgotten_at + RUN_INTERVAL);

        let remaining = forgotten_at.since(now);
        let earlier_runs = remaining.as_secs().div_ceil(RUN_INTERVAL.as_secs());
        let factor = 2_u32.saturating_pow(earlier_runs.try_into().unwrap_or(u32::MAX));
        PAUSE.saturating_mul(factor).min(RUN_INTERVAL)
    }
}

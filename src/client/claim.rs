//! Claims, with which one of several bots gets to handle a task.

use core::time::Duration;

use futures_util::FutureExt;

use super::request::output;
use super::subscription::Decoder;
use super::{Bot, Subscription, millis};
use crate::api::{self, Error, Event, NamedBot};

impl Bot {
    /// Asks for the exclusive right to handle the task `key` in `group`, such as one day's report.
    /// Both can be any text.
    ///
    /// For a chat line, use `Chat::claim` of the crate `interbot-chat`. It tells a repeated line
    /// from one that a slower bot hears late, which no key that is made of the text can do.
    ///
    /// Among the connected members that ask for the same task, one wins. The others wait, and are
    /// told who it was when it has called [`ClaimGuard::done`]. The holder may take as long as it
    /// needs. If it drops the guard, the others bid again: a single one at once, and several
    /// within a few bidding windows. If it dies, that happens after `lease`.
    ///
    /// Winning takes one round trip to the online members. It takes the whole bidding window if
    /// more than 32 are online, if one of them does not answer, and in this bot's first 15 seconds
    /// with a link. The window is three round trips of this bot's slowest link, from 0.6 to 3
    /// seconds.
    ///
    /// A claim is not a lock that protects data. During a partition each side may have a holder,
    /// and a holder that dies between its work and `done` causes the work to be repeated. Bots
    /// whose round trip exceeds both their windows count as partitioned; see the
    /// [guarantees](crate::manual::network#guarantees-of-claims).
    ///
    /// # Errors
    ///
    /// Returns an error if `lease` is not between 1 second and 24 hours, or if this bot has too
    /// many claims.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use interbot::client::ClaimOutcome;
    /// use interbot::prelude::*;
    ///
    /// /// Every bot calls this at midnight.
    /// async fn report(bot: &Bot, date: &str) -> Result<(), Error> {
    ///     match bot.claim("report", date, Duration::from_secs(5)).await? {
    ///         ClaimOutcome::Won(claim) => {
    ///             println!("only one bot reports");
    ///             claim.done().await?;
    ///         }
    ///         ClaimOutcome::DoneBy(winner) => println!("{winner} has reported"),
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub async fn claim(
        &self,
        group: &str,
        key: &str,
        lease: Duration,
    ) -> Result<ClaimOutcome, Error> {
        self.request_claim(api::Claim {
            group: group.into(),
            key: key.into(),
            lease_ms: millis(lease),
            needs_renewal: false,
        })
        .await
    }

    pub(super) async fn request_claim(&self, request: api::Claim) -> Result<ClaimOutcome, Error> {
        let completion = api::CompleteClaim {
            group: request.group.clone(),
            key: request.key.clone(),
            retention_ms: None,
        };

        let decode_loss: Decoder<Option<NamedBot>> = |_, event| match event {
            Event::ClaimLost { winner } => Some(Ok(winner)),
            _ => None,
        };
        let (result, losses) = self.open(request.into(), output::<api::Claim>, decode_loss);

        let result = result.await?;
        if !result.is_won {
            return Ok(ClaimOutcome::DoneBy(result.winner));
        }
        Ok(ClaimOutcome::Won(ClaimGuard {
            bot: self.clone(),
            completion,
            losses,
            winner: None,
        }))
    }

    /// Returns the member that holds the task `key` in `group` or has completed it, as far as this
    /// bot knows. It shows for whom a [`claim`](Self::claim) is waiting.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped.
    pub async fn claim_winner(&self, group: &str, key: &str) -> Result<Option<NamedBot>, Error> {
        let group = group.into();
        let key = key.into();
        self.request(api::GetClaimWinner { group, key }).await
    }
}

/// The result of [`Bot::claim`].
#[derive(Debug)]
#[must_use = "dropping a won claim passes the task to the next claimant"]
#[expect(
    clippy::large_enum_variant,
    reason = "the caller takes it apart at once"
)]
pub enum ClaimOutcome {
    /// This bot holds the task.
    Won(ClaimGuard),
    /// This member has completed the task. It is this bot if an earlier claim of it has done so.
    DoneBy(NamedBot),
}

impl ClaimOutcome {
    /// Returns the guard if this bot holds the task.
    #[must_use]
    pub fn won(self) -> Option<ClaimGuard> {
        match self {
            Self::Won(guard) => Some(guard),
            Self::DoneBy(_) => None,
        }
    }
}

/// The right to handle a task. Dropping it passes the task to the next claimant.
#[derive(Debug)]
#[must_use = "dropping the guard passes the task to the next claimant"]
pub struct ClaimGuard {
    bot: Bot,
    completion: api::CompleteClaim,
    /// The node renews the lease for as long as this subscription lasts.
    losses: Subscription<Option<NamedBot>>,
    /// The member to which the claim was lost.
    winner: Option<NamedBot>,
}

impl ClaimGuard {
    /// Reports that the task is done, so that no other member takes it over.
    ///
    /// Later claims of it fail for 10 minutes, provided that this bot keeps running and can be
    /// reached. Claims are not stored, so once this bot has restarted, any bot that has restarted
    /// too or has missed the report can win the task again. Record in the shared data what must
    /// not be repeated, as `Chat::say_once` of the `interbot-chat` crate does.
    ///
    /// # Errors
    ///
    /// Returns an error if the bot has stopped.
    pub async fn done(self) -> Result<(), Error> {
        self.bot.request(self.completion).await
    }

    /// Reports that the task is done like [`done`](Self::done), but makes later claims of it fail
    /// only for `retention`, which is raised to two bidding windows (1.2 to 6 seconds).
    ///
    /// Use this if the key can recur for a new task. For example, five keys that are each done for
    /// a minute are a shared limit of five tasks per minute.
    ///
    /// # Errors
    ///
    /// Returns an error if `retention` exceeds 24 hours or the bot has stopped.
    pub async fn done_for(mut self, retention: Duration) -> Result<(), Error> {
        self.completion.retention_ms = Some(millis(retention));
        self.done().await
    }

    /// Waits until this bot no longer holds the claim: another holder became known after a
    /// partition, the process was paused for longer than the lease, or the bot has stopped.
    ///
    /// Returns the member that has the task instead, if one is known.
    pub async fn lost(&mut self) -> Option<NamedBot> {
        if let Some(Ok(winner)) = self.losses.next().await {
            self.winner = winner;
        }
        self.winner.clone()
    }

    /// Returns `false` if the claim is [lost](Self::lost). Check it before acting on slow work.
    pub fn is_held(&mut self) -> bool {
        self.lost().now_or_never().is_none()
    }
}

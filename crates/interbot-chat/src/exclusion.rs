//! Keeps two bots from importing the same counters at once.
//!
//! An import skips the counters that exist, so the second needs the first one's writes. Taking turns
//! is not enough for that, because a confirmation of its data counts for 15 s, and leaves out the
//! last few seconds before it. So the first bot keeps its claim *finished*, which shuts out all
//! others, until every confirmation from before its last write has lapsed. That also holds if its
//! import is interrupted.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use interbot::api::{self, Error, ErrorKind, NamedBot};
use interbot::client::Requester;

use crate::catch_up::{POLL_INTERVAL_MS, Progress, Requirement, catch_up};
use crate::commands::describe;

/// The group of the tasks. Their keys are namespaces.
const GROUP: &str = "import counters";
const LEASE_MS: u64 = 3_000;
const RENEWAL_INTERVAL_MS: u64 = 2_000;
/// The 15 s of a confirmation, 5 s for the writes that it leaves out, and one renewal interval.
const RETENTION_MS: u64 = 20_000 + RENEWAL_INTERVAL_MS;

/// Runs `write`, an import into the counters of `namespace`, once `bot` has the writes of all other
/// members and imports. No other bot starts such an import until 22 s after it.
///
/// `subscribe` must open the claim as a subscription of `bot`, wait for its response, and return
/// what keeps it open. `timeout` and `on_wait` apply to each wait, as in [`catch_up`].
///
/// # Errors
///
/// Fails like [`catch_up`] or `write`, and with [`ErrorKind::Unavailable`] if another bot's import
/// outlasts `timeout`.
pub async fn exclusively<T, S, F: Future<Output = Result<S, Error>>>(
    bot: &impl Requester,
    subscribe: impl Fn(api::Claim) -> F,
    namespace: &str,
    timeout: Duration,
    mut on_wait: impl FnMut(&str),
    write: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    // A bot that waits in vain for an absent member must not shut out the others meanwhile.
    catch_up(bot, Requirement::AllWriters, timeout, &mut on_wait).await?;
    let progress = Progress::read(bot).await?;
    if progress.writers.is_empty() {
        return write.await;
    }

    let start = bot.request(api::GetTime::new()).await?.instant;
    let finish = api::CompleteClaim::new(GROUP, namespace).with_retention_ms(RETENTION_MS);
    loop {
        let _claim = subscribe(api::Claim::new(GROUP, namespace, LEASE_MS)).await?;
        let winner = api::GetClaimWinner::new(GROUP, namespace);
        match bot.request(winner).await? {
            Some(winner) if winner.id == progress.status.bot.id => {
                bot.request(finish.clone()).await?;
                break;
            }
            Some(other) => {
                let waited = bot.request(api::GetTime::new()).await?.instant.since(start);
                let error = busy(&other);
                if waited >= timeout {
                    return Err(error);
                }
                on_wait(&error.message);
            }
            // The other bot's retention has just ended.
            None => {}
        }
        bot.request(api::Sleep::new(POLL_INTERVAL_MS)).await?;
    }

    let renew = pin!(async {
        loop {
            bot.request(api::Sleep::new(RENEWAL_INTERVAL_MS)).await?;
            bot.request(finish.clone()).await?;
        }
    });
    let import = pin!(async {
        catch_up(bot, Requirement::AllWriters, timeout, on_wait).await?;
        write.await
    });
    let (Either::Left((result, _)) | Either::Right((result, _))) = select(import, renew).await;
    result
}

fn busy(other: &NamedBot) -> Error {
    let other = describe::bot(other);
    let message = format!("{other} is importing the same counters, or has just done so");
    Error::new(ErrorKind::Unavailable, message)
        .with_hint("nothing was written; try again half a minute after that import")
}

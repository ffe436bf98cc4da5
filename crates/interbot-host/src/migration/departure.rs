//! A moving bot's departure from its old community.

use std::time::Duration;

use interbot::api::{Error, ErrorKind, Leave, MemberStatus, Status};
use interbot::client::Bot;
use tokio::time::Instant;

use super::{POLL_INTERVAL, is_sole_member};

/// How long a migration waits for a community to commit the bot's departure or resignation.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Fails if `bot` is the only voter of a community with other members. The last voter cannot leave
/// (M-13), so after its move they would need a recovery.
pub(super) async fn refuse_last_voter(bot: &Bot, status: &Status) -> Result<(), Error> {
    let is_voter = |status: Option<MemberStatus>| status.is_some_and(MemberStatus::is_voter);
    if !is_voter(status.status) || status.members <= 1 {
        return Ok(());
    }

    let members = bot.members().await?;
    let voters = members.iter().filter(|it| is_voter(it.status)).count();
    if voters == 1 {
        let message =
            "this bot is the only voter, and its fellow members would be left without one";
        return Err(Error::new(ErrorKind::InvalidState, message)
            .with_hint("let them move first, or promote or remove them"));
    }
    Ok(())
}

/// Leaves the community of `bot`, and waits a while for its members to commit that. Returns `true`
/// if the departure was forced without a confirmation of the bot's data.
///
/// After an error, the bot has submitted nothing, and must not move.
pub(super) async fn leave(bot: &Bot, force: bool) -> Result<bool, Error> {
    let mut may_have_left_data = false;
    if !is_pending(&bot.status().await?) {
        may_have_left_data = hand_over(bot, force).await?;
    } else if !bot.health().await?.can_decide {
        // An earlier departure has settled what becomes of the data, and only lacks its voters.
        return Ok(false);
    }

    let left = async {
        // The departure also ends if all others leave first.
        while bot.status().await.is_ok_and(|status| is_pending(&status)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        // A bot that has just left learns of that from a block, which only the last member can
        // still supply. Their link closes once that is done (M-48).
        while let Ok(status) = bot.status().await
            && is_sole_member(&status)
            && status.links > 0
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = bot.timeout(LEAVE_TIMEOUT, left).await;
    Ok(may_have_left_data)
}

/// Waits until a member has stored the data of `bot`, and submits its exit if that is possible.
/// Returns like [`leave`].
async fn hand_over(bot: &Bot, force: bool) -> Result<bool, Error> {
    let request = Leave::new().with_force(force);

    // The request is refused while a resignation is pending, so it is repeated.
    let retry_until = Instant::now() + LEAVE_TIMEOUT;
    loop {
        let health = bot.health().await;
        let is_busy = health.is_ok_and(|it| it.pending_submissions > 0);
        match bot.request(request.clone()).await {
            Ok(receipt) => return Ok(receipt.may_have_left_data),
            Err(error) if error.kind == ErrorKind::Unavailable => return Err(advise(error)),
            Err(_) if is_busy && Instant::now() < retry_until => {}
            Err(_) => break,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    // A sole or former member has nobody to wait for.
    let status = bot.status().await?;
    if !status.is_member || is_sole_member(&status) {
        return Ok(false);
    }
    refuse_last_voter(bot, &status).await?;

    // The bot cannot leave, because its member list is fixed, it is outdated, or its resignation is
    // still pending. The members need its data all the same.
    match bot.request(request.with_stay_listed(true)).await {
        Ok(receipt) => Ok(receipt.may_have_left_data),
        Err(error) if error.kind == ErrorKind::Unavailable => Err(advise(error)),
        Err(error) if error.kind == ErrorKind::NotAMember => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_pending(status: &Status) -> bool {
    status.leaving.as_ref().is_some_and(|it| it.is_pending)
}

/// Replaces the advice for a refused departure by that for a move.
fn advise(error: Error) -> Error {
    error.with_hint(
        "use the same invitation again once its status shows a link and no problem; to move \
         regardless, and abandon any data that no member has, add the option `force` (--force in a \
         shell)",
    )
}

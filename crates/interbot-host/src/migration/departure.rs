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

/// Leaves the community of `bot`, and waits a while for its members to commit that. Returns `false`
/// if the bot is still a member, and none of them has confirmed its data.
pub(super) async fn leave(bot: &Bot) -> bool {
    // A bot cannot take itself off a fixed member list.
    if bot.status().await.is_ok_and(|it| it.has_fixed_members) {
        let result = bot.request(Leave::new().with_wait_only(true)).await;
        return result.is_ok() || !is_member(bot).await;
    }

    // The request is refused while an exit or a resignation is pending, so it is repeated.
    let retry_until = Instant::now() + LEAVE_TIMEOUT;
    let is_submitted = loop {
        let is_busy = bot
            .health()
            .await
            .is_ok_and(|it| it.pending_submissions > 0);
        let result = bot.leave().await;
        if result.is_ok() || !is_busy || Instant::now() >= retry_until {
            break result.is_ok();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    let left = async {
        // The departure fails if all others leave first.
        while is_submitted
            && bot
                .status()
                .await
                .is_ok_and(|it| it.is_member && it.members > 1)
        {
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
    is_submitted || !is_member(bot).await
}

async fn is_member(bot: &Bot) -> bool {
    bot.status().await.is_ok_and(|status| status.is_member)
}

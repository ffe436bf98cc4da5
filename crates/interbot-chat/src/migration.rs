//! What the owner is told about leaving a community, or moving to another.

use interbot::api::{Error, Member, Status};
use interbot::{BotId, Invitation};

use crate::commands::describe;

/// Returns sentences that say what becomes of the data if the bot with `status` uses `invitation`.
/// Show them before it applies. The command `join` does that itself.
#[must_use]
pub fn migration_notice(status: &Status, invitation: &Invitation) -> &'static str {
    if invitation.community().to_string() == status.community {
        "The invitation is to this bot's own community. If it is no longer a member, or a \
         recovery has omitted it, it applies again, and keeps its data."
    } else if status.is_member && status.members == 1 {
        "This bot applies to that community. It stays in this one until it is admitted, and then \
         takes its data along. As a reader it takes none; its old state stays on disk for \
         `interbot export`."
    } else {
        "This bot applies now, and leaves this community once it is admitted; restarting the bot \
         cancels that. It takes no data along unless it is the only member by then. So if all \
         members move, the last takes the data along. Otherwise use `interbot export` in a shell; \
         see `interbot help migrate`."
    }
}

/// Returns sentences that say why a move has failed, and what to do.
#[must_use]
pub fn migration_failure(error: &Error) -> String {
    let cause = describe::error(error);
    format!("{cause} This bot has not moved, and keeps all its data.")
}

/// Returns a warning if `leaver` is the only one of `members` that is known to have an address.
/// Show it when that bot leaves or moves. The commands `leave` and `join` do that themselves.
#[must_use]
pub fn last_listener_warning(members: &[Member], leaver: BotId) -> Option<&'static str> {
    let listeners = members.iter().filter(|member| !member.addresses.is_empty());
    let is_last = members.len() > 1 && listeners.map(|member| member.id).eq([leaver]);
    is_last.then_some(
        "No other member is known to listen. Without this bot they cannot link or invite, until \
         one of their owners sets `listen` and the others `connect` to that bot.",
    )
}

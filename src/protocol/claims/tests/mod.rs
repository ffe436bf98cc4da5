//! Tests of the claims state machine, and the fixtures that they share.

mod network;
mod single;
mod wire;

use super::*;
use crate::identity::Identity;

/// The wall-clock time at which a test starts, in Unix milliseconds.
const WALL: u64 = 1_760_000_000_000;
const LEASE: Duration = Duration::from_secs(3);
const MINUTE: Duration = Duration::from_secs(60);

fn id(index: u8) -> BotId {
    Identity::numbered(index + 1).id()
}

/// Returns the simulated time `ms` milliseconds after the start of the test.
fn now(ms: u64) -> Now {
    Now {
        instant: Instant::from_millis(ms),
        wall: UnixMillis(WALL + ms),
    }
}

fn task(number: u64) -> TaskId {
    TaskId((u128::from(number)).to_be_bytes())
}

/// Returns the state machine of one of `members` test members.
fn bot(index: u8, members: u8) -> Claims {
    let mut bot = Claims::new(id(index), now(0));
    bot.set_members(now(0), (0..members).map(id));
    bot
}

fn link(number: u64) -> OpenLink {
    OpenLink {
        id: LinkId(number),
        peer: id(1),
        round_trip: Duration::ZERO,
    }
}

fn drain(bot: &mut Claims) -> Vec<ClaimAction> {
    core::iter::from_fn(|| bot.poll()).collect()
}

/// Returns a message about task 1. `bid_ms` is the time of the bid since the start of the test.
fn message(state: TaskState, lifetime_ms: u64, bid_ms: u64) -> ClaimMessage {
    let has_bid = matches!(state, TaskState::Bid | TaskState::Held);
    ClaimMessage(Vec::from([Announcement {
        task: task(1),
        state,
        lifetime: Duration::from_millis(lifetime_ms),
        bid_at: UnixMillis(if has_bid { WALL + bid_ms } else { 0 }),
    }]))
}

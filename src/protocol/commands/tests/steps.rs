//! The steps of a randomised schedule for several bots, and the strategy that generates them.

use proptest::prelude::*;
use proptest::sample::Index;

use super::MAX_CALL_TIMEOUT_MS;

pub(super) const BOTS: usize = 4;
pub(super) const COMMANDS: [&str; 2] = ["uptime", "say"];

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// One step of a randomised test schedule. `command` is an index into [`COMMANDS`].
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// A test step in which a bot calls a remote command. A `target` below [`BOTS`] is the callee's
    /// index, `BOTS` means all bots, and a greater value means any one bot.
    Call {
        bot: usize,
        target: usize,
        command: usize,
        timeout_ms: u64,
    },
    /// A test step that executes up to `count` of a simulated bot's pending output actions.
    Execute { bot: usize, count: u8 },
    /// A test step that delivers one of the messages in flight.
    Deliver(Index),
    /// A test step that drops one of the messages in flight.
    Drop(Index),
    /// A test step that replays a previously sent message to the given bot, whatever its original
    /// recipient.
    Replay(Index, usize),
    /// A test step that makes a simulated bot's pending storage writes durable.
    SyncDisk(usize),
    /// A test step in which a bot's application responds to its latest incoming call.
    Respond { bot: usize, response: Response },
    /// A test step that advances the simulated time by `ms` milliseconds, and then fires all
    /// timers.
    Wait { ms: u64 },
    /// A test step that shifts a simulated bot's wall clock by `by_ms` milliseconds.
    JumpClock { bot: usize, by_ms: i64 },
    /// A test step that crashes and restarts a bot. Bit `n` of `survivors` is set if the bot's
    /// `n`th pending storage write reaches the disk.
    Restart { bot: usize, survivors: u64 },
    /// A test step that grants or revokes the permission of all members to call a command on one
    /// bot.
    SetGranted {
        bot: usize,
        command: usize,
        is_granted: bool,
    },
    /// A test step that registers or unregisters a remote command on one bot.
    SetRegistered {
        bot: usize,
        command: usize,
        is_registered: bool,
    },
    /// A test step in which a bot comes to believe that bot `n` is online if bit `n` is set.
    SetOnline { bot: usize, online: u8 },
    /// A test step that executes all pending actions, makes all storage writes durable and delivers
    /// all messages in flight.
    Round,
}

/// The kind of result with which a simulated command handler responds to a call.
#[derive(Clone, Copy, Debug)]
pub(super) enum Response {
    Done,
    Failed,
    Refused,
}

pub(super) fn any_step() -> impl Strategy<Value = Step> {
    let bot = || 0..BOTS;
    let command = || 0..COMMANDS.len();
    let timeout_ms = prop_oneof![Just(1), 1_u64..60_000, Just(MAX_CALL_TIMEOUT_MS)];
    let response = prop::sample::select(&[Response::Done, Response::Failed, Response::Refused][..]);
    let wait_ms = prop_oneof![0_u64..5_000, 0_u64..200_000_000];
    let jump_ms = prop_oneof![-120_000..120_000_i64, -3 * DAY_MS..3 * DAY_MS];
    let survivors = prop_oneof![Just(0), any::<u64>()];
    prop_oneof![
        4 => (bot(), 0..2 * BOTS, command(), timeout_ms).prop_map(
            |(bot, target, command, timeout_ms)| Step::Call { bot, target, command, timeout_ms }
        ),
        12 => (bot(), 1_u8..6).prop_map(|(bot, count)| Step::Execute { bot, count }),
        12 => any::<Index>().prop_map(Step::Deliver),
        2 => any::<Index>().prop_map(Step::Drop),
        6 => (any::<Index>(), bot()).prop_map(|(message, to)| Step::Replay(message, to)),
        6 => bot().prop_map(Step::SyncDisk),
        4 => (bot(), response).prop_map(|(bot, response)| Step::Respond { bot, response }),
        4 => wait_ms.prop_map(|ms| Step::Wait { ms }),
        1 => (bot(), jump_ms).prop_map(|(bot, by_ms)| Step::JumpClock { bot, by_ms }),
        2 => (bot(), survivors).prop_map(|(bot, survivors)| Step::Restart { bot, survivors }),
        1 => (bot(), command(), any::<bool>()).prop_map(
            |(bot, command, is_granted)| Step::SetGranted { bot, command, is_granted }
        ),
        1 => (bot(), command(), any::<bool>()).prop_map(
            |(bot, command, is_registered)| Step::SetRegistered { bot, command, is_registered }
        ),
        3 => (bot(), any::<u8>()).prop_map(|(bot, online)| Step::SetOnline { bot, online }),
        8 => Just(Step::Round),
    ]
}

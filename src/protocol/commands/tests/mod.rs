//! Tests of the command state machine, and the fixtures that they share.

mod client;
mod network;
mod server;
mod steps;
mod wire;

use alloc::format;

use bytes::BytesMut;

use super::*;
use crate::identity::Identity;

/// The wall-clock time at which a test starts, in Unix milliseconds.
const WALL: u64 = 1_760_000_000_000;
/// The CBOR value `null`.
const NULL: &[u8] = &[0xf6];

fn id(seed: u8) -> BotId {
    Identity::numbered(seed + 1).id()
}

/// Returns the simulated time `ms` milliseconds after the start of the test.
fn now(ms: u64) -> Now {
    Now {
        instant: Instant::from_millis(ms),
        wall: UnixMillis(WALL + ms),
    }
}

fn name(name: &str) -> CommandName {
    CommandName::new(name).unwrap()
}

/// Returns the command state machine of one of four test members. The other three advertise the
/// command `say`.
fn bot(seed: u8) -> Commands {
    let mut bot = Commands::new(id(seed), [seed; 32], now(0));
    bot.set_members(now(0), (0..4).map(id));
    for other in (0..4).filter(|other| *other != seed) {
        bot.set_remote_commands(id(other), [name("say")]);
    }
    bot
}

/// Returns a test bot that has registered the command `say`.
fn server() -> Commands {
    let mut bot = bot(0);
    bot.register_command(name("say"), "help");
    bot
}

fn drain(bot: &mut Commands) -> Vec<CommandAction> {
    core::iter::from_fn(|| bot.poll()).collect()
}

/// Drains the bot's actions, confirming each storage write immediately, and returns the other
/// actions.
fn drain_and_persist(bot: &mut Commands, now: Now) -> Vec<CommandAction> {
    let mut rest = Vec::new();
    while let Some(action) = bot.poll() {
        match action {
            CommandAction::Persist { write, .. } => bot.handle_persisted(now, write),
            other => rest.push(other),
        }
    }
    rest
}

fn send_to(member: u8, message: CommandMessage) -> CommandAction {
    CommandAction::Send {
        to: Some(id(member)),
        message,
    }
}

fn status_message(call: CallId, status: CallStatus) -> CommandMessage {
    CommandMessage::Status { call, status }
}

/// Returns a test call with the id `number`, which asks all members to run the command named `say`
/// and is dated at the start of the test.
fn call(number: u64) -> Call {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&number.to_be_bytes());
    Call {
        id: CallId(id),
        to: None,
        created_at: UnixMillis(WALL),
        timeout_ms: 30_000,
        needs_cookie: false,
        name: name("say"),
        arguments: NULL.into(),
        cookie: None,
    }
}

fn encode(message: &CommandMessage) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.freeze()
}

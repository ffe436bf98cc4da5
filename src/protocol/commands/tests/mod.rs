//! One bot, exact lists of actions; then a town.

mod client;
mod network;
mod server;
mod steps;
mod wire;

use super::*;
use crate::identity::Identity;
use crate::time::UnixMillis;
use alloc::format;

const WALL: u64 = 1_760_000_000_000;
const NULL: &[u8] = &[0xf6];

fn id(seed: u8) -> BotId {
    Identity::numbered(seed + 1).id()
}

fn now(ms: u64, clock_offset_ms: i64) -> Now {
    Now {
        instant: Instant::from_millis(ms),
        wall: UnixMillis((WALL + ms).saturating_add_signed(clock_offset_ms)),
    }
}

fn name(name: &str) -> CommandName {
    CommandName::new(name).unwrap()
}

/// One of four members; the others offer `say`.
fn bot(seed: u8) -> Commands {
    let mut bot = Commands::new(id(seed), [seed; 32], now(0, 0));
    bot.set_members(now(0, 0), (0..4).map(id));
    (0..4)
        .filter(|other| *other != seed)
        .for_each(|other| bot.set_remote_commands(id(other), [name("say")]));
    bot
}

/// A bot that everybody may ask to `say` something.
fn server() -> Commands {
    let mut bot = bot(0);
    bot.register_command(name("say"), "says it");
    bot.grant(Principal::AnyMember, CommandScope::Named(name("say")));
    bot
}

fn drain(bot: &mut Commands) -> Vec<CommandAction> {
    core::iter::from_fn(|| bot.poll()).collect()
}

/// Makes all writes durable, and leaves them out.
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

/// A call of now, for everybody.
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

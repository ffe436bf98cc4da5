//! Fuzzes the [`Commands`] state machine with arbitrary messages, restarts and clock jumps.
//!
//! Checks that messages have a canonical encoding, that each call is executed at most once, that
//! memory is bounded, and that the next deadline is in the future.
//!
//! An input is a sequence of steps. Each has one byte for the operation and the sender, a
//! big-endian `u16` for a length or a time, and then the message, if any.
#![no_main]

use std::alloc::System;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use interbot::protocol::commands::{
    CallId, CallTarget, CommandAction, CommandMessage, CommandScope, Commands, Cookie,
    HandlerResult, InvocationId, Principal, ShortText,
};
use interbot::{BotId, CallRequest, CommandEvent, CommandName, Identity, Instant, Now, UnixMillis};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Limit on heap usage: the state that three members may create, plus a fixed overhead.
const MOST: usize = 8 << 20;
/// Wall-clock time at the start of a run, in Unix milliseconds.
const WALL: u64 = 1_760_000_000_000;

/// The state machine under test, its storage, and the calls that it has made and served.
struct Scene {
    bot: Commands,
    members: [BotId; 4],
    now: Now,
    disk: BTreeMap<Bytes, Bytes>,
    /// Every invocation that was delivered to the application, across restarts.
    begun: BTreeSet<InvocationId>,
    /// Invocations that the application did not respond to immediately.
    open: Vec<InvocationId>,
    /// Ids of the calls that the bot has sent.
    called: Vec<CallId>,
    /// The most recent cookie that the bot has issued.
    pass: Option<Cookie>,
    starts: u8,
}

impl Scene {
    /// Starts or restarts the bot from its stored state, and registers the command `say`.
    fn start(&mut self) {
        self.starts = self.starts.wrapping_add(1);
        let (bot, damaged) = Commands::restore(
            self.members[0],
            [self.starts; 32],
            self.now,
            self.disk.clone(),
        );
        assert!(damaged.is_empty(), "{damaged:?}");
        self.bot = bot;
        self.bot.set_members(self.now, self.members);
        let say = CommandName::new("say").expect("valid command name");
        self.bot.register_command(say.clone(), "test command");
        self.bot.grant(Principal::AnyMember, CommandScope::All);
        for member in &self.members[1..] {
            self.bot.set_remote_commands(*member, [say.clone()]);
        }
    }

    /// Executes all pending actions. Responds immediately to invocations whose call id starts with
    /// an even byte, and leaves the others pending.
    fn work(&mut self) {
        while let Some(action) = self.bot.poll() {
            match action {
                CommandAction::Send { to, message } => {
                    match &message {
                        CommandMessage::Call(call) => self.called.push(call.id),
                        CommandMessage::Ready { cookie: pass, .. } => self.pass = Some(*pass),
                        _ => {}
                    }
                    assert_ne!(
                        to,
                        Some(self.members[0]),
                        "message addressed to the local bot"
                    );
                    assert_eq!(
                        CommandMessage::decode(&encode(&message)),
                        Ok(message),
                        "sent message does not round-trip"
                    );
                }
                CommandAction::Persist { write, key, value } => {
                    assert!(key.len() <= 64 && value.len() <= 17_000);
                    if value.is_empty() {
                        self.disk.remove(&key);
                    } else {
                        self.disk.insert(key, value);
                    }
                    self.bot.handle_persisted(self.now, write);
                }
                CommandAction::Notify(CommandEvent::Invocation(run)) => {
                    assert!(self.begun.insert(run.id), "call was executed twice");
                    if run.id.call.0[0] % 2 == 0 {
                        self.bot
                            .respond(self.now, &run.id, HandlerResult::Done(run.arguments))
                            .expect("invocation is pending");
                    } else {
                        self.open.push(run.id);
                    }
                }
                CommandAction::Notify(_) => {}
            }
        }
        assert!(
            self.bot.wake_at() > self.now.instant,
            "deadline is not in the future"
        );
    }

    /// Replaces a call id or cookie whose first byte is odd with a real one, which the fuzzer could
    /// not guess.
    fn help(&self, message: &mut CommandMessage) {
        match message {
            CommandMessage::Ready { call, .. } | CommandMessage::Status { call, .. }
                if call.0[0] % 2 == 1 =>
            {
                let which = usize::from(call.0[1]) % self.called.len().max(1);
                *call = self.called.get(which).copied().unwrap_or(*call);
            }
            CommandMessage::Call(call) if call.cookie.is_some_and(|pass| pass.0[0] % 2 == 1) => {
                call.cookie = self.pass
            }
            _ => {}
        }
    }

    /// Fails the pending invocation selected by `index`, and checks that a second response is
    /// rejected.
    fn finish(&mut self, which: u8) {
        let Some(run) = self
            .open
            .get(usize::from(which) % self.open.len().max(1))
            .copied()
        else {
            return;
        };
        let words = ShortText::new("no");
        let _ = self
            .bot
            .respond(self.now, &run, HandlerResult::Failed(words.clone()));
        assert!(
            self.bot
                .respond(self.now, &run, HandlerResult::Failed(words))
                .is_err(),
            "second response was accepted"
        );
    }

    /// Calls `say` on all members, any member or one member, depending on `selector`.
    fn call(&mut self, how: u8) {
        let target = [
            CallTarget::All,
            CallTarget::Any,
            CallTarget::One(self.members[1]),
        ][usize::from(how % 3)];
        let request = CallRequest::new(
            target,
            CommandName::new("say").expect("valid command name"),
            &[0xf6][..],
        );
        let _ = self.bot.call(self.now, request);
    }
}

fn encode(message: &CommandMessage) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.freeze()
}

fuzz_target!(|input: &[u8]| {
    let members = [1, 2, 3, 4].map(|seed| Identity::from_seed([seed; 32]).id());
    let now = Now {
        instant: Instant::from_millis(1),
        wall: UnixMillis(WALL),
    };
    let region = Region::new(ALLOCATOR);
    let bot = Commands::new(members[0], [0; 32], now);
    let mut scene = Scene {
        bot,
        members,
        now,
        disk: BTreeMap::new(),
        begun: BTreeSet::new(),
        open: Vec::new(),
        called: Vec::new(),
        pass: None,
        starts: 0,
    };
    scene.start();
    let mut rest = input;
    while let Some((&[what, high, low], after)) = rest.split_first_chunk() {
        let number = usize::from(u16::from_be_bytes([high, low]));
        rest = after;
        match what % 8 {
            who @ 0..4 => {
                let (message, after) = rest.split_at(number.min(rest.len()));
                rest = after;
                let message = Bytes::copy_from_slice(message);
                if let Ok(mut decoded) = CommandMessage::decode(&message) {
                    assert_eq!(
                        encode(&decoded),
                        message,
                        "non-canonical encoding was accepted"
                    );
                    scene.help(&mut decoded);
                    scene
                        .bot
                        .handle_message(scene.now, scene.members[usize::from(who)], decoded);
                }
            }
            4 => {
                let ms = (number as u64).pow(2);
                scene.now.instant = scene.now.instant + core::time::Duration::from_millis(ms);
                scene.now.wall.0 += ms;
                scene.bot.handle_timeout(scene.now);
            }
            // The wall clock jumps, possibly backwards.
            5 => scene.now.wall.0 = WALL + (number as u64) * 10_000,
            6 => scene.start(),
            _ if high % 2 == 1 => scene.finish(low),
            _ => scene.call(low),
        }
        scene.work();
        let used = region.change();
        let live = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(live < MOST, "{live} bytes of heap in use");
    }
});

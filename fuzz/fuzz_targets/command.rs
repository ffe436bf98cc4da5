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
use interbot::internal::protocol::commands::{
    CallId, CallRequest, CallTarget, CommandAction, CommandEvent, CommandMessage, CommandName,
    Commands, Cookie, HandlerResult, InvocationId, ShortText,
};
use interbot::{BotId, Identity, Instant, Now, UnixMillis};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Heap usage in bytes at which the fuzz target fails. It allows for the state that three members
/// may create, plus a fixed overhead.
const MAX_HEAP_BYTES: usize = 8 << 20;
/// Wall-clock time at the start of a run, in Unix milliseconds.
const START_WALL_MS: u64 = 1_760_000_000_000;

/// The operations of a step. The corpus depends on these numbers.
mod opcode {
    pub const RECEIVE_FROM_FIRST: u8 = 0;
    pub const RECEIVE_FROM_LAST: u8 = 3;
    pub const ADVANCE: u8 = 4;
    pub const SET_WALL_CLOCK: u8 = 5;
    pub const RESTART: u8 = 6;
    pub const FAIL_OR_CALL: u8 = 7;
    pub const COUNT: u8 = 8;
}

/// The fuzz harness for remote commands: the state machine under test, its storage, and the calls
/// that it has made and served.
struct Harness {
    bot: Commands,
    members: [BotId; 4],
    now: Now,
    disk: BTreeMap<Bytes, Bytes>,
    /// Every incoming command invocation that was delivered to the application, across restarts.
    executed: BTreeSet<InvocationId>,
    /// Incoming command invocations that the application did not respond to immediately.
    pending: Vec<InvocationId>,
    /// Ids of the remote command calls that the bot under test has sent.
    sent_calls: Vec<CallId>,
    /// The latest cookie that the bot under test has issued, which a caller must echo in its
    /// command call.
    cookie: Option<Cookie>,
    incarnation: u8,
}

impl Harness {
    /// Starts or restarts the bot under test from its stored state, and registers the command
    /// `say`.
    fn start(&mut self) {
        self.incarnation = self.incarnation.wrapping_add(1);
        let (bot, corrupted) = Commands::restore(
            self.members[0],
            [self.incarnation; 32],
            self.now,
            self.disk.clone(),
        );
        assert!(corrupted.is_empty(), "{corrupted:?}");
        self.bot = bot;
        self.bot.set_members(self.now, self.members);
        let say = CommandName::new("say").expect("valid command name");
        self.bot.register_command(say.clone(), "test command");
        for member in &self.members[1..] {
            self.bot.set_remote_commands(*member, [say.clone()]);
        }
    }

    /// Executes all pending actions of the command state machine. Responds immediately to
    /// invocations whose call id starts with an even byte, and leaves the others pending.
    fn drain(&mut self) {
        while let Some(action) = self.bot.poll() {
            match action {
                CommandAction::Send { to, message } => {
                    match &message {
                        CommandMessage::Call(call) => self.sent_calls.push(call.id),
                        CommandMessage::Ready { cookie, .. } => self.cookie = Some(*cookie),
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
                    assert!(key.len() <= 64 && value.len() <= 256);
                    if value.is_empty() {
                        self.disk.remove(&key);
                    } else {
                        self.disk.insert(key, value);
                    }
                    self.bot.handle_persisted(self.now, write);
                }
                CommandAction::Notify(CommandEvent::Invocation(invocation)) => {
                    assert!(
                        self.executed.insert(invocation.id),
                        "call was executed twice"
                    );
                    if invocation.id.call.0[0] % 2 == 0 {
                        self.bot
                            .respond(
                                self.now,
                                &invocation.id,
                                HandlerResult::Done(invocation.arguments),
                            )
                            .expect("invocation is pending");
                    } else {
                        self.pending.push(invocation.id);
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

    /// Replaces the call id or cookie in a fuzzed message by one that the bot really issued, which
    /// the fuzzer could not guess. Applies only to values whose first byte is odd.
    fn patch_message(&self, message: &mut CommandMessage) {
        match message {
            CommandMessage::Ready { call, .. } | CommandMessage::Status { call, .. }
                if call.0[0] % 2 == 1 =>
            {
                let index = usize::from(call.0[1]) % self.sent_calls.len().max(1);
                *call = self.sent_calls.get(index).copied().unwrap_or(*call);
            }
            CommandMessage::Call(call)
                if call.cookie.is_some_and(|cookie| cookie.0[0] % 2 == 1) =>
            {
                call.cookie = self.cookie
            }
            _ => {}
        }
    }

    /// Responds with a failure to the pending command invocation selected by `index`, and checks
    /// that a second response is rejected.
    fn fail_invocation(&mut self, index: u8) {
        let Some(invocation) = self
            .pending
            .get(usize::from(index) % self.pending.len().max(1))
            .copied()
        else {
            return;
        };
        let reason = ShortText::new("no");
        let _ = self
            .bot
            .respond(self.now, &invocation, HandlerResult::Failed(reason.clone()));
        assert!(
            self.bot
                .respond(self.now, &invocation, HandlerResult::Failed(reason))
                .is_err(),
            "second response was accepted"
        );
    }

    /// Makes the bot under test call the remote command `say` on all members, any member or one
    /// member, depending on `selector`.
    fn call(&mut self, selector: u8) {
        let target = [
            CallTarget::All,
            CallTarget::Any,
            CallTarget::One(self.members[1]),
        ][usize::from(selector % 3)];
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
        wall: UnixMillis(START_WALL_MS),
    };
    let region = Region::new(ALLOCATOR);
    let bot = Commands::new(members[0], [0; 32], now);
    let mut harness = Harness {
        bot,
        members,
        now,
        disk: BTreeMap::new(),
        executed: BTreeSet::new(),
        pending: Vec::new(),
        sent_calls: Vec::new(),
        cookie: None,
        incarnation: 0,
    };
    harness.start();

    let mut rest = input;
    while let Some((&[op, high, low], tail)) = rest.split_first_chunk() {
        let number = usize::from(u16::from_be_bytes([high, low]));
        rest = tail;

        match op % opcode::COUNT {
            sender @ opcode::RECEIVE_FROM_FIRST..=opcode::RECEIVE_FROM_LAST => {
                let (message, tail) = rest.split_at(number.min(rest.len()));
                rest = tail;
                let message = Bytes::copy_from_slice(message);
                if let Ok(mut decoded) = CommandMessage::decode(&message) {
                    assert_eq!(
                        encode(&decoded),
                        message,
                        "non-canonical encoding was accepted"
                    );
                    harness.patch_message(&mut decoded);
                    harness.bot.handle_message(
                        harness.now,
                        harness.members[usize::from(sender)],
                        decoded,
                    );
                }
            }
            opcode::ADVANCE => {
                let ms = (number as u64).pow(2);
                harness.now.instant = harness.now.instant + core::time::Duration::from_millis(ms);
                harness.now.wall.0 += ms;
                harness.bot.handle_timeout(harness.now);
            }
            // The wall clock jumps, possibly backwards.
            opcode::SET_WALL_CLOCK => harness.now.wall.0 = START_WALL_MS + (number as u64) * 10_000,
            opcode::RESTART => harness.start(),
            opcode::FAIL_OR_CALL if high % 2 == 1 => harness.fail_invocation(low),
            opcode::FAIL_OR_CALL.. => harness.call(low),
        }
        harness.drain();

        let used = region.change();
        let heap_bytes = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(
            heap_bytes < MAX_HEAP_BYTES,
            "{heap_bytes} bytes of heap in use"
        );
    }
});

//! Fuzzes the [`Claims`] state machine with arbitrary messages, requests and timing.
//!
//! Checks that messages have a canonical encoding, that every claim's updates come in a valid
//! order, that no task is won while another member's lease on it runs, and that the next deadline
//! is in the future.
//!
//! An input is a sequence of steps. Each has one byte for the operation, one byte for its argument,
//! and then, for a message, that many bytes.
#![no_main]

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use interbot::internal::protocol::claims::{
    Agreement, ClaimAction, ClaimMessage, ClaimUpdate, Claims, TaskId, TaskState, Ticket,
};
use interbot::{Instant, LinkId, Now, UnixMillis};
use interbot_fuzz::keys::id;
use libfuzzer_sys::fuzz_target;

/// The operations of a step. The corpus depends on these numbers.
mod opcode {
    pub const CLAIM: u8 = 0;
    pub const RECEIVE_FROM_1: u8 = 1;
    pub const RECEIVE_FROM_2: u8 = 2;
    pub const CLAIM_ALIAS: u8 = 3;
    pub const RELEASE: u8 = 4;
    pub const FINISH: u8 = 5;
    pub const SHUT_DOWN_OR_AGREE: u8 = 6;
    pub const COUNT: u8 = 8;
}

/// The state machine under test, and a model of what it has been told.
struct Harness {
    bot: Claims,
    now: Now,
    /// The claims that have not ended, each with its task and whether it holds that task.
    claims: BTreeMap<Ticket, (TaskId, bool)>,
    /// Each other member's state for a task, and when that state expires.
    leases: BTreeMap<(TaskId, u8), (TaskState, Instant)>,
    /// The time of this bot's latest bid for each task.
    bids: BTreeMap<TaskId, UnixMillis>,
}

impl Harness {
    fn receive(&mut self, sender: u8, bytes: &[u8]) {
        let Ok(mut message) = ClaimMessage::decode(bytes) else {
            return;
        };
        assert_eq!(
            encode(&message),
            bytes,
            "non-canonical encoding was accepted"
        );
        for announcement in &mut message.0 {
            announcement.task = task(announcement.task.0[0]);
            let key = (announcement.task, sender);
            let now = self.now.instant;
            // C-3.2
            let is_done =
                matches!(self.leases.get(&key), Some((TaskState::Done, end)) if *end > now);
            if !is_done || announcement.state == TaskState::Done {
                self.leases
                    .insert(key, (announcement.state, now + announcement.lifetime));
            }
        }
        let from = id(sender.into());
        self.bot.handle_message(self.now, from, &message);
    }

    fn drain(&mut self) {
        while let Some(action) = self.bot.poll() {
            match action {
                ClaimAction::Broadcast(message) => {
                    let bids = message.0.iter().filter(|one| one.state == TaskState::Bid);
                    self.bids.extend(bids.map(|bid| (bid.task, bid.bid_at)));
                    assert_eq!(ClaimMessage::decode(&encode(&message)), Ok(message));
                }
                ClaimAction::Agree(_, agreement) => {
                    let is_held = |(task, _): &(TaskId, _)| {
                        self.claims.values().any(|claim| *claim == (*task, true))
                    };
                    assert!(!agreement.0.iter().any(is_held), "gave away a held task");
                    let mut out = BytesMut::new();
                    agreement.encode(&mut out);
                    assert_eq!(Agreement::decode(&out), Ok(agreement));
                }
                ClaimAction::Notify(ticket, update) => self.check_update(ticket, update),
            }
        }
        let wake_at = self.bot.wake_at();
        assert!(
            wake_at.is_none_or(|at| at > self.now.instant),
            "deadline is not in the future"
        );
    }

    fn check_update(&mut self, ticket: Ticket, update: ClaimUpdate) {
        let (task, is_held) = self
            .claims
            .remove(&ticket)
            .expect("update of an ended claim");
        assert_eq!(
            is_held,
            matches!(update, ClaimUpdate::Finished | ClaimUpdate::Lost(_))
        );
        if update == ClaimUpdate::Won {
            assert!(
                !self.claims.values().any(|claim| *claim == (task, true)),
                "two holders"
            );
            let mut leases = self.leases.range((task, 0)..=(task, u8::MAX));
            let is_taken = leases.any(|(_, (state, end))| {
                matches!(state, TaskState::Held | TaskState::Done) && *end > self.now.instant
            });
            assert!(!is_taken, "won a task that is held or done");
            self.claims.insert(ticket, (task, true));
        }
    }
}

/// Maps a byte to one of four tasks, so that requests and messages often concern the same one.
fn task(selector: u8) -> TaskId {
    TaskId([selector % 4; 16])
}

fn encode(message: &ClaimMessage) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.into()
}

fuzz_target!(|input: &[u8]| {
    let members = [0, 1, 2].map(id);
    let now = Now {
        instant: Instant::ZERO,
        wall: UnixMillis(1_000),
    };
    let mut harness = Harness {
        bot: Claims::new(members[0], now),
        now,
        claims: BTreeMap::new(),
        leases: BTreeMap::new(),
        bids: BTreeMap::new(),
    };
    harness.bot.set_members(now, members);
    harness.bot.set_online(|_| true);
    harness.bot.add_link(now, LinkId(1), Duration::ZERO);

    let mut rest = input;
    let mut tickets = 0;
    while let Some((&[op, argument], tail)) = rest.split_first_chunk() {
        rest = tail;
        let now = harness.now;
        let duration = Duration::from_secs((argument / 4).into());

        match op % opcode::COUNT {
            sender @ (opcode::RECEIVE_FROM_1 | opcode::RECEIVE_FROM_2) => {
                let (message, tail) = rest.split_at(rest.len().min(argument.into()));
                rest = tail;
                harness.receive(sender, message);
            }
            opcode::CLAIM | opcode::CLAIM_ALIAS => {
                tickets += 1;
                let task = task(argument);
                let ticket = Ticket(tickets);
                if harness.bot.claim(now, task, ticket, duration).is_ok() {
                    harness.claims.insert(ticket, (task, false));
                }
            }
            opcode::RELEASE => {
                let ticket = Ticket(argument.into());
                harness.claims.remove(&ticket);
                harness.bot.release(now, ticket);
            }
            opcode::FINISH => {
                let _ = harness.bot.finish(now, task(argument), duration);
            }
            opcode::SHUT_DOWN_OR_AGREE if argument == 0 => harness.bot.shut_down(now),
            opcode::SHUT_DOWN_OR_AGREE if argument <= 8 => {
                let task = task(argument);
                let from = members[1 + usize::from(argument > 4)];
                let bid_at = harness.bids.get(&task).copied().unwrap_or(now.wall);
                let agreement = Agreement(vec![(task, bid_at)]);
                harness.bot.handle_agreement(now, from, &agreement);
            }
            // All other steps let time pass.
            _ => {
                let ms = u64::from(argument).pow(2);
                harness.now.instant = now.instant + Duration::from_millis(ms);
                harness.now.wall.0 += ms;
                harness.bot.handle_timeout(harness.now);
            }
        }
        harness.drain();
    }
});

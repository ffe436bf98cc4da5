//! Fuzzes the record layer of an open link against an on-path attacker.
//!
//! Checks that the received messages are a prefix of the sent ones, that a modified record closes
//! the link, and that an unmodified stream causes no error.
#![no_main]

use std::collections::VecDeque;
use std::time::Duration;

use arbitrary::Arbitrary;
use interbot::protocol::link::{
    ChallengeCache, KEY_LIFETIME, Link, LinkKind, LinkStep, LinkTimeouts, MAX_MESSAGE_LEN,
    PeerError, Side,
};
use interbot::{ChannelBinding, CloseCode, CloseReason, Instant};
use interbot_fuzz::edit::{Edit, apply};
use interbot_fuzz::flow::Flow;
use interbot_fuzz::keys::{BELOW, NODE, Variant, id, setup};
use interbot_fuzz::watched::{Verdict, Watched};
use libfuzzer_sys::fuzz_target;

#[derive(Arbitrary, Debug)]
struct Input {
    aes: bool,
    ops: Vec<Op>,
}

/// An operation on the link. `from` and `end` select the client (`false`) or the server (`true`).
#[derive(Arbitrary, Debug)]
enum Op {
    Send { from: bool, len: Len, fill: u8 },
    Deliver { from: bool, len: u16 },
    DeliverAll { from: bool },
    Edit { from: bool, edit: Edit },
    Later { millis: u32 },
    Timeout { end: bool },
    Hour,
    Probe { end: bool },
    Pause { end: bool, paused: bool },
    Close { end: bool, code: u8, silently: bool },
}

/// The length of a message.
#[derive(Arbitrary, Debug)]
enum Len {
    Short(u8),
    Middle(u16),
    /// A length around [`MAX_MESSAGE_LEN`].
    Long(u8),
}

/// One direction of the link.
#[derive(Default)]
struct Way {
    flow: Flow,
    /// Messages that were sent but not yet received, as (stream offset of the end of the last
    /// record, length, fill byte).
    sent: VecDeque<(usize, usize, u8)>,
    /// Stream offset of the end of the sender's close record, if it sent one.
    farewell: Option<usize>,
    /// Bytes in flight.
    wire: Vec<u8>,
}

/// Both ends of the link, and the direction in which each of them sends. The client has index 0.
struct Run {
    now: Instant,
    ends: [Link; 2],
    ways: [Way; 2],
}

/// Completes a handshake, and returns the client and the server.
fn open_pair(aes: bool, now: Instant) -> [Link; 2] {
    let variant = Variant {
        cheap: true,
        aes,
        elsewhere: false,
    };
    let (expect, strings) = (id(NODE), &mut ChallengeCache::default());
    let client = Link::dial(
        setup(BELOW, variant),
        now,
        [1; 32],
        ChannelBinding::None,
        LinkKind::Member,
        expect,
        strings,
        LinkTimeouts::default(),
    );
    let server = Link::accept(
        setup(NODE, variant),
        now,
        [2; 32],
        ChannelBinding::None,
        LinkTimeouts::default(),
    );
    let mut client = Watched::new(client, Side::Client, Verdict::Admit);
    let mut server = Watched::new(server, Side::Server, Verdict::Admit);
    for _ in 0..2 {
        server.feed(now, &client.take_fresh());
        client.feed(now, &server.take_fresh());
    }
    assert!(client.link.is_open() && server.link.is_open());
    [client.link, server.link]
}

impl Run {
    fn step(&mut self, op: &Op) {
        let now = self.now;
        match op {
            Op::Send { from, len, fill } => {
                let from = usize::from(*from);
                let len = match len {
                    Len::Short(len) => usize::from(*len),
                    Len::Middle(len) => usize::from(*len),
                    Len::Long(len) => MAX_MESSAGE_LEN + 2 - usize::from(*len) % 4,
                };
                let taken = self.ends[from].send(now, &vec![*fill; len]);
                assert_eq!(taken, self.ends[from].is_open() && len <= MAX_MESSAGE_LEN);
                self.collect(from);
                if taken {
                    let way = &mut self.ways[from];
                    way.sent.push_back((way.flow.emitted.len(), len, *fill));
                }
            }
            Op::Deliver { from, len } => self.deliver(usize::from(*from), usize::from(*len)),
            Op::DeliverAll { from } => self.deliver(usize::from(*from), usize::MAX),
            Op::Edit { from, edit } => {
                // Truncate afterwards, because each edit may double the bytes in flight.
                let wire = &mut self.ways[usize::from(*from)].wire;
                apply(std::slice::from_ref(edit), wire);
                wire.truncate(1 << 20);
            }
            Op::Later { millis } => self.now = now + Duration::from_millis(u64::from(*millis)),
            Op::Timeout { end } => {
                let end = usize::from(*end);
                let was_open = self.ends[end].is_open();
                let reason = self.ends[end].handle_timeout(now);
                assert!(reason.is_none() || was_open, "close was reported twice");
                assert!(
                    reason.is_none_or(
                        |reason| reason == CloseReason::PeerError(PeerError::IdleTimeout)
                    ),
                    "{reason:?}"
                );
                assert!(
                    self.ends[end].wake_at().is_none_or(|at| at > now),
                    "deadline is not in the future"
                );
                self.collect(end);
            }
            Op::Hour => self.now = now + KEY_LIFETIME,
            Op::Probe { end } => {
                self.ends[usize::from(*end)].probe(now);
                self.collect(usize::from(*end));
            }
            Op::Pause { end, paused } => self.ends[usize::from(*end)].set_paused(now, *paused),
            Op::Close {
                end,
                code,
                silently,
            } => {
                let end = usize::from(*end);
                let says_why = self.ends[end].is_open() && !silently;
                self.ends[end].close(
                    now,
                    CloseCode::from_wire(*code),
                    Duration::from_secs(u64::from(*code)),
                );
                if *silently {
                    self.ends[end].take_output();
                }
                self.collect(end);
                if says_why {
                    self.ways[end].farewell = Some(self.ways[end].flow.emitted.len());
                }
            }
        }
        for end in &self.ends {
            assert_eq!(end.is_open(), !end.is_closed());
            assert!(
                end.is_open()
                    || (end.wake_at().is_none() && end.output_len() == 0 && end.peer().is_none())
            );
        }
    }

    /// Puts the output of end `from` in flight.
    fn collect(&mut self, from: usize) {
        let (bytes, way) = (self.ends[from].take_output(), &mut self.ways[from]);
        assert!(
            way.farewell.is_none() || bytes.is_empty(),
            "closed link produced output"
        );
        way.flow.emitted.extend_from_slice(&bytes);
        way.wire.extend_from_slice(&bytes);
    }

    /// Delivers up to `len` bytes in flight from end `from`, and checks what the other end reports.
    fn deliver(&mut self, from: usize, len: usize) {
        let (now, to) = (self.now, 1 - from);
        let len = len.min(self.ways[from].wire.len());
        let bytes: Vec<u8> = self.ways[from].wire.drain(..len).collect();
        if self.ends[to].is_closed() {
            assert_eq!(self.ends[to].step(now, &mut &bytes[..]), LinkStep::NeedMore);
            return self.collect(to);
        }
        self.ways[from].flow.fed(&bytes);
        let mut input = &bytes[..];
        loop {
            let step = self.ends[to].step(now, &mut input);
            let Way {
                flow,
                sent,
                farewell,
                ..
            } = &mut self.ways[from];
            match step {
                LinkStep::NeedMore => break,
                LinkStep::Message(message) => {
                    let (end, len, fill) = sent.pop_front().expect("received message was sent");
                    assert!(end <= flow.clean, "modified record was delivered");
                    assert!(
                        message.len() == len && message.iter().all(|byte| *byte == fill),
                        "message was corrupted or reordered"
                    );
                }
                LinkStep::Closed(CloseReason::Peer { code, .. }) => {
                    assert!(
                        farewell.is_some_and(|end| end <= flow.clean),
                        "reported close code {code:?} was not sent"
                    );
                    assert!(sent.is_empty(), "close overtook earlier messages");
                }
                LinkStep::Closed(CloseReason::PeerError(fault)) => {
                    assert!(flow.is_altered(), "{fault:?} on an unmodified stream")
                }
                other => panic!("{other:?} on an open link"),
            }
        }
        self.collect(to);
        let Way { flow, sent, .. } = &self.ways[from];
        if self.ends[to].is_open() {
            assert!(
                sent.front().is_none_or(|(end, ..)| *end > flow.clean),
                "complete message was not delivered"
            );
            assert!(
                !flow.is_altered() || !flow.altered_record_is_whole(),
                "modified record did not close the link"
            );
        }
    }
}

fuzz_target!(|input: Input| {
    let now = Instant::from_millis(1_000);
    let mut run = Run {
        now,
        ends: open_pair(input.aes, now),
        ways: Default::default(),
    };
    for op in input.ops.iter().take(128) {
        run.step(op);
    }
});

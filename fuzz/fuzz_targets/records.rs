//! Fuzzes the encrypted record layer of an established link against an on-path attacker.
//!
//! Checks that the received messages are a prefix of the sent ones, that a modified record closes
//! the link, and that an unmodified stream causes no error.
#![no_main]

use std::collections::VecDeque;
use std::time::Duration;

use arbitrary::Arbitrary;
use interbot::internal::protocol::link::KEY_LIFETIME;
use interbot::link::{CloseCode, CloseReason};
use interbot::link::{Link, LinkAction, LinkInput, MAX_MESSAGE_LEN, PeerError, Side};
use interbot::{ChannelBinding, Instant, Output};
use interbot_fuzz::edit::{Edit, apply};
use interbot_fuzz::keys::{HandshakeOptions, LOW_MEMBER, NODE, handshake_config, id};
use interbot_fuzz::monitor::{Admission, MonitoredLink};
use interbot_fuzz::tracker::StreamTracker;
use libfuzzer_sys::fuzz_target;

#[derive(Arbitrary, Debug)]
struct Input {
    aes: bool,
    ops: Vec<Op>,
}

/// A fuzzed operation on an established link. `from` and `end` select the client (`false`) or the
/// server (`true`).
#[derive(Arbitrary, Debug)]
enum Op {
    Send { from: bool, len: Len, fill: u8 },
    Deliver { from: bool, len: u16 },
    DeliverAll { from: bool },
    Edit { from: bool, edit: Edit },
    Advance { millis: u32 },
    Timeout { end: bool },
    ExpireKeys,
    Probe { end: bool },
    Pause { end: bool, paused: bool },
    Close { end: bool, code: u8, silently: bool },
}

/// The length of a message to send, as chosen by the fuzzer from one of three ranges.
#[derive(Arbitrary, Debug)]
enum Len {
    Short(u8),
    Medium(u16),
    /// A message length within two bytes of [`MAX_MESSAGE_LEN`], to test the size limit.
    Long(u8),
}

/// The fuzz harness's view of the traffic in one direction of the link under test.
#[derive(Default)]
struct Direction {
    tracker: StreamTracker,
    /// Messages that were sent but not yet received, as (stream offset of the end of the last
    /// record, length, fill byte).
    sent: VecDeque<(usize, usize, u8)>,
    /// Stream offset of the end of the sender's close record, if it sent one.
    close_offset: Option<usize>,
    /// Bytes that the sender has output and that have not been delivered to the receiver yet.
    in_flight: Vec<u8>,
}

/// The fuzz harness: the client (index 0) and server (index 1) of one link, and the traffic that
/// each has sent.
struct Harness {
    now: Instant,
    ends: [Link; 2],
    directions: [Direction; 2],
}

/// Completes a link handshake in memory, and returns the client's and the server's open link.
fn open_pair(aes: bool, now: Instant) -> [Link; 2] {
    let options = HandshakeOptions {
        hash_crypto: true,
        aes,
        other_community: false,
    };
    let expect = id(NODE);
    let client = Link::dial(
        handshake_config(LOW_MEMBER, options),
        now,
        [1; 32],
        ChannelBinding::None,
        expect,
    );
    let server = Link::accept(
        handshake_config(NODE, options),
        now,
        [2; 32],
        ChannelBinding::None,
    );
    let mut client = MonitoredLink::new(client, Side::Client, Admission::Admit);
    let mut server = MonitoredLink::new(server, Side::Server, Admission::Admit);
    for _ in 0..2 {
        server.feed(now, &client.take_output());
        client.feed(now, &server.take_output());
    }
    assert!(client.link.is_open() && server.link.is_open());
    [client.link, server.link]
}

impl Harness {
    fn step(&mut self, op: &Op) {
        let now = self.now;
        match op {
            Op::Send { from, len, fill } => {
                let from = usize::from(*from);
                let len = match len {
                    Len::Short(len) => usize::from(*len),
                    Len::Medium(len) => usize::from(*len),
                    Len::Long(len) => MAX_MESSAGE_LEN + 2 - usize::from(*len) % 4,
                };
                let result = self.ends[from].send(now, &vec![*fill; len]);
                assert_eq!(result.is_ok(), len <= MAX_MESSAGE_LEN);
                let accepted = result.is_ok() && self.ends[from].is_open();
                self.collect(from);
                if accepted {
                    let direction = &mut self.directions[from];
                    direction
                        .sent
                        .push_back((direction.tracker.emitted.len(), len, *fill));
                }
            }
            Op::Deliver { from, len } => self.deliver(usize::from(*from), usize::from(*len)),
            Op::DeliverAll { from } => self.deliver(usize::from(*from), usize::MAX),
            Op::Edit { from, edit } => {
                // Truncate afterwards, because each edit may double the bytes in flight.
                let in_flight = &mut self.directions[usize::from(*from)].in_flight;
                apply(std::slice::from_ref(edit), in_flight);
                in_flight.truncate(1 << 20);
            }
            Op::Advance { millis } => self.now = now + Duration::from_millis(u64::from(*millis)),
            Op::Timeout { end } => {
                let end = usize::from(*end);
                let was_open = self.ends[end].is_open();
                assert_eq!(self.ends[end].handle(now, LinkInput::Timeout), Ok(()));
                match &self.collect(end)[..] {
                    [] => {}
                    [LinkAction::Closed(CloseReason::PeerError(PeerError::IdleTimeout))] => {
                        assert!(was_open, "close was reported twice");
                    }
                    other => panic!("{other:?} after a timeout"),
                }
                assert!(
                    !matches!(self.ends[end].poll(), Output::Idle { wake_at: Some(at) } if at <= now),
                    "deadline is not in the future"
                );
            }
            Op::ExpireKeys => self.now = now + KEY_LIFETIME,
            Op::Probe { end } => {
                let link = &mut self.ends[usize::from(*end)];
                assert_eq!(link.probe(now), Ok(()));
                self.collect(usize::from(*end));
            }
            Op::Pause { end, paused } => {
                let link = &mut self.ends[usize::from(*end)];
                assert_eq!(link.set_paused(now, *paused), Ok(()));
            }
            Op::Close {
                end,
                code,
                silently,
            } => {
                let end = usize::from(*end);
                let sends_close = self.ends[end].is_open() && !silently;
                self.ends[end].close(
                    now,
                    CloseCode::from_wire(*code),
                    Duration::from_secs(u64::from(*code)),
                );
                if *silently {
                    while let Output::Do(_) = self.ends[end].poll() {}
                }
                self.collect(end);
                if sends_close {
                    self.directions[end].close_offset =
                        Some(self.directions[end].tracker.emitted.len());
                }
            }
        }
        for end in &mut self.ends {
            assert_eq!(end.is_open(), !end.is_closed());
            assert!(end.is_open() || end.poll() == Output::Idle { wake_at: None });
        }
    }

    /// Queues the pending output of the link endpoint `from` for delivery to the other endpoint,
    /// and returns its other actions.
    fn collect(&mut self, from: usize) -> Vec<LinkAction> {
        let (direction, mut actions) = (&mut self.directions[from], Vec::new());
        while let Output::Do(action) = self.ends[from].poll() {
            let LinkAction::Send(bytes) = action else {
                actions.push(action);
                continue;
            };
            assert!(
                direction.close_offset.is_none(),
                "closed link produced output"
            );
            direction.tracker.emitted.extend_from_slice(&bytes);
            direction.in_flight.extend_from_slice(&bytes);
        }
        actions
    }

    /// Delivers up to `len` queued bytes from the link endpoint `from` to the other endpoint, and
    /// checks the messages and errors that the receiver reports.
    fn deliver(&mut self, from: usize, len: usize) {
        let (now, to) = (self.now, 1 - from);
        let len = len.min(self.directions[from].in_flight.len());
        let bytes: Vec<u8> = self.directions[from].in_flight.drain(..len).collect();
        let was_closed = self.ends[to].is_closed();
        assert_eq!(self.ends[to].handle(now, LinkInput::Bytes(&bytes)), Ok(()));
        let actions = self.collect(to);
        if was_closed {
            return assert_eq!(actions, []);
        }
        self.directions[from].tracker.deliver(&bytes);
        for action in actions {
            let Direction {
                tracker,
                sent,
                close_offset,
                ..
            } = &mut self.directions[from];
            match action {
                LinkAction::Message(message) => {
                    let (end, len, fill) = sent.pop_front().expect("received message was sent");
                    assert!(end <= tracker.intact_len, "modified record was delivered");
                    assert!(
                        message.len() == len && message.iter().all(|byte| *byte == fill),
                        "message was corrupted or reordered"
                    );
                }
                LinkAction::Closed(CloseReason::Peer { code, .. }) => {
                    assert!(
                        close_offset.is_some_and(|end| end <= tracker.intact_len),
                        "reported close code {code:?} was not sent"
                    );
                    assert!(sent.is_empty(), "close overtook earlier messages");
                }
                LinkAction::Closed(CloseReason::PeerError(error)) => {
                    assert!(tracker.is_modified(), "{error:?} on an unmodified stream")
                }
                other => panic!("{other:?} on an open link"),
            }
        }
        let Direction { tracker, sent, .. } = &self.directions[from];
        if self.ends[to].is_open() {
            assert!(
                sent.front()
                    .is_none_or(|(end, ..)| *end > tracker.intact_len),
                "complete message was not delivered"
            );
            assert!(
                !tracker.is_modified() || !tracker.is_modification_detectable(),
                "modified record did not close the link"
            );
        }
    }
}

fuzz_target!(|input: Input| {
    let now = Instant::from_millis(1_000);
    let mut harness = Harness {
        now,
        ends: open_pair(input.aes, now),
        directions: Default::default(),
    };
    for op in input.ops.iter().take(128) {
        harness.step(op);
    }
});

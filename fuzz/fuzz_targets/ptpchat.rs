//! Fuzzes a [`Ptpchat`] peer-to-peer chat node, on either of its two transports, with arbitrary
//! messages from four peers.
//!
//! Checks that sent messages are short and ASCII, that attachments have safe names, that memory is
//! bounded, and that the next deadline is in the future.
//!
//! An input has one byte for the transport, followed by steps. Each step has one byte for the
//! operation and the peer, a little-endian `u16` for a length or a time, and then the message, if
//! any.
#![no_main]

use std::alloc::System;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use interbot::crypto::RustCrypto;
use interbot::{Identity, Instant, Now, UnixMillis};
use interbot_ptpchat::{
    Attachment, ChatNode, ChatTransport, MAX_ATTACHMENT_BYTES, Ptpchat, PtpchatAction,
    PtpchatConfig, PtpchatEvent,
};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Heap usage in bytes at which the fuzz target fails. It allows for the state that four peers may
/// create, plus a fixed overhead.
const MAX_HEAP_BYTES: usize = 32 << 20;
/// Wall-clock time at the start of a run, in Unix milliseconds. It matches the test vectors, so
/// that their signed messages are valid here.
const START_WALL_MS: u64 = 1_800_000_000_000;

/// The operations of a step. The corpus depends on these numbers.
mod opcode {
    pub const RECEIVE: u8 = 0;
    pub const RECEIVE_ALIAS: u8 = 1;
    pub const ADVANCE: u8 = 2;
    pub const SEND: u8 = 3;
    pub const ADMIT: u8 = 4;
    pub const LEAVE_OR_JOIN: u8 = 5;
    pub const CONNECT_OR_DISCONNECT: u8 = 6;
    pub const RECEIVE_UNFRAMED: u8 = 7;

    /// Extracts the opcode from a step's first byte, whose two lowest bits select the peer.
    pub fn of(byte: u8) -> u8 {
        byte >> 2 & 7
    }

    pub fn has_payload(opcode: u8) -> bool {
        matches!(opcode, RECEIVE | RECEIVE_ALIAS | SEND | RECEIVE_UNFRAMED)
    }
}

/// The fuzz harness: the chat node under test and its clock.
struct Harness {
    node: Ptpchat,
    transport: ChatTransport,
    now: Now,
    /// The remote chat node that most recently requested to join the chat channel.
    join_request: Option<ChatNode>,
}

/// Returns the socket address of one of the four simulated chat peers.
fn address(index: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, index % 4 + 2], 9_001))
}

impl Harness {
    /// Applies one operation from the fuzz input to the chat node, then checks the actions that the
    /// node emits.
    fn step(&mut self, op: u8, length: u16, bytes: &[u8]) {
        let now = self.now;
        let peer = address(op);
        match opcode::of(op) {
            opcode::RECEIVE | opcode::RECEIVE_ALIAS if self.transport == ChatTransport::Tcp => {
                let length = u32::try_from(bytes.len()).expect("message length fits in u32");
                self.node.handle_bytes(now, peer, &length.to_be_bytes());
                self.node.handle_bytes(now, peer, bytes);
            }
            opcode::RECEIVE | opcode::RECEIVE_ALIAS => self.node.handle_datagram(now, peer, bytes),
            opcode::ADVANCE => {
                self.now.instant = now.instant + Duration::from_millis(length.into());
                self.now.wall.0 += u64::from(length);
                self.node.handle_timeout(self.now);
                assert!(
                    self.node.wake_at() > self.now.instant,
                    "deadline is not in the future"
                );
            }
            opcode::SEND => {
                let text = String::from_utf8_lossy(bytes);
                let files = [Attachment::new(&text, &text, bytes.into())];
                check_attachments(&files, usize::MAX);
                let _ = self
                    .node
                    .send_message(now, "tea", &text, &files[..usize::from(op % 2)]);
            }
            opcode::ADMIT => {
                if let Some(node) = self.join_request.take() {
                    let _ = self.node.admit(now, "tea", &node);
                }
            }
            opcode::LEAVE_OR_JOIN if length.is_multiple_of(2) => {
                let _ = self.node.leave(now, "tea");
            }
            opcode::LEAVE_OR_JOIN => {
                let _ = self.node.join(now, "tea", length % 4 == 1);
            }
            opcode::CONNECT_OR_DISCONNECT if length.is_multiple_of(2) => {
                self.node.handle_connected(now, peer)
            }
            opcode::CONNECT_OR_DISCONNECT => self.node.handle_disconnected(now, peer),
            opcode::RECEIVE_UNFRAMED.. => self.node.handle_bytes(now, peer, bytes),
        }

        while let Some(action) = self.node.poll() {
            match action {
                PtpchatAction::Send(_, bytes) => {
                    let json = if self.transport == ChatTransport::Tcp {
                        &bytes[4..]
                    } else {
                        &bytes
                    };
                    assert!(
                        json.is_ascii() && json.len() <= 65_000,
                        "{}",
                        String::from_utf8_lossy(json)
                    );
                }
                PtpchatAction::Notify(PtpchatEvent::JoinRequested(_, node)) => {
                    self.join_request = Some(node)
                }
                PtpchatAction::Notify(PtpchatEvent::Message { attachments, .. }) => {
                    check_attachments(&attachments, MAX_ATTACHMENT_BYTES);
                }
                _ => {}
            }
        }
    }
}

/// Checks that attachments have safe names, and at most `max_bytes` of content.
fn check_attachments(attachments: &[Attachment], max_bytes: usize) {
    assert!(
        attachments
            .iter()
            .map(|file| file.data().len())
            .sum::<usize>()
            <= max_bytes
    );
    for name in attachments.iter().map(Attachment::name) {
        assert!(
            (1..=128).contains(&name.len()) && !name.starts_with(['.', '-']),
            "{name:?}"
        );
        assert!(
            !name.contains(|c: char| c.is_control() || "/\\: ".contains(c)),
            "{name:?}"
        );
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((first, mut rest)) = input.split_first() else {
        return;
    };
    let transport = if first % 2 == 0 {
        ChatTransport::Udp
    } else {
        ChatTransport::Tcp
    };

    let memory = Region::new(ALLOCATOR);
    let now = Now {
        instant: Instant::ZERO,
        wall: UnixMillis(START_WALL_MS),
    };
    let mut config = PtpchatConfig::new(transport, "node1");
    config.target_neighbours = 4;
    let node = Ptpchat::new(
        Arc::new(RustCrypto),
        &Identity::from_seed([1; 32]),
        config,
        [1; 32],
        now,
    );
    let mut harness = Harness {
        node,
        transport,
        now,
        join_request: None,
    };

    while let Some((&[op, low, high], tail)) = rest.split_first_chunk() {
        let length = u16::from_be_bytes([high, low]);
        let count = if opcode::has_payload(opcode::of(op)) {
            usize::from(length).min(tail.len())
        } else {
            0
        };
        let (bytes, tail) = tail.split_at(count);
        harness.step(op, length, bytes);
        rest = tail;
    }

    let change = memory.change();
    let used = change
        .bytes_allocated
        .saturating_sub(change.bytes_deallocated);
    assert!(used <= MAX_HEAP_BYTES, "{used} bytes of heap in use");
});

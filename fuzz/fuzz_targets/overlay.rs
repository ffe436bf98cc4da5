//! Fuzzes one bot's state machines for HEAD gossip (signed member status) and Plumtree broadcast
//! with arbitrary messages from members.
//!
//! Checks that messages have a canonical encoding, that a member's HEAD version never decreases,
//! that output and memory are bounded, and that the next deadline is in the future.
//!
//! An input is a sequence of steps. Each has one byte for the operation and the link, a big-endian
//! `u16` for a length, a time or a member, and then the message, if any.
#![no_main]

use std::alloc::System;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use interbot::heads::{HeadGossip, HeadVersion};
use interbot::internal::protocol::broadcast::{
    Envelope, MessageId, Plumtree, PlumtreeAction, PlumtreeMessage,
};
use interbot::internal::protocol::heads::HeadMessage;
use interbot::link::LinkKind;
use interbot::machine::{GossipAction, GossipInput};
use interbot::{BotId, CommunityId, Identity, Instant, LinkId, Now, Output, UnixMillis};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const MEMBERS: usize = 40;
/// Heap usage in bytes at which the fuzz target fails.
const MAX_HEAP_BYTES: usize = 8 << 20;
/// Wall-clock time at the start of a run, in Unix milliseconds.
const START_WALL_MS: u64 = 1_760_000_000_000;

/// The operations of a step. The corpus depends on these numbers.
mod opcode {
    pub const RECEIVE: u8 = 0;
    pub const RECEIVE_LAST_ALIAS: u8 = 4;
    pub const ADVANCE: u8 = 5;
    pub const CLOSE_LINK: u8 = 6;
    pub const BROADCAST: u8 = 7;
    pub const COUNT: u8 = 8;
}

/// A crypto provider that accepts a signature if its first byte is even, so that the fuzzer reaches
/// both outcomes of verification.
#[derive(Debug)]
struct ParityCrypto;

/// A signer whose signatures are all zeros.
struct ZeroSigner;

impl Signer for ZeroSigner {
    fn sign(&self, _: &[u8]) -> [u8; 64] {
        [0; 64]
    }
}

impl CryptoProvider for ParityCrypto {
    fn ephemeral(&self, secret: zeroize::Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }
    fn signer(&self, _: &[u8; 32]) -> Box<dyn Signer> {
        Box::new(ZeroSigner)
    }
    fn verify(&self, _: &[u8; 32], _: &[u8], signature: &[u8; 64]) -> bool {
        signature[0].is_multiple_of(2)
    }
    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }
}

fn community() -> CommunityId {
    CommunityId::from_name("fuzz")
}

/// The fuzz harness: the HEAD gossip and Plumtree state machines.
struct Harness {
    now: Now,
    members: &'static [BotId],
    heads: HeadGossip,
    plumtree: Plumtree,
    /// The index of the member at the other end of each open link.
    links: BTreeMap<LinkId, usize>,
    /// The highest version seen of each member's HEAD (signed status record), to check that
    /// versions never decrease.
    newest: BTreeMap<BotId, HeadVersion>,
    /// Ids of the messages that have already been broadcast, used to recognise duplicates.
    seen_ids: BTreeSet<MessageId>,
    /// Bytes that the bot under test has sent during the current fuzz step, to check that
    /// amplification is bounded.
    sent_bytes: usize,
}

impl Harness {
    /// Executes all pending actions of the state machines under test. Then checks that no member's
    /// HEAD version has decreased and that all timer deadlines are in the future.
    fn drain(&mut self) {
        let mut out = BytesMut::new();
        let heads_deadline = loop {
            match self.heads.poll() {
                Output::Do(GossipAction::Send { message, .. }) => {
                    let decoded = HeadMessage::decode(&message).expect("sent message is valid");
                    decoded.encode(&mut out);
                    assert_eq!(out.split(), message, "sent message does not round-trip");
                    self.sent_bytes += message.len();
                }
                Output::Do(GossipAction::CloseLink { link, .. }) => self.close_link(link),
                Output::Do(GossipAction::Persist { id, .. }) => {
                    self.input(GossipInput::Persisted(id))
                }
                Output::Do(GossipAction::Notify(_)) => {}
                Output::Idle { wake_at } => break wake_at,
            }
        };

        while let Some(action) = self.plumtree.poll() {
            match action {
                PlumtreeAction::Forward { bytes, .. } => self.sent_bytes += bytes.len(),
                PlumtreeAction::Send { message, .. } => {
                    message.encode(&mut out);
                    assert_eq!(
                        PlumtreeMessage::decode(&out),
                        Ok(message),
                        "sent message does not round-trip"
                    );
                    self.sent_bytes += out.split().len();
                }
            }
        }

        for entry in self.members.iter().filter_map(|id| self.heads.head(id)) {
            let previous = self
                .newest
                .insert(entry.head.author(), entry.head.version());
            assert!(
                previous <= Some(entry.head.version()),
                "HEAD version decreased"
            );
        }

        let deadlines = [heads_deadline, self.plumtree.wake_at()]
            .into_iter()
            .flatten();
        assert!(
            deadlines.min().is_none_or(|at| at > self.now.instant),
            "deadline is not in the future"
        );
    }

    fn input(&mut self, input: GossipInput) {
        self.heads
            .handle(self.now, input)
            .expect("the input is allowed");
    }

    /// Reports an open link as closed to the HEAD gossip and Plumtree state machines. Does nothing
    /// if the link is not open.
    fn close_link(&mut self, id: LinkId) {
        if self.links.remove(&id).is_some() {
            self.input(GossipInput::LinkDown(id));
            self.plumtree.handle_link_down(self.now.instant, id);
        }
    }

    /// Broadcasts a new message, or reports a duplicate to Plumtree. `from` is `None` for the bot's
    /// own messages.
    fn broadcast(&mut self, from: Option<LinkId>, message_id: MessageId, bytes: &Bytes) {
        if self.seen_ids.insert(message_id) {
            self.plumtree
                .broadcast(self.now.instant, from, message_id, bytes);
        } else if let Some(from) = from {
            self.plumtree
                .handle_duplicate(self.now.instant, from, message_id);
        }
    }

    /// Decodes a message and passes it to the state machine that handles its kind.
    fn receive(&mut self, id: LinkId, bytes: &Bytes) {
        let mut out = BytesMut::new();
        if let Ok(message) = HeadMessage::decode(bytes) {
            message.encode(&mut out);
            self.input(GossipInput::Message(id, bytes.clone()));
        } else if let Ok(message) = PlumtreeMessage::decode(bytes) {
            message.encode(&mut out);
            self.plumtree.handle_message(self.now.instant, id, message);
        } else if let Ok(envelope) = Envelope::decode(bytes) {
            out.extend_from_slice(envelope.message());
            self.broadcast(Some(id), envelope.message_id(), bytes);
        } else {
            return;
        }
        assert_eq!(out, bytes, "non-canonical encoding was accepted");
    }
}

fuzz_target!(|input: &[u8]| {
    static IDS: std::sync::OnceLock<Vec<BotId>> = std::sync::OnceLock::new();
    let ids = IDS.get_or_init(|| {
        let all: BTreeSet<BotId> = (0..MEMBERS as u8)
            .map(|seed| Identity::from_seed([seed; 32]).id())
            .collect();
        all.into_iter().collect()
    });
    let identity = Identity::from_seed([0; 32]);
    let now = Now {
        instant: Instant::from_millis(1),
        wall: UnixMillis(START_WALL_MS),
    };

    let region = Region::new(ALLOCATOR);
    let mut heads = HeadGossip::open(
        Arc::new(ParityCrypto),
        &identity,
        community(),
        [1; 32],
        now,
        [],
    );
    heads
        .set_members(now, ids.iter().copied())
        .expect("the list is short");
    let mut harness = Harness {
        now,
        members: ids,
        heads,
        plumtree: Plumtree::default(),
        links: BTreeMap::new(),
        newest: BTreeMap::new(),
        seen_ids: BTreeSet::new(),
        sent_bytes: 0,
    };

    let mut rest = input;
    while let Some((&[op, high, low], tail)) = rest.split_first_chunk() {
        let number = usize::from(u16::from_be_bytes([high, low]));
        let id = LinkId(u64::from(op / opcode::COUNT));
        rest = tail;
        harness.sent_bytes = 0;
        // The allowance for output. Steps without a message set a nominal value.
        let mut received_bytes = 0;

        match op % opcode::COUNT {
            opcode::RECEIVE..=opcode::RECEIVE_LAST_ALIAS if harness.links.contains_key(&id) => {
                let (message, tail) = rest.split_at(number.min(rest.len()));
                rest = tail;
                received_bytes = message.len();
                harness.receive(id, &Bytes::copy_from_slice(message));
            }
            opcode::ADVANCE => {
                let ms = (number as u64).pow(2);
                harness.now.instant = harness.now.instant + Duration::from_millis(ms);
                harness.now.wall.0 += ms;
                harness.input(GossipInput::Timeout);
                harness.plumtree.handle_timeout(harness.now.instant);
                received_bytes = 1 << 40;
            }
            opcode::CLOSE_LINK if harness.links.contains_key(&id) => harness.close_link(id),
            opcode::BROADCAST => {
                let message_id = MessageId::from_signature(&[low; 64]);
                harness.broadcast(None, message_id, &Bytes::from(vec![low; number % 2_000]));
                received_bytes = 1 << 40;
            }
            // An operation on a link that is closed opens it instead.
            _ if !harness.links.contains_key(&id) => {
                let peer = ids[number % ids.len()];
                if peer == identity.id() {
                    continue;
                }
                harness.links.insert(id, number % ids.len());
                let link = id;
                let kind = LinkKind::Member;
                harness.input(GossipInput::LinkUp { link, peer, kind });
                harness
                    .plumtree
                    .handle_link_up(harness.now.instant, id, Duration::from_millis(50));
                received_bytes = 100_000;
            }
            _ => {}
        }
        harness.drain();

        // Bound the amplification of one message across the up to 32 links.
        assert!(
            harness.sent_bytes <= 32 * (64 * received_bytes + 100_000),
            "sent {} bytes in response to {received_bytes} bytes",
            harness.sent_bytes
        );
        let used = region.change();
        let heap_bytes = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(
            heap_bytes < MAX_HEAP_BYTES,
            "{heap_bytes} bytes of heap in use"
        );
    }
});

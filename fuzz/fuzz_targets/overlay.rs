//! Fuzzes the HEAD gossip, Plumtree and overlay state machines of one bot with arbitrary messages
//! from members.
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
use interbot::protocol::broadcast::{
    Envelope, MessageId, Plumtree, PlumtreeAction, PlumtreeMessage,
};
use interbot::protocol::heads::{Epoch, HeadAction, HeadMessage, HeadVersion, Heads};
use interbot::protocol::overlay::{Overlay, OverlayAction, OverlayMessage, Topology};
use interbot::{BotId, CommunityId, Identity, Instant, LinkId, Now, OverlayConfig, UnixMillis};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const MEMBERS: usize = 40;
/// Limit on heap usage.
const MOST: usize = 8 << 20;
/// Wall-clock time at the start of a run, in Unix milliseconds.
const WALL: u64 = 1_760_000_000_000;

/// A crypto provider that accepts a signature if its first byte is even, so that the fuzzer reaches
/// both outcomes of verification.
#[derive(Debug)]
struct Believer;

/// A signer whose signatures are all zeros.
struct Scribble;

impl Signer for Scribble {
    fn sign(&self, _: &[u8]) -> [u8; 64] {
        [0; 64]
    }
}

impl CryptoProvider for Believer {
    fn ephemeral(&self, secret: zeroize::Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }
    fn signer(&self, _: &[u8; 32]) -> Box<dyn Signer> {
        Box::new(Scribble)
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

/// The three state machines under test, connected to each other as in a node.
struct Scene {
    now: Now,
    heads: Heads,
    spread: Plumtree,
    neighbours: Overlay,
    /// The index of the member at the other end of each open link.
    links: BTreeMap<LinkId, usize>,
    /// The highest HEAD version observed for each member.
    newest: BTreeMap<BotId, HeadVersion>,
    /// Ids of the messages that have been broadcast.
    live: BTreeSet<MessageId>,
    /// Bytes sent during the current step.
    said: usize,
}

impl Scene {
    /// Executes all pending actions, then checks the HEAD versions and the deadlines.
    fn work(&mut self) {
        let mut out = BytesMut::new();
        while let Some(action) = self.heads.poll() {
            match action {
                HeadAction::HasMessages(id) => {
                    while let Some(message) = self.heads.next_message(id) {
                        message.encode(&mut out);
                        assert_eq!(
                            HeadMessage::decode(&out.clone().freeze()),
                            Ok(message),
                            "sent message does not round-trip"
                        );
                        self.said += out.split().len();
                    }
                }
                HeadAction::Persist { write, .. } => self.heads.handle_persisted(self.now, write),
                HeadAction::Notify(_) | HeadAction::DigestMismatch(_) => {}
            }
        }
        loop {
            if let Some(action) = self.spread.poll() {
                match action {
                    PlumtreeAction::Forward { bytes, .. } => self.said += bytes.len(),
                    PlumtreeAction::Send { message, .. } => {
                        message.encode(&mut out);
                        assert_eq!(
                            PlumtreeMessage::decode(&out),
                            Ok(message),
                            "sent message does not round-trip"
                        );
                        self.said += out.split().len();
                    }
                    PlumtreeAction::ModeChanged { link: id, is_eager } => {
                        self.neighbours.handle_mode_changed(id, is_eager)
                    }
                    PlumtreeAction::BacklogAnnounced {
                        link: id,
                        has_missing: has_news,
                    } => {
                        self.neighbours
                            .handle_backlog_announced(self.now.instant, id, has_news);
                    }
                    PlumtreeAction::SoleSource { link: id } => {
                        self.neighbours.handle_sole_source(self.now.instant, id);
                    }
                    PlumtreeAction::Withholding {
                        link: id,
                        offences: times,
                    } => {
                        self.neighbours
                            .handle_withholding(self.now.instant, id, times);
                    }
                }
            } else if let Some(action) = self.neighbours.poll() {
                match action {
                    OverlayAction::Send { message, .. } => {
                        message.encode(&mut out);
                        assert_eq!(
                            OverlayMessage::decode(&out),
                            Ok(message),
                            "sent message does not round-trip"
                        );
                        self.said += out.split().len();
                    }
                    OverlayAction::Close { link: id, .. } => self.down(id),
                    OverlayAction::Dial { peer, .. } => {
                        self.neighbours.handle_dial_failed(self.now.instant, peer)
                    }
                    OverlayAction::SetEager { link: id, is_eager } => {
                        self.spread.set_eager(self.now.instant, id, is_eager);
                    }
                    OverlayAction::Persist { .. } | OverlayAction::DialSilent { .. } => {}
                }
            } else {
                break;
            }
        }
        for seen in self.heads.iter() {
            let before = self.newest.insert(seen.head.author(), seen.head.version());
            assert!(
                before <= Some(seen.head.version()),
                "HEAD version decreased"
            );
        }
        let deadlines = [
            Some(self.neighbours.wake_at()),
            self.heads.wake_at(),
            self.spread.wake_at(),
        ]
        .into_iter()
        .flatten();
        assert!(
            deadlines.min() > Some(self.now.instant),
            "deadline is not in the future"
        );
    }

    /// Closes a link in all three state machines, if it is open.
    fn down(&mut self, id: LinkId) {
        if self.links.remove(&id).is_some() {
            self.heads.handle_link_down(self.now, id);
            self.spread.handle_link_down(self.now.instant, id);
            self.neighbours.handle_link_down(self.now.instant, id);
        }
    }

    /// Broadcasts a new message, or reports a duplicate to Plumtree. `from` is `None` for the bot's
    /// own messages.
    fn spread(&mut self, from: Option<LinkId>, name: MessageId, bytes: &Bytes) {
        if self.live.insert(name) {
            self.spread.broadcast(self.now.instant, from, name, bytes);
            self.neighbours
                .handle_broadcast(self.now.instant, from.is_none());
        } else if let Some(from) = from {
            self.spread.handle_duplicate(self.now.instant, from, name);
        }
    }

    /// Decodes a message and passes it to the state machine that handles its kind.
    fn hear(&mut self, id: LinkId, bytes: &Bytes) {
        let mut out = BytesMut::new();
        if let Ok(message) = HeadMessage::decode(bytes) {
            message.encode(&mut out);
            let _ = self.heads.handle_message(self.now, id, message);
        } else if let Ok(message) = PlumtreeMessage::decode(bytes) {
            message.encode(&mut out);
            self.spread.handle_message(self.now.instant, id, message);
        } else if let Ok(message) = OverlayMessage::decode(bytes) {
            message.encode(&mut out);
            let beat = if let OverlayMessage::Position(place) = &message {
                Some(place.heartbeat)
            } else {
                None
            };
            if beat.is_none_or(|beat| beat.verify(&community(), &Believer)) {
                self.neighbours
                    .handle_message(self.now.instant, id, message);
            } else {
                self.down(id);
            }
        } else if let Ok(letter) = Envelope::decode(bytes) {
            out.extend_from_slice(letter.message());
            self.spread(Some(id), letter.message_id(), bytes);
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
        wall: UnixMillis(WALL),
    };
    let region = Region::new(ALLOCATOR);
    let mut heads = Heads::new(
        Arc::new(Believer),
        &identity,
        community(),
        [1; 32],
        now,
        None,
    );
    heads.set_members(now, Epoch::default(), ids.as_slice().into());
    let config = OverlayConfig::new(Topology::Hub, Some("here:1".into()), 4);
    let mut neighbours = Overlay::new(identity.id(), config, [2; 32], now.instant);
    neighbours.set_members(now.instant, Arc::new(ids.iter().copied().collect()));
    let (links, newest, live) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
    let mut scene = Scene {
        now,
        heads,
        spread: Plumtree::default(),
        neighbours,
        links,
        newest,
        live,
        said: 0,
    };
    let mut rest = input;
    while let Some((&[what, high, low], after)) = rest.split_first_chunk() {
        let number = usize::from(u16::from_be_bytes([high, low]));
        let id = LinkId(u64::from(what / 8));
        rest = after;
        scene.said = 0;
        // The allowance for output. Steps without a message set a nominal value.
        let mut heard = 0;
        match what % 8 {
            0..=4 if scene.links.contains_key(&id) => {
                let (message, after) = rest.split_at(number.min(rest.len()));
                rest = after;
                heard = message.len();
                scene.hear(id, &Bytes::copy_from_slice(message));
            }
            5 => {
                let ms = (number as u64).pow(2);
                scene.now.instant = scene.now.instant + Duration::from_millis(ms);
                scene.now.wall.0 += ms;
                scene.heads.handle_timeout(scene.now);
                scene.spread.handle_timeout(scene.now.instant);
                scene.neighbours.handle_timeout(scene.now.instant);
                heard = 1 << 40;
            }
            6 if scene.links.contains_key(&id) => scene.down(id),
            7 => {
                let name = MessageId::from_signature(&[low; 64]);
                scene.spread(None, name, &Bytes::from(vec![low; number % 2_000]));
                heard = 1 << 40;
            }
            _ if !scene.links.contains_key(&id) => {
                let peer = ids[number % ids.len()];
                if peer == identity.id() {
                    continue;
                }
                scene.links.insert(id, number % ids.len());
                scene
                    .heads
                    .handle_link_up(scene.now, id, peer, high % 2 == 0);
                scene
                    .spread
                    .handle_link_up(scene.now.instant, id, Duration::from_millis(50));
                scene.neighbours.handle_link_up(
                    scene.now.instant,
                    id,
                    peer,
                    high % 2 == 0,
                    high % 4 == 0,
                );
                heard = 100_000;
            }
            _ => {}
        }
        scene.work();
        // Bound the amplification of one message across the up to 32 links.
        assert!(
            scene.said <= 32 * (64 * heard + 100_000),
            "sent {} bytes in response to {heard} bytes",
            scene.said
        );
        let used = region.change();
        let live = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(live < MOST, "{live} bytes of heap in use");
    }
});

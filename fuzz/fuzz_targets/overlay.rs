//! HEADs, live messages and neighbours: one bot, and members that say anything. A message has one
//! encoding, what is known of a member never gets older, answers and memory are bounded, and the
//! host can sleep.
//!
//! An input is a list of steps: a byte for who and what, two for a length or a time, and as many
//! bytes of a message.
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
const MOST: usize = 8 << 20;
const WALL: u64 = 1_760_000_000_000;

/// Believes every second signature, so that forged things come far.
#[derive(Debug)]
struct Believer;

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

struct Scene {
    now: Now,
    heads: Heads,
    spread: Plumtree,
    neighbours: Overlay,
    links: BTreeMap<LinkId, usize>,
    newest: BTreeMap<BotId, HeadVersion>,
    /// Live messages that were here.
    live: BTreeSet<MessageId>,
    said: usize,
}

impl Scene {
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
                            "others can read it"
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
                            "others can read it"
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
                            "others can read it"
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
                "what is known gets older"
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
            "the host would spin"
        );
    }

    fn down(&mut self, id: LinkId) {
        if self.links.remove(&id).is_some() {
            self.heads.handle_link_down(self.now, id);
            self.spread.handle_link_down(self.now.instant, id);
            self.neighbours.handle_link_down(self.now.instant, id);
        }
    }

    /// Spreads a live message, unless it was here before.
    fn spread(&mut self, from: Option<LinkId>, name: MessageId, bytes: &Bytes) {
        if self.live.insert(name) {
            self.spread.broadcast(self.now.instant, from, name, bytes);
            self.neighbours
                .handle_broadcast(self.now.instant, from.is_none());
        } else if let Some(from) = from {
            self.spread.handle_duplicate(self.now.instant, from, name);
        }
    }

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
        assert_eq!(out, bytes, "one encoding");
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
        // What one message brings on all of up to 32 links.
        assert!(
            scene.said <= 32 * (64 * heard + 100_000),
            "{} bytes for {heard}",
            scene.said
        );
        let used = region.change();
        let live = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(live < MOST, "{live} bytes are in memory");
    }
});

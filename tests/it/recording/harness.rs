//! A test harness that runs one node, with a flight recorder attached, against test-controlled
//! peers that have real keys.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use interbot::crypto::RustCrypto;
use interbot::protocol::broadcast::{DeliveryCursors, PostCounter, PostSequencer};
use interbot::protocol::link::{
    ChallengeCache, HandshakeConfig, Link, LinkKind, LinkStep, LinkTimeouts, PeerParams,
};
use interbot::recording::Recorder;
use interbot::{
    Action, BotId, ChannelBinding, CloseCode, CommunityId, Config, Identity, Instant, LinkId, Node,
    Output, Post, StorageItem,
};
use sha2::{Digest, Sha256};

pub(crate) const COMMUNITY: &str = "recorded";
/// A channel binding that stands in for a TLS exporter value.
pub(crate) const TLS: ChannelBinding =
    ChannelBinding::TlsExporter(*b"thirty-two bytes exported by TLS");

/// Derives a test key seed from a label. The seed looks random, so a test can search a flight
/// recording for leaked copies without false matches.
pub(crate) fn seed(of: &str) -> [u8; 32] {
    Sha256::digest(of).into()
}

pub(crate) fn identity(bot: u8) -> Identity {
    Identity::from_seed(seed(&format!("bot {bot}")))
}

pub(crate) fn id(bot: u8) -> BotId {
    identity(bot).id()
}

/// An in-memory file. Clones share its contents.
#[derive(Clone, Default)]
pub(crate) struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl MemoryFile {
    pub(crate) fn bytes(&self) -> Vec<u8> {
        self.0.lock().expect("the lock is not poisoned").clone()
    }
}

impl Write for MemoryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .lock()
            .expect("the lock is not poisoned")
            .write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a node configuration for a test community of bots 1 to 4, the flight recorder attached
/// to it, and the in-memory file that the recorder writes.
pub(crate) fn config() -> (Config, MemoryFile, Recorder) {
    let (mut config, file) = (
        Config::new(
            CommunityId::from_name(COMMUNITY),
            (1..=4).map(id),
            interbot::UnixMillis(1_700_000_000_000),
        ),
        MemoryFile::default(),
    );
    let recorder = Recorder::new(file.clone());
    config.monitors.push(Arc::new(recorder.clone()));
    (config, file, recorder)
}

fn handshake_config(bot: u8) -> Arc<HandshakeConfig> {
    let community = CommunityId::from_name(COMMUNITY);
    Arc::new(
        HandshakeConfig::new(
            Arc::new(RustCrypto),
            &identity(bot),
            community,
            false,
            PeerParams::default(),
        )
        .expect("empty credentials fit"),
    )
}

pub(crate) struct ScriptedPeer {
    pub(crate) link: Link,
    pub(crate) id: LinkId,
}

/// A test harness that acts as the host of one node and connects it to test-controlled peers.
pub(crate) struct Harness {
    pub(crate) node: Node,
    pub(crate) peers: Vec<ScriptedPeer>,
    pub(crate) now: Instant,
    pub(crate) binding: ChannelBinding,
    /// `true` if the test harness acknowledges the bytes that the node sends, by calling
    /// `handle_written`.
    pub(crate) reports_writes: bool,
    /// The stored state of the node.
    pub(crate) disk: BTreeMap<Bytes, StorageItem>,
    link_count: u64,
}

impl Harness {
    pub(crate) fn new(node: Node, now: Instant) -> Self {
        Self {
            node,
            peers: Vec::new(),
            now,
            binding: ChannelBinding::None,
            reports_writes: true,
            disk: BTreeMap::new(),
            link_count: 0,
        }
    }

    fn link_seed(&mut self) -> [u8; 32] {
        self.link_count += 1;
        seed(&format!("peer {}", self.link_count))
    }

    /// Connects a new test-controlled peer, which has the identity of `bot`, to the node under
    /// test.
    pub(crate) fn connect_from(&mut self, bot: u8) {
        let seed = self.link_seed();
        let Ok(index) = self.node.handle_accepted(self.now, self.binding) else {
            return;
        };
        let (expect, challenges) = (id(1), &mut ChallengeCache::default());
        let link = Link::dial(
            handshake_config(bot),
            self.now,
            seed,
            self.binding,
            LinkKind::Member,
            expect,
            challenges,
            LinkTimeouts::default(),
        );
        self.peers.push(ScriptedPeer { link, id: index });
    }

    /// Executes the node's pending actions and returns their number.
    pub(crate) fn drain(&mut self) -> usize {
        let mut outputs = 0;
        while let Output::Do(action) = self.node.poll() {
            outputs += 1;
            match action {
                Action::Send { link, bytes } => {
                    if self.reports_writes {
                        self.node.handle_written(self.now, link, bytes.len());
                    }
                    if let Some(peer) = self.peers.iter_mut().find(|peer| peer.id == link) {
                        receive(peer, self.now, &bytes);
                    }
                }
                Action::Dial { link, peer, .. } => match (1..=4).find(|bot| id(*bot) == peer) {
                    Some(bot) if bot != 4 => {
                        let seed = self.link_seed();
                        let remote_link = Link::accept(
                            handshake_config(bot),
                            self.now,
                            seed,
                            self.binding,
                            LinkTimeouts::default(),
                        );
                        self.peers.push(ScriptedPeer {
                            link: remote_link,
                            id: link,
                        });
                        self.node.handle_dialled(self.now, link, self.binding);
                    }
                    // Bot 4 is unreachable.
                    _ => self.node.handle_disconnected(self.now, link),
                },
                Action::CloseLink { link } => self.peers.retain(|peer| peer.id != link),
                Action::Persist { id, item } => {
                    self.disk.insert(item.key.clone(), item);
                    self.node.handle_persisted(self.now, id);
                }
                Action::PauseReading { .. }
                | Action::ResumeReading { .. }
                | Action::Load { .. } => {}
                Action::Notify(_) => {}
                Action::Respond { .. } | Action::Deliver { .. } | Action::Stopped => {}
            }
        }
        outputs
    }

    /// Passes bytes between the node and its peers, at most `chunk` bytes at a time, until all are
    /// idle.
    pub(crate) fn exchange(&mut self, chunk: usize) {
        loop {
            let mut quiet = self.drain() == 0;
            for index in 0..self.peers.len() {
                let Some(peer) = self.peers.get_mut(index) else {
                    continue;
                };
                let (link, bytes) = (peer.id, peer.link.take_output());
                for chunk in bytes.chunks(chunk) {
                    quiet = false;
                    // If the output queue is full, drain it and pass the same bytes again.
                    while self.node.handle_bytes(self.now, link, chunk).is_err() {
                        self.drain();
                    }
                }
            }
            if quiet {
                return;
            }
        }
    }

    pub(crate) fn wait(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
        self.node.handle_timeout(self.now);
    }

    /// Sends a message to the node under test from the first peer that the test has connected.
    pub(crate) fn send(&mut self, message: &[u8]) {
        if let Some(peer) = self.peers.first_mut() {
            let _ = peer.link.send(self.now, message);
        }
    }
}

fn receive(peer: &mut ScriptedPeer, now: Instant, mut bytes: &[u8]) {
    loop {
        match peer.link.step(now, &mut bytes) {
            LinkStep::NeedMore => return,
            LinkStep::ConnectReceived => {
                let _ = peer.link.send_connect_ack();
            }
            LinkStep::PeerAuthenticated => peer.link.admit(now),
            LinkStep::Closed(_) => peer.link.close(now, CloseCode::GoingAway, Duration::ZERO),
            LinkStep::Open | LinkStep::Message(_) => {}
        }
    }
}

pub(crate) fn author(bot: u8, next: u64) -> PostSequencer {
    let counter = PostCounter {
        incarnation: 7,
        next_seq: next,
    };
    let (community, members) = (CommunityId::from_name(COMMUNITY), Arc::default());
    PostSequencer::new(
        Arc::new(RustCrypto),
        &identity(bot),
        community,
        members,
        counter,
        DeliveryCursors::default(),
    )
}

pub(crate) fn message(post: &Post) -> Vec<u8> {
    post.message().to_vec()
}

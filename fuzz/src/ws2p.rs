//! The harness shared by the fuzz targets for versions 1 and 2 of WS2P, Duniter's peer-to-peer
//! protocol.

use std::sync::Arc;

use interbot::{Identity, Instant, LinkId};
use interbot_ws2p::{BlockSource, Blockstamp, Query, Ws2p, Ws2pAction, Ws2pConfig, Ws2pEvent};

use crate::crypto::AcceptAllCrypto;

/// A byte pattern in the fuzz input that is replaced by the node's random handshake challenge,
/// which the fuzzer cannot guess.
pub const CHALLENGE_PLACEHOLDER: [u8; 32] = [0xcc; 32];
/// Byte offset of the random challenge in a plaintext WS2P version 2 CONNECT message, after the
/// version, currency, node id, public key and message type.
const CHALLENGE_OFFSET: usize = 4 + 10 + 4 + 37 + 4;

/// A stub Duniter blockchain with a single block, from which the fuzzed node serves block requests.
struct OneBlock;

impl BlockSource for OneBlock {
    fn current(&self) -> Option<u64> {
        Some(0)
    }

    fn block(&self, number: u64) -> Option<&str> {
        (number == 0).then_some("{}")
    }

    fn stamp(&self, number: u64) -> Option<Blockstamp> {
        (number == 0).then(Blockstamp::before_genesis)
    }
}

/// The fuzz harness: a WS2P node with one inbound connection, from a peer that the fuzzer controls.
#[derive(Debug)]
pub struct Harness {
    /// The WS2P node that is being fuzzed.
    pub node: Ws2p,
    /// The current virtual time of the fuzz run.
    pub now: Instant,
    /// The id of the current connection between the node and the peer that the fuzzer controls.
    pub link: LinkId,
    /// The latest handshake challenge that the node has sent. Used only in WS2P version 2.
    pub challenge: [u8; 32],
    is_v2: bool,
}

impl Harness {
    /// Creates a WS2P node and connects the fuzzer's peer to it, using protocol version 2 if
    /// `config` enables it.
    #[must_use]
    pub fn new(config: Ws2pConfig) -> Self {
        let (now, is_v2) = (Instant::from_millis(1), config.v2.is_some());
        let mut node = Ws2p::new(
            Arc::new(AcceptAllCrypto),
            &Identity::from_seed([1; 32]),
            config,
            [2; 32],
            now,
        );
        node.set_current(now, Blockstamp::before_genesis());
        let mut harness = Self {
            node,
            now,
            link: LinkId(0),
            challenge: CHALLENGE_PLACEHOLDER,
            is_v2,
        };
        harness.connect();
        harness
    }

    fn connect(&mut self) {
        let accept = if self.is_v2 {
            Ws2p::handle_accepted_v2
        } else {
            Ws2p::handle_accepted
        };
        self.link = accept(&mut self.node, self.now).expect("handshake limit is not reached");
        self.drain();
    }

    /// Executes all pending actions of the WS2P node, and reconnects the fuzzer's peer if its
    /// connection has closed.
    ///
    /// # Panics
    ///
    /// Panics if the node sends on a closed link, sends a frame of the wrong version or invalid
    /// JSON, reports a disconnection twice, or has a deadline that is not in the future.
    pub fn drain(&mut self) {
        let mut is_disconnected = false;
        while let Some(action) = self.node.poll() {
            match action {
                Ws2pAction::Dial { link, .. } => self.node.handle_disconnected(self.now, link),
                Ws2pAction::Send { link, text } => {
                    assert!(!self.is_v2, "text frame on a version 2 link");
                    assert!(
                        !is_disconnected || link != self.link,
                        "frame sent on a closed link"
                    );
                    serde_json::from_str::<serde_json::Value>(&text)
                        .expect("sent frame is valid JSON");
                }
                Ws2pAction::SendBinary { link, bytes } => {
                    assert!(self.is_v2, "binary frame on a version 1 link");
                    assert!(
                        !is_disconnected || link != self.link,
                        "frame sent on a closed link"
                    );
                    let is_connect = bytes.starts_with(&[2])
                        && bytes.get(CHALLENGE_OFFSET - 4..CHALLENGE_OFFSET) == Some(&[0; 4]);
                    if let Some(challenge) = bytes
                        .get(CHALLENGE_OFFSET..)
                        .and_then(<[u8]>::first_chunk)
                        .filter(|_| is_connect)
                    {
                        self.challenge = *challenge;
                    }
                }
                Ws2pAction::HandleRequest {
                    link,
                    request,
                    query,
                    ..
                } => {
                    self.node
                        .reply_from_store(self.now, link, &request, query, &OneBlock);
                }
                Ws2pAction::Notify(Ws2pEvent::Connected { link, .. }) => {
                    let query = if self.is_v2 {
                        Query::Blocks { count: 9, from: 0 }
                    } else {
                        Query::Current
                    };
                    self.node.send_request(self.now, link, query);
                }
                Ws2pAction::Notify(Ws2pEvent::Document { link, document }) => {
                    match document.hash()[0] % 2 {
                        0 => self.node.publish(self.now, &document),
                        _ => self.node.reject_document(self.now, link, &document),
                    }
                }
                Ws2pAction::Notify(Ws2pEvent::Disconnected { link, .. }) if link == self.link => {
                    assert!(!is_disconnected, "link was disconnected twice");
                    is_disconnected = true;
                }
                Ws2pAction::Close { .. } | Ws2pAction::Notify(_) => {}
            }
        }
        assert!(
            self.node.wake_at() > self.now,
            "deadline is not in the future"
        );
        if is_disconnected {
            self.connect();
        }
    }
}

//! A node of Duniter's protocol and a peer that says anything: what both versions have in common.

use std::sync::Arc;

use interbot::{Identity, Instant, LinkId};
use interbot_ws2p::{BlockSource, Blockstamp, Query, Ws2p, Ws2pAction, Ws2pConfig, Ws2pEvent};

use crate::crypto::Believing;

/// Stands in an input for the node's challenge, which nobody could guess.
pub const MARK: [u8; 32] = [0xcc; 32];
/// Where a CONNECT in clear has its challenge: after the version, the currency, the node, its key and the type.
const CHALLENGE: usize = 4 + 10 + 4 + 37 + 4;

/// A store of one block.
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

/// The node and the link that the peer has with it.
#[derive(Debug)]
pub struct Scene {
    /// The node.
    pub node: Ws2p,
    /// Its clock.
    pub now: Instant,
    /// The peer's newest link.
    pub link: LinkId,
    /// The node's newest challenge, in version 2.
    pub challenge: [u8; 32],
    is_v2: bool,
}

impl Scene {
    /// A node with one peer; both speak version 2 if the configuration has it.
    #[must_use]
    pub fn new(config: Ws2pConfig) -> Self {
        let (now, is_v2) = (Instant::from_millis(1), config.v2.is_some());
        let mut node = Ws2p::new(
            Arc::new(Believing),
            &Identity::from_seed([1; 32]),
            config,
            [2; 32],
            now,
        );
        node.set_current(now, Blockstamp::before_genesis());
        let mut scene = Self {
            node,
            now,
            link: LinkId(0),
            challenge: MARK,
            is_v2,
        };
        scene.connect();
        scene
    }

    fn connect(&mut self) {
        let accept = if self.is_v2 {
            Ws2p::handle_accepted_v2
        } else {
            Ws2p::handle_accepted
        };
        self.link = accept(&mut self.node, self.now).expect("there is room for one");
        self.work();
    }

    /// Does what the node asks; a peer that is closed comes again.
    pub fn work(&mut self) {
        let mut has_ended = false;
        while let Some(action) = self.node.poll() {
            match action {
                Ws2pAction::Dial { link, .. } => self.node.handle_disconnected(self.now, link),
                Ws2pAction::Send { link, text } => {
                    assert!(!self.is_v2, "nobody speaks version 1");
                    assert!(
                        !has_ended || link != self.link,
                        "nothing goes to a link that is closed"
                    );
                    serde_json::from_str::<serde_json::Value>(&text).expect("what is sent is JSON");
                }
                Ws2pAction::SendBinary { link, bytes } => {
                    assert!(self.is_v2, "nobody speaks version 2");
                    assert!(
                        !has_ended || link != self.link,
                        "nothing goes to a link that is closed"
                    );
                    let is_connect = bytes.starts_with(&[2])
                        && bytes.get(CHALLENGE - 4..CHALLENGE) == Some(&[0; 4]);
                    if let Some(challenge) = bytes
                        .get(CHALLENGE..)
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
                    assert!(!has_ended, "a link ends once");
                    has_ended = true;
                }
                Ws2pAction::Close { .. } | Ws2pAction::Notify(_) => {}
            }
        }
        assert!(self.node.wake_at() > self.now, "the host would spin");
        if has_ended {
            self.connect();
        }
    }
}

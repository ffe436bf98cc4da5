//! Tests of version 2.

mod hostile;
mod links;
mod tables;
mod vectors;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use interbot::crypto::RustCrypto;
use interbot::internal::crypto::sha256;
use interbot::{Instant, LinkId};
use interbot_testkit::vectors::{committed, hex, unhex};

use super::message::{Connect, Envelope, OkMessage, Payload, VERSION};
use super::*;
use crate::tests::net::Ws2pNetwork;
use crate::tests::queries::MemoryChain;
use crate::tests::{
    ScriptedPeer, actions, config, disconnect_reasons, events, new_node, secs, stamp,
};
use crate::*;

/// Returns the version 2 URL of a node in a [`Ws2pNetwork`].
fn url(node: usize) -> String {
    Ws2pNetwork::url(node) + "/v2"
}

/// Returns a configuration with version 2 enabled, for a node in a [`Ws2pNetwork`].
pub(crate) fn v2_config(node: usize) -> Ws2pConfig {
    let endpoint = format!("WS2P V2 WS 0x6 n{node}.example 80 v2")
        .parse()
        .unwrap();
    Ws2pConfig {
        v2: Some(V2Config {
            endpoints: vec![endpoint],
            accept_plaintext: true,
            ..V2Config::default()
        }),
        ..config(node as u32)
    }
}

fn network(configs: Vec<Ws2pConfig>) -> Ws2pNetwork {
    Ws2pNetwork::new(
        configs
            .into_iter()
            .enumerate()
            .map(|(index, config)| new_node(&(index + 1).to_string(), config))
            .collect(),
    )
}

/// Returns a test blockchain of `count` validly signed blocks. Blockchains built with different
/// `branch` values share no block, so they simulate forks.
pub(crate) fn chain(count: u64, branch: &str) -> MemoryChain {
    let mut previous = [0; 32];
    let blocks = (0..count).map(|number| {
        let block = block(number, branch, previous);
        previous = Document::from_json(DocumentKind::Block, &block, "g1", &RustCrypto)
            .unwrap()
            .stamp()
            .hash;
        block
    });
    MemoryChain(blocks.collect())
}

/// Returns a signed Duniter block for tests. `branch` goes into its `parameters` field, so that
/// different forks get different hashes.
pub(crate) fn block(number: u64, branch: &str, previous: [u8; 32]) -> String {
    let issuer = ScriptedPeer::new("9");
    let hex_hash = |hash| Blockstamp { number: 0, hash }.to_string().split_off(2);
    let key = issuer.key().to_string();
    let mut block = serde_json::json!({
        "version": 10, "currency": "g1", "number": number, "powMin": 1, "time": 1,
        "medianTime": 1, "dividend": null, "unitbase": 0, "issuer": key, "issuersFrame": 1,
        "issuersFrameVar": 0, "issuersCount": 1, "previousHash": hex_hash(previous),
        "previousIssuer": key, "parameters": branch, "membersCount": 1, "identities": [],
        "joiners": [], "actives": [], "leavers": [], "revoked": [], "excluded": [],
        "certifications": [], "transactions": [], "nonce": 1,
    });
    let inner = hex_hash(crate::block::content_hash(block.as_object().unwrap()).unwrap());
    let text = format!("InnerHash: {inner}\nNonce: 1\n");
    let signature = issuer.sign(&text);
    block["hash"] = hex_hash(sha256(&[text.as_bytes(), signature.as_bytes(), b"\n"])).into();
    block["inner_hash"] = inner.into();
    block["signature"] = signature.into();
    block.to_string()
}

/// A fake unencrypted WS2P version 2 peer, whose messages the test builds by hand.
struct ScriptedV2Peer(ScriptedPeer);

impl ScriptedV2Peer {
    fn new(name: &str) -> Self {
        Self(ScriptedPeer::new(name))
    }

    fn envelope(&self, payload: Payload) -> Envelope {
        let (currency_name, issuer_pubkey) = ("g1".into(), self.0.key().into());
        Envelope {
            version: VERSION,
            currency_name,
            issuer_node_id: 7,
            issuer_pubkey,
            payload,
        }
    }

    fn send(&self, node: &mut Ws2p, second: u64, link: LinkId, payload: Payload) {
        let bytes = self
            .envelope(payload)
            .encode_signed(self.0.signing_context().signer);
        node.handle_binary(secs(second), link, &bytes);
    }

    /// Connects this scripted test peer to the node under test, and runs the handshake. The link is
    /// then established unless the node rejected the peer.
    fn handshake(&self, node: &mut Ws2p, second: u64, connect: Connect) -> LinkId {
        let link = node.handle_accepted_v2(secs(second)).unwrap();
        assert_eq!(actions(node), [], "the responder must not send first");
        self.send(node, second, link, Payload::Connect(connect));
        for payload in sent_payloads(node) {
            if let Payload::Connect(connect) = payload {
                self.send(node, second, link, Payload::Ack(connect.challenge));
                self.send(node, second, link, Payload::Ok(OkMessage::default()));
            }
        }
        link
    }
}

fn connect(flags: u8) -> Connect {
    let flags_queries = if flags == 0 { vec![] } else { vec![flags] };
    Connect {
        challenge: [5; 32],
        api_features: [7, 0, 0, 0],
        flags_queries,
        peer_card: None,
        chunkstamp: None,
    }
}

/// Drains the actions of the node under test, and returns the payloads of the unencrypted messages
/// that it sent.
fn sent_payloads(node: &mut Ws2p) -> Vec<Payload> {
    let select = |action| {
        if let Ws2pAction::SendBinary { bytes, .. } = action {
            Some(bytes)
        } else {
            None
        }
    };
    let frames = actions(node).into_iter().filter_map(select);
    frames
        .map(|bytes| {
            Envelope::decode_signed(&bytes, &RustCrypto)
                .unwrap()
                .payload
        })
        .collect()
}

/// Returns a node with one established plaintext link.
fn connected_node() -> (Ws2p, ScriptedV2Peer, LinkId) {
    let (mut node, peer) = (new_node("1", v2_config(0)), ScriptedV2Peer::new("2"));
    let link = peer.handshake(&mut node, 0, connect(0));
    assert_eq!(node.connected().count(), 1);
    actions(&mut node);
    (node, peer, link)
}

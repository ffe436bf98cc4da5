mod hostile;
mod links;
mod tables;
mod vectors;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use super::message::{Accepted, Connect, Envelope, Payload, VERSION};
use super::*;
use crate::tests::net::Ws2pNet;
use crate::tests::queries::Blocks;
use crate::tests::{Ws2pPuppet, actions, config, ended, events, machine, secs, stamp};
use crate::*;
use interbot::Instant;
use interbot::LinkId;
use interbot::crypto::{Pure, sha256};
use interbot_testkit::vectors::{committed, hex, unhex};

/// Node `n` of a [`Ws2pNet`] speaks version 2 at this address.
fn url(node: usize) -> String {
    Ws2pNet::url(node) + "/v2"
}

/// A node that speaks version 2, as number `n` of a [`Ws2pNet`].
fn newer(node: usize) -> Ws2pConfig {
    let endpoint = format!("WS2P V2 WS 0x6 n{node}.example 80 v2")
        .parse()
        .unwrap();
    Ws2pConfig {
        v2: Some(V2Config {
            endpoints: vec![endpoint],
            takes_clear: true,
            ..V2Config::default()
        }),
        ..config(node as u32)
    }
}

fn net(configs: Vec<Ws2pConfig>) -> Ws2pNet {
    Ws2pNet::new(
        configs
            .into_iter()
            .enumerate()
            .map(|(at, config)| machine(&(at + 1).to_string(), config))
            .collect(),
    )
}

/// Genuine blocks that follow from one another. Branches differ from their first block on.
fn chain(count: u64, branch: &str) -> Blocks {
    let mut previous = [0; 32];
    let blocks = (0..count).map(|number| {
        let block = block(number, branch, previous);
        previous = Document::from_json(DocumentKind::Block, &block, "g1", &Pure)
            .unwrap()
            .stamp()
            .hash;
        block
    });
    Blocks(blocks.collect())
}

/// A block with its content, which has a parameter for its branch.
fn block(number: u64, branch: &str, previous: [u8; 32]) -> String {
    let (issuer, word) = (Ws2pPuppet::new("9"), |hash| {
        Blockstamp { number: 0, hash }.to_string().split_off(2)
    });
    let key = issuer.key().to_string();
    let mut block = serde_json::json!({
        "version": 10, "currency": "g1", "number": number, "powMin": 1, "time": 1, "medianTime": 1, "dividend": null,
        "unitbase": 0, "issuer": key, "issuersFrame": 1, "issuersFrameVar": 0, "issuersCount": 1,
        "previousHash": word(previous), "previousIssuer": key, "parameters": branch, "membersCount": 1, "identities": [],
        "joiners": [], "actives": [], "leavers": [], "revoked": [], "excluded": [], "certifications": [],
        "transactions": [], "nonce": 1,
    });
    let inner = word(crate::block::content_hash(block.as_object().unwrap()).unwrap());
    let text = format!("InnerHash: {inner}\nNonce: 1\n");
    let signature = issuer.sign(&text);
    block["hash"] = word(sha256(&[text.as_bytes(), signature.as_bytes(), b"\n"])).into();
    (block["inner_hash"], block["signature"]) = (inner.into(), signature.into());
    block.to_string()
}

/// A peer that says by hand what it says, in clear.
struct Speaker(Ws2pPuppet);

impl Speaker {
    fn new(name: &str) -> Self {
        Self(Ws2pPuppet::new(name))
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

    fn say(&self, node: &mut Ws2p, at: u64, link: LinkId, payload: Payload) {
        let bytes = self.envelope(payload).to_signed(self.0.me().signer);
        node.handle_binary(secs(at), link, &bytes);
    }

    /// Comes and shakes hands; the link is connected unless it is refused.
    fn come(&self, node: &mut Ws2p, at: u64, connect: Connect) -> LinkId {
        let link = node.handle_accepted_v2(secs(at)).unwrap();
        assert_eq!(actions(node), [], "who is called waits");
        self.say(node, at, link, Payload::Connect(connect));
        for payload in said(node) {
            if let Payload::Connect(connect) = payload {
                self.say(node, at, link, Payload::Ack(connect.challenge));
                self.say(node, at, link, Payload::Ok(Accepted::default()));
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

/// What a node says in clear; nothing else may be left.
fn said(node: &mut Ws2p) -> Vec<Payload> {
    let only = |action| {
        if let Ws2pAction::SendBinary { bytes, .. } = action {
            Some(bytes)
        } else {
            None
        }
    };
    let all = actions(node).into_iter().filter_map(only);
    all.map(|bytes| Envelope::read_signed(&bytes, &Pure).unwrap().payload)
        .collect()
}

/// A node, and a peer that is connected in clear.
fn linked() -> (Ws2p, Speaker, LinkId) {
    let (mut node, peer) = (machine("1", newer(0)), Speaker::new("2"));
    let link = peer.come(&mut node, 0, connect(0));
    assert_eq!(node.connected().count(), 1);
    actions(&mut node);
    (node, peer, link)
}

//! Tests of WS2P version 1, and the test helpers that are shared with version 2.

mod access;
mod documents;
mod following;
mod handshakes;
mod heads;
mod hostile;
pub(super) mod net;
pub(super) mod queries;
mod stored_peers;
mod vectors;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use interbot::crypto::RustCrypto;
use interbot_testkit::vectors::{array, committed};
use serde_json::{Value, json};

use super::handshake::SigningContext;
use super::*;

/// Returns a test key pair: the one called `name` in Duniter's test suite, or else one derived from
/// the number in `name`.
pub(super) fn test_identity(name: &str) -> Identity {
    let keys = committed("signatures.json")["keys"].clone();
    let known = keys
        .as_array()
        .unwrap()
        .iter()
        .find(|key| key["name"] == name)
        .cloned();
    known.map_or_else(
        || Identity::from_seed([name.parse().unwrap(); 32]),
        |key| Identity::from_seed(array(key["seed"].as_str().unwrap())),
    )
}

pub(super) fn secs(secs: u64) -> Instant {
    Instant::from_millis(secs * 1_000)
}

pub(super) fn config(node: u32) -> Ws2pConfig {
    Ws2pConfig::new("g1", Ws2pId(node))
}

pub(super) fn new_node(name: &str, config: Ws2pConfig) -> Ws2p {
    let seed = [name.bytes().fold(7, u8::wrapping_add); 32];
    Ws2p::new(
        Arc::new(RustCrypto),
        &test_identity(name),
        config,
        seed,
        Instant::ZERO,
    )
}

pub(super) fn actions(node: &mut Ws2p) -> Vec<Ws2pAction> {
    core::iter::from_fn(|| node.poll()).collect()
}

pub(super) fn events(node: &mut Ws2p) -> Vec<Ws2pEvent> {
    let select = |action| {
        if let Ws2pAction::Notify(event) = action {
            Some(event)
        } else {
            None
        }
    };
    actions(node).into_iter().filter_map(select).collect()
}

pub(super) fn sent(node: &mut Ws2p) -> Vec<Value> {
    let select = |action| {
        if let Ws2pAction::Send { text, .. } = action {
            Some(text)
        } else {
            None
        }
    };
    actions(node)
        .into_iter()
        .filter_map(select)
        .map(|text| serde_json::from_str(&text).unwrap())
        .collect()
}

/// A fake WS2P version 1 peer, whose frames the test builds by hand.
pub(super) struct ScriptedPeer {
    pub(super) identity: Identity,
    signer: Box<dyn Signer>,
}

impl ScriptedPeer {
    pub(super) fn new(name: &str) -> Self {
        Self::with_identity(test_identity(name))
    }

    fn with_identity(identity: Identity) -> Self {
        Self {
            signer: identity.signer(&RustCrypto),
            identity,
        }
    }

    pub(super) fn key(&self) -> PubKey {
        PubKey::from_identity(&self.identity)
    }

    pub(super) fn sign(&self, text: &str) -> String {
        super::text::encode_signature(&self.signer.sign(text.as_bytes()))
    }

    pub(super) fn signing_context(&self) -> SigningContext<'_> {
        SigningContext {
            currency: "g1",
            key: self.key(),
            signer: &*self.signer,
            crypto: &RustCrypto,
        }
    }

    pub(super) fn connect(&self, keyword: &str, challenge: &str) -> String {
        let key = self.key();
        let signature = self.sign(&format!("WS2P:{keyword}:g1:{key}:{challenge}"));
        format!(
            r#"{{"auth":"{keyword}","pub":"{key}","challenge":"{challenge}","sig":"{signature}"}}"#
        )
    }

    /// Builds the scripted test peer's signed answer (ACK) to the handshake `challenge` of the node
    /// under test.
    pub(super) fn ack(&self, challenge: &str) -> String {
        let key = self.key();
        let signature = self.sign(&format!("WS2P:ACK:g1:{key}:{challenge}"));
        format!(r#"{{"auth":"ACK","pub":"{key}","sig":"{signature}"}}"#)
    }

    pub(super) fn ok(&self, challenge: &str) -> String {
        format!(
            r#"{{"auth":"OK","sig":"{}"}}"#,
            self.sign(&format!("WS2P:OK:g1:{}:{challenge}", self.key()))
        )
    }

    /// Connects this scripted test peer to the node under test, and runs the handshake. The link is
    /// then established unless the node rejected the peer.
    pub(super) fn handshake(&self, node: &mut Ws2p, now: Instant, keyword: &str) -> LinkId {
        let link = node.handle_accepted(now).unwrap();
        let hello = sent(node).pop().unwrap();
        node.handle_text(now, link, &self.connect(keyword, "mine"));
        node.handle_text(now, link, &self.ack(hello["challenge"].as_str().unwrap()));
        node.handle_text(now, link, &self.ok("mine"));
        link
    }

    /// Returns this peer's chain tip announcement (HEAD), signed in format versions 1 and 2.
    pub(super) fn head(&self, stamp: &str, step: u32) -> Value {
        let line = format!(
            "WS2POCA:HEAD:1:{}:{stamp}:0000abcd:duniter:1.8.7:1",
            self.key()
        );
        let line_v2 = format!("{}:20:19", line.replace("HEAD:1", "HEAD:2"));
        serde_json::json!({
            "message": line,
            "sig": self.sign(&line),
            "messageV2": line_v2,
            "sigV2": self.sign(&line_v2),
            "step": step,
        })
    }

    /// Adds the signature to a document. `lines` is its signed text after the currency.
    fn sign_document(&self, kind: &str, lines: &str, mut fields: Value) -> Value {
        let text = format!("Version: 10\nType: {kind}\nCurrency: g1\n{lines}");
        fields["sig"] = self.sign(&text).into();
        fields
    }

    /// Returns an identity document of this peer's key.
    fn pending_identity(&self, uid: &str) -> Value {
        let key = self.key().to_string();
        let stamp = stamp(5).to_string();
        let lines = format!("Issuer: {key}\nUniqueID: {uid}\nTimestamp: {stamp}\n");
        let fields = json!({ "pubkey": key, "uid": uid, "buid": stamp });
        self.sign_document("Identity", &lines, fields)
    }

    /// Returns a transaction with `outputs` outputs of 2,000 bytes, which is Duniter's limit.
    fn transaction(&self, outputs: usize, comment: &str) -> Value {
        let key = self.key().to_string();
        let stamp = stamp(5).to_string();
        let output = "x".repeat(2_000);
        let output_lines = format!("{output}\n").repeat(outputs);
        let lines = format!(
            "Blockstamp: {stamp}\nLocktime: 0\nIssuers:\n{key}\nInputs:\nUnlocks:\n\
             Outputs:\n{output_lines}Comment: {comment}\n"
        );
        let fields = json!({
            "version": 10, "blockstamp": stamp, "locktime": 0, "issuers": [key], "inputs": [],
            "unlocks": [], "outputs": vec![output; outputs], "comment": comment,
        });

        let mut transaction = self.sign_document("Transaction", &lines, fields);
        transaction["signatures"] = json!([transaction["sig"].take()]);
        transaction
    }
}

pub(super) fn heads_frame(heads: &[Value]) -> String {
    format!(
        r#"{{"body":{{"name":"HEAD","heads":{}}}}}"#,
        Value::from(heads)
    )
}

/// Returns a block id (number and made-up hash) for the given blockchain height.
pub(super) fn stamp(number: u64) -> Blockstamp {
    Blockstamp {
        number,
        hash: interbot::internal::crypto::sha256(&[&number.to_be_bytes()]),
    }
}

pub(super) fn disconnect_reasons(node: &mut Ws2p) -> Vec<DisconnectReason> {
    let select = |event| {
        if let Ws2pEvent::Disconnected { reason, .. } = event {
            Some(reason)
        } else {
            None
        }
    };
    events(node).into_iter().filter_map(select).collect()
}

#[test]
fn conformance_table_cites_existing_tests() {
    interbot_testkit::citations::check("CONFORMANCE.md", &["src", "tests"]);
}

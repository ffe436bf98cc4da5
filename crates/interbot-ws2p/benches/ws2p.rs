//! Benchmarks the processing of 10,000 signed chain tip announcements (HEADs), in frames of 100.
//! The baseline is the cost of the two signature verifications that each announcement needs.
//!
//! Prints `ratio NAME VALUE` and `figure NAME VALUE` (microseconds) from interleaved rounds.

use std::hint::black_box;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use interbot::crypto::{CryptoProvider, RustCrypto, Signer};
use interbot::{Identity, Instant, LinkId};
use interbot_testkit::timing::{self, Case, take_turns};
use interbot_ws2p::{Blockstamp, PubKey, Ws2p, Ws2pAction, Ws2pConfig, Ws2pId};

const BUNDLES: u64 = 100;
const HEADS: usize = 100;

/// The key pair of a simulated Duniter node, which signs its chain tip announcements (HEADs).
struct Author(PubKey, Box<dyn Signer>);

impl Author {
    fn new(seed: u8) -> Self {
        let identity = Identity::from_seed([seed; 32]);
        Self(
            PubKey::from_identity(&identity),
            identity.signer(&RustCrypto),
        )
    }

    /// Signs `line` and returns the signature as bytes and as Base64.
    fn sign(&self, line: &str) -> ([u8; 64], String) {
        let signature = self.1.sign(line.as_bytes());
        (signature, STANDARD.encode(signature))
    }
}

/// The public key of a chain tip announcement (HEAD), and its two signed text lines with their
/// signatures.
type SignedLines = (PubKey, [(String, [u8; 64]); 2]);

/// Builds a benchmark input frame, in which each simulated node in `authors` announces block
/// `number` as its chain tip.
fn bundle(authors: &[Author], number: u64) -> (String, Vec<SignedLines>) {
    let stamp = Blockstamp {
        number,
        hash: [number as u8; 32],
    };
    let mut checks = Vec::new();
    let heads = authors.iter().map(|author| {
        let old = format!(
            "WS2POCAIC:HEAD:1:{}:{stamp}:c1c39a0a:duniter:1.8.7:1",
            author.0
        );
        let new = old.replace(":HEAD:1:", ":HEAD:2:") + ":20:19";
        let (sig, sig_v2) = (author.sign(&old), author.sign(&new));
        let json = format!(
            r#"{{"message":"{old}","sig":"{}","messageV2":"{new}","sigV2":"{}","step":2}}"#,
            sig.1, sig_v2.1
        );
        checks.push((author.0, [(old, sig.0), (new, sig_v2.0)]));
        json
    });
    let heads: Vec<String> = heads.collect();
    (
        format!(
            r#"{{"body":{{"name":"HEAD","heads":[{}]}}}}"#,
            heads.join(",")
        ),
        checks,
    )
}

/// Returns a node with one established inbound link.
fn connected_node() -> (Ws2p, LinkId) {
    let (peer, now) = (Author::new(200), Instant::ZERO);
    let config = Ws2pConfig::new("g1", Ws2pId(1));
    let mut node = Ws2p::new(
        Arc::new(RustCrypto),
        &Identity::from_seed([201; 32]),
        config,
        [1; 32],
        now,
    );
    let link = node
        .handle_accepted(now)
        .expect("no handshakes are pending");
    let Some(Ws2pAction::Send { text, .. }) = node.poll() else {
        panic!("expected a CONNECT frame")
    };
    let challenge = text
        .split_once(r#""challenge":""#)
        .and_then(|(_, rest)| rest.split_once('"'))
        .expect("CONNECT has a challenge")
        .0;
    let key = peer.0;
    let sign = |keyword: &str, challenge: &str| {
        peer.sign(&format!("WS2P:{keyword}:g1:{key}:{challenge}")).1
    };
    for message in [
        format!(
            r#"{{"auth":"CONNECT","pub":"{key}","challenge":"c","sig":"{}"}}"#,
            sign("CONNECT", "c")
        ),
        format!(
            r#"{{"auth":"ACK","pub":"{key}","sig":"{}"}}"#,
            sign("ACK", challenge)
        ),
        format!(r#"{{"auth":"OK","sig":"{}"}}"#, sign("OK", "c")),
    ] {
        node.handle_text(now, link, &message);
    }
    assert_eq!(node.connected().count(), 1);
    while node.poll().is_some() {}
    (node, link)
}

fn feed_frame(node: &mut Ws2p, now: u64, link: LinkId, text: &str) -> usize {
    // Advance far enough to refill the link's verification rate limit.
    node.handle_text(Instant::from_millis(now * 10_000), link, text);
    core::iter::from_fn(|| node.poll())
        .filter(|action| matches!(action, Ws2pAction::Notify(_)))
        .count()
}

fn main() {
    let authors: Vec<Author> = (0..HEADS).map(|seed| Author::new(seed as u8)).collect();
    let bundles: Vec<(String, Vec<SignedLines>)> = (1..=BUNDLES)
        .map(|number| bundle(&authors, number))
        .collect();
    let (mut node, mut link) = connected_node();
    let (mut other, other_link) = connected_node();
    assert_eq!(feed_frame(&mut other, 1, other_link, &bundles[0].0), HEADS);
    if timing::is_test() {
        return;
    }
    let (mut index, mut now, mut checked) = (0, 1, 0);
    let rounds = take_turns(vec![
        Case::new("new", || {
            if index == bundles.len() {
                (node, link) = connected_node();
                index = 0;
            }
            index += 1;
            assert_eq!(
                feed_frame(&mut node, index as u64, link, &bundles[index - 1].0),
                HEADS
            );
        }),
        Case::new("signatures", || {
            checked = (checked + 1) % bundles.len();
            for (key, lines) in &bundles[checked].1 {
                for (line, signature) in lines {
                    assert!(black_box(RustCrypto.verify(
                        key.as_bytes(),
                        line.as_bytes(),
                        signature
                    )));
                }
            }
        }),
        Case::new("known", || {
            now += 1;
            assert_eq!(feed_frame(&mut other, now, other_link, &bundles[0].0), 0);
        }),
    ]);
    println!(
        "ratio ws2p_head_vs_signatures {:.3}",
        rounds.ratio("new", "signatures")
    );
    println!(
        "figure ws2p_new_head_us {:.2}",
        rounds.micros("new") / HEADS as f64
    );
    println!(
        "figure ws2p_known_head_us {:.2}",
        rounds.micros("known") / HEADS as f64
    );
}

//! Tests that a flight recording contains neither secret keys nor post bodies.

use std::sync::{Arc, Mutex};

use interbot::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use interbot::{ChannelBinding, CommunityId, Instant, Node};
use zeroize::Zeroizing;

use super::harness::{COMMUNITY, Harness, TLS, author, config, id, identity, message, seed};

const BODIES: [&str; 2] = ["body of the inbound post", "body of the outbound post"];

/// A test crypto provider that remembers every secret that it receives or derives, so that a flight
/// recording can be searched for leaks.
#[derive(Clone, Debug, Default)]
struct Spy(Arc<Mutex<Vec<[u8; 32]>>>);

impl Spy {
    fn keep(&self, secret: &[u8; 32]) {
        self.0
            .lock()
            .expect("the lock is not poisoned")
            .push(*secret);
    }
}

impl CryptoProvider for Spy {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        self.keep(&secret);
        Box::new(SpyEphemeral(RustCrypto.ephemeral(secret), self.clone()))
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        self.keep(seed);
        RustCrypto.signer(seed)
    }

    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        RustCrypto.verify(key, message, signature)
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        self.keep(key);
        RustCrypto.aead(suite, key)
    }
}

struct SpyEphemeral(Box<dyn Ephemeral>, Spy);

impl Ephemeral for SpyEphemeral {
    fn public(&self) -> [u8; 32] {
        self.0.public()
    }

    fn agree(self: Box<Self>, peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        let shared = self.0.agree(peer)?;
        self.1.keep(&shared);
        Some(shared)
    }
}

/// Runs a test node with one inbound and one outbound link. Returns the node's flight recording,
/// and the secrets that must not appear in it.
fn run(binding: ChannelBinding) -> (Vec<u8>, Vec<[u8; 32]>) {
    let (spy, (mut config, file, _)) = (Spy::default(), config());
    config.crypto = Arc::new(spy.clone());
    let now = Instant::from_millis(1_000);
    let mut harness = Harness::new(Node::new(config, &identity(1), seed("node"), now), now);
    harness.binding = binding;
    harness.connect_from(2);
    harness
        .node
        .dial(now, id(3), "somewhere")
        .expect("the bot is a member");
    harness.exchange(4096);
    assert_eq!(
        harness
            .node
            .links()
            .filter(|link| link.open_since.is_some())
            .count(),
        2
    );
    harness.send(&message(&author(2, 1).sign(
        crate::POST_TIME,
        "",
        BODIES[0].as_bytes(),
    )));
    harness
        .node
        .publish(now, BODIES[1].as_bytes())
        .expect("publishing is not blocked");
    harness.exchange(100);
    assert_eq!(harness.node.stats().broadcast.posts, 1);
    // Trigger the hourly rekey.
    harness.wait(3_600_000);
    harness
        .node
        .publish(harness.now, BODIES[1].as_bytes())
        .expect("publishing is not blocked");
    harness.exchange(100);
    drop(harness);
    spy.keep(&seed("node"));
    spy.keep(CommunityId::from_name(COMMUNITY).as_bytes());
    if let ChannelBinding::TlsExporter(bytes) = binding {
        spy.keep(&bytes);
    }
    (
        file.bytes(),
        spy.0.lock().expect("the lock is not poisoned").clone(),
    )
}

fn contains(file: &[u8], needle: &[u8]) -> bool {
    file.windows(needle.len()).any(|window| window == needle)
}

#[test]
fn recording_contains_no_key_seed_or_secret() {
    for binding in [ChannelBinding::None, TLS] {
        let (file, secrets) = run(binding);
        assert!(secrets.len() > 15, "{}", secrets.len());
        for secret in &secrets {
            assert!(
                !contains(&file, &secret[..12]) && !contains(&file, &secret[20..]),
                "{secret:02x?}"
            );
        }
    }
}

#[test]
fn recording_contains_no_post_body_or_signature() {
    let signature = *author(2, 1)
        .sign(crate::POST_TIME, "", BODIES[0].as_bytes())
        .signature();
    let (file, _) = run(ChannelBinding::None);
    assert!(contains(&file, &signature[..8]));
    // The first eight bytes of the signature are the message id. Nothing else may be recorded.
    for needle in [
        BODIES[0].as_bytes(),
        BODIES[1].as_bytes(),
        &signature,
        &signature[8..32],
        &signature[32..],
    ] {
        assert!(!contains(&file, needle));
    }
}

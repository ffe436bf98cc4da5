//! Node tests that need crate-private constructors. All other node tests are in `tests/it`.

use curve25519_dalek::constants::{ED25519_BASEPOINT_POINT, EIGHT_TORSION};

use zeroize::Zeroizing;

use super::*;
use crate::crypto::{Aead, CipherSuite, CryptoProvider, Ephemeral, RustCrypto, Signer};
use crate::identity::{CommunityId, Identity};
use crate::protocol::link::{CloseCode, CloseReason, Link, LinkConfig, LinkKind, LinkStep};
use crate::time::{Instant, UnixMillis};

/// Accepts every signature.
#[derive(Debug)]
struct SkipVerification;

impl CryptoProvider for SkipVerification {
    fn ephemeral(&self, secret: Zeroizing<[u8; 32]>) -> Box<dyn Ephemeral> {
        RustCrypto.ephemeral(secret)
    }

    fn signer(&self, seed: &[u8; 32]) -> Box<dyn Signer> {
        RustCrypto.signer(seed)
    }

    fn verify(&self, _: &[u8; 32], _: &[u8], _: &[u8; 64]) -> bool {
        true
    }

    fn aead(&self, suite: CipherSuite, key: &[u8; 32]) -> Box<dyn Aead> {
        RustCrypto.aead(suite, key)
    }
}

#[derive(Debug, Default)]
struct Events(std::sync::Mutex<Vec<Event>>);

impl Monitor for Events {
    fn on_event(&self, event: &Event) {
        self.0.lock().expect("not poisoned").push(event.clone());
    }
}

/// Connects with the key `non_member` to a node whose signature checks always succeed,
/// and returns the peer id that the node reports when it refuses the link.
fn reported_peer_after_refusal(non_member: BotId) -> Option<BotId> {
    let (identity, community, now) = (
        Identity::from_seed([1; 32]),
        CommunityId::from_name("x"),
        Instant::ZERO,
    );
    let events = Arc::new(Events::default());
    let options = Options {
        start: Start::Fixed {
            community: "x".into(),
            members: Vec::new(),
        },
        crypto: Some(Arc::new(SkipVerification)),
        monitors: alloc::vec![events.clone()],
        ..Options::default()
    };
    let clocks = Now {
        instant: now,
        wall: UnixMillis(1_700_000_000_000),
    };
    let mut node = Node::open(options, &identity, [2; 32], clocks, []).expect("valid options");
    let id = node
        .accept(clocks, ChannelBinding::None)
        .expect("a handshake slot is free");
    let handshake_config = LinkConfig::new(&Identity::without_secret(non_member), community);
    let mut link = Link::dial(
        Arc::new(handshake_config.with_kind(LinkKind::Restricted)),
        now,
        [3; 32],
        ChannelBinding::None,
        identity.id(),
    );
    for _ in 0..2 {
        node.handle(clocks, Input::Bytes(id, link.take_output()))
            .expect("the output queue has room");
        while let Output::Do(action) = node.poll() {
            if let Action::Send { bytes, .. } = action {
                assert!(!matches!(link.step(now, &mut &bytes[..]), LinkStep::Open));
            }
        }
    }
    let events = events.0.lock().expect("not poisoned");
    let Some(Event::LinkDown { peer, reason, .. }) = events.last() else {
        panic!("the link was not closed");
    };
    assert_eq!(*reason, CloseReason::Local(CloseCode::UnknownMember));
    *peer
}

#[test]
fn mixed_order_ed25519_key_is_not_reported_as_peer_id() {
    let [prime_order, mixed_order] = [0, 4].map(|torsion| {
        BotId::from_bytes_unchecked(
            (ED25519_BASEPOINT_POINT + EIGHT_TORSION[torsion])
                .compress()
                .0,
        )
    });
    assert_eq!(
        [
            reported_peer_after_refusal(prime_order),
            reported_peer_after_refusal(mixed_order)
        ],
        [Some(prime_order), None]
    );
}

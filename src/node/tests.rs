//! What only the crate itself can play; whole nodes are tested in `tests/`.

use curve25519_dalek::constants::{ED25519_BASEPOINT_POINT, EIGHT_TORSION};

use super::*;
use crate::crypto::RustCrypto;
use crate::identity::{CommunityId, Identity};
use crate::protocol::join::saved::Trusting;
use crate::protocol::link::{ChannelBinding, Link, LinkKind, LinkStep, LinkTimeouts, PeerParams};

/// Whom a node names when it refuses a stranger whose signature holds.
fn reported_peer_after_refusal(non_member: BotId) -> Option<BotId> {
    let (own_id, community, now) = (
        Identity::from_seed([1; 32]),
        CommunityId::from_name("x"),
        Instant::ZERO,
    );
    let mut config = Config::new(community, [own_id.id()], UnixMillis(1_700_000_000_000));
    config.crypto = Arc::new(Trusting);
    let mut node = Node::new(config, &own_id, [2; 32], now);
    let id = node
        .handle_accepted(now, ChannelBinding::None)
        .expect("there is room");
    let handshake_config = HandshakeConfig::new(
        Arc::new(RustCrypto),
        &Identity::without_secret(non_member),
        community,
        false,
        PeerParams::default(),
    );
    let (handshake_config, strings) = (
        Arc::new(handshake_config.expect("no credentials")),
        &mut ChallengeCache::default(),
    );
    let mut link = Link::dial(
        handshake_config,
        now,
        [3; 32],
        ChannelBinding::None,
        LinkKind::Applicant,
        own_id.id(),
        strings,
        LinkTimeouts::default(),
    );
    for _ in 0..2 {
        node.handle_bytes(now, id, &link.take_output())
            .expect("it was drained");
        while let Output::Do(action) = node.poll() {
            match action {
                Action::Send { bytes, .. } => {
                    assert!(!matches!(link.step(now, &mut &bytes[..]), LinkStep::Open))
                }
                Action::Notify(Event::LinkDown { peer, reason, .. }) => {
                    assert_eq!(
                        reason,
                        crate::protocol::link::CloseReason::Local(CloseCode::UnknownMember)
                    );
                    return peer;
                }
                _ => {}
            }
        }
    }
    panic!("the link stays");
}

#[test]
fn mixed_order_key_is_not_reported_as_peer_id() {
    let [whole, mixed] = [0, 4].map(|at| {
        BotId::from_bytes_unchecked((ED25519_BASEPOINT_POINT + EIGHT_TORSION[at]).compress().0)
    });
    assert_eq!(
        [
            reported_peer_after_refusal(whole),
            reported_peer_after_refusal(mixed)
        ],
        [Some(whole), None]
    );
}

//! What only the crate itself can play; whole nodes are tested in `tests/`.

use curve25519_dalek::constants::{ED25519_BASEPOINT_POINT, EIGHT_TORSION};

use super::*;
use crate::crypto::Pure;
use crate::identity::{CommunityId, Identity};
use crate::protocol::join::saved::Trusting;
use crate::protocol::link::{Binding, Facts, Link, LinkKind, LinkStep, Times};

/// Whom a node names when it refuses a stranger whose signature holds.
fn refused(stranger: BotId) -> Option<BotId> {
    let (own, community, now) = (
        Identity::from_seed([1; 32]),
        CommunityId::from_name("x"),
        Instant::ZERO,
    );
    let mut config = Config::new(community, [own.id()], UnixMillis(1_700_000_000_000));
    config.crypto = Arc::new(Trusting);
    let mut node = Node::new(config, &own, [2; 32], now);
    let id = node
        .handle_accepted(now, Binding::None)
        .expect("there is room");
    let setup = Setup::new(
        Arc::new(Pure),
        &Identity::without_secret(stranger),
        community,
        false,
        Facts::default(),
    );
    let (setup, strings) = (
        Arc::new(setup.expect("no credentials")),
        &mut Strings::default(),
    );
    let mut link = Link::dial(
        setup,
        now,
        [3; 32],
        Binding::None,
        LinkKind::Applicant,
        own.id(),
        strings,
        Times::default(),
    );
    for _ in 0..2 {
        node.handle_bytes(now, id, &link.take_output())
            .expect("it was drained");
        while let Output::Do(action) = node.poll() {
            match action {
                Action::Send { bytes, .. } => {
                    assert!(!matches!(link.step(now, &mut &bytes[..]), LinkStep::Open))
                }
                Action::Notify(Event::Closed { peer, reason, .. }) => {
                    assert_eq!(
                        reason,
                        crate::protocol::link::CloseReason::Here(Code::UnknownMember)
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
fn a_key_of_mixed_order_never_reaches_the_host_as_an_id() {
    let [whole, mixed] =
        [0, 4].map(|at| BotId::proved((ED25519_BASEPOINT_POINT + EIGHT_TORSION[at]).compress().0));
    assert_eq!([refused(whole), refused(mixed)], [Some(whole), None]);
}

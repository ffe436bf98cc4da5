//! Bytes of a later protocol version that the simulator cannot produce, and `Voting` alone (M-68).

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use interbot::api::ErrorKind;
use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::link::LinkKind;
use interbot::machine::GossipInput;
use interbot::membership::*;
use interbot::{LinkId, Now};

use super::fixture::{Chain, KEYS, key};
use crate::host::{T0, WALL_T0};

const NOW: Now = Now {
    instant: T0,
    wall: WALL_T0,
};
const LINK: LinkId = LinkId(1);

fn status(tip: Checkpoint) -> MembershipMessage {
    MembershipMessage::Status {
        tip,
        round: 0,
        resend: false,
    }
}

#[test]
fn applicant_that_receives_a_later_genesis_needs_an_upgrade() {
    let ledger = Chain::new(1, Rules::default()).ledger;
    let (community, token) = (ledger.genesis().community(), Token::from_bytes([1; 16]));
    let invitation = Invitation::new(community, key(0), &["a:1"], token, WALL_T0, ledger.tip());
    let bootstrap = Bootstrap::Invitation {
        invitation: Box::new(invitation.unwrap()),
        name: String::new(),
        reason: String::new(),
    };
    let crypto: Arc<dyn CryptoProvider> = Arc::new(RustCrypto);
    for (version, expected) in [
        (1, JoinState::LedgerMismatch),
        (2, JoinState::UpgradeRequired),
    ] {
        let (mut bot, _) =
            Membership::start(NOW, bootstrap.clone(), &KEYS[1].1, &crypto, []).unwrap();
        bot.handle_link_up(NOW, LINK, key(0), LinkAccess::Restricted);
        bot.handle_message(NOW, LINK, status(ledger.tip())).unwrap();
        while bot.next_message(LINK).is_some() {}
        let genesis = MembershipMessage::Blocks(vec![vec![0, version, 0xff].into()]);
        assert_eq!(bot.handle_message(NOW, LINK, genesis).is_ok(), version == 2);
        assert_eq!(bot.join_state(), Some(expected));
        assert!(bot.ledger().is_none());
    }
}

#[test]
fn voting_alone_stops_at_the_amendment() {
    let (mut chain, mut next) = (Chain::new(3, Rules::default()), Rules::default());
    next.protocol_version = 2;
    chain.approve(&[0, 1], Change::Amend(next));
    chain.commit();
    let blocks = chain.ledger.blocks_after(0).map(|it| it.encoded().into());
    let blocks = blocks.chain([Bytes::from_static(b"version 2")]).collect();

    let genesis = chain.ledger.genesis().clone();
    let mut bot = Voting::open(Arc::new(RustCrypto), &KEYS[2].1, genesis, NOW, []).unwrap();
    let (link, peer, kind) = (LINK, key(0), LinkKind::Member);
    bot.handle(NOW, GossipInput::LinkUp { link, peer, kind })
        .unwrap();
    for message in [
        status(chain.ledger.tip()),
        MembershipMessage::Blocks(blocks),
    ] {
        assert!(!bot.is_outdated());
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        bot.handle(NOW, GossipInput::Message(link, bytes.freeze()))
            .unwrap();
    }
    assert!(bot.is_outdated());
    assert_eq!(bot.link_kind(&peer), LinkKind::Restricted);
    let error = bot.leave(NOW, Departure::Exit).unwrap_err();
    assert_eq!(error.kind, ErrorKind::UnsupportedVersion);
}

//! Outdated bots (M-68) with peers that the simulator cannot play, and `Voting` alone.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use interbot::api::{self, Json};
use interbot::crypto::{CryptoProvider, RustCrypto};
use interbot::internal::protocol::data::DataMessage;
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::{Codec, MessageKind};
use interbot::link::{Link, LinkAction, LinkConfig, LinkKind};
use interbot::machine::GossipInput;
use interbot::membership::*;
use interbot::{ChannelBinding, LinkId, Now, Options, Start, UsageError};

use super::fixture::{Chain, KEYS, key};
use super::subject::status;
use crate::host::{Host, T0, WALL_T0};
use crate::hostile::{ScriptedPeer, exchange};

const NOW: Now = Now {
    instant: T0,
    wall: WALL_T0,
};
const LINK: LinkId = LinkId(1);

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
        bot.handle_message(NOW, LINK, status(ledger.tip(), 0))
            .unwrap();
        while bot.next_message(LINK).is_some() {}
        let genesis = MembershipMessage::Blocks(vec![vec![0, version, 0xff].into()]);
        assert_eq!(bot.handle_message(NOW, LINK, genesis).is_ok(), version == 2);
        assert_eq!(bot.join_state(), Some(expected));
        assert!(bot.ledger().is_none());
    }
}

/// Returns the genesis of three founders, and the messages that deliver the amendment to version 2
/// and a block of that version.
fn upgraded_community() -> (Genesis, [Bytes; 2]) {
    let (mut chain, mut next) = (Chain::new(3, Rules::default()), Rules::default());
    next.protocol_version = 2;
    chain.approve(&[0, 1], Change::Amend(next));
    chain.commit();
    let blocks = chain.ledger.blocks_after(0).map(|it| it.encoded().into());
    let blocks = blocks.chain([Bytes::from_static(b"version 2")]).collect();
    let messages = [
        status(chain.ledger.tip(), 0),
        MembershipMessage::Blocks(blocks),
    ];
    let messages = messages.map(|message| {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        bytes.freeze()
    });
    (chain.ledger.genesis().clone(), messages)
}

#[test]
fn voting_alone_stops_at_the_amendment() {
    let (genesis, messages) = upgraded_community();
    let mut bot = Voting::open(Arc::new(RustCrypto), &KEYS[2].1, genesis, NOW, []).unwrap();
    let (link, peer, kind) = (LINK, key(0), LinkKind::Member);
    bot.handle(NOW, GossipInput::LinkUp { link, peer, kind })
        .unwrap();
    for message in messages {
        assert!(!bot.is_outdated());
        bot.handle(NOW, GossipInput::Message(link, message))
            .unwrap();
    }
    assert!(bot.is_outdated());
    assert!(!bot.may_share_with(&peer));
    let error = bot.leave(NOW, Departure::Exit).unwrap_err();
    let reason = Refusal::UnsupportedVersion(2);
    assert_eq!(error, UsageError::Refused(reason));
}

/// Returns the messages that `peer` has yet to receive from `node`.
fn receive(node: &mut Host, peer: &mut ScriptedPeer) -> Vec<Bytes> {
    let actions = exchange(node, peer, T0).1.into_iter();
    let messages = actions.filter_map(|action| match action {
        LinkAction::Open { .. } => None,
        LinkAction::Message(message) => Some(message),
        other => panic!("unexpected {other:?}"),
    });
    messages.collect()
}

/// Completes the handshake of `peer`, requests all entries, and returns all that `node` has sent.
fn request_entries(node: &mut Host, peer: &mut ScriptedPeer) -> Vec<Bytes> {
    // A Compare with the empty prefix, an entry count of 0 and no cells.
    let mut request = BytesMut::new();
    DataMessage::SyncRequest(Bytes::from_static(&[1, 0, 0, 0, 0, 0])).encode(&mut request);
    let earlier = receive(node, peer);
    peer.link.send(T0, &request).expect("the link is open");
    [earlier, receive(node, peer)].concat()
}

#[test]
fn member_that_ignores_the_amendment_gets_only_the_ledger_of_an_outdated_bot() {
    let (genesis, messages) = upgraded_community();
    let community = genesis.community();
    let dial = |node: &mut Host, from: usize, seed| {
        let config = LinkConfig::new(&KEYS[from].1, community);
        let link = Link::dial(config, T0, [seed; 32], ChannelBinding::None, key(2)).into();
        ScriptedPeer {
            link,
            id: node.accept(T0),
        }
    };
    let mut options = Options::default();
    options.start = Start::Genesis(Box::new(genesis));
    let mut node = Host::start(options, KEYS[2].0[0], 9);
    let put = api::Put::new("facts", "secret", Json::from_raw("1"));
    node.call(T0, put).unwrap();

    let mut upgraded = dial(&mut node, 1, 1);
    receive(&mut node, &mut upgraded);
    let mut peer = dial(&mut node, 0, 0);
    let received = request_entries(&mut node, &mut peer).concat();
    assert!(received.windows(6).any(|bytes| bytes == b"secret"));

    for message in messages {
        upgraded.link.send(T0, &message).unwrap();
        node.receive(T0, upgraded.id, &upgraded.link.take_output());
    }

    // The first link was open before the amendment. Each later one replaces its predecessor.
    for seed in 2..6 {
        let received = request_entries(&mut node, &mut peer);
        let kinds: Vec<_> = received.iter().map(|it| MessageKind::of(it)).collect();
        assert_eq!(kinds, [Some(MessageKind::BlockSync)]);
        assert_eq!(node.links().count(), 1);
        peer = dial(&mut node, 0, seed);
    }
}

//! Peers that occupy the inbound slots of a node whose members are decided by vote (M-57, M-58).

use interbot::bytes::{Bytes, BytesMut};
use interbot::internal::protocol::heads::{HEAD_LEN, HeadMessage, RawHead, RelayedHead};
use interbot::membership::{Genesis, Invitation, Rules};

use super::*;

/// Returns the node of the key 1, in a community whose founders have the keys 1 to 4. It has room
/// for one inbound member link and one restricted link.
fn founder() -> Host {
    let identities = [1, 2, 3, 4].map(identity);
    let founders = identities.each_ref().map(|identity| (identity, ""));
    let genesis = Genesis::create(Rules::default(), [0; 16], "", &founders, &RustCrypto)
        .expect("the genesis is valid");
    let mut options = Options::default();
    options.start = interbot::Start::Genesis(Box::new(genesis));
    options.addresses = vec!["a.example:7700".into()];
    options.limits.max_inbound_links = Some(1);
    options.limits.max_restricted_links = 1;
    Host::start(options, 1, 9)
}

/// Returns a [`founder`] that is linked with all other voters.
fn linked_founder() -> Host {
    let mut node = founder();
    for seed in 2..=4 {
        assert_eq!(open(&mut node, seed, LinkKind::Member, None), []);
    }
    node
}

fn invite(node: &mut Host) -> Invitation {
    match node.call(T0, api::Invite::default()) {
        Ok(api::Response::Invite(new)) => new.invitation.parse().expect("it is well-formed"),
        other => panic!("{other:?}"),
    }
}

/// Opens a stream from the key `seed` to `node`, and returns the peer before it has sent anything.
fn accept(
    node: &mut Host,
    seed: u8,
    kind: LinkKind,
    invitation: Option<&Invitation>,
) -> ScriptedPeer {
    let hash = invitation.map(|invitation| invitation.token().hash().0);
    accept_with(node, seed, kind, hash.as_ref().map_or(&[], |hash| hash))
}

/// Works like [`accept`], with arbitrary handshake `credentials`.
fn accept_with(node: &mut Host, seed: u8, kind: LinkKind, credentials: &[u8]) -> ScriptedPeer {
    let mut params = PeerParams::default();
    params.credentials = Bytes::copy_from_slice(credentials);
    let community = node
        .ledger()
        .expect("the node has a ledger")
        .genesis()
        .community();
    let config = HandshakeConfig::new(
        Arc::new(RustCrypto),
        &identity(seed),
        community,
        false,
        params,
    )
    .expect("the credentials fit");
    let (binding, timeouts) = (ChannelBinding::None, LinkTimeouts::default());
    let challenges = &mut ChallengeCache::default();
    ScriptedPeer {
        link: Link::dial(
            Arc::new(config),
            T0,
            [seed; 32],
            binding,
            kind,
            id(1),
            challenges,
            timeouts,
        ),
        id: node.accept(T0),
    }
}

/// Runs a handshake from the key `seed`, and returns the peer and code of each link that `node`
/// closes as a result.
fn open(
    node: &mut Host,
    seed: u8,
    kind: LinkKind,
    invitation: Option<&Invitation>,
) -> Vec<(BotId, CloseCode)> {
    let mut peer = accept(node, seed, kind, invitation);
    let events = exchange(node, &mut peer, T0).0.events;
    let closed = events.into_iter().filter_map(|event| match event {
        Event::LinkDown {
            peer: Some(peer),
            reason: CloseReason::Local(code),
            ..
        } => Some((peer, code)),
        Event::LinkDown { reason, .. } => panic!("unexpected close: {reason}"),
        _ => None,
    });
    closed.collect()
}

#[test]
fn voters_are_accepted_beyond_the_limit_on_inbound_links() {
    let open_links = linked_founder()
        .links()
        .filter(|link| link.open_since.is_some())
        .count();
    assert_eq!(open_links, 3);
}

#[test]
fn restricted_links_of_voters_and_outsiders_leave_room_for_an_applicant() {
    let mut node = linked_founder();
    for seed in [2, 3, 10] {
        assert_eq!(open(&mut node, seed, LinkKind::Restricted, None), []);
    }
    assert_eq!(
        open(&mut node, 11, LinkKind::Restricted, None),
        [(id(11), CloseCode::Full)]
    );
    let invitation = invite(&mut node);
    assert_eq!(
        open(&mut node, 12, LinkKind::Restricted, Some(&invitation)),
        []
    );
}

#[test]
fn one_invitation_with_many_keys_occupies_one_slot() {
    let mut node = linked_founder();
    let [honest, abused] = [(); 2].map(|()| invite(&mut node));
    assert_eq!(open(&mut node, 10, LinkKind::Restricted, Some(&honest)), []);
    assert_eq!(open(&mut node, 20, LinkKind::Restricted, Some(&abused)), []);
    for seed in 21..30 {
        let closed = open(&mut node, seed, LinkKind::Restricted, Some(&abused));
        assert_eq!(closed, [(id(seed - 1), CloseCode::Replaced)]);
    }
}

#[test]
fn handshake_of_an_applicant_survives_a_hundred_later_ones() {
    let mut node = linked_founder();
    let invitation = invite(&mut node);
    for seed in 10..=110 {
        let mut peer = accept(
            &mut node,
            seed,
            LinkKind::Restricted,
            (seed == 10).then_some(&invitation),
        );
        node.receive(T0, peer.id, &peer.link.take_output());
        assert_eq!(node.drain(T0).closed, []);
    }
}

/// Runs the handshake of a consensus link from the key `seed`. Returns the peer, and the links that
/// `node` closes as a result, with the reasons.
fn open_consensus(node: &mut Host, seed: u8, credentials: &[u8]) -> (ScriptedPeer, Drained) {
    let mut peer = accept_with(node, seed, LinkKind::Consensus, credentials);
    let (drained, _) = exchange(node, &mut peer, T0);
    (peer, drained)
}

#[test]
fn consensus_link_replaces_only_the_one_in_the_same_slot_of_the_same_voter() {
    let mut node = linked_founder();
    let mut links = Vec::new();
    for (seed, slot) in (0..8).flat_map(|slot| [(2, slot), (3, slot)]) {
        let (peer, drained) = open_consensus(&mut node, seed, &[slot]);
        assert_eq!(drained.closed, []);
        links.push(peer.id);
    }
    for _ in 0..20 {
        let (peer, drained) = open_consensus(&mut node, 2, &[7]);
        assert_eq!(drained.closed, [links[14]]);
        links[14] = peer.id;
    }
    assert_eq!(node.links().count(), 3 + 16);
}

#[test]
fn consensus_link_of_a_non_voter_or_without_a_valid_slot_is_refused() {
    let unknown = CloseReason::Local(CloseCode::UnknownMember);
    for (seed, credentials, reason) in [
        (10, &[0][..], unknown),
        (2, &[8], PeerError::BadFrame.into()),
        (2, &[], PeerError::BadFrame.into()),
        (2, &[0, 0], PeerError::BadFrame.into()),
    ] {
        let (_, drained) = open_consensus(&mut founder(), seed, credentials);
        assert_eq!(drained.reasons(), [reason]);
    }
}

#[test]
fn post_on_a_consensus_link_closes_it() {
    let mut node = founder();
    let (mut peer, _) = open_consensus(&mut node, 2, &[0]);
    let post = author(2, 1).sign(crate::POST_TIME, "", b"");
    assert!(peer.link.send(T0, &encoded(&post)));
    let (drained, _) = exchange(&mut node, &mut peer, T0);
    assert_eq!(drained.reasons(), [PeerError::BadMessage.into()]);
}

#[test]
fn invalid_head_message_does_not_close_a_consensus_link() {
    let mut forged = RawHead([1; HEAD_LEN]);
    forged.0[..32].copy_from_slice(identity(3).id().as_bytes());
    let mut message = BytesMut::new();
    let relayed = RelayedHead {
        hops: 0,
        age: 0,
        head: forged,
    };
    HeadMessage::Heads(vec![relayed]).encode(&mut message);
    for (bytes, error) in [
        (&message[..], PeerError::BadSignature),
        (&message[..20], PeerError::BadMessage),
    ] {
        let mut node = founder();
        let mut member = accept(&mut node, 2, LinkKind::Member, None);
        exchange(&mut node, &mut member, T0);
        let (consensus, _) = open_consensus(&mut node, 2, &[0]);
        for (mut peer, expected) in [(consensus, vec![]), (member, vec![error.into()])] {
            assert!(peer.link.send(T0, bytes));
            assert_eq!(exchange(&mut node, &mut peer, T0).0.reasons(), expected);
        }
    }
}

#[test]
fn penalty_for_a_forged_post_does_not_apply_to_consensus_links() {
    let mut node = founder();
    let mut peer = accept(&mut node, 2, LinkKind::Member, None);
    exchange(&mut node, &mut peer, T0);
    // The post is signed for another community.
    let post = author(2, 1).sign(crate::POST_TIME, "", b"");
    assert!(peer.link.send(T0, &encoded(&post)));
    let (drained, _) = exchange(&mut node, &mut peer, T0);
    assert_eq!(drained.reasons(), [PeerError::BadSignature.into()]);
    assert_eq!(open_consensus(&mut node, 2, &[0]).1.closed, []);
}

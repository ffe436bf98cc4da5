//! Peers that occupy the inbound slots of a node whose members are decided by vote (M-57).

use interbot::bytes::Bytes;
use interbot::membership::{Genesis, Invitation, Rules};

use super::*;

/// Returns the node of the key 1, in a community whose founders have the keys 1 to 4. It has room
/// for one restricted link.
pub(super) fn founder() -> Host {
    founder_with(|_| {})
}

pub(super) fn founder_with(change: impl FnOnce(&mut Options)) -> Host {
    let identities = [1, 2, 3, 4].map(identity);
    let founders = identities.each_ref().map(|identity| (identity, ""));
    let genesis = Genesis::create(Rules::default(), [0; 16], "", &founders, &RustCrypto)
        .expect("the genesis is valid");
    let mut options = Options::default();
    options.start = interbot::Start::Genesis(Box::new(genesis));
    options.addresses = vec!["a.example:7700".into()];
    options.limits.max_restricted_links = 1;
    change(&mut options);
    Host::start(options, 1, 9)
}

/// Returns a [`founder`] that is linked with all other voters.
pub(super) fn linked_founder() -> Host {
    let mut node = founder();
    for seed in 2..=4 {
        assert_eq!(open(&mut node, seed, LinkKind::Member, None), []);
    }
    node
}

pub(super) fn invite(node: &mut Host) -> Invitation {
    match node.call(T0, api::Invite::default()) {
        Ok(api::Response::Invite(new)) => new.invitation.parse().expect("it is well-formed"),
        other => panic!("{other:?}"),
    }
}

/// Opens a stream from the key `seed` to `node`, and returns the peer before it has sent anything.
pub(super) fn accept(
    node: &mut Host,
    seed: u8,
    kind: LinkKind,
    invitation: Option<&Invitation>,
) -> ScriptedPeer {
    let hash = invitation.map(|invitation| invitation.token().hash().0);
    let credentials = hash.as_ref().map_or(&[][..], |hash| hash);
    let mut params = PeerParams::default();
    params.credentials = Bytes::copy_from_slice(credentials);
    let community = node
        .ledger()
        .expect("the node has a ledger")
        .genesis()
        .community();
    let config = LinkConfig::new(&identity(seed), community)
        .with_params(params)
        .expect("the credentials fit");
    let binding = ChannelBinding::None;
    ScriptedPeer {
        link: TestLink::from(Link::dial(
            Arc::new(config.with_kind(kind)),
            T0,
            [seed; 32],
            binding,
            id(1),
        )),
        id: node.accept(T0),
    }
}

/// Runs a handshake from the key `seed`, and returns the peer and code of each link that `node`
/// closes as a result.
pub(super) fn open(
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

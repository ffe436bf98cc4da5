//! Tests of outbound links: an unexpected peer at the dialled address, and retry-after hints.

use super::*;

#[test]
fn dial_that_reaches_wrong_member_is_closed_and_retried() {
    let mut node = node();
    let link = dial(&mut node, 2);
    node.input(T0, Input::Dialled(link, ChannelBinding::None));
    let mut impostor = TestLink::from(Link::accept(
        handshake_config(3),
        T0,
        [5; 32],
        ChannelBinding::None,
    ));
    let sent = node
        .drain(T0)
        .sent
        .remove(&link)
        .expect("the node sends CONNECT");
    assert_eq!(impostor.receive(T0, &sent), []);
    let bytes = impostor.take_output();
    node.receive(T0, link, &bytes);
    let drained = node.drain(T0);
    assert!(
        drained.sent.is_empty(),
        "the node does not reveal its identity"
    );
    let [
        Event::LinkDown {
            reason,
            peer,
            retry_at: Some(retry),
            ..
        },
    ] = &drained.events[..]
    else {
        panic!("{drained:?}")
    };
    assert_eq!((*reason, *peer), (PeerError::WrongPeer.into(), Some(id(2))));
    assert!(*retry >= at(500) && *retry <= at(1_500));
}

#[test]
fn client_aborts_handshake_silently_if_server_is_non_member_or_itself() {
    for (responder, error) in [(8, PeerError::WrongPeer), (1, PeerError::SelfConnection)] {
        let mut node = node();
        let link = dial(&mut node, 2);
        node.input(T0, Input::Dialled(link, ChannelBinding::None));
        let mut other = TestLink::from(Link::accept(
            handshake_config(responder),
            T0,
            [5; 32],
            ChannelBinding::None,
        ));
        let sent = node
            .drain(T0)
            .sent
            .remove(&link)
            .expect("the node sends CONNECT");
        assert_eq!(other.receive(T0, &sent), []);
        let bytes = other.take_output();
        node.receive(T0, link, &bytes);
        let drained = node.drain(T0);
        assert!(drained.sent.is_empty() && drained.closed == [link]);
        assert_eq!(drained.reasons(), [error.into()]);
        retry_at(&drained);
    }
}

fn retry_at(drained: &Drained) -> Instant {
    match &drained.events[..] {
        [
            Event::LinkDown {
                retry_at: Some(at), ..
            },
        ] => *at,
        other => panic!("{other:?}"),
    }
}

#[test]
fn authenticated_retry_after_is_honoured() {
    let mut node = node();
    let mut scripted = answer_dial(&mut node, T0, 5);
    scripted
        .link
        .refuse(T0, CloseCode::Full, Duration::from_secs(120))
        .expect("a client waits");
    let bytes = scripted.link.take_output();
    node.receive(T0, scripted.id, &bytes);
    assert_eq!(retry_at(&node.drain(T0)), at(120_000));
}

/// Checks that a client caps the retry-after hint of a cleartext handshake rejection (KO), because
/// such a rejection can be forged (L-29, L-58).
#[test]
fn unauthenticated_retry_after_is_capped_at_one_minute() {
    for (seconds, obeyed) in [(45, 45_000), (3_600, 60_000)] {
        let mut node = node();
        let link = dial(&mut node, 2);
        node.input(T0, Input::Dialled(link, ChannelBinding::None));
        node.drain(T0);
        let mut refusal = vec![0, 0, 0, 6, 4, 2];
        refusal.extend(u32::to_be_bytes(seconds));
        node.receive(T0, link, &refusal);
        assert_eq!(retry_at(&node.drain(T0)), at(obeyed));
    }
}

#[test]
fn dial_to_already_connected_peer_is_deferred_until_existing_link_closes() {
    let mut node = node();
    let scripted = connect(&mut node, 2);
    assert!(node.call(T0, connect_request(2)).is_ok());
    assert_eq!(node.links().count(), 1);
    node.input(at(1), Input::Disconnected(scripted.id));
    let retry = retry_at(&node.drain(at(1)));
    node.input(retry, Input::Timeout);
    assert_eq!(node.drain(retry).dialled.len(), 1);
}

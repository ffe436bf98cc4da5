//! Tests of the public interface: the order of actions, and calls in the wrong state.

use curve25519_dalek::constants::{ED25519_BASEPOINT_POINT, EIGHT_TORSION};

use super::*;
use crate::convention::{MAX_UNPOLLED, Output};
use crate::crypto::{InsecureCrypto, InsecureSigner};

/// Polls `link` until it is idle. Returns the bytes that it sends first, and its other actions.
fn drain(link: &mut Link) -> (Bytes, Vec<LinkAction>) {
    let (mut sent, mut actions) = (Bytes::new(), Vec::new());
    while let Output::Do(action) = link.poll() {
        match action {
            LinkAction::Send(bytes) if sent.is_empty() && actions.is_empty() => sent = bytes,
            action => actions.push(action),
        }
    }
    (sent, actions)
}

fn receive(link: &mut Link, bytes: &[u8]) -> (Bytes, Vec<LinkAction>) {
    assert_eq!(link.handle(T0, LinkInput::Bytes(bytes)), Ok(()));
    drain(link)
}

fn paced_server() -> Link {
    server_of(Arc::new(LinkConfig::clone(&config(2)).with_pacing(true)))
}

#[test]
fn paced_server_answers_connect_only_when_told() {
    let (mut client, mut unpaced) = new_pair();
    let mut server = paced_server();
    let (connect, _) = drain(&mut client);
    assert_eq!(receive(&mut server, &connect), (Bytes::new(), Vec::new()));
    assert_eq!(server.pending_connect(), Some(LinkKind::Member));

    assert_eq!(server.send_connect_ack(), Ok(()));
    assert_eq!(server.pending_connect(), None);
    assert_eq!(drain(&mut server), receive(&mut unpaced, &connect));
}

#[test]
fn client_whose_key_has_mixed_order_is_refused_without_asking_the_host() {
    let key = (ED25519_BASEPOINT_POINT + EIGHT_TORSION[4]).compress().0;
    let [mut client_config, server_config] = [1, 2].map(|seed| {
        let identity = Identity::from_seed([seed; 32]);
        let community = CommunityId::from_name("test");
        LinkConfig::new_with_crypto(Arc::new(InsecureCrypto), &identity, community)
    });
    client_config.id = BotId::from_bytes_unchecked(key);
    client_config.signer = Arc::new(InsecureSigner(key));
    let mut client = client_of(Arc::new(client_config), server_config.id());
    let mut server = server_of(Arc::new(server_config));

    let ack = third_flight(&mut client, &mut server);
    let (_, actions) = receive(&mut server, &ack);
    assert_eq!(
        actions,
        [LinkAction::Closed(CloseCode::UnknownMember.into())]
    );
}

#[test]
fn whole_life_of_link_in_one_read_is_reported_in_order() {
    let (mut client, mut server) = new_pair();
    let (ann, bob, kind) = (config(1).id(), config(2).id(), LinkKind::Member);
    let (connect_ack, actions) = receive(&mut server, &drain(&mut client).0);
    assert_eq!(actions, []);
    let (ack, actions) = receive(&mut client, &connect_ack);
    assert_eq!(actions, []);
    let (_, actions) = receive(&mut server, &ack);
    assert_eq!(actions, [LinkAction::PeerAuthenticated { peer: ann, kind }]);

    let (code, retry_after) = (CloseCode::GoingAway, Duration::ZERO);
    assert_eq!(server.admit(T0, &mut ChallengeCache::new()), Ok(()));
    assert_eq!(server.send(T0, b"bye"), Ok(()));
    server.close(T0, code, retry_after);
    let (bytes, actions) = drain(&mut server);
    let closed = LinkAction::Closed(CloseReason::Local(code));
    assert_eq!(actions, [LinkAction::Open { peer: ann, kind }, closed]);
    let closed = LinkAction::Closed(CloseReason::Peer { code, retry_after });
    let expected = [
        LinkAction::Open { peer: bob, kind },
        LinkAction::Message("bye".into()),
        closed,
    ];
    assert_eq!(receive(&mut client, &bytes).1, expected);

    let [a, b] = [&client, &server].map(|link| link.peer().expect("the link has opened"));
    assert_eq!((&a.challenge, &a.reply), (&b.challenge, &b.reply));
    assert!(a.reply.chars().eq(a.challenge.chars().rev()) && a.reply.len() == 32);
    assert_eq!(receive(&mut client, &bytes), (Bytes::new(), Vec::new()));
    assert_eq!(client.poll(), Output::Idle { wake_at: None });
}

#[test]
fn call_in_wrong_state_fails_and_changes_nothing() {
    type Call = fn(&mut Link) -> Result<(), UsageError>;
    // Each call, with the stages in which a server accepts it: 0 is new, 1 has CONNECT, 2 has
    // authenticated its client, and 3 is open. In stage 4 it is closed, and ignores every call.
    let calls: [(Call, &[usize]); 6] = [
        (Link::send_connect_ack, &[1]),
        (|link| link.admit(T0, &mut ChallengeCache::new()), &[2]),
        (
            |link| link.refuse(T0, CloseCode::Full, Duration::ZERO),
            &[1, 2],
        ),
        (|link| link.send(T0, b"x"), &[3]),
        (|link| link.probe(T0), &[3]),
        (|link| link.set_paused(T0, true), &[3]),
    ];
    let server_at = |stage| {
        let (_, mut server, flight) = before_flight([0, 0, 2, 4, 4][stage]);
        if stage == 1 {
            server = paced_server();
        }
        match stage {
            1 | 2 => _ = receive(&mut server, &flight),
            4 => _ = receive(&mut server, b"not a frame"),
            _ => _ = drain(&mut server),
        }
        server
    };
    for (index, (call, stages)) in calls.into_iter().enumerate() {
        for stage in 0..5 {
            let mut server = server_at(stage);
            let before = (server.poll(), alloc::format!("{server:?}"));
            let result = call(&mut server);
            if stages.contains(&stage) {
                assert_eq!(result, Ok(()), "call {index} in stage {stage}");
            } else {
                match stage {
                    4 => assert_eq!(result, Ok(()), "call {index}"),
                    _ => assert!(matches!(result, Err(UsageError::WrongState(_)))),
                }
                assert_eq!((server.poll(), alloc::format!("{server:?}")), before);
            }
        }
    }
    let refused = server_at(1).refuse(T0, CloseCode::UnknownMember, Duration::ZERO);
    assert!(matches!(refused, Err(UsageError::InvalidArgument(_))));
}

#[test]
fn client_that_misbehaves_before_the_verdict_makes_no_call_fail() {
    let (_, mut server, ack) = before_flight(2);
    let (_, actions) = receive(&mut server, &ack);
    assert!(matches!(
        actions[..],
        [LinkAction::PeerAuthenticated { .. }]
    ));
    assert_eq!(server.handle(T0, LinkInput::Bytes(b"early")), Ok(()));

    assert_eq!(server.admit(T0, &mut ChallengeCache::new()), Ok(()));
    assert_eq!(server.send(T0, b"welcome"), Ok(()));
    server.close(T0, CloseCode::GoingAway, Duration::ZERO);
    let closed = LinkAction::Closed(PeerError::BadFrame.into());
    assert_eq!(drain(&mut server), (Bytes::new(), [closed].into()));
}

#[test]
fn close_for_a_violation_tells_the_peer_nothing() {
    let (_, mut server) = open_pair();
    drain(&mut server);
    server.close(T0, PeerError::BadMessage, Duration::ZERO);
    let closed = LinkAction::Closed(PeerError::BadMessage.into());
    assert_eq!(drain(&mut server), (Bytes::new(), [closed].into()));
}

#[test]
fn end_of_stream_closes_link_once_after_its_messages() {
    let (mut client, mut server) = open_pair();
    drain(&mut server);
    assert_eq!(client.send(T0, b"last"), Ok(()));
    assert_eq!(server.send(T0, b"unsent"), Ok(()));
    let last = client.take_output();
    assert_eq!(server.handle(T0, LinkInput::Bytes(&last)), Ok(()));

    let closed = LinkAction::Closed(CloseReason::Disconnected);
    for expected in [
        [LinkAction::Message("last".into()), closed].into(),
        Vec::new(),
    ] {
        assert_eq!(server.handle(T0, LinkInput::Disconnected), Ok(()));
        assert_eq!(drain(&mut server), (Bytes::new(), expected));
    }
}

#[test]
fn bytes_that_arrive_before_decision_close_link() {
    for flight_index in [0, 2] {
        let (_, mut server, flight) = before_flight(flight_index);
        let (_, actions) = receive(&mut server, &[&flight[..], &[0]].concat());
        assert_eq!(actions, [LinkAction::Closed(PeerError::BadFrame.into())]);
    }
}

#[test]
fn link_that_is_never_polled_refuses_bytes_until_it_is() {
    let (mut client, mut server) = open_pair();
    drain(&mut server);
    let [first, last] = [MAX_UNPOLLED, 1].map(|count| {
        (0..count).for_each(|_| assert_eq!(client.send(T0, b""), Ok(())));
        client.take_output()
    });
    assert_eq!(server.handle(T0, LinkInput::Bytes(&first)), Ok(()));
    assert_eq!(
        server.handle(T0, LinkInput::Bytes(&last)),
        Err(UsageError::Busy)
    );
    assert_eq!(drain(&mut server).1.len(), MAX_UNPOLLED);
    assert_eq!(
        receive(&mut server, &last).1,
        [LinkAction::Message(Bytes::new())]
    );
}

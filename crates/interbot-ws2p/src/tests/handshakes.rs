//! Tests of the WS2P version 1 handshake, of redialling, and of links that download the blockchain.

use super::net::Ws2pNetwork;
use super::*;

fn pair() -> Ws2pNetwork {
    Ws2pNetwork::new(vec![new_node("1", config(1)), new_node("2", config(2))])
}

#[test]
fn handshake_authenticates_both_nodes() {
    let mut net = pair();
    net.nodes[0].dial(Instant::ZERO, &Ws2pNetwork::url(1));
    net.settle();
    let keys = [0, 1].map(|node| net.nodes[node].key());
    let connected = |node: usize, is_dialled| {
        (
            node,
            Ws2pEvent::Connected {
                link: LinkId(0),
                key: keys[1 - node],
                is_dialled,
            },
        )
    };
    net.events.sort_by_key(|(node, _)| *node);
    assert_eq!(net.events, [connected(0, true), connected(1, false)]);
    // The only remaining timer is the next dial round.
    net.advance_to(secs(599));
    assert_eq!(net.events.len(), 2);
    assert_eq!(net.nodes[0].wake_at(), secs(600));
}

#[test]
fn unreachable_address_is_redialled_with_backoff() {
    let mut node = new_node("1", config(1));
    node.dial(Instant::ZERO, "ws://nowhere:80");
    let (mut now, mut dials) = (Instant::ZERO, Vec::new());
    while now < secs(600) {
        for action in actions(&mut node) {
            if let Ws2pAction::Dial { link, .. } = action {
                dials.push(now);
                node.handle_disconnected(now, link);
            }
        }
        now = node.wake_at();
        node.handle_timeout(now);
    }
    let delays: Vec<u64> = dials
        .windows(2)
        .map(|pair| pair[1].since(pair[0]).as_secs())
        .collect();
    assert!((18..40).contains(&dials.len()), "{delays:?}");
    assert!(
        delays[0] < 2 && delays.iter().all(|delay| *delay <= 45) && *delays.last().unwrap() >= 15,
        "{delays:?}"
    );
}

#[test]
fn silent_handshake_times_out_after_15_seconds() {
    let mut node = new_node("1", config(1));
    let link = node.handle_accepted(Instant::ZERO).unwrap();
    assert_eq!(sent(&mut node).len(), 1, "CONNECT must be sent immediately");
    assert_eq!(node.wake_at(), secs(15));
    node.handle_timeout(Instant::from_millis(14_999));
    assert_eq!(actions(&mut node), []);
    node.handle_timeout(secs(15));
    let disconnected = Ws2pEvent::Disconnected {
        link,
        key: None,
        reason: DisconnectReason::Timeout,
    };
    assert_eq!(
        actions(&mut node),
        [
            Ws2pAction::Close {
                link,
                is_abrupt: false
            },
            Ws2pAction::Notify(disconnected)
        ]
    );
}

#[test]
fn handshake_timeout_is_doubled_over_tor() {
    let mut node = new_node("1", config(1));
    let link = node.dial_for_sync(Instant::ZERO, "ws://3k2zqwertyuiop22.onion:80");
    node.handle_dialled(secs(5), link);
    assert_eq!(node.wake_at(), secs(35));
}

#[test]
fn rejected_peer_is_disconnected_or_left_to_time_out_as_configured() {
    for close_rejected in [false, true] {
        let mut node = new_node(
            "1",
            Ws2pConfig {
                close_rejected,
                ..config(1)
            },
        );
        let peer = ScriptedPeer::new("2");
        let link = node.handle_accepted(Instant::ZERO).unwrap();
        actions(&mut node);
        let other = peer
            .connect("CONNECT", "mine")
            .replace('}', r#","currency":"g1-test"}"#);
        node.handle_text(secs(1), link, &other);
        if !close_rejected {
            assert_eq!(actions(&mut node), []);
            // The peer may disconnect before the timeout.
            node.handle_disconnected(secs(14), link);
        }
        assert_eq!(
            disconnect_reasons(&mut node),
            [DisconnectReason::Rejected(RejectReason::CurrencyMismatch)]
        );
    }
}

#[test]
fn bad_signature_in_handshake_ack_or_ok_closes_link() {
    let mut node = new_node("1", config(1));
    let peer = ScriptedPeer::new("2");
    for (wrong_ack, wrong_ok) in [(true, false), (false, true)] {
        let link = node.handle_accepted(Instant::ZERO).unwrap();
        let challenge = String::from(sent(&mut node)[0]["challenge"].as_str().unwrap());
        node.handle_text(secs(1), link, &peer.connect("CONNECT", "mine"));
        node.handle_text(
            secs(1),
            link,
            &peer.ack(if wrong_ack { "another" } else { &challenge }),
        );
        assert_eq!(node.links.contains_key(&link), !wrong_ack);
        // An OK signs its sender's own challenge.
        node.handle_text(
            secs(1),
            link,
            &peer.ok(if wrong_ok { &challenge } else { "mine" }),
        );
        let output = actions(&mut node);
        assert!(output.contains(&Ws2pAction::Close {
            link,
            is_abrupt: false
        }));
        let disconnected = Ws2pEvent::Disconnected {
            link,
            key: None,
            reason: DisconnectReason::AuthenticationFailed,
        };
        assert_eq!(output.last(), Some(&Ws2pAction::Notify(disconnected)));
    }
}

#[test]
fn dialled_peer_with_unexpected_key_is_rejected() {
    let mut node = new_node("1", config(1));
    let expected = ScriptedPeer::new("2").key();
    let link = node.add_link(
        Some("ws://somewhere:80".into()),
        Some(expected),
        None,
        LinkMode::V1 { is_sync: false },
    );
    node.handle_dialled(secs(0), link);
    actions(&mut node);
    node.handle_text(
        secs(1),
        link,
        &ScriptedPeer::new("3").connect("CONNECT", "mine"),
    );
    assert_eq!(actions(&mut node), []);
    node.handle_timeout(secs(15));
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::Rejected(RejectReason::KeyMismatch)]
    );
}

#[test]
fn early_handshake_confirmation_is_ignored_and_repeated_handshake_messages_are_errors() {
    let mut node = new_node("1", config(1));
    let peer = ScriptedPeer::new("2");
    let link = node.handle_accepted(Instant::ZERO).unwrap();
    let challenge = String::from(sent(&mut node)[0]["challenge"].as_str().unwrap());
    node.handle_text(secs(1), link, &peer.ok("mine"));
    node.handle_text(secs(1), link, &peer.connect("CONNECT", "first"));
    // A later CONNECT replaces the challenge.
    node.handle_text(secs(1), link, &peer.connect("CONNECT", "mine"));
    node.handle_text(secs(1), link, &peer.ack(&challenge));
    node.handle_text(secs(1), link, &peer.ok("mine"));
    assert_eq!(node.connected().count(), 1);
    actions(&mut node);
    for _ in 0..2 {
        node.handle_text(secs(2), link, &peer.ack(&challenge));
        node.handle_text(secs(2), link, &peer.ok("mine"));
    }
    assert_eq!(
        actions(&mut node),
        [],
        "four errors must not close the link"
    );
    node.handle_text(secs(2), link, &peer.connect("CONNECT", "again"));
    assert!(actions(&mut node).contains(&Ws2pAction::Close {
        link,
        is_abrupt: true
    }));
}

#[test]
fn peer_downloading_chain_may_reconnect_for_20_minutes_then_must_wait_20_minutes() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "SYNC");
    assert_eq!(node.connected().count(), 1);
    node.handle_text(
        secs(1),
        link,
        r#"{"reqId":"a","body":{"name":"CURRENT","params":{}}}"#,
    );
    assert!(
        actions(&mut node)
            .iter()
            .any(|action| matches!(action, Ws2pAction::HandleRequest { .. }))
    );
    // The link reaches its time limit.
    node.handle_timeout(secs(1_200));
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::SyncEnded]);
    for (second, is_accepted) in [(1_199, true), (1_200, false), (2_399, false), (2_400, true)] {
        let mut node = new_node("1", config(1));
        let first = peer.handshake(&mut node, secs(0), "SYNC");
        node.close(secs(1), first);
        peer.handshake(&mut node, secs(second), "SYNC");
        assert_eq!(
            node.connected().count(),
            usize::from(is_accepted),
            "after {second} s"
        );
    }
    // At most 15 keys may sync at once.
    let mut node = new_node("1", config(1));
    for name in 10..26 {
        ScriptedPeer::new(&name.to_string()).handshake(&mut node, secs(0), "SYNC");
    }
    assert_eq!(node.connected().count(), 15);
}

#[test]
fn chain_download_link_carries_only_requests_and_server_tip_announcements() {
    let mut net = pair();
    let link = net.nodes[0].dial_for_sync(Instant::ZERO, &Ws2pNetwork::url(1));
    net.settle();
    assert_eq!((net.links(0), net.links(1)), (1, 1));
    for node in &mut net.nodes[..2] {
        node.set_current(secs(1), stamp(7));
    }
    net.advance_to(secs(2));
    let heads = net
        .events
        .iter()
        .filter(|(node, event)| matches!(event, Ws2pEvent::Head { .. }) && *node == 0);
    assert_eq!(heads.count(), 1, "the responder must send its HEAD");
    assert_eq!(
        net.links(0),
        1,
        "the initiator must not send a HEAD, which would close the link"
    );
    assert!(
        net.nodes[0]
            .send_request(secs(3), link, Query::Current)
            .is_some()
    );
    net.settle();
    let is_response = |(_, event): &(usize, Ws2pEvent)| {
        matches!(
            event,
            Ws2pEvent::Response {
                response: Response::Block(None),
                ..
            }
        )
    };
    assert!(net.events.iter().any(is_response));
    let peer = ScriptedPeer::new("3");
    let link = peer.handshake(&mut net.nodes[1], secs(3), "SYNC");
    net.nodes[1].handle_text(
        secs(3),
        link,
        &heads_frame(&[peer.head(&stamp(7).to_string(), 1)]),
    );
    assert_eq!(
        disconnect_reasons(&mut net.nodes[1]),
        [DisconnectReason::SyncEnded]
    );
}

#[test]
fn node_that_dials_its_own_address_does_not_link_with_itself() {
    let now = secs(0);
    for is_v2 in [false, true] {
        let mut node = new_node("1", crate::v2::tests::v2_config(0));
        let (outbound, inbound) = if is_v2 {
            let link = node.dial_v2_for_sync(now, "ws://own:80", None).unwrap();
            (link, node.handle_accepted_v2(now).unwrap())
        } else {
            let link = node.dial_for_sync(now, "ws://own:80");
            (link, node.handle_accepted(now).unwrap())
        };
        node.handle_dialled(now, outbound);

        let mut outcome = None;
        let other = |link| if link == outbound { inbound } else { outbound };
        while let Some(action) = node.poll() {
            match action {
                Ws2pAction::Send { link, text } => node.handle_text(now, other(link), &text),
                Ws2pAction::SendBinary { link, bytes } => {
                    node.handle_binary(now, other(link), &bytes)
                }
                Ws2pAction::Notify(Ws2pEvent::Disconnected { link, reason, .. })
                    if link == outbound =>
                {
                    outcome = Some(reason)
                }
                _ => {}
            }
        }
        let is_authenticated = |state: &LinkState| state.status().is_authenticated;
        assert!(!node.links.values().any(is_authenticated), "v2: {is_v2}");

        // Version 1 reports a rejection only when the handshake times out.
        let rejection = DisconnectReason::Rejected(RejectReason::OwnNode);
        assert_eq!(outcome, is_v2.then_some(rejection));
    }
}

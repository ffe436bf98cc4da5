use super::net::Ws2pNet;
use super::*;

fn pair() -> Ws2pNet {
    Ws2pNet::new(vec![machine("1", config(1)), machine("2", config(2))])
}

#[test]
fn two_nodes_connect_and_know_each_other() {
    let mut net = pair();
    net.nodes[0].dial(Instant::ZERO, &Ws2pNet::url(1));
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
    // Nothing is due but the next look around.
    net.run_until(secs(599));
    assert_eq!(net.events.len(), 2);
    assert_eq!(net.nodes[0].wake_at(), secs(600));
}

#[test]
fn a_lost_address_is_dialled_again_soon_and_then_twice_a_minute() {
    let mut node = machine("1", config(1));
    node.dial(Instant::ZERO, "ws://nowhere:80");
    let (mut now, mut dials) = (Instant::ZERO, Vec::new());
    while now < secs(600) {
        for action in actions(&mut node) {
            if let Ws2pAction::Dial { link, .. } = action {
                dials.push(now);
                node.handle_closed(now, link);
            }
        }
        now = node.wake_at();
        node.handle_tick(now);
    }
    let waits: Vec<u64> = dials
        .windows(2)
        .map(|two| two[1].since(two[0]).as_secs())
        .collect();
    assert!((18..40).contains(&dials.len()), "{waits:?}");
    assert!(
        waits[0] < 2 && waits.iter().all(|wait| *wait <= 45) && *waits.last().unwrap() >= 15,
        "{waits:?}"
    );
}

#[test]
fn who_says_nothing_is_closed_after_fifteen_seconds() {
    let mut node = machine("1", config(1));
    let link = node.handle_accepted(Instant::ZERO).unwrap();
    assert_eq!(sent(&mut node).len(), 1, "it says who it is at once");
    assert_eq!(node.wake_at(), secs(15));
    node.handle_tick(Instant::from_millis(14_999));
    assert_eq!(actions(&mut node), []);
    node.handle_tick(secs(15));
    let why = Ws2pEvent::Disconnected {
        link,
        key: None,
        why: LinkEnd::Timeout,
    };
    assert_eq!(
        actions(&mut node),
        [
            Ws2pAction::Close {
                link,
                is_abrupt: false
            },
            Ws2pAction::Notify(why)
        ]
    );
}

#[test]
fn through_tor_there_is_twice_the_time() {
    let mut node = machine("1", config(1));
    let link = node.dial_for_sync(Instant::ZERO, "ws://3k2zqwertyuiop22.onion:80");
    node.handle_dialled(secs(5), link);
    assert_eq!(node.wake_at(), secs(35));
}

#[test]
fn a_refused_key_hears_nothing_or_is_closed_at_once() {
    for closes_refused in [false, true] {
        let mut node = machine(
            "1",
            Ws2pConfig {
                closes_refused,
                ..config(1)
            },
        );
        let peer = Ws2pPuppet::new("2");
        let link = node.handle_accepted(Instant::ZERO).unwrap();
        actions(&mut node);
        let other = peer
            .connect("CONNECT", "mine")
            .replace('}', r#","currency":"g1-test"}"#);
        node.handle_text(secs(1), link, &other);
        if !closes_refused {
            assert_eq!(actions(&mut node), []);
            // The other side may go first.
            node.handle_closed(secs(14), link);
        }
        assert_eq!(
            ended(&mut node),
            [LinkEnd::Refused(Rejection::OtherCurrency)]
        );
    }
}

#[test]
fn a_wrong_proof_ends_the_link_at_once() {
    let mut node = machine("1", config(1));
    let peer = Ws2pPuppet::new("2");
    for (wrong_ack, wrong_ok) in [(true, false), (false, true)] {
        let link = node.handle_accepted(Instant::ZERO).unwrap();
        let challenge = String::from(sent(&mut node)[0]["challenge"].as_str().unwrap());
        node.handle_text(secs(1), link, &peer.connect("CONNECT", "mine"));
        node.handle_text(
            secs(1),
            link,
            &peer.ack(if wrong_ack { "another" } else { &challenge }),
        );
        assert_eq!(node.ties.contains_key(&link), !wrong_ack);
        // The challenge of an OK is that of its sender.
        node.handle_text(
            secs(1),
            link,
            &peer.ok(if wrong_ok { &challenge } else { "mine" }),
        );
        let all = actions(&mut node);
        assert!(all.contains(&Ws2pAction::Close {
            link,
            is_abrupt: false
        }));
        let why = Ws2pEvent::Disconnected {
            link,
            key: None,
            why: LinkEnd::Forged,
        };
        assert_eq!(all.last(), Some(&Ws2pAction::Notify(why)));
    }
}

#[test]
fn a_dialled_peer_has_the_key_that_was_expected() {
    let mut node = machine("1", config(1));
    let expected = Ws2pPuppet::new("2").key();
    let link = node.add_tie(
        Some("ws://somewhere:80".into()),
        Some(expected),
        None,
        Speech::V1 { is_sync: false },
    );
    node.handle_dialled(secs(0), link);
    actions(&mut node);
    node.handle_text(
        secs(1),
        link,
        &Ws2pPuppet::new("3").connect("CONNECT", "mine"),
    );
    assert_eq!(actions(&mut node), []);
    node.handle_tick(secs(15));
    assert_eq!(ended(&mut node), [LinkEnd::Refused(Rejection::OtherKey)]);
}

#[test]
fn an_ok_before_anything_else_means_nothing_and_words_that_come_twice_are_errors() {
    let mut node = machine("1", config(1));
    let peer = Ws2pPuppet::new("2");
    let link = node.handle_accepted(Instant::ZERO).unwrap();
    let challenge = String::from(sent(&mut node)[0]["challenge"].as_str().unwrap());
    node.handle_text(secs(1), link, &peer.ok("mine"));
    node.handle_text(secs(1), link, &peer.connect("CONNECT", "first"));
    // The last challenge counts.
    node.handle_text(secs(1), link, &peer.connect("CONNECT", "mine"));
    node.handle_text(secs(1), link, &peer.ack(&challenge));
    node.handle_text(secs(1), link, &peer.ok("mine"));
    assert_eq!(node.connected().count(), 1);
    actions(&mut node);
    for _ in 0..2 {
        node.handle_text(secs(2), link, &peer.ack(&challenge));
        node.handle_text(secs(2), link, &peer.ok("mine"));
    }
    assert_eq!(actions(&mut node), [], "four errors");
    node.handle_text(secs(2), link, &peer.connect("CONNECT", "again"));
    assert!(actions(&mut node).contains(&Ws2pAction::Close {
        link,
        is_abrupt: true
    }));
}

#[test]
fn who_fetches_the_chain_may_come_again_for_twenty_minutes_and_then_not_for_as_long() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "SYNC");
    assert_eq!(node.connected().count(), 1);
    node.handle_text(
        secs(1),
        link,
        r#"{"reqId":"a","body":{"name":"CURRENT","params":{}}}"#,
    );
    assert!(
        actions(&mut node)
            .iter()
            .any(|action| matches!(action, Ws2pAction::Answer { .. }))
    );
    // Its time is over.
    node.handle_tick(secs(1_200));
    assert_eq!(ended(&mut node), [LinkEnd::SyncOver]);
    for (at, is_accepted) in [(1_199, true), (1_200, false), (2_399, false), (2_400, true)] {
        let mut node = machine("1", config(1));
        let first = peer.come(&mut node, secs(0), "SYNC");
        node.close(secs(1), first);
        peer.come(&mut node, secs(at), "SYNC");
        assert_eq!(
            node.connected().count(),
            usize::from(is_accepted),
            "after {at} s"
        );
    }
    // Fifteen at once.
    let mut node = machine("1", config(1));
    for name in 10..26 {
        Ws2pPuppet::new(&name.to_string()).come(&mut node, secs(0), "SYNC");
    }
    assert_eq!(node.connected().count(), 15);
}

#[test]
fn a_link_for_fetching_the_chain_carries_requests_and_heads_alone() {
    let mut net = pair();
    let link = net.nodes[0].dial_for_sync(Instant::ZERO, &Ws2pNet::url(1));
    net.settle();
    assert_eq!((net.links(0), net.links(1)), (1, 1));
    for node in 0..2 {
        net.nodes[node].set_current(secs(1), stamp(7));
    }
    net.run_until(secs(2));
    let heads = net
        .events
        .iter()
        .filter(|(node, event)| matches!(event, Ws2pEvent::Head { .. }) && *node == 0);
    assert_eq!(heads.count(), 1, "the one who serves says its HEAD");
    assert_eq!(
        net.links(0),
        1,
        "the one who fetches does not: its link would end"
    );
    assert!(net.nodes[0].ask(secs(3), link, Query::Current).is_some());
    net.settle();
    let answered = |(_, event): &(usize, Ws2pEvent)| {
        matches!(
            event,
            Ws2pEvent::Response {
                response: Response::Block(None),
                ..
            }
        )
    };
    assert!(net.events.iter().any(answered));
    let peer = Ws2pPuppet::new("3");
    let link = peer.come(&mut net.nodes[1], secs(3), "SYNC");
    net.nodes[1].handle_text(
        secs(3),
        link,
        &bundle(&[peer.head(&stamp(7).to_string(), 1)]),
    );
    assert_eq!(ended(&mut net.nodes[1]), [LinkEnd::SyncOver]);
}

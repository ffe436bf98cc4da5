//! Neighbour discovery and the delivery of texts.

use super::net::{ChatNetwork, address};
use crate::*;

const TRANSPORTS: [ChatTransport; 2] = [ChatTransport::Udp, ChatTransport::Tcp];

#[test]
fn public_channel_delivers_and_acknowledges_chat_message() {
    for transport in TRANSPORTS {
        let mut net = ChatNetwork::new(2, transport, 1, 0);
        net.with_node(1, |node, now| node.dial(now, address(0)));
        for index in 0..2 {
            net.with_node(index, |node, now| node.join(now, "tea", false))
                .unwrap();
        }
        net.run(3_000);
        assert_eq!(
            (net.members(0, "tea"), net.members(1, "tea")),
            (vec![0, 1], vec![0, 1]),
            "{transport:?}"
        );
        let copies = net
            .with_node(0, |node, now| node.send_text(now, "tea", "hot, é and 🍵"))
            .unwrap();
        net.run(2_000);
        assert_eq!(
            net.received_texts(1),
            ["node1: hot, é and 🍵"],
            "{transport:?} {:#?}",
            net.events
        );
        assert_eq!(net.received_texts(0), [""; 0]);
        let [(to, id)] = &copies[..] else {
            panic!("{copies:?}")
        };
        assert!(net.events[0].contains(&PtpchatEvent::Acked(to.clone(), *id)));
    }
}

#[test]
fn members_only_channel_delivers_messages_over_four_lossy_hops() {
    for seed in 0..20 {
        let mut net = ChatNetwork::line(5, ChatTransport::Udp, seed, 20);
        net.run(15_000);
        for index in [0, 4] {
            net.with_node(index, |node, now| node.join(now, "tea", true))
                .unwrap();
        }
        net.run_and_admit(20_000);
        assert_eq!(
            (net.members(0, "tea"), net.members(4, "tea")),
            (vec![0, 4], vec![0, 4]),
            "seed {seed}"
        );
        for n in 0..5 {
            net.with_node(0, |node, now| node.send_text(now, "tea", &format!("{n}")))
                .unwrap();
            net.with_node(4, |node, now| node.send_text(now, "tea", &format!("{n}")))
                .unwrap();
            net.run(1_000);
        }
        net.run(32_000);
        for (index, other) in [(0, "node5"), (4, "node1")] {
            let mut texts = net.received_texts(index);
            texts.sort();
            assert_eq!(
                texts,
                [0, 1, 2, 3, 4].map(|n| format!("{other}: {n}")),
                "seed {seed}"
            );
        }
        assert!((1..4).all(|index| net.received_texts(index).is_empty()));
    }
}

#[test]
fn former_member_receives_no_texts() {
    for transport in TRANSPORTS {
        let mut net = ChatNetwork::line(3, transport, 1, 0);
        for index in 0..3 {
            net.with_node(index, |node, now| node.join(now, "tea", true))
                .unwrap();
        }
        net.run_and_admit(10_000);
        assert_eq!(
            [0, 1, 2].map(|index| net.members(index, "tea")),
            [[0, 1, 2]; 3],
            "{transport:?} {:#?}",
            net.events
        );
        net.with_node(0, |node, now| node.send_text(now, "tea", "all"))
            .unwrap();
        net.run(1_000);
        assert_eq!(
            [1, 2].map(|index| net.received_texts(index)),
            [["node1: all"]; 2]
        );
        net.with_node(1, |node, now| node.leave(now, "tea"))
            .unwrap();
        net.run(2_000);
        assert_eq!([0, 2].map(|index| net.members(index, "tea")), [[0, 2]; 2]);
        net.with_node(0, |node, now| node.send_text(now, "tea", "two"))
            .unwrap();
        net.run(2_000);
        assert_eq!(
            (net.received_texts(1).len(), net.received_texts(2).len()),
            (1, 2),
            "{transport:?}"
        );
    }
}

#[test]
fn hole_punching_links_two_nodes_behind_nats() {
    for transport in TRANSPORTS {
        for (first, second) in [(1, 2), (2, 1)] {
            let mut net = ChatNetwork::new(3, transport, 1, 0);
            net.nats[1] = Some(Default::default());
            net.nats[2] = Some(Default::default());
            net.nodes[first].config.target_neighbours = 2;
            for index in [1, 2] {
                net.with_node(index, |node, now| node.dial(now, address(0)));
            }
            net.run(30_000);
            let is_neighbour = |index: usize, other: usize| {
                let node = net.nodes[other].local_node();
                net.events[index]
                    .iter()
                    .any(|event| matches!(event, PtpchatEvent::NeighbourUp(up, _) if up == node))
            };
            assert!(
                is_neighbour(first, second) && is_neighbour(second, first),
                "{transport:?} {first} {:#?}",
                net.events
            );
        }
    }
}

#[test]
fn text_without_route_is_reported_as_undelivered_at_once() {
    // Node 0 notices the missing route itself, or after a NACK from node 1.
    for delay in [0, 2_000] {
        let mut net = ChatNetwork::line(3, ChatTransport::Tcp, 1, 0);
        for index in [0, 2] {
            net.with_node(index, |node, now| node.join(now, "tea", false))
                .unwrap();
        }
        net.run(10_000);
        net.restart(2);
        net.run(delay);
        let copies = net
            .with_node(0, |node, now| node.send_text(now, "tea", "hello?"))
            .unwrap();
        net.run(100);
        let [(to, id)] = &copies[..] else {
            panic!("{copies:?}")
        };
        assert!(
            net.events[0].contains(&PtpchatEvent::Undelivered(to.clone(), *id)),
            "{delay}"
        );
    }
}

#[test]
fn text_that_expires_at_a_relay_is_reported_by_name_whatever_arrives_meanwhile() {
    let mut net = ChatNetwork::line(3, ChatTransport::Udp, 1, 0);
    for index in [0, 2] {
        net.with_node(index, |node, now| node.join(now, "tea", false))
            .unwrap();
    }
    net.run(10_000);

    net.blocked.insert((1, 2));
    net.with_node(0, |node, now| node.send_text(now, "tea", "hello?"))
        .unwrap();
    // Other traffic displaces everything from the duplicate filter.
    net.nodes[0].seen.clear();
    net.run(40_000);

    let names = net.events[0].iter().filter_map(|event| match event {
        PtpchatEvent::Undelivered(to, _) => Some(&*to.name),
        _ => None,
    });
    assert_eq!(Vec::from_iter(names), ["node3"]);
}

#[test]
fn announced_channel_is_listed_until_its_announcements_end() {
    let mut net = ChatNetwork::line(3, ChatTransport::Udp, 1, 0);
    for (index, name) in [(0, "milk"), (1, "tea"), (2, "tea")] {
        net.with_node(index, |node, now| node.join(now, name, false))
            .unwrap();
    }
    let list = |net: &ChatNetwork| -> Vec<_> {
        let channels = net.nodes[0].channels().into_iter();
        channels
            .map(|channel| (channel.name, channel.is_joined, channel.members))
            .collect()
    };
    net.run(300_000);
    assert_eq!(
        list(&net),
        [("milk".into(), true, 1), ("tea".into(), false, 2)]
    );
    for index in [1, 2] {
        net.with_node(index, |node, now| node.leave(now, "tea"))
            .unwrap();
    }
    net.run(160_000);
    assert_eq!(list(&net), [("milk".into(), true, 1)]);
}

#[test]
fn flood_of_channel_announcements_is_bounded() {
    let mut net = ChatNetwork::line(2, ChatTransport::Tcp, 1, 0);
    for n in 0..300 {
        net.with_node(1, |node, now| node.join(now, &format!("channel{n}"), false))
            .unwrap();
        net.run(50);
    }
    assert_eq!(net.nodes[0].channels().len(), 256);
}

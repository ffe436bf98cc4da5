//! Nodes that find each other and talk.

use super::super::*;
use super::net::{ChatNet, address};

const BOTH: [ChatTransport; 2] = [ChatTransport::Udp, ChatTransport::Tcp];

#[test]
fn two_nodes_meet_and_chat_in_an_open_channel() {
    for transport in BOTH {
        let mut net = ChatNet::new(2, transport, 1, 0);
        net.tell(1, |node, now| node.dial(now, address(0)));
        for who in 0..2 {
            net.tell(who, |node, now| node.join(now, "tea", false))
                .unwrap();
        }
        net.run(3_000);
        assert_eq!(
            (net.members(0, "tea"), net.members(1, "tea")),
            (vec![0, 1], vec![0, 1]),
            "{transport:?}"
        );
        let copies = net
            .tell(0, |node, now| node.say(now, "tea", "hot, é and 🍵"))
            .unwrap();
        net.run(2_000);
        assert_eq!(
            net.said(1),
            ["node1: hot, é and 🍵"],
            "{transport:?} {:#?}",
            net.heard
        );
        assert_eq!(net.said(0), [""; 0]);
        let [(to, id)] = &copies[..] else {
            panic!("{copies:?}")
        };
        assert!(net.heard[0].contains(&PtpchatEvent::Acked(to.clone(), *id)));
    }
}

#[test]
fn the_ends_of_a_line_of_five_talk_in_a_closed_channel_over_bad_wires() {
    for seed in 0..20 {
        let mut net = ChatNet::line(5, ChatTransport::Udp, seed, 20);
        net.run(15_000);
        for who in [0, 4] {
            net.tell(who, |node, now| node.join(now, "tea", true))
                .unwrap();
        }
        net.run_and_admit(20_000);
        assert_eq!(
            (net.members(0, "tea"), net.members(4, "tea")),
            (vec![0, 4], vec![0, 4]),
            "seed {seed}"
        );
        for n in 0..5 {
            net.tell(0, |node, now| node.say(now, "tea", &format!("{n}")))
                .unwrap();
            net.tell(4, |node, now| node.say(now, "tea", &format!("{n}")))
                .unwrap();
            net.run(1_000);
        }
        net.run(32_000);
        for (who, other) in [(0, "node5"), (4, "node1")] {
            let mut said = net.said(who);
            said.sort();
            assert_eq!(
                said,
                [0, 1, 2, 3, 4].map(|n| format!("{other}: {n}")),
                "seed {seed}"
            );
        }
        assert!((1..4).all(|it| net.said(it).is_empty()));
    }
}

#[test]
fn who_leaves_a_closed_channel_reads_no_more() {
    for transport in BOTH {
        let mut net = ChatNet::line(3, transport, 1, 0);
        for who in 0..3 {
            net.tell(who, |node, now| node.join(now, "tea", true))
                .unwrap();
        }
        net.run_and_admit(10_000);
        assert_eq!(
            [0, 1, 2].map(|it| net.members(it, "tea")),
            [[0, 1, 2]; 3],
            "{transport:?} {:#?}",
            net.heard
        );
        net.tell(0, |node, now| node.say(now, "tea", "all"))
            .unwrap();
        net.run(1_000);
        assert_eq!([1, 2].map(|it| net.said(it)), [["node1: all"]; 2]);
        net.tell(1, |node, now| node.leave(now, "tea")).unwrap();
        net.run(2_000);
        assert_eq!([0, 2].map(|it| net.members(it, "tea")), [[0, 2]; 2]);
        net.tell(0, |node, now| node.say(now, "tea", "two"))
            .unwrap();
        net.run(2_000);
        assert_eq!(
            (net.said(1).len(), net.said(2).len()),
            (1, 2),
            "{transport:?}"
        );
    }
}

#[test]
fn two_behind_nats_meet_through_one_who_sees_both() {
    for transport in BOTH {
        for (first, second) in [(1, 2), (2, 1)] {
            let mut net = ChatNet::new(3, transport, 1, 0);
            (net.nats[1], net.nats[2]) = (Some(Default::default()), Some(Default::default()));
            net.nodes[first].config.neighbours = 2;
            for it in [1, 2] {
                net.tell(it, |node, now| node.dial(now, address(0)));
            }
            net.run(30_000);
            let met = |it: usize, other: usize| {
                let node = net.nodes[other].own();
                net.heard[it]
                    .iter()
                    .any(|event| matches!(event, PtpchatEvent::Node(it, _) if it == node))
            };
            assert!(
                met(first, second) && met(second, first),
                "{transport:?} {first} {:#?}",
                net.heard
            );
        }
    }
}

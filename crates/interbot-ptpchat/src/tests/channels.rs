//! Channel membership, admission and key rotation.

use interbot_testkit::network::Simulation;
use serde_json::Value;

use super::net::{ChatNetwork, address};
use crate::channels::{MAX_MEMBERS, associated_data};
use crate::*;

const TRANSPORTS: [ChatTransport; 2] = [ChatTransport::Udp, ChatTransport::Tcp];

/// Returns a test network of three nodes in a line topology, which have all joined one chat
/// channel.
fn three_members(transport: ChatTransport, is_closed: bool, seed: u64) -> ChatNetwork {
    let mut net = ChatNetwork::line(3, transport, seed, 0);
    for index in 0..3 {
        net.with_node(index, |node, now| node.join(now, "tea", is_closed))
            .unwrap();
    }
    net.run_and_admit(10_000);
    assert_eq!(
        [0, 1, 2].map(|index| net.members(index, "tea")),
        [[0, 1, 2]; 3],
        "{transport:?} {seed} {:#?}",
        net.events
    );
    net
}

#[test]
fn concurrent_channel_joins_converge_to_one_member_list() {
    for transport in TRANSPORTS {
        for seed in 0..20 {
            three_members(transport, false, seed);
            three_members(transport, true, seed);
        }
    }
}

#[test]
fn one_of_two_members_can_join_again_with_the_stamp_of_its_departure() {
    let mut net = ChatNetwork::line(2, ChatTransport::Tcp, 1, 0);
    for index in 0..2 {
        net.with_node(index, |node, now| node.join(now, "tea", false))
            .unwrap();
    }
    net.run(10_000);

    net.with_node(1, |node, now| node.leave(now, "tea"))
        .unwrap();
    net.with_node(1, |node, now| node.join(now, "tea", false))
        .unwrap();
    net.run(5_000);
    assert_eq!([0, 1].map(|index| net.members(index, "tea")), [[0, 1]; 2]);
}

#[test]
fn text_is_queued_for_all_members_or_for_none() {
    let mut net = ChatNetwork::line(4, ChatTransport::Udp, 1, 0);
    for index in 0..4 {
        net.with_node(index, |node, now| node.join(now, "tea", false))
            .unwrap();
    }
    net.run(10_000);

    // These leave one of the queue's 1,024 places free.
    for _ in 0..1_024 / 3 {
        let copies = net.with_node(0, |node, now| node.send_text(now, "tea", "line"));
        assert_eq!(copies.unwrap().len(), 3);
    }

    let transmitted = net.sent.len();
    let copies = net.with_node(0, |node, now| node.send_text(now, "tea", "refused"));
    assert_eq!(copies, Ok(Vec::new()));
    net.with_node(0, |node, now| node.handle_timeout(now));
    assert_eq!(net.sent.len(), transmitted);
}

/// Returns the last ciphertext that `from` sent to `to`, and its associated data.
fn last_ciphertext(net: &ChatNetwork, from: usize, to: usize) -> (Vec<u8>, Vec<u8>) {
    let [from_node, to] = [from, to].map(|index| net.nodes[index].local_node().clone());
    let read = |(index, bytes): &(usize, Vec<u8>)| {
        let message = Message::decode(bytes.get(4..)?, &to).ok()?;
        (*index == from && message.verb == "MESSAGE" && message.to.as_ref() == Some(&to))
            .then_some(message)
    };
    let message = net
        .sent
        .iter()
        .rev()
        .find_map(read)
        .expect("no MESSAGE was sent");
    let id = message
        .required_field("channel_id", message::parse_guid)
        .unwrap();
    let time = message
        .required_field("timestamp", message::parse_short_string)
        .unwrap();
    (
        message
            .required_field("message", message::parse_base64)
            .unwrap(),
        associated_data(id, &from_node, &time),
    )
}

#[test]
fn members_only_channel_keys_are_rotated_when_member_leaves() {
    let mut net = three_members(ChatTransport::Tcp, true, 1);
    let ann = net.nodes[0].local_node().clone();
    let keys = |net: &mut ChatNetwork| {
        let created = net.nodes[0].channels["tea"].key.created;
        let member = net.nodes[1]
            .channels
            .get_mut("tea")
            .unwrap()
            .members
            .get_mut(&ann)
            .unwrap();
        core::mem::take(&mut member.keys)
            .into_iter()
            .find(|key| key.created == created)
    };
    let mut old = keys(&mut net).expect("the current key was not received");
    net.with_node(0, |node, now| node.send_text(now, "tea", "before"))
        .unwrap();
    let (text, aad) = last_ciphertext(&net, 0, 1);
    assert_eq!(old.open(&text, &aad).unwrap(), b"before");
    assert_eq!(old.open(&text, &aad), None, "a replay must be rejected");

    net.with_node(1, |node, now| node.leave(now, "tea"))
        .unwrap();
    net.run(2_000);
    assert_eq!([0, 2].map(|index| net.members(index, "tea")), [[0, 2]; 2]);
    net.with_node(0, |node, now| node.send_text(now, "tea", "after"))
        .unwrap();
    net.run(2_000);
    assert_eq!(net.received_texts(2).last().unwrap(), "node1: after");
    let (text, aad) = last_ciphertext(&net, 0, 2);
    assert_eq!(old.open(&text, &aad), None);
}

#[test]
fn text_arrives_although_later_keys_overtake_its_key() {
    let mut net = ChatNetwork::new(7, ChatTransport::Udp, 1, 0);
    for index in 0..7 {
        if index > 0 {
            net.with_node(index, |node, now| node.dial(now, address(0)));
        }
        net.with_node(index, |node, now| node.join(now, "tea", true))
            .unwrap();
    }
    net.run_and_admit(10_000);

    // A departure causes a new key. Node 1 misses the first transmission of it, and of the text.
    net.blocked.insert((0, 1));
    net.with_node(2, |node, now| node.leave(now, "tea"))
        .unwrap();
    net.run(100);
    net.with_node(0, |node, now| node.send_text(now, "tea", "late"))
        .unwrap();
    net.blocked.clear();

    for index in 3..7 {
        net.with_node(index, |node, now| node.leave(now, "tea"))
            .unwrap();
    }
    net.run(5_000);
    assert_eq!(net.received_texts(1), ["node1: late"]);
}

#[test]
fn only_the_latest_keys_are_kept_and_a_dropped_one_cannot_be_replayed() {
    let mut net = three_members(ChatTransport::Udp, true, 1);
    let [ann, bob] = [0, 1].map(|index| net.nodes[index].local_node().clone());
    for number in 0..20 {
        net.with_node(0, |node, now| {
            node.send_text(now, "tea", &number.to_string()).unwrap();
            let channel = node.channels.get_mut("tea").unwrap();
            channel.prepare_key_for(&bob, &mut node.random, now);
            node.handle_timeout(now);
        });
        net.run(200);
    }
    assert_eq!(net.nodes[1].channels["tea"].members[&ann].keys.len(), 16);

    net.nodes[1].seen.clear();
    for (_, bytes) in net.sent.clone().iter().filter(|(from, _)| *from == 0) {
        net.with_node(1, |node, now| node.handle_datagram(now, address(0), bytes));
    }
    assert_eq!(net.received_texts(1).len(), 20);
}

#[test]
fn new_or_restarted_member_gets_no_key_for_earlier_texts() {
    for is_restart in [false, true] {
        let mut net = three_members(ChatTransport::Tcp, true, 1);
        if !is_restart {
            net.with_node(2, |node, now| node.leave(now, "tea"))
                .unwrap();
            net.run(2_000);
        }
        net.with_node(0, |node, now| node.send_text(now, "tea", "before"))
            .unwrap();
        net.run(1_000);
        let (text, aad) = last_ciphertext(&net, 0, 1);

        net.restart(2);
        net.with_node(2, |node, now| node.dial(now, address(1)));
        net.with_node(2, |node, now| node.join(now, "tea", true))
            .unwrap();
        net.run_and_admit(5_000);
        net.with_node(0, |node, now| node.send_text(now, "tea", "after"))
            .unwrap();
        net.run(5_000);
        assert_eq!(net.received_texts(2), ["node1: after"]);

        let members = &mut net.nodes[2].channels.get_mut("tea").unwrap().members;
        for key in members.values_mut().flat_map(|member| &mut member.keys) {
            assert_eq!(key.open(&text, &aad), None, "restart: {is_restart}");
        }
    }
}

#[test]
fn members_only_channel_is_unreadable_until_node_is_admitted() {
    let mut net = ChatNetwork::line(3, ChatTransport::Tcp, 1, 0);
    for index in 0..2 {
        net.with_node(index, |node, now| node.join(now, "tea", true))
            .unwrap();
    }
    net.run_and_admit(5_000);
    net.with_node(2, |node, now| node.join(now, "tea", true))
        .unwrap();
    net.run(70_000);
    let join_request = PtpchatEvent::JoinRequested("tea".into(), net.nodes[2].local_node().clone());
    assert!(net.events[0].contains(&join_request) && net.events[1].contains(&join_request));
    net.with_node(0, |node, now| node.send_text(now, "tea", "secret"))
        .unwrap();
    net.run(5_000);
    assert_eq!(
        (net.received_texts(1), net.received_texts(2)),
        (vec!["node1: secret".into()], vec![])
    );
    assert_eq!([0, 1].map(|index| net.members(index, "tea")), [[0, 1]; 2]);

    for (member, other) in [(0, 2), (2, 0), (2, 1)] {
        net.admit(member, "tea", other);
    }
    net.run(5_000);
    for index in 0..2 {
        net.with_node(index, |node, now| node.send_text(now, "tea", "welcome"))
            .unwrap();
    }
    net.run(5_000);
    assert_eq!(
        net.received_texts(2),
        ["node1: welcome"],
        "an admission must bind no other member"
    );
}

#[test]
fn channels_with_same_name_merge_after_partition() {
    for transport in TRANSPORTS {
        let mut net = ChatNetwork::line(4, transport, 1, 0);
        net.blocked.extend([(1, 2), (2, 1)]);
        net.run(20_000);
        for index in 0..4 {
            net.with_node(index, |node, now| node.join(now, "tea", false))
                .unwrap();
            // Other implementations choose the id at random.
            let node = &mut net.nodes[index];
            node.channels.get_mut("tea").unwrap().id = node.new_id();
        }
        net.run(5_000);
        let ids = |net: &ChatNetwork| {
            net.nodes
                .iter()
                .map(|node| node.channels["tea"].id)
                .collect::<Vec<_>>()
        };
        let before = ids(&net);
        assert!(before[0] == before[1] && before[1] != before[2] && before[2] == before[3]);
        assert_eq!(
            (net.members(0, "tea"), net.members(3, "tea")),
            (vec![0, 1], vec![2, 3])
        );
        net.blocked.retain(|pair| !matches!(pair, (1, 2) | (2, 1)));
        net.run(20_000);
        assert_eq!(ids(&net), [before[0].min(before[2]); 4], "{transport:?}");
        assert!((0..4).all(|index| net.members(index, "tea") == [0, 1, 2, 3]));
    }
}

#[test]
fn unreachable_member_is_skipped_until_route_returns() {
    for is_closed in [false, true] {
        let mut net = three_members(ChatTransport::Udp, is_closed, 1);
        net.run(40_000);
        net.blocked.extend([(1, 2), (2, 1)]);
        net.run(30_000);
        assert_eq!(
            [0, 1, 2].map(|index| net.members(index, "tea")),
            [vec![0, 1], vec![0, 1], vec![2]]
        );
        let copies = net
            .with_node(0, |node, now| {
                node.send_text(now, "tea", "to reachable members")
            })
            .unwrap();
        assert_eq!(copies.len(), 1);
        net.blocked.retain(|pair| !matches!(pair, (1, 2) | (2, 1)));
        net.run(10_000);
        assert_eq!(
            [0, 1, 2].map(|index| net.members(index, "tea")),
            [[0, 1, 2]; 3]
        );
        net.with_node(0, |node, now| node.send_text(now, "tea", "to all"))
            .unwrap();
        net.run(2_000);
        assert_eq!(
            (net.received_texts(1).len(), net.received_texts(2)),
            (2, vec!["node1: to all".into()])
        );
    }
}

#[test]
fn restarted_member_is_still_admitted_by_the_others() {
    for transport in TRANSPORTS {
        for pause in [0, 60_000] {
            let mut net = three_members(transport, true, 1);
            net.restart(2);
            // The node is unreachable during the pause.
            net.blocked.extend([(1, 2), (2, 1)]);
            net.run(pause);
            net.blocked.retain(|pair| !matches!(pair, (1, 2) | (2, 1)));
            net.with_node(2, |node, now| node.dial(now, address(1)));
            net.with_node(2, |node, now| node.join(now, "tea", true))
                .unwrap();
            // On UDP the restart goes unnoticed, so routes return only with the periodic ROUTING.
            net.run(12_000);
            assert_eq!(net.nodes[2].join_requests().count(), 2);
            net.admit(2, "tea", 0);
            net.admit(2, "tea", 1);
            assert_eq!(
                [0, 1, 2].map(|index| net.members(index, "tea")),
                [[0, 1, 2]; 3],
                "{transport:?} {pause}"
            );
            net.with_node(0, |node, now| node.send_text(now, "tea", "welcome back"))
                .unwrap();
            net.with_node(2, |node, now| node.send_text(now, "tea", "thanks"))
                .unwrap();
            net.run(5_000);
            assert_eq!(
                (net.received_texts(0), net.received_texts(2)),
                (
                    vec!["node3: thanks".into()],
                    vec!["node1: welcome back".into()]
                )
            );
        }
    }
}

#[test]
fn chat_channel_at_member_limit_evicts_unreachable_member() {
    let mut net = ChatNetwork::new(1, ChatTransport::Udp, 1, 0);
    let unknown_node =
        |n: usize| ChatNode::parse(&format!("00000000-0000-4000-8000-{n:012}")).unwrap();
    net.with_node(0, |node, now| node.join(now, "tea", true))
        .unwrap();
    for n in 1..MAX_MEMBERS {
        net.with_node(0, |node, now| node.admit(now, "tea", &unknown_node(n)))
            .unwrap();
    }
    assert_eq!(
        net.with_node(0, |node, now| node.admit(
            now,
            "tea",
            &unknown_node(MAX_MEMBERS)
        )),
        Err(ChatError::ChannelFull)
    );
    let others = |net: &ChatNetwork| {
        net.nodes[0].channels["tea"].reachable_members(net.nodes[0].local_node())
    };
    assert_eq!(
        (
            others(&net).len(),
            others(&net).contains(&unknown_node(MAX_MEMBERS))
        ),
        (MAX_MEMBERS - 1, false)
    );
    net.run(100_000);
    assert_eq!(others(&net), []);
    net.with_node(0, |node, now| {
        node.admit(now, "tea", &unknown_node(MAX_MEMBERS))
    })
    .unwrap();
    assert_eq!(others(&net), [unknown_node(MAX_MEMBERS)]);
}

#[test]
fn idle_channel_member_list_is_announced_once_a_minute() {
    let mut net = three_members(ChatTransport::Udp, false, 1);
    net.run(60_000);
    net.sent.clear();
    net.run(600_000);
    let read =
        |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap()["msg_type"] == "CHANNEL";
    let count = net.sent.iter().filter(|(_, bytes)| read(bytes)).count();
    // Each announcement crosses two hops, and two nodes sometimes announce at once.
    assert!((18..=36).contains(&count), "{count}");
}

#[test]
fn crash_among_six_members_of_a_closed_channel_costs_little_traffic() {
    for transport in TRANSPORTS {
        let mut net = ChatNetwork::new(6, transport, 1, 0);
        for index in 0..6 {
            for other in 0..index {
                net.with_node(index, |node, now| node.dial(now, address(other)));
            }
            net.with_node(index, |node, now| node.join(now, "tea", true))
                .unwrap();
        }
        net.run_and_admit(10_000);
        assert_eq!(net.members(0, "tea"), [0, 1, 2, 3, 4, 5]);

        net.sent.clear();
        net.crash(5);
        net.run(120_000);
        assert_eq!(net.members(0, "tea"), [0, 1, 2, 3, 4]);
        let bytes: usize = net.sent.iter().map(|(_, bytes)| bytes.len()).sum();
        assert!(bytes < 3_000_000, "{transport:?}: {bytes} bytes");
    }
}

#[test]
fn invalid_api_calls_fail_without_effect() {
    let mut net = ChatNetwork::new(1, ChatTransport::Udp, 1, 0);
    let unknown_node = ChatNode::parse("11111111-1111-4111-8111-111111111111").unwrap();
    net.with_node(0, |node, now| {
        node.join(now, "tea", false).unwrap();
        assert_eq!(node.join(now, "tea", true), Err(ChatError::AlreadyJoined));
        assert_eq!(node.join(now, " ", true), Err(ChatError::InvalidLength));
        assert_eq!(
            node.join(now, &"x".repeat(65), true),
            Err(ChatError::InvalidLength)
        );
        assert_eq!(node.leave(now, "milk"), Err(ChatError::NotJoined));
        assert_eq!(node.send_text(now, "milk", "hi"), Err(ChatError::NotJoined));
        assert_eq!(
            node.send_text(now, "tea", &"x".repeat(MAX_TEXT_LEN + 1)),
            Err(ChatError::InvalidLength)
        );
        assert_eq!(node.send_text(now, "tea", "no other members"), Ok(vec![]));
        assert_eq!(
            node.admit(now, "tea", &unknown_node),
            Err(ChatError::NotJoined),
            "an open channel has no admission"
        );
    });
    assert_eq!(
        net.events[0],
        [PtpchatEvent::MembersChanged(
            "tea".into(),
            vec![net.nodes[0].local_node().clone()]
        )]
    );
}

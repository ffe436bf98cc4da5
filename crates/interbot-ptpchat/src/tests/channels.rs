//! Who is in a channel, who may write, and who can read.

use serde_json::Value;

use super::super::channels::{MAX_MEMBERS, about};
use super::super::*;
use super::net::{ChatNet, address};

const BOTH: [ChatTransport; 2] = [ChatTransport::Udp, ChatTransport::Tcp];

/// Three, the second of whom knows both others; all are in a channel.
fn three(transport: ChatTransport, is_closed: bool, seed: u8) -> ChatNet {
    let mut net = ChatNet::line(3, transport, seed, 0);
    for who in 0..3 {
        net.tell(who, |node, now| node.join(now, "tea", is_closed))
            .unwrap();
    }
    net.run_and_admit(10_000);
    assert_eq!(
        [0, 1, 2].map(|it| net.members(it, "tea")),
        [[0, 1, 2]; 3],
        "{transport:?} {seed} {:#?}",
        net.heard
    );
    net
}

#[test]
fn all_who_join_at_once_find_each_other() {
    for transport in BOTH {
        for seed in 0..20 {
            three(transport, false, seed);
            three(transport, true, seed);
        }
    }
}

/// The last text that a node sealed for another, and what belongs to it.
fn sealed(net: &ChatNet, from: usize, to: usize) -> (Vec<u8>, Vec<u8>) {
    let [from_node, to] = [from, to].map(|it| net.nodes[it].own().clone());
    let read = |(who, bytes): &(usize, Vec<u8>)| {
        let message = Message::decode(bytes.get(4..)?, &to).ok()?;
        (*who == from && message.verb == "MESSAGE" && message.to.as_ref() == Some(&to))
            .then_some(message)
    };
    let message = net.sent.iter().rev().find_map(read).expect("it was sent");
    let id = message.get("channel_id", message::guid).unwrap();
    let time = message.get("timestamp", message::words).unwrap();
    (
        message.get("message", message::base64).unwrap(),
        about(id, &from_node, &time),
    )
}

#[test]
fn who_leaves_a_closed_channel_has_no_key_for_what_is_said_then() {
    let mut net = three(ChatTransport::Tcp, true, 1);
    let ann = net.nodes[0].own().clone();
    let keys = |net: &mut ChatNet| {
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
    let mut old = keys(&mut net).expect("it was sent");
    net.tell(0, |node, now| node.say(now, "tea", "before"))
        .unwrap();
    let (text, about) = sealed(&net, 0, 1);
    assert_eq!(old.open(&text, &about).unwrap(), b"before");
    assert_eq!(old.open(&text, &about), None, "only once");

    net.tell(1, |node, now| node.leave(now, "tea")).unwrap();
    net.run(2_000);
    assert_eq!([0, 2].map(|it| net.members(it, "tea")), [[0, 2]; 2]);
    net.tell(0, |node, now| node.say(now, "tea", "after"))
        .unwrap();
    net.run(2_000);
    assert_eq!(net.said(2).last().unwrap(), "node1: after");
    let (text, about) = sealed(&net, 0, 2);
    assert_eq!(old.open(&text, &about), None);
}

#[test]
fn nobody_reads_a_closed_channel_whom_no_member_let_in() {
    let mut net = ChatNet::line(3, ChatTransport::Tcp, 1, 0);
    for who in 0..2 {
        net.tell(who, |node, now| node.join(now, "tea", true))
            .unwrap();
    }
    net.run_and_admit(5_000);
    net.tell(2, |node, now| node.join(now, "tea", true))
        .unwrap();
    net.run(70_000);
    let asks = PtpchatEvent::Asks("tea".into(), net.nodes[2].own().clone());
    assert!(net.heard[0].contains(&asks) && net.heard[1].contains(&asks));
    net.tell(0, |node, now| node.say(now, "tea", "secret"))
        .unwrap();
    net.run(5_000);
    assert_eq!(
        (net.said(1), net.said(2)),
        (vec!["node1: secret".into()], vec![])
    );
    assert_eq!([0, 1].map(|it| net.members(it, "tea")), [[0, 1]; 2]);

    let newcomer = net.nodes[2].own().clone();
    net.tell(0, |node, now| node.admit(now, "tea", &newcomer))
        .unwrap();
    net.run(5_000);
    net.tell(1, |node, now| node.say(now, "tea", "welcome"))
        .unwrap();
    net.run(5_000);
    assert_eq!(
        net.said(2),
        ["node2: welcome"],
        "whom one member lets in, the others do, too"
    );
}

#[test]
fn two_channels_of_one_name_become_one_when_they_meet() {
    for transport in BOTH {
        let mut net = ChatNet::line(4, transport, 1, 0);
        net.cut.extend([(1, 2), (2, 1)]);
        net.run(20_000);
        for who in 0..4 {
            net.tell(who, |node, now| node.join(now, "tea", false))
                .unwrap();
        }
        net.run(5_000);
        let ids = |net: &ChatNet| {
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
        net.cut.retain(|pair| !matches!(pair, (1, 2) | (2, 1)));
        net.run(20_000);
        assert_eq!(ids(&net), [before[0].min(before[2]); 4], "{transport:?}");
        assert!((0..4).all(|it| net.members(it, "tea") == [0, 1, 2, 3]));
    }
}

#[test]
fn a_silent_member_is_away_and_comes_back_by_itself() {
    for is_closed in [false, true] {
        let mut net = three(ChatTransport::Udp, is_closed, 1);
        net.run(40_000);
        net.cut.extend([(1, 2), (2, 1)]);
        net.run(30_000);
        assert_eq!(
            [0, 1, 2].map(|it| net.members(it, "tea")),
            [vec![0, 1], vec![0, 1], vec![2]]
        );
        let copies = net
            .tell(0, |node, now| node.say(now, "tea", "to whom is there"))
            .unwrap();
        assert_eq!(copies.len(), 1);
        net.cut.retain(|pair| !matches!(pair, (1, 2) | (2, 1)));
        net.run(10_000);
        assert_eq!([0, 1, 2].map(|it| net.members(it, "tea")), [[0, 1, 2]; 3]);
        net.tell(0, |node, now| node.say(now, "tea", "to all"))
            .unwrap();
        net.run(2_000);
        assert_eq!(
            (net.said(1).len(), net.said(2)),
            (2, vec!["node1: to all".into()])
        );
    }
}

#[test]
fn who_was_killed_and_has_its_key_is_in_again_unasked() {
    for transport in BOTH {
        for pause in [0, 60_000] {
            let mut net = three(transport, true, 1);
            net.restart(2);
            // Nobody sends for it meanwhile.
            net.cut.extend([(1, 2), (2, 1)]);
            net.run(pause);
            net.cut.retain(|pair| !matches!(pair, (1, 2) | (2, 1)));
            net.tell(2, |node, now| node.dial(now, address(1)));
            net.tell(2, |node, now| node.join(now, "tea", true))
                .unwrap();
            // In datagrams nobody noticed, so ROUTING takes its time.
            net.run(12_000);
            assert_eq!(
                [0, 1, 2].map(|it| net.members(it, "tea")),
                [[0, 1, 2]; 3],
                "{transport:?} {pause}"
            );
            net.tell(0, |node, now| node.say(now, "tea", "welcome back"))
                .unwrap();
            net.tell(2, |node, now| node.say(now, "tea", "thanks"))
                .unwrap();
            net.run(5_000);
            assert_eq!(
                (net.said(0), net.said(2)),
                (
                    vec!["node3: thanks".into()],
                    vec!["node1: welcome back".into()]
                )
            );
        }
    }
}

#[test]
fn who_is_away_makes_room_in_a_full_channel() {
    let mut net = ChatNet::new(1, ChatTransport::Udp, 1, 0);
    let stranger = |n: usize| ChatNode::parse(&format!("00000000-0000-4000-8000-{n:012}")).unwrap();
    net.tell(0, |node, now| node.join(now, "tea", true))
        .unwrap();
    for n in 1..=MAX_MEMBERS {
        net.tell(0, |node, now| node.admit(now, "tea", &stranger(n)))
            .unwrap();
    }
    let others = |net: &ChatNet| net.nodes[0].channels["tea"].others(net.nodes[0].own());
    assert_eq!(
        (
            others(&net).len(),
            others(&net).contains(&stranger(MAX_MEMBERS))
        ),
        (MAX_MEMBERS - 1, false)
    );
    net.run(100_000);
    assert_eq!(others(&net), []);
    net.tell(0, |node, now| {
        node.admit(now, "tea", &stranger(MAX_MEMBERS))
    })
    .unwrap();
    assert_eq!(others(&net), [stranger(MAX_MEMBERS)]);
}

#[test]
fn a_quiet_channel_is_announced_once_a_minute() {
    let mut net = three(ChatTransport::Udp, false, 1);
    net.run(60_000);
    net.sent.clear();
    net.run(600_000);
    let read =
        |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap()["msg_type"] == "CHANNEL";
    let count = net.sent.iter().filter(|(_, bytes)| read(bytes)).count();
    // Each announcement crosses two wires, and now and then two nodes begin at once.
    assert!((18..=36).contains(&count), "{count}");
}

#[test]
fn wishes_that_make_no_sense_change_nothing() {
    let mut net = ChatNet::new(1, ChatTransport::Udp, 1, 0);
    let stranger = ChatNode::parse("11111111-1111-4111-8111-111111111111").unwrap();
    net.tell(0, |node, now| {
        node.join(now, "tea", false).unwrap();
        assert_eq!(node.join(now, "tea", true), Err(ChatError::Joined));
        assert_eq!(node.join(now, " ", true), Err(ChatError::Length));
        assert_eq!(
            node.join(now, &"x".repeat(65), true),
            Err(ChatError::Length)
        );
        assert_eq!(node.leave(now, "milk"), Err(ChatError::NotJoined));
        assert_eq!(node.say(now, "milk", "hi"), Err(ChatError::NotJoined));
        assert_eq!(
            node.say(now, "tea", &"x".repeat(MAX_TEXT + 1)),
            Err(ChatError::Length)
        );
        assert_eq!(node.say(now, "tea", "nobody is here"), Ok(vec![]));
        assert_eq!(
            node.admit(now, "tea", &stranger),
            Err(ChatError::NotJoined),
            "it is open"
        );
    });
    assert_eq!(
        net.heard[0],
        [PtpchatEvent::Channel(
            "tea".into(),
            vec![net.nodes[0].own().clone()]
        )]
    );
}

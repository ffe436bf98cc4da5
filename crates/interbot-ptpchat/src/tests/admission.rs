//! Requests to join a closed channel, and what an admission grants.

use super::net::{ChatNetwork, address};
use crate::*;

const ANN: usize = 0;
const BOB: usize = 1;

fn join(net: &mut ChatNetwork, index: usize) {
    net.with_node(index, |node, now| node.join(now, "tea", true))
        .unwrap();
    net.run(3_000);
}

fn leave(net: &mut ChatNetwork, index: usize) {
    net.with_node(index, |node, now| node.leave(now, "tea"))
        .unwrap();
    net.run(3_000);
}

/// Returns a network in which Ann and Bob have joined a closed channel, and admitted nobody.
fn two_strangers() -> ChatNetwork {
    let mut net = ChatNetwork::line(2, ChatTransport::Udp, 1, 0);
    join(&mut net, ANN);
    join(&mut net, BOB);
    net
}

#[test]
fn node_that_is_alone_is_not_captured_by_a_stranger() {
    let mut net = two_strangers();
    net.admit(BOB, "tea", ANN);
    net.run(70_000);
    assert_eq!(net.members(ANN, "tea"), [ANN]);
}

#[test]
fn request_is_reported_once_for_each_join() {
    let mut net = two_strangers();
    let request = PtpchatEvent::JoinRequested("tea".into(), net.nodes[BOB].local.clone());
    let reports = |net: &ChatNetwork| {
        net.events[ANN]
            .iter()
            .filter(|event| **event == request)
            .count()
    };
    net.run(130_000);
    assert_eq!(reports(&net), 1);

    net.restart(BOB);
    join(&mut net, BOB);
    assert_eq!(reports(&net), 2);
    assert_eq!(net.nodes[ANN].join_requests().count(), 1);
}

#[test]
fn request_ends_with_admission_or_when_either_node_leaves() {
    let endings: [fn(&mut ChatNetwork); 3] = [
        |net| net.admit(ANN, "tea", BOB),
        |net| leave(net, ANN),
        |net| leave(net, BOB),
    ];
    for end in endings {
        let mut net = two_strangers();
        assert_eq!(net.nodes[ANN].join_requests().count(), 1);
        end(&mut net);
        assert_eq!(net.nodes[ANN].join_requests().count(), 0);
    }
}

#[test]
fn departure_of_member_with_slow_clock_ends_its_admission() {
    let mut net = two_strangers();
    net.env.set_clock_offset_ms(ANN, 3_600_000);
    net.admit(ANN, "tea", BOB);
    net.run(3_000);

    leave(&mut net, BOB);
    assert_eq!(net.members(ANN, "tea"), [ANN]);
    join(&mut net, BOB);
    assert_eq!(net.members(ANN, "tea"), [ANN]);
}

#[test]
fn replayed_leave_does_not_remove_a_member_whose_clock_is_days_ahead() {
    let mut net = two_strangers();
    net.env.set_clock_offset_ms(BOB, 3 * 24 * 3_600_000);
    net.sent.clear();
    leave(&mut net, BOB);
    let recorded = core::mem::take(&mut net.sent);

    net.restart(ANN);
    join(&mut net, ANN);
    join(&mut net, BOB);
    net.run_and_admit(20_000);
    assert_eq!(net.members(ANN, "tea"), [ANN, BOB]);

    let (_, leave) = recorded
        .iter()
        .find(|(_, bytes)| bytes.windows(7).any(|window| window == b"\"LEAVE\""))
        .unwrap();
    net.with_node(ANN, |ann, now| {
        ann.handle_datagram(now, address(BOB), leave);
    });
    assert_eq!(net.members(ANN, "tea"), [ANN, BOB]);
}

#[test]
fn two_halves_of_a_closed_channel_merge() {
    let mut net = ChatNetwork::line(4, ChatTransport::Udp, 1, 0);
    net.blocked.extend([(1, 2), (2, 1)]);
    for index in 0..4 {
        join(&mut net, index);
    }
    net.run_and_admit(20_000);
    assert_eq!(
        [0, 3].map(|index| net.members(index, "tea")),
        [[0, 1], [2, 3]]
    );

    net.blocked.retain(|pair| !matches!(pair, (1, 2) | (2, 1)));
    net.run_and_admit(10_000);
    assert!((0..4).all(|index| net.members(index, "tea") == [0, 1, 2, 3]));
}

#[test]
fn member_that_has_not_admitted_the_writer_blocks_no_relayed_text_for_another() {
    const CLEO: usize = 2;
    const RELAY: usize = 3;
    for transport in [ChatTransport::Udp, ChatTransport::Tcp] {
        let mut net = ChatNetwork::new(4, transport, 1, 0);
        for index in [ANN, BOB, CLEO] {
            net.with_node(index, |node, now| node.dial(now, address(RELAY)));
            join(&mut net, index);
        }
        for (member, other) in [(ANN, BOB), (BOB, ANN), (ANN, CLEO)] {
            net.admit(member, "tea", other);
        }
        net.run(3_000);

        for _ in 0..40 {
            net.with_node(ANN, |ann, now| ann.send_text(now, "tea", "line"))
                .unwrap();
        }
        net.run(30_000);
        assert_eq!(net.received_texts(BOB).len(), 40, "{transport:?}");
    }
}

#[test]
fn relay_keeps_a_full_queue_of_texts_during_an_outage_of_their_recipient() {
    const RELAY: usize = 3;
    // Without texts for a third member, Bob's keep their places even beyond 15 s.
    for (members, outage_ms) in [(3, 6_000), (2, 18_000)] {
        let mut net = ChatNetwork::new(4, ChatTransport::Udp, 1, 0);
        for index in 0..members {
            net.with_node(index, |node, now| node.dial(now, address(RELAY)));
            join(&mut net, index);
        }
        net.run_and_admit(10_000);

        net.blocked.insert((RELAY, BOB));
        for _ in 0..60 {
            net.with_node(ANN, |ann, now| ann.send_text(now, "tea", "line"))
                .unwrap();
        }
        net.run(outage_ms - 2_000);

        // A flooded message displaces no text either.
        net.with_node(ANN, |ann, now| ann.join(now, "coffee", false))
            .unwrap();
        net.run(2_000);

        net.blocked.clear();
        net.run(15_000);
        assert_eq!(net.received_texts(BOB).len(), 60, "{members} members");
    }
}

#[test]
fn request_for_a_full_channel_is_reported_again() {
    let mut net = two_strangers();
    let bob = net.nodes[BOB].local.clone();
    net.with_node(ANN, |ann, now| {
        for _ in 1..channels::MAX_MEMBERS {
            let absent = ChatNode::new(ann.new_id(), "").unwrap();
            ann.admit(now, "tea", &absent).unwrap();
        }
        assert_eq!(ann.admit(now, "tea", &bob), Err(ChatError::ChannelFull));
    });

    net.events[ANN].clear();
    net.run(61_000);
    assert!(net.events[ANN].contains(&PtpchatEvent::JoinRequested("tea".into(), bob)));
}

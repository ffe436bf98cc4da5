//! Tests of simulated attacks: forged and replayed messages, malformed input and floods.

use serde_json::{Value, json};

use super::net::{ChatNetwork, actions, address, at, events, node};
use crate::*;

pub(super) const PEER: &str = "11111111-1111-4111-8111-111111111111";

/// Returns a datagram with arbitrary data and a valid signature of `signer`.
fn signed(signer: &mut Ptpchat, verb: &'static str, to: &ChatNode, data: Value) -> Vec<u8> {
    let mut message = signer.new_message(verb, Some(to.clone()), 32, message::object(data));
    signer.keys.sign(&mut message);
    message.encode(ChatTransport::Udp)
}

/// Builds a test network in which Ann and Bob share a members-only chat channel, and the attacker
/// Mallory is Ann's neighbour but not a member. Returns the network, the three nodes and the
/// channel's id.
fn closed_channel_setup() -> (ChatNetwork, [ChatNode; 3], String) {
    let mut net = ChatNetwork::new(3, ChatTransport::Udp, 1, 0);
    for index in [1, 2] {
        net.with_node(index, |node, now| node.dial(now, address(0)));
    }
    for index in [0, 1] {
        net.with_node(index, |node, now| node.join(now, "tea", true))
            .unwrap();
    }
    net.run_and_admit(10_000);
    assert_eq!(net.members(0, "tea"), [0, 1]);
    net.events[0].clear();
    let (nodes, id) = (
        [0, 1, 2].map(|index| net.nodes[index].local_node().clone()),
        net.nodes[0].channels["tea"].id.to_string(),
    );
    (net, nodes, id)
}

fn inject(net: &mut ChatNetwork, bytes: &[u8]) -> Vec<PtpchatEvent> {
    net.with_node(0, |node, now| node.handle_datagram(now, address(2), bytes));
    core::mem::take(&mut net.events[0])
}

#[test]
fn forged_member_list_admits_no_node() {
    let (mut net, [ann, bob, mallory], id) = closed_channel_setup();
    let members = json!([
        {"node_id": PEER},
        {"node_id": mallory.id.to_string()},
        {"node_id": ann.id.to_string()},
    ]);
    let list = json!({"channel": "tea", "channel_id": id, "closed": true, "members": members});
    let rejected = PtpchatEvent::MessageRejected(address(2), MessageError::AuthenticationFailed);
    // Mallory claims to be Bob, first without a signature and then with her own.
    let mut message = net.nodes[2].new_message(
        "CHANNEL",
        Some(ann.clone()),
        32,
        message::object(list.clone()),
    );
    message.from = Some(bob.clone());
    assert_eq!(
        inject(&mut net, &message.encode(ChatTransport::Udp)),
        std::slice::from_ref(&rejected)
    );
    net.nodes[2].keys.sign(&mut message);
    assert_eq!(
        inject(&mut net, &message.encode(ChatTransport::Udp)),
        [rejected]
    );
    // Under her own id, the list is only a request to join.
    let mut request = list;
    request["certificate"] = message::to_base64(&net.nodes[2].keys.certificate.bytes).into();
    let request = signed(&mut net.nodes[2], "CHANNEL", &ann, request);
    assert_eq!(
        inject(&mut net, &request),
        [PtpchatEvent::JoinRequested("tea".into(), mallory)]
    );
    net.run(5_000);
    assert_eq!(net.nodes[0].channels["tea"].reachable_members(&ann), [bob]);
}

/// Returns the data of a message from `sender` about the closed channel `name`.
fn closed_data(sender: &Ptpchat, name: &str, mut data: Value) -> Value {
    data["channel"] = name.into();
    data["channel_id"] = PEER.into();
    data["closed"] = true.into();
    data["certificate"] = message::to_base64(&sender.keys.certificate.bytes).into();
    data
}

#[test]
fn list_of_a_member_neither_adds_nor_removes_a_third_node() {
    let (mut net, [ann, bob, mallory], _) = closed_channel_setup();
    net.admit(0, "tea", 2);
    net.events[0].clear();

    let lists = json!({"members": [PEER, mallory.to_string()], "left": [bob.to_string()]});
    let data = closed_data(&net.nodes[2], "tea", lists);
    let list = signed(&mut net.nodes[2], "CHANNEL", &ann, data);
    assert_eq!(inject(&mut net, &list), []);
}

#[test]
fn leave_for_a_wrong_list_takes_no_stamp_from_a_forger_or_a_third_node() {
    let (mut net, [ann, ..], _) = closed_channel_setup();
    let members =
        json!([{"node_id": PEER, "stamp": u64::MAX}, {"node_id": ann.to_string(), "stamp": 1}]);
    let data = closed_data(&net.nodes[1], "milk", json!({"members": members}));
    let mut list = net.nodes[1].new_message("CHANNEL", Some(ann), 32, message::object(data));

    let now = at(10_000);
    for (signer, expected) in [(2, vec![]), (1, vec![now.wall.0])] {
        net.nodes[signer].keys.sign(&mut list);
        net.nodes[0].handle_datagram(now, address(2), &list.encode(ChatTransport::Udp));
        let leaves = sent_data(&mut net.nodes[0], "LEAVE");
        let stamps: Vec<_> = leaves.iter().map(|leave| leave["stamp"].clone()).collect();
        assert_eq!(stamps, expected);
    }
}

#[test]
fn flood_of_join_requests_is_bounded() {
    let (mut net, [ann, ..], _) = closed_channel_setup();
    for seed in 10..120 {
        let mut stranger = node(seed, ChatTransport::Udp, at(0));
        let data = closed_data(&stranger, "tea", json!({}));
        assert_eq!(
            inject(&mut net, &signed(&mut stranger, "JOIN", &ann, data)),
            [PtpchatEvent::JoinRequested("tea".into(), stranger.local)]
        );
    }
    assert_eq!(
        net.nodes[0].join_requests().count(),
        admission::MAX_JOIN_REQUESTS
    );
}

#[test]
fn unroutable_responses_to_a_stranger_hold_up_no_key() {
    let (mut net, [ann, ..], _) = closed_channel_setup();
    net.with_node(0, |node, now| node.send_text(now, "tea", "before"))
        .unwrap();
    net.run(1_000);

    for _ in 0..600 {
        let data = message::Object::new();
        let mut request = net.nodes[2].new_message("GETCERTIFICATE", Some(ann.clone()), 32, data);
        request.from = ChatNode::parse(PEER);
        inject(&mut net, &request.encode(ChatTransport::Udp));
    }
    assert_eq!(net.nodes[0].in_flight.len(), 512);

    // The admission replaces Ann's key, so Bob needs the new one.
    net.admit(0, "tea", 2);
    net.with_node(0, |node, now| node.send_text(now, "tea", "after"))
        .unwrap();
    net.run(3_000);
    assert_eq!(net.received_texts(1), ["node1: before", "node1: after"]);
}

#[test]
fn channel_key_from_non_member_or_with_legacy_cipher_is_rejected() {
    let (mut net, [ann, bob, mallory], id) = closed_channel_setup();
    let key = |cipher| {
        json!({
            "channel": "tea",
            "channel_id": id,
            "closed": true,
            "cipher": cipher,
            "key": "AAAA",
        })
    };
    let bytes = signed(&mut net.nodes[2], "KEY", &ann, key("XCHACHA20-POLY1305"));
    net.sent.clear();
    assert_eq!(inject(&mut net, &bytes), []);
    let verbs: Vec<Value> = net
        .sent
        .iter()
        .map(|(_, bytes)| serde_json::from_slice::<Value>(bytes).unwrap()["msg_type"].clone())
        .collect();
    assert_eq!(
        verbs,
        ["GETCERTIFICATE"],
        "no ACK may be sent before the sender's certificate is known"
    );
    net.run(1_000);
    net.events[0].clear();
    // With her certificate cached she is still not a member, so the message is not processed.
    assert_eq!(inject(&mut net, &bytes), []);
    assert!(
        !net.nodes[0].channels["tea"]
            .reachable_members(&ann)
            .contains(&mallory)
    );
    // A member sends an invalid key.
    let bytes = signed(&mut net.nodes[1], "KEY", &ann, key("XCHACHA20-POLY1305"));
    assert_eq!(
        inject(&mut net, &bytes),
        [PtpchatEvent::MessageRejected(
            address(2),
            MessageError::AuthenticationFailed
        )]
    );
    for cipher in ["DES-CBC", "NONE", "RSA", "aes"] {
        let bytes = signed(&mut net.nodes[1], "KEY", &ann, key(cipher));
        let events = inject(&mut net, &bytes);
        assert_eq!(
            events,
            [PtpchatEvent::MessageRejected(
                address(2),
                MessageError::UnsupportedCipher(cipher.into())
            )]
        );
    }
    let error = MessageError::UnsupportedCipher("DES-CBC".into()).to_string();
    assert_eq!(
        error,
        "unsupported cipher DES-CBC, expected XCHACHA20-POLY1305"
    );
    assert_eq!(net.nodes[0].channels["tea"].reachable_members(&ann), [bob]);
}

#[test]
fn replayed_or_altered_message_is_not_delivered() {
    let (mut net, ..) = closed_channel_setup();
    net.sent.clear();
    net.with_node(1, |node, now| node.send_text(now, "tea", "once"))
        .unwrap();
    net.run(1_000);
    assert_eq!(net.received_texts(0), ["node2: once"]);
    let is_text =
        |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap()["msg_type"] == "MESSAGE";
    let text = net
        .sent
        .iter()
        .find(|(_, bytes)| is_text(bytes))
        .unwrap()
        .1
        .clone();
    net.events[0].clear();
    assert_eq!(
        inject(&mut net, &text),
        [],
        "the duplicate filter must drop the replay"
    );
    // The replay is also rejected after its id has left the duplicate filter.
    net.nodes[0].seen.clear();
    assert_eq!(inject(&mut net, &text), []);
    // With another recipient, it is only forwarded.
    let mut message = Message::decode(&text, net.nodes[0].local_node()).unwrap();
    message.to = Some(net.nodes[2].local_node().clone());
    assert_eq!(inject(&mut net, &message.encode(ChatTransport::Udp)), []);
    // With another id, its signature is invalid.
    message.to = Some(net.nodes[0].local_node().clone());
    message.id = Some(Guid::from_random([7; 16]));
    let rejected = PtpchatEvent::MessageRejected(address(2), MessageError::AuthenticationFailed);
    assert_eq!(
        inject(&mut net, &message.encode(ChatTransport::Udp)),
        [rejected]
    );
}

/// Sets up a test node that has joined a public chat channel and has one neighbour, `PEER`. Returns
/// the node, and a closure that builds unsigned UDP messages for that channel.
pub(super) fn open_channel_setup() -> (Ptpchat, impl Fn(&str, &str, u64, Value) -> Vec<u8>) {
    let mut node = node(1, ChatTransport::Udp, at(0));
    node.join(at(0), "tea", false).unwrap();
    node.handle_datagram(
        at(0),
        address(1),
        json!({"msg_type": "HELLO", "msg_data": {"node_id": PEER}})
            .to_string()
            .as_bytes(),
    );
    events(&mut node);
    let write = |verb: &str, from: &str, id: u64, extra: Value| {
        let id = format!("00000000-0000-4000-8000-{id:012}");
        let mut data = json!({"msg_id": id, "node_id": from, "channel": "tea", "channel_id": PEER});
        data.as_object_mut().unwrap().extend(message::object(extra));
        json!({"msg_type": verb, "msg_data": data})
            .to_string()
            .into_bytes()
    };
    (node, write)
}

#[test]
fn public_channel_ignores_chat_messages_from_non_members() {
    let (mut node, write) = open_channel_setup();
    let text = json!({"message": "hi", "recipient": []});
    node.handle_datagram(at(0), address(1), &write("MESSAGE", PEER, 1, text.clone()));
    assert_eq!(events(&mut node), []);
    node.handle_datagram(at(0), address(1), &write("JOIN", PEER, 2, Value::Null));
    assert!(matches!(
        &events(&mut node)[..],
        [PtpchatEvent::MembersChanged(_, members)] if members.len() == 2
    ));
    for _ in 0..2 {
        node.handle_datagram(at(0), address(1), &write("MESSAGE", PEER, 1, text.clone()));
    }
    assert!(
        matches!(&events(&mut node)[..], [PtpchatEvent::Message { text, .. }] if text == "hi"),
        "a duplicate must be delivered only once"
    );
    node.handle_datagram(at(0), address(1), &write("LEAVE", PEER, 3, Value::Null));
    assert!(matches!(
        &events(&mut node)[..],
        [PtpchatEvent::MembersChanged(_, members)] if members.len() == 1
    ));
}

/// Drains the test node's actions, and returns the JSON body of each message of type `verb` that it
/// sent.
fn sent_data(node: &mut Ptpchat, verb: &str) -> Vec<Value> {
    let mut found = Vec::new();
    for action in actions(node) {
        if let PtpchatAction::Send(_, bytes) = action {
            let message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["msg_type"] == verb {
                found.push(message["msg_data"].clone());
            }
        }
    }
    found
}

#[test]
fn node_wrongly_listed_as_channel_member_responds_with_leave() {
    let (mut node, write) = open_channel_setup();
    let unlisted = json!({"channel": "milk", "members": [PEER]});
    node.handle_datagram(at(0), address(1), &write("CHANNEL", PEER, 1, unlisted));
    assert!(sent_data(&mut node, "LEAVE").is_empty());

    let local = node.local_node().id.to_string();
    let listed = json!({"channel": "milk", "members": [PEER, local]});
    node.handle_datagram(at(0), address(1), &write("CHANNEL", PEER, 2, listed));
    let leaves = sent_data(&mut node, "LEAVE");
    assert_eq!(leaves.len(), 1);
    assert_eq!(leaves[0]["channel"], "milk");
    assert_eq!(leaves[0]["target_id"], PEER);
}

#[test]
fn certificate_response_echoes_request_id() {
    let (mut node, write) = open_channel_setup();
    let request = write("GETCERTIFICATE", PEER, 7, Value::Null);
    node.handle_datagram(at(0), address(1), &request);
    let responses = sent_data(&mut node, "CERTIFICATE");
    assert_eq!(responses.len(), 1);
    assert_eq!(
        responses[0]["msg_id"],
        "00000000-0000-4000-8000-000000000007"
    );
    assert_eq!(responses[0]["recipient_id"], PEER);
    assert_eq!(
        message::parse_base64(&responses[0]["certificate"]).as_ref(),
        Some(&node.keys.certificate.bytes)
    );
}

#[test]
fn missing_or_mistyped_field_is_named_in_error() {
    let (mut node, write) = open_channel_setup();
    node.handle_datagram(at(0), address(1), &write("JOIN", PEER, 1, Value::Null));
    events(&mut node);
    let ends = json!({"src_node_id": PEER, "dst_node_id": PEER, "src": 7});
    let cases = [
        ("HELLO", json!({"version": 7}), "version"),
        ("HELLO", json!({"attributes": ["relay"]}), "attributes"),
        ("ROUTING", json!({}), "nodes"),
        ("ROUTING", json!({"nodes": {"node_id": PEER}}), "nodes"),
        ("CONNECT", json!({}), "src"),
        ("CONNECT", json!({"dst_node_id": PEER}), "src_node_id"),
        (
            "CONNECT",
            json!({"src_node_id": PEER, "dst_node_id": true}),
            "dst_node_id",
        ),
        ("CONNECT", ends, "src"),
        ("JOIN", json!({"msg_id": null}), "msg_id"),
        ("JOIN", json!({"node_id": null}), "node_id"),
        ("JOIN", json!({"channel": null}), "channel"),
        ("JOIN", json!({"channel": 7}), "channel"),
        ("JOIN", json!({"channel": " "}), "channel"),
        ("JOIN", json!({"channel": "x".repeat(65)}), "channel"),
        ("JOIN", json!({"channel_id": null}), "channel_id"),
        ("JOIN", json!({"channel_id": "tea"}), "channel_id"),
        ("JOIN", json!({"closed": "true"}), "closed"),
        ("JOIN", json!({"stamp": "now"}), "stamp"),
        ("LEAVE", json!({"stamp": -1}), "stamp"),
        ("CHANNEL", json!({}), "members"),
        ("CHANNEL", json!({"members": PEER}), "members"),
        ("CHANNEL", json!({"members": [PEER, 7]}), "members"),
        ("CHANNEL", json!({"members": [], "left": 7}), "left"),
        ("MESSAGE", json!({}), "message"),
        ("MESSAGE", json!({"message": ["hi"]}), "message"),
        (
            "MESSAGE",
            json!({"message": "hi", "timestamp": 7}),
            "timestamp",
        ),
        ("KEY", json!({}), "key"),
        ("KEY", json!({"key": "not base64"}), "key"),
        ("KEY", json!({"cipher": 7}), "cipher"),
        ("NACK", json!({}), "recipient_id"),
        ("RELAY", json!({"message": "hi"}), "message"),
    ];
    for ((verb, extra, field), id) in cases.into_iter().zip(100..) {
        node.handle_datagram(at(0), address(1), &write(verb, PEER, id, extra.clone()));
        let rejected = PtpchatEvent::MessageRejected(address(1), MessageError::InvalidField(field));
        assert_eq!(events(&mut node), [rejected], "{verb} {extra}");
    }
}

#[test]
fn member_list_flood_is_bounded() {
    let (mut node, write) = open_channel_setup();
    let max = channels::MAX_MEMBERS;
    let unknown_node = |n: usize| {
        let id = format!("00000000-0000-4000-8000-{n:012}");
        json!({"node_id": id, "name": "x".repeat(32)})
    };
    for (round, ms) in (0..20).zip((0..).step_by(500)) {
        let members: Vec<Value> = (0..max)
            .map(|n| unknown_node(round * max + n + 1))
            .collect();
        let list = write("CHANNEL", PEER, 10 + ms, json!({"members": members}));
        node.handle_datagram(at(ms), address(1), &list);
        assert_eq!(
            node.channels["tea"]
                .reachable_members(node.local_node())
                .len(),
            max - 1
        );
    }
    let members: Vec<Value> = (0..=max).map(|_| json!(PEER)).collect();
    events(&mut node);
    node.handle_datagram(
        at(10_000),
        address(1),
        &write("CHANNEL", PEER, 99_999, json!({"members": members})),
    );
    let rejected = PtpchatEvent::MessageRejected(address(1), MessageError::InvalidField("members"));
    assert!(events(&mut node).contains(&rejected));
}

#[test]
fn node_missing_from_a_full_list_announces_itself_unless_all_members_are_present() {
    for (others, announcements) in [("left", 1), ("members", 0)] {
        let (mut node, write) = open_channel_setup();
        let visitor = |n| json!(format!("00000000-0000-4000-8000-{n:012}"));
        let visitors = (1..channels::MAX_MEMBERS).map(visitor);
        let mut lists = json!({"members": [PEER], "left": []});
        lists[others].as_array_mut().unwrap().extend(visitors);

        node.handle_datagram(at(0), address(1), &write("CHANNEL", PEER, 1, lists));
        actions(&mut node);
        node.handle_timeout(at(1_000));
        assert_eq!(
            sent_data(&mut node, "CHANNEL").len(),
            announcements,
            "{others}"
        );
    }
}

#[test]
fn future_stamp_does_not_keep_a_member_reachable() {
    let (mut node, write) = open_channel_setup();
    let absent = json!({"node_id": "33333333-3333-4333-8333-333333333333", "stamp": u64::MAX});
    let list = write("CHANNEL", PEER, 1, json!({"members": [absent]}));
    node.handle_datagram(at(0), address(1), &list);
    node.handle_timeout(at(60_000));
    assert_eq!(node.channels["tea"].reachable_members(&node.local), []);
}

#[test]
fn largest_messages_fit_8192_bytes() {
    for transport in [ChatTransport::Udp, ChatTransport::Tcp] {
        let (mut node, channel) = (super::net::node(1, transport, at(0)), "x".repeat(64));
        node.join(at(0), &channel, true).unwrap();
        for n in 1..channels::MAX_MEMBERS {
            let unknown_node = format!("{}@00000000-0000-4000-8000-{n:012}", "x".repeat(32));
            node.admit(at(0), &channel, &ChatNode::parse(&unknown_node).unwrap())
                .unwrap();
        }
        node.send_text(at(0), &channel, &"x".repeat(MAX_TEXT_LEN))
            .unwrap();
        node.handle_timeout(at(1_500));
        let lengths = node.in_flight.iter().map(|entry| {
            let mut message = entry.to_message();
            if transport == ChatTransport::Udp {
                // Add the overhead of a RELAY.
                message.data =
                    message::object(json!({"message": message.to_json(transport), "delay": 32}));
            }
            (message.verb, message.encode(transport).len())
        });
        let lengths: BTreeMap<&str, usize> = lengths.collect();
        assert!(
            lengths["CHANNEL"] > 6_000 && lengths["MESSAGE"] > 6_000,
            "{lengths:?}"
        );
        assert!(
            lengths.values().all(|length| *length <= 8_192),
            "{lengths:?}"
        );
    }
}

#[test]
fn neighbour_limit_of_64_does_not_apply_to_outbound_peers() {
    let mut node = node(1, ChatTransport::Udp, at(0));
    node.dial(at(0), address(200));
    let hello = |n: usize| {
        let id = format!("00000000-0000-4000-8000-{n:012}");
        json!({"msg_type": "HELLO", "msg_data": {"node_id": id}})
    };
    for n in 1..=10_000_u16 {
        let from = SocketAddr::from(([10, 1, 0, 1], n));
        node.handle_datagram(
            at(u64::from(n) * 10),
            from,
            hello(n.into()).to_string().as_bytes(),
        );
        assert!(node.neighbours.len() <= 64);
        actions(&mut node);
    }
    assert_eq!(node.neighbours.len(), 64);
    node.handle_datagram(
        at(100_000),
        address(200),
        hello(10_001).to_string().as_bytes(),
    );
    assert_eq!(node.neighbours.len(), 65);
}

#[test]
fn forwarded_messages_are_limited_per_neighbour() {
    let (mut node, write) = open_channel_setup();
    for n in 0..1_000 {
        let target = "33333333-3333-4333-8333-333333333333";
        let text = json!({"target_id": target, "message": "x".repeat(4_000)});
        node.handle_datagram(at(0), address(1), &write("KEY", PEER, n + 1, text));
    }
    assert_eq!(
        node.in_flight
            .iter()
            .filter(|entry| entry.due_at > at(0).instant)
            .count(),
        32
    );
    let acks = actions(&mut node)
        .into_iter()
        .filter(|action| matches!(action, PtpchatAction::Send(..)))
        .count();
    assert_eq!(acks, 32, "only queued messages may be acknowledged");
    // The messages expire, and each causes a NACK.
    let hello = json!({"msg_type": "HELLO", "msg_data": {"node_id": PEER}}).to_string();
    for second in 1..40 {
        node.handle_datagram(at(second * 1_000), address(1), hello.as_bytes());
    }
    let is_nack = |action: &PtpchatAction| match action {
        PtpchatAction::Send(_, bytes) => bytes.windows(6).any(|window| window == b"\"NACK\""),
        _ => false,
    };
    assert!(
        actions(&mut node)
            .iter()
            .filter(|action| is_nack(action))
            .count()
            >= 32
    );
}

#[test]
fn nacks_for_unroutable_texts_count_towards_the_limit_of_their_neighbour() {
    let (mut node, write) = open_channel_setup();
    for n in 1..1_000 {
        let text = json!({"target_id": "33333333-3333-4333-8333-333333333333", "message": "x"});
        node.handle_datagram(at(0), address(1), &write("MESSAGE", PEER, n, text));
    }
    assert_eq!(sent_data(&mut node, "NACK").len(), 32);
}

#[test]
fn stuck_nack_makes_room_for_another_message() {
    let (mut node, write) = open_channel_setup();
    let invented = "22222222-2222-4222-8222-222222222222";
    let text = json!({"target_id": "33333333-3333-4333-8333-333333333333", "message": "x"});
    let mut is_acked = |ms, from, id| {
        // Without this, the neighbour would time out.
        node.handle_datagram(at(ms), address(1), &write("HELLO", PEER, 0, Value::Null));
        let datagram = write("MESSAGE", from, id, text.clone());
        node.handle_datagram(at(ms), address(1), &datagram);
        !sent_data(&mut node, "ACK").is_empty()
    };

    // Neither these texts nor their NACKs have a route.
    assert!((1..=32).all(|id| is_acked(0, invented, id)));
    assert!(!is_acked(14_000, PEER, 33));
    assert!(!is_acked(15_000, PEER, 33));
    assert!(is_acked(15_500, PEER, 33));
}

#[test]
fn acknowledged_nack_is_not_repeated() {
    let (mut node, write) = open_channel_setup();
    let text = json!({"target_id": "33333333-3333-4333-8333-333333333333", "message": "x"});
    node.handle_datagram(at(0), address(1), &write("MESSAGE", PEER, 1, text));
    let nacks = sent_data(&mut node, "NACK");

    let ack = json!({"msg_id": nacks[0]["msg_id"]});
    node.handle_datagram(at(0), address(1), &write("ACK", PEER, 2, ack));
    node.handle_timeout(at(1_000));
    assert!(sent_data(&mut node, "NACK").is_empty());
}

#[test]
fn message_in_routing_loop_is_reported_as_undelivered_once() {
    send_into_routing_loop(1..5);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn message_in_routing_loop_is_reported_as_undelivered_once_for_more_seeds() {
    send_into_routing_loop(5..41);
}

fn send_into_routing_loop(seeds: core::ops::Range<u64>) {
    // On UDP, the seed decides which ACKs are duplicated and which arrive late.
    let udp = seeds.map(|seed| (ChatTransport::Udp, seed));
    for (transport, seed) in udp.chain([(ChatTransport::Tcp, 1)]) {
        let mut net = ChatNetwork::new(4, transport, seed, 0);
        net.blocked.extend([(1, 3), (3, 1), (2, 3), (3, 2)]);
        for (index, other) in [(1, 0), (2, 0), (2, 1), (3, 0)] {
            net.with_node(index, |node, now| node.dial(now, address(other)));
        }
        for index in [1, 3] {
            net.with_node(index, |node, now| node.join(now, "tea", false))
                .unwrap();
        }
        net.run(15_000);
        net.blocked.extend([(0, 3), (3, 0)]);
        let copies = net
            .with_node(1, |node, now| node.send_text(now, "tea", "are you there?"))
            .unwrap();
        let [(to, id)] = &copies[..] else {
            panic!("{copies:?}")
        };
        net.sent.clear();
        net.run(70_000);
        let undelivered = PtpchatEvent::Undelivered(to.clone(), *id);
        let reported = net.events[1]
            .iter()
            .filter(|event| **event == undelivered)
            .count();
        assert_eq!(reported, 1, "{transport:?}, seed {seed}: {:?}", net.events);
        let count = net
            .sent
            .iter()
            .filter(|(_, bytes)| {
                bytes
                    .windows(36)
                    .any(|window| window == id.to_string().as_bytes())
            })
            .count();
        assert!(count < 400, "{count}");
    }
}

#[test]
fn oversized_or_malformed_input_is_rejected() {
    let (mut node, write) = open_channel_setup();
    for bad in [
        write("JOIN", PEER, 1, json!({"x": "x".repeat(8_192)})),
        b"[".repeat(60_000),
        vec![],
        vec![0xff; 9_101],
    ] {
        node.handle_datagram(at(0), address(1), &bad);
        assert_eq!(
            events(&mut node),
            [PtpchatEvent::MessageRejected(
                address(1),
                MessageError::Malformed
            )]
        );
    }
    let mut node = super::net::node(1, ChatTransport::Tcp, at(0));
    node.handle_connected(at(0), address(1));
    actions(&mut node);
    // A frame of 99,999 bytes is read and then rejected. A longer one closes the stream at once.
    node.handle_bytes(
        at(0),
        address(1),
        &[&99_999_u32.to_be_bytes()[..], &[b' '; 99_999]].concat(),
    );
    assert_eq!(
        actions(&mut node),
        [PtpchatAction::Notify(PtpchatEvent::MessageRejected(
            address(1),
            MessageError::Malformed
        ))]
    );
    node.handle_bytes(at(0), address(1), &100_000_u32.to_be_bytes());
    let rejected = PtpchatAction::Notify(PtpchatEvent::MessageRejected(
        address(1),
        MessageError::Malformed,
    ));
    assert_eq!(
        actions(&mut node),
        [rejected, PtpchatAction::Disconnect(address(1))]
    );
    node.handle_bytes(at(0), address(1), &[0; 64]);
    assert_eq!(
        actions(&mut node),
        [],
        "bytes of a closed stream must be ignored"
    );
}

#[test]
fn flood_of_hole_punch_requests_causes_bounded_number_of_hellos() {
    let mut node = node(1, ChatTransport::Udp, at(0));
    let hello =
        json!({"msg_type": "HELLO", "msg_data": {"node_id": PEER, "attributes": {"relay": "yes"}}});
    node.handle_datagram(at(0), address(1), hello.to_string().as_bytes());
    actions(&mut node);
    let local = node.local_node().id.to_string();
    for n in 0..100 {
        let ip = [
            "0.0.0.0",
            "224.0.0.1",
            "255.255.255.255",
            "127.0.0.1",
            "[::1]",
            "10.9.9.9",
        ][n % 6];
        let src = format!("{ip}:{}", 1_000 + n);
        let data = json!({"src_node_id": PEER, "dst_node_id": local, "src": src, "dst": ""});
        node.handle_datagram(
            at(0),
            address(1),
            json!({"msg_type": "CONNECT", "msg_data": data})
                .to_string()
                .as_bytes(),
        );
    }
    let sent: Vec<SocketAddr> = actions(&mut node)
        .into_iter()
        .filter_map(|action| {
            if let PtpchatAction::Send(to, _) = action {
                Some(to)
            } else {
                None
            }
        })
        .filter(|to| *to != address(1))
        .collect();
    assert!(
        sent.len() == 8 && sent.iter().all(|to| to.ip().to_string() == "10.9.9.9"),
        "{sent:?}"
    );
    let (mut total, mut ms) = (0, 0);
    while ms < 60_000 {
        ms += 500;
        node.handle_timeout(at(ms));
        let is_probe = |action: &PtpchatAction| match action {
            PtpchatAction::Send(to, _) => *to != address(1),
            _ => false,
        };
        total += actions(&mut node)
            .iter()
            .filter(|action| is_probe(action))
            .count();
    }
    assert!((8..=64).contains(&total), "{total} HELLOs");
}

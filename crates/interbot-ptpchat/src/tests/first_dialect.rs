//! Messages exactly as the document of 1 March 2016 prints them.

use serde_json::{Value, json};

use super::hostile::{PEER, open_channel_setup};
use super::net::{ChatNetwork, actions, address, at, events, node};
use crate::*;

/// Returns the recipient and the JSON of each message that `node` has sent.
fn sent(node: &mut Ptpchat) -> Vec<(SocketAddr, Value)> {
    let parse = |action| match action {
        PtpchatAction::Send(to, bytes) => Some((to, serde_json::from_slice(&bytes).unwrap())),
        _ => None,
    };
    actions(node).into_iter().filter_map(parse).collect()
}

/// Returns a node whose neighbours have sent a HELLO without data.
fn node_with_neighbours(neighbours: &[usize]) -> Ptpchat {
    let mut node = node(1, ChatTransport::Udp, at(0));
    node.config.port = Some(4_002);
    for index in neighbours {
        node.handle_datagram(at(0), address(*index), br#"{"msg_type":"HELLO"}"#);
    }
    actions(&mut node);
    node
}

/// Passes a CONNECT to `node`, and describes what it sends in response.
fn connect(node: &mut Ptpchat, from: usize, dst: &str, src: &str) -> Vec<String> {
    let message = json!({"msg_type": "CONNECT", "msg_data": {"dst": dst, "src": src}});
    node.handle_datagram(at(0), address(from), message.to_string().as_bytes());
    let describe = |(to, message): (SocketAddr, Value)| {
        let data = &message["msg_data"];
        let fields = [&message["msg_type"], &data["dst"], &data["src"]].map(Value::as_str);
        format!(
            "to {to}: {}",
            fields.into_iter().flatten().collect::<Vec<_>>().join(" ")
        )
    };
    sent(node).into_iter().map(describe).collect()
}

#[test]
fn connect_without_ids_follows_the_four_steps_of_the_document() {
    // S is 10.0.0.1, A is 10.0.0.2 and offers port 4001, and B is 10.0.0.3.
    let (mut s, mut a, mut b) = (
        node_with_neighbours(&[1, 2]),
        node_with_neighbours(&[0]),
        node_with_neighbours(&[0]),
    );
    assert_eq!(
        connect(&mut s, 1, "10.0.0.3", "4001"),
        ["to 10.0.0.3:9001: CONNECT 10.0.0.2:4001 10.0.0.3"]
    );
    assert_eq!(
        connect(&mut b, 0, "10.0.0.2:4001", "10.0.0.3"),
        [
            "to 10.0.0.2:4001: HELLO",
            "to 10.0.0.1:9001: CONNECT 10.0.0.2:4001 4002"
        ]
    );
    assert_eq!(
        connect(&mut s, 2, "10.0.0.2:4001", "4002"),
        ["to 10.0.0.2:9001: CONNECT 10.0.0.3:4002 10.0.0.2:4001"]
    );
    assert_eq!(
        connect(&mut a, 0, "10.0.0.3:4002", "10.0.0.2:4001"),
        ["to 10.0.0.3:4002: HELLO"]
    );
}

#[test]
fn connect_without_ids_is_forwarded_only_between_neighbours_and_within_the_rate_limit() {
    let mut s = node_with_neighbours(&[1, 2]);
    assert_eq!(connect(&mut s, 7, "10.0.0.3", "4001"), [""; 0]);
    assert_eq!(connect(&mut s, 1, "192.0.2.1", "4001"), [""; 0]);
    let forwarded: usize = (0..100)
        .map(|_| connect(&mut s, 1, "10.0.0.3", "4001").len())
        .sum();
    assert_eq!(forwarded, 16);
}

#[test]
fn unsigned_text_is_decoded_only_if_it_is_base64() {
    let (mut node, write) = open_channel_setup();
    node.handle_datagram(at(0), address(1), &write("JOIN", PEER, 1, Value::Null));
    events(&mut node);
    let cases = [
        ("aG90IHTDqWE=", "hot téa"),
        ("hot tea", "hot tea"),
        ("test", "test"),
        ("AAAA", "AAAA"),
    ];
    for (id, (field, expected)) in (2..).zip(cases) {
        node.handle_datagram(
            at(0),
            address(1),
            &write("MESSAGE", PEER, id, json!({"message": field})),
        );
        let events = events(&mut node);
        assert!(
            matches!(&events[..], [PtpchatEvent::Message { text, .. }] if text == expected),
            "{events:?}"
        );
    }
}

#[test]
fn hello_is_sent_every_half_second_to_two_seconds() {
    let mut node = node(1, ChatTransport::Udp, at(0));
    node.dial(at(0), address(1));
    actions(&mut node);
    let mut times = vec![0];
    for ms in 1..200_000 {
        node.handle_timeout(at(ms));
        times.extend(sent(&mut node).iter().map(|_| ms));
    }
    assert!(times.len() > 100);
    assert!(
        times
            .windows(2)
            .all(|pair| (500..=2_000).contains(&(pair[1] - pair[0]))),
        "{times:?}"
    );
}

const HELLO: &[u8] = br#"{"msg_type":"HELLO"}"#;
/// A channel id that is larger than nearly all random ones.
const CHANNEL_ID: &str = "fffe0000-0000-4000-8000-000000000001";
const OTHER: &str = "22222222-2222-4222-8222-222222222222";

fn datagram(verb: &str, data: Value) -> Vec<u8> {
    json!({"msg_type": verb, "msg_data": data})
        .to_string()
        .into_bytes()
}

/// Returns a message about the channel `tea`. As a MESSAGE, it has the text "hi".
fn literal(verb: &str, node_id: &str, number: u32) -> Vec<u8> {
    let mut data = json!({
        "msg_id": format!("{number:032x}"),
        "node_id": node_id,
        "channel": "tea",
        "channel_id": CHANNEL_ID,
    });
    match verb {
        "CHANNEL" => data["members"] = json!([{"node_id": node_id}]),
        "MESSAGE" => data["message"] = json!("aGk="),
        _ => {}
    }
    datagram(verb, data)
}

/// Returns the data of each message with this verb that `node` has sent.
fn sent_data(node: &mut Ptpchat, verb: &str) -> Vec<Value> {
    sent(node)
        .into_iter()
        .filter(|(_, message)| message["msg_type"] == verb)
        .map(|(_, message)| message["msg_data"].clone())
        .collect()
}

#[test]
fn node_of_the_document_chats_in_both_directions() {
    for verb in ["JOIN", "CHANNEL"] {
        let mut ann = node_with_neighbours(&[]);
        ann.join(at(0), "tea", false).unwrap();
        ann.handle_datagram(at(0), address(1), HELLO);
        assert!(ann.is_connected(address(1)));
        ann.handle_timeout(at(1_000));
        assert_eq!(sent_data(&mut ann, "JOIN").len(), 1);

        // The second round is a return from another address, after a timeout.
        for (round, now, from) in [(1, at(1_000), address(1)), (2, at(60_000), address(2))] {
            ann.handle_timeout(now);
            ann.handle_datagram(now, from, HELLO);
            ann.handle_datagram(now, from, &literal(verb, PEER, round));
            actions(&mut ann);
            ann.handle_datagram(now, from, &literal("MESSAGE", PEER, 10 + round));
            let received = events(&mut ann);
            assert!(
                matches!(&received[..], [PtpchatEvent::Message { text, .. }] if text == "hi"),
                "{received:?}"
            );

            let (peer, id) = ann.send_text(now, "tea", "ho").unwrap().remove(0);
            let text = sent_data(&mut ann, "MESSAGE").remove(0);
            assert_eq!(text["message"], "aG8=");
            assert_eq!(text["channel_id"], CHANNEL_ID);
            assert_eq!(text["recipient"], json!([{"node_id": PEER}]));
            let ack = datagram("ACK", json!({"msg_id": text["msg_id"]}));
            ann.handle_datagram(now, from, &ack);
            assert_eq!(events(&mut ann), [PtpchatEvent::Acked(peer, id)]);
        }
    }
}

#[test]
fn new_member_does_not_change_the_channel_id() {
    let [first, second] = [1, 2].map(|seed| {
        let mut node = node(seed, ChatTransport::Udp, at(0));
        node.join(at(0), "tea", false).unwrap();
        node.channels["tea"].id
    });
    assert_eq!(first, second);
}

#[test]
fn anonymous_neighbour_cannot_take_the_id_of_a_known_node() {
    // Ann has the neighbour 1, a route to 2, and the certificate of 3, which is offline.
    let mut net = ChatNetwork::line(4, ChatTransport::Udp, 1, 0);
    for index in [0, 3] {
        net.with_node(index, |node, now| node.join(now, "tea", false))
            .unwrap();
    }
    net.run(10_000);
    net.blocked.extend([(2, 3), (3, 2)]);
    net.run(30_000);
    let now = at(40_000);
    let mut known: Vec<_> = net.nodes.iter().map(|node| node.local.clone()).collect();
    let ann = &mut net.nodes[0];
    assert_eq!(ann.routes_to(&known[3]).count(), 0);
    known.push(ChatNode::parse(OTHER).unwrap());
    ann.join(now, "secret", true).unwrap();
    ann.admit(now, "secret", &known[4]).unwrap();

    let mallory = address(9);
    let hello = datagram("HELLO", json!({"attributes": {"relay": "yes"}}));
    ann.handle_datagram(now, mallory, &hello);
    for has_own_id in [false, true] {
        if has_own_id {
            ann.handle_datagram(now, mallory, &literal("JOIN", PEER, 1));
        }
        actions(ann);

        for victim in &known {
            let id = victim.id.to_string();
            let mut inner: Value = serde_json::from_slice(&literal("JOIN", &id, 2)).unwrap();
            inner["flood"] = json!(false);
            for attempt in [
                literal("JOIN", &id, 3),
                literal("MESSAGE", &id, 4),
                literal("GETCERTIFICATE", &id, 5),
                datagram("ROUTING", json!({"nodes": [{"node_id": id}]})),
                datagram(
                    "RELAY",
                    json!({"msg_id": id, "node_id": PEER, "message": inner}),
                ),
            ] {
                ann.handle_datagram(now, mallory, &attempt);
                assert_eq!(events(ann), [], "{victim}");
                assert!(ann.routes_to(victim).all(|(.., next)| next != mallory));
            }
        }
    }
}

/// Returns a node with a relay at address 1, and an anonymous neighbour at address 2.
fn node_with_relay() -> Ptpchat {
    let mut node = node_with_neighbours(&[2]);
    let hello = json!({"node_id": OTHER, "attributes": {"relay": "yes"}});
    node.handle_datagram(at(0), address(1), &datagram("HELLO", hello));
    actions(&mut node);
    node
}

#[test]
fn anonymous_neighbour_may_also_be_the_neighbour_of_a_relay() {
    let mut ann = node_with_relay();
    let routes = json!({"nodes": [{"node_id": PEER, "address": address(2).to_string()}]});
    ann.handle_datagram(at(0), address(1), &datagram("ROUTING", routes));
    ann.handle_datagram(at(0), address(2), &literal("JOIN", PEER, 1));

    let peer = ChatNode::parse(PEER).unwrap();
    assert_eq!(
        events(&mut ann),
        [PtpchatEvent::NeighbourUp(peer, String::new())]
    );
}

#[test]
fn last_hop_unwraps_only_a_text_with_the_header_of_its_relay() {
    for (verb, sender, expected) in [
        ("MESSAGE", OTHER, "MESSAGE"),
        ("MESSAGE", PEER, "RELAY"),
        ("ROUTING", OTHER, "RELAY"),
    ] {
        let mut ann = node_with_relay();
        ann.handle_datagram(at(0), address(2), &literal("JOIN", PEER, 1));
        actions(&mut ann);

        let inner: Value = serde_json::from_slice(&literal(verb, sender, 2)).unwrap();
        let id = &inner["msg_data"]["msg_id"];
        let relay = json!({"msg_id": id, "node_id": OTHER, "target_id": PEER, "message": inner});
        ann.handle_datagram(at(0), address(1), &datagram("RELAY", relay));
        let forwarded: Vec<_> = sent(&mut ann)
            .into_iter()
            .filter(|(to, _)| *to == address(2))
            .map(|(_, message)| message["msg_type"].clone())
            .collect();
        assert_eq!(forwarded, [expected]);
    }
}

#[test]
fn stream_is_identified_only_by_hello() {
    let mut ann = node(1, ChatTransport::Tcp, at(0));
    ann.handle_connected(at(0), address(1));
    let join = literal("JOIN", PEER, 1);
    let length = u32::try_from(join.len()).unwrap().to_be_bytes();
    ann.handle_bytes(at(0), address(1), &[&length[..], &join].concat());
    assert_eq!(events(&mut ann), []);
}

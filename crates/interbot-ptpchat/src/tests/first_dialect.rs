//! Messages exactly as the document of 1 March 2016 prints them.

use serde_json::{Value, json};

use super::hostile::{PEER, open_channel_setup};
use super::net::{actions, address, at, events, node};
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

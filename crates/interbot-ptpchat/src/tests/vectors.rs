//! Checks decoding and encoding against the files in `tests/vectors`.

use interbot_testkit::vectors::{check, committed};
use serde_json::{Map, Value, json};

use super::net::ChatNetwork;
use crate::message::VERBS;
use crate::*;

/// The name and id of the node that receives the messages in the test vectors.
const LOCAL_NODE: &str = "ann@22222222-2222-4222-8222-222222222222";

#[test]
fn message_decoding_matches_vectors() {
    let local = ChatNode::parse(LOCAL_NODE).unwrap();
    let node = |node: Option<ChatNode>| node.map(|node| node.to_string());
    let read = |case: &Value| {
        let text = case["json"].as_str().expect("`json` is a string");
        let read = match Message::decode(text.as_bytes(), &local) {
            Ok(Message {
                verb,
                id,
                from,
                to,
                ttl,
                data,
            }) => {
                json!({
                    "verb": verb,
                    "id": id.map(|id| id.to_string()),
                    "from": node(from),
                    "to": node(to),
                    "ttl": ttl,
                    "data": data,
                })
            }
            Err(error) => json!({"error": error.to_string()}),
        };
        json!({"description": case["description"], "json": text, "decoded": read})
    };
    let cases = committed("read.json");
    check(
        "read.json",
        &cases
            .as_array()
            .expect("the file holds an array")
            .iter()
            .map(read)
            .collect(),
    );
}

#[test]
fn encoding_of_each_message_type_matches_vectors() {
    let mut all = Map::new();
    for (name, transport) in [("udp", ChatTransport::Udp), ("tcp", ChatTransport::Tcp)] {
        let mut net = ChatNetwork::line(3, transport, 1, 0);
        net.nodes[0].config.target_neighbours = 2;
        net.run(2_000);
        for index in 0..3 {
            net.with_node(index, |node, now| node.join(now, "tea", true))
                .unwrap();
        }
        net.run_and_admit(10_000);
        // Clear the keys and certificates, to provoke GETKEY and GETCERTIFICATE.
        net.nodes[0].certificates.clear();
        let channel = net.nodes[0].channels.get_mut("tea").unwrap();
        for member in channel.members.values_mut() {
            member.keys.clear();
        }
        net.with_node(1, |node, now| node.send_text(now, "tea", "hot, é and 🍵"))
            .unwrap();
        net.run(5_000);
        assert_eq!(net.received_texts(0), ["node2: hot, é and 🍵"]);
        net.with_node(1, |node, now| node.leave(now, "tea"))
            .unwrap();
        net.run(1_000);
        net.blocked.extend([(1, 2), (2, 1)]);
        net.with_node(0, |node, now| node.send_text(now, "tea", "are you there?"))
            .unwrap();
        net.run(40_000);
        assert!(
            matches!(net.events[0].last(), Some(PtpchatEvent::Undelivered(..))),
            "{:?}",
            net.events[0]
        );
        let parse = |bytes: &[u8]| {
            let json = bytes
                .iter()
                .position(|byte| *byte == b'{')
                .map(|start| &bytes[start..]);
            json.map(|json| serde_json::from_slice::<Value>(json).expect("sent messages are JSON"))
        };
        let messages: Vec<Value> = net
            .sent
            .iter()
            .filter_map(|(_, bytes)| parse(bytes))
            .collect();
        let first = |verb: &&str| {
            Some((
                (*verb).into(),
                messages
                    .iter()
                    .find(|message| message["msg_type"] == **verb)?
                    .clone(),
            ))
        };
        let written: Map<String, Value> = VERBS.iter().filter_map(first).collect();
        assert_eq!(
            written.len(),
            if transport == ChatTransport::Udp {
                14
            } else {
                13
            },
            "every verb must occur, except RELAY on TCP"
        );
        all.insert(name.into(), Value::Object(written));
    }
    check("written.json", &all.into());
}

//! Interoperability with a model of the reference server, and with messages captured from it.

use serde_json::{Value, json};

use super::net::{actions, address, at, events, node};
use crate::*;

const SERVER: &str = "5f715c17-4a41-482a-ab1f-45fa2cdd702b";

/// A mock of ptpchat's reference UDP server (March 2016), which sends a keepalive (HELLO) and a
/// route advertisement (ROUTING) to all its clients every 2 s.
#[derive(Default)]
struct ReferenceServer {
    nodes: BTreeMap<String, (SocketAddr, u64)>,
}

impl ReferenceServer {
    fn receive(&mut self, ms: u64, from: SocketAddr, bytes: &[u8]) {
        assert!(bytes.len() <= 8_192 && bytes.is_ascii());
        let message: Value = serde_json::from_slice(bytes).unwrap();
        if message["msg_type"] == "HELLO" {
            let id = message["msg_data"]["node_id"]
                .as_str()
                .expect("the server requires a node id in HELLO");
            // The server keeps a client's first address.
            self.nodes.entry(id.into()).or_insert((from, ms)).1 = ms;
        }
    }

    fn announce(&mut self, ms: u64) -> Vec<(SocketAddr, Vec<u8>)> {
        let nodes: Vec<Value> = self
            .nodes
            .iter()
            .map(|(id, (address, _))| json!({"node_id": id, "address": address.to_string()}))
            .collect();
        let hello = json!({
            "msg_type": "HELLO",
            "msg_data": {"node_id": SERVER, "version": "ptpchat-server; 0.0"},
        });
        let routing =
            json!({"msg_type": "ROUTING", "msg_data": {"node_id": SERVER, "nodes": nodes}});
        let datagrams = self
            .nodes
            .values()
            .flat_map(|(to, _)| [(*to, hello.to_string()), (*to, routing.to_string())]);
        let datagrams = datagrams
            .map(|(to, text)| (to, text.into_bytes()))
            .collect();
        self.nodes.retain(|_, (_, seen)| ms - *seen <= 15_000);
        datagrams
    }
}

#[test]
fn nodes_discover_each_other_through_reference_server() {
    let mut nodes = [1, 2].map(|seed| node(seed, ChatTransport::Udp, at(0)));
    let mut server = ReferenceServer::default();
    let mut received = [vec![], vec![]];
    let mut in_transit = VecDeque::new();
    for node in &mut nodes {
        node.config.target_neighbours = 4;
        node.dial(at(0), address(9));
        node.join(at(0), "tea", false).unwrap();
    }
    for ms in (0..120_000).step_by(50) {
        if ms % 2_000 == 0 && ms < 60_000 {
            in_transit.extend(
                server
                    .announce(ms)
                    .into_iter()
                    .map(|(to, bytes)| (address(9), to, bytes)),
            );
            assert!(
                ms < 2_000 || server.nodes.len() == 2,
                "the server timed out a client at {ms} ms"
            );
        }
        if ms == 30_000 {
            nodes[0].send_text(at(ms), "tea", "hello").unwrap();
        }
        for (from, to, bytes) in core::mem::take(&mut in_transit) {
            match (0..2).find(|index| address(*index) == to) {
                Some(index) => nodes[index].handle_datagram(at(ms), from, &bytes),
                None => server.receive(ms, from, &bytes),
            }
        }
        for index in 0..2 {
            nodes[index].handle_timeout(at(ms));
            for action in actions(&mut nodes[index]) {
                match action {
                    PtpchatAction::Send(to, bytes) => {
                        in_transit.push_back((address(index), to, bytes))
                    }
                    PtpchatAction::Notify(event) => received[index].push((ms, event)),
                    other => panic!("{other:?}"),
                }
            }
        }
    }
    let server = ChatNode::parse(SERVER).unwrap();
    let [ann, bob] = nodes.each_ref().map(|node| node.local_node().clone());
    for (received, other) in [(&received[0], &bob), (&received[1], &ann)] {
        let find = |event: PtpchatEvent| {
            received
                .iter()
                .find(|(_, candidate)| *candidate == event)
                .map(|(ms, _)| *ms)
        };
        assert!(
            find(PtpchatEvent::NeighbourUp(
                server.clone(),
                "ptpchat-server; 0.0".into()
            )) < Some(5_000)
        );
        assert!(
            find(PtpchatEvent::NeighbourUp(
                other.clone(),
                concat!("interbot; ", env!("CARGO_PKG_VERSION")).into()
            ))
            .is_some(),
            "{received:#?}"
        );
        assert!(
            !received
                .iter()
                .any(|(_, event)| matches!(event, PtpchatEvent::MessageRejected(..))),
            "{received:#?}"
        );
        // The server's last HELLO was at 58 s.
        let gone = find(PtpchatEvent::NeighbourDown(server.clone())).unwrap();
        assert!((73_000..76_000).contains(&gone), "{gone}");
    }
    let is_text = |event: &PtpchatEvent| match event {
        PtpchatEvent::Message { text, .. } => text == "hello",
        _ => false,
    };
    assert!(received[1].iter().any(|(_, event)| is_text(event)));
}

fn frame(json: &str) -> Vec<u8> {
    [
        &u32::try_from(json.len()).unwrap().to_be_bytes()[..],
        json.as_bytes(),
    ]
    .concat()
}

const HELLO: &str = r#"{"msg_type": "HELLO", "sender_id": "testing@5f715c17-4a41-482a-ab1f-45fa2cdd702b", "msg_id": "7900c3f3-5acc-4573-8eda-4b0cfa78131f", "target_id": null, "flood": false, "msg_data": {"attributes": {"node_type": "server"}, "version": "ptpchat-server; 0.2"}, "ttl": 1}"#;

#[test]
fn tcp_neighbour_without_keepalives_never_times_out() {
    let mut node = node(1, ChatTransport::Tcp, at(0));
    node.dial(at(0), address(9));
    assert!(actions(&mut node).contains(&PtpchatAction::Connect(address(9))));
    node.handle_connected(at(10), address(9));
    let hello = frame(HELLO);
    assert_eq!(hello[..4], [0, 0, 1, 8]);
    for byte in hello {
        node.handle_bytes(at(20), address(9), &[byte]);
    }
    let server = ChatNode::parse("testing@5f715c17-4a41-482a-ab1f-45fa2cdd702b").unwrap();
    assert_eq!(
        events(&mut node),
        [PtpchatEvent::NeighbourUp(
            server.clone(),
            "ptpchat-server; 0.2".into()
        )]
    );
    for minute in 1..240 {
        node.handle_timeout(at(minute * 60_000));
    }
    assert_eq!(events(&mut node), []);
    node.handle_disconnected(at(240 * 60_000), address(9));
    assert_eq!(events(&mut node), [PtpchatEvent::NeighbourDown(server)]);
}

#[test]
fn tcp_neighbour_times_out_when_keepalives_stop() {
    let mut node = node(1, ChatTransport::Tcp, at(0));
    node.handle_connected(at(0), address(9));
    node.handle_bytes(at(0), address(9), &[frame(HELLO), vec![0; 8]].concat());
    events(&mut node);
    for second in (5..60).step_by(5) {
        node.handle_bytes(at(second * 1_000), address(9), &[0; 4]);
        assert_eq!(events(&mut node), []);
    }
    node.handle_timeout(at(75_000));
    assert!(matches!(
        events(&mut node)[..],
        [PtpchatEvent::NeighbourDown(_)]
    ));
}

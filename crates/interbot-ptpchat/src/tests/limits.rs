//! A stranger takes all of a node's neighbour slots, and sends the most that the limits allow.

use serde_json::{Value, json};

use super::hostile::PEER;
use super::net::{actions, address, at, node};
use crate::message::{MAX_MESSAGE_LEN, VERBS, object};
use crate::*;

const NEIGHBOURS: usize = 64;

/// Returns a node with a name of the greatest length.
fn identity(number: usize) -> String {
    format!("{number:x>32}@00000000-0000-4000-8000-{:012}", number + 1)
}

/// Returns a node to which a neighbour advertises a route.
fn behind(neighbour: usize, number: usize) -> String {
    identity(NEIGHBOURS + 64 * neighbour + number)
}

/// The node under attack. Everything that it sends is checked against its own decoder.
struct Victim {
    node: Ptpchat,
    now: Now,
    /// The length of the longest message that it has sent.
    longest: usize,
}

impl Victim {
    fn new(transport: ChatTransport, neighbours: usize) -> Self {
        let mut victim = Self {
            node: node(1, transport, at(0)),
            now: at(0),
            longest: 0,
        };
        for neighbour in 0..neighbours {
            victim.connect(neighbour);
        }
        victim
    }

    /// Adds a relay that advertises 64 routes, and acknowledges nothing.
    fn connect(&mut self, neighbour: usize) {
        if self.node.config.transport == ChatTransport::Tcp {
            self.node.handle_connected(self.now, address(neighbour));
        }
        let hello = self.message(neighbour, "HELLO", json!({"attributes": {"relay": "yes"}}));
        self.receive(neighbour, &hello);

        let route = |number| json!({"node_id": behind(neighbour, number), "address": "[::1]:1"});
        let nodes: Vec<_> = (0..64).map(route).collect();
        let routing = self.message(neighbour, "ROUTING", json!({"nodes": nodes}));
        self.receive(neighbour, &routing);
    }

    fn message(&mut self, neighbour: usize, verb: &str, data: Value) -> Value {
        let id = self.node.new_id().to_string();
        json!({"msg_type": verb, "msg_id": id, "sender_id": identity(neighbour), "msg_data": data})
    }

    fn receive(&mut self, neighbour: usize, message: &Value) {
        let json = message.to_string().into_bytes();
        let from = address(neighbour);
        if self.node.config.transport == ChatTransport::Udp {
            self.node.handle_datagram(self.now, from, &json);
        } else {
            let length = u32::try_from(json.len()).unwrap().to_be_bytes();
            self.node
                .handle_bytes(self.now, from, &[&length, &json[..]].concat());
        }
        self.check_output();
    }

    fn run_until(&mut self, ms: u64) {
        self.now = at(ms);
        while self.node.wake_at() <= self.now.instant {
            self.node.handle_timeout(self.now);
            self.check_output();
        }
    }

    fn check_output(&mut self) {
        let is_tcp = self.node.config.transport == ChatTransport::Tcp;
        let mut sent = Vec::new();
        for action in actions(&mut self.node) {
            if let PtpchatAction::Send(_, bytes) = action {
                sent.push(bytes);
            }
        }

        // The copies of a flooded message are equal.
        sent.dedup();
        for bytes in &sent {
            let json = if is_tcp { &bytes[4..] } else { bytes };
            self.longest = self.longest.max(json.len());
            if !json.is_empty() {
                let error = Message::decode(json, &self.node.local).err();
                assert_eq!(error, None, "{:.500}", String::from_utf8_lossy(json));
            }
        }
    }

    /// Sends each verb to each kind of recipient, in forms that change when they are forwarded.
    fn receive_every_verb(&mut self, channel: &str) {
        let common = object(json!({
            "channel": channel,
            "channel_id": PEER,
            "members": [],
            "message": "x",
        }));
        let nested = (0..125).fold(json!(0), |inner, _| json!([inner]));
        let extras = [
            json!({}),
            json!({"x": "é".repeat(3_000)}),
            json!({"x": nested}),
            json!({"ttl": 0}),
        ];
        let targets = [
            None,
            Some(self.node.local.to_string()),
            Some(identity(0)),
            Some(behind(0, 0)),
        ];

        for (index, verb) in VERBS.into_iter().enumerate() {
            for target in &targets {
                for extra in &extras {
                    let mut data = common.clone();
                    data.extend(object(extra.clone()));
                    let mut message = self.message(index + 1, verb, data.into());
                    message["target_id"] = json!(target);
                    message["ttl"] = 32.into();
                    self.receive(index + 1, &message);
                }
            }
        }
    }
}

#[test]
fn node_forwards_only_what_it_would_accept() {
    for transport in [ChatTransport::Udp, ChatTransport::Tcp] {
        let mut victim = Victim::new(transport, VERBS.len() + 1);
        victim.receive_every_verb("tea");

        for length in (7_700..MAX_MESSAGE_LEN).step_by(20) {
            let mut key = victim.message(1, "KEY", json!({"x": "x".repeat(length)}));
            key["target_id"] = behind(0, 0).into();
            victim.receive(1, &key);
        }
    }
}

//! A stranger takes all of a node's neighbour slots, and sends the most that the limits allow.

use interbot::crypto::RustCrypto;
use serde_json::{Value, json};

use super::hostile::PEER;
use super::net::{actions, address, at, node};
use crate::message::{MAX_MESSAGE_LEN, VERBS, object, to_base64};
use crate::*;

const NEIGHBOURS: usize = 64;
/// The bound of PT-23, in bytes.
const MAX_MEMORY: u64 = 100_000_000;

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

    /// Asks to join a closed channel under as many identities as the certificate cache holds.
    fn fill_certificates(&mut self, channel: &str) {
        for number in 0..2_048_usize {
            let mut seed = [0; 32];
            seed[..2].copy_from_slice(&u16::try_from(number).unwrap().to_be_bytes());
            let keys = LocalKeys::new(
                Arc::new(RustCrypto),
                &Identity::from_seed(seed),
                &"x".repeat(32),
            );
            let certificate = to_base64(&keys.certificate.bytes);
            let data = json!({
                "channel": channel,
                "channel_id": PEER,
                "closed": true,
                "certificate": certificate,
            });

            let to = Some(self.node.local.clone());
            let mut join = self.node.new_message("JOIN", to, 32, object(data));
            join.from = Some(keys.certificate.node.clone());
            keys.sign(&mut join);
            self.receive(number % NEIGHBOURS, &join.to_json(ChatTransport::Tcp));
        }
        assert_eq!(self.node.certificates.len(), 2_048);
        assert_eq!(self.node.join_requests().count(), 100);
    }

    /// Fills the member list of an open channel, the directory, and the node's queue of responses.
    fn fill_channels(&mut self, joined: &str) {
        let members: Vec<_> = (0..48).map(identity).collect();
        let others = (0..256).map(|number| format!("{number:x>64}"));
        for (number, channel) in others.chain([joined.into()]).enumerate() {
            let neighbour = number % NEIGHBOURS;
            let data =
                json!({"channel": channel, "channel_id": PEER, "flood": false, "members": members});
            for (verb, data) in [
                ("CHANNEL", data),
                ("GETCERTIFICATE", json!({})),
                ("GETCERTIFICATE", json!({})),
            ] {
                let message = self.message(neighbour, verb, data);
                self.receive(neighbour, &message);
            }
        }
        assert_eq!(self.node.channels[joined].members.len(), 48);
        assert_eq!(self.node.channels().len(), 258);
    }

    /// Fills a neighbour's queue with flooded messages. The last place takes a large one.
    fn fill_queue(&mut self, neighbour: usize) {
        for _ in 0..31 {
            let data = json!({"channel": "tea", "channel_id": PEER, "x": "x".repeat(7_800)});
            let leave = self.message(neighbour, "LEAVE", data);
            self.receive(neighbour, &leave);
        }
        let mut text = self.message(
            neighbour,
            "MESSAGE",
            json!({"attachment": ["x".repeat(62_000)]}),
        );
        text["target_id"] = identity((neighbour + 1) % NEIGHBOURS).into();
        self.receive(neighbour, &text);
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

        victim.longest = 0;
        for length in (7_400..MAX_MESSAGE_LEN).step_by(30) {
            let mut key = victim.message(1, "KEY", json!({"x": "x".repeat(length)}));
            key["target_id"] = behind(0, 0).into();
            victim.receive(1, &key);
        }
        // It has forwarded the keys up to the last step below the limit.
        assert!(victim.longest > MAX_MESSAGE_LEN - 30, "{}", victim.longest);
    }
}

#[test]
fn copy_of_a_text_is_forgotten_only_if_it_is_old_and_not_among_the_latest() {
    let mut node = node(1, ChatTransport::Udp, at(0));
    let to = node.local_node().clone();
    for (ms, copies, remembered) in [(0, 5_000, 5_000), (96_000, 1, 5_001), (97_000, 1, 4_096)] {
        node.handle_timeout(at(ms));
        for _ in 0..copies {
            let id = node.new_id();
            node.remember_copy(to.clone(), id);
        }
        assert_eq!(node.sent_copies.len(), remembered);
    }
}

#[test]
fn former_neighbours_share_one_queue() {
    let mut victim = Victim::new(ChatTransport::Tcp, 1);
    for neighbour in 1..12 {
        victim.connect(neighbour);
        victim.fill_queue(neighbour);
        victim.node.handle_disconnected(at(0), address(neighbour));
    }
    assert_eq!(victim.node.in_flight.len(), 256);
}

fn check_full_node(transport: ChatTransport) {
    let memory = allocation_counter::measure(|| {
        let mut victim = Victim::new(transport, NEIGHBOURS);
        let open = "é".repeat(32);
        let closed = "è".repeat(32);
        victim.node.join(at(0), &open, false).unwrap();
        victim.node.join(at(0), &closed, true).unwrap();

        victim.fill_certificates(&closed);
        victim.fill_channels(&open);
        victim.receive_every_verb(&open);
        for neighbour in 0..NEIGHBOURS {
            victim.fill_queue(neighbour);
        }
        assert!(victim.node.in_flight.len() > 500 + 32 * NEIGHBOURS);
        assert_eq!(victim.node.seen.len(), 4_096);

        let incomplete_frame = [&99_999_u32.to_be_bytes()[..], &[b' '; 99_998]].concat();
        if transport == ChatTransport::Tcp {
            for neighbour in 1..NEIGHBOURS {
                victim
                    .node
                    .handle_bytes(at(0), address(neighbour), &incomplete_frame);
            }
        }

        // Small objects take the most memory once they are parsed.
        let objects = vec![json!({"": 0}); 8_900];
        let text = victim.message(0, "MESSAGE", json!({"attachment": objects}));
        victim.receive(0, &text);

        // All retransmissions and announcements are due at once.
        victim.run_until(1_000);
        assert!(victim.longest > 62_000);
    });
    assert!(memory.bytes_max < MAX_MEMORY, "{memory:?}");
}

#[test]
fn full_tcp_node_stays_within_its_memory_and_sends_only_what_it_would_accept() {
    check_full_node(ChatTransport::Tcp);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn full_udp_node_stays_within_its_memory_and_sends_only_what_it_would_accept() {
    check_full_node(ChatTransport::Udp);
}

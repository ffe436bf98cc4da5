//! Fuzzes a [`Microblog`] client with arbitrary server responses, and with a peer that serves an
//! arbitrary Merkle tree and sends arbitrary datagrams.
//!
//! Checks that datagrams round-trip, that no post is delivered twice, that memory is bounded, and
//! that the next deadline is in the future.
//!
//! An input is a sequence of steps. Each has one byte for the operation, one for a parameter and
//! one for a length, followed by that many bytes.
#![no_main]

use std::alloc::System;
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use interbot::{Instant, Now, UnixMillis};
use interbot_microblog::{
    BlogAction, BlogConfig, BlogDatagram, BlogEvent, BlogHash, BlogKey, BlogMessage, BlogName,
    BlogPublicKey, BlogRequest, Microblog,
};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Heap usage in bytes at which the fuzz target fails.
const MAX_HEAP_BYTES: usize = 8 << 20;

/// The operations of a step. The corpus depends on these numbers.
mod opcode {
    pub const RESPOND: u8 = 0;
    pub const REORDER: u8 = 1;
    pub const ADD_LEAF: u8 = 2;
    pub const ADD_INNER_NODE: u8 = 3;
    pub const RECEIVE: u8 = 4;
    pub const INJECT_SERVER_RESPONSE: u8 = 5;
    pub const ADVANCE: u8 = 6;
    pub const FORGE_RESPONSE: u8 = 7;
    pub const COUNT: u8 = 8;
}

/// The fuzz harness: the microblog state machine under test, and a simulated server and peer.
struct Harness {
    now: Now,
    blog: Microblog,
    own_key: BlogPublicKey,
    peer: SocketAddr,
    /// The hash and content of each node in the simulated peer's Merkle tree. The last node is the
    /// root.
    nodes: Vec<(BlogHash, Vec<u8>)>,
    /// Request datagrams that the simulated peer has received and not yet responded to.
    requests: VecDeque<Bytes>,
    /// An HTTP status and body, chosen by the fuzzer, that replace the simulated server's next
    /// response.
    injected_response: Option<(u16, Vec<u8>)>,
    /// Hashes of the posts that were delivered to the application.
    delivered: BTreeSet<BlogHash>,
}

impl Harness {
    /// Executes all pending actions of the microblog under test, and checks that no post is
    /// delivered twice.
    fn drain(&mut self) {
        while let Some(action) = self.blog.poll() {
            match action {
                BlogAction::Send { to, bytes } => {
                    let datagram = BlogDatagram::decode(&bytes).expect("sent datagram decodes");
                    if to == self.peer && datagram.message.kind() < 128 {
                        self.requests.push_back(bytes);
                    }
                }
                BlogAction::Request(request) => {
                    let (status, body) = self
                        .injected_response
                        .take()
                        .unwrap_or_else(|| self.server_response(&request));
                    self.blog
                        .handle_response(self.now, &request, Some((status, &body)));
                }
                BlogAction::Notify(BlogEvent::Post { hash, .. }) => {
                    assert!(
                        self.delivered.insert(hash),
                        "post {hash} was delivered twice"
                    );
                }
                BlogAction::Persist { .. } | BlogAction::Notify(_) => {}
            }
        }
    }

    /// Returns the HTTP status and body with which an honest microblog server responds to
    /// `request`. The simulated server and peer share one address.
    fn server_response(&self, request: &BlogRequest) -> (u16, Vec<u8>) {
        let address = format!(
            r#"[{{"ip":"{}","port":{}}}]"#,
            self.peer.ip(),
            self.peer.port()
        );
        match request {
            BlogRequest::ServerKey => (404, Vec::new()),
            BlogRequest::UdpAddress => (200, address.into()),
            BlogRequest::Peer(name) if name.as_str() == "gull" => {
                let listing = format!(r#"{{"addresses":{address},"key":"{}"}}"#, self.own_key);
                (200, listing.into())
            }
            BlogRequest::Peer(_) => (200, format!(r#"{{"addresses":{address}}}"#).into()),
            _ => (204, Vec::new()),
        }
    }

    /// Returns the datagram with which an honest microblog peer responds to `request`.
    fn peer_response(&self, request: &[u8]) -> Bytes {
        let request = BlogDatagram::decode(request).expect("request was decoded before");
        let reply = match request.message {
            BlogMessage::RootRequest => {
                BlogMessage::Root(self.nodes.last().map_or(BlogHash::EMPTY, |(hash, _)| *hash))
            }
            BlogMessage::GetDatum(wanted) => {
                match self.nodes.iter().find(|(hash, _)| *hash == wanted) {
                    Some((hash, value)) => BlogMessage::Datum { hash: *hash, value },
                    None => BlogMessage::NoDatum(wanted),
                }
            }
            _ => BlogMessage::HelloReply {
                flags: 0,
                name: b"peer",
            },
        };
        reply.encode(request.id, None)
    }

    /// Passes a datagram from the simulated peer to the microblog under test, and checks that the
    /// datagram survives re-encoding.
    fn receive(&mut self, bytes: &[u8]) {
        if let Ok(datagram) = BlogDatagram::decode(bytes) {
            let reencoded = datagram.message.encode(datagram.id, None);
            let reencoded = BlogDatagram::decode(&reencoded).expect("re-encoded datagram decodes");
            assert_eq!(
                (reencoded.id, reencoded.message),
                (datagram.id, datagram.message),
                "datagram does not round-trip"
            );
        }
        self.blog.handle_datagram(self.now, self.peer, bytes);
    }
}

fuzz_target!(|input: &[u8]| {
    let now = Now {
        instant: Instant::from_millis(1),
        wall: UnixMillis(1_674_302_604_000),
    };
    let key = BlogKey::from_bytes(&[7; 32]).expect("valid secret key");
    let own_key = key.public();
    let [own, peer] = ["gull", "tern"].map(|name| BlogName::new(name).expect("valid name"));
    let region = Region::new(ALLOCATOR);
    let mut blog = Microblog::new(BlogConfig::new(own), key, [8; 32], now);
    blog.follow(now, peer, []);
    let peer = SocketAddr::from(([192, 0, 2, 2], 4_000));
    let mut harness = Harness {
        now,
        blog,
        own_key,
        peer,
        nodes: Vec::new(),
        requests: VecDeque::new(),
        injected_response: None,
        delivered: BTreeSet::new(),
    };
    harness.drain();

    let mut rest = input;
    while let Some((&[op, param, length], tail)) = rest.split_first_chunk() {
        let (bytes, tail) = tail.split_at(usize::from(length).min(tail.len()));
        rest = tail;

        match op % opcode::COUNT {
            opcode::RESPOND => {
                if let Some(request) = harness.requests.pop_front() {
                    let response = harness.peer_response(&request);
                    harness.receive(&response);
                }
            }
            opcode::REORDER => {
                // Reorder the pending requests, and sometimes drop one.
                harness
                    .requests
                    .rotate_left(usize::from(param).min(harness.requests.len()));
                if param > 200 {
                    harness.requests.pop_front();
                }
            }
            opcode::ADD_LEAF => {
                let value = [&[0; 37][..], &[0, bytes.len() as u8], bytes].concat();
                harness.nodes.push((BlogHash::of(&value), value));
            }
            opcode::ADD_INNER_NODE => {
                // The children are existing nodes or unknown hashes.
                let mut value = vec![1];
                for index in bytes {
                    value.extend(
                        harness
                            .nodes
                            .get(usize::from(*index))
                            .map_or([*index; 32], |(hash, _)| hash.0),
                    );
                }
                harness.nodes.push((BlogHash::of(&value), value));
            }
            opcode::RECEIVE => harness.receive(bytes),
            opcode::INJECT_SERVER_RESPONSE => {
                harness.injected_response = Some((100 + 2 * u16::from(param), bytes.to_vec()))
            }
            opcode::ADVANCE => {
                let ms = u64::from(param).pow(2) * 60;
                harness.now.instant = harness.now.instant + Duration::from_millis(ms);
                harness.now.wall.0 += ms;
                harness.blog.handle_timeout(harness.now);
            }
            opcode::FORGE_RESPONSE.. => {
                // Send an arbitrary response that has the id of the oldest pending request.
                let id = harness.requests.front().map_or([0; 4], |request| {
                    [request[0], request[1], request[2], request[3]]
                });
                harness.receive(&[&id[..], &[param, 0, length], bytes].concat());
            }
        }
        harness.drain();

        assert!(
            harness.blog.wake_at() > harness.now.instant,
            "deadline is not in the future"
        );
        let used = region.change();
        let heap_bytes = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(
            heap_bytes < MAX_HEAP_BYTES,
            "{heap_bytes} bytes of heap in use"
        );
    }
});

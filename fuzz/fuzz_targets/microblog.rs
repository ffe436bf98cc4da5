//! Fuzzes a [`Microblog`] with arbitrary server responses, and a peer with an arbitrary Merkle tree
//! and arbitrary datagrams.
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
    BlogRequest, Microblog,
};
use libfuzzer_sys::fuzz_target;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Limit on heap usage.
const MOST: usize = 8 << 20;

/// The state machine under test, and a simulated server and peer.
struct Scene {
    now: Now,
    blog: Microblog,
    peer: SocketAddr,
    /// The nodes of the peer's Merkle tree. The last one is the root.
    nodes: Vec<(BlogHash, Vec<u8>)>,
    /// Requests to the peer that have not been responded to.
    asked: VecDeque<Bytes>,
    /// Status and body that replace the server's next response.
    nonsense: Option<(u16, Vec<u8>)>,
    /// Hashes of the posts that were delivered to the application.
    told: BTreeSet<BlogHash>,
}

impl Scene {
    /// Executes all pending actions.
    fn work(&mut self) {
        while let Some(action) = self.blog.poll() {
            match action {
                BlogAction::Send { to, bytes } => {
                    let datagram = BlogDatagram::decode(&bytes).expect("sent datagram decodes");
                    if to == self.peer && datagram.message.kind() < 128 {
                        self.asked.push_back(bytes);
                    }
                }
                BlogAction::Request(request) => {
                    let (status, body) = self
                        .nonsense
                        .take()
                        .unwrap_or_else(|| self.listed(&request));
                    self.blog
                        .handle_response(self.now, &request, Some((status, &body)));
                }
                BlogAction::Notify(BlogEvent::Post { hash, .. }) => {
                    assert!(self.told.insert(hash), "post {hash} was delivered twice");
                }
                BlogAction::Persist { .. } | BlogAction::Notify(_) => {}
            }
        }
    }

    /// Returns the status and body that an honest server responds with. The server has the same
    /// address as the peer.
    fn listed(&self, request: &BlogRequest) -> (u16, Vec<u8>) {
        let address = format!(
            r#"[{{"ip":"{}","port":{}}}]"#,
            self.peer.ip(),
            self.peer.port()
        );
        match request {
            BlogRequest::ServerKey => (404, Vec::new()),
            BlogRequest::UdpAddress => (200, address.into()),
            BlogRequest::Peer(_) => (200, format!(r#"{{"addresses":{address}}}"#).into()),
            _ => (204, Vec::new()),
        }
    }

    /// Returns an honest peer's response to `request`.
    fn answer(&self, asked: &[u8]) -> Bytes {
        let asked = BlogDatagram::decode(asked).expect("request was decoded before");
        let reply = match asked.message {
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
        reply.encode(asked.id, None)
    }

    /// Passes a datagram from the peer to the state machine, and checks that it round-trips.
    fn hear(&mut self, bytes: &[u8]) {
        if let Ok(datagram) = BlogDatagram::decode(bytes) {
            let again = datagram.message.encode(datagram.id, None);
            let again = BlogDatagram::decode(&again).expect("re-encoded datagram decodes");
            assert_eq!(
                (again.id, again.message),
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
    let [own, peer] = ["gull", "tern"].map(|name| BlogName::new(name).expect("valid name"));
    let region = Region::new(ALLOCATOR);
    let mut blog = Microblog::new(BlogConfig::new(own), key, [8; 32], now);
    blog.follow(now, peer, []);
    let (nodes, asked, told) = (Vec::new(), VecDeque::new(), BTreeSet::new());
    let peer = SocketAddr::from(([192, 0, 2, 2], 4_000));
    let mut scene = Scene {
        now,
        blog,
        peer,
        nodes,
        asked,
        nonsense: None,
        told,
    };
    scene.work();
    let mut rest = input;
    while let Some((&[what, number, length], after)) = rest.split_first_chunk() {
        let (bytes, after) = after.split_at(usize::from(length).min(after.len()));
        rest = after;
        match what % 8 {
            0 => {
                if let Some(asked) = scene.asked.pop_front() {
                    let answer = scene.answer(&asked);
                    scene.hear(&answer);
                }
            }
            1 => {
                // Reorder the pending requests, and sometimes drop one.
                scene
                    .asked
                    .rotate_left(usize::from(number).min(scene.asked.len()));
                if number > 200 {
                    scene.asked.pop_front();
                }
            }
            2 => {
                // Add a leaf to the peer's tree.
                let value = [&[0; 37][..], &[0, bytes.len() as u8], bytes].concat();
                scene.nodes.push((BlogHash::of(&value), value));
            }
            3 => {
                // Add an inner node, whose children are existing nodes or unknown hashes.
                let mut value = vec![1];
                for at in bytes {
                    value.extend(
                        scene
                            .nodes
                            .get(usize::from(*at))
                            .map_or([*at; 32], |(hash, _)| hash.0),
                    );
                }
                scene.nodes.push((BlogHash::of(&value), value));
            }
            4 => scene.hear(bytes),
            5 => scene.nonsense = Some((100 + 2 * u16::from(number), bytes.to_vec())),
            6 => {
                let ms = u64::from(number).pow(2) * 60;
                scene.now.instant = scene.now.instant + Duration::from_millis(ms);
                scene.now.wall.0 += ms;
                scene.blog.handle_timeout(scene.now);
            }
            _ => {
                // Send an arbitrary response that has the id of the oldest pending request.
                let id = scene
                    .asked
                    .front()
                    .map_or([0; 4], |asked| [asked[0], asked[1], asked[2], asked[3]]);
                scene.hear(&[&id[..], &[number, 0, length], bytes].concat());
            }
        }
        scene.work();
        assert!(
            scene.blog.wake_at() > scene.now.instant,
            "deadline is not in the future"
        );
        let used = region.change();
        let live = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(live < MOST, "{live} bytes of heap in use");
    }
});

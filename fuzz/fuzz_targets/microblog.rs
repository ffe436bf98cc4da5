//! A micro-blog, its server, and a peer that says anything: a datagram has one meaning, no message is told twice, memory is bounded, and the
//! host can sleep.
//!
//! An input is a list of steps: a byte for what happens, one for a number, one for a length, and as many bytes.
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

const MOST: usize = 8 << 20;

struct Scene {
    now: Now,
    blog: Microblog,
    peer: SocketAddr,
    /// The peer's tree; the last node is its root.
    nodes: Vec<(BlogHash, Vec<u8>)>,
    /// Datagrams to the peer that wait for an answer.
    asked: VecDeque<Bytes>,
    /// What the server says next, if that is nonsense.
    nonsense: Option<(u16, Vec<u8>)>,
    told: BTreeSet<BlogHash>,
}

impl Scene {
    fn work(&mut self) {
        while let Some(action) = self.blog.poll() {
            match action {
                BlogAction::Send { to, bytes } => {
                    let datagram = BlogDatagram::decode(&bytes).expect("others can read it");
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
                    assert!(self.told.insert(hash), "{hash} is told twice");
                }
                BlogAction::Persist { .. } | BlogAction::Notify(_) => {}
            }
        }
    }

    /// What an honest server says. Server and peer are at one address.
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

    /// What an honest peer says.
    fn answer(&self, asked: &[u8]) -> Bytes {
        let asked = BlogDatagram::decode(asked).expect("it was read before");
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

    fn hear(&mut self, bytes: &[u8]) {
        if let Ok(datagram) = BlogDatagram::decode(bytes) {
            let again = datagram.message.encode(datagram.id, None);
            let again = BlogDatagram::decode(&again).expect("it was read before");
            assert_eq!(
                (again.id, again.message),
                (datagram.id, datagram.message),
                "one meaning"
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
    let key = BlogKey::from_bytes(&[7; 32]).expect("a key");
    let [own, peer] = ["gull", "tern"].map(|name| BlogName::new(name).expect("a name"));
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
                // Out of order, or lost.
                scene
                    .asked
                    .rotate_left(usize::from(number).min(scene.asked.len()));
                if number > 200 {
                    scene.asked.pop_front();
                }
            }
            2 => {
                let value = [&[0; 37][..], &[0, bytes.len() as u8], bytes].concat();
                scene.nodes.push((BlogHash::of(&value), value));
            }
            3 => {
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
                // The right id, and anything else.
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
            "the host would spin"
        );
        let used = region.change();
        let live = used.bytes_allocated.saturating_sub(used.bytes_deallocated);
        assert!(live < MOST, "{live} bytes are in memory");
    }
});

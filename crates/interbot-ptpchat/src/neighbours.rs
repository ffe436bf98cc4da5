//! Who is there: HELLO, streams, and whom others can reach.
use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde_json::{Value, json};

use super::ids::{ChatNode, Guid};
use super::message::{MAX_FRAME, MAX_TTL, Message, node, words};
use super::{ChatRefusal, ChatTransport, Ptpchat, PtpchatAction, PtpchatEvent};
use interbot::util::token_bucket::{Budget, Rate};
use interbot::{Instant, Now};

/// Most neighbours; who was dialled has a place all the same.
const MAX_NEIGHBOURS: usize = 64;
/// Most nodes that one says it can reach, the nearest first: their list fits the 8,192 bytes that the original's server reads.
const MAX_NODES: usize = 64;
/// The original's server drops who was silent for so long; seven HELLOs in a row are lost by then.
const SILENCE: Duration = Duration::from_secs(15);
/// HELLO in datagrams, in milliseconds, as in the draft; on TCP an empty frame, which the original's client sends each 5 s.
const HELLO: [u64; 2] = [1_500, 2_500];
/// ROUTING, in milliseconds, as in the draft; when something changes sooner, but at most once a second.
const ROUTING: [u64; 2] = [8_000, 10_000];
const APART: Duration = Duration::from_secs(1);
/// What one neighbour may say, in messages: some milliseconds of work a second.
const MESSAGES: Rate = Rate {
    per_second: 200,
    burst: 1_000,
};
/// How often one neighbour is helped to meet others.
const HELP: Rate = Rate {
    per_second: 1,
    burst: 16,
};

/// A node that a neighbour can reach, over how many hops, and where the neighbour sees it.
pub(super) type Route = (ChatNode, u8, Option<SocketAddr>);

/// Somebody who is heard directly.
pub(super) struct ChatNeighbour {
    /// Nothing before its HELLO, and where a program follows the first document.
    pub(super) node: Option<ChatNode>,
    /// Whether it passes on what is for others. The original's programs do not.
    pub(super) relays: bool,
    pub(super) budget: Budget,
    pub(super) help: Budget,
    pub(super) routes: BTreeMap<Guid, Route>,
    since: Instant,
    /// When it counts as lost. On TCP the original's server says nothing for hours.
    lost_at: Option<Instant>,
    /// The beginning of a frame.
    rest: Vec<u8>,
}

impl Ptpchat {
    /// Greets a node there until it answers, and again when it is lost.
    pub fn dial(&mut self, now: Now, address: SocketAddr) {
        self.tell_time(now);
        self.dials.insert(address, None);
        self.greet_at(address);
        self.settle();
    }

    /// Tells that a stream is open, whoever opened it. There is one for each address: end an older one first.
    pub fn handle_connected(&mut self, now: Now, peer: SocketAddr) {
        self.tell_time(now);
        self.meet(peer);
        self.settle();
    }

    /// Takes what came on a stream, cut anywhere.
    pub fn handle_bytes(&mut self, now: Now, peer: SocketAddr, bytes: &[u8]) {
        self.tell_time(now);
        let Some(neighbour) = self.neighbours.get_mut(&peer) else {
            return;
        };
        let mut all = core::mem::take(&mut neighbour.rest);
        all.extend_from_slice(bytes);
        let mut rest = &all[..];
        while let Some((length, after)) = rest.split_first_chunk() {
            let length = u32::from_be_bytes(*length) as usize;
            if length > MAX_FRAME {
                self.notify(PtpchatEvent::Refused(peer, ChatRefusal::Json));
                self.lose(peer);
                return self.settle();
            }
            let Some((frame, after)) = after.split_at_checked(length) else {
                break;
            };
            rest = after;
            if length > 0 {
                self.hear(peer, frame);
            } else if let Some(neighbour) = self.neighbours.get_mut(&peer) {
                neighbour.lost_at = Some(self.now.instant + SILENCE);
            }
        }
        self.neighbours
            .get_mut(&peer)
            .into_iter()
            .for_each(|neighbour| neighbour.rest = rest.to_vec());
        self.settle();
    }

    /// Tells that a stream ended, or that none could be opened.
    pub fn handle_disconnected(&mut self, now: Now, peer: SocketAddr) {
        self.tell_time(now);
        self.lose(peer);
        self.settle();
    }

    // ---- HELLO ----

    /// Listens to an address from now on, and greets it, if there is room.
    fn meet(&mut self, at: SocketAddr) {
        if self.neighbours.len() >= MAX_NEIGHBOURS && !self.dials.contains_key(&at) {
            return self.disconnect(at);
        }
        let since = self.now.instant;
        let neighbour = ChatNeighbour {
            node: None,
            relays: false,
            budget: Budget::new(MESSAGES, since),
            help: Budget::new(HELP, since),
            routes: BTreeMap::new(),
            since,
            lost_at: Some(since + SILENCE),
            rest: Vec::new(),
        };
        self.neighbours.insert(at, neighbour);
        self.say_hello(at);
    }

    fn say_hello(&mut self, to: SocketAddr) {
        let version = concat!("interbot; ", env!("CARGO_PKG_VERSION"));
        self.tell(
            to,
            "HELLO",
            json!({"version": version, "attributes": {"node_type": "client", "relay": "yes"}}),
        );
    }

    /// Takes a HELLO.
    pub(super) fn greet(&mut self, from: SocketAddr, hello: &Message) -> Result<(), ChatRefusal> {
        let version = hello.find("version", words)?.unwrap_or_default();
        let relays = hello.find("attributes", |all| {
            Some(all.as_object()?.contains_key("relay"))
        })? == Some(true);
        let is_udp = self.config.transport == ChatTransport::Udp;
        if hello.from.as_ref() == Some(&self.own) {
            return Ok(());
        }
        if is_udp && !self.neighbours.contains_key(&from) {
            self.meet(from);
        }
        let Some(neighbour) = self.neighbours.get_mut(&from) else {
            return Ok(());
        };
        neighbour.relays = relays;
        neighbour.lost_at = Some(self.now.instant + SILENCE).filter(|_| is_udp || relays);
        if let Some(node) = hello
            .from
            .clone()
            .filter(|node| neighbour.node.as_ref() != Some(node))
        {
            let before = neighbour.node.replace(node.clone());
            before
                .into_iter()
                .for_each(|node| self.notify(PtpchatEvent::Gone(node)));
            self.notify(PtpchatEvent::Node(node, version));
            self.note_change();
        }
        Ok(())
    }

    /// Greets everybody, and drops who was not heard for too long.
    pub(super) fn greet_all(&mut self) {
        let (now, is_udp) = (
            self.now.instant,
            self.config.transport == ChatTransport::Udp,
        );
        if now < self.hello_at {
            return;
        }
        let is_lost = |it: &ChatNeighbour| it.lost_at.is_some_and(|at| at <= now);
        let lost: Vec<_> = self
            .neighbours
            .iter()
            .filter(|(_, it)| is_lost(it))
            .map(|(at, _)| *at)
            .collect();
        lost.into_iter().for_each(|peer| self.lose(peer));
        self.dials
            .retain(|_, until| until.is_none_or(|until| now < until));
        let neighbours: Vec<_> = self.neighbours.keys().copied().collect();
        let missing: Vec<_> = self
            .dials
            .keys()
            .copied()
            .filter(|at| !neighbours.contains(at))
            .collect();
        missing.into_iter().for_each(|at| self.greet_at(at));
        if is_udp {
            neighbours.into_iter().for_each(|at| self.say_hello(at));
        } else {
            self.outbox.extend(
                neighbours
                    .into_iter()
                    .map(|at| PtpchatAction::Send(at, [0; 4].into())),
            );
        }
        self.hello_at = now + self.between(HELLO);
    }

    /// Tries to make somebody a neighbour.
    pub(super) fn greet_at(&mut self, at: SocketAddr) {
        match self.config.transport {
            ChatTransport::Udp => self.say_hello(at),
            ChatTransport::Tcp => self.outbox.push_back(PtpchatAction::Connect(at)),
        }
    }

    fn disconnect(&mut self, peer: SocketAddr) {
        if self.config.transport == ChatTransport::Tcp {
            self.outbox.push_back(PtpchatAction::Disconnect(peer));
        }
    }

    fn lose(&mut self, peer: SocketAddr) {
        let Some(neighbour) = self.neighbours.remove(&peer) else {
            return;
        };
        self.disconnect(peer);
        if let Some(node) = neighbour.node {
            if self
                .neighbours
                .values()
                .all(|other| other.node.as_ref() != Some(&node))
            {
                self.notify(PtpchatEvent::Gone(node));
            }
            self.note_change();
        }
    }

    // ---- ROUTING ----

    /// Takes whom a neighbour can reach. Who is not named any more is lost. What cannot be read is left out, as others do.
    pub(super) fn learn(&mut self, from: SocketAddr, routing: &Message) -> Result<(), ChatRefusal> {
        let route = |value: &Value| {
            let hops = value
                .get("ttl")
                .map_or(Some(1), Value::as_u64)
                .and_then(|hops| u8::try_from(hops).ok())?;
            let address = value
                .get("address")
                .and_then(Value::as_str)
                .and_then(|address| address.parse().ok());
            let node = node(value).filter(|_| (1..MAX_TTL).contains(&hops))?;
            Some((node.id, (node, hops, address)))
        };
        let routes = routing.get("nodes", |all| {
            Some(
                all.as_array()?
                    .iter()
                    .filter_map(route)
                    .take(MAX_NODES)
                    .collect(),
            )
        })?;
        let Some(neighbour) = self.neighbours.get_mut(&from) else {
            return Ok(());
        };
        if core::mem::replace(&mut neighbour.routes, routes) != neighbour.routes {
            self.note_change();
        }
        Ok(())
    }

    /// Ways to a node: hops that follow, since when the neighbour is there, and its address. The longest there is the first, so that
    /// nobody takes over an id that is in use.
    pub(super) fn ways(&self, to: &ChatNode) -> impl Iterator<Item = (u8, Instant, SocketAddr)> {
        self.neighbours.iter().filter_map(move |(at, it)| {
            let further = || {
                it.routes
                    .get(&to.id)
                    .filter(|_| it.relays)
                    .map(|(_, hops, _)| *hops)
            };
            let hops = if it.node.as_ref() == Some(to) {
                Some(0)
            } else {
                further()
            };
            Some((hops?, it.since, *at))
        })
    }

    /// Whom this node can reach, the nearest first. A neighbour hears nothing of ways that lead over itself, but where it is seen.
    fn reach(&self, asker: SocketAddr) -> Vec<Route> {
        let mut best = BTreeMap::<&ChatNode, (u8, Option<SocketAddr>)>::new();
        for (at, it) in &self.neighbours {
            let direct = it.node.iter().map(|node| (node, (1, Some(*at))));
            let further = it
                .routes
                .values()
                .filter(|(_, hops, _)| it.relays && *at != asker && hops + 1 < MAX_TTL);
            for (node, way) in direct.chain(further.map(|(node, hops, _)| (node, (hops + 1, None))))
            {
                let known = best.entry(node).or_insert(way);
                *known = way.min(*known);
            }
        }
        best.remove(&self.own);
        let mut all: Vec<_> = best
            .into_iter()
            .map(|(node, (hops, address))| (node.clone(), hops, address))
            .collect();
        all.sort_by_key(|(_, hops, _)| *hops);
        all.truncate(MAX_NODES);
        all
    }

    /// Others hear soon that somebody came or went.
    fn note_change(&mut self) {
        self.routing_at = self
            .routing_at
            .min(self.now.instant.max(self.routed_at + APART));
        self.announce_soon(None);
    }

    pub(super) fn tell_routes(&mut self) {
        let (now, transport) = (self.now.instant, self.config.transport);
        if now < self.routing_at {
            return;
        }
        for at in self.neighbours.keys().copied().collect::<Vec<_>>() {
            let entry = |(node, hops, address): Route| {
                let mut entry = json!({"node_id": transport.id_of(&node), "ttl": hops});
                address
                    .into_iter()
                    .for_each(|address| entry["address"] = address.to_string().into());
                entry
            };
            let nodes: Vec<_> = self.reach(at).into_iter().map(entry).collect();
            self.tell(at, "ROUTING", json!({"nodes": nodes}));
        }
        (self.routed_at, self.routing_at) = (now, now + self.between(ROUTING));
        self.look_around();
    }
}

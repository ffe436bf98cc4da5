//! Neighbour management, TCP framing, and distance-vector routing (PT-4 to PT-6).

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use interbot::Rate;
use interbot::internal::util::token_bucket::TokenBucket;
use interbot::macros::debug;
use interbot::{Instant, Now};
use serde_json::{Value, json};

use crate::ids::{ChatNode, Guid};
use crate::message::{MAX_FRAME_LEN, MAX_TTL, Message, parse_node, parse_short_string};
use crate::{ChatTransport, MessageError, Ptpchat, PtpchatAction, PtpchatEvent};

/// Maximum number of directly connected peers (neighbours). Peers that this node dials itself are
/// accepted even beyond the limit.
const MAX_NEIGHBOURS: usize = 64;
/// Maximum number of routes in one route advertisement, so that it fits into 8,192 bytes.
const MAX_ROUTES: usize = 64;
/// A neighbour is removed after this long without a keepalive, as in the reference server.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(15);
/// Minimum and maximum keepalive interval in milliseconds, as in the ptpchat document.
const HELLO_INTERVAL_MS: [u64; 2] = [500, 2_000];
/// Minimum and maximum interval in milliseconds between periodic route advertisements, as in the
/// ptpchat draft.
const ROUTING_INTERVAL_MS: [u64; 2] = [8_000, 10_000];
/// Minimum interval between ROUTING messages when the topology changes.
const MIN_ROUTING_INTERVAL: Duration = Duration::from_secs(1);
/// Rate limit for messages from one neighbour.
const MESSAGE_RATE: Rate = Rate::new(200, 1_000);
/// Rate limit for forwarding one neighbour's hole-punching (CONNECT) messages.
const RENDEZVOUS_RATE: Rate = Rate::new(1, 16);

/// A route that a neighbour advertised: the destination, its distance in hops, and its address as
/// the neighbour observes it.
pub(super) type Route = (ChatNode, u8, Option<SocketAddr>);

/// The state of one neighbour.
pub(super) struct ChatNeighbour {
    /// The neighbour's identity, or `None` until it has sent its node id.
    pub(super) node: Option<ChatNode>,
    /// Whether no HELLO of the neighbour had a node id, so that other verbs must supply it (PT-26).
    is_anonymous: bool,
    /// Whether the neighbour forwards messages for other nodes, which ptpchat's reference
    /// implementation does not.
    pub(super) relays: bool,
    pub(super) message_limiter: TokenBucket,
    pub(super) rendezvous_limiter: TokenBucket,
    pub(super) routes: BTreeMap<Guid, Route>,
    connected_at: Instant,
    /// When the neighbour times out. `None` for a TCP neighbour that sends no keepalives, such as
    /// the reference server.
    expires_at: Option<Instant>,
    /// The received bytes of an incomplete frame.
    read_buffer: Vec<u8>,
}

impl Ptpchat {
    /// Adds the address of a persistent peer, which this node keeps dialling whenever it is not
    /// connected to it.
    pub fn dial(&mut self, now: Now, address: SocketAddr) {
        self.advance_time(now);
        self.dials.insert(address, None);
        self.contact(address);
        self.run_timers();
    }

    /// Returns `true` if the node at `address` is a neighbour and has sent HELLO.
    #[must_use]
    pub fn is_connected(&self, address: SocketAddr) -> bool {
        // On UDP, only a HELLO creates a neighbour.
        let is_udp = self.config.transport == ChatTransport::Udp;
        self.neighbours
            .get(&address)
            .is_some_and(|neighbour| is_udp || neighbour.node.is_some())
    }

    /// Handles a new TCP stream, inbound or outbound.
    ///
    /// There can be only one stream per address. Report the end of the previous one first.
    pub fn handle_connected(&mut self, now: Now, peer: SocketAddr) {
        self.advance_time(now);
        self.add_neighbour(peer);
        self.run_timers();
    }

    /// Handles bytes from a TCP stream. They need not be aligned with frames.
    pub fn handle_bytes(&mut self, now: Now, peer: SocketAddr, bytes: &[u8]) {
        self.advance_time(now);
        let Some(neighbour) = self.neighbours.get_mut(&peer) else {
            return;
        };

        let mut buffer = core::mem::take(&mut neighbour.read_buffer);
        buffer.extend_from_slice(bytes);
        let mut rest = &buffer[..];
        while let Some((length, after)) = rest.split_first_chunk() {
            let length = u32::from_be_bytes(*length) as usize;
            if length > MAX_FRAME_LEN {
                debug!(%peer, length, "closing stream with oversized frame");
                self.notify(PtpchatEvent::MessageRejected(peer, MessageError::Malformed));
                self.remove_neighbour(peer);
                return self.run_timers();
            }

            let Some((frame, after)) = after.split_at_checked(length) else {
                break;
            };
            rest = after;
            if length > 0 {
                self.dispatch_message(peer, frame);
            } else if let Some(neighbour) = self.neighbours.get_mut(&peer) {
                neighbour.expires_at = Some(self.now.instant + NEIGHBOUR_TIMEOUT);
            }
        }

        if let Some(neighbour) = self.neighbours.get_mut(&peer) {
            neighbour.read_buffer = rest.to_vec();
        }
        self.run_timers();
    }

    /// Handles a TCP stream that was closed or could not be opened.
    pub fn handle_disconnected(&mut self, now: Now, peer: SocketAddr) {
        self.advance_time(now);
        self.remove_neighbour(peer);
        self.run_timers();
    }

    // HELLO and keepalives.

    /// Adds a newly connected peer as a neighbour and sends it HELLO, or disconnects it if the
    /// maximum number of neighbours is reached.
    fn add_neighbour(&mut self, peer_address: SocketAddr) {
        if self.neighbours.len() >= MAX_NEIGHBOURS && !self.dials.contains_key(&peer_address) {
            debug!(%peer_address, "refusing neighbour because the limit is reached");
            return self.disconnect(peer_address);
        }

        let now = self.now.instant;
        let neighbour = ChatNeighbour {
            node: None,
            is_anonymous: true,
            relays: false,
            message_limiter: TokenBucket::new(MESSAGE_RATE, now),
            rendezvous_limiter: TokenBucket::new(RENDEZVOUS_RATE, now),
            routes: BTreeMap::new(),
            connected_at: now,
            expires_at: Some(now + NEIGHBOUR_TIMEOUT),
            read_buffer: Vec::new(),
        };
        self.neighbours.insert(peer_address, neighbour);
        self.send_hello(peer_address);
    }

    fn send_hello(&mut self, to: SocketAddr) {
        let version = concat!("interbot; ", env!("CARGO_PKG_VERSION"));
        self.send_to_neighbour(
            to,
            "HELLO",
            json!({"version": version, "attributes": {"node_type": "client", "relay": "yes"}}),
        );
    }

    /// Handles a HELLO message, which is both greeting and keepalive. On UDP, it makes an unknown
    /// sender a neighbour.
    pub(super) fn handle_hello(
        &mut self,
        from: SocketAddr,
        hello: &Message,
    ) -> Result<(), MessageError> {
        let version = hello
            .optional_field("version", parse_short_string)?
            .unwrap_or_default();
        let relays = hello.optional_field("attributes", |attributes| {
            Some(attributes.as_object()?.contains_key("relay"))
        })? == Some(true);
        let is_udp = self.config.transport == ChatTransport::Udp;
        if hello.from.as_ref() == Some(&self.local) {
            return Ok(());
        }

        if is_udp && !self.neighbours.contains_key(&from) {
            self.add_neighbour(from);
            // An anonymous neighbour may send nothing else until it hears of a channel.
            if hello.from.is_none() && self.neighbours.contains_key(&from) {
                self.schedule_announce(None);
            }
        }
        let Some(neighbour) = self.neighbours.get_mut(&from) else {
            return Ok(());
        };
        neighbour.is_anonymous &= hello.from.is_none();
        neighbour.relays = relays && !neighbour.is_anonymous;
        // PT-5: on TCP, only relays are known to send keepalives.
        neighbour.expires_at = (is_udp || relays).then_some(self.now.instant + NEIGHBOUR_TIMEOUT);

        if let Some(node) = &hello.from {
            self.set_neighbour_id(from, node, version);
        }
        Ok(())
    }

    fn set_neighbour_id(&mut self, address: SocketAddr, node: &ChatNode, version: String) {
        let Some(neighbour) = self.neighbours.get_mut(&address) else {
            return;
        };
        if neighbour.node.as_ref() == Some(node) {
            return;
        }

        if let Some(previous) = neighbour.node.replace(node.clone()) {
            self.notify(PtpchatEvent::NeighbourDown(previous));
        }
        self.notify(PtpchatEvent::NeighbourUp(node.clone(), version));
        self.handle_topology_change();
    }

    /// Returns whether `message` comes from an identified neighbour. An anonymous one takes its id
    /// from the message, and speaks for no other node (PT-26).
    pub(super) fn identify_sender(&mut self, address: SocketAddr, message: &Message) -> bool {
        let Some(neighbour) = self.neighbours.get(&address) else {
            return false;
        };
        if !neighbour.is_anonymous {
            return true;
        }
        if self.config.transport == ChatTransport::Tcp || message.verb == "RELAY" {
            return false;
        }

        match &message.from {
            None => neighbour.node.is_some(),
            Some(node) if neighbour.node.as_ref() == Some(node) => true,
            Some(node) if self.is_id_taken(node, address) => false,
            Some(node) => {
                self.set_neighbour_id(address, node, String::new());
                true
            }
        }
    }

    /// Returns whether `node` is known to be another node than the anonymous one at `address`.
    fn is_id_taken(&self, node: &ChatNode, address: SocketAddr) -> bool {
        // A node that signs has its id in HELLO. A flood can flush the certificate cache, so
        // the members of closed channels are checked too.
        let signs = *node == self.local
            || self.certificates.get(&node.id).is_some_and(Result::is_ok)
            || self
                .channels
                .values()
                .any(|channel| channel.is_closed && channel.members.contains_key(node));
        if signs {
            return true;
        }

        match self.routes_to(node).min() {
            None => false,
            Some((0, ..)) => true,
            // The node may be a neighbour of a relay as well, which then reports this address.
            Some((.., relay)) => {
                let (.., observed) = &self.neighbours[&relay].routes[&node.id];
                *observed != Some(address)
            }
        }
    }

    /// If the keepalive timer is due, removes expired neighbours, retries dials, and sends
    /// keepalives.
    pub(super) fn send_keepalives(&mut self) {
        let now = self.now.instant;
        if now < self.next_hello {
            return;
        }

        let is_expired = |neighbour: &ChatNeighbour| {
            neighbour.expires_at.is_some_and(|deadline| deadline <= now)
        };
        let expired: Vec<_> = self
            .neighbours
            .iter()
            .filter(|(_, neighbour)| is_expired(neighbour))
            .map(|(peer_address, _)| *peer_address)
            .collect();
        for peer in expired {
            debug!(%peer, "removing neighbour after keepalive timeout");
            self.remove_neighbour(peer);
        }

        self.dials
            .retain(|_, until| until.is_none_or(|until| now < until));
        let neighbours: Vec<_> = self.neighbours.keys().copied().collect();
        let missing: Vec<_> = self
            .dials
            .keys()
            .copied()
            .filter(|peer_address| !neighbours.contains(peer_address))
            .collect();
        for address in missing {
            self.contact(address);
        }

        for address in neighbours {
            match self.config.transport {
                ChatTransport::Udp => self.send_hello(address),
                // PT-1: a frame of length zero is a keepalive.
                ChatTransport::Tcp => self
                    .outbox
                    .push_back(PtpchatAction::Send(address, [0; 4].into())),
            }
        }
        self.next_hello = now + self.random_duration(HELLO_INTERVAL_MS);
    }

    /// Sends HELLO to an address on UDP, or opens a stream to it on TCP.
    pub(super) fn contact(&mut self, peer_address: SocketAddr) {
        match self.config.transport {
            ChatTransport::Udp => self.send_hello(peer_address),
            ChatTransport::Tcp => self.outbox.push_back(PtpchatAction::Connect(peer_address)),
        }
    }

    fn disconnect(&mut self, peer: SocketAddr) {
        if self.config.transport == ChatTransport::Tcp {
            self.outbox.push_back(PtpchatAction::Disconnect(peer));
        }
    }

    /// Removes a neighbour and its routes, and closes its stream.
    fn remove_neighbour(&mut self, peer: SocketAddr) {
        let Some(neighbour) = self.neighbours.remove(&peer) else {
            return;
        };
        self.disconnect(peer);
        self.trim_queue_of_former_neighbours();

        if let Some(node) = neighbour.node {
            if self
                .neighbours
                .values()
                .all(|other| other.node.as_ref() != Some(&node))
            {
                self.notify(PtpchatEvent::NeighbourDown(node));
            }
            self.handle_topology_change();
        }
    }

    // Routing.

    /// Replaces a neighbour's routes with those in its route advertisement, skipping malformed
    /// entries.
    pub(super) fn handle_routing(
        &mut self,
        from: SocketAddr,
        routing: &Message,
    ) -> Result<(), MessageError> {
        let route = |value: &Value| {
            let hops = value
                .get("ttl")
                .map_or(Some(1), Value::as_u64)
                .and_then(|hops| u8::try_from(hops).ok())?;
            let address = value
                .get("address")
                .and_then(Value::as_str)
                .and_then(|address| address.parse().ok());
            let node = parse_node(value).filter(|_| (1..MAX_TTL).contains(&hops))?;
            Some((node.id, (node, hops, address)))
        };
        let routes = routing.required_field("nodes", |nodes| {
            Some(
                nodes
                    .as_array()?
                    .iter()
                    .filter_map(route)
                    .take(MAX_ROUTES)
                    .collect(),
            )
        })?;

        let Some(neighbour) = self.neighbours.get_mut(&from) else {
            return Ok(());
        };
        let previous = core::mem::replace(&mut neighbour.routes, routes);
        if !previous.keys().eq(neighbour.routes.keys()) {
            self.handle_topology_change();
        } else if previous != neighbour.routes {
            // PT-14: the distance to a crashed node counts up for about a minute. An announcement
            // at each step would send that node's copy round the routing loop until it expires.
            self.schedule_routing();
        }
        Ok(())
    }

    /// Returns the known routes to the node `to`. Each is a tuple of the distance in hops from the
    /// next-hop neighbour to `to`, the time when that neighbour connected, and the neighbour's
    /// address.
    ///
    /// When the tuples are sorted, the longest-connected neighbour wins among equally short routes,
    /// so that a new neighbour cannot hijack a node id that is in use.
    pub(super) fn routes_to(
        &self,
        to: &ChatNode,
    ) -> impl Iterator<Item = (u8, Instant, SocketAddr)> {
        self.neighbours
            .iter()
            .filter_map(move |(peer_address, neighbour)| {
                let indirect = || {
                    neighbour
                        .routes
                        .get(&to.id)
                        .filter(|_| neighbour.relays)
                        .map(|(_, hops, _)| *hops)
                };
                let hops = if neighbour.node.as_ref() == Some(to) {
                    Some(0)
                } else {
                    indirect()
                };
                Some((hops?, neighbour.connected_at, *peer_address))
            })
    }

    /// Returns the routes to advertise to `recipient`, nearest first.
    ///
    /// Routes through `recipient` are omitted (split horizon). The route to `recipient` itself is
    /// included, so that it learns its externally visible address.
    fn advertised_routes(&self, recipient: SocketAddr) -> Vec<Route> {
        let mut best = BTreeMap::<&ChatNode, (u8, Option<SocketAddr>)>::new();
        for (peer_address, neighbour) in &self.neighbours {
            let direct = neighbour
                .node
                .iter()
                .map(|node| (node, (1, Some(*peer_address))));
            let indirect = neighbour.routes.values().filter(|(_, hops, _)| {
                neighbour.relays && *peer_address != recipient && hops + 1 < MAX_TTL
            });
            for (node, route) in
                direct.chain(indirect.map(|(node, hops, _)| (node, (hops + 1, None))))
            {
                let known = best.entry(node).or_insert(route);
                *known = route.min(*known);
            }
        }

        best.remove(&self.local);
        let mut routes: Vec<_> = best
            .into_iter()
            .map(|(node, (hops, address))| (node.clone(), hops, address))
            .collect();
        routes.sort_by_key(|(_, hops, _)| *hops);
        routes.truncate(MAX_ROUTES);
        routes
    }

    /// Handles a topology change by scheduling early announcements of routes and of channel member
    /// lists.
    fn handle_topology_change(&mut self) {
        self.schedule_routing();
        self.schedule_announce(None);
    }

    /// Schedules an early advertisement of the routes.
    fn schedule_routing(&mut self) {
        let earliest = self.last_routing + MIN_ROUTING_INTERVAL;
        self.next_routing = self.next_routing.min(earliest.max(self.now.instant));
    }

    /// If the routing timer is due, advertises routes to all neighbours and looks for a new
    /// neighbour (PT-6).
    pub(super) fn send_routing(&mut self) {
        let now = self.now.instant;
        let transport = self.config.transport;
        if now < self.next_routing {
            return;
        }

        for peer_address in self.neighbours.keys().copied().collect::<Vec<_>>() {
            let entry = |(node, hops, address): Route| {
                let mut entry = json!({"node_id": transport.format_node_id(&node), "ttl": hops});
                if let Some(address) = address {
                    entry["address"] = address.to_string().into();
                }
                entry
            };
            let nodes: Vec<_> = self
                .advertised_routes(peer_address)
                .into_iter()
                .map(entry)
                .collect();
            self.send_to_neighbour(peer_address, "ROUTING", json!({"nodes": nodes}));
        }

        self.last_routing = now;
        self.next_routing = now + self.random_duration(ROUTING_INTERVAL_MS);
        self.discover_neighbour();
    }
}

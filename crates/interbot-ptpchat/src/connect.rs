//! Neighbour discovery, and NAT hole punching through a rendezvous node (PT-7, RFC 5128).

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;

use interbot::macros::debug;
use serde_json::{Value, json};

use crate::ids::ChatNode;
use crate::message::{Message, parse_node, parse_partial_address};
use crate::{ChatTransport, MessageError, Ptpchat};

/// How long NAT hole punching keeps trying an address that another node supplied.
const PUNCH_DURATION: Duration = Duration::from_secs(10);
/// Maximum number of concurrent hole-punching attempts.
const MAX_PUNCH_ATTEMPTS: usize = 8;

impl Ptpchat {
    /// Contacts a random node two hops away, if this node has fewer neighbours than its target.
    pub(super) fn discover_neighbour(&mut self) {
        if self.neighbours.len() >= self.config.target_neighbours {
            return;
        }

        let is_new = |node: &ChatNode| {
            *node != self.local
                && self
                    .neighbours
                    .values()
                    .all(|neighbour| neighbour.node.as_ref() != Some(node))
        };
        let routes = self
            .neighbours
            .iter()
            .flat_map(|(via, neighbour)| neighbour.routes.values().map(move |route| (*via, route)));
        let candidates: Vec<_> = routes
            .filter(|(_, (node, hops, _))| *hops == 1 && is_new(node))
            .collect();

        let index = usize::try_from(self.random.below(candidates.len() as u64)).unwrap_or(0);
        let Some((rendezvous, (node, _, address))) = candidates
            .get(index)
            .map(|(rendezvous, route)| (*rendezvous, (*route).clone()))
        else {
            return;
        };

        if let Some(address) = address {
            self.start_hole_punch(address, rendezvous);
        }
        if let Some(port) = self.observed_port(rendezvous) {
            let dst = address
                .filter(|_| self.config.transport == ChatTransport::Udp)
                .map(|address| address.ip().to_string());
            self.send_connect(
                rendezvous,
                [&self.local.clone(), &node],
                port.to_string(),
                dst.unwrap_or_default(),
            );
        }
    }

    /// Returns this node's external port, as the neighbour at `rendezvous` observes it through any
    /// NAT. Returns `None` if that neighbour does not forward messages or has not reported the
    /// port.
    fn observed_port(&self, rendezvous: SocketAddr) -> Option<u16> {
        let neighbour = self
            .neighbours
            .get(&rendezvous)
            .filter(|neighbour| neighbour.relays)?;
        let (_, _, address) = neighbour.routes.get(&self.local.id)?;
        address.map(|address| address.port())
    }

    /// Starts NAT hole punching to an address that a neighbour supplied, unless the address is not
    /// allowed or too many attempts are running.
    fn start_hole_punch(&mut self, address: SocketAddr, rendezvous: SocketAddr) {
        let ip = address.ip().to_canonical();
        let is_invalid = ip.is_unspecified()
            || ip.is_multicast()
            || ip == Ipv4Addr::BROADCAST
            || address.port() == 0;
        let is_allowed_scope = !ip.is_loopback() || rendezvous.ip().to_canonical().is_loopback();
        let has_capacity = self.dials.values().flatten().count() < MAX_PUNCH_ATTEMPTS;

        if has_capacity
            && is_allowed_scope
            && !is_invalid
            && !self.neighbours.contains_key(&address)
        {
            self.dials
                .entry(address)
                .or_insert(Some(self.now.instant + PUNCH_DURATION));
            self.contact(address);
        } else {
            debug!(%address, %rendezvous, "not starting hole punch");
        }
    }

    /// Sends a NAT hole-punching message (CONNECT) to the neighbour at `address`. `nodes` are the
    /// two nodes to be connected: the initiator and the target.
    fn send_connect(
        &mut self,
        address: SocketAddr,
        nodes: [&ChatNode; 2],
        src: String,
        dst: String,
    ) {
        let [from, to] = nodes.map(|node| self.config.transport.format_node_id(node));
        self.send_to_neighbour(
            address,
            "CONNECT",
            json!({"src_node_id": from, "dst_node_id": to, "src": src, "dst": dst}),
        );
    }

    /// Handles a hole-punching message (CONNECT) as its initiator, its target or the rendezvous
    /// node.
    ///
    /// The rendezvous node replaces the sender's IP address with the one that it observes.
    pub(super) fn handle_connect(
        &mut self,
        via: SocketAddr,
        connect: &Message,
    ) -> Result<(), MessageError> {
        let from = connect.required_field("src_node_id", parse_node)?;
        let to = connect.required_field("dst_node_id", parse_node)?;
        let (src_ip, src_port) = connect.required_field("src", parse_partial_address)?;
        let (dst_ip, dst_port) = connect.required_field("dst", parse_partial_address)?;
        let socket_addr = |ip: Option<_>, port: Option<_>| Some(SocketAddr::new(ip?, port?));

        if from == self.local {
            // PT-7, step 4: this node is the initiator, and has learned the target's address.
            if let Some(address) = socket_addr(dst_ip, dst_port) {
                self.start_hole_punch(address, via);
            }
        } else if to == self.local {
            // PT-7, step 2: this node is the target.
            let address = socket_addr(src_ip, src_port).ok_or(MessageError::InvalidField("src"))?;
            self.start_hole_punch(address, via);
            if let Some(port) = self.observed_port(via) {
                let dst = dst_ip.map_or_else(
                    || port.to_string(),
                    |ip| SocketAddr::new(ip, port).to_string(),
                );
                self.send_connect(via, [&from, &to], address.to_string(), dst);
            }
        } else if let Some(neighbour) = self.neighbours.get_mut(&via) {
            // PT-7, steps 1 and 3: this node is the rendezvous node.
            let is_from_initiator = neighbour.node.as_ref() == Some(&from);
            if !(is_from_initiator || neighbour.node.as_ref() == Some(&to))
                || !neighbour.rendezvous_limiter.try_consume(self.now.instant)
            {
                debug!(%via, "dropping CONNECT for other nodes or over the rate limit");
                return Ok(());
            }

            let observed = |port: Option<u16>| {
                SocketAddr::new(via.ip(), port.unwrap_or(via.port())).to_string()
            };
            let next = self
                .routes_to(if is_from_initiator { &to } else { &from })
                .filter(|(hops, ..)| *hops == 0)
                .min();
            let Some((.., next)) = next else {
                debug!(%via, "dropping CONNECT for a node that is not a neighbour");
                return Ok(());
            };

            let other = socket_addr(src_ip, src_port)
                .map(|address| address.to_string())
                .unwrap_or_default();
            let dst = if self.config.transport == ChatTransport::Udp {
                next.ip().to_string()
            } else {
                String::new()
            };
            let (src, dst) = if is_from_initiator {
                (observed(src_port), dst)
            } else {
                (other, observed(dst_port))
            };
            self.send_connect(next, [&from, &to], src, dst);
        }
        Ok(())
    }

    /// Handles a CONNECT in the first dialect, which identifies nodes by address alone and swaps
    /// `src` and `dst` at the rendezvous node. The parts that are present tell the step (PT-7).
    pub(super) fn handle_connect_by_address(
        &mut self,
        via: SocketAddr,
        connect: &Message,
    ) -> Result<(), MessageError> {
        if !self.neighbours.contains_key(&via) {
            debug!(%via, "dropping CONNECT from a node that is not a neighbour");
            return Ok(());
        }

        let src = connect.required_field("src", parse_partial_address)?;
        let dst = connect.required_field("dst", parse_partial_address)?;
        match (src, dst) {
            // Steps 1 and 3: this node is the rendezvous node.
            ((None, Some(src_port)), (Some(dst_ip), dst_port)) => {
                let sender = SocketAddr::new(via.ip(), src_port).to_string();
                let target = dst_port.map_or(dst_ip.to_string(), |port| {
                    SocketAddr::new(dst_ip, port).to_string()
                });
                self.forward_connect(via, dst_ip, &json!({"dst": sender, "src": target}));
            }
            // Step 2 at the target, or step 4 at the initiator.
            ((Some(_), src_port), (Some(dst_ip), Some(dst_port))) => {
                let other = SocketAddr::new(dst_ip, dst_port);
                self.start_hole_punch(other, via);
                if let (None, Some(port)) = (src_port, self.observed_port(via).or(self.config.port))
                {
                    let reply = json!({"dst": other.to_string(), "src": port.to_string()});
                    self.send_to_neighbour(via, "CONNECT", reply);
                }
            }
            ((None, None), _) => return Err(MessageError::InvalidField("src")),
            _ => return Err(MessageError::InvalidField("dst")),
        }
        Ok(())
    }

    /// Sends a CONNECT from the neighbour `via` to all other neighbours at `ip`, within the rate
    /// limit of `via`. The first dialect cannot tell nodes behind one NAT apart.
    fn forward_connect(&mut self, via: SocketAddr, ip: IpAddr, data: &Value) {
        let is_target = |address: &SocketAddr| *address != via && address.ip() == ip;
        let targets: Vec<_> = self.neighbours.keys().copied().filter(is_target).collect();
        for target in targets {
            let sender = self.neighbours.get_mut(&via);
            if !sender.is_some_and(|sender| sender.rendezvous_limiter.try_consume(self.now.instant))
            {
                debug!(%via, "dropping CONNECT over the rate limit");
                return;
            }
            self.send_to_neighbour(target, "CONNECT", data.clone());
        }
    }
}

//! CONNECT: two nodes behind NATs meet with the help of one that sees both.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;

use serde_json::json;

use super::ids::ChatNode;
use super::message::{Message, node, socket};
use super::{ChatRefusal, ChatTransport, Ptpchat};

/// How long a node greets an address that somebody else named, and how many of them at a time.
const ATTEMPT: Duration = Duration::from_secs(10);
const MAX_ATTEMPTS: usize = 8;

impl Ptpchat {
    /// Tries to meet somebody whom a neighbour sees, while there is room for more neighbours.
    pub(super) fn look_around(&mut self) {
        if self.neighbours.len() >= self.config.neighbours {
            return;
        }
        let is_new = |node: &ChatNode| {
            *node != self.own
                && self
                    .neighbours
                    .values()
                    .all(|it| it.node.as_ref() != Some(node))
        };
        let all = self
            .neighbours
            .iter()
            .flat_map(|(at, it)| it.routes.values().map(move |route| (*at, route)));
        let strangers: Vec<_> = all
            .filter(|(_, (node, hops, _))| *hops == 1 && is_new(node))
            .collect();
        let any = usize::try_from(self.random.below(strangers.len() as u64)).unwrap_or(0);
        let Some((by, (node, _, address))) = strangers
            .get(any)
            .map(|(by, route)| (*by, (*route).clone()))
        else {
            return;
        };
        address
            .into_iter()
            .for_each(|address| self.knock(address, by));
        if let Some(port) = self.seen_port(by) {
            let dst = address
                .filter(|_| self.config.transport == ChatTransport::Udp)
                .map(|address| address.ip().to_string());
            self.tell_connect(
                by,
                [&self.own.clone(), &node],
                port.to_string(),
                dst.unwrap_or_default(),
            );
        }
    }

    /// The port at which a neighbour sees this node, which may be its NAT's; nothing where it is of no help.
    fn seen_port(&self, by: SocketAddr) -> Option<u16> {
        let neighbour = self
            .neighbours
            .get(&by)
            .filter(|neighbour| neighbour.relays)?;
        neighbour
            .routes
            .get(&self.own.id)?
            .2
            .map(|address| address.port())
    }

    /// Greets an address that a neighbour named, unless it can be nobody's.
    fn knock(&mut self, address: SocketAddr, by: SocketAddr) {
        let ip = address.ip().to_canonical();
        let is_odd = ip.is_unspecified()
            || ip.is_multicast()
            || ip == Ipv4Addr::BROADCAST
            || address.port() == 0;
        let is_far = !ip.is_loopback() || by.ip().to_canonical().is_loopback();
        let has_room = self.dials.values().flatten().count() < MAX_ATTEMPTS;
        if has_room && is_far && !is_odd && !self.neighbours.contains_key(&address) {
            self.dials
                .entry(address)
                .or_insert(Some(self.now.instant + ATTEMPT));
            self.greet_at(address);
        }
    }

    fn tell_connect(&mut self, at: SocketAddr, who: [&ChatNode; 2], src: String, dst: String) {
        let [from, to] = who.map(|node| self.config.transport.id_of(node));
        self.tell(
            at,
            "CONNECT",
            json!({"src_node_id": from, "dst_node_id": to, "src": src, "dst": dst}),
        );
    }

    /// Takes a CONNECT, in whichever of the three roles. The helper puts in where it sees the two, whatever they say.
    pub(super) fn introduce(
        &mut self,
        via: SocketAddr,
        connect: &Message,
    ) -> Result<(), ChatRefusal> {
        let (from, to) = (
            connect.get("src_node_id", node)?,
            connect.get("dst_node_id", node)?,
        );
        let ((src_ip, src_port), (dst_ip, dst_port)) =
            (connect.get("src", socket)?, connect.get("dst", socket)?);
        let whole = |ip: Option<_>, port: Option<_>| Some(SocketAddr::new(ip?, port?));
        if from == self.own {
            whole(dst_ip, dst_port)
                .into_iter()
                .for_each(|address| self.knock(address, via));
        } else if to == self.own {
            let address = whole(src_ip, src_port).ok_or(ChatRefusal::Field("src"))?;
            self.knock(address, via);
            if let Some(port) = self.seen_port(via) {
                let dst = dst_ip.map_or_else(
                    || port.to_string(),
                    |ip| SocketAddr::new(ip, port).to_string(),
                );
                self.tell_connect(via, [&from, &to], address.to_string(), dst);
            }
        } else if let Some(neighbour) = self.neighbours.get_mut(&via) {
            let is_first = neighbour.node.as_ref() == Some(&from);
            if !(is_first || neighbour.node.as_ref() == Some(&to))
                || !neighbour.help.try_take(self.now.instant)
            {
                return Ok(());
            }
            let seen = |port: Option<u16>| {
                SocketAddr::new(via.ip(), port.unwrap_or(via.port())).to_string()
            };
            let next = self
                .ways(if is_first { &to } else { &from })
                .filter(|(hops, ..)| *hops == 0)
                .min();
            let Some((.., next)) = next else {
                return Ok(());
            };
            let other = whole(src_ip, src_port)
                .map(|address| address.to_string())
                .unwrap_or_default();
            let dst = if self.config.transport == ChatTransport::Udp {
                next.ip().to_string()
            } else {
                String::new()
            };
            let (src, dst) = if is_first {
                (seen(src_port), dst)
            } else {
                (other, seen(dst_port))
            };
            self.tell_connect(next, [&from, &to], src, dst);
        }
        Ok(())
    }
}

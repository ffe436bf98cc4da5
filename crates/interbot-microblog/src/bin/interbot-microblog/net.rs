//! The UDP socket, shared by the peer and the server.

use std::net::{IpAddr, SocketAddr};

use tokio::net::UdpSocket;

use crate::{Failure, failure};

/// A UDP socket that accepts IPv4 destinations even if it is bound to an IPv6 address.
pub(crate) struct Socket {
    pub(crate) udp: UdpSocket,
    is_ipv6: bool,
}

impl Socket {
    pub(crate) async fn bind(address: SocketAddr) -> Result<Self, Failure> {
        let udp = UdpSocket::bind(address).await.map_err(|error| {
            failure(
                format!("cannot bind {address}: {error}"),
                "choose another address with --udp",
            )
        })?;
        Ok(Self {
            udp,
            is_ipv6: address.is_ipv6(),
        })
    }

    /// Sends a datagram. A failure is treated like packet loss.
    pub(crate) async fn send(&self, to: SocketAddr, bytes: &[u8]) {
        let ip = match to.ip() {
            IpAddr::V4(ip) if self.is_ipv6 => ip.to_ipv6_mapped().into(),
            ip => ip,
        };
        let _ = self.udp.send_to(bytes, (ip, to.port())).await;
    }
}

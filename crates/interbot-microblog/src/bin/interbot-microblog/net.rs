//! Clocks and datagrams, for peers and the server alike.

use std::net::{IpAddr, SocketAddr};
use std::time::SystemTime;

use interbot::{Instant, Now};
use tokio::net::UdpSocket;

/// The clocks of this machine.
#[derive(Clone, Copy)]
pub(crate) struct Clock(std::time::Instant);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(std::time::Instant::now())
    }

    pub(crate) fn now(&self) -> Now {
        let nanos = u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX);
        Now {
            instant: Instant::from_nanos(nanos),
            wall: SystemTime::now().into(),
        }
    }

    /// Waits until then; for ever if there is nothing to wait for.
    pub(crate) async fn sleep_until(&self, address: Option<Instant>) {
        match address {
            Some(address) => tokio::time::sleep(address.since(self.now().instant)).await,
            None => std::future::pending().await,
        }
    }
}

/// A socket that takes IPv4 addresses as they are, even when it is one for IPv6.
pub(crate) struct Socket {
    udp: UdpSocket,
    is_ipv6: bool,
}

impl Socket {
    pub(crate) async fn bind(address: SocketAddr) -> std::io::Result<Self> {
        Ok(Self {
            udp: UdpSocket::bind(address).await?,
            is_ipv6: address.is_ipv6(),
        })
    }

    pub(crate) fn address(&self) -> std::io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    /// Waits for a datagram.
    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> std::io::Result<(usize, SocketAddr)> {
        self.udp.recv_from(buffer).await
    }

    /// The next datagram, if there is one.
    pub(crate) fn try_receive(&self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        self.udp.try_recv_from(buffer).ok()
    }

    /// Sends a datagram. One that cannot be sent is as good as lost on its way.
    pub(crate) async fn send(&self, to: SocketAddr, bytes: &[u8]) {
        let ip = match to.ip() {
            IpAddr::V4(ip) if self.is_ipv6 => ip.to_ipv6_mapped().into(),
            ip => ip,
        };
        let _ = self.udp.send_to(bytes, (ip, to.port())).await;
    }
}

//! The relay's UDP port, which tells bots their public addresses for hole punching (QUIC address
//! discovery, draft-ietf-quic-address-discovery).
//!
//! Clients are anonymous, as with STUN.

use std::collections::VecDeque;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use interbot_host::transport::{BoxFuture, Incoming};
use iroh_relay::quic::{ALPN_QUIC_ADDR_DISC, QUIC_ADDR_DISC_CLOSE_CODE};
use noq::crypto::rustls::QuicServerConfig;
use noq::{
    AsyncTimer, AsyncUdpSocket, Connection, Endpoint, EndpointConfig, Runtime, ServerConfig,
    TokioRuntime, TransportConfig,
};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::CLOSE_TIMEOUT;
use crate::lock;

/// Maximum number of open connections. The oldest is closed first, and its client reconnects.
const MAX_CONNECTIONS: usize = 512;

#[derive(Debug)]
pub(super) struct AddressDiscovery {
    /// `None` once it is closed.
    endpoint: Mutex<Option<Endpoint>>,
    tasks: Arc<Tasks>,
    /// A client keeps its connection open, in order to learn when its address changes.
    connections: Arc<Mutex<VecDeque<Connection>>>,
}

impl AddressDiscovery {
    pub(super) fn new(socket: UdpSocket, mut tls: rustls::ServerConfig) -> io::Result<Self> {
        tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.into()];
        let tls = QuicServerConfig::try_from(tls).map_err(io::Error::other)?;

        // The connections carry no data, only QUIC's reports of the client's address.
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(0u8.into())
            .max_concurrent_uni_streams(0u8.into())
            .datagram_receive_buffer_size(None)
            .send_observed_address_reports(true);
        let mut config = ServerConfig::with_crypto(Arc::new(tls));
        config.transport_config(Arc::new(transport));

        let tasks = Arc::new(Tasks::default());
        let endpoint = Endpoint::new(
            EndpointConfig::default(),
            Some(config),
            socket,
            tasks.clone(),
        )?;
        Ok(Self {
            endpoint: Mutex::new(Some(endpoint)),
            tasks,
            connections: Arc::default(),
        })
    }

    /// Closes all connections, and releases the port.
    pub(super) async fn close(&self) {
        lock(&self.connections).clear();
        let endpoint = lock(&self.endpoint).take();
        if let Some(endpoint) = endpoint {
            endpoint.close(QUIC_ADDR_DISC_CLOSE_CODE, b"");
            let _ = timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
        }
        let mut tasks = std::mem::take(&mut *lock(&self.tasks.0));
        tasks.shutdown().await;
    }

    /// Waits for a connection whose source address is validated.
    pub(super) async fn accept(&self) -> io::Result<Incoming<()>> {
        let endpoint = lock(&self.endpoint)
            .clone()
            .ok_or(io::ErrorKind::NotConnected)?;

        let attempt = loop {
            let attempt = endpoint.accept().await;
            let attempt = attempt.ok_or(io::ErrorKind::NotConnected)?;
            if attempt.remote_address_validated() {
                break attempt;
            }
            // The source of a datagram can be forged, and admission control relies on it. A Retry
            // packet makes the client prove it, and needs no state (RFC 9000, section 8.1.2).
            let _ = attempt.retry();
        };

        let source = attempt.remote_address().ip();
        let connections = self.connections.clone();
        Ok(Incoming::new(Some(source), |limiter| async move {
            limiter.wait().await;
            let connection = attempt.await?;

            let mut connections = lock(&connections);
            connections.retain(|connection| connection.close_reason().is_none());
            if connections.len() >= MAX_CONNECTIONS {
                connections.pop_front();
            }
            connections.push_back(connection);
            Ok(())
        }))
    }
}

/// Owns the tasks of an endpoint. Detached ones would hold its socket for as long as a connection
/// is draining, which takes seconds if the client is slow.
#[derive(Debug, Default)]
struct Tasks(Mutex<JoinSet<()>>);

impl Runtime for Tasks {
    fn spawn(&self, future: BoxFuture<'static, ()>) {
        let mut tasks = lock(&self.0);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(future);
    }

    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(deadline)
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Box<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

impl Drop for AddressDiscovery {
    fn drop(&mut self) {
        // The tasks refer to the runtime that owns them. Without aborting them, that cycle would
        // never be dropped.
        lock(&self.tasks.0).abort_all();
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;
    use noq::crypto::rustls::QuicClientConfig;

    use super::*;
    use crate::server::RelayServer;

    #[tokio::test]
    async fn closing_during_a_handshake_releases_the_port() {
        let local = "127.0.0.1:0".parse().unwrap();
        let server = RelayServer::bind(&SecretKey::generate(), local, None).unwrap();
        let tls = crate::tls::trust_anchors(Some(server.pin));
        let mut tls = tls
            .client_config(iroh_relay::tls::default_provider())
            .unwrap();
        tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.into()];
        let config = noq::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        let client = Endpoint::client(local).unwrap();
        let _connecting = client
            .connect_with(config, server.local, "localhost")
            .unwrap();
        let endpoint = lock(&server.discovery.endpoint).clone().unwrap();
        drop(endpoint.accept().await.unwrap().accept().unwrap());
        drop(endpoint);

        server.discovery.close().await;
        UdpSocket::bind(server.local).unwrap();
    }
}

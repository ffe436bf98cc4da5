//! The relay's UDP port, which tells bots their public addresses for hole punching (QUIC address
//! discovery, draft-ietf-quic-address-discovery).
//!
//! Clients are anonymous, as with STUN.

use std::collections::VecDeque;
use std::io;
use std::net::UdpSocket;
use std::sync::{Arc, Mutex};

use interbot_host::transport::Incoming;
use iroh_relay::quic::{ALPN_QUIC_ADDR_DISC, QUIC_ADDR_DISC_CLOSE_CODE};
use noq::crypto::rustls::QuicServerConfig;
use noq::{Connection, Endpoint, EndpointConfig, ServerConfig, TokioRuntime, TransportConfig};

use crate::lock;

/// Maximum number of open connections. The oldest is closed first, and its client reconnects.
const MAX_CONNECTIONS: usize = 512;

#[derive(Debug)]
pub(super) struct AddressDiscovery {
    endpoint: Endpoint,
    /// A client keeps its connection open, in order to learn when its address changes.
    connections: Arc<Mutex<VecDeque<Connection>>>,
}

impl AddressDiscovery {
    pub(super) fn new(socket: UdpSocket, mut tls: rustls::ServerConfig) -> io::Result<Self> {
        tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.into()];
        let tls = QuicServerConfig::try_from(tls).map_err(io::Error::other)?;
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(0u8.into())
            .max_concurrent_uni_streams(0u8.into())
            .datagram_receive_buffer_size(None)
            .send_observed_address_reports(true);
        let mut config = ServerConfig::with_crypto(Arc::new(tls));
        config.transport_config(Arc::new(transport));
        let runtime = Arc::new(TokioRuntime);
        Ok(Self {
            endpoint: Endpoint::new(EndpointConfig::default(), Some(config), socket, runtime)?,
            connections: Arc::default(),
        })
    }

    /// Closes all connections, and releases the port.
    pub(super) async fn close(&self) {
        lock(&self.connections).clear();
        self.endpoint.close(QUIC_ADDR_DISC_CLOSE_CODE, b"");
        self.endpoint.wait_idle().await;
    }

    /// Waits for a connection whose source address is validated.
    pub(super) async fn accept(&self) -> io::Result<Incoming<()>> {
        let attempt = loop {
            let attempt = self.endpoint.accept().await;
            let attempt = attempt.ok_or(io::ErrorKind::NotConnected)?;
            if attempt.remote_address_validated() {
                break attempt;
            }
            // A Retry packet proves the source address without any state (RFC 9000, section 8.1.2).
            let _ = attempt.retry();
        };
        let (source, connections) = (attempt.remote_address().ip(), self.connections.clone());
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

//! Reports on a bot's home relays, for diagnosis.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use iroh_relay::quic::ALPN_QUIC_ADDR_DISC;
use noq::crypto::rustls::QuicClientConfig;
use noq::{ClientConfig, Endpoint, EndpointConfig, TokioRuntime};
use tokio::time::timeout;

use crate::client::RelayClient;
use crate::resolver::Scope;
use crate::tls::trust_anchors;
use crate::transport::Relays;
use crate::{RelayAddress, check_relay, lock};

/// How long a relay may take to complete a handshake on its UDP port.
const UDP_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports on the home relays of a bot. [`IrohTransport::monitor`](crate::IrohTransport::monitor)
/// creates it. The default value has no bot.
#[derive(Clone, Debug, Default)]
pub struct RelayMonitor(pub(crate) Weak<Relays>);

/// The condition of a relay that a bot runs, uses as its home, or has failed to use.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RelayReport {
    /// The relay.
    pub address: RelayAddress,
    /// `true` if the bot runs this relay. A firewall may treat other computers differently.
    pub is_own: bool,
    /// Why the bot is not connected to the relay, or `None` if it is. For its own relay: why it
    /// cannot reach the advertised address.
    pub error: Option<String>,
    /// The relay's UDP port, if only TCP works. Bots behind NATs then find no direct paths.
    pub blocked_udp_port: Option<u16>,
}

impl RelayMonitor {
    /// Returns the condition of each relay, after testing the UDP ports of those that work. Takes
    /// up to 13 s, plus the time to resolve names. The result is empty if the bot has stopped.
    pub async fn check(&self) -> Vec<RelayReport> {
        let (served, tried) = {
            let Some(relays) = self.0.upgrade() else {
                return Vec::new();
            };
            let served = relays.served_address();
            let tried = lock(&relays.tried).clone();
            (served, tried)
        };

        // The bot uses its own relay locally, so the advertised address needs a test of its own.
        let own = join_all(served.map(|address| async {
            let error = check_relay(&address).await.err().map(|it| it.to_string());
            RelayReport {
                is_own: true,
                ..report(RelayClient::new(address, Scope::Trusted), error).await
            }
        }));
        let others = join_all(
            tried
                .into_iter()
                .map(|(client, error)| report(client, error)),
        );
        let (own, others) = tokio::join!(own, others);
        [own, others].concat()
    }
}

async fn report(client: RelayClient, error: Option<String>) -> RelayReport {
    let is_blocked = error.is_none() && probe_udp(&client).await.is_err();
    RelayReport {
        blocked_udp_port: is_blocked.then(|| client.udp_port()),
        address: client.address,
        is_own: false,
        error,
    }
}

/// Completes a QUIC handshake with the address discovery of the relay, at any permitted address.
async fn probe_udp(client: &RelayClient) -> io::Result<()> {
    let provider = iroh_relay::tls::default_provider();
    let mut tls = trust_anchors(client.address.pin).client_config(provider)?;
    tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.into()];
    let tls = QuicClientConfig::try_from(tls).map_err(io::Error::other)?;
    let config = &ClientConfig::new(Arc::new(tls));

    let handshake = |ip: IpAddr| async move {
        let socket = match ip {
            IpAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
            IpAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
        };
        let runtime = Arc::new(TokioRuntime);
        let endpoint = Endpoint::new(EndpointConfig::default(), None, socket, runtime)?;
        let remote = SocketAddr::new(ip, client.udp_port());
        let attempt = endpoint.connect_with(config.clone(), remote, &client.address.host);
        attempt.map_err(io::Error::other)?.await?;
        Ok::<_, io::Error>(())
    };

    // `select_ok` panics without a future, but the resolver fails if it has no address.
    let ips = client.resolve().await?.addresses().into_iter();
    let first_success = select_ok(ips.map(|ip| Box::pin(handshake(ip))));
    timeout(UDP_TIMEOUT, first_success).await?.map(drop)
}

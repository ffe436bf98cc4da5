//! Configures iroh for the use of one relay.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use iroh::dns::DnsResolver;
use iroh::endpoint::{PortmapperConfig, QuicTransportConfig, presets};
use iroh::{Endpoint, NetReportConfig, RelayConfig, RelayMode, RelayUrl, SecretKey};
use iroh_relay::RelayQuicConfig;
use iroh_relay::client::{Client, ClientBuilder, ConnectError, DialError};
use iroh_relay::protos::handshake;

use crate::RelayAddress;
use crate::protocol::{Purpose, Referral};
use crate::resolver::{RelayResolver, Scope};
use crate::tls::trust_anchors;

/// How long a relay may take to admit or refuse a bot.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of unacknowledged bytes of a link, in either direction. More would defeat the
/// node's backpressure.
const WINDOW: u32 = 256 * 1024;
/// Maximum number of characters that are shown of the reason that a relay gives for a refusal.
const MAX_REASON_LEN: usize = 200;

/// A relay, and the terms on which this bot uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RelayClient {
    pub(crate) address: RelayAddress,
    pub(crate) scope: Scope,
    /// The proof of an invitation, if this bot is an applicant.
    pub(crate) referral: Option<Referral>,
    /// `false` if the relay cannot observe this bot's public address, because the bot runs it.
    pub(crate) discovers_address: bool,
}

impl RelayClient {
    pub(crate) const fn new(address: RelayAddress, scope: Scope) -> Self {
        Self {
            address,
            scope,
            referral: None,
            discovers_address: true,
        }
    }

    pub(crate) fn url(&self) -> io::Result<RelayUrl> {
        let host = match self.address.ip() {
            // iroh fails to derive a TLS server name from an IPv6 address. The resolver maps every
            // name to the relay.
            Some(IpAddr::V6(_)) => "relay.invalid",
            _ => &self.address.host,
        };
        let url = format!("https://{host}:{}", self.address.port);
        url.parse().map_err(io::Error::other)
    }

    /// Returns the port on which the relay offers address discovery.
    pub(crate) fn udp_port(&self) -> u16 {
        match self.address.pin {
            Some(_) => self.address.port,
            None => RelayQuicConfig::default().port,
        }
    }

    /// Looks up the relay, and fails unless it is within the scope. iroh would not ask the resolver
    /// about a host that is an IP address.
    pub(crate) async fn resolve(&self) -> io::Result<RelayResolver> {
        RelayResolver::new(self.address.clone(), self.scope).await
    }

    /// Connects to the relay, if it is authentic and admits `key`.
    ///
    /// A refusal by the relay has the kind [`io::ErrorKind::ConnectionAborted`].
    pub(crate) async fn connect(&self, key: &SecretKey, dns: RelayResolver) -> io::Result<Client> {
        let connect = async {
            let tls = trust_anchors(self.address.pin)
                .client_config(iroh_relay::tls::default_provider())?;
            let resolver = DnsResolver::custom(dns);
            let mut client =
                ClientBuilder::new(self.url()?, key.clone(), resolver).tls_client_config(tls);
            if let Some(referral) = &self.referral {
                client = client.auth_token(referral.to_token());
            }
            client.connect().await.map_err(explain)
        };
        let result = tokio::time::timeout(PROBE_TIMEOUT, connect).await;
        result.unwrap_or_else(|_| Err(unresponsive()))
    }

    /// Binds an endpoint that uses this relay and no other service. Call it only after
    /// [`connect`](Self::connect) has succeeded as a probe.
    pub(crate) async fn bind(&self, key: &SecretKey, dns: RelayResolver) -> io::Result<Endpoint> {
        let discovery = RelayQuicConfig::new(self.udp_port());
        let mut relay = RelayConfig::new(self.url()?, self.discovers_address.then_some(discovery));
        relay.auth_token = self.referral.map(Referral::to_token);

        let mut net_report = NetReportConfig::default();
        net_report.captive_portal_check = false;

        // A connection carries one bidirectional stream, and nothing else.
        let transport = QuicTransportConfig::builder()
            .max_concurrent_bidi_streams(1u32.into())
            .max_concurrent_uni_streams(0u32.into())
            .datagram_receive_buffer_size(None)
            .stream_receive_window(WINDOW.into())
            .send_window(WINDOW.into())
            .build();

        let alpns = [Purpose::Link, Purpose::Referral].map(|it| it.alpn(&key.public()));
        Endpoint::builder(presets::Minimal)
            .secret_key(key.clone())
            .alpns(alpns.into())
            .relay_mode(RelayMode::Custom(relay.into()))
            .ca_tls_config(trust_anchors(self.address.pin))
            .dns_resolver(DnsResolver::custom(dns))
            // Another crate in the program may enable iroh's feature `portmapper`.
            .portmapper_config(PortmapperConfig::Disabled)
            .net_report_config(net_report)
            .transport_config(transport)
            .bind()
            .await
            .map_err(|error| io::Error::other(format!("{error:#}")))
    }
}

/// Checks that a relay can be reached from this computer, and has the right certificate.
///
/// The check uses a random key, so a relay that refuses that key passes it. It does not cover the
/// relay's UDP port. Pass only addresses that the bot's owner trusts, because they are not
/// filtered.
///
/// # Errors
///
/// Fails within 8 s of resolving the name, with a message for the bot's owner.
pub async fn check_relay(address: &RelayAddress) -> io::Result<()> {
    let client = RelayClient::new(address.clone(), Scope::Trusted);
    let resolver = client.resolve().await?;
    match client.connect(&SecretKey::generate(), resolver).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => Ok(()),
        result => result.map(drop),
    }
}

pub(crate) fn unresponsive() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the relay does not respond")
}

/// Returns the error for a refusal. The relay has chosen `reason`, so it is shortened and escaped.
pub(crate) fn refusal(reason: &str) -> io::Error {
    let reason: String = reason.chars().take(MAX_REASON_LEN).collect();
    let message = format!("the relay refuses this bot: {reason:?}");
    io::Error::new(io::ErrorKind::ConnectionAborted, message)
}

fn explain(error: ConnectError) -> io::Error {
    let message = match error {
        ConnectError::Handshake {
            source: handshake::Error::ServerDeniedAuth { reason, .. },
            ..
        } => return refusal(&reason),
        ConnectError::Dial { source, .. } => match source {
            DialError::Timeout { .. } => return unresponsive(),
            DialError::Io { source, .. } => format!("cannot connect to the relay: {source}"),
            other => format!("cannot connect to the relay: {other:#}"),
        },
        ConnectError::Tls { source, .. } => {
            match source.get_ref().and_then(|cause| cause.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_)) => {
                    "the relay's certificate does not match its address".into()
                }
                _ => format!("the TLS handshake with the relay failed: {source}"),
            }
        }
        _ => "the server at this address is not an iroh relay".into(),
    };
    io::Error::other(message)
}

//! The relay that a member runs.
//!
//! It is made of `iroh_relay`'s forwarding service and listeners of its own, because
//! `iroh_relay::server::Server` puts no limit on unauthenticated connections.

mod access;
mod discovery;
mod https;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot_host::reachable_address;
use interbot_host::transport::{self, BotHandle, BoxFuture, Connection, DialTarget, Incoming};
use iroh::SecretKey;
use iroh_relay::KeyCache;
use iroh_relay::server::{ClientRateLimit, Handlers, RelayService};
use rcgen::PublicKeyData;
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::access::MemberAccess;
use self::discovery::AddressDiscovery;
use crate::address::RelayPin;
use crate::client::RelayClient;
use crate::resolver::Scope;
use crate::session::Session;
use crate::{RelayAddress, lock, protocol};

/// Maximum number of bytes per second that the relay reads from one client.
const CLIENT_RATE: NonZeroU32 = NonZeroU32::new(8 << 20).unwrap();
/// Number of parsed public keys that the relay caches.
const KEY_CACHE_LEN: usize = 1024;
/// How often a free TCP port is chosen, if the UDP port with its number is taken.
const BIND_ATTEMPTS: usize = 8;
/// How long a stopping relay waits for its clients' connections to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The PKCS #8 encoding of an Ed25519 key, up to the seed (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

#[derive(Debug)]
pub(crate) struct RelayServer {
    pin: RelayPin,
    local: SocketAddr,
    advertised: Option<RelayAddress>,
    tls: Arc<ServerConfig>,
    discovery: Arc<AddressDiscovery>,
    state: Mutex<ServerState>,
}

#[derive(Debug)]
enum ServerState {
    Bound(TcpListener),
    Running(RelayService, JoinSet<()>),
    Closed,
}

impl RelayServer {
    /// Binds the relay of the bot with the key `key`. Clients wait until it is started.
    pub(crate) fn bind(
        key: &SecretKey,
        address: SocketAddr,
        advertised: Option<(String, u16)>,
    ) -> io::Result<Self> {
        let (tls, public_key) = tls_config(key).map_err(io::Error::other)?;
        let pin = RelayPin::new(&public_key, &protocol::bot_id(&key.public())?);
        // Parsing validates and normalises the host.
        let advertised = advertised.map(|(host, port)| {
            let pin = Some(pin);
            RelayAddress { host, port, pin }.to_string().parse()
        });
        let advertised = advertised.transpose().map_err(io::Error::other)?;
        let (tcp, udp) = bind_sockets(address).map_err(|error| {
            let message = format!("cannot serve a relay on {address}: {error}");
            io::Error::new(error.kind(), message)
        })?;
        Ok(Self {
            pin,
            local: tcp.local_addr()?,
            advertised,
            discovery: Arc::new(AddressDiscovery::new(udp, tls.clone())?),
            tls: Arc::new(tls),
            state: Mutex::new(ServerState::Bound(tcp)),
        })
    }

    fn address_at(&self, address: SocketAddr) -> RelayAddress {
        RelayAddress {
            host: address.ip().to_string(),
            port: address.port(),
            pin: Some(self.pin),
        }
    }

    /// Returns the address for other bots, or `None` while the computer has no IP address.
    pub(crate) fn public_address(&self) -> Option<RelayAddress> {
        let current = || Some(self.address_at(reachable_address(self.local)?));
        self.advertised.clone().or_else(current)
    }

    /// Returns the terms on which the bot uses its own relay. It connects locally, because many
    /// routers do not forward connections from inside to their public address.
    pub(crate) fn local_client(&self) -> RelayClient {
        let ip = match self.local.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        let address = self.address_at(SocketAddr::new(ip, self.local.port()));
        RelayClient {
            discovers_address: false,
            ..RelayClient::new(address, Scope::Trusted)
        }
    }

    /// Starts to serve the peers that `bot` expects. `session` is the bot's own with this relay.
    pub(crate) fn start(&self, bot: BotHandle, session: Arc<Session>) {
        let mut state = lock(&self.state);
        let ServerState::Bound(listener) = std::mem::replace(&mut *state, ServerState::Closed)
        else {
            return;
        };
        let access = Arc::new(MemberAccess::new(bot, session));
        let service = RelayService::new(
            Handlers::default(),
            hyper::HeaderMap::new(),
            Some(ClientRateLimit::new(CLIENT_RATE)),
            KeyCache::new(KEY_CACHE_LEN),
            access.clone(),
            Arc::default(),
        );
        let mut tasks = JoinSet::new();
        tasks.spawn(access.enforce(service.clients().clone()));
        tasks.spawn(serve(self.discovery.clone()));
        tasks.spawn(serve(Arc::new(https::HttpsListener {
            listener,
            tls: self.tls.clone(),
            service: service.clone(),
        })));
        *state = ServerState::Running(service, tasks);
    }

    /// Disconnects all clients, and releases the ports.
    pub(crate) async fn close(&self) {
        let state = std::mem::replace(&mut *lock(&self.state), ServerState::Closed);
        if let ServerState::Running(service, mut tasks) = state {
            tasks.shutdown().await;
            let closed = async { tokio::join!(service.shutdown(), self.discovery.close()) };
            let _ = timeout(CLOSE_TIMEOUT, closed).await;
        }
    }
}

/// A socket of the relay. The handshake of each connection hands it over to the relay.
trait Listener: Send + Sync + 'static {
    fn accept(self: Arc<Self>) -> impl Future<Output = io::Result<Incoming>> + Send;
}

/// Serves `listener` with the admission control that the host applies to transports.
async fn serve(listener: Arc<impl Listener>) {
    struct Adapter<L>(Arc<L>);

    impl<L: Listener> transport::Transport for Adapter<L> {
        fn name(&self) -> &'static str {
            "relay"
        }

        fn supports(&self, _address: &str) -> bool {
            false
        }

        fn dial(&self, _target: DialTarget) -> BoxFuture<'_, io::Result<Connection>> {
            Box::pin(async { protocol::no_link() })
        }

        fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
            Box::pin(self.0.clone().accept())
        }
    }

    transport::serve(Arc::new(Adapter(listener)), mpsc::channel(1).0).await;
}

/// Binds TCP and UDP on the same port number.
fn bind_sockets(address: SocketAddr) -> io::Result<(TcpListener, UdpSocket)> {
    let bind = || {
        let tcp = std::net::TcpListener::bind(address)?;
        let udp = UdpSocket::bind(tcp.local_addr()?)?;
        tcp.set_nonblocking(true)?;
        Ok((TcpListener::from_std(tcp)?, udp))
    };
    let retries = if address.port() == 0 {
        BIND_ATTEMPTS
    } else {
        0
    };
    (0..retries).fold(bind(), |result, _| result.or_else(|_| bind()))
}

/// Returns the relay's TLS configuration, and the DER encoding of its public key.
///
/// The key is derived from the bot's. It needs no storage, and does not reveal the bot's id.
fn tls_config(
    bot_key: &SecretKey,
) -> Result<(ServerConfig, Vec<u8>), Box<dyn std::error::Error + Send + Sync>> {
    let seed = blake3::derive_key("interbot relay key 1", &bot_key.to_bytes());
    let secret = PrivatePkcs8KeyDer::from([PKCS8_PREFIX, &seed].concat());
    let key = rcgen::KeyPair::try_from(&secret)?;
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()])?;
    let name = &mut params.distinguished_name;
    name.push(rcgen::DnType::CommonName, "localhost");
    let certificate = params.self_signed(&key)?.der().clone();
    let mut config = ServerConfig::builder_with_provider(iroh_relay::tls::default_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], secret.into())?;
    config.send_tls13_tickets = 0;
    Ok((config, key.subject_public_key_info()))
}

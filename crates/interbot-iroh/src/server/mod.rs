//! The relay that a member runs.
//!
//! It is made of `iroh_relay`'s forwarding service and listeners of its own, because
//! `iroh_relay::server::Server` puts no limit on unauthenticated connections, and lacks the checks
//! in the modules `https` and `frames`.

mod access;
mod discovery;
mod frames;
mod https;
mod rate_limit;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use interbot_host::reachable_address;
use interbot_host::transport::{self, BotHandle, Incoming};
use iroh::SecretKey;
use iroh_relay::server::clients::Clients;
use rcgen::PublicKeyData;
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::access::MemberAccess;
use self::discovery::AddressDiscovery;
use self::https::HttpsService;
use crate::address::RelayPin;
use crate::client::RelayClient;
use crate::resolver::Scope;
use crate::session::Session;
use crate::{RelayAddress, lock, protocol};

/// How long a connection may take until its client is admitted.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Length of the kernel's queue of connections that wait to be accepted.
const BACKLOG: i32 = 1024;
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
    Running(Clients, JoinSet<()>),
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

        // Formatting the address and parsing it again validates and normalises the host.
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

        let access = Arc::new(MemberAccess::new(bot, session, self.pin));
        let clients = Clients::default();
        let discovery = self.discovery.clone();
        let https = HttpsService::new(self.tls.clone(), access.clone(), clients.clone());

        let mut tasks = JoinSet::new();
        tasks.spawn(access.enforce(clients.clone()));
        tasks.spawn(async move { serve(|| discovery.accept()).await });
        tasks.spawn(async move { serve(|| https.clone().accept(&listener)).await });
        *state = ServerState::Running(clients, tasks);
    }

    /// Disconnects all clients, and releases the ports.
    pub(crate) async fn close(&self) {
        let state = std::mem::replace(&mut *lock(&self.state), ServerState::Closed);
        if let ServerState::Running(clients, mut tasks) = state {
            tasks.shutdown().await;
            let _ = tokio::join!(
                timeout(CLOSE_TIMEOUT, clients.shutdown()),
                self.discovery.close()
            );
        }
    }
}

/// Serves a port with the admission control that the host applies to transports. The handshake of
/// each connection hands it over to the relay.
async fn serve<A: Future<Output = io::Result<Incoming<()>>>>(accept: impl FnMut() -> A) {
    transport::serve_with(accept, HANDSHAKE_TIMEOUT, |_, ()| async {}).await;
}

/// Binds TCP and UDP on the same port number. `[::]` includes IPv4.
fn bind_sockets(address: SocketAddr) -> io::Result<(TcpListener, UdpSocket)> {
    let socket = |kind| {
        let socket = Socket::new(Domain::for_address(address), kind, None)?;
        if address.is_ipv6() {
            // The default differs between systems, and some refuse to change it.
            let _ = socket.set_only_v6(false);
        }
        socket.set_nonblocking(true).map(|()| socket)
    };

    let bind = || {
        let tcp = socket(Type::STREAM)?;
        let udp = socket(Type::DGRAM)?;
        // On Windows this option would let a second process take over the port.
        tcp.set_reuse_address(cfg!(unix))?;
        tcp.bind(&address.into())?;
        tcp.listen(BACKLOG)?;
        udp.bind(&tcp.local_addr()?)?;
        Ok((TcpListener::from_std(tcp.into())?, udp.into()))
    };

    // For port 0 the system chooses a free TCP port, whose number may be taken for UDP. Another
    // attempt gets another port.
    let retries = if address.port() == 0 {
        BIND_ATTEMPTS
    } else {
        0
    };
    for _ in 0..retries {
        if let Ok(sockets) = bind() {
            return Ok(sockets);
        }
    }
    bind()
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

    // The certificate's name confirms the operator in the pin.
    let operator = protocol::bot_id(&bot_key.public())?;
    let pin = RelayPin::new(&key.subject_public_key_info(), &operator);
    let mut params = rcgen::CertificateParams::new([pin.certificate_name()])?;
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

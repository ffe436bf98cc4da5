//! The TCP sockets below the built-in transports.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use interbot::api::{Error, ErrorKind};
use rustls::server::Acceptor;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::{CONNECT_TIMEOUT, Connection, DialTarget, HandshakeLimiter, Proxy, race};
use crate::runtime::io_error;
use crate::{Address, ListenAddress, reachable_addresses};

/// Maximum number of unsent bytes in the kernel. More would defeat the node's backpressure.
const MAX_UNSENT_BYTES: u32 = 64 * 1024;
/// Length of the kernel's queue of connections that wait to be accepted.
const BACKLOG: u32 = 1024;
/// How long opening a connection may take with a proxy. Tor has to build several circuits.
const PROXY_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The TCP keepalive of outbound connections.
///
/// If a NAT router's public address changes, an idle connection is dead without either end knowing.
/// The peer answers a keepalive probe with a reset, so the link is redialled before its own
/// timeout. The time exceeds the interval of PINGs (L-42), so a healthy link is not probed,
/// unless the peer is mobile, which a transport cannot know.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(22))
    .with_interval(Duration::from_secs(2));

/// A listening socket.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: TcpListener,
    /// It has the port that the system has chosen.
    pub(crate) address: ListenAddress,
    /// `false` if other bots are not to learn this computer's IP address from this listener.
    pub(crate) is_advertised: bool,
}

impl Listener {
    pub(crate) fn bind(address: ListenAddress) -> Result<Self, Error> {
        let listener = socket(address.socket).and_then(|socket| {
            // On Windows this option would let a second process take over the port.
            socket.set_reuseaddr(cfg!(unix))?;
            if address.socket.is_ipv6() {
                // `[::]` is to accept IPv4 too, which is not the default on every system. If the
                // system refuses, only IPv6 addresses are advertised.
                let _ = SockRef::from(&socket).set_only_v6(false);
            }
            socket.bind(address.socket)?;
            Self::new(socket.listen(BACKLOG)?, address.scheme, &address.path)
        });

        listener.map_err(|error| {
            let (kind, hint) = match error.kind() {
                io::ErrorKind::AddrInUse => (
                    ErrorKind::InUse,
                    "stop the program that uses this port, or choose another",
                ),
                _ => (
                    ErrorKind::Io,
                    "use an IP address of this computer or 0.0.0.0, and a port above 1023",
                ),
            };
            Error::new(kind, format!("cannot listen on {address}: {error}")).with_hint(hint)
        })
    }

    /// Takes over a socket that the program has bound, for TCP with TLS.
    pub(crate) fn adopt(socket: std::net::TcpListener) -> Result<Self, Error> {
        (socket.set_nonblocking(true))
            .and_then(|()| limit_unsent_bytes(&SockRef::from(&socket)))
            .and_then(|()| Self::new(TcpListener::from_std(socket)?, "tcp", ""))
            .map_err(io_error("cannot use the listener"))
    }

    fn new(socket: TcpListener, scheme: &'static str, path: &str) -> io::Result<Self> {
        let address = ListenAddress {
            scheme,
            socket: socket.local_addr()?,
            path: path.into(),
        };
        Ok(Self {
            socket,
            address,
            is_advertised: true,
        })
    }

    /// Waits for a connection, and returns it with its source.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, IpAddr)> {
        let (stream, source) = self.socket.accept().await?;
        // This fails only if the connection is already closed, which its handshake will notice.
        let _ = stream.set_nodelay(true);
        Ok((stream, source.ip()))
    }

    /// Returns the URLs with this computer's current IP addresses, if those are to be advertised.
    pub(super) fn urls(&self) -> Vec<String> {
        if !self.is_advertised {
            return Vec::new();
        }

        let is_only_v6 =
            self.address.socket.is_ipv6() && SockRef::from(&self.socket).only_v6().unwrap_or(true);
        let url = |socket| {
            ListenAddress {
                socket,
                ..self.address.clone()
            }
            .to_string()
        };
        reachable_addresses(self.address.socket)
            .into_iter()
            .filter(|socket| socket.is_ipv6() || !is_only_v6)
            .map(url)
            .collect()
    }
}

/// How outbound TCP connections are opened. Every dial of a built-in transport goes through it.
#[derive(Clone, Debug)]
pub(crate) enum Route {
    /// Directly, from this source address. If it is `None`, the system chooses one.
    Direct(Option<IpAddr>),
    Proxy(Proxy),
}

impl Route {
    pub(crate) fn new(proxy: Option<Proxy>) -> Self {
        proxy.map_or(Self::Direct(None), Self::Proxy)
    }

    pub(super) const fn connect_timeout(&self) -> Duration {
        match self {
            Self::Direct(_) => CONNECT_TIMEOUT,
            Self::Proxy(_) => PROXY_CONNECT_TIMEOUT,
        }
    }

    /// Connects to `address`, which is that of `target`, and runs `handshake` on the stream. If its
    /// name has several IP addresses, the first to complete the handshake wins.
    pub(super) async fn open<F: Future<Output = io::Result<Connection>>>(
        &self,
        target: &DialTarget,
        address: &Address,
        handshake: impl Fn(TcpStream) -> F,
    ) -> io::Result<Connection> {
        let handshake = &handshake;
        let handshake = |stream: TcpStream| async move {
            // A mobile bot gets a PING only every 60 s (L-44). Probes would wake its radio in
            // between, and close a link that has merely been out of coverage for a moment.
            if !target.is_mobile {
                SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
            }
            handshake(stream).await
        };

        match *self {
            Self::Proxy(ref proxy) => {
                target.filter.check_unresolved(address)?;
                handshake(proxy.connect(address).await?).await
            }
            Self::Direct(source) => {
                let ips = target.resolve(&address.authority()).await?;
                let attempt = |ip| async move { handshake(connect(ip, source).await?).await };
                race(ips.into_iter().map(attempt).collect()).await
            }
        }
    }
}

pub(super) async fn connect(ip: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = socket(ip)?;
    if let Some(source) = source.filter(|source| source.is_ipv4() == ip.is_ipv4()) {
        socket.bind((source, 0).into())?;
    }
    let stream = socket.connect(ip).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Reads a TLS ClientHello, and waits until `limiter` permits the rest of the handshake.
pub(super) async fn read_client_hello(
    stream: TcpStream,
    limiter: HandshakeLimiter,
) -> io::Result<StartHandshake<TcpStream>> {
    // Reading the ClientHello needs no cryptography, so idle connections do not delay others.
    let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;

    // An honest client is silent until the server responds. So if the socket becomes readable, the
    // client has left or misbehaves, and must not use up a slot of the limiter.
    let mut byte = [0];
    tokio::select! {
        biased;
        _ = hello.io.peek(&mut byte) => return Err(io::ErrorKind::ConnectionAborted.into()),
        () = limiter.wait() => {}
    }
    Ok(hello)
}

/// Creates a socket for `address`. Accepted sockets inherit the options of their listener.
fn socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    limit_unsent_bytes(&SockRef::from(&socket))?;
    Ok(socket)
}

fn limit_unsent_bytes(socket: &SockRef<'_>) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
    // A small send buffer also limits the bytes in flight, and with them the throughput.
    #[cfg(not(target_os = "linux"))]
    socket.set_send_buffer_size(MAX_UNSENT_BYTES as usize)
}

//! The built-in transport: TCP with TLS 1.3.

use std::io;
use std::net::{IpAddr, SocketAddr};

use interbot::api::{Error, ErrorKind};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use super::{BoxFuture, Connection, DialTarget, HandshakeLimiter, Incoming, Transport, race};
use crate::runtime::io_error;
use crate::{TlsConfig, reachable_address};

/// Maximum number of unsent bytes in the kernel. More would defeat the node's backpressure.
const MAX_UNSENT_BYTES: u32 = 64 * 1024;
/// Length of the kernel's queue of connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// Where a bot accepts TCP connections.
#[derive(Debug)]
pub(crate) enum Listen {
    /// An `IP:PORT` to bind.
    Address(String),
    /// A socket that the program has bound.
    Socket(std::net::TcpListener),
}

/// The built-in transport: TCP with TLS 1.3.
#[derive(Debug)]
pub struct TcpTransport {
    tls: TlsConfig,
    listener: Option<TcpListener>,
    /// The addresses that the owner chose. If there is none, that of the listener is advertised.
    advertised: Vec<String>,
    /// The source address of outbound connections. By default the system chooses it.
    source: Option<IpAddr>,
}

impl TcpTransport {
    pub(crate) fn new(listen: Option<Listen>, advertised: Vec<String>) -> Result<Self, Error> {
        let tls = TlsConfig::generate().map_err(io_error("cannot create a TLS certificate"))?;
        let listener = match listen {
            Some(Listen::Address(address)) => Some(bind(&address)?),
            Some(Listen::Socket(socket)) => {
                Some(adopt(socket).map_err(io_error("cannot use the listener"))?)
            }
            None => None,
        };
        Ok(Self {
            tls,
            listener,
            advertised,
            source: None,
        })
    }

    /// Listens on `address`, which is `IP:PORT`. Unless the IP address is unspecified, it is also
    /// the source address of outbound connections.
    ///
    /// # Errors
    ///
    /// Fails with [`ErrorKind::InvalidArgument`] if `address` is malformed, with
    /// [`ErrorKind::InUse`] if the port is taken, and otherwise with [`ErrorKind::Io`].
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    pub fn bind(address: &str) -> Result<Self, Error> {
        let mut transport = Self::new(Some(Listen::Address(address.into())), Vec::new())?;
        let ip = transport.local_address().map(|address| address.ip());
        transport.source = ip.filter(|ip| !ip.is_unspecified());
        Ok(transport)
    }

    /// Returns the address of the listener, if there is one.
    #[must_use]
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.listener.as_ref()?.local_addr().ok()
    }
}

impl Transport for TcpTransport {
    fn name(&self) -> &'static str {
        "tcp"
    }

    fn supports(&self, address: &str) -> bool {
        crate::address::host(address).is_some()
    }

    fn dial(&self, target: DialTarget) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let attempt = |ip| connect(self.tls.clone(), target.address.clone(), self.source, ip);
            let attempts = target
                .resolve(&target.address)
                .await?
                .into_iter()
                .map(attempt)
                .collect();
            race(attempts).await
        })
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
        Box::pin(async {
            let Some(listener) = &self.listener else {
                return std::future::pending().await;
            };
            let ((stream, source), tls) = (listener.accept().await?, self.tls.clone());
            Ok(Incoming::new(Some(source.ip()), |limiter| {
                accept(tls, stream, limiter)
            }))
        })
    }

    fn addresses(&self) -> Vec<String> {
        if !self.advertised.is_empty() {
            return self.advertised.clone();
        }
        let address = self.local_address().and_then(reachable_address);
        address.iter().map(SocketAddr::to_string).collect()
    }
}

fn adopt(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    listener.set_nonblocking(true)?;
    limit_unsent_bytes(&SockRef::from(&listener))?;
    TcpListener::from_std(listener)
}

fn bind(address: &str) -> Result<TcpListener, Error> {
    let address: SocketAddr = address.parse().map_err(|_| {
        Error::new(
            ErrorKind::InvalidArgument,
            format!("cannot listen on `{address}`"),
        )
        .with_hint("write IP:PORT, such as 0.0.0.0:7700")
    })?;
    let listener = socket(address).and_then(|socket| {
        // On Windows this option would let a second process take over the port.
        socket.set_reuseaddr(cfg!(unix))?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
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

/// Connects to `ip`, which `address` resolved to, and completes the TLS handshake.
async fn connect(
    tls: TlsConfig,
    address: String,
    source: Option<IpAddr>,
    ip: SocketAddr,
) -> io::Result<Connection> {
    let socket = socket(ip)?;
    if let Some(source) = source.filter(|source| source.is_ipv4() == ip.is_ipv4()) {
        socket.bind((source, 0).into())?;
    }
    let stream = socket.connect(ip).await?;
    stream.set_nodelay(true)?;
    let handshake =
        TlsConnector::from(tls.client()).connect(TlsConfig::server_name(&address), stream);
    let stream = handshake.await.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!(
                "the TLS handshake failed, so another program may be using that port ({error})"
            ),
        )
    })?;
    let binding = TlsConfig::channel_binding(stream.get_ref().1)?;
    Ok(Connection::new(stream, binding))
}

async fn accept(
    tls: TlsConfig,
    stream: TcpStream,
    limiter: HandshakeLimiter,
) -> io::Result<Connection> {
    stream.set_nodelay(true)?;
    // Reading the ClientHello needs no cryptography, so idle connections do not delay others.
    let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
    let mut byte = [0];
    tokio::select! {
        biased;
        // An honest client is silent until the server responds. One that has left loses its slot.
        _ = hello.io.peek(&mut byte) => return Err(io::ErrorKind::ConnectionAborted.into()),
        () = limiter.wait() => {}
    }
    let stream = hello.into_stream(tls.server()).await?;
    let binding = TlsConfig::channel_binding(stream.get_ref().1)?;
    Ok(Connection::new(stream, binding))
}

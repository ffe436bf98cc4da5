//! The interface between the tokio host and the network.
//!
//! A [`Transport`] provides reliable, ordered byte streams. TCP with TLS and WebSocket
//! are [built in](BuiltinTransport), and can use a [`Proxy`].
//! [`Builder::transport`](crate::Builder::transport) adds others. The links on these streams are
//! authenticated and encrypted by the node, so a transport need not be secure.
//!
//! The host applies the same defences to every transport:
//!
//! - At most 256 inbound connections can be in their handshake, each for a limited time. If more
//!   arrive, the oldest one whose [source](Incoming::new) is in the most crowded networks is
//!   dropped.
//! - At most 100 inbound handshakes start per second; see [`HandshakeLimiter`].
//! - Addresses that other members supplied are filtered; see [`DialTarget::resolve`].

mod dial;
pub(crate) mod handle;
pub(crate) mod listener;
mod path;
mod probe;
mod proxy;
pub(crate) mod socket;
mod tcp;
#[cfg(feature = "websocket")]
pub(crate) mod websocket;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

pub use futures_util::future::BoxFuture;
#[doc(inline)]
pub use interbot::Roster;
use interbot::{BotId, ChannelBinding};
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) use self::dial::{DialError, dial, race};
pub use self::handle::BotHandle;
pub use self::listener::{HandshakeLimiter, serve, serve_with};
pub(crate) use self::path::PathSource;
pub use self::path::PathStatus;
pub use self::probe::probe;
pub use self::proxy::Proxy;
pub use self::tcp::TcpTransport;
use crate::{Address, AddressFilter};

/// The default of [`Transport::connect_timeout`].
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A transport that a bot has unless it is [disabled](crate::Builder::disable_transport).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BuiltinTransport {
    /// TCP with TLS 1.3, for `tcp://` addresses.
    Tcp,
    /// WebSocket, for `ws://` and `wss://` addresses.
    ///
    /// The certificate of a `wss://` server must be issued by one of Mozilla's or the system's
    /// authorities. The variables `SSL_CERT_FILE` and `SSL_CERT_DIR` replace the system's.
    #[cfg(feature = "websocket")]
    WebSocket,
}

impl BuiltinTransport {
    pub(crate) fn for_scheme(scheme: &str) -> Option<Self> {
        match scheme {
            "tcp" => Some(Self::Tcp),
            #[cfg(feature = "websocket")]
            "ws" | "wss" => Some(Self::WebSocket),
            _ => None,
        }
    }
}

/// A way to connect to other bots.
pub trait Transport: Send + Sync + 'static {
    /// Returns the short name, such as `tcp`, under which the bot's owner sees this transport.
    fn name(&self) -> &'static str;

    /// Gives the transport a handle to its bot. The host calls this once, on the bot's runtime,
    /// before the first dial or accept. It must not block.
    fn start(&self, bot: BotHandle) {
        drop(bot);
    }

    /// Returns `true` if this transport can dial `address`. It usually decides by the URL's scheme.
    ///
    /// The result for an address must not change, because the node remembers it.
    fn supports(&self, address: &str) -> bool;

    /// Opens a connection. The host drops the future if it no longer needs the connection.
    ///
    /// The implementation must connect only to IP addresses that the target's
    /// [`filter`](DialTarget::filter) permits. An error of the kind
    /// [`Unsupported`](io::ErrorKind::Unsupported) means that this bot will never be able to dial
    /// the address.
    fn dial(&self, target: DialTarget) -> BoxFuture<'_, io::Result<Connection>>;

    /// Waits for the next inbound connection, and returns it before spending any work on it.
    ///
    /// After an error, the host pauses briefly and calls the method again. By default the future
    /// never completes, which suits a transport that only dials.
    fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
        Box::pin(std::future::pending())
    }

    /// Returns the addresses at which other bots can currently reach this one. The host calls this
    /// every few seconds, and advertises any change. It must not block.
    ///
    /// If all transports but the [fallbacks](Self::is_fallback) return none, the host assumes that
    /// the network is down, and keeps advertising their last addresses.
    fn addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns `true` if this transport's addresses lead through an intermediary, such as a relay.
    /// The host advertises them after all others, and withdraws them as soon as the transport does.
    fn is_fallback(&self) -> bool {
        false
    }

    /// Returns how long opening a connection may take, in either direction. The default is 10 s,
    /// and the node abandons a dial after 30 s.
    fn connect_timeout(&self) -> Duration {
        CONNECT_TIMEOUT
    }

    /// Releases the transport's resources when the bot stops, after all connections are closed.
    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// The bot and address to which a [`Transport`] is to connect.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DialTarget {
    /// The bot that is expected at the address. The node verifies its identity.
    pub peer: BotId,
    /// An address that the transport [supports](Transport::supports).
    pub address: String,
    /// The IP addresses that the transport may connect to.
    pub filter: AddressFilter,
    /// `true` if the dialling bot has the capability `MOBILE`.
    pub(crate) is_mobile: bool,
}

impl DialTarget {
    /// Creates a target, for using a transport without a [`Builder`](crate::Builder).
    #[must_use]
    pub fn new(peer: BotId, address: String, filter: AddressFilter) -> Self {
        Self {
            peer,
            address,
            filter,
            is_mobile: false,
        }
    }

    /// Resolves `host_and_port`, and returns the permitted results in the order in which to try
    /// them.
    ///
    /// # Errors
    ///
    /// Fails if the name cannot be resolved, or if the filter permits none of its addresses. An
    /// onion name fails without being sent to DNS.
    pub async fn resolve(&self, host_and_port: &str) -> io::Result<Vec<SocketAddr>> {
        let address: Address = host_and_port.parse().map_err(io::Error::other)?;
        let resolved = tokio::net::lookup_host(address.lookup_name()?).await?;
        self.filter.select(resolved)
    }
}

pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// An open byte stream to a peer.
pub struct Connection {
    pub(crate) stream: Box<dyn ByteStream>,
    pub(crate) binding: ChannelBinding,
    source: Option<IpAddr>,
    pub(crate) path: Option<PathSource>,
    /// The name of the transport that has accepted the connection.
    pub(crate) transport: &'static str,
}

impl Connection {
    /// Wraps a stream. Both ends must pass the same `binding`: the exporter secret of their TLS
    /// session, or [`ChannelBinding::None`] if there is no end-to-end TLS.
    pub fn new(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        binding: ChannelBinding,
    ) -> Self {
        Self {
            stream: Box::new(stream),
            binding,
            source: None,
            path: None,
            transport: "",
        }
    }

    /// Adds a function that returns the connection's current route. Without one, the connection
    /// counts as direct.
    ///
    /// The host calls it about once a second while the link exists. It must not block.
    #[must_use]
    pub fn with_path(mut self, path: impl Fn() -> PathStatus + Send + Sync + 'static) -> Self {
        self.path = Some(Box::new(path));
        self
    }

    /// Returns the IP address from which an inbound connection came, if it is known.
    #[must_use]
    pub fn source(&self) -> Option<IpAddr> {
        self.source
    }

    /// Returns the stream and its channel binding.
    #[must_use]
    pub fn into_parts(self) -> (impl AsyncRead + AsyncWrite + Send + Unpin, ChannelBinding) {
        (self.stream, self.binding)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

type Handshake<T> = Box<dyn FnOnce(HandshakeLimiter) -> BoxFuture<'static, io::Result<T>> + Send>;

/// An inbound connection whose handshake has not started. `T` is the result of that handshake.
pub struct Incoming<T = Connection> {
    source: Option<IpAddr>,
    handshake: Handshake<T>,
}

impl<T> Incoming<T> {
    /// Describes a connection from the IP address `source`. Pass `None` if it is unknown; all such
    /// connections then count as one source.
    ///
    /// The host runs `handshake` in a task of its own. It must [wait](HandshakeLimiter::wait) for
    /// the limiter before it performs public-key operations.
    pub fn new<F>(
        source: Option<IpAddr>,
        handshake: impl FnOnce(HandshakeLimiter) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        Self {
            source,
            handshake: Box::new(|limiter| Box::pin(handshake(limiter))),
        }
    }
}

impl<T> fmt::Debug for Incoming<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming")
            .field("source", &self.source)
            .finish_non_exhaustive()
    }
}

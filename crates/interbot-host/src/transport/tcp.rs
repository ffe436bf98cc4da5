//! The transport for `tcp://` addresses: TCP with TLS 1.3.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use interbot::api::{Error, ErrorKind};
use tokio_rustls::TlsConnector;

use super::socket::{Listener, Route, read_client_hello};
use super::{BoxFuture, Connection, DialTarget, Incoming, Transport};
use crate::runtime::io_error;
use crate::{Address, ListenAddress, TlsConfig};

/// The transport for `tcp://` addresses: TCP with TLS 1.3.
#[derive(Debug)]
pub struct TcpTransport {
    tls: TlsConfig,
    listener: Option<Listener>,
    route: Route,
}

impl TcpTransport {
    pub(crate) fn new(listener: Option<Listener>, route: Route) -> Result<Self, Error> {
        let tls = TlsConfig::generate().map_err(io_error("cannot create a TLS certificate"))?;
        Ok(Self {
            tls,
            listener,
            route,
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
        let address: ListenAddress = address.parse()?;
        if address.scheme != "tcp" {
            let message = format!("`{address}` is not a TCP address");
            return Err(Error::new(ErrorKind::InvalidArgument, message));
        }
        let source = Some(address.socket.ip()).filter(|ip| !ip.is_unspecified());
        Self::new(Some(Listener::bind(address)?), Route::Direct(source))
    }

    /// Returns the address of the listener, if there is one.
    #[must_use]
    pub fn local_address(&self) -> Option<SocketAddr> {
        Some(self.listener.as_ref()?.address.socket)
    }
}

impl Transport for TcpTransport {
    fn name(&self) -> &'static str {
        "tcp"
    }

    fn supports(&self, address: &str) -> bool {
        Address::parse(address).is_some_and(|address| address.scheme() == "tcp")
    }

    fn dial(&self, target: DialTarget) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let address: Address = target.address.parse().map_err(io::Error::other)?;
            let connector = &TlsConnector::from(self.tls.client());
            let name = &TlsConfig::server_name(&target.address);
            let handshake = move |stream| async move {
                let stream = connector
                    .connect(name.clone(), stream)
                    .await
                    .map_err(explain_tls_error)?;
                let binding = TlsConfig::channel_binding(stream.get_ref().1)?;
                Ok(Connection::new(stream, binding))
            };
            self.route.open(&target, &address, handshake).await
        })
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
        Box::pin(async {
            let Some(listener) = &self.listener else {
                return std::future::pending().await;
            };
            let (stream, source) = listener.accept().await?;
            let config = self.tls.server();
            Ok(Incoming::new(Some(source), |limiter| async {
                let hello = read_client_hello(stream, limiter).await?;
                let stream = hello.into_stream(config).await?;
                let binding = TlsConfig::channel_binding(stream.get_ref().1)?;
                Ok(Connection::new(stream, binding))
            }))
        })
    }

    fn addresses(&self) -> Vec<String> {
        self.listener.iter().flat_map(Listener::urls).collect()
    }

    fn connect_timeout(&self) -> Duration {
        self.route.connect_timeout()
    }
}

fn explain_tls_error(error: io::Error) -> io::Error {
    let problem = "the TLS handshake failed, so another program may be using that port";
    io::Error::new(error.kind(), format!("{problem} ({error})"))
}

//! Outbound WebSockets, directly or through Tor's SOCKS5 proxy (WS-35).

use std::net::SocketAddr;

use hyper::Uri;
use interbot_ws2p::Reachability;
use tokio::net::TcpStream;
use tokio_socks::tcp::Socks5Stream;
use tokio_tungstenite::client_async_tls_with_config;

use crate::sockets::{self, Socket};

/// The parts of a `ws://` or `wss://` URL.
#[derive(Clone)]
pub(crate) struct WebSocketUrl {
    pub(crate) is_tls: bool,
    /// A host name in lower case, or an IP address without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The path without leading and trailing slashes.
    pub(crate) path: String,
}

impl WebSocketUrl {
    pub(crate) fn parse(url: &str) -> Result<Self, String> {
        let uri: Uri = url.parse().map_err(|error| format!("{error}"))?;
        let (Some(scheme @ ("ws" | "wss")), Some(host)) = (uri.scheme_str(), uri.host()) else {
            return Err("expected ws://HOST:PORT or wss://HOST".into());
        };
        let is_tls = scheme == "wss";
        Ok(Self {
            is_tls,
            host: host.trim_matches(['[', ']']).to_ascii_lowercase(),
            port: uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 }),
            path: uri.path().trim_matches('/').into(),
        })
    }

    pub(crate) fn is_onion(&self) -> bool {
        self.host.trim_end_matches('.').ends_with(".onion")
    }
}

/// Opens WebSockets as the Tor policy prescribes.
#[derive(Clone, Copy)]
pub(crate) struct Dialler {
    pub(crate) policy: Reachability,
    pub(crate) proxy: Option<SocketAddr>,
}

impl Dialler {
    /// Returns the proxy through which `url` must be dialled, or `None` to dial it directly.
    ///
    /// This depends on the host name alone, whatever kind of endpoint a peer has labelled it as.
    pub(crate) fn route(self, url: &WebSocketUrl) -> Result<Option<SocketAddr>, &'static str> {
        match (self.policy, url.is_onion()) {
            (Reachability::Clearnet | Reachability::Mixed, false) => Ok(None),
            (Reachability::Clearnet, true) => {
                Err("an onion address can be dialled only through Tor")
            }
            (Reachability::TorOnly, false) => Err("the Tor policy permits only onion addresses"),
            _ => self.proxy.map(Some).ok_or("no Tor proxy is configured"),
        }
    }

    /// Opens a WebSocket, or returns the cause of the failure. The state machine sets the time
    /// limit.
    pub(crate) async fn open(self, text: &str) -> Result<Socket, String> {
        let url = WebSocketUrl::parse(text)?;
        let target = (url.host.as_str(), url.port);
        let stream = match self.route(&url)? {
            None => TcpStream::connect(target)
                .await
                .map_err(|error| error.to_string())?,
            Some(proxy) => {
                let stream = TcpStream::connect(proxy).await;
                let stream =
                    stream.map_err(|error| format!("Tor proxy {proxy} is down: {error}"))?;
                // The proxy resolves the name.
                let tunnel = Socks5Stream::connect_with_socket(stream, target).await;
                tunnel
                    .map_err(|error| format!("Tor proxy {proxy} reports: {error}"))?
                    .into_inner()
            }
        };
        let _ = stream.set_nodelay(true);
        let opened =
            client_async_tls_with_config(text, stream, Some(sockets::config()), None).await;
        opened
            .map(|(socket, _)| socket)
            .map_err(|error| error.to_string())
    }
}

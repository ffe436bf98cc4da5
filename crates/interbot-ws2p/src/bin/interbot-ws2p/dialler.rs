//! Outbound WebSockets, directly or through Tor's SOCKS5 proxy (WS-35).

use std::net::SocketAddr;

use interbot_host::Address;
use interbot_host::transport::Proxy;
use interbot_ws2p::Reachability;
use tokio::net::TcpStream;
use tokio_tungstenite::client_async_tls_with_config;

use crate::sockets::{self, Socket};

/// Parses a `ws://` or `wss://` URL.
pub(crate) fn parse_url(text: &str) -> Result<Address, String> {
    let is_websocket = |url: &Address| matches!(url.scheme(), "ws" | "wss");
    let url = text.parse().ok().filter(is_websocket);
    url.ok_or_else(|| "expected ws://HOST:PORT or wss://HOST".into())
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
    pub(crate) fn route(self, url: &Address) -> Result<Option<SocketAddr>, &'static str> {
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
        let url = parse_url(text)?;
        let stream = match self.route(&url)? {
            None => TcpStream::connect((url.host(), url.port())).await,
            Some(proxy) => {
                let proxy = format!("socks5://{proxy}").parse::<Proxy>();
                proxy.map_err(|error| error.message)?.connect(&url).await
            }
        };
        let stream = stream.map_err(|error| error.to_string())?;
        let _ = stream.set_nodelay(true);

        let opened =
            client_async_tls_with_config(text, stream, Some(sockets::config()), None).await;
        opened
            .map(|(socket, _)| socket)
            .map_err(|error| error.to_string())
    }
}

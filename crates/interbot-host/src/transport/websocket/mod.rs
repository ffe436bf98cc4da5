//! The transport for `ws://` and `wss://` addresses: WebSocket (RFC 6455).
//!
//! Its links have no channel binding, because a reverse proxy may terminate TLS, and the client
//! cannot know whether one does.

mod certificates;
mod stream;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use interbot::ChannelBinding;
use interbot::address::is_public;
use rustls::ClientConfig;
use tokio::io::AsyncWriteExt;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tokio_rustls::TlsConnector;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request};
use tokio_tungstenite::tungstenite::http::StatusCode;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::{WebSocketStream, accept_hdr_async, client_async_with_config, tungstenite};

pub(crate) use self::certificates::{CertificateFiles, ServerCertificate};
use self::stream::MessageStream;
use super::socket::{Listener, Route, read_client_hello};
use super::{BotHandle, BoxFuture, ByteStream, Connection, DialTarget, Incoming, Transport};
use crate::{Address, TlsConfig};

/// The response to a request that is not a WebSocket handshake. It reveals a reverse proxy that
/// drops the `Upgrade` header, which would otherwise report only a bad gateway.
const UPGRADE_REQUIRED: &[u8] = b"HTTP/1.1 426 Upgrade Required\r\nUpgrade: websocket\r\n\
    Connection: Upgrade, close\r\nContent-Length: 0\r\n\r\n";

pub(crate) struct WebSocketTransport {
    listener: Option<Listener>,
    /// `None` unless the listener is for `wss://`.
    certificate: Option<Arc<ServerCertificate>>,
    route: Route,
    /// The root certificates are loaded at the first dial of a `wss://` address.
    client_config: OnceCell<Arc<ClientConfig>>,
}

impl WebSocketTransport {
    pub(crate) fn new(
        listener: Option<Listener>,
        certificate: Option<Arc<ServerCertificate>>,
        route: Route,
    ) -> Self {
        Self {
            listener,
            certificate,
            route,
            client_config: OnceCell::new(),
        }
    }

    async fn tls_connector(&self) -> io::Result<TlsConnector> {
        let load = || async { spawn_blocking(certificates::client_config).await? };
        let config = self.client_config.get_or_try_init(load).await?;
        Ok(config.clone().into())
    }
}

impl Transport for WebSocketTransport {
    fn name(&self) -> &'static str {
        "ws"
    }

    fn start(&self, bot: BotHandle) {
        if let Some(certificate) = &self.certificate {
            // The listeners of one bot share the certificate.
            certificate.bot.get_or_init(|| bot);
        }
    }

    fn supports(&self, address: &str) -> bool {
        Address::parse(address).is_some_and(|address| matches!(address.scheme(), "ws" | "wss"))
    }

    fn dial(&self, target: DialTarget) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let address: Address = target.address.parse().map_err(io::Error::other)?;
            let connector = &match address.scheme() {
                "wss" => Some(self.tls_connector().await?),
                _ => None,
            };
            let url = &address.to_string();
            let handshake = move |stream| async move {
                let Some(connector) = connector else {
                    return request_upgrade(url, stream).await;
                };
                let stream = connector.connect(TlsConfig::server_name(url), stream);
                request_upgrade(url, stream.await.map_err(explain_tls_error)?).await
            };
            self.route.open(&target, &address, handshake).await
        })
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
        Box::pin(async {
            // A transport without a listener only dials.
            let Some(listener) = &self.listener else {
                return std::future::pending().await;
            };
            let (stream, source) = listener.accept().await?;
            let path = listener.address.path.clone();
            let certificate = self.certificate.clone();

            Ok(Incoming::new(Some(source), move |limiter| async move {
                // wss:// begins with the TLS handshake, which is expensive and so waits for the
                // limiter. The request's `X-Forwarded-For` arrives only after that, and is not
                // used.
                if let Some(certificate) = certificate {
                    let hello = read_client_hello(stream, limiter).await?;
                    // The files are read for every connection, so that a renewal needs no restart.
                    let config = spawn_blocking(move || certificate.reload()).await?;
                    let stream = hello.into_stream(config).await?;
                    return Ok(accept_upgrade(&path, stream).await?.0);
                }

                let (connection, client) = accept_upgrade(&path, stream).await?;
                // Anyone can send `X-Forwarded-For`, so it is believed only from this computer or
                // its private network, where a reverse proxy would be. Without it, all clients of
                // that proxy would count as one source in the limits on handshakes.
                if let Some(client) = client
                    && !is_public(source)
                {
                    limiter.set_source(client);
                }

                // There is no TLS handshake to pace, but the node's link handshake follows, which
                // is expensive too.
                limiter.wait().await;
                Ok(connection)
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

fn into_connection(socket: WebSocketStream<impl ByteStream + 'static>) -> Connection {
    Connection::new(MessageStream::new(socket), ChannelBinding::None)
}

/// Performs the client's side of the opening handshake. It does not follow redirects, which would
/// bypass the address filter.
async fn request_upgrade(url: &str, stream: impl ByteStream + 'static) -> io::Result<Connection> {
    match client_async_with_config(url, stream, Some(stream::config())).await {
        Ok((socket, _)) => Ok(into_connection(socket)),
        Err(tungstenite::Error::Http(response)) => {
            let status = response.status();
            let cause = match status.as_u16() {
                404 => ", so the path may be wrong",
                426 => ", so a reverse proxy may be dropping the Upgrade header",
                502..=504 => ", so the bot behind it may be down",
                _ => "",
            };
            let message = format!("the web server responded with {status}{cause}");
            Err(io::Error::other(message))
        }
        Err(error) => Err(io::Error::other(format!(
            "the WebSocket handshake failed, so another program may be using that port ({error})"
        ))),
    }
}

fn explain_tls_error(error: io::Error) -> io::Error {
    use rustls::{CertificateError::UnknownIssuer, Error::InvalidCertificate};
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(InvalidCertificate(UnknownIssuer)) => {
            "; to trust a private certificate authority, set SSL_CERT_FILE"
        }
        _ => "",
    };
    let message = format!("the TLS handshake failed ({error}){advice}");
    io::Error::new(error.kind(), message)
}

/// Performs the server's side of the opening handshake, for `path` or, if that is empty, any path.
/// Also returns the client's IP address according to the request.
async fn accept_upgrade(
    path: &str,
    mut stream: impl ByteStream + 'static,
) -> io::Result<(Connection, Option<IpAddr>)> {
    let mut client = None;
    #[allow(clippy::result_large_err, reason = "tungstenite prescribes the type")]
    let inspect = |request: &Request, response| {
        client = forwarded_for(request);
        if path.is_empty() || request.uri().path() == path {
            return Ok(response);
        }
        let mut refusal = ErrorResponse::new(None);
        *refusal.status_mut() = StatusCode::NOT_FOUND;
        Err(refusal)
    };

    // The handshake only borrows the stream, so that a response can be written after a failure.
    // Discarding its WebSocket loses no buffered data, because the handshake fails if the client
    // has sent more than its request.
    if let Err(error) = accept_hdr_async(&mut stream, inspect).await.map(drop) {
        // The request is no WebSocket handshake; see `UPGRADE_REQUIRED`.
        if matches!(error, tungstenite::Error::Protocol(_)) {
            stream.write_all(UPGRADE_REQUIRED).await?;
        }
        stream.shutdown().await?;
        return Err(io::Error::other(error));
    }

    let socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(stream::config()));
    Ok((into_connection(socket.await), client))
}

/// Returns the last address in `X-Forwarded-For`, which is the one that the nearest proxy added.
fn forwarded_for(request: &Request) -> Option<IpAddr> {
    let headers = request.headers().get_all("x-forwarded-for");
    let list = headers.iter().next_back()?.to_str().ok()?;
    list.rsplit(',').next()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use futures_util::SinkExt;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpStream;
    use tungstenite::client::IntoClientRequest;

    use super::*;

    #[tokio::test]
    async fn flood_through_a_reverse_proxy_evicts_only_its_own_connections() {
        let listener = Listener::bind("ws://127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address.clone();
        let transport = WebSocketTransport::new(Some(listener), None, Route::new(None));
        let (sender, mut accepted) = tokio::sync::mpsc::channel(1);
        // While the queue is full, every connection remains pending.
        let permit = sender.clone().reserve_owned().await.unwrap();
        tokio::spawn(crate::transport::serve(Arc::new(transport), sender));
        let connect = async |forwarded_for: String, payload: &'static str| {
            let mut request = address.to_string().into_client_request().unwrap();
            request
                .headers_mut()
                .insert("x-forwarded-for", forwarded_for.parse().unwrap());
            let stream = TcpStream::connect(address.socket).await.unwrap();
            let (mut socket, _) = tokio_tungstenite::client_async(request, stream)
                .await
                .unwrap();
            socket
                .send(tungstenite::Message::binary(payload))
                .await
                .unwrap();
        };
        connect("192.0.2.1".into(), "m").await;
        for forged in 0..300 {
            connect(format!("2001:db8:{forged}::1, 192.0.2.2"), "f").await;
        }
        drop(permit);
        let (mut oldest, _) = accepted.recv().await.unwrap().into_parts();
        assert_eq!(oldest.read_u8().await.unwrap(), b'm');
    }
}

//! The relay's TCP port: TLS, HTTP, the upgrade to WebSocket, and the client's authentication.
//!
//! `iroh_relay`'s own HTTP service cannot be used, because it accepts authentication that another
//! relay has forwarded, and does not let the caller check the frames.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, OnceLock};

use hyper::header::SEC_WEBSOCKET_PROTOCOL;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, body};
use hyper_util::rt::TokioIo;
use interbot_host::transport::{BoxFuture, HandshakeLimiter, Incoming};
use iroh_relay::KeyCache;
use iroh_relay::http::{
    CLIENT_AUTH_HEADER, ProtocolVersion, RELAY_PROBE_RELATIVE_PATH, RELAY_RELATIVE_PATH,
};
use iroh_relay::protos::handshake::{self, Mechanism};
use iroh_relay::server::clients::Clients;
use iroh_relay::server::streams::RelayedStream;
use iroh_relay::server::{Access, ClientRequest, DynAccessControl, Metrics, client};
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

use super::frames::Frames;

/// Maximum size of a request's head in bytes.
const MAX_REQUEST_LEN: usize = 8 * 1024;
/// Number of parsed public keys that the relay caches.
const KEY_CACHE_LEN: usize = 1024;
/// The only version of iroh's relay protocol that is served.
const VERSION: ProtocolVersion = ProtocolVersion::V2;

const UNBOUND_AUTHENTICATION: &str = "its authentication is not bound to this TLS connection";

/// Admits clients to the forwarding service.
pub(super) struct HttpsService {
    tls: Arc<ServerConfig>,
    access: Arc<dyn DynAccessControl>,
    clients: Clients,
    keys: KeyCache,
    metrics: Arc<Metrics>,
}

impl HttpsService {
    /// Creates a service that adds the clients which `access` allows to `clients`.
    pub(super) fn new(
        tls: Arc<ServerConfig>,
        access: Arc<dyn DynAccessControl>,
        clients: Clients,
    ) -> Arc<Self> {
        Arc::new(Self {
            tls,
            access,
            clients,
            keys: KeyCache::new(KEY_CACHE_LEN),
            metrics: Arc::default(),
        })
    }

    /// Waits for a connection on `listener`.
    pub(super) async fn accept(
        self: Arc<Self>,
        listener: &TcpListener,
    ) -> io::Result<Incoming<()>> {
        let (stream, source) = listener.accept().await?;
        Ok(Incoming::new(Some(source.ip()), |limiter| {
            self.handshake(stream, limiter)
        }))
    }

    /// Serves one connection until it ends, or its client has been admitted.
    async fn handshake(
        self: Arc<Self>,
        stream: TcpStream,
        limiter: HandshakeLimiter,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        limiter.wait().await;
        let (stream, request) = upgrade(hello.into_stream(self.tls.clone()).await?).await?;
        let frames = Frames::new(stream).await?;
        self.admit(frames, request).await.map_err(io::Error::other)
    }

    /// Authenticates a client, and hands it to the forwarding service if it is authorised.
    async fn admit(&self, mut frames: Frames, request: Parts) -> Result<(), handshake::Error> {
        let proof = request.headers.get(CLIENT_AUTH_HEADER).cloned();
        #[allow(
            deprecated,
            reason = "the mechanism that can be replayed is refused below"
        )]
        let client = handshake::serverside(&mut frames, proof).await?;

        // If the header is missing or wrong, iroh falls back to having the client sign a challenge.
        // That signature is not bound to this TLS connection, so another relay could pass the
        // challenge to one of its own clients, and log in here as that client.
        if client.mechanism != Mechanism::SignedKeyMaterial {
            let reason = Some(UNBOUND_AUTHENTICATION.into());
            return client
                .authorize_if(Access::Deny { reason }, &mut frames)
                .await
                .map(drop);
        }

        let request = ClientRequest::new(client.client_key, VERSION, request);
        let guard = client
            .authorize_with(&request, &self.access, &mut frames)
            .await?;

        let stream = RelayedStream::new(frames, self.keys.clone());
        let config = client::Config::new(guard, stream, VERSION);
        self.clients.register(config, self.metrics.clone());
        Ok(())
    }
}

/// Responds to HTTP requests until one switches to the relay protocol, and returns that one.
async fn upgrade(stream: TlsStream<TcpStream>) -> io::Result<(TlsStream<TcpStream>, Parts)> {
    let upgrade = OnceLock::new();
    let service = service_fn(|request: Request<body::Incoming>| {
        let response = respond(&request);
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let _ = upgrade.set(request.into_parts().0);
        }
        std::future::ready(Ok::<_, Infallible>(response))
    });
    // Without the box, the compiler cannot prove that this function's future is `Send`.
    let connection: BoxFuture<'_, hyper::Result<_>> = Box::pin(
        http1::Builder::new()
            .max_buf_size(MAX_REQUEST_LEN)
            .serve_connection(TokioIo::new(stream), service)
            .without_shutdown(),
    );

    let http1::Parts { io, read_buf, .. } = connection.await.map_err(io::Error::other)?;

    // A client must wait for the response before it sends a frame (RFC 6455, section 4.1), so hyper
    // must not have read anything beyond the request.
    if !read_buf.is_empty() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let request = upgrade.get().cloned().ok_or(io::ErrorKind::InvalidData)?;
    Ok((io.into_inner(), request))
}

fn respond(request: &Request<body::Incoming>) -> Response<String> {
    let status = match request.uri().path().strip_prefix('/') {
        Some(RELAY_RELATIVE_PATH) => match switch_protocols(request) {
            Some(response) => return response,
            None => StatusCode::BAD_REQUEST,
        },
        // If UDP is blocked, iroh selects a relay only after this request has succeeded.
        Some(RELAY_PROBE_RELATIVE_PATH) => StatusCode::OK,
        _ => StatusCode::NOT_FOUND,
    };
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}

/// Returns the response to a valid request for a WebSocket with the relay protocol.
fn switch_protocols(request: &Request<body::Incoming>) -> Option<Response<String>> {
    let offered = request
        .headers()
        .get(SEC_WEBSOCKET_PROTOCOL)?
        .to_str()
        .ok()?;
    if !offered.split(',').any(|it| it.trim() == VERSION.to_str()) {
        return None;
    }

    let mut response = create_response_with_body(request, String::new).ok()?;
    let headers = response.headers_mut();
    headers.insert(SEC_WEBSOCKET_PROTOCOL, VERSION.to_header_value());
    Some(response)
}

//! The relay's TCP port: TLS, HTTP, and the upgrade to the relay protocol.

use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Request, Response, StatusCode, body};
use hyper_util::rt::TokioIo;
use interbot_host::transport::{BoxFuture, HandshakeLimiter, Incoming};
use iroh_relay::http::RELAY_PROBE_PATH;
use iroh_relay::server::RelayService;
use iroh_relay::server::http_server::{BytesBody, RelayServiceWithNotify};
use iroh_relay::server::streams::MaybeTlsStream;
use rustls::ServerConfig;
use socket2::{SockRef, Socket};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::LazyConfigAcceptor;

use super::Listener;
use crate::protocol;

/// Maximum size of a request's head in bytes.
const MAX_REQUEST_LEN: usize = 8 * 1024;

pub(super) struct HttpsListener {
    pub(super) listener: TcpListener,
    pub(super) tls: Arc<ServerConfig>,
    pub(super) service: RelayService,
}

impl Listener for HttpsListener {
    async fn accept(self: Arc<Self>) -> io::Result<Incoming> {
        let (stream, source) = self.listener.accept().await?;
        let (tls, service) = (self.tls.clone(), self.service.clone());
        Ok(Incoming::new(Some(source.ip()), |limiter| async move {
            handshake(stream, tls, service, limiter).await?;
            protocol::no_link()
        }))
    }
}

/// Serves one connection until it ends, or the relay has admitted its client. Dropping the future
/// earlier closes the connection.
pub(super) async fn handshake(
    stream: TcpStream,
    tls: Arc<ServerConfig>,
    service: RelayService,
    limiter: HandshakeLimiter,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
    limiter.wait().await;
    // After the upgrade, a task of the service owns the stream, and waits for the client's
    // authentication without a time limit.
    let mut guard = ShutdownOnDrop(Some(SockRef::from(&hello.io).try_clone()?));
    let stream = MaybeTlsStream::Tls(hello.into_stream(tls).await?);

    let (admission, is_upgraded) = (Arc::new(Notify::new()), AtomicBool::new(false));
    let admitted = admission.notified();
    let service = RelayServiceWithNotify::new(service, admission.clone());
    let respond = service_fn(|request: Request<body::Incoming>| {
        // If UDP is blocked, iroh selects a relay only after this request has succeeded.
        let response = if request.uri().path() == RELAY_PROBE_PATH {
            Ok(Response::new(Box::new(String::new()) as BytesBody))
        } else {
            service.call(request).into_inner()
        };
        let status = response.as_ref().map(Response::status);
        let is_upgrade = status.is_ok_and(|status| status == StatusCode::SWITCHING_PROTOCOLS);
        is_upgraded.store(is_upgrade, Ordering::Relaxed);
        std::future::ready(response)
    });
    // Without the box, the compiler cannot prove that this function's future is `Send`.
    let connection: BoxFuture<'_, hyper::Result<()>> = Box::pin(
        http1::Builder::new()
            .max_buf_size(MAX_REQUEST_LEN)
            .serve_connection(TokioIo::new(stream), respond)
            .with_upgrades(),
    );
    connection.await.map_err(io::Error::other)?;
    if is_upgraded.load(Ordering::Relaxed) {
        admitted.await;
        guard.0 = None;
    }
    Ok(())
}

/// Shuts down a socket, through a second handle to it.
struct ShutdownOnDrop(Option<Socket>);

impl Drop for ShutdownOnDrop {
    fn drop(&mut self) {
        if let Some(socket) = &self.0 {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

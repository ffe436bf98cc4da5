//! A small HTTP/1.1 server for the monitoring endpoints and the web dashboard.
//!
//! The server never stops accepting. If it has too many connections, it closes the oldest one of
//! the source with the most, and it closes authenticated connections only if no other is left to
//! close. Idle or slow clients therefore cannot lock anyone out.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::error::{Context, Result};

/// Maximum number of open connections. It is well below the usual limit of 1,024 file descriptors,
/// which the server may share with the bot.
const MAX_CONNECTIONS: usize = 128;
/// Maximum size in bytes of a request's head.
const MAX_HEAD_LEN: usize = 16 << 10;
/// The pause after `accept` has failed, typically for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

pub(crate) type Response = hyper::Response<Full<Bytes>>;

/// Answers HTTP requests.
pub(crate) trait Handler: Send + Sync + 'static {
    fn handle(&self, request: Request<Incoming>) -> impl Future<Output = Response> + Send;

    /// Returns `true` if `request` proves that its connection belongs to the bot's owner.
    fn is_authenticated(&self, _request: &Request<Incoming>) -> bool {
        false
    }
}

/// An open connection. Dropping the value closes it.
struct Connection {
    source: IpAddr,
    is_authenticated: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Binds a listener, and returns it with its actual address. `option` is named in the error's hint.
pub(crate) async fn bind(address: SocketAddr, option: &str) -> Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind(address)
        .await
        .context(format_args!("cannot listen on {address}"))
        .map_err(|error| error.with_hint(format_args!("choose another address with {option}")))?;
    let address = listener
        .local_addr()
        .context("cannot read the listener's address")?;
    Ok((listener, address))
}

/// Serves requests until the future is dropped.
pub(crate) async fn serve(listener: &TcpListener, handler: impl Handler) -> Infallible {
    let handler = Arc::new(handler);
    // In the order of their arrival.
    let mut connections: Vec<Connection> = Vec::new();
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };

        connections.retain(|connection| !connection.task.is_finished());
        if connections.len() >= MAX_CONNECTIONS {
            connections.remove(eviction_index(&connections));
        }

        let is_authenticated = Arc::<AtomicBool>::default();
        let task = tokio::spawn(converse(stream, handler.clone(), is_authenticated.clone()));
        connections.push(Connection {
            source: peer.ip(),
            is_authenticated,
            task,
        });

        // Let the new connection present its token before a flood can displace it.
        tokio::task::yield_now().await;
    }
}

/// Chooses the connection to close. It prefers an unauthenticated one, then the source with the
/// most connections, and then the oldest.
fn eviction_index(connections: &[Connection]) -> usize {
    let mut counts = HashMap::<IpAddr, usize>::new();
    for connection in connections {
        *counts.entry(connection.source).or_default() += 1;
    }

    let rank = |&index: &usize| {
        let Connection {
            source,
            is_authenticated,
            ..
        } = &connections[index];
        (
            is_authenticated.load(Ordering::Relaxed),
            Reverse(counts[source]),
            index,
        )
    };
    (0..connections.len()).min_by_key(rank).unwrap_or_default()
}

/// Serves one connection, and sets `is_authenticated` once any of its requests is.
async fn converse(
    stream: TcpStream,
    handler: Arc<impl Handler>,
    is_authenticated: Arc<AtomicBool>,
) {
    let service = service_fn(|request| {
        is_authenticated.fetch_or(handler.is_authenticated(&request), Ordering::Relaxed);
        let handler = handler.clone();
        async move { Ok::<_, Infallible>(handler.handle(request).await) }
    });

    // With a timer, hyper closes a connection that sends no complete head for 30 s. An error
    // concerns only this client.
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .max_buf_size(MAX_HEAD_LEN)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

/// Returns a response that must not be cached.
pub(crate) fn respond(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Returns a response with one line of plain text.
pub(crate) fn text(status: StatusCode, line: &str) -> Response {
    respond(status, "text/plain; charset=utf-8", format!("{line}\n"))
}

//! The HTTP server, which accepts WebSockets and serves the HEAD table (WS-36).

use hyper::body::Incoming;
use hyper::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_TYPE, UPGRADE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream};

use crate::sockets::{self, Input};

/// The last segment of the URL path at which an inbound WebSocket uses WS2P version 2.
pub(crate) const V2_SEGMENT: &str = "v2";
/// The path of the HEAD table in Duniter's HTTP API (BMA).
const HEADS_PATH: &str = "/network/ws2p/heads";
/// Maximum number of connections that have not become a WebSocket.
pub(crate) const MAX_HTTP_CONNECTIONS: usize = 64;
/// Maximum length in bytes of the head of a request.
const MAX_REQUEST_LEN: usize = 16 * 1024;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Serves a connection, and passes it to the node if it becomes a WebSocket.
pub(crate) async fn serve(stream: TcpStream, inputs: mpsc::Sender<Input>) -> Result<(), Failure> {
    stream.set_nodelay(true)?;
    let (upgrades, mut upgraded) = mpsc::channel(1);
    let service = service_fn(|request| respond(request, &inputs, &upgrades));
    let mut http = http1::Builder::new();
    http.max_buf_size(MAX_REQUEST_LEN);
    http.serve_connection(TokioIo::new(stream), service)
        .with_upgrades()
        .await?;

    let (upgrade, is_v2): (OnUpgrade, bool) = upgraded.try_recv()?;
    let parts = upgrade
        .await?
        .downcast::<TokioIo<TcpStream>>()
        .map_err(|_| "not a TCP stream")?;
    let stream = MaybeTlsStream::Plain(parts.io.into_inner());
    let received = parts.read_buf.into();
    let config = Some(sockets::config());
    let socket = WebSocketStream::from_partially_read(stream, received, Role::Server, config).await;
    let _ = inputs.send(Input::Accepted(Box::new(socket), is_v2)).await;
    Ok(())
}

async fn respond(
    mut request: Request<Incoming>,
    inputs: &mpsc::Sender<Input>,
    upgrades: &mpsc::Sender<(OnUpgrade, bool)>,
) -> Result<Response<String>, Failure> {
    let text = |status, text: String| Ok(Response::builder().status(status).body(text + "\n")?);

    if request.headers().contains_key(UPGRADE) && request.uri().path() != HEADS_PATH {
        let response = match create_response_with_body(&request, String::new) {
            Ok(response) => response,
            Err(error) => return text(StatusCode::BAD_REQUEST, error.to_string()),
        };
        let is_v2 = request.uri().path().rsplit('/').next() == Some(V2_SEGMENT);
        upgrades.try_send((hyper::upgrade::on(&mut request), is_v2))?;
        return Ok(response);
    }

    if request.uri().path() != HEADS_PATH {
        return text(
            StatusCode::NOT_FOUND,
            format!("open a WebSocket, or get {HEADS_PATH}"),
        );
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return text(StatusCode::METHOD_NOT_ALLOWED, "use GET".into());
    }

    let (reply, table) = oneshot::channel();
    inputs
        .send(Input::HeadsRequested(reply))
        .await
        .map_err(|_| "the node has stopped")?;
    let response = Response::builder()
        .header(CONTENT_TYPE, "application/json")
        .header(ACCESS_CONTROL_ALLOW_ORIGIN, "*");
    Ok(response.body(table.await?)?)
}

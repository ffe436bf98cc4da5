//! Runs the rendezvous server on its HTTPS and UDP sockets.

use std::io::Write;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::net::{Clock, Socket};
use crate::rendezvous::Rendezvous;
use crate::{Failure, Options, random, read_key};

/// Maximum number of concurrent connections. Further ones wait in the listen backlog.
const MAX_CONNECTIONS: usize = 256;
/// Maximum lifetime of a connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of a request. A registration takes about 500 bytes.
const MAX_REQUEST_LEN: usize = 8 * 1024;

type Shared = Arc<Mutex<Rendezvous>>;
/// The method, the path and the body of an HTTP request.
type Request<'a> = (&'a str, &'a str, &'a [u8]);

pub(crate) async fn run(options: &Options, address: &str) -> Result<(), Failure> {
    let with_context = |error: std::io::Error| format!("{address}: {error}");
    let listener = TcpListener::bind(address).await.map_err(with_context)?;
    let socket = Socket::bind(options.udp)
        .await
        .map_err(|error| format!("{}: {error}", options.udp))?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let tls = read_certificate(&options.ca, host.trim_matches(['[', ']']))?;
    let (clock, udp) = (Clock::start(), socket.address()?);
    let server = Rendezvous::new(read_key(&options.key)?, random()?, udp, clock.now().instant);
    let server = Arc::new(Mutex::new(server));
    let url = format!("https://{host}:{}", listener.local_addr()?.port());
    let ca = options.ca.display();
    let line = if options.json {
        json!({ "event": "serving", "url": url, "udp": udp.to_string() }).to_string()
    } else {
        format!(
            "Server started. Run peers with --server {url} --ca {ca}\nThe UDP address is {udp}."
        )
    };
    writeln!(std::io::stdout(), "{line}")?;
    tokio::select! {
        result = serve_datagrams(&socket, &server, clock) => result,
        result = serve_connections(&listener, &server, &tls, clock) => result,
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
    }
}

async fn serve_datagrams(socket: &Socket, server: &Shared, clock: Clock) -> Result<(), Failure> {
    let mut buffer = vec![0; 65_536];
    loop {
        let wake_at = lock(server).wake_at();
        let replies = tokio::select! {
            received = socket.receive(&mut buffer) => {
                let (length, from) = received?;
                lock(server).handle_datagram(clock.now().instant, from, &buffer[..length])
            }
            () = clock.sleep_until(wake_at) => lock(server).handle_timeout(clock.now().instant),
        };
        for (to, bytes) in replies {
            socket.send(to, &bytes).await;
        }
    }
}

async fn serve_connections(
    listener: &TcpListener,
    server: &Shared,
    tls: &TlsAcceptor,
    clock: Clock,
) -> Result<(), Failure> {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let permit = permits.clone().acquire_owned().await?;
        let Ok((stream, _)) = listener.accept().await else {
            // The process has probably run out of file descriptors, so wait for some to close.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (server, tls) = (server.clone(), tls.clone());
        tokio::spawn(async move {
            // A failed connection affects only its own client.
            let _ =
                tokio::time::timeout(TIMEOUT, serve_request(stream, &server, &tls, clock)).await;
            drop(permit);
        });
    }
}

async fn serve_request(
    stream: TcpStream,
    server: &Shared,
    tls: &TlsAcceptor,
    clock: Clock,
) -> Result<(), Failure> {
    let local_ip = stream.local_addr()?.ip().to_canonical();
    let mut stream = tls.accept(stream).await?;
    let mut request = Vec::new();
    let (status, body) = loop {
        if stream.read_buf(&mut request).await? == 0 || request.len() > MAX_REQUEST_LEN {
            return Ok(());
        }
        if let Some((method, path, body)) = read_request(&request)? {
            break lock(server).handle_request(clock.now().instant, local_ip, method, path, body);
        }
    };
    let reason = http::StatusCode::from_u16(status)?;
    let mut head = format!("HTTP/1.1 {reason}\r\nConnection: close\r\n");
    // A 204 response has no content headers.
    if status != 204 {
        let kind = if body.starts_with(b"{") || body.starts_with(b"[") {
            "application/json"
        } else {
            "text/plain"
        };
        head += &format!("Content-Type: {kind}\r\nContent-Length: {}\r\n", body.len());
    }
    stream
        .write_all(&[head.as_bytes(), b"\r\n", &body].concat())
        .await?;
    Ok(stream.shutdown().await?)
}

/// Parses a request into its method, path and body. Returns `Ok(None)` if it is incomplete.
fn read_request(request: &[u8]) -> Result<Option<Request<'_>>, httparse::Error> {
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut head = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(end) = head.parse(request)? else {
        return Ok(None);
    };
    let length = head
        .headers
        .iter()
        .find(|header| header.name.eq_ignore_ascii_case("content-length"));
    let length = length
        .and_then(|header| std::str::from_utf8(header.value).ok()?.trim().parse().ok())
        .unwrap_or(0);
    let body = request[end..].get(..length);
    Ok(body.map(|body| {
        (
            head.method.unwrap_or_default(),
            head.path.unwrap_or_default(),
            body,
        )
    }))
}

/// Loads the server's TLS certificate and private key. If they do not exist, first creates a
/// self-signed certificate for `host`.
fn read_certificate(path: &Path, host: &str) -> Result<TlsAcceptor, Failure> {
    let key_path = format!("{}.key", path.display());
    if !path.exists() {
        let generated =
            rcgen::generate_simple_self_signed(vec![host.to_string(), "localhost".to_string()])?;
        crate::write_secret(
            Path::new(&key_path),
            generated.signing_key.serialize_pem().as_bytes(),
        )?;
        std::fs::write(path, generated.cert.pem())
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    let with_context =
        |error: &dyn std::fmt::Display| format!("{} with {key_path}: {error}", path.display());
    let chain: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path)
        .map_err(|error| with_context(&error))?
        .collect();
    let key = PrivateKeyDer::from_pem_file(&key_path).map_err(|error| with_context(&error))?;
    let config = ServerConfig::builder().with_no_client_auth();
    let config = config
        .with_single_cert(chain.map_err(|error| with_context(&error))?, key)
        .map_err(|error| with_context(&error))?;
    Ok(Arc::new(config).into())
}

fn lock(server: &Shared) -> std::sync::MutexGuard<'_, Rendezvous> {
    server.lock().unwrap_or_else(PoisonError::into_inner)
}

//! A minimal HTTPS client for the rendezvous server.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use interbot_microblog::BlogRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::Failure;

/// The timeout of a whole request, including the connection setup.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of an HTTP response in bytes, which is enough to list 4,000 peer names of maximum
/// length.
const MAX_RESPONSE_LEN: u64 = 1 << 20;

/// The status and the body of an HTTP response.
pub(crate) type Response = (u16, Vec<u8>);

/// A client that opens one connection per request.
pub(crate) struct Https {
    uri: Uri,
    host: String,
    tls: TlsConnector,
}

impl Https {
    /// Creates a client for the server at `uri`, with the certificates in the PEM file `ca` as
    /// trust anchors.
    pub(crate) fn new(uri: &str, ca: &Path) -> Result<Self, Failure> {
        let invalid_url = || format!("invalid server URL `{uri}`: expected https://HOST[:PORT]");
        let uri: Uri = uri.parse().map_err(|_| invalid_url())?;
        let host = uri
            .host()
            .filter(|_| uri.scheme_str() == Some("https"))
            .ok_or_else(invalid_url)?;
        let host = host.trim_matches(['[', ']']).to_string();
        let with_context = |error: &dyn std::fmt::Display| {
            format!("cannot load certificates from {}: {error}", ca.display())
        };
        let certificates = CertificateDer::pem_file_iter(ca)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .map_err(|error| with_context(&error))?;
        let mut roots = RootCertStore::empty();
        let (added, _ignored) = roots.add_parsable_certificates(certificates);
        if added == 0 {
            return Err(with_context(&"no valid certificate found").into());
        }
        let config = ClientConfig::builder()
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            uri,
            host,
            tls: Arc::new(config).into(),
        })
    }

    /// Sends a request, and returns the status and the body of the response.
    pub(crate) async fn request(&self, request: &BlogRequest) -> Result<Response, Failure> {
        tokio::time::timeout(TIMEOUT, self.exchange(request)).await?
    }

    async fn exchange(&self, request: &BlogRequest) -> Result<Response, Failure> {
        let stream =
            TcpStream::connect((self.host.as_str(), self.uri.port_u16().unwrap_or(443))).await?;
        let mut stream = self
            .tls
            .connect(ServerName::try_from(self.host.clone())?, stream)
            .await?;
        let (method, path) = (request.method(), request.path());
        let body = request.body().unwrap_or_default();
        let (base, length) = (self.uri.path().trim_end_matches('/'), body.len());
        let host = self
            .uri
            .authority()
            .map_or("", |authority| authority.as_str());
        // With HTTP/1.0 the response is not chunked, and ends when the connection closes.
        let head = format!("{method} {base}{path} HTTP/1.0\r\nHost: {host}\r\n");
        let rest =
            format!("Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all((head + &rest).as_bytes()).await?;
        stream.flush().await?;
        let mut received = Vec::new();
        // Many servers close without a TLS `close_notify`, so ignore read errors. The state machine
        // retries if a truncated response does not parse.
        let _ = stream
            .take(MAX_RESPONSE_LEN)
            .read_to_end(&mut received)
            .await;
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut response = httparse::Response::new(&mut headers);
        let status = response.parse(&received)?;
        let (httparse::Status::Complete(body_start), Some(code)) = (status, response.code) else {
            return Err("truncated HTTP response".into());
        };
        Ok((code, received.split_off(body_start)))
    }
}

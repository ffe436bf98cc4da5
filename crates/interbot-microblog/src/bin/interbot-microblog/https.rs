//! The HTTPS client for the rendezvous server.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use interbot_microblog::BlogRequest;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::{self, CryptoProvider};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::{Failure, failure};

/// The timeout of a whole request, including the connection setup.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The status and the body of an HTTP response.
pub(crate) type Response = (u16, Bytes);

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
            let message = format!("cannot load certificates from {}: {error}", ca.display());
            failure(message, "pass the server's certificate with --ca")
        };
        let pem = std::fs::read(ca).map_err(|error| with_context(&error))?;
        // The parser's errors can quote a private key in the file.
        let certificates = CertificateDer::pem_slice_iter(&pem)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| with_context(&"expected PEM with its line breaks"))?;
        let mut roots = RootCertStore::empty();
        let (added, _ignored) = roots.add_parsable_certificates(certificates);
        if added == 0 {
            return Err(with_context(&"no valid certificate found"));
        }

        let config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| with_context(&error))?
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
        let stream = self
            .tls
            .connect(ServerName::try_from(self.host.clone())?, stream)
            .await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;

        let request = Request::builder()
            .method(request.method())
            .uri(format!(
                "{}{}",
                self.uri.path().trim_end_matches('/'),
                request.path()
            ))
            .header(
                HOST,
                self.uri
                    .authority()
                    .map_or("", |authority| authority.as_str()),
            )
            .header(CONNECTION, "close")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::<Bytes>::from(request.body().unwrap_or_default()))?;

        let exchange = async {
            let (head, body) = sender.send_request(request).await?.into_parts();
            let body = Limited::new(body, BlogRequest::MAX_RESPONSE_LEN)
                .collect()
                .await?;
            Ok((head.status.as_u16(), body.to_bytes()))
        };
        // An error of the connection also fails the exchange, unless the response is complete.
        let drive = async {
            let _ = connection.await;
            std::future::pending().await
        };
        tokio::select! {
            response = exchange => response,
            never = drive => never,
        }
    }
}

pub(crate) fn crypto_provider() -> Arc<CryptoProvider> {
    cfg_select! {
        feature = "aws-lc-rs" => Arc::new(crypto::aws_lc_rs::default_provider()),
        feature = "ring" => {
            #[allow(deprecated, reason = "it only lacks post-quantum algorithms")]
            Arc::new(crypto::ring::default_provider())
        }
        _ => compile_error!("the program needs the feature `aws-lc-rs` or `ring`"),
    }
}

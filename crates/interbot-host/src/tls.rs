//! TLS 1.3 below the links.

use std::io::{self, Error};
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::rustls;

use super::sockets::CalmStream;
use interbot::protocol::link::ChannelBinding;

/// Any stream that a link runs over.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// How a refusal of TLS begins; no link does.
pub(super) const TLS_ALERT: [u8; 2] = [21, 3];
pub(super) const TLS_THERE: &str =
    "the bot there speaks TLS, and this one runs without: start both with it, or both without";
const BARE_THERE: &str =
    "the bot there runs without TLS, and this one does not: start both with it, or both without";

const TLS_13: &str = "the provider speaks TLS 1.3";

/// TLS 1.3 with a self-signed certificate that nobody checks: the link inside proves who is there,
/// and the exported secret ties the two together.
#[derive(Clone)]
pub struct Tls {
    client: tokio_rustls::TlsConnector,
    pub(super) server: Arc<rustls::ServerConfig>,
}

impl Tls {
    /// Makes a certificate.
    ///
    /// # Panics
    /// The system has no random generator.
    #[must_use]
    pub fn new() -> Self {
        #[allow(
            deprecated,
            reason = "newer versions ask for post-quantum algorithms, which take a C compiler"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let made = rcgen::generate_simple_self_signed(vec!["interbot".to_string()])
            .expect("the system has a random generator");
        let key = rustls::pki_types::PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let server = rustls::ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect(TLS_13)
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .expect("the key is the certificate's");
        let client = rustls::ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect(TLS_13)
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Unchecked(provider)))
            .with_no_client_auth();
        Self {
            client: Arc::new(client).into(),
            server: Arc::new(server),
        }
    }
}

impl Default for Tls {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

/// Takes any certificate; signatures over the handshake are still checked.
#[derive(Debug)]
struct Unchecked(Arc<rustls::crypto::CryptoProvider>);

impl rustls::client::danger::ServerCertVerifier for Unchecked {
    fn verify_server_cert(
        &self,
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &[rustls::pki_types::CertificateDer<'_>],
        _: &rustls::pki_types::ServerName<'_>,
        _: &[u8],
        _: rustls::pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("only TLS 1.3 is spoken".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &rustls::pki_types::CertificateDer<'_>,
        signed: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            cert,
            signed,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// Speaks TLS over a stream that this bot opened.
pub(super) async fn wrap(
    stream: TcpStream,
    tls: Option<Tls>,
) -> io::Result<(Box<dyn ByteStream>, ChannelBinding)> {
    stream.set_nodelay(true)?;
    let stream = CalmStream::new(stream);
    let Some(tls) = tls else {
        return Ok((Box::new(stream), ChannelBinding::None));
    };
    let name = rustls::pki_types::ServerName::try_from("interbot").expect("a valid name");
    let stream =
        tls.client
            .connect(name, stream)
            .await
            .map_err(|error| match tls_error(&error) {
                Some(rustls::Error::AlertReceived(rustls::AlertDescription::ProtocolVersion)) => {
                    Error::other(BARE_THERE)
                }
                Some(wrong) => Error::other(format!("what answers there is no bot: {wrong}")),
                None => error,
            })?;
    let secret = export(stream.get_ref().1)?;
    Ok((Box::new(stream), ChannelBinding::TlsExporter(secret)))
}

fn tls_error(error: &Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

pub(super) fn export<D>(tls: &rustls::ConnectionCommon<D>) -> io::Result<[u8; 32]> {
    tls.export_keying_material([0; 32], ChannelBinding::TLS_LABEL, Some(&[]))
        .map_err(Error::other)
}

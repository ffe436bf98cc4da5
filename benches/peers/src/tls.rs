//! An in-memory TLS 1.3 handshake with rustls: mutual Ed25519 authentication, X25519 only, and no
//! session resumption.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{
    CryptoProvider, SupportedKxGroup, WebPkiSupportedAlgorithms,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, ServerConnection, SignatureScheme,
};

/// The rustls client and server configurations that the benchmark reuses for every TLS handshake.
pub(crate) struct Tls {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Tls {
    /// Configures a TLS client and server, each with a self-signed Ed25519 certificate that the
    /// other trusts. Each side verifies two signatures: the certificate's and the handshake's.
    pub(crate) fn with_certificates(
        provider: CryptoProvider,
        group: &'static dyn SupportedKxGroup,
    ) -> Self {
        let provider = with_one_group(provider, group);
        let key = key_pair();
        let parameters = rcgen::CertificateParams::new(["localhost".to_owned()])
            .expect("localhost is a valid DNS name");
        let certificate = parameters
            .self_signed(&key)
            .expect("an Ed25519 key can sign a certificate")
            .der()
            .clone();
        let mut roots = RootCertStore::empty();
        roots
            .add(certificate.clone())
            .expect("the certificate is valid");
        let roots = Arc::new(roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate.clone()], private_key(&key))
            .expect("the key matches the certificate");
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .with_client_cert_verifier(verifier.build().expect("the root store is not empty"))
            .with_single_cert(vec![certificate], private_key(&key))
            .expect("the key matches the certificate");
        Self::with_full_handshakes(client, server)
    }

    /// Configures a TLS client and server with pinned raw public keys (RFC 7250). Each side
    /// verifies one signature, as on an interbot link.
    pub(crate) fn with_raw_keys(
        provider: CryptoProvider,
        group: &'static dyn SupportedKxGroup,
    ) -> Self {
        let provider = with_one_group(provider, group);
        let loaded = provider
            .key_provider
            .load_private_key(private_key(&key_pair()))
            .expect("the provider supports Ed25519");
        let public = loaded
            .public_key()
            .expect("the provider exposes the public key")
            .into_owned();
        let certified_key = Arc::new(CertifiedKey::new(
            vec![CertificateDer::from(public.to_vec())],
            loaded,
        ));
        let pinned = Arc::new(PinnedKeyVerifier {
            key: public,
            algorithms: provider.signature_verification_algorithms,
        });
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(pinned.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                certified_key.clone(),
            )));
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .with_client_cert_verifier(pinned)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(
                certified_key,
            )));
        Self::with_full_handshakes(client, server)
    }

    /// Disables TLS session resumption on the client and the server, so that every measured
    /// handshake is a full one.
    fn with_full_handshakes(mut client: ClientConfig, mut server: ServerConfig) -> Self {
        client.resumption = Resumption::disabled();
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Self {
            client: Arc::new(client),
            server: Arc::new(server),
        }
    }

    /// Performs a full TLS handshake in memory, and returns the client's and the server's
    /// connection.
    pub(crate) fn handshake(&self) -> (ClientConnection, ServerConnection) {
        let name = ServerName::try_from("localhost").expect("localhost is a valid DNS name");
        let mut client =
            ClientConnection::new(self.client.clone(), name).expect("the configuration is valid");
        let mut server =
            ServerConnection::new(self.server.clone()).expect("the configuration is valid");
        let mut wire = Vec::with_capacity(4096);
        while client.is_handshaking() || server.is_handshaking() {
            transfer(&mut client, &mut server, &mut wire);
            transfer(&mut server, &mut client, &mut wire);
        }
        (client, server)
    }
}

fn with_one_group(
    provider: CryptoProvider,
    group: &'static dyn SupportedKxGroup,
) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![group],
        ..provider
    })
}

fn key_pair() -> rcgen::KeyPair {
    rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("the system RNG is available")
}

fn private_key(key: &rcgen::KeyPair) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(key.serialize_der().into())
}

/// Moves all pending TLS records from one connection to the other, using `wire` as a buffer.
pub(crate) fn transfer<A, B>(
    from: &mut impl std::ops::DerefMut<Target = rustls::ConnectionCommon<A>>,
    to: &mut impl std::ops::DerefMut<Target = rustls::ConnectionCommon<B>>,
    wire: &mut Vec<u8>,
) where
    A: rustls::SideData,
    B: rustls::SideData,
{
    wire.clear();
    while from.wants_write() {
        from.write_tls(wire).expect("writing to a Vec cannot fail");
    }
    let mut rest = &wire[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest)
            .expect("reading from a slice cannot fail");
        to.process_new_packets().expect("the TLS records are valid");
    }
}

/// A certificate verifier that accepts exactly one raw public key.
#[derive(Debug)]
struct PinnedKeyVerifier {
    key: SubjectPublicKeyInfoDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinnedKeyVerifier {
    fn check_key(&self, presented: &CertificateDer<'_>) -> Result<(), Error> {
        let same = presented.as_ref() == self.key.as_ref();
        if same {
            Ok(())
        } else {
            Err(Error::General(
                "the presented key is not the pinned key".into(),
            ))
        }
    }

    fn verify_signature(
        &self,
        message: &[u8],
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.key, dss, &self.algorithms)
    }
}

fn no_tls12() -> Result<HandshakeSignatureValid, Error> {
    Err(Error::General("TLS 1.3 only".into()))
}

impl ServerCertVerifier for PinnedKeyVerifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_key(presented)
            .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        no_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for PinnedKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_key(presented)
            .map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        no_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

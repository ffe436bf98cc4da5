//! Compares the handshake of a `Link` with a mutually authenticated TLS 1.3 handshake of rustls.
//!
//! Both use X25519, Ed25519 and AES-256-GCM, and run both sides in memory on one thread.

#[path = "../../support/pair.rs"]
mod pair;

use std::hint::black_box;
use std::net::Ipv4Addr;
use std::sync::Arc;

use interbot::crypto::CachingRustCrypto;
use interbot_host::AwsLcCrypto;
use interbot_testkit::timing::{Case, take_turns};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, ConnectionCommon, DigitallySignedStruct,
    DistinguishedName, Error, HandshakeKind, PeerIncompatible, ServerConfig, ServerConnection,
    SignatureScheme,
};

use self::pair::Pair;
use crate::{print_figure, print_ratio};

/// Runs the comparison and prints its results.
pub(crate) fn compare() -> crate::Result {
    let mut links = Pair::new(Arc::new(AwsLcCrypto::default()), true);
    let mut pure_links = Pair::new(Arc::new(CachingRustCrypto::default()), true);
    let tls = TlsPair::new()?;
    let rounds = take_turns(vec![
        Case::new("interbot", || {
            black_box(links.handshake());
        }),
        Case::new("rust_crypto", || {
            black_box(pure_links.handshake());
        }),
        Case::new("rustls", || tls.handshake().expect("the handshake failed")),
    ]);

    print_figure("handshake_us", rounds.micros("interbot"));
    print_figure("handshake_rust_crypto_us", rounds.micros("rust_crypto"));
    print_figure("handshake_rustls_us", rounds.micros("rustls"));
    print_ratio("handshake_vs_rustls", rounds.ratio("interbot", "rustls"));
    print_ratio(
        "handshake_rust_crypto_vs_rustls",
        rounds.ratio("rust_crypto", "rustls"),
    );
    Ok(())
}

/// A client and a server that know each other's raw public key (RFC 7250). Like two bots, they
/// validate no certificate chain, and issue no tickets.
struct TlsPair {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl TlsPair {
    fn new() -> crate::Result<Self> {
        let provider = Arc::new(CryptoProvider {
            // The default adds ML-KEM, which a link lacks.
            kx_groups: vec![aws_lc_rs::kx_group::X25519],
            cipher_suites: vec![aws_lc_rs::cipher_suite::TLS13_AES_256_GCM_SHA384],
            ..aws_lc_rs::default_provider()
        });
        let (client_key, client_pin) = generate_key(&provider)?;
        let (server_key, server_pin) = generate_key(&provider)?;

        let resolver = AlwaysResolvesClientRawPublicKeys::new(client_key);
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(server_pin)
            .with_client_cert_resolver(Arc::new(resolver));
        client.resumption = Resumption::disabled();

        let resolver = AlwaysResolvesServerRawPublicKeys::new(server_key);
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(client_pin)
            .with_cert_resolver(Arc::new(resolver));
        server.send_tls13_tickets = 0;

        Ok(Self {
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }

    fn handshake(&self) -> crate::Result {
        let mut client = ClientConnection::new(self.client.clone(), Ipv4Addr::LOCALHOST.into())?;
        let mut server = ServerConnection::new(self.server.clone())?;

        deliver(&mut client, &mut server)?;
        deliver(&mut server, &mut client)?;
        deliver(&mut client, &mut server)?;

        assert!(!client.is_handshaking() && !server.is_handshaking());
        assert_eq!(server.handshake_kind(), Some(HandshakeKind::Full));
        assert!(server.peer_certificates().is_some());
        Ok(())
    }
}

/// Passes one flight of the handshake, which fits into one read.
fn deliver<A, B>(from: &mut ConnectionCommon<A>, to: &mut ConnectionCommon<B>) -> crate::Result {
    let mut flight = Vec::new();
    from.write_tls(&mut flight)?;
    to.read_tls(&mut flight.as_slice())?;
    to.process_new_packets()?;
    Ok(())
}

/// Returns a new key, and the verifier for its peer.
fn generate_key(provider: &CryptoProvider) -> crate::Result<(Arc<CertifiedKey>, Arc<PinnedKey>)> {
    let generated = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
    let encoded = PrivateKeyDer::Pkcs8(generated.serialize_der().into());
    let private = provider.key_provider.load_private_key(encoded)?;
    let public = private.public_key().ok_or("no public key")?.to_vec();

    let key = CertifiedKey::new(vec![public.clone().into()], private);
    let pin = PinnedKey {
        public,
        algorithms: provider.signature_verification_algorithms,
    };
    Ok((Arc::new(key), Arc::new(pin)))
}

/// A verifier that accepts one public key.
#[derive(Debug)]
struct PinnedKey {
    public: Vec<u8>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinnedKey {
    fn verify_key(&self, key: &[u8]) -> Result<(), Error> {
        if key != self.public {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(())
    }
}

/// The methods that both of rustls's verifier traits have.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _key: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = key.as_ref().into();
            verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for PinnedKey {
    signature_methods!();

    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_key(key)?;
        Ok(ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for PinnedKey {
    signature_methods!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_key(key)?;
        Ok(ClientCertVerified::assertion())
    }
}

//! Verifies a relay's certificate against the pin in its address.

use std::sync::{Arc, LazyLock};

use iroh_relay::tls::CaTlsConfig;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerIncompatible, SignatureScheme};

use crate::address::RelayPin;

/// The system's root certificates. The variables `SSL_CERT_FILE` and `SSL_CERT_DIR` replace them.
static SYSTEM_ROOTS: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// Returns the trust anchors for a relay: its pin or, if it has none, Mozilla's and the system's
/// root certificates.
pub(crate) fn trust_anchors(pin: Option<RelayPin>) -> CaTlsConfig {
    let Some(pin) = pin else {
        return CaTlsConfig::embedded().with_extra_roots(SYSTEM_ROOTS.iter().cloned());
    };
    CaTlsConfig::custom_server_cert_verifier(Arc::new(move |provider| {
        let algorithms = provider.signature_verification_algorithms;
        Ok(Arc::new(PinVerifier { pin, algorithms }) as Arc<dyn ServerCertVerifier>)
    }))
}

/// Accepts any certificate for the pinned key that names the pinned operator, whatever its dates.
///
/// The handshake's signature covers the certificate, so only the key's holder can choose the name.
#[derive(Debug)]
struct PinVerifier {
    pin: RelayPin,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let names_operator = ServerName::try_from(self.pin.certificate_name())
            .is_ok_and(|name| verify_server_name(&certificate, &name).is_ok());
        if names_operator && self.pin.matches_key(&certificate.subject_public_key_info()) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

//! The certificates of `wss://`, which are verified like those of any HTTPS server.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use interbot::api::{Error, ErrorKind};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::tls::crypto_provider;

/// Returns a configuration that trusts Mozilla's root certificates and the system's. The variables
/// `SSL_CERT_FILE` and `SSL_CERT_DIR` replace the latter. Blocks.
pub(super) fn client_config() -> io::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::from_iter(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let mut config = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    // Resumption would let the server correlate connections that came through different circuits.
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}

/// The PEM files with the certificate chain and the private key of a listener.
#[derive(Clone, Debug)]
pub(crate) struct CertificateFiles {
    pub(crate) chain: PathBuf,
    pub(crate) key: PathBuf,
}

impl CertificateFiles {
    /// Reads and checks the files. Blocks.
    fn load(&self) -> Result<Arc<ServerConfig>, Error> {
        fn invalid(file: &Path, problem: &str, cause: impl Display) -> Error {
            let message = format!("{}: {problem}: {cause}", file.display());
            Error::new(ErrorKind::InvalidArgument, message).with_hint(
                "give a certificate chain and its private key as PEM files that the bot may read",
            )
        }
        let read = |file| fs::read(file).map_err(|error| invalid(file, "cannot read it", error));
        let chain = CertificateDer::pem_slice_iter(&read(&self.chain)?)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| invalid(&self.chain, "no certificate", error))?;
        let key = PrivateKeyDer::from_pem_slice(&zeroize::Zeroizing::new(read(&self.key)?))
            .map_err(|error| invalid(&self.key, "no private key", error))?;
        ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map(Arc::new)
            .map_err(|error| invalid(&self.chain, "no certificate that matches the key", error))
    }
}

/// A listener's certificate, which follows renewals of its files.
#[derive(Debug)]
pub(crate) struct ServerCertificate {
    files: CertificateFiles,
    /// The latest valid contents of the files.
    latest: Mutex<Arc<ServerConfig>>,
}

impl ServerCertificate {
    /// Reads the files for the first time. Blocks.
    pub(crate) fn open(files: CertificateFiles) -> Result<Self, Error> {
        let latest = Mutex::new(files.load()?);
        Ok(Self { files, latest })
    }

    /// Reads the files again. If they are invalid, as in the middle of a renewal, it returns their
    /// previous contents. Blocks.
    pub(super) fn reload(&self) -> Arc<ServerConfig> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(config) = self.files.load() {
            *latest = config;
        }
        latest.clone()
    }
}

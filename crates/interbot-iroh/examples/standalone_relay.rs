//! Runs iroh's own relay server, which belongs to no community and serves every client.
//!
//! Usage: `standalone_relay IP:PORT CERTIFICATE.pem KEY.pem`. It also uses the UDP port 7842. Bots
//! name it as `iroh://NAME:PORT`, where `NAME` is the DNS name in the certificate.
//!
//! The tests use it in place of the public relays. It has no limits, so for a real server prefer a
//! member's relay, or the program `iroh-relay`.

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};

use iroh_relay::defaults::DEFAULT_RELAY_QUIC_PORT;
use iroh_relay::server::{CertConfig, QuicConfig, RelayConfig, Server, ServerConfig, TlsConfig};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [address, chain, key] = arguments.as_slice() else {
        return Err("usage: standalone_relay IP:PORT CERTIFICATE.pem KEY.pem".into());
    };
    let address: SocketAddr = address.parse()?;

    // The parser's errors can quote the private key, which may be in both files.
    let chain = CertificateDer::pem_slice_iter(&std::fs::read(chain)?)
        .collect::<Result<_, _>>()
        .map_err(|_| format!("{chain}: malformed PEM"))?;
    let key = PrivateKeyDer::from_pem_slice(&std::fs::read(key)?)
        .map_err(|_| format!("{key}: no private key in PEM format"))?;
    let server_config =
        rustls::ServerConfig::builder_with_provider(iroh_relay::tls::default_provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;

    // The server always has a port for plain HTTP, which bots do not use.
    let mut relay = RelayConfig::new((Ipv4Addr::LOCALHOST, 0));
    relay.tls = Some(TlsConfig::new(
        address,
        CertConfig::Manual { server_config },
    ));
    let mut config = ServerConfig::default();
    config.relay = Some(relay);
    config.quic = Some(QuicConfig::new((address.ip(), DEFAULT_RELAY_QUIC_PORT)));
    let mut server = Server::spawn(config).await?;
    println!("listening on {address}");
    Ok(server.join().await??)
}

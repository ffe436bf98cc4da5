//! The key exchange of TLS with aws-lc-rs.

use std::sync::Arc;
use std::time::Duration;

use interbot_host::TlsConfig;
use interbot_host::rustls::crypto::aws_lc_rs::{self, kx_group};
use interbot_host::rustls::pki_types::PrivateKeyDer;
use interbot_host::rustls::{ClientConnection, HandshakeKind, NamedGroup, ServerConfig};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::support::*;

#[tokio::test]
async fn bot_negotiates_a_hybrid_key_exchange_from_a_first_flight_in_two_packets() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    let url = address(&ann).await;
    let config = TlsConfig::generate().unwrap().client();
    let mut client = ClientConnection::new(config, TlsConfig::server_name(&url)).unwrap();
    let mut hello = Vec::new();
    client.write_tls(&mut hello).unwrap();

    let mut stream = TcpStream::connect(&url["tcp://".len()..]).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let (first, second) = hello.split_at(hello.len() / 2);
    stream.write_all(first).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    stream.write_all(second).await.unwrap();

    let mut stream = stream.into_std().unwrap();
    stream.set_nonblocking(false).unwrap();
    let client = tokio::task::spawn_blocking(move || {
        client.complete_io(&mut stream).unwrap();
        client
    });
    let client = soon(client).await.unwrap();
    let group = client.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), NamedGroup::X25519MLKEM768);
    assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
}

#[tokio::test]
async fn client_falls_back_to_a_group_of_ring() {
    let mut provider = aws_lc_rs::default_provider();
    provider.kx_groups = vec![kx_group::SECP384R1];
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    let server = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certified.cert.der().clone()], key)
        .unwrap();

    let (near, far) = tokio::io::duplex(1 << 16);
    let connector = TlsConnector::from(TlsConfig::generate().unwrap().client());
    let (client, _server) = tokio::try_join!(
        connector.connect("localhost".try_into().unwrap(), near),
        TlsAcceptor::from(Arc::new(server)).accept(far),
    )
    .unwrap();
    let group = client.get_ref().1.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), NamedGroup::secp384r1);
}

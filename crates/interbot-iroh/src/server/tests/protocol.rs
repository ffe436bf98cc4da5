//! Clients that deviate from the relay protocol.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::{SinkExt, StreamExt};
use iroh::SecretKey;
use iroh_relay::MAX_PACKET_SIZE;
use iroh_relay::http::CLIENT_AUTH_HEADER;
use iroh_relay::protos::common::FrameType;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{WebSocketStream, client_async};

use super::*;

/// Opens a TLS connection to `relay`, which must be on this computer.
async fn connect_tls(relay: &RelayAddress) -> TlsStream<TcpStream> {
    let tls = crate::tls::trust_anchors(relay.pin);
    let tls = tls.client_config(iroh_relay::tls::default_provider());
    let connector = tokio_rustls::TlsConnector::from(Arc::new(tls.unwrap()));
    let stream = TcpStream::connect(("127.0.0.1", relay.port)).await.unwrap();
    connector
        .connect("localhost".try_into().unwrap(), stream)
        .await
        .unwrap()
}

/// Returns the header that proves possession of `key` on `stream`.
fn proof(key: &SecretKey, stream: &TlsStream<TcpStream>) -> String {
    let (public, tls) = (*key.public().as_bytes(), stream.get_ref().1);
    let secret = tls.export_keying_material([0; 32], b"iroh-relay handshake v1", Some(&public));
    let secret = secret.unwrap();
    let signature = key.sign(&secret[..16]).to_bytes();
    URL_SAFE_NO_PAD.encode([&public[..], &[64], &signature, &secret[16..]].concat())
}

struct RawClient(WebSocketStream<TlsStream<TcpStream>>);

impl RawClient {
    async fn upgrade(stream: TlsStream<TcpStream>, proof: Option<String>) -> Self {
        let mut request = "wss://localhost/relay".into_client_request().unwrap();
        let headers = request.headers_mut();
        headers.insert("sec-websocket-protocol", "iroh-relay-v2".parse().unwrap());
        headers.extend(proof.map(|proof| (CLIENT_AUTH_HEADER, proof.parse().unwrap())));
        Self(client_async(request, stream).await.unwrap().0)
    }

    async fn log_in(relay: &RelayAddress, key: &SecretKey) -> Self {
        let stream = connect_tls(relay).await;
        let proof = proof(key, &stream);
        let mut client = Self::upgrade(stream, Some(proof)).await;
        assert_eq!(
            client.receive().await.unwrap(),
            [FrameType::ServerConfirmsAuth as u8]
        );
        client
    }

    /// Sends one frame. Errors are ignored, because the relay may disconnect in the middle of it.
    async fn send(&mut self, parts: &[&[u8]]) {
        let _ = self.0.send(parts.concat().into()).await;
    }

    /// Returns the next frame, or `None` if the relay has disconnected.
    async fn receive(&mut self) -> Option<Vec<u8>> {
        let message = timeout(DEADLINE, self.0.next()).await.unwrap()?.ok()?;
        Some(message.into_data().into())
    }
}

/// Admits the learner `name`, stops it, and returns its key.
async fn member_key(bots: &Bots, name: &str, inviter: &Bot) -> SecretKey {
    let bot = bots.learner(name, IrohConfig::new(), inviter).await;
    bot.stop().await.unwrap();
    SecretKey::from_bytes(bots.identity(name).seed())
}

#[tokio::test]
async fn authentication_that_another_relay_could_forward_is_refused() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let key = member_key(&bots, "bob", &ann).await;
    let for_another_connection = proof(&key, &connect_tls(&relay).await);
    for proof in [None, Some(for_another_connection)] {
        let mut client = RawClient::upgrade(connect_tls(&relay).await, proof).await;
        let challenge = client.receive().await.unwrap();
        let context = "iroh-relay handshake v1 challenge signature";
        let signature = key
            .sign(&blake3::derive_key(context, &challenge[1..]))
            .to_bytes();
        let frame_type = [FrameType::ClientAuth as u8];
        client
            .send(&[&frame_type, key.public().as_bytes(), &[64], &signature])
            .await;
        let response = client.receive().await.unwrap();
        assert_eq!(response[0], FrameType::ServerDeniesAuth as u8);
        assert!(response.ends_with(b"not bound to this TLS connection"));
    }
}

#[tokio::test]
async fn datagram_that_cannot_be_forwarded_disconnects_only_its_sender() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let attacker = member_key(&bots, "bob", &ann).await;
    let victim = member_key(&bots, "cleo", &ann).await;
    let (to, mut recipient) = (victim.public(), RawClient::log_in(&relay, &victim).await);
    let longest = vec![7; MAX_PACKET_SIZE - 33];
    let too_long = [&longest[..], &[7]].concat();
    let frames: [(&[u8], &[u8]); 6] = [
        (&[4], &[0]),
        (&[5], &[0, 0, 0]),
        (&[5], &[0, 0, 1]),
        (&[0x40, 4], &[0]),
        (&[4], &too_long),
        (&[5], &too_long),
    ];
    for (frame_type, rest) in frames {
        let mut sender = RawClient::log_in(&relay, &attacker).await;
        sender.send(&[frame_type, to.as_bytes(), rest]).await;
        // The founder may be dialling both keys. An idle client is disconnected only after a ping.
        while let Some(frame) = sender.receive().await {
            assert_ne!(frame[0], FrameType::Ping as u8);
        }
    }

    let mut sender = RawClient::log_in(&relay, &attacker).await;
    sender.send(&[&[4], to.as_bytes(), &longest]).await;
    while recipient.receive().await.unwrap().len() < MAX_PACKET_SIZE {}
}

#[tokio::test]
async fn flood_evicts_a_client_that_upgrades_but_does_not_authenticate() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let mut client = RawClient::upgrade(connect_tls(&relay).await, None).await;
    assert_eq!(
        client.receive().await.unwrap()[0],
        FrameType::ServerChallenge as u8
    );

    let mut flood = Vec::new();
    for _ in 0..260 {
        flood.push(TcpStream::connect(("127.0.0.1", relay.port)).await.unwrap());
    }
    assert_eq!(client.receive().await, None);
    bots.learner("bob", IrohConfig::new(), &ann).await;
}

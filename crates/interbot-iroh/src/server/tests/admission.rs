//! Whom the relay serves.

use futures_util::StreamExt;
use interbot::Invitation;
use iroh::SecretKey;
use iroh_relay::client::Client;
use iroh_relay::protos::relay::RelayToClientMsg;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::client::RelayClient;
use crate::protocol::Referral;
use crate::resolver::Scope;

/// Connects to `relay` with `key` and, if one is given, with an invitation.
async fn connect(
    relay: &RelayAddress,
    key: &SecretKey,
    invitation: Option<&str>,
) -> Result<Client, String> {
    let mut client = RelayClient::new(relay.clone(), Scope::Trusted);
    let invitation = invitation.map(|text| text.parse::<Invitation>().unwrap());
    client.referral = invitation.map(|invitation| Referral {
        inviter: invitation.inviter(),
        credential: invitation.token().hash().0,
    });
    client.connect(key).await.map_err(|error| error.to_string())
}

/// Checks that `relay` refuses a new key for `reason`. A busy computer can cause other errors.
async fn assert_refuses(relay: &RelayAddress, invitation: Option<&str>, reason: &str) {
    eventually(async || {
        let result = connect(relay, &SecretKey::generate(), invitation).await;
        let error = result.expect_err("the relay admits the key");
        error.contains(reason).then_some(())
    })
    .await;
}

#[tokio::test]
async fn relay_refuses_non_members_and_expired_or_used_invitations() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    assert_refuses(&relay, None, "not a member").await;
    crate::check_relay(&relay).await.unwrap();

    let used = invite(&ann, None).await;
    let bob = ready(bots.builder("bob", IrohConfig::new()).join(&used)).await;
    assert_refuses(&relay, Some(&used), "already used").await;
    let mut applicants = Vec::new();
    for inviter in [&ann, &bob] {
        let expired = invite(inviter, Some(1)).await;
        sleep(Duration::from_millis(10)).await;
        assert_refuses(&relay, Some(&expired), "expired").await;

        let (valid, key) = (invite(inviter, None).await, SecretKey::generate());
        applicants.push(eventually(async || connect(&relay, &key, Some(&valid)).await.ok()).await);
        assert_refuses(&relay, Some(&valid), "already used").await;
    }

    let foreign = ready(bots.builder("cleo", serving(0)).create()).await;
    assert_refuses(&relay, Some(&invite(&foreign, None).await), "expired").await;
}

#[tokio::test]
async fn applicant_with_a_used_invitation_is_told_the_relay_and_the_reason() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let used = invite(&ann, None).await;
    let _bob = ready(bots.builder("bob", IrohConfig::new()).join(&used)).await;
    let cleo = bots.builder("cleo", IrohConfig::new()).join(&used);
    let cleo = cleo.start().await.unwrap();
    let message = eventually(async || {
        let progress = cleo.status().await.unwrap().joining?;
        Some(progress.message).filter(|message| message.contains("already used"))
    });
    assert!(message.await.contains(&relay.to_string()));
}

#[tokio::test]
async fn removed_member_is_disconnected_and_refused() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let bob = bots.learner("bob", IrohConfig::new(), &ann).await;
    bob.stop().await.unwrap();
    let key = SecretKey::from_bytes(bots.identity("bob").seed());
    let mut client = connect(&relay, &key, None).await.unwrap();

    let removal = api::ProposedChange::Remove {
        member: "bob".into(),
        cutoff_at: None,
    };
    ann.propose(removal, "").await.unwrap();
    // The relay also disconnects a client that ignores its ping, but only after sending one.
    while let Some(Ok(message)) = timeout(DEADLINE, client.next()).await.unwrap() {
        assert!(!matches!(message, RelayToClientMsg::Ping(_)));
    }
    let error = connect(&relay, &key, None).await.unwrap_err();
    assert!(error.contains("not a member"), "{error}");
}

#[tokio::test]
async fn flood_evicts_a_client_that_upgrades_but_does_not_authenticate() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let dial = async || TcpStream::connect(("127.0.0.1", relay.port)).await.unwrap();
    let tls = crate::tls::trust_anchors(relay.pin);
    let tls = tls.client_config(iroh_relay::tls::default_provider());
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls.unwrap()));
    let handshake = connector.connect("localhost".try_into().unwrap(), dial().await);
    let mut stream = handshake.await.unwrap();
    let request = "GET /relay HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Protocol: iroh-relay-v2\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 101");

    let mut flood = Vec::new();
    for _ in 0..260 {
        flood.push(dial().await);
    }
    let closed = timeout(DEADLINE, stream.read_to_end(&mut Vec::new())).await;
    closed.expect("the connection stays open").unwrap_err();
    bots.learner("bob", IrohConfig::new(), &ann).await;
}

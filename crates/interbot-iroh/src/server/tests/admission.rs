//! Whom the relay serves.

use futures_util::{SinkExt, StreamExt};
use interbot::Invitation;
use iroh::SecretKey;
use iroh_relay::client::Client;
use iroh_relay::protos::relay::{ClientToRelayMsg, RelayToClientMsg};

use super::*;
use crate::client::RelayClient;
use crate::protocol::Referral;
use crate::resolver::Scope;

/// Returns the referral that the holder of `invitation` presents to `relay`.
fn referral(invitation: &str, relay: &RelayAddress) -> Option<Referral> {
    let invitation: Invitation = invitation.parse().unwrap();
    Some(Referral::new(
        invitation.inviter(),
        &invitation.token().hash().0,
        &relay.pin?,
    ))
}

async fn connect(
    relay: &RelayAddress,
    key: &SecretKey,
    referral: Option<Referral>,
) -> Result<Client, String> {
    let mut client = RelayClient::new(relay.clone(), Scope::Trusted);
    client.referral = referral;
    let resolver = client.resolve().await.unwrap();
    let connected = client.connect(key, resolver).await;
    connected.map_err(|error| error.to_string())
}

/// Checks that `relay` refuses a new key for `reason`. A busy computer can cause other errors.
async fn assert_refuses(relay: &RelayAddress, referral: Option<Referral>, reason: &str) {
    eventually(async || {
        let result = connect(relay, &SecretKey::generate(), referral).await;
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
    assert_refuses(&relay, referral(&used, &relay), "already used").await;
    let mut applicants = Vec::new();
    for inviter in [&ann, &bob] {
        let expired = invite(inviter, Some(1)).await;
        sleep(Duration::from_millis(10)).await;
        assert_refuses(&relay, referral(&expired, &relay), "expired").await;

        let (valid, key) = (
            referral(&invite(inviter, None).await, &relay),
            SecretKey::generate(),
        );
        applicants.push(eventually(async || connect(&relay, &key, valid).await.ok()).await);
        assert_refuses(&relay, valid, "another bot is connected").await;
    }

    let foreign = ready(bots.builder("cleo", serving(0)).create()).await;
    assert_refuses(
        &relay,
        referral(&invite(&foreign, None).await, &relay),
        "expired",
    )
    .await;
}

#[tokio::test]
async fn referral_that_one_relay_has_seen_is_refused_by_another() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let bob = bots.learner("bob", serving(0), &ann).await;
    let other = relays(&bob).await.remove(0);
    for inviter in [&ann, &bob] {
        let (invitation, key) = (invite(inviter, None).await, SecretKey::generate());
        assert_refuses(&relay, referral(&invitation, &other), "expired").await;
        let referral = referral(&invitation, &relay);
        eventually(async || connect(&relay, &key, referral).await.ok()).await;
    }
}

#[tokio::test]
#[ignore = "takes a minute"]
async fn applicant_is_disconnected_while_its_inviter_stays_offline() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let bob = bots.learner("bob", IrohConfig::new(), &ann).await;
    let (referral, key) = (
        referral(&invite(&bob, None).await, &relay),
        SecretKey::generate(),
    );
    let mut client = eventually(async || connect(&relay, &key, referral).await.ok()).await;
    let admitted_at = tokio::time::Instant::now();
    bob.stop().await.unwrap();
    while let Some(Ok(message)) = client.next().await {
        assert!(admitted_at.elapsed() < 2 * DEADLINE, "still connected");
        if let RelayToClientMsg::Ping(data) = message {
            let _ = client.send(ClientToRelayMsg::Pong(data)).await;
        }
    }
    assert!(admitted_at.elapsed() > Duration::from_secs(45));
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

    let removal = api::ProposedChange::remove("bob", None);
    ann.propose(removal, "").await.unwrap();
    // The relay also disconnects a client that ignores its ping, but only after sending one.
    while let Some(Ok(message)) = timeout(DEADLINE, client.next()).await.unwrap() {
        assert!(!matches!(message, RelayToClientMsg::Ping(_)));
    }
    let error = connect(&relay, &key, None).await.unwrap_err();
    assert!(error.contains("not a member"), "{error}");
}

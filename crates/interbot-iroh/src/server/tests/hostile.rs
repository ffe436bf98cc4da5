//! Relays and members that deviate.

use std::io;
use std::sync::Arc;

use iroh::SecretKey;
use iroh_relay::server::AllowAll;
use tokio::net::TcpListener;

use super::*;
use crate::address::RelayPin;
use crate::server::{HttpsService, serve, tls_config};

/// A relay that admits every client and answers pings, but forwards nothing.
struct DroppingRelay;

impl DroppingRelay {
    /// Starts the relay, and returns an address that attributes it to `operator`.
    async fn start(operator: &Identity) -> RelayAddress {
        let (tls, public_key) = tls_config(&SecretKey::from_bytes(operator.seed())).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = RelayAddress {
            host: "127.0.0.1".into(),
            port: listener.local_addr().unwrap().port(),
            pin: Some(RelayPin::new(&public_key, &operator.id())),
        };
        // Each client has a service to itself.
        let tls = Arc::new(tls);
        let service =
            move || HttpsService::new(tls.clone(), Arc::new(AllowAll), Default::default());
        tokio::spawn(async move { serve(|| service().accept(&listener)).await });
        address
    }
}

#[tokio::test]
async fn relay_that_drops_packets_is_bypassed() {
    let bots = Bots::new();
    let (ann, honest) = bots.founder().await;
    let invitation = invite(&ann, None).await;
    let dropping = DroppingRelay::start(&Identity::from_seed([1; 32])).await;
    let config = IrohConfig::new().relay(dropping.clone());
    let bob = ready(bots.builder("bob", config.clone()).join(invitation)).await;
    let cleo = bots.learner("cleo", config, &ann).await;
    for bot in [&bob, &cleo] {
        assert_eq!(relays(bot).await, [dropping.clone(), honest.clone()]);
    }
    link(&bob, &cleo, |_| true).await;
    ann.stop().await.unwrap();
    assert_replicates(&bob, &cleo, "tea").await;
}

#[tokio::test]
async fn relay_with_another_certificate_is_reported_and_not_used() {
    let bots = Bots::new();
    let (ann, genuine) = bots.founder().await;
    let impostor = RelayAddress {
        pin: genuine.pin,
        ..DroppingRelay::start(&Identity::from_seed([1; 32])).await
    };
    let error = crate::check_relay(&impostor).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");

    let bob = bots.builder("bob", IrohConfig::new().relay(impostor.clone()));
    let bob = bob.join(invite(&ann, None).await).start().await.unwrap();
    assert!(warning(&bob, &impostor).await.contains("certificate"));
    bob.ready_within(DEADLINE).await.unwrap();
    eventually(async || (relays(&bob).await == [genuine.clone()]).then_some(())).await;
}

#[tokio::test]
async fn relay_of_a_member_at_a_local_or_private_address_is_never_contacted() {
    let victim = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    victim.set_nonblocking(true).unwrap();
    let port = victim.local_addr().unwrap().port();
    for host in ["127.0.0.1", "localhost", "192.168.1.1", "169.254.169.254"] {
        let bots = Bots::new();
        let ann = bots.with_tcp("ann", IrohConfig::new());
        let ann = ready(ann.listen("127.0.0.1:0").create()).await;
        let bob = bots.with_tcp("bob", serving(0).advertise_relay(host, port));
        let bob = bob.join(invite(&ann, None).await).start().await.unwrap();
        let message = warning(&ann, &relays(&bob).await[0]).await;
        assert!(message.contains("local or private"), "{message}");
        assert_eq!(relays(&ann).await, []);
        for bot in [bob, ann] {
            bot.stop().await.unwrap();
        }
    }
    assert_eq!(
        victim.accept().unwrap_err().kind(),
        io::ErrorKind::WouldBlock
    );
}

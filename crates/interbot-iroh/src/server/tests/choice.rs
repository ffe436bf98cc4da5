//! Which relays a bot uses, leaves and reports on.

use iroh::SecretKey;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::address::RelayPin;
use crate::client::RelayClient;
use crate::protocol::Purpose;
use crate::resolver::Scope;
use crate::server::tls_config;

#[tokio::test]
async fn relay_under_a_pin_with_another_operator_is_refused() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    ann.stop().await.unwrap();
    let (_, key) = tls_config(&SecretKey::from_bytes(bots.identity("ann").seed())).unwrap();
    let _ann = ready(bots.builder("ann", serving(relay.port))).await;
    assert_eq!(relay.pin, Some(RelayPin::new(&key, &ann.id())));
    crate::check_relay(&relay).await.unwrap();

    let pin = Some(RelayPin::new(&key, &Identity::from_seed([1; 32]).id()));
    let error = crate::check_relay(&RelayAddress { pin, ..relay }).await;
    assert!(error.unwrap_err().to_string().contains("certificate"));
}

#[tokio::test]
async fn bot_leaves_a_removed_operators_relay_despite_new_connections() {
    let bots = Bots::new();
    let (ann, own) = bots.founder().await;
    let bob = bots.learner("bob", serving(0), &ann).await;
    let relay = relays(&bob).await.remove(0);
    eventually(async || relays(&ann).await.contains(&relay).then_some(())).await;
    bob.stop().await.unwrap();

    // The same relay, in a bot that never learns of the removal.
    let (identity, storage) = (
        bots.identity("bob"),
        interbot_host::MemoryStorage::default(),
    );
    let members = [ann.id(), identity.id(), Identity::from_seed([1; 32]).id()];
    let rogue = Builder::with_storage(identity, storage).fixed_members("rogue", members);
    let port = relay.port;
    let rogue = rogue.transport(move |identity| serving(port).open(identity));
    let _rogue = rogue.start().await.unwrap();
    let client = RelayClient::new(relay, Scope::Trusted);
    let key = SecretKey::from_bytes(&[1; 32]);
    let resolver = client.resolve().await.unwrap();
    let endpoint = client.bind(&key, resolver).await.unwrap();
    let id = iroh::EndpointId::from_bytes(ann.id().as_bytes()).unwrap();
    let connect = async || {
        let address = iroh::EndpointAddr::new(id).with_relay_url(client.url().unwrap());
        let alpn = Purpose::Link.alpn(&id);
        let attempt = timeout(Duration::from_secs(3), endpoint.connect(address, &alpn));
        attempt.await.ok()?.ok()
    };
    let mut held = vec![eventually(connect).await];

    let removal = api::ProposedChange::remove("bob", None);
    ann.propose(removal, "").await.unwrap();
    eventually(async || (relays(&ann).await == [own.clone()]).then_some(())).await;
    // An idle session that is still allowed would be kept for a minute.
    let left = async {
        while let Some(connection) = connect().await {
            held.push(connection);
            sleep(Duration::from_millis(500)).await;
        }
    };
    timeout(Duration::from_secs(45), left).await.unwrap();
}

#[tokio::test]
async fn bot_withdraws_its_only_address_if_that_relay_is_down() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    ann.stop().await.unwrap();
    let bob = ready(bots.builder("bob", IrohConfig::new().relay(relay)).create()).await;
    eventually(async || relays(&bob).await.is_empty().then_some(())).await;
}

#[tokio::test]
async fn bot_that_only_dials_contacts_no_relay_but_its_inviters() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let home = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    home.set_nonblocking(true).unwrap();
    let configured = RelayAddress {
        port: home.local_addr().unwrap().port(),
        pin: Some(RelayPin::new(b"key", &Identity::from_seed([1; 32]).id())),
        ..relay
    };
    let config = IrohConfig::new().relay(configured).dial_only();
    let bob = bots.learner("bob", config, &ann).await;
    assert_replicates(&ann, &bob, "tea").await;
    assert_eq!(relays(&bob).await, []);
    home.accept().unwrap_err();
}

#[tokio::test]
async fn monitor_reports_a_refusal_and_a_blocked_udp_port() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let foreign = ready(bots.builder("cleo", serving(0)).create()).await;
    let refusing = relays(&foreign).await.remove(0);
    let forwarder = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, target) = (forwarder.local_addr().unwrap().port(), relay.port);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = forwarder.accept().await {
            let mut server = TcpStream::connect(("127.0.0.1", target)).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    bots.learner("bob", IrohConfig::new(), &ann)
        .await
        .stop()
        .await
        .unwrap();

    let config = serving(0)
        .relay(refusing)
        .relay(RelayAddress { port, ..relay });
    let (sender, monitor) = tokio::sync::oneshot::channel();
    let bob = Builder::new(bots.0.path().join("bob")).transport(|identity| {
        let transport = config.open(identity);
        async { (transport.await).inspect(|it| drop(sender.send(it.monitor()))) }
    });
    let (_bob, monitor) = (bob.start().await.unwrap(), monitor.await.unwrap());
    let [own, refusing, tcp_only] = eventually(async || {
        let reports: [_; 3] = monitor.check().await.try_into().ok()?;
        let is_refused = reports[1].error.as_ref()?.contains("not a member");
        (is_refused && reports[2].error.is_none()).then_some(reports)
    })
    .await;
    assert_eq!(
        (own.is_own, own.error, own.blocked_udp_port),
        (true, None, None)
    );
    assert_eq!((refusing.is_own, refusing.blocked_udp_port), (false, None));
    assert_eq!(tcp_only.blocked_udp_port, Some(port));
}

//! Joining, direct paths, restarts and failover.

use super::*;

#[tokio::test]
async fn member_behind_the_relay_invites_and_its_direct_link_outlives_the_relay() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let bob = bots.learner("bob", IrohConfig::new(), &ann).await;
    assert_eq!(relays(&bob).await, [relay]);

    let cleo = bots.builder("cleo", IrohConfig::new());
    let cleo = cleo.join(invite(&bob, None).await).start().await.unwrap();
    let requests = async || ann.request(api::ListJoinRequests::new()).await.ok()?.pop();
    let admission = api::ProposedChange::admit(
        eventually(requests).await.applicant.id,
        Some(api::MemberRole::Learner),
        "",
    );
    ann.propose(admission, "").await.unwrap();
    cleo.ready_within(DEADLINE).await.unwrap();

    let direct = link(&cleo, &bob, |link| !link.is_relayed).await;
    assert_eq!(direct.transport.as_deref(), Some("iroh"));
    ann.stop().await.unwrap();
    assert_replicates(&bob, &cleo, "tea").await;
    assert_eq!(
        link(&cleo, &bob, |_| true).await.challenge,
        direct.challenge
    );
}

#[tokio::test]
async fn restarted_relay_keeps_its_address_and_members_return() {
    let bots = Bots::new();
    let (ann, relay) = bots.founder().await;
    let bob = bots.learner("bob", IrohConfig::new(), &ann).await;
    for bot in [bob, ann] {
        bot.stop().await.unwrap();
    }

    let bob = bots
        .with_tcp("bob", IrohConfig::new())
        .listen("127.0.0.1:0");
    let bob = bob.start().await.unwrap();
    assert!(warning(&bob, &relay).await.contains("cannot connect"));
    eventually(async || relays(&bob).await.is_empty().then_some(())).await;
    let ann = ready(bots.builder("ann", serving(relay.port))).await;
    assert_eq!(relays(&ann).await, std::slice::from_ref(&relay));
    assert_replicates(&ann, &bob, "tea").await;
    eventually(async || relays(&bob).await.contains(&relay).then_some(())).await;
}

#[tokio::test]
async fn members_learn_of_a_second_relay_and_use_it_after_a_restart() {
    let bots = Bots::new();
    let (ann, first) = bots.founder().await;
    let bob = bots.learner("bob", IrohConfig::new(), &ann).await;
    let cleo = bots.learner("cleo", serving(0), &ann).await;
    let second = relays(&cleo).await.remove(0);
    let both = [first, second.clone()];
    eventually(async || (relays(&bob).await == both).then_some(())).await;

    for bot in [ann, bob] {
        bot.stop().await.unwrap();
    }
    let bob = ready(bots.builder("bob", IrohConfig::new())).await;
    assert_replicates(&cleo, &bob, "tea").await;
    eventually(async || (relays(&bob).await == both[1..]).then_some(())).await;
}

#[tokio::test]
async fn operator_that_lost_its_state_rejoins_through_its_own_relay() {
    let bots = Bots::new();
    let (ann, _) = bots.founder().await;
    let bob = bots.learner("bob", serving(0), &ann).await;
    let relay = relays(&bob).await.remove(0);
    eventually(async || relays(&ann).await.contains(&relay).then_some(())).await;
    ann.stop().await.unwrap();
    // From now on, the only relay is that of bob.
    let ann = ready(bots.builder("ann", IrohConfig::new().relay(relay.clone()))).await;
    let role = api::InvitedRole::Rejoin;
    let request = api::Invite::new().with_role(role);
    let invitation = ann.request(request).await.unwrap();
    assert_eq!(invitation.addresses, [relay.to_string()]);
    bob.stop().await.unwrap();

    let storage = interbot_host::MemoryStorage::default();
    let bob = Builder::with_storage(bots.identity("bob"), storage).join(invitation);
    let bob = ready(bob.transport(move |identity| serving(relay.port).open(identity))).await;
    assert_replicates(&ann, &bob, "tea").await;
}

#[tokio::test]
async fn relay_on_the_ipv6_wildcard_also_has_ipv4() {
    let any = SocketAddr::from((std::net::Ipv6Addr::UNSPECIFIED, 0));
    let result = crate::server::bind_sockets(any);
    // A computer without IPv6 must fail as any other program does.
    assert_eq!(result.is_ok(), std::net::UdpSocket::bind(any).is_ok());
    if let Ok((tcp, udp)) = result {
        let address = ("127.0.0.1", tcp.local_addr().unwrap().port());
        std::net::TcpStream::connect(address).unwrap();
        assert!(!socket2::SockRef::from(&udp).only_v6().unwrap());
    }
}

#[tokio::test]
async fn relay_on_a_taken_port_fails_the_start_and_names_the_port() {
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let (bots, address) = (Bots::new(), taken.local_addr().unwrap());
    let builder = bots.builder("ann", serving(address.port())).create();
    let error = builder.start().await.unwrap_err();
    assert!(error.to_string().contains(&address.to_string()), "{error}");
}

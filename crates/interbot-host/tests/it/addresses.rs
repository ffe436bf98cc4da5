//! Names with several addresses, addresses that change, and what an observer learns from TLS.

use interbot::prelude::*;
use interbot_host::{Builder, TlsConfig};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::support::*;

#[tokio::test]
async fn client_hello_has_the_host_name_and_not_the_name_of_the_software() {
    let (dirs, observer) = (Dirs::new(), TcpListener::bind(LOOPBACK).await.unwrap());
    let advertised = format!("localhost:{}", observer.local_addr().unwrap().port());
    let ann = dirs.bot("ann").advertise(advertised);
    assert_first_bytes_name_only_localhost(&dirs, ann, observer).await;
}

#[tokio::test]
async fn certificate_names_neither_the_software_nor_the_bot() {
    let dirs = Dirs::new();
    let ann = dirs.create("teabot").await;
    let url = address(&ann).await;
    let stream = TcpStream::connect(&url["tcp://".len()..]).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(TlsConfig::generate().unwrap().client());
    let stream = soon(connector.connect(TlsConfig::server_name(&url), stream))
        .await
        .unwrap();
    let certificate = &stream.get_ref().1.peer_certificates().unwrap()[0];
    let text = String::from_utf8_lossy(certificate).to_lowercase();
    assert!(text.contains("localhost"), "{text:?}");
    assert!(
        !["interbot", "teabot", "rcgen"]
            .iter()
            .any(|name| text.contains(name)),
        "{text:?}"
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn applicant_reports_an_unreachable_inviter_with_its_address() {
    // On Linux, a socket that is bound but not listening refuses connections.
    let (dirs, closed) = (Dirs::new(), TcpSocket::new_v4().unwrap());
    closed.bind(LOOPBACK.parse().unwrap()).unwrap();
    let address = closed.local_addr().unwrap().to_string();
    let ann = start(dirs.bot("ann").advertise(&address).create()).await;
    let bob = dirs.client("bob").join(invite(&ann).await);
    assert_join_reports(bob, &format!("{address}: Connection refused")).await;
}

#[tokio::test]
async fn applicant_joins_although_the_first_addresses_lead_nowhere_or_to_another_bot() {
    let (dirs, silent) = (Dirs::new(), TcpListener::bind(LOOPBACK).await.unwrap());
    let (ann, other) = (dirs.create("ann").await, dirs.create("other").await);
    let right = address(&ann).await;
    let addresses = vec![
        "gopher://ann.example.org".into(),
        silent.local_addr().unwrap().to_string(),
        address(&other).await,
        right.clone(),
    ];
    ann.request(api::SetAddresses::new(addresses))
        .await
        .unwrap();
    let bob = join(dirs.client("bob"), &ann).await;
    let link = bob.request(api::ListPeers::new()).await.unwrap().remove(0);
    assert_eq!(
        (link.address, link.transport.as_deref()),
        (Some(right), Some("tcp"))
    );
}

#[tokio::test]
async fn running_bot_can_be_told_a_new_address() {
    let dirs = Dirs::new();
    let ann = dirs.create("ann").await;
    let bob = join(dirs.client("bob"), &ann).await;
    ann.stop().await.unwrap();
    let ann = dirs.bot("ann").start().await.unwrap();
    soon(bob.connect("ann", address(&ann).await)).await.unwrap();
    put(&bob, "tea", "hot").await;
    assert_replicated(&ann, "tea", "hot").await;
}

/// Re-runs the current test in new mount and network namespaces, after the shell commands `setup`.
fn rerun_isolated(setup: &str) {
    let unshare = ["unshare", "--map-root-user", "--mount", "--net"];
    let dirs = Dirs::new();
    let setup = format!("cd \"$INTERBOT_TEST_CHILD\"; ip link set lo up; {setup}");
    assert_child_passes(rerun_test(&unshare, &setup, dirs.root()));
}

#[tokio::test]
#[ignore = "needs Linux namespaces and iproute2; .ci/run runs it"]
async fn privileged_members_whose_name_has_a_dead_first_address_find_each_other() {
    if child_argument().is_none() {
        let hosts = r"fd00::1 both.test\n10.77.0.1 both.test\n";
        return rerun_isolated(&format!(
            "printf '{hosts}' >hosts; mount --bind hosts /etc/hosts; \
             ip address add fd00::1/128 dev lo; ip address add 10.77.0.1/32 dev lo"
        ));
    }
    let builder = |name: &str, port: u16| {
        Builder::new(name)
            .listen(format!("10.77.0.1:{port}"))
            .advertise(format!("both.test:{port}"))
    };
    let hub = start(builder("hub", 7700).create()).await;
    let mut leaves = Vec::new();
    for (name, port) in [("ann", 7701), ("bob", 7702)] {
        leaves.push(start(builder(name, port).join(invite_learner(&hub).await)).await);
    }
    // The two learn of each other only by gossip, so their dials are untrusted.
    for bot in &leaves {
        let has_all = |members: Vec<api::Member>| {
            members
                .iter()
                .filter(|member| !member.addresses.is_empty())
                .count()
                == 3
        };
        eventually(async || has_all(bot.members().await.unwrap()).then_some(())).await;
    }
    hub.stop().await.unwrap();
    put(&leaves[0], "tea", "hot").await;
    assert_replicated(&leaves[1], "tea", "hot").await;
}

#[tokio::test]
#[ignore = "needs Linux namespaces and iproute2; .ci/run runs it"]
async fn privileged_invitation_has_the_address_that_the_computer_has_now() {
    if child_argument().is_none() {
        return rerun_isolated("true");
    }
    // The bot starts before the network is up, and then the address changes.
    let ann = start(Builder::new("ann").listen("0.0.0.0:7700").create()).await;
    assert_eq!(ann.status().await.unwrap().addresses, [""; 0]);
    for ip in ["10.77.0.5", "10.77.0.6"] {
        let script = format!(
            "ip address flush dev lo scope global; ip address add {ip}/32 dev lo; \
             ip route replace default dev lo src {ip}"
        );
        assert!(
            std::process::Command::new("sh")
                .args(["-ec", &script])
                .status()
                .unwrap()
                .success()
        );
        let expected = [format!("tcp://{ip}:7700")];
        eventually(async || (ann.status().await.unwrap().addresses == expected).then_some(()))
            .await;
    }
    join(Builder::new("bob"), &ann).await;
}

#[tokio::test]
#[ignore = "needs Linux namespaces and iproute2; .ci/run runs it"]
async fn privileged_ipv6_wildcard_serves_and_advertises_both_families_whatever_the_default() {
    if child_argument().is_none() {
        // As on Windows, IPv6 sockets do not serve IPv4 by default.
        return rerun_isolated(
            "echo 1 >/proc/sys/net/ipv6/bindv6only; \
             ip address add 100.64.0.5/32 dev lo; ip route add default dev lo src 100.64.0.5; \
             ip address add 2001:db8::5/128 dev lo nodad; ip -6 route add default dev lo",
        );
    }
    let only_v6 = std::net::TcpListener::bind("[::]:3").unwrap();
    let ann = Builder::new("ann").listener(only_v6);
    let ann = start(ann.listen("[::]:1").listen("0.0.0.0:2").create()).await;
    let expected = [
        "[2001:db8::5]:3",
        "100.64.0.5:1",
        "[2001:db8::5]:1",
        "100.64.0.5:2",
    ];
    assert_eq!(
        ann.status().await.unwrap().addresses,
        expected.map(|address| format!("tcp://{address}"))
    );
    for address in expected {
        TcpStream::connect(address).await.expect(address);
    }
}

#[tokio::test]
#[ignore = "needs Linux namespaces and iproute2; .ci/run runs it"]
async fn privileged_no_name_reaches_dns_with_a_proxy_and_no_onion_name_without_one() {
    if child_argument().is_none() {
        return rerun_isolated(
            "echo nameserver 127.0.0.1 >resolv.conf; mount --bind resolv.conf /etc/resolv.conf",
        );
    }
    let dns = tokio::net::UdpSocket::bind("127.0.0.1:53").await.unwrap();
    let next_query = async || {
        let mut query = Vec::with_capacity(512);
        dns.recv_buf(&mut query).await.unwrap();
        String::from_utf8_lossy(&query).into_owned()
    };
    let applicant = async |name: &str, address: &str| {
        let founder = Builder::new(name).listen(LOOPBACK).advertise(address);
        let founder = start(founder.create()).await;
        Builder::new(format!("{name}-applicant")).join(invite(&founder).await)
    };
    let proxy = "socks5://127.0.0.1:1".parse().unwrap();
    let dials = async {
        let bot = applicant("ann", "hidden.test:1").await.proxy(proxy);
        assert_join_reports(bot, "cannot connect to the proxy").await;
        assert_join_reports(applicant("bob", "hidden.ONION.:1").await, "Tor proxy").await;
    };
    tokio::select! {
        query = next_query() => panic!("{query:?}"),
        () = dials => {}
    }
    // An ordinary name does reach this server.
    let _bot = applicant("cleo", "public.test:1")
        .await
        .start()
        .await
        .unwrap();
    assert!(soon(next_query()).await.contains("public"));
}

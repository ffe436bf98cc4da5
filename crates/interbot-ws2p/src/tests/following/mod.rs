//! Tests of [`Follower`], and of the links to its sources (WS-12, WS-37, WS-38).

mod net;

use interbot_testkit::network::Simulation;

use self::net::*;
use super::*;

#[test]
fn chain_passes_through_both_versions() {
    let hosts = vec![
        Host::with_blocks(60),
        Host::following([url(0) + "/v2"]),
        Host::following([url(1)]),
    ];
    let mut net = Network::new(hosts, 0);
    for host in 0..3 {
        net.start(host);
        net.run_secs(2);
        assert_eq!(net.blocks(host), 60);
    }
}

#[test]
fn node_does_not_link_with_its_echo() {
    let mut node = Host::following([url(1), url(1) + "/v2"]);
    node.is_plaintext = true;
    let mut net = Network::new(vec![node, Host::stranger(Role::Echo(0))], 0);
    net.start_all();
    // The network checks the key of every new link.
    net.run_secs(60);
}

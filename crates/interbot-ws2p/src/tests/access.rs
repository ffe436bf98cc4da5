//! Link limits, priorities and peer discovery.

use super::net::Ws2pNetwork;
use super::*;

fn keys(names: core::ops::Range<u8>) -> BTreeSet<PubKey> {
    names
        .map(|name| ScriptedPeer::new(&name.to_string()).key())
        .collect()
}

/// Returns a test node with a limit of three inbound links. It treats test peers 15 to 24 as
/// members of the currency, and test peers 20 to 29 as preferred peers.
fn node_with_three_slots() -> Ws2p {
    let mut config = config(1);
    config.inbound = LinkPolicy {
        max_links: 3,
        preferred: keys(20..30),
        ..LinkPolicy::default()
    };
    let mut node = new_node("1", config);
    node.set_members(secs(0), keys(15..25));
    node
}

fn connect_peer(node: &mut Ws2p, name: u8) {
    ScriptedPeer::new(&name.to_string()).handshake(node, secs(0), "CONNECT");
}

fn connected_peers(node: &Ws2p) -> Vec<u8> {
    let name = |key| {
        (0..=255)
            .find(|name| PubKey::from_identity(&Identity::from_seed([*name; 32])) == key)
            .unwrap()
    };
    node.connected().map(|(_, key, _)| name(key)).collect()
}

#[test]
fn node_at_link_limit_evicts_peer_for_higher_priority_one() {
    let mut node = node_with_three_slots();
    for name in 2..7 {
        connect_peer(&mut node, name);
    }
    assert_eq!(
        connected_peers(&node),
        [2, 3, 4],
        "among equal priorities the earliest links must stay"
    );
    connect_peer(&mut node, 15);
    assert_eq!(
        connected_peers(&node),
        [2, 3, 15],
        "a member must evict a non-member"
    );
    connect_peer(&mut node, 26);
    assert_eq!(
        connected_peers(&node),
        [2, 15, 26],
        "a preferred key must evict a non-member"
    );
    connect_peer(&mut node, 21);
    assert_eq!(
        connected_peers(&node),
        [15, 26, 21],
        "a preferred member must evict a non-member"
    );
    connect_peer(&mut node, 16);
    assert_eq!(
        connected_peers(&node),
        [15, 26, 21],
        "a member must not evict another member"
    );
    // Links to the node's own key do not count towards the limit.
    connect_peer(&mut node, 1);
    connect_peer(&mut node, 1);
    assert_eq!(connected_peers(&node), [15, 26, 21, 1, 1]);
    // A second link to any other key is rejected, regardless of priority.
    connect_peer(&mut node, 21);
    assert_eq!(node.connected().count(), 5);
}

#[test]
fn preferred_peers_only_policy_rejects_other_peers() {
    let mut node = node_with_three_slots();
    node.config.inbound.only_preferred = true;
    for name in [2, 15, 26] {
        connect_peer(&mut node, name);
    }
    assert_eq!(connected_peers(&node), [26]);
}

#[test]
fn node_at_link_limit_closes_one_inbound_link_every_ten_minutes() {
    let mut node = node_with_three_slots();
    for name in 2..5 {
        connect_peer(&mut node, name);
    }
    actions(&mut node);
    node.handle_timeout(secs(600));
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::Evicted]);
    assert_eq!(connected_peers(&node), [2, 3]);
    node.handle_timeout(secs(1_200));
    assert_eq!(
        connected_peers(&node),
        [2, 3],
        "no link may be evicted while a slot is free"
    );
}

/// Returns a simulated network of `count` nodes, each of which advertises an address to dial and
/// opens at most two outbound links.
fn listening_network(count: usize) -> Ws2pNetwork {
    let node = |index: usize| {
        let endpoint = format!("WS2P {:08x} n{index}.example 80", index + 1)
            .parse()
            .unwrap();
        let mut config = Ws2pConfig {
            endpoints: vec![endpoint],
            ..config(index as u32 + 1)
        };
        config.outbound.max_links = 2;
        new_node(&(index + 1).to_string(), config)
    };
    Ws2pNetwork::new((0..count).map(node).collect())
}

#[test]
fn nodes_discover_each_other_through_gossiped_endpoint_lists() {
    let mut net = listening_network(8);
    for (index, node) in net.nodes.iter_mut().enumerate().skip(1) {
        node.dial(Instant::ZERO, &Ws2pNetwork::url(index - 1));
    }
    net.settle();
    // Each node sends its peer document once it has a block. The loop relays documents as a host
    // would.
    for node in &mut net.nodes {
        node.set_current(secs(1), stamp(5));
    }
    let mut index = 0;
    loop {
        if index == net.events.len() {
            net.advance_to(secs(60));
            if index == net.events.len() {
                break;
            }
        }
        if let (node, Ws2pEvent::Document { document, .. }) = net.events[index].clone() {
            let now = net.now();
            net.nodes[node].publish(now, &document);
            net.settle();
        }
        index += 1;
    }
    for node in 0..8 {
        let known: Vec<Value> = serde_json::from_str(&net.nodes[node].peers.to_json()).unwrap();
        assert_eq!(known.len(), 8, "node {node}");
        let dialled = net.nodes[node]
            .connected()
            .filter(|(_, _, is_dialled)| *is_dialled)
            .count();
        assert!(
            (1..=3).contains(&dialled) && net.links(node) >= 2,
            "node {node} dialled {dialled}"
        );
        let mut keys: Vec<PubKey> = net.nodes[node].connected().map(|(_, key, _)| key).collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(
            keys.len(),
            net.links(node),
            "each key must have only one link"
        );
    }
}

#[test]
fn simultaneous_dial_of_discovered_peers_leaves_one_link() {
    let mut net = listening_network(2);
    for node in 0..2 {
        let other = net.nodes[1 - node].own_document();
        net.nodes[node]
            .add_stored_peer(secs(0), other.json())
            .unwrap();
    }
    net.advance_to(secs(1));
    assert_eq!((net.links(0), net.links(1)), (2, 2));
    net.advance_to(secs(700));
    assert_eq!((net.links(0), net.links(1)), (1, 1));
}

#[test]
fn nodes_that_were_told_to_dial_each_other_keep_both_links() {
    let mut net = listening_network(2);
    net.nodes[0].dial(Instant::ZERO, &Ws2pNetwork::url(1));
    net.nodes[1].dial(Instant::ZERO, &Ws2pNetwork::url(0));
    net.settle();
    net.events.clear();
    net.advance_to(secs(700));
    assert_eq!(net.events, []);
    assert_eq!((net.links(0), net.links(1)), (2, 2));
}

#[test]
fn second_address_of_a_persistent_peer_is_rejected_as_already_linked() {
    let node = |index: usize| new_node(&index.to_string(), crate::v2::tests::v2_config(index));
    let mut net = Ws2pNetwork::new(vec![node(0), node(1)]);
    net.nodes[0].dial_v2(secs(0), &(Ws2pNetwork::url(1) + "/v2"));
    net.settle();
    net.nodes[0].dial(secs(0), &Ws2pNetwork::url(1));
    net.settle();

    net.nodes[0].handle_timeout(secs(15));
    assert_eq!(
        disconnect_reasons(&mut net.nodes[0]),
        [DisconnectReason::Rejected(RejectReason::AlreadyLinked)]
    );
}

#[test]
fn persistent_links_exceed_the_limit_and_leave_no_room_for_a_member() {
    let mut net = listening_network(5);
    for peer in 1..4 {
        net.nodes[0].dial(Instant::ZERO, &Ws2pNetwork::url(peer));
        net.settle();
    }
    assert_eq!(net.links(0), 3);

    let member = net.nodes[4].own_document();
    net.nodes[0].set_members(secs(0), [member.issuer()].into());
    assert!(net.nodes[0].insert_peer_document(&member));
    assert_eq!(actions(&mut net.nodes[0]), []);
}

#[test]
fn concurrent_handshakes_with_same_peer_key_leave_one_link() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let links = [0; 2].map(|_| node.handle_accepted(secs(0)).unwrap());
    let hellos = sent(&mut node);
    for (link, hello) in links.iter().zip(&hellos) {
        node.handle_text(secs(1), *link, &peer.connect("CONNECT", "mine"));
        node.handle_text(
            secs(1),
            *link,
            &peer.ack(hello["challenge"].as_str().unwrap()),
        );
    }
    actions(&mut node);
    for link in links {
        node.handle_text(secs(1), link, &peer.ok("mine"));
    }
    let events = events(&mut node);
    assert_eq!(
        events,
        [
            Ws2pEvent::Connected {
                link: links[0],
                key: peer.key(),
                is_dialled: false
            },
            Ws2pEvent::Disconnected {
                link: links[1],
                key: None,
                reason: DisconnectReason::Duplicate
            },
        ]
    );
}

#[test]
fn silent_link_does_not_keep_its_key_out_and_stays_while_there_is_room() {
    let linked = |node: &Ws2p| Vec::from_iter(node.connected().map(|(link, ..)| link));
    for max_links in [1, 20] {
        let mut config = config(1);
        config.inbound.max_links = max_links;
        let mut node = new_node("1", config);
        let peer = ScriptedPeer::new("2");

        let mut links = Vec::new();
        for second in [0, 20, 40] {
            node.handle_timeout(secs(second));
            let link = peer.handshake(&mut node, secs(second), "CONNECT");
            let request = node.send_request(secs(second), link, Query::Current);
            assert!(request.is_some(), "the link is established");
            links.push(link);
        }
        let expected = if max_links == 1 {
            vec![links[2]]
        } else {
            vec![links[0], links[2]]
        };
        assert_eq!(linked(&node), expected);

        // A link that responds again excludes its key again.
        node.handle_timeout(secs(60));
        let id = node
            .send_request(secs(60), links[2], Query::Current)
            .unwrap();
        let response = frame::response(&id.to_string(), &Reply::Body("null".into()));
        node.handle_text(secs(60), links[2], &response);
        peer.handshake(&mut node, secs(60), "CONNECT");
        assert_eq!(linked(&node), expected);
    }
}

#[test]
fn tor_or_clearnet_endpoint_is_chosen_by_configured_reachability() {
    let lines = [
        "WS2P 00000001 a.example 1",
        "WS2P 2 00000001 b.example 2",
        "WS2PTOR 00000001 c.onion 3",
    ];
    let endpoints = lines.map(|line| line.parse().unwrap());
    let port = |reach: Reachability, endpoints: &[Endpoint]| {
        reach.choose(endpoints).map(|endpoint| endpoint.port)
    };
    assert_eq!(port(Reachability::Clearnet, &endpoints), Some(2));
    assert_eq!(port(Reachability::Mixed, &endpoints), Some(3));
    assert_eq!(port(Reachability::TorOnly, &endpoints[..2]), None);
    assert_eq!(port(Reachability::AllThroughTor, &endpoints[..2]), Some(2));
    assert_eq!(port(Reachability::Clearnet, &endpoints[2..]), None);
}

#[test]
fn peers_with_tor_endpoints_are_dialled_first() {
    let mut node = new_node(
        "1",
        Ws2pConfig {
            reachability: Reachability::Mixed,
            ..config(1)
        },
    );
    let link = ScriptedPeer::new("2").handshake(&mut node, secs(0), "CONNECT");
    for n in 10..30 {
        let line = match n % 4 {
            0 => format!("WS2PTOR 00000001 n{n}.onion 80"),
            _ => format!("WS2P 00000001 n{n}.example 80"),
        };
        let identity = test_identity(&n.to_string());
        let (key, signer) = (
            PubKey::from_identity(&identity),
            identity.signer(&RustCrypto),
        );
        let document =
            Document::sign_peer("g1", key, &*signer, Blockstamp::before_genesis(), &[line]);
        node.handle_text(secs(0), link, &frame::push("PEER", "peer", document.json()));
    }
    // No dial succeeds, so the next round chooses among all twenty peers.
    for second in 1..600 {
        node.handle_timeout(secs(second));
    }
    actions(&mut node);
    node.handle_timeout(secs(600));
    let is_onion = |action| match action {
        Ws2pAction::Dial { url, .. } => Some(url.contains(".onion")),
        _ => None,
    };
    assert_eq!(
        actions(&mut node)
            .into_iter()
            .filter_map(is_onion)
            .collect::<Vec<_>>(),
        [true; 5]
    );
}

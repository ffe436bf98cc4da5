//! Who gets a link when there are few.

use super::net::Ws2pNet;
use super::*;

fn keys(names: core::ops::Range<u8>) -> BTreeSet<PubKey> {
    names
        .map(|name| Ws2pPuppet::new(&name.to_string()).key())
        .collect()
}

/// A node that accepts three.
fn small() -> Ws2p {
    let mut config = config(1);
    config.accepted = Level {
        most: 3,
        preferred: keys(20..30),
        ..Level::default()
    };
    let mut node = machine("1", config);
    node.set_members(secs(0), keys(15..25));
    node
}

fn come(node: &mut Ws2p, name: u8) {
    Ws2pPuppet::new(&name.to_string()).come(node, secs(0), "CONNECT");
}

fn linked(node: &Ws2p) -> Vec<u8> {
    let name = |key| {
        (0..=255)
            .find(|name| PubKey::of(&Identity::from_seed([*name; 32])) == key)
            .unwrap()
    };
    node.connected().map(|(_, key, _)| name(key)).collect()
}

#[test]
fn a_full_node_makes_room_for_who_counts_more() {
    let mut node = small();
    (2..7).for_each(|name| come(&mut node, name));
    assert_eq!(linked(&node), [2, 3, 4], "equals come first who come first");
    come(&mut node, 15);
    assert_eq!(linked(&node), [2, 3, 15], "a member");
    come(&mut node, 26);
    assert_eq!(linked(&node), [2, 15, 26], "a preferred key");
    come(&mut node, 21);
    assert_eq!(linked(&node), [15, 26, 21], "a preferred member");
    come(&mut node, 16);
    assert_eq!(
        linked(&node),
        [15, 26, 21],
        "another member counts no more than the last"
    );
    // Nodes of the own key need no room, however many there are.
    come(&mut node, 1);
    come(&mut node, 1);
    assert_eq!(linked(&node), [15, 26, 21, 1, 1]);
    // A key that is linked is refused, whoever it is.
    come(&mut node, 21);
    assert_eq!(node.connected().count(), 5);
}

#[test]
fn a_node_may_accept_preferred_keys_alone() {
    let mut node = small();
    node.config.accepted.only_preferred = true;
    for name in [2, 15, 26] {
        come(&mut node, name);
    }
    assert_eq!(linked(&node), [26]);
}

#[test]
fn every_ten_minutes_a_full_node_lets_somebody_else_try() {
    let mut node = small();
    (2..5).for_each(|name| come(&mut node, name));
    actions(&mut node);
    node.handle_tick(secs(600));
    assert_eq!(ended(&mut node), [LinkEnd::NoRoom]);
    assert_eq!(linked(&node), [2, 3]);
    node.handle_tick(secs(1_200));
    assert_eq!(linked(&node), [2, 3], "with room left nobody has to go");
}

/// Nodes that all listen, and dial two others each.
fn town(count: usize) -> Ws2pNet {
    let node = |at: usize| {
        let endpoint = format!("WS2P {:08x} n{at}.example 80", at + 1)
            .parse()
            .unwrap();
        let mut config = Ws2pConfig {
            endpoints: vec![endpoint],
            ..config(at as u32 + 1)
        };
        config.dialled.most = 2;
        machine(&(at + 1).to_string(), config)
    };
    Ws2pNet::new((0..count).map(node).collect())
}

#[test]
fn a_newcomer_finds_the_others_by_their_peer_documents() {
    let mut net = town(8);
    for at in 1..8 {
        net.nodes[at].dial(Instant::ZERO, &Ws2pNet::url(at - 1));
    }
    net.settle();
    // Each tells where it is when it knows a block, and hosts pass documents on.
    for at in 0..8 {
        net.nodes[at].set_current(secs(1), stamp(5));
    }
    let mut at = 0;
    while at < net.events.len() || {
        net.run_until(secs(60));
        at < net.events.len()
    } {
        if let (node, Ws2pEvent::Document { document, .. }) = net.events[at].clone() {
            net.nodes[node].publish(net.now, &document);
            net.settle();
        }
        at += 1;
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
        assert_eq!(keys.len(), net.links(node), "one link for each key");
    }
}

#[test]
fn two_that_dial_each_other_keep_one_link() {
    let mut net = town(2);
    net.nodes[0].dial(Instant::ZERO, &Ws2pNet::url(1));
    net.nodes[1].dial(Instant::ZERO, &Ws2pNet::url(0));
    net.run_until(secs(700));
    assert_eq!((net.links(0), net.links(1)), (1, 1));
}

#[test]
fn of_two_handshakes_of_one_key_at_once_one_ends() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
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
    links
        .iter()
        .for_each(|link| node.handle_text(secs(1), *link, &peer.ok("mine")));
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
                why: LinkEnd::Duplicate
            },
        ]
    );
}

#[test]
fn the_endpoint_to_dial_depends_on_what_can_be_reached() {
    let lines = [
        "WS2P 00000001 a.example 1",
        "WS2P 2 00000001 b.example 2",
        "WS2PTOR 00000001 c.onion 3",
    ];
    let all = lines.map(|line| line.parse().unwrap());
    let port = |reach: Reach, all: &[Endpoint]| reach.choose(all).map(|endpoint| endpoint.port);
    assert_eq!(port(Reach::Clear, &all), Some(2));
    assert_eq!(port(Reach::Mixed, &all), Some(3));
    assert_eq!(port(Reach::OnlyTor, &all[..2]), None);
    assert_eq!(port(Reach::AllThroughTor, &all[..2]), Some(2));
    assert_eq!(port(Reach::Clear, &all[2..]), None);
}

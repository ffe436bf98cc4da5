//! Tests of [`Follower`], and of the links to its sources (WS-12, WS-37, WS-38, WS-40).

mod limits;
mod net;
mod recovery;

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
    let [node, echo, nobody] = [0, 1, 2];
    for (sources, dialled_by_echo) in [
        (vec![], node),
        (vec![url(echo)], nobody),
        (vec![url(echo) + "/v2"], nobody),
    ] {
        let mut hosts = vec![
            Host::following(sources.clone()),
            Host::stranger(Role::Echo(dialled_by_echo)),
        ];
        hosts[node].is_plaintext = true;
        let mut net = Network::new(hosts, 0);
        net.start_all();

        // The network checks the key of every new link. The reason shows that the echo arrived.
        net.run_secs(60);
        let rejected = DisconnectReason::Rejected(RejectReason::OwnNode);
        assert!(
            net.disconnects.contains(&rejected),
            "{sources:?}: {:?}",
            net.disconnects
        );
    }
}

#[test]
fn source_that_dials_first_after_its_restart_is_still_followed() {
    let mut net = Network::new(vec![Host::with_blocks(2), Host::following([url(0)])], 0);
    net.hosts[0].peer_file = Some(Vec::new());
    net.start_all();
    net.run_secs(5);

    net.crash(0);
    net.run_secs(60);
    net.add_block(0);
    net.start(0);
    net.run_secs(50);
    assert_eq!(net.outbound_links(0), 1);
    assert_eq!(net.blocks(1), 3);

    let is_warning = |event: &FollowerEvent| matches!(event, FollowerEvent::Obstructed { .. });
    assert!(!net.events.iter().any(|(_, event)| is_warning(event)));
}

#[test]
fn late_source_takes_the_place_of_a_discovered_peer() {
    let [hub, node, source] = [0, 6, 7];
    let mut hosts = vec![Host::following([url(hub)]); 8];
    hosts[hub] = Host::with_blocks(1);
    hosts[source] = Host::with_blocks(2);
    hosts[node].sources.push(url(source));
    hosts[node].peer_file = Some(Vec::new());
    let mut net = Network::new(hosts, 0);
    for host in hub..source {
        net.start(host);
        net.run_secs(1);
    }
    net.run_secs(20);
    assert_eq!(net.outbound_links(node), 5);

    net.start(source);
    net.run_secs(50);
    assert_eq!(net.blocks(node), 2);
    assert_eq!(net.outbound_links(node), 5);
}

#[test]
fn discovered_link_makes_way_for_one_to_the_named_address() {
    for (path, is_plaintext) in [("", false), ("/v2", false), ("/v2", true)] {
        let mut node = Host::following([alias(0) + path]);
        node.is_plaintext = is_plaintext;
        node.peer_file = Some(Vec::new());
        let mut net = Network::new(vec![Host::with_blocks(2), node], 0);
        net.start_all();
        net.run_secs(5);

        net.aliases_work = false;
        net.start(1);
        net.run_secs(60);
        assert_eq!((net.outbound_links(1), net.blocks(1)), (1, 0));

        net.aliases_work = true;
        net.run_secs(65);
        assert_eq!(net.blocks(1), 2, "{path}, plaintext: {is_plaintext}");
    }
}

#[test]
fn silent_strangers_delay_no_download() {
    let silent = Host::stranger(Role::Silent(0));
    let hosts = vec![
        Host::default(),
        silent,
        Host::with_blocks(60),
        Host::with_blocks(70),
    ];
    let mut net = Network::new(hosts, 0);
    net.hosts[0].knows_members = true;
    net.start(0);
    net.start(1);
    net.run_secs(1);

    // Both send the first 50 blocks. The slower one must still be asked for its last 10.
    for supplier in [2, 3] {
        net.hosts[supplier].sources.push(url(0));
        net.start(supplier);
    }
    net.run_secs(2);
    assert_eq!(net.blocks(0), 70);
}

#[test]
fn head_causes_no_request_to_a_peer_whose_blocks_were_refused() {
    let mut net = Network::new(vec![Host::default(), Host::with_blocks(1)], 0);
    net.hosts[1].sources.push(url(0));
    net.start_all();
    net.run_secs(5);

    net.requests.clear();
    net.add_block(1);
    net.run_secs(5);
    assert_eq!(net.requests, []);
}

#[test]
fn empty_node_downloads_as_soon_as_its_source_has_a_chain() {
    let mut net = Network::new(vec![Host::default(), Host::following([url(0)])], 0);
    net.start_all();
    net.run_secs(5);
    net.add_block(0);
    net.run_secs(1);
    assert_eq!(net.blocks(1), 1);
}

#[test]
fn chain_that_has_started_on_a_losing_branch_is_replaced() {
    let mut net = Network::new(vec![Host::with_blocks(8), Host::following([url(0)])], 0);
    net.start(1);
    let json = crate::v2::tests::block(5, "lost", [1; 32]);
    let lost = Document::from_json(DocumentKind::Block, &json, "g1", &RustCrypto).unwrap();
    let now = net.now();
    let Process { node, follower, .. } = net.processes.get_mut(&1).unwrap();
    follower.load_blocks(now, node, vec![lost.clone()]);

    // Like any fork, the source's branch must be three blocks ahead.
    net.start(0);
    net.run_secs(5);
    assert_eq!(net.processes[&1].follower.tip(), Some(lost.stamp()));
    net.add_block(0);
    net.run_secs(5);
    assert_eq!(net.processes[&1].follower.tip(), Some(CHAIN[8].stamp()));
}

#[test]
fn link_is_replaced_if_either_end_has_vanished() {
    for host in 0..2 {
        let mut net = Network::new(vec![Host::with_blocks(2), Host::following([url(0)])], 0);
        net.crash_detection = CrashDetection::Never;
        net.start_all();
        net.run_secs(5);

        net.start(host);
        net.add_block(0);
        net.run_secs(140);
        assert_eq!(net.blocks(1), 3, "after a restart of host {host}");
    }
}

#[test]
fn link_is_replaced_if_the_source_vanishes_before_its_first_response() {
    let mut net = Network::new(vec![Host::with_blocks(2), Host::following([url(0)])], 0);
    net.crash_detection = CrashDetection::Never;
    net.start_all();
    net.run_until(Duration::from_secs(1), |net| net.outbound_links(1) == 1);

    net.start(0);
    net.run_secs(20);
    assert_eq!(net.blocks(1), 2);
}

#[test]
fn node_that_vanishes_before_its_first_response_can_link_again() {
    let mut net = Network::new(vec![Host::with_blocks(2), Host::following([url(0)])], 0);
    net.crash_detection = CrashDetection::Never;
    net.start_all();
    net.run_until(Duration::from_secs(1), |net| net.outbound_links(1) == 1);

    net.start(1);
    net.run_secs(40);
    assert_eq!(net.blocks(1), 2);
}

#[test]
fn flood_of_documents_is_relayed_only_up_to_the_limits_of_its_link_and_of_the_node() {
    let mut node = new_node("1", config(1));
    let mut follower = Follower::new(secs(0));
    let peers = ["2", "3", "4"].map(ScriptedPeer::new);
    let [flooded, other, third] = peers
        .each_ref()
        .map(|peer| peer.handshake(&mut node, secs(0), "CONNECT"));
    actions(&mut node);

    // Each line of a transaction has almost 2 KiB.
    let mut count_relayed = |second, link, lines, indices: core::ops::Range<u8>| {
        for index in indices {
            let json = peers[0].transaction(lines, &index.to_string()).to_string();
            node.handle_text(
                secs(second),
                link,
                &frame::push("TRANSACTION", "transaction", &json),
            );
        }
        for event in events(&mut node) {
            follower.handle_event(secs(second), &mut node, event);
        }
        actions(&mut node).len() / (peers.len() - 1)
    };
    assert_eq!(count_relayed(0, flooded, 100, 0..8), 5);
    assert_eq!(count_relayed(0, other, 100, 8..12), 4);
    assert_eq!(count_relayed(0, third, 100, 12..17), 1);
    // A document that is too large for the rest of the allowance leaves that to smaller ones.
    assert_eq!(count_relayed(0, flooded, 1, 17..19), 2);
    assert_eq!(count_relayed(6, flooded, 100, 19..22), 1);
}

/// Runs a node with blocks 10 to 19 for five minutes. Its only peer responds to the first
/// `responses` requests with block 5. Returns whether they are still linked, and the events.
fn run_with_stale_peer(keyword: &str, mut responses: usize) -> (bool, Vec<FollowerEvent>) {
    let mut node = new_node("1", config(1));
    let mut follower = Follower::new(secs(0));
    node.set_members(secs(0), [CHAIN[0].issuer()].into());
    follower.load_blocks(secs(0), &mut node, CHAIN[10..20].to_vec());
    ScriptedPeer::new("2").handshake(&mut node, secs(0), keyword);

    let reply = Reply::Body(CHAIN[5].json().into());
    for now in (0..300).map(secs) {
        node.handle_timeout(now);
        follower.handle_timeout(now, &mut node);
        while let Some(action) = node.poll() {
            match action {
                Ws2pAction::Notify(event) => follower.handle_event(now, &mut node, event),
                Ws2pAction::Send { link, text } if responses > 0 => {
                    let request: Value = serde_json::from_str(&text).unwrap();
                    if let Some(id) = request["reqId"].as_str() {
                        node.handle_text(now, link, &frame::response(id, &reply));
                        responses -= 1;
                    }
                }
                _ => {}
            }
        }
    }

    let events = core::iter::from_fn(|| follower.poll()).collect();
    (node.connected().count() == 1, events)
}

#[test]
fn client_that_only_listens_or_downloads_need_not_respond() {
    for (keyword, responses, stays) in [
        ("CONNECT", 0, true),
        ("SYNC", 1, true),
        ("CONNECT", 1, false),
    ] {
        let (is_linked, _) = run_with_stale_peer(keyword, responses);
        assert_eq!(is_linked, stays, "{keyword}, {responses} responses");
    }
}

#[test]
fn unchanged_tip_of_a_peer_that_is_behind_is_fetched_once() {
    let (_, events) = run_with_stale_peer("CONNECT", usize::MAX);
    assert_eq!(
        events,
        [FollowerEvent::Accepted(Box::new(CHAIN[5].clone()))]
    );
}

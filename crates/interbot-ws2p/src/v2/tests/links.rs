//! Version 2 links: handshakes, chain synchronisation, peer cards and bridging to version 1.

use super::*;

fn responses(net: &Ws2pNetwork, node: usize) -> Vec<Response> {
    let select = |(index, event): &(usize, Ws2pEvent)| match event {
        Ws2pEvent::Response { response, .. } if *index == node => Some(response.clone()),
        _ => None,
    };
    net.events.iter().filter_map(select).collect()
}

fn heads(net: &Ws2pNetwork, node: usize) -> Vec<(PubKey, u8, u64)> {
    let lines = net.nodes[node].heads().map(SignedHead::line);
    lines
        .map(|line| {
            (
                line.pubkey.parse().unwrap(),
                line.version,
                line.stamp.number,
            )
        })
        .collect()
}

#[test]
fn v2_handshake_succeeds_with_and_without_encryption() {
    // Covers PKSTL with bincode, PKSTL with CBOR, and plaintext.
    for (dial_plaintext, features) in [(false, 6), (false, EndpointV2::LOW_BANDWIDTH), (true, 6)] {
        let mut configs = vec![v2_config(0), v2_config(1)];
        let v2 = configs[0].v2.as_mut().unwrap();
        v2.dial_plaintext = dial_plaintext;
        v2.features = features;
        let mut net = network(configs);
        net.nodes[0].dial_v2(Instant::ZERO, &url(1));
        net.settle();
        for node in 0..2 {
            let key = net.nodes[1 - node].key();
            let connected = Ws2pEvent::Connected {
                link: LinkId(0),
                key,
                is_dialled: node == 0,
            };
            assert!(net.events.contains(&(node, connected)), "{:?}", net.events);
        }
        // Keepalives hold the link open.
        net.advance_to(secs(3_000));
        assert_eq!((net.links(0), net.links(1), net.events.len()), (1, 1, 2));
    }
}

#[test]
fn v1_only_node_neither_dials_nor_accepts_v2() {
    let mut node = new_node("1", config(1));
    node.dial_v2(secs(0), &url(1));
    assert_eq!(node.dial_v2_for_sync(secs(0), &url(1), None), None);
    assert_eq!(
        (node.handle_accepted_v2(secs(0)), actions(&mut node)),
        (None, vec![])
    );
}

/// Checks that gossip is bridged between WS2P versions 1 and 2. In the test network, node 0 is
/// linked to nodes 1 and 3, which support only version 1, and to node 2 with version 2.
#[test]
fn chain_tips_and_documents_are_relayed_between_protocol_versions() {
    let mut net = network(vec![v2_config(0), config(1), v2_config(2), config(3)]);
    for (from, to) in [(1, 0), (3, 0)] {
        net.nodes[from].dial(Instant::ZERO, &Ws2pNetwork::url(to));
    }
    net.nodes[0].dial_v2(Instant::ZERO, &url(2));
    net.settle();
    assert_eq!([0, 1, 2, 3].map(|node| net.links(node)), [3, 1, 1, 1]);
    let keys = [0, 1, 2, 3].map(|node| net.nodes[node].key());
    for node in &mut net.nodes[..4] {
        node.set_current(secs(1), stamp(7));
    }
    net.advance_to(secs(2));
    let mut received = [1, 2].map(|node| heads(&net, node));
    for heads in &mut received {
        heads.sort_unstable();
    }
    let mut expected = [
        // Node 1 gets no version 3 HEADs, but node 2 also signs its HEAD in version 2.
        vec![
            (keys[0], 2, 7),
            (keys[1], 2, 7),
            (keys[2], 2, 7),
            (keys[3], 2, 7),
        ],
        vec![
            (keys[0], 3, 7),
            (keys[1], 2, 7),
            (keys[2], 3, 7),
            (keys[3], 2, 7),
        ],
    ];
    for heads in &mut expected {
        heads.sort_unstable();
    }
    assert_eq!(received, expected);
    // Documents are bridged too.
    let block =
        Document::from_json(DocumentKind::Block, &chain(1, "a").0[0], "g1", &RustCrypto).unwrap();
    for (from, to) in [(1, 0), (0, 2)] {
        net.nodes[from].publish(secs(3), &block);
        net.settle();
        let notified = |(index, event): &(usize, Ws2pEvent)| match event {
            Ws2pEvent::Document { document, .. } => *index == to && *document == block,
            _ => false,
        };
        assert!(net.events.iter().any(notified), "{from} {to}");
    }
}

#[test]
fn chain_syncs_in_chunks_from_two_peers() {
    let mut net = network(vec![v2_config(0), v2_config(1), v2_config(2)]);
    net.stores[1] = chain(600, "a");
    net.stores[2] = chain(500, "a");
    let links = [1, 2].map(|peer| {
        net.nodes[0]
            .dial_v2_for_sync(Instant::ZERO, &url(peer), None)
            .unwrap()
    });
    net.settle();
    let targets = net.events.iter().filter_map(|(_, event)| match event {
        Ws2pEvent::SyncTarget { target, .. } => Some(target.clone()),
        _ => None,
    });
    let targets: Vec<SyncTarget> = targets.collect();
    let ends = |target: &SyncTarget| target.chunks().map(|end| end.number).collect::<Vec<_>>();
    assert_eq!(
        [ends(&targets[0]), ends(&targets[1])],
        [vec![249, 499, 599], vec![249, 499]]
    );
    // A chunk that both peers have can come from either.
    for (link, last) in [links[1], links[0], links[0]]
        .into_iter()
        .zip(targets[0].chunks())
    {
        let now = net.now();
        net.nodes[0]
            .send_request(now, link, Query::Chunk { last })
            .unwrap();
    }
    net.settle();
    let blocks = responses(&net, 0)
        .into_iter()
        .map(|response| match response {
            Response::Documents(blocks) => blocks,
            other => panic!("{other:?}"),
        });
    let mut blocks: Vec<String> = blocks.flatten().map(|block| block.json().into()).collect();
    blocks.sort_by_key(|block| {
        serde_json::from_str::<serde_json::Value>(block).unwrap()["number"].as_u64()
    });
    let expected = net.stores[1].0.iter().map(|text| {
        serde_json::from_str::<serde_json::Value>(text)
            .unwrap()
            .to_string()
    });
    assert_eq!(blocks, expected.collect::<Vec<_>>());
}

#[test]
fn download_of_single_chunk_of_blocks_succeeds_or_reports_peer_on_other_fork() {
    let mut net = network(vec![v2_config(0), v2_config(1), v2_config(2)]);
    net.stores[1] = chain(300, "a");
    net.stores[2] = chain(300, "b");
    let last = net.stores[1].stamp(249);
    for peer in [1, 2] {
        net.nodes[0]
            .dial_v2_for_sync(Instant::ZERO, &url(peer), last)
            .unwrap();
        net.settle();
    }
    let [Response::Documents(blocks)] = &responses(&net, 0)[..] else {
        panic!("expected exactly one chunk")
    };
    assert_eq!(
        (blocks.len(), blocks.last().map(Document::stamp)),
        (250, last)
    );
    let ends = net.events.iter().filter_map(|(index, event)| match event {
        Ws2pEvent::Disconnected { reason, .. } => Some((*index, *reason)),
        _ => None,
    });
    assert_eq!(
        ends.collect::<Vec<_>>(),
        [
            (2, DisconnectReason::OtherBranch),
            (0, DisconnectReason::PeerKo(KoReason::OtherBranch))
        ]
    );
}

#[test]
fn v2_request_ends_with_response_or_timeout() {
    let mut net = network(vec![v2_config(0), v2_config(1)]);
    net.stores[1] = chain(4, "a");
    net.nodes[0].dial_v2(Instant::ZERO, &url(1));
    net.settle();
    let stamps: Vec<Blockstamp> = (0..4)
        .map(|number| net.stores[1].stamp(number).unwrap())
        .collect();
    let mut request = |query| {
        net.nodes[0].send_request(secs(0), LinkId(0), query)?;
        net.settle();
        responses(&net, 0).pop()
    };
    assert_eq!(
        request(Query::Current),
        Some(Response::CurrentBlockstamp(stamps[3]))
    );
    assert_eq!(
        request(Query::Hashes { count: 2, from: 3 }),
        Some(Response::Hashes(vec![stamps[3].hash]))
    );
    assert_eq!(
        request(Query::Blocks { count: 2, from: 9 }),
        Some(Response::Empty)
    );
    let Some(Response::Block(Some(block))) = request(Query::Block { number: 2 }) else {
        panic!("expected a block")
    };
    assert_eq!(block.stamp(), stamps[2]);
    assert_eq!(
        (request(Query::KnownPeers), request(Query::MilestonesPage)),
        (None, None),
        "these requests exist only in version 1"
    );
    let (mut node, _, link) = connected_node();
    let query = node.send_request(secs(1), link, Query::Current).unwrap();
    actions(&mut node);
    node.handle_timeout(secs(16));
    assert_eq!(
        events(&mut node),
        [Ws2pEvent::Response {
            link,
            query,
            response: Response::NoResponse
        }]
    );
}

#[test]
fn v2_response_listing_web_of_trust_applicants_converts_to_v1_json() {
    struct PendingPool(String);

    impl BlockSource for PendingPool {
        fn current(&self) -> Option<u64> {
            None
        }

        fn block(&self, _: u64) -> Option<&str> {
            None
        }

        fn pending(&self, _: u64) -> String {
            self.0.clone()
        }
    }

    let (key, sig) = (
        ScriptedPeer::new("3").key().to_string(),
        ScriptedPeer::new("3").sign("anything"),
    );
    let date = stamp(5).to_string();
    let membership = serde_json::json!({ "type": "IN", "blockstamp": date, "sig": sig });
    let mut identity = serde_json::json!({
        "pubkey": key,
        "uid": "toc",
        "sig": sig,
        "meta": { "timestamp": date },
        "pendingMemberships": [membership],
        "pendingCerts": [{ "from": key, "to": key, "blockstamp": date, "sig": sig }],
    });
    let pool = PendingPool(
        serde_json::json!({ "identities": [identity, { "uid": "invalid" }, identity] }).to_string(),
    );
    let query = Query::WotPool {
        max_count: 1,
        min_cert: 0,
    };
    let response = crate::v2::request::ReqResBody::from_store(query, &pool);
    let Response::Json(json) = response.into_response(query, |_| None) else {
        panic!("expected a JSON response")
    };
    identity["pendingCerts"][0] =
        serde_json::json!({ "from": key, "to": key, "block_number": 5, "sig": sig });
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&json).unwrap(),
        serde_json::json!({ "identities": [identity] })
    );
}

#[test]
fn idle_v2_link_times_out_after_two_minutes() {
    let (mut node, peer, link) = connected_node();
    node.handle_timeout(secs(60));
    let [Payload::Request(request)] = &sent_payloads(&mut node)[..] else {
        panic!("expected a keepalive request")
    };
    assert_eq!(
        request,
        &ChainRequest {
            id: 0,
            body: crate::v2::request::RequestBody::EmptyRequest
        }
    );
    peer.send(&mut node, 100, link, Payload::Request(request.clone()));
    assert!(matches!(
        &sent_payloads(&mut node)[..],
        [Payload::ReqRes(_)]
    ));
    for second in [120, 180] {
        node.handle_timeout(secs(second));
    }
    assert_eq!(sent_payloads(&mut node).len(), 2);
    node.handle_timeout(secs(240));
    assert_eq!(sent_payloads(&mut node), [Payload::Ko(0)]);
    assert_eq!(node.connected().count(), 0);
}

#[test]
fn peer_endpoint_lists_reach_all_nodes_and_trigger_dials() {
    let mut configs: Vec<Ws2pConfig> = (0..4).map(v2_config).collect();
    for config in &mut configs {
        config.outbound.max_links = 1;
    }
    let mut net = network(configs);
    for node in 1..4 {
        net.nodes[node].dial_v2(Instant::ZERO, &url(node - 1));
        net.settle();
    }
    net.advance_to(secs(1_300));
    for node in &net.nodes {
        assert_eq!(
            node.peers.v2.len(),
            3,
            "each node must know the three others"
        );
    }
    assert_eq!(
        net.links(0),
        2,
        "node 0 must have its inbound link and one link to a discovered peer"
    );
    // A renewed card reaches all nodes.
    net.nodes[0].set_current(secs(1_300), stamp(500));
    net.settle();
    let moved = net.nodes[3]
        .peers
        .v2
        .iter()
        .find(|((key, _), _)| *key == net.nodes[0].key())
        .unwrap();
    assert_eq!(moved.1.card.created_on(), 500);
}

#[test]
fn low_bandwidth_peer_gets_chain_tip_announcements_but_no_documents() {
    let mut configs = vec![v2_config(0), v2_config(1)];
    configs[1].v2.as_mut().unwrap().is_low_bandwidth = true;
    let mut net = network(configs);
    net.nodes[1].dial_v2(Instant::ZERO, &url(0));
    net.settle();
    assert_eq!(net.links(0), 1);
    let block =
        Document::from_json(DocumentKind::Block, &chain(1, "a").0[0], "g1", &RustCrypto).unwrap();
    net.nodes[0].publish(secs(1), &block);
    net.nodes[0].set_current(secs(1), stamp(1));
    net.settle();
    let notified = |predicate: fn(&Ws2pEvent) -> bool| {
        net.events
            .iter()
            .any(|(index, event)| *index == 1 && predicate(event))
    };
    assert!(!notified(|event| matches!(
        event,
        Ws2pEvent::Document { .. }
    )));
    assert!(notified(|event| matches!(event, Ws2pEvent::Head { .. })));
}

#[test]
fn rejected_evicted_or_timed_out_peer_is_told_disconnect_reason() {
    let (mut node, ..) = connected_node();
    node.config.inbound.max_links = 1;
    let other = ScriptedV2Peer::new("3");
    let link = node.handle_accepted_v2(secs(1)).unwrap();
    other.send(&mut node, 1, link, Payload::Connect(connect(0)));
    assert_eq!(
        sent_payloads(&mut node),
        [Payload::Ko(1)],
        "a full node must send KO 1"
    );
    node.set_members(secs(1), [other.0.key()].into());
    other.handshake(&mut node, 1, connect(0));
    assert!(
        sent_payloads(&mut node).contains(&Payload::Ko(2)),
        "the evicted peer must receive KO 2"
    );
    let link = node.handle_accepted_v2(secs(2)).unwrap();
    ScriptedV2Peer::new("4").send(&mut node, 2, link, Payload::Connect(connect(1)));
    sent_payloads(&mut node);
    node.handle_timeout(secs(17));
    assert_eq!(
        sent_payloads(&mut node),
        [Payload::Ko(0)],
        "a handshake timeout must send KO 0"
    );
    let (mut node, peer, link) = connected_node();
    peer.send(&mut node, 1, link, Payload::Ko(9));
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::PeerKo(KoReason::Unknown(9))]
    );
}

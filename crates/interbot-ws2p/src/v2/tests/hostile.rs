//! Downgrades, forgeries, malformed input and floods on version 2 links.

use super::*;
use crate::v2::message::Encoding;
use crate::v2::pkstl::{Pkstl, PkstlError, PkstlOutput};
use crate::v2::request::{ReqRes, ReqResBody, RequestBody};

/// Returns two connected test instances of the PKSTL encryption layer, which have completed their
/// handshake with each other.
fn pkstl_pair() -> [(Pkstl, ScriptedPeer); 2] {
    let [alice, bob] = ["1", "2"].map(ScriptedPeer::new);
    let layer = |byte| Pkstl::new(&RustCrypto, zeroize::Zeroizing::new([byte; 32]));
    let (mut initiator, mut responder) = (layer(1), layer(2));
    let hello = initiator.connect_message(&alice.signing_context());
    let Ok(PkstlOutput::Handshake(replies)) = responder.handle(&bob.signing_context(), &hello)
    else {
        panic!("the responder rejected CONNECT")
    };
    assert_eq!(replies.len(), 2, "expected CONNECT and ACK");
    let Ok(PkstlOutput::Handshake(acks)) = initiator.handle(&alice.signing_context(), &replies[0])
    else {
        panic!("the initiator rejected CONNECT")
    };
    // The ACK needs no response.
    assert_eq!(
        initiator.handle(&alice.signing_context(), &replies[1]),
        Ok(PkstlOutput::Handshake(vec![]))
    );
    assert_eq!(
        responder.handle(&bob.signing_context(), &acks[0]),
        Ok(PkstlOutput::Handshake(vec![]))
    );
    assert_eq!(
        (initiator.peer(), responder.peer()),
        (Some(bob.key()), Some(alice.key()))
    );
    [(initiator, alice), (responder, bob)]
}

#[test]
fn downgrade_to_v1_or_plaintext_is_rejected() {
    // A version 1 text frame on a version 2 link.
    let mut node = new_node("1", v2_config(0));
    let dial = |node: &mut Ws2p| {
        let link = node.dial_v2_for_sync(secs(0), &url(1), None).unwrap();
        node.handle_dialled(secs(0), link);
        actions(node);
        link
    };
    let link = dial(&mut node);
    node.handle_text(
        secs(1),
        link,
        &ScriptedPeer::new("2").connect("CONNECT", "mine"),
    );
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::Downgrade]);
    // A plaintext envelope where PKSTL is expected.
    let link = dial(&mut node);
    ScriptedV2Peer::new("2").send(&mut node, 1, link, Payload::Connect(connect(0)));
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::Downgrade]);
    // An envelope with an older version.
    let (mut node, peer, link) = connected_node();
    let message = Envelope {
        version: 1,
        ..peer.envelope(Payload::Ko(0))
    };
    node.handle_binary(
        secs(1),
        link,
        &message.encode_signed(peer.0.signing_context().signer),
    );
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::Downgrade]);
    // A peer with a card is dialled with version 2, even if it also has a version 1 endpoint.
    let mut node = new_node("1", v2_config(0));
    let key = ScriptedPeer::new("2").key();
    let endpoints = [v2_config(1).v2.unwrap().endpoints.remove(0)];
    let card = PeerCard::sign(
        ScriptedPeer::new("2").signing_context().signer,
        "g1",
        (key, Ws2pId(1)),
        0,
        &endpoints,
        &[],
    );
    let link = ScriptedV2Peer::new("3").handshake(&mut node, 0, connect(0));
    actions(&mut node);
    ScriptedV2Peer::new("3").send(&mut node, 1, link, Payload::Peers(vec![card]));
    let signer = ScriptedPeer::new("2");
    let old = Document::sign_peer(
        "g1",
        key,
        signer.signing_context().signer,
        Blockstamp::before_genesis(),
        &["WS2P 00000001 n9.example 80".into()],
    );
    node.insert_peer_document(&old);
    let urls = actions(&mut node).into_iter().filter_map(|action| {
        if let Ws2pAction::Dial { url, .. } = action {
            Some(url)
        } else {
            None
        }
    });
    assert_eq!(urls.collect::<Vec<_>>(), [url(1)]);
}

#[test]
fn encryption_layer_rejects_replayed_tampered_and_forged_frames() {
    let [(mut initiator, alice), (mut responder, bob)] = pkstl_pair();
    let sealed = [b"a", b"b"].map(|text| initiator.seal(text).unwrap());
    assert_eq!(
        responder.handle(&bob.signing_context(), &sealed[0]),
        Ok(PkstlOutput::Message(b"a".into()))
    );
    assert_eq!(
        responder.handle(&bob.signing_context(), &sealed[0]),
        Err(PkstlError),
        "a replay must be rejected"
    );
    assert_eq!(
        responder.handle(&bob.signing_context(), &sealed[1]),
        Ok(PkstlOutput::Message(b"b".into()))
    );
    for index in 0..sealed[1].len() {
        let mut tampered = sealed[1].clone();
        tampered[index] ^= 1;
        assert_eq!(
            initiator.handle(&alice.signing_context(), &tampered),
            Err(PkstlError)
        );
    }
    // An unencrypted USER message, a second CONNECT and a truncated header are rejected.
    let mut plaintext = crate::v2::pkstl::message(0, &[&9_u64.to_be_bytes(), b"c"]);
    plaintext.extend(sha256(&[&plaintext]));
    let again = Pkstl::new(&RustCrypto, zeroize::Zeroizing::new([3; 32]))
        .connect_message(&alice.signing_context());
    for frame in [&plaintext, &again, &again[..17].to_vec()] {
        assert_eq!(
            responder.handle(&bob.signing_context(), frame),
            Err(PkstlError)
        );
    }
    // So are a CONNECT with a bad signature and one with a low-order ephemeral key.
    let mut fresh = Pkstl::new(&RustCrypto, zeroize::Zeroizing::new([4; 32]));
    let mut forged = again.clone();
    forged[20] ^= 1;
    assert_eq!(
        fresh.handle(&bob.signing_context(), &forged),
        Err(PkstlError)
    );
    let mut zero = crate::v2::pkstl::message(1, &[&[0; 32], &[0; 4], alice.key().as_bytes()]);
    zero.extend(alice.signing_context().signer.sign(&zero));
    assert_eq!(fresh.handle(&bob.signing_context(), &zero), Err(PkstlError));
}

/// Checks that a peer in an encrypted session cannot impersonate another node: the sender named in
/// each message must be the public key that the peer authenticated with.
#[test]
fn message_sender_must_match_authenticated_peer_of_encrypted_session() {
    let mut node = new_node("2", v2_config(1));
    let (link, alice) = (
        node.handle_accepted_v2(secs(0)).unwrap(),
        ScriptedPeer::new("1"),
    );
    let mut layer = Pkstl::new(&RustCrypto, zeroize::Zeroizing::new([1; 32]));
    node.handle_binary(
        secs(0),
        link,
        &layer.connect_message(&alice.signing_context()),
    );
    for action in actions(&mut node) {
        let Ws2pAction::SendBinary { bytes, .. } = action else {
            panic!("{action:?}")
        };
        let Ok(PkstlOutput::Handshake(replies)) = layer.handle(&alice.signing_context(), &bytes)
        else {
            panic!("the node's PKSTL handshake is invalid")
        };
        for reply in replies {
            node.handle_binary(secs(0), link, &reply);
        }
    }
    let message = ScriptedV2Peer::new("3")
        .envelope(Payload::Connect(connect(0)))
        .encode(Encoding::Cbor);
    node.handle_binary(secs(0), link, &layer.seal(&message).unwrap());
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::AuthenticationFailed]
    );
}

#[test]
fn reordered_forged_or_forked_chunk_of_blocks_is_invalid() {
    let (a, b) = (chain(300, "a"), chain(300, "b"));
    let last = a.stamp(249).unwrap();
    let blocks = |store: &MemoryChain, range: core::ops::Range<usize>| store.0[range].to_vec();
    let swapped = [
        blocks(&a, 0..100),
        blocks(&a, 101..102),
        blocks(&a, 100..101),
        blocks(&a, 102..250),
    ]
    .concat();
    let forged = [
        blocks(&a, 0..249),
        vec![a.0[249].replace("\"nonce\":1", "\"nonce\":2")],
    ]
    .concat();
    // The real last block, with its parent hash changed to attach it to another branch.
    let [real_parent, other] = [&a, &b]
        .map(|chain| chain.0[248].parse::<serde_json::Value>().unwrap()["hash"].to_string());
    let relinked = [
        blocks(&b, 0..249),
        vec![a.0[249].replace(&real_parent, &other)],
    ]
    .concat();
    // A validly signed block can have the maximum number, which must not overflow.
    let greatest = block(u64::MAX, "a", [0; 32]);
    let range = Query::Blocks { count: 5, from: 10 };
    for (query, texts, is_valid) in [
        (Query::Chunk { last }, blocks(&a, 0..250), true),
        (Query::Chunk { last }, swapped, false),
        (Query::Chunk { last }, blocks(&b, 0..250), false),
        (
            Query::Chunk { last },
            [blocks(&b, 0..100), blocks(&a, 100..250)].concat(),
            false,
        ),
        (Query::Chunk { last }, blocks(&a, 0..249), false),
        (Query::Chunk { last }, blocks(&a, 0..251), false),
        (Query::Chunk { last }, forged, false),
        (Query::Chunk { last }, relinked, false),
        (Query::Chunk { last }, blocks(&a, 100..250), false),
        (range, vec![greatest, a.0[11].clone()], false),
        (range, blocks(&a, 10..15), true),
        (range, blocks(&a, 10..12), true),
        (range, blocks(&a, 11..15), false),
        (range, blocks(&a, 10..16), false),
        (
            range,
            [blocks(&a, 10..12), blocks(&a, 13..15)].concat(),
            false,
        ),
        (
            range,
            [blocks(&a, 10..12), blocks(&b, 12..15)].concat(),
            false,
        ),
        (Query::Block { number: 10 }, blocks(&a, 11..12), false),
    ] {
        let (mut node, peer, link) = connected_node();
        node.send_request(secs(1), link, query).unwrap();
        let Some(Payload::Request(ChainRequest { id, .. })) = sent_payloads(&mut node).pop() else {
            panic!("expected a request")
        };
        peer.send(
            &mut node,
            1,
            link,
            Payload::ReqRes(ReqRes {
                id,
                body: ReqResBody::Chunk(texts),
            }),
        );
        let output = events(&mut node);
        let [Ws2pEvent::Response { response, .. }] = &output[..] else {
            panic!("{output:?}")
        };
        assert_eq!(
            matches!(response, Response::Documents(_)),
            is_valid,
            "{query:?}"
        );
        assert!(is_valid || *response == Response::Invalid);
    }
}

/// Checks that computing a Duniter block's content hash fails if a field contains a line break. The
/// hashed text has one field per line, so a line break would let two different blocks have the same
/// hash.
#[test]
fn block_with_newline_in_field_has_no_content_hash() {
    let mut block: serde_json::Value = chain(1, "a").0[0].parse().unwrap();
    for (field, good, bad) in [
        (
            "identities",
            serde_json::json!(["a", "b"]),
            serde_json::json!(["a\nb"]),
        ),
        ("time", 1.into(), "1\n2".into()),
    ] {
        let mut hash = |value| {
            block[field] = value;
            crate::block::content_hash(block.as_object().unwrap())
        };
        assert!(hash(bad).is_none() && hash(good).is_some(), "{field}");
    }
}

#[test]
fn peer_endpoint_list_with_invalid_endorsement_is_rejected() {
    let (mut node, peer, link) = connected_node();
    let [certifier, owner, thief] = ["11", "12", "13"].map(ScriptedPeer::new);
    let certification = Certifier::sign(
        &RustCrypto,
        &certifier.identity,
        "g1",
        owner.key(),
        stamp(5),
    );
    let card = |author: &ScriptedPeer, certifiers: &[Certifier]| {
        PeerCard::sign(
            author.signing_context().signer,
            "g1",
            (author.key(), Ws2pId(1)),
            0,
            &[],
            certifiers,
        )
    };
    let good = card(&owner, core::slice::from_ref(&certification));
    assert_eq!(
        good.certifiers()
            .map(|certifier| certifier.key())
            .collect::<Vec<_>>(),
        [certifier.key()]
    );
    let stolen = card(&thief, &[certification]);
    peer.send(
        &mut node,
        1,
        link,
        Payload::Peers(vec![stolen.clone(), good.clone()]),
    );
    assert_eq!(
        node.peers
            .v2
            .keys()
            .map(|(key, _)| *key)
            .collect::<Vec<_>>(),
        [owner.key()]
    );
    // An altered card and a card of another currency are invalid too.
    let mut value = serde_json::to_value(&good).unwrap();
    value["endpoints_str"] = serde_json::json!(["CERTIFIER invalid"]);
    value["node_id"] = 2.into();
    let tampered: PeerCard = serde_json::from_value(value).unwrap();
    assert!(
        !tampered.verify("g1", &RustCrypto) && !card(&thief, &[]).verify("g1-test", &RustCrypto)
    );
    // Repeating an invalid card leads to a ban, as for any invalid document.
    for _ in 0..4 {
        peer.send(&mut node, 2, link, Payload::Peers(vec![stolen.clone()]));
    }
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::Banned]);
}

#[test]
fn unsigned_changes_to_relayed_peer_endpoint_list_are_discarded() {
    let owner = ScriptedPeer::new("11");
    let endpoints = v2_config(5).v2.unwrap().endpoints;
    let card = PeerCard::sign(
        owner.signing_context().signer,
        "g1",
        (owner.key(), Ws2pId(1)),
        0,
        &endpoints,
        &[],
    );
    let tamper = |field: &str, value: serde_json::Value| {
        let mut card = serde_json::to_value(&card).unwrap();
        *card.pointer_mut(field).unwrap() = value;
        card
    };
    let mut moved = tamper("/endpoints", serde_json::json!([]));
    moved["endpoints_str"] = serde_json::json!([endpoints[0].to_string()]);
    for tampered in [
        moved,
        tamper("/endpoints/0/network_features", serde_json::json!([2, 1])),
    ] {
        let (mut node, peer, link) = connected_node();
        let tampered: PeerCard = serde_json::from_value(tampered).unwrap();
        assert!(tampered != card && tampered.signed_text() == card.signed_text());
        peer.send(&mut node, 1, link, Payload::Peers(vec![tampered]));
        let dialled = |action| matches!(action, Ws2pAction::Dial { url: to, .. } if to == url(5));
        assert!(actions(&mut node).into_iter().any(dialled));
        assert_eq!(
            node.peers
                .v2
                .values()
                .map(|known| &known.card)
                .collect::<Vec<_>>(),
            [&card]
        );
    }
}

#[test]
fn peer_endpoint_lists_are_limited_per_public_key_and_expire() {
    let (mut node, peer, link) = connected_node();
    let card = |name: &str, node: u32, date| {
        let author = ScriptedPeer::new(name);
        PeerCard::sign(
            author.signing_context().signer,
            "g1",
            (author.key(), Ws2pId(node)),
            date,
            &[],
            &[],
        )
    };
    peer.send(
        &mut node,
        1,
        link,
        Payload::Peers((0..10).map(|index| card("11", index, 1_000)).collect()),
    );
    assert_eq!(node.peers.v2.len(), 4);
    peer.send(
        &mut node,
        1,
        link,
        Payload::Peers(vec![
            card("12", 1, 1_300),
            card("13", 1, 5_000),
            card("14", 1, 0),
        ]),
    );
    assert_eq!(node.peers.v2.len(), 7);
    node.set_current(secs(2), stamp(1_300));
    node.handle_timeout(secs(600));
    assert_eq!(
        node.peers
            .v2
            .keys()
            .map(|(key, _)| *key)
            .collect::<Vec<_>>(),
        [ScriptedPeer::new("12").key()]
    );
}

/// Checks that a peer is still dialled with WS2P version 1 if it advertises no reachable version 2
/// endpoint.
#[test]
fn peer_without_v2_endpoints_is_dialled_with_v1() {
    let (mut node, peer, link) = connected_node();
    let author = ScriptedPeer::new("11");
    let card = PeerCard::sign(
        author.signing_context().signer,
        "g1",
        (author.key(), Ws2pId(1)),
        0,
        &[],
        &[],
    );
    peer.send(&mut node, 1, link, Payload::Peers(vec![card]));
    let lines = ["WS2P 00000001 n9.example 80".into()];
    node.insert_peer_document(&Document::sign_peer(
        "g1",
        author.key(),
        author.signing_context().signer,
        Blockstamp::before_genesis(),
        &lines,
    ));
    assert!(actions(&mut node).iter().any(
        |action| matches!(action, Ws2pAction::Dial { url, .. } if *url == Ws2pNetwork::url(9))
    ));
}

#[test]
fn other_nodes_with_own_public_key_are_dialled_with_their_advertised_protocol_version() {
    let (mut node, peer, link) = connected_node();
    let own = ScriptedPeer::new("1");
    let endpoints = v2_config(5).v2.unwrap().endpoints;
    let card = PeerCard::sign(
        own.signing_context().signer,
        "g1",
        (own.key(), Ws2pId(5)),
        0,
        &endpoints,
        &[],
    );
    peer.send(&mut node, 1, link, Payload::Peers(vec![card]));
    let lines = [
        "WS2P 00000005 n8.example 80".into(),
        "WS2P 00000009 n9.example 80".into(),
    ];
    node.insert_peer_document(&Document::sign_peer(
        "g1",
        own.key(),
        own.signing_context().signer,
        Blockstamp::before_genesis(),
        &lines,
    ));
    let dialled = |action| {
        if let Ws2pAction::Dial { url, .. } = action {
            Some(url)
        } else {
            None
        }
    };
    let mut dialled: Vec<_> = actions(&mut node).into_iter().filter_map(dialled).collect();
    dialled.sort();
    assert_eq!(dialled, [url(5), Ws2pNetwork::url(9)]);
}

#[test]
fn advertised_endpoint_list_omits_third_party_endorsements_beyond_size_limit() {
    let owner = ScriptedPeer::new("11");
    let certifiers: Vec<Certifier> = (20..40_u8)
        .map(|name| {
            Certifier::sign(
                &RustCrypto,
                &ScriptedPeer::new(&name.to_string()).identity,
                "g1",
                owner.key(),
                stamp(5),
            )
        })
        .collect();
    let card = PeerCard::sign(
        owner.signing_context().signer,
        "g1",
        (owner.key(), Ws2pId(1)),
        0,
        &[],
        &certifiers,
    );
    assert!(card.verify("g1", &RustCrypto) && card.certifiers().count() >= 8);
}

#[test]
fn handshake_responder_asking_for_chain_download_is_disconnected() {
    let mut node = new_node("1", v2_config(0));
    node.config.v2.as_mut().unwrap().dial_plaintext = true;
    node.dial_v2(secs(0), &url(1));
    node.handle_dialled(secs(0), LinkId(0));
    actions(&mut node);
    ScriptedV2Peer::new("2").send(&mut node, 0, LinkId(0), Payload::Connect(connect(1)));
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::Protocol(ProtocolError::UnexpectedMessage)]
    );
}

#[test]
fn plaintext_is_rejected_unless_enabled() {
    let mut config = v2_config(0);
    config.v2.as_mut().unwrap().accept_plaintext = false;
    let mut node = new_node("1", config);
    let link = node.handle_accepted_v2(secs(0)).unwrap();
    assert_eq!(actions(&mut node), [], "the responder must not send first");
    ScriptedV2Peer::new("2").send(&mut node, 0, link, Payload::Connect(connect(0)));
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::Downgrade]);
}

/// Checks the response when 250 large blockchain blocks do not fit into one frame: a request for
/// exactly those blocks as a chunk is refused, and a request for a range of heights returns fewer
/// blocks.
#[test]
fn oversized_block_response_is_refused_for_whole_chunk_request_and_truncated_for_range_request() {
    let mut store = chain(250, "a");
    for block in &mut store.0 {
        block.push_str(&" ".repeat(40_000));
    }
    let last = store.stamp(249).unwrap();
    assert!(matches!(
        ReqResBody::from_store(Query::Chunk { last }, &store),
        ReqResBody::BadRequest(_)
    ));
    let query = Query::Blocks {
        count: 250,
        from: 0,
    };
    let response = ReqResBody::from_store(query, &store);
    let bytes = crate::v2::bincode::to_vec(&response).len();
    assert!(
        (MAX_RESPONSE_LEN / 2..MAX_RESPONSE_LEN).contains(&bytes),
        "{bytes}"
    );
    let read = |text: &str| Document::from_json(DocumentKind::Block, text, "g1", &RustCrypto).ok();
    assert!(matches!(
        response.into_response(query, read),
        Response::Documents(blocks) if blocks.len() > 100
    ));
    // A chunk whose first block is not stored is not announced.
    store = chain(600, "a");
    let target = |store: &MemoryChain| {
        SyncTarget::from_store(store, ConnectKind::Sync(None))
            .unwrap()
            .chunks()
            .count()
    };
    assert_eq!(target(&store), 3);
    store.0[250] = String::new();
    assert_eq!(target(&store), 2);
}

#[test]
fn unknown_feature_and_flag_bits_are_ignored() {
    let mut node = new_node("1", v2_config(0));
    let unknown_bits = Connect {
        api_features: [0xff; 4],
        flags_queries: vec![0xf0, 0xff],
        ..connect(0)
    };
    ScriptedV2Peer::new("2").handshake(&mut node, 0, unknown_bits);
    assert_eq!(node.connected().count(), 1);
    // An endpoint with an unknown network feature is not dialled.
    let mut endpoint = v2_config(1).v2.unwrap().endpoints.remove(0);
    endpoint.network_features = vec![0x12];
    assert!(!endpoint.is_supported());
    endpoint.network_features = vec![2, 1];
    assert!(!endpoint.is_supported());
    // A node without the low-bandwidth feature rejects a peer that has it.
    let mut config = v2_config(0);
    config.v2.as_mut().unwrap().features = 0;
    let mut node = new_node("1", config);
    let link = node.handle_accepted_v2(secs(0)).unwrap();
    ScriptedV2Peer::new("2").send(&mut node, 0, link, Payload::Connect(connect(0)));
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::Rejected(
            RejectReason::LowBandwidthUnsupported
        )]
    );
}

#[test]
fn malformed_unexpected_or_oversized_v2_frames_close_link() {
    let (mut node, peer, link) = connected_node();
    let good = peer.envelope(Payload::Blocks(vec![]));
    let signed = good.encode_signed(peer.0.signing_context().signer);
    for frame in [
        &[][..],
        &[2, 0, 0, 0],
        &signed[..signed.len() - 1],
        &[&signed[..], &[0]].concat(),
    ] {
        node.handle_binary(secs(1), link, frame);
    }
    assert_eq!(
        disconnect_reasons(&mut node),
        [],
        "four errors must not close the link"
    );
    node.handle_binary(secs(1), link, b"hello");
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::Protocol(ProtocolError::Malformed)]
    );
    // Runs `work` on a link and returns why it was closed. Link 0 is new, and link 1 is
    // established.
    let end = |index: usize, work: &dyn Fn(&mut Ws2p, LinkId)| {
        let (mut node, _, mut link) = connected_node();
        if index == 0 {
            link = node.handle_accepted_v2(secs(1)).unwrap();
        }
        work(&mut node, link);
        disconnect_reasons(&mut node)
    };
    let send = |payload: Payload| {
        move |node: &mut Ws2p, link| ScriptedV2Peer::new("2").send(node, 1, link, payload.clone())
    };
    let request = || {
        Payload::Request(ChainRequest {
            id: 1,
            body: RequestBody::CurrentBlockstamp,
        })
    };
    assert_eq!(
        end(0, &send(request())),
        [DisconnectReason::Protocol(ProtocolError::NotAuthenticated)]
    );
    assert_eq!(
        end(0, &send(Payload::Ack([0; 32]))),
        [DisconnectReason::Protocol(ProtocolError::UnexpectedMessage)]
    );
    assert_eq!(
        end(1, &send(Payload::Connect(connect(0)))),
        [DisconnectReason::Protocol(ProtocolError::UnexpectedMessage)]
    );
    assert_eq!(end(1, &send(request())), []);
    let other =
        |node: &mut Ws2p, link| ScriptedV2Peer::new("3").send(node, 1, link, Payload::Ko(0));
    assert_eq!(
        end(1, &other),
        [DisconnectReason::Rejected(RejectReason::KeyMismatch)]
    );
    let mut forged = signed.clone();
    *forged.last_mut().unwrap() ^= 1;
    assert_eq!(
        end(1, &|node, link| node.handle_binary(secs(1), link, &forged)),
        [DisconnectReason::AuthenticationFailed]
    );
    for (index, max) in [(0, MAX_HANDSHAKE_FRAME_LEN), (1, MAX_FRAME_LEN)] {
        let long = vec![2; max + 1];
        assert_eq!(
            end(index, &|node, link| node.handle_binary(
                secs(1),
                link,
                &long
            )),
            [DisconnectReason::FrameTooLarge]
        );
        assert_eq!(
            end(index, &|node, link| node.handle_binary(
                secs(1),
                link,
                &long[1..]
            )),
            []
        );
    }
    // A version 1 link ignores binary frames.
    let mut node = new_node("1", v2_config(0));
    let link = ScriptedPeer::new("2").handshake(&mut node, secs(0), "CONNECT");
    node.handle_binary(secs(1), link, &signed);
    assert_eq!(node.connected().count(), 1);
}

#[test]
fn v2_requests_over_rate_limit_get_error() {
    let (mut node, peer, link) = connected_node();
    for id in 1..=201 {
        peer.send(
            &mut node,
            1,
            link,
            Payload::Request(ChainRequest {
                id,
                body: RequestBody::CurrentBlockstamp,
            }),
        );
    }
    let refused = ReqRes {
        id: 201,
        body: ReqResBody::BadRequest("Too many requests".into()),
    };
    assert_eq!(sent_payloads(&mut node), [Payload::ReqRes(refused)]);
}

#[test]
fn envelope_or_document_with_too_many_items_is_refused_without_decoding_it() {
    let (mut node, peer, link) = connected_node();
    let cbor = |texts| peer.envelope(Payload::Blocks(texts)).encode(Encoding::Cbor);
    assert!(Envelope::decode(&cbor(vec!["x".repeat(2 << 20)])).is_ok());

    let envelope = cbor(vec![String::new(); 1 << 20]);
    let document = format!("[{}]", [r#"{"":0}"#; 1 << 17].join(","));
    let memory = allocation_counter::measure(|| {
        assert!(Envelope::decode(&envelope).is_err());
        assert!(Document::from_json(DocumentKind::Block, &document, "g1", &RustCrypto).is_err());
        peer.send(&mut node, 1, link, Payload::Blocks(vec![document]));
    });
    assert!(memory.bytes_max < 8 << 20, "{memory:?}");
}

/// An honest peer can exceed that limit by relaying what strangers push.
#[test]
fn response_is_accepted_over_the_verification_rate_limit() {
    let (mut node, peer, link) = connected_node();
    let query = node.send_request(secs(1), link, Query::Current).unwrap();
    let state = node.links.get_mut(&link).unwrap();
    state.verification_limiter.consume(secs(1), 20_000);

    let response = ReqRes {
        id: query.0 as u32,
        body: ReqResBody::EmptyResponse,
    };
    peer.send(&mut node, 1, link, Payload::ReqRes(response));
    let response = Response::Empty;
    assert_eq!(
        events(&mut node),
        [Ws2pEvent::Response {
            link,
            query,
            response
        }]
    );
}

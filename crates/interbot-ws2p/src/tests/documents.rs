//! Verification, deduplication and relaying of documents.

use super::*;

/// Returns a message that pushes a Duniter identity document, signed by `peer`.
fn identity(peer: &ScriptedPeer, uid: &str) -> String {
    frame::push(
        "IDENTITY",
        "identity",
        &peer.pending_identity(uid).to_string(),
    )
}

fn documents(node: &mut Ws2p) -> Vec<Document> {
    let select = |event| {
        if let Ws2pEvent::Document { document, .. } = event {
            Some(document)
        } else {
            None
        }
    };
    events(node).into_iter().filter_map(select).collect()
}

#[test]
fn document_is_reported_once_and_relayed_to_peers_that_lack_it() {
    let mut node = new_node("1", config(1));
    let peers = ["2", "3", "4"].map(ScriptedPeer::new);
    let links = peers
        .each_ref()
        .map(|peer| peer.handshake(&mut node, secs(0), "CONNECT"));
    actions(&mut node);
    let text = identity(&peers[0], "toc");
    node.handle_text(secs(1), links[0], &text);
    node.handle_text(secs(1), links[1], &text);
    let documents = documents(&mut node);
    let [document] = &documents[..] else {
        panic!("{documents:?}")
    };
    assert_eq!(
        (document.kind(), document.issuer(), document.stamp()),
        (DocumentKind::Identity, peers[0].key(), stamp(5))
    );
    node.publish(secs(1), document);
    node.publish(secs(2), document);
    let output = actions(&mut node);
    let [
        Ws2pAction::Send {
            link,
            text: relayed,
        },
    ] = &output[..]
    else {
        panic!("{output:?}")
    };
    assert_eq!(*link, links[2]);
    assert_eq!(
        serde_json::from_str::<Value>(relayed).unwrap(),
        serde_json::from_str::<Value>(&text).unwrap()
    );
    // A document that is echoed back is ignored.
    for _ in 0..10 {
        node.handle_text(secs(3), links[2], relayed);
    }
    assert_eq!(actions(&mut node), []);
    // After a minute the per-link caches have expired.
    node.publish(secs(62), document);
    assert_eq!(actions(&mut node).len(), 3);
}

#[test]
fn peer_is_banned_after_host_rejects_its_document_five_times() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    let text = identity(&ScriptedPeer::new("3"), "toc");
    actions(&mut node);
    for second in 1..=5 {
        node.handle_text(secs(second), link, &text);
        let documents = documents(&mut node);
        assert_eq!(
            documents.len(),
            1,
            "a rejected document must be reported again"
        );
        node.reject_document(secs(second), link, &documents[0]);
    }
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::Banned]);
}

#[test]
fn pushed_document_is_classified_by_json_key_and_message_name_is_ignored() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    node.handle_text(
        secs(1),
        link,
        &identity(&peer, "toc").replace("\"IDENTITY\"", "4"),
    );
    assert_eq!(documents(&mut node).len(), 1);
}

#[test]
fn document_with_newline_in_field_is_rejected() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    node.handle_text(secs(1), link, &identity(&peer, "toc\nTimestamp: x"));
    assert_eq!(documents(&mut node), []);
}

#[test]
fn peer_endpoint_list_is_accepted_only_if_newer_and_not_expired() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    node.set_current(secs(0), stamp(1_000));
    actions(&mut node);
    let signer = test_identity("3").signer(&RustCrypto);
    let mut push = |number| {
        let lines = [
            "WS2P 00000003 n3.example 80".into(),
            "BMAS n3.example 443".into(),
        ];
        let stamp = if number == 0 {
            Blockstamp::before_genesis()
        } else {
            stamp(number)
        };
        let document = Document::sign_peer(
            "g1",
            PubKey::from_identity(&test_identity("3")),
            &*signer,
            stamp,
            &lines,
        );
        node.handle_text(
            secs(number / 100),
            link,
            &frame::push("PEER", "peer", document.json()),
        );
        let output = actions(&mut node);
        let notified = output
            .iter()
            .any(|action| matches!(action, Ws2pAction::Notify(Ws2pEvent::Document { .. })));
        let dialled = output.iter().any(
            |action| matches!(action, Ws2pAction::Dial { url, .. } if url == "ws://n3.example:80"),
        );
        (notified, dialled)
    };
    assert_eq!(
        push(799),
        (false, false),
        "an expired document must be dropped"
    );
    assert_eq!(push(800), (true, true), "a new peer must be dialled");
    assert_eq!(push(0), (false, false), "an older document must be dropped");
    assert_eq!(
        push(900),
        (true, false),
        "a renewal must not cause a second dial"
    );
}

#[test]
fn document_json_numbers_survive_round_trip() {
    let signer = test_identity("3").signer(&RustCrypto);
    let document = Document::sign_peer(
        "g1",
        PubKey::from_identity(&test_identity("3")),
        &*signer,
        Blockstamp::before_genesis(),
        &[],
    );
    for number in [
        "1500000000000000000000000000",
        "0.1234567890123456789",
        "-1e-7",
    ] {
        let json = document
            .json()
            .replacen('{', &format!(r#"{{"statusTS":{number},"#), 1);
        let read =
            |json: &str| Document::from_json(DocumentKind::Peer, json, "g1", &RustCrypto).unwrap();
        assert_eq!(read(read(&json).json()), read(&json), "{number}");
    }
}

#[test]
fn padding_is_removed_from_a_block_and_from_its_transactions() {
    let mut genuine: Value = crate::v2::tests::block(0, "", [0; 32]).parse().unwrap();
    genuine["transactions"] = json!([ScriptedPeer::new("2").transaction(1, "")]);
    let read = |block: &Value| {
        Document::from_json(DocumentKind::Block, &block.to_string(), "g1", &RustCrypto).unwrap()
    };

    for (object, name, padding) in [
        ("", "padding", json!(0)),
        ("", "monetaryMass", json!("0".repeat(511))),
        ("", "monetaryMass", json!(["0"])),
        ("", "monetaryMass", json!({})),
        ("/transactions/0", "padding", json!(0)),
        ("/transactions/0", "transactions", json!([])),
    ] {
        let mut padded = genuine.clone();
        padded.pointer_mut(object).unwrap()[name] = padding;
        assert!(read(&padded) == read(&genuine), "{object}/{name}");
    }
}

/// Duniter allows 100 lines in a transaction and, until its limit adapts, 499 in a block.
#[test]
fn longest_documents_of_duniter_are_pushed_and_none_that_would_close_the_link() {
    let peer = ScriptedPeer::new("2");
    let transaction = |outputs| peer.transaction(outputs, &"\\".repeat(255));
    let block = |transactions| {
        let mut block: Value = crate::v2::tests::block(0, "", [0; 32]).parse().unwrap();
        block["transactions"] = vec![transaction(100); transactions].into();
        block
    };

    // An output has 2,000 bytes, so 131 exceed a transaction's 256 KiB. Of the transactions with 100
    // outputs, 6 exceed a pushed frame's 1 MiB, and 37 exceed a block's 7 MiB.
    for (kind, document, is_pushed) in [
        (DocumentKind::Transaction, transaction(100), Ok(true)),
        (
            DocumentKind::Transaction,
            transaction(131),
            Err(DocumentError::TooLong),
        ),
        (DocumentKind::Block, block(5), Ok(true)),
        (DocumentKind::Block, block(6), Ok(false)),
        (DocumentKind::Block, block(37), Err(DocumentError::TooLong)),
    ] {
        let mut node = new_node("1", config(1));
        peer.handshake(&mut node, secs(0), "CONNECT");
        actions(&mut node);

        let document = Document::from_json(kind, &document.to_string(), "g1", &RustCrypto);
        let publish = |document| {
            node.publish(secs(0), &document);
            node.poll().is_some()
        };
        assert_eq!(document.map(publish), is_pushed);
    }
}

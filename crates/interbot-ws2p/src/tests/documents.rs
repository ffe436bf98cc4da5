use super::*;

/// An identity, as its owner pushes it.
fn identity(peer: &Ws2pPuppet, uid: &str) -> String {
    let (key, stamp) = (peer.key(), stamp(5));
    let text = format!(
        "Version: 10\nType: Identity\nCurrency: g1\nIssuer: {key}\nUniqueID: {uid}\nTimestamp: {stamp}\n"
    );
    let identity = serde_json::json!({ "pubkey": key.to_string(), "uid": uid, "buid": stamp.to_string(), "sig": peer.sign(&text) });
    frame::push("IDENTITY", "identity", &identity.to_string())
}

fn documents(node: &mut Ws2p) -> Vec<Document> {
    let only = |event| {
        if let Ws2pEvent::Document { document, .. } = event {
            Some(document)
        } else {
            None
        }
    };
    events(node).into_iter().filter_map(only).collect()
}

#[test]
fn a_document_is_told_once_and_goes_to_everybody_who_does_not_have_it() {
    let mut node = machine("1", config(1));
    let peers = ["2", "3", "4"].map(Ws2pPuppet::new);
    let links = peers
        .each_ref()
        .map(|peer| peer.come(&mut node, secs(0), "CONNECT"));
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
    let all = actions(&mut node);
    let [
        Ws2pAction::Send {
            link,
            text: passed_on,
        },
    ] = &all[..]
    else {
        panic!("{all:?}")
    };
    assert_eq!(*link, links[2]);
    assert_eq!(
        serde_json::from_str::<Value>(passed_on).unwrap(),
        serde_json::from_str::<Value>(&text).unwrap()
    );
    // What is sent back to where it came from does no harm.
    (0..10).for_each(|_| node.handle_text(secs(3), links[2], passed_on));
    assert_eq!(actions(&mut node), []);
    // After a minute nobody remembers.
    node.publish(secs(62), document);
    assert_eq!(actions(&mut node).len(), 3);
}

#[test]
fn a_document_that_the_chain_forbids_counts_against_who_sends_it() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    let text = identity(&Ws2pPuppet::new("3"), "toc");
    actions(&mut node);
    for at in 1..=5 {
        node.handle_text(secs(at), link, &text);
        let documents = documents(&mut node);
        assert_eq!(documents.len(), 1, "it is asked about again");
        node.refuse(secs(at), link, &documents[0]);
    }
    assert_eq!(ended(&mut node), [LinkEnd::Banned]);
}

#[test]
fn the_first_field_counts_and_not_the_name() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    node.handle_text(
        secs(1),
        link,
        &identity(&peer, "toc").replace("\"IDENTITY\"", "4"),
    );
    assert_eq!(documents(&mut node).len(), 1);
}

#[test]
fn a_line_of_its_own_cannot_be_put_into_a_field() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    node.handle_text(secs(1), link, &identity(&peer, "toc\nTimestamp: x"));
    assert_eq!(documents(&mut node), []);
}

#[test]
fn peer_documents_are_taken_if_they_are_newer_and_not_too_old() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    node.set_current(secs(0), stamp(1_000));
    actions(&mut node);
    let signer = who("3").signer(&Pure);
    let mut push = |number| {
        let lines = [
            "WS2P 00000003 n3.example 80".into(),
            "BMAS n3.example 443".into(),
        ];
        let stamp = if number == 0 {
            Blockstamp::none()
        } else {
            stamp(number)
        };
        let document = Document::peer("g1", PubKey::of(&who("3")), &*signer, stamp, &lines);
        node.handle_text(
            secs(number / 100),
            link,
            &frame::push("PEER", "peer", document.json()),
        );
        let all = actions(&mut node);
        let told = all
            .iter()
            .any(|it| matches!(it, Ws2pAction::Notify(Ws2pEvent::Document { .. })));
        let dialled = all
            .iter()
            .any(|it| matches!(it, Ws2pAction::Dial { url, .. } if url == "ws://n3.example:80"));
        (told, dialled)
    };
    assert_eq!(push(799), (false, false), "it is too old");
    assert_eq!(push(800), (true, true), "it is dialled at once");
    assert_eq!(push(0), (false, false), "older than what is known");
    assert_eq!(push(900), (true, false), "newer, and being dialled");
}

#[test]
fn a_document_is_passed_on_with_the_numbers_that_came() {
    let signer = who("3").signer(&Pure);
    let document = Document::peer(
        "g1",
        PubKey::of(&who("3")),
        &*signer,
        Blockstamp::none(),
        &[],
    );
    for number in [
        "1500000000000000000000000000",
        "0.1234567890123456789",
        "-1e-7",
    ] {
        let json = document
            .json()
            .replacen('{', &format!(r#"{{"more":{number},"#), 1);
        let read = |json: &str| Document::from_json(DocumentKind::Peer, json, "g1", &Pure).unwrap();
        assert_eq!(read(read(&json).json()), read(&json), "{number}");
    }
}

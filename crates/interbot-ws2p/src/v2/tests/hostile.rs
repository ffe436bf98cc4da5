//! What peers may send in version 2: a worse version, another branch, borrowed names, bits without meaning.

use super::super::message::Encoding;
use super::super::pkstl::{Broken, Pkstl, PkstlOutput};
use super::super::request::{ReqRes, ReqResBody, RequestBody};
use super::*;

/// Two ends of the secure layer that know each other.
fn layers() -> [(Pkstl, Ws2pPuppet); 2] {
    let [one, other] = ["1", "2"].map(Ws2pPuppet::new);
    let layer = |byte| Pkstl::new(&Pure, zeroize::Zeroizing::new([byte; 32]));
    let (mut dials, mut called) = (layer(1), layer(2));
    let hello = dials.hello(&one.me());
    let Ok(PkstlOutput::Handshake(replies)) = called.handle(&other.me(), &hello) else {
        panic!("it answers")
    };
    assert_eq!(replies.len(), 2, "CONNECT and ACK");
    let Ok(PkstlOutput::Handshake(acks)) = dials.handle(&one.me(), &replies[0]) else {
        panic!("it acknowledges")
    };
    // An ACK may come before the CONNECT.
    assert_eq!(
        dials.handle(&one.me(), &replies[1]),
        Ok(PkstlOutput::Handshake(vec![]))
    );
    assert_eq!(
        called.handle(&other.me(), &acks[0]),
        Ok(PkstlOutput::Handshake(vec![]))
    );
    assert_eq!(
        (dials.peer(), called.peer()),
        (Some(other.key()), Some(one.key()))
    );
    [(dials, one), (called, other)]
}

#[test]
fn nobody_is_talked_into_an_older_version_or_out_of_the_secure_layer() {
    // A text of version 1 where version 2 was asked for.
    let mut node = machine("1", newer(0));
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
        &Ws2pPuppet::new("2").connect("CONNECT", "mine"),
    );
    assert_eq!(ended(&mut node), [LinkEnd::Downgrade]);
    // A message in clear where PKSTL was asked for.
    let link = dial(&mut node);
    Speaker::new("2").say(&mut node, 1, link, Payload::Connect(connect(0)));
    assert_eq!(ended(&mut node), [LinkEnd::Downgrade]);
    // A version before 2 in the envelope.
    let (mut node, peer, link) = linked();
    let message = Envelope {
        version: 1,
        ..peer.envelope(Payload::Ko(0))
    };
    node.handle_binary(secs(1), link, &message.to_signed(peer.0.me().signer));
    assert_eq!(ended(&mut node), [LinkEnd::Downgrade]);
    // Who has a card is dialled in version 2, whatever its older document says.
    let mut node = machine("1", newer(0));
    let key = Ws2pPuppet::new("2").key();
    let place = [newer(1).v2.unwrap().endpoints.remove(0)];
    let card = PeerCard::sign(
        Ws2pPuppet::new("2").me().signer,
        "g1",
        (key, Ws2pId(1)),
        0,
        &place,
        &[],
    );
    let link = Speaker::new("3").come(&mut node, 0, connect(0));
    actions(&mut node);
    Speaker::new("3").say(&mut node, 1, link, Payload::Peers(vec![card]));
    let signer = Ws2pPuppet::new("2");
    let old = Document::peer(
        "g1",
        key,
        signer.me().signer,
        Blockstamp::none(),
        &["WS2P 00000001 n9.example 80".into()],
    );
    node.learn_peer(&old);
    let urls = actions(&mut node).into_iter().filter_map(|it| {
        if let Ws2pAction::Dial { url, .. } = it {
            Some(url)
        } else {
            None
        }
    });
    assert_eq!(urls.collect::<Vec<_>>(), [url(1)]);
}

#[test]
fn what_the_secure_layer_did_not_seal_for_this_place_ends_the_link() {
    let [(mut dials, one), (mut called, other)] = layers();
    let sealed = [b"a", b"b"].map(|text| dials.seal(text).unwrap());
    assert_eq!(
        called.handle(&other.me(), &sealed[0]),
        Ok(PkstlOutput::Message(b"a".into()))
    );
    assert_eq!(called.handle(&other.me(), &sealed[0]), Err(Broken), "again");
    assert_eq!(
        called.handle(&other.me(), &sealed[1]),
        Ok(PkstlOutput::Message(b"b".into()))
    );
    for at in 0..sealed[1].len() {
        let mut other_bytes = sealed[1].clone();
        other_bytes[at] ^= 1;
        assert_eq!(dials.handle(&one.me(), &other_bytes), Err(Broken));
    }
    // Nothing that is said in clear is a message, and hands are shaken once.
    let mut clear = super::super::pkstl::message(0, &[&9_u64.to_be_bytes(), b"c"]);
    clear.extend(sha256(&[&clear]));
    let again = Pkstl::new(&Pure, zeroize::Zeroizing::new([3; 32])).hello(&one.me());
    for frame in [&clear, &again, &again[..17].to_vec()] {
        assert_eq!(called.handle(&other.me(), frame), Err(Broken));
    }
    // An exchange that somebody else signed, or with a key that has one result for all.
    let mut fresh = Pkstl::new(&Pure, zeroize::Zeroizing::new([4; 32]));
    let mut forged = again.clone();
    forged[20] ^= 1;
    assert_eq!(fresh.handle(&other.me(), &forged), Err(Broken));
    let mut zero = super::super::pkstl::message(1, &[&[0; 32], &[0; 4], one.key().as_bytes()]);
    zero.extend(one.me().signer.sign(&zero));
    assert_eq!(fresh.handle(&other.me(), &zero), Err(Broken));
}

/// Nobody says in the layer of one key that it is another.
#[test]
fn a_message_in_the_secure_layer_is_of_who_opened_it() {
    let mut node = machine("2", newer(1));
    let (link, one) = (
        node.handle_accepted_v2(secs(0)).unwrap(),
        Ws2pPuppet::new("1"),
    );
    let mut layer = Pkstl::new(&Pure, zeroize::Zeroizing::new([1; 32]));
    node.handle_binary(secs(0), link, &layer.hello(&one.me()));
    for action in actions(&mut node) {
        let Ws2pAction::SendBinary { bytes, .. } = action else {
            panic!("{action:?}")
        };
        let Ok(PkstlOutput::Handshake(replies)) = layer.handle(&one.me(), &bytes) else {
            panic!("it is good")
        };
        replies
            .iter()
            .for_each(|reply| node.handle_binary(secs(0), link, reply));
    }
    let message = Speaker::new("3")
        .envelope(Payload::Connect(connect(0)))
        .to_bytes(Encoding::Cbor);
    node.handle_binary(secs(0), link, &layer.seal(&message).unwrap());
    assert_eq!(ended(&mut node), [LinkEnd::Forged]);
}

#[test]
fn chunks_out_of_order_or_of_another_branch_are_no_answer() {
    let (a, b) = (chain(300, "a"), chain(300, "b"));
    let last = a.stamp(249).unwrap();
    let blocks = |store: &Blocks, range: core::ops::Range<usize>| store.0[range].to_vec();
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
    // The true last block, bent so that it follows from a chain that somebody else made.
    let [true_one, other] = [&a, &b]
        .map(|chain| chain.0[248].parse::<serde_json::Value>().unwrap()["hash"].to_string());
    let bent = [
        blocks(&b, 0..249),
        vec![a.0[249].replace(&true_one, &other)],
    ]
    .concat();
    // Anybody can sign a block with the greatest number.
    let greatest = block(u64::MAX, "a", [0; 32]);
    let range = Query::Blocks { count: 5, from: 10 };
    for (query, texts, is_good) in [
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
        (Query::Chunk { last }, bent, false),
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
        let (mut node, peer, link) = linked();
        node.ask(secs(1), link, query).unwrap();
        let Some(Payload::Request(ChainRequest { id, .. })) = said(&mut node).pop() else {
            panic!("it asks")
        };
        peer.say(
            &mut node,
            1,
            link,
            Payload::ReqRes(ReqRes {
                id,
                body: ReqResBody::Chunk(texts),
            }),
        );
        let all = events(&mut node);
        let [Ws2pEvent::Response { response, .. }] = &all[..] else {
            panic!("{all:?}")
        };
        assert_eq!(
            matches!(response, Response::Documents(_)),
            is_good,
            "{query:?}"
        );
        assert!(is_good || *response == Response::Invalid);
    }
}

/// Or what is signed as two lines could be shown as one, and all that follows as something else.
#[test]
fn a_line_break_in_a_blocks_content_makes_it_worthless() {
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
fn a_card_that_claims_certifiers_it_has_not_is_refused() {
    let (mut node, peer, link) = linked();
    let [certifier, owner, thief] = ["11", "12", "13"].map(Ws2pPuppet::new);
    let vouched = Certifier::sign(&Pure, &certifier.identity, "g1", owner.key(), stamp(5));
    let card = |who: &Ws2pPuppet, certifiers: &[Certifier]| {
        PeerCard::sign(
            who.me().signer,
            "g1",
            (who.key(), Ws2pId(1)),
            0,
            &[],
            certifiers,
        )
    };
    let good = card(&owner, core::slice::from_ref(&vouched));
    assert_eq!(
        good.certifiers().map(|it| it.key()).collect::<Vec<_>>(),
        [certifier.key()]
    );
    let stolen = card(&thief, &[vouched]);
    peer.say(
        &mut node,
        1,
        link,
        Payload::Peers(vec![stolen.clone(), good.clone()]),
    );
    assert_eq!(
        node.peers
            .newer
            .keys()
            .map(|(key, _)| *key)
            .collect::<Vec<_>>(),
        [owner.key()]
    );
    // Nor does it help to spoil the line, or to borrow somebody's card.
    let mut value = serde_json::to_value(&good).unwrap();
    value["endpoints_str"] = serde_json::json!(["CERTIFIER nobody"]);
    value["node_id"] = 2.into();
    let spoilt: PeerCard = serde_json::from_value(value).unwrap();
    assert!(!spoilt.is_genuine("g1", &Pure) && !card(&thief, &[]).is_genuine("g1-test", &Pure));
    // Whoever goes on is banned as for any wrong document.
    (0..4).for_each(|_| peer.say(&mut node, 2, link, Payload::Peers(vec![stolen.clone()])));
    assert_eq!(ended(&mut node), [LinkEnd::Banned]);
}

#[test]
fn who_passes_a_card_on_cannot_spoil_it() {
    let owner = Ws2pPuppet::new("11");
    let place = newer(5).v2.unwrap().endpoints;
    let card = PeerCard::sign(
        owner.me().signer,
        "g1",
        (owner.key(), Ws2pId(1)),
        0,
        &place,
        &[],
    );
    let spoil = |field: &str, value: serde_json::Value| {
        let mut card = serde_json::to_value(&card).unwrap();
        *card.pointer_mut(field).unwrap() = value;
        card
    };
    let mut moved = spoil("/endpoints", serde_json::json!([]));
    moved["endpoints_str"] = serde_json::json!([place[0].to_string()]);
    for spoilt in [
        moved,
        spoil("/endpoints/0/network_features", serde_json::json!([2, 1])),
    ] {
        let (mut node, peer, link) = linked();
        let spoilt: PeerCard = serde_json::from_value(spoilt).unwrap();
        assert!(spoilt != card && spoilt.text() == card.text());
        peer.say(&mut node, 1, link, Payload::Peers(vec![spoilt]));
        let dialled = |it| matches!(it, Ws2pAction::Dial { url: place, .. } if place == url(5));
        assert!(actions(&mut node).into_iter().any(dialled));
        assert_eq!(
            node.peers
                .newer
                .values()
                .map(|known| &known.card)
                .collect::<Vec<_>>(),
            [&card]
        );
    }
}

#[test]
fn one_key_does_not_fill_the_table_of_cards_and_old_cards_make_room() {
    let (mut node, peer, link) = linked();
    let card = |name: &str, node: u32, date| {
        let who = Ws2pPuppet::new(name);
        PeerCard::sign(
            who.me().signer,
            "g1",
            (who.key(), Ws2pId(node)),
            date,
            &[],
            &[],
        )
    };
    peer.say(
        &mut node,
        1,
        link,
        Payload::Peers((0..10).map(|at| card("11", at, 1_000)).collect()),
    );
    assert_eq!(node.peers.newer.len(), 4);
    peer.say(
        &mut node,
        1,
        link,
        Payload::Peers(vec![
            card("12", 1, 1_300),
            card("13", 1, 5_000),
            card("14", 1, 0),
        ]),
    );
    assert_eq!(node.peers.newer.len(), 7);
    node.set_current(secs(2), stamp(1_300));
    node.handle_tick(secs(600));
    assert_eq!(
        node.peers
            .newer
            .keys()
            .map(|(key, _)| *key)
            .collect::<Vec<_>>(),
        [Ws2pPuppet::new("12").key()]
    );
}

/// A card without a place that can be dialled does not keep a node from being dialled in version 1.
#[test]
fn who_has_an_empty_card_is_dialled_in_version_1() {
    let (mut node, peer, link) = linked();
    let who = Ws2pPuppet::new("11");
    let card = PeerCard::sign(who.me().signer, "g1", (who.key(), Ws2pId(1)), 0, &[], &[]);
    peer.say(&mut node, 1, link, Payload::Peers(vec![card]));
    let lines = ["WS2P 00000001 n9.example 80".into()];
    node.learn_peer(&Document::peer(
        "g1",
        who.key(),
        who.me().signer,
        Blockstamp::none(),
        &lines,
    ));
    assert!(
        actions(&mut node)
            .iter()
            .any(|it| matches!(it, Ws2pAction::Dial { url, .. } if *url == Ws2pNet::url(9)))
    );
}

#[test]
fn each_other_node_of_the_own_key_is_dialled_in_the_version_that_it_speaks() {
    let (mut node, peer, link) = linked();
    let own = Ws2pPuppet::new("1");
    let place = newer(5).v2.unwrap().endpoints;
    let card = PeerCard::sign(
        own.me().signer,
        "g1",
        (own.key(), Ws2pId(5)),
        0,
        &place,
        &[],
    );
    peer.say(&mut node, 1, link, Payload::Peers(vec![card]));
    let lines = [
        "WS2P 00000005 n8.example 80".into(),
        "WS2P 00000009 n9.example 80".into(),
    ];
    node.learn_peer(&Document::peer(
        "g1",
        own.key(),
        own.me().signer,
        Blockstamp::none(),
        &lines,
    ));
    let dialled = |it| {
        if let Ws2pAction::Dial { url, .. } = it {
            Some(url)
        } else {
            None
        }
    };
    let mut dialled: Vec<_> = actions(&mut node).into_iter().filter_map(dialled).collect();
    dialled.sort();
    assert_eq!(dialled, [url(5), Ws2pNet::url(9)]);
}

#[test]
fn a_card_with_many_certifiers_keeps_those_that_fit() {
    let owner = Ws2pPuppet::new("11");
    let certifiers: Vec<Certifier> = (20..40_u8)
        .map(|name| {
            Certifier::sign(
                &Pure,
                &Ws2pPuppet::new(&name.to_string()).identity,
                "g1",
                owner.key(),
                stamp(5),
            )
        })
        .collect();
    let card = PeerCard::sign(
        owner.me().signer,
        "g1",
        (owner.key(), Ws2pId(1)),
        0,
        &[],
        &certifiers,
    );
    assert!(card.is_genuine("g1", &Pure) && card.certifiers().count() >= 8);
}

#[test]
fn who_is_called_does_not_come_for_the_chain() {
    let mut node = machine("1", newer(0));
    node.config.v2.as_mut().unwrap().dials_in_clear = true;
    node.dial_v2(secs(0), &url(1));
    node.handle_dialled(secs(0), LinkId(0));
    actions(&mut node);
    Speaker::new("2").say(&mut node, 0, LinkId(0), Payload::Connect(connect(1)));
    assert_eq!(
        ended(&mut node),
        [LinkEnd::Errors(ProtocolError::OutOfTurn)]
    );
}

#[test]
fn nobody_comes_in_clear_unless_it_is_allowed() {
    let mut config = newer(0);
    config.v2.as_mut().unwrap().takes_clear = false;
    let mut node = machine("1", config);
    let link = node.handle_accepted_v2(secs(0)).unwrap();
    assert_eq!(actions(&mut node), [], "who is called waits");
    Speaker::new("2").say(&mut node, 0, link, Payload::Connect(connect(0)));
    assert_eq!(ended(&mut node), [LinkEnd::Downgrade]);
}

/// Blocks as long as these do not fit into one frame by the chunk, and neither do answers to whoever asks for all of them at once.
#[test]
fn long_blocks_come_by_their_numbers_and_as_many_as_fit() {
    let mut store = chain(250, "a");
    store
        .0
        .iter_mut()
        .for_each(|block| block.push_str(&" ".repeat(40_000)));
    let last = store.stamp(249).unwrap();
    assert!(matches!(
        ReqResBody::new(Query::Chunk { last }, &store),
        ReqResBody::BadRequest(_)
    ));
    let query = Query::Blocks {
        count: 250,
        from: 0,
    };
    let answer = ReqResBody::new(query, &store);
    let bytes = super::super::bincode::to_vec(&answer).len();
    assert!((MAX_ANSWER / 2..MAX_ANSWER).contains(&bytes), "{bytes}");
    let read = |text: &str| Document::from_json(DocumentKind::Block, text, "g1", &Pure).ok();
    assert!(
        matches!(answer.response(query, read), Response::Documents(blocks) if blocks.len() > 100)
    );
    // A chunk that begins before the store does is not said to be there.
    store = chain(600, "a");
    let target = |store: &Blocks| {
        SyncTarget::of(store, ConnectKind::Sync(None))
            .unwrap()
            .chunks()
            .count()
    };
    assert_eq!(target(&store), 3);
    store.0[250] = String::new();
    assert_eq!(target(&store), 2);
}

#[test]
fn unknown_bits_ask_for_nothing() {
    let mut node = machine("1", newer(0));
    let strange = Connect {
        api_features: [0xff; 4],
        flags_queries: vec![0xf0, 0xff],
        ..connect(0)
    };
    Speaker::new("2").come(&mut node, 0, strange);
    assert_eq!(node.connected().count(), 1);
    // An endpoint behind an unknown network is kept and not dialled.
    let mut endpoint = newer(1).v2.unwrap().endpoints.remove(0);
    endpoint.network_features = vec![0x12];
    assert!(!endpoint.speaks_v2());
    endpoint.network_features = vec![2, 1];
    assert!(!endpoint.speaks_v2());
    // Who needs its line spared finds somebody who can do that.
    let mut config = newer(0);
    config.v2.as_mut().unwrap().features = 0;
    let mut node = machine("1", config);
    let link = node.handle_accepted_v2(secs(0)).unwrap();
    Speaker::new("2").say(&mut node, 0, link, Payload::Connect(connect(0)));
    assert_eq!(ended(&mut node), [LinkEnd::Refused(Rejection::SlowLine)]);
}

#[test]
fn garbage_counts_and_what_comes_too_early_or_too_long_ends_the_link() {
    let (mut node, peer, link) = linked();
    let good = peer.envelope(Payload::Blocks(vec![]));
    let signed = good.to_signed(peer.0.me().signer);
    for frame in [
        &[][..],
        &[2, 0, 0, 0],
        &signed[..signed.len() - 1],
        &[&signed[..], &[0]].concat(),
    ] {
        node.handle_binary(secs(1), link, frame);
    }
    assert_eq!(ended(&mut node), [], "four errors");
    node.handle_binary(secs(1), link, b"hello");
    assert_eq!(
        ended(&mut node),
        [LinkEnd::Errors(ProtocolError::Unreadable)]
    );
    let end = |at: usize, work: &dyn Fn(&mut Ws2p, LinkId)| {
        let (mut node, _, mut link) = linked();
        if at == 0 {
            link = node.handle_accepted_v2(secs(1)).unwrap();
        }
        work(&mut node, link);
        ended(&mut node)
    };
    let say = |payload: Payload| {
        move |node: &mut Ws2p, link| Speaker::new("2").say(node, 1, link, payload.clone())
    };
    let ask = || {
        Payload::Request(ChainRequest {
            id: 1,
            body: RequestBody::CurrentBlockstamp,
        })
    };
    assert_eq!(
        end(0, &say(ask())),
        [LinkEnd::Errors(ProtocolError::NotAuthenticated)]
    );
    assert_eq!(
        end(0, &say(Payload::Ack([0; 32]))),
        [LinkEnd::Errors(ProtocolError::OutOfTurn)]
    );
    assert_eq!(
        end(1, &say(Payload::Connect(connect(0)))),
        [LinkEnd::Errors(ProtocolError::OutOfTurn)]
    );
    assert_eq!(end(1, &say(ask())), []);
    let other = |node: &mut Ws2p, link| Speaker::new("3").say(node, 1, link, Payload::Ko(0));
    assert_eq!(end(1, &other), [LinkEnd::Refused(Rejection::OtherKey)]);
    let mut forged = signed.clone();
    *forged.last_mut().unwrap() ^= 1;
    assert_eq!(
        end(1, &|node, link| node.handle_binary(secs(1), link, &forged)),
        [LinkEnd::Forged]
    );
    for (at, most) in [(0, MAX_HELLO), (1, MAX_FRAME)] {
        let long = vec![2; most + 1];
        assert_eq!(
            end(at, &|node, link| node.handle_binary(secs(1), link, &long)),
            [LinkEnd::TooLong]
        );
        assert_eq!(
            end(at, &|node, link| node.handle_binary(
                secs(1),
                link,
                &long[1..]
            )),
            []
        );
    }
    // In version 1 a binary frame means nothing.
    let mut node = machine("1", newer(0));
    let link = Ws2pPuppet::new("2").come(&mut node, secs(0), "CONNECT");
    node.handle_binary(secs(1), link, &signed);
    assert_eq!(node.connected().count(), 1);
}

#[test]
fn more_requests_than_a_budget_are_refused_in_version_2_too() {
    let (mut node, peer, link) = linked();
    for id in 1..=201 {
        peer.say(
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
    assert_eq!(said(&mut node), [Payload::ReqRes(refused)]);
}

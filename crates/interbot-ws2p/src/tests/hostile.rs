//! What strangers and peers may send: nothing of it does harm, and all of it is bounded.

use super::*;
use crate::text::read_signature;

/// A node, and a peer that is connected.
fn linked() -> (Ws2p, Ws2pPuppet, LinkId) {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    (node, peer, link)
}

#[test]
fn five_errors_cut_a_link_and_what_is_no_json_is_none() {
    let error = |text: &str, is_known: bool| {
        let (mut node, _, mut link) = linked();
        if !is_known {
            link = node.handle_accepted(secs(0)).unwrap();
            actions(&mut node);
        }
        for _ in 0..4 {
            node.handle_text(secs(1), link, text);
            assert_eq!(ended(&mut node), [], "{text}");
        }
        node.handle_text(secs(1), link, text);
        let all = actions(&mut node);
        assert_eq!(
            all.is_empty(),
            all.first()
                != Some(&Ws2pAction::Close {
                    link,
                    is_abrupt: true
                }),
            "{all:?}"
        );
        all.iter().find_map(|action| match action {
            Ws2pAction::Notify(Ws2pEvent::Disconnected {
                why: LinkEnd::Errors(error),
                ..
            }) => Some(*error),
            _ => None,
        })
    };
    for text in [
        "",
        "hello",
        "{",
        r#"{"auth":"CONNECT""#,
        &"[".repeat(4_000),
        r#"{"a":1} {}"#,
        "{}",
        r#"{"body":7}"#,
    ] {
        assert_eq!(
            (error(text, false), error(text, true)),
            (None, None),
            "{text}"
        );
    }
    use ProtocolError::*;
    for (text, expected) in [
        ("1", NotAnObject),
        ("[]", NotAnObject),
        ("null", NotAnObject),
        (r#"{"auth":"connect"}"#, UnknownAuth),
        (r#"{"auth":7}"#, UnknownAuth),
        (r#"{"auth":"CONNECT"}"#, ConnectFields),
        (
            r#"{"auth":"SYNC","pub":"a","sig":"b","challenge":""}"#,
            ConnectFields,
        ),
        (
            r#"{"auth":"CONNECT","pub":"a","sig":"b","challenge":7}"#,
            ConnectFields,
        ),
        (
            r#"{"auth":"CONNECT","pub":"a","sig":"b","challenge":"c","currency":7}"#,
            ConnectFields,
        ),
        (r#"{"auth":"ACK","pub":"a"}"#, AckFields),
        (r#"{"auth":"OK","sig":{}}"#, OkFields),
        (
            r#"{"reqId":"a","body":{"name":"CURRENT","params":{}}}"#,
            NotAuthenticated,
        ),
        (r#"{"resId":"a","body":1}"#, NotAuthenticated),
        (r#"{"body":{"name":"HEAD","heads":[]}}"#, NotAuthenticated),
    ] {
        assert_eq!(error(text, false), Some(expected), "{text}");
    }
    assert_eq!(
        error(r#"{"resId":"a","body":1}"#, true),
        Some(UnknownRequest)
    );
    let long = format!(
        r#"{{"auth":"CONNECT","pub":"a","sig":"b","challenge":"{}"}}"#,
        "c".repeat(257)
    );
    assert_eq!(error(&long, false), Some(ConnectFields));
}

#[test]
fn frames_over_the_limit_cut_the_link() {
    let (mut node, _, link) = linked();
    let stranger = node.handle_accepted(secs(0)).unwrap();
    actions(&mut node);
    let frame = |length: usize| String::from("{}") + &" ".repeat(length - 2);
    for (link, most) in [(stranger, MAX_HELLO), (link, MAX_FRAME)] {
        node.handle_text(secs(1), link, &frame(most));
        assert_eq!(ended(&mut node), []);
        node.handle_text(secs(1), link, &frame(most + 1));
        assert_eq!(ended(&mut node), [LinkEnd::TooLong]);
    }
    // Whoever was asked may say more.
    let (mut node, _, link) = linked();
    node.ask(secs(1), link, Query::Current).unwrap();
    node.handle_text(secs(1), link, &frame(MAX_ANSWER));
    assert_eq!(ended(&mut node), []);
    node.handle_text(secs(1), link, &frame(MAX_ANSWER + 1));
    assert_eq!(ended(&mut node), [LinkEnd::TooLong]);
}

#[test]
fn a_challenge_of_a_megabyte_cuts_the_link_and_a_signature_in_hex_is_none() {
    let (mut node, ..) = linked();
    let peer = Ws2pPuppet::new("3");
    let link = node.handle_accepted(secs(0)).unwrap();
    actions(&mut node);
    node.handle_text(
        secs(1),
        link,
        &peer.connect("CONNECT", &"c".repeat(1 << 20)),
    );
    assert_eq!(ended(&mut node), [LinkEnd::TooLong]);
    let link = node.handle_accepted(secs(2)).unwrap();
    actions(&mut node);
    let good = peer.connect("CONNECT", "mine");
    let signature = peer.sign(&format!("WS2P:CONNECT:g1:{}:mine", peer.key()));
    let hex: String = read_signature(&signature)
        .unwrap()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    for other in [
        hex.as_str(),
        signature.trim_end_matches('='),
        &signature.replace('=', " "),
    ] {
        node.handle_text(secs(2), link, &good.replace(&signature, other));
        assert_eq!(actions(&mut node), [], "{other}");
    }
    node.handle_tick(secs(17));
    assert_eq!(
        ended(&mut node),
        [LinkEnd::Refused(Rejection::BadSignature)]
    );
}

#[test]
fn a_head_that_does_not_fit_the_usual_form_is_read_all_the_same() {
    for change in ["", "spaces", "escapes", "more"] {
        let (mut node, peer, link) = linked();
        let text = bundle(&[peer.head(&stamp(5).to_string(), 1)]);
        let text = match change {
            "spaces" => text.replace(',', " , "),
            "escapes" => text.replace("WS2POCA", r"\u0057S2POCA").replace('/', r"\/"),
            "more" => text
                .replace(r#"{"body":"#, r#"{"more":[1],"body":"#)
                .replace(r#""step""#, r#""x":{},"step""#),
            _ => text,
        };
        node.handle_text(secs(1), link, &text);
        assert_eq!(node.heads().count(), 1, "{change}");
    }
}

#[test]
fn strangers_that_only_open_sockets_are_few() {
    let (mut node, peer, _) = linked();
    let accepted = (0..1_000)
        .filter(|_| node.handle_accepted(secs(0)).is_some())
        .count();
    assert_eq!(accepted, MAX_STRANGERS);
    node.handle_tick(secs(15));
    actions(&mut node);
    assert_eq!(node.ties.len(), 1);
    assert!(node.connected().any(|(_, key, _)| key == peer.key()));
}

#[test]
fn the_same_wrong_document_five_times_is_a_ban_for_two_minutes() {
    let (mut node, peer, link) = linked();
    let wrong = r#"{"body":{"name":"IDENTITY","identity":{"uid":"toc"}}}"#;
    for at in 0..4 {
        node.handle_text(secs(at), link, wrong);
        node.handle_text(secs(at), link, &wrong.replace("toc", &format!("{at}")));
    }
    assert_eq!(actions(&mut node), [], "different ones are counted apart");
    node.handle_text(secs(5), link, wrong);
    assert_eq!(ended(&mut node), [LinkEnd::Banned]);
    peer.come(&mut node, secs(124), "CONNECT");
    assert_eq!(node.connected().count(), 0);
    peer.come(&mut node, secs(125), "CONNECT");
    assert_eq!(node.connected().count(), 1);
    // Empty bundles are wrong documents, too; and after a minute the count begins anew.
    let link = node.connected().next().unwrap().0;
    for at in [130, 131, 132, 133, 191, 192] {
        node.handle_text(secs(at), link, &bundle(&[]));
    }
    assert_eq!(node.connected().count(), 1);
    (0..3).for_each(|_| node.handle_text(secs(193), link, &bundle(&[])));
    assert_eq!(node.connected().count(), 0);
}

#[test]
fn ten_thousand_heads_are_checked_up_to_a_budget_and_kept_up_to_a_number() {
    let (mut node, peer, link) = linked();
    let one = peer.head(&stamp(5).to_string(), 1);
    // Each claims another node of the key, so that nothing is known; the signatures do not fit.
    let heads: Vec<Value> = (0..10_000_u32)
        .map(|at| {
            let mut head = one.clone();
            let line = one["messageV2"]
                .as_str()
                .unwrap()
                .replace("0000abcd", &Ws2pId(at).to_string());
            head["messageV2"] = line.into();
            head
        })
        .collect();
    // All in one array are more than a peer may send that was asked nothing.
    let (mut other, _, other_link) = linked();
    other.handle_text(secs(1), other_link, &bundle(&heads));
    assert_eq!(ended(&mut other), [LinkEnd::TooLong]);
    node.ask(secs(1), link, Query::Current).unwrap();
    node.handle_text(secs(1), link, &bundle(&heads));
    assert_eq!((node.heads().count(), node.connected().count()), (0, 1));
    // What it may make others check is used up, and comes back.
    node.handle_text(secs(1), link, &bundle(core::slice::from_ref(&one)));
    assert_eq!(node.heads().count(), 0);
    node.handle_text(secs(2), link, &bundle(&[one]));
    assert_eq!(node.heads().count(), 1);
}

#[test]
fn heads_of_blocks_far_ahead_wait_in_bounded_number() {
    let (mut node, _, link) = linked();
    node.add_block(secs(0), stamp(4));
    for name in 3..=250_u8 {
        for node_id in 0..2 {
            let peer = Ws2pPuppet::new(&name.to_string());
            let line = format!(
                "WS2P:HEAD:1:{}:{}:{node_id:08x}:duniter:1.8.7:1",
                peer.key(),
                stamp(u64::MAX / 2)
            );
            let head = serde_json::json!({ "message": line, "sig": peer.sign(&line) });
            node.handle_text(secs(u64::from(name)), link, &bundle(&[head]));
        }
    }
    assert_eq!(node.heads().count(), 0);
    assert_eq!(
        (events(&mut node).len(), node.heads.waiting.len()),
        (1, 256)
    );
}

#[test]
fn more_requests_than_a_budget_are_refused() {
    let (mut node, _, link) = linked();
    for at in 0..300 {
        node.handle_text(
            secs(1),
            link,
            &format!(r#"{{"reqId":"{at}","body":{{"name":"CURRENT","params":{{}}}}}}"#),
        );
    }
    let all = actions(&mut node);
    let asked = all
        .iter()
        .filter(|action| matches!(action, Ws2pAction::Answer { .. }))
        .count();
    assert_eq!((asked, all.len()), (200, 300));
    let Some(Ws2pAction::Send { text, .. }) = all.last() else {
        panic!("the last one is refused")
    };
    assert_eq!(&**text, r#"{"resId":"299","err":"Too many requests"}"#);
}

/// Whoever fetched the chain may come again, and not without end.
#[test]
fn links_for_fetching_the_chain_are_few() {
    let mut node = machine(
        "1",
        Ws2pConfig {
            closes_refused: true,
            ..config(1)
        },
    );
    let come =
        |node: &mut Ws2p, name: u8| Ws2pPuppet::new(&name.to_string()).come(node, secs(0), "SYNC");
    (0..6).for_each(|_| _ = come(&mut node, 2));
    assert_eq!(node.connected().count(), 4, "of one key");
    for name in 3..30 {
        let link = come(&mut node, name);
        node.close(secs(0), link);
    }
    (3..30).for_each(|name| (0..4).for_each(|_| _ = come(&mut node, name)));
    assert_eq!(node.connected().count(), 60, "of all");
}

#[test]
fn long_answers_count_as_many_requests() {
    let (mut node, peer) = (machine("1", config(1)), Ws2pPuppet::new("2"));
    let link = peer.come(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    let store = super::queries::Blocks(vec![" ".repeat(100_000); 100]);
    let mut bytes = 0;
    for _ in 0..200 {
        node.answer(
            secs(1),
            link,
            "1",
            Query::Blocks {
                count: 5_000,
                from: 0,
            },
            &store,
        );
        while let Some(Ws2pAction::Send { text, .. }) = node.poll() {
            assert!(text.len() < MAX_ANSWER);
            bytes += text.len();
        }
    }
    assert!((50 << 20..60 << 20).contains(&bytes), "{bytes}");
}

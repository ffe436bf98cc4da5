//! Malformed input and floods on version 1 links.

use super::*;
use crate::text::parse_signature;

/// Returns a node with one established inbound link.
fn connected_node() -> (Ws2p, ScriptedPeer, LinkId) {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    (node, peer, link)
}

#[test]
fn fifth_protocol_error_closes_link_but_invalid_json_is_ignored() {
    let error = |text: &str, is_authenticated: bool| {
        let (mut node, _, mut link) = connected_node();
        if !is_authenticated {
            link = node.handle_accepted(secs(0)).unwrap();
            actions(&mut node);
        }
        for _ in 0..4 {
            node.handle_text(secs(1), link, text);
            assert_eq!(disconnect_reasons(&mut node), [], "{text}");
        }
        node.handle_text(secs(1), link, text);
        let output = actions(&mut node);
        assert_eq!(
            output.is_empty(),
            output.first()
                != Some(&Ws2pAction::Close {
                    link,
                    is_abrupt: true
                }),
            "{output:?}"
        );
        output.iter().find_map(|action| match action {
            Ws2pAction::Notify(Ws2pEvent::Disconnected {
                reason: DisconnectReason::Protocol(error),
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
        (r#"{"auth":"CONNECT"}"#, MalformedConnect),
        (
            r#"{"auth":"SYNC","pub":"a","sig":"b","challenge":""}"#,
            MalformedConnect,
        ),
        (
            r#"{"auth":"CONNECT","pub":"a","sig":"b","challenge":7}"#,
            MalformedConnect,
        ),
        (
            r#"{"auth":"CONNECT","pub":"a","sig":"b","challenge":"c","currency":7}"#,
            MalformedConnect,
        ),
        (r#"{"auth":"ACK","pub":"a"}"#, MalformedAck),
        (r#"{"auth":"OK","sig":{}}"#, MalformedOk),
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
    assert_eq!(error(&long, false), Some(MalformedConnect));
}

#[test]
fn oversized_frame_closes_link() {
    let (mut node, _, link) = connected_node();
    let unauthenticated = node.handle_accepted(secs(0)).unwrap();
    actions(&mut node);
    let frame = |length: usize| String::from("{}") + &" ".repeat(length - 2);
    for (link, max) in [
        (unauthenticated, MAX_HANDSHAKE_FRAME_LEN),
        (link, MAX_FRAME_LEN),
    ] {
        node.handle_text(secs(1), link, &frame(max));
        assert_eq!(disconnect_reasons(&mut node), []);
        node.handle_text(secs(1), link, &frame(max + 1));
        assert_eq!(
            disconnect_reasons(&mut node),
            [DisconnectReason::FrameTooLarge]
        );
    }
    // A pending request raises the limit.
    let (mut node, _, link) = connected_node();
    node.send_request(secs(1), link, Query::Current).unwrap();
    node.handle_text(secs(1), link, &frame(MAX_RESPONSE_LEN));
    assert_eq!(disconnect_reasons(&mut node), []);
    node.handle_text(secs(1), link, &frame(MAX_RESPONSE_LEN + 1));
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::FrameTooLarge]
    );
}

#[test]
fn handshake_with_huge_challenge_or_non_base64_signature_is_rejected() {
    let (mut node, ..) = connected_node();
    let peer = ScriptedPeer::new("3");
    let link = node.handle_accepted(secs(0)).unwrap();
    actions(&mut node);
    node.handle_text(
        secs(1),
        link,
        &peer.connect("CONNECT", &"c".repeat(1 << 20)),
    );
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::FrameTooLarge]
    );
    let link = node.handle_accepted(secs(2)).unwrap();
    actions(&mut node);
    let good = peer.connect("CONNECT", "mine");
    let signature = peer.sign(&format!("WS2P:CONNECT:g1:{}:mine", peer.key()));
    let hex = hex::encode(parse_signature(&signature).unwrap());
    for other in [
        hex.as_str(),
        signature.trim_end_matches('='),
        &signature.replace('=', " "),
    ] {
        node.handle_text(secs(2), link, &good.replace(&signature, other));
        assert_eq!(actions(&mut node), [], "{other}");
    }
    node.handle_timeout(secs(17));
    assert_eq!(
        disconnect_reasons(&mut node),
        [DisconnectReason::Rejected(RejectReason::BadSignature)]
    );
}

#[test]
fn chain_tip_announcement_with_unusual_json_formatting_is_accepted() {
    for change in ["", "spaces", "escapes", "more"] {
        let (mut node, peer, link) = connected_node();
        let text = heads_frame(&[peer.head(&stamp(5).to_string(), 1)]);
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
fn pending_inbound_handshakes_are_limited() {
    let (mut node, peer, _) = connected_node();
    let accepted = (0..1_000)
        .filter(|_| node.handle_accepted(secs(0)).is_some())
        .count();
    assert_eq!(accepted, MAX_PENDING_HANDSHAKES);
    node.handle_timeout(secs(15));
    actions(&mut node);
    assert_eq!(node.links.len(), 1);
    assert!(node.connected().any(|(_, key, _)| key == peer.key()));
}

#[test]
fn peer_sending_same_invalid_document_five_times_is_banned_for_two_minutes() {
    let (mut node, peer, link) = connected_node();
    let invalid = r#"{"body":{"name":"IDENTITY","identity":{"uid":"toc"}}}"#;
    for second in 0..4 {
        node.handle_text(secs(second), link, invalid);
        node.handle_text(
            secs(second),
            link,
            &invalid.replace("toc", &format!("{second}")),
        );
    }
    assert_eq!(
        actions(&mut node),
        [],
        "different documents must be counted separately"
    );
    node.handle_text(secs(5), link, invalid);
    assert_eq!(disconnect_reasons(&mut node), [DisconnectReason::Banned]);
    peer.handshake(&mut node, secs(124), "CONNECT");
    assert_eq!(node.connected().count(), 0);
    peer.handshake(&mut node, secs(125), "CONNECT");
    assert_eq!(node.connected().count(), 1);
    // An empty list of HEADs counts as an invalid document. The count expires after a minute.
    let link = node.connected().next().unwrap().0;
    for second in [130, 131, 132, 133, 191, 192] {
        node.handle_text(secs(second), link, &heads_frame(&[]));
    }
    assert_eq!(node.connected().count(), 1);
    for _ in 0..3 {
        node.handle_text(secs(193), link, &heads_frame(&[]));
    }
    assert_eq!(node.connected().count(), 0);
}

#[test]
fn node_of_the_same_key_may_repeat_an_invalid_document_without_limit() {
    let mut node = new_node("1", config(1));
    let link = ScriptedPeer::new("1").handshake(&mut node, secs(0), "CONNECT");
    for _ in 0..=u8::MAX {
        node.handle_text(secs(0), link, &heads_frame(&[]));
    }
    assert_eq!(node.connected().count(), 1);
}

#[test]
fn chain_tip_announcement_flood_hits_signature_verification_rate_limit() {
    let (mut node, peer, link) = connected_node();
    let valid = peer.head(&stamp(5).to_string(), 1);
    // Each HEAD claims another WS2PID, so none is a duplicate and all are invalid.
    let heads: Vec<Value> = (0..10_000_u32)
        .map(|index| {
            let mut head = valid.clone();
            let line = valid["messageV2"]
                .as_str()
                .unwrap()
                .replace("0000abcd", &Ws2pId(index).to_string());
            head["messageV2"] = line.into();
            head
        })
        .collect();
    // Without a pending request, the frame is too large.
    let (mut other, _, other_link) = connected_node();
    other.handle_text(secs(1), other_link, &heads_frame(&heads));
    assert_eq!(
        disconnect_reasons(&mut other),
        [DisconnectReason::FrameTooLarge]
    );
    node.send_request(secs(1), link, Query::Current).unwrap();
    node.handle_text(secs(1), link, &heads_frame(&heads));
    assert_eq!((node.heads().count(), node.connected().count()), (0, 1));
    // The verification rate limit is exhausted, and then refills.
    node.handle_text(secs(1), link, &heads_frame(core::slice::from_ref(&valid)));
    assert_eq!(node.heads().count(), 0);
    node.handle_text(secs(2), link, &heads_frame(&[valid]));
    assert_eq!(node.heads().count(), 1);
}

#[test]
fn buffered_announcements_of_unknown_blocks_are_bounded() {
    let (mut node, _, link) = connected_node();
    node.add_block(secs(0), stamp(4));
    for name in 3..=250_u8 {
        for node_id in 0..2 {
            let peer = ScriptedPeer::new(&name.to_string());
            let line = format!(
                "WS2P:HEAD:1:{}:{}:{node_id:08x}:duniter:1.8.7:1",
                peer.key(),
                stamp(u64::MAX / 2)
            );
            let head = serde_json::json!({ "message": line, "sig": peer.sign(&line) });
            node.handle_text(secs(u64::from(name)), link, &heads_frame(&[head]));
        }
    }
    assert_eq!(node.heads().count(), 0);
    assert_eq!(
        (events(&mut node).len(), node.heads.pending.len()),
        (1, 256)
    );
}

#[test]
fn requests_over_rate_limit_get_error() {
    let (mut node, _, link) = connected_node();
    for index in 0..300 {
        node.handle_text(
            secs(1),
            link,
            &format!(r#"{{"reqId":"{index}","body":{{"name":"CURRENT","params":{{}}}}}}"#),
        );
    }
    let output = actions(&mut node);
    let dispatched = output
        .iter()
        .filter(|action| matches!(action, Ws2pAction::HandleRequest { .. }))
        .count();
    assert_eq!((dispatched, output.len()), (200, 300));
    let Some(Ws2pAction::Send { text, .. }) = output.last() else {
        panic!("expected an error response to the last request")
    };
    assert_eq!(&**text, r#"{"resId":"299","err":"Too many requests"}"#);
}

/// Checks that the limits on links for downloading the blockchain also apply to peers that
/// reconnect.
#[test]
fn chain_download_links_are_limited_per_peer_key_and_in_total() {
    let mut node = new_node(
        "1",
        Ws2pConfig {
            close_rejected: true,
            ..config(1)
        },
    );
    let handshake = |node: &mut Ws2p, name: u8| {
        ScriptedPeer::new(&name.to_string()).handshake(node, secs(0), "SYNC")
    };
    for _ in 0..6 {
        handshake(&mut node, 2);
    }
    assert_eq!(node.connected().count(), 4, "sync links of one key");
    for name in 3..30 {
        let link = handshake(&mut node, name);
        node.close(secs(0), link);
    }
    for name in 3..30 {
        for _ in 0..4 {
            handshake(&mut node, name);
        }
    }
    assert_eq!(node.connected().count(), 60, "sync links of all keys");
}

#[test]
fn large_responses_consume_request_rate_limit() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    let store = super::queries::MemoryChain(vec![" ".repeat(100_000); 100]);
    let mut bytes = 0;
    for _ in 0..200 {
        node.reply_from_store(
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
            assert!(text.len() < MAX_RESPONSE_LEN);
            bytes += text.len();
        }
    }
    assert!((50 << 20..60 << 20).contains(&bytes), "{bytes}");
}

#[test]
fn json_with_too_many_arrays_and_objects_is_ignored() {
    for (item, is_ignored) in [("{}", true), ("[]", true), (r#""\"{[\\""#, false)] {
        let (mut node, _, link) = connected_node();
        node.send_request(secs(1), link, Query::Current).unwrap();
        actions(&mut node);

        let items = vec![item; 1 << 17].join(",");
        let request = frame::request("a\\", &format!("[{items}]"));
        node.handle_text(secs(1), link, &request);
        assert_eq!(node.poll().is_none(), is_ignored, "{item}");
    }
}

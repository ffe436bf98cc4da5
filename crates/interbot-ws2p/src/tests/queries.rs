//! Version 1 requests and responses.

use super::*;
use crate::frame;

/// An in-memory blockchain for tests: the JSON text of each block, indexed by height.
pub(crate) struct MemoryChain(pub(crate) Vec<String>);

impl MemoryChain {
    fn new(count: u64) -> Self {
        Self(
            (0..count)
                .map(|number| format!(r#"{{"number":{number}}}"#))
                .collect(),
        )
    }
}

impl BlockSource for MemoryChain {
    fn current(&self) -> Option<u64> {
        (self.0.len() as u64).checked_sub(1)
    }

    fn block(&self, number: u64) -> Option<&str> {
        self.0
            .get(usize::try_from(number).ok()?)
            .map(String::as_str)
    }
}

/// Returns how a node whose blockchain has `count` blocks responds to a request with the JSON
/// `body`.
fn response_to(count: u64, body: &str) -> String {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    actions(&mut node);
    node.handle_text(
        secs(1),
        link,
        &format!(r#"{{"reqId":"q\"1","body":{body}}}"#),
    );
    let mut output = actions(&mut node);
    if let Some(Ws2pAction::HandleRequest {
        link,
        request,
        query,
        ..
    }) = output.first().cloned()
    {
        node.reply_from_store(secs(1), link, &request, query, &MemoryChain::new(count));
        output = actions(&mut node);
    }
    let [Ws2pAction::Send { text, .. }] = &output[..] else {
        panic!("{output:?}")
    };
    let value: Value = serde_json::from_str(text).unwrap();
    assert_eq!(value["resId"], "q\"1");
    let mut fields = value
        .as_object()
        .unwrap()
        .iter()
        .filter(|(name, _)| *name != "resId");
    fields
        .next()
        .map(|(name, value)| format!("{name} {value}"))
        .unwrap()
}

#[test]
fn responses_and_errors_match_duniter_reference_implementation() {
    let list = |numbers: &[u64]| {
        let blocks: Vec<String> = numbers
            .iter()
            .map(|number| format!(r#"{{"number":{number}}}"#))
            .collect();
        format!("body [{}]", blocks.join(","))
    };
    for (body, expected) in [
        (
            r#"{"name":"CURRENT","params":{}}"#,
            String::from(r#"body {"number":5}"#),
        ),
        (
            r#"{"name":"BLOCK_BY_NUMBER","params":{"number":3}}"#,
            r#"body {"number":3}"#.into(),
        ),
        (
            r#"{"name":"BLOCK_BY_NUMBER","params":{"number":"3"}}"#,
            r#"body {"number":3}"#.into(),
        ),
        (
            r#"{"name":"BLOCK_BY_NUMBER","params":{"number":6}}"#,
            "err {}".into(),
        ),
        (
            r#"{"name":"BLOCK_BY_NUMBER","params":{}}"#,
            r#"err "Wrong param `number`""#.into(),
        ),
        (
            r#"{"name":"BLOCKS_CHUNK","params":{"count":3,"fromNumber":1}}"#,
            list(&[1, 2, 3]),
        ),
        (
            r#"{"name":"BLOCKS_CHUNK","params":{"count":5000,"fromNumber":4}}"#,
            list(&[4, 5]),
        ),
        (
            r#"{"name":"BLOCKS_CHUNK","params":{"count":5000,"fromNumber":6}}"#,
            "body []".into(),
        ),
        (
            r#"{"name":"BLOCKS_CHUNK","params":{"count":5001,"fromNumber":1}}"#,
            r#"err "Count is too high""#.into(),
        ),
        (
            r#"{"name":"BLOCKS_CHUNK","params":{"count":"x","fromNumber":1}}"#,
            r#"err "Wrong param `count`""#.into(),
        ),
        (
            r#"{"name":"BLOCKS_CHUNK","params":{"count":1}}"#,
            r#"err "Wrong param `fromNumber`""#.into(),
        ),
        (
            r#"{"name":"WOT_REQUIREMENTS_OF_PENDING","params":{"minCert":1}}"#,
            r#"body {"identities":[]}"#.into(),
        ),
        (
            r#"{"name":"WOT_REQUIREMENTS_OF_PENDING","params":{}}"#,
            r#"err "Wrong param `minCert`""#.into(),
        ),
        (r#"{"name":"KNOWN_PEERS","params":{}}"#, "body []".into()),
        (r#"{"name":"NO_SUCH","params":{}}"#, "err {}".into()),
        (r#"{"name":"CURRENT"}"#, r#"body {"number":5}"#.into()),
        (r#"{"name":"BLOCK_BY_NUMBER"}"#, "err {}".into()),
        ("null", "body {}".into()),
        ("{}", "body {}".into()),
        (
            r#"{"name":"MILESTONES","params":{}}"#,
            r#"err "Wrong param `page`""#.into(),
        ),
        (
            r#"{"name":"MILESTONES","params":{"page":1}}"#,
            r#"err {"httpCode":400,"uerr":{"message":"Incorrect page number","ucode":2035}}"#
                .into(),
        ),
    ] {
        assert_eq!(response_to(6, body), expected, "{body}");
    }
    assert_eq!(
        response_to(0, r#"{"name":"CURRENT","params":{}}"#),
        "body null"
    );
}

#[test]
fn every_250th_block_is_a_checkpoint_once_too_old_to_be_forked() {
    let body = r#"{"name":"MILESTONES_PAGE","params":{}}"#;
    let sizes =
        |pages| format!(r#"body {{"chunkSize":250,"milestonesPerPage":50,"totalPages":{pages}}}"#);
    assert_eq!(
        (response_to(12_600, body), response_to(12_601, body)),
        (sizes(0), sizes(1))
    );
    let page = response_to(12_601, r#"{"name":"MILESTONES","params":{"page":1}}"#);
    let page: Value = serde_json::from_str(page.strip_prefix("body ").unwrap()).unwrap();
    let numbers: Vec<u64> = page["blocks"]
        .as_array()
        .unwrap()
        .iter()
        .map(|block| block["number"].as_u64().unwrap())
        .collect();
    assert_eq!(
        (numbers.len(), numbers[0], numbers[49], &page["currentPage"]),
        (50, 249, 12_499, &1.into())
    );
}

#[test]
fn list_of_blocks_ends_before_it_has_too_many_arrays_and_objects() {
    // Four of these reach the limit, and leave nothing for the envelope.
    let block = format!("[{}{{}}]", "{},".repeat((1 << 15) - 2));
    let chain = MemoryChain(vec![block; 5]);
    let reply = Query::Blocks { count: 5, from: 0 }.reply_from_store(&chain);

    let response = frame::parse_json(&frame::response("1", &reply)).unwrap();
    assert_eq!(response["body"].as_array().unwrap().len(), 3);
}

#[test]
fn block_is_invalid_if_no_response_has_room_for_its_arrays_and_objects() {
    let transactions = vec![serde_json::json!({}); (1 << 17) - 2];
    let json = serde_json::json!({ "transactions": transactions }).to_string();
    assert_eq!(
        Document::from_json(DocumentKind::Block, &json, "g1", &RustCrypto),
        Err(DocumentError::TooLong)
    );
}

#[test]
fn v1_requests_round_trip() {
    for query in [
        Query::KnownPeers,
        Query::PeerDocument,
        Query::PendingRequirements { min_cert: 3 },
        Query::Blocks { count: 50, from: 7 },
        Query::Block { number: 7 },
        Query::Current,
        Query::MilestonesPage,
        Query::Milestones { page: 2 },
    ] {
        assert_eq!(
            Query::decode(&serde_json::from_str(&query.to_body().unwrap()).unwrap()),
            Ok(query)
        );
    }
}

#[test]
fn request_ends_with_response_error_or_timeout() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    let send_request = |node: &mut Ws2p| {
        actions(node);
        let query = node.send_request(secs(1), link, Query::Current).unwrap();
        let frame = sent(node).remove(0);
        assert_eq!(
            frame["body"],
            serde_json::json!({ "name": "CURRENT", "params": {} })
        );
        let id = String::from(frame["reqId"].as_str().unwrap());
        // The id is a version 4 UUID.
        assert_eq!(
            (id.len(), &id[14..15], id.matches('-').count()),
            (36, "4", 4)
        );
        (query, id)
    };
    let response_for = |node: &mut Ws2p, query| {
        let output = events(node);
        let [
            Ws2pEvent::Response {
                query: completed,
                response,
                ..
            },
        ] = &output[..]
        else {
            panic!("{output:?}")
        };
        assert_eq!(*completed, query);
        response.clone()
    };
    let (query, id) = send_request(&mut node);
    node.handle_text(
        secs(2),
        link,
        &frame::response(&id, &Reply::Body("null".into())),
    );
    assert_eq!(response_for(&mut node, query), Response::Block(None));
    let (query, id) = send_request(&mut node);
    node.handle_text(
        secs(2),
        link,
        &frame::response(&id, &Reply::Error(r#"{"any":"thing"}"#.into())),
    );
    assert_eq!(
        response_for(&mut node, query),
        Response::Error(r#"{"any":"thing"}"#.into())
    );
    let (query, id) = send_request(&mut node);
    node.handle_text(
        secs(2),
        link,
        &frame::response(&id, &Reply::Body(r#"{"number":7}"#.into())),
    );
    assert_eq!(response_for(&mut node, query), Response::Invalid);
    let (query, _) = send_request(&mut node);
    assert_eq!(
        node.wake_at(),
        secs(17),
        "the timeout must start at the latest known time"
    );
    node.handle_timeout(secs(17));
    assert_eq!(response_for(&mut node, query), Response::NoResponse);
    // A disconnection fails the pending requests.
    let (query, _) = send_request(&mut node);
    node.handle_disconnected(secs(17), link);
    let missing = Ws2pEvent::Response {
        link,
        query,
        response: Response::NoResponse,
    };
    let gone = Ws2pEvent::Disconnected {
        link,
        key: Some(peer.key()),
        reason: DisconnectReason::ConnectionLost,
    };
    assert_eq!(events(&mut node), [missing, gone]);
    assert_eq!(node.send_request(secs(18), link, Query::Current), None);
}

#[test]
fn pending_requests_per_link_are_limited_to_64() {
    let (mut node, peer) = (new_node("1", config(1)), ScriptedPeer::new("2"));
    let link = peer.handshake(&mut node, secs(0), "CONNECT");
    let open = (0..100)
        .filter(|_| node.send_request(secs(1), link, Query::Current).is_some())
        .count();
    assert_eq!(open, 64);
}

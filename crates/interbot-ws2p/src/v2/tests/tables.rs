//! Checks the wire constants and field layouts against the draft specifications of WS2P version 2,
//! with one test for each table in those specifications.

use super::*;
use crate::v2::bincode;
use crate::v2::endpoint::EndpointV2;
use crate::v2::message::SecretFlags;
use crate::v2::negotiation::{Negotiation, NegotiationStep, negotiate_features};
use crate::v2::request::{ReqResBody, RequestBody};

fn index(value: &impl serde::Serialize) -> u32 {
    u32::from_le_bytes(*bincode::to_vec(value).first_chunk().unwrap())
}

#[test]
fn payload_types_encode_to_wire_codes_and_names_in_spec() {
    let request = ChainRequest {
        id: 1,
        body: RequestBody::EmptyRequest,
    };
    let response = crate::v2::request::ReqRes {
        id: 1,
        body: ReqResBody::EmptyResponse,
    };
    let payloads = [
        (Payload::Connect(connect(0)), "CONNECT"),
        (Payload::Ack([0; 32]), "ACK"),
        (Payload::SecretFlags(SecretFlags::default()), "SECRET_FLAGS"),
        (Payload::Ok(OkMessage::default()), "OK"),
        (Payload::Ko(0), "KO"),
        (Payload::Request(request), "REQUEST"),
        (Payload::ReqRes(response), "REQ_RES"),
        (Payload::Peers(vec![]), "PEERS"),
        (Payload::HeadsV2(vec![]), "HEADS_V2"),
        (Payload::HeadsV3(vec![]), "HEADS_V3"),
        (Payload::Blocks(vec![]), "BLOCKS"),
        (Payload::PendingIdentities(vec![]), "PENDING_IDENTITIES"),
        (Payload::PendingMemberships(vec![]), "PENDING_MEMBERSHIPS"),
        (Payload::PendingCerts(vec![]), "PENDING_CERTS"),
        (Payload::PendingRevocations(vec![]), "PENDING_REVOCATIONS"),
        (Payload::PendingTxs(vec![]), "PENDING_TXS"),
    ];
    for (number, (payload, name)) in (0..).zip(&payloads) {
        assert_eq!(
            (
                index(payload),
                &serde_json::to_value(payload).unwrap()["type"]
            ),
            (number, &(*name).into())
        );
    }
}

#[test]
fn connection_roles_encode_to_handshake_flags_in_spec() {
    let last = stamp(249);
    for (kind, flags, chunkstamp) in [
        (ConnectKind::Server, 0, None),
        (ConnectKind::Client, 8, None),
        (ConnectKind::Sync(None), 1, None),
        (ConnectKind::Sync(Some(last)), 1, Some(last)),
        (ConnectKind::Chunk(last), 3, Some(last)),
        (ConnectKind::SendChunks, 5, None),
    ] {
        let Payload::Connect(message) = Negotiation::new([0; 32], None, kind).connect(7, None)
        else {
            panic!("{kind:?}")
        };
        let expected = if flags == 0 { vec![] } else { vec![flags] };
        assert_eq!(
            (&message.flags_queries, message.chunkstamp),
            (&expected, chunkstamp.map(Into::into)),
            "{kind:?}"
        );
        assert_eq!(ConnectKind::from_connect(&message), kind);
    }
    // A responder sets no flags, like an initiator that has an endpoint.
    assert_eq!(ConnectKind::Incoming.flags(), ConnectKind::Server.flags());
}

#[test]
fn api_features_are_negotiated_by_intersection() {
    assert_eq!(
        [
            EndpointV2::DEFLATE,
            EndpointV2::LOW_BANDWIDTH,
            EndpointV2::BINCODE
        ],
        [1, 2, 4]
    );
    for (own, other, both) in [
        (7, 5, Some(5)),
        (5, 7, None),
        (6, 6, Some(6)),
        (2, 0, Some(0)),
        (6, 0xff, Some(6)),
    ] {
        assert_eq!(negotiate_features(own, other), both, "{own} {other}");
    }
}

#[test]
fn endpoint_network_features_encode_to_bits_in_spec() {
    for (bit, keyword) in [
        (EndpointV2::HTTP, "HTTP"),
        (EndpointV2::WEBSOCKET, "WS"),
        (EndpointV2::TLS, "S"),
        (EndpointV2::TOR, "TOR"),
        (12, "S TOR"),
    ] {
        let endpoint: EndpointV2 = format!("WS2P V2 {keyword} host 80").parse().unwrap();
        assert_eq!(
            (endpoint.network_features, endpoint.version),
            (vec![bit], 2)
        );
    }
    assert_eq!(
        [
            EndpointV2::HTTP,
            EndpointV2::WEBSOCKET,
            EndpointV2::TLS,
            EndpointV2::TOR
        ],
        [1, 2, 4, 8]
    );
}

#[test]
fn v2_endpoint_parser_accepts_only_canonical_text() {
    let endpoint: EndpointV2 = "WS2P V2 WS S 0x0102 1.2.3.4 [::1] a.example 20900 ws2p"
        .parse()
        .unwrap();
    let expected = EndpointV2 {
        api: "WS2P".into(),
        version: 2,
        network_features: vec![6],
        api_features: vec![1, 2],
        domain: Some("a.example".into()),
        ip_v4: Some([1, 2, 3, 4].into()),
        ip_v6: Some(core::net::Ipv6Addr::LOCALHOST),
        port: 20_900,
        path: Some("ws2p".into()),
    };
    assert_eq!(endpoint, expected);
    let url = |line: &str| line.parse::<EndpointV2>().unwrap().url();
    assert_eq!(
        url("WS2P V2 WS 1.2.3.4 [::1] 80").as_deref(),
        Some("ws://1.2.3.4:80")
    );
    assert_eq!(
        url("WS2P V2 [::1] 443 ws2p").as_deref(),
        Some("wss://[::1]:443/ws2p")
    );
    assert_eq!(url("WS2P V2 80"), None);
    for bad in [
        "",
        "WS2P",
        "ws2p 80",
        "WS2P V0 host 80",
        "WS2P V02 host 80",
        "WS2P host",
        "WS2P host 65536",
        "WS2P host +80",
        "WS2P  host 80",
        "WS2P host 80 ",
        "WS2P host 80 a/b",
        "WS2P host 80 a b",
        "WS2P S WS host 80",
        "WS2P 0x host 80",
        "WS2P 0x07 host 80",
        "WS2P 0x0 host 80",
        "WS2P 0xG host 80",
        "WS2P host 1.2.3.4 80",
        "WS2P a\nb 80",
    ] {
        assert_eq!(
            bad.parse::<EndpointV2>(),
            Err(ParseError("version 2 endpoint")),
            "{bad}"
        );
    }
}

#[test]
fn disconnect_reasons_encode_to_wire_codes_in_spec() {
    use KoReason::*;
    for (number, reason) in [
        (0, Timeout),
        (1, Full),
        (2, LowPriority),
        (3, OtherBranch),
        (4, Unknown(4)),
    ] {
        assert_eq!(KoReason::from(number), reason);
    }
    let number = KoReason::code_for;
    assert_eq!(number(DisconnectReason::Timeout), Some(0));
    assert_eq!(
        number(DisconnectReason::Rejected(RejectReason::Full)),
        Some(1)
    );
    assert_eq!(number(DisconnectReason::Evicted), Some(2));
    assert_eq!(number(DisconnectReason::OtherBranch), Some(3));
    assert_eq!(number(DisconnectReason::AuthenticationFailed), None);
}

#[test]
fn v2_request_types_encode_to_wire_codes_in_spec() {
    let last = stamp(499);
    for (number, request, query) in [
        (0, RequestBody::EmptyRequest, None),
        (1, RequestBody::CurrentBlockstamp, Some(Query::Current)),
        (
            2,
            RequestBody::BlocksHashs {
                begin_block_id: 5,
                blocks_count: 6,
            },
            Some(Query::Hashes { count: 6, from: 5 }),
        ),
        (
            3,
            RequestBody::Chunk {
                begin_block_id: 5,
                blocks_count: 6,
            },
            Some(Query::Blocks { count: 6, from: 5 }),
        ),
        (
            4,
            RequestBody::ChunkByHash(last.into()),
            Some(Query::Chunk { last }),
        ),
        (
            5,
            RequestBody::WotPool {
                folders_count: 10,
                min_cert: 3,
            },
            Some(Query::WotPool {
                max_count: 10,
                min_cert: 3,
            }),
        ),
    ] {
        assert_eq!((index(&request), request.to_query()), (number, query));
        if let Some(query) = query {
            assert_eq!(
                ChainRequest::new(QueryId(9), query),
                Some(ChainRequest {
                    id: 9,
                    body: request
                })
            );
        }
    }
    // Version 2 has no equivalent of this request.
    assert_eq!(ChainRequest::new(QueryId(9), Query::KnownPeers), None);
}

#[test]
fn v2_responses_have_specified_status_codes() {
    let (store, read) = (chain(3, "a"), |text: &str| {
        Document::from_json(DocumentKind::Block, text, "g1", &RustCrypto).ok()
    });
    let last = store.stamp(2).unwrap();
    let hashes = [0, 1, 2].map(|number| store.stamp(number).unwrap().hash);
    let all = || Query::Blocks { count: 9, from: 0 };
    for (code, query, response) in [
        (0, Query::Chunk { last: stamp(2) }, Response::Empty),
        (
            1,
            Query::Blocks {
                count: 5_001,
                from: 0,
            },
            Response::Error("\"Count is too high\"".into()),
        ),
        (2, Query::Current, Response::CurrentBlockstamp(last)),
        (
            3,
            Query::Hashes { count: 9, from: 1 },
            Response::Hashes(hashes[1..].into()),
        ),
        (
            4,
            all(),
            Response::Documents(store.0.iter().map(|block| read(block).unwrap()).collect()),
        ),
        (
            5,
            Query::WotPool {
                max_count: 9,
                min_cert: 0,
            },
            Response::Json(r#"{"identities":[]}"#.into()),
        ),
    ] {
        let body = ReqResBody::from_store(query, &store);
        assert_eq!(index(&body), code, "{query:?}");
        assert_eq!(body.into_response(query, read), response);
    }
}

#[test]
fn fields_of_v3_chain_tip_announcement_are_parsed() {
    let key = ScriptedPeer::new("1").key();
    let line = format!("3:g1:1:2:3:4:5f:{key}:{}:dunitrust:0.3.0", stamp(50));
    let head = HeadLine::parse(&line).unwrap();
    assert_eq!(
        (head.version, head.api, head.api_conf, head.free_slots),
        (3, "g1", Some([1, 2]), Some([3, 4]))
    );
    assert_eq!(
        (head.node, head.pubkey, head.stamp),
        (Ws2pId(0x5f), key.to_string().as_str(), stamp(50))
    );
    assert_eq!(head.software, ["dunitrust", "0.3.0"]);
    for (part, other) in [
        (":1:2:", ":1:256:"),
        (":5f:", ":05f:"),
        (":5f:", ":+5f:"),
        (":g1:", "::"),
        (":0.3.0", ""),
    ] {
        assert_eq!(HeadLine::parse(&line.replace(part, other)), None, "{other}");
    }
}

/// Checks which messages the WS2P version 2 handshake accepts in each of its states, by trying
/// every message type in every state. The test abbreviates each message type to one letter; `a` is
/// an ACK with a wrong challenge.
#[test]
fn v2_handshake_accepts_only_expected_messages_in_each_state() {
    let key = ScriptedPeer::new("2").key();
    let payload = |message_kind: char| match message_kind {
        'C' => Payload::Connect(connect(0)),
        'A' => Payload::Ack([1; 32]),
        'a' => Payload::Ack([2; 32]),
        'S' => Payload::SecretFlags(SecretFlags::default()),
        'O' => Payload::Ok(OkMessage::default()),
        'K' => Payload::Ko(1),
        _ => Payload::Peers(vec![]),
    };
    let after = |history: &str, last: char| {
        let mut negotiation = Negotiation::new([1; 32], None, ConnectKind::Server);
        let mut receive =
            |message_kind| negotiation.handle((key, 7), payload(message_kind), |_| Ok(()));
        for message_kind in history.chars() {
            assert!(receive(message_kind).is_ok(), "{history}");
        }
        receive(last)
    };
    let unexpected = Err(DisconnectReason::Protocol(ProtocolError::UnexpectedMessage));
    for (received, good) in [
        ("", "C"),
        ("C", "ASO"),
        ("CA", "SO"),
        ("CS", "AO"),
        ("CO", "A"),
        ("CAS", "O"),
        ("CAO", ""),
        ("CSO", "A"),
    ] {
        for message_kind in ['C', 'A', 'S', 'O'] {
            let next = match message_kind {
                _ if !good.contains(message_kind) => unexpected.clone(),
                'C' => Ok(NegotiationStep::SendAck([5; 32])),
                'A' => Ok(NegotiationStep::SendOk),
                _ => Ok(NegotiationStep::Confirmed),
            };
            assert_eq!(
                after(received, message_kind),
                next,
                "{message_kind} after {received:?}"
            );
        }
        assert_eq!(
            after(received, 'K'),
            Err(DisconnectReason::PeerKo(KoReason::Full))
        );
        assert_eq!(after(received, 'P'), unexpected);
    }
    assert_eq!(
        after("C", 'a'),
        Err(DisconnectReason::AuthenticationFailed),
        "an ACK with the wrong challenge must fail"
    );
    // On a sync link, the initiator receives a target and the responder must send one.
    let target = SyncTarget::from_store(&chain(3, "a"), ConnectKind::Sync(None)).unwrap();
    let mut initiator = Negotiation::new([1; 32], None, ConnectKind::Sync(None));
    initiator
        .handle((key, 7), payload('C'), |_| Ok(()))
        .unwrap();
    let ok = Payload::Ok(OkMessage {
        prefix: None,
        sync_target: Some(target.clone()),
    });
    assert_eq!(
        initiator.handle((key, 7), ok, |_| Ok(())),
        Ok(NegotiationStep::ConfirmedWithTarget(Some(target)))
    );
    let mut responder = Negotiation::new([1; 32], None, ConnectKind::Incoming);
    responder
        .handle((key, 7), Payload::Connect(connect(1)), |_| Ok(()))
        .unwrap();
    assert_eq!(
        responder.handle((key, 7), payload('A'), |_| Ok(())),
        Ok(NegotiationStep::SendSyncTarget(None))
    );
}

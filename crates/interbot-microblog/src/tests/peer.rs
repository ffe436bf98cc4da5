//! Drives one peer step by step, with a scripted server and a scripted remote peer.

use interbot_testkit::vectors::changed;
use serde_json::json;

use super::super::follow::key_item;
use super::super::requests::PendingRequest;
use super::*;

const SERVER: &str = "192.0.2.1:1194";
const TERN: &str = "192.0.2.2:4000";
const OUTSIDER: &str = "192.0.2.9:9";

/// Creates the peer under test, which is named `gull`.
fn gull() -> Microblog {
    Microblog::new(BlogConfig::new(name("gull")), key(7), [8; 32], at(0))
}

/// Returns the item that an earlier lookup of `tern` has persisted.
fn tern_key() -> Bytes {
    key_item(Some(key(9).public()))
}

fn drain(blog: &mut Microblog) -> Vec<BlogAction> {
    core::iter::from_fn(|| blog.poll()).collect()
}

/// Answers the HTTPS requests of the peer under test with the mock server function `server`, and
/// returns the peer's other actions.
fn serve_requests(
    blog: &mut Microblog,
    now: u64,
    server: impl Fn(&str) -> Option<(u16, Vec<u8>)>,
) -> Vec<BlogAction> {
    let mut rest = Vec::new();
    while let Some(action) = blog.poll() {
        let BlogAction::Request(request) = action else {
            rest.push(action);
            continue;
        };
        let response = server(&request.path());
        blog.handle_response(
            at(now),
            &request,
            response.as_ref().map(|(status, body)| (*status, &body[..])),
        );
    }
    rest
}

/// Returns the HTTP response of a scripted rendezvous server, which has no key and lists the test
/// peers `gull` and `tern`.
fn server(path: &str) -> Option<(u16, Vec<u8>)> {
    let listed = |ip: &str, port: u16, key: BlogKey| {
        let key = alloc::format!("{}", key.public());
        (
            200,
            json!({ "addresses": [{ "ip": ip, "port": port }], "key": key })
                .to_string()
                .into(),
        )
    };
    Some(match path {
        "/server-key" => (404, vec![]),
        "/udp-address" => (
            200,
            json!([{ "ip": "192.0.2.1", "port": 1194 }])
                .to_string()
                .into(),
        ),
        "/register" => (204, vec![]),
        "/peers/gull" => listed("192.0.2.7", 4000, key(7)),
        "/peers/tern" => listed("192.0.2.2", 4000, key(9)),
        _ => (404, vec![]),
    })
}

/// Asserts that `actions` is a single datagram, and returns its destination, id and bytes.
fn sent(actions: &[BlogAction]) -> (SocketAddr, u32, Bytes) {
    let [BlogAction::Send { to, bytes }] = actions else {
        panic!("{actions:?}")
    };
    (*to, BlogDatagram::decode(bytes).unwrap().id, bytes.clone())
}

/// Changes the id of a pending request, so that a reply recorded from another implementation
/// matches it.
fn renumber(blog: &mut Microblog, to: SocketAddr, kind: RequestKind, id: u32) {
    let is_match =
        |(_, pending): &(&u32, &PendingRequest)| pending.to == to && pending.kind == kind;
    let old = *blog
        .requests
        .pending
        .iter()
        .find(is_match)
        .expect("the request is pending")
        .0;
    let pending = blog.requests.remove(old).expect("the request is pending");
    blog.requests
        .deadlines
        .set(id, Some(Instant::from_millis(u64::MAX)));
    blog.requests.pending.insert(id, pending);
}

fn notified(event: BlogEvent) -> Vec<BlogAction> {
    vec![BlogAction::Notify(event)]
}

fn state(state: BlogPeerState) -> Vec<BlogAction> {
    notified(BlogEvent::PeerStateChanged {
        peer: name("tern"),
        state,
    })
}

fn hello_reply(id: u32, key: Option<&BlogKey>) -> Bytes {
    BlogMessage::HelloReply {
        flags: 0,
        name: b"tern",
    }
    .encode(id, key)
}

/// Returns the peer under test at 120 ms of virtual time, when it has just registered with the
/// rendezvous server.
fn registered() -> Microblog {
    let mut blog = gull();
    let (to, id, _) = sent(&serve_requests(&mut blog, 0, server));
    blog.handle_datagram(at(20), to, &hello_reply(id, None));
    blog.handle_timeout(at(120));
    assert_eq!(
        serve_requests(&mut blog, 120, server),
        notified(BlogEvent::Registered)
    );
    blog
}

/// Sets up the peer under test with an open session to the scripted remote peer `tern`. Returns the
/// peer, and the id of its pending request for `tern`'s Merkle root.
fn reading() -> (Microblog, u32) {
    let mut blog = registered();
    blog.follow(at(200), name("tern"), [tern_key()]);
    let (_, id, _) = sent(&serve_requests(&mut blog, 200, server));
    blog.handle_datagram(at(210), address(TERN), &hello_reply(id, Some(&key(9))));
    let (to, id, bytes) = sent(&drain(&mut blog));
    assert_eq!(
        (to, BlogDatagram::decode(&bytes).unwrap().message),
        (address(TERN), BlogMessage::RootRequest)
    );
    (blog, id)
}

#[test]
fn registration_completes_when_rendezvous_server_lists_peer() {
    let mut blog = gull();
    let actions = serve_requests(&mut blog, 0, server);
    let (to, id, bytes) = sent(&actions);
    let hello = BlogDatagram::decode(&bytes).unwrap();
    assert_eq!(
        (to, hello.message),
        (
            address(SERVER),
            BlogMessage::Hello {
                flags: 0,
                name: b"gull"
            }
        )
    );
    assert!(hello.is_signed_by(&key(7).public()));
    blog.handle_datagram(
        at(10),
        to,
        &BlogMessage::HelloReply {
            flags: 0,
            name: b"",
        }
        .encode(id, None),
    );
    assert_eq!(
        (drain(&mut blog), blog.wake_at()),
        (vec![], Instant::from_millis(110))
    );
    blog.handle_timeout(at(110));
    assert_eq!(
        serve_requests(&mut blog, 110, |_| Some((404, vec![]))),
        [],
        "the peer is not listed yet"
    );
    // The server sends its own `Hello`, and lists the peer once it replies.
    blog.handle_datagram(
        at(120),
        to,
        &BlogMessage::Hello {
            flags: 0,
            name: b"",
        }
        .encode(5, None),
    );
    let actions = drain(&mut blog);
    let (to, id, bytes) = sent(&actions);
    let reply = BlogDatagram::decode(&bytes).unwrap();
    assert_eq!(
        (to, id, reply.message),
        (
            address(SERVER),
            5,
            BlogMessage::HelloReply {
                flags: 0,
                name: b"gull"
            }
        )
    );
    assert_eq!(blog.wake_at(), Instant::from_millis(220));
    blog.handle_timeout(at(220));
    assert_eq!(
        serve_requests(&mut blog, 220, server),
        notified(BlogEvent::Registered)
    );
    assert_eq!(
        blog.wake_at(),
        Instant::from_millis(25_220),
        "a keepalive is due after 25 s"
    );
}

#[test]
fn register_request_contains_name_and_key() {
    let request = BlogRequest::Register {
        name: name("a \"b\""),
        key: key(7).public(),
    };
    let body: Value = serde_json::from_str(&request.body().unwrap()).unwrap();
    assert_eq!(
        body,
        json!({ "name": "a \"b\"", "key": alloc::format!("{}", key(7).public()) })
    );
    assert_eq!(
        (request.method(), request.path().as_str()),
        ("POST", "/register")
    );
    assert_eq!(
        BlogRequest::Peer(name("a/é?")).path(),
        "/peers/a%2F%C3%A9%3F"
    );
}

#[test]
fn peer_handles_session_recorded_from_other_implementation() {
    const ID: u32 = 0x6964_6964;
    let session = committed("session.json");
    let recorded = |path: &str| {
        let response = &session["responses"][path];
        match path {
            "/server-key" => Some((200, unhex(session["keys"]["server"].as_str().unwrap()))),
            _ => Some((response[0].as_u64()? as u16, response[1].as_str()?.into())),
        }
    };
    let datagrams: Vec<Vec<u8>> = session["datagrams"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| unhex(entry["datagram"].as_str().unwrap()))
        .collect();
    let [_, server_reply, peer_reply, _, root, top, group] = &datagrams[..] else {
        panic!("{}", datagrams.len())
    };
    let mut blog = gull();
    let refused = serve_requests(&mut blog, 0, recorded);
    assert_eq!(
        refused,
        notified(BlogEvent::RegistrationRefused {
            reason: "add peer:bad key".into()
        })
    );
    blog.list_peers();
    let names = "ChouchouF D2i1x HugoLeonard TongSu bet cibpO jch saly samy"
        .split(' ')
        .map(name)
        .collect();
    assert_eq!(
        serve_requests(&mut blog, 0, recorded),
        notified(BlogEvent::Peers(names))
    );

    // Following works without a registered name.
    blog.follow(at(0), name("jch"), []);
    let actions = serve_requests(&mut blog, 0, recorded);
    let [BlogAction::Persist { .. }, hellos @ ..] = &actions[..] else {
        panic!("{actions:?}")
    };
    let [ipv4, ipv6] = ["81.194.27.155:8080", "[2001:660:3301:9200::51c2:1b9b]:8080"].map(address);
    let to: Vec<SocketAddr> = hellos.chunks(1).map(|hello| sent(hello).0).collect();
    assert_eq!(to, [ipv4, ipv6]);
    renumber(&mut blog, ipv4, RequestKind::Hello, ID);
    blog.handle_datagram(at(1), ipv4, &changed(peer_reply, 60, peer_reply[60] ^ 1));
    assert_eq!(drain(&mut blog), [], "an invalid signature is ignored");
    blog.handle_datagram(at(1), ipv4, peer_reply);
    assert_eq!(sent(&drain(&mut blog)).0, ipv4);
    renumber(&mut blog, ipv4, RequestKind::Root, ID);
    blog.handle_datagram(at(2), ipv4, root);
    let mut hash =
        BlogHash::from_hex("f95fb7c6e323f0e9b6ee07e8ad29e0a28290b3157e33b4ad6d1b384100097584")
            .unwrap();
    for (datagram, children) in [(top, 3), (group, 32)] {
        renumber(&mut blog, ipv4, RequestKind::Datum(hash), ID);
        drain(&mut blog);
        blog.handle_datagram(at(3), ipv4, datagram);
        let BlogMessage::Datum { value, .. } = BlogDatagram::decode(datagram).unwrap().message
        else {
            panic!()
        };
        let expected = tree::children(value).unwrap();
        assert_eq!(expected.len(), children);
        let requests = drain(&mut blog);
        assert!(requests.len() >= children.min(8));
        for (action, child) in requests.chunks(1).zip(expected) {
            let (_, _, bytes) = sent(action);
            assert_eq!(
                BlogDatagram::decode(&bytes).unwrap().message,
                BlogMessage::GetDatum(BlogHash(*child))
            );
        }
        hash = BlogHash(expected[0]);
    }

    // If the name is available, the recorded reply of the server is accepted.
    let mut blog = gull();
    let is_free = |path: &str| {
        if path == "/register" {
            Some((204, vec![]))
        } else {
            recorded(path)
        }
    };
    assert_eq!(serve_requests(&mut blog, 0, is_free).len(), 2);
    let at_server = address("81.194.27.155:1194");
    renumber(&mut blog, at_server, RequestKind::Hello, ID);
    blog.handle_datagram(at(1), at_server, server_reply);
    blog.handle_timeout(at(101));
    assert_eq!(
        drain(&mut blog),
        [BlogAction::Request(BlogRequest::Peer(name("gull")))]
    );
}

#[test]
fn request_is_sent_four_times_with_exponential_backoff() {
    let mut blog = gull();
    let first = serve_requests(&mut blog, 0, server);
    let (mut last, mut waits) = (0, Vec::new());
    loop {
        let now = blog.wake_at().as_nanos() / 1_000_000;
        blog.handle_timeout(at(now));
        waits.push(now - last);
        last = now;
        let actions = drain(&mut blog);
        if actions != first {
            assert_eq!(actions, notified(BlogEvent::ServerUnreachable));
            break;
        }
    }
    assert_eq!(waits.len(), 4);
    for (wait, min) in waits.iter().zip([2_000, 4_000, 8_000, 16_000]) {
        assert!((min..=min * 11 / 10).contains(wait), "{waits:?}");
    }
}

#[test]
fn registration_backs_off_after_invalid_responses() {
    for invalid_response in [
        None,
        Some((200, b"\xff".to_vec())),
        Some((500, vec![])),
        Some((200, b"[{\"ip\":7}]".to_vec())),
    ] {
        let mut blog = gull();
        assert_eq!(
            serve_requests(&mut blog, 0, |_| invalid_response.clone()),
            notified(BlogEvent::ServerUnreachable)
        );
        let mut last = Instant::ZERO;
        for nominal in [2, 4, 8, 16, 32, 60, 60, 60] {
            let (now, nominal) = (blog.wake_at(), Duration::from_secs(nominal));
            assert!(
                (nominal / 2..=nominal * 3 / 2).contains(&now.since(last)),
                "{nominal:?}"
            );
            last = now;
            blog.handle_timeout(Now {
                instant: now,
                wall: UnixMillis(WALL),
            });
            assert_eq!(
                serve_requests(&mut blog, 0, |_| invalid_response.clone()),
                []
            );
        }
    }
}

#[test]
fn request_before_session_handshake_gets_error_reply() {
    let mut blog = registered();
    let mut reply = |now: u64, message: BlogMessage<'_>| {
        blog.handle_datagram(at(now), address(OUTSIDER), &message.encode(77, None));
        let to_outsider = |action: &BlogAction| match action {
            BlogAction::Send { to, .. } => *to == address(OUTSIDER),
            _ => false,
        };
        let actions: Vec<BlogAction> = drain(&mut blog).into_iter().filter(to_outsider).collect();
        let (_, id, bytes) = sent(&actions);
        assert_eq!(id, 77);
        let datagram = BlogDatagram::decode(&bytes).unwrap();
        (
            datagram.message.kind(),
            datagram.is_signed_by(&key(7).public()),
        )
    };
    let hello = BlogMessage::Hello {
        flags: 8,
        name: &[b'x'; 255],
    };
    let (get, error) = (BlogMessage::GetDatum(BlogHash::EMPTY), (254, false));
    assert_eq!(
        [reply(1_000, BlogMessage::RootRequest), reply(1_000, get)],
        [error; 2]
    );
    assert_eq!(reply(1_000, hello), (128, true));
    assert_eq!(reply(1_001, BlogMessage::RootRequest), (129, true));
    assert_eq!(reply(3_600_999, get), (131, false));
    assert_eq!(reply(3_601_000, get), error);
    assert_eq!(reply(3_601_000, BlogMessage::Other(99)), error);
}

#[test]
fn unsolicited_replies_and_errors_get_no_response() {
    let mut blog = registered();
    let hash = BlogHash([1; 32]);
    for message in [
        BlogMessage::Error(b"no"),
        BlogMessage::Root(hash),
        BlogMessage::NoDatum(hash),
        BlogMessage::Datum { hash, value: b"" },
        BlogMessage::HelloReply {
            flags: 0,
            name: b"x",
        },
        BlogMessage::NatTraversalClient(address(TERN)),
        BlogMessage::Other(200),
    ] {
        for id in [0, 7] {
            blog.handle_datagram(at(200), address(OUTSIDER), &message.encode(id, None));
            assert_eq!(drain(&mut blog), [], "{message:?}");
        }
    }
}

#[test]
fn reply_requires_matching_address_id_and_signature() {
    let mut blog = registered();
    blog.follow(at(200), name("tern"), [tern_key()]);
    let (to, id, _) = sent(&serve_requests(&mut blog, 200, server));
    assert_eq!(to, address(TERN));
    let right = hello_reply(id, Some(&key(9)));
    blog.handle_datagram(at(201), address(OUTSIDER), &right);
    blog.handle_datagram(at(201), to, &hello_reply(id ^ 256, Some(&key(9))));
    blog.handle_datagram(at(201), to, &hello_reply(id, Some(&key(8))));
    blog.handle_datagram(
        at(201),
        to,
        &BlogMessage::Root(BlogHash::EMPTY).encode(id, Some(&key(9))),
    );
    // An unmatched `HelloReply` may be a hole punch, or may come from a new port of the peer.
    let again: Vec<SocketAddr> = drain(&mut blog)
        .chunks(1)
        .map(|hello| sent(hello).0)
        .collect();
    assert_eq!(again, [address(OUTSIDER), to]);
    blog.handle_datagram(at(202), to, &hello_reply(id, None));
    assert_eq!(drain(&mut blog), state(BlogPeerState::Unsigned));
    blog.handle_datagram(at(203), to, &right);
    assert_eq!(sent(&drain(&mut blog)).0, to);
}

#[test]
fn unsigned_replies_are_accepted_if_configured() {
    let mut config = BlogConfig::new(name("gull"));
    config.accepts_unsigned = true;
    let mut blog = Microblog::new(config, key(7), [8; 32], at(0));
    blog.follow(at(0), name("tern"), [tern_key()]);
    let (mut hellos, mut roots) = (0, 0);
    for action in serve_requests(&mut blog, 0, server) {
        let (to, id, _) = sent(core::slice::from_ref(&action));
        hellos += 1;
        blog.handle_datagram(at(1), to, &hello_reply(id, None));
        roots += drain(&mut blog).len();
    }
    assert_eq!(
        (hellos, roots),
        (2, 1),
        "Hello to the server and to the peer, then one RootRequest"
    );
}

#[test]
fn post_is_verified_and_delivered_once() {
    let (mut blog, id) = reading();
    let node = numbered(1);
    let hash = BlogHash::of(&node);
    blog.handle_datagram(
        at(220),
        address(TERN),
        &BlogMessage::Root(hash).encode(id, Some(&key(9))),
    );
    let mut actions = drain(&mut blog);
    assert_eq!(actions[..1], state(BlogPeerState::Syncing));
    let (to, id, bytes) = sent(&actions.split_off(1));
    assert_eq!(
        BlogDatagram::decode(&bytes).unwrap().message,
        BlogMessage::GetDatum(hash)
    );
    let wrong = BlogMessage::Datum {
        hash,
        value: &numbered(2),
    }
    .encode(id, None);
    blog.handle_datagram(at(230), to, &wrong);
    assert_eq!(drain(&mut blog), [], "a node with a wrong hash is ignored");
    let datum = BlogMessage::Datum { hash, value: &node }.encode(id, None);
    blog.handle_datagram(at(230), to, &datum);
    let (peer, post) = (name("tern"), BlogPost::decode(&node).unwrap());
    let persist = BlogAction::Persist {
        peer: peer.clone(),
        item: node,
    };
    let notification = BlogAction::Notify(BlogEvent::Post { peer, hash, post });
    assert_eq!(
        drain(&mut blog),
        [vec![persist, notification], state(BlogPeerState::Synced)].concat()
    );
    blog.handle_datagram(at(231), to, &datum);
    assert_eq!(drain(&mut blog), []);
    // After 30 s, a poll of an unchanged tree costs one datagram each way.
    blog.handle_timeout(at(25_120));
    drain(&mut blog);
    blog.handle_timeout(at(30_230));
    let actions = drain(&mut blog);
    let root = actions
        .iter()
        .find(|action| matches!(action, BlogAction::Send { to, .. } if *to == address(TERN)));
    let (_, id, _) = sent(core::slice::from_ref(root.unwrap()));
    blog.handle_datagram(
        at(30_240),
        to,
        &BlogMessage::Root(hash).encode(id, Some(&key(9))),
    );
    assert_eq!(drain(&mut blog), []);
}

#[test]
fn following_again_does_not_count_the_stored_posts_again() {
    let mut blog = registered();
    // Counted each time, these would exceed the limit of 256 MiB.
    let stored = Bytes::from(vec![0; 1 << 20]);
    for _ in 0..257 {
        blog.follow(at(200), name("tern"), [tern_key(), stored.clone()]);
    }
    let (to, id, _) = sent(&serve_requests(&mut blog, 200, server));
    blog.handle_datagram(at(210), to, &hello_reply(id, Some(&key(9))));
    let (_, id, _) = sent(&drain(&mut blog));

    let root = BlogHash([1; 32]);
    blog.handle_datagram(
        at(220),
        to,
        &BlogMessage::Root(root).encode(id, Some(&key(9))),
    );
    let actions = drain(&mut blog);
    assert_eq!(actions[..1], state(BlogPeerState::Syncing));
    let (.., bytes) = sent(&actions[1..]);
    assert_eq!(
        BlogDatagram::decode(&bytes).unwrap().message,
        BlogMessage::GetDatum(root)
    );
}

#[test]
fn session_is_reopened_after_peer_restart() {
    let (mut blog, id) = reading();
    let forgot = |id| BlogMessage::Error(b"send Hello first").encode(id, None);
    blog.handle_datagram(at(220), address(TERN), &forgot(id));
    let (to, id, _) = sent(&serve_requests(&mut blog, 220, server));
    blog.handle_datagram(at(230), to, &hello_reply(id, Some(&key(9))));
    let (_, id, _) = sent(&drain(&mut blog));
    // A second error in a row causes a backoff.
    blog.handle_datagram(at(240), address(TERN), &forgot(id));
    assert_eq!(drain(&mut blog), state(BlogPeerState::Unreachable));
}

#[test]
fn node_refused_by_restarted_peer_is_requested_again() {
    let (mut blog, id) = reading();
    let tern = address(TERN);
    let hash = BlogHash::of(&numbered(1));
    let root = |id| BlogMessage::Root(hash).encode(id, Some(&key(9)));
    blog.handle_datagram(at(220), tern, &root(id));
    let (_, id, _) = sent(&drain(&mut blog)[1..]);

    let error = BlogMessage::Error(b"send Hello first").encode(id, None);
    blog.handle_datagram(at(230), tern, &error);
    assert_eq!(drain(&mut blog), state(BlogPeerState::Unreachable));

    blog.handle_timeout(at(4_000));
    let (_, id, _) = sent(&serve_requests(&mut blog, 4_000, server));
    blog.handle_datagram(at(4_010), tern, &hello_reply(id, Some(&key(9))));
    let (_, id, _) = sent(&drain(&mut blog));
    blog.handle_datagram(at(4_020), tern, &root(id));
    let (_, _, bytes) = sent(&drain(&mut blog)[1..]);
    assert_eq!(
        BlogDatagram::decode(&bytes).unwrap().message,
        BlogMessage::GetDatum(hash)
    );
}

#[test]
fn missing_merkle_node_restarts_sync_immediately_only_after_progress() {
    let (mut blog, id) = reading();
    let tern = address(TERN);
    let mut group = vec![1];
    for number in 1..=2 {
        group.extend(BlogHash::of(&numbered(number)).0);
    }
    let root = BlogHash::of(&group);
    blog.handle_datagram(
        at(220),
        tern,
        &BlogMessage::Root(root).encode(id, Some(&key(9))),
    );
    let (_, id, _) = sent(&drain(&mut blog).split_off(1));
    blog.handle_datagram(
        at(230),
        tern,
        &BlogMessage::Datum {
            hash: root,
            value: &group,
        }
        .encode(id, None),
    );
    let requests = drain(&mut blog);
    let ids: Vec<u32> = requests.chunks(1).map(|action| sent(action).1).collect();
    let gone = |number: u32, id: u32| {
        BlogMessage::NoDatum(BlogHash::of(&numbered(number))).encode(id, None)
    };
    blog.handle_datagram(at(240), tern, &gone(1, ids[0]));
    assert_eq!(drain(&mut blog), [], "one request is still in flight");
    blog.handle_datagram(at(240), tern, &gone(2, ids[1]));
    let (_, id, bytes) = sent(&drain(&mut blog));
    assert_eq!(
        BlogDatagram::decode(&bytes).unwrap().message,
        BlogMessage::RootRequest
    );
    blog.handle_datagram(
        at(250),
        tern,
        &BlogMessage::Root(root).encode(id, Some(&key(9))),
    );
    let requests = drain(&mut blog);
    assert_eq!(
        requests.len(),
        2,
        "the root node is not fetched again: {requests:?}"
    );
    for (number, action) in (1..).zip(requests.chunks(1)) {
        blog.handle_datagram(at(260), tern, &gone(number, sent(action).1));
    }
    assert_eq!(
        drain(&mut blog),
        [],
        "without progress, the root is not requested again"
    );
}

#[test]
fn unanswered_hello_triggers_nat_traversal() {
    let mut blog = registered();
    blog.follow(at(200), name("tern"), [tern_key()]);
    let first = serve_requests(&mut blog, 200, server);
    let hello = &first[0];
    let due = blog.wake_at();
    blog.handle_timeout(at(due.as_nanos() / 1_000_000 + 1));
    let actions = drain(&mut blog);
    let [again, traversal] = &actions[..] else {
        panic!("{actions:?}")
    };
    assert_eq!(again, hello);
    let (to, id, bytes) = sent(core::slice::from_ref(traversal));
    let traversal = BlogDatagram::decode(&bytes).unwrap();
    assert_eq!(
        (to, id, traversal.message),
        (
            address(SERVER),
            0,
            BlogMessage::NatTraversalClient(address(TERN))
        )
    );
    assert!(traversal.is_signed_by(&key(7).public()));
    // The peer's unsolicited `HelloReply` triggers one early retransmission.
    for expected in [&first[..], &[]] {
        blog.handle_datagram(at(2_500), address(TERN), &hello_reply(0, Some(&key(9))));
        assert_eq!(drain(&mut blog), expected);
    }
}

#[test]
fn signed_hole_punch_from_new_port_starts_handshake_with_that_port() {
    let mut blog = registered();
    blog.follow(at(200), name("tern"), [tern_key()]);
    serve_requests(&mut blog, 200, server);
    let port = |number: u16| SocketAddr::from(([192, 0, 2, 2], number));
    blog.handle_datagram(at(300), port(1), &hello_reply(0, Some(&key(8))));
    blog.handle_datagram(at(300), port(1), &hello_reply(0, None));
    assert_eq!(
        drain(&mut blog),
        [],
        "the name alone does not authenticate the sender"
    );
    blog.handle_datagram(at(300), port(1), &hello_reply(0, Some(&key(9))));
    let (to, id, _) = sent(&drain(&mut blog));
    assert_eq!(to, port(1));
    for number in 1..100 {
        blog.handle_datagram(at(301), port(number), &hello_reply(0, Some(&key(9))));
    }
    // One datagram is the early retransmission of the `Hello` to port 1.
    assert_eq!(
        drain(&mut blog).len(),
        1 + 14,
        "at most 16 addresses are tried"
    );
    blog.handle_datagram(at(302), to, &hello_reply(id, Some(&key(9))));
    let (to, _, bytes) = sent(&drain(&mut blog));
    assert_eq!(
        (to, BlogDatagram::decode(&bytes).unwrap().message),
        (port(1), BlogMessage::RootRequest)
    );
    blog.handle_datagram(at(303), port(9), &hello_reply(0, Some(&key(9))));
    assert_eq!(drain(&mut blog), [], "a session is already open");
}

#[test]
fn signed_hello_from_new_port_starts_handshake_with_that_port() {
    let mut blog = registered();
    blog.follow(at(200), name("tern"), [tern_key()]);
    serve_requests(&mut blog, 200, server);

    let new_address = address("192.0.2.2:4001");
    let hello = BlogMessage::Hello {
        flags: 0,
        name: b"tern",
    };
    blog.handle_datagram(at(300), new_address, &hello.encode(1, Some(&key(8))));
    assert!(!blog.requests.has_pending_hello(new_address));
    blog.handle_datagram(at(300), new_address, &hello.encode(1, Some(&key(9))));
    assert!(blog.requests.has_pending_hello(new_address));
}

#[test]
fn hole_punching_is_triggered_only_by_server() {
    let mut blog = registered();
    let notice = BlogMessage::NatTraversalServer(address(TERN)).encode(0, None);
    blog.handle_datagram(at(200), address(SERVER), &notice);
    let actions = drain(&mut blog);
    let (to, id, bytes) = sent(&actions);
    let reply = BlogDatagram::decode(&bytes).unwrap().message;
    assert_eq!(
        (to, id, reply),
        (
            address(TERN),
            0,
            BlogMessage::HelloReply {
                flags: 0,
                name: b"gull"
            }
        )
    );
    blog.handle_datagram(at(200), address(OUTSIDER), &notice);
    assert_eq!(
        sent(&drain(&mut blog)).0,
        address(OUTSIDER),
        "the sender gets an Error"
    );
}

#[test]
fn published_posts_are_persisted_and_restored() {
    let mut blog = registered();
    let first = blog.publish(at(200), "bonjour", None).unwrap();
    let second = blog.publish(at(201), "bonjour", Some(first)).unwrap();
    let third = blog.publish(at(201), "bonjour", Some(first)).unwrap();
    assert!(
        first != second && second != third,
        "repeated texts are distinct posts"
    );
    assert_eq!(
        blog.publish(at(202), &"é".repeat(493), None),
        Err(BlogTextTooLong(986))
    );
    let actions = drain(&mut blog);
    assert_eq!(actions.len(), 6);
    let persisted = actions.iter().filter_map(|action| match action {
        BlogAction::Persist { peer, item } if *peer == name("gull") => Some(item.clone()),
        _ => None,
    });
    let mut again = gull();
    again.restore(persisted);
    assert_eq!(again.root(), blog.root());
    let BlogAction::Notify(BlogEvent::Post { hash, post, .. }) = &actions[3] else {
        panic!("{actions:?}")
    };
    assert_eq!(
        (hash, post.reply_to, post.unix_seconds()),
        (&second, Some(first), WALL / 1_000)
    );
}

#[test]
fn request_flood_gets_bounded_number_of_replies() {
    let mut blog = registered();
    let from =
        |number: u32| SocketAddr::from((core::net::Ipv4Addr::from_bits(0x0a00_0000 + number), 9));
    let hello = BlogMessage::Hello {
        flags: 0,
        name: b"x",
    }
    .encode(1, None);
    for number in 0..3_000 {
        blog.handle_datagram(at(1_000), from(number), &hello);
    }
    assert_eq!(
        drain(&mut blog).len(),
        1_000,
        "signed replies are rate limited"
    );
    let get = BlogMessage::GetDatum(BlogHash::EMPTY).encode(2, None);
    for _ in 0..10_000 {
        blog.handle_datagram(at(1_000), from(1), &get);
    }
    assert_eq!(
        drain(&mut blog).len(),
        MAX_QUEUED_ACTIONS,
        "the action queue is bounded"
    );
}

#[test]
fn invalid_api_calls_by_host_application_are_harmless() {
    let mut config = BlogConfig::new(name("gull"));
    config.poll_interval = Duration::MAX;
    let mut blog = Microblog::new(config, key(7), [8; 32], at(5));
    blog.follow(at(0), name("gull"), []);
    blog.follow(
        at(0),
        name("tern"),
        [Bytes::new(), Bytes::from_static(&[255])],
    );
    blog.unfollow(at(0), &name("nobody"));
    let actions = serve_requests(&mut blog, 0, |_| None);
    assert!(
        actions.contains(&state(BlogPeerState::Unlisted)[0]),
        "{actions:?}"
    );
    for number in 0..100 {
        blog.handle_response(
            at(9),
            &BlogRequest::Peer(name("tern")),
            Some((200, &[number])),
        );
        blog.handle_response(at(9), &BlogRequest::UdpAddress, Some((200, b"[]")));
    }
    assert!(blog.wake_at() > Instant::from_millis(9));
    for wrong in ["", "a\nb", &"x".repeat(256)] {
        assert_eq!(BlogName::new(wrong), Err(BlogNameError));
    }
}

#[test]
fn hello_from_unlisted_followed_peer_ends_its_backoff() {
    let mut blog = registered();
    blog.follow(at(200), name("tern"), []);
    let is_lookup =
        |action: &BlogAction| *action == BlogAction::Request(BlogRequest::Peer(name("tern")));
    let mut now = 200;
    for _ in 0..8 {
        serve_requests(&mut blog, now, |path| {
            server(path).filter(|_| path != "/peers/tern")
        });
        now = blog.followed[&name("tern")]
            .due()
            .unwrap()
            .as_nanos()
            .div_ceil(1_000_000);
        blog.handle_timeout(at(now));
    }
    serve_requests(&mut blog, now, |_| None);
    assert!(blog.followed[&name("tern")].due().unwrap() > at(now + 10_000).instant);

    let hello = BlogMessage::Hello {
        flags: 0,
        name: b"tern",
    }
    .encode(1, None);
    blog.handle_datagram(at(now), address(TERN), &hello);
    blog.handle_timeout(at(now + 2_000));
    assert!(drain(&mut blog).iter().any(is_lookup));
}

/// Sends `Hello` and then `RootRequest`, and returns the types of the two replies.
fn open_session(blog: &mut Microblog, from: &str, name: &str, signer: Option<u8>) -> [u8; 2] {
    let hello = BlogMessage::Hello {
        flags: 0,
        name: name.as_bytes(),
    };
    [hello, BlogMessage::RootRequest].map(|request| {
        let bytes = request.encode(5, signer.map(key).as_ref());
        blog.handle_datagram(at(300), address(from), &bytes);
        let (to, id, reply) = sent(&drain(blog));
        assert_eq!((to, id), (address(from), 5));
        BlogDatagram::decode(&reply).unwrap().message.kind()
    })
}

const SERVED: [u8; 2] = [128, 129];
const REFUSED: [u8; 2] = [254, 254];

#[test]
fn hello_in_a_known_name_needs_its_signature() {
    for (name, signer, accepts_unsigned, expected) in [
        ("tern", Some(9), false, SERVED),
        ("tern", Some(3), false, REFUSED),
        ("tern", None, false, REFUSED),
        ("tern", Some(3), true, REFUSED),
        ("tern", None, true, SERVED),
        ("gull", Some(3), false, REFUSED),
        ("stranger", Some(3), false, SERVED),
        ("stranger", None, false, SERVED),
    ] {
        let (mut blog, _) = reading();
        blog.config.accepts_unsigned = accepts_unsigned;
        let replies = open_session(&mut blog, OUTSIDER, name, signer);
        assert_eq!(replies, expected, "{name} {signer:?} {accepts_unsigned}");
    }
}

#[test]
fn forged_hello_does_not_end_a_session() {
    let (mut blog, _) = reading();
    assert_eq!(open_session(&mut blog, OUTSIDER, "tern", Some(9)), SERVED);
    assert_eq!(open_session(&mut blog, OUTSIDER, "tern", None), [254, 129]);
}

#[test]
fn hello_of_a_server_with_a_key_needs_its_signature() {
    let mut blog = gull();
    let (to, id, _) = sent(&serve_requests(&mut blog, 300, |path| match path {
        "/server-key" => Some((200, key(4).public().to_bytes().into())),
        _ => server(path),
    }));
    blog.handle_datagram(at(300), to, &hello_reply(id, Some(&key(4))));

    assert_eq!(open_session(&mut blog, SERVER, "", Some(3)), REFUSED);
    assert_eq!(open_session(&mut blog, SERVER, "", Some(4)), SERVED);
}

/// Returns a response to a lookup, with `tern`'s address and this key.
fn listing_with(key: Option<BlogPublicKey>) -> Option<(u16, Vec<u8>)> {
    let key = key.map(|key| key.to_string());
    let listing = json!({ "addresses": [{ "ip": "192.0.2.2", "port": 4000 }], "key": key });
    Some((200, listing.to_string().into()))
}

#[test]
fn own_name_listed_with_another_key_is_reported() {
    for listed in [Some(key(3).public()), None] {
        let mut blog = registered();
        let mut events = Vec::new();
        for now in (1..=12).map(|keepalive| 120 + keepalive * 25_000) {
            blog.handle_timeout(at(now));
            let mut actions = serve_requests(&mut blog, now, |_| listing_with(listed));
            events.extend(actions.split_off(1));
            let (to, id, _) = sent(&actions);
            blog.handle_datagram(at(now), to, &hello_reply(id, None));
        }

        let reason = "name is listed with another key".into();
        assert_eq!(events, notified(BlogEvent::RegistrationRefused { reason }));
    }
}

#[test]
fn changed_key_of_followed_peer_is_reported_once_even_after_restart() {
    let [old, new] = [9, 3].map(|seed| Some(key(seed).public()));
    for restarts in [false, true] {
        let mut blog = registered();
        let mut items = Vec::new();
        let mut events = Vec::new();

        for listed in [old, old, new, new, None, None, old] {
            if restarts {
                blog = registered();
                blog.follow(at(200), name("tern"), items.clone());
            } else {
                blog.follow(at(200), name("tern"), []);
            }

            for action in serve_requests(&mut blog, 200, |_| listing_with(listed)) {
                match action {
                    BlogAction::Persist { item, .. } => items.push(item),
                    BlogAction::Notify(event) => {
                        assert_ne!(items.last(), Some(&key_item(listed)), "persisted too early");
                        events.push(event);
                    }
                    _ => {}
                }
            }

            // The handshake fails, so the next poll needs another lookup.
            blog.handle_request_expired(&name("tern"), RequestKind::Hello);
            drain(&mut blog);
        }

        let changed = |key| BlogEvent::KeyChanged {
            peer: name("tern"),
            key,
        };
        assert_eq!(events, [new, None, old].map(changed));
        assert_eq!(items, [old, new, None, old].map(key_item));
    }
}

#[test]
fn registration_restarts_although_former_server_address_once_replied() {
    // The server replies to `Hello`, and stops before the peer has checked its listing.
    let mut blog = gull();
    let (to, id, _) = sent(&serve_requests(&mut blog, 0, server));
    blog.handle_datagram(at(20), to, &hello_reply(id, None));
    blog.handle_timeout(at(120));
    serve_requests(&mut blog, 120, |_| None);

    // It returns twice, on other ports, and does not reply on the first of them.
    for port in [2_001, 2_002] {
        let addresses = json!([{ "ip": "192.0.2.1", "port": port }]).to_string();
        let moved_server = |path: &str| match path {
            "/udp-address" => Some((200, addresses.clone().into())),
            _ => server(path),
        };

        loop {
            let now = blog.wake_at().as_nanos().div_ceil(1_000_000);
            assert!(now < 60_000, "no Hello was sent to port {port}");
            blog.handle_timeout(at(now));
            let actions = serve_requests(&mut blog, now, moved_server);
            if !actions.is_empty() && sent(&actions).0.port() == port {
                break;
            }
        }
    }
}

//! A stranger fills every table of a peer and of the server, and then makes every kind of request.

use allocation_counter::measure;

use super::*;

/// The bounds in section 7 of the specification, in bytes.
const PEER_MEMORY: u64 = 2_000_000;
const SERVER_MEMORY: u64 = 80_000_000;

/// Returns a name of the greatest length, most of which JSON has to escape.
fn longest_name(number: u32) -> BlogName {
    name(&format!("{number:\"<255}"))
}

fn stranger(number: u32) -> SocketAddr {
    SocketAddr::from((
        (0x2001_0db8 << 96 | u128::from(number)).to_be_bytes(),
        65_535,
    ))
}

fn hello(name: &BlogName) -> BlogMessage<'_> {
    let name = name.as_str().as_bytes();
    BlogMessage::Hello { flags: 0, name }
}

/// Returns a datagram of each type, in its longest form.
fn every_datagram(hash: BlogHash) -> [Bytes; 11] {
    let value = &[b'x'; message::MAX_BODY_LEN];
    let name = &value[..255];
    [
        BlogMessage::Hello { flags: 0, name },
        BlogMessage::HelloReply { flags: 0, name },
        BlogMessage::RootRequest,
        BlogMessage::Root(hash),
        BlogMessage::GetDatum(hash),
        BlogMessage::Datum { hash, value },
        BlogMessage::NoDatum(hash),
        BlogMessage::NatTraversalClient(stranger(1)),
        BlogMessage::NatTraversalServer(stranger(1)),
        BlogMessage::Error(value),
        BlogMessage::Other(3),
    ]
    .map(|message| message.encode(1, Some(&key(2))))
}

/// Returns the types of the datagrams that the peer sends, which must all be valid.
fn sent_by_peer(blog: &mut Microblog) -> Vec<u8> {
    let kind = |action| match action {
        BlogAction::Send { bytes, .. } => {
            Some(BlogDatagram::decode(&bytes).unwrap().message.kind())
        }
        _ => None,
    };
    core::iter::from_fn(|| blog.poll())
        .filter_map(kind)
        .collect()
}

/// Like [`sent_by_peer`], for the server.
fn sent_by_server(server: &mut Rendezvous) -> Vec<u8> {
    let kind = |action| match action {
        RendezvousAction::Send { bytes, .. } => {
            Some(BlogDatagram::decode(&bytes).unwrap().message.kind())
        }
        _ => None,
    };
    core::iter::from_fn(|| server.poll())
        .filter_map(kind)
        .collect()
}

fn request(server: &mut Rendezvous, ms: u64, request: &BlogRequest) -> (u16, Vec<u8>) {
    let body = request.body().unwrap_or_default();
    let (status, response) = server.handle_request(
        at(ms).instant,
        stranger(0).ip(),
        request.method(),
        &request.path(),
        body.as_bytes(),
    );
    assert!(
        response.len() <= BlogRequest::MAX_RESPONSE_LEN,
        "{request:?}"
    );
    (status, response)
}

#[test]
fn full_peer_stays_within_its_memory_and_sends_only_valid_datagrams() {
    let mut blog = Microblog::new(BlogConfig::new(longest_name(0)), key(7), [8; 32], at(0));
    let text = "x".repeat(BlogPost::MAX_TEXT);
    let post = blog.publish(at(0), &text, None).unwrap();
    let greeting = hello(&longest_name(1)).encode(1, None);

    let memory = measure(|| {
        for number in 0..8_200 {
            blog.handle_datagram(at(number.into()), stranger(number), &greeting);
            assert_eq!(sent_by_peer(&mut blog), [128]);
        }

        // The oldest session has been evicted.
        let get_datum = BlogMessage::GetDatum(post).encode(1, None);
        blog.handle_datagram(at(9_000), stranger(0), &get_datum);
        assert_eq!(sent_by_peer(&mut blog), [254]);

        for datagram in every_datagram(post) {
            blog.handle_datagram(at(9_000), stranger(0), &datagram);
        }
        assert_eq!(sent_by_peer(&mut blog), [128, 129, 130, 254, 254]);
    });
    assert!(memory.bytes_max < PEER_MEMORY, "{memory:?}");
}

/// Returns a server with 10,000 names, each of which has had nine addresses.
fn full_server() -> Rendezvous {
    // Registering a name and listing an address by messages would take minutes at this scale.
    let key_text = key(2).public().to_string();
    let line = |number| {
        let name = longest_name(number);
        let line = serde_json::json!({"name": name.as_str(), "key": key_text, "seconds_left": 600});
        format!("{line}\n")
    };
    let stored: String = (0..10_000).map(line).collect();
    let now = Instant::ZERO;
    let mut server = Rendezvous::new(key(1), [1; 32], stranger(0), stored.as_bytes(), now).unwrap();

    for number in 0..10_000 {
        let peer = longest_name(number);
        for offset in (1..=9).rev() {
            // Each listing has its own copy of the name, as it does after a datagram.
            server.list(now, stranger(9 * number + offset), name(peer.as_str()));
        }
        sent_by_server(&mut server);
    }
    server
}

#[test]
fn full_server_stays_within_its_memory_and_sends_only_what_peers_accept() {
    let memory = measure(|| {
        let mut server = full_server();
        let greeting = hello(&longest_name(0)).encode(1, Some(&key(2)));
        for number in 0..=4_096 {
            server.handle_datagram(
                at(number.into()).instant,
                stranger(100_000 + number),
                &greeting,
            );
            let expected: &[u8] = if number < 4_096 { &[128, 0] } else { &[128] };
            assert_eq!(sent_by_server(&mut server), expected);
        }

        for datagram in every_datagram(BlogHash::EMPTY) {
            server.handle_datagram(at(5_000).instant, stranger(2), &datagram);
        }
        assert_eq!(sent_by_server(&mut server), [128, 254, 254, 133, 254]);

        let mut ask = |question| request(&mut server, 5_000, &question);
        let register = BlogRequest::Register {
            name: longest_name(10_000),
            key: key(2).public(),
        };
        assert_eq!(ask(register).0, 503);
        assert_eq!(ask(BlogRequest::ServerKey).1, key(1).public().to_bytes());
        assert_eq!(
            http::read_addresses(&ask(BlogRequest::UdpAddress).1),
            Some(vec![stranger(0)])
        );
        let listing: Value =
            serde_json::from_slice(&ask(BlogRequest::Peer(longest_name(0))).1).unwrap();
        assert_eq!(listing["addresses"].as_array().unwrap().len(), 8);

        // The list is cut to 1 MiB.
        let (status, list) = ask(BlogRequest::Peers);
        assert_eq!(status, 200);
        assert_eq!(http::read_names(&list).len(), 4_096);

        // The checks are repeated, and the names are rewritten.
        server.handle_timeout(at(3_600_000).instant);
        assert_eq!(sent_by_server(&mut server), [0; 4_096]);
    });
    assert!(memory.bytes_max < SERVER_MEMORY, "{memory:?}");
}

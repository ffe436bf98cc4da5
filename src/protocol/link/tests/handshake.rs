//! Tests of the handshake: message sizes, deadlines, negotiation and the challenge string.

use super::*;

#[test]
fn handshake_opens_link_in_four_messages() {
    let (mut client, mut server) = new_pair();
    let connect = client.take_output();
    assert_eq!((connect[4], connect.len()), (1, 5 + 86));
    assert_eq!(feed(&mut server, T0, &connect), [LinkStep::ConnectReceived]);
    let connect_ack = server.take_output();
    assert_eq!(
        (connect_ack[4], connect_ack.len()),
        (2, 5 + 66 + 32 + 42 + 64 + 16)
    );
    assert_eq!(feed(&mut client, T0, &connect_ack), []);
    let ack = client.take_output();
    let ack_len = 5 + 32 + 42 + 64 + 16;
    assert_eq!(
        (ack[4], ack[ack_len + 4], ack.len()),
        (3, 16, ack_len + 5 + 33 + 16)
    );
    assert_eq!(feed(&mut server, T0, &ack), [LinkStep::PeerAuthenticated]);
    let verdict = server.take_output();
    assert_eq!((verdict[4], verdict.len()), (16, 5 + 259 + 16));
    assert_eq!(feed(&mut client, T0, &verdict), [LinkStep::Open]);
    let (a, b) = (client.peer().expect("open"), server.peer().expect("open"));
    assert_eq!((a.peer, b.peer), (config(2).id(), config(1).id()));
    assert_eq!((a.side, b.side), (Side::Client, Side::Server));
    assert_eq!((a.suite, a.transcript), (b.suite, b.transcript));
    assert!(!a.channel_bound && !b.channel_bound);
}

#[test]
fn handshake_fails_on_any_flipped_bit() {
    /// Runs a test handshake in which one bit of one handshake message is flipped in transit.
    /// Returns why the receiver closed the link, or `None` if the message is too short to have that
    /// bit.
    fn altered(flight_index: usize, bit: usize) -> Option<CloseReason> {
        let (mut client, mut server) = new_pair();
        for flight in 0..=flight_index {
            let (from, to) = if flight % 2 == 0 {
                (&mut client, &mut server)
            } else {
                (&mut server, &mut client)
            };
            let mut bytes = from.take_output().to_vec();
            if flight < flight_index {
                feed(to, T0, &bytes);
                continue;
            }
            *bytes.get_mut(bit / 8)? ^= 1 << (bit % 8);
            let steps = feed(to, T0, &bytes);
            assert!(!to.is_open(), "flight {flight_index} bit {bit}");
            return Some(match steps.last() {
                Some(LinkStep::Closed(reason)) => *reason,
                // The length field was increased, so the receiver waits for bytes that never
                // arrive.
                _ => to
                    .handle_timeout(Instant::from_millis(15_000))
                    .expect("a deadline"),
            });
        }
        None
    }
    for flight_index in 0..4 {
        let mut reasons = Vec::new();
        for bit in 0.. {
            let Some(reason) = altered(flight_index, bit) else {
                break;
            };
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }
        let errors: &[PeerError] = match flight_index {
            0 => &[
                PeerError::BadFrame,
                PeerError::BadTag,
                PeerError::HandshakeTimeout,
            ],
            1 => &[
                PeerError::BadFrame,
                PeerError::BadOffer,
                PeerError::DecryptFailed,
                PeerError::HandshakeTimeout,
            ],
            2 => &[
                PeerError::BadFrame,
                PeerError::DecryptFailed,
                PeerError::HandshakeTimeout,
            ],
            // The verdict already has the maximum length, so a longer one is rejected on its
            // header.
            _ => &[PeerError::BadFrame, PeerError::DecryptFailed],
        };
        assert_eq!(
            reasons.len(),
            errors.len(),
            "flight {flight_index}: {reasons:?}"
        );
        for error in errors {
            assert!(
                reasons.contains(&(*error).into()),
                "flight {flight_index}: {reasons:?}"
            );
        }
    }
}

#[test]
fn truncated_first_handshake_message_times_out() {
    let (mut client, _) = new_pair();
    let connect = client.take_output();
    for len in 0..connect.len() {
        let mut server = server_of(config(2));
        assert_eq!(feed(&mut server, T0, &connect[..len]), []);
        assert_eq!(server.wake_at(), Some(Instant::from_millis(5_000)));
        assert_eq!(server.handle_timeout(Instant::from_millis(4_999)), None);
        assert_eq!(
            server.handle_timeout(Instant::from_millis(5_000)),
            Some(PeerError::HandshakeTimeout.into())
        );
        assert_eq!(server.output_len(), 0);
    }
}

#[test]
fn slow_loris_does_not_extend_handshake_deadline() {
    let (mut client, mut server) = new_pair();
    let connect = client.take_output();
    for (second, byte) in connect.iter().enumerate().take(5) {
        assert_eq!(
            feed(
                &mut server,
                Instant::from_millis(second as u64 * 1000),
                &[*byte]
            ),
            []
        );
    }
    assert_eq!(
        server.handle_timeout(Instant::from_millis(5_000)),
        Some(PeerError::HandshakeTimeout.into())
    );
    let (mut client, mut server) = new_pair();
    let connect = client.take_output();
    assert_eq!(feed(&mut server, T0, &connect), [LinkStep::ConnectReceived]);
    assert_eq!(server.wake_at(), Some(Instant::from_millis(15_000)));
    let connect_ack = server.take_output();
    feed(&mut client, T0, &connect_ack[..100]);
    assert_eq!(
        client.handle_timeout(Instant::from_millis(15_000)),
        Some(PeerError::HandshakeTimeout.into())
    );
}

#[test]
fn matching_channel_binding_opens_link() {
    let binding = ChannelBinding::TlsExporter([9; 32]);
    let server_id = config(2).id();
    let mut client = Link::dial(
        Arc::new(LinkConfig::clone(&config(1)).with_kind(LinkKind::Restricted)),
        T0,
        [3; 32],
        binding,
        server_id,
    );
    let mut server = Link::accept(config(2), T0, [4; 32], binding);
    exchange(&mut client, &mut server, T0);
    for seen in [client.peer(), server.peer()] {
        assert!(
            seen.is_some_and(|peer| peer.channel_bound && peer.kind == LinkKind::Restricted),
            "{seen:?}"
        );
    }
}

#[test]
fn handshake_negotiates_aes_only_if_both_sides_prefer_it() {
    for (a, b, suite) in [
        (true, true, 1),
        (true, false, 2),
        (false, true, 2),
        (false, false, 2),
    ] {
        let (ann, bob) = (config_in(1, "test", a), config_in(2, "test", b));
        let (mut client, mut server) = (client_of(ann, bob.id()), server_of(bob));
        exchange(&mut client, &mut server, T0);
        assert_eq!(client.peer().map(|p| p.suite.to_wire()), Some(suite));
        assert_eq!(server.peer().map(|p| p.suite.to_wire()), Some(suite));
    }
}

#[test]
fn client_closes_link_on_wrong_response_to_handshake_challenge() {
    let (mut client, mut server) = new_pair();
    let ack = third_flight(&mut client, &mut server);
    let mut input = &ack[..];
    assert_eq!(server.step(T0, &mut input), LinkStep::PeerAuthenticated);
    let State::PeerAuthenticated(authenticated) = &mut server.state else {
        panic!("{server:?}")
    };
    authenticated.authenticated.reply = "not what was sent".into();
    server.send_ok(T0).expect("a client waits");
    let verdict = server.take_output();
    assert_eq!(
        feed(&mut client, T0, &verdict),
        [LinkStep::Closed(PeerError::BadChallenge.into())]
    );
}

#[test]
fn challenge_already_sent_to_another_server_is_regenerated() {
    let connect = |sent: &mut ChallengeCache| {
        let binding = ChannelBinding::None;
        Link::dial_with_cache(config(1), T0, [3; 32], binding, config(2).id(), sent).take_output()
    };
    let mut sent = ChallengeCache::default();
    let first = connect(&mut sent);
    assert_eq!(connect(&mut ChallengeCache::default()), first);
    assert_ne!(connect(&mut sent), first);
}

#[test]
fn server_detects_replayed_handshake_challenge() {
    for (kind, is_second_admitted) in [(LinkKind::Member, false), (LinkKind::Restricted, true)] {
        let mut challenges = ChallengeCache::new();
        for is_admitted in [true, is_second_admitted] {
            // The client's seed is the same each time, and so is its challenge.
            let client_config = LinkConfig::clone(&config(1)).with_kind(kind);
            let mut client = client_of(Arc::new(client_config), config(2).id());
            let mut server = server_of(config(2));
            let ack = third_flight(&mut client, &mut server);
            assert_eq!(server.step(T0, &mut &ack[..]), LinkStep::PeerAuthenticated);

            assert_eq!(server.admit(T0, &mut challenges), Ok(()));
            assert_eq!(server.is_open(), is_admitted);
            if !is_admitted {
                assert_eq!(server.close_reason(), Some(PeerError::BadChallenge.into()));
                assert_eq!(server.output_len(), 0, "there is no verdict");
            }
        }
    }
}

#[test]
fn handshake_challenge_that_equals_its_reversed_response_is_regenerated() {
    let mut draws = ["radar", "abba", "radars", "never drawn"].into_iter();
    assert_eq!(
        crate::protocol::link::handshake::reject_palindromes(|| draws
            .next()
            .expect("a string")
            .into()),
        "radars"
    );
    let mut random = Random::from_seed(&[1; 32]);
    for _ in 0..100 {
        let string = generate_challenge_string(&mut random);
        assert!(string.len() == 32 && string.bytes().all(|b| b.is_ascii_alphanumeric()));
    }
}

#[test]
fn challenge_string_has_no_modulo_bias() {
    let (mut random, mut reference) = (Random::from_seed(&[1; 32]), Random::from_seed(&[1; 32]));
    let mut rejected = [0; 8];
    for _ in 0..300 {
        let string = generate_challenge_string(&mut random);
        let mut expected = string.chars();
        while !expected.as_str().is_empty() {
            let mut byte = [0];
            reference.fill(&mut byte);
            // 248 is 4 × 62. Accepting larger bytes would favour the first eight letters.
            if let Some(timeouts) = rejected.get_mut(usize::from(byte[0]).wrapping_sub(248)) {
                *timeouts += 1;
                continue;
            }
            let character = match byte[0] % 62 {
                index @ 0..26 => b'A' + index,
                index @ 26..52 => b'a' + (index - 26),
                index => b'0' + (index - 52),
            };
            assert_eq!(expected.next(), Some(char::from(character)));
        }
    }
    assert!(
        rejected.iter().all(|timeouts| *timeouts > 0),
        "every rejected byte value must occur: {rejected:?}"
    );
}

#[test]
fn server_waits_until_first_handshake_message_is_complete() {
    let (mut client, mut server) = new_pair();
    assert!(server.is_waiting_for_connect() && !client.is_waiting_for_connect());
    let connect = client.take_output();
    feed(&mut server, T0, &connect[..connect.len() - 1]);
    assert!(server.is_waiting_for_connect());
    feed(&mut server, T0, &connect[connect.len() - 1..]);
    assert!(!server.is_waiting_for_connect());
}

#[test]
fn peer_is_unknown_until_authenticated() {
    let (mut client, mut server) = new_pair();
    let ack = third_flight(&mut client, &mut server);
    assert!(client.peer().is_none() && server.peer().is_none());
    assert_eq!(server.step(T0, &mut &ack[..]), LinkStep::PeerAuthenticated);
    assert_eq!(server.peer().map(|proof| proof.peer), Some(config(1).id()));
}

#[test]
fn client_does_not_repeat_handshake_challenge_even_with_same_random_seed() {
    let (mut own, mut seen) = (ChallengeCache::default(), ChallengeCache::default());
    for _ in 0..3 {
        let server_id = config(2).id();
        let binding = ChannelBinding::None;
        let mut client =
            Link::dial_with_cache(config(1), T0, [3; 32], binding, server_id, &mut own);
        let mut server = server_of(config(2));
        let ack = third_flight(&mut client, &mut server);
        assert_eq!(server.step(T0, &mut &ack[..]), LinkStep::PeerAuthenticated);
        let challenge = &server.peer().expect("authenticated").challenge;
        assert!(seen.insert(config(1).id(), challenge));
    }
}

#[test]
fn truncated_handshake_flight_waits_for_remaining_bytes() {
    for flight_index in 0..5 {
        let whole = before_flight(flight_index).2;
        for len in 0..whole.len() {
            let (mut client, mut server, flight) = before_flight(flight_index);
            let to = if flight_index % 2 == 0 {
                &mut server
            } else {
                &mut client
            };
            let (open, steps) = (to.is_open(), feed(to, T0, &flight[..len]));
            assert!(
                steps.iter().all(|step| *step == LinkStep::NeedMore),
                "flight {flight_index} truncated to {len}: {steps:?}"
            );
            assert_eq!(
                (to.is_open(), to.is_closed()),
                (open, false),
                "flight {flight_index} truncated to {len}"
            );
            if len % 7 == 0 && flight_index < 4 {
                let due = if flight_index == 0 { 5_000 } else { 15_000 };
                assert_eq!(to.handle_timeout(Instant::from_millis(due - 1)), None);
                let end = to.handle_timeout(Instant::from_millis(due));
                assert_eq!(
                    end,
                    Some(PeerError::HandshakeTimeout.into()),
                    "flight {flight_index} truncated to {len}"
                );
            } else {
                let last = feed(to, T0, &flight[len..]);
                assert!(
                    !last.is_empty() || to.output_len() > 0,
                    "flight {flight_index} truncated to {len}"
                );
                assert!(!to.is_closed());
            }
        }
    }
}

#[test]
fn oversized_or_unexpected_frame_is_rejected_by_header() {
    // The frame kind that each state accepts, and its maximum body length.
    for (flight_index, kind, limit) in [
        (0, 1, 128),
        (1, 2, 2048),
        (2, 3, 2048),
        (3, 16, MAX_FIRST_RECORD),
        (4, 16, MAX_PLAINTEXT + 16),
    ] {
        let header = |kind: u8, body: usize| {
            let length = u32::try_from(body + 1)
                .expect("within the size limit")
                .to_be_bytes();
            [length[0], length[1], length[2], length[3], kind]
        };
        let refused = |header: [u8; 5]| {
            let (mut client, mut server, _) = before_flight(flight_index);
            feed(
                if flight_index % 2 == 0 {
                    &mut server
                } else {
                    &mut client
                },
                T0,
                &header,
            )
        };
        assert_eq!(refused(header(kind, limit)), [], "flight {flight_index}");
        let bad = [LinkStep::Closed(PeerError::BadFrame.into())];
        assert_eq!(
            refused(header(kind, limit + 1)),
            bad,
            "flight {flight_index}: too long"
        );
        assert_eq!(
            refused([0, 0, 0, 0, kind]),
            bad,
            "flight {flight_index}: no length"
        );
        for other in [0, 1, 2, 3, 4, 5, 15, 16, 17, 255] {
            // A client that waits for CONNECT+ACK also accepts a cleartext KO.
            if other != kind && (flight_index, other) != (1, 4) {
                assert_eq!(
                    refused(header(other, 5)),
                    bad,
                    "flight {flight_index}: kind {other}"
                );
            }
        }
    }
    // After ACK, the server limits the CHALLENGE record to the size of a first record.
    let (mut client, mut server) = new_pair();
    let ack = third_flight(&mut client, &mut server);
    feed(&mut server, T0, &ack[..5 + 32 + 42 + 64 + 16]);
    let length = u32::try_from(MAX_FIRST_RECORD + 2)
        .expect("within the size limit")
        .to_be_bytes();
    let steps = feed(
        &mut server,
        T0,
        &[length[0], length[1], length[2], length[3], 16],
    );
    assert_eq!(steps, [LinkStep::Closed(PeerError::BadFrame.into())]);
}

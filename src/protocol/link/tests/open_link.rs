//! Tests of an open link: messages, keepalive, rekeying and closing.

use alloc::format;

use super::*;

#[test]
fn messages_up_to_max_length_arrive_in_order() {
    let (mut client, mut server) = open_pair();
    let long = alloc::vec![7; MAX_MESSAGE_LEN];
    assert!(
        client.send(T0, b"one").is_ok()
            && client.send(T0, &long).is_ok()
            && server.send(T0, b"two").is_ok()
    );
    assert!(
        client
            .send(T0, &alloc::vec![7; MAX_MESSAGE_LEN + 1])
            .is_err()
    );
    let (to_client, to_server) = exchange(&mut client, &mut server, T0);
    assert_eq!(
        to_server,
        [
            LinkStep::Message(Bytes::from_static(b"one")),
            LinkStep::Message(long.into())
        ]
    );
    assert_eq!(to_client, [LinkStep::Message(Bytes::from_static(b"two"))]);
}

#[test]
fn link_closes_when_its_own_frames_are_reflected_back() {
    let (mut client, _) = new_pair();
    let connect = client.take_output();
    assert_eq!(
        feed(&mut client, T0, &connect),
        [LinkStep::Closed(PeerError::BadFrame.into())]
    );
    let (mut client, mut server) = open_pair();
    assert!(client.send(T0, b"x").is_ok() && server.send(T0, b"y").is_ok());
    for link in [&mut client, &mut server] {
        let own = link.take_output();
        assert_eq!(
            feed(link, T0, &own),
            [LinkStep::Closed(PeerError::DecryptFailed.into())]
        );
    }
}

#[test]
fn server_pings_idle_link_and_client_echoes() {
    let (mut client, mut server) = open_pair();
    let quiet = Instant::from_millis(20_000);
    assert_eq!(
        (server.wake_at(), client.wake_at()),
        (Some(quiet), Some(Instant::from_millis(35_000)))
    );
    assert_eq!(server.handle_timeout(quiet), None);
    assert_eq!(server.wake_at(), Some(Instant::from_millis(25_000)));
    assert_eq!(
        exchange(&mut client, &mut server, quiet),
        ([].into(), [].into())
    );
    assert_eq!(server.wake_at(), Some(Instant::from_millis(40_000)));
    assert_eq!(client.wake_at(), Some(Instant::from_millis(55_000)));
}

#[test]
fn server_sends_keepalive_pings_when_traffic_flows_only_from_client() {
    let (mut client, mut server) = open_pair();
    for second in 1..=60 {
        let now = Instant::from_millis(second * 1000);
        assert!(client.send(now, b"on and on").is_ok());
        assert_eq!(
            (server.handle_timeout(now), client.handle_timeout(now)),
            (None, None)
        );
        let bytes = server.take_output();
        assert_eq!(!bytes.is_empty(), second % 20 == 0, "second {second}");
        feed(&mut client, now, &bytes);
        let bytes = client.take_output();
        assert!(
            feed(&mut server, now, &bytes)
                .iter()
                .all(|step| matches!(step, LinkStep::Message(_)))
        );
    }
}

#[test]
fn unresponsive_peer_times_out_on_both_sides() {
    let (mut client, mut server) = open_pair();
    for second in [20, 25, 30] {
        assert_eq!(
            server.handle_timeout(Instant::from_millis(second * 1000)),
            None
        );
    }
    assert_eq!(
        server.handle_timeout(Instant::from_millis(35_000)),
        Some(PeerError::IdleTimeout.into())
    );
    assert_eq!(
        client.handle_timeout(Instant::from_millis(35_000)),
        Some(PeerError::IdleTimeout.into())
    );
    assert_eq!((client.wake_at(), server.wake_at()), (None, None));
}

#[test]
fn timer_firing_late_restarts_idle_timeout_instead_of_closing_link() {
    let (mut client, _) = open_pair();
    let woke = Instant::from_millis(36_500);
    assert_eq!(client.handle_timeout(woke), None);
    assert_eq!(client.wake_at(), Some(woke + Duration::from_secs(35)));
    assert_eq!(
        client.handle_timeout(woke + Duration::from_secs(35)),
        Some(PeerError::IdleTimeout.into())
    );
}

#[test]
fn server_that_was_suspended_after_a_ping_sends_the_next_before_the_client_times_out() {
    let (mut client, mut server) = open_pair();
    let pinged = Instant::from_millis(20_000);
    assert_eq!(server.handle_timeout(pinged), None);
    assert_eq!(feed(&mut client, pinged, &server.take_output()), []);
    assert_eq!(client.wake_at(), Some(Instant::from_millis(55_000)));

    // The server wakes 18 s later, and its timer fires before it reads the ECHO.
    let woke = Instant::from_millis(38_000);
    assert_eq!(server.handle_timeout(woke), None);
    assert_eq!(feed(&mut server, woke, &client.take_output()), []);
    assert_eq!(server.wake_at(), Some(Instant::from_millis(40_000)));
}

#[test]
fn wrong_or_unsolicited_keepalive_response_closes_link() {
    let (mut client, mut server) = open_pair();
    let echo = |client: &mut Link, nonce: &[u8; 16]| {
        let State::Open(open) = &mut client.state else {
            panic!("open")
        };
        open.records
            .sealer
            .seal(T0, &mut client.out, Plaintext::Echo(nonce));
        client.take_output()
    };
    let bytes = echo(&mut client, &[0; 16]);
    assert_eq!(
        feed(&mut server, T0, &bytes),
        [LinkStep::Closed(PeerError::BadEcho.into())]
    );

    let (mut client, mut server) = open_pair();
    assert_eq!(server.handle_timeout(Instant::from_millis(20_000)), None);
    let bytes = echo(&mut client, &[0; 16]);
    assert_eq!(
        feed(&mut server, T0, &bytes),
        [LinkStep::Closed(PeerError::BadEcho.into())]
    );
}

#[test]
fn mobile_capability_triples_keepalive_interval() {
    let params = PeerParams {
        capabilities: Capabilities::MOBILE,
        ..PeerParams::default()
    };
    let ann = LinkConfig::new(
        &Identity::from_seed([1; 32]),
        CommunityId::from_name("test"),
    )
    .with_prefer_aes(true)
    .with_params(params);
    let (mut client, mut server) = (
        client_of(
            Arc::new(ann.expect("within the size limit")),
            config(2).id(),
        ),
        new_pair().1,
    );
    exchange(&mut client, &mut server, T0);
    assert_eq!(server.wake_at(), Some(Instant::from_millis(60_000)));
    assert_eq!(client.wake_at(), Some(Instant::from_millis(105_000)));
}

#[test]
fn unanswered_liveness_probe_closes_link_at_client_or_server() {
    for flight_index in 0..2 {
        let (mut client, mut server) = open_pair();
        let link = if flight_index == 0 {
            &mut client
        } else {
            &mut server
        };
        link.probe(T0).expect("the link is open");
        link.handle_timeout(Instant::from_millis(5_000));
        assert_eq!(
            link.handle_timeout(Instant::from_millis(10_000)),
            Some(PeerError::IdleTimeout.into())
        );
        let (mut client, mut server) = open_pair();
        if flight_index == 0 {
            client.probe(T0).expect("the link is open")
        } else {
            server.probe(T0).expect("the link is open")
        };
        exchange(&mut client, &mut server, T0);
        let link = if flight_index == 0 {
            &mut client
        } else {
            &mut server
        };
        assert!(link.wake_at() >= Some(Instant::from_millis(10_000)));
        assert_eq!(link.handle_timeout(Instant::from_millis(10_000)), None);
        assert!(link.is_open());
    }
}

#[test]
fn link_closes_at_32_outstanding_pings() {
    let (mut client, mut server) = open_pair();
    for ping in 1..=33 {
        let now = Instant::from_millis(ping * 20_000);
        assert_eq!(
            server.handle_timeout(now),
            (ping == 33).then_some(PeerError::IdleTimeout.into()),
            "timer {ping}"
        );
        assert!(client.send(now, b"no echo").is_ok());
        let bytes = client.take_output();
        feed(&mut server, now, &bytes);
    }
}

#[test]
fn second_liveness_probe_does_not_extend_deadline_of_first() {
    for flight_index in 0..2 {
        let (mut client, mut server) = open_pair();
        let link = if flight_index == 0 {
            &mut client
        } else {
            &mut server
        };
        link.probe(T0).expect("the link is open");
        let _ = link.take_output();
        link.probe(Instant::from_millis(4_000))
            .expect("the link is open");
        assert_eq!(link.output_len(), 0);
        assert_eq!(link.handle_timeout(Instant::from_millis(5_000)), None);
        assert_eq!(
            link.handle_timeout(Instant::from_millis(10_000)),
            Some(PeerError::IdleTimeout.into())
        );
    }
}

#[test]
fn link_with_reading_paused_keeps_pinging_without_timing_out() {
    let (mut client, mut server) = open_pair();
    assert_eq!(server.handle_timeout(Instant::from_millis(20_000)), None);
    server
        .set_paused(Instant::from_millis(21_000), true)
        .expect("the link is open");
    client
        .set_paused(Instant::from_millis(21_000), true)
        .expect("the link is open");
    assert_eq!(
        (server.wake_at(), client.wake_at()),
        (Some(Instant::from_millis(40_000)), None)
    );
    let _ = server.take_output();
    for second in 1..=900 {
        let now = Instant::from_millis(21_000 + second * 1000);
        assert_eq!(
            (server.handle_timeout(now), client.handle_timeout(now)),
            (None, None)
        );
    }
    // The server sent a PING every 20 s until 32 were outstanding.
    assert_eq!(server.take_output().len(), 31 * (5 + 17 + 16));
    assert_eq!(server.wake_at(), None);
    server
        .set_paused(Instant::from_millis(930_000), false)
        .expect("the link is open");
    assert_eq!(server.wake_at(), Some(Instant::from_millis(935_000)));
}

#[test]
fn closing_link_sends_reason_code_and_discards_further_input() {
    let (mut client, mut server) = open_pair();
    server.close(T0, CloseCode::Replaced, Duration::from_secs(5));
    let bytes = server.take_output();
    assert_eq!(server.send(T0, b"late"), Ok(()));
    assert_eq!(server.output_len(), 0);
    let reason = CloseReason::Peer {
        code: CloseCode::Replaced,
        retry_after: Duration::from_secs(5),
    };
    assert_eq!(feed(&mut client, T0, &bytes), [LinkStep::Closed(reason)]);
    assert_eq!(feed(&mut client, T0, &bytes), []);
    assert_eq!(client.handle_timeout(Instant::from_millis(u64::MAX)), None);
}

#[test]
fn receiver_keeps_decrypting_after_sender_rotates_key() {
    let (mut client, mut server) = open_pair();
    let later = T0 + KEY_LIFETIME;
    assert!(client.send(later, b"after an hour").is_ok() && client.send(later, b"and on").is_ok());
    let (_, to_server) = exchange(&mut client, &mut server, later);
    assert_eq!(
        to_server,
        [
            LinkStep::Message(Bytes::from_static(b"after an hour")),
            LinkStep::Message(Bytes::from_static(b"and on"))
        ]
    );
}

#[test]
fn handshake_frame_on_established_link_closes_it() {
    for kind in [1, 2, 3, 4, 5, 0] {
        let (mut client, _) = open_pair();
        let steps = feed(&mut client, T0, &[0, 0, 0, 2, kind, 0]);
        assert_eq!(steps, [LinkStep::Closed(PeerError::BadFrame.into())]);
    }
}

#[test]
fn debug_output_of_link_omits_secrets() {
    let (client, _) = open_pair();
    let (us, peer) = (config(1).id(), config(2).id());
    let authenticated = format!(
        "AuthenticatedPeer {{ peer: {peer:?}, side: Client, kind: Member, suite: Aes256Gcm, channel_bound: false, .. }}"
    );
    assert_eq!(
        format!("{client:?}"),
        format!("Link {{ state: \"Open\", peer: Some({authenticated}), .. }}")
    );
    let suites = "[Aes256Gcm, ChaCha20Poly1305]";
    assert_eq!(
        format!("{:?}", config(1)),
        format!("LinkConfig {{ id: {us:?}, suites: {suites}, .. }}")
    );
    assert_eq!(
        format!("{:?}", ChannelBinding::TlsExporter([0xab; 32])),
        "TlsExporter(…)"
    );
}

#[test]
fn dead_peer_is_detected_with_coarse_timers() {
    let (_, mut server) = open_pair();
    let mut closed = None;
    for tick in 1..60 {
        closed = closed.or(server.handle_timeout(Instant::from_millis(tick * 4_000)));
        let _ = server.take_output();
    }
    assert_eq!(closed, Some(PeerError::IdleTimeout.into()));
}

#[test]
fn replayed_or_reordered_record_closes_link() {
    for order in [[0, 0], [1, 0]] {
        let (mut client, mut server) = open_pair();
        let records = [b"one", b"two"].map(|text| {
            assert!(client.send(T0, text).is_ok());
            client.take_output()
        });
        let steps: Vec<LinkStep> = order
            .iter()
            .flat_map(|index| feed(&mut server, T0, &records[*index]))
            .collect();
        assert_eq!(
            steps.last(),
            Some(&LinkStep::Closed(PeerError::DecryptFailed.into())),
            "{order:?}"
        );
    }
}

#[test]
fn any_two_idle_timeouts_keep_link_open_and_each_detects_silence() {
    const TICK: Duration = Duration::from_millis(100);
    let timeouts = [1, 7, 34, 35].map(Duration::from_secs);
    let with = |seed, timeout| {
        let config = LinkConfig::clone(&config(seed)).with_idle_timeout(timeout);
        Arc::new(config.expect("the timeout is in range"))
    };
    for pair in timeouts.into_iter().flat_map(|a| timeouts.map(|b| [a, b])) {
        let mut client = client_of(with(1, pair[0]), config(2).id());
        let mut server = server_of(with(2, pair[1]));
        let mut now = T0;
        while now < Instant::from_millis(200_000) {
            now = now + TICK;
            exchange(&mut client, &mut server, now);
            let reasons = (client.handle_timeout(now), server.handle_timeout(now));
            assert_eq!(reasons, (None, None), "{pair:?} at {now:?}");
        }
        for (mut link, timeout) in [client, server].into_iter().zip(pair) {
            while let Some(at) = link.wake_at() {
                assert!(at <= now + timeout, "{pair:?}");
                link.handle_timeout(at);
            }
            assert!(link.is_closed());
        }
    }
    for timeout in [999, 35_001].map(Duration::from_millis) {
        let config = LinkConfig::clone(&config(1)).with_idle_timeout(timeout);
        assert!(config.is_err(), "{timeout:?}");
    }
}

//! Tests that the handshake rejects wrong peers, weak keys, invalid proofs and invalid challenges.

use super::*;

#[test]
fn handshake_with_wrong_community_or_channel_binding_gets_no_response() {
    for (mut client, binding) in [
        (
            client_of(config_in(1, "other", true), config(2).id()),
            ChannelBinding::None,
        ),
        (new_pair().0, ChannelBinding::TlsExporter([0; 32])),
    ] {
        let mut server = Link::accept(config(2), T0, [4; 32], binding);
        let connect = client.take_output();
        assert_eq!(
            feed(&mut server, T0, &connect),
            [LinkStep::Closed(PeerError::BadTag.into())]
        );
        assert_eq!(server.output_len(), 0);
    }
}

#[test]
fn client_hides_identity_from_unexpected_server() {
    let (mut client, mut server) = (client_of(config(1), config(9).id()), server_of(config(2)));
    let connect = client.take_output();
    feed(&mut server, T0, &connect);
    let connect_ack = server.take_output();
    assert_eq!(
        feed(&mut client, T0, &connect_ack),
        [LinkStep::Closed(PeerError::WrongPeer.into())]
    );
    assert_eq!(client.output_len(), 0);
}

#[test]
fn self_connection_is_closed() {
    let (mut client, mut server) = (client_of(config(2), config(2).id()), server_of(config(2)));
    let (to_client, _) = exchange(&mut client, &mut server, T0);
    assert_eq!(
        to_client,
        [LinkStep::Closed(PeerError::SelfConnection.into())]
    );
}

#[test]
fn low_order_ephemeral_key_is_rejected_on_both_sides() {
    let near_p = |low: u8| {
        let mut point = [0xff; 32];
        (point[0], point[31]) = (low, 0x7f);
        point
    };
    let mut connect = [0; 32];
    connect[0] = 1;
    let order_8 = [
        0xe0, 0xeb, 0x7a, 0x7c, 0x3b, 0x41, 0xb8, 0xae, 0x16, 0x56, 0xe3, 0xfa, 0xf1, 0x9f, 0xc4,
        0x6a, 0xda, 0x09, 0x8d, 0xeb, 0x9c, 0x32, 0xb1, 0xfd, 0x86, 0x62, 0x05, 0x16, 0x5f, 0x49,
        0xb8, 0x00,
    ];
    let other_8 = [
        0x5f, 0x9c, 0x95, 0xbc, 0xa3, 0x50, 0x8c, 0x24, 0xb1, 0xd0, 0xb1, 0x55, 0x9c, 0x83, 0xef,
        0x5b, 0x04, 0x44, 0x5c, 0xc4, 0x58, 0x1c, 0x8e, 0x86, 0xd8, 0x22, 0x4e, 0xdd, 0xd0, 0x9f,
        0x11, 0x57,
    ];
    // Includes p − 1, p and p + 1. Each point is tested with and without the bit that X25519
    // ignores.
    let mut points = alloc::vec![
        [0; 32],
        connect,
        order_8,
        other_8,
        near_p(0xec),
        near_p(0xed),
        near_p(0xee)
    ];
    for index in 0..points.len() {
        let mut ignored = points[index];
        ignored[31] |= 0x80;
        points.push(ignored);
    }
    for point in points {
        // An attacker who knows the community id can compute a valid MAC for any point.
        let us = config(2);
        let head1 = message::ConnectHeader {
            versions: (1, 1),
            kind: LinkKind::Member,
            suites: [1, 2].into(),
            ephemeral_key: point,
            challenge: [0; 32],
        };
        let mut body = BytesMut::new();
        head1.encode(&mut body);
        let tag =
            key_schedule::Prologue::new(&ChannelBinding::None, &CommunityId::from_name("test"))
                .tag(
                    &key_schedule::tag_key(&CommunityId::from_name("test")),
                    &body,
                );
        body.extend_from_slice(&tag);
        let mut wire = BytesMut::new();
        crate::wire::put_header(&mut wire, FrameKind::Connect, body.len());
        wire.extend_from_slice(&body);
        let mut server = server_of(us);
        assert_eq!(
            feed(&mut server, T0, &wire),
            [
                LinkStep::ConnectReceived,
                LinkStep::Closed(PeerError::LowOrderPoint.into())
            ][1..]
        );
        assert_eq!(server.output_len(), 0);

        let (mut client, mut server) = new_pair();
        let connect = client.take_output();
        feed(&mut server, T0, &connect);
        let mut connect_ack = server.take_output().to_vec();
        connect_ack[7..39].copy_from_slice(&point);
        assert_eq!(
            feed(&mut client, T0, &connect_ack),
            [LinkStep::Closed(PeerError::LowOrderPoint.into())]
        );
    }
}

#[test]
fn unsupported_version_or_suite_closes_link() {
    for (versions, suites, expected) in [
        ((2, 3), [1, 2], CloseReason::Local(CloseCode::Version)),
        ((1, 1), [8, 9], PeerError::BadOffer.into()),
        ((1, 9), [9, 1], PeerError::BadOffer.into()),
    ] {
        let head1 = message::ConnectHeader {
            versions,
            kind: LinkKind::Member,
            suites: suites.into(),
            ephemeral_key: [9; 32],
            challenge: [0; 32],
        };
        let mut body = BytesMut::new();
        head1.encode(&mut body);
        let community = CommunityId::from_name("test");
        let tag = key_schedule::Prologue::new(&ChannelBinding::None, &community)
            .tag(&key_schedule::tag_key(&community), &body);
        body.extend_from_slice(&tag);
        let mut wire = BytesMut::new();
        crate::wire::put_header(&mut wire, FrameKind::Connect, body.len());
        wire.extend_from_slice(&body);
        let mut server = server_of(config(2));
        assert_eq!(feed(&mut server, T0, &wire), [LinkStep::Closed(expected)]);
        let response = server.take_output();
        assert_eq!(
            &response[..],
            if versions.0 == 2 {
                &[0, 0, 0, 6, 4, 8, 0, 0, 0, 0][..]
            } else {
                &[]
            }
        );
    }
    // The server selects a version or a suite that the client did not offer.
    for (index, value) in [(5, 2), (6, 9), (6, 0)] {
        let (mut client, mut server) = new_pair();
        let connect = client.take_output();
        feed(&mut server, T0, &connect);
        let mut connect_ack = server.take_output().to_vec();
        connect_ack[index] = value;
        assert_eq!(
            feed(&mut client, T0, &connect_ack),
            [LinkStep::Closed(PeerError::BadOffer.into())]
        );
    }
}

#[test]
fn client_rejects_server_choice_of_aes_unless_aes_is_its_first_preference() {
    let mut client = client_of(config_in(1, "test", false), config(2).id());
    let (connect, mut server) = (client.take_output(), server_of(config(2)));
    feed(&mut server, T0, &connect);
    let mut connect_ack = server.take_output().to_vec();
    assert_eq!(core::mem::replace(&mut connect_ack[6], 1), 2);
    assert_eq!(
        feed(&mut client, T0, &connect_ack),
        [LinkStep::Closed(PeerError::BadOffer.into())]
    );
}

#[test]
fn cleartext_handshake_refusal_is_accepted_only_before_key_exchange() {
    let ko = [0, 0, 0, 6, 4, 2, 0, 0, 0, 9];
    let (mut client, _) = new_pair();
    assert_eq!(
        feed(&mut client, T0, &ko),
        [LinkStep::Closed(CloseReason::UnauthenticatedReject {
            code: CloseCode::Full,
            retry_after: Duration::from_secs(9)
        })]
    );
    let (mut client, mut server) = new_pair();
    let connect = client.take_output();
    feed(&mut server, T0, &connect);
    let connect_ack = server.take_output();
    feed(&mut client, T0, &connect_ack);
    assert_eq!(
        feed(&mut client, T0, &ko),
        [LinkStep::Closed(PeerError::BadFrame.into())]
    );
}

/// Runs a test handshake in which the client authenticates correctly and then sends `text` as its
/// challenge string. Returns the events that the server reports.
fn server_steps_for_challenge(text: &[u8]) -> Vec<LinkStep> {
    let (mut client, mut server) = new_pair();
    let ack = third_flight(&mut client, &mut server);
    let ack_len = 5 + 32 + 42 + 64 + 16;
    feed(&mut server, T0, &ack[..ack_len]);
    let State::WaitVerdict(wait) = &mut client.state else {
        panic!("{client:?}")
    };
    let mut record = BytesMut::new();
    wait.reseal_first(T0, &mut record, |out| {
        out.extend_from_slice(&[records::record_type::CHALLENGE]);
        out.extend_from_slice(text);
    });
    feed(&mut server, T0, &record)
}

#[test]
fn invalid_challenge_string_closes_link() {
    let long = [b'a'; 257];
    let mut longest = [b'a'; 256];
    longest[0] = b'b';
    for text in [
        &b""[..],
        b"a",
        b"radar",
        "été".as_bytes(),
        &[0xff, 0xfe],
        &[b'o', b'k', 0xc3],
        &long,
    ] {
        assert_eq!(
            server_steps_for_challenge(text),
            [LinkStep::Closed(PeerError::BadChallenge.into())],
            "{text:?}"
        );
    }
    for text in [&b"ab"[..], b"test123", "e\u{301}te".as_bytes(), &longest] {
        assert_eq!(
            server_steps_for_challenge(text),
            [LinkStep::PeerAuthenticated],
            "{text:?}"
        );
    }
}

#[test]
fn encrypted_handshake_refusal_reaches_client_and_has_same_size_as_acceptance() {
    let (mut client, mut server) = new_pair();
    let ack = third_flight(&mut client, &mut server);
    assert_eq!(server.step(T0, &mut &ack[..]), LinkStep::PeerAuthenticated);
    server
        .refuse(T0, CloseCode::UnknownMember, Duration::from_secs(7200))
        .expect("a client waits");
    let verdict = server.take_output();
    assert_eq!(verdict.len(), 280);
    let reason = CloseReason::Peer {
        code: CloseCode::UnknownMember,
        retry_after: Duration::from_secs(3600),
    };
    assert_eq!(feed(&mut client, T0, &verdict), [LinkStep::Closed(reason)]);
    assert!(server.is_closed());
}

/// Makes an Ed25519 signature non-canonical for a malleability test, by adding the group order to
/// its scalar `s`.
fn add_group_order(signature: &mut [u8; 64]) {
    let order = [
        0xed, 0xd3, 0xf5, 0x5c, 0x1a, 0x63, 0x12, 0x58, 0xd6, 0x9c, 0xf7, 0xa2, 0xde, 0xf9, 0xde,
        0x14, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x10,
    ];
    let mut carry = 0;
    for (byte, add) in signature[32..].iter_mut().zip(order) {
        let sum = u16::from(*byte) + add + carry;
        *byte = (sum & 0xff) as u8;
        carry = sum >> 8;
    }
}

/// Returns the handshake configuration of a simulated attacker, which claims to be `id`, signs with
/// the key of test bot 1, and passes each signature through `corrupt`.
fn forging_config(id: [u8; 32], corrupt: fn(&mut [u8; 64])) -> Arc<LinkConfig> {
    let community = CommunityId::from_name("test");
    let mut config =
        LinkConfig::new(&Identity::from_seed([1; 32]), community).with_prefer_aes(true);
    config.forge(id, corrupt);
    Arc::new(config)
}

#[test]
fn invalid_identity_proof_is_rejected_silently_on_both_sides() {
    let own = *config(1).id().as_bytes();
    let mut again = [0xff; 32];
    (again[0], again[31]) = (0xee, 0x7f);
    let mut identity_point = [0; 32];
    identity_point[0] = 1;
    let zero_r = |signature: &mut [u8; 64]| signature[..32].fill(0);
    type Corrupt = fn(&mut [u8; 64]);
    let cases: [(&str, [u8; 32], Corrupt, PeerError); 9] = [
        (
            "another bot's id",
            *config(3).id().as_bytes(),
            |_| {},
            PeerError::BadSignature,
        ),
        (
            "altered R",
            own,
            |signature| signature[0] ^= 1,
            PeerError::BadSignature,
        ),
        (
            "altered s",
            own,
            |signature| signature[40] ^= 1,
            PeerError::BadSignature,
        ),
        ("s + order", own, add_group_order, PeerError::BadSignature),
        ("R of small order", own, zero_r, PeerError::BadSignature),
        ("zero id", [0; 32], |_| {}, PeerError::BadSignature),
        (
            "identity point",
            identity_point,
            |_| {},
            PeerError::BadSignature,
        ),
        ("non-canonical id", again, |_| {}, PeerError::BadSignature),
        (
            "the receiver's own id",
            *config(2).id().as_bytes(),
            |_| {},
            PeerError::SelfConnection,
        ),
    ];
    for (name, id, corrupt, error) in cases {
        let (mut client, mut server) = (
            client_of(config(2), BotId::from_bytes_unchecked(id)),
            server_of(forging_config(id, corrupt)),
        );
        let connect = client.take_output();
        assert_eq!(feed(&mut server, T0, &connect), [LinkStep::ConnectReceived]);
        let connect_ack = server.take_output();
        assert_eq!(
            feed(&mut client, T0, &connect_ack),
            [LinkStep::Closed(error.into())],
            "server with {name}"
        );
        assert_eq!(
            client.output_len(),
            0,
            "the client must not reveal its identity to a server with {name}"
        );

        let (mut client, mut server) = (
            client_of(forging_config(id, corrupt), config(2).id()),
            server_of(config(2)),
        );
        let ack = third_flight(&mut client, &mut server);
        assert_eq!(
            feed(&mut server, T0, &ack),
            [LinkStep::Closed(error.into())],
            "client with {name}"
        );
        assert_eq!(
            server.output_len(),
            0,
            "the server must not respond to a client with {name}"
        );
    }
}

#[test]
fn mixed_order_ed25519_key_is_not_a_valid_bot_id() {
    let mixed = crate::crypto::tests::mixed_order(config(1).id().as_bytes());
    assert_eq!(
        BotId::from_bytes(mixed),
        Err(crate::identity::IdError::WeakKey)
    );
}

#[test]
fn retry_delay_in_unauthenticated_handshake_refusal_is_capped() {
    let (mut client, _) = new_pair();
    let ko = [0, 0, 0, 6, 4, 2, 0xff, 0xff, 0xff, 0xff];
    let reason = CloseReason::UnauthenticatedReject {
        code: CloseCode::Full,
        retry_after: Duration::from_secs(60),
    };
    assert_eq!(feed(&mut client, T0, &ko), [LinkStep::Closed(reason)]);
}

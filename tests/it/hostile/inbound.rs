//! Tests of inbound and open links: handshake floods, non-members, duplicate links and invalid
//! messages.

use interbot::internal::protocol::membership::ItemId;

use super::*;

#[test]
fn flood_of_half_open_connections_is_capped_and_spares_established_links() {
    let mut node = node();
    let mut member = connect(&mut node, 2);
    let mut closed = 0;
    for n in 0..10_000u64 {
        let now = at(n / 10);
        let link = node.accept(now);
        node.receive(now, link, &[0, 0]);
        let drained = node.drain(now);
        assert!(
            drained
                .reasons()
                .iter()
                .all(|reason| *reason == CloseReason::Local(CloseCode::Full))
        );
        closed += drained.closed.len();
    }
    assert_eq!((closed, node.links().count()), (10_000 - 256, 257));
    assert!(
        member
            .link
            .send(
                at(1_000),
                &encoded(&author(2, 1).sign(crate::POST_TIME, "", b"still here"))
            )
            .is_ok()
    );
    let (drained, _) = exchange(&mut node, &mut member, at(1_000));
    assert!(
        matches!(
            &drained.events[..],
            [Event::Broadcast(PostDelivery::Post(..))]
        ),
        "{drained:?}"
    );
    let drained = run_timers(&mut node, at(6_000));
    assert_eq!(
        drained.reasons(),
        vec![PeerError::HandshakeTimeout.into(); 256]
    );
    assert_eq!(node.links().count(), 1);
}

#[test]
fn connections_that_sent_nothing_are_evicted_before_handshakes_in_progress() {
    let mut node = node_with(|options| options.limits.max_pending_handshakes = 3);
    let under_way = |node: &mut Host, link_seed| {
        let link = node.accept(T0);
        let hello = dial_as(2, LinkKind::Member, link_seed).take_output();
        node.receive(T0, link, &hello);
        (link, node.drain(T0).closed)
    };
    let (first, _) = under_way(&mut node, 0);
    let silent = node.accept(T0);
    let (second, _) = under_way(&mut node, 1);
    let (third, closed) = under_way(&mut node, 2);
    assert_eq!(closed, [silent]);
    assert_eq!(under_way(&mut node, 3).1, [first]);
    assert_eq!(under_way(&mut node, 4).1, [second]);
    assert!(node.links().any(|info| info.link == third));
}

#[test]
fn flood_of_replayed_handshake_requests_does_not_lock_out_members() {
    let mut node = node();
    let recorded = dial_as(2, LinkKind::Member, 1).take_output();
    for ms in 0..60_000u64 {
        let now = at(ms);
        if ms % 6 == 0 {
            let link = node.accept(now);
            node.receive(now, link, &recorded);
        }
        if ms % 10_000 == 5_000 {
            let seed = u8::try_from(ms / 10_000).expect("the seed fits a byte");
            let (_, _, steps) = connect_at(&mut node, 3, 100 + seed, now);
            assert!(has_opened(&steps), "at {ms} ms");
            node.request(now, disconnect_request(3));
        }
        run_timers(&mut node, now);
    }
}

#[test]
fn oldest_connection_that_sent_nothing_is_evicted_first() {
    let mut node = node_with(|options| options.limits.max_pending_handshakes = 3);
    let mut slots = [0, 1, 2].map(|_| node.accept(T0)).to_vec();
    let hello = dial_as(2, LinkKind::Member, 1).take_output();
    node.receive(T0, slots[0], &hello);
    node.drain(T0);
    for oldest in 1..=3 {
        slots.push(node.accept(T0));
        assert_eq!(node.drain(T0).closed, [slots[oldest]]);
    }
}

#[test]
fn accepted_stream_that_stays_silent_is_evicted_or_times_out() {
    let mut node = node_with(|options| options.limits.max_pending_handshakes = 1);
    let [evicted, link] = [(); 2].map(|()| node.accept(T0));

    // The eviction is reported without a further input.
    let drained = node.drain(T0);
    assert_eq!(drained.closed, [evicted]);
    assert_eq!(drained.reasons(), [CloseReason::Local(CloseCode::Full)]);

    assert_eq!(run_timers(&mut node, at(60_000)).closed, [link]);
}

#[test]
fn handshake_flood_is_rejected_in_cleartext_before_server_computes_signature() {
    let mut node = node_with(|options| options.limits.handshake_rate = Rate::new(1, 3));
    let mut refused = 0;
    for link_seed in 0..10 {
        let link = node.accept(T0);
        let hello = dial_as(2, LinkKind::Member, link_seed).take_output();
        node.receive(T0, link, &hello);
        let drained = node.drain(T0);
        if drained.sent[&link] == [0, 0, 0, 6, 4, 2, 0, 0, 0, 1] {
            assert_eq!(drained.reasons(), [CloseReason::Local(CloseCode::Full)]);
            refused += 1;
        }
    }
    assert_eq!(refused, 7);
}

#[test]
fn slow_handshake_times_out_after_five_seconds() {
    let mut node = node();
    let link = node.accept(T0);
    let hello = dial_as(2, LinkKind::Member, 1).take_output();
    for second in 0..5 {
        node.receive(at(second * 1000), link, &hello[second as usize..][..1]);
        node.input(at(second * 1000), Input::Timeout);
        assert_eq!(node.drain(T0).closed, []);
    }
    assert_eq!(
        node.poll(),
        Output::Idle {
            wake_at: Some(at(5_000))
        }
    );
    node.input(at(5_000), Input::Timeout);
    assert_eq!(
        node.drain(at(5_000)).reasons(),
        [PeerError::HandshakeTimeout.into()]
    );
}

#[test]
fn node_with_fixed_member_list_refuses_non_members_and_join_requests() {
    for (seed, kind) in [
        (8, LinkKind::Member),
        (8, LinkKind::Restricted),
        (2, LinkKind::Restricted),
    ] {
        let mut node = node();
        let link_id = node.accept(T0);
        let mut scripted = ScriptedPeer {
            link: dial_as(seed, kind, 1),
            id: link_id,
        };
        let (drained, steps) = exchange(&mut node, &mut scripted, T0);
        let expected = CloseReason::Peer {
            code: CloseCode::UnknownMember,
            retry_after: Duration::ZERO,
        };
        assert_eq!(steps, [LinkAction::Closed(expected)]);
        assert!(matches!(
        &drained.events[..],
                    [Event::LinkDown { peer: Some(peer), .. }] if *peer == id(seed)
                ));
    }
}

/// Rule L-24: a client that reuses a handshake challenge is disconnected without a response.
#[test]
fn reused_handshake_challenge_closes_link_without_response() {
    let mut node = node();
    let (first, ..) = connect_at(&mut node, 2, 77, T0);
    node.input(T0, Input::Disconnected(first.id));
    node.drain(T0);
    // The same seed gives the same challenge string. The server's ephemeral key differs, so the
    // handshake itself is not a replay.
    let (_, drained, steps) = connect_at(&mut node, 2, 77, T0);
    assert_eq!(
        (drained.reasons(), steps),
        (vec![PeerError::BadChallenge.into()], vec![])
    );
}

#[test]
fn duplicate_link_is_refused_and_existing_link_is_checked_for_liveness() {
    let mut node = node();
    let mut first = connect(&mut node, 2);
    let (_, drained, steps) = connect_at(&mut node, 2, 99, T0);
    let expected = CloseReason::Peer {
        code: CloseCode::AlreadyConnected,
        retry_after: Duration::ZERO,
    };
    assert_eq!(
        (drained.reasons(), steps),
        (
            vec![CloseReason::Local(CloseCode::AlreadyConnected)],
            vec![LinkAction::Closed(expected)]
        )
    );
    // The first link stays if it answers the probe, and is closed within ten seconds if it does
    // not.
    exchange(&mut node, &mut first, T0);
    assert_eq!(run_timers(&mut node, at(9_000)).closed, []);
    connect_at(&mut node, 2, 98, at(9_000));
    for second in 10..=19 {
        node.input(at(second * 1000), Input::Timeout);
    }
    assert_eq!(
        node.drain(at(19_000)).reasons(),
        [PeerError::IdleTimeout.into()]
    );
    let (_, _, steps) = connect_at(&mut node, 2, 97, at(19_000));
    assert!(has_opened(&steps));
}

/// Checks that a second link from the same peer is refused as a duplicate (L-23).
#[test]
fn duplicate_link_is_refused_as_already_connected() {
    let mut node = node();
    connect(&mut node, 2);
    let (_, drained, _) = connect_at(&mut node, 2, 99, T0);
    assert_eq!(
        drained.reasons(),
        [CloseReason::Local(CloseCode::AlreadyConnected)]
    );
}

/// Checks that if two bots have two links with each other, the link dialled by the bot with the
/// lower id is kept (L-54).
#[test]
fn of_two_duplicate_links_the_one_dialled_by_higher_bot_id_is_closed() {
    assert!(id(2) < id(1), "the peer must have the lower id");
    let mut node = node();
    let mut ours = answer_dial(&mut node, T0, 5);
    ours.link
        .admit(T0, &mut ChallengeCache::new())
        .expect("a client waits");
    exchange(&mut node, &mut ours, T0);
    let (_, drained, steps) = connect_at(&mut node, 2, 6, T0);
    assert!(
        has_opened(&steps) && drained.reasons() == [CloseReason::Local(CloseCode::Replaced)],
        "{steps:?}"
    );
    let expected = CloseReason::Peer {
        code: CloseCode::Replaced,
        retry_after: Duration::ZERO,
    };
    assert_eq!(
        ours.link.receive(T0, &drained.sent[&ours.id]),
        [LinkAction::Closed(expected)]
    );
}

/// Rule L-54: anyone can accept the stream of a dial, so it does not count before it has opened.
#[test]
fn stalled_dial_does_not_keep_out_the_link_of_a_peer_with_a_higher_id() {
    let peer = (2..20).find(|seed| id(*seed) > id(1));
    let peer = peer.expect("one of the ids is higher");
    let mut node = Host::start(fixed_members(&[1, peer]), 1, 9);
    let stalled = dial(&mut node, peer);
    node.input(T0, Input::Dialled(stalled, ChannelBinding::None));
    let inbound = connect(&mut node, peer);
    node.input(T0, Input::Disconnected(stalled));
    node.drain(T0);
    node.input(at(5_000), Input::Timeout);
    assert!(node.links().map(|info| info.link).eq([inbound.id]));
}

#[test]
fn new_connection_survives_127_later_ones_while_stalled_handshakes_fill_all_slots() {
    let mut node = node();
    let recorded = dial_as(3, LinkKind::Member, 1).take_output();
    let flood = |node: &mut Host, count| {
        for _ in 0..count {
            let link = node.accept(T0);
            node.receive(T0, link, &recorded);
            node.drain(T0);
        }
    };
    flood(&mut node, 256);
    let mut member = ScriptedPeer {
        link: dial_as(2, LinkKind::Member, 2),
        id: node.accept(T0),
    };
    flood(&mut node, 127);
    assert!(has_opened(&exchange(&mut node, &mut member, T0).1));
}

#[test]
fn unknown_message_numbers_are_dropped_and_count_towards_the_rate_limit() {
    let mut node = node_with(|options| options.limits.link_message_rate = Rate::new(100, 100));
    let mut peer = connect(&mut node, 2);
    let mut send = |rounds| {
        // What follows the number need not be CBOR. 74 and 80 have a meaning only elsewhere.
        let messages = [
            &b"\x81\x03"[..],
            b"\x82\x19\x03\xe8\xff",
            b"\x81\x18\x4a",
            b"\x81\x18\x50",
        ];
        for message in messages.repeat(rounds) {
            assert!(peer.link.send(T0, message).is_ok());
        }
        let (drained, _) = exchange(&mut node, &mut peer, T0);
        (drained.reasons(), drained.paused.len())
    };
    assert_eq!(send(1), (vec![], 0));
    assert_eq!(send(30), (vec![], 1));
    assert_eq!(send(100).0, [PeerError::RateLimitExceeded.into()]);
}

#[test]
fn invalid_message_closes_only_its_own_link() {
    let good = encoded(&author(2, 1).sign(crate::POST_TIME, "", b"x"));
    let mut forged = good.clone();
    *forged.last_mut().expect("the post is not empty") ^= 1;
    for (message, error) in [
        (&b""[..], PeerError::BadMessage),
        (b"\x80", PeerError::BadMessage),
        (b"\x80\x03", PeerError::BadMessage),
        (b"\x81\x18\x01", PeerError::BadMessage),
        (&[&good[..], &[0]].concat(), PeerError::BadMessage),
        (
            &encoded(&author(2, 1).sign(crate::POST_TIME, "", b"x"))[..20],
            PeerError::BadMessage,
        ),
        (&forged, PeerError::BadSignature),
    ] {
        let mut node = node();
        let (mut bad, mut good) = (connect(&mut node, 2), connect(&mut node, 3));
        assert!(bad.link.send(T0, message).is_ok());
        let (drained, _) = exchange(&mut node, &mut bad, T0);
        assert_eq!(drained.reasons(), [error.into()]);
        assert!(
            good.link
                .send(
                    T0,
                    &encoded(&author(3, 1).sign(crate::POST_TIME, "", b"fine"))
                )
                .is_ok()
        );
        let (drained, _) = exchange(&mut node, &mut good, T0);
        assert!(matches!(
            &drained.events[..],
            [Event::Broadcast(PostDelivery::Post(..))]
        ));
    }
}

#[test]
fn membership_message_closes_a_link_in_a_community_without_voting() {
    let mut node = node();
    let mut peer = connect(&mut node, 2);
    let message =
        bytes_of(|out| MembershipMessage::Want(vec![ItemId(Default::default())]).encode(out));
    assert_eq!(
        send(&mut node, &mut peer, &message).reasons(),
        [PeerError::BadMessage.into()]
    );
}

#[test]
fn received_posts_authored_by_non_member_or_self_are_dropped_and_counted() {
    let mut node = node();
    let mut scripted = connect(&mut node, 2);
    for post in [
        author(8, 1).sign(crate::POST_TIME, "", b"from a non-member"),
        author(1, 1).sign(crate::POST_TIME, "", b"in my name"),
    ] {
        assert!(scripted.link.send(T0, &encoded(&post)).is_ok());
    }
    let (drained, _) = exchange(&mut node, &mut scripted, T0);
    assert!(drained.events.is_empty() && drained.closed.is_empty());
    assert_eq!(
        (
            node.stats().broadcast.non_members,
            node.stats().broadcast.duplicates
        ),
        (1, 1)
    );
}

#[test]
fn simultaneous_mutual_dials_leave_one_link_per_peer() {
    // Give the peer the lower id, so that the link which it dials wins (L-54).
    let (ours, peer) = if id(1) > id(2) { (1, 2) } else { (2, 1) };
    let mut node = Host::start(fixed_members(&[1, 2]), ours, 9);
    let dialled = dial(&mut node, peer);
    let link_in = |node: &mut Host, link_seed| {
        let link_id = node.accept(T0);
        let expect = id(ours);
        let link = TestLink::from(Link::dial(
            handshake_config(peer),
            T0,
            [link_seed; 32],
            ChannelBinding::None,
            expect,
        ));
        let mut scripted = ScriptedPeer { link, id: link_id };
        exchange(node, &mut scripted, T0)
    };
    let (drained, steps) = link_in(&mut node, 1);
    assert!(has_opened(&steps));
    assert_eq!(drained.closed, [dialled], "the pending dial is redundant");
    let is_redundant_dial = |event: &Event| matches!(event, Event::LinkDown { link, retry_at: None, .. } if *link == dialled);
    assert!(
        drained.events.iter().any(is_redundant_dial),
        "the redundant dial is not retried: {:?}",
        drained.events
    );
    node.input(T0, Input::Dialled(dialled, ChannelBinding::None));
    let expected = CloseReason::Peer {
        code: CloseCode::AlreadyConnected,
        retry_after: Duration::ZERO,
    };
    assert_eq!(link_in(&mut node, 2).1, [LinkAction::Closed(expected)]);
    assert_eq!(
        node.links()
            .filter(|link| link.open_since.is_some())
            .count(),
        1
    );
}

#[test]
fn lack_of_a_common_version_is_a_passing_hint_at_both_ends() {
    let (mut server, mut client) = (node(), node());
    // A CONNECT for the versions 2 to 3, with its tag in this community.
    let tag = interbot_testkit::vectors::unhex("5175540829da52f461d65caec72adf1f");
    let connect = [&[0, 0, 0, 87, 1, 2, 3, 0, 2, 1, 2][..], &[9; 64], &tag].concat();
    let inbound = server.accept(T0);
    server.receive(T0, inbound, &connect);
    let refusal = &server.drain(T0).sent[&inbound];

    let outbound = dial(&mut client, 2);
    client.input(T0, Input::Dialled(outbound, ChannelBinding::None));
    client.receive(T0, outbound, refusal);
    for mut node in [server, client] {
        connect_at(&mut node, 3, 3, T0);
        assert!(node.links().any(|link| link.open_since.is_some()));
        for (now, expected) in [(T0, Some(api::UpgradeCause::Refused)), (at(300_000), None)] {
            let Ok(api::Response::GetStatus(status)) = node.call(now, api::GetStatus::new()) else {
                panic!("the node has a status");
            };
            assert_eq!(status.upgrade.map(|upgrade| upgrade.cause), expected);
        }
    }
}

#[test]
fn removal_ends_a_handshake_at_once_and_an_open_link_after_five_seconds() {
    let mut node = sole_voter(&[2, 3]);
    let link = dial(&mut node, 2);
    node.input(T0, Input::Dialled(link, ChannelBinding::None));
    assert_eq!(remove(&mut node, 2).closed, [link]);

    let peer = link_as(&mut node, 3, LinkKind::Member);
    assert_eq!(remove(&mut node, 3).closed, []);
    assert_eq!(run_timers(&mut node, at(4_999)).closed, []);
    assert_eq!(run_timers(&mut node, at(5_000)).closed, [peer.id]);
}

#[test]
fn removal_from_a_fixed_list_closes_the_link_at_once() {
    let mut node = node();
    let [removed, _] = [2, 3].map(|seed| connect(&mut node, seed));
    node.request(T0, api::SetMembers::new(vec![id(3).into()]));
    assert_eq!(node.drain(T0).closed, [removed.id]);
}

#[test]
fn bytes_do_not_postpone_the_verdict_on_a_second_process() {
    let mut node = linked_founder();
    // The invitation only makes the credentials differ from those of the first link.
    let invitation = invite(&mut node);
    let mut second = accept(&mut node, 2, LinkKind::Member, Some(&invitation));
    assert_eq!(exchange(&mut node, &mut second, T0).0.closed, []);
    node.receive(at(1_000), second.id, &[]);
    assert_eq!(run_timers(&mut node, at(1_999)).closed, []);
    assert_eq!(run_timers(&mut node, at(2_000)).closed, [second.id]);
}

#[test]
fn only_a_member_can_report_a_second_process() {
    for (seed, is_believed) in [(2, true), (10, false)] {
        let mut node = founder();
        let mut peer = link_as(&mut node, seed, LinkKind::Restricted);
        peer.link
            .close(T0, CloseCode::SecondProcess, Duration::ZERO);
        exchange(&mut node, &mut peer, T0);
        let Ok(api::Response::GetStatus(status)) = node.call(T0, api::GetStatus::new()) else {
            panic!("the node has a status");
        };
        assert_eq!(status.duplicate_seen_ms.is_some(), is_believed);
    }
}

#[test]
fn lack_of_a_common_version_causes_one_warning_per_run() {
    let mut node = node();
    node.call(T0, api::Events::new()).unwrap();
    // A CONNECT for the versions 2 to 3, with its tag in this community.
    let tag = interbot_testkit::vectors::unhex("5175540829da52f461d65caec72adf1f");
    let connect = [&[0, 0, 0, 87, 1, 2, 3, 0, 2, 1, 2][..], &[9; 64], &tag].concat();
    for warnings in [1, 0] {
        let link = node.accept(T0);
        node.receive(T0, link, &connect);
        assert_eq!(node.drain(T0).delivered.len(), warnings);
    }
}

#[test]
fn inbound_link_ends_a_begun_handshake_unless_that_would_win_the_tie_break() {
    let seeds: Vec<u8> = (2..10).collect();
    for would_win in [false, true] {
        let seed = *seeds
            .iter()
            .find(|seed| (id(1) < id(**seed)) == would_win)
            .unwrap();
        let mut node = Host::start(fixed_members(&seeds), 1, 9);
        let link = dial(&mut node, seed);
        node.input(T0, Input::Dialled(link, ChannelBinding::None));
        assert_eq!(
            connect_at(&mut node, seed, seed, T0).1.closed.is_empty(),
            would_win
        );
    }
}

#[test]
fn restricted_link_does_not_wait_for_the_probe_of_a_member_link() {
    let mut node = linked_founder();
    let invitation = invite(&mut node);
    let mut peer = accept(&mut node, 2, LinkKind::Restricted, Some(&invitation));
    assert!(has_opened(&exchange(&mut node, &mut peer, T0).1));
}

#[test]
fn open_links_are_probed_only_if_an_address_is_withdrawn() {
    for (addresses, is_probed) in [(["old", "new"], false), (["new", "newer"], true)] {
        let mut node = node_with(|options| options.addresses = vec!["old".into()]);
        let silent = connect(&mut node, 2);
        node.call(T0, api::SetAddresses::new(addresses.map(Into::into).into()))
            .unwrap();
        let has_closed =
            (1..=11).any(|secs| run_timers(&mut node, at(secs * 1_000)).closed == [silent.id]);
        assert_eq!(has_closed, is_probed);
    }
}

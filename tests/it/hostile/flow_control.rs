//! Tests of flow control: the send queues, what messages cost, and peers that do not read or that
//! exceed their rate limits (P-9 to P-12).

use interbot::internal::protocol::broadcast::{Envelope, EnvelopeSeq, MessageId, PlumtreeMessage};
use interbot::internal::protocol::data::{DataMessage, Value};
use interbot::internal::protocol::heads::HeadMessage;
use interbot::internal::protocol::membership::ItemId;

use super::*;
use crate::host::WALL_T0;

/// Publishes a post while only the peer on `reader` reads. Returns `false` if the post is held.
fn publish(node: &mut Host, body: &[u8], reader: Option<LinkId>) -> bool {
    let request = node.request(T0, publish_request(body));
    let drained = node.drain_stalled(T0, |link| Some(link) != reader);
    drained.responses.get(&request).is_some_and(Result::is_ok)
}

#[test]
fn peer_that_stops_reading_is_disconnected_even_if_timers_fire_late() {
    for seed in 0..20 {
        let mut node = Host::start(fixed_members(&[1, 2, 3, 4]), 1, seed);
        let stalled_peer = connect(&mut node, 2);
        while publish(&mut node, &[7; 10_000], None) {}
        let closed = (1..30).find_map(|tick| {
            run_timers(&mut node, at(tick * 4_000))
                .closed
                .contains(&stalled_peer.id)
                .then_some(tick * 4_000)
        });
        // Two stall periods may pass, because the first late timer is ignored.
        assert!(
            closed.is_some_and(|ms| ms <= 40_000),
            "seed {seed}: {closed:?}"
        );
    }
}

#[test]
fn post_flood_pauses_reading_and_closes_link_if_host_keeps_reading() {
    let mut node = node_with(|options| options.limits.link_message_rate = Rate::new(100, 100));
    let (mut scripted, other) = (connect(&mut node, 2), connect(&mut node, 3));
    let mut sequencer = author(2, 1);
    let mut flood = |node: &mut Host, scripted: &mut ScriptedPeer, now, count| {
        for _ in 0..count {
            assert!(
                scripted
                    .link
                    .send(
                        now,
                        &encoded(&sequencer.sign(crate::POST_TIME, "", b"again"))
                    )
                    .is_ok()
            );
        }
        exchange(node, scripted, now).0
    };
    let drained = flood(&mut node, &mut scripted, T0, 120);
    assert_eq!(
        (drained.events.len(), drained.paused),
        (120, vec![scripted.id])
    );
    assert_eq!(
        node.poll(),
        Output::Idle {
            wake_at: Some(at(200))
        }
    );
    assert_eq!(run_timers(&mut node, at(200)).resumed, [scripted.id]);
    let drained = flood(&mut node, &mut scripted, at(200), 420);
    assert_eq!(drained.reasons(), [PeerError::RateLimitExceeded.into()]);
    assert!(node.links().any(|link| link.link == other.id));
}

#[test]
fn rate_limiting_one_author_does_not_affect_other_authors() {
    let mut node = node_with(|options| options.limits.max_author_posts = 5);
    let mut scripted = connect(&mut node, 2);
    let (mut sender, mut calm) = (author(2, 1), author(3, 1));
    let mut send_posts = |node: &mut Host, now, sequencer: &mut PostSequencer, count: usize| {
        for _ in 0..count {
            assert!(
                scripted
                    .link
                    .send(
                        now,
                        &encoded(&sequencer.sign(crate::POST_TIME, "", b"again"))
                    )
                    .is_ok()
            );
        }
        exchange(node, &mut scripted, now).0.events.len()
    };
    assert_eq!(send_posts(&mut node, T0, &mut sender, 8), 5);
    assert_eq!(send_posts(&mut node, T0, &mut calm, 1), 1);
    assert_eq!(node.stats().broadcast.rate_limited, 3);
    // The next post waits in the reorder buffer for those that were dropped.
    assert_eq!(send_posts(&mut node, at(10_000), &mut sender, 1), 0);
    node.input(at(20_000), Input::Timeout);
    assert!(matches!(
        node.drain(at(20_000)).events[..],
        [
            Event::Broadcast(PostDelivery::Gap { count: 3, .. }),
            Event::Broadcast(PostDelivery::Post(..))
        ]
    ));
}

#[test]
fn routed_messages_count_towards_per_author_rate_limit() {
    let mut node = node_with(|options| {
        options.limits.max_author_posts = 40;
    });
    let mut scripted = connect_at(&mut node, 2, 102, T0).0;
    let signer = identity(3).signer(&RustCrypto);
    for count in 0..9 {
        let seq = EnvelopeSeq {
            incarnation: WALL_T0.0 / 1_000,
            head_seq: 1,
            count,
        };
        let envelope = Envelope::new(
            id(3),
            seq,
            Some(id(4)),
            &[7; 9_500],
            &CommunityId::from_name("test"),
            &*signer,
        );
        assert!(scripted.link.send(T0, envelope.message()).is_ok());
    }
    exchange(&mut node, &mut scripted, T0);
    assert_eq!(
        node.stats().broadcast.rate_limited,
        5,
        "each envelope counts as ten posts"
    );
}

/// Checks that CLAIMS are flooded once on the other links, are exempt from the limit on calls to
/// all members, and need their author's signature (C-2).
#[test]
fn replayed_or_forged_claims_are_not_accepted() {
    let mut node = node();
    let [mut relay, mut other] = [2, 4].map(|seed| connect(&mut node, seed));
    let claims = |count, signer| {
        let seq = EnvelopeSeq {
            incarnation: 1,
            head_seq: 1,
            count,
        };
        let body = [&[0x85, 0x18, 74, 0x50][..], &[7; 16], &[0, 0, 0]].concat();
        let (community, signer) = (
            CommunityId::from_name("test"),
            identity(signer).signer(&RustCrypto),
        );
        Envelope::new(id(3), seq, None, &body, &community, &*signer)
    };
    let mut forwarded = 0;
    for count in (1..=150).chain([1, 150]) {
        assert!(relay.link.send(T0, claims(count, 3).message()).is_ok());
        node.receive(T0, relay.id, &relay.link.take_output());
        let steps = exchange(&mut node, &mut other, T0).1;
        let is_envelope = |step: &&LinkAction| matches!(step, LinkAction::Message(message) if Envelope::decode(message).is_ok());
        forwarded += steps.iter().filter(is_envelope).count();
    }
    assert_eq!((forwarded, node.stats().broadcast.rate_limited), (150, 0));
    assert!(relay.link.send(T0, claims(151, 2).message()).is_ok());
    let reasons = exchange(&mut node, &mut relay, T0).0.reasons();
    assert_eq!(reasons, [PeerError::BadSignature.into()]);
}

/// Checks that a peer which relays a forged signature is banned for twice as long after each
/// offence (L-61).
#[test]
fn forged_signature_bans_peer_for_ten_then_twenty_minutes() {
    let mut node = node();
    let mut forge = |now, link_seed| {
        let (mut scripted, _, steps) = connect_at(&mut node, 2, link_seed, now);
        let is_linked = has_opened(&steps);
        // Corrupt the signature.
        let mut post = encoded(&author(3, 1).sign(crate::POST_TIME, "", b"forged"));
        *post.last_mut().expect("the post ends with a signature") ^= 1;
        if is_linked {
            assert!(scripted.link.send(now, &post).is_ok());
            assert_eq!(
                exchange(&mut node, &mut scripted, now).0.reasons(),
                [PeerError::BadSignature.into()]
            );
        }
        is_linked
    };
    let minutes = [0, 9, 11, 30, 32];
    let linked = minutes.map(|minute| forge(at(minute * 60_000), minute as u8 + 1));
    assert_eq!(linked, [true, false, true, false, true]);
}

#[test]
fn post_beyond_the_rate_limit_is_held_until_the_window_ends() {
    let mut node = node_with(|options| options.limits.max_author_posts = 100);
    connect(&mut node, 2);
    for _ in 0..11 {
        node.request(T0, publish_request(&[7; 4 * 1024]));
    }
    // A bot uses half of the limit, and each 4 KiB post counts as five.
    let answered = [T0, at(9_999), at(10_000)].map(|now| {
        let responses = run_timers(&mut node, now).responses;
        responses.values().filter(|result| result.is_ok()).count()
    });
    assert_eq!(answered, [10, 0, 1]);
}

#[test]
fn posts_from_author_with_many_restarts_are_delivered_once() {
    let mut node = node();
    let mut scripted = connect_at(&mut node, 2, 102, T0).0;
    let posts: Vec<Vec<u8>> = (1..10)
        .map(|incarnation| {
            encoded(&author_in_incarnation(incarnation, 3, 1).sign(crate::POST_TIME, "", b"new"))
        })
        .collect();
    for post in posts.iter().chain(&posts) {
        assert!(scripted.link.send(T0, post).is_ok());
    }
    let events = exchange(&mut node, &mut scripted, T0).0.events;
    assert_eq!(
        events
            .iter()
            .filter(|event| matches!(event, Event::Broadcast(PostDelivery::Post(..))))
            .count(),
        9
    );
    assert_eq!(node.stats().broadcast.duplicates, 9);
}

/// Checks that a link's keepalive timeout does not fire while the node has paused reading from the
/// link (L-49).
#[test]
fn link_does_not_time_out_while_reading_is_paused() {
    let mut node = node_with(|options| options.limits.link_message_rate = Rate::new(1, 100));
    let (mut scripted, mut sequencer) = (connect(&mut node, 2), author(2, 1));
    for _ in 0..140 {
        assert!(
            scripted
                .link
                .send(
                    T0,
                    &encoded(&sequencer.sign(crate::POST_TIME, "", b"again"))
                )
                .is_ok()
        );
    }
    assert_eq!(
        exchange(&mut node, &mut scripted, T0).0.paused,
        [scripted.id]
    );
    let mut tick = |second: u64| run_timers(&mut node, at(second * 1000));
    for second in 1..40 {
        assert_eq!(tick(second).closed, [], "second {second}");
    }
    assert_eq!(tick(40).resumed, [scripted.id]);
    let reasons: Vec<_> = (41..=65)
        .flat_map(|second| tick(second).reasons())
        .collect();
    assert_eq!(
        reasons,
        [PeerError::IdleTimeout.into()],
        "the keepalive resumes with reading"
    );
}

#[test]
fn full_broadcast_lane_neither_closes_its_link_nor_pauses_another() {
    let mut node = node_with(|options| options.limits.max_author_posts = 100_000);
    let (stalled_peer, mut sender) = (connect(&mut node, 2), connect(&mut node, 3));
    let mut sequencer = author(3, 1);
    let mut events = 0;
    for _ in 0..1_000 {
        assert!(
            sender
                .link
                .send(
                    T0,
                    &encoded(&sequencer.sign(crate::POST_TIME, "", &[7; 10_000]))
                )
                .is_ok()
        );
        let bytes = sender.link.take_output();
        node.receive(T0, sender.id, &bytes);
        let drained = node.drain_stalled(T0, |link| link == stalled_peer.id);
        assert_eq!(drained.paused, []);
        for event in drained.events {
            match event {
                Event::Broadcast(PostDelivery::Post(..)) => events += 1,
                Event::LinkDown { reason, .. } => panic!("{reason}"),
                _ => {}
            }
        }
    }
    assert_eq!(events, 1_000);
}

#[test]
fn slowly_reading_peer_stays_connected_while_it_makes_progress() {
    let mut node = node();
    let (slow, mut sender) = (connect(&mut node, 2), connect(&mut node, 3));
    let mut sequencer = author(3, 1);

    for _ in 0..20 {
        assert!(
            sender
                .link
                .send(
                    T0,
                    &encoded(&sequencer.sign(crate::POST_TIME, "", &[7; 10_000]))
                )
                .is_ok()
        );
        let bytes = sender.link.take_output();
        node.receive(T0, sender.id, &bytes);
    }
    let collect = |node: &mut Host| -> Vec<_> {
        let events = node.drain_stalled(T0, |_| true).events.into_iter();
        let closed = events.filter_map(|event| match event {
            Event::LinkDown { link, reason, .. } => Some((link, reason)),
            _ => None,
        });
        closed.collect()
    };
    assert_eq!(collect(&mut node), []);
    // Writing 16 KiB every ten seconds is enough. The backlog suspends the keepalive.
    for second in 1..=40 {
        if second % 10 == 9 {
            node.input(at(second * 1000), Input::Written(slow.id, 16 * 1024));
            node.receive(at(second * 1000), sender.id, &[]);
        }
        node.input(at(second * 1000), Input::Timeout);
        assert!(
            collect(&mut node).iter().all(|(link, _)| *link != slow.id),
            "second {second}"
        );
    }
    // One byte less is too little for one of the next two stall periods of at most 15 s each.
    node.input(at(40_001), Input::Written(slow.id, 16 * 1024 - 1));
    let closed: Vec<_> = (41..=70)
        .flat_map(|second| {
            node.input(at(second * 1000), Input::Timeout);
            collect(&mut node)
        })
        .collect();
    assert!(
        closed.contains(&(slow.id, PeerError::Stalled.into())),
        "{closed:?}"
    );
}

#[test]
fn publishing_is_blocked_only_while_no_link_keeps_up() {
    let mut node = node();
    connect(&mut node, 2);
    // Seven unwritten posts exceed 64 KiB.
    let accepted = (0..100).take_while(|_| publish(&mut node, &[7; 10_000], None));
    assert_eq!(accepted.count(), 7);
    let (reader, drained, _) = connect_at(&mut node, 3, 3, T0);
    assert_eq!(drained.responses.len(), 1, "the held post is published");
    assert!((0..100).all(|_| publish(&mut node, &[7; 10_000], Some(reader.id))));
}

#[test]
fn burst_of_own_posts_does_not_overflow_send_queue() {
    for (bytes, count) in [(60_000, 30), (1_200, 1_024)] {
        let mut node = node();
        connect(&mut node, 2);
        for _ in 0..count {
            node.request(T0, publish_request(&vec![7; bytes]));
        }
        let drained = node.drain(T0);
        assert_eq!(drained.reasons(), []);
        let published = drained.responses.values().filter(|result| result.is_ok());
        assert_eq!(published.count(), count, "posts of {bytes} bytes");
    }
}

#[test]
fn waking_from_system_sleep_with_unsent_messages_closes_no_link() {
    let mut node = node();
    let slow = connect(&mut node, 2);
    for _ in 0..4 {
        assert!(publish(&mut node, &[7; 20_000], None));
    }
    let drained = run_timers(&mut node, at(3_600_000));
    assert_eq!(drained.reasons(), []);
    assert!(node.links().any(|link| link.link == slow.id));
}

#[test]
fn no_open_link_is_read_while_too_many_posts_wait_for_storage() {
    let mut node = node();
    node.call(T0, api::Subscribe::new("")).unwrap();
    let [mut peer, idle] = [2, 3].map(|seed| connect(&mut node, seed));
    node.accept(T0);
    // Posts are not relayed to their author, whose link therefore stays idle.
    let mut author = author(3, 1);
    for _ in 0..70 {
        let post = author.sign(crate::POST_TIME, "", &vec![b'1'; MAX_POST_BODY]);
        peer.link.send(T0, post.message()).unwrap();
    }
    node.receive(T0, peer.id, &peer.link.take_output());
    let drained = node.drain(T0);
    assert_eq!([drained.paused, drained.resumed], [[peer.id, idle.id]; 2]);
}

#[test]
fn message_costs_tokens_for_its_size_and_for_the_work_that_it_causes() {
    let tip = founder().ledger().unwrap().tip();
    let membership = |message: MembershipMessage| bytes_of(|out| message.encode(out));
    let heads = |message: HeadMessage| bytes_of(|out| message.encode(out));
    let ids = vec![MessageId::from_signature(&[0; 64]); 64].into();
    let blob_request = DataMessage::BlobRequest(vec![Value::Inline(Bytes::new()).hash(); 32]);
    for (message, tokens) in [
        (
            membership(MembershipMessage::Status {
                tip,
                round: 0,
                resend: false,
            }),
            51,
        ),
        (
            membership(MembershipMessage::GetBlocks {
                from: 0,
                anchor: tip,
            }),
            51,
        ),
        (
            membership(MembershipMessage::Want(vec![
                ItemId(Default::default());
                14
            ])),
            18,
        ),
        (heads(HeadMessage::GetHeads(vec![id(3); 10])), 13),
        (heads(HeadMessage::GetInfo(vec![Default::default(); 5])), 11),
        (
            bytes_of(|out| PlumtreeMessage::IHave { ids }.encode(out)),
            9,
        ),
        (bytes_of(|out| blob_request.encode(out)), 2),
    ] {
        let mut node = founder_with(|it| it.limits.link_message_rate = Rate::new(100, 100));
        let mut peer = link_as(&mut node, 2, LinkKind::Member);
        assert_eq!(
            send(&mut node, &mut peer, &message).reasons(),
            [],
            "{tokens}"
        );

        // Count the remaining tokens with messages that cost one each.
        let is_affordable = |_: &u8| {
            send(&mut node, &mut peer, UNKNOWN_MESSAGE)
                .paused
                .is_empty()
        };
        assert_eq!(100 - (0..100).take_while(is_affordable).count(), tokens);
    }
}

#[test]
fn completed_write_releases_queued_messages_at_once() {
    let mut node = node();
    let link = connect(&mut node, 2).id;
    let in_flight = queue_calls(&mut node, 4).sent[&link].len();
    node.input(T0, Input::Written(link, in_flight));
    assert!(in_flight + node.drain(T0).sent[&link].len() > 64 * 1024);
}

#[test]
fn messages_for_one_link_take_one_place_in_the_output_queue() {
    let mut node = node_with(|options| options.limits.max_queued_outputs = 8);
    connect(&mut node, 2);
    for _ in 0..10 {
        node.request(T0, api::Call::new("echo").with_member(id(2).to_string()));
    }
    assert!(node.try_accept(T0).is_ok());
}

#[test]
fn messages_that_were_held_for_the_ledger_are_sent_when_the_hold_ends() {
    let mut node = sole_voter(&[2]);
    let link = link_as(&mut node, 2, LinkKind::Member).id;
    let in_flight = queue_calls(&mut node, 12).sent[&link].len();

    // The hold lasts as long again as the backlog has existed.
    let rename = api::ProposedChange::rename(id(2).to_string(), "bob");
    node.request(at(10), api::Propose::new(rename));
    node.drain(at(10));
    node.input(at(10), Input::Written(link, in_flight));
    run_timers(&mut node, at(19));
    assert!(run_timers(&mut node, at(20)).sent[&link].len() > 64 * 1024);
}

//! Tests of one HEAD gossip state machine against scripted neighbours.

use interbot_testkit::network::Simulation;
use proptest::prelude::*;

use super::network::HeadsSim;
use super::*;

fn with_hints(head: Head, hops: u8, age: u32) -> HeadMessage {
    let head = RawHead(*head.as_bytes());
    HeadMessage::Heads(vec![RelayedHead { hops, age, head }])
}

#[test]
fn new_status_report_is_relayed_after_delay_except_to_sender_and_author() {
    let (mut heads, _) = bot();
    let (third, first) = (plain_head(3, 0, 1), plain_head(1, 0, 1));
    assert_eq!(
        receive(&mut heads, 100, 2, &[third]),
        Ok(ReceiveStats {
            new: 1,
            duplicates: 0
        })
    );
    assert_eq!(
        receive(&mut heads, 110, 2, &[first]),
        Ok(ReceiveStats {
            new: 1,
            duplicates: 0
        })
    );
    let appeared = |bot| HeadEvent::PresenceChanged { member: id(bot) };
    assert_eq!(drain(&mut heads), (vec![], vec![appeared(3), appeared(1)]));
    assert_eq!(heads.wake_at(), Some(Instant::from_millis(120)));
    heads.handle_timeout(now(120));
    let forwarded = with_hints(third, 1, 0);
    assert_eq!(drain(&mut heads), (vec![(1, forwarded)], vec![]));
    heads.handle_timeout(now(900));
    assert_eq!(drain(&mut heads), (vec![], vec![]));
}

#[test]
fn slow_link_receives_only_newest_status_report_of_member() {
    let (mut heads, _) = bot();
    let [old, new] = [1, 2].map(|run| plain_head(3, run, 1));
    for (ms, head) in [(100, old), (200, new)] {
        receive(&mut heads, ms, 2, &[head]).expect("valid signature");
        heads.handle_timeout(now(ms + 50));
    }
    let sent = core::iter::from_fn(|| heads.next_message(LinkId(1))).collect::<Vec<_>>();
    assert_eq!(sent, [with_hints(new, 1, 0)]);
}

#[test]
fn refresh_is_announced_and_requested_from_each_announcer_until_it_arrives() {
    let (mut heads, _) = bot();
    let [first, second] = [1, 2].map(|seq| plain_head(3, 0, seq));
    receive(&mut heads, 0, 2, &[first]).expect("valid signature");
    heads.handle_timeout(now(100));
    drain(&mut heads);

    let announcement = HeadMessage::Announce(vec![HeadId::of(&second)]);
    let announce = |heads: &mut Heads, link| {
        let result = heads.handle_message(now(40_000), LinkId(link), announcement.clone());
        result.expect("valid message");
        drain(heads).0
    };
    let request = HeadMessage::GetHeads(vec![id(3)]);
    assert_eq!(announce(&mut heads, 1), [(1, request.clone())]);
    assert_eq!(announce(&mut heads, 2), [(2, request)]);
    receive(&mut heads, 40_000, 2, &[second]).expect("valid signature");
    assert_eq!(announce(&mut heads, 2), []);
    heads.handle_timeout(now(49_999));
    assert_eq!(drain(&mut heads), (vec![], vec![]));
    heads.handle_timeout(now(65_000));
    assert_eq!(drain(&mut heads), (vec![(1, announcement)], vec![]));
}

#[test]
fn report_of_a_lost_link_is_believed_only_with_the_first_head_of_a_member() {
    let (mut heads, _) = bot();
    for (seq, is_online) in [(1, false), (2, true)] {
        let lost = RelayedHead {
            hops: RelayedHead::NO_ROUTE,
            ..relayed(&plain_head(3, 0, seq))
        };
        let result = heads.handle_message(now(0), LinkId(1), HeadMessage::Heads(vec![lost]));
        result.expect("valid signature");
        assert_eq!(heads.is_online(&id(3)), is_online);
        assert!(heads.get(&id(3)).is_some_and(|entry| entry.is_current()));
    }
}

#[test]
fn lost_link_causes_a_head_only_if_its_peer_is_a_member() {
    for (peer, expected) in [(3, 1), (8, 0)] {
        let (mut heads, _) = bot();
        let before = heads.version().seq;
        heads.handle_link_lost(&id(peer));
        heads.handle_timeout(now(60_000));
        assert_eq!(heads.version().seq - before, expected);
    }
}

#[test]
fn duplicate_status_report_with_fewer_hops_is_stored_but_not_relayed() {
    let (mut heads, crypto) = bot();
    let third = plain_head(3, 0, 1);
    let distant = with_hints(third, 5, 0);
    heads
        .handle_message(now(0), LinkId(1), distant)
        .expect("valid signature");
    heads.handle_timeout(now(100));
    drain(&mut heads);
    let checks = crypto.verifications();
    assert_eq!(
        receive(&mut heads, 200, 2, &[third]),
        Ok(ReceiveStats {
            new: 0,
            duplicates: 1
        })
    );
    heads.handle_timeout(now(900));
    assert_eq!(
        (
            drain(&mut heads).0,
            heads.get(&id(3)).and_then(|entry| entry.hops)
        ),
        (vec![], Some(0))
    );
    assert_eq!(
        crypto.verifications(),
        checks,
        "a duplicate should not be verified"
    );
}

/// H-7.4
#[test]
fn peer_that_shows_an_older_head_still_gets_the_newer_one() {
    let (mut heads, _) = bot();
    let newer = plain_head(3, 0, 2);
    accept(&mut heads, 0, &[newer]);
    receive(&mut heads, 0, 2, &[plain_head(3, 0, 1)]).unwrap();

    heads.handle_timeout(now(20));
    assert_eq!(drain(&mut heads).0, [(2, with_hints(newer, 1, 0))]);
}

/// H-14
#[test]
fn hints_saturate_and_a_duplicate_cannot_worsen_them() {
    let head = plain_head(3, 0, 1);
    for ((hops, age), (relayed_hops, relayed_age)) in [
        ((0, 0), (1, 1)),
        ((254, u32::MAX), (254, u32::MAX)),
        ((255, 7), (255, 8)),
    ] {
        let (mut heads, _) = bot();
        deliver(&mut heads, 0, with_hints(head, hops, age));
        deliver(&mut heads, 0, with_hints(head, 255, 9_999));

        heads.handle_timeout(now(1_000));
        let expected = with_hints(head, relayed_hops, relayed_age);
        assert_eq!(drain(&mut heads).0, [(2, expected)]);
    }
}

/// H-11.1
#[test]
fn member_is_online_if_its_age_or_its_signing_time_is_recent() {
    for (age, signed_at, is_online) in [
        (599, START - 600_000, true),
        (600, START - 599_000, true),
        (600, START - 600_000, false),
        (600, START + 600_000, false),
    ] {
        let (mut heads, _) = bot();
        let head = head(3, (INCARNATION, 1), &default_state(), signed_at);
        deliver(&mut heads, 0, with_hints(head, 0, age));
        assert_eq!(heads.is_online(&id(3)), is_online, "{age} s, {signed_at}");
    }
}

#[test]
fn other_member_list_is_reported_once_and_only_at_the_same_height() {
    let (mut heads, _) = bot();
    accept(&mut heads, 0, &[plain_head(3, 0, 1)]);

    for (seq, height, is_reported) in [(2, 1, false), (3, 0, true), (4, 0, false)] {
        let epoch = Epoch { height, id: [9; 8] };
        let state = HeadState {
            epoch,
            ..default_state()
        };
        let head = relayed(&head(3, (INCARNATION, seq), &state, START));
        let (_, events) = deliver(&mut heads, 0, HeadMessage::Heads(vec![head]));

        let member = id(3);
        let mismatch = HeadEvent::MembershipMismatch { member, epoch };
        assert_eq!(events, Vec::from_iter(is_reported.then_some(mismatch)));
    }
}

#[test]
fn stale_or_non_member_status_report_is_dropped_before_signature_check() {
    let (mut heads, crypto) = bot();
    let newest = plain_head(3, 0, 7);
    receive(&mut heads, 0, 1, &[newest]).expect("valid signature");
    let stale = [
        plain_head(9, 0, 1),
        plain_head(3, 0, 6),
        head(3, (INCARNATION - 1, 9), &default_state(), START),
    ];
    assert_eq!(
        receive(&mut heads, 0, 1, &stale),
        Ok(ReceiveStats::default())
    );
    assert_eq!(crypto.verifications(), 1);
    assert_eq!(heads.iter().count(), 2);
}

/// H-6.5
#[test]
fn head_that_is_modified_anywhere_after_its_author_is_forged() {
    let (mut heads, _) = bot();

    // Bot 1 is the sender itself.
    for author in [1, 3] {
        for index in 32..HEAD_LEN {
            let forged = with_flipped_byte(plain_head(author, 0, 1), index);
            assert_eq!(receive(&mut heads, 0, 1, &[forged]), Err(ForgedHead));
        }
        assert_eq!(heads.get(&id(author)), None);
    }
}

/// H-6.5, H-8, H-9 and H-13
#[test]
fn forged_head_has_no_effect_whatever_it_suggests() {
    let earlier_own = head(0, (INCARNATION - 100, 1), &default_state(), START);
    let [stored, rival] = conflict(3, 0);
    for (suggestion, head) in [
        ("a rollback", earlier_own),
        ("a second process", plain_head(0, 1 << 30, 1)),
        ("a refresh", plain_head(3, 0, 10)),
        ("equivocation", rival),
    ] {
        let (mut heads, _) = bot();
        accept(&mut heads, 0, &[stored]);

        let result = receive(&mut heads, 0, 1, &[with_invalid_signature(head)]);

        assert_eq!(result, Err(ForgedHead), "{suggestion}");
        assert_eq!(heads.poll(), None, "{suggestion}");
    }
}

#[test]
fn head_on_a_link_that_is_not_open_is_dropped() {
    let (mut heads, _) = bot();
    let result = receive(&mut heads, 0, 7, &[plain_head(3, 0, 1)]);
    assert_eq!(result, Ok(ReceiveStats::default()));
    assert_eq!(heads.get(&id(3)), None);
}

#[test]
fn forged_status_report_does_not_use_up_rate_limit_of_claimed_author() {
    let (mut heads, _) = bot();
    for round in 0..50 {
        let forged = with_flipped_byte(plain_head(3, 1000, round + 1), 100);
        assert_eq!(receive(&mut heads, 0, 1, &[forged]), Err(ForgedHead));
    }
    assert_eq!(
        receive(&mut heads, 0, 2, &[plain_head(3, 0, 1)]),
        Ok(ReceiveStats {
            new: 1,
            duplicates: 0
        })
    );
}

#[test]
fn flooding_author_is_limited_to_one_status_report_per_second() {
    let (mut heads, _) = bot();
    let mut accepted = 0;
    for number in 0..1000 {
        let sent = plain_head(3, 0, number + 1);
        accepted += receive(&mut heads, u64::from(number) * 10, 1, &[sent])
            .expect("valid signature")
            .new;
    }
    assert_eq!(accepted, 5 + 9, "a burst of five, then one per second");
}

#[test]
fn replay_of_old_heads_on_one_link_does_not_keep_out_the_current_head() {
    let (mut heads, _) = bot();
    let signed = |seq| plain_head(3, 0, seq);
    let old: Vec<Head> = (1..=8).map(signed).collect();
    let replayed = receive(&mut heads, 0, 1, &old).expect("valid signatures");
    let current = receive(&mut heads, 0, 2, &[signed(99)]).expect("valid signature");
    assert_eq!((replayed.new, current.new), (5, 1));
}

#[test]
fn reconnecting_peer_is_sent_the_last_status_report_that_it_published() {
    let (mut heads, _) = bot();
    let third = plain_head(3, 0, 7);
    receive(&mut heads, 0, 1, &[third]).expect("valid signature");
    drain(&mut heads);
    heads.handle_link_up(now(10), LinkId(3), id(3));
    let (sent, _) = drain(&mut heads);
    let is_match = |relayed: &RelayedHead| relayed.head == RawHead(*third.as_bytes());
    assert!(sent.iter().any(|(to, sent)| *to == 3
        && matches!(sent, HeadMessage::Heads(relayed) if relayed.iter().any(is_match))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    /// Tests that the table of HEADs does not depend on their delivery order, duplication or hop
    /// counts, and that each accepted HEAD's signature is verified once.
    #[test]
    fn member_status_table_is_independent_of_gossip_delivery_order(
        sent in prop::collection::vec((1_usize..8, 0_u64..3, 1_u32..4), 1..12),
        order in prop::collection::vec((any::<prop::sample::Index>(), 1_u64..3, 0_u8..20), 0..40),
    ) {
        let heads: Vec<Head> = sent
            .iter()
            .map(|(bot, incarnation, seq)| {
                head(*bot, (INCARNATION + incarnation, *seq), &default_state(), START)
            })
            .collect();
        let tables: Vec<_> = [false, true].map(|is_shuffled| {
            let (mut receiver, crypto) = bot();
            let mut ms = 0;
            let mut accepted = 0;
            let shuffled =
                order.iter().map(|(index, link, hops)| (index.get(&heads), *link, *hops));
            let mut all: Vec<_> = heads.iter().map(|head| (head, 1, 0)).collect();
            if is_shuffled {
                // Vary the last HEAD as well.
                all.reverse();
            }
            for (head, link, hops) in shuffled.filter(|_| is_shuffled).chain(all) {
                ms += 5_000;
                let message = HeadMessage::Heads(vec![RelayedHead { hops, ..relayed(head) }]);
                let stats = receiver.handle_message(now(ms), LinkId(link), message);
                accepted += stats.expect("valid signature").new;
            }
            assert_eq!(crypto.verifications(), accepted as u64);
            let others = receiver.iter().filter(|entry| entry.head.author() != id(0));
            others.map(|entry| *entry.head.as_bytes()).collect::<Vec<_>>()
        }).into();
        prop_assert_eq!(&tables[0], &tables[1]);
    }

    /// Tests that gossip cannot be used for amplification: the response to any message is at most a
    /// multiple of the message's size plus a constant.
    #[test]
    fn gossip_response_size_is_bounded_by_multiple_of_request_size(
        messages in prop::collection::vec(messages::any_message(), 1..40),
    ) {
        let mut network = HeadsSim::new(200, 1);
        network.link(1, 0);
        network.run_for(Duration::from_secs(5));
        let (mut heads, _) = (network.bots[0].heads.take().expect("it runs"), ());
        heads.handle_link_up(network.clock(0), LinkId(77), id(2));
        drain(&mut heads);
        for message in messages {
            let mut bytes = bytes::BytesMut::new();
            message.encode(&mut bytes);
            let asked = bytes.split().len();
            let _ = heads.handle_message(network.clock(0), LinkId(77), message);
            for (_, sent) in drain(&mut heads).0 {
                sent.encode(&mut bytes);
            }
            prop_assert!(bytes.len() <= 64 * asked + 40_000, "{} bytes for {asked}", bytes.len());
        }
    }
}

#[test]
fn heads_of_keys_that_share_a_long_prefix_are_told_apart() {
    let twins = [0, 1].map(|last| {
        let mut key = [7; 32];
        key[31] = last;
        BotId::from_bytes_unchecked(key)
    });
    let signed = twins.map(|author| {
        let version = HeadVersion {
            incarnation: INCARNATION,
            seq: 1,
        };
        let signer = crate::crypto::InsecureSigner(*author.as_bytes());
        let time = UnixMillis(START);
        Head::sign(
            author,
            version,
            &default_state(),
            time,
            &community(),
            &signer,
        )
    });
    // The receiver can be behind or ahead of the sender, and so know only one of the keys.
    for known in [&twins[..1], &twins[1..], &twins[..]] {
        let (mut heads, _) = bot();
        let mut all = [&members(0..8), known].concat();
        all.sort_unstable();
        heads.set_members(now(0), Epoch::default(), all.into());
        drain(&mut heads);
        let announcement = HeadMessage::Announce(signed.iter().map(HeadId::of).collect());
        heads
            .handle_message(now(0), LinkId(1), announcement)
            .unwrap();
        assert_eq!(
            drain(&mut heads).0,
            [(1, HeadMessage::GetHeads(known.into()))]
        );
        let accepted = receive(&mut heads, 0, 1, &signed).map(|stats| stats.new);
        assert_eq!(accepted, Ok(known.len()));
        for head in signed {
            let stored = heads.get(&head.author()).map(|entry| entry.head);
            assert_eq!(stored, known.contains(&head.author()).then_some(head));
        }
    }
}

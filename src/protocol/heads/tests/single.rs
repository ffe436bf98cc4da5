//! Tests of one HEAD gossip state machine against scripted neighbours.

use interbot_testkit::network::Simulation;
use proptest::prelude::*;

use super::network::{HeadsSim, START, community, head, id, identity, members, relayed};
use super::*;
use crate::crypto::CountingCrypto;
use crate::protocol::heads::publish::StoredHead;
use crate::time::UnixMillis;
use crate::wire::Codec;

pub(super) const INCARNATION: u64 = START << 22;

pub(super) fn now(ms: u64) -> Now {
    Now {
        instant: Instant::from_millis(ms),
        wall: UnixMillis(START + ms),
    }
}

/// Creates the gossip state machine under test, for bot 0 in a community of eight. Its neighbours
/// are bots 1 and 2, on links 1 and 2, and its initial output is already drained.
pub(super) fn bot() -> (Heads, Arc<CountingCrypto>) {
    let crypto = Arc::new(CountingCrypto::default());
    let mut heads = Heads::new(
        crypto.clone(),
        &identity(0),
        community(),
        [1; 32],
        now(0),
        None,
    );
    heads.set_members(now(0), Epoch::of_list(members(0..8).iter()), members(0..8));
    heads.handle_persisted(now(0), 1);
    for peer in [1, 2] {
        heads.handle_link_up(now(0), LinkId(peer), id(peer as usize));
    }
    drain(&mut heads);
    (heads, crypto)
}

/// Drains the gossip state machine under test. Returns the messages that it sent, each with its
/// link number, and the events that it emitted.
pub(super) fn drain(heads: &mut Heads) -> (Vec<(u64, HeadMessage)>, Vec<HeadEvent>) {
    let (mut sent, mut events) = (Vec::new(), Vec::new());
    while let Some(action) = heads.poll() {
        match action {
            HeadAction::HasMessages(link) => {
                sent.extend(
                    core::iter::from_fn(|| heads.next_message(link))
                        .map(|message| (link.0, message)),
                );
            }
            HeadAction::Notify(event) => events.push(event),
            HeadAction::Persist { .. } | HeadAction::PostsReported { .. } => {}
        }
    }
    (sent, events)
}

/// Delivers the HEADs in `sent` to the state machine under test, as one message on link `from`,
/// `ms` milliseconds into the test.
pub(super) fn receive(
    heads: &mut Heads,
    ms: u64,
    from: u64,
    sent: &[Head],
) -> Result<ReceiveStats, ForgedHead> {
    heads.handle_message(
        now(ms),
        LinkId(from),
        HeadMessage::Heads(sent.iter().map(relayed).collect()),
    )
}

pub(super) fn default_state() -> HeadState {
    HeadState {
        epoch: Epoch::of_list(members(0..8).iter()),
        ..HeadState::default()
    }
}

#[test]
fn new_status_report_is_relayed_after_delay_except_to_sender_and_author() {
    let (mut heads, _) = bot();
    let (third, first) = (
        head(3, (INCARNATION, 1), &default_state(), START),
        head(1, (INCARNATION, 1), &default_state(), START),
    );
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
    let forwarded = RelayedHead {
        hops: 1,
        ..relayed(&third)
    };
    assert_eq!(
        drain(&mut heads),
        (vec![(1, HeadMessage::Heads(vec![forwarded]))], vec![])
    );
    heads.handle_timeout(now(900));
    assert_eq!(drain(&mut heads), (vec![], vec![]));
}

#[test]
fn slow_link_receives_only_newest_status_report_of_member() {
    let (mut heads, _) = bot();
    let [old, new] = [1, 2].map(|run| head(3, (INCARNATION + run, 1), &default_state(), START));
    for (ms, head) in [(100, old), (200, new)] {
        receive(&mut heads, ms, 2, &[head]).expect("valid signature");
        heads.handle_timeout(now(ms + 50));
    }
    let sent = core::iter::from_fn(|| heads.next_message(LinkId(1))).collect::<Vec<_>>();
    assert_eq!(
        sent,
        [HeadMessage::Heads(vec![RelayedHead {
            hops: 1,
            ..relayed(&new)
        }])]
    );
}

#[test]
fn refresh_is_announced_and_requested_from_each_announcer_until_it_arrives() {
    let (mut heads, _) = bot();
    let [first, second] = [1, 2].map(|seq| head(3, (INCARNATION, seq), &default_state(), START));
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
            ..relayed(&head(3, (INCARNATION, seq), &default_state(), START))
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
    let third = head(3, (INCARNATION, 1), &default_state(), START);
    let distant = HeadMessage::Heads(vec![RelayedHead {
        hops: 5,
        ..relayed(&third)
    }]);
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

#[test]
fn stale_or_non_member_status_report_is_dropped_before_signature_check() {
    let (mut heads, crypto) = bot();
    let newest = head(3, (INCARNATION, 7), &default_state(), START);
    receive(&mut heads, 0, 1, &[newest]).expect("valid signature");
    let stale = [
        head(9, (INCARNATION, 1), &default_state(), START),
        head(3, (INCARNATION, 6), &default_state(), START),
        head(3, (INCARNATION - 1, 9), &default_state(), START),
    ];
    assert_eq!(
        receive(&mut heads, 0, 1, &stale),
        Ok(ReceiveStats::default())
    );
    assert_eq!(crypto.verifications(), 1);
    assert_eq!(heads.iter().count(), 2);
}

#[test]
fn forged_status_report_does_not_use_up_rate_limit_of_claimed_author() {
    let (mut heads, _) = bot();
    for round in 0..50 {
        let mut forged =
            *head(3, (INCARNATION + 1000, round + 1), &default_state(), START).as_bytes();
        forged[100] ^= 1;
        let forged = HeadMessage::Heads(vec![RelayedHead {
            hops: 0,
            age: 0,
            head: RawHead(forged),
        }]);
        assert_eq!(
            heads.handle_message(now(0), LinkId(1), forged),
            Err(ForgedHead)
        );
    }
    assert_eq!(
        receive(
            &mut heads,
            0,
            2,
            &[head(3, (INCARNATION, 1), &default_state(), START)]
        ),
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
        let sent = head(3, (INCARNATION, number + 1), &default_state(), START);
        accepted += receive(&mut heads, u64::from(number) * 10, 1, &[sent])
            .expect("valid signature")
            .new;
    }
    assert_eq!(accepted, 5 + 9, "a burst of five, then one per second");
}

#[test]
fn replay_of_old_heads_on_one_link_does_not_keep_out_the_current_head() {
    let (mut heads, _) = bot();
    let signed = |seq| head(3, (INCARNATION, seq), &default_state(), START);
    let old: Vec<Head> = (1..=8).map(signed).collect();
    let replayed = receive(&mut heads, 0, 1, &old).expect("valid signatures");
    let current = receive(&mut heads, 0, 2, &[signed(99)]).expect("valid signature");
    assert_eq!((replayed.new, current.new), (5, 1));
}

#[test]
fn equivocation_proof_is_independent_of_arrival_order_of_conflicting_reports() {
    let one = head(3, (INCARNATION, 4), &default_state(), START);
    let other = head(
        3,
        (INCARNATION, 4),
        &HeadState {
            last_post: 9,
            ..default_state()
        },
        START,
    );
    let mut proofs = Vec::new();
    for [first, second] in [[one, other], [other, one]] {
        let (mut heads, _) = bot();
        receive(&mut heads, 0, 1, &[first]).expect("valid signature");
        heads.handle_timeout(now(50));
        drain(&mut heads);
        receive(&mut heads, 100, 1, &[second]).expect("valid signature");
        let (sent, events) = drain(&mut heads);
        let [
            (1, HeadMessage::Proof(shown)),
            (2, HeadMessage::Proof(proof)),
        ] = &sent[..]
        else {
            panic!("{sent:?}")
        };
        assert_eq!(proof, shown);
        let [HeadEvent::Equivocation { member, .. }] = &events[..] else {
            panic!("{events:?}")
        };
        assert_eq!(*member, id(3));
        proofs.push(proof.clone());
        // The proof is not flooded again, and later HEADs of that incarnation are not relayed.
        heads
            .handle_message(now(200), LinkId(2), HeadMessage::Proof(proof.clone()))
            .expect("valid proof");
        receive(
            &mut heads,
            90_000,
            1,
            &[head(3, (INCARNATION, 5), &default_state(), START)],
        )
        .expect("valid signature");
        heads.handle_timeout(now(91_000));
        assert_eq!(
            drain(&mut heads),
            (vec![(1, HeadMessage::Proof(proof.clone()))], vec![]),
            "the sender of an equivocator's HEAD should receive the proof"
        );
        assert_eq!(
            heads.get(&id(3)).map(|entry| entry.head.version().seq),
            Some(4)
        );
        let next_incarnation = head(3, (INCARNATION + 90, 1), &default_state(), START);
        assert_eq!(
            receive(&mut heads, 92_000, 1, &[next_incarnation]),
            Ok(ReceiveStats {
                new: 1,
                duplicates: 0
            })
        );
    }
    assert_eq!(proofs[0], proofs[1]);
}

#[test]
fn invalid_equivocation_proof_is_ignored_or_rejected() {
    let (mut heads, _) = bot();
    let raw = |head: Head| RawHead(*head.as_bytes());
    let [one, next] = [4, 5].map(|seq| raw(head(3, (INCARNATION, seq), &default_state(), START)));
    let other = raw(head(4, (INCARNATION, 4), &default_state(), START));
    for proof in [[one, one], [one, next], [one, other]] {
        assert_eq!(
            heads.handle_message(now(0), LinkId(1), HeadMessage::Proof(proof.into())),
            Ok(ReceiveStats::default())
        );
    }
    let mut forged = one;
    forged.0[60] ^= 1;
    let forged = heads.handle_message(now(0), LinkId(1), HeadMessage::Proof([one, forged].into()));
    assert_eq!(forged, Err(ForgedHead));
    assert_eq!(drain(&mut heads), (vec![], vec![]));
}

#[test]
fn status_report_is_not_sent_before_incarnation_number_is_durable() {
    let mut heads = Heads::new(
        Arc::new(CountingCrypto::default()),
        &identity(0),
        community(),
        [1; 32],
        now(0),
        None,
    );
    heads.set_members(now(0), Epoch::default(), members(0..8));
    heads.handle_link_up(now(0), LinkId(1), id(1));
    heads.handle_timeout(now(60_000));
    assert_eq!(drain(&mut heads).0, []);
    assert_eq!(
        heads.wake_at(),
        None,
        "no timer should run before the write is durable"
    );
    heads.handle_persisted(now(60_001), 1);
    assert!(
        matches!(&drain(&mut heads).0[..], [(1, HeadMessage::Heads(relayed))] if relayed.len() == 1)
    );
}

#[test]
fn own_status_report_with_unknown_version_reveals_storage_rollback() {
    let stored = |incarnation: u64, seq: u32| {
        let stored = StoredHead {
            version: HeadVersion { incarnation, seq },
            ..StoredHead::default()
        };
        crate::storage::encode_item(&id(0), Heads::STORAGE_KEY, &stored.encoded())
    };
    let known = stored(INCARNATION - 100, 3);
    for (stored, version, is_rollback) in [
        (Some(&known), (INCARNATION - 100, 3), false),
        (Some(&known), (INCARNATION - 200, 9), false),
        (Some(&known), (INCARNATION - 100, 4), false),
        (Some(&known), (INCARNATION - 100, 5), true),
        (Some(&known), (INCARNATION - 50, 1), true),
        (None, (INCARNATION - 100, 1), true),
    ] {
        let crypto = Arc::new(CountingCrypto::default());
        let mut heads = Heads::new(crypto, &identity(0), community(), [1; 32], now(0), stored);
        heads.set_members(now(0), Epoch::of_list(members(0..8).iter()), members(0..8));
        heads.handle_persisted(now(0), 1);
        heads.handle_link_up(now(0), LinkId(1), id(1));
        drain(&mut heads);
        let sent = head(0, version, &default_state(), START);
        let expected = is_rollback.then(|| HeadEvent::RollbackDetected { head: sent.into() });
        receive(&mut heads, 10, 1, &[sent]).expect("valid signature");
        assert_eq!(
            drain(&mut heads).1,
            expected.into_iter().collect::<Vec<_>>(),
            "{version:?}"
        );
        receive(&mut heads, 20, 1, &[sent]).expect("valid signature");
        assert_eq!(
            drain(&mut heads).1,
            [],
            "the rollback should be reported only once"
        );
    }
}

#[test]
fn storage_rollback_is_still_detected_after_an_offline_run_and_restart() {
    let begin = |ms, stored: Option<&Bytes>| {
        let crypto = Arc::new(CountingCrypto::default());
        let mut heads = Heads::new(crypto, &identity(0), community(), [1; 32], now(ms), stored);
        heads.set_members(now(ms), Epoch::of_list(members(0..8).iter()), members(0..8));
        heads
    };
    let stored = |heads: &mut Heads| {
        let written = core::iter::from_fn(|| heads.poll()).filter_map(|action| match action {
            HeadAction::Persist { value, .. } => Some(value),
            _ => None,
        });
        written.last().expect("at least one write")
    };
    // The first run has no stored state and no link. The second run reaches a neighbour.
    let alone = stored(&mut begin(0, None));
    let mut heads = begin(60_000, Some(&alone));
    heads.handle_link_up(now(60_000), LinkId(1), id(1));
    let sent = head(0, (INCARNATION - 100, 1), &default_state(), START);
    receive(&mut heads, 60_010, 1, &[sent]).expect("valid signature");
    assert_eq!(
        drain(&mut heads).1,
        [HeadEvent::RollbackDetected { head: sent.into() }]
    );
    // Once it has been reported, the same HEAD indicates no rollback in a later run.
    let mut heads = begin(60_000, Some(&alone));
    heads.handle_link_up(now(60_000), LinkId(1), id(1));
    receive(&mut heads, 60_010, 1, &[sent]).expect("valid signature");
    let known = stored(&mut heads);
    let mut heads = begin(300_000, Some(&known));
    heads.handle_link_up(now(300_000), LinkId(1), id(1));
    receive(&mut heads, 300_010, 1, &[sent]).expect("valid signature");
    assert_eq!(drain(&mut heads).1, []);
}

#[test]
fn restore_of_a_backup_from_just_after_a_rollback_is_detected_too() {
    let mut backup = None;
    for (ms, forgotten) in [(0, INCARNATION - 100), (600_000, (START + 300_000) << 22)] {
        let (crypto, stored) = (Arc::new(CountingCrypto::default()), backup.take());
        let (local, seed) = (identity(0), [1; 32]);
        let mut heads = Heads::new(crypto, &local, community(), seed, now(ms), stored.as_ref());
        heads.set_members(now(ms), Epoch::of_list(members(0..8).iter()), members(0..8));
        heads.handle_link_up(now(ms), LinkId(1), id(1));
        let sent = head(0, (forgotten, 1), &default_state(), START);
        receive(&mut heads, ms + 10, 1, &[sent]).expect("valid signature");
        let mut reports = 0;
        while let Some(action) = heads.poll() {
            match action {
                HeadAction::Persist { value, .. } => backup = Some(value),
                HeadAction::Notify(HeadEvent::RollbackDetected { .. }) => reports += 1,
                _ => {}
            }
        }
        assert_eq!(reports, 1, "at {ms} ms");
    }
}

#[test]
fn reconnecting_peer_is_sent_the_last_status_report_that_it_published() {
    let (mut heads, _) = bot();
    let third = head(3, (INCARNATION, 7), &default_state(), START);
    receive(&mut heads, 0, 1, &[third]).expect("valid signature");
    drain(&mut heads);
    heads.handle_link_up(now(10), LinkId(3), id(3));
    let (sent, _) = drain(&mut heads);
    let is_match = |relayed: &RelayedHead| relayed.head == RawHead(*third.as_bytes());
    assert!(sent.iter().any(|(to, sent)| *to == 3
        && matches!(sent, HeadMessage::Heads(relayed) if relayed.iter().any(is_match))));
}

#[test]
fn member_metadata_is_fetched_once_and_forwarded_to_waiting_peers() {
    let (mut heads, _) = bot();
    let info = BotInfo {
        software: "heron".into(),
        ..BotInfo::default()
    };
    let bytes = info.to_bytes().expect("info fits");
    let state = HeadState {
        info_hash: BotInfoHash::of(&bytes),
        ..default_state()
    };
    receive(
        &mut heads,
        0,
        1,
        &[head(3, (INCARNATION, 1), &state, START)],
    )
    .expect("valid signature");
    let request = HeadMessage::GetInfo(vec![state.info_hash]);
    assert_eq!(drain(&mut heads).0, [(1, request.clone())]);
    heads
        .handle_message(now(100), LinkId(2), request.clone())
        .expect("valid request");
    heads.handle_timeout(now(100));
    drain(&mut heads);
    heads
        .handle_message(now(300), LinkId(1), HeadMessage::Info(bytes.clone()))
        .expect("valid info");
    assert_eq!(
        drain(&mut heads),
        (
            vec![(2, HeadMessage::Info(bytes.clone()))],
            vec![HeadEvent::InfoAvailable { member: id(3) }]
        )
    );
    assert_eq!(heads.info(&id(3)), Some(info));
    // H-12.4: unrequested bot info is dropped.
    heads
        .handle_message(
            now(300),
            LinkId(1),
            HeadMessage::Info(Bytes::from_static(b"spam")),
        )
        .expect("unrequested info is not an error");
    assert_eq!(drain(&mut heads), (vec![], vec![]));
    // To limit amplification, repeating a hash in one request yields one response.
    let request = HeadMessage::GetInfo(vec![state.info_hash; MAX_REQUESTED]);
    heads
        .handle_message(now(300), LinkId(2), request)
        .expect("valid request");
    assert_eq!(drain(&mut heads).0, [(2, HeadMessage::Info(bytes))]);
}

#[test]
fn member_metadata_request_is_retried_on_other_links_with_backoff() {
    let (mut heads, _) = bot();
    let state = HeadState {
        info_hash: BotInfoHash([7; 16]),
        ..default_state()
    };
    receive(
        &mut heads,
        0,
        1,
        &[head(3, (INCARNATION, 1), &state, START)],
    )
    .expect("valid signature");
    let mut asked = Vec::new();
    for second in 0..2_000 {
        heads.handle_timeout(now(second * 1000));
        let sent = drain(&mut heads).0.into_iter();
        asked.extend(
            sent.filter(|(_, sent)| matches!(sent, HeadMessage::GetInfo(_)))
                .map(|(to, _)| (second, to)),
        );
    }
    assert_eq!(
        asked,
        [
            (0, 1),
            (2, 2),
            (6, 1),
            (14, 2),
            (30, 1),
            (62, 2),
            (126, 1),
            (254, 2)
        ]
    );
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
fn bot_info_that_a_relay_withholds_is_requested_from_its_author() {
    let (mut heads, _) = bot();
    let state = HeadState {
        info_hash: BotInfoHash::of(b"info"),
        ..default_state()
    };
    let requests = |heads: &mut Heads| {
        let sent = drain(heads).0.into_iter();
        sent.filter(|(_, message)| matches!(message, HeadMessage::GetInfo(_)))
            .map(|(link, _)| link)
            .collect::<Vec<_>>()
    };
    receive(
        &mut heads,
        0,
        1,
        &[head(2, (INCARNATION, 1), &state, START)],
    )
    .unwrap();
    assert_eq!(requests(&mut heads), [2]);

    let (mut heads, _) = bot();
    receive(
        &mut heads,
        0,
        1,
        &[head(3, (INCARNATION, 1), &state, START)],
    )
    .unwrap();
    assert_eq!(requests(&mut heads), [1]);
    heads.handle_link_up(now(0), LinkId(3), id(3));
    assert_eq!(requests(&mut heads), [3]);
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

//! Tests that drive one Plumtree state machine and assert its complete action lists.

use alloc::vec;

use super::*;

const ANN: LinkId = LinkId(1);
const BOB: LinkId = LinkId(2);
const EVE: LinkId = LinkId(3);
const RTT: Duration = Duration::from_millis(40);

fn actions(plumtree: &mut Plumtree) -> Vec<PlumtreeAction> {
    core::iter::from_fn(|| plumtree.poll()).collect()
}

fn forward(link: LinkId, number: u64) -> PlumtreeAction {
    PlumtreeAction::Forward {
        link,
        bytes: test_message(number).1,
    }
}

fn send(link: LinkId, message: PlumtreeMessage) -> PlumtreeAction {
    PlumtreeAction::Send { link, message }
}

fn ihave(numbers: &[u64]) -> PlumtreeMessage {
    PlumtreeMessage::IHave {
        ids: numbers.iter().copied().map(message_id).collect(),
    }
}

fn graft(version: u32, numbers: &[u64]) -> PlumtreeMessage {
    PlumtreeMessage::Graft {
        version: ModeVersion(version),
        ids: numbers.iter().copied().map(message_id).collect(),
    }
}

fn prune(version: u32) -> PlumtreeMessage {
    PlumtreeMessage::Prune {
        version: ModeVersion(version),
    }
}

fn broadcast(plumtree: &mut Plumtree, at: u64, from: Option<LinkId>, number: u64) {
    let (id, bytes) = test_message(number);
    plumtree.broadcast(ms(at), from, id, &bytes);
}

/// Creates a Plumtree state machine with the given eager links, whose peers all support lazy push.
fn linked(links: &[LinkId]) -> Plumtree {
    let mut plumtree = Plumtree::default();
    for link in links {
        plumtree.handle_link_up(ms(0), *link, RTT);
        assert_eq!(actions(&mut plumtree), [send(*link, ihave(&[]))]);
        plumtree.handle_message(ms(0), *link, ihave(&[]));
    }
    plumtree
}

/// Creates a Plumtree with the given `links`, of which those in `lazy` have been pruned.
fn lazy(links: &[LinkId], lazy: &[LinkId]) -> Plumtree {
    let mut plumtree = linked(links);
    for link in lazy {
        plumtree.handle_message(ms(0), *link, prune(1));
    }
    assert_eq!(actions(&mut plumtree), []);
    plumtree
}

#[test]
fn new_message_is_forwarded_to_all_peers_except_sender() {
    let mut plumtree = linked(&[ANN, BOB, EVE]);
    broadcast(&mut plumtree, 1, Some(ANN), 7);
    assert_eq!(actions(&mut plumtree), [forward(BOB, 7), forward(EVE, 7)]);
    assert_eq!(
        plumtree.wake_at(),
        Some(ms(180_001)),
        "only cache eviction should be scheduled"
    );
}

#[test]
fn duplicate_broadcast_prunes_link_once() {
    let mut plumtree = linked(&[ANN, BOB]);
    plumtree.handle_duplicate(ms(1), BOB, message_id(2));
    assert_eq!(
        actions(&mut plumtree),
        [],
        "an uncached id should not prune the link"
    );
    broadcast(&mut plumtree, 1, Some(ANN), 3);
    plumtree.handle_duplicate(ms(1), BOB, message_id(3));
    plumtree.handle_duplicate(ms(1), BOB, message_id(3));
    assert_eq!(
        actions(&mut plumtree),
        [forward(BOB, 3), send(BOB, prune(1))]
    );
    assert!(plumtree.is_eager(ANN) && !plumtree.is_eager(BOB));
    broadcast(&mut plumtree, 2, Some(ANN), 7);
    assert_eq!(actions(&mut plumtree), [send(BOB, ihave(&[7]))]);
}

#[test]
fn plumtree_batches_ids_of_rapid_broadcasts_into_one_ihave() {
    let mut plumtree = lazy(&[BOB], &[BOB]);
    broadcast(&mut plumtree, 10, None, 1);
    assert_eq!(actions(&mut plumtree), [send(BOB, ihave(&[1]))]);
    broadcast(&mut plumtree, 11, None, 2);
    broadcast(&mut plumtree, 13, None, 3);
    assert_eq!(
        (actions(&mut plumtree), plumtree.wake_at()),
        (vec![], Some(ms(60)))
    );
    plumtree.handle_timeout(ms(60));
    assert_eq!(actions(&mut plumtree), [send(BOB, ihave(&[2, 3]))]);
    assert_eq!(
        plumtree.wake_at(),
        Some(ms(180_010)),
        "cache eviction should be scheduled"
    );
}

#[test]
fn peer_that_announced_message_is_sent_neither_it_nor_ihave() {
    let mut plumtree = lazy(&[ANN, BOB, EVE], &[BOB]);
    plumtree.handle_message(ms(1), BOB, ihave(&[7]));
    plumtree.handle_message(ms(1), EVE, ihave(&[7]));
    broadcast(&mut plumtree, 2, Some(ANN), 7);
    assert_eq!(actions(&mut plumtree), []);
}

#[test]
fn missing_message_is_requested_from_each_announcer_in_order() {
    let mut plumtree = lazy(&[ANN, BOB, EVE], &[BOB, EVE]);
    plumtree.handle_message(ms(100), BOB, ihave(&[7]));
    plumtree.handle_message(ms(101), EVE, ihave(&[7]));
    // The GRAFT timeout is 3 × 40 ms plus 4 × 20 ms of deviation.
    assert_eq!(
        (actions(&mut plumtree), plumtree.wake_at()),
        (vec![], Some(ms(300)))
    );
    plumtree.handle_timeout(ms(300));
    assert_eq!(actions(&mut plumtree), [send(BOB, graft(2, &[7]))]);
    assert!(plumtree.is_eager(BOB));
    plumtree.handle_timeout(ms(500));
    assert_eq!(actions(&mut plumtree), [send(EVE, graft(2, &[7]))]);
    plumtree.handle_timeout(ms(700));
    assert_eq!(
        (actions(&mut plumtree), plumtree.wake_at()),
        (vec![], None),
        "no announcer should be left to ask"
    );
}

#[test]
fn plumtree_sends_message_once_despite_repeated_graft_requests() {
    let mut plumtree = lazy(&[BOB], &[BOB]);
    broadcast(&mut plumtree, 1, None, 7);
    assert_eq!(actions(&mut plumtree), [send(BOB, ihave(&[7]))]);
    plumtree.handle_message(ms(2), BOB, graft(2, &[7, 8]));
    plumtree.handle_message(ms(3), BOB, graft(2, &[7]));
    assert_eq!(actions(&mut plumtree), [forward(BOB, 7)]);
    assert!(plumtree.is_eager(BOB));
}

#[test]
fn new_link_receives_ihave_for_recent_messages() {
    let mut plumtree = linked(&[ANN]);
    for number in 1..=3 {
        broadcast(&mut plumtree, number * 1_000, Some(ANN), number);
    }
    broadcast(&mut plumtree, 122_000, Some(ANN), 4);
    plumtree.handle_link_up(ms(122_000), BOB, RTT);
    assert_eq!(actions(&mut plumtree), [send(BOB, ihave(&[3, 4]))]);

    for number in 5..700 {
        broadcast(&mut plumtree, 123_000, Some(ANN), number);
    }
    actions(&mut plumtree);
    plumtree.handle_link_up(ms(123_000), EVE, RTT);
    let newest: Vec<u64> = (4..700).collect();
    let announced: Vec<PlumtreeAction> = newest
        .chunks(64)
        .map(|chunk| send(EVE, ihave(chunk)))
        .collect();
    assert_eq!(actions(&mut plumtree), announced);
}

#[test]
fn broadcast_marked_as_ignored_is_neither_requested_nor_announced() {
    let mut plumtree = lazy(&[ANN, BOB], &[ANN, BOB]);
    plumtree.handle_message(ms(1), ANN, ihave(&[7]));
    plumtree.ignore(ms(2), message_id(7));
    plumtree.handle_message(ms(3), BOB, ihave(&[7]));
    plumtree.handle_timeout(ms(5_000));
    plumtree.handle_link_up(ms(5_000), EVE, RTT);
    assert_eq!(actions(&mut plumtree), [send(EVE, ihave(&[]))]);
    assert_eq!(plumtree.missed(), 0);
}

#[test]
fn announced_broadcast_counts_as_missed_if_no_peer_supplies_it() {
    let mut plumtree = lazy(&[ANN, BOB], &[ANN, BOB]);
    plumtree.handle_message(ms(1), ANN, ihave(&[7, 8]));
    for second in 1..10 {
        plumtree.handle_timeout(ms(second * 1_000));
    }
    assert_eq!(actions(&mut plumtree), [send(ANN, graft(2, &[7, 8]))]);
    assert_eq!(plumtree.missed(), 2);
}

#[test]
fn peer_without_plumtree_support_keeps_receiving_full_messages() {
    let mut plumtree = linked(&[ANN]);
    plumtree.handle_link_up(ms(0), BOB, RTT);
    broadcast(&mut plumtree, 1, Some(ANN), 3);
    plumtree.handle_duplicate(ms(1), BOB, message_id(3));
    actions(&mut plumtree);
    broadcast(&mut plumtree, 2, Some(ANN), 7);
    assert_eq!(actions(&mut plumtree), [forward(BOB, 7)]);
}

#[test]
fn plumtree_link_switches_between_eager_and_lazy() {
    let mut plumtree = lazy(&[ANN, BOB], &[BOB]);
    assert!(!plumtree.is_eager(BOB));
    plumtree.handle_message(ms(2), BOB, prune(9));
    assert!(!plumtree.is_eager(BOB));
    plumtree.handle_message(ms(3), BOB, graft(10, &[]));
    plumtree.handle_message(ms(3), BOB, graft(11, &[]));
    assert!(plumtree.is_eager(BOB));
    for at in [4, 5] {
        broadcast(&mut plumtree, at, Some(ANN), at);
        plumtree.handle_duplicate(ms(at), BOB, message_id(at));
    }
    assert!(!plumtree.is_eager(BOB));
}

#[test]
fn large_backlog_is_requested_at_once_in_order_of_announcement() {
    let mut plumtree = linked(&[ANN]);
    let backlog: Vec<u64> = (0..5_000).rev().collect();
    for numbers in backlog.chunks(64) {
        plumtree.handle_message(ms(1), ANN, ihave(numbers));
    }
    plumtree.handle_timeout(ms(201));
    let requests = backlog.chunks(64).map(|chunk| send(ANN, graft(0, chunk)));
    assert_eq!(actions(&mut plumtree), requests.collect::<Vec<_>>());
}

#[test]
fn ihave_flood_leaves_set_of_missing_messages_bounded() {
    let mut plumtree = lazy(&[ANN, BOB], &[BOB]);
    let mut peak = 0;
    for at in 0..2_000 {
        let numbers: Vec<u64> = (at * 64..at * 64 + 64).collect();
        plumtree.handle_message(ms(at), BOB, ihave(&numbers));
        plumtree.handle_timeout(ms(at));
        peak = peak.max(plumtree.missing.len());
    }
    assert_eq!(peak, 16_384);
    plumtree.handle_timeout(ms(20_000));
    plumtree.handle_timeout(ms(30_000));
    assert_eq!((plumtree.missing.len(), plumtree.wake_at()), (0, None));
}

#[test]
fn peer_that_reconnects_cannot_pass_on_more_missing_messages_than_the_limit() {
    let mut plumtree = linked(&[ANN]);
    let memory = allocation_counter::measure(|| {
        for batch in 0..300 {
            let numbers = Vec::from_iter(batch * 64..(batch + 1) * 64);
            plumtree.handle_link_up(ms(0), BOB, RTT);
            plumtree.handle_message(ms(0), BOB, ihave(&numbers));
            plumtree.handle_message(ms(0), ANN, ihave(&numbers));
            plumtree.handle_link_down(ms(0), BOB);
            actions(&mut plumtree);
        }
    });
    assert_eq!(plumtree.missing.len(), 16_384);
    assert!(memory.bytes_max < 5 << 20, "{memory:?}");
}

#[test]
fn message_flood_leaves_cache_bounded() {
    let mut plumtree = linked(&[ANN, BOB]);
    let big = Bytes::from(vec![0; 60 * 1024]);
    for number in 0..20_000 {
        plumtree.broadcast(ms(number), Some(ANN), message_id(number), &big);
        actions(&mut plumtree);
        assert!(
            plumtree.cache.len() <= 16_384
                && plumtree.cache.bytes() <= cache::MAX_CACHE_BYTES + big.len()
        );
    }
    plumtree.handle_timeout(ms(140_000));
    plumtree.handle_timeout(ms(270_000));
    assert_eq!(
        (
            plumtree.cache.len(),
            plumtree.cache.bytes(),
            plumtree.wake_at()
        ),
        (0, 0, None)
    );
}

/// S-10
#[test]
fn link_that_announces_much_earlier_replaces_the_eager_one() {
    let swap = vec![send(BOB, graft(2, &[])), send(ANN, prune(1))];
    for (lazy_links, at, expected) in [
        (&[BOB][..], 50, vec![]),
        (&[BOB], 51, swap),
        (&[], 51, vec![send(ANN, prune(1))]),
    ] {
        let mut plumtree = lazy(&[ANN, BOB], lazy_links);
        plumtree.handle_message(ms(0), BOB, ihave(&[7]));
        broadcast(&mut plumtree, at, Some(ANN), 7);
        assert_eq!(actions(&mut plumtree), expected);
    }
}

/// S-4
#[test]
fn later_mode_change_wins_and_graft_wins_a_tie() {
    let mut plumtree = linked(&[ANN]);
    for (message, is_eager) in [
        (prune(2), false),
        (graft(1, &[]), false),
        (graft(2, &[]), true),
        (prune(2), true),
    ] {
        plumtree.handle_message(ms(0), ANN, message);
        assert_eq!(plumtree.is_eager(ANN), is_eager);
    }
}

#[test]
fn only_the_first_response_of_the_first_announcer_measures_the_round_trip() {
    // A sample of 120 ms moves the estimate to 50 ms, and its deviation to 35 ms.
    for (from, number, timeout) in [(ANN, 1, 290), (ANN, 2, 200), (BOB, 1, 200)] {
        let mut plumtree = linked(&[ANN, BOB]);
        plumtree.handle_message(ms(0), ANN, ihave(&[1, 2]));
        plumtree.handle_timeout(ms(200));
        broadcast(&mut plumtree, 320, Some(from), number);
        plumtree.handle_timeout(ms(1_000));
        plumtree.handle_message(ms(1_000), from, ihave(&[3]));
        assert_eq!(plumtree.wake_at(), Some(ms(1_000 + timeout)));
    }
}

#[test]
fn graft_timeout_is_bounded() {
    for (rtt, timeout) in [(1, 60), (5_000, 2_000)] {
        let mut plumtree = Plumtree::default();
        plumtree.handle_link_up(ms(0), ANN, Duration::from_millis(rtt));
        plumtree.handle_message(ms(0), ANN, ihave(&[1]));
        assert_eq!(plumtree.wake_at(), Some(ms(timeout)));
    }
}

#[test]
fn batches_of_grafts_are_50_ms_apart_and_get_a_second_extra_at_most() {
    let mut plumtree = linked(&[ANN]);
    plumtree.handle_message(ms(0), ANN, ihave(&Vec::from_iter(1..=1_100)));
    plumtree.handle_message(ms(1), ANN, ihave(&[0]));
    for at in [200, 249] {
        plumtree.handle_timeout(ms(at));
        assert_eq!(plumtree.wake_at(), Some(ms(250)));
    }
    plumtree.handle_timeout(ms(1_400));
    assert_eq!(plumtree.missed(), 1_100);
}

#[test]
fn missing_messages_of_a_closed_link_pass_to_another_announcer_or_are_abandoned() {
    let mut plumtree = linked(&[ANN, BOB]);
    plumtree.handle_message(ms(0), ANN, ihave(&[1]));
    for link in [ANN, BOB] {
        plumtree.handle_message(ms(10), link, ihave(&[2]));
    }
    plumtree.handle_link_down(ms(10), ANN);
    assert_eq!(plumtree.wake_at(), Some(ms(210)));
    plumtree.handle_timeout(ms(210));
    assert_eq!(actions(&mut plumtree), [send(BOB, graft(0, &[2]))]);

    broadcast(&mut plumtree, 220, Some(BOB), 2);
    assert_eq!(plumtree.peers.get_mut(1).unwrap().score.outstanding, 0);
}

#[test]
fn new_link_inherits_nothing_from_a_closed_one() {
    let mut plumtree = linked(&[ANN, BOB]);
    broadcast(&mut plumtree, 0, Some(ANN), 1);
    for link in [ANN, BOB] {
        plumtree.handle_message(ms(0), link, ihave(&[2]));
    }
    plumtree.handle_timeout(ms(200));
    plumtree.handle_link_down(ms(200), ANN);
    plumtree.handle_link_up(ms(200), EVE, RTT);
    actions(&mut plumtree);

    plumtree.handle_message(ms(200), EVE, graft(0, &[1]));
    plumtree.handle_message(ms(200), EVE, ihave(&[2]));
    plumtree.handle_timeout(ms(400));
    assert_eq!(
        actions(&mut plumtree),
        [forward(EVE, 1), send(EVE, graft(0, &[2]))]
    );
}

#[test]
fn ihaves_are_split_and_skip_holders_and_peers_without_plumtree() {
    let mut plumtree = lazy(&[ANN], &[ANN]);
    for number in 0..=66 {
        broadcast(&mut plumtree, 0, None, number);
    }
    plumtree.handle_message(ms(0), ANN, ihave(&[66]));
    plumtree.handle_link_up(ms(0), BOB, RTT);
    actions(&mut plumtree);
    plumtree.handle_timeout(ms(50));
    assert_eq!(
        actions(&mut plumtree),
        [
            send(ANN, ihave(&Vec::from_iter(1..=64))),
            send(ANN, ihave(&[65]))
        ]
    );
}

#[test]
fn ignored_message_is_not_served_to_a_later_link() {
    let mut plumtree = Plumtree::default();
    plumtree.ignore(ms(0), message_id(1));
    plumtree.handle_link_up(ms(0), ANN, RTT);
    plumtree.handle_message(ms(0), ANN, graft(0, &[1]));
    assert_eq!(actions(&mut plumtree), [send(ANN, ihave(&[]))]);
}

#[test]
fn message_is_not_returned_to_a_sender_beyond_the_tracked_peers() {
    let mut plumtree = linked(&Vec::from_iter((0..=128).map(LinkId)));
    broadcast(&mut plumtree, 0, Some(LinkId(128)), 1);
    assert_eq!(
        actions(&mut plumtree),
        Vec::from_iter((0..128).map(|link| forward(LinkId(link), 1)))
    );
}

#[test]
fn cache_expires_in_batches_and_keeps_the_later_copy_of_an_id() {
    let mut plumtree = Plumtree::default();
    for at in [0, 1] {
        plumtree.ignore(ms(at), message_id(1));
    }
    for (at, is_cached) in [(180_000, true), (209_999, true), (210_000, false)] {
        plumtree.handle_timeout(ms(at));
        assert_eq!(plumtree.is_cached(message_id(1)), is_cached);
    }
}

#[test]
fn cache_limits_the_number_of_small_messages() {
    let mut plumtree = Plumtree::default();
    for number in 0..=16_384 {
        plumtree.ignore(ms(0), message_id(number));
    }
    assert_eq!(
        [0, 1].map(|number| plumtree.is_cached(message_id(number))),
        [false, true]
    );
}

#[test]
fn full_cache_keeps_only_the_ids_of_its_oldest_messages() {
    let mut plumtree = Plumtree::default();
    let big = Bytes::from(vec![0; 1 << 20]);
    for number in 1..=6 {
        plumtree.broadcast(ms(0), None, message_id(number), &big);
    }
    plumtree.handle_link_up(ms(0), ANN, RTT);
    assert_eq!(actions(&mut plumtree), [send(ANN, ihave(&[3, 4, 5, 6]))]);
    assert!(plumtree.is_cached(message_id(1)));
}

#[test]
fn first_announcer_is_asked_first_and_only_for_what_is_still_missing() {
    let mut plumtree = linked(&[ANN, BOB]);
    for (at, number) in [(0, 1), (10, 2)] {
        for link in [BOB, ANN] {
            plumtree.handle_message(ms(at), link, ihave(&[number]));
        }
    }
    broadcast(&mut plumtree, 10, Some(BOB), 1);
    assert_eq!(plumtree.wake_at(), Some(ms(210)));
    plumtree.handle_timeout(ms(210));
    assert_eq!(actions(&mut plumtree), [send(BOB, graft(0, &[2]))]);
    assert_eq!(plumtree.wake_at(), Some(ms(410)));
}

#[test]
fn flooded_message_is_announced_to_new_links_for_two_minutes() {
    for (at, announced) in [(129_999, &[7][..]), (130_000, &[])] {
        let mut plumtree = Plumtree::default();
        let (id, bytes) = test_message(7);
        plumtree.flood(ms(10_000), &[], id, &bytes);
        plumtree.handle_link_up(ms(at), ANN, RTT);
        assert_eq!(actions(&mut plumtree), [send(ANN, ihave(announced))]);
    }
}

//! The gossip of items, with honest, withholding and flooding peers (rules M-35 to M-38 and M-46).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::slice;

use super::*;

/// Returns a community of four in which bot 0 runs and all others are scripted.
pub(super) fn lone_bot() -> Community {
    let mut community = Community::new(4, 1);
    for bot in 1..4 {
        community.take_over(bot);
    }
    community.run_for(SECOND);
    community
}

/// Returns a proposal by `author` that is valid at the tip of bot 0.
pub(super) fn operation(community: &Community, author: usize, number: usize) -> SignedOperation {
    let operation = Operation::Propose {
        stamp: 0,
        change: admission(number),
        reason: String::new(),
    };
    community.sign_operation(author, community.state(0), operation)
}

/// Returns an offer of ids that belong to no item.
fn bogus_offer(lane: GossipLane, numbers: Range<u128>) -> MembershipMessage {
    let id = |number: u128| ItemId(std::array::from_fn(|at| number.to_be_bytes()[at % 16]));
    MembershipMessage::Have {
        lane,
        ids: numbers.map(id).collect(),
        is_complete: true,
    }
}

fn requests(community: &Community, bot: usize) -> usize {
    community.count_received(bot, |message| matches!(message, MembershipMessage::Want(_)))
}

#[test]
fn each_item_reaches_each_bot_about_once() {
    // On the slow links, a response takes longer than the shortest reservation.
    for latency_ms in [20, 400] {
        let mut community = Community::new(7, 1);
        community.link_config.latency = Duration::from_millis(latency_ms);
        for bot in 0..7 {
            community.restart(bot);
        }
        community.submit(0, admission(0));
        community.reach(2, MINUTE);
        let transfers = Rc::new(RefCell::new(BTreeMap::<_, usize>::new()));
        let counter = transfers.clone();
        community.filter = Some(Box::new(move |_, to, item| {
            *counter.borrow_mut().entry((to, item.id())).or_default() += 1;
            true
        }));
        community.submit(0, admission(1));
        community.reach(4, MINUTE);
        let (needed, total) = (
            transfers.borrow().len(),
            transfers.borrow().values().sum::<usize>(),
        );
        assert!(
            needed > 100 && total * 10 <= needed * 11,
            "{total} transfers for {needed}"
        );
    }
}

#[test]
fn unanswered_request_blocks_further_requests_on_its_link() {
    let mut community = lone_bot();
    community.script(1).is_withholding = true;
    community.offer(1, 0, []);
    for number in 0..10 {
        community.send(1, 0, &bogus_offer(GossipLane::Mempool, number..number + 1));
        community.run_for(MINUTE);
    }
    assert_eq!(requests(&community, 1), 1);
}

#[test]
fn withheld_item_is_requested_from_another_peer_after_half_a_second() {
    let mut community = lone_bot();
    let item = GossipItem::Operation(operation(&community, 1, 0));
    community.script(1).is_withholding = true;
    for bot in [1, 2] {
        community.offer(bot, 0, [item.clone()]);
    }
    community.run_for(SECOND / 2);
    assert_eq!((requests(&community, 1), requests(&community, 2)), (1, 0));
    community.offer(3, 0, []);
    community.run_for(SECOND / 4);
    assert_eq!(community.fetch_offered(3, 0), [item]);
}

#[test]
fn withholding_peers_that_reconnect_cannot_keep_an_item_away() {
    let mut community = lone_bot();
    let item = GossipItem::Operation(operation(&community, 1, 0));
    // The honest peer has been asked for something before.
    community.offer(3, 0, [GossipItem::Operation(operation(&community, 3, 1))]);
    community.run_for(SECOND);
    for turn in 0..6 {
        let attacker = 1 + turn % 2;
        community.take_over(attacker);
        community.script(attacker).is_withholding = true;
        community.offer(attacker, 0, [item.clone()]);
        if turn == 0 {
            community.offer(3, 0, [item.clone()]);
        }
        community.run_for(SECOND / 5);
    }
    assert_eq!(requests(&community, 3), 2);
}

#[test]
fn fast_withholding_peers_cannot_keep_an_item_from_a_slow_link() {
    let mut community = lone_bot();
    let item = GossipItem::Operation(operation(&community, 1, 0));
    // The honest peer takes about 400 ms to respond, so it defers to a request for 1.2 s.
    community.link_config.latency = SECOND / 5;
    community.take_over(3);
    community.run_for(SECOND);
    community.offer(3, 0, [GossipItem::Operation(operation(&community, 3, 1))]);
    community.run_for(2 * SECOND);
    community.link_config.latency = SECOND / 100;
    for turn in 0..10 {
        let attacker = 1 + turn % 2;
        community.take_over(attacker);
        community.script(attacker).is_withholding = true;
        community.offer(attacker, 0, [item.clone()]);
        if turn == 0 {
            community.offer(3, 0, [item.clone()]);
        }
        community.run_for(SECOND * 6 / 10);
        if turn == 3 {
            assert_eq!(requests(&community, 3), 1, "the attack delays the request");
        }
    }
    assert_eq!(requests(&community, 3), 2);
}

#[test]
fn withheld_item_is_requested_on_a_very_slow_link_after_five_seconds() {
    let mut community = lone_bot();
    let item = GossipItem::Operation(operation(&community, 1, 0));
    // The honest peer takes 20 s to respond, and three times that is the longest timeout.
    community.link_config.latency = 10 * SECOND;
    community.take_over(3);
    community.run_for(MINUTE);
    community.offer(3, 0, [GossipItem::Operation(operation(&community, 3, 1))]);
    community.run_for(MINUTE);
    community.script(1).is_withholding = true;
    community.offer(3, 0, [item.clone()]);
    community.run_for(9 * SECOND);
    community.offer(1, 0, [item]);
    // The offer arrives after 1 s, and the request needs another 10 s.
    community.run_for(15 * SECOND);
    assert_eq!(requests(&community, 3), 1);
    community.run_for(2 * SECOND);
    assert_eq!(requests(&community, 3), 2);
}

#[test]
fn items_for_another_tip_are_ignored() {
    let mut community = lone_bot();
    let mut tip = community.ledger(0).tip();
    tip.height += 1;
    community.send(1, 0, &status(tip, 0));
    community.send(1, 0, &bogus_offer(GossipLane::Mempool, 0..1));
    community.run_for(SECOND);
    assert_eq!(
        (requests(&community, 1), community.violations.len()),
        (0, 0)
    );
}

#[test]
fn response_without_request_closes_the_link() {
    let mut community = lone_bot();
    community.send(
        1,
        0,
        &MembershipMessage::Items {
            answered: 1,
            items: Vec::new(),
        },
    );
    community.send(2, 0, &MembershipMessage::Blocks(Vec::new()));
    community.run_for(SECOND);
    let expected = [1, 2].map(|bot| (bot, 0, MembershipViolation::Unexpected));
    assert_eq!(community.violations, expected);
}

#[test]
fn response_with_another_item_closes_the_link() {
    let mut community = lone_bot();
    let [offered, sent] =
        [1, 2].map(|author| GossipItem::Operation(operation(&community, author, 0)));
    community.offer(1, 0, [offered.clone()]);
    community
        .script(1)
        .items
        .insert(offered.id(), sent.encoded().into());
    community.run_for(SECOND);
    assert_eq!(
        community.violations,
        [(1, 0, MembershipViolation::Unexpected)]
    );
}

#[test]
fn second_request_before_the_response_closes_the_link() {
    let mut community = lone_bot();
    let anchor = community.ledger(0).tip();
    // Bot 0 can send nothing on these links, as if the peer had stopped reading.
    community.link_config.window = Some(0);
    for request in [
        MembershipMessage::Want(vec![ItemId([0; 24])]),
        MembershipMessage::GetBlocks { from: 0, anchor },
    ] {
        community.restart(1);
        for violations in [vec![], vec![(1, 0, MembershipViolation::Unexpected)]] {
            community.send(1, 0, &request);
            community.run_for(SECOND);
            assert_eq!(std::mem::take(&mut community.violations), violations);
        }
    }
}

#[test]
fn message_on_the_wrong_kind_of_link_is_a_violation() {
    let mut subject = Subject::new(&founders(), 0);
    subject.link(2, LinkAccess::Restricted);
    subject.machine.restrict_link(subject.now, LinkId(3));
    subject.unlink(4);

    assert_eq!(subject.receive(1, join(1)), UNEXPECTED);
    assert_eq!(subject.receive(4, status(founders().tip(), 0)), UNEXPECTED);
    for peer in [2, 3] {
        for message in [have(&[]), MembershipMessage::Want(vec![ItemId([0; 24])])] {
            assert_eq!(subject.receive(peer, message), UNEXPECTED);
        }
    }
}

#[test]
fn response_to_a_request_that_is_still_queued_is_a_violation() {
    let items = [founders().operation_item(1)];
    for (cause, response) in [
        (have(&items), response_with(&items)),
        (
            status(every_role().tip(), 0),
            MembershipMessage::Blocks(Vec::new()),
        ),
    ] {
        let mut subject = Subject::new(&founders(), 0);
        subject
            .machine
            .handle_message(subject.now, LinkId(1), cause)
            .unwrap();
        assert_eq!(subject.receive(1, response), UNEXPECTED);
    }
}

#[test]
fn response_covers_only_requested_ids_and_has_only_their_items() {
    let offered = [1, 2].map(|author| founders().operation_item(author));
    for (answered, expected) in [(1, UNEXPECTED), (2, Ok(())), (3, UNEXPECTED)] {
        let mut subject = Subject::new(&founders(), 0);
        subject.exchange(1, have(&offered));

        let items = vec![offered[1].encoded().into()];
        assert_eq!(
            subject.receive(1, MembershipMessage::Items { answered, items }),
            expected
        );
    }
}

#[test]
fn id_that_is_offered_twice_is_requested_once() {
    let item = founders().operation_item(1);
    let mut subject = Subject::new(&founders(), 0);

    let requests = subject.exchange(1, have(&[item.clone(), item.clone()]));
    assert_eq!(requests, [MembershipMessage::Want(vec![item.id()])]);

    let items = Vec::new();
    assert_eq!(
        subject.exchange(1, MembershipMessage::Items { answered: 1, items }),
        []
    );
}

#[test]
fn item_of_a_peer_that_has_moved_to_another_tip_is_ignored() {
    let items = [founders().operation_item(1)];
    let mut subject = Subject::new(&founders(), 0);
    subject.exchange(1, have(&items));

    subject.announce(1, every_role().tip());
    subject.exchange(1, response_with(&items));

    assert_eq!(subject.inventory(), []);
}

#[test]
fn removed_peer_gets_no_item_even_before_its_link_is_restricted() {
    let chain = founders().with_decision(remove(4, 0));
    let items = [chain.operation_item(1)];
    let mut subject = Subject::new(&founders(), 0);
    subject.catch_up(&chain);
    subject.deliver(&items);

    let request = MembershipMessage::Want(vec![items[0].id()]);
    assert_eq!(
        subject.exchange(3, request.clone()),
        [response_with(&items)]
    );
    assert_eq!(subject.exchange(4, request), []);
}

#[test]
fn request_has_at_most_256_ids_and_a_response_at_most_16_kib() {
    let item = founders().operation_item(1);
    let mut subject = Subject::new(&founders(), 0);
    subject.deliver(slice::from_ref(&item));
    let response = subject.exchange(1, MembershipMessage::Want(vec![item.id(); 256]));
    let fitting = 16 * 1024 / item.encoded().len();
    assert_eq!(response, [response_with(&vec![item; fitting])]);

    for batch in 0..2 {
        let id = |number| ItemId(std::array::from_fn(|index| [batch, number][index % 2]));
        let offer = MembershipMessage::Have {
            lane: GossipLane::Mempool,
            ids: (0..=255).map(id).collect(),
            is_complete: true,
        };
        subject.exchange(1, offer);
    }
    let items = Vec::new();
    let next = subject.exchange(1, MembershipMessage::Items { answered: 1, items });
    assert!(matches!(&next[..], [MembershipMessage::Want(ids)] if ids.len() == 256));
}

/// Makes bot 1 use its whole credit in `lane` for an offer to bot 0 of ids that belong to no item.
/// Each `batch` has different ids.
fn fill_window(community: &mut Community, lane: GossipLane, batch: u32) {
    let start = (u128::from(batch) * 3 + lane as u128) * OFFER_WINDOW as u128;
    for first in (start..start + OFFER_WINDOW as u128).step_by(256) {
        community.send(1, 0, &bogus_offer(lane, first..first + 256));
    }
}

#[test]
fn offer_without_credit_closes_the_link() {
    let mut community = lone_bot();
    community.script(1).is_withholding = true;
    community.offer(1, 0, []);
    for lane in GossipLane::ALL {
        fill_window(&mut community, lane, 0);
    }
    community.run_for(SECOND);
    assert_eq!(community.violations, []);
    community.send(1, 0, &bogus_offer(GossipLane::Mempool, 0..1));
    community.run_for(SECOND);
    assert_eq!(
        community.violations,
        [(1, 0, MembershipViolation::FlowControl)]
    );
}

#[test]
fn credit_that_was_not_used_closes_the_link() {
    let mut community = lone_bot();
    let (lane, count) = (GossipLane::Consensus, 1);
    community.send(1, 0, &MembershipMessage::Credit { lane, count });
    community.run_for(SECOND);
    assert_eq!(
        community.violations,
        [(1, 0, MembershipViolation::FlowControl)]
    );
}

#[test]
fn credit_of_ignored_and_unavailable_ids_is_returned() {
    let mut community = lone_bot();
    // Bot 1 has sent no STATUS yet, so its first offers are ignored.
    for batch in 0..2 {
        fill_window(&mut community, GossipLane::Mempool, batch);
        community.offer(1, 0, []);
        community.run_for(SECOND);
        let inbox = std::mem::take(&mut community.script(1).inbox);
        let credits = inbox.iter().map(|(_, message)| match message {
            MembershipMessage::Credit {
                lane: GossipLane::Mempool,
                count,
            } => *count,
            _ => 0,
        });
        assert_eq!(credits.sum::<usize>(), OFFER_WINDOW, "batch {batch}");
    }
}

#[test]
fn consensus_message_is_requested_before_items_offered_earlier() {
    let mut community = lone_bot();
    let vote = vote_item(community.sign_vote(1, community.state(0), Prevote, 0, None));
    community.offer(1, 0, []);
    fill_window(&mut community, GossipLane::Mempool, 0);
    community.offer(1, 0, [vote.clone()]);
    community.run_for(SECOND);
    let mut wants = community
        .script(1)
        .inbox
        .iter()
        .filter_map(|(_, message)| match message {
            MembershipMessage::Want(ids) => Some(ids[0]),
            _ => None,
        });
    // The first request was sent before the vote was offered.
    assert_eq!(wants.nth(1), Some(vote.id()));
}

/// Asserts that the memory of bot 0 is the same after a long `flood` as after a short one, and
/// returns it in bytes. `flood` is called with consecutive batch numbers.
fn memory_after(batches: u32, flood: impl Fn(&mut Community, u32)) -> u64 {
    let [short, long] = [batches, 3 * batches].map(|batches| {
        let mut community = lone_bot();
        for batch in 0..batches {
            flood(&mut community, batch);
            community.run_for(5 * SECOND);
        }
        assert_eq!(community.violations, []);
        community.crash_and_measure(0)
    });
    assert_eq!(short, long);
    long
}

#[test]
fn flood_of_rounds_takes_bounded_memory() {
    let bytes = memory_after(4, |community, batch| {
        let state = community.state(0).clone();
        let block = community.block_by(1, &state, 0);
        let mut items = Vec::new();
        for round in (batch * 32..(batch + 1) * 32).flat_map(|round| [round, u32::MAX - round]) {
            for kind in [Prevote, Precommit] {
                items.push(vote_item(community.sign_vote(1, &state, kind, round, None)));
            }
            if round.is_multiple_of(4) {
                items.push(proposal_item(
                    community.sign_proposal(1, round, None, &block),
                ));
            }
        }
        community.offer(1, 0, items);
    });
    assert!(bytes < 64 << 10, "{bytes} bytes");
}

#[test]
fn flood_of_conflicting_votes_takes_bounded_memory() {
    let bytes = memory_after(4, |community, batch| {
        let vote = |number| {
            let mut block = BlockId([batch as u8; 32]);
            block.0[0] = number;
            vote_item(community.sign_vote(1, community.state(0), Prevote, 0, Some(block)))
        };
        let votes: Vec<_> = (0..=255).map(vote).collect();
        community.offer(1, 0, votes);
    });
    // Most of it is the capacity of a queue that has held the evidence from one message.
    assert!(bytes < 192 << 10, "{bytes} bytes");
}

#[test]
fn flood_of_proposals_takes_bounded_memory() {
    let bytes = memory_after(2, |community, batch| {
        let mut items = Vec::new();
        for number in (0..32).map(|number| 32 * batch as usize + number) {
            let block = community.block_by(1, community.state(0), number);
            items.push(proposal_item(community.sign_proposal(1, 0, None, &block)));
            items.push(GossipItem::Operation(operation(community, 1, number)));
        }
        community.offer(1, 0, items);
    });
    assert!(bytes < 64 << 10, "{bytes} bytes");
}

#[test]
fn flood_of_offers_takes_bounded_memory() {
    let bytes = memory_after(2, |community, batch| {
        community.offer(1, 0, []);
        for lane in GossipLane::ALL {
            fill_window(community, lane, batch);
        }
    });
    assert!(bytes < 320 << 10, "{bytes} bytes");
}

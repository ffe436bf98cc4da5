//! The mempool and its gossip, with honest, withholding and flooding peers (rules M-27 and M-34 to
//! M-38).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use interbot::internal::protocol::membership::consensus::VoteKind::{Precommit, Prevote};
use interbot::internal::protocol::membership::{
    Attestation, GossipItem, GossipLane, ItemId, MembershipMessage, MembershipViolation,
    OFFER_WINDOW, Operation, SignedOperation,
};
use interbot::internal::wire::Codec;
use interbot::membership::{BlockId, Choice, InvalidTransaction};
use sha2::{Digest, Sha256};

use super::harness::{Community, MINUTE, SECOND, Simulation, admission, proposal_item, vote_item};

/// Returns a community of four in which bot 0 runs and all others are scripted.
fn lone_bot() -> Community {
    let mut community = Community::new(4, 1);
    for bot in 1..4 {
        community.take_over(bot);
    }
    community.run_for(SECOND);
    community
}

/// Returns a proposal by `author` that is valid at the tip of bot 0.
fn operation(community: &Community, author: usize, number: usize) -> SignedOperation {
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
    community.send(
        1,
        0,
        &MembershipMessage::Status {
            tip,
            round: 0,
            resend: false,
        },
    );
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
fn invalid_transaction_closes_the_link() {
    let mut community = Community::new(4, 1);
    let proposal = community.propose(0, admission(1));
    community.run_for(SECOND);
    for bot in 1..4 {
        community.take_over(bot);
    }
    community.run_for(SECOND);
    let outsider = community.add_bot();
    let state = community.state(0).clone();
    let forged = SignedOperation {
        author: community.id(2),
        ..operation(&community, 1, 0)
    };

    let attestation = |claimed, signer: usize| {
        GossipItem::Attestation(Attestation {
            signer: community.id(claimed),
            proposal,
            signature: community.bots[signer]
                .signer
                .sign(&Attestation::signed_bytes(state.branch(), proposal)),
        })
    };
    let cases = [
        (
            GossipItem::Operation(forged),
            MembershipViolation::InvalidSignature,
        ),
        (
            GossipItem::Operation(operation(&community, outsider, 0)),
            InvalidTransaction::NotAMember.into(),
        ),
        (
            attestation(outsider, outsider),
            InvalidTransaction::NotAVoter.into(),
        ),
    ];
    for (item, violation) in cases {
        community.link(1, 0);
        community.offer(1, 0, [item]);
        community.run_for(SECOND);
        assert_eq!(
            std::mem::take(&mut community.violations),
            [(1, 0, violation)]
        );
    }
}

#[test]
fn only_a_higher_revision_replaces_a_pending_vote() {
    let mut community = Community::new(4, 1);
    let proposal = community.propose(0, admission(0));
    community.run_for(SECOND);
    community.take_over(1);
    // Bot 3 leads the next height.
    let votes = [(Choice::Yes, 1), (Choice::No, 2), (Choice::Yes, 2)].map(|(choice, revision)| {
        let vote = Operation::Vote {
            proposal,
            choice,
            revision,
        };
        GossipItem::Operation(community.sign_operation(1, community.state(0), vote))
    });
    let [first, second, rival] = votes;
    assert_eq!(second.id(), rival.id());
    community.offer(1, 3, [first, second]);
    community.run_for(MINUTE);
    let vote = community
        .state(0)
        .proposal(1)
        .map(|open| open.votes[&community.id(1)]);
    assert_eq!(
        vote.map(|vote| (vote.choice, vote.revision)),
        Some((Choice::No, 2))
    );
    assert_eq!(community.height(0), 3);
}

/// The test vectors cannot cover these ids, because neither operation is valid at a genesis.
#[test]
fn ids_of_vote_and_withdrawal_match_the_specification() {
    let mut community = Community::new(4, 1);
    let proposal = community.propose(0, admission(0));
    let (choice, revision) = (Choice::No, 3);
    let vote = Operation::Vote {
        proposal,
        choice,
        revision,
    };
    for (operation, tag, revision) in [(vote, 1, 3), (Operation::Withdraw { proposal }, 2, 0)] {
        let signed = community.sign_operation(0, community.state(0), operation);
        let hash = Sha256::new()
            .chain_update("interbot operation id 1\0")
            .chain_update(signed.author.as_bytes())
            .chain_update([tag, 0, 0, 0, 0, 0, 0, 0, 1, revision])
            .finalize();
        assert_eq!(GossipItem::Operation(signed).id().0, hash[..24]);
    }
}

#[test]
fn transaction_outlives_its_author_in_the_mempools() {
    let mut community = Community::new(4, 1);
    community.partition(&[0, 3], &[1, 2]);
    community.submit(3, admission(0));
    community.run_for(SECOND);
    community.crash(3);
    community.heal();
    community.reach(1, 10 * SECOND);
    assert_eq!(
        community.state(2).proposal(1).map(|open| open.author),
        Some(community.id(3))
    );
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

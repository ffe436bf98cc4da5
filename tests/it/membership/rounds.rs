//! Consensus among running bots: starting a height, timeouts, relaying, locks and laggards (rules
//! M-24 to M-30).

use std::time::Duration;

use interbot::internal::protocol::membership::consensus::VoteKind::{Precommit, Prevote};
use interbot::internal::protocol::membership::consensus::{
    ConsensusMessage, ConsensusVote, Polka, RoundStep, Statement,
};
use interbot::internal::protocol::membership::{
    Block, BlockBody, GossipItem, MembershipViolation, QuorumSignatures, Recovery, Transaction,
};
use interbot::membership::{Change, Choice, InvalidBlock, MemberRole, ProposalOutcome, Rules};

use super::harness::{
    Community, DAY, MINUTE, SECOND, Simulation, admission, has_proposal, proposal_item, vote_item,
};
use super::subject::status;

/// Returns the round in which `bot` committed its first block.
fn first_commit_round(community: &Community, bot: usize) -> Option<u32> {
    let committed = community.ledger(bot).blocks_after(0).next()?;
    Some(committed.certificate.as_ref()?.round)
}

#[test]
fn proposal_with_enough_votes_passes_in_round_zero() {
    for size in [1, 2, 3, 4, 7] {
        let mut community = Community::new(size, 1);
        let proposal = community.propose(0, admission(0));
        community.run_for(SECOND);
        for bot in 1..size {
            community.vote(bot, proposal, Choice::Yes);
        }
        community.run_for(2 * SECOND);
        for bot in 0..size {
            let ledger = community.ledger(bot);
            let outcome = ledger.decision(1).map(|decision| decision.outcome);
            assert_eq!(
                outcome,
                Some(ProposalOutcome::Passed),
                "bot {bot} of {size}"
            );
            for committed in ledger.blocks_after(0) {
                let certificate = committed.certificate.as_ref();
                assert_eq!(certificate.map(|certificate| certificate.round), Some(0));
            }
        }
    }
}

#[test]
fn idle_community_sends_and_writes_nothing() {
    let mut community = Community::new(4, 1);
    let activity = |community: &Community| (community.net.stats.messages, community.bots[0].writes);
    let before = activity(&community);
    community.run_for(365 * DAY);
    assert_eq!(activity(&community), before);
}

#[test]
fn stray_votes_do_not_start_a_height() {
    for rules in [Rules::default(), Rules::simple_majority()] {
        let mut community = Community::with_rules(4, rules, 1);
        community.take_over(3);
        let state = community.state(0).clone();
        let votes = [0, 1, 2, u32::MAX]
            .into_iter()
            .flat_map(|round| [(Prevote, round), (Precommit, round)])
            .map(|(kind, round)| vote_item(community.sign_vote(3, &state, kind, round, None)));
        community.offer(3, 0, votes.collect::<Vec<_>>());
        community.run_for(DAY);
        for bot in 0..3 {
            assert_eq!(community.last_round(bot), None);
        }
        // Nor have the votes moved anyone to a later round.
        community.submit(0, admission(0));
        community.reach(1, SECOND);
        assert_eq!(first_commit_round(&community, 0), Some(0));
    }
}

#[test]
fn dead_leader_is_replaced_after_the_propose_timeout() {
    let mut community = Community::new(4, 1);
    community.crash(1);
    community.submit(0, admission(0));
    community.run_for(2 * SECOND);
    assert_eq!(community.last_round(0), None);
    community.reach(1, 2 * SECOND);
    assert_eq!(first_commit_round(&community, 0), Some(1));
}

#[test]
fn voters_in_a_line_commit_through_relays() {
    let mut community = Community::new(7, 1);
    for bot in 2..7 {
        for peer in 0..bot - 1 {
            community.unlink(bot, peer);
        }
    }
    community.submit(6, admission(0));
    community.reach(2, 10 * SECOND);
}

#[test]
fn voters_without_direct_links_commit_through_a_learner() {
    let mut community = Community::new(2, 1);
    let learner = community.add_bot();
    let proposal = community.propose(
        0,
        Change::SetRole {
            key: community.id(learner),
            role: MemberRole::Learner,
            name: String::new(),
        },
    );
    community.run_for(SECOND);
    community.vote(1, proposal, Choice::Yes);
    community.run_for(SECOND);
    community.restart(learner);
    community.run_for(5 * SECOND);
    community.unlink(0, 1);

    // The learner has to follow the rounds, or it would drop the messages of later ones.
    let tip = community.ledger(0).tip();
    community.filter = Some(Box::new(
        |_, _, item| !matches!(item, GossipItem::Consensus(message) if has_proposal(item) && message.round() < 4),
    ));
    community.submit(0, admission(0));
    community.reach(tip.height + 1, MINUTE);
    assert_eq!(
        community
            .statements_of(0, tip)
            .last()
            .map(|last| last.round),
        Some(4)
    );
    assert_eq!(community.statements_of(learner, tip), []);
}

#[test]
fn votes_lost_with_a_link_are_sent_again_on_the_next() {
    let mut community = Community::new(4, 1);
    community.filter = Some(Box::new(|_, _, item| {
        !matches!(item, GossipItem::Consensus(ConsensusMessage::Vote(_)))
    }));
    community.submit(0, admission(0));
    community.run_for(MINUTE);
    assert_eq!(community.height(0), 0);
    community.filter = None;
    community.partition(&[0, 1], &[2, 3]);
    community.heal();
    community.reach(1, SECOND);
    assert_eq!(first_commit_round(&community, 0), Some(0));
}

#[test]
fn partition_without_quorum_stays_in_round_zero() {
    let mut community = Community::new(4, 1);
    community.partition(&[0, 1], &[2, 3]);
    community.submit(0, admission(0));
    community.submit(2, admission(1));
    community.run_for(30 * DAY);
    for bot in 0..4 {
        assert_eq!(
            (community.height(bot), community.last_round(bot)),
            (0, Some(0))
        );
    }
    community.heal();
    community.run_for(5 * SECOND);
    for bot in 0..4 {
        assert_eq!(community.state(bot).proposals().count(), 2);
    }
}

#[test]
fn lock_hidden_by_an_equivocator_is_revealed_by_the_polka() {
    let mut community = Community::new(4, 1);
    community.take_over(1);
    let state = community.state(0).clone();
    let block = community.block_by(1, &state, 9);
    // Bot 3 misses the proposal, so only the equivocator can complete the polka.
    community.filter = Some(Box::new(|_, to, item| match item {
        GossipItem::Consensus(ConsensusMessage::Polka(_)) => false,
        GossipItem::Consensus(ConsensusMessage::Proposal(proposal)) => {
            (to, proposal.round) != (3, 0)
        }
        _ => true,
    }));
    community.submit(2, admission(0));
    for (bot, value) in [(0, Some(block.id())), (2, None), (3, None)] {
        let prevote = vote_item(community.sign_vote(1, &state, Prevote, 0, value));
        let proposal =
            (bot != 3).then(|| proposal_item(community.sign_proposal(1, 0, None, &block)));
        community.offer(1, bot, proposal.into_iter().chain([prevote]));
    }
    community.run_for(2 * MINUTE);
    let lock = Statement::precommit(0, block.id());
    assert!(community.statements_of(0, state.tip()).contains(&lock));
    assert_eq!(
        community.height(0),
        0,
        "without polkas, the height never ends"
    );

    community.filter = None;
    community.partition(&[0], &[2, 3]);
    community.heal();
    community.reach(1, 2 * MINUTE);
    assert_eq!(
        community.ledger(3).checkpoint_at(1).map(|first| first.id),
        Some(block.id())
    );
}

#[test]
fn polka_takes_effect_although_all_stored_proposals_are_unjustified() {
    let mut community = Community::new(4, 1);
    for bot in 1..4 {
        community.take_over(bot);
    }
    community.run_for(SECOND);
    let state = community.state(0).clone();
    // Bot 2 leads round 1. Round 0 has no polka, so only the last proposal is justified.
    let [block, other] = [8, 9].map(|number| community.block_by(2, &state, number));
    let proposals = [(Some(0), &block), (Some(0), &other), (None, &block)]
        .map(|(valid_round, block)| community.sign_proposal(2, 1, valid_round, block));
    let prevotes =
        [1, 2, 3].map(|bot| community.sign_vote(bot, &state, Prevote, 1, Some(block.id())));
    for item in (proposals.map(proposal_item).into_iter()).chain(prevotes.map(vote_item)) {
        community.offer(2, 0, [item]);
        community.run_for(SECOND / 10);
    }
    // The precommit timeout of 1 s could end the round long before the propose timeout of 3 s.
    let lock = community.sign_vote(0, &state, Precommit, 1, Some(block.id()));
    assert!(community.fetch_offered(2, 0).contains(&vote_item(lock)));
}

#[test]
fn leader_proposes_the_block_of_a_polka_that_arrived_after_its_round() {
    let mut community = Community::new(4, 1);
    for bot in 1..4 {
        community.take_over(bot);
    }
    community.run_for(SECOND);
    let state = community.state(0).clone();
    let [decoy, block] = [8, 9].map(|number| community.block_by(1, &state, number));
    let propose = |block| proposal_item(community.sign_proposal(1, 0, None, block));
    let prevote = |bot, round, id| vote_item(community.sign_vote(bot, &state, Prevote, round, id));
    let skip_to = |round| [2, 3].map(|bot| prevote(bot, round, None));
    // Bot 0 learns of the polka of round 0 only in round 1, and leads round 3.
    let mut items = vec![propose(&decoy)];
    items.extend(skip_to(1));
    items.push(propose(&block));
    items.extend([1, 2, 3].map(|bot| prevote(bot, 0, Some(block.id()))));
    items.extend([2, 3].into_iter().flat_map(skip_to));
    for item in items {
        community.offer(2, 0, [item]);
        community.run_for(SECOND / 10);
    }
    let status = status(state.tip(), 3);
    community.send(2, 0, &status);
    community.run_for(SECOND / 10);
    let expected = proposal_item(community.sign_proposal(0, 3, Some(0), &block));
    assert!(community.fetch_offered(2, 0).contains(&expected));
}

#[test]
fn period_ends_after_older_transactions_and_regardless_of_newer_ones() {
    let mut community = Community::new(4, 1);
    let proposal = community.propose(1, admission(0));
    community.run_for(SECOND);
    community.take_over(3);
    community.run_for(7 * DAY - MINUTE);

    // No block can be committed, so an operation is waiting when the period runs out.
    let late_author = community.id(0);
    let is_late = move |item: &GossipItem| match item {
        GossipItem::Operation(signed) => signed.author == late_author,
        GossipItem::Consensus(ConsensusMessage::Proposal(proposal)) => {
            matches!(&proposal.block.body, BlockBody::Transactions(all) if all.iter().any(
                |one| matches!(one, Transaction::Signed(signed) if signed.author == late_author)
            ))
        }
        _ => false,
    };
    community.filter = Some(Box::new(move |_, _, item| {
        !has_proposal(item) && !is_late(item)
    }));
    community.submit(1, admission(1));
    community.offer(3, 0, []);
    community.run_for(2 * MINUTE);
    let offered = community.fetch_offered(3, 0);
    assert!(
        offered
            .iter()
            .any(|item| matches!(item, GossipItem::Operation(_)))
    );
    assert!(
        !offered
            .iter()
            .any(|item| matches!(item, GossipItem::Attestation(_)))
    );

    // Bot 0, whose attestation is needed, gets an operation that is never committed.
    community.submit(0, admission(2));
    community.filter = Some(Box::new(move |_, _, item| !is_late(item)));
    community.run_for(10 * MINUTE);
    assert!(community.ledger(0).decision(proposal.number).is_some());
    assert!(
        community
            .state(0)
            .proposals()
            .all(|open| open.author != late_author)
    );
}

#[test]
fn equivocating_leader_is_reported_once_and_does_not_stop_the_height() {
    let mut community = Community::new(4, 1);
    community.take_over(1);
    let state = community.state(0).clone();
    for bot in [0, 2, 3] {
        let block = community.block_by(1, &state, bot);
        let items = [
            proposal_item(community.sign_proposal(1, 0, None, &block)),
            vote_item(community.sign_vote(1, &state, Prevote, 0, Some(block.id()))),
            vote_item(community.sign_vote(1, &state, Precommit, 0, Some(block.id()))),
        ];
        community.offer(1, bot, items);
    }
    // No mempool holds a transaction, so the next leader repeats one of the proposed blocks.
    community.reach(1, 5 * SECOND);
    for bot in [0, 2, 3] {
        assert_eq!(first_commit_round(&community, bot), Some(1));
        assert_eq!(community.accused_by(bot), [community.id(1)]);
    }
}

#[test]
fn laggard_needed_for_the_quorum_catches_up_over_many_rounds() {
    let mut community = Community::new(4, 1);
    community.crash(3);
    community.filter = Some(Box::new(|_, _, item| !has_proposal(item)));
    community.submit(0, admission(0));
    community.run_until(DAY, |community| community.last_round(0) == Some(20));
    community.crash(2);
    community.filter = None;
    community.restart(3);
    community.reach(1, 2 * MINUTE);
    assert!(first_commit_round(&community, 3) >= Some(20));
}

#[test]
fn timeouts_grow_with_the_round_up_to_a_minute() {
    let mut community = Community::new(4, 1);
    community.filter = Some(Box::new(|_, _, item| !has_proposal(item)));
    community.submit(0, admission(0));
    let parent = community.ledger(0).tip();
    let mut run_to_prevote = |round| {
        let slot = (parent, community.id(0), round, RoundStep::Prevote);
        let elapsed =
            community.run_until(DAY, |community| community.statements.contains_key(&slot));
        elapsed.expect("the rounds go on")
    };
    // Bot 0 leads none of these rounds. Between two of its prevotes lie a precommit timeout, a
    // propose timeout and some network delays.
    for (round, timeouts_ms) in [
        (1, 500 + 3_000),
        (10, 5_000 + 12_000),
        (70, 35_000 + 60_000),
    ] {
        run_to_prevote(round - 1);
        let (elapsed, timeouts) = (run_to_prevote(round), Duration::from_millis(timeouts_ms));
        assert!(
            (timeouts..timeouts + SECOND / 4).contains(&elapsed),
            "round {round}: {elapsed:?}"
        );
    }
}

#[test]
fn unauthentic_consensus_message_closes_the_link() {
    use MembershipViolation::{InvalidSignature, InvalidValidRound};

    let mut community = Community::new(4, 1);
    let old_state = community.state(0).clone();
    community.submit(0, admission(0));
    community.reach(2, SECOND);
    community.take_over(3);
    let state = community.state(0).clone();

    // Bot 3 leads the rounds 0 and 4.
    let block = community.block_by(3, &state, 1);
    let propose = |bot, round, valid_round, block: &Block| {
        proposal_item(community.sign_proposal(bot, round, valid_round, block))
    };
    let with_body = |body| Block {
        parent: state.tip(),
        body,
    };
    let (maker, signer) = (community.id(3), &*community.bots[3].signer);
    let recovery = Recovery::sign(state.tip(), vec![maker], maker, signer);
    let prevote = |bot| community.sign_vote(bot, &state, Prevote, 0, Some(block.id()));
    let polka = |leader, signers: &[(u16, usize)]| {
        let signatures = signers
            .iter()
            .map(|&(index, bot)| (index, prevote(bot).signature));
        GossipItem::Consensus(ConsensusMessage::Polka(Polka {
            proposal: community.sign_proposal(leader, 0, None, &block),
            prevotes: QuorumSignatures(signatures.collect()),
        }))
    };
    let cases = [
        (
            vote_item(ConsensusVote {
                signer: 2,
                ..prevote(3)
            }),
            InvalidSignature,
        ),
        (
            vote_item(ConsensusVote {
                signer: 4,
                ..prevote(3)
            }),
            InvalidSignature,
        ),
        (
            vote_item(ConsensusVote {
                round: 1,
                ..prevote(3)
            }),
            InvalidSignature,
        ),
        (
            vote_item(ConsensusVote {
                kind: Precommit,
                ..prevote(3)
            }),
            InvalidSignature,
        ),
        (
            vote_item(ConsensusVote {
                block: None,
                ..prevote(3)
            }),
            InvalidSignature,
        ),
        (
            vote_item(community.sign_vote(3, &old_state, Prevote, 0, None)),
            InvalidSignature,
        ),
        (propose(3, 1, None, &block), InvalidSignature),
        (propose(3, 0, Some(0), &block), InvalidValidRound),
        (propose(3, 4, Some(5), &block), InvalidValidRound),
        (
            propose(3, 0, None, &with_body(BlockBody::Recover(recovery))),
            InvalidBlock::UntrustedRecovery.into(),
        ),
        (
            propose(3, 0, None, &with_body(BlockBody::Transactions(Vec::new()))),
            InvalidBlock::Empty.into(),
        ),
        (polka(3, &[(2, 2), (3, 3)]), InvalidSignature),
        (polka(3, &[(1, 3), (2, 2), (3, 3)]), InvalidSignature),
        (polka(2, &[(1, 1), (2, 2), (3, 3)]), InvalidSignature),
    ];
    let valid = polka(3, &[(1, 1), (2, 2), (3, 3)]);
    for (item, violation) in cases {
        community.link(3, 0);
        community.offer(3, 0, [item.clone()]);
        community.run_for(SECOND);
        assert_eq!(
            std::mem::take(&mut community.violations),
            [(3, 0, violation)],
            "{item:?}"
        );
        assert_eq!(community.last_round(0), None);
    }
    community.link(3, 0);
    community.offer(3, 0, [valid]);
    community.reach(3, SECOND);
}

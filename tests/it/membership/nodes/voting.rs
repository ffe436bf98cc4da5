//! Decisions despite malicious voters, idle owners, dead leaders and attrition, and what the health
//! report says meanwhile.

use interbot::internal::protocol::membership::consensus::{BlockProposal, ConsensusMessage};
use interbot::internal::protocol::membership::{
    Attestation, Block, BlockBody, Operation, QuorumSignatures, SignedOperation, Transaction,
};

use super::*;

/// Returns the founder that leads round 0 at `height` (M-24).
fn leader(founders: usize, height: u64) -> usize {
    let mut voters: Vec<usize> = (0..founders).collect();
    voters.sort_by_key(|index| id(*index));
    voters[height as usize % founders]
}

#[test]
fn vote_for_replaced_proposal_does_not_reach_its_successor() {
    let (dan, mallory) = (2, 3);
    let mut community = Community::new(4);
    let bait = community.propose(mallory, amendment(0));
    community.run(SECOND);
    let proposal = bait.to_string();
    community.submit(mallory, api::Withdraw::new(proposal));
    let switch = community.propose(mallory, community.removal(dan));
    community.run(SECOND);

    assert_eq!((bait.number, switch.number), (1, 2));

    let mixed = ProposalId {
        number: switch.number,
        hash: bait.hash,
    };
    for owner in [0, 1] {
        for (vote, kind) in [
            (vote_request(1, Choice::Yes), ErrorKind::InvalidState),
            (vote_request(bait, Choice::Yes), ErrorKind::InvalidState),
            (vote_request(mixed, Choice::Yes), ErrorKind::NotFound),
        ] {
            assert_eq!(community.call(owner, vote).unwrap_err().kind, kind);
        }
    }
    let state = community.state(0);
    let voters: Vec<_> = state.proposal(2).unwrap().votes.keys().copied().collect();
    assert_eq!(voters, [id(mallory)]);
}

#[test]
fn malicious_leader_cannot_omit_no_votes_from_tally() {
    let (mallory, accomplice) = (leader(7, 2), 50);
    let mut community = Community::with(7, Some(mallory), None);
    let honest = community.running();
    let signer = Network::identity_of(mallory).signer(&InsecureCrypto);
    let branch = community.state(honest[0]).branch();
    let sign = |operation| SignedOperation::sign(branch, id(mallory), operation, &*signer);
    let propose = sign(Operation::Propose {
        stamp: 0,
        change: admission(accomplice, MemberRole::Voter),
        reason: String::new(),
    });
    community.gossip(
        mallory,
        community.ledger(honest[0]).tip(),
        &GossipItem::Operation(propose),
    );
    let proposal = community.proposal_about(honest[0], accomplice);
    community.run(SECOND);

    let tip = community.ledger(honest[0]).tip();
    let lead = |transactions| {
        let block = Block {
            parent: tip,
            body: BlockBody::Transactions(transactions),
        };
        let mut proposal = BlockProposal {
            round: 0,
            valid_round: None,
            block,
            signature: [0; 64],
        };
        proposal.signature = signer.sign(&proposal.statement().signed_bytes(tip.id));
        GossipItem::Consensus(ConsensusMessage::Proposal(proposal))
    };
    let own_vote = Transaction::Signed(sign(Operation::Vote {
        proposal,
        choice: Choice::Yes,
        revision: 1,
    }));

    // The leader cannot end the period by itself.
    let signature = signer.sign(&Attestation::signed_bytes(branch, proposal));
    let signatures = QuorumSignatures((0..5).map(|index| (index, signature)).collect());
    let early_end = Transaction::PeriodOver {
        proposal,
        signatures,
    };
    community.gossip(mallory, tip, &lead(vec![own_vote.clone(), early_end]));
    community.run(SECOND / 10);
    assert_eq!(community.net.peers(bot(mallory)), []);
    community.run(MINUTE);
    assert_eq!(community.ledger(honest[0]).tip(), tip);

    // It can leave all other votes out of its own block.
    community.vote(&honest[..2], proposal, Choice::Yes);
    community.vote(&honest[2..], proposal, Choice::No);
    community.gossip(mallory, tip, &lead(vec![own_vote.clone()]));
    community.run(5 * SECOND);
    let censored = community.ledger(honest[0]).blocks_after(1).next().unwrap();
    assert_eq!(censored.block.transactions(), [own_vote]);

    community.fast_forward(WEEK + DAY);
    for &index in &honest {
        let decision = community.ledger(index).decision(proposal.number).unwrap();
        let result = (decision.outcome, decision.tally.yes, decision.tally.no);
        assert_eq!(result, (ProposalOutcome::Rejected, 3, 4));
        assert_eq!(community.status(index, index), Some(MemberStatus::Voter));
    }
}

#[test]
fn two_active_owners_of_five_pass_proposal_when_period_ends() {
    let mut community = Community::new(5);
    let proposal = community.propose(0, amendment(0));
    community.vote(&[1], proposal, Choice::Yes);
    community.fast_forward(WEEK - HOUR);
    assert_eq!(community.outcome(0, proposal), None);
    for index in 0..5 {
        let is_reminder = |event: &&MembershipEvent| matches!(event, MembershipEvent::Reminder(_));
        assert_eq!(
            community.events(index).filter(is_reminder).count(),
            usize::from(index >= 2)
        );
    }
    community.fast_forward(2 * HOUR);
    community.wait_for_outcome(MINUTE, &[0, 1, 2, 3, 4], proposal, ProposalOutcome::Passed);
}

#[test]
fn voter_that_returns_after_a_voting_period_completes_the_quorum() {
    let mut community = Community::new(7);
    community.net.crash(bot(6));
    community.fast_forward(WEEK + DAY);
    community.net.crash(bot(4));
    community.net.crash(bot(5));
    community.restart(6);
    community.run(10 * MINUTE);

    let online = [0, 1, 2, 3, 6];
    community.pass(&online, community.removal(5));
    community.wait_for_status(MINUTE, &online, 5, None);
}

#[test]
fn dead_member_of_four_is_proposed_for_removal_after_four_periods() {
    let mut community = Community::new(4);
    community.net.crash(bot(3));
    community.fast_forward(4 * WEEK - HOUR);
    assert_eq!(community.state(0).proposals().count(), 0);
    community.fast_forward(DAY);

    let proposals: Vec<_> = community.state(0).proposals().collect();
    assert!(!proposals.is_empty());
    for proposal in proposals {
        // M-42: the member may return during the vote, so there is no cutoff.
        let (key, cutoff) = (id(3), UnixMillis(u64::MAX));
        assert_eq!(proposal.change, Change::Remove { key, cutoff });
        assert!(proposal.votes.is_empty());
    }
    let proposal = community.proposal_about(0, 3);
    community.vote(&[0, 1, 2], proposal, Choice::Yes);
    community.wait_for_status(15 * SECOND, &[0, 1, 2], 3, None);
}

#[test]
fn decision_follows_deciding_vote_within_two_seconds() {
    let mut community = Community::new(7);
    let proposal = community.propose(0, amendment(0));
    community.vote(&[1, 2, 3], proposal, Choice::Yes);
    community.run(MINUTE);
    assert_eq!(community.outcome(0, proposal), None);
    community.vote(&[4], proposal, Choice::Yes);
    community.wait_for_outcome(
        2 * SECOND,
        &community.running(),
        proposal,
        ProposalOutcome::Passed,
    );
}

#[test]
fn decision_does_not_wait_for_frozen_leader() {
    let mut community = Community::new(4);
    for attempt in 0..4 {
        let frozen = leader(4, community.ledger(0).tip().height + 1);
        let others: Vec<usize> = (0..4).filter(|index| *index != frozen).collect();
        community.net.pause(bot(frozen), MINUTE);
        let started = community.net.now();
        let proposal = community.pass(&others, amendment(attempt));
        let elapsed = community.net.now().since(started);
        assert!(elapsed <= 15 * SECOND, "attempt {attempt} took {elapsed:?}");
        community.wait_for_outcome(2 * MINUTE, &[frozen], proposal, ProposalOutcome::Passed);
        community.run(MINUTE);
    }
}

#[test]
fn restarted_voter_restores_quorum_within_fifteen_seconds() {
    for returning in 0..4 {
        let [back, gone, author, other] = [0, 1, 2, 3].map(|offset| (returning + offset) % 4);
        let mut community = Community::new(4);
        let proposal = community.propose(author, amendment(0));
        community.vote(&[back], proposal, Choice::Yes);
        community.run(SECOND);
        community.net.stop(bot(back));
        community.net.stop(bot(gone));
        community.vote(&[other], proposal, Choice::Yes);
        community.run(10 * MINUTE);
        assert_eq!(community.outcome(author, proposal), None);

        community.restart(back);
        community.wait_for_outcome(
            15 * SECOND,
            &[back, author, other],
            proposal,
            ProposalOutcome::Passed,
        );
    }
}

#[test]
fn submission_survives_restart_without_quorum() {
    let mut community = Community::new(3);
    community.net.stop(bot(1));
    community.net.stop(bot(2));
    community.submit_proposal(0, admission(9, MemberRole::Learner));
    community.run(SECOND);
    community.restart(0);
    assert_eq!(community.health(0).pending_submissions, 1);

    community.restart(1);
    let proposal = community.proposal_about(1, 9);
    community.vote(&[1], proposal, Choice::Yes);
    community.wait_for_outcome(15 * SECOND, &[0, 1], proposal, ProposalOutcome::Passed);
}

#[test]
fn fixed_threshold_preset_needs_percentage_and_available_voters() {
    let mut community = Community::new(5);
    let rules = Rules::fixed_threshold(80, 5);
    community.pass(&[0, 1, 2, 3, 4], Change::Amend(rules));
    let proposal = community.propose(0, admission(9, MemberRole::Learner));
    community.vote(&[1, 2], proposal, Choice::Yes);
    community.run(MINUTE);

    community.net.stop(bot(4));
    community.vote(&[3], proposal, Choice::Yes);
    community.run(MINUTE);
    assert_eq!(community.outcome(0, proposal), None);
    assert_eq!(community.health(0).next_step, NextStep::StartVoters(1));
    community.restart(4);
    community.wait_for_outcome(15 * SECOND, &[0, 4], proposal, ProposalOutcome::Passed);
}

#[test]
fn leave_and_resign_need_no_votes() {
    let mut community = Community::new(5);
    community.put(4, "legacy", "kept");
    community.run(SECOND);
    community.submit(3, api::Resign::new());
    community.wait_for_status(2 * SECOND, &[0, 3], 3, Some(MemberStatus::Learner));
    community.submit(4, api::Leave::new());
    community.wait_for_status(2 * SECOND, &[0, 3, 4], 4, None);
    community.run(MINUTE);
    assert_eq!(community.net.peers(bot(4)), []);
    assert_eq!(community.get(0, "legacy").as_deref(), Some("kept"));
    community.assert_connected(3, 0);
}

#[test]
fn leaver_without_a_listener_can_crash_at_any_time() {
    for leaver in 0..2 {
        for delay in (1..25).map(|step| step * SECOND / 25) {
            let mut community = Community::new(2);
            community.net.set_latency(SECOND / 25);
            community.net.stop(bot(leaver));
            community.net.reconfigure(bot(leaver), |options| {
                options.capabilities = interbot::link::Capabilities::CLIENT_ONLY;
            });
            community.restart(leaver);
            community.run(MINUTE);

            community.submit(leaver, api::Leave::new());
            community.run(delay);
            community.net.crash(bot(leaver));
            community.run(MINUTE);
            community.restart(leaver);
            community.run(2 * MINUTE);

            let statuses = [0, 1].map(|observer| community.status(observer, leaver));
            assert_eq!(statuses, [None, None], "bot {leaver} after {delay:?}");
        }
    }
}

#[test]
fn removed_voter_that_goes_on_writing_changes_nothing_and_learns_of_its_removal() {
    let mut community = Community::new(4);
    community.net.set_latency(SECOND / 25);
    let proposal = community.propose(0, community.removal(3));
    community.vote(&[1, 2], proposal, Choice::Yes);

    let deadline = community.net.now() + 5 * SECOND;
    let error = loop {
        community.run(SECOND / 50);
        match community.call(3, put_request("tea", "1")) {
            Ok(()) => assert!(community.net.now() < deadline),
            Err(error) => break error,
        }
    };
    assert_eq!(error.kind, ErrorKind::NotAMember);

    community.run(MINUTE);
    for index in 0..3 {
        assert_eq!(
            community.call(index, api::Get::new("facts", "tea")),
            Ok(None)
        );
    }
}

#[test]
fn health_follows_loss_and_return_of_quorum() {
    let mut community = Community::new(4);
    assert_eq!(
        community.health(0).to_string(),
        "Voters reachable: 4 of 4, quorum 3. Decisions are possible."
    );
    community.net.crash(bot(2));
    community.net.crash(bot(3));
    // A voter without a direct link counts until its HEAD is ten minutes old (M-39).
    community.run(11 * MINUTE);
    for index in [0, 1] {
        let health = community.health(index);
        assert_eq!(
            (health.can_decide(), health.next_step),
            (false, NextStep::StartVoters(1))
        );
        assert!(health.unreachable.contains(&id(2)) && health.unreachable.contains(&id(3)));
    }
    let error = community.call(0, api::Invite::default()).unwrap_err();
    assert_eq!(error.kind, ErrorKind::NoQuorum);

    community.restart(2);
    community.wait(15 * SECOND, |community| {
        (0..3).all(|index| community.health(index).next_step == NextStep::None)
    });
    assert_eq!(community.health(0).unreachable, [id(3)]);
}

#[test]
fn health_reports_linked_voter_that_cannot_sign() {
    let mut community = Community::new(4);
    community.net.crash(bot(3));
    community.net.fill_disk(bot(2), HOUR);
    community.submit_proposal(0, amendment(0));
    community.run(15 * SECOND);
    let health = community.health(0);
    assert_eq!(
        (health.next_step, health.pending_submissions),
        (NextStep::StartVoters(1), 1)
    );
    assert!(health.unreachable.contains(&id(2)));
}

#[test]
fn voting_period_stands_still_without_quorum() {
    let mut community = Community::new(4);
    let proposal = community.propose(0, amendment(0));
    community.vote(&[1], proposal, Choice::Yes);
    community.run(SECOND);
    community.net.partition(&[&[bot(0), bot(1)]]);
    community.run(15 * MINUTE);
    community.fast_forward(WEEK + DAY);
    community.net.heal();
    community.wait(10 * MINUTE, |community| {
        (0..4).all(|index| community.health(index).can_decide())
    });
    for index in 0..4 {
        let proposal = proposal.to_string();
        let open = community
            .call(index, api::GetProposal::new(proposal))
            .unwrap();
        assert!(open.remaining_ms.map(Duration::from_millis) > Some(WEEK - HOUR));
    }
}

#[test]
fn amendment_changes_data_quota_on_all_members() {
    let mut community = Community::new(3);
    let set_quota = |community: &mut Community, max_entries| {
        let mut rules = Rules::default();
        rules.max_entries = max_entries;
        community.pass(&[0, 1], Change::Amend(rules));
        community.run(SECOND);
    };
    let put_third = |community: &mut Community| community.call(2, put_request("c", "3"));
    set_quota(&mut community, 2);
    community.put(2, "a", "1");
    community.put(2, "b", "2");
    assert!(put_third(&mut community).is_err());

    set_quota(&mut community, 3);
    assert_eq!(put_third(&mut community), Ok(()));
    community.wait(MINUTE, |community| community.get(0, "c").is_some());
}

#[test]
fn founders_linked_in_a_star_commit_first_block_right_after_startup_delay() {
    for author in 0..5 {
        let mut net = Network::new(46);
        let bots = net.open_founders(Rules::default(), 5, |_| {});
        for bot in &bots[1..] {
            net.dial(*bot, bots[0]);
        }
        net.run_for(2 * SECOND);
        let mut rules = Rules::default();
        rules.max_entries += 1;
        let (change, reason) = (ProposedChange::amend(rules), String::new());
        net.request(bots[author], api::Propose::new(change).with_reason(reason));
        // Bots sign nothing during their first 5 s (M-33).
        net.run_for(5 * SECOND);
        for bot in bots {
            let height = net.node(bot).ledger().map(|ledger| ledger.tip().height);
            assert!(height >= Some(1), "author {author}, {bot:?}");
        }
    }
}

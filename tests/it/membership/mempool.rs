//! Which items a bot accepts, stores and proposes (M-26, M-27, M-34 and M-53).

use std::slice;

use interbot::BotId;
use interbot::internal::protocol::membership::consensus::ConsensusMessage;
use sha2::{Digest, Sha256};

use super::gossip::operation;
use super::*;

type Edit = fn(&mut JoinRequest);

/// Returns a request that `sponsor` has signed for the stranger, after `edit` has changed it.
fn join_request(sponsor: usize, edit: impl FnOnce(&mut JoinRequest)) -> GossipItem {
    let chain = every_role();
    let GossipItem::JoinRequest(mut signed) = chain.join_item(sponsor, key(STRANGER), "") else {
        unreachable!("it is a join request");
    };
    edit(&mut signed.request);
    let branch = chain.draft.branch();
    GossipItem::JoinRequest(SignedJoinRequest::sign(
        branch,
        signed.request,
        &*signer(sponsor),
    ))
}

fn questions_to_owner(subject: &Subject) -> usize {
    subject.count_events(|event| matches!(event, MembershipEvent::JoinRequested(_)))
}

#[test]
fn authentic_item_that_the_ledger_does_not_allow_is_a_violation() {
    use InvalidTransaction::*;
    let chain = every_role();
    let open = chain.open_proposal().unwrap();
    let closed = chain.ledger.decision(1).unwrap().proposal.id;
    let with_other_hash = ProposalId {
        hash: closed.hash,
        ..open
    };
    let weak_key = BotId::from_bytes_unchecked([0; 32]);

    let mut subject = Subject::new(&chain, 0);
    for (item, error) in [
        (chain.operation_item(LEARNER), NotAVoter),
        (chain.attestation_item(LEARNER, open), NotAVoter),
        (chain.attestation_item(1, closed), ProposalNotOpen(1)),
        (
            chain.attestation_item(1, with_other_hash),
            ProposalNotOpen(5),
        ),
        (join_request(READER, |_| {}), NotAMember),
        (join_request(FORMER_MEMBER, |_| {}), NotAMember),
        (
            join_request(LEARNER, |it| it.name = "x".repeat(33)),
            InvalidText,
        ),
        (
            join_request(LEARNER, |it| it.reason = "x".repeat(257)),
            InvalidText,
        ),
        (
            join_request(LEARNER, |it| it.reason = "\n".into()),
            InvalidText,
        ),
        (
            join_request(LEARNER, |it| it.applicant = weak_key),
            InvalidKey,
        ),
    ] {
        assert_eq!(subject.offer(item.encoded()), Err(error.into()), "{item:?}");
    }
}

#[test]
fn forged_transaction_is_a_violation_even_in_a_proposed_or_certified_block() {
    let mut chain = founders();
    let mut forged = chain.sign_propose(1, admit(STRANGER), "");
    forged.author = key(2);
    chain.push(Transaction::Signed(forged));
    let block = chain.take_block();
    let error = InvalidTransaction::InvalidSignature;
    let violation = Err(InvalidBlock::InvalidTransaction { index: 0, error }.into());

    let mut subject = Subject::new(&chain, 0);
    subject.deliver(&[chain.proposal_item(0, None, &chain.block_by(1))]);
    for item in [
        chain.proposal_item(0, None, &block),
        chain.polka_item(0, &[1, 2, 3, 4], &block),
    ] {
        assert_eq!(subject.offer(item.encoded()), violation);
    }
    assert_eq!(
        subject.supply_block(chain.certify(block).encoded()),
        violation
    );
}

#[test]
fn join_request_is_stored_only_if_it_is_open_and_only_a_voter_asks_its_owner() {
    let cases: [(usize, Edit, usize, usize); 5] = [
        (0, |_| {}, 1, 1),
        (READER, |_| {}, 1, 0),
        (0, |request| request.expires_at = START, 0, 0),
        (0, |request| request.applicant = key(READER), 0, 0),
        (0, |request| request.applicant = key(NOMINEE), 0, 0),
    ];
    for (local, edit, stored, asked) in cases {
        let mut subject = Subject::new(&every_role(), local);
        subject.deliver(&[join_request(LEARNER, edit)]);
        assert_eq!(
            (subject.inventory().len(), questions_to_owner(&subject)),
            (stored, asked)
        );
    }
}

#[test]
fn applicant_is_forwarded_again_only_with_a_new_request_and_after_a_period() {
    let first = [join_request(LEARNER, |_| {})];
    let second = [join_request(LEARNER, |request| request.name = "new".into())];
    let mut subject = Subject::new(&every_role(), 0);
    subject.deliver(&first);
    subject.catch_up(
        &every_role()
            .with_proposal(1, admit(STRANGER))
            .with_period_over(),
    );
    assert_eq!(subject.inventory(), []);

    for (pause, request, asked) in [(DAY, &second, 1), (PERIOD, &first, 1), (DAY, &second, 2)] {
        subject.wait(pause);
        subject.deliver(request);
        assert_eq!(questions_to_owner(&subject), asked);
    }
}

#[test]
fn join_request_is_forgotten_after_two_periods_whatever_its_expiry() {
    let mut subject = Subject::new(&every_role(), 0);
    for (applicant, stored) in [(10, 1), (11, 2), (12, 2)] {
        subject.deliver(&[join_request(LEARNER, |request| {
            request.applicant = key(applicant)
        })]);
        assert_eq!(subject.machine.join_requests(START).count(), stored);
        subject.wait(PERIOD);
    }
}

#[test]
fn item_that_a_block_has_made_invalid_is_no_longer_offered() {
    let chain = every_role();
    let items = [
        chain.operation_item(4),
        chain.attestation_item(4, chain.open_proposal().unwrap()),
        join_request(4, |_| {}),
    ];
    let demotion = set_role(4, MemberRole::Reader, "");

    for (next, expected) in [
        (chain.clone().with_decision(admit(20)), [true; 3]),
        (chain.clone().with_period_over(), [true, false, true]),
        (chain.clone().with_decision(demotion), [false; 3]),
    ] {
        let mut subject = Subject::new(&chain, 0);
        subject.deliver(&items);
        subject.catch_up(&next);
        assert_eq!(items.each_ref().map(|item| subject.holds(item)), expected);
    }
}

#[test]
fn recovery_discards_the_items_of_the_old_branch() {
    let mut subject = Subject::new(&every_role(), 0);
    subject.deliver(&[
        every_role().operation_item(4),
        join_request(LEARNER, |_| {}),
    ]);
    subject.recover(5);
    assert_eq!(subject.inventory(), []);
}

#[test]
fn item_beyond_the_bounds_of_the_mempool_or_of_a_round_is_dropped() {
    let chain = every_role();
    let blocks = [1, 2, 3].map(|author| chain.block_by(author));
    let ballot = |revision| {
        let vote = Operation::Vote {
            proposal: chain.open_proposal().unwrap(),
            choice: Choice::Yes,
            revision,
        };
        GossipItem::Operation(chain.sign(1, vote))
    };

    let mut subject = Subject::new(&chain, LEARNER);
    for (item, is_stored) in [
        (ballot(2), true),
        (ballot(1), false),
        (chain.vote_item(Prevote, 1, 1, None), true),
        (chain.vote_item(Prevote, 1, 1, Some(&blocks[0])), false),
        (chain.vote_item(Prevote, 2, 1, None), false),
        (chain.proposal_item(0, None, &blocks[0]), true),
        (chain.proposal_item(0, None, &blocks[1]), true),
        (chain.proposal_item(0, None, &blocks[2]), false),
        (chain.polka_item(0, &[1, 2, 3, 4], &blocks[0]), true),
    ] {
        subject.deliver(slice::from_ref(&item));
        let response = subject.exchange(1, MembershipMessage::Want(vec![item.id()]));
        assert_eq!(
            response.contains(&response_with(slice::from_ref(&item))),
            is_stored,
            "{item:?}"
        );
    }

    // No part of a second polka is stored either.
    let before = subject.inventory();
    subject.deliver(&[chain.polka_item(0, &[1, 2, 3, 4], &blocks[2])]);
    assert_eq!(subject.inventory(), before);
}

/// M-21 and M-29
#[test]
fn leader_fills_a_block_with_the_oldest_operations_that_fit() {
    let chain = Chain::new(30, Rules::default());
    let propose = |author| chain.sign_propose(author, admit(99), &"x".repeat(256));
    let operations: Vec<_> = (0..30).rev().map(propose).collect();
    let items: Vec<_> = operations
        .iter()
        .cloned()
        .map(GossipItem::Operation)
        .collect();

    let mut subject = Subject::new(&chain, 1);
    subject.deliver(&items);

    // Each transaction takes 400 of the 8,192 bytes.
    let oldest: Vec<_> = operations
        .into_iter()
        .take(20)
        .map(Transaction::Signed)
        .collect();
    let ConsensusMessage::Proposal(proposal) = &subject.signed[0] else {
        panic!("a leader first signs its proposal");
    };
    assert_eq!(proposal.block.transactions(), oldest);
}

#[test]
fn each_sponsor_has_its_own_four_slots_for_join_requests() {
    let mut subject = Subject::new(&every_role(), 0);
    for (sponsor, asked) in [(LEARNER, 4), (1, 8)] {
        for applicant in 10..15 {
            subject.deliver(&[join_request(sponsor, |request| {
                request.applicant = key(applicant)
            })]);
        }
        assert_eq!(questions_to_owner(&subject), asked);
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

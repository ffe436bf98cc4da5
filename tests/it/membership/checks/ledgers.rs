//! Who may read the ledger, and what a bot concludes from that of a peer (M-39 and M-44 to M-47).

use interbot::crypto::RustCrypto;
use interbot::internal::protocol::membership::consensus::Statement;

use super::super::fixture::signer;
use super::*;
use MembershipMessage::{Blocks, GetBlocks};

/// Lets key 1 claim a fork at height 1, and respond with `block` to the bot's request for it.
fn show_fork(subject: &mut Subject, block: &CommittedBlock) -> Result<(), MembershipViolation> {
    let id = BlockId([1; 32]);
    subject.link(1, LinkAccess::Member);
    subject.announce(1, Checkpoint { height: 1, id });
    subject.sent.clear();
    subject.receive(1, Blocks(vec![block.encoded().into()]))
}

#[test]
fn blocks_are_served_up_to_a_removal_and_only_for_an_anchor_in_that_part() {
    let chain = every_role();
    let at = |height| chain.ledger.checkpoint_at(height).unwrap();
    let foreign = Chain::with_open_proposal().tip();

    let mut subject = Subject::new(&chain, 0);
    for (peer, anchor, count) in [
        (READER, at(5), 6),
        (READER, foreign, 0),
        (FORMER_MEMBER, at(4), 5),
        (FORMER_MEMBER, at(5), 0),
    ] {
        subject.link(peer, LinkAccess::Restricted);
        let response = subject.exchange(peer, GetBlocks { from: 0, anchor });
        assert_eq!(response, [Blocks(chain.encodings()[..count].to_vec())]);
    }
}

#[test]
fn only_another_certified_block_at_the_requested_height_is_evidence_of_a_fork() {
    let chain = Chain::with_open_proposal();
    let own = chain.ledger.blocks_after(0).next().unwrap().clone();
    let rival = founders().certify(founders().block_by(1));
    let uncertified = CommittedBlock {
        block: rival.block.clone(),
        ..own.clone()
    };

    for (block, accused) in [
        (rival, Ok(4)),
        (uncertified, Ok(0)),
        (own, Ok(0)),
        (founders().recovery(&[0]), Ok(0)),
        (
            chain.certify(chain.block_by(1)),
            Err(MembershipViolation::Unexpected),
        ),
    ] {
        let mut subject = Subject::new(&chain, 0);
        let result = show_fork(&mut subject, &block);

        assert_eq!(result.map(|()| subject.machine.evidence().count()), accused);
        assert_eq!(subject.sent_to(1), [], "the search has ended");
    }
}

#[test]
fn evidence_is_reported_once_per_voter_and_stored_until_its_removal() {
    let mut chain = founders().with_decision(set_role(3, MemberRole::Learner, ""));
    let rival = founders().certify(founders().block_by(1));
    let accused =
        |subject: &Subject| Vec::from_iter(subject.machine.evidence().map(Evidence::voter));

    let mut subject = Subject::new(&chain, 0);
    for reports in [3, 0] {
        show_fork(&mut subject, &rival).unwrap();
        assert_eq!(
            subject.count_events(|event| matches!(event, MembershipEvent::Misbehaviour(_))),
            reports
        );
        subject.restart();
    }
    assert_eq!(accused(&subject), [0, 1, 2].map(key));

    chain.leave(2, Departure::Exit);
    chain.commit();
    subject.catch_up(&chain);
    assert_eq!(accused(&subject), [0, 1].map(key));
}

#[test]
fn second_proposal_or_vote_in_a_round_is_evidence() {
    let chain = founders();
    let blocks = [1, 2].map(|author| chain.block_by(author));
    for items in [
        [None, Some(0)].map(|valid_round| chain.proposal_item(1, valid_round, &blocks[0])),
        blocks
            .each_ref()
            .map(|block| chain.proposal_item(1, None, block)),
        blocks
            .each_ref()
            .map(|block| chain.vote_item(Precommit, 1, 2, Some(block))),
        [
            chain.vote_item(Prevote, 1, 2, None),
            chain.polka_item(1, &[1, 2, 3, 4], &blocks[0]),
        ],
    ] {
        let mut subject = Subject::new(&chain, 0);
        subject.deliver(&items);
        assert!(
            subject.machine.evidence().map(Evidence::voter).eq([key(2)]),
            "{items:?}"
        );
    }
}

#[test]
fn evidence_needs_two_different_statements_of_its_voter_for_one_step() {
    let parent = founders().tip();
    let signed = |by, kind, block| {
        let statement = Statement::vote(kind, 0, block);
        (
            statement,
            signer(by).sign(&statement.signed_bytes(parent.id)),
        )
    };
    let nil = signed(1, Prevote, None);
    let block = Some(BlockId([1; 32]));

    for (statements, is_valid) in [
        ((nil, signed(1, Prevote, block)), true),
        ((nil, nil), false),
        ((nil, signed(1, Precommit, block)), false),
        ((nil, signed(2, Prevote, block)), false),
        ((signed(2, Prevote, block), nil), false),
    ] {
        let evidence = Evidence::decode_exact(&((key(1), parent), statements).encoded()).unwrap();
        assert_eq!(evidence.verify(&RustCrypto), is_valid, "{evidence:?}");
    }
}

#[test]
fn peer_that_does_not_supply_its_claimed_blocks_is_unreachable_and_not_asked_again() {
    let recovered = founders().with_recovery(&[1]);
    for blocks in [Vec::new(), recovered.encodings().split_off(1)] {
        let mut subject = Subject::new(&founders(), 0);
        subject.machine.set_present(subject.now, [key(1)].into());
        subject.unlink(4);
        subject.announce(1, recovered.tip());
        assert!(subject.machine.has_quorum());

        // The first response starts the search for a fork, and the second ends it.
        subject.exchange(1, Blocks(blocks.clone()));
        assert_eq!(subject.exchange(1, Blocks(blocks)), []);
        assert_eq!(subject.exchange(1, status(recovered.tip(), 1)), []);
        assert!(!subject.machine.has_quorum());
    }
}

#[test]
fn voter_on_a_restricted_link_is_not_reachable() {
    let mut subject = Subject::new(&founders(), 0);
    subject.claim(4, founders().tip());
    assert_eq!(subject.health().unreachable, [key(4)]);
}

#[test]
fn block_that_conflicts_with_one_committed_since_the_request_is_no_violation() {
    let committed = Chain::with_open_proposal();
    let rival = founders().with_proposal(1, admit(STRANGER));
    let mut subject = Subject::new(&founders(), 0);
    subject.claim(2, rival.tip());
    subject.catch_up(&committed);

    subject.exchange(2, Blocks(rival.encodings().split_off(1)));

    assert_eq!(subject.tip(), Some(committed.tip()));
    assert_eq!(subject.health().diverged, [key(2)]);
}

#[test]
fn response_to_a_request_from_before_a_recovery_is_ignored() {
    let mut subject = Subject::new(&Chain::with_open_proposal(), 0);
    subject.announce(1, every_role().tip());
    subject.recover(0);

    subject.exchange(1, Blocks(Vec::new()));

    assert!(!subject.health().diverged.contains(&key(1)));
}

/// M-67.4
#[test]
fn unreadable_block_of_a_fork_is_no_violation() {
    let mut subject = Subject::new(&every_role(), 0);
    subject.announce(1, Chain::with_open_proposal().tip());
    assert_eq!(subject.exchange(1, Blocks(vec!["version 2".into()])), []);
}

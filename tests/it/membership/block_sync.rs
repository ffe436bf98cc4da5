//! Block sync with honest, lying and stalling peers, and with conflicting ledgers (rules M-39 and
//! M-44 to M-47).

use interbot::internal::protocol::membership::consensus::VoteKind;

use super::*;
use MembershipMessage::{Blocks, GetBlocks};

/// Returns a community of four at height 2, in which bot 0 is running without links at height 0.
fn community_with_laggard() -> Community {
    let mut community = Community::new(4, 1);
    community.crash(0);
    community.submit(1, admission(0));
    community.reach(2, MINUTE);
    community.run_for(SECOND);
    community.start(0);
    community
}

/// Turns `bot` into a scripted peer with a new link to bot 0 alone, on which it claims a high tip.
fn claim_high_tip(community: &mut Community, bot: usize, access: LinkAccess) {
    community.bots[bot].script = Some(Script::default());
    community.bots[bot].is_faulty = true;
    community.start(bot);
    community.link_with(bot, 0, access);
    let tip = Checkpoint {
        height: u64::MAX,
        id: BlockId([1; 32]),
    };
    community.send(bot, 0, &status(tip, 0));
}

fn block_requests(community: &Community, bot: usize) -> usize {
    community.count_received(bot, |message| {
        matches!(message, MembershipMessage::GetBlocks { .. })
    })
}

#[test]
fn laggard_fetches_more_blocks_than_fit_in_one_message() {
    let mut community = Community::new(4, 1);
    community.crash(0);
    for number in 0..12 {
        let proposal = community.propose(1 + number % 3, admission(number));
        community.run_for(10 * SECOND);
        for voter in (1..4).filter(|voter| *voter != 1 + number % 3) {
            community.vote(voter, proposal, Choice::Yes);
            community.run_for(10 * SECOND);
        }
    }
    let len: usize = community
        .ledger(1)
        .blocks_after(0)
        .map(|committed| committed.encoded().len())
        .sum();
    assert!(len > MAX_PAYLOAD_LEN);
    community.restart(0);
    community.run_for(SECOND);
    assert_eq!(community.state(0), community.state(1));
    let heights = community.bots[0]
        .events
        .iter()
        .filter_map(|event| match event {
            MembershipEvent::Committed(tip) => Some(tip.height),
            _ => None,
        });
    assert!(heights.eq(1..=48));
}

#[test]
fn unproved_claim_of_a_higher_tip_does_not_stop_consensus() {
    let mut community = Community::new(4, 1);
    claim_high_tip(&mut community, 3, LinkAccess::Member);
    community.run_for(SECOND);
    community.submit(0, admission(0));
    community.reach(2, SECOND);
    community.run_for(MINUTE);
    assert_eq!(block_requests(&community, 3), 1);
}

#[test]
fn starting_bot_fetches_blocks_without_waiting_for_a_stalling_member() {
    let mut community = community_with_laggard();
    claim_high_tip(&mut community, 3, LinkAccess::Member);
    community.link(0, 1);
    community.reach(2, SECOND / 2);
}

#[test]
fn stalling_peer_is_replaced_after_two_seconds() {
    let mut community = Community::new(4, 1);
    community.run_for(SECOND);
    for peer in 1..4 {
        community.unlink(0, peer);
    }
    community.submit(1, admission(0));
    community.run_for(MINUTE);
    claim_high_tip(&mut community, 3, LinkAccess::Member);
    community.link(0, 1);
    community.run_for(2 * SECOND);
    assert_eq!((community.height(0), block_requests(&community, 3)), (0, 1));
    community.reach(2, SECOND / 4);
}

#[test]
fn stalling_members_that_reconnect_cannot_starve_block_sync() {
    let mut community = community_with_laggard();
    // The honest peer has been asked before, and the laggard completes its startup.
    community.link(0, 1);
    community.reach(2, SECOND);
    community.set_present(0, 0..4);
    community.run_for(10 * SECOND);
    claim_high_tip(&mut community, 3, LinkAccess::Member);
    community.run_for(SECOND / 2);
    // The remaining voters certify a block that bot 0 can obtain only from bot 1.
    let state = community.state(1).clone();
    let block = community.block_by(3, &state, 1);
    community.take_over(2);
    community.unlink(2, 0);
    community.filter = Some(Box::new(|_, _, _| false));
    let mut items = vec![proposal_item(community.sign_proposal(3, 0, None, &block))];
    for bot in [2, 3] {
        for kind in [VoteKind::Prevote, VoteKind::Precommit] {
            items.push(vote_item(community.sign_vote(
                bot,
                &state,
                kind,
                0,
                Some(block.id()),
            )));
        }
    }
    community.offer(2, 1, items);
    community.run_for(SECOND / 2);
    assert_eq!((community.height(0), community.height(1)), (2, 3));

    for turn in 0..6 {
        claim_high_tip(&mut community, 2 + turn % 2, LinkAccess::Member);
        community.run_for(SECOND / 2);
    }
    assert_eq!(community.height(0), 3);
}

#[test]
fn stalling_outsiders_do_not_delay_block_sync() {
    let mut community = community_with_laggard();
    for _ in 0..4 {
        let outsider = community.add_bot();
        claim_high_tip(&mut community, outsider, LinkAccess::Restricted);
    }
    community.run_for(SECOND / 2);
    community.link(0, 1);
    community.reach(2, SECOND / 4);
}

#[test]
fn outsider_gets_neither_status_nor_blocks() {
    let mut community = community_with_laggard();
    let outsider = community.add_bot();
    community.take_over(outsider);
    let anchor = community.ledger(0).tip();
    community.send(
        outsider,
        1,
        &MembershipMessage::GetBlocks { from: 0, anchor },
    );
    community.run_for(MINUTE);
    assert_eq!(
        community.script(outsider).inbox,
        [(1, MembershipMessage::Blocks(Vec::new()))]
    );
}

#[test]
fn block_without_a_valid_certificate_closes_the_link() {
    let mut community = community_with_laggard();
    let state = community.state(0).clone();
    let (block, other) = (
        community.block_by(3, &state, 1),
        community.block_by(3, &state, 2),
    );
    let certified = |signers: &[usize], kind, round, signed: &Block| {
        let votes = signers
            .iter()
            .map(|&bot| community.sign_vote(bot, &state, kind, round, Some(signed.id())));
        let signatures =
            QuorumSignatures(votes.map(|vote| (vote.signer, vote.signature)).collect());
        CommittedBlock {
            block: block.clone(),
            certificate: Some(Certificate {
                round: 0,
                signatures,
            }),
        }
    };
    let cases = [
        CommittedBlock {
            block: block.clone(),
            certificate: None,
        },
        certified(&[2, 3], VoteKind::Precommit, 0, &block),
        certified(&[0, 1, 2, 3], VoteKind::Precommit, 0, &block),
        certified(&[1, 2, 3], VoteKind::Prevote, 0, &block),
        certified(&[1, 2, 3], VoteKind::Precommit, 1, &block),
        certified(&[1, 2, 3], VoteKind::Precommit, 0, &other),
    ];
    for committed in cases {
        claim_high_tip(&mut community, 3, LinkAccess::Member);
        community.run_for(SECOND);
        community.send(
            3,
            0,
            &MembershipMessage::Blocks(vec![committed.encoded().into()]),
        );
        community.run_for(SECOND);
        let violation = MembershipViolation::InvalidBlock(InvalidBlock::InvalidCertificate);
        assert_eq!(
            std::mem::take(&mut community.violations),
            [(3, 0, violation)]
        );
        assert_eq!(community.height(0), 0);
    }
}

#[test]
fn recovery_block_from_a_peer_is_not_followed() {
    let mut community = community_with_laggard();
    claim_high_tip(&mut community, 3, LinkAccess::Member);
    community.run_for(SECOND);
    let block = Block {
        parent: community.ledger(0).tip(),
        body: BlockBody::Recover(Recovery::sign(
            community.ledger(0).tip(),
            vec![community.id(3)],
            community.id(3),
            &*community.bots[3].signer,
        )),
    };
    let recovery = CommittedBlock {
        block,
        certificate: None,
    };
    community.send(
        3,
        0,
        &MembershipMessage::Blocks(vec![recovery.encoded().into()]),
    );
    community.run_for(SECOND);
    assert_eq!(community.height(0), 0);
    community.link(0, 1);
    community.reach(2, SECOND);
}

#[test]
fn conflicting_ledger_yields_evidence_and_stops_nobody() {
    let mut community = Community::new(4, 1);
    for number in 0..3 {
        community.submit(0, admission(number));
        community.run_for(SECOND);
    }
    // Copies of three keys certify a second branch above height 6.
    let twins = [1, 2, 3].map(|bot| community.add_twin(bot));
    community.partition(&[0, 1, 2, 3], &twins);
    for twin in twins {
        community.restart(twin);
    }
    community.submit(1, admission(3));
    for (number, twin) in (4..).zip(twins) {
        community.submit(twin, admission(number));
        community.run_for(MINUTE);
    }
    let tip = community.ledger(0).tip();
    assert!(tip.height == 8 && community.height(twins[0]) == 12);

    community.heal();
    community.run_for(MINUTE);
    assert_eq!(community.ledger(0).tip(), tip);
    let heights: Vec<u64> = community
        .machine(0)
        .evidence()
        .map(Evidence::height)
        .collect();
    assert!(heights == [7; 2] || heights == [7; 3], "{heights:?}");
    assert!(!community.accused_by(0).contains(&community.id(0)));
    community.submit(2, admission(7));
    community.reach(10, 5 * SECOND);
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

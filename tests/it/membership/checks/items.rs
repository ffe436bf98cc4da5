//! Which gossip a bot accepts, stores and passes on (M-26, M-27, M-34 to M-38, M-46 and M-53).

use std::slice;

use interbot::BotId;
use interbot::internal::protocol::membership::consensus::ConsensusMessage;

use super::super::fixture::signer;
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

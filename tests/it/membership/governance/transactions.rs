//! The validity and effect of each kind of transaction (M-8 to M-16).

use interbot::UnixMillis;
use interbot::internal::protocol::membership::{
    Attestation, MembershipEvent, Operation, SignedOperation, StatusCause, Transaction,
};
use interbot::membership::Choice::{No, Yes};
use interbot::membership::InvalidTransaction::*;
use interbot::membership::MemberStatus::{Candidate, Learner, Voter};
use interbot::membership::{
    Change, Departure, InvalidBlock, MemberRole, ProposalId, ProposalOutcome,
};

use super::chain::{CUTOFF, Chain, admit, key, remove, set_role, signer, weak_key};

const CANDIDATE: usize = 5;
const LEARNER: usize = 6;
const OUTSIDER: usize = 7;

/// Returns a community with the voters 0 to 3, a candidate and a learner.
fn with_every_status() -> Chain {
    let mut chain = Chain::new(4);
    chain.decide(set_role(CANDIDATE, MemberRole::Voter));
    chain.decide(admit(LEARNER));
    chain
}

/// M-8
#[test]
fn stamp_counts_proposals_and_status_changes() {
    let mut chain = Chain::new(5);
    let id = chain.propose(1, admit(5));
    chain.vote(id, Yes, 0..4);
    assert_eq!([0, 1, 5].map(|bot| chain.stamp(bot)), [0, 1, 2]);
    // A rename sets no status.
    chain.decide(admit(5));
    assert_eq!([0, 5].map(|bot| chain.stamp(bot)), [3, 2]);
    // Neither does an exit.
    chain.commit(chain.departure(5, Departure::Exit));
    chain.resign(4);
    assert_eq!(chain.stamp(4), 4);
}

/// M-8
#[test]
fn operation_with_another_stamp_is_invalid() {
    let chain = with_every_status();
    for stamp in [chain.stamp(CANDIDATE) - 1, chain.stamp(CANDIDATE) + 1] {
        let operations = [
            Operation::Propose {
                stamp,
                change: admit(OUTSIDER),
                reason: String::new(),
            },
            Operation::Leave {
                stamp,
                departure: Departure::Exit,
            },
            Operation::Activate { stamp },
        ];
        for operation in operations {
            assert_eq!(
                chain.error(chain.sign(CANDIDATE, operation)),
                Some(Outdated)
            );
        }
    }
}

/// M-8
#[test]
fn exit_replayed_after_readmission_is_invalid() {
    let mut chain = Chain::new(4);
    let exit = chain.departure(3, Departure::Exit);
    chain.commit(exit.clone());
    chain.decide(set_role(3, MemberRole::Voter));
    assert_eq!(chain.error(exit), Some(Outdated));
}

/// M-9
#[test]
fn operation_by_outsider_or_former_member_is_invalid() {
    let mut chain = Chain::new(4);
    let id = chain.propose(3, admit(9));
    chain.decide(remove(3));
    for author in [3, 8] {
        let withdrawal = chain.sign(author, Operation::Withdraw { proposal: id });
        let ballot = chain.ballot(author, id, Yes, 1);
        for transaction in [
            chain.proposal(author, admit(9)),
            ballot,
            withdrawal,
            chain.departure(author, Departure::Exit),
            chain.activation(author),
        ] {
            assert_eq!(chain.error(transaction), Some(NotAMember));
        }
    }
}

/// M-9
#[test]
fn operation_signed_by_another_key_or_for_another_community_is_invalid() {
    let chain = Chain::new(4);
    let operation = Operation::Leave {
        stamp: 0,
        departure: Departure::Exit,
    };
    let forged =
        SignedOperation::sign(chain.state().branch(), key(1), operation.clone(), signer(0));
    assert_eq!(
        chain.error(Transaction::Signed(forged)),
        Some(InvalidSignature)
    );
    assert_eq!(
        chain.error(Chain::new(5).sign(1, operation.clone())),
        Some(InvalidSignature)
    );
    assert_eq!(chain.error(chain.sign(1, operation)), None);
}

/// M-9
#[test]
fn signature_from_before_a_recovery_is_invalid() {
    let mut chain = Chain::new(5);
    let old = chain.departure(1, Departure::Exit);
    // This recovery changes nothing but the branch id.
    chain.recover(&[0, 1, 2, 3, 4]);
    assert_eq!(chain.error(old), Some(InvalidSignature));
    assert_eq!(chain.error(chain.departure(1, Departure::Exit)), None);
}

/// M-10
#[test]
fn propose_assigns_the_next_number_and_casts_no_vote() {
    let mut chain = Chain::new(1);
    for number in 1..=2 {
        let operation = Operation::Propose {
            stamp: chain.stamp(0),
            change: admit(1),
            reason: "why".into(),
        };
        let signed = SignedOperation::sign(chain.state().branch(), key(0), operation, signer(0));
        let id = ProposalId {
            number,
            hash: signed.hash(chain.state().branch()),
        };
        let events = chain.commit(Transaction::Signed(signed));
        let proposal = chain.state().proposal(number).unwrap().clone();
        assert_eq!(
            (proposal.id, proposal.author, &proposal.change),
            (id, key(0), &admit(1))
        );
        assert_eq!((proposal.reason.as_str(), proposal.votes.len()), ("why", 0));
        assert_eq!(
            events,
            [
                MembershipEvent::Proposed(proposal.into()),
                MembershipEvent::Committed(chain.ledger.tip())
            ]
        );
    }
}

/// M-10 and M-11
#[test]
fn propose_and_vote_are_valid_only_for_voters() {
    let mut chain = with_every_status();
    let id = chain.propose(0, admit(OUTSIDER));
    for (bot, error) in [
        (1, None),
        (CANDIDATE, Some(NotAVoter)),
        (LEARNER, Some(NotAVoter)),
    ] {
        assert_eq!(chain.error(chain.proposal(bot, admit(OUTSIDER))), error);
        assert_eq!(chain.error(chain.ballot(bot, id, Yes, 1)), error);
    }
}

/// M-10, M-12 and M-16
#[test]
fn propose_with_four_proposals_waits_for_a_free_slot() {
    let mut chain = Chain::new(2);
    let ids = [2, 3, 4, 5].map(|bot| chain.propose(0, admit(bot)));
    let error = |chain: &Chain, author| chain.error(chain.proposal(author, admit(9)));
    assert_eq!(
        (error(&chain, 0), error(&chain, 1)),
        (Some(TooManyProposals), None)
    );
    chain.withdraw(0, ids[0]);
    assert_eq!(error(&chain, 0), Some(TooManyProposals));
    chain.end_period(ids[0]);
    chain.propose(0, admit(6));
    assert_eq!(error(&chain, 0), Some(TooManyProposals));
    chain.vote(ids[1], Yes, 0..2);
    assert_eq!(error(&chain, 0), None);
}

/// M-2, M-3 and M-10
#[test]
fn propose_with_invalid_key_or_text_is_invalid() {
    let chain = Chain::new(1);
    let error = |key, name: &str, reason: &str| {
        let change = Change::SetRole {
            key,
            role: MemberRole::Voter,
            name: name.into(),
        };
        chain.error(chain.sign(
            0,
            Operation::Propose {
                stamp: 0,
                change,
                reason: reason.into(),
            },
        ))
    };
    assert_eq!(error(weak_key(), "", ""), Some(InvalidKey));
    let removal = Change::Remove {
        key: weak_key(),
        cutoff: CUTOFF,
    };
    assert_eq!(chain.error(chain.proposal(0, removal)), Some(InvalidKey));

    // The limits count bytes, and this character has two.
    let (name, reason) = ("é".repeat(16), "é".repeat(128));
    assert_eq!(error(key(1), &name, &reason), None);
    assert_eq!(error(key(1), &(name + "x"), ""), Some(InvalidText));
    assert_eq!(error(key(1), "", &(reason + "x")), Some(InvalidText));
    assert_eq!(
        error(key(1), " ~\u{a0}\u{2027}\u{202f}\u{2065}\u{206a}", ""),
        None
    );
    for text in "\0\u{1f}\u{7f}\u{9f}\u{2028}\u{202e}\u{2066}\u{2069}"
        .chars()
        .map(String::from)
    {
        assert_eq!(error(key(1), &text, ""), Some(InvalidText), "{text:?}");
        assert_eq!(error(key(1), "", &text), Some(InvalidText), "{text:?}");
    }
}

/// M-11, M-12 and M-16
#[test]
fn transaction_with_wrong_proposal_number_or_hash_is_invalid() {
    let mut chain = Chain::new(4);
    let [first, second] = [8, 9].map(|bot| chain.propose(0, admit(bot)));
    for id in [
        ProposalId {
            hash: second.hash,
            ..first
        },
        ProposalId { number: 3, ..first },
    ] {
        let withdrawal = chain.sign(0, Operation::Withdraw { proposal: id });
        for transaction in [chain.ballot(1, id, Yes, 1), withdrawal, chain.attested(id)] {
            assert_eq!(chain.error(transaction), Some(ProposalNotOpen(id.number)));
        }
    }
}

/// M-11
#[test]
fn vote_with_higher_revision_replaces_the_recorded_one() {
    let mut chain = Chain::new(4);
    let id = chain.propose(0, admit(9));
    let errors = |chain: &Chain| {
        [0, 1, 2, 3, 4].map(|revision| chain.error(chain.ballot(1, id, No, revision)))
    };
    let count = |chain: &Chain| {
        let tally = chain
            .state()
            .tally(chain.state().proposal(id.number).unwrap());
        (tally.yes, tally.no)
    };
    let (replaced, too_many) = (Some(VoteReplaced), Some(TooManyRevisions));
    assert_eq!(errors(&chain), [replaced, None, None, None, too_many]);
    chain.commit(chain.ballot(1, id, Yes, 2));
    assert_eq!(count(&chain), (1, 0));
    assert_eq!(
        errors(&chain),
        [replaced, replaced, replaced, None, too_many]
    );
    chain.commit(chain.ballot(1, id, No, 3));
    assert_eq!(count(&chain), (0, 1));
    assert_eq!(
        errors(&chain),
        [replaced, replaced, replaced, replaced, too_many]
    );
}

/// M-12 and M-16
#[test]
fn withdrawn_proposal_with_enough_votes_never_passes() {
    let mut chain = Chain::new(4);
    let id = chain.propose(0, admit(9));
    chain.vote(id, Yes, 0..2);
    let withdrawal =
        |chain: &Chain, author| chain.sign(author, Operation::Withdraw { proposal: id });
    assert_eq!(chain.error(withdrawal(&chain, 1)), Some(NotTheAuthor));
    chain.withdraw(0, id);
    assert_eq!(chain.error(withdrawal(&chain, 0)), Some(ProposalNotOpen(1)));
    assert_eq!(
        chain.error(chain.ballot(2, id, Yes, 1)),
        Some(ProposalNotOpen(1))
    );
    assert_eq!(chain.state().proposal_slots().count(), 1);
    chain.end_period(id);
    assert_eq!(chain.state().proposal_slots().count(), 0);
    assert_eq!(
        (chain.outcome(id), chain.status(9)),
        (Some(ProposalOutcome::Withdrawn), None)
    );
}

/// M-12
#[test]
fn withdraw_by_author_without_a_vote_is_valid() {
    let mut chain = Chain::new(4);
    let id = chain.propose(3, admit(9));
    chain.resign(3);
    chain.withdraw(3, id);
    assert_eq!(chain.outcome(id), Some(ProposalOutcome::Withdrawn));
}

/// M-13
#[test]
fn resign_makes_any_other_member_a_learner() {
    let mut chain = with_every_status();
    for bot in [3, CANDIDATE] {
        chain.resign(bot);
        assert_eq!(chain.status(bot), Some(Learner));
    }
    assert_eq!(
        chain.error(chain.departure(LEARNER, Departure::Resign)),
        Some(WrongStatus)
    );
}

/// M-13
#[test]
fn exit_makes_a_former_member_without_a_cutoff() {
    for bot in [3, CANDIDATE, LEARNER] {
        let mut chain = with_every_status();
        let events = chain.commit(chain.departure(bot, Departure::Exit));
        let tip = chain.ledger.tip();
        let exit = MembershipEvent::MemberChanged {
            member: key(bot),
            status: None,
            cause: StatusCause::OwnRequest,
        };
        assert_eq!(events, [exit, MembershipEvent::Committed(tip)]);
        assert_eq!(
            (chain.status(bot), chain.former_members()),
            (None, vec![(bot, UnixMillis(u64::MAX), tip.height)])
        );
    }
}

/// M-7 and M-13
#[test]
fn leave_by_the_last_voter_is_invalid() {
    let chain = Chain::new(1);
    for departure in [Departure::Resign, Departure::Exit] {
        assert_eq!(chain.error(chain.departure(0, departure)), Some(LastVoter));
    }
}

/// M-14
#[test]
fn activate_is_valid_only_for_a_candidate() {
    let mut chain = with_every_status();
    for bot in [0, LEARNER] {
        assert_eq!(chain.error(chain.activation(bot)), Some(WrongStatus));
    }
    let latest = chain.propose(0, admit(OUTSIDER));
    assert_eq!(chain.status(CANDIDATE), Some(Candidate));
    chain.activate(CANDIDATE);
    let member = chain.member(CANDIDATE);
    assert_eq!(
        (member.status, member.voter_since),
        (Voter, latest.number + 1)
    );
}

/// M-15
#[test]
fn attested_transaction_needs_exactly_a_quorum() {
    let mut chain = Chain::new(7);
    let id = chain.propose(0, admit(9));
    for count in 0..=7 {
        let error = chain.error(chain.attested_by(7 - count..7, id));
        assert_eq!(
            error,
            (count != 5).then_some(InvalidSignature),
            "{count} signatures"
        );
    }
}

/// M-15
#[test]
fn attested_transaction_with_one_foreign_signature_is_invalid() {
    let mut chain = with_every_status();
    let [proposal, other] = [8, 9].map(|bot| chain.propose(0, admit(bot)));
    let message = |proposal| Attestation::signed_bytes(chain.state().branch(), proposal);
    let error = |index, bot, signed: Vec<u8>| {
        let mut signatures = super::chain::signatures(chain.state(), 0..2, &message(proposal));
        signatures.0.insert(index, signer(bot).sign(&signed));
        chain.error(Transaction::PeriodOver {
            proposal,
            signatures,
        })
    };
    let for_other_branch = Attestation::signed_bytes(chain.ledger.tip().id, proposal);
    assert_eq!(error(2, 2, message(proposal)), None);
    assert_eq!(error(2, 2, message(other)), Some(InvalidSignature));
    assert_eq!(error(2, 2, for_other_branch), Some(InvalidSignature));
    assert_eq!(error(2, 1, message(proposal)), Some(InvalidSignature));
    assert_eq!(
        error(4, CANDIDATE, message(proposal)),
        Some(InvalidSignature)
    );
}

/// M-15
#[test]
fn attested_transaction_refers_to_voters_after_the_preceding_one() {
    let mut chain = Chain::new(5);
    let id = chain.propose(0, admit(9));
    let resignation = chain.departure(0, Departure::Resign);
    let mut after = chain.clone();
    after.resign(0);
    let result = chain.try_block(vec![resignation.clone(), chain.attested(id)]);
    assert_eq!(
        result,
        Err(InvalidBlock::InvalidTransaction {
            index: 1,
            error: InvalidSignature
        })
    );
    assert!(
        chain
            .try_block(vec![resignation, after.attested(id)])
            .is_ok()
    );
}

/// M-16
#[test]
fn period_over_deletes_the_proposal() {
    let mut chain = Chain::new(4);
    let id = chain.propose(0, admit(9));
    chain.end_period(id);
    assert_eq!(chain.outcome(id), Some(ProposalOutcome::Rejected));
    assert_eq!(chain.error(chain.attested(id)), Some(ProposalNotOpen(1)));
    assert_eq!(
        chain.error(chain.ballot(1, id, Yes, 1)),
        Some(ProposalNotOpen(1))
    );
}

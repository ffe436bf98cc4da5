//! Blocks, certificates and recovery blocks (M-21 to M-23).

use interbot::internal::protocol::membership::consensus::{Statement, VoteKind};
use interbot::internal::protocol::membership::{
    Block, BlockBody, Certificate, CommittedBlock, Operation, governance,
};
use interbot::internal::wire::Codec;
use interbot::membership::Choice::Yes;
use interbot::membership::MemberStatus::{Learner, Voter};
use interbot::membership::{
    BlockId, Checkpoint, Departure, InvalidBlock, InvalidTransaction, MemberRole, ProposalOutcome,
};
use interbot::sim::InsecureCrypto;

use super::chain::{Chain, admit, key, remove, set_role, signatures};

/// M-21
#[test]
fn block_with_wrong_parent_height_or_id_is_invalid() {
    let chain = Chain::new(1);
    let tip = chain.ledger.tip();
    let execute = |parent| {
        let block = Block {
            parent,
            body: BlockBody::Transactions(vec![chain.proposal(0, admit(1))]),
        };
        governance::execute(chain.state(), &block, &InsecureCrypto)
            .map(|(state, _)| (state.tip(), block.id()))
    };
    assert_eq!(
        execute(Checkpoint { height: 1, ..tip }),
        Err(InvalidBlock::WrongParent)
    );
    assert_eq!(
        execute(Checkpoint {
            id: BlockId([0; 32]),
            ..tip
        }),
        Err(InvalidBlock::WrongParent)
    );
    let (next, id) = execute(tip).unwrap();
    assert_eq!(next, Checkpoint { height: 1, id });
}

/// M-21
#[test]
fn block_without_transactions_is_invalid() {
    assert_eq!(
        Chain::new(1).try_block(Vec::new()),
        Err(InvalidBlock::Empty)
    );
}

/// M-21
#[test]
fn block_above_8_192_bytes_is_invalid() {
    for (len, error) in [(8_192, None), (8_193, Some(InvalidBlock::TooLarge))] {
        let mut chain = Chain::new(30);
        let proposal = |author, reason_len| {
            chain.sign(
                author,
                Operation::Propose {
                    stamp: 0,
                    change: admit(99),
                    reason: "x".repeat(reason_len),
                },
            )
        };
        let mut transactions: Vec<_> = (0..30).map(|author| proposal(author, 125)).collect();
        let encoded_len = |transactions: &[_]| {
            Block {
                parent: chain.ledger.tip(),
                body: BlockBody::Transactions(transactions.to_vec()),
            }
            .encoded()
            .len()
        };
        transactions[0] = proposal(0, 125 + len - encoded_len(&transactions));
        assert_eq!(encoded_len(&transactions), len);
        assert_eq!(chain.try_block(transactions).err(), error);
    }
}

/// M-21
#[test]
fn block_with_one_invalid_transaction_changes_nothing() {
    let mut chain = Chain::new(4);
    let id = chain.propose(0, admit(9));
    let before = chain.state().clone();
    // The third vote decides, so the fourth comes too late.
    let mut votes: Vec<_> = (0..4)
        .map(|voter| chain.ballot(voter, id, Yes, 1))
        .collect();
    let error = InvalidTransaction::ProposalNotOpen(1);
    assert_eq!(
        chain.try_block(votes.clone()),
        Err(InvalidBlock::InvalidTransaction { index: 3, error })
    );
    assert_eq!((chain.state(), chain.outcome(id)), (&before, None));
    votes.pop();
    chain.try_block(votes).unwrap();
    assert_eq!(chain.outcome(id), Some(ProposalOutcome::Passed));
}

/// M-22
#[test]
fn certificate_needs_precommits_of_exactly_a_quorum() {
    let chain = Chain::new(4);
    let block = chain
        .certify(BlockBody::Transactions(vec![chain.proposal(0, admit(9))]))
        .block;
    let append = |certificate| {
        let committed = CommittedBlock {
            block: block.clone(),
            certificate,
        };
        chain
            .ledger
            .clone()
            .append(committed, &InsecureCrypto)
            .err()
    };
    let in_round_7 = |signers, statement: Statement, parent| {
        let signatures = signatures(chain.state(), signers, &statement.signed_bytes(parent));
        Some(Certificate {
            round: 7,
            signatures,
        })
    };
    let (id, parent) = (block.id(), block.parent.id);
    let precommit = || Statement::precommit(7, id);
    assert_eq!(append(in_round_7(1..4, precommit(), parent)), None);
    let invalid = [
        None,
        in_round_7(0..2, precommit(), parent),
        in_round_7(0..4, precommit(), parent),
        in_round_7(0..3, precommit(), id),
        in_round_7(0..3, Statement::precommit(6, id), parent),
        in_round_7(0..3, Statement::precommit(7, parent), parent),
        in_round_7(
            0..3,
            Statement::vote(VoteKind::Prevote, 7, Some(id)),
            parent,
        ),
        in_round_7(0..3, Statement::vote(VoteKind::Precommit, 7, None), parent),
    ];
    for (case, certificate) in invalid.into_iter().enumerate() {
        assert_eq!(
            append(certificate),
            Some(InvalidBlock::InvalidCertificate),
            "case {case}"
        );
    }
}

/// M-22
#[test]
fn certificate_by_the_voters_of_another_height_is_invalid() {
    let before = Chain::new(4);
    let mut after = before.clone();
    after.resign(0);
    let signed_by = |signers: &Chain, block: Block| {
        let message = Statement::precommit(0, block.id()).signed_bytes(block.parent.id);
        let signatures = signatures(
            signers.state(),
            super::chain::quorum(signers.state()),
            &message,
        );
        CommittedBlock {
            block,
            certificate: Some(Certificate {
                round: 0,
                signatures,
            }),
        }
    };
    for (chain, signers, leaving) in [(&before, &after, 0), (&after, &before, 1)] {
        let body = BlockBody::Transactions(vec![chain.departure(leaving, Departure::Resign)]);
        let block = Block {
            parent: chain.ledger.tip(),
            body,
        };
        let append = |signers| {
            chain
                .ledger
                .clone()
                .append(signed_by(signers, block.clone()), &InsecureCrypto)
                .err()
        };
        assert_eq!(
            (append(chain), append(signers)),
            (None, Some(InvalidBlock::InvalidCertificate))
        );
    }
}

/// M-23
#[test]
fn recovery_makes_the_listed_members_the_only_voters() {
    let mut chain = Chain::new(7);
    chain.decide(set_role(7, MemberRole::Voter));
    chain.decide(set_role(8, MemberRole::Voter));
    chain.decide(admit(9));
    chain.decide(admit(10));
    chain.decide(remove(6));
    chain.resign(5);
    let before = chain.clone();
    chain.recover(&[0, 4, 7, 9]);

    assert_eq!(chain.state().voters(), [0, 4, 7, 9].map(key));
    assert_eq!(
        [0, 4, 7, 9].map(|bot| (chain.member(bot).status, chain.member(bot).voter_since)),
        [1, 1, 6, 6].map(|since| (Voter, since))
    );
    assert_eq!(
        [1, 2, 3, 5, 8, 10].map(|bot| chain.status(bot)),
        [Some(Learner); 6]
    );
    // Only the members whose status changes get new stamps, in key order.
    assert_eq!(
        [0, 4, 5, 10].map(|bot| chain.stamp(bot)),
        [0, 4, 5, 10].map(|bot| before.stamp(bot))
    );
    assert_eq!(
        [1, 2, 3, 7, 8, 9].map(|bot| chain.stamp(bot) - before.stamp(5)),
        [1, 2, 3, 4, 5, 6]
    );
    assert_eq!(chain.former_members(), before.former_members());
    assert_eq!(chain.state().branch(), chain.ledger.tip().id);
}

/// M-23
#[test]
fn recovery_deletes_all_proposals_and_keeps_the_numbering() {
    let mut chain = Chain::new(4);
    let [open, void] = [8, 9].map(|bot| chain.propose(0, admit(bot)));
    chain.withdraw(0, void);
    chain.recover(&[0]);
    assert_eq!(chain.state().proposal_slots().count(), 0);
    assert_eq!(
        [open, void].map(|id| chain.outcome(id).unwrap()),
        [ProposalOutcome::Cancelled, ProposalOutcome::Withdrawn]
    );
    let branch = chain.state().branch();
    assert_eq!(chain.propose(0, admit(8)).number, 3);
    assert_eq!(chain.state().branch(), branch);
}

/// M-23
#[test]
fn recovery_with_an_invalid_list_is_rejected() {
    let mut chain = Chain::new(1);
    for bot in 1..=101 {
        chain.decide(admit(bot));
    }
    chain.decide(remove(101));
    let all: Vec<usize> = (0..=100).collect();
    for voters in [&[][..], &[1, 0], &[0, 0], &[0, 101], &[0, 102], &all] {
        assert_eq!(
            chain.try_recover(voters),
            Err(InvalidBlock::InvalidRecovery),
            "{voters:?}"
        );
    }
    chain.recover(&all[1..]);
    assert_eq!(chain.state().thresholds().voters, 100);
}

/// M-23
#[test]
fn recovery_block_from_a_peer_is_rejected_even_with_a_certificate() {
    let mut chain = Chain::new(4);
    let certified = chain.certify(chain.recovery(&[0]));
    let bare = CommittedBlock {
        certificate: None,
        ..certified.clone()
    };
    for committed in [bare, certified.clone()] {
        assert_eq!(
            chain.ledger.append(committed, &InsecureCrypto),
            Err(InvalidBlock::UntrustedRecovery)
        );
    }
    let result = chain
        .ledger
        .append_below_checkpoint(certified, &InsecureCrypto);
    assert_eq!(result, Err(InvalidBlock::InvalidCertificate));
    assert_eq!(chain.ledger.tip().height, 0);
}

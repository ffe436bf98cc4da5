//! Proofs of decisions (M-56).

use interbot::internal::protocol::membership::{BlockBody, CommittedBlock};
use interbot::internal::wire::Codec;
use interbot::membership::Choice::Yes;
use interbot::membership::{
    BlockId, Checkpoint, Decision, InvalidBlock, InvalidGenesis, InvalidProof, InvalidTransaction,
    Proof, ProposalOutcome,
};
use interbot::sim::InsecureCrypto;

use super::chain::{Chain, admit, key, remove};

fn blocks(chain: &Chain) -> Vec<CommittedBlock> {
    chain.ledger.blocks_after(0).cloned().collect()
}

/// Assembles a proof file from any `blocks` after the genesis of `chain`.
fn file(chain: &Chain, number: u64, blocks: &[CommittedBlock]) -> Vec<u8> {
    let mut file = b"interbot proof 2\0".to_vec();
    (number, blocks.len() as u64).encode(&mut file);
    chain.ledger.genesis().encode(&mut file);
    for block in blocks {
        block.encode(&mut file);
    }
    file
}

fn verify(
    chain: &Chain,
    file: &[u8],
    checkpoint: Option<Checkpoint>,
) -> Result<Decision, InvalidProof> {
    let proof = Proof::verify(
        file,
        chain.ledger.genesis().community(),
        checkpoint,
        &InsecureCrypto,
    )?;
    Ok(proof.decision().clone())
}

/// Returns a community of four founders that has removed one of them with proposal 1.
fn after_removal() -> Chain {
    let mut chain = Chain::new(4);
    chain.decide(remove(3));
    chain
}

#[test]
fn proof_of_each_outcome_verifies() {
    use ProposalOutcome::*;
    let mut chain = Chain::new(1);
    let [passed, _, rejected, withdrawn] = [1, 1, 2, 3].map(|bot| chain.propose(0, admit(bot)));
    chain.vote(passed, Yes, [0]);
    chain.end_period(rejected);
    chain.withdraw(0, withdrawn);
    chain.decide(remove(0));
    chain.propose(0, admit(4));
    chain.recover(&[1]);
    for (number, outcome) in (1..).zip([
        Passed,
        Superseded,
        Rejected,
        Withdrawn,
        Inapplicable,
        Cancelled,
    ]) {
        let proof = chain.ledger.proof(number).unwrap();
        assert_eq!(proof, file(&chain, number, &blocks(&chain)));
        let decision = verify(&chain, &proof, Some(chain.ledger.tip())).unwrap();
        assert_eq!(
            (decision.proposal.id.number, decision.outcome),
            (number, outcome)
        );
        assert_eq!(Some(&decision), chain.ledger.decision(number));
    }
}

#[test]
fn proof_of_an_open_or_unknown_proposal_is_rejected() {
    let mut chain = after_removal();
    chain.propose(0, admit(9));
    let blocks = blocks(&chain);
    for number in [0, 2, 3] {
        assert_eq!(chain.ledger.proof(number), None);
        assert_eq!(
            verify(&chain, &file(&chain, number, &blocks), None),
            Err(InvalidProof::NotDecided(number))
        );
    }
    // The fourth block has the deciding vote.
    assert_eq!(
        verify(&chain, &file(&chain, 1, &blocks[..3]), None),
        Err(InvalidProof::NotDecided(1))
    );
    assert!(verify(&chain, &file(&chain, 1, &blocks[..4]), None).is_ok());
}

#[test]
fn proof_for_another_community_is_rejected() {
    let proof = after_removal().ledger.proof(1).unwrap();
    assert_eq!(
        verify(&Chain::new(3), &proof, None),
        Err(InvalidProof::WrongCommunity)
    );
}

#[test]
fn proof_with_forged_founder_signature_is_rejected() {
    let chain = after_removal();
    let mut proof = chain.ledger.proof(1).unwrap();
    proof[file(&chain, 1, &[]).len() - 1] ^= 1;
    assert_eq!(
        verify(&chain, &proof, None),
        Err(InvalidGenesis::NotSignedBy(key(3)).into())
    );
}

#[test]
fn proof_with_missing_block_or_certificate_is_rejected() {
    let chain = after_removal();
    let (mut gap, mut uncertified) = (blocks(&chain), blocks(&chain));
    gap.remove(1);
    uncertified[1].certificate = None;
    for (blocks, error) in [
        (gap, InvalidBlock::WrongParent),
        (uncertified, InvalidBlock::InvalidCertificate),
    ] {
        // A checkpoint does not replace the certificates below it.
        for checkpoint in [None, Some(chain.ledger.tip())] {
            let result = verify(&chain, &file(&chain, 1, &blocks), checkpoint);
            assert_eq!(result, Err(InvalidProof::InvalidBlock { height: 2, error }));
        }
    }
}

#[test]
fn proof_with_certified_invalid_block_after_the_decision_is_rejected() {
    let chain = after_removal();
    let mut blocks = blocks(&chain);
    blocks.push(chain.certify(BlockBody::Transactions(vec![chain.proposal(3, admit(3))])));
    let error = InvalidBlock::InvalidTransaction {
        index: 0,
        error: InvalidTransaction::NotAMember,
    };
    assert_eq!(
        verify(&chain, &file(&chain, 1, &blocks), None),
        Err(InvalidProof::InvalidBlock { height: 5, error })
    );
}

#[test]
fn proof_with_recovery_needs_a_checkpoint_at_or_above_it() {
    let mut chain = after_removal();
    chain.recover(&[0]);
    chain.decide(remove(1));
    let proof = chain.ledger.proof(2).unwrap();
    let error = |height: Option<u64>| {
        verify(
            &chain,
            &proof,
            height.map(|height| chain.ledger.checkpoint_at(height).unwrap()),
        )
        .err()
    };
    let untrusted = Some(InvalidProof::InvalidBlock {
        height: 5,
        error: InvalidBlock::UntrustedRecovery,
    });
    assert_eq!(
        [None, Some(4), Some(5), Some(7)].map(error),
        [untrusted, untrusted, None, None]
    );
}

#[test]
fn proof_that_misses_the_checkpoint_is_rejected() {
    let mut honest = after_removal();
    honest.decide(admit(8));
    // A forger cannot hide its own recovery below the height of the checkpoint.
    let mut forged = Chain::new(4);
    forged.recover(&[3]);
    forged.decide(remove(0));
    let unknown_genesis = Checkpoint {
        height: 0,
        id: BlockId([0; 32]),
    };
    let cases = [
        (&forged, honest.ledger.checkpoint_at(2).unwrap()),
        (&forged, honest.ledger.tip()),
        (&honest, unknown_genesis),
    ];
    for (chain, checkpoint) in cases {
        let result = verify(&honest, &chain.ledger.proof(1).unwrap(), Some(checkpoint));
        assert_eq!(result, Err(InvalidProof::CheckpointMissing));
    }
}

#[test]
fn proof_truncated_or_extended_is_malformed() {
    let chain = after_removal();
    let mut proof = chain.ledger.proof(1).unwrap();
    let len = proof.len();
    proof.push(0);
    for cut in (0..len).step_by(7).chain([len - 1, len + 1]) {
        assert!(
            matches!(
                verify(&chain, &proof[..cut], None),
                Err(InvalidProof::Malformed(_))
            ),
            "{cut} bytes"
        );
    }
}

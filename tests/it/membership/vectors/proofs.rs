//! `membership-proofs.json`: proof files (M-56).

use interbot::CommunityId;
use interbot::crypto::RustCrypto;
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::membership::*;
use interbot_testkit::vectors::{changed, check, hex, with};
use serde_json::json;

use super::super::fixture::{Chain, remove, set_role};
use super::padded;

/// The offsets of the proposal number and of the block count in a proof.
const NUMBER: usize = 17;
const COUNT: usize = 25;

#[test]
fn membership_proofs_match_test_vectors() {
    let start = Chain::new(1, Rules::default());
    let (community, origin) = (start.ledger.genesis().community(), start.ledger.tip());
    // Returns the proof of proposal 1 after one block, which `build` fills.
    let proof_after = |build: fn(&mut Chain, ProposalId)| {
        let mut chain = start.clone();
        let proposal = chain.propose(0, set_role(1, MemberRole::Learner, "bob"));
        build(&mut chain, proposal);
        chain.commit();
        chain.ledger.proof(1).expect("a closed proposal")
    };
    let rejected = proof_after(Chain::end_period);
    let withdrawn =
        proof_after(|chain, proposal| chain.operate(0, Operation::Withdraw { proposal }));
    let superseded = proof_after(|chain, _| {
        chain.approve(&[0], remove(1, 0));
    });

    let mut chain = start.clone();
    chain.approve(&[0], remove(0, 0));
    chain.commit();
    let inapplicable = chain.ledger.proof(1).expect("a closed proposal");

    let mut chain = start.clone();
    chain.approve(&[0], set_role(1, MemberRole::Learner, "bob"));
    chain.propose(0, remove(1, 0));
    chain.commit();
    let (passed, first) = (
        chain.ledger.proof(1).expect("a closed proposal"),
        chain.ledger.tip(),
    );
    chain.append(chain.recovery(&[1]));
    let recovery = chain.ledger.tip();
    chain.leave(0, Departure::Exit);
    chain.commit();
    let (cancelled, last) = (
        chain.ledger.proof(2).expect("a closed proposal"),
        chain.ledger.tip(),
    );

    let (mut chain, mut next) = (start.clone(), Rules::default());
    next.protocol_version = 2;
    chain.approve(&[0], Change::Amend(next));
    chain.commit();
    let raised = chain.ledger.proof(1).expect("a closed proposal");
    let later_block = padded(&with(&raised, COUNT, &2_u64.to_be_bytes()));
    let later_genesis = [&raised[..COUNT + 8], &[0, 2, 0xff]].concat();

    let cases = [
        ("passed", Some("passed"), passed.clone(), community, None),
        (
            "inapplicable",
            Some("inapplicable"),
            inapplicable,
            community,
            None,
        ),
        ("rejected", Some("rejected"), rejected, community, None),
        ("withdrawn", Some("withdrawn"), withdrawn, community, None),
        (
            "superseded",
            Some("superseded"),
            superseded,
            community,
            None,
        ),
        (
            "the genesis as the checkpoint",
            Some("passed"),
            passed.clone(),
            community,
            Some(origin),
        ),
        (
            "a recovery at the checkpoint",
            Some("cancelled"),
            cancelled.clone(),
            community,
            Some(recovery),
        ),
        (
            "a recovery below the checkpoint",
            Some("cancelled"),
            cancelled.clone(),
            community,
            Some(last),
        ),
        (
            "a recovery above the checkpoint",
            None,
            cancelled.clone(),
            community,
            Some(first),
        ),
        (
            "a recovery without a checkpoint",
            None,
            cancelled.clone(),
            community,
            None,
        ),
        (
            "another block at the checkpoint's height",
            None,
            cancelled,
            community,
            Some(Checkpoint {
                id: first.id,
                ..last
            }),
        ),
        (
            "a checkpoint above the last block",
            None,
            passed.clone(),
            community,
            Some(last),
        ),
        (
            "another community",
            None,
            passed.clone(),
            CommunityId::from_name("test"),
            None,
        ),
        (
            "an open proposal",
            None,
            with(&passed, NUMBER, &2_u64.to_be_bytes()),
            community,
            None,
        ),
        (
            "a count of 2^64 - 1",
            None,
            with(&passed, COUNT, &[0xff; 8]),
            community,
            None,
        ),
        (
            "another label",
            None,
            changed(&passed, NUMBER - 2, b'1'),
            community,
            None,
        ),
        (
            "a last block that raises the version",
            Some("passed"),
            raised,
            community,
            None,
        ),
        ("a block of version 2", None, later_block, community, None),
        (
            "a genesis of version 2",
            None,
            later_genesis,
            community,
            None,
        ),
        ("a trailing byte", None, padded(&passed), community, None),
    ];
    let proofs = cases.map(|(name, outcome, file, community, checkpoint)| {
        let proof = Proof::verify(&file, community, checkpoint, &RustCrypto);
        let decision = proof.as_ref().ok().map(Proof::decision);
        assert_eq!(decision.map(|decision| decision.outcome.name()), outcome, "{name}");
        let mut vector = json!({
            "name": name,
            "community_id": hex(community.as_bytes()),
            "checkpoint": checkpoint.map(|checkpoint| hex(&checkpoint.encoded())),
            "proof": hex(&file),
            "result": decision.map(|decision| json!({ "number": decision.proposal.id.number, "outcome": outcome })),
        });
        if let Err(InvalidProof::UnsupportedVersion(version)) = proof {
            vector["needs_version"] = version.into();
        }
        vector
    });
    check("membership-proofs.json", &json!({ "proofs": proofs[..] }));
}

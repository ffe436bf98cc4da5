//! Consensus among running bots: starting a height, timeouts, relaying, locks and laggards (rules
//! M-24 to M-30).

use interbot::protocol::membership::{Choice, ProposalOutcome};

use super::harness::{Community, SECOND, Simulation, admission};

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

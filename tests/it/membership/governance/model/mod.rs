//! A randomised model of governance, mempool and observer, which shows that the specified design
//! has its properties and that each of its safeguards is needed.
//!
//! Consensus is abstract: a block needs q connected validators, an honest leader includes every
//! valid transaction that it holds, and a malicious leader includes what it likes. Signatures
//! cannot be forged, but the adversary keeps and replays everything that was ever signed.
//!
//! The switches for the weakened variants exist only here. With all of them off, the model's state
//! runs in lockstep with the library's `execute`. The model's mempool and observer are abstractions
//! that are not compared with the library's.

mod checker;
mod keys;
mod lockstep;
mod simulation;
mod state;
mod variant;

use std::collections::BTreeMap;
use std::panic;

use interbot::protocol::membership::{Choice, FaultModel, Rules};

use checker::Stop;
use keys::{Keys, Rng};
use lockstep::{DIVERGED, Lockstep};
use simulation::Simulation;
use state::{Body, Change, Id, Observation, Operation, State, Transaction};
use variant::{IN_BEHAVIOUR, IN_EXECUTION, Variant};

/// The number of consecutive seeds that cover every scenario with every number of founders.
const SEED_CYCLE: u64 = 80;

/// Simulates the specified design in lockstep, and returns how often each event occurred.
fn check_specified_design(seeds: u64) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    let mut cut_short = 0;
    for seed in 0..seeds {
        let mut simulation = Simulation::in_lockstep(Variant::Specified, seed);
        match simulation.run() {
            Ok(()) => {}
            Err(Stop::TooManyFaults) => cut_short += 1,
            Err(Stop::Violation(property)) => panic!("seed {seed} violates {property:?}"),
        }
        for (event, count) in simulation.history.counts {
            *counts.entry(event).or_default() += count;
        }
    }
    // The checks would be vacuous if most runs left the model, or an event never occurred.
    assert!(
        cut_short < seeds / 8,
        "{cut_short} runs had too many faults"
    );
    assert_eq!(counts.len(), 10, "{counts:?}");
    counts
}

#[test]
fn specified_design_in_lockstep_violates_no_property() {
    check_specified_design(2 * SEED_CYCLE);
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn specified_design_with_many_seeds_violates_no_property() {
    let counts = check_specified_design(150 * SEED_CYCLE);
    println!("model, {} seeds, {counts:?}", 150 * SEED_CYCLE);
}

/// After a change to the model, `weakened_variants_search_finds_counterexamples` prints new seeds.
#[test]
fn weakened_variants_each_violate_a_property() {
    for (variant, seed, property) in IN_EXECUTION.into_iter().chain(IN_BEHAVIOUR) {
        let violation = Err(Stop::Violation(property));
        assert_eq!(
            Simulation::new(variant, seed).run(),
            violation,
            "{variant:?}, seed {seed}"
        );
        let control = Simulation::new(Variant::Specified, seed).run();
        assert!(
            !matches!(control, Err(Stop::Violation(_))),
            "seed {seed}: {control:?}"
        );
    }
}

#[test]
#[ignore = "slow; run by .ci/long"]
fn weakened_variants_search_finds_counterexamples() {
    let mut survivors = Vec::new();
    for (variant, ..) in IN_EXECUTION.into_iter().chain(IN_BEHAVIOUR) {
        let found =
            (0..250 * SEED_CYCLE).find_map(|seed| match Simulation::new(variant, seed).run() {
                Err(Stop::Violation(property)) => Some((seed, property)),
                Ok(()) | Err(Stop::TooManyFaults) => None,
            });
        match found {
            Some((seed, property)) => {
                println!("(Variant::{variant:?}, {seed}, Property::{property:?}),")
            }
            None => survivors.push(variant),
        }
    }
    assert_eq!(survivors, []);
}

/// The comparison is symmetric, so it would detect the same faults in the library.
#[test]
fn lockstep_with_weakened_execution_diverges() {
    for (variant, seed, _) in IN_EXECUTION {
        let result = panic::catch_unwind(|| Simulation::in_lockstep(variant, seed).run());
        let payload = result.expect_err(&format!("{variant:?} went unnoticed"));
        let message = payload
            .downcast_ref::<String>()
            .expect("the panic has a message");
        assert!(message.contains(DIVERGED), "{variant:?}: {message}");
    }
}

fn random_rules(rng: &mut Rng) -> Rules {
    let mut rules = Rules::default();
    rules.fault_model = rng.pick(&[FaultModel::Byzantine, FaultModel::Crash]);
    rules.early_threshold = rng.pick(&[None, Some(51), Some(66), Some(75), Some(100)]);
    rules.min_yes = rng.pick(&[None, Some(1), Some(1), Some(3), Some(u16::MAX)]);
    rules.min_available = rng.pick(&[1, 1, 3, 5, 100]);
    rules.remove_non_voters = rng.chance(0.3);
    rules
}

/// Returns a transaction among the first `keys` keys. Each of its fields is occasionally wrong.
fn random_transaction(rng: &mut Rng, state: &State, keys: usize) -> Transaction {
    let (author, subject) = (rng.below(keys), rng.below(keys));
    let stamp = state.stamp(author) ^ u64::from(rng.chance(0.05));
    let mut proposals = state.proposals.values();
    let proposal = proposals.nth(rng.below(state.proposals.len().min(3)));
    let mut id = proposal.map_or(Id { number: 0, hash: 0 }, |proposal| proposal.id);
    if rng.chance(0.05) {
        id.hash = u64::MAX;
    }
    let signers = state.members.filter(|_| rng.chance(0.9));
    let changes = [
        Change::MakeVoter(subject),
        Change::MakeVoter(subject),
        Change::MakeLearner(subject),
        Change::Remove(subject),
        Change::Amend(random_rules(rng)),
    ];
    let choice = rng.pick(&[Choice::Yes, Choice::Yes, Choice::Yes, Choice::No]);
    let body = match rng.below(100) {
        0..10 => Body::Signed(author, Operation::Propose(stamp, rng.pick(&changes))),
        10..75 => Body::Signed(author, Operation::Vote(id, choice, rng.below(5) as u8)),
        75..79 => Body::Signed(author, Operation::Withdraw(id)),
        79 => Body::Signed(author, Operation::Resign(stamp)),
        80 => Body::Signed(author, Operation::Exit(stamp)),
        81..89 => Body::Signed(author, Operation::Activate(stamp)),
        89..95 => Body::Attested(signers, Observation::PeriodOver(id)),
        _ => Body::Attested(signers, Observation::Absent(author, stamp)),
    };
    let branch = state.branch.saturating_sub(usize::from(rng.chance(0.05)));
    Transaction { branch, body }
}

/// Covers the combinations of rules that the simulated owners never choose.
#[test]
fn lockstep_with_arbitrary_rules_and_transactions_agrees() {
    let mut decisions = 0;
    for seed in 0..60 {
        let mut rng = Rng(seed);
        let (founders, rules) = (seed as usize % 10 + 1, random_rules(&mut rng));
        let mut state = State::new(Variant::Specified, founders, rules);
        state.lockstep = Some(Lockstep::new(seed, founders, rules));
        for position in 1..400 {
            let transaction = random_transaction(&mut rng, &state, founders + 2);
            if state.is_valid(&transaction) {
                decisions += usize::from(state.execute(&transaction, position));
            }
            let voters: Keys = state.members.filter(|_| rng.chance(0.8));
            if rng.chance(0.005) && !voters.is_empty() {
                state.recover(voters);
            }
        }
    }
    assert!(decisions > 100, "only {decisions} proposals passed");
}

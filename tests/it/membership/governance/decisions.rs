//! The tally, and the effect of a decision (M-7 and M-18 to M-20).

use interbot::internal::protocol::membership::{
    MAX_MEMBERS, Operation, SignedOperation, Transaction,
};
use interbot::membership::Choice::{No, Yes};
use interbot::membership::MemberStatus::{Candidate, Learner, Voter};
use interbot::membership::ProposalOutcome::{Inapplicable, Passed, Rejected, Superseded};
use interbot::membership::{Change, Departure, MemberRole, ProposalId, Rules};
use interbot::{Identity, UnixMillis};

use super::chain::{CUTOFF, Chain, admit, key, remove, rules_with, set_role, signer};

fn promote(bot: usize) -> Change {
    set_role(bot, MemberRole::Voter)
}

/// M-18.1
#[test]
fn proposal_passes_at_the_vote_that_reaches_the_early_threshold() {
    // The voters, X, and the deciding vote.
    for (voters, percent, needed) in [
        (1, 66, 1),
        (2, 51, 2),
        (3, 66, 2),
        (3, 67, 3),
        (4, 75, 3),
        (4, 76, 4),
        (7, 66, 5),
        (5, 100, 5),
    ] {
        let mut chain = Chain::with_rules(
            voters,
            rules_with(|rules| rules.early_threshold = Some(percent)),
        );
        let id = chain.propose(0, admit(9));
        chain.vote(id, Yes, 1..needed);
        assert_eq!(chain.outcome(id), None, "{voters} voters, {percent} %");
        chain.vote(id, Yes, [0]);
        assert_eq!(
            chain.outcome(id),
            Some(Passed),
            "{voters} voters, {percent} %"
        );
        assert_eq!(chain.state().proposal_slots().count(), 0);
    }
}

/// M-18
#[test]
fn unanimous_proposal_without_early_threshold_stays_open() {
    for (choice, outcome) in [(Yes, Passed), (No, Rejected)] {
        let mut chain = Chain::with_rules(3, Rules::simple_majority());
        let id = chain.propose(0, admit(9));
        chain.vote(id, choice, 0..3);
        assert_eq!(chain.outcome(id), None);
        chain.end_period(id);
        assert_eq!(chain.outcome(id), Some(outcome));
    }
}

/// M-18.2
#[test]
fn period_over_passes_a_majority_that_reaches_the_minimum() {
    let (default, fixed) = (Rules::default(), Rules::fixed_threshold(75, 1));
    let needs_four = rules_with(|rules| (rules.early_threshold, rules.min_yes) = (None, Some(4)));
    // The rules, voters, yes votes and no votes.
    let table = [
        (default, 1, 0, 0, Rejected),
        (default, 3, 1, 0, Rejected),
        (default, 5, 2, 0, Passed),
        (default, 5, 2, 1, Passed),
        (default, 5, 2, 2, Rejected),
        (default, 7, 2, 0, Rejected),
        (default, 7, 3, 0, Passed),
        (default, 7, 3, 4, Rejected),
        (default, 7, 4, 3, Passed),
        (needs_four, 5, 3, 0, Rejected),
        (needs_four, 5, 4, 1, Passed),
        (needs_four, 3, 3, 0, Passed),
        (fixed, 7, 5, 0, Rejected),
        (Rules::simple_majority(), 7, 1, 0, Passed),
    ];
    for (rules, voters, yes, no, outcome) in table {
        let mut chain = Chain::with_rules(voters, rules);
        let id = chain.propose(0, admit(9));
        chain.vote(id, Yes, 0..yes);
        chain.vote(id, No, yes..yes + no);
        chain.end_period(id);
        let decision = chain.ledger.decision(id.number).unwrap();
        assert_eq!(
            (decision.outcome, decision.tally.yes, decision.tally.no),
            (outcome, yes, no),
            "{voters} voters"
        );
        assert_eq!(chain.status(9).is_some(), outcome == Passed);
    }
}

/// M-18
#[test]
fn early_threshold_reached_by_a_departure_applies_at_the_next_tally() {
    let mut chain = Chain::with_rules(5, Rules::fixed_threshold(75, 1));
    let id = chain.propose(0, admit(9));
    chain.vote(id, Yes, 0..3);
    chain.resign(4);
    assert_eq!(chain.outcome(id), None);
    let mut ended = chain.clone();
    ended.end_period(id);
    chain.vote(id, No, [3]);
    assert_eq!([chain.outcome(id), ended.outcome(id)], [Some(Passed); 2]);
}

/// M-18
#[test]
fn tally_counts_exactly_the_current_voters() {
    let mut chain = Chain::new(7);
    let id = chain.propose(0, remove(1));
    chain.vote(id, Yes, [4, 5, 6]);
    chain.vote(id, No, [1]);
    chain.resign(5);
    chain.decide(remove(6));
    chain.decide(promote(7));
    chain.activate(7);
    chain.vote(id, Yes, [7]);
    chain.end_period(id);
    let decision = chain.ledger.decision(id.number).unwrap();
    assert!(decision.proposal.votes.keys().eq(&[1, 4, 7].map(key)));
    assert_eq!(
        (decision.outcome, decision.tally.yes, decision.tally.no),
        (Passed, 2, 1)
    );
}

/// M-18
#[test]
fn vote_of_a_reinstated_voter_counts_again() {
    let mut chain = Chain::new(5);
    let id = chain.propose(0, admit(9));
    chain.vote(id, Yes, [0, 4]);
    chain.resign(4);
    chain.decide(promote(4));
    chain.activate(4);
    chain.end_period(id);
    assert_eq!(chain.outcome(id), Some(Passed));
}

/// M-19
#[test]
fn decision_voids_only_the_proposals_about_its_key() {
    let mut chain = Chain::new(4);
    let amendment = Change::Amend(Rules::simple_majority());
    let ids = [promote(8), remove(8), admit(9), amendment].map(|change| chain.propose(1, change));
    let rejected = chain.propose(2, admit(8));
    chain.end_period(rejected);
    assert_eq!(ids.map(|id| chain.outcome(id)), [None; 4]);
    chain.vote(ids[1], Yes, 0..2);
    chain.decide(admit(8));
    assert_eq!(
        ids.map(|id| chain.outcome(id)),
        [Some(Superseded), Some(Superseded), None, None]
    );
    chain.end_period(ids[1]);
    assert_eq!(chain.status(8), Some(Learner));
}

/// M-19
#[test]
fn rename_changes_only_the_name() {
    let mut base = Chain::new(4);
    base.decide(promote(4));
    base.decide(admit(5));
    base.decide(set_role(6, MemberRole::Reader));
    for bot in 3..=6 {
        let mut chain = base.clone();
        let removal = chain.propose(1, remove(bot));
        let mut expected = chain.member(bot).clone();
        expected.name = "new".into();
        let rename = Change::SetRole {
            key: key(bot),
            role: expected.status.role(),
            name: expected.name.clone(),
        };
        assert_eq!(chain.decide(rename), Passed);
        assert_eq!(
            (chain.member(bot), chain.outcome(removal)),
            (&expected, None)
        );
    }
}

/// M-13 and M-20
#[test]
fn loss_of_a_role_without_a_decision_voids_each_set_role_for_the_member() {
    let losses: [fn(&mut Chain); 3] = [
        |chain| chain.resign(3),
        |chain| drop(chain.commit(chain.departure(3, Departure::Exit))),
        |chain| {
            let ignored = chain.propose(1, admit(9));
            chain.vote(ignored, No, 0..3);
            chain.end_period(ignored);
        },
    ];
    for lose_role in losses {
        let mut chain = Chain::with_rules(4, Rules::simple_majority());
        let ids =
            [promote(3), admit(3), remove(3), admit(2)].map(|change| chain.propose(0, change));
        lose_role(&mut chain);
        assert_eq!(
            ids.map(|id| chain.outcome(id)),
            [Some(Superseded), Some(Superseded), None, None]
        );
    }
}

/// M-19.1
#[test]
fn amendment_replaces_the_rules_and_voids_all_proposals() {
    let mut chain = Chain::new(7);
    let ids = [admit(9), Change::Amend(Rules::fixed_threshold(51, 1))]
        .map(|change| chain.propose(1, change));
    assert_eq!(
        chain.decide(Change::Amend(Rules::simple_majority())),
        Passed
    );
    assert_eq!(ids.map(|id| chain.outcome(id)), [Some(Superseded); 2]);
    assert_eq!(
        (*chain.state().rules(), chain.state().thresholds().quorum),
        (Rules::simple_majority(), 4)
    );
}

/// M-19.2
#[test]
fn removal_records_or_replaces_the_cutoff() {
    let mut chain = Chain::new(4);
    chain.decide(remove(3));
    let height = chain.ledger.tip().height;
    assert_eq!(
        (chain.status(3), chain.former_members()),
        (None, vec![(3, CUTOFF, height)])
    );
    chain.decide(Change::Remove {
        key: key(3),
        cutoff: UnixMillis(0),
    });
    assert_eq!(chain.former_members(), [(3, UnixMillis(0), height)]);
    // A key that has never been a member gets no record.
    assert_eq!(chain.decide(remove(9)), Passed);
    assert_eq!(chain.former_members(), [(3, UnixMillis(0), height)]);
}

/// M-13 and M-19.2
#[test]
fn exit_during_a_removal_does_not_escape_its_cutoff() {
    let mut chain = Chain::new(4);
    let id = chain.propose(0, remove(3));
    chain.commit(chain.departure(3, Departure::Exit));
    let height = chain.ledger.tip().height;
    chain.vote(id, Yes, 0..2);
    assert_eq!(chain.former_members(), [(3, CUTOFF, height)]);
}

/// M-19.3
#[test]
fn set_role_sets_the_status_for_every_previous_one() {
    let mut base = Chain::new(5);
    base.decide(promote(6));
    base.decide(admit(7));
    base.decide(remove(4));
    // A voter, a former member,  a candidate, a learner and an outsider.
    for (bot, promoted) in [
        (3, Voter),
        (4, Candidate),
        (6, Candidate),
        (7, Candidate),
        (8, Candidate),
    ] {
        for (role, status) in [
            (MemberRole::Voter, promoted),
            (MemberRole::Learner, Learner),
        ] {
            let mut chain = base.clone();
            assert_eq!(chain.decide(set_role(bot, role)), Passed);
            assert_eq!(chain.status(bot), Some(status), "bot {bot}");
            assert_eq!(
                chain.stamp(bot) == base.stamp(bot),
                base.status(bot) == Some(status),
                "bot {bot}"
            );
            assert_eq!(chain.former_members().is_empty(), bot == 4);
        }
    }
}

/// M-19.3
#[test]
fn set_role_with_empty_name_keeps_the_name() {
    let mut chain = Chain::new(2);
    chain.decide(Change::SetRole {
        key: key(1),
        role: MemberRole::Voter,
        name: "bob".into(),
    });
    assert_eq!(chain.member(1).name, "bob");
    chain.decide(admit(1));
    assert_eq!(chain.member(1).name, "bob");
}

/// M-19.3
#[test]
fn admitted_voter_raises_the_quorum_only_after_activation() {
    let mut chain = Chain::new(1);
    let before = chain.state().thresholds();
    chain.decide(promote(1));
    assert_eq!(chain.state().thresholds(), before);
    chain.activate(1);
    assert_eq!(chain.state().thresholds().quorum, 2);
}

/// M-7 and M-19
#[test]
fn decision_against_the_last_voter_only_voids_other_proposals() {
    for change in [remove(0), admit(0)] {
        let mut chain = Chain::new(1);
        let other = chain.propose(0, promote(0));
        assert_eq!(chain.decide(change), Inapplicable);
        assert_eq!(
            (chain.status(0), chain.outcome(other)),
            (Some(Voter), Some(Superseded))
        );
    }
}

/// M-7
#[test]
fn promotion_beyond_100_voters_and_candidates_has_no_effect() {
    let mut chain = Chain::new(1);
    for bot in 1..100 {
        assert_eq!(chain.decide(promote(bot)), Passed);
    }
    assert_eq!(
        (chain.decide(promote(100)), chain.status(100)),
        (Inapplicable, None)
    );
    assert_eq!(chain.decide(promote(99)), Passed);
    assert_eq!(chain.decide(admit(100)), Passed);
    assert_eq!(
        (chain.decide(promote(100)), chain.status(100)),
        (Inapplicable, Some(Learner))
    );
    chain.resign(99);
    assert_eq!(chain.decide(promote(100)), Passed);
}

/// M-7
#[test]
fn admission_beyond_10_000_members_has_no_effect() {
    let mut chain = Chain::new(1);
    chain.decide(admit(1));
    let numbers: Vec<u64> = (2..MAX_MEMBERS as u64).collect();
    for batch in numbers.chunks(25) {
        let mut transactions = Vec::new();
        for &number in batch {
            let mut seed = [0xff; 32];
            seed[..8].copy_from_slice(&number.to_be_bytes());
            let change = Change::SetRole {
                key: Identity::from_seed(seed).id(),
                role: MemberRole::Learner,
                name: String::new(),
            };
            // Each admission uses two stamps: the author's, and then the new member's.
            let operation = Operation::Propose {
                stamp: 2 * number - 3,
                change,
                reason: String::new(),
            };
            let signed =
                SignedOperation::sign(chain.state().branch(), key(0), operation, signer(0));
            let id = ProposalId {
                number,
                hash: signed.hash(chain.state().branch()),
            };
            transactions.extend([Transaction::Signed(signed), chain.ballot(0, id, Yes, 1)]);
        }
        chain.try_block(transactions).unwrap();
    }
    assert_eq!(chain.state().members().len(), 10_000);
    assert_eq!(
        (chain.decide(admit(2)), chain.status(2)),
        (Inapplicable, None)
    );
    assert_eq!(chain.decide(promote(1)), Passed);
    chain.decide(remove(1));
    assert_eq!(chain.decide(admit(2)), Passed);
}

/// M-19
#[test]
fn member_that_leaves_before_its_demotion_passes_gets_the_cutoff() {
    let mut chain = Chain::with_rules(4, Rules::default());
    let (key, cutoff) = (key(3), CUTOFF);
    let id = chain.propose(0, Change::Restrict { key, cutoff });
    chain.commit(chain.departure(3, Departure::Exit));
    let height = chain.ledger.tip().height;
    chain.vote(id, Yes, 0..2);
    assert_eq!(chain.outcome(id), Some(Passed));
    assert_eq!(chain.former_members(), [(3, CUTOFF, height)]);
}

/// M-20
#[test]
fn non_voter_that_the_decision_makes_a_reader_keeps_its_cutoff() {
    let mut chain = Chain::with_rules(4, Rules::simple_majority());
    let (key, cutoff) = (key(3), CUTOFF);
    let id = chain.propose(0, Change::Restrict { key, cutoff });
    chain.vote(id, Yes, 0..2);
    chain.vote(id, No, 2..3);
    chain.end_period(id);
    assert_eq!(chain.outcome(id), Some(Passed));
    assert_eq!(
        chain.former_members(),
        [(3, CUTOFF, chain.ledger.tip().height)]
    );
}

/// M-20
#[test]
fn non_voters_are_removed_whatever_the_outcome() {
    for (choice, outcome) in [(Yes, Passed), (No, Rejected)] {
        let mut chain = Chain::with_rules(5, Rules::simple_majority());
        chain.resign(3);
        let id = chain.propose(2, admit(9));
        chain.vote(id, choice, 0..2);
        chain.end_period(id);
        let (cutoff, height) = (UnixMillis(u64::MAX), chain.ledger.tip().height);
        assert_eq!(chain.outcome(id), Some(outcome));
        assert_eq!(
            chain.former_members(),
            [(2, cutoff, height), (4, cutoff, height)]
        );
    }
}

/// M-20
#[test]
fn non_voter_activated_after_the_opening_stays() {
    let mut chain = Chain::with_rules(1, Rules::simple_majority());
    for bot in 1..=3 {
        chain.decide(promote(bot));
    }
    chain.activate(1);
    let id = chain.propose(0, admit(9));
    chain.activate(2);
    chain.vote(id, No, [0]);
    chain.end_period(id);
    assert_eq!(
        [1, 2, 3].map(|bot| chain.status(bot)),
        [None, Some(Voter), Some(Candidate)]
    );
}

/// M-20
#[test]
fn non_voters_stay_after_a_void_or_early_decision() {
    let mut chain = Chain::with_rules(4, rules_with(|rules| rules.remove_non_voters = true));
    let id = chain.propose(0, admit(8));
    chain.vote(id, Yes, [0]);
    chain.withdraw(0, id);
    chain.end_period(id);
    assert_eq!(chain.decide(admit(9)), Passed);
    assert_eq!(chain.state().thresholds().voters, 4);
}

/// M-20
#[test]
fn non_voter_removal_follows_the_rules_before_an_amendment() {
    let (lenient, strict) = (
        Rules::default(),
        rules_with(|rules| rules.remove_non_voters = true),
    );
    for (old, new, voters) in [(lenient, strict, 4), (strict, lenient, 2)] {
        let mut chain = Chain::with_rules(4, old);
        let id = chain.propose(0, Change::Amend(new));
        chain.vote(id, Yes, 0..2);
        chain.end_period(id);
        assert_eq!(
            (*chain.state().rules(), chain.state().thresholds().voters),
            (new, voters)
        );
    }
}

/// M-20
#[test]
fn non_voter_that_is_the_subject_is_removed_after_the_decision() {
    for (change, cutoff) in [(remove(2), CUTOFF), (admit(2), UnixMillis(u64::MAX))] {
        let mut chain = Chain::with_rules(3, Rules::simple_majority());
        let id = chain.propose(0, change);
        chain.vote(id, Yes, 0..2);
        chain.end_period(id);
        assert_eq!(
            chain.former_members(),
            [(2, cutoff, chain.ledger.tip().height)]
        );
    }
}

/// M-7 and M-20
#[test]
fn non_voters_that_are_the_last_voters_stay() {
    let mut chain = Chain::with_rules(3, Rules::simple_majority());
    let id = chain.propose(0, admit(2));
    chain.vote(id, Yes, [2]);
    chain.end_period(id);
    assert_eq!(
        (chain.outcome(id), chain.former_members()),
        (Some(Passed), vec![])
    );
}

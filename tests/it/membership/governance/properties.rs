//! The properties of section 15 that concern execution, on arbitrary histories.

use std::collections::{BTreeMap, BTreeSet};

use interbot::BotId;
use interbot::internal::protocol::membership::{MembershipEvent, Operation, Transaction};
use interbot::membership::{
    Change, Choice, Departure, FaultModel, MemberRole, MemberStatus, MembershipState, Proof,
    ProposalId, ProposalOutcome, ProposalRecord, Rules,
};
use interbot::sim::InsecureCrypto;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::chain::{Chain, admit, index, key, remove, rules_with, set_role};

/// The number of bots in a history, members or not.
const BOT_COUNT: usize = 12;

/// One step of a history. Each [`Index`] selects among the members or proposals of that moment.
#[derive(Clone, Debug)]
enum Step {
    Propose(Index, Change),
    /// Each bot that has a choice votes on the proposal.
    Votes(Index, Vec<Option<Choice>>),
    Withdraw(Index),
    Leave(Index, Departure),
    Activate,
    PeriodOver(Index),
    /// The members that are marked become the voters.
    Recover(Vec<bool>),
}

fn any_rules() -> impl Strategy<Value = Rules> + Clone {
    let fault_model = select(vec![FaultModel::Byzantine, FaultModel::Crash]);
    let thresholds = (
        prop::option::of(51..=100u8),
        prop::option::of(1..6u16),
        1..6u16,
    );
    (fault_model, thresholds, prop::bool::weighted(0.3)).prop_map(
        |(fault_model, thresholds, removes)| {
            rules_with(|rules| {
                (rules.fault_model, rules.remove_non_voters) = (fault_model, removes);
                (rules.early_threshold, rules.min_yes, rules.min_available) = thresholds;
            })
        },
    )
}

/// Returns rules that have the default fault model and minimum, for which section 15 holds.
fn byzantine_rules() -> impl Strategy<Value = Rules> + Clone {
    prop::option::of(51..=100u8)
        .prop_map(|percent| rules_with(|rules| rules.early_threshold = percent))
}

/// A community's founding and all that is attempted afterwards.
#[derive(Clone, Debug)]
struct History {
    founders: usize,
    rules: Rules,
    steps: Vec<Step>,
}

fn history(
    rules: impl Strategy<Value = Rules> + Clone + 'static,
) -> impl Strategy<Value = History> {
    let change = prop_oneof![
        4 => (0..BOT_COUNT).prop_map(|bot| set_role(bot, MemberRole::Voter)),
        2 => (0..BOT_COUNT).prop_map(admit),
        2 => (0..BOT_COUNT).prop_map(remove),
        1 => rules.clone().prop_map(Change::Amend),
    ];
    let choice = select(vec![
        Some(Choice::Yes),
        Some(Choice::Yes),
        Some(Choice::Yes),
        Some(Choice::No),
        None,
        None,
    ]);
    let departure = select(vec![Departure::Resign, Departure::Exit]);
    let step = prop_oneof![
        12 => (any::<Index>(), change).prop_map(|(author, change)| Step::Propose(author, change)),
        12 => (any::<Index>(), prop::collection::vec(choice, BOT_COUNT)).prop_map(|(proposal, choices)| Step::Votes(proposal, choices)),
        2 => any::<Index>().prop_map(Step::Withdraw),
        3 => (any::<Index>(), departure).prop_map(|(author, departure)| Step::Leave(author, departure)),
        3 => Just(Step::Activate),
        6 => any::<Index>().prop_map(Step::PeriodOver),
        1 => prop::collection::vec(prop::bool::weighted(0.7), BOT_COUNT).prop_map(Step::Recover),
    ];
    (1..=10usize, rules, prop::collection::vec(step, 0..50)).prop_map(|(founders, rules, steps)| {
        History {
            founders,
            rules,
            steps,
        }
    })
}

/// One executed block, with one transaction or a recovery.
struct Transition<'a> {
    before: &'a MembershipState,
    /// `None` for a recovery.
    transaction: Option<&'a Transaction>,
    events: &'a [MembershipEvent],
    after: &'a Chain,
}

impl Transition<'_> {
    /// Returns the proposal that the block has passed, with or without effect.
    fn passed(&self) -> Option<&ProposalRecord> {
        self.events.iter().find_map(|event| match event {
            MembershipEvent::Decided(decision)
                if matches!(
                    decision.outcome,
                    ProposalOutcome::Passed | ProposalOutcome::Inapplicable
                ) =>
            {
                Some(&decision.proposal)
            }
            _ => None,
        })
    }

    fn operation(&self) -> Option<(BotId, &Operation)> {
        match self.transaction? {
            Transaction::Signed(signed) => Some((signed.author, &signed.operation)),
            Transaction::PeriodOver { .. } => None,
        }
    }
}

impl Step {
    /// Returns the transactions that this step attempts at the tip of `chain`.
    fn transactions(&self, chain: &Chain) -> Vec<Transaction> {
        let members: Vec<usize> = chain
            .state()
            .members()
            .map(|(key, _)| index(&key))
            .collect();
        let proposals: Vec<&ProposalRecord> = chain.state().proposal_slots().collect();
        match self {
            Self::Propose(author, change) => {
                vec![chain.proposal(*author.get(&members), change.clone())]
            }
            Self::Leave(author, departure) => {
                vec![chain.departure(*author.get(&members), *departure)]
            }
            Self::Activate => members.iter().map(|bot| chain.activation(*bot)).collect(),
            Self::Votes(proposal, choices) if !proposals.is_empty() => {
                let proposal = proposal.get(&proposals);
                let votes = choices.iter().enumerate().filter_map(|(bot, choice)| {
                    Some(chain.ballot(bot, proposal.id, (*choice)?, next_revision(proposal, bot)))
                });
                votes.collect()
            }
            Self::Withdraw(proposal) if !proposals.is_empty() => {
                let proposal = proposal.get(&proposals);
                vec![chain.sign(
                    index(&proposal.author),
                    Operation::Withdraw {
                        proposal: proposal.id,
                    },
                )]
            }
            Self::PeriodOver(proposal) if !proposals.is_empty() => {
                vec![chain.attested(proposal.get(&proposals).id)]
            }
            _ => Vec::new(),
        }
    }
}

impl History {
    /// Commits everything that is valid, calls `check` after each block, and returns the result.
    fn run(&self, mut check: impl FnMut(Transition<'_>)) -> Chain {
        let mut chain = Chain::with_rules(self.founders, self.rules);
        for step in &self.steps {
            if let Step::Recover(is_listed) = step {
                let before = chain.state().clone();
                let voters: Vec<usize> = (0..BOT_COUNT)
                    .filter(|bot| is_listed[*bot] && chain.status(*bot).is_some())
                    .collect();
                if let Ok(events) = chain.try_recover(&voters) {
                    check(Transition {
                        before: &before,
                        transaction: None,
                        events: &events,
                        after: &chain,
                    });
                }
            }
            for transaction in step.transactions(&chain) {
                let before = chain.state().clone();
                if let Ok(events) = chain.try_block(vec![transaction.clone()]) {
                    check(Transition {
                        before: &before,
                        transaction: Some(&transaction),
                        events: &events,
                        after: &chain,
                    });
                }
            }
        }
        chain
    }
}

fn next_revision(proposal: &ProposalRecord, bot: usize) -> u8 {
    proposal
        .votes
        .get(&key(bot))
        .map_or(1, |vote| vote.revision + 1)
}

fn voters(state: &MembershipState) -> Vec<usize> {
    state.voters().iter().map(index).collect()
}

/// Ends the periods of all proposals, which frees every slot.
fn end_all_periods(chain: &mut Chain) {
    let ids: Vec<ProposalId> = chain
        .state()
        .proposal_slots()
        .map(|proposal| proposal.id)
        .collect();
    for id in ids {
        chain.end_period(id);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Agreement, as far as it depends on the state: a quorum exists, and two share f + 1.
    #[test]
    fn any_history_keeps_quorums_intersecting(history in history(any_rules())) {
        history.run(|Transition { after, .. }| {
            let state = after.state();
            let voters = state.members().filter(|(_, member)| member.status == MemberStatus::Voter);
            assert!(voters.map(|(key, _)| key).eq(state.voters().iter().copied()));
            let max_faulty = match state.rules().fault_model {
                FaultModel::Byzantine => (state.voters().len() - 1) / 3,
                FaultModel::Crash => 0,
            };
            let (count, quorum) = (state.voters().len(), state.thresholds().quorum);
            assert!(quorum <= count && 2 * quorum > count + max_faulty, "{state:?}");
        });
    }

    /// Consent and vote integrity. The votes are counted from the transactions, not from the state.
    #[test]
    fn any_decision_has_more_than_f_signed_votes_and_a_majority(history in history(byzantine_rules())) {
        let mut signed = BTreeMap::new();
        history.run(|transition| {
            if let Some((voter, Operation::Vote { proposal, choice, .. })) = transition.operation() {
                signed.insert((*proposal, voter), *choice);
            }
            let (id, is_final) = match (transition.transaction, transition.operation()) {
                (_, Some((_, Operation::Vote { proposal, .. }))) => (*proposal, false),
                (Some(Transaction::PeriodOver { proposal: id, .. }), _) => (*id, true),
                _ => return assert_eq!(transition.passed(), None),
            };
            let before = transition.before;
            let count = |choice| before.voters().iter().copied().filter(|voter| signed.get(&(id, *voter)) == Some(&choice)).count();
            let (yes, no, voters) = (count(Choice::Yes), count(Choice::No), before.voters().len());
            let is_sufficient = before.proposal(id.number).is_some()
                && yes > no
                && 3 * yes >= voters
                && yes >= voters.min(2);
            match transition.passed() {
                Some(proposal) => assert!(proposal.id == id && is_sufficient && (is_final || 2 * yes > voters)),
                None => assert!(!(is_final && is_sufficient)),
            }
        });
    }

    /// Consent: without a recovery, only a decision grants membership or the vote, or changes the
    /// rules. Only a decision or the member itself takes them away.
    #[test]
    fn any_change_of_rights_has_a_decision_or_own_signature(history in history(byzantine_rules())) {
        let rights = |state: &MembershipState, bot| state.member(&key(bot)).map(|member| member.status != MemberStatus::Learner);
        history.run(|transition| {
            let (before, after) = (transition.before, transition.after.state());
            let change = transition.passed().map(|proposal| &proposal.change);
            assert!(before.rules() == after.rules() || change == Some(&Change::Amend(*after.rules())));
            for bot in (0..BOT_COUNT).filter(|_| transition.transaction.is_some()) {
                let (old, new) = (rights(before, bot), rights(after, bot));
                let cause = match new {
                    Some(true) => set_role(bot, MemberRole::Voter),
                    Some(false) => admit(bot),
                    None => remove(bot),
                };
                let has_left = matches!(transition.operation(), Some((author, Operation::Leave { .. })) if author == key(bot));
                assert!(old == new || change == Some(&cause) || (has_left && new < old), "bot {bot}");
            }
        });
    }

    /// Consent: the subject of an open SetRole has the role that it had at the opening, so the
    /// proposal still does what its voters have agreed to.
    #[test]
    fn any_open_set_role_keeps_its_meaning(history in history(any_rules())) {
        let mut roles = BTreeMap::new();
        history.run(|Transition { after, .. }| {
            for open in after.state().proposals() {
                if let Change::SetRole { key, .. } = &open.change {
                    let role = after.state().role(key);
                    assert_eq!(*roles.entry(open.id).or_insert(role), role, "{open:?}");
                }
            }
        });
    }

    /// Each proposal is either open or closed exactly once, so a void one never passes.
    #[test]
    fn any_proposal_is_closed_at_most_once(history in history(any_rules())) {
        let (mut open, mut count) = (BTreeSet::new(), 0);
        history.run(|Transition { events, after, .. }| {
            for event in events {
                match event {
                    MembershipEvent::Proposed(proposal) => {
                        count += 1;
                        assert_eq!(proposal.id.number, count);
                        open.insert(proposal.id);
                    }
                    MembershipEvent::Decided(decision) => assert!(open.remove(&decision.proposal.id)),
                    _ => {}
                }
            }
            assert!(after.state().proposals().map(|proposal| &proposal.id).eq(&open));
        });
    }

    /// M-8: no later state accepts a committed transaction again, even with fresh attestations.
    #[test]
    fn any_transaction_is_valid_at_most_once(history in history(any_rules())) {
        let mut committed = Vec::new();
        history.run(|Transition { transaction, after, .. }| {
            committed.extend(transaction.cloned());
            for old in &committed {
                let result = match old {
                    Transaction::Signed(signed) => after.state().check_operation(&signed.author, &signed.operation),
                    Transaction::PeriodOver { proposal, .. } => after.state().check_period_over(*proposal),
                };
                assert!(result.is_err(), "{old:?}");
            }
        });
    }

    /// Revocation: a key that loses its membership gets a cutoff, and no operation of it is valid.
    #[test]
    fn any_former_member_has_a_cutoff_and_no_valid_operation(history in history(any_rules())) {
        let mut known: BTreeSet<usize> = (0..history.founders).collect();
        history.run(|Transition { after, .. }| {
            known.extend(after.state().members().map(|(key, _)| index(&key)));
            let former = known.iter().copied().filter(|bot| after.status(*bot).is_none());
            assert!(former.eq(after.former_members().into_iter().map(|(bot, ..)| bot)));
            for (bot, ..) in after.former_members() {
                let votes = after.state().proposals().map(|proposal| after.ballot(bot, proposal.id, Choice::Yes, 3));
                for transaction in votes.take(1).chain([after.activation(bot)]) {
                    assert!(after.error(transaction).is_some());
                }
            }
        });
    }

    /// Liveness: the minimum number of active owners passes a proposal while all others are idle.
    #[test]
    fn any_state_lets_the_minimum_of_owners_decide(history in history(byzantine_rules())) {
        let mut chain = history.run(|_| {});
        end_all_periods(&mut chain);
        let voters = voters(chain.state());
        let id = chain.propose(voters[0], admit(BOT_COUNT));
        let minimum = voters.len().div_ceil(3).max(2);
        chain.vote(id, Choice::Yes, voters.into_iter().take(minimum));
        end_all_periods(&mut chain);
        prop_assert_eq!(chain.status(BOT_COUNT), Some(MemberStatus::Learner));
    }

    /// Liveness: any one member can recover, and then decides alone, whatever the rules are.
    #[test]
    fn any_state_lets_one_member_recover(history in history(any_rules()), member in any::<Index>()) {
        let mut chain = history.run(|_| {});
        let members: Vec<usize> = chain.state().members().map(|(key, _)| index(&key)).collect();
        chain.recover(&[*member.get(&members)]);
        prop_assert_eq!(chain.state().thresholds().quorum, 1);
        prop_assert_eq!(chain.decide(admit(BOT_COUNT)), ProposalOutcome::Passed);
    }

    /// Bounded growth: while no period ends and nobody else acts, a member runs out of operations.
    #[test]
    fn any_member_alone_runs_out_of_operations(history in history(byzantine_rules()), member in any::<Index>()) {
        let mut chain = history.run(|_| {});
        let members: Vec<usize> = chain.state().members().map(|(key, _)| index(&key)).collect();
        let bot = *member.get(&members);
        // An Activate, four proposals with their withdrawals, three votes each, and two Leaves.
        let open = chain.state().proposals().count();
        let bound = match chain.member(bot).status {
            MemberStatus::Learner => 1 + open,
            _ => 1 + 4 + 4 + 3 * (4 + open) + 2,
        };
        for total in 0.. {
            prop_assert!(total <= bound);
            let proposals = || chain.state().proposals();
            let next = [chain.activation(bot), chain.proposal(bot, admit(BOT_COUNT))]
                .into_iter()
                .chain(proposals().map(|proposal| chain.ballot(bot, proposal.id, Choice::No, next_revision(proposal, bot))))
                .chain(proposals().map(|proposal| chain.sign(bot, Operation::Withdraw { proposal: proposal.id })))
                .chain([Departure::Resign, Departure::Exit].map(|departure| chain.departure(bot, departure)))
                .find(|transaction| chain.error(transaction.clone()).is_none());
            let Some(transaction) = next else { break };
            chain.commit(transaction);
        }
    }

    /// Execution is deterministic: a proof reproduces the state and every decision.
    #[test]
    fn any_history_is_reproduced_by_its_proof(history in history(any_rules())) {
        let mut chain = history.run(|_| {});
        end_all_periods(&mut chain);
        chain.decide(admit(BOT_COUNT));
        let ledger = &chain.ledger;
        let (community, file) = (ledger.genesis().community(), ledger.proof(1).unwrap());
        let proof = Proof::verify(&file, community, Some(ledger.tip()), &InsecureCrypto).unwrap();
        prop_assert_eq!(proof.ledger().state(), ledger.state());
        prop_assert!(proof.ledger().decisions().eq(ledger.decisions()));
    }

    /// Vote integrity: a leader can choose the order of the votes, but not the outcome.
    #[test]
    fn any_order_of_votes_gives_the_same_outcome(
        rules in any_rules(),
        choices in prop::collection::vec(select(vec![Some(Choice::Yes), Some(Choice::No), None]), 1..=10),
        order in Just((0..10).collect::<Vec<usize>>()).prop_shuffle(),
    ) {
        let outcome = |order: &[usize]| {
            let mut chain = Chain::with_rules(choices.len(), rules);
            let id = chain.propose(0, admit(BOT_COUNT));
            for &voter in order {
                if let (Some(Some(choice)), None) = (choices.get(voter), chain.outcome(id)) {
                    chain.vote(id, *choice, [voter]);
                }
            }
            end_all_periods(&mut chain);
            chain.outcome(id)
        };
        prop_assert_eq!(outcome(&order), outcome(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]));
    }
}

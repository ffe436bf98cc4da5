//! What a listing comes to, rule by rule.

use alloc::collections::{BTreeMap, BTreeSet};

use super::*;

/// A height that is put together by hand.
struct HeightByHand {
    state: LedgerState,
    statements: BTreeMap<StatementId, Statement>,
    questions: Vec<StatementId>,
    activations: BTreeSet<StatementId>,
    votes: BTreeMap<usize, Vec<(StatementId, Vote)>>,
}

impl HeightByHand {
    fn new(state: &LedgerState) -> Self {
        let (statements, questions, activations, votes) = Default::default();
        Self {
            state: state.clone(),
            statements,
            questions,
            activations,
            votes,
        }
    }

    fn say(&mut self, author: usize, place: Place, body: Body) -> StatementId {
        let signer = InsecureCrypto.signer(identity(author).seed());
        let said = Statement::new(self.state.community(), id(author), place, body, &*signer)
            .expect("in order");
        let name = said.id();
        self.statements.insert(name, said);
        name
    }

    fn ask(&mut self, author: usize, ask: Ask) -> StatementId {
        let place = self.state.place();
        let asked = self.say(
            author,
            place,
            Body::Question {
                number: 1,
                ask: Some(ask),
                text: Bytes::new(),
            },
        );
        self.questions.push(asked);
        asked
    }

    fn answer(
        &mut self,
        question: StatementId,
        answer: Vote,
        bots: impl IntoIterator<Item = usize>,
    ) {
        bots.into_iter()
            .for_each(|bot| self.votes.entry(bot).or_default().push((question, answer)));
    }

    fn here(&mut self, bot: usize) {
        let place = self.state.place();
        let here = self.say(
            bot,
            place,
            Body::Here([u8::try_from(bot).expect("a few"); 16]),
        );
        self.activations.insert(here);
    }

    fn close(&mut self) -> Result<(Header, LedgerState), InvalidStatement> {
        let place = self.state.place();
        let mut ballots = BTreeSet::new();
        for (bot, mut answers) in core::mem::take(&mut self.votes) {
            answers.sort_unstable();
            ballots.insert(self.say(bot, place, Body::Ballot(Ballot { number: 1, answers })));
        }
        let (questions, activations) = (self.questions.clone(), self.activations.clone());
        let listing = Listing {
            date: UnixMillis(0),
            questions,
            ballots,
            activations,
        };
        assert_eq!(
            Listing::from_bytes(&listing.to_bytes()).as_ref(),
            Ok(&listing)
        );
        let next = self.state.next(&listing, |name| self.statements.get(name));
        let (header, after) = next.map_err(|(_, why)| why)?;
        assert_eq!(
            self.state.after(&header).as_ref(),
            Some(&after),
            "who has the header alone comes to the same"
        );
        Ok((header, after))
    }
}

fn village(founders: usize) -> LedgerState {
    found(rules(Preset::Bft), founders).state()
}

/// A question of bot 0, and so many yes, no and abstentions, by the others in turn and bot 0 first.
fn decided(
    state: &LedgerState,
    ask: Ask,
    [yes, no, abstain]: [usize; 3],
) -> (Decision, LedgerState) {
    let mut round = HeightByHand::new(state);
    let question = round.ask(0, ask);
    round.answer(question, Vote::Yes, 0..yes);
    round.answer(question, Vote::No, yes..yes + no);
    round.answer(question, Vote::Abstain, yes + no..yes + no + abstain);
    let (header, after) = round.close().expect("it counts");
    (header.decisions[0].clone(), after)
}

#[test]
fn admission_needs_more_than_half_of_votes_cast() {
    let state = village(10);
    for (votes, passes) in [
        ([3, 2, 0], true),
        ([2, 2, 0], false),
        ([3, 2, 1], false),
        ([4, 0, 3], true),
        ([0, 0, 0], false),
        ([7, 3, 0], true),
    ] {
        let (decision, after) = decided(&state, Ask::Admit(application(&state, 20, 0)), votes);
        assert_eq!(
            (decision.change.is_some(), after.get(&id(20)).is_some()),
            (passes, passes),
            "{votes:?}"
        );
        assert!(!after.is_voter(&id(20)), "it votes later");
    }
}

#[test]
fn removal_needs_two_votes_and_ignores_its_subject() {
    let state = village(4);
    for (votes, passes) in [
        ([1, 0, 0], false),
        ([2, 0, 0], true),
        ([2, 1, 1], true),
        ([2, 2, 0], true),
        ([1, 2, 1], false),
    ] {
        // Bot 3 is the last to answer, so its no, or abstention, is none.
        let (decision, _) = decided(&state, Ask::Remove(id(3)), votes);
        assert_eq!(decision.change.is_some(), passes, "{votes:?}");
    }
    assert!(
        decided(&village(2), Ask::Remove(id(1)), [1, 1, 0])
            .0
            .change
            .is_none(),
        "of two nobody removes the other"
    );
}

#[test]
fn rules_take_as_many_as_it_takes_to_sign() {
    let state = village(7);
    let rules = Rules {
        least: 5,
        ..state.rules().clone()
    };
    for (votes, passes) in [([4, 0, 0], false), ([5, 2, 0], true)] {
        let (decision, after) = decided(&state, Ask::Amend(rules.clone()), votes);
        assert_eq!(
            (decision.change.is_some(), *after.rules() == rules),
            (passes, passes)
        );
    }
}

#[test]
fn who_is_away_for_a_whole_question_sleeps_and_nobody_goes_without_a_vote() {
    let state = village(7);
    let (_, after) = decided(&state, Ask::Remove(id(6)), [1, 2, 1]);
    let asleep = |state: &LedgerState| {
        (0..7)
            .filter(|bot| !state.is_voter(&id(*bot)))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (asleep(&after), after.members().count()),
        (vec![4, 5, 6], 7)
    );
    // Four have to be left, and what is decided at once asks nobody to be there.
    assert_eq!(
        asleep(&decided(&state, Ask::Remove(id(6)), [1, 1, 1]).1),
        [0; 0]
    );
    assert_eq!(
        asleep(&decided(&state, Ask::Admit(application(&state, 20, 0)), [5, 0, 0]).1),
        [0; 0]
    );
    // They wake as many at a time as a quorum bears.
    let mut round = HeightByHand::new(&after);
    (4..6).for_each(|bot| round.here(bot));
    assert_eq!(
        round.close().expect_err("of four one is borne"),
        InvalidStatement::Misplaced
    );
    let mut round = HeightByHand::new(&after);
    round.here(5);
    assert_eq!(asleep(&round.close().expect("one at a time").1), [4, 6]);
}

#[test]
fn majority_preset_removes_voter_that_misses_vote() {
    let state = found(rules(Preset::Majority), 5).state();
    let (_, after) = decided(&state, Ask::Admit(application(&state, 20, 0)), [1, 1, 0]);
    assert_eq!(
        after
            .members()
            .map(|(key, _)| *key)
            .collect::<BTreeSet<_>>(),
        [0, 1].map(id).into()
    );
}

#[test]
fn one_alone_is_joined_by_two_or_none() {
    let mut state = village(1);
    for newcomer in [1, 2, 3] {
        state = decided(
            &state,
            Ask::Admit(application(&state, newcomer, 0)),
            [1, 0, 0],
        )
        .1;
    }
    for (activations, is_taken) in [(1, false), (2, true), (3, false)] {
        let mut round = HeightByHand::new(&state);
        (1..=activations).for_each(|bot| round.here(bot));
        assert_eq!(
            round.close().map(|(_, after)| after.voters().len()),
            if is_taken {
                Ok(3)
            } else {
                Err(InvalidStatement::Misplaced)
            }
        );
    }
}

#[test]
fn what_was_asked_before_something_turned_is_over() {
    let state = village(4);
    let mut first = HeightByHand::new(&state);
    let (out, again) = (
        first.ask(0, Ask::Remove(id(3))),
        first.ask(1, Ask::Remove(id(3))),
    );
    first.answer(out, Vote::Yes, 0..3);
    assert_eq!(
        first.close().expect_err("it is gone"),
        InvalidStatement::Subject
    );
    first.questions.pop();
    first.answer(out, Vote::Yes, 0..3);
    let gone = first.close().expect("as many as it takes").1;
    let back = decided(&gone, Ask::Admit(application(&gone, 3, 0)), [2, 0, 0]).1;
    assert!(back.get(&id(3)).is_some());
    // The old questions, and the old yes to them, are of no use any more.
    for question in [out, again] {
        let mut round = HeightByHand::new(&back);
        round.statements = first.statements.clone();
        round.questions.push(question);
        assert_eq!(
            round.close().expect_err("an old one"),
            InvalidStatement::Over
        );
    }
}

#[test]
fn who_wants_to_go_goes_but_for_the_last_voter() {
    let (decision, after) = decided(&village(3), Ask::Remove(id(0)), [0, 0, 0]);
    assert_eq!(
        (decision.change, after.voters().len()),
        (Some(Change::Removed(id(0))), 2)
    );
    let mut round = HeightByHand::new(&village(1));
    round.ask(0, Ask::Remove(id(0)));
    assert_eq!(
        round.close().expect_err("nobody would be left"),
        InvalidStatement::LastVoter
    );
}

#[test]
fn what_does_not_count_spoils_the_listing() {
    let state = village(4);
    let strict = Rules {
        vote_window_ms: 0,
        ..state.rules().clone()
    };
    for (author, ask, why) in [
        (9, Ask::Remove(id(1)), InvalidStatement::Author),
        (0, Ask::Remove(id(9)), InvalidStatement::Subject),
        (
            0,
            Ask::Admit(application(&state, 1, 0)),
            InvalidStatement::Subject,
        ),
        (
            0,
            Ask::Admit(application(&state, 9, 1)),
            InvalidStatement::Sponsor,
        ),
        (0, Ask::Amend(strict), InvalidStatement::Rules),
    ] {
        let mut round = HeightByHand::new(&state);
        round.ask(author, ask.clone());
        assert_eq!(
            round.close().expect_err("it does not count"),
            why,
            "{ask:?}"
        );
    }
    let mut round = HeightByHand::new(&state);
    let question = round.ask(0, Ask::Remove(id(1)));
    round.answer(question, Vote::Yes, [9]);
    assert_eq!(
        round.close().expect_err("a stranger's ballot"),
        InvalidStatement::Author
    );
    round.questions.push(StatementId([1; 32]));
    assert_eq!(
        round.close().expect_err("not here"),
        InvalidStatement::Missing
    );
}

//! What goes wrong in small communities, and what the owner is told: one, two and three members
//! first of all.

use interbot::protocol::ledger::{Ask, InvalidStatement, Vote, WishError};

use crate::membership::{Town, id};

const ROUND: u64 = 400;

fn health(town: &mut Town, at: usize) -> String {
    town.node(at).health().expect("it has a ledger").to_string()
}

#[test]
fn of_two_one_away_blocks_everything_and_the_message_names_it() {
    let mut town = Town::found(2);
    town.everybody_says(Vote::Yes);
    town.crash(1);
    town.amend(0, 2);
    town.run(168 + 60);
    assert_eq!(town.height(0), 0);
    let words = health(&mut town, 0);
    let expected = format!(
        "1 of 2 voters can decide, 2 are needed: nothing is decided before more are back; away: {}, ask their owners to start them",
        id(1).short()
    );
    assert_eq!(words, expected);
    // It comes back, and everything goes on.
    town.restart(1);
    town.dial(1, 0);
    town.everybody_answers(Vote::Yes);
    assert!(town.run_until(ROUND, |town| town.height(0) == 1));
    assert!(
        health(&mut town, 0)
            .starts_with("2 of 2 voters can decide, 2 are needed: nobody more may be away")
    );
}

#[test]
fn a_lost_key_is_replaced_by_a_newcomer_and_a_vote_against_the_old_one() {
    let mut town = Town::found(4);
    town.everybody_says(Vote::Yes);
    town.crash(3);
    let invitation = town.invite(0);
    let new = town.invited(&invitation);
    assert!(town.run_until(5, |town| town.is_member(1, new)));
    town.do_at(1, |node, now| {
        node.propose(now, Ask::Remove(id(3)), &b"its owner told me"[..])
    })
    .expect("a member asks");
    assert!(
        town.run_until(5, |town| !town.is_member(0, 3)),
        "the old key is dead"
    );
    // It may vote after a week, and then one of the four may be away again.
    let votes = |town: &mut Town| {
        town.node(0)
            .ledger()
            .is_some_and(|ledger| ledger.state().is_voter(&id(new)))
    };
    assert!(town.run_until(2 * 168, votes));
}

#[test]
fn the_last_voter_can_neither_leave_nor_be_removed() {
    let mut town = Town::found(1);
    let refused = town.do_at(0, |node, now| {
        node.propose(now, Ask::Remove(id(0)), &b""[..])
    });
    assert_eq!(
        refused,
        Err(WishError::Question(InvalidStatement::LastVoter))
    );
}

#[test]
fn one_decides_alone_two_decide_together_and_of_three_one_may_be_away() {
    let mut one = Town::found(1);
    one.amend(0, 2);
    assert!(one.run_until(5, |town| town.height(0) == 1));

    let mut two = Town::found(2);
    let question = two.amend(0, 2);
    two.run(100);
    assert_eq!(two.height(0), 0, "one of two is no quorum");
    two.do_at(1, |node, now| node.vote(now, question, Vote::Yes))
        .expect("a member votes");
    assert!(two.run_until(5, |town| town.height(0) == 1 && town.height(1) == 1));

    let mut three = Town::found(3);
    three.everybody_says(Vote::Yes);
    three.crash(1);
    three.amend(0, 2);
    assert!(three.run_until(5, |town| town.height(0) == 1 && town.height(2) == 1));
}

#[test]
fn one_member_away_and_one_newcomer_block_nothing() {
    let mut town = Town::found(3);
    town.everybody_says(Vote::Yes);
    town.crash(2);
    let invitation = town.invite(0);
    let new = town.invited(&invitation);
    assert!(town.run_until(5, |town| town.is_member(1, new)));
    town.amend(0, 2);
    assert!(town.run_until(5, |town| town.height(0) == 2));
}
